package gen

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"

	"helenus/internal/cql/types"
	"helenus/internal/token"
)

// Order is the order in which a partition's rows are generated.
type Order uint8

// Arbitrary leaves the clustering values in the order in which they are generated, and Sorted sorts them. Shuffled
// makes Pick return the rows in random order.
const (
	Arbitrary Order = iota
	Sorted
	Shuffled
)

// Table generates the rows of partitions. Each clustering column has a list of values per partition, and the rows are
// the cross product of those lists. As in cassandra-stress, a row's other columns depend only on the partition and the
// last clustering value.
type Table struct {
	Keys, Clusterings, Values []*Column
	Order                     Order
	// Varied turns off two quirks of cassandra-stress. There, every generated uuid folds to the same seed and only the
	// last clustering value counts, so many rows have the same values and compress to almost nothing; here a row's
	// values follow from a hash of its whole key. And all declared rows are written; see rowsWritten.
	Varied bool
	// Revision selects other contents for the same keys. Only a numbered table has revisions.
	Revision uint64

	formula Formula // set in a numbered table
	number  uint64  // of the current partition, in a numbered table

	averages  []int      // average number of values per clustering column
	most      int        // maximum rows per partition
	levels    [][][]byte // the current partition's values for each clustering column
	rows      int
	declared  float64 // see DeclaredRows
	generated int64   // see ValuesGenerated
	leafSeed  int64
	buf       []byte // holds keys and clustering values
	rowBuf    []byte
	cells     [][]byte // the current row: keys, clustering values, other values
}

// NewTable combines column generators. It fails if there is no key column.
func NewTable(keys, clusterings, values []*Column, order Order) (*Table, error) {
	if len(keys) == 0 {
		return nil, errNoKey
	}
	t := &Table{Keys: keys, Clusterings: clusterings, Values: values, Order: order,
		levels: make([][][]byte, len(clusterings)), cells: make([][]byte, len(keys)+len(clusterings)+len(values))}
	for _, c := range clusterings {
		t.averages = append(t.averages, max(int(Average(c.cluster)), 1))
	}
	_, high := t.RowBounds()
	t.most = int(min(high, math.MaxInt32-1))
	return t, t.checkSize()
}

// checkSize limits the memory of a generator, which holds one row and all clustering values of its partition.
func (t *Table) checkSize() error {
	total := 0.0
	for _, c := range slices.Concat(t.Keys, t.Values) {
		mean, _ := c.bytes()
		total += mean
	}
	for _, c := range t.Clusterings {
		mean, _ := c.bytes()
		_, count := Bounds(c.cluster)
		total += mean * float64(count)
	}
	if total > 2*sizeMax {
		return fmt.Errorf("a row and the clustering values of its partition have %.0f MiB, but at most %d MiB can be "+
			"generated; lower size or cluster in the columnspec", total/(1<<20), 2*sizeMax>>20)
	}
	return nil
}

// Index returns the position of a column among a row's cells, or -1.
func (t *Table) Index(name string) int {
	i := 0
	for _, columns := range [][]*Column{t.Keys, t.Clusterings, t.Values} {
		for _, c := range columns {
			if c.Name == name {
				return i
			}
			i++
		}
	}
	return -1
}

// Column returns the column at position i.
func (t *Table) Column(i int) *Column {
	for _, columns := range [][]*Column{t.Keys, t.Clusterings, t.Values} {
		if i < len(columns) {
			return columns[i]
		}
		i -= len(columns)
	}
	return nil
}

// RowBounds returns the minimum and maximum number of rows per partition.
func (t *Table) RowBounds() (low, high float64) {
	low, high = 1, 1
	for _, c := range t.Clusterings {
		a, b := Bounds(c.cluster)
		low *= float64(a)
		high *= float64(b)
	}
	return low, high
}

