package sim

import (
	"fmt"
	"testing"
	"time"

	"helenus"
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
	layout := Layout{Nodes: 5, Settings: map[string]string{"range_request_timeout": "1s", "num_tokens": "4",
		"dynamic_snitch": "false"}}
	for _, seed := range testenv.SeedList(1) {
		inCluster(t, seed, layout, func(r *testCluster) {
			coordinator := r.nodes[0]
			r.define("CREATE TABLE ks.t (k int PRIMARY KEY, v int, sai int, legacy int, e vector<float, 2>)",
				"CREATE INDEX ON ks.t (sai) USING 'sai'", "CREATE INDEX ON ks.t (legacy)",
				"CREATE INDEX ON ks.t (e) USING 'sai'")
			for k := range rows {
				r.must(coordinator, helenus.All,
					fmt.Sprintf("INSERT INTO ks.t (k, v, sai, legacy, e) VALUES (%d, 1, 1, 1, [1, %[1]d])", k))
			}
			r.must(coordinator, helenus.All, scans[0]) // opens the connections
			for _, n := range r.nodes[1:] {
				for i, text := range scans {
					levels := []helenus.Consistency{helenus.One, helenus.Quorum}
					if i == len(scans)-1 {
						levels = levels[:1] // ANN is limited to ONE
					}
					for _, level := range levels {
						n.Pause(true)
						if got := r.count(coordinator, level, text); got != rows && !t.Failed() {
							r.Errorf("%s at %s with %s paused: %d rows, want %d", text, level, n.name, got, rows)
						}
						n.Pause(false)
						r.RunFor(time.Second)
					}
				}
			}
		})
	}
}
