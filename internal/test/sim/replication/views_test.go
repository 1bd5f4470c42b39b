package replication

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/types"
	"helenus/internal/ring"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// TestViewsUnderFaults updates the same rows from several clients while a view is built, a node joins and faults occur.
// Afterwards both views must match the base table.
func TestViewsUnderFaults(t *testing.T) {
	testenv.NeedLong(t)
	few := uint64(1)
	if hours := testenv.Soak(); hours > 0 {
		few = 60 * hours
	}
	sim.EachSeed(t, testenv.SeedList(few), func(t *testing.T, seed uint64) {
		harness.Run(t, seed, harness.FiveNodes, func(r *harness.Cluster) {
			r.Define("CREATE TABLE ks.b (k int, c int, v text, w text, PRIMARY KEY (k, c))",
				"CREATE MATERIALIZED VIEW ks.byv AS SELECT * FROM ks.b WHERE v IS NOT NULL AND k IS NOT NULL AND "+
					"c IS NOT NULL PRIMARY KEY (v, k, c)")
			now, changes := r.Elapsed(), 0
			for i := range 3 {
				r.Go(fmt.Sprint("client", i+1), func(a *sim.Actor) {
					a.Pause = 100 * time.Millisecond
					for a.Turn(); r.Elapsed() < now+time.Minute; a.Turn() {
						if _, err := r.QueryAs(a, r.Nodes[a.Rand.IntN(3)], helenus.Quorum,
							rowChange(a, 8)); err == nil {
							changes++
						}
					}
				})
			}
			r.RunFor(5 * time.Second)
			r.Define("CREATE MATERIALIZED VIEW ks.byc AS SELECT k, c, w FROM ks.b WHERE k IS NOT NULL AND c IS " +
				"NOT NULL PRIMARY KEY (c, k)")
			r.AddNode()
			r.Inject(r.Nodes[:5], sim.PlanFaults(r.Rand(), 5, r.Elapsed(), now+time.Minute))
			r.RunFor(80 * time.Second)
			wantViewsAfterFaults(r)
			t.Logf("%d changes", changes)
			if changes < 100 {
				r.Errorf("only %d changes succeeded", changes)
			}
		})
	})
}

// wantViewsAfterFaults ends all faults, and compares ks.byv and ks.byc with their table.
func wantViewsAfterFaults(r *harness.Cluster) {
	r.Heal(r.Nodes)
	r.AwaitStable(5 * time.Minute)
	r.RunFor(harness.ConvergenceMax)
	clear(r.Conns) // their nodes may have crashed
	for range 2 {  // read repair delivers writes without hints, and updates the views
		r.SortedRows("SELECT * FROM ks.b")
		r.RunFor(30 * time.Second)
	}
	r.WantSameRows("SELECT v, k, c, w FROM ks.b", "SELECT v, k, c, w FROM ks.byv")
	r.WantSameRows("SELECT k, c, w FROM ks.b", "SELECT k, c, w FROM ks.byc")
}

// rowChange returns a random statement that changes some of the five rows of one of the partitions.
func rowChange(a *sim.Actor, partitions int) string {
	key := fmt.Sprintf("WHERE k = %d AND c = %d", a.Rand.IntN(partitions), a.Rand.IntN(5))
	value := func() string { return fmt.Sprintf("'%c'", 'a'+rune(a.Rand.IntN(4))) }
	switch a.Rand.IntN(8) {
	case 0:
		return "DELETE FROM ks.b " + key
	case 1:
		return fmt.Sprintf("DELETE FROM ks.b WHERE k = %d AND c > %d", a.Rand.IntN(partitions), a.Rand.IntN(5))
	case 2:
		return "DELETE v FROM ks.b " + key
	case 3:
		return "UPDATE ks.b SET w = " + value() + " " + key
	case 4:
		return "UPDATE ks.b SET v = " + value() + " " + key + " IF EXISTS"
	}
	return fmt.Sprintf("INSERT INTO ks.b (k, c, v, w) VALUES (%d, %d, %s, %s)", a.Rand.IntN(partitions),
		a.Rand.IntN(5), value(), value())
}

// TestViewsAfterReplicasMerge: each row is inserted on one replica and deleted or changed on the other. Lowering the
// replication factor merges them, after which no replica has the old version for a repair to find. A receiver streams
// SSTables only from a donor that has much more data than itself. Otherwise it compares their rows.
func TestViewsAfterReplicasMerge(t *testing.T) {
	for name, extraRows := range map[string]int{"compared": 0, "streamed": 600} {
		t.Run(name, func(t *testing.T) {
			harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 2, Replicas: 2}), func(r *harness.Cluster) {
				r.Define(harness.CreateBase, harness.CreateView)
				older, newer := r.Nodes[0], r.Nodes[1]
				r.StopAndWait(newer)
				for k := range 24 {
					r.Must(older, helenus.One, fmt.Sprintf("UPDATE ks.b SET v = 1 WHERE k = %d AND c IN (0, 1)", k))
				}
				for k := range extraRows {
					r.Must(older, helenus.One, fmt.Sprintf("INSERT INTO ks.b (k, c) VALUES (%d, 0)", 24+k))
				}
				r.RestartAndWait(newer)
				r.StopAndWait(older)
				clear(r.Conns)
				for k := range 24 {
					text := []string{"DELETE FROM ks.b WHERE k = %d", "DELETE FROM ks.b WHERE k = %d AND c > 0",
						"UPDATE ks.b SET v = 2 WHERE k = %d AND c = 1"}[k%3]
					r.Must(newer, helenus.One, fmt.Sprintf(text, k))
				}
				r.RestartAndWait(older)
				clear(r.Conns)
				r.RunJob(older, "/replication", `{"keyspace": "ks", "factors": "dc1:1"}`, "")
				r.RunFor(30 * time.Second)
				r.WantSameRows("SELECT v, k, c FROM ks.b", "SELECT v, k, c FROM ks.byv")
			})
		})
	}
}

