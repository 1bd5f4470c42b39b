package overview

import (
	"context"
	"slices"
	"strings"
	"testing"

	"helenus/internal/operation"
	"helenus/internal/report"
)

// fakeCluster is a fake cluster whose members are looked up by host ID.
type fakeCluster map[string]operation.Handlers

func says[Request, Answer any](o operation.Operation[Request, Answer], a Answer, err error) operation.Handler {
	return o.By(func(context.Context, Request) (Answer, error) { return a, err })
}

// member returns a node whose history ends at the given step.
func member(step int64, reads ...float32) operation.Handlers {
	same := slices.Clone(reads)
	return operation.Handlers{says(operation.History, report.History{StepSeconds: 5, Step: step,
		Series: report.Series{Reads: reads, Writes: same, Errors: same, ReadP50: same, ReadP99: same, WriteP50: same,
			WriteP99: same}}, nil),
		says(operation.CompactionStats, report.CompactionStats{}, nil)}
}

// Series are summed step by step, even if a node started later, lags or has gaps. An unresponsive node or an older
// release does not affect the data of the others.
func TestCollect(t *testing.T) {
	up := func(id string) report.Member {
		return report.Member{HostID: id, Address: "10.0.0." + id, Liveness: report.Up, Movement: report.Normal}
	}
	down := report.Member{HostID: "6", Address: "10.0.0.6", Liveness: report.Down}
	here := operation.Handlers{says(operation.Ring,
		report.Ring{Members: []report.Member{up("10"), up("2"), up("3"), up("4"), up("5"), down}}, nil),
		says(operation.DescribeCluster, report.Cluster{Name: "room"}, nil)}
	nodes := fakeCluster{"2": member(100, 1, 2, 3, 4), "3": member(100, 10, -1), "10": member(99, 100, 200),
		"4": {says(operation.History, report.History{}, report.Errorf(report.Timeout, "too late"))},
		"5": {says(operation.CompactionStats, report.CompactionStats{}, nil)}}
	c, err := Collect(t.Context(), here, func(m *report.Member) operation.Node { return nodes[m.HostID] }, Request{})
	if err != nil {
		t.Fatal(err)
	}
	if want := []float32{1, 102, 213, 4}; !slices.Equal(c.Series.Reads, want) {
		t.Errorf("reads %v, want %v", c.Series.Reads, want)
	}
	if want := []float32{1, 100, 200, 4}; !slices.Equal(c.Series.ReadP99, want) {
		t.Errorf("latencies %v, want %v", c.Series.ReadP99, want)
	}
	var order, silent []string
	for _, n := range c.Nodes {
		order = append(order, n.HostID)
		if n.FetchError != "" {
			silent = append(silent, n.HostID)
		}
	}
	if !slices.Equal(order, []string{"2", "3", "4", "5", "6", "10"}) || !slices.Equal(silent, []string{"4"}) {
		t.Errorf("nodes %v, silent %v", order, silent)
	}
	if got := c.Summary(); got != "1 of 6 nodes is down" {
		t.Error(got)
	}
	if r := c.Remarks(); len(r) != 2 || r[0].Weight != Trouble || r[1].Weight != Warning {
		t.Errorf("%+v", r)
	}
}

// A replacement node shares the address of the dead one. Hints for that address are reported once, and memtable data
// counts toward a node's load.
func TestReplacementNodeSharesAddress(t *testing.T) {
	load := int64(7)
	gone := report.Member{HostID: "1", Address: "10.0.0.1", Liveness: report.Down}
	fresh := report.Member{HostID: "2", Address: "10.0.0.1", Liveness: report.Up, Movement: report.Joining}
	keeps := report.Member{HostID: "3", Address: "10.0.0.3", Liveness: report.Up, Movement: report.Normal,
		LoadBytes: &load}
	c := Cluster{Nodes: []Node{{Member: gone}, {Member: fresh},
		{Member: keeps, Tables: []report.TableStats{{Keyspace: "k", Table: "t", LiveBytes: 1000, MemtableBytes: 500}},
			Hints: []report.PendingHints{{Address: "10.0.0.1", SizeBytes: 4096}}}}}
	c.addTables()
	told := 0
	for _, r := range c.Remarks() {
		if strings.Contains(r.Text, "4 KiB") {
			told++
		}
	}
	if told != 1 {
		t.Errorf("reported %d times: %+v", told, c.Remarks())
	}
	if got := *c.Nodes[2].LoadBytes; got != 1500 || load != 7 {
		t.Errorf("load %d, and the member's %d", got, load)
	}
}

func TestFormatting(t *testing.T) {
	for got, want := range map[string]string{Rate(-1): "–", Rate(0.5): "0.5", Rate(1234567): "1,234,567",
		Micros(0): "–", Micros(999): "999 µs", Micros(1500): "1.5 ms", Micros(25_000): "25 ms",
		Micros(2_500_000): "2.5 s"} {
		if got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}
