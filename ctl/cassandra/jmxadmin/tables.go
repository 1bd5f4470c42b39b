package jmxadmin

import (
	"cmp"
	"context"
	"math"
	"path"
	"slices"
	"strings"

	"helenus/ctl/cassandra/jmx"
	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
)

// tablesPerBatch limits the tables whose metrics are read in one round trip, and so the size of its responses.
const tablesPerBatch = 50

// table is a table, or the hidden table of a secondary index, whose name is "table.index".
type table struct{ keyspace, name string }

func (t table) compare(o table) int {
	return cmp.Or(cmp.Compare(t.keyspace, o.keyspace), cmp.Compare(t.name, o.name))
}

func (t table) kind() string {
	if strings.Contains(t.name, ".") {
		return "IndexTable"
	}
	return "Table"
}

func (t table) internal() bool  { return overview.IsSystem(t.keyspace) || t.kind() != "Table" }
func (t table) metrics() string { return t.kind() + ",keyspace=" + t.keyspace + ",scope=" + t.name }

func (t table) bean() string {
	return "org.apache.cassandra.db:type=" + t.kind() + "s,keyspace=" + t.keyspace + ",table=" + t.name
}

// tables returns the selected tables, sorted.
func (n *Node) tables(ctx context.Context, r report.TablesRequest) ([]table, error) {
	if r.Keyspace != "" {
		if _, err := n.keyspaces(ctx, r.Keyspace, allKeyspaces); err != nil {
			return nil, err
		}
	}
	var beans []string
	b := n.batch()
	b.add(&beans, jmx.Call{Kind: jmx.Query,
		Bean: "org.apache.cassandra.db:type=*Tables,keyspace=" + cmp.Or(r.Keyspace, "*") + ",table=*"})
	if err := b.run(ctx); err != nil {
		return nil, err
	}
	var list []table
	for _, bean := range beans {
		if t := (table{key(bean, "keyspace"), key(bean, "table")}); len(r.Tables) == 0 ||
			slices.Contains(r.Tables, t.name) {
			list = append(list, t)
		}
	}
	for _, name := range r.Tables {
		if !slices.Contains(list, table{r.Keyspace, name}) {
			return nil, report.Errorf(report.NotFound, "Unknown tables: [%s] in keyspace: %s", name, r.Keyspace)
		}
	}
	slices.SortFunc(list, table.compare)
	return list, nil
}

// readTables reads statistics of the selected tables. read adds its calls to a batch, and may return a function to call
// once they have run.
func (n *Node) readTables(
	ctx context.Context, r report.TablesRequest, read func(*batch, table, *report.TableStats) func(),
) (report.TableList, error) {
	tables, err := n.tables(ctx, r)
	list := report.TableList{Tables: make([]report.TableStats, len(tables))}
	for start := 0; err == nil && start < len(tables); start += tablesPerBatch {
		b, finish := n.batch(), []func(){}
		for i := start; i < min(start+tablesPerBatch, len(tables)); i++ {
			list.Tables[i] = report.TableStats{Keyspace: tables[i].keyspace, Table: tables[i].name}
			if f := read(b, tables[i], &list.Tables[i]); f != nil {
				finish = append(finish, f)
			}
		}
		err = b.run(ctx)
		for _, f := range finish {
			f()
		}
	}
	return list, err
}

// TableSizes returns the sizes and request counts of all tables. Unlike the operation TableStats, it does not make
// Cassandra read files, so it suits polling.
func (n *Node) TableSizes(ctx context.Context) (report.TableList, error) {
	if err := n.Greet(ctx); err != nil {
		return report.TableList{}, err
	}
	return n.readTables(ctx, report.TablesRequest{}, func(b *batch, t table, s *report.TableStats) func() {
		b.tableSizes(t.metrics(), s)
		return nil
	})
}

func (b *batch) tableSizes(of string, s *report.TableStats) {
	b.gauge(&s.SSTables, of, "LiveSSTableCount")
	b.count(&s.LiveBytes, of, "LiveDiskSpaceUsed")
	b.gauge(&s.MemtableBytes, of, "MemtableLiveDataSize")
	b.count(&s.Reads, of, "ReadLatency")
	b.count(&s.Writes, of, "WriteLatency")
	b.count(&s.RangeReads, of, "RangeLatency")
}

func (n *Node) tableStats(ctx context.Context, r report.TablesRequest) (report.TableList, error) {
	locations, err := attribute[[]string](ctx, n, "AllDataFileLocations")
	if err != nil {
		return report.TableList{}, err
	}
	return n.readTables(ctx, r, func(b *batch, t table, s *report.TableStats) func() {
		// Older releases do not name a table's directories, whose names end with its ID. Patterns stand in for them.
		name, index, _ := strings.Cut(t.name, ".")
		for _, dir := range locations {
			s.DataDirectories = append(s.DataDirectories, path.Join(dir, t.keyspace, name+"-*", "."+index))
		}
		b.get(&s.DataDirectories, t.bean(), "DataPaths").optional()
		b.tableSizes(t.metrics(), s)
		b.offHeap(t.metrics(), s)
		b.tableMetrics(t.metrics(), s)
		partitions := b.partitions(t.metrics(), s)
		compaction := b.compaction(t, s)
		return func() {
			partitions()
			compaction()
			for _, h := range []*report.Histogram{s.LiveCells, s.Tombstones} {
				if h.Max == 0 { // the count is since startup, but the samples have expired
					h.Count = 0
				}
			}
		}
	})
}

func (b *batch) offHeap(of string, s *report.TableStats) {
	b.gauge(&s.MemtableMapped, of, "MemtableOffHeapSize")
	b.gauge(&s.FilterBytes, of, "BloomFilterOffHeapMemoryUsed")
	b.gauge(&s.SummaryBytes, of, "IndexSummaryOffHeapMemoryUsed")
	b.gauge(&s.CompressionBytes, of, "CompressionMetadataOffHeapMemoryUsed")
}

