package operations

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestSoleVoterMustBeAlive shrinks three nodes to two, while the node that would become the only voter dies unnoticed,
// before or after the data has moved. Metadata changes must remain possible.
func TestSoleVoterMustBeAlive(t *testing.T) {
	for _, late := range []bool{false, true} {
		harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 1}, func(r *harness.Cluster) {
			nodes := slices.SortedFunc(slices.Values(r.Nodes), func(a, b *sim.Node) int {
				return strings.Compare(a.HostID().String(), b.HostID().String())
			})
			dead := nodes[0]
			stays := nodes[1]
			leaves := nodes[2]
			if !late {
				r.Kill(dead)
			}
			r.Operate(leaves, "/decommission", `{"force": true}`)
			if late {
				r.RunUntil(time.Minute, func() bool {
					return slices.ContainsFunc(nodes, func(n *sim.Node) bool {
						m := n.State().Movement
						return m != nil && m.Phase == meta.Switched
					})
				})
				r.Kill(dead)
			}
			r.RunFor(30 * time.Second)
			if !late {
				if voters := stays.State().Voters; len(voters) != 3 {
					r.Errorf("voters while data moves: %v", voters)
				}
				r.Operate(stays, "/movement/abort", "{}")
			}
			r.Must(stays, helenus.One, "CREATE TABLE ks.after (k int PRIMARY KEY)")
		})
	}
}

// TestNodeWithoutGossipIsOutOfTouch checks that ctl is told to prefer another member.
func TestNodeWithoutGossipIsOutOfTouch(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		for _, command := range []string{"disablegossip", "enablegossip"} {
			r.MustCtl(n, command)
			if id := harness.Admin[report.Identity](r, n, "/identity", ""); id.InTouch != (command == "enablegossip") {
				r.Errorf("after %s, InTouch is %t", command, id.InTouch)
			}
		}
	})
}

// TestAdminAPIBeforeJoining checks that no admin request panics on a node that has not found a cluster.
func TestAdminAPIBeforeJoining(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1}, func(r *harness.Cluster) {
		if !strings.Contains(r.Nodes[0].Log(), "helenus-agent recover") {
			r.Errorf("the founding node did not log how to replace a member that lost its data")
		}
		n, err := r.NewNode(sim.Options{Name: "alone", Address: sim.NodeAddress(7),
			Seeds: []string{sim.NodeAddress(8)}})
		if err != nil {
			t.Fatal(err)
		}
		r.Restart(n)
		r.RunFor(5 * time.Second)
		r.AdminContains(n, "/status", "", "not a member of a cluster yet")
		api := harness.Admin[struct{ Paths map[string]any }](r, n, "/../openapi.json", "")
		for _, path := range slices.Sorted(maps.Keys(api.Paths)) {
			path = strings.NewReplacer("/v1", "", "{keyspace}", "system", "{table}", "local").Replace(path)
			for _, query := range []string{"", "?keyspace=system", "?keyspace=system&table=local&key=local",
				"?consistency=ONE", "?to=1"} {
				r.AdminContains(n, path+query, "")
			}
		}
		for line := range strings.Lines(n.Log()) {
			if strings.Contains(line, "panic") {
				t.Errorf("node logged a panic: %.900s", line)
			}
		}
	})
}

// TestCorruptSource checks that a node with a corrupt SSTable can leave. Other replicas supply the partitions that it
// cannot read. Without any, the movement waits until an operator accepts the loss.
func TestCorruptSource(t *testing.T) {
	testenv.Slow(t)
	for _, factor := range []int{3, 1} {
		harness.Run(t, 1, sim.Layout{Nodes: 4, Racks: 1}, func(r *harness.Cluster) {
			const rows = 40
			r.FillLarge(factor, rows)
			leaves := r.Nodes[3]
			r.Do("operator", func(*sim.Actor) error { return leaves.Flush(context.Background(), "large", "t") })
			r.StopAndWait(leaves)
			leaves.Tamper()
			for _, name := range harness.EveryFile(t, leaves.Disk(), "/data/large") {
				if strings.HasSuffix(name, "Data.db") {
					harness.Corrupt(t, leaves.Disk(), name, "flipped", rand.New(rand.NewPCG(1, 1)))
				}
			}
			r.RestartAndWait(leaves)
			job := harness.Admin[report.Job](r, leaves, "/decommission", "{}")
			if factor == 1 {
				r.RunFor(20 * time.Second)
				r.AdminContains(leaves, "/status", "", "has lost data")
				r.WantAdvice(r.MustCtl(leaves, "listsnapshots"), "scrub-")
				for _, n := range r.Nodes {
					r.AdminContains(n, "/movement", "", "has lost data", "ctl recover")
					if m := harness.Admin[report.DataMovement](r, n, "/movement", ""); m.TotalBytes != m.DoneBytes {
						r.Errorf("failed transfers are counted in the progress: %+v", m)
					}
				}
				r.WantAdvice(r.FailingCtl(leaves, "recover"), "ctl recover --accept-loss")
				r.MustCtl(leaves, "recover --accept-loss")
			}
			r.AwaitJob(leaves, job, "")
			if !strings.Contains(leaves.Log(), "corrupt SSTable: reads") {
				r.Errorf("the source did not log the corruption:\n%s", sim.Tail(leaves.Log()))
			}
			for _, n := range r.Nodes[:3] {
				if got := r.Count(n, helenus.One, "SELECT k FROM large.t"); got != rows && factor > 1 {
					r.Errorf("%s has %d rows", n.Name(), got)
				}
			}
		})
	}
}

