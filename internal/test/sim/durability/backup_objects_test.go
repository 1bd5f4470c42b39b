package durability

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// These tests are about restores that could report success with wrong rows, and backups that have lost objects.

// corruptObjects changes one byte in each of a node's objects whose name contains words.
func (r restoring) corruptObjects(n *sim.Node, words string) {
	r.editObjects(n.HostID().String(), words, func(content []byte) []byte {
		content[len(content)/2]++
		return content
	})
}

// editObjects replaces the content of each object whose name contains both owner and words.
func (r restoring) editObjects(owner, words string, edit func([]byte) []byte) {
	ctx := context.Background()
	for _, name := range r.ObjectsWith(owner) {
		if strings.Contains(name, words) {
			object, _ := r.BackupBucket().Get(ctx, name)
			content, _ := io.ReadAll(object)
			_ = r.BackupBucket().Delete(ctx, name)
			_ = r.BackupBucket().Put(ctx, name, bytes.NewReader(edit(content)))
		}
	}
}

func (r restoring) deleteObjects(words string) {
	for _, name := range r.ObjectsWith(words) {
		_ = r.BackupBucket().Delete(context.Background(), name)
	}
}

// A lifecycle rule deletes objects that the nodes remember having uploaded.
func TestBackupNowReplacesLostObjects(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		health := func() *report.BackupHealth {
			return harness.Admin[report.BackupStatus](r.Cluster, r.Nodes[1], "/backup", "").Health
		}
		for _, c := range []struct {
			lost       string
			restorable bool
		}{{r.Nodes[0].HostID().String() + "/sstables/", true}, {"/sstables/", false}, {"nodes/", false}} {
			r.RunFor(20 * time.Second)
			health()
			r.deleteObjects(c.lost)
			if h := health(); (h.Restorable != nil) != c.restorable || h.Missing+h.Problem == "" {
				t.Errorf("without %s the health is %+v", c.lost, h)
			}
			r.RunFor(20 * time.Second)
			if c.lost != "nodes/" {
				r.AdminContains(r.Nodes[2], "/doctor", "", "the object does not exist")
			}
			r.RunJob(r.Nodes[2], "/backup/now", "{}", "")
			r.wantRestored(report.RestoreRequest{}, r.SortedRows(allRows))
			if h := health(); h.Missing+h.Problem != "" || h.ObjectsSeen == nil {
				t.Errorf("after replacing %s the health is %+v", c.lost, h)
			}
		}
	})
}

// Every kind of object is deleted or truncated, for one node and for all, in a history that has a marker.
func TestEveryKindOfLostObjectIsReplaced(t *testing.T) {
	testenv.NeedLong(t)
	_, public, _ := bucket.GenerateKey()
	for name, c := range map[string]struct {
		keep      func(size int) int // nil deletes the object
		encrypted bool
	}{
		"deleted":   {},
		"emptied":   {keep: func(int) int { return 0 }},
		"shortened": {keep: func(size int) int { return size - 1 }},
		"encrypted": {keep: func(size int) int { return size - 1 }, encrypted: true},
	} {
		t.Run(name, func(t *testing.T) {
			inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
				r.Operate(r.Nodes[0], "/backup/disable", "{}")
				if c.encrypted {
					r.Operate(r.Nodes[0], "/backup/enable", `{"new_history": true, "recipients": ["`+public+`"]}`)
					r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
				} else {
					startNewHistory(r.Cluster)
				}
				problem := func() string {
					h := harness.Admin[report.BackupStatus](r.Cluster, r.Nodes[1], "/backup", "").Health
					return h.Missing + h.Problem
				}
				histories := func() string {
					return harness.JSON(harness.Admin[report.BackupList](r.Cluster, r.Nodes[1], "/backup/list", "").
						Histories[1].Began)
				}
				began, one := histories(), "2/nodes/"+r.Nodes[0].HostID().String()
				for _, lost := range [][2]string{{"cluster", ""}, {"2/history", ""}, {one, "/claims/"},
					{one, "-manifest-"}, {one, "-metadata-"}, {one, "-log-"}, {one, "/sstables/"}, {one, ""},
					{"2/nodes/", "-manifest-"}, {"2/nodes/", "-metadata-"}, {"2/nodes/", "/sstables/"}} {
					if lost[1] == "-log-" && c.keep != nil && c.keep(100) > 0 {
						continue // nothing records the size of a chunk
					}
					r.RunFor(12 * time.Second)
					if text := problem(); text != "" {
						r.Errorf("before losing %v: %s", lost, text)
					}
					for _, name := range r.ObjectsWith(lost[0]) {
						if c.keep == nil && strings.Contains(name, lost[1]) {
							r.deleteObjects(name)
						}
					}
					r.editObjects(lost[0], lost[1], func(b []byte) []byte { return b[:max(0, c.keep(len(b)))] })
					if problem() == "" {
						r.Errorf("the loss of %v is not noticed", lost)
					}
					r.RunJob(r.Nodes[2], "/backup/now", "{}", "")
					if !c.encrypted {
						r.wantRestored(report.RestoreRequest{History: 2}, r.SortedRows(allRows))
						got := harness.Admin[report.Restore](r.Cluster, r.Nodes[0], "/restore", "")
						if len(got.Warnings) > 0 {
							r.Errorf("after replacing %v the restore warns: %q", lost, got.Warnings)
						}
						r.RunJob(r.Nodes[2], "/backup/now", "{}", "") // for the restored table
					}
				}
				if text := problem(); text != "" || histories() != began {
					r.Errorf("the problem is %q, and the history began at %s, want %s", text, histories(), began)
				}
			})
		})
	}
}

