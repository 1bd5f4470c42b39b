package movement

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/token"
)

// ErrAborted is returned to callers that wait for a movement that is aborted.
var ErrAborted = errors.New("movement: aborted; the ring is unchanged")

// Leave removes a member and waits until the other nodes have its data. force allows fewer nodes than a keyspace has
// replicas. Leave never loses writes; for dead nodes see Remove.
func (m *Mover) Leave(ctx context.Context, host helenus.HostID, force bool) error {
	if m.opts.Metadata.State().WaitsToJoin(host) {
		return m.Withdraw(ctx, host)
	}
	leave := meta.BeginMovement{Leaving: []helenus.HostID{host}, Force: force}
	// Only a node that leaves at its own request becomes a donor. Otherwise it would be treated as dead, and the writes
	// that only it has need not be streamed.
	if host == m.opts.Self {
		leave = meta.Decommission(host, force)
	}
	return m.runMovement(ctx, leave, func(s *meta.State) bool { return s.Node(host) == nil })
}

// Withdraw removes a node that is waiting to join. It has no data, so it may be running, and no movement is needed.
func (m *Mover) Withdraw(ctx context.Context, host helenus.HostID) error {
	_, err := m.opts.Metadata.Commit(ctx, meta.Withdraw{Host: host})
	return err
}

// Move gives members new tokens and waits until their data has moved.
func (m *Mover) Move(ctx context.Context, to []meta.Relocation) error {
	return m.runMovement(ctx, meta.BeginMovement{Moving: to}, func(s *meta.State) bool {
		for _, r := range to {
			tokens := slices.Clone(r.Tokens)
			slices.SortFunc(tokens, token.Token.Compare)
			if n := s.Node(r.Host); n == nil || !slices.Equal(n.Tokens, tokens) {
				return false
			}
		}
		return true
	})
}

// Ready checks a topology change without committing it. It returns the State that committing the change would produce,
// or the reason why the change would be rejected. If the previous movement is about to end, or its cleanup is still
// running, Ready first waits for it to finish, unless no majority of the voters is reachable.
func (m *Mover) Ready(ctx context.Context, c meta.BeginMovement) (*meta.State, error) {
	return m.ready(ctx, func(s *meta.State) (*meta.State, error) { return m.possible(s, c) })
}

