//go:build !race

package store

import (
	"errors"
	"testing"

	"helenus/internal/token"
	"helenus/store/repairhash"
	"helenus/store/row"
)

type canceled struct{}

var errCanceled = errors.New("canceled")

func (canceled) Canceled() error { return errCanceled }

// TestLargeRow: only a read that selects the large column allocates memory for it.
func TestLargeRow(t *testing.T) {
	const elements, valueBytes, size = 256, 64 << 10, 16 << 20
	l := openLargeRows(t)
	l.put(1, 0, elements, valueBytes)
	l.refuses("a read of the memtable", size/2, nil)
	l.refuses("a response beyond a message", 2*size, func(_ *row.Command, o *row.ResponseOptions) {
		o.MessageBytesMax = size / 2
	})
	l.allocates("a flush", size/8, l.flush)
	l.allocates("a read of no column", size/8, func() {
		must(t, l.read(size/8, func(c *row.Command, _ *row.ResponseOptions) { c.Filter.Regulars = []bool{false} }))
	})
	l.allocates("a repair hash", size/8, func() {
		_, err := l.s.Hash(t.Context(), &repairhash.Request{Table: l.def, Full: true,
			Grids: []repairhash.Grid{{Range: token.Whole(), Leaves: 1}}})
		must(t, err)
	})
	l.refuses("a read of the SSTable", size/2, nil)
	l.allocates("a canceled read", 1<<20, func() {
		if err := l.read(0, func(c *row.Command, _ *row.ResponseOptions) { c.Cancel = canceled{} }); !errors.Is(err,
			errCanceled) {
			t.Error(err)
		}
	})
	l.allocates("a read with a digest", size*7/2, func() {
		must(t, l.read(3*size, func(_ *row.Command, o *row.ResponseOptions) { o.Digest = true }))
	})
	l.put(1, elements, elements+1, 1)
	l.flush()
	l.allocates("a compaction", size/8, func() { must(t, l.s.Compact(t.Context(), l.def.ID)) })
}
