package store

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync/atomic"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/diskbudget"
	"helenus/internal/elastic"
	"helenus/internal/token"
	"helenus/store/compact"
	"helenus/store/row"
	"helenus/store/sstable"
)

// shardStretchMax limits by how much a shard may exceed its size if an estimate of garbage is too high.
const shardStretchMax = 4

// compaction is a compaction in progress.
type compaction struct {
	table       *table
	kind        compactionKind
	id          [16]byte // a version 1 UUID
	def         *schema.Table
	task        *compact.Task
	state       compact.State
	gcBefore    token.Times // the tombstone purge horizon; see Cluster.GCBefore
	options     compact.Options
	files       []*sstable.Table // the inputs that were chosen; they may have been released
	bytes       int64            // total size of the inputs
	mergedBytes int64            // the same without the expired ones, which are not read
	spaceBytes  int64            // the disk space that is set aside for each step; see reserveSpace
	written     int64            // total size of the outputs of the steps so far
	borrowed    int              // idle workers that the current step uses besides its own; guarded by Compactor.mu

	// These belong to one kind each. Whoever has chosen the compaction sets them before it runs.
	keepRanges []token.Range   // if the kind trims: partitions outside these ranges are dropped
	keepRow    compact.KeepRow // for kindRemoveRows
	purgeKeys  [][]byte        // for kindMajor; see Selection.PurgeKeys
	scrub      scrubOptions    // if the kind salvages

	dir      string // where the outputs are written
	ended    chan struct{}
	progress struct{ done, total atomic.Int64 }
	// temporaryBytes estimates the output of the current step by the share of its inputs that it has read.
	temporaryBytes atomic.Int64

	// held are the inputs that have not been replaced yet, and the outputs so far. The compaction has a reference on
	// each, and no other compaction may take them. It is guarded by t.mu.
	held      []*sstable.Table
	cancelled bool               // guarded by t.mu
	stopped   bool               // an operator cancelled this compaction; guarded by t.mu
	cancel    context.CancelFunc // guarded by t.mu; nil until it runs
}

// scrubOptions say what becomes of the partitions that a compaction does not copy from a corrupt SSTable.
type scrubOptions struct {
	// onLost is called for each partition that cannot be read; see compact.Scrub.
	onLost func(key []byte, err error) error
	// skipped are the ranges whose partitions are dropped even if they are readable.
	skipped []token.Range
	// beforeCommit, if not nil, is called when the outputs are complete. An error aborts the step.
	beforeCommit func() error
}

// cancelLocked cancels the compaction, even if it has not started running yet. The caller holds t.mu.
func (c *compaction) cancelLocked() {
	c.cancelled = true
	if c.cancel != nil {
		c.cancel()
	}
}

// picker chooses the SSTables of the next compaction. It returns nil if there is nothing to do.
type picker func([]compact.Info, compact.State, compact.Options) *compact.Task

// compact pauses the table's other compactions, runs the one compaction that pick chooses, and waits for it to finish.
// It reports whether pick found anything to compact.
func (t *table) compact(ctx context.Context, kind compactionKind, pick picker) (did bool, err error) {
	release, err := t.pauseCompactions(ctx, false)
	if err != nil {
		return false, err
	}
	defer release()
	c, err := t.chooseCompaction(kind, pick)
	if c == nil || err != nil {
		return false, err
	}
	return true, c.run(ctx)
}

// pauseCompactions keeps other compactions of the table from running until the returned function is called. It cancels
// running background compactions and waits for them to exit. If the argument all is true, it does the same for
// compactions that an operator requested.
func (t *table) pauseCompactions(ctx context.Context, all bool) (release func(), err error) {
	t.mu.Lock()
	t.pausers++
	t.pauseCount++
	if all {
		t.exclusivePausers++
	}
	for _, c := range t.running {
		if all || !c.kind.isRequested() {
			c.cancelLocked()
		}
	}
	t.mu.Unlock()

	err = t.compactionMutex.LockContext(ctx)
	t.mu.Lock()
	if all {
		t.exclusivePausers--
	}
	running := slices.Clone(t.running)
	t.mu.Unlock()

	leave := func() {
		t.mu.Lock()
		t.pausers--
		t.mu.Unlock()
		t.store.Compactor.wake()
	}
	if err != nil {
		leave()
		return nil, err
	}

	// A cancelled compaction may be past its last check and still commit. Returning before it has ended would let it
	// replace SSTables that the caller is about to compact or remove.
	for _, c := range running {
		<-c.ended
	}
	return func() { t.compactionMutex.Unlock(); leave() }, nil
}

