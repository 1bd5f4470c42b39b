package meta

import (
	"bytes"
	"fmt"
	"slices"

	"helenus"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
)

// Leftover is a node that needs a cleanup: it may still store ranges of which it is no longer a replica.
type Leftover struct {
	Host  helenus.HostID
	Since Epoch // the epoch in which the node stopped being a replica of those ranges
}

// NeedsCleanup reports whether a node is among the Leftovers.
func (s *State) NeedsCleanup(id helenus.HostID) bool {
	return slices.ContainsFunc(s.Leftovers, func(l Leftover) bool { return l.Host == id })
}

// addLeftovers adds the given members to s.Leftovers, the list of nodes that need a cleanup. It also removes the
// entries of nodes that are no longer members. It modifies s, which must be unpublished.
func (s *State) addLeftovers(hosts []helenus.HostID) {
	s.Leftovers = slices.DeleteFunc(slices.Clone(s.Leftovers), func(l Leftover) bool {
		return s.Node(l.Host) == nil || slices.Contains(hosts, l.Host)
	})
	for _, id := range hosts {
		if s.Node(id) != nil {
			s.Leftovers = append(s.Leftovers, Leftover{id, s.Epoch + 1})
		}
	}
	slices.SortFunc(s.Leftovers, func(a, b Leftover) int { return bytes.Compare(a.Host[:], b.Host[:]) })
}

// nodesLosingData returns the nodes that lose a range in the current movement, sorted by host id.
func (s *State) nodesLosingData() []helenus.HostID {
	before, after := s.rings()
	set, seen := map[helenus.HostID]bool{}, map[string]bool{}
	for _, ks := range s.Schema.Sorted() {
		key := s.placementKey(ks)
		if ddl.IsLocal(ks) || seen[key] {
			continue
		}
		seen[key] = true
		ring.AddFormerReplicas(placementOf(s.replicationBefore(ks), before), placementOf(s.replicationOf(ks), after),
			set)
	}
	var out []helenus.HostID
	for _, n := range s.Nodes {
		if set[n.HostID] {
			out = append(out, n.HostID)
		}
	}
	return out
}

func (c Cleaning) apply(s *State) (*State, error) {
	if s.Node(c.Host) == nil {
		return nil, fmt.Errorf("meta: node %s is not a member", c.Host)
	}
	if s.NeedsCleanup(c.Host) {
		return s, nil
	}
	n := s.clone()
	n.addLeftovers([]helenus.HostID{c.Host})
	return n, nil
}

func (c Cleaned) apply(s *State) (*State, error) {
	// The cleanup has covered only the ranges that the node had lost by c.Epoch. If it has lost more since, it must
	// stay listed, or it could regain a range of which it has stale rows.
	i := slices.IndexFunc(s.Leftovers, func(l Leftover) bool { return l.Host == c.Host && l.Since <= c.Epoch })
	if i < 0 {
		return s, nil
	}
	n := s.clone()
	n.Leftovers = slices.Delete(slices.Clone(s.Leftovers), i, i+1)
	return n, nil
}
