package meta

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"helenus"
)

// VotersMax is the maximum number of voters.
const VotersMax = 5

func (v SetVoters) apply(s *State) (*State, error) {
	switch len(v.Voters) {
	case 1, 3, VotersMax:
	default:
		return nil, fmt.Errorf("meta: %d voters; there are 1, 3 or %d", len(v.Voters), VotersMax)
	}
	if v.Group == (GroupID{}) || v.Group == s.Group {
		return nil, fmt.Errorf("meta: a new set of voters needs a new id")
	}
	for i, id := range v.Voters {
		if s.Node(id) == nil {
			return nil, fmt.Errorf("meta: voter %s is not a member", id)
		}
		if i > 0 && bytes.Compare(v.Voters[i-1][:], id[:]) >= 0 {
			return nil, fmt.Errorf("meta: voter %s is out of order", id)
		}
	}
	n := s.clone()
	n.Voters, n.Group = v.Voters, v.Group
	return n, nil
}

// IsVoter reports whether a node is one of the voters.
func (s *State) IsVoter(id helenus.HostID) bool { return slices.Contains(s.Voters, id) }

// NoMajorityError reports that a node has contacted the voters, and most of them are unreachable. A timeout proves
// less, because the voters may be busy or electing a leader.
type NoMajorityError struct{ Refusal *helenus.Error }

func (e *NoMajorityError) Error() string { return e.Refusal.Error() }

// Unwrap returns the error that clients and operators receive.
func (e *NoMajorityError) Unwrap() error { return e.Refusal }

// NoMajority reports whether err is a NoMajorityError.
func NoMajority(err error) bool {
	_, ok := errors.AsType[*NoMajorityError](err)
	return ok
}

// VoteBlocksLeaving reports whether a leaving node must lose its vote before the current movement can end. A node that
// is being replaced need not, because its successor inherits the vote.
func (s *State) VoteBlocksLeaving(id helenus.HostID) bool {
	return s.IsVoter(id) && s.heirOf(id) == nil
}

// heirOf returns the node that replaces a voter in the current movement and inherits its vote, or nil.
func (s *State) heirOf(voter helenus.HostID) *Node {
	if s.Movement == nil || len(s.Voters) == 1 {
		return nil
	}
	for _, n := range s.Nodes {
		if n.Replaces == voter && s.Movement.Changes(n.HostID) && !s.IsVoter(n.HostID) {
			return n
		}
	}
	return nil
}

// passVotes gives the votes of replaced nodes to their successors. It modifies s, the unpublished State in which the
// movement of old has finished.
//
// Doing so in the change that ends the movement keeps the number of voters. Earlier, an abort could still remove the
// successor, and a cluster of three has no other node to take the seat. The successor need not respond first, as other
// new voters must: it takes the seat of a dead node, so the new group has every live voter of the old one.
func (s *State) passVotes(old *State) {
	voters := slices.Clone(old.Voters)
	for i, id := range voters {
		if heir := old.heirOf(id); heir != nil {
			voters[i] = heir.HostID
		}
	}
	if slices.Equal(voters, old.Voters) {
		return
	}
	slices.SortFunc(voters, compareHosts)
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(old.Group[:], uint64(old.Epoch)))
	s.Voters, s.Group = voters, GroupID(sum[:])
}
