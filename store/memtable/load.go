package memtable

import (
	"cmp"
	"math"
	"math/bits"
	"slices"
	"sync"
	"unsafe"

	"helenus/internal/cql/schema"
	"helenus/store/row"
)

// unsorted holds the records that Load has written to a shard's arena, and that Settle has not yet added to the index.
// They are in arrival order, and one key may have several records. Inserting into the index causes most of the CPU
// cache misses of an update, so it is much faster to sort all records once at the end.
type unsorted struct {
	chunks [][]entry // all chunks except the last are full
	// recent remembers recently seen token prefixes, one per hash slot. An update whose prefix is found here probably
	// belongs to a partition with many updates, and is merged into the index right away. Otherwise a large partition
	// would take memory twice: as many separate records, and as the skiplist that Settle builds from them.
	recent [recentSize]uint64

	sources []row.Partition // scratch space for Settle
}

// entry is a record that is not in the index.
type entry struct {
	prefix uint64
	r      ref
}

const (
	recentSize        = 256
	firstChunkEntries = 32 // number of entries in the first chunk
	chunkEntriesMax   = 4096
	groupMax          = 16 // records merged at once
	bucketSize        = 16 // approximate number of entries per sort bucket
)

// Load is a faster Apply for bulk loading, such as commit log replay. The memtable must not be read until Settle is
// called.
func (m *Memtable) Load(u *row.Update) error {
	return m.shards[m.ShardOf(u.Key().Prefix)].load(m, u)
}

func (s *shard) load(m *Memtable, u *row.Update) error {
	s.lock(m)
	defer s.unlock(m)
	if s.loading == nil {
		s.loading = new(unsorted)
	}
	prefix := u.Key().Prefix
	recent := &s.loading.recent[prefix%recentSize]
	if *recent == prefix || u.Size() > m.smallMax {
		return s.applyLocked(m, u)
	}
	u.Rewind()
	fits, err := s.encode(m, u.Table(), u)
	if err != nil {
		return err
	}
	if !fits {
		return s.applyLocked(m, u)
	}
	*recent = prefix
	s.loading.add(s, entry{prefix, s.copyRecord(s.writer.record, s.writer.st.MinTimestamp)})
	s.stats.add(&s.writer.st)
	return nil
}

func (un *unsorted) add(s *shard, e entry) {
	last := len(un.chunks) - 1
	if last < 0 || len(un.chunks[last]) == cap(un.chunks[last]) {
		size := firstChunkEntries
		if last >= 0 {
			size = min(2*cap(un.chunks[last]), chunkEntriesMax)
		}
		un.chunks = append(un.chunks, make([]entry, 0, size))
		s.arena.charge(int64(size) * int64(unsafe.Sizeof(e)))
		last++
	}
	un.chunks[last] = append(un.chunks[last], e)
}

// Settle indexes all loaded updates and makes them readable. t is the table's schema.
func (m *Memtable) Settle(t *schema.Table) error {
	errs := make([]error, len(m.shards))
	var work sync.WaitGroup
	for i := range m.shards {
		if s := &m.shards[i]; s.loading != nil {
			work.Go(func() { errs[i] = s.settle(m, t) })
		}
	}
	work.Wait()
	return cmp.Or(errs...)
}

// settle rebuilds the shard's index from its existing entries and the loaded ones.
func (s *shard) settle(m *Memtable, t *schema.Table) error {
	s.lock(m)
	defer s.unlock(m)

	l := s.loading
	s.loading = nil
	all := l.sort(&s.index)
	for _, c := range l.chunks {
		s.arena.release(int64(cap(c)) * int64(unsafe.Sizeof(entry{})))
	}
	s.arena.release(int64(len(s.index.leaves)) * int64(unsafe.Sizeof(leaf{})))

	before := s.index.count
	s.index = index{}
	for len(all) > 0 {
		n := 1
		for n < len(all) && all[n].prefix == all[0].prefix {
			n++
		}
		same := all[:n]
		all = all[n:]
		if n > 1 {
			slices.SortFunc(same, func(a, b entry) int { return compareTie(m.partitioner, s.keyAt(a.r), s.keyAt(b.r)) })
		}

		for len(same) > 0 {
			n := 1
			for n < len(same) && string(s.keyAt(same[n].r)) == string(s.keyAt(same[0].r)) {
				n++
			}
			r, err := s.mergeAll(m, t, l, same[:n])
			if err != nil {
				return err
			}
			s.index.push(same[0].prefix, r)
			same = same[n:]
		}
	}

	s.arena.charge(int64(len(s.index.leaves)) * int64(unsafe.Sizeof(leaf{})))
	m.partitions.Add(int64(s.index.count - before))
	return nil
}