// TestViewsAfterDonorsMerge: each of two donors has the older version of some rows, and the newer one of the others.
// Only one of them streams to the replica that stays, which must get both versions all the same.
func TestViewsAfterDonorsMerge(t *testing.T) {
	harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 3}), func(r *harness.Cluster) {
		r.Define(harness.CreateBase, harness.CreateView)
		for i, n := range r.Nodes[:2] {
			const update = " UPDATE ks.b USING TIMESTAMP %d SET v = %[1]d WHERE k = %d AND c = %d;"
			text := "BEGIN UNLOGGED BATCH"
			for k := range 9 {
				text += fmt.Sprintf(update, 1, k, i) + fmt.Sprintf(update, 2, k, 1-i)
			}
			r.WriteOnlyTo(n, text+" APPLY BATCH")
		}
		r.RunJob(r.Nodes[0], "/replication", `{"keyspace": "ks", "factors": "dc1:1"}`, "")
		r.AwaitSameView()
	})
}

// TestViewsOfWritesDuringIngestion: a write reaches a node between its comparison of streamed SSTables and their
// ingestion. No other node has both versions of the rows.
func TestViewsOfWritesDuringIngestion(t *testing.T) {
	for name, timestamp := range map[string]int64{"older": 1, "newer": 3} {
		t.Run(name, func(t *testing.T) {
			harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 2, Replicas: 2}), func(r *harness.Cluster) {
				r.Define(harness.CreateBase, harness.CreateView)
				r.WriteOnlyTo(r.Nodes[0], harness.SetValues(1, 2))
				r.Nodes[1].Hold("_txn_stream_")
				r.Define(harness.AlterReplication(map[helenus.Datacenter]int{"dc1": 1}))
				r.RunFor(10 * time.Second)
				r.WriteOnlyTo(r.Nodes[1], harness.SetValues(2, timestamp))
				r.Nodes[1].Hold()
				r.AwaitStable(2 * time.Minute)
				r.AwaitSameView()
			})
		})
	}
}

// TestViewBuildSkipsLeftovers: a former replica still stores rows that have changed since.
func TestViewBuildSkipsLeftovers(t *testing.T) {
	layout := sim.Layout{Nodes: 2, Replicas: 2, Settings: map[string]string{"auto_cleanup": "false"}}
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		r.Define(harness.CreateBase)
		r.Must(r.Nodes[0], helenus.All, harness.SetValues(1, 1))
		r.RunJob(r.Nodes[0], "/replication", `{"keyspace": "ks", "factors": "dc1:1"}`, "")
		r.Must(r.Nodes[0], helenus.All, harness.SetValues(2, 2))
		r.Define(harness.CreateView)
		r.AwaitSameView()
	})
}

// TestViewBuildWaitsForWrites: a write was admitted before the view existed, and still waits for the commit log.
func TestViewBuildWaitsForWrites(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.Define(harness.CreateBase)
		n.Hold(harness.CommitLogFiles)
		r.Go("writer", func(a *sim.Actor) {
			if err := a.Exec(context.Background(), n, "INSERT INTO ks.b (k, c, v) VALUES (1, 2, 3)"); err != nil {
				r.Errorf("%v", err)
			}
		})
		r.RunFor(100 * time.Millisecond)
		r.Define(harness.CreateView)
		n.Hold()
		r.RunFor(time.Minute)
		r.Want(n, helenus.One, "SELECT v, k, c FROM ks.byv", "3 1 2")
	})
}

// TestViewWritesWaitForEarlierWrites: a write from before the view changes the view's key column, and still waits for
// the commit log. It writes no dead marker, so a later write must not derive a view row from the version before it.
func TestViewWritesWaitForEarlierWrites(t *testing.T) {
	const change = "UPDATE ks.b SET v = 2 WHERE k = 1 AND c = 0"
	for name, text := range map[string]string{
		"alone":                     change,
		"beside a table with views": "BEGIN UNLOGGED BATCH " + change + "; INSERT INTO ks.o (k) VALUES (2); APPLY BATCH",
	} {
		t.Run(name, func(t *testing.T) {
			harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1}, func(r *harness.Cluster) {
				n := r.Nodes[0]
				r.Define(harness.CreateBase, "CREATE TABLE ks.o (k int PRIMARY KEY)",
					"CREATE MATERIALIZED VIEW ks.byk AS SELECT * FROM ks.o WHERE k IS NOT NULL PRIMARY KEY (k)")
				r.Must(n, helenus.One, harness.SetValues(1, 1))
				r.RunFor(5 * time.Second)
				n.Hold(harness.CommitLogFiles)
				startWrite(r, n, text)
				r.Define(harness.CreateView)
				startWrite(r, n, "INSERT INTO ks.b (k, c) VALUES (1, 0)")
				n.Hold()
				r.AwaitSameView()
			})
		})
	}
}

