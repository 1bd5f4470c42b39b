package movement

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"helenus/agent/movement/stream"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/repairhash"
)

const (
	// sliceShare limits a slice to that fraction of the free space. The slice's old data stays until its end, and the
	// SSTables on its borders are rewritten.
	sliceShare = 4
	// sliceBytesMax limits a slice, because a restart repeats it.
	sliceBytesMax = 32 << 30
	// sliceLeaves is into how many parts a range is divided that does not fit into a slice.
	sliceLeaves = 256
)

// Refetch replaces this node's data in one slice of some missing ranges with the other replicas' data, and returns that
// slice to service; see docs/design/recovery.md. The slice fits the free space, and has enough intact sources. Refetch
// returns nil if it has made progress, and the caller calls it again for the rest. began reports whether it has come
// far enough to cost more than a few requests.
//
// It fails with meta.ErrRefetchWhileMoving during a movement, and when one begins. Views are not updated, because that
// would need the table's old rows, which must not be read.
func (m *Mover) Refetch(ctx context.Context, t *schema.Table, ranges []token.Range) (began bool, err error) {
	s := m.opts.Metadata.State()
	if s.Movement != nil {
		return false, meta.ErrRefetchWhileMoving
	}
	if s.Schema.Table(t.ID) == nil {
		return false, errors.New("the table no longer exists")
	}
	stable, cancel := m.contextWhile(ctx, func(now *meta.State) bool { return now.WritersEpoch == s.WritersEpoch })
	defer cancel()
	x := &refetch{mover: m, state: s, table: t}
	err = x.run(ctx, stable, ranges)
	if err != nil && ctx.Err() == nil && m.opts.Metadata.State().WritersEpoch != s.WritersEpoch {
		err = meta.ErrRefetchWhileMoving
	}
	return x.began, err
}

// Replaceable returns the parts of a table's given ranges in which the other replicas that are up and intact intersect
// every quorum. Unlike Refetch, it works during a movement.
func (m *Mover) Replaceable(ctx context.Context, t *schema.Table, ranges []token.Range) (replaceable []token.Range) {
	x := &refetch{mover: m, state: m.opts.Metadata.State(), table: t}
	if len(ranges) == 0 || x.state.Schema.Table(t.ID) == nil {
		return nil
	}

	x.prepare(ctx)
	for _, p := range x.plan(ctx, ranges).parts {
		replaceable = append(replaceable, p.ranges...)
	}

	// A node can give up what it does not replicate.
	unowned := token.Subtract(ranges, Owned(x.state.Placement(t.Keyspace), m.opts.Self))
	return token.Normalize(append(replaceable, unowned...))
}

// refetch is a call of Refetch.
type refetch struct {
	mover *Mover
	state *meta.State
	table *schema.Table

	fetches []ring.RangeFetch // of all ranges that this node replicates
	params  copyParams
	began   bool
}

// run does the work. stable is canceled when the replicas change.
func (re *refetch) run(ctx, stable context.Context, ranges []token.Range) error {
	m := re.mover
	// A rebuild of this node must not be running. It could add a row after the old data has been set apart, whose
	// tombstone is among the old data and has been purged on the sources.
	if err := m.copying.LockContext(stable); err != nil {
		return err
	}
	defer m.copying.Unlock()
	m.opts.Members.AwaitPeers(stable)
	ranges = token.Intersection(ranges, m.opts.Store.Loss(re.table.ID).Missing)
	if len(ranges) == 0 {
		return nil // another refetch has had the lock
	}
	re.prepare(stable)
	unowned := token.Subtract(ranges, Owned(re.state.Placement(re.table.Keyspace), m.opts.Self))
	slice, bytes, err := re.chooseSlice(stable, ranges, unowned)
	if err != nil {
		return err
	}
	re.began = true
	old, err := m.opts.Store.BeginRefetch(stable, re.table.ID, slice)
	if err != nil {
		return err
	}
	defer old.Close()
	if len(old.Ranges) == 0 {
		return nil // the SSTables are readable again
	}

	if err := m.opts.Store.CheckSpaceFor(bytes + old.RewriteBytes() - re.params.creditBytes); err != nil {
		return err
	}
	if err := re.announce(stable, old.Ranges); err != nil {
		return err
	}
	m.progress.begin()
	defer m.progress.end()
	err = m.copyAll(stable, re.params, re.pieces(old.Ranges))
	copied := re.params.cursor.copied[re.table.ID]
	hasUsablePart := len(copied) > 0 && stable.Err() == nil
	if err != nil && !hasUsablePart {
		return err
	}
	// A source may have found a bad block meanwhile, which must not waste what has arrived.
	old.Narrow(slices.Concat(copied, unowned))
	return old.Finish(ctx)
}

// prepare sets fetches and params. ctx ends the ingestions.
func (re *refetch) prepare(ctx context.Context) {
	m := re.mover
	re.fetches, _ = ring.FetchesToRefetch(re.state.Placement(re.table.Keyspace), m.opts.Self)
	re.params = copyParams{epoch: re.state.Epoch, operation: stream.Rebuild, damaged: map[origin]damage{},
		unflushed: map[origin]bool{}, cursor: &cursor{copied: tableRanges{}}, report: func(error) {},
		skipViews: true, failIfFull: true, creditBytes: m.opts.Store.RefetchCredit(),
		ingest: func(in *store.Incoming) error { return m.opts.Store.Ingest(ctx, in) }}
}

// plan asks the other replicas of some ranges for their losses, and chooses sources wherever enough are intact.
func (re *refetch) plan(ctx context.Context, ranges []token.Range) *attempt {
	pieces := re.pieces(ranges)
	for _, p := range pieces {
		for _, n := range candidatesOf(p.copy) {
			re.params.damaged[origin{re.table.ID, n.HostID}] = damage{}
		}
	}
	re.mover.locateDamage(ctx, re.state, re.params.damaged)
	return re.mover.plan(re.params, pieces)
}

