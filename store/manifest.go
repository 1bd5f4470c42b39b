package store

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"path/filepath"
	"reflect"
	"slices"

	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/lock"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/commitlog"
	"helenus/store/loss"
	"helenus/store/sstable"
)

// A table's manifest lists its SSTables, and the ranges in which it has lost data. The manifest, and not the directory,
// decides what the table consists of: an SSTable that is listed and missing is a loss, and one that is there and not
// listed is left alone. Writing the manifest is the step that commits an SSTable transaction.
//
// Manifests are stored once the node has metadata. They are in the first data directory, so they outlive any other
// disk. Each has two copies, of which the newer intact one counts. See docs/design/recovery.md.

// The directories of the first and the second copies. No keyspace has a dot in its name.
const (
	manifestsName      = "sstables.manifests"
	manifestCopiesName = "manifests.copy"
)

var manifestEnvelope = vfs.Envelope{Kind: "manifest", Version: 1, MaxBytes: 1 << 30}

// manifestFile is the body of a manifest's file. Its maps and slices are never modified.
type manifestFile struct {
	// Revision starts at the Unix microsecond of the creation. Of two intact copies, the one with the higher counts.
	Revision uint64                   // grows with each write
	SSTables map[string]manifestEntry // by name, such as nb-1-big
	// Sequence is the highest number that the table has given to an SSTable. Names are not reused, so that an SSTable
	// from one of the node's snapshots cannot overwrite a live one.
	Sequence uint64
	// Flushed is the commit log position up to which replay skips the table's records. The log's own markers say the
	// same, but may be rolled back with it, or fail to be written. A row would then return if its tombstone is purged.
	Flushed commitlog.Position `cbor:",omitzero"`
	// Loss is what the table has lost for good. The SSTables' entries have the losses that can still end by themselves.
	Loss Loss `cbor:",omitzero"`

	// The remaining fields describe a table that the schema no longer has; see findRetiredManifests.
	Directory string         // see tableDirectory.name
	FirstID   schema.TableID // see schema.Table.FirstID
	Epoch     uint64         // of the schema in which the store first had the table
}

// manifestEntry describes an SSTable well enough to recognize it, and to know what is lost with it.
type manifestEntry struct {
	Fingerprint uint64 // see sstable.Table.Fingerprint; 0 if it is unknown
	First, Last uint64 // the token prefixes of its first and last key
	// Verified is when it was written, or when VerifyDue last read it, in Unix seconds.
	Verified int64 `cbor:",omitzero"`

	// Lost are the normalized ranges in which its partitions cannot be read, for the given Cause. An absent SSTable may
	// return to these ranges only.
	Lost  []token.Range `cbor:",omitzero"`
	Cause loss.Cause    `cbor:",omitzero"`
}

// totalLoss returns the loss of the table together with the losses of its SSTables.
func (file *manifestFile) totalLoss() Loss {
	var parts []loss.Part
	for _, e := range file.SSTables {
		if len(e.Lost) > 0 {
			parts = append(parts, e.lostPart())
		}
	}
	return loss.Total(file.Loss, parts)
}

func (e manifestEntry) lostPart() loss.Part { return loss.Part{Ranges: e.Lost, Cause: e.Cause} }

// setLost replaces the loss of an SSTable, if it is listed.
func (file *manifestFile) setLost(name string, lost []token.Range, cause loss.Cause) {
	e, isListed := file.SSTables[name]
	if !isListed {
		return
	}

	e.Lost, e.Cause = lost, cause
	file.SSTables = maps.Clone(file.SSTables)
	file.SSTables[name] = e
}

// endLostIn removes some ranges from the losses of all SSTables. An absent SSTable that can return nowhere is no longer
// listed.
func (file *manifestFile) endLostIn(ranges []token.Range) {
	entries := make(map[string]manifestEntry, len(file.SSTables))
	for name, e := range file.SSTables {
		e.Lost = token.Subtract(e.Lost, ranges)
		if len(e.Lost) == 0 && e.Cause == loss.Absent {
			continue
		}
		if len(e.Lost) == 0 {
			e.Lost, e.Cause = nil, loss.NoCause
		}
		entries[name] = e
	}
	file.SSTables = entries
}

func (file *manifestFile) endAllLoss() {
	file.Loss = Loss{}
	file.endLostIn([]token.Range{token.Whole()})
}

func entryOf(f *sstable.Table) manifestEntry {
	if f.Unreadable() {
		return manifestEntry{Last: math.MaxUint64}
	}
	return manifestEntry{Fingerprint: f.KnownFingerprint(), First: f.FirstKey().Prefix, Last: f.LastKey().Prefix,
		Verified: f.Created()}
}

