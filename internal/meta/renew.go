package meta

import (
	"fmt"
	"slices"

	"helenus"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// Renew updates a member's addresses, release and feature level. Unlike Register, it fails if the node is not a member,
// so a node that was removed while it was down cannot rejoin by restarting.
type Renew struct {
	Node Node
}

// Withdraw removes a node that has asked to join, but whose movement has not begun yet.
type Withdraw struct {
	Host helenus.HostID
}

// Kind implements Change.
func (Renew) Kind() string { return "renew" }

// Kind implements Change.
func (Withdraw) Kind() string { return "withdraw" }

func (c Renew) apply(s *State) (*State, error) {
	have := s.Node(c.Node.HostID)
	if have == nil {
		return nil, fmt.Errorf("meta: node %s is no longer a member: it was decommissioned, removed or replaced",
			c.Node.HostID)
	}
	return s.renew(have, c.Node)
}

// renew updates a member's entry. It returns s itself if nothing has changed.
func (s *State) renew(have *Node, node Node) (*State, error) {
	node.State, node.Replaces = have.State, have.Replaces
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

func (c Withdraw) apply(s *State) (*State, error) {
	i := slices.IndexFunc(s.Nodes, func(n *Node) bool { return n.HostID == c.Host })
	switch {
	case i < 0:
		return nil, fmt.Errorf("meta: node %s is not a member", c.Host)
	case s.Nodes[i].State != ring.Joining || (s.Movement != nil && s.Movement.relocation(c.Host) != nil):
		return nil, fmt.Errorf("meta: node %s is not waiting to join", c.Host)
	}
	n := s.clone()
	n.Nodes = slices.Delete(slices.Clone(s.Nodes), i, i+1)
	return n, nil
}
