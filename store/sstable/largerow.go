package sstable

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"

	"helenus/internal/assert"
	"helenus/internal/bufpool"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// largeRow reads the cells of a row that is too large to buffer. It implements row.Pieces. It has a window of its own,
// because the row is read repeatedly, and a static row even after the rows that follow it.
//
// It copies the cells of a piece from the window, and leaves it to rowDecoder to decode the copies. Values that are not
// wanted are left out of the copy, and the blocks that lie inside them are never read.
type largeRow struct {
	partition  *partition
	window     window
	decoder    rowDecoder // decoder.row has the current piece
	flags      byte
	columns    []fileColumn
	selected   []bool
	start, end int64      // of the columns in Data
	first      cellOffset // where Rewind goes

	column    int    // index into columns
	left      uint64 // unread cells of that column
	lastOrder []byte // PathOrder of the column's last cell that was returned
	hasLast   bool
	pieces    int  // read since the start of the row
	again     bool // Next must return the current piece once more

	copied  []byte // the encoded cells of the current piece
	metered int    // what the meter has been charged for copied
	err     error
}

// wholeBytesMax returns the size above which a row is read by a largeRow.
func (p *partition) wholeBytesMax() int { return cmp.Or(p.filter.PieceBytes, math.MaxInt) }

func (p *partition) isLarge(h *head) bool {
	return h.total > p.wholeBytesMax() && h.flags&(flagMarker|flagEnd) == 0
}

// takeLarge is like take for a large row, whose header d has decoded into h. The result has no Pieces if the first
// piece turns out to be the only one. It is nil if the row has nothing left to return.
func (p *partition) takeLarge(reader **largeRow, d *rowDecoder, h *head) (*row.Unfiltered, error) {
	if int64(h.total) > p.window.left() {
		return nil, p.corrupt(errShort)
	}

	if *reader == nil {
		*reader = &largeRow{partition: p}
		(*reader).window.open(p.window.file, p.window.opts)
		(*reader).window.ahead.limit(p.window.ahead.end, p.window.ahead.piece)
	}
	l := *reader
	if err := l.open(d, h); err != nil {
		return nil, err
	}
	p.window.seek(l.end)

	if after := p.filter.AfterCell; after != nil && h.static == (len(p.filter.Slices) == 0) {
		if err := l.resume(d, after); err != nil {
			return nil, err
		}
		d.item = row.Unfiltered{Row: &d.row}
		return &d.item, nil
	}

	cells, err := l.Next()
	if err != nil {
		return nil, err
	}
	d.row.Complex = append(d.row.Complex, l.decoder.row.Complex...)
	if l.column == len(l.columns) {
		d.row.Cells = append(d.row.Cells, cells...)
	} else {
		d.row.Pieces = l
		if l.hasUnreadDeletions() {
			if err := l.skipToLastDeletion(); err != nil {
				return nil, err
			}
			d.row.Complex = append(d.row.Complex[:0], l.decoder.row.Complex...)
		}
	}

	d.item = (row.Unfiltered{Row: &d.row})
	if isEmpty(&d.row) {
		return nil, nil
	}
	return &d.item, nil
}

// open decodes the start of the row at the position of the partition's window into decoder.row.
func (l *largeRow) open(d *rowDecoder, h *head) error {
	l.window.meter, l.err = l.partition.filter.Meter, nil
	l.columns, l.selected = d.columnsOf(h.static)
	l.flags = h.flags
	l.end = l.partition.window.pos + int64(h.total)
	l.window.seek(l.partition.window.pos + int64(h.bodyAt))
	// There are at most seven numbers before the list of columns, and one for each column.
	c, err := l.peek((7 + len(l.columns)) * types.UnsignedVIntMax)
	if err != nil {
		return err
	}
	c.uvint() // size of the previous row
	if err := l.consume(&c, d.rowStart(&c, h)); err != nil {
		return err
	}
	l.decoder.layout = d.layout
	l.decoder.bases = d.bases
	l.decoder.row.Liveness = d.row.Liveness
	l.decoder.present = append(l.decoder.present[:0], d.present...)
	l.start = l.window.pos
	l.first = cellOffset{pos: l.window.pos, column: -1}
	l.pieces = 0
	l.Rewind()
	return nil
}

