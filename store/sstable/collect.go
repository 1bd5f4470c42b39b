package sstable

import (
	"bytes"
	"math"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// collector accumulates an SSTable's statistics (Meta) while it is written.
type collector struct {
	meta       Meta
	drop       dropTimesBuilder
	keys       sketch
	cells      int64 // cells in the current partition
	tombstones int64 // tombstones in the current partition
	column     int32 // of the current row's last cell
	// lastSizeBucket and lastCellBucket are the histogram buckets of the previous partition; see Histogram.add.
	lastSizeBucket int
	lastCellBucket int
	first          bool
	unbounded      bool // a partition deletion makes the clustering range unbounded
	hasStatic      bool
	// beyondRange is set if an unclosed range tombstone applies outside the clustering range.
	beyondRange bool
	rangeOpen   bool   // a range tombstone of the current partition has not been closed yet
	minOrder    []byte // Order of the smallest and largest clusterings
	maxOrder    []byte
	minSize     int
	maxSize     int
}

func newCollector() *collector {
	c := &collector{first: true}
	c.meta.PartitionSizes, c.meta.PartitionCells = newHistogram(sizeOffsets), newHistogram(cellOffsets)
	c.meta.MinTimestamp, c.meta.MaxTimestamp = math.MinInt64, math.MaxInt64 // Cassandra's values for "unknown"
	c.meta.MinLocalTime, c.meta.MaxLocalTime = row.NoDeletionTime, row.NoDeletionTime
	c.meta.CompressionRatio = -1
	return c
}

// observe records a timestamp with its TTL and local deletion time.
func (c *collector) observe(ts int64, ttl int32, local int64) {
	m := &c.meta
	if c.first {
		c.first = false
		m.MinTimestamp = ts
		m.MaxTimestamp = ts
		m.MinLocalTime = local
		m.MaxLocalTime = local
		m.MinTTL, m.MaxTTL = ttl, ttl
	} else {
		m.MinTimestamp, m.MaxTimestamp = min(m.MinTimestamp, ts), max(m.MaxTimestamp, ts)
		m.MinLocalTime, m.MaxLocalTime = min(m.MinLocalTime, local), max(m.MaxLocalTime, local)
		m.MinTTL, m.MaxTTL = min(m.MinTTL, ttl), max(m.MaxTTL, ttl)
	}
	if local != row.NoDeletionTime {
		c.drop.add(local)
		if ttl == 0 {
			c.tombstones++
		}
	}
}

func (c *collector) deletion(d row.Deletion) {
	if !d.IsLive() {
		c.observe(d.Timestamp, 0, d.LocalTime)
	}
}

func (c *collector) startPartition(key []byte, d row.Deletion) {
	c.cells, c.tombstones = 0, 0
	c.keys.add(key)
	c.deletion(d)
	if !d.IsLive() {
		c.unbounded, c.meta.HasPartitionDeletions = true, true
	}
}

func (c *collector) endPartition(size int64) {
	c.beyondRange = c.beyondRange || c.rangeOpen
	c.lastSizeBucket = c.meta.PartitionSizes.add(size, c.lastSizeBucket)
	c.lastCellBucket = c.meta.PartitionCells.add(c.cells, c.lastCellBucket)
}

// row records a row. If it has Pieces, the caller must also pass each of them to rowCells.
func (c *collector) row(r *row.Row) {
	if !r.Liveness.IsEmpty() {
		c.observe(r.Liveness.Timestamp, r.Liveness.TTL, r.Liveness.LocalTime)
	}
	c.deletion(r.Deletion)
	for i := range r.Complex {
		c.deletion(r.Complex[i].Deletion)
	}
	c.column = -1
	c.rowCells(r, r.Cells)
	c.meta.Rows++
	if r.Static {
		c.hasStatic = true
		return
	}
	c.cover(&r.Clustering, -1)
}

func (c *collector) rowCells(r *row.Row, cells []row.Cell) {
	plain := !r.Liveness.IsEmpty() && r.Liveness.LocalTime == row.NoDeletionTime
	for i := range cells {
		cell := &cells[i]
		if !plain || cell.LocalTime != row.NoDeletionTime || cell.Timestamp != r.Liveness.Timestamp {
			c.observe(cell.Timestamp, cell.WrittenTTL(), cell.LocalTime)
		} // otherwise the row's liveness already recorded the same values
		if cell.Column != c.column {
			c.column = cell.Column
			c.meta.Columns++
		}
	}
	c.cells += int64(len(cells))
}

// cover extends the SSTable's range of clusterings to include the given position. For a range tombstone bound, size is
// the bound's number of components. For a row, size is negative.
func (c *collector) cover(at *row.Clustering, size int) {
	if c.meta.MinClustering == nil || bytes.Compare(at.Order, c.minOrder) < 0 {
		c.minOrder = append(c.minOrder[:0], at.Order...)
		c.minSize = size
		c.meta.MinClustering = keepValues(c.meta.MinClustering, at.Values)
	}
	if c.meta.MaxClustering == nil || bytes.Compare(at.Order, c.maxOrder) > 0 {
		c.maxOrder = append(c.maxOrder[:0], at.Order...)
		c.maxSize = size
		c.meta.MaxClustering = keepValues(c.meta.MaxClustering, at.Values)
	}
}

// keepValues copies encoded clustering values into the slice old, reusing its memory, and returns that slice. The
// values stay encoded, as the only element of the slice, because they may be replaced at every row. The method finish
// splits them into components at the end.
func keepValues(old [][]byte, values []byte) [][]byte {
	if old == nil {
		old = [][]byte{nil}
	}
	old[0] = append(old[0][:0], values...)
	return old
}

func (c *collector) marker(m *row.Marker) {
	c.deletion(m.Before)
	c.deletion(m.After)
	c.cover(&m.Bound, m.Size)
	c.rangeOpen = !m.After.IsLive()
}

func (c *collector) finish(t *schema.Table, l layout) *Meta {
	m := &c.meta
	m.DropTimes = c.drop.bins()
	m.sketch = c.keys.bytes()
	m.MinClustering = c.covered(t, m.MinClustering, c.minSize)
	m.MaxClustering = c.covered(t, m.MaxClustering, c.maxSize)
	if len(t.Clustering) > 0 && !c.unbounded && !c.beyondRange {
		m.coverage = knownCoverage(c.hasStatic)
	}
	return m
}

func (c *collector) covered(t *schema.Table, values [][]byte, size int) [][]byte {
	if c.unbounded || values == nil {
		return nil
	}
	if size < 0 {
		size = len(t.Clustering)
	}
	return coveredPrefix(t.ClusteringTypes(), size, values[0])
}

// coveredPrefix splits encoded clustering values into components. It stops before the first component that
// Statistics.db cannot store: one that is null, or too long for a 16-bit length.
func coveredPrefix(ts []*types.Type, size int, block []byte) (out [][]byte) {
	vs := row.ReadValues(ts, size, block)
	for v, ok := vs.Next(); ok && v != nil && len(v) <= math.MaxUint16; v, ok = vs.Next() {
		out = append(out, v)
	}
	return out
}

// inherit fills in the statistics of an SSTable whose partitions were copied from another SSTable without being
// decoded, so that their cells were never seen. The minimums and maximums are copied from the source. The counts are
// the source's counts, scaled by the fraction of its partitions that was copied.
func (m *Meta) inherit(from *Meta) {
	n := m.Partitions()
	all := max(from.Partitions(), 1)
	m.MinTimestamp, m.MaxTimestamp = from.MinTimestamp, from.MaxTimestamp
	m.MinLocalTime, m.MaxLocalTime = from.MinLocalTime, from.MaxLocalTime
	m.MinTTL, m.MaxTTL = from.MinTTL, from.MaxTTL
	m.MinClustering, m.MaxClustering = from.MinClustering, from.MaxClustering
	m.coverage = from.coverage
	m.HasPartitionDeletions, m.legacyShards = from.HasPartitionDeletions, from.legacyShards
	m.Level = from.Level
	m.RepairedAt = from.RepairedAt
	m.PendingRepair = from.PendingRepair
	m.Transient = from.Transient
	m.header = from.header

	share := min(1, float64(n)/float64(all))
	m.DropTimes = nil
	m.Columns = int64(float64(from.Columns) * share)
	for _, d := range from.DropTimes {
		m.DropTimes = append(m.DropTimes, DropTime{d.LocalTime, max(1, int64(float64(d.Count)*share))})
	}
	m.PartitionCells = Histogram{from.PartitionCells.Offsets, make([]int64, len(from.PartitionCells.Counts))}
	var seen, given int64
	for i, c := range from.PartitionCells.Counts {
		seen += c
		up := int64(float64(seen)*share + 0.5)
		m.PartitionCells.Counts[i], given = up-given, up
	}
}
