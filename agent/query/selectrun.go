package query

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"helenus"
	"helenus/agent/coord"
	"helenus/agent/query/expr"
	"helenus/internal/budget"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store/row"
)

// selectRun is a SELECT in progress.
type selectRun struct {
	exec       *execution // the enclosing execution
	plan       *selectPlan
	command    row.Command
	slices     []row.Slice     // buffer for the command's slices
	predicates []row.Predicate // buffer for the command's predicates
	view       expr.Row
	live       row.VisibleRows

	rowsMax      int // the statement's LIMIT minus the rows of earlier pages
	perPartition int
	pageRows     int                 // 0: no paging
	level        helenus.Consistency // consistency level of the read
	resume       pagingState
	heldBytes    int // memory for the values of the WHERE clause, which are needed until the read ends

	// Each call of consume resets the fields below.
	rows        int // rows in this page
	sizeBytes   int // their size
	inPartition int // rows or groups returned from this partition
	group       groupRun
	sorted      []sortedRow
	sortedBytes int
	pageEnd     pagingState // the position after the last row
	hasNextPage bool
	scan        row.Scan
}

// sortedRow is a row that waits to be sorted for ORDER BY over several partitions.
type sortedRow struct {
	order []byte
	cells [][]byte
}

// execute implements statement.
func (p *selectPlan) execute(x *execution) {
	switch {
	case isStatementsView(p.Table): // it waits for other nodes
		x.runInBackground(func() { p.startWithRoleLock(x) })
	case p.costly():
		x.runInBackground(func() { p.start(x) })
	default:
		p.start(x)
	}
}

// startWithRoleLock reads system_views.statements when no other read of the same role is running. Every role may read
// that table, and could otherwise stall the node with thousands of busy goroutines. The read has ended when it returns.
func (p *selectPlan) startWithRoleLock(x *execution) {
	ctx, cancel := context.WithDeadline(context.Background(), x.deadline.End())
	defer cancel()
	if x.engine.statementsLocks.run(ctx, x.req.Session.User, func() { p.start(x) }) != nil {
		x.fail(helenus.Errorf(helenus.CodeOverloaded, "Timed out waiting for this role's other reads of "+
			"system_views.statements. Send fewer of them at once."))
	}
}

func (p *selectPlan) start(x *execution) {
	r := &x.selectRun
	if x.readLevel(p.Table) == helenus.Any { // Cassandra reports this before errors in values
		x.fail(helenus.Invalid("ANY ConsistencyLevel is only supported for writes"))
		return
	}
	if err := r.prepare(x, p); err != nil {
		x.fail(err)
		return
	}
	r.heldBytes = x.ChargedBytes()
	if r.empty() {
		x.read.Tombstones = 0
		r.startResult(x)
		r.finish(x, nil)
		return
	}
	if err := x.admitCommand(accessRead, &r.command); err != nil {
		x.fail(err)
		return
	}
	r.startRead(x)
}

func (r *selectRun) startRead(x *execution) {
	x.read = Read{Command: &r.command, State: x.state, Consistency: r.level, Trace: x.readTrace(), Done: r,
		Abandoned: &x.req.Session.Closed, Memory: x.req.Memory, Scan: &r.scan,
		Ticket: x.ticket(r.command.Table.Keyspace)}
	x.engine.opts.Coordinator.Read(&x.read)
}

