package operations

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// This file tests what operators and clients can do during a topology change.

// addSlowly starts a new node and returns while it is streaming large.t.
func addSlowly(r *harness.Cluster) *sim.Node {
	r.Throttle("4KiB/s")
	n := r.AddNode()
	r.RunUntil(time.Minute, func() bool { return n.State() != nil && n.State().Movement != nil })
	r.RunFor(2 * time.Second)
	return n
}

// snapshotOf takes a snapshot of large.t, and returns the request that imports it into a table.
func snapshotOf(r *harness.Cluster, n *sim.Node, into string) string {
	r.Operate(n, "/snapshots", `{"name": "kept", "keyspaces": ["large"]}`)
	for _, name := range harness.EveryFile(r.T.(*testing.T), n.Disk(), "/data/large") {
		if dir, _, ok := strings.Cut(name, "/snapshots/kept/"); ok && strings.Contains(dir, "/t-") {
			return fmt.Sprintf(`{"keyspace": "large", "table": %q, "directories": [%q], "copy": true}`, into,
				dir+"/snapshots/kept")
		}
	}
	r.Errorf("%s has no snapshot", n.Name())
	return ""
}

// TestImportWhileDataMoves checks that an import is rejected during a movement, even if it began earlier, because a new
// replica would never get the imported rows.
func TestImportWhileDataMoves(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1}, func(r *harness.Cluster) {
		const rows = 100
		r.FillLarge(1, rows)
		r.Define("CREATE TABLE large.restored (k int PRIMARY KEY, v text)")
		first := r.Nodes[0]
		request := snapshotOf(r, first, "restored")
		first.Hold("Statistics.db")
		early := harness.Admin[report.Job](r, first, "/import", request)
		addSlowly(r)
		first.Hold()
		r.AwaitJob(first, early, "cannot import into table large.restored while its data moves")
		r.AwaitJob(first, harness.Admin[report.Job](r, first, "/import", request),
			"cannot import into table large.restored while its data moves")
		r.AdminContains(first, "/refresh", `{"keyspace": "large", "table": "restored"}`,
			"cannot import into table large.restored while its data moves")
		r.Operate(first, "/movement/abort", "{}")
		r.AwaitJob(first, harness.Admin[report.Job](r, first, "/import", request), "")
		if got := r.Count(first, helenus.One, "SELECT k FROM large.restored"); got != rows {
			r.Errorf("%d rows were imported, want %d", got, rows)
		}
		r.RunFor(5 * time.Second)
	})
}

// TestScanMeetsDeadReplica checks range scans when a replica has just died unnoticed. Scans read adjacent ranges from
// the replicas that they share, which may include that one.
func TestScanMeetsDeadReplica(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 5, Racks: 1}, func(r *harness.Cluster) {
		const rows = 20
		r.FillLarge(3, rows)
		r.Kill(r.Nodes[4])
		for _, n := range r.Nodes[:4] {
			for _, cl := range []helenus.Consistency{helenus.Quorum, helenus.One} {
				if got := r.Count(n, cl, "SELECT k FROM large.t"); got != rows {
					r.Errorf("%d rows at %s through %s, want %d", got, cl, n.Name(), rows)
				}
			}
		}
	})
}

// TestRebuildDuringAlter runs rebuilds during an ALTER KEYSPACE that is then aborted. A rebuild that waits for the new
// replicas' data must fail; one of data that the node already replicated must succeed.
func TestRebuildDuringAlter(t *testing.T) {
	harness.Run(t, 1,
		sim.Layout{Nodes: 4, Datacenters: 2, Settings: map[string]string{"hinted_handoff_enabled": "false"}},
		func(r *harness.Cluster) {
			const rows = 30
			in := func(dc helenus.Datacenter) *sim.Node {
				return r.Nodes[1+slices.IndexFunc(r.Nodes[1:],
					func(n *sim.Node) bool { return n.Options.Datacenter == dc })]
			}
			lacks, far := in("dc1"), in("dc2")
			const replication = " KEYSPACE large WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 2"
			r.Define("CREATE"+replication+"}", "CREATE TABLE large.t (k int PRIMARY KEY, v text)")
			r.StopAndWait(lacks)
			for i := range rows {
				r.Must(r.Nodes[0], helenus.One,
					fmt.Sprintf("INSERT INTO large.t (k, v) VALUES (%d, '%x')", i, r.Rand().Perm(2000)))
			}
			r.RestartAndWait(lacks)
			r.Throttle("1KiB/s")
			r.Define("ALTER" + replication + ", 'dc2': 2}")
			waits, copies := harness.Admin[report.Job](r, far, "/rebuild", "{}"),
				harness.Admin[report.Job](r, lacks, "/rebuild", "{}")
			r.RunFor(2 * time.Second)
			r.Operate(far, "/movement/abort", "{}")
			r.Throttle("0KiB/s")
			r.AwaitJob(far, waits, "keyspace large was not copied to this node")
			r.AwaitJob(lacks, copies, "")
			r.StopAndWait(r.Nodes[0])
			if got := r.Count(lacks, helenus.One, "SELECT k FROM large.t"); got != rows {
				r.Errorf("%d rows after the rebuild, want %d", got, rows)
			}
		})
}

