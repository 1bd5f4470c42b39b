package console

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"
	"testing"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// skewed is a cluster of two nodes, of which the second has three quarters of the data.
type skewed struct {
	load         report.RingLoad
	run          report.Balancing
	measurements int
	down         string // a host ID
}

func newSkewed() *skewed {
	d := report.Density{Keyspaces: []string{"shop"}, Factor: 1}
	for i := range 100 {
		d.Bytes.Tokens, d.Bytes.Amounts = append(d.Bytes.Tokens, fmt.Sprint(10*i+5)), append(d.Bytes.Amounts, 1<<20)
	}
	return &skewed{run: report.Balancing{State: report.BalanceNone}, load: report.RingLoad{
		Densities: []report.Density{d},
		Nodes: []report.MachineLoad{{HostID: "250", Bytes: 25 << 20, FreeBytes: 1 << 30},
			{HostID: "1000", Bytes: 75 << 20, FreeBytes: 1 << 30}}}}
}

func (s *skewed) Do(ctx context.Context, spec *operation.Spec, request any) (any, error) {
	switch spec {
	case operation.Ring.Spec, operation.Status.Spec:
		var ring report.Ring
		for i, n := range s.load.Nodes {
			liveness := report.Up
			if n.HostID == s.down {
				liveness = report.Down
			}
			ring.Members = append(ring.Members, report.Member{Address: fmt.Sprint("10.0.0.", i+1), HostID: n.HostID,
				Datacenter: "dc1", Rack: "r1", Liveness: liveness, Movement: report.Normal,
				Tokens: []string{n.HostID}})
		}
		return ring, nil
	case operation.DescribeCluster.Spec:
		return report.Cluster{Partitioner: "Murmur3Partitioner"}, nil
	case operation.BalanceGoal.Spec:
		return report.BalanceGoalStatus{Goal: s.load.Goal}, nil
	case operation.BalanceStatus.Spec:
		return s.run, nil
	case operation.BalanceLoad.Spec:
		if operation.CallerOf(ctx).Level < operation.Administer {
			return nil, report.Errorf(report.Forbidden, "tokens are keys")
		}
		s.measurements++
		return s.load, nil
	}
	return cluster().Do(ctx, spec, request)
}

func TestBalancePage(t *testing.T) {
	s := newSkewed()
	check := func(target string, want ...string) {
		t.Helper()
		page := get(mux(t, s), target).Body.String()
		for _, text := range want {
			if !strings.Contains(page, text) || strings.Contains(page, nasty) {
				t.Errorf("no %q, or a script, in\n%s", text, page)
			}
		}
	}
	check("/balance", "2 of 2 nodes are out of balance", `"node over up"`, `"node under up"`, "1.50×",
		"1 move, about 2")
	s.load.Nodes[0].Actual = &report.ActualLoad{DiskBytes: 175 << 20, SnapshotBytes: 150 << 20}
	s.load.Nodes[1].Actual = &report.ActualLoad{DiskBytes: 75 << 20}
	check("/balance", "175 MiB", "1.40×", "0.50×", "mostly because of snapshots", "token ranges -25 MiB")
	s.load.Nodes[0].Actual = nil
	check("/balance?by=traffic", "not measured", "too little traffic")
	s.load.Goal.Tolerance = 0.6
	check("/balance", "is balanced by bytes", "No moves are needed")
	s.load.Goal.BytesMin = 1 << 40
	check("/balance", "too little data")
	s.run = report.Balancing{State: report.BalanceRunning, Moves: 1, Planned: 3, Step: &report.BalanceMove{Node: "a"}}
	s.load.Problem = nasty + " is down"
	check("/balance", `max="3" value="1"`, "a is moving", " is down")
}

func TestViewersShareOnePlan(t *testing.T) {
	s, at := newSkewed(), now
	c := newConsole(t, s)
	c.opt.Now = func() time.Time { return at }
	plansAfter := func(d time.Duration) bool {
		at = at.Add(d)
		before := maps.Clone(c.plans)
		var viewers sync.WaitGroup
		for range 5 {
			viewers.Go(func() { get(c.Pages()["/balance"], "/balance") })
		}
		viewers.Wait()
		return !maps.Equal(before, c.plans)
	}
	if !plansAfter(0) || plansAfter(time.Minute) || s.measurements != 2 {
		t.Fatalf("the plan was not reused, or there were %d measurements", s.measurements)
	}
	if c.load(operation.WithCaller(t.Context(), operation.Caller{Level: operation.View}), "bytes").Err == nil {
		t.Error("a viewer got an administrator's measurement")
	}
	c.plans["bytes"].took, s.load.Goal.Tolerance = 10*time.Second, 0.6
	if plansAfter(time.Minute) || !plansAfter(2*time.Minute) {
		t.Error("a new goal must be planned for after a rest")
	}
	s.run.State = report.BalanceRunning
	if plansAfter(time.Hour) {
		t.Error("planned during a run")
	}
}

// A load that grows everywhere leaves the shares as they are, but changes what a run would stream.
func TestPlanFollowsTheLoad(t *testing.T) {
	s, at := newSkewed(), now
	c := newConsole(t, s)
	c.opt.Now = func() time.Time { return at }
	grow := func() string {
		at = at.Add(loadTTL)
		for i := range s.load.Densities[0].Bytes.Amounts {
			s.load.Densities[0].Bytes.Amounts[i] *= 2
		}
		s.load.Nodes[0].UnflushedBytes += 100 << 20
		return get(serve(c), "/balance").Body.String()
	}

	says(t, grow(), "1 move, about 44 MiB", "measures the load again")
	page := grow()
	says(t, page, "1 move, about 88 MiB")
	omits(t, page, "outdated")

	c.plans["bytes"].took = time.Minute
	page = grow()
	says(t, page, "300 MiB in memtables", "This plan is outdated", "1 move, about 88 MiB")
	omits(t, page, "200 MiB in memtables")

	s.load.Nodes[0].HostID = "260" // which is also its token
	omits(t, grow(), "outdated")
}

func TestBalanceHeadline(t *testing.T) {
	s := newSkewed()
	s.load.Goal.Tolerance = 0.6
	s.down = "1000"
	says(t, get(mux(t, s), "/balance").Body.String(), `<h1 class="warning">The nodes that responded are balanced`,
		"no data from 10.0.0.2")

	s.load.Goal.By = "traffic"
	says(t, get(mux(t, s), "/balance").Body.String(), `aria-current="true">Traffic`, "goal is to balance by traffic")
}
