package store

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/vfs"
	"helenus/store/commitlog"
	"helenus/store/index"
	"helenus/store/repairhash"
	"helenus/store/snapshot"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

// pendingDrops removes the files of dropped tables in the background. Several workers run at once, because each removal
// waits for many syncs.
type pendingDrops struct {
	store *Store

	mu      checked.Mutex // guards the fields below
	queue   []*droppedTable
	pending map[schema.TableID]*droppedTable // queued or being removed
	workers int
}

// droppedTable is a table whose files are being removed.
type droppedTable struct {
	table   *table
	record  *dropRecord
	removed chan struct{} // closed when its files are removed
}

// dropWorkersMax is how many tables are removed at once.
const dropWorkersMax = 8

// enqueue schedules the removal of tables that are no longer in the tableSet. Store.Close waits for it.
func (d *pendingDrops) enqueue(n *dropRecord) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.pending == nil {
		d.pending = map[schema.TableID]*droppedTable{}
	}
	n.left.Store(int32(len(n.tables)))
	for _, t := range n.tables {
		x := &droppedTable{t, n, make(chan struct{})}
		d.queue = append(d.queue, x)
		d.pending[t.id] = x
		if d.workers < dropWorkersMax {
			d.workers++
			d.store.run.Go(d.work)
		}
	}
}

func (d *pendingDrops) dequeue() *droppedTable {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.queue) == 0 {
		d.workers--
		return nil
	}
	x := d.queue[0]
	d.queue = d.queue[1:]
	return x
}

func (d *pendingDrops) work() {
	for x := d.dequeue(); x != nil; x = d.dequeue() {
		if err := x.table.removeDropped(x.record); err != nil {
			d.store.opts.Log.Error("cannot remove all files of a dropped table", "dirs", x.table.dirs, "error", err)
		}
		if x.record.left.Add(-1) == 0 {
			d.removeRecord(x.record)
		}
		d.mu.Lock()
		delete(d.pending, x.table.id)
		d.mu.Unlock()
		close(x.removed)
	}
}

// await waits until the files of a dropped table are removed.
func (d *pendingDrops) await(id schema.TableID) {
	d.mu.Lock()
	x := d.pending[id]
	d.mu.Unlock()
	if x != nil {
		<-x.removed
	}
}

// has reports whether the files of a dropped table are still being removed.
func (d *pendingDrops) has(id schema.TableID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.pending[id] != nil
}

