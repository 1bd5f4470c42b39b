package lwt

import (
	"slices"
	"time"

	"helenus/agent/network/wire"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/ring"
)

// partitionQueues serialize this node's conditional writes per partition, since concurrent Paxos rounds would only
// invalidate each other. If other nodes have recently competed for the partition, this node also acquires an advisory
// lease on the partition (see VerbLease). It runs several queued statements under one lease.
type partitionQueues struct {
	mu checked.Mutex // guards the fields below, and busy and waiting of each queue
	of map[string]*partitionQueue
}

// partitionQueue is the queue of one partition. Only the statement that is running may use
// contendedUntil and lease.
type partitionQueue struct {
	name           string // table id and key
	busy           bool
	waiting        []chan struct{}
	contendedUntil time.Time // until this time, statements acquire the lease before they start a round
	lease          *lease    // the lease, or nil if this node does not hold it
}

const (
	partitionQueuesMax   = 1024                   // idle queues are evicted once there are this many
	contentionRemembered = 2 * time.Second        // how long leases are used after contention
	leaseHoldMax         = 50 * time.Millisecond  // how long a node may keep its lease for further statements
	leaseTimeout         = 500 * time.Millisecond // after this a lease is revoked even if it was not released
	// leaseWaitMax is how long a statement waits for a lease before it runs without one.
	leaseWaitMax = time.Second
)

// enter blocks until the partition is free. It returns nil if that has not happened by end, and reports
// whether it has waited.
func (l *partitionQueues) enter(name string, end time.Time) (_ *partitionQueue, waited bool) {
	l.mu.Lock()
	at := l.findLocked(name)
	if !at.busy {
		at.busy = true
		l.mu.Unlock()
		return at, false
	}
	ready := make(chan struct{})
	at.waiting = append(at.waiting, ready)
	l.mu.Unlock()
	timer := time.NewTimer(time.Until(end))
	defer timer.Stop()
	select {
	case <-ready:
		return at, true
	case <-timer.C:
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.Index(at.waiting, ready)
	if i < 0 {
		return at, true // it was granted just as the timer fired
	}
	at.waiting = slices.Delete(at.waiting, i, i+1)
	return nil, true
}

func (l *partitionQueues) findLocked(name string) *partitionQueue {
	if at := l.of[name]; at != nil {
		return at
	}
	if len(l.of) >= partitionQueuesMax {
		now := time.Now()
		for name, at := range l.of {
			if !at.busy && now.After(at.contendedUntil) {
				delete(l.of, name)
			}
		}
	}
	if l.of == nil {
		l.of = make(map[string]*partitionQueue)
	}
	at := &partitionQueue{name: name}
	l.of[name] = at
	return at
}

// leave lets the next queued statement run. If this node holds the partition's lease, and either no statement is
// waiting or the lease has been held for leaseHoldMax, leave returns the lease, and the caller must release it.
func (l *partitionQueues) leave(at *partitionQueue) (over *lease) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if t := at.lease; t != nil && (len(at.waiting) == 0 || time.Since(t.began) > leaseHoldMax) {
		over, at.lease = t, nil
	}
	if len(at.waiting) > 0 {
		close(at.waiting[0])
		at.waiting = at.waiting[1:]
		return over
	}
	at.busy, at.waiting = false, nil
	if !time.Now().Before(at.contendedUntil) {
		delete(l.of, at.name)
	}
	return over
}

// lease is a partition lease (see VerbLease) that this node holds or has requested.
type lease struct {
	to       *ring.Node
	began    time.Time
	request  LeaseRequest
	response LeaseResponse
	call     wire.Call
	done     chan error
}

// CallDone implements wire.CallOwner.
func (t *lease) CallDone(c *wire.Call) {
	if c.Err == nil && c.Response != nil {
		t.response = *c.Response.(*LeaseResponse)
	}
	t.done <- c.Err
}

// acquireLease acquires the partition's lease (see VerbLease) if the partition was recently contended. If that fails,
// the statement runs anyway, because the lease only reduces contention and is not needed for safety.
func (r *paxosRun) acquireLease() {
	l := r.queue
	// Do not wait if this statement has proposals with an unknown outcome. Replicas remember only the last few rounds
	// (paxos.Past), so after a wait it might be impossible to learn whether those proposals took effect.
	if l.lease != nil || r.participants.onlyOne || !time.Now().Before(l.contendedUntil) || len(r.unsureRounds) > 0 {
		return
	}
	const id = len(schema.TableID{})
	t := &lease{
		to:      r.participants.first,
		done:    make(chan error, 1),
		request: LeaseRequest{Table: schema.TableID([]byte(l.name[:id])), Key: []byte(l.name[id:])},
	}
	wait := min(leaseWaitMax, time.Until(r.giveUp))
	t.call = wire.Call{Verb: VerbLease, Request: &t.request, Timeout: max(wait, time.Millisecond), Owner: t}
	r.trace.Event("Waiting for other coordinators of the contended partition")
	r.c.cluster.Call(t.to, &t.call)
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case err := <-t.done:
		if err != nil {
			l.contendedUntil = time.Time{}
			return
		}
	case <-timer.C:
		l.contendedUntil = time.Time{}
		return
	}
	t.began, l.lease = time.Now(), t
	if t.response.Waited {
		l.contendedUntil = t.began.Add(contentionRemembered)
	}
}

// releaseLease releases a lease without waiting for the response. t may be nil.
func (c *Proposer) releaseLease(t *lease) {
	if t == nil {
		return
	}
	end := &lease{done: make(chan error, 1), request: t.request}
	end.request.Release = true
	end.call = wire.Call{Verb: VerbLease, Request: &end.request, Timeout: leaseWaitMax, Owner: end}
	c.cluster.Call(t.to, &end.call)
}
