package lwt

import (
	"time"

	"helenus"
	"helenus/agent/admission"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/agent/replica"
	"helenus/agent/tracing"
	"helenus/internal/meta"
	"helenus/store"
	"helenus/store/row"
)

// paxosRun is the state of one conditional write or serial read, across all its Paxos rounds.
type paxosRun struct {
	proposer *Proposer
	state    *meta.State
	serial   helenus.Consistency
	command  *row.Command
	written  *row.Command // may be nil
	trace    *tracing.Trace
	place    *admission.Place
	reads    bool      // set for a serial read; determines which kind of errors are returned
	needsAll bool      // all replicas must respond, not only a majority
	deadline time.Time // the client's deadline
	giveUp   time.Time // no new round starts after this time

	participants participants
	queue        *partitionQueue // nil unless the partition is locked; see enterQueue
	ballot       paxos.Ballot
	micros       int64 // the write timestamp for this round; after a clock jump, the ballot may be far ahead of it
	latest       int64 // the next ballot must be later than this time, in microseconds
	// unsureRounds are the rounds in which this statement proposed its own update without reaching a majority. Some
	// replicas may have accepted the update, so it can still take effect until a later round is decided.
	unsureRounds      []*paxos.Proposal
	proposesOwnUpdate bool                // the current proposal contains the statement's own update
	ownPriority       store.WritePriority // the priority of the statement's own update
	conditionHolds    bool                // result of the last evaluation of the condition
	contentions       int
	enlarged          int // how many times the response limits were raised

	// A statement that writes nothing may respond only from a decided round whose ballot has reached settleAt, in
	// microseconds (rule 16). It is the latest ballot that the first majority to respond has reported, because every
	// write that had ended before this statement began got its promises from one of those replicas. Later promises do
	// not count, or a read of a busy partition would never catch up.
	settleAt      int64
	heardMajority bool

	// appliedBallot is the round that applyFound made a majority apply. Promises from replicas that have not yet
	// applied that round are ignored.
	appliedBallot paxos.Ballot

	// The result of the last poll.
	received votes
	failures []helenus.Failure
	lastErr  error // the last error from a replica
}

func (pr *Proposer) newPaxosRun(q Request) *paxosRun {
	now := time.Now()
	timeout, contention := pr.cluster.Timeouts()
	return &paxosRun{proposer: pr, state: q.State, serial: q.Serial, command: q.Command, trace: q.Trace, place: q.Place,
		deadline: now.Add(timeout), giveUp: now.Add(min(timeout, contention))}
}

// findParticipants finds the replicas that take part in the next round.
func (r *paxosRun) findParticipants() (err error) {
	r.participants, err = r.proposer.findParticipants(r.state, r.command.Table.Keyspace, r.command.Keys[0], r.serial)
	if r.needsAll {
		r.participants.need = votes{len(r.participants.sets[firstSet]), len(r.participants.sets[secondSet])}
	}
	return err
}

// hasMajority reports whether enough replicas voted yes in the last poll.
func (r *paxosRun) hasMajority() bool { return r.received.reach(r.participants.need) }

// countResponse counts a response to ASK or PREPARE towards the current poll's majority.
func (r *paxosRun) countResponse(v *paxosCall) {
	r.received = r.received.plus(v.votes)
	if r.heardMajority {
		return
	}
	// A replica that has accepted a writer's proposal reports it as its round, and no longer as a promise.
	r.settleAt = max(r.settleAt, v.response.WriterPromise, v.response.Ballot.Micros())
	r.heardMajority = r.hasMajority()
}

// isSettled reports whether f's round is decided, and no write that has ended with an unknown outcome can follow it.
func (r *paxosRun) isSettled(f *roundSummary) bool {
	return f.decided && f.ballot.Micros() >= r.settleAt
}

