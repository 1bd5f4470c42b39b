package movement

import (
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// Gap is a range that blocks a movement, because so many of its replicas are missing that acknowledged writes could be
// lost. Gaps answer four questions: whether a movement may start, whether a phase may end, which nodes the movement is
// waiting for, and which ranges a forced command puts at risk.
type Gap struct {
	Keyspace string
	Range    token.Range
	Missing  []*ring.Node
	// Donors reports that the missing nodes give up the range. Only writes below a quorum depend on them.
	Donors bool
	// AllData reports that the range has not been copied yet, and that all its replicas are down. It does not help if
	// they keep the range: the new replicas would start empty, and the next movement would take them for full copies.
	AllData bool
}

// nodeSet reports whether a node belongs to a set.
type nodeSet func(helenus.HostID) bool

func allNodes(helenus.HostID) bool { return true }
func noNodes(helenus.HostID) bool  { return false }

func among(ids []helenus.HostID) nodeSet {
	return func(id helenus.HostID) bool { return slices.Contains(ids, id) }
}

func (set nodeSet) has(n *ring.Node) bool { return set(n.HostID) }

func (set nodeSet) missing(nodes []*ring.Node) []*ring.Node {
	return slices.DeleteFunc(slices.Clone(nodes), set.has)
}

// gaps lists the ranges that keep the current movement from ending in its present direction: forward, or backward after
// an abort. A replica that gives up a range counts as missing unless it has confirmed the current phase. A replica that
// takes over a range counts as missing unless it is alive.
//
// System keyspaces are ignored: some have a single replica, and all their data can be recreated. Keyspaces without
// tables are ignored too, because requests for a table that is created later carry a later epoch.
func gaps(s *meta.State, confirmed, alive nodeSet) (out []Gap) {
	shared := map[*ring.Placement][]Gap{}
	for _, ks := range s.Schema.Sorted() {
		p := s.Placement(ks.Name)
		if p.OtherRing() == nil || !hasTables(ks) {
			continue
		}
		found, known := shared[p]
		if !known {
			from, to := direction(s, p)
			found = gapsBetween(s, from, to, confirmed, alive)
			shared[p] = found
		}
		for _, g := range found {
			g.Keyspace = ks.Name
			out = append(out, g)
		}
	}
	return out
}

// direction returns the placement that the movement in s leaves, and the one that it ends with. p is the placement of a
// keyspace in s.
func direction(s *meta.State, p *ring.Placement) (from, to *ring.Placement) {
	if s.Movement.Phase == meta.Copying {
		return p, p.OtherRing()
	}
	return p.OtherRing(), p
}

func gapsBetween(s *meta.State, from, to *ring.Placement, confirmed, alive nodeSet) (out []Gap) {
	for _, h := range ring.Handovers(from, to) {
		if !h.CoveredBy(confirmed.has) {
			allData := s.Movement.Phase == meta.Copying && !slices.ContainsFunc(h.From, alive.has)
			out = append(out, Gap{Range: h.Range, Missing: confirmed.missing(h.From), AllData: allData})
		}
		if dropsLastCopy(&h, alive) {
			out = append(out, Gap{Range: h.Range, Missing: alive.missing(h.To)})
		}
		if missing := missingDonors(s, &h, alive); len(missing) > 0 {
			out = append(out, Gap{Range: h.Range, Missing: missing, Donors: true})
		}
	}
	return out
}

// missingDonors returns the donors of a range that are down, but may still have to stream it (rule 13) or to hand off
// their hints and batches (rule 14).
func missingDonors(s *meta.State, h *ring.Handover, alive nodeSet) []*ring.Node {
	m := s.Movement
	if m.Phase == meta.Returning {
		return nil
	}
	streams := slices.ContainsFunc(h.To, among(m.Waits).has)
	return slices.DeleteFunc(alive.missing(h.Leaving()), func(n *ring.Node) bool {
		hasWorkLeft := streams || !s.Stays(n.HostID)
		return !m.NeedsDonor(n.HostID) || !hasWorkLeft
	})
}

// dropsLastCopy reports whether the handover could lose a write that now exists only on a live node that is giving up
// the range.
func dropsLastCopy(h *ring.Handover, alive nodeSet) bool {
	return slices.ContainsFunc(h.Leaving(), alive.has) && !h.KeptBy(alive.has)
}

// openGaps is like gaps, but leaves out those for which an operator has accepted the risk by declaring all their
// missing nodes lost.
func openGaps(s *meta.State, confirmed, alive nodeSet) []Gap {
	lost := lostIn(s, alive)
	return slices.DeleteFunc(gaps(s, confirmed, alive), func(g Gap) bool { return len(lost.missing(g.Missing)) == 0 })
}

// lostIn returns the nodes that the current movement may do without, because an operator has declared them lost. A node
// that has come back since is not included.
func lostIn(s *meta.State, alive nodeSet) nodeSet {
	if s.Movement == nil {
		return noNodes
	}
	// A node that is up again may have the only copy of some writes. Ignoring it would lose them although they can be
	// streamed.
	return func(id helenus.HostID) bool { return slices.Contains(s.Movement.Lost, id) && !alive(id) }
}

// missingIn returns the members that are missing in any of the gaps, sorted by host id.
func missingIn(s *meta.State, gaps []Gap) (out []helenus.HostID) {
	missing := map[helenus.HostID]bool{}
	for _, g := range gaps {
		for _, n := range g.Missing {
			missing[n.HostID] = true
		}
	}
	for _, n := range s.Nodes {
		if missing[n.HostID] {
			out = append(out, n.HostID)
		}
	}
	return out
}

// errGaps returns the error that rejects a change because of gaps. remedy says how the operator can accept the
// loss.
func errGaps(s *meta.State, gaps []Gap, remedy string) error {
	g := gaps[0]
	more := ""
	if len(gaps) > 1 {
		more = fmt.Sprintf(" and %d more", len(gaps)-1)
	}
	if !slices.ContainsFunc(gaps, func(g Gap) bool { return !g.Donors }) {
		return helenus.Invalid("writes at ONE or ANY to keyspace %s could be lost: nodes that give up range "+
			"(%s,%s]%s must stream it first, but are down (%s). Start these nodes, replace or remove them first, or %s",
			g.Keyspace, s.Partitioner.Format(g.Range.Left), s.Partitioner.Format(g.Range.Right), more,
			addressList(s, missingIn(s, gaps)), remedy)
	}
	return helenus.Invalid("data of keyspace %s would be lost: too few replicas of range (%s,%s]%s are alive "+
		"(down: %s). Start these nodes, or %s",
		g.Keyspace, s.Partitioner.Format(g.Range.Left), s.Partitioner.Format(g.Range.Right), more,
		addressList(s, missingIn(s, gaps)), remedy)
}

// removeWith returns the remedy for errGaps that removes the dead nodes with a command.
func removeWith(command string) string {
	return "remove them and accept the loss (" + command + " --lose-writes; ctl assassinate for several nodes)"
}

func addressList(s *meta.State, ids []helenus.HostID) string {
	var out []string
	for _, id := range ids {
		out = append(out, s.Node(id).Broadcast.Addr().String())
	}
	return strings.Join(out, ", ")
}