// TestRebuildResumes checks that a rebuild resumes after its node restarts, and that one without a source fails.
func TestRebuildResumes(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 1}, func(r *harness.Cluster) {
		r.FillLarge(3, 100)
		n := r.Nodes[2]
		r.Throttle("20KiB/s")
		job := harness.Admin[report.Job](r, n, "/rebuild", "{}")
		awaitProgress(r, n, job)
		streams(r, "Rebuild", n)
		r.KillAndWait(n)
		r.RestartAndWait(n)
		r.Throttle("0KiB/s")
		r.AwaitJob(n, job, "")
		r.AwaitJob(n, harness.Admin[report.Job](r, n, "/rebuild", `{"exclude_local": true}`), "nothing can be rebuilt")
	})
}

// TestDryRuns checks that estimates include rows in memtables, and count them once however many sources there are.
func TestDryRuns(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 1}, func(r *harness.Cluster) {
		r.FillLarge(3, 5)
		r.Throttle("1KiB/s")
		dead := "/movement/preview?dead=" + sim.NodeAddress(2)
		check := func(path string) {
			p := harness.Admin[report.Preview](r, r.Nodes[0], path, "")
			if first := p.Receivers[0]; first.Bytes/(5*8000) != 1 || first.ReserveBytes == 0 || p.Seconds == 0 {
				r.Errorf("%s: %+v", path, p)
			}
		}
		check("/rebuild/preview")
		r.Throttle("0KiB/s")
		check("/rebuild/preview")
		r.AdminContains(r.Nodes[0], dead, "", "is alive")
		r.KillAndWait(r.Nodes[2])
		if p := harness.Admin[report.Preview](r, r.Nodes[0], dead, ""); len(p.Receivers) != 2 || p.Bytes != 0 {
			r.Errorf("the remaining replicas have the data, but the dry run says %+v", p)
		}
		r.AdminContains(r.Nodes[0], "/rebuild/preview", "", "too few replicas are up to copy")
	})
}

// streams checks that one of the nodes lists a stream for the operation.
func streams(r *harness.Cluster, operation string, nodes ...*sim.Node) {
	for _, n := range nodes {
		if got, _ := r.Query(n, helenus.One, "SELECT operation FROM system_views.streaming"); strings.Contains(got,
			operation) {
			return
		}
	}
	r.Errorf("system_views.streaming has no %s", operation)
}

// TestMovementIsShown checks what operators see while a node joins, while it leaves, and when nothing moves.
func TestMovementIsShown(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 1}, func(r *harness.Cluster) {
		r.FillLarge(3, 200)
		r.Throttle("4KiB/s")
		n := r.AddNode()
		r.RunUntil(time.Minute, func() bool { return n.State() != nil && n.State().Movement != nil })
		r.RunFor(2 * time.Second)
		r.AdminContains(n, "/network", "", "JOINING")
		streams(r, "Bootstrap", r.Nodes[:3]...)
		r.AwaitJob(n, harness.Admin[report.Job](r, n, "/cleanup", "{}"), "is receiving data")
		r.Throttle("0KiB/s")
		r.AwaitStable(time.Minute)
		if m := harness.Admin[report.DataMovement](r, n, "/movement", ""); m.TotalBytes != 0 {
			r.Errorf("with no movement: %+v", m)
		}
		r.Throttle("20KiB/s")
		job := harness.Admin[report.Job](r, n, "/decommission", "{}")
		for i := 0; i < 120 && !strings.Contains(r.Operate(n, "/network", ""), "eta_seconds"); i++ {
			r.RunFor(time.Second)
		}
		r.AdminContains(n, "/network", "", "LEAVING", "eta_seconds")
		streams(r, "Unbootstrap", n)
		awaitProgress(r, n, job)
		r.AdminContains(n, "/jobs/"+job.ID+"/cancel", "{}", "ctl movement abort")
		r.Operate(n, "/movement/abort", "{}")
		r.AwaitJob(n, job, "aborted")
	})
}

// A node that keeps running after its decommission causes no warnings on the members.
func TestDecommissionedNodeIsQuiet(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4}, func(r *harness.Cluster) {
		r.RunJob(r.Nodes[3], "/decommission", "{}", "")
		r.Nodes = r.Nodes[:3]
		before := len(r.Nodes[0].Log())
		r.RunFor(time.Minute)
		if log := r.Nodes[0].Log()[before:]; strings.Contains(log, "level=WARN") {
			r.Errorf("%s", log)
		}
	})
}

// awaitProgress waits until a job reports an ETA.
func awaitProgress(r *harness.Cluster, n *sim.Node, j report.Job) {
	for i := 0; i < 120 && j.ETASeconds == nil && j.State == report.Running; i++ {
		r.RunFor(time.Second)
		j = harness.Admin[report.Job](r, n, "/jobs/"+j.ID, "")
	}
	if j.ETASeconds == nil {
		r.Errorf("no progress: %+v", j)
	}
}
