package nodetool

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

// runJobWithDryRun is like runJob, but adds a --dry-run flag. With that flag, the command sends its request to the
// operation plan instead of o, and prints the preview that it returns.
func runJobWithDryRun[Request any](
	c *cli.Context, o operation.Operation[Request, report.Job], plan operation.Operation[Request, report.Preview],
	parse parser[Request],
) *cobra.Command {
	cmd := runJob(c, o, parse)
	addDryRun(c, cmd, func(args []string) (report.Preview, error) {
		request, err := parse(args)
		if err != nil {
			return report.Preview{}, err
		}
		return plan.Ask(cmd.Context(), c.Node(), request)
	})
	return cmd
}

// addDryRun adds a --dry-run flag that prints the result of preview instead of running cmd. It wraps cmd.RunE, which
// must already be set.
func addDryRun(c *cli.Context, cmd *cobra.Command, preview func(args []string) (report.Preview, error)) {
	dryRun, run := false, cmd.RunE
	cmd.Flags().BoolVar(&dryRun, "dry-run", false,
		"Print how much data each node would receive, without changing anything")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !dryRun {
			return run(cmd, args)
		}
		p, err := preview(args)
		if err != nil {
			return err
		}
		return c.Print(p, func(w io.Writer) { printPreview(w, p) })
	}
}

func printPreview(w io.Writer, p report.Preview) {
	for _, note := range p.Notes {
		fmt.Fprintln(w, note)
	}
	if len(p.Receivers) == 0 {
		fmt.Fprintln(w, "No node would receive data.")
		return
	}
	rows := [][]string{}
	for _, r := range p.Receivers {
		during, left := "?", "?"
		if r.FreeBytes != nil {
			during = bytesize.Format(max(0, *r.FreeBytes-r.Bytes-r.ReserveBytes))
			left = bytesize.Format(max(0, *r.FreeBytes-r.Bytes))
			if !r.Fits() {
				during = "not enough"
			}
		}
		rows = append(rows, []string{r.Address, strconv.Itoa(r.Ranges), bytesize.Format(r.Bytes),
			optionalSize(r.FreeBytes), during, left})
	}
	cli.WriteTable(w, []string{"node", "ranges", "receives (est.)", "free disk now", "free during", "free afterwards"},
		rows)
	took := "as fast as the disks and network allow"
	long := overview.Long(time.Duration(p.Seconds) * time.Second)
	switch {
	case slices.ContainsFunc(p.Receivers, func(r report.Receiver) bool { return !r.Fits() }):
		took = "but not before every receiver has enough free space"
	case p.AssumedBytesPerSec > 0:
		took = fmt.Sprintf("in about %s at an assumed %s/s per node", long, bytesize.Format(p.AssumedBytesPerSec))
	case p.Seconds > 0:
		took = "in " + long + " or more at the configured stream throughput"
	}
	fmt.Fprintf(w, "About %s would be streamed, %s. Nothing has been changed.\n", bytesize.Format(p.Bytes), took)
}
