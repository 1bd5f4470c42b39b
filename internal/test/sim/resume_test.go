package sim

import (
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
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
	inCluster(t, 1, Layout{Nodes: sources, Racks: 1}, func(r *testCluster) {
		r.fillLarge(3, rows)
		r.throttle("64KiB/s")
		n := r.add()
		r.RunFor(time.Second)
		var size, left, received int64
		for kill := 0; kill <= kills && !t.Failed(); kill++ {
			var m report.DataMovement
			for i := 0; i < 1000 && m.DoneBytes < 4*streamUnitBytes; i++ {
				r.RunFor(100 * time.Millisecond)
				m = admin[report.DataMovement](r, n, "/movement", "")
			}
			size, left = max(size, m.TotalBytes), m.TotalBytes
			if kill < kills {
				received += m.DoneBytes
				r.kill(n)
				r.Restart(n)
				r.RunFor(time.Second)
			}
		}
		r.throttle("0KiB/s")
		r.awaitStable(time.Minute)
		if strings.Contains(n.Log(), "too few replicas are up") {
			r.Errorf("the restarted node did not wait for gossip:\n%s", tail(n.Log()))
		}
		twice := received + left - size
		t.Logf("%d of %d bytes were sent twice", twice, size)
		if size < rows*8000/3 || received < kills*4*streamUnitBytes || twice > kills*sources*streamUnitBytes {
			r.Errorf("of %d bytes, %d arrived before the last kill and %d were left", size, received, left)
		}
		// The new node must have every row of its ranges, as it is now the only replica of some of them that is up.
		r.die(r.nodes[:2]...)
		if got := r.count(n, helenus.One, "SELECT k FROM large.t"); got != rows {
			r.Errorf("%d rows, want %d", got, rows)
		}
	})
}
