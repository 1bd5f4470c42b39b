package nodetool

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/escape"
)

// printText prints a message only if the output format is text.
func printText(c *cli.Context, format string, args ...any) {
	if c.Output == "text" {
		for i, arg := range args {
			if text, ok := arg.(string); ok {
				args[i] = escape.Line(text)
			}
		}
		fmt.Fprintf(c.Out, format, args...)
	}
}

// inBrackets formats a list of keyspaces as nodetool does.
func inBrackets(keyspaces []string) string {
	if len(keyspaces) == 0 {
		return "[all keyspaces]"
	}
	return "[" + strings.Join(keyspaces, ", ") + "]"
}

// snapshotFlags holds the flags of ctl snapshot.
type snapshotFlags struct {
	report.SnapshotRequest
	table, list, ttl string
}

func snapshotCmd(c *cli.Context) *cobra.Command {
	var w snapshotFlags
	cmd := &cobra.Command{
		RunE: func(cmd *cobra.Command, args []string) error {
			w.Keyspaces = args
			return takeSnapshot(cmd.Context(), c, &w)
		},
	}
	f := cmd.Flags()
	f.StringVarP(&w.Name, "tag", "t", strconv.FormatInt(time.Now().UnixMilli(), 10), "Name of the snapshot")
	f.StringVar(&w.table, "table", "", "Snapshot only this table; requires exactly one keyspace (-cf)")
	f.StringVar(&w.list, "kt-list", "",
		"Comma-separated list of keyspace.table to snapshot, instead of keyspaces (-kt)")
	f.BoolVar(&w.SkipFlush, "skip-flush", false,
		"Do not flush memtables first, so that unflushed data is excluded (-sf)")
	f.StringVar(&w.ttl, "ttl", "", "Delete the snapshot automatically after this time, such as 12h or 30d")
	others := map[string]string{"column-family": "table", "kc.list": "kt-list"}
	f.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		if canonical, ok := others[name]; ok {
			name = canonical
		}
		return pflag.NormalizedName(name)
	})
	return cmd
}

// takeSnapshot requests a snapshot, and behaves like nodetool in two respects. It prints its "Requested creating" line
// before it sends the request. And for some invalid arguments it returns a plain error instead of a usage error,
// because nodetool exits with code 2 for them.
func takeSnapshot(ctx context.Context, c *cli.Context, w *snapshotFlags) error {
	options := "skipFlush=" + strconv.FormatBool(w.SkipFlush)
	if w.ttl != "" {
		d, err := cli.ParseDuration(w.ttl, "NANOSECONDS, MICROSECONDS, MILLISECONDS, SECONDS, MINUTES, HOURS, DAYS")
		if err != nil {
			return err
		}
		w.TTLSeconds = max(1, int64(d/time.Second)) // 0 would mean no TTL
		options += ", ttl=" + w.ttl
	}
	what := inBrackets(w.Keyspaces)
	if strings.Contains(w.Name, "/") {
		return errors.New("Snapshot name cannot contain /") //nolint:staticcheck // nodetool's message
	}
	if w.list != "" {
		if len(w.Keyspaces) > 0 || w.table != "" {
			return errors.New("When specifying the Keyspace table list (using -kt,--kt-list,-kc,--kc.list), " +
				"you must not also specify keyspaces to snapshot") //nolint:staticcheck // nodetool's message
		}
		list := strings.ReplaceAll(w.list, " ", "")
		w.Tables = strings.Split(list, ",")
		what = "[" + list + "]"
	}

	if err := c.CheckTarget(ctx); err != nil {
		return err
	}
	printText(c, "Requested creating snapshot(s) for %s with snapshot name [%s] and options {%s}\n", what, w.Name,
		options)
	if w.table != "" {
		if len(w.Keyspaces) != 1 {
			return errors.New(
				"When specifying the table for a snapshot, you must specify one and only one keyspace",
			) //nolint:staticcheck // nodetool's message
		}
		w.Tables = []string{w.Keyspaces[0] + "." + w.table}
	}
	taken, err := operation.Snapshot.Ask(ctx, c.Node(), w.SnapshotRequest)
	if err != nil {
		// A conflict means that the name is already in use. Return a plain error, for which ctl exits with the same
		// code as nodetool.
		if report.KindOf(err) == report.Conflict {
			return errors.New(err.Error())
		}
		return err
	}

	// The warning stays out of the standard output, which scripts read as nodetool's.
	if seconds := taken.DiskFullInSeconds; seconds != nil {
		fmt.Fprintf(c.Err, "Warning: at the recent rate of writes, this snapshot fills the disk in %s. Copy it to "+
			"another machine and clear it before then: ctl clearsnapshot -t %s\n",
			roughly(time.Duration(*seconds)*time.Second), escape.Shell(w.Name))
	}

	result := struct {
		report.SnapshotRequest
		report.SnapshotTaken
	}{w.SnapshotRequest, taken}
	return c.Print(result, func(out io.Writer) { fmt.Fprintf(out, "Snapshot directory: %s\n", w.Name) })
}

// roughly formats an estimate, rounded down to a unit of which it has at least two.
func roughly(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d >= 2*day:
		return fmt.Sprintf("about %d days", d/day)
	case d >= 2*time.Hour:
		return fmt.Sprintf("about %d hours", d/time.Hour)
	case d >= 2*time.Minute:
		return fmt.Sprintf("about %d minutes", d/time.Minute)
	}
	return "less than 2 minutes"
}

