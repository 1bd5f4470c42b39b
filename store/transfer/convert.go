package transfer

import (
	"context"
	"errors"
	"math"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/sstable"
)

// Batch is the unit in which SSTables enter a table: one that is used as it is, or some that are converted together.
type Batch struct {
	Sources []Location
	Convert bool
}

// Batches groups SSTables that all come from one node; see sstable.ConversionOf.
func Batches(fsys vfs.FS, sets []Location) (out []Batch) {
	together := Batch{Convert: true}
	for _, x := range sets {
		if c := sstable.ConversionOf(fsys, x.Dir, x.Descriptor); c == sstable.ConvertTogether {
			together.Sources = append(together.Sources, x)
		} else {
			out = append(out, Batch{[]Location{x}, c == sstable.ConvertAlone})
		}
	}
	if len(together.Sources) > 0 {
		out = append(out, together)
	}
	return out
}

// Converter opens and verifies the sources. The caller must close the result.
func (b Batch) Converter(
	fsys vfs.FS, table *schema.Table, p token.Partitioner, valueBytesMax int64,
) (*sstable.Converter, error) {
	c := sstable.NewConverter(table, p)
	c.ValueBytesMax = valueBytesMax
	for _, x := range b.Sources {
		if err := c.Add(fsys, x.Dir, x.Descriptor); err != nil {
			return nil, errors.Join(err, c.Close())
		}
	}
	return c, nil
}

// convert writes the rows of a batch as new SSTables in the staging directory, and validates them there.
func (in *Staging) convert(ctx context.Context, b Batch, o ImportOptions) (hiddenRows int64, err error) {
	w := in.table.NewWriter()
	c, err := b.Converter(in.table.FS(), w.Table, w.Partitioner, in.table.ValueBytesMax())
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if progress := o.Progress; progress != nil {
		o.Progress = nil // which would count the new files
		defer func() { progress(c.SourceBytes()) }()
	}
	for ; ; w = in.table.NewWriter() {
		var tableDir string
		tableDir, w.Dir, err = in.makeDir()
		if err != nil {
			return 0, err
		}
		w.Wrote = func(int64) error { return ctx.Err() }
		written, ok, err := c.Write(w, math.MaxInt64)
		if !ok || err != nil {
			return c.HiddenRows, err
		}
		if err := checkImported(in.table, w.Dir, written.Descriptor, o); err != nil {
			return 0, err
		}
		in.addSet(tableDir, written.Descriptor)
	}
}
