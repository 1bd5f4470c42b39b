package job

import (
	"context"
	"sync"
	"time"

	"helenus/internal/assert"
	"helenus/internal/meta"
	"helenus/internal/pause"
)

// Step advances one kind of cluster job towards the state that s requests. It may block for as long as the work takes.
// It must be idempotent: after an error, a restart or a change of leader it is called again with the current metadata.
type Step func(ctx context.Context, s *meta.State) error

// Controller runs one kind of cluster job. The Runner calls its steps once at startup, and then after each change of
// the metadata, each signal on Wake, and each Interval. All calls come from a single goroutine, so the functions can
// share state without locking. All fields but Kind are optional.
type Controller struct {
	Kind string
	// OnNode runs on every node.
	OnNode Step
	// OnLeader runs after OnNode, on the metadata leader only. Leadership is checked before a step and not during
	// it, so an old and a new leader can overlap. A step must make its changes conditional, as Record.Update does.
	OnLeader Step
	// OnFollower runs instead of OnLeader on all other nodes. It discards state that is valid only on the leader.
	OnFollower func()
	// Stop runs after the last step.
	Stop func()

	// Interval is the polling period. Polling detects changes that are not in the metadata: liveness, time and
	// leadership.
	Interval time.Duration
	// Idle reports whether no work can become due until s changes. Polling is suspended meanwhile.
	Idle func(s *meta.State) bool
	// Debounce delays the step after a change of the metadata, to batch changes. It never delays a poll.
	Debounce time.Duration
	Wake     <-chan struct{}
}

// retryDelay is the wait after a step that failed.
const retryDelay = 5 * time.Second

// Run runs the controllers concurrently until ctx is done. It always returns nil: failed steps are retried.
func (r *Runner) Run(ctx context.Context, controllers ...Controller) error {
	var wg sync.WaitGroup
	for _, c := range controllers {
		assert.That(c.Kind != "" && (c.OnNode != nil || c.OnLeader != nil), "job: controller %q has no step", c.Kind)
		wg.Go(func() { r.control(ctx, &c) })
	}
	wg.Wait()
	return nil
}

func (r *Runner) control(ctx context.Context, c *Controller) {
	if c.Stop != nil {
		defer c.Stop()
	}
	for ctx.Err() == nil {
		changed := r.opts.States.Changed()
		s := r.opts.States.State()
		if err := r.step(ctx, c, s); err == nil {
			c.wait(ctx, s, changed)
		} else if ctx.Err() == nil {
			r.opts.Log.Warn("job step failed; retrying", "kind", c.Kind, "error", err)
			pause.For(ctx, retryDelay)
		}
	}
}

func (r *Runner) step(ctx context.Context, c *Controller, s *meta.State) error {
	if c.OnNode != nil {
		if err := c.OnNode(ctx, s); err != nil {
			return err
		}
	}
	switch {
	case c.OnLeader != nil && r.opts.Leads():
		return c.OnLeader(ctx, s)
	case c.OnFollower != nil:
		c.OnFollower()
	}
	return nil
}

// wait blocks until the next step is due. changed is closed when s is superseded.
func (c *Controller) wait(ctx context.Context, s *meta.State, changed <-chan struct{}) {
	if c.Interval > 0 && (c.Idle == nil || !c.Idle(s)) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.Interval)
		defer cancel()
	}
	select {
	case <-ctx.Done():
	case <-c.Wake:
	case <-changed:
		pause.For(ctx, c.Debounce)
	}
}