// TestViewBuildWaitsForEarlierWrites: a write from before the view still waits for the commit log when the build
// begins. It does not update the view, so the build must not pass its row before it is stored.
func TestViewBuildWaitsForEarlierWrites(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.Define(harness.CreateBase)
		r.RunFor(5 * time.Second)
		n.Hold(harness.CommitLogFiles)
		startWrite(r, n, harness.SetValues(1, 1))
		r.Define(harness.CreateView)
		r.RunFor(time.Second)
		n.Hold()
		r.AwaitSameView()
	})
}

// startWrite starts a statement that must succeed, and lets it run until it has to wait.
func startWrite(r *harness.Cluster, n *sim.Node, text string) {
	r.StartQuery(text, n, text, func(_ string, err error) {
		if err != nil {
			r.Errorf("%s: %v", text, err)
		}
	})
	r.RunFor(100 * time.Millisecond)
}

// TestOvertakenWritesUpdateChangedViews: a batch waits for the lock of one partition while the views change, and a
// later write gets the lock of its other partition first.
func TestOvertakenWritesUpdateChangedViews(t *testing.T) {
	const other = "CREATE MATERIALIZED VIEW ks.byc AS SELECT * FROM ks.b WHERE k IS NOT NULL AND c IS NOT NULL " +
		"PRIMARY KEY (c, k)"
	for _, test := range []struct{ name, before, change, later, columns string }{
		{"new view", other, harness.CreateView, "INSERT INTO ks.b (k, c) VALUES (%d, 0)", "v, k, c"},
		{"new column", harness.CreateView, "ALTER TABLE ks.b ADD w int", "UPDATE ks.b SET w = 7 WHERE k = %d AND c = 0",
			"v, k, c, w"},
	} {
		for busy := range 2 { // the order of the locks depends on the tokens
			t.Run(fmt.Sprint(test.name, " ", busy), func(t *testing.T) {
				harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1}, func(r *harness.Cluster) {
					n := r.Nodes[0]
					r.Define(harness.CreateBase, test.before)
					r.Must(n, helenus.One, harness.SetValues(1, 1))
					r.RunFor(5 * time.Second)
					n.Hold(harness.CommitLogFiles)
					startWrite(r, n, fmt.Sprintf("INSERT INTO ks.b (k, c) VALUES (%d, 1)", busy))
					startWrite(r, n, "UPDATE ks.b SET v = 2 WHERE k IN (0, 1) AND c = 0")
					r.Define(test.change)
					startWrite(r, n, fmt.Sprintf(test.later, 1-busy))
					n.Hold()
					r.RunFor(time.Minute)
					r.WantSameRows("SELECT "+test.columns+" FROM ks.b", "SELECT "+test.columns+" FROM ks.byv")
				})
			})
		}
	}
}

// TestViewBuildWaitsForIngestion: a node began to ingest streamed SSTables before the view existed. If its build
// finished first, it would never have seen their rows.
func TestViewBuildWaitsForIngestion(t *testing.T) {
	harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 2, Replicas: 2}), func(r *harness.Cluster) {
		source, receiver := r.Nodes[0], r.Nodes[1]
		r.Define(harness.CreateBase)
		r.WriteOnlyTo(source, harness.SetValues(1, 1))
		receiver.Hold("_txn_stream_")
		rebuild := harness.Admin[report.Job](r, receiver, "/rebuild", `{"keyspace": "ks"}`)
		r.RunFor(10 * time.Second)
		r.Define(harness.CreateView)
		r.RunFor(10 * time.Second)
		if s := source.State(); !s.Builds(s.Schema.Find("ks", "byv").ID, receiver.HostID()) {
			r.Errorf("the build has finished before the ingestion")
		}
		receiver.Hold()
		r.AwaitJob(receiver, rebuild, "")
		r.AwaitSameView()
		if builds := source.State().ViewBuilds; len(builds) > 0 {
			r.Errorf("unfinished builds: %v", builds)
		}
	})
}

// TestViewBuildEndsAfterMovement: a node has scanned its table, but reports that only after a movement has given it
// rows that nobody has sent to the view.
func TestViewBuildEndsAfterMovement(t *testing.T) {
	harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 2, Replicas: 2}), func(r *harness.Cluster) {
		donor, receiver := r.Nodes[0], r.Nodes[1]
		r.Define(harness.CreateBase)
		r.WriteOnlyTo(donor, harness.SetValues(1, 1))
		donor.Hold("jobs.journal") // its build does not begin

		// The receiver's job begins, and waits for this write. It then scans, and cannot record its end.
		receiver.Hold(harness.CommitLogFiles)
		r.Go("writer", func(a *sim.Actor) {
			_, _ = r.QueryAs(a, receiver, helenus.One, "INSERT INTO ks.b (k, c) VALUES (100, 0)")
		})
		r.RunFor(100 * time.Millisecond)
		r.Define(harness.CreateView)
		receiver.Hold("jobs.journal")
		r.RunFor(5 * time.Second)

		r.Define(harness.AlterReplication(map[helenus.Datacenter]int{"dc1": 1}))
		if !r.RunUntil(time.Minute, func() bool { return receiver.State().Movement == nil }) {
			r.Errorf("the movement does not end")
		}
		receiver.Hold()
		donor.Hold()
		r.AwaitSameView()
	})
}

