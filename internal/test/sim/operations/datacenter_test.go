package operations

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

func wantsReplication(r *harness.Cluster, n *sim.Node, keyspace, want string) {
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
func withSecondDatacenter(r *harness.Cluster, rows int) (second, other *sim.Node) {
	r.FillLarge(1, rows)
	r.RunJob(r.Nodes[0], "/replication", `{"keyspace": "large", "factors": "dc1:2"}`, "")
	second, other = r.AddNodeIn("dc2"), r.AddNodeIn("dc2")
	r.AwaitStable(time.Minute)
	return second, other
}

// fillOnlyOn creates a table whose rows only one replica has. The removal of its datacenter then has data to stream,
// and a throttle can hold it up.
func fillOnlyOn(r *harness.Cluster, n *sim.Node) {
	r.Define("CREATE TABLE large.unrepaired (k int PRIMARY KEY, v text)")
	r.MustCtl(n, "repair pause")
	r.MustCtl(n, "disablehandoff")
	r.CutOff(n, true)
	r.RunFor(harness.ConvictionTime)
	for k := range 20 {
		r.Must(n, helenus.One,
			fmt.Sprintf("INSERT INTO large.unrepaired (k, v) VALUES (%d, '%x')", k, r.Rand().Perm(2000)))
	}
	r.CutOff(n, false)
	r.RunFor(harness.ConvictionTime)
}

// moving starts a job and waits until all nodes know about its movement.
func moving(r *harness.Cluster, n *sim.Node, path, body string) report.Job {
	j := harness.Admin[report.Job](r, n, path, body)
	if !r.RunUntil(time.Minute, func() bool { return n.State().Movement != nil && r.Agreed() }) {
		r.Errorf("no movement started: %+v", harness.Admin[report.Job](r, n, "/jobs/"+j.ID, ""))
	}
	return j
}

// TestDatacenterByCommand checks that one job extends all keyspaces to a datacenter and another removes it, and that an
// abort fully reverts either.
func TestDatacenterByCommand(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		const rows = 20
		first := r.Nodes[0]
		r.RunJob(first, "/datacenter/add", harness.AddDC2, "no node is in datacenter dc2")
		second, other := withSecondDatacenter(r, rows)
		r.Define("CREATE KEYSPACE bare WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 1}")
		r.RunJob(first, "/datacenter/add", `{"name": "dc2"}`,
			"keyspace ks would have 3 replicas in datacenter dc2, whose node count is 2")
		plan := harness.Admin[report.Preview](r, first, "/datacenter/add/preview?name=dc2&factor=2", "")
		if len(plan.Receivers) != 2 || plan.Bytes < 2*rows*4<<10 ||
			!slices.Contains(plan.Notes, "Keyspace large would go from dc1:2 to dc1:2,dc2:2.") {
			r.Errorf("two replicas of %d rows of 8 KiB: %+v", rows, plan)
		}
		aborted := func(path, body string) {
			r.Throttle("4KiB/s")
			j := moving(r, first, path, body)
			awaitProgress(r, first, j)
			r.Operate(first, "/movement/abort", "{}")
			r.AwaitJob(first, j, "aborted; the ring is unchanged")
			r.Throttle("0KiB/s")
			r.AwaitStable(time.Minute)
		}
		aborted("/datacenter/add", harness.AddDC2)
		wantsReplication(r, first, "bare", "dc1:1")
		wantsReplication(r, first, "ks", "dc1:3")
		wantsReplication(r, first, "large", "dc1:2")
		r.RunJob(first, "/datacenter/add", harness.AddDC2, "")
		r.RunJob(second, "/datacenter/add", harness.AddDC2, "")
		if got := r.Count(second, helenus.LocalOne, "SELECT k FROM large.t"); got != rows {
			r.Errorf("the new datacenter has %d rows, want %d", got, rows)
		}

		r.Define("CREATE KEYSPACE only WITH replication = {'class': 'NetworkTopologyStrategy', 'dc2': 1}")
		r.RunJob(second, "/datacenter/remove", harness.AddDC2, "on a node that stays")
		r.RunJob(first, "/datacenter/remove", harness.AddDC2, "keyspace only has replicas only in datacenter dc2")
		r.Define("ALTER KEYSPACE only WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 4}")
		r.RunJob(first, "/datacenter/remove", harness.AddDC2,
			"keyspace only has 4 replicas, but the node count would drop to 3")
		r.Define("DROP KEYSPACE only")
		r.RunJob(first, "/datacenter/remove", harness.AddDC2, "clients are connected to node")
		fillOnlyOn(r, second)
		aborted("/datacenter/remove", harness.RemoveDC2)
		wantsReplication(r, first, "bare", "dc1:1,dc2:2")
		wantsReplication(r, first, "large", "dc1:2,dc2:2")
		r.RunJob(first, "/datacenter/remove", harness.RemoveDC2, "")
		wantsReplication(r, first, "large", "dc1:2")
		if got := r.Count(first, helenus.All, "SELECT k FROM large.t"); got != rows || len(first.State().Nodes) != 3 {
			r.Errorf("%d rows and %d members are left, want %d and 3", got, len(first.State().Nodes), rows)
		}
		r.RunFor(10 * time.Second)
		r.StopRemoved(second)
		r.StopRemoved(other)
	})
}

