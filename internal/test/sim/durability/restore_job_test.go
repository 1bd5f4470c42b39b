package durability

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/backup/restore"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/cql/client"
	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
	"helenus/store"
)

// restoring is a cluster with a backup, for the tests of the restore job.
type restoring struct{ *harness.Cluster }

// inRestoring runs a test on a cluster whose table ks.t has 40 rows in a base backup and 20 more in the log archive.
func inRestoring(t *testing.T, l sim.Layout, settings string, test func(r restoring)) {
	harness.Run(t, testenv.SeedList(1)[0], l, func(c *harness.Cluster) {
		r := restoring{c}
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
		r.insert(0, 40)
		r.Operate(r.Nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q%s}`, harness.RestoreURL, settings))
		r.AwaitJob(r.Nodes[0], harness.Admin[report.Job](c, r.Nodes[0], "/backup/now", "{}"), "")
		r.insert(40, 60)
		test(r)
	})
}

func (r restoring) insert(from, to int) {
	for k := from; k < to; k++ {
		r.exec(fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (%d, %d)", k, k))
	}
}

func (r restoring) exec(statements ...string) { r.Must(r.Nodes[0], helenus.Quorum, statements...) }

// point returns a restore point after all writes so far, and before all later ones.
func (r restoring) point() int64 {
	r.RunFor(1500 * time.Millisecond)
	defer r.RunFor(1500 * time.Millisecond)
	return r.Nodes[0].Now().Unix()
}

func (r restoring) start(q report.RestoreRequest) {
	r.Operate(r.Nodes[0], "/restore/start", harness.JSON(q))
}

// await polls a status until it satisfies done.
func (r restoring) await(path, what string, done func(report.Restore) bool) (got report.Restore) {
	for range 1200 {
		if got = harness.Admin[report.Restore](r.Cluster, r.Nodes[0], path, ""); done(got) || r.T.Failed() {
			return got
		}
		r.RunFor(100 * time.Millisecond)
	}
	r.T.Fatalf("the job is not %s: %+v\n%s", what, got, sim.Tail(r.Nodes[0].Log()))
	return got
}

// ends waits for the end of a job, which must leave nothing staged.
func (r restoring) ends(path string, want report.JobState, words string) report.Restore {
	got := r.await(path, "over", func(x report.Restore) bool { return x.State != report.Running })
	if got.State != want || !strings.Contains(got.Error, words) || r.Nodes[0].State().Staging != nil {
		r.T.Fatalf("the job has ended with %+v, want %s and %q", got, want, words)
	}
	r.RunFor(time.Second)
	return got
}

func (r restoring) waitsFor(words string) {
	r.await("/restore", "waiting for "+words,
		func(x report.Restore) bool { return strings.Contains(strings.Join(x.Waiting, "\n"), words) })
}

func (r restoring) restore(q report.RestoreRequest) {
	r.start(q)
	r.ends("/restore", report.Done, "")
}

func (r restoring) wantRows(query string, want []string) {
	if got := r.SortedRows(query); !slices.Equal(got, want) || len(want[0]) == 0 {
		r.T.Fatalf("%s returns\n%s\nwant\n%s", query, strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// wantPlaced checks that exactly the replicas store each of a table's partitions. Call it before any read repairs them.
func (r restoring) wantPlaced(keyspace, table string, partitions int) {
	s, stored := r.Nodes[0].State(), 0
	for _, n := range r.Nodes {
		if err := n.Inspect(s, func(data *store.Store) error {
			return harness.EachLive(data, s.Schema.Find(keyspace, table), func(p harness.PartitionID) {
				stored++
				if !s.Placement(keyspace).Replicates(n.HostID(), s.Partitioner.Token([]byte(p.Key))) {
					r.Errorf("%s stores partition %q, and is not its replica", n.Name(), p.Key)
				}
			})
		}); err != nil {
			r.Errorf("%v", err)
		}
	}
	if want := partitions * s.Placement(keyspace).Strategy.Factor(); stored != want {
		r.Errorf("the nodes store %d partitions of %s.%s, want %d", stored, keyspace, table, want)
	}
}

// TestRestoreBringsBackSchemaAndRows restores a keyspace whose tables, types, indexes and views have all changed since.
func TestRestoreBringsBackSchemaAndRows(t *testing.T) {
	testenv.NeedLong(t)
	inRestoring(t, harness.FiveNodes, "", func(r restoring) {
		r.Define("CREATE TYPE ks.inner (a int)", "CREATE TYPE ks.outer (i frozen<inner>, s text)",
			"CREATE TABLE ks.u (k int, c int, o outer, old text, back int, v int, PRIMARY KEY (k, c))",
			"CREATE INDEX by_v ON ks.u (v)", "CREATE TABLE ks.n (k int PRIMARY KEY, n counter)",
			"CREATE MATERIALIZED VIEW ks.w AS SELECT k, v FROM ks.t WHERE k IS NOT NULL AND v IS NOT NULL "+
				"PRIMARY KEY (v, k)",
			"CREATE TABLE ks.series (k int PRIMARY KEY) WITH compaction = {'class': 'TimeWindowCompactionStrategy'}")
		for k := range 10 {
			r.exec(fmt.Sprintf("INSERT INTO ks.u (k, c, o, old, back, v) VALUES (%d, 1, {i: {a: 1}, s: "+
				"'x'}, 'o', 1, 7)", k),
				fmt.Sprintf("UPDATE ks.n SET n = n + 2 WHERE k = %d", k%4),
				fmt.Sprintf("INSERT INTO ks.series (k) VALUES (%d)", k))
			if k == 5 {
				r.AwaitJob(r.Nodes[0], harness.Admin[report.Job](r.Cluster, r.Nodes[0], "/backup/now", "{}"), "")
			}
		}
		r.Define("ALTER TABLE ks.u DROP (old, back)", "ALTER TABLE ks.u ADD (back int, late int)")
		r.exec("UPDATE ks.u SET late = 5, back = 2 WHERE k = 1 AND c = 1", "DELETE FROM ks.t WHERE k = 3")
		queries := []string{"SELECT * FROM %s.t", "SELECT k, o.i.a, o.s, back, late FROM %s.u WHERE v = 7",
			"SELECT * FROM %s.n", "SELECT * FROM %s.w", "SELECT * FROM %s.series"}
		var want [][]string
		for _, q := range queries {
			want = append(want, r.SortedRows(fmt.Sprintf(q, "ks")))
		}
		at := r.point()

		r.exec("DELETE FROM ks.t WHERE k = 4", "UPDATE ks.n SET n = n + 100 WHERE k = 1", "TRUNCATE ks.series")
		r.Define("ALTER TYPE ks.inner ADD b int", "ALTER TABLE ks.u DROP late", "CREATE INDEX newer ON ks.t (v)",
			"CREATE TABLE ks.other (k int PRIMARY KEY, o frozen<outer>)")
		r.AdminContains(r.Nodes[1], "/restore/plan", harness.JSON(report.RestoreRequest{Keyspace: "ks", Time: at}),
			"index ks.newer is dropped")
		for _, as := range []string{"", "copy"} {
			r.restore(report.RestoreRequest{Keyspace: "ks", Time: at, As: as})
			keyspace := cmp.Or(as, "ks")
			r.wantPlaced(keyspace, "t", 59)
			for i, q := range queries {
				r.wantRows(fmt.Sprintf(q, keyspace), want[i])
			}
		}
		r.exec("UPDATE ks.n SET n = n + 1 WHERE k = 1", "INSERT INTO ks.other (k, o) VALUES (1, {i: {b: 1}})")
		r.Want(r.Nodes[2], helenus.Quorum, "SELECT n FROM ks.n WHERE k = 1", "7")

		// A table under another name gets its own view, and the restored table can be restored in turn.
		r.restore(report.RestoreRequest{Keyspace: "ks", Table: "t", As: "t2"})
		r.wantRows("SELECT * FROM ks.w_1", want[3])
		r.Do("operator", func(*sim.Actor) error {
			again := report.RestoreRequest{Keyspace: "ks", Table: "t", As: "t2"}
			_, err := r.Nodes[0].Operate(context.Background(), "/restore/start", harness.JSON(again))
			r.WantError("restoring as a table that exists", err, "never replaces")
			return nil
		})
		r.exec("INSERT INTO ks.series (k) VALUES (99)", "DROP TABLE ks.series")
		r.RunFor(20 * time.Second)
		r.restore(report.RestoreRequest{Keyspace: "ks", Table: "series"})
		r.wantRows("SELECT * FROM ks.series", append(want[4], "99"))
		if left := r.ObjectsWith("holds/"); len(left) > 0 {
			r.Errorf("the restores have left %v", left)
		}
	})
}

// A restore with --as waits if its name is taken meanwhile. The test follows both remedies.
func TestRestoreKeepsTableThatIsCreatedMeanwhile(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		want, at := r.SortedRows("SELECT * FROM ks.t"), r.point()
		obstruct := func(name string) {
			r.start(report.RestoreRequest{Keyspace: "ks", Table: "t", As: name, Time: at})
			if !r.RunUntil(time.Minute, func() bool { return r.Nodes[0].State().Staging != nil }) {
				r.T.Fatal("the restore does not stage its table")
			}
			r.exec("CREATE TABLE ks."+name+" (k int PRIMARY KEY)", "INSERT INTO ks."+name+" (k) VALUES (99)")
			r.waitsFor("drop it")
		}
		obstruct("dropped")
		r.exec("DROP TABLE ks.dropped")
		r.ends("/restore", report.Done, "")
		r.wantRows("SELECT * FROM ks.dropped", want)

		obstruct("kept")
		r.Operate(r.Nodes[0], "/restore/abort", "{}")
		r.ends("/restore", report.Cancelled, "aborted")
		r.wantRows("SELECT * FROM ks.kept", []string{"99"})
		r.restore(report.RestoreRequest{Keyspace: "ks", Table: "t", As: "other", Time: at})
		r.wantRows("SELECT * FROM ks.other", want)
	})
}

// TestRestoreCompletesRoundsAndBatches restores to a time at which a lightweight transaction was accepted and a batch
// was logged, but no replica had applied either.
func TestRestoreCompletesRoundsAndBatches(t *testing.T) {
	testenv.NeedLong(t)
	inRestoring(t, harness.FiveNodes, "", func(r restoring) {
		r.Define("CREATE TABLE ks.p (k text PRIMARY KEY, v int)")
		const latency = 200 * time.Millisecond
		via := r.Nodes[4]
		keys := r.KeysOf(3, r.replicasWithout(via)...)
		// cutAfter runs a statement, and lets only its first messages reach the other nodes.
		cutAfter := func(rounds int, text string) (at int64, err error) {
			set := func(l *sim.Link, cut bool) {
				for _, n := range r.Nodes[:4] {
					r.Network().SetLink(n.Host(), via.Host(), l)
					r.Network().Cut(via.Host(), n.Host(), cut)
				}
			}
			r.Want(via, helenus.All, "SELECT * FROM ks.p WHERE k = 'none'", "")
			slow := &sim.Link{Delay: latency}
			set(slow, false)
			r.At(time.Duration(rounds)*latency-latency/2, "cut", func() { set(slow, true) })
			r.At(1500*time.Millisecond, "point", func() { at = r.Nodes[0].Now().Unix() })
			_, err = r.Query(via, helenus.Any, text)
			r.RunFor(3 * time.Second)
			set(nil, false)
			r.RunFor(harness.ConvictionTime)
			return at, err
		}
		at, err := cutAfter(2, fmt.Sprintf("INSERT INTO ks.p (k, v) VALUES ('%s', 1) IF NOT EXISTS", keys[0]))
		if err != nil {
			r.T.Fatal(err)
		}
		r.restore(report.RestoreRequest{Keyspace: "ks", Table: "p", As: "round", Time: at})
		r.wantPlaced("ks", "round", 1)

		r.exec("TRUNCATE ks.p")
		at, _ = cutAfter(1, fmt.Sprintf("BEGIN BATCH INSERT INTO ks.p (k) VALUES ('%s') INSERT INTO ks.p (k) "+
			"VALUES ('%s') APPLY BATCH", keys[1], keys[2]))
		r.restore(report.RestoreRequest{Keyspace: "ks", Table: "p", As: "batch", Time: at})
		r.wantPlaced("ks", "batch", 2) // and not the round from before the TRUNCATE
	})
}

// replicasWithout returns the replicas of some range that n does not replicate.
func (r restoring) replicasWithout(n *sim.Node) []*sim.Node {
	for _, x := range n.State().Placement("ks").Ranges() {
		replicas := slices.DeleteFunc(slices.Clone(r.Nodes),
			func(m *sim.Node) bool { return !n.State().Placement("ks").Replicates(m.HostID(), x.Range.Right) })
		if !slices.Contains(replicas, n) {
			return replicas
		}
	}
	r.T.Fatalf("%s replicates all ranges", n.Name())
	return nil
}

// TestRestoreIntoAnotherCluster restores an encrypted backup of two datacenters into one with fewer nodes.
func TestRestoreIntoAnotherCluster(t *testing.T) {
	testenv.NeedLong(t)
	private, public, _ := bucket.GenerateKey()
	wrong, _, _ := bucket.GenerateKey()
	var objects *sim.ObjectStore
	var want []string
	inRestoring(t, sim.Layout{Nodes: 6, Datacenters: 2, Replicas: 2}, fmt.Sprintf(`, "recipients": [%q]`, public),
		func(r restoring) {
			want, objects = r.SortedRows("SELECT * FROM ks.t"), r.Objects
			r.Operate(r.Nodes[0], "/backup/disable", "{}")
		})
	harness.Run(t, 2, sim.Layout{Nodes: 3}, func(c *harness.Cluster) {
		r := restoring{c}
		r.Objects = objects
		r.Define("DROP KEYSPACE ks")
		q := report.RestoreRequest{From: harness.RestoreURL}
		for key, words := range map[string]string{"": "--key", wrong: "another key",
			private: "gets 2 replicas in dc1"} {
			q.Key = key
			r.AdminContains(r.Nodes[0], "/restore/plan", harness.JSON(q), words)
		}
		q.Key, r.Objects.Latency = private, 200*time.Millisecond
		r.start(q)
		r.await("/restore", "downloading", func(x report.Restore) bool { return x.Phase == report.RestoreDownload })
		r.KillAndWait(r.Nodes...)
		r.RestartAndWait(r.Nodes...)
		r.waitsFor("no running node has the private key")
		r.AdminContains(r.Nodes[1], "/restore/key", harness.JSON(report.RestoreKey{Key: wrong}), "another key")
		r.Operate(r.Nodes[1], "/restore/key", harness.JSON(report.RestoreKey{Key: private}))
		r.ends("/restore", report.Done, "")
		r.wantPlaced("ks", "t", 60)
		r.wantRows("SELECT * FROM ks.t", want)
		for _, n := range r.Nodes {
			if strings.Contains(n.Log()+fmt.Sprint(n.State().Jobs), private) {
				r.Errorf("%s has logged or stored the key", n.Name())
			}
		}
	})
}

// TestRestoreSurvivesRestartsAndMovements cuts a node's power in each phase, and then adds a node during a restore.
func TestRestoreSurvivesRestartsAndMovements(t *testing.T) {
	testenv.NeedLong(t)
	inRestoring(t, harness.FiveNodes, "", func(r restoring) {
		want, at := r.SortedRows("SELECT * FROM ks.t"), r.point()
		r.exec("TRUNCATE ks.t")
		reaches := func(phase report.RestorePhase) {
			r.await("/restore", "in phase "+string(phase), func(x report.Restore) bool { return x.Phase == phase })
		}
		for _, n := range r.Nodes {
			n.SetDiskDelay(20 * time.Millisecond)
		}
		r.start(report.RestoreRequest{Keyspace: "ks", Time: at})
		for i, phase := range []report.RestorePhase{report.RestoreDownload, report.RestoreCollect,
			report.RestoreRepair} {
			reaches(phase)
			n := r.Nodes[1+i]
			r.KillAndWait(n)
			r.waitsFor("is down")
			r.Want(r.Nodes[0], helenus.Quorum, "SELECT * FROM ks.t", "")
			r.Restart(n)
		}
		r.ends("/restore", report.Done, "")
		r.wantPlaced("ks", "t", 60)

		r.Objects.Unreachable = func(n *sim.Node) bool { return n == r.Nodes[2] }
		r.start(report.RestoreRequest{Keyspace: "ks", Table: "t", As: "moved", Time: at})
		r.waitsFor("unreachable")
		r.AddNode()
		reaches(report.RestorePrepare)
		r.Objects.Unreachable = nil
		r.AwaitStable(3 * time.Minute)
		r.ends("/restore", report.Done, "")
		r.wantPlaced("ks", "moved", 60)
		r.wantRows("SELECT * FROM ks.moved", want)
	})
}

// TestFailedRestoreChangesNothing also checks that the staged tables leave no files or snapshots.
func TestFailedRestoreChangesNothing(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		q := report.RestoreRequest{Keyspace: "ks", Table: "t", Time: r.point()}
		r.insert(60, 70)
		want, live := r.SortedRows("SELECT * FROM ks.t"), r.Nodes[0].State().Schema.Find("ks", "t")

		r.Nodes[2].SetDiskFull(true)
		r.RunFor(2 * time.Second)
		r.Nodes[2].SetDiskFull(true) // the node has released some of its reserve and commit log
		r.AdminContains(r.Nodes[0], "/restore/start", harness.JSON(q), "of disk space")
		r.Nodes[2].SetDiskFull(false)

		r.Objects.Before = func(o sim.ObjectRequest) error {
			if o.Op == "get" && o.Node == r.Nodes[1] && strings.Contains(o.Name, "/sstables/") {
				return bucket.ErrUnreachable
			}
			return nil
		}
		r.start(q)
		r.waitsFor("unreachable")
		r.AdminContains(r.Nodes[2], "/restore/start", harness.JSON(q), "a restore is running")
		r.Operate(r.Nodes[2], "/restore/abort", "{}")
		r.ends("/restore", report.Cancelled, "aborted")
		r.Objects.Before = nil

		r.corruptObjects(r.Nodes[1], "/sstables/")
		r.corruptObjects(r.Nodes[2], "/sstables/")
		r.start(q)
		r.ends("/restore", report.Failed, "the object is corrupt")

		r.wantRows("SELECT * FROM ks.t", want)
		for _, n := range r.Nodes {
			dirs, _ := n.Disk().List("/data/ks")
			dirs = slices.DeleteFunc(dirs, func(name string) bool { return !strings.HasPrefix(name, "t-") })
			if !slices.Equal(dirs, []string{fmt.Sprintf("t-%x", live.ID[:])}) {
				r.Errorf("%s has the directories %v", n.Name(), dirs)
			}
		}
	})
}

func TestRestoreDrill(t *testing.T) {
	testenv.NeedLong(t)
	inRestoring(t, sim.Layout{Nodes: 3}, `, "drill_seconds": 120`, func(r restoring) {
		const path = "/restore?drill=true"
		r.await(path, "scheduled", func(x report.Restore) bool { return !x.Started.IsZero() })
		r.RunFor(2 * time.Minute)
		r.await(path, "started", func(x report.Restore) bool { return x.State != "" })
		passed := r.ends(path, report.Done, "")
		if d := passed.Drill; d.Partitions != 60 || d.ComparedBytes == 0 {
			r.Errorf("the drill has checked %+v", d)
		}

		r.Objects.Latency = 100 * time.Millisecond
		r.Operate(r.Nodes[1], "/backup/drill", "{}")
		r.KillAndWait(r.Nodes[2])
		r.start(report.RestoreRequest{Keyspace: "ks", Table: "t", As: "t2"})
		r.await(path, "cancelled", func(x report.Restore) bool { return x.State == report.Cancelled })
		if last := restore.LastDrill(r.Nodes[0].State()); last.ID != passed.ID {
			r.Errorf("the last drill is %+v, want %+v", last, passed)
		}
		r.RestartAndWait(r.Nodes[2])
		r.ends("/restore", report.Done, "")
	})
}

// The level operate suffices for all steps of a drill, also for those on other nodes.
func TestDrillByOperator(t *testing.T) {
	testenv.NeedLong(t)
	harness.RunSecured(t, func(s *harness.SecuredCluster) {
		r := restoring{s.Cluster}
		s.Administer("GRANT EXECUTE ON ALL MBEANS TO ann")
		r.Operate(r.Nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q}`, harness.RestoreURL))
		r.AwaitJob(r.Nodes[0], harness.Admin[report.Job](r.Cluster, r.Nodes[0], "/backup/now", "{}"), "")
		s.SuperuserName, s.SuperuserPassword = "ann", s.Passwords["ann"]
		if drill := r.Operate(r.Nodes[0], "/backup/drill", "{}"); strings.Contains(drill, "needs the access level") {
			t.Error(drill)
		}
		r.ends("/restore?drill=true", report.Done, "")
		s.SuperuserName, s.SuperuserPassword = "", s.Passwords["cassandra"]
	})
}

