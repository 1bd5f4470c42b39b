package repair

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/ring"
)

// A successful repair makes the replicas refuse older hints and batches. Any member may hold one, and it may be the only
// copy of an acknowledged write. So a session ends by asking every member for its report: the member lowers the repair
// until it admits all that the member holds. A report takes one small request and one response, and a change of the
// metadata only if the member holds such a write. See docs/design/tombstones.md.

const (
	// reportTimeout is how long a session waits for a member that is not one of its replicas.
	reportTimeout = 15 * time.Second
	// reportTriesMax limits how often the members are asked, if a movement keeps outdating their reports.
	reportTriesMax = 5
)

// collectReports asks the members for their reports. It fails if a replica does not respond. If another member is
// silent, it lowers the repair so that no late write is refused.
func (se *session) collectReports(ctx context.Context) error {
	r := se.repairs
	state := r.opts.Metadata.State()
	failed := se.askMembers(ctx, state)
	for try := 1; try < reportTriesMax && replica.ReasonOf(failed.err) == replica.ReasonOutdated; try++ {
		if !pause.For(ctx, retryAfter) {
			return ctx.Err()
		}
		if state = r.opts.Metadata.State(); state.Repair(se.about.ID) == nil {
			return meta.ErrRepairAborted(se.about.ID)
		}
		failed = se.askMembers(ctx, state)
	}
	if failed.member == nil {
		return nil
	}
	if i := se.replicaIndex(failed.member); i >= 0 {
		return se.failed(i, failed.err)
	}

	// Without this change, the success of the repair would discard the silent member's hints and batches.
	address := state.NameOf(failed.member.Broadcast)
	se.trace("Node %s has not reported, so the repair releases no tombstones", address)
	if _, err := r.opts.Metadata.Commit(ctx, state.LowerForSilent(se.about.ID, failed.member.HostID)); err != nil {
		return fmt.Errorf("repair: keep the writes that node %s may hold: %w", address, err)
	}
	return nil
}

// missingReport is a member that has not reported. The zero value means that all have.
type missingReport struct {
	member *meta.Node
	err    error // nil if the member is down, and was not asked
}

// askMembers sends the last request of a session to the members of a State. If several do not report, it returns a
// replica in preference to another member.
func (se *session) askMembers(ctx context.Context, state *meta.State) missingReport {
	// The request covers all tables of the repair. It names one because every request has that field.
	q := &hashRequest{about: se.of(se.spec.Tables[0])}
	q.Epoch = state.Epoch // the members check that the ring has not changed since

	var leaving, staying []*meta.Node
	for _, n := range state.Nodes {
		if n.State == ring.Leaving {
			leaving = append(leaving, n)
		} else {
			staying = append(staying, n)
		}
	}

	// Leaving nodes come first, because they could otherwise hand a write over to a node that has already reported.
	missing := missingReport{member: se.downMember(state)}
	for _, group := range [][]*meta.Node{leaving, staying} {
		if missing.member != nil { // further reports would change nothing, but the replicas must still confirm the end
			group = slices.DeleteFunc(group, func(n *meta.Node) bool { return se.replicaIndex(n) < 0 })
		}
		errs := make([]error, len(group))
		var asking sync.WaitGroup
		for i, n := range group {
			asking.Go(func() { errs[i] = se.askMember(ctx, n, q) })
		}
		asking.Wait()

		for i, err := range errs {
			if err == nil {
				continue
			}
			missing = missingReport{group[i], err}
			if se.replicaIndex(group[i]) >= 0 {
				return missing
			}
		}
	}
	return missing
}

// askMember asks one member for its report. Only a replica may take long, because it also flushes.
func (se *session) askMember(ctx context.Context, n *meta.Node, q *hashRequest) error {
	if se.replicaIndex(n) < 0 {
		var cancel func()
		ctx, cancel = context.WithTimeout(ctx, reportTimeout)
		defer cancel()
	}
	return ask(ctx, se.repairs, wire.Target{ID: n.HostID, Addr: n.Broadcast}, verbHash, q, new(hashResponse))
}

// replicaIndex returns the index of a member among the session's replicas, or -1.
func (se *session) replicaIndex(n *meta.Node) int { return slices.Index(se.spec.Replicas, n.HostID) }

// downMember returns a member that is down and is not one of the session's replicas, or nil.
func (se *session) downMember(state *meta.State) *meta.Node {
	for _, n := range state.Nodes {
		if !se.repairs.opts.Members.Alive(n.HostID) && se.replicaIndex(n) < 0 {
			return n
		}
	}
	return nil
}

// report keeps a repair from making this node's hints and batches obsolete. The batches that began before the repair are
// all stored by now, because admit has waited for their writes. A hint that is stored later does not acknowledge its
// write, because the coordinator then finds the repair in its metadata.
func (r *Repairs) report(ctx context.Context, m *about) error {
	running := r.opts.Metadata.State().Repair(m.ID)
	if running == nil {
		return errEnded(m.ID)
	}
	if err := r.opts.Hints.LowerRepair(ctx, *running); err != nil {
		return err
	}
	// This node may have begun to leave since the members were listed, even during the scan, and have handed its
	// writes over to one that has already reported.
	if m.isOutdated(r.opts.Metadata.State()) {
		return errOutdated
	}
	return nil
}