// peek returns a cursor over the next n bytes, or over the rest of the row if that is less.
func (l *largeRow) peek(n int) (byteCursor, error) {
	n = int(min(int64(n), l.end-l.window.pos))
	if size := l.window.file.blockSize; len(l.window.buf) < n && l.window.pos%size+int64(n) <= size {
		// The buffer is a short copy of the bytes around a block boundary, which would be extended for each cell.
		l.window.buf = nil
	}
	b, err := l.window.peek(n)
	if err != nil {
		return byteCursor{}, err
	}
	return byteCursor{b: b[:n]}, nil
}

// consume advances past what was decoded from the result of peek. err is the error of that decoding.
func (l *largeRow) consume(c *byteCursor, err error) error {
	if err == nil && c.bad {
		err = errShort
	}
	if err != nil {
		return l.partition.corrupt(err)
	}
	l.window.skip(c.at)
	return nil
}

// Rewind implements row.Pieces.
func (l *largeRow) Rewind() {
	l.again = l.pieces == 1
	if !l.again {
		l.window.seek(l.first.pos)
		l.column = l.first.column
		l.left = l.first.left
		l.hasLast = false
		l.pieces, l.decoder.row.Complex = 0, l.decoder.row.Complex[:0]
	}
}

// Next implements row.Pieces.
func (l *largeRow) Next() ([]row.Cell, error) {
	if l.err == nil && !l.again {
		l.err = l.readPiece()
	}
	l.again = false
	if l.err != nil {
		return nil, l.err
	}
	return l.decoder.row.Cells, nil
}

func (l *largeRow) readPiece() error {
	l.pieces++
	l.decoder.row.Cells = l.decoder.row.Cells[:0]
	l.decoder.bytes = l.decoder.bytes[:0]
	l.copied = l.copied[:0]

	pieceBytes, copiedBytes := l.partition.filter.PieceBytes, 0
	for read := 0; ; read++ {
		if err := l.nextColumn(); err != nil {
			return err
		}

		// If little of the row remains, it is added to this piece, so that a row with one large value needs no Pieces.
		n := len(l.decoder.row.Cells)
		full := n >= row.PieceCells(pieceBytes) ||
			(n > 0 && copiedBytes >= pieceBytes && l.end-l.window.pos > int64(pieceBytes))
		if full || l.column == len(l.columns) {
			return l.window.meter.Spend(row.PieceWork(read, copiedBytes))
		}

		f := &l.columns[l.column]
		l.decoder.wantValues = f.column != nil && (l.selected == nil || l.selected[f.position])
		cell, err := l.copyCell(f, l.decoder.wantValues)
		if err == nil {
			err = l.decodeCell(f, cell)
		}
		if err != nil {
			return err
		}

		if len(l.decoder.row.Cells) > n {
			copiedBytes += len(cell)
		} else {
			l.copied = l.copied[:len(l.copied)-len(cell)] // its column was dropped
		}
	}
}

// nextColumn advances to a column with unread cells, or to the end of the row. It collects the complex deletions that
// it passes in l.decoder.row.
func (l *largeRow) nextColumn() error {
	for l.left == 0 && l.column < len(l.columns) {
		l.column, l.hasLast = l.column+1, false
		switch {
		case l.column == len(l.columns):
			if l.window.pos != l.end {
				return l.partition.corrupt(errLeftover)
			}
		case !l.decoder.present[l.column]:
		case !l.columns[l.column].complex:
			l.left = 1
		default:
			c, err := l.peek(3 * types.UnsignedVIntMax)
			if err != nil {
				return err
			}
			if l.flags&flagComplexDeletion != 0 {
				err = l.decoder.readComplexDeletion(&c, &l.columns[l.column])
			}
			l.left = c.uvint()
			if err := l.consume(&c, err); err != nil {
				return err
			}
		}
	}
	return nil
}

// hasUnreadDeletions reports whether a column after the current one may have a complex deletion.
func (l *largeRow) hasUnreadDeletions() bool {
	for i := l.column + 1; i < len(l.columns) && l.flags&flagComplexDeletion != 0; i++ {
		if l.decoder.present[i] && l.columns[i].complex {
			return true
		}
	}
	return false
}

