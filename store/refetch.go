package store

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/loss"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

// Refetch replaces a table's data in some of its missing ranges. Merging that data with the other replicas' is not
// enough, because it may have rows whose tombstones no replica has any more.
//
// BeginRefetch sets the old SSTables apart from everything that arrives later. The caller then ingests the ranges from
// other replicas, and calls Finish. Until then nothing is removed, so a Refetch that fails or crashes loses nothing and
// can be repeated. The caller must Close it in any case.
type Refetch struct {
	Table *schema.Table
	// Ranges are normalized. They stay in Loss.Missing until the last step of Finish, so not even a crash lets a read
	// see some of the old SSTables without the others.
	Ranges []token.Range

	table *table
	// old are the SSTables that had partitions in Ranges at the start. No compaction takes them, so their rows never
	// get into the same SSTable as newer ones.
	old []*sstable.Table
	// held are the old SSTables that have not been replaced yet. The Refetch has a reference on each.
	held []*sstable.Table
	// isOvertaken is set if a newer SSTable has lost partitions in Ranges. filesMutex guards it.
	isOvertaken bool
}

// errRefetchOvertaken means that the fetched data is incomplete, or can no longer be told from the old data.
var errRefetchOvertaken = errors.New("its SSTables were corrupted, scrubbed or cleaned up meanwhile")

var errRefetching = errors.New("is being fetched again")

func errRefetchingOf(def *schema.Table) error {
	return fmt.Errorf("store: %s %w", def.QualifiedName(), errRefetching)
}

// BeginRefetch starts a Refetch of the parts of the given ranges that the table is missing. Every write that this node
// has acknowledged so far counts as old data, and must be among what the caller fetches. A table has at most one
// Refetch at a time. Its Ranges are empty if their SSTables have just returned.
func (s *Store) BeginRefetch(ctx context.Context, id schema.TableID, ranges []token.Range) (*Refetch, error) {
	t := s.table(id)
	if t == nil {
		return nil, errDropped(id)
	}
	if err := t.examineAll(ctx, BeforeDiscard); err != nil {
		return nil, err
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
	case t.health.refetch.Load() != nil:
		return nil, errRefetchingOf(t.def.Load())
	}

	// Only an operator asks for the ranges of absent SSTables, and so gives up the wait for their directory.
	if loss.Intersects(ranges, t.health.currentLoss().Absent) {
		t.stopAwaiting(t.dirs...)
	}

	// The memtables may hold old rows too, such as one that a repair has sent just before its deletion was lost.
	if err := t.flushLocked(); err != nil {
		return nil, err
	}
	v := t.version.Load()
	r := &Refetch{Table: t.def.Load(), Ranges: token.Intersection(ranges, v.loss.Missing), table: t}
	r.old = v.acquireFiles(func(f *sstable.Table) bool { return t.mayHavePartitionsIn(f, r.Ranges) })
	r.held = r.old
	t.health.refetch.Store(r)
	return r, nil
}

// mayHavePartitionsIn reports false only if the span or the index of an SSTable proves that it has none in some ranges.
func (t *table) mayHavePartitionsIn(f *sstable.Table, ranges []token.Range) bool {
	within := token.Intersection(ranges, []token.Range{t.manifest.spanOf(f)})
	if len(within) == 0 {
		return false
	}
	bytes, err := f.BytesInRanges(within)
	return bytes > 0 || err != nil
}

// covers reports whether all keys of an SSTable lie in the Refetch's ranges.
func (r *Refetch) covers(f *sstable.Table) bool {
	return len(token.Subtract([]token.Range{r.table.manifest.spanOf(f)}, r.Ranges)) == 0
}

// RewriteBytes returns how much free space Finish needs. It rewrites one SSTable at a time.
func (r *Refetch) RewriteBytes() (most int64) {
	for _, f := range r.old {
		if !r.covers(f) {
			most = max(most, f.Bytes())
		}
	}
	return most
}

// Narrow gives up all but some of the ranges. The others stay missing, and the next Refetch takes what has been fetched
// of them for old data.
func (r *Refetch) Narrow(ranges []token.Range) {
	r.table.filesMutex.Lock()
	defer r.table.filesMutex.Unlock()
	r.Ranges = token.Intersection(r.Ranges, ranges)
}

