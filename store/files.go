package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/elastic"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/commitlog"
	"helenus/store/snapshot"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

// unknownGeneration says what it means if a table that is not the first in its directories has no manifest.
type unknownGeneration bool

const (
	// unknownMayBeLost is for a table in the schema with which the store is opened. The node may have had its rows.
	unknownMayBeLost unknownGeneration = false
	// unknownIsNew is for a table that a schema change adds.
	unknownIsNew unknownGeneration = true
)

// openFiles opens the SSTables that belong to the table. The manifest decides which those are, and not the directory:
// an SSTable that is listed and missing is a loss, and one that is there and not listed is neither read nor deleted.
func (t *table) openFiles(epoch uint64, unknown unknownGeneration) error {
	if err := t.manifest.load(epoch); err != nil {
		return err
	}
	file, hasManifest := t.manifest.current()
	wasInSchema := unknown == unknownMayBeLost

	// A name is never used twice. An SSTable that is copied back from a snapshot would otherwise overwrite a live one.
	t.directory.skipSequence(file.Sequence)
	if !t.store.opts.numbersFromOne {
		t.directory.startSequence(t.store.seed)
	}

	isShared, err := t.enterDirectory()
	if err != nil {
		return err
	}
	others := t.directory.others(t.id)

	// Without a manifest, only the directory shows what the table had. If an earlier generation used that directory,
	// adopting its SSTables would undo a TRUNCATE. A table that is created now starts empty, even if CREATE TABLE WITH
	// ID leads to a directory with SSTables.
	isFirstGeneration := !isShared && len(others) == 0 && t.id == t.def.Load().PublicID()
	if isFirstGeneration && !hasManifest && wasInSchema {
		t.manifest.adopts = true
	}

	// All that is there belongs to a retired table, which may still be writing its snapshot.
	isNew := !hasManifest && !t.manifest.adopts && !wasInSchema
	if isShared && isNew {
		return nil
	}

	// Recovery comes before the listing, which would otherwise find both the inputs and the outputs of an interrupted
	// compaction. In a shared directory the transactions are another table's and may be running, so recovering them
	// would delete files that are being written.
	if !isShared {
		if err := t.recoverDirectories(others); err != nil {
			return err
		}
	}

	var found foundFiles
	defer func() { t.releaseFiles(found.opened) }() // the version takes its own references
	for _, dir := range t.dirs {
		if err := t.openDir(dir, listedIn(others), &found); err != nil {
			return err
		}
	}
	if err := t.publishFound(&found); err != nil {
		return err
	}

	// A volume may yet be mounted on an empty directory, and would hide the SSTables that are flushed there. A restore
	// writes the rows of a staged table again; see StagedDirMissing.
	if len(t.health.currentLoss().Absent) > 0 && !t.isStaged() {
		t.awaitDirs(found.emptyDirs)
	}
	if err := t.renewCounterIDIfNewer(found.unlisted, file.Sequence); err != nil {
		return err
	}

	// These SSTables are the table's if its manifest was lost, and otherwise they have truncated rows. Loading them
	// could resurrect rows, and ignoring them could hide writes.
	hasUnknown := !hasManifest && len(found.unlisted) > 0 && wasInSchema
	// A corrupt manifest may have had a loss, or SSTables that are missing.
	if hasUnknown || t.manifest.wasCorrupt {
		return t.recordLoss(Loss{Missing: []token.Range{token.Whole()}})
	}
	return nil
}

// foundFiles is what openFiles has found in a table's directories.
type foundFiles struct {
	opened    []*sstable.Table    // they have the name of a listed SSTable, or are adopted
	unlisted  []transfer.Location // they belong to no table
	emptyDirs []string            // see mayBeMountPoint
}

