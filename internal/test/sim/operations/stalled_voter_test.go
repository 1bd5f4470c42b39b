package operations

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// TestSchemaChangesBesideStalledVoter: a node that is no voter polls a random member for metadata. If that one waits
// for its disk, the node must still fetch a new epoch from a coordinator, because every QUORUM needs both healthy
// replicas.
func TestSchemaChangesBesideStalledVoter(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4, Racks: 1}, func(r *harness.Cluster) {
		leader, followers := r.LeaderAndFollowers()
		isVoter := func(n *sim.Node) bool { return slices.Contains(leader.State().Voters, n.HostID()) }
		stalled := followers[slices.IndexFunc(followers, isVoter)]
		poller := followers[slices.IndexFunc(followers, func(n *sim.Node) bool { return !isVoter(n) })]
		key := r.KeysOf(1, leader, stalled, poller)[0]
		stalled.Hold(harness.MetadataLogFiles)
		defer stalled.Hold()
		for i := range 40 {
			r.Must(leader, helenus.Quorum, fmt.Sprintf("ALTER TABLE ks.r WITH comment = '%d'", i),
				fmt.Sprintf("DELETE FROM ks.r WHERE k = '%s'", key))
			r.RunFor(time.Second)
		}
	})
}
