package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"helenus"
)

// TestSchemaChangesBesideStalledVoter: a node that is no voter polls a random member for metadata. If that one waits for
// its disk, the node must still fetch a new epoch from a coordinator, because every QUORUM needs both healthy replicas.
func TestSchemaChangesBesideStalledVoter(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 4, Racks: 1}, func(r *testCluster) {
		leader, followers := r.leaderAndFollowers()
		isVoter := func(n *Node) bool { return slices.Contains(leader.State().Voters, n.HostID()) }
		stalled := followers[slices.IndexFunc(followers, isVoter)]
		poller := followers[slices.IndexFunc(followers, func(n *Node) bool { return !isVoter(n) })]
		key := r.keysOf(1, leader, stalled, poller)[0]
		stalled.Hold(learning)
		defer stalled.Hold()
		for i := range 40 {
			r.must(leader, helenus.Quorum, fmt.Sprintf("ALTER TABLE ks.r WITH comment = '%d'", i),
				fmt.Sprintf("DELETE FROM ks.r WHERE k = '%s'", key))
			r.RunFor(time.Second)
		}
	})
}
