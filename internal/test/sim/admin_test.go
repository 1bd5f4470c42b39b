package sim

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
	"helenus/internal/test/testenv"
)

// TestSoleVoterMustBeAlive shrinks three nodes to two, while the node that would become the only voter dies unnoticed,
// before or after the data has moved. Metadata changes must remain possible.
func TestSoleVoterMustBeAlive(t *testing.T) {
	for _, late := range []bool{false, true} {
		inCluster(t, 1, Layout{Nodes: 3, Racks: 1}, func(r *testCluster) {
			nodes := slices.SortedFunc(slices.Values(r.nodes), func(a, b *Node) int {
				return strings.Compare(a.HostID().String(), b.HostID().String())
			})
			dead := nodes[0]
			stays := nodes[1]
			leaves := nodes[2]
			if !late {
				r.kill(dead)
			}
			r.operate(leaves, "/decommission", `{"force": true}`)
			if late {
				r.RunUntil(time.Minute, func() bool {
					return slices.ContainsFunc(nodes, func(n *Node) bool {
						m := n.State().Movement
						return m != nil && m.Phase == meta.Switched
					})
				})
				r.kill(dead)
			}
			r.RunFor(30 * time.Second)
			if !late {
				if voters := stays.State().Voters; len(voters) != 3 {
					r.Errorf("voters while data moves: %v", voters)
				}
				r.operate(stays, "/movement/abort", "{}")
			}
			r.must(stays, helenus.One, "CREATE TABLE ks.after (k int PRIMARY KEY)")
		})
	}
}

// TestNodeWithoutGossipIsOutOfTouch checks that ctl is told to prefer another member.
func TestNodeWithoutGossipIsOutOfTouch(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 1}, func(r *testCluster) {
		n := r.nodes[0]
		for _, command := range []string{"disablegossip", "enablegossip"} {
			r.mustCtl(n, command)
			if id := admin[report.Identity](r, n, "/identity", ""); id.InTouch != (command == "enablegossip") {
				r.Errorf("after %s, InTouch is %t", command, id.InTouch)
			}
		}
	})
}

// TestAdminAPIBeforeJoining checks that no admin request panics on a node that has not found a cluster.
func TestAdminAPIBeforeJoining(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 1}, func(r *testCluster) {
		if !strings.Contains(r.nodes[0].Log(), "helenus-agent recover") {
			r.Errorf("the founding node did not log how to replace a member that lost its data")
		}
		n, err := r.NewNode(Options{Name: "alone", Address: address(7), Seeds: []string{address(8)}})
		if err != nil {
			t.Fatal(err)
		}
		r.Restart(n)
		r.RunFor(5 * time.Second)
		r.adminContains(n, "/status", "", "not a member of a cluster yet")
		api := admin[struct{ Paths map[string]any }](r, n, "/../openapi.json", "")
		for _, path := range slices.Sorted(maps.Keys(api.Paths)) {
			path = strings.NewReplacer("/v1", "", "{keyspace}", "system", "{table}", "local").Replace(path)
			for _, query := range []string{"", "?keyspace=system", "?keyspace=system&table=local&key=local",
				"?consistency=ONE", "?to=1"} {
				r.adminContains(n, path+query, "")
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
		inCluster(t, 1, Layout{Nodes: 4, Racks: 1}, func(r *testCluster) {
			const rows = 40
			r.fillLarge(factor, rows)
			leaves := r.nodes[3]
			r.do("operator", func(*Actor) error { return leaves.Flush(context.Background(), "large", "t") })
			r.stop(leaves)
			leaves.Tamper()
			for _, name := range everyFile(t, leaves.Disk(), "/data/large") {
				if strings.HasSuffix(name, "Data.db") {
					corrupt(t, leaves.Disk(), name, "flipped", rand.New(rand.NewPCG(1, 1)))
				}
			}
			r.restart(leaves)
			job := admin[report.Job](r, leaves, "/decommission", "{}")
			if factor == 1 {
				r.RunFor(20 * time.Second)
				r.adminContains(leaves, "/status", "", "has lost data")
				r.wantsAdvice(r.mustCtl(leaves, "listsnapshots"), "scrub-")
				for _, n := range r.nodes {
					r.adminContains(n, "/movement", "", "has lost data", "ctl recover")
					if m := admin[report.DataMovement](r, n, "/movement", ""); m.TotalBytes != m.DoneBytes {
						r.Errorf("failed transfers are counted in the progress: %+v", m)
					}
				}
				r.wantsAdvice(r.failingCtl(leaves, "recover"), "ctl recover --accept-loss")
				r.mustCtl(leaves, "recover --accept-loss")
			}
			r.awaitJob(leaves, job, "")
			if !strings.Contains(leaves.Log(), "corrupt SSTable: reads") {
				r.Errorf("the source did not log the corruption:\n%s", tail(leaves.Log()))
			}
			for _, n := range r.nodes[:3] {
				if got := r.count(n, helenus.One, "SELECT k FROM large.t"); got != rows && factor > 1 {
					r.Errorf("%s has %d rows", n.name, got)
				}
			}
		})
	}
}

// TestRebuildResumes checks that a rebuild resumes after its node restarts, and that one without a source fails.
func TestRebuildResumes(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Racks: 1}, func(r *testCluster) {
		r.fillLarge(3, 100)
		n := r.nodes[2]
		r.throttle("20KiB/s")
		job := admin[report.Job](r, n, "/rebuild", "{}")
		r.awaitProgress(n, job)
		r.streams("Rebuild", n)
		r.die(n)
		r.restart(n)
		r.throttle("0KiB/s")
		r.awaitJob(n, job, "")
		r.awaitJob(n, admin[report.Job](r, n, "/rebuild", `{"exclude_local": true}`), "nothing can be rebuilt")
	})
}

