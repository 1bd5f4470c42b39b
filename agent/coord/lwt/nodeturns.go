package lwt

import (
	"fmt"
	"sync"
	"time"

	"helenus"
	"helenus/agent/wire"
	"helenus/internal/cql/schema"
)

// VerbTurn acquires or releases a node turn; see docs/format/paxos.md.
//
// A turn is an advisory lease on a contended partition, granted by its first replica. While a coordinator holds it, the
// others wait instead of invalidating each other's Paxos rounds. Safety never depends on it.
const VerbTurn wire.VerbID = 101

// TurnRequest acquires or releases the sender's turn for a partition. The response to an acquisition is sent when the
// turn is granted.
type TurnRequest struct {
	End   bool // release the turn
	Table schema.TableID
	Key   []byte
}

// AppendTo implements wire.Message.
func (m *TurnRequest) AppendTo(dst []byte) []byte {
	end := byte(0)
	if m.End {
		end = 1
	}
	return append(append(append(dst, end), m.Table[:]...), m.Key...)
}

// Decode implements wire.Message.
func (m *TurnRequest) Decode(b []byte) error {
	if len(b) <= 1+len(m.Table) || b[0] > 1 {
		return fmt.Errorf("lwt: a request for a turn cannot be read (%d bytes)", len(b))
	}
	*m = TurnRequest{End: b[0] == 1, Table: schema.TableID(b[1:]), Key: b[1+len(m.Table):]}
	return nil
}

// TurnResponse grants a turn.
type TurnResponse struct{ Waited bool } // another node held it first

// AppendTo implements wire.Message.
func (m *TurnResponse) AppendTo(dst []byte) []byte {
	if m.Waited {
		return append(dst, 1)
	}
	return append(dst, 0)
}

// Decode implements wire.Message.
func (m *TurnResponse) Decode(b []byte) error {
	if len(b) != 1 || b[0] > 1 {
		return fmt.Errorf("lwt: the answer to a request for a turn cannot be read (%d bytes)", len(b))
	}
	m.Waited = b[0] == 1
	return nil
}

// nodeTurns is the granting side of turns, the advisory leases that VerbTurn describes. It has a queue of waiting
// coordinators for each contended partition whose first replica is this node.
type nodeTurns struct {
	mu sync.Mutex // guards the fields below
	of map[string]*nodeTurnQueue
}

// nodeTurnQueue holds the current holder of a partition's lease, and the requests that wait for it.
type nodeTurnQueue struct {
	holder  helenus.HostID
	number  int // counts the leases, so that the timer of an old one cannot revoke a new one
	waiting []*wire.Request
	timer   *time.Timer // revokes the turn if the holder does not release it
}

// nodeTurnsWaitingMax limits how many nodes wait for one partition.
const nodeTurnsWaitingMax = 256

func (t *nodeTurns) handle(q *wire.Request) {
	m := q.Message.(*TurnRequest)
	name, from := string(m.Table[:])+string(m.Key), q.From
	if m.End {
		q.Reply(&TurnResponse{})
		t.endTurn(name, func(l *nodeTurnQueue) bool { return l.holder == from })
		return
	}
	t.mu.Lock()
	if l := t.of[name]; l != nil {
		full := len(l.waiting) == nodeTurnsWaitingMax
		if !full {
			l.waiting = append(l.waiting, q)
		}
		t.mu.Unlock()
		if full {
			q.Fail(helenus.Errorf(helenus.CodeOverloaded,
				"too much contention: %d nodes are already waiting for this partition", nodeTurnsWaitingMax))
		}
		return
	}
	if t.of == nil {
		t.of = make(map[string]*nodeTurnQueue)
	}
	l := &nodeTurnQueue{}
	t.of[name] = l
	t.beginLocked(name, l, from)
	t.mu.Unlock()
	q.Reply(&TurnResponse{})
}

// beginLocked gives the turn to a node.
func (t *nodeTurns) beginLocked(name string, l *nodeTurnQueue, to helenus.HostID) {
	l.holder, l.number = to, l.number+1
	number := l.number
	l.timer = time.AfterFunc(nodeTurnTimeout, func() {
		t.endTurn(name, func(now *nodeTurnQueue) bool { return now == l && now.number == number })
	})
}

// endTurn releases the lease on a partition and grants it to the next waiter. meant guards against late calls: endTurn
// does nothing unless meant confirms that the current lease is the one that the caller wants to end.
func (t *nodeTurns) endTurn(name string, meant func(*nodeTurnQueue) bool) {
	var expired []*wire.Request
	var next *wire.Request
	t.mu.Lock()
	l := t.of[name]
	if l == nil || !meant(l) {
		t.mu.Unlock()
		return
	}
	l.timer.Stop()
	for next == nil && len(l.waiting) > 0 {
		q := l.waiting[0]
		if l.waiting = l.waiting[1:]; q.Expired() {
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
		next.Reply(&TurnResponse{Waited: true})
	}
}