// TestRestoreRoles brings back a dropped role with its grant, and keeps the caller's new password.
func TestRestoreRoles(t *testing.T) {
	testenv.NeedLong(t)
	harness.RunSecured(t, func(s *harness.SecuredCluster) {
		r := restoring{s.Cluster}
		s.Administer("GRANT SELECT ON ks.r TO ann")
		r.Operate(r.Nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q}`, harness.RestoreURL))
		r.AwaitJob(r.Nodes[0], harness.Admin[report.Job](r.Cluster, r.Nodes[0], "/backup/now", "{}"), "")
		at := r.point()
		s.Administer("DROP ROLE ann", "ALTER ROLE cassandra WITH PASSWORD = 'newer'")
		s.SuperuserPassword, s.Passwords["cassandra"] = "newer", "newer"
		r.restore(report.RestoreRequest{Time: at, Roles: true})
		s.As("ann", r.Nodes[1], func(c *client.Conn) error {
			_, err := c.Query(context.Background(), "SELECT * FROM ks.r")
			return err
		})
	})
}

// An old grant must not apply to a table that only has the name of the one that it was given on.
func TestRestoreRolesSkipsUnrelatedTables(t *testing.T) {
	testenv.Slow(t)
	wantGrants := func(r restoring, tables ...string) {
		t.Helper()
		var want []meta.Grant
		for _, name := range tables {
			want = append(want, meta.Grant{Resource: meta.TableResource("ks", name), Permissions: meta.MaySelect})
		}
		if got := r.Nodes[0].State().Roles.Find("ann").Grants; !slices.Equal(got, want) {
			t.Errorf("ann has the grants %v, want %v", got, want)
		}
	}
	var objects *sim.ObjectStore
	var at int64
	harness.RunSecured(t, func(s *harness.SecuredCluster) {
		r := restoring{s.Cluster}
		for _, name := range []string{"kept", "earlier", "now", "replaced"} {
			s.Administer("CREATE TABLE ks."+name+" (k int PRIMARY KEY)", "GRANT SELECT ON ks."+name+" TO ann")
		}
		s.Administer("GRANT MODIFY ON ks.replaced TO ann")
		r.Operate(r.Nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q}`, harness.RestoreURL))
		r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
		objects, at = r.Objects, r.point()
		s.Administer("DROP TABLE ks.earlier", "DROP TABLE ks.now", "REVOKE SELECT ON ks.kept FROM ann",
			"REVOKE MODIFY ON ks.replaced FROM ann")
		r.restore(report.RestoreRequest{Keyspace: "ks", Table: "replaced", Time: at})
		r.restore(report.RestoreRequest{Keyspace: "ks", Table: "r", As: "earlier", Time: at})
		r.restore(report.RestoreRequest{Keyspace: "ks", Table: "r", As: "now", Time: at, Roles: true})
		wantGrants(r, "kept", "replaced")
	})
	harness.Run(t, 2, sim.Layout{Nodes: 3}, func(other *harness.Cluster) {
		r := restoring{other}
		r.Objects = objects
		r.Define("CREATE TABLE ks.kept (k int PRIMARY KEY)")
		r.restore(report.RestoreRequest{From: harness.RestoreURL, Keyspace: "ks", Table: "now", Time: at, Roles: true})
		wantGrants(r, "now")
	})
}

