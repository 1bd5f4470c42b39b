package lwt

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/agent/replica"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/store"
	"helenus/store/row"
)

// CAS runs a conditional write to the end. The error is meant for the client, except for budget.ErrNoMemory and
// row.NeedsLaterDefinition, after which the statement has had no effect.
func (pr *Proposer) CAS(q Request, op Write) (err error) {
	defer assert.Recover(&err)
	assert.That(len(q.Command.Keys) == 1, "lwt: a conditional write must name exactly one partition")
	r := pr.newPaxosRun(q)
	r.written = op.Written
	// Check now, so that a statement that cannot succeed fails without waiting in the partition's queue.
	if err := r.findParticipants(); err != nil {
		return err
	}
	if err := pr.checkAvailable(r.state, q.Command.Table.Keyspace, q.Command.Keys[0], op.Consistency); err != nil {
		return err
	}
	waited, err := r.enterQueue()
	op.noteContention(waited)
	if err != nil {
		return err
	}
	defer func() {
		op.noteContention(r.contentions > 0 || r.queue.lease != nil)
		r.leaveQueue()
	}()
	for {
		r.acquireLease()
		again, err := r.attempt(op)
		if !again || err != nil {
			return r.clientError(err)
		}
	}
}

func (w *Write) noteContention(contended bool) {
	if contended && w.Contended != nil {
		*w.Contended = true
	}
}

// partitionName returns the table id and the partition key as a map key.
func partitionName(c *row.Command) string { return string(c.Table.ID[:]) + string(c.Keys[0].Bytes) }

// attempt runs one Paxos round: it collects promises, evaluates the condition on the rows that came with them, proposes
// the update, and commits it. If the result named again is true, the round did not settle the statement and the caller
// must run another (rules 7 to 11 of docs/design/conditional.md).
func (r *paxosRun) attempt(op Write) (again bool, err error) {
	f, err := r.prepare()
	if err != nil {
		return false, err
	}
	// The statement can start again only if none of its proposals may have been accepted.
	if !r.command.Memory.Cover(f.sizeBytes()) && len(r.unsureRounds) == 0 {
		return false, budget.ErrNoMemory
	}
	// Another coordinator may have completed an earlier proposal of this statement. Evaluating the condition again
	// would then apply the statement twice, or report it as not applied because of its own write.
	for _, own := range r.unsureRounds {
		// A repair waits for requests only until their deadline. After that, its time may have replaced the round.
		if time.Now().After(r.deadline) {
			return false, r.errUnknownOutcome()
		}
		if took, sure := f.outcomeOf(own.Ballot); took {
			return r.finishEarlierRound(op, own, f)
		} else if !sure {
			return false, r.errUnknownOutcome()
		}
	}
	// A later decided round that does not build on them has ended those proposals for good. If they were kept, their
	// outcome would become unknown again after a few more rounds.
	if f.decided {
		r.unsureRounds = slices.DeleteFunc(r.unsureRounds, func(own *paxos.Proposal) bool {
			return f.ballot.After(own.Ballot)
		})
	}
	if f.isAmbiguous(r.command.Table) {
		return true, r.applyFound(f)
	}
	if again, err := r.repair(f); again || err != nil {
		return again, err
	}
	found, err := f.partitions(r.command, r.proposer.opts.Partitioner)
	if err != nil {
		return false, err
	}
	r.conditionHolds, err = op.Statement.Decide(found)
	switch {
	case errors.Is(err, errMoreNeeded):
		r.enlarged++
		if r.enlarged > enlargedMax {
			return false, ErrReadTooLarge
		}
		return true, nil
	case errors.Is(err, row.ErrUndecided):
		r.command.EnlargeSample()
		return true, nil
	case err != nil:
		return false, err
	case !r.conditionHolds:
		return r.confirmFound(f)
	}
	newest := r.writeTimestamp(f)
	if !paxos.MayWrite(r.state, r.command.Table.ID, r.command.Keys[0].Bytes, newest) {
		return true, r.replan() // the acceptors would reject it until a repair time in the future has been discarded
	}
	update, err := r.buildUpdate(op, f, newest)
	if err != nil {
		return false, err
	}
	if update == nil {
		return r.confirmFound(f)
	}
	if limit := r.updateBytesMax(); len(update) > limit {
		return false, helenus.Invalid("Cannot apply the conditional update: it writes %d bytes, and the limit is %d; "+
			"split it", len(update), limit)
	}
	if o := r.proposer.opts.Observer; o != nil {
		o.ClientWrite(r.state, row.AppendMutation(nil, update))
	}

	r.ownPriority = store.AddsData
	if replica.IsDelete(r.state, update) {
		r.ownPriority = store.Deletes
	}

	if r.mustApplyFirst(f, update) {
		return true, r.applyFound(f)
	}
	// The new round replaces the previous one on the acceptors, so it must include that round's update. Otherwise an
	// acknowledged write that has not reached the tables yet could be lost.
	if !f.applied {
		if update, err = mergeUpdates(f.update, update, r.command.Table, r.proposer.opts.Partitioner); err != nil {
			return false, err
		}
		if len(update) > r.updateBytesMax() {
			return true, r.applyFound(f)
		}
	}
	// Only this proposal has the statement's update, so only it may be added to unsureRounds. If a proposal that just
	// repeats the previous round were added, its success would be mistaken for the statement's.
	r.proposesOwnUpdate = true
	again, err = r.propose(f, update, newest)
	r.proposesOwnUpdate = false
	if again || err != nil || r.participants.onlyOne {
		return again, err
	}
	return false, r.waitForCommit(paxos.NewDecision(r.ballot, newest, update), op.Consistency)
}

