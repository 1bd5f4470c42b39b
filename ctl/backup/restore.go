package backup

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

// restoring holds the flags of ctl restore.
type restoring struct {
	follower
	request     report.RestoreRequest
	to          string
	dryRun, yes bool
}

func restoreCmd(c *cli.Context) *cobra.Command {
	r := &restoring{follower: follower{cli: c}}
	cmd := &cobra.Command{
		Long: `Without an argument, all keyspaces are restored. The command prints a plan and asks before it
starts. Nothing live changes until the end, when the restored tables replace those of the same
names in one step. Use --as to keep the live tables.

The restore continues if the command exits or a node restarts. To restore a keyspace named
status, watch or abort, put -- before its name.`,
		Args: cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				r.request.Keyspace, r.request.Table, _ = strings.Cut(args[0], ".")
			}
			return r.run(cmd.Context())
		},
	}
	f := cmd.Flags()
	f.StringVar(&r.to, "to", "",
		"Restore the writes from before this `time`: latest, RFC 3339, 'YYYY-MM-DD HH:MM:SS' (local), or '10m ago'")
	f.StringVar(&r.request.As, "as", "",
		"Restore under this `name`: TABLE or KEYSPACE.TABLE, or KEYSPACE for a keyspace")
	f.StringVar(&r.request.From, "from", "", "Restore from the backup at this `URL` instead of the cluster's own")
	f.IntVar(&r.request.History, "history", 0,
		"Restore from the history with this `number`, if a rollback or a clone has made the time ambiguous")
	f.StringSliceVar(&r.request.Datacenters, "datacenters", nil,
		"Require only the datacenters with these `names` to be backed up, as when another was down")
	f.BoolVar(&r.request.Roles, "roles", false, "Also restore roles and their permissions, except your own role")
	f.BoolVar(&r.dryRun, "dry-run", false, "Only print the plan")
	f.BoolVar(&r.yes, "yes", false, "Do not ask for confirmation")
	r.addFlags(cmd)
	cmd.AddCommand(followCmds(c, "ctl restore", "restore", report.RestoreJob{})...)
	return cmd
}

func (r *restoring) run(ctx context.Context) (err error) {
	r.request.Time, err = parseTime(r.to, time.Now())
	if err != nil {
		return err
	}
	r.request.Key, err = r.readKey()
	if err != nil {
		return err
	}
	if r.cli.Output != "text" && !r.yes && !r.dryRun {
		return cli.Usagef("-o %s needs --yes or --dry-run", r.cli.Output)
	}

	n := r.cli.Node()
	if now, err := operation.RestoreStatus.Ask(ctx, n, r.job); err != nil {
		return err
	} else if !r.dryRun && r.isRunning(now) {
		fmt.Fprintln(r.cli.Err, "This restore is already running.")
		return r.attach(ctx, n, now.ID, r.request.Key)
	}

	if r.cli.Output == "text" || r.dryRun {
		plan, err := verifiedIf(r.request.Key, operation.RestorePlan).Ask(ctx, n, r.request)
		if err == nil {
			err = r.cli.Print(plan, func(w io.Writer) { printPlan(w, plan) })
		}
		if err != nil || r.dryRun {
			return err
		}
	}

	if !r.yes {
		if err := confirm(ctx, r.cli); err != nil {
			return err
		}
	}

	started, err := verifiedIf(r.request.Key, operation.Restore).Ask(ctx, n, r.request)
	if err != nil {
		return err
	}
	return r.follow(ctx, n, started)
}

// isRunning reports whether the command line repeats the one that started a running restore.
func (r *restoring) isRunning(now report.Restore) bool {
	q := &r.request
	sameTarget := now.Target == strings.TrimSuffix(q.Keyspace+"."+q.Table, ".") && now.As == q.As &&
		now.Roles == q.Roles
	sameSource := now.From == cmp.Or(q.From, now.From) && (q.History == 0 || q.History == max(now.History, 1))
	sameTime := now.Time.Unix() == q.Time || (q.Time == 0 && now.Latest)
	return now.State == report.Running && sameTarget && sameSource && sameTime
}

// parseTime parses the value of --to into Unix seconds, or 0 for the latest time.
func parseTime(text string, now time.Time) (int64, error) {
	if text == "latest" {
		return 0, nil
	}

	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		t, err = time.Parse(time.DateTime+"Z0700", text) // as cqlsh prints it
	}
	if err != nil {
		if t, err = time.Parse(time.DateTime, text); err == nil {
			return localSecond(t, now.Location())
		}
	}

	if err != nil {
		ago := strings.TrimSpace(strings.TrimSuffix(text, "ago"))
		var d time.Duration
		if d, err = time.ParseDuration(ago); err != nil {
			d, err = cli.ParseDuration(ago, "d")
		}
		t = now.Add(-d)
		if d < 0 {
			t = time.Time{}
		}
	}

	if err != nil || t.Unix() <= 0 {
		return 0, cli.Usagef("--to needs a time, such as latest, 2026-03-01T14:30:00Z, '2026-03-01 14:30:00' or " +
			"'10m ago'; ctl backup list shows what can be restored")
	}
	return t.Unix(), nil
}