// Whoever has created a function under the name of a restored mask must not be able to change it afterwards.
func TestRestoreOfPlantedMask(t *testing.T) {
	testenv.Slow(t)
	harness.RunSecured(t, func(s *harness.SecuredCluster) {
		r := restoring{s.Cluster}
		const hide = "CREATE OR REPLACE FUNCTION ks.hide (x int) CALLED ON NULL INPUT RETURNS int LANGUAGE java " +
			"AS 'return %s;'"
		annDefines := func(result string) (err error) {
			s.As("ann", r.Nodes[0], func(c *client.Conn) error {
				_, err = c.Query(context.Background(), fmt.Sprintf(hide, result))
				return nil
			})
			return err
		}
		s.Administer(fmt.Sprintf(hide, "0"), "CREATE TABLE ks.m (k int PRIMARY KEY, v int MASKED WITH ks.hide())",
			"GRANT CREATE ON ALL FUNCTIONS TO ann")
		r.Operate(r.Nodes[0], "/backup/enable", fmt.Sprintf(`{"url": %q}`, harness.RestoreURL))
		r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
		at := r.point()
		s.Administer("DROP TABLE ks.m", "DROP FUNCTION ks.hide")
		if err := annDefines("0"); err != nil {
			t.Fatal(err)
		}
		r.Objects.Latency = time.Second
		r.start(report.RestoreRequest{Keyspace: "ks", Table: "m", Time: at})
		r.await("/restore", "staged", func(report.Restore) bool { return r.Nodes[0].State().Staging != nil })
		const refusal = "no ALTER permission on <table ks.m>"
		s.WantError("replacing the mask of a staged table", annDefines("x"), refusal)
		r.ends("/restore", report.Done, "")
		s.WantError("replacing the mask of a restored table", annDefines("x"), refusal)
	})
}

