package operations

import (
	"fmt"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// On a skewed ring, dry runs predict what is streamed, and jobs end with the bytes that they have streamed or freed.
func TestSizesOnSkewedRing(t *testing.T) {
	inSkewedCluster(t, func(r *harness.Cluster) {
		near := func(what string, got, want int64) {
			t.Logf("%s: %d bytes, expected %d", what, got, want)
			if got < want*8/10 || got > want*12/10 {
				r.Errorf("%s: %d bytes, want about %d", what, got, want)
			}
		}
		finish := func(n *sim.Node, path, body, verb string) int64 {
			job := harness.Admin[report.Job](r, n, path, body)
			r.AwaitJob(n, job, "")
			for _, j := range harness.Admin[report.Jobs](r, n, "/jobs", "").Jobs {
				if j.ID == job.ID {
					job = j
				}
			}
			var number float64
			var unit string
			if _, err := fmt.Sscanf(job.Summary, verb+" %f %s", &number, &unit); err != nil {
				r.Errorf("%s: summary %q", path, job.Summary)
			}
			return int64(number * map[string]float64{"bytes.": 1, "KiB.": 1 << 10, "MiB.": 1 << 20}[unit])
		}
		// Each unit of a stream has whole chunks and metadata, which would add 40% to the simulation's tiny units.
		for _, n := range r.Nodes {
			r.StopAndWait(n)
			n.Options.Thresholds.StreamUnitBytes = 64 << 20
			r.RestartAndWait(n)
		}
		r.AwaitStable(time.Minute)
		r.Define("CREATE TABLE ks.more (k int PRIMARY KEY, v blob) " +
			"WITH compression = {'class': 'LZ4Compressor', 'chunk_length_in_kb': 1}")
		r.InsertBlobs("ks.more", 0, 200, 7<<10)
		for _, n := range r.Nodes {
			r.Operate(n, "/flush", "{}")
		}
		const replica = 200 * 8 << 10
		// The best single token halves the data.
		near("join", harness.Admin[report.Preview](r, r.Nodes[0], "/bootstrap/preview", "").Bytes, replica/2)

		var empty *sim.Node
		for _, n := range r.Nodes {
			if harness.Admin[report.RingLoad](r, n, "/balance/load/node", "").Nodes[0].Bytes < replica/10 {
				empty = n
			}
		}
		from := ""
		for _, m := range harness.Admin[report.Ring](r, empty, "/ring", "").Members {
			if m.Address == empty.Options.Address {
				from = m.Tokens[0]
			}
		}
		const middle = "00000064"
		predicted := harness.Admin[report.Preview](r, empty, "/movement/preview?from="+from+"&to="+middle, "").Bytes
		near("dry run", predicted, replica/2)
		near("move", finish(empty, "/move", fmt.Sprintf(`{"from": %q, "to": [%q]}`, from, middle), "Streamed"),
			predicted)
		r.RunFor(5 * time.Second)
		freed := int64(0)
		for _, n := range r.Nodes {
			freed += finish(n, "/cleanup", "{}", "Freed")
		}
		near("cleanup", freed, replica/2)
		near("decommission", finish(empty, "/decommission", "{}", "Streamed"), replica/2)
	})
}