// openDir adds the SSTables in dir to found, even if it fails. isOthers recognizes the SSTables of retired tables.
func (t *table) openDir(dir string, isOthers func(sstable.Descriptor) bool, found *foundFiles) error {
	if err := t.skipSequencesOfBackups(dir); err != nil {
		return err
	}
	present, err := t.listAtStart(dir)
	if err != nil {
		return err
	}
	if len(present) == 0 && t.mayBeMountPoint(dir) {
		found.emptyDirs = append(found.emptyDirs, dir)
	}

	var own []sstable.Descriptor
	for _, d := range present {
		if err := checkNameIsFree(found.opened, dir, d); err != nil {
			return err
		}
		t.skipNearSequence(d)

		switch {
		case isOthers(d) && !t.manifest.lists(d):
			// Not even a table that adopts may take it, because it has dropped or truncated rows.
		case t.manifest.adopts || t.manifest.lists(d):
			t.skipSequence(d)
			own = append(own, d)
		default:
			// It may be an old copy, with rows whose tombstones have been purged since.
			found.unlisted = append(found.unlisted, transfer.Location{Dir: dir, Descriptor: d})
		}
	}

	opened := make([]*sstable.Table, len(own))
	err = t.store.openEach(len(own), func(i int) (err error) {
		created := t.store.opts.created(dir + "/" + own[i].File(sstable.Data))
		opened[i], err = t.openOrReplaceUnreadable(dir, own[i], created)
		return err
	})
	found.opened = append(found.opened, slices.DeleteFunc(opened, func(f *sstable.Table) bool { return f == nil })...)
	return err
}

// publishFound gives the table its first version with SSTables, and the loss of those that are missing. An SSTable that
// has overwritten a listed one is added to found.unlisted.
func (t *table) publishFound(found *foundFiles) error {
	// The loss is durable before anything can read the table, which would otherwise count towards a quorum without the
	// missing rows.
	before, _ := t.manifest.current()
	own, err := t.manifest.reconcile(found.opened)
	if err != nil {
		return err
	}

	for _, f := range withoutFiles(found.opened, own) {
		if e := before.SSTables[f.Descriptor().String()]; !e.describes(f) {
			found.unlisted = append(found.unlisted, transfer.Location{Dir: f.Dir(), Descriptor: f.Descriptor()})
		}
	}
	t.noteUnlisted(found.unlisted)

	// The next start would ignore an SSTable that is not listed, and its rows would be lost without a record.
	for _, f := range own {
		assert.That(t.manifest.lists(f.Descriptor()), "store: a table was opened with an SSTable that is not listed")
	}
	t.replaceVersion(func(v *version) *version { return &version{active: v.active, files: own} })
	if now, _ := t.manifest.current(); !now.totalLoss().IsZero() {
		t.publishLoss()
	}
	return nil
}

// listAtStart returns the SSTables in dir. One that was complete and has lost its Data.db counts, so that it is
// reported as corrupt. What "mv *.db" has left of an SSTable does not count, and stays for when the files return.
func (t *table) listAtStart(dir string) ([]sstable.Descriptor, error) {
	fsys := t.store.opts.FS
	sets, incomplete, err := sstable.List(fsys, dir)
	if err != nil || len(incomplete) == 0 {
		return sets, err
	}
	leftovers, err := sstable.Leftovers(fsys, dir)
	if err != nil {
		return nil, err
	}

	for _, d := range incomplete {
		isLeftover := !t.manifest.adopts && slices.Contains(leftovers, d.File(sstable.TOC))
		if transfer.WasComplete(fsys, dir, d) && !isLeftover {
			sets = append(sets, d)
			continue
		}
		t.store.opts.Log.Warn("ignoring incomplete SSTable", "dir", dir, "files", d.String())
		t.skipNearSequence(d)
	}
	return sets, nil
}

// mayBeMountPoint reports whether dir shows no trace of the table's SSTables. Its other contents prove nothing, because
// an earlier start without the volume may have created them.
func (t *table) mayBeMountPoint(dir string) bool {
	names, _ := t.store.opts.FS.List(dir) // a directory that cannot be listed shows nothing
	return !slices.ContainsFunc(names, func(name string) bool {
		_, _, isComponent := sstable.ParseFile(name)
		return isComponent || name == snapshot.DirName || name == snapshot.BackupsName
	})
}

