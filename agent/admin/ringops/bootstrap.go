package ringops

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/agent/job"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// joiners returns the nodes to which ctl bootstrap resume applies: this node if it is joining, and otherwise all that
// are.
func (a *Admin) joiners(s *meta.State) (hosts []helenus.HostID, _ error) {
	self := a.opts.Members.Self()
	if n := s.Node(self); n == nil {
		return nil, a.opts.Members.ErrNotMember()
	} else if n.State == ring.Joining {
		return []helenus.HostID{self}, nil
	}
	for _, n := range s.Nodes {
		if n.State == ring.Joining {
			hosts = append(hosts, n.HostID)
		}
	}
	if len(hosts) == 0 {
		return nil, report.Errorf(report.Conflict, "Node is already bootstrapped.")
	}
	return hosts, nil
}

// resumeBootstrap starts aborted joins again, and waits until the joining nodes have their data. Streaming resumes by
// itself after any other interruption.
func (a *Admin) resumeBootstrap(ctx context.Context, r report.ResumeRequest, p *job.Progress) error {
	s := a.opts.Members.State()
	hosts, err := a.joiners(s)
	if err != nil {
		return err
	}

	a.opts.Members.AwaitPeers(ctx)
	if r.LoseWrites {
		removal, err := a.opts.Mover.ForcedReplacement(ctx, s, hosts)
		if err != nil {
			return report.AsConflict(err)
		}
		if err := a.opts.Mover.Resume(ctx, removal.Replacements); err != nil {
			return err
		}
		return a.remove(ctx, p, removal.Replacements[0], removal, "")
	}

	// Resume only the live nodes. The operator should not wait for a dead node, and a dead node must stay paused so
	// that the leader removes it.
	live := a.opts.Mover.LiveAmong(hosts)
	down := slices.DeleteFunc(hosts, func(id helenus.HostID) bool { return slices.Contains(live, id) })
	if err := a.opts.Mover.Resume(ctx, live); err != nil {
		return err
	}

	for _, id := range live {
		err := withProgress(ctx, p, a.copiedFor(id), func() error { return a.opts.Mover.Joined(ctx, id, true) })
		if err != nil {
			return err
		}
	}

	if len(down) > 0 {
		return report.Errorf(report.Conflict, "the joining node %s is down: start it and repeat the command, or "+
			"remove it (ctl removenode %s)", nodeName(s, down[0]), down[0])
	}
	return nil
}

// previewResume is the dry run of resumeBootstrap.
func (a *Admin) previewResume(ctx context.Context, r report.ResumeRequest) (report.Preview, error) {
	s := a.opts.Members.State()
	hosts, err := a.joiners(s)
	if err != nil {
		return report.Preview{}, err
	}
	if s, err = meta.Apply(s, meta.ResumeJoins{Hosts: hosts}); err != nil {
		return report.Preview{}, err
	}
	if r.LoseWrites {
		removal, err := a.opts.Mover.ForcedReplacement(ctx, s, hosts)
		if err != nil {
			return report.Preview{}, report.AsConflict(err)
		}
		return a.previewRemovalIn(ctx, s, removal)
	}
	waiting := slices.DeleteFunc(hosts, func(id helenus.HostID) bool { return !s.WaitsToJoin(id) })
	if len(waiting) > 0 {
		if s, err = a.opts.Mover.Preview(s.AfterMovement(), meta.BeginMovement{Joining: waiting}); err != nil {
			return report.Preview{}, report.AsConflict(err)
		}
	}
	return a.receivers(ctx, s, s.Copies()), nil
}

// showBootstrap starts a job that shows the progress of this node's bootstrap.
func (a *Admin) showBootstrap() {
	self := a.opts.Members.Self()
	_, err := a.opts.Jobs.Start("bootstrap", "this node", func(ctx context.Context, p *job.Progress) error {
		return a.changeRing(ctx, p, self, func() error { return a.opts.Mover.Joined(ctx, self, false) })
	})
	if err != nil {
		a.opts.Log.Warn("cannot list the bootstrap in ctl jobs", "error", err)
	}
}

// joinWaits returns the lines for ctl status about aborted joins, and about replacements that depend on another
// movement.
func (a *Admin) joinWaits(s *meta.State) (lines []string) {
	var paused []string
	for _, n := range s.Nodes {
		if n.Paused && s.WaitsToJoin(n.HostID) {
			paused = append(paused, nodeName(s, n.HostID))
		} else if state := a.replacementState(s, n); state != "" {
			lines = append(lines, fmt.Sprintf("the replacement of %s by %s %s", nodeName(s, n.Replaces),
				nodeName(s, n.HostID), state))
		}
	}
	if len(paused) > 0 {
		lines = append(lines, fmt.Sprintf("the join of %s was aborted: start it again (ctl bootstrap resume), or "+
			"remove the nodes that you no longer want (ctl removenode)", strings.Join(paused, ", ")))
	}
	return lines
}

// replacementState says what a replacement waits for in a movement that did not begin for it. It returns "" for all
// other nodes.
func (a *Admin) replacementState(s *meta.State, n *meta.Node) string {
	switch m := s.Movement; {
	case m == nil || s.Replaced(n) == nil:
		return ""
	case s.WaitsToJoin(n.HostID):
		if err := a.opts.Mover.ReplacementBlockedByNodes(s, n.HostID); err != nil {
			return "cannot begin: " + err.Error()
		}
		return "has not begun to stream yet; see ctl movement"
	case !m.JoinedLate(n.HostID) || m.Phase != meta.Copying:
		return ""
	case slices.Contains(m.Waits, n.HostID):
		return "is streaming, and serves when the data movement in progress ends"
	}
	return "has its data, and serves when the data movement in progress ends"
}
