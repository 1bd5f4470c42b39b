package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/token"
	"helenus/store/compact"
	"helenus/store/row"
	"helenus/store/sstable"
)

// CleanupResult is the result of Cleanup.
type CleanupResult struct {
	Dropped   int   // SSTables that were removed entirely
	Rewritten int   // SSTables that were rewritten without some partitions
	Freed     int64 // bytes on disk
	Written   int64 // bytes on disk
}

// Cleanup removes the partitions of a table that lie outside the given ranges, which are the ranges that the node still
// replicates. It flushes the table, deletes the SSTables that lie entirely outside the ranges, and rewrites the
// SSTables that lie partly outside. It writes no tombstones. Reads and compactions continue meanwhile, and rows that
// are written after the flush are ignored as long as they are in a memtable. The optional callback freed is called
// after each step with the totals so far.
//
// If Cleanup fails or ctx is cancelled, the completed steps are not undone.
func (s *Store) Cleanup(
	ctx context.Context, id schema.TableID, ranges []token.Range, freed func(CleanupResult),
) (CleanupResult, error) {
	var sum CleanupResult
	t := s.table(id)
	if t == nil {
		return sum, errDropped(id)
	}
	// Only SSTables are cleaned. Without the flush, unowned rows in the memtables would outlast the cleanup, and could
	// come back after their deletion if the node regains their range.
	if err := t.flush(ctx); err != nil {
		return sum, err
	}
	// The row cache is cleared even after an error, because the completed steps remain. It would otherwise keep the
	// removed partitions, and serve them if the node regains their range.
	defer s.Caches.rows.clear(t)
	defer s.Compactor.wake()
	ranges = token.Normalize(ranges)
	if ranges == nil {
		ranges = []token.Range{}
	}
	if err := t.keepAbsentWithin(ctx, ranges); err != nil {
		return sum, fmt.Errorf("store: clean up %s: %w", t.def.Load().QualifiedName(), err)
	}

	tidy := map[sstable.Descriptor]bool{}
	for {
		step, err := t.nextCleanupStep(ctx, ranges, tidy)
		switch {
		case err != nil:
			return sum, fmt.Errorf("store: clean up %s: %w", t.def.Load().QualifiedName(), err)
		case step.done:
			if sum.Freed > 0 {
				// Repair will never hash the removed ranges again, so their saved hashes would stay on disk forever.
				s.hasher.RemoveSavedIn(t.dirs[0], token.Subtract([]token.Range{token.Whole()}, ranges))
			}
			// A corrupt SSTable that was skipped fails the cleanup. Otherwise the node would be recorded as clean while
			// it may still have unowned rows.
			if len(step.corrupt) > 0 {
				return sum, errors.Join(step.corrupt...)
			}
			return sum, t.endLossOutside(ctx, ranges)
		case step.busy != nil:
			select {
			case <-step.busy.ended: // the next step examines that compaction's output
			case <-ctx.Done():
				return sum, ctx.Err()
			}
			continue
		case step.compaction == nil: // compactions are paused, or a compaction took the SSTable
			continue
		}
		c := step.compaction
		if err = c.run(ctx); errors.Is(err, context.Canceled) && ctx.Err() == nil {
			continue // cancelled by pauseCompactions
		}
		if errors.Is(err, sstable.ErrCorrupt) && c.files[0].Corruption() != nil {
			continue // skip the corrupt SSTable
		}
		if err != nil {
			return sum, err
		}
		sum.Dropped += len(c.task.Expired)
		sum.Rewritten += len(c.task.Inputs)
		sum.Freed += c.bytes - c.written
		sum.Written += c.written
		if freed != nil {
			freed(sum)
		}
	}
}

// keepAbsentWithin is the cleanup of the absent SSTables: they can return only to the given ranges from now on. It
// precedes the other steps, which see an SSTable that has returned before.
func (t *table) keepAbsentWithin(ctx context.Context, ranges []token.Range) error {
	if err := t.filesMutex.LockContext(ctx); err != nil {
		return err
	}
	defer t.filesMutex.Unlock()

	unowned := token.Subtract(t.health.currentLoss().Absent, ranges)
	if t.isClosed() || len(unowned) == 0 {
		return nil
	}

	// The SSTables may have had tombstones there, so the ranges stay lost until their other rows have been removed.
	return t.changeLoss(func(file *manifestFile) {
		file.Loss.Add(Loss{Missing: unowned})
		file.endLostIn(unowned)
	})
}

