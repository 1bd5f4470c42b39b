package backup

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/escape"
)

func listCmd(c *cli.Context) *cobra.Command {
	var request report.BackupListRequest
	cmd := &cobra.Command{
		Long: `Every second of a restore window can be restored. Without an argument, the windows are those
in which all tables can be restored; one keyspace or table may have longer ones.

A dropped table is listed once the commit log has been archived, by default within 10 seconds.
ctl restore KEYSPACE.TABLE --to latest works at once.`,
		Args: cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				request.Keyspace, request.Table, _ = strings.Cut(args[0], ".")
			}
			list, err := operation.BackupList.Ask(cmd.Context(), c.Node(), request)
			if err != nil {
				return err
			}
			return c.Print(list, func(w io.Writer) {
				fmt.Fprintf(w, "Backup of cluster %q at %s\n", list.Cluster, list.URL)
				if len(list.Histories) > 1 {
					printHistories(w, list)
					request.History = list.History
				}
				printWindows(w, list.Windows)
				printDrops(w, c.Name, list.Dropped, request)
				printChains(w, list.Nodes)
			})
		},
	}
	cmd.Flags().StringVar(&request.From, "from", "", "List the backup at this `URL` instead of the cluster's own")
	cmd.Flags().IntVar(&request.History, "history", 0,
		"Describe the history with this `number` instead of the cluster's own or the newest")
	cmd.Flags().StringSliceVar(&request.Datacenters, "datacenters", nil,
		"Require only the datacenters with these `names` to be backed up, as when another was down")
	return cmd
}

func printHistories(w io.Writer, list report.BackupList) {
	var rows [][]string
	for _, h := range list.Histories {
		name := strconv.Itoa(h.Number)
		from := "-"
		to := "-"
		if h.Own {
			name += " (this cluster's)"
		}
		if n := len(h.Windows); n > 0 {
			from, to = formatTime(&h.Windows[0].From), formatTime(&h.Windows[n-1].To)
		}
		rows = append(rows, []string{name, formatTime(h.Began), from, to})
	}
	fmt.Fprintln(w)
	cli.WriteTable(w, []string{"History", "Began", "Oldest restorable", "Newest restorable"}, rows)
	fmt.Fprintf(w, "The rest of this list describes history %d; --history selects another.\n", list.History)
}

func printWindows(w io.Writer, windows []report.BackupWindow) {
	if len(windows) == 0 {
		fmt.Fprintln(w, "\nThere is no restore window. ctl backup status says why.")
		return
	}
	var rows [][]string
	for _, one := range windows {
		rows = append(rows, []string{formatTime(&one.From), formatTime(&one.To),
			cli.FormatSeconds(one.To.Unix() - one.From.Unix() + 1)})
	}
	fmt.Fprintln(w)
	cli.WriteTable(w, []string{"Restorable from", "To", "Length"}, rows)
	fmt.Fprintln(w, "Later writes, and tables that were dropped later, appear when the nodes have archived them.")
}

// printDrops lists the dropped tables, each with a command that brings it back without replacing a live table.
func printDrops(w io.Writer, program string, drops []report.BackupDrop, asked report.BackupListRequest) {
	if len(drops) == 0 {
		return
	}

	var rows [][]string
	for i, d := range drops {
		name := d.Keyspace + "." + d.Table
		// A restore to the second of the DROP would lack the writes of that second.
		to := formatTime(new(d.Time.Add(time.Second)))
		// "latest" is easier to type, but it means the last table that had the name.
		if asked.From == "" && !d.InUse && !slices.ContainsFunc(drops[i+1:], func(later report.BackupDrop) bool {
			return later.Keyspace == d.Keyspace && later.Table == d.Table
		}) {
			to = "latest"
		}

		command := fmt.Sprintf("%s restore %s --to %s", program, name, to)
		if d.InUse {
			command += " --as " + d.Table + "_restored"
		}
		if asked.From != "" {
			command += " --from " + escape.Shell(asked.From)
		}
		if asked.History != 0 {
			command += " --history " + strconv.Itoa(asked.History)
		}
		if len(asked.Datacenters) > 0 {
			command += " --datacenters " + escape.Shell(strings.Join(asked.Datacenters, ","))
		}
		rows = append(rows, []string{name, formatTime(&d.Time), command})
	}

	fmt.Fprintln(w)
	cli.WriteTable(w, []string{"Dropped or replaced", "At", "To bring it back"}, rows)
}

func printChains(w io.Writer, nodes []report.BackupChain) {
	var rows [][]string
	var objects, bytes int64
	for _, n := range nodes {
		rows = append(rows, []string{n.HostID, formatTime(n.Archived), formatTime(n.NewestBase),
			strconv.FormatInt(n.Objects, 10), bytesize.Format(n.Bytes)})
		objects, bytes = objects+n.Objects, bytes+n.Bytes
	}
	rows = append(rows, []string{"Total", "", "", strconv.FormatInt(objects, 10), bytesize.Format(bytes)})
	fmt.Fprintln(w)
	cli.WriteTable(w, []string{"Host ID", "Log archived to", "Newest base backup", "Objects", "Size"}, rows)
	for _, n := range nodes {
		if len(n.Problems) > 0 {
			fmt.Fprintf(w, "Problem in the backup of %s: %s (ctl backup verify --quick checks all objects)\n", n.HostID,
				n.Problems[0])
		}
	}
}
