package sstable

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/lock"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store/cache"
	"helenus/store/row"
)

// OpenOptions specifies which SSTable to open and how.
type OpenOptions struct {
	FS          vfs.FS
	Dir         string
	Descriptor  Descriptor
	Table       *schema.Table     // nil: derived from the SSTable, which suffices to verify it and to take excerpts
	Partitioner token.Partitioner // nil: the one that the SSTable names
	Cache       *cache.Cache
	Keys        *cache.Cache // cache for index segments; nil: Cache
	// ColumnIndexBytes is the block size to use if Index must be rebuilt. See WriterOptions.
	ColumnIndexBytes int
	Limits           Limits
	// ReadOnly prevents Open from rebuilding components or adding Checksums.db.
	ReadOnly bool
	// Unverified makes Open skip the full verification of a foreign SSTable, for tools that read only a part of it or
	// must read up to the corruption. Reads still verify the blocks of Data, but nothing verifies the other components.
	// It implies ReadOnly.
	Unverified bool
	// Created is when the SSTable was written, in Unix seconds. Compaction strategies use it.
	Created int64
	// OnCorruption, if set, is called when Table.Faults has grown. It may be called during Open.
	OnCorruption func(t *Table, isFirst bool)
	// Closed, if set, is called after the last Unref has closed the files and before an obsolete SSTable is removed.
	Closed func(t *Table, obsolete bool)
	// NoteRead, if set, is called with the time that it took to load a block of Data or Index from the device.
	// Sequential reads are not reported.
	NoteRead func(took time.Duration)
}

// Table is an open SSTable. It is reference counted and starts with one reference, held by the caller of Open. The last
// Unref closes the files, and removes them if the SSTable is obsolete. It is safe for concurrent use.
type Table struct {
	opts    OpenOptions
	fs      tableFS // o.FS points to it
	layout  layout
	meta    *Meta
	bound   atomic.Pointer[boundSchema]
	other   atomic.Pointer[boundSchema] // caches the mapping for the last ReadOptions.Table that differed from bound
	filter  *filterFile                 // nil: the SSTable has none
	summary *summary
	data    *blockFile
	index   *blockFile
	info    *compressionInfo // nil: not compressed
	files   componentSet

	// foreign is set if the SSTable had no Checksums.db, as is the case if Cassandra wrote it. The checksums in
	// files.sums were then computed when the SSTable was opened, so they prove nothing until the method adopt has
	// verified the files.
	foreign    bool
	rebuilt    []Component
	corruption atomic.Pointer[error]
	faults     atomic.Int64 // see Faults
	// openErr is the cause of the failure if this is a placeholder from OpenUnreadable. data, index and bound are
	// then nil.
	openErr error
	// unreadableSpan contains all keys of a placeholder.
	unreadableSpan token.Range

	fingerprint    atomic.Uint64            // 0 until computed
	contentID      atomic.Pointer[string]   // nil until computed; see Excerpt.ContentID
	sampled        atomic.Pointer[[]uint64] // see SampledPrefixes
	density        atomic.Pointer[density]  // see SampleBytes
	largest        atomic.Pointer[largestPartitions]
	summed         atomic.Pointer[totals] // nil until computed
	falsePositives atomic.Uint64
	segmentMisses  atomic.Uint32 // see findInChunk
	labelMutex     lock.Mutex    // serializes changes to level, repaired and pending; held during I/O
	level          atomic.Int32
	repaired       atomic.Int64
	pending        atomic.Bool // see PendingRepair

	refs            atomic.Int32
	pins            atomic.Int32 // see Pin
	obsolete        atomic.Pointer[func() error]
	partitions      checked.Pool // *partition
	segmentCacheID  uint64       // the cache file ID of the index segments
	segmentBuilders checked.Pool // *segmentBuilder
}

// boundSchema pairs a schema version with the mapping of the file's columns to it.
type boundSchema struct {
	table   *schema.Table
	mapping *mapping
	extent  Extent
}