func (r *selectRun) prepare(x *execution, p *selectPlan) error {
	x.Group = &r.group.Group
	r.reset(x, p)
	if !x.req.Memory.Cover(p.resultMetadata.sizeBytes) { // even a result without rows has it
		return budget.ErrNoMemory
	}

	var err error
	r.predicates, err = p.bindFilters(x, r.predicates)
	if err != nil {
		return err
	}
	r.command.Predicates = r.predicates
	r.level = x.readLevel(p.Table)

	if err := r.limits(x); err != nil {
		return err
	}
	if err := x.guardPage(p, r.rowsMax); err != nil {
		return err
	}
	if p.nearest != nil {
		if err := p.nearest.begin(x, r); err != nil {
			return err
		}
	}

	f := &r.command.Filter
	f.Reversed = p.reversed
	f.Statics = p.wantStatics
	f.SkipStatic = p.skipsStatic
	f.Regulars = p.wantRegulars
	f.Elements = nil
	if p.collections {
		f.Elements = p.ElementRanges(&x.Env)
	}

	var keys []row.Key
	if p.where.wholeKey() {
		if keys, err = p.where.anyKeys(x); err != nil {
			return err
		}
	}

	r.slices, err = p.where.rowSlices(x, r.slices[:0])
	if err != nil {
		return err
	}
	f.Slices = r.slices
	if p.Table.Compact == schema.Sparse {
		f.Slices = nil // its rows are undeclared Thrift columns, which CQL does not show
	}

	if err := r.tokenRange(x); err != nil {
		return err
	}
	if p.where.wholeKey() && len(r.slices) > 0 {
		if err := x.checkKeys(keys, len(r.plan.where.key)); err != nil {
			return err
		}
		if err := x.guardKeys(p, len(keys)); err != nil {
			return err
		}
		r.keys(x, keys)
	}

	r.limitToOwnPartitions(x)
	pagesSortedRows := p.sortBy > 0 && x.req.Params.PageSize > 0
	if pagesSortedRows && (p.group != nil || !r.empty()) {
		return helenus.Invalid("Cannot page queries with both ORDER BY and a IN restriction on the partition key; " +
			"you must either remove the ORDER BY or the IN and sort client side, or disable paging for this query")
	}

	if err := r.continueFrom(x); err != nil {
		return err
	}
	r.setLimitsForReplicas()
	return nil
}

// reset prepares the selectRun for another statement and keeps its buffers. It resets individual fields because the
// struct is large, and startResult and the read overwrite most of it anyway.
func (r *selectRun) reset(x *execution, p *selectPlan) {
	r.exec, r.plan = x, p
	r.view = expr.Row{
		Of:      &p.Selection,
		Now:     x.nowSeconds,
		Values:  r.view.Values,
		Parts:   r.view.Parts,
		Scratch: r.view.Scratch,
	}
	r.command = row.Command{Table: p.Table, Now: x.nowSeconds, Costly: p.costly() || isStatementsView(p.Table)}
	r.predicates = r.predicates[:0]
	r.pageRows = 0
	r.scan = row.Scan{}
	r.resume = pagingState{}
	r.pageEnd = pagingState{key: r.pageEnd.key, after: r.pageEnd.after}
}

// Partitions implements coord.ReadOwner.
func (r *selectRun) Partitions(ps row.Partitions) error { return r.consume(r.exec, ps) }

// ReadDone implements coord.ReadOwner.
func (r *selectRun) ReadDone(read *Read) {
	defer r.exec.engine.rescue(r.exec, r.exec.generation)
	if read.Err != nil && r.retriesTraceRead(read.Err) {
		return
	}
	if errors.Is(read.Err, coord.ErrSerialReadTooLarge) && r.canEndPageEarly() {
		r.hasNextPage, read.Err = true, nil
	}
	r.traceLocalRead()
	r.exec.took = read.Took
	if r.exec.viewer == "" { // otherwise the counts would include other roles' rows; see readTrace
		r.exec.countRead(read, &r.scan)
		r.exec.usage.Counts.Indexed = count(r.plan.where.isIndexed())
	}
	r.finish(r.exec, read.Err)
}

// canEndPageEarly reports whether the rows so far form a page, after which the next one can continue.
func (r *selectRun) canEndPageEarly() bool {
	p := r.plan
	return r.pageRows > 0 && r.rows > 0 && p.group == nil && p.nearest == nil && p.sortBy == 0
}

// empty reports whether the statement cannot match any row.
func (r *selectRun) empty() bool {
	return r.rowsMax == 0 || (r.plan.where.wholeKey() && len(r.command.Keys) == 0) || len(r.slices) == 0
}

