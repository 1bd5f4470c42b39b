package jmxadmin

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus/ctl/cassandra/jmx"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// These tests cover states that are hard to reach on a real node. TestRecordedJMX in package ctl covers the others.

type (
	list   = []any
	object = map[string]any
)

// fake is a JMX server with the given values, by the name of a metric, attribute or operation. Others are null.
type fake struct {
	values  object
	invoked []string
	lost    bool                                  // notifications are lost
	hangUp  error                                 // of the subscription
	script  []func() (eventType int64, lost bool) // if set, produces the notifications of repair 7, one at a time
	thrown  *jmx.Exception                        // by every call
}

func (f *fake) Do(_ context.Context, calls ...jmx.Call) (results []jmx.Result, _ error) {
	for _, c := range calls {
		if c.Kind == jmx.Invoke {
			f.invoked = append(f.invoked, fmt.Sprint(c.Name, c.Args))
		}
		name := c.Name
		if metric := key(c.Bean, "name"); metric != "" {
			name = key(c.Bean, "scope") + " " + metric
		}
		results = append(results, jmx.Result{Value: f.values[name], Thrown: f.thrown})
	}
	return results, nil
}

func (f *fake) Subscribe(context.Context, string) (jmx.Subscription, error) { return f, nil }
func (f *fake) Close()                                                      {}

func (f *fake) Next(context.Context, time.Duration) ([]jmx.Notification, bool, error) {
	if len(f.script) > 0 {
		eventType, lost := f.script[0]()
		f.script = f.script[1:]
		if eventType < 0 {
			return nil, lost, nil
		}
		return []jmx.Notification{{Source: "repair:7", Data: object{"type": eventType}}}, lost, nil
	}
	other := jmx.Notification{Source: "repair:77", Data: object{"type": int64(eventComplete)}}
	return []jmx.Notification{other}, f.lost, f.hangUp
}

func (f *fake) node(t *testing.T, release string) *Node {
	f.values["ReleaseVersion"] = release
	f.values["LocalHostId"] = "one"
	f.values["Keyspaces"] = list{"shop"}
	n := New(f, "10.0.0.1:7199", func(member string) (Server, string) { return f, net.JoinHostPort(member, "7199") })
	t.Cleanup(n.Close)
	return n
}

func expect(t *testing.T, got any, want string) {
	t.Helper()
	if text := fmt.Sprintf("%+v", got); !strings.Contains(text, want) {
		t.Errorf("got %s, want %s", text, want)
	}
}

func TestRepairWithoutNotifications(t *testing.T) {
	for _, c := range []struct {
		release string
		status  any
		hangUp  error
		want    string
	}{
		{"5.0.9", list{"COMPLETED"}, nil, "done  "},
		{"5.0.9", list{"FAILED", "a replica died"}, nil, "failed internal repair #7 of shop: a replica died"},
		{"5.0.9", nil, nil, "no longer knows repair #7"},
		{"5.0.9", nil, io.EOF, "failed unreachable"},
		{"3.11.19", nil, nil, "the outcome of repair #7 is unknown"},
	} {
		f := &fake{values: object{"repairAsync": int64(7), "getParentRepairStatus": c.status}, lost: true,
			hangUp: c.hangUp}
		expect(t, repairOutcome(t, f.node(t, c.release), report.RepairRequest{Keyspace: "shop"}), c.want)
	}
}

func repairOutcome(t *testing.T, n *Node, r report.RepairRequest) string {
	j, err := operation.Repair.Ask(t.Context(), n, r)
	if err != nil {
		t.Fatal(err)
	}
	n.jobs.running.Wait()
	j, _ = operation.Job.Ask(t.Context(), n, report.JobRequest{ID: j.ID})
	return fmt.Sprintf("%s %s %s", j.State, j.ErrorKind, j.Error)
}

