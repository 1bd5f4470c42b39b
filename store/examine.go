package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/loss"
	"helenus/store/row"
	"helenus/store/sstable"
)

// This file keeps the loss of each SSTable equal to its evidence; see docs/design/recovery.md. An examination first
// tries to take the SSTable back (readmit.go). If that fails, it finds out which partitions are unreadable, and why.

// Urgency says how soon after an examination an SSTable is examined again.
type Urgency = loss.Urgency

// The urgencies.
const (
	Periodic      = loss.Periodic
	OnDemand      = loss.OnDemand
	BeforeDiscard = loss.BeforeDiscard
)

// IOErrorWait is how long I/O errors must last before the store stops waiting for them to pass.
const IOErrorWait = loss.IOErrorWait

// isReadError reports whether err says that a file could not be read, and nothing about its contents.
func isReadError(err error) bool { return vfs.BadStorage(err) || errors.Is(err, fs.ErrNotExist) }

// NeedExamination lists the tables that have corrupt or absent SSTables, sorted by id.
func (s *Store) NeedExamination() (out []*schema.Table) {
	for _, t := range s.sortedTables() {
		corrupt, _ := t.acquireFiles(isCorrupt) // a dropped table has none
		t.releaseFiles(corrupt)

		lost := t.health.currentLoss()
		if len(corrupt) > 0 || len(lost.Absent) > 0 || len(lost.Unreadable) > 0 {
			out = append(out, t.def.Load())
		}
	}
	return out
}

// Examine brings a table's Loss up to date with its SSTables that are corrupt or absent. One that verifies now is taken
// back, and its loss ends. Of the others, it records which partitions are unreadable. It needs no free space, unless an
// absent SSTable returns to only some of its ranges.
func (s *Store) Examine(ctx context.Context, id schema.TableID, u Urgency) error {
	t := s.table(id)
	if t == nil {
		return nil
	}
	return t.examineAll(ctx, u)
}

func (t *table) examineAll(ctx context.Context, u Urgency) error {
	if err := t.health.examining.LockContext(ctx); err != nil {
		return err
	}
	defer t.health.examining.Unlock()

	// The results of an SSTable that was taken back stay, because they count its failures.
	file, _ := t.manifest.current()
	results := map[string]loss.Examination{}
	for name, e := range orZero(t.health.examined.Load()) {
		if _, isListed := file.SSTables[name]; isListed {
			results[name] = e
		}
	}

	defer func() { t.health.examined.Store(&results) }()

	isSuspect := func(f *sstable.Table) bool {
		return isCorrupt(f) || len(file.SSTables[f.Descriptor().String()].Lost) > 0
	}
	held, _ := t.acquireFiles(isSuspect) // a dropped table has none
	defer t.releaseFiles(held)
	suspects := map[string]*sstable.Table{}
	for _, f := range held {
		suspects[f.Descriptor().String()] = f
	}

	var errs []error
	for _, name := range slices.Sorted(maps.Keys(file.SSTables)) {
		entry := file.SSTables[name]
		earlier := results[name]
		f := suspects[name]
		now := t.store.opts.Now()
		var examine func(*loss.Examination) error
		switch {
		case entry.Cause == loss.Absent && !earlier.IsPaused(now, u, false):
			examine = func(e *loss.Examination) error { return t.examineAbsent(ctx, name, entry, e) }
		case f != nil && !earlier.IsPaused(now, u, earlier.HasNewFaults(f.Faults())):
			examine = func(e *loss.Examination) error { return t.examinePresent(ctx, f, entry, e) }
		default:
			continue
		}

		result := earlier
		if err := examine(&result); err != nil {
			errs = append(errs, fmt.Errorf("store: examine %s of %s: %w", name, t.def.Load().QualifiedName(), err))
			continue
		}
		result.End(earlier.Cause, now, t.store.opts.Now())
		results[name] = result

		// A change is published at once, because the next examination can take minutes. A rebuild that has failed is
		// no change. It is not retried at once, because its errors would cause the next examination.
		if result.Cause != earlier.Cause || result.IsIntact != earlier.IsIntact {
			t.health.examined.Store(new(maps.Clone(results)))
			t.store.opts.Listener.HealthChanged()
			t.store.Compactor.wake() // see chooseRebuild
		}
	}
	return errors.Join(errs...)
}

