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
	c        *Coordinator
	x        *replicatedRead // the read that this is a part of; it is notified at the end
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
	g       *partRead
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
	return &partRead{c: c}
}

// prepare resets the state of a pooled partRead and encodes its command. The caller must first set command, contacts,
// verb and bytesMax. If full is set, all replicas are asked for data and none for a digest.
func (g *partRead) prepare(x *replicatedRead, full bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.x = x
	g.full = full
	g.late = false
	g.lostSpares = false
	g.ended = false
	g.released = false
	g.err = nil
	g.dataReplica = -1
	g.encoded = row.AppendCommand(g.encoded[:0], &g.command)
	g.responses = g.responses[:0]
}

// start sends the initial requests. speculateAfter is the delay after which one spare replica is asked as well. A delay
// of zero asks the spare at once, and a negative delay disables speculation.
func (g *partRead) start(timeout, speculateAfter time.Duration) {
	var buf [8]*replicaCall
	g.send(g.begin(buf[:0], timeout, speculateAfter))
}

func (g *partRead) begin(send []*replicaCall, timeout, speculateAfter time.Duration) []*replicaCall {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.began = time.Now()
	g.deadline = g.began.Add(timeout)
	n := min(g.contacts.blockFor, len(g.contacts.nodes))
	spare := len(g.contacts.nodes) > n
	if spare && speculateAfter == 0 {
		n++
	}
	allData := g.full || g.contacts.blockFor == 1 // one response suffices, so a digest would be of no use
	for i := range n {
		send = append(send, g.addReplicaLocked(allData || i == 0))
	}
	g.fireAt = g.deadline
	hasAlternative := spare || g.lostSpares
	if hasAlternative && speculateAfter > 0 && speculateAfter < timeout {
		g.fireAt = g.began.Add(speculateAfter)
	}
	g.watchLocked(g.began)
	return send
}

func (g *partRead) watchLocked(now time.Time) {
	if g.timer == nil {
		g.timer = time.AfterFunc(g.fireAt.Sub(now), g.fire)
		return
	}
	g.timer.Reset(g.fireAt.Sub(now))
}

// addReplicaLocked prepares a request to the next replica in contacts.
func (g *partRead) addReplicaLocked(data bool) *replicaCall {
	i := len(g.responses)
	g.responses = append(g.responses, replicaResponse{})
	if i == len(g.replicaCalls) {
		s := &replicaCall{g: g}
		s.call.Owner = s
		g.replicaCalls = append(g.replicaCalls, s)
	}
	g.replicaCalls[i].node = g.contacts.nodes[i]
	return g.prepareCallLocked(i, data)
}

// prepareCallLocked prepares a request to replica i, which must have none outstanding.
func (g *partRead) prepareCallLocked(i int, data bool) *replicaCall {
	g.responses[i] = replicaResponse{waiting: true, expectsData: data}
	g.openCalls++
	s := g.replicaCalls[i]
	s.err = nil
	s.trace = g.x.r.Trace
	if data {
		s.trace.Sent("Reading data from", s.node.Endpoint)
	} else {
		s.trace.Sent("Reading digest from", s.node.Endpoint)
	}
	// In the first round, the replica that sends data is asked for a digest too. Otherwise its data would be accepted
	// without being compared with the other replicas.
	s.request = replica.ReadRequest{Epoch: g.x.r.State.Epoch, Data: data, Digest: !g.full && g.contacts.blockFor > 1,
		Traced: s.trace != nil, BytesMax: cmp.Or(g.c.opts.ResponseBytes, g.bytesMax), Command: g.encoded,
		AllTombstones: g.x.r.from != nil}
	s.sent = time.Now()
	s.call.Verb = g.verb
	s.call.Request = &s.request
	s.call.Timeout = max(g.deadline.Sub(s.sent), 0) + replica.CallSlack
	return s
}

