package query

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/agent/coord"
	"helenus/agent/query/expr"
	"helenus/internal/bufpool"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/matview"
	"helenus/store/row"
)

// modifyRun is an INSERT, UPDATE, DELETE or batch in progress. It first reads the lists that
// are changed by index or value, and then writes all statements as one mutation.
type modifyRun struct {
	exec      *execution // the enclosing execution
	items     []modifyItem
	builder   row.Builder
	targets   []Target
	buf       []byte // the encoded mutation
	kind      helenus.WriteType
	batch     bool
	batchKind BatchKind // valid if batch is set
	// batchTimestamp is the batch's own USING TIMESTAMP, or nil.
	batchTimestamp expr.Expr
	// sharesValues is set for a batch in one text, all of whose items have the same bound values.
	sharesValues bool
	// usesNodeTimestamp is set if this node chose the timestamp of any cell.
	usesNodeTimestamp bool
	// conditional is set if any statement has conditions. The mutation is built only after they are found to hold.
	conditional *casRun
	// hiddenErr is set if the mutation has a value that an earlier DROP of its column would hide.
	hiddenErr error

	sentBytes int // the size of the values that the client has sent for the items so far; see checkInput
	itemIndex int // the current item
	command   row.Command
	keys      []row.Key   // buffer for the command's keys
	slices    []row.Slice // buffer for the command's slices
	// lists has the lists that were read, by the index of their item. The cells have only their paths and values.
	lists map[int]map[listID][]row.Cell

	// State of the statement that is being evaluated.
	plan      *modifyPlan
	now       int64
	timestamp int64
	ttl       int32
	key       row.Key
	order     []byte // the current row's row.Clustering.Order
	// vanishing lists the declared Thrift columns that the current static row deletes or writes with a TTL.
	vanishing []*schema.Column
}

// modifyItem is one statement of a write with the values bound to it.
type modifyItem struct {
	plan   *modifyPlan
	values []Value
}

// listID identifies a list column of one row.
type listID struct {
	col        *schema.Column
	key, order string
}

func newListID(col *schema.Column, key row.Key, order []byte) listID {
	if col.Kind == schema.Static {
		order = nil
	}
	return listID{col: col, key: string(key.Bytes), order: string(order)}
}

func listBytes(cells []row.Cell) (n int) {
	for i := range cells {
		n += row.CellBytes + len(cells[i].Path) + len(cells[i].Value)
	}
	return n
}

// execute implements statement.
func (p *modifyPlan) execute(x *execution) {
	if p.costly() {
		x.runInBackground(func() { p.start(x) })
		return
	}
	p.start(x)
}

func (p *modifyPlan) start(x *execution) {
	if isDenylist(p.table) {
		p.editDenylist(x)
		return
	}

	m := x.modify(helenus.WriteSimple)
	if p.counters {
		m.kind = helenus.WriteCounter
	}
	m.items = append(m.items, modifyItem{p, x.Values})
	if err := p.checkCounterUsing(); err != nil {
		x.fail(err)
		return
	}

	if p.conditional() {
		if err := m.startConditional(false); err != nil {
			x.fail(err)
		}
		return
	}

	if err := p.counterLevel(x.req.Params.Consistency); err != nil {
		x.fail(err)
		return
	}
	if x.req.Params.Consistency.IsSerial() { // Cassandra reports this before errors in values
		x.fail(helenus.Invalid("You must use conditional updates for serializable writes"))
		return
	}

	m.readLists()
}

// modify prepares the modifyRun for another request.
func (ex *execution) modify(kind helenus.WriteType) *modifyRun {
	m := &ex.modifyRun
	clear(m.items)
	m.exec = ex
	m.items = m.items[:0]
	m.kind = kind
	m.batchTimestamp = nil
	m.sharesValues = false
	m.itemIndex = 0
	m.conditional = nil
	m.lists = nil
	m.vanishing = nil
	m.batch = false
	m.usesNodeTimestamp = false
	return m
}

// bind switches expression evaluation to the i-th statement and its bound values, and returns that statement's plan.
func (m *modifyRun) bind(i int) *modifyPlan {
	m.exec.Values, m.exec.Statement = m.items[i].values, i
	m.exec.Release(0) // what remains of earlier statements is in the mutation, which has its own limit
	return m.items[i].plan
}

