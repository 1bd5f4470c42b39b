package sstable

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// rowDecoder decodes rows and markers. Its results alias the input and its own buffers, and are valid until the next
// call of head.
type rowDecoder struct {
	limits  Limits
	layout  layout
	bases   Bases
	mapping *mapping
	table   *schema.Table
	// statics and regulars select columns by storage index; nil selects all.
	statics, regulars []bool
	wantValues        bool // the current column's values are wanted
	unordered         bool // skip computing the byte-comparable form of clusterings

	item       row.Unfiltered
	row        row.Row
	marker     row.Marker
	bytes      []byte
	components [][]byte
	present    []bool
}

// head is the decoded header of a row or marker: everything up to its body. It is enough to skip the item, or to
// compare its position with a slice.
type head struct {
	flags      byte
	kind       byte // bound kind, for a marker
	static     bool
	end        bool // end of the partition
	size       int  // components of a marker
	clustering row.Clustering
	bodyAt     int
	total      int // bytes from flags to the end of the body
}

var (
	errFlags    = errors.New("invalid flags")
	errLeftover = errors.New("trailing bytes in row body")

	errElementOrder = errors.New("elements out of order")
)

// byteCursor decodes fields from b without copying them. When the input is too short, it sets bad instead of allocating
// an error.
type byteCursor struct {
	b   []byte
	at  int
	bad bool
}

func (c *byteCursor) byte() byte {
	if c.at >= len(c.b) {
		c.bad = true
		return 0
	}
	c.at++
	return c.b[c.at-1]
}

func (c *byteCursor) uvint() uint64 {
	if c.at < len(c.b) && c.b[c.at] < 0x80 {
		c.at++
		return uint64(c.b[c.at-1])
	}
	if c.at >= len(c.b) {
		c.bad = true
		return 0
	}
	v, n := types.UnsignedVInt(c.b[c.at:])
	if n <= 0 {
		c.bad = true
		return 0
	}
	c.at += n
	return v
}

func (c *byteCursor) take(n uint64) []byte {
	if c.bad || n > uint64(len(c.b)-c.at) {
		c.bad = true
		return nil
	}
	v := c.b[c.at : c.at+int(n) : c.at+int(n)]
	c.at += int(n)
	return v
}

// head decodes the flags, clustering and body size at the start of b. ok is false if b is too short; the caller must
// then supply more bytes or report corruption.
func (r *rowDecoder) head(b []byte, h *head) (ok bool, err error) {
	r.bytes = r.bytes[:0]
	c := byteCursor{b: b}
	*h = head{flags: c.byte()}
	if c.bad {
		return false, nil
	}

	if h.flags&flagEnd != 0 {
		if h.flags != flagEnd {
			return false, errFlags
		}
		h.end, h.total = true, 1
		return true, nil
	}

	if h.flags&flagExtended != 0 {
		ext := c.byte()
		if c.bad {
			return false, nil
		}
		if ext&^(extStatic|extShadowable) != 0 || h.flags&flagMarker != 0 {
			return false, errFlags
		}
		h.static = ext&extStatic != 0
	}

	if h.flags&flagMarker != 0 {
		if ok, err := r.markerHead(&c, h); !ok || err != nil {
			return false, err
		}
	} else if !h.static {
		if ok, err := r.clustering(&c, len(r.table.Clustering), h); !ok || err != nil {
			return false, err
		}
	}

	size := c.uvint()
	if c.bad {
		return false, nil
	}
	if size > uint64(r.limits.row()) { // limits what a corrupt length can make us buffer
		return false, fmt.Errorf("invalid row size %d", size)
	}
	h.bodyAt = c.at
	h.total = c.at + int(size)
	if h.flags&flagMarker != 0 && r.layout.longDeletionTime {
		return measureMarker(&c, h)
	}
	return true, nil
}

// measureMarker corrects h.total by decoding the body of a marker, at which c must be. Cassandra 5.0 computes the
// stated size before it truncates the local deletion times to 32 bits, and ignores it when reading.
func measureMarker(c *byteCursor, h *head) (ok bool, err error) {
	const deletionErrorMax = 4 // bytes by which the size of a truncated time can differ
	deletions := 1
	if h.kind == kindExclEndInclStart || h.kind == kindInclEndExclStart {
		deletions = 2
	}
	c.uvint() // size of the previous row
	for range deletions {
		c.uvint() // timestamp
		c.uvint() // local deletion time
	}
	if c.bad {
		return false, nil
	}
	if max(c.at-h.total, h.total-c.at) > deletions*deletionErrorMax {
		return false, fmt.Errorf("range tombstone marker has %d bytes, but states %d", c.at, h.total)
	}
	h.total = c.at
	return true, nil
}

