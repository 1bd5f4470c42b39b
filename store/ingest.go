package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/snapshot"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

// transferTable implements transfer.Table.
type transferTable struct{ t *table }

func (t *table) forTransfer() transfer.Table { return transferTable{t} }

// FS implements transfer.Table.
func (tt transferTable) FS() vfs.FS { return tt.t.store.opts.FS }

// Background implements transfer.Table.
func (tt transferTable) Background(work func()) {
	tt.t.store.opts.Scheduler.Run(elastic.Compaction, work)
}

// Def implements transfer.Table.
func (tt transferTable) Def() *schema.Table { return tt.t.def.Load() }

// PickDir implements transfer.Table.
func (tt transferTable) PickDir() string { return tt.t.pickDir() }

// Release implements transfer.Table.
func (tt transferTable) Release(files []*sstable.Table) { tt.t.releaseFiles(files) }

// Open implements transfer.Table.
func (tt transferTable) Open(dir string, d sstable.Descriptor, valueBytesMax int64) (*sstable.Table, error) {
	options := tt.t.openOptions(dir, d, tt.t.store.opts.Now())
	options.Limits.ValueBytes = valueBytesMax
	return tt.t.openFileWith(options)
}

// ValueBytesMax implements transfer.Table. A compaction holds a value several times. Whatever a client can write is
// accepted.
func (tt transferTable) ValueBytesMax() int64 {
	return max(tt.t.store.opts.Budget.Limit()/32, int64(tt.t.store.MutationBytesMax()))
}

// NewWriter implements transfer.Table.
func (tt transferTable) NewWriter() sstable.WriterOptions {
	t, o := tt.t, &tt.t.store.opts
	return sstable.WriterOptions{
		FS:               o.FS,
		Table:            t.def.Load(),
		Partitioner:      o.Partitioner,
		Descriptor:       sstable.Descriptor{ID: t.newID()},
		ColumnIndexBytes: t.store.columnIndexBytes(),
		Limits:           o.limits,
	}
}

// Incoming is a set of streamed or imported SSTables that will be added to a table together. They are invisible until
// Ingest. Several goroutines may add SSTables at once.
//
// A row in these SSTables may be deleted while they are in transit. If the table purged the tombstone before they
// arrive, the row would come back. So while an Incoming exists, the table purges only tombstones that were already
// purgeable when the Incoming was created. For this to be safe, create the Incoming before the sender chooses the
// SSTables to send.
type Incoming struct {
	// Published may be set before Ingest. It means that the changefeeds have had all these rows from their source.
	Published bool

	table     *table
	staging   *transfer.Staging
	received  *Received // nil until Open
	ranges    []token.Range
	announced bool // Listener.Ingesting was called, and Listener.Ingested is due
	discarded bool
	hold      *PurgeHold
}

// File starts receiving one SSTable; see transfer.Staging.File.
func (in *Incoming) File(wrote func(bytes int64) error) (*transfer.IncomingFile, error) {
	return in.staging.File(wrote)
}

// Copy adds an SSTable that this node has exported, usually from another table with the same columns.
func (in *Incoming) Copy(from *transfer.ExportFile) error { return in.staging.Copy(from) }

// Staging returns the SSTables that were received, for the checks of a load and to pass them on.
func (in *Incoming) Staging() *transfer.Staging { return in.staging }

// Discard removes the staged SSTables and lets the table purge tombstones again. After Ingest it does nothing.
func (in *Incoming) Discard() error {
	in.table.mu.Lock()
	in.discarded = true
	in.table.mu.Unlock()
	in.hold.Release()
	if in.received != nil {
		in.received.close()
	}
	err := in.staging.Discard()
	if in.table.dropped.Load() {
		err = errors.Join(err, in.table.removeDir())
	}
	return err
}

// NewIncoming starts an Incoming for a table. It must be ended by Ingest or Discard. A crash discards it. ranges
// are the token ranges that the SSTables are a copy of, for the Listener; nil means the whole ring.
func (s *Store) NewIncoming(id schema.TableID, ranges []token.Range) (*Incoming, error) {
	t := s.table(id)
	if t == nil {
		return nil, errDropped(id)
	}
	if err := t.health.checkDirs(t.dirs); err != nil {
		return nil, fmt.Errorf("store: add SSTables to %s: %w", t.def.Load().QualifiedName(), err)
	}

	return &Incoming{
		table:   t,
		ranges:  ranges,
		staging: transfer.NewStaging(t.forTransfer(), strconv.FormatUint(t.directory.sequence.Add(1), 10)),
		hold:    t.holdPurging(),
	}, nil
}

