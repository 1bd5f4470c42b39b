package coord

import (
	"context"
	"sync"
	"time"

	"helenus"
	"helenus/agent/replica"
	"helenus/internal/checked"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/store"
	"helenus/store/row"
)

const (
	// viewWaitMax is how long a write usually waits for its materialized view updates. A read of a view therefore usually
	// sees earlier writes, while a few slow updates do not delay the base table.
	viewWaitMax = 100 * time.Millisecond
	// viewBacklogMax is how many updates may continue after their writes have stopped waiting. Further writes wait for
	// up to half of the write timeout, which slows their clients down. Those could otherwise write faster than the
	// views can follow, until all updates time out and turn into hints and replays.
	viewBacklogMax = 64
)

// NewID implements replica.Views.
func (c *Coordinator) NewID() [16]byte {
	return types.TimeUUIDFromMicros(c.opts.Clock.Micros(), [8]byte(c.opts.Self[8:]))
}

// viewUpdate is a materialized view update in progress.
type viewUpdate struct {
	coord    *Coordinator
	left     []replica.ViewBatch // not sent yet
	began    time.Duration       // measured with deadlines.now
	priority store.WritePriority
	once     sync.Once
	done     func()
	loaded   bool // the current batch holds Coordinator.loadedViewBatch

	mu        checked.Mutex // guards the fields below
	timer     *time.Timer   // nil once the update has ended
	isOverdue bool          // it counts in Coordinator.viewBacklog
}

// UpdateViews implements replica.Views. It sends the changes to the views' replicas, one
// batch after the other. Replicas that are down get hints. If a quorum is not reached, the
// batch is sent again from system.batches.
func (c *Coordinator) UpdateViews(u *replica.ViewUpdate) {
	t := &viewUpdate{coord: c, left: u.Batches, priority: u.Priority, done: u.Done, began: c.deadlines.now()}
	t.mu.Lock()
	t.timer = time.AfterFunc(viewWaitMax, func() {
		defer c.opts.Panics.Contain("coord")
		if !t.waitLonger() {
			t.finish()
		}
	})
	t.mu.Unlock()
	t.sendNext()
}

// waitLonger is called when the timer fires. It restarts the timer and returns true if the write must keep waiting.
func (u *viewUpdate) waitLonger() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.timer == nil || u.isOverdue {
		return false
	}
	u.isOverdue = true
	if u.coord.viewBacklog.Add(1) <= viewBacklogMax {
		return false
	}
	u.timer.Reset(u.coord.timeouts().Write/2 - viewWaitMax)
	return true
}

// end is called once, when nothing more is sent.
func (u *viewUpdate) end() {
	u.coord.stats.Latencies.ViewWrites.Record(int64(u.coord.deadlines.now() - u.began))
	u.mu.Lock()
	u.timer.Stop()
	u.timer = nil
	if u.isOverdue {
		u.coord.viewBacklog.Add(-1)
	}
	u.mu.Unlock()
	u.finish()
}

func (u *viewUpdate) sendNext() {
	c := u.coord
	b := u.left[0]
	s := u.coord.opts.States.State()
	u.left = u.left[1:]
	if b.RelayTo != nil {
		c.batchlog.Relay(b, u.sent)
		return
	}
	settled := func(reached bool) {
		if reached {
			c.batchlog.RemoveLocal(b.ID)
		}
	}
	updates, targets, err := u.planBatch(s, b)
	if len(updates) == 0 {
		settled(err == nil)
		u.sent(nil)
		return
	}
	c.startWrite(&Write{Mutation: row.AppendMutation(nil, updates...), State: s, Targets: targets,
		Consistency: helenus.LocalQuorum, Type: helenus.WriteUnloggedBatch, Done: u, settled: settled,
		origin: fromBaseTable, priority: u.priority, began: c.deadlines.now()})
}

// planBatch returns the updates of a batch whose tables still exist, and their targets.
func (u *viewUpdate) planBatch(s *meta.State, b replica.ViewBatch) ([][]byte, []Target, error) {
	updates, err := u.updatesOf(s, b)
	if err != nil {
		return nil, nil, err
	}
	return targetsOf(s, updates)
}

// updatesOf returns the updates of a batch. A batch that is not in memory is loaded from the batchlog, and the
// coordinator holds only one loaded batch at a time.
func (u *viewUpdate) updatesOf(s *meta.State, b replica.ViewBatch) ([][]byte, error) {
	if b.Mutation != nil {
		return row.Updates(b.Mutation)
	}
	u.coord.loadedViewBatch.Lock()
	u.loaded = true
	return u.coord.batchlog.Load(s, b.ID)
}

func (u *viewUpdate) finish() { u.once.Do(u.done) }

// WriteDone implements WriteOwner.
func (u *viewUpdate) WriteDone(w *Write) { u.sent(w.Err) }

// sent continues with the next batch. After a failure the remaining ones stay in system.batches, and the batchlog
// replay sends them later.
func (u *viewUpdate) sent(err error) {
	if u.loaded {
		u.loaded = false
		u.coord.loadedViewBatch.Unlock()
	}
	if len(u.left) == 0 || err != nil {
		u.end()
		return
	}
	go func() { // WriteDone must not start a write
		defer u.coord.opts.Panics.Contain("coord")
		u.sendNext()
	}()
}

// Fill writes a mutation of a view build to all replicas. It is idempotent. A hint would not do: the view is served as
// soon as its build ends, and a replica that still waits for hints would respond with missing rows.
func (c *Coordinator) Fill(ctx context.Context, mutation []byte) error {
	updates, err := row.Updates(mutation)
	if err != nil {
		return err
	}
	done := make(chan error, 1)
	l := &lateWrite{done: func(err error) { done <- err }}
	l.write = Write{State: c.opts.States.State(), Consistency: helenus.All, origin: fromViewBuild}
	l.start(c, updates)
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