// TestFailedCopyIsShownAtOnce checks that a range without a source is reported immediately, rather than after the other
// ranges have streamed, which may take hours.
func TestFailedCopyIsShownAtOnce(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 1}, func(r *harness.Cluster) {
		r.FillLarge(3, 300)
		r.Define("CREATE KEYSPACE one WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
			sim.WorkloadTable("one.r"))
		n := addSlowly(r)
		s := n.State()
		only := s.Placement("one").Replicas(s.Node(n.HostID()).Tokens[0])[0]
		source := r.Nodes[slices.IndexFunc(r.Nodes, func(n *sim.Node) bool { return n.HostID() == only.HostID })]
		r.KillAndWait(source)
		r.RunFor(time.Minute)
		if m := harness.Admin[report.DataMovement](r, n, "/movement", ""); !strings.Contains(m.Blocked,
			source.Options.Address) {
			r.Errorf("the dead source is not reported: %+v", m)
		}
	})
}

// TestJoiningIsAJob checks that ctl jobs shows the progress of a bootstrap, and that a decommissioned node rejects
// further jobs.
func TestJoiningIsAJob(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 1}, func(r *harness.Cluster) {
		r.FillLarge(3, 200)
		n := addSlowly(r)
		jobs := harness.Admin[report.Jobs](r, n, "/jobs", "").Jobs
		if len(jobs) != 1 || jobs[0].Kind != "bootstrap" {
			r.Errorf("jobs of a joining node: %+v", jobs)
			return
		}
		awaitProgress(r, n, jobs[0])
		r.Throttle("0KiB/s")
		r.AwaitJob(n, jobs[0], "")
		r.AwaitStable(time.Minute)
		r.AwaitJob(n, harness.Admin[report.Job](r, n, "/decommission", "{}"), "")
		for _, path := range []string{"/decommission", "/cleanup", "/rebuild"} {
			r.AwaitJob(n, harness.Admin[report.Job](r, n, path, "{}"), "has left the cluster")
		}
		r.StopRemoved(n)
	})
}

// TestRebuildCopiesTheRest checks that a rebuild resumed after a restart skips the tables that it has copied, while a
// new rebuild copies everything.
func TestRebuildCopiesTheRest(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 1}, func(r *harness.Cluster) {
		r.FillLarge(3, 3)
		r.Define("CREATE TABLE large.early (k int PRIMARY KEY) WITH compaction = {'class': "+
			"'SizeTieredCompactionStrategy', 'enabled': false}",
			"INSERT INTO large.early (k) VALUES (1)",
			"CREATE KEYSPACE one WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
			sim.WorkloadTable("one.r"))
		n := r.Nodes[1]
		files := func() int {
			return len(slices.DeleteFunc(harness.EveryFile(t, n.Disk(), "/data/large"), func(name string) bool {
				return !strings.Contains(name, "/early-") || !strings.HasSuffix(name, "Data.db")
			}))
		}
		r.Do("operator", func(*sim.Actor) error { return n.Flush(context.Background(), "large", "early") })
		n.Hold("/large/t-")
		job := harness.Admin[report.Job](r, n, "/rebuild", "{}")
		r.RunFor(3 * time.Second)
		if files() != 2 {
			r.Errorf("large.early has %d SSTables, want its own and one copy", files())
		}
		r.Kill(n)
		n.Hold()
		r.RestartAndWait(n)
		r.AwaitJob(n, job, "")
		if files() != 2 {
			r.Errorf("large.early was copied again: %d SSTables", files())
		}
		r.AdminContains(n, "/jobs/"+job.ID, "", "Not rebuilt", "one")
		r.AwaitJob(n, harness.Admin[report.Job](r, n, "/rebuild", "{}"), "")
		if files() != 3 {
			r.Errorf("the next rebuild skipped large.early: %d SSTables", files())
		}
	})
}

