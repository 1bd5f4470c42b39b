//go:build !race

package store

import (
	"errors"
	"strings"
	"testing"

	"helenus/store/response"

	"helenus/internal/token"
	"helenus/store/repairhash"
	"helenus/store/row"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

type canceled struct{}

var errCanceled = errors.New("canceled")

func (canceled) Canceled() error { return errCanceled }

// TestLargeRow: only a read that selects the large column allocates memory for it.
func TestLargeRow(t *testing.T) {
	const (
		elements   = 256
		valueBytes = 64 << 10
		size       = 16 << 20
	)
	l := openLargeRows(t)
	l.put(1, 0, elements, valueBytes)
	l.refuses("a read of the memtable", size/2, nil)
	l.allocates("a response beyond a message", 1<<20+size, func() { // the row, but not its encoding
		err := l.read(0, func(_ *row.Command, o *response.Options) { o.MessageBytesMax = size / 2 })
		if e, _ := errors.AsType[*row.TooLargeError](err); e == nil || e.LimitBytes != size/2 {
			t.Errorf("got %v", err)
		}
	})
	l.allocates("a flush", size/8, l.flush)
	l.allocates("a read of no column", size/8, func() {
		must(t, l.read(size/8, func(c *row.Command, _ *response.Options) { c.Filter.Regulars = []bool{false} }))
	})
	l.allocates("a repair hash", size/8, func() {
		_, err := l.s.Hash(t.Context(), &repairhash.Request{Table: l.def, Full: true,
			Grids: []repairhash.Grid{{Range: token.Whole(), Leaves: 1}}})
		must(t, err)
	})
	l.allocates("a read of one element", size/8, func() {
		must(t, l.read(size/8, func(c *row.Command, _ *response.Options) {
			at := row.AppendPathOrder(nil, l.def.Regulars[0], []byte{3: 3})
			c.Filter.Elements = []row.ElementRange{{Column: l.def.Regulars[0], From: at, To: at}}
		}))
	})
	l.refuses("a read of the SSTable", size/2, nil)
	l.allocates("a canceled read", 1<<20, func() {
		if err := l.read(0, func(c *row.Command, _ *response.Options) { c.Cancel = canceled{} }); !errors.Is(err,
			errCanceled) {
			t.Error(err)
		}
	})
	l.allocates("a read with a digest", size*7/2, func() {
		must(t, l.read(3*size, func(_ *row.Command, o *response.Options) { o.Digest = true }))
	})
	l.put(1, elements, elements+1, 1)
	l.flush()
	l.allocates("a compaction", size/8, func() { must(t, l.s.Compact(t.Context(), l.def.ID)) })
}

// foreignSSTable writes an SSTable with one row of compressible elements into the directory /foreign.
func (l largeRows) foreignSSTable(elements, valueBytes int) sstable.WriterOptions {
	var b row.Builder
	b.Reset()
	b.Begin(l.def, []byte{3: 1})
	b.BeginRow()
	cell := liveCell(make([]byte, valueBytes))
	for i := range elements {
		cell.Path = []byte{3: byte(i)}
		b.Cell(l.def.Regulars[0], cell)
	}
	b.EndRow()
	updates, err := row.Updates(b.Finish(nil))
	must(l.t, err)
	var u row.Update
	must(l.t, u.Reset(updates[0], l.def, l.s.opts.Partitioner))
	o := l.s.table(l.def.ID).forTransfer().NewWriter()
	o.Dir = "/foreign"
	o.Descriptor.Version = "nb"
	o.Keys = 1
	must(l.t, o.FS.MkdirAll(o.Dir))
	w, err := sstable.NewWriter(o)
	must(l.t, err)
	must(l.t, w.Append(&u))
	_, err = w.Finish()
	must(l.t, err)
	return o
}

// TestImportOfHugeValue: a value is refused before it is decompressed, even if its SSTable has a Checksums.db.
func TestImportOfHugeValue(t *testing.T) {
	l := openLargeRows(t)
	limit := l.s.table(l.def.ID).forTransfer().ValueBytesMax()
	o := l.foreignSSTable(1, int(limit)+1)
	refuses := func() {
		err := l.s.Import(t.Context(), l.def.ID, []string{o.Dir}, transfer.ImportOptions{NoVerify: true})
		if err == nil || !strings.Contains(err.Error(), "value too large") {
			t.Errorf("got %v", err)
		}
	}
	l.allocates("an import", 2<<20, refuses)
	must(t, o.FS.Remove(o.Dir+"/"+o.Descriptor.File(sstable.Checksums)))
	l.allocates("an import without checksums", 2<<20, refuses)
}

func TestConversionOfLargeRow(t *testing.T) {
	const size = 16 << 20
	l := openLargeRows(t)
	o := l.foreignSSTable(256, size/256)
	c := sstable.NewConverter(l.def, o.Partitioner)
	l.allocates("a conversion", size/4, func() {
		must(t, c.Add(o.FS, o.Dir, o.Descriptor))
		o.Dir = "/converted"
		must(t, o.FS.MkdirAll(o.Dir))
		_, _, err := c.Write(o, size)
		must(t, errors.Join(err, c.Close()))
	})
	must(t, l.s.Import(t.Context(), l.def.ID, []string{o.Dir}, transfer.ImportOptions{}))
	l.refuses("a read of the result", size, nil)
}