// BuildIndexes builds the index entries of the SSTables, all of which must have been received. Otherwise they are built
// after Ingest, and until then each query by index scans all these rows. It reads every row, so the caller should hold
// no lock.
func (in *Incoming) BuildIndexes(ctx context.Context) error {
	if len(in.table.indexes.All()) == 0 {
		return nil
	}

	// The stream has checked the space only for the SSTables. On a full disk, their entries wait like all others.
	if err := in.table.store.CheckSpaceFor(0); err != nil {
		return nil //nolint:nilerr // indexLoop reports it
	}

	received, err := in.Open()
	if err != nil {
		return err
	}
	return in.table.indexes.BuildForStaged(ctx, received.files)
}

// Narrow reduces the ranges that were given to NewIncoming to the ranges that the sender has chosen to send.
func (in *Incoming) Narrow(ranges []token.Range) { in.ranges = ranges }

// Ingest atomically adds the SSTables of an Incoming to its table. If it returns nil they are visible and durable; a
// crash before that leaves the table unchanged. An SSTable that does not match the table's definition causes an error
// that names it. After an error, retry or call Discard.
//
// The rows are reconciled with existing ones by timestamp. They bypass the commit log.
func (s *Store) Ingest(ctx context.Context, in *Incoming) error {
	assert.That(!in.discarded, "store: Ingest after Discard would report success without adding any SSTable")
	var err error
	if sets := in.staging.Staged(); len(sets) > 0 {
		err = in.table.ingest(ctx, in, sets)
	} else {
		err = in.announceEmpty(ctx)
	}
	if in.announced {
		in.announced = false
		s.opts.Listener.Ingested(in.table.def.Load())
	}
	if err != nil {
		return fmt.Errorf("store: ingest SSTables into %s: %w", in.table.def.Load().QualifiedName(), err)
	}
	// Discard releases the purge horizon, so it must wait until the SSTables are in the version. Before that, a
	// compaction could purge the tombstones that shadow their rows. A failure of Discard loses nothing, because the
	// table has its own hard links to the files by now.
	if err := in.Discard(); err != nil {
		s.opts.Log.Warn("cannot remove the staging directory of ingested SSTables, will retry at the next start",
			"dirs", in.table.dirs, "error", err)
	}

	// Until now the SSTables had a second link, and a compaction would have taken them for a snapshot's.
	s.Compactor.wake()
	return nil
}

// announceEmpty reports a copy without SSTables to the Listener. It means that the ranges have no rows, whatever an
// earlier base backup has.
func (in *Incoming) announceEmpty(ctx context.Context) error {
	if err := in.table.filesMutex.LockContext(ctx); err != nil {
		return err
	}
	defer in.table.filesMutex.Unlock()
	in.announceLocked()
	return nil
}

// announceLocked notifies the Listener that the SSTables are about to be added. The caller holds filesMutex.
func (in *Incoming) announceLocked() {
	if !in.table.isClosed() {
		in.announced = true
		in.table.store.opts.Listener.Ingesting(in.table.def.Load(), in.ranges)
	}
}

func (t *table) ingest(ctx context.Context, in *Incoming, sets []transfer.Location) error {
	s := t.store
	txn, fresh, err := t.openInTransaction(in, sets)
	if err != nil {
		return err
	}
	defer func() { t.releaseFiles(fresh) }()

	if err = t.filesMutex.LockContext(ctx); err != nil {
		return errors.Join(err, txn.Abort())
	}
	defer t.filesMutex.Unlock()

	if err := t.prepareIngestLocked(fresh, sets); err != nil {
		return errors.Join(err, txn.Abort())
	}

	// The Listener is notified before the commit, because these rows are in no commit log. A crash right after the
	// commit would otherwise leave no record that the log is incomplete.
	in.announceLocked()
	if !in.Published {
		s.opts.Listener.Unlogged(t.def.Load(), in.ranges)
		defer s.opts.Listener.Unlogged(t.def.Load(), in.ranges)
	}

	if err := t.commitIngestLocked(fresh, txn); err != nil {
		// The SSTables are not in the version, but recovery may add them. Failing the store also stops its background
		// compactions, which could otherwise purge the tombstones that shadow their rows.
		if errors.Is(err, sstable.ErrInDoubt) {
			t.refuseInDoubt(err)
		}
		return err
	}

	// The SSTables become visible only after the commit. Otherwise reads and repairs could rely on rows that a crash
	// then rolls back.
	t.replaceVersion(func(v *version) *version {
		return &version{active: v.active, flushing: v.flushing, files: append(slices.Clone(v.files), fresh...)}
	})

	// Cached partitions lack the new rows and tombstones, and would keep serving the old data.
	s.Caches.rows.clear(t)
	return nil
}

