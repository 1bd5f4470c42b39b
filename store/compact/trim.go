package compact

import (
	"context"
	"errors"
	"io"

	"helenus/internal/token"
	"helenus/store/sstable"
)

// trimPiece is the number of bytes copied at a time.
const trimPiece = 256 << 10

// Trim implements cleanup. It replaces each input with an SSTable that holds only the partitions in the given ranges,
// and drops the Expired SSTables. Rows are copied without re-encoding, and nothing is purged.
func Trim(ctx context.Context, j *Job, ranges []token.Range) (*Result, error) {
	var total, done int64
	for _, t := range j.Inputs {
		total += t.DataBytes()
	}
	return j.replace(sstable.OpCleanup, func(txn *sstable.Txn) (out []sstable.Descriptor, err error) {
		for _, t := range j.Inputs {
			d, err := j.trim(ctx, txn, t, ranges, func(n int64) {
				if j.Progress != nil {
					j.Progress(min(done+n, total), total)
				}
			})
			if errors.Is(err, sstable.ErrCorrupt) { // the writer checks the chunks, and does not know their SSTable
				t.ReportCorruption(err)
			}
			if err != nil {
				return nil, err
			}
			if d != nil {
				out = append(out, *d)
			}
			done += t.DataBytes()
		}
		return out, nil
	})
}

func (j *Job) trim(
	ctx context.Context, txn *sstable.Txn, t *sstable.Table, ranges []token.Range, progress func(int64),
) (*sstable.Descriptor, error) {
	e, err := t.Excerpt(ranges)
	if e == nil || err != nil {
		return nil, err
	}
	defer e.Close()

	o := sstable.WriterOptions{
		FS:               j.FS,
		Dir:              j.Dir,
		Table:            j.Table,
		Partitioner:      j.Partitioner,
		Txn:              txn,
		ColumnIndexBytes: j.ColumnIndexBytes,
		Limits:           j.Limits,
	}
	o.Descriptor.ID = j.NewID()
	if m := t.Meta(); m.HostID == j.HostID {
		o.HostID, o.Intervals = j.HostID, m.Intervals
	}
	if j.Throttle != nil {
		o.Wrote = func(n int64) error { return j.Throttle(ctx, n) }
	}

	w := sstable.NewExcerptWriter(o)
	buf := make([]byte, trimPiece)
	for w.Received() < e.Size() {
		err := ctx.Err()
		n := 0
		if err == nil {
			n, err = e.ReadAt(buf, w.Received())
		}
		if err == nil || errors.Is(err, io.EOF) {
			_, err = w.Write(buf[:n])
		}
		if err != nil {
			w.Abort()
			return nil, err
		}
		progress(int64(float64(t.DataBytes()) * float64(w.Received()) / float64(e.Size())))
	}

	d, err := w.Finish()
	return &d, err
}