func TestRestoreOfChangedType(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		r.Define("CREATE TYPE ks.u (a int, b int)", "CREATE TABLE ks.first (k int PRIMARY KEY, v u)")
		q := report.RestoreRequest{Keyspace: "ks", Table: "first", Time: r.point()}
		r.Define("DROP TABLE ks.first", "DROP TYPE ks.u", "CREATE TYPE ks.u (b int, a int)",
			"CREATE TABLE ks.second (k int PRIMARY KEY, v u)")
		r.wantRefused(q, "field a in another position")
		r.Define("ALTER TYPE ks.u RENAME a TO y AND b TO x")
		r.AdminContains(r.Nodes[0], "/restore/plan", harness.JSON(q),
			"field a of type ks.u is restored under its new name x")
	})
}

func TestRestoreOfChangedFunction(t *testing.T) {
	testenv.Slow(t)
	on := map[string]string{"user_defined_functions_enabled": "true", "dynamic_data_masking_enabled": "true"}
	function := func(head, returns, value string) string {
		return fmt.Sprintf("CREATE OR REPLACE FUNCTION ks.%s CALLED ON NULL INPUT RETURNS %s LANGUAGE java AS "+
			"'return %s;'", head, returns, value)
	}
	inRestoring(t, sim.Layout{Nodes: 3, Settings: on}, "", func(r restoring) {
		r.Define(function("m(x int)", "int", "0"), function("step(s int, x int)", "int", "x"),
			"CREATE AGGREGATE ks.newest(int) SFUNC step STYPE int",
			"CREATE TABLE ks.masked (k int PRIMARY KEY, v int MASKED WITH ks.m())")
		all := report.RestoreRequest{Keyspace: "ks", Time: r.point()}
		one := report.RestoreRequest{Keyspace: "ks", Table: "masked", Time: all.Time}
		r.Define(function("m(x int)", "int", "x"))
		r.AdminContains(r.Nodes[0], "/restore/plan", harness.JSON(one), "ks.masked")
		r.Define("ALTER TABLE ks.masked ALTER v DROP MASKED", "ALTER TABLE ks.masked ADD w int MASKED WITH ks.m()")
		r.wantRefused(one, "which masks a column")
		r.Define("DROP TABLE ks.masked", "DROP AGGREGATE ks.newest", "DROP FUNCTION ks.step")
		r.wantRefused(one, "which masks a column")
		r.Define("DROP FUNCTION ks.m", function("step(s int, x int)", "text", "null"))
		r.wantRefused(all, "Cannot add aggregate")
		r.restore(one)
	})
}

