package coord

import (
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/checked"
	"helenus/internal/meta"
)

// A slow replica holds no place in the coordinator's window, so something else must bound its work. Otherwise its queue
// would grow until it works only on writes that have timed out, and that it gets again as hints. A replica that lags is
// therefore sent only as many writes as it answers in half of the write timeout, and gets hints for the others.

// backlog tracks this node's writes to one replica. Times are measured with deadlines.now.
type backlog struct {
	mu         checked.Mutex
	unanswered int
	latency    time.Duration // of the write that has ended last
	endedAt    time.Duration
	// progressAt is when the replica has last responded, or has been sent a write after a time without any.
	progressAt time.Duration

	// The responses in the current period and in the previous one. A period lasts half of the write timeout.
	periodAt          time.Duration
	answered, earlier int
}

// replicaCondition is how a replica keeps up with this node's writes. The zero value is a healthy replica.
type replicaCondition struct {
	lag      time.Duration // the latency of its latest write, or the time for which it has not responded
	silence  time.Duration // the time for which it has had writes and has not responded
	isSlow   bool          // the lag is well above the latency that the windows aim at
	isFull   bool          // it is slow, and has as many unanswered writes as it may have
	isSilent bool          // it has not responded for a whole write timeout
}

// backlogMin is how many unanswered writes any replica may have. They show when it has recovered.
const backlogMin = 32

func (b *backlog) condition(now, timeout time.Duration) replicaCondition {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.isIdleLocked(now, timeout) {
		return replicaCondition{}
	}

	c := replicaCondition{lag: b.latency}
	if b.unanswered > 0 || b.progressAt < b.endedAt {
		c.silence = now - b.progressAt
	}
	c.lag = max(c.lag, c.silence)
	c.isSilent = c.silence >= timeout
	c.isSlow = c.lag > timeout*3/8
	if c.isSlow {
		b.advanceLocked(now, timeout)
		c.isFull = b.unanswered >= max(backlogMin, b.answered, b.earlier)
	}
	return c
}

// isIdleLocked reports whether the latest write is too old to say anything about the replica.
func (b *backlog) isIdleLocked(now, timeout time.Duration) bool {
	return b.unanswered == 0 && (b.endedAt == 0 || now-b.endedAt > timeout/4)
}

func (b *backlog) advanceLocked(now, timeout time.Duration) {
	switch age := now - b.periodAt; {
	case age >= timeout:
		b.earlier = 0
	case age >= timeout/2:
		b.earlier = b.answered
	default:
		return
	}
	b.answered = 0
	b.periodAt = now
}

// send counts a write that is about to be sent.
func (b *backlog) send(now, timeout time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.isIdleLocked(now, timeout) {
		b.latency = 0
		b.progressAt = now
	}
	if b.unanswered == 0 && b.progressAt >= b.endedAt { // the time since its last response is no lag
		b.progressAt = now
	}
	b.unanswered++
}

// end counts the outcome of a write.
func (b *backlog) end(now, latency, timeout time.Duration, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.unanswered--
	b.latency = latency
	b.endedAt = now
	if err != nil && !isResponse(wire.KindOf(err)) {
		return
	}
	b.progressAt = now
	b.advanceLocked(now, timeout)
	b.answered++
}

// isResponse reports whether an error of that kind shows that the replica is running.
func isResponse(k wire.Kind) bool { return k != wire.Timeout && k != wire.Unreachable }

func (b *backlog) hasRespondedSince(at time.Duration) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.progressAt > at
}

// backlogs holds the backlog of each replica.
type backlogs struct {
	all atomic.Pointer[map[helenus.HostID]*backlog] // replaced as a whole, never changed
	mu  checked.Mutex                               // for changing all
}

// find returns the backlog of a node, or nil if it has never been sent a write.
func (bs *backlogs) find(id helenus.HostID) *backlog {
	if m := bs.all.Load(); m != nil {
		return (*m)[id]
	}
	return nil
}

