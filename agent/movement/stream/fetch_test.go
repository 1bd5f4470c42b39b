package stream

import (
	"log/slog"
	"testing"
	"testing/synctest"

	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
	"helenus/store"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// A row reaches the source's memtable after the first unit, and before its range becomes ready. A comparison may have
// seen it there, so it must be streamed.
func TestSourceFlushesForEachReadyRange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data, def := openStore(t, vfstest.NewMem())
		defer data.Close()
		s := New(Options{Store: data, Replica: idleReplica{}, Log: slog.New(slog.DiscardHandler)})
		defer s.Close()
		self, stop := connect(t, s)
		defer stop()
		border := token.Token{Prefix: 1}
		calls := 0
		next := func() ([]token.Range, error) {
			calls++
			if calls == 1 {
				return []token.Range{{Right: border}}, nil
			}
			var b row.Builder
			b.Reset()
			must(t, rowtest.ParseInto(&b, def, "partition 1\nrow live=1"))
			written := make(writeResult, 1)
			data.Apply(&store.PendingWrite{Mutation: b.Finish(nil), Owner: written})
			return []token.Range{{Left: border}}, <-written
		}
		c := Copy{From: self, Table: def, Ranges: []token.Range{token.Whole()}, NextReady: next}
		must(t, s.Fetch(t.Context(), c, nil, nil))
		if _, received := s.Transferred(); calls != 2 || received == 0 {
			t.Errorf("received %d bytes after %d calls, want the row after 2", received, calls)
		}
	})
}
