package coord

import (
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// Liveness knows which nodes are alive.
type Liveness interface {
	Alive(id helenus.HostID) bool
	// Healthy reports whether a node serves clients, has no disk problem and accepts this node's connections, as far as
	// is known. A request that can choose among live nodes prefers the healthy ones.
	Healthy(id helenus.HostID) bool
	// Silence returns for how long a node has owed this one a response, and has sent nothing. It must not block.
	Silence(wire.Target) time.Duration
}

// Hints store writes for replicas that are down or have failed, including this node (hinted handoff).
type Hints interface {
	// Store keeps a mutation until it can be delivered to a node. It returns false if the node has been down for too
	// long, or if hints are disabled or full. began is when the write started. It dates the hint, so that no
	// replica applies it after a later repair. Store copies mutation and does not block.
	Store(to helenus.HostID, state *meta.State, mutation []byte, began meta.WriteStart) bool
	// StoreSynced is like Store, but calls done once, when the hint is durable or has been refused. done may be called
	// before StoreSynced returns, and must not block.
	StoreSynced(to helenus.HostID, state *meta.State, mutation []byte, began meta.WriteStart, done func(kept bool))
}

// Proximity ranks nodes by their latency (the dynamic snitch).
type Proximity interface {
	// Sort puts the preferred nodes first.
	Sort(nodes []*ring.Node)
	// Record records the latency of one response.
	Record(id helenus.HostID, took time.Duration)
}

// Timeouts are the request timeouts. A zero value stands for Cassandra's default, which each field's comment gives.
type Timeouts struct {
	Read    time.Duration // 5 s: one partition
	Range   time.Duration // 10 s
	Write   time.Duration // 2 s
	Counter time.Duration // 5 s: a counter update
	// Contention is how long a conditional write is retried while it loses to other rounds; 1.8 s.
	Contention time.Duration
	Truncate   time.Duration // 60 s
	// BatchBytesPerSec limits the batchlog replay rate of all nodes together. Zero means no limit.
	BatchBytesPerSec int64
}

func (t Timeouts) filled() Timeouts {
	for _, d := range []struct {
		at        *time.Duration
		otherwise time.Duration
	}{{&t.Read, 5 * time.Second}, {&t.Range, 10 * time.Second}, {&t.Write, 2 * time.Second},
		{&t.Counter, 5 * time.Second}, {&t.Contention, 1800 * time.Millisecond}, {&t.Truncate, time.Minute}} {
		if *d.at <= 0 {
			*d.at = d.otherwise
		}
	}
	return t
}

// timeouts returns the configured timeouts, with defaults for those that are not set.
func (c *Coordinator) timeouts() Timeouts {
	if c.opts.Timeouts == nil {
		return Timeouts{}.filled()
	}
	return c.opts.Timeouts().filled()
}

// target returns a node's address for wire.
func target(n *ring.Node) wire.Target { return wire.Target{ID: n.HostID, Addr: n.Endpoint} }

// peers has the methods through which packages lwt and batchlog reach other nodes. Their adapters embed it.
type peers struct{ c *Coordinator }

// Alive implements lwt.Cluster and batchlog.Cluster.
func (p peers) Alive(n *ring.Node) bool { return p.c.alive(n) }

// Call implements lwt.Cluster and batchlog.Cluster.
func (p peers) Call(n *ring.Node, call *wire.Call) { p.c.opts.Wire.Call(target(n), call) }

// NoteOutdated implements lwt.Cluster and batchlog.Cluster.
func (p peers) NoteOutdated(reason uint16, from *ring.Node, planned *meta.State) {
	p.c.noteOutdated(reason, from, planned)
}
