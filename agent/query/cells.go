package query

import (
	"cmp"
	"slices"

	"helenus/agent/query/guardrail"

	"helenus"
	"helenus/agent/admission"
	"helenus/agent/query/expr"
	"helenus/agent/security/audit"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store/row"
)

// Cells is a request that names stored cells instead of giving a statement, for what CQL cannot express; see package
// thrift. Permissions, guardrails, constraints and the audit log apply as they do to statements, but the caller must
// validate keys and values against their types.
//
// With both a Command and Updates, it is a lightweight transaction. With neither, it only checks the login and records
// that the client has asked for a description.
type Cells struct {
	State *meta.State // the metadata from which the tables were taken

	Command *row.Command // the engine sets Now and Memory
	Reader  CellReader
	// Filters is set if Reader discards partitions, as ALLOW FILTERING does. ClientKeys is set if the client has listed
	// the keys of Command, as IN does.
	Filters, ClientKeys bool

	Updates []Update // at most one for each table
	Logged  bool
}

// CellReader consumes the result of Cells.Command.
type CellReader interface {
	// Read is like coord.ReadOwner.Partitions. It must pass scan to row.Visible.
	Read(ps row.Partitions, scan *row.Scan) error
	// SizeBytes returns the size of what Read has kept.
	SizeBytes() int
	// Holds reports whether what Read has found satisfies the condition of a lightweight transaction.
	Holds() bool
}

// Update lists changes to one table.
type Update struct {
	Table   *schema.Table
	Changes []Change
}

// Change sets or deletes a cell if it has a Column. Otherwise it deletes the rows in Range or, if that is nil, the
// partition.
type Change struct {
	Key        []byte
	Column     *schema.Column
	Clustering [][]byte // unless the column is static
	Value      []byte   // nil deletes the cell; for a counter, the result of row.AppendCounterDelta
	TTL        *int32   // nil for the table's default
	Range      *RowRange
	Timestamp  int64 // ignored for counters and lightweight transactions
}

// RowRange is the rows between two clustering prefixes. An empty prefix is unbounded.
type RowRange struct {
	Start, End                 [][]byte
	ExcludesStart, ExcludesEnd bool
}

func (c *Cells) conditional() bool { return c.Command != nil && len(c.Updates) > 0 }

func (c *Cells) firstTable() *schema.Table {
	switch {
	case c.Command != nil:
		return c.Command.Table
	case len(c.Updates) > 0:
		return c.Updates[0].Table
	}
	return nil
}

// auditEntry describes the request's access to a table, which may be nil. Like bound values, cells are not recorded.
func (c *Cells) auditEntry(call string, t *schema.Table) auditEntry {
	if t == nil {
		return auditEntry{kind: audit.Describe, operation: call}
	}
	e := auditEntry{kind: audit.Select, keyspace: t.Keyspace, scope: t.Name, operation: call + " " + t.QualifiedName()}
	if i := slices.IndexFunc(c.Updates, func(u Update) bool { return u.Table == t }); i >= 0 {
		e.kind = audit.Delete
		if slices.ContainsFunc(c.Updates[i].Changes, func(c Change) bool { return c.Value != nil }) {
			e.kind = audit.Update
		}
	}
	return e
}

// cellsRun is a Cells request in progress. It implements statement.
type cellsRun struct {
	*Cells
	exec  *execution
	plans []*modifyPlan // for each of Updates
	scan  row.Scan
}

