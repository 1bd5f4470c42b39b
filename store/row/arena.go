package row

import (
	"bytes"
	"slices"
)

// Arena allocates copies of rows and markers from shared chunks, to save allocations. A copy is valid until Reset.
type Arena struct {
	bytes   []byte
	cells   []Cell
	complex []ComplexDeletion
}

// Chunks double up to these sizes. They start small, because many arenas hold a single row.
const (
	arenaBytes = 16 << 10
	arenaCells = 64
)

// nextChunk returns an empty chunk that follows last, and has a capacity of at least need.
func nextChunk[T any](last []T, need, limit int) []T {
	return make([]T, 0, max(need, limit/32, min(2*cap(last), limit)))
}

// Reset makes the memory available for reuse and invalidates all copies.
func (a *Arena) Reset() {
	a.bytes = a.bytes[:0]
	a.cells = a.cells[:0]
	a.complex = a.complex[:0]
}

// Bytes returns a copy of b. It preserves the difference between nil and empty.
func (a *Arena) Bytes(b []byte) []byte {
	if b == nil {
		return nil
	}
	if len(b) == 0 {
		return []byte{}
	}
	if len(b) > cap(a.bytes)-len(a.bytes) {
		// A new chunk could waste more than the copy takes.
		if len(b) > arenaBytes/8 && len(a.bytes) > 0 && cap(a.bytes) >= arenaBytes {
			return slices.Clip(bytes.Clone(b))
		}
		a.bytes = nextChunk(a.bytes, len(b), arenaBytes)
	}
	from := len(a.bytes)
	a.bytes = append(a.bytes, b...)
	return a.bytes[from:len(a.bytes):len(a.bytes)]
}

func (a *Arena) clustering(c Clustering) Clustering {
	return Clustering{Order: a.Bytes(c.Order), Values: a.Bytes(c.Values)}
}

// Row overwrites dst with a deep copy of r.
func (a *Arena) Row(dst, r *Row) {
	r.mustBeWhole()
	*dst = *r
	dst.Clustering = a.clustering(r.Clustering)
	if n := len(r.Complex); n > cap(a.complex)-len(a.complex) {
		a.complex = nextChunk(a.complex, n, arenaCells)
	}
	from := len(a.complex)
	a.complex = append(a.complex, r.Complex...)
	dst.Complex = a.complex[from:len(a.complex):len(a.complex)]
	if n := len(r.Cells); n > cap(a.cells)-len(a.cells) {
		a.cells = nextChunk(a.cells, n, arenaCells)
	}
	from = len(a.cells)
	a.cells = append(a.cells, r.Cells...)
	dst.Cells = a.cells[from:len(a.cells):len(a.cells)]
	for i := range dst.Cells {
		a.Cell(&dst.Cells[i])
	}
}

// Cell replaces the path and value of c with copies.
func (a *Arena) Cell(c *Cell) {
	path := c.Path
	c.Path, c.Value = a.Bytes(path), a.Bytes(c.Value)
	if len(path) > 0 && len(c.PathOrder) > 0 && &path[0] == &c.PathOrder[0] {
		c.PathOrder = c.Path
	} else {
		c.PathOrder = a.Bytes(c.PathOrder)
	}
}

// Marker overwrites dst with a deep copy of m.
func (a *Arena) Marker(dst, m *Marker) {
	*dst = *m
	dst.Bound = a.clustering(m.Bound)
}

// Size estimates the size of the row in bytes, for memory accounting and limits.
func (r *Row) Size() int {
	n := len(r.Clustering.Values) + 16
	for i := range r.Cells {
		n += len(r.Cells[i].Path) + len(r.Cells[i].Value) + 16
	}
	return n + 16*len(r.Complex)
}

// Equal reports whether two rows have the same content. It does not compare Clustering.Order and Cell.PathOrder, which
// are derived from the other fields.
func (r *Row) Equal(s *Row) bool {
	if r.Static != s.Static || !bytes.Equal(r.Clustering.Values, s.Clustering.Values) || r.Liveness != s.Liveness ||
		r.Deletion != s.Deletion || len(r.Complex) != len(s.Complex) || len(r.Cells) != len(s.Cells) {
		return false
	}
	for i := range r.Complex {
		if r.Complex[i] != s.Complex[i] {
			return false
		}
	}
	for i := range r.Cells {
		if !r.Cells[i].Equal(&s.Cells[i]) {
			return false
		}
	}
	return true
}

// Equal reports whether two cells have the same content.
func (c *Cell) Equal(d *Cell) bool {
	return c.Column == d.Column && c.Flags == d.Flags && c.TTL == d.TTL && c.Timestamp == d.Timestamp &&
		c.LocalTime == d.LocalTime && bytes.Equal(c.Path, d.Path) && bytes.Equal(c.Value, d.Value)
}

// Equal reports whether two markers have the same bound and deletions.
func (m *Marker) Equal(o *Marker) bool {
	return m.Size == o.Size && m.AfterPrefix == o.AfterPrefix && m.Before == o.Before && m.After == o.After &&
		bytes.Equal(m.Bound.Values, o.Bound.Values)
}
