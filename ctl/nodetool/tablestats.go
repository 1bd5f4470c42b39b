package nodetool

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/escape"
)

// tableStat is one line of tablestats. Its value is an int64 or a float64.
type tableStat struct {
	key   string // nodetool's name, used by -F and --sort
	label string
	value func(*report.TableStats) any
	form  string // fmt format of a float64, "memory" for memoryText, or "" for the default
	size  bool
}

func ratio(a, b float64) float64 {
	if b == 0 {
		return 0
	}
	return a / b
}

// meanMillis returns the mean of a histogram of microseconds, in milliseconds. Like nodetool, it returns NaN if there
// are no samples.
func meanMillis(h *report.Histogram) float64 {
	if h.Count == 0 || h.Mean == 0 {
		return math.NaN()
	}
	return h.Mean / 1000
}

// meanOf returns the mean of a histogram. h is nil if the node does not collect that histogram. meanOf then returns NaN
// and maxOf returns 0, which is what nodetool prints for a table that has had no reads.
func meanOf(h *report.Histogram) float64 {
	if h == nil || h.Count == 0 {
		return math.NaN()
	}
	return h.Mean
}

func maxOf(h *report.Histogram) int64 {
	if h == nil {
		return 0
	}
	return int64(h.Max)
}

func repaired(t *report.TableStats) float64 {
	if t.PercentRepaired != nil {
		return math.Round(*t.PercentRepaired*100) / 100
	}
	if t.LiveBytes == 0 {
		return 100
	}
	return math.Round(float64(t.RepairedBytes)/float64(t.LiveBytes)*10000) / 100
}

