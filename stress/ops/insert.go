package ops

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/stress"
	"helenus/stress/gen"
	"helenus/stress/profile"
)

// batchMax is the protocol's limit on statements per batch.
const batchMax = math.MaxUint16

// Table is a table's schema with the settings for generating its rows.
type Table struct {
	Schema *profile.Schema
	Shapes map[string]gen.Shape
	Order  gen.Order
	Varied bool // see gen.Table.Varied
	Insert profile.Insert
	Slice  Slice
	// NewGenerator, if set, replaces the generator derived from Schema.
	NewGenerator func() (*gen.Table, error)
}

// Slice makes inserts write only one of Count equal parts of their rows. The zero value selects all rows.
type Slice struct{ Index, Count int }

// of returns the slice of the rows [first, end). If there are fewer rows than slices, several slices have the same row.
func (s Slice) of(first, end int) (from, to int) {
	if s.Count == 0 {
		return first, end
	}
	from = first + (end-first)*s.Index/s.Count
	to = first + (end-first)*(s.Index+1)/s.Count
	return from, max(to, from+1)
}

// Generator returns a new row generator for the table.
func (t *Table) Generator() (*gen.Table, error) {
	if t.NewGenerator != nil {
		return t.NewGenerator()
	}
	rows, err := t.Schema.NewTable(t.Shapes, t.Order)
	if err == nil {
		rows.Varied = t.Varied
	}
	return rows, err
}

// mustGenerator is like Generator, but panics on error. Callers use it only after Generator has succeeded once for the
// same table.
func (t *Table) mustGenerator() *gen.Table {
	g, err := t.Generator()
	if err != nil {
		panic(err)
	}
	return g
}

// writesEverything reports whether inserts write every column of every row. Only then is a missing row or a null value
// an error.
func (t *Table) writesEverything() bool {
	for _, r := range []gen.Ratio{t.Insert.Select, t.Insert.Filled} {
		if r.Spec.IsZero() {
			continue
		}
		if low, _ := r.Bounds(); low < 1 {
			return false
		}
	}
	return t.Insert.Condition == ""
}

// InsertStatement returns the statement that writes a row: an UPDATE, or an INSERT if the table has only key columns.
func InsertStatement(s *profile.Schema, condition string) string {
	var where, set []string
	for _, c := range slices.Concat(s.Keys, s.Clusterings) {
		where = append(where, types.QuoteName(c.Name))
	}
	for _, c := range s.Values {
		name := types.QuoteName(c.Name)
		value := "?"
		appendable := (c.Type.Kind == types.Set || c.Type.Kind == types.List) && c.Type.IsMultiCell()
		if c.Type.Kind == types.Counter || appendable {
			value = name + " + ?"
		}
		set = append(set, name+" = "+value)
	}
	text := fmt.Sprintf("UPDATE %s SET %s WHERE %s = ?", s.FullName(), strings.Join(set, ", "),
		strings.Join(where, " = ? AND "))
	if len(set) == 0 {
		text = fmt.Sprintf("INSERT INTO %s (%s) VALUES (?%s)", s.FullName(), strings.Join(where, ", "),
			strings.Repeat(", ?", len(where)-1))
	}
	if condition != "" {
		text += " " + condition
	}
	return text
}

// insertKind writes rows of partitions.
type insertKind struct {
	load    *Load
	table   *Table
	text    statement
	indexes []int // per bind marker, the position of its column in a generated row
	batch   profile.Batch
}

// Insert adds an operation that writes rows.
func (l *Load) Insert(name string, weight float64, t *Table) error {
	k := &insertKind{load: l, table: t, text: statement{text: InsertStatement(t.Schema, t.Insert.Condition)}}
	if t.Insert.Batch != nil {
		k.batch = *t.Insert.Batch
	}
	if t.Schema.IsCounter() {
		k.batch = profile.Counter
	}
	if _, err := t.Generator(); err != nil {
		return err
	}
	l.add(name, t.Insert.Where, weight, k)
	return nil
}

func (k *insertKind) statements() []*statement { return []*statement{&k.text} }

func (k *insertKind) afterPrepare() (err error) {
	k.indexes, err = markers(k.text.known.Load().Params, k.table.mustGenerator())
	return err
}

