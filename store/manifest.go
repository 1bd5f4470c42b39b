package store

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"slices"

	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/sstable"
)

// A table's manifest lists its SSTables, and the ranges in which it has lost data. The manifest, and not the directory,
// decides what the table consists of: an SSTable that is listed and missing is a loss, and one that is there and not
// listed is left alone. Writing the manifest is the step that commits an SSTable transaction.
//
// Manifests are stored from feature level 3 on, because an older release would not keep them up to date. They are in
// the first data directory, so they outlive any other disk. See docs/design/recovery.md.

// manifestsName is the directory of the manifests. No keyspace has a dot in its name.
const manifestsName = "sstables.manifests"

var manifestEnvelope = vfs.Envelope{Kind: "manifest", Version: 1, MaxBytes: 1 << 30}

// manifestFile is the body of a manifest's file. Its maps and slices are never modified.
type manifestFile struct {
	SSTables map[string]manifestEntry // by name, such as nb-1-big
	// Sequence is the highest number that the table has given to an SSTable. Names are not reused, so that an SSTable
	// from one of the node's snapshots cannot overwrite a live one.
	Sequence uint64
	// Unlisted are the other SSTables that the directories held at the last drain. They do not show a restore.
	Unlisted []string `cbor:",omitzero"`
	// Restored is set while the SSTables that are not listed are an offline restore that has yet to be loaded.
	Restored bool `cbor:",omitzero"`
	Loss     Loss `cbor:",omitzero"`

	// The remaining fields describe a table that the schema no longer has; see findRetiredManifests.
	Directory string         // see tableDirectory.name
	FirstID   schema.TableID // see schema.Table.FirstID
	Epoch     uint64         // of the schema in which the store first had the table
}

// manifestEntry describes an SSTable well enough to recognize it, and to know what is lost with it.
type manifestEntry struct {
	Fingerprint uint64 // see sstable.Table.Fingerprint; 0 if it is unknown
	First, Last uint64 // the token prefixes of its first and last key
}

func entryOf(f *sstable.Table) manifestEntry {
	if f.Unreadable() {
		return manifestEntry{Last: math.MaxUint64}
	}
	return manifestEntry{Fingerprint: f.KnownFingerprint(), First: f.FirstKey().Prefix, Last: f.LastKey().Prefix}
}

// describes reports whether f, which has the entry's name, is the listed SSTable. One that has become corrupt still is.
func (e manifestEntry) describes(f *sstable.Table) bool {
	now := entryOf(f).Fingerprint
	return e.Fingerprint == 0 || now == 0 || now == e.Fingerprint
}

// span returns a range that contains all keys of the SSTable.
func (e manifestEntry) span() token.Range { return rangeOfPrefixes(e.First, e.Last) }

// rangeOfPrefixes returns a range that contains all tokens with the prefixes from first to last.
func rangeOfPrefixes(first, last uint64) (r token.Range) {
	if first > 0 {
		r.Left.Prefix = first - 1
	}
	if last < math.MaxUint64 {
		r.Right.Prefix = last + 1
	}
	return r
}

// manifest is the manifest of an open table. It is kept up to date in memory even while it is not stored, so that it
// can be stored at any moment, whatever transactions are running.
type manifest struct {
	t *table
	// adopts is set if the list is created from the SSTables in the table's directories. It does not change once the
	// table is open.
	adopts bool
	// foundRestore is set if the table was opened without the SSTables of an offline restore; see recordRestore.
	foundRestore bool

	mu     lock.Mutex // guards the fields below; held while the file is written
	file   manifestFile
	stored bool
}

func (o *Options) manifestsDir() string { return o.DataDir + "/" + manifestsName }

func (m *manifest) path() string {
	return fmt.Sprintf("%s/%x", m.t.store.opts.manifestsDir(), m.t.id[:])
}

// load reads the file, if there is an intact one. It runs before the table is in use.
func (m *manifest) load(epoch uint64) error {
	o := &m.t.store.opts
	m.file = manifestFile{Directory: m.t.directory.name, FirstID: m.t.def.Load().FirstID(), Epoch: epoch}
	body, err := manifestEnvelope.Read(o.FS, m.path())
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, vfs.ErrCorrupt):
		o.Log.Warn("the list of a table's SSTables is corrupt, creating it again from its directories",
			"table", m.t.def.Load().QualifiedName(), "error", err)
		m.adopts = true
		return nil
	case err != nil:
		return err
	}
	if err := codec.DecodeExact(body, &m.file); err != nil {
		return fmt.Errorf("%s: %w", m.path(), err)
	}
	m.stored = true
	return nil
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
	return m.update(func(file *manifestFile) {
		entries := make(map[string]manifestEntry, len(file.SSTables)+len(added))
		maps.Copy(entries, file.SSTables)
		for _, f := range removed {
			delete(entries, f.Descriptor().String())
		}
		for _, f := range added {
			entries[f.Descriptor().String()] = entryOf(f)
		}
		file.SSTables = entries
	})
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
	fsys := m.t.store.opts.FS
	next.Sequence = m.t.directory.sequence.Load()
	body := codec.Append(nil, next)
	err := manifestEnvelope.Write(fsys, m.path(), body)
	if err == nil {
		m.file = next
		return nil
	}
	// The file is replaced by a rename. If it has other contents now, that has not happened, as on a full disk.
	now, readErr := manifestEnvelope.Read(fsys, m.path())
	if errors.Is(readErr, fs.ErrNotExist) || (readErr == nil && !bytes.Equal(now, body)) {
		return fmt.Errorf("write the list of SSTables: %w", err)
	}
	return fmt.Errorf("write the list of SSTables: %w: %w", sstable.ErrInDoubt, err)
}