func (r *rowDecoder) markerHead(c *byteCursor, h *head) (bool, error) {
	if h.flags != flagMarker {
		return false, errFlags
	}
	h.kind = c.byte()
	size := c.take(2)
	if c.bad {
		return false, nil
	}
	if _, ok := boundAfter(h.kind); !ok {
		return false, fmt.Errorf("invalid range tombstone marker kind %d", h.kind)
	}
	h.size = int(size[0])<<8 | int(size[1])
	if h.size > len(r.table.Clustering) {
		return false, fmt.Errorf("bound has too many components: %d", h.size)
	}
	return r.clustering(c, h.size, h)
}

// clustering reads a values block and computes its byte-comparable form.
func (r *rowDecoder) clustering(c *byteCursor, size int, h *head) (bool, error) {
	ts := r.table.ClusteringTypes()
	reversed := r.table.ClusteringReversed()
	bound := h.flags&flagMarker != 0
	if size == 0 && !bound {
		return true, nil
	}

	vs := row.ReadValues(ts, size, c.b[c.at:])
	r.components = r.components[:0]
	for v, ok := vs.Next(); ok; v, ok = vs.Next() {
		r.components = append(r.components, v)
	}
	if vs.Err() != nil {
		// Either b is too short or the bytes are corrupt. Assume that b is too short, so that the caller supplies more
		// input. If there is no more input, the caller reports corruption.
		return false, nil //nolint:nilerr // see above
	}

	n := len(c.b) - c.at - len(vs.Rest())
	h.clustering.Values = c.take(uint64(n))
	if r.unordered {
		return true, nil
	}

	from := len(r.bytes)
	if bound {
		after, _ := boundAfter(h.kind)
		r.bytes = types.AppendBound(r.bytes, ts, reversed, r.components, after)
	} else {
		r.bytes = types.AppendClustering(r.bytes, ts, reversed, r.components)
	}
	h.clustering.Order = r.bytes[from:len(r.bytes):len(r.bytes)]
	return true, nil
}

func (r *rowDecoder) readDeletion(c *byteCursor) (row.Deletion, error) {
	d := row.Deletion{Timestamp: int64(c.uvint()) + r.bases.MinTimestamp}
	delta := c.uvint()
	if c.bad {
		return d, errShort
	}
	if d.Timestamp == row.NoTimestamp {
		return row.Live(), nil
	}
	var err error
	d.LocalTime, err = r.localTime(delta)
	return d, err
}

func (r *rowDecoder) localTime(delta uint64) (int64, error) {
	t := r.bases.MinLocalTime + int64(int32(delta))
	if r.layout.longDeletionTime { // the difference was truncated to 32 bits, so the sum wraps around
		t = localTimeOA(uint32(t))
	}
	if t < 0 {
		return 0, errOverflowedExpiry
	}
	if int64(int32(delta)) != int64(delta) || t > r.layout.maxLocalTime()+2 {
		return 0, errDeletion
	}
	return t, nil
}

// body decodes the row or marker whose header is h. It returns nil, nil for a row that is empty, for example because
// its columns were dropped.
func (r *rowDecoder) body(b []byte, h *head) (*row.Unfiltered, error) {
	c := byteCursor{b: b[:h.total], at: h.bodyAt}
	c.uvint() // size of the previous row
	var err error
	if h.flags&flagMarker != 0 {
		err = r.markerBody(&c, h)
		r.item = row.Unfiltered{Marker: &r.marker}
	} else {
		err = r.rowBody(&c, h)
		r.item = row.Unfiltered{Row: &r.row}
	}
	switch {
	case err != nil:
		return nil, err
	case c.bad:
		return nil, errShort
	case c.at != h.total:
		return nil, errLeftover
	}
	if r.item.Row != nil && isEmpty(r.item.Row) {
		return nil, nil
	}
	return &r.item, nil
}

func isEmpty(r *row.Row) bool {
	return r.Liveness.IsEmpty() && r.Deletion.IsLive() && len(r.Complex) == 0 && len(r.Cells) == 0 && r.Pieces == nil
}

