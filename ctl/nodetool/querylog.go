package nodetool

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

func queryLogCommands(c *cli.Context) []*cobra.Command {
	path := logFlag{"path", "log_dir", "Directory on the node's machine; by default that of the audit log"}
	return []*cobra.Command{
		cli.Define("enablefullquerylog", "Log every statement with its values (not persisted across restarts)",
			"ctl enablefullquerylog\nctl enablefullquerylog --path /var/lib/helenus/fql --max-log-size 1GiB",
			enableLogCmd(c, operation.EnableQueryLog, append(logFileFlags(), path))),
		cli.Define("disablefullquerylog", "Disable the full query log and keep its files", "ctl disablefullquerylog",
			call(c, operation.DisableQueryLog, noArgs, printNothing)),
		cli.Define("resetfullquerylog", "Disable the full query log and delete its files", "ctl resetfullquerylog",
			call(c, operation.ResetQueryLog, noArgs, printNothing)),
		cli.Define("getfullquerylog", "Print the settings of the full query log", "ctl getfullquerylog",
			call(c, operation.QueryLog, noArgs, printQueryLog)),
		cli.Define("dumpfullquerylog <path>...", "Print the statements in local full query log files or directories",
			"ctl dumpfullquerylog /var/lib/helenus/fql", &cobra.Command{
				RunE: func(cmd *cobra.Command, args []string) error { return dumpQueryLogs(cmd.Context(), c, args) }}),
	}
}

func printQueryLog(w io.Writer, l report.QueryLog) {
	printSettingRows(w, len("max_archive_retries"), [][2]string{
		{"enabled", strconv.FormatBool(l.Enabled)},
		{"log_dir", l.Directory},
		{"archive_command", ""},
		{"roll_cycle", l.RollCycle},
		{"block", strconv.FormatBool(l.Block)},
		{"max_log_size", strconv.FormatInt(l.LogBytesMax, 10)},
		{"max_queue_weight", strconv.FormatInt(l.QueueBytesMax, 10)},
		{"max_archive_retries", "0"},
	})
}

func dumpQueryLogs(ctx context.Context, c *cli.Context, paths []string) error {
	if len(paths) == 0 {
		return cli.Usagef("dumpfullquerylog requires a file or directory; ctl getfullquerylog shows the directory")
	}
	for _, path := range paths {
		files, err := queryLogFiles(path)
		for _, file := range files {
			if err == nil {
				err = dumpQueryLog(ctx, c, file)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// queryLogFiles returns the files of the full query log in a directory, oldest first, or path itself if it is a file.
func queryLogFiles(path string) (files []string, err error) {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return []string{path}, err
	}
	entries, err := os.ReadDir(path)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), report.QueryLogName+"-") && strings.HasSuffix(e.Name(), ".jsonl") {
			files = append(files, filepath.Join(path, e.Name()))
		}
	}
	if err == nil && len(files) == 0 {
		err = fmt.Errorf("%s has no files of a full query log", path)
	}
	return files, err
}

// queryLineBytesMax exceeds the length of every line that a node writes.
const queryLineBytesMax = 128 << 10

// dumpQueryLog prints one file. It reports and skips lines that it cannot decode, because a file that is being written
// or was cut off by a power failure ends with one.
func dumpQueryLog(ctx context.Context, c *cli.Context, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	lines.Buffer(nil, queryLineBytesMax)
	for n := 1; lines.Scan() && ctx.Err() == nil; n++ {
		var q report.LoggedQuery
		switch err := json.Unmarshal(lines.Bytes(), &q); {
		case err == nil && q.Type == "RECORDS_DROPPED":
			fmt.Fprintf(c.Err, "%s:%d: the node dropped %d statements here\n", path, n, q.Count)
		case err != nil || q.Type != "QUERY":
			fmt.Fprintf(c.Err, "%s:%d: skipped a line that is not a logged statement\n", path, n)
		default:
			if err := c.Print(q, func(w io.Writer) { printLoggedQuery(w, &q) }); err != nil {
				return err
			}
		}
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("read %s as a full query log: %w", path, err)
	}
	return ctx.Err()
}

func printLoggedQuery(w io.Writer, q *report.LoggedQuery) {
	about := []string{q.Started.Format("2006-01-02T15:04:05.000000Z07:00"), q.User + "@" + q.Source, q.Consistency,
		(time.Duration(q.Micros) * time.Microsecond).String()}
	for _, field := range [][2]string{{"keyspace", q.Keyspace}, {strings.ToLower(q.BatchKind) + " batch", q.Batch},
		{"failed:", q.Error}} {
		if field[1] != "" {
			about = append(about, field[0]+" "+field[1])
		}
	}
	if q.Truncated {
		about = append(about, "truncated")
	}
	text := "-- " + strings.Join(about, ", ") + "\n" + strings.TrimRight(q.Query, "; \t\r\n") + ";\n"
	if len(q.Values) > 0 {
		text += "-- values: " + strings.Join(q.Values, ", ") + "\n"
	}
	// Clients choose this text, and must not be able to send control sequences to the operator's terminal.
	fmt.Fprintln(w, strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) || r == '\n' || r == '\t' {
			return r
		}
		return unicode.ReplacementChar
	}, text))
}