// TestViewWritesWaitForIngestion: a node began to ingest streamed SSTables before the view existed, and so has not
// compared them with its rows. They replace the versions from which a write would derive the view keys.
func TestViewWritesWaitForIngestion(t *testing.T) {
	harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 2, Replicas: 2}), func(r *harness.Cluster) {
		source, receiver := r.Nodes[0], r.Nodes[1]
		r.Define(harness.CreateBase)
		r.WriteOnlyTo(receiver, harness.SetValues(1, 1))
		r.WriteOnlyTo(source, harness.SetValues(2, 2))
		receiver.Hold("_txn_stream_")
		rebuild := harness.Admin[report.Job](r, receiver, "/rebuild", `{"keyspace": "ks"}`)
		r.RunFor(10 * time.Second)
		r.Define(harness.CreateView)

		// A write that waits for too long fails, and must not keep the next one from succeeding.
		_, _ = r.Query(source, helenus.All, harness.TouchRows())
		r.RunFor(15 * time.Second)
		r.Go("writer", func(a *sim.Actor) {
			if _, err := r.QueryAs(a, source, helenus.All, harness.TouchRows()); err != nil {
				r.Errorf("%v", err)
			}
		})
		r.RunFor(500 * time.Millisecond)
		receiver.Hold()
		r.AwaitJob(receiver, rebuild, "")
		r.AwaitSameView()
	})
}

// TestSecondViewWaitsForIngestion: a node has compared streamed SSTables for one view, and gets another before it has
// added them. They replace rows that were written after the comparison.
func TestSecondViewWaitsForIngestion(t *testing.T) {
	harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 2, Replicas: 2}), func(r *harness.Cluster) {
		source, receiver := r.Nodes[0], r.Nodes[1]
		// The first view stays empty. Its own SSTables would be held too, and the comparison would wait for them.
		r.Define(harness.CreateBase, "CREATE MATERIALIZED VIEW ks.byc AS SELECT * FROM ks.b WHERE k IS NOT NULL AND "+
			"c = 1 PRIMARY KEY (c, k)")
		r.WriteOnlyTo(source, harness.SetValues(2, 2))
		receiver.Hold("_txn_stream_")
		rebuild := harness.Admin[report.Job](r, receiver, "/rebuild", `{"keyspace": "ks"}`)
		r.RunFor(10 * time.Second)
		r.WriteOnlyTo(receiver, harness.SetValues(1, 1))
		r.Define(harness.CreateView)
		_, _ = r.Query(source, helenus.All, harness.TouchRows()) // it times out
		r.RunFor(15 * time.Second)
		receiver.Hold()
		r.AwaitJob(receiver, rebuild, "")
		r.AwaitSameView()
	})
}

// TestFailingViewBuildHoldsBackNoOther: a node cannot read one table, and still builds the views of the others.
func TestFailingViewBuildHoldsBackNoOther(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.Define(harness.CreateBase, "CREATE TABLE ks.lost (k int PRIMARY KEY)")
		r.Must(n, helenus.One, harness.SetValues(1, 1), "INSERT INTO ks.lost (k) VALUES (1)")
		r.LoseSSTables(n, "lost")
		r.Define("CREATE MATERIALIZED VIEW ks.stuck AS SELECT * FROM ks.lost WHERE k IS NOT NULL PRIMARY KEY (k)",
			harness.CreateView)
		r.AwaitSameView()
		if s := n.State(); !s.Builds(s.Schema.Find("ks", "stuck").ID, n.HostID()) {
			r.Errorf("a view was built from a table that has lost data")
		}
		r.MustCtl(n, "recover --accept-loss ks")
		if !r.RunUntil(time.Minute, func() bool { return len(n.State().ViewBuilds) == 0 }) {
			r.Errorf("the build does not finish after the recovery")
		}
	})
}

// largerMutations returns the settings for mutations of up to 512 KiB.
func largerMutations() map[string]string {
	return map[string]string{"commitlog_segment_size": "1MiB", "commitlog_total_space": "8MiB"}
}

// TestViewBuildKeepsUpWithLoad compares the virtual time of a build with that of loading its rows, on disks whose syncs
// dominate both.
func TestViewBuildKeepsUpWithLoad(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3, Settings: largerMutations()}, func(r *harness.Cluster) {
		const rows, writers = 5000, 100
		r.Define(harness.CreateBase)
		for _, n := range r.Nodes {
			n.SetDiskDelay(2 * time.Millisecond)
		}
		var finished atomic.Int64
		began := r.Elapsed()
		for w := range writers {
			r.Go(fmt.Sprint("writer ", w), func(a *sim.Actor) {
				defer finished.Add(1)
				for k := w; k < rows; k += writers {
					text := fmt.Sprintf("INSERT INTO ks.b (k, c, v) VALUES (%d, 0, %[1]d)", k)
					if _, err := r.QueryAs(a, r.Nodes[w%3], helenus.Quorum, text); err != nil {
						r.Errorf("%v", err)
					}
				}
			})
		}
		r.RunUntil(time.Minute, func() bool { return finished.Load() == writers })
		load := r.Elapsed() - began
		r.Define(harness.CreateView)
		r.RunUntil(10*time.Minute, func() bool { return len(r.Nodes[0].State().ViewBuilds) == 0 })
		for _, n := range r.Nodes {
			jobs := harness.Admin[report.Jobs](r, n, "/jobs", "").Jobs
			if len(jobs) != 1 || jobs[0].Kind != "view_build" || jobs[0].Done != rows {
				r.Errorf("the jobs are %+v", jobs)
				continue
			}
			build := jobs[0].Ended.Sub(jobs[0].Started)
			t.Logf("load %v, build %v", load, build)
			if build > 2*load {
				r.Errorf("the build took more than twice as long as the load")
			}
		}
		r.AwaitSameView()
	})
}

