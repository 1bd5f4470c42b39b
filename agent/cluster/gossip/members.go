package gossip

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"net"
	"slices"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/checked"
	"helenus/internal/meta"
)

// Members is a second source of information about other members, next to gossip's heartbeats. It probes nodes directly,
// which speeds up failure detection, and broadcasts new metadata epochs. It never adds members to the cluster.
type Members interface {
	// Run probes until ctx ends.
	Run(ctx context.Context, env MembersEnv) error
	// SetMembers replaces the nodes to probe.
	SetMembers(members []wire.Target)
	// Spread broadcasts that this node has an epoch. It must not block.
	Spread(e meta.Epoch)
	// Accept takes over a connection to the storage port. first is the connection's first byte, which can still be read
	// from nc. Accept returns false if the connection uses another protocol. It must not block.
	Accept(first byte, nc net.Conn) bool
}

// MembersEnv holds the dependencies of Members.Run.
type MembersEnv struct {
	Self    wire.Target
	Cluster wire.ClusterID
	Wire    wire.Caller
	Packets net.PacketConn // the UDP socket of the storage port; Run closes it
	Reports Reports
	Stopped func() bool // reports whether gossip is disabled, so that the wire must not be used; may be nil
}

// Reports receives the findings of Members, on any goroutine.
type Reports interface {
	// Failed reports that a node has stopped or resumed responding to probes.
	Failed(id helenus.HostID, failed bool)
	// RoundTrip reports the round-trip time of a probe.
	RoundTrip(id helenus.HostID, d time.Duration)
	// Epoch reports a node's metadata epoch.
	Epoch(from helenus.HostID, e meta.Epoch)
}

// reports implements Reports for a Gossip.
type reports Gossip

func (r *reports) Failed(id helenus.HostID, failed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.core.setProbeResult(id, failed)
}

func (r *reports) RoundTrip(id helenus.HostID, d time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if n := r.core.byID[id]; n != nil {
		n.roundTrip = d
	}
}

func (r *reports) Epoch(from helenus.HostID, e meta.Epoch) {
	if e <= r.opts.Epoch() {
		return
	}
	r.mu.Lock()
	n := r.core.byID[from]
	var target wire.Target
	if n != nil && n != r.core.self {
		target = n.target
	}
	r.mu.Unlock()
	if target.Addr.IsValid() {
		r.opts.OnNewerEpoch(target, e)
	}
}

// Probes implements Members for simulations, in which memberlist would not be deterministic. Once a second it probes
// the next member over wire, in a seeded random order. It broadcasts nothing; epochs spread by gossip alone.
type Probes struct {
	seed uint64

	mu      checked.Mutex // guards what follows
	rng     *rand.Rand    // set by Run
	members []wire.Target
	queue   []wire.Target
}

// NewProbes returns a Probes. The order and timing of its probes depend only on the seed and the node's host id.
func NewProbes(seed uint64) *Probes { return &Probes{seed: seed} }

// probeTimeout is memberlist's default for a LAN.
const probeTimeout = 500 * time.Millisecond

// Run implements Members.
func (p *Probes) Run(ctx context.Context, env MembersEnv) error {
	id := env.Self.ID
	rng := rand.New(rand.NewPCG(p.seed^binary.BigEndian.Uint64(id[:8]), binary.BigEndian.Uint64(id[8:])))
	phase := time.Duration(rng.Int64N(int64(interval)))
	p.mu.Lock()
	p.rng = rng
	p.mu.Unlock()
	timer := time.NewTimer(phase)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		}
		timer.Reset(interval)
		if env.Stopped != nil && env.Stopped() {
			continue
		}
		if to, ok := p.next(); ok {
			x := &probe{to: to.ID, reports: env.Reports, began: time.Now()}
			x.call = wire.Call{Verb: verbSyn, Request: new(packet), Timeout: probeTimeout, Owner: x}
			env.Wire.Call(to, &x.call)
		}
	}
}

func (p *Probes) next() (wire.Target, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.queue) == 0 {
		p.queue = slices.Clone(p.members)
		p.rng.Shuffle(len(p.queue), func(i, j int) { p.queue[i], p.queue[j] = p.queue[j], p.queue[i] })
	}
	if len(p.queue) == 0 {
		return wire.Target{}, false
	}
	to := p.queue[0]
	p.queue = p.queue[1:]
	return to, true
}

// SetMembers implements Members.
func (p *Probes) SetMembers(members []wire.Target) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.members = slices.DeleteFunc(slices.Clone(members), func(t wire.Target) bool { return t.ID == (helenus.HostID{}) })
	p.queue = nil
}

// Spread implements Members.
func (p *Probes) Spread(meta.Epoch) {}

// Accept implements Members.
func (p *Probes) Accept(byte, net.Conn) bool { return false }

type probe struct {
	to      helenus.HostID
	reports Reports
	began   time.Time
	call    wire.Call
}

// CallDone implements wire.CallOwner.
func (p *probe) CallDone(c *wire.Call) {
	p.reports.Failed(p.to, c.Err != nil)
	if c.Err == nil {
		p.reports.RoundTrip(p.to, time.Since(p.began))
	}
}
