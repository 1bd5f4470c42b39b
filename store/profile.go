package store

import (
	"container/heap"
	"context"
	"errors"
	"slices"
	"time"

	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/store/row"
)

// Sampler is a metric by which Profile ranks partitions.
type Sampler uint8

// The samplers. Each ranks partitions by the quantity in its comment.
const (
	ReadsOf        Sampler = iota // the most reads
	WritesOf                      // the most writes
	LongestReads                  // in nanoseconds
	RowsRead                      // the most live rows in one read
	TombstonesRead                // the most tombstones in one read
	FilesRead                     // the most SSTables in one read
	LargestWrites                 // in bytes
	samplerCount
)

// counts reports whether a sampler sums its values. The other samplers keep the maximum.
func (s Sampler) counts() bool { return s == ReadsOf || s == WritesOf }

// Sample is one of the partitions that rank highest.
type Sample struct {
	Table schema.TableID
	Key   []byte
	Count int64
	Error int64 // the most by which Count can overestimate
}

// ProfilesMax limits the profiles that run at a time, because each one adds work to every read and write.
const ProfilesMax = 8

// ErrProfiling says that ProfilesMax other profiles are being taken.
var ErrProfiling = errors.New("store: too many profiles are running")

// Profile samples the reads and writes of some tables for the given time, and returns the top partitions for each
// Sampler. It tracks at most capacity partitions per Sampler. Profiles that overlap do not affect each other.
func (s *Store) Profile(
	ctx context.Context, tables []schema.TableID, length time.Duration, capacity int,
) ([samplerCount][]Sample, error) {
	p := &profile{tables: map[schema.TableID]bool{}}
	for _, id := range tables {
		p.tables[id] = true
	}
	for i := range p.tops {
		p.tops[i] = spaceSaving{
			counts:      Sampler(i).counts(),
			capacity:    capacity,
			byPartition: map[partitionID]*rankedPartition{},
		}
	}
	if !s.addProfile(p) {
		return [samplerCount][]Sample{}, ErrProfiling
	}

	timer := time.NewTimer(length)
	defer timer.Stop()
	var err error
	select {
	case <-ctx.Done():
		err = ctx.Err()
	case <-timer.C:
	}
	s.removeProfile(p)
	return p.result(), err
}

// addProfile starts to feed a profile, and reports whether fewer than ProfilesMax were running.
func (s *Store) addProfile(p *profile) bool {
	for {
		old := s.profiles.Load()
		next := profiles{p}
		if old != nil {
			next = append(next, *old...)
		}
		if len(next) > ProfilesMax {
			return false
		}
		if s.profiles.CompareAndSwap(old, &next) {
			return true
		}
	}
}

func (s *Store) removeProfile(p *profile) {
	for {
		old := s.profiles.Load()
		next := new(slices.DeleteFunc(slices.Clone(*old), func(other *profile) bool { return other == p }))
		if len(*next) == 0 {
			next = nil
		}
		if s.profiles.CompareAndSwap(old, next) {
			return
		}
	}
}

// profiles are the calls of Store.Profile that are in progress. The list is replaced as a whole, never changed.
type profiles []*profile

func (all profiles) wrote(table schema.TableID, k row.Key, size int) {
	for _, p := range all {
		p.wrote(table, k, size)
	}
}

func (all profiles) read(r *profiledRead) {
	for _, p := range all {
		p.read(r)
	}
}

// watch wraps a read if any profile includes its table.
func (all profiles) watch(r *keyRead) row.Partitions {
	if !slices.ContainsFunc(all, func(p *profile) bool { return p.tables[r.table.id] }) {
		return r
	}
	return &profiledRead{Partitions: r, profiles: all}
}

// profile holds the rankings of a call of Store.Profile that is in progress.
type profile struct {
	tables map[schema.TableID]bool

	mu   checked.Mutex // guards the fields below
	tops [samplerCount]spaceSaving
}

// partitionID names a partition.
type partitionID struct {
	table schema.TableID
	key   string
}

func (p *profile) wrote(table schema.TableID, k row.Key, size int) {
	if !p.tables[table] {
		return
	}
	at := partitionID{table, string(k.Bytes)}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.tops[WritesOf].add(at, 1)
	p.tops[LargestWrites].add(at, int64(size))
}