// renewCounterIDIfNewer takes a new counter ID if an unlisted SSTable of a counter table has a number that the manifest
// has not given out. It was probably copied in. But if both copies of the manifest were rolled back instead, this node
// would count again from an older value of its shards, and overwrite them on all replicas.
func (t *table) renewCounterIDIfNewer(unlisted []transfer.Location, sequence uint64) error {
	isNewer := func(x transfer.Location) bool {
		n, ok := x.Descriptor.ID.Sequence()
		return ok && n > sequence && n <= sequence+nearSequenceMax
	}
	if slices.Contains(t.def.Load().Flags(), "counter") && slices.ContainsFunc(unlisted, isNewer) {
		return t.store.RenewCounterID()
	}
	return nil
}

// recoverDirectories rolls interrupted SSTable transactions forward or back, and removes the temporary files of
// transfers and index builds. others are the manifests of the retired tables in the same directories.
func (t *table) recoverDirectories(others map[schema.TableID]manifestFile) error {
	fsys := t.store.opts.FS
	var listed func(sstable.Descriptor) bool
	if _, stored := t.manifest.current(); !t.manifest.adopts && (stored || len(others) > 0) {
		isOthers := listedIn(others)
		listed = func(d sstable.Descriptor) bool { return t.manifest.lists(d) || isOthers(d) }
	}
	if err := sstable.RecoverListed(fsys, listed, t.dirs...); err != nil {
		return err
	}
	if err := t.indexes.Recover(); err != nil {
		return err
	}
	for _, dir := range t.dirs {
		if err := vfs.RemoveAll(fsys, dir+"/"+transfer.DirName); err != nil {
			return err
		}
	}
	return nil
}

// checkNameIsFree returns an error if one of files has the name of an SSTable in dir. Transaction logs identify an
// SSTable by its name alone, so names must be unique across the data directories.
func checkNameIsFree(files []*sstable.Table, dir string, d sstable.Descriptor) error {
	if same := filesNamed(files, []sstable.Descriptor{d}); len(same) > 0 {
		return fmt.Errorf("SSTable %s exists in both %s and %s: rename the files of one of them", d, same[0].Dir(), dir)
	}
	return nil
}

// skipSequence keeps new SSTables from reusing the sequence number of d. It ignores a very large number, as an
// operator may give to a copy, because Cassandra could not read the names that follow it.
func (t *table) skipSequence(d sstable.Descriptor) {
	if n, ok := d.ID.Sequence(); ok && n <= skippedSequenceMax {
		t.directory.skipSequence(n)
	}
}

// skipNearSequence is skipSequence for a file that may have been copied in. A number far ahead belongs to another
// table's sequence. Continuing from there would produce the very names that the other table has used next.
func (t *table) skipNearSequence(d sstable.Descriptor) {
	if n, ok := d.ID.Sequence(); ok && n <= t.directory.sequence.Load()+nearSequenceMax {
		t.skipSequence(d)
	}
}

// openFile opens an SSTable and its index entries.
func (t *table) openFile(dir string, d sstable.Descriptor, created time.Time) (*sstable.Table, error) {
	return t.openFileWith(t.openOptions(dir, d, created))
}

func (t *table) openFileWith(o sstable.OpenOptions) (*sstable.Table, error) {
	f, err := sstable.Open(o)
	if err != nil {
		return nil, err
	}

	t.indexes.Open(f)
	if len(f.Rebuilt()) > 0 {
		t.store.opts.Log.Warn("rebuilt corrupt SSTable components; no data is lost", "file", f.Path(),
			"parts", fmt.Sprint(f.Rebuilt()))
	}
	return f, nil
}

// openOutputs opens the SSTables that a flush or compaction has written, without their index entries. It is called
// before the transaction commits, so that a failure loses no data.
func (t *table) openOutputs(dir string, outputs []sstable.Descriptor, created time.Time) ([]*sstable.Table, error) {
	var files []*sstable.Table
	for _, d := range outputs {
		f, err := sstable.Open(t.openOptions(dir, d, created))
		if err != nil {
			t.releaseFiles(files)
			return nil, err
		}
		files = append(files, f)
	}
	return files, nil
}

