package coord

import (
	"slices"
	"time"

	"helenus"
	"helenus/agent/admission"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/agent/tracing"
	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/store"
	"helenus/store/row"
)

// replicatedWrite is a write to several replicas. It outlives the response to the client: late acknowledgements are
// counted, and replicas that do not respond get hints. Calls, timers and hints all refer to it, from different
// goroutines, so it is left to the garbage collector.
//
// The write has one replicaCopy for each replica and one tally for each partition. When the outcome of a copy is known,
// the copy is "settled" and counted in the tallies of its partitions. The owner is notified as soon as all tallies have
// reached the consistency level, or one of them no longer can. A timeout first waits for the remaining responses.
//
// The lock order is replicatedWrite.mu, deadlines.mu.
type replicatedWrite struct {
	coord *Coordinator
	id    uint64 // key in forwardedWrites; 0 if no copy is forwarded

	mu              checked.Mutex // guards the fields below
	request         *Write        // nil once the owner has been notified
	state           *meta.State
	level           helenus.Consistency
	reached         bool // the consistency level has been reached
	waitsForOwnCopy bool // do not notify the owner before this node has applied its own copy
	settled         func(reached bool)
	mutation        []byte  // a copy, because the client's buffer is valid only until the owner is notified
	tallies         []tally // one for each partition
	copies          []replicaCopy
	unsettled       int  // copies whose outcome is not known yet
	writingOwnCopy  bool // this node's store has not completed the write yet, even if the copy has timed out
	ended           bool // see endIfSettled
	ownCopyWrite    ownCopyWrite

	place    admission.Place // taken over from the request; see updatePlace
	admitted time.Duration   // when the request got it

	began, end  time.Duration   // immutable; measured with deadlines.now
	late        meta.WriteStart // see Write.late
	stamp       replica.Stamp
	plain       bool // see Write.isPlain
	storedHere  bool // see Write.isStoredHere
	priority    store.WritePriority
	origin      writeOrigin
	ofStatement bool           // see Write.isClientWrite
	trace       *tracing.Trace // outlives w, so that the replicas that respond late are recorded too

	// Guarded by deadlines.mu.
	at                     time.Duration
	hasIntermediateTimeout bool      // at is the intermediate timeout, not the final deadline
	queue                  *dueQueue // nil: it is in no list
	next, prev             *replicatedWrite

	// Storage for the slices of a usual write, which saves allocations.
	firstCopies      [3]replicaCopy
	firstTally       [1]tally
	firstRequirement [1]requirement
}

// replicaCopy is the part of a write that goes to one replica.
type replicaCopy struct {
	op           *replicatedWrite
	node         *ring.Node
	parts        []copiedPartition
	firstPart    [1]copiedPartition // storage for parts
	payload      []byte             // the updates for this replica, encoded as a mutation
	alive        bool               // it is asked
	backlog      *backlog           // nil unless it is asked
	condition    replicaCondition   // when the write began
	isNear       bool               // it is in this datacenter, and was responding then
	settled      bool               // the outcome is known, although it may not have been counted in the tallies yet
	failed       bool
	reason       uint16
	overloaded   bool
	forwarded    bool          // another replica forwards it
	sentDirectly bool          // it was to be forwarded, but has been sent directly
	served       time.Duration // see wire.Call.Served; set only if the write is traced
	message      replica.Mutation
	call         wire.Call
}

// copiedPartition is a partition in a replicaCopy.
type copiedPartition struct {
	number int32     // its index in Write.Targets
	sets   writeSets // the sets that the replica belongs to
}

// ownCopyWrite applies this node's own copy.
type ownCopyWrite struct {
	op    *replicatedWrite
	index int // index into op.copies
	local replica.LocalWrite
}

// ownCopyWaitMax is how long a write at ONE waits for this node's disk after another replica has acknowledged. The
// client's next read at ONE will probably be served by this node and should see the write. But a stalled disk must not
// block writes.
const ownCopyWaitMax = 100 * time.Millisecond

