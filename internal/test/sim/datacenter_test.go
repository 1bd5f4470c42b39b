package sim

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/testenv"
)

func (r *testCluster) wantsReplication(n *Node, keyspace, want string) {
	options := n.State().Schema.Keyspaces[keyspace].Replication.Options
	var pairs []string
	for _, dc := range slices.Sorted(maps.Keys(options)) {
		pairs = append(pairs, dc+":"+options[dc])
	}
	if got := strings.Join(pairs, ","); got != want {
		r.Errorf("keyspace %s has %v, want %s", keyspace, got, want)
	}
}

// withSecondDatacenter adds two nodes in dc2. They hold no replicas of the keyspaces ks and large.
func (r *testCluster) withSecondDatacenter(rows int) (second, other *Node) {
	r.fillLarge(1, rows)
	r.runJob(r.nodes[0], "/replication", `{"keyspace": "large", "factors": "dc1:2"}`, "")
	second, other = r.addIn("dc2"), r.addIn("dc2")
	r.awaitStable(time.Minute)
	return second, other
}

// fillOnlyOn creates a table whose rows only one replica has. The removal of its datacenter then has data to stream,
// and a throttle can hold it up.
func (r *testCluster) fillOnlyOn(n *Node) {
	r.define("CREATE TABLE large.unrepaired (k int PRIMARY KEY, v text)")
	r.mustCtl(n, "repair pause")
	r.mustCtl(n, "disablehandoff")
	r.cutOff(n, true)
	r.RunFor(convicted)
	for k := range 20 {
		r.must(n, helenus.One,
			fmt.Sprintf("INSERT INTO large.unrepaired (k, v) VALUES (%d, '%x')", k, r.Rand().Perm(2000)))
	}
	r.cutOff(n, false)
	r.RunFor(convicted)
}

// moving starts a job and waits until all nodes know about its movement.
func (r *testCluster) moving(n *Node, path, body string) report.Job {
	j := admin[report.Job](r, n, path, body)
	if !r.RunUntil(time.Minute, func() bool { return n.State().Movement != nil && r.agreed() }) {
		r.Errorf("no movement started: %+v", admin[report.Job](r, n, "/jobs/"+j.ID, ""))
	}
	return j
}

const (
	addFar    = `{"name": "dc2", "factor": 2}`
	removeFar = `{"name": "dc2", "force": true}`
)

// TestDatacenterByCommand checks that one job extends all keyspaces to a datacenter and another removes it, and that an
// abort fully reverts either.
func TestDatacenterByCommand(t *testing.T) {
	testenv.Slow(t)
	inCluster(t, 1, Layout{Nodes: 3, Racks: 3}, func(r *testCluster) {
		const rows = 20
		first := r.nodes[0]
		r.runJob(first, "/datacenter/add", addFar, "no node is in datacenter dc2")
		second, other := r.withSecondDatacenter(rows)
		r.define("CREATE KEYSPACE bare WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 1}")
		r.runJob(first, "/datacenter/add", `{"name": "dc2"}`,
			"keyspace ks would have 3 replicas in datacenter dc2, whose node count is 2")
		plan := admin[report.Preview](r, first, "/datacenter/add/preview?name=dc2&factor=2", "")
		if len(plan.Receivers) != 2 || plan.Bytes < 2*rows*4<<10 ||
			!slices.Contains(plan.Notes, "Keyspace large would go from dc1:2 to dc1:2,dc2:2.") {
			r.Errorf("two replicas of %d rows of 8 KiB: %+v", rows, plan)
		}
		aborted := func(path, body string) {
			r.throttle("4KiB/s")
			j := r.moving(first, path, body)
			r.awaitProgress(first, j)
			r.operate(first, "/movement/abort", "{}")
			r.awaitJob(first, j, "aborted; the ring is unchanged")
			r.throttle("0KiB/s")
			r.awaitStable(time.Minute)
		}
		aborted("/datacenter/add", addFar)
		r.wantsReplication(first, "bare", "dc1:1")
		r.wantsReplication(first, "ks", "dc1:3")
		r.wantsReplication(first, "large", "dc1:2")
		r.runJob(first, "/datacenter/add", addFar, "")
		r.runJob(second, "/datacenter/add", addFar, "")
		if got := r.count(second, helenus.LocalOne, "SELECT k FROM large.t"); got != rows {
			r.Errorf("the new datacenter has %d rows, want %d", got, rows)
		}

		r.define("CREATE KEYSPACE only WITH replication = {'class': 'NetworkTopologyStrategy', 'dc2': 1}")
		r.runJob(second, "/datacenter/remove", addFar, "on a node that stays")
		r.runJob(first, "/datacenter/remove", addFar, "keyspace only has replicas only in datacenter dc2")
		r.define("ALTER KEYSPACE only WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 4}")
		r.runJob(first, "/datacenter/remove", addFar,
			"keyspace only has 4 replicas, but the node count would drop to 3")
		r.define("DROP KEYSPACE only")
		r.runJob(first, "/datacenter/remove", addFar, "clients are connected to node")
		r.fillOnlyOn(second)
		aborted("/datacenter/remove", removeFar)
		r.wantsReplication(first, "bare", "dc1:1,dc2:2")
		r.wantsReplication(first, "large", "dc1:2,dc2:2")
		r.runJob(first, "/datacenter/remove", removeFar, "")
		r.wantsReplication(first, "large", "dc1:2")
		if got := r.count(first, helenus.All, "SELECT k FROM large.t"); got != rows || len(first.State().Nodes) != 3 {
			r.Errorf("%d rows and %d members are left, want %d and 3", got, len(first.State().Nodes), rows)
		}
		r.RunFor(10 * time.Second)
		r.removed(second)
		r.removed(other)
	})
}

