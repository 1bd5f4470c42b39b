package lwt

import (
	"fmt"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
)

// VerbLease acquires or releases a lease.
//
// A lease is an advisory lock on a contended partition, granted by its first replica. While a coordinator holds it, the
// others wait instead of invalidating each other's Paxos rounds. Safety never depends on it.
const VerbLease wire.VerbID = 101

// LeaseRequest acquires or releases the sender's lease for a partition. The response to an acquisition is sent when the
// lease is granted.
type LeaseRequest struct {
	Action LeaseAction
	Table  schema.TableID
	Key    []byte
}

// LeaseAction is what a LeaseRequest asks for.
type LeaseAction uint8

// The actions of a LeaseRequest.
const (
	LeaseAcquire LeaseAction = iota
	LeaseRelease
	LeaseProbe // only asks for a response
)

// AppendTo implements wire.Message.
func (r *LeaseRequest) AppendTo(dst []byte) []byte {
	dst = append(dst, byte(r.Action))
	dst = append(dst, r.Table[:]...)
	return append(dst, r.Key...)
}

// Decode implements wire.Message.
func (r *LeaseRequest) Decode(b []byte) error {
	if len(b) <= 1+len(r.Table) || LeaseAction(b[0]) > LeaseProbe {
		return fmt.Errorf("lwt: cannot decode lease request (%d bytes)", len(b))
	}
	*r = LeaseRequest{Action: LeaseAction(b[0]), Table: schema.TableID(b[1:]), Key: b[1+len(r.Table):]}
	return nil
}

// LeaseResponse grants a lease.
type LeaseResponse struct{ Waited bool } // another node held it first

// AppendTo implements wire.Message.
func (r *LeaseResponse) AppendTo(dst []byte) []byte {
	if r.Waited {
		return append(dst, 1)
	}
	return append(dst, 0)
}

// Decode implements wire.Message.
func (r *LeaseResponse) Decode(b []byte) error {
	if len(b) != 1 || b[0] > 1 {
		return fmt.Errorf("lwt: cannot decode lease response (%d bytes)", len(b))
	}
	r.Waited = b[0] == 1
	return nil
}

// leaseTable grants the leases that VerbLease describes. It has a queue of waiting coordinators for
// each contended partition whose first replica is this node.
type leaseTable struct {
	mu checked.Mutex // guards the fields below
	of map[string]*leaseQueue
}

// leaseQueue holds the current holder of a partition's lease, and the requests that wait for it.
type leaseQueue struct {
	holder  helenus.HostID
	number  int // counts the leases, so that the timer of an old one cannot revoke a new one
	waiting []*wire.Request
	timer   *time.Timer // revokes the lease if the holder does not release it
}

// leaseWaitersMax limits how many nodes wait for one partition.
const leaseWaitersMax = 256

func (t *leaseTable) handle(q *wire.Request) {
	m := q.Message.(*LeaseRequest)
	name := string(m.Table[:]) + string(m.Key)
	from := q.From
	if action := m.Action; action != LeaseAcquire {
		q.Reply(&LeaseResponse{})
		if action == LeaseRelease {
			t.release(name, func(l *leaseQueue) bool { return l.holder == from })
		}
		return
	}

	t.mu.Lock()
	if l := t.of[name]; l != nil {
		full := len(l.waiting) == leaseWaitersMax
		if !full {
			l.waiting = append(l.waiting, q)
		}
		t.mu.Unlock()
		if full {
			q.Fail(helenus.Errorf(helenus.CodeOverloaded,
				"too much contention: %d nodes are already waiting for this partition", leaseWaitersMax))
		}
		return
	}

	if t.of == nil {
		t.of = make(map[string]*leaseQueue)
	}
	l := &leaseQueue{}
	t.of[name] = l
	t.beginLocked(name, l, from)
	t.mu.Unlock()
	q.Reply(&LeaseResponse{})
}

// beginLocked gives the lease to a node.
func (t *leaseTable) beginLocked(name string, l *leaseQueue, to helenus.HostID) {
	l.holder, l.number = to, l.number+1
	number := l.number
	l.timer = time.AfterFunc(leaseTimeout, func() {
		t.release(name, func(now *leaseQueue) bool { return now == l && now.number == number })
	})
}

// release ends the lease on a partition and grants it to the next waiter. A call may arrive after the lease has already
// passed to another coordinator. release therefore does nothing unless shouldEnd returns true for the current lease.
func (t *leaseTable) release(name string, shouldEnd func(*leaseQueue) bool) {
	var expired []*wire.Request
	var next *wire.Request

	t.mu.Lock()
	l := t.of[name]
	if l == nil || !shouldEnd(l) {
		t.mu.Unlock()
		return
	}

	l.timer.Stop()
	for next == nil && len(l.waiting) > 0 {
		q := l.waiting[0]
		l.waiting = l.waiting[1:]
		if q.Expired() {
			expired = append(expired, q)
		} else {
			next = q
		}
	}
	if next == nil {
		delete(t.of, name)
	} else {
		t.beginLocked(name, l, next.From)
	}
	t.mu.Unlock()

	for _, q := range expired {
		q.Drop()
	}
	if next != nil {
		next.Reply(&LeaseResponse{Waited: true})
	}
}
