package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus"
	"helenus/agent/admin/ringops"
	"helenus/agent/network/wire"
	"helenus/internal/adminapi/report"
	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/internal/codec"
	"helenus/internal/meta"
	"helenus/internal/token"
)

// Nodes that start together would each compute the same tokens from the same ring. They therefore all ask one member,
// which allocates for one after the other.

// VerbAllocate asks a member for the tokens of a new node. It uses the urgent lane, the only one that is open to a
// node which has not joined.
const VerbAllocate wire.VerbID = 121

const (
	// allocateTimeout allows for one measurement of the load, and for the allocations of the nodes that asked first.
	allocateTimeout = 30 * time.Second
	// reservationTime is how long tokens are kept for a node that has not registered, and how long one measurement of
	// the load is used.
	reservationTime = time.Minute
	// allocationsMax bounds the waiting requests, and the reservations.
	allocationsMax = 512
	// locationBytesMax bounds the names of a datacenter and a rack in a reservation.
	locationBytesMax = 1 << 10
)

// tokenRequest describes a new node.
type tokenRequest struct {
	Datacenter    helenus.Datacenter
	Rack          helenus.Rack
	Count         int
	Factor        int // the replication factor for which the tokens should be even
	Cores         int
	CapacityBytes int64
}

type tokenResponse struct{ Tokens []token.Token }

// AppendTo implements wire.Message.
func (r *tokenRequest) AppendTo(dst []byte) []byte { return codec.Append(dst, r) }

// Decode implements wire.Message.
func (r *tokenRequest) Decode(b []byte) error {
	if err := codec.Decode(b, r); err != nil {
		return err
	}
	if r.Count < 1 || r.Count > ringops.AllocatedTokensMax || r.Factor < 1 {
		return fmt.Errorf("cluster: cannot allocate %d tokens for replication factor %d", r.Count, r.Factor)
	}
	if len(r.Datacenter)+len(r.Rack) > locationBytesMax {
		return errors.New("cluster: the names of the datacenter and the rack are too long")
	}
	return nil
}

// AppendTo implements wire.Message.
func (r *tokenResponse) AppendTo(dst []byte) []byte { return codec.Append(dst, r) }

// Decode implements wire.Message.
func (r *tokenResponse) Decode(b []byte) error { return codec.Decode(b, r) }

// RequestTokens implements metalog.TokenSource. It asks the voters in their order, which is the same for all new nodes.
func (c *Cluster) RequestTokens(ctx context.Context, s *meta.State, joins meta.Node) []token.Token {
	request := tokenRequest{Datacenter: joins.Datacenter, Rack: joins.Rack, Count: len(joins.Tokens),
		Factor: c.allocationFactor(s, joins.Datacenter), Cores: c.resources.Cores}
	if request.Count > ringops.AllocatedTokensMax {
		return joins.Tokens // they are random
	}
	request.CapacityBytes, _ = c.store.UsageMeter.Capacity() // 0 stands for an unknown size
	var voters []*meta.Node
	for _, id := range s.Voters {
		voters = append(voters, s.Node(id))
	}
	// The probe is much shorter than allocateTimeout. If it fails, all voters are tried.
	silent, err := c.Log.Unresponsive(ctx, voters)
	for _, n := range voters {
		if slices.Contains(silent, n.HostID) {
			continue
		}
		var m wire.Message
		m, err = wire.Do(ctx, c.Wire, wire.Target{ID: n.HostID, Addr: n.Broadcast},
			wire.Call{Verb: VerbAllocate, Request: &request})
		if response, ok := m.(*tokenResponse); err == nil && ok && len(response.Tokens) == request.Count {
			return response.Tokens
		}
	}
	c.resources.Log.Info("no voter has allocated tokens, choosing them by token shares", "error", err)
	return joins.Tokens
}

// allocator allocates tokens for new nodes.
type allocator struct {
	cluster  *Cluster
	requests chan *wire.Request

	mu      checked.Mutex // guards stopped, and sending to requests
	stopped bool

	// Only run uses the remaining fields.
	reserved []reservation
	load     report.RingLoad
	measured time.Time // when load was; zero if never
}

// reservation is a node that has got its tokens recently. It may have registered since.
type reservation struct {
	node    *meta.Node
	machine report.MachineLoad
	at      time.Time
}

