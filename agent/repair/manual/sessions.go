package manual

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/google/uuid"

	"helenus"
	"helenus/agent/job"
	"helenus/agent/tracing"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// repairSessions lists the repairs running anywhere in the cluster. With q.All it adds the finished ones that this node
// coordinated.
func (a *Admin) repairSessions(_ context.Context, q report.RepairQuery) (out report.RepairSessions, err error) {
	state := a.opts.Members.State()
	now := a.opts.Now()
	in, within, err := a.asked(q)
	if err != nil {
		return out, err
	}

	out.Sessions = []report.RepairSession{}
	add := func(r *meta.Repair, how string, seconds int64) {
		one := report.RepairSession{
			ID:          r.ID.String(),
			State:       how,
			Coordinator: a.opts.Members.Address(r.Host),
			Ranges:      len(r.Ranges),
			Proves:      r.AllReplicas,
			Seconds:     max(0, seconds),
		}

		var tables []*schema.Table
		for _, id := range r.Tables {
			if t := state.Schema.Table(id); t != nil && slices.Contains(in, id) {
				tables, one.Tables = append(tables, t), append(one.Tables, t.QualifiedName())
			}
		}

		for _, n := range participants(state, tables, r.Ranges) {
			one.Participants = append(one.Participants, n.Addr().String())
		}
		slices.Sort(one.Participants)
		one.Participants = slices.Compact(one.Participants)
		if len(one.Tables) > 0 && slices.ContainsFunc(r.Ranges, within.Intersects) {
			out.Sessions = append(out.Sessions, one)
		}
	}

	for i := range state.Repairs {
		r := &state.Repairs[i]
		add(r, "REPAIRING", now.Unix()-r.Before-r.LoweredBy-int64(a.opts.Settings.LongestRequest().Seconds()))
	}
	for _, e := range a.opts.Repairs.Ended() {
		if q.All && state.Repair(e.ID) == nil {
			add(&e.Repair, map[bool]string{true: "FINALIZED", false: "FAILED"}[e.Err == nil],
				int64(now.Sub(e.At).Seconds()))
		}
	}
	return out, nil
}

// participants returns the replicas of some ranges of some tables, sorted by address.
func participants(state *meta.State, tables []*schema.Table, ranges []token.Range) []helenus.Endpoint {
	who, seen := map[helenus.Endpoint]bool{}, map[*ring.Placement]bool{}
	for _, t := range tables {
		p := state.Placement(t.Keyspace)
		if seen[p] {
			continue
		}
		seen[p] = true
		for at := range p.Topology.Samples(ranges) {
			for _, n := range p.Replicas(at) {
				who[n.Endpoint] = true
			}
		}
	}
	return slices.SortedFunc(maps.Keys(who), helenus.Endpoint.Compare)
}

// asked returns the tables and the token range that a query selects.
func (a *Admin) asked(q report.RepairQuery) (in []schema.TableID, within token.Range, err error) {
	tables, err := a.opts.Tables.Tables(report.TablesRequest{Keyspace: q.Keyspace, Tables: q.Tables})
	if err != nil {
		return nil, within, err
	}
	for _, t := range tables {
		in = append(in, t.ID)
	}
	if within, err = token.ParseRange(a.opts.Members.State().Partitioner, q.StartToken, q.EndToken); err != nil {
		err = report.Errorf(report.Invalid, "%v", err)
	}
	return in, within, err
}

