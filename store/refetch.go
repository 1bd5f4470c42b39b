package store

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/sstable"
)

// Refetch replaces a table's data in the ranges in which SSTables are missing or corrupt. Merging that data with the
// other replicas' is not enough, because it may have rows whose tombstones no replica has any more.
//
// BeginRefetch sets the old SSTables apart from everything that arrives later. The caller then ingests the ranges from
// other replicas, and calls Finish. Until then nothing is removed, so a Refetch that fails or crashes loses nothing and
// can be repeated. The caller must Close it in any case.
type Refetch struct {
	Table  *schema.Table
	Ranges []token.Range // normalized; no read succeeds in them until Close

	t *table
	// old are the SSTables that overlapped Ranges at the start. No compaction takes them, so their rows never get into
	// the same SSTable as newer ones. The Refetch has a reference on each.
	old    []*sstable.Table
	losses uint64 // the table's count at the start
}

// errRefetchOvertaken means that the old data can no longer be told from the fetched data.
var errRefetchOvertaken = errors.New("its SSTables were scrubbed or cleaned up meanwhile; repeat the command")

// RangesToRefetch returns the ranges of a table in which SSTables are missing or known to be corrupt.
func (s *Store) RangesToRefetch(id schema.TableID) []token.Range {
	t := s.table(id)
	if t == nil {
		return nil
	}
	v := t.acquireView()
	if v == nil {
		return nil
	}
	defer v.release()
	ranges := slices.Clone(v.loss.Missing)
	for _, f := range v.files {
		if f.Corruption() != nil {
			ranges = append(ranges, t.manifest.spanOf(f))
		}
	}
	return token.Normalize(ranges)
}

// BeginRefetch starts a Refetch of the table's RangesToRefetch. Every write that this node has acknowledged so far
// counts as old data, and must be among what the caller fetches. A table has at most one Refetch at a time.
func (s *Store) BeginRefetch(ctx context.Context, id schema.TableID) (*Refetch, error) {
	t := s.table(id)
	if t == nil {
		return nil, errDropped(id)
	}
	// A running compaction would put old rows into an SSTable that is not known to be old.
	resume, err := t.pauseCompactions(ctx, true)
	if err != nil {
		return nil, err
	}
	defer resume()
	if err := t.filesMutex.LockContext(ctx); err != nil {
		return nil, err
	}
	defer t.filesMutex.Unlock()
	switch {
	case t.isClosed():
		return nil, errDropped(id)
	case t.refetch.Load() != nil:
		return nil, fmt.Errorf("store: %s is already being recovered", t.def.Load().QualifiedName())
	}
	// The memtables may hold old rows too, such as one that a repair has sent just before its deletion was lost.
	if err := t.flushLocked(); err != nil {
		return nil, err
	}
	r := &Refetch{Table: t.def.Load(), Ranges: s.RangesToRefetch(id), t: t, losses: t.losses.Load()}
	for _, f := range t.view.Load().files {
		if slices.ContainsFunc(r.Ranges, t.manifest.spanOf(f).Intersects) {
			f.Ref()
			r.old = append(r.old, f)
		}
	}
	t.refetch.Store(r)
	t.publishLoss()
	return r, nil
}

// isSetApart reports whether an SSTable must not be merged with others: because it is corrupt, or because it is old
// data of a Refetch.
func (t *table) isSetApart(f *sstable.Table) bool {
	r := t.refetch.Load()
	return f.Corruption() != nil || (r != nil && slices.Contains(r.old, f))
}

// Finish moves the old data into a snapshot that never expires, and ends the loss.
func (r *Refetch) Finish(ctx context.Context) error {
	if err := r.finish(ctx); err != nil {
		return fmt.Errorf("store: replace the data of %s: %w", r.Table.QualifiedName(), err)
	}
	return nil
}

func (r *Refetch) finish(ctx context.Context) error {
	t, s := r.t, r.t.store
	// The loss is recorded before the first SSTable goes. After a crash, the table could otherwise serve a row without
	// the tombstone that was in a corrupt SSTable.
	err := r.step(ctx, func() error { return t.recordLoss(Loss{Missing: r.Ranges}) })
	if err != nil {
		return err
	}
	r.losses++
	if len(r.old) > 0 {
		old := t.forSnapshot(r.old, s.opts.Cluster.Describe())
		// Outside a step, a TRUNCATE could delete the files while they are being linked.
		err := r.step(ctx, func() error {
			return s.Snapshots.catalog.TakeTimed(old, "recovered-%d-%s", s.opts.Now(), 0)
		})
		if err != nil {
			return err
		}
	}
	if err := r.removeOld(ctx); err != nil {
		return err
	}
	s.Caches.rows.clear(t)
	s.hasher.RemoveSavedIn(t.dirs[0], r.Ranges)
	return r.step(ctx, func() error {
		return t.changeLoss(func(l *Loss) { l.Missing = token.Subtract(l.Missing, r.Ranges) })
	})
}

// step runs change with filesMutex held, unless the table has lost more data since the Refetch began. That may have
// been fetched data.
func (r *Refetch) step(ctx context.Context, change func() error) error {
	t := r.t
	if err := t.filesMutex.LockContext(ctx); err != nil {
		return err
	}
	defer t.filesMutex.Unlock()
	switch {
	case t.isClosed():
		return errDropped(t.id)
	case t.losses.Load() != r.losses:
		return errRefetchOvertaken
	}
	if err := t.checkNotInDoubt(); err != nil {
		return err
	}
	return change()
}

// removeOld removes the Refetch's ranges from the old SSTables. It fails if something else has replaced one of them,
// because its rows are then in an SSTable that passes for new.
func (r *Refetch) removeOld(ctx context.Context) error {
	t := r.t
	resume, err := t.pauseCompactions(ctx, true)
	if err != nil {
		return err
	}
	defer resume()
	kept := token.Complement(r.Ranges)
	var whole []*sstable.Table
	for _, f := range r.old {
		if !intersects(kept, []token.Range{t.manifest.spanOf(f)}) {
			whole = append(whole, f)
			continue
		}
		c, err := t.chooseCompaction(pickFile(f.Descriptor(), reasonRecovery), true)
		if err != nil {
			return err
		}
		if c == nil {
			return errRefetchOvertaken
		}
		c.keepRanges = kept
		if err := c.run(ctx); err != nil {
			return err
		}
	}
	if len(whole) == 0 {
		return nil
	}
	return r.step(ctx, func() error {
		if len(withoutFiles(whole, t.view.Load().files)) > 0 {
			return errRefetchOvertaken
		}
		if err := t.removeFiles(whole); err != nil {
			return err
		}
		t.replaceView(func(v *view) *view {
			return &view{active: v.active, flushing: v.flushing, files: withoutFiles(v.files, whole)}
		})
		return nil
	})
}

// Close ends the Refetch. The table serves its ranges again, unless a loss is still recorded for them.
func (r *Refetch) Close() {
	t := r.t
	t.filesMutex.Lock()
	t.refetch.Store(nil)
	isOpen := !t.isClosed()
	if isOpen {
		t.publishLoss()
	}
	t.filesMutex.Unlock()
	t.releaseFiles(r.old)
	if isOpen {
		_ = t.announceReplaced(context.Background(), r.Ranges) // fails only if its context is canceled
	}
	t.store.Compactor.wake()
}
