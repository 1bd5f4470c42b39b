package store

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

// To the store, a TRUNCATE drops one table and creates another; see schema.Table.FirstID. Both use the same
// directories, because operators copy files into those after a TRUNCATE. Neither waits for the other: each has its own
// manifest, which says which SSTables are its own, and they draw the names of new ones from one sequence.

// tableDirectory is the state that the tables in one set of directories share.
type tableDirectory struct {
	name     string        // the path below a data directory
	sequence atomic.Uint64 // the number of the newest SSTable
	// transactions has the counters of txnIDs, by kind. With counters of their own, two generations that flush in the
	// same microsecond would write and remove one transaction log, and the node would refuse writes.
	transactions [2]atomic.Uint32
	unlisted     atomic.Pointer[[]transfer.Location] // see UnlistedSSTables; nil if there were none

	// mu is held while the directories are created or removed. It guards the fields below.
	mu      lock.Mutex
	hadDrop bool // a table has been removed
	users   int  // the tables that are open and not being removed
	// manifests has the manifests of the open tables, and the stored manifests of tables that the schema does not have.
	manifests map[schema.TableID]*manifest
}

// tableDirectories holds a tableDirectory for each name that was used since the store was opened. None is removed,
// because a stream or a backup may still hold SSTables of a dropped table, and cleans up its directories when it ends.
type tableDirectories struct {
	mu     checked.Mutex
	byName map[string]*tableDirectory
}

func (d *tableDirectories) of(def *schema.Table) *tableDirectory {
	return d.named(tableDir(def.Keyspace, def))
}

func (d *tableDirectories) named(name string) *tableDirectory {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byName == nil {
		d.byName = map[string]*tableDirectory{}
	}
	if d.byName[name] == nil {
		d.byName[name] = &tableDirectory{name: name, manifests: map[schema.TableID]*manifest{}}
	}
	return d.byName[name]
}

// The range in which the numbers of a table's SSTables begin. It lies above the numbers that Cassandra reaches, and
// leaves room for a billion SSTables below 2^31, the limit of Cassandra's numeric names, which are written below
// meta.Level5.
const (
	firstSequenceMin = 100_000_000
	firstSequenceMax = 900_000_000
)

// skippedSequenceMax is the highest number in a file's name that moves the sequence.
const skippedSequenceMax = 2_000_000_000

// nearSequenceMax is how far a number may be ahead of a table's sequence and still be taken for one of its own.
const nearSequenceMax = 100_000

// startSequence chooses a random first number, unless the sequence has begun. An operator may copy in the SSTables of
// another node, or of a dropped table. If every table counted from 1, those would overwrite live SSTables. The number
// is derived from seed, because drawing it here would make simulations depend on the order in which tables are opened.
func (d *tableDirectory) startSequence(seed [8]byte) {
	hash := sha256.Sum256(append(seed[:], d.name...))
	offset := binary.BigEndian.Uint64(hash[:]) % (firstSequenceMax - firstSequenceMin)
	d.sequence.CompareAndSwap(0, firstSequenceMin+offset)
}

// idOf returns the ID of the table's new SSTable with a sequence number. A volume that is rolled back or cloned gives
// its numbers out again, so an SSTable that is copied in from its other state could overwrite a live one. The random
// part prevents that. Like the first number, it is derived from the seed.
func (t *table) idOf(sequence uint64) sstable.ID {
	s := t.store
	if !s.opts.hasUniqueIDs() {
		return sstable.SequenceID(sequence)
	}

	hash := sha256.Sum256(binary.BigEndian.AppendUint64(slices.Concat(s.seed[:], []byte(t.directory.name)), sequence))
	return sstable.UniqueID(sequence, s.opts.Now(), binary.BigEndian.Uint64(hash[:]))
}

// hasUniqueIDs reports whether the IDs of new SSTables have a random part. Once they have, they always will.
func (o *Options) hasUniqueIDs() bool { return !o.numbersFromOne && o.Cluster.Level() >= meta.Level5 }

// handOverSequence stores the sequence in the manifests of the table's other generations, and must precede the removal
// of its own. Only that manifest has the numbers of the flush for its automatic snapshot, which would otherwise be used
// again after a restart.
func (t *table) handOverSequence() error {
	// A number that is used again then leads to another name, which is worth saving the syncs of a manifest.
	if t.store.opts.hasUniqueIDs() {
		return nil
	}

	own, _ := t.manifest.current()
	d := t.directory
	d.mu.Lock()
	manifests := maps.Clone(d.manifests)
	d.mu.Unlock()
	for _, id := range slices.SortedFunc(maps.Keys(manifests), compareIDs) {
		m := manifests[id]
		isOpen := m.table != nil
		if file, _ := m.current(); isOpen && file.Sequence < own.Sequence {
			// Every write of a manifest stores the current sequence.
			if err := m.update(func(*manifestFile) {}); err != nil {
				return err
			}
		}
	}
	return nil
}

// skipSequence keeps new SSTables from using the numbers up to n.
func (d *tableDirectory) skipSequence(n uint64) {
	for old := d.sequence.Load(); old < n && !d.sequence.CompareAndSwap(old, n); {
		old = d.sequence.Load()
	}
}

