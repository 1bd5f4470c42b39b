package replication

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestClockSetBack checks that a node can overwrite its earlier writes after its clock is set back by an hour. A
// node that has a peer also restarts.
func TestClockSetBack(t *testing.T) {
	for _, nodes := range []int{1, 2} {
		harness.Run(t, testenv.SeedList(1)[0], sim.Layout{Nodes: nodes}, func(r *harness.Cluster) {
			n := r.Nodes[0]
			r.Must(n, helenus.One, "INSERT INTO ks.r (k, v) VALUES ('changed', 1)",
				"INSERT INTO ks.r (k, v) VALUES ('gone', 1)")
			if nodes > 1 {
				r.Kill(n)
			}
			n.SetSkew(-time.Hour)
			if nodes > 1 {
				r.RestartAndWait(n)
			}
			r.Must(n, helenus.One, "UPDATE ks.r SET v = 2 WHERE k = 'changed'", "DELETE FROM ks.r WHERE k = 'gone'")
			r.Want(n, helenus.One, "SELECT k, v FROM ks.r", "'changed' 2")
		})
	}
}

// TestSingleNodeAfterClockJump checks that a client can overwrite the node's writes once a clock that was a day ahead
// has been corrected, while the node runs or while it is down.
func TestSingleNodeAfterClockJump(t *testing.T) {
	harness.Run(t, testenv.SeedList(1)[0], sim.Layout{Nodes: 1}, func(r *harness.Cluster) {
		n := r.Nodes[0]
		for _, restarts := range []bool{false, true} {
			n.SetSkew(harness.Day)
			r.Must(n, helenus.One, "INSERT INTO ks.r (k, v) VALUES ('ahead', 1)")
			if restarts {
				r.Kill(n)
			}
			n.SetSkew(0)
			if restarts {
				r.RestartAndWait(n)
			}

			where := fmt.Sprintf(" WHERE k = '%t'", restarts)
			r.Must(n, helenus.One, "UPDATE ks.r SET v = 1"+where)
			r.RunFor(time.Second)
			using := fmt.Sprint("USING TIMESTAMP ", time.Now().UnixMicro())
			r.Must(n, helenus.One, "UPDATE ks.r "+using+" SET v = 2"+where)
			r.Want(n, helenus.One, "SELECT v FROM ks.r"+where, "2")
		}
	})
}

// TestClockAhead checks that a node whose clock is an hour ahead takes its timestamps from the other nodes' clocks, so
// that they can overwrite its writes.
func TestClockAhead(t *testing.T) {
	harness.Run(t, testenv.SeedList(1)[0], sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		wrong, right := r.Nodes[0], r.Nodes[1]
		changes := func(when string) {
			r.Must(wrong, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('x', 1)",
				"INSERT INTO ks.r (k, v) VALUES ('y', 1) USING TTL 600")
			r.Must(right, helenus.Quorum, "UPDATE ks.r SET v = 2 WHERE k = 'x'")
			for _, n := range r.Nodes {
				r.Want(n, helenus.All, "SELECT v FROM ks.r WHERE k = 'x'", "2")
				r.Want(n, helenus.All, "SELECT v FROM ks.r WHERE k = 'y'", "1")
			}
			if !strings.Contains(wrong.Log(), "using their time for timestamps") {
				r.Errorf("%s: the node did not log that its clock is wrong", when)
			}
		}
		wrong.SetSkew(time.Hour)
		r.Must(wrong, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('x', 0)") // immediately after the jump
		r.RunFor(2 * time.Second)
		changes("set while it runs")
		r.Kill(wrong)
		r.RestartAndWait(wrong)
		changes("from the start on")
	})
}
