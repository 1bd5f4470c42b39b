package meta

import (
	"slices"
	"testing"

	"helenus"
)

// TestDonorsNeedLevel2: a movement of level 1 has the State that release 0.3.0 computes for it.
func TestDonorsNeedLevel2(t *testing.T) {
	for _, level := range []Level{Level1, Level2} {
		s := must(t, New(nil), Found{ClusterID: ClusterID{1}, ClusterName: "c",
			Partitioner: "org.apache.cassandra.dht.Murmur3Partitioner"})
		for i := byte(1); i <= 2; i++ {
			n := member(i, int64(i)*100)
			n.Level = level
			s = must(t, s, Register{n})
		}
		leaves := s.Nodes[1].HostID
		if removal := must(t, s, BeginMovement{Leaving: []helenus.HostID{leaves}}); removal.Movement.Donors != nil {
			t.Errorf("level %d: the removal of a dead node has the donors %v", level, removal.Movement.Donors)
		}
		s = must(t, s, Decommission(leaves, true))
		if got := slices.Contains(s.Movement.Donors, leaves); got != (level == Level2) {
			t.Errorf("level %d: a decommission has the donors %v", level, s.Movement.Donors)
		}
		next, err := Apply(s, ReleaseDonors{s.Movement.CopyEpoch(), []helenus.HostID{leaves}})
		if (err == nil) != (level == Level2) || (err == nil && next.Movement.NeedsDonor(leaves)) {
			t.Errorf("level %d: the release of a donor: %v", level, err)
		}
	}
}
