package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/test/testenv"
)

// TestBackupHealthReachesOperators follows failures of the backup to ctl status and ctl doctor.
func TestBackupHealthReachesOperators(t *testing.T) {
	testenv.NeedLong(t)
	inRestoring(t, Layout{Nodes: 3}, `, "drill_seconds": 60`, func(r restoring) {
		expect := func(after time.Duration, summary string, want ...string) *report.BackupHealth {
			r.RunFor(after)
			var rules []string
			for _, f := range admin[report.Diagnosis](r.testCluster, r.nodes[0], "/doctor", "").Findings {
				if strings.Contains(f.Rule, "backup") {
					rules = append(rules, f.Rule)
				}
			}
			h := admin[report.Ring](r.testCluster, r.nodes[0], "/status", "").Backup
			if !slices.Equal(slices.Compact(rules), want) || !strings.Contains(h.Summary(), summary) {
				r.t.Fatalf("the doctor finds %v, want %v; status says %q, want %q", rules, want, h.Summary(), summary)
			}
			return h
		}
		if h := expect(3*time.Minute, "restorable to"); h.Drill == nil || h.Drill.State != report.Done {
			r.Errorf("the last drill is %+v", h.Drill)
		}
		r.Objects.Unreachable = func(n *Node) bool { return true }
		expect(5*time.Minute, "the last drill failed", "backup", "backup-upload", "backup-drill")
		r.Objects.Unreachable = nil
		expect(3*time.Minute, "restorable to")

		// Drills go on without one node. They and the leader's checks end with the quorum. A drill that has begun waits
		// for its nodes, so the node dies right after one.
		last := expect(0, "restorable to").Drill.ID
		for !r.t.Failed() && expect(time.Second, "restorable to").Drill.ID == last {
		}
		r.die(r.nodes[2])
		expect(3*time.Minute, "restorable to")
		r.die(r.nodes[1])
		expect(4*time.Minute, "has not checked the backup for", "backup", "backup-drill")
		r.restart(r.nodes[1])
		r.restart(r.nodes[2])
	})
}

// A bad block heals without a command, so the base backup that waits for it must not ask for one.
func TestBaseBackupWaitsForHealing(t *testing.T) {
	testenv.Slow(t)
	inRestoring(t, Layout{Nodes: 3}, "", func(r restoring) {
		n := r.nodes[0]
		file := dataFile(r.flushedFiles(n, "t"))
		joiners, _ := r.expand(1) // a movement delays the healing
		r.flipBitAt(n, file, 0.5)
		r.try(n, "/backup/now", "{}")
		r.RunFor(30 * time.Second)

		status := admin[report.BackupStatus](r.testCluster, n, "/backup", "")
		r.wantsAdvice(status.Nodes[0].Problem, "must first heal")
		releaseHolds(joiners)
		r.awaitStable(5 * time.Minute)
		r.awaitHealed(n)
	})
}