// writeToAll sends a write to all its replicas. The caller has checked that enough are alive.
func (c *Coordinator) writeToAll(w *Write) {
	op := &replicatedWrite{
		coord:           c,
		request:         w,
		state:           w.State,
		level:           w.Consistency,
		waitsForOwnCopy: w.Consistency == helenus.One || w.Consistency == helenus.LocalOne,
		settled:         w.settled,
		mutation:        slices.Clone(w.Mutation),
		late:            w.late,
		stamp:           w.Stamp,
		origin:          w.origin,
		ofStatement:     w.isClientWrite(),
		trace:           w.Trace,
		plain:           w.isPlain(),
		priority:        w.priority,
		storedHere:      w.isStoredHere(),
	}

	timeout := c.timeouts().Write
	var needsSilent bool
	w.Err = op.planCopies()
	if w.Err == nil {
		needsSilent, w.Err = op.limitCopies(timeout)
	}
	if w.Err != nil {
		w.place.Release()
		if w.settled != nil {
			w.settled(false)
		}
		c.stats.WriteErrors.Add(1)
		w.Done.WriteDone(w)
		return
	}

	// A view update that will wait for its whole timeout must not hold back the writes to its table.
	if u, isViewUpdate := w.Done.(*viewUpdate); isViewUpdate && needsSilent {
		u.finish()
	}
	w.place.MoveTo(&op.place)
	c.watchWrite(&op.place, w)
	op.admitted = w.began

	w.sent = true
	op.chooseForwarders()
	if op.trace != nil {
		op.traceCopies()
	}

	again := time.Duration(0)
	switch {
	case op.id != 0:
		again = timeout / 2
	case op.waitsForOwnCopy:
		again = min(ownCopyWaitMax, timeout/2)
	case op.place.IsHeld():
		again = timeout / 2
	}
	// The deadline is set before any copy is settled. Otherwise the write could end first, and would stay queued.
	c.deadlines.watch(op, timeout, again)

	op.hintDead()
	op.outcome().finishOrRetry(c)
	op.sendCopies(timeout)
	op.endIfSettled()
}

// planCopies finds the replicas of every partition and what each of them gets.
func (r *replicatedWrite) planCopies() error {
	c, w := r.coord, r.request
	r.firstTally[0].requirements = r.firstRequirement[:0]
	r.copies, r.tallies = r.firstCopies[:0], r.firstTally[:]
	if len(w.Targets) != 1 {
		r.tallies = make([]tally, len(w.Targets))
	}
	for i := range w.Targets {
		t := &w.Targets[i]
		tally := &r.tallies[i]
		tally.reset(r.levelAmong(t.replicas), t.placement.Strategy, c.opts.Datacenter)
		for _, n := range t.replicas {
			r.addReplica(n, int32(i), firstSet)
		}
		if t.second == nil {
			continue
		}
		tally.addRequirements(r.levelAmong(t.second), t.placement.OtherRing().Strategy, c.opts.Datacenter, secondSet)
		for _, n := range t.second {
			r.addReplica(n, int32(i), secondSet)
		}
	}
	r.expectResponses()
	if !r.isReplicaOfAll() && w.origin != fromTracing {
		c.stats.RemoteWrites.Add(1)
	}
	return r.splitUpdates()
}

// levelAmong returns the consistency level that the write must reach in a set of replicas.
//
// A replayed batch leaves the batchlog once it has reached that level. If hints are refused, ANY would leave a
// partition on one replica, whose loss would make the batch partial. With fewer than three replicas that is accepted,
// because one dead node would otherwise hold back the batchlog.
func (r *replicatedWrite) levelAmong(replicas []*ring.Node) helenus.Consistency {
	if r.late.Millis != 0 && len(replicas) > 2 {
		return helenus.Two
	}
	return r.level
}

// isReplicaOfAll reports whether this node is a replica of all partitions.
func (r *replicatedWrite) isReplicaOfAll() bool {
	x := r.ownCopy()
	return x != nil && len(x.parts) == len(r.tallies)
}

// ownCopy returns this node's copy, or nil if it is no replica.
func (r *replicatedWrite) ownCopy() *replicaCopy {
	for i := range r.copies {
		if x := &r.copies[i]; x.node.HostID == r.coord.opts.Self {
			return x
		}
	}
	return nil
}

