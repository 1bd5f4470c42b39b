package gossip

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/meta"
)

// instant is the current time, which callers pass in to keep the core deterministic.
type instant struct {
	at   time.Duration // since this node started
	wall int64         // seconds since 1970
}

// GenerationAhead is how far in the future a peer's generation may be, in seconds. A generation is the time at which a
// node started, so a value beyond this limit is assumed to be corrupt and is rejected.
const GenerationAhead = 365 * 24 * 60 * 60

// node holds the gossip state of one node, as far as this node knows it.
type node struct {
	target     wire.Target      // the address that the node announces, or else the registered one
	registered helenus.Endpoint // its address in the metadata
	generation int64            // zero if nothing is known
	heartbeat  uint64
	version    uint64  // the highest version among the heartbeat and the values
	values     []value // sorted by key; copied on write, because Endpoints share it

	arrivals  arrivals
	liveness  Liveness
	reason    string
	since     time.Duration // when liveness last changed
	failed    bool          // the node does not respond to the probes of Members
	roundTrip time.Duration // round-trip time of the last probe, or zero
	outages   outages

	published *Endpoint // the Endpoint in the last Snapshot; nil if the state has changed since
}

// event is a change of liveness.
type event struct {
	target   wire.Target
	liveness Liveness
	reason   string
	first    bool // the liveness was unknown before
}

// reasonRestart is the reason why a node is reported as up again, although it was not marked as down.
const reasonRestart = "it has restarted"

// reasonShutdown is the reason why a node is down if it announced that itself.
const reasonShutdown = "it was shut down"

// tally holds counters since the start.
type tally struct {
	unknown  uint64 // deltas about nodes that are not members
	rejected uint64 // generations too far in the future, and values over the limit
	refuted  uint64 // times that a peer claimed a newer state of this node than the real one
	pauses   uint64 // number of times this process was paused
}

// core is the gossip state machine. It does no I/O and no locking; Gossip.mu guards it.
type core struct {
	unanswered []helenus.Endpoint // the seeds that have not responded to their last exchange yet

	self      *node
	members   []*node // without self, sorted by host id
	byID      map[helenus.HostID]*node
	peers     []wire.Target // the last argument of setPeers
	threshold float64

	checkedAt, pausedAt time.Duration
	paused              bool

	changed bool // a new Snapshot must be published
	moved   bool // a member was added, removed or changed its address
	events  []event
	tally   tally
}

func newCore(self wire.Target, generation int64, threshold float64) *core {
	n := &node{target: self, generation: generation, liveness: Up}
	c := &core{self: n, byID: map[helenus.HostID]*node{self.ID: n}, threshold: threshold}
	c.setValue(KeyHostID, self.ID.String())
	c.setValue(KeyAddress, self.Addr.String())
	c.touch(n)
	return c
}

func (c *core) touch(n *node) { n.published, c.changed = nil, true }

// setPeers replaces the list of members, and keeps the state of the members that remain. For a live node, the address
// that it announces overrides the one in peers, because the metadata may not have its new address yet.
func (c *core) setPeers(peers []wire.Target) {
	if slices.Equal(peers, c.peers) {
		return
	}
	c.peers = slices.Clone(peers)
	old := c.byID
	c.byID, c.members = map[helenus.HostID]*node{c.self.target.ID: c.self}, nil
	for _, p := range peers {
		if p.ID == (helenus.HostID{}) || c.byID[p.ID] != nil {
			continue // a seed without a known host id, or this node
		}
		n := old[p.ID]
		if n == nil {
			n = &node{}
		}
		if n.registered != p.Addr {
			n.registered = p.Addr
			if n.liveness != Up || !addressOf(n.values).IsValid() {
				n.target = p
			}
			c.touch(n)
		}
		c.byID[p.ID] = n
		c.members = append(c.members, n)
	}
	slices.SortFunc(c.members, func(a, b *node) int { return bytes.Compare(a.target.ID[:], b.target.ID[:]) })
	c.changed, c.moved = true, true
}

// beat increments this node's heartbeat.
func (c *core) beat() {
	c.self.version++
	c.self.heartbeat = c.self.version
}

// setValue sets one of this node's values.
func (c *core) setValue(k Key, text string) {
	if len(text) > valueBytesMax {
		const mark = "..." // so that a part of a name is not taken for a whole one
		text = strings.ToValidUTF8(text[:valueBytesMax-len(mark)], "") + mark
	}
	if i, ok := find(c.self.values, k); ok && c.self.values[i].text == text {
		return
	}
	c.self.version++
	c.self.put(value{key: k, version: c.self.version, text: text})
	c.touch(c.self)
}

