package balance

import (
	"fmt"
	"maps"
	"math/big"
	"slices"
)

// warnings returns caveats about the ring and the goal. stays reports whether a node is in the ring at the end.
func (m *Model) warnings(g *Goal, stays func(node int) bool) (out []string) {
	r := m.Ring
	warn := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	if m.assumed {
		warn("no keyspace is given: assuming one replica in every datacenter and one byte per token")
	}
	warnDisks(g, r, warn)
	m.warnMembers(g, r, stays, warn)

	nodes := make([]int, len(m.DCs))
	rackNodes := make([]int, len(m.Racks))
	total := 0
	for v := range m.Ring.Nodes {
		if stays(v) {
			nodes[m.DCOf[v]]++
			rackNodes[m.RackOf[v]]++
			total++
		}
	}

	for _, k := range r.Keyspaces {
		for _, dc := range slices.Sorted(maps.Keys(k.DCs)) {
			if !slices.Contains(m.DCs, dc) && k.DCs[dc] > 0 {
				warn("keyspace %s wants %d replicas in datacenter %s, which has no node", k.Name, k.DCs[dc], dc)
			}
		}
	}

	for _, p := range m.Places {
		count, where := total, "the cluster"
		if p.Domain != AllDatacenters {
			count, where = nodes[p.Domain], "datacenter "+m.DCs[p.Domain]
		}
		if p.Factor > count {
			warn("RF above nodes: keyspace %s wants %d replicas in %s, which has %d nodes", p.Data[0].name, p.Factor,
				where, count)
		}
		switch {
		case p.Domain != AllDatacenters:
			m.warnRacks(g, p, rackNodes, count, warn)
		case g.Mode == ModeRack && len(m.Racks) > 1:
			warn("mode rack balances ranges within racks, but SimpleStrategy of keyspace %s ignores racks: "+
				"stored data may be uneven", p.Data[0].name)
		}
		if !r.Sampled() { // see limits
			m.warnHot(p, max(1, count), warn)
		}
	}
	return out
}

// warnDisks warns if the input suggests that disk space is being checked, although figures needed for the check are
// missing.
func warnDisks(g *Goal, r *Ring, warn func(string, ...any)) {
	free := slices.ContainsFunc(r.Nodes, func(n Node) bool { return n.DiskFree != nil })
	switch {
	case free && !r.Measured():
		warn("data sizes are unknown, so disk space is not checked")
	case !free && g.Headroom != "":
		warn("free disk space is unknown on all nodes, so headroom has no effect")
	}
}

// warnMembers warns about nodes that are ignored because they have no token. It also warns about a node that joins a
// datacenter or rack without other nodes, since the name may be misspelled.
func (m *Model) warnMembers(g *Goal, r *Ring, stays func(node int) bool, warn func(string, ...any)) {
	for _, j := range g.Join {
		same := func(n Node) bool { return n.DC == j.DC && n.ID != j.ID }
		switch {
		case !slices.ContainsFunc(r.Nodes, same):
			warn("datacenter %q, which %s joins, has no other node", j.DC, j.ID)
		case !slices.ContainsFunc(r.Nodes, func(n Node) bool { return same(n) && n.Rack == j.Rack }):
			warn("rack %q of datacenter %q, which %s joins, has no other node", j.Rack, j.DC, j.ID)
		}
	}
	for v := range r.Nodes {
		n := &r.Nodes[v]
		if len(n.Tokens) == 0 && !stays(v) {
			warn("%s has no token and does not join: it is ignored", n.ID)
		}
	}
}

// warnRacks warns if ModeRack is used although the number of racks differs from the replication factor. It also warns
// about a rack with a single node that must store a full copy of the data.
func (m *Model) warnRacks(g *Goal, p *Placement, rackNodes []int, nodes int, warn func(string, ...any)) {
	var racks []int
	for rack, dc := range m.rackDC {
		if int(dc) == p.Domain && rackNodes[rack] > 0 {
			racks = append(racks, rack)
		}
	}
	if g.Mode == ModeRack && len(racks) != p.Factor {
		warn("mode rack balances ranges within racks, but keyspace %s has %d replicas for %d racks "+
			"of datacenter %s: stored data may be uneven",
			p.Data[0].name, p.Factor, len(racks), m.DCs[p.Domain])
	}
	if p.Factor < len(racks) || len(racks) < 2 || nodes == len(racks) {
		return
	}
	for _, rack := range racks {
		if rackNodes[rack] == 1 {
			warn("rack %s holds 1 of %d nodes: its node must hold 100%% of the data of keyspace %s", m.Racks[rack],
				nodes, p.Data[0].name)
		}
	}
}

// warnHot warns if one token alone holds more data than a node's ideal share. A token cannot be split between nodes, so
// no plan can balance such a ring.
func (m *Model) warnHot(p *Placement, nodes int, warn func(string, ...any)) {
	for _, s := range p.Data {
		share := new(big.Int).Quo(s.Total.Big(), big.NewInt(int64(nodes)))
		at := slices.Index(s.density, slices.Max(s.density))
		if len(s.Cuts) > 1 && new(big.Int).SetUint64(s.density[at]).Cmp(share) > 0 {
			token := Advance(s.Cuts[at], At(1), m.Size)
			warn("a partition of keyspace %s at token %s holds %s bytes, "+
				"more than a node's ideal share of %s: no ring can split it",
				s.name, m.Ring.FormatToken(token), show(new(big.Int).SetUint64(s.density[at]), m.Scale),
				show(share, m.Scale))
		}
	}
}
