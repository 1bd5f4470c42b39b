package store

import (
	"cmp"
	"slices"

	"helenus/store/compact"
	"helenus/store/index"
	"helenus/store/row"
	"helenus/store/sstable"
)

// This file lets reads that follow obsolete index entries cause the flush or the rewrite that removes them. Each stale
// entry has cost the lookup of a row, which is about what it costs to write and index a row again. So a memtable or
// SSTable is due once reads have wasted as many lookups on it as it has rows. See store/index/doc.go.

// rewriteOverheadRows is the fixed cost of a flush or a rewrite, in rows. It stands for the files, the syncs, and the
// later compaction of one more SSTable.
const rewriteOverheadRows = 10_000

// rewriteCost returns how many obsolete entries reads must have followed to pay for writing some data again.
func (t *table) rewriteCost(rows, bytes int64) int64 {
	return cmp.Or(t.store.opts.ObsoleteEntries, rewriteOverheadRows) + rows + int64(row.Work(int(bytes)))
}

func (t *table) flushCost(g *tableMemtable) int64 {
	stats := g.memtable.Stats()
	return t.rewriteCost(max(stats.Rows, int64(stats.Partitions)), stats.Used-stats.Wasted)
}

func (t *table) fileCost(f *sstable.Table) int64 {
	return t.rewriteCost(max(f.Meta().Rows, f.Keys()), f.DataBytes())
}

// noteFollowedEntries charges the obsolete entries of a finished read to its active memtable and to their SSTables.
func (t *table) noteFollowedEntries(read *index.Followed, active *tableMemtable) {
	t.counters.IndexEntries.Add(uint64(read.Current + read.Obsolete))
	t.counters.ObsoleteIndexEntries.Add(uint64(read.Obsolete))

	// A read that mostly finds what it is looking for would gain little.
	if read.Obsolete <= read.Current {
		return
	}

	if pays(active.obsoleteEntries.Add(read.ObsoleteInMemtable), read.ObsoleteInMemtable, t.flushCost(active)) {
		t.store.memory.signalFlusher()
	}
	for f, stale := range read.ObsoleteByFile {
		if pays(t.indexes.AddWaste(f, stale), stale, t.fileCost(f)) {
			t.store.Compactor.wake()
		}
	}
}

// pays reports whether a total has reached a cost with its last addition.
func pays(total, added, cost int64) bool { return total >= cost && total-added < cost }

// wastesIndexReads reports whether a memtable should be flushed because of obsolete entries. Without compaction, those
// flushes would leave ever more SSTables for each query to search.
func (t *table) wastesIndexReads(g *tableMemtable) bool {
	stale := g.obsoleteEntries.Load()
	return stale > 0 && stale >= t.flushCost(g) && t.store.Compactor.Enabled(t.id)
}

// backgroundPicker returns a picker that rewrites the SSTables that are due because of their obsolete entries, and
// otherwise asks the table's strategy. The rewrite removes the values that other SSTables overwrite or delete, and its
// output gets new entries.
func (t *table) backgroundPicker() picker {
	due := t.indexes.Wasteful(t.fileCost)
	return func(tables []compact.Info, s compact.State, o compact.Options) *compact.Task {
		i := slices.IndexFunc(tables, func(info compact.Info) bool { return !info.Busy && due[info.ID] })
		if i < 0 || !o.Enabled {
			return compact.Pick(tables, s, o)
		}

		task := pickForRewrite(tables[i].ID, compact.GarbageCells)(tables, s, o)
		task.Reason = "stale index entries"
		return task
	}
}
