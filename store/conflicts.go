package store

import (
	"cmp"
	"context"
	"errors"

	"helenus/internal/cql/schema"
	"helenus/store/row"
	"helenus/store/sstable"
)

// EachConflict finds the partitions that both the table and the received SSTables have, with different contents. It
// calls visit with mutations of about bytesMax that together hold the received versions. visit may write to the store.
func (in *Incoming) EachConflict(ctx context.Context, bytesMax int, visit func(mutation []byte) error) (err error) {
	t := in.t
	// Read no memtable: its memory would stay in use while visit waits for some.
	if err := t.flush(ctx); err != nil {
		return err
	}
	own, err := t.acquireFiles()
	if err != nil {
		return err
	}
	defer t.releaseFiles(own)
	received, err := in.staging.Open()
	if err != nil {
		return err
	}
	defer t.releaseFiles(received)
	if t.truncations.Load() != in.truncations {
		return ErrTruncated
	}

	def, now := t.def.Load(), t.store.opts.Now().Unix()
	all := RangesCommand(def, in.ranges, now)
	ours, theirs := t.mergeFiles(def, own, all.Start, all.End), t.mergeFiles(def, received, all.Start, all.End)
	defer func() { err = errors.Join(err, ours.Close(), theirs.Close()) }()
	var hasher row.Hasher
	for {
		a, b, err := nextShared(ctx, ours, theirs, t.store.opts.Partitioner.CompareTie)
		if a == nil || err != nil {
			return err
		}
		key := row.KeyBound(row.Key{Prefix: b.Key().Prefix, Bytes: append([]byte(nil), b.Key().Bytes...)}, true)
		hashA, errA := hasher.Partition(def, a, now)
		hashB, errB := hasher.Partition(def, b, now)
		if err = cmp.Or(errA, errB); err == nil && hashA != hashB {
			err = t.eachPiece(def, t.mergeFiles(def, received, key, key), bytesMax, visit)
		}
		if err != nil {
			return err
		}
	}
}

// mergeFiles reads all rows of some SSTables between two bounds.
func (t *table) mergeFiles(def *schema.Table, files []*sstable.Table, start, end row.Bound) row.Partitions {
	sources := []row.Partitions{row.NoPartitions()}
	filter := &row.Filter{Slices: row.AllRows(), PieceBytes: t.store.PieceBytes()}
	for _, f := range files {
		sources = append(sources, f.Range(start, end, filter, sstable.ReadOptions{Sequential: true, Table: def}))
	}
	return row.MergePartitions(t.store.opts.Partitioner.CompareTie, false, sources...)
}

// nextShared advances two iterators to the next key that both have. It returns nil if there is none.
func nextShared(ctx context.Context, as, bs row.Partitions, tie func(a, b []byte) int) (a, b row.Partition, err error) {
	for order := 0; ctx.Err() == nil; {
		if order <= 0 {
			if a, err = as.Next(); a == nil || err != nil {
				return nil, nil, err
			}
		}
		if order >= 0 {
			if b, err = bs.Next(); b == nil || err != nil {
				return nil, nil, err
			}
		}
		if order = cmp.Compare(a.Key().Prefix, b.Key().Prefix); order == 0 {
			order = tie(a.Key().Bytes, b.Key().Bytes)
		}
		if order == 0 {
			return a, b, nil
		}
	}
	return nil, nil, ctx.Err()
}

// eachPiece encodes one partition as mutations of about bytesMax, and closes ps.
func (t *table) eachPiece(def *schema.Table, ps row.Partitions, bytesMax int, visit func([]byte) error) error {
	diff := &mutationVisitor{visit: visit}
	diff.SplitBytes, diff.Sink = bytesMax, diff
	diff.Reset(def, &row.Filter{Slices: row.AllRows()}, 2)
	ps = row.Resolve(t.store.opts.Partitioner.CompareTie, false, &diff.RepairDiff, row.NoPartitions(), ps)
	p, err := ps.Next()
	for more := p != nil; more && err == nil; {
		var u *row.Unfiltered
		if u, err = p.Next(); err == nil && diff.SizeBytes() > bytesMax {
			err = diff.TakeDiff()
		}
		more = u != nil
	}
	if err = errors.Join(err, ps.Close()); err != nil {
		return err
	}
	return diff.TakeDiff()
}

// mutationVisitor passes on the diff between an empty source and another.
type mutationVisitor struct {
	row.RepairDiff
	visit func([]byte) error
}

// TakeDiff implements row.DiffSink.
func (v *mutationVisitor) TakeDiff() error {
	defer v.ReleaseMemory()
	for _, mutation := range v.TakeAll(0) { // the empty source lacks everything
		if err := v.visit(mutation); err != nil {
			return err
		}
	}
	return nil
}
