package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/commitlog"
	"helenus/store/sstable"
)

// Cassandra's runbooks restore a table offline: drain the node, stop it, empty the commit log directory, replace the
// table's *.db files, and start it. To a node, that looks like a lost commit log and lost SSTables, which it must not
// take lightly. Drain therefore leaves a record that the commit log holds nothing, with the list of all SSTables. If
// the next Open finds that record, it accepts an empty commit log directory, and takes SSTables that are not on the list
// for a restore of their table.
//
// From feature level 3 on, Open does not add those SSTables to the table, because it cannot check them against current
// metadata. It leaves them in the directories for Refresh, and Restores lists the table until EndRestore is called.
//
// Open removes the record as its last step, before the first write is accepted. All earlier steps can be repeated, so
// a start that fails or crashes changes nothing for the next one. See docs/format/directories.md.
const drainedName = "drained"

var drainedEnvelope = vfs.Envelope{Kind: "drained", Version: 1, MaxBytes: 1 << 30}

// drainRecord lists the SSTables that each table had when the store was drained. It is nil if the store was not
// drained.
type drainRecord map[schema.TableID]fingerprints

// fingerprints maps the name of an SSTable, such as nb-1-big, to its sstable.Table.Fingerprint. The name alone does not
// identify an SSTable, because sequence numbers are reused after a truncation and on other nodes.
type fingerprints map[string]uint64

// errDrained is the error of writes after Drain.
var errDrained = errors.New("the node is drained and accepts no writes until it restarts")

// Drain refuses all further writes, stops background compactions, flushes all tables, and records that the commit log
// is no longer needed. Until the next Open, an operator may then empty the commit log directory and replace SSTables.
// After an error, Drain can be called again.
func (s *Store) Drain(ctx context.Context) error {
	healthy := s.health.refuseForDrain()
	if err := s.FlushAll(ctx); err != nil {
		return err
	}
	if !healthy {
		// After a disk failure, the SSTables on disk may differ from the ones in use.
		s.opts.Log.Warn("the drain is not recorded because of an earlier disk failure; keep the commit log")
		return nil
	}
	for _, t := range s.sortedTables() {
		t.pauseAllCompactions()() // cancels the running ones
	}
	if err := s.recordDrain(); err != nil {
		return err
	}
	s.drained.Store(true)
	return nil
}

func (s *Store) recordDrain() error {
	record := drainRecord{}
	for _, t := range s.sortedTables() {
		files, err := t.acquireFiles()
		if err != nil {
			continue // the table was dropped
		}
		record[t.id] = fingerprints{}
		for _, f := range files {
			record[t.id][f.Descriptor().String()] = f.Fingerprint()
		}
		t.releaseFiles(files)
		if err := t.recordUnlisted(); err != nil {
			return fmt.Errorf("store: record the drain: %w", err)
		}
	}
	if err := drainedEnvelope.Write(s.opts.FS, s.opts.DataDir+"/"+drainedName, codec.Append(nil, record)); err != nil {
		return fmt.Errorf("store: record the drain: %w", err)
	}
	return nil
}

// recordUnlisted notes the SSTables in the table's directories that are not part of it. The next start would otherwise
// take them for a restore, and load what may have been refused.
func (t *table) recordUnlisted() error {
	unknown, err := t.unknownSSTables(context.Background())
	if err != nil {
		return err
	}
	// The next start removes those SSTables by their names, which a snapshot that is restored meanwhile has too.
	if t.directory.hasFailedDrop(t.id) {
		return fmt.Errorf("all tables are flushed, but %s still has SSTables from before a TRUNCATE or DROP whose "+
			"snapshot has failed: fix the disk or free space, and restart the node before you remove or replace any "+
			"of its files", t.def.Load().QualifiedName())
	}
	var names []string
	for _, x := range unknown {
		names = append(names, x.Descriptor.String())
	}
	if file, _ := t.manifest.current(); slices.Equal(file.Unlisted, names) {
		return nil
	}
	return t.manifest.update(func(file *manifestFile) { file.Unlisted = names })
}

// readDrainRecord returns nil if there is no intact record.
func (o *Options) readDrainRecord() (record drainRecord, err error) {
	b, err := drainedEnvelope.Read(o.FS, o.DataDir+"/"+drainedName)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, nil
	case errors.Is(err, vfs.ErrCorrupt):
		o.Log.Warn("the record of the last drain is corrupt, starting as if the node had not been drained",
			"error", err)
		return nil, nil
	case err == nil:
		err = codec.Decode(b, &record)
	}
	return record, err
}