// cells serves VerbCells.
func (ex *execution) cells() error {
	r := &cellsRun{Cells: ex.req.Cells, exec: ex}
	ex.state = r.State
	ex.usage.setCells(ex.req.Text, r.Cells)
	if len(r.Updates) == 0 {
		r.audit(r.firstTable())
	}
	c := &compiler{engine: ex.engine, state: ex.state,
		Compiler: expr.Compiler{Node: ex.engine.node, Env: &ex.Env, Schema: ex.state.Schema}}
	for _, u := range r.Updates {
		name := parse.QualifiedName{Keyspace: u.Table.Keyspace, Name: u.Table.Name}
		p, err := c.modify(verbUpdate, name, parse.Using{})
		if err != nil {
			return err
		}
		if p.counters && r.Logged {
			return helenus.Invalid("Cannot include a counter statement in a logged batch")
		}
		if err := p.counterLevel(ex.req.Params.Consistency); err != nil {
			return err
		}
		r.plans = append(r.plans, p)
		r.audit(u.Table)
	}
	return ex.run(r)
}

func (r *cellsRun) audit(t *schema.Table) {
	if a := &r.exec.audit; a.on || a.logsQueries {
		e := r.auditEntry(r.exec.req.Text, t)
		a.entries = append(a.entries, e)
		r.exec.noteForQueryLog(e.operation, e.keyspace, nil)
	}
}

func (r *cellsRun) checkPermissions() error {
	for _, u := range r.Updates {
		if err := r.exec.checkTablePermission(meta.MayModify, u.Table); err != nil {
			return err
		}
	}
	if r.Command == nil {
		return nil
	}
	t := r.Command.Table
	if err := r.exec.checkTablePermission(meta.MaySelect, t); err != nil || !t.HasMasks {
		return err
	}
	return r.exec.checkTablePermission(meta.MayUnmask, t) // the Reader sees the stored values
}

// guardrails returns the guardrails that the request would violate.
func (r *cellsRun) guardrails() (g guardrail.Set) {
	if r.Filters {
		g |= guardrail.NoAllowFiltering
	}
	if r.Command != nil && len(r.Command.Predicates) > 0 {
		g |= guardrail.NoUnrestrictedIndex
	}
	if !r.conditional() && r.writes(false) {
		g |= guardrail.NoUserTimestamps
	}
	return g
}

func (r *cellsRun) guardLevels(p *guardrail.Settings) error {
	x, params := r.exec, &r.exec.req.Params
	write := func(l helenus.Consistency) error { return x.guardLevel("write", l, p.WritesWarned, p.WritesRefused) }
	switch {
	case r.conditional():
		return cmp.Or(write(params.SerialConsistency), write(params.Consistency))
	case r.Command != nil:
		return x.guardLevel("read", params.Consistency, p.ReadsWarned, p.ReadsRefused)
	case len(r.Updates) > 0:
		return write(params.Consistency)
	}
	return nil
}

// writes reports whether the request changes any counter table or, if counters is false, any other table.
func (r *cellsRun) writes(counters bool) bool {
	return slices.ContainsFunc(r.plans, func(p *modifyPlan) bool { return p.counters == counters })
}

func (r *cellsRun) current(*meta.State) bool { return true }

func (r *cellsRun) execute(x *execution) {
	err := r.admit()
	switch {
	case err != nil:
	case r.conditional():
		err = r.startConditional()
	case r.Command != nil:
		err = r.startRead()
	case len(r.Updates) == 0:
		r.end(nil)
	case x.req.Params.Consistency.IsSerial():
		err = helenus.Invalid("You must use conditional updates for serializable writes")
	default:
		r.startWrite(!r.writes(false))
	}
	if err != nil {
		x.fail(err)
	}
}

func (r *cellsRun) end(err error) {
	if err != nil {
		r.exec.fail(err)
		return
	}
	noOperation{}.execute(r.exec)
}

func (r *cellsRun) startRead() error {
	x, c := r.exec, r.Command
	if x.req.Params.Consistency == helenus.Any {
		return helenus.Invalid("ANY ConsistencyLevel is only supported for writes")
	}
	if r.ClientKeys && len(c.Keys) > 1 {
		if err := x.guardKeyCount(c.Table, len(c.Keys)); err != nil {
			return err
		}
	}
	c.Now = x.nowSeconds
	x.read = Read{Command: c, State: x.state, Consistency: x.req.Params.Consistency, Trace: x.req.Trace, Done: r,
		Abandoned: &x.req.Session.Closed, Memory: x.req.Memory, Scan: &r.scan, Ticket: x.ticket(c.Table.Keyspace)}
	x.engine.opts.Coordinator.Read(&x.read)
	return nil
}