// SetSchema sets the schema for later reads. It fails if the schema is incompatible with the file.
func (t *Table) SetSchema(s *schema.Table) error {
	if t.openErr != nil {
		return nil //nolint:nilerr // reads report the error, which is unrelated to the schema
	}
	v, err := t.resolve(s, false)
	if err == nil {
		t.bound.Store(v)
	}
	return err
}

// resolve maps the file's columns to the columns of the schema s. If the argument older is true, s may be an earlier
// version of the table than the file was written with, and may lack some of the file's columns.
func (t *Table) resolve(s *schema.Table, older bool) (*boundSchema, error) {
	m, err := t.meta.header.resolve(s, older)
	if err != nil {
		return nil, fmt.Errorf("sstable: %v of %s: %w", t.opts.Descriptor, s.QualifiedName(), err)
	}
	return &boundSchema{s, m, t.meta.extent(s)}, nil
}

// HoldsDropped reports whether the SSTable may contain cells of a dropped column whose timestamps are later than the
// drop. The drop does not delete such cells: they become visible again if the column is added back.
func (t *Table) HoldsDropped(s *schema.Table) bool {
	for _, d := range s.Dropped {
		if s.Column(d.Name) != nil || t.meta.MaxTimestamp <= d.DroppedMicros {
			continue
		}
		for _, columns := range [][]headerColumn{t.meta.header.statics, t.meta.header.regulars} {
			if slices.ContainsFunc(columns, func(c headerColumn) bool { return c.name == d.Name }) {
				return true
			}
		}
	}
	return false
}

// bind returns the mapping to schema s, or the current one if s is nil.
func (t *Table) bind(s *schema.Table) (*boundSchema, error) {
	v := t.bound.Load()
	if s == nil || v.table == s {
		return v, nil
	}
	if o := t.other.Load(); o != nil && o.table == s {
		return o, nil
	}
	v, err := t.resolve(s, true)
	if err == nil {
		t.other.Store(v)
	}
	return v, err
}

