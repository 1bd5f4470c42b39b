package durability

import (
	"fmt"
	"slices"
	"time"

	"helenus"
	"helenus/internal/meta"
	placement "helenus/internal/ring"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/token"
	"helenus/internal/vfs"
)

// lastingOutage is a fault that stays in place after the random phase of TestLiveness. It is also the oracle for what
// must still work, which it derives from the fault alone, and never from what the nodes believe. The zero value has no
// fault.
type lastingOutage struct {
	name string
	down []*sim.Node // their processes are not running
	full []*sim.Node // their disks are inside the headroom, or in an exhaustedDisk have no free space at all
	// blocks, if set, reports whether traffic from one node to another is lost.
	blocks func(from, to *sim.Node) bool
}

// outageKind is a class of outages that the fault model tolerates.
type outageKind struct {
	name   string
	needs  string // a feature
	weight int
	choose func(x *trial) lastingOutage
}

// The outages that other code asks for.
const (
	deadNode         = "dead node"
	deadRack         = "dead rack"
	deadDatacenter   = "dead datacenter"
	cutOffDatacenter = "cut-off datacenter"
	oneWayLink       = "one-way link"
	fullDisk         = "full disk"
	exhaustedDisk    = "disk that another program has filled"
)

func outageKinds() []outageKind {
	return []outageKind{
		{
			name:   deadNode,
			weight: 3,
			choose: func(x *trial) lastingOutage { return lastingOutage{down: []*sim.Node{x.anyNode()}} },
		},
		{name: deadRack, weight: 2, choose: (*trial).deadRack},
		{name: deadDatacenter, needs: twoDatacenters, weight: 6, choose: func(x *trial) lastingOutage {
			return lastingOutage{down: x.nodesIn(harness.Pick[helenus.Datacenter](x.Rand(), "dc1", "dc2"))}
		}},
		{name: cutOffDatacenter, needs: twoDatacenters, weight: 6, choose: func(*trial) lastingOutage {
			return lastingOutage{
				blocks: func(from, to *sim.Node) bool { return from.Options.Datacenter != to.Options.Datacenter },
			}
		}},
		{name: oneWayLink, weight: 3, choose: func(x *trial) lastingOutage {
			a := x.anyNode()
			b := x.anyOf(x.Others(a))
			return lastingOutage{blocks: func(from, to *sim.Node) bool { return from == a && to == b }}
		}},
		{name: "node that receives nothing", weight: 1, choose: func(x *trial) lastingOutage {
			deaf := x.anyNode()
			return lastingOutage{blocks: func(_, to *sim.Node) bool { return to == deaf }}
		}},
		{name: fullDisk, weight: 2, choose: (*trial).anyFullDisk},
		{name: exhaustedDisk, weight: 2, choose: (*trial).anyFullDisk},
	}
}

func (x *trial) anyFullDisk() lastingOutage { return lastingOutage{full: []*sim.Node{x.anyNode()}} }

// outageKind returns the one that the seed has drawn.
func (x *trial) outageKind() outageKind {
	var all []outageKind
	for _, k := range outageKinds() {
		if k.needs == "" || x.has(k.needs) {
			all = append(all, slices.Repeat([]outageKind{k}, k.weight)...)
		}
	}
	return all[x.draw("outage", len(all))]
}

func (x *trial) deadRack() lastingOutage {
	one := x.anyNode().Options
	inOtherRack := func(n *sim.Node) bool { return n.Options.Rack != one.Rack }
	return lastingOutage{down: slices.DeleteFunc(x.nodesIn(one.Datacenter), inOtherRack)}
}

// impose puts the outage in place. It can be repeated, for a new node or after a transient fault has undone a part.
func (o *lastingOutage) impose(x *trial) {
	for _, n := range o.down {
		if !n.Alive() {
			continue
		}
		x.crashes++
		harness.Pick(x.Rand(), x.Kill, x.CutPower)(n)
	}
	if o.name == exhaustedDisk {
		o.full[0].SetDiskFull(true)
	}
	for _, from := range x.Nodes {
		for _, to := range x.Nodes {
			if from != to && o.blocks != nil && o.blocks(from, to) {
				x.Network().Cut(from.Host(), to.Host(), true)
			}
		}
	}
}

// describe names the nodes and links that the outage affects.
func (o *lastingOutage) describe(nodes []*sim.Node) string {
	var parts []string
	for _, n := range slices.Concat(o.down, o.full) {
		parts = append(parts, n.Name())
	}
	for _, from := range nodes {
		for _, to := range nodes {
			if from != to && o.blocks != nil && o.blocks(from, to) {
				parts = append(parts, from.Name()+">"+to.Name())
			}
		}
	}
	return fmt.Sprint(o.name, " ", parts[:min(len(parts), 5)])
}

// running returns the nodes that are not down.
func (o *lastingOutage) running(nodes []*sim.Node) []*sim.Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *sim.Node) bool { return slices.Contains(o.down, n) })
}

// connects reports whether two nodes are running, and can exchange messages. TCP needs both directions.
func (o *lastingOutage) connects(a, b *sim.Node) bool {
	if a == nil || b == nil || slices.Contains(o.down, a) || slices.Contains(o.down, b) {
		return false
	}
	return a == b || o.blocks == nil || !(o.blocks(a, b) || o.blocks(b, a))
}