// The command that ctl backup list prints for a dropped table whose name is in use again must restore its last writes.
func TestListedCommandRestoresLastWritesBeforeDrop(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		n := r.Nodes[0]
		r.point()
		r.RunFor(time.Second - time.Duration(n.Now().Nanosecond())) // the next statements share a second
		r.Must(n, helenus.All, "INSERT INTO ks.t (k, v) VALUES (60, 60)", "DROP TABLE ks.t",
			"CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
		r.RunFor(2 * time.Second)
		r.RunJob(n, "/backup/now", "{}", "")
		ctl := func(line string) (out string) {
			r.Do("operator", func(*sim.Actor) (err error) {
				if out, err = harness.CtlUntil(context.Background(), n, line); err != nil {
					return fmt.Errorf("ctl %s: %w: %s", line, err, out)
				}
				return nil
			})
			return out
		}
		_, command, _ := strings.Cut(ctl("backup list"), "ctl restore ")
		command, _, _ = strings.Cut(command, "\n")
		ctl("restore --yes " + command)
		r.Want(n, helenus.All, "SELECT count(*) FROM ks.t_restored", "61")
	})
}

func TestLatestOfTableDroppedInGap(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		r.point()
		r.Operate(r.Nodes[0], "/backup/disable", "{}")
		r.RunFor(3 * time.Second)
		r.insert(60, 61)
		r.Define("DROP TABLE ks.t")
		r.Operate(r.Nodes[0], "/backup/enable", "{}")
		r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
		r.wantRefused(report.RestoreRequest{Keyspace: "ks", Table: "t"}, "was dropped then")
	})
}