// Partitions implements coord.ReadOwner.
func (r *cellsRun) Partitions(ps row.Partitions) error {
	_, fail := r.exec.engine.opts.Tombstones()
	pastGrace := r.State.PurgePolicy(r.Command.Table).PastGraceBefore(r.Command.Now)
	r.scan = row.Scan{TombstonesMax: fail, PastGraceBefore: pastGrace, Horizon: r}
	return r.Reader.Read(ps, &r.scan)
}

// GCBefore implements row.Horizon.
func (r *cellsRun) GCBefore() token.Times {
	return r.State.PurgePolicy(r.Command.Table).Horizon(r.Command.Now)
}

// ReadDone implements coord.ReadOwner.
func (r *cellsRun) ReadDone(read *Read) {
	x := r.exec
	defer x.engine.rescue(x, x.generation)
	x.took = read.Took
	x.countRead(read, &r.scan)
	if read.Err != nil {
		x.fail(read.Err)
		return
	}
	x.usage.Counts.Rows = int64(r.scan.Matched)
	x.usage.Counts.Bytes = int64(r.Reader.SizeBytes())
	x.warnOfTombstones(&r.scan)
	r.end(x.checkPageSize(r.Command.Table, r.Reader.SizeBytes()))
}

// startWrite writes either the counter tables or the others. A mutation cannot have both, so counters come second: if
// the first write fails, the client can repeat the request.
func (r *cellsRun) startWrite(counters bool) {
	m := r.exec.modify(helenus.WriteUnloggedBatch)
	mutation, err := r.build(counters, r.exec.micros())
	switch {
	case err != nil:
		r.exec.fail(err)
		return
	case counters:
		m.kind = helenus.WriteCounter
	case m.builder.Len() == 1:
		m.kind = helenus.WriteSimple
	case r.Logged:
		m.kind = helenus.WriteBatch
	}
	m.send(mutation, r)
}

// WriteDone implements coord.WriteOwner.
func (r *cellsRun) WriteDone(w *Write) {
	x := r.exec
	defer x.engine.rescue(x, x.generation)
	x.took += w.Took
	x.usage.countWrite(w)
	if w.Err == nil && x.modifyRun.kind != helenus.WriteCounter && r.writes(true) {
		// Overloaded would tell the client that nothing was written, so the second write must not be rejected.
		x.req.Ticket = admission.Ticket{}
		x.runInBackground(func() { r.startWrite(true) })
		return
	}
	r.end(w.Err)
}

func (r *cellsRun) startConditional() error {
	x := r.exec
	c := r.Command
	p := &r.exec.req.Params
	if err := checkCommitLevel(p.Consistency, x.state.Schema.Keyspaces[c.Table.Keyspace]); err != nil {
		return err
	}
	x.modify(helenus.WriteSimple)
	c.Now, c.Memory = x.nowSeconds, x.req.Memory
	x.cas = CAS{Command: c, State: x.state, Serial: p.SerialConsistency, Consistency: p.Consistency,
		Trace: x.req.Trace, Done: r, Ticket: x.ticket(c.Table.Keyspace)}
	var written []row.Slice
	for _, change := range r.Updates[0].Changes {
		if change.Clustering != nil {
			_, at := row.AppendClustering(nil, c.Table, change.Clustering)
			written = append(written, row.RowSlice(c.Table, at))
		}
	}
	if len(written) > 0 {
		x.cas.Written = &row.Command{Table: c.Table, Now: c.Now, Keys: c.Keys,
			Filter: row.Filter{Slices: sortedSlices(written)}}
	}
	x.engine.opts.Coordinator.CAS(&x.cas)
	return nil
}

