package sim

import (
	"testing"

	"helenus"
	"helenus/internal/test/testenv"
)

// TestReadRepairOrWholeWrites writes two rows atomically to one replica and reads one of them. Blocking read repair
// keeps reads monotonic but exposes a partial write. Without read repair the write stays atomic, but reads are not
// monotonic.
func TestReadRepairOrWholeWrites(t *testing.T) {
	for readRepair, want := range map[string]string{"BLOCKING": "1 1\n2 0", "NONE": "1 0\n2 0"} {
		for _, seed := range testenv.SeedList(1) {
			inCluster(t, seed, Layout{Nodes: 3, Racks: 3,
				Settings: map[string]string{"hinted_handoff_enabled": "false"}}, func(r *testCluster) {
				first, others := r.nodes[0], r.nodes[1:]
				r.define("CREATE TABLE ks.w (k int, c int, v int, PRIMARY KEY (k, c)) WITH read_repair = '" +
					readRepair + "'")
				r.must(first, helenus.All, "INSERT INTO ks.w (k, c, v) VALUES (1, 1, 0)",
					"INSERT INTO ks.w (k, c, v) VALUES (1, 2, 0)")
				r.stop(others...)
				r.must(first, helenus.One,
					"BEGIN UNLOGGED BATCH INSERT INTO ks.w (k, c, v) VALUES (1, 1, 1); INSERT INTO ks.w (k, c, v) "+
						"VALUES (1, 2, 1); APPLY BATCH")
				r.restart(others...)
				r.wants(first, helenus.Quorum, "SELECT v FROM ks.w WHERE k = 1 AND c = 1", "1")
				r.stop(first)
				r.wants(others[0], helenus.Quorum, "SELECT c, v FROM ks.w WHERE k = 1", want)
				r.restart(first)
				r.wants(first, helenus.Quorum, "SELECT c, v FROM ks.w WHERE k = 1", "1 1\n2 1")
			})
		}
	}
}
