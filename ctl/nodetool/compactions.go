package nodetool

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

func compactCmd(c *cli.Context) *cobra.Command {
	var r report.CompactRequest
	var files bool
	cmd := runJob(c, operation.Compact, func(args []string) (_ report.CompactRequest, err error) {
		switch {
		case !files:
			of := tables(args)
			r.Keyspace, r.Tables = of.Keyspace, of.Tables
		case len(args) == 0:
			err = cli.Usagef("--user-defined requires the Data.db files of the SSTables")
		default:
			r.Files, err = absolutePaths(strings.Split(strings.Join(args, ","), ","))
		}
		return r, err
	})
	cmd.Long = `Without flags, this is a major compaction. A token range or a partition selects the SSTables
that have data in it; these are merged whole. Tombstones are purged only as far as the
table's tombstone_gc option allows.`
	f := cmd.Flags()
	f.BoolVarP(&r.Split, "split-output", "s", false, "Write about four SSTables instead of a single large one")
	f.BoolVar(&files, "user-defined", false, "Merge the SSTables whose Data.db files are given as arguments")
	f.StringVar(&r.StartToken, "start-token", "", "Start of the token range to compact, inclusive (-st)")
	f.StringVar(&r.EndToken, "end-token", "", "End of the token range to compact, inclusive (-et)")
	f.StringArrayVar(&r.Keys, "partition", nil, "Merge the SSTables that contain this partition key")
	return cmd
}

// forceCompactCmd returns ctl forcecompact. Cassandra's command purges tombstones of any age. That can resurrect rows,
// so here it takes a flag.
func forceCompactCmd(c *cli.Context) *cobra.Command {
	var purge bool
	cmd := &cobra.Command{RunE: func(cmd *cobra.Command, args []string) error {
		if len(args) < 3 {
			return cli.Usagef("forcecompact requires keyspace, table and keys args")
		}
		o := operation.PurgeKeys
		if !purge {
			o = operation.Compact
			fmt.Fprintln(c.Err, "ctl: note: unlike in Cassandra, tombstones stay until the table's tombstone_gc "+
				"option releases them; see ctl help forcecompact")
		}
		r := report.CompactRequest{Keyspace: args[0], Tables: args[1:2], Keys: args[2:]}
		return runJob(c, o, fixed(r)).RunE(cmd, nil)
	}}
	cmd.Long = `Merges the SSTables that contain the partitions. Unlike in Cassandra, it keeps the tombstones
that the table's tombstone_gc option still holds, unless you pass --bring-back-deleted.

With that flag, a deleted row returns if any replica or hint still has it. Repair the table
first, and then run the command on every replica, or repair copies the tombstones back.`
	cmd.Flags().BoolVar(&purge, "bring-back-deleted", false,
		"Purge the partitions' tombstones however recent they are, even if that may resurrect deleted rows")
	return cmd
}

func garbageCollectCmd(c *cli.Context) *cobra.Command {
	var r report.GarbageRequest
	cmd := onTables(c, operation.GarbageCollect, &r, &r.Keyspace, &r.Tables)
	cmd.Long = `Rewrites one SSTable at a time, so it needs little free space and keeps levels and time windows.
Deleted data is removed at once. A tombstone is purged if the table's tombstone_gc option allows
it and no other SSTable has older data of its partition; otherwise use ctl compact.`
	granularity := cmd.Flags().StringP("granularity", "g", "ROW",
		"ROW removes deleted partitions and rows; CELL also removes overwritten and deleted cells")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		r.Cells = strings.EqualFold(*granularity, "CELL")
		if !r.Cells && !strings.EqualFold(*granularity, "ROW") {
			return cli.Usagef("--granularity must be ROW or CELL, got %q", *granularity)
		}
		return nil
	}
	addJobsFlag(cmd, &r.Jobs)
	return cmd
}

func getCompactionThresholdCmd(c *cli.Context) *cobra.Command {
	return call(c, operation.CompactionThresholds, func(args []string) (report.TablesRequest, error) {
		if len(args) != 2 {
			return report.TablesRequest{}, cli.Usagef("getcompactionthreshold requires ks and cf args")
		}
		return tables(args), nil
	}, func(w io.Writer, t report.CompactionThresholds) {
		fmt.Fprintf(w, "Current compaction thresholds for %s/%s: \n min = %d,  max = %d\n", t.Keyspace, t.Table, t.Min,
			t.Max)
	})
}

