package ops

import (
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/stress"
	"helenus/stress/gen"
	"helenus/stress/profile"
)

// queryKind runs a query from a profile. A lightweight transaction such as UPDATE ... IF column = ? gets special
// handling, because a generated value would rarely match. The operation first reads the column and then binds its
// current value, so the condition holds unless another write intervenes.
type queryKind struct {
	load     *Load
	table    *Table
	query    profile.Query
	verify   bool
	text     statement
	reads    *statement // reads the columns in the conditions; nil if there are none
	indexes  []int
	keysOnly bool // all bind markers are for columns of the primary key
	writes   bool
	// ifNotExists is set for INSERT ... IF NOT EXISTS.
	ifNotExists bool
	// conditionColumns says, for each bind marker, which result column of reads supplies its value. It is -1 for a
	// marker that gets a generated value.
	conditionColumns []int
}

// Query adds a query from a profile. With verify, its results are checked against what inserts write.
func (l *Load) Query(name string, weight float64, t *Table, q profile.Query, verify bool) error {
	text := strings.TrimRight(strings.TrimSpace(q.CQL), "; \n")
	k := &queryKind{
		load:   l,
		table:  t,
		query:  q,
		verify: verify,
		text:   statement{keyspace: t.Schema.Keyspace, text: text},
	}
	if _, err := t.Generator(); err != nil {
		return err
	}
	if err := k.conditional(text); err != nil {
		return withLocation(q.Where, name, err)
	}
	l.add(name, q.Where, weight, k)
	return nil
}

// conditional classifies the statement, and sets up the preliminary read if it has conditions with bind markers.
func (k *queryKind) conditional(text string) error {
	parsed, err := parse.Parse(text)
	if err != nil {
		return nil //nolint:nilerr // let the node report the error
	}

	_, selects := parsed.(*parse.Select)
	k.writes = !selects
	if insert, ok := parsed.(*parse.Insert); ok {
		k.ifNotExists = insert.IfNotExists
	}
	update, ok := parsed.(*parse.Update)
	if !ok {
		return nil
	}

	var columns []string
	k.conditionColumns = make([]int, len(update.Markers()))
	for i := range k.conditionColumns {
		k.conditionColumns[i] = -1
	}
	for _, c := range update.Conditions {
		m, ok := c.Value.(*parse.BindMarker)
		if !ok || c.Key != nil || c.Field != "" {
			continue
		}
		k.conditionColumns[m.Index] = len(columns)
		columns = append(columns, types.QuoteName(c.Column))
	}

	if len(columns) == 0 {
		k.conditionColumns = nil
		return nil
	}
	if !k.query.SameRow {
		return fmt.Errorf("a condition with bind markers needs fields: samerow")
	}

	s := k.table.Schema
	var where []string
	for _, c := range slices.Concat(s.Keys, s.Clusterings) {
		where = append(where, types.QuoteName(c.Name)+" = ?")
	}
	k.reads = &statement{text: fmt.Sprintf("SELECT %s FROM %s WHERE %s", strings.Join(columns, ", "), s.FullName(),
		strings.Join(where, " AND "))}
	return nil
}

func (k *queryKind) statements() []*statement {
	if k.reads != nil {
		return []*statement{&k.text, k.reads}
	}
	return []*statement{&k.text}
}

func (k *queryKind) afterPrepare() (err error) {
	rows := k.table.mustGenerator()
	k.indexes, err = markers(k.text.known.Load().Params, rows)
	keys := len(rows.Keys) + len(rows.Clusterings)
	k.keysOnly = !slices.ContainsFunc(k.indexes, func(at int) bool { return at >= keys })
	return err
}

type queryAction struct {
	*queryKind
	op      *operation
	rows    *gen.Table
	check   *checker
	buf     valueBuffer
	values  []proto.Value
	request *proto.Request
	read    *proto.Request
	reading bool
	row     int
	cells   [][]byte
	found   [][]byte
}

func (k *queryKind) newAction(o *operation) action {
	a := &queryAction{
		queryKind: k,
		op:        o,
		rows:      k.table.mustGenerator(),
		request:   k.text.request(&k.load.opt, k.query.Level, k.query.Serial),
	}
	if columns := k.text.known.Load().Columns(); k.verify && len(columns) > 0 {
		a.check = newChecker(k.table.mustGenerator(), columns, isStatic(k.table.Schema), !k.table.writesEverything())
	}
	if k.reads != nil {
		serial := helenus.Serial
		a.read = k.reads.request(&k.load.opt, &serial, nil)
	}
	return a
}

func isStatic(s *profile.Schema) func(string) bool {
	return func(name string) bool {
		for _, c := range s.Values {
			if c.Name == name {
				return c.Static
			}
		}
		return false
	}
}

