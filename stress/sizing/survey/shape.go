package survey

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"sort"
	"strconv"
	"strings"

	"helenus/internal/compress"
	"helenus/internal/cql/types"
	"helenus/stress/campaign"
	"helenus/stress/gen"
	"helenus/stress/profile"
)

// What is assumed where the statistics say nothing.
const (
	keyBytes        = 16 // of a text or blob in a key or a static column
	valueBytes      = 32 // of any other, if the table has no SSTables
	elementsDefault = 4  // in a collection
)

// Limits on what a profile generates.
const (
	rowsMax     = 100_000 // per partition
	elementsMax = 100
	rowBytesMax = 1 << 20
)

const (
	// sampleBytes is how much data is generated to find the size of a row.
	sampleBytes = 128 << 10
	// A search ends when the size of a row is within goodFit. Beyond poorFit, the need gives the data in bytes.
	goodFit, poorFit = 0.05, 0.15
)

// model holds the choices that determine a profile's rows.
type model struct {
	schema     *profile.Schema
	codec      compress.Codec
	chunkBytes int
	rows       int // per partition
	batch      int // rows per write, which share a timestamp
	elements   int // in each collection that is not frozen
	size       int // of each column in sized
	sized      []profile.Column
	words      bool
	population int // the number of distinct values in each regular column, or 0 for no limit
}

// setShape sets the sizes of t, and makes the draft generate rows of those sizes.
func setShape(t *Table, draft *campaign.Draft, d *definition, u *usage, copies float64) error {
	m := newModel(draft.Schema, d.compression)
	t.DiskBytes = u.diskBytes / copies
	t.RowsPerPartition = 1
	t.RowsPerWrite = within(ratio(u.memtableRows+ratio(u.memtableCells, m.cellsPerRow()), u.memtableWrites), 1, rowsMax)
	m.batch = int(math.Round(t.RowsPerWrite))
	if u.partitions > 0 && u.dataBytes > 0 {
		if err := m.imitate(t, d, u); err != nil {
			return err
		}
		t.Rows = u.partitions * t.RowsPerPartition / copies
	} else {
		t.assume("THE SIZES ARE GUESSES, because the table has no SSTables. Flush it, and run this again.")
	}
	if _, _, err := m.rowBytes(); err != nil {
		return err
	}

	cluster := gen.Fixed(int64(m.rows))
	if skew := ratio(u.cellsP99*u.fragments, u.cells); skew > 1.5 && m.rows > 1 {
		cluster = gen.MustSpec(fmt.Sprintf("uniform(1..%d)", 2*m.rows-1))
		t.assume("Partitions have up to twice the mean size. In the SSTables, the p99 is %.1f times the mean.", skew)
	}
	draft.Shapes = m.shapes(cluster)

	t.RowsPerRead = within(ratio(u.rowsRead, sum(u.replicaReads)), 1, rowsMax)
	draft.ReadRows = int(math.Round(t.RowsPerRead))
	t.RowsPerWrite = min(t.RowsPerWrite, float64(m.rows))
	if m.rows == 1 {
		return nil
	}
	if t.Writes > 0 && u.memtableWrites == 0 {
		t.assume("A write has one row. That could not be counted, because the table was flushed meanwhile.")
	}
	draft.Select = gen.Ratio{Spec: gen.Fixed(int64(math.Round(t.RowsPerWrite))), Divisor: float64(m.rows)}
	if math.Round(t.RowsPerWrite) == 1 {
		// Each row is chosen at random, and one is written if none was. 1/rows would so write 1.4 on average.
		draft.Select.Divisor *= 10
	}
	return nil
}

// within limits x to a range. NaN becomes the lower bound.
func within(x, low, high float64) float64 {
	if x > low {
		return min(x, high)
	}
	return low
}

func newModel(s *profile.Schema, compression map[string]string) *model {
	m := &model{schema: s, codec: compress.Noop(), rows: 1, elements: elementsDefault, size: valueBytes}
	class := compression["class"]
	if codec, err := compress.ForTable(class[strings.LastIndexByte(class, '.')+1:], nil); err == nil {
		m.codec = codec
	}
	kib, _ := strconv.ParseFloat(compression["chunk_length_in_kb"], 64) // missing without compression
	m.chunkBytes = int(within(kib*1024, 1024, sampleBytes))

	// The sizes of keys are varied only if no other column can be.
	for _, columns := range [][]profile.Column{s.Values, s.Clusterings, s.Keys} {
		m.sized = slices.DeleteFunc(slices.Clone(columns), func(c profile.Column) bool {
			return c.Static || isCollection(c.Type) || !hasSize(c.Type)
		})
		if len(m.sized) > 0 || slices.ContainsFunc(columns, func(c profile.Column) bool { return hasSize(c.Type) }) {
			break
		}
	}
	return m
}

