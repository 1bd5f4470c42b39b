// Package job runs all long-running work of a node. A job has a kind, a request (what to do) and a cursor (how far
// it got). One Runner per node runs jobs of two scopes:
//
//   - A local job, such as a major compaction, is a function that runs once on the node that received the request. The
//     Runner lists it with its Progress, can cancel it, and records it in a journal file. If its kind is registered
//     with HandleResumable, it continues from its last Checkpoint after a restart.
//   - A cluster job, such as rebalancing, a view build or a movement, keeps its request and cursor in the cluster
//     metadata, in a Record or in fields of its own. A Controller advances it step by step, on every node or on the
//     metadata leader, so it survives the loss of any node.
//
// Work that scans a table is always a local job, which a Controller starts with Runner.Continue. The Runner delays
// every local job until the writes of earlier epochs have finished.
//
// The Runner is the only place that watches leadership.
package job

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/internal/vfs"
)

// Limits on local jobs.
const (
	runningMax    = 64
	endedMax      = 200
	etaSecondsMax = 365 * 24 * 3600 // longer estimates are noise from the first few bytes
)

// fileName is the journal: JSON in an envelope.
const fileName = "jobs.journal"

var envelope = vfs.Envelope{Kind: "jobs", Version: 1, MaxBytes: 4 << 20}

// Options configure a Runner.
type Options struct {
	FS     vfs.FS
	Dir    string // holds the journal; must exist
	States meta.Source
	Leads  func() bool      // reports whether this node is the metadata leader
	Now    func() time.Time // dates the jobs; nil means time.Now
	Log    *slog.Logger
	// OnFailure, if set, is called with each local job that fails. It must neither block nor call the Runner.
	OnFailure func(report.Job)
}

// Confirmer confirms epochs. *replica.Replica implements it with its epoch barrier.
type Confirmer interface {
	// Confirm waits for the requests that were admitted before epoch e.
	Confirm(ctx context.Context, e meta.Epoch) error
}

// Runner runs the jobs of one node. Close stops the local jobs; controllers stop when Run returns.
type Runner struct {
	opts   Options
	ctx    context.Context // parent of all local jobs; cancelled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup

	// Lock order: saving, mu, Progress.mu.
	mu        checked.Mutex
	jobs      map[string]*entry // guarded by mu
	closed    bool              // guarded by mu
	confirmer Confirmer         // guarded by mu; nil until Connect
	// confirmed is an epoch that the confirmer has confirmed. It is guarded by mu.
	confirmed meta.Epoch
	// resumers holds, for each kind of job, the function that turns a stored request back into work. It is filled
	// before Resume and is read-only afterwards.
	resumers map[string]func(request json.RawMessage) (work, error)
	// levels holds, for each kind of job, the access level that a caller needs to start it. Like resumers, it is filled
	// before Resume and is read-only afterwards.
	levels map[string]operation.Level

	// saving is held while the file is written.
	saving lock.Mutex
}

// work is the body of a local job.
type work func(context.Context, *Progress) error

// entry is a local job in memory.
type entry struct {
	job      report.Job
	request  json.RawMessage // nil if the job is not resumable
	cursor   json.RawMessage // the last checkpoint; nil: none
	progress *Progress
	cancel   context.CancelFunc
	shown    float64 // the largest share of the work that was reported as done
	stopped  bool    // Cancel was called
	retried  bool    // a Controller runs the job again after an error; see Continue
	// duplicates are the IDs of the jobs of the same kind and request that were running when this one started.
	duplicates []string
	// ended is closed when the job has ended with the result err. It is nil for the jobs of earlier processes.
	ended chan struct{}
	err   error
}

// Progress is a running job's handle for reporting its progress. It is safe for concurrent use.
type Progress struct {
	runner      *Runner
	entry       *entry
	id          string
	done, total atomic.Int64
	unit        atomic.Pointer[string]
	summary     atomic.Pointer[string]

	mu      checked.Mutex // guards refusal, and is held while the job is cancelled
	refusal string        // why the job cannot be cancelled; empty if it can

	waitsMu checked.Mutex // guards waits; no other lock is taken while it is held
	waits   []*wait       // oldest first
}

