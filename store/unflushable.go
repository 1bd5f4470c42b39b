package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"syscall"

	"helenus/internal/cql/schema"
	"helenus/store/commitlog"
	"helenus/store/row"
	"helenus/store/sstable"
)

// A table is unflushable if its rows cannot be written to an SSTable although the disk works. That takes a bug, but it
// must not stop the other tables. The table therefore refuses writes, its memtables stop counting towards the memory
// limit, and its rows move forward in the commit log so that old segments can be recycled. It still serves reads. A
// successful flush, TRUNCATE or DROP ends that state. See docs/design/writes.md.
//
// A table that awaits all its directories is unflushable too; see tableHealth.awaitedDirs.

// unflushableError is the error of a flush that has failed for a reason other than I/O, even with default options. It
// is also the error of writes to that table.
type unflushableError struct {
	cause  error
	remedy string // the reason for refusing writes, and what to do
}

func (e *unflushableError) Error() string {
	return fmt.Sprintf("%v; the table refuses writes, because %s", e.cause, e.remedy)
}

func (e *unflushableError) Unwrap() error { return e.cause }

// isUnflushable reports whether err is an unflushableError, and is not joined with an I/O error of another flush.
func isUnflushable(err error) bool {
	_, ok := errors.AsType[*unflushableError](err)
	return ok && !isIOError(err)
}

// isIOError reports whether err, or one of the errors that it joins, comes from the file system.
func isIOError(err error) bool {
	_, ofPath := errors.AsType[*fs.PathError](err)
	_, ofLink := errors.AsType[*os.LinkError](err)
	_, ofSystem := errors.AsType[syscall.Errno](err)
	return ofPath || ofLink || ofSystem || isStalled(err) || errors.Is(err, sstable.ErrInDoubt)
}

// withDefaultFormat returns a copy of def that has the defaults of all options that affect how an SSTable is written.
func withDefaultFormat(def *schema.Table) *schema.Table {
	plain := *def
	defaults := schema.DefaultOptions()
	plain.Options.Compression = defaults.Compression
	plain.Options.BloomFilterFPChance = defaults.BloomFilterFPChance
	plain.Options.MinIndexInterval = defaults.MinIndexInterval
	plain.Options.MaxIndexInterval = defaults.MaxIndexInterval
	return &plain
}

// markUnflushable makes the table refuse writes with err.
func (t *table) markUnflushable(err error) {
	if t.health.unflushable.Swap(&err) == nil {
		t.store.opts.Log.Error("cannot flush a table, refusing writes to it", "table", t.def.Load().QualifiedName(),
			"error", err)
	}
	t.store.measureUnflushable()
}

// markFlushable makes the table accept writes again, if it has a directory for them. The caller holds filesMutex.
func (t *table) markFlushable() {
	if t.health.checkDirs(t.dirs) != nil || t.health.unflushable.Swap(nil) == nil {
		return
	}
	t.health.rewriteFailed = false
	t.store.opts.Log.Info("accepting writes to a table again", "table", t.def.Load().QualifiedName())
	t.store.measureUnflushable()
}

// measureUnflushable updates the amount of memtable memory that no flush can free.
func (s *Store) measureUnflushable() {
	var total int64
	for _, t := range s.sortedTables() {
		if !t.health.isUnflushable() {
			continue
		}
		if v := t.acquireVersion(); v != nil {
			for _, g := range v.memtables() {
				total += g.memtable.Bytes() + g.entries.Bytes()
			}
			v.release()
		}
	}
	s.memory.setPinned(total)
}

// unpinLog rewrites the rows of the unflushable tables that keep the commit log above its limit. Segments are recycled
// oldest first, so a single record of such a table would otherwise make the log grow until the disk is full.
func (fl *flusher) unpinLog(ctx context.Context) {
	s := fl.store
	// The rewritten rows take space in the log too. Without an allowance for them, each rewrite could cause the next.
	allowance := 2 * s.memory.pinned.Load()
	if allowance == 0 || s.opts.LogBytesMax == 0 || s.log.TotalSize() <= s.opts.LogBytesMax+allowance {
		return
	}
	ids, last := s.log.OldestDirty()
	if last.Segment+1 >= s.log.Appended().Segment {
		return // a rewrite would free next to nothing
	}
	for _, t := range s.sortedTables() {
		if t.health.isUnflushable() && slices.Contains(ids, commitlog.TableID(t.id)) {
			_ = t.rewriteToLog(ctx) // it reports its errors itself
		}
	}
}

