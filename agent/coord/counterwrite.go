package coord

import (
	"errors"
	"slices"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/store/row"
)

// Counter updates are not idempotent, so they take a different path than other writes. The coordinator sends the delta
// to one replica of the partition, the leader. A counter consists of one shard per node that has led an update. The
// leader adds the delta to its own shard, makes the result durable, and replicates the shard's new value as a normal,
// idempotent write. The coordinator resends a delta only if the leader reports that it did nothing, or to the table's
// next generation after a TRUNCATE, so no generation counts a delta twice.

// counterWrite is a counter update that is being sent to the leaders of its partitions.
type counterWrite struct {
	coord *Coordinator
	write *Write
	end   time.Time

	mu   checked.Mutex // guards the fields below
	left int           // partitions that are not done
	err  error         // the first error
}

// counterPartition is one partition of a counterWrite.
type counterPartition struct {
	op      *counterWrite
	state   *meta.State
	target  Target
	leader  *ring.Node
	refused []*ring.Node // earlier leaders that had no space for the delta
	request CountRequest
	call    wire.Call
	counted bool // a remote leader has applied the delta in the generation that request names
}

// writeCounters sends the deltas to the leaders. The caller has checked that enough replicas are alive.
func (c *Coordinator) writeCounters(w *Write) {
	op := &counterWrite{coord: c, write: w, left: len(w.Targets), end: time.Now().Add(c.timeouts().Counter)}
	parts := make([]counterPartition, len(w.Targets))
	m := row.ReadMutation(w.Mutation)
	for i := range parts {
		update, ok := m.Next()
		if !ok {
			w.Err = helenus.Errorf(helenus.CodeServer, "coord: mutation has %d updates for %d partitions: %v", i,
				len(parts), m.Err())
			w.finish(c)
			return
		}
		parts[i] = counterPartition{
			op:      op,
			state:   w.State,
			target:  w.Targets[i],
			leader:  c.leader(&w.Targets[i]),
			request: CountRequest{Level: w.Consistency, Mutation: row.AppendMutation(nil, update)},
		}
	}
	c.watchCounters(w, parts)
	for i := range parts {
		parts[i].start()
	}
}

// start sends the delta to p.leader, which is nil if no replica is alive.
func (p *counterPartition) start() {
	c := p.op.coord
	left := time.Until(p.op.end)
	if p.leader == nil || left <= 0 {
		p.done(replica.WriteTimeout(p.request.Level, helenus.WriteCounter, 0,
			ring.BlockFor(p.request.Level, p.target.placement.Strategy, c.opts.Datacenter)))
		return
	}
	p.request.Epoch = p.state.Epoch
	p.op.write.Trace.Event("Sending counter update to leader " + p.leader.Endpoint.Addr().String())
	if p.leader.HostID == c.opts.Self {
		l := &ledCounterWrite{coord: c, done: p.done}
		l.start(p.state, &p.request, p.op.end)
		return
	}
	p.call = wire.Call{Verb: VerbCount, Request: &p.request, Timeout: left, Owner: p}
	c.opts.Wire.Call(target(p.leader), &p.call)
}

// candidates returns the replicas that may lead. One that has refused is replaced only within its datacenter, against
// which a leader evaluates the consistency level.
func (p *counterPartition) candidates() *Target {
	if len(p.refused) == 0 {
		return &p.target
	}

	isExcluded := func(n *ring.Node) bool {
		return n.Datacenter != p.refused[0].Datacenter ||
			slices.ContainsFunc(p.refused, func(other *ring.Node) bool { return other.HostID == n.HostID })
	}
	return &Target{replicas: slices.DeleteFunc(slices.Clone(p.target.replicas), isExcluded)}
}

// leader chooses the replica that applies a counter update: this node if it is a replica, and otherwise the nearest
// live replica. It returns nil if no replica is alive.
//
// A failed update cannot be retried, so a replica that is starting, stopping or out of disk space is chosen only as a
// last resort (CASSANDRA-13043). Replicas that are still streaming the partition are not in t.replicas.
func (c *Coordinator) leader(t *Target) *ring.Node {
	for _, n := range t.replicas {
		if n.HostID == c.opts.Self && c.healthy(n) {
			return n
		}
	}
	live := slices.DeleteFunc(slices.Clone(t.replicas), func(n *ring.Node) bool { return !c.alive(n) })
	if len(live) == 0 {
		return nil
	}
	// The leader evaluates a level such as LOCAL_QUORUM against its own datacenter, which should be the client's. The
	// order has this datacenter's replicas first, even unhealthy ones.
	c.sortByProximity(live)
	return live[0]
}

// CallDone implements wire.CallOwner.
func (p *counterPartition) CallDone(call *wire.Call) {
	if call.Err != nil {
		p.done(call.Err)
		return
	}
	p.counted = true
	if codedErr := call.Response.(*CountResponse).Err; codedErr != nil {
		p.done(codedErr)
		return
	}
	p.done(nil)
}

// done completes the update of this partition. If the leader did nothing because the replicas have changed, the table
// has been truncated or its disk is full, it retries with a new leader instead.
func (p *counterPartition) done(err error) {
	op, c := p.op, p.op.coord
	if c.isOutdated(err) {
		c.noteOutdated(replica.ReasonOutdated, p.leader, p.state)
		c.whenNewerState(p.state, c.deadlines.now()+time.Until(op.end), p.retryAt)
		return
	}

	// Gossip takes some seconds to tell that a replica has become full.
	if err != nil && replica.ReasonOf(err) == replica.ReasonCannotLead {
		p.refused = append(p.refused, p.leader)
		if next := c.leader(p.candidates()); next != nil {
			p.leader = next
			p.start()
			return
		}
		err = replica.Failed(replica.ReasonDiskFull, "%s", err.Error())
	}

	op.mu.Lock()
	if err != nil && op.err == nil {
		op.err = p.clientError(err)
	}
	op.left--
	left := op.left
	op.mu.Unlock()
	assert.That(left >= 0, "coord: a partition of a counter update has completed twice")

	if left == 0 {
		op.write.Err = op.err
		op.write.finish(c)
	}
}

