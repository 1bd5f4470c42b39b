package movement

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// Removal is a forced command that removes dead nodes, from the cluster or from the replicas of one keyspace. It works
// in every phase of another movement: it first finishes or aborts that movement, and then starts its own.
type Removal struct {
	// Change returns the metadata change that completes the removal, with its Lost field set to lost. s must have no
	// movement in progress. The change is nil if nothing is left to do.
	Change func(s *meta.State, lost []helenus.HostID) (meta.Change, error)
	// Hosts are the dead nodes that the command names. A movement in progress stops waiting for them as donors.
	Hosts []helenus.HostID
	// Replacements are the nodes that take the places of Hosts. They join a movement in progress if they can.
	Replacements []helenus.HostID
	// LoseWrites allows movements to continue without the nodes that are down when the command starts.
	LoseWrites bool
	// Replication is set if the command is ctl replication. It limits the loss that LoseWrites allows.
	Replication *ForcedReplication
	// CheckSpace refuses the removal if its data would not fit on a disk.
	CheckSpace bool
	// Announce is called with the plan before each step. It may be nil.
	Announce func(*RemovalPlan)
}

// RemoveNodes returns a Removal.Change function that removes the given members.
func RemoveNodes(hosts []helenus.HostID, force bool) func(*meta.State, []helenus.HostID) (meta.Change, error) {
	return func(s *meta.State, lost []helenus.HostID) (meta.Change, error) {
		members := slices.DeleteFunc(slices.Clone(hosts), func(id helenus.HostID) bool { return s.Node(id) == nil })
		if len(members) == 0 {
			return nil, nil
		}
		return meta.BeginMovement{Leaving: members, Force: force, Lost: lost}, nil
	}
}

// RemovalPlan is what a Removal will do, starting from some State.
type RemovalPlan struct {
	// Aborts, Finishes and Restarts report what happens to the movement in progress. A restarted movement targets a
	// ring without the removed nodes.
	Aborts, Finishes, Restarts bool
	// AtRisk are the ranges in which acknowledged writes may be lost. A range may be listed twice.
	AtRisk []Gap
	// Begun is the State just after the removal's own movement has begun. It is nil if the removal needs no movement.
	Begun *meta.State

	step     meta.Change // the change to commit now; nil if the current movement continues by itself
	last     bool        // nothing is left to do after the step and the end of the movement
	releases bool        // step releases dead donors, and the movement may need another step

	salvages []salvage // ranges to copy before step is committed
}

// PlanRemoval returns what Remove would do now, or the error with which it would be refused.
func (m *Mover) PlanRemoval(ctx context.Context, s *meta.State, r Removal) (*RemovalPlan, error) {
	dead, err := m.opts.Members.Dead(ctx, s.Nodes...)
	if err != nil {
		return nil, err
	}
	p, err := m.planRemoval(s, r, among(dead))
	return p, m.explainRefusal(s, dead, err)
}

// explainRefusal extends the error err if some nodes are down according to gossip, but could not be confirmed as dead.
// Such nodes block a removal even with --lose-writes, which the operator would not expect.
func (m *Mover) explainRefusal(s *meta.State, dead []helenus.HostID, err error) error {
	var running []helenus.HostID
	for _, n := range s.Nodes {
		if !m.opts.Members.Alive(n.HostID) && !slices.Contains(dead, n.HostID) {
			running = append(running, n.HostID)
		}
	}
	if err == nil || len(running) == 0 {
		return err
	}
	return fmt.Errorf("%w (%w)", helenus.Invalid("cannot declare a node lost that responds although gossip reports "+
		"it as down: stop %s, or wait until ctl status shows it as up", addressList(s, running)), err)
}

// planRemoval plans and checks the whole removal before its first step. Otherwise it might abort the current movement,
// and only then find that the removal must be refused. Only nodes in wasDown may be declared lost.
func (m *Mover) planRemoval(s *meta.State, r Removal, wasDown nodeSet) (*RemovalPlan, error) {
	p, err := m.planSteps(s, r, wasDown)
	if err != nil || r.Replication == nil {
		return p, err
	}
	if err := r.Replication.checkLoss(p.AtRisk); err != nil {
		return nil, err
	}
	return p, nil
}