// skipToLastDeletion finds the remaining complex deletions, each of which is stored just before its column's cells. A
// merge needs all of them before the first cell.
func (l *largeRow) skipToLastDeletion() error {
	l.pieces++ // the first piece is overwritten
	for l.hasUnreadDeletions() {
		for l.left > 0 {
			l.copied = l.copied[:0]
			if _, err := l.copyCell(&l.columns[l.column], false); err != nil {
				return err
			}
			if l.left%16 == 0 {
				if err := l.window.meter.Spend(1); err != nil {
					return err
				}
			}
		}
		if err := l.nextColumn(); err != nil {
			return err
		}
	}
	return nil
}

// copyCell appends the encoding of the next cell to l.copied, and returns it.
func (l *largeRow) copyCell(f *fileColumn, withValue bool) ([]byte, error) {
	l.left--
	c, err := l.peek(1 + 4*types.UnsignedVIntMax)
	if err != nil {
		return nil, err
	}

	flags := c.byte()
	if flags&cellRowTimestamp == 0 {
		c.uvint()
	}
	if flags&(cellDeleted|cellExpiring) != 0 && flags&cellRowTTL == 0 {
		c.uvint()
		if flags&cellExpiring != 0 {
			c.uvint()
		}
	}
	var pathBytes uint64
	if f.complex {
		pathBytes = c.uvint()
	}
	if c.bad || pathBytes > uint64(l.end-l.window.pos) {
		return nil, l.partition.corrupt(errShort)
	}

	from := len(l.copied)
	if from, err = l.copy(from, uint64(c.at)+pathBytes); err != nil || flags&cellEmpty != 0 {
		return l.copied[from:], err
	}

	valueBytes := uint64(f.fixedLength)
	if f.fixedLength < 0 {
		if c, err = l.peek(types.UnsignedVIntMax); err != nil {
			return nil, err
		}
		valueBytes = min(c.uvint(), math.MaxInt64) + uint64(c.at)
	}
	if c.bad || valueBytes > uint64(l.end-l.window.pos) {
		return nil, l.partition.corrupt(errShort)
	}

	if !withValue {
		l.copied[from] |= cellEmpty
		l.window.seek(l.window.pos + int64(valueBytes))
		return l.copied[from:], nil
	}
	from, err = l.copy(from, valueBytes)
	return l.copied[from:], err
}

// copy appends the next n bytes to the cell that starts at l.copied[from], and returns where the cell starts now. If
// there is no space, it moves only that cell to a new buffer, since the earlier ones have been decoded in place.
func (l *largeRow) copy(from int, n uint64) (int, error) {
	if n > uint64(l.end-l.window.pos) {
		return from, l.partition.corrupt(errShort)
	}
	if need := len(l.copied) + int(n); need > cap(l.copied) {
		if err := l.window.file.checkValue(l.window.pos, int64(n)); err != nil {
			return from, err
		}
		if err := l.window.meter.Foresee(row.Work(int(n))); err != nil {
			return from, err
		}

		size := need + min(need, l.partition.filter.PieceBytes)
		if more := size - 2*joinedKeepBytes - l.metered; more > 0 {
			if err := l.window.meter.Buffer(more); err != nil {
				return from, err
			}
			l.metered += more
		}
		l.copied = append(bufpool.Get(size), l.copied[from:]...)
		from = 0
	}
	for left := int(n); left > 0; {
		b, err := l.window.peek(1)
		if err != nil {
			return from, err
		}
		b = b[:min(len(b), left)]
		l.copied = append(l.copied, b...)
		left = left - len(b)
		l.window.skip(len(b))
	}
	return from, nil
}

