package sim

import (
	"fmt"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
)

// On a skewed ring, dry runs predict what is streamed, and jobs end with the bytes that they have streamed or freed.
func TestSizesOnSkewedRing(t *testing.T) {
	inSkewedCluster(t, func(r *testCluster) {
		near := func(what string, got, want int64) {
			t.Logf("%s: %d bytes, expected %d", what, got, want)
			if got < want*8/10 || got > want*12/10 {
				r.Errorf("%s: %d bytes, want about %d", what, got, want)
			}
		}
		finish := func(n *Node, path, body, verb string) int64 {
			job := admin[report.Job](r, n, path, body)
			r.awaitJob(n, job, "")
			for _, j := range admin[report.Jobs](r, n, "/jobs", "").Jobs {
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
		for _, n := range r.nodes {
			r.stop(n)
			n.options.Thresholds.StreamUnitBytes = 64 << 20
			r.restart(n)
		}
		r.awaitStable(time.Minute)
		r.define("CREATE TABLE ks.more (k int PRIMARY KEY, v blob) " +
			"WITH compression = {'class': 'LZ4Compressor', 'chunk_length_in_kb': 1}")
		r.insertBlobs("ks.more", 0, 200, 7<<10)
		for _, n := range r.nodes {
			r.operate(n, "/flush", "{}")
		}
		const replica = 200 * 8 << 10
		// The best single token halves the data.
		near("join", admin[report.Preview](r, r.nodes[0], "/bootstrap/preview", "").Bytes, replica/2)

		var empty *Node
		for _, n := range r.nodes {
			if admin[report.RingLoad](r, n, "/balance/load/node", "").Nodes[0].Bytes < replica/10 {
				empty = n
			}
		}
		from := ""
		for _, m := range admin[report.Ring](r, empty, "/ring", "").Members {
			if m.Address == empty.options.Address {
				from = m.Tokens[0]
			}
		}
		const middle = "00000064"
		predicted := admin[report.Preview](r, empty, "/movement/preview?from="+from+"&to="+middle, "").Bytes
		near("dry run", predicted, replica/2)
		near("move", finish(empty, "/move", fmt.Sprintf(`{"from": %q, "to": [%q]}`, from, middle), "Streamed"),
			predicted)
		r.RunFor(5 * time.Second)
		freed := int64(0)
		for _, n := range r.nodes {
			freed += finish(n, "/cleanup", "{}", "Freed")
		}
		near("cleanup", freed, replica/2)
		near("decommission", finish(empty, "/decommission", "{}", "Streamed"), replica/2)
	})
}