// localSecond returns the Unix second at which the clocks of a zone show what wall shows in UTC. It fails if they show
// that twice or never, because summer time ends or begins.
func localSecond(wall time.Time, zone *time.Location) (int64, error) {
	var meant []time.Time
	for _, days := range []int{-1, 1} {
		_, offset := wall.AddDate(0, 0, days).In(zone).Zone()
		t := wall.Add(-time.Duration(offset) * time.Second).In(zone)
		if _, actual := t.Zone(); actual == offset && !slices.ContainsFunc(meant, t.Equal) {
			meant = append(meant, t)
		}
	}
	text := wall.Format(time.DateTime)
	switch {
	case len(meant) == 0:
		return 0, cli.Usagef("--to '%s' is no local time, because the clocks skipped it; give a time in UTC", text)
	case len(meant) > 1:
		return 0, cli.Usagef("--to '%s' is ambiguous, because the clocks were set back; use %s or %s", text,
			meant[0].Format(time.RFC3339), meant[1].Format(time.RFC3339))
	case meant[0].Unix() <= 0:
		return 0, cli.Usagef("--to needs a time after 1970")
	}
	return meant[0].Unix(), nil
}

// confirm asks whether to go on.
func confirm(ctx context.Context, c *cli.Context) error {
	fmt.Fprint(c.Out, "\nRestore? [y/N] ")
	return c.Confirm(ctx, "nothing was restored")
}

// formatPoint formats a restore point in UTC, and in the local time zone if that differs.
func formatPoint(t time.Time) string {
	if _, offset := t.Local().Zone(); offset != 0 {
		return formatTime(&t) + " (" + t.Local().Format(time.DateTime+" MST") + ")"
	}
	return formatTime(&t)
}

func printPlan(w io.Writer, p report.RestorePlan) {
	printField(w, "Backup", fmt.Sprintf("%s, of cluster %q", p.From+inHistory(p.History), p.Cluster))
	printField(w, "Restore point", formatPoint(p.Time))
	printField(w, "Download", bytesize.Format(p.DownloadBytes))
	if p.Roles > 0 {
		printField(w, "Roles", fmt.Sprintf("%d, which replace the roles of the same names", p.Roles))
	}

	var tables, nodes [][]string
	for _, t := range p.Tables {
		size := bytesize.Format(t.Bytes)
		effect := "is created"
		if t.View {
			size = "(view)"
		}
		if t.Replaces {
			effect = "replaces the live one"
		}
		tables = append(tables, []string{t.From, t.To, size, effect})
	}

	for _, n := range p.Nodes {
		free := "unknown"
		if n.FreeBytes != nil {
			free = bytesize.Format(*n.FreeBytes)
		}
		nodes = append(nodes, []string{n.Address, bytesize.Format(n.NeededBytes), free})
	}

	if len(tables) > 0 {
		fmt.Fprintln(w)
		cli.WriteTable(w, []string{"Table", "Restored as", "Size (est.)", "Effect"}, tables)
		fmt.Fprintln(w)
		cli.WriteTable(w, []string{"Node", "Disk needed", "Free"}, nodes)
	}
	if len(p.Warnings) > 0 {
		fmt.Fprintln(w, "\nWarning: "+strings.Join(p.Warnings, "\nWarning: "))
	}
}

func drillCmd(c *cli.Context) *cobra.Command {
	var request report.DrillRequest
	x := &follower{cli: c, job: report.RestoreJob{Drill: true}}
	cmd := &cobra.Command{
		Long: `A drill restores some token ranges of some tables to the latest time, in scratch space. It reads
every row, checks that the nodes' older live data is contained in them, and discards them.
Live tables are not changed. To run drills regularly, use ctl backup enable --drill-interval.`,
		Args: cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if len(args) == 1 {
				request.Keyspace, request.Table, _ = strings.Cut(args[0], ".")
			}
			request.Key, err = x.readKey()
			if err != nil {
				return err
			}
			n := c.Node()
			started, err := verifiedIf(request.Key, operation.Drill).Ask(cmd.Context(), n, request)
			if err != nil {
				return err
			}
			return x.follow(cmd.Context(), n, started)
		},
	}

	cmd.Flags().Func("size", "Choose tables whose SSTables add up to at most this `size` (default 8GiB)",
		func(text string) (err error) {
			request.BytesMax, err = parseSize(text)
			return err
		})
	x.addFlags(cmd)
	cmd.AddCommand(followCmds(c, "ctl backup drill", "drill", x.job)...)
	return cmd
}