func setCompactionThresholdCmd(c *cli.Context) *cobra.Command {
	cmd := call(c, operation.SetCompactionThresholds, func(args []string) (r report.CompactionThresholds, err error) {
		if len(args) != 4 {
			return r, cli.Usagef("setcompactionthreshold requires ks, cf, min, and max threshold args.")
		}
		r.Keyspace, r.Table = args[0], args[1]
		r.Min, err = strconv.Atoi(args[2])
		if err == nil {
			r.Max, err = strconv.Atoi(args[3])
		}
		if err != nil {
			return r, cli.Usagef("Thresholds must be positive integers")
		}
		return r, nil
	}, printNothing)
	cmd.Long = `The thresholds apply on this node, until it restarts or the table's compaction options are
altered. To keep them, set min_threshold and max_threshold with ALTER TABLE.`
	return cmd
}

func compactionStatsCmd(c *cli.Context) *cobra.Command {
	var human, verbose bool
	cmd := call(c, operation.CompactionStats, noArgs,
		func(w io.Writer, s report.CompactionStats) { printCompaction(w, s, human, verbose) })
	cmd.Flags().BoolVarP(&human, "human-readable", "H", false, "Print sizes in KiB, MiB, GiB or TiB")
	cmd.Flags().BoolVarP(&verbose, "vtable", "V", false, "Print the columns of system_views.sstable_tasks")
	return cmd
}

// formatBytes formats a size with a unit if human is set, and otherwise as a plain number.
func formatBytes(n int64, human bool) string {
	if human {
		return bytesize.Format(n)
	}
	return strconv.FormatInt(n, 10)
}

func printCompaction(w io.Writer, s report.CompactionStats, human, verbose bool) {
	t := &cli.Columns{}
	pending := 0
	for _, p := range s.Pending {
		pending += p.Tasks
	}

	t.Add("concurrent compactors", strconv.Itoa(s.Concurrent))
	t.Add("pending tasks", strconv.Itoa(pending))
	for _, p := range s.Pending {
		t.Add(p.Keyspace, p.Table, strconv.Itoa(p.Tasks))
	}

	t.Add("compactions completed", strconv.FormatUint(s.Completed, 10))
	t.Add("data compacted", formatBytes(int64(s.DataBytes), human))
	t.Add("compressed data compacted",
		measured(s.Unmeasured, "compacted_bytes", formatBytes(int64(s.CompactedBytes), human)))
	t.Add("compactions aborted", measured(s.Unmeasured, "aborted", strconv.FormatUint(s.Aborted, 10)))
	if s.Reduced != nil {
		t.Add("compactions reduced", strconv.FormatInt(*s.Reduced, 10))
	}
	if s.DroppedSSTables != nil {
		t.Add("sstables dropped from compaction", strconv.FormatInt(*s.DroppedSSTables, 10))
	}

	t.Add("15 minute rate", fmt.Sprintf("%.2f/minute", s.Last15Minutes/15))
	t.Add("mean rate", fmt.Sprintf("%.2f/hour", ratio(float64(s.Completed)*3600, s.UptimeSeconds)))
	throughput := "throttling disabled (0)"
	if s.ThroughputBytes > 0 {
		throughput = javaDouble(float64(s.ThroughputBytes) / (1 << 20))
	}
	t.Add("compaction throughput (MiB/s)", throughput)

	addActiveCompactions(t, s, human, verbose)
	t.Write(w, " ")
}

// addActiveCompactions appends the running compactions to t. As in nodetool, they share column widths with the summary
// above them.
func addActiveCompactions(t *cli.Columns, s report.CompactionStats, human, verbose bool) {
	if len(s.Active) == 0 {
		return
	}

	if verbose {
		t.Add("keyspace", "table", "task id", "completion ratio", "kind", "progress", "sstables", "total",
			"total compressed", "unit", "target directory")
	} else {
		t.Add("id", "compaction type", "keyspace", "table", "completed", "total", "unit", "progress")
	}

	var left int64
	for _, a := range s.Active {
		share := fmt.Sprintf("%.2f%%", 100*ratio(float64(a.CompletedBytes), float64(a.TotalBytes)))
		unit := cmp.Or(a.Unit, "bytes")
		scaled := human && a.Unit == ""
		done, total := formatBytes(a.CompletedBytes, scaled), formatBytes(a.TotalBytes, scaled)
		if verbose {
			t.Add(a.Keyspace, a.Table, a.ID, share, a.Kind, done, strconv.Itoa(a.SSTables), total,
				formatBytes(a.FileBytes, human), unit, a.Directory)
		} else {
			t.Add(a.ID, a.Kind, a.Keyspace, a.Table, done, total, unit, share)
		}
		left += a.TotalBytes - a.CompletedBytes
	}

	remaining := "n/a"
	if s.ThroughputBytes > 0 {
		seconds := left / s.ThroughputBytes
		remaining = fmt.Sprintf("%dh%02dm%02ds", seconds/3600, seconds%3600/60, seconds%60)
	}
	t.Add("active compaction remaining time", remaining)
}