func TestRestoreDoesWithoutCorruptReplica(t *testing.T) {
	testenv.Slow(t)
	for _, kind := range []string{"/sstables/", "-log-", "-metadata-", "-manifest-"} {
		inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
			want, at := r.SortedRows(allRows), r.point()
			r.Operate(r.Nodes[0], "/backup/sync", "{}")
			r.corruptObjects(r.Nodes[1], kind)
			r.wantRestored(report.RestoreRequest{Time: at}, want)
			warnings := harness.Admin[report.Restore](r.Cluster, r.Nodes[0], "/restore", "").Warnings
			if kind == "/sstables/" && !strings.Contains(strings.Join(warnings, " "), "is corrupt") {
				t.Errorf("the warnings are %q", warnings)
			}
			if kind == "-log-" { // a drill is there to find it
				r.Operate(r.Nodes[0], "/backup/drill", `{"keyspace": "ks", "table": "t"}`)
				r.ends("/restore?drill=true", report.Failed, "is corrupt")
			}
		})
	}
}

// Until the table that a restore has published is backed up, the newest restorable time is before that restore.
func TestLatestDoesNotUndoRestore(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		want, at := r.SortedRows(allRows), r.point()
		r.exec("UPDATE ks.t SET v = -1 WHERE k IN (1, 2, 3)")
		r.Objects.Before = func(q sim.ObjectRequest) error {
			if q.Op == "put" && strings.Contains(q.Name, "/sstables/") {
				return bucket.ErrUnreachable
			}
			return nil
		}
		r.restore(report.RestoreRequest{Keyspace: "ks", Table: "t", Time: at})
		for range 2 { // at once, and after more than the usual lag
			for _, q := range []report.RestoreRequest{{}, {Keyspace: "ks"}, {Keyspace: "ks", Table: "t"}} {
				r.wantRefused(q, "cannot restore")
			}
			r.RunFor(time.Minute)
		}
		r.Objects.Before = nil
		r.RunFor(2 * time.Minute)
		r.wantRestored(report.RestoreRequest{}, want)
	})
}

// A full bucket does not even have the metadata that would show the earlier restore.
func TestLatestDoesNotUndoRestoreWhileBucketIsFull(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 1}, "", func(r restoring) {
		at := r.point()
		r.exec("UPDATE ks.t SET v = -1 WHERE k IN (1, 2, 3)")
		r.Operate(r.Nodes[0], "/backup/sync", "{}")
		r.Objects.Full = true
		r.restore(report.RestoreRequest{Keyspace: "ks", Table: "t", Time: at})
		r.wantRefused(report.RestoreRequest{Keyspace: "ks", Table: "t"}, "was replaced by a restore")
		r.Objects.Full = false
	})
}

