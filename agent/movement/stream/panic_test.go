package stream

import (
	"context"
	"log/slog"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/test/fakenet"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
	"helenus/store"
	"helenus/store/row"
	"helenus/store/row/rowtest"
	"helenus/store/transfer"
)

type writeResult chan error

func (r writeResult) WriteDone(w *store.PendingWrite) { r <- w.Err }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// connect gives s a Wire on which it can fetch from itself.
func connect(t *testing.T, s *Stream) (self wire.Target, stop func()) {
	self = wire.Target{ID: helenus.HostID{1}, Addr: netip.MustParseAddrPort("127.0.0.1:7000")}
	network := fakenet.New(0)
	w, err := wire.New(wire.Options{Self: self, Identity: func() wire.Identity { return wire.Identity{} },
		Net: network.Host(self.Addr.Addr()), Rand: func([]byte) {}, Log: s.opts.Log,
		Budget: budget.New("wire", 256<<20), Verbs: s.Verbs()})
	must(t, err)
	s.opts.Wire = w
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- w.Run(ctx, network.Listen(self.Addr)) }()
	synctest.Wait()
	return self, func() { cancel(); <-done }
}

func TestPanicFailsOnlyTheCopy(t *testing.T) {
	for name, kind := range map[string]vfstest.OpKind{"source": vfstest.OpRead, "receiver": vfstest.OpWrite} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { testPanicIn(t, kind) }) })
	}
}

// testPanicIn panics in the first operation of a kind on a Data.db, once the session is open.
func testPanicIn(t *testing.T, kind vfstest.OpKind) {
	var armed atomic.Bool
	var staged atomic.Int64 // the open files of the receiver
	mem := vfstest.NewMem()
	data, def := openStore(t, vfstest.NewFaulty(mem, func(op vfstest.Op) vfstest.Fault {
		if strings.Contains(op.Name, "/"+transfer.DirName+"/") {
			staged.Add(map[vfstest.OpKind]int64{vfstest.OpCreate: 1, vfstest.OpClose: -1}[op.Kind])
		}
		if op.Kind == kind && strings.HasSuffix(op.Name, "-Data.db") && armed.Swap(false) {
			panic("injected")
		}
		return vfstest.Fault{}
	}))
	defer data.Close()
	var b row.Builder
	b.Reset()
	must(t, rowtest.ParseInto(&b, def, "partition 1\nrow live=1"))
	written := make(writeResult, 1)
	data.Apply(&store.PendingWrite{Mutation: b.Finish(nil), Owner: written})
	must(t, <-written)
	must(t, data.Flush(t.Context(), def.ID))

	panics := &assert.Panics{Log: slog.New(slog.DiscardHandler)}
	s := New(Options{Store: data, Replica: idleReplica{}, Log: panics.Log, Panics: panics})
	defer s.Close()
	self, stop := connect(t, s)
	defer stop()
	var session *session
	c := Copy{From: self, Table: def, Ranges: []token.Range{token.Whole()}}
	err := s.Fetch(t.Context(), c, func(int64) {
		for _, session = range s.sessions {
			armed.Store(true)
		}
	}, nil)
	panics.Note(err, "caller") // as repair does
	if err == nil || !strings.Contains(err.Error(), "injected") || panics.Count() != 1 {
		t.Errorf("got %v and %d panics, want one", err, panics.Count())
	}
	left, _ := mem.List(data.DataDirs(def.ID)[0] + "/" + transfer.DirName)
	if len(left) > 0 || staged.Load() != 0 {
		t.Errorf("the receiver has left the directories %q and %d open files", left, staged.Load())
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	must(t, session.reads[0].LockContext(ctx))
	session.reads[0].Unlock()
	must(t, s.Fetch(t.Context(), c, nil, nil))
}
