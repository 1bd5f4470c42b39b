package row

import (
	"bytes"
	"math"
	"slices"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/field"
)

// Flags of a row or marker. See FORMAT.md.
const (
	flagMarker       = 0x01
	flagLiveness     = 0x02
	flagLivenessTTL  = 0x04
	flagDeletion     = 0x08
	flagComplex      = 0x10
	flagStatic       = 0x20
	flagMarkerBefore = 0x02 // marker flag: Before is not live
	flagMarkerAfter  = 0x04
	flagMarkerSide   = 0x08 // AfterPrefix

	rowFlags    = flagLiveness | flagLivenessTTL | flagDeletion | flagComplex | flagStatic
	markerFlags = flagMarker | flagMarkerBefore | flagMarkerAfter | flagMarkerSide
)

// The flags of a cell.
const (
	cellTombstone = 0x01
	cellExpiring  = 0x02
	cellCounter   = 0x04
	cellSameTime  = 0x08 // same timestamp as the preceding row marker or cell
	cellSameTTL   = 0x10 // same TTL and local time as the preceding row marker or cell
	cellPath      = 0x20
	cellOrder     = 0x40 // PathOrder differs from Path and follows it
	cellNoValue   = 0x80 // tombstone or empty value
)

// Form selects which representations of the clustering an encoded row or marker includes.
type Form uint8

// The forms. Only Raw is written to disk or sent to other nodes. Ordered and Bare are for memtables and caches, where
// they save recomputing Clustering.Order on every read. They may change between releases.
const (
	Raw     Form = iota // the values block; Order is computed when decoding
	Ordered             // the values block and Order
	Bare                // neither; the reader already knows the clustering
)

// Encoding encodes and decodes rows and markers, in mutations and in memory.
type Encoding struct {
	Table *schema.Table
	// Timestamp and LocalTime are the bases for delta encoding. Any values are correct; close ones give a shorter
	// encoding.
	Timestamp, LocalTime int64
	Form                 Form
	// received makes Read reject rows that only a later definition of Table can represent; see CheckReceived.
	received bool
	// pruned says that the sender has left out the columns that it knows as dropped; see checkDropped.
	pruned bool
}

// Scratch holds the results of Read. Reusing it makes reading allocation-free.
type Scratch struct {
	// PieceBytes, if not zero, makes Read return a large row with Pieces, which charge Meter. The input must then be a
	// single row that this process has encoded, and Read consumes all of it.
	PieceBytes int
	Meter      *Meter

	item       Unfiltered
	row        Row
	marker     Marker
	bytes      []byte
	components [][]byte
	body       []byte // input from the end of the row's clustering onward
	paths      bool   // the row has cells with paths
}

// previousTimes holds the timestamp, TTL and local time of the preceding row marker or cell of a row. A cell with the
// flag cellSameTime or cellSameTTL omits its own values and uses these.
type previousTimes struct {
	timestamp, localTime int64
	ttl                  int32
}

// AppendDeletion appends d, which must not be live, relative to the bases.
func (e *Encoding) AppendDeletion(dst []byte, d Deletion) []byte {
	dst = types.AppendVInt(dst, d.Timestamp-e.Timestamp)
	return types.AppendVInt(dst, d.LocalTime-e.LocalTime)
}

// ReadDeletion decodes what AppendDeletion has written. It fails c if the deletion is live.
func (e *Encoding) ReadDeletion(c *field.Reader) Deletion {
	d := Deletion{Timestamp: c.Vint() + e.Timestamp, LocalTime: c.Vint() + e.LocalTime}
	if c.OK() && d.IsLive() {
		c.Failf("deletion has no timestamp")
	}
	return d
}

func (e *Encoding) appendClustering(dst []byte, c Clustering) []byte {
	if e.Form == Bare {
		return dst
	}
	dst = append(dst, c.Values...)
	if e.Form == Ordered {
		dst = field.AppendBlock(dst, c.Order)
	}
	return dst
}

