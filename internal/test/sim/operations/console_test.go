package operations

import (
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// TestHistoryAndEvents checks what the console shows after a crash, a clean restart, a join and a decommission.
func TestHistoryAndEvents(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3}, func(r *harness.Cluster) {
		watcher, other := r.Nodes[0], r.Nodes[1]
		r.RunFor(70 * time.Second) // until the first save
		before := len(harness.Admin[report.History](r, other, "/history", "").Series.Reads)
		r.KillAndWait(other)
		r.RestartAndWait(other)
		if after := harness.Admin[report.History](r, other, "/history", "").Series.Reads; len(after) <= before ||
			after[0] < 0 || after[before] >= 0 {
			r.Errorf("%d steps before the crash, and then %v", before, after)
		}
		r.StopAndWait(other)
		r.RestartAndWait(other)
		joined := r.AddNode()
		r.AwaitStable(5 * time.Minute)
		r.RunJob(joined, "/decommission", "{}", "")

		var got []string
		for _, e := range harness.Admin[report.Events](r, watcher, "/events", "").Events {
			got = append(got, e.Text)
		}
		a, b := other.Options.Address, joined.Options.Address
		want := []string{a + " stopped responding and was marked down", a + " is up again", a + " was shut down",
			a + " is up again", b + " began to join", b + " joined the cluster in datacenter dc1, rack rack1",
			b + " began to leave", b + " left the cluster"}
		if !slices.Equal(got[max(len(got)-len(want), 0):], want) {
			r.Errorf("got\n%s\nwant it to end with\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	})
}
