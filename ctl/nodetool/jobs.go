package nodetool

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/bytesize"
	"helenus/internal/operation"
	"helenus/internal/pause"
	"helenus/internal/report"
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
			if job, err = watchProgress(cmd.Context(), c, n, job); err != nil {
				return err
			}
			return c.Print(job, func(w io.Writer) { fmt.Fprintf(w, "%s of %s: %s\n", job.Kind, job.Target, job.State) })
		},
	}
}

// watchProgress follows a job until it finishes, and prints its progress if the output format is text.
func watchProgress(ctx context.Context, c *cli.Context, n operation.Node, job report.Job) (report.Job, error) {
	printed := ""
	job, err := follow(ctx, n, job, func(j report.Job) {
		if line := progressLine(j); line != printed && c.Output == "text" {
			printed = line
			progress(c, line)
		}
	})
	if c.Terminal && printed != "" {
		fmt.Fprintln(c.Out)
	}
	return job, err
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

// progress prints a line of progress. On a terminal it overwrites the previous one.
func progress(c *cli.Context, line string) {
	if c.Terminal {
		fmt.Fprintf(c.Out, "\r\x1b[K%s", line)
		return
	}
	fmt.Fprintln(c.Out, line)
}

// progressLine describes a job's progress. Percentages are whole numbers, so that the line changes rarely.
func progressLine(j report.Job) string {
	parts := []string{fmt.Sprintf("%s of %s: ", j.Kind, j.Target)}
	switch {
	case j.Total == 0:
		parts = append(parts, "started")
	case j.Unit == "bytes":
		parts = append(parts, fmt.Sprintf("%d%% of %s", j.Done*100/j.Total, bytesize.Format(j.Total)))
	default:
		parts = append(parts, fmt.Sprintf("%d of %d %s", j.Done, j.Total, j.Unit))
	}
	if j.ETASeconds != nil {
		parts = append(parts, fmt.Sprintf(", %s left", time.Duration(*j.ETASeconds)*time.Second))
	}
	return strings.Join(parts, "")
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

// follow polls a job until it finishes, calling onProgress before each poll. It returns an error if the job failed or
// was cancelled. Cancelling ctx stops the wait, not the job.
func follow(ctx context.Context, n operation.Node, job report.Job, onProgress func(report.Job)) (report.Job, error) {
	for job.State == report.Running {
		onProgress(job)
		if !pause.For(ctx, cli.PollInterval) {
			return job, fmt.Errorf("stopped waiting, but job %s is still running; see ctl jobs: %w", job.ID, ctx.Err())
		}
		next, err := operation.Job.Ask(ctx, n, report.JobRequest{ID: job.ID})
		if err != nil {
			return job, fmt.Errorf("%w\nJob %s (%s) has started and may still be running; check ctl jobs, or ctl "+
				"movement on any node", err, job.ID, job.Kind)
		}
		job = next
	}
	if job.State == report.Done {
		return job, nil
	}
	kind := job.ErrorKind
	if kind == "" {
		kind = report.Internal
	}
	return job, report.Errorf(kind, "%s of %s: %s: %s", job.Kind, job.Target, job.State, job.Error)
}
