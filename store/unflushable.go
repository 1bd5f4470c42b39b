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
// successful flush, TRUNCATE or DROP ends that state. See doc.go.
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
		// A write that is in the log but not yet in the memtable would be discarded without being copied.
		g.writers.Wait()
		v.active.hasDroppedColumns = v.active.hasDroppedColumns || g.hasDroppedColumns
		if err := t.copyToLog(g, v.active); err != nil {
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

// copyToLog appends the rows of an inactive memtable to the commit log, and applies them to the active one.
func (t *table) copyToLog(from, to *tableMemtable) error {
	s, def := t.store, t.def.Load().WithDropped()
	o := row.SplitOptions{
		Table:      def,
		CompareTie: s.opts.Partitioner.CompareTie,
		// A mutation can exceed this limit by one cell, and one cell may take most of the store's limit.
		Bytes: min(row.PieceBytes, s.MutationBytesMax()/16),
	}

	return row.EachMutation(from.memtable.All(def), o, func(mutation []byte) error {
		if _, err := s.log.Append([]commitlog.TableID{commitlog.TableID(t.id)}, nil, mutation); err != nil {
			return s.health.logError(err)
		}
		updates, err := row.Updates(mutation)
		if err != nil {
			return err
		}
		for _, update := range updates {
			if err := t.applyUpdate(to, update, s.now()); err != nil {
				return err
			}
		}
		return nil
	})
}
