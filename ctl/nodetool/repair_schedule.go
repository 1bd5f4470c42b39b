package nodetool

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// scheduleCommands returns the subcommands of ctl repair that control automatic repair.
func scheduleCommands(c *cli.Context) []*cobra.Command {
	paused := func(v bool) parser[report.RepairScheduleChange] {
		return fixed(report.RepairScheduleChange{Paused: &v})
	}
	return []*cobra.Command{
		cli.Define("status [keyspace [table...]]", "Print running repairs and when each table was last repaired",
			"ctl repair status shop", call(c, operation.RepairStatus, parseTables, printRepairStatus)),
		cli.Define("prove [keyspace [table...]]", "Print when each token range was last fully repaired",
			"ctl repair prove shop orders",
			repairQueryCmd(c, new(report.RepairQuery), operation.RepairProve.Ask, printProofs)),
		cli.Define("pause", "Pause automatic repair (running repairs finish)", "ctl repair pause",
			call(c, operation.RepairOrder, paused(true), printSchedule)),
		cli.Define("resume", "Resume automatic repair", "ctl repair resume",
			call(c, operation.RepairOrder, paused(false), printSchedule)),
		cli.Define("schedule [keyspace[.table]...]", "Print or change the automatic repair schedule",
			`ctl repair schedule
ctl repair schedule --interval 3d                     # repair each range every three days
ctl repair schedule --blackout 'Mon-Fri 08:00-18:00'  # start no repairs during these hours (UTC)
ctl repair schedule shop.carts shop.logs --off        # exclude two tables
ctl repair schedule shop.carts --default              # return a table to the default schedule`, repairScheduleCmd(c)),
	}
}

// repairScheduleCmd prints the schedule, or changes it if any flag is given.
func repairScheduleCmd(c *cli.Context) *cobra.Command {
	var interval string
	var blackouts []string
	var intensity float64
	var off, reset bool
	cmd := &cobra.Command{
		Long: "Changes apply to all tables, unless keyspaces or tables are named.",
	}

	f := cmd.Flags()
	f.StringVar(&interval, "interval", "", "Maximum time between repairs of a range, such as 7d or 12h, or auto")
	f.StringArrayVar(&blackouts, "blackout", nil,
		"Period in UTC during which no repair starts, such as 'Mon-Fri 08:00-18:00', or none")
	f.Float64Var(&intensity, "intensity", 0,
		"Fraction of a node's time to spend on repair when no deadline is near, up to 1 (0 for the default)")
	f.BoolVar(&off, "off", false, "Disable automatic repair for the named tables")
	f.BoolVar(&reset, "default", false, "Return the named tables to the default schedule")

	cmd.RunE = func(cmd *cobra.Command, names []string) error {
		var change report.RepairScheduleChange
		var seconds int64
		if interval != "" && interval != "auto" {
			d, err := cli.ParseDuration(interval, "d, h, m, s")
			if err != nil {
				return err
			}
			seconds = int64(d / time.Second)
		}

		switch all := f.Changed("blackout") || f.Changed("intensity"); {
		case len(names) == 0 && (off || reset):
			return cli.Usagef("--off and --default require tables, as in ctl repair schedule shop.carts --off; " +
				"to stop all repairs, use ctl repair pause")
		case len(names) > 0 && all:
			return cli.Usagef("--blackout and --intensity apply to all tables; do not name any")
		case len(names) > 0 && !off && !reset && interval == "":
			return cli.Usagef("specify --interval, --off or --default for the named tables")
		case len(names) == 0 && !all && interval == "":
			return cli.PrintResult(cmd.Context(), c, func(ctx context.Context) (report.RepairSchedule, error) {
				return operation.RepairSchedule.Ask(ctx, c.Node(), report.Empty{})
			}, printSchedule)
		}

		for _, name := range names {
			change.Rules = append(change.Rules, report.RepairRule{Name: name, Off: off, IntervalSeconds: seconds})
		}
		if len(names) == 0 && interval != "" {
			change.IntervalSeconds = &seconds
		}
		if f.Changed("blackout") {
			if len(blackouts) == 1 && blackouts[0] == "none" {
				blackouts = []string{}
			}
			change.Blackouts = &blackouts
		}
		if f.Changed("intensity") {
			change.Intensity = &intensity
		}

		return cli.PrintResult(cmd.Context(), c, func(ctx context.Context) (report.RepairSchedule, error) {
			return operation.RepairOrder.Ask(ctx, c.Node(), change)
		}, printSchedule)
	}
	return cmd
}

