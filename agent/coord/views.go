package coord

import (
	"context"
	"sync"
	"time"

	"helenus"
	"helenus/agent/replica"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// viewPatience is how long an update of a table waits for its materialized views. So a read
// of a view usually finds what was written before, but slow views do not delay writes for
// longer.
const viewPatience = 100 * time.Millisecond

// NewID implements replica.Views.
func (c *Coordinator) NewID() [16]byte {
	return types.TimeUUIDFromMicros(c.opts.Clock.Micros(), [8]byte(c.opts.Self[8:]))
}

// viewUpdate is a change of materialized views in progress.
type viewUpdate struct {
	c     *Coordinator
	id    [16]byte
	write Write
	once  sync.Once
	done  func()
	timer *time.Timer
}

// UpdateViews implements replica.Views. It sends the changes to the views' replicas.
// Replicas that are down get hints. If a quorum is not reached, the changes are sent again
// from system.batches.
func (c *Coordinator) UpdateViews(u *replica.ViewUpdate) {
	s := c.opts.States.State()
	t := &viewUpdate{c: c, id: u.ID, done: u.Done}
	updates, err := row.Updates(u.Mutation)
	var targets []Target
	if err == nil {
		updates, targets, err = targetsOf(s, updates)
	}
	if len(updates) == 0 {
		t.settled(err == nil)
		t.finish()
		return
	}
	t.write = Write{Mutation: row.AppendMutation(nil, updates...), State: s, Targets: targets, Consistency: helenus.LocalQuorum, Type: helenus.WriteUnloggedBatch,
		Done: t, settled: t.settled, followsOther: true, began: c.deadlines.now()}
	t.timer = time.AfterFunc(viewPatience, func() {
		defer c.opts.Panics.Contain("coord")
		t.finish()
	})
	c.startWrite(&t.write)
}

func (t *viewUpdate) finish() { t.once.Do(t.done) }

// WriteDone implements WriteOwner.
func (t *viewUpdate) WriteDone(*Write) {
	t.timer.Stop()
	t.finish()
}

// settled removes changes from system.batches that the views have.
func (t *viewUpdate) settled(reached bool) {
	if reached {
		t.c.finishedBatches.add(t.c, nil, t.id)
	}
}

// Fill writes a mutation to all replicas, or stores durable hints for them. It may be
// repeated.
func (c *Coordinator) Fill(ctx context.Context, mutation []byte) error {
	updates, err := row.Updates(mutation)
	if err != nil {
		return err
	}
	done := make(chan error, 1)
	c.writeToAllOrHint(c.opts.States.State(), updates, 0, func(err error) { done <- err })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
