package query

import (
	"errors"
	"slices"

	"helenus"
	"helenus/agent/coord"
	"helenus/agent/tracing"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store/row"
)

// limitToOwnRows restricts a read of system_traces or system_views.statements to the rows of the session's role. Traces
// contain statements with their literals. A role that was granted SELECT on the table sees all rows.
func (ex *execution) limitToOwnRows(t *schema.Table) {
	hasOwners := t.Keyspace == tracing.Keyspace || isStatementsView(t)
	if hasOwners && !ex.rights().MayTable(meta.MaySelect, t.Keyspace, t.Name) {
		ex.viewer = ex.req.Session.RoleID()
	}
}

// hidesPartition reports whether a partition belongs to another role than ex.viewer, which must be set.
func (ex *execution) hidesPartition(t *schema.Table, key []byte) bool {
	if isStatementsView(t) {
		return string(key) != ex.req.Session.User
	}
	return !tracing.OwnedBy(key, ex.viewer)
}

// limitToOwnPartitions keeps the command of a read away from the rows of other roles; see limitToOwnRows. No filter may
// be evaluated on those rows, because its time would show whether they match. Replicas cannot tell them apart, so they
// get no filters; see ownRows.
func (r *selectRun) limitToOwnPartitions(x *execution) {
	if x.viewer == "" {
		return
	}
	c := &r.command
	c.Predicates = nil
	if r.plan.where.wholeKey() {
		c.Keys = slices.DeleteFunc(c.Keys, func(k row.Key) bool { return x.hidesPartition(c.Table, k.Bytes) })
	} else if isStatementsView(c.Table) {
		name := []byte(x.req.Session.User)
		r.keys(x, []row.Key{{Prefix: x.engine.opts.Partitioner.Prefix(name), Bytes: name}})
	}
}

// ownRows returns the partitions that the session's role may see, and the command by which to filter them.
func (r *selectRun) ownRows(ps row.Partitions) (row.Partitions, *row.Command) {
	if r.exec.viewer == "" {
		return ps, &r.command
	}
	filtering := r.command
	filtering.Predicates = r.predicates
	return &ownPartitions{ps, r}, &filtering
}

// ownPartitions skips the partitions of other roles.
type ownPartitions struct {
	row.Partitions

	run *selectRun
}

// Next implements row.Partitions.
func (o *ownPartitions) Next() (row.Partition, error) {
	for {
		p, err := o.Partitions.Next()
		if p == nil || err != nil || !o.run.exec.hidesPartition(o.run.plan.Table, p.Key().Bytes) {
			return p, err
		}
	}
}

// readTrace returns the trace in which a read records its steps. A read that is limited to the role's own traces has
// none: replicas count the rows of all roles, so the counts would describe other roles' traces.
func (ex *execution) readTrace() *tracing.Trace {
	if ex.viewer != "" {
		return nil
	}
	return ex.req.Trace
}

// readLevel returns the consistency level for a SELECT. cqlsh and drivers fetch a trace at the level of the traced
// statement, which need not make sense for a read.
func (ex *execution) readLevel(t *schema.Table) helenus.Consistency {
	level := ex.req.Params.Consistency
	if (level == helenus.Any || level.IsSerial()) && t.Keyspace == tracing.Keyspace {
		return helenus.One
	}
	return level
}

// retriesTraceRead repeats a read of system_traces at ONE if too few replicas are up for its level, and reports whether
// it did. The keyspace has two replicas in the whole cluster, so levels such as LOCAL_ONE and THREE could fail even
// while all nodes are up.
func (r *selectRun) retriesTraceRead(err error) bool {
	var codedErr *helenus.Error
	if r.plan.Table.Keyspace != tracing.Keyspace || r.level == helenus.One || !errors.As(err, &codedErr) ||
		codedErr.Code != helenus.CodeUnavailable {
		return false
	}
	r.level = helenus.One
	r.startRead(r.exec)
	return true
}

// traceLocalRead records what a read scanned if this node served it alone. Otherwise the coordinator has recorded that
// for each replica.
func (r *selectRun) traceLocalRead() {
	if r.command.Sources != nil {
		r.exec.req.Trace.Event(coord.ReadStep(r.scan.Rows, r.scan.Tombstones))
	}
}
