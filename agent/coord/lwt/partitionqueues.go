package lwt

import (
	"context"
	"errors"
	"slices"
	"time"

	"helenus"
	"helenus/agent/admission"
	"helenus/agent/network/wire"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/ring"
)

// partitionQueues serialize this node's statements that need a round, per partition, since concurrent Paxos rounds
// would only invalidate each other. If other nodes have recently competed for the partition, this node also acquires an
// advisory lease on the partition (see VerbLease). It runs several queued statements under one lease.
type partitionQueues struct {
	mu checked.Mutex // guards the fields below, and busy and waiting of each queue
	of map[string]*partitionQueue
}

// partitionQueue is the queue of one partition. Only the statement that is running may use
// contendedUntil, lease and the silent replicas.
type partitionQueue struct {
	name           string // table id and key
	busy           bool
	waiting        []chan struct{}
	contendedUntil time.Time // until this time, statements acquire the lease before they start a round
	lease          *lease    // the lease, or nil if this node does not hold it

	silent      []helenus.HostID // the replicas that have not responded to a request for the lease
	silentUntil time.Time        // when they are asked again
}

const (
	partitionQueuesMax   = 1024                   // idle queues are evicted once there are this many
	contentionRemembered = 2 * time.Second        // how long leases are used after contention
	leaseHoldMax         = 50 * time.Millisecond  // how long a node may keep its lease for further statements
	leaseTimeout         = 500 * time.Millisecond // after this a lease is revoked even if it was not released
	// leaseWaitMax is how long a statement waits for a lease before it runs without one.
	leaseWaitMax = time.Second
	// A statement that has waited leaseProbeAfter checks that the grantor still responds, and asks the next replica if
	// it does not within leaseProbeTimeout. Together they must leave time for rounds within cas_contention_timeout.
	leaseProbeAfter   = 100 * time.Millisecond
	leaseProbeTimeout = 250 * time.Millisecond
)

// enterQueue waits until this node runs no other round of the partition. Unless it fails, leaveQueue must be called.
func (r *paxosRun) enterQueue() (waited bool, err error) {
	r.queue, waited = r.proposer.partitionQueues.enter(partitionName(r.command), r.giveUp, r.place)
	if r.queue == nil {
		return waited, r.errTimeout()
	}
	return waited, nil
}

func (r *paxosRun) leaveQueue() { r.proposer.releaseLease(r.proposer.partitionQueues.leave(r.queue)) }

// enter blocks until the partition is free. It returns nil if that has not happened by end, and reports
// whether it has waited.
func (q *partitionQueues) enter(name string, end time.Time, place *admission.Place) (_ *partitionQueue, waited bool) {
	q.mu.Lock()
	at := q.findLocked(name)
	if !at.busy {
		at.busy = true
		q.mu.Unlock()
		return at, false
	}
	ready := make(chan struct{})
	at.waiting = append(at.waiting, ready)
	q.mu.Unlock()

	place.Suspend()
	defer place.Resume()
	timer := time.NewTimer(time.Until(end))
	defer timer.Stop()
	select {
	case <-ready:
		return at, true
	case <-timer.C:
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(at.waiting, ready)
	if i < 0 {
		return at, true // it was granted just as the timer fired
	}
	at.waiting = slices.Delete(at.waiting, i, i+1)
	return nil, true
}

func (q *partitionQueues) findLocked(name string) *partitionQueue {
	if at := q.of[name]; at != nil {
		return at
	}
	if len(q.of) >= partitionQueuesMax {
		now := time.Now()
		for name, at := range q.of {
			if !at.busy && now.After(at.contendedUntil) {
				delete(q.of, name)
			}
		}
	}
	if q.of == nil {
		q.of = make(map[string]*partitionQueue)
	}
	at := &partitionQueue{name: name}
	q.of[name] = at
	return at
}

// leave lets the next queued statement run. If this node holds the partition's lease, and either no statement is
// waiting or the lease has been held for leaseHoldMax, leave returns the lease, and the caller must release it.
func (q *partitionQueues) leave(at *partitionQueue) (over *lease) {
	q.mu.Lock()
	defer q.mu.Unlock()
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
		delete(q.of, at.name)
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
func (l *lease) CallDone(c *wire.Call) {
	if c.Err == nil && c.Response != nil {
		l.response = *c.Response.(*LeaseResponse)
	}
	l.done <- c.Err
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

	if time.Now().After(l.silentUntil) {
		l.silent = nil
	}

	r.trace.Event("Waiting for other coordinators of the contended partition")
	r.place.Suspend()
	defer r.place.Resume()
	end := time.Now().Add(min(leaseWaitMax, time.Until(r.giveUp)))
	for to := r.participants.grantor(l.silent); to != nil; to = r.participants.grantor(l.silent) {
		t := r.proposer.sendLease(to, l.leaseRequest(LeaseAcquire), time.Until(end))
		err := r.awaitLease(t, end)
		if errors.Is(err, errSilentGrantor) {
			l.silent = append(l.silent, to.HostID)
			l.silentUntil = time.Now().Add(contentionRemembered)
			continue
		}
		if err != nil {
			break
		}

		t.began = time.Now()
		l.lease = t
		if t.response.Waited {
			l.contendedUntil = t.began.Add(contentionRemembered)
		}
		return
	}

	l.contendedUntil = time.Time{}
}

var errSilentGrantor = errors.New("lwt: the grantor of a lease does not respond")

// awaitLease waits until a lease is granted. A busy partition looks like a grantor that has stopped, so it sends probes
// meanwhile. Otherwise every statement would spend its whole timeout here until the grantor is marked down.
func (r *paxosRun) awaitLease(t *lease, end time.Time) error {
	timer := time.NewTimer(min(leaseProbeAfter, time.Until(end)))
	defer timer.Stop()
	var probed chan error // nil unless a probe is outstanding
	for {
		select {
		case err := <-t.done:
			return err
		case err := <-probed:
			if err != nil {
				return errSilentGrantor
			}
			probed = nil
			timer.Reset(min(leaseProbeAfter, time.Until(end)))
		case <-timer.C:
			if !time.Now().Before(end) {
				return context.DeadlineExceeded
			}
			if probed != nil {
				return errSilentGrantor
			}
			probed = r.proposer.sendLease(t.to, r.queue.leaseRequest(LeaseProbe), leaseProbeTimeout).done
			timer.Reset(min(leaseProbeTimeout, time.Until(end)))
		}
	}
}

func (q *partitionQueue) leaseRequest(action LeaseAction) LeaseRequest {
	const id = len(schema.TableID{})
	return LeaseRequest{Action: action, Table: schema.TableID([]byte(q.name[:id])), Key: []byte(q.name[id:])}
}

// sendLease sends a request to a grantor. The result's channel receives the outcome.
func (pr *Proposer) sendLease(to *ring.Node, request LeaseRequest, timeout time.Duration) *lease {
	t := &lease{to: to, request: request, done: make(chan error, 1)}
	t.call = wire.Call{Verb: VerbLease, Request: &t.request, Timeout: max(timeout, time.Millisecond), Owner: t}
	pr.cluster.Call(to, &t.call)
	return t
}

// releaseLease releases a lease without waiting for the response. t may be nil.
func (pr *Proposer) releaseLease(t *lease) {
	if t == nil {
		return
	}
	request := t.request
	request.Action = LeaseRelease
	pr.sendLease(t.to, request, leaseWaitMax)
}