func (b *batch) tableMetrics(of string, s *report.TableStats) {
	b.gauge(&s.OldSSTables, of, "OldVersionSSTableCount").orNote(&s.Unmeasured, "old_sstable_count")
	b.gauge(&s.LargestSSTable, of, "MaxSSTableSize").orNote(&s.Unmeasured, "max_sstable_size")
	b.count(&s.TotalBytes, of, "TotalDiskSpaceUsed")
	b.gauge(&s.SnapshotBytes, of, "SnapshotsSize")
	b.gauge(&s.CompressionRatio, of, "CompressionRatio")
	b.gauge(&s.MemtableCells, of, "MemtableColumnsCount")
	b.count(&s.Flushes, of, "MemtableSwitchCount")
	b.count(&s.PendingFlushes, of, "PendingFlushes")
	b.count(&s.SpeculativeRetries, of, "SpeculativeRetries")
	b.count(&s.ReadMicros, of, "ReadTotalLatency")
	b.count(&s.WriteMicros, of, "WriteTotalLatency")
	b.count(&s.CASPrepares, of, "CasPrepareLatency")
	b.count(&s.CASCommits, of, "CasCommitLatency")
	b.count(&s.ClientWrites, of, "CoordinatorWriteLatency").optional()
	b.gauge(&s.PercentRepaired, of, "PercentRepaired")
	b.gauge(&s.RepairedBytes, of, "BytesRepaired").orNote(&s.Unmeasured, "bytes_repaired")
	b.gauge(&s.UnrepairedBytes, of, "BytesUnrepaired").orNote(&s.Unmeasured, "bytes_unrepaired")
	b.gauge(&s.PendingRepairBytes, of, "BytesPendingRepair").orNote(&s.Unmeasured, "bytes_pending_repair")
	b.gauge(&s.FilterFalsePositives, of, "BloomFilterFalsePositives")
	b.gauge(&s.FilterFalseRatio, of, "RecentBloomFilterFalseRatio")
	b.gauge(&s.FilterFileBytes, of, "BloomFilterDiskSpaceUsed")

	s.LiveCells, s.Tombstones = new(report.Histogram), new(report.Histogram)
	b.histogram(&s.ReadLatency, of, "ReadLatency")
	b.histogram(&s.WriteLatency, of, "WriteLatency")
	b.histogram(&s.RangeLatency, of, "RangeLatency")
	b.histogram(&s.SSTablesRead, of, "SSTablesPerReadHistogram")
	b.histogram(s.LiveCells, of, "LiveScannedHistogram")
	b.histogram(s.Tombstones, of, "TombstoneScannedHistogram")
}

func (b *batch) partitions(of string, s *report.TableStats) func() {
	var bytes, cells []int64
	var least, mean float64
	b.gauge(&s.Partitions, of, "EstimatedPartitionCount")
	b.gauge(&bytes, of, "EstimatedPartitionSizeHistogram")
	b.gauge(&cells, of, "EstimatedColumnCountHistogram")
	b.gauge(&least, of, "MinPartitionSize")
	b.gauge(&mean, of, "MeanPartitionSize")
	return func() {
		s.Partitions = max(s.Partitions, 0) // -1 means that there are no SSTables
		s.PartitionBytes, s.PartitionCells = summarize(bytes), summarize(cells)
		s.PartitionBytes.Min, s.PartitionBytes.Mean = least, mean
	}
}

// summarize summarizes the bucket counts of an SSTable's histogram. The upper bound of the first bucket is 1, and each
// further bound is 20% greater than the previous one.
func summarize(buckets []int64) (h report.Histogram) {
	for _, count := range buckets {
		h.Count += count
	}

	var seen int64
	lower, upper := -1.0, 1.0
	for _, count := range buckets {
		if count > 0 {
			if seen == 0 {
				h.Min = lower + 1
			}
			for share, into := range map[float64]*float64{
				.5:  &h.P50,
				.75: &h.P75,
				.95: &h.P95,
				.98: &h.P98,
				.99: &h.P99,
			} {
				if float64(seen) < math.Ceil(share*float64(h.Count)) {
					*into = upper
				}
			}
			seen += count
			h.Max = upper
			h.Mean += upper * float64(count) / float64(h.Count)
		}

		lower, upper = upper, max(upper+1, math.Round(upper*1.2))
	}
	return h
}

func (b *batch) compaction(t table, s *report.TableStats) func() {
	var disabled bool
	var options map[string]string
	var longestMillis int64
	b.get(&disabled, t.bean(), "AutoCompactionDisabled")
	b.get(&s.DroppableRatio, t.bean(), "DroppableTombstoneRatio")
	b.get(&s.Levels, t.bean(), "SSTableCountPerLevel")
	b.get(&s.LevelBytes, t.bean(), "PerLevelSizeBytes").orNote(&s.Unmeasured, "sstable_bytes_in_each_level")
	b.get(&s.Fanout, t.bean(), "LevelFanoutSize")
	b.get(&options, t.bean(), "CompactionParameters")
	b.gauge(&longestMillis, t.metrics(), "MaxSSTableDuration").orNote(&s.Unmeasured, "twcs_max_duration")
	return func() {
		s.AutoCompaction = !disabled
		if s.Levels == nil {
			s.Fanout = 0
		}
		if strings.HasSuffix(options["class"], "TimeWindowCompactionStrategy") {
			s.Window = cmp.Or(options["compaction_window_size"], "1") + " " +
				cmp.Or(options["compaction_window_unit"], "DAYS")
			s.LongestSeconds = longestMillis / 1000
		}
	}
}