// describes reports whether f, which has the entry's name, is the listed SSTable. One that has become corrupt still is.
func (e manifestEntry) describes(f *sstable.Table) bool {
	now := entryOf(f).Fingerprint
	return e.Fingerprint == 0 || now == 0 || now == e.Fingerprint || f.HasCorruptChecksums()
}

// span returns a range that contains all keys of the SSTable.
func (e manifestEntry) span() token.Range { return loss.RangeOfPrefixes(e.First, e.Last) }

// manifest is the manifest of an open table. It is kept up to date in memory even while it is not stored, so that it
// can be stored at any moment, whatever transactions are running.
type manifest struct {
	table *table
	// adopts is set if the list is created from the SSTables in the table's directories. It does not change once the
	// table is open.
	adopts bool
	// wasCorrupt is set if the table had a manifest, and no copy of it is intact.
	wasCorrupt bool

	mu     lock.Mutex // guards the fields below; held while the file is written
	file   manifestFile
	stored bool
}

func (o *Options) manifestsDir() string { return o.DataDir + "/" + manifestsName }

// manifestDirs returns the directories of the first and the second copies.
func (o *Options) manifestDirs() [2]string {
	return [2]string{o.manifestsDir(), o.DataDir + "/" + manifestCopiesName}
}

func (o *Options) manifestPaths(id schema.TableID) (paths [2]string) {
	for i, dir := range o.manifestDirs() {
		paths[i] = fmt.Sprintf("%s/%x", dir, id[:])
	}
	return paths
}

// hasManifests reports whether the store has begun to store manifests.
func (o *Options) hasManifests() bool {
	dirs := o.manifestDirs()
	return vfs.IsDir(o.FS, dirs[0]) || vfs.IsDir(o.FS, dirs[1])
}

// readManifest returns the newer intact copy of a manifest, and the paths of the copies that differ from it. If no copy
// is intact and one is on a bad sector, it returns that copy's error, because the copy may be readable later. Otherwise
// the error wraps vfs.ErrCorrupt if a copy is corrupt, and fs.ErrNotExist if both are missing.
func (o *Options) readManifest(id schema.TableID) (newest manifestFile, outdated []string, err error) {
	paths := o.manifestPaths(id)
	var bodies [2][]byte
	var newestBody []byte
	var badSectorErr error
	unreadableErr := fs.ErrNotExist
	for i, path := range paths {
		bodies[i], err = manifestEnvelope.Read(o.FS, path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue
		case errors.Is(err, vfs.ErrCorrupt):
			unreadableErr = err
			continue
		case vfs.BadStorage(err):
			badSectorErr = err
			continue
		case err != nil:
			return newest, nil, err
		}

		var file manifestFile
		if err := codec.DecodeExact(bodies[i], &file); err != nil {
			return newest, nil, fmt.Errorf("%s: %w", path, err)
		}
		if newestBody == nil || file.Revision > newest.Revision {
			newest, newestBody = file, bodies[i]
		}
	}

	if newestBody == nil {
		return newest, nil, cmp.Or(badSectorErr, unreadableErr)
	}

	for i, path := range paths {
		if !bytes.Equal(bodies[i], newestBody) {
			outdated = append(outdated, path)
		}
	}
	return newest, outdated, nil
}

// load reads the file, if there is an intact copy. It runs before the table is in use.
func (m *manifest) load(epoch uint64) error {
	o, def := &m.table.store.opts, m.table.def.Load()
	m.file = manifestFile{Directory: m.table.directory.name, FirstID: def.FirstID(), Epoch: epoch}
	// A new manifest must count as newer than a lost one, of which an operator may put a copy back.
	m.file.Revision = uint64(max(0, o.Now().UnixMicro()))
	file, outdated, err := o.readManifest(m.table.id)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, vfs.ErrCorrupt):
		o.Log.Error("the list of a table's SSTables has no intact copy, creating it again from its directories",
			"table", def.QualifiedName(), "error", err)
		m.adopts = true
		m.wasCorrupt = true
		return nil
	case err != nil:
		return err
	}
	m.file = file
	m.stored = true
	// The copies must agree before recovery deletes SSTables that the older one still lists.
	for _, path := range outdated {
		o.Log.Info("restoring a list of SSTables from its other copy", "table", def.QualifiedName(), "file", path)
		if err := o.writeManifestCopy(path, codec.Append(nil, file)); err != nil {
			return err
		}
	}
	return nil
}