// prepareIngestLocked checks that the opened SSTables fit the table as it is now, and links them into the incremental
// backups. The caller holds filesMutex.
func (t *table) prepareIngestLocked(fresh []*sstable.Table, sets []transfer.Location) error {
	if t.isClosed() {
		return errDropped(t.id)
	}

	for _, f := range fresh {
		if err := f.SetSchema(t.def.Load()); err != nil { // the table may have been altered since f was opened
			return err
		}
	}
	if err := t.checkFields(fresh); err != nil {
		return err
	}

	// These SSTables never pass through a flush, so the incremental backups would otherwise lack their rows.
	for _, x := range sets {
		if err := t.backUpIfEnabled(x.Dir, x.Descriptor); err != nil {
			return err
		}
	}
	return nil
}

// commitIngestLocked commits the transaction of an ingestion and releases its log. The error matches sstable.ErrInDoubt
// if the transaction may have taken effect. The caller holds filesMutex.
func (t *table) commitIngestLocked(fresh []*sstable.Table, txn *sstable.Txn) error {
	if err := txn.CommitBy(func() error { return t.manifest.replace(fresh, nil) }); err != nil {
		return err
	}
	if err := txn.Release(); err != nil {
		return fmt.Errorf("%w: %w", sstable.ErrInDoubt, err)
	}
	return nil
}

// checkFields returns an error if received SSTables were written with a newer user-defined type than the table has.
// Reads and compactions would merge their rows and elements if they differ only in the new fields.
func (t *table) checkFields(files []*sstable.Table) error {
	def := t.def.Load()
	if def.Staged {
		return nil // the definition comes from a backup, and no retry would find a newer one
	}
	for _, f := range files {
		if err := f.CheckFields(def); err != nil {
			return err
		}
	}
	return nil
}

// openInTransaction links the SSTables into the table's directory within a transaction that has not been committed yet,
// and opens them.
func (t *table) openInTransaction(
	in *Incoming, sets []transfer.Location,
) (txn *sstable.Txn, fresh []*sstable.Table, err error) {
	s := t.store
	dirs := []string{sets[0].Dir}
	for _, x := range sets {
		if !slices.Contains(dirs, x.Dir) {
			dirs = append(dirs, x.Dir)
		}
	}
	if txn, err = sstable.Begin(s.opts.FS, dirs[0], sstable.OpStream, t.newTxnID(), dirs[1:]...); err != nil {
		return nil, nil, err
	}

	fresh, err = t.linkAndOpen(in, dirs, sets, txn)
	if err != nil {
		return nil, nil, errors.Join(err, txn.Abort())
	}
	return txn, fresh, nil
}

// linkAndOpen adds the staged SSTables to txn, links them into dirs and opens them. After an error none of them is
// open, and the caller must abort txn.
func (t *table) linkAndOpen(
	in *Incoming, dirs []string, sets []transfer.Location, txn *sstable.Txn,
) ([]*sstable.Table, error) {
	for _, x := range sets {
		if err := txn.AddIn(x.Dir, x.Descriptor); err != nil {
			return nil, err
		}
	}

	// The SSTables are linked only after the transaction lists them, so that recovery removes them after a crash.
	// Otherwise the next start could load some of them, such as a row without its tombstone.
	if err := in.staging.Link(dirs, sets); err != nil {
		return nil, err
	}

	for _, dir := range dirs {
		if err := t.indexes.MoveEntries(in.staging.DirIn(dir), dir); err != nil {
			return nil, err
		}
	}

	var fresh []*sstable.Table
	for _, x := range sets {
		f, err := t.openFile(x.Dir, x.Descriptor, t.store.opts.Now())
		if err != nil {
			t.releaseFiles(fresh)
			return nil, err
		}
		fresh = append(fresh, f)
	}
	return fresh, nil
}