// canUse reports whether a node can count on another one as a replica.
func (o *lastingOutage) canUse(n, replica *sim.Node) bool {
	return o.connects(n, replica) && !slices.Contains(o.full, replica)
}

// canAsk is like canUse, but for work that adds no data: reads, deletes, flushes and votes. Only a node that has lost
// its headroom to another program may fail at those.
func (o *lastingOutage) canAsk(n, replica *sim.Node) bool {
	return o.canUse(n, replica) || (o.name == fullDisk && o.connects(n, replica))
}

// spares reports whether all the given nodes can count on each other.
func (o *lastingOutage) spares(nodes []*sim.Node) bool {
	for _, a := range nodes {
		for _, b := range nodes {
			if !o.canUse(a, b) {
				return false
			}
		}
	}
	return true
}

// nodeOf returns the machine of a member, or nil if it is starting or has been destroyed.
func (x *trial) nodeOf(id helenus.HostID) *sim.Node {
	for _, n := range x.Nodes {
		if a := n.Agent(); a != nil && a.HostID() == id {
			return n
		}
	}
	return nil
}

func (x *trial) nodesOf(replicas []*placement.Node) (nodes []*sim.Node) {
	for _, r := range replicas {
		nodes = append(nodes, x.nodeOf(r.HostID))
	}
	return nodes
}

// endsBrokenLink reports whether a node is at either end of a one-way link.
func (x *trial) endsBrokenLink(n *sim.Node) bool {
	isCutFrom := func(other *sim.Node) bool { return !x.outage.Load().connects(n, other) }
	return x.isHidden() && slices.ContainsFunc(x.Nodes, isCutFrom)
}

// hasMajority reports whether a node can count on a majority of the voters in s.
func (x *trial) hasMajority(n *sim.Node, s *meta.State) bool {
	usable := 0
	for _, id := range s.Voters {
		if x.outage.Load().canAsk(n, x.nodeOf(id)) {
			usable++
		}
	}
	return usable > len(s.Voters)/2
}

// mustServe reports whether a node has to accept clients. One that reaches too little of its datacenter may send them
// elsewhere, and so may one that is joining or leaving.
func (x *trial) mustServe(n *sim.Node) bool {
	s, o := n.State(), x.outage.Load()
	if s == nil || slices.Contains(o.down, n) {
		return false
	}
	if me := s.Node(n.Agent().HostID()); me == nil || me.State != placement.Normal {
		return false
	}
	// A new node opens its port a moment after its join has ended.
	since, _ := x.normalSince.LoadOrStore(n, x.Elapsed())
	if !n.Agent().Ready() && x.Elapsed()-since.(time.Duration) < time.Second {
		return false
	}
	if !o.canAsk(n, n) && !hasReserve(n) {
		return false
	}
	hasLeft := func(other *sim.Node) bool { return other.Agent() == nil || s.Node(other.Agent().HostID()) == nil }
	neighbors := slices.DeleteFunc(o.running(x.nodesIn(n.Options.Datacenter)), hasLeft)
	reached := slices.DeleteFunc(slices.Clone(neighbors), func(other *sim.Node) bool { return !o.connects(n, other) })
	return len(reached) > len(neighbors)/2
}

// hasReserve reports whether a node with an exhausted disk can still store changes of the metadata. It stops serving
// clients once it cannot.
func hasReserve(n *sim.Node) bool {
	const snapshotBytesMax = 128 << 10
	info, err := n.Disk().Stat(vfs.Join("/data", vfs.ReserveName))
	return err == nil && info.Size >= snapshotBytesMax
}

// canMeet reports whether the replicas on which a coordinator can count meet a consistency level, in both rings of a
// movement.
func (x *trial) canMeet(coordinator *sim.Node, keyspace string, at token.Token, level helenus.Consistency) bool {
	s := coordinator.State()
	if s == nil {
		return false
	}
	p := s.Placement(keyspace)
	for _, ring := range []*placement.Placement{p, p.OtherRing()} {
		if ring != nil && !x.meets(coordinator, ring.Replicas(at), level) {
			return false
		}
	}
	return true
}

func (x *trial) meets(coordinator *sim.Node, replicas []*placement.Node, level helenus.Consistency) bool {
	// count returns the replicas in a datacenter, or in all for "", and how many of them are usable.
	count := func(dc helenus.Datacenter) (usable, all int) {
		for _, r := range replicas {
			if dc != "" && r.Datacenter != dc {
				continue
			}
			all++
			if x.outage.Load().canUse(coordinator, x.nodeOf(r.HostID)) {
				usable++
			}
		}
		return usable, all
	}
	hasQuorum := func(dc helenus.Datacenter) bool {
		usable, all := count(dc)
		return usable > all/2
	}
	usable, all := count("")
	local, _ := count(coordinator.Options.Datacenter)
	switch level {
	case helenus.One:
		return usable > 0
	case helenus.LocalOne:
		return local > 0
	case helenus.Quorum, helenus.Serial:
		return hasQuorum("")
	case helenus.LocalQuorum, helenus.LocalSerial:
		return hasQuorum(coordinator.Options.Datacenter)
	case helenus.EachQuorum:
		return !slices.ContainsFunc(replicas, func(r *placement.Node) bool { return !hasQuorum(r.Datacenter) })
	}
	return usable == all
}
