package rebalance

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus/balance"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/testenv"
)

// TestRunStopsAtNoise has nodes whose sizes differ by far more than the tolerance from one measurement to the next.
func TestRunStopsAtNoise(t *testing.T) {
	testenv.Slow(t)
	c := newModelCluster(t, 9, 4)
	c.fill(600, 1)
	c.noise = 0.4
	_, err := c.begin(t.Context(), report.BalanceRequest{Goal: `{"tolerance": "0.03"}`})
	c.must(err)
	c.runFor(time.Hour)
	run, _ := read(c.state)
	isExplained := strings.Contains(run.Reason, "as far as can be measured")
	if run.State != report.BalanceDone || run.Moves > run.Planned || !isExplained {
		t.Errorf("the run is %s after %d of %d moves: %s", run.State, run.Moves, run.Planned, run.Reason)
	}
}

// TestNoAutomaticRunMissesItsGoal has a partition of 1.2 times a node's share. Moves could relieve its replicas, but
// not bring them within the tolerance.
func TestNoAutomaticRunMissesItsGoal(t *testing.T) {
	testenv.Slow(t)
	c := newModelCluster(t, 6, 4)
	c.fill(600, 1)
	c.data[0].Amount = 900e9
	_, err := c.changeGoal(t.Context(), report.BalanceGoalChange{Automatic: new(true)})
	c.must(err)
	c.runFor(time.Hour) // the leader begins to watch
	c.runFor(4 * time.Hour)
	_, seen, _ := c.goal.Load(c.state)
	if c.streamed > 0 || !strings.Contains(seen.Waiting, "none is run automatically") {
		t.Errorf("%.0f GB were streamed, and the leader sees %+v", c.streamed/1e9, seen)
	}
}

// TestSkewNamesFullestNode has one rack in which two nodes have a quarter too much, and the third half too little.
func TestSkewNamesFullestNode(t *testing.T) {
	testenv.Slow(t)
	c := newModelCluster(t, 9, 32)
	c.fill(900, 1)
	emptiest := c.stored[c.state.Nodes[0].HostID]
	for _, i := range emptiest {
		c.data[i].Amount *= 0.4
	}
	v, err := c.situation(t.Context(), balance.Goal{})
	c.must(err)
	skew, err := c.findSkew(c.state, v, nil)
	if err != nil || skew == nil || skew.Ratio < 1 {
		t.Errorf("findSkew = %+v, %v", skew, err)
	}
}

// viewOfSizes returns an exact measurement of nodes that store so many GB.
func viewOfSizes(sizes ...int64) *situation {
	r, _ := balance.NewRing(balance.Murmur3)
	r.Loads = []balance.Load{{Name: "ks", DC: "dc", Factor: 1}}
	v := &situation{ring: r, goal: balance.Goal{By: balance.MeasureBytes, Tolerance: "0.1"}, load: &report.RingLoad{}}
	for i, size := range sizes {
		id, at := fmt.Sprint("n", i), balance.At(uint64(i+1)<<60)
		r.Nodes = append(r.Nodes, balance.Node{ID: id, HostID: id, DC: "dc", Rack: "r", Tokens: []balance.Position{at}})
		r.Loads[0].Bytes = append(r.Loads[0].Bytes, balance.Sample{At: at, Amount: uint64(size * 1e9)})
		v.load.Nodes = append(v.load.Nodes, report.MachineLoad{HostID: id, Bytes: size * 1e9})
	}
	return v
}

// TestPeakDoesNotRestartSkew has a node that always lacks 30% of its share, and another that briefly has 14% too much.
func TestPeakDoesNotRestartSkew(t *testing.T) {
	c := newModelCluster(t, 3, 1)
	began := c.now
	skew := &report.Skew{Node: "n0", Ratio: 0.7, Since: began, Epoch: int64(c.state.WritersEpoch), Fixable: true}
	measure := func(sizes ...int64) {
		var err error
		c.now = c.now.Add(time.Minute)
		skew, err = c.findSkew(c.state, viewOfSizes(sizes...), skew)
		c.must(err)
	}
	measure(70, 106, 106, 106, 106, 106)
	measure(70, 114, 104, 104, 104, 104)
	measure(70, 106, 106, 106, 106, 106)
	if skew.Node != "n0" || !skew.Since.Equal(began) {
		t.Errorf("after the peak, the skew is %s since %v, want n0 since %v", skew, skew.Since, began)
	}
	measure(109, 98, 98, 98, 98, 99)
	if !skew.Since.Equal(c.now) {
		t.Errorf("a skew on the other side has lasted since %v, want %v", skew.Since, c.now)
	}
}

// TestPlanFromNoise submits a move that does not help, as if a flush had come between the plan and the run. That is an
// error only if the measurement shows that the ring is unbalanced.
func TestPlanFromNoise(t *testing.T) {
	c := newModelCluster(t, 9, 32)
	c.fill(600, 1)
	n := c.state.Nodes[0]
	from := n.Tokens[0]
	to := from
	to.Prefix++
	request := report.BalanceRequest{Goal: `{"tolerance": "0.03"}`, Moves: []report.PlannedMove{{
		Node: n.Broadcast.Addr().String(), From: c.state.Partitioner.Format(from), To: c.state.Partitioner.Format(to),
	}}}
	if _, err := c.begin(t.Context(), request); err == nil || !strings.Contains(err.Error(), "no longer helps") {
		t.Fatalf("with an exact measurement: %v", err)
	}
	c.noise = 0.6
	_, err := c.begin(t.Context(), request)
	c.must(err)
	c.must(c.step(t.Context(), c.state))
	if run, _ := read(c.state); run.State != report.BalanceDone || run.Moves > 0 {
		t.Errorf("the run is %s after %d moves: %s", run.State, run.Moves, run.Reason)
	}
}