// readLists reads the lists that statements modify by index or value. Each call starts the read for one statement, and
// readLists is called again after ReadDone. After the last read it starts the write.
func (m *modifyRun) readLists() {
	x := m.exec
	for ; m.itemIndex < len(m.items); m.itemIndex++ {
		item := &m.items[m.itemIndex]
		if len(item.plan.readsColumns) == 0 {
			continue
		}
		if m.itemIndex > 0 { // each read has its own timeout, but a batch may need thousands of them
			if err := x.deadline.Canceled(); err != nil {
				x.fail(err)
				return
			}
		}
		m.bind(m.itemIndex)
		if err := m.listCommand(x, item.plan); err != nil {
			x.fail(err)
			return
		}
		if err := x.admitCommand(accessWrite, &m.command); err != nil {
			x.fail(err)
			return
		}
		x.read = Read{
			Command:     &m.command,
			State:       x.state,
			Consistency: x.req.Params.Consistency,
			Trace:       x.req.Trace,
			Done:        m,
			Memory:      x.req.Memory,
			Ticket:      x.ticket(m.command.Table.Keyspace),
		}
		x.engine.opts.Coordinator.Read(&x.read)
		return
	}
	m.writeOrReadOn()
}

// Partitions implements coord.ReadOwner.
func (m *modifyRun) Partitions(ps row.Partitions) error { return m.consume(m.exec, ps) }

// ReadDone implements coord.ReadOwner.
func (m *modifyRun) ReadDone(r *Read) {
	x := m.exec
	defer x.engine.rescue(x, x.generation)
	x.took += r.Took
	if r.Err != nil {
		x.fail(r.Err)
		return
	}
	// Continue on a new goroutine. If the read needed a read repair, this callback may be running in the completion of
	// that repair's write, where starting another write is not allowed.
	x.runInBackground(m.writeOrReadOn)
}

// WriteDone implements coord.WriteOwner.
func (m *modifyRun) WriteDone(w *Write) {
	x := m.exec
	defer x.engine.rescue(x, x.generation)
	x.took += w.Took
	x.usage.countWrite(w)
	if w.Err != nil {
		x.fail(w.Err)
		return
	}
	x.req.Result.Kind = ResultVoid
	x.finish()
}

func (m *modifyRun) listCommand(x *execution, p *modifyPlan) error {
	keys, err := p.where.keys(x)
	if err != nil {
		return err
	}
	m.keys = append(m.keys[:0], keys...)
	m.slices, err = p.where.rowSlices(x, m.slices[:0])
	m.command = row.Command{Table: p.table, Now: x.nowSeconds, Keys: m.keys, Filter: row.Filter{Slices: m.slices}}
	f := &m.command.Filter
	f.Statics, f.Regulars = row.NoColumns(p.table)
	for _, col := range p.readsColumns {
		f.Select(col)
	}
	return err
}

// consume keeps the lists that were read for the current item.
func (m *modifyRun) consume(x *execution, ps row.Partitions) error {
	m.resetLists()
	live := row.Visible(ps, &m.command, true, nil)
	for {
		p, err := live.Next()
		if err != nil || p == nil {
			return err
		}
		if err := m.keepLists(p.Key(), p.StaticRow(), schema.Static); err != nil {
			return err
		}
		for {
			u, err := p.Next()
			if err != nil {
				return err
			}
			if u == nil {
				break
			}
			if err := m.keepLists(p.Key(), u.Row, schema.Regular); err != nil {
				return err
			}
		}
	}
}

// resetLists prepares for the lists of the current item, and discards those of an earlier attempt to read them.
func (m *modifyRun) resetLists() {
	for _, cells := range m.lists[m.itemIndex] {
		m.exec.Forget(listBytes(cells))
	}
	if m.lists == nil {
		m.lists = make(map[int]map[listID][]row.Cell)
	}
	m.lists[m.itemIndex] = make(map[listID][]row.Cell)
}

