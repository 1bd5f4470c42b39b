package sstable

import (
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"unicode/utf8"

	"helenus/internal/cql/types"
	"helenus/store/row"
)

// Position is a commit log position. A zero Segment means none.
type Position struct {
	Segment int64
	Offset  int32
}

// Less orders positions.
func (p Position) Less(q Position) bool {
	return p.Segment < q.Segment || (p.Segment == q.Segment && p.Offset < q.Offset)
}

// Interval is a range (Start, End] of the commit log whose mutations an SSTable contains.
type Interval struct{ Start, End Position }

// Meta holds an SSTable's metadata from Statistics.db.
type Meta struct {
	Partitioner  string
	FilterChance float64

	PartitionSizes Histogram // uncompressed bytes
	PartitionCells Histogram
	// These are the minimums and maximums over all cells, row markers and deletions. Data that is neither deleted nor
	// expiring has the local time row.NoDeletionTime, so MaxLocalTime has that value if the SSTable contains any such
	// cell.
	MinTimestamp, MaxTimestamp int64
	MinLocalTime, MaxLocalTime int64
	MinTTL, MaxTTL             int32
	CompressionRatio           float64 // -1: not compressed
	DropTimes                  DropTimes
	Level                      int32
	RepairedAt                 int64 // Unix milliseconds; 0 if unrepaired
	// MinClustering and MaxClustering are the components of the smallest and largest clustering. They are empty if the
	// range is unknown or the SSTable has a partition deletion.
	MinClustering, MaxClustering [][]byte
	Columns                      int64 // number of columns that have data, summed over all rows
	Rows                         int64
	// Intervals are the ranges of the commit log whose writes to this table the SSTable contains, so that Cassandra
	// need not replay them. They refer to the commit log of the node with the ID HostID.
	Intervals     []Interval
	HostID        [16]byte // zero: unknown
	PendingRepair [16]byte // zero: none
	Transient     bool

	// The following three fields are stored only in versions oa and da.
	HasPartitionDeletions bool
	FirstKey, LastKey     []byte

	coverage coverage

	legacyShards bool
	sketch       []byte
	header       header
	// labels holds the offsets of the Label fields within the STATS component, for Relabel to overwrite them, and
	// the offset of the mark for coverage.
	labels struct{ level, pending, transient, coverage int }
}

// Partitions returns the number of partitions.
func (m *Meta) Partitions() int64 { return m.PartitionSizes.Total() }

// DroppableRatio estimates the fraction of cells that are tombstones older than gcBefore, in Unix seconds.
func (m *Meta) DroppableRatio(gcBefore int64) float64 {
	cells := m.PartitionCells.Mean() * m.PartitionCells.Total()
	if cells == 0 {
		return 0
	}
	return m.DropTimes.Before(gcBefore) / float64(cells)
}

// Bases returns the bases that the SSTable was written with, as a hint for compaction output.
func (m *Meta) Bases() Bases { return m.header.bases }

// The components of Statistics.db.
const (
	metaValidation = iota
	metaCompaction
	metaStats
	metaHeader
	metaKinds
)

func appendUTF(dst []byte, s string) []byte { return appendBlock16(dst, []byte(s)) }

// utf reads a string in Java's modified UTF-8. Class and option names are ASCII, so plain UTF-8 suffices.
func (d *decoder) utf() string {
	b := d.block16()
	if !utf8.Valid(b) {
		d.failf("invalid UTF-8 string")
	}
	return string(b)
}

// encode returns the contents of Statistics.db: a checksummed table of contents, then each component with its checksum.
func (m *Meta) encode(v Version, l layout, clustering []*types.Type) []byte {
	parts := [metaKinds][]byte{
		metaValidation: appendFloat(appendUTF(nil, m.Partitioner), m.FilterChance),
		metaCompaction: appendBlock32(nil, m.sketch),
		metaStats:      m.appendStats(nil, l, clustering),
		metaHeader:     m.header.append(nil),
	}
	return joinMeta(parts)
}