// isSupersededIn reports whether another member has one of the reserved tokens, as the node's replacement does.
func (r reservation) isSupersededIn(s *meta.State) bool {
	if s.Node(r.node.HostID) != nil {
		return false
	}

	isReserved := func(t token.Token) bool { return slices.Contains(r.node.Tokens, t) }
	return slices.ContainsFunc(s.Nodes, func(n *meta.Node) bool { return slices.ContainsFunc(n.Tokens, isReserved) })
}

func newAllocator(c *Cluster) *allocator {
	return &allocator{cluster: c, requests: make(chan *wire.Request, allocationsMax)}
}

func (a *allocator) verb() wire.Verb {
	return wire.Verb{
		ID:          VerbAllocate,
		Name:        "ALLOCATE",
		Lane:        wire.Urgent,
		Access:      wire.JoinAccess,
		Timeout:     allocateTimeout,
		Handle:      a.enqueue,
		NewRequest:  func() wire.Message { return new(tokenRequest) },
		NewResponse: func() wire.Message { return new(tokenResponse) },
	}
}

var errNotAllocating = errors.New("cluster: this node cannot allocate tokens now")

func (a *allocator) enqueue(q *wire.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.stopped || len(a.requests) == cap(a.requests) {
		q.Fail(errNotAllocating)
		return
	}
	a.requests <- q
}

// run serves the requests in order, until ctx is done.
func (a *allocator) run(ctx context.Context) error {
	for {
		select {
		case q := <-a.requests:
			if q.Expired() {
				q.Drop()
			} else if tokens, err := a.allocate(ctx, q.From, q.Message.(*tokenRequest)); err != nil {
				q.Fail(err)
			} else {
				q.Reply(&tokenResponse{tokens})
			}
		case <-ctx.Done():
			a.stop()
			return nil
		}
	}
}

func (a *allocator) stop() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.stopped = true
	for len(a.requests) > 0 {
		(<-a.requests).Fail(errNotAllocating)
	}
}

// allocate chooses tokens as if all nodes that have asked recently were members. A reservation is only advice: the
// metadata log refuses a node whose tokens are taken, and that node asks again.
func (a *allocator) allocate(ctx context.Context, host helenus.HostID, r *tokenRequest) (_ []token.Token, err error) {
	defer assert.Recover(&err) // the request of a node that is no member yet must not stop a voter
	c := a.cluster
	a.reserved = slices.DeleteFunc(a.reserved,
		func(old reservation) bool { return old.node.HostID == host || time.Since(old.at) > reservationTime })
	if !c.Log.State().Founded() || len(a.reserved) == allocationsMax {
		return nil, errNotAllocating
	}
	hasData := c.Log.State().UserTable() != ""
	if hasData && (a.measured.IsZero() || time.Since(a.measured) > reservationTime) {
		a.load = ringops.Measure(ctx, c.Members)
		a.measured = time.Now()
	}
	current := c.Log.State()
	s := *current // only its list of members is changed
	s.Nodes = slices.Clone(s.Nodes)
	load := a.load
	load.Nodes = slices.Clone(load.Nodes)
	for _, earlier := range a.reserved {
		// The planner rejects a ring that has a token twice, and the new node would get random ones.
		if earlier.isSupersededIn(current) {
			continue
		}
		if current.Node(earlier.node.HostID) == nil {
			s.Nodes = append(s.Nodes, earlier.node)
		}
		load.Nodes = append(load.Nodes, earlier.machine)
	}

	joins := meta.Node{HostID: host, Datacenter: r.Datacenter, Rack: r.Rack}
	machine := report.MachineLoad{HostID: host.String(), Cores: r.Cores, CapacityBytes: r.CapacityBytes,
		FreeBytes: r.CapacityBytes}
	joins.Tokens = ringops.TokenAllocator(r.Factor, c.resources.Rand, c.resources.Log)(&s, joins, r.Count)
	if hasData && len(a.load.Nodes) > 0 && r.CapacityBytes > 0 {
		if fitted, err := ringops.FitTokens(&s, joins, load, machine); err == nil {
			joins.Tokens = fitted
		} else {
			c.resources.Log.Info("choosing tokens by token shares instead of load", "node", host, "reason", err)
		}
	}
	a.reserved = append(a.reserved, reservation{&joins, machine, time.Now()})
	return joins.Tokens, nil
}
