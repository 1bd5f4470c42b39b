package meta

import (
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/ring"
)

// AdmitReplacement makes a waiting replacement part of the movement in progress, which must be copying. The replacement
// takes the dead node's place in the new ring, and the old ring is unchanged. See "A replacement joins the running
// movement" in docs/design/movement.md.
type AdmitReplacement struct {
	Movement Epoch // the Movement.CopyEpoch
	Host     helenus.HostID
}

// Kind implements Change.
func (AdmitReplacement) Kind() string { return "admit_replacement" }

// Replaced returns the member that n is to replace, or nil. A node whose dead member was removed in the meantime joins
// like any other.
func (s *State) Replaced(n *Node) *Node { return s.Node(n.Replaces) }

// Succeeds reports whether n is to replace the given member, either directly or by replacing its dead replacement.
func (s *State) Succeeds(n *Node, id helenus.HostID) bool {
	for range s.Nodes { // bounds the walk even if decoded metadata has a cycle
		if n = s.Replaced(n); n == nil {
			return false
		}
		if n.HostID == id {
			return true
		}
	}
	return false
}

// ReplacementOf returns the node that is to replace a member, or nil.
func (s *State) ReplacementOf(id helenus.HostID) *Node {
	if i := slices.IndexFunc(s.Nodes, func(n *Node) bool { return n.Replaces == id }); i >= 0 {
		return s.Nodes[i]
	}
	return nil
}

// IsBeingReplaced reports whether a member has a replacement that has begun, or that will begin without an operator.
func (s *State) IsBeingReplaced(id helenus.HostID) bool {
	n := s.ReplacementOf(id)
	return n != nil && (!n.Paused || !s.WaitsToJoin(n.HostID))
}

// replaceable returns the dead member that a new node replaces, or an error if it cannot be replaced.
func (s *State) replaceable(node *Node) (*Node, error) {
	dead := s.Replaced(node)
	rival := s.ReplacementOf(node.Replaces)
	switch {
	case dead == nil:
		return nil, fmt.Errorf("meta: node %s cannot replace %s, which is not a member", node.HostID, node.Replaces)
	case !sameRack(dead, node):
		return nil, fmt.Errorf("meta: node %s is in datacenter %s, rack %s, and %s, which it replaces, is in %s, %s: "+
			"they must be the same; correct cassandra-rackdc.properties, or start the node in that zone",
			node.HostID, node.Datacenter, node.Rack, node.Replaces, dead.Datacenter, dead.Rack)
	case rival != nil:
		return nil, fmt.Errorf("meta: node %s (%s) is already replacing %s", rival.HostID, rival.Broadcast.Addr(),
			node.Replaces)
	}
	return dead, nil
}

func sameRack(a, b *Node) bool { return a.Datacenter == b.Datacenter && a.Rack == b.Rack }

// CanAdmitReplacementOf reports whether the movement in progress can take in a replacement of a member. Otherwise it
// must end first.
func (s *State) CanAdmitReplacementOf(dead *Node) bool {
	// Once the new ring has served reads, a read that was planned with the dead node could miss the writes that its
	// replacement acknowledges. A leaving node has no place in the new ring.
	return s.Movement.Phase == Copying && !s.readsHaveSwitched() && dead.State != ring.Leaving
}

func (r AdmitReplacement) apply(s *State) (*State, error) {
	if s.Movement == nil || s.Movement.CopyEpoch() != r.Movement {
		return nil, fmt.Errorf("meta: the movement of epoch %d has ended or restarted", r.Movement)
	}
	if err := s.checkMayJoin(r.Host); err != nil {
		return nil, err
	}

	dead := s.Replaced(s.Node(r.Host))
	if dead == nil {
		return nil, fmt.Errorf("meta: node %s replaces no member", r.Host)
	}
	if !s.CanAdmitReplacementOf(dead) {
		return nil, fmt.Errorf("meta: the movement of epoch %d must end before %s, which is %s, can be replaced",
			s.Movement.Began, dead.HostID, strings.ToLower(dead.State.String()))
	}
	if err := s.checkCleanedUp([]helenus.HostID{r.Host}); err != nil {
		return nil, err
	}

	n := s.clone()
	n.Movement = s.Movement.replacing(dead, r.Host)
	if dead.State == ring.Joining {
		n.dropJoiner(dead.HostID)
	} else {
		n.updateNode(dead.HostID, func(node *Node) { node.State = ring.Leaving })
	}

	// The replacement copies only after its sources have applied this epoch. A write that was planned without it could
	// otherwise be stored later, and be acknowledged by the dead node, which may only be cut off.
	n.writersChange = true

	m := n.Movement
	if slices.Contains(n.receivers(), r.Host) {
		m.Waits = append(m.Waits, r.Host)
		slices.SortFunc(m.Waits, compareHosts)
	}
	if len(m.Waits) == 0 {
		m.Phase = Switched
		n.readersChange = true
	}
	return n, nil
}

// replacing returns a copy of m in whose new ring a node has the tokens of a dead member, and that needs nothing more
// from that member.
func (m *Movement) replacing(dead *Node, host helenus.HostID) *Movement {
	next := *m
	tokens := dead.Tokens
	if r := m.relocation(dead.HostID); r != nil {
		tokens = r.Tokens
	}
	next.Nodes = slices.DeleteFunc(slices.Clone(m.Nodes), func(r Relocation) bool { return r.Host == dead.HostID })
	next.Nodes = append(next.Nodes, Relocation{Host: host, Tokens: tokens})
	if dead.State != ring.Joining {
		next.Nodes = append(next.Nodes, Relocation{Host: dead.HostID})
	}
	slices.SortFunc(next.Nodes, func(a, b Relocation) int { return compareHosts(a.Host, b.Host) })

	late := ring.Substitute{Host: host, Planned: dead.HostID}
	next.Late = nil
	for _, earlier := range m.Late {
		if earlier.Host == dead.HostID {
			late.Planned = earlier.Planned
		} else {
			next.Late = append(next.Late, earlier)
		}
	}
	next.Late = append(next.Late, late)

	next.Waits = slices.DeleteFunc(slices.Clone(m.Waits), func(id helenus.HostID) bool { return id == dead.HostID })
	if m.NeedsDonor(dead.HostID) {
		next.Released = append(slices.Clip(m.Released), dead.HostID)
	}
	return &next
}

// JoinedLate reports whether a node is a replacement that was admitted after the movement had begun.
func (m *Movement) JoinedLate(id helenus.HostID) bool {
	return slices.ContainsFunc(m.Late, func(l ring.Substitute) bool { return l.Host == id })
}
