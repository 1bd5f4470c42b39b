package rebalance

import (
	"context"
	"errors"
	"slices"

	"helenus"
	"helenus/agent/job"
	"helenus/balance"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/store"
)

// Deferral lets a node put off its cleanup during a run, so that it rewrites its SSTables once and not after each move.
// It implements movement.Deferral. Safety does not depend on it: the metadata refuses any movement that would stream to
// a node with leftovers.
type Deferral struct {
	Self     helenus.HostID
	Metadata meta.Committer
	Members  meta.Liveness
	Store    *store.Store
}

// Defers reports whether this node's cleanup can wait.
func (d Deferral) Defers(s *meta.State) bool {
	run, err := read(s)
	if err != nil || !isDeferred(&run, d.Self) {
		return false
	}
	// A join, a change of replication or the removal of a dead node would be refused until the nodes have cleaned up.
	unstable := func(n *meta.Node) bool { return n.State == ring.Joining || !d.Members.Alive(n.HostID) }
	if len(s.Altered) > 0 || slices.ContainsFunc(s.Nodes, unstable) {
		return false
	}
	free, reserve, err := d.Store.Space()
	return err == nil && balance.HasSpaceToDefer(float64(free-reserve), float64(d.Store.LoadBytes()))
}

// Request makes nodes clean up now, if a run lets them wait.
func (d Deferral) Request(ctx context.Context, hosts []helenus.HostID) error {
	return requestCleanup(ctx, record{Kind: Kind, Metadata: d.Metadata}, hosts)
}

func requestCleanup(ctx context.Context, r record, hosts []helenus.HostID) error {
	return r.Update(ctx, func(_ *report.BalanceRequest, run *report.Balancing) error {
		known := len(run.Due)
		for _, id := range hosts {
			if isDeferred(run, id) {
				run.Due = append(run.Due, id.String())
			}
		}
		if len(run.Due) == known {
			return job.ErrUnchanged
		}
		return nil
	})
}

// isDeferred reports whether a run lets a node put off its cleanup.
func isDeferred(run *report.Balancing, host helenus.HostID) bool {
	return run.DefersCleanup && run.State == report.BalanceRunning && !slices.Contains(run.Due, host.String())
}

// isCleaning reports whether the run has to wait for the cleanup of a live node.
func (re *Rebalancer) isCleaning(s *meta.State, run *report.Balancing) bool {
	return slices.ContainsFunc(s.Leftovers, func(l meta.Leftover) bool {
		return !isDeferred(run, l.Host) && re.opts.Members.Alive(l.Host)
	})
}

// blockers returns the nodes that must clean up before a move can begin.
func blockers(s *meta.State, step *report.BalanceMove) []helenus.HostID {
	to, err := relocation(s, step)
	if err == nil {
		_, err = meta.Apply(s, meta.BeginMovement{Moving: []meta.Relocation{to}})
	}
	if pending, ok := errors.AsType[*meta.CleanupPendingError](err); ok {
		return pending.Hosts
	}
	return nil // the move itself reports any other error
}

// finish ends a run. If live nodes have put off their cleanup, it requests that instead, and a later step ends the run.
func (re *Rebalancer) finish(ctx context.Context, s *meta.State, state report.BalanceState, reason string) error {
	var hosts []helenus.HostID
	for _, l := range s.Leftovers {
		if re.opts.Members.Alive(l.Host) {
			hosts = append(hosts, l.Host)
		}
	}
	if len(hosts) > 0 {
		return requestCleanup(ctx, re.record, hosts)
	}
	return re.change(ctx, func(run *report.Balancing) bool { return re.end(run, state, reason) })
}
