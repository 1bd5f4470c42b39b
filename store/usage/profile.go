package usage

import (
	"container/heap"
	"slices"
	"time"

	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/store/row"
)

// Sampler is a metric by which a Profile ranks partitions.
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

// Rankings has the top partitions of each Sampler, the highest first.
type Rankings [samplerCount][]Sample

// Profile ranks the partitions of some tables by their reads and writes. It is safe for concurrent use.
type Profile struct {
	tables map[schema.TableID]bool

	mu   checked.Mutex // guards the fields below
	tops [samplerCount]spaceSaving
}

// partitionID names a partition.
type partitionID struct {
	table schema.TableID
	key   string
}

// NewProfile returns a Profile that tracks at most capacity partitions per Sampler.
func NewProfile(tables []schema.TableID, capacity int) *Profile {
	p := &Profile{tables: map[schema.TableID]bool{}}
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
	return p
}

// Includes reports whether the requests to a table count.
func (p *Profile) Includes(table schema.TableID) bool { return p.tables[table] }

// AddWrite records a write of some bytes to a partition.
func (p *Profile) AddWrite(table schema.TableID, key []byte, bytes int) {
	if !p.Includes(table) {
		return
	}

	at := partitionID{table, string(key)}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.tops[WritesOf].add(at, 1)
	p.tops[LargestWrites].add(at, int64(bytes))
}

// Read describes a completed read by key.
type Read struct {
	Table schema.TableID
	// Took and Files are attributed to each of Keys; nearly always there is only one.
	Keys  []row.Key
	Took  time.Duration
	Files int
	Found []Found
}

// Found is what a read has found in one partition.
type Found struct {
	Key              string
	Rows, Tombstones int64
}

// AddRead records a read.
func (p *Profile) AddRead(r Read) {
	if !p.Includes(r.Table) {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	for _, k := range r.Keys {
		at := partitionID{r.Table, string(k.Bytes)}
		p.tops[ReadsOf].add(at, 1)
		p.tops[LongestReads].add(at, int64(r.Took))
		p.tops[FilesRead].add(at, int64(r.Files))
	}
	for _, found := range r.Found {
		at := partitionID{r.Table, found.Key}
		p.tops[RowsRead].add(at, found.Rows)
		p.tops[TombstonesRead].add(at, found.Tombstones)
	}
}

// Rankings returns the top partitions so far.
func (p *Profile) Rankings() (out Rankings) {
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
