package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/token"
	"helenus/store/compact"
	"helenus/store/loss"
	"helenus/store/sstable"
)

// This file takes back an SSTable that was absent or unreadable. It is opened again, because the earlier instance may
// have descriptors of a file system that is gone. An absent SSTable returns only to the ranges in which it is still
// lost. The others have been refetched, cleaned up or accepted, and tombstones may have been purged there.

var (
	errOtherSSTable = errors.New("another SSTable has its name")
	errInUse        = errors.New("it verifies, and returns after the running refetch or compaction")
)

// AbsentFile is a listed SSTable whose files were missing or overwritten when the node started.
type AbsentFile struct {
	Name string // of its Data.db, without a directory
	// Obstacle is why a file of that name was not taken back. It is nil if there is no such file.
	Obstacle error
}

// AbsentFiles lists a table's absent SSTables by name, and the table's directories that have had no SSTable since the
// start.
func (s *Store) AbsentFiles(id schema.TableID) (files []AbsentFile, emptyDirs []string) {
	t := s.table(id)
	if t == nil {
		return nil, nil
	}

	file, _ := t.manifest.current()
	examined := orZero(t.health.examined.Load())
	for _, name := range slices.Sorted(maps.Keys(file.SSTables)) {
		if file.SSTables[name].Cause == loss.Absent {
			files = append(files, AbsentFile{name + "-" + string(sstable.Data), examined[name].Obstacle})
		}
	}
	return files, orZero(t.health.awaitedDirs.Load())
}

// examineAbsent looks for an absent SSTable, takes it back if it can, and updates e.
func (t *table) examineAbsent(ctx context.Context, name string, entry manifestEntry, e *loss.Examination) error {
	d, _, ok := sstable.ParseFile(name + "-" + string(sstable.Data))
	if !ok {
		return errors.New("the manifest has an invalid name")
	}

	e.Cause = loss.Absent
	e.Obstacle = nil
	for _, dir := range t.dirs {
		if _, err := t.store.opts.FS.Stat(dir + "/" + d.File(sstable.Data)); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		e.Obstacle = t.readmit(ctx, dir, d, entry, nil)
		if e.Obstacle == nil {
			*e = loss.Examination{}
			return nil
		}
	}
	return ctx.Err()
}

// readmit verifies the files of a listed SSTable, puts it into the version, and ends its loss. failed is its instance
// in the version, or nil if it is absent.
func (t *table) readmit(
	ctx context.Context, dir string, d sstable.Descriptor, entry manifestEntry, failed *sstable.Table,
) error {
	if err := t.verifyAgain(ctx, dir, d, entry); err != nil {
		return err
	}
	f, err := t.openFile(dir, d, t.store.opts.created(dir+"/"+d.File(sstable.Data)))
	if err != nil {
		return err
	}
	defer t.releaseFiles([]*sstable.Table{f})

	switch {
	case failed != nil:
		err = t.replaceInstance(failed, f)
	case returnsWhole(f, entry):
		err = t.addReturned(f, entry)
	default:
		return t.trimReturned(ctx, f, entry)
	}
	if err != nil {
		return err
	}

	t.store.opts.Log.Info("an SSTable is readable again", "table", t.def.Load().QualifiedName(), "file", f.Path())
	t.store.Caches.rows.clear(t)
	t.store.Compactor.wake()
	return nil
}

// verifyAgain checks that the files in dir are the listed SSTable, and are intact on the device. It changes no file,
// because an operator may still be copying them.
func (t *table) verifyAgain(ctx context.Context, dir string, d sstable.Descriptor, entry manifestEntry) error {
	f, err := t.openAside(dir, d)
	if err != nil {
		return err
	}
	defer t.releaseFiles([]*sstable.Table{f})
	if !entry.describes(f) {
		return errOtherSSTable
	}

	// The page cache would hide a bad sector, and may hold a block that was read wrongly.
	f.Evict()
	scheduler := t.store.opts.Scheduler
	return scheduler.Do(elastic.Compaction, func() error {
		pace := func(bytes int) error {
			return errors.Join(ctx.Err(), scheduler.PaceDisk(ctx, elastic.Compaction, int64(bytes)))
		}
		if err := f.VerifyChecksums(pace); err != nil {
			return err
		}

		// Rows that could not be decoded may have right checksums.
		if entry.Cause == loss.Corrupt {
			return f.Verify(true)
		}
		return f.Corruption()
	})
}

