package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
)

// TestHistoryAndEvents checks what the console shows after a crash, a clean restart, a join and a decommission.
func TestHistoryAndEvents(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3}, func(r *testCluster) {
		watcher, other := r.nodes[0], r.nodes[1]
		r.RunFor(70 * time.Second) // until the first save
		before := len(admin[report.History](r, other, "/history", "").Series.Reads)
		r.die(other)
		r.restart(other)
		if after := admin[report.History](r, other, "/history", "").Series.Reads; len(after) <= before ||
			after[0] < 0 || after[before] >= 0 {
			r.Errorf("%d steps before the crash, and then %v", before, after)
		}
		r.stop(other)
		r.restart(other)
		joined := r.add()
		r.awaitStable(5 * time.Minute)
		r.runJob(joined, "/decommission", "{}", "")

		var got []string
		for _, e := range admin[report.Events](r, watcher, "/events", "").Events {
			got = append(got, e.Text)
		}
		a, b := other.options.Address, joined.options.Address
		want := []string{a + " stopped responding and was marked down", a + " is up again", a + " was shut down",
			a + " is up again", b + " began to join", b + " joined the cluster in datacenter dc1, rack rack1",
			b + " began to leave", b + " left the cluster"}
		if !slices.Equal(got[max(len(got)-len(want), 0):], want) {
			r.Errorf("got\n%s\nwant it to end with\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	})
}