// wait is a call of Progress.Waiting that has not ended.
type wait struct {
	report.JobWait
	began time.Time // from the monotonic clock
}

// Waiting shows operators what the job waits for, until end is called. ctl doctor reports a wait that lasts.
func (p *Progress) Waiting(w report.JobWait) (end func()) {
	one := &wait{w, time.Now()}
	p.waitsMu.Lock()
	defer p.waitsMu.Unlock()
	p.waits = append(p.waits, one)
	return func() {
		p.waitsMu.Lock()
		defer p.waitsMu.Unlock()
		p.waits = slices.DeleteFunc(p.waits, func(other *wait) bool { return other == one })
	}
}

// AwaitDuplicates waits for the jobs that were already running with the same request, as after an operator has
// interrupted ctl and typed the command again. The job must still do its own work afterwards: an earlier job may have
// passed some data before the change that led to the new request. Only a resumable job has duplicates.
func (p *Progress) AwaitDuplicates(ctx context.Context) error {
	for _, id := range p.entry.duplicates {
		w := report.JobWait{For: "an earlier job with the same request", Remedy: "ctl jobs cancel " + id + " ends it"}
		p.SetSummary("waiting for " + w.For + "; " + w.Remedy)
		endWait := p.Waiting(w)
		p.runner.Wait(ctx, id)
		endWait()
		p.SetSummary("")
	}
	return ctx.Err()
}

// longestWait returns nil if the job does not wait.
func (p *Progress) longestWait() *report.JobWait {
	p.waitsMu.Lock()
	defer p.waitsMu.Unlock()
	if len(p.waits) == 0 {
		return nil
	}
	w := p.waits[0].JobWait
	w.Seconds = int64(time.Since(p.waits[0].began).Seconds())
	return &w
}

// ID returns the job's ID, which stays the same when it resumes after a restart.
func (p *Progress) ID() string { return p.id }

// Begin sets the total amount of work and its unit.
func (p *Progress) Begin(total int64, unit string) {
	p.unit.Store(&unit)
	p.total.Store(total)
}

// Grow adds n to the total.
func (p *Progress) Grow(n int64) { p.total.Add(n) }

// SetSummary sets the text that operators see as the job's status or result.
func (p *Progress) SetSummary(summary string) { p.summary.Store(&summary) }

// Add adds n to the amount done.
func (p *Progress) Add(n int64) { p.done.Add(n) }

// Set sets the amount done.
func (p *Progress) Set(done int64) { p.done.Store(done) }

// RefuseCancel makes Cancel fail with the given reason, for phases in which cancelling the job would not stop the work.
// An empty reason allows cancellation again.
func (p *Progress) RefuseCancel(why string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.refusal = why
}

// Cursor decodes the job's last checkpoint into v. It leaves v unchanged if there is none.
func (p *Progress) Cursor(v any) error {
	p.runner.mu.Lock()
	defer p.runner.mu.Unlock()
	if p.entry.cursor == nil {
		return nil
	}
	return json.Unmarshal(p.entry.cursor, v)
}

// Checkpoint stores v, as JSON, as the job's cursor. A failure to write the journal is only logged, so the job must be
// able to resume from an older cursor.
func (p *Progress) Checkpoint(v any) error {
	cursor, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("job: encode cursor: %w", err)
	}
	p.runner.mu.Lock()
	p.entry.cursor = cursor
	p.runner.mu.Unlock()
	p.runner.save()
	return nil
}

// file is the journal on disk, with the newest job first. A job is durable before its start is acknowledged.
type file struct {
	Jobs []record `json:"jobs"`
}

// record is a job on disk.
type record struct {
	report.Job
	Request json.RawMessage `json:"request,omitempty"` // only while the job can still resume
	Cursor  json.RawMessage `json:"cursor,omitempty"`  // only while the job can still resume
}