// planSteps is planRemoval without the limits of r.Replication.
func (m *Mover) planSteps(s *meta.State, r Removal, wasDown nodeSet) (*RemovalPlan, error) {
	if admit, next := admitAny(s, r.Replacements); next != nil {
		later, err := m.planSteps(next, r, wasDown)
		if err != nil {
			return nil, err
		}
		return &RemovalPlan{AtRisk: later.AtRisk, step: admit}, nil
	}

	p := &RemovalPlan{}
	rest := s
	usable := func(id helenus.HostID) bool { return m.opts.Members.Alive(id) || !wasDown(id) }
	if s.Movement != nil {
		var err error
		if rest, err = p.endMovement(s, usable, r); err != nil {
			return nil, err
		}
	}
	if withoutReplica(p.salvages) > 0 {
		restarted, err := m.planRestart(s, rest, r, usable)
		if err != nil {
			return nil, errLastCopy(s, p.salvages, err)
		}
		p, rest = restarted, restarted.Begun.AfterMovement()
	}

	c, err := r.Change(rest, nil)
	if c == nil || err != nil {
		p.last = true
		return p, err
	}

	begun, err := m.begin(rest, c)
	if err != nil {
		return nil, err
	}
	if atRisk := gaps(begun, usable, usable); r.LoseWrites && len(atRisk) > 0 {
		p.AtRisk = append(p.AtRisk, atRisk...)
		if c, err = r.Change(rest, missingIn(begun, atRisk)); err != nil {
			return nil, err
		}
	}

	p.Begun, err = m.possible(rest, c)
	if err != nil {
		return nil, err
	}
	if s.Movement == nil {
		p.step = c
		p.last = true
	}
	return p, nil
}

// endMovement plans how the movement in progress ends, and returns the resulting State. The movement is finished,
// unless that is impossible or an abort would keep more live replicas.
func (p *RemovalPlan) endMovement(s *meta.State, usable nodeSet, r Removal) (_ *meta.State, err error) {
	began := s.Movement.Began
	phase := s.Movement.Phase
	before := s
	mustAbort := phase != meta.Returning && (len(deadReceivers(s, usable)) > 0 || abortIsWorse(s, usable) < 0)
	if mustAbort {
		p.step = meta.AbortMovement{Movement: began, Pause: replacementsToPause(s, usable, false)}
		if s, err = meta.Apply(s, p.step); err != nil {
			return nil, err
		}
	}

	p.Aborts = p.step != nil || phase == meta.Returning
	p.Finishes = !p.Aborts
	p.salvages = salvages(before, p.Aborts, usable)
	if s.Movement == nil {
		return s.AfterMovement(), nil
	}

	// Only the dead donors that the command names are released. Any other donor may have the only copy of a write at
	// ONE, and the operator has not agreed to lose it.
	dead := slices.DeleteFunc(slices.Clone(r.Hosts),
		func(id helenus.HostID) bool { return usable(id) || !s.Movement.NeedsDonor(id) })
	if p.Finishes && len(dead) > 0 {
		p.step = meta.ReleaseDonors{Movement: s.Movement.CopyEpoch(), Hosts: dead}
		p.releases = true
		if s, err = meta.Apply(s, p.step); err != nil {
			return nil, err
		}
	}

	open := openGaps(s, usable, usable)
	if len(open) > 0 && !r.LoseWrites {
		return nil, errGaps(s, open, removeWith("ctl removenode"))
	}
	if len(open) > 0 && p.step == nil {
		p.step = meta.AcceptLoss{Movement: began, Hosts: missingIn(s, open)}
	}

	// A bad block on another replica is not a gap, but it can stop the copy all the same; see intactSources.
	undeclared := slices.DeleteFunc(slices.Clone(r.Hosts), func(id helenus.HostID) bool {
		return usable(id) || s.Node(id) == nil || slices.Contains(s.Movement.Lost, id)
	})
	if r.LoseWrites && p.step == nil && phase == meta.Copying && len(undeclared) > 0 {
		p.step = meta.AcceptLoss{Movement: began, Hosts: undeclared}
	}

	// The nodes that were declared lost earlier may be up now, but the movement will not wait for them if they fail
	// again. Report the ranges that depend on them as at risk too.
	counts := func(id helenus.HostID) bool { return usable(id) && !slices.Contains(s.Movement.Lost, id) }
	p.AtRisk = append(open, gaps(s, counts, counts)...)
	return s.AfterMovement(), nil
}

