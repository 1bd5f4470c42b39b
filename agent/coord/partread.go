package coord

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/agent/tracing"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/checked"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store/row"
)

// partRead reads one key, or one part of a range, from its replicas until enough have responded. It requests data from
// the first replica and digests from the others. On a digest mismatch it requests data from all.
//
// A partRead is pooled, which saves about 8 % of a QUORUM read's CPU time. It is reused once its owner has released it
// and all its calls have completed.
type partRead struct {
	coord    *Coordinator
	read     *replicatedRead // the read that this is a part of; it is notified at the end
	command  row.Command
	key      [1]row.Key // storage for the command's key, if it reads a single key
	encoded  []byte
	verb     wire.VerbID
	bytesMax int
	contacts contacts
	quorum   int // how many replicas the consistency level needs; contacts.blockFor is higher if Read.asksAll is set
	// lostSpares is set if the part is a merger of ranges, some of which have live replicas that are not in contacts.
	lostSpares bool

	mu           checked.Mutex  // guards the fields below; never held while sending or notifying the owner
	replicaCalls []*replicaCall // one call per replica asked so far, in the order of contacts.nodes
	responses    []replicaResponse
	full         bool // all replicas are asked for data
	late         bool // the speculative retry threshold has passed
	began        time.Time
	deadline     time.Time
	fireAt       time.Time
	timer        *time.Timer
	openCalls    int   // number of calls that have not ended
	ended        bool  // the owner has been notified, or is about to be
	released     bool  // the owner does not need it any more
	charged      int64 // to Options.Memory
	received     int64 // this part's share of replicatedRead.received

	// The result, which the owner reads after it has been notified. If the digests matched, dataReplica is the index of
	// the replica whose data stands for all replicas. It is -1 if the responses must be merged.
	err         error
	dataReplica int
	merged      mergedPart // the responses as row.Partitions, while they are read
}

// replicaCall is the request to one replica.
type replicaCall struct {
	part    *partRead
	node    *ring.Node
	call    wire.Call
	request replica.ReadRequest
	trace   *tracing.Trace // the read's, which may end before this call does
	sent    time.Time
	took    time.Duration // time from sending the request to receiving the response
	err     error         // why the call has failed, if it has

	data       []byte
	more       bool
	rows       int
	tombstones row.TombstoneCount
	filtered   int
}

// responseKeepBytes is the largest response buffer that is kept for reuse.
const responseKeepBytes = 64 << 10

func (c *Coordinator) newPartRead() *partRead {
	if g, ok := c.partReadPool.Get().(*partRead); ok {
		return g
	}
	return &partRead{coord: c}
}

// prepare resets the state of a pooled partRead and encodes its command. The caller must first set command, contacts,
// verb and bytesMax. If full is set, all replicas are asked for data and none for a digest.
func (r *partRead) prepare(x *replicatedRead, full bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.read = x
	r.full = full
	r.late = false
	r.lostSpares = false
	r.ended = false
	r.released = false
	r.err = nil
	r.dataReplica = -1
	r.encoded = row.AppendCommand(r.encoded[:0], &r.command)
	r.responses = r.responses[:0]
}

// start sends the initial requests. speculateAfter is the delay after which one spare replica is asked as well. A delay
// of zero asks the spare at once, and a negative delay disables speculation.
func (r *partRead) start(timeout, speculateAfter time.Duration) {
	var buf [8]*replicaCall
	r.send(r.begin(buf[:0], timeout, speculateAfter))
}

func (r *partRead) begin(send []*replicaCall, timeout, speculateAfter time.Duration) []*replicaCall {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.began = time.Now()
	r.deadline = r.began.Add(timeout)
	n := min(r.contacts.blockFor, len(r.contacts.nodes))
	spare := len(r.contacts.nodes) > n
	if spare && speculateAfter == 0 {
		n++
	}
	allData := r.full || r.contacts.blockFor == 1 // one response suffices, so a digest would be of no use
	for i := range n {
		send = append(send, r.addReplicaLocked(allData || i == 0))
	}
	r.fireAt = r.deadline
	hasAlternative := spare || r.lostSpares
	if hasAlternative && speculateAfter > 0 && speculateAfter < timeout {
		r.fireAt = r.began.Add(speculateAfter)
	}
	r.watchLocked(r.began)
	return send
}

