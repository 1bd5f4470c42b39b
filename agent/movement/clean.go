package movement

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"helenus"
	"helenus/agent/job"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store"
)

// cleanupStep deletes the ranges that this node gave up in earlier movements, if automatic cleanup is enabled, and
// what it has received for a join that was aborted.
func (m *Mover) cleanupStep(ctx context.Context, s *meta.State) error {
	if !s.NeedsCleanup(m.opts.Self) {
		return nil
	}
	// A node whose join was aborted serves nothing, so it has no reason to put the cleanup off.
	isDue := s.WaitsToJoin(m.opts.Self) || (m.opts.Cleanup() && !m.opts.Deferral.Defers(s))
	if !isDue {
		return nil
	}

	err := m.Clean(ctx, nil, 1, nil)
	if err == nil || ctx.Err() != nil {
		m.cleanupFailures = 0
		return nil //nolint:nilerr // the node is stopping
	}

	// Each attempt flushes and examines all tables, and an obstacle such as a snapshot can last for days.
	m.opts.Log.Warn("cleanup of unowned ranges failed, retrying", "error", err)
	wait := pause.Backoff{Min: retryAfter, Max: cleanupRetryMax}.Delay(m.cleanupFailures)
	m.cleanupFailures++
	if _, refused := errors.AsType[*assert.RefusedError](err); refused {
		wait = refusedRetryAfter
	}
	pause.For(ctx, wait)
	return nil
}

// Clean deletes the data that this node stores but no longer replicates. The predicate named "which" selects the tables
// to clean; if it is nil, all tables are cleaned, and their Paxos state too. Up to jobs tables are cleaned at a time.
// done, if not nil, is called after each table, possibly concurrently.
//
// The metadata lists the nodes that still have such leftover data, and Clean removes this node from that list
// afterwards. If a movement may have listed the node and only some tables were cleaned, it stays listed.
func (m *Mover) Clean(
	ctx context.Context, which func(*schema.Table) bool, jobs int, done func(*schema.Table, store.CleanupResult),
) error {
	// Take the lock, because a copy that was canceled may still be adding SSTables to the store.
	if err := m.copying.LockContext(ctx); err != nil {
		return err
	}
	defer m.copying.Unlock()
	s := m.opts.Metadata.State()
	needed := s.NeedsCleanup(m.opts.Self)
	// The node must be listed before it deletes anything. Otherwise a movement could give it a new range meanwhile, and
	// the cleanup, which keeps only the ranges of s, would delete the writes to that range.
	if !needed {
		latest, err := m.opts.Metadata.Commit(ctx, meta.Cleaning{Host: m.opts.Self})
		if err != nil {
			return err
		}
		needed = latest.WritersEpoch != s.WritersEpoch // a movement may have ended, and listed this node too
		s = latest
	}
	// Wait for requests that were routed while this node still owned the ranges (rule 12).
	if err := m.opts.Replica.Confirm(ctx, s.Epoch); err != nil {
		return err
	}
	// The Cleaned of an earlier attempt may still take effect, and movements then no longer wait for this one.
	listed, cancel := m.contextWhile(ctx, func(s *meta.State) bool { return s.NeedsCleanup(m.opts.Self) })
	defer cancel()

	total, err := m.removeUnowned(listed, s, which, jobs, done)
	if listed.Err() != nil {
		return ctx.Err() // nil if the earlier attempt has left nothing to do
	}
	if err != nil {
		return err
	}
	m.opts.Log.Info("cleanup finished", "rewritten_bytes", total.Written, "freed_bytes", total.Freed)

	if which != nil && needed { // the other tables may still have leftovers
		return nil
	}
	_, err = m.opts.Metadata.Commit(ctx, meta.Cleaned{Host: m.opts.Self, Epoch: s.Epoch})
	return err
}

// removeUnowned deletes the data that this node does not replicate in s, and returns the bytes written and freed. The
// other arguments are the same as for Clean.
func (m *Mover) removeUnowned(
	ctx context.Context, s *meta.State, which func(*schema.Table) bool, jobs int,
	done func(*schema.Table, store.CleanupResult),
) (store.CleanupResult, error) {
	var tables []*schema.Table
	owned, violations := map[string][]token.Range{}, map[string]error{} // by keyspace
	for _, ks := range s.Schema.Sorted() {
		p := s.Placement(ks.Name)
		if _, local := p.Strategy.(ring.Local); local {
			continue
		}
		owned[ks.Name] = Owned(p, m.opts.Self)
		violations[ks.Name] = checkKept(p, m.opts.Self, owned[ks.Name])
		for _, t := range ks.SortedTables() {
			if which == nil || which(t) {
				tables = append(tables, t)
			}
		}
	}

	// A table that fails does not hold up the others. On a full disk, they free the space that it needs.
	loop := job.Tables{Metadata: m.opts.Metadata, AtOnce: jobs, KeepGoing: true}
	var written, freed atomic.Int64
	err := loop.Each(ctx, tables, func(t *schema.Table) error {
		err := m.opts.Refusals.Check(assert.Cleanup, violations[t.Keyspace], "table", t.QualifiedName())
		if err != nil {
			return err
		}
		kept, err := m.opts.Store.Cleanup(ctx, t.ID, owned[t.Keyspace], nil)
		if err != nil {
			return err
		}
		written.Add(kept.Written)
		freed.Add(kept.Freed)
		if done != nil {
			done(t, kept)
		}
		return nil
	})
	if err != nil {
		return store.CleanupResult{}, err
	}

	if which == nil {
		rounds, err := m.opts.Paxos.Cleanup(ctx, s)
		if err != nil {
			return store.CleanupResult{}, err
		}
		written.Add(rounds.Written)
		freed.Add(rounds.Freed)
	}
	return store.CleanupResult{Written: written.Load(), Freed: freed.Load()}, nil
}

// checkKept verifies that a node is neither a current nor a pending replica of any token outside the ranges that its
// cleanup keeps. It looks the tokens up as a request does; see internal/assert/doc.go.
func checkKept(p *ring.Placement, id helenus.HostID, kept []token.Range) error {
	removed := token.Complement(kept)
	for _, in := range []*ring.Placement{p, p.OtherRing()} {
		if in == nil {
			continue
		}
		for at := range in.Topology.Samples(removed) {
			if p.Replicates(id, at) {
				return fmt.Errorf("the node replicates token %v, which would be removed", at)
			}
		}
	}
	return nil
}

// Owned returns the ranges for which a node is a current or pending replica.
func Owned(p *ring.Placement, id helenus.HostID) (out []token.Range) {
	// Both rings count until the movement has ended. A cleanup would otherwise delete what a new replica has received,
	// or what an old replica must serve again after an abort.
	for ; p != nil; p = p.OtherRing() {
		for _, r := range p.Ranges() {
			if slices.ContainsFunc(r.Replicas, func(n *ring.Node) bool { return n.HostID == id }) {
				out = append(out, r.Range)
			}
		}
	}
	return token.Normalize(out)
}
