package operations

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/platform"
	"helenus/internal/cql/client"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
)

// corruptions lists the ways in which corrupt can change a file.
var corruptions = [...]string{"emptied", "zeroed", "cut", "flipped"}

const corruptRows = 12

// TestCorruptionOnSingleNode corrupts each file of a single node in turn. The node must start, report the corruption,
// return every unaffected row, and not resurrect truncated rows.
func TestCorruptionOnSingleNode(t *testing.T) {
	testenv.NeedLong(t)
	synctest.Test(t, func(t *testing.T) {
		s := sim.New(t, 1)
		start := func(name string, disk *vfstest.Mem) (*sim.Node, *client.Conn) {
			n, err := s.NewNode(sim.Options{Name: name, Unscheduled: true, Disk: disk})
			if err == nil {
				err = n.Start()
			}
			if err != nil {
				t.Errorf("%s: %v", name, err)
				return nil, nil
			}
			c, err := n.WaitForClient(t.Context())
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			return n, c
		}
		n, c := start("whole", vfstest.NewMem())
		ask := func(format string, args ...any) {
			if _, err := c.Query(t.Context(), fmt.Sprintf(format, args...)); err != nil {
				t.Fatal(err)
			}
		}
		ask("CREATE KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
		for _, table := range []string{"flushed", "logged", "emptied"} {
			ask("CREATE TABLE ks.%s (k int PRIMARY KEY, v int)", table)
			for k := range corruptRows {
				ask("INSERT INTO ks.%s (k, v) VALUES (%d, %d)", table, k, k)
			}
			if table == "flushed" {
				if err := n.Flush(t.Context(), "ks", table); err != nil {
					t.Fatal(err)
				}
			}
		}
		ask("TRUNCATE ks.emptied")
		whole := n.Disk().Kill()
		_ = c.Close()
		if err := n.Stop(); err != nil {
			t.Fatal(err)
		}
		r := rand.New(rand.NewPCG(3, 3))
		files := append(harness.EveryFile(t, whole, n.Config().DataDirectories[0]),
			harness.EveryFile(t, whole, n.Config().CommitLogDirectory)...)
		for i, name := range files {
			for j, how := range corruptions {
				if !harness.IsLong() && (i+j)%4 != 0 { // starting a node is slow
					continue
				}
				disk := whole.Kill()
				harness.Corrupt(t, disk, name, how, r)
				what := name + " " + how
				if n, c := start(what, disk); n != nil {
					checkCorruptNode(t, n, c, name, what)
					_ = c.Close()
					if err := n.Stop(); err != nil {
						t.Errorf("%s: stop: %v", what, err)
					}
				}
			}
		}
		t.Logf("%d files", len(files))
	})
}

func checkCorruptNode(t *testing.T, n *sim.Node, c *client.Conn, name, what string) {
	if strings.Contains(n.Log(), "acknowledged writes are lost") {
		if _, err := c.Query(
			t.Context(),
			"SELECT v FROM ks.logged",
		); !strings.Contains(
			fmt.Sprint(err),
			"ctl recover",
		) {
			t.Errorf("%s: a read after the loss returns %v", what, err)
		}
		if _, err := n.Operate(t.Context(), "/recover/accept", "{}"); err != nil {
			t.Errorf("%s: recover: %v", what, err)
		}
		time.Sleep(time.Second) // it is a job
	}
	missing := 0
	for _, table := range []string{"flushed", "logged", "emptied"} {
		for k := range corruptRows {
			res, err := c.Query(t.Context(), fmt.Sprintf("SELECT v FROM ks.%s WHERE k = %d", table, k))
			switch {
			case table == "emptied" && (err != nil || res.Rows.Count > 0):
				t.Errorf("%s: a truncated row is back, or the read failed: %v", what, err)
			case err != nil, table != "emptied" && res.Rows.Count == 0:
				missing++
			}
			if missing > 0 && table == "flushed" && err == nil && res.Rows.Count == 0 {
				t.Errorf("%s: a row of a corrupt SSTable was silently missing", what)
			}
		}
	}
	if missing > 0 && strings.HasSuffix(name, ".db") {
		if status, err := n.Operate(t.Context(), "/status", ""); err != nil ||
			!strings.Contains(status, "corrupt SSTable") {
			t.Errorf("%s: the status does not report the corruption: %s, %v", what, status, err)
		}
	}
	if missing > 0 && !strings.Contains(n.Log(), path.Base(name)) {
		t.Errorf("%s: %d rows are missing, and the log does not say why:\n%s", what, missing, n.Log())
	}
	if how := path.Base(name); missing > 1 && strings.HasSuffix(what, "flipped") &&
		strings.HasPrefix(how, "commitlog-") {
		t.Errorf("%s: %d rows are missing", what, missing)
	}
}

// TestCorruptionOnOneReplica corrupts files on one of three nodes. The node must restart, and QUORUM reads must be
// unaffected.
func TestCorruptionOnOneReplica(t *testing.T) {
	testenv.NeedLong(t)
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
			victim := r.Nodes[1]
			victim.Tamper()
			keys := r.KeysOf(6, r.Nodes...)
			for i, key := range keys {
				r.Must(r.Nodes[0], helenus.All, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', %d)", key, i))
				if i == len(keys)/2 {
					r.Do("flush", func(*sim.Actor) error { return victim.Flush(context.Background(), "ks", "r") })
				}
			}
			rnd := rand.New(rand.NewPCG(seed, 9))
			files := append(harness.EveryFile(t, victim.Disk(), victim.Config().DataDirectories[0]),
				harness.EveryFile(t, victim.Disk(), victim.Config().CommitLogDirectory)...)
			if !harness.IsLong() {
				rnd.Shuffle(len(files), func(i, j int) { files[i], files[j] = files[j], files[i] })
				files = files[:min(6, len(files))]
			}
			for i, name := range files {
				r.KillAndWait(victim)
				if _, err := victim.Disk().Stat(name); err != nil { // deleted in the meantime
					r.RestartAndWait(victim)
					continue
				}
				how := corruptions[(i+int(seed))%len(corruptions)]
				harness.Corrupt(t, victim.Disk(), name, how, rnd)
				r.RestartAndWait(victim)
				for j, key := range keys {
					r.Want(victim, helenus.Quorum, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", key),
						fmt.Sprint(j))
				}
				r.RunFor(time.Second)
			}
			// The final repair fails while a replica has a corrupt Data.db, so find and replace it first. A
			// repair makes up for a corrupt commit log.
			r.RunJob(victim, "/scrub", "{}", "")
			r.TryJob(victim, "/recover", `{"lose_writes": true}`)
			r.RunFor(time.Minute)
		})
	}
}

