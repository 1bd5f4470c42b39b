package movement

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/ring"
)

const (
	// settleTime is how long the set of joining nodes must be unchanged before their movement begins. One movement for
	// all of them is cheaper than one for each.
	settleTime = 3 * time.Second
	// deadJoinTime is how long a joining node may be down while it copies. Until its movement is aborted, it counts
	// against the consistency level of writes, and blocks other topology changes.
	deadJoinTime = 10 * time.Minute
)

// queuedIn returns the nodes that are waiting to join, and need no operator for it.
func queuedIn(s *meta.State) (queued []helenus.HostID) {
	for _, n := range s.Nodes {
		if s.WaitsToJoin(n.HostID) && !n.Paused {
			queued = append(queued, n.HostID)
		}
	}
	return queued
}

// LiveAmong returns the hosts that are up.
func (m *Mover) LiveAmong(hosts []helenus.HostID) []helenus.HostID {
	return slices.DeleteFunc(slices.Clone(hosts), func(id helenus.HostID) bool { return !m.opts.Members.Alive(id) })
}

// admit begins one movement for the nodes that are waiting to join. Replacements go first and without the other nodes,
// because ranges lack a replica until their movement ends.
func (m *Mover) admit(ctx context.Context, s *meta.State) {
	c := &m.leader
	joining := m.LiveAmong(queuedIn(s))
	if !slices.Equal(joining, c.waiting) {
		c.waiting = joining
		c.settled = time.Now()
	}
	if len(joining) == 0 || time.Since(c.settled) < settleTime {
		return
	}
	replacements := replacementsAmong(s, joining)
	others := slices.DeleteFunc(slices.Clone(joining), among(replacements))
	var blockedErr error
	for _, group := range [][]helenus.HostID{replacements, others} {
		if len(group) == 0 {
			continue
		}
		begin, err := admissible(group, func(ids ...helenus.HostID) error { return m.mayJoin(ctx, s, ids...) })
		if len(begin) > 0 {
			_, blockedErr = m.commitBegin(ctx, meta.BeginMovement{Joining: begin})
			break
		}
		blockedErr = cmp.Or(blockedErr, err)
	}
	if blockedErr != nil && ctx.Err() == nil {
		m.logBlockedJoin(joining, blockedErr)
		pause.For(ctx, retryAfter)
	}
}

// logBlockedJoin logs why nodes cannot join, unless that is unchanged.
func (m *Mover) logBlockedJoin(joining []helenus.HostID, reason error) {
	if m.leader.held != reason.Error() {
		m.opts.Log.Warn("joining nodes are blocked", "nodes", joining, "reason", reason)
	}
	m.leader.held = reason.Error()
}

// mayJoin returns nil if a movement for the joining nodes can begin, and otherwise the reason.
func (m *Mover) mayJoin(ctx context.Context, s *meta.State, joining ...helenus.HostID) error {
	if err := m.checkReplacedAreDead(ctx, s, joining...); err != nil {
		return err
	}
	next, err := m.possible(s, meta.BeginMovement{Joining: joining})
	if err != nil {
		return err
	}
	return m.space.CheckSpace(ctx, next)
}

// JoinBlocked returns why a node's join cannot begin in s, or nil if it can or already has.
func (m *Mover) JoinBlocked(ctx context.Context, s *meta.State, host helenus.HostID) error {
	if !s.WaitsToJoin(host) {
		return nil
	}
	if n := s.Node(host); s.Movement != nil && s.Replaced(n) != nil && !n.Paused {
		_, err := m.checkedReplacementStep(ctx, s, host)
		return err
	}
	return m.mayJoin(ctx, s, host)
}

// JoinsBlocked returns why the nodes that are waiting to join cannot begin, or nil if they can or there are none. s
// must have no movement.
func (m *Mover) JoinsBlocked(ctx context.Context, s *meta.State) error {
	joining := nextToJoin(s)
	if len(joining) == 0 {
		return nil
	}
	return m.mayJoin(ctx, s, joining...)
}

// JoinsBlockedByNodes is like JoinsBlocked, but sends no requests. It therefore checks neither the free space, nor that
// a replaced node has stopped.
func (m *Mover) JoinsBlockedByNodes(s *meta.State) error {
	joining := nextToJoin(s)
	if len(joining) == 0 {
		return nil
	}
	_, err := m.possible(s, meta.BeginMovement{Joining: joining})
	return err
}

// nextToJoin returns the nodes for which admit first tries to begin a movement, if all are up.
func nextToJoin(s *meta.State) []helenus.HostID {
	queued := queuedIn(s)
	if replacements := replacementsAmong(s, queued); len(replacements) > 0 {
		return replacements
	}
	return queued
}

