package store

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/lock"
	"helenus/internal/token"
	"helenus/store/commitlog"
	"helenus/store/compact"
	"helenus/store/garbage"
	"helenus/store/index"
	"helenus/store/memtable"
	"helenus/store/row"
	"helenus/store/sstable"
	"helenus/store/usage"
)

// table is one table's memtables and SSTables.
type table struct {
	// longScans and longSlices record whether the last range scan and the last read by key were long; see expectsLong.
	longScans, longSlices atomic.Bool

	store     *Store
	id        schema.TableID
	def       atomic.Pointer[schema.Table]
	indexes   *index.Set
	dirs      []string // its directory in each data directory
	directory *tableDirectory
	// alwaysDurable makes every write to the table wait for a commit log sync, even in periodic mode. It is set for the
	// system keyspace, which holds Paxos rounds and batches, and for views, whose updates are sent only once.
	alwaysDurable bool

	// filesMutex is held while the set of SSTables changes: during a flush or truncation, and at the end of a
	// compaction or ingestion.
	filesMutex lock.Mutex

	// removals delete the obsolete SSTables; some may be done. filesMutex guards it.
	removals []*sstable.Removal

	manifest manifest
	health   tableHealth

	// compactionMutex is held while compactions are paused; see pauseCompactions.
	compactionMutex lock.Mutex

	// version is nil once the table is closed. It is replaced with mu held, and read without it.
	version atomic.Pointer[version]

	mu         checked.Mutex // guards the fields below
	running    []*compaction
	purgeHolds []*PurgeHold // oldest first
	// pausers counts the callers that hold or wait for compactionMutex. Background compactions do not start while it is
	// above zero.
	pausers    int
	pauseCount uint64 // incremented by each pause, to invalidate a compaction that was chosen before it
	// exclusivePausers is how many of the pausers cancel all compactions, including those that an operator requested.
	exclusivePausers int

	rounds compact.Rounds // state of leveled compaction; guarded by mu

	garbage garbage.Estimates

	counters   Counters
	heavyReads heavyReads
	flushes    atomic.Uint64
	// flushBytes is the moving average of flushed SSTable sizes, as float64 bits. It is 0 before the first flush.
	flushBytes    atomic.Uint64
	flushRate     usage.Rate  // of the bytes of flushed SSTables, by Store.now
	flushParts    int         // see adjustFlushParts; filesMutex guards it
	backgroundOff atomic.Bool // automatic compaction is disabled
	pending       pendingCount
	obsoleteBytes atomic.Int64 // see TableStats.ObsoleteBytes
	thresholds    atomic.Pointer[thresholds]
	// enabledDespite holds the compaction options that Compactor.OverrideDisabled has overridden, or nil.
	enabledDespite atomic.Pointer[map[string]string]

	rowCacheID atomic.Uint64 // identifies the table in the keys of the row cache
	updates    checked.Pool  // *row.Update

	waitsForSpace bool // a background compaction is postponed for lack of disk space

	inDirectory bool // see enterDirectory; directory.mu guards it
	truncated   bool // it is being removed, and has a next generation
	createdDir  bool // the table is staged, and openFiles has had to create its first directory

	transactionIDs txnIDs      // for flushes and truncations; filesMutex guards it
	compactionIDs  txnIDs      // for compactions; mu guards it
	dropped        atomic.Bool // if set, releasing the last SSTable also removes the table's directory
	// flushedInReplay is set if the table was flushed during commit log replay. It is the position of the last record
	// that had been replayed at that time; the log may discard the table's records up to there.
	flushedInReplay commitlog.Position
	// undiscardedLog is set if a flush wrote its SSTable but failed to discard the log records. It is the position up
	// to which they must still be discarded, and no background compaction starts meanwhile; see flushMemtable. It is
	// changed while holding filesMutex.
	undiscardedLog atomic.Pointer[commitlog.Position]

	// redefined is set from the memtable switch of a new definition until the next flush begins.
	redefined atomic.Bool
}

// version is an immutable, reference-counted snapshot of a table's memtables and SSTables. The name is
// Pebble's; Cassandra calls it View.
type version struct {
	table    *table
	refs     atomic.Int32
	active   *tableMemtable
	flushing []*tableMemtable
	files    []*sstable.Table // in descending order of newest timestamp
	runs     *sstable.Runs    // the same SSTables, indexed by key range
	loss     Loss             // what these memtables and SSTables lack
}