// TestRowsThatDoNotFitAView: clients cannot write a row whose view key is too long. One from before the view is still
// repaired, and can be deleted.
func TestRowsThatDoNotFitAView(t *testing.T) {
	layout := sim.Layout{Nodes: 2, Replicas: 2, Settings: largerMutations()}
	layout.Settings["hinted_handoff_enabled"] = "false"
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		n, long := r.Nodes[0], strings.Repeat("x", 70_000)
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, p text, c text)")
		r.WriteOnlyTo(n, "INSERT INTO ks.t (k, p) VALUES (1, '"+long+"')")
		const view = "CREATE MATERIALIZED VIEW ks.by%s AS SELECT * FROM ks.t WHERE k IS NOT NULL AND %[1]s IS NOT NULL " +
			"PRIMARY KEY (%s)"
		r.Define(fmt.Sprintf(view, "p", "p, k"), fmt.Sprintf(view, "c", "k, c"))
		for _, text := range []string{
			"INSERT INTO ks.t (k, p) VALUES (2, '%s')",
			"UPDATE ks.t SET c = '%s' WHERE k = 2",
			"INSERT INTO ks.t (k, p) VALUES (2, '%s') IF NOT EXISTS",
			"BEGIN BATCH INSERT INTO ks.t (k) VALUES (3); INSERT INTO ks.t (k, p) VALUES (2, '%s'); APPLY BATCH",
		} {
			_, err := r.Query(n, helenus.All, fmt.Sprintf(text, long))
			if !strings.Contains(
				fmt.Sprint(err),
				"Key length of 70000 is longer than maximum of 65535 in materialized",
			) {
				r.Errorf("%s: %.200v", text, err)
			}
		}
		r.RunJob(n, "/repair", `{"keyspace": "ks"}`, "")
		r.Want(r.Nodes[1], helenus.One, "SELECT k FROM ks.t", "1")
		r.Must(n, helenus.All, "UPDATE ks.t SET p = '"+long[:65535]+"' WHERE k = 1")
		r.Want(n, helenus.All, "SELECT k FROM ks.byp", "1")
	})
}

// TestViewBuildStopsAtUnfitRow: a view does not count as built while its table has an older row whose key is too long
// for it. The test does what the doctor advises.
func TestViewBuildStopsAtUnfitRow(t *testing.T) {
	const view = "CREATE MATERIALIZED VIEW ks.byp AS SELECT * FROM ks.t WHERE k IS NOT NULL AND p IS NOT NULL " +
		"PRIMARY KEY (p, k)"
	long := strings.Repeat("x", 70_000)

	for _, test := range []struct {
		name      string
		elements  int // of 50 KB each; a build copies a large row in pages
		dropsView bool
	}{
		{name: "small row"},
		{name: "large row", elements: 8},
		{name: "view is dropped", dropsView: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			harness.Run(t, 1, sim.Layout{Nodes: 4, Replicas: 3, Settings: largerMutations()}, func(r *harness.Cluster) {
				n := r.Nodes[0]
				r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, p text, l list<text>)")
				for k := range 20 {
					r.Must(n, helenus.All, fmt.Sprintf("INSERT INTO ks.t (k, p) VALUES (%d, 'short')", k))
				}
				r.Must(n, helenus.All, "UPDATE ks.t SET p = '"+long+"' WHERE k = 7")
				elements := slices.Repeat([]string{"'" + long[:50_000] + "'"}, test.elements)
				r.Must(n, helenus.All, "UPDATE ks.t SET l = ["+strings.Join(elements, ", ")+"] WHERE k = 7")

				// A row that has expired by the time of the build does not stop it.
				r.Must(n, helenus.All, "INSERT INTO ks.t (k, p) VALUES (20, '"+long+"') USING TTL 1")
				r.MustCtl(n, "flush --all")
				r.RunFor(5 * time.Second)

				r.Define(view)
				finding := r.AwaitFinding(n, "view-build")
				r.WantAdvice(finding, "ks.byp", "delete the row", "or drop the view")
				r.WantAdvice(r.FailingCtl(n, "viewbuildstatus ks.byp"), "has not finished building")
				r.WantAdvice(r.FailingCtl(n, "verifyview ks.byp"), "delete the row")

				if test.dropsView {
					r.Define("DROP MATERIALIZED VIEW ks.byp")
					r.RunFor(10 * time.Second)
				} else {
					r.Want(n, helenus.All, "SELECT k FROM ks.t WHERE token(k) = "+tokenIn(finding), "7")
					r.Must(n, helenus.Quorum, "DELETE FROM ks.t WHERE k = 7")
					r.RunFor(10 * time.Second)
					r.MustCtl(n, "viewbuildstatus ks.byp")
					r.Want(n, helenus.Quorum, "SELECT count(*) FROM ks.byp", "19")
				}

				if finding := r.Finding(n, "view-build"); finding != "" {
					r.Errorf("after the remedy: %s", finding)
				}
			})
		})
	}
}

