package sizing

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"helenus/internal/adminapi/report"
	"helenus/stress"
	"helenus/stress/campaign"
	"helenus/stress/classic"
	"helenus/stress/profile"
)

// Whatever the files hold, the result is an error or finite numbers. A gp3 volume is one that AWS can create.
func FuzzSolve(f *testing.F) {
	saved, err := os.ReadFile("testdata/v3.json")
	if err == nil {
		_, err = ParseMeasurement(saved)
	}
	if err != nil {
		f.Fatal(err)
	}
	f.Add(saved, BuiltInMachines)
	f.Add([]byte(`{"version":1}`), "")
	f.Fuzz(func(t *testing.T, measurement []byte, machines string) {
		m, err := ParseMeasurement(measurement)
		catalog, err2 := ParseCatalog([]byte(machines))
		if err != nil || err2 != nil {
			return
		}
		p, err := Solve(needOf(tableOf(m, 1e5, 1e8)), catalog, Choice{Count: 100})
		if err != nil {
			return
		}
		if _, err := json.Marshal(p); err != nil || p.WriteHTML(io.Discard) != nil {
			t.Errorf("cannot print the plan: %v", err)
		}
		for _, a := range p.Answers {
			d := a.Disk
			valid := d.IOPS >= 3000 && d.IOPS <= 500*d.GiB && d.MiBps >= 125 && d.MiBps <= d.IOPS/4
			if a.ZoneDown > 0.7001 || (machines == BuiltInMachines && a.Volume != "" && !valid) {
				t.Errorf("answer = %+v, want ZoneDown at most 0.7, and a built-in volume within its IOPS and "+
					"throughput limits", a)
			}
		}
	})
}

func TestDisturbedTrial(t *testing.T) {
	for _, c := range []struct {
		client, others float64
		machine        string
		requests       int64
		want           string
	}{
		{0.5, 4, "client's", 0, "<nil>"},
		{0.9, 0, "other", 0, "limited by the CPU of this client"},
		{0.5, 4, "other", 0, "too busy to measure on: other processes or the hypervisor took 40%"},
		{0.5, 0, "other", 500, "500 requests for other keyspaces"},
	} {
		e := &experiment{}
		e.Env.Read = func(string) ([]byte, error) { return []byte("client's\n"), nil }
		one := &trial{&stress.Result{Operations: 1000, ClientCPU: 3000},
			spent{report.Usage{OtherRequests: c.requests}, 0, map[string]machineTime{c.machine: {10, c.others}}},
			campaign.ClientLoad{Client: "this client", Busy: c.client}}
		if got := fmt.Sprint(e.judge(one)); !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

// observed returns three nodes in three zones with 60 days of history. at gives the values some days ago.
func observed(replicas int, at func(ago float32) (cpu, disk float32)) *Observation {
	var s report.Series
	for step := 60*12 - 1; step >= 0; step-- {
		cpu, disk := at(float32(step) / 12)
		if step/12%7 >= 5 { // a weekend
			cpu /= 2
		}
		s.CPU = append(s.CPU, cpu)
		s.DiskUsed = append(s.DiskUsed, disk)
		s.Reads = append(s.Reads, cpu*1e4)
	}
	s.ProcessCPU = s.CPU
	o := &Observation{}
	h := report.History{StepSeconds: 7200, Series: s}
	all := []report.Replica{}
	for _, id := range []string{"a", "b", "c"} {
		o.Nodes = append(
			o.Nodes,
			ObservedNode{Member: report.Member{Address: id, HostID: id, Rack: id}, Short: h, Trend: h},
		)
		all = append(all, report.Replica{HostID: id, Rack: id})
	}
	o.Keyspaces = []report.TokenRanges{{Keyspace: "ks", Ranges: []report.TokenRange{{Replicas: all[:replicas]}}}}
	return o
}

func TestAssess(t *testing.T) {
	steady := func(float32) (cpu, disk float32) { return 0.2, 0.3 }
	down := observed(3, steady)
	down.Nodes[2].Liveness, down.Nodes[2].Err = report.Down, io.EOF
	// busyMachines returns a cluster on machines whose CPUs and disks are saturated.
	busyMachines := func(ownCPU, reads, diskUsed float32) *Observation {
		o := observed(3, steady)
		series := func(x float32) []float32 { return slices.Repeat([]float32{x}, 10) }
		for i := range o.Nodes {
			o.Nodes[i].Trend = report.History{}
			o.Nodes[i].Short.Series = report.Series{CPU: series(1), DiskBusy: series(1), ProcessCPU: series(ownCPU),
				Reads: series(reads), ReplicaReads: series(reads), DiskUsed: series(diskUsed)}
		}
		return o
	}
	for o, want := range map[*Observation][]string{
		busyMachines(0.06, 3000, 0.3): {"add nothing.", "Other processes used 94%"},
		busyMachines(0.9, 2, 0.3):     {"add nothing."}, // as after a repair
		busyMachines(0.01, 2, 0.88):   {"days, grow the disks by 10%."},
		busyMachines(0.9, 3000, 0.3):  {"go from 3 to 9 nodes"},
		observed(3, steady):           {"zone: yes", "add nothing.\n", "not growing"},
		observed(2, steady):           {"NO: keyspace ks would lose its quorum"},
		down:                          {"NO: keyspace ks", "c is not included"},
		observed(3, func(float32) (cpu, disk float32) { return 0.8, 0.3 }):               {"a would need 120% of its CPU", "3 to 6"},
		observed(3, func(ago float32) (cpu, disk float32) { return 0.4 - ago/500, 0.3 }): {"first: CPU on a, in 2"},
		observed(3, func(ago float32) (cpu, disk float32) { // the disks were made larger 20 days ago
			return 0.2, 0.4 - ago/200 + 0.3*float32(min(int(ago/20), 1))
		}): {"first: disk space on a, in 80 days", "grow the disks by 12%"},
	} {
		all, err := Assess(o, &Need{Utilization: 0.7, Horizon: 100 * day})
		if err != nil {
			t.Fatal(err)
		}
		var text strings.Builder
		all[0].WriteText(&text)
		if slices.ContainsFunc(want, func(w string) bool { return !strings.Contains(text.String(), w) }) {
			t.Errorf("want %q in\n%s", want, &text)
		}
	}
}

func TestConditionalInsertIsTransaction(t *testing.T) {
	e := experiment{Workload: Workload{Profile: &profile.Profile{Insert: profile.Insert{Condition: "IF NOT EXISTS"}}}}
	e.splitMix([]classic.Weight{{Name: "insert", Share: 1}})
	if e.result.Transactions != 1 {
		t.Errorf("got %v transactions per operation, want 1", e.result.Transactions)
	}
}