// TestDatacenterJobSurvivesRestart kills and restarts the node that received the request. The operation continues, and
// the same request on another node waits for it to finish. System keyspaces are altered too.
func TestDatacenterJobSurvivesRestart(t *testing.T) {
	testenv.Slow(t)
	inCluster(t, 1, Layout{Nodes: 3, Racks: 3}, func(r *testCluster) {
		const rows = 20
		first, asked := r.nodes[0], r.nodes[1]
		second, other := r.withSecondDatacenter(rows)
		r.define("CREATE KEYSPACE zulu WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 1}")
		r.runJob(first, "/replication", `{"keyspace": "system_auth", "factors": "dc1:3"}`, "")
		r.runJob(first, "/replication", `{"keyspace": "system_traces", "factors": "dc2:2"}`, "")
		outlives := func(path, body string) {
			r.throttle("1KiB/s")
			r.moving(asked, path, body)
			r.die(asked)
			again := admin[report.Job](r, first, path, body)
			r.restart(asked)
			if j := admin[report.Job](r, first, "/jobs/"+again.ID, ""); j.State != report.Running {
				r.Errorf("the repeated request did not wait for the movement: %+v", j)
			}
			if _, err := r.query(
				first,
				helenus.One,
				"ALTER KEYSPACE zulu WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 1, 'dc2': 2}",
			); (err != nil) != (body == removeFar) {
				r.Errorf("ALTER KEYSPACE with the datacenter during %s: %v", path, err)
			}
			r.throttle("0KiB/s")
			r.awaitJob(first, again, "")
		}
		outlives("/datacenter/add", addFar)
		r.wantsReplication(first, "system_auth", "dc1:3,dc2:2")
		if got := r.count(second, helenus.LocalQuorum, "SELECT k FROM large.t"); got != rows {
			r.Errorf("the new datacenter has %d rows, want %d", got, rows)
		}
		r.fillOnlyOn(second)
		outlives("/datacenter/remove", removeFar)
		r.wantsReplication(first, "zulu", "dc1:1")
		r.wantsReplication(first, "system_auth", "dc1:3")
		r.wantsReplication(first, "system_traces", "dc1:2")
		r.RunFor(10 * time.Second)
		r.removed(second)
		r.removed(other)
	})
}