// TestViewBuildOfUnfitRowThatWasDeleted: the row that stops a build is left only on a replica that has missed its
// delete. The query that the doctor advises repairs that replica.
func TestViewBuildOfUnfitRowThatWasDeleted(t *testing.T) {
	harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 3, Replicas: 3}), func(r *harness.Cluster) {
		n, stale := r.Nodes[0], r.Nodes[2]
		r.Define("CREATE TABLE ks.t (k varint, c int, PRIMARY KEY (k, c))")
		r.Must(n, helenus.All, "INSERT INTO ks.t (k, c) VALUES (blobAsVarint(0x0001), 0)")
		r.StopAndWait(stale)
		r.Must(n, helenus.Quorum, "DELETE FROM ks.t WHERE k = blobAsVarint(0x0001)")
		r.RestartAndWait(stale)

		r.Define("CREATE MATERIALIZED VIEW ks.byc AS SELECT * FROM ks.t WHERE k IS NOT NULL AND c IS NOT NULL " +
			"PRIMARY KEY (c, k)")
		finding := r.AwaitFinding(n, "view-build")
		r.WantAdvice(finding, "At consistency ALL", "blobAsVarint(0x0001)")

		r.Want(n, helenus.All, "SELECT varintAsBlob(k) FROM ks.t WHERE token(k) = "+tokenIn(finding), "")
		r.RunFor(10 * time.Second)
		r.MustCtl(n, "viewbuildstatus ks.byc")
	})
}

// tokenIn returns the token that a finding of the rule view-build names.
func tokenIn(finding string) string {
	return regexp.MustCompile(`with token (-?\d+)`).FindStringSubmatch(finding)[1]
}

// TestViewFixKeepsRowsOfOneReplica: writes at ONE have reached the view, but only one replica of the table. A dead
// marker would hide them for good, because a repair of the table sends them with the same timestamps.
func TestViewFixKeepsRowsOfOneReplica(t *testing.T) {
	harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 3, Replicas: 3}), func(r *harness.Cluster) {
		r.Define(harness.CreateBase, harness.CreateView)
		r.WriteOnlyTo(r.Nodes[0], harness.SetValues(1, 1))
		r.RunFor(time.Minute)
		r.StopAndWait(r.Nodes[0])
		const fix = `{"keyspace": "ks", "view": "byv", "fix": true}`
		r.RunJob(r.Nodes[1], "/views/verify", fix, "start the nodes that are down")
		r.RestartAndWait(r.Nodes[0])
		clear(r.Conns)
		r.RunJob(r.Nodes[1], "/views/verify", fix, "")
		r.RunJob(r.Nodes[1], "/repair", `{"keyspace": "ks"}`, "")
		r.AwaitSameView()
	})
}

// TestViewPurgesAfterItsTable: repairs of only a view release none of its tombstones, and the printed remedy does.
func TestViewPurgesAfterItsTable(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Replicas: 3}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.MustCtl(n, "repair pause")
		r.Define(harness.CreateBase, harness.CreateView)
		r.PurgeByRepairAlone()
		for v := range 2 {
			r.Must(n, helenus.All, fmt.Sprintf("UPDATE ks.b SET v = %d WHERE k = 0 AND c = 0", v))
		}
		var at time.Duration
		repair := func(table string, times int) report.Retention {
			for range times {
				at += 65 * time.Minute
				r.JumpTo(at)
				r.RunJob(n, "/repair", fmt.Sprintf(`{"keyspace": "ks", "tables": [%q]}`, table), "")
				r.RunFor(time.Minute)
			}
			r.MustCtl(n, "flush ks")
			r.RunJob(n, "/compact", `{"keyspace": "ks"}`, "")
			return r.TableStats(n, "ks", "byv").Retention
		}
		r.WantAdvice(
			fmt.Sprint(repair("byv", 3).Holds),
			"ctl repair --all ks b, and ctl repair --all ks byv up to four",
		)
		repair("b", 1)
		if left := repair("byv", 4); left.Retained+left.Purgeable > 0 {
			r.Errorf("the view still has tombstones: %+v", left)
		}
	})
}