// send sends the requests. The request to this node is sent last, because it may be served on the calling goroutine,
// and the other replicas should already be working by then. Responses can arrive, and cause further requests on other
// goroutines, before send returns.
func (g *partRead) send(calls []*replicaCall) {
	var local *replicaCall
	for _, s := range calls {
		if s.node.HostID == g.c.opts.Self {
			local = s
			continue
		}
		g.c.opts.Wire.Call(target(s.node), &s.call)
	}
	if local != nil {
		g.c.opts.Wire.Call(target(local.node), &local.call)
	}
}

// CallDone implements wire.CallOwner.
func (s *replicaCall) CallDone(call *wire.Call) {
	g, took := s.g, time.Since(s.sent)
	if m, ok := call.Response.(*replica.ReadResponse); ok && m.Lost != nil {
		call.Err = m.Lost
	}
	// Count a failure as a slow response. Otherwise a node that fails quickly would be ranked as the fastest.
	if call.Err != nil {
		took = max(took, g.c.timeouts().Read)
	}
	if p := g.c.opts.Proximity; p != nil {
		p.Record(s.node.HostID, took)
	}
	if s.trace != nil {
		s.traceResponse(call)
		s.trace = nil
	}
	var buf [8]*replicaCall
	g.runStep(s.note(call, took, buf[:0]))
}

// nextStep is an action that is chosen while partRead.mu is held, but must run after it has been released. At most one
// field is set.
type nextStep struct {
	send   []*replicaCall  // replicas to be asked
	notify *replicatedRead // the read has completed; notify this owner
	unused bool            // return the partRead to the pool
}

// runStep executes a nextStep.
func (g *partRead) runStep(n nextStep) {
	switch {
	case n.unused:
		g.c.partReadPool.Put(g)
	case n.notify != nil:
		n.notify.partEnded(g)
	default:
		g.send(n.send)
	}
}

func (s *replicaCall) note(call *wire.Call, took time.Duration, send []*replicaCall) nextStep {
	g := s.g
	g.mu.Lock()
	defer g.mu.Unlock()
	g.openCalls--
	// The owner reads the responses without the mutex once the read has ended, so a late response must not change them.
	if g.ended {
		return nextStep{unused: g.clearLocked()}
	}
	s.took = took
	claimed := false
	if m, ok := call.Response.(*replica.ReadResponse); ok && call.Err == nil && len(m.Data) > 0 {
		var err error
		if claimed, err = g.claimLocked(m); err != nil {
			return g.endLocked(err)
		}
	}
	s.noteLocked(call, claimed)
	return g.proceedLocked(send)
}

// claimLocked grows the read's Claim by a response, and reports whether the Claim pays for it. After an error the read
// must start again.
func (g *partRead) claimLocked(m *replica.ReadResponse) (claimed bool, err error) {
	x, n := g.x, int64(len(m.Data))
	if n > smallResponseBytes {
		x.lat.rowBytes.Store(n / int64(max(m.Rows, 1)))
	}
	g.received += n
	total := x.received.Add(n)
	if !g.command.Memory.Cover(int(total)) {
		return false, budget.ErrNoMemory
	}
	claimed = g.command.Memory.Covers(total)
	if limit := g.c.opts.Memory; claimed && !x.r.oneByOne && limit != nil && total > limit.Limit() {
		return false, errBatchTooLarge
	}
	return claimed, nil
}

