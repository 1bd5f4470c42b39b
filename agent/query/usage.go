package query

import (
	"encoding/binary"
	"errors"
	"math/bits"
	"slices"
	"time"

	"helenus"
	"helenus/agent/query/stats"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store/row"
)

// usage is what a request adds to the statement statistics.
type usage struct {
	stats.Call
	identity          // zero if the request is not counted
	text     []byte   // the normalized text, unless prepared is set
	prepared string   // the normalized text of a prepared statement
	items    []uint64 // the IDs of the different statements of a BATCH frame
	// firstRow is the first row of the mutation, if an INSERT or UPDATE has written it without a TTL. Its Bytes are not set.
	firstRow stats.AddedRow
}

// identity is what the statistics know of a statement, apart from its text.
type identity struct {
	id    uint64
	kind  report.StatementKind
	table *schema.Table // may be nil
}

// invalidText stands for all statements that cannot be compiled. Any of their words may be a value.
const invalidText = "(invalid statement)"

// batchItemsMax is the number of different statements by which BATCH frames are distinguished.
const batchItemsMax = 32

func (u *usage) reset() {
	u.Call = stats.Call{}
	u.identity = identity{}
	u.text = u.text[:0]
	u.prepared = ""
	u.items = u.items[:0]
	u.firstRow = stats.AddedRow{}
	if cap(u.text) > keptMax {
		u.text = nil
	}
}

// identify returns the identity of a statement with the given normalized text.
func identify(text []byte, kind report.StatementKind, t *schema.Table) identity {
	id, _ := token.Murmur3(text)
	if t != nil { // the text need not name the keyspace
		keyspace, _ := token.Murmur3([]byte(t.Keyspace))
		id += bits.RotateLeft64(keyspace, 1)
	}
	return identity{id, kind, t}
}

// statementKind returns the kind of a statement and its table, which is nil if it has none.
func statementKind(s statement) (report.StatementKind, *schema.Table) {
	switch s := s.(type) {
	case *selectPlan:
		if s.where.wholeKey() {
			return report.ReadStatement, s.Table
		}
		return report.ScanStatement, s.Table
	case *modifyPlan:
		return s.verb.kind(), s.table
	case *batchPlan:
		if len(s.items) > 0 {
			return report.BatchStatement, s.items[0].plan.table
		}
	}
	return report.OtherStatement, nil
}

func (v verb) kind() report.StatementKind {
	switch v {
	case verbInsert:
		return report.InsertStatement
	case verbDelete:
		return report.DeleteStatement
	}
	return report.UpdateStatement
}

// setText makes a compiled statement the subject of the request.
func (u *usage) setText(s statement, text string) {
	u.text = parse.AppendNormalized(u.text[:0], text)
	kind, table := statementKind(s)
	u.identity = identify(u.text, kind, table)
	u.Counts.Parsed = 1
}

func (u *usage) setPrepared(p *Prepared) {
	u.identity = p.identity
	u.prepared = p.normalized
}

func (u *usage) setInvalid() {
	u.text = append(u.text[:0], invalidText...)
	u.prepared = ""
	u.identity = identify(u.text, report.OtherStatement, nil)
}

// setCells makes a Thrift call the subject of the request.
func (u *usage) setCells(call string, c *Cells) {
	kind := report.OtherStatement
	switch {
	case len(c.Updates) > 0:
		kind = report.UpdateStatement
	case c.Command != nil && c.Command.Keys != nil:
		kind = report.ReadStatement
	case c.Command != nil:
		kind = report.ScanStatement
	}
	u.text = append(u.text[:0], "Thrift "...)
	u.text = append(u.text, call...)
	table := c.firstTable()
	if table != nil {
		u.text = append(u.text, ' ')
		u.text = append(u.text, table.Name...)
	}
	u.identity = identify(u.text, kind, table)
}

// beginBatch makes a BATCH frame the subject of the request. Its ID depends on the set of its statements, and not on
// their order or number.
func (u *usage) beginBatch(kind BatchKind) {
	u.text = append(u.text[:0], [...]string{"BATCH", "UNLOGGED BATCH", "COUNTER BATCH"}[kind]...)
	u.identity = identify(u.text, report.BatchStatement, nil)
}

// addPreparedItem adds a statement to a BATCH frame.
func (u *usage) addPreparedItem(p *Prepared) {
	if u.isNewItem(p.identity) {
		u.text = append(u.text, ' ')
		u.text = append(u.text, p.normalized...)
		u.text = append(u.text, ';')
	}
}

// addTextItem adds an unprepared statement to a BATCH frame.
func (u *usage) addTextItem(s statement, text string) {
	u.Counts.Parsed = 1
	before := len(u.text)
	u.text = parse.AppendNormalized(append(u.text, ' '), text)
	kind, table := statementKind(s)
	if u.isNewItem(identify(u.text[before+1:], kind, table)) {
		u.text = append(u.text, ';')
	} else {
		u.text = u.text[:before]
	}
}

// isNewItem adds a statement to the identity of a BATCH frame, and reports whether that has changed.
func (u *usage) isNewItem(item identity) bool {
	if len(u.items) == batchItemsMax || slices.Contains(u.items, item.id) {
		return false
	}
	u.items = append(u.items, item.id)
	u.id += item.id
	// The table must not depend on the order either.
	if item.id == slices.Min(u.items) {
		u.table = item.table
	}
	return true
}