// keepLists copies the lists of a row, which may be nil. Each statement of a batch has its own copies, so the request
// must pay for them.
func (m *modifyRun) keepLists(key row.Key, r *row.Row, kind schema.ColumnKind) error {
	for _, col := range m.items[m.itemIndex].plan.readsColumns {
		if col.Kind != kind {
			continue
		}
		cells := r.CellsOf(col)
		if len(cells) == 0 {
			continue
		}
		size := listBytes(cells)
		if err := m.exec.Retain(size); err != nil {
			m.exec.Forget(size)
			return err
		}
		copied := make([]row.Cell, len(cells))
		for i, c := range cells {
			copied[i] = row.Cell{Path: bytes.Clone(c.Path), Value: bytes.Clone(c.Value)}
		}
		m.lists[m.itemIndex][newListID(col, key, r.Clustering.Order)] = copied
	}
	return nil
}

// currentList returns the elements that a list column of the current row has.
func (m *modifyRun) currentList(col *schema.Column) []row.Cell {
	if m.conditional != nil {
		return m.foundCells(col)
	}
	return m.lists[m.itemIndex][newListID(col, m.key, m.order)]
}

// foundCells returns the cells of a column in the current row, as a conditional statement has read them.
func (m *modifyRun) foundCells(col *schema.Column) []row.Cell {
	if col.Kind == schema.Static {
		return m.conditional.found.Static.CellsOf(col)
	}
	return m.conditional.foundRow(m.order).CellsOf(col)
}

// writeOrReadOn continues after a read. It starts the next read or, if all lists have been read, the write.
func (m *modifyRun) writeOrReadOn() {
	x := m.exec
	if m.itemIndex < len(m.items) && len(m.items[m.itemIndex].plan.readsColumns) > 0 {
		m.itemIndex++
		m.readLists()
		return
	}
	mutation, err := m.build(x)
	if err == nil && m.batch {
		x.engine.batchSizes[m.batchKind].Record(int64(m.builder.Len()))
		err = m.warnBatch(x)
	}
	if err != nil {
		x.fail(err)
		return
	}
	if mutation == nil {
		m.WriteDone(&Write{})
		return
	}
	if err := m.admitMutation(); err != nil {
		x.fail(err)
		return
	}
	m.send(mutation, m)
}

// send passes the builder's mutation to the coordinator.
func (m *modifyRun) send(mutation []byte, done coord.WriteOwner) {
	x := m.exec
	m.targets = m.targets[:0]
	for i := range m.builder.Len() {
		table, key := m.builder.Partition(i)
		m.targets = append(m.targets, Target{Keyspace: table.Keyspace, Table: table.ID,
			Key: row.Key{Prefix: x.engine.opts.Partitioner.Prefix(key), Bytes: key}})
	}
	x.write = Write{Mutation: mutation, State: x.state, Targets: m.targets,
		Consistency: x.req.Params.Consistency, Type: m.kind, Trace: x.req.Trace, Done: done}
	for i := 0; i < len(m.targets) && x.write.Ticket.Client == nil; i++ {
		x.write.Ticket = x.ticket(m.targets[i].Keyspace)
	}
	if m.usesNodeTimestamp {
		x.write.Stamp.Micros = x.timestamp
	}
	x.engine.opts.Coordinator.Write(&x.write)
}

// build evaluates all statements and returns them as one mutation, or nil if there is nothing to write.
func (m *modifyRun) build(x *execution) ([]byte, error) {
	m.builder.Reset()
	m.hiddenErr = nil
	m.sentBytes = len(x.req.Text)
	// A conditional statement builds its mutation in each Paxos round.
	x.usage.Counts.Nulls, x.usage.Counts.Deletes = 0, 0
	for m.itemIndex = range m.items {
		if m.itemIndex == 0 || !m.sharesValues {
			for _, v := range m.items[m.itemIndex].values {
				m.sentBytes += len(v.Bytes)
			}
		}
		if err := m.evaluate(x, m.bind(m.itemIndex)); err != nil {
			return nil, m.firstError(x, err)
		}
	}
	if m.builder.Len() == 0 {
		return nil, nil // IN () names no partition
	}
	return m.encode(x)
}

