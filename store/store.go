package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/lock"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/workers"
	"helenus/store/commitlog"
	"helenus/store/index"
	"helenus/store/memtable"
	"helenus/store/repairhash"
	"helenus/store/sstable"
)

// Options configure a Store.
type Options struct {
	FS vfs.FS
	// Reserve is the disk space reserve that FS uses, or nil. The store keeps the reserve filled. While it cannot do
	// so, it refuses writes, because they would use up the space that operations such as DROP and TRUNCATE need.
	Reserve *vfs.Reserve
	DataDir string
	// MoreDataDirs also hold SSTables. Each new one goes to the directory with the most free space.
	MoreDataDirs []string
	LogDir       string
	HostID       helenus.HostID
	Partitioner  token.Partitioner
	Log          *slog.Logger
	Panics       *assert.Panics   // recovers panics in requests; if nil, a panic crashes the node
	Refusals     *assert.Refusals // counts the steps that are refused because they could destroy data; may be nil
	// Now returns the current time. Compaction uses it to decide what may be deleted.
	Now func() time.Time
	// ExpiryNow returns the time that decides whether a snapshot's TTL has expired. It may lag behind Now after the
	// clock has jumped. If it is nil, Now is used.
	ExpiryNow func() time.Time
	Rand      func(b []byte)
	Budget    *budget.Budget
	// MemtableBytes limits the memory of all memtables. Above it the largest one is flushed, and above twice the limit
	// writers block.
	MemtableBytes int64
	CacheBytes    int64
	KeyCacheBytes int64 // caches the positions of keys in SSTables; if 0, they use the block cache
	RowCacheBytes int64 // 0: no row cache
	LogBytesMax   int64 // above this commit log size, the tables in the oldest segment are flushed
	// ColumnIndexBytes is the number of data bytes between two entries in the row index of a large partition. Zero
	// means 64 KiB.
	ColumnIndexBytes int
	CommitLog        commitlog.Options
	// ArchiveBytes and FeedBytes are the first limits of ForBackup and ForFeeds; see Archive.SetLimit.
	ArchiveBytes, FeedBytes int64
	// Second is commitlog.Options.Second. If it is nil, Now is used.
	Second   func() (second int64, jumps uint32)
	Listener Listener // nil means NopListener
	Cluster  Cluster  // nil means Standalone
	Observer Observer // may be nil
	// SetAside lets the node start even if an update in the commit log cannot be decoded. The update is saved to a file
	// next to the log. If SetAside is false, such an update makes Open fail.
	SetAside bool
	// StopOnCorruption makes Open fail if an SSTable is corrupt.
	StopOnCorruption bool
	// AutoSnapshot makes a snapshot before TRUNCATE and DROP. It is deleted after
	// AutoSnapshotTTL, or never if that is 0.
	AutoSnapshot    bool
	AutoSnapshotTTL time.Duration
	// Backups enables incremental backups. SetBackups changes it at run time.
	Backups bool
	// SnapshotBeforeCompaction makes a snapshot of a table before each compaction of it.
	SnapshotBeforeCompaction bool
	// ResponseCork is corked while the writes of a sync are completed. It may be nil.
	ResponseCork *workers.Cork
	// CompactionThrottle is called with a number of bytes before a compaction writes them. It may block to limit the
	// compaction's throughput. It may be nil.
	CompactionThrottle func(ctx context.Context, bytes int64) error
	// ReclaimThrottle takes its place for the compactions that run because garbage exceeds its budget.
	ReclaimThrottle func(ctx context.Context, bytes int64) error
	// TombstonesWarn returns the number of tombstones above which a read is a HeavyRead. It may be nil.
	TombstonesWarn func() int
	Compactors     int // maximum number of concurrent background compactions; 0 means 1
	FlushThreads   int // how many tables, or parts of one, are flushed at once; 0 means FlushThreads(Workers)
	// AutoCompactionOff starts the tables that exist in Open as if Compactor.SetEnabled had disabled them.
	AutoCompactionOff bool
	ManualCompaction  bool // disables background compactions, for tests
	// Workers is the number of goroutines that apply synced writes. It also determines the number of memtable shards
	// and of concurrent flushes. If it is less than 2, the commit log's goroutine applies all writes.
	Workers int
	// Scheduler runs flushes, compactions and other maintenance. It may be nil.
	Scheduler *elastic.Scheduler
	// Openers is how many more goroutines may open tables and SSTables. With 0 they are opened one after the other,
	// which keeps simulations deterministic.
	Openers int
	// WholeRowBytes is returned by Store.WholeRowBytes. It may be 15/16 of Store.MutationBytesMax at most.
	WholeRowBytes int

	limits sstable.Limits // Open sets WriterBytes; the rest is for tests
	Thresholds
	testHooks
}

