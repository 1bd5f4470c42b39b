package movement

import (
	"context"
	"slices"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/assert"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/ring"
)

const (
	// stragglerTime is how long a phase keeps waiting for the remaining live nodes after enough nodes have confirmed
	// it. Quorum requests do not need this extra wait, but clients that write at ALL and read at ONE are safe only if
	// every replica has confirmed.
	stragglerTime  = 10 * time.Second
	confirmTimeout = 5 * time.Second
)

// leaderState is the volatile state of the metadata leader. A new leader starts with an empty one.
type leaderState struct {
	// nodes is the set of nodes that have confirmed epoch.
	epoch  meta.Epoch
	nodes  map[helenus.HostID]bool
	enough time.Time // when the confirmations first sufficed to end the phase; zero until then
	// waiting lists the nodes that want to join.
	waiting []helenus.HostID
	settled time.Time // when waiting last changed
	held    string    // the last logged reason why they cannot join
	blocked string    // the last logged reason why altered keyspaces cannot move
}

// leaderStep begins and advances movements. It runs on the metadata leader.
func (m *Mover) leaderStep(ctx context.Context, s *meta.State) error {
	switch {
	case s.Movement == nil:
		m.admit(ctx, s)
		m.beginReplication(ctx, s)
	case m.advanceReplacement(ctx, s):
		// s is outdated now, so the phase must wait for the next step.
	case s.Movement.Phase != meta.Copying:
		m.finish(ctx, s)
	default:
		m.skipDeadSystemReceivers(ctx, s)
	}
	return nil
}

// skipDeadSystemReceivers reports the copy as finished on behalf of dead nodes that would receive only system
// keyspaces. That data can be recreated, so such nodes should not hold up the movement.
func (m *Mover) skipDeadSystemReceivers(ctx context.Context, s *meta.State) {
	dead := slices.DeleteFunc(slices.Clone(s.Movement.Waits), m.opts.Members.Alive)
	essential := s.EssentialReceivers(dead)
	for _, id := range dead {
		// A dead node that receives user data is never skipped. Reads would switch to it although it lacks acknowledged
		// writes.
		if slices.Contains(essential, id) {
			continue
		}
		_, err := m.opts.Metadata.Commit(ctx, meta.Copied{Movement: s.Movement.CopyEpoch(), Host: id})
		if err != nil && ctx.Err() == nil {
			m.opts.Log.Info("cannot skip dead node that receives no user data, retrying", "node", id, "error", err)
		}
	}
}

// admissible returns the candidates whose movement can begin now, according to check: all of them, or else the first
// that can move alone. The error says why they cannot all move.
func admissible[T any](candidates []T, check func(...T) error) (begin []T, err error) {
	if err = check(candidates...); err == nil {
		return candidates, nil
	}
	for _, one := range candidates {
		if len(candidates) > 1 && check(one) == nil {
			return []T{one}, err
		}
	}
	return nil, err
}

// beginReplication begins the movement for the altered keyspaces that can move.
func (m *Mover) beginReplication(ctx context.Context, s *meta.State) {
	if len(s.Altered) == 0 || s != m.opts.Metadata.State() {
		return // nothing to do, or admit has just begun a movement
	}

	var altered []string
	for _, k := range s.Altered {
		altered = append(altered, k.Keyspace)
	}
	begin, err := admissible(altered, func(keyspaces ...string) error {
		begun, err := m.possible(s, meta.BeginReplication{Keyspaces: keyspaces})
		if err != nil {
			return err
		}
		return m.space.CheckSpace(ctx, begun)
	})

	if len(begin) > 0 {
		_, err = m.commitBegin(ctx, meta.BeginReplication{Keyspaces: begin})
	} else {
		// Pause before the next attempt, because the check queries other nodes.
		defer pause.For(ctx, retryAfter)
	}

	reason := ""
	if err != nil {
		reason = err.Error()
	}
	if reason != "" && reason != m.leader.blocked && ctx.Err() == nil {
		m.opts.Log.Warn("cannot move data of altered keyspaces, retrying", "keyspaces", len(s.Altered), "reason", err)
	}
	m.leader.blocked = reason
}