// encode returns the builder's mutation, unless it breaks a limit.
func (m *modifyRun) encode(x *execution) ([]byte, error) {
	if m.hiddenErr != nil {
		return nil, m.hiddenErr
	}
	m.buf = m.builder.Finish(bufpool.Grow(m.buf[:0], m.builder.InputBytes()))
	// A mutation that is late is not sent, because its client has probably given up, and may have written again.
	if err := x.Step(len(m.buf)); err != nil {
		return nil, err
	}
	if max := x.engine.opts.Limits.MaxMutationBytes; len(m.buf) > max {
		return nil, m.oversized(max)
	}
	if err := m.checkViewKeys(x); err != nil {
		return nil, err
	}
	if err := x.guardDisks(m); err != nil {
		return nil, err
	}
	if err := x.guardWrite(m); err != nil {
		return nil, err
	}
	return m.buf, nil
}

// releaseMutation is called when the request has ended. It recycles a buffer that is too large to keep.
func (m *modifyRun) releaseMutation() {
	if cap(m.buf) <= keptMax {
		checked.Poison(m.buf)
		return
	}
	bufpool.Put(m.buf)
	m.buf = nil
}

// mayHaveBadViewKey reports whether checkViewKeys must decode the mutation.
func (m *modifyRun) mayHaveBadViewKey(s *schema.Schema) bool {
	if !s.HasViews() {
		return false
	}
	for i := range m.builder.Len() {
		t, _ := m.builder.Partition(i)
		for _, v := range s.ViewsOf(t) {
			// A key in a view consists of values of the mutation. The other half is a margin for its length prefixes.
			if slices.ContainsFunc(t.PartitionKey, v.NeedsCanonical) || len(m.buf) >= row.KeySizeMax/2 {
				return true
			}
		}
	}
	return false
}

// checkViewKeys rejects a write that a materialized view could not show, because of its key there. Replicas leave such
// a row out of the view instead, so that rows from before the view can still be repaired.
func (m *modifyRun) checkViewKeys(x *execution) error {
	if !m.mayHaveBadViewKey(x.state.Schema) {
		return nil
	}
	updates, err := row.Updates(m.buf)
	if err != nil {
		return err
	}
	var feed matview.Feed
	for i, update := range updates {
		t, _ := m.builder.Partition(i)
		base := x.state.Schema.Table(t.ID)
		if base == nil || len(x.state.Schema.ViewsOf(base)) == 0 {
			continue
		}
		if err := feed.Reset(update, base, x.state.Schema.ViewsOf(base), x.engine.opts.Partitioner, 0); err != nil {
			return err
		}
		if err := feed.CheckKeys(); err != nil {
			return err
		}
	}
	return nil
}

// firstError returns the error to report when the current statement of a batch has failed with err. Cassandra evaluates
// the partition keys of all statements before anything else. To match it, an invalid key in this or a later statement
// takes precedence over err.
func (m *modifyRun) firstError(x *execution, err error) error {
	for i := m.itemIndex; i < len(m.items) && x.Step(0) == nil; i++ {
		if _, wrong := m.bind(i).where.keys(x); wrong != nil {
			return wrong
		}
	}
	return err
}

// pastNowSecondsMax is how far a write's now_in_seconds may be behind the clock. It is well below meta.PurgeMargin,
// which must also cover the errors of the nodes' clocks.
const pastNowSecondsMax = 600

// checkPastNow refuses a write whose tombstones and expiring cells would seem to precede a repair that has not seen
// them. They could be purged before all replicas have them.
func (ex *execution) checkPastNow(t *schema.Table) error {
	behind := ex.started.Unix() - ex.nowSeconds
	if behind <= pastNowSecondsMax || !ex.state.NeedsRepair(t.Keyspace) {
		return nil
	}
	return helenus.Invalid("Cannot write to %s with a now_in_seconds that is %d seconds ago, because deleted data "+
		"could return. Use a time that is at most %d seconds ago, or a keyspace with a replication factor of 1",
		t.QualifiedName(), behind, pastNowSecondsMax)
}