// writeManifestCopy brings a copy up to date with the other one. If it cannot, as on a full disk, it removes the copy,
// which would otherwise pass for current once the other one is lost.
func (o *Options) writeManifestCopy(path string, body []byte) error {
	err := manifestEnvelope.Write(o.FS, path, body)
	if err == nil {
		return nil
	}
	o.Log.Warn("cannot write a copy of a list of SSTables, continuing with the other one", "file", path, "error", err)
	return o.removeManifestCopy(path)
}

func (o *Options) removeManifestCopy(path string) error {
	if err := o.FS.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return o.FS.SyncDir(filepath.Dir(path))
}

// current returns the manifest's content, and whether it is stored.
func (m *manifest) current() (file manifestFile, stored bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.file, m.stored
}

// lists reports whether the manifest has an SSTable of that name.
func (m *manifest) lists(d sstable.Descriptor) bool {
	file, _ := m.current()
	_, ok := file.SSTables[d.String()]
	return ok
}

// listedSpan returns a range that contains all keys of an SSTable. It is the whole ring if the SSTable is not listed.
func (m *manifest) listedSpan(d sstable.Descriptor) token.Range {
	file, _ := m.current()
	if e, ok := file.SSTables[d.String()]; ok {
		return e.span()
	}
	return token.Whole()
}

// spanOf returns a range that contains all keys of one of the table's SSTables, even if it is unreadable.
func (m *manifest) spanOf(f *sstable.Table) token.Range {
	file, _ := m.current()
	if e, ok := file.SSTables[f.Descriptor().String()]; ok {
		return e.span()
	}
	return entryOf(f).span()
}

// replace is the deciding step of a transaction that adds and removes SSTables; see sstable.Txn.CommitBy.
func (m *manifest) replace(added, removed []*sstable.Table) error {
	return m.update(func(file *manifestFile) { file.replace(added, removed) })
}

// addFlushed is like replace, for a flush of all records up to a position. The position may be zero.
func (m *manifest) addFlushed(added []*sstable.Table, upTo commitlog.Position) error {
	return m.update(func(file *manifestFile) {
		file.replace(added, nil)
		if file.Flushed.Compare(upTo) < 0 {
			file.Flushed = upTo
		}
	})
}

func (file *manifestFile) replace(added, removed []*sstable.Table) {
	entries := make(map[string]manifestEntry, len(file.SSTables)+len(added))
	maps.Copy(entries, file.SSTables)
	for _, f := range removed {
		delete(entries, f.Descriptor().String())
	}
	for _, f := range added {
		entries[f.Descriptor().String()] = entryOf(f)
	}
	file.SSTables = entries
}

// limitFlushed lowers Flushed to the end of the commit log, and must precede the table's first write. A log that has
// lost its end may use those positions again, and the next replay would skip the new records.
func (m *manifest) limitFlushed(end commitlog.Position) error {
	if file, _ := m.current(); file.Flushed.Compare(end) <= 0 {
		return nil
	}
	return m.setFlushed(end)
}

// setFlushed makes replay skip the table's records up to a position, and no others.
func (m *manifest) setFlushed(upTo commitlog.Position) error {
	return m.update(func(file *manifestFile) { file.Flushed = upTo })
}

// update durably changes the manifest. After an error the manifest is as it was, unless the error wraps
// sstable.ErrInDoubt.
func (m *manifest) update(change func(*manifestFile)) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	next := m.file
	change(&next)
	if !m.stored {
		m.file = next
		return nil
	}
	return m.writeLocked(next)
}

// store writes the manifest for the first time, unless it is stored already.
func (m *manifest) store() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stored {
		return nil
	}
	err := m.writeLocked(m.file)
	// A file that may exist must be kept up to date. Otherwise the next start would take later changes for losses.
	m.stored = err == nil || errors.Is(err, sstable.ErrInDoubt)
	return err
}

func (m *manifest) writeLocked(next manifestFile) error {
	o := &m.table.store.opts
	paths := o.manifestPaths(m.table.id)
	next.Revision++
	next.Sequence = m.table.directory.sequence.Load()
	body := codec.Append(nil, next)
	if err := manifestEnvelope.Write(o.FS, paths[0], body); err != nil {
		if o.mayHaveWrittenManifest(paths[0], body) {
			return fmt.Errorf("write the list of SSTables: %w: %w", sstable.ErrInDoubt, err)
		}
		return fmt.Errorf("write the list of SSTables: %w", err)
	}
	m.file = next

	// While an older copy exists, the transaction must keep its log and its old SSTables.
	if err := o.writeManifestCopy(paths[1], body); err != nil {
		return fmt.Errorf("write the list of SSTables: %w: %w", sstable.ErrInDoubt, err)
	}
	return nil
}

