package store

import (
	"slices"
	"sync/atomic"

	"helenus/store/compact"
	"helenus/store/garbage"
)

// reclaimer keeps the garbage of each table and each volume within its budget. Compactor.run asks it for compactions,
// as it does the strategies. See store/garbage/doc.go.
type reclaimer struct {
	store *Store
	// overBudget has the volumes that were over their budget at the last survey.
	overBudget atomic.Pointer[[]Volume]
	// isRunning is set while steps run for garbage that is over a budget, including the moment between two of them.
	isRunning atomic.Bool
}

// survey finds the volumes that are over their budget.
func (r *reclaimer) survey() {
	var volumes []Volume
	if slices.ContainsFunc(r.store.sortedTables(), func(t *table) bool { return t.garbage.HasAny() }) {
		volumes, _ = r.store.Volumes() // writes and compactions report the error
	}

	// While work waits for space, all garbage is too much. Half of the unneeded space is not enough for every stream.
	hasDemand := r.store.missingBytes() > 0
	volumes = slices.DeleteFunc(volumes, func(v Volume) bool {
		return v.GarbageBytes == 0 || (!hasDemand && !v.OverBudget())
	})
	r.overBudget.Store(&volumes)
}

func (r *reclaimer) volumesOverBudget() []Volume {
	if volumes := r.overBudget.Load(); volumes != nil {
		return *volumes
	}
	return nil
}

// isOverBudget reports whether the volume of a data directory is over its budget.
func (r *reclaimer) isOverBudget(dataDir string) bool {
	return slices.ContainsFunc(r.volumesOverBudget(), func(v Volume) bool { return v.has(dataDir) })
}

// next registers the step that frees most per byte written among all tables, or returns nil if there is none.
func (r *reclaimer) next() *compaction {
	for _, t := range r.rankTables() {
		c, err := t.chooseCompaction(kindReclaim, r.picker(t))
		if err != nil {
			r.store.opts.Log.Error("compaction failed", "table", t.def.Load().QualifiedName(), "error", err)
		}
		if c != nil {
			return c
		}
	}
	return nil
}

// lacksWorker reports whether a volume is over its budget while only other compactions run. A step is much shorter than
// a strategy's merge, so taking turns alone would leave reclaiming a small part of the workers' time.
func (r *reclaimer) lacksWorker() bool {
	if len(r.volumesOverBudget()) == 0 {
		return false
	}

	c := r.store.Compactor
	c.mu.Lock()
	defer c.mu.Unlock()
	reclaims := func(one *compaction) bool { return one.kind == kindReclaim }
	return len(c.running) > 0 && !slices.ContainsFunc(c.running, reclaims)
}

// rankTables returns the tables that may have a step, the one with the best step first.
func (r *reclaimer) rankTables() []*table {
	tables := slices.DeleteFunc(slices.Clone(r.store.sortedTables()), func(t *table) bool {
		return t.backgroundOff.Load() || !t.garbage.HasAny()
	})
	if len(tables) < 2 {
		return tables
	}

	gains := map[*table]*compact.Gain{}
	for _, t := range tables {
		pick := r.picker(t)
		t.preview(func(infos []compact.Info, s compact.State, o compact.Options) {
			if task := pick(infos, s, o); task != nil {
				gains[t] = &task.Gain
			}
		})
	}

	tables = slices.DeleteFunc(tables, func(t *table) bool { return gains[t] == nil })
	slices.SortStableFunc(tables, func(a, b *table) int { return gains[a].Compare(*gains[b]) })
	return tables
}

// attemptsMax limits how many steps of a table are tried in turn if they do not fit. Each takes a pass over all its
// SSTables.
const attemptsMax = 64

// picker returns a picker for the steps of a table. It records the table's obstacle.
func (r *reclaimer) picker(t *table) picker {
	var all garbage.Footprint
	for _, f := range t.footprints() {
		all.Add(f)
	}
	isOverBudget := all.ExceedsTableBudget() || t.store.opts.EagerReclaiming
	space := t.store.recentVolume()

	attempts := 0
	return func(infos []compact.Info, s compact.State, o compact.Options) *compact.Task {
		attempts++
		if attempts > 1 && t.waitsForSpace { // the earlier steps could not start
			defer t.garbage.SetObstacle(compact.NoSpaceToReclaim)
		}
		if attempts > attemptsMax {
			return nil
		}

		s.FreeBytes = space.FreeBytes
		s.DiskFull = space.State.IsFull()
		t.garbage.Annotate(infos, &s)
		for i := range infos {
			infos[i].OverBudget = isOverBudget || r.isOverBudget(dataDirOf(infos[i].Dir))
		}

		task, obstacle := compact.PickReclaim(infos, s, o)
		t.garbage.SetObstacle(obstacle)
		return task
	}
}

// reportReclaim compares what a task of reclaiming has freed with what it was expected to.
func (c *compaction) reportReclaim() {
	t, s := c.table, c.table.store
	freed := max(0, c.bytes-c.written)
	s.stats.Reclaims.Add(1)
	s.stats.ReclaimedBytes.Add(uint64(freed))

	tableBytes := c.bytes
	if v := t.version.Load(); v != nil {
		tableBytes = v.fileBytes()
	}
	t.garbage.NoteReclaimed(garbage.Reclaimed{
		IsMerge:       c.task.Garbage == compact.KeepGarbage,
		InputBytes:    c.bytes,
		TableBytes:    tableBytes,
		FreedBytes:    freed,
		ExpectedBytes: c.task.Gain.Freed,
	})
}

// noteRunning updates isRunning. It is called when all compactions that can start have started.
func (r *reclaimer) noteRunning() {
	c := r.store.Compactor
	c.mu.Lock()
	defer c.mu.Unlock()
	isForBudget := func(one *compaction) bool { return one.task.OverBudget }
	r.isRunning.Store(slices.ContainsFunc(c.running, isForBudget))
}

// urgency returns the backlog that reclaiming counts as, from 0 to backlogMax. The higher it is, the less compactions
// give way to clients.
func (r *reclaimer) urgency() (backlog int) {
	if !r.isRunning.Load() {
		return 0
	}
	for _, v := range r.volumesOverBudget() {
		backlog = max(backlog, v.Urgency(v.GarbageBytes, backlogMax))
	}
	return backlog
}