// Thresholds are the sizes above which the store takes another path. Zero means the default. Tests lower them to reach
// those paths with little data; no value may change the result of a read.
type Thresholds struct {
	ShardBytes      int64 // the largest SSTable that a compaction aims to write
	TableBytes      int64 // the SSTable size of leveled and unified compaction, instead of the table's option
	FlushPartBytes  int64 // the least amount of a memtable that justifies an SSTable of its own
	DeleteBytes     int64 // replaces diskbudget.DeleteShare, for nodes whose SSTables are mostly overhead
	PieceBytes      int   // see Store.PieceBytes
	IndexSortBytes  int64 // index.Options.SortBytes
	IndexFanout     int64 // index.Options.Fanout
	PointReadRows   int   // index.Options.PointReadRows
	ExhaustiveRows  int   // index.Options.ExhaustiveRows
	ObsoleteEntries int64 // see rewriteOverheadRows
	InlineRows      int   // see row.InlineRows
	SavedHashBytes  int64 // both of repairhash.Limits
	// EagerReclaiming lowers the budget for garbage to nothing, and samples a table after each flush.
	EagerReclaiming bool
}

// testHooks are the options that only the tests of this package set.
type testHooks struct {
	numbersFromOne   bool // makes the names of SSTables predictable; see startSequence
	manualIndexing   bool // disables background index builds
	replayBatchBytes int  // if not 0, overrides the constant of the same name
}

// memtableShards returns the number of shards in a memtable.
func (o *Options) memtableShards() int { return max(8, o.Workers) }

// Store holds all data of one node. It is safe for concurrent use.
type Store struct {
	// Open sets these parts, and they never change.
	Archive    *Archive
	Caches     Caches
	Compactor  *Compactor
	UsageMeter *UsageMeter
	Snapshots  *Snapshots

	opts Options
	dirs directories
	log  *commitlog.Log
	// logVolume is the vfs.Usage.Volume of the commit log.
	logVolume uint64

	openers *semaphore.Weighted // see openEach

	indexes *index.Storage
	hasher  *repairhash.Hasher

	// memtableSwitch is held for reading while a write is assigned to its memtables and appended to the commit log, and
	// for writing while a memtable is replaced. This guarantees that every record that is in the log at the time of a
	// switch goes to the old memtable, so the log can discard those records once that memtable is flushed.
	memtableSwitch *sharedMutex

	keyReadPool   checked.Pool // *keyRead
	memtablePools *memtable.Pools
	began         time.Time
	profiles      atomic.Pointer[profiles] // nil: no profile is being taken

	tables      atomic.Pointer[tableSet]
	schemaMutex lock.Mutex // held while tables are added, changed or dropped
	// storesManifests is set once the manifests of all tables are stored. schemaMutex guards it.
	storesManifests bool

	tableDirectories tableDirectories
	drops            pendingDrops
	columnIndex      atomic.Int64 // see SetColumnIndexBytes

	rollback   atomic.Pointer[Rollback] // nil if there is none; changed under schemaMutex
	counterID  counterID
	diskFaults diskFaults

	memory   memtableMemory
	appliers appliers
	flusher  flusher
	seed     [8]byte // random; see txnIDs and startSequence

	run            sync.WaitGroup
	stop           context.CancelFunc
	stats          Stats
	totalFileBytes atomic.Int64 // total SSTable size of all tables
	obsolete       obsoleteFiles
	// flushedStalls is the number of commit log stalls that flushUnlogged has made up for.
	flushedStalls atomic.Uint64
	health        health
	admission     admission

	releaseCaches sync.Once // Close may be called twice
}

// tableSet is an immutable map of the tables that exist.
type tableSet struct {
	schema *schema.Schema
	epoch  uint64
	byID   map[schema.TableID]*table
	sorted []*table // by id
}

// writerBytesMin keeps a node with little memory from cutting its SSTables into tiny pieces.
const writerBytesMin = 8 << 20

// ErrClosed is returned by calls after Close.
var ErrClosed = errors.New("store: closed")

