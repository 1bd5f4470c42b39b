package coord

import (
	"context"
	"sync"
	"time"

	"helenus"
	"helenus/agent/replica"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/store"
	"helenus/store/row"
)

// viewWaitMax is how long a write waits for its materialized view updates. A read of a view therefore usually sees
// earlier writes, while slow views cannot stall the base table.
const viewWaitMax = 100 * time.Millisecond

// NewID implements replica.Views.
func (c *Coordinator) NewID() [16]byte {
	return types.TimeUUIDFromMicros(c.opts.Clock.Micros(), [8]byte(c.opts.Self[8:]))
}

// viewUpdate is a materialized view update in progress.
type viewUpdate struct {
	c        *Coordinator
	left     []replica.ViewBatch // not sent yet
	began    time.Duration       // measured with deadlines.now
	priority store.WritePriority
	once     sync.Once
	done     func()
	timer    *time.Timer
	loaded   bool // the current batch holds Coordinator.loadedViewBatch
}

// UpdateViews implements replica.Views. It sends the changes to the views' replicas, one
// batch after the other. Replicas that are down get hints. If a quorum is not reached, the
// batch is sent again from system.batches.
func (c *Coordinator) UpdateViews(u *replica.ViewUpdate) {
	t := &viewUpdate{c: c, left: u.Batches, priority: u.Priority, done: u.Done, began: c.deadlines.now()}
	t.timer = time.AfterFunc(viewWaitMax, func() {
		defer c.opts.Panics.Contain("coord")
		t.finish()
	})
	t.sendNext()
}

func (t *viewUpdate) sendNext() {
	c := t.c
	b := t.left[0]
	s := t.c.opts.States.State()
	t.left = t.left[1:]
	if b.RelayTo != nil {
		c.batchlog.Relay(b, t.sent)
		return
	}
	settled := func(reached bool) {
		if reached {
			c.batchlog.RemoveLocal(b.ID)
		}
	}
	updates, err := t.updatesOf(s, b)
	var targets []Target
	if err == nil {
		updates, targets, err = targetsOf(s, updates)
	}
	if len(updates) == 0 {
		settled(err == nil)
		t.sent(nil)
		return
	}
	c.startWrite(&Write{Mutation: row.AppendMutation(nil, updates...), State: s, Targets: targets,
		Consistency: helenus.LocalQuorum, Type: helenus.WriteUnloggedBatch, Done: t, settled: settled,
		origin: fromBaseTable, priority: t.priority, began: c.deadlines.now()})
}

// updatesOf returns the updates of a batch. Only one of those that are not in memory is loaded at a time.
func (t *viewUpdate) updatesOf(s *meta.State, b replica.ViewBatch) ([][]byte, error) {
	if b.Mutation != nil {
		return row.Updates(b.Mutation)
	}
	t.c.loadedViewBatch.Lock()
	t.loaded = true
	return t.c.batchlog.Load(s, b.ID)
}

func (t *viewUpdate) finish() { t.once.Do(t.done) }

// WriteDone implements WriteOwner.
func (t *viewUpdate) WriteDone(w *Write) { t.sent(w.Err) }

// sent continues with the next batch. After a failure the remaining ones stay in system.batches, and the batchlog
// replay sends them later.
func (t *viewUpdate) sent(err error) {
	if t.loaded {
		t.loaded = false
		t.c.loadedViewBatch.Unlock()
	}
	if len(t.left) == 0 || err != nil {
		t.c.stats.Latencies.ViewWrites.Record(int64(t.c.deadlines.now() - t.began))
		t.timer.Stop()
		t.finish()
		return
	}
	go func() { // WriteDone must not start a write
		defer t.c.opts.Panics.Contain("coord")
		t.sendNext()
	}()
}

// Fill writes a mutation of a view build to all replicas, or stores durable hints for them. It is idempotent.
func (c *Coordinator) Fill(ctx context.Context, mutation []byte) error {
	updates, err := row.Updates(mutation)
	if err != nil {
		return err
	}
	done := make(chan error, 1)
	c.writeToAllOrHint(
		c.opts.States.State(),
		updates,
		fromViewBuild,
		meta.WriteStart{},
		func(err error) { done <- err },
	)
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