// planRestart handles a movement that cannot simply end: some range would have no live replica afterwards, while a live
// node that is giving up the range may have the last copy of a write. The plan restarts the movement instead, with the
// dead nodes leaving as part of it, so that the range is copied to a live node.
//
// The argument rest is the State in which the movement would have ended. It is used only to find out which dead nodes
// the removal takes out.
func (m *Mover) planRestart(s, rest *meta.State, r Removal, usable nodeSet) (*RemovalPlan, error) {
	c, err := r.Change(rest, nil)
	if err != nil {
		return nil, err
	}
	if c != nil {
		rest, err = meta.Apply(rest, c)
		if err != nil {
			return nil, err
		}
	}
	rest = rest.AfterMovement()

	step := meta.AcceptLoss{Movement: s.Movement.Began}
	for _, n := range s.Nodes {
		if !usable(n.HostID) && rest.Node(n.HostID) == nil {
			step.Leaving = append(step.Leaving, n.HostID)
		}
	}
	next, err := m.begin(s, step)
	if err != nil {
		return nil, err
	}
	if withoutReplica(salvages(next, false, usable)) > 0 || len(step.Leaving) == 0 {
		return nil, errors.New("dead nodes would remain its only replicas")
	}
	atRisk := gaps(next, usable, usable)
	if len(atRisk) > 0 && !r.LoseWrites {
		return nil, errGaps(next, atRisk, removeWith("ctl removenode"))
	}
	step.Hosts = missingIn(next, atRisk)
	return &RemovalPlan{Restarts: true, AtRisk: atRisk, Begun: next, step: step}, nil
}

// errLastCopy refuses a removal that would leave a range without any live replica, although the range has one now.
func errLastCopy(s *meta.State, list []salvage, cause error) error {
	x := list[slices.IndexFunc(list, func(x salvage) bool { return len(x.to) == 0 })]
	return fmt.Errorf("%w (%w)",
		helenus.Invalid("node %s may have the last copy of writes to range (%s,%s] of keyspace %s, "+
			"and this removal cannot keep them. Remove all lost nodes together (ctl assassinate), or stop %[1]s "+
			"first to discard those writes", x.from[0].Endpoint.Addr(), s.Partitioner.Format(x.arc.Left),
			s.Partitioner.Format(x.arc.Right),
			x.keyspace), cause)
}

// Remove carries out a Removal and waits for it. If ctx is canceled, the cluster completes the current step, and the
// same command resumes from there.
//
// A node that goes down after the command has started is never declared lost by it: the movement waits for that node,
// because the operator has not seen which ranges depend on it.
func (m *Mover) Remove(ctx context.Context, r Removal) error {
	assert.That(r.Change != nil, "movement: a Removal needs a Change")
	dead, err := m.opts.Members.Dead(ctx, m.opts.Metadata.State().Nodes...)
	if err != nil {
		return err
	}

	for {
		changed := m.opts.Metadata.Changed()
		s := m.opts.Metadata.State()
		p, err := m.planRemoval(s, r, among(dead))
		if err != nil {
			if !m.isTransient(s, err) {
				return m.explainRefusal(s, dead, err)
			}
			if err := awaitNextPlan(ctx, changed, nil); err != nil {
				return err
			}
			continue
		}

		continues := p.releases || (p.Aborts && p.step != nil)
		next, stepErr := m.takeStep(ctx, s, r, p)
		if stepErr == nil && p.last && !continues {
			return m.awaitRemoval(ctx, r, next)
		}
		if err := awaitNextPlan(ctx, changed, stepErr); err != nil {
			return err
		}
	}
}