// openAside opens an SSTable read-only. The table and its indexes do not treat this instance as one of their own
// SSTables.
func (t *table) openAside(dir string, d sstable.Descriptor) (*sstable.Table, error) {
	o := t.openOptions(dir, d, t.store.opts.Now())
	o.ReadOnly = true
	o.OnCorruption = nil
	o.Closed = nil
	return sstable.Open(o)
}

// returnsWhole reports whether all partitions of an absent SSTable are known to be where it is still lost.
func returnsWhole(f *sstable.Table, entry manifestEntry) bool {
	if f.Unreadable() {
		return false
	}
	bytes, err := f.BytesInRanges(entry.Lost)
	return err == nil && bytes == f.DataBytes()
}

// checkMayReturn returns errInUse if an SSTable must not enter the version now. entry is what the manifest had when the
// SSTable was examined. The caller holds filesMutex.
func (t *table) checkMayReturn(f *sstable.Table, entry manifestEntry) error {
	if t.isClosed() {
		return errDropped(t.id)
	}

	// A refetch has chosen its old SSTables, and would take this one for new.
	if t.health.refetch.Load() != nil {
		return errInUse
	}

	// A cleanup, a TRUNCATE or an operator may have ended a part of the loss during the verification.
	file, _ := t.manifest.current()
	now, isListed := file.SSTables[f.Descriptor().String()]
	if !isListed || !slices.Equal(now.Lost, entry.Lost) {
		return errInUse
	}
	return f.SetSchema(t.def.Load()) // the table may have been altered since f was opened
}

// replaceInstance puts a new instance of an SSTable in the place of the one that has failed.
func (t *table) replaceInstance(failed, f *sstable.Table) error {
	t.filesMutex.Lock()
	defer t.filesMutex.Unlock()
	name := f.Descriptor().String()
	file, _ := t.manifest.current()
	entry := file.SSTables[name]
	if err := t.checkMayReturn(f, entry); err != nil {
		return err
	}

	// A compaction that has the failed instance would delete the files under the new one.
	t.replaceVersion(func(v *version) *version {
		files := v.files
		if t.busyLocked()[failed] == nil && slices.Contains(files, failed) {
			files = append(withoutFiles(files, []*sstable.Table{failed}), f)
		}
		return &version{active: v.active, flushing: v.flushing, files: files}
	})
	if !t.hasInVersion(f) {
		return errInUse
	}

	defer t.store.opts.Listener.HealthChanged()
	if len(entry.Lost) == 0 {
		return nil
	}
	return t.changeLoss(func(file *manifestFile) { file.setLost(name, nil, loss.NoCause) })
}

// addReturned puts an absent SSTable into the version.
func (t *table) addReturned(f *sstable.Table, entry manifestEntry) error {
	t.filesMutex.Lock()
	defer t.filesMutex.Unlock()
	if err := t.checkMayReturn(f, entry); err != nil {
		return err
	}

	// The version must follow the manifest even if only one copy was written. A later version would otherwise have
	// neither the SSTable nor its loss.
	name := f.Descriptor().String()
	err := t.manifest.update(func(file *manifestFile) { file.setLost(name, nil, loss.NoCause) })
	if file, _ := t.manifest.current(); file.SSTables[name].Cause == loss.Absent {
		return err
	}

	// The SSTable comes first. A compaction that sees the end of the loss may purge, and must see the SSTable too.
	t.replaceVersion(func(v *version) *version {
		return &version{active: v.active, flushing: v.flushing, files: append(slices.Clone(v.files), f)}
	})
	t.stopAwaiting(f.Dir())
	t.publishLoss()

	if t.health.currentLoss().ServesAll() {
		t.store.opts.Listener.Ingested(t.def.Load()) // the table has been waiting for a base backup
	}
	return nil
}