func (r *rowDecoder) markerBody(c *byteCursor, h *head) (err error) {
	m := &r.marker
	*m = row.Marker{Bound: h.clustering, Size: h.size, Before: row.Live(), After: row.Live()}
	m.AfterPrefix, _ = boundAfter(h.kind)
	ends := h.kind == kindExclEnd || h.kind == kindInclEnd
	starts := h.kind == kindInclStart || h.kind == kindExclStart
	if !starts {
		m.Before, err = r.readDeletion(c)
		if err != nil {
			return err
		}
	}
	if !ends {
		m.After, err = r.readDeletion(c)
		if err != nil {
			return err
		}
	}
	closesNothing := !starts && m.Before.IsLive()
	opensNothing := !ends && m.After.IsLive()
	if closesNothing || opensNothing {
		return errDeletion
	}
	return nil
}

// columnsOf returns the file's static or regular columns, and the selection among the table's.
func (r *rowDecoder) columnsOf(static bool) (columns []fileColumn, selected []bool) {
	if static {
		return r.mapping.statics, r.statics
	}
	return r.mapping.regulars, r.regulars
}

// rowStart decodes the part of a row's body that precedes its columns.
func (r *rowDecoder) rowStart(c *byteCursor, h *head) (err error) {
	w := &r.row
	*w = row.Row{
		Static:     h.static,
		Whole:      r.table.NeedsMarkers(),
		Clustering: h.clustering,
		Liveness:   row.NoLiveness(),
		Deletion:   row.Live(),
		Complex:    w.Complex[:0],
		Cells:      w.Cells[:0],
	}

	if h.flags&flagTimestamp != 0 {
		w.Liveness.Timestamp = int64(c.uvint()) + r.bases.MinTimestamp
		if h.flags&flagTTL != 0 {
			w.Liveness.TTL, err = r.ttl(c.uvint())
			if err != nil {
				return err
			}
			w.Liveness.LocalTime, err = r.localTime(c.uvint())
			if err != nil {
				return err
			}
		}
	} else if h.flags&flagTTL != 0 {
		return errFlags
	}

	if h.flags&flagDeletion != 0 {
		w.Deletion, err = r.readDeletion(c)
		if err != nil {
			return err
		}
	}

	columns, _ := r.columnsOf(h.static)
	return r.readSubset(c, len(columns), h.flags&flagAllColumns != 0)
}

func (r *rowDecoder) rowBody(c *byteCursor, h *head) error {
	if err := r.rowStart(c, h); err != nil {
		return err
	}
	columns, wanted := r.columnsOf(h.static)
	for i := range columns {
		if !r.present[i] {
			continue
		}
		f := &columns[i]
		// A live cell in any column keeps the row alive, so the cells of unselected columns are returned too, only
		// without their values. See row.Filter.
		r.wantValues = f.column != nil && (wanted == nil || wanted[f.position])
		if err := r.readColumn(c, f, f.column != nil, h.flags&flagComplexDeletion != 0); err != nil {
			return fmt.Errorf("column %s: %w", f.name, err)
		}
	}
	return nil
}

func (r *rowDecoder) ttl(delta uint64) (int32, error) {
	v := r.bases.MinTTL + int64(int32(delta))
	if v < 0 || v > math.MaxInt32 {
		return 0, fmt.Errorf("invalid TTL %d", v)
	}
	return int32(v), nil
}

// readSubset decodes which of the file's n columns the row has, into r.present. If the argument all is true, the row
// has every column and nothing is encoded. See appendSubset for the encoding.
func (r *rowDecoder) readSubset(c *byteCursor, n int, all bool) error {
	if cap(r.present) < n {
		r.present = make([]bool, n)
	}
	r.present = r.present[:n]
	for i := range r.present {
		r.present[i] = true
	}
	if all {
		return nil
	}

	v := c.uvint()
	if n < largeSubset {
		if v>>n != 0 {
			return fmt.Errorf("invalid column bitmap %#x for %d columns", v, n)
		}
		for i := range r.present {
			r.present[i] = v>>i&1 == 0
		}
		return nil
	}
	if v > uint64(n) {
		return fmt.Errorf("invalid column subset: %d of %d columns missing", v, n)
	}

	// A large subset lists the columns that are present if there are fewer than n/2, and otherwise the columns that are
	// missing.
	listed := int(v)
	value := false
	if n-int(v) < n/2 {
		listed = n - int(v)
		value = true
		clear(r.present)
	}

	last := -1
	for range listed {
		i := c.uvint()
		if c.bad || i >= uint64(n) || int(i) <= last {
			return fmt.Errorf("invalid column subset: index %d with %d columns", i, n)
		}
		r.present[i], last = value, int(i)
	}
	return nil
}