// replan waits for newer metadata, with which the caller starts another round. If the table has been truncated, that
// round is for its next generation.
func (r *paxosRun) replan() error {
	s := r.proposer.cluster.AwaitNewerState(r.state, r.deadline)
	if s == nil {
		return r.errTimeout()
	}
	t, err := s.Successor(r.command.Table)
	if err != nil {
		return err
	}

	// Replicas check only the epoch, so a statement must not move to an epoch in which one of its columns has been
	// dropped. Finish, which needs all replicas, has no statement.
	if err := row.CheckColumnsKept(t, s.Schema.Table(t.ID)); err != nil && !r.needsAll {
		return err
	}

	if t != r.command.Table {
		// It is no longer possible to find out whether an earlier proposal took effect. If it did, and a client has
		// seen that, the statement must not take effect again.
		if len(r.unsureRounds) > 0 {
			return r.errUnknownOutcome()
		}
		r.command.Table = t
		if r.written != nil {
			r.written.Table = t
		}
		r.appliedBallot = paxos.Ballot{}
		r.heardMajority = false
	}

	r.state = s
	r.trace.Event("Replanning the Paxos round: its replicas or the schema have changed")
	return nil
}

// prepareRequest returns a function that fills in the prepare request for a replica. b is zero for a read without a
// ballot.
func (r *paxosRun) prepareRequest(b paxos.Ballot) func(v *paxosCall) wire.Message {
	c := *r.command
	c.Limits.Rows <<= 3 * r.enlarged
	c.Limits.PerPartition <<= 3 * r.enlarged
	if r.enlarged == enlargedMax { // any number of a replica's rows may have been deleted on another
		c.Limits.Rows, c.Limits.PerPartition = 0, 0
	}
	bytesMax := roundBytes << (3 * r.enlarged)
	// Half of the limit is left for the row that ends a response.
	bytesMax = min(bytesMax, max(c.RowBytesMax/2, enlargedBytesMin))
	encoded := row.AppendCommand(nil, &c)
	written := []byte(nil)
	if r.written != nil {
		written = row.AppendCommand(nil, r.written)
	}
	q := paxos.PrepareRequest{Epoch: r.state.Epoch, Ballot: b, BytesMax: bytesMax, Command: encoded, Written: written}
	q.Unanimous = r.needsAll
	if b != (paxos.Ballot{}) && !r.reads && !r.needsAll {
		q.Horizon = paxos.Horizon(r.micros)
	}
	return func(v *paxosCall) wire.Message {
		v.request = q
		return &v.request
	}
}

// enlargedMax is how many times the response limits may be raised, by a factor of eight each time.
const enlargedMax = 3

// roundBytes is the initial limit on the rows in one response, and enlargedBytesMin is how far it may be raised
// even if row.Command.RowBytesMax is low.
const (
	roundBytes       = 1 << 20
	enlargedBytesMin = 24 << 20
)

// ErrReadTooLarge ends a serial read or a condition that needs more of a partition than one round can carry.
var ErrReadTooLarge error = helenus.Invalid("A serial read or a condition scans too much of a partition; select " +
	"less, set a page size, split the batch, or raise native_transport_max_request_data_in_flight or memory_limit")

// prepare obtains promises for a new ballot from a majority. It retries while it loses to other rounds (rules 2, 7 and
// 12).
func (r *paxosRun) prepare() (*roundSummary, error) {
	for {
		if err := r.findParticipants(); err != nil {
			return nil, err
		}

		r.micros = r.proposer.opts.Clock.Micros()
		r.ballot = r.newBallot()
		r.traceBallot("Preparing ")
		poll := r.newPoll()
		poll.ask(r.participants.nodes, paxos.VerbPrepare, r.prepareRequest(r.ballot))
		answers, stale := r.promises(poll)

		switch {
		case r.hasMajority():
			f := summarize(answers)
			if err := f.checkReceived(r.command.Table); err != nil {
				return nil, err
			}
			return f, nil
		case stale:
			// The promises received so far are dropped with the old plan. A majority of the former replicas need not
			// intersect a majority of the current ones.
			if err := r.replan(); err != nil {
				return nil, err
			}
		case replica.ReasonOf(r.lastErr) == replica.ReasonReadSize && r.command.UndoSelectForRepair():
		case poll.rejections == 0:
			return nil, r.errNoMajority()
		default:
			if err := r.backOff(); err != nil {
				return nil, err
			}
		}
	}
}

func (r *paxosRun) traceBallot(activity string) {
	if r.trace != nil {
		r.trace.Event(activity + r.ballot.String())
	}
}

