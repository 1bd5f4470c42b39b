package sstable

import (
	"errors"
	"fmt"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// rowEncoder encodes rows and markers, reusing its buffers.
type rowEncoder struct {
	limits  Limits
	layout  layout
	bases   Bases
	table   *schema.Table
	present []bool
	width   int // encoded size of the previous body's length

	regulars, statics []columnInfo // initialized lazily
}

// columnInfo caches the properties of a column's type that are needed for every cell.
type columnInfo struct {
	*schema.Column
	complex bool
	fixed   int // value length; negative if values are length-prefixed
}

func columnInfos(columns []*schema.Column) []columnInfo {
	out := make([]columnInfo, len(columns))
	for i, c := range columns {
		out[i] = columnInfo{c, c.IsComplex(), c.Type.FixedLength()}
	}
	return out
}

func (e *rowEncoder) columns(static bool) []columnInfo {
	if e.regulars == nil {
		e.regulars, e.statics = columnInfos(e.table.Regulars), columnInfos(e.table.Statics)
	}
	if static {
		return e.statics
	}
	return e.regulars
}

// beginBody reserves space for the length that precedes the body of a row or marker, and returns the offset at which
// the body starts. The length is a vint whose size is not known yet, so beginBody guesses that it is the same as for
// the previous body.
func (e *rowEncoder) beginBody(dst []byte) (out []byte, at int) {
	e.width = max(e.width, 1)
	return append(dst, make([]byte, e.width)...), len(dst) + e.width
}

// endBody fills in the length of the body that starts at offset at, moving the body if the guess was wrong.
func (e *rowEncoder) endBody(dst []byte, at int) []byte {
	n := len(dst) - at
	from := at - e.width
	if width := types.UnsignedVIntSize(uint64(n)); width != e.width {
		dst = slices.Grow(dst, width)[:from+width+n]
		copy(dst[from+width:], dst[at:at+n])
		e.width = width
	}
	var length [types.UnsignedVIntMax]byte
	copy(dst[from:], appendUvint(length[:0], uint64(n)))
	return dst
}

var errLocalTime = errors.New("deletion or expiry time is out of range for the format version")

// localTime appends a local deletion time as its difference from the base. As in Cassandra, the difference is truncated
// to 32 bits and then sign-extended.
func (e *rowEncoder) localTime(dst []byte, t int64) []byte {
	return appendUvint(dst, uint64(int64(int32(t-e.bases.MinLocalTime))))
}

func (e *rowEncoder) timestamp(dst []byte, ts int64) []byte {
	return appendUvint(dst, uint64(ts-e.bases.MinTimestamp))
}

func (e *rowEncoder) ttl(dst []byte, ttl int32) []byte {
	return appendUvint(dst, uint64(int64(int32(int64(ttl)-e.bases.MinTTL))))
}

func (e *rowEncoder) deletion(dst []byte, d row.Deletion) []byte {
	return e.localTime(e.timestamp(dst, d.Timestamp), d.LocalTime)
}

func (e *rowEncoder) checkLocal(t int64) error {
	if t < 0 || (t > e.layout.maxLocalTime() && t != row.NoDeletionTime) {
		return fmt.Errorf("%w: %d", errLocalTime, t)
	}
	return nil
}

// appendRow encodes a row. previous is the size of the preceding item, or 0 for a static row.
func (e *rowEncoder) appendRow(dst []byte, r *row.Row, previous int64) ([]byte, error) {
	columns := e.columns(r.Static)
	missing := e.markPresent(r, len(columns))
	flags := e.rowFlags(r, missing)
	dst, at := e.beginBody(appendRowHead(dst, r, flags))
	dst, err := e.appendRowStart(dst, r, flags, missing, previous)
	if err == nil {
		dst, err = e.appendColumns(dst, r, columns)
	}
	if err == nil {
		err = e.checkRowSize(int64(len(dst) - at))
	}
	if err != nil {
		return nil, err
	}
	return e.endBody(dst, at), nil
}

func (e *rowEncoder) checkRowSize(size int64) error {
	if size > e.limits.row() {
		return fmt.Errorf("%w: a row of %d bytes, the limit is %d; delete the row or some of its elements",
			ErrTooLarge, size, e.limits.row())
	}
	return nil
}

// appendRowHead appends what precedes the length of a row's body.
func appendRowHead(dst []byte, r *row.Row, flags byte) []byte {
	if r.Static {
		return append(dst, flags, extStatic)
	}
	dst = append(dst, flags)
	return append(dst, r.Clustering.Values...)
}

// appendRowStart appends the part of a row's body that precedes its columns.
func (e *rowEncoder) appendRowStart(dst []byte, r *row.Row, flags byte, missing int, previous int64) ([]byte, error) {
	dst = appendUvint(dst, uint64(previous))
	if flags&flagTimestamp != 0 {
		dst = e.timestamp(dst, r.Liveness.Timestamp)
	}
	if flags&flagTTL != 0 {
		if err := e.checkLocal(r.Liveness.LocalTime); err != nil {
			return nil, err
		}
		dst = e.localTime(e.ttl(dst, r.Liveness.TTL), r.Liveness.LocalTime)
	}
	if flags&flagDeletion != 0 {
		if err := e.checkLocal(r.Deletion.LocalTime); err != nil {
			return nil, err
		}
		dst = e.deletion(dst, r.Deletion)
	}
	if flags&flagAllColumns == 0 {
		dst = appendSubset(dst, e.present, missing)
	}
	return dst, nil
}

// markPresent records which columns the row has data for, and returns the number of missing columns.
func (e *rowEncoder) markPresent(r *row.Row, n int) (missing int) {
	e.present = append(e.present[:0], make([]bool, n)...)
	for i := range r.Cells {
		e.present[r.Cells[i].Column] = true
	}
	for i := range r.Complex {
		e.present[r.Complex[i].Column] = true
	}
	for _, p := range e.present {
		if !p {
			missing++
		}
	}
	return missing
}

func (e *rowEncoder) rowFlags(r *row.Row, missing int) (flags byte) {
	if !r.Liveness.IsEmpty() {
		flags |= flagTimestamp
		if r.Liveness.TTL != 0 {
			flags |= flagTTL
		}
	}
	if !r.Deletion.IsLive() {
		flags |= flagDeletion
	}
	if missing == 0 {
		flags |= flagAllColumns
	}
	if len(r.Complex) > 0 {
		flags |= flagComplexDeletion
	}
	if r.Static {
		flags |= flagExtended
	}
	return flags
}

// appendSubset encodes which columns are present. With fewer than 64 columns, it writes a bitmap of the missing
// columns. Otherwise it lists either the present or the missing columns, whichever list is shorter.
func appendSubset(dst []byte, present []bool, missing int) []byte {
	n := len(present)
	if n < largeSubset {
		var bitmap uint64
		for i, p := range present {
			if !p {
				bitmap |= 1 << i
			}
		}
		return appendUvint(dst, bitmap)
	}
	dst = appendUvint(dst, uint64(missing))
	listPresent := n-missing < n/2
	for i, p := range present {
		if p == listPresent {
			dst = appendUvint(dst, uint64(i))
		}
	}
	return dst
}

// appendColumnStart appends what precedes the n cells of a column.
func (e *rowEncoder) appendColumnStart(dst []byte, r *row.Row, c *columnInfo, n int) ([]byte, error) {
	if !c.complex {
		if n != 1 {
			return dst, fmt.Errorf("%d cells for simple column %s", n, c.Name)
		}
		return dst, nil
	}
	if len(r.Complex) > 0 {
		d := row.Live()
		if i, ok := slices.BinarySearchFunc(r.Complex, c.Position, func(d row.ComplexDeletion, column int) int {
			return int(d.Column) - column
		}); ok {
			d = r.Complex[i].Deletion
			if err := e.checkLocal(d.LocalTime); err != nil {
				return dst, err
			}
		}
		dst = e.deletion(dst, d)
	}
	return appendUvint(dst, uint64(n)), nil
}

func (e *rowEncoder) appendColumns(dst []byte, r *row.Row, columns []columnInfo) ([]byte, error) {
	cells := r.Cells
	for i := range columns {
		if !e.present[i] {
			continue
		}
		c, n := &columns[i], 0
		for n < len(cells) && int(cells[n].Column) == i {
			n++
		}
		var err error
		if c.complex || n != 1 {
			if dst, err = e.appendColumnStart(dst, r, c, n); err != nil {
				return dst, err
			}
		}
		for j := range n {
			if dst, err = e.appendCell(row.GrowFor(dst, cells[j:]), c, &cells[j], &r.Liveness); err != nil {
				return dst, err
			}
		}
		cells = cells[n:]
	}
	if len(cells) > 0 {
		return dst, fmt.Errorf("cells out of order at column %d", cells[0].Column)
	}
	return dst, nil
}

func (e *rowEncoder) appendCell(dst []byte, col *columnInfo, c *row.Cell, l *row.Liveness) ([]byte, error) {
	var flags byte
	expiring := c.Flags&row.Expiring != 0
	if c.Flags&row.Tombstone != 0 {
		flags |= cellDeleted
	}
	if expiring {
		flags |= cellExpiring
	}
	if len(c.Value) == 0 {
		flags |= cellEmpty
	}
	if !l.IsEmpty() && c.Timestamp == l.Timestamp {
		flags |= cellRowTimestamp
	}
	if expiring && l.TTL != 0 && c.TTL == l.TTL && c.LocalTime == l.LocalTime {
		flags |= cellRowTTL
	}
	dst = append(dst, flags)

	if flags&cellRowTimestamp == 0 {
		dst = e.timestamp(dst, c.Timestamp)
	}
	if flags&(cellDeleted|cellExpiring) != 0 && flags&cellRowTTL == 0 {
		if err := e.checkLocal(c.LocalTime); err != nil {
			return dst, err
		}
		dst = e.localTime(dst, c.LocalTime)
		if expiring {
			dst = e.ttl(dst, c.TTL)
		}
	}

	if col.complex {
		dst = appendBlockV(dst, c.Path)
	}
	if flags&cellEmpty == 0 {
		if n := col.fixed; n < 0 {
			dst = appendUvint(dst, uint64(len(c.Value)))
		} else if len(c.Value) != n {
			return dst, fmt.Errorf("value of %d bytes for column %s, expected %d", len(c.Value), col.Name, n)
		}
		dst = append(dst, c.Value...)
	}
	return dst, nil
}

// appendMarker appends a marker.
func (e *rowEncoder) appendMarker(dst []byte, m *row.Marker, previous int64) ([]byte, error) {
	dst = append(dst, flagMarker, markerKind(m))
	dst = appendU16(dst, uint16(m.Size))
	if m.Size > 0 {
		dst = append(dst, m.Bound.Values...)
	}
	dst, at := e.beginBody(dst)
	dst = appendUvint(dst, uint64(previous))
	for _, d := range []row.Deletion{m.Before, m.After} {
		if d.IsLive() {
			continue
		}
		if err := e.checkLocal(d.LocalTime); err != nil {
			return nil, err
		}
		dst = e.deletion(dst, d)
	}
	return e.endBody(dst, at), nil
}

func markerKind(m *row.Marker) byte {
	switch {
	case m.After.IsLive() && m.AfterPrefix:
		return kindInclEnd
	case m.After.IsLive():
		return kindExclEnd
	case m.Before.IsLive() && m.AfterPrefix:
		return kindExclStart
	case m.Before.IsLive():
		return kindInclStart
	case m.AfterPrefix:
		return kindInclEndExclStart
	}
	return kindExclEndInclStart
}
