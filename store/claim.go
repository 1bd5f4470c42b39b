package store

import (
	"slices"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/store/compact"
	"helenus/store/sstable"
)

// claim is the only way in which a compaction gets its inputs. Choosing them takes I/O, so it cannot be done with t.mu
// held. The caller therefore begins a claim, acquires a version and chooses from that, and then calls take, which
// refuses a choice that is out of date.
type claim struct {
	table *table
	// busy has the compaction of each SSTable that was being compacted when the claim began.
	busy map[*sstable.Table]*compaction
	// isPaused is set if only a requested compaction could start then.
	isPaused   bool
	pauseCount uint64 // the table's at that time
}

// beginClaim must be called before the version is acquired. Otherwise a compaction could finish in between, and its
// replaced inputs would be in the version without being busy.
func (t *table) beginClaim() claim {
	t.mu.Lock()
	defer t.mu.Unlock()
	return claim{table: t, busy: t.busyLocked(), isPaused: t.pausers > 0, pauseCount: t.pauseCount}
}

// busyLocked returns the compaction of each SSTable that is being compacted. The caller holds t.mu.
func (t *table) busyLocked() map[*sstable.Table]*compaction {
	busy := map[*sstable.Table]*compaction{}
	for _, c := range t.running {
		for _, f := range c.held {
			busy[f] = c
		}
	}
	return busy
}

// newCompaction returns a compaction that has no task yet.
func (t *table) newCompaction(kind compactionKind, def *schema.Table) *compaction {
	return &compaction{table: t, kind: kind, def: def, dir: t.pickDir(), ended: make(chan struct{})}
}

// setTask makes a task the compaction's. files must include the SSTables that it names.
func (c *compaction) setTask(task *compact.Task, files []*sstable.Table) {
	c.task = task
	c.files = filesNamed(files, slices.Concat(task.Inputs, task.Expired))
	c.bytes = compact.Bytes(c.files)
}

// take registers c as running, with a reference on each of its inputs. It returns false if compactions have been paused
// since the claim began, or if an input has been taken or replaced. The caller still holds the inputs.
func (cl claim) take(c *compaction) bool {
	t := cl.table
	t.mu.Lock()
	defer t.mu.Unlock()
	v := t.version.Load()
	if v == nil {
		return false
	}

	// A pause waits only for the compactions that it finds running. One that began now would replace SSTables under a
	// TRUNCATE or a refetch, and bring their rows back.
	if !c.kind.isRequested() && t.pauseCount != cl.pauseCount {
		return false
	}
	assert.That(c.kind.isRequested() || t.pausers == 0, "store: a background compaction began during a pause")

	// Two compactions must never share an input. One could purge a tombstone together with the row that it deletes,
	// while the other writes that row to a new SSTable.
	busy := t.busyLocked()
	isTaken := func(f *sstable.Table) bool { return busy[f] != nil || !slices.Contains(v.files, f) }
	if slices.ContainsFunc(c.files, isTaken) {
		return false
	}

	// Whoever waits to cancel all compactions has already gone through the running ones.
	c.cancelled = t.exclusivePausers > 0
	for _, f := range c.files {
		f.Ref()
	}
	c.held = slices.Clone(c.files)
	c.id = t.compactionIDs.next(t.store)
	t.running = append(t.running, c)
	t.rounds.Count(c.task)
	t.store.Compactor.register(c)
	return true
}

// unregister undoes claim.take and wakes the goroutines that wait for the compaction.
func (c *compaction) unregister() {
	t := c.table
	t.store.Compactor.unregister(c)
	t.mu.Lock()
	t.running = slices.DeleteFunc(t.running, func(o *compaction) bool { return o == c })
	t.mu.Unlock()
	t.releaseFiles(c.held)
	close(c.ended)
}
