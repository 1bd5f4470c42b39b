package meta

import (
	"slices"
	"testing"

	"helenus"
)

func TestOnlyLiveNodesAreDonors(t *testing.T) {
	s := must(t, New(nil), Found{ClusterID: ClusterID{1}, ClusterName: "c",
		Partitioner: "org.apache.cassandra.dht.Murmur3Partitioner"})
	for i := byte(1); i <= 2; i++ {
		s = must(t, s, Register{member(i, int64(i)*100)})
	}
	leaves := s.Nodes[1].HostID
	if removal := must(t, s, BeginMovement{Leaving: []helenus.HostID{leaves}}); removal.Movement.Donors != nil {
		t.Errorf("the removal of a dead node has the donors %v", removal.Movement.Donors)
	}
	s = must(t, s, Decommission(leaves, true))
	if !slices.Contains(s.Movement.Donors, leaves) {
		t.Errorf("a decommission has the donors %v", s.Movement.Donors)
	}
	if must(t, s, ReleaseDonors{s.Movement.CopyEpoch(), []helenus.HostID{leaves}}).Movement.NeedsDonor(leaves) {
		t.Error("the movement still needs a released donor")
	}
}
