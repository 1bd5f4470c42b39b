package meta

import (
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// namedMax limits how many nodes and keyspaces an error message lists.
const namedMax = 5

// describeMovement describes the movement in progress for an error message, by listing its nodes and keyspaces.
func (s *State) describeMovement() string {
	var all []string
	for _, n := range s.Nodes {
		if s.Movement.Changes(n.HostID) {
			all = append(all, fmt.Sprintf("%s is %s", n.Broadcast.Addr(), strings.ToLower(n.State.String())))
		}
	}
	for _, k := range s.Movement.Before {
		all = append(all, "keyspace "+k.Keyspace+" is changing its replication")
	}
	if len(all) > namedMax {
		all = append(all[:namedMax], fmt.Sprintf("and %d more", len(all)-namedMax))
	}
	return strings.Join(all, ", ")
}

// tokenTaken returns the error message for a token that belongs to another node.
func (s *State) tokenTaken(t token.Token, owner *Node) string {
	return fmt.Sprintf("token %s belongs to node %s (%s): choose another one; ctl ring lists those that are taken",
		s.Partitioner.Format(t), owner.Broadcast.Addr(), owner.HostID)
}

// errSharedToken returns the error for a movement after which two nodes would own the same token.
func (s *State) errSharedToken() error {
	_, after := s.rings()
	seen := map[token.Token]bool{}
	for _, n := range after.Nodes() {
		for _, t := range n.Tokens {
			if seen[t] {
				owns := func(o *Node) bool { return o.State != ring.Joining && slices.Contains(o.Tokens, t) }
				if i := slices.IndexFunc(s.Nodes, owns); i >= 0 {
					return helenus.Invalid("%s", s.tokenTaken(t, s.Nodes[i]))
				}
			}
			seen[t] = true
		}
	}
	return helenus.Invalid("a new token would belong to two nodes: give each its own")
}
