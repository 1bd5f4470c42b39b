package row

import (
	"bytes"
	"fmt"
	"sort"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/field"
)

// valuesGroup is how many components of a clustering share one header in its encoding; see AppendValues.
const valuesGroup = 32

// AppendValues appends a values block, which is the SSTable encoding of the components of a clustering or clustering
// prefix. ts are the types of the table's clustering columns. A nil value is null.
//
// Each group of 32 components starts with an unsigned vint that has two bits per component: bit 2i is set if component
// i is empty, and bit 2i+1 if it is null. The components that are neither follow, each with a length prefix unless its
// type has a fixed length.
func AppendValues(dst []byte, ts []*types.Type, values [][]byte) []byte {
	for from := 0; from < len(values); from += valuesGroup {
		group := values[from:min(from+valuesGroup, len(values))]
		var header uint64
		for i, v := range group {
			if v == nil {
				header |= 2 << (2 * i)
			} else if len(v) == 0 {
				header |= 1 << (2 * i)
			}
		}
		dst = types.AppendUnsignedVInt(dst, header)
		for i, v := range group {
			if len(v) == 0 {
				continue
			}
			if n := ts[from+i].FixedLength(); n < 0 {
				dst = types.AppendUnsignedVInt(dst, uint64(len(v)))
			} else if len(v) != n {
				assert.That(false, "row: clustering component %d has %d bytes, want %d", from+i, len(v), n)
			}
			dst = append(dst, v...)
		}
	}
	return dst
}

// Values iterates over a values block without allocating.
type Values struct {
	ts     []*types.Type
	size   int
	next   int
	header uint64
	cur    field.Reader
}

// ReadValues returns an iterator over the block of size components at the start of b.
func ReadValues(ts []*types.Type, size int, b []byte) Values {
	return Values{ts: ts, size: size, cur: field.Read(b)}
}

// Next returns the next component, which is nil only if it is null. ok is false after the last component and if the
// block is malformed (see Err).
func (v *Values) Next() (value []byte, ok bool) {
	if v.next >= v.size || !v.cur.OK() {
		return nil, false
	}
	if v.size > len(v.ts) { // checked here, so that ReadValues is inlined
		v.cur.Failf("clustering has %d components, but the table has %d", v.size, len(v.ts))
		return nil, false
	}

	i := v.next % valuesGroup
	if i == 0 {
		v.header = v.cur.Uvint()
		group := min(valuesGroup, v.size-v.next)
		if group < valuesGroup && v.header>>(2*group) != 0 {
			v.cur.Failf("clustering header %#x has more than %d components", v.header, group)
		}
	}

	bits := v.header >> (2 * i) & 3
	t := v.ts[v.next]
	v.next++
	switch bits {
	case 2:
		return nil, v.cur.OK()
	case 1:
		return []byte{}, v.cur.OK()
	case 3:
		v.cur.Failf("clustering component is marked both null and empty")
		return nil, false
	}

	if n := t.FixedLength(); n >= 0 {
		value = v.cur.Take(uint64(n))
	} else {
		value = v.cur.Block()
	}
	if v.cur.OK() && len(value) == 0 {
		v.cur.Failf("empty clustering component is not marked as empty")
	}
	return value, v.cur.OK()
}

// Err returns the decoding error, if any.
func (v *Values) Err() error { return v.cur.Err() }

// Rest returns the input after the components read so far.
func (v *Values) Rest() []byte { return v.cur.Peek() }

// All appends all components to dst.
func (v Values) All(dst [][]byte) ([][]byte, error) {
	for {
		value, ok := v.Next()
		if !ok {
			return dst, v.Err()
		}
		dst = append(dst, value)
	}
}

// AppendClustering encodes a row's clustering key in both forms of a Clustering, Values and Order, and appends them to
// dst. It returns the extended dst, and a Clustering that points into it.
func AppendClustering(dst []byte, t *schema.Table, values [][]byte) ([]byte, Clustering) {
	if len(t.Clustering) == 0 {
		return dst, Clustering{}
	}
	a := len(dst)
	dst = AppendValues(dst, t.ClusteringTypes(), values)
	b := len(dst)
	dst = types.AppendClustering(dst, t.ClusteringTypes(), t.ClusteringReversed(), values)
	c := len(dst)
	return dst, Clustering{Values: dst[a:b:b], Order: dst[b:c:c]}
}