// AppendRow appends a row or static row, which must not have Pieces.
func (e *Encoding) AppendRow(dst []byte, r *Row) []byte {
	r.mustBeWhole()
	var last previousTimes
	return e.appendCells(e.appendRowHead(dst, r, len(r.Cells), &last), r.Static, r.Cells, &last)
}

// AppendPieces is like AppendRow, but also accepts a row with Pieces, which it reads twice.
func (e *Encoding) AppendPieces(dst []byte, r *Row) ([]byte, error) {
	count := 0
	if err := r.EachPiece(func(cells []Cell) error { count += len(cells); return nil }); err != nil {
		return dst, err
	}
	var last previousTimes
	dst = e.appendRowHead(dst, r, count, &last)
	err := r.EachPiece(func(cells []Cell) error {
		dst = e.appendCells(dst, r.Static, cells, &last)
		return nil
	})
	return dst, err
}

// appendRowHead appends everything that precedes the cells of a row, and initializes last.
func (e *Encoding) appendRowHead(dst []byte, r *Row, cellCount int, last *previousTimes) []byte {
	var flags byte
	if !r.Liveness.IsEmpty() {
		flags |= flagLiveness
		if r.Liveness.TTL != 0 {
			flags |= flagLivenessTTL
		}
	}
	if !r.Deletion.IsLive() {
		flags |= flagDeletion
	}
	if len(r.Complex) > 0 {
		flags |= flagComplex
	}
	if r.Static {
		flags |= flagStatic
	}
	dst = append(dst, flags)

	if !r.Static {
		dst = e.appendClustering(dst, r.Clustering)
	}

	*last = previousTimes{e.Timestamp, e.LocalTime, 0}
	if flags&flagLiveness != 0 {
		dst = types.AppendVInt(dst, r.Liveness.Timestamp-e.Timestamp)
		last.timestamp = r.Liveness.Timestamp
		if flags&flagLivenessTTL != 0 {
			last.ttl, last.localTime = r.Liveness.TTL, r.Liveness.LocalTime
			dst = types.AppendUnsignedVInt(dst, uint64(last.ttl))
			dst = types.AppendVInt(dst, last.localTime-e.LocalTime)
		}
	}

	if flags&flagDeletion != 0 {
		dst = e.AppendDeletion(dst, r.Deletion)
	}
	if flags&flagComplex != 0 {
		columns := ColumnsOf(e.Table, r.Static)
		dst = types.AppendUnsignedVInt(dst, uint64(len(r.Complex)))
		for _, d := range r.Complex {
			dst = types.AppendUnsignedVInt(dst, uint64(columns[d.Column].ID))
			dst = e.AppendDeletion(dst, d.Deletion)
		}
	}

	return types.AppendUnsignedVInt(dst, uint64(cellCount))
}

func (e *Encoding) appendCells(dst []byte, static bool, cells []Cell, last *previousTimes) []byte {
	columns := ColumnsOf(e.Table, static)
	for i := range cells {
		dst = e.appendCell(GrowFor(dst, cells[i:]), columns, &cells[i], last)
	}
	return dst
}

