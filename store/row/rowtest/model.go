package rowtest

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/row"
)

// This file has random writes and reads of one partition, for the tests of row and response.

const modelColumns = "k int | c1 text, c2 int desc | s int static, sm map<int,text> static, v int, w text, m " +
	"map<int,text>"

// ModelTable returns the table of the random writes and reads.
func ModelTable(t testing.TB) *schema.Table {
	t.Helper()
	table, err := ParseTable(modelColumns)
	if err != nil {
		t.Fatal(err)
	}
	return table
}

// Write is one write to the model's single partition.
type Write struct {
	Static     bool
	Clustering [][]byte // nil if the write is not to a row
	Prefixes   [2][][]byte
	Inclusive  [2]bool
	IsRange    bool

	Deletion *row.Deletion // of partition, range, row or (with Column) complex
	Liveness *row.Liveness
	Column   *schema.Column
	Cell     *row.Cell
}

// sayTo adds w to the builder as its own row, together with next if that has the same clustering, so some writes are
// repeated.
func (w *Write) sayTo(b *row.Builder, next *Write) {
	switch {
	case w.IsRange:
		b.DeleteRange(w.Prefixes[0], w.Inclusive[0], w.Prefixes[1], w.Inclusive[1], *w.Deletion)
		return
	case w.Clustering == nil && !w.Static:
		b.DeletePartition(*w.Deletion)
		return
	case w.Static:
		b.BeginStatic()
	default:
		b.BeginRow(w.Clustering...)
	}
	w.sayInRow(b)
	if next != nil && next.isRow() && w.Static == next.Static && slices.EqualFunc(w.Clustering, next.Clustering, same) {
		next.sayInRow(b)
	}
	b.EndRow()
}

func same(a, b []byte) bool { return bytes.Equal(a, b) && (a == nil) == (b == nil) }

func (w *Write) isRow() bool { return w.Static || w.Clustering != nil }

func (w *Write) sayInRow(b *row.Builder) {
	switch {
	case w.Liveness != nil:
		b.Liveness(*w.Liveness)
	case w.Cell != nil:
		b.Cell(w.Column, *w.Cell)
	case w.Column != nil:
		b.DeleteComplex(w.Column, *w.Deletion)
	default:
		b.DeleteRow(*w.Deletion)
	}
}

// Int32Bytes returns the value of a CQL int.
func Int32Bytes(n int) []byte { return binary.BigEndian.AppendUint32(nil, uint32(n)) }

// RandomClustering returns one of a few clusterings, rarely with a null or an empty value.
func RandomClustering(r *rand.Rand) [][]byte {
	c := [][]byte{{byte('a' + r.IntN(3))}, Int32Bytes(r.IntN(4))}
	switch r.IntN(20) {
	case 0:
		c[1] = nil
	case 1:
		c[0] = []byte{}
	}
	return c
}

func randomCell(r *rand.Rand, col *schema.Column) *row.Cell {
	c := &row.Cell{Timestamp: r.Int64N(6), LocalTime: row.NoDeletionTime}
	switch r.IntN(4) {
	case 0:
		c.Flags, c.LocalTime = row.Tombstone, 100+r.Int64N(3)
	case 1:
		c.Flags, c.TTL = row.Expiring, int32(10+r.IntN(2))
		c.LocalTime = 100 + r.Int64N(3)
	}
	if c.Flags&row.Tombstone == 0 {
		c.Value = []byte{byte('x' + r.IntN(2))}
	}
	if col.IsComplex() {
		c.Path = Int32Bytes(r.IntN(3))
	}
	return c
}

// RandomWrite returns a write of any kind. Its few timestamps and values often tie with those of others.
func RandomWrite(r *rand.Rand, t *schema.Table) Write {
	d := &row.Deletion{Timestamp: r.Int64N(6), LocalTime: 100 + r.Int64N(2)}
	switch n := r.IntN(100); {
	case n < 2:
		return Write{Deletion: d}
	case n < 14:
		w := Write{IsRange: true, Deletion: d}
		for i := range w.Prefixes {
			w.Prefixes[i] = RandomClustering(r)[:r.IntN(3)]
			w.Inclusive[i] = r.IntN(2) == 0
		}
		return w
	case n < 20:
		return Write{Clustering: RandomClustering(r), Deletion: d}
	case n < 36:
		l := &row.Liveness{Timestamp: r.Int64N(6), LocalTime: row.NoDeletionTime}
		if r.IntN(2) == 0 {
			l.TTL, l.LocalTime = int32(10+r.IntN(2)), 100+r.Int64N(3)
		}
		return Write{Clustering: RandomClustering(r), Liveness: l}
	}
	w := Write{Static: r.IntN(6) == 0}
	columns := t.Statics
	if !w.Static {
		columns, w.Clustering = t.Regulars, RandomClustering(r)
	}
	w.Column = columns[r.IntN(len(columns))]
	if w.Column.IsComplex() && r.IntN(4) == 0 {
		w.Deletion = d
	} else {
		w.Cell = randomCell(r, w.Column)
	}
	return w
}

