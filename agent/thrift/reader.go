package thrift

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"helenus"
	"helenus/internal/budget"
	"helenus/store/row"
)

// reader turns partitions into Thrift rows. It implements query.CellReader.
type reader struct {
	selection
	command row.Command
	statics []declaredColumn // the selected static columns, in the direction of the read

	rowsMax    int
	onlyCounts bool
	// accept, if not nil, decides whether a row belongs to the result, which then has only its key.
	accept    func([]ColumnOrSuperColumn) bool
	condition func([]ColumnOrSuperColumn) bool // see Holds
	bytesMax  int

	result
	// earlier is what the reader had before the current command. A call may need several, and each may start again.
	earlier   result
	view      row.VisibleRows
	deletions undeclaredDeletions // of the current partition
}

// result is what a reader has found.
type result struct {
	rows      []KeySlice
	counts    []int32 // the number of columns in each row
	sizeBytes int
}

// columnBytes is the size of a column or row apart from its name and value. A budget.Claim pays for several copies,
// which covers the structs too.
const columnBytes = 64

func (s *session) newReader(sel selection) *reader {
	r := &reader{selection: sel, statics: sel.declaredIn(sel.within), rowsMax: math.MaxInt32,
		bytesMax: s.opts.ResultBytesMax}
	r.command = row.Command{Table: sel.Table, Filter: row.Filter{Slices: sel.within, Reversed: sel.reversed}}
	if sel.reversed {
		slices.Reverse(r.statics)
	}
	return r
}

// batchCells is how many cells are requested from a replica at a time if the number that is needed is unknown.
const batchCells = 1000

// setLimits tells the replicas how much to send at first. The coordinator fetches more if the reader continues.
func (r *reader) setLimits() {
	l := &r.command.Limits
	l.PerPartition = max(1, r.count)
	if r.ofSuperColumns() {
		l.PerPartition = max(l.PerPartition, batchCells)
	}
	if keys := len(r.command.Keys); keys > 0 {
		l.Rows = min(keys*l.PerPartition, math.MaxInt32)
		return
	}
	rows := min(r.rowsMax, math.MaxInt32-1)
	if r.accept != nil {
		rows = max(rows, batchCells/10)
	}
	// A replica counts a partition as soon as it begins, so the limit must not be reached within the last one.
	l.Partitions = rows + 1
	l.Rows = min(rows*l.PerPartition, max(rows, l.PerPartition, batchCells))
}

func (r *reader) full() bool { return len(r.rows) >= r.rowsMax }

func (r *reader) firstRow() []ColumnOrSuperColumn {
	if len(r.rows) == 0 {
		return nil
	}
	return r.rows[0].Columns
}

// SizeBytes implements query.CellReader.
func (r *reader) SizeBytes() int { return r.sizeBytes }

// Holds implements query.CellReader.
func (r *reader) Holds() bool { return r.condition(r.firstRow()) }

// Read implements query.CellReader. It keeps the keys of partitions without live cells too, as Cassandra does.
func (r *reader) Read(ps row.Partitions, scan *row.Scan) (err error) {
	r.result = r.earlier
	defer func() {
		if err != nil { // nothing pays for the rows while the read waits to start again
			r.result = r.earlier
		}
	}()
	unlimited := r.command
	unlimited.Limits = row.Limits{}
	for !r.full() {
		p, err := ps.Next()
		if p == nil || err != nil {
			return err
		}
		r.view.Reset(&onePartition{r.deletions.watch(p, r)}, &unlimited, true, scan)
		if err := r.readPartition(bytes.Clone(p.Key().Bytes)); err != nil {
			return err
		}
	}
	return nil
}

// onePartition implements row.Partitions.
type onePartition struct{ next row.Partition }

// Next implements row.Partitions.
func (o *onePartition) Next() (p row.Partition, _ error) {
	p, o.next = o.next, nil
	return p, nil
}

// Close implements row.Partitions.
func (*onePartition) Close() error { return nil }

func (r *reader) readPartition(key []byte) error {
	before, b := r.sizeBytes, rowBuilder{reader: r}
	p, err := r.view.Next()
	if p != nil && b.count > 0 {
		err = b.merge(p)
	}
	if err != nil {
		return err
	}
	if r.accept != nil {
		r.sizeBytes = before
		if !r.accept(b.out) {
			return nil
		}
		b.out = nil
	}
	r.rows, r.counts = append(r.rows, KeySlice{key, b.out}), append(r.counts, int32(b.taken))
	return r.grow(len(key))
}

// grow accounts for another column or row of the result.
func (r *reader) grow(n int) error {
	r.sizeBytes += columnBytes + n
	switch {
	case r.sizeBytes > r.bytesMax:
		return helenus.Invalid("The result is larger than the limit of %d bytes; use a lower count or fewer keys",
			r.bytesMax)
	case !r.command.Memory.Cover(r.sizeBytes):
		return budget.ErrNoMemory
	}
	return nil
}

// rowBuilder collects the columns of one row.
type rowBuilder struct {
	*reader
	out       []ColumnOrSuperColumn
	taken     int
	superName []byte // of the last super column
	done      bool
}

