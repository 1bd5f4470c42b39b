package jmxadmin

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// finishedJobsMax limits the finished jobs that a Node remembers.
const finishedJobsMax = 1000

// jobs are the long calls that a Node makes in the background.
type jobs struct {
	running sync.WaitGroup

	mu      sync.Mutex
	list    []*job
	started int
}

type job struct {
	report.Job
	cancel context.CancelFunc
}

// progress updates a running job.
type progress func(done, total int64, unit string)

// start runs a function as a job. The function returns the job's summary. If the connection to the node is lost, the
// job fails with the kind report.Unreachable, and the work may or may not have been done.
func (jo *jobs) start(
	ctx context.Context, o *operation.Spec, target string, run func(context.Context, progress) (string, error),
) report.Job {
	// The job outlives the request that starts it, so it must not be canceled with that request.
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	jo.mu.Lock()
	defer jo.mu.Unlock()

	jo.started++
	j := &job{report.Job{ID: strconv.Itoa(jo.started), Kind: o.Name, Target: target, State: report.Running,
		Started: time.Now()}, cancel}
	if len(jo.list) >= finishedJobsMax {
		if i := slices.IndexFunc(jo.list, func(j *job) bool { return j.Ended != nil }); i >= 0 {
			jo.list = slices.Delete(jo.list, i, i+1)
		}
	}
	jo.list = append(jo.list, j)

	jo.running.Go(func() {
		defer cancel()
		summary, err := run(ctx, func(done, total int64, unit string) {
			jo.mu.Lock()
			defer jo.mu.Unlock()
			j.Done = done
			j.Total = total
			j.Unit = unit
		})

		jo.mu.Lock()
		defer jo.mu.Unlock()
		j.State = report.Done
		j.Summary = summary
		j.Ended = new(time.Now())
		if err != nil {
			j.State = report.Failed
			j.Error = err.Error()
			j.ErrorKind = report.KindOf(err)
		}
		if errors.As(err, new(*operation.Unreachable)) {
			j.ErrorKind = report.Unreachable
		}
	})
	return j.Job
}

func (jo *jobs) get(_ context.Context, r report.JobRequest) (report.Job, error) {
	jo.mu.Lock()
	defer jo.mu.Unlock()
	for _, j := range jo.list {
		if j.ID == r.ID {
			return j.Job, nil
		}
	}
	return report.Job{}, report.Errorf(report.NotFound,
		"no job %s: on Cassandra, only the command that started a job knows it", r.ID)
}

// stop hangs up on the running calls.
func (jo *jobs) stop() {
	jo.mu.Lock()
	for _, j := range jo.list {
		j.cancel()
	}
	jo.mu.Unlock()
	jo.running.Wait()
}