// joinMeta is the inverse of metaParts.
func joinMeta(parts [metaKinds][]byte) []byte {
	dst := appendU32(nil, metaKinds)
	dst = appendU32(dst, crc32.ChecksumIEEE(dst))
	const tocSize = 4 + 4 + metaKinds*8 + 4
	sum := crc32.ChecksumIEEE(dst[:4])
	offset := uint32(tocSize)
	for i, p := range parts {
		at := len(dst)
		dst = appendU32(appendU32(dst, uint32(i)), offset)
		sum = crc32.Update(sum, crc32.IEEETable, dst[at:])
		offset += uint32(len(p)) + 4
	}
	dst = appendU32(dst, sum)
	for _, p := range parts {
		dst = append(dst, p...)
		dst = appendU32(dst, crc32.ChecksumIEEE(p))
	}
	return dst
}

func (l layout) appendLocalTime(dst []byte, t int64) []byte {
	if l.longDeletionTime {
		if t == row.NoDeletionTime {
			return appendU32(dst, math.MaxUint32)
		}
		return appendU32(dst, uint32(min(t, maxLocalTimeOA)))
	}
	return appendU32(dst, uint32(min(t, math.MaxInt32)))
}

func (d *decoder) localTime(l layout) int64 {
	v := d.u32()
	switch {
	case l.longDeletionTime && v == math.MaxUint32, !l.longDeletionTime && v == math.MaxInt32:
		return row.NoDeletionTime
	case !l.longDeletionTime && v > math.MaxInt32:
		// Old Cassandra bugs wrote negative times. Treat them as the oldest possible.
		return 0
	case l.longDeletionTime:
		return localTimeOA(v)
	}
	return int64(v)
}

func appendPosition(dst []byte, p Position) []byte {
	return appendU32(appendU64(dst, uint64(p.Segment)), uint32(p.Offset))
}

func (d *decoder) position() Position { return Position{d.i64(), d.i32()} }

func (m *Meta) appendStats(dst []byte, l layout, clustering []*types.Type) []byte {
	dst = m.PartitionSizes.append(dst)
	dst = m.PartitionCells.append(dst)

	lower, upper := Position{Segment: -1}, Position{Segment: -1}
	if n := len(m.Intervals); n > 0 {
		lower, upper = m.Intervals[0].Start, m.Intervals[n-1].End
	}
	dst = appendPosition(dst, upper)

	dst = appendU64(appendU64(dst, uint64(m.MinTimestamp)), uint64(m.MaxTimestamp))
	dst = l.appendLocalTime(l.appendLocalTime(dst, m.MinLocalTime), m.MaxLocalTime)
	dst = appendU32(appendU32(dst, uint32(m.MinTTL)), uint32(m.MaxTTL))
	dst = appendFloat(dst, m.CompressionRatio)

	dst = appendU32(appendU32(dst, dropTimesMax), uint32(len(m.DropTimes)))
	for _, b := range m.DropTimes {
		if l.longDeletionTime {
			dst = appendU32(appendU64(dst, uint64(b.LocalTime)), uint32(min(b.Count, math.MaxInt32)))
		} else {
			dst = appendU64(appendFloat(dst, float64(b.LocalTime)), uint64(b.Count))
		}
	}

	dst = appendU64(appendU32(dst, uint32(m.Level)), uint64(m.RepairedAt))
	dst = m.appendCovered(dst, l, clustering)
	dst = appendBool(dst, m.legacyShards)
	dst = appendU64(appendU64(dst, uint64(m.Columns)), uint64(m.Rows))

	dst = appendPosition(dst, m.coverage.mark(lower))
	dst = appendU32(dst, uint32(len(m.Intervals)))
	for _, in := range m.Intervals {
		dst = appendPosition(appendPosition(dst, in.Start), in.End)
	}
	dst = appendOptionalID(dst, m.PendingRepair)
	dst = appendBool(dst, m.Transient)
	dst = appendOptionalID(dst, m.HostID)

	if l.improvedMinMax {
		dst = appendBool(dst, m.HasPartitionDeletions)
		dst = appendBlockV(appendBlockV(dst, m.FirstKey), m.LastKey)
		dst = appendFloat(dst, math.NaN()) // token space covered: unknown
	}
	return dst
}

