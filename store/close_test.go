package store

import (
	"sync"
	"sync/atomic"
	"testing"

	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
	"helenus/store/row/rowtest"
)

// A write that has waited for a partition lock may still be reading when its node shuts down.
func TestReadOutlivesClose(t *testing.T) {
	s, def := openTiny(t, vfstest.NewMem(), func(o *Options) { o.CacheBytes = 8 << 20 })
	for key := range 10 {
		must(t, put(t, s, def, key, 1))
	}
	must(t, s.Flush(t.Context(), def.ID))
	ps, err := s.Read(everything(def), Blocking)
	must(t, err)
	first, err := ps.Next()
	must(t, err)
	must(t, s.Close())
	if _, err := first.Next(); err != nil {
		t.Error(err)
	}
	if rest := valuesIn(string(appendShown(t, nil, def, ps))); len(rest) != 9 {
		t.Errorf("got %v after the first of 10 partitions", rest)
	}
	must(t, ps.Close())
	if used := s.opts.Budget.Used(); used != 0 {
		t.Errorf("%d bytes are still reserved", used)
	}
}

// Readers on real threads keep their views while flushes and compactions replace them, and while the store closes. The
// last of them must free the caches, and only the last: their memory is unmapped, so a later read would crash.
func TestCachesOutliveConcurrentReads(t *testing.T) {
	const keys = 10
	for range testenv.Scale(10) {
		s, def := openTiny(t, vfstest.NewMem(), func(o *Options) { o.CacheBytes = 8 << 20 })
		for key := range keys {
			must(t, put(t, s, def, key, 1))
		}
		must(t, s.Flush(t.Context(), def.ID))
		var closing atomic.Bool
		var started, readers sync.WaitGroup
		for range 8 {
			started.Add(1)
			readers.Go(func() {
				started.Done()
				for {
					ps, err := s.Read(everything(def), Blocking)
					if err != nil {
						if !closing.Load() {
							t.Errorf("start a read: %v", err)
						}
						return
					}
					text, err := rowtest.PrintAll(nil, def, ps)
					if got := len(valuesIn(string(text))); err != nil || got != keys {
						t.Errorf("read %d partitions with error %v, want %d", got, err, keys)
					}
					if err := ps.Close(); err != nil {
						t.Errorf("end a read: %v", err)
					}
				}
			})
		}
		started.Wait()
		must(t, put(t, s, def, 0, 2))
		must(t, s.Flush(t.Context(), def.ID))
		must(t, s.Compact(t.Context(), def.ID))
		closing.Store(true)
		must(t, s.Close())
		readers.Wait()
		if refs, used := s.Caches.refs.Load(), s.opts.Budget.Used(); refs != 0 || used != 0 {
			t.Fatalf("the caches have %d references, and %d bytes are reserved; want none", refs, used)
		}
	}
}