func (r *partRead) watchLocked(now time.Time) {
	if r.timer == nil {
		r.timer = time.AfterFunc(r.fireAt.Sub(now), r.fire)
		return
	}
	r.timer.Reset(r.fireAt.Sub(now))
}

// addReplicaLocked prepares a request to the next replica in contacts.
func (r *partRead) addReplicaLocked(data bool) *replicaCall {
	i := len(r.responses)
	r.responses = append(r.responses, replicaResponse{})
	if i == len(r.replicaCalls) {
		s := &replicaCall{part: r}
		s.call.Owner = s
		r.replicaCalls = append(r.replicaCalls, s)
	}
	r.replicaCalls[i].node = r.contacts.nodes[i]
	return r.prepareCallLocked(i, data)
}

// prepareCallLocked prepares a request to replica i, which must have none outstanding.
func (r *partRead) prepareCallLocked(i int, data bool) *replicaCall {
	assert.That(!r.responses[i].waiting, "coord: a replica already has an outstanding request of this partRead")
	r.responses[i] = replicaResponse{waiting: true, expectsData: data}
	r.openCalls++
	s := r.replicaCalls[i]
	s.err = nil
	s.trace = r.read.request.Trace
	if data {
		s.trace.Sent("Reading data from", s.node.Endpoint)
	} else {
		s.trace.Sent("Reading digest from", s.node.Endpoint)
	}
	// In the first round, the replica that sends data is asked for a digest too. Otherwise its data would be accepted
	// without being compared with the other replicas.
	s.request = replica.ReadRequest{
		Epoch:         r.read.request.State.Epoch,
		Data:          data,
		Digest:        !r.full && r.contacts.blockFor > 1,
		Traced:        s.trace != nil,
		BytesMax:      cmp.Or(r.coord.opts.ResponseBytes, r.bytesMax),
		Command:       r.encoded,
		AllTombstones: r.read.request.from != nil,
	}
	s.sent = time.Now()
	s.call.Verb = r.verb
	s.call.Request = &s.request
	s.call.Timeout = max(r.deadline.Sub(s.sent), 0) + replica.CallSlack
	return s
}

// send sends the requests. The request to this node is sent last, because it may be served on the calling goroutine,
// and the other replicas should already be working by then. Responses can arrive, and cause further requests on other
// goroutines, before send returns.
func (r *partRead) send(calls []*replicaCall) {
	var local *replicaCall
	for _, s := range calls {
		if s.node.HostID == r.coord.opts.Self {
			local = s
			continue
		}
		r.coord.opts.Wire.Call(target(s.node), &s.call)
	}
	if local != nil {
		r.coord.opts.Wire.Call(target(local.node), &local.call)
	}
}

// CallDone implements wire.CallOwner.
func (c *replicaCall) CallDone(call *wire.Call) {
	g, took := c.part, time.Since(c.sent)
	if m, ok := call.Response.(*replica.ReadResponse); ok && m.Lost != nil {
		call.Err = m.Lost
	}
	// Count a failure as a slow response. Otherwise a node that fails quickly would be ranked as the fastest.
	if call.Err != nil {
		took = max(took, g.coord.timeouts().Read)
	}
	if p := g.coord.opts.Proximity; p != nil {
		p.Record(c.node.HostID, took)
	}
	if c.trace != nil {
		c.traceResponse(call)
		c.trace = nil
	}
	var buf [8]*replicaCall
	g.runStep(c.note(call, took, buf[:0]))
}

