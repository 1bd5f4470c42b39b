// Package memtable holds the writes to one table since its last flush, sorted and merged, outside the Go heap.
//
// A Memtable is divided into shards by token range. Each shard has a lock, an index and an arena. A partition is one
// record in the arena: a small record is immutable and is replaced on each update, and a large one is a pair of
// versioned skiplists.
//
// A writer holds one shard's lock for the whole update. A reader holds it only to find the record and copy its header.
// No code holds two shard locks at once.
//
// The store applies updates to a memtable, reads it together with the SSTables, and flushes it. This package does no
// I/O and never purges tombstones.
package memtable

import (
	"cmp"
	"slices"
	"sync/atomic"

	"helenus/internal/assert"
	"helenus/internal/budget"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/row"
)

// Options configures a Memtable.
type Options struct {
	Partitioner token.Partitioner
	// Shards is the maximum number of concurrent writers. Zero means 8.
	Shards int
	// Owned holds the ranges that are divided among the shards; nil means the whole ring. Keys may lie outside them.
	Owned []token.Range
	// SmallBytesMax is the size above which a partition is stored as a skiplist of rows; 0 means 1 KiB. Smaller
	// partitions are copied on every update.
	SmallBytesMax int
	// PieceBytes is the row.Filter.PieceBytes with which All and Part read, and with which writes merge the versions of
	// a large row. Zero means row.PieceBytes.
	PieceBytes int
	// Budget, if set, is charged for all memory. It may exceed its limit, because an update that is already in the
	// commit log must be applied.
	Budget *budget.Budget
	// Pools may be shared by many memtables. If it is nil, the memtable gets its own.
	Pools *Pools
	// OnHeap keeps the arenas in the Go heap, where the race detector sees them.
	OnHeap bool
}

const (
	shardsDefault = 8
	smallDefault  = 1 << 10
)

// Memtable holds the unflushed writes of one table. It is safe for concurrent use by callers that hold a reference. New
// returns it with one reference, and the last Unref frees all memory. Iterators from Get and Range hold their own
// reference until they are closed.
type Memtable struct {
	partitioner token.Partitioner
	shards      []shard
	splits      splits
	smallMax    int
	pieceBytes  int
	all         []row.Slice
	refs        atomic.Int64
	memory      memory
	partitions  atomic.Int64

	pools   *Pools
	readers checked.Pool // of *reader
}

// Pools holds the scratch space for writes. It is shared because it is larger than a small memtable, and a node may
// have thousands of tables.
type Pools struct {
	writers checked.Pool // of *writer
}

// NewPools returns Pools for memtables to share.
func NewPools() *Pools {
	p := &Pools{}
	p.writers.New = func() any { return new(writer) }
	return p
}

// New returns an empty Memtable.
func New(o Options) *Memtable {
	if o.Shards == 0 {
		o.Shards = shardsDefault
	}
	if o.SmallBytesMax == 0 {
		o.SmallBytesMax = smallDefault
	}
	if o.Pools == nil {
		o.Pools = NewPools()
	}

	m := &Memtable{
		partitioner: o.Partitioner,
		shards:      make([]shard, o.Shards),
		splits:      newSplits(o.Shards, o.Owned),
		smallMax:    o.SmallBytesMax,
		pieceBytes:  cmp.Or(o.PieceBytes, row.PieceBytes),
		all:         row.AllRows(),
		memory:      memory{heap: o.OnHeap, budget: o.Budget},
		pools:       o.Pools,
	}
	m.refs.Store(1)
	m.readers.New = func() any { return new(reader) }

	for i := range m.shards {
		s := &m.shards[i]
		s.stats = emptyStats()
		s.arena.chunks.Store(new([][]byte))
		s.arena.memory = &m.memory
		s.random = uint64(i) + 0x9e3779b97f4a7c15
	}
	return m
}

// Ref takes another reference. The caller must already hold one.
func (m *Memtable) Ref() {
	if n := m.refs.Add(1); n < 2 {
		assert.That(false, "memtable: Ref after the last Unref")
	}
}

// Unref releases a reference. The last one frees the memtable.
func (m *Memtable) Unref() {
	n := m.refs.Add(-1)
	if n == 0 {
		for i := range m.shards {
			m.shards[i].arena.chunks.Store(new([][]byte))
			m.shards[i].index = index{}
			m.shards[i].updated = nil
		}
		m.memory.free()
	}
	if n < 0 {
		assert.That(false, "memtable: negative reference count")
	}
}