// tableStats returns the lines of tablestats in output order.
func tableStats() []tableStat {
	type stats = report.TableStats
	whole := func(of func(*stats) int64) func(*stats) any { return func(t *stats) any { return of(t) } }
	fraction := func(of func(*stats) float64) func(*stats) any { return func(t *stats) any { return of(t) } }

	return []tableStat{
		{"sstable_count", "SSTable count", whole(func(t *stats) int64 { return int64(t.SSTables) }), "", false},
		{"old_sstable_count", "Old SSTable count", whole(func(t *stats) int64 { return int64(t.OldSSTables) }), "",
			false},
		{"max_sstable_size", "Max SSTable size", whole(func(t *stats) int64 { return t.LargestSSTable }), "memory",
			false},
		{"space_used_live", "Space used (live)", whole(func(t *stats) int64 { return t.LiveBytes }), "", true},
		{"space_used_total", "Space used (total)", whole(func(t *stats) int64 { return t.TotalBytes }), "", true},
		{"space_used_by_snapshots_total", "Space used by snapshots (total)",
			whole(func(t *stats) int64 { return t.SnapshotBytes }), "", true},
		{"off_heap_memory_used_total", "Off heap memory used (total)", whole(offHeap), "", true},
		{"sstable_compression_ratio", "SSTable Compression Ratio",
			fraction(func(t *stats) float64 { return t.CompressionRatio }), "%.5f", false},
		{"number_of_partitions_estimate", "Number of partitions (estimate)",
			whole(func(t *stats) int64 { return t.Partitions }), "", false},
		{"memtable_cell_count", "Memtable cell count", whole(func(t *stats) int64 { return t.MemtableCells }), "",
			false},
		{"memtable_data_size", "Memtable data size", whole(func(t *stats) int64 { return t.MemtableBytes }), "", true},
		{"memtable_off_heap_memory_used", "Memtable off heap memory used",
			whole(func(t *stats) int64 { return t.MemtableMapped }), "", true},
		{"memtable_switch_count", "Memtable switch count", whole(func(t *stats) int64 { return int64(t.Flushes) }), "",
			false},
		{"speculative_retries", "Speculative retries", whole(func(t *stats) int64 { return t.SpeculativeRetries }), "",
			false},
		{"local_read_count", "Local read count", whole(func(t *stats) int64 { return t.Reads }), "", false},
		{"local_read_latency_ms", "Local read latency",
			fraction(func(t *stats) float64 { return meanMillis(&t.ReadLatency) }), "%.3f ms", false},
		{"local_write_count", "Local write count", whole(func(t *stats) int64 { return t.Writes }), "", false},
		{"local_write_latency_ms", "Local write latency",
			fraction(func(t *stats) float64 { return meanMillis(&t.WriteLatency) }), "%.3f ms", false},
		{"local_read_write_ratio", "Local read/write ratio",
			fraction(func(t *stats) float64 { return ratio(float64(t.Reads), float64(t.Writes)) }), "%.5f", false},
		{"pending_flushes", "Pending flushes", whole(func(t *stats) int64 { return int64(t.PendingFlushes) }), "",
			false},
		{"percent_repaired", "Percent repaired", fraction(repaired), "", false},
		{"bytes_repaired", "Bytes repaired", whole(func(t *stats) int64 { return t.RepairedBytes }), "memory", false},
		{"bytes_unrepaired", "Bytes unrepaired", whole(func(t *stats) int64 { return t.UnrepairedBytes }), "memory",
			false},
		{"bytes_pending_repair", "Bytes pending repair", whole(func(t *stats) int64 { return t.PendingRepairBytes }),
			"memory", false},
		{"bloom_filter_false_positives", "Bloom filter false positives",
			whole(func(t *stats) int64 { return int64(t.FilterFalsePositives) }), "", false},
		{"bloom_filter_false_ratio", "Bloom filter false ratio",
			fraction(func(t *stats) float64 { return t.FilterFalseRatio }), "%.5f", false},
		{
			"bloom_filter_space_used",
			"Bloom filter space used",
			whole(func(t *stats) int64 { return t.FilterFileBytes }),
			"",
			true,
		},
		{"bloom_filter_off_heap_memory_used", "Bloom filter off heap memory used",
			whole(func(t *stats) int64 { return t.FilterBytes }), "", true},
		{"index_summary_off_heap_memory_used", "Index summary off heap memory used",
			whole(func(t *stats) int64 { return t.SummaryBytes }), "", true},
		{"compression_metadata_off_heap_memory_used", "Compression metadata off heap memory used",
			whole(func(t *stats) int64 { return t.CompressionBytes }), "", true},
		{"compacted_partition_minimum_bytes", "Compacted partition minimum bytes",
			whole(func(t *stats) int64 { return int64(t.PartitionBytes.Min) }), "", false},
		{"compacted_partition_maximum_bytes", "Compacted partition maximum bytes",
			whole(func(t *stats) int64 { return int64(t.PartitionBytes.Max) }), "", false},
		{"compacted_partition_mean_bytes", "Compacted partition mean bytes",
			whole(func(t *stats) int64 { return int64(t.PartitionBytes.Mean) }), "", false},
		{"average_live_cells_per_slice_last_five_minutes", "Average live cells per slice (last five minutes)",
			fraction(func(t *stats) float64 { return meanOf(t.LiveCells) }), "", false},
		{"maximum_live_cells_per_slice_last_five_minutes", "Maximum live cells per slice (last five minutes)",
			whole(func(t *stats) int64 { return maxOf(t.LiveCells) }), "", false},
		{"average_tombstones_per_slice_last_five_minutes", "Average tombstones per slice (last five minutes)",
			fraction(func(t *stats) float64 { return meanOf(t.Tombstones) }), "", false},
		{"maximum_tombstones_per_slice_last_five_minutes", "Maximum tombstones per slice (last five minutes)",
			whole(func(t *stats) int64 { return maxOf(t.Tombstones) }), "", false},
		{"droppable_tombstone_ratio", "Droppable tombstone ratio",
			fraction(func(t *stats) float64 { return t.DroppableRatio }), "%.5f", false},
	}
}

func offHeap(t *report.TableStats) int64 {
	return t.MemtableMapped + t.FilterBytes + t.SummaryBytes + t.CompressionBytes
}

// text formats the value as nodetool does.
func (s *tableStat) text(t *report.TableStats, human bool) string {
	if t.Unmeasured.Has(s.key) {
		return notCounted
	}
	v := s.value(t)
	if n, ok := v.(int64); ok {
		switch {
		case s.form == "memory":
			return memoryText(n)
		case s.size:
			return formatBytes(n, human)
		}
	}
	switch f, ok := v.(float64); {
	case !ok:
		return fmt.Sprint(v)
	case s.form == "":
		return javaDouble(f)
	default:
		return fmt.Sprintf(s.form, f)
	}
}

// memoryText formats a size in the style of 1.500MiB. nodetool uses this format for a few statistics, even without -H.
func memoryText(n int64) string {
	if n < bytesize.KiB {
		return bytesize.Exact(n)
	}
	value, unit := bytesize.Scale(n, bytesize.GiB)
	return fmt.Sprintf("%.3f%s", value, unit)
}

// tableOptions are the flags of tablestats.
type tableOptions struct {
	human, ignore bool
	sortKey       string
	top           int
}