// Open opens the data directories and replays the commit log. It fails if a directory is missing or in use.
// Options.StopOnCorruption and Options.SetAside control how corruption is handled. epoch is the version of sch;
// SetSchema ignores older versions.
func Open(opts Options, sch *schema.Schema, epoch uint64) (*Store, error) {
	if opts.Listener == nil {
		opts.Listener = NopListener{}
	}
	if opts.Cluster == nil {
		opts.Cluster = Standalone{}
	}
	if opts.Second == nil {
		opts.Second = func() (int64, uint32) { return opts.Now().Unix(), 0 }
	}

	opts.FlushThreads = cmp.Or(opts.FlushThreads, FlushThreads(opts.Workers))
	// A writer's memory is mostly one component, so all writers together stay near an eighth of the node's memory.
	writers := int64(opts.FlushThreads + max(1, opts.Compactors))
	opts.limits.WriterBytes = max(opts.Budget.Limit()/8/writers, writerBytesMin)

	s := &Store{opts: opts, began: time.Now(), openers: semaphore.NewWeighted(int64(opts.Openers))}
	s.SetColumnIndexBytes(opts.ColumnIndexBytes)
	s.flusher = flusher{store: s, slots: make(chan struct{}, opts.FlushThreads)}
	s.memtableSwitch = newSharedMutex()
	s.memtablePools = memtable.NewPools()
	s.health.opts, s.health.memory = &s.opts, &s.memory
	s.admission.store = s
	s.admission.woken = make(chan struct{}, 1)
	s.admission.current.Store(unlimitedAllowance())
	s.dirs.opts, s.drops.store = &s.opts, s
	s.UsageMeter = &UsageMeter{store: s}
	s.Archive, s.Snapshots = newArchive(s), newSnapshots(s)
	s.Compactor = &Compactor{store: s, woken: make(chan struct{}, 1), workersMax: max(1, opts.Compactors)}
	s.Compactor.reclaimer = &reclaimer{store: s}
	s.Compactor.sampler = &sampler{store: s, woken: make(chan struct{}, 1)}

	for _, dir := range append(opts.dataDirs(), opts.LogDir) {
		if err := opts.FS.MkdirAll(dir); err != nil {
			return nil, fmt.Errorf("store: create directory %s: %w", dir, err)
		}
	}
	opts.Rand(s.seed[:])
	if err := s.dirs.claim(); err != nil {
		return nil, errors.Join(fmt.Errorf("store: %w", err), s.dirs.unlock())
	}

	s.appliers.init(s)
	s.keyReadPool.New = func() any { return new(keyRead) }
	s.Caches = newCaches(&opts)
	s.memory.init(opts.Budget.Child("memtables", budget.Unlimited), opts.MemtableBytes)

	s.indexes = index.NewStorage(index.Options{
		FS:             opts.FS,
		Log:            opts.Log,
		HostID:         opts.HostID,
		Partitioner:    opts.Partitioner,
		Cache:          s.Caches.blocks,
		Limits:         opts.limits,
		MemtableBudget: s.memory.budget,
		MemtablePools:  s.memtablePools,
		Fanout:         opts.IndexFanout,
		PointReadRows:  opts.PointReadRows,
		ExhaustiveRows: opts.ExhaustiveRows,
		InlineRows:     opts.InlineRows,
		SortBytes:      cmp.Or(opts.IndexSortBytes, min(max(opts.MemtableBytes/2, 8<<20), 64<<20)),
		Scheduler:      opts.Scheduler,
		Builders:       func() int { return s.Compactor.workers() - 1 },
		Building:       opts.Listener.Indexing,
	})

	s.hasher = &repairhash.Hasher{
		FS:          opts.FS,
		Log:         opts.Log,
		Partitioner: opts.Partitioner,
		Throttle:    opts.CompactionThrottle,
		Limits: repairhash.Limits{
			RangeBytesMin:     cmp.Or(opts.SavedHashBytes, repairhash.DefaultLimits.RangeBytesMin),
			PartitionBytesMin: cmp.Or(opts.SavedHashBytes, repairhash.DefaultLimits.PartitionBytesMin),
		},
	}

	s.tables.Store(&tableSet{schema: sch, epoch: epoch, byID: map[schema.TableID]*table{}})
	if err := s.openAll(); err != nil {
		return nil, errors.Join(err, s.closeParts())
	}

	if opts.Reserve != nil {
		opts.Reserve.OnDraw(s.health.failReserve)
	}
	s.health.refillReserve()
	s.admission.update()

	ctx, stop := context.WithCancel(context.Background())
	s.stop = stop
	s.startBackground(ctx)
	return s, nil
}