func appendOptionalID(dst []byte, id [16]byte) []byte {
	if id == ([16]byte{}) {
		return append(dst, 0)
	}
	dst = append(dst, 1)
	return append(dst, id[:]...)
}

func (d *decoder) optionalID() (id [16]byte) {
	if d.flag() {
		copy(id[:], d.take(len(id)))
	}
	return id
}

// appendCovered encodes the covered clustering range: the minimum and maximum values in nb, the types and a slice in
// oa.
func (m *Meta) appendCovered(dst []byte, l layout, clustering []*types.Type) []byte {
	if !l.improvedMinMax {
		for _, values := range [][][]byte{m.MinClustering, m.MaxClustering} {
			dst = appendU32(dst, uint32(len(values)))
			for _, v := range values {
				dst = appendBlock16(dst, v)
			}
		}
		return dst
	}
	dst = appendUvint(dst, uint64(len(m.header.clustering)))
	for _, c := range m.header.clustering {
		dst = appendBlockV(dst, c)
	}
	for _, end := range []struct {
		kind   byte
		values [][]byte
	}{{kindInclStart, m.MinClustering}, {kindInclEnd, m.MaxClustering}} {
		dst = appendU16(append(dst, end.kind), uint16(len(end.values)))
		dst = row.AppendValues(dst, clustering, end.values)
	}
	return dst
}

func decodeMeta(b []byte, v Version, l layout) (*Meta, error) {
	parts, err := metaParts(b, l)
	if err != nil {
		return nil, err
	}
	invalid := func(kind int, name string, err error) error {
		return fmt.Errorf("%s at offset %d: %w", name, cap(b)-cap(parts[kind]), err) // each part is a slice of b
	}
	m := &Meta{}
	d := decoder{all: parts[metaValidation]}
	m.Partitioner, m.FilterChance = d.utf(), d.float()
	d.end()
	if d.err != nil {
		return nil, invalid(metaValidation, "VALIDATION", d.err)
	}
	m.header, err = decodeHeader(parts[metaHeader], l)
	if err != nil {
		return nil, invalid(metaHeader, "HEADER", err)
	}
	if err := m.decodeStats(parts[metaStats], l); err != nil {
		return nil, invalid(metaStats, "STATS", err)
	}
	return m, nil
}

// metaParts splits Statistics.db into its components and verifies all checksums, if the version has them.
func metaParts(b []byte, l layout) (parts [metaKinds][]byte, err error) {
	d := decoder{all: b}
	summed := !l.cassandra3
	sumBytes := 0
	if summed {
		sumBytes = 4
	}

	n := d.u32()
	sum := crc32.ChecksumIEEE(b[:d.at])
	if (summed && d.u32() != sum) || n != metaKinds {
		return parts, errors.New("corrupt component count at offset 0")
	}

	var offsets [metaKinds + 1]int
	for i := range metaKinds {
		at := d.at
		kind := d.u32()
		offsets[i] = int(d.u32())
		sum = crc32.Update(sum, crc32.IEEETable, b[at:d.at])
		if kind != uint32(i) {
			d.failf("component %d has unexpected kind %d", i, kind)
		}
	}
	if summed && d.u32() != sum && d.err == nil {
		d.failf("checksum mismatch")
	}
	if d.err != nil {
		return parts, fmt.Errorf("table of contents at offset %d: %w", 4+sumBytes, d.err)
	}

	offsets[metaKinds] = len(b)
	for i := range parts {
		from, to := offsets[i], offsets[i+1]-sumBytes
		if from < d.at || to < from || to > len(b)-sumBytes {
			return parts, fmt.Errorf("component %d at offset %d cannot end at %d in a file of %d bytes", i, from, to,
				len(b))
		}
		parts[i] = b[from:to]
		tail := decoder{all: b, at: to}
		if summed && tail.u32() != crc32.ChecksumIEEE(parts[i]) {
			return parts, fmt.Errorf("component %d at offset %d: checksum mismatch", i, from)
		}
	}
	return parts, nil
}