// newBallot returns a ballot that is later than all known ones.
func (r *paxosRun) newBallot() paxos.Ballot {
	return paxos.NewBallot(r.proposer.opts.Clock.Ballot(max(r.micros-1, r.latest, r.settleAt)), r.proposer.opts.Self)
}

// promises waits until a majority has promised, or no longer can. If the statement is about to time out, it also waits
// for the remaining replicas, because the error reports how many have promised.
func (r *paxosRun) promises(p *poll) (answers []*paxos.PrepareResponse, stale bool) {
	r.resetVotes()
	timesOut := func() bool {
		rejected := p.rejections > 0 || len(r.failures) > 0
		return !rejected && !r.hasMajority()
	}

	for p.isUndecided(r.received) || timesOut() {
		p.limitWait(r.received)
		v := p.next(time.Time{})
		switch {
		case v == nil:
			return answers, stale
		case v.err != nil:
			if r.noteFailure(v) {
				stale = true
				p.noteRejection(v)
			}
		case v.response.Refused:
			p.noteRejection(v)
			r.latest = max(r.latest, v.response.Ballot.Micros())
		case r.appliedBallot.After(v.response.Ballot), r.appliedBallot == v.response.Ballot && v.response.Open:
			// This replica has not applied appliedBallot yet. Its promise counts as a rejection, because it would force
			// the next proposal to include that round's update again.
			p.noteRejection(v)
		default:
			answers = append(answers, &v.response)
			r.countResponse(v)
		}
	}
	return answers, stale
}

func (r *paxosRun) resetVotes() { r.received, r.failures = votes{}, nil }

// noteFailure notes a replica's error and reports whether it means that the replicas have changed.
func (r *paxosRun) noteFailure(v *paxosCall) (stale bool) {
	reason := replica.ReasonOf(v.err)
	r.proposer.cluster.NoteOutdated(reason, v.node, r.state)
	if reason == replica.ReasonOutdated {
		return true
	}
	if !replica.IsNoResponse(reason) {
		r.failures = append(r.failures, helenus.Failure{From: v.node.Endpoint, Reason: reason})
		r.lastErr = v.err
	}
	return false
}

// backOff sleeps before the next ballot, with exponential backoff. The jitter is derived from the ballot and the host
// id, which keeps simulations deterministic.
func (r *paxosRun) backOff() error {
	r.contentions++
	if r.queue != nil {
		r.queue.contendedUntil = time.Now().Add(contentionRemembered)
	}
	r.proposer.opts.Contentions.Add(1)
	longest := min(backOffMin<<min(r.contentions, 8), backOffMax)
	jitter := (uint64(r.ballot.Micros()) ^ uint64(r.proposer.opts.Self[15])<<56) * 0x9E3779B97F4A7C15 >> 33
	wait := time.Duration(jitter%uint64(longest)) + backOffMin/2
	if time.Now().Add(wait).After(r.giveUp) {
		return r.errTimeout()
	}
	r.trace.Event("Paxos round was preempted by a higher ballot; retrying")
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-r.proposer.opts.Closed:
	}
	return nil
}

const (
	backOffMin = time.Millisecond
	backOffMax = 100 * time.Millisecond
)