// decodeCell appends a cell to the piece, unless its column was dropped.
func (l *largeRow) decodeCell(f *fileColumn, cell []byte) error {
	n := len(l.decoder.row.Cells)
	err := l.decoder.readCell(&byteCursor{b: cell}, f, f.column != nil)
	if err == nil && f.complex && len(l.decoder.row.Cells) > n {
		order := l.decoder.row.Cells[n].PathOrder
		if l.hasLast && bytes.Compare(l.lastOrder, order) >= 0 {
			err = errElementOrder
		}
		l.lastOrder = append(l.lastOrder[:0], order...)
		l.hasLast = true
	}
	if err != nil {
		return l.partition.corrupt(fmt.Errorf("column %s: %w", f.name, err))
	}
	return nil
}

// detach lets the row outlive the next one of its partition, and returns an estimate of its memory. The read must be
// Sequential: such a window pins no block, so it need not be closed.
func (l *largeRow) detach() int {
	assert.That(l.window.opts.Sequential && l.window.meter == nil, "sstable: cannot detach a row from this read")
	l.partition.largeRow = nil
	return cap(l.copied) + cap(l.decoder.row.Cells)*row.CellBytes + readAheadBytes + int(l.window.file.blockSize)
}

// sizeBytes returns the size of the buffer for pieces. l may be nil.
func (l *largeRow) sizeBytes() int {
	if l == nil {
		return 0
	}
	return cap(l.copied)
}

// close unpins the window's block, and invalidates the cells of the current piece. l may be nil.
func (l *largeRow) close() {
	if l != nil {
		l.window.meter.Unbuffer(l.metered)
		l.window.close()
		bufpool.Put(l.copied)
		l.copied = nil
	}
}

var errPiecesChanged = errors.New("the cells of a large row changed while it was written")

// encodeLarge writes a row with Pieces. The format puts the size of the row and the number of cells of each column
// first, so it reads the cells twice: once to measure them, and once to write them.
func (w *Writer) encodeLarge(r *row.Row, previous int64) error {
	e := &w.rows
	columns := e.columns(r.Static)
	counts := make([]int, len(columns))
	var size int64
	var buf []byte
	err := r.EachPiece(func(cells []row.Cell) (err error) {
		w.stats.rowCells(r, cells)
		for i := 0; i < len(cells) && err == nil; i++ {
			c := &cells[i]
			buf, err = e.appendCell(buf[:0], &columns[c.Column], c, &r.Liveness)
			size += int64(len(buf))
			counts[c.Column]++
		}
		return err
	})
	if err != nil {
		return err
	}

	missing := e.markPresent(r, len(columns))
	starts := make([][]byte, len(columns))
	for i, n := range counts {
		if n > 0 && !e.present[i] {
			e.present[i], missing = true, missing-1
		}
		if e.present[i] {
			starts[i], err = e.appendColumnStart(nil, r, &columns[i], n)
			if err != nil {
				return err
			}
			size += int64(len(starts[i]))
		}
	}

	flags := e.rowFlags(r, missing)
	if buf, err = e.appendRowStart(nil, r, flags, missing, previous); err != nil {
		return err
	}
	size += int64(len(buf))
	if err := e.checkRowSize(size); err != nil {
		return err
	}

	w.data.pending = appendUvint(appendRowHead(w.data.pending, r, flags), uint64(size))
	end := w.data.size() + size
	w.data.pending = append(w.data.pending, buf...)
	if err := w.encodePieces(r, starts); err != nil || w.data.size() == end {
		return err
	}
	return errPiecesChanged
}

// encodePieces writes the columns of a large row. starts has the bytes that precede the cells of each column.
func (w *Writer) encodePieces(r *row.Row, starts [][]byte) error {
	columns := w.rows.columns(r.Static)
	started := 0
	startColumns := func(n int) {
		for ; started < n; started++ {
			w.data.pending = append(w.data.pending, starts[started]...)
		}
	}
	err := r.EachPiece(func(cells []row.Cell) (err error) {
		for i := range cells {
			c := &cells[i]
			startColumns(int(c.Column) + 1)
			if int(c.Column) < started-1 {
				return fmt.Errorf("cells out of order at column %d", c.Column)
			}
			w.data.pending, err = w.rows.appendCell(w.data.pending, &columns[c.Column], c, &r.Liveness)
			if err != nil {
				return err
			}
			w.data.flushChunks()
		}
		return w.check()
	})
	startColumns(len(columns))
	return err
}