func (n *node) put(v value) {
	i, ok := find(n.values, v.key)
	n.values = slices.Clone(n.values)
	if ok {
		n.values[i] = v
	} else {
		n.values = slices.Insert(n.values, i, v)
	}
}

// syn adds digests to the packet out: first for this node, then for the target, and then for the other members until
// the packet is full. The argument start is the index of the first of those other members.
func (c *core) syn(out *packet, to helenus.HostID, start int) {
	out.reset()
	out.addDigest(c.self.digest())
	if n := c.byID[to]; n != nil && n != c.self {
		out.addDigest(n.digest())
	}
	for i := range c.members {
		n := c.members[(start+i)%len(c.members)]
		if n.target.ID != to && !out.addDigest(n.digest()) {
			return
		}
	}
}

func (n *node) digest() digest { return digest{n.target.ID, n.generation, n.version} }

// compare compares a peer's digests with the local state. Where the peer is behind, it adds a delta to out. Where the
// peer is ahead, it adds a digest to request the newer state.
func (c *core) compare(digests []digest, out *packet, now instant) {
	out.reset()
	for i := range digests {
		d := &digests[i]
		n := c.byID[d.id]
		if n == nil {
			continue
		}
		if n == c.self {
			c.refute(d.generation, d.version, now)
		}
		switch {
		case d.generation < n.generation || (d.generation == n.generation && d.version < n.version):
			out.addDelta(n.newer(d))
		case n != c.self && (d.generation > n.generation || d.version > n.version):
			out.addDigest(n.digest())
		}
	}
}

// requestedDeltas fills out with the deltas that an ACK requests.
func (c *core) requestedDeltas(digests []digest, out *packet, now instant) {
	c.compare(digests, out, now)
	out.digests, out.digestBytes = out.digests[:0], 0
}

// newer returns the part of n's state that is newer than the digest d.
func (n *node) newer(d *digest) delta {
	out := delta{id: n.target.ID, generation: n.generation, heartbeat: n.heartbeat}
	if d.generation != n.generation {
		out.values = n.values
		return out
	}
	for _, v := range n.values {
		if v.version > d.version {
			out.values = append(out.values, v)
		}
	}
	return out
}

// merge applies the deltas received from a node. If they include the sender's own state, it returns the sender's
// metadata epoch.
func (c *core) merge(deltas []delta, from helenus.HostID, now instant) (epoch meta.Epoch) {
	for i := range deltas {
		d := &deltas[i]
		n := c.byID[d.id]
		switch {
		case n == nil:
			c.tally.unknown++
		case n == c.self:
			c.refute(d.generation, d.version(), now)
		case d.generation > c.generationMax(now):
			c.tally.rejected++
		default:
			c.apply(n, d, d.id == from, now.at)
			if d.id == from {
				epoch = epochOf(n.values)
			}
		}
	}
	return epoch
}

// generationMax returns the highest generation that this node accepts from peers. The limit is relative to the current
// time or to this node's own generation, whichever is later. Otherwise a clock that was set back would make this node
// reject all peers.
func (c *core) generationMax(now instant) int64 {
	return max(now.wall, c.self.generation) + GenerationAhead
}

// refute handles a peer's claim about this node's own state. If the claim is newer than the real state, refute raises
// this node's generation above it, and returns true. Peers keep only the newest state that they have seen. Without
// this, a false claim, or a restart that lost the stored generation, would make them ignore all further updates from
// this node.
func (c *core) refute(generation int64, version uint64, now instant) bool {
	s := c.self
	switch {
	case generation < s.generation || (generation == s.generation && version <= s.version):
		return false
	case generation > c.generationMax(now):
		c.tally.rejected++
		return false
	}
	s.generation = generation + 1
	c.tally.refuted++
	c.touch(s)
	return true
}