func (e *Encoding) appendCell(dst []byte, columns []*schema.Column, c *Cell, last *previousTimes) []byte {
	var flags byte
	timed := c.Flags&(Tombstone|Expiring) != 0
	assert.Invariant(c.Flags&(Tombstone|Expiring) != Tombstone|Expiring, "row: cell is both a tombstone and expiring")
	if c.Flags&Tombstone != 0 {
		flags |= cellTombstone
	}
	if c.Flags&Expiring != 0 {
		flags |= cellExpiring
	}
	if c.Flags&CounterCell != 0 {
		flags |= cellCounter
	}

	if c.Timestamp == last.timestamp {
		flags |= cellSameTime
	}
	if timed && c.TTL == last.ttl && c.LocalTime == last.localTime {
		flags |= cellSameTTL
	}
	if c.Path != nil {
		flags |= cellPath
		if e.Form != Raw && !bytes.Equal(c.Path, c.PathOrder) {
			flags |= cellOrder
		}
	}
	if len(c.Value) == 0 {
		flags |= cellNoValue
	}
	dst = append(dst, flags)

	dst = types.AppendUnsignedVInt(dst, uint64(columns[c.Column].ID))
	if flags&cellSameTime == 0 {
		dst = types.AppendVInt(dst, c.Timestamp-e.Timestamp)
		last.timestamp = c.Timestamp
	}
	if timed && flags&cellSameTTL == 0 {
		dst = types.AppendVInt(dst, c.LocalTime-e.LocalTime)
		if flags&cellExpiring != 0 {
			dst = types.AppendUnsignedVInt(dst, uint64(c.TTL))
		}
		last.localTime, last.ttl = c.LocalTime, c.TTL
	}

	if flags&cellPath != 0 {
		dst = field.AppendBlock(dst, c.Path)
	}
	if flags&cellOrder != 0 {
		dst = field.AppendBlock(dst, c.PathOrder)
	}
	if flags&cellNoValue == 0 {
		dst = field.AppendBlock(dst, c.Value)
	}
	return dst
}

// appendRead appends the row that Read has just decoded, converted to e's Form. The arguments describe that call of
// Read: b is its input, rest is the part of the input that it did not consume, and s is its Scratch. Apart from Form, e
// must equal the encoding that read the row.
//
// The forms differ only in the clustering and in the paths of cells. So unless the row has paths, everything after the
// clustering is copied from b instead of being encoded again.
func (e *Encoding) appendRead(dst, b, rest []byte, s *Scratch) []byte {
	if s.paths {
		return e.AppendRow(dst, &s.row)
	}
	dst = append(dst, b[0])
	dst = e.appendClustering(dst, s.row.Clustering)
	return append(dst, s.body[:len(s.body)-len(rest)]...)
}

// AppendMarker appends a marker.
func (e *Encoding) AppendMarker(dst []byte, m *Marker) []byte {
	flags := byte(flagMarker)
	if !m.Before.IsLive() {
		flags |= flagMarkerBefore
	}
	if !m.After.IsLive() {
		flags |= flagMarkerAfter
	}
	if m.AfterPrefix {
		flags |= flagMarkerSide
	}
	dst = append(dst, flags)
	dst = types.AppendUnsignedVInt(dst, uint64(m.Size))
	dst = e.appendClustering(dst, m.Bound)
	if flags&flagMarkerBefore != 0 {
		dst = e.AppendDeletion(dst, m.Before)
	}
	if flags&flagMarkerAfter != 0 {
		dst = e.AppendDeletion(dst, m.After)
	}
	return dst
}

// Read decodes one row or marker from the start of b and returns the remaining bytes. Cells of dropped columns are
// skipped, so the row may be empty. The result aliases b and s.
func (e *Encoding) Read(b []byte, s *Scratch) (u *Unfiltered, rest []byte, err error) {
	c := field.Read(b)
	s.bytes = s.bytes[:0]
	if flags := c.Byte(); flags&flagMarker != 0 {
		e.readMarker(&c, flags, s)
		s.item = Unfiltered{Marker: &s.marker}
	} else {
		e.readRow(&c, flags, s)
		s.item = Unfiltered{Row: &s.row}
	}
	if !c.OK() {
		return nil, nil, c.Err()
	}
	if e.received && e.Table.HasUserTypes() {
		if err := checkFields(e.Table, &s.item); err != nil {
			return nil, nil, err
		}
	}
	return &s.item, c.Peek(), nil
}

func (e *Encoding) readMarker(c *field.Reader, flags byte, s *Scratch) {
	if flags&^byte(markerFlags) != 0 || flags&(flagMarkerBefore|flagMarkerAfter) == 0 {
		c.Failf("invalid marker flags %#x", flags)
		return
	}
	size := c.Uvint()
	if size > uint64(len(e.Table.Clustering)) {
		c.Failf("bound has too many components (%d)", size)
		return
	}
	m := &s.marker
	*m = Marker{Size: int(size), AfterPrefix: flags&flagMarkerSide != 0, Before: Live(), After: Live()}
	m.Bound = e.readOrdered(c, m.Size, true, m.AfterPrefix, s)
	if flags&flagMarkerBefore != 0 {
		m.Before = e.ReadDeletion(c)
	}
	if flags&flagMarkerAfter != 0 {
		m.After = e.ReadDeletion(c)
	}
	if m.Before == m.After {
		c.Failf("marker has the same deletion on both sides")
	}
}