// TestDatacenterJobSurvivesRestart kills and restarts the node that received the request. The operation continues, and
// the same request on another node waits for it to finish. System keyspaces are altered too.
func TestDatacenterJobSurvivesRestart(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		const rows = 20
		first, asked := r.Nodes[0], r.Nodes[1]
		second, other := withSecondDatacenter(r, rows)
		r.Define("CREATE KEYSPACE zulu WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 1}")
		r.RunJob(first, "/replication", `{"keyspace": "system_auth", "factors": "dc1:3"}`, "")
		r.RunJob(first, "/replication", `{"keyspace": "system_traces", "factors": "dc2:2"}`, "")
		outlives := func(path, body string) {
			r.Throttle("1KiB/s")
			moving(r, asked, path, body)
			r.KillAndWait(asked)
			again := harness.Admin[report.Job](r, first, path, body)
			r.RestartAndWait(asked)
			if j := harness.Admin[report.Job](r, first, "/jobs/"+again.ID, ""); j.State != report.Running {
				r.Errorf("the repeated request did not wait for the movement: %+v", j)
			}
			if _, err := r.Query(
				first,
				helenus.One,
				"ALTER KEYSPACE zulu WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 1, 'dc2': 2}",
			); (err != nil) != (body == harness.RemoveDC2) {
				r.Errorf("ALTER KEYSPACE with the datacenter during %s: %v", path, err)
			}
			r.Throttle("0KiB/s")
			r.AwaitJob(first, again, "")
		}
		outlives("/datacenter/add", harness.AddDC2)
		wantsReplication(r, first, "system_auth", "dc1:3,dc2:2")
		if got := r.Count(second, helenus.LocalQuorum, "SELECT k FROM large.t"); got != rows {
			r.Errorf("the new datacenter has %d rows, want %d", got, rows)
		}
		fillOnlyOn(r, second)
		outlives("/datacenter/remove", harness.RemoveDC2)
		wantsReplication(r, first, "zulu", "dc1:1")
		wantsReplication(r, first, "system_auth", "dc1:3")
		wantsReplication(r, first, "system_traces", "dc1:2")
		r.RunFor(10 * time.Second)
		r.StopRemoved(second)
		r.StopRemoved(other)
	})
}