// rowsWritten returns how many of the current partition's rows cassandra-stress would write. With up to two clustering
// columns, it writes all of them. With more, it can stop early, because it computes the position of the last row from
// the average number of values per column. This quirk is reproduced because existing profiles, including the examples
// of cassandra-stress, depend on it.
func (t *Table) rowsWritten() int {
	last := len(t.levels) - 1
	if last < 2 || t.Varied {
		return t.rows
	}
	// Compute the position of the last row as cassandra-stress does, from average sizes.
	position := make([]int, last+1)
	rest := t.most
	for i := range position {
		below := 1
		for _, n := range t.averages[i+1:] {
			below = min(below*n, math.MaxInt32)
		}
		position[i], rest = rest/below, rest%below
	}
	for i := last; i > 0; i-- {
		if n := t.averages[i]; position[i] >= n {
			position[i-1] += position[i] / n
			position[i] %= n
		}
	}
	rows := len(t.levels[last])
	for i := last - 1; i >= 0; i-- {
		if n := len(t.levels[i]); position[i] < n {
			return rows * (position[i] + 1)
		}
		rows *= len(t.levels[i])
	}
	return rows
}

// Partition generates the partition with the given seed and makes it the current one, to which Row and the other
// methods refer. It returns the number of rows to write. Cells from earlier calls to Row become invalid.
func (t *Table) Partition(seed int64) int {
	if t.formula != nil {
		return t.numberedPartition(uint64(seed))
	}
	t.buf = t.buf[:0]
	t.leafSeed = 0
	for i, c := range t.Keys {
		c.Seed(seed)
		t.cells[i] = t.append(c)
		t.leafSeed = t.fold(c.Type, t.cells[i], t.leafSeed)
	}
	t.rows, t.declared = 1, 1
	for i, c := range t.Clusterings {
		c.Seed(t.leafSeed)
		count := c.clusterSize()
		t.declared *= float64(count)
		t.generated += int64(count)
		c.Seed(t.leafSeed)
		t.levels[i] = t.distinct(c, count, t.levels[i][:0])
		t.leafSeed = t.fold(c.Type, t.levels[i][0], t.leafSeed)
		if t.rows > math.MaxInt32/len(t.levels[i]) {
			t.rows = math.MaxInt32
			continue
		}
		t.rows *= len(t.levels[i])
	}
	t.rows = t.rowsWritten()
	return t.rows
}

func (t *Table) fold(of *types.Type, v []byte, seed int64) int64 {
	if !t.Varied {
		return fold(of, v, seed)
	}
	hash, _ := token.Murmur3(v)
	return seed*31 + int64(hash)
}

// DeclaredRows returns how many rows the cluster distributions ask for in the current partition. Partition can return
// fewer, because of duplicate clustering values and because of rowsWritten.
func (t *Table) DeclaredRows() float64 { return t.declared }

// ValuesGenerated returns how many clustering values Partition has generated so far, including duplicates. Its cost is
// proportional to that number.
func (t *Table) ValuesGenerated() int64 { return t.generated }

// append generates the next value of column c, stores it in t.buf and returns it. If t.buf has to grow, the values
// returned earlier stay valid, because they still point to the old array.
func (t *Table) append(c *Column) []byte {
	// Those old arrays would add up to five times the size of a large partition, so it gets a series of buffers.
	const fullBytes, keyBytesMax = 1 << 20, 64 << 10
	if len(t.buf) >= fullBytes {
		t.buf = make([]byte, 0, fullBytes+keyBytesMax)
	}
	at := len(t.buf)
	t.buf = c.Append(t.buf)
	return t.buf[at:len(t.buf):len(t.buf)]
}

// distinct generates count values and drops duplicates.
func (t *Table) distinct(c *Column, count int, into [][]byte) [][]byte {
	seen := make(map[string]struct{}, count)
	for range count {
		v := t.append(c)
		if count > 1 {
			if _, again := seen[string(v)]; again {
				continue
			}
			seen[string(v)] = struct{}{}
		}
		into = append(into, v)
	}
	if t.Order == Sorted && c.Type.Kind != types.Inet {
		slices.SortFunc(into, func(a, b []byte) int { return compareJava(c.Type, a, b) })
	}
	return into
}