// TestLostDatacenter checks that a dead datacenter can be removed once the operator accepts data loss, also after an
// ALTER KEYSPACE that waits for its nodes, and after they were assassinated.
func TestLostDatacenter(t *testing.T) {
	testenv.Slow(t)
	for _, assassinated := range []bool{false, true} {
		inCluster(t, 1, Layout{Nodes: 3, Racks: 3}, func(r *testCluster) {
			const rows = 5
			first := r.nodes[0]
			second, other := r.withSecondDatacenter(rows)
			r.runJob(first, "/datacenter/add", addFar, "")
			r.die(second, other)
			r.nodes = r.nodes[:3]
			r.load.Nodes = r.nodes
			r.runJob(first, "/datacenter/remove", `{"name": "dc2"}`, "ctl datacenter remove --lose-writes")
			if assassinated {
				r.runJob(first, "/assassinate", fmt.Sprintf(`{"addresses": [%q, %q]}`, address(3), address(4)), "")
			} else {
				r.define("ALTER KEYSPACE large WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 2}")
			}
			r.runJob(first, "/datacenter/remove", fmt.Sprintf(`{"name": "dc2", "lose_writes": %t}`, !assassinated), "")
			r.awaitStable(time.Minute)
			r.wantsReplication(first, "ks", "dc1:3")
			if got := r.count(first, helenus.All, "SELECT k FROM large.t"); got != rows ||
				len(first.State().Nodes) != 3 {
				r.Errorf("%d rows and %d members are left, want %d and 3", got, len(first.State().Nodes), rows)
			}
		})
	}
}

// TestDatacenterLostDuringRemoval checks that the movement waits for the dead nodes and reports the remedy, and that a
// request that accepts data loss lets it finish.
func TestDatacenterLostDuringRemoval(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Racks: 3}, func(r *testCluster) {
		const lossy = `{"name": "dc2", "lose_writes": true}`
		first := r.nodes[0]
		second, other := r.withSecondDatacenter(20)
		r.runJob(first, "/datacenter/add", addFar, "")
		r.fillOnlyOn(second)
		r.throttle("1KiB/s")
		r.moving(first, "/datacenter/remove", removeFar)
		r.die(second, other)
		r.nodes = r.nodes[:3]
		r.load.Nodes = r.nodes
		r.RunFor(time.Minute)
		r.adminContains(first, "/movement", "", "is down: start it, or if it is lost, replace it, abort the movement")
		r.throttle("0KiB/s")
		if summary := r.forcedJob(first, "/datacenter/remove", lossy); !strings.Contains(summary,
			"may be lost in keyspace large") {
			r.Errorf("the removal names no range at risk: %q", summary)
		}
	})
}

// TestDatacenterMigrationUnderLoad adds a datacenter and removes the original one while clients write at QUORUM. During
// each step it kills the node that received the request, and one other.
func TestDatacenterMigrationUnderLoad(t *testing.T) {
	testenv.NeedLong(t)
	for _, seed := range testenv.SeedList(1) {
		inCluster(t, seed, Layout{Nodes: 3, Racks: 3}, func(r *testCluster) {
			r.fillLarge(3, 10) // SimpleStrategy, so it moves because nodes leave
			for range 3 {
				r.addIn("dc2")
			}
			r.awaitStable(time.Minute)
			old, far := r.nodes[:3], r.nodes[3:]
			r.load.Nodes, r.load.Writes = far, []helenus.Consistency{helenus.Quorum}
			r.load.Reads = r.load.Writes
			r.clients(3, r.Elapsed()+40*time.Second)
			for _, step := range [][2]string{{"/datacenter/add", `{"name": "dc2"}`},
				{"/datacenter/remove", `{"name": "dc1", "force": true}`}} {
				r.RunFor(3 * time.Second)
				r.moving(far[0], step[0], step[1])
				r.RunFor(time.Duration(r.Rand().IntN(100)) * time.Millisecond)
				killed := []*Node{far[0], far[1+r.Rand().IntN(2)]}
				r.kill(killed[0])
				r.kill(killed[1])
				r.restart(killed...)
				if !r.RunUntil(2*time.Minute, func() bool { return far[1].State().Movement == nil }) {
					r.Errorf("%s did not finish", step[0])
				}
			}
			r.RunFor(10 * time.Second)
			for _, n := range old {
				r.removed(n)
			}
			r.wantsReplication(far[0], "ks", "dc2:3")
			if got := r.count(far[0], helenus.All, "SELECT k FROM large.t"); got != 10 {
				r.Errorf("%d rows are left, want 10", got)
			}
			r.regs.replicas = map[helenus.Datacenter]int{"dc2": 3}
			r.RunFor(40 * time.Second)
			r.settle(false)
		})
	}
}