// nextStep is an action that is chosen while partRead.mu is held, but must run after it has been released. At most one
// field is set.
type nextStep struct {
	send   []*replicaCall  // replicas to be asked
	notify *replicatedRead // the read has completed; notify this owner
	unused bool            // return the partRead to the pool
}

// runStep executes a nextStep.
func (r *partRead) runStep(n nextStep) {
	switch {
	case n.unused:
		r.coord.partReadPool.Put(r)
	case n.notify != nil:
		n.notify.partEnded(r)
	default:
		r.send(n.send)
	}
}

func (c *replicaCall) note(call *wire.Call, took time.Duration, send []*replicaCall) nextStep {
	g := c.part
	g.mu.Lock()
	defer g.mu.Unlock()
	assert.That(g.openCalls > 0, "coord: a partRead got more responses than it sent requests")
	g.openCalls--
	// The owner reads the responses without the mutex once the read has ended, so a late response must not change them.
	if g.ended {
		return nextStep{unused: g.clearLocked()}
	}
	c.took = took
	if call.Err == nil && c.node.HostID != g.coord.opts.Self {
		g.read.inTransit.Store(max(g.read.inTransit.Load(), int64(took-call.Served)))
	}
	claimed := false
	if m, ok := call.Response.(*replica.ReadResponse); ok && call.Err == nil && len(m.Data) > 0 {
		var err error
		if claimed, err = g.claimLocked(m); err != nil {
			return g.endLocked(err)
		}
	}
	c.noteLocked(call, claimed)
	return g.proceedLocked(send)
}

// claimLocked grows the read's Claim by a response, and reports whether the Claim pays for it. After an error the read
// must start again.
func (r *partRead) claimLocked(m *replica.ReadResponse) (claimed bool, err error) {
	x := r.read
	n := int64(len(m.Data))
	if n > smallResponseBytes {
		x.lat.rowBytes.Store(n / int64(max(m.Rows, 1)))
	}
	r.received += n
	total := x.received.Add(n)
	if !r.command.Memory.Cover(int(total)) {
		return false, budget.ErrNoMemory
	}
	claimed = r.command.Memory.Covers(total)
	if limit := r.coord.opts.Memory; claimed && !x.request.oneByOne && limit != nil && total > limit.Limit() {
		return false, errBatchTooLarge
	}
	return claimed, nil
}

func (c *replicaCall) noteLocked(call *wire.Call, claimed bool) {
	g := c.part
	v := &g.responses[c.index()]
	v.waiting = false
	if call.Err != nil {
		v.failed = true
		v.reason = replica.ReasonOf(call.Err)
		v.overloaded = wire.KindOf(call.Err) == wire.Overloaded
		c.err = call.Err
		g.coord.noteOutdated(v.reason, c.node, g.read.request.State)
		return
	}

	m := call.Response.(*replica.ReadResponse)
	v.hasDigest = m.HasDigest
	if v.hasDigest {
		v.digest = m.Digest
	}
	c.more = m.More
	c.rows = m.Rows
	c.tombstones = m.TombstoneCount
	c.filtered = m.Filtered
	if !m.HasData {
		return
	}

	if !claimed && g.coord.opts.Memory != nil {
		n := int64(len(m.Data))
		if !g.coord.opts.Memory.Charge(n) {
			v.failed = true
			v.overloaded = true
			v.hasDigest = false
			return
		}
		g.charged += n
	}
	v.hasData = true
	// The message is only lent to this call (see wire.Borrowed), and the rows are merged after its buffer has been
	// reused.
	c.data = append(c.data[:0], m.Data...)
}

func (c *replicaCall) index() int {
	for i, other := range c.part.replicaCalls {
		if other == c {
			return i
		}
	}
	return -1
}