// rewriteToLog takes the place of a flush for an unflushable table. It appends the rows of all memtables to the commit
// log and to a new memtable, and then releases the old memtables and their records.
func (t *table) rewriteToLog(ctx context.Context) error {
	if err := t.filesMutex.LockContext(ctx); err != nil {
		return err
	}
	defer t.filesMutex.Unlock()
	fault := t.health.unflushable.Load()
	switch {
	case t.isClosed() || fault == nil:
		return nil
	case t.health.rewriteFailed:
		return *fault
	}
	defer t.store.measureUnflushable()
	err := t.rewriteToLogLocked()
	if err == nil || isIOError(err) {
		return err
	}
	// Each attempt leaves a partial copy of the rows in memory, so do not repeat one that would fail again.
	t.health.rewriteFailed = true
	t.store.opts.Log.Error("cannot move the rows of a table forward in the commit log, which will keep growing; "+
		"TRUNCATE or DROP the table", "table", t.def.Load().QualifiedName(), "error", err)
	return *fault
}

func (t *table) rewriteToLogLocked() error {
	s := t.store
	stalls := s.log.Stats().Stalls
	upTo := t.switchMemtable()
	v := t.acquireVersion()
	defer v.release()
	for _, g := range v.flushing {
		g.writers.Wait()
		v.active.hasDroppedColumns = v.active.hasDroppedColumns || g.hasDroppedColumns
		w := &logRewriter{table: t, to: v.active}
		if err := w.copy(g); err != nil {
			return err
		}
	}
	// The old records may be discarded only if all new ones are durable. A stall drops the records that are not synced
	// yet.
	if err := s.log.SyncAndWait(); err != nil {
		return s.health.logError(err)
	}
	if s.log.Stats().Stalls != stalls {
		return &commitlog.StalledError{Err: errors.New("it dropped some of the rewritten rows")}
	}
	if err := t.discardFlushedLog(upTo, v.flushing...); err != nil {
		return s.health.logError(err)
	}
	t.replaceVersion(func(v *version) *version { return &version{active: v.active, files: v.files} })
	return nil
}

// logRewriter turns a memtable into mutations, as a repair does for a replica that has none of its rows.
type logRewriter struct {
	table *table
	to    *tableMemtable
	diff  row.RepairDiff // source 0 is the memtable, and source 1 is empty
}

func (r *logRewriter) copy(from *tableMemtable) error {
	s, def := r.table.store, r.table.def.Load().WithDropped()
	// A mutation can exceed this limit by one cell, and one cell may take most of the store's limit.
	r.diff.SplitBytes = min(row.PieceBytes, s.MutationBytesMax()/16)
	r.diff.Sink = r
	r.diff.Reset(def, &row.Filter{Slices: row.AllRows()}, 2)
	ps := row.Resolve(s.opts.Partitioner.CompareTie, false, &r.diff, from.memtable.All(def), row.NoPartitions())
	err := r.copyPartitions(ps)
	if err = errors.Join(err, ps.Close()); err != nil {
		return err
	}
	return r.TakeDiff()
}

func (r *logRewriter) copyPartitions(ps row.Partitions) error {
	for {
		p, err := ps.Next()
		if p == nil || err != nil {
			return err
		}
		if err := r.copyPartition(p); err != nil {
			return err
		}
	}
}

func (r *logRewriter) copyPartition(p row.Partition) error {
	for {
		if r.diff.SizeBytes() > r.diff.SplitBytes {
			if err := r.TakeDiff(); err != nil {
				return err
			}
		}
		if u, err := p.Next(); u == nil || err != nil {
			return err
		}
	}
}

// TakeDiff implements row.DiffSink. It writes the rows that have been read so far.
func (r *logRewriter) TakeDiff() error {
	if err := r.diff.Refused(); err != nil {
		return err // the copy would lack a deletion
	}
	s := r.table.store
	for _, mutation := range r.diff.TakeAll(1) {
		if _, err := s.log.Append([]commitlog.TableID{commitlog.TableID(r.table.id)}, nil, mutation); err != nil {
			return s.health.logError(err)
		}
		updates, err := row.Updates(mutation)
		if err != nil {
			return err
		}
		for _, update := range updates {
			if err := r.table.applyUpdate(r.to, update, r.table.store.now()); err != nil {
				return err
			}
		}
	}
	r.diff.ReleaseMemory()
	return nil
}