func (m *modifyRun) evaluate(x *execution, p *modifyPlan) error {
	if err := x.checkPastNow(p.table); err != nil {
		return err
	}

	m.plan, m.now = p, x.nowSeconds
	x.usage.Counts.Deletes += count(p.verb == verbDelete)
	if err := m.evaluateTimes(x, p); err != nil {
		return err
	}

	keys, err := p.where.keys(x)
	if err != nil {
		return err
	}
	if err := x.guardCombinations("partition key", len(keys)); err != nil {
		return err
	}
	if len(keys) > 0 && p.where.listsRows() { // an empty IN writes nothing, not even static columns
		if rows, err := p.where.combinations(x, p.where.prefix); err != nil || len(rows) == 0 {
			return err
		}
	}

	for _, k := range keys {
		if p.checks != nil {
			if err := p.checks.testKey(&m.exec.Meter, p.table.PartitionKey,
				types.SplitKey(nil, k.Bytes, len(p.table.PartitionKey))); err != nil {
				return err
			}
		}
		m.key = k
		m.builder.Begin(p.table, k.Bytes)
		if err := m.partition(x, p); err != nil {
			return err
		}
		if err := m.checkInput(x); err != nil {
			return err
		}
	}
	return nil
}

// evaluateTimes evaluates the statement's timestamp and TTL. The timestamp of a conditional statement is left alone,
// because its Paxos round has already chosen it.
func (m *modifyRun) evaluateTimes(x *execution, p *modifyPlan) error {
	if m.conditional == nil {
		m.timestamp = x.micros()
		for _, e := range []expr.Expr{m.batchTimestamp, p.timestamp} {
			if e == nil {
				continue
			}
			v, err := e.Eval(&x.Env, nil)
			if err != nil {
				return err
			}
			if v.Unset {
				continue
			}
			if len(v.Bytes) != 8 {
				return helenus.Invalid("Invalid null value of timestamp")
			}
			if err := m.setTimestamp(int64(binary.BigEndian.Uint64(v.Bytes))); err != nil {
				return err
			}
		}
		m.usesNodeTimestamp = m.usesNodeTimestamp || (m.timestamp == x.timestamp && !x.req.Params.HasTimestamp &&
			!p.counters)
	}

	m.ttl = p.table.Options.DefaultTTLSeconds
	if p.ttl == nil {
		return m.limitExpiry(x, p, "default ttl")
	}

	v, err := p.ttl.Eval(&x.Env, nil)
	if err != nil {
		return err
	}
	if v.Unset {
		return m.limitExpiry(x, p, "default ttl")
	}
	if err := m.setTTL(expr.Signed(v.Bytes)); err != nil {
		return err
	}
	return m.limitExpiry(x, p, "ttl")
}

// setTimestamp sets a timestamp that the client has chosen.
func (m *modifyRun) setTimestamp(micros int64) error {
	m.timestamp = micros
	if micros == row.NoTimestamp {
		return helenus.Invalid("Out of bound timestamp, must be in [%d, %d]", row.NoTimestamp+1, int64(1<<63-1))
	}
	return m.exec.guardTimestamp(m.plan.table.Name, micros)
}

// setTTL sets a TTL that the client has chosen.
func (m *modifyRun) setTTL(ttl int64) error {
	switch limit := m.exec.engine.opts.Limits.MaxTTLSeconds; {
	case ttl < 0:
		return helenus.Invalid("A TTL must be greater or equal to 0, but was %d", ttl)
	case ttl > limit:
		return helenus.Invalid("ttl is too large. requested (%d) maximum (%d)", ttl, limit)
	}
	m.ttl = int32(ttl)
	return nil
}

// limitExpiry rejects or caps a TTL that would expire later than an SSTable can represent.
func (m *modifyRun) limitExpiry(x *execution, p *modifyPlan, what string) error {
	l := &x.engine.opts.Limits
	if m.ttl <= 0 || p.verb == verbDelete || x.nowSeconds+int64(m.ttl) <= l.MaxExpirySeconds {
		return nil
	}
	text := fmt.Sprintf("Request on table %s with %s of %d seconds exceeds maximum supported expiration date of %s",
		p.table.QualifiedName(),
		what, m.ttl, time.Unix(l.MaxExpirySeconds, 0).UTC().Format("2006-01-02T15:04:05+00:00"))
	if !l.CapsExpiry {
		return helenus.Invalid("%s. In order to avoid this use a lower TTL, change the expiration date overflow "+
			"policy or upgrade to a version "+
			"where this limitation is fixed. See CASSANDRA-14092 and CASSANDRA-14227 for more details.", text)
	}
	if l.WarnsOfExpiry {
		x.warnOnce(text + " and will have its expiration capped to that date. In order to avoid this use a lower TTL.")
	}
	m.ttl = int32(max(l.MaxExpirySeconds-x.nowSeconds, 1))
	return nil
}