func (s *replicaCall) noteLocked(call *wire.Call, claimed bool) {
	g := s.g
	v := &g.responses[s.index()]
	v.waiting = false
	if call.Err != nil {
		v.failed = true
		v.reason = replica.ReasonOf(call.Err)
		v.overloaded = wire.KindOf(call.Err) == wire.Overloaded
		s.err = call.Err
		g.c.noteStale(v.reason, s.node, g.x.r.State)
		return
	}

	m := call.Response.(*replica.ReadResponse)
	if v.hasDigest = m.HasDigest; v.hasDigest {
		v.digest = m.Digest
	}
	s.more = m.More
	s.rows = m.Rows
	s.tombstones = m.TombstoneCount
	s.filtered = m.Filtered
	if !m.HasData {
		return
	}

	if !claimed && g.c.opts.Memory != nil {
		n := int64(len(m.Data))
		if !g.c.opts.Memory.Charge(n) {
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
	s.data = append(s.data[:0], m.Data...)
}

func (s *replicaCall) index() int {
	for i, other := range s.g.replicaCalls {
		if other == s {
			return i
		}
	}
	return -1
}

// proceedLocked evaluates the responses so far and returns the next step. That is to complete the read, to request data
// after a digest mismatch, to replace a failed replica with a spare, or to keep waiting.
func (g *partRead) proceedLocked(send []*replicaCall) nextStep {
	for {
		if g.full {
			send = g.replaceDigestsLocked(send)
		}
		state, speaker := evaluateResponses(g.responses, g.contacts.blockFor, g.full)
		switch state {
		case agreed:
			g.dataReplica = speaker
			return g.endLocked(nil)
		case differing:
			g.full = true
			g.c.stats.Mismatches.Add(1)
			g.x.r.Trace.Event("Digest mismatch, reading data from all contacted replicas")
			continue
		case tooFew:
			if !g.failedForAll() && len(g.responses) < len(g.contacts.nodes) {
				// The spare must send data after a mismatch, or if the replica that was to send it has failed. Digests
				// alone give the read no rows to return.
				send = append(send, g.addReplicaLocked(g.full || !g.expectsData()))
				continue
			}
			// A replica that is up can fail every read of a range, because it has lost data there or has a corrupt SSTable.
			if !g.failedForAll() && g.lostSpares {
				return g.endLocked(errNoSpare)
			}
			if !g.isWorthWaiting() {
				return g.endLocked(g.errNotEnough())
			}
		}
		return nextStep{send: send}
	}
}

// replaceDigestsLocked requests data from the replicas that have sent only a digest, after a digest mismatch. A replica
// whose digest is outstanding is asked when that arrives, because its one replicaCall is in use until then.
func (g *partRead) replaceDigestsLocked(send []*replicaCall) []*replicaCall {
	for i := range g.responses {
		if v := &g.responses[i]; v.hasDigest && !v.expectsData {
			send = append(send, g.prepareCallLocked(i, true))
		}
	}
	return send
}

// isWorthWaiting reports whether outstanding requests can change the outcome of a read that has too few replicas for
// its data, and no spare left.
func (g *partRead) isWorthWaiting() bool {
	usable := 0
	waiting, reported := false, false
	for i := range g.responses {
		v := &g.responses[i]
		waiting = waiting || v.waiting
		switch {
		case !v.failed:
			usable++
		case !replica.IsNoResponse(v.reason):
			reported = true
		}
	}
	switch {
	case !waiting || g.failedForAll():
		return false
	case usable >= g.contacts.blockFor:
		return true // a replica whose digest is outstanding can send its data afterwards
	}
	// A refused connection is known before any replica has responded. A timeout at that moment would report no
	// responses, from which drivers conclude that a lower consistency level cannot succeed either.
	return !reported
}

// expectsData reports whether some replica has returned data, or has an outstanding request for data.
func (g *partRead) expectsData() bool {
	for i := range g.responses {
		if v := &g.responses[i]; v.hasData || (v.waiting && v.expectsData) {
			return true
		}
	}
	return false
}

// failedForAll reports whether a replica failed in a way that every other replica would fail too, so that trying a
// spare is pointless. Exceeding the tombstone limit is the only such failure.
func (g *partRead) failedForAll() bool {
	for i := range g.responses {
		if v := &g.responses[i]; v.failed && v.reason == replica.ReasonTombstones {
			return true
		}
	}
	return false
}

// fire runs at the speculative retry threshold and at the deadline.
func (g *partRead) fire() {
	defer g.c.opts.Panics.Contain("coord")
	var buf [8]*replicaCall
	g.runStep(g.timerFired(buf[:0]))
}

func (g *partRead) timerFired(send []*replicaCall) nextStep {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	switch {
	case g.ended || g.released || len(g.responses) == 0 || now.Before(g.fireAt):
		// The timer was set during an earlier use of this pooled partRead. Between prepare and begin, fireAt and
		// deadline are still those of that use, and only the lack of responses shows that the read has not started.
		return nextStep{}
	case !now.Before(g.deadline):
		return g.endLocked(g.errNotEnough())
	}

	g.fireAt = g.deadline
	g.watchLocked(now)
	g.late = true
	hasSpare := len(g.responses) < len(g.contacts.nodes)
	if !hasSpare && !g.lostSpares {
		return nextStep{}
	}

	g.c.stats.Speculative.Add(1)
	g.x.lat.retries.Add(1)
	g.x.r.Trace.Event("Speculating read retry on another replica")
	if !hasSpare {
		return g.endLocked(errNoSpare)
	}

	dataIsHere := false
	for i := range g.responses {
		dataIsHere = dataIsHere || g.responses[i].hasData
	}
	return nextStep{send: append(send, g.addReplicaLocked(g.full || !dataIsHere))}
}

// fail ends the read after a panic.
func (g *partRead) fail(err error) {
	g.mu.Lock()
	n := nextStep{}
	if !g.ended {
		n = g.endLocked(err)
	}
	g.mu.Unlock()
	g.runStep(n)
}

// endLocked completes the read. The caller must release the mutex and pass the returned step to runStep, which notifies
// the owner.
func (g *partRead) endLocked(err error) nextStep {
	g.ended, g.err = true, err
	if g.timer != nil {
		g.timer.Stop()
	}
	return nextStep{notify: g.x}
}

// errNotEnough returns the error for a read that can no longer get enough responses.
func (g *partRead) errNotEnough() error {
	var received, failed, overloaded int
	e := &helenus.Error{Code: helenus.CodeReadTimeout, Consistency: g.x.r.Consistency, Required: g.contacts.blockFor}
	for i := range g.responses {
		v := &g.responses[i]
		switch {
		case v.failed && v.reason == replica.ReasonStale:
			// One stale replica outweighs all other failures. The read is then planned again with newer metadata, so
			// the client sees no error from a change of replicas.
			return errStale
		case v.failed && v.overloaded:
			overloaded++
			fallthrough
		case v.failed:
			failed++
			e.Failures = append(e.Failures, helenus.Failure{From: g.replicaCalls[i].node.Endpoint, Reason: v.reason})
		case v.hasData || (v.hasDigest && !g.full):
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
			replica.FailureText(e.Failures)) + g.sizeDetails()
	}
	return e
}

// sizeDetails returns the message of a replica that has found a row too large, because the reason READ_SIZE names
// neither the limit nor a remedy.
func (g *partRead) sizeDetails() string {
	for i := range g.responses {
		if g.responses[i].reason != replica.ReasonReadSize {
			continue
		}
		if e, ok := errors.AsType[*wire.Error](g.replicaCalls[i].err); ok {
			return ": " + e.Reason
		}
	}
	return ""
}

// beforeLastLoss returns the token up to which a failed part of a scan has at least one more replica than it has as a
// whole. That is just before the last of the positions from which replicas have refused it. ok is false if there is no
// such token within the part.
func (g *partRead) beforeLastLoss() (_ token.Token, ok bool) {
	if g.command.Keys != nil { // only a faulty replica names a position here
		return token.Token{}, false
	}
	var from uint64
	for i := range g.responses {
		if lost, ok := errors.AsType[*replica.LostError](g.replicaCalls[i].err); ok {
			from = max(from, lost.From)
		}
	}
	// Each cut must leave a smaller part, or the read would never end.
	start, end := &g.command.Start, &g.command.End
	isAfterStart := from > 1 && (start.Open || from-1 > start.Key.Prefix)
	isBeforeEnd := end.Open || from <= end.Key.Prefix
	return token.Token{Prefix: from - 1}, isAfterStart && isBeforeEnd
}

// appendSlow appends the replicas that were asked at the start, and that the part has ended without after the
// speculative retry threshold.
func (g *partRead) appendSlow(slow []*ring.Node) []*ring.Node {
	if !g.late {
		return slow
	}
	for i := range min(g.contacts.blockFor, len(g.responses)) {
		if n := g.contacts.nodes[i]; g.responses[i].waiting && !contains(slow, n.HostID) {
			slow = append(slow, n)
		}
	}
	return slow
}

// rows returns the highest number of live rows that any replica returned.
func (g *partRead) rows() (n int) {
	for i := range g.responses {
		if g.responses[i].hasData {
			n = max(n, g.replicaCalls[i].rows)
		}
	}
	return n
}

// took returns the latency of the slowest replica that responded. Replicas that did not respond are left out, because
// they would raise the speculative retry threshold just when speculation is needed.
func (g *partRead) took() (d time.Duration) {
	for i := range g.responses {
		if v := &g.responses[i]; v.hasData || v.hasDigest {
			d = max(d, g.replicaCalls[i].took)
		}
	}
	return d
}

// tombstones returns the highest numbers of tombstones that any replica scanned: of all, and of those that count
// towards the thresholds.
func (g *partRead) tombstones() (all, withinGrace int) {
	for i := range g.responses {
		if g.responses[i].hasData || g.responses[i].hasDigest {
			n := g.replicaCalls[i].tombstones
			all, withinGrace = max(all, n.Tombstones), max(withinGrace, n.WithinGrace())
		}
	}
	return all, withinGrace
}

// filtered returns the highest number of rows that any replica filtered out.
func (g *partRead) filtered() (n int) {
	for i := range g.responses {
		if g.responses[i].hasData || g.responses[i].hasDigest {
			n = max(n, g.replicaCalls[i].filtered)
		}
	}
	return n
}

// bytes returns the size of the responses.
func (g *partRead) bytes() (n int) {
	for i := range g.responses {
		if g.responses[i].hasData {
			n += len(g.replicaCalls[i].data)
		}
	}
	return n
}

// discard releases a partRead that was not started.
func (g *partRead) discard() {
	g.mu.Lock()
	g.ended, g.released = true, false
	g.mu.Unlock()
	g.free()
}

// free releases a partRead that has ended.
func (g *partRead) free() {
	g.runStep(nextStep{unused: g.release()})
}

func (g *partRead) release() (unused bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	assert.That(!g.released, "coord: partRead released twice")
	g.released = true
	if g.received > 0 {
		g.x.received.Add(-g.received)
		g.received = 0
	}
	if g.charged > 0 {
		g.c.opts.Memory.Release(g.charged)
		g.charged = 0
	}
	return g.clearLocked()
}

// clearLocked drops the partRead's references once the owner has released it and all calls have completed. It reports
// whether it did so, in which case the partRead can return to the pool.
func (g *partRead) clearLocked() (unused bool) {
	if !g.released || g.openCalls > 0 {
		return false
	}
	for _, s := range g.replicaCalls {
		if cap(s.data) > responseKeepBytes {
			s.data, g.merged.sources = nil, nil // their cells point into the data
		}
		checked.Poison(s.data)
		s.node = nil
		s.data = s.data[:0]
		s.request = replica.ReadRequest{}
		s.call.Request = nil
		s.call.Response = nil
	}
	g.x = nil
	g.command = row.Command{}
	g.key = [1]row.Key{}
	g.merged.x = nil
	g.merged.ps = nil
	g.merged.diff = nil
	return true
}
