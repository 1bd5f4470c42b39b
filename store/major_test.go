package store

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"

	"helenus/internal/cql/schema"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/compact"
)

// TestPartialCompactionsKeepTheData mixes writes with compactions of some SSTables and with garbage collections, for
// all strategies, with and without purging. No row may be lost or return, not even after a power failure.
func TestPartialCompactionsKeepTheData(t *testing.T) {
	for _, seed := range testenv.SeedList(2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHistory(t, commitlog.Group, seed)
				h.every = 499
				s, err := Open(
					h.options(vfstest.NewTraced(h.mem, nil, h.operation), seed),
					h.model.first,
					h.epoch.Load(),
				)
				must(t, err)
				defer s.Close()
				h.store = s
				for i := 0; i < 12 && !t.Failed(); i++ {
					h.write()
					h.write()
					for _, def := range h.defs {
						must(t, s.Flush(t.Context(), def.ID))
						must(t, h.compactSome(def.ID))
					}
					_, issued := h.model.span()
					if got, want := showStore(t, s, h.model.schemaAt(issued)), h.model.show(issued); got != want {
						t.Errorf("round %d: got (-) but wanted (+):\n%s", i, difference(got, want))
					}
				}
			})
		})
	}
}

func (h *history) compactSome(id schema.TableID) error {
	sel := Selection{Split: h.r.IntN(4) == 0}
	switch kind := h.r.IntN(6); kind {
	case 0, 1:
		o := RewriteOptions{All: true, Garbage: []compact.Garbage{compact.GarbageRows, compact.GarbageCells}[kind]}
		return h.store.Rewrite(h.t.Context(), id, o, func(int64) {})
	case 2:
		sel.Range = &randomRanges(h.r)[0]
	case 3:
		sel.Keys = [][]byte{{0, 0, 0, byte(h.r.IntN(6))}}
	case 4:
		files, err := h.store.FilesOf(id, nil)
		must(h.t, err)
		sel.Files = slices.DeleteFunc(slices.Sorted(maps.Keys(files)), func(string) bool { return h.r.IntN(2) == 0 })
	default:
		return nil
	}
	return h.store.CompactSelected(h.t.Context(), id, sel)
}