// TestLostMetadata corrupts both copies of one node's metadata files. The node must fetch the metadata from its peers
// before it opens its tables, so that it loses no write in its commit log.
func TestLostMetadata(t *testing.T) {
	t.Run("open", func(t *testing.T) { loseMetadata(t, sim.Layout{Nodes: 3, Racks: 3}) })
	t.Run("secured", func(t *testing.T) {
		loseMetadata(t, sim.Layout{Nodes: 3, Racks: 3, Managed: true, Secured: true})
	})
}

func loseMetadata(t *testing.T, layout sim.Layout) {
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed, layout, func(r *harness.Cluster) {
			victim := r.Nodes[1]
			victim.Tamper()
			keys := r.KeysOf(4, r.Nodes...)
			for i, key := range keys {
				r.Must(r.Nodes[0], helenus.All, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', %d)", key, i))
			}
			rnd := rand.New(rand.NewPCG(seed, 11))
			dir := platform.MetadataDir(victim.Config().DataDirectories[0])
			corrupted := 0
			// The founding node has no snapshot until it has fetched the log from its peers.
			for i, prefix := range []string{"log-", "snapshot", "identity", "raft."} {
				r.KillAndWait(victim)
				for _, name := range harness.EveryFile(t, victim.Disk(), dir) {
					if strings.HasPrefix(path.Base(name), prefix) {
						how := corruptions[i%2]
						harness.Corrupt(t, victim.Disk(), name, how, rnd)
						harness.Corrupt(t, victim.Disk(), dir+"_copy/"+path.Base(name), how, rnd)
						corrupted++
					}
				}
				r.RestartAndWait(victim)
				for j, key := range keys {
					r.Want(victim, helenus.One, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", key), fmt.Sprint(j))
				}
				r.RunFor(10 * time.Second) // let the voters be chosen again
			}
			if corrupted < 4 {
				t.Errorf("only %d files were corrupted", corrupted)
			}
			r.Must(victim, helenus.One, "CREATE TABLE ks.after (k int PRIMARY KEY)")
		})
	}
}