func indexOf(nodes []*ring.Node, id helenus.HostID) int {
	for i, n := range nodes {
		if n.HostID == id {
			return i
		}
	}
	return 0 // unreachable: a coordinator is a member of the ring
}

// addReplica records that node n replicates one of the write's partitions, and creates the node's replicaCopy if
// needed. The argument part is the partition's index, and set is the replica set in which the node's acknowledgement
// counts.
func (r *replicatedWrite) addReplica(n *ring.Node, part int32, set writeSets) {
	var x *replicaCopy
	for i := range r.copies {
		if r.copies[i].node.HostID == n.HostID {
			x = &r.copies[i]
			break
		}
	}
	if x == nil {
		r.copies = append(r.copies, replicaCopy{op: r, node: n, alive: r.coord.alive(n)})
		x = &r.copies[len(r.copies)-1]
		x.parts = x.firstPart[:0]
	}
	if last := len(x.parts) - 1; last >= 0 && x.parts[last].number == part {
		x.parts[last].sets |= set
		return
	}
	x.parts = append(x.parts, copiedPartition{part, set})
}

// expectResponses registers with each tally the replicas that can respond. Dead replicas are marked as failed here,
// before other goroutines can see the write, so that they are not counted again at the deadline. At ANY, even a dead
// replica is expected, because its hint counts as a response.
func (r *replicatedWrite) expectResponses() {
	r.unsettled = len(r.copies)
	for i := range r.copies {
		x := &r.copies[i]
		if !x.alive && r.level != helenus.Any {
			r.markDown(x)
			continue
		}
		for _, p := range x.parts {
			r.tallies[p.number].expect(x.node.Datacenter, p.sets)
		}
	}
}

// splitUpdates sets the payload of each copy. A node that replicates all of the partitions gets the mutation unchanged.
func (r *replicatedWrite) splitUpdates() error {
	if len(r.mutation) == 0 {
		return helenus.Errorf(helenus.CodeServer, "coord: mutation is empty")
	}

	var updates [][]byte
	for i := range r.copies {
		x := &r.copies[i]
		if len(x.parts) == len(r.tallies) {
			x.payload = r.mutation
			continue
		}

		if len(updates) == 0 {
			m := row.ReadMutation(r.mutation)
			for update, ok := m.Next(); ok; update, ok = m.Next() {
				updates = append(updates, update)
			}
			if m.Err() != nil || len(updates) != len(r.tallies) {
				return helenus.Errorf(helenus.CodeServer, "coord: mutation has %d updates for %d partitions: %v",
					len(updates), len(r.tallies), m.Err())
			}
		}

		x.payload = r.payloadOfEqualCopy(i)
		if x.payload == nil {
			mine := make([][]byte, 0, len(x.parts))
			for _, part := range x.parts {
				mine = append(mine, updates[part.number])
			}
			x.payload = row.AppendMutation(nil, mine...)
		}
	}
	return nil
}

// payloadOfEqualCopy returns the payload of an earlier copy that has the same partitions as copy i.
func (r *replicatedWrite) payloadOfEqualCopy(i int) []byte {
	for j := range i {
		if equalParts(r.copies[j].parts, r.copies[i].parts) {
			return r.copies[j].payload
		}
	}
	return nil
}

func equalParts(a, b []copiedPartition) bool {
	if len(a) != len(b) {
		return false
	}
	for i := range a {
		if a[i].number != b[i].number {
			return false
		}
	}
	return true
}

// hintDead stores hints for replicas that are down.
func (r *replicatedWrite) hintDead() {
	for i := range r.copies {
		x := &r.copies[i]
		switch {
		case x.alive:
		case r.level == helenus.Any:
			r.settleCopy(x, errNodeDown)
		default:
			r.hintCopy(x)
		}
	}
}

func (r *replicatedWrite) hintCopy(x *replicaCopy) {
	if h := r.coord.opts.Hints; h != nil && r.origin.isHinted() {
		if h.Store(x.node.HostID, r.state, x.payload, r.startTime()) && r.trace != nil {
			r.trace.Event("Stored a hint for " + x.node.Endpoint.Addr().String())
		}
	}
}

