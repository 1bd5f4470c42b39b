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
func (s *jobs) start(
	ctx context.Context, o *operation.Spec, target string, run func(context.Context, progress) (string, error),
) report.Job {
	// The job outlives the request that starts it, so it must not be canceled with that request.
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	s.mu.Lock()
	defer s.mu.Unlock()

	s.started++
	j := &job{report.Job{ID: strconv.Itoa(s.started), Kind: o.Name, Target: target, State: report.Running,
		Started: time.Now()}, cancel}
	if len(s.list) >= finishedJobsMax {
		if i := slices.IndexFunc(s.list, func(j *job) bool { return j.Ended != nil }); i >= 0 {
			s.list = slices.Delete(s.list, i, i+1)
		}
	}
	s.list = append(s.list, j)

	s.running.Go(func() {
		defer cancel()
		summary, err := run(ctx, func(done, total int64, unit string) {
			s.mu.Lock()
			defer s.mu.Unlock()
			j.Done = done
			j.Total = total
			j.Unit = unit
		})

		s.mu.Lock()
		defer s.mu.Unlock()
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

func (s *jobs) get(_ context.Context, r report.JobRequest) (report.Job, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, j := range s.list {
		if j.ID == r.ID {
			return j.Job, nil
		}
	}
	return report.Job{}, report.Errorf(report.NotFound,
		"no job %s: on Cassandra, only the command that started a job knows it", r.ID)
}

// stop hangs up on the running calls.
func (s *jobs) stop() {
	s.mu.Lock()
	for _, j := range s.list {
		j.cancel()
	}
	s.mu.Unlock()
	s.running.Wait()
}