// ShardOf returns the number of the shard for a token prefix. Shards are in key order.
func (m *Memtable) ShardOf(prefix uint64) int {
	i, found := slices.BinarySearch(m.splits, prefix)
	if found {
		return i + 1
	}
	return i
}

// Apply merges an update into the memtable. Readers see it atomically. On error, none of it is applied.
func (m *Memtable) Apply(u *row.Update) error {
	return m.shards[m.ShardOf(u.Key().Prefix)].apply(m, u)
}

// Get returns a snapshot of a partition, or nil if the memtable has no data for it. t may be a different schema version
// than the updates were written with, since columns are stored by ID. Rows are limited to f's slices, but range
// tombstones are not clipped and columns are not filtered. The caller must close the partition; closing it twice is
// harmless.
func (m *Memtable) Get(t *schema.Table, k row.Key, f row.Filter) (row.Partition, error) {
	s := &m.shards[m.ShardOf(k.Prefix)]
	s.mu.RLock()
	at, found := s.seek(m.partitioner, k)
	if !found {
		s.mu.RUnlock()
		return nil, nil
	}
	_, r := s.index.at(at)
	rd := m.readers.Get().(*reader)
	p, err := rd.open(s, t, k.Prefix, r, f)
	if err != nil {
		m.putReader(rd)
		return nil, err
	}
	m.Ref()
	return &pinned{Partition: p, memtable: m, reader: rd}, nil
}

// putReader returns a reader to the pool.
func (m *Memtable) putReader(rd *reader) {
	if r := &rd.large; r.meter.Large() {
		*r = largeReader{}
	} else {
		r.meter = nil // it may belong to another read before this reader is used again
	}
	m.readers.Put(rd)
}

// reader reads small and large records. It does not allocate when reused.
type reader struct {
	small smallReader
	large largeReader
}

// open returns a Partition for the record at r. The caller must hold s.mu for reading, and open unlocks s.mu before it
// returns.
func (rd *reader) open(s *shard, t *schema.Table, prefix uint64, r ref, f row.Filter) (row.Partition, error) {
	record := s.arena.from(r)
	if record[0] == kindSmall {
		s.mu.RUnlock()
		return &rd.small, rd.small.reset(record, t, prefix, f)
	}
	// Writers change the header of a large record in place. Without the lock, the read could combine the partition
	// deletion of one update with the sequence number of another.
	static := rd.large.snapshot(&s.arena, record, t, prefix, f)
	s.mu.RUnlock()

	if f.SkipStatic {
		return &rd.large, nil
	}
	return &rd.large, rd.large.readStatic(static)
}

// pinned is the Partition that Get returns. It holds a reference on the memtable until it is closed. A pinned value
// wraps a pooled reader, but is not pooled itself. Closing it twice therefore cannot affect the reader's next user.
type pinned struct {
	row.Partition
	memtable *Memtable
	reader   *reader
}

// Close implements row.Partition.
func (p *pinned) Close() error {
	if p.Partition == nil {
		return nil
	}
	p.Partition = nil
	p.memtable.putReader(p.reader)
	p.memtable.Unref()
	return nil
}

// MinTimestamp returns the lowest timestamp written to a partition, which compaction needs before it purges a
// tombstone. ok is false if the partition is absent.
func (m *Memtable) MinTimestamp(k row.Key) (least int64, ok bool) {
	s := &m.shards[m.ShardOf(k.Prefix)]
	s.mu.RLock()
	defer s.mu.RUnlock()
	at, found := s.seek(m.partitioner, k)
	if !found {
		return 0, false
	}
	_, r := s.index.at(at)
	return i64(s.arena.from(r), recordLeast), true
}

// Bytes returns the memory charged to the budget. It grows a slab at a time.
func (m *Memtable) Bytes() int64 { return m.memory.total.Load() }

// Partitions returns the number of partitions.
func (m *Memtable) Partitions() int { return int(m.partitions.Load()) }

// IsEmpty reports whether the memtable has no partitions.
func (m *Memtable) IsEmpty() bool { return m.partitions.Load() == 0 }

// Stats returns statistics summed over all shards.
func (m *Memtable) Stats() Stats {
	st := emptyStats()
	for i := range m.shards {
		s := &m.shards[i]
		s.mu.RLock()
		st.add(&s.stats)
		st.Used += s.arena.allocated
		s.mu.RUnlock()
	}
	st.Mapped, st.Partitions = m.Bytes(), m.Partitions()
	return st
}
