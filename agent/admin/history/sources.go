package history

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"helenus"
	"helenus/agent/security/audit"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
)

// This file derives events from what a node already observes: its own lifetime, gossip, the metadata log and the audit
// log.

// Started records that this node has started.
func (e *Events) Started(self helenus.Endpoint, build string) {
	e.Record(report.Event{
		Kind: report.NodeEvent,
		Text: fmt.Sprintf("%s started (version %s, build %s)", e.nameOf(self), helenus.Version, build),
	})
}

// Stopped records that this node has stopped, because of err if that is not nil.
func (e *Events) Stopped(self helenus.Endpoint, err error) {
	if err == nil {
		e.LivenessChanged(self, false, true) // the same text as on other nodes, so that it is listed once
		return
	}
	e.Record(report.Event{Kind: report.NodeEvent, Text: e.nameOf(self) + " stopped because of an error",
		Warning: true, Detail: err.Error()})
}

// LivenessChanged records that gossip has marked a member up or down. announced reports that it shut down by itself.
func (e *Events) LivenessChanged(member helenus.Endpoint, up, announced bool) {
	event := report.Event{Kind: report.NodeEvent, Text: e.nameOf(member)}
	switch {
	case up:
		event.Text += " is up again"
	case announced:
		event.Text += " was shut down"
	default:
		event.Text, event.Warning = event.Text+" stopped responding and was marked down", true
	}
	e.Record(event)
}

// Healed records that this node has replaced corrupt or missing data of a table, from other replicas or by itself.
func (e *Events) Healed(self helenus.Endpoint, table string, isRefetched bool) {
	text := fmt.Sprintf("%s rebuilt a corrupt SSTable of %s without a loss", e.nameOf(self), table)
	if isRefetched {
		text = fmt.Sprintf("%s fetched lost data of %s again from other replicas", e.nameOf(self), table)
	}
	e.Record(report.Event{Kind: report.NodeEvent, Text: text, Warning: true})
}

// Audited records the audit record of an admin operation or a role change. The text says only what kind of change it
// was, because everyone who can open the console sees it. operations has this node's handlers.
func (e *Events) Audited(self helenus.Endpoint, r audit.Record, operations operation.Handlers) {
	event := report.Event{Time: r.Time, Kind: report.OperatorEvent, User: r.User, Detail: r.Operation,
		Warning: r.Error != ""}
	name, arguments, _ := strings.Cut(r.Operation, " ")
	spec := &operation.Spec{}
	if i := slices.IndexFunc(operations, func(h operation.Handler) bool { return h.Name == name }); i >= 0 {
		spec = operations[i].Spec
	}
	name = switchName(name, arguments)

	switch {
	case r.Type != audit.AdminOperation && r.Error == "":
		event.Text = "Roles or permissions were changed"
	case r.Type != audit.AdminOperation:
		event.Text = "Roles or permissions may have been changed"
	case r.Scope != "": // it was forwarded, and the member that ran it has its own record
		return
	case name == operation.ProfileLoad.Spec.Name:
		return // an open page of hot partitions runs this every few seconds
	case r.Error != "":
		event.Text = operationText(name, "failed", e.nameOf(self))
	case spec.Step:
		return
	case spec.Job: // JobFailed may follow
		event.Text = operationText(name, "was requested", e.nameOf(self))
	default:
		event.Text = operationText(name, "was run", e.nameOf(self))
	}

	if r.Type == audit.AdminOperation {
		event.Detail = argumentsText(arguments)
	}
	if r.Source.IsValid() {
		event.User += " from " + r.Source.Addr().Unmap().String()
	}
	if r.Error != "" {
		event.Detail = strings.TrimSpace(event.Detail + " error: " + r.Error)
	}

	e.Record(event)
}

// JobFailed records that a job of this node has failed or was rejected.
func (e *Events) JobFailed(self helenus.Endpoint, j report.Job) {
	e.Record(report.Event{Kind: report.OperatorEvent, Text: operationText(j.Kind, "failed", e.nameOf(self)),
		Warning: true, Detail: strings.TrimSpace(j.Target + " error: " + j.Error)})
}

// commandNames has the words of ctl for the operations whose names in the API are much different.
var commandNames = map[string]string{
	operation.ChangeSetting.Spec.Name:  "config set",
	operation.PersistSetting.Spec.Name: "config set --persist",
	operation.UnsetSetting.Spec.Name:   "config unset",
}

// switchName returns ctl's command for an operation that turns a port on or off, because the operation's own name does
// not say which. It returns any other name unchanged.
func switchName(name, arguments string) string {
	port, isSwitch := strings.CutPrefix(name, "switch")
	var request report.Switch
	if !isSwitch || json.Unmarshal([]byte(arguments), &request) != nil {
		return name
	}
	if request.On {
		return "enable" + port
	}
	return "disable" + port
}

func operationText(name, outcome, node string) string {
	words := cmp.Or(commandNames[name], strings.ReplaceAll(name, "_", " "))
	return fmt.Sprintf("Operation %s %s on %s", words, outcome, node)
}