// setLimitsForReplicas tells the replicas how many rows are needed, if that is known.
func (r *selectRun) setLimitsForReplicas() {
	if r.exec.viewer != "" { // they cannot tell which rows count; see limitToOwnPartitions
		return
	}
	l := &r.command.Limits
	// With GROUP BY, PER PARTITION LIMIT counts groups. Applied to rows, it would cut off the input of the aggregates.
	if r.perPartition < math.MaxInt32 && (r.plan.group == nil || r.plan.distinct) {
		l.PerPartition = r.perPartition
	}
	// These statements combine, reorder or drop rows after reading them. A limit on the rows that are read would leave
	// out some that belong in the result.
	if r.plan.group != nil || r.plan.sortBy > 0 || r.plan.nearest != nil {
		return
	}
	rows := r.rowsMax
	if r.pageRows > 0 {
		rows = min(rows, r.pageRows)
	}
	if l.PerPartition > 0 && rows < math.MaxInt32 {
		// This page may resume in the middle of a partition. Replicas do not know how many of its rows earlier pages
		// have returned, so they may send that many rows too many for PER PARTITION LIMIT. Those rows are discarded, so
		// raise the limit to make up for them.
		rows += min(r.resume.inPartition, l.PerPartition)
	}
	if rows < math.MaxInt32 {
		l.Rows = rows
	}
}

// keys sets the partitions to read, leaving out keys that a token restriction excludes.
func (r *selectRun) keys(x *execution, keys []row.Key) {
	if r.plan.where.token != nil {
		p, c := x.engine.opts.Partitioner, &r.command
		keys = slices.DeleteFunc(keys, func(k row.Key) bool {
			return !c.Start.AfterStart(k, p) || !c.End.BeforeEnd(k, p)
		})
		c.Start, c.End = row.Bound{}, row.Bound{}
	}
	r.command.Keys = keys
}

func (r *selectRun) limits(x *execution) error {
	r.rowsMax, r.perPartition = math.MaxInt, math.MaxInt
	for _, l := range []struct {
		e  expr.Expr
		to *int
	}{{r.plan.limit, &r.rowsMax}, {r.plan.perPartition, &r.perPartition}} {
		if l.e == nil {
			continue
		}
		v, err := l.e.Eval(&x.Env, nil)
		if err != nil {
			return err
		}
		if v.Unset {
			continue
		}

		switch len(v.Bytes) {
		case 4:
		case 0:
			return helenus.Invalid("Invalid null value of limit")
		default:
			return helenus.Invalid("Expected 4 or 0 byte int (%d)", len(v.Bytes))
		}
		n := int(int32(binary.BigEndian.Uint32(v.Bytes)))
		if n <= 0 {
			return helenus.Invalid("LIMIT must be strictly positive")
		}
		*l.to = n
	}

	if r.plan.group != nil && r.plan.group.all {
		r.rowsMax = math.MaxInt // LIMIT applies to the single aggregated row
	} else if x.req.Params.PageSize > 0 {
		r.pageRows = x.req.Params.PageSize
	}
	if r.plan.distinct {
		r.perPartition = 1
	}

	// Each partition is read in the order by which the rows are sorted, so only its first rows can be within the LIMIT.
	if r.plan.sortBy > 0 && r.plan.group == nil {
		r.perPartition = min(r.perPartition, r.rowsMax)
	}
	return nil
}

// tokenRange sets the range of tokens to read.
func (r *selectRun) tokenRange(x *execution) error {
	c := &r.command
	c.Start, c.End = row.Bound{Open: true}, row.Bound{Open: true}
	t := r.plan.where.token
	if t == nil {
		return nil
	}

	for _, side := range []struct {
		e  *sliceEnd
		to *row.Bound
	}{{t.lower, &c.Start}, {t.upper, &c.End}} {
		if side.e == nil {
			continue
		}
		v, err := side.e.value.Eval(&x.Env, nil)
		if err != nil {
			return err
		}
		if v.Bytes == nil {
			return helenus.Invalid("Invalid null token value")
		}

		tok, err := x.engine.opts.Partitioner.FromValue(v.Bytes)
		if err != nil {
			return helenus.Invalid("%s", err.Error())
		}
		// An upper bound at the minimum token means no bound: (x, MIN] is the tail of the ring.
		if side.to == &c.End && tok == x.engine.opts.Partitioner.Min() {
			continue
		}
		*side.to = row.TokenBound(tok, side.e.inclusive)
	}
	return nil
}