// others returns the manifests of the other tables in the directories.
func (d *tableDirectory) others(self schema.TableID) map[schema.TableID]manifestFile {
	d.mu.Lock()
	manifests := maps.Clone(d.manifests)
	d.mu.Unlock()
	files := map[schema.TableID]manifestFile{}
	for id, m := range manifests {
		if id != self {
			files[id], _ = m.current()
		}
	}
	return files
}

// hasOthersSSTables reports whether another table in the directories lists any SSTable.
func (d *tableDirectory) hasOthersSSTables(self schema.TableID) bool {
	for _, file := range d.others(self) {
		if len(file.SSTables) > 0 {
			return true
		}
	}
	return false
}

// listedIn returns a function that reports whether one of some manifests lists an SSTable.
func listedIn(files map[schema.TableID]manifestFile) func(sstable.Descriptor) bool {
	return func(d sstable.Descriptor) bool {
		for _, file := range files {
			if _, ok := file.SSTables[d.String()]; ok {
				return true
			}
		}
		return false
	}
}

// enterDirectory creates the table's directories, and keeps a dropped table from removing them. It reports whether
// another table has used them since the store was opened.
func (t *table) enterDirectory() (shared bool, err error) {
	d, fsys := t.directory, t.store.opts.FS
	d.mu.Lock()
	defer d.mu.Unlock()
	d.users++
	t.inDirectory = true
	d.manifests[t.id] = &t.manifest
	if t.isStaged() {
		// The other data directories may have just been added. The manifest shows if one of them has lost SSTables.
		_, err := fsys.Stat(t.dirs[0])
		t.createdDir = err != nil
	}
	for _, dir := range t.dirs {
		if err := fsys.MkdirAll(dir); err != nil {
			return false, err
		}
	}
	return d.users > 1 || d.hadDrop, nil
}

// leaveDirectory undoes enterDirectory. A manifest that is still stored keeps its SSTables from other tables.
func (t *table) leaveDirectory() {
	_, stored := t.manifest.current()
	d := t.directory
	d.mu.Lock()
	defer d.mu.Unlock()
	if !t.inDirectory {
		return
	}
	t.inDirectory = false
	d.users--
	d.hadDrop = d.hadDrop || t.dropped.Load()
	if !stored {
		delete(d.manifests, t.id)
	}
}

// findRetiredManifests reads the manifests of the tables that the schema does not have. It runs before any table is
// opened, so that none takes their SSTables for its own, or for leftovers.
func (s *Store) findRetiredManifests(sch *schema.Schema) error {
	var names []string
	for _, dir := range s.opts.manifestDirs() {
		some, err := s.opts.FS.List(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("store: find the lists of SSTables: %w", err)
		}
		names = append(names, some...)
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		var id schema.TableID
		decoded, err := hex.DecodeString(name)
		if err != nil || copy(id[:], decoded) != len(id) || sch.Table(id) != nil {
			continue
		}
		m := &manifest{stored: true}
		m.file, _, err = s.opts.readManifest(id)
		if err != nil {
			s.opts.Log.Warn("cannot read the list of SSTables of a dropped or truncated table, keeping its SSTables",
				"file", s.opts.manifestsDir()+"/"+name, "error", err)
			continue
		}
		d := s.tableDirectories.named(m.file.Directory)
		d.manifests[id] = m
		d.skipSequence(m.file.Sequence)
	}
	return nil
}

// openTruncated is like openDropped, for the earlier generations that no dropRecord names. The node has then stopped
// after it stored the TRUNCATE in its metadata, and before the store learned of it.
func (d *pendingDrops) openTruncated(set *tableSet) *dropRecord {
	n := &dropRecord{from: set.schema, at: map[schema.TableID]time.Time{}, resumed: true}
	for _, current := range storedTables(set.schema) {
		others := d.store.tableDirectories.of(current).others(current.ID)
		for _, id := range slices.SortedFunc(maps.Keys(others), compareIDs) {
			// A generation that is newer than the schema has the live rows. It is the metadata that is out of date.
			isEarlier := others[id].FirstID == current.FirstID() && others[id].Epoch < set.epoch
			if !isEarlier || set.byID[id] != nil {
				continue
			}
			t, err := openTable(d.store, current.InGeneration(id))
			if err != nil {
				d.store.opts.Log.Warn("cannot open the SSTables of a truncated table, keeping them", "error", err)
				continue
			}
			set.byID[id] = t
			set.sorted = append(set.sorted, t)
			n.tables = append(n.tables, t)
			n.at[id] = d.store.opts.removedAt(id, d.store.opts.Now())
		}
	}
	return n
}

func compareIDs(a, b schema.TableID) int { return slices.Compare(a[:], b[:]) }

// inherit gives the next generation of a table the settings that operators have made for old.
func (t *table) inherit(old *table) {
	t.backgroundOff.Store(old.backgroundOff.Load())
	t.thresholds.Store(old.thresholds.Load())
	t.enabledDespite.Store(old.enabledDespite.Load())
}

// AwaitDrops waits until the tables that have been dropped or truncated so far have their automatic snapshots, and
// their SSTables are removed.
func (s *Store) AwaitDrops(ctx context.Context) error { return s.drops.awaitAll(ctx) }
