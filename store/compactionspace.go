package store

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"

	"helenus/internal/bytesize"
	"helenus/internal/diskbudget"
	"helenus/store/compact"
	"helenus/store/sstable"
)

// This file describes compactions and volumes to diskbudget.Fits, and carries out its verdicts.

// reserveSpace decides how much disk space each step of the compaction may take, and returns an error if the compaction
// must not start.
func (c *compaction) reserveSpace() (err error) {
	inputs := filesNamed(c.files, c.task.Inputs)
	c.mergedBytes = compact.Bytes(inputs)
	if len(inputs) == 0 {
		return nil // dropping SSTables must work even if the volume cannot be measured
	}

	c.spaceBytes, err = c.stepBytes(inputs)
	if err != nil {
		return err
	}
	return c.checkFits(inputs, diskbudget.Task{
		Work:           c.kind.work(),
		Phase:          diskbudget.Starting,
		IsMove:         c.task.Move,
		InputBytes:     c.mergedBytes,
		StepBytes:      c.spaceBytes,
		EstimatedBytes: c.task.Gain.Written,
	})
}

// checkNextStep returns an error if a step after the first does not fit. Snapshots or streams may have kept the earlier
// inputs on the disk.
func (c *compaction) checkNextStep(inputs []*sstable.Table) error {
	bytes := compact.Bytes(inputs)
	task := diskbudget.Task{Work: c.kind.work(), Phase: diskbudget.Continuing, InputBytes: bytes, StepBytes: bytes}
	return c.checkFits(inputs, task)
}

// checkFits measures the compaction's volume and the pins of some inputs, and returns the verdict as an error.
func (c *compaction) checkFits(inputs []*sstable.Table, task diskbudget.Task) error {
	v, err := c.volume()
	if err != nil {
		return err
	}

	var pinned []*sstable.Table
	for _, f := range inputs {
		if f.IsPinned() {
			pinned = append(pinned, f)
		}
	}
	if len(pinned) > 0 {
		task.PinnedBytes = compact.Bytes(pinned)
		task.CannotAvoidPins = c.task.EmptiesLevelZero() && !slices.ContainsFunc(pinned, (*sstable.Table).IsLinked)
		v.GarbageBytes, err = c.table.store.unneededBytesIn(dataDirOf(c.dir))
		if err != nil {
			return err
		}
	}

	name := c.def.QualifiedName()
	switch verdict := diskbudget.Fits(v, task); verdict.Obstacle {
	case diskbudget.NoObstacle:
		return nil
	case diskbudget.OverBudget:
		return &pinnedError{pinned, fmt.Errorf("store: compact %s: a snapshot, backup or stream keeps the inputs "+
			"on the disk, so their output would add %s; the %s that are free in %s are left for writes; %s",
			name, bytesize.Format(verdict.NeededBytes), bytesize.Format(v.FreeBytes), c.dir, spaceRemedy)}
	case diskbudget.Pinned:
		return &pinnedError{
			pinned,
			fmt.Errorf("store: compact %s: not enough disk space: a snapshot, backup or stream keeps the inputs on "+
				"the disk, so their output would add up to %s; %s are free in %s, and the headroom is %s; %s",
				name, bytesize.Format(verdict.NeededBytes), bytesize.Format(v.FreeBytes), c.dir,
				bytesize.Format(v.Headroom.Bytes()), spaceRemedy),
		}
	case diskbudget.KeptForDeletes:
		return fmt.Errorf("store: compact %s: the disk of %s is full, and its remaining space is kept for deletes and "+
			"for reclaiming garbage; ctl doctor lists the ways to free space", name, dataDirOf(c.dir))
	default:
		return fmt.Errorf("store: compact %s: not enough disk space: %d SSTables of %s need up to %s, including other "+
			"compactions and flushes, and %s are free in %s; %s", name, len(c.files), bytesize.Format(c.bytes),
			bytesize.Format(verdict.NeededBytes), bytesize.Format(v.FreeBytes), c.dir, spaceRemedy)
	}
}

// pinnedError means that a compaction does not fit because of its pinned inputs.
type pinnedError struct {
	pinned []*sstable.Table
	error
}

// endsByItself reports whether only backups and streams have the pins. Unlike a snapshot, they need no operator.
func (e *pinnedError) endsByItself() bool {
	return !slices.ContainsFunc(e.pinned, (*sstable.Table).IsLinked)
}

// skipped returns the SSTables that the next choice leaves out, after the task has failed to start with an error that
// may be nil.
func (c *compaction) skipped(err error) (ids []sstable.Descriptor) {
	// The other inputs may still be merged with each other. Otherwise each new flush would join the pinned SSTables of
	// its tier, and wait with them.
	if e, ok := errors.AsType[*pinnedError](err); ok {
		for _, f := range e.pinned {
			ids = append(ids, f.Descriptor())
		}
		return ids
	}

	// Expired SSTables do not wait for a merge that was chosen with them, because dropping them takes no space.
	if len(c.task.Inputs) > 0 {
		return c.task.Inputs
	}
	return c.task.Expired
}

