package tableops

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"helenus/agent/admin/history"
	"helenus/agent/query/system"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/metrics"
	"helenus/store"
	"helenus/store/usage"
)

// spreadOf summarizes an SSTable histogram. As in Cassandra, each value counts as the upper bound of its bucket.
func spreadOf(buckets []store.SizeBucket) report.Histogram {
	var h report.Histogram
	var sum float64
	for _, b := range buckets {
		h.Count += b.Count
		sum += float64(b.End) * float64(b.Count)
	}
	if h.Count == 0 {
		return h
	}
	at := func(p float64) float64 {
		rank, seen := int64(math.Ceil(p*float64(h.Count))), int64(0)
		for _, b := range buckets {
			seen += b.Count
			if seen >= rank {
				return float64(b.End)
			}
		}
		return float64(buckets[len(buckets)-1].End)
	}
	h.Mean = sum / float64(h.Count)
	h.P50 = at(0.5)
	h.P75 = at(0.75)
	h.P95 = at(0.95)
	h.P98 = at(0.98)
	h.P99 = at(0.99)
	h.Min, h.Max = float64(buckets[0].Begin), at(1)
	return h
}

func (a *Admin) tableStats(_ context.Context, r report.TablesRequest) (report.TableList, error) {
	tables, err := a.Tables(r)
	if err != nil {
		return report.TableList{}, err
	}
	snapshots, err := a.opts.Store.Snapshots.List()
	if err != nil {
		return report.TableList{}, err
	}
	kept := map[[2]string]int64{} // by keyspace and table
	for _, s := range snapshots {
		kept[[2]string{s.Keyspace, s.Table}] += s.TrueSSTableBytes
	}
	exclusive, err := a.opts.Store.Snapshots.Measure()
	if err != nil {
		return report.TableList{}, err
	}

	out := report.TableList{Tables: []report.TableStats{}}
	for _, f := range a.opts.Store.TableStats() {
		if slices.ContainsFunc(tables, func(t *schema.Table) bool { return t.ID == f.Table.ID }) {
			one := a.tableReport(&f)
			one.SnapshotBytes = kept[[2]string{one.Keyspace, one.Table}]
			one.ExclusiveSnapshotBytes = takeBytes(exclusive, one.DataDirectories)
			out.Tables = append(out.Tables, one)
		}
	}
	if r.Keyspace == "" {
		for _, bytes := range exclusive {
			out.DroppedSnapshotBytes += bytes
		}
	}

	slices.SortFunc(out.Tables, func(a, b report.TableStats) int {
		return cmp.Or(strings.Compare(a.Keyspace, b.Keyspace), strings.Compare(a.Table, b.Table))
	})
	return out, nil
}

// takeBytes removes some directories from sizes, and returns their total.
func takeBytes(sizes map[string]int64, dirs []string) (total int64) {
	for _, dir := range dirs {
		total += sizes[dir]
		delete(sizes, dir)
	}
	return total
}