// of returns the backlog of a node. When it has to create one, it removes those of former members.
func (bs *backlogs) of(id helenus.HostID, state *meta.State) *backlog {
	if b := bs.find(id); b != nil {
		return b
	}

	bs.mu.Lock()
	defer bs.mu.Unlock()
	next := map[helenus.HostID]*backlog{id: new(backlog)}
	if m := bs.all.Load(); m != nil {
		for known, b := range *m {
			if known == id || state.Node(known) != nil {
				next[known] = b
			}
		}
	}
	bs.all.Store(&next)
	return next[id]
}

// isSlow reports whether a node lags behind with this node's writes.
func (c *Coordinator) isSlow(id helenus.HostID) bool {
	b := c.backlogs.find(id)
	return b != nil && b.condition(c.deadlines.now(), c.timeouts().Write).isSlow
}

// limitCopies applies the bound on unanswered writes to a write that nobody else can see yet. A replica that is at its
// bound is treated as if it were down, unless the consistency level needs it. The result reports whether the level
// needs a replica that does not respond. If that replica is also at its bound, a statement fails without being sent.
func (r *replicatedWrite) limitCopies(timeout time.Duration) (needsSilent bool, err error) {
	c, w := r.coord, r.request
	now := c.deadlines.now()
	near := 0
	for i := range r.copies {
		x := &r.copies[i]
		if !x.alive {
			continue
		}
		x.backlog = c.backlogs.of(x.node.HostID, r.state)
		x.condition = x.backlog.condition(now, timeout)
		x.isNear = x.node.Datacenter == c.opts.Datacenter && x.condition.silence < timeout/2
		if x.isNear {
			near++
		}
	}

	// Without a hint, the replica would never get the write. At ANY a hint must be durable, which is slower than sending.
	mayHint := c.opts.Hints != nil && r.origin.isHinted() && r.level != helenus.Any
	// Overloaded tells the client that nothing was written, which does not hold for a repetition or a batch in the
	// batchlog.
	mayReject := w.isClientWrite() && !w.sent && !w.logged && r.level != helenus.Any
	// If most replicas are slow, the cluster is overloaded. Leaving them all out would hide that from the window.
	spare := near / 2

	for i := range r.copies {
		x := &r.copies[i]
		isLimited := x.condition.isFull && x.node.HostID != c.opts.Self
		switch {
		case !isLimited && !x.condition.isSilent:
		case r.needs(x):
			if x.condition.isSilent && isLimited && mayReject {
				return true, helenus.Errorf(helenus.CodeOverloaded,
					"Replica %s does not respond, and consistency level %s needs it. The write was not sent.",
					r.state.NameOf(x.node.Endpoint), r.level)
			}
			needsSilent = needsSilent || x.condition.isSilent
		case !isLimited || !mayHint:
		case !x.isNear:
			r.leaveOut(x)
		case spare > 0:
			spare--
			r.leaveOut(x)
		}
	}

	for i := range r.copies {
		if x := &r.copies[i]; x.backlog != nil {
			x.backlog.send(now, timeout)
		}
	}
	return needsSilent, nil
}

// needs reports whether the consistency level cannot be reached without a copy.
func (r *replicatedWrite) needs(x *replicaCopy) bool {
	for _, p := range x.parts {
		if r.tallies[p.number].needs(x.node.Datacenter, p.sets) {
			return true
		}
	}
	return false
}

// leaveOut turns a copy that has not been sent into that of a dead replica, for which hintDead stores a hint.
func (r *replicatedWrite) leaveOut(x *replicaCopy) {
	for _, p := range x.parts {
		r.tallies[p.number].noteFailure(x.node.Datacenter, p.sets)
	}
	x.alive = false
	x.backlog = nil
	r.markDown(x)
	r.coord.stats.LeftOut.Add(1)
}

// markDown settles the copy of a replica that is not asked.
func (r *replicatedWrite) markDown(x *replicaCopy) {
	x.settled = true
	x.failed = true
	x.reason = replica.ReasonNodeDown
	r.unsettled--
}