// Resume lets each of the hosts join again if its join was aborted.
func (m *Mover) Resume(ctx context.Context, hosts []helenus.HostID) error {
	// The nodes that have cleaned up first would otherwise begin a movement without the others.
	isCleaning := func(s *meta.State, id helenus.HostID) bool {
		n := s.Node(id)
		returns := s.Movement != nil && s.Movement.Phase == meta.Returning && s.Movement.Changes(id)
		hasData := returns || s.NeedsCleanup(id)
		return n != nil && n.Paused && hasData
	}
	cleaning, cancel := context.WithTimeout(ctx, resumePatience)
	defer cancel()
	live := m.LiveAmong(hosts)
	_, _ = meta.Await(cleaning, m.opts.Metadata, func(s *meta.State) bool { // a slow node just joins later
		return !slices.ContainsFunc(live, func(id helenus.HostID) bool { return isCleaning(s, id) })
	})
	for {
		s := m.opts.Metadata.State()
		isPaused := func(id helenus.HostID) bool { return s.Node(id) != nil && s.Node(id).Paused }
		if !slices.ContainsFunc(hosts, isPaused) {
			return ctx.Err()
		}
		// Every abort outdates the plan. A proposal that is delayed in the network could otherwise undo a later one.
		_, err := m.opts.Metadata.Commit(ctx, s.Planned(meta.ResumeJoins{Hosts: hosts}))
		if err == nil || m.awaitOutdated(ctx, s) == nil {
			return err
		}
	}
}

// resumePatience is how long Resume waits for nodes to delete what they had received.
const resumePatience = time.Minute

// Joined waits until a node owns its tokens, and fails if it is not a member. With failFast it also fails if the join
// is aborted, or is blocked before it has begun.
func (m *Mover) Joined(ctx context.Context, host helenus.HostID, failFast bool) error {
	var blockedErr error
	_, err := meta.Await(ctx, m.opts.Metadata, func(s *meta.State) bool {
		switch n := s.Node(host); {
		case n == nil:
			blockedErr = helenus.Invalid("node %s is not a member: it has not found a cluster yet, or was removed",
				host)
		case n.State != ring.Joining:
			return true
		case failFast && s.Movement == nil:
			blockedErr = m.JoinBlocked(ctx, s, host)
			_, isCleaning := errors.AsType[*meta.CleanupPendingError](blockedErr)
			if isCleaning && s.NeedsCleanup(host) {
				blockedErr = nil
			}
		}
		return blockedErr != nil
	})
	return cmp.Or(blockedErr, err)
}

// dropDeadJoiners gives up on the joining nodes that have been dead for deadJoinTime. It aborts the movement that waits
// for such a node, which pauses the node, and removes a paused one.
//
// It must not run in leaderStep. An abort can stream for hours first, and no replacement would be admitted meanwhile.
func (m *Mover) dropDeadJoiners(ctx context.Context, s *meta.State) error {
	downSince := map[helenus.HostID]time.Time{}
	var overdue []*meta.Node
	for _, n := range s.Nodes {
		id := n.HostID
		isAwaited := s.Movement != nil && n.State == ring.Joining && slices.Contains(s.Movement.Waits, id)
		isWatched := isAwaited || n.Paused
		if !isWatched || m.opts.Members.Alive(id) {
			continue
		}
		downSince[id] = cmp.Or(m.downSince[id], time.Now())
		canBeDropped := isAwaited || s.WaitsToJoin(id)
		if time.Since(downSince[id]) >= deadJoinTime && canBeDropped {
			overdue = append(overdue, n)
		}
	}
	m.downSince = downSince

	dead, err := m.opts.Members.Dead(ctx, overdue...)
	if err != nil || len(dead) == 0 {
		return err
	}

	if i := slices.IndexFunc(dead, s.WaitsToJoin); i >= 0 {
		if err := m.Withdraw(ctx, dead[i]); err != nil {
			return fmt.Errorf("remove the joining node %s, which is dead: %w", addressList(s, dead[i:i+1]), err)
		}
		m.opts.Log.Warn("removed a dead node whose join was aborted", "node", addressList(s, dead[i:i+1]))
		return nil
	}

	// The abort may stream for hours first. If a node comes back meanwhile, the reason for the abort is gone, and the
	// copies would leave out the writes that only that node has.
	down, cancel := m.contextWhileDown(ctx, dead)
	defer cancel()
	if err := m.Interrupt(down, s); err != nil {
		if down.Err() != nil {
			return ctx.Err()
		}
		return fmt.Errorf("abort the join of %s, which is dead: %w", addressList(s, dead), err)
	}

	m.opts.Log.Warn("aborted a movement whose joining nodes are dead", "movement", s.Movement.Began,
		"nodes", addressList(s, dead), "down_for", deadJoinTime)
	return nil
}

// contextWhileDown returns a context that is canceled once one of the hosts is up.
func (m *Mover) contextWhileDown(ctx context.Context, hosts []helenus.HostID) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		for pause.For(ctx, pollInterval) {
			if slices.ContainsFunc(hosts, m.opts.Members.Alive) {
				cancel()
			}
		}
	}()
	return ctx, cancel
}