// endLossOutside ends the table's own loss in the ranges of which a cleanup has left nothing.
func (t *table) endLossOutside(ctx context.Context, ranges []token.Range) error {
	if file, _ := t.manifest.current(); len(token.Subtract(file.Loss.Missing, ranges)) == 0 {
		return nil
	}

	err := t.store.endLoss(ctx, t.id, func(file *manifestFile) {
		file.Loss.Missing = token.Intersection(file.Loss.Missing, ranges)
	})
	if errors.Is(err, errRefetching) { // the refetch ends it
		return nil
	}
	return err
}

// cleanupStep says what Cleanup does next. If no field is set, it calls nextCleanupStep again.
type cleanupStep struct {
	compaction *compaction // is registered, and must be run
	busy       *compaction // must end first, because it has an SSTable that needs cleaning, or the disk space
	done       bool
	corrupt    []error // with done: one for each SSTable that is too corrupt to rewrite
}

// nextCleanupStep chooses the next step of a cleanup and registers it as a compaction. The step either deletes all
// SSTables that have no partition in ranges, or rewrites one SSTable. The SSTables that turn out to lie entirely within
// ranges are added to the set named tidy, so that later calls skip them.
func (t *table) nextCleanupStep(
	ctx context.Context, ranges []token.Range, tidy map[sstable.Descriptor]bool,
) (cleanupStep, error) {
	// Wait until compactions are no longer paused.
	if err := t.compactionMutex.LockContext(ctx); err != nil {
		return cleanupStep{}, err
	}
	defer t.compactionMutex.Unlock()
	claim := t.beginClaim()
	if claim.isPaused {
		return cleanupStep{}, nil
	}

	// Each step looks at the current SSTables. A list from the start would miss the outputs of compactions, and their
	// unowned partitions would outlast the cleanup.
	files, err := t.acquireFiles(func(f *sstable.Table) bool { return !tidy[f.Descriptor()] })
	if err != nil {
		return cleanupStep{}, err
	}
	defer t.releaseFiles(files)
	found, err := surveyForCleanup(ctx, files, ranges, claim.busy)
	if err != nil {
		return cleanupStep{}, err
	}
	for _, f := range found.owned {
		tidy[f.Descriptor()] = true
	}

	task := found.nextTask()
	if task == nil {
		// A running compaction copies the unowned partitions of its inputs to its outputs. The cleanup is not done
		// until it has examined those, or the partitions would outlast it.
		return cleanupStep{busy: found.busy, done: found.busy == nil, corrupt: found.corrupt}, nil
	}

	// The compaction gets no purge horizon, because it sees one SSTable and must keep all tombstones in its ranges.
	// checkCleanup counts the owned partitions again before anything is deleted.
	c := t.newCompaction(kindCleanup, t.def.Load())
	c.keepRanges = ranges
	c.setTask(task, files)
	assert.That(len(task.Inputs) == 0 || len(c.files) == 1, "store: a cleanup would rewrite several SSTables at once")

	other := t.store.Compactor.smallest()
	if err := c.reserveSpace(); err != nil {
		// Other compactions may have taken the space that the headroom keeps for this step.
		if other != nil && c.bytes <= t.store.Compactor.pendingBytesIn(dataDirOf(c.dir), c) {
			return cleanupStep{busy: other}, nil
		}
		return cleanupStep{}, err
	}

	if !claim.take(c) {
		return cleanupStep{}, nil
	}
	return cleanupStep{compaction: c}, nil
}

// cleanupSurvey sorts SSTables by what a cleanup must do with them.
type cleanupSurvey struct {
	owned, partlyOwned, unowned []*sstable.Table

	busy    *compaction // one that has an SSTable with unowned partitions, or nil
	corrupt []error     // one for each SSTable that cannot be cleaned
}

// surveyForCleanup compares SSTables with the ranges that the node owns. busy is that of a claim.
func surveyForCleanup(
	ctx context.Context, files []*sstable.Table, ranges []token.Range, busy map[*sstable.Table]*compaction,
) (found cleanupSurvey, _ error) {
	for _, f := range files {
		name := f.Descriptor().File(sstable.Data)

		// The keys of an unreadable SSTable are unknown, so it can be neither kept as clean nor deleted.
		if f.Unreadable() {
			found.corrupt = append(found.corrupt, fmt.Errorf("%s cannot be cleaned up: %w", name, f.Corruption()))
			continue
		}

		// This asks the index. An estimate could take a few owned partitions for none, and delete them.
		inside, err := f.BytesInRanges(ranges)
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return cleanupSurvey{}, err
		}

		switch {
		case inside == f.DataBytes():
			found.owned = append(found.owned, f)
		case busy[f] != nil:
			found.busy = busy[f]
		case inside == 0:
			found.unowned = append(found.unowned, f)
		case isCorrupt(f):
			// Only a scrub or a refetch may rewrite it, because they record the loss of its unreadable partitions.
			found.corrupt = append(found.corrupt,
				fmt.Errorf("cannot remove unowned partitions from corrupt SSTable %s: %w", name, f.Corruption()))
		default:
			found.partlyOwned = append(found.partlyOwned, f)
		}
	}
	return found, nil
}