// pauseAllCompactions is like pauseCompactions, but always cancels the compactions that an operator requested too, and
// cannot be cancelled itself. Truncate, drop and Close use it.
func (t *table) pauseAllCompactions() (allow func()) {
	allow, _ = t.pauseCompactions(context.Background(), true)
	return allow
}

// chooseCompaction calls pick to choose a compaction and registers it as running. It returns nil if there is nothing to
// do.
//
// For a kind that is requested, the caller has paused the other compactions, and a lack of disk space is an error.
// Otherwise the caller must be Compactor.run. If a task then lacks disk space or a free worker, it is skipped, and pick
// is asked for another.
func (t *table) chooseCompaction(kind compactionKind, pick picker) (*compaction, error) {
	requested := kind.isRequested()
	claim := t.beginClaim()

	// The purge horizon is read before the version. It advances when a transfer or a repair has added old rows, so an
	// earlier version could lack rows that the newly purgeable tombstones shadow. An SSTable of those tombstones would
	// then be dropped as fully expired, and the rows would come back.
	def := t.def.Load()
	gcBefore := t.gcBefore(def)
	v := t.acquireVersion()
	if v == nil {
		return nil, nil
	}
	// Release the version before the compaction runs. It pins memtables, and writers may be waiting for their memory.
	defer v.release()

	// This is checked after the version is acquired, because a flush sets it before it publishes its SSTables.
	if !requested && t.undiscardedLog.Load() != nil {
		return nil, nil
	}

	// The purge horizon is read again after the version is acquired. A load suspends purging before it adds SSTables,
	// so the version may have loaded tombstones that the earlier horizon would purge before their rows have arrived.
	gcBefore = gcBefore.Min(t.gcBefore(def))

	options, err := t.compactionOptions(def)
	if err != nil || (claim.isPaused && !requested) {
		return nil, err
	}
	c := t.newCompaction(kind, def)
	c.state = t.compactionState(v)
	c.gcBefore = gcBefore
	c.options = options

	infos := v.compactionInfos(c.gcBefore, claim.busy)
	for first := true; ; first = false {
		task := pick(infos, c.state, c.options)
		if task == nil {
			return nil, nil
		}

		c.setTask(task, v.files)
		err := c.reserveSpace()
		if requested && err != nil {
			return nil, err
		}
		if !requested && first {
			t.warnOfSpace(kind, err)
		}

		hasSpace := err == nil
		mayStart := hasSpace && (requested || t.store.Compactor.hasWorkerFor(c.bytes))
		if mayStart {
			break
		}

		// Pick again, because a smaller task may fit.
		markBusy(infos, c.skipped(err))
	}

	if err := c.checkChoice(v.files); err != nil {
		t.health.stopPurging()
		return nil, err
	}
	if !claim.take(c) {
		return nil, nil
	}
	return c, nil
}

// compactionInfos describes the version's SSTables to the compaction strategy. SSTables that are set apart are reported
// as busy, so that the strategy does not choose them.
func (v *version) compactionInfos(gcBefore token.Times, busy map[*sstable.Table]*compaction) []compact.Info {
	out := make([]compact.Info, 0, len(v.files))
	for _, f := range v.files {
		info := compact.InfoOf(f, gcBefore)
		info.Busy = busy[f] != nil || v.table.health.isSetApart(f)
		if v.table.def.Load().View != nil { // its cells are purged by their expiry; see row.Purger
			info.MinTTL = 0
		}
		out = append(out, info)
	}
	return out
}

// markBusy marks SSTables, so that the next task does not choose them.
func markBusy(infos []compact.Info, taken []sstable.Descriptor) {
	for i := range infos {
		infos[i].Busy = infos[i].Busy || slices.Contains(taken, infos[i].ID)
	}
}

