package repair

import (
	"context"
	"fmt"
	"slices"
	"time"

	"helenus/agent/repair/plan"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
)

// A session with a Limit works in steps. A step repairs the same ranges in all tables, and the session stops only
// between steps. So no work is lost at the limit, and the tables keep sharing one list of repair times. A session
// without a Limit has a single step.

const (
	// stepSegments is how many full segments a step may have for each table, up to stepTablesMax tables. A step takes a
	// round trip for every table, however small, so it is longer if there are several.
	stepSegments  = 16
	stepTablesMax = 4
	// halvingsMax bounds how often a range is halved before the sizes of its parts are requested.
	halvingsMax = 4
)

// remainder is what a session has left to do.
type remainder struct {
	ranges []token.Range // in the order of the session's ranges
	tables []*tableWork
	// rounds is system.paxos, of which only the sizes are used. Scanning it can take longer than comparing the tables.
	// It is nil in a session that has a single step.
	rounds *tableWork
}

// sized returns the tables whose sizes decide the length of a step.
func (r *remainder) sized() []*tableWork {
	if r.rounds == nil {
		return r.tables
	}
	return append(slices.Clip(r.tables), r.rounds)
}

// tableWork is what a session has left to do in one table.
type tableWork struct {
	table *schema.Table
	sizes []size  // parallel to remainder.ranges
	held  []int64 // each replica's bytes at the start of the session

	left     []segment // of the current step
	streamed bool      // an SSTable copy has been tried in that step; see streamToEmptyReplicas
}

// size returns the size of the first count ranges in all tables.
func (r *remainder) size(count int) (sum size) {
	for i := range count {
		sum = r.addSize(sum, i)
	}
	return sum
}

// addSize adds the size of range i in all tables to sum.
func (r *remainder) addSize(sum size, i int) size {
	for _, w := range r.tables {
		sum.Partitions += w.sizes[i].Partitions
		sum.Bytes += w.sizes[i].Bytes
	}
	if r.rounds != nil { // its bytes are no part of the session's progress
		sum.Partitions += r.rounds.sizes[i].Partitions
	}
	return sum
}

// tables repairs the session's tables.
func (se *session) tables(ctx context.Context) error {
	began := time.Now() // Use the monotonic clock, because the cluster's time may jump.
	rest := &remainder{ranges: slices.Clone(se.spec.Ranges)}
	err := se.loop().Each(ctx, se.tablesIn(se.repairs.opts.Metadata.State()), func(t *schema.Table) error {
		sizes, held, err := se.sizes(ctx, t.ID, rest.ranges)
		if err == nil {
			rest.tables = append(rest.tables, &tableWork{table: t, sizes: sizes, held: held.totals()})
		}
		return err
	})
	if err != nil {
		return err
	}

	if ledger := paxosTable(se.repairs.opts.Metadata.State()); ledger != nil && se.finishesRounds && se.spec.Limit > 0 {
		sizes, _, err := se.sizes(ctx, ledger.ID, rest.ranges)
		if err != nil {
			return err
		}
		rest.rounds = &tableWork{table: ledger, sizes: sizes}
	}

	// The first step is taken whatever the time. A session that stopped without it would be repeated for ever.
	for {
		count, err := se.nextStep(ctx, rest)
		if err != nil {
			return err
		}
		if err := se.step(ctx, rest, count); err != nil || len(rest.ranges) == 0 {
			return err
		}
		if time.Since(began) >= se.spec.Limit {
			return se.stop(ctx, rest.ranges)
		}
	}
}

// nextStep returns how many of the remaining ranges belong to the next step. It first splits a range that is too large.
func (se *session) nextStep(ctx context.Context, rest *remainder) (count int, err error) {
	if se.spec.Limit == 0 || len(rest.tables) == 0 || len(rest.ranges) == 0 {
		return len(rest.ranges), nil
	}
	segmentsMax := int64(stepSegments * min(len(rest.tables), stepTablesMax))
	wholeSteps := func(s size) int64 {
		return max(s.Partitions/int64(se.repairs.opts.SegmentPartitions), s.Bytes/segmentBytes) / segmentsMax
	}
	for {
		// The bounds of a repairhash.Grid would not do. With some partitioners they are not valid tokens, and the
		// bounds of a step reach the metadata, and from there the next session, as text.
		parts := plan.Halve(se.repairs.opts.Partitioner, rest.ranges[0],
			min(wholeSteps(rest.size(1))+1, 1<<halvingsMax))
		if len(parts) == 1 {
			break
		}
		if err := se.splitFirst(ctx, rest, parts); err != nil {
			return 0, err
		}
	}
	sum := rest.size(1)
	for count = 1; count < len(rest.ranges); count++ {
		if sum = rest.addSize(sum, count); wholeSteps(sum) > 0 {
			break
		}
	}
	return count, nil
}