// countRead counts a finished read, also if it has failed.
func (ex *execution) countRead(read *Read, scan *row.Scan) {
	c := &ex.usage.Counts
	c.Filtered = int64(scan.Filtered + read.Scanned.Filtered)
	c.Scanned = int64(scan.Matched) + c.Filtered
	c.Tombstones = int64(max(scan.Tombstones, read.Tombstones, read.Scanned.Tombstones))
	if exceedsTombstoneLimit(read.Err) { // a replica that fails sends no counts
		_, limit := ex.engine.opts.Tombstones()
		c.Tombstones = max(c.Tombstones, int64(limit))
	}
	c.Partitions = int64(scan.Partitions)
	if keys := read.Command.Keys; keys != nil {
		c.Partitions = int64(len(keys))
	}
	c.Remote = count(read.Remote && c.Partitions == 1)
	c.AtOne = count(isOneReplica(read.Consistency))
}

func exceedsTombstoneLimit(err error) bool {
	codedErr, ok := errors.AsType[*helenus.Error](err)
	return ok && codedErr.ExceedsTombstoneLimit()
}

// countWrite counts a finished write, also if it has failed.
func (u *usage) countWrite(w *Write) {
	c := &u.Counts
	c.Bytes += int64(len(w.Mutation))
	c.Partitions += int64(len(w.Targets))
	c.Remote = count(w.Remote && len(w.Targets) == 1)
	c.AtOne = count(len(w.Targets) > 0 && isOneReplica(w.Consistency))
	if w.Err == nil && u.firstRow.Seconds != 0 && len(w.Targets) > 0 {
		u.Added = u.firstRow
		u.Added.Partition ^= w.Targets[0].Key.Prefix
		u.Added.Bytes = int64(len(w.Mutation) / len(w.Targets))
	}
}

// countConditional counts a finished lightweight transaction.
func (u *usage) countConditional(c *CAS) {
	u.Counts.Partitions = 1
	u.Counts.Contended = count(c.Contended)
}

// noteInsertedRow notes the first row of a mutation, so that the statistics can detect whether its partition keeps growing.
func (u *usage) noteInsertedRow(t *schema.Table, clustering [][]byte, nowSeconds int64) {
	var hash uint64
	for _, component := range clustering {
		h, _ := token.Murmur3(component)
		hash = bits.RotateLeft64(hash, 1) ^ h
	}
	u.firstRow = stats.AddedRow{Partition: binary.LittleEndian.Uint64(t.ID[:]), Clustering: hash, Seconds: nowSeconds}
}

func isOneReplica(level helenus.Consistency) bool {
	return level == helenus.Any || level == helenus.One || level == helenus.LocalOne
}

func count(happened bool) int64 { return int64(boolIndex(happened)) }

// recordUsage adds the request to the statistics. It must run before the owner is notified, and must not panic, because
// the client is still waiting for its response.
func (ex *execution) recordUsage() {
	registry, u := ex.engine.opts.Statements, &ex.usage
	result := &ex.req.Result
	// The driver prepares the statement and repeats the request, so the application sees neither a call nor an error.
	isRepeated := result.Err != nil && result.Err.Code == helenus.CodeUnprepared
	if registry == nil || u.kind == "" || isRepeated {
		return
	}
	defer ex.engine.opts.Panics.Contain("statement statistics")

	entry := ex.engine.entryOf(u, ex.req.Session, ex.state)
	if result.Kind == ResultPrepared {
		entry.Count(&u.Counts)
		return
	}

	// Using the coordinator's measurement avoids reading the clock, but that measurement leaves out parsing.
	u.Took = ex.took
	if u.Took == 0 || u.Counts.Parsed > 0 {
		u.Took = ex.engine.opts.Now().Sub(ex.started)
	}
	u.Client = ex.req.Session.Client
	u.Counts.Errors = count(result.Kind == ResultError)
	u.Outcome = stats.OutcomeOf(result.Err, ex.timeOnNode())
	entry.Record(&u.Call)
}

// timeOnNode returns the time since the request has reached the node, which includes its wait in the socket.
func (ex *execution) timeOnNode() time.Duration {
	if t := &ex.req.Ticket; !t.Arrived.IsZero() {
		return max(ex.took, time.Since(t.Arrived)) + t.Throttled
	}
	return ex.took
}

// entryOf returns the statistics of a statement for the role of a session.
func (e *Engine) entryOf(u *usage, s *Session, state *meta.State) *stats.Entry {
	role := new(stats.Role)
	if e.opts.Auth != nil {
		role = &e.access(s, state).role
	}
	if entry := e.opts.Statements.Find(u.id, role); entry != nil {
		return entry
	}
	return e.opts.Statements.Add(u.statement(), role)
}

// unparsedID is the statement ID of the requests that CountFailure cannot tell apart.
const unparsedID = 0

// CountFailure counts a request that has failed outside of its execution, as when load shedding rejects it. id is that
// of its prepared statement, and may be nil or unknown. It takes no lock and allocates nothing, except the first time.
func (e *Engine) CountFailure(s *Session, id []byte, outcome stats.Outcome) {
	if e.opts.Statements == nil {
		return
	}
	u := usage{identity: identity{id: unparsedID, kind: report.OtherStatement}}
	if p := e.prepared.get(id); p != nil {
		u.setPrepared(p)
	}
	e.entryOf(&u, s, e.opts.Metadata.State()).CountOutcome(outcome)
}

func (u *usage) statement() stats.Statement {
	s := stats.Statement{ID: u.id, Kind: u.kind, Text: u.prepared}
	if s.Text == "" {
		s.Text = string(u.text)
	}
	if u.table != nil {
		s.Keyspace, s.Table = u.table.Keyspace, u.table.Name
	}
	return s
}

// isStatementsView reports whether a table is system_views.statements, whose partition key is a role.
func isStatementsView(t *schema.Table) bool {
	return t.Virtual && t.Name == "statements" && t.Keyspace == "system_views"
}