// isCollection reports whether each element of a value is a cell.
func isCollection(t *types.Type) bool { return t.IsCollection() && t.IsMultiCell() }

// hasSize reports whether the size in a columnspec affects values of the type.
func hasSize(t *types.Type) bool {
	isString := t.Kind == types.Text || t.Kind == types.ASCII || t.Kind == types.Blob
	return isString || t.IsCollection() || slices.ContainsFunc(t.Elems, hasSize)
}

// cellsOf returns the number of cells in the static or in the regular columns of a row.
func (m *model) cellsOf(static bool) (cells float64) {
	for _, c := range m.schema.Values {
		switch {
		case c.Static != static:
		case isCollection(c.Type):
			cells += float64(m.elements)
		case c.Type.IsMultiCell():
			cells += float64(len(c.Type.Elems))
		default:
			cells++
		}
	}
	return cells
}

func (m *model) cellsPerRow() float64 { return m.cellsOf(false) }

// imitate derives the rows per partition from the counts of cells, and then fits the size of a row.
func (m *model) imitate(t *Table, d *definition, u *usage) error {
	collections := 0.0
	for _, c := range m.schema.Values {
		if isCollection(c.Type) {
			collections++
		}
	}
	var stored float64 // rows in all SSTables
	switch {
	case len(m.schema.Clusterings) == 0:
		stored = u.fragments // a row that is in several SSTables was overwritten
		scalars := m.cellsPerRow() - collections*elementsDefault
		m.elements = int(math.Round(within(ratio(u.cells/stored-scalars, collections), 1, elementsMax)))
	case m.cellsPerRow() > 0:
		stored = max((u.cells-u.fragments*m.cellsOf(true))/m.cellsPerRow(), u.fragments)
		t.assume("Rows are counted from cells: no column is null, and no row is in several SSTables.")
		if collections > 0 {
			t.assume("A collection has %d elements. If it has more, there are fewer and larger rows.", m.elements)
		}
	default:
		m.size = keyBytes
		m.rows = 1000 // so many that the header of the partition does not count
		raw, _, err := m.rowBytes()
		if err != nil {
			return err
		}
		stored = max(u.rawBytes/raw, u.fragments)
		t.assume("Rows have no cells, so they are counted from bytes, with %d for each text or blob.", keyBytes)
	}
	t.RowBytes = u.diskBytes / stored
	if len(m.schema.Clusterings) > 0 {
		t.RowsPerPartition = stored / u.partitions
	}
	m.rows = int(math.Round(within(t.RowsPerPartition, 1, rowsMax)))
	if t.RowsPerPartition > rowsMax {
		t.assume("Partitions have %d rows instead of %.0f, which would take too long to generate.", rowsMax,
			t.RowsPerPartition)
	}

	// Repeated values would make the partitions of an index or a view too large.
	mayRepeat := !d.indexed && len(d.views) == 0 && !m.schema.IsCounter()
	want := u.dataBytes / stored
	got := m.fit(min(u.rawBytes/stored, rowBytesMax), min(want, rowBytesMax), mayRepeat)
	t.Fitted = math.Abs(got/want-1) <= poorFit
	t.assume("Only the size of a whole row is known: %.0f bytes, or %.0f compressed. The columnspec imitates that, "+
		"with equal sizes for all columns.", u.rawBytes/stored, want)
	if !t.Fitted {
		t.assume("The profile's rows have %.0f bytes compressed, so the need gives the data in bytes instead of rows.",
			got)
	}
	return nil
}

// fit chooses sizes and values so that a row has raw bytes before compression and stored bytes after it. If both are
// not possible, the latter has priority. It returns the resulting size after compression.
func (m *model) fit(raw, stored float64, mayRepeat bool) float64 {
	// If rows cannot be generated, both sizes are 0, and setShape reports the error.
	rawBytes := func() float64 { n, _, _ := m.rowBytes(); return n }
	storedBytes := func() float64 { _, n, _ := m.rowBytes(); return n }
	m.resize(raw, rowBytesMax, rawBytes)

	populations := []int{0}
	for n := 1024; mayRepeat && n > 0; n = n * 3 / 4 {
		populations = append(populations, n)
	}
	best := *m
	leastMiss := math.Inf(1)
	for i := 0; i < 2*len(populations) && leastMiss > goodFit; i++ {
		m.population = populations[i/2]
		m.words = i%2 == 1
		if miss := math.Abs(storedBytes()/stored - 1); miss < leastMiss {
			best, leastMiss = *m, miss
		}
	}
	*m = best
	if leastMiss > goodFit {
		m.resize(stored, 2*m.size, storedBytes)
	}
	return storedBytes()
}