// pendingRepairs reports imported SSTables that Cassandra had marked as pending in an incremental repair.
func (a *Admin) pendingRepairs(_ context.Context, q report.RepairQuery) (out report.RepairsPending, err error) {
	in, within, err := a.asked(q)
	if err != nil {
		return out, err
	}

	out.Tables = []report.RepairPending{}
	state := a.opts.Members.State()
	for _, id := range in {
		t := state.Schema.Table(id)
		if t == nil || state.Placement(t.Keyspace) == nil {
			continue
		}
		if _, local := state.Placement(t.Keyspace).Strategy.(ring.Local); local {
			continue
		}

		p := a.opts.Store.PendingRepairs(id, within.Unwrap())
		out.Tables = append(out.Tables,
			report.RepairPending{
				Keyspace: t.Keyspace,
				Table:    t.Name,
				Bytes:    p.Bytes,
				Files:    p.Files,
				Sessions: len(p.Sessions),
			})
	}

	slices.SortFunc(out.Tables, func(a, b report.RepairPending) int {
		return cmp.Or(cmp.Compare(a.Keyspace, b.Keyspace), cmp.Compare(a.Table, b.Table))
	})
	return out, nil
}

// endPendingRepairs clears the pending marks, and returns what was pending before.
func (a *Admin) endPendingRepairs(ctx context.Context, q report.RepairQuery) (report.RepairsPending, error) {
	out, err := a.pendingRepairs(ctx, q)
	in, within, _ := a.asked(q)
	for _, id := range in {
		if err == nil {
			err = a.opts.Store.EndPendingRepairs(id, within.Unwrap())
		}
	}
	return out, err
}

// repairTrace is a repair's session in system_traces. event is nil if tracing is off.
type repairTrace struct {
	event func(activity string)
	end   func()
	where string // appended to the job's summary
}

func (a *Admin) traceRepair(r report.RepairRequest, p *job.Progress) repairTrace {
	var t *tracing.Trace
	if r.Trace {
		t = a.opts.Tracer.Begin(tracing.Session{
			Client:     a.opts.Members.State().Node(a.opts.Members.Self()).Native.Addr(),
			Command:    tracing.RepairCommand,
			Request:    "repair",
			Parameters: map[string]string{"keyspace": r.Keyspace, "columnFamilies": strings.Join(r.Tables, ", ")},
		})
	}
	if t == nil {
		return repairTrace{end: func() {}}
	}
	where := fmt.Sprintf("; for the trace, run SELECT activity FROM system_traces.events WHERE session_id = %s",
		uuid.UUID(t.ID))
	p.SetSummary("in progress" + where)
	event := func(activity string) {
		t.Event(activity)
		t.Flush()
	}
	end := func() { // the job must not finish before its trace can be read
		stored := make(chan struct{})
		t.End(func() { close(stored) })
		<-stored
	}
	return repairTrace{event, end, where}
}

// cancelRepair cancels a repair on all participants, by removing it from the metadata.
func (a *Admin) cancelRepair(ctx context.Context, r report.RepairCancel) (report.Empty, error) {
	id, err := uuid.Parse(r.ID)
	running := a.opts.Members.State().Repair(meta.RepairID(id))
	switch {
	case err != nil || running == nil:
		return report.Empty{}, report.Errorf(report.NotFound,
			"repair %s is not running; ctl repair_admin lists the running repairs", r.ID)
	case running.Host != a.opts.Members.Self() && !r.Force:
		return report.Empty{}, report.Errorf(report.Conflict,
			"repair %s is coordinated by %s: cancel it there, or add --force", r.ID,
			a.opts.Members.Name(running.Host))
	}
	_, err = a.opts.Metadata.Commit(ctx, meta.EndRepair{ID: running.ID})
	return report.Empty{}, report.AsConflict(err)
}

// Runs returns the progress of the repair sessions that this node coordinates.
func (a *Admin) Runs() (out []report.RepairRun) {
	for _, r := range a.opts.Repairs.Runs() {
		took := a.opts.Clock.Now().Sub(r.Began)
		one := report.RepairRun{
			ID:         r.ID.String(),
			DoneBytes:  r.DoneBytes,
			TotalBytes: r.TotalBytes,
			Seconds:    int64(took.Seconds()),
		}
		if r.DoneBytes > 0 && r.DoneBytes <= r.TotalBytes {
			left := int64(took.Seconds() * float64(r.TotalBytes-r.DoneBytes) / float64(r.DoneBytes))
			one.Left = &left
		}
		out = append(out, one)
	}
	return out
}
