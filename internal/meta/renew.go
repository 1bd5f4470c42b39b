package meta

import (
	"fmt"
	"slices"

	"helenus/internal/token"
)

// Renew updates a member's addresses, release and feature level. Unlike Register, it fails if the node is not a member,
// so a node that was removed while it was down cannot rejoin by restarting.
type Renew struct {
	Node Node
}

// Kind implements Change.
func (Renew) Kind() string { return "renew" }

func (r Renew) apply(s *State) (*State, error) {
	have := s.Node(r.Node.HostID)
	if have == nil {
		return nil, fmt.Errorf("meta: node %s is no longer a member: it was decommissioned, removed or replaced",
			r.Node.HostID)
	}
	return s.renew(have, r.Node)
}

// renew updates a member's entry. It returns s itself if nothing has changed.
func (s *State) renew(have *Node, node Node) (*State, error) {
	node.State = have.State
	node.Replaces = have.Replaces
	node.Paused = have.Paused
	node.Interrupted = have.Interrupted
	if err := checkNode(s, &node); err != nil {
		return nil, err
	}
	node.Tokens = slices.Clone(node.Tokens)
	slices.SortFunc(node.Tokens, token.Token.Compare)
	n := s.clone()
	n.Nodes = slices.Clone(s.Nodes)
	if have.Datacenter != node.Datacenter || have.Rack != node.Rack {
		return nil, fmt.Errorf("meta: node %s is in datacenter %s, rack %s, and cannot change to %s, %s: its data "+
			"would be in the wrong place",
			node.HostID, have.Datacenter, have.Rack, node.Datacenter, node.Rack)
	}
	if !slices.Equal(have.Tokens, node.Tokens) {
		return nil, fmt.Errorf("meta: node %s cannot change its %d tokens by registering", node.HostID,
			len(have.Tokens))
	}
	if sameNode(have, &node) {
		return s, nil
	}
	n.Nodes[slices.Index(s.Nodes, have)] = &node
	n.exchangeAddress(have, &node)
	return n, nil
}
