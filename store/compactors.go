package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"sync"
	"time"

	"helenus/internal/bytesize"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/diskbudget"
	"helenus/internal/elastic"
	"helenus/internal/pause"
	"helenus/store/compact"
	"helenus/store/sstable"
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

// pendingBytesIn returns the space in a data directory that is set aside for running compactions, except one, which
// may be nil.
func (c *Compactor) pendingBytesIn(data string, except *compaction) (n int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.running {
		if dataDirOf(r.dir) == data && r != except {
			n += r.spaceBytes
		}
	}
	return n
}

// temporaryBytesIn returns about how much the running steps have written to a data directory.
func (c *Compactor) temporaryBytesIn(data string) (n int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.running {
		if dataDirOf(r.dir) == path.Clean(data) {
			n += r.temporaryBytes.Load()
		}
	}
	return n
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

// reserveSpace decides how much disk space each step of the compaction may take, and returns an error if that is not
// free.
func (c *compaction) reserveSpace() (err error) {
	inputs := filesNamed(c.files, c.task.Inputs)
	c.mergedBytes = compact.Bytes(inputs)
	if len(inputs) == 0 {
		return nil
	}
	c.spaceBytes, err = c.stepBytes(inputs)
	if err != nil {
		return err
	}

	// A large SSTable that is mostly garbage can be rewritten in less than its size. A tenth allows for the error of
	// its sample.
	output := c.spaceBytes
	if c.kind == kindReclaim {
		output = min(output, c.task.Gain.Written+c.bytes/10)
	}
	if err := c.checkSpace(inputs, output); err != nil {
		return err
	}
	return c.checkShare()
}

// checkShare returns an error if a background compaction must not begin because the node is full. The compactions then
// have only their part of the headroom, and the rest of the free space belongs to the deletes that will end that state.
func (c *compaction) checkShare() error {
	if !c.kind.isBackground() || c.task.Move || !c.table.store.admission.isFull() {
		return nil
	}

	v, othersBytes, err := c.volume()
	if err != nil {
		return err
	}

	// A strategy's merge counts as a whole, because it keeps all its inputs from being reclaimed until its end. A step
	// of reclaiming may be larger than the share if it is alone. It could otherwise never run.
	needed := c.mergedBytes
	if c.kind == kindReclaim {
		needed = c.spaceBytes
	}
	if needed+othersBytes <= v.Headroom.CompactionBytes || (c.kind == kindReclaim && othersBytes == 0) {
		return nil
	}
	return fmt.Errorf("store: compact %s: the disk of %s is full, and its remaining space is kept for deletes and "+
		"for reclaiming garbage; ctl doctor lists the ways to free space", c.def.QualifiedName(), dataDirOf(c.dir))
}

// cancelLargeMerges cancels the strategies' merges that began before the node was full, and that checkShare would not
// let begin now. Their completed steps remain.
func (c *Compactor) cancelLargeMerges() {
	space := c.store.admission.current.Load()
	if !space.isFull {
		return
	}

	c.mu.Lock()
	running := slices.Clone(c.running)
	c.mu.Unlock()

	for _, one := range running {
		if one.kind == kindMerge && one.mergedBytes > space.best.Headroom.CompactionBytes {
			one.table.mu.Lock()
			one.cancelLocked()
			one.table.mu.Unlock()
		}
	}
}

// shrinkSteps adapts the remaining steps to the space that is free now. A compaction that failed instead would leave the
// inputs that it has split, and the next attempt would split them again.
func (c *compaction) shrinkSteps(rest []*sstable.Table) error {
	bytes, err := c.stepBytes(rest)
	if err != nil {
		return err
	}
	compactor := c.table.store.Compactor
	compactor.mu.Lock()
	defer compactor.mu.Unlock()
	c.spaceBytes = min(c.spaceBytes, bytes)
	return nil
}

// stepBytes returns the size of a step. Steps should be large enough to keep all workers busy and to merge overlapping
// inputs at once. If that takes more than a quarter of the free space, they are smaller, at the cost of first
// splitting the inputs that span many others. The rest is for flushes and other compactions meanwhile.
func (c *compaction) stepBytes(inputs []*sstable.Table) (int64, error) {
	s, all := c.table.store, compact.Bytes(inputs)
	shard := cmp.Or(c.options.ShardBytes, s.opts.ShardBytes, diskbudget.ShardMax)
	if all <= 2*shard {
		return all, nil
	}
	u, err := s.opts.FS.DiskUsage(c.dir)
	if err != nil {
		return 0, err
	}
	free := int64(min(u.Free, freeBytesMax)) - s.Compactor.pendingBytesIn(dataDirOf(c.dir), c)
	least, unsplit := compact.StepBytes(inputs)
	wanted := max(unsplit, shard*int64(s.Compactor.workers()))
	return min(all, max(min(wanted, free/4), least, 2*shard)), nil
}

// volume returns the budget of the volume to which the compaction writes, and the space that the steps of other
// compactions have set aside there.
func (c *compaction) volume() (v *VolumeSpace, othersBytes int64, _ error) {
	s := c.table.store
	volumes, err := s.measureSpace(s.spaceNeeds())
	if err != nil {
		return nil, 0, err
	}

	v = &volumes[slices.IndexFunc(volumes, func(v VolumeSpace) bool { return v.has(dataDirOf(c.dir)) })]
	for _, dir := range v.Dirs {
		othersBytes += s.Compactor.pendingBytesIn(path.Clean(dir), c)
	}
	return v, othersBytes, nil
}

// checkSpace returns an error if a step with these inputs, and an output of up to that size, may not fit on the disk.
func (c *compaction) checkSpace(inputs []*sstable.Table, outputBytes int64) error {
	v, othersBytes, err := c.volume()
	if err != nil {
		return err
	}

	if err := c.checkPins(inputs, v, othersBytes); err != nil {
		return err
	}

	// A small step ends before the writes need much, so it leaves no more than its own size.
	needed := outputBytes + max(0, othersBytes-v.temporaryBytes) + min(c.bytesToLeave(v.Headroom), outputBytes)
	if needed > v.FreeBytes {
		return fmt.Errorf("store: compact %s: not enough disk space: %d SSTables of %s need up to %s, including other "+
			"compactions and flushes, and %s are free in %s; %s", c.def.QualifiedName(), len(c.files),
			bytesize.Format(c.bytes), bytesize.Format(needed), bytesize.Format(v.FreeBytes), c.dir, spaceRemedy)
	}
	return nil
}

// bytesToLeave returns the part of the headroom that a step leaves to the writes that arrive meanwhile.
func (c *compaction) bytesToLeave(h Headroom) int64 {
	s := c.table.store
	freesSpace := c.kind != kindMerge
	switch {
	case s.Failure() != nil:
		return 0 // even the flushes may be waiting for this step
	case freesSpace && s.admission.isFull():
		return h.FlushBytes
	}
	return h.Bytes() - h.CompactionBytes
}

// checkPins returns an error if the output of pinned inputs does not fit outside the headroom. Those inputs stay on the
// disk, so unlike other output it is not temporary. Healing is exempt, because reads may depend on it.
func (c *compaction) checkPins(inputs []*sstable.Table, v *VolumeSpace, othersBytes int64) error {
	spare := max(0, v.SpareBytes()-othersBytes)
	if c.kind.salvages() || c.kind == kindRefetchTrim || compact.Bytes(inputs) <= spare {
		return nil
	}

	var output int64
	for _, f := range inputs {
		if f.IsPinned() {
			output += f.Bytes()
		}
	}
	if output <= spare {
		return nil
	}
	return fmt.Errorf("store: compact %s: not enough disk space: a snapshot, backup or stream keeps the inputs on the "+
		"disk, so their output would add up to %s; %s are free in %s, and the headroom is %s; %s",
		c.def.QualifiedName(), bytesize.Format(output), bytesize.Format(v.FreeBytes), c.dir,
		bytesize.Format(v.Headroom.Bytes()), spaceRemedy)
}

// heldBySenders returns the SSTables that backups and streams are sending, unless the node has space for a second copy
// of them. The strategy leaves those alone until they have been sent. Its output would otherwise take the space that a
// base backup needs to keep its SSTables, and the backup would have to start again with that output.
func (t *table) heldBySenders() (held []sstable.Descriptor) {
	v := t.acquireVersion()
	if v == nil {
		return nil
	}
	defer v.release()

	var bytes int64
	for _, f := range v.files {
		if f.IsBeingSent() {
			held = append(held, f.Descriptor())
			bytes += f.Bytes()
		}
	}

	if bytes <= t.store.admission.current.Load().best.SpareBytes() {
		return nil
	}
	return held
}

// warnOfSpace logs a warning the first time that a table's compaction is postponed for lack of disk space. Only
// run calls it.
func (t *table) warnOfSpace(kind compactionKind, err error) {
	if err != nil && !t.waitsForSpace {
		t.store.opts.Log.Warn("compaction postponed: not enough disk space", "error", err)
	}

	// A step of reclaiming may fit while the strategy's task still waits.
	if err != nil || kind != kindReclaim {
		t.waitsForSpace = err != nil
	}
}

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
		for ctx.Err() == nil && s.health.allowsCompaction() && c.hasWorkerFor(0) {
			one := c.next(&order)
			if one == nil {
				break
			}
			running.Go(func() {
				err := one.run(ctx)
				switch {
				case errors.Is(err, ErrStopped): // stopped by an operator: do not restart it at once
				case err == nil || errors.Is(err, context.Canceled):
					c.wake() // a worker is free, and there may be more to do
				default:
					s.opts.Log.Error("compaction failed", "table", one.def.QualifiedName(), "error", err)
				}
			})
		}

		c.reclaimer.noteRunning()
		backlog := max(c.backlog(), c.reclaimer.urgency())
		s.opts.Listener.CompactionBacklog(backlog)
		s.opts.Scheduler.SetBacklog(elastic.Compaction, backlog)
	}
}

// turns is whose turn it is to get a worker.
type turns struct {
	table   int  // the index of the table whose strategy is asked first
	reclaim bool // reclaiming comes before the strategies
}

// next registers a background compaction, or returns nil if none is needed. The strategies and reclaiming take turns,
// because under load either could keep all workers busy.
func (c *Compactor) next(order *turns) (one *compaction) {
	order.reclaim = order.reclaim || c.reclaimer.lacksWorker()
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