// TestLostDatacenter checks that a dead datacenter can be removed once the operator accepts data loss, also after an
// ALTER KEYSPACE that waits for its nodes, and after they were assassinated.
func TestLostDatacenter(t *testing.T) {
	testenv.Slow(t)
	for _, assassinated := range []bool{false, true} {
		harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
			const rows = 5
			first := r.Nodes[0]
			second, other := withSecondDatacenter(r, rows)
			r.RunJob(first, "/datacenter/add", harness.AddDC2, "")
			r.KillAndWait(second, other)
			r.Nodes = r.Nodes[:3]
			r.Workload.Nodes = r.Nodes
			r.RunJob(first, "/datacenter/remove", `{"name": "dc2"}`, "ctl datacenter remove --lose-writes")
			if assassinated {
				r.RunJob(first, "/assassinate", fmt.Sprintf(`{"addresses": [%q, %q]}`, sim.NodeAddress(3),
					sim.NodeAddress(4)), "")
			} else {
				r.Define("ALTER KEYSPACE large WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 2}")
			}
			r.RunJob(first, "/datacenter/remove", fmt.Sprintf(`{"name": "dc2", "lose_writes": %t}`, !assassinated), "")
			r.AwaitStable(time.Minute)
			wantsReplication(r, first, "ks", "dc1:3")
			if got := r.Count(first, helenus.All, "SELECT k FROM large.t"); got != rows ||
				len(first.State().Nodes) != 3 {
				r.Errorf("%d rows and %d members are left, want %d and 3", got, len(first.State().Nodes), rows)
			}
		})
	}
}

// TestDatacenterLostDuringRemoval checks that the movement waits for the dead nodes and reports the remedy, and that a
// request that accepts data loss lets it finish.
func TestDatacenterLostDuringRemoval(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		const lossy = `{"name": "dc2", "lose_writes": true}`
		first := r.Nodes[0]
		second, other := withSecondDatacenter(r, 20)
		r.RunJob(first, "/datacenter/add", harness.AddDC2, "")
		fillOnlyOn(r, second)
		r.Throttle("1KiB/s")
		moving(r, first, "/datacenter/remove", harness.RemoveDC2)
		r.KillAndWait(second, other)
		r.Nodes = r.Nodes[:3]
		r.Workload.Nodes = r.Nodes
		r.RunFor(time.Minute)
		r.AdminContains(first, "/movement", "", "is down: start it, or if it is lost, replace it, abort the movement")
		r.Throttle("0KiB/s")
		if summary := r.JobSummary(first, "/datacenter/remove", lossy); !strings.Contains(summary,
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
		harness.Run(t, seed, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
			r.FillLarge(3, 10) // SimpleStrategy, so it moves because nodes leave
			for range 3 {
				r.AddNodeIn("dc2")
			}
			r.AwaitStable(time.Minute)
			old, far := r.Nodes[:3], r.Nodes[3:]
			r.Workload.Nodes, r.Workload.Writes = far, []helenus.Consistency{helenus.Quorum}
			r.Workload.Reads = r.Workload.Writes
			r.StartClients(3, r.Elapsed()+40*time.Second)
			for _, step := range [][2]string{{"/datacenter/add", `{"name": "dc2"}`},
				{"/datacenter/remove", `{"name": "dc1", "force": true}`}} {
				r.RunFor(3 * time.Second)
				moving(r, far[0], step[0], step[1])
				r.RunFor(time.Duration(r.Rand().IntN(100)) * time.Millisecond)
				killed := []*sim.Node{far[0], far[1+r.Rand().IntN(2)]}
				r.Kill(killed[0])
				r.Kill(killed[1])
				r.RestartAndWait(killed...)
				if !r.RunUntil(2*time.Minute, func() bool { return far[1].State().Movement == nil }) {
					r.Errorf("%s did not finish", step[0])
				}
			}
			r.RunFor(10 * time.Second)
			for _, n := range old {
				r.StopRemoved(n)
			}
			wantsReplication(r, far[0], "ks", "dc2:3")
			if got := r.Count(far[0], helenus.All, "SELECT k FROM large.t"); got != 10 {
				r.Errorf("%d rows are left, want 10", got)
			}
			r.Registers.SetReplicas(map[helenus.Datacenter]int{"dc2": 3})
			r.RunFor(40 * time.Second)
			r.SettleAndCheck(false)
		})
	}
}