// continueFrom limits the command to what follows the paging state.
func (r *selectRun) continueFrom(x *execution) error {
	if len(x.req.Params.PagingState) == 0 {
		return nil
	}
	if err := x.decodePagingState(&r.resume, r.plan.Table); err != nil {
		return err
	}

	s := &r.resume
	r.rowsMax = min(r.rowsMax, s.remaining)
	at := row.Key{Prefix: x.engine.opts.Partitioner.Prefix(s.key), Bytes: s.key}
	c := &r.command

	if c.Keys != nil {
		i := slices.IndexFunc(c.Keys, func(k row.Key) bool { return bytes.Equal(k.Bytes, s.key) })
		if i < 0 {
			return helenus.Invalid("Invalid value for the paging state")
		}
		if s.partitionDone {
			i++
		}
		// The keys of earlier pages are dropped. That also puts an unfinished partition first, which is the only place
		// where After applies.
		c.Keys = c.Keys[i:]
	} else {
		// The range resumes at the key and not at its token, which other partitions may share. An unfinished partition
		// is included, or its remaining rows would be skipped.
		c.Start = row.Bound{Key: at, HasKey: true, Inclusive: !s.partitionDone}
	}

	if !s.partitionDone {
		c.After = s.after
	}
	return nil
}

// startResult begins the result, discarding any rows that an earlier attempt wrote.
func (r *selectRun) startResult(x *execution) {
	x.req.Out.Begin(r.plan.resultMetadata, x.req.Params.SkipMetadata, x.metadataChanged)
	r.rows = 0
	r.inPartition = 0
	r.hasNextPage = false
	r.sorted = nil
	r.sortedBytes = 0
	r.group, r.sizeBytes = groupRun{}, 0
}

// consume reads partitions and writes their rows until the page is full.
func (r *selectRun) consume(x *execution, ps row.Partitions) error {
	// The coordinator may call consume again from the first partition. The rows of the previous attempt would otherwise
	// be returned, or aggregated, twice.
	r.startResult(x)
	x.read.Slow = false // the rows that have arrived meanwhile take no more time
	if r.command.Cancel != nil {
		x.Cancel = r.command.Cancel
	}

	_, fail := x.engine.opts.Tombstones()
	pastGrace := x.state.PurgePolicy(r.command.Table).PastGraceBefore(r.command.Now)
	r.scan = row.Scan{TombstonesMax: fail, PastGraceBefore: pastGrace, Horizon: r}
	ps, command := r.ownRows(ps)
	r.live.Reset(ps, command, r.plan.staticRow, &r.scan)

	for !r.isFull() {
		p, err := r.live.Next()
		if err != nil {
			return err
		}
		if p == nil {
			break
		}

		r.inPartition, r.group.over = 0, false
		// The rows that earlier pages returned from this partition count too. Otherwise PER PARTITION LIMIT would start
		// over on every page.
		if r.command.Continues(p.Key()) {
			r.inPartition = r.resume.inPartition
		}
		if err := r.partition(x, p); err != nil {
			return err
		}
	}
	return nil
}

// GCBefore implements row.Horizon.
func (r *selectRun) GCBefore() token.Times {
	return r.exec.state.PurgePolicy(r.command.Table).Horizon(r.command.Now)
}

// isFull reports whether the page must end. It is called before each further row.
func (r *selectRun) isFull() bool { return r.hasNextPage || r.rows >= r.rowsMax }

func (r *selectRun) partition(x *execution, p row.Partition) error {
	v := &r.view
	v.Key, v.Static = p.Key(), p.StaticRow()
	for n := 0; ; n++ {
		u, err := p.Next()
		if err != nil {
			return err
		}
		if u == nil {
			// A resumed partition has returned rows on an earlier page, so its static row must not become a row of its
			// own.
			if n == 0 && v.Static != nil && r.plan.staticRow && !r.command.Continues(v.Key) {
				v.Row = nil
				return r.takeRow(x)
			}
			return nil
		}
		if u.Row == nil {
			continue
		}
		atPartitionLimit := r.inPartition >= r.perPartition && r.plan.group == nil
		hasDistinctRow := r.plan.distinct && n > 0
		if atPartitionLimit || hasDistinctRow {
			return nil
		}
		v.Row = u.Row
		if err := r.takeRow(x); err != nil || r.isFull() || r.group.over {
			return err
		}
	}
}