// updateBytesMax returns the size limit of a round's update. A commit, and a later proposal of the same update, are
// larger than the first proposal. If replicas could accept a round but not apply it, no statement or repair of its
// partition would succeed any more.
func (r *paxosRun) updateBytesMax() int {
	const fieldBytes = 1 << 10 // for ballots, paxos.Past and headers
	limit := min(cmp.Or(r.proposer.opts.MutationBytesMax, math.MaxInt), wire.FrameBytesDefault)
	return limit - (paxos.CommitUpdates-1)*len(r.command.Keys[0].Bytes) - fieldBytes
}

// carriedBytesMax limits how much data from the previous round a proposal may include. A proposal includes the previous
// round's update if that update has not been applied yet. On a busy partition this can happen in every round, so
// without a limit proposals would grow forever. Including a few updates of the statement's own size is cheaper than
// extra round trips.
func carriedBytesMax(ownBytes int) int { return min(max(8<<10, 3*ownBytes), 1<<20) }

// mustApplyFirst reports whether the previous round's update is too large or too old to be part of a round that adds
// own, which may be empty (rule 9).
func (r *paxosRun) mustApplyFirst(f *roundSummary, own []byte) bool {
	return !f.applied && (len(f.update) > carriedBytesMax(len(own)) || !r.isRecent(f.update))
}

// isRecent is paxos.IsRecent for an update of this partition.
func (r *paxosRun) isRecent(update []byte) bool {
	return paxos.IsRecent(r.state, r.command.Table.ID, r.command.Keys[0].Bytes, update, r.proposer.opts.Clock.Now())
}

// applyFound commits the previous round, which prepare found unapplied, and waits until a majority has applied it. The
// next attempt then need not include that round's update in its proposal (rule 9).
//
// The current attempt cannot just go on and omit the update. A replica that applies it now may already have sent
// another coordinator a promise, along with rows that lack the update. That coordinator would then see the update
// neither in the rows nor in our proposal.
func (r *paxosRun) applyFound(f *roundSummary) error {
	// Only a decided round may be committed. An update that a minority has accepted can still be replaced by another
	// round, but could not be removed from the table again.
	if !f.decided {
		if again, err := r.propose(f, f.update, f.newest); again || err != nil {
			return err
		}
		f.ballot = r.ballot
	}
	r.trace.Event("Committing the previous Paxos round first: this proposal cannot include it")
	if r.commitAndWait(f.decision(), quorumOf(r.serial)) != nil {
		return r.errTimeout()
	}
	r.appliedBallot = f.ballot
	return nil
}