// outputDefinition returns the definition with which the outputs of a compaction are written. It includes dropped
// columns if an input has cells for them.
func outputDefinition(def *schema.Table, inputs []*sstable.Table) *schema.Table {
	if slices.ContainsFunc(inputs, func(f *sstable.Table) bool { return f.HoldsDropped(def) }) {
		return def.WithDropped()
	}
	return def
}

// run executes a registered compaction and unregisters it.
func (c *compaction) run(ctx context.Context) error {
	defer c.unregister()
	t, s := c.table, c.table.store
	if c.task.Move {
		return c.files[0].SetLevel(c.task.Level)
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t.mu.Lock()
	c.cancel = cancel
	if c.cancelled {
		cancel()
	}
	t.mu.Unlock()

	if err := t.snapshotBeforeCompaction(); err != nil {
		return err
	}

	started := s.opts.Now()
	if err := c.runSteps(ctx); err != nil {
		s.stats.AbortedCompactions.Add(1)
		t.mu.Lock()
		stopped := c.stopped
		t.mu.Unlock()
		switch {
		case errors.Is(err, sstable.ErrInDoubt):
			t.refuseInDoubt(err)
		case isRefused(err) && !c.kind.removesUnowned():
			t.health.stopPurging()
		case stopped && errors.Is(err, context.Canceled):
			return ErrStopped
		}
		return err
	}

	reason := cmp.Or(c.task.Reason, c.kind.String())
	s.opts.Log.Info("compacted", "table", c.def.QualifiedName(), "reason", reason, "files", len(c.files),
		"input_bytes", c.bytes, "output_bytes", c.written, "took", s.opts.Now().Sub(started),
		"tombstones_kept", c.tombstonesKept())
	if c.kind.salvages() {
		s.health.opts.Listener.HealthChanged() // a corrupt SSTable is gone
	}
	if c.kind == kindRebuild {
		t.noteRebuilt()
	}
	if c.kind == kindReclaim {
		c.reportReclaim()
	}
	if !c.kind.trims() {
		c.reportResult(c.written)
	}
	return nil
}

// runSteps replaces the inputs range by range; see compact.NextStep. After an error, the completed steps remain.
func (c *compaction) runSteps(ctx context.Context) error {
	def := outputDefinition(c.def, c.files)
	rest := filesNamed(c.files, c.task.Inputs)
	c.progress.total.Store(dataBytesOf(rest))
	for first := true; first || len(rest) > 0; first = false {
		if !first {
			if err := c.shrinkSteps(rest); err != nil {
				return err
			}
		}

		inputs, splitAt := compact.NextStep(rest, c.spaceBytes)
		job := c.job(def, inputs)
		if first {
			job.TxnID = c.id
			job.Expired = filesNamed(c.files, c.task.Expired)
		} else {
			if err := c.checkNextStep(inputs); err != nil {
				return err
			}
			job.TxnID = c.table.newTxnID()
		}

		if splitAt != nil {
			job.Borders = splitAt
			job.MaxBytes = 0
			job.Level = slices.MinFunc(inputs, byLevel).Level()
			job.LevelOf = nil
		}

		outputs, err := c.runStep(ctx, job)
		if err != nil {
			return err
		}
		rest = withoutFiles(rest, inputs)
		if splitAt != nil {
			rest = append(rest, outputs...)
			c.progress.total.Add(dataBytesOf(outputs))
		} else {
			c.written += compact.Bytes(outputs)
		}
	}
	return nil
}

func byLevel(a, b *sstable.Table) int { return cmp.Compare(a.Level(), b.Level()) }

// runStep runs one job, puts its outputs in the place of its inputs, and releases the inputs. Writing the manifest
// commits the step. Before that, an error or a crash leaves the table as it was; afterwards nothing may fail.
func (c *compaction) runStep(ctx context.Context, job *compact.Job) (outputs []*sstable.Table, err error) {
	t, s := c.table, c.table.store
	defer c.temporaryBytes.Store(0)

	// Only this goroutine changes c.held, so it may read it without t.mu.
	old := slices.Concat(job.Inputs, job.Expired)
	assert.That(len(withoutFiles(old, c.held)) == 0, "store: a compaction step has an input that it does not hold")

	// The outputs are opened and checked before the commit. One that turned out to be unreadable or incomplete
	// afterwards would be the only copy of its rows.
	job.Open = func(written []sstable.Descriptor) (err error) {
		outputs, err = t.openOutputs(c.dir, written, s.opts.Now())
		if err != nil || !c.kind.trims() {
			return err
		}
		return c.checkCleanup(job, outputs)
	}
	job.Decide = func() error { return c.commit(old, outputs) }
	job.Workers = func() int { return 1 + s.Compactor.borrow(c, len(job.Borders)) }
	defer s.Compactor.borrow(c, 0)

	// The job drops what these SSTables shadow. It reads them throughout, even if another compaction replaces them.
	if job.Garbage != compact.KeepGarbage {
		others, err := t.acquireFiles(t.shadowing(job.Inputs))
		if err != nil {
			return nil, err
		}
		defer t.releaseFiles(others)
		job.Others = sstable.NewRuns(others)
	}

	result, err := c.rewrite(ctx, job)
	if err != nil {
		t.releaseFiles(outputs)
		return nil, err
	}

	// The index entries come before the outputs are published, or index reads would have to do without them.
	t.indexes.BuildFor(ctx, outputs, job.Workers())

	// The outputs are held before they are published. Otherwise another compaction could take one that a later step of
	// this compaction needs as an input.
	t.mu.Lock()
	c.held = append(c.held, outputs...)
	t.mu.Unlock()
	liftsDeletions := c.publish(old, result, outputs)

	// A backup and a changefeed know only the commit log, which does not show a purge that changes what reads see.
	if liftsDeletions || c.purgesForOperator(old) {
		s.opts.Listener.Ingested(c.def)
	}
	if len(c.purgeKeys) > 0 {
		s.opts.Listener.Unlogged(c.def, nil)
	}

	// The inputs stay busy until they have left the version, or another compaction could claim them once more. They
	// are released now and not at the end, because the next step counts on their space.
	t.mu.Lock()
	c.held = withoutFiles(c.held, old)
	t.mu.Unlock()
	t.releaseFiles(old)
	return outputs, nil
}

// rewrite writes and commits the outputs of a step.
func (c *compaction) rewrite(ctx context.Context, job *compact.Job) (result *compact.Result, err error) {
	switch {
	case c.kind.trims():
		// A node that owns nothing has an empty list. With none at all, every partition would go by mistake.
		assert.That(c.keepRanges != nil, "store: a compaction trims without ranges to keep")
		job.Scheduler.Run(elastic.Compaction, func() { result, err = compact.Trim(ctx, job, c.keepRanges) })
		return result, err
	case c.kind.salvages():
		assert.That(c.scrub.onLost != nil, "store: a scrub would drop partitions without reporting them")
		return compact.Scrub(ctx, job, c.scrub.skipped, c.scrub.onLost)
	default:
		return compact.Run(ctx, job)
	}
}

// commit is the deciding step of a transaction that replaces old with outputs.
func (c *compaction) commit(old, outputs []*sstable.Table) error {
	t := c.table

	// Whatever removes SSTables pauses the compactions first. Otherwise the outputs would bring those rows back.
	v := t.version.Load()
	assert.That(v != nil && len(withoutFiles(old, v.files)) == 0, "store: an input of a compaction has left its table")

	// The SSTables of a transaction in doubt may return at the next start, with rows whose tombstones this step has
	// purged.
	if err := t.health.checkNotInDoubt(); err != nil {
		return err
	}

	// A scrub records what it drops first. After a crash in between, the node would serve those ranges as complete.
	if c.scrub.beforeCommit != nil {
		if err := c.scrub.beforeCommit(); err != nil {
			return err
		}
	}
	return t.manifest.replace(outputs, old)
}

// shadowing returns a filter for the other SSTables that may shadow data in the inputs. It leaves out SSTables that are
// set apart. Their data may yet be discarded, and what it shadows in the inputs would then be lost with it.
func (t *table) shadowing(inputs []*sstable.Table) fileFilter {
	return func(f *sstable.Table) bool {
		return !slices.Contains(inputs, f) && !t.health.isSetApart(f) && compact.MayShadow(f, inputs)
	}
}

// job returns the job of a step that merges the given inputs.
func (c *compaction) job(def *schema.Table, inputs []*sstable.Table) *compact.Job {
	t, s := c.table, c.table.store
	done := c.progress.done.Load()
	written := c.written
	inputBytes := float64(compact.Bytes(inputs))
	job := &compact.Job{
		PieceBytes:       t.store.PieceBytes(),
		FS:               s.opts.FS,
		Dir:              c.dir,
		Table:            def,
		Partitioner:      s.opts.Partitioner,
		Inputs:           inputs,
		Outside:          t.outside,
		Now:              c.state.Now,
		GCBefore:         c.gcBefore,
		PurgeKeys:        c.purgeKeys,
		Garbage:          c.task.Garbage,
		Keep:             c.keepRow,
		RowHorizon:       s.opts.Cluster.RowHorizon(def),
		OnlyRepaired:     c.options.OnlyRepaired,
		NewID:            t.newID,
		Level:            c.task.Level,
		MaxBytes:         c.task.MaxBytes,
		Borders:          c.task.Borders,
		HostID:           s.opts.HostID,
		ColumnIndexBytes: s.columnIndexBytes(),
		Throttle:         s.opts.CompactionThrottle,
		Appended:         s.opts.Listener.PartitionWritten,
		Limits:           s.opts.limits,
		Scheduler:        s.opts.Scheduler,
		Progress: func(n, total int64) {
			c.progress.done.Store(done + n)
			c.temporaryBytes.Store(int64(inputBytes * float64(n) / float64(max(total, 1))))
		},

		MemtableMinTimestamp: c.state.MemtableMinTimestamp,
		Refusals:             s.opts.Refusals,
	}
	if c.task.OverBudget {
		job.Throttle = s.opts.ReclaimThrottle
	}
	if c.task.LevelOf != nil {
		job.LevelOf = func(n int64) int32 { return c.task.LevelOf(written + n) }
	}
	if limit := c.options.ShardBytes; limit > 0 && compact.Bytes(inputs) > limit && !c.kind.salvages() {
		// Shards are cut by the size of the inputs. If the inputs hold much garbage, the shards would come out small.
		if gain := c.task.Gain; gain.Freed > 0 {
			limit = int64(float64(limit) * min(1+float64(gain.Freed)/float64(gain.Written+1), shardStretchMax))
		}
		job.Borders = compact.JoinBorders(job.Borders, compact.Borders(inputs, limit))
	}
	return job
}

func dataBytesOf(files []*sstable.Table) (n int64) {
	for _, f := range files {
		n += f.DataBytes()
	}
	return n
}

// withoutFiles returns a new slice with the SSTables of files that are not in some.
func withoutFiles(files, some []*sstable.Table) []*sstable.Table {
	return slices.DeleteFunc(slices.Clone(files), func(f *sstable.Table) bool { return slices.Contains(some, f) })
}

// newID returns an unused id for a new SSTable. It skips the ids of SSTables that an operator has copied into the
// table's directories for Refresh.
func (t *table) newID() sstable.ID {
	for {
		if id := t.idOf(t.directory.sequence.Add(1)); !t.isTaken(id) {
			return id
		}
	}
}

func (t *table) isTaken(id sstable.ID) bool {
	for _, dir := range t.dirs {
		for _, version := range [...]sstable.Version{sstable.NB, sstable.OA} {
			d := sstable.Descriptor{Version: version, ID: id}
			if _, err := t.store.opts.FS.Stat(dir + "/" + d.File(sstable.Data)); err == nil {
				return true
			}
		}
	}
	return false
}

func (o *Options) compactionOptions(def *schema.Table) (compact.Options, error) {
	parsed, err := compact.ParseOptions(def.Options.Compaction)
	if parsed.Strategy != compact.UnifiedStrategy { // which has its own options for that
		parsed.ShardBytes = cmp.Or(o.ShardBytes, diskbudget.ShardMax)
		parsed.PartBytes = parsed.ShardBytes / 512
	}
	if o.TableBytes > 0 {
		parsed.TableBytes = o.TableBytes
		parsed.Unified.TargetBytes = float64(o.TableBytes)
	}
	return parsed, err
}

// compactionOptions returns the table's options, as changed by its size, Compactor.SetThresholds and OverrideDisabled.
func (t *table) compactionOptions(def *schema.Table) (compact.Options, error) {
	o, err := t.store.opts.compactionOptions(def)
	// The other strategies have options for the size of an SSTable.
	scales := o.Strategy == compact.SizeTiered || o.Strategy == compact.TimeWindow
	if v := t.version.Load(); scales && v != nil {
		o.ShardBytes = cmp.Or(t.store.opts.ShardBytes, diskbudget.Shard(compact.Bytes(v.files)))
	}
	// Index reads can cause many small flushes. If all SSTables below min_sstable_size were one tier, every few of
	// those flushes would rewrite that many bytes.
	if flushBytes := math.Float64frombits(t.flushBytes.Load()); len(def.Indexes) > 0 && flushBytes > 0 {
		o.MinTableBytes = min(o.MinTableBytes, int64(usualInputs*flushBytes))
	}
	if set := t.thresholds.Load(); set != nil && maps.Equal(set.overrides, def.Options.Compaction) {
		o.MinThreshold, o.MaxThreshold = set.least, set.most
	}
	if overridden := t.enabledDespite.Load(); overridden != nil && maps.Equal(*overridden, def.Options.Compaction) {
		o.Enabled = true
	}
	return o, err
}

// gcBefore returns the table's purge horizon: for each token, the time in Unix seconds before which tombstones may be
// purged. It does not advance beyond the horizon of the oldest PurgeHold.
func (t *table) gcBefore(def *schema.Table) token.Times {
	// Compute the current horizon before looking at t.purgeHolds. A hold that is taken after the look then records a
	// horizon that is at least as recent as the one returned here.
	now := t.store.opts.gcBefore(def)
	held := now
	t.mu.Lock()
	if len(t.purgeHolds) > 0 {
		held = t.purgeHolds[0].gcBefore
	}
	t.mu.Unlock()
	// The horizon can also go back, for example when gc_grace_seconds is raised. The held one alone would then purge
	// tombstones that the table must keep.
	return t.health.limitPurging(held.Min(now))
}

func (o *Options) gcBefore(def *schema.Table) token.Times {
	return o.Cluster.GCBefore(def, o.Now().Unix())
}

// compactionState collects what the compaction strategy needs to know besides the SSTables.
func (t *table) compactionState(v *version) compact.State {
	now := t.store.opts.Now().Unix()
	// An SSTable that holds only purgeable tombstones may still shadow older rows in a memtable. Dropping it without
	// this bound would resurrect them.
	least := int64(compact.NoMemtable)
	for _, g := range v.memtables() {
		least = min(least, g.memtable.Stats().MinTimestamp)
	}
	t.mu.Lock()
	rounds := t.rounds
	t.mu.Unlock()
	out := compact.State{Rounds: rounds, Now: now, MemtableMinTimestamp: least,
		Compare: t.store.opts.Partitioner.CompareTie, FlushBytes: math.Float64frombits(t.flushBytes.Load())}
	out.Owned = func() []token.Range { return t.store.opts.Cluster.Owned(t.def.Load()) }
	return out
}

// publish puts the outputs in place of the inputs, and reports whether it has called Listener.Ingesting.
func (c *compaction) publish(old []*sstable.Table, result *compact.Result, fresh []*sstable.Table) (announced bool) {
	t := c.table
	t.filesMutex.Lock()
	defer t.filesMutex.Unlock()
	for _, f := range fresh {
		// The table may have been altered since the output was opened. The output must replace the inputs even if it
		// does not match the new definition, because the transaction is already committed. Reads pass their own
		// definition to the SSTable and report a mismatch themselves.
		if err := f.SetSchema(t.def.Load()); err != nil {
			t.store.opts.Log.Error("compaction output does not match the schema", "file", f.Path(), "error", err)
		}
		t.indexes.Open(f)
	}
	if announced = c.liftsDeletions(old, fresh); announced {
		t.store.opts.Listener.Ingesting(c.def, []token.Range{token.Whole()})
	}
	t.garbage.Inherit(garbageFiles(old), garbageFiles(fresh), c.kind == kindReclaim)
	// The outputs replace all inputs in one version. A version with only some of the inputs could show a row without
	// the tombstone that this step has purged.
	t.replaceVersion(func(v *version) *version {
		return &version{active: v.active, flushing: v.flushing, files: append(withoutFiles(v.files, old), fresh...)}
	})
	if !t.health.currentLoss().ServesAll() {
		t.publishLoss() // the loss of an input has ended with it, unless the step has recorded it for the table
	}
	t.retire(old, result.Retire())
	c.temporaryBytes.Store(0) // the inputs count as free from now on
	return announced
}

// mayPurge reports whether an input may have tombstones that the compaction purges.
func (c *compaction) mayPurge(f *sstable.Table) bool {
	return mayHavePurgeable(f, c.gcBefore.MostBetween(f.FirstKey().Prefix, f.LastKey().Prefix), c.state.Now)
}

// mayHavePurgeable reports whether an SSTable may have a tombstone from before gcBefore. A value that has expired by
// now counts as a tombstone from the time of its write, and not of its expiry.
func mayHavePurgeable(f *sstable.Table, gcBefore, now int64) bool {
	m := f.Meta()
	return m.MinLocalTime <= now && max(0, m.MinLocalTime-int64(m.MaxTTL)) < gcBefore
}

// purgesForOperator reports whether a step may have purged tombstones for an operator, who may be about to load the
// deleted rows again with their old timestamps. The table then gets a new base backup. The earlier ones stay valid,
// because nothing could be restored otherwise until the whole table has been uploaded again.
func (c *compaction) purgesForOperator(old []*sstable.Table) bool {
	return c.kind.isRequested() && !c.kind.removesUnowned() && slices.ContainsFunc(old, c.mayPurge)
}

// liftsDeletions reports whether a step may have purged tombstones that would hide later writes: by force, or with
// timestamps in the future. A restore must not replay those, so the table needs a new base backup.
//
// All timestamps are in the future if clients count in nanoseconds. A background compaction therefore counts only if it
// removes the table's last such timestamp.
func (c *compaction) liftsDeletions(old, fresh []*sstable.Table) bool {
	const skewSeconds = 60
	isFuture := func(f *sstable.Table) bool { return f.Meta().MaxTimestamp/1e6 > c.state.Now+skewSeconds }
	mayLift := func(f *sstable.Table) bool { return isFuture(f) && c.mayPurge(f) }
	if len(c.purgeKeys) == 0 && !slices.ContainsFunc(old, mayLift) {
		return false
	}
	v := c.table.acquireVersion()
	if v == nil {
		return false
	}
	defer v.release()
	return c.kind.isRequested() || !slices.ContainsFunc(append(withoutFiles(v.files, old), fresh...), isFuture)
}

// filesNamed returns the SSTables in files whose descriptors are in ds.
func filesNamed(files []*sstable.Table, ds []sstable.Descriptor) []*sstable.Table {
	var out []*sstable.Table
	for _, f := range files {
		if slices.Contains(ds, f.Descriptor()) {
			out = append(out, f)
		}
	}
	return out
}

// memtables returns all memtables of a version, the active one last.
func (v *version) memtables() []*tableMemtable { return append(slices.Clip(v.flushing), v.active) }

// outside passes the table's current SSTables and memtables to the callback. Before a compaction purges a tombstone,
// the compaction uses them to check that the tombstone shadows no data outside the compaction's inputs.
func (t *table) outside(look func(compact.Outside)) {
	v := t.acquireVersion()
	if v == nil { // the table is closed: allow no purging
		look(compact.Outside{})
		return
	}
	defer v.release()
	look(compact.Outside{Tables: v.runs, MemtableMin: v.memtableMin})
}

func (v *version) memtableMin(k row.Key) int64 {
	least := int64(math.MaxInt64)
	// The memtables that are being flushed count too. Their rows are in none of this version's SSTables, so nothing
	// else would keep the tombstones that shadow them.
	for _, g := range v.memtables() {
		if ts, ok := g.memtable.MinTimestamp(k); ok {
			least = min(least, ts)
		}
	}
	return least
}