// remove deletes the file of a dropped table.
func (m *manifest) remove() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.stored {
		return nil
	}
	m.stored = false
	o := &m.t.store.opts
	if err := o.FS.Remove(m.path()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return o.FS.SyncDir(o.manifestsDir())
}

// storeManifests stores the manifests that are only in memory, once the cluster's feature level allows it. The
// caller holds schemaMutex, or the store is being opened.
func (s *Store) storeManifests(tables []*table) error {
	if s.opts.Cluster.Level() < meta.Level3 {
		return nil
	}
	if !s.storesManifests {
		dir := s.opts.manifestsDir()
		if err := s.opts.FS.MkdirAll(dir); err != nil {
			return fmt.Errorf("store: create directory %s: %w", dir, err)
		}
	}
	err := s.openEach(len(tables), func(i int) error {
		if err := tables[i].manifest.store(); err != nil {
			return fmt.Errorf("store: %s: %w", tables[i].def.Load().QualifiedName(), err)
		}
		return nil
	})
	s.storesManifests = s.storesManifests || err == nil
	return err
}

// syncManifests makes the manifests durable before recovery acts on them. If only the process has crashed, the latest
// version of one may still be in the page cache.
func (o *Options) syncManifests() error {
	if !vfs.IsDir(o.FS, o.manifestsDir()) {
		return nil
	}
	if err := errors.Join(o.FS.SyncDir(o.manifestsDir()), o.FS.SyncDir(o.DataDir)); err != nil {
		return fmt.Errorf("store: sync the lists of SSTables: %w", err)
	}
	return nil
}

// mayBelong reports whether an SSTable in the table's directories may be part of the table, judging by its name.
func (m *manifest) mayBelong(d sstable.Descriptor) bool {
	file, _ := m.current()
	_, listed := file.SSTables[d.String()]
	mayBeRestored := m.wasDrained() && !slices.Contains(file.Unlisted, d.String())
	return m.adopts || listed || mayBeRestored
}

// wasDrained reports whether an operator may have replaced the table's SSTables since a drain. A generation that began
// after the drain does not know which files were there before, and which of them were refused.
func (m *manifest) wasDrained() bool {
	drain := m.t.store.dirs.drain
	_, recorded := drain[m.t.id]
	return recorded || (drain != nil && m.t.id == m.t.def.Load().PublicID())
}

// reconcile compares the manifest with the SSTables that were found when the table was opened. It returns those that
// belong to the table, and records the loss of the listed ones that are missing.
//
// All of them belong to it if the manifest adopts them. If an operator has put in other SSTables since a drain, it
// changes nothing, and leaves the rest to recordRestore.
func (m *manifest) reconcile(found []*sstable.Table) (own []*sstable.Table, err error) {
	t := m.t
	file, _ := m.current()
	if m.showsRestore(found) {
		if err := checkRestored(found); err != nil {
			return nil, err
		}
		if t.store.opts.Cluster.Level() >= meta.Level3 {
			m.foundRestore = true
			return t.store.dirs.drain[t.id].keptByRestore(found), nil
		}
	}
	entries := make(map[string]manifestEntry, len(found))
	for _, f := range found {
		name := f.Descriptor().String()
		switch e, listed := file.SSTables[name]; {
		case m.adopts:
			entries[name] = entryOf(f)
		case listed && e.describes(f):
			entries[name] = e
		default:
			t.warnOfUnlisted(f.Dir(), f.Descriptor())
			continue
		}
		own = append(own, f)
	}
	var lost Loss
	for _, name := range slices.Sorted(maps.Keys(file.SSTables)) {
		if _, ok := entries[name]; !ok {
			t.store.opts.Log.Error("an SSTable is missing or was overwritten", "table", t.def.Load().QualifiedName(),
				"sstable", name)
			lost.Missing = append(lost.Missing, file.SSTables[name].span())
		}
	}
	// The loss is recorded first. Without the entries, the next start would not find it again.
	if err := t.recordLoss(lost); err != nil {
		return nil, err
	}
	if maps.Equal(entries, file.SSTables) {
		return own, nil
	}
	return own, m.update(func(file *manifestFile) { file.SSTables = entries })
}

// showsRestore reports whether an operator has put some of the given SSTables in since a drain. Those that the store has
// listed itself do not count, although the record of the drain lacks them if the node was killed after a compaction.
func (m *manifest) showsRestore(files []*sstable.Table) bool {
	file, stored := m.current()
	mayBeForeign := func(f *sstable.Table) bool {
		e, listed := file.SSTables[f.Descriptor().String()]
		return !listed || f.Unreadable() || !e.describes(f)
	}
	if stored && !slices.ContainsFunc(files, mayBeForeign) {
		return false
	}
	return m.wasDrained() && m.t.store.dirs.drain[m.t.id].showRestore(files)
}

func (t *table) warnOfUnlisted(dir string, d sstable.Descriptor) {
	def := t.def.Load()
	t.store.opts.Log.Warn("ignoring an SSTable that was copied into a table's directory; load it or remove it",
		"file", dir+"/"+d.File(sstable.Data), "load_with", "ctl refresh "+def.Keyspace+" "+def.Name)
}