func (t *table) openOptions(dir string, d sstable.Descriptor, created time.Time) sstable.OpenOptions {
	s := t.store
	def := t.def.Load()
	keys := s.Caches.keys
	if def.Options.Caching["keys"] == "NONE" {
		keys = s.Caches.blocks
	}
	return sstable.OpenOptions{
		FS:               s.opts.FS,
		Dir:              dir,
		Descriptor:       d,
		Table:            def,
		Partitioner:      s.opts.Partitioner,
		Cache:            s.Caches.blocks,
		Keys:             keys,
		Created:          created.Unix(),
		ColumnIndexBytes: s.opts.ColumnIndexBytes,
		OnCorruption:     t.onCorruption,
		Closed:           t.fileClosed,
		Limits:           s.opts.limits,
		NoteRead:         func(took time.Duration) { s.noteRead(dir, took) },
	}
}

// created returns a file's modification time, or the current time if the file system does not record it.
func (o *Options) created(name string) time.Time {
	if times, ok := o.FS.(interface {
		ModTime(string) (time.Time, error)
	}); ok {
		if at, err := times.ModTime(name); err == nil {
			return at
		}
	}
	return o.Now()
}

// descriptor returns the name for a new SSTable. It uses format version oa if version nb cannot represent maxLocalTime.
func (t *table) descriptor(maxLocalTime int64) sstable.Descriptor {
	return sstable.Descriptor{Version: sstable.VersionFor(maxLocalTime), ID: t.newID()}
}

// writeMemtable writes a memtable to new SSTables, usually one, and opens them. It returns none if the memtable held
// only cells of dropped columns. upTo is the commit log position up to which the memtable contains the table's writes;
// it is zero during replay.
//
// An error is either an I/O error or an *unflushableError.
func (t *table) writeMemtable(g *tableMemtable, upTo commitlog.Position) ([]*sstable.Table, error) {
	if err := t.health.checkDirs(t.dirs); err != nil {
		return nil, err
	}

	def := t.def.Load()
	if g.hasDroppedColumns {
		def = def.WithDropped()
	}
	files, err := t.writeMemtableAs(def, g, upTo)
	if err == nil || isIOError(err) {
		return files, err
	}
	t.store.opts.Log.Warn("flush failed, retrying with default table options", "table", def.QualifiedName(),
		"error", err)
	files, err = t.writeMemtableAs(withDefaultFormat(def), g, upTo)
	if err == nil || isIOError(err) {
		return files, err
	}
	return nil, &unflushableError{err, "its rows cannot be stored in an SSTable: run ctl flush to try again, or copy " +
		"the rows elsewhere and TRUNCATE or DROP the table"}
}

// writeMemtableAs is one attempt of writeMemtable, with the columns and options of def. It returns nil if there was
// nothing to write.
func (t *table) writeMemtableAs(
	def *schema.Table,
	g *tableMemtable,
	upTo commitlog.Position,
) ([]*sstable.Table, error) {
	s := t.store
	started := s.opts.Now()
	stats := g.memtable.Stats()
	o := sstable.WriterOptions{
		FS:               s.opts.FS,
		Dir:              t.pickDir(),
		Table:            def,
		Partitioner:      s.opts.Partitioner,
		Descriptor:       t.descriptor(stats.MaxLocalDeletionTime),
		HostID:           s.opts.HostID,
		ColumnIndexBytes: s.columnIndexBytes(),
		Bases: sstable.Bases{
			MinTimestamp: stats.MinTimestamp,
			MinLocalTime: stats.MinLocalDeletionTime,
			MinTTL:       int64(stats.MinTTL),
		}.Portable(),
		Appended: s.opts.Listener.PartitionWritten,
		Limits:   s.opts.limits,
	}
	if upTo != (commitlog.Position{}) {
		o.Intervals = []sstable.Interval{{Start: filePosition(g.lower), End: filePosition(upTo)}}
	}

	txn, err := sstable.Begin(s.opts.FS, o.Dir, sstable.OpFlush, t.transactionIDs.next(s))
	if err != nil {
		return nil, err
	}

	written, err := t.prepareFlush(g, o, txn, started)
	if err != nil {
		return nil, errors.Join(err, txn.Abort())
	}

	inDoubt, err := t.commitFlush(g, written, txn)
	if err != nil {
		t.releaseFiles(written)
		if inDoubt {
			// The SSTable may reappear at the next start even if the flush is retried. Until then compactions would not
			// know about it, and could purge tombstones that shadow its rows. The store therefore refuses writes, which
			// also stops background compactions, until a restart.
			t.refuseInDoubt(err)
		}
		return nil, err
	}
	if len(written) == 0 {
		return nil, nil
	}

	t.indexes.BuildForFlush(&g.entries, written)
	var fileBytes int64
	for _, file := range written {
		t.indexes.Open(file)
		fileBytes += file.Bytes()
	}

	s.opts.Log.Info("flushed", "table", o.Table.QualifiedName(), "partitions", stats.Partitions,
		"memory_bytes", stats.Mapped, "file_bytes", fileBytes, "took", s.opts.Now().Sub(started))
	return written, nil
}