// openDrained opens a table after a drain, and reports whether its SSTables have been replaced since. was lists the
// SSTables that it had then.
func (s *Store) openDrained(def *schema.Table, was fingerprints) (t *table, replaced bool, err error) {
	for _, dir := range s.opts.tableDirs(def) {
		if err := removeLeftovers(s.opts.FS, dir, was); err != nil {
			return nil, false, fmt.Errorf("store: open %s: %w", def.QualifiedName(), err)
		}
	}
	if t, err = openTable(s, def); err != nil {
		return nil, false, err
	}
	files := t.view.Load().files
	_, stored := t.manifest.current()
	// A stored manifest has recorded it as a loss if SSTables were only removed.
	isChanged := !stored && (len(files) != len(was) || t.manifest.showsRestore(files))
	// Nothing will check what the table has now. Once its manifest is stored, a later start would see no change.
	if isChanged && !t.manifest.foundRestore {
		if err := t.recordLoss(Loss{Missing: []token.Range{token.Whole()}}); err != nil {
			closeAll([]*table{t})
			return nil, false, fmt.Errorf("store: open %s: %w", def.QualifiedName(), err)
		}
	}
	return t, t.manifest.foundRestore || isChanged, nil
}

// showRestore reports whether an operator has put other SSTables in the place of the listed ones. files are those that
// the table has now. One that is unreadable cannot be identified, and counts as listed unless others are missing.
func (was fingerprints) showRestore(files []*sstable.Table) bool {
	return slices.ContainsFunc(files, func(f *sstable.Table) bool {
		if _, named := was[f.Descriptor().String()]; named && f.Unreadable() {
			return len(files) < len(was)
		}
		return !was.lists(f)
	})
}

// checkRestored stops the start at an incomplete copy, while the record of the drain still allows the operator to
// complete it.
func checkRestored(files []*sstable.Table) error {
	for _, f := range files {
		if cause := f.Corruption(); cause != nil {
			return fmt.Errorf("its SSTables were replaced, but %s is incomplete or corrupt: %w; copy all its files "+
				"again, or remove them", f.Path(), cause)
		}
	}
	return nil
}