// finish ends a movement after reads have switched to their final replicas. It waits until so many nodes have confirmed
// the switch that the others cannot form a quorum of the old replicas (rule 11).
func (m *Mover) finish(ctx context.Context, s *meta.State) {
	assert.That(s.Movement.Phase != meta.Copying, "movement: a movement is ended before reads have switched")
	c := &m.leader
	// Confirmations count for one phase only. After an abort, a node that has confirmed the switch may still serve
	// reads that were planned for the new replicas.
	if c.epoch != s.ReadersEpoch {
		c.epoch = s.ReadersEpoch
		c.nodes = map[helenus.HostID]bool{}
		c.enough = time.Time{}
	}

	// After the end, writes go only to the final replicas. If a quorum of the others had not confirmed, it could still
	// serve a read that was planned before the switch, and miss those writes.
	missing := m.confirm(ctx, s, c.nodes)
	if len(openGaps(s, func(id helenus.HostID) bool { return c.nodes[id] }, m.opts.Members.Alive)) > 0 {
		return
	}
	// A leaving node's hints and batches may be the only copies of some writes (rule 14).
	if len(m.handingOff(s)) > 0 {
		return
	}
	if len(m.Returned(s)) > 0 {
		return
	}

	if c.enough.IsZero() {
		c.enough = time.Now()
	}
	if missing > 0 && time.Since(c.enough) < stragglerTime {
		return
	}

	_, err := m.opts.Metadata.Commit(ctx, meta.EndMovement{Movement: s.ReadersEpoch})
	if err != nil && ctx.Err() == nil {
		m.opts.Log.Info("cannot end movement, retrying", "movement", s.Movement.Began, "reason", err)
	}
}

// Returned lists the nodes that the movement in s is about to replace, although they are up again. A replaced node is
// not a donor, so the movement does not end until an operator has chosen: stopping the node discards the writes that
// only it has, and an abort keeps them.
func (m *Mover) Returned(s *meta.State) (hosts []helenus.HostID) {
	if s.Movement == nil || s.Movement.Phase != meta.Switched {
		return nil
	}
	for _, n := range s.Nodes {
		if n.State == ring.Leaving && s.IsBeingReplaced(n.HostID) && m.opts.Members.Alive(n.HostID) {
			hosts = append(hosts, n.HostID)
		}
	}
	return hosts
}

// confirm asks the live nodes to confirm the current phase, skipping the nodes that have already done so. It adds each
// node that confirms to the given set, and returns the number of nodes that did not.
func (m *Mover) confirm(ctx context.Context, s *meta.State, confirmed map[helenus.HostID]bool) (missing int) {
	type response struct {
		id helenus.HostID
		ok bool
	}

	responses := make(chan response, len(s.Nodes))
	asked := 0
	for _, n := range s.Nodes {
		if confirmed[n.HostID] || !m.opts.Members.Alive(n.HostID) {
			continue
		}
		asked++
		w := &confirmation{request: replica.Confirmation{Epoch: s.ReadersEpoch}, done: func(err error) {
			responses <- response{n.HostID, err == nil}
		}}
		w.call = wire.Call{Verb: replica.VerbConfirm, Request: &w.request, Timeout: confirmTimeout, Owner: w}
		m.opts.Wire.Call(wire.Target{ID: n.HostID, Addr: n.Broadcast}, &w.call)
	}

	for range asked {
		select {
		case a := <-responses:
			if a.ok {
				confirmed[a.id] = true
			} else {
				missing++
			}
		case <-ctx.Done():
			return asked
		}
	}
	return missing
}

type confirmation struct {
	call    wire.Call
	request replica.Confirmation
	done    func(error)
}

// CallDone implements wire.CallOwner.
func (co *confirmation) CallDone(c *wire.Call) { co.done(c.Err) }