// takeRow handles the current row.
func (r *selectRun) takeRow(x *execution) error {
	// Check for cancellation on every row if the statement calls user-defined functions, because one call can take as
	// long as reading many rows.
	if c := &r.command; c.Costly && c.Cancel != nil {
		if err := c.Cancel.Canceled(); err != nil {
			return err
		}
	}

	x.Release(r.heldBytes)
	x.ResultBytes = r.sizeBytes + r.sortedBytes
	v := &r.view
	if r.plan.collections {
		if err := r.coverCollections(); err != nil {
			return err
		}
	}
	v.Load()

	if r.plan.group != nil {
		return r.addToGroup(x)
	}
	if r.plan.nearest != nil {
		return r.keepIfNear(x)
	}
	if r.plan.sortBy > 0 {
		r.inPartition++
		var order []byte
		if v.Row != nil {
			order = r.orderOf(nil, r.plan.sortBy)
		}
		return r.keepForSorting(x, order)
	}

	r.rows++
	r.inPartition++
	if err := r.writeRow(x); err != nil {
		return err
	}
	if r.pageRows > 0 {
		r.notePagePosition()
		r.hasNextPage = r.pageFull(x) && r.mayHaveMore()
		return nil
	}
	return x.checkResultSize(r.sizeBytes)
}

// coverCollections claims the memory for two copies of the current row: Load assembles its collections from their
// elements, and the result has them again.
func (r *selectRun) coverCollections() error {
	size := 0
	for _, of := range [...]*row.Row{r.view.Static, r.view.Row} {
		if of != nil {
			size += of.Size()
		}
	}
	return r.command.CoverRow(r.sizeBytes, 2*size)
}

// shortPageBytes is the size below which a page does not end for lack of memory.
const shortPageBytes = 32 << 10

// mayHaveMore reports whether rows may follow the page that ends here. As in Cassandra, it does not look ahead: clients
// expect a paging state with a full page, and finding the next match may take long.
func (r *selectRun) mayHaveMore() bool {
	if r.rows >= r.rowsMax {
		return false
	}
	keys := r.command.Keys
	return len(keys) == 0 || !r.pageEnd.partitionDone || !bytes.Equal(keys[len(keys)-1].Bytes, r.pageEnd.key)
}

// pageFull reports whether the page cannot take another row. That includes a lack of time, and of memory for a row of
// average size.
func (r *selectRun) pageFull(x *execution) bool {
	switch {
	case r.pageRows <= 0:
		return false
	case r.rows >= r.pageRows, r.sizeBytes > x.engine.opts.Limits.PageBytesMax, r.rows > 0 && x.read.Slow:
		return true
	}
	return r.sizeBytes > shortPageBytes && !r.command.Memory.Cover(r.sizeBytes+r.sizeBytes/r.rows)
}

// reasonReadSize is the protocol's failure reason for a read that exceeds a size threshold.
const reasonReadSize = 4

// checkPageSize applies the coordinator_read_size thresholds to a complete page, with Cassandra's messages. System
// tables are exempt, because drivers cannot connect without reading them.
func (ex *execution) checkPageSize(t *schema.Table, sizeBytes int) error {
	l := &ex.engine.opts.Limits
	exceeds := func(limit int) bool {
		return limit > 0 && sizeBytes > limit && !meta.IsSystemKeyspace(t.Keyspace)
	}
	text := func(kind string, limit int) string {
		return fmt.Sprintf("Read on table %s has exceeded the size %s threshold of %d bytes with %s",
			t.QualifiedName(), kind, limit, shortenedName(ex.engine.textOf(ex.req)))
	}
	switch {
	case exceeds(l.PageFailBytes):
		return &helenus.Error{Code: helenus.CodeReadFailure, Consistency: ex.req.Params.Consistency, Required: 1,
			Message: text("failure", l.PageFailBytes), Failures: []helenus.Failure{{Reason: reasonReadSize}}}
	case exceeds(l.PageWarnBytes):
		ex.warn(text("warning", l.PageWarnBytes))
	}
	return nil
}

// checkResultSize limits the size of an unpaged result.
func (ex *execution) checkResultSize(sizeBytes int) error {
	if max := ex.engine.opts.Limits.UnpagedBytesMax; sizeBytes > max {
		return helenus.Invalid("The result is larger than the limit of %d bytes for an unpaged query; set a page "+
			"size or a LIMIT", max)
	}
	return nil
}

func (r *selectRun) writeRow(x *execution) error {
	size := 0
	for _, out := range r.plan.outputs {
		v, err := out.Eval(&x.Env, &r.view)
		if err != nil {
			return err
		}
		size += len(v.Bytes)
		if err := x.Reserve(size); err != nil {
			return err
		}
		x.req.Out.Cell(v.Bytes)
	}
	x.req.Out.EndRow()
	r.sizeBytes = x.req.Out.SizeBytes()
	if !r.command.Memory.Cover(r.sizeBytes) {
		return budget.ErrNoMemory
	}
	return nil
}