// mayHaveWrittenManifest reports whether a failed write of body may have taken effect. The file is replaced by a
// rename. If it is missing or has other contents now, that has not happened, as on a full disk.
func (o *Options) mayHaveWrittenManifest(path string, body []byte) bool {
	now, err := manifestEnvelope.Read(o.FS, path)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	return bytes.Equal(now, body)
}

// remove deletes the files of a dropped table.
func (m *manifest) remove() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.stored {
		return nil
	}
	m.stored = false
	o := &m.table.store.opts
	for _, path := range o.manifestPaths(m.table.id) {
		if err := o.removeManifestCopy(path); err != nil {
			return err
		}
	}
	return nil
}

func (o *Options) createManifestDirs() error {
	for _, dir := range o.manifestDirs() {
		if err := o.FS.MkdirAll(dir); err != nil {
			return fmt.Errorf("store: create directory %s: %w", dir, err)
		}
	}
	return nil
}

// storeManifests stores the manifests that are only in memory, once the node has metadata. The
// caller holds schemaMutex, or the store is being opened.
func (s *Store) storeManifests(tables []*table) error {
	if s.opts.Cluster.Level() == 0 {
		return nil
	}
	if !s.storesManifests {
		if err := s.opts.createManifestDirs(); err != nil {
			return err
		}
	}
	err := s.openEach(len(tables), func(i int) error {
		if err := tables[i].manifest.store(); err != nil {
			return fmt.Errorf("store: %s: %w", tables[i].def.Load().QualifiedName(), err)
		}
		return nil
	})
	if err != nil {
		return err
	}
	s.storesManifests = true
	return nil
}

// syncManifests makes the manifests durable before recovery acts on them. If only the process has crashed, the latest
// version of one may still be in the page cache.
func (o *Options) syncManifests() error {
	if !o.hasManifests() {
		return nil
	}
	if err := o.createManifestDirs(); err != nil { // one of them may be lost
		return err
	}
	dirs := o.manifestDirs()
	if err := errors.Join(o.FS.SyncDir(dirs[0]), o.FS.SyncDir(dirs[1]), o.FS.SyncDir(o.DataDir)); err != nil {
		return fmt.Errorf("store: sync the lists of SSTables: %w", err)
	}
	return nil
}

// reconcile compares the manifest with the SSTables that were found when the table was opened. It returns the SSTables
// that belong in the version, and records the loss of listed SSTables that are missing or overwritten.
func (m *manifest) reconcile(found []*sstable.Table) (own []*sstable.Table, err error) {
	file, _ := m.current()
	entries := make(map[string]manifestEntry, len(found))
	for _, f := range found {
		name := f.Descriptor().String()
		e, listed := file.SSTables[name]
		switch {
		case m.adopts:
			e = entryOf(f)
		case !listed || !e.describes(f):
			continue
		case e.Cause == loss.Absent && !returnsWhole(f, e):
			continue // an examination trims it
		case e.Cause == loss.Absent:
			// It is trusted as far as any SSTable at a start: reads verify its checksums, and so does the next scan.
			e.Lost, e.Cause = nil, loss.NoCause
			e.Verified = 0
		case len(e.Lost) > 0:
			f.ReportCorruption(ErrFailedEarlier) // no compaction may take it before it has been examined
		}
		entries[name] = e
		own = append(own, f)
	}

	if err := m.addAbsent(entries); err != nil {
		return nil, err
	}
	if reflect.DeepEqual(entries, file.SSTables) || len(entries)+len(file.SSTables) == 0 {
		return own, nil
	}
	return own, m.update(func(file *manifestFile) { file.SSTables = entries })
}

// addAbsent adds the listed SSTables that entries lacks, as absent ones.
func (m *manifest) addAbsent(entries map[string]manifestEntry) error {
	t := m.table
	file, _ := m.current()
	absent := map[string]manifestEntry{}
	var newlyLost []token.Range
	for _, name := range slices.Sorted(maps.Keys(file.SSTables)) {
		if _, isPresent := entries[name]; isPresent {
			continue
		}
		t.store.opts.Log.Error("an SSTable is missing or was overwritten", "table", t.def.Load().QualifiedName(),
			"sstable", name)

		e := file.SSTables[name]
		if e.Cause != loss.Absent {
			e.Lost = token.Normalize([]token.Range{e.span()})
			e.Cause = loss.Absent
			newlyLost = append(newlyLost, e.span())
		}
		absent[name] = e
	}

	isKept, err := t.announceLoss(token.Normalize(newlyLost))
	if isKept {
		maps.Copy(entries, absent)
	}
	return err
}
