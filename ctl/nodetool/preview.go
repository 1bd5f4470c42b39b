package nodetool

import (
	"context"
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
		return plan.Ask(cmd.Context(), nodeFor(c, o.Spec, request), request)
	})
	return cmd
}

// nodeFor returns a client whose requests all go where a change would go, for its preview and its question.
func nodeFor(c *cli.Context, change *operation.Spec, request any) operation.Node {
	if change.IsAboutCluster(request) {
		return c.AnyNode()
	}
	return c.Target()
}

// topologyChange is a command that takes a node out of the ring, or moves it.
type topologyChange[Request any] struct {
	operation operation.Operation[Request, report.Job]
	parse     parser[Request]
	preview   func(Request) report.PreviewRequest
	// question says what would be done, given the address of the node that gets the request.
	question func(r Request, node string) string
	// confirm, if set, takes the place of the question.
	confirm func(context.Context, Request) error
}

// command returns the command, with --dry-run and --yes.
func (t topologyChange[Request]) command(c *cli.Context) *cobra.Command {
	var yes bool
	var cmd *cobra.Command
	cmd = runJob(c, t.operation, func(args []string) (Request, error) {
		request, err := t.parse(args)
		if err != nil || yes || c.AsNodetool() {
			return request, err
		}
		return request, t.ask(cmd.Context(), c, request)
	})
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "Do not ask for confirmation")

	addDryRun(c, cmd, func(args []string) (report.Preview, error) {
		request, err := t.parse(args)
		if err != nil {
			return report.Preview{}, err
		}
		return operation.Preview.Ask(cmd.Context(), nodeFor(c, t.operation.Spec, request), t.preview(request))
	})
	return cmd
}

func (t topologyChange[Request]) ask(ctx context.Context, c *cli.Context, request Request) error {
	if t.confirm != nil {
		return t.confirm(ctx, request)
	}
	if !c.IsAttended() {
		return nil
	}

	place, err := c.PlaceOf(ctx, nodeFor(c, t.operation.Spec, request))
	if err != nil {
		return err
	}
	fmt.Fprintf(c.Err, "%s in cluster %s? [y/N] ", t.question(request, place.Node), place.Cluster)
	return c.Confirm(ctx, "nothing was changed")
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
			leftBytes := *r.FreeBytes + r.ReclaimableBytes - r.Bytes
			during = bytesize.Format(max(0, leftBytes-r.ReserveBytes))
			left = bytesize.Format(max(0, leftBytes))
			if !r.Fits() {
				during = "not enough"
			}
		}
		rows = append(rows, []string{r.Address, strconv.Itoa(r.Ranges), bytesize.Format(r.Bytes),
			optionalSize(r.FreeBytes), during, left})
	}
	cli.WriteTable(w, []string{"node", "ranges", "receives (est.)", "free disk now", "free during", "free afterwards"},
		rows)

	for _, r := range p.Receivers {
		if r.ReclaimableBytes > 0 {
			fmt.Fprintf(w, "The last two figures of %s include %s of garbage that it would reclaim.\n",
				r.Address, bytesize.Format(r.ReclaimableBytes))
		}
		if !r.Fits() {
			fmt.Fprintf(w, "%s must keep %s free for flushes, compaction and deletes.\n",
				r.Address, bytesize.Format(r.ReserveBytes))
		}
	}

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