func tableStatsCmd(c *cli.Context) *cobra.Command {
	var o tableOptions
	cmd := &cobra.Command{Aliases: []string{"cfstats"}}
	getFormat := addFormatFlag(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		format, err := getFormat()
		if err != nil {
			return err
		}
		if o.top > 0 && o.sortKey == "" {
			return cli.Usagef("cannot filter top K tables without specifying a sort key.")
		}
		if o.sortKey != "" && o.sortKey != sortByName && o.sortKey != sortByTable && statOf(o.sortKey) == nil {
			return cli.Usagef("argument for sort must be one of: %s, %s, %s", sortByName, sortByTable,
				strings.Join(sortKeys(), ", "))
		}

		list, err := chosenTables(cmd.Context(), c, args, o.ignore)
		if err != nil {
			return err
		}
		if err := addLargePartitions(cmd.Context(), c, list.Tables); err != nil {
			return err
		}

		if c.AsNodetool() {
			for i := range list.Tables {
				removeAdditions(&list.Tables[i])
			}
		}

		switch {
		case format != "":
			return cli.Encode(c.Out, format, tablesShape(list.Tables, o.human))
		case o.sortKey != "":
			return c.Print(list, func(w io.Writer) { printSortedTables(w, list.Tables, o) })
		}
		return c.Print(list, func(w io.Writer) { printTables(w, list.Tables, o.human) })
	}

	flags := cmd.Flags()
	flags.BoolVarP(&o.human, "human-readable", "H", false, "Print sizes in KiB, MiB, GiB or TiB")
	flags.BoolVarP(&o.ignore, "ignore", "i", false, "Print all tables except the named ones")
	flags.StringVarP(&o.sortKey, "sort", "s", "", "Sort by this statistic, descending; use its name from -F json")
	flags.IntVarP(&o.top, "top", "t", 0, "Print only this many tables; requires --sort")
	reject(cmd, "sstable-location-check", "l", "an SSTable may be in any data directory, so no location is wrong")
	return cmd
}

// Sort keys that are names rather than statistics.
const (
	sortByName  = "full_name"
	sortByTable = "table_name"
)

// statOf returns the line with the given key or nodetool alias, or nil.
func statOf(key string) *tableStat {
	if other, ok := map[string]string{
		"reads":         "local_read_count",
		"writes":        "local_write_count",
		"read_latency":  "local_read_latency_ms",
		"write_latency": "local_write_latency_ms",
	}[key]; ok {
		key = other
	}
	all := tableStats()
	if i := slices.IndexFunc(all, func(s tableStat) bool { return s.key == key }); i >= 0 {
		return &all[i]
	}
	return nil
}

func sortKeys() (out []string) {
	for _, s := range tableStats() {
		out = append(out, s.key)
	}
	slices.Sort(out)
	return out
}

// perKeyspace calls visit with the tables of each keyspace. tables must be grouped by keyspace.
func perKeyspace(tables []report.TableStats, visit func(keyspace string, of []report.TableStats)) {
	for len(tables) > 0 {
		n := slices.IndexFunc(tables, func(t report.TableStats) bool { return t.Keyspace != tables[0].Keyspace })
		if n < 0 {
			n = len(tables)
		}
		visit(tables[0].Keyspace, tables[:n])
		tables = tables[n:]
	}
}

// keyspaceStats are the sums over the tables of a keyspace.
type keyspaceStats struct {
	reads, writes           int64
	readMillis, writeMillis float64 // mean latencies
	pending                 int
}

func sumOf(tables []report.TableStats) (k keyspaceStats) {
	var reading, writing float64
	for _, t := range tables {
		k.reads += t.Reads
		k.writes += t.Writes
		k.pending += t.PendingFlushes
		reading, writing = reading+t.ReadMicros, writing+t.WriteMicros
	}
	k.readMillis, k.writeMillis = math.NaN(), math.NaN()
	if k.reads > 0 {
		k.readMillis = reading / float64(k.reads) / 1000
	}
	if k.writes > 0 {
		k.writeMillis = writing / float64(k.writes) / 1000
	}
	return k
}

const tableRule = "----------------"

func printTables(w io.Writer, tables []report.TableStats, human bool) {
	fmt.Fprintf(w, "Total number of tables: %d\n%s\n", len(tables), tableRule)
	perKeyspace(tables, func(keyspace string, of []report.TableStats) {
		k := sumOf(of)
		fmt.Fprintf(w, "Keyspace: %s\n\tRead Count: %d\n\tRead Latency: %s ms\n\tWrite Count: %d\n"+
			"\tWrite Latency: %s ms\n\tPending Flushes: %d\n",
			keyspace, k.reads, javaDouble(k.readMillis), k.writes, javaDouble(k.writeMillis), k.pending)
		for i := range of {
			printTable(w, &of[i], "\t\t", of[i].Table, human)
		}
		fmt.Fprintln(w, tableRule)
	})
}

