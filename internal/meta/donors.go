package meta

import (
	"fmt"
	"slices"

	"helenus"
	"helenus/internal/ring"
)

// ReleaseDonors records that a movement needs nothing more from some of its donors: they have handed off their hints
// and batches, or they are permanently lost. Unlike AcceptLoss, it never lets a movement proceed without a quorum.
type ReleaseDonors struct {
	Movement Epoch // the Movement.CopyEpoch
	Hosts    []helenus.HostID
}

// Kind implements Change.
func (ReleaseDonors) Kind() string { return "release_donors" }

func (d ReleaseDonors) apply(s *State) (*State, error) {
	// After a restart, the donors must stream again, possibly to other receivers. A release that was delayed from
	// before the restart would let the movement end without their data.
	if s.Movement == nil || s.Movement.CopyEpoch() != d.Movement {
		return nil, fmt.Errorf("meta: the movement of epoch %d has ended or restarted", d.Movement)
	}
	m := *s.Movement
	for _, id := range d.Hosts {
		if m.NeedsDonor(id) {
			m.Released = append(slices.Clip(m.Released), id)
		}
	}
	if len(m.Released) == len(s.Movement.Released) {
		return s, nil
	}
	n := s.clone()
	n.Movement = &m
	return n, nil
}

// NeedsDonor reports whether a node is a donor that has not been released.
func (m *Movement) NeedsDonor(id helenus.HostID) bool {
	return slices.Contains(m.Donors, id) && !slices.Contains(m.Released, id)
}

// HandsOff reports whether a node passes its hints and batches on to other nodes instead of keeping them. That holds
// for a leaving donor once reads have switched, and for any node that is no longer a member.
func (s *State) HandsOff(id helenus.HostID) bool {
	n := s.Node(id)
	m := s.Movement
	if n == nil {
		return s.Founded()
	}
	return n.State == ring.Leaving && m != nil && m.Phase == Switched && slices.Contains(m.Donors, id)
}

// Stays reports whether a node is a member, and remains one however the current movement ends.
func (s *State) Stays(id helenus.HostID) bool {
	n := s.Node(id)
	return n != nil && (n.State == ring.Normal || n.State == ring.Moving)
}

// donors computes Movement.Donors. running lists the leaving nodes that are not being removed as dead.
func (s *State) donors(running []helenus.HostID) (out []helenus.HostID) {
	losing := s.nodesLosingData()
	for _, n := range s.Nodes {
		among := losing
		if n.State == ring.Leaving {
			among = running
		}
		if slices.Contains(among, n.HostID) {
			out = append(out, n.HostID)
		}
	}
	return out
}