// markers returns the position in a generated row of each bind marker's column.
func markers(params []proto.Column, g *gen.Table) ([]int, error) {
	indexes := make([]int, len(params))
	for i, p := range params {
		indexes[i] = g.Index(p.Name)
		if indexes[i] < 0 {
			return nil, fmt.Errorf("bind marker %d is for %s, which is not a column of the table; use a "+
				"literal instead", i+1, p.Name)
		}
	}
	return indexes, nil
}

type insertAction struct {
	*insertKind
	op                          *operation
	rows                        *gen.Table
	partitions, selects, filled gen.Dist
	visits                      []visit
	buf                         valueBuffer
	values                      []proto.Value
	single, batched             *proto.Request
	count, sent                 int
	cells                       [][]byte
}

func (k *insertKind) newAction(o *operation) action {
	i := &k.table.Insert
	a := &insertAction{
		insertKind: k,
		op:         o,
		rows:       k.table.mustGenerator(),
		single:     k.text.request(&k.load.opt, i.Level, i.Serial),
	}
	begin := func(s gen.Spec) gen.Dist {
		if s.IsZero() {
			s = gen.Fixed(1)
		}
		d := s.New()
		d.Seed(o.random.Int64())
		return d
	}
	a.partitions = begin(i.Partitions)
	a.selects = begin(i.Select.Spec)
	a.filled = begin(i.Filled.Spec)
	a.batched = &proto.Request{
		Header:    proto.Header{Op: proto.OpBatch},
		BatchType: [...]proto.BatchType{proto.BatchLogged, proto.BatchUnlogged, proto.BatchCounter}[k.batch],
	}
	a.batched.Params.Consistency, a.batched.Params.Serial = a.single.Params.Consistency, a.single.Params.Serial
	return a
}

func share(r gen.Ratio, d gen.Dist) float64 {
	if r.Spec.IsZero() {
		return 1
	}
	return r.Share(d.Float())
}

func (a *insertAction) begin() *proto.Request {
	a.visits = a.visits[:0]
	a.count = 0
	a.sent = 0
	a.cells = nil
	a.buf.reset()

	i := &a.table.Insert
	reserved := a.load.take(max(a.partitions.Next(), 1))
	for n := range reserved {
		v, ok := a.load.seeds.write(a.op.streamsFor(i.Condition != ""))
		if !ok {
			a.load.giveBack(reserved - n)
			break
		}

		first, end := a.table.Slice.of(v.share(a.rows.Partition(v.seed)))
		probability, filled := share(i.Select, a.selects), share(i.Filled, a.filled)
		a.rows.Pick(a.op.random, first, end, probability, func(row int) {
			a.cells = a.rows.Row(row, filled)
			for _, at := range a.indexes {
				a.buf.add(a.cells[at])
			}
			a.count++
		})

		if len(a.visits) == 0 {
			a.op.setToken(a.rows, a.rows.Clustering(0))
		}
		a.visits = append(a.visits, v)
	}

	if a.count == 0 {
		return nil
	}
	a.values = a.buf.values(a.values[:0])
	return a.next()
}

// next returns the request for the next batch of rows.
func (a *insertAction) next() *proto.Request {
	width := len(a.indexes)
	if a.count == 1 {
		a.sent = 1
		a.single.Params.Values = a.values
		return a.single
	}
	n := min(a.count-a.sent, batchMax)
	a.batched.Batch = a.batched.Batch[:0]
	for i := a.sent; i < a.sent+n; i++ {
		item := proto.BatchItem{ID: a.single.ID, Text: a.single.Text, Values: a.values[i*width : (i+1)*width]}
		a.batched.Batch = append(a.batched.Batch, item)
	}
	a.sent += n
	return a.batched
}

func (a *insertAction) handleResponse(r *proto.Response) stress.OpResult {
	if a.sent < a.count {
		return stress.OpResult{Next: a.next()}
	}
	return stress.OpResult{Partitions: len(a.visits), Rows: a.count, NotApplied: notApplied(r)}
}

func (a *insertAction) where() string { return whereIs(a.rows, a.cells, a.count == 1) }

func (a *insertAction) ended(err error) {
	for _, v := range a.visits {
		a.load.seeds.wrote(v, err)
	}
}