// partition applies the statement to the current partition of the builder.
func (m *modifyRun) partition(x *execution, p *modifyPlan) error {
	var rows [][][]byte
	if !p.removesRows && (len(p.rowOperations) > 0 || p.makesRow) {
		var err error // errors in keys are reported before errors in values
		if rows, err = p.where.combinations(x, p.where.prefix); err != nil {
			return err
		}
	}
	if len(p.staticOperations) > 0 {
		m.builder.BeginStatic()
		m.order = nil
		if err := m.applyAll(x, p.staticOperations); err != nil {
			return err
		}
		m.builder.EndRow()
		m.deleteUndeclared()
	}
	if p.removesRows {
		return m.deleteRows(x, p)
	}
	for _, components := range rows {
		if err := m.row(x, p, components); err != nil {
			return err
		}
	}
	return nil
}

func (m *modifyRun) row(x *execution, p *modifyPlan, components [][]byte) error {
	n := 0
	for _, c := range components {
		n += len(c)
	}
	if max := x.engine.opts.Limits.KeyBytesMax; n > max {
		return keyTooLong(n, max)
	}
	if err := p.checks.testKey(&m.exec.Meter, p.table.Clustering, components); err != nil {
		return err
	}

	m.builder.BeginRow(components...)
	addsLastingRow := p.verb != verbDelete && m.ttl == 0 && len(components) > 0
	if addsLastingRow && m.itemIndex == 0 {
		x.usage.noteInsertedRow(p.table, components, x.started.Unix())
	}
	if len(p.readsColumns) > 0 || p.conditional() {
		_, c := row.AppendClustering(nil, p.table, components)
		m.order = c.Order
	}

	if p.makesRow && p.table.Compact == schema.NotCompact {
		l := row.Liveness{Timestamp: m.timestamp, LocalTime: row.NoDeletionTime}
		if m.ttl > 0 {
			l.TTL = m.ttl
			l.LocalTime = m.now + int64(m.ttl)
		}
		m.builder.Liveness(l)
	}

	if err := m.applyAll(x, p.rowOperations); err != nil {
		return err
	}

	m.builder.EndRow()
	return m.checkInput(x)
}

// applyAll applies some operations to the current row.
func (m *modifyRun) applyAll(x *execution, operations []operation) error {
	// A conditional statement has only one row, and must write the same values in each Paxos round.
	x.OnRow = m.conditional == nil
	defer func() { x.OnRow = false }()
	for _, op := range operations {
		if err := op.apply(x, m); err != nil {
			return err
		}
	}
	return x.Steps(len(operations)) // operations with unset values add nothing for checkInput to count
}

// deleteRows deletes whole partitions, rows or ranges of rows.
func (m *modifyRun) deleteRows(x *execution, p *modifyPlan) error {
	w := p.where
	d := row.Deletion{Timestamp: m.timestamp, LocalTime: m.now}
	// A partition or range deletion in a conditional batch gets a timestamp that is one lower, so that the other writes
	// of the same batch survive it, as in Cassandra. Row and cell deletions keep the batch's timestamp, and so delete
	// the batch's other writes to the same rows and cells.
	wide := d
	if m.conditional != nil {
		wide.Timestamp--
	}

	switch {
	case !w.restrictsRows():
		m.builder.DeletePartition(wide)
		return checkWideDeletion(wide)
	case w.prefix == len(w.clustering):
		rows, err := w.combinations(x, w.prefix)
		if err != nil {
			return err
		}
		for _, components := range rows {
			m.builder.BeginRow(components...)
			m.builder.DeleteRow(d)
			m.builder.EndRow()
			if err := m.checkInput(x); err != nil {
				return err
			}
		}
		return nil
	}

	if err := checkWideDeletion(wide); err != nil {
		return err
	}
	spans, err := w.spans(x)
	for _, s := range spans {
		m.builder.DeleteRange(s.start.components, !s.start.after, s.end.components, s.end.after, wide)
	}
	return err
}