// tableMemtable is a memtable together with its in-flight writes, commit log interval and index entries.
type tableMemtable struct {
	memtable *memtable.Memtable
	writers  sync.WaitGroup // writes that were assigned to this memtable and have not ended
	created  time.Time
	lower    commitlog.Position // the log position before its first record
	upper    commitlog.Position // the log position at or after its last record; set by switchMemtable
	// hasDroppedColumns is set if the memtable may hold cells of columns that have since been dropped. The flush keeps
	// the cells that are newer than the drop, in case the column is added again. filesMutex guards it.
	hasDroppedColumns bool
	entries           index.Memtable // the index entries for its rows
	// flushErr is why the last attempt to flush this memtable failed, if it did.
	flushErr atomic.Pointer[error]
	// slowSearches counts the vector searches that have found it large; see noteVectorSearch.
	slowSearches atomic.Int64
	// obsoleteEntries counts the obsolete index entries that reads have followed to its partitions; see
	// noteFollowedEntries.
	obsoleteEntries atomic.Int64
}

func (m *tableMemtable) ref() {
	m.memtable.Ref()
	m.entries.Ref()
}

func (m *tableMemtable) unref() {
	m.memtable.Unref()
	m.entries.Unref()
}

const systemKeyspace = "system"

func newTable(s *Store, def *schema.Table) *table {
	t := &table{store: s, id: def.ID, dirs: s.opts.tableDirs(def), directory: s.tableDirectories.of(def),
		alwaysDurable: def.Keyspace == systemKeyspace || def.View != nil}
	t.manifest.table = t
	t.updates.New = func() any { return new(row.Update) }
	t.transactionIDs.init(t, 0)
	t.compactionIDs.init(t, 1)
	t.def.Store(def)
	t.indexes = s.indexes.NewSet(def, t.dirs)
	if s.Caches.rows != nil {
		t.rowCacheID.Store(s.Caches.rows.cache.NextFile())
	}
	v := &version{table: t, active: t.newReplayMemtable(), runs: sstable.NewRuns(nil)}
	v.refs.Store(1)
	t.store.Caches.ref()
	t.version.Store(v)
	return t
}

// tableDirs returns the directories of a table. The one in DataDir comes first.
func (o *Options) tableDirs(def *schema.Table) []string {
	var out []string
	for _, data := range o.dataDirs() {
		out = append(out, tableDir(data+"/"+def.Keyspace, def))
	}
	return out
}

// tableDir returns the directory of a table. The layout is Cassandra's, so that its tools and copies of its files work.
func tableDir(keyspaceDir string, def *schema.Table) string {
	id := def.PublicID()
	return fmt.Sprintf("%s/%s-%x", keyspaceDir, def.Name, id[:])
}

func (t *table) newMemtable() *tableMemtable {
	var owned []token.Range
	if o := &t.store.opts; o.Workers > 1 {
		owned = o.Cluster.Owned(t.def.Load())
	}
	return &tableMemtable{memtable: memtable.New(memtable.Options{
		PieceBytes:  t.store.PieceBytes(),
		Partitioner: t.store.opts.Partitioner,
		Shards:      t.store.opts.memtableShards(),
		Owned:       owned,
		Budget:      t.store.memory.budget,
		Pools:       t.store.memtablePools,
	}),
		created: t.store.opts.Now()}
}

// newReplayMemtable returns the memtable for replayed records, which may include cells of dropped columns. It has no
// index entries.
func (t *table) newReplayMemtable() *tableMemtable {
	g := t.newMemtable()
	g.hasDroppedColumns, g.entries = true, index.Unindexed(g.memtable)
	return g
}

// acquireVersion returns the current version for a reader, who must call release. It returns nil
// if the table was dropped.
func (t *table) acquireVersion() *version {
	for {
		v := t.version.Load()
		if v == nil {
			return nil
		}
		// A version without references has been replaced and released, and must not be revived.
		if refs := v.refs.Load(); refs > 0 && v.refs.CompareAndSwap(refs, refs+1) {
			return v
		}
	}
}

func (t *table) isClosed() bool { return t.version.Load() == nil }

