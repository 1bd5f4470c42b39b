package durability

import (
	"slices"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// withFeed runs a scenario on a cluster whose feed f has published the table ks.t.
func withFeed(t *testing.T, nodes int, scenario func(*harness.Cluster, *consumer)) {
	harness.Run(t, 1, sim.Layout{Nodes: nodes, Replicas: nodes, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
		c := createFeed(r, report.FeedSettings{}, "t")
		writeRows(r, 0, 5)
		c.wantEqual("t")
		scenario(r, c)
	})
}

// moveStopped gives stopped nodes new addresses, and makes all members their seeds.
func moveStopped(r *harness.Cluster, nodes ...*sim.Node) {
	var addresses, seeds []string
	for _, n := range nodes {
		addresses = append(addresses, sim.NodeAddress(100+slices.Index(r.Nodes, n)))
	}
	for _, n := range r.Nodes {
		if !slices.Contains(nodes, n) {
			seeds = append(seeds, n.Host().Addr().String())
		}
	}
	if err := r.Readdress(nodes, addresses, append(seeds, addresses...)); err != nil {
		r.T.Fatal(err)
	}
}

func TestFeedPausesWhenAllAddressesChange(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		withFeed(t, nodes, func(r *harness.Cluster, c *consumer) {
			r.StopAndWait(r.Nodes...)
			moveStopped(r, r.Nodes...)
			before := len(c.matching(""))
			for range 2 { // by the second start, the metadata has the new addresses
				r.RestartAndWait(r.Nodes...)
				writeRows(r, 5, 10)
				r.RunFor(20 * time.Second)
				feedCtl(r, "status", 1, "all nodes at new addresses", "ctl feed resume f")
				wantFeedAlert(r, true)
				c.wantEvents("", before)
				r.StopAndWait(r.Nodes...)
			}

			r.RestartAndWait(r.Nodes...)
			feedCtl(r, "resume f", 0)
			c.wantEqual("t")
			feedCtl(r, "status", 0)
			wantFeedAlert(r, false)
		})
	}
}

// TestFeedWaitsInPartialClone starts only two nodes of three, at new addresses.
func TestFeedWaitsInPartialClone(t *testing.T) {
	start := func(r *harness.Cluster, c *consumer) {
		feedCtl(r, "create g --tables ks.t --to file:///x", 0)
		r.StopAndWait(r.Nodes...)
		moved := r.Nodes[:2]
		moveStopped(r, moved...)
		before := len(c.matching(""))
		r.RestartAndWait(moved...)
		r.RunFor(20 * time.Second)
		r.StopAndWait(moved[0])
		r.RestartAndWait(moved[0])
		r.Must(moved[0], helenus.Quorum, "INSERT INTO ks.t (k, v) VALUES (77, 1)")
		r.RunFor(20 * time.Second)
		feedCtl(r, "status f", 2, "all running nodes have started at new addresses")
		wantFeedAlert(r, true)
		c.wantEvents("", before)
	}
	withFeed(t, 3, func(r *harness.Cluster, c *consumer) {
		start(r, c)
		r.RestartAndWait(r.Nodes[2]) // at its old address, so this is no clone
		c.wantEqual("t")
		feedCtl(r, "status", 0)
	})
	withFeed(t, 3, func(r *harness.Cluster, c *consumer) {
		start(r, c)
		feedCtl(r, "resume f", 0)
		r.RunFor(20 * time.Second)
		if len(c.matching(`"k":77`)) == 0 {
			t.Error("the resumed feed does not publish")
		}
		feedCtl(r, "status g", 1, "all nodes at new addresses")
	})
}

func TestFeedRunsWhileAddressesChangeOneByOne(t *testing.T) {
	withFeed(t, 3, func(r *harness.Cluster, c *consumer) {
		for _, n := range r.Nodes {
			r.StopAndWait(n)
			moveStopped(r, n)
			r.RestartAndWait(n)
			r.RunFor(5 * time.Second)
		}
		r.StopAndWait(r.Nodes...)
		r.RestartAndWait(r.Nodes...)
		writeRows(r, 5, 10)
		c.wantEqual("t")
		feedCtl(r, "status", 0)
	})
}