// TestHintsOutliveTheNextMovement checks that a decommissioned node hands off its hints even if the replicas have
// changed again without its knowledge. It is released as a donor too early, so that it leaves the ring with its hints.
func TestHintsOutliveTheNextMovement(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4}, func(r *harness.Cluster) {
		r.Define("CREATE KEYSPACE one WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
			sim.WorkloadTable("one.r"))
		coordinator := r.Nodes[0]
		down := r.Nodes[1]
		keeper := r.Nodes[3]
		r.Operate(keeper, "/hints/settings", `{"paused": true}`)
		r.WriteHints(down, keeper, "one.r", helenus.Any)
		r.RestartAndWait(down)
		r.Do("operator", func(*sim.Actor) error { // ctl decommission would refuse
			left := make(chan error, 1)
			go func() { left <- keeper.Agent().Mover().Leave(context.Background(), keeper.HostID(), false) }()
			for coordinator.State().Movement == nil {
				pause.For(context.Background(), 10*time.Millisecond)
			}
			_, err := coordinator.Agent().Commit(context.Background(), meta.ReleaseDonors{
				Movement: coordinator.State().Movement.CopyEpoch(), Hosts: []helenus.HostID{keeper.HostID()}})
			return errors.Join(err, <-left)
		})
		r.Forget(keeper)
		r.Define("ALTER KEYSPACE one WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2}")
		r.AwaitStable(time.Minute)
		r.Operate(keeper, "/hints/settings", `{"paused": false}`)
		r.RunFor(time.Minute)
		if got := r.Count(coordinator, helenus.All, "SELECT k FROM one.r"); got != harness.HintedRows {
			r.Errorf("%d of %d hints were delivered", got, harness.HintedRows)
		}
		r.StopRemoved(keeper)
	})
}

// TestJoinerThatLostItsData checks that a new node at the address of a lost joining node is advised to replace it.
func TestJoinerThatLostItsData(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1}, func(r *harness.Cluster) {
		r.FillLarge(1, 100)
		s := addSlowly(r).State()
		lost := s.Nodes[slices.IndexFunc(s.Nodes, func(n *meta.Node) bool { return n.HostID != r.Nodes[0].HostID() })]
		node := *lost
		node.HostID[0]++
		_, err := meta.Apply(s, meta.Join{Node: node})
		if err == nil || !strings.Contains(err.Error(), "replace_address_first_boot") {
			r.Errorf("joining: %v", err)
		}
		if _, err := meta.Apply(s, meta.Join{Node: node, Replaces: lost.HostID}); err != nil {
			r.Errorf("replacing: %v", err)
		}
	})
}

// TestWaitingJoinerIsShown checks that other members report why a new node cannot start streaming.
func TestWaitingJoinerIsShown(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 1}, func(r *harness.Cluster) {
		r.FillLarge(1, 1)
		lost := r.Nodes[2]
		r.Lose(lost)
		r.RunFor(harness.ConvictionTime)
		r.Replace(lost, false)
		r.RunFor(15 * time.Second)
		r.AdminContains(r.Nodes[0], "/movement", "", "data of keyspace large would be lost")
	})
}

// TestViewsOfFailedWrites: a failed write reaches only a node that loses its ranges when the movement is over.
func TestViewsOfFailedWrites(t *testing.T) {
	testenv.Slow(t)
	for _, test := range []struct {
		name            string
		from, to        int
		abort, lateView bool
	}{
		{name: "donor", from: 2, to: 1},
		{name: "aborted receiver", from: 1, to: 2, abort: true},
		{name: "view created later", from: 2, to: 1, lateView: true},
		{name: "aborted receiver, view created later", from: 1, to: 2, abort: true, lateView: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 3, Replicas: test.from}),
				func(r *harness.Cluster) {
					r.Define(harness.CreateBase)
					if !test.lateView {
						r.Define(harness.CreateView)
					}
					for k := range 20 {
						r.Must(r.Nodes[0], helenus.All, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%d', 7)", k))
					}
					if test.to > test.from { // a replica that keeps its ranges gets no SSTables, but has to flush
						r.Operate(r.Nodes[2], "/flush", "{}")
					}
					r.Nodes[2].Hold("/ks/r-") // keeps the movement from ending, after ks.b has been streamed
					r.Define(harness.AlterReplication(map[helenus.Datacenter]int{"dc1": test.to}))
					r.RunFor(10 * time.Second)
					r.WriteOnlyTo(r.Nodes[0], harness.SetValues(1, 1))
					if test.lateView {
						r.Define(harness.CreateView)
						r.Must(r.Nodes[0], helenus.All, harness.TouchRows())
						r.RunFor(10 * time.Second)
					}
					if r.Nodes[0].State().Movement == nil {
						r.Errorf("the movement has ended too early")
					}
					if test.abort {
						(&forced{Cluster: r, aside: r.Nodes[1]}).abort()
					}
					r.Nodes[2].Hold()
					r.AwaitStable(2 * time.Minute)
					r.AwaitSameView()
				})
		})
	}
}