// readOrdered reads a clustering, and computes its Order if the form does not store it.
func (e *Encoding) readOrdered(c *field.Reader, size int, bound, after bool, s *Scratch) Clustering {
	switch {
	case e.Form == Bare, e.Form == Raw && size == 0 && !bound:
		return Clustering{}
	case e.Form == Raw:
		return readClustering(c, e.Table, size, bound, after, s)
	case size == 0:
		return Clustering{Order: c.Block()}
	}
	vs := ReadValues(e.Table.ClusteringTypes(), size, c.Peek())
	for ok := true; ok; {
		_, ok = vs.Next()
	}
	if vs.Err() != nil {
		c.Fail(vs.Err())
		return Clustering{}
	}
	return Clustering{Values: c.Take(uint64(c.Len() - len(vs.Rest()))), Order: c.Block()}
}

func (e *Encoding) readRow(c *field.Reader, flags byte, s *Scratch) {
	unknownFlags := flags&^byte(rowFlags) != 0
	ttlWithoutLiveness := flags&(flagLiveness|flagLivenessTTL) == flagLivenessTTL
	invalidForStatic := flags&flagStatic != 0 && flags&(flagLiveness|flagDeletion) != 0
	if unknownFlags || ttlWithoutLiveness || invalidForStatic {
		c.Failf("invalid row flags %#x", flags)
		return
	}

	r := &s.row
	*r = Row{Static: flags&flagStatic != 0, Whole: e.Table.NeedsMarkers(), Liveness: NoLiveness(), Deletion: Live(),
		Complex: r.Complex[:0], Cells: r.Cells[:0]}
	if !r.Static {
		r.Clustering = e.readOrdered(c, len(e.Table.Clustering), false, false, s)
	}
	s.body = c.Peek()
	s.paths = false

	last := previousTimes{e.Timestamp, e.LocalTime, 0}
	if flags&flagLiveness != 0 {
		r.Liveness.Timestamp = c.Vint() + e.Timestamp
		if r.Liveness.IsEmpty() {
			c.Failf("row marker has no timestamp")
		}
		last.timestamp = r.Liveness.Timestamp
		if flags&flagLivenessTTL != 0 {
			r.Liveness.TTL = readTTL(c)
			r.Liveness.LocalTime = c.Vint() + e.LocalTime
			last.ttl, last.localTime = r.Liveness.TTL, r.Liveness.LocalTime
		}
	}

	if flags&flagDeletion != 0 {
		r.Deletion = e.ReadDeletion(c)
	}
	if flags&flagComplex != 0 {
		e.readComplex(c, r)
	}

	n := c.Uvint()
	size := s.PieceBytes
	maySplit := size > 0 && n > 1 && c.OK()
	if maySplit && (n > uint64(PieceCells(size)) || c.Len() > 2*size) {
		first := cellPosition{in: *c, left: n, last: last}
		r.setPieces(&encodedPieces{
			encoding: *e, first: first, row: Row{Static: r.Static}, meter: s.Meter, pieceBytes: size,
		})
		c.Skip(c.Len())
		return
	}
	e.readCells(c, r, n, &last, s)
}

// encodedPieces decodes the cells of a large row a few at a time.
type encodedPieces struct {
	encoding   Encoding
	first, at  cellPosition
	row        Row // has the current piece
	scratch    Scratch
	meter      *Meter
	pieceBytes int
	err        error
}

type cellPosition struct {
	in   field.Reader
	left uint64
	last previousTimes
}

// Rewind implements Pieces.
func (p *encodedPieces) Rewind() { p.at = p.first }

