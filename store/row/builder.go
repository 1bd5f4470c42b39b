package row

import (
	"bytes"
	"hash/maphash"
	"slices"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// Builder builds a mutation from the writes of one or more statements. Writes may come in any order and may repeat a
// row: the builder sorts them, merges them as Merge does, and drops data that the mutation's own deletions cover. A
// reused Builder does not allocate. All byte slices passed to it must stay valid until Finish.
//
//	b.Reset()
//	b.Begin(table, key)
//	b.BeginRow(c1, c2)
//	b.Liveness(Liveness{...})
//	b.Cell(column, Cell{Timestamp: ts, LocalTime: NoDeletionTime, Value: v})
//	b.EndRow()
//	mutation = b.Finish(mutation[:0])
type Builder struct {
	parts []builtPart
	// byKey maps the hash of a table and a partition key to the partition's index in parts, plus one. It is used only
	// if there are more than scanMax partitions.
	byKey   map[uint64]int32
	rows    []builtRow
	ranges  []builtRange
	cells   []Cell
	complex []ComplexDeletion
	bytes   []byte
	seed    maphash.Seed
	part    int32
	inRow   bool
	values  int // total size of the values of all cells

	merge   RowMerger
	group   []*Row
	views   []Row
	view    builtPartition
	started bool
}

type builtPart struct {
	table    *schema.Table
	key      []byte
	deletion Deletion
}

// builtRow is one statement's write to one row.
type builtRow struct {
	part                   int32
	static                 bool
	clustering             Clustering
	liveness               Liveness
	deletion               Deletion
	cellFrom, cellTo       int
	complexFrom, complexTo int
}

type builtRange struct {
	part       int32
	start, end builtBound
	deletion   Deletion
}

type builtBound struct {
	clustering Clustering
	size       int
	after      bool
}

// scanMax is the number of partitions up to which a linear search is faster than the map.
const scanMax = 8

// partitionBytes estimates what a small update takes in addition to its InputBytes.
const partitionBytes = 64

// Reset clears the builder and keeps its buffers.
func (b *Builder) Reset() {
	if !b.started {
		b.seed = maphash.MakeSeed()
		b.byKey = make(map[uint64]int32)
		b.started = true
	}
	clear(b.byKey)
	b.parts = b.parts[:0]
	b.rows = b.rows[:0]
	b.ranges = b.ranges[:0]
	b.cells = b.cells[:0]
	b.complex = b.complex[:0]
	b.bytes = b.bytes[:0]
	b.inRow, b.values = false, 0
}

// Begin selects the partition that subsequent calls write to. A partition may be selected more than once.
func (b *Builder) Begin(t *schema.Table, key []byte) {
	assert.That(b.started && !b.inRow, "row: Begin called before Reset or inside a row")
	if i, ok := b.find(t, key); ok {
		b.part = i
		return
	}
	b.part = int32(len(b.parts))
	b.parts = append(b.parts, builtPart{table: t, key: key, deletion: Live()})
	switch n := len(b.parts); {
	case n == scanMax+1:
		for i := range b.parts {
			b.index(int32(i))
		}
	case n > scanMax:
		b.index(b.part)
	}
}

func (b *Builder) hash(t *schema.Table, key []byte) uint64 {
	return maphash.Bytes(b.seed, key) ^ maphash.Bytes(b.seed, t.ID[:])
}

func (b *Builder) index(i int32) {
	p := &b.parts[i]
	if h := b.hash(p.table, p.key); b.byKey[h] == 0 {
		b.byKey[h] = i + 1
	}
}

func (b *Builder) find(t *schema.Table, key []byte) (int32, bool) {
	same := func(p *builtPart) bool { return p.table.ID == t.ID && bytes.Equal(p.key, key) }
	if len(b.parts) > scanMax {
		i := b.byKey[b.hash(t, key)] - 1
		if i < 0 {
			return 0, false
		}
		if same(&b.parts[i]) {
			return i, true
		}
	}
	for i := range b.parts {
		if same(&b.parts[i]) {
			return int32(i), true
		}
	}
	return 0, false
}

func (b *Builder) table() *schema.Table { return b.parts[b.part].table }

// DeletePartition deletes the whole partition, statics too.
func (b *Builder) DeletePartition(d Deletion) {
	if p := &b.parts[b.part]; d.Supersedes(p.deletion) {
		p.deletion = d
	}
}

// BeginRow starts the row with these clustering components, which must be complete.
func (b *Builder) BeginRow(components ...[]byte) {
	b.begin(false)
	r := &b.rows[len(b.rows)-1]
	b.bytes, r.clustering = AppendClustering(b.bytes, b.table(), components)
}

// BeginStatic starts the static row.
func (b *Builder) BeginStatic() { b.begin(true) }

func (b *Builder) begin(static bool) {
	assert.That(!b.inRow && len(b.parts) > 0, "row: BeginRow called inside a row or before Begin")
	b.inRow = true
	b.rows = append(b.rows, builtRow{part: b.part, static: static, liveness: NoLiveness(), deletion: Live(),
		cellFrom: len(b.cells), complexFrom: len(b.complex)})
}

// Liveness sets the row marker, unless the row already has a later one.
func (b *Builder) Liveness(l Liveness) {
	if r := b.row(); l.supersedes(r.liveness) {
		r.liveness = l
	}
}

// DeleteRow deletes the row.
func (b *Builder) DeleteRow(d Deletion) {
	if r := b.row(); d.Supersedes(r.deletion) {
		r.deletion = d
	}
}

// DeleteComplex deletes all elements of a complex column of the row.
func (b *Builder) DeleteComplex(c *schema.Column, d Deletion) {
	b.row()
	b.complex = append(b.complex, ComplexDeletion{Column: int32(c.Position), Deletion: d})
}

// Cell adds a cell to the row. It fills in the cell's Column and PathOrder.
func (b *Builder) Cell(c *schema.Column, cell Cell) {
	b.row()
	cell.Column = int32(c.Position)
	if c.Type.Kind == types.Counter {
		cell.Flags |= CounterCell // A tombstone in a counter column gets the flag, too.
	}
	if cell.Path != nil {
		from := len(b.bytes)
		b.bytes = AppendPathOrder(b.bytes, c, cell.Path)
		cell.PathOrder = b.bytes[from:len(b.bytes):len(b.bytes)]
	}
	b.cells = append(b.cells, cell)
	b.values += len(cell.Value)
}

// CellCount returns the number of cells that the Builder holds.
func (b *Builder) CellCount() int { return len(b.cells) }

func (b *Builder) row() *builtRow {
	assert.That(b.inRow, "row: called outside BeginRow and EndRow")
	return &b.rows[len(b.rows)-1]
}

// EndRow ends the row.
func (b *Builder) EndRow() {
	r := b.row()
	b.inRow = false
	r.cellTo = r.cellFrom + len(normalizeCells(b.cells[r.cellFrom:]))
	r.complexTo = r.complexFrom + len(normalizeComplex(b.complex[r.complexFrom:]))
	b.cells, b.complex = b.cells[:r.cellTo], b.complex[:r.complexTo]
}

// normalizeCells sorts cells and reconciles duplicates.
func normalizeCells(cells []Cell) []Cell {
	sorted := true
	for i := 1; i < len(cells) && sorted; i++ {
		sorted = compareCells(&cells[i-1], &cells[i]) < 0
	}
	if sorted {
		return cells
	}
	slices.SortFunc(cells, func(a, b Cell) int { return compareCells(&a, &b) })
	n := 0
	for i := range cells {
		switch {
		case n == 0 || compareCells(&cells[n-1], &cells[i]) != 0:
			cells[n] = cells[i]
			n++
		case reconcile(&cells[n-1], &cells[i]):
			cells[n-1] = cells[i]
		}
	}
	return cells[:n]
}

func normalizeComplex(ds []ComplexDeletion) []ComplexDeletion {
	if len(ds) < 2 {
		return ds
	}
	slices.SortFunc(ds, func(a, b ComplexDeletion) int { return int(a.Column) - int(b.Column) })
	n := 1
	for _, d := range ds[1:] {
		switch last := &ds[n-1]; {
		case last.Column != d.Column:
			ds[n] = d
			n++
		case d.Deletion.Supersedes(last.Deletion):
			*last = d
		}
	}
	return ds[:n]
}

// DeleteRange deletes all rows between two clustering prefixes, given in the table's clustering order. An empty prefix
// is unbounded. An empty range deletes nothing.
func (b *Builder) DeleteRange(start [][]byte, startInclusive bool, end [][]byte, endInclusive bool, d Deletion) {
	assert.That(!b.inRow && len(b.parts) > 0, "row: DeleteRange called inside a row or before Begin")
	r := builtRange{part: b.part, deletion: d}
	r.start = b.bound(start, len(start) > 0 && !startInclusive)
	r.end = b.bound(end, len(end) == 0 || endInclusive)
	if bytes.Compare(r.start.clustering.Order, r.end.clustering.Order) < 0 {
		b.ranges = append(b.ranges, r)
	}
}

func (b *Builder) bound(prefix [][]byte, after bool) builtBound {
	out := builtBound{size: len(prefix), after: after}
	b.bytes, out.clustering = AppendBound(b.bytes, b.table(), prefix, after)
	return out
}

// Len returns the number of partitions in the mutation.
func (b *Builder) Len() int { return len(b.parts) }

// InputBytes returns roughly how much data has been passed to the builder. Writes that supersede each other all count.
func (b *Builder) InputBytes() int { return b.values + len(b.bytes) }

// Partition returns the table and key of the i-th partition.
func (b *Builder) Partition(i int) (*schema.Table, []byte) { return b.parts[i].table, b.parts[i].key }

// Finish appends the encoded mutation to dst. It has one update per partition, in the order of the first Begin calls.
func (b *Builder) Finish(dst []byte) []byte {
	assert.That(!b.inRow && len(b.parts) > 0, "row: Finish called inside a row or before Begin")
	b.sort()
	if dst == nil {
		dst = make([]byte, 0, b.InputBytes()+partitionBytes*len(b.parts))
	}
	dst = types.AppendUnsignedVInt(dst, uint64(len(b.parts)))
	v := &b.view
	v.builder = b
	v.rowTo = 0
	v.rangeTo = 0
	for i := range b.parts {
		v.reset(int32(i))
		dst = b.appendBlock(dst, b.parts[i].table, v)
	}
	return dst
}

// appendBlock appends an update after its length. It encodes the update in place, and guesses how many bytes the length
// takes, so that large values are usually not moved.
func (b *Builder) appendBlock(dst []byte, t *schema.Table, p Partition) []byte {
	const headBytes = 32 // about the least that an update has besides its values
	var length [types.UnsignedVIntMax]byte
	guess := types.UnsignedVIntSize(uint64(headBytes + b.InputBytes()/len(b.parts)))
	start := len(dst)
	dst, err := AppendUpdate(append(dst, length[:guess]...), t, p)
	assert.That(err == nil, "row: %v", err)

	size := len(dst) - start - guess
	return slices.Replace(dst, start, start+guess, types.AppendUnsignedVInt(length[:0], uint64(size))...)
}

func (b *Builder) sort() {
	if len(b.rows) > 1 {
		slices.SortStableFunc(b.rows, func(x, y builtRow) int {
			if x.part != y.part {
				return int(x.part) - int(y.part)
			}
			if x.static != y.static {
				if x.static {
					return -1
				}
				return 1
			}
			return bytes.Compare(x.clustering.Order, y.clustering.Order)
		})
	}
	if len(b.ranges) > 1 {
		slices.SortStableFunc(b.ranges, func(x, y builtRange) int {
			if x.part != y.part {
				return int(x.part) - int(y.part)
			}
			return bytes.Compare(x.start.clustering.Order, y.start.clustering.Order)
		})
	}
}