// Open loads the journal, and marks the jobs that were running as interrupted. An unreadable journal is renamed and
// logged, because it is no reason to keep the node down.
func Open(opts Options) (*Runner, error) {
	if opts.Now == nil {
		opts.Now = time.Now
	}
	r := &Runner{opts: opts, jobs: map[string]*entry{}, resumers: map[string]func(json.RawMessage) (work, error){},
		levels: map[string]operation.Level{}}
	r.ctx, r.cancel = context.WithCancel(context.Background())

	text, err := envelope.Read(r.opts.FS, r.name())
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}

	var f file
	if err == nil {
		err = json.Unmarshal(text, &f)
	}
	if err != nil {
		r.opts.Log.Warn("cannot read the job journal; renaming it", "file", r.name(), "error", err)
		if err := r.opts.FS.Rename(r.name(), r.name()+".bad"); err != nil {
			return nil, fmt.Errorf("job: rename unreadable journal %s: %w", r.name(), err)
		}
		return r, nil
	}

	for _, one := range f.Jobs {
		if one.State == report.Running {
			one.State, one.ETASeconds = report.Interrupted, nil
		}
		r.jobs[one.ID] = &entry{job: one.Job, request: one.Request, cursor: one.Cursor}
	}
	return r, nil
}

func (r *Runner) name() string { return vfs.Join(r.opts.Dir, fileName) }

// Connect adds the confirmer, which is created after the Runner. It must be called before the node's first write.
func (r *Runner) Connect(f Confirmer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.confirmer = f
}

// Start runs a local job in a new goroutine and returns at once. The job's context is cancelled by Cancel and by Close.
// It fails if too many jobs are running.
func (r *Runner) Start(kind, target string, run func(context.Context, *Progress) error) (report.Job, error) {
	return r.start(&entry{job: report.Job{ID: uuid.NewString(), Kind: kind, Target: target}}, run)
}

// Continue runs a local job for the step of a Controller, and waits for it. The caller chooses the job's ID. If the job
// fails, or ctx is done first, it is listed as interrupted and keeps its cursor for the next call with that ID, even
// after a restart.
func (r *Runner) Continue(
	ctx context.Context,
	id, kind, target string,
	run func(context.Context, *Progress) error,
) error {
	e := &entry{job: report.Job{ID: id, Kind: kind, Target: target}, retried: true}
	r.mu.Lock()
	if earlier := r.jobs[id]; earlier != nil {
		e.cursor = earlier.cursor
	}
	r.mu.Unlock()
	if _, err := r.start(e, run); err != nil {
		return err
	}
	defer context.AfterFunc(ctx, e.cancel)()
	<-e.ended
	return e.err
}

// Wait blocks until a local job has ended, or ctx is done.
func (r *Runner) Wait(ctx context.Context, id string) {
	r.mu.Lock()
	e := r.jobs[id]
	r.mu.Unlock()
	if e == nil || e.ended == nil {
		return
	}
	select {
	case <-e.ended:
	case <-ctx.Done():
	}
}

// Resume restarts the resumable jobs that the last shutdown interrupted, oldest first. Call it once, when the node is
// ready to run them.
func (r *Runner) Resume() {
	r.mu.Lock()
	var cut []*entry
	for _, e := range r.jobs {
		if e.job.State == report.Interrupted && e.request != nil && r.resumers[e.job.Kind] != nil {
			cut = append(cut, e)
		}
	}
	r.mu.Unlock()
	sort.Slice(cut, func(a, b int) bool { return cut[a].job.Started.Before(cut[b].job.Started) })
	for _, e := range cut {
		run, err := r.resumers[e.job.Kind](e.request)
		if err == nil {
			_, err = r.start(&entry{
				job:     report.Job{ID: e.job.ID, Kind: e.job.Kind, Target: e.job.Target},
				request: e.request,
				cursor:  e.cursor,
			}, run)
		}
		if err != nil {
			r.opts.Log.Warn("cannot resume job after restart", "kind", e.job.Kind, "target", e.job.Target,
				"id", e.job.ID, "error", err)
		}
	}
}