// declaredCell is the value of a declared column.
type declaredCell struct {
	*declaredColumn
	cell  row.Cell
	index int // in reader.statics
}

// merge adds the cells of a partition's static row and of its other rows in the order of their names.
func (b *rowBuilder) merge(p row.Partition) (err error) {
	declared := b.declaredCells(p.StaticRow())
	var next *row.Row
	var clustering [][]byte
	for ended := false; !b.done && err == nil; {
		if next == nil && !ended {
			next, err = nextWithValue(p)
			ended = next == nil
		}
		if err != nil || (ended && len(declared) == 0) {
			break
		}

		order := b.compare(declared, next)
		if order > 0 {
			values := row.ReadValues(b.ClusteringTypes(), len(b.Clustering), next.Clustering.Values)
			if clustering, err = values.All(clustering[:0]); err == nil {
				err = b.add(clustering, &next.Cells[0])
			}
			next = nil
			continue
		}

		cell := &declared[0].cell
		if b.deletions.cover(&declared[0]) {
			declared = declared[1:]
			continue
		}
		if order == 0 { // the column had a value before it was declared
			cell = newer(cell, &next.Cells[0])
			next = nil
		}
		err = b.add([][]byte{declared[0].name}, cell)
		declared = declared[1:]
	}
	return err
}

// declaredCells copies the selected cells of a static row, which is valid only until the next row is read.
func (b *rowBuilder) declaredCells(static *row.Row) (out []declaredCell) {
	for i := range b.statics {
		if cell := static.SimpleCell(int32(b.statics[i].Position)); cell != nil {
			d := declaredCell{&b.statics[i], *cell, i}
			d.cell.Value = bytes.Clone(cell.Value)
			out = append(out, d)
		}
	}
	return out
}

// nextWithValue returns the next row that has a cell, or nil.
func nextWithValue(p row.Partition) (*row.Row, error) {
	for {
		u, err := p.Next()
		if u == nil || err != nil {
			return nil, err
		}
		if len(u.Row.Cells) > 0 {
			return u.Row, nil
		}
	}
}

// compare is negative if the first declared cell comes before a row in the direction of the read.
func (b *rowBuilder) compare(declared []declaredCell, r *row.Row) int {
	switch {
	case r == nil:
		return -1
	case len(declared) == 0:
		return 1
	case b.reversed:
		return bytes.Compare(r.Clustering.Order, declared[0].order)
	}
	return bytes.Compare(declared[0].order, r.Clustering.Order)
}

// newer reconciles two live cells. Counters add up, because each has its own increments.
func newer(a, b *row.Cell) *row.Cell {
	switch {
	case a.Flags&row.CounterCell != 0:
		return &row.Cell{Value: row.AppendCounterDelta(nil, row.CounterSum(a.Value)+row.CounterSum(b.Value))}
	case cmp.Or(cmp.Compare(a.Timestamp, b.Timestamp), bytes.Compare(a.Value, b.Value)) < 0:
		return b
	}
	return a
}

func (b *rowBuilder) add(clustering [][]byte, cell *row.Cell) error {
	if b.ofSuperColumns() {
		return b.addSubcolumn(clustering, cell)
	}
	b.taken++
	b.done = b.taken == b.count
	if b.onlyCounts {
		return nil
	}
	c, err := b.column(clustering, cell)
	b.out = append(b.out, c)
	return err
}

func (b *rowBuilder) addSubcolumn(clustering [][]byte, cell *row.Cell) error {
	begins := b.taken == 0 || b.Clustering[0].Type.Compare(clustering[0], b.superName) != 0
	if begins {
		b.done = b.taken == b.count
		if b.done {
			return nil
		}
		b.taken++
		b.superName = bytes.Clone(clustering[0])
	}

	if b.onlyCounts {
		b.done = b.taken == b.count
		return nil
	}

	if begins {
		group := ColumnOrSuperColumn{Super: &SuperColumn{Name: b.superName}}
		if b.counters {
			group = ColumnOrSuperColumn{CounterSuper: &CounterSuperColumn{Name: b.superName}}
		}
		b.out = append(b.out, group)
		b.sizeBytes += columnBytes + len(b.superName)
	}

	c, err := b.column(clustering, cell)
	group := b.out[len(b.out)-1]
	switch {
	case c.Counter != nil:
		group.CounterSuper.Columns = append(group.CounterSuper.Columns, *c.Counter)
	case c.Column != nil:
		group.Super.Columns = append(group.Super.Columns, *c.Column)
	}
	return err
}

// column copies a cell, if there is memory for it.
func (r *reader) column(clustering [][]byte, cell *row.Cell) (c ColumnOrSuperColumn, err error) {
	name := r.nameOf(clustering)
	if err := r.grow(len(name) + len(cell.Value)); err != nil {
		return c, err
	}
	if r.counters {
		c.Counter = &CounterColumn{name, row.CounterSum(cell.Value)}
		return c, nil
	}
	c.Column = &Column{Name: name, Value: append([]byte{}, cell.Value...), Timestamp: new(cell.Timestamp)}
	if cell.Flags&row.Expiring != 0 {
		c.Column.TTL = new(cell.WrittenTTL())
	}
	return c, nil
}
