package movement

import (
	"context"
	"fmt"
	"slices"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/pause"
)

// Hints holds this node's hints. *hint.Hints implements it.
type Hints interface {
	// CheckDrain returns an error if Drain cannot succeed without an operator.
	CheckDrain() error
	// Drain waits until the hints that are stored now have left this node.
	Drain(ctx context.Context) error
}

// Batchlog holds this node's logged batches. *batchlog.Log implements it.
type Batchlog interface {
	// HandOverAll moves the batches that are stored now to other nodes.
	HandOverAll(ctx context.Context) error
}

// HandOff passes the batches and hints of this node, which is leaving or has left, on to nodes that stay (rule 14).
func (m *Mover) HandOff(ctx context.Context) error {
	// Wait for batches that another leaving node is storing here. Later ones are refused.
	if err := m.opts.Replica.Confirm(ctx, m.opts.Metadata.State().Epoch); err != nil {
		return err
	}
	// Batches come first, because a replay turns them into hints.
	if err := m.opts.Batchlog.HandOverAll(ctx); err != nil {
		return fmt.Errorf("hand off logged batches: %w", err)
	}
	if err := m.opts.Hints.Drain(ctx); err != nil {
		return fmt.Errorf("hand off hints: %w", err)
	}
	return nil
}

// CheckHandOff returns an error if HandOff cannot succeed without an operator.
func (m *Mover) CheckHandOff() error { return m.opts.Hints.CheckDrain() }

// HoldDeparture keeps this node a member at the end of its decommission, until release is called once.
func (m *Mover) HoldDeparture() (release func()) {
	m.held.Add(1)
	return func() { m.held.Add(-1) }
}

// handoffStep hands off this node's batches and hints before it leaves, and then lets the movement end.
func (m *Mover) handoffStep(ctx context.Context, s *meta.State) error {
	self := m.opts.Self
	if !mustHandOff(s, self) || m.held.Load() > 0 {
		return nil
	}
	ctx, cancel := m.contextWhile(ctx, func(now *meta.State) bool {
		return now.ReadersEpoch == s.ReadersEpoch && mustHandOff(now, self)
	})
	defer cancel()
	defer m.setWaiting(nil)
	for err := m.HandOff(ctx); err != nil; err = m.HandOff(ctx) {
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the movement was aborted, or the node is shutting down
		}
		if m.Waiting() == nil {
			m.opts.Log.Warn("cannot hand off hints and batches before leaving, retrying", "error", err)
		}
		m.setWaiting(err)
		pause.For(ctx, retryAfter)
	}
	m.commit(ctx, meta.ReleaseDonors{Movement: s.Movement.CopyEpoch(), Hosts: []helenus.HostID{self}})
	return nil
}

func mustHandOff(s *meta.State, id helenus.HostID) bool {
	return s.Node(id) != nil && s.HandsOff(id) && s.Movement.NeedsDonor(id)
}

// handingOff returns the live nodes whose handoff the movement in s is waiting for. Nodes that are down cause a Gap.
func (m *Mover) handingOff(s *meta.State) []helenus.HostID {
	return slices.DeleteFunc(slices.Clone(s.Movement.Donors),
		func(id helenus.HostID) bool { return !mustHandOff(s, id) || !m.opts.Members.Alive(id) })
}
