package operations

import (
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestJoinResumes kills a joining node ten times. Each kill may cost only the units that were in flight, which is one
// per source.
func TestJoinResumes(t *testing.T) {
	testenv.Slow(t)
	const (
		rows    = 600
		kills   = 10
		sources = 3
	)
	harness.Run(t, 1, sim.Layout{Nodes: sources, Racks: 1}, func(r *harness.Cluster) {
		r.FillLarge(3, rows)
		r.Throttle("64KiB/s")
		n := r.AddNode()
		r.RunFor(time.Second)
		var size, left, received int64
		for kill := 0; kill <= kills && !t.Failed(); kill++ {
			var m report.DataMovement
			for i := 0; i < 1000 && m.DoneBytes < 4*sim.DefaultStreamUnitBytes; i++ {
				r.RunFor(100 * time.Millisecond)
				m = harness.Admin[report.DataMovement](r, n, "/movement", "")
			}
			size, left = max(size, m.TotalBytes), m.TotalBytes
			if kill < kills {
				received += m.DoneBytes
				r.Kill(n)
				r.Restart(n)
				r.RunFor(time.Second)
			}
		}
		r.Throttle("0KiB/s")
		r.AwaitStable(time.Minute)
		if strings.Contains(n.Log(), "too few replicas are up") {
			r.Errorf("the restarted node did not wait for gossip:\n%s", sim.Tail(n.Log()))
		}
		twice := received + left - size
		t.Logf("%d of %d bytes were sent twice", twice, size)
		if size < rows*8000/3 || received < kills*4*sim.DefaultStreamUnitBytes ||
			twice > kills*sources*sim.DefaultStreamUnitBytes {
			r.Errorf("of %d bytes, %d arrived before the last kill and %d were left", size, received, left)
		}
		// The new node must have every row of its ranges, as it is now the only replica of some of them that is up.
		r.KillAndWait(r.Nodes[:2]...)
		if got := r.Count(n, helenus.One, "SELECT k FROM large.t"); got != rows {
			r.Errorf("%d rows, want %d", got, rows)
		}
	})
}