// Import adds the SSTables in the given directories to a table, which stays readable and writable. They may have been
// written by Cassandra, and are converted if necessary. All directories are imported or none, and none if they hold
// an incomplete snapshot. The files of a snapshot stay where they are, even without ImportOptions.Copy.
func (s *Store) Import(ctx context.Context, id schema.TableID, dirs []string, o transfer.ImportOptions) error {
	t := s.table(id)
	if t == nil {
		return errDropped(id)
	}

	live, err := s.liveDirs()
	if err != nil {
		return fmt.Errorf("store: import into %s: %w", t.def.Load().QualifiedName(), err)
	}
	for _, dir := range dirs {
		// An import normally removes its source files, so importing a live directory would delete SSTables that are in
		// use.
		owner, err := live.owner(dir)
		if err != nil {
			return errUnreadableImportDir(dir, err)
		}
		if _, err := s.opts.FS.List(dir); err != nil {
			return errUnreadableImportDir(dir, err)
		}

		switch {
		case owner == t:
			return helenus.Invalid("Directory %s is the table's own data directory; use refresh to load new "+
				"SSTables from it", dir)
		case owner != nil:
			return helenus.Invalid("Directory %s holds %s", dir, owner.describeLiveData())
		}
	}

	// The SSTable that an incomplete snapshot lacks may have the tombstones for rows in the others, so importing the
	// rest could resurrect those rows.
	if err := snapshot.CheckComplete(s.opts.FS, dirs); err != nil {
		return helenus.Invalid("Nothing was imported: %v", err)
	}

	// A snapshot may be the only backup, and the operator needs it again if the restore has to be repeated.
	isSnapshot, err := snapshot.Includes(s.opts.FS, dirs)
	if err != nil {
		return helenus.Invalid("Nothing was imported: %v", err)
	}

	batches, err := s.listImport(dirs)
	if err != nil {
		return helenus.Invalid("Nothing was imported: %v", err)
	}

	// One directory may have the tombstones for rows in another. If they were admitted separately, the rows could be
	// added or sent to other replicas without those tombstones.
	err = t.importSSTables(ctx, batches, o.Copy || isSnapshot, o)
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	s.opts.Log.Error("cannot import SSTables", "table", t.def.Load().QualifiedName(), "dirs", dirs, "error", err)
	return helenus.Invalid("The import failed: %v", err)
}

func errUnreadableImportDir(dir string, cause error) error {
	return helenus.Invalid("Directory %s cannot be read: %v", dir, cause)
}

// listImport returns the SSTables in the directories of an import.
func (s *Store) listImport(dirs []string) (batches []transfer.Batch, err error) {
	listed := map[string]bool{}
	for _, dir := range dirs {
		place, err := s.opts.FS.Resolve(dir)
		if err != nil {
			return nil, err
		}
		if listed[place.Path] { // its files can be removed only once
			continue
		}
		listed[place.Path] = true
		sets, err := transfer.List(s.opts.FS, dir)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", dir, err)
		}
		batches = append(batches, transfer.Batches(s.opts.FS, sets)...) // each directory may be of another node
	}
	return batches, nil
}

// ImportBytes returns the size of all files in some directories.
func (s *Store) ImportBytes(dirs []string) (n int64) {
	for _, dir := range dirs {
		names, _ := s.opts.FS.List(dir) // Import reports unreadable directories
		for _, name := range names {
			if info, err := s.opts.FS.Stat(dir + "/" + name); err == nil && !info.IsDir {
				n += info.Size
			}
		}
	}
	return n
}

// Refresh adds SSTables that an operator has copied into the table's own directories. It uses only
// Admit of the options.
func (s *Store) Refresh(ctx context.Context, id schema.TableID, o transfer.ImportOptions) error {
	t := s.table(id)
	if t == nil {
		return errDropped(id)
	}
	o = transfer.ImportOptions{NoVerify: true, Admit: o.Admit}
	if err := t.refresh(ctx, o); err != nil {
		return fmt.Errorf("store: refresh %s: %w", t.def.Load().QualifiedName(), err)
	}
	return nil
}