func TestTruncateWithCorruptBatchlog(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		victim, found := r.Nodes[1], false
		r.Must(r.Nodes[0], helenus.All, "BEGIN BATCH INSERT INTO ks.r (k, v) VALUES ('a', 1); "+
			"INSERT INTO ks.r (k, v) VALUES ('b', 1); APPLY BATCH")
		r.Do("flush", func(*sim.Actor) error { return victim.Flush(context.Background(), "system", "batches") })
		r.KillAndWait(victim)
		for _, name := range harness.EveryFile(t, victim.Disk(), "/data/system") {
			if strings.Contains(name, "/batches-") && strings.HasSuffix(name, "Data.db") {
				harness.Corrupt(t, victim.Disk(), name, "flipped", r.Rand())
				found = true
			}
		}
		r.RestartAndWait(victim)
		if !found {
			r.Errorf("the batchlog has no SSTable")
		}
		r.Must(r.Nodes[0], helenus.All, "TRUNCATE ks.r")
		r.Want(victim, helenus.One, "SELECT k FROM ks.r", "")
	})
}

func TestNodeThatCannotApplyMetadataRefusesClients(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		victim := r.Nodes[1]
		victim.FailsOnly = "/sstables.manifests"
		victim.FailDisk(1000, syscall.EIO)
		_, _ = r.Query(r.Nodes[0], helenus.One, "TRUNCATE ks.r") // it times out
		r.RunFor(20 * time.Second)
		r.AdminContains(r.Nodes[0], "/status", "", "serves no clients")
		victim.FailDisk(0, nil)
		r.RunFor(10 * time.Second)
		r.Want(victim, helenus.One, "SELECT k FROM ks.r", "")
	})
}

// TestTruncatedHintsStayDiscarded checks that no state of the hints directory is needed to discard them.
func TestTruncatedHintsStayDiscarded(t *testing.T) {
	for _, fault := range []string{"unwritable", "full", "lost"} {
		t.Run(fault, func(t *testing.T) {
			layout := sim.Layout{Nodes: 3, Racks: 3, Settings: map[string]string{"min_free_space_per_drive": "256KiB"}}
			harness.Run(t, 1, layout, func(r *harness.Cluster) {
				holder, away := r.Nodes[0], r.Nodes[2]
				notes := holder.Config().HintsDir() + "/notes"
				r.KillAndWait(away)
				r.Must(holder, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('a', 1)")
				r.RunFor(5 * time.Second)
				r.MustCtl(holder, "pausehandoff") // until its restart
				r.RestartAndWait(away)
				holder.SetDiskFull(fault == "full")
				if fault == "unwritable" {
					holder.FailsOnly = notes
					holder.FailDisk(1000, syscall.EROFS)
				}
				r.Must(holder, helenus.One, "TRUNCATE ks.r")
				r.Kill(holder)
				holder.SetDiskFull(false)
				if fault == "lost" && holder.Disk().Remove(notes) != nil {
					r.Errorf("there is no %s", notes)
				}
				r.RestartAndWait(holder)
				r.RunFor(20 * time.Second)
				r.Want(holder, helenus.All, "SELECT k FROM ks.r", "")
			})
		})
	}
}