func (m *Meta) decodeStats(b []byte, l layout) error {
	d := decoder{all: b}
	m.PartitionSizes, m.PartitionCells = d.histogram(), d.histogram()
	d.position() // commit log upper bound, implied by the intervals

	m.MinTimestamp, m.MaxTimestamp = d.i64(), d.i64()
	m.MinLocalTime, m.MaxLocalTime = d.localTime(l), d.localTime(l)
	m.MinTTL, m.MaxTTL = d.i32(), d.i32()
	m.CompressionRatio = d.float()

	d.u32() // maximum number of bins
	n := d.u32()
	if l.longDeletionTime {
		for range d.count(uint64(n), 12) {
			m.DropTimes = append(m.DropTimes, DropTime{d.i64(), int64(d.i32())})
		}
	} else {
		for range d.count(uint64(n), 16) {
			m.DropTimes = append(m.DropTimes, DropTime{int64(d.float()), d.i64()})
		}
	}

	m.labels.level = d.at
	m.Level, m.RepairedAt = d.i32(), d.i64()
	m.decodeCovered(&d, l)
	m.legacyShards = d.flag()
	m.Columns, m.Rows = d.i64(), d.i64()
	m.decodeOrigin(&d, l)

	if l.improvedMinMax {
		m.HasPartitionDeletions = d.flag()
		m.FirstKey, m.LastKey = d.blockV(), d.blockV()
		d.float()
		// Cassandra overestimates the encoded size of each bin of DropTimes by four bytes, so its STATS component ends
		// with four zero bytes per bin.
		for range m.DropTimes {
			if d.err == nil && d.at < len(b) && d.u32() != 0 {
				d.failf("non-zero padding")
			}
		}
	}

	d.end()
	if d.err == nil && len(m.MinClustering) > len(m.header.clustering) {
		d.failf("%d minimum clustering values for %d clustering columns", len(m.MinClustering),
			len(m.header.clustering))
	}
	return d.err
}

// decodeOrigin decodes the fields that say which commit log and which repair the data comes from.
func (m *Meta) decodeOrigin(d *decoder, l layout) {
	if !l.noLowerBound {
		m.labels.coverage = d.at
		m.coverage = coverageOf(d.position())
	}
	if !l.noIntervals {
		for range d.count(uint64(d.u32()), 24) {
			m.Intervals = append(m.Intervals, Interval{d.position(), d.position()})
		}
	}
	if !l.cassandra3 {
		m.labels.pending = d.at
		m.PendingRepair = d.optionalID()
		m.labels.transient = d.at
		m.Transient = d.flag()
	}
	if !l.noHostID {
		m.HostID = d.optionalID()
	}
}

func (m *Meta) decodeCovered(d *decoder, l layout) {
	if !l.improvedMinMax {
		for _, values := range []*[][]byte{&m.MinClustering, &m.MaxClustering} {
			for range d.count(uint64(d.u32()), 2) {
				*values = append(*values, d.block16())
			}
		}
		return
	}

	var ts []*types.Type
	for range d.count(d.uvint(), 1) {
		t, _, err := types.ParseClass(string(d.blockV()))
		if err != nil {
			d.failf("%w", err)
			return
		}
		ts = append(ts, t)
	}

	for _, values := range []*[][]byte{&m.MinClustering, &m.MaxClustering} {
		d.u8()
		size := int(d.u16())
		if d.err != nil {
			return
		}

		vs := row.ReadValues(ts, size, d.all[d.at:])
		for v, ok := vs.Next(); ok; v, ok = vs.Next() {
			*values = append(*values, v)
		}
		if vs.Err() != nil {
			d.failf("%w", vs.Err())
			return
		}
		d.at = len(d.all) - len(vs.Rest())
	}
}