// choose selects a partition to read, and returns its seed and number of written rows. ok is false if there is none.
func (o *operation) choose(rows *gen.Table, draw *streams) (seed int64, count int, ok bool) {
	if o.load.opt.Script != nil {
		return o.step.Seed, rows.Partition(o.step.Seed), true
	}
	if o.load.take(1) == 0 {
		return 0, 0, false
	}
	v, ok, notYet := o.load.seeds.read(draw)
	o.nothingWritten = notYet
	if !ok || notYet {
		o.load.giveBack(1)
		return 0, 0, false
	}
	count = o.load.seeds.rowsOf(v.seed, rows.Partition(v.seed))
	return v.seed, count, true
}

func (a *queryAction) begin() *proto.Request {
	seed, count, ok := a.op.choose(a.rows, a.op.streamsFor(a.ifNotExists))
	if !ok {
		return nil
	}
	if a.check != nil {
		a.check.rows.Partition(seed)
	}
	a.row = a.op.step.Row
	if a.load.opt.Script == nil {
		a.row = a.op.random.IntN(count)
	}
	a.generate(a.row)
	a.bind(count)
	a.op.setToken(a.rows, a.cells)
	a.request.Params.Values = a.values
	if a.load.opt.Inline {
		a.inline()
	}
	a.reading = a.read != nil
	if a.reading {
		a.read.Params.Values = a.read.Params.Values[:0]
		for _, c := range a.rows.Clustering(a.row)[:len(a.rows.Keys)+len(a.rows.Clusterings)] {
			a.read.Params.Values = append(a.read.Params.Values, proto.Value{Bytes: c})
		}
		return a.read
	}
	return a.request
}

// bind sets a.values, for a partition of count rows. Only values of different rows have to be copied.
func (a *queryAction) bind(count int) {
	a.values = a.values[:0]
	if a.query.SameRow {
		for _, at := range a.indexes {
			a.values = append(a.values, proto.Value{Bytes: a.cells[at]})
		}
		return
	}
	a.buf.reset()
	for _, at := range a.indexes {
		if at >= len(a.rows.Keys) && count > 1 {
			a.generate(a.op.random.IntN(count))
		}
		a.buf.add(a.cells[at])
	}
	a.values = a.buf.values(a.values)
}

// generate sets a.cells to as much of a row as the bind markers need.
func (a *queryAction) generate(row int) {
	if a.keysOnly {
		a.cells = a.rows.Clustering(row)
	} else {
		a.cells = a.rows.Row(row, 1)
	}
}

func (a *queryAction) handleResponse(r *proto.Response) stress.OpResult {
	if a.load.opt.Script != nil {
		return a.checkStep(r)
	}
	if a.reading {
		a.reading = false
		return a.bindConditions(r)
	}
	if r.Kind != proto.ResultRows {
		return stress.OpResult{}
	}
	if a.check != nil {
		for r.Rows.NextRow(a.check.cells) {
			if err := a.checkRow(); err != nil {
				return stress.OpResult{Err: err}
			}
		}
		if err := r.Rows.Err(); err != nil {
			return stress.OpResult{Err: err}
		}
	}
	return stress.OpResult{Partitions: min(1, r.Rows.Count), Rows: r.Rows.Count, NotApplied: a.writes && notApplied(r)}
}

// bindConditions takes the response to the preliminary read, binds its values to the markers in the conditions, and
// returns the update as the next request.
func (a *queryAction) bindConditions(r *proto.Response) stress.OpResult {
	a.found = make([][]byte, r.Rows.Width)
	there := r.Rows.NextRow(a.found)
	for i, column := range a.conditionColumns {
		if column < 0 {
			continue
		}
		a.values[i] = proto.Value{}
		if there && column < len(a.found) && a.found[column] != nil {
			a.values[i].Bytes = append([]byte{}, a.found[column]...)
		}
	}
	return stress.OpResult{Next: a.request}
}

func (a *queryAction) checkRow() error {
	if !a.check.identifiesRows() {
		if a.query.SameRow && len(a.rows.Clusterings) == 0 {
			return a.check.compare(0)
		}
		return nil // Without all clustering columns, the row cannot be identified and is not checked.
	}
	n := a.check.row()
	if n < 0 {
		return &stress.Mismatch{
			Kind: stress.Corrupt,
			Text: "a row that the load never writes: " + clusteringText(a.check),
		}
	}
	return a.check.compare(n)
}

// clusteringText formats the clustering key of the returned row.
func clusteringText(c *checker) string {
	var parts []string
	for i, at := range c.where {
		col := c.rows.Clusterings[i]
		parts = append(parts, types.QuoteName(col.Name)+" = "+literal(col.Type, c.cells[at]))
	}
	return strings.Join(parts, " AND ")
}

func (a *queryAction) where() string { return whereIs(a.rows, a.cells, a.query.SameRow) }