// proceedLocked evaluates the responses so far and returns the next step. That is to complete the read, to request data
// after a digest mismatch, to replace a failed replica with a spare, or to keep waiting.
func (r *partRead) proceedLocked(send []*replicaCall) nextStep {
	for {
		if r.full {
			send = r.replaceDigestsLocked(send)
		}
		state, speaker := evaluateResponses(r.responses, r.contacts.blockFor, r.full)
		switch state {
		case agreed:
			r.dataReplica = speaker
			return r.endLocked(nil)
		case differing:
			r.full = true
			r.coord.stats.Mismatches.Add(1)
			r.read.request.Trace.Event("Digest mismatch, reading data from all contacted replicas")
			continue
		case tooFew:
			if !r.failedForAll() && len(r.responses) < len(r.contacts.nodes) {
				// The spare must send data after a mismatch, or if the replica that was to send it has failed. Digests
				// alone give the read no rows to return.
				send = append(send, r.addReplicaLocked(r.full || !r.expectsData()))
				continue
			}
			// A replica that is up can fail every read of a range, because it has lost data there or has a corrupt SSTable.
			if !r.failedForAll() && r.lostSpares {
				return r.endLocked(errNoSpare)
			}
			if !r.isWorthWaiting() {
				return r.endLocked(r.errNotEnough())
			}
		}
		return nextStep{send: send}
	}
}

// replaceDigestsLocked requests data from the replicas that have sent only a digest, after a digest mismatch. A replica
// whose digest is outstanding is asked when that arrives, because its one replicaCall is in use until then.
func (r *partRead) replaceDigestsLocked(send []*replicaCall) []*replicaCall {
	for i := range r.responses {
		if v := &r.responses[i]; v.hasDigest && !v.expectsData {
			send = append(send, r.prepareCallLocked(i, true))
		}
	}
	return send
}

// isWorthWaiting reports whether outstanding requests can change the outcome of a read that has too few replicas for
// its data, and no spare left.
func (r *partRead) isWorthWaiting() bool {
	usable := 0
	waiting, reported := false, false
	for i := range r.responses {
		v := &r.responses[i]
		waiting = waiting || v.waiting
		switch {
		case !v.failed:
			usable++
		case !replica.IsNoResponse(v.reason):
			reported = true
		}
	}
	switch {
	case !waiting || r.failedForAll():
		return false
	case usable >= r.contacts.blockFor:
		return true // a replica whose digest is outstanding can send its data afterwards
	}
	// A refused connection is known before any replica has responded. A timeout at that moment would report no
	// responses, from which drivers conclude that a lower consistency level cannot succeed either.
	return !reported
}

// expectsData reports whether some replica has returned data, or has an outstanding request for data.
func (r *partRead) expectsData() bool {
	for i := range r.responses {
		if v := &r.responses[i]; v.hasData || (v.waiting && v.expectsData) {
			return true
		}
	}
	return false
}

// failedForAll reports whether a replica failed in a way that every other replica would fail too, so that trying a
// spare is pointless. Exceeding the tombstone limit is the only such failure.
func (r *partRead) failedForAll() bool {
	for i := range r.responses {
		if v := &r.responses[i]; v.failed && v.reason == replica.ReasonTombstones {
			return true
		}
	}
	return false
}

// fire runs at the speculative retry threshold and at the deadline.
func (r *partRead) fire() {
	defer r.coord.opts.Panics.Contain("coord")
	var buf [8]*replicaCall
	r.runStep(r.timerFired(buf[:0]))
}