// resize sets the size, up to most, at which measure is closest to want.
func (m *model) resize(want float64, most int, measure func() float64) {
	if len(m.sized) == 0 {
		return
	}
	at := func(size int) float64 {
		m.size = size
		return measure()
	}
	least := 1
	if !slices.Contains(m.schema.Values, m.sized[0]) {
		least = 8 // shorter keys would collide
	}
	// A frozen collection grows with a power of the size, so a search from the top could exhaust memory.
	high := least
	for high < most && at(high) < want {
		high = min(2*high, most)
	}
	size := least + sort.Search(high-least, func(i int) bool { return at(least+i) >= want })
	if size > least && want-at(size-1) < at(size)-want {
		size--
	}
	m.size = size
}

// shapes returns the columnspec. cluster is the distribution of the rows per partition.
func (m *model) shapes(cluster gen.Spec) map[string]gen.Shape {
	shapes := map[string]gen.Shape{}
	for _, c := range m.schema.Columns() {
		var s gen.Shape
		switch {
		case slices.Contains(m.sized, c):
			s.Size = gen.Fixed(int64(m.size))
		case isCollection(c.Type):
			s.Size = gen.Fixed(int64(m.elements))
		case len(c.Type.Elems) == 0 && hasSize(c.Type):
			s.Size = gen.Fixed(keyBytes)
		}
		if slices.Contains(m.schema.Values, c) {
			s.Words = m.words && hasSize(c.Type) && c.Type.Kind != types.Blob
			// With few distinct values, a set or a map would lose elements.
			if m.population > 0 && !c.Type.IsCollection() {
				s.Population = gen.MustSpec(fmt.Sprintf("uniform(1..%d)", m.population))
			}
		}
		if c == m.clustered() {
			s.Cluster = cluster
		}
		shapes[strings.ToLower(c.Name)] = s
	}
	return shapes
}

// clustered returns the clustering column whose values distinguish the rows: the last one whose type has enough values.
func (m *model) clustered() (found profile.Column) {
	for i, c := range m.schema.Clusterings {
		if i == 0 || (c.Type.Kind != types.Boolean && c.Type.Kind != types.TinyInt) {
			found = c
		}
	}
	return found
}

// rowBytes generates rows, and returns their mean size in Data.db before and after compression. It only approximates
// the format of that file, and leaves the exact size to the measurement of ctl size.
func (m *model) rowBytes() (raw, stored float64, err error) {
	g, err := m.schema.NewTable(m.shapes(gen.Fixed(int64(min(m.rows, 1000)))), gen.Sorted)
	if err != nil {
		return 0, 0, err
	}
	g.Varied = true
	var data []byte
	rows := 0
	for seed := int64(1); len(data) < sampleBytes; seed++ {
		count := g.Partition(seed * 0x1e3779b97f4a7c15)
		for i := 0; i < count && len(data) < sampleBytes; i++ {
			data = m.appendRow(data, g.Row(i, 1), i == 0, uint32(rows/m.batch)*0x9e3779b1>>4)
			rows++
		}
	}
	buffer := make([]byte, m.codec.CompressBound(m.chunkBytes))
	for chunk := range slices.Chunk(data, m.chunkBytes) {
		n, err := m.codec.Compress(buffer, chunk)
		if err != nil {
			return 0, 0, err
		}
		stored += float64(n)
	}
	return float64(len(data)) / float64(rows), stored / float64(rows), nil
}

// partitionLive is the end of a partition, and the deletion time of one that is not deleted.
const partitionLive = "\x01\x7f\xff\xff\xff\x80\x00\x00\x00\x00\x00\x00\x00"

// appendRow appends a row as an UPDATE writes it, with a timestamp in each cell. first starts a partition.
func (m *model) appendRow(data []byte, values [][]byte, first bool, timestamp uint32) []byte {
	keys := len(m.schema.Keys)
	if first {
		for _, v := range values[:keys] {
			data = append(binary.BigEndian.AppendUint16(data, uint16(len(v))), v...)
		}
		data = append(data, partitionLive...)
	}
	data = append(data, 0x20, 0, 0, 0) // flags, the header of the clustering, and the sizes of this row and the last
	if len(m.schema.Values) == 0 {
		data = binary.BigEndian.AppendUint32(data, timestamp)
	}
	for i, c := range m.schema.Columns()[keys:] {
		v := values[keys+i]
		if c.Static && !first {
			continue
		}
		if i >= len(m.schema.Clusterings) {
			data = binary.BigEndian.AppendUint32(append(data, 0), timestamp)
		}
		if c.Type.FixedLength() <= 0 {
			data = binary.AppendUvarint(data, uint64(len(v)))
		}
		data = append(data, v...)
	}
	return data
}