// awaitNextPlan waits until a removal should be planned again. It returns stepErr, the result of the last step, unless
// the metadata changes soon.
func awaitNextPlan(ctx context.Context, changed <-chan struct{}, stepErr error) error {
	select {
	case <-changed:
		// If the step failed, the likely reason is that it was planned for the older State.
		return nil
	case <-time.After(retryAfter):
		return stepErr
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (m *Mover) takeStep(ctx context.Context, s *meta.State, r Removal, p *RemovalPlan) (*meta.State, error) {
	accept, acceptsLoss := p.step.(meta.AcceptLoss)
	declaresLost := acceptsLoss && len(accept.Hosts) > 0
	assert.That(r.LoseWrites || !declaresLost, "movement: a removal declares nodes lost without --lose-writes")
	assert.That(withoutReplica(p.salvages) == 0, "movement: a removal takes a range from its last live replica")

	if r.CheckSpace {
		if err := m.checkSpaceForStep(ctx, s, p); err != nil {
			return nil, err
		}
	}
	if r.Announce != nil {
		r.Announce(p)
	}

	if p.step == nil {
		return s, nil
	}
	if s.Movement == nil {
		return m.commitBegin(ctx, s.Planned(p.step))
	}

	// The copies must precede the step. Once the movement has ended, the nodes that give up a range delete it, even if
	// they have the last copy of a write.
	if p.Aborts || p.Finishes {
		// The plan counts on every node that was not found dead when the command started.
		err := m.salvageAll(ctx, s, p.Aborts, func(present nodeSet) error {
			if list := salvages(s, p.Aborts, present); withoutReplica(list) > 0 {
				return errLastCopy(s, list, errors.New("another node has stopped responding"))
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}

	return m.opts.Metadata.Commit(ctx, s.Planned(p.step))
}

// checkSpaceForStep returns an error if the next step of a plan leads to copies that would not fit.
func (m *Mover) checkSpaceForStep(ctx context.Context, s *meta.State, p *RemovalPlan) error {
	if admit, ok := p.step.(meta.AdmitReplacement); ok {
		return m.checkSpaceToAdmit(ctx, s, admit)
	}
	if p.step == nil || p.Begun == nil {
		return nil
	}
	return m.space.CheckSpace(ctx, p.Begun)
}

// awaitRemoval waits for the end of the movement in s, which completes the removal unless it is aborted.
func (m *Mover) awaitRemoval(ctx context.Context, r Removal, s *meta.State) error {
	runs := func(now *meta.State) bool {
		return s.Movement != nil && now.Movement != nil && now.Movement.Began == s.Movement.Began
	}
	return m.awaitEnd(ctx, s.Epoch, runs, func(now *meta.State) error {
		if c, err := r.Change(now, nil); c == nil {
			return err
		}
		return ErrAborted
	})
}

// WaitingFor returns the nodes that block the movement in s, sorted by host ID. While data is copied, these are the
// nodes that are still streaming and the dead nodes that the movement needs. In later phases it asks the live nodes
// whether they have confirmed the phase.
func (m *Mover) WaitingFor(ctx context.Context, s *meta.State) []helenus.HostID {
	assert.That(s.Movement != nil, "movement: WaitingFor needs a movement in progress")
	confirmed := m.opts.Members.Alive
	if s.Movement.Phase != meta.Copying {
		nodes := map[helenus.HostID]bool{}
		m.confirm(ctx, s, nodes)
		confirmed = func(id helenus.HostID) bool { return nodes[id] }
	}
	return m.waitingFor(s, confirmed)
}

// WaitingForByGossip is like WaitingFor, but sends no requests: it assumes that all live nodes have confirmed the
// phase.
func (m *Mover) WaitingForByGossip(s *meta.State) []helenus.HostID {
	return m.waitingFor(s, m.opts.Members.Alive)
}

func (m *Mover) waitingFor(s *meta.State, confirmed func(helenus.HostID) bool) (out []helenus.HostID) {
	missing := slices.Concat(missingIn(s, openGaps(s, confirmed, m.opts.Members.Alive)), m.handingOff(s), m.Returned(s))
	for _, n := range s.Nodes {
		leavingVoter := s.Movement.Phase == meta.Switched && n.State == ring.Leaving &&
			s.VoteBlocksLeaving(n.HostID)
		if leavingVoter || slices.Contains(missing, n.HostID) || slices.Contains(s.Movement.Waits, n.HostID) {
			out = append(out, n.HostID)
		}
	}
	return out
}
