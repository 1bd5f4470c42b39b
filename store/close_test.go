package store

import (
	"testing"

	"helenus/internal/vfs/vfstest"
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
