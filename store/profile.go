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

// ErrProfiling says that another profile is being taken.
var ErrProfiling = errors.New("store: a profile is already running")

// Profile samples the reads and writes of some tables for the given time, and returns the top partitions for each
// Sampler. It tracks at most capacity partitions per Sampler. Only one profile can run at a time.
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
	if !s.profile.CompareAndSwap(nil, p) {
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
	s.profile.Store(nil)
	return p.result(), err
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
	profile        *profile
	seen           []seenPartition
}

type seenPartition struct {
	key              string
	rows, tombstones int64
}

// watch wraps a read if the profile includes its table.
func (p *profile) watch(r *keyRead) row.Partitions {
	if !p.tables[r.table.id] {
		return r
	}
	return &profiledRead{Partitions: r, profile: p}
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