// TestViewUpdatesOutlastRepair: the only replica that had a row's old view key stops before it has sent the dead
// marker. The view's replicas are repaired while it is down, which must not make them refuse that marker.
func TestViewUpdatesOutlastRepair(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 3, Replicas: 2}), func(r *harness.Cluster) {
		a := r.Nodes[0]
		b := r.Nodes[1]
		c := r.Nodes[2]
		r.Define(harness.CreateBase, harness.CreateView)
		keyWithout := func(n *sim.Node) int32 {
			s := n.State()
			for k := range int32(1000) {
				if !s.Placement("ks").Replicates(n.HostID(), s.Partitioner.Token(types.AppendInt(nil, k))) {
					return k
				}
			}
			t.Fatalf("%s replicates all keys", n.Name())
			return 0
		}
		k, v := keyWithout(a), keyWithout(c)
		const update = "UPDATE ks.b SET v = %d WHERE k = %d AND c = 0"
		r.StopAndWait(b)
		r.Must(c, helenus.One, fmt.Sprintf(update, v, k))
		r.RestartAndWait(b)
		r.RunFor(time.Minute)
		r.Want(a, helenus.All, "SELECT k FROM ks.byv", fmt.Sprint(k))
		r.CutOff(c, true)
		r.RunFor(harness.ConvictionTime)
		r.Must(c, helenus.One, fmt.Sprintf(update, v+1, k))
		r.StopAndWait(c)
		r.Network().DropConnections(c.Host(), a.Host())
		r.Network().DropConnections(c.Host(), b.Host())
		r.CutOff(c, false)
		r.RunFor(2 * time.Minute)
		s := a.State()
		at := s.Partitioner.Token(types.AppendInt(nil, v))
		repair := func() string {
			ranges := s.Placement("ks").Ranges()
			x := ranges[slices.IndexFunc(ranges, func(x ring.RangeReplicas) bool { return x.Range.Contains(at) })].Range
			j := harness.Admin[report.Job](
				r,
				a,
				"/repair",
				fmt.Sprintf(`{"keyspace": "ks", "start_token": %q, "end_token": %q}`,
					s.Partitioner.Format(x.Left), s.Partitioner.Format(x.Right)),
			)
			r.AwaitJob(a, j, "")
			return harness.Admin[report.Job](r, a, "/jobs/"+j.ID, "").Summary
		}
		view := s.Schema.Find("ks", "byv").ID
		releasedAt := func() int64 { return a.State().ReleasedTimes(view).At(at) }
		r.WantAdvice(repair(), "is down and may hold hints or batches")
		r.RunFor(time.Minute)
		if repairedAt := a.State().RepairedAt(view, at); repairedAt == 0 || releasedAt() != 0 {
			r.Errorf("the view has the repair time %d and the released time %d", repairedAt, releasedAt())
		}
		r.Want(a, helenus.All, fmt.Sprint("SELECT k FROM ks.byv WHERE v = ", v), fmt.Sprint(k))
		r.RunFor(10 * time.Minute) // the first automatic repair is due
		status := r.MustCtl(a, "repair status ks byv")
		r.WantAdvice(status, "is down")
		if releasedAt() != 0 {
			r.Errorf("an automatic repair has released tombstones of the view:\n%s", status)
		}

		r.RestartAndWait(c)
		clear(r.Conns)
		repair()
		r.RunFor(time.Minute)
		r.SortedRows("SELECT * FROM ks.b") // read repair
		r.AwaitSameView()
		if !r.RunUntil(10*time.Minute, func() bool {
			return a.State().RepairedSince(view, token.Whole()) > 0
		}) {
			r.Errorf("the view is not repaired automatically although all nodes are up")
		}

		// It is not enough that the node was up when the repair began.
		r.MustCtl(a, "repair pause")
		r.RunFor(time.Minute)
		last := releasedAt()
		repair()
		r.StopAndWait(c)
		r.RunFor(3 * time.Minute)
		if releasedAt() != last || len(a.State().Repairs) > 0 {
			r.Errorf("the repair has released tombstones without a node's report, or has not ended")
		}
		r.RestartAndWait(c)
	})
}

// TestViewsThatCannotWork: views of counter tables, and those whose key would tell other rows apart than their table's.
func TestViewsThatCannotWork(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1}, func(r *harness.Cluster) {
		r.Define(
			"CREATE TABLE ks.counted (k int, c int, n counter, PRIMARY KEY (k, c))",
			"ALTER TABLE ks.counted DROP n",
			"CREATE TABLE ks.partitioned (k tuple<decimal, int>, c int, PRIMARY KEY (k, c))",
		)
		const view = "CREATE MATERIALIZED VIEW ks.%s_view AS SELECT * FROM ks.%[1]s WHERE k IS NOT NULL AND " +
			"c IS NOT NULL PRIMARY KEY (%s)"
		for _, test := range []struct{ table, want string }{
			{"counted", "not supported on counter tables"},
			{"partitioned", "keep it in the partition key"},
		} {
			_, err := r.Query(r.Nodes[0], helenus.One, fmt.Sprintf(view, test.table, "c, k"))
			r.WantAdvice(fmt.Sprint(err), test.want)
		}
		r.Define(fmt.Sprintf(view, "partitioned", "(c, k)"))
	})
}