func (s *shard) keyAt(r ref) []byte { return recordKey(s.arena.from(r)) }

// sort returns the loaded entries together with those already in the index x, sorted by token prefix. Tokens are
// usually uniformly distributed, so it first distributes the entries over buckets of equal token width, and then sorts
// each small bucket.
func (un *unsorted) sort(x *index) []entry {
	chunks := un.chunks
	if x.count > 0 {
		have := make([]entry, 0, x.count)
		for p := (position{}); !x.end(p); p = x.next(p) {
			prefix, r := x.at(p)
			have = append(have, entry{prefix, r})
		}
		chunks = append(chunks[:len(chunks):len(chunks)], have)
	}

	count := 0
	least, most := uint64(math.MaxUint64), uint64(0)
	for _, c := range chunks {
		count += len(c)
		for _, e := range c {
			least, most = min(least, e.prefix), max(most, e.prefix)
		}
	}

	buckets := uint64(count/bucketSize + 1)
	shift := bits.LeadingZeros64(most - least)
	bucket := func(e entry) uint64 { hi, _ := bits.Mul64((e.prefix-least)<<shift, buckets); return hi }

	// Count the entries of each bucket, and turn the counts into offsets in the result.
	ends := make([]uint32, buckets)
	for _, c := range chunks {
		for _, e := range c {
			ends[bucket(e)]++
		}
	}
	at := uint32(0)
	for i, n := range ends {
		ends[i] = at // holds the bucket's start until it is filled
		at += n
	}

	sorted := make([]entry, count)
	for _, c := range chunks {
		for _, e := range c {
			b := bucket(e)
			sorted[ends[b]] = e
			ends[b]++
		}
	}

	start := uint32(0)
	for _, end := range ends {
		slices.SortFunc(sorted[start:end], func(a, b entry) int { return cmp.Compare(a.prefix, b.prefix) })
		start = end
	}
	return sorted
}

// mergeAll merges all records of one key into one. At most one of them is large.
func (s *shard) mergeAll(m *Memtable, t *schema.Table, l *unsorted, group []entry) (ref, error) {
	if len(group) == 1 {
		return group[0].r, nil
	}
	for i := range group {
		if s.arena.from(group[i].r)[0] == kindLarge {
			group[0], group[i] = group[i], group[0]
		}
	}
	r := group[0].r
	for len(group) > 1 {
		n := min(len(group), groupMax)
		var err error
		if r, err = s.merge(m, t, l, group[:n]); err != nil {
			return 0, err
		}
		group = group[n-1:]
		group[0].r = r
	}
	return r, nil
}

// merge merges two or more records, of which only the first may be large.
func (s *shard) merge(m *Memtable, t *schema.Table, l *unsorted, group []entry) (ref, error) {
	w := s.writer
	first := s.arena.from(group[0].r)
	prefix, key := group[0].prefix, recordKey(first)
	base, local := i64(first, recordBase), i64(first, recordLocal)
	all := row.Filter{Slices: m.all}
	r := group[0].r
	if w.group == nil {
		w.group = make([]smallReader, groupMax)
	}

	if first[0] == kindSmall {
		l.sources = l.sources[:0]
		least := int64(math.MaxInt64)
		for i, e := range group {
			record := s.arena.from(e.r)
			least = min(least, i64(record, recordLeast))
			if err := w.group[i].reset(record, t, prefix, all); err != nil {
				return 0, err
			}
			l.sources = append(l.sources, &w.group[i])
		}

		merged, fits, err := appendSmall(w.record[:0], t, w.merger.Reset(false, l.sources), nil, base, local,
			m.smallMax)
		w.record = merged
		if err != nil {
			return 0, err
		}
		if fits {
			for i := range group {
				s.stats.Wasted += int64(smallKey + len(key) + len(w.group[i].body))
			}
			return s.copyRecord(merged, least), nil
		}
		r, first = w.large.newLarge(key, base, local)
	} else {
		group = group[1:]
	}

	for _, e := range group {
		p := &w.group[0]
		if err := p.reset(s.arena.from(e.r), t, prefix, all); err != nil {
			return 0, err
		}
		s.stats.Wasted += int64(smallKey + len(key) + len(p.body))
		// These rows are already in the shard's statistics. They are counted again only to find their timestamps.
		w.counted.reset(p, &w.st)
		if err := w.large.apply(first, row.Encoding{Table: t}, &w.counted, &w.st); err != nil {
			return 0, err
		}
	}
	return r, nil
}