// Decide implements coord.CASOwner.
func (r *cellsRun) Decide(ps row.Partitions) (bool, error) {
	err := r.Reader.Read(ps, nil)
	return err == nil && r.Reader.Holds() && len(r.Updates[0].Changes) > 0, err
}

// Mutation implements coord.CASOwner.
func (r *cellsRun) Mutation(micros int64) ([]byte, error) { return r.build(false, micros) }

// CASDone implements coord.CASOwner.
func (r *cellsRun) CASDone(c *CAS) {
	defer r.exec.engine.rescue(r.exec, r.exec.generation)
	r.exec.usage.countConditional(c)
	r.end(c.Err)
}

// build returns the mutation of either the counter tables or the others. micros is the timestamp of the changes for
// which the client cannot choose one.
func (r *cellsRun) build(counters bool, micros int64) ([]byte, error) {
	m := &r.exec.modifyRun
	m.builder.Reset()
	m.hiddenErr = nil
	m.now = r.exec.nowSeconds
	m.timestamp = micros
	m.sentBytes = 0
	for i, u := range r.Updates {
		m.plan = r.plans[i]
		if m.plan.counters != counters {
			continue
		}
		for j := range u.Changes {
			c := &u.Changes[j]
			m.sentBytes += len(c.Value)
			if !counters && !r.conditional() {
				if err := m.setTimestamp(c.Timestamp); err != nil {
					return nil, err
				}
			}
			if err := cmp.Or(m.change(c), m.checkInput(r.exec)); err != nil {
				return nil, err
			}
		}
	}
	return m.encode(r.exec)
}

// change adds a Change of the current plan's table to the builder.
func (m *modifyRun) change(c *Change) error {
	m.builder.Begin(m.plan.table, c.Key)
	deletion := row.Deletion{Timestamp: m.timestamp, LocalTime: m.now}
	switch r := c.Range; {
	case c.Column != nil:
		return m.changeCell(c)
	case r != nil:
		m.builder.DeleteRange(r.Start, !r.ExcludesStart, r.End, !r.ExcludesEnd, deletion)
	default:
		m.builder.DeletePartition(deletion)
	}
	return checkWideDeletion(deletion)
}

func (m *modifyRun) changeCell(c *Change) error {
	t := m.plan.table
	if checks := m.plan.checks; checks != nil {
		if err := cmp.Or(checks.testKey(&m.exec.Meter, t.PartitionKey, types.SplitKey(nil, c.Key, len(t.PartitionKey))),
			checks.testKey(&m.exec.Meter, t.Clustering, c.Clustering),
			checks.set(&m.exec.Meter, c.Column, c.Value, c.Value == nil)); err != nil {
			return err
		}
	}

	cell := row.Cell{Flags: row.Tombstone, Timestamp: m.timestamp, LocalTime: m.now}
	if c.Value != nil {
		ttl := *cmp.Or(c.TTL, &t.Options.DefaultTTLSeconds)
		if err := cmp.Or(m.setTTL(int64(ttl)), m.limitExpiry(m.exec, m.plan, "ttl")); err != nil {
			return err
		}
		cell = row.Cell{Timestamp: m.timestamp, LocalTime: row.NoDeletionTime, Value: c.Value}
		if m.ttl > 0 { // the cell keeps the client's TTL even if its expiry is capped, as in Cassandra
			cell.Flags = row.Expiring
			cell.TTL = ttl
			cell.LocalTime = m.now + int64(m.ttl)
		}
	}

	if c.Column.Kind == schema.Static {
		m.builder.BeginStatic()
	} else {
		m.builder.BeginRow(c.Clustering...)
	}
	m.addCell(c.Column, cell)
	m.builder.EndRow()
	m.deleteUndeclared()
	return nil
}