// prepareFlush writes the SSTables of a flush within txn, opens them, and links them into the incremental backups.
// After an error none of them is open, and the caller must abort txn.
func (t *table) prepareFlush(
	g *tableMemtable, o sstable.WriterOptions, txn *sstable.Txn, started time.Time,
) ([]*sstable.Table, error) {
	outputs, err := t.writeParts(g, o, txn)
	if err != nil {
		return nil, err
	}
	written, err := t.openOutputs(o.Dir, outputs, started)
	if err != nil {
		return nil, err
	}

	for _, d := range outputs {
		if err := t.backUpIfEnabled(o.Dir, d); err != nil {
			t.releaseFiles(written)
			return nil, err
		}
	}
	return written, nil
}

// backUpIfEnabled links a new SSTable into the incremental backups, if the table keeps them.
func (t *table) backUpIfEnabled(dir string, d sstable.Descriptor) error {
	if !t.keepsBackups() {
		return nil
	}
	return snapshot.Backup(t.store.opts.FS, dir, d)
}

// commitFlush commits the transaction of a flush and releases its log. After an error, inDoubt reports that it is
// unknown whether the transaction took effect.
func (t *table) commitFlush(g *tableMemtable, written []*sstable.Table, txn *sstable.Txn) (inDoubt bool, _ error) {
	if err := txn.CommitBy(func() error { return t.manifest.addFlushed(written, t.flushedWith(g)) }); err != nil {
		return errors.Is(err, sstable.ErrInDoubt), err
	}
	if err := txn.Release(); err != nil {
		return true, err
	}
	return false, nil
}

// flushedWith returns the position up to which the table needs no commit log records once g is flushed. It is zero
// during replay, for a dropped table, and if discardLog would refuse it.
func (t *table) flushedWith(g *tableMemtable) commitlog.Position {
	if t.isClosed() || t.checkDiscard(g.upper, g) != nil {
		return commitlog.Position{}
	}
	return g.upper
}

// refuseInDoubt reacts to a failed transaction whose new SSTables may be part of the table after a restart. The store
// refuses writes until then, and so does checkNotInDoubt.
func (t *table) refuseInDoubt(err error) {
	t.health.inDoubt.Store(true)
	t.store.health.refuseUntilRestart(err)
}

// writeParts writes the parts of a memtable concurrently, and returns the SSTables that are not empty. o holds the
// options for the whole memtable.
//
// All tables share FlushThreads slots for their writers. A small memtable needs no slot, because its writer takes
// little time and memory, and should not wait for a large one.
func (t *table) writeParts(g *tableMemtable, o sstable.WriterOptions, txn *sstable.Txn) ([]sstable.Descriptor, error) {
	parts := t.partsFor(g)
	outputs := []sstable.Descriptor{o.Descriptor}
	for len(outputs) < parts {
		outputs = append(outputs, sstable.Descriptor{Version: o.Descriptor.Version, ID: t.newID()})
	}

	for _, d := range outputs {
		if err := txn.Add(d); err != nil {
			return nil, err
		}
	}

	var writers errgroup.Group
	for i := range outputs {
		o := o
		ps, keys := g.memtable.Part(o.Table, i, parts)
		o.Descriptor = outputs[i]
		o.Keys = int64(keys)
		writers.Go(func() (err error) {
			if t.fullParts(g) > 0 {
				t.store.flusher.slots <- struct{}{}
				defer func() { <-t.store.flusher.slots }()
			}

			var meta *sstable.Meta
			t.store.opts.Scheduler.Run(elastic.Flush, func() { meta, err = sstable.Write(o, ps) })
			if meta == nil {
				outputs[i] = sstable.Descriptor{}
			}
			return err
		})
	}

	err := writers.Wait()
	return slices.DeleteFunc(outputs, func(d sstable.Descriptor) bool { return d == sstable.Descriptor{} }), err
}