// TestDryRuns checks that estimates include rows in memtables, and count them once however many sources there are.
func TestDryRuns(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Racks: 1}, func(r *testCluster) {
		r.fillLarge(3, 5)
		r.throttle("1KiB/s")
		dead := "/movement/preview?dead=" + address(2)
		check := func(path string) {
			p := admin[report.Preview](r, r.nodes[0], path, "")
			if first := p.Receivers[0]; first.Bytes/(5*8000) != 1 || first.ReserveBytes == 0 || p.Seconds == 0 {
				r.Errorf("%s: %+v", path, p)
			}
		}
		check("/rebuild/preview")
		r.throttle("0KiB/s")
		check("/rebuild/preview")
		r.adminContains(r.nodes[0], dead, "", "is alive")
		r.die(r.nodes[2])
		if p := admin[report.Preview](r, r.nodes[0], dead, ""); len(p.Receivers) != 2 || p.Bytes != 0 {
			r.Errorf("the remaining replicas have the data, but the dry run says %+v", p)
		}
		r.adminContains(r.nodes[0], "/rebuild/preview", "", "too few replicas are up to copy")
	})
}

// streams checks that one of the nodes lists a stream for the operation.
func (r *testCluster) streams(operation string, nodes ...*Node) {
	for _, n := range nodes {
		if got, _ := r.query(n, helenus.One, "SELECT operation FROM system_views.streaming"); strings.Contains(got,
			operation) {
			return
		}
	}
	r.Errorf("system_views.streaming has no %s", operation)
}

// TestMovementIsShown checks what operators see while a node joins, while it leaves, and when nothing moves.
func TestMovementIsShown(t *testing.T) {
	testenv.Slow(t)
	inCluster(t, 1, Layout{Nodes: 3, Racks: 1}, func(r *testCluster) {
		r.fillLarge(3, 200)
		r.throttle("4KiB/s")
		n := r.add()
		r.RunUntil(time.Minute, func() bool { return n.State() != nil && n.State().Movement != nil })
		r.RunFor(2 * time.Second)
		r.adminContains(n, "/network", "", "JOINING")
		r.streams("Bootstrap", r.nodes[:3]...)
		r.awaitJob(n, admin[report.Job](r, n, "/cleanup", "{}"), "is receiving data")
		r.throttle("0KiB/s")
		r.awaitStable(time.Minute)
		if m := admin[report.DataMovement](r, n, "/movement", ""); m.TotalBytes != 0 {
			r.Errorf("with no movement: %+v", m)
		}
		r.throttle("20KiB/s")
		job := admin[report.Job](r, n, "/decommission", "{}")
		for i := 0; i < 120 && !strings.Contains(r.operate(n, "/network", ""), "eta_seconds"); i++ {
			r.RunFor(time.Second)
		}
		r.adminContains(n, "/network", "", "LEAVING", "eta_seconds")
		r.streams("Unbootstrap", n)
		r.awaitProgress(n, job)
		r.adminContains(n, "/jobs/"+job.ID+"/cancel", "{}", "ctl movement abort")
		r.operate(n, "/movement/abort", "{}")
		r.awaitJob(n, job, "aborted")
	})
}

// A node that keeps running after its decommission causes no warnings on the members.
func TestDecommissionedNodeIsQuiet(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 4}, func(r *testCluster) {
		r.runJob(r.nodes[3], "/decommission", "{}", "")
		r.nodes = r.nodes[:3]
		before := len(r.nodes[0].Log())
		r.RunFor(time.Minute)
		if log := r.nodes[0].Log()[before:]; strings.Contains(log, "level=WARN") {
			r.Errorf("%s", log)
		}
	})
}