// RandomWrites returns n results of RandomWrite.
func RandomWrites(r *rand.Rand, t *schema.Table, n int) []Write {
	writes := make([]Write, n)
	for i := range writes {
		writes[i] = RandomWrite(r, t)
	}
	return writes
}

// CrowdedWrites returns writes of which most go to the same row, with a dozen different elements.
func CrowdedWrites(r *rand.Rand, t *schema.Table, at [][]byte, n int) []Write {
	writes := RandomWrites(r, t, n)
	for i := range writes {
		w := &writes[i]
		if w.Clustering != nil && r.IntN(8) > 0 {
			w.Clustering = at
		}
		if w.Cell != nil && w.Cell.Path != nil {
			w.Cell.Path = Int32Bytes(r.IntN(12))
		}
	}
	return writes
}

// RandomCommand returns a read of a random part of the model's partition.
func RandomCommand(r *rand.Rand, t *schema.Table) *row.Command {
	k := Int32Bytes(1)
	key := row.Key{Prefix: token.Murmur3Partitioner{}.Prefix(k), Bytes: k}
	c := &row.Command{Table: t, Now: 99 + r.Int64N(4), Keys: []row.Key{key}}
	c.Filter = row.Filter{Slices: row.AllRows(), Reversed: r.IntN(2) == 0}
	if r.IntN(3) > 0 {
		c.Filter.Slices = randomSlices(r, t)
	}
	return c
}

func randomSlices(r *rand.Rand, t *schema.Table) []row.Slice {
	type edge struct {
		at   row.Clustering
		size int
	}
	var edges []edge
	for range 2 * (1 + r.IntN(3)) {
		prefix := RandomClustering(r)[:1+r.IntN(2)]
		_, at := row.AppendBound(nil, t, prefix, r.IntN(2) == 0)
		edges = append(edges, edge{at, len(prefix)})
	}
	slices.SortFunc(edges, func(a, b edge) int { return bytes.Compare(a.at.Order, b.at.Order) })
	edges = slices.CompactFunc(edges, func(a, b edge) bool { return bytes.Equal(a.at.Order, b.at.Order) })
	var out []row.Slice
	for i := 0; i+1 < len(edges); i += 2 {
		a, b := edges[i], edges[i+1]
		out = append(out, row.Slice{Start: a.at.Order, StartValues: a.at.Values, StartSize: a.size, End: b.at.Order,
			EndValues: b.at.Values, EndSize: b.size})
	}
	if len(out) > 0 && r.IntN(4) == 0 {
		out[0].Start = nil
		out[0].StartValues = nil
		out[0].StartSize = 0
	}
	if n := len(out); n > 0 && r.IntN(4) == 0 {
		out[n-1].End = nil
		out[n-1].EndValues = nil
		out[n-1].EndSize = 0
	}
	return out
}

// RandomMask returns a selection of n columns.
func RandomMask(r *rand.Rand, n int) []bool {
	mask := make([]bool, n)
	for i := range mask {
		mask[i] = r.IntN(2) == 0
	}
	return mask
}

// Encode encodes writes to the model's partition as an update.
func Encode(t testing.TB, table *schema.Table, writes []Write) []byte {
	t.Helper()
	var b row.Builder
	b.Reset()
	b.Begin(table, Int32Bytes(1))
	for i := range writes {
		var next *Write
		if i+1 < len(writes) {
			next = &writes[i+1]
		}
		writes[i].sayTo(&b, next)
	}
	m := row.ReadMutation(b.Finish(nil))
	update, ok := m.Next()
	if !ok {
		t.Fatal(m.Err())
	}
	return update
}

// Decode is the inverse of Encode.
func Decode(t testing.TB, table *schema.Table, update []byte) *row.Update {
	t.Helper()
	u := new(row.Update)
	if err := u.Reset(update, table, token.Murmur3Partitioner{}); err != nil {
		t.Fatal(err)
	}
	return u
}

// Buffer reads a partition into memory, in clustering order. reversed says in which order p returns its rows.
func Buffer(t testing.TB, p row.Partition, reversed bool) *row.Buffered {
	t.Helper()
	f := row.Buffer
	if reversed {
		f = keepReversed
	}
	k, err := f(p)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// Partition returns the partition that the writes produce, if there are any.
func Partition(t testing.TB, table *schema.Table, writes []Write) []*row.Buffered {
	if len(writes) == 0 {
		return nil
	}
	return []*row.Buffered{Buffer(t, Decode(t, table, Encode(t, table, writes)), false)}
}

// VisibleText returns what a client would see, including timestamps.
func VisibleText(t testing.TB, ps row.Partitions, c *row.Command) string {
	t.Helper()
	out, err := PrintAll(nil, c.Table, row.Visible(ps, c, true, nil))
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

// AllText returns all of ps as PrintAll does.
func AllText(t testing.TB, ps row.Partitions, table *schema.Table) string {
	t.Helper()
	out, err := PrintAll(nil, table, ps)
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

// keepReversed is like Buffer for a reversed partition. It restores clustering order.
func keepReversed(p row.Partition) (*row.Buffered, error) {
	k, err := row.Buffer(p)
	slices.Reverse(k.Rows)
	return k, err
}