func TestRepairWithSomeNotifications(t *testing.T) {
	var f *fake
	step := func(eventType int64, lost bool, status any) func() (int64, bool) {
		return func() (int64, bool) {
			f.values["getParentRepairStatus"] = status
			return eventType, lost
		}
	}
	const none = -1
	for name, c := range map[string]struct {
		release string
		script  []func() (int64, bool)
		want    string
	}{
		"the error is lost": {"5.0.9", []func() (int64, bool){
			step(none, true, list{"IN_PROGRESS"}), step(eventComplete, false, list{"FAILED", "why"})}, "shop: why"},
		"the repair is queued": {"5.0.9", []func() (int64, bool){
			step(none, false, nil), step(eventSuccess, false, nil), step(eventComplete, false, nil)}, "done  "},
		"the success arrives": {"3.11.19", []func() (int64, bool){
			step(eventSuccess, true, nil), step(eventComplete, false, nil)}, "done  "},
	} {
		f = &fake{values: object{"repairAsync": int64(7)}, script: c.script}
		expect(t, name+": "+repairOutcome(t, f.node(t, c.release), report.RepairRequest{Keyspace: "shop"}), c.want)
	}
}

func TestRepairToTheEndOfTheRing(t *testing.T) {
	for partitioner, want := range map[string]string{"RandomPartitioner": "ranges:10:-1 ",
		"Murmur3Partitioner": "ranges:10:-9223372036854775808 ", "ByteOrderedPartitioner": "ranges:10: "} {
		f := &fake{values: object{"PartitionerName": partitioner}}
		repairOutcome(t, f.node(t, "5.0.9"), report.RepairRequest{Keyspace: "shop", StartToken: "10"})
		expect(t, f.invoked, want)
	}
}

func TestRestartingNodeIsUnreachable(t *testing.T) {
	f := &fake{values: object{}}
	n := f.node(t, "5.0.9")
	expect(t, n.Greet(t.Context()), "<nil>")
	f.thrown = &jmx.Exception{Class: "InstanceNotFoundException"}
	_, err := operation.Repair.Ask(t.Context(), n, report.RepairRequest{})
	expect(t, fmt.Sprintf("%T", err), "operation.Unreachable")
}

func TestWrongNodeIsRefused(t *testing.T) {
	f := &fake{values: object{"EndpointWithPortToHostId": object{"10.0.0.1:7000": "one", "10.0.0.2:7000": "two",
		"$(reboot)": "evil"}}}
	n := f.node(t, "5.0.9")
	for member, want := range map[string]string{
		"10.0.0.2": "belongs to the node one, not to two", "two": "belongs to the node one", "three": "not a member",
		"evil": "not an IP address",
	} {
		_, err := operation.Drain.Ask(t.Context(), n.To(member), report.Empty{})
		expect(t, err, want)
	}
	if len(f.invoked) > 0 {
		t.Errorf("invoked %v", f.invoked)
	}
}

func TestOldReleaseIsRefused(t *testing.T) {
	expect(t, (&fake{values: object{}}).node(t, "3.0.32").Greet(t.Context()), "ctl needs 3.11 or later")
}

func TestRingInMotion(t *testing.T) {
	const (
		a = "10.0.0.9:7000"
		b = "10.0.0.10:7000"
		c = "[0:0:0:0:0:0:0:1]:7001"
	)
	f := &fake{values: object{
		"TokenToEndpointWithPortMap": object{"-9223372036854775807": a, "-9223372036854775806": a, "10": a, "9": a,
			"1": b, "2": c},
		"LiveNodesWithPort": list{a, c}, "UnreachableNodesWithPort": list{b},
		"MovingNodesWithPort": list{a}, "LeavingNodesWithPort": list{b}, "JoiningNodesWithPort": list{c},
		"LoadMapWithPort": object{a: "1,5 KiB"},
	}}
	ring, err := operation.Ring.Ask(t.Context(), f.node(t, "4.0.1"), report.KeyspaceRequest{})
	if err != nil {
		t.Fatal(err)
	}
	var got []any
	for _, m := range ring.Members {
		got = append(got, m.Letters(), m.Address, m.Port, m.Tokens)
	}
	expect(t, got, "[UM 10.0.0.9 7000 [-9223372036854775807 -9223372036854775806 9 10] DL 10.0.0.10 7000 "+
		"[1] UJ ::1 7001")
	if *ring.Members[0].LoadBytes != 1536 || ring.Members[1].LoadBytes != nil {
		t.Errorf("loads of %+v", ring.Members)
	}
}

