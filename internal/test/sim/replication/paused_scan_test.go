package replication

import (
	"fmt"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestScansAroundPausedReplica pauses each replica in turn, and scans before anything has detected that. The timeout is
// shorter than it takes to close the connections to the paused node, so only a speculative retry can save the scan.
func TestScansAroundPausedReplica(t *testing.T) {
	testenv.Slow(t)
	const rows = 30
	scans := []string{
		"SELECT k FROM ks.t",
		"SELECT k FROM ks.t WHERE v = 1 ALLOW FILTERING",
		"SELECT k FROM ks.t WHERE sai = 1",
		"SELECT k FROM ks.t WHERE legacy = 1",
		fmt.Sprintf("SELECT k FROM ks.t ORDER BY e ANN OF [1, 1] LIMIT %d", rows),
	}
	layout := sim.Layout{Nodes: 5, Settings: map[string]string{"range_request_timeout": "1s", "num_tokens": "4",
		"dynamic_snitch": "false"}}
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed, layout, func(r *harness.Cluster) {
			coordinator := r.Nodes[0]
			r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int, sai int, legacy int, e vector<float, 2>)",
				"CREATE INDEX ON ks.t (sai) USING 'sai'", "CREATE INDEX ON ks.t (legacy)",
				"CREATE INDEX ON ks.t (e) USING 'sai'")
			for k := range rows {
				r.Must(coordinator, helenus.All,
					fmt.Sprintf("INSERT INTO ks.t (k, v, sai, legacy, e) VALUES (%d, 1, 1, 1, [1, %[1]d])", k))
			}
			r.Must(coordinator, helenus.All, scans[0]) // opens the connections
			for _, n := range r.Nodes[1:] {
				for i, text := range scans {
					levels := []helenus.Consistency{helenus.One, helenus.Quorum}
					if i == len(scans)-1 {
						levels = levels[:1] // ANN is limited to ONE
					}
					for _, level := range levels {
						n.Pause(true)
						if got := r.Count(coordinator, level, text); got != rows && !t.Failed() {
							r.Errorf("%s at %s with %s paused: %d rows, want %d", text, level, n.Name(), got, rows)
						}
						n.Pause(false)
						r.RunFor(time.Second)
					}
				}
			}
		})
	}
}
