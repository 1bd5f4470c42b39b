package sstable

import (
	"bytes"
	"slices"

	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/store/row"
)

// The format has no index of the cells of a row. Repairs and view updates read a large row in pages, with a new read
// for each, so an SSTable remembers where the latest pages began. Otherwise the time would be quadratic in the size.

// cellOffset is a position of a largeRow between two pieces.
type cellOffset struct {
	pos    int64
	column int
	left   uint64
}

// bookmark is a position in a large row. It is immutable.
type bookmark struct {
	start   int64         // identifies the row
	table   *schema.Table // gives the positions of the columns in after and complex
	at      cellOffset
	after   row.Cell              // no cell before at follows this one
	complex []row.ComplexDeletion // of the whole row
}

// bookmarksMax is enough for the few rows of one SSTable that are read in pages at the same time.
const bookmarksMax = 8

type bookmarks struct {
	mu     checked.Mutex
	recent []bookmark // oldest first
}

// find returns the furthest bookmark from which the cells that follow after can be read, or else a new one.
func (bo *bookmarks) find(start int64, table *schema.Table, after *row.Cell) (best bookmark, found bool) {
	bo.mu.Lock()
	defer bo.mu.Unlock()
	best = bookmark{start: start, table: table}
	for _, b := range bo.recent {
		usable := b.start == start && b.table == table && len(row.CellsAfter([]row.Cell{b.after}, after)) == 0
		if usable && b.at.pos > best.at.pos {
			best, found = b, true
		}
	}
	return best, found
}

func (bo *bookmarks) add(b bookmark) {
	bo.mu.Lock()
	defer bo.mu.Unlock()
	if len(bo.recent) == bookmarksMax {
		bo.recent = slices.Delete(bo.recent, 0, 1)
	}
	bo.recent = append(bo.recent, b)
}

// resume completes decoder.row with Pieces that start with the first piece that has a cell beyond after.
func (l *largeRow) resume(d *rowDecoder, after *row.Cell) error {
	b, known := l.window.file.bookmarks.find(l.start, d.table, after)
	if known {
		l.first = b.at
		l.Rewind()
	}
	for {
		b.at = cellOffset{l.window.pos, l.column, l.left}
		if err := l.readPiece(); err != nil {
			return err
		}
		if cells := l.decoder.row.Cells; len(cells) == 0 || len(row.CellsAfter(cells, after)) > 0 {
			break
		}
	}
	if !known {
		if err := l.skipToLastDeletion(); err != nil {
			return err
		}
		b.complex = slices.Clone(l.decoder.row.Complex)
	}
	b.after = row.Cell{Column: after.Column, PathOrder: bytes.Clone(after.PathOrder)}
	l.window.file.bookmarks.add(b)
	l.first, l.pieces = b.at, 0
	d.row.Complex = append(d.row.Complex, b.complex...)
	d.row.Pieces = l
	return nil
}
