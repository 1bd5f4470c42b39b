package index

import (
	"cmp"
	"log/slog"
	"sync/atomic"

	"helenus"
	"helenus/internal/budget"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/lock"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/cache"
	"helenus/store/memtable"
	"helenus/store/sstable"
)

// Options configure a Storage.
type Options struct {
	FS          vfs.FS
	Log         *slog.Logger
	HostID      helenus.HostID
	Partitioner token.Partitioner // of the indexed tables
	Cache       *cache.Cache
	Limits      sstable.Limits

	MemtableBudget *budget.Budget // charged for entries in memory
	MemtablePools  *memtable.Pools
	// SortBytes is how many bytes of entries a build sorts in memory before it spills to disk.
	// The build of a vector index holds twice as many bytes of vectors.
	SortBytes int64
	// Fanout lets tests get buckets and multi-pass sorts with few entries; see bucketShape. Zero means the default.
	Fanout int64
	// Unless they are zero, these override pointReadRowsMax, exhaustiveRowsMax and row.InlineRows.
	PointReadRows, ExhaustiveRows, InlineRows int

	Scheduler *elastic.Scheduler // may be nil
	// Builders returns how many SSTables Set.Build may index at once.
	Builders func() int
	// Building, if not nil, is called when a large background build starts, with the total size of the SSTables to
	// index. It returns functions to call after each SSTable and at the end.
	Building func(t *schema.Table, total int64) (done func(bytes int64), end func(error))
}

// Storage holds what the indexes of all tables share.
type Storage struct {
	opts  Options
	shape bucketShape
	feeds checked.Pool // *Feed
	wake  chan struct{}

	stagedMutex lock.Mutex // held during BuildForStaged
}

// NewStorage returns a Storage. It starts no goroutine: the caller must call Set.Build whenever Woken fires.
func NewStorage(opts Options) *Storage {
	return &Storage{opts: opts, shape: bucketShape{cmp.Or(opts.Fanout, fanoutDefault)}, wake: make(chan struct{}, 1)}
}

// Wake signals that some SSTable may be missing entries. It does not block.
func (s *Storage) Wake() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Woken returns the channel that Wake signals.
func (s *Storage) Woken() <-chan struct{} { return s.wake }

// A Set is the secondary indexes of one table, with the open entries of its SSTables. It is safe for concurrent use.
type Set struct {
	storage *Storage
	dirs    []string // the table's directory in each data directory
	def     atomic.Pointer[schema.Table]
	indexes atomic.Pointer[[]*Index] // the indexes in def that need entries

	buildMutex lock.Mutex // held during Build

	mu checked.Mutex // guards the fields below
	// names has the Index.Name of each index that the table has had since it was opened. Any other directory of entries
	// may belong to another generation of the table.
	names map[string]bool
	users map[string]int // by Index.Name; see useIndexes
	// entries holds the open SSTables of index entries. The outer key is the table's SSTable whose rows were indexed,
	// and the inner key is Index.Name.
	entries map[*sstable.Table]map[string]*sstable.Table
	wasted  map[*sstable.Table]int64 // see AddWaste
}

// NewSet returns the indexes of a table that is stored in dirs.
func (s *Storage) NewSet(def *schema.Table, dirs []string) *Set {
	t := &Set{storage: s, dirs: dirs, names: map[string]bool{}, users: map[string]int{}}
	t.wasted = map[*sstable.Table]int64{}
	t.SetDefinition(def)
	return t
}

// SetDefinition switches to a new definition of the table. The next Build adds and removes entries to match.
func (se *Set) SetDefinition(def *schema.Table) {
	var all []*Index
	for i := range def.Indexes {
		if x := New(def, &def.Indexes[i]); x != nil {
			all = append(all, x)
		}
	}
	se.mu.Lock()
	defer se.mu.Unlock()
	for _, x := range all {
		se.names[x.Name] = true
	}
	se.def.Store(def)
	se.indexes.Store(&all)
}

// All returns the current indexes. The caller must not modify the slice.
func (se *Set) All() []*Index { return *se.indexes.Load() }
