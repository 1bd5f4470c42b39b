package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/store/commitlog"
	"helenus/store/sstable"
)

// Flush writes a table's memtable to an SSTable and waits until that is durable.
func (s *Store) Flush(ctx context.Context, id schema.TableID) error {
	t := s.table(id)
	if t == nil {
		return nil
	}
	defer s.Compactor.wake()
	return t.flush(ctx)
}

// FlushAll flushes every table.
func (s *Store) FlushAll(ctx context.Context) error { return s.flushTables(ctx, s.sortedTables()) }

// FlushTables flushes the tables with the given ids, and skips tables that do not exist.
func (s *Store) FlushTables(ctx context.Context, ids []schema.TableID) error {
	var tables []*table
	for _, id := range ids {
		if t := s.table(id); t != nil {
			tables = append(tables, t)
		}
	}
	return s.flushTables(ctx, tables)
}

// FlushTombstones flushes each of the given tables whose memtables have a tombstone or expiring data that was written
// before the given Unix second. It skips the tables that do not exist.
func (s *Store) FlushTombstones(ctx context.Context, ids []schema.TableID, before int64) error {
	var tables []*table
	for _, id := range ids {
		if t := s.table(id); t != nil && t.oldestUnflushedTombstone() < before {
			tables = append(tables, t)
		}
	}
	if len(tables) == 0 {
		return nil
	}
	return s.flushTables(ctx, tables)
}

// oldestUnflushedTombstone returns the least memtable.Stats.OldestTombstone of the table's memtables.
func (t *table) oldestUnflushedTombstone() int64 {
	oldest := int64(math.MaxInt64)
	v := t.acquireVersion()
	if v == nil {
		return oldest
	}
	defer v.release()
	for _, g := range v.memtables() {
		oldest = min(oldest, g.memtable.Stats().OldestTombstone)
	}
	return oldest
}

// flushesMax is how many tables flushTables flushes concurrently. Flushing a small table mostly waits for syncs.
const flushesMax = 16

func (s *Store) flushTables(ctx context.Context, tables []*table) error {
	defer s.Compactor.wake()
	errs := make([]error, len(tables))
	var flushes sync.WaitGroup
	for first := range min(flushesMax, len(tables)) {
		flushes.Go(func() {
			for i := first; i < len(tables); i += flushesMax {
				errs[i] = tables[i].flush(ctx)
			}
		})
	}
	flushes.Wait()
	return errors.Join(errs...)
}

// A memtable has no vector index, so each search compares all of its vectors. It is flushed once slowSearchesMax
// searches have found at least slowSearchBytes in it. The flusher looks once a second, which bounds the number of
// flushes. A table that nobody searches keeps its large flushes.
const (
	slowSearchBytes = 2 << 20
	slowSearchesMax = 16
)

// noteVectorSearch is called for the active memtable of each vector search.
func (m *tableMemtable) noteVectorSearch() {
	if m.memtable.Stats().Used >= slowSearchBytes {
		m.slowSearches.Add(1)
	}
}

// memoryBytes returns what a flush of the active memtable would free.
func (t *table) memoryBytes() int64 {
	v := t.acquireVersion()
	if v == nil {
		return 0
	}
	defer v.release()
	return v.active.memtable.Bytes() + v.active.entries.Bytes()
}

// switchMemtable replaces the active memtable with an empty one. All of the table's log records up to the returned
// position are in the inactive memtables, or are about to be applied to them.
func (t *table) switchMemtable() (upTo commitlog.Position) {
	fresh := t.newMemtable()
	t.store.memtableSwitch.Lock()
	defer t.store.memtableSwitch.Unlock()
	return t.switchMemtableLocked(fresh)
}

// switchMemtableLocked is like switchMemtable. The caller holds Store.memtableSwitch.
func (t *table) switchMemtableLocked(fresh *tableMemtable) (upTo commitlog.Position) {
	assert.That(t.store.memtableSwitch.exclusive.Load(), "store: a memtable was switched without memtableSwitch")

	upTo = t.store.log.Appended()
	fresh.lower = upTo
	fresh.entries = t.indexes.NewMemtable(fresh.memtable)
	t.replaceVersion(func(v *version) *version {
		v.active.upper = upTo
		return &version{active: fresh, flushing: append(slices.Clone(v.flushing), v.active), files: v.files}
	})
	fresh.unref() // the version holds its own reference
	return upTo
}

// flush writes all memtables of the table to SSTables.
func (t *table) flush(ctx context.Context) error {
	if err := t.filesMutex.LockContext(ctx); err != nil {
		return err
	}
	defer t.filesMutex.Unlock()
	if t.isClosed() {
		return nil
	}
	return t.flushLocked()
}

// flushLocked flushes the active memtable. It first flushes any memtables whose flush failed earlier, because the log
// discards a table's records in order. The caller holds filesMutex.
func (t *table) flushLocked() error {
	if t.health.isUnflushable() {
		// Switching first would leave one more empty memtable behind at each attempt.
		if err := t.flushInactiveLocked(); err != nil {
			return err
		}
	}
	t.switchMemtable()
	return t.flushInactiveLocked()
}

// flushInactive flushes the memtables that a new definition has replaced, and the memtables whose flush has failed.
func (t *table) flushInactive(ctx context.Context) error {
	if err := t.filesMutex.LockContext(ctx); err != nil {
		return err
	}
	defer t.filesMutex.Unlock()
	if t.isClosed() {
		return nil
	}
	return t.flushInactiveLocked()
}

