package balance

import (
	"fmt"
	"slices"
)

// Apply returns a copy of r after one step of a plan. g supplies the location of joining nodes.
func Apply(r *Ring, g *Goal, s *Step) (*Ring, error) {
	members := r.Clone()
	for _, j := range g.Join {
		if members.NodeIndex(j.ID) < 0 && j.ID == s.Node {
			members.Nodes = append(members.Nodes, Node{ID: j.ID, DC: j.DC, Rack: j.Rack, Weight: WeightOne})
		}
	}

	m := &Model{Ring: members, ByID: map[string]int{s.Node: members.NodeIndex(s.Node)}}
	if m.ByID[s.Node] < 0 {
		return nil, fmt.Errorf("balance: step %d: unknown node %s", s.N, s.Node)
	}
	a, err := m.action(s)
	if err != nil {
		return nil, fmt.Errorf("balance: step %d: %w", s.N, err)
	}

	n := &members.Nodes[a.Node]
	if a.Kind == LeaveNode {
		members.Nodes = slices.Delete(members.Nodes, a.Node, a.Node+1)
		return members, nil
	}

	for _, gone := range a.From {
		at := slices.Index(n.Tokens, gone)
		if at < 0 {
			return nil, fmt.Errorf("balance: step %d: %s does not hold token %s", s.N, n.ID, members.FormatToken(gone))
		}
		n.Tokens = slices.Delete(n.Tokens, at, at+1)
	}
	n.Tokens = append(n.Tokens, a.To...)
	return members, nil
}
