package meta

import (
	"fmt"
	"slices"

	"helenus"
	"helenus/internal/ring"
)

// Join adds a node in the Joining state. It owns no tokens until a movement has streamed its data.
type Join struct {
	Node Node
	// Replaces is the dead member whose tokens and data the new node takes over. It is zero for an ordinary join.
	Replaces helenus.HostID
}

// Withdraw removes a node that is waiting to join.
type Withdraw struct {
	Host helenus.HostID
}

// ResumeJoins lets nodes whose joins were aborted join again; see Node.Paused.
type ResumeJoins struct {
	Hosts []helenus.HostID
}

// Kind implements Change.
func (Join) Kind() string { return "join" }

// Kind implements Change.
func (Withdraw) Kind() string { return "withdraw" }

// Kind implements Change.
func (ResumeJoins) Kind() string { return "resume_joins" }

// IsReplacing reports whether a node is the replacement of a dead member, and has not taken its place yet.
func (s *State) IsReplacing(id helenus.HostID) bool {
	n := s.Node(id)
	return n != nil && n.Replaces != helenus.HostID{}
}

func (j Join) apply(s *State) (*State, error) {
	node := j.Node
	node.State = ring.Joining
	node.Replaces = j.Replaces
	if s.Node(node.HostID) != nil {
		return nil, fmt.Errorf("meta: node %s is already a member", node.HostID)
	}
	if j.Replaces == (helenus.HostID{}) {
		return s.withNode(&node)
	}
	dead, err := s.replaceable(&node)
	if err != nil {
		return nil, err
	}
	node.Tokens = dead.Tokens
	n, err := s.withNode(&node)
	if err != nil {
		return nil, err
	}
	if s.WaitsToJoin(dead.HostID) { // it has no data, so the new node just takes its place in the queue
		n.dropJoiner(dead.HostID)
	}
	return n, nil
}

func (w Withdraw) apply(s *State) (*State, error) {
	if s.Node(w.Host) == nil {
		return nil, fmt.Errorf("meta: node %s is not a member", w.Host)
	}
	if !s.WaitsToJoin(w.Host) {
		return nil, fmt.Errorf("meta: node %s is not waiting to join", w.Host)
	}
	n := s.clone()
	n.dropJoiner(w.Host)
	return n, nil
}

func (j ResumeJoins) apply(s *State) (*State, error) {
	n := s.clone()
	for _, id := range j.Hosts {
		if node := s.Node(id); node != nil && node.Paused {
			n.updateNode(id, func(node *Node) {
				node.Paused = false
				node.Interrupted = false
			})
		}
	}
	if slices.Equal(n.Nodes, s.Nodes) {
		return s, nil
	}
	return n, nil
}

// WaitsToJoin reports whether a member has asked to join, and is not part of a movement.
func (s *State) WaitsToJoin(id helenus.HostID) bool {
	n := s.Node(id)
	moves := s.Movement != nil && s.Movement.Changes(id)
	return n != nil && n.State == ring.Joining && !moves
}

// checkMayJoin returns an error unless a member is waiting to join, and needs no operator for it.
func (s *State) checkMayJoin(id helenus.HostID) error {
	if !s.WaitsToJoin(id) {
		return fmt.Errorf("meta: node %s is not waiting to join", id)
	}
	if n := s.Node(id); n.Paused {
		return helenus.Invalid("the join of %s was aborted: run ctl bootstrap resume to start it again",
			n.Broadcast.Addr())
	}
	return nil
}

// dropJoiner removes a joining node from the members. If another node was to replace it, that node gets its task
// instead, even if it has not started yet. It modifies s, which must be unpublished.
func (s *State) dropJoiner(id helenus.HostID) {
	inherited := s.Node(id).Replaces
	if successor := s.ReplacementOf(id); successor != nil {
		s.updateNode(successor.HostID, func(n *Node) { n.Replaces = inherited })
	}
	if s.Node(inherited) != nil {
		s.moveReservation(id, inherited)
	}
	s.Nodes = slices.DeleteFunc(slices.Clone(s.Nodes), func(n *Node) bool { return n.HostID == id })
	// Neither a cleanup nor a view's build may wait for a node that is gone.
	s.addLeftovers(nil)
	s.dropBuilder(id)
}

// updateNode replaces the entry of a member with a changed copy. It modifies s, which must be unpublished.
func (s *State) updateNode(id helenus.HostID, change func(*Node)) {
	i := slices.Index(s.Nodes, s.Node(id))
	node := *s.Nodes[i]
	change(&node)
	s.Nodes = slices.Clone(s.Nodes)
	s.Nodes[i] = &node
}

// joiningAdvice returns text to append to an error message about n. If n is joining, the text tells the operator what
// to do in case it is lost. Otherwise the text is empty.
func joiningAdvice(n *Node) string {
	if n.State != ring.Joining {
		return ""
	}
	return ", which is joining: if it is lost, set replace_address_first_boot to take its place"
}
