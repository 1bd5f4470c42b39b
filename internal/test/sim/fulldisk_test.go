package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/testenv"
)

// TestFullDisks fills every disk completely. The nodes must restart, serve reads, change the schema and free space, and
// then accept writes again without another restart.
func TestFullDisks(t *testing.T) {
	testenv.Slow(t)
	layout := Layout{Nodes: 4,
		Settings: map[string]string{"min_free_space_per_drive": "256KiB", "auto_snapshot": "true"}}
	for _, remove := range []string{"DROP TABLE large.t", "TRUNCATE large.t"} {
		t.Run(strings.Fields(remove)[0], func(t *testing.T) {
			inCluster(t, 1, layout, func(r *testCluster) {
				const rows = 80
				r.fillLarge(3, rows)
				r.must(r.nodes[0], helenus.All, "INSERT INTO ks.r (k, v) VALUES ('before', 1)")
				r.RunFor(5 * time.Second) // let flushes and compactions finish
				for _, n := range r.nodes {
					r.kill(n)
					n.SetDiskFull(true)
				}
				r.restart(r.nodes...)
				for range 3 { // also take what the nodes release
					for _, n := range r.nodes {
						n.SetDiskFull(true)
					}
					r.RunFor(2 * time.Second)
				}
				if got := r.count(r.nodes[0], helenus.All, "SELECT k FROM large.t"); got != rows {
					r.Errorf("%d rows, want %d", got, rows)
				}
				if _, err := r.query(r.nodes[0], helenus.One,
					"INSERT INTO ks.r (k, v) VALUES ('refused', 1)"); err == nil {
					r.Errorf("a write was accepted on full disks")
				}
				r.define(remove)
				for _, n := range r.nodes {
					r.adminContains(n, "/snapshots", "", "large")
					r.operate(n, "/snapshots/clear", "{}")
				}
				r.RunFor(5 * time.Second)
				for i, n := range r.nodes {
					r.must(n, helenus.All, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%d', 1)", i))
				}
				r.wants(r.nodes[0], helenus.All, "SELECT v FROM ks.r WHERE k = 'before'", "1")
				if strings.HasPrefix(remove, "TRUNCATE") {
					r.die(r.nodes[1])
					r.restart(r.nodes[1])
					r.wants(r.nodes[1], helenus.All, "SELECT k FROM large.t", "")
				}
				if t.Failed() {
					t.Log(tail(r.nodes[0].Log()))
				}
			})
		})
	}
}

// TestScanBesideFullDisk scans rows that one replica lacks, and cannot be repaired with.
func TestScanBesideFullDisk(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 4}, func(r *testCluster) {
		const rows = 60
		full := r.nodes[3]
		r.kill(full)
		full.SetDiskFull(true)
		r.restart(full)
		full.SetDiskFull(true)
		for i := range rows {
			r.must(r.nodes[0], helenus.Quorum, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%d', 1)", i))
		}
		for _, n := range r.nodes {
			if got := r.count(n, helenus.Quorum, "SELECT k FROM ks.r"); got != rows {
				r.Errorf("%d rows, want %d", got, rows)
			}
		}
		full.SetDiskFull(false)
		r.RunFor(5 * time.Second)
	})
}
