package tableops

import (
	"math/bits"

	"helenus/agent/query/stats"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/metrics"
	"helenus/store"
)

// detailedTablesMax is the number of tables above which their histograms have only the coarse buckets. All buckets take
// 45 lines per histogram. The choice depends on the schema alone, so that histograms can be summed over nodes.
const detailedTablesMax = 250

// isCoarseBucket selects five latencies, a factor of eight apart: 131 µs, 1 ms, 8 ms, 67 ms and 537 ms.
func isCoarseBucket(endNanos int64) bool {
	n := bits.Len64(uint64(endNanos))
	return n >= 17 && n <= 29 && n%3 == 2
}

// tableSample is what one scrape knows of a table.
type tableSample struct {
	store.TableStats
	retention          store.Retention
	garbage            store.TableGarbage
	pendingCompactions int
}

func (a *Admin) sampleTables() (out []tableSample) {
	pending := map[schema.TableID]int{}
	for t, tasks := range a.opts.Store.Compactor.Pending() {
		pending[t.ID] = tasks
	}

	for _, f := range a.opts.Store.TableStats() {
		id := f.Table.ID
		out = append(out, tableSample{f, a.opts.Store.Retention(id), a.opts.Store.Garbage(id), pending[id]})
	}
	return out
}

// Metrics returns the per-table metrics. Unused tables are omitted.
func (a *Admin) Metrics() []metrics.Metric {
	return append(a.replicaMetrics(), a.coordinatorMetrics()...)
}

func (a *Admin) coordinatorMetrics() []metrics.Metric {
	source := &metrics.Source[[]*stats.TableLatency]{Get: a.opts.Statements.TableLatencies}
	metric := func(name, help string, of func(*stats.TableLatency) *metrics.Snapshot) metrics.Metric {
		m := metrics.Metric{Name: name, Help: help, Unit: metrics.Nanoseconds, Kind: metrics.HistogramKind,
			Labels: []string{"keyspace", "table"}}
		return source.Metric(m, func(tables []*stats.TableLatency, emit func(metrics.Value)) {
			var buckets func(int64) bool
			if len(a.opts.Store.Tables()) > detailedTablesMax {
				buckets = isCoarseBucket
			}
			for _, t := range tables {
				if h := of(t); h.Count > 0 && !meta.IsSystemKeyspace(t.Keyspace) {
					emit(metrics.Value{Labels: []string{t.Keyspace, t.Table}, Histogram: h, Buckets: buckets})
				}
			}
		})
	}
	return []metrics.Metric{
		metric("table_coordinator_read_latency", "Coordinator latency of a table's SELECT statements.",
			func(t *stats.TableLatency) *metrics.Snapshot { return &t.Reads }),
		metric("table_coordinator_write_latency", "Coordinator latency of a table's writes, including lightweight "+
			"transactions. A batch counts for one of its tables.",
			func(t *stats.TableLatency) *metrics.Snapshot { return &t.Writes }),
	}
}