// AppendBound is like AppendClustering, but encodes a position between rows: the one just before all rows whose
// clustering begins with prefix or, if after is set, the one just after them. Every row begins with the empty prefix.
func AppendBound(dst []byte, t *schema.Table, prefix [][]byte, after bool) ([]byte, Clustering) {
	a := len(dst)
	dst = AppendValues(dst, t.ClusteringTypes(), prefix)
	b := len(dst)
	dst = types.AppendBound(dst, t.ClusteringTypes(), t.ClusteringReversed(), prefix, after)
	c := len(dst)
	return dst, Clustering{Values: dst[a:b:b], Order: dst[b:c:c]}
}

// readClustering reads a values block of size components and computes its Order in s. For a row, size is the number of
// clustering columns.
func readClustering(c *field.Reader, t *schema.Table, size int, isBound, after bool, s *Scratch) Clustering {
	vs := ReadValues(t.ClusteringTypes(), size, c.Peek())
	s.components = s.components[:0]
	for {
		v, ok := vs.Next()
		if !ok {
			break
		}
		s.components = append(s.components, v)
	}
	if vs.Err() != nil {
		c.Fail(vs.Err())
		return Clustering{}
	}
	n := c.Len() - len(vs.Rest())
	out := Clustering{Values: c.Take(uint64(n))}
	from := len(s.bytes)
	if isBound {
		s.bytes = types.AppendBound(s.bytes, t.ClusteringTypes(), t.ClusteringReversed(), s.components, after)
	} else if size > 0 {
		s.bytes = types.AppendClustering(s.bytes, t.ClusteringTypes(), t.ClusteringReversed(), s.components)
	}
	out.Order = s.bytes[from:len(s.bytes):len(s.bytes)]
	return out
}

// PathType returns the type by which the cells of a complex column are sorted.
func PathType(c *schema.Column) *types.Type {
	switch c.Type.Kind {
	case types.List:
		return types.Native(types.TimeUUID)
	case types.UDT:
		return types.Native(types.SmallInt)
	}
	return c.Type.Elems[0]
}

// AppendPathOrder appends the byte-comparable form of a complex column's path.
func AppendPathOrder(dst []byte, c *schema.Column, path []byte) []byte {
	if c.Type.Kind == types.UDT {
		return append(dst, path...) // field indexes are not negative, so they compare as bytes
	}
	return PathType(c).AppendComparable(dst, path)
}

// compareCells orders cells by column and then by path, as they are stored in a row.
func compareCells(a, b *Cell) int {
	if a.Column != b.Column {
		return int(a.Column) - int(b.Column)
	}
	return bytes.Compare(a.PathOrder, b.PathOrder)
}

// CellsOf returns the cells of one column. r may be nil.
func (r *Row) CellsOf(c *schema.Column) []Cell {
	if r == nil {
		return nil
	}
	cells := r.Cells[sort.Search(len(r.Cells), func(i int) bool { return int(r.Cells[i].Column) >= c.Position }):]
	if !c.IsComplex() {
		cells = cells[:min(len(cells), 1)]
	}
	return cells[:sort.Search(len(cells), func(i int) bool { return int(cells[i].Column) > c.Position })]
}

// ElementsBetween returns those cells of a complex column whose paths are between two inclusive bounds. A nil bound is
// open.
func ElementsBetween(c *schema.Column, cells []Cell, from, to []byte) []Cell {
	compare := PathType(c).Compare
	if from != nil {
		cells = cells[sort.Search(len(cells), func(i int) bool { return compare(cells[i].Path, from) >= 0 }):]
	}
	if to != nil {
		cells = cells[:sort.Search(len(cells), func(i int) bool { return compare(cells[i].Path, to) > 0 })]
	}
	return cells
}

// ColumnsOf returns the static or the regular columns of t. Cell.Column is an index into them.
func ColumnsOf(t *schema.Table, static bool) []*schema.Column {
	if static {
		return t.Statics
	}
	return t.Regulars
}

func wrap(op string, t *schema.Table, err error) error {
	return fmt.Errorf("row: %s for %s: %w", op, t.QualifiedName(), err)
}