func TestWorkInProgress(t *testing.T) {
	n := (&fake{values: object{
		"CurrentStreams": list{object{"description": "Relocation", "planId": "p", "sessions": list{object{
			"peer": "10.0.0.2", "sendingSummaries": list{object{"files": int64(2), "totalSize": int64(100)}},
			"sendingFiles": list{object{"currentBytes": int64(30)}, object{"currentBytes": int64(5)}},
		}}}},
		"Compactions": list{object{"compactionId": "c", "taskType": "Cleanup", "completed": "3", "total": "8",
			"unit": "bytes", "sstables": "/a/nb-1-big-Data.db,/a/nb-2-big-Data.db"}},
	}}).node(t, "5.0.9")
	network, _ := operation.NetStats.Ask(t.Context(), n, report.Empty{})
	expect(t, network.Transfers, "[{Peer:10.0.0.2 Table:Relocation p Sending:true Files:2 DoneBytes:35 TotalBytes:100")
	compactions, _ := operation.CompactionStats.Ask(t.Context(), n, report.Empty{})
	expect(t, compactions.Active, "CompletedBytes:3 TotalBytes:8 FileBytes:0 SSTables:2")
}

func TestClearSnapshotsByAge(t *testing.T) {
	row := func(keyspace, year string) any {
		return object{"Keyspace name": keyspace, "Creation time": year + "-01-01T00:00:00Z"}
	}
	f := &fake{values: object{"getSnapshotDetails": object{
		"a": list{row("old", "2020"), row("mixed", "2030"), row("mixed", "2020")}, "b": list{row("new", "2030")},
	}}}
	_, err := operation.ClearSnapshot.Ask(t.Context(), f.node(t, "4.1.0"),
		report.ClearSnapshotsRequest{Before: new(time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC))})
	cleared := slices.DeleteFunc(f.invoked, func(call string) bool { return !strings.HasPrefix(call, "clear") })
	expect(t, fmt.Sprint(cleared, err), "[clearSnapshot[a [old]]] <nil>")
}

func TestHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fake{values: object{}}
		n := f.node(t, "5.0.9")
		var h report.History
		for _, count := range []int64{100, 160, 5} { // the node restarts before the last
			f.values["Write Latency"] = object{"Count": count, "99thPercentile": 7.0}
			h, _ = operation.History.Ask(t.Context(), n, report.HistoryRequest{})
			time.Sleep(2 * time.Second)
		}
		expect(t, fmt.Sprint(h.Series.Writes, h.Series.WriteP99), "[0 30 30 -1 -1] [7 7 7 7 7]")
	})
}

func TestPauseHints(t *testing.T) {
	f := &fake{values: object{"HintedHandoffEnabled": true, "MaxHintWindow": int64(60_000)}}
	n := f.node(t, "3.11.19")
	for _, paused := range []bool{true, false} {
		settings, err := operation.ChangeHints.Ask(t.Context(), n, report.HintChange{Paused: &paused})
		if err != nil {
			t.Fatal(err)
		}
		expect(t, settings, fmt.Sprintf("Enabled:true Paused:%t DisabledDatacenters:[] WindowMillis:60000", paused))
	}

	_, err := operation.ChangeHints.Ask(t.Context(), n, report.HintChange{Enabled: new(false), Paused: new(true)})
	expect(t, err, "does not support the option enabled")
	expect(t, f.invoked, "[pauseDispatch[] resumeDispatch[]]")
}
