package meta

import (
	"slices"

	"helenus"
)

// FindNodes returns the members that a text names; see helenus.ParseNodeName. Several members can share an address.
func FindNodes(state *State, text string) (found []*Node) {
	name := helenus.ParseNodeName(text)
	for _, n := range state.Nodes {
		if name.Matches(n.HostID, n.Broadcast) {
			found = append(found, n)
		}
	}
	return found
}

// FindNode returns the first result of FindNodes, or nil.
func FindNode(state *State, text string) *Node {
	if found := FindNodes(state, text); len(found) > 0 {
		return found[0]
	}
	return nil
}

// NameOf returns how an operator knows the node at an endpoint: by its address, and also by its port if a member has
// the same address and another port.
func (s *State) NameOf(at helenus.Endpoint) string {
	sharesAddress := func(n *Node) bool { return n.Broadcast.Addr() == at.Addr() && n.Broadcast != at }
	if slices.ContainsFunc(s.Nodes, sharesAddress) {
		return at.String()
	}
	return at.Addr().String()
}