// examinePresent examines an SSTable of the version, and updates e.
func (t *table) examinePresent(ctx context.Context, f *sstable.Table, entry manifestEntry, e *loss.Examination) error {
	e.NoteFailure(t.store.opts.Now())

	hasWrongChecksum := errors.Is(f.Corruption(), sstable.ErrCorrupt) && !isReadError(f.Corruption())
	e.Obstacle = nil
	if e.MayTakeBack(len(entry.Lost) > 0, hasWrongChecksum) {
		e.Obstacle = t.readmit(ctx, f.Dir(), f.Descriptor(), entry, f)
		if e.Obstacle == nil {
			e.NoteTakenBack()
			return nil
		}
		if errors.Is(e.Obstacle, errInUse) {
			return nil
		}

		// An error such as a lack of file descriptors says nothing about the SSTable, and must not become a loss.
		if !IsUnreadable(e.Obstacle) && !errors.Is(e.Obstacle, errOtherSSTable) {
			return e.Obstacle
		}
	}

	if !e.NeedsReading(f.Faults()) {
		return nil
	}

	lost, err := t.findLostPartitions(ctx, f, e.Cause == loss.NoCause)
	if err != nil {
		return err
	}

	// The loss is recorded before the result counts. Otherwise the SSTable could be rewritten without its unreadable
	// partitions, while their ranges are still served.
	cause := e.CauseOf(t.store.opts.Now(), len(lost.Ranges) > 0, lost.hasReadError || isReadError(e.Obstacle))
	if err := t.recordUnreadable(f, lost.Ranges, cause); err != nil {
		return err
	}

	if cause != e.Cause || cause == loss.NoCause {
		t.store.opts.Log.Warn("examined a corrupt SSTable", "table", t.def.Load().QualifiedName(), "file", f.Path(),
			"lost_partitions", lost.Count, "lost_more", lost.IsUnknown, "may_pass", cause == loss.IOError)
	}
	e.NoteReading(cause, f.Faults())
	return nil
}

// findLostPartitions reads all partitions of an SSTable, and returns the unreadable partitions.
func (t *table) findLostPartitions(ctx context.Context, f *sstable.Table, logsKeys bool) (*lostPartitions, error) {
	lost := t.newLostPartitions(f)
	def := t.def.Load()
	ps, err := f.Salvage(def, func(key []byte, cause error) error {
		if logsKeys && key != nil && lost.Count < loggedKeysMax && IsUnreadable(cause) {
			t.store.opts.Log.Warn("a partition is unreadable", "table", def.QualifiedName(), "file", f.Path(),
				"key", fmt.Sprintf("%x", key))
		}
		return lost.addUnreadable(key, cause)
	})
	if err != nil {
		return nil, err
	}

	t.store.opts.Scheduler.Repeat(elastic.Compaction, func() bool {
		var p row.Partition
		if p, err = ps.Next(); p == nil || err != nil {
			return false
		}
		lost.NoteReadable()
		err = cmp.Or(p.Close(), ctx.Err())
		return err == nil
	})
	return lost, cmp.Or(err, ps.Close())
}

// recordUnreadable replaces the loss of an SSTable of the version, unless the SSTable has been replaced.
func (t *table) recordUnreadable(f *sstable.Table, ranges []token.Range, cause loss.Cause) error {
	t.filesMutex.Lock()
	defer t.filesMutex.Unlock()
	if !t.hasInVersion(f) {
		return nil
	}

	name := f.Descriptor().String()
	file, _ := t.manifest.current()
	entry := file.SSTables[name]

	// The ranges of a refetch must not be served before its end.
	if t.health.refetch.Load() != nil && len(entry.Lost) > 0 {
		ranges = slices.Concat(ranges, entry.Lost)
		cause = cmp.Or(cause, entry.Cause)
	}
	ranges = token.Normalize(ranges)
	if cause == entry.Cause && slices.Equal(ranges, entry.Lost) {
		return nil
	}

	t.overtakeRefetch(f, ranges)
	isKept, err := t.announceLoss(token.Subtract(ranges, entry.Lost))
	if err != nil || !isKept {
		return err
	}
	return t.changeLoss(func(file *manifestFile) { file.setLost(name, ranges, cause) })
}

// recordDropped records that unreadable partitions are about to be dropped from an SSTable. That loss belongs to the
// table, because no SSTable could bring them back.
func (t *table) recordDropped(f *sstable.Table, ranges []token.Range) error {
	t.filesMutex.Lock()
	defer t.filesMutex.Unlock()
	if !t.hasInVersion(f) {
		return nil
	}

	t.overtakeRefetch(f, ranges)
	return t.recordLoss(Loss{Missing: ranges, Corrupt: ranges})
}

func (t *table) hasInVersion(f *sstable.Table) bool {
	v := t.version.Load()
	return v != nil && slices.Contains(v.files, f)
}

// overtakeRefetch fails the refetch in progress if an SSTable that may have what it has fetched loses some of that. The
// caller holds filesMutex.
func (t *table) overtakeRefetch(f *sstable.Table, lost []token.Range) {
	if r := t.health.refetch.Load(); r != nil && !slices.Contains(r.old, f) && loss.Intersects(r.Ranges, lost) {
		r.isOvertaken = true
	}
}