func (t *table) refresh(ctx context.Context, o transfer.ImportOptions) error {
	for _, dir := range t.dirs {
		if err := sstable.CheckNames(t.store.opts.FS, dir); err != nil {
			return err
		}
	}
	sets, err := t.copiedSSTables(ctx)
	if err != nil {
		return err
	}
	return t.importSSTables(ctx, transfer.Batches(t.store.opts.FS, sets), false, o)
}

// copiedSSTables returns all SSTables that an operator has copied into the table's directories. It fails if it cannot
// return them all, because one that is left out may have the tombstones for rows in the others.
func (t *table) copiedSSTables(ctx context.Context) ([]transfer.Location, error) {
	if err := t.store.AwaitDrops(ctx); err != nil {
		return nil, err
	}
	// A snapshot shares the names of some SSTables with the generation that it was taken of. Those would be skipped,
	// and the others loaded without their tombstones.
	if t.directory.hasOthersSSTables(t.id) {
		return nil, errors.New("SSTables from before a TRUNCATE or DROP have stayed in the directory, and cannot be " +
			"told from copies with the same names: use ctl import on the backup's own directory")
	}
	if err := t.examineAll(ctx, BeforeDiscard); err != nil { // some of the files may be the table's absent SSTables
		return nil, err
	}
	if err := t.checkNotOverwritten(); err != nil {
		return nil, err
	}
	sets, err := t.unknownSSTables(ctx)
	if err != nil {
		return nil, err
	}
	for _, x := range sets {
		name := x.Dir + "/" + x.Descriptor.File(sstable.Data)

		// The import would remove its files, while an examination may take them back.
		if t.manifest.lists(x.Descriptor) {
			return nil, fmt.Errorf("%s has the name of an SSTable that the table is missing: see ctl recover", name)
		}
		if _, err := t.store.opts.FS.Stat(name); errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("%s is missing: complete the copy, and run the command again", name)
		}
	}
	return sets, nil
}

// checkNotOverwritten returns an error if the name of a live SSTable now leads to another one.
func (t *table) checkNotOverwritten() error {
	files, err := t.acquireFiles(anyFile)
	if err != nil {
		return err
	}
	defer t.releaseFiles(files)
	for _, f := range files {
		if f.Unreadable() { // it cannot be identified
			continue
		}
		if err := t.checkSameOnDisk(f); err != nil {
			return fmt.Errorf("the table's SSTable %s was overwritten or is corrupt (%v): use ctl import on the "+
				"backup's own directory", f.Path(), err)
		}
	}
	return nil
}

// checkSameOnDisk opens the files that now have the name of f, and returns an error unless they are the same SSTable.
func (t *table) checkSameOnDisk(f *sstable.Table) error {
	found, err := t.openAside(f.Dir(), f.Descriptor())
	if err != nil {
		return err
	}
	if !entryOf(f).describes(found) {
		err = errors.New("it has other contents")
	}
	return errors.Join(err, found.Unref())
}

// listSSTables is like sstable.List, but includes the SSTables that have lost their Data.db, as a start does. What
// remains after the removal of all *.db files is no SSTable.
func listSSTables(fsys vfs.FS, dir string) ([]sstable.Descriptor, error) {
	sets, incomplete, err := sstable.List(fsys, dir)
	if err != nil || len(incomplete) == 0 {
		return sets, err
	}
	leftovers, err := sstable.Leftovers(fsys, dir)
	if err != nil {
		return nil, err
	}
	for _, d := range incomplete {
		if transfer.WasComplete(fsys, dir, d) && !slices.Contains(leftovers, d.File(sstable.TOC)) {
			sets = append(sets, d)
		}
	}
	return sets, nil
}

// unknownSSTables returns the SSTables in the table's directories that the table does not use. Some may lack Data.db.
func (t *table) unknownSSTables(ctx context.Context) ([]transfer.Location, error) {
	if err := t.store.AwaitDrops(ctx); err != nil {
		return nil, err
	}
	if err := t.filesMutex.LockContext(ctx); err != nil {
		return nil, err
	}
	defer t.filesMutex.Unlock()
	files, err := t.acquireFiles(anyFile)
	if err != nil {
		return nil, err
	}
	defer t.releaseFiles(files)
	return t.sstablesBesides(files)
}