// awaitAll waits for all tables that have been dropped until now.
func (d *pendingDrops) awaitAll(ctx context.Context) error {
	d.mu.Lock()
	all := slices.Collect(maps.Values(d.pending))
	d.mu.Unlock()
	// In the order of the map, concurrent callers would return in a random order, which no simulation could replay.
	slices.SortFunc(all, func(a, b *droppedTable) int { return compareIDs(a.table.id, b.table.id) })
	for _, x := range all {
		select {
		case <-x.removed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// removeDropped takes the automatic snapshot of a dropped table and removes its SSTables, log records and directories.
// If a crash interrupts it, the next start calls it again.
func (t *table) removeDropped(n *dropRecord) error {
	defer t.pauseAllCompactions()()
	t.filesMutex.Lock()
	defer t.filesMutex.Unlock()

	v, upTo := t.detachVersion()
	if v == nil {
		return nil
	}

	// Writes that have pinned a memtable may still be acknowledged, so the snapshot must wait for their rows.
	for _, g := range v.memtables() {
		g.writers.Wait()
	}

	files, err := t.removeDroppedData(n, v, upTo)

	t.dropped.Store(true)
	t.leaveDirectory()
	t.store.hasher.RemoveSaved(t.dirs[0])
	t.store.Caches.rows.clear(t)
	t.releaseFiles(files[len(v.files):])
	v.release()
	err = errors.Join(err, t.finishRemovals())
	err = errors.Join(err, t.removeDir())
	t.store.memory.wakeWriter()

	if err != nil {
		return fmt.Errorf("store: drop %s: %w", t.def.Load().QualifiedName(), err)
	}
	return nil
}

// removeDroppedData removes the SSTables, log records and manifest of a dropped table. Even after an error, it returns
// the SSTables of snapshotDropped, which the caller must release.
func (t *table) removeDroppedData(n *dropRecord, v *version, upTo commitlog.Position) ([]*sstable.Table, error) {
	files, err := t.snapshotAndRemoveFiles(n, v, upTo)

	// If the metadata is rolled back, a replay would bring back rows whose tombstones were in the removed SSTables.
	// If the discard fails, discardRetiredLog tries again.
	_ = t.store.log.DiscardSync(commitlog.TableID(t.id), upTo)

	// The manifest stays as long as its SSTables do, so that they are never mistaken for another table's.
	if err != nil {
		return files, err
	}
	if err := t.handOverSequence(); err != nil {
		return files, err
	}
	return files, t.manifest.remove()
}

// snapshotAndRemoveFiles removes the SSTables of a dropped table once they are in its automatic snapshot. It returns
// the SSTables of snapshotDropped, even after an error.
func (t *table) snapshotAndRemoveFiles(n *dropRecord, v *version, upTo commitlog.Position) ([]*sstable.Table, error) {
	// Keep the SSTables rather than lose data without a snapshot.
	logKept := func(err error) {
		t.store.opts.Log.Error("cannot snapshot a dropped table, keeping its SSTables", "dirs", t.dirs, "error", err)
	}

	files, err := t.snapshotDropped(n, v, upTo)
	if err != nil {
		logKept(err)
		return files, err
	}
	if err := t.setAsideCopies(files, n); err != nil {
		logKept(err)
		return files, err
	}

	if len(files) == 0 {
		return files, nil
	}
	return files, t.removeFiles(files)
}

// refusedPrefix begins the names of the snapshots that setAsideCopies creates.
const refusedPrefix = "refused-"

// setAsideCopies moves the SSTables that an operator has copied into the directories of a dropped table, and that it
// has not loaded, into the snapshot refused-<ms>. own are the SSTables that are about to be removed with the table.
// It can be repeated after a crash.
func (t *table) setAsideCopies(own []*sstable.Table, n *dropRecord) error {
	// If the table has no SSTables of its own, the drop may have finished already, and the copies may be meant for the
	// next generation. That does not hold for SSTables that were unlisted before the drop: they may be obsolete, and a
	// refresh would bring their rows back.
	if len(own) == 0 && (n.resumed || len(t.unlistedSSTables()) == 0) {
		return nil
	}

	// The restore may include the table's own SSTables. A refresh would load the rest without their tombstones, so all
	// are set aside together.
	restored, err := t.sstablesBesides(own)
	if err != nil || len(restored) == 0 {
		return err
	}

	var kept []transfer.Location
	for _, f := range own {
		kept = append(kept, transfer.Location{Dir: f.Dir(), Descriptor: f.Descriptor()})
	}
	tag := fmt.Sprintf("%s%d", refusedPrefix, n.at[t.id].UnixMilli())
	for _, x := range slices.Concat(restored, kept) {
		if err := t.store.addToSnapshot(x, tag); err != nil {
			return err
		}
	}

	// The originals are removed only now that all links are durable, so that a crash cannot leave the operator without
	// a complete copy.
	for _, x := range restored {
		if err := transfer.Remove(t.store.opts.FS, x); err != nil {
			return err
		}
	}

	t.store.opts.Log.Error("a truncated or dropped table had SSTables that it had not loaded; they are now in a "+
		"snapshot, together with its own; to restore them, copy them again",
		"table", t.def.Load().QualifiedName(), "snapshot", tag)
	return nil
}

// addToSnapshot links an SSTable that is not open into a snapshot without a manifest.
func (s *Store) addToSnapshot(x transfer.Location, tag string) error {
	return s.Snapshots.catalog.AddFiles(x.Dir, tag, func(dir string) error {
		return transfer.Link(s.opts.FS, x, transfer.Location{Dir: dir, Descriptor: x.Descriptor}, false)
	})
}

// snapshotDropped flushes a dropped table's memtables and takes its automatic snapshot, if that is enabled. It returns
// all SSTables, starting with the SSTables of v.
func (t *table) snapshotDropped(n *dropRecord, v *version, upTo commitlog.Position) ([]*sstable.Table, error) {
	files := slices.Clone(v.files)
	if !t.keepsSnapshots() {
		return files, nil
	}

	catalog, tag := t.store.Snapshots.catalog, snapshot.DroppedTag
	if t.truncated {
		tag = snapshot.TruncatedTag
	}
	if n.resumed {
		if kept, err := catalog.RecoverDropped(t.forSnapshot(nil, nil), tag, n.at[t.id]); kept || err != nil {
			return files, err
		}
	}

	for _, g := range v.memtables() {
		if g.memtable.IsEmpty() {
			continue
		}
		written, err := t.writeMemtable(g, upTo)
		// Snapshot only the SSTables that exist. Failing here would keep them from being removed.
		if vfs.DiskFull(err) || isUnflushable(err) {
			t.warnOfPartialSnapshot(err)
			break
		}
		if err != nil {
			return files, err
		}
		files = append(files, written...)
	}

	if t.truncated && len(files) == 0 {
		return nil, nil
	}
	dropped := t.forSnapshot(files, n.cluster)
	dropped.Schema = n.from
	return files, catalog.TakeDropped(dropped, tag, n.at[t.id], t.store.opts.AutoSnapshotTTL)
}

func (t *table) warnOfPartialSnapshot(err error) {
	t.store.opts.Log.Warn("cannot flush the table; the automatic snapshot omits rows that were not flushed",
		"table", t.def.Load().QualifiedName(), "error", err)
}

// detachVersion removes the table's version and returns it, so that no further read or write can start. It also returns
// the end of the commit log. All of the table's records up to that position are in the version's memtables, or are
// about to be applied to them.
func (t *table) detachVersion() (*version, commitlog.Position) {
	s := t.store
	s.memtableSwitch.Lock()
	defer s.memtableSwitch.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	v := t.version.Swap(nil)
	if v != nil {
		s.totalFileBytes.Add(-v.fileBytes())
	}
	return v, s.log.Appended()
}

// removeDir removes the table's index entries and saved repair hashes, and then its directories if they are empty. A
// directory remains if it still contains open index entries, snapshots or an operator's own files.
func (t *table) removeDir() error {
	t.directory.mu.Lock()
	defer t.directory.mu.Unlock()
	if t.directory.users > 0 { // the directories have the files of another generation too
		return t.indexes.RemoveEmptyDirs()
	}
	// vfs.Paced would have to free open entries at once. The release of their SSTable removes them, and comes back here.
	if t.indexes.HasOpenEntries() {
		return nil
	}
	var errs []error
	for _, dir := range t.dirs {
		errs = append(errs, removeTableDir(t.store.opts.FS, dir))
	}
	return errors.Join(errs...)
}

// removeTableDir removes what the store has derived from the SSTables of a directory, and then the directory if it is
// empty.
func removeTableDir(fsys vfs.FS, dir string) error {
	return errors.Join(
		vfs.RemoveAll(fsys, dir+"/"+index.DirName),
		vfs.RemoveAll(fsys, dir+"/"+repairhash.DirName),
		vfs.RemoveEmpty(fsys, dir),
	)
}
