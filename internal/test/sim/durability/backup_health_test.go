package durability

import (
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestBackupHealthReachesOperators follows failures of the backup to ctl status and ctl doctor.
func TestBackupHealthReachesOperators(t *testing.T) {
	testenv.NeedLong(t)
	inRestoring(t, sim.Layout{Nodes: 3}, `, "drill_seconds": 60`, func(r restoring) {
		expect := func(after time.Duration, summary string, want ...string) *report.BackupHealth {
			r.RunFor(after)
			var rules []string
			for _, f := range harness.Admin[report.Diagnosis](r.Cluster, r.Nodes[0], "/doctor", "").Findings {
				if strings.Contains(f.Rule, "backup") {
					rules = append(rules, f.Rule)
				}
			}
			h := harness.Admin[report.Ring](r.Cluster, r.Nodes[0], "/status", "").Backup
			if !slices.Equal(slices.Compact(rules), want) || !strings.Contains(h.Summary(), summary) {
				r.T.Fatalf("the doctor finds %v, want %v; status says %q, want %q", rules, want, h.Summary(), summary)
			}
			return h
		}
		if h := expect(3*time.Minute, "restorable to"); h.Drill == nil || h.Drill.State != report.Done {
			r.Errorf("the last drill is %+v", h.Drill)
		}
		r.Objects.Unreachable = func(n *sim.Node) bool { return true }
		expect(5*time.Minute, "the last drill failed", "backup", "backup-upload", "backup-drill")
		r.Objects.Unreachable = nil
		expect(3*time.Minute, "restorable to")

		// Drills go on without one node. They and the leader's checks end with the quorum. A drill that has begun waits
		// for its nodes, so the node dies right after one.
		last := expect(0, "restorable to").Drill.ID
		for !r.T.Failed() && expect(time.Second, "restorable to").Drill.ID == last {
		}
		r.KillAndWait(r.Nodes[2])
		expect(3*time.Minute, "restorable to")
		r.KillAndWait(r.Nodes[1])
		expect(4*time.Minute, "has not checked the backup for", "backup", "backup-drill")
		r.RestartAndWait(r.Nodes[1])
		r.RestartAndWait(r.Nodes[2])
	})
}

// A bad block heals without a command, so the base backup that waits for it must not ask for one.
func TestBaseBackupWaitsForHealing(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, sim.Layout{Nodes: 3}, "", func(r restoring) {
		n := r.Nodes[0]
		file := harness.DataFile(r.FlushedFiles(n, "t"))
		joiners, _ := r.Expand(1) // a movement delays the healing
		r.FlipBitAt(n, file, 0.5)
		r.TryJob(n, "/backup/now", "{}")
		r.RunFor(30 * time.Second)

		status := harness.Admin[report.BackupStatus](r.Cluster, n, "/backup", "")
		r.WantAdvice(status.Nodes[0].Problem, "must first heal")
		harness.ReleaseHolds(joiners)
		r.AwaitStable(5 * time.Minute)
		r.AwaitHealed(n)
	})
}