func (r *partRead) timerFired(send []*replicaCall) nextStep {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	switch {
	case r.ended || r.released || len(r.responses) == 0 || now.Before(r.fireAt):
		// The timer was set during an earlier use of this pooled partRead. Between prepare and begin, fireAt and
		// deadline still have their values from that use, and only the lack of responses shows that the read has not
		// started.
		return nextStep{}
	case !now.Before(r.deadline):
		return r.endLocked(r.errNotEnough())
	}

	r.fireAt = r.deadline
	r.watchLocked(now)
	r.late = true
	hasSpare := len(r.responses) < len(r.contacts.nodes)
	if !hasSpare && !r.lostSpares {
		return nextStep{}
	}

	r.coord.stats.Speculative.Add(1)
	r.read.lat.retries.Add(1)
	r.read.request.Trace.Event("Speculating read retry on another replica")
	if !hasSpare {
		return r.endLocked(errNoSpare)
	}

	dataIsHere := false
	for i := range r.responses {
		dataIsHere = dataIsHere || r.responses[i].hasData
	}
	return nextStep{send: append(send, r.addReplicaLocked(r.full || !dataIsHere))}
}

// fail ends the read after a panic.
func (r *partRead) fail(err error) {
	r.mu.Lock()
	n := nextStep{}
	if !r.ended {
		n = r.endLocked(err)
	}
	r.mu.Unlock()
	r.runStep(n)
}

// endLocked completes the read. The caller must release the mutex and pass the returned step to runStep, which notifies
// the owner.
func (r *partRead) endLocked(err error) nextStep {
	assert.That(!r.ended, "coord: partRead ended twice")
	r.ended, r.err = true, err
	if r.timer != nil {
		r.timer.Stop()
	}
	return nextStep{notify: r.read}
}

// errNotEnough returns the error for a read that can no longer get enough responses.
func (r *partRead) errNotEnough() error {
	var received, failed, overloaded int
	e := &helenus.Error{
		Code:        helenus.CodeReadTimeout,
		Consistency: r.read.request.Consistency,
		Required:    r.contacts.blockFor,
	}
	for i := range r.responses {
		v := &r.responses[i]
		switch {
		case v.failed && v.reason == replica.ReasonOutdated:
			// One stale replica outweighs all other failures. The read is then planned again with newer metadata, so
			// the client sees no error from a change of replicas.
			return errOutdated
		case v.failed && v.overloaded:
			overloaded++
			fallthrough
		case v.failed:
			failed++
			e.Failures = append(e.Failures, helenus.Failure{From: r.replicaCalls[i].node.Endpoint, Reason: v.reason})
		case v.hasData || (v.hasDigest && !r.full):
			received++
		}
		e.DataPresent = e.DataPresent || v.hasData
	}

	e.Alive = received
	switch {
	case !replica.AnyReported(e.Failures):
		// Clients do not get the failures of a timeout, but needsSpare looks at them.
		e.Message = fmt.Sprintf("Operation timed out - received only %d responses.", received)
	case overloaded == failed:
		return helenus.Errorf(helenus.CodeOverloaded,
			"Too many requests in flight on the coordinator or on %d of the contacted replicas; try again later",
			overloaded)
	default:
		e.Code = helenus.CodeReadFailure
		e.Message = fmt.Sprintf("Operation failed - received %d responses and %d failures: %s", received, failed,
			replica.FailureText(e.Failures)) + r.sizeDetails()
	}
	return e
}

// sizeDetails returns the message of a replica that has found a row too large, because the reason READ_SIZE names
// neither the limit nor a remedy.
func (r *partRead) sizeDetails() string {
	for i := range r.responses {
		if r.responses[i].reason != replica.ReasonReadSize {
			continue
		}
		if e, ok := errors.AsType[*wire.Error](r.replicaCalls[i].err); ok {
			return ": " + e.Reason
		}
	}
	return ""
}

// beforeLastLoss returns the token up to which a failed part of a scan has at least one more replica than it has as a
// whole. That is just before the last of the positions from which replicas have refused it. ok is false if there is no
// such token within the part.
func (r *partRead) beforeLastLoss() (_ token.Token, ok bool) {
	if r.command.Keys != nil { // only a faulty replica names a position here
		return token.Token{}, false
	}
	var from uint64
	for i := range r.responses {
		if lostErr, ok := errors.AsType[*replica.LostError](r.replicaCalls[i].err); ok {
			from = max(from, lostErr.From)
		}
	}
	// Each cut must leave a smaller part, or the read would never end.
	start, end := &r.command.Start, &r.command.End
	isAfterStart := from > 1 && (start.Open || from-1 > start.Key.Prefix)
	isBeforeEnd := end.Open || from <= end.Key.Prefix
	return token.Token{Prefix: from - 1}, isAfterStart && isBeforeEnd
}

