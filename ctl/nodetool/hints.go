package nodetool

import (
	"cmp"
	"fmt"
	"io"
	"math"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

func statusHandoffCmd(c *cli.Context) *cobra.Command {
	return call(c, operation.HintSettings, noArgs,
		func(w io.Writer, s report.HintSettings) {
			fmt.Fprintf(w, "Hinted handoff is %s\n", running(s.Enabled))
			for _, dc := range s.DisabledDatacenters {
				fmt.Fprintf(w, "Data center %s is disabled\n", dc)
			}
		})
}

func getMaxHintWindowCmd(c *cli.Context) *cobra.Command {
	return call(c, operation.HintSettings, noArgs,
		func(w io.Writer, s report.HintSettings) {
			fmt.Fprintf(w, "Current max hint window: %d ms\n", s.WindowMillis)
		})
}

func hintsForDCCmd(c *cli.Context, name string, enabled bool) *cobra.Command {
	return call(c, operation.ChangeHints, func(args []string) (report.HintChange, error) {
		if len(args) != 1 {
			return report.HintChange{}, cli.Usagef("%s requires exactly one data center", name)
		}
		return report.HintChange{Datacenter: &report.HintsDatacenter{Name: args[0], Enabled: enabled}}, nil
	}, printNothing)
}

// hintsNumberCmd returns a command that sets a numeric hint setting. The value must fit a Java int, as in Cassandra.
func hintsNumberCmd(c *cli.Context, parameter string, change func(int64) report.HintChange) *cobra.Command {
	return call(c, operation.ChangeHints, func(args []string) (report.HintChange, error) {
		switch {
		case len(args) == 0:
			return report.HintChange{}, missing(parameter)
		case len(args) > 1:
			return report.HintChange{}, cli.CheckMaxArgs(args, 1)
		}
		n, err := strconv.ParseInt(args[0], 10, 64)
		if err != nil || n < 0 || n > math.MaxInt32 {
			return report.HintChange{}, cli.Usagef("%s: %q is not a number from 0 to %d", parameter, args[0],
				math.MaxInt32)
		}
		return change(n), nil
	}, printNothing)
}

// missing returns nodetool's error for a missing required parameter.
func missing(parameter string) error {
	return cli.Usagef("Required parameters are missing: %s", parameter)
}

func truncateHintsCmd(c *cli.Context) *cobra.Command {
	cmd := call(c, operation.TruncateHints, func(args []string) (report.HintsRequest, error) {
		return report.HintsRequest{Addresses: args}, nil
	}, printNothing)
	return resolvingNames(c, cmd, allArgs)
}

// hintTime is nodetool's layout for hint timestamps, which are in UTC.
const hintTime = "2006-01-02 15:04:05,000"

func listPendingHintsCmd(c *cli.Context) *cobra.Command {
	var withSize bool
	cmd := call(c, operation.ListPendingHints, noArgs,
		func(w io.Writer, list report.HintList) { printHints(w, list, withSize) })
	cmd.Flags().BoolVar(&withSize, "size", false, "Also print the bytes that each node has yet to receive")
	return cmd
}

func printHints(w io.Writer, list report.HintList, withSize bool) {
	if len(list.Hints) == 0 {
		fmt.Fprintln(w, "This node does not have any pending hints")
		return
	}

	t := &cli.Columns{}
	heading := []string{"Host ID", "Address", "Rack", "DC", "Status", "Total files", "Newest", "Oldest"}
	if withSize {
		heading = append(heading, "Bytes")
	}
	t.Add(heading...)
	for _, h := range list.Hints {
		address, liveness := "Unknown", "Unknown"
		if h.Address != "" {
			address, liveness = net.JoinHostPort(h.Address, strconv.Itoa(h.Port)), strings.ToUpper(string(h.Liveness))
		}
		cells := []string{h.HostID, address, cmp.Or(h.Rack, "Unknown"), cmp.Or(h.Datacenter, "Unknown"), liveness,
			strconv.Itoa(h.Files), hintTimeOf(h.Newest), hintTimeOf(h.Oldest)}
		if withSize {
			cells = append(cells, strconv.FormatInt(h.SizeBytes, 10))
		}
		t.Add(cells...)
	}
	t.Write(w, " ")

	for _, h := range list.Hints {
		for _, m := range h.Missed {
			table := m.Table
			if table == "" {
				table = "every table"
			}
			fmt.Fprintf(w, "Needs repair: %s has missed writes to %s since %s\n", h.HostID, table, hintTimeOf(m.Since))
		}
		for _, r := range h.Rejected {
			fmt.Fprintf(w, "Rejected: %s has rejected hints for %s since %s: %q\n", h.HostID, r.Table,
				hintTimeOf(r.Since), r.Error)
		}
	}
}

func hintTimeOf(t time.Time) string {
	if t.IsZero() {
		return "?"
	}
	return t.UTC().Format(hintTime)
}
