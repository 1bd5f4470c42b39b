package store

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"sync"
	"time"

	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/pause"
)

// compactionInterval is how often Compactor.run looks for work even if nothing has been flushed. New work can appear
// without a flush, because tombstones become purgeable as time passes.
const compactionInterval = time.Minute

// largeCompaction is the input size in bytes from which a compaction counts as large. A large compaction may not take
// the last free worker, so that small compactions do not queue behind it.
const largeCompaction = 1 << 30

// Compactor tracks the running compactions of all tables, and limits how many background compactions run at once.
type Compactor struct {
	store     *Store
	woken     chan struct{} // wakes Compactor.run: the SSTables of some table have changed
	sampler   *sampler
	reclaimer *reclaimer

	mu         checked.Mutex // guards the fields below
	workersMax int           // at least 1
	running    []*compaction // in start order
}

// hasWorkerFor reports whether another background compaction of this size may begin. Borrowed workers count as free,
// because the borrower gives them up as it finishes its current shards.
func (c *Compactor) hasWorkerFor(bytes int64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	all, large, _ := c.usedLocked()
	return all < c.workersMax && (bytes < largeCompaction || c.workersMax == 1 || large < c.workersMax-1)
}

// usedLocked returns how many background compactions are running, how many of them are large, and how many more workers
// are borrowed. A compaction that an operator has requested brings its own first worker.
func (c *Compactor) usedLocked() (all, large, borrowed int) {
	for _, r := range c.running {
		borrowed += r.borrowed
		if r.kind.isRequested() {
			continue
		}
		all++
		if r.bytes >= largeCompaction {
			large++
		}
	}
	return all, large, borrowed
}

// borrow lends a compaction up to wanted idle workers in place of the workers that it borrowed before, and returns
// their number. It leaves one worker for small compactions. The compaction calls it again before each shard.
func (c *Compactor) borrow(one *compaction, wanted int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	one.borrowed = 0
	all, _, borrowed := c.usedLocked()
	one.borrowed = max(0, min(wanted, c.workersMax-1-all-borrowed))
	return one.borrowed
}

// workers returns the current value of Options.Compactors.
func (c *Compactor) workers() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.workersMax
}

// SetWorkers sets how many background compactions may run at once. Running compactions are not interrupted.
func (c *Compactor) SetWorkers(workers int) {
	c.mu.Lock()
	c.workersMax = max(1, workers)
	c.mu.Unlock()
	c.wake()
}

// smallest returns the running compaction with the smallest inputs, or nil if there is none.
func (c *Compactor) smallest() *compaction {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.running) == 0 {
		return nil
	}
	return slices.MinFunc(c.running, func(a, b *compaction) int { return cmp.Compare(a.bytes, b.bytes) })
}

// dataDirOf returns the data directory that contains a table's directory.
func dataDirOf(dir string) string { return path.Dir(path.Dir(dir)) }

func (c *Compactor) register(one *compaction) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.running = append(c.running, one)
}

func (c *Compactor) unregister(one *compaction) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.running = slices.DeleteFunc(c.running, func(o *compaction) bool { return o == one })
}

// CompactionInfo describes a compaction in progress.
type CompactionInfo struct {
	ID          [16]byte // a version 1 UUID
	Table       *schema.Table
	Files       int
	Bytes       int64 // total size of the input SSTables
	Done, Total int64 // progress, in uncompressed bytes
	Dir         string
	Kind        CompactionKind
}

// Running lists the compactions in progress, the oldest first.
func (c *Compactor) Running() []CompactionInfo {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := make([]CompactionInfo, 0, len(c.running))
	for _, one := range c.running {
		out = append(out, one.info())
	}
	return out
}

func (c *compaction) info() CompactionInfo {
	return CompactionInfo{
		ID:    c.id,
		Table: c.def,
		Files: len(c.files),
		Bytes: c.bytes,
		Done:  c.progress.done.Load(),
		Total: c.progress.total.Load(),
		Dir:   c.dir,
		Kind:  c.kind.shown(),
	}
}

// ErrStopped is the error of a compaction that an operator has stopped.
var ErrStopped = errors.New("store: the compaction was stopped")

// Stop cancels the running compactions for which chosen returns true, and returns their number. A compaction
// that is still needed restarts after the next flush, or within a minute.
func (c *Compactor) Stop(chosen func(*CompactionInfo) bool) (n int) {
	c.mu.Lock()
	running := slices.Clone(c.running)
	c.mu.Unlock()
	for _, one := range running {
		if info := one.info(); chosen(&info) {
			one.table.mu.Lock()
			one.stopped = true
			one.cancelLocked()
			one.table.mu.Unlock()
			n++
		}
	}
	return n
}

// wake makes Compactor.run look for work. It does not block.
func (c *Compactor) wake() {
	select {
	case c.woken <- struct{}{}:
	default:
	}
}