// sstablesBesides returns the SSTables that an operator has placed in the table's directories. files are the table's
// own SSTables. The caller holds filesMutex.
func (t *table) sstablesBesides(files []*sstable.Table) ([]transfer.Location, error) {
	// The store may be creating or removing an SSTable that is not among files, for this table or for another
	// generation. Such an SSTable is named by a transaction log until a manifest lists it, and by another log from
	// before it leaves the manifest until it is deleted. The checks below follow that order, so one of them excludes
	// the SSTable, however far it advances meanwhile. It would otherwise be mistaken for an operator's, and be imported
	// or moved.
	found, err := t.allSSTables()
	if err != nil {
		return nil, err
	}

	created, err := sstable.InTransaction(t.store.opts.FS, t.dirs...)
	if err != nil {
		return nil, err
	}

	isOthers := listedIn(t.directory.others(t.id)) // loading one of a retired generation would undo a TRUNCATE
	removed, err := sstable.InTransaction(t.store.opts.FS, t.dirs...)
	if err != nil {
		return nil, err
	}

	left, err := t.allSSTables()
	if err != nil {
		return nil, err
	}

	return slices.DeleteFunc(found, func(x transfer.Location) bool {
		ours := slices.ContainsFunc(files, func(f *sstable.Table) bool {
			return f.Dir() == x.Dir && f.Descriptor() == x.Descriptor
		})
		return ours || created[x.Descriptor] || isOthers(x.Descriptor) || removed[x.Descriptor] ||
			!slices.Contains(left, x)
	}), nil
}

// allSSTables returns the SSTables in the table's directories, whoever they belong to.
func (t *table) allSSTables() (out []transfer.Location, _ error) {
	for _, dir := range t.dirs {
		sets, err := listSSTables(t.store.opts.FS, dir)
		if err != nil {
			return nil, err
		}
		for _, d := range sets {
			out = append(out, transfer.Location{Dir: dir, Descriptor: d})
		}
	}
	return out, nil
}

// importSSTables adds SSTables to the table: all or none. It then removes the originals, unless keep is set.
func (t *table) importSSTables(
	ctx context.Context, batches []transfer.Batch, keep bool, o transfer.ImportOptions,
) error {
	s := t.store
	var sets []transfer.Location
	for _, b := range batches {
		sets = append(sets, b.Sources...)
	}
	if len(sets) == 0 {
		return nil
	}

	live, err := s.liveDirs()
	if err != nil {
		return err
	}
	if err := live.checkLinks(sets); err != nil {
		return err
	}

	in, err := s.NewIncoming(t.id, nil)
	if err != nil {
		return err
	}
	err = t.stageAndIngest(ctx, in, batches, o)

	// If Admit has sent the SSTables to their replicas, they are still staged.
	if err != nil || !in.discarded {
		err = errors.Join(err, in.Discard())
	}
	if err != nil {
		return err
	}

	s.opts.Log.Info("imported", "table", t.def.Load().QualifiedName(), "files", len(sets), "dir", sets[0].Dir)
	if keep {
		return nil
	}

	for _, x := range sets {
		err = errors.Join(err, transfer.Remove(s.opts.FS, x))
	}
	if err != nil {
		return fmt.Errorf("all SSTables were imported, but the originals could not be removed: %w", err)
	}
	return nil
}

// stageAndIngest stages all batches in one Incoming, and then ingests them or passes them to o.Admit.
func (t *table) stageAndIngest(
	ctx context.Context, in *Incoming, batches []transfer.Batch, o transfer.ImportOptions,
) error {
	s := t.store
	for _, b := range batches {
		if err := ctx.Err(); err != nil {
			return err
		}

		var hiddenRows int64
		var err error
		s.opts.Scheduler.Run(elastic.Streaming, func() { hiddenRows, err = in.staging.Import(ctx, b, o) })
		if hiddenRows > 0 {
			s.opts.Log.Warn("found undeclared Thrift columns, which CQL shows only after DROP COMPACT STORAGE",
				"table", t.def.Load().QualifiedName(),
				"file", b.Sources[0].Descriptor.File(sstable.Data), "rows", hiddenRows)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", b.Sources[0].Dir, err)
		}
	}

	ingest := func() error { return s.Ingest(ctx, in) }
	if o.Admit != nil {
		return o.Admit(in.staging, ingest)
	}
	return ingest()
}