// flushInactiveLocked flushes all memtables except the active one. The caller holds
// filesMutex.
func (t *table) flushInactiveLocked() error {
	t.redefined.Store(false)
	v := t.acquireVersion()
	defer t.store.memory.wakeWriter()
	defer v.release()
	for _, g := range v.flushing {
		// A write that is in the log but not yet in the memtable would be discarded without being flushed.
		g.writers.Wait()
		if err := t.flushMemtable(g); err != nil {
			err = fmt.Errorf("store: flush %s: %w", t.def.Load().QualifiedName(), err)
			g.flushErr.Store(&err)
			if isUnflushable(err) {
				t.markUnflushable(err)
			}
			return err
		}
	}
	if len(v.flushing) > 0 {
		t.markFlushable()
	}
	return nil
}

// UnflushableTables returns an error for each table that refuses writes because its rows cannot be stored in an
// SSTable. It leaves out the tables that await their directories, which have a Loss and other remedies.
func (s *Store) UnflushableTables() (errs []error) {
	for _, t := range s.sortedTables() {
		if err := t.health.checkWritable(); err != nil && t.health.checkDirs(t.dirs) == nil {
			errs = append(errs, err)
		}
	}
	return errs
}

// FlushErrors returns an error for each table whose last flush failed with an I/O error. Only the failure of a
// background flush makes the store refuse writes, so WriteFailure does not show the failure of a flush that a caller
// requested.
func (s *Store) FlushErrors() (errs []error) {
	for _, t := range s.sortedTables() {
		v := t.acquireVersion()
		if v == nil {
			continue
		}
		if len(v.flushing) > 0 { // memtables are flushed in order, so only the oldest can have failed
			if err := v.flushing[0].flushErr.Load(); err != nil && !isUnflushable(*err) {
				errs = append(errs, *err)
			}
		}
		v.release()
	}
	return errs
}

// noteFlush updates the exponential moving average of flushed SSTable sizes. The caller holds filesMutex.
func (t *table) noteFlush(bytes float64) {
	usual := math.Float64frombits(t.flushBytes.Load())
	if usual == 0 {
		usual = bytes
	}
	t.flushBytes.Store(math.Float64bits(usual + 0.1*(bytes-usual)))
}

// flushPartBytes is the least amount of a memtable that justifies an SSTable of its own.
const flushPartBytes = 8 << 20

// adjustFlushParts is called when a memtable of the given size has been written. It sets the number of parts for the
// next flush so that flushing is twice as fast as the writes that have arrived meanwhile. More parts than necessary
// would only make more work for compaction. The caller holds filesMutex.
func (t *table) adjustFlushParts(flushedBytes int64) {
	needed := 1 + 2*int64(max(1, t.flushParts))*t.memoryBytes()/flushedBytes
	t.flushParts = int(min(needed, int64(t.store.opts.FlushThreads)))
}

// partsFor returns the number of SSTables to which a memtable is written, each by its own goroutine.
func (t *table) partsFor(g *tableMemtable) int {
	return max(1, min(max(t.flushParts, t.shardParts(g)), t.fullParts(g)))
}

// shardParts returns into how many parts a memtable must be cut for none to exceed a shard. On a mostly full disk,
// larger SSTables do not fit into one step of a merge, which would first have to rewrite them only to split them.
func (t *table) shardParts(g *tableMemtable) int {
	// Halving keeps the parts of different flushes either disjoint or nested.
	parts := 1
	for 2*parts <= t.store.opts.memtableShards() && g.memtable.Stats().Used > int64(parts)*t.shardBytes() {
		parts *= 2
	}
	return parts
}

// fullParts returns how many times a memtable holds flushPartBytes.
func (t *table) fullParts(g *tableMemtable) int {
	return int(g.memtable.Bytes() / cmp.Or(t.store.opts.FlushPartBytes, flushPartBytes))
}

// flushMemtable writes one memtable and publishes its SSTables. The commit log must durably discard the memtable's
// records before the SSTable can be compacted. Otherwise a compaction could purge a tombstone, and replay after a
// restart would resurrect the row that it deleted.
func (t *table) flushMemtable(g *tableMemtable) error {
	// The log discards a table's records in order, so this flush would discard the records of an older memtable too.
	assert.That(
		slices.Index(t.version.Load().flushing, g) == 0,
		"store: a flush must take the oldest inactive memtable",
	)

	s := t.store
	hasTombstones := g.memtable.Stats().Tombstones > 0
	var files []*sstable.Table
	var err error
	if !g.memtable.IsEmpty() {
		s.Archive.warnOfGap(s.log.SyncArchive())
		s.Archive.trim()
		if files, err = t.writeMemtable(g, g.upper); err != nil {
			return err
		}
		s.stats.Flushes.Add(1)
		t.flushes.Add(1)
		for _, file := range files {
			s.stats.FlushedBytes.Add(uint64(file.Bytes()))
			t.noteFlush(float64(file.Bytes()))
			t.flushRate.Add(float64(file.Bytes()), s.now())
		}
		t.adjustFlushParts(g.memtable.Bytes() + g.entries.Bytes())
	}

	// The SSTables are published even if the discard fails, because they are committed. undiscardedLog then keeps
	// background compactions from purging their tombstones.
	if err = t.discardFlushedLog(g.upper, g); err != nil {
		err = s.health.logError(err)
		t.undiscardedLog.Store(new(g.upper))
	}

	t.replaceVersion(func(v *version) *version {
		next := &version{active: v.active, files: slices.Concat(v.files, files)}
		next.flushing = slices.DeleteFunc(slices.Clone(v.flushing),
			func(other *tableMemtable) bool { return other == g })
		return next
	})
	if len(files) > 0 {
		t.releaseFiles(files) // the version holds its own reference
	}

	// This follows the new version. A sample in between would otherwise clear the note without seeing the tombstones.
	if hasTombstones {
		t.garbage.NoteTombstones()
	}

	if err != nil {
		return fmt.Errorf("discard commit log records: %w", err)
	}
	return nil
}