// The chain of a replica that has lost a write with its commit log must not make up a majority.
func TestBackupOfStaleReplicaDoesNotCount(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 3, Settings: harness.NoHints}, "", func(r restoring) {
		victim := r.Nodes[0]
		holder, absent := r.Nodes[1], r.Nodes[2]
		r.KillAndWait(absent)
		r.insert(100, 101)
		r.KillAndWait(holder)
		r.LoseCommitLog(victim)
		r.RestartAndWait(absent)
		r.RunFor(time.Minute)
		r.wantRefused(report.RestoreRequest{Time: r.point()}, "lack a backup from a majority")

		r.RestartAndWait(holder)
		r.RepairAfterLoss(victim)
		r.RunJob(victim, "/backup/now", "{}", "")
		const url = "s3://bucket/copy"
		r.Objects.Copy(harness.RestoreURL, url,
			func(name string) bool { return !strings.Contains(name, holder.HostID().String()) })
		r.wantRestored(report.RestoreRequest{From: url}, r.SortedRows(allRows))
	})
}

// Base backups fail while a replica has lost data, and back off for minutes. Recovering it must end that wait.
func TestBackupResumesAfterRecovery(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		victim := r.Nodes[2]
		problems := func() (all string) {
			for _, n := range harness.Admin[report.BackupStatus](r.Cluster, victim, "/backup", "").Nodes {
				all += n.Problem
			}
			return all
		}
		r.LoseSSTables(victim, "t")
		r.TryJob(victim, "/backup/now", "{}")
		r.RunFor(6 * time.Minute)
		if got := problems(); !strings.Contains(got, "run ctl recover") {
			t.Errorf("before the recovery, the problems are %q", got)
		}
		r.MustCtl(victim, "recover --lose-writes")
		r.RunFor(15 * time.Second)
		if got := problems(); got != "" {
			t.Errorf("after the recovery, the problems are %q", got)
		}
		r.RunJob(victim, "/backup/now", "{}", "")
	})
}

func TestRestoreRepeatsNoFinishedRound(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		r.Must(r.Nodes[0], helenus.All, "INSERT INTO ks.t (k, v) VALUES (-1, 1) IF NOT EXISTS",
			"INSERT INTO ks.t (k, v) VALUES (-2, 1) IF NOT EXISTS", "DELETE FROM ks.t WHERE k = -1")
		r.Define("ALTER TABLE ks.t WITH gc_grace_seconds = 0")
		r.RunFor(5 * time.Second)
		purge(r.Cluster, r.Nodes...)
		r.Define("ALTER TABLE ks.t WITH gc_grace_seconds = 864000")
		r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
		r.wantRestored(report.RestoreRequest{}, r.SortedRows(allRows))
	})
}

// Only one replica has applied a lightweight transaction, and the restore has its Paxos state but not its rows.
func TestRestoreCompletesRoundThatUnusedReplicaApplied(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		const latency = 200 * time.Millisecond
		via := r.Nodes[2]
		set := func(l *sim.Link, cut bool) {
			for _, n := range r.Nodes[:2] {
				r.Network().SetLink(n.Host(), via.Host(), l)
				r.Network().Cut(via.Host(), n.Host(), cut)
			}
		}
		// A rebuild of the table's rows makes a break, after which the node cannot upload a base backup.
		r.Objects.Before = func(q sim.ObjectRequest) error {
			if q.Node == via && q.Op == "put" && strings.Contains(q.Name, "/sstables/") {
				return bucket.ErrUnreachable
			}
			return nil
		}
		r.Do("operator", func(*sim.Actor) error { return via.Flush(context.Background(), "ks", "t") })
		r.RunJob(via, "/rebuild", `{"keyspace": "ks"}`, "")
		r.Want(via, helenus.All, "SELECT * FROM ks.t WHERE k = -1", "")
		slow := &sim.Link{Delay: latency}
		set(slow, false)
		var at int64
		r.At(2*latency-latency/2, "cut", func() { set(slow, true) })
		r.At(1500*time.Millisecond, "point", func() { at = r.Nodes[0].Now().Unix() })
		r.Must(via, helenus.Any, "INSERT INTO ks.t (k, v) VALUES (-1, 1) IF NOT EXISTS")
		r.RunFor(3 * time.Second)
		set(nil, false)
		r.RunFor(harness.ConvictionTime)
		r.wantRestored(report.RestoreRequest{Time: at}, r.SortedRows(allRows))
	})
}