func listSnapshotsCmd(c *cli.Context) *cobra.Command {
	var withoutTTL, ephemeral bool
	cmd := cli.Query(c, func(ctx context.Context) (report.SnapshotList, error) {
		all, err := operation.ListSnapshots.Ask(ctx, c.Node(), report.Empty{})
		list := report.SnapshotList{Snapshots: []report.Snapshot{}, TrueBytes: all.TrueBytes}
		for _, x := range all.Snapshots {
			hiddenAsEphemeral := x.Ephemeral && !ephemeral
			hiddenByTTL := x.Expires != nil && withoutTTL
			if !hiddenAsEphemeral && !hiddenByTTL {
				list.Snapshots = append(list.Snapshots, x)
			}
		}
		return list, err
	}, func(w io.Writer, list report.SnapshotList) { printSnapshots(w, c.Additions(w), list, ephemeral) })
	cmd.Flags().BoolVar(&withoutTTL, "no-ttl", false, "Omit snapshots that have a TTL (-nt)")
	cmd.Flags().BoolVarP(&ephemeral, "ephemeral", "e", false, "Include ephemeral snapshots created by repair")
	return cmd
}

func printSnapshots(w, additions io.Writer, list report.SnapshotList, ephemeral bool) {
	fmt.Fprintln(w, "Snapshot Details: ")
	if len(list.Snapshots) == 0 {
		fmt.Fprintln(w, "There are no snapshots")
		return
	}

	t := &cli.Columns{}
	add := func(flag string, cells ...string) {
		if ephemeral {
			cells = append(cells, flag)
		}
		t.Add(cells...)
	}
	add("Ephemeral", "Snapshot name", "Keyspace name", "Column family name", "True size", "Size on disk",
		"Creation time", "Expiration time")

	total := int64(0)
	for _, x := range list.Snapshots {
		total += x.TrueSSTableBytes
		add(strconv.FormatBool(x.Ephemeral), x.Name, x.Keyspace, x.Table, bytesize.Format(x.TrueBytes),
			bytesize.Format(x.DiskBytes), instant(x.Created), instant(x.Expires))
	}
	if list.TrueBytes != nil {
		total = *list.TrueBytes
	}

	t.Write(w, " ")
	fmt.Fprintf(w, "\nTotal TrueDiskSpaceUsed: %s\n\n", bytesize.Format(total))

	// The directories follow nodetool's output instead of adding a column to it, because scripts parse that table.
	heading := "Snapshot directories:\n"
	for _, x := range list.Snapshots {
		for _, dir := range x.Directories {
			fmt.Fprintf(additions, "%s  %s\n", heading, dir)
			heading = ""
		}
	}
}

// instant formats t like Java's Instant, which omits a zero fraction of a second.
func instant(t *time.Time) string {
	switch {
	case t == nil:
		return ""
	case t.Nanosecond() == 0:
		return t.UTC().Format("2006-01-02T15:04:05Z")
	}
	return t.UTC().Format("2006-01-02T15:04:05.000Z")
}

// clearFlags holds the flags of ctl clearsnapshot.
type clearFlags struct {
	report.ClearSnapshotsRequest
	all           bool
	older, before string
}

func clearSnapshotCmd(c *cli.Context) *cobra.Command {
	var r clearFlags
	cmd := &cobra.Command{
		RunE: func(cmd *cobra.Command, args []string) error {
			r.Keyspaces = args
			what, err := r.parse(time.Now())
			if err != nil {
				return err
			}

			if err := c.CheckTarget(cmd.Context()); err != nil {
				return err
			}
			printText(c, "Requested clearing snapshot(s) for %s with %s\n", inBrackets(args), what)
			return cli.PrintResult(cmd.Context(), c, func(ctx context.Context) (report.Empty, error) {
				return operation.ClearSnapshot.Ask(ctx, c.Node(), r.ClearSnapshotsRequest)
			}, printNothing)
		},
	}
	f := cmd.Flags()
	f.StringVarP(&r.Name, "tag", "t", "", "Delete only snapshots with this name")
	f.BoolVar(&r.all, "all", false, "Delete all snapshots")
	f.StringVar(&r.older, "older-than", "", "With --all, delete only snapshots older than this, such as 5h")
	f.StringVar(&r.before, "older-than-timestamp", "",
		"With --all, delete only snapshots created before this time, such as 2026-12-03T10:15:30Z")
	return cmd
}

// parse validates the flags, sets f.Before, and returns nodetool's description of the snapshots to delete.
func (f *clearFlags) parse(now time.Time) (string, error) {
	switch {
	case f.Name == "" && !f.all:
		return "", cli.Usagef("Specify snapshot name or --all")
	case f.Name != "" && f.all:
		return "", cli.Usagef("Specify only one of snapshot name or --all")
	case f.older != "" && f.before != "":
		return "", cli.Usagef("Specify only one of --older-than or --older-than-timestamp")
	case f.Name != "" && f.older != "":
		return "", cli.Usagef("Specifying snapshot name together with --older-than flag is not allowed")
	case f.Name != "" && f.before != "":
		return "", cli.Usagef("Specifying snapshot name together with --older-than-timestamp flag is not allowed")
	case f.Name != "":
		return "snapshot name [" + f.Name + "]", nil
	case f.older != "":
		d, err := cli.ParseDuration(f.older, "SECONDS, MINUTES, HOURS, DAYS")
		at := now.Add(-d)
		f.Before = &at
		return fmt.Sprintf("[all snapshots] older than %d seconds.", d/time.Second), err
	case f.before != "":
		at, err := time.Parse(time.RFC3339, f.before)
		if err != nil {
			return "", cli.Usagef("Parameter --older-than-timestamp has to be a valid instant in ISO format.")
		}
		f.Before = &at
		return "[all snapshots] older than timestamp " + f.before, nil
	}
	return "[all snapshots]", nil
}
