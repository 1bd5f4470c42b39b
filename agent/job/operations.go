package job

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/google/uuid"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/assert"
)

// Request is the request of a local job.
type Request interface {
	Target() string // what the job works on, for display
}

// Handle returns a handler that starts work as a local job and responds with the job.
func Handle[R Request](
	r *Runner, o operation.Operation[R, report.Job], work func(context.Context, R, *Progress) error,
) operation.Handler {
	r.levels[o.Spec.Name] = o.Spec.Level
	return o.By(func(_ context.Context, request R) (report.Job, error) {
		return r.Start(o.Spec.Name, request.Target(),
			func(ctx context.Context, p *Progress) error { return work(ctx, request, p) })
	})
}

// HandleResumable is like Handle, for work that can safely run again. If a restart interrupts the job, Resume restarts
// it under the same ID, with the same request and its last cursor.
func HandleResumable[R Request](
	r *Runner, o operation.Operation[R, report.Job], do func(context.Context, R, *Progress) error,
) operation.Handler {
	assert.That(!o.Spec.HasSecrets(), "job: the request of %s has a secret, and must not be stored", o.Spec.Name)
	of := func(request R) work {
		return func(ctx context.Context, p *Progress) error { return do(ctx, request, p) }
	}
	r.levels[o.Spec.Name] = o.Spec.Level
	r.resumers[o.Spec.Name] = func(text json.RawMessage) (work, error) {
		var request R
		err := json.Unmarshal(text, &request)
		return of(request), err
	}
	return o.By(func(_ context.Context, request R) (report.Job, error) {
		text, err := json.Marshal(request)
		if err != nil {
			return report.Job{}, fmt.Errorf("job: encode the request of %s: %w", o.Spec.Name, err)
		}
		return r.start(&entry{
			job:     report.Job{ID: uuid.NewString(), Kind: o.Spec.Name, Target: request.Target()},
			request: text,
		}, of(request))
	})
}

// Checked returns a handler that starts the job of h only if check accepts the request. A mistyped request is then
// rejected at once, and leaves no failed job. The job must not rely on the check, because the metadata can change.
func Checked[R Request](check func(context.Context, R) error, h operation.Handler) operation.Handler {
	start := h.Run
	h.Run = func(ctx context.Context, request any) (any, error) {
		if err := check(ctx, request.(R)); err != nil {
			return report.Job{}, err
		}
		return start(ctx, request)
	}
	return h
}

// Handlers returns the operations that list and cancel local jobs.
func (r *Runner) Handlers() operation.Handlers {
	return operation.Handlers{
		operation.Jobs.By(func(ctx context.Context, _ report.Empty) (report.Jobs, error) {
			jobs := r.List()
			for i := range jobs {
				jobs[i] = r.shown(ctx, jobs[i])
			}
			return report.Jobs{Jobs: jobs}, nil
		}),
		operation.Job.By(func(ctx context.Context, q report.JobRequest) (report.Job, error) {
			j, err := r.Get(q.ID)
			return r.shown(ctx, j), err
		}),
		operation.CancelJob.By(func(ctx context.Context, q report.JobRequest) (report.Job, error) {
			j, err := r.Cancel(q.ID)
			return r.shown(ctx, j), err
		}),
	}
}

// shown returns j with its error text hidden if the caller may not see it. Jobs that require the access level
// Administer can quote row data in their errors, such as the key of a row that differs. Those errors are shown only to
// callers with that level.
func (r *Runner) shown(ctx context.Context, j report.Job) report.Job {
	if j.Error != "" && r.levels[j.Kind] == operation.Administer &&
		operation.CallerOf(ctx).Level < operation.Administer {
		j.Error = "(the error needs the access level administer)"
	}
	return j
}