// nextTask returns nil if no SSTable can be cleaned now. Deletions come first, because they free space for rewrites.
func (s *cleanupSurvey) nextTask() *compact.Task {
	switch {
	case len(s.unowned) > 0:
		task := &compact.Task{}
		for _, f := range s.unowned {
			task.Expired = append(task.Expired, f.Descriptor())
		}
		return task
	case len(s.partlyOwned) > 0:
		return &compact.Task{Inputs: []sstable.Descriptor{firstToClean(s.partlyOwned).Descriptor()}}
	}
	return nil
}

// firstToClean returns the smallest SSTable that is not pinned, whose rewrite frees space for the larger ones. Pinned
// SSTables come last, because their rewrites take space, and are refused on a full disk. It reorders files.
func firstToClean(files []*sstable.Table) *sstable.Table {
	slices.SortStableFunc(files, func(a, b *sstable.Table) int { return cmp.Compare(a.Bytes(), b.Bytes()) })

	i := slices.IndexFunc(files, func(f *sstable.Table) bool { return !f.IsPinned() })
	return files[max(i, 0)]
}

// RemoveRows is like Cleanup for a table whose rows have different owners, even within a partition. It flushes the
// table, and rewrites each SSTable that has a row that keep rejects. It writes no tombstones, so a removed row can be
// written again with its old timestamps. Corrupt SSTables stay as they are. The table's other compactions wait.
func (s *Store) RemoveRows(ctx context.Context, id schema.TableID, keep compact.KeepRow) (CleanupResult, error) {
	var sum CleanupResult
	t := s.table(id)
	if t == nil {
		return sum, errDropped(id)
	}
	if err := t.flush(ctx); err != nil {
		return sum, err
	}

	// Another compaction would move the rows into an SSTable that is not examined.
	resume, err := t.pauseCompactions(ctx, false)
	if err != nil {
		return sum, err
	}
	defer resume()
	defer s.Caches.rows.clear(t)

	var chosen []sstable.Descriptor
	for f := range s.readableFiles(id) {
		found, err := t.hasRejectedRow(ctx, f, keep)
		if err != nil && !errors.Is(err, sstable.ErrCorrupt) {
			return sum, err
		}
		if found {
			chosen = append(chosen, f.Descriptor())
		}
	}

	for _, d := range chosen {
		c, err := t.chooseCompaction(kindRemoveRows, pickForRewrite(d, compact.KeepGarbage))
		if err != nil {
			return sum, err
		}
		if c == nil {
			continue // it is corrupt
		}

		c.keepRow = keep
		if err = c.run(ctx); errors.Is(err, sstable.ErrCorrupt) {
			continue
		}
		if err != nil {
			return sum, err
		}

		sum.Rewritten++
		sum.Freed += c.bytes - c.written
		sum.Written += c.written
	}

	if sum.Rewritten > 0 {
		s.opts.Listener.Ingested(t.def.Load()) // a restore must not bring the rows back from the last base backup
	}
	return sum, nil
}

// hasRejectedRow reports whether an SSTable has a row that keep rejects.
func (t *table) hasRejectedRow(ctx context.Context, f *sstable.Table, keep compact.KeepRow) (found bool, err error) {
	ps := f.Scan(&row.Filter{Slices: row.AllRows(), PieceBytes: row.PieceBytes},
		sstable.ReadOptions{Sequential: true, Table: t.def.Load()})
	t.store.opts.Scheduler.Repeat(elastic.Compaction, func() bool {
		var p row.Partition
		if p, err = ps.Next(); p == nil || err != nil {
			return false
		}
		found, err = rejectsRow(p, keep)
		err = cmp.Or(err, ctx.Err())
		return !found && err == nil
	})
	return found, cmp.Or(err, ps.Close())
}

func rejectsRow(p row.Partition, keep compact.KeepRow) (bool, error) {
	for {
		u, err := p.Next()
		if u == nil || err != nil {
			return false, err
		}
		if u.Row == nil {
			continue
		}
		kept, err := keep(p.Key().Bytes, u.Row)
		if err != nil {
			return false, err
		}
		if !kept {
			return true, nil
		}
	}
}