// splitFirst replaces the first remaining range by its parts. It asks for their sizes, because the keys of
// ByteOrderedPartitioner may all be in one part.
func (se *session) splitFirst(ctx context.Context, rest *remainder, parts []token.Range) error {
	for _, w := range rest.sized() {
		sizes := make([]size, len(parts)) // for a table that has been retired
		err := se.loop().One(ctx, w.table.ID, func() error {
			reported, _, err := se.sizes(ctx, w.table.ID, parts)
			copy(sizes, reported)
			return err
		})
		if err != nil {
			return err
		}
		w.sizes = slices.Replace(w.sizes, 0, 1, sizes...)
	}
	rest.ranges = slices.Replace(rest.ranges, 0, 1, parts...)
	return nil
}

// step repairs the first count ranges in all tables, and removes them from rest.
func (se *session) step(ctx context.Context, rest *remainder, count int) error {
	// The rounds come first, so that the comparison covers the rows that they write.
	if err := se.finishPaxosRounds(ctx, rest.ranges[:count]); err != nil {
		return err
	}

	var bytesLeft int64
	for _, w := range rest.tables {
		w.left = segments(rest.ranges[:count], w.sizes[:count], int64(se.repairs.opts.SegmentPartitions))
		w.streamed = false
		for i := range w.left {
			bytesLeft += w.left[i].bytes
		}
		se.traceTable(w.table.ID, w.held, len(w.left))
	}
	for _, w := range rest.sized() {
		w.sizes = w.sizes[count:]
	}
	rest.ranges = rest.ranges[count:]
	bytesLeft += rest.size(len(rest.ranges)).Bytes
	// The estimates change when a range is split. No lock is needed: nothing else changes them between steps.
	se.progress(0, se.done.DoneBytes+bytesLeft-se.done.TotalBytes)
	for _, w := range rest.tables {
		for len(w.left) > 0 && !se.repairs.opts.Metadata.State().Retired(w.table.ID) {
			if err := se.loop().One(ctx, w.table.ID, func() error { return se.advance(ctx, w) }); err != nil {
				return named(w.table, err)
			}
		}
	}
	return nil
}

// stop gives up the unfinished ranges. The session may succeed only once the metadata says so, because its success
// would otherwise release the tombstones in those ranges too. checkCoverage verifies that.
func (se *session) stop(ctx context.Context, unfinished []token.Range) error {
	if _, err := se.repairs.opts.Metadata.Commit(
		ctx,
		meta.ShortenRepair{ID: se.about.ID, Unfinished: unfinished},
	); err != nil {
		return fmt.Errorf("stop at the time limit: %w", err)
	}
	se.spec.Ranges = token.Subtract(se.spec.Ranges, unfinished)
	return nil
}

// advance has the replicas hash the next few segments of a table at once, which is most of the work, and then repairs
// them one after another. It returns early if SSTables were streamed, because the hashes are then out of date.
func (se *session) advance(ctx context.Context, w *tableWork) error {
	id := w.table.ID
	responses, err := se.hashSegments(ctx, id, w.left[:min(len(w.left), se.repairs.opts.window())])
	if err != nil {
		return err
	}
	for _, hashes := range responses {
		if copied, err := se.streamToEmptyReplicas(ctx, w, hashes); copied || err != nil {
			return err
		}
		part := &w.left[0]
		before := se.result // no lock needed: nothing else runs between segments
		if err := se.segment(ctx, id, part, hashes); err != nil {
			return err
		}
		se.noteRepaired(id, part)
		se.traceSent(before)
		se.progress(part.bytes, 0)
		w.left = w.left[1:]
	}
	return nil
}