func printSchedule(w io.Writer, r report.RepairSchedule) {
	line := func(name, value string) { fmt.Fprintf(w, "%-9s: %s\n", name, value) }
	line("State", map[bool]string{true: "paused (run ctl repair resume to continue)", false: "on"}[r.Paused])
	line("Interval", cmp.Or(cli.FormatSeconds(r.IntervalSeconds),
		"7 days, or half of gc_grace_seconds if that is shorter, but at least 1 day"))
	line("Blackouts", cmp.Or(strings.Join(r.Blackouts, ", "), "none"))
	intensity := "a quarter of a node's time, more when a deadline is near"
	if r.Intensity > 0 {
		intensity = strconv.FormatFloat(r.Intensity, 'f', -1, 64) + " of a node's time, more when a deadline is near"
	}
	line("Intensity", intensity)
	for _, rule := range r.Rules {
		fmt.Fprintf(w, "%s: %s\n", rule.Name,
			map[bool]string{true: "off", false: "every " + cli.FormatSeconds(rule.IntervalSeconds)}[rule.Off])
	}
}

func printRepairStatus(w io.Writer, s report.RepairStatus) {
	if s.Summary != "" {
		fmt.Fprintln(w, s.Summary)
	}
	if s.Waits != "" {
		fmt.Fprintln(w, "Repairs are blocked: "+s.Waits)
	}

	if len(s.Running) > 0 {
		fmt.Fprintln(w)
	}
	for _, r := range s.Running {
		fmt.Fprintf(w, "Running: %s, ranges: %d, by %s for %s%s\n", strings.Join(r.Tables, ", "), r.Ranges,
			r.Coordinator, cmp.Or(cli.FormatSeconds(r.Seconds), "a moment"), formatRepairProgress(r.Run))
	}

	if len(s.Tables) == 0 {
		return
	}
	fmt.Fprintln(w)
	t := &cli.Columns{}
	t.Add("Table", "Interval", "Ranges", "Last repaired", "Next deadline", "Overdue", "Waiting for")
	for _, one := range s.Tables {
		since := "never"
		if one.Never < one.Ranges {
			since = fmt.Sprintf("never: %d ranges", one.Never)
		}
		if one.Since != nil {
			since = one.Since.Format(time.DateTime)
		}

		deadline := ""
		if one.Deadline != nil {
			deadline = one.Deadline.Format(time.DateTime)
		} else {
			since = ""
		}

		t.Add(one.Keyspace+"."+one.Table, cmp.Or(cli.FormatSeconds(one.IntervalSeconds), "off"),
			strconv.Itoa(one.Ranges),
			since, deadline, strconv.Itoa(one.Late), one.Waits)
	}
	t.Write(w, "  ")
}

// formatRepairProgress returns a suffix that describes a repair's progress, or "" if it is unknown.
func formatRepairProgress(r *report.RepairRun) string {
	switch {
	case r == nil || r.Left == nil:
		return ""
	case r.DoneBytes == r.TotalBytes:
		return ", all compared"
	}
	return fmt.Sprintf(", %d%% compared, about %s left", 100*r.DoneBytes/r.TotalBytes,
		cmp.Or(cli.FormatSeconds(*r.Left), "a second"))
}

func printProofs(w io.Writer, p report.RepairProofs) {
	t := &cli.Columns{}
	t.Add("Table", "Start (exclusive)", "End", "Repaired at", "Replicas")
	for _, r := range p.Ranges {
		since := "unknown"
		if r.Since != nil {
			since = r.Since.Format(time.DateTime)
		}
		t.Add(r.Keyspace+"."+r.Table, r.Start, r.End, since, strings.Join(r.Replicas, ", "))
	}
	t.Write(w, "  ")
}