func printTable(w io.Writer, t *report.TableStats, indent, name string, human bool) {
	kind := "Table"
	if strings.Contains(t.Table, ".") { // Cassandra stores a secondary index as a table
		kind = "Table (index)"
	}
	fmt.Fprintf(w, "%s%s: %s\n", indent, kind, name)
	for _, s := range tableStats() {
		fmt.Fprintf(w, "%s%s: %s\n", indent, s.label, s.text(t, human))
		if s.key == "max_sstable_size" {
			for _, line := range strategyLines(t) {
				fmt.Fprintf(w, "%s%s: %s\n", indent, line[0], line[1])
			}
		}
	}
	for _, path := range t.UnlistedSSTables {
		fmt.Fprintf(w, "%sUnlisted SSTable: %s\n", indent, escape.Line(path))
	}
	if size := indexSize(t, human); size != "" {
		fmt.Fprintf(w, "%sSpace used by indexes: %s\n", indent, size)
	}
	printGarbage(w, t.Garbage, indent, human)
	printRetention(w, t, indent)
	printLargePartitions(w, t, indent, human)
	fmt.Fprintln(w)
}

func printSortedTables(w io.Writer, tables []report.TableStats, o tableOptions) {
	total := len(tables)
	sortTables(tables, o.sortKey)
	heading := fmt.Sprintf("Total number of tables: %d", total)
	if o.top > 0 {
		tables = tables[:min(o.top, total)]
		heading += fmt.Sprintf(" (showing top %d by %s)", len(tables), o.sortKey)
	}
	fmt.Fprintf(w, "%s\n%s\n", heading, tableRule)
	for i := range tables {
		printTable(w, &tables[i], "\t", tables[i].Keyspace+"."+tables[i].Table, o.human)
	}
	fmt.Fprintln(w, tableRule)
}

// sortTables sorts in descending order, also when sorting by name, as nodetool does.
func sortTables(tables []report.TableStats, key string) {
	name := func(t *report.TableStats) string { return t.Keyspace + "." + t.Table }
	if key == sortByTable {
		name = func(t *report.TableStats) string { return t.Table }
	}
	s := statOf(key)
	number := func(t *report.TableStats) float64 {
		switch v := s.value(t).(type) {
		case int64:
			return float64(v)
		case float64:
			if v == v { // NaN sorts as 0
				return v
			}
		}
		return 0
	}
	slices.SortStableFunc(tables, func(a, b report.TableStats) int {
		if s == nil {
			return strings.Compare(name(&b), name(&a))
		}
		return cmp.Or(cmp.Compare(number(&b), number(&a)), strings.Compare(name(&a), name(&b)))
	})
}

func tablesShape(tables []report.TableStats, human bool) any {
	out := map[string]any{"total_number_of_tables": len(tables)}
	perKeyspace(tables, func(keyspace string, of []report.TableStats) {
		k := sumOf(of)
		byName := map[string]any{}
		for i := range of {
			one := map[string]any{}
			for _, s := range tableStats() {
				one[s.key] = s.plain(&of[i], human)
			}
			if of[i].Fanout > 0 {
				one["sstables_in_each_level"], one["sstable_bytes_in_each_level"] = levelsOf(&of[i])
			}
			addDataShape(one, &of[i], human)
			byName[of[i].Table] = one
		}
		out[keyspace] = map[string]any{
			"read_count":       k.reads,
			"read_latency":     plainNumber(k.readMillis),
			"read_latency_ms":  plainNumber(k.readMillis),
			"write_count":      k.writes,
			"write_latency_ms": plainNumber(k.writeMillis),
			"pending_flushes":  k.pending,
			"tables":           byName,
		}
	})
	return out
}

// plain returns the statistic's value for JSON and YAML output with -F. As in nodetool, sizes and numbers with a fixed
// precision are strings, and the other values are numbers.
func (s *tableStat) plain(t *report.TableStats, human bool) any {
	if t.Unmeasured.Has(s.key) {
		return nil
	}
	if s.size || (strings.HasPrefix(s.form, "%") && s.key != "sstable_compression_ratio") {
		return strings.TrimSuffix(s.text(t, human), " ms")
	}
	if f, ok := s.value(t).(float64); ok {
		return plainNumber(f)
	}
	return s.value(t)
}

// plainNumber replaces NaN, which JSON cannot represent, with a string.
func plainNumber(f float64) any {
	if f != f {
		return "NaN"
	}
	return f
}