// TestImplausibleReplicationIsRejected checks that replication factors that are probably mistakes are rejected.
func TestImplausibleReplicationIsRejected(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		first := r.Nodes[0]
		withSecondDatacenter(r, 1)
		for _, slip := range [][2]string{
			{"class:SimpleStrategy", "invalid replication factors"},
			{"replication_factor:2", "no node is in datacenter replication_factor"},
			{"3", "a single number would switch it to SimpleStrategy"},
			{"dc2:2", "would lose all replicas in datacenter dc1; clients are connected"},
			{"dc1:0,dc2:2", "would lose all replicas in datacenter dc1; clients are connected"},
		} {
			r.AdminContains(first, "/replication/preview?keyspace=large&factors="+slip[0], "", slip[1])
		}
		r.AdminContains(first, "/bootstrap/preview?datacenter=dc3", "",
			"no replicas in datacenter dc3, and are not counted: ks, large")
		r.RunJob(first, "/replication", `{"keyspace": "large", "factors": "3", "force": true}`, "")
		r.AdminContains(first, "/datacenter/add/preview?name=dc2&factor=2", "", "use SimpleStrategy", "large")
	})
}

// TestDryRunOfJoin checks that a member can estimate what new nodes would stream, without changing anything.
func TestDryRunOfJoin(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		first := r.Nodes[0]
		r.FillLarge(3, 20)
		epoch := first.State().Epoch
		replace := "/bootstrap/preview?replaces=" + sim.NodeAddress(2)
		r.AdminContains(first, replace, "", "only a dead node can be replaced")
		three := harness.Admin[report.Preview](r, first, "/bootstrap/preview?racks=rack1&racks=rack2&racks=rack3", "")
		r.StopAndWait(r.Nodes[2])
		whole := harness.Admin[report.Preview](r, first, replace, "")
		if len(whole.Receivers) != 1 || len(three.Receivers) != 3 ||
			three.Receivers[0].Address != "new node 1 in rack1" {
			r.T.Fatalf("a replacement: %+v\nthree more: %+v", whole, three)
		}
		// A replacement streams one replica of all data, while each of six nodes holds half a replica.
		if share := float64(three.Bytes) / float64(whole.Bytes); share < 1.2 || share > 1.8 {
			r.Errorf("three new nodes get %d bytes, a replacement %d", three.Bytes, whole.Bytes)
		}
		r.AdminContains(first, "/bootstrap/preview?replaces=10.9.9.9", "", "no member has the address")
		r.AdminContains(first, "/replication/preview?keyspace=large&factors=dc1", "", "invalid replication factors")
		r.AdminContains(first, "/replication/preview?keyspace=large&factors=dc7:1", "", "dc7")
		if first.State().Epoch != epoch {
			r.Errorf("the dry runs changed the metadata")
		}
	})
}

// TestRunningDatacenterIsNotDeclaredLost disables gossip in a datacenter, so that its nodes look down although they
// still serve requests.
func TestRunningDatacenterIsNotDeclaredLost(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		const refusal = "responds although gossip reports it as down"
		first := r.Nodes[0]
		second, other := withSecondDatacenter(r, 1)
		r.RunJob(first, "/datacenter/add", harness.AddDC2, "")
		disableGossip(r, second, other)
		r.RunJob(first, "/datacenter/remove", `{"name": "dc2", "lose_writes": true}`, refusal)
		if n := len(first.State().Nodes); n != 5 {
			r.Errorf("%d members are left, want 5", n)
		}
		for _, n := range []*sim.Node{second, other} {
			harness.Admin[report.Empty](r, n, "/gossip/enable", "{}")
		}
		r.RunFor(5 * time.Second)
	})
}

// disableGossip makes running nodes look down to the others.
func disableGossip(r *harness.Cluster, nodes ...*sim.Node) {
	for _, n := range nodes {
		harness.Admin[report.Empty](r, n, "/gossip/disable", "{}")
	}
	r.RunFor(harness.ConvictionTime)
}