// The ID of a restored table does not tell when the table was created.
func TestRestoredTableIsNotOverdueForRepair(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		r.Operate(r.Nodes[0], "/repair/schedule", `{"paused": true}`)
		r.Define("CREATE MATERIALIZED VIEW ks.byv AS SELECT * FROM ks.t WHERE k IS NOT NULL AND v IS NOT NULL " +
			"PRIMARY KEY (v, k)")
		r.restore(report.RestoreRequest{Keyspace: "ks", As: "restored"})
		tables := harness.Admin[report.RepairStatus](r.Cluster, r.Nodes[1], "/repair/status", "").Tables
		tables = slices.DeleteFunc(tables, func(x report.RepairTable) bool { return x.Keyspace != "restored" })
		for _, x := range tables {
			interval := time.Duration(x.IntervalSeconds) * time.Second
			if left := x.Deadline.Sub(r.Nodes[1].Now()); left > interval || left < interval-time.Hour {
				t.Errorf("%s must be repaired by %v", x.Table, x.Deadline)
			}
		}
		if len(tables) < 2 {
			t.Errorf("the restored tables are %v", tables)
		}
	})
}

// The usual cure for a DELETE with a future timestamp is to purge its tombstone.
func TestRestoreAfterPurgeOfFutureTombstone(t *testing.T) {
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		r.Must(r.Nodes[0], helenus.All, "DELETE FROM ks.t USING TIMESTAMP 4000000000000000 WHERE k = -1")
		r.Define("ALTER TABLE ks.t WITH gc_grace_seconds = 0")
		r.RunFor(3 * time.Second)
		purge(r.Cluster, r.Nodes...)
		r.Define("ALTER TABLE ks.t WITH gc_grace_seconds = 864000")
		r.Must(r.Nodes[0], helenus.All, "INSERT INTO ks.t (k, v) VALUES (-1, 1)")
		r.RunFor(30 * time.Second)
		r.wantRestored(report.RestoreRequest{}, r.SortedRows(allRows))
	})
}

// As above, but the value has expired. It can be purged at once, because it was written before the purge horizon.
func TestRestoreAfterPurgeOfFutureExpiredValue(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 1}, "", func(r restoring) {
		r.Define("ALTER TABLE ks.t WITH gc_grace_seconds = 60")
		future := r.Nodes[0].Now().Add(24 * time.Hour).UnixMicro()
		r.exec(fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (-1, 2) USING TIMESTAMP %d AND TTL 60", future))
		r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
		r.RunFor(63 * time.Second)
		purge(r.Cluster, r.Nodes...)
		r.exec("INSERT INTO ks.t (k, v) VALUES (-1, 1)")
		r.wantRows("SELECT v FROM ks.t WHERE k = -1", []string{"1"})
		r.RunFor(15 * time.Second)
		r.wantRestored(report.RestoreRequest{Time: r.point()}, r.SortedRows(allRows))
	})
}

// A restore has a backdated write if an operator has purged its tombstone.
// Dropping the tombstones of the base backup instead would bring back row -1, which was never visible.
func TestRestoreOfBackdatedWrite(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		const backdated = "INSERT INTO ks.t (k, v) VALUES (%d, 1) USING TIMESTAMP 10"
		wantRestored := func() {
			t.Helper()
			r.wantRestored(report.RestoreRequest{Time: r.point()}, r.SortedRows(allRows))
		}

		// A background compaction could purge the tombstones first, which causes no base backup.
		for _, n := range r.Nodes {
			r.MustCtl(n, "disableautocompaction ks t")
		}
		r.Must(r.Nodes[0], helenus.All, "DELETE FROM ks.t USING TIMESTAMP 20 WHERE k IN (-1, -2)")
		r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
		r.Must(r.Nodes[0], helenus.All, fmt.Sprintf(backdated, -1))
		wantRestored()

		r.Define("ALTER TABLE ks.t WITH gc_grace_seconds = 0")
		r.RunFor(3 * time.Second)
		wantRestored()

		purge(r.Cluster, r.Nodes...)
		r.Define("ALTER TABLE ks.t WITH gc_grace_seconds = 864000")
		r.Must(r.Nodes[0], helenus.All, fmt.Sprintf(backdated, -2))
		r.wantRows("SELECT k FROM ks.t WHERE k IN (-1, -2)", []string{"-2"})
		r.RunFor(15 * time.Second)
		wantRestored()
	})
}

