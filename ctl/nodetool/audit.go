package nodetool

import (
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

func auditCommands(c *cli.Context) []*cobra.Command {
	return []*cobra.Command{
		cli.Define("enableauditlog", "Enable the audit log of statements (not persisted across restarts)",
			"ctl enableauditlog\nctl enableauditlog --included-categories DDL,DML --included-keyspaces shop",
			enableAuditLogCmd(c)),
		cli.Define("disableauditlog", "Disable the audit log of statements; security events are still logged",
			"ctl disableauditlog", call(c, operation.DisableAuditLog, noArgs, printNothing)),
		cli.Define("getauditlog", "Print the settings of the audit log", "ctl getauditlog",
			call(c, operation.AuditLog, noArgs, withContext(c, printAuditLog))),
	}
}

// logFlag is a flag that overrides a key of audit_logging_options or full_query_logging_options.
type logFlag struct{ name, key, help string }

// logFileFlags returns the flags that the audit log and the full query log share.
func logFileFlags() []logFlag {
	return []logFlag{
		{"roll-cycle", "roll_cycle", "How often to start a new file: MINUTELY, HOURLY or DAILY"},
		{"blocking", "block", "When the queue is full, delay statements (true) or drop their records (false)"},
		{"max-queue-weight", "max_queue_weight", "Bytes of records that may wait for the disk"},
		{"max-log-size", "max_log_size", "Bytes to keep on disk; the oldest files are deleted"},
	}
}

func enableAuditLogCmd(c *cli.Context) *cobra.Command {
	return enableLogCmd(c, operation.EnableAuditLog, append([]logFlag{
		{"included-keyspaces", "included_keyspaces", "Comma-separated keyspaces to record"},
		{"excluded-keyspaces", "excluded_keyspaces", "Comma-separated keyspaces not to record"},
		{"included-categories", "included_categories",
			"Comma-separated categories to record: QUERY, DML, DDL, DCL, PREPARE, AUTH, ERROR, OTHER, ADMIN"},
		{"excluded-categories", "excluded_categories", "Comma-separated categories not to record"},
		{"included-users", "included_users", "Comma-separated roles to record"},
		{"excluded-users", "excluded_users", "Comma-separated roles not to record"},
		{"logger", "logger", "BinAuditLogger or FileAuditLogger; both write JSON lines"},
	}, logFileFlags()...))
}

func enableLogCmd[Response any](
	c *cli.Context, o operation.Operation[report.AuditLogRequest, Response], flags []logFlag,
) *cobra.Command {
	var cmd *cobra.Command
	cmd = call(c, o, func(args []string) (report.AuditLogRequest, error) {
		r := report.AuditLogRequest{Options: map[string]string{}}
		for _, f := range flags {
			if given := cmd.Flags().Lookup(f.name); given.Changed { // an empty value clears a list
				r.Options[f.key] = given.Value.String()
			}
		}
		return r, cli.CheckMaxArgs(args, 0)
	}, printNothing)
	for _, f := range flags {
		cmd.Flags().String(f.name, "", f.help)
	}
	reject(cmd, "archive-command", "", "a node runs no other programs; let a log collector copy the files")
	// As in Cassandra, this applies only to an archive command. Ansible's module passes it even without one.
	cmd.Flags().Int("max-archive-retries", 0, alwaysPrefix+"without an archive command, nothing is retried")
	cmd.Flags().Lookup("max-archive-retries").Hidden = true
	return cmd
}

// printAuditLog prints nodetool's rows, followed by the setting that Cassandra does not have.
func printAuditLog(c *cli.Context, w io.Writer, l report.AuditLog) {
	size := func(n int64) string { return strconv.FormatInt(n, 10) }
	const addition = "max_security_log_size"
	printSettingRows(w, len(addition), [][2]string{
		{"enabled", strconv.FormatBool(l.Enabled)},
		{"logger", l.Logger},
		{"audit_logs_dir", l.Directory},
		{"archive_command", ""},
		{"roll_cycle", l.RollCycle},
		{"block", strconv.FormatBool(l.Block)},
		{"max_log_size", size(l.LogBytesMax)},
		{"max_queue_weight", size(l.QueueBytesMax)},
		{"max_archive_retries", "0"},
		{"included_keyspaces", strings.Join(l.IncludedKeyspaces, ",")},
		{"excluded_keyspaces", strings.Join(l.ExcludedKeyspaces, ",")},
		{"included_categories", strings.Join(l.IncludedCategories, ",")},
		{"excluded_categories", strings.Join(l.ExcludedCategories, ",")},
		{"included_users", strings.Join(l.IncludedUsers, ",")},
		{"excluded_users", strings.Join(l.ExcludedUsers, ",")},
	})
	printSettingRows(c.Additions(w), len(addition), [][2]string{{addition, size(l.SecurityBytesMax)}})
}

func printSettingRows(w io.Writer, nameWidth int, rows [][2]string) {
	for _, row := range rows {
		fmt.Fprintln(w, strings.TrimSpace(fmt.Sprintf("%-*s %s", nameWidth, row[0], row[1])))
	}
}