// startTime returns when the write began.
func (r *replicatedWrite) startTime() meta.WriteStart {
	if r.late.Millis != 0 {
		return r.late
	}
	age := r.coord.deadlines.now() - r.began
	return r.state.WriteStartAt(r.coord.opts.Clock.Now().Add(-age).UnixMilli())
}

// hintForAny stores a hint for a write at ANY, where a durable hint counts as an acknowledgement.
func (r *replicatedWrite) hintForAny(x *replicaCopy, err error) {
	h := r.coord.opts.Hints
	if h == nil || !r.origin.isHinted() {
		r.countAndComplete(x, err)
		return
	}
	var storedErr error // the outcome once the hint is durable
	if r.ofStatement && (r.coord.isOutdated(err) || r.hasRetired(x)) {
		storedErr = errOutdated // the client may have sent the write after a TRUNCATE, and the hint would be dropped
	} else if r.ofStatement && replica.ReasonOf(err) == replica.ReasonSchema {
		storedErr = err // the write is too large for the replica
	}
	h.StoreSynced(x.node.HostID, r.state, x.payload, r.startTime(), func(kept bool) {
		switch {
		case kept && r.precedesRepair(x):
			err = errOutdated
		case kept:
			err = storedErr
		}
		r.countAndComplete(x, err)
	})
}

// precedesRepair reports whether a repair of the copy's partitions has begun during the write. This node may have
// reported its hints to that repair before the copy's hint was stored. The replicas would then refuse the hint, so it
// must not acknowledge the write, which is sent again with newer metadata.
//
// A replayed batch needs no such check, because it stays in the batchlog, and is reported, until its hints are stored.
func (r *replicatedWrite) precedesRepair(x *replicaCopy) bool {
	states := r.coord.opts.States
	if states == nil || r.late.Millis != 0 {
		return false
	}
	_, refused, err := replica.FilterLateWrite(states.State(), x.payload, r.startTime())
	return refused > 0 || err != nil
}

// hasRetired reports whether this node has learned that a table of the copy is retired.
func (r *replicatedWrite) hasRetired(x *replicaCopy) bool {
	states := r.coord.opts.States
	return states != nil && hasRetired(states.State(), x.payload)
}

// sendCopies sends the copies. Responses may come before it returns.
func (r *replicatedWrite) sendCopies(timeout time.Duration) {
	own := -1
	for i := range r.copies {
		x := &r.copies[i]
		switch {
		case x.node.HostID == r.coord.opts.Self:
			own = i
		case x.alive && !x.forwarded:
			r.sendCopy(x, timeout)
		}
	}
	if own < 0 {
		return
	}
	if r.storedHere {
		r.settleCopy(&r.copies[own], nil)
		return
	}
	r.mu.Lock()
	r.writingOwnCopy = true
	r.mu.Unlock()
	r.ownCopyWrite = ownCopyWrite{op: r, index: own, local: replica.LocalWrite{Owner: &r.ownCopyWrite,
		Epoch: r.state.Epoch, Mutation: r.copies[own].payload, Began: r.late, Stamp: r.stamp,
		Plain: r.plain, Priority: r.priority, SkipDropped: true, Deadline: r.coord.deadlines.began.Add(r.end)}}
	r.coord.opts.Replica.Write(&r.ownCopyWrite.local)
}

// sendCopy sends one copy directly.
func (r *replicatedWrite) sendCopy(x *replicaCopy, timeout time.Duration) {
	x.message.Epoch, x.message.Bytes = r.state.Epoch, x.payload
	x.message.Began = r.late
	x.message.Stamp = r.stamp
	x.message.Plain = r.plain
	x.message.Priority = r.priority
	x.call = wire.Call{Verb: replica.VerbMutation, Request: &x.message, Timeout: timeout + replica.CallSlack, Owner: x}
	r.coord.opts.Wire.Call(target(x.node), &x.call)
}

