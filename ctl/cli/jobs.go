package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/escape"
	"helenus/internal/pause"
)

// WatchJob follows a job until it finishes. It prints the job's progress if the output format is text, except under the
// name nodetool.
func (c *Context) WatchJob(ctx context.Context, n operation.Node, job report.Job) (report.Job, error) {
	if c.AsNodetool() {
		return FollowJob(ctx, n, job, func(report.Job) {})
	}

	printed := ""
	job, err := FollowJob(ctx, n, job, func(j report.Job) {
		// Unless it is overwritten, a line is printed only when more than the time estimate has changed.
		compared := j
		if !c.Terminal {
			compared.ETASeconds = nil
		}
		if line := progressLine(compared); line != printed && c.Output == "text" {
			printed = line
			c.ShowProgress(progressLine(j))
		}
	})
	if c.Terminal && printed != "" {
		fmt.Fprintln(c.Out)
	}
	return job, err
}

// FollowJob polls a job until it finishes, calling onProgress before each poll. It returns an error if the job failed
// or was cancelled. Cancelling ctx stops the wait, not the job.
func FollowJob(ctx context.Context, n operation.Node, job report.Job, onProgress func(report.Job)) (report.Job, error) {
	for job.State == report.Running {
		onProgress(job)
		if !pause.For(ctx, PollInterval) {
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
	return job, report.Errorf(kind, "%s: %s: %s", job.Title(), job.State, job.Error)
}

// ShowProgress prints a line of progress. On a terminal it overwrites the previous one.
func (c *Context) ShowProgress(line string) {
	line = escape.Line(line)
	if c.Terminal {
		fmt.Fprintf(escape.Raw(c.Out), "\r\x1b[K%s", line)
		return
	}
	fmt.Fprintln(c.Out, line)
}

// progressLine describes a job's progress. Percentages are whole numbers, so that the line changes rarely.
func progressLine(j report.Job) string {
	parts := []string{j.Title() + ": "}
	switch {
	case j.Total == 0 && j.Summary != "" && !strings.Contains(j.Summary, "\n"): // such as what the job waits for
		parts = append(parts, j.Summary)
	case j.Total == 0:
		parts = append(parts, "started")
	case j.Unit == "bytes":
		parts = append(parts, fmt.Sprintf("%d%% of %s", j.Done*100/j.Total, bytesize.Format(j.Total)))
	default:
		parts = append(parts, fmt.Sprintf("%d of %d %s", j.Done, j.Total, j.Unit))
	}
	if j.ETASeconds != nil && j.Done >= j.Total/100 { // an estimate from less than 1% is mostly noise
		parts = append(parts, fmt.Sprintf(", %s left", time.Duration(*j.ETASeconds)*time.Second))
	}
	return strings.Join(parts, "")
}

// Interruptible runs compute, but returns early if ctx is cancelled. The computation cannot be stopped and is left
// running, which is acceptable because the process is about to exit.
func Interruptible[T any](ctx context.Context, compute func() (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	go func() {
		v, err := compute()
		done <- result{v, err}
	}()
	select {
	case r := <-done:
		return r.value, cmp.Or(ctx.Err(), r.err)
	case <-ctx.Done():
		var none T
		return none, ctx.Err()
	}
}