// notePagePosition notes where the next page would continue.
func (r *selectRun) notePagePosition() {
	s := &r.pageEnd
	// The key and the clustering are copied, because the paging state is encoded after the iterators have reused their
	// buffers.
	s.key = append(s.key[:0], r.view.Key.Bytes...)
	s.after = s.after[:0]
	s.inPartition = r.inPartition
	// A static row, or the row of a table without clustering columns, has no position after which to resume. The next
	// page must start after its partition, or it could return the row again.
	s.partitionDone = r.view.Row == nil || len(r.plan.Table.Clustering) == 0 || r.inPartition >= r.perPartition
	if r.view.Row != nil {
		s.after = append(s.after, r.view.Row.Clustering.Order...)
	}
}

// cellOverheadBytes is the memory per cell beyond its value: its length prefix in the result, and its slice header
// while it is buffered.
const cellOverheadBytes = 4 + 24

// keepForSorting stores a row that must be sorted.
func (r *selectRun) keepForSorting(x *execution, order []byte) error {
	kept := sortedRow{order: order}
	for _, out := range r.plan.outputs {
		v, err := out.Eval(&x.Env, &r.view)
		if err != nil {
			return err
		}
		r.sortedBytes += cellOverheadBytes + len(v.Bytes)
		if err := x.checkResultSize(r.sortedBytes); err != nil {
			return err
		}
		kept.cells = append(kept.cells, bytes.Clone(v.Bytes))
	}
	r.sorted = append(r.sorted, kept)
	if !r.command.Memory.Cover(r.sortedBytes) {
		return budget.ErrNoMemory
	}
	return nil
}

// finish ends the request after the last partition.
func (r *selectRun) finish(x *execution, err error) {
	r.command.Memory = nil // The read has ended and cannot start again, so the last group must not ask for memory.
	if err == nil && r.plan.group != nil {
		x.Memory = nil
		x.Cancel = &x.deadline
		x.deadline = x.engine.newDeadline()
		err = r.endGroups(x)
	}
	if err != nil {
		x.fail(err)
		return
	}

	x.warnOfTombstones(&r.scan)
	r.writeSorted(x)
	if err := x.checkPageSize(r.plan.Table, x.req.Out.SizeBytes()); err != nil {
		x.fail(err)
		return
	}

	var state []byte
	if r.hasNextPage {
		r.pageEnd.remaining = math.MaxInt32
		if r.rowsMax != math.MaxInt {
			// The next page may go to another node, which learns only from the paging state how much of LIMIT is left.
			r.pageEnd.remaining = r.rowsMax - r.rows
		}
		if state, err = x.encodePagingState(&r.pageEnd, r.plan.Table); err != nil {
			x.fail(err)
			return
		}
	}

	x.usage.Counts.Bytes = int64(x.req.Out.SizeBytes())
	x.usage.Counts.Rows = int64(r.rows)
	if len(r.sorted) > 0 {
		x.usage.Counts.Rows = int64(min(len(r.sorted), r.rowsMax))
	}

	x.req.Out.End(state)
	x.req.Result.Kind = ResultRows
	x.finish()
}

func (ex *execution) warnOfTombstones(scan *row.Scan) {
	if dead := max(scan.WithinGrace(), ex.read.Tombstones); dead > 0 {
		if warn, _ := ex.engine.opts.Tombstones(); dead > warn {
			ex.warn(fmt.Sprintf("Read %d live rows and %d tombstone cells for query %s (see tombstone_warn_threshold)",
				scan.Rows, dead, shortenedName(ex.engine.textOf(ex.req))))
		}
	}
}

func (r *selectRun) sortKept() {
	slices.SortStableFunc(r.sorted, func(a, b sortedRow) int {
		if r.plan.reversed {
			a, b = b, a
		}
		return bytes.Compare(a.order, b.order)
	})
}

func (r *selectRun) writeSorted(x *execution) {
	r.sortKept()
	for i, s := range r.sorted {
		if i >= r.rowsMax {
			break
		}
		for _, c := range s.cells {
			x.req.Out.Cell(c)
		}
		x.req.Out.EndRow()
	}
}