// TestViewsOfSpelledKeys: two partitions of a table have keys that would be the same clustering value in its views.
// Only the canonical one can be written, and the views are not built until the other one is deleted.
func TestViewsOfSpelledKeys(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		for i, key := range []struct{ typ, usual, unusual string }{
			{"tuple<int, int>", "(1, null)", "(1)"},
			{"varint", "1", "blobAsVarint(0x0001)"},
			{"boolean", "true", "blobAsBoolean(0x02)"},
			{"float", "NaN", "blobAsFloat(0x7fc00001)"},
		} {
			table := fmt.Sprint("ks.t", i)
			insert := "INSERT INTO " + table + " (k, c, v) VALUES (%s, 0, 0)"
			view := "CREATE MATERIALIZED VIEW " + table + "_%s AS SELECT * FROM " + table +
				" WHERE k IS NOT NULL AND c IS NOT NULL AND v IS NOT NULL PRIMARY KEY (%s)"
			r.Define(fmt.Sprintf("CREATE TABLE %s (k %s, c int, v int, PRIMARY KEY (k, c))", table, key.typ))
			r.Must(n, helenus.One, fmt.Sprintf(insert, key.usual))
			r.Must(n, helenus.One, fmt.Sprintf(insert, key.unusual))
			r.Define(
				fmt.Sprintf(view, "byv", "v, k, c"),
				strings.Replace(fmt.Sprintf(view, "byc", "c, k"), " AND v IS NOT NULL", "", 1),
			)
			r.RunFor(10 * time.Second) // the builds
			for _, suffix := range []string{"_byv", "_byc"} {
				r.WantAdvice(r.FailingCtl(n, "viewbuildstatus "+table+suffix), "has not finished building")
			}

			r.Must(n, helenus.One, "DELETE FROM "+table+" WHERE k = "+key.unusual)
			r.RunFor(10 * time.Second)
			for _, suffix := range []string{"_byv", "_byc"} {
				r.MustCtl(n, "viewbuildstatus "+table+suffix)
			}
			for _, suffix := range []string{"", "_byv", "_byc"} {
				r.Want(n, helenus.One, "SELECT v FROM "+table+suffix, "0")
			}
			_, err := r.Query(n, helenus.One, fmt.Sprintf(insert, key.unusual))
			r.WantAdvice(fmt.Sprint(err), "write it as "+key.usual)
			r.Must(n, helenus.One, fmt.Sprintf(insert, key.usual))
		}
	})
}

// TestViewFixKeepsRespelledRows: the table and the view have different spellings of a row's clustering value.
func TestViewFixKeepsRespelledRows(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.Define(strings.Replace(harness.CreateBase, "c int", "c decimal", 1), harness.CreateView)
		r.RunFor(10 * time.Second) // the build
		for _, c := range []string{"1.00", "1.0"} {
			r.Must(n, helenus.One, "INSERT INTO ks.b (k, c, v) VALUES (0, "+c+", 7)")
			r.MustCtl(n, "flush ks")
		}
		r.RunJob(n, "/views/verify", `{"keyspace": "ks", "view": "byv", "fix": true}`, "")
		r.Want(n, helenus.One, "SELECT v FROM ks.byv", "7")
	})
}

// TestViewsOfOnlyReplicaDuringJoin: the only replica of a view's row stores it together with the base row. It must stop
// doing that once the row also goes to a joining node, which has finished its copy.
func TestViewsOfOnlyReplicaDuringJoin(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		r.Define(harness.CreateBase, harness.CreateView)
		setValues := func(offset int) {
			for k := range 40 {
				r.Must(n, helenus.One, fmt.Sprintf("UPDATE ks.b SET v = %d WHERE k = %d AND c = 0", k+offset, k))
			}
		}
		setValues(100)
		joiners, _ := r.Expand(1)
		r.RunFor(30 * time.Second)
		setValues(200)
		joiners[0].Hold()
		r.AwaitStable(5 * time.Minute)
		setValues(220)
		r.AwaitSameView()
	})
}

// TestViewGroupsUnderFaults: many clients change the rows of few partitions on slow disks, so that most writes are
// applied in groups, while a view is created and a node joins.
func TestViewGroupsUnderFaults(t *testing.T) {
	testenv.Slow(t)
	sim.EachSeed(t, testenv.SeedList(1), func(t *testing.T, seed uint64) {
		harness.Run(t, seed, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
			r.Define("CREATE TABLE ks.b (k int, c int, v text, w text, PRIMARY KEY (k, c))",
				"CREATE MATERIALIZED VIEW ks.byc AS SELECT k, c, w FROM ks.b WHERE k IS NOT NULL AND c IS NOT NULL "+
					"PRIMARY KEY (c, k)")
			for _, n := range r.Nodes {
				n.SetDiskDelay(hotDiskDelay)
			}
			end, changes := r.Elapsed()+20*time.Second, 0
			for i := range 16 {
				r.Go(fmt.Sprint("client", i+1), func(a *sim.Actor) {
					a.Pause = 20 * time.Millisecond
					for a.Turn(); r.Elapsed() < end; a.Turn() {
						if _, err := r.QueryAs(a, r.Nodes[a.Rand.IntN(3)], helenus.One, rowChange(a, 2)); err == nil {
							changes++
						}
					}
				})
			}
			r.RunFor(3 * time.Second)
			r.Define(
				"CREATE MATERIALIZED VIEW ks.byv AS SELECT * FROM ks.b WHERE v IS NOT NULL AND k IS NOT NULL AND " +
					"c IS NOT NULL PRIMARY KEY (v, k, c)",
			)
			r.RunFor(5 * time.Second)
			r.AddNode()
			r.Inject(r.Nodes[:3], sim.PlanFaults(r.Rand(), 3, r.Elapsed(), end))
			r.RunFor(30 * time.Second)
			wantViewsAfterFaults(r)
			if changes < 100 {
				r.Errorf("only %d changes succeeded", changes)
			}
		})
	})
}