// argumentsText formats the JSON object of an audit record as name=value pairs.
func argumentsText(object string) string {
	var fields map[string]json.RawMessage
	if json.Unmarshal([]byte(object), &fields) != nil {
		return object // it is empty or was truncated
	}
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		value := string(fields[name])
		if !strings.ContainsAny(value, ` \{`) {
			value = strings.Trim(strings.ReplaceAll(value, `"`, ""), "[]")
		}
		if value != "" {
			pairs = append(pairs, name+"="+value)
		}
	}
	return strings.Join(pairs, " ")
}

// MetadataChanged records the effects of one metadata change on the members and the schema. Every node derives the same
// events with the same IDs from it.
func (e *Events) MetadataChanged(before, after *meta.State) {
	e.SetMembers(after)
	count := 0
	record := func(kind report.EventKind, format string, args ...any) {
		count++
		e.Record(report.Event{Kind: kind, ID: fmt.Sprintf("epoch %d.%d", after.Epoch, count),
			Text: fmt.Sprintf(format, args...)})
	}

	if !slices.Equal(before.Nodes, after.Nodes) {
		for _, n := range after.Nodes {
			if what := memberChange(before, n); what != "" {
				record(report.TopologyEvent, "%s %s", after.NameOf(n.Broadcast), what)
			}
		}
		for _, n := range before.Nodes {
			switch {
			case after.Node(n.HostID) != nil:
			case wasReplaced(before, after, n):
				record(report.TopologyEvent, "%s"+report.ReplacedText+"%s",
					before.NameOf(before.ReplacementOf(n.HostID).Broadcast), before.NameOf(n.Broadcast))
			case n.State == ring.Joining:
				record(report.TopologyEvent, "%s was removed before it had joined", before.NameOf(n.Broadcast))
			default:
				record(report.TopologyEvent, "%s"+report.LeftText, before.NameOf(n.Broadcast))
			}
		}
	}

	if before.Schema != after.Schema {
		for _, text := range schemaChanges(before, after) {
			record(report.SchemaEvent, "%s", text)
		}
		for _, name := range truncatedTables(before, after) {
			record(report.SchemaEvent, "Table %s was truncated", name)
		}
	}
}

// wasReplaced reports whether a node that a change has removed has made way for its replacement.
func wasReplaced(before, after *meta.State, n *meta.Node) bool {
	successor := before.ReplacementOf(n.HostID)
	if successor == nil || after.Node(successor.HostID) == nil {
		return false
	}
	return n.State == ring.Joining || after.Node(successor.HostID).State == ring.Normal
}

// truncatedTables returns the names of the tables that have a new generation.
func truncatedTables(before, after *meta.State) (names []string) {
	for name, ks := range after.Schema.Keyspaces {
		if ks == before.Schema.Keyspaces[name] {
			continue
		}
		for _, t := range ks.Tables {
			if old := before.Schema.Current(t.FirstID()); old != nil && old.ID != t.ID {
				names = append(names, t.QualifiedName())
			}
		}
	}
	slices.Sort(names)
	return names
}

// memberChange describes how n differs from its entry in an earlier state. It returns "" if nothing of interest does.
func memberChange(before *meta.State, n *meta.Node) string {
	old := before.Node(n.HostID)
	switch {
	case old == nil && len(before.Nodes) == 0:
		return "founded the cluster"
	case old == nil && before.Node(n.Replaces) != nil:
		return "began to replace " + before.NameOf(before.Node(n.Replaces).Broadcast)
	case old == nil && n.State == ring.Joining:
		return "began to join"
	case old == nil || (old.State == ring.Joining && n.State == ring.Normal):
		return fmt.Sprintf("joined the cluster in datacenter %s, rack %s", n.Datacenter, n.Rack)
	case old.Broadcast != n.Broadcast:
		return "is the new address of " + old.Broadcast.String()
	case old.State == n.State:
		return ""
	case n.State == ring.Leaving:
		return "began to leave"
	case n.State == ring.Moving:
		return "began to move its tokens"
	case old.State == ring.Leaving:
		return "stays in the cluster, because its removal was aborted"
	case slices.Equal(old.Tokens, n.Tokens):
		return "keeps its tokens, because the move was aborted"
	}
	return "moved its tokens"
}

// schemaChanges describes the changes of user keyspaces. A dropped keyspace stands for everything in it.
func schemaChanges(before, after *meta.State) (out []string) {
	verbs := map[string]string{"CREATED": "created", "UPDATED": "altered", "DROPPED": "dropped"}
	for _, d := range ddl.Diff(before.Schema, after.Schema) {
		if meta.IsSystemKeyspace(d.Keyspace) || (d.Name != "" && after.Schema.Keyspaces[d.Keyspace] == nil) {
			continue
		}
		name := strings.TrimSuffix(d.Keyspace+"."+d.Name, ".")
		out = append(out, fmt.Sprintf("%s%s %s was %s", d.Target[:1], strings.ToLower(d.Target[1:]), name,
			verbs[d.Change]))
	}
	return out
}