func (m *Mover) ready(ctx context.Context, try func(*meta.State) (*meta.State, error)) (*meta.State, error) {
	for logged := false; ; logged = true {
		changed := m.opts.Metadata.Changed()
		s := m.opts.Metadata.State()
		next, err := try(s)
		if err == nil || !m.isTransient(s, err) {
			return next, err
		}
		if !s.HasLiveMajority(m.opts.Members.Alive) {
			// Neither a movement nor a cleanup can end without a commit. The read barrier confirms what gossip shows.
			if _, err := meta.CatchUp(ctx, m.opts.Metadata); err != nil {
				return nil, err
			}
		}
		if !logged {
			m.opts.Log.Info("topology change is waiting for the previous movement", "reason", err)
		}
		if unclean, ok := errors.AsType[*meta.CleanupPendingError](err); ok {
			_ = m.opts.Deferral.Request(ctx, unclean.Hosts) // the next round repeats a request that has failed
		}
		again := time.NewTimer(retryAfter)
		select {
		case <-changed:
		case <-again.C: // a node may have died
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		again.Stop()
	}
}

// isTransient reports whether the reason for a rejection will go away without an operator.
func (m *Mover) isTransient(s *meta.State, refusal error) bool {
	var unclean *meta.CleanupPendingError
	if errors.As(refusal, &unclean) {
		return m.opts.Members.Alive(unclean.Hosts[0]) && m.opts.Cleanup()
	}
	if s.Movement == nil {
		return false
	}
	isWorthWaiting := s.Movement.Phase != meta.Copying || m.opts.Yields(s)
	return isWorthWaiting && len(m.Returned(s)) == 0 && len(m.neededDown(s)) == 0
}

// neededDown returns the nodes that are down, and without which the movement in s cannot finish.
func (m *Mover) neededDown(s *meta.State) []helenus.HostID {
	alive := m.opts.Members.Alive
	return slices.Concat(deadReceivers(s, alive), missingIn(s, openGaps(s, alive, alive)))
}

// NeededDown returns the nodes that are down, and without which a change cannot begin or finish. It ignores other
// reasons for a refusal.
func (m *Mover) NeededDown(s *meta.State, c meta.BeginMovement) []helenus.HostID {
	next, err := meta.Apply(s, c)
	if unclean, ok := errors.AsType[*meta.CleanupPendingError](err); ok {
		return slices.DeleteFunc(slices.Clone(unclean.Hosts), m.opts.Members.Alive)
	}
	if err != nil || next.Movement == nil {
		return nil
	}
	return m.neededDown(next)
}

// runMovement begins a movement and waits for it to end. It then calls done with the resulting State, and returns
// ErrAborted if done reports that the change did not take effect. Canceling ctx stops only the wait, not the movement.
func (m *Mover) runMovement(ctx context.Context, c meta.BeginMovement, done func(*meta.State) bool) error {
	if _, err := m.Ready(ctx, c); err != nil {
		return err
	}
	s, err := m.commitBegin(ctx, c)
	if err != nil {
		return err
	}
	began := s.WritersEpoch
	return m.awaitEnd(ctx, began, func(s *meta.State) bool {
		return s.Movement != nil && s.Movement.Began == began
	}, func(s *meta.State) error {
		if !done(s) {
			return ErrAborted
		}
		return nil
	})
}

// awaitEnd waits for a movement to end. The argument decided is the epoch in which the movement began, and older States
// are ignored. The callback runs reports whether the movement is still running in a State. Once it is not, awaitEnd
// calls outcome with that State and returns the result.
func (m *Mover) awaitEnd(
	ctx context.Context, decided meta.Epoch, runs func(*meta.State) bool, outcome func(*meta.State) error,
) error {
	s, err := meta.Await(ctx, m.opts.Metadata, func(s *meta.State) bool { return s.Epoch >= decided && !runs(s) })
	if err != nil {
		return err
	}
	return outcome(s)
}

// Replicate changes the replication of keyspaces, removes members, and waits until the data has moved. If that change
// is already in progress, it only waits. Canceling ctx stops only the wait.
func (m *Mover) Replicate(ctx context.Context, c meta.ChangeReplicas) error {
	if _, err := m.ReadyToReplicate(ctx, c); err != nil {
		return err
	}
	begun, err := m.commitBegin(ctx, c)
	if err != nil {
		return err
	}
	return m.awaitEnd(ctx, begun.Epoch, func(s *meta.State) bool {
		isPending := func(k meta.ReplicationChange) bool { return s.ReplicationPending(k.Keyspace) }
		sameMovement := s.Movement != nil && begun.Movement != nil && s.Movement.Began == begun.Movement.Began
		isRemovingNodes := len(c.Leaving) > 0 && sameMovement
		return slices.ContainsFunc(c.Keyspaces, isPending) || isRemovingNodes
	}, func(s *meta.State) error { return replicated(c, begun, s) })
}

// replicated returns nil if the change c has taken effect in s, and otherwise the reason. begun is the state in which
// the change was started.
func replicated(c meta.ChangeReplicas, begun, s *meta.State) (err error) {
	for _, k := range c.Keyspaces {
		wanted, is := begun.Schema.Keyspaces[k.Keyspace], s.Schema.Keyspaces[k.Keyspace]
		switch {
		case is == nil || is.Replication.Key() == wanted.Replication.Key():
		case is.Replication.Key() == begun.PlacedBy(wanted).Key():
			return ErrAborted
		default:
			err = helenus.Invalid("keyspace %s was altered again while its data moved, and that change is in effect; "+
				"check its replication and repeat the command if necessary", k.Keyspace)
		}
	}
	if slices.ContainsFunc(c.Leaving, func(id helenus.HostID) bool { return s.Node(id) != nil }) {
		return ErrAborted
	}
	return err
}

// ReadyToReplicate is like Ready, for a replication change.
func (m *Mover) ReadyToReplicate(ctx context.Context, c meta.ChangeReplicas) (*meta.State, error) {
	return m.ready(ctx, func(s *meta.State) (*meta.State, error) { return m.possible(s, c) })
}

// possible applies a change to s without committing it, and returns the resulting State. It rejects a change whose
// movement could not finish with the nodes that are up now, or would let a maintenance lease take a quorum away.
func (m *Mover) possible(s *meta.State, c meta.Change) (*meta.State, error) {
	next, err := m.begin(s, c)
	if err != nil || next.Movement == s.Movement {
		return next, err
	}
	alive := func(id helenus.HostID) bool { return m.opts.Members.Alive(id) || isPreviewHost(id) }
	if open := openGaps(next, alive, alive); len(open) > 0 {
		return nil, errGaps(next, open, acceptingLoss(next, c, open))
	}
	if err := m.checkLeases(next); err != nil {
		return nil, err
	}
	return next, nil
}

// begin applies a change, and refuses it if a node that must receive data is down.
func (m *Mover) begin(s *meta.State, c meta.Change) (*meta.State, error) {
	next, err := meta.Apply(s, c)
	if unclean, ok := errors.AsType[*meta.CleanupPendingError](err); ok {
		if err := m.checkReceiversAreUp(s, unclean.Hosts); err != nil {
			return nil, err
		}
	}
	if err != nil || next.Movement == s.Movement {
		return next, err
	}

	if err := m.checkReceiversAreUp(s, deadReceivers(next, m.opts.Members.Alive)); err != nil {
		return nil, err
	}
	return next, nil
}

func (m *Mover) checkReceiversAreUp(s *meta.State, receivers []helenus.HostID) error {
	for _, id := range receivers {
		if !m.opts.Members.Alive(id) && !isPreviewHost(id) {
			return helenus.Invalid("node %s must receive data but is down: start it, or remove it (ctl "+
				"removenode %s). Remove several lost nodes together (ctl assassinate)", s.Node(id).Broadcast.Addr(), id)
		}
	}
	return nil
}

// deadReceivers returns the dead nodes whose copies the movement in s has to wait for.
func deadReceivers(s *meta.State, alive nodeSet) []helenus.HostID {
	return s.EssentialReceivers(slices.DeleteFunc(slices.Clone(s.Movement.Waits), alive))
}

// acceptingLoss returns the remedy for the gaps that block the change c, if their missing nodes cannot be started.
// begun is the State after c.
func acceptingLoss(begun *meta.State, c meta.Change, open []Gap) string {
	if c, ok := c.(meta.ChangeReplicas); ok && len(c.Leaving) > 0 {
		return removeWith("ctl datacenter remove")
	}
	if c, ok := c.(meta.BeginMovement); ok && len(replacementsAmong(begun, c.Joining)) > 0 {
		return replaceWithLoss
	}
	forced, ok := forcing(begun.Schema.Keyspaces[open[0].Keyspace])
	if !ok || len(begun.Movement.Nodes) > 0 {
		return removeWith("ctl removenode")
	}
	// The command moves only its own keyspace, whichever others c would move.
	return forced.remedy(
		slices.DeleteFunc(slices.Clone(open), func(g Gap) bool { return g.Keyspace != forced.Keyspace }),
	)
}

// Abort aborts the current movement and returns once that is committed. The movement may end later, and no other can
// begin until then. If an old replica is down, the new replicas of its ranges first stream them back (rule 13).
func (m *Mover) Abort(ctx context.Context) error {
	s := m.opts.Metadata.State()
	switch {
	case s.Movement != nil:
		return m.abort(ctx, s, false)
	case len(s.Altered) == 0:
		return helenus.Invalid("no data is being moved")
	}
	var statements []string
	for _, k := range s.Altered {
		statements = append(statements, s.RevertStatement(k.Keyspace))
	}
	return helenus.Invalid("no data is being moved, but a change of replication is waiting and has not begun (ctl "+
		"movement). To take it back: %s", strings.Join(statements, "; "))
}

// Interrupt aborts the movement in s although no operator has asked for that. It has the checks of Abort. It fails
// if the movement advances meanwhile, because the caller's reason may no longer hold.
func (m *Mover) Interrupt(ctx context.Context, s *meta.State) error { return m.abort(ctx, s, true) }

// abort aborts the movement in s. Unless it is automatic, it starts over if the movement advances meanwhile.
func (m *Mover) abort(ctx context.Context, s *meta.State, automatic bool) error {
	pauseAll := !automatic && onlyReplaces(s)
	for {
		err := m.tryAbort(ctx, s, automatic, pauseAll)
		if err == nil || automatic {
			return err
		}
		next := m.awaitOutdated(ctx, s)
		if next == nil || next.Movement == nil || next.Movement.Began != s.Movement.Began {
			return err
		}
		s = next
	}
}

// tryAbort makes one attempt to abort the movement in s. pauseAll is passed to replacementsToPause.
func (m *Mover) tryAbort(ctx context.Context, s *meta.State, automatic, pauseAll bool) error {
	// The copies must precede the abort, because the new replicas delete what they have received once it has taken
	// effect.
	if err := m.salvageAll(ctx, s, true, func(present nodeSet) error { return mayAbort(s, present) }); err != nil {
		return err
	}

	// The check and the copies hold only for the phase and the lost nodes of s.
	paused := replacementsToPause(s, m.opts.Members.Alive, pauseAll)
	abort := meta.AbortMovement{Movement: s.Movement.Began, Pause: paused, Automatic: automatic}
	_, err := m.opts.Metadata.Commit(ctx, s.Planned(abort))
	return err
}

// awaitOutdated returns the State that has made a plan for s outdated, or nil if none arrives soon.
func (m *Mover) awaitOutdated(ctx context.Context, s *meta.State) *meta.State {
	return m.awaitBriefly(ctx, func(now *meta.State) bool { return now.PlanOutdated(s.Epoch) })
}

// awaitBriefly returns the State that satisfies a condition, or nil if none arrives soon.
func (m *Mover) awaitBriefly(ctx context.Context, condition func(*meta.State) bool) *meta.State {
	ctx, cancel := context.WithTimeout(ctx, retryAfter)
	defer cancel()
	next, err := meta.Await(ctx, m.opts.Metadata, condition)
	if err != nil {
		return nil
	}
	return next
}

// mayAbort rejects an abort if too many old replicas are down and the new ones may have the last copy of a write,
// because an abort cannot be undone.
func mayAbort(s *meta.State, alive nodeSet) error {
	if s.Movement.Phase == meta.Returning {
		return nil
	}
	var atRisk []Gap
	for _, x := range quorumSalvages(s, true, alive) {
		atRisk = append(atRisk, Gap{Keyspace: x.keyspace, Range: x.arc, Missing: x.down})
	}
	if len(atRisk) == 0 {
		return nil
	}
	// After reads have switched, an abort goes through the returning phase, which waits for the dead replicas and so
	// loses nothing. That does not hold if a forced command has declared them lost.
	if s.Movement.Phase == meta.Switched && len(s.Movement.Lost) == 0 && abortIsWorse(s, alive) <= 0 {
		return nil
	}
	return helenus.Invalid("cannot abort the movement: too many of the old replicas are down (%s), so the new "+
		"replicas may have the only live copy of some writes. Start these nodes, or if they are lost, remove them "+
		"(ctl assassinate)",
		addressList(s, missingIn(s, atRisk)))
}

// AbortHelps reports whether an abort of the movement in s is allowed, and would end it without the dead nodes.
func (m *Mover) AbortHelps(s *meta.State) bool { return abortHelps(s, m.opts.Members.Alive) }

func abortHelps(s *meta.State, alive nodeSet) bool {
	if mayAbort(s, alive) != nil {
		return false
	}
	aborted, err := meta.Apply(s, meta.AbortMovement{Movement: s.Movement.Began})
	if err != nil {
		return false
	}
	return aborted.Movement == nil || len(openGaps(aborted, alive, alive)) == 0
}