// trimReturned replaces an absent SSTable with a copy of the ranges in which it is still lost, and takes that back. The
// copy is absent too until then, so a crash needs no special care.
func (t *table) trimReturned(ctx context.Context, f *sstable.Table, entry manifestEntry) error {
	s := t.store
	if err := s.CheckSpaceFor(f.Bytes()); err != nil {
		return err
	}

	var copies []*sstable.Table
	job := &compact.Job{
		FS: s.opts.FS, Dir: f.Dir(), TxnID: t.newTxnID(), NewID: t.newID, Inputs: []*sstable.Table{f},
		Table: outputDefinition(t.def.Load(), []*sstable.Table{f}), Partitioner: s.opts.Partitioner,
		HostID: s.opts.HostID, ColumnIndexBytes: s.columnIndexBytes(), Limits: s.opts.limits,
		Throttle: s.opts.CompactionThrottle,
	}
	job.Open = func(written []sstable.Descriptor) (err error) {
		copies, err = t.openOutputs(job.Dir, written, s.opts.Now())
		return err
	}
	job.Decide = func() error { return t.listTrimmed(f, entry, copies) }
	defer func() { t.releaseFiles(copies) }()

	var result *compact.Result
	err := s.opts.Scheduler.Do(elastic.Compaction, func() (err error) {
		result, err = compact.Trim(ctx, job, entry.Lost)
		return err
	})
	if errors.Is(err, sstable.ErrInDoubt) {
		t.refuseInDoubt(err)
	}
	if err != nil {
		return fmt.Errorf("remove the ranges that are no longer lost: %w", err)
	}

	t.filesMutex.Lock()
	t.retire([]*sstable.Table{f}, result.Retire())
	t.filesMutex.Unlock()

	for _, c := range copies {
		if err := t.readmit(ctx, c.Dir(), c.Descriptor(), absentEntry(c, entry.Lost), nil); err != nil {
			return err
		}
	}
	return nil
}

// listTrimmed is the deciding step of trimReturned.
func (t *table) listTrimmed(f *sstable.Table, entry manifestEntry, copies []*sstable.Table) error {
	t.filesMutex.Lock()
	defer t.filesMutex.Unlock()
	if err := t.checkMayReturn(f, entry); err != nil {
		return err
	}

	return t.changeLoss(func(file *manifestFile) {
		file.replace(nil, []*sstable.Table{f})
		for _, c := range copies {
			file.SSTables[c.Descriptor().String()] = absentEntry(c, entry.Lost)
		}
	})
}

func absentEntry(f *sstable.Table, lost []token.Range) manifestEntry {
	e := entryOf(f)
	e.Lost, e.Cause = lost, loss.Absent
	return e
}

// awaitDirs keeps SSTables out of some directories, because absent SSTables may appear there. It is called while the
// table is opened.
func (t *table) awaitDirs(dirs []string) {
	t.health.awaitedDirs.Store(&dirs)
	if err := t.health.checkDirs(t.dirs); err != nil {
		t.markUnflushable(fmt.Errorf("store: flush %s: %w", t.def.Load().QualifiedName(), err))
	}
}

// StopAwaitingDirs lets a table write to its empty directories again, because an operator has decided that no volume
// will be mounted there. BeginRefetch does that too. It lasts until the next start.
func (s *Store) StopAwaitingDirs(ctx context.Context, id schema.TableID) error {
	t := s.table(id)
	if t == nil {
		return nil
	}
	if err := t.filesMutex.LockContext(ctx); err != nil {
		return err
	}
	defer t.filesMutex.Unlock()

	if !t.isClosed() {
		t.stopAwaiting(t.dirs...)
	}
	return nil
}

// stopAwaiting lets SSTables be written to some directories again. The caller holds filesMutex.
func (t *table) stopAwaiting(dirs ...string) {
	awaited := orZero(t.health.awaitedDirs.Load())
	if len(awaited) == 0 {
		return
	}

	wasUnflushable := t.health.checkDirs(t.dirs) != nil
	awaited = slices.DeleteFunc(slices.Clone(awaited), func(dir string) bool { return slices.Contains(dirs, dir) })
	t.health.awaitedDirs.Store(&awaited)
	if !wasUnflushable {
		return
	}

	// Nothing else retries the flushes that were refused.
	t.markFlushable()
	t.store.flusher.report(t.flushInactiveLocked())
}
