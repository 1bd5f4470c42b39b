package sim

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/report"
)

// asJob starts a job and waits for its end, which must fail with some words or, without any,
// be done.
func (r *ring) asJob(n *Node, path, body, words string) {
	r.ends(n, told[report.Job](r, n, path, body), words)
}

func (r *ring) wantsReplication(n *Node, keyspace, want string) {
	options := n.State().Schema.Keyspaces[keyspace].Replication.Options
	var pairs []string
	for _, dc := range slices.Sorted(maps.Keys(options)) {
		pairs = append(pairs, dc+":"+options[dc])
	}
	if got := strings.Join(pairs, ","); got != want {
		r.Errorf("keyspace %s has %v, want %s", keyspace, got, want)
	}
}

// TestDatacenterByCommand: one job brings all keyspaces to a datacenter, and one takes it away.
// An abort ends the job, and the same request does the rest.
func TestDatacenterByCommand(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Racks: 3}, func(r *ring) {
		const rows, far = 20, `{"name": "dc2", "factor": 2}`
		first := r.nodes[0]
		r.fillLarge(1, rows)
		r.asJob(first, "/replication", `{"keyspace": "large", "factors": "dc1:2"}`, "")
		r.wantsReplication(first, "large", "dc1:2")
		r.asJob(first, "/datacenter/add", far, "no node is in datacenter dc2")
		second, other := r.addIn("dc2"), r.addIn("dc2")
		r.atRest(time.Minute)
		r.asJob(first, "/datacenter/add", `{"name": "dc2"}`, "keyspace ks would have 3 replicas in datacenter dc2, which has nodes for 2")
		plan := told[report.Preview](r, first, "/datacenter/add/preview?name=dc2&factor=2", "")
		if len(plan.Receivers) != 2 || plan.Bytes < 2*rows*4<<10 {
			r.Errorf("two replicas of %d rows of 8 KiB: %+v", rows, plan)
		}
		r.wantsReplication(first, "large", "dc1:2")

		r.throttle("4KiB/s")
		adding := told[report.Job](r, first, "/datacenter/add", far)
		r.RunUntil(time.Minute, func() bool { return first.State().Movement != nil && first.State().Replicates("large") })
		r.underWay(first, adding)
		r.operate(first, "/movement/abort", "{}")
		r.ends(first, adding, "have their new replication and keep it: ks")
		r.wantsReplication(first, "large", "dc1:2")
		r.throttle("0KiB/s")
		r.asJob(first, "/datacenter/add", far, "")
		r.wantsReplication(first, "large", "dc1:2,dc2:2")
		if got := r.count(second, helenus.LocalOne, "SELECT k FROM large.t"); got != rows {
			r.Errorf("the new datacenter has %d rows, want %d", got, rows)
		}

		r.define("CREATE KEYSPACE only WITH replication = {'class': 'NetworkTopologyStrategy', 'dc2': 1}")
		r.asJob(second, "/datacenter/remove", far, "ask one that stays")
		r.asJob(first, "/datacenter/remove", far, "keyspace only has replicas only in datacenter dc2")
		r.define("DROP KEYSPACE only")
		r.asJob(first, "/datacenter/remove", far, "clients are connected to node")
		r.wantsReplication(first, "large", "dc1:2,dc2:2")
		r.asJob(first, "/datacenter/remove", `{"name": "dc2", "force": true}`, "")
		r.wantsReplication(first, "large", "dc1:2")
		if got := r.count(first, helenus.All, "SELECT k FROM large.t"); got != rows || len(first.State().Nodes) != 3 {
			r.Errorf("%d rows and %d members are left, want %d and 3", got, len(first.State().Nodes), rows)
		}
		r.RunFor(10 * time.Second)
		r.removed(second)
		r.removed(other)
	})
}

// TestDryRunOfJoin: a member tells what new nodes would get, and changes nothing.
func TestDryRunOfJoin(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Racks: 3}, func(r *ring) {
		first := r.nodes[0]
		r.fillLarge(3, 20)
		epoch := first.State().Epoch
		replace := "/bootstrap/preview?replaces=" + address(2)
		r.says(first, replace, "", "only a dead node can be replaced")
		three := told[report.Preview](r, first, "/bootstrap/preview?racks=rack1&racks=rack2&racks=rack3", "")
		r.stop(r.nodes[2])
		whole := told[report.Preview](r, first, replace, "")
		if len(whole.Receivers) != 1 || len(three.Receivers) != 3 || three.Receivers[0].Address != "new node 1 in rack1" {
			r.t.Fatalf("a replacement: %+v\nthree more: %+v", whole, three)
		}
		// A replacement merges two replicas of everything. Each of six nodes has half of one.
		if share := float64(three.Bytes) / float64(whole.Bytes); share < 0.6 || share > 0.9 {
			r.Errorf("three new nodes get %d bytes, a replacement %d", three.Bytes, whole.Bytes)
		}
		r.says(first, "/bootstrap/preview?replaces=10.9.9.9", "", "no member has the address")
		r.says(first, "/replication/preview?keyspace=large&factors=dc1", "", "are no replication factors")
		r.says(first, "/replication/preview?keyspace=large&factors=dc7:1", "", "dc7")
		if first.State().Epoch != epoch {
			r.Errorf("the dry runs have changed the metadata")
		}
	})
}
