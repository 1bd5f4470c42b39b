package durability

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/agent/backup/chain"
	"helenus/internal/adminapi/report"
	"helenus/internal/bucket"
	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// These tests check how the costs of a backup grow with its age, the ring and the tables; see
// docs/operations/limits.md.

// age makes a complete listing of a chain take as long as it would after some days, at 150 ms per page.
func (r restoring) age(days int) time.Duration {
	const chunksPerDay, chunksPerPage = 8640, 1000
	listing := time.Duration(days*chunksPerDay/chunksPerPage) * 150 * time.Millisecond
	r.Objects.Latency = 150 * time.Millisecond // two delays of half that on average
	r.Objects.ListTime = func(prefix, after string) time.Duration {
		if strings.HasSuffix(after, "/sequence/000000000000") {
			return listing
		}
		return 0
	}
	return listing
}

// However long a complete listing takes, the status responds, the restorable time advances, lost objects are found,
// and a restore can be planned.
func TestOldBackup(t *testing.T) {
	testenv.Slow(t)
	for _, days := range []int{35, 500} {
		t.Run(fmt.Sprint(days, " days"), func(t *testing.T) {
			inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
				r.RunFor(30 * time.Second)
				listing := r.age(days)
				r.deleteObjects(r.Nodes[0].HostID().String() + "/sstables/")
				r.Operate(r.Nodes[0], "/backup/enable", `{"retention_seconds": 86400}`) // the leader lists again

				var planTook atomic.Int64
				r.Go("planner", func(*sim.Actor) {
					began := time.Now()
					if _, err := r.Nodes[1].Operate(context.Background(), "/restore/plan", "{}"); err != nil {
						r.Errorf("plan: %v", err)
					}
					planTook.Store(int64(time.Since(began)))
				})
				var h *report.BackupHealth
				var slowest time.Duration
				for end := r.Elapsed() + listing + time.Minute; r.Elapsed() < end && !t.Failed(); {
					r.RunFor(listing / 4)
					began := r.Elapsed()
					h = harness.Admin[report.BackupStatus](r.Cluster, r.Nodes[2], "/backup", "").Health
					slowest = max(slowest, r.Elapsed()-began)
					if h.Problem != "" || h.Restorable == nil || r.Nodes[2].Now().Sub(*h.Restorable) > time.Minute {
						t.Errorf("at %v the health is %+v", r.Nodes[2].Now().UTC(), h)
					}
				}
				if h.Missing == "" {
					t.Error("the lost SSTables are not found")
				}
				plan := time.Duration(planTook.Load())
				t.Logf("a listing takes %v, the status %v, and a plan %v", listing, slowest, plan)
				if slowest > 5*time.Second || plan == 0 || plan > listing+15*time.Second {
					t.Error("want a status within 5 s, and a plan within 15 s more than one listing")
				}
			})
		})
	}
}

// A new leader continues its own old listing until it has a new one. That must not hide what its predecessor has found.
func TestNewLeaderKeepsReportingLostObjects(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		health := func(n *sim.Node) *report.BackupHealth {
			return harness.Admin[report.BackupStatus](r.Cluster, n, "/backup", "").Health
		}
		r.RunFor(30 * time.Second)
		leader, followers := r.LeaderAndFollowers()
		for _, n := range followers {
			health(n) // it keeps this listing
		}
		listing := r.age(35)
		r.deleteObjects("/sstables/")
		r.Operate(leader, "/backup/enable", `{"retention_seconds": 86400}`) // the leader lists again
		r.RunFor(listing + 30*time.Second)
		r.StopAndWait(leader)
		for end := r.Elapsed() + 2*listing; r.Elapsed() < end; r.RunFor(time.Second) {
			if h := health(followers[0]); h.Missing == "" || h.Restorable != nil {
				t.Fatalf("%v before the end, the health is %+v", end-r.Elapsed(), h)
			}
		}
	})
}

// archivedState returns the metadata that a restore to a time would use.
func (r restoring) archivedState(at int64) *meta.State {
	ctx := context.Background()
	r.Operate(r.Nodes[0], "/backup/sync", "{}")
	c, err := chain.Open(ctx, r.BackupBucket())
	if err == nil {
		err = c.Refresh(ctx)
	}
	var plan *chain.Plan
	if err == nil {
		plan, err = c.Plan(ctx, chain.Query{Time: at})
	}
	var s *meta.State
	if err == nil {
		s, err = c.State(ctx, plan.Point, bucket.Keys{})
	}
	if err != nil {
		r.T.Fatalf("the metadata at %d: %v", at, err)
	}
	return s
}

