package tableops

import (
	"math"

	"helenus/agent/query/system"
	"helenus/internal/metrics"
	"helenus/store"
)

// statisticsTables returns the tables in system_views that have one row per table.
func (a *Admin) statisticsTables() map[string]func() []system.Record {
	return map[string]func() []system.Record{
		"system_views.local_read_latency": a.latencyRecords(
			func(c *store.Counters) *metrics.Recent { return &c.Reads },
		),
		"system_views.local_scan_latency": a.latencyRecords(
			func(c *store.Counters) *metrics.Recent { return &c.Ranges },
		),
		"system_views.local_write_latency": a.latencyRecords(
			func(c *store.Counters) *metrics.Recent { return &c.Writes },
		),
		"system_views.rows_per_read": a.perReadRecords(func(rows, _ metrics.Snapshot) metrics.Snapshot {
			return rows
		}),
		"system_views.tombstones_per_read": a.perReadRecords(func(_, dead metrics.Snapshot) metrics.Snapshot {
			return dead
		}),
		"system_views.disk_usage":       a.sizeRecords(func(f *store.TableStats) int64 { return f.FileBytes }),
		"system_views.max_sstable_size": a.sizeRecords(func(f *store.TableStats) int64 { return f.LargestFile }),
		"system_views.max_partition_size": a.sizeRecords(func(f *store.TableStats) int64 {
			return int64(spreadOf(f.Sizes).Max)
		}),
		"system_views.max_sstable_duration": a.tableRecords(func(f *store.TableStats, r system.Record) {
			r["max_sstable_duration"] = f.LongestSeconds * 1000
		}),
	}
}

func (a *Admin) tableRecords(fill func(*store.TableStats, system.Record)) func() []system.Record {
	return func() []system.Record {
		var out []system.Record
		for _, f := range a.opts.Store.TableStats() {
			r := system.Record{"keyspace_name": f.Table.Keyspace, "table_name": f.Table.Name}
			fill(&f, r)
			out = append(out, r)
		}
		return out
	}
}

// latencyRecords renders a latency table. The count is since startup; the other columns cover the last five minutes.
func (a *Admin) latencyRecords(of func(*store.Counters) *metrics.Recent) func() []system.Record {
	rounded := func(v float64) float64 { return math.Round(v*1000) / 1000 }
	return a.tableRecords(func(f *store.TableStats, r system.Record) {
		h := of(f.Counters)
		all := h.Snapshot()
		lately := h.Window()
		seconds := min(a.opts.Now().Sub(a.opts.Started), metrics.RecentSpan).Seconds()
		r["count"], r["per_second"] = all.Count, rounded(float64(lately.Count)/max(seconds, 1))
		r["p50th_ms"] = rounded(float64(lately.Percentile(0.5)) / 1e6)
		r["p99th_ms"] = rounded(float64(lately.Percentile(0.99)) / 1e6)
		r["max_ms"] = rounded(float64(lately.Max) / 1e6)
	})
}

// perReadRecords renders one of the histograms of Counters.PerRead, over the same periods as latencyRecords.
func (a *Admin) perReadRecords(pick func(rows, tombstones metrics.Snapshot) metrics.Snapshot) func() []system.Record {
	return a.tableRecords(func(f *store.TableStats, r system.Record) {
		lately := pick(f.Counters.PerRead((*metrics.Recent).Window))
		r["count"], r["max"] = pick(f.Counters.PerRead((*metrics.Recent).Snapshot)).Count, float64(lately.Max)
		r["p50th"], r["p99th"] = float64(lately.Percentile(0.5)), float64(lately.Percentile(0.99))
	})
}

// sizeRecords renders a size table in MiB, rounded up as in Cassandra.
func (a *Admin) sizeRecords(of func(*store.TableStats) int64) func() []system.Record {
	return a.tableRecords(func(f *store.TableStats, r system.Record) { r["mebibytes"] = (of(f) + 1<<20 - 1) >> 20 })
}