func (re *refetch) pieces(ranges []token.Range) (pieces []piece) {
	fetches := within(re.fetches, ranges)
	for i := range fetches {
		pieces = append(pieces, piece{re.table, &fetches[i]})
	}
	return pieces
}

// announce commits the refetch. That must follow BeginRefetch. A write that is among the old data could otherwise reach
// the other replica of its quorum after that has streamed, and be left on that replica alone.
func (re *refetch) announce(ctx context.Context, slice []token.Range) error {
	c := meta.Refetch{Host: re.mover.opts.Self, Table: re.table.ID}
	for _, f := range re.fetches { // a slice can have thousands of small ranges
		if slices.ContainsFunc(slice, f.Range.Intersects) {
			c.Ranges = append(c.Ranges, f.Range)
		}
	}
	if len(c.Ranges) == 0 {
		// This node is no replica, so it only removes data. That must not include writes to a range that it has just
		// gained.
		if re.mover.opts.Metadata.State().WritersEpoch != re.state.WritersEpoch {
			return meta.ErrRefetchWhileMoving
		}
		return nil
	}
	c.Ranges = token.Normalize(c.Ranges)
	announced, err := re.mover.opts.Metadata.Commit(ctx, re.state.Planned(c))
	if err != nil {
		return err
	}
	re.params.epoch = announced.Epoch
	re.params.planned = announced.Epoch
	return nil
}

// sizedRange is a range that can be fetched, and about how many bytes one of its sources has there.
type sizedRange struct {
	token.Range
	source *ring.Node
	bytes  int64
}

var errNoOtherReplica = errors.New("some of the ranges have no other replica")

// chooseSlice returns as many of the leading ranges with enough intact sources as fit, and their approximate size.
// Nothing is fetched in the unowned ranges, but a slice includes the ones that lie between its ranges, so that it can
// drop whole SSTables.
func (re *refetch) chooseSlice(
	ctx context.Context, ranges, unowned []token.Range,
) (slice []token.Range, bytes int64, err error) {
	m := re.mover
	a := re.plan(ctx, ranges)
	available, err := re.measure(ctx, a.parts)
	switch {
	case err != nil:
		return nil, 0, err
	case len(available) == 0 && len(unowned) == 0:
		return nil, 0, cmp.Or(errors.Unwrap(a.err), errNoOtherReplica) // the caller names the table
	case len(available) == 0:
		return unowned, 0, nil
	}

	if err := m.opts.Store.CheckSpaceFor(-re.params.creditBytes); err != nil {
		return nil, 0, err
	}
	free, reserve, err := m.opts.Store.Space()
	if err != nil {
		return nil, 0, err
	}
	limit := min((free-reserve+re.params.creditBytes)/sliceShare, sliceBytesMax)
	if available, err = re.divideFirst(ctx, available, limit); err != nil {
		return nil, 0, err
	}

	var end token.Token // of the slice; the minimum token stands for the end of the ring
	for i, r := range available {
		if i > 0 && bytes+r.bytes > limit {
			end = available[i-1].Right
			break
		}
		slice = append(slice, r.Range)
		bytes += r.bytes
	}

	// A single range may exceed the limit only by its estimate. The streams check the real size.
	return append(slice, token.Intersection(unowned, []token.Range{{Right: end}})...), min(bytes, limit), nil
}

// measure returns the ranges of some parts with their sizes, in token order.
func (re *refetch) measure(ctx context.Context, parts []*part) (all []sizedRange, err error) {
	var sources []*ring.Node
	bySource := map[*ring.Node][]token.Range{}
	for _, p := range parts {
		n := nearest(p.sources, re.fetches[0].To)[0]
		if bySource[n] == nil {
			sources = append(sources, n)
		}
		bySource[n] = append(bySource[n], p.ranges...)
	}
	for _, n := range sources {
		sized, err := re.sizesOn(ctx, n, bySource[n])
		if err != nil {
			return nil, err
		}
		all = append(all, sized...)
	}
	slices.SortFunc(all, func(a, b sizedRange) int { return a.Left.Compare(b.Left) })
	return all, nil
}

func (re *refetch) sizesOn(ctx context.Context, source *ring.Node, ranges []token.Range) ([]sizedRange, error) {
	sizes, err := re.mover.copier.SourceSizes(ctx, targetOf(source), re.state.Epoch, re.table.ID, ranges)
	if err != nil {
		return nil, err
	}
	sized := make([]sizedRange, len(ranges))
	for i, r := range ranges {
		sized[i] = sizedRange{r, source, sizes[i]}
	}
	return sized, nil
}

// divideFirst divides the first of some ranges until it fits a limit, or until that no longer helps.
func (re *refetch) divideFirst(ctx context.Context, all []sizedRange, limit int64) ([]sizedRange, error) {
	for all[0].bytes > limit {
		grid := repairhash.Grid{Range: all[0].Range, Leaves: sliceLeaves}
		var ranges []token.Range
		for i := range grid.Used() {
			ranges = append(ranges, grid.Of(i, i+1))
		}
		leaves, err := re.sizesOn(ctx, all[0].source, ranges)
		if err != nil {
			return nil, err
		}
		all = append(leaves, all[1:]...)
		// A source spreads its memtable evenly over whatever ranges it is asked about, so even sizes may never get
		// smaller.
		least := slices.MinFunc(leaves, func(a, b sizedRange) int { return cmp.Compare(a.bytes, b.bytes) })
		if leaves[0].bytes <= 2*least.bytes {
			break
		}
	}
	return all, nil
}
