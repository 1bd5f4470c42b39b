package nodetool

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

// repairAdminCmd returns ctl repair_admin, which has the same subcommands and output columns as in nodetool.
func repairAdminCmd(c *cli.Context) *cobra.Command {
	var all report.RepairQuery
	cmd := repairQueryCmd(c, &all, operation.ListRepairs.Ask, printRepairs)
	cmd.Flags().BoolVarP(&all.All, "all", "a", false, "Also list this node's finished sessions")
	var listed report.RepairQuery
	list := repairQueryCmd(c, &listed, operation.ListRepairs.Ask, printRepairs)
	list.Flags().BoolVarP(&listed.All, "all", "a", false, "Also list this node's finished sessions")
	cmd.AddCommand(
		cli.Define("list [keyspace [table...]]", "List the repair sessions running in the cluster",
			"ctl repair_admin list --all", list),
		cli.Define("cancel", "Cancel a repair session on all participating nodes",
			"ctl repair_admin cancel --session 6f1d2c90-3b7e-11f0-8a41-0242ac120002", cancelRepairCmd(c)),
		cli.Define("summarize-pending [keyspace [table...]]",
			"Summarize SSTables left pending by an incremental repair in Cassandra",
			"ctl repair_admin summarize-pending shop", summarizePendingCmd(c)),
		cli.Define("summarize-repaired [keyspace [table...]]",
			"Print the oldest and newest repair time of each table, in Unix milliseconds",
			"ctl repair_admin summarize-repaired shop --verbose", summarizeRepairedCmd(c)),
		cli.Define("cleanup [keyspace [table...]]",
			"Release SSTables left pending by an incremental repair in Cassandra", "ctl repair_admin cleanup shop",
			cleanupRepairsCmd(c)))
	return cmd
}

// repairQueryCmd returns a command that sends a RepairQuery for the given tables and token range.
func repairQueryCmd[Response any](
	c *cli.Context, q *report.RepairQuery,
	ask func(context.Context, operation.Node, report.RepairQuery) (Response, error), layout func(io.Writer, Response),
) *cobra.Command {
	cmd := &cobra.Command{RunE: func(cmd *cobra.Command, args []string) error {
		of := tables(args)
		q.Keyspace, q.Tables = of.Keyspace, of.Tables
		return cli.PrintResult(cmd.Context(), c,
			func(ctx context.Context) (Response, error) { return ask(ctx, c.Node(), *q) }, layout)
	}}
	cmd.Flags().StringVar(&q.StartToken, "start-token", "", "Start of the token range to include, exclusive (-st)")
	cmd.Flags().StringVar(&q.EndToken, "end-token", "", "End of the token range to include, inclusive (-et)")
	return cmd
}

func cancelRepairCmd(c *cli.Context) *cobra.Command {
	var r report.RepairCancel
	cmd := call(c, operation.CancelRepair, func(args []string) (report.RepairCancel, error) {
		if r.ID == "" || len(args) > 0 {
			return r, cli.Usagef("cancel requires -s with the ID of a repair session")
		}
		return r, nil
	}, printNothing)
	cmd.Flags().StringVarP(&r.ID, "session", "s", "", "ID of the repair session")
	cmd.Flags().BoolVarP(&r.Force, "force", "f", false, "Cancel the session even if another node coordinates it")
	return cmd
}

func summarizePendingCmd(c *cli.Context) *cobra.Command {
	var verbose bool
	cmd := repairQueryCmd(c, new(report.RepairQuery), operation.PendingRepairs.Ask,
		func(w io.Writer, p report.RepairsPending) {
			t := &cli.Columns{}
			t.Add("keyspace", "table", "total")
			if verbose {
				t.Extend("pending", "finalized", "failed")
			}
			for _, one := range p.Tables {
				total := pendingSize(one)
				t.Add(one.Keyspace, one.Table, total)
				// Pending SSTables come from a repair session that Cassandra started. Helenus never resumes those
				// sessions, so the whole total goes in the "failed" column.
				none := pendingSize(report.RepairPending{})
				if verbose {
					t.Extend(none, none, total)
				}
			}
			t.Write(w, " | ")
		})
	cmd.Flags().BoolVarP(&verbose, "verbose", "v", false, "Break the total down by session state")
	return cmd
}

func pendingSize(p report.RepairPending) string {
	return fmt.Sprintf("%s (%d sstables / %d sessions)", bytesize.Format(p.Bytes), p.Files, p.Sessions)
}

func summarizeRepairedCmd(c *cli.Context) *cobra.Command {
	var verbose bool
	cmd := repairQueryCmd(c, new(report.RepairQuery), operation.RepairProve.Ask,
		func(w io.Writer, p report.RepairProofs) { printRepaired(w, p, verbose) })
	cmd.Flags().BoolVarP(&verbose, "verbose", "v", false, "Print each token range")
	return cmd
}

// printRepaired prints one row per table, with the oldest and newest repair time of its ranges. p.Ranges must be
// grouped by table.
func printRepaired(w io.Writer, p report.RepairProofs, verbose bool) {
	if len(p.Ranges) == 0 {
		fmt.Fprintln(w, "no stats")
		return
	}

	t := &cli.Columns{}
	t.Add("keyspace", "table", "min_repaired", "max_repaired")
	if verbose {
		t.Extend("detail")
	}

	for left := p.Ranges; len(left) > 0; {
		first, n := left[0], 0
		var least, most int64
		var details []string
		for ; n < len(left) && left[n].Keyspace == first.Keyspace && left[n].Table == first.Table; n++ {
			at := int64(0)
			if left[n].Since != nil {
				at = left[n].Since.UnixMilli()
			}
			if n == 0 {
				least = at
			}
			least, most = min(least, at), max(most, at)
			details = append(details, fmt.Sprintf("(%s,%s]=%d", left[n].Start, left[n].End, at))
		}

		t.Add(first.Keyspace, first.Table, strconv.FormatInt(least, 10), strconv.FormatInt(most, 10))
		if verbose {
			t.Extend(strings.Join(details, ", "))
		}
		left = left[n:]
	}

	t.Write(w, " | ")
}

func cleanupRepairsCmd(c *cli.Context) *cobra.Command {
	cmd := repairQueryCmd(c, new(report.RepairQuery), operation.EndPendingRepairs.Ask,
		func(w io.Writer, p report.RepairsPending) {
			fmt.Fprintln(w, "Cleaning up data from completed sessions...")
			t := &cli.Columns{}
			t.Add("keyspace", "table", "successful sessions", "unsuccessful sessions")
			for _, one := range p.Tables {
				t.Add(one.Keyspace, one.Table, strconv.Itoa(one.Sessions), "0")
			}
			t.Write(w, " | ")
		})
	acceptAlways(cmd, "force", "f", "the SSTables are released whatever the state of their session")
	return cmd
}

// printRepairs prints repair sessions with the columns of nodetool repair_admin.
func printRepairs(w io.Writer, s report.RepairSessions) {
	if len(s.Sessions) == 0 {
		fmt.Fprintln(w, "no sessions")
		return
	}
	t := &cli.Columns{}
	t.Add("id", "state", "last activity", "coordinator", "participants", "participants_wp")
	for _, one := range s.Sessions {
		who := strings.Join(one.Participants, ",")
		t.Add(one.ID, one.State, fmt.Sprintf("%d (s)", one.Seconds), "/"+one.Coordinator, who, who)
	}
	t.Write(w, " | ")
}