// Finish removes the old data, and ends the loss of the Refetch's ranges.
func (r *Refetch) Finish(ctx context.Context) error {
	if err := r.finish(ctx); err != nil {
		return fmt.Errorf("store: replace the data of %s: %w", r.Table.QualifiedName(), err)
	}
	r.table.store.opts.Log.Info("fetched lost data again", "table", r.Table.QualifiedName(), "ranges", len(r.Ranges))
	r.table.store.stats.Refetches.Add(1)
	r.table.store.opts.Listener.Healed(r.Table, Refetched)
	return nil
}

func (r *Refetch) finish(ctx context.Context) error {
	t, s := r.table, r.table.store
	// The quarantine is a courtesy. A node must be able to heal without it.
	if err := r.quarantine(ctx); err != nil {
		s.opts.Log.Warn("cannot keep a copy of the rows that are replaced", "table", r.Table.QualifiedName(),
			"error", err)
	}

	// Once an old SSTable is gone, another must not end the loss by becoming readable. It may have rows whose
	// tombstones were in the first.
	if err := r.step(ctx, r.detachLoss); err != nil {
		return err
	}
	if err := r.removeOld(ctx); err != nil {
		return err
	}
	s.Caches.rows.clear(t)
	s.hasher.RemoveSavedIn(t.dirs[0], r.Ranges)
	// An update that has read its counter just before the loss may have written a shard with the current ID, which has
	// gone with the old data.
	if slices.Contains(r.Table.Flags(), "counter") {
		if err := s.RenewCounterIDIn(r.Ranges); err != nil {
			return err
		}
	}
	return r.step(ctx, func() error {
		return t.changeLoss(func(file *manifestFile) {
			file.Loss.Missing = token.Subtract(file.Loss.Missing, r.Ranges)
		})
	})
}

// detachLoss moves the loss of the Refetch's ranges from the SSTables to the table. The caller holds filesMutex.
func (r *Refetch) detachLoss() error {
	heals := token.Subtract(r.Ranges, r.table.health.currentLoss().NeedsCommand())
	return r.table.changeLoss(func(file *manifestFile) {
		file.Loss.Add(Loss{Missing: r.Ranges, Corrupt: heals})
		file.endLostIn(r.Ranges)
	})
}

// step runs change with filesMutex held, unless the Refetch can no longer succeed.
func (r *Refetch) step(ctx context.Context, change func() error) error {
	t := r.table
	if err := t.filesMutex.LockContext(ctx); err != nil {
		return err
	}
	defer t.filesMutex.Unlock()
	switch {
	case t.isClosed():
		return errDropped(t.id)
	case r.isOvertaken:
		return errRefetchOvertaken
	}
	if err := t.health.checkNotInDoubt(); err != nil {
		return err
	}
	return change()
}

const (
	// quarantineTTL is how long the replaced rows are kept.
	quarantineTTL = 7 * 24 * time.Hour
	// quarantineShare limits a quarantine to that fraction of the free space. Otherwise the quarantines of a lost disk
	// would keep all the data that it replaces.
	quarantineShare = 32
)

// quarantine copies the old partitions in the Refetch's ranges into an expiring snapshot, if they are small enough. It
// skips the SSTables in which those partitions are unreadable.
func (r *Refetch) quarantine(ctx context.Context) (err error) {
	t, s := r.table, r.table.store
	var exports []*transfer.Export
	var bytes int64
	for _, f := range r.old {
		f.Ref()
		if e, err := transfer.NewExport(ctx, t.forTransfer(), []*sstable.Table{f}, r.Ranges); err == nil {
			defer e.Close()
			exports = append(exports, e)
			bytes += e.Size()
		}
	}

	free, reserve, err := s.Space()
	if err != nil || bytes > (free-reserve)/quarantineShare {
		return err
	}

	in, err := s.NewIncoming(t.id, r.Ranges)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, in.Discard()) }()

	for _, e := range exports {
		for _, file := range e.Files {
			if err := in.Copy(file); err != nil && !IsUnreadable(err) {
				return err
			}
		}
	}

	files, err := in.staging.Open()
	if err != nil || len(files) == 0 {
		return err
	}
	defer t.releaseFiles(files)
	return r.keep(ctx, files)
}

// keep links SSTables into a snapshot that expires.
func (r *Refetch) keep(ctx context.Context, files []*sstable.Table) error {
	s := r.table.store
	kept := r.table.forSnapshot(files, s.opts.Cluster.Describe())
	// Outside a step, a TRUNCATE could delete the files while they are being linked.
	return r.step(ctx, func() error {
		return s.Snapshots.catalog.TakeTimed(kept, "recovered-%d-%s", s.opts.Now(), quarantineTTL)
	})
}