// Ref takes a reference. It returns false if the SSTable is already closed.
func (t *Table) Ref() bool {
	for {
		n := t.refs.Load()
		if n <= 0 {
			return false
		}
		if t.refs.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

// Unref releases a reference. The last one closes the files.
func (t *Table) Unref() error {
	n := t.refs.Add(-1)
	if n < 0 {
		assert.That(false, "sstable: %v: negative reference count", t.opts.Descriptor)
	}
	if n > 0 {
		return nil
	}
	err := errors.Join(t.files.close(), t.fs.closeHeld())
	remove := t.obsolete.Load()
	if t.opts.Closed != nil {
		t.opts.Closed(t, remove != nil)
	}
	if remove != nil {
		err = errors.Join(err, (*remove)())
	}
	return err
}

// Pin records that one of the references is held for long, by a backup or a stream. Unpin must follow.
func (t *Table) Pin() { t.pins.Add(1) }

// Unpin undoes Pin.
func (t *Table) Unpin() { t.pins.Add(-1) }

// IsBeingSent reports whether a backup or a stream has called Pin, and not yet Unpin.
func (t *Table) IsBeingSent() bool { return t.pins.Load() > 0 }

// IsPinned reports whether the SSTable would stay on the disk if a compaction replaced it, because of Pin, or because a
// snapshot or an incremental backup has a hard link to it.
func (t *Table) IsPinned() bool { return t.IsBeingSent() || t.IsLinked() }

// IsLinked reports whether the SSTable has another hard link, as from a snapshot or an incremental backup.
func (t *Table) IsLinked() bool {
	info, err := t.opts.FS.Stat(t.Path())
	return err == nil && info.Linked // a compaction reports the error
}

// MarkObsolete arranges for the SSTable to be deleted: the last call of Unref closes the files and then calls remove.
// Txn.Retire calls it for the SSTables that a transaction has replaced.
func (t *Table) MarkObsolete(remove func() error) { t.obsolete.Store(&remove) }

// Descriptor returns the SSTable's descriptor.
func (t *Table) Descriptor() Descriptor { return t.opts.Descriptor }

// Partitioner returns the partitioner that orders the SSTable's keys.
func (t *Table) Partitioner() token.Partitioner { return t.opts.Partitioner }

// Schema returns the schema with which rows are decoded.
func (t *Table) Schema() *schema.Table { return t.bound.Load().table }

// Compression returns the table options that describe how Data is compressed.
func (t *Table) Compression() map[string]string {
	if t.info == nil {
		return map[string]string{"enabled": "false"}
	}
	m := map[string]string{"class": t.info.Class, "chunk_length_in_kb": strconv.Itoa(t.info.ChunkBytes >> 10)}
	maps.Copy(m, t.info.Options)
	return m
}

// Dir returns the SSTable's directory.
func (t *Table) Dir() string { return t.opts.Dir }

// Dirs returns the distinct directories of the given SSTables.
func Dirs(ts []*Table) (out []string) {
	for _, t := range ts {
		if !slices.Contains(out, t.opts.Dir) {
			out = append(out, t.opts.Dir)
		}
	}
	return out
}

// Created returns OpenOptions.Created.
func (t *Table) Created() int64 { return t.opts.Created }

// Meta returns the SSTable's metadata. The caller must not modify it.
func (t *Table) Meta() *Meta { return t.meta }

// Bytes returns the size of all files.
func (t *Table) Bytes() int64 { return t.files.bytes }

// StoredBytes returns the size of the data file.
func (t *Table) StoredBytes() int64 {
	if t.openErr != nil {
		return 0
	}
	return t.data.stored
}

// DataBytes returns the uncompressed size of the rows.
func (t *Table) DataBytes() int64 {
	if t.openErr != nil {
		return 0
	}
	return t.data.size
}

// FirstKey returns the least key in token order. For a placeholder, it is a lower bound.
func (t *Table) FirstKey() row.Key {
	if t.openErr != nil {
		return row.Key{Prefix: t.unreadableSpan.Left.Prefix}
	}
	return t.summary.first.rowKey()
}

// LastKey returns the greatest key in token order. For a placeholder, it is an upper bound.
func (t *Table) LastKey() row.Key {
	if t.openErr != nil {
		if right := t.unreadableSpan.Right; !right.IsMin() {
			return row.Key{Prefix: right.Prefix}
		}
		return greatestKey()
	}
	return t.summary.last.rowKey()
}

// Covers reports whether a key is within the SSTable's key range.
func (t *Table) Covers(k row.Key) bool {
	p := t.opts.Partitioner
	first, last := t.FirstKey(), t.LastKey()
	return compareKeys(p, first.Prefix, first.Bytes, k.Prefix, k.Bytes) <= 0 &&
		compareKeys(p, k.Prefix, k.Bytes, last.Prefix, last.Bytes) <= 0
}

// MayContain checks the key range and the bloom filter, or the index if the filter is not cached. If it returns false,
// the key is not in the SSTable.
func (t *Table) MayContain(k row.Key) bool {
	if !t.Covers(k) {
		return false
	}
	if absent, missing := t.filter.probe(HashKey(k.Bytes)); missing == noBlock {
		return !absent
	}
	p, err := t.Get(k, noRows(), ReadOptions{})
	if p != nil {
		_ = p.Close() // read-only, so the error does not matter
	}
	return p != nil || err != nil
}

// Keys returns the number of partitions.
func (t *Table) Keys() int64 { return t.totals().keys }

// Cells estimates the number of cells, from the mean number per partition.
func (t *Table) Cells() int64 { return t.totals().cells }

// totals are sums over the histograms of Meta. Each choice of a compaction needs them for all SSTables.
type totals struct{ keys, cells int64 }

func (t *Table) totals() *totals {
	if known := t.summed.Load(); known != nil {
		return known
	}

	cells := &t.meta.PartitionCells
	out := &totals{keys: t.meta.Partitions(), cells: cells.Mean() * cells.Total()}
	t.summed.Store(out)
	return out
}

// Get returns the partition with the given key, or nil if there is none. The caller must close the partition and hold a
// reference to t until then.
func (t *Table) Get(key row.Key, filter *row.Filter, o ReadOptions) (row.Partition, error) {
	var hash KeyHash
	if o.Hash != nil {
		hash = *o.Hash
	} else {
		hash = HashKey(key.Bytes)
	}
	absent, missing := t.filter.probe(hash)
	if missing != noBlock && !o.NonBlocking {
		absent, missing = t.filter.probePageCache(hash)
	}
	if absent {
		return nil, nil
	}

	if t.openErr != nil {
		return nil, t.probeUnreadable(hash, missing, o.NonBlocking)
	}
	if t.layout.trie {
		return t.getInData(key, filter, o)
	}

	v, err := t.bind(o.Table)
	if err != nil {
		return nil, err
	}
	at, prefix, err := t.summary.floor(key.Prefix, o.NonBlocking)
	if at < 0 || err != nil {
		return nil, err
	}

	p := t.partition(o)
	pagesBefore := o.pagesLeft()
	want := pointLookup{key, filter, v}
	found, err := t.find(p, at, want)
	if !found && err == nil && prefix == key.Prefix {
		// The sample has the key's token prefix. Usually it is the key itself, so the sampled keys, which are not
		// cached, are compared only now.
		var exact int
		if exact, err = t.summary.find(key, o.NonBlocking); err == nil && exact >= 0 && exact != at {
			found, err = t.find(p, exact, want)
		}
	}

	switch {
	case err != nil:
	case found:
		return p, nil
	case missing == noBlock:
		t.falsePositives.Add(1)
	case t.Corruption() != nil:
	case o.NonBlocking && o.pagesLeft() < pagesBefore:
		// Only a blocking read can load the filter. Without one, each absent key would go on loading a block in vain.
		err = ErrWouldBlock
	case !o.NonBlocking:
		_ = t.filter.load(missing) // The lookup is complete without it, and an error is recorded as corruption.
	}
	return nil, errors.Join(err, p.Close())
}

// probeUnreadable returns nil if the filter of an unreadable SSTable proves that a key is absent. There is no index to
// fall back on, so it loads the blocks that it needs, of which missing is one.
func (t *Table) probeUnreadable(hash KeyHash, missing int64, nonBlocking bool) error {
	for tries := 0; missing != noBlock && tries < t.filter.hashes; tries++ {
		if nonBlocking {
			return ErrWouldBlock
		}
		if t.filter.load(missing) != nil {
			break
		}
		var absent bool
		if absent, missing = t.filter.probe(hash); absent {
			return nil
		}
	}
	return t.openErr
}

func (t *Table) partition(o ReadOptions) *partition {
	p, _ := t.partitions.Get().(*partition)
	if p == nil {
		p = t.newPartition()
	}
	p.pooled = true
	p.window.open(t.data, o)
	p.index.window.open(t.index, o)
	return p
}

func (t *Table) newPartition() *partition {
	d := rowDecoder{layout: t.layout, bases: t.meta.header.bases, limits: t.opts.Limits}
	return &partition{table: t, decoder: d, statics: d}
}

// pointLookup holds the arguments of a point lookup.
type pointLookup struct {
	key    row.Key
	filter *row.Filter
	bound  *boundSchema
}

// Path returns the path of the SSTable's Data.db.
func (t *Table) Path() string { return t.Dir() + "/" + t.Descriptor().File(Data) }

// Overlaps reports whether the SSTable may have keys in r, which must not wrap around the ring.
func (t *Table) Overlaps(r token.Range) bool {
	if t.openErr != nil {
		return t.unreadableSpan.Intersects(r)
	}
	// Compare whole tokens. With partitioners other than Murmur3, a range may end between two keys of the same prefix.
	first, last := t.summary.first.token, t.summary.last.token
	return (r.Right.IsMin() || !r.Right.Less(first)) && (r.Left.IsMin() || r.Left.Less(last))
}