// Next implements Pieces.
func (p *encodedPieces) Next() ([]Cell, error) {
	at, cellsMax := &p.at, PieceCells(p.pieceBytes)
	p.row.Cells = slices.Grow(p.row.Cells[:0], int(min(at.left, uint64(cellsMax))))
	p.scratch.bytes = p.scratch.bytes[:0]
	from := at.in.Len()
	for ; p.err == nil && at.left > 0; at.left-- {
		if n := len(p.row.Cells); n == cellsMax || (n > 0 && from-at.in.Len() >= p.pieceBytes) {
			break
		}
		p.encoding.readCells(&at.in, &p.row, 1, &at.last, &p.scratch)
		p.err = at.in.Err()
	}
	if p.err == nil {
		p.err = p.meter.Spend(PieceWork(len(p.row.Cells), from-at.in.Len()))
	}
	if p.err != nil {
		return nil, p.err
	}
	return p.row.Cells, nil
}

func readTTL(c *field.Reader) int32 {
	v := c.Uvint()
	if c.OK() && (v == 0 || v > math.MaxInt32) {
		c.Failf("invalid TTL %d", v)
	}
	return int32(v)
}

// column returns the column with an ID that was read from c, or nil if it was dropped.
func (e *Encoding) column(c *field.Reader, id uint64, static bool) *schema.Column {
	if id > math.MaxUint16 {
		c.Failf("invalid column ID %d", id)
		return nil
	}
	col := e.Table.ColumnByID(schema.ColumnID(id))
	if col == nil {
		if e.received && id >= uint64(e.Table.NextColumnID) {
			c.Fail(errNewerColumn)
		}
		return nil
	}
	if static != (col.Kind == schema.Static) || col.Kind < schema.Static {
		c.Failf("column %s has unexpected kind %v", col.Name, col.Kind)
		return nil
	}
	return col
}

func (e *Encoding) readComplex(c *field.Reader, r *Row) {
	n := c.Uvint()
	for i := uint64(0); i < n && c.OK(); i++ {
		id := c.Uvint()
		col := e.column(c, id, r.Static)
		d := e.ReadDeletion(c)
		if col == nil || !c.OK() {
			e.checkDropped(c, id, d.Timestamp)
			continue
		}
		if !col.IsComplex() {
			c.Failf("complex deletion on simple column %s", col.Name)
		}
		if d.Timestamp <= col.DroppedMicros {
			continue
		}
		if at := len(r.Complex); at > 0 && int(r.Complex[at-1].Column) >= col.Position {
			c.Failf("complex deletions out of order at column %s", col.Name)
		}
		r.Complex = append(r.Complex, ComplexDeletion{Column: int32(col.Position), Deletion: d})
	}
	if n == 0 {
		c.Failf("complex deletion flag is set, but the count is zero")
	}
}

// readCells reads n cells and appends them to r, except for the cells of dropped columns.
func (e *Encoding) readCells(c *field.Reader, r *Row, n uint64, last *previousTimes, s *Scratch) {
	for i := uint64(0); i < n && c.OK(); i++ {
		if len(r.Cells) == cap(r.Cells) {
			// A cell takes at least two bytes, so the input size bounds the allocation.
			r.Cells = growCells(r.Cells, min(n-i, uint64(c.Len())/2+1))
		}
		at := len(r.Cells)
		r.Cells = r.Cells[:at+1]
		cell := &r.Cells[at]
		if e.readPlain(c, r, cell, last) {
			continue
		}
		if !e.readCell(c, r.Static, cell, last, s) {
			r.Cells = r.Cells[:at]
			continue
		}
		if at > 0 && compareCells(&r.Cells[at-1], cell) >= 0 {
			c.Failf("cells out of order at column %d", cell.Column)
		}
	}
}

// growCells adds capacity for up to n more cells. Because n comes from untrusted input, the capacity grows by at most a
// factor of about two.
func growCells(cells []Cell, n uint64) []Cell {
	bigger := make([]Cell, len(cells), len(cells)+int(min(n, uint64(len(cells)+8))))
	copy(bigger, cells)
	return bigger
}

