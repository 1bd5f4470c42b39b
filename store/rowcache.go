package store

import (
	"errors"
	"math"
	"strconv"

	"helenus/internal/budget"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/store/cache"
	"helenus/store/memtable"
	"helenus/store/row"
	"helenus/store/sstable"
)

// rowCache caches whole merged partitions of tables whose caching option enables it. For a partition with more rows
// than that option allows, or more than cachedBytesMax bytes, it only records that it is too large.
//
// The cache is never stale. A write evicts its partition before the write becomes visible, and a partition that was
// written while it was being read is not inserted.
type rowCache struct {
	cache   *cache.Cache
	stripes [writeStripes]writeStripe
}

const (
	writeStripes   = 256
	cachedBytesMax = 64 << 10 // limits the size of a cached partition, which a read has to scan from its start
)

// writeStripe counts the writes to all partitions whose keys hash to it. A reader compares the counters before and
// after it reads a partition, and caches the partition only if no write has overlapped the read.
type writeStripe struct {
	mu      checked.Mutex
	writing int    // writes that have begun and not ended
	begun   uint64 // all writes since the start
}

// newRowCache returns a row cache of the given size, or nil if the size is 0.
func newRowCache(parent *budget.Budget, bytes int64) *rowCache {
	if bytes == 0 {
		return nil
	}
	return &rowCache{cache: cache.New(parent.Child("row cache", bytes))}
}

// cachedRowsMax returns the most rows that a cached partition may have. Zero disables caching.
func cachedRowsMax(def *schema.Table) int64 {
	switch v := def.Options.Caching["rows_per_partition"]; v {
	case "", "NONE":
		return 0
	case "ALL":
		return math.MaxInt64
	default:
		n, _ := strconv.ParseInt(v, 10, 64) // validated by CREATE TABLE
		return n
	}
}

func (c *rowCache) stripeOf(hash uint64) *writeStripe { return &c.stripes[hash%writeStripes] }

// rowCacheKey returns the key under which the partition with the given hash is cached now.
func (t *table) rowCacheKey(hash uint64) cache.Key {
	return cache.Key{File: t.rowCacheID.Load(), Block: hash}
}

// applyWrite removes a partition from the cache and applies a write to it.
func (c *rowCache) applyWrite(t *table, key []byte, apply func() error) error {
	hash := sstable.HashKey(key).Sum()
	gate := c.stripeOf(hash)
	gate.mu.Lock()
	// Eviction alone is not enough, because a reader could cache the old partition again. begun stops the readers that
	// started before this write, and writing stops the readers that start before it is applied.
	gate.writing++
	gate.begun++
	// The key is computed under the lock. One from before a clear would miss a record that has been cached since.
	c.cache.Drop(t.rowCacheKey(hash), isRecord)
	gate.mu.Unlock()

	defer func() {
		gate.mu.Lock()
		gate.writing--
		gate.mu.Unlock()
	}()
	return apply()
}

// clear makes later reads miss all cached partitions of a table, including the partitions that reads in progress
// insert. It gives the table new keys, and leaves the old records to eviction. c may be nil.
func (c *rowCache) clear(t *table) {
	if c != nil {
		t.rowCacheID.Store(c.cache.NextFile())
	}
}

// isRecord distinguishes a cached partition from the one-byte marker for a partition that is too large. Writes do not
// evict the marker; otherwise every read after a write would try to cache the partition again.
func isRecord(b []byte) bool { return len(b) > 1 }

// cachedPartition is a partition from the cache, or one that has just been added.
type cachedPartition struct {
	row.Partition
	handle cache.Handle
}

// Close implements row.Partition.
func (p *cachedPartition) Close() error {
	p.handle.Release()
	return nil
}

// getCached reads a partition through the row cache. known is false if the caller must read
// it without the cache.
func (r *readState) getCached(k row.Key) (p row.Partition, known bool, err error) {
	c := r.table.store.Caches.rows
	at := r.table.rowCacheKey(sstable.HashKey(k.Bytes).Sum())
	h, hit := c.cache.Get(at)
	if !hit {
		return r.readAndCache(k, at, c.stripeOf(at.Block))
	}
	record := h.Bytes()
	// The cache is keyed by a hash, so the record may belong to another partition.
	if !isRecord(record) || string(memtable.RecordKey(record)) != string(k.Bytes) {
		h.Release()
		return nil, false, nil
	}
	p, err = r.openCached(k, record, h)
	return p, true, err
}

