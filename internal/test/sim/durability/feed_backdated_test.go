package durability

import (
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// TestFeedOfBackdatedWrite sends a write whose timestamp is older than a tombstone that only dc2 has purged. The write
// takes effect there, and stays hidden in dc1 until that has purged the tombstone too. The feed must agree with dc1.
func TestFeedOfBackdatedWrite(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 6, Datacenters: 2, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		const skew = 11 * harness.Day
		near := r.Nodes[0]
		r.Define("CREATE TABLE ks.t " + wideTable)
		r.RunFor(time.Second) // until all nodes have the table
		c := createFeed(r, report.FeedSettings{Datacenter: string(near.Options.Datacenter)}, "t")
		for _, n := range r.Nodes {
			r.MustCtl(n, "disableautocompaction ks")
		}

		r.Must(near, helenus.All, "DELETE FROM ks.t USING TIMESTAMP 100 WHERE k = 6")
		r.FlushAll()
		r.RepairAt(skew - harness.Day) // a table's first repair releases nothing
		r.RepairAt(skew)
		c.now = func() time.Time { return time.Now().Add(skew) }
		for _, n := range r.Nodes {
			if n.Options.Datacenter != near.Options.Datacenter {
				r.MustCtl(n, "compact ks t")
			}
		}
		r.Must(near, helenus.All, "UPDATE ks.t USING TIMESTAMP 80 SET s = 7 WHERE k = 6")

		// The read repair of the first comparison changes nothing, because the tombstone hides it too.
		for range 2 {
			if err := c.compare("t"); err == nil || !strings.Contains(err.Error(), `only the table [{"k":6,"s":7}]`) {
				r.Errorf("want the cell in a read at ALL, and not in the feed: %v", err)
			}
		}
		r.Want(near, helenus.LocalQuorum, "SELECT count(*) FROM ks.t", "0")

		if err := c.compareAfterPurging("t"); err != nil {
			r.Errorf("%v", err)
		}
		r.Want(near, helenus.LocalQuorum, "SELECT s FROM ks.t", "7")
	})
}