// finishEarlierRound completes a statement after a retry has shown that own, one of the statement's earlier proposals,
// took effect after all. The statement must not be applied twice, so finishEarlierRound only completes the newest
// round, f, and commits own.
func (r *paxosRun) finishEarlierRound(op Write, own *paxos.Proposal, f *roundSummary) (again bool, err error) {
	// The retry evaluated the condition again, and this time it did not hold. That evaluation has overwritten the
	// result of the successful round, so there is no result to report to the client.
	if !r.conditionHolds {
		return false, r.errUnknownOutcome()
	}

	isOwn := f.ballot == own.Ballot
	// The statement's update is certain to take effect only once the newest round is decided. Reporting success before
	// that could acknowledge a write that the next majority never sees.
	if !f.decided {
		if again, err := r.propose(f, f.update, f.newest); again || err != nil {
			return again, err
		}
		f.ballot = r.ballot
	}

	// The commit below marks f as decided but does not carry f's update, so a majority must apply that update first.
	if len(f.update) > 0 && !isOwn {
		if r.commitAndWait(f.decision(), quorumOf(r.serial)) != nil {
			return false, r.errTimeout()
		}
	}

	// Later rounds omit own's update once a majority has applied it, which may not satisfy the statement's consistency
	// level. The update is committed under f's ballot, because only a minority may have accepted own's ballot. Under
	// own's ballot, a majority could report own as its newest round without any replica knowing that round's past.
	d := paxos.NewDecision(f.ballot, max(own.Newest, f.newest), own.Update)
	if !isOwn {
		d.Applied = own.Ballot // a replica may have missed the commit of f
	}
	return false, r.waitForCommit(d, op.Consistency)
}

// buildUpdate returns what the statement writes, or nil for nothing.
func (r *paxosRun) buildUpdate(op Write, f *roundSummary, micros int64) ([]byte, error) {
	mutation, err := op.Statement.Mutation(micros, r.ballot.Micros())
	if err != nil || mutation == nil {
		return nil, err
	}
	m := row.ReadMutation(mutation)
	update, ok := m.Next()
	if !ok || m.Len() > 0 {
		return nil, helenus.Errorf(helenus.CodeServer, "lwt: a conditional write must change one partition, got %d: %v",
			m.Len()+1, m.Err())
	}
	if row.IsEmptyUpdate(update) { // all of its values are unset
		return nil, nil
	}
	if id, _, err := row.PeekUpdate(update); err == nil && id != r.command.Table.ID { // see replan
		update = row.AppendUpdateAs(nil, r.command.Table.ID, update)
	}
	return f.supersede(update, micros, r.command.Table, r.proposer.opts.Partitioner)
}

// confirmFound completes a statement that writes nothing, such as a serial read or a write whose condition failed. The
// rows that it read include the newest round's update. If that round is not decided yet, it could still be lost (rule
// 8). If a writer has a later promise, its update could still appear (rule 16). In both cases, confirmFound gets a
// round decided before the client sees the result.
func (r *paxosRun) confirmFound(f *roundSummary) (again bool, err error) {
	if r.isSettled(f) {
		if r.mayBeTorn(f) {
			return true, nil
		}
		// A decided round stays open on some replicas if its coordinator has died.
		if f.partlyCommitted && len(f.update) > 0 {
			r.commitInBackground(f.decision())
		}
		return false, nil
	}
	if f.decided && r.mustApplyFirst(f, nil) {
		return true, r.applyFound(f)
	}
	// The round repeats the previous update unless every respondent has applied it, like the round of a write.
	update := f.update
	if len(update) == 0 {
		update = row.AppendEmptyUpdate(nil, r.command.Table.ID, r.command.Keys[0].Bytes)
	}
	if again, err := r.propose(f, update, f.newest); again || err != nil {
		return again, err
	}
	r.commitInBackground(paxos.NewDecision(r.ballot, f.newest, update))
	return false, nil
}

// commitInBackground commits a decided round, and does not wait.
func (r *paxosRun) commitInBackground(d paxos.Decision) {
	if !r.participants.onlyOne { // a sole replica has applied it already
		r.commit(d, helenus.Any, func(error) {})
	}
}

// waitForCommit waits until as many replicas have applied the round as the statement's consistency level needs.
func (r *paxosRun) waitForCommit(d paxos.Decision, level helenus.Consistency) error {
	r.unsureRounds = nil // the round is decided, even if the commit fails
	if level == helenus.Any {
		r.commit(d, level, func(error) {})
		return nil
	}
	err := r.commitAndWait(d, level)
	codedErr, ok := errors.AsType[*helenus.Error](err)
	switch {
	case ok && codedErr.Code == helenus.CodeUnavailable:
		// The round is decided, but Unavailable would tell the client that nothing was written. Commit it to the
		// replicas that are alive, and report a timeout.
		r.commit(d, helenus.Any, func(error) {})
		return replica.WriteTimeout(level, helenus.WriteSimple, codedErr.Alive, codedErr.Required)
	case ok && codedErr.WriteType == helenus.WriteCAS:
		// As in Cassandra, the write type tells the client which phase has failed: CAS is for an undecided round.
		ofCommit := *codedErr
		ofCommit.WriteType = helenus.WriteSimple
		return &ofCommit
	}
	return err
}