// read records a completed read. Its duration and SSTable count are attributed to each of its keys; nearly always there
// is only one.
func (p *profile) read(r *profiledRead) {
	inner := r.Partitions.(*keyRead)
	if !p.tables[inner.table.id] {
		return
	}
	took := int64(inner.table.store.now() - inner.began)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, k := range inner.command.Keys {
		at := partitionID{inner.table.id, string(k.Bytes)}
		p.tops[ReadsOf].add(at, 1)
		p.tops[LongestReads].add(at, took)
		p.tops[FilesRead].add(at, int64(inner.filesRead))
	}
	for _, seen := range r.seen {
		at := partitionID{inner.table.id, seen.key}
		p.tops[RowsRead].add(at, seen.rows)
		p.tops[TombstonesRead].add(at, seen.tombstones)
	}
}

func (p *profile) result() (out [samplerCount][]Sample) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range p.tops {
		for _, s := range p.tops[i].order {
			if s.count > 0 {
				out[i] = append(out[i],
					Sample{Table: s.at.table, Key: []byte(s.at.key), Count: s.count, Error: s.error})
			}
		}
		slices.SortFunc(out[i], func(a, b Sample) int {
			if a.Count != b.Count {
				return int(max(-1, min(1, b.Count-a.Count)))
			}
			return slices.Compare(a.Key, b.Key)
		})
	}
	return out
}

// spaceSaving keeps the highest counts of many items with little memory. The algorithm is
// Space-Saving, from Metwally, Agrawal, El Abbadi, "Efficient computation of frequent and
// top-k elements in data streams" (2005).
type spaceSaving struct {
	counts      bool
	capacity    int
	byPartition map[partitionID]*rankedPartition
	order       rankHeap // the lowest count first
}

type rankedPartition struct {
	at           partitionID
	count, error int64
	index        int // position in spaceSaving.order
}

func (ss *spaceSaving) add(at partitionID, n int64) {
	s := ss.byPartition[at]
	switch {
	case s != nil && ss.counts:
		s.count += n
	case s != nil:
		s.count = max(s.count, n)
	case len(ss.order) < ss.capacity:
		s = &rankedPartition{at: at, count: n}
		ss.byPartition[at] = s
		heap.Push(&ss.order, s)
		return
	case ss.counts:
		s = ss.order[0]
		delete(ss.byPartition, s.at)
		s.at = at
		s.error = s.count
		s.count += n
		ss.byPartition[at] = s
	case n <= ss.order[0].count:
		return
	default:
		s = ss.order[0]
		delete(ss.byPartition, s.at)
		s.at, s.count = at, n
		ss.byPartition[at] = s
	}
	heap.Fix(&ss.order, s.index)
}

// rankHeap implements heap.Interface.
type rankHeap []*rankedPartition

func (h rankHeap) Len() int           { return len(h) }
func (h rankHeap) Less(i, j int) bool { return h[i].count < h[j].count }
func (h rankHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *rankHeap) Push(x any) {
	one := x.(*rankedPartition)
	one.index = len(*h)
	*h = append(*h, one)
}

func (h *rankHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

// profiledRead counts rows and tombstones of a read for a profile.
type profiledRead struct {
	row.Partitions // a *keyRead
	profiles       profiles
	seen           []seenPartition
}

type seenPartition struct {
	key              string
	rows, tombstones int64
}

// Next implements row.Partitions.
func (r *profiledRead) Next() (row.Partition, error) {
	p, err := r.Partitions.Next()
	if p == nil || err != nil {
		return nil, err
	}
	r.seen = append(r.seen, seenPartition{key: string(p.Key().Bytes)})
	return &profiledPartition{p, r, len(r.seen) - 1}, nil
}

type profiledPartition struct {
	row.Partition
	read *profiledRead
	at   int // index into seen
}

// Next implements row.Partition.
func (p *profiledPartition) Next() (*row.Unfiltered, error) {
	u, err := p.Partition.Next()
	if u == nil || err != nil {
		return u, err
	}
	seen := &p.read.seen[p.at]
	if u.Row == nil || !u.Row.Deletion.IsLive() {
		seen.tombstones++
	} else {
		seen.rows++
	}
	if u.Row != nil {
		for i := range u.Row.Cells {
			if u.Row.Cells[i].Flags&row.Tombstone != 0 {
				seen.tombstones++
			}
		}
	}
	return u, nil
}