// CallDone implements wire.CallOwner.
func (c *replicaCopy) CallDone(call *wire.Call) {
	op, err := c.op, call.Err
	if op.trace != nil {
		op.mu.Lock()
		c.served = call.Served
		op.mu.Unlock()
	}
	op.settleCopy(c, err)
	if err != nil && wire.KindOf(err) != wire.Failed && len(c.message.Forward) > 0 {
		// The forwarder may not have received the request, so send its copies directly. A forwarder that did receive
		// the request has passed it on, even if its own write failed.
		op.sendForwardedDirectly(c)
	}
}

// WriteDone implements replica.WriteOwner. It counts this node's own copy.
func (o *ownCopyWrite) WriteDone(*replica.LocalWrite) {
	op, err := o.op, o.local.Err
	op.coord.opts.Panics.Note(err, "store")
	op.settleCopy(&op.copies[o.index], err)
	op.mu.Lock()
	op.writingOwnCopy = false
	op.mu.Unlock()
	op.endIfSettled()
}

// settleCopy records the outcome of a copy, unless it already has one, and stores a hint if it failed. If that decides
// the write, it notifies the owner.
func (r *replicatedWrite) settleCopy(x *replicaCopy, err error) {
	r.mu.Lock()
	known, served := x.settled, x.served
	x.settled = true
	r.mu.Unlock()
	if x.backlog != nil && !known {
		c := r.coord
		now := c.deadlines.now()
		x.backlog.end(now, now-r.began, r.end-r.began, err)
	}
	if r.trace != nil && x.alive && !known {
		r.trace.Responded(x.node.Endpoint, served, err, writeSteps(len(x.payload))...)
	}
	switch {
	case known:
		return
	case err == nil:
	case r.level == helenus.Any && replica.MustBeLaterBy(replica.ReasonOf(err)) == 0:
		// At ANY a hint counts as an acknowledgement. The exception is a write that was rejected for its timestamp: its
		// hint would lose to a conditional write, so the write must be resent with a later timestamp instead.
		r.hintForAny(x, err)
		return
	default:
		r.hintCopy(x)
	}
	r.countAndComplete(x, err)
}

// countAndComplete counts the outcome of a copy, and notifies the owner if that decides the write.
func (r *replicatedWrite) countAndComplete(x *replicaCopy, err error) {
	decided := r.countCopy(x, err)
	r.updatePlace()
	decided.finishOrRetry(r.coord)
	r.endIfSettled()
}

func (r *replicatedWrite) countCopy(x *replicaCopy, err error) *Write {
	r.mu.Lock()
	defer r.mu.Unlock()
	assert.That(x.settled && r.unsettled > 0, "coord: a copy must be counted once, after it is settled")
	r.unsettled--
	x.failed = err != nil
	if x.failed {
		x.reason, x.overloaded = replica.ReasonOf(err), wire.KindOf(err) == wire.Overloaded
		r.coord.noteOutdated(x.reason, x.node, r.state)
		if r.request != nil {
			r.request.laterBy = max(r.request.laterBy, replica.MustBeLaterBy(x.reason))
		}
	}
	for _, part := range x.parts {
		t := &r.tallies[part.number]
		if err == nil {
			t.noteAck(x.node.Datacenter, part.sets)
		} else {
			t.noteFailure(x.node.Datacenter, part.sets)
		}
	}

	decided := r.outcomeLocked()
	// The last copy removes the deadline, so nothing would notify the owner later.
	assert.That(r.unsettled > 0 || r.request == nil, "coord: a write is undecided although all its copies are counted")
	return decided
}

func (r *replicatedWrite) outcome() *Write {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.outcomeLocked()
}

// outcomeLocked returns the write, with Err set, if its outcome is now decided, and otherwise nil. It returns the
// write at most once.
func (r *replicatedWrite) outcomeLocked() *Write {
	w := r.request
	if w == nil {
		return nil
	}

	for i := range r.tallies {
		if !r.tallies[i].isOutOfReach() {
			continue
		}
		err := r.failureLocked(i)
		// A refused connection is known before any replica has acknowledged. A timeout at that moment would report no
		// acknowledgements, from which drivers conclude that no replica has the write.
		if isWriteTimeout(err) && r.tallies[i].expectsResponses() {
			continue
		}
		w.Err = err
		r.request = nil
		return w
	}

	for i := range r.tallies {
		if !r.tallies[i].isReached() {
			return nil
		}
	}
	if r.waitsForOwnCopy {
		if x := r.ownCopy(); x != nil && !x.settled {
			return nil
		}
	}

	w.Err = nil
	r.request = nil
	r.reached = true
	return w
}

