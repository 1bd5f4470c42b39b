package query

import (
	"slices"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/metrics"
	"helenus/store/row"
)

// batchPlan is a planned BEGIN BATCH ... APPLY BATCH. Its statements share one list of bound values.
type batchPlan struct {
	kind      BatchKind
	items     []modifyItem // the statements; values are bound at execution
	timestamp expr.Expr
}

func (p *batchPlan) current(state *meta.State) bool {
	return !slices.ContainsFunc(p.items, func(m modifyItem) bool { return !m.plan.current(state) })
}

func (c *compiler) planBatch(s *parse.Batch) (statement, error) {
	p := &batchPlan{kind: BatchKind(s.Kind)}
	if s.Using.TTL != nil {
		return nil, helenus.Invalid("Global TTL on the BATCH statement is not supported.")
	}
	if s.Using.Timestamp != nil {
		t, err := c.Term(s.Using.Timestamp,
			ColumnSpec{Keyspace: "[batch]", Table: "[batch]", Name: "[timestamp]", Type: types.Native(types.BigInt)})
		if err != nil {
			return nil, err
		}
		p.timestamp = t
	}
	for _, st := range s.Statements {
		planned, err := c.plan(st)
		if err != nil {
			return nil, err
		}
		m := planned.(*modifyPlan)
		if p.timestamp != nil && m.timestamp != nil {
			return nil, helenus.Invalid("Timestamp must be set either on BATCH or individual statements")
		}
		p.items = append(p.items, modifyItem{plan: m})
	}
	_, err := checkBatch(p.kind, p.items, p.timestamp != nil)
	return p, err
}

// execute implements statement.
func (p *batchPlan) execute(x *execution) {
	m := x.modify(p.kind.writeType())
	m.batchTimestamp = p.timestamp
	m.sharesValues = true
	for _, item := range p.items {
		m.items = append(m.items, modifyItem{item.plan, x.Values})
	}
	m.runBatch(p.kind)
}

// checkBatch returns an error if the statements cannot be in one batch, and reports whether they update counters.
func checkBatch(kind BatchKind, items []modifyItem, timestamp bool) (counters bool, err error) {
	conditions, others := false, false
	for i := range items {
		p := items[i].plan
		conditions = conditions || p.conditional()
		counters = counters || p.counters
		others = others || !p.counters
	}
	switch {
	case conditions && timestamp:
		err = helenus.Invalid("Cannot provide custom timestamp for conditional BATCH")
	case kind == BatchCounter && timestamp:
		err = helenus.Invalid("Cannot provide custom timestamp for counter BATCH")
	case counters && timestamp:
		err = helenus.Invalid("Cannot provide custom timestamp for a BATCH containing counters")
	case kind == BatchCounter && others:
		err = helenus.Invalid("Cannot include non-counter statement in a counter batch")
	case counters && others:
		err = helenus.Invalid("Counter and non-counter mutations cannot exist in the same batch")
	case kind == BatchLogged && counters:
		err = helenus.Invalid("Cannot include a counter statement in a logged batch")
	}
	return counters, err
}

func (k BatchKind) writeType() helenus.WriteType {
	return [...]helenus.WriteType{helenus.WriteBatch, helenus.WriteUnloggedBatch, helenus.WriteCounter}[k]
}

// BatchSizes returns the number of partitions in the batches of one kind since the node started. Conditional batches
// are not counted.
func (e *Engine) BatchSizes(kind BatchKind) metrics.Snapshot { return e.batchSizes[kind].Snapshot() }

// batch runs a BATCH frame.
func (ex *execution) batch() error {
	m := ex.modify(ex.req.BatchKind.writeType())
	ex.auditBatchFrame()
	ex.usage.beginBatch(ex.req.BatchKind)
	for i := range ex.req.Batch {
		item := &ex.req.Batch[i]
		plan, err := ex.batchItem(item)
		if err == nil {
			err = ex.checkMayRun(plan)
		}
		if err != nil {
			return err
		}
		m.items = append(m.items, modifyItem{plan, item.Values})
	}
	if err := ex.checkAuditable(); err != nil {
		return err
	}
	m.runBatch(ex.req.BatchKind)
	return nil
}

func (ex *execution) batchItem(item *BatchItem) (*modifyPlan, error) {
	var s statement
	var specs []ColumnSpec
	if item.ID != nil {
		p := ex.findPrepared(item.ID)
		if p == nil {
			return nil, unprepared(item.ID)
		}
		ex.auditPrepared(p)
		ex.usage.addPreparedItem(p)
		s, specs = p.statement, p.Params
	} else {
		c, err := ex.compile(item.Text)
		if err != nil {
			return nil, err
		}
		ex.usage.addTextItem(c.stmt, item.Text)
		s, specs = c.stmt, c.Specs
	}

	plan, ok := s.(*modifyPlan)
	if !ok {
		return nil, helenus.Invalid("Invalid statement in batch: only UPDATE, INSERT and DELETE statements " +
			"are allowed.")
	}
	if len(item.Values) != len(specs) {
		return nil, helenus.Invalid("There were %d markers(?) in CQL but %d bound variables", len(specs),
			len(item.Values))
	}
	return plan, nil
}

// runBatch writes all statements of a batch as one mutation. Each replica applies the updates that it receives
// atomically. A LOGGED batch that spans several replicas also goes through the batchlog, so that every replica gets its
// updates even if this node dies.
func (m *modifyRun) runBatch(kind BatchKind) {
	costly := func(item modifyItem) bool { return item.plan.costly() }
	if len(m.items) > row.InlineRows || slices.ContainsFunc(m.items, costly) {
		m.exec.runInBackground(func() { m.startBatch(kind) })
		return
	}
	m.startBatch(kind)
}

func (m *modifyRun) startBatch(kind BatchKind) {
	x := m.exec
	if len(m.items) == 0 {
		m.WriteDone(&Write{})
		return
	}

	counters, err := checkBatch(kind, m.items, m.batchTimestamp != nil)
	for i := 0; i < len(m.items) && err == nil; i++ {
		if err = m.items[i].plan.checkCounterUsing(); err == nil {
			err = m.items[i].plan.counterLevel(x.req.Params.Consistency)
		}
	}
	if err != nil {
		x.fail(err)
		return
	}

	if slices.ContainsFunc(m.items, func(item modifyItem) bool { return item.plan.conditional() }) {
		if err := m.startConditional(true); err != nil {
			x.fail(err)
		}
		return
	}

	if counters {
		m.kind = helenus.WriteCounter
	}
	// Cassandra rejects a single UPDATE at a serial level, but runs a batch at the corresponding quorum.
	switch level := &x.req.Params.Consistency; *level {
	case helenus.Serial:
		*level = helenus.Quorum
	case helenus.LocalSerial:
		*level = helenus.LocalQuorum
	}

	m.batch, m.batchKind = true, kind
	x.micros() // pick the timestamp that all statements of the batch share
	m.readLists()
}