func TestRestoreFailsIfStagedDataIsLost(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		n := r.Nodes[1]
		n.SetDiskDelay(20 * time.Millisecond)
		r.start(report.RestoreRequest{Keyspace: "ks", Table: "t", Time: r.point()})
		r.await("/restore", "repairing", func(x report.Restore) bool { return x.Phase == report.RestoreRepair })
		id := n.State().Schema.Staged["ks"].Tables["t"].ID
		r.KillAndWait(n)
		if err := vfs.RemoveAll(n.Disk(), fmt.Sprintf("/data/ks/t-%x", id[:])); err != nil {
			t.Fatal(err)
		}
		r.RestartAndWait(n)
		r.ends("/restore", report.Failed, "lost restored data")
		r.wantPlaced("ks", "t", 60)
	})
}

// The directories that remain look complete, so only their number shows that staged SSTables are gone. A peer may
// fail first, if it retries its repair while the node starts, so the node starts at several moments.
func TestRestoreFailsIfDataDirectoryIsRemoved(t *testing.T) {
	twoDirs := map[string]string{"data_file_directories": "/data,/data2"}
	var reasons string
	for delay := range 3 {
		inRestoring(t, sim.Layout{Nodes: 3, Settings: twoDirs}, "", func(r restoring) {
			n := r.Nodes[1]
			n.SetDiskDelay(20 * time.Millisecond)
			r.start(report.RestoreRequest{Keyspace: "ks", Table: "t", Time: r.point()})
			r.await("/restore", "repairing", func(x report.Restore) bool { return x.Phase == report.RestoreRepair })
			r.KillAndWait(n)
			r.RunFor(time.Duration(delay) * 2 * time.Second)

			r.SetSetting(n, "data_file_directories", "/data")
			r.StartWithoutDirectory(n)
			reasons += r.ends("/restore", report.Failed, "10.0.0.2").Error + "\n"
			r.MustCtl(n, "recover --lose-writes")
		})
	}

	if !strings.Contains(reasons, "a data directory is gone") {
		t.Errorf("the node has never noticed that the directory is gone:\n%s", reasons)
	}
}