// removeOld removes the Refetch's ranges from the old SSTables. It fails if something else has replaced one of them,
// because its rows are then in an SSTable that passes for new.
func (r *Refetch) removeOld(ctx context.Context) error {
	t := r.table
	resume, err := t.pauseCompactions(ctx, true)
	if err != nil {
		return err
	}
	defer resume()
	covered := slices.DeleteFunc(slices.Clone(r.old), func(f *sstable.Table) bool { return !r.covers(f) })
	if err := r.remove(ctx, covered); err != nil {
		return err
	}
	r.release(covered...)
	for _, f := range r.held {
		if err := r.removeFrom(ctx, f); err != nil {
			return err
		}
		r.release(f)
	}
	return nil
}

// release frees the space of old SSTables that have been replaced.
func (r *Refetch) release(files ...*sstable.Table) {
	r.held = withoutFiles(r.held, files)
	r.table.releaseFiles(files)
}

// remove removes whole SSTables.
func (r *Refetch) remove(ctx context.Context, files []*sstable.Table) error {
	if len(files) == 0 {
		return nil
	}
	t := r.table
	return r.step(ctx, func() error {
		if len(withoutFiles(files, t.version.Load().files)) > 0 {
			return errRefetchOvertaken
		}
		if err := t.removeFiles(files); err != nil {
			return err
		}
		t.replaceVersion(func(v *version) *version {
			return &version{active: v.active, flushing: v.flushing, files: withoutFiles(v.files, files)}
		})
		return nil
	})
}

// removeFrom rewrites an SSTable without the Refetch's ranges.
func (r *Refetch) removeFrom(ctx context.Context, f *sstable.Table) error {
	if f.Corruption() == nil {
		err := r.trim(ctx, f)
		if err == nil || !r.turnsOutCorrupt(ctx, f) {
			return err
		}
	}
	return r.salvage(ctx, f)
}

// turnsOutCorrupt reports whether an SSTable that could not be trimmed is corrupt.
func (r *Refetch) turnsOutCorrupt(ctx context.Context, f *sstable.Table) bool {
	if f.Corruption() == nil {
		_ = VerifyOptions{pace: func(int) error { return ctx.Err() }}.check(f) // it marks the SSTable
	}
	return f.Corruption() != nil
}

// trim copies the blocks of an SSTable that lie outside the Refetch's ranges.
func (r *Refetch) trim(ctx context.Context, f *sstable.Table) error {
	c, err := r.choose(f, kindRefetchTrim)
	if err != nil {
		return err
	}
	c.keepRanges = token.Complement(r.Ranges)
	return c.run(ctx)
}

// salvage is trim for a corrupt SSTable. If that has unreadable partitions in other ranges too, they are dropped before
// a good copy has arrived. So their loss is recorded first, and the SSTable is kept in a snapshot.
func (r *Refetch) salvage(ctx context.Context, f *sstable.Table) error {
	c, err := r.choose(f, kindScrub)
	if err != nil {
		return err
	}
	lost := r.table.newLostPartitions(f)
	c.scrub.skipped = r.Ranges
	c.scrub.onLost = lost.addUnreadable
	c.scrub.beforeCommit = func() error {
		others := token.Subtract(lost.Ranges, r.Ranges)
		if len(others) == 0 {
			return nil
		}

		// The refetch may have met an outage that has nothing to do with the loss that it heals.
		if lost.hasReadError && r.table.health.examinationOf(f).Cause != loss.LastingIOError {
			return fmt.Errorf("%s has I/O errors, which may pass: %w", f.Path(), f.Corruption())
		}
		if err := r.table.recordDropped(f, others); err != nil {
			return err
		}
		return r.keep(ctx, []*sstable.Table{f})
	}
	return c.run(ctx)
}

// choose registers a compaction of an old SSTable.
func (r *Refetch) choose(f *sstable.Table, kind compactionKind) (*compaction, error) {
	c, err := r.table.chooseCompaction(kind, pickFile(f.Descriptor()))
	if err != nil {
		return nil, err
	}
	if c == nil {
		return nil, errRefetchOvertaken
	}
	return c, nil
}

// Close ends the Refetch.
func (r *Refetch) Close() {
	t := r.table
	t.filesMutex.Lock()
	t.health.refetch.Store(nil)
	isOpen := !t.isClosed()
	t.filesMutex.Unlock()
	t.releaseFiles(r.held)
	if isOpen {
		_ = t.announceReplaced(context.Background(), r.Ranges) // fails only if its context is canceled
	}
	t.store.Compactor.wake()
}
