package store

import (
	"math"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/store/compact"
	"helenus/store/sstable"
)

// TableStats are the statistics of one table, as nodetool tablestats shows them. Sums are over its SSTables.
type TableStats struct {
	Table    *schema.Table
	Counters *Counters // live; they keep changing

	Files           int
	OldFiles        int // SSTables in a format version that is no longer written
	Levels          []int
	LevelBytes      []int64 // size of the Data.db files of each level
	Fanout          int     // fanout of leveled compaction; 0 with other strategies
	Windowed        bool    // the strategy is time-window compaction
	LongestSeconds  int64   // the widest timestamp span of one SSTable
	LargestFile     int64
	FileBytes       int64 // on disk
	ObsoleteBytes   int64 // on disk, in replaced SSTables that reads, streams or backups still use
	DataBytes       int64 // uncompressed rows
	StoredBytes     int64 // the same rows after compression
	RepairedBytes   int64 // on disk
	PendingBytes    int64 // on disk, in pending incremental repairs
	Memory          sstable.Memory
	FilterFileBytes int64
	IndexBytes      int64 // the entries of secondary indexes, which FileBytes leaves out
	FalsePositives  uint64
	Sizes, Cells    []SizeBucket // histograms of bytes and cells per partition
	Partitions      int64        // an estimate: a partition counts once per SSTable and memtable
	Droppable       float64      // the fraction of cells that are purgeable tombstones

	MemtableCells, MemtableBytes, MemtableMapped int64
	Flushes                                      uint64
	Flushing                                     int // memtables that are being flushed
}

// SizeBucket is a histogram bucket: Count partitions have a size from Begin to End.
type SizeBucket struct{ Begin, End, Count int64 }

// levelsMax exceeds the highest level that leveled compaction produces.
const levelsMax = 16

// TableStats returns the statistics of all live tables, sorted by id.
func (s *Store) TableStats() []TableStats {
	var out []TableStats
	for _, t := range s.liveTables() {
		if v := t.acquireVersion(); v != nil {
			out = append(out, t.stats(v))
			v.release()
		}
	}
	return out
}

func (t *table) stats(v *version) TableStats {
	def := t.def.Load()
	out := TableStats{
		Table:    def,
		Counters: &t.counters,
		Files:    len(v.files),
		Flushes:  t.flushes.Load(),
		Flushing: len(v.flushing),

		ObsoleteBytes: t.obsoleteBytes.Load(),
	}
	for _, g := range v.memtables() {
		m := g.memtable.Stats()
		out.MemtableCells += m.Cells
		out.MemtableBytes += m.Used - m.Wasted
		out.MemtableMapped += m.Mapped
		out.Partitions += int64(m.Partitions)
	}
	options, _ := t.store.opts.compactionOptions(def) // Compactor.run logs this error
	out.Windowed = options.Strategy == compact.TimeWindow
	if options.Strategy == compact.Leveled {
		out.Fanout = options.Fanout
	}
	gcBefore := t.gcBefore(def)
	var cells, droppable float64
	for _, f := range v.files {
		m := f.Meta()
		memory := f.Memory()
		if !f.Descriptor().Version.Native() {
			out.OldFiles++
		}
		if level := int(f.Level()); level >= 0 && level < levelsMax { // an imported SSTable may claim any level
			for len(out.Levels) <= level {
				out.Levels, out.LevelBytes = append(out.Levels, 0), append(out.LevelBytes, 0)
			}
			out.Levels[level]++
			out.LevelBytes[level] += f.StoredBytes()
		}
		if span := float64(m.MaxTimestamp) - float64(m.MinTimestamp); span > 0 {
			out.LongestSeconds = max(out.LongestSeconds, int64(span/options.Resolution))
		}
		out.LargestFile = max(out.LargestFile, f.Bytes())
		out.FileBytes += f.Bytes()
		out.IndexBytes += t.indexes.EntryBytes(f)
		out.DataBytes += f.DataBytes()
		out.StoredBytes += f.StoredBytes()
		if f.RepairedAt() != 0 {
			out.RepairedBytes += f.Bytes()
		}
		if f.PendingRepair() != ([16]byte{}) {
			out.PendingBytes += f.Bytes()
		}
		out.Memory.Filter += memory.Filter
		out.Memory.Summary += memory.Summary
		out.Memory.Compression += memory.Compression
		out.Memory.Checksums += memory.Checksums
		out.FilterFileBytes += f.FilterFileBytes()
		out.FalsePositives += f.FalsePositives()
		out.Partitions += f.Keys()
		out.Sizes, out.Cells = merge(out.Sizes, &m.PartitionSizes), merge(out.Cells, &m.PartitionCells)
		n := float64(m.PartitionCells.Mean() * m.PartitionCells.Total())
		cells += n
		droppable += n * m.DroppableRatio(gcBefore.LeastBetween(f.FirstKey().Prefix, f.LastKey().Prefix))
	}
	if cells > 0 {
		out.Droppable = droppable / cells
	}
	return out
}

// merge adds the counts of one SSTable's histogram to the given buckets, which are sorted by End, and returns the
// result. All SSTables use the same bucket boundaries, except that old format versions may have fewer buckets.
func merge(to []SizeBucket, h *sstable.Histogram) []SizeBucket {
	for i, n := range h.Counts {
		if n == 0 {
			continue
		}
		begin, end := int64(0), int64(math.MaxInt64)
		if i > 0 && i <= len(h.Offsets) {
			begin = h.Offsets[i-1] + 1
		}
		if i < len(h.Offsets) {
			end = h.Offsets[i]
		}
		at := 0
		for at < len(to) && to[at].End < end {
			at++
		}
		if at < len(to) && to[at].End == end {
			to[at].Count += n
		} else {
			to = slices.Insert(to, at, SizeBucket{begin, end, n})
		}
	}
	return to
}
