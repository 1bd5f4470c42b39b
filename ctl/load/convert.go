package load

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/cache"
	"helenus/store/sstable"
)

// convert is start for SSTables that must be converted. It writes one piece at a time to a temporary directory, so that
// it needs disk space only for the pieces that are being uploaded and for the next one.
func (l *Loader) convert(ctx context.Context, uploads *errgroup.Group, s *source, blocks *cache.Cache) error {
	table := new(schema.Table)
	if err := codec.Decode(s.plan.Schema, table); err != nil {
		return fmt.Errorf("cannot decode the table's definition from the node: %w", err)
	}
	table.Finish()

	c, err := s.Converter(l.FS, table, s.partitioner, sstable.ToolValueBytesMax)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }() // the files are only read
	c.OnlyDeadAt = s.onlyDeadAt

	var left atomic.Int64
	left.Store(1) // for the pieces that have yet to be written
	for counted := int64(0); ; {
		t, written, err := l.writePiece(ctx, c, blocks)
		if err != nil {
			return err
		}
		if t == nil {
			l.sent.Add(s.bytes - counted)
			break
		}

		share := int64(float64(written.ReadBytes)/float64(written.TotalBytes)*float64(s.bytes)) - counted
		counted += share
		left.Add(1)
		// Where a piece ends depends on the table's schema, which may have changed since an earlier run.
		id := Digest(s.id, t.FirstKey().Bytes, t.LastKey().Bytes)
		l.startPiece(ctx, uploads, s, piece{t, token.Whole(), id, share}, &left)
	}

	if c.HiddenRows > 0 && s.onlyDeadAt == 0 {
		fmt.Fprintf(l.Warnings, "ctl: warning: %s has undeclared Thrift columns (hidden rows: %d). They are loaded, "+
			"and Thrift clients see them, but CQL shows them only after ALTER TABLE ... DROP COMPACT STORAGE\n",
			s.path(), c.HiddenRows)
	}

	if left.Add(-1) == 0 {
		l.journal.Add(s.id)
	}
	return nil
}

// writePiece converts the next piece, and returns nil if there is none. Releasing the piece removes its files.
func (l *Loader) writePiece(
	ctx context.Context, c *sstable.Converter, blocks *cache.Cache,
) (*sstable.Table, sstable.Converted, error) {
	if err := ctx.Err(); err != nil {
		return nil, sstable.Converted{}, err
	}
	// l.FS is only read, and need not be this machine's.
	dir, err := os.MkdirTemp(l.TempDir, "ctl-load-")
	if err != nil {
		return nil, sstable.Converted{}, fmt.Errorf("%w; choose another directory with --temp-dir", err)
	}
	disk, remove := vfs.NewReal(), func() error { return os.RemoveAll(dir) }
	written, ok, err := c.Write(sstable.WriterOptions{FS: disk, Dir: dir,
		Descriptor: sstable.Descriptor{ID: sstable.SequenceID(1)}, Wrote: func(int64) error { return ctx.Err() },
	}, l.PieceBytes)
	if !ok || err != nil {
		return nil, written, errors.Join(err, remove())
	}
	t, err := sstable.Open(sstable.OpenOptions{FS: disk, Dir: dir, Descriptor: written.Descriptor, Cache: blocks,
		ReadOnly: true})
	if err != nil {
		return nil, written, errors.Join(err, remove())
	}
	t.MarkObsolete(remove)
	return t, written, nil
}