// compactionPause is how long Compactor.run waits after it has been woken. The delay lets a concurrent call of
// pauseCompactions go first, as when an operator flushes a table and then compacts it. Otherwise the loop would start a
// background compaction only to have it cancelled at once. The delay also fixes the order of the two goroutines in
// simulations.
const compactionPause = 5 * time.Millisecond

// run starts background compactions as long as there is work and a free worker.
func (c *Compactor) run(ctx context.Context) {
	s := c.store
	tick := time.NewTicker(compactionInterval)
	defer tick.Stop()
	var running sync.WaitGroup
	defer running.Wait()
	var order turns
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.woken:
		case <-tick.C:
		}
		pause.For(ctx, compactionPause)
		c.sampler.wake()

		c.cancelLargeMerges()
		c.reclaimer.survey()
		for ctx.Err() == nil && s.diskState().AllowsCompaction() && c.hasWorkerFor(0) {
			one := c.next(&order)
			if one == nil {
				break
			}
			running.Go(func() {
				err := one.run(ctx)
				_, isPinned := errors.AsType[*pinnedError](err) // a later step waits, as a new compaction would
				switch {
				case errors.Is(err, ErrStopped): // stopped by an operator: do not restart it at once
				case err == nil || errors.Is(err, context.Canceled) || isPinned:
					c.wake() // a worker is free, and there may be more to do
				default:
					s.opts.Log.Error("compaction failed", "table", one.def.QualifiedName(), "error", err)
				}
			})
		}

		c.reclaimer.noteRunning()
		waiting, urgency := c.backlog(), c.reclaimer.urgency()
		order.isReclaimBehind = urgency > waiting
		backlog := max(waiting, urgency)
		s.opts.Listener.CompactionBacklog(backlog)
		s.opts.Scheduler.SetBacklog(elastic.Compaction, backlog)
	}
}

// turns is whose turn it is to get a worker.
type turns struct {
	table   int  // the index of the table whose strategy is asked first
	reclaim bool // reclaiming comes before the strategies
	// isReclaimBehind is set while reclaiming is more urgent than the strategies' backlog. It then gets every worker
	// that becomes free. Merges that wait raise that backlog, so they are not starved.
	isReclaimBehind bool
}

// next registers a background compaction, or returns nil if none is needed. The strategies and reclaiming take turns,
// because under load either could keep all workers busy.
func (c *Compactor) next(order *turns) (one *compaction) {
	order.reclaim = order.reclaim || order.isReclaimBehind || c.reclaimer.lacksWorker()
	if order.reclaim {
		if one = c.reclaimer.next(); one != nil {
			order.reclaim = false
			return one
		}
	}

	one, order.table = nextCompaction(c.store.sortedTables(), order.table)
	if one == nil && !order.reclaim {
		return c.reclaimer.next()
	}
	order.reclaim = true
	return one
}

// backlogMax is the number of waiting compactions at which backlog stops counting.
const backlogMax = 7

// usualInputs is how many SSTables a compaction merges if it starts on time: the default min_threshold.
const usualInputs = 4

// backlog returns how many background compactions are waiting for the running ones. One that has collected many inputs
// meanwhile counts as several, also once it runs.
func (c *Compactor) backlog() (n int) {
	running := c.Running()
	if len(running) == 0 {
		return 0
	}
	for _, one := range running {
		if one.Kind == Background {
			n += max(0, one.Files/usualInputs-1)
		}
	}
	for _, t := range c.store.sortedTables() {
		if n < backlogMax && !t.backgroundOff.Load() {
			_, waiting, inputs := t.pendingCompactions(backlogMax - n)
			n += max(waiting, inputs/usualInputs)
		}
	}
	return min(n, backlogMax)
}

// nextCompaction registers a compaction for the first table that needs one. It searches the tables round-robin,
// beginning at the given index. It returns the compaction, or nil if no table needs one, and the index at which the
// next search should begin.
func nextCompaction(tables []*table, from int) (*compaction, int) {
	for i := range tables {
		t := tables[(from+i)%len(tables)]
		c, err := t.chooseBackground()
		if err != nil {
			t.store.opts.Log.Error("compaction failed", "table", t.def.Load().QualifiedName(), "error", err)
		}
		if c != nil {
			return c, (from + i + 1) % len(tables)
		}
	}
	return nil, 0
}

// chooseBackground registers the rebuild of a corrupt SSTable, or else the compaction that the table's strategy
// chooses. It returns nil if there is neither.
func (t *table) chooseBackground() (*compaction, error) {
	if c, err := t.chooseRebuild(); c != nil || err != nil {
		return c, err
	}
	if t.backgroundOff.Load() {
		return nil, nil
	}
	return t.chooseCompaction(kindMerge, t.backgroundPicker())
}