func TestLatestOfDisabledBackup(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		q := report.RestoreRequest{Keyspace: "ks", Time: r.point()}
		r.RunFor(30 * time.Second)
		r.Operate(r.Nodes[0], "/backup/disable", "{}")
		r.AdminContains(r.Nodes[0], "/restore/plan", `{"keyspace": "ks"}`, "later writes are not restored")
		r.restore(q)
		r.wantRefused(report.RestoreRequest{Keyspace: "ks"}, "was replaced by a restore")
	})
}

func TestRestoreNamesUnfitRowOfView(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		r.Define("CREATE TABLE ks.u (k frozen<tuple<int, int>>, c int, PRIMARY KEY (k, c))")
		r.exec("INSERT INTO ks.u (k, c) VALUES ((1), 0)", "INSERT INTO ks.u (k, c) VALUES ((2, 2), 0)")
		r.Define("CREATE MATERIALIZED VIEW ks.byc AS SELECT * FROM ks.u WHERE k IS NOT NULL AND c IS NOT NULL " +
			"PRIMARY KEY (c, k)")

		r.start(report.RestoreRequest{Keyspace: "ks", As: "restored", Time: r.point()})
		r.waitsFor("materialized view restored.byc cannot have a row")

		r.exec("DELETE FROM restored.u WHERE k = (1)")
		r.ends("/restore", report.Done, "")
		r.Want(r.Nodes[0], helenus.Quorum, "SELECT count(*) FROM restored.byc", "1")
	})
}
