package store

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/semaphore"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/loss"
	"helenus/store/row"
	"helenus/store/sstable"
)

// Received reads the SSTables of an Incoming before they are ingested. Ingest and Discard close it.
type Received struct {
	in *Incoming
	// reads is held once by each call of Read, and wholly while files is cleared.
	reads *semaphore.Weighted
	files []*sstable.Table
}

const receivedReadsMax = 16

// Open opens the SSTables, all of which must have been received.
func (in *Incoming) Open() (*Received, error) {
	if in.received == nil {
		files, err := in.staging.Open()
		if err != nil {
			return nil, err
		}
		if err := in.table.checkFields(files); err != nil {
			in.table.releaseFiles(files)
			return nil, err
		}
		in.received = &Received{in: in, reads: semaphore.NewWeighted(receivedReadsMax), files: files}
	}
	return in.received, nil
}

func (r *Received) close() {
	_ = r.reads.Acquire(context.Background(), receivedReadsMax) // fails only if the context ends
	defer r.reads.Release(receivedReadsMax)
	r.in.table.releaseFiles(r.files)
	r.files = nil
}

// Read passes the result of a command for one partition to visit. It does nothing if the partition is outside the
// received ranges, or if the SSTables have been ingested or discarded. It is safe for concurrent use.
func (r *Received) Read(ctx context.Context, c *row.Command, visit func(row.Partitions) error) (err error) {
	t := r.in.table
	tok := t.store.opts.Partitioner.Token(c.Keys[0].Bytes)
	if r.in.ranges != nil && !slices.ContainsFunc(r.in.ranges, func(x token.Range) bool { return x.Contains(tok) }) {
		return nil
	}
	if err := r.reads.Acquire(ctx, 1); err != nil {
		return err
	}
	defer r.reads.Release(1)
	if len(r.files) == 0 {
		return nil
	}
	key := row.KeyBound(c.Keys[0], true)
	ps := t.mergeFiltered(c.Table, r.files, key, key, &c.Filter)
	defer func() { err = errors.Join(err, ps.Close()) }()
	return visit(ps)
}

// EachConflict finds the partitions that both the table and the received SSTables have, with different contents. It
// calls visit with mutations of about bytesMax that together hold the received versions. visit may write to the store.
//
// It skips the ranges that the table is missing, where such a write would be refused, and a refetch will replace the
// rows. It returns a *LossError as long as I/O errors in the received ranges may pass.
func (r *Received) EachConflict(ctx context.Context, bytesMax int, visit func(mutation []byte) error) error {
	t := r.in.table

	// Read no memtable: its memory would stay in use while visit waits for some.
	if err := t.flush(ctx); err != nil {
		return err
	}
	v := t.acquireVersion()
	if v == nil {
		return errDropped(t.id)
	}
	own := v.acquireFiles(anyFile)
	lost := v.loss
	v.release()
	defer t.releaseFiles(own)

	if loss.Intersects(lost.Unreadable, r.in.ranges) {
		return &LossError{t.def.Load()}
	}

	// Each range is read by itself. The gaps between them can be most of the ring, and may have a bad block.
	for _, within := range token.Subtract(r.in.ranges, loss.Widened(lost.Missing)) {
		if err := r.eachConflictIn(ctx, own, within, bytesMax, visit); err != nil {
			return err
		}
	}
	return nil
}

func (r *Received) eachConflictIn(
	ctx context.Context, own []*sstable.Table, within token.Range, bytesMax int, visit func([]byte) error,
) (err error) {
	t := r.in.table
	def := t.def.Load()
	now := t.store.opts.Now().Unix()
	start, end := row.RangeBounds(within)
	ours, theirs := t.mergeFiles(def, own, start, end), t.mergeFiles(def, r.files, start, end)
	defer func() { err = errors.Join(err, ours.Close(), theirs.Close()) }()

	split := row.SplitOptions{
		Table:         def,
		CompareTie:    t.store.opts.Partitioner.CompareTie,
		Bytes:         bytesMax,
		WholeRowBytes: t.store.WholeRowBytes(),
		Refusals:      t.store.opts.Refusals,
	}
	var hasher row.Hasher
	for {
		a, b, err := nextShared(ctx, theirs, ours, t.store.opts.Partitioner.CompareTie)
		if a == nil || err != nil {
			return err
		}

		key := row.KeyBound(row.Key{Prefix: a.Key().Prefix, Bytes: slices.Clone(a.Key().Bytes)}, true)
		hashA, errA := hasher.Partition(def, a, now)
		hashB, errB := hasher.Partition(def, b, now)
		if err := cmp.Or(errA, errB); err != nil {
			return err
		}
		if hashA == hashB {
			continue
		}

		if err := row.EachMutation(t.mergeFiles(def, r.files, key, key), split, visit); err != nil {
			return err
		}
	}
}

// mergeFiles reads all rows of some SSTables between two bounds.
func (t *table) mergeFiles(def *schema.Table, files []*sstable.Table, start, end row.Bound) row.Partitions {
	return t.mergeFiltered(def, files, start, end, &row.Filter{Slices: row.AllRows(), PieceBytes: t.store.PieceBytes()})
}

func (t *table) mergeFiltered(
	def *schema.Table, files []*sstable.Table, start, end row.Bound, filter *row.Filter,
) row.Partitions {
	sources := []row.Partitions{row.NoPartitions()}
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