// volume measures the volume to which the compaction writes.
func (c *compaction) volume() (diskbudget.Volume, error) {
	s := c.table.store
	volumes, err := s.measureSpace(s.spaceNeeds())
	if err != nil {
		return diskbudget.Volume{}, err
	}

	own := volumes[slices.IndexFunc(volumes, func(v VolumeSpace) bool { return v.has(dataDirOf(c.dir)) })]
	v := diskbudget.Volume{Space: own.Space, State: s.diskState()}
	for _, dir := range own.Dirs {
		v.OthersBytes += s.Compactor.pendingBytesIn(path.Clean(dir), c)
	}
	return v, nil
}

// recentVolume returns the volume with most spare space as admission last measured it. It does no I/O.
func (s *Store) recentVolume() diskbudget.Volume {
	// The state comes first. Otherwise a volume from before the disk was full could be judged as full.
	state := s.diskState()
	return diskbudget.Volume{Space: s.admission.current.Load().best.Space, State: state}
}

// cancelLargeMerges cancels the compactions that began before the node was full, and that no longer fit. Their
// completed steps remain.
func (c *Compactor) cancelLargeMerges() {
	v := c.store.recentVolume()
	c.mu.Lock()
	running := slices.Clone(c.running)
	c.mu.Unlock()

	for _, one := range running {
		task := diskbudget.Task{Work: one.kind.work(), Phase: diskbudget.Running, IsMove: one.task.Move,
			InputBytes: one.mergedBytes}
		if diskbudget.Fits(v, task).Obstacle != diskbudget.NoObstacle {
			one.table.mu.Lock()
			one.cancelLocked()
			one.table.mu.Unlock()
		}
	}
}

// cancelCopiesOf cancels the table's background compactions that would not have started if some SSTables had been pinned
// already. The flush of a snapshot often starts one, whose output would take the space that is left for writes. The
// caller has references to the SSTables.
func (t *table) cancelCopiesOf(pinned []*sstable.Table) {
	t.mu.Lock()
	running := slices.Clone(t.running)
	t.mu.Unlock()

	for _, c := range running {
		work := c.kind.work()
		isBackground := work == diskbudget.Merge || work == diskbudget.Reclaim
		if !isBackground {
			continue
		}

		inputs := filesNamed(pinned, c.task.Inputs)
		task := diskbudget.Task{Work: work, Phase: diskbudget.Continuing, IsMove: c.task.Move,
			InputBytes: compact.Bytes(inputs), EstimatedBytes: c.task.Gain.Written}
		err := c.checkFits(inputs, task)
		if _, isKeptByPins := errors.AsType[*pinnedError](err); isKeptByPins {
			t.mu.Lock()
			c.cancelLocked()
			t.mu.Unlock()
		}
	}
}

// stepBytes returns the size of the steps that merge some inputs.
func (c *compaction) stepBytes(inputs []*sstable.Table) (int64, error) {
	s := c.table.store
	in := diskbudget.Inputs{Bytes: compact.Bytes(inputs)}
	shard := cmp.Or(c.options.ShardBytes, s.opts.ShardBytes, diskbudget.ShardMax)
	if c.options.Strategy == compact.Leveled { // the headroom has space only for steps of its own SSTables
		shard = min(shard, c.options.TableBytes)
	}
	if in.Bytes <= diskbudget.StepBytesMin(shard) {
		return in.Bytes, nil
	}

	u, err := s.opts.FS.DiskUsage(c.dir)
	if err != nil {
		return 0, err
	}
	free := int64(min(u.Free, freeBytesMax)) - s.Compactor.pendingBytesIn(dataDirOf(c.dir), c)
	in.LargestBytes, in.OverlapBytes = compact.StepBytes(inputs)
	return diskbudget.StepBytes(in, shard, s.Compactor.workers(), free), nil
}

// shrinkSteps adapts the remaining steps to the space that is free now. A compaction that failed instead would leave
// the inputs that it has split, and the next attempt would split them again.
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

// warnOfSpace logs a warning the first time that a table's compaction is postponed for lack of disk space. Only
// run calls it.
func (t *table) warnOfSpace(kind compactionKind, err error) {
	if e, ok := errors.AsType[*pinnedError](err); ok && e.endsByItself() {
		return
	}
	if err != nil && !t.waitsForSpace {
		t.store.opts.Log.Warn("compaction postponed: not enough disk space", "error", err)
	}

	// A step of reclaiming may fit while the strategy's task still waits.
	if err != nil || kind != kindReclaim {
		t.waitsForSpace = err != nil
	}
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