func (a *Admin) tableReport(f *store.TableStats) report.TableStats {
	reads := f.Counters.Reads.Snapshot()
	writes := f.Counters.Writes.Snapshot()
	ranges := f.Counters.Ranges.Snapshot()
	files := f.Counters.Files.Snapshot()
	out := report.TableStats{
		Keyspace:             f.Table.Keyspace,
		Table:                f.Table.Name,
		SSTables:             f.Files,
		OldSSTables:          f.OldFiles,
		Levels:               f.Levels,
		LargestSSTable:       f.LargestFile,
		LiveBytes:            f.FileBytes,
		TotalBytes:           f.FileBytes + f.ObsoleteBytes,
		IndexBytes:           new(f.IndexBytes),
		CompressionRatio:     -1,
		Partitions:           f.Partitions,
		MemtableCells:        f.MemtableCells,
		MemtableBytes:        f.MemtableBytes,
		MemtableMapped:       f.MemtableMapped,
		Flushes:              f.Flushes,
		PendingFlushes:       f.Flushing,
		SpeculativeRetries:   a.opts.Coord.Speculated(f.Table.ID),
		Reads:                reads.Count,
		Writes:               writes.Count,
		ClientWrites:         new(a.opts.Coord.ClientWrites(f.Table.ID)),
		RangeReads:           ranges.Count,
		ReadMicros:           float64(reads.Sum) / 1e3,
		WriteMicros:          float64(writes.Sum) / 1e3,
		ReadLatency:          history.Micros(f.Counters.Reads.Window()),
		WriteLatency:         history.Micros(f.Counters.Writes.Window()),
		RangeLatency:         history.Micros(f.Counters.Ranges.Window()),
		SSTablesRead:         history.Percentiles(f.Counters.Files.Window(), 1),
		RepairedBytes:        f.RepairedBytes,
		UnrepairedBytes:      f.FileBytes - f.RepairedBytes - f.PendingBytes,
		PendingRepairBytes:   f.PendingBytes,
		FilterFalsePositives: f.FalsePositives,
		FilterFileBytes:      f.FilterFileBytes,
		FilterBytes:          f.Memory.Filter,
		SummaryBytes:         f.Memory.Summary,
		CompressionBytes:     f.Memory.Compression,
		PartitionBytes:       spreadOf(f.Sizes),
		PartitionCells:       spreadOf(f.Cells),
		DroppableRatio:       f.Droppable,
		AutoCompaction:       a.opts.Store.Compactor.Enabled(f.Table.ID),
		DataDirectories:      a.opts.Store.DataDirs(f.Table.ID),
	}
	rows, tombstones := f.Counters.PerRead((*metrics.Recent).Window)
	out.LiveCells, out.Tombstones = new(history.Percentiles(rows, 1)), new(history.Percentiles(tombstones, 1))
	out.TombstoneWarnings, out.TombstoneFailures = f.Counters.TombstoneWarnings.Load(),
		f.Counters.TombstoneFailures.Load()
	out.Retention, out.HasLargePartitions = a.retention(f.Table), a.hasLargePartitions(f)

	garbage := a.opts.Store.Garbage(f.Table.ID)
	out.Garbage = garbageReport(&garbage)
	if isStuck(&garbage) {
		out.Retention.Holds = append(out.Retention.Holds, a.obstacleHold(f.Table, &garbage))
	}

	out.UnlistedSSTables = a.opts.Store.UnlistedSSTables(f.Table.ID)
	if f.Fanout > 0 {
		out.LevelBytes, out.Fanout = f.LevelBytes, f.Fanout
	}
	if f.Windowed {
		o := f.Table.Options.Compaction
		out.Window = cmp.Or(o["compaction_window_size"], "1") + " " + cmp.Or(o["compaction_window_unit"], "DAYS")
		out.LongestSeconds = f.LongestSeconds
	}
	if f.DataBytes > 0 {
		out.CompressionRatio = float64(f.StoredBytes) / float64(f.DataBytes)
	}
	// The ratio is false positives divided by all positives of the Bloom filter. The number of true positives is the
	// number of SSTables that reads have merged.
	if yes := float64(f.FalsePositives) + float64(files.Sum); yes > 0 {
		out.FilterFalseRatio = float64(f.FalsePositives) / yes
	}
	return out
}

func (a *Admin) sstables(_ context.Context, r report.KeyRequest) (report.SSTables, error) {
	t := a.opts.Members.State().Schema.Find(r.Keyspace, r.Table)
	if t == nil {
		return report.SSTables{}, report.Errorf(report.NotFound, "Unknown keyspace/cf pair (%s.%s)", r.Keyspace,
			r.Table)
	}
	key, err := requestedKey(t, r)
	if err != nil {
		return report.SSTables{}, report.Errorf(report.Invalid, "%s", err.Error())
	}
	files, err := a.opts.Store.FilesOf(t.ID, key)
	if err != nil {
		return report.SSTables{}, report.Errorf(report.Invalid, "%s", err.Error())
	}
	out := report.SSTables{Files: slices.AppendSeq([]string{}, maps.Keys(files))}
	slices.Sort(out.Files)
	if strings.HasSuffix(t.Options.Compaction["class"], "LeveledCompactionStrategy") {
		out.Levels = files
	}
	return out, nil
}

