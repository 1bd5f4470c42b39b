package history

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/security/audit"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

func TestEventsAreBoundedByKind(t *testing.T) {
	e := NewEvents(time.Now)
	e.Record(report.Event{Kind: report.TopologyEvent, Text: "rare"})
	for i := range 2 * eventsMax {
		e.Record(report.Event{Kind: report.SchemaEvent, Text: fmt.Sprint(i)})
	}
	all := e.list(0)
	if len(all) != 1+eventsMax || !slices.ContainsFunc(all, func(e report.Event) bool { return e.Text == "rare" }) ||
		len(e.list(3)) != 4 {
		t.Errorf("%d events, %d with a limit", len(all), len(e.list(3)))
	}
}

// A replacement usually has the dead node's address, so it must not look as if that address had left.
func TestReplacementEvents(t *testing.T) {
	at := netip.MustParseAddrPort("10.0.0.2:7000")
	dead := meta.Node{HostID: helenus.HostID{1}, Broadcast: at, State: ring.Leaving}
	joining := meta.Node{HostID: helenus.HostID{2}, Broadcast: at, State: ring.Joining, Replaces: dead.HostID}
	joined := meta.Node{HostID: joining.HostID, Broadcast: at, State: ring.Normal}
	before, after := &meta.State{Nodes: []*meta.Node{&dead, &joining}}, &meta.State{Nodes: []*meta.Node{&joined}}
	e := NewEvents(time.Now)
	e.MetadataChanged(before, after)
	if got := fmt.Sprint(e.list(0)); !strings.Contains(got, "replaced the dead") || strings.Contains(got, "left") {
		t.Errorf("events: %s", got)
	}
}

func TestAuditedEvents(t *testing.T) {
	e, self := NewEvents(time.Now), netip.MustParseAddrPort("10.0.0.1:7000")
	for _, r := range []audit.Record{
		{Type: audit.AdminOperation, User: "ann", Source: netip.MustParseAddrPort("10.9.9.9:1"),
			Operation: `flush {"a":1,"b":["x","y"]}`},
		{Type: audit.AdminOperation, User: "ann", Operation: "backup_node_archive"},
		{Type: audit.AdminOperation, User: "ann", Operation: "drain", Scope: "10.0.0.2"},
		{Type: audit.AdminOperation, User: "ann", Operation: "profileload"},
		{Type: audit.AdminOperation, User: "bob", Operation: "move", Error: "no"},
		{Type: audit.DropRole, User: "bob", Operation: "DROP ROLE ann", Scope: "ann"},
	} {
		e.Audited(self, r, operation.Handlers{{Spec: operation.BackupArchive.Spec}})
	}
	for level, want := range map[operation.Level][]string{
		operation.Administer: {`Operation flush was run on 10.0.0.1|ann from 10.9.9.9|a=1 b=x,y`,
			"Operation move failed on 10.0.0.1|bob|error: no", "Roles or permissions were changed|bob|DROP ROLE ann"},
		operation.Operate: {"Operation flush was run on 10.0.0.1||", "Operation move failed on 10.0.0.1||",
			"Roles or permissions were changed||"},
	} {
		events, err := operation.Events.Ask(as(level), e.Handlers(), report.EventsRequest{})
		var got []string
		for _, one := range events.Events {
			got = append(got, one.Text+"|"+one.User+"|"+one.Detail)
		}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: got %q, %v; want %q", level, got, err, want)
		}
	}
}

func TestSwitchEventsSayWhichWay(t *testing.T) {
	for operation, want := range map[string]string{
		`switchbinary {"on":false}`: "Operation disablebinary was run on 10.0.0.1",
		`switchthrift {"on":true}`:  "Operation enablethrift was run on 10.0.0.1",
	} {
		e := NewEvents(time.Now)
		e.Audited(
			netip.MustParseAddrPort("10.0.0.1:7000"),
			audit.Record{Type: audit.AdminOperation, Operation: operation},
			nil,
		)
		if got := e.list(0)[0].Text; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// The console names the members whose history is gone by these events.
func TestDepartures(t *testing.T) {
	dead := meta.Node{HostID: helenus.HostID{1}, Broadcast: netip.MustParseAddrPort("10.0.0.1:7000")}
	joining := meta.Node{HostID: helenus.HostID{2}, Broadcast: netip.MustParseAddrPort("10.0.0.2:7000"),
		State: ring.Joining, Replaces: dead.HostID}
	joined := meta.Node{HostID: joining.HostID, Broadcast: joining.Broadcast, State: ring.Normal}

	e := NewEvents(time.Now)
	replaced := &meta.State{Epoch: 1, Nodes: []*meta.Node{&joined}}
	e.MetadataChanged(&meta.State{Nodes: []*meta.Node{&dead, &joining}}, replaced)
	e.MetadataChanged(replaced, &meta.State{Epoch: 2})
	var got []string
	for _, one := range e.list(0) {
		got = append(got, one.Departed())
	}
	if want := []string{"", "10.0.0.1", "10.0.0.2"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestEventsNameThePortOfASharedAddress(t *testing.T) {
	first := meta.Node{HostID: helenus.HostID{1}, Broadcast: netip.MustParseAddrPort("127.0.0.1:7000")}
	second := meta.Node{HostID: helenus.HostID{2}, Broadcast: netip.MustParseAddrPort("127.0.0.1:7001")}
	alone := &meta.State{Nodes: []*meta.Node{&first}}
	both := &meta.State{Epoch: 1, Nodes: []*meta.Node{&first, &second}}

	e := NewEvents(time.Now)
	e.MetadataChanged(alone, both)
	e.LivenessChanged(first.Broadcast, false, true)
	e.JobFailed(second.Broadcast, report.Job{Kind: "repair"})
	e.MetadataChanged(both, &meta.State{Epoch: 2, Nodes: alone.Nodes})
	e.LivenessChanged(first.Broadcast, true, false)

	got := fmt.Sprint(e.list(0))
	for _, want := range []string{"127.0.0.1:7000 was shut down", "repair failed on 127.0.0.1:7001",
		"127.0.0.1:7001 left the cluster", "127.0.0.1 is up again"} {
		if !strings.Contains(got, want) {
			t.Errorf("no event says %q: %s", want, got)
		}
	}
}