// TestImplausibleReplicationIsRejected checks that replication factors that are probably mistakes are rejected.
func TestImplausibleReplicationIsRejected(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Racks: 3}, func(r *testCluster) {
		first := r.nodes[0]
		r.withSecondDatacenter(1)
		for _, slip := range [][2]string{
			{"class:SimpleStrategy", "invalid replication factors"},
			{"replication_factor:2", "no node is in datacenter replication_factor"},
			{"3", "a single number would switch it to SimpleStrategy"},
			{"dc2:2", "would lose all replicas in datacenter dc1; clients are connected"},
			{"dc1:0,dc2:2", "would lose all replicas in datacenter dc1; clients are connected"},
		} {
			r.adminContains(first, "/replication/preview?keyspace=large&factors="+slip[0], "", slip[1])
		}
		r.adminContains(first, "/bootstrap/preview?datacenter=dc3", "",
			"no replicas in datacenter dc3, and are not counted: ks, large")
		r.runJob(first, "/replication", `{"keyspace": "large", "factors": "3", "force": true}`, "")
		r.adminContains(first, "/datacenter/add/preview?name=dc2&factor=2", "", "use SimpleStrategy", "large")
	})
}

// TestDryRunOfJoin checks that a member can estimate what new nodes would stream, without changing anything.
func TestDryRunOfJoin(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Racks: 3}, func(r *testCluster) {
		first := r.nodes[0]
		r.fillLarge(3, 20)
		epoch := first.State().Epoch
		replace := "/bootstrap/preview?replaces=" + address(2)
		r.adminContains(first, replace, "", "only a dead node can be replaced")
		three := admin[report.Preview](r, first, "/bootstrap/preview?racks=rack1&racks=rack2&racks=rack3", "")
		r.stop(r.nodes[2])
		whole := admin[report.Preview](r, first, replace, "")
		if len(whole.Receivers) != 1 || len(three.Receivers) != 3 ||
			three.Receivers[0].Address != "new node 1 in rack1" {
			r.t.Fatalf("a replacement: %+v\nthree more: %+v", whole, three)
		}
		// A replacement streams one replica of all data, while each of six nodes holds half a replica.
		if share := float64(three.Bytes) / float64(whole.Bytes); share < 1.2 || share > 1.8 {
			r.Errorf("three new nodes get %d bytes, a replacement %d", three.Bytes, whole.Bytes)
		}
		r.adminContains(first, "/bootstrap/preview?replaces=10.9.9.9", "", "no member has the address")
		r.adminContains(first, "/replication/preview?keyspace=large&factors=dc1", "", "invalid replication factors")
		r.adminContains(first, "/replication/preview?keyspace=large&factors=dc7:1", "", "dc7")
		if first.State().Epoch != epoch {
			r.Errorf("the dry runs changed the metadata")
		}
	})
}

// TestRunningDatacenterIsNotDeclaredLost disables gossip in a datacenter, so that its nodes look down although they
// still serve requests.
func TestRunningDatacenterIsNotDeclaredLost(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Racks: 3}, func(r *testCluster) {
		const refusal = "responds although gossip reports it as down"
		first := r.nodes[0]
		second, other := r.withSecondDatacenter(1)
		r.runJob(first, "/datacenter/add", addFar, "")
		r.disableGossip(second, other)
		r.runJob(first, "/datacenter/remove", `{"name": "dc2", "lose_writes": true}`, refusal)
		if n := len(first.State().Nodes); n != 5 {
			r.Errorf("%d members are left, want 5", n)
		}
		for _, n := range []*Node{second, other} {
			admin[report.Empty](r, n, "/gossip/enable", "{}")
		}
		r.RunFor(5 * time.Second)
	})
}

// disableGossip makes running nodes look down to the others.
func (r *testCluster) disableGossip(nodes ...*Node) {
	for _, n := range nodes {
		admin[report.Empty](r, n, "/gossip/disable", "{}")
	}
	r.RunFor(convicted)
}