func (a *Admin) setAutoCompaction(_ context.Context, r report.AutoCompaction) (report.Empty, error) {
	tables, err := a.Tables(report.TablesRequest{Keyspace: r.Keyspace, Tables: r.Tables})
	for _, t := range tables {
		a.opts.Store.Compactor.SetEnabled(t.ID, r.Enabled)
		if r.Enabled {
			a.opts.Store.Compactor.OverrideDisabled(t.ID)
		}
	}
	return report.Empty{}, err
}

// stoppedJobs maps those types of nodetool stop that run as jobs to the kinds of these jobs.
var stoppedJobs = map[string]string{
	"GARBAGE_COLLECT":  operation.GarbageCollect.Spec.Name,
	"INDEX_BUILD":      operation.RebuildIndex.Spec.Name,
	"SCRUB":            operation.Scrub.Spec.Name,
	"UPGRADE_SSTABLES": operation.Rewrite.Spec.Name,
	"VALIDATION":       operation.Repair.Spec.Name,
	"VERIFY":           operation.Verify.Spec.Name,
}

// stopCompactions cancels the compaction with an ID, or all of a kind. COMPACTION means all except cleanups.
func (a *Admin) stopCompactions(_ context.Context, r report.StopCompactionsRequest) (report.Empty, error) {
	if kind, ok := stoppedJobs[r.Kind]; ok && r.ID == "" {
		for _, j := range a.opts.Jobs.List() {
			if j.Kind == kind && j.State == report.Running {
				_, _ = a.opts.Jobs.Cancel(j.ID) // it fails only if the job is ending anyway
			}
		}
		return report.Empty{}, nil
	}
	n := a.opts.Store.Compactor.Stop(func(c *store.CompactionInfo) bool {
		switch {
		case r.ID != "":
			return strings.EqualFold(r.ID, uuid.UUID(c.ID).String())
		case r.Kind == "MAJOR_COMPACTION":
			return c.Kind == store.Major
		case r.Kind == "CLEANUP":
			return c.Kind == store.Cleanup
		}
		return r.Kind == "COMPACTION" && c.Kind != store.Cleanup
	})
	if r.ID != "" && n == 0 {
		return report.Empty{}, report.Errorf(report.NotFound, "no compaction %s is running", r.ID)
	}
	return report.Empty{}, nil
}

func (a *Admin) compactionStats(context.Context, report.Empty) (report.CompactionStats, error) {
	now := a.opts.Now()
	stats := a.opts.Store.Stats()
	out := report.CompactionStats{
		Concurrent:      a.opts.Settings.Config().ConcurrentCompactors,
		Pending:         []report.PendingCompactions{},
		Active:          []report.Compaction{},
		Completed:       stats.Compactions.Load(),
		DataBytes:       stats.CompactedData.Load(),
		CompactedBytes:  stats.CompactedBytes.Load(),
		Aborted:         stats.AbortedCompactions.Load(),
		UptimeSeconds:   now.Sub(a.opts.Started).Seconds(),
		Last15Minutes:   float64(a.opts.History.since(now.Add(-15 * time.Minute))),
		ThroughputBytes: a.opts.Settings.Compaction.BytesPerSec(),

		ThroughputIsFixed: a.opts.Settings.Config().CompactionBytesPerSec > 0,
	}
	for t, n := range a.opts.Store.Compactor.Pending() {
		out.Pending = append(out.Pending, report.PendingCompactions{Keyspace: t.Keyspace, Table: t.Name, Tasks: n})
	}
	slices.SortFunc(out.Pending, func(a, b report.PendingCompactions) int {
		return cmp.Or(strings.Compare(a.Keyspace, b.Keyspace), strings.Compare(a.Table, b.Table))
	})
	for _, t := range a.opts.Store.Compactor.DisabledTables() {
		out.Disabled = append(out.Disabled, t.Keyspace+"."+t.Name)
	}
	slices.Sort(out.Disabled)
	for _, c := range a.opts.Store.Compactor.Running() {
		out.Active = append(out.Active,
			report.Compaction{
				ID:             uuid.UUID(c.ID).String(),
				Kind:           kindOf(&c),
				Keyspace:       c.Table.Keyspace,
				Table:          c.Table.Name,
				CompletedBytes: c.Done,
				TotalBytes:     c.Total,
				FileBytes:      c.Bytes,
				SSTables:       c.Files,
				Directory:      c.Dir,
			})
	}
	return out, nil
}

