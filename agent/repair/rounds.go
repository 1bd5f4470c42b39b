package repair

import (
	"context"
	"fmt"
	"slices"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/token"
)

// A Paxos proposal that was accepted but not committed is an old write that may still be applied. A successful repair
// allows older tombstones to be purged, and a proposal that was applied after that could resurrect a deleted row. A
// session therefore completes the rounds of a range before it compares any data there.

const (
	finishingMax = 8 // concurrent partitions
	finishTries  = 5
	finishAfter  = 100 * time.Millisecond // multiplied by the number of attempts
)

func paxosTable(s *meta.State) *schema.Table { return s.Schema.Find("system", "paxos") }

// finishPaxosRounds completes the Paxos rounds in some ranges that are too old to have a live coordinator, in all of the
// session's tables. Each replica scans those ranges once, page by page.
//
// A replica serves the session's requests only after its start barrier, so every old round has been stored by then. The
// result of an earlier scan, or of another session's, would lack that guarantee.
func (se *session) finishPaxosRounds(ctx context.Context, ranges []token.Range) error {
	if !se.finishesRounds {
		return nil
	}

	// The cutoff must follow the repair time, even if the clock has been set back since. Otherwise a round between
	// the two would stay open, although the repair time declares it finished.
	r := se.repairs
	before := r.opts.Now().Add(-r.opts.LongestRequest()).UnixMicro()
	if running := r.opts.Metadata.State().Repair(se.about.ID); running != nil {
		before = max(before, running.Before*1e6+1)
	}

	// Every replica is asked, because a round that only one of them has accepted can still be completed.
	unscanned := slices.Repeat([][]token.Range{ranges}, len(se.to))
	for slices.ContainsFunc(unscanned, func(rest []token.Range) bool { return len(rest) > 0 }) {
		found, err := se.scanPages(ctx, before, unscanned)
		if err != nil {
			return err
		}
		if err := se.finishAll(ctx, found); err != nil {
			return err
		}
	}

	se.noteFinished(ranges)
	return nil
}

// scanPages returns the unfinished rounds in the next page of each replica. unscanned has the ranges that are left for
// each replica, and is updated.
func (se *session) scanPages(ctx context.Context, before int64, unscanned [][]token.Range) ([]tableKey, error) {
	pages := make([]roundsResponse, len(se.to))
	err := inParallel(len(se.to), func(i int) error {
		if len(unscanned[i]) == 0 {
			return nil
		}
		q := &roundsRequest{about: se.about, Before: before, Tables: se.spec.Tables, Ranges: unscanned[i]}
		return se.failed(i, ask(ctx, se.repairs, se.to[i], verbRounds, q, &pages[i]))
	})
	if err != nil {
		return nil, err
	}

	var found []tableKey
	seen := map[tableKey]bool{}
	for i, page := range pages {
		unscanned[i] = page.Rest
		for _, k := range page.Keys {
			if !seen[k] {
				seen[k] = true
				found = append(found, k)
			}
		}
	}
	return found, nil
}

func (se *session) finishAll(ctx context.Context, keys []tableKey) error {
	for some := range slices.Chunk(keys, finishingMax) {
		err := inParallel(len(some), func(i int) error {
			return se.loop().One(ctx, some[i].Table, func() error { return se.finish(ctx, some[i]) })
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (se *session) finish(ctx context.Context, k tableKey) error {
	t := se.repairs.opts.Metadata.State().Schema.Table(k.Table)
	if t == nil {
		return errNoTable
	}
	for try := 1; ; try++ {
		err := se.repairs.opts.Proposer.Finish(t, []byte(k.Key))
		if err == nil {
			se.mu.Lock()
			se.result.Finished++
			se.mu.Unlock()
			return nil
		}
		// A round that cannot be completed fails the session. Skipping it would record a repair time while the round's
		// update can still be applied.
		if try == finishTries || !pause.For(ctx, finishAfter*time.Duration(try)) {
			return fmt.Errorf("complete a lightweight transaction on table %s: %w", t.Name, err)
		}
	}
}

// lowerForLostVotes keeps a repair from ending this node's loss of commit log records while its time precedes a ballot
// for which the node may have voted. That happens if a coordinator's clock is ahead. The repair skips such a round, so
// this node and another one could form a majority without it, although it was decided.
func (r *Repairs) lowerForLostVotes(ctx context.Context, running *meta.Repair) error {
	for _, l := range r.opts.Store.Losses() {
		// Ballots stay far ahead after a clock jump. The timestamps of their rounds do not, and those count too.
		votedUntil := min(r.opts.BallotAtStart/1e6, l.StaleAt+meta.PurgeMargin)
		isCovered := slices.Contains(running.Tables, l.Table.ID) && len(token.Intersection(l.Stale, running.Ranges)) > 0
		if !isCovered || running.Before <= l.StaleAt || running.Before > votedUntil {
			continue
		}
		r.opts.Log.Warn("repair is too early to end the loss of recent writes, because Paxos ballots were ahead",
			"table", l.Table.QualifiedName(), "repair_after", time.Unix(votedUntil, 0).Add(r.opts.LongestRequest()))
		// With a time from before the loss, the ranges also stay due for automatic repair.
		if _, err := r.opts.Metadata.Commit(ctx, meta.LowerRepair{ID: running.ID, Before: l.StaleAt - 1}); err != nil {
			return fmt.Errorf("repair: lower the repair time for lost Paxos votes: %w", err)
		}
	}
	return nil
}