// apply merges a delta into the state of node n. direct is true if n sent the delta itself, and false if another node
// relayed it.
func (c *core) apply(n *node, d *delta, direct bool, at time.Duration) {
	if d.generation < n.generation || d.generation == 0 {
		return
	}

	n.noteOutages(d.generation, at)

	// A new generation means that the node has restarted, possibly at another address.
	located := d.generation > n.generation
	restartedUnnoticed := located && n.liveness == Up
	if located {
		n.generation = d.generation
		n.heartbeat = 0
		n.version = 0
		n.values = d.values
		c.touch(n)
	}

	for _, v := range d.values {
		i, ok := find(n.values, v.key)
		switch {
		case ok && v.version <= n.values[i].version:
		case !ok && len(n.values) >= valuesMax:
			c.tally.rejected++
		default:
			n.put(v)
			c.touch(n)
			located = located || v.key == KeyAddress
		}
	}
	if at := addressOf(n.values); located && at.IsValid() && at != n.target.Addr {
		n.target.Addr, c.moved = at, true
		c.touch(n)
	}

	advanced := d.heartbeat > n.heartbeat
	n.heartbeat = max(n.heartbeat, d.heartbeat)
	n.version = max(n.version, d.version())
	regular := advanced && n.arrivals.add(at)
	switch {
	case textOf(n.values, KeyStatus) == StatusShutdown:
		c.mark(n, Down, reasonShutdown, at)
	case restartedUnnoticed:
		c.events = append(c.events, event{target: n.target, liveness: Up, reason: reasonRestart})
	case advanced && (direct || regular):
		// Mark the node as up if the heartbeat came from the node itself, or soon after the previous one. A single
		// heartbeat that another node relayed proves nothing: it may be an old one of a node that has long been dead.
		c.mark(n, Up, "", at)
	}
}

func (c *core) mark(n *node, l Liveness, reason string, at time.Duration) {
	if n.liveness == l {
		return
	}
	c.events = append(c.events, event{n.target, l, reason, n.liveness == Unknown})
	if n.liveness == Down {
		n.outages.downUntil = at
	}
	n.liveness = l
	n.reason = reason
	n.since = at
	c.touch(n)
}

// detectFailures marks nodes as down if their heartbeats have stopped. If this process itself was paused, for example
// by a VM migration, all nodes seem to have been silent. So after a pause, no node is marked down until there has been
// time to hear from it again.
func (c *core) detectFailures(at time.Duration) {
	gap := at - c.checkedAt
	c.checkedAt = at
	if gap > localPauseMax {
		c.paused, c.pausedAt = true, at
		c.tally.pauses++
	}
	if c.paused && at-c.pausedAt < localPauseMax {
		return
	}
	c.paused = false
	for _, n := range c.members {
		if n.liveness != Up {
			continue
		}
		phi := n.arrivals.phi(at)
		silence := (at - n.arrivals.last).Round(time.Millisecond)
		switch {
		case phi > c.threshold:
			c.mark(n, Down, fmt.Sprintf("no heartbeat for %v (phi %.1f)", silence, phi), at)
		case n.failed && phi > c.threshold*failedThreshold:
			c.mark(n, Down, fmt.Sprintf("no heartbeat for %v (phi %.1f), and no response to probes", silence, phi), at)
		}
	}
}

// setProbeResult records whether a node has failed the Members' probe.
func (c *core) setProbeResult(id helenus.HostID, failed bool) {
	if n := c.byID[id]; n != nil && n != c.self {
		n.failed = failed
	}
}

// newSnapshot returns a new Snapshot, or nil if nothing has changed.
func (c *core) newSnapshot() *Snapshot {
	if !c.changed {
		return nil
	}
	c.changed = false
	v := &Snapshot{byID: make(map[helenus.HostID]*Endpoint, len(c.byID)), fullDisks: map[helenus.HostID]bool{}}
	for i := -1; i < len(c.members); i++ {
		n := c.self
		if i >= 0 {
			n = c.members[i]
		}
		if n.published == nil {
			n.published = &Endpoint{
				Target:     n.target,
				Liveness:   n.liveness,
				Reason:     n.reason,
				Generation: n.generation,
				values:     n.values,
			}
		}
		v.byID[n.target.ID] = n.published
		if usage := DiskUsage(n.published.Text(KeyDiskUsage)); usage == DiskStuffed || usage == DiskFull {
			v.fullDisks[n.target.ID] = usage == DiskFull
		}
	}
	return v
}

// setOwn sets this node's values. It does not undo an announced shutdown.
func (c *core) setOwn(o *LocalState) {
	leaving := textOf(c.self.values, KeyStatus) == StatusShutdown
	for _, v := range o.texts() {
		if !leaving || (v.key != KeyStatus && v.key != KeyRPCReady) {
			c.setValue(v.key, v.text)
		}
	}
}

// setEpoch sets the metadata epoch that this node announces.
func (c *core) setEpoch(e meta.Epoch) { c.setValue(KeyEpoch, strconv.FormatUint(uint64(e), 10)) }