// kindOf returns Cassandra's name for the type of a compaction.
func kindOf(c *store.CompactionInfo) string {
	switch c.Kind {
	case store.Major:
		return "Major compaction"
	case store.Cleanup:
		return "Cleanup"
	case store.Scrub:
		return "Scrub"
	case store.Upgrade:
		return "Upgrade sstables"
	case store.GarbageCollection:
		return "Remove deleted data"
	}
	return compactionKind
}

func (a *Admin) compactionHistory(context.Context, report.Empty) (report.CompactionHistory, error) {
	return report.CompactionHistory{Compactions: append([]report.Compacted{}, a.opts.History.latest()...)}, nil
}

// tasksRecords renders system_views.sstable_tasks.
func (a *Admin) tasksRecords() []system.Record {
	var out []system.Record
	for _, c := range a.opts.Store.Compactor.Running() {
		r := system.Record{
			"keyspace_name":    c.Table.Keyspace,
			"table_name":       c.Table.Name,
			"task_id":          c.ID,
			"kind":             strings.ToLower(kindOf(&c)),
			"progress":         c.Done,
			"total":            c.Total,
			"total_compressed": c.Bytes,
			"unit":             "bytes",
			"sstables":         int32(c.Files),
			"target_directory": c.Dir,
		}
		if c.Total > 0 {
			r["completion_ratio"] = float64(c.Done) / float64(c.Total)
		}
		out = append(out, r)
	}
	return out
}

// Limits of ctl profileload. The capacity limit is Cassandra's.
const (
	profileCapacityMax = 1024
	profileMillisMax   = 10 * 60 * 1000
)

// samplers maps the store's samplers to their names in the API.
var samplers = map[usage.Sampler]string{
	usage.ReadsOf: "reads", usage.WritesOf: "writes", usage.LongestReads: "read_micros", usage.RowsRead: "read_rows",
	usage.TombstonesRead: "read_tombstones", usage.FilesRead: "read_sstables", usage.LargestWrites: "write_bytes",
}

func (a *Admin) profile(ctx context.Context, r report.ProfileRequest) (report.Profile, error) {
	tables, err := a.Tables(report.TablesRequest{Keyspace: r.Keyspace, Tables: r.Tables})
	if err != nil {
		return report.Profile{}, err
	}
	if r.Capacity < 1 || r.Capacity > profileCapacityMax || r.Count < 1 || r.Count >= r.Capacity || r.Millis < 1 ||
		r.Millis > profileMillisMax {
		return report.Profile{}, report.Errorf(report.Invalid,
			"invalid profile: the duration must be 1 to %d ms, the capacity at "+
				"most %d, and the count less than the capacity",
			profileMillisMax, profileCapacityMax)
	}

	ids, byID := []schema.TableID{}, map[schema.TableID]*schema.Table{}
	for _, t := range tables {
		ids = append(ids, t.ID)
		byID[t.ID] = t
	}
	found, err := a.opts.Store.Profile(ctx, ids, time.Duration(r.Millis)*time.Millisecond, r.Capacity)
	if errors.Is(err, store.ErrProfiling) {
		return report.Profile{}, report.Errorf(report.Conflict,
			"%d other profiles are running on this node; try again later", store.ProfilesMax)
	}

	out := report.Profile{Samplers: map[string][]report.Sampled{}}
	for sampler, name := range samplers {
		list := []report.Sampled{}
		for _, s := range found[sampler][:min(r.Count, len(found[sampler]))] {
			one := report.Sampled{
				Table:     byID[s.Table].QualifiedName(),
				Partition: byID[s.Table].FormatKey(s.Key),
				Count:     s.Count,
				Error:     s.Error,
			}
			if sampler == usage.LongestReads {
				one.Count /= int64(time.Microsecond)
			}
			list = append(list, one)
		}
		out.Samplers[name] = list
	}
	return out, err
}
