package meta

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"

	"helenus"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// clone returns a shallow copy of s. The copy shares its slices and maps with s, so the caller must clone any of them
// before modifying it.
func (s *State) clone() *State {
	c := *s
	return &c
}

func (f Found) apply(s *State) (*State, error) {
	if s.Founded() {
		return nil, fmt.Errorf("meta: cluster %q already exists", s.ClusterName)
	}
	p, err := token.ByName(f.Partitioner)
	if err != nil {
		return nil, err
	}
	if f.ClusterID == (ClusterID{}) || f.ClusterName == "" {
		return nil, fmt.Errorf("meta: a cluster needs an id and a name")
	}
	n := s.clone()
	n.ClusterID = f.ClusterID
	n.ClusterName = f.ClusterName
	n.Partitioner = p
	n.Security = f.Security
	return n, nil
}

func (ins Install) apply(s *State) (*State, error) {
	n := s.clone()
	changed := false
	for _, ks := range ins.Keyspaces {
		if _, err := ring.NewStrategy(ks.Replication.Class, ks.Replication.Options); err != nil {
			return nil, fmt.Errorf("meta: keyspace %s cannot be installed: %w", ks.Name, err)
		}
		if ddl.IsLocal(ks) {
			return nil, fmt.Errorf("meta: keyspace %s cannot be installed: it is local to each node", ks.Name)
		}
		have := n.Schema.Keyspaces[ks.Name]
		if have == nil {
			n.Schema = n.Schema.With(ks)
			changed = true
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(ks.Tables)) {
			if have.Tables[name] == nil {
				have = have.WithTable(ks.Tables[name])
				changed = true
			}
		}
		n.Schema = n.Schema.With(have)
	}
	if !changed {
		return s, nil
	}
	return n, nil
}

// withNode returns the State with one more member.
func (s *State) withNode(node *Node) (*State, error) {
	if s.Security.IsRevoked(node.HostID) || slices.Contains(s.Departing, node.HostID) {
		return nil, fmt.Errorf("meta: node %s has left or was removed, and cannot join again; run "+
			"`helenus-agent recover --rejoin` there", node.HostID)
	}
	if err := checkNode(s, node); err != nil {
		return nil, err
	}
	node.Tokens = slices.Clone(node.Tokens)
	slices.SortFunc(node.Tokens, token.Token.Compare)
	n := s.clone()
	n.Nodes = append(slices.Clone(s.Nodes), node)
	slices.SortFunc(n.Nodes, func(a, b *Node) int { return bytes.Compare(a.HostID[:], b.HostID[:]) })
	return n, nil
}

func (r Register) apply(s *State) (*State, error) {
	node := r.Node
	have := s.Node(node.HostID)
	if have == nil {
		if err := s.checkNoMovement(); err != nil {
			return nil, err
		}
		n, err := s.withNode(&node)
		if err != nil {
			return nil, err
		}
		if len(s.Nodes) == 0 {
			n.Voters = []helenus.HostID{node.HostID}
		}
		n.readersChange, n.writersChange = true, true
		return n, nil
	}
	return s.renew(have, node)
}

// exchangeAddress keeps addresses unique after a member has changed its address from before to now. If another member
// is recorded at the new address, the two have probably swapped addresses, so the other member is given the old one. If
// that guess is wrong, the other member corrects it when it starts and registers its real address.
func (s *State) exchangeAddress(before, now *Node) {
	for i, other := range s.Nodes {
		if other.HostID != now.HostID && other.Broadcast == now.Broadcast {
			moved := *other
			moved.Broadcast = before.Broadcast
			moved.Listen = before.Listen
			moved.Native = before.Native
			s.Nodes[i] = &moved
		}
	}
}

// NodesAt returns the members as they will be once they have registered their current addresses, which needs a
// majority of voters. addresses returns the current addresses of a member, or false if they are unknown.
func (s *State) NodesAt(addresses func(helenus.HostID) (broadcast, native helenus.Endpoint, ok bool)) []*Node {
	moved := State{Nodes: slices.Clone(s.Nodes)}
	for i := range moved.Nodes {
		before := moved.Nodes[i]
		broadcast, native, ok := addresses(before.HostID)
		if !ok || (broadcast == before.Broadcast && native == before.Native) {
			continue
		}
		now := *before
		now.Broadcast = broadcast
		now.Native = native
		if broadcast != before.Broadcast {
			now.Listen = broadcast // the real one is not announced
		}
		moved.Nodes[i] = &now
		moved.exchangeAddress(before, &now)
	}
	return moved.Nodes
}

func sameNode(a, b *Node) bool {
	return a.Broadcast == b.Broadcast && a.Listen == b.Listen && a.Native == b.Native && a.Release == b.Release &&
		a.Level == b.Level && a.Secured == b.Secured
}

func checkNode(s *State, n *Node) error {
	switch {
	case !s.Founded():
		return fmt.Errorf("meta: a node cannot register before the cluster is created")
	case n.HostID == helenus.HostID{} || n.Datacenter == "" || n.Rack == "" || len(n.Tokens) == 0:
		return fmt.Errorf("meta: node %s needs a host id, a datacenter, a rack and tokens", n.HostID)
	case !n.Broadcast.IsValid() || !n.Listen.IsValid() || !n.Native.IsValid():
		return fmt.Errorf("meta: node %s has an invalid address", n.HostID)
	}
	if err := s.CheckLevel(n.Level); err != nil {
		return fmt.Errorf("meta: node %s: %w", n.HostID, err)
	}

	mayMove := s.Node(n.HostID) != nil
	// A member may have moved to a token of a node that is waiting to join. That blocks only the join. It must not
	// prevent either node from restarting or from being replaced.
	claimsTokens := !mayMove && s.Replaced(n) == nil
	for _, other := range s.Nodes {
		if other.HostID == n.HostID || s.Succeeds(n, other.HostID) || s.Succeeds(other, n.HostID) {
			continue
		}
		if other.Broadcast == n.Broadcast && !mayMove {
			return fmt.Errorf("meta: address %s belongs to node %s%s", n.Broadcast, other.HostID,
				cmp.Or(joiningAdvice(other), "; if this is that node, run `helenus-agent recover`, and to replace "+
					"it with another machine, set replace_address_first_boot"))
		}
		for _, t := range n.Tokens {
			if claimsTokens && slices.Contains(other.Tokens, t) {
				return fmt.Errorf("meta: %s", s.tokenTaken(t, other))
			}
		}
	}
	return nil
}

func compareHosts(a, b helenus.HostID) int { return bytes.Compare(a[:], b[:]) }
