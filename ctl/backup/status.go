package backup

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

func statusCmd(c *cli.Context) *cobra.Command {
	return cli.HealthCheck(&cobra.Command{
		Long: `The node reads the bucket and computes the time with the code that plans restores.

The exit code is 0 if the backup is current, 1 if it is current but a node, an object or a drill
has a problem or a restore may not fit onto equal machines, 2 if recent writes cannot be restored
or backup is not enabled, and 3 if the check could not run.`,
		Args: cli.MaxArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := operation.BackupStatus.Ask(cmd.Context(), c.Node(), report.Empty{})
			if err != nil {
				return err
			}
			code, text := verdict(s)
			if err := c.Print(s, func(w io.Writer) { printStatus(w, s, text) }); err != nil {
				return err
			}
			return cli.Exit(code, nil)
		},
	})
}

// verdict returns the exit code of ctl backup status, and the first line of its output.
func verdict(s report.BackupStatus) (code int, text string) {
	switch h := s.Health; {
	case h == nil:
		return cli.ExitCritical, "CRITICAL: backup is not enabled; run ctl backup enable URL"
	case !s.Settings.Enabled && h.Diverged:
		return cli.ExitCritical, "CRITICAL: backup is disabled in this copy of a cluster; run ctl backup enable " +
			"with another URL"
	case h.Diverged:
		return cli.ExitCritical, "CRITICAL: " + h.Problem + ".\n" + report.DivergedChoice
	case !s.Settings.Enabled:
		return cli.ExitCritical, "CRITICAL: backup is disabled; run ctl backup enable to resume it"
	case h.Restorable == nil:
		return cli.ExitCritical, "CRITICAL: nothing can be restored: " + h.Problem
	case h.Problem != "":
		return cli.ExitCritical, "CRITICAL: recent writes may not be restorable: " + h.Problem
	case h.ArchivedObjects != "":
		return cli.ExitWarning, "WARNING: " + h.ArchivedObjects
	case h.Missing != "":
		return cli.ExitWarning, "WARNING: the bucket has lost objects of a replica; run ctl backup now: " + h.Missing
	case h.MissingOlder != "":
		return cli.ExitWarning, "WARNING: " + h.MissingOlder
	case h.DrillProblem() != "":
		return cli.ExitWarning, "WARNING: " + h.DrillProblem()
	case slices.ContainsFunc(s.Nodes, func(n report.BackupNode) bool { return n.IsBaseLate }):
		return cli.ExitWarning, "WARNING: the backup is current, but a base backup is late, so a restore takes longer"
	case slices.ContainsFunc(s.Nodes, func(n report.BackupNode) bool { return n.Problem != "" }):
		return cli.ExitWarning, "WARNING: the backup is current, but not all nodes are uploading"
	case slices.ContainsFunc(s.Nodes, report.BackupNode.RestoreMayNotFit):
		return cli.ExitWarning, "WARNING: a restore onto machines of the same size may not fit; run ctl backup now, " +
			"and if the warning returns, shorten --base-interval or add disk space"
	}
	return cli.ExitOK, "OK: the backup is current"
}

func printStatus(w io.Writer, s report.BackupStatus, verdict string) {
	fmt.Fprintln(w, verdict)
	h := s.Health
	if h == nil {
		return
	}

	// Ages are relative to the node's clock, because the clock of the machine that runs ctl may differ.
	ago := func(t *time.Time) string {
		if t == nil {
			return "-"
		}
		return cmp.Or(cli.FormatSeconds(h.Checked.Unix()+s.CheckAgeSeconds-t.Unix()), "0 seconds") + " ago"
	}

	fmt.Fprintln(w)
	if h.Restorable != nil {
		printField(w, "Restorable to", formatTime(h.Restorable)+" ("+ago(h.Restorable)+")")
	}
	if s.CheckAgeSeconds > 0 {
		printField(w, "Checked", ago(&h.Checked))
	}
	if h.ObjectsSeen != nil && !h.HasUnreadableObjects() {
		printField(w, "Objects seen", ago(h.ObjectsSeen))
	}
	if d := h.Drill; d != nil && d.State == report.Failed {
		printField(w, "Last drill", "failed "+ago(d.Ended)+": "+d.Error)
	} else if d != nil {
		printField(w, "Last drill", fmt.Sprintf("passed %s, with %d partitions", ago(d.Ended), d.Drill.Partitions))
	}

	printSettings(w, s.Settings)
	if s.Settings.Creator != "" {
		printField(w, "Enabled by", string(s.Settings.Creator))
	}
	for _, number := range s.OtherHistories {
		printField(w, "Other history", fmt.Sprintf("%d, which is not pruned from here; see ctl backup list", number))
	}
	if len(s.Nodes) == 0 {
		return
	}

	var rows [][]string
	for _, n := range s.Nodes {
		rows = append(rows, []string{n.Address, ago(n.Archived), ago(n.OldestBase), bytesize.Format(n.PendingBytes),
			bytesize.Format(n.Uploaded)})
	}
	fmt.Fprintln(w)
	cli.WriteTable(w, []string{"Node", "Log archived", "Base backup", "Pending", "Uploaded since start"}, rows)

	for _, n := range s.Nodes {
		if n.Problem != "" {
			fmt.Fprintf(w, "Problem on %s: %s\n", n.Address, n.Problem)
		}
		if n.RestoreMayNotFit() {
			fmt.Fprintf(w, "A restore of %s needs up to %s, and an equal machine has %s for it.\n", n.Address,
				bytesize.Format(n.RestoreBytes), bytesize.Format(n.RestoreBytesMax))
		}
	}
}

// formatTime formats a time as ctl restore accepts it, and nil as a dash.
func formatTime(t *time.Time) string {
	if t == nil {
		return "-"
	}
	return t.UTC().Format(time.RFC3339)
}