// failureLocked returns the client's error for a partition that cannot reach its consistency level. The error is a
// timeout if any replica timed out, or if no replica reported a failure. As in Cassandra, an unreachable replica does
// not count as a failure: clients expect a timeout for a write that other replicas or a hint may still apply.
func (r *replicatedWrite) failureLocked(part int) error {
	var failures []helenus.Failure
	late, overloaded := false, false
	for i := range r.copies {
		x := &r.copies[i]
		if x.failed && x.reason == replica.ReasonOutdated {
			return errOutdated
		}
		isOutsideLevel := r.level.IsLocal() && x.node.Datacenter != r.coord.opts.Datacenter
		if !x.failed || !containsPart(x.parts, int32(part)) || isOutsideLevel {
			continue
		}
		late = late || x.reason == replica.ReasonTimeout
		overloaded = overloaded || x.overloaded
		if x.alive || r.level == helenus.Any {
			failures = append(failures, helenus.Failure{From: x.node.Endpoint, Reason: x.reason})
		}
	}

	if r.request.laterBy > 0 {
		return errNotLater
	}
	t := &r.tallies[part]
	if late || !replica.AnyReported(failures) {
		return replica.WriteTimeout(r.level, r.request.Type, t.ackCount(), t.blockFor)
	}
	err := writeFailure(r.level, r.request.Type, t.ackCount(), t.blockFor, failures)
	if overloaded {
		// The protocol has no failure reason for this. The error cannot be Overloaded either, which drivers take to
		// mean that nothing was written: other replicas, or a hint, may still apply the write.
		err.Message += ": a replica is overloaded; send fewer or smaller writes at once, or raise its " +
			"native_transport_max_request_data_in_flight or memory_limit"
	}
	return err
}

func containsPart(parts []copiedPartition, part int32) bool {
	for _, p := range parts {
		if p.number == part {
			return true
		}
	}
	return false
}

// expired ends a write at its deadline. Replicas that did not respond have failed.
func (r *replicatedWrite) expired() {
	for i := range r.copies {
		r.settleCopy(&r.copies[i], errNoResponse)
	}
	// No client waits for a replay. If it failed now, its repetition would store the same hints again.
	if r.level == helenus.Any && r.late.Millis == 0 {
		r.endAtAny()
	}
}

// endAtAny fails a write at ANY with a timeout, if its owner is still waiting at the deadline because no hint has
// become durable.
func (r *replicatedWrite) endAtAny() {
	r.mu.Lock()
	answer := r.request
	if answer != nil {
		answer.Err = replica.WriteTimeout(r.level, answer.Type, 0, 1)
		r.request = nil
	}
	r.mu.Unlock()
	answer.finishOrRetry(r.coord)
}

// finishOrRetry notifies the owner, or resends the write if that can help. w may be nil.
func (w *Write) finishOrRetry(c *Coordinator) {
	if w != nil && !c.retryWrite(w, w.Err) {
		w.finish(c)
	}
}

func (w *Write) finish(c *Coordinator) {
	if w.origin.isDerived() {
		w.Done.WriteDone(w) // This write is a step of another one, and only that one counts in the statistics.
		return
	}
	if w.Err != nil {
		c.stats.WriteErrors.Add(1)
	}
	c.recordWrite(w)
	w.Done.WriteDone(w)
}

// endIfSettled ends the write if the outcome of every copy has been counted: it needs no deadline and no Acks any more.
// It may be called any number of times.
func (r *replicatedWrite) endIfSettled() {
	r.mu.Lock()
	ends := r.unsettled == 0 && !r.writingOwnCopy && !r.ended
	reached := r.reached
	r.ended = r.ended || ends
	r.mu.Unlock()
	if !ends {
		return
	}
	r.place.Release() // if no copy was asked
	r.coord.deadlines.remove(r)
	r.coord.forwardedWrites.remove(r)
	if r.settled != nil {
		r.settled(reached)
	}
}