// removeLeftovers removes the files that remain in dir of SSTables whose *.db files were deleted.
func removeLeftovers(fsys vfs.FS, dir string, was fingerprints) error {
	gone, err := sstable.Leftovers(fsys, dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	// Every SSTable had a Checksums.db at the drain. One that has none now is Cassandra's, and the digest under its
	// name is probably still that of ours.
	names, err := fsys.List(dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		d, c, _ := sstable.ParseFile(name)
		if _, listed := was[d.String()]; !listed || c != sstable.Digest || slices.Contains(gone, name) {
			continue
		}
		if _, ours := slices.BinarySearch(names, d.File(sstable.Checksums)); !ours {
			gone = append(gone, name)
		}
	}
	for _, name := range gone {
		if err := fsys.Remove(dir + "/" + name); err != nil {
			return err
		}
	}
	if len(gone) == 0 {
		return nil
	}
	return fsys.SyncDir(dir)
}

// keptByRestore returns those of the SSTables that a restore leaves in the table. If it has removed any, that is none:
// the others may lack their tombstones now, and must be checked and loaded together with the new ones.
func (was fingerprints) keptByRestore(files []*sstable.Table) []*sstable.Table {
	kept := slices.DeleteFunc(slices.Clone(files), func(f *sstable.Table) bool { return !was.lists(f) })
	if len(kept) < len(was) {
		return nil
	}
	return kept
}

// recordRestore records what the table lacks now that its SSTables have been replaced, and that it has others to load.
// was lists those from before. Nothing is lost in a table that was truncated first.
func (t *table) recordRestore(was fingerprints) error {
	def, kept := t.def.Load(), t.view.Load().files
	isEmptied := len(kept) < len(was)
	var lost Loss
	switch {
	case !t.manifest.foundRestore: // openDrained has recorded a loss
		return nil
	case IsPaxos(def): // rounds for any key may be gone, whichever keys the restored SSTables have
		lost.Missing = []token.Range{token.Whole()}
	case isEmptied && t.store.opts.Cluster.IsReplicated(def): // the other replicas may not have gone back
		lost = t.staleEverywhere()
	}
	if err := t.recordLoss(lost); err != nil {
		return err
	}
	err := t.manifest.update(func(file *manifestFile) {
		file.SSTables = make(map[string]manifestEntry, len(kept))
		for _, f := range kept {
			file.SSTables[f.Descriptor().String()] = entryOf(f)
		}
		file.Restored = true
		file.Loss.Emptied = file.Loss.Emptied || (isEmptied && !IsExpendable(def))
	})
	if err == nil {
		t.publishLoss()
	}
	return err
}

// dateRestores sets manifestFile.RestoreMillis of the tables that may have been restored since a drain. A restore of
// SSTables that the table had anyway changes nothing in its directories. Only the emptied commit log hints at it, so
// this must run before the log is opened.
func (s *Store) dateRestores() error {
	if s.dirs.drain == nil {
		return nil
	}
	isLogEmptied, err := commitlog.IsEmpty(s.opts.FS, s.opts.LogDir)
	if err != nil {
		return err
	}
	tables, now := s.sortedTables(), s.opts.Now().UnixMilli()
	return s.openEach(len(tables), func(i int) error {
		t := tables[i]
		mayBeUnnoticed := isLogEmptied && len(s.dirs.drain[t.id]) > 0
		if !t.manifest.foundRestore && !mayBeUnnoticed {
			return nil
		}
		return t.manifest.update(func(file *manifestFile) { file.RestoreMillis = now })
	})
}

// recordMissedTruncate makes a new generation stale if its TRUNCATE precedes a start that may have followed an offline
// restore. The other replicas then have the restored rows, while this node discards them with the old generation. It
// cannot keep them, because the TRUNCATE may just as well have been meant for them. others are the manifests in the
// table's directories.
func (t *table) recordMissedTruncate(others map[schema.TableID]manifestFile) error {
	def, o := t.def.Load(), &t.store.opts
	var started int64
	for _, file := range others {
		if file.FirstID == def.FirstID() {
			started = max(started, file.RestoreMillis)
		}
	}
	if started == 0 || types.TimeUUIDMicros(t.id)/1000 >= started {
		return nil
	}
	o.Log.Error("this node has missed a TRUNCATE, and now applies it to any SSTables that were restored meanwhile; "+
		"if there were any, import their snapshot on this node; then run ctl repair", "table", def.QualifiedName())
	// The node may have missed a further TRUNCATE, which would end the loss.
	err := t.manifest.update(func(file *manifestFile) { file.RestoreMillis = started })
	if err != nil || !o.Cluster.IsReplicated(def) {
		return err
	}
	return t.recordLoss(t.staleEverywhere())
}

// Restores returns the tables whose directories have the SSTables of an offline restore, sorted by id. The caller loads
// those with Refresh, and then calls EndRestore.
func (s *Store) Restores() (out []*schema.Table) {
	for _, t := range s.sortedTables() {
		if t.isRestoring() {
			out = append(out, t.def.Load())
		}
	}
	return out
}

// IsRestoring reports whether Restores lists a table.
func (s *Store) IsRestoring(id schema.TableID) bool {
	t := s.table(id)
	return t != nil && t.isRestoring()
}

func (t *table) isRestoring() bool {
	file, _ := t.manifest.current()
	return file.Restored
}

// EndRestore removes a table from Restores. If its SSTables were refused and not loaded, the table has a Loss, so that it
// does not pass for restored.
func (s *Store) EndRestore(ctx context.Context, id schema.TableID, loaded bool) error {
	t := s.table(id)
	if t == nil {
		return nil
	}
	if err := t.endRestore(ctx, loaded); err != nil {
		return fmt.Errorf("store: end the restore of %s: %w", t.def.Load().QualifiedName(), err)
	}
	s.opts.Listener.Ingested(t.def.Load()) // the table may have been waiting for a base backup
	return nil
}

func (t *table) endRestore(ctx context.Context, loaded bool) error {
	if err := t.filesMutex.LockContext(ctx); err != nil {
		return err
	}
	defer t.filesMutex.Unlock()
	if t.isClosed() {
		return nil
	}
	if !loaded {
		if err := t.recordLoss(Loss{Missing: []token.Range{token.Whole()}}); err != nil {
			return err
		}
	}
	err := t.manifest.update(func(file *manifestFile) {
		file.Restored = false
		file.Loss.Emptied = false
	})
	if err == nil {
		t.publishLoss()
	}
	return err
}

// lists reports whether f is one of the SSTables.
func (was fingerprints) lists(f *sstable.Table) bool {
	fingerprint, listed := was[f.Descriptor().String()]
	return listed && fingerprint == f.Fingerprint()
}

// endDrain acts on the tables that were found replaced, and then removes the record of the drain.
func (s *Store) endDrain(replaced []*schema.Table) error {
	if len(replaced) > 0 {
		if err := s.log.BreakArchive(); err != nil {
			return err
		}
	}
	// This node's counter shards may have gone back to older versions; see counterIDName.
	if slices.ContainsFunc(replaced, func(t *schema.Table) bool { return slices.Contains(t.Flags(), "counter") }) {
		if err := s.RenewCounterID(); err != nil {
			return err
		}
	}
	for _, def := range replaced {
		t := s.table(def.ID)
		if err := t.recordRestore(s.dirs.drain[def.ID]); err != nil {
			return fmt.Errorf("store: record the restore of %s: %w", def.QualifiedName(), err)
		}
		s.opts.Log.Warn("SSTables were replaced while the node was stopped; deleted rows may return. "+
			"When all nodes are restored, run a full repair and then ctl recover on each", "table", def.QualifiedName())
		for _, view := range s.tables.Load().schema.ViewsOf(def) {
			if !slices.Contains(replaced, view) {
				s.opts.Log.Warn("a table was restored without its materialized view; run ctl verifyview --fix",
					"table", def.QualifiedName(), "view", view.QualifiedName())
			}
		}
	}
	s.stats.TablesReplaced.Store(uint64(len(replaced)))
	// Sync even if the file is missing, because an earlier process may have crashed between the two steps.
	err := s.opts.FS.Remove(s.opts.DataDir + "/" + drainedName)
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		err = s.opts.FS.SyncDir(s.opts.DataDir)
	}
	if err != nil {
		return fmt.Errorf("store: remove the record of the last drain: %w", err)
	}
	s.dirs.drain = nil
	return nil
}