func (a *Admin) replicaMetrics() []metrics.Metric {
	source := &metrics.Source[[]tableSample]{Get: a.sampleTables}
	metric := func(name, help string, unit metrics.Unit, kind metrics.Kind,
		of func(*tableSample) (metrics.Value, bool)) metrics.Metric {
		m := metrics.Metric{Name: name, Help: help, Unit: unit, Kind: kind, Labels: []string{"keyspace", "table"}}
		return source.Metric(m, func(tables []tableSample, emit func(metrics.Value)) {
			for i := range tables {
				f := &tables[i]
				if v, ok := of(f); ok {
					v.Labels = []string{f.Table.Keyspace, f.Table.Name}
					if len(tables) > detailedTablesMax {
						v.Buckets = isCoarseBucket
					}
					emit(v)
				}
			}
		})
	}

	latency := func(of func(*store.Counters) *metrics.Recent) func(*tableSample) (metrics.Value, bool) {
		return func(f *tableSample) (metrics.Value, bool) {
			s := of(f.Counters).Snapshot()
			return metrics.Value{Histogram: &s}, s.Count > 0
		}
	}
	number := func(of func(*tableSample) int64) func(*tableSample) (metrics.Value, bool) {
		return func(f *tableSample) (metrics.Value, bool) {
			return metrics.Value{Number: float64(of(f))}, f.Files > 0 || f.MemtableCells > 0
		}
	}
	sampled := func(of func(*store.TableGarbage) int64) func(*tableSample) (metrics.Value, bool) {
		return func(f *tableSample) (metrics.Value, bool) {
			return metrics.Value{Number: float64(of(&f.garbage))}, f.Files > 0 && !f.garbage.MeasuredAt.IsZero()
		}
	}
	reads := func(of func(*store.Counters) uint64) func(*tableSample) (metrics.Value, bool) {
		return func(f *tableSample) (metrics.Value, bool) {
			return metrics.Value{Number: float64(of(f.Counters))}, f.Counters.Reads.Used() || f.Counters.Ranges.Used()
		}
	}
	work := func(of func(*store.Counters) uint64) func(*tableSample) (metrics.Value, bool) {
		return func(f *tableSample) (metrics.Value, bool) {
			return metrics.Value{Number: float64(of(f.Counters))}, of(f.Counters) > 0
		}
	}

	return []metrics.Metric{
		metric("table_rows_decoded", "Rows that local reads have decoded, including deleted rows and index entries. "+
			"Each KiB counts as another row.", metrics.None, metrics.CounterKind,
			work(func(c *store.Counters) uint64 { return c.DecodedRows.Load() })),
		metric("table_index_entries", "Index entries for which local reads have looked up a row.", metrics.None,
			metrics.CounterKind, work(func(c *store.Counters) uint64 { return c.IndexEntries.Load() })),
		metric("table_stale_index_entries", "Index entries whose row no longer had the value when a read looked it up.",
			metrics.None, metrics.CounterKind,
			work(func(c *store.Counters) uint64 { return c.ObsoleteIndexEntries.Load() })),
		metric("table_tombstones_scanned", "Tombstones that local reads have scanned.", metrics.None,
			metrics.CounterKind, reads(func(c *store.Counters) uint64 {
				_, tombstones := c.PerRead((*metrics.Recent).Snapshot)
				return uint64(tombstones.Sum)
			})),
		metric("table_tombstones_per_read_p99", "The p99 of the tombstones that a local read has scanned in the last "+
			"five minutes.", metrics.None, metrics.GaugeKind, reads(func(c *store.Counters) uint64 {
			_, tombstones := c.PerRead((*metrics.Recent).Window)
			return uint64(tombstones.Percentile(0.99))
		})),
		metric("table_tombstone_warnings", "Local reads above tombstone_warn_threshold that succeeded.", metrics.None,
			metrics.CounterKind, reads(func(c *store.Counters) uint64 { return c.TombstoneWarnings.Load() })),
		metric("table_tombstone_failures", "Local reads that failed at tombstone_failure_threshold.", metrics.None,
			metrics.CounterKind, reads(func(c *store.Counters) uint64 { return c.TombstoneFailures.Load() })),
		metric("table_tombstones_held", "Estimated tombstones in a table's SSTables that may not be purged yet.",
			metrics.None, metrics.GaugeKind,
			number(func(f *tableSample) int64 { return f.retention.Retained + f.retention.Unrepaired })),
		metric("table_garbage", "Estimated space that a compaction of a table could free. Omitted until measured.",
			metrics.Bytes, metrics.GaugeKind, sampled(func(g *store.TableGarbage) int64 { return g.GarbageBytes })),
		metric("table_kept_tombstones", "Estimated space of a table's tombstones that must be kept. Omitted until "+
			"measured.", metrics.Bytes, metrics.GaugeKind,
			sampled(func(g *store.TableGarbage) int64 { return g.TombstoneBytes })),
		metric("table_expired", "Size of a table's SSTables that have no live data, but are kept.", metrics.Bytes,
			metrics.GaugeKind,
			number(func(f *tableSample) int64 { return f.retention.Expired.Bytes + f.retention.Blocked.Bytes })),
		metric("table_largest_partition", "Approximate uncompressed size of the largest partition in one SSTable.",
			metrics.Bytes, metrics.GaugeKind,
			number(func(f *tableSample) int64 { return int64(spreadOf(f.Sizes).Max) })),
		metric("table_read_latency", "Latency of local partition reads.", metrics.Nanoseconds, metrics.HistogramKind,
			latency(func(c *store.Counters) *metrics.Recent { return &c.Reads })),
		metric("table_write_latency", "Latency of local writes to the memtable.", metrics.Nanoseconds,
			metrics.HistogramKind, latency(func(c *store.Counters) *metrics.Recent { return &c.Writes })),
		metric("table_sstables", "Number of SSTables of a table.", metrics.None, metrics.GaugeKind,
			number(func(f *tableSample) int64 { return int64(f.Files) })),
		metric("table_compactions_pending", "Estimated compactions of a table that are due.", metrics.None,
			metrics.GaugeKind, number(func(f *tableSample) int64 { return int64(f.pendingCompactions) })),
		metric("table_load", "Size of a table's SSTables.", metrics.Bytes, metrics.GaugeKind,
			number(func(f *tableSample) int64 { return f.FileBytes })),
		metric("table_memtable_data", "Size of the rows in a table's memtables.", metrics.Bytes, metrics.GaugeKind,
			number(func(f *tableSample) int64 { return f.MemtableBytes })),
		metric("table_memtable", "Memory used by a table's memtables.", metrics.Bytes, metrics.GaugeKind,
			number(func(f *tableSample) int64 { return f.MemtableMapped })),
	}
}