func (v *version) fileBytes() (n int64) {
	for _, f := range v.files {
		n += f.Bytes()
	}
	return n
}

func (v *version) release() { v.releaseAfter(Blocking) }

// releaseAfter releases the reference of a read. The last reference deletes the SSTables that a compaction has
// replaced, which is device I/O that a NonBlocking read must leave to another goroutine.
func (v *version) releaseAfter(mode ReadMode) {
	refs := v.refs.Add(-1)
	assert.That(refs >= 0, "store: a version was released more often than it was acquired")
	if refs != 0 {
		return
	}

	if mode == NonBlocking {
		go v.free()
		return
	}
	v.free()
}

func (v *version) free() {
	v.active.unref()
	for _, g := range v.flushing {
		g.unref()
	}
	v.table.releaseFiles(v.files)
	v.table.store.Caches.unref()
}

// replaceVersion publishes a new version of the table. The callback derives the new version from the current one, and
// runs with t.mu held. replaceVersion takes the references that the new version holds on its memtables and SSTables.
// The table must not be closed.
func (t *table) replaceVersion(make func(old *version) *version) {
	t.mu.Lock()
	old := t.version.Load()
	assert.That(old != nil, "store: the version of a closed table was replaced")
	v := make(old)
	v.table = t
	v.loss = t.health.currentLoss()
	v.runs = old.runs
	if !slices.Equal(v.files, old.files) {
		v.runs = sstable.NewRuns(v.files)
	}
	v.files = v.runs.Tables()
	v.refs.Store(1)
	t.store.Caches.ref()
	v.active.ref()
	for _, g := range v.flushing {
		g.ref()
	}
	for _, f := range v.files {
		f.Ref()
	}
	t.store.totalFileBytes.Add(v.fileBytes() - old.fileBytes())
	t.version.Store(v)
	t.mu.Unlock()

	if v.runs != old.runs && len(t.indexes.All()) > 0 {
		t.indexes.Published(withoutFiles(v.files, old.files))
	}

	// The old version is released last and outside t.mu, because its last reference deletes the replaced SSTables.
	old.release()
}

// pinMemtable returns the active memtable and registers a write with it, so that a flush waits until the write has been
// applied. It returns nil if the table was dropped. The caller must hold Store.memtableSwitch for reading until the
// write's record is in the commit log.
func (t *table) pinMemtable() *tableMemtable {
	if assert.Invariants {
		assert.That(t.store.memtableSwitch.readers.Load() > 0, "store: a memtable was pinned without memtableSwitch")
	}

	v := t.version.Load()
	if v == nil {
		return nil
	}
	g := v.active
	g.writers.Add(1)
	return g
}

// applyUpdate decodes an update by the table's current definition and merges it into a memtable. began is the Store.now
// at which the write has arrived, so that its latency includes the wait for the commit log.
func (t *table) applyUpdate(g *tableMemtable, update []byte, began time.Duration) error {
	u := t.updates.Get().(*row.Update)
	defer t.updates.Put(u)

	if err := u.Reset(update, t.def.Load().WithDropped(), t.store.opts.Partitioner); err != nil {
		return err
	}
	// The commit of an empty Paxos round is no write of the table, and must not create a partition.
	if u.IsEmpty() {
		return nil
	}
	err := t.mergeUpdate(g, u)

	t.counters.Writes.Record(int64(t.store.now() - began))
	t.store.UsageMeter.noteRequest(t, u.Key().Bytes)
	if p := t.store.profiles.Load(); p != nil {
		p.wrote(t.id, u.Key(), len(update))
	}
	return err
}

// mergeUpdate adds a decoded update to a memtable and to its index entries.
func (t *table) mergeUpdate(g *tableMemtable, u *row.Update) error {
	var err error
	if rows := t.store.Caches.rows; rows != nil {
		err = rows.applyWrite(t, u.Key().Bytes, func() error { return g.memtable.Apply(u) })
	} else {
		err = g.memtable.Apply(u)
	}
	if err != nil {
		return err
	}
	return t.indexes.Add(&g.entries, u)
}

// close releases the version when the store is closed.
func (t *table) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if v := t.version.Swap(nil); v != nil {
		t.store.totalFileBytes.Add(-v.fileBytes())
		v.release()
	}
}
