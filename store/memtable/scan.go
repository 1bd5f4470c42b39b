package memtable

import (
	"helenus/internal/cql/schema"
	"helenus/store/row"
)

// scanBatch is how many records a scan fetches from the index per lock acquisition.
const scanBatch = 64

// scan iterates over the partitions between two bounds. Each partition is a consistent snapshot, but the scan as a
// whole is not.
type scan struct {
	memtable   *Memtable
	table      *schema.Table
	start, end row.Bound
	filter     row.Filter

	shard    int
	endShard int // the first shard that is not scanned
	begun    bool
	last     row.Key // the previous key; aliases the arena
	prefixes [scanBatch]uint64
	refs     [scanBatch]ref
	n, next  int
	reader   reader
	closed   bool
}

// Range returns the partitions between two bounds in key order, each with the semantics of Get.
func (m *Memtable) Range(t *schema.Table, start, end row.Bound, f row.Filter) row.Partitions {
	m.Ref()
	s := &scan{memtable: m, table: t, start: start, end: end, filter: f, endShard: len(m.shards)}
	if !start.Open {
		s.shard = m.ShardOf(start.Key.Prefix)
	}
	return s
}

// All returns all partitions, for a flush. Large rows come in pieces.
func (m *Memtable) All(t *schema.Table) row.Partitions {
	open := row.Bound{Open: true}
	return m.Range(t, open, open, row.Filter{Slices: m.all, PieceBytes: m.pieceBytes})
}

// Part returns the partitions of one of several equal groups of shards, and their number. It lets a flush write the
// groups side by side.
func (m *Memtable) Part(t *schema.Table, part, parts int) (ps row.Partitions, count int) {
	s := m.All(t).(*scan)
	s.shard = part * len(m.shards) / parts
	s.endShard = (part + 1) * len(m.shards) / parts
	for i := s.shard; i < s.endShard; i++ {
		sh := &m.shards[i]
		sh.mu.RLock()
		count += sh.index.count
		sh.mu.RUnlock()
	}
	return s, count
}

// Next implements row.Partitions.
func (s *scan) Next() (row.Partition, error) {
	for {
		if s.next == s.n && !s.fill() {
			return nil, nil
		}

		i := s.next
		s.next++
		sh := &s.memtable.shards[s.shard]
		if ahead := i + recordsAhead; ahead < s.n {
			sh.arena.prefetch(s.refs[ahead])
		}
		k := row.Key{Prefix: s.prefixes[i], Bytes: recordKey(sh.arena.from(s.refs[i]))}

		if !s.begun && !s.start.AfterStart(k, s.memtable.partitioner) {
			s.last = k
			continue
		}
		if !s.end.BeforeEnd(k, s.memtable.partitioner) {
			s.shard = s.endShard
			s.n = 0
			s.next = 0
			return nil, nil
		}

		s.begun, s.last = true, k
		if err := s.filter.Meter.Spend(1); err != nil {
			return nil, err
		}
		sh.mu.RLock()
		p, err := s.reader.open(sh, s.table, k.Prefix, s.refs[i], s.filter)
		if err != nil {
			return nil, err
		}
		return p, nil
	}
}

// recordsAhead is how far scan.Next prefetches. Records lie in the arena in the order of their writes, and not of their
// keys, so each of them would otherwise wait for a cache miss.
const recordsAhead = 4

// fill fetches the next batch of records. It returns false if there are none.
func (s *scan) fill() bool {
	for ; s.shard < s.endShard; s.shard++ {
		sh := &s.memtable.shards[s.shard]
		sh.mu.RLock()
		var at position
		switch {
		case s.last.Bytes != nil:
			// The scan resumes by key, not by position. Partitions that were inserted while the lock was released shift
			// the positions, so it would return some keys twice.
			var found bool
			if at, found = sh.seek(s.memtable.partitioner, s.last); found {
				at = sh.index.next(at)
			}
		case !s.begun && !s.start.Open && s.start.HasKey:
			at, _ = sh.seek(s.memtable.partitioner, s.start.Key)
		case !s.begun && !s.start.Open:
			// Start at the first key with this prefix. Next checks each key against the bound.
			at, _ = sh.index.search(s.start.Key.Prefix, func(ref) int { return -1 })
		}

		s.n, s.next = 0, 0
		for ; s.n < scanBatch && !sh.index.end(at); at = sh.index.next(at) {
			s.prefixes[s.n], s.refs[s.n] = sh.index.at(at)
			s.n++
		}
		sh.mu.RUnlock()

		if s.n > 0 {
			return true
		}
		s.last = row.Key{}
	}
	return false
}

// Close implements row.Partitions.
func (s *scan) Close() error {
	if s.closed {
		return nil
	}
	s.closed = true
	s.memtable.Unref()
	return nil
}