// readPlain is the fast path for the most common kind of cell: a live cell of a simple column that has the same
// timestamp as the previous cell, and whose column ID and value length each fit in one byte. For any other cell,
// including a malformed one, it consumes nothing and returns false.
func (e *Encoding) readPlain(c *field.Reader, r *Row, out *Cell, last *previousTimes) bool {
	const head = 3 // flags, column, length of the value
	b := c.Peek()
	if len(b) < head || b[0] != cellSameTime || b[1] >= 0x80 || b[2] >= 0x80 || len(b) < head+int(b[2]) {
		return false
	}
	col := e.Table.ColumnByID(schema.ColumnID(b[1]))
	if col == nil || (col.Kind == schema.Static) != r.Static || col.Kind < schema.Static || col.IsComplex() {
		return false
	}
	if n := len(r.Cells); (n > 1 && int(r.Cells[n-2].Column) >= col.Position) || last.timestamp <= col.DroppedMicros {
		return false
	}
	end := head + int(b[2])
	*out = Cell{
		Column:    int32(col.Position),
		Timestamp: last.timestamp,
		LocalTime: NoDeletionTime,
		Value:     b[head:end:end],
	}
	c.Skip(end)
	return true
}

// readCell reads a cell into out. It returns false on error and if the cell belongs to a dropped column.
func (e *Encoding) readCell(c *field.Reader, static bool, out *Cell, last *previousTimes, s *Scratch) bool {
	flags := c.Byte()
	id := c.Uvint()
	col := e.column(c, id, static)
	timed := flags&(cellTombstone|cellExpiring) != 0
	expiringTombstone := flags&(cellTombstone|cellExpiring) == cellTombstone|cellExpiring
	strayTTL := !timed && flags&cellSameTTL != 0
	tombstoneWithValue := flags&cellTombstone != 0 && flags&cellNoValue == 0
	strayOrder := flags&cellOrder != 0 && (e.Form == Raw || flags&cellPath == 0)
	if expiringTombstone || strayTTL || tombstoneWithValue || strayOrder {
		c.Failf("invalid cell flags %#x", flags)
		return false
	}

	*out = Cell{Flags: CellFlags(flags & (cellTombstone | cellExpiring | cellCounter)), LocalTime: NoDeletionTime}
	if flags&cellSameTime == 0 {
		last.timestamp = c.Vint() + e.Timestamp
	}
	out.Timestamp = last.timestamp
	if timed {
		if flags&cellSameTTL == 0 {
			last.localTime = c.Vint() + e.LocalTime
			last.ttl = 0
			if flags&cellExpiring != 0 {
				last.ttl = readTTL(c)
			}
		}
		out.LocalTime, out.TTL = last.localTime, last.ttl
		if (out.TTL != 0) != (flags&cellExpiring != 0) {
			c.Failf("cell flags %#x do not match TTL %d", flags, out.TTL)
		}
	}

	if flags&cellPath != 0 {
		s.paths = true
		out.Path = c.Block()
		out.PathOrder = out.Path
	}
	if flags&cellOrder != 0 {
		out.PathOrder = c.Block()
	}
	if flags&cellNoValue == 0 {
		out.Value = c.Block()
	} else if flags&cellTombstone == 0 {
		out.Value = []byte{}
	}

	if col == nil || !c.OK() {
		e.checkDropped(c, id, out.Timestamp)
		return false
	}
	if col.IsComplex() != (flags&cellPath != 0) {
		c.Failf("column %s does not match cell flags %#x", col.Name, flags)
		return false
	}
	if out.Timestamp <= col.DroppedMicros {
		return false
	}

	out.Column = int32(col.Position)
	if flags&cellPath != 0 && e.Form == Raw && col.Type.Kind != types.UDT {
		from := len(s.bytes)
		s.bytes = AppendPathOrder(s.bytes, col, out.Path)
		out.PathOrder = s.bytes[from:len(s.bytes):len(s.bytes)]
	}
	return true
}