func compactionHistoryCmd(c *cli.Context) *cobra.Command {
	var human bool
	cmd := callWithFormat(c, operation.CompactionHistory,
		func(w io.Writer, h report.CompactionHistory) { printHistory(w, h, human) }, historyShape)
	cmd.Flags().BoolVarP(&human, "human-readable", "H", false, "Print sizes in KiB, MiB, GiB or TiB")
	return cmd
}

func printHistory(w io.Writer, h report.CompactionHistory, human bool) {
	fmt.Fprintln(w, "Compaction History: ")
	if len(h.Compactions) == 0 {
		fmt.Fprint(w, "There is no compaction history")
		return
	}
	t := &cli.Columns{}
	t.Add("id", "keyspace_name", "columnfamily_name", "compacted_at", "bytes_in", "bytes_out", "rows_merged",
		"compaction_properties")
	for _, one := range h.Compactions {
		t.Add(one.ID, one.Keyspace, one.Table, compactedAt(&one), formatBytes(one.BytesIn, human),
			formatBytes(one.BytesOut, human),
			merged(one.RowsMerged), properties(&one))
	}
	t.Write(w, " ")
}

func compactedAt(c *report.Compacted) string {
	return time.UnixMilli(c.AtMillis).Format("2006-01-02T15:04:05.000")
}

func properties(c *report.Compacted) string { return "{compaction_type:" + c.Kind + "}" }

// merged formats the rows_merged column like a Java map. For example, {1:40, 2:5} means that 40 partitions were in one
// input SSTable and 5 were in two.
func merged(rows map[string]int64) string {
	if rows == nil {
		return notCounted
	}
	var out []string
	for _, files := range slices.Sorted(maps.Keys(rows)) {
		out = append(out, fmt.Sprintf("%s:%d", files, rows[files]))
	}
	return "{" + strings.Join(out, ", ") + "}"
}

// stoppable lists the types that ctl stop accepts. Helenus never runs the last three, so stopping them always succeeds.
var stoppable = []string{"COMPACTION", "MAJOR_COMPACTION", "CLEANUP", "GARBAGE_COLLECT", "INDEX_BUILD", "SCRUB",
	"UPGRADE_SSTABLES", "VALIDATION", "VERIFY", "ANTICOMPACTION", "INDEX_SUMMARY", "RELOCATE"}

func stopCmd(c *cli.Context) *cobra.Command {
	var id string
	cmd := call(c, operation.StopCompactions, func(args []string) (report.StopCompactionsRequest, error) {
		r := report.StopCompactionsRequest{ID: id, Kind: strings.ToUpper(first(args))}
		if id == "" && !slices.Contains(stoppable, r.Kind) {
			return r, cli.Usagef("stop requires a compaction type or -id; valid types: %s",
				strings.Join(stoppable, ", "))
		}
		return r, cli.CheckMaxArgs(args, 1)
	}, printNothing)
	cmd.Long = `Stops all compactions of the given type, or a single one with -id. Automatic compaction
starts again after the next flush or within a minute; use disableautocompaction to prevent
that. VALIDATION cancels a ctl repair that runs on this node, and INDEX_BUILD a rebuild_index.

Types: ` + strings.Join(stoppable, ", ") + "."
	cmd.Flags().StringVar(&id, "compaction-id", "",
		"Stop only the compaction with this ID, as listed by compactionstats (-id)")
	return cmd
}

func autoCompactionCmd(c *cli.Context, on bool) *cobra.Command {
	return call(c, operation.AutoCompaction, func(args []string) (report.AutoCompaction, error) {
		r := tables(args)
		return report.AutoCompaction{Keyspace: r.Keyspace, Tables: r.Tables, Enabled: on}, nil
	}, printNothing)
}

func statusAutoCompactionCmd(c *cli.Context) *cobra.Command {
	var all bool
	cmd := call(c, operation.TableStats, parseTables,
		func(w io.Writer, list report.TableList) { printAutoCompaction(w, list.Tables, all) })
	cmd.Flags().BoolVarP(&all, "all", "a", false, "Print the status of each table")
	return cmd
}

func printAutoCompaction(w io.Writer, tables []report.TableStats, all bool) {
	on := 0
	for _, t := range tables {
		if t.AutoCompaction {
			on++
		}
	}
	if !all {
		switch on {
		case len(tables):
			fmt.Fprintln(w, "running")
		case 0:
			fmt.Fprintln(w, "not running")
		default:
			fmt.Fprintln(w, "partially running")
		}
		return
	}
	t := &cli.Columns{}
	t.Add("Keyspace", "Table", "Status")
	for _, one := range tables {
		t.Add(one.Keyspace, one.Table, running(one.AutoCompaction))
	}
	t.Write(w, " ")
}