// appendSlow appends the replicas that were asked at the start, and that the part has ended without after the
// speculative retry threshold.
func (r *partRead) appendSlow(slow []*ring.Node) []*ring.Node {
	if !r.late {
		return slow
	}
	for i := range min(r.contacts.blockFor, len(r.responses)) {
		if n := r.contacts.nodes[i]; r.responses[i].waiting && !contains(slow, n.HostID) {
			slow = append(slow, n)
		}
	}
	return slow
}

// rows returns the highest number of live rows that any replica returned.
func (r *partRead) rows() (n int) {
	for i := range r.responses {
		if r.responses[i].hasData {
			n = max(n, r.replicaCalls[i].rows)
		}
	}
	return n
}

// took returns the latency of the slowest replica that responded. Replicas that did not respond are left out, because
// they would raise the speculative retry threshold just when speculation is needed.
func (r *partRead) took() (d time.Duration) {
	for i := range r.responses {
		if v := &r.responses[i]; v.hasData || v.hasDigest {
			d = max(d, r.replicaCalls[i].took)
		}
	}
	return d
}

// tombstones returns the highest number of tombstones that any replica scanned, and the highest number that count
// towards the thresholds.
func (r *partRead) tombstones() (all, withinGrace int) {
	for i := range r.responses {
		if r.responses[i].hasData || r.responses[i].hasDigest {
			n := r.replicaCalls[i].tombstones
			all, withinGrace = max(all, n.Tombstones), max(withinGrace, n.WithinGrace())
		}
	}
	return all, withinGrace
}

// filtered returns the highest number of rows that any replica filtered out.
func (r *partRead) filtered() (n int) {
	for i := range r.responses {
		if r.responses[i].hasData || r.responses[i].hasDigest {
			n = max(n, r.replicaCalls[i].filtered)
		}
	}
	return n
}

// bytes returns the size of the responses.
func (r *partRead) bytes() (n int) {
	for i := range r.responses {
		if r.responses[i].hasData {
			n += len(r.replicaCalls[i].data)
		}
	}
	return n
}

// discard releases a partRead that was not started.
func (r *partRead) discard() {
	r.mu.Lock()
	r.ended, r.released = true, false
	r.mu.Unlock()
	r.free()
}

// free releases a partRead that has ended.
func (r *partRead) free() {
	r.runStep(nextStep{unused: r.release()})
}

func (r *partRead) release() (unused bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	assert.That(!r.released, "coord: partRead released twice")
	r.released = true
	if r.received > 0 {
		r.read.received.Add(-r.received)
		r.received = 0
	}
	if r.charged > 0 {
		r.coord.opts.Memory.Release(r.charged)
		r.charged = 0
	}
	return r.clearLocked()
}

// clearLocked drops the partRead's references once the owner has released it and all calls have completed. It reports
// whether it did so, in which case the partRead can return to the pool.
func (r *partRead) clearLocked() (unused bool) {
	if !r.released || r.openCalls > 0 {
		return false
	}
	for _, s := range r.replicaCalls {
		if cap(s.data) > responseKeepBytes {
			s.data, r.merged.sources = nil, nil // their cells point into the data
		}
		checked.Poison(s.data)
		s.node = nil
		s.data = s.data[:0]
		s.request = replica.ReadRequest{}
		s.call.Request = nil
		s.call.Response = nil
	}
	r.read = nil
	r.command = row.Command{}
	r.key = [1]row.Key{}
	r.merged.read = nil
	r.merged.ps = nil
	r.merged.diff = nil
	return true
}
