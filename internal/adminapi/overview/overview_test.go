package overview

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/pause"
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
	// Node 3 lacks the last step and node 10 lags. That both are younger than node 2 leaves no gap.
	if want := []bool{false, false, false, true}; !slices.Equal(c.Partial, want) || c.Latest(c.Series.Reads) != 213 ||
		!slices.Equal(c.Missing, []string{"10.0.0.4", "10.0.0.6"}) {
		t.Errorf("partial %v, latest %v, missing %v", c.Partial, c.Latest(c.Series.Reads), c.Missing)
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
		t.Errorf(`summary = %q, want "1 of 6 nodes is down"`, got)
	}
	if r := c.Remarks(); len(r) != 3 || r[0].Weight != Trouble || r[1].Weight != Warning || r[2].Weight != Warning {
		t.Errorf("remarks = %+v, want trouble for node 6, then warnings for the failed requests and for node 4", r)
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

func TestUnknownValues(t *testing.T) {
	up := report.Member{Address: "10.0.0.1", Liveness: report.Up}
	c := Cluster{Nodes: []Node{{Member: up, FetchError: "too late",
		Activity: []report.TableActivity{{Keyspace: "k", Table: "busy", Reads: 3}},
		Tables:   []report.TableStats{{Keyspace: "k", Table: "idle"}, {Keyspace: "k", Table: "new", Writes: 5}}}}}
	c.add()
	var got []string
	for _, table := range c.Tables {
		got = append(got, table.Name+" "+Size(table.Bytes())+" "+Rate(table.Reads))
	}
	if want := []string{"busy – 3.0", "idle 0 bytes 0", "new 0 bytes –"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := c.Summary(); got != "1 of 1 nodes did not respond" {
		t.Errorf(`summary = %q, want "1 of 1 nodes did not respond"`, got)
	}
}

// An event that several nodes record is listed once, but a repetition is not swallowed.
func TestEventsAreMerged(t *testing.T) {
	event := func(second int64, kind report.EventKind, id, text string) report.Event {
		return report.Event{Time: time.Unix(second, 0), Kind: kind, ID: id, Text: text}
	}
	c := Cluster{Nodes: []Node{
		{Member: report.Member{Address: "a"}, Events: []report.Event{
			event(10, report.NodeEvent, "", "down"), event(30, report.NodeEvent, "", "down"),
			event(40, report.OperatorEvent, "", "roles"), event(9000, report.SchemaEvent, "7", "created")}},
		{Member: report.Member{Address: "b"}, Events: []report.Event{
			event(5, report.SchemaEvent, "7", "created"), event(12, report.NodeEvent, "", "down"),
			event(41, report.OperatorEvent, "", "roles"), event(500, report.NodeEvent, "", "down")}},
	}}
	c.addEvents()
	var got []string
	for _, e := range c.Events {
		got = append(got, fmt.Sprint(e.Time.Unix(), " ", e.Text, " ", e.SeenBy))
	}
	want := []string{"500 down [b]", "41 roles [b]", "40 roles [a]", "30 down [a]", "10 down [a b]", "5 created [b a]"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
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

// slowLogin is a node whose first request must wait for a login, which starts again if it is canceled.
type slowLogin struct {
	operation.Node
	done bool
}

func (n *slowLogin) Greet(ctx context.Context) error {
	n.done = n.done || pause.For(ctx, 2*nodeTimeout)
	return ctx.Err()
}

func (n *slowLogin) Do(ctx context.Context, s *operation.Spec, request any) (any, error) {
	if err := n.Greet(ctx); err != nil {
		return nil, err
	}
	return n.Node.Do(ctx, s, request)
}

func TestSlowLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		here := operation.Handlers{says(operation.Ring,
			report.Ring{Members: []report.Member{{HostID: "1", Liveness: report.Up}}}, nil)}
		c, err := Collect(t.Context(), here,
			func(*report.Member) operation.Node { return &slowLogin{Node: member(1, 1)} }, Request{})
		if err != nil || !c.Nodes[0].Responded() {
			t.Errorf("Collect = %+v, %v, want a response from the node with the slow login", c, err)
		}
	})
}