// compareJava orders values as the corresponding Java classes do, which for some types differs from the CQL order. It
// must match cassandra-stress, because the first clustering value in this order goes into the seed of the remaining
// columns.
func compareJava(t *types.Type, a, b []byte) int {
	switch t.Kind {
	case types.Blob, types.UUID, types.TimeUUID:
		for i := range min(len(a), len(b)) {
			signed := t.Kind == types.Blob || i%8 == 0
			if x, y := a[i], b[i]; x != y {
				less := x < y
				if signed {
					less = int8(x) < int8(y)
				}
				if less {
					return -1
				}
				return 1
			}
		}
		return len(a) - len(b)
	}
	return t.Compare(a, b)
}

// Row generates the n-th row of the partition. filled is the fraction of its regular columns that are not null. The
// cells are valid until the next call.
func (t *Table) Row(n int, filled float64) [][]byte {
	t.Clustering(n)
	if t.formula != nil {
		t.formula.Fill(t.rowBuf, t.number, uint64(n), t.Revision)
		return t.cells
	}
	values := t.cells[len(t.Keys)+len(t.Clusterings):]
	t.rowBuf = t.rowBuf[:0]
	seed := t.leafSeed
	for i, c := range t.Clusterings {
		if t.Varied || i == len(t.Clusterings)-1 {
			seed = t.fold(c.Type, t.cells[len(t.Keys)+i], seed)
		}
	}
	for i, c := range t.Values {
		if float64(i+1)/float64(len(t.Values)) > filled {
			values[i] = nil
			continue
		}
		c.Seed(seed)
		at := len(t.rowBuf)
		t.rowBuf = c.Append(t.rowBuf)
		values[i] = t.rowBuf[at:len(t.rowBuf):len(t.rowBuf)]
	}
	return t.cells
}

// Clustering generates only the primary key of the n-th row. The other cells keep their previous values.
func (t *Table) Clustering(n int) [][]byte {
	if t.formula != nil && len(t.Clusterings) > 0 {
		binary.BigEndian.PutUint32(t.cells[1], uint32(n))
		return t.cells
	}
	for i := len(t.Clusterings) - 1; i >= 0; i-- {
		t.cells[len(t.Keys)+i] = t.levels[i][n%len(t.levels[i])]
		n /= len(t.levels[i])
	}
	return t.cells
}

// Find is the inverse of Clustering: it returns the row with these clustering values, or -1.
func (t *Table) Find(clustering [][]byte) int {
	n := 0
	for i, level := range t.levels {
		at := slices.IndexFunc(level, func(v []byte) bool { return bytes.Equal(v, clustering[i]) })
		if at < 0 {
			return -1
		}
		n = n*len(level) + at
	}
	return n
}

// Pick calls f for a random subset of the rows in [first, end), selecting each row with the given probability. It
// selects at least one row unless the range is empty. If the order is Shuffled, the calls come in random order.
func (t *Table) Pick(r *rand.Rand, first, end int, probability float64, f func(row int)) {
	end = min(end, t.rows)
	if t.Order == Shuffled {
		rows := make([]int, 0, int(float64(end-first)*min(probability, 1))+1)
		pick(r, first, end, probability, func(n int) { rows = append(rows, n) })
		r.Shuffle(len(rows), func(i, j int) { rows[i], rows[j] = rows[j], rows[i] })
		for _, n := range rows {
			f(n)
		}
		return
	}
	pick(r, first, end, probability, f)
}

func pick(r *rand.Rand, first, end int, probability float64, f func(row int)) {
	if first >= end {
		return
	}
	if probability >= 1 {
		for n := first; n < end; n++ {
			f(n)
		}
		return
	}
	some := false
	for n := first - 1; probability > 0; some = true {
		// Instead of drawing a number for every row, draw how many rows to skip, which follows a geometric
		// distribution.
		gap := math.Floor(math.Log(1-r.Float64()) / math.Log1p(-probability))
		if gap >= float64(end-n-1) {
			break
		}
		n += 1 + int(gap)
		f(n)
	}
	if !some {
		f(first + r.IntN(end-first))
	}
}

// Level returns the current partition's values for clustering column i.
func (t *Table) Level(i int) [][]byte { return t.levels[i] }
