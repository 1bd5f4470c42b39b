package nodetool

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// This file has the parts of tablestats that nodetool lacks: index sizes, garbage, deleted data and large partitions.

// addLargePartitions asks for the largest partitions of the tables that have any. Their keys are row data, so a caller
// who may not see them gets the statistics without them.
func addLargePartitions(ctx context.Context, c *cli.Context, tables []report.TableStats) error {
	for i := range tables {
		t := &tables[i]
		if !t.HasLargePartitions {
			continue
		}
		list, err := operation.LargePartitions.Ask(ctx, c.Node(),
			report.TablesRequest{Keyspace: t.Keyspace, Tables: []string{t.Table}})
		if report.KindOf(err) == report.Forbidden {
			fmt.Fprintln(c.Err, "The keys of large partitions are not shown: they need the access level",
				operation.LargePartitions.Spec.Level)
			return nil
		}
		if err != nil && report.KindOf(err) != report.NotFound { // otherwise the table has just been dropped
			return err
		}
		t.LargePartitions = list.Partitions
	}
	return nil
}

// removeAdditions removes what nodetool does not report, for the text and for -F alike.
func removeAdditions(t *report.TableStats) {
	t.IndexBytes = nil
	t.Garbage = nil
	t.UnlistedSSTables = nil
	t.Retention.Holds = nil
	t.TombstoneWarnings, t.TombstoneFailures = 0, 0
}

// indexSize formats the size of a table's secondary indexes. It returns "" if they have no files.
func indexSize(t *report.TableStats, human bool) string {
	if t.IndexBytes == nil || *t.IndexBytes == 0 {
		return ""
	}
	return formatBytes(*t.IndexBytes, human)
}

func printGarbage(w io.Writer, g *report.Garbage, indent string, human bool) {
	if g == nil {
		return
	}

	text := func(bytes *int64) string {
		if bytes == nil {
			return notMeasured
		}
		return formatBytes(*bytes, human)
	}
	fmt.Fprintf(w, "%sGarbage (estimate): %s\n", indent, text(g.Bytes))
	fmt.Fprintf(w, "%sTombstones that must be kept (estimate): %s\n", indent, text(g.TombstoneBytes))
}

func printRetention(w io.Writer, t *report.TableStats, indent string) {
	if t.TombstoneWarnings+t.TombstoneFailures > 0 {
		fmt.Fprintf(w, "%[1]sReads above tombstone_warn_threshold: %[2]d\n"+
			"%[1]sReads above tombstone_failure_threshold: %[3]d\n", indent, t.TombstoneWarnings, t.TombstoneFailures)
	}
	for _, h := range t.Retention.Holds {
		fmt.Fprintf(w, "%[1]sKept: %[2]s\n%[1]s  Because: %[3]s\n%[1]s  Until: %[4]s\n%[1]s  To release: %[5]s\n",
			indent, h.What, h.Why, h.Until, h.Release)
	}
}

func printLargePartitions(w io.Writer, t *report.TableStats, indent string, human bool) {
	if len(t.LargePartitions) == 0 {
		return
	}
	rows := [][2]string{{"Key", "Size"}}
	width := len("Key")
	for _, p := range t.LargePartitions {
		if strings.ContainsFunc(p.Key, unicode.IsControl) { // a key must not control the terminal
			p.Key = strconv.Quote(p.Key)
		}
		rows = append(rows, [2]string{p.Key, formatBytes(p.Bytes, human)})
		width = max(width, len(p.Key))
	}
	fmt.Fprintf(w, "%sTop partitions by size:\n", indent)
	for _, r := range rows {
		fmt.Fprintf(w, "%s  %-*s %s\n", indent, width+3, r[0], r[1])
	}
}

// addDataShape adds the same to the statistics of one table in the output of -F.
func addDataShape(to map[string]any, t *report.TableStats, human bool) {
	if size := indexSize(t, human); size != "" {
		to["space_used_by_indexes"] = size
	}
	if g := t.Garbage; g != nil {
		size := func(bytes *int64) any {
			if bytes == nil {
				return nil
			}
			return formatBytes(*bytes, human)
		}
		to["garbage"] = size(g.Bytes)
		to["kept_tombstones"] = size(g.TombstoneBytes)
	}
	if len(t.Retention.Holds) > 0 {
		var holds []any
		for _, h := range t.Retention.Holds {
			holds = append(holds, map[string]any{"what": h.What, "why": h.Why, "until": h.Until, "release": h.Release})
		}
		to["kept"] = holds
	}
	if len(t.LargePartitions) > 0 {
		sizes := map[string]any{}
		for _, p := range t.LargePartitions {
			sizes[p.Key] = formatBytes(p.Bytes, human)
		}
		to["top_size_partitions"] = sizes
	}
}