func (r *rowDecoder) readColumn(c *byteCursor, f *fileColumn, keep, complexDeletions bool) error {
	if !f.complex {
		return r.readCell(c, f, keep)
	}
	if complexDeletions {
		if err := r.readComplexDeletion(c, f); err != nil {
			return err
		}
	}
	n := c.uvint()
	first := len(r.row.Cells)
	for i := uint64(0); i < n && !c.bad; i++ {
		before := len(r.row.Cells)
		if err := r.readCell(c, f, keep); err != nil {
			return err
		}
		if k := len(r.row.Cells); k > before && before > first &&
			bytes.Compare(r.row.Cells[k-2].PathOrder, r.row.Cells[k-1].PathOrder) >= 0 {
			return errElementOrder
		}
	}
	return nil
}

// readComplexDeletion decodes the deletion of a column and appends it to the row, unless the column was dropped.
func (r *rowDecoder) readComplexDeletion(c *byteCursor, f *fileColumn) error {
	d, err := r.readDeletion(c)
	if err == nil && f.column != nil && !d.IsLive() && d.Timestamp > f.droppedAt {
		r.row.Complex = append(r.row.Complex, row.ComplexDeletion{Column: f.position, Deletion: d})
	}
	return err
}

// readCell decodes a cell and appends it to the row, unless its column was dropped.
func (r *rowDecoder) readCell(c *byteCursor, f *fileColumn, keep bool) (err error) {
	flags := c.byte()
	if flags&^(cellDeleted|cellExpiring|cellEmpty|cellRowTimestamp|cellRowTTL) != 0 ||
		flags&(cellDeleted|cellExpiring) == cellDeleted|cellExpiring {
		return errFlags
	}

	// The cell is built in its place beyond the end of the row, because copying it would take as long as decoding it.
	count := len(r.row.Cells)
	if count == cap(r.row.Cells) {
		r.row.Cells = slices.Grow(r.row.Cells, 1)
	}
	out, l := &r.row.Cells[:count+1][count], &r.row.Liveness
	*out = row.Cell{}
	out.Column = f.position
	out.Timestamp = l.Timestamp
	out.LocalTime = row.NoDeletionTime
	if flags&cellRowTimestamp == 0 {
		out.Timestamp = int64(c.uvint()) + r.bases.MinTimestamp
	}
	switch {
	case flags&cellRowTTL != 0:
		if flags&cellExpiring == 0 || l.TTL == 0 {
			return errFlags
		}
		out.TTL, out.LocalTime = l.TTL, l.LocalTime
	case flags&(cellDeleted|cellExpiring) != 0:
		out.LocalTime, err = r.localTime(c.uvint())
		if err != nil {
			return err
		}
		if flags&cellExpiring != 0 {
			out.TTL, err = r.ttl(c.uvint())
			if err != nil {
				return err
			}
		}
	}

	if f.complex {
		out.Path = c.take(c.uvint())
	}
	if flags&cellEmpty == 0 {
		n := uint64(f.fixedLength)
		if f.fixedLength < 0 {
			n = c.uvint()
		}
		out.Value = c.take(n)
	} else if flags&cellDeleted == 0 {
		out.Value = c.b[c.at:c.at:c.at]
	}
	if c.bad {
		return errShort
	}

	if !keep || out.Timestamp <= f.droppedAt {
		return nil
	}
	if !r.wantValues {
		out.Value = []byte{}
	}
	if flags&cellDeleted != 0 {
		out.Flags, out.Value = row.Tombstone, nil
	} else if flags&cellExpiring != 0 {
		out.Flags = row.Expiring
	}
	if f.counter {
		out.Flags |= row.CounterCell
	}

	if f.complex {
		out.PathOrder = out.Path
		if !f.pathIsOrder {
			from := len(r.bytes)
			r.bytes = row.AppendPathOrder(r.bytes, f.column, out.Path)
			out.PathOrder = r.bytes[from:len(r.bytes):len(r.bytes)]
		}
	}
	r.row.Cells = r.row.Cells[:count+1]
	return nil
}