// The result of a repair costs the same in a ring of any size, and a restore still has the repair times of its second.
func TestRepairResultUploadsOnlyItsTimes(t *testing.T) {
	testenv.Slow(t)
	for _, tokens := range []int{4, 128} {
		l := sim.Layout{Nodes: 3, Settings: sim.WithSettings(harness.RoomyLog, "num_tokens", strconv.Itoa(tokens))}
		inRestoring(t, l, "", func(r restoring) {
			r.Operate(r.Nodes[0], "/repair/schedule", `{"paused": true}`)
			uploaded := 0
			r.point()
			r.Operate(r.Nodes[0], "/backup/sync", "{}")
			r.Objects.Stored = func(url string, data []byte) {
				if !strings.Contains(url, "/claims/") && !strings.Contains(url, "-log-") {
					uploaded += len(data)
				}
			}
			const repairs = 4
			var points []int64
			var states []*meta.State
			for i := range repairs {
				// The ranges overlap, so that later results replace parts of earlier ones.
				r.MustCtl(r.Nodes[0], fmt.Sprintf("repair ks t -st %d -et %d", 1000-100*i, 1050+10*i*(i%2)))
				points = append(points, r.point())
				states = append(states, r.Nodes[0].State())
			}
			last := states[repairs-1]
			if id := last.Schema.Find("ks", "t").ID; last.RepairedAt(id, token.FromInt64(1001)) == 0 {
				t.Error("the repairs have recorded no time")
			}
			want := func() {
				for i, at := range points {
					got := r.archivedState(at)
					if fmt.Sprint(got.RepairRecords) != fmt.Sprint(states[i].RepairRecords) {
						t.Errorf("after repair %d a restore has\n%+v, want\n%+v", i, got.RepairRecords,
							states[i].RepairRecords)
					}
				}
			}
			want()
			each := uploaded / repairs / len(r.Nodes)
			t.Logf("%d ranges: %d bytes per node and repair", 3*tokens, each)
			if each > 1000 {
				t.Error("want at most 1000 bytes")
			}

			// Another node's copies take the place of corrupt ones.
			r.Objects.Stored = nil
			r.corruptObjects(r.Nodes[0], "-repairs-")
			r.corruptObjects(r.Nodes[1], "-repairs-")
			want()
		})
	}
}

func TestMetadataLargerThanCommitLogRecord(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		// A record has at most 20 KiB here, and each table adds 4 KiB that cannot be compressed.
		tables := 0
		for _, want := range []int{6, 12} {
			for ; tables < want; tables++ {
				var comment strings.Builder
				for range 1 << 8 {
					fmt.Fprintf(&comment, "%016x", r.Rand().Uint64())
				}
				r.Define(fmt.Sprintf("CREATE TABLE ks.t%d (k int PRIMARY KEY) WITH comment = '%s'", tables, &comment))
			}
			if r.archivedState(r.point()).Schema.Find("ks", fmt.Sprint("t", want-1)) == nil {
				t.Errorf("a restore lacks the last of %d tables", want)
			}
		}
		r.insert(60, 70)
		r.wantRestored(report.RestoreRequest{Keyspace: "ks", Table: "t"}, r.SortedRows(allRows))
	})
}

// While a base backup uploads its last SSTable, the others can be deleted. Each is rewritten by itself here, because
// the inputs of one compaction are deleted together.
func TestBaseBackupReleasesUploadedSSTables(t *testing.T) {
	testenv.Slow(t)
	for _, count := range []int{2, 5} {
		inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
			n := r.Nodes[0]
			r.MustCtl(n, "disableautocompaction")
			r.RunJob(n, "/backup/now", "{}", "") // so that the bucket lacks only the following SSTables
			for k := range count {
				r.Must(n, helenus.All, fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (%d, 0)", 100+k))
				r.MustCtl(n, "flush ks t")
			}
			uploads := 0
			r.Objects.Before = func(q sim.ObjectRequest) error {
				if q.Node != n || q.Op != "put" || !strings.Contains(q.Name, "/sstables/") {
					return nil
				}
				if uploads++; uploads >= count {
					return bucket.ErrUnreachable
				}
				return nil
			}
			job := harness.Admin[report.Job](r.Cluster, n, "/backup/now", "{}")
			r.RunUntil(time.Minute, func() bool { return uploads >= count })
			onDisk := func() (sstables int) {
				for name := range r.LiveFiles(n, "t") {
					if strings.HasSuffix(name, "-Data.db") {
						sstables++
					}
				}
				return sstables
			}
			live := onDisk()
			r.MustCtl(n, "upgradesstables -a ks t")
			r.RunFor(time.Second)
			if pinned := onDisk() - live; pinned != 1 {
				t.Errorf("%d of %d SSTables are pinned, want only the one that is not uploaded", pinned, live)
			}
			r.Objects.Before = nil
			r.AwaitJob(n, job, "")
			r.RunJob(n, "/backup/verify", "{}", "")
			r.wantRestored(report.RestoreRequest{}, r.SortedRows(allRows))
		})
	}
}