// checkWideDeletion refuses a partition or range deletion that could keep its table from being flushed.
func checkWideDeletion(d row.Deletion) error {
	if d.Timestamp < row.WideDeletionTimestampMin {
		return helenus.Invalid("Out of bound timestamp for a partition or range deletion, must be at least %d",
			int64(row.WideDeletionTimestampMin))
	}
	return nil
}

// warnBatch warns of large batches and refuses very large ones, as Cassandra does. A batch
// that changes only one partition may be large.
func (m *modifyRun) warnBatch(x *execution) error {
	if m.kind == helenus.WriteBatch {
		m.warnOfNoGrace(x)
	}
	if m.changesOnePartition() {
		return nil
	}

	l := &x.engine.opts.Limits
	size := len(m.buf)
	if size > l.BatchFailBytes {
		return helenus.Invalid("Batch too large")
	}

	tables := m.tableNames(func(*schema.Table) bool { return true })
	names := "[" + strings.Join(tables, ", ") + "]"
	if size > l.BatchWarnBytes {
		x.warn(fmt.Sprintf("Batch for %s is of size %d, exceeding specified threshold of %d by %d.", names, size,
			l.BatchWarnBytes, size-l.BatchWarnBytes))
	}

	if m.kind == helenus.WriteBatch || m.builder.Len() <= l.UnloggedBatchWarn {
		return nil
	}
	if partitions := m.countKeys(); partitions > l.UnloggedBatchWarn {
		x.warn(fmt.Sprintf("Unlogged batch covering %d partitions detected against %s. "+
			"You should use a logged batch for atomicity, "+
			"or asynchronous writes for performance.", partitions, tableList(tables)))
	}
	return nil
}

// changesOnePartition reports whether all changes have the same keyspace and partition key. The tables may differ,
// because such changes still go to the same replicas, which apply them as one write.
func (m *modifyRun) changesOnePartition() bool {
	for i := 1; i < m.builder.Len(); i++ {
		first, firstKey := m.builder.Partition(0)
		if t, key := m.builder.Partition(i); t.Keyspace != first.Keyspace || !bytes.Equal(key, firstKey) {
			return false
		}
	}
	return true
}

// countKeys returns how many different partition keys the changes have.
func (m *modifyRun) countKeys() int {
	keys := map[string]bool{}
	for i := range m.builder.Len() {
		_, key := m.builder.Partition(i)
		keys[string(key)] = true
	}
	return len(keys)
}

// warnOfNoGrace warns if a logged batch writes to tables with a gc_grace_seconds of 0. Batchlog replay would skip the
// writes to those tables.
func (m *modifyRun) warnOfNoGrace(x *execution) {
	tables := m.tableNames(func(t *schema.Table) bool { return t.Options.GCGraceSeconds == 0 })
	if len(tables) > 0 {
		x.warn("Executing a LOGGED BATCH on " + tableList(tables) + ", configured with a gc_grace_seconds of 0. The " +
			"gc_grace_seconds is used to TTL batchlog entries, so setting gc_grace_seconds too low on tables " +
			"involved in an atomic batch might cause batchlog entries to expire before being replayed.")
	}
}

// tableNames returns the names of those tables of the statements that match, each once.
func (m *modifyRun) tableNames(matches func(*schema.Table) bool) (names []string) {
	seen := make(map[schema.TableID]bool)
	for i := range m.items {
		if t := m.items[i].plan.table; matches(t) && !seen[t.ID] {
			seen[t.ID] = true
			names = append(names, t.QualifiedName())
		}
	}
	return names
}

// tableList formats table names for a warning, as "table [a]" or "tables [a, b]".
func tableList(names []string) string {
	if len(names) == 1 {
		return "table [" + names[0] + "]"
	}
	return "tables [" + strings.Join(names, ", ") + "]"
}
