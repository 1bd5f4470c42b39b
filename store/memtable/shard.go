package memtable

import (
	"unsafe"

	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/row"
)

// shard holds the partitions whose token prefixes lie in one range.
type shard struct {
	mu     checked.RWMutex // guards the fields below, but not reads of the arena; see list
	index  index
	arena  arena
	stats  Stats
	writer *writer // set while mu is held for writing; see lock

	random uint64 // generator state for skiplist node heights
	// updated finds the rows of large partitions that were written more than once, without a search of their lists.
	updated map[rowKey]ref

	loading *unsorted // non-nil between Load and Settle
}

// writer is the reusable scratch space for applying an update.
type writer struct {
	counted counted
	st      Stats // statistics of the current update
	old     smallReader
	merger  row.Merger
	sources [2]row.Partition
	record  []byte
	large   largeWriter
	group   []smallReader // groupMax readers for Settle, allocated lazily
}

// lock locks the shard for writing and attaches a writer from the pool.
func (s *shard) lock(m *Memtable) {
	s.mu.Lock()
	s.writer = m.pools.writers.Get().(*writer)
	s.writer.large.shard, s.writer.large.pieceBytes = s, m.pieceBytes
}

func (s *shard) unlock(m *Memtable) {
	w := s.writer
	s.writer, w.large.shard = nil, nil
	m.pools.writers.Put(w)
	s.mu.Unlock()
}

// seek finds a key; the caller holds mu.
func (s *shard) seek(p token.Partitioner, k row.Key) (position, bool) {
	return s.index.search(k.Prefix, func(r ref) int {
		return compareTie(p, k.Bytes, recordKey(s.arena.from(r)))
	})
}

func compareTie(p token.Partitioner, a, b []byte) int {
	if string(a) == string(b) {
		return 0
	}
	return p.CompareTie(a, b)
}

// apply merges an update into the shard.
func (s *shard) apply(m *Memtable, u *row.Update) error {
	s.lock(m)
	defer s.unlock(m)
	return s.applyLocked(m, u)
}

func (s *shard) applyLocked(m *Memtable, u *row.Update) error {
	w := s.writer
	t := u.Table()
	u.Rewind()
	at, found := s.seek(m.partitioner, u.Key())
	var err error
	if !found {
		err = s.add(m, t, u, at)
	} else {
		_, r := s.index.at(at)
		record := s.arena.from(r)
		if record[0] == kindLarge {
			err = s.applyToLarge(t, u, record)
		} else {
			err = s.replace(m, t, u, at, record)
		}
	}
	if err == nil {
		s.stats.add(&w.st)
	}
	return err
}

// add inserts the first update of a key.
func (s *shard) add(m *Memtable, t *schema.Table, u *row.Update, at position) error {
	w := s.writer
	fits, err := s.encode(m, t, u)
	if err != nil {
		return err
	}
	if fits {
		s.insert(m, at, u.Key().Prefix, s.copyRecord(w.record, w.st.MinTimestamp))
		return nil
	}
	if err := u.Check(); err != nil {
		return err
	}
	base, local := u.Bases()
	r, large := w.large.newLarge(u.Key().Bytes, base, local)
	if err := s.applyToLarge(t, u, large); err != nil {
		return err
	}
	s.insert(m, at, u.Key().Prefix, r)
	return nil
}

// encode encodes an update as a small record in w.record and collects its statistics.
func (s *shard) encode(m *Memtable, t *schema.Table, u *row.Update) (fits bool, err error) {
	if u.Size() > m.smallMax {
		return false, nil // without copying a large value first
	}
	w := s.writer
	base, local := u.Bases()
	w.counted.reset(u, &w.st)
	w.record, fits, err = appendSmall(w.record[:0], t, &w.counted, u, base, local, m.smallMax)
	return fits, err
}

func (s *shard) copyRecord(record []byte, least int64) ref {
	r, b := s.arena.alloc(len(record))
	copy(b, record)
	setI64(b, recordLeast, least)
	return r
}

func (s *shard) insert(m *Memtable, at position, prefix uint64, r ref) {
	leaves := len(s.index.leaves)
	s.index.insert(at, prefix, r)
	if len(s.index.leaves) > leaves {
		s.arena.charge(int64(unsafe.Sizeof(leaf{})))
	}
	m.partitions.Add(1)
}

// replace merges an update with a small record, and replaces it with a new small or large record.
func (s *shard) replace(m *Memtable, t *schema.Table, u *row.Update, at position, record []byte) error {
	w := s.writer
	key := u.Key()
	all := row.Filter{Slices: m.all}
	if err := w.old.reset(record, t, key.Prefix, all); err != nil {
		return err
	}

	w.counted.reset(u, &w.st)
	w.sources = [2]row.Partition{&w.old, &w.counted}
	base, local := i64(record, recordBase), i64(record, recordLocal)
	merged, fits, err := appendSmall(w.record[:0], t, w.merger.Reset(false, w.sources[:]), nil, base, local, m.smallMax)
	w.record = merged
	if err != nil {
		return err
	}

	if fits {
		least := min(w.st.MinTimestamp, i64(record, recordLeast))
		s.stats.Wasted += int64(smallKey + len(key.Bytes) + len(w.old.body))
		s.index.set(at, s.copyRecord(merged, least))
		return nil
	}

	// The merged partition is too big for a small record. Move the old rows to a large record, and apply the update
	// there.
	if err := u.Check(); err != nil {
		return err
	}

	r, large := w.large.newLarge(key.Bytes, base, local)
	if err := w.old.reset(record, t, key.Prefix, all); err != nil {
		return err
	}

	// The old rows are already in the shard's statistics. They are counted again only to find their timestamps.
	w.counted.reset(&w.old, &w.st)
	if err := w.large.apply(large, row.Encoding{Table: t}, &w.counted, &w.st); err != nil {
		return err
	}

	if err := s.applyToLarge(t, u, large); err != nil {
		return err
	}

	s.stats.Wasted += int64(smallKey + len(key.Bytes) + len(w.old.body))
	s.index.set(at, r)
	return nil
}

// applyToLarge applies an update to a large record. It validates the update first, because a partial application cannot
// be undone.
func (s *shard) applyToLarge(t *schema.Table, u *row.Update, record []byte) error {
	if err := u.Check(); err != nil {
		return err
	}
	w := s.writer
	w.counted.reset(u, &w.st)
	return w.large.apply(record, row.Encoding{Table: t}, &w.counted, &w.st)
}
