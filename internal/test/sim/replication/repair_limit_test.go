package replication

import (
	"fmt"
	"testing"
	"time"

	"helenus"
	"helenus/agent/platform"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// A replica is so far away that the first automatic repair of a table reaches its time limit. It records the ranges
// that it has finished, and later ones record the rest.
func TestAutomaticRepairStopsAtItsLimit(t *testing.T) {
	testenv.NeedLong(t)
	const rows = 500
	layout := sim.Layout{Nodes: 3, Settings: sim.WithSettings(harness.NoHints, "num_tokens", "1"),
		Thresholds: platform.Thresholds{RepairSegmentPartitions: 1, RepairCopyBytes: 1 << 30}}
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
		n, absent := r.Nodes[0], r.Nodes[2]
		r.KillAndWait(absent)
		for k := range rows {
			r.Must(n, helenus.Quorum, fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (%d, 1)", k))
		}
		r.RestartAndWait(absent)
		for _, to := range r.Nodes {
			r.DelayTo(to, 300*time.Millisecond)
		}
		table := n.State().Schema.Find("ks", "t").ID
		times := func() token.Times { return n.State().RepairedTimes(table) }
		if !r.RunUntil(30*time.Minute, func() bool { return times().Most() > 0 }) {
			t.Fatalf("nothing was recorded: %+v", n.State().Repairs)
		}
		if times().Least(token.Whole()) > 0 {
			t.Fatal("the first session has not stopped")
		}
		for _, to := range r.Nodes {
			r.DelayTo(to, 0)
		}
		if !r.RunUntil(30*time.Minute, func() bool { return times().Least(token.Whole()) > 0 }) {
			t.Fatalf("the rest was not repaired: %+v", times())
		}
		r.KillAndWait(r.Others(absent)...)
		r.Want(absent, helenus.One, "SELECT count(*) FROM ks.t", fmt.Sprint(rows))
	})
}