func (s *Store) openAll() error {
	if err := s.counterID.load(&s.opts); err != nil {
		return err
	}
	if err := s.opts.syncManifests(); err != nil {
		return err
	}

	if err := s.findRetiredManifests(s.tables.Load().schema); err != nil {
		return err
	}
	if err := s.openTables(); err != nil {
		return err
	}
	if err := s.loadRollback(); err != nil {
		return err
	}
	if err := s.extendRollback(context.Background(), s.userTables()); err != nil {
		return err
	}
	if err := s.storeManifests(s.sortedTables()); err != nil {
		return err
	}

	notes, err := s.drops.openDropped(s.tables.Load())
	if err != nil {
		return fmt.Errorf("store: look for unfinished drops: %w", err)
	}
	notes = append(notes, s.drops.openTruncated(s.tables.Load()))
	s.drops.finishUnrecorded()
	s.tables.Load().warnOfOrphanDirs(&s.opts)

	lo := s.opts.CommitLog
	lo.Refusals = s.opts.Refusals
	lo.NoteSync = s.noteSync
	lo.OnSegment = s.flusher.noteLogSize
	lo.SyncInterval = s.opts.Scheduler.SyncInterval
	lo.OnCorruption = s.onLogCorruption
	lo.OnSynced = s.appliers.synced
	lo.Witness = s.opts.DataDir + "/" + logWitnessName
	lo.ArchiveBytes = max(s.opts.ArchiveBytes, s.opts.FeedBytes)
	lo.Second = s.opts.Second
	s.log, err = commitlog.Open(s.opts.FS, s.opts.LogDir, lo)
	if err != nil {
		return fmt.Errorf("store: open commit log: %w", err)
	}
	if u, err := s.opts.FS.DiskUsage(s.opts.LogDir); err == nil { // the log reports a volume that fails
		s.logVolume = u.Volume
	}

	s.Archive.trim()
	if err := s.replay(); err != nil {
		return err
	}
	if err := s.endDrain(); err != nil {
		return err
	}

	s.UsageMeter.traffic.Start(s.now())
	s.drops.resume(notes)
	return nil
}

// startBackground starts the goroutines that flush, compact, build indexes and expire snapshots.
func (s *Store) startBackground(ctx context.Context) {
	s.indexes.Wake() // replayed rows have no index entries
	if !s.opts.manualIndexing {
		s.run.Go(func() { s.indexLoop(ctx) })
	}
	s.run.Go(func() { s.flusher.run(ctx) })
	s.run.Go(func() { s.admission.run(ctx) })
	s.run.Go(func() { s.Snapshots.catalog.Run(ctx) })
	if s.opts.AutoCompactionOff {
		for _, t := range s.liveTables() {
			t.backgroundOff.Store(true)
		}
	}
	if !s.opts.ManualCompaction {
		s.run.Go(func() { s.Compactor.run(ctx) })
		s.run.Go(func() { s.Compactor.sampler.run(ctx) })
	}
}

// Close stops background work and closes the commit log, after completing the writes in progress. It does not flush:
// the next Open replays the log. Reads in progress remain valid, and keep their memory until they are closed.
func (s *Store) Close() error {
	s.stop()
	s.memory.close()
	s.run.Wait()
	return s.closeParts()
}

// closeParts waits for flushes, truncations and compactions that are running. It closes the
// log before the memtables, because the log still completes writes into them.
func (s *Store) closeParts() error {
	var errs []error
	tables := s.sortedTables()
	for _, t := range tables {
		defer t.pauseAllCompactions()()
		t.filesMutex.Lock()
		defer t.filesMutex.Unlock()
	}
	if s.log != nil {
		errs = append(errs, s.log.Close())
	}
	s.appliers.pool.Close()
	for _, t := range tables {
		t.close()
	}
	s.releaseCaches.Do(s.Caches.unref)
	return errors.Join(append(errs, s.dirs.unlock())...)
}

// table finds a table by its id. It returns nil if there is none, or it was dropped.
func (s *Store) table(id schema.TableID) *table { return s.tables.Load().byID[id] }

// HasTable reports whether the store has a table. It is false as soon as SetSchema has dropped it.
func (s *Store) HasTable(id schema.TableID) bool { return s.table(id) != nil }

// sortedTables returns all tables, sorted by id. The slice is shared: do not change it.
func (s *Store) sortedTables() []*table { return s.tables.Load().sorted }