// pickDir returns the directory for a new SSTable: the one with the most free space. Directories on the same volume
// are used in rotation. It avoids the awaited directories, unless there is no other; see tableHealth.checkDirs.
func (t *table) pickDir() string {
	best := t.dirs[0]
	most := uint64(0)
	first := t.directory.sequence.Load()
	if len(t.dirs) == 1 {
		return best
	}
	for i := range t.dirs {
		dir := t.dirs[(int(first)+i)%len(t.dirs)]
		if t.health.isAwaited(dir) {
			continue
		}
		if t.health.isAwaited(best) {
			best = dir
		}
		if u, err := t.store.opts.FS.DiskUsage(dir); err == nil && u.Free > most {
			best, most = dir, u.Free
		}
	}
	return best
}

func filePosition(p commitlog.Position) sstable.Position {
	return sstable.Position{Segment: int64(p.Segment), Offset: int32(p.Offset)}
}

// removeFiles atomically marks SSTables as obsolete. Each is deleted once it has been released. The caller
// holds filesMutex.
func (t *table) removeFiles(files []*sstable.Table) error {
	remove := make([]sstable.Descriptor, len(files))
	for i, f := range files {
		remove[i] = f.Descriptor()
	}
	dirs := sstable.Dirs(files)
	txn, err := sstable.Begin(t.store.opts.FS, dirs[0], sstable.OpCompaction, t.transactionIDs.next(t.store),
		dirs[1:]...)
	if err != nil {
		return err
	}
	if err := txn.CommitBy(func() error { return t.manifest.replace(nil, files) }, remove...); err != nil {
		if errors.Is(err, sstable.ErrInDoubt) {
			t.store.health.refuseUntilRestart(err)
		}
		return err
	}
	t.retire(files, txn.Retire(files))
	return nil
}

// txnIDs generates the ids of SSTable transactions, which are version 1 UUIDs. The random part comes from one seed that
// Open draws, plus a counter. Drawing random bytes for each id would make simulations depend on the order in which
// goroutines run.
type txnIDs struct {
	node  [8]byte
	count *atomic.Uint32 // see tableDirectory.transactions
}

func (d *txnIDs) init(t *table, kind byte) {
	d.node = t.store.seed
	d.node[0] ^= kind
	d.count = &t.directory.transactions[kind]
}

func (d *txnIDs) next(s *Store) [16]byte {
	node := d.node
	binary.BigEndian.PutUint32(node[4:], binary.BigEndian.Uint32(node[4:])+d.count.Add(1))
	return types.TimeUUIDFromMicros(s.opts.Now().UnixMicro(), node)
}

// newTxnID returns an id for an SSTable transaction. Unlike t.transactionIDs, it may be used without holding
// filesMutex.
func (t *table) newTxnID() [16]byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.compactionIDs.next(t.store)
}

// skipSequencesOfBackups keeps new SSTables from reusing the sequence number of a backup whose original has been
// compacted away.
func (t *table) skipSequencesOfBackups(dir string) error {
	names, err := t.store.opts.FS.List(dir + "/" + snapshot.BackupsName)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, name := range names {
		if d, _, ok := sstable.ParseFile(name); ok {
			t.skipSequence(d)
		}
	}
	return nil
}

// SetColumnIndexBytes replaces Options.ColumnIndexBytes for the SSTables that are written from now on.
func (s *Store) SetColumnIndexBytes(n int) { s.columnIndex.Store(int64(n)) }

func (s *Store) columnIndexBytes() int { return int(s.columnIndex.Load()) }