// A restore reads the log from the oldest base backup of any table on. That part has a write to ks.t, but not the
// tombstone that hid it. Both were purged before the base backup of ks.t.
func TestRestoreSkipsLogBeforeBaseBackup(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 1, Settings: harness.RoomyLog}, "", func(r restoring) {
		n := r.Nodes[0]
		r.exec("DELETE FROM ks.t USING TIMESTAMP 20 WHERE k = -1")
		r.RunFor(15 * time.Second) // ends the chunk
		r.RunJob(n, "/backup/now", "{}", "")
		r.Define("ALTER TABLE ks.t WITH gc_grace_seconds = 0")
		r.RunFor(3 * time.Second)
		r.exec("INSERT INTO ks.t (k, v) VALUES (-1, 1) USING TIMESTAMP 10")
		purge(r.Cluster, n) // causes a base backup of this table alone
		r.RunFor(15 * time.Second)
		r.wantRestored(report.RestoreRequest{Time: r.point()}, r.SortedRows(allRows))
	})
}

// A restore hides a backdated write if one replica still has its tombstone. The documented remedy makes it exact again.
func TestRestoreWithTombstoneOfOtherReplica(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		wantHidden := func(as string) {
			t.Helper()
			r.restore(report.RestoreRequest{Keyspace: "ks", Table: "t", As: as, Time: r.point()})
			r.Want(r.Nodes[0], helenus.All, fmt.Sprintf("SELECT count(*) FROM ks.%s WHERE k = -1", as), "0")
			r.wantRows("SELECT v FROM ks.t WHERE k = -1", []string{"1"})
		}
		r.Must(r.Nodes[0], helenus.All, "DELETE FROM ks.t USING TIMESTAMP 20 WHERE k = -1")
		r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
		r.Define("ALTER TABLE ks.t WITH gc_grace_seconds = 0")
		r.RunFor(3 * time.Second)
		purge(r.Cluster, r.Nodes[:2]...)
		r.RunFor(15 * time.Second)
		r.KillAndWait(r.Nodes[2])
		r.exec("INSERT INTO ks.t (k, v) VALUES (-1, 1) USING TIMESTAMP 10")
		r.RestartAndWait(r.Nodes[2])
		r.RunFor(15 * time.Second)
		wantHidden("from_log")

		r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
		wantHidden("from_base_backups")

		// The remedy.
		purge(r.Cluster, r.Nodes...)
		r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
		r.wantRestored(report.RestoreRequest{Time: r.point()}, r.SortedRows(allRows))
	})
}

// The upload of a large table takes hours after a major compaction. A cluster that is lost meanwhile needs its backup.
func TestRestoreDuringUploadAfterCompaction(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 1}, "", func(r restoring) {
		r.exec("DELETE FROM ks.t WHERE k = 1")
		r.Define("ALTER TABLE ks.t WITH gc_grace_seconds = 0")
		r.RunFor(3 * time.Second)
		r.Objects.Before = func(q sim.ObjectRequest) error {
			if q.Op == "put" && strings.Contains(q.Name, "/sstables/") {
				return io.ErrUnexpectedEOF
			}
			return nil
		}
		purge(r.Cluster, r.Nodes...)
		r.insert(100, 110)
		r.wantRestored(report.RestoreRequest{Time: r.point()}, r.SortedRows(allRows))
	})
}

func TestBackupStatusAfterRollbackOfBucket(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		problem := func() string {
			return harness.Admin[report.BackupStatus](r.Cluster, r.Nodes[0], "/backup", "").Health.Problem
		}
		kept := r.ObjectsWith("")
		r.RunFor(30 * time.Second)
		for _, name := range r.ObjectsWith("") {
			if !slices.Contains(kept, name) {
				r.deleteObjects(name)
			}
		}
		r.RunFor(time.Minute)
		if text := problem(); !strings.Contains(text, "ctl backup now") {
			t.Errorf("the problem has no remedy: %q", text)
		}
		r.RunJob(r.Nodes[0], "/backup/now", "{}", "")
		if text := problem(); text != "" {
			t.Errorf("after the remedy: %s", text)
		}
	})
}

// purge flushes and compacts ks.t.
func purge(r *harness.Cluster, nodes ...*sim.Node) {
	for _, n := range nodes {
		r.Do("operator", func(*sim.Actor) error { return n.Flush(context.Background(), "ks", "t") })
		r.RunJob(n, "/compact", `{"keyspace": "ks"}`, "")
	}
}
