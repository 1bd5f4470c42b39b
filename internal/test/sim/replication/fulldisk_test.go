package replication

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestFullDisks fills every disk completely. The nodes must restart, serve reads, change the schema and free space, and
// then accept writes again without another restart.
func TestFullDisks(t *testing.T) {
	testenv.Slow(t)
	layout := sim.Layout{Nodes: 4,
		Settings: map[string]string{"min_free_space_per_drive": "256KiB", "auto_snapshot": "true"}}
	for _, remove := range []string{"DROP TABLE large.t", "TRUNCATE large.t"} {
		t.Run(strings.Fields(remove)[0], func(t *testing.T) {
			harness.Run(t, 1, layout, func(r *harness.Cluster) {
				const rows = 80
				r.FillLarge(3, rows)
				r.Must(r.Nodes[0], helenus.All, "INSERT INTO ks.r (k, v) VALUES ('before', 1)")
				r.RunFor(5 * time.Second) // let flushes and compactions finish
				for _, n := range r.Nodes {
					r.Kill(n)
					n.SetDiskFull(true)
				}
				r.RestartAndWait(r.Nodes...)
				for range 3 { // also take what the nodes release
					for _, n := range r.Nodes {
						n.SetDiskFull(true)
					}
					r.RunFor(2 * time.Second)
				}
				if got := r.Count(r.Nodes[0], helenus.All, "SELECT k FROM large.t"); got != rows {
					r.Errorf("%d rows, want %d", got, rows)
				}
				if _, err := r.Query(r.Nodes[0], helenus.One,
					"INSERT INTO ks.r (k, v) VALUES ('refused', 1)"); err == nil {
					r.Errorf("a write was accepted on full disks")
				}
				r.Define(remove)
				for _, n := range r.Nodes {
					r.AdminContains(n, "/snapshots", "", "large")
					r.Operate(n, "/snapshots/clear", "{}")
				}
				r.RunFor(5 * time.Second)
				for i, n := range r.Nodes {
					r.Must(n, helenus.All, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%d', 1)", i))
				}
				r.Want(r.Nodes[0], helenus.All, "SELECT v FROM ks.r WHERE k = 'before'", "1")
				if strings.HasPrefix(remove, "TRUNCATE") {
					r.KillAndWait(r.Nodes[1])
					r.RestartAndWait(r.Nodes[1])
					r.Want(r.Nodes[1], helenus.All, "SELECT k FROM large.t", "")
				}
				if t.Failed() {
					t.Log(sim.Tail(r.Nodes[0].Log()))
				}
			})
		})
	}
}

// TestScanBesideFullDisk scans rows that one replica lacks, and cannot be repaired with.
func TestScanBesideFullDisk(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 4}, func(r *harness.Cluster) {
		const rows = 60
		full := r.Nodes[3]
		r.Kill(full)
		full.SetDiskFull(true)
		r.RestartAndWait(full)
		full.SetDiskFull(true)
		for i := range rows {
			r.Must(r.Nodes[0], helenus.Quorum, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%d', 1)", i))
		}
		for _, n := range r.Nodes {
			if got := r.Count(n, helenus.Quorum, "SELECT k FROM ks.r"); got != rows {
				r.Errorf("%d rows, want %d", got, rows)
			}
		}
		full.SetDiskFull(false)
		r.RunFor(5 * time.Second)
	})
}
