package nodetool

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

func jobsCmd(c *cli.Context) *cobra.Command {
	cmd := call(c, operation.Jobs, noArgs, func(w io.Writer, j report.Jobs) { printJobs(w, j.Jobs) })
	cmd.AddCommand(
		cli.Define("watch [id]", "Follow the progress of a job until it finishes (default: the newest running job)",
			"ctl jobs watch", watchJobCmd(c)),
		cli.Define("cancel <id>", "Cancel a job", "ctl jobs cancel 6f1d2c90",
			call(c, operation.CancelJob, func(args []string) (report.JobRequest, error) {
				if len(args) != 1 {
					return report.JobRequest{}, cli.Usagef("cancel requires a job ID")
				}
				return report.JobRequest{ID: args[0]}, nil
			}, printNothing)))
	return cmd
}

func watchJobCmd(c *cli.Context) *cobra.Command {
	return &cobra.Command{
		Args: cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			n := c.Node()
			job, err := chosenJob(cmd.Context(), n, first(args))
			if err != nil {
				return err
			}
			if job, err = c.WatchJob(cmd.Context(), n, job); err != nil {
				return err
			}
			return c.Print(job, func(w io.Writer) { fmt.Fprintf(w, "%s of %s: %s\n", job.Kind, job.Target, job.State) })
		},
	}
}

// chosenJob returns the job with the given ID, or the newest running job if id is empty.
func chosenJob(ctx context.Context, n operation.Node, id string) (report.Job, error) {
	if id != "" {
		return operation.Job.Ask(ctx, n, report.JobRequest{ID: id})
	}
	list, err := operation.Jobs.Ask(ctx, n, report.Empty{})
	if err != nil {
		return report.Job{}, err
	}
	for _, j := range list.Jobs {
		if j.State == report.Running {
			return j, nil
		}
	}
	return report.Job{}, cli.Usagef("no job is running; see ctl jobs")
}

func printJobs(w io.Writer, jobs []report.Job) {
	if len(jobs) == 0 {
		fmt.Fprintln(w, "There are no jobs.")
		return
	}
	rows := [][]string{}
	for _, j := range jobs {
		progress, eta := "", ""
		if j.Total > 0 {
			progress = fmt.Sprintf("%.1f%%", float64(j.Done)/float64(j.Total)*100)
		}
		if j.ETASeconds != nil {
			eta = (time.Duration(*j.ETASeconds) * time.Second).String()
		}
		rows = append(rows, []string{j.ID, j.Kind, j.Target, string(j.State), progress, eta,
			j.Started.Format(time.RFC3339), j.Error})
	}
	cli.WriteTable(w, []string{"id", "kind", "target", "state", "progress", "left", "started", "error"}, rows)
}