// retryAt chooses another leader using the newer metadata s. s is nil if no newer metadata arrived in time.
func (p *counterPartition) retryAt(s *meta.State) {
	if s == nil {
		p.done(errNoResponse)
		return
	}
	// s may still be older than the leader's metadata. Another leader that lags too would count the delta a second time
	// in the old generation.
	if p.counted && !hasRetired(s, p.request.Mutation) {
		p.state = s
		p.done(errOutdated)
		return
	}
	p.counted = false
	mutation, err := toSuccessors(s, p.state, p.request.Mutation)
	if err != nil {
		p.done(err)
		return
	}
	p.state, p.request.Mutation = s, mutation
	if err := p.op.coord.locate(s, p.request.Level, &p.target); err != nil {
		p.done(err)
		return
	}
	p.leader = p.op.coord.leader(p.candidates())
	p.start()
}

// clientError returns the client's error for a failure of the leader.
func (p *counterPartition) clientError(err error) error {
	blockFor := ring.BlockFor(p.request.Level, p.target.placement.Strategy, p.op.coord.opts.Datacenter)
	switch kind := wire.KindOf(err); {
	case errors.Is(err, replica.ErrTooLate), kind == wire.Timeout, kind == wire.Unreachable:
		return replica.WriteTimeout(p.request.Level, helenus.WriteCounter, 0, blockFor)
	case len(p.op.write.Targets) > 1 && invitesRetry(err):
		// Other partitions of the batch may have been applied, so the client must not get an error that says that
		// nothing was written.
		return replica.WriteTimeout(p.request.Level, helenus.WriteCounter, 0, blockFor)
	case kind == wire.Overloaded:
		return helenus.Errorf(helenus.CodeOverloaded, "The leader replica for this counter update is overloaded: %s",
			cause(err))
	case kind == 0 && isForClient(err) && replica.ReasonOf(err) == replica.ReasonUnknown:
		return err
	}
	return writeFailure(p.request.Level, helenus.WriteCounter, 0, blockFor,
		[]helenus.Failure{{From: p.leader.Endpoint, Reason: replica.ReasonOf(err)}})
}

// invitesRetry reports whether err would tell the client that nothing was written. Drivers retry such requests
// automatically.
func invitesRetry(err error) bool {
	codedErr, ok := errors.AsType[*helenus.Error](err)
	return wire.KindOf(err) == wire.Overloaded ||
		(ok && (codedErr.Code == helenus.CodeUnavailable || codedErr.Code == helenus.CodeOverloaded))
}

// ledCounterWrite is a counter update for which this node is the leader.
type ledCounterWrite struct {
	coord *Coordinator
	level helenus.Consistency
	done  func(error) // called once
	count replica.Count
	write Write
	to    [1]Target
}

// leadCounterWrite handles a CountRequest.
func (c *Coordinator) leadCounterWrite(q *wire.Request) {
	c.opts.Replica.AtEpoch(q.Message.(*CountRequest).Epoch, q, func(q *wire.Request) {
		l := &ledCounterWrite{coord: c}
		l.done = func(err error) {
			var codedErr *helenus.Error
			// Once the delta has been applied, the request must not fail, because the coordinator takes a failure to
			// mean that nothing was done. A replication error is therefore returned inside a successful response.
			if l.write.origin == fromCounterLeader && err != nil {
				if !errors.As(err, &codedErr) {
					codedErr = helenus.Errorf(helenus.CodeServer, "%s", err.Error())
				}
				err = nil
			}
			if errors.Is(err, replica.ErrTooLate) {
				q.Drop()
			} else if err != nil {
				q.Fail(replica.ForPeer(err))
			} else {
				q.Reply(&CountResponse{Err: codedErr})
			}
		}
		l.start(c.opts.States.State(), q.Message.(*CountRequest), q.Deadline())
	})
}

// start applies the delta to this node's shards. state must be at least as new as the request's epoch.
func (l *ledCounterWrite) start(state *meta.State, r *CountRequest, deadline time.Time) {
	l.level = r.Level
	l.count = replica.Count{
		Planned:  r.Epoch,
		State:    state,
		Mutation: r.Mutation,
		Self:     l.coord.opts.Self,
		Now:      l.coord.opts.Clock.Now(),
		Deadline: deadline,
		Owner:    l,
	}
	l.coord.opts.Replica.Count(&l.count)
}

// CountDone implements replica.CountOwner. The new shards are now durable on this node, so it sends them to the other
// replicas.
func (l *ledCounterWrite) CountDone(count *replica.Count) {
	if count.Err != nil {
		l.done(count.Err)
		return
	}
	l.to[0] = Target{Keyspace: count.Table().Keyspace, Key: count.Key()}
	l.write = Write{
		Mutation:    count.Counted,
		State:       count.State,
		Targets:     l.to[:],
		Consistency: l.level,
		Type:        helenus.WriteCounter,
		Done:        l,
		origin:      fromCounterLeader,
		began:       l.coord.deadlines.now(),
	}
	l.coord.startWrite(&l.write)
}

// WriteDone implements WriteOwner.
func (l *ledCounterWrite) WriteDone(w *Write) { l.done(w.Err) }