func (r *readState) openCached(k row.Key, record []byte, h cache.Handle) (row.Partition, error) {
	p, err := r.record.Open(record, r.command.Table, k.Prefix, r.filter)
	if err != nil {
		h.Release()
		return nil, err
	}
	r.cached = cachedPartition{Partition: p, handle: h}
	return &r.cached, nil
}

var errTooManyRows = errors.New("partition has too many rows for the row cache")

// rowLimiter ends with errTooManyRows if there are more than max rows, or if a row is in pieces.
type rowLimiter struct {
	row.Partition
	max int64
}

// Next implements row.Partition.
func (l *rowLimiter) Next() (*row.Unfiltered, error) {
	u, err := l.Partition.Next()
	if u != nil && u.Row != nil {
		l.max--
		if l.max < 0 || u.Row.Pieces != nil {
			return nil, errTooManyRows
		}
	}
	return u, err
}

// readAndCache reads a whole partition and adds it to the cache, unless it was written to
// in the meantime.
func (r *readState) readAndCache(k row.Key, at cache.Key, gate *writeStripe) (p row.Partition, known bool, err error) {
	gate.mu.Lock()
	begun, writing := gate.begun, gate.writing
	gate.mu.Unlock()

	// Load the definition and check the version only after reading the counters. If the read's version is no longer the
	// current one, it may lack writes that completed earlier. The cached partition would then be stale, and no later
	// write might evict it.
	def := r.table.def.Load()
	if writing > 0 || !r.table.isCurrentVersion(r.version) {
		return nil, false, nil
	}

	// The record serves later reads with any filter, so it must have all rows and columns, whatever this command
	// selects.
	whole := readState{table: r.table, version: r.version, mode: r.mode, pages: r.pages,
		command: &row.Command{Table: def, Now: r.command.Now, Keys: []row.Key{k}, Sources: r.command.Sources,
			Filter: row.Filter{Slices: row.AllRows(), PieceBytes: row.PieceBytes}}}
	whole.meter.Start(r.command, r.mode == NonBlocking)
	full, err := whole.gather(k)
	defer func() { // The merge opens further SSTables while it is read.
		r.pages = whole.pages
		r.filesRead += whole.filesRead
	}()
	if full == nil || err != nil {
		return nil, true, err
	}

	record := append(r.encoded[:0], 0)
	fits := false
	if static := full.StaticRow(); static == nil || static.Pieces == nil {
		record, fits, err = memtable.AppendRecord(record[:0], def, &rowLimiter{full, cachedRowsMax(def)},
			cachedBytesMax)
	}
	r.encoded = record[:0]
	// A row that is too large to read may be one that the command does not select.
	if _, large := errors.AsType[*row.TooLargeError](err); large || errors.Is(err, errTooManyRows) {
		fits, err = false, nil
	}
	if err = errors.Join(err, full.Close()); err != nil {
		return nil, true, err
	}

	// A partial record would be mistaken for the whole partition. If the partition is too large, only a marker that
	// says so is cached.
	if !fits {
		record = record[:1]
	}
	r.table.store.Caches.rows.insertUnlessWritten(at, gate, begun, record)
	if !fits {
		return nil, false, nil
	}

	p, err = r.openCached(k, record, cache.Handle{})
	return p, true, err
}

// insertUnlessWritten caches a record, unless a write to the stripe has started since the caller began to read the
// partition. begun is the value that the stripe's counter had at that time.
func (c *rowCache) insertUnlessWritten(at cache.Key, gate *writeStripe, begun uint64, record []byte) {
	// The lock is held from the check to the insertion. Otherwise a write could evict the partition in between, and the
	// stale record would stay in the cache.
	gate.mu.Lock()
	defer gate.mu.Unlock()
	if gate.begun != begun {
		return
	}
	h := c.cache.Reserve(at, len(record))
	copy(h.Bytes(), record)
	h = c.cache.Insert(at, h)
	h.Release()
}

// isCurrentVersion reports whether a version is the current one.
func (t *table) isCurrentVersion(v *version) bool { return t.version.Load() == v }
