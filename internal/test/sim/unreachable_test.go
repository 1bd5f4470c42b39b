package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
)

// blockDials keeps some nodes from connecting to another, or lets them again.
func (r *testCluster) blockDials(to *Node, on bool, from ...*Node) {
	for _, n := range from {
		r.net.RejectDials(n.host, to.host, on)
		r.net.Break(n.host, to.host)
	}
	r.RunFor(20 * time.Second)
}

// wantsServed checks that every node serves the consistency levels that two of three replicas can meet.
func (r *testCluster) wantsServed() {
	for i, n := range r.nodes {
		for k := range 6 {
			key := fmt.Sprint(i, "-", k)
			r.must(n, helenus.Quorum, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', 1) IF NOT EXISTS", key),
				fmt.Sprintf("UPDATE ks.r SET v = 2 WHERE k = '%s'", key))
			r.wants(n, helenus.Quorum, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", key), "2")
			r.must(n, helenus.One, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", key))
		}
		r.must(n, helenus.Quorum, "SELECT count(*) FROM ks.r")
	}
}

// TestNodeThatAcceptsNoConnections: the node stays up, so its peers must report it by other means.
func TestNodeThatAcceptsNoConnections(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 4}, func(r *testCluster) {
		blocked, peers := r.nodes[0], r.nodes[1:]
		advice := "Cannot connect to " + blocked.options.Address
		r.blockDials(blocked, true, peers...)
		for _, n := range r.nodes {
			r.wantsAdvice(r.mustCtl(n, "status"), advice, "allow TCP and UDP port 7000")
		}
		for _, n := range peers {
			values := admin[report.Metrics](r, n, "/metrics", "").Values("peer_unreachable")
			if len(values) != 1 || !strings.Contains(fmt.Sprint(values[0].Labels), blocked.options.Address) {
				r.Errorf("peer_unreachable on %s is %v", n.name, values)
			}
		}
		r.wantsServed()

		r.blockDials(blocked, false, peers...)
		for _, n := range r.nodes {
			if status := r.mustCtl(n, "status"); strings.Contains(status, "Cannot connect") {
				r.Errorf("after the port was opened, %s reports:\n%s", n.name, status)
			}
		}
	})
}

// TestOneWayLink: a firewall rejects the connections of one node to another, or drops all its packets to that node.
func TestOneWayLink(t *testing.T) {
	for _, drops := range []bool{false, true} {
		inCluster(t, 1, Layout{Nodes: 4}, func(r *testCluster) {
			from, to := r.nodes[0], r.nodes[1]
			observer := r.nodes[2]
			r.net.Cut(from.host, to.host, drops)
			r.blockDials(to, !drops, from)
			r.RunFor(15 * time.Second) // the doctor ignores nodes that have just started
			r.wantsAdvice(r.mustCtl(from, "status"), "Cannot connect to "+to.options.Address)
			r.adminContains(observer, "/doctor", "", to.options.Address, "cannot be reached from "+from.options.Address)
			r.wantsServed()
			r.net.Cut(from.host, to.host, false)
			r.blockDials(to, false, from)
		})
	}
}
