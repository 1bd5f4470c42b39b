package operations

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// blockDials keeps some nodes from connecting to another, or lets them again.
func blockDials(r *harness.Cluster, to *sim.Node, on bool, from ...*sim.Node) {
	for _, n := range from {
		r.Network().RejectDials(n.Host(), to.Host(), on)
		r.Network().Break(n.Host(), to.Host())
	}
	r.RunFor(20 * time.Second)
}

// wantsServed checks that every node serves the consistency levels that two of three replicas can meet.
func wantsServed(r *harness.Cluster) {
	for i, n := range r.Nodes {
		for k := range 6 {
			key := fmt.Sprint(i, "-", k)
			r.Must(n, helenus.Quorum, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', 1) IF NOT EXISTS", key),
				fmt.Sprintf("UPDATE ks.r SET v = 2 WHERE k = '%s'", key))
			r.Want(n, helenus.Quorum, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", key), "2")
			r.Must(n, helenus.One, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", key))
		}
		r.Must(n, helenus.Quorum, "SELECT count(*) FROM ks.r")
	}
}

// TestNodeThatAcceptsNoConnections: the node stays up, so its peers must report it by other means.
func TestNodeThatAcceptsNoConnections(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4}, func(r *harness.Cluster) {
		blocked, peers := r.Nodes[0], r.Nodes[1:]
		advice := "Cannot connect to " + blocked.Options.Address
		blockDials(r, blocked, true, peers...)
		for _, n := range r.Nodes {
			r.WantAdvice(r.MustCtl(n, "status"), advice, "allow TCP and UDP port 7000")
		}
		for _, n := range peers {
			values := harness.Admin[report.Metrics](r, n, "/metrics", "").Values("peer_unreachable")
			if len(values) != 1 || !strings.Contains(fmt.Sprint(values[0].Labels), blocked.Options.Address) {
				r.Errorf("peer_unreachable on %s is %v", n.Name(), values)
			}
		}
		wantsServed(r)

		blockDials(r, blocked, false, peers...)
		for _, n := range r.Nodes {
			if status := r.MustCtl(n, "status"); strings.Contains(status, "Cannot connect") {
				r.Errorf("after the port was opened, %s reports:\n%s", n.Name(), status)
			}
		}
	})
}

// TestOneWayLink: a firewall rejects the connections of one node to another, or drops all its packets to that node.
func TestOneWayLink(t *testing.T) {
	for _, drops := range []bool{false, true} {
		harness.Run(t, 1, sim.Layout{Nodes: 4}, func(r *harness.Cluster) {
			from, to := r.Nodes[0], r.Nodes[1]
			observer := r.Nodes[2]
			r.Network().Cut(from.Host(), to.Host(), drops)
			blockDials(r, to, !drops, from)
			r.RunFor(15 * time.Second) // the doctor ignores nodes that have just started
			r.WantAdvice(r.MustCtl(from, "status"), "Cannot connect to "+to.Options.Address)
			r.AdminContains(observer, "/doctor", "", to.Options.Address, "cannot be reached from "+from.Options.Address)
			wantsServed(r)
			r.Network().Cut(from.Host(), to.Host(), false)
			blockDials(r, to, false, from)
		})
	}
}