// propose asks the replicas to accept an update (rules 9 and 11). If no majority accepts the update, again is true, and
// the caller must start a new round. A minority may still have accepted the update in that case.
func (r *paxosRun) propose(f *roundSummary, update []byte, newest int64) (again bool, err error) {
	r.traceBallot("Proposing ")
	p := r.newPoll()
	// Past records that this round builds on the one that was found. Without it, the coordinator of that round could
	// conclude that its proposal was lost, and apply its statement a second time.
	m := paxos.Proposal{
		Epoch:     r.state.Epoch,
		Ballot:    r.ballot,
		Alone:     r.participants.onlyOne,
		Unanimous: r.needsAll,
		Priority:  r.proposalPriority(),
		Table:     r.command.Table.ID,
		Key:       r.command.Keys[0].Bytes,
		Past:      f.past.With(f.ballot),
		Newest:    newest,
		Update:    update,
	}
	p.ask(r.participants.nodes, paxos.VerbProposal, func(v *paxosCall) wire.Message {
		v.proposal = m
		return &v.proposal
	})

	r.resetVotes()
	stale := false
	for p.isUndecided(r.received) {
		p.limitWait(r.received)
		v := p.next(time.Time{})
		if v == nil {
			break
		}
		switch {
		case v.err != nil:
			if r.noteFailure(v) {
				stale = true
				p.noteRejection(v)
			}
		case v.vote.Accepted:
			r.received = r.received.plus(v.votes)
		default:
			p.noteRejection(v)
			r.latest = max(r.latest, v.vote.Ballot.Micros())
		}
	}

	if r.hasMajority() {
		return false, nil
	}

	// Only a rejection, by the acceptor or by the barrier, shows that a replica has not accepted the update. Counting a
	// timeout or another failure as one could apply the statement twice, or report to the client that nothing was
	// written.
	mayBe := p.rejections < len(r.participants.nodes) // some replica may have accepted it
	if mayBe && r.proposesOwnUpdate {
		r.unsureRounds = append(r.unsureRounds, &m)
		// If the condition is false next time, this proposal must not take effect after the client has learned that.
		r.settleAt = max(r.settleAt, r.ballot.Micros())
	}

	switch {
	case mayBe && r.proposesOwnUpdate && r.participants.onlyOne:
		// A sole replica applies a proposal at once and keeps no history of rounds, so a retry could not find out
		// whether this one took effect.
		return false, r.errUnknownOutcome()
	case stale:
		if err := r.replan(); err != nil {
			return false, err
		}
	case p.rejections == 0 && replica.AnyDiskFull(r.failures):
		return false, r.errNoMajority() // another ballot would not help
	}
	return true, r.backOff()
}

// proposalPriority returns how much of a full disk's headroom the next proposal may use. Reads depend on finishing the
// rounds of others. A statement that repeats its own round must not get past a full disk that way.
func (r *paxosRun) proposalPriority() store.WritePriority {
	if r.proposesOwnUpdate || len(r.unsureRounds) > 0 {
		return r.ownPriority
	}
	return store.ServesRead
}

// writeTimestamp returns the timestamp for the cells that are written. It is later than all timestamps that were read,
// except for timestamps in the future, which roundSummary.supersede handles (rule 10).
func (r *paxosRun) writeTimestamp(f *roundSummary) int64 {
	micros := max(r.micros, f.newest+1)
	// If a column has been added again, its DROP hides cells as a tombstone does, but replicas do not report its time.
	t := r.command.Table
	for _, d := range t.Dropped {
		if t.ColumnByID(d.ID) != nil && d.DroppedMicros <= paxos.Horizon(r.micros) {
			micros = max(micros, d.DroppedMicros+1)
		}
	}
	return micros
}

// commit sends a decided round to all replicas. done is called when enough replicas have applied it to satisfy level.
func (r *paxosRun) commit(d paxos.Decision, level helenus.Consistency, done func(err error)) {
	t := r.command.Table
	key := row.Key{Prefix: r.command.Keys[0].Prefix, Bytes: append([]byte(nil), r.command.Keys[0].Bytes...)}
	m := Commit{
		State:       r.state,
		Keyspace:    t.Keyspace,
		Key:         key,
		Mutation:    r.proposer.opts.Ledger.Commit(t.ID, key.Bytes, d),
		Consistency: level,
		Hinted:      r.isRecent(d.Update),
		LocalOnly:   r.serial == helenus.LocalSerial && row.IsEmptyUpdate(d.Update),
		Stamp:       1, // replicas recognize a commit only if it has one
		Trace:       r.trace,
	}
	// Send the round's timestamp with the commit, so that replicas that did not vote also reject older plain writes.
	if d.Newest > 0 && paxos.IsFollowed(d.Newest, r.proposer.opts.Clock.Now()) {
		m.Stamp = d.Newest
	}
	r.proposer.cluster.Commit(m, done)
}

// commitAndWait is like commit, but blocks until the commit completes.
func (r *paxosRun) commitAndWait(d paxos.Decision, level helenus.Consistency) error {
	done := make(chan error, 1)
	r.commit(d, level, func(err error) { done <- err })
	return <-done
}
