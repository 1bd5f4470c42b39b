package manual

import (
	"slices"
	"strings"
	"time"

	"helenus/agent/query/system"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
)

// VirtualTables returns the rows of the repair tables in system_views, by qualified table name. They list manual and
// automatic repairs alike. Each session is a repair of its own, so repairs and repair_sessions have the same IDs.
func (a *Admin) VirtualTables() map[string]func() []system.Record {
	return map[string]func() []system.Record{
		"system_views.repair_sessions": a.coordinated,
		"system_views.repairs": func() []system.Record {
			out := a.coordinated()
			for _, r := range out {
				var ranges []any // this table groups its ranges by replica set, and a session has only one set
				for _, text := range r["ranges"].([]string) {
					ranges = append(ranges, text)
				}
				r["ranges"], r["sessions"] = []any{ranges}, []any{r["id"]}
			}
			return out
		},
		"system_views.repair_participates": a.participating,
	}
}

// coordinated returns the running and the recently finished sessions that this node coordinates.
func (a *Admin) coordinated() (out []system.Record) {
	state := a.opts.Members.State()
	ended := map[meta.RepairID]bool{}
	for _, e := range a.opts.Repairs.Ended() {
		r := sessionRecord(state, &e.Repair, e.At)
		status := "success"
		if e.Err != nil {
			status, r["failure_cause"] = "failure", strings.ToValidUTF8(e.Err.Error(), "")
		}
		r["completed"] = true
		r["status"] = status
		r["state_"+status+"_timestamp"] = e.At
		r["last_updated_at"] = e.At
		out = append(out, r)
		ended[e.ID] = true
	}
	for i := range state.Repairs {
		if r := &state.Repairs[i]; r.Host == a.opts.Members.Self() && !ended[r.ID] {
			out = append(out, sessionRecord(state, r, a.opts.Clock.Now()))
		}
	}
	return out
}

// participating returns the running sessions of any coordinator that repair data of which this node is a replica.
func (a *Admin) participating() (out []system.Record) {
	state := a.opts.Members.State()
	self := state.Node(a.opts.Members.Self())
	for i := range state.Repairs {
		r := sessionRecord(state, &state.Repairs[i], a.opts.Clock.Now())
		if self != nil && slices.Contains(r["participants"].([]string), self.Broadcast.String()) {
			out = append(out, r)
		}
	}
	return out
}

// sessionRecord describes a session that was running until the given time. It has the columns of all three tables.
func sessionRecord(state *meta.State, r *meta.Repair, until time.Time) system.Record {
	began := time.UnixMicro(types.TimeUUIDMicros(r.ID))
	out := system.Record{"id": [16]byte(r.ID), "repair_id": [16]byte(r.ID), "completed": false, "status": "start",
		"global": r.AllReplicas, "state_init_timestamp": began, "state_start_timestamp": began,
		"duration_millis": max(until.Sub(began).Milliseconds(), 0)}
	if n := state.Node(r.Host); n != nil {
		out["initiator"] = n.Broadcast.String()
	}

	var tables []*schema.Table
	var names, qualified, ranges, nodes []string
	for _, id := range r.Tables {
		if t := state.Schema.Table(id); t != nil {
			tables = append(tables, t)
			names = append(names, t.Name)
			qualified = append(qualified, t.QualifiedName())
		}
	}
	// An automatic repair may cover several keyspaces that have the same replicas.
	if slices.ContainsFunc(tables, func(t *schema.Table) bool { return t.Keyspace != tables[0].Keyspace }) {
		names = qualified
	} else if len(tables) > 0 {
		out["keyspace_name"] = tables[0].Keyspace
	}

	for _, x := range r.Ranges {
		ranges = append(ranges, "("+state.Partitioner.Format(x.Left)+","+state.Partitioner.Format(x.Right)+"]")
	}
	for _, n := range participants(state, tables, r.Ranges) {
		nodes = append(nodes, n.String())
	}

	out["table_names"] = names
	out["tables"] = qualified
	out["ranges"] = ranges
	out["participants"] = nodes
	return out
}