func (r *Runner) start(e *entry, run work) (report.Job, error) {
	ctx, cancel := context.WithCancel(r.ctx)
	e.progress, e.cancel = &Progress{runner: r, entry: e, id: e.job.ID}, cancel
	e.ended = make(chan struct{})
	e.job.State, e.job.Started = report.Running, r.opts.Now().UTC().Truncate(time.Millisecond)
	if err := r.admit(e); err != nil {
		cancel()
		return report.Job{}, err
	}
	r.save()
	begun := e.job // Keep a copy, because the job may finish and be evicted before the call of Get below.
	go func() {
		defer r.wg.Done()
		defer cancel()
		defer close(e.ended)
		e.err = r.awaitEarlierWrites(ctx)
		if e.err == nil {
			e.err = run(ctx, e.progress)
		}
		r.end(e, e.err)
		r.save()
	}()
	if job, err := r.Get(begun.ID); err == nil {
		return job, nil
	}
	return begun, nil
}

// awaitEarlierWrites waits for the writes that were admitted before the current epoch. Such a write follows the
// definitions of its own epoch, and so does not update a new view, for example. A scan that passed its row first would
// miss it too.
func (r *Runner) awaitEarlierWrites(ctx context.Context) error {
	r.mu.Lock()
	confirmer, confirmed := r.confirmer, r.confirmed
	r.mu.Unlock()
	if confirmer == nil {
		return nil
	}
	epoch := r.opts.States.State().Epoch
	if epoch == confirmed {
		return nil
	}
	if err := confirmer.Confirm(ctx, epoch); err != nil {
		return fmt.Errorf("wait for the writes of earlier epochs: %w", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.confirmed = epoch
	return nil
}

func (r *Runner) admit(e *entry) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	running := 0
	for _, other := range r.jobs {
		if other.job.State != report.Running {
			continue
		}
		running++
		if e.request != nil && other.job.Kind == e.job.Kind && isSameJSON(other.request, e.request) {
			e.duplicates = append(e.duplicates, other.job.ID)
		}
	}
	switch {
	case r.closed:
		return report.Errorf(report.Conflict, "the node is shutting down")
	case running >= runningMax:
		return report.Errorf(report.Overloaded, "%d jobs are already running", running)
	}
	slices.Sort(e.duplicates) // for a deterministic simulation
	r.jobs[e.job.ID] = e
	r.wg.Add(1)
	return nil
}

// isSameJSON compares two requests. One that was read from the journal is indented.
func isSameJSON(a, b json.RawMessage) bool {
	var compactA, compactB bytes.Buffer
	if json.Compact(&compactA, a) != nil || json.Compact(&compactB, b) != nil {
		return false
	}
	return bytes.Equal(compactA.Bytes(), compactB.Bytes())
}

func (r *Runner) end(e *entry, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.opts.Now().UTC().Truncate(time.Millisecond)
	e.job = e.snapshot(now)
	e.job.Ended, e.job.ETASeconds = &now, nil
	switch {
	case err == nil:
		e.job.State = report.Done
	case e.stopped:
		e.job.State, e.job.Error = report.Cancelled, err.Error()
	case e.retried, r.closed && errors.Is(err, context.Canceled):
		e.job.State, e.job.Error = report.Interrupted, err.Error()
	default:
		e.job.State, e.job.Error = report.Failed, err.Error()
		r.reportFailure(e.job, err)
	}
	if err != nil {
		e.job.ErrorKind = report.KindOf(err)
	}
	if e.job.State != report.Interrupted {
		e.request, e.cursor = nil, nil
	}
	e.progress = nil
	r.forgetLocked()
}

// reportFailure logs a job's failure. A request that the node has rejected is no error of the node.
func (r *Runner) reportFailure(j report.Job, err error) {
	fields := []any{"kind", j.Kind, "target", j.Target, "id", j.ID, "error", err}
	kind := report.KindOf(err)
	refusedAtOnce := kind == report.Conflict && j.Total == 0 && j.Done == 0
	if kind == report.Invalid || kind == report.NotFound || refusedAtOnce {
		r.opts.Log.Info("job rejected", fields...)
	} else {
		r.opts.Log.Error("job failed", fields...)
	}
	if r.opts.OnFailure != nil {
		r.opts.OnFailure(j)
	}
}

// forgetLocked evicts the oldest finished jobs beyond endedMax.
func (r *Runner) forgetLocked() {
	var ended []*entry
	for _, e := range r.jobs {
		if e.job.State != report.Running {
			ended = append(ended, e)
		}
	}
	sort.Slice(ended, func(a, b int) bool { return ended[a].job.Started.After(ended[b].job.Started) })
	for i := endedMax; i < len(ended); i++ {
		delete(r.jobs, ended[i].job.ID)
	}
}

// snapshot returns the job with its current progress. The caller holds Runner.mu.
func (e *entry) snapshot(now time.Time) report.Job {
	job := e.job
	if e.progress == nil {
		return job
	}
	job.Done, job.Total = e.progress.done.Load(), e.progress.total.Load()
	if unit := e.progress.unit.Load(); unit != nil {
		job.Unit = *unit
	}
	if summary := e.progress.summary.Load(); summary != nil {
		job.Summary = *summary
	}
	job.Waiting = e.progress.longestWait()
	job.ETASeconds = ETA(job.Done, job.Total, now.Sub(job.Started))
	if job.Total > 0 {
		// A job may find more work, or repeat some. Its progress then stands still until it has caught up.
		if share := float64(job.Done) / float64(job.Total); share >= e.shown {
			e.shown = min(share, 1)
		} else {
			job.Done = min(int64(math.Ceil(e.shown*float64(job.Total))), job.Total)
		}
	}
	return job
}

// ETA extrapolates the remaining seconds from the rate so far. It returns nil if there is no useful estimate.
func ETA(done, total int64, took time.Duration) *int64 {
	if done <= 0 || total <= done {
		return nil
	}
	left := math.Round(took.Seconds() / float64(done) * float64(total-done))
	if left >= etaSecondsMax {
		return nil
	}
	seconds := int64(left)
	return &seconds
}

// List returns all local jobs, newest first.
func (r *Runner) List() []report.Job {
	r.mu.Lock()
	defer r.mu.Unlock()
	jobs := make([]report.Job, 0, len(r.jobs))
	now := r.opts.Now()
	for _, e := range r.jobs {
		jobs = append(jobs, e.snapshot(now))
	}
	sort.Slice(jobs, func(a, b int) bool {
		if !jobs[a].Started.Equal(jobs[b].Started) {
			return jobs[a].Started.After(jobs[b].Started)
		}
		return jobs[a].ID < jobs[b].ID
	})
	return jobs
}

// Get returns a job, or a NotFound error.
func (r *Runner) Get(id string) (report.Job, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e, ok := r.jobs[id]
	if !ok {
		return report.Job{}, report.Errorf(report.NotFound, "no job %s", id)
	}
	return e.snapshot(r.opts.Now()), nil
}

// Cancel cancels a job's context and returns at once. The state becomes Cancelled when the work returns an error, or
// Done if it finishes anyway.
func (r *Runner) Cancel(id string) (report.Job, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e, ok := r.jobs[id]
	switch {
	case !ok:
		return report.Job{}, report.Errorf(report.NotFound, "no job %s", id)
	case e.job.State != report.Running:
		return report.Job{}, report.Errorf(report.Conflict, "job %s is %s", id, e.job.State)
	}
	e.progress.mu.Lock()
	defer e.progress.mu.Unlock()
	if why := e.progress.refusal; why != "" {
		return report.Job{}, report.Errorf(report.Conflict, "job %s cannot be cancelled: %s", id, why)
	}
	e.stopped = true
	e.cancel()
	return e.snapshot(r.opts.Now()), nil
}

// Close cancels all local jobs and waits for them.
func (r *Runner) Close() {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.cancel()
	r.wg.Wait()
}

func (r *Runner) records() (out []record) {
	for _, job := range r.List() {
		out = append(out, record{Job: job})
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range out {
		if e := r.jobs[out[i].ID]; e != nil {
			out[i].Request, out[i].Cursor = e.request, e.cursor
		}
	}
	return out
}

// save writes the journal. A failure is only logged: jobs continue, but may be missing from the list after a restart.
func (r *Runner) save() {
	r.saving.Lock()
	defer r.saving.Unlock()
	text, err := json.MarshalIndent(file{r.records()}, "", "\t")
	if err == nil {
		err = envelope.Write(r.opts.FS, r.name(), text)
	}
	if err != nil {
		r.opts.Log.Warn("cannot write the job journal", "file", r.name(), "error", err)
	}
}
