package sstable

import (
	"cmp"
	"container/heap"
	"slices"
	"sort"

	"helenus/store/row"
)

// Runs groups the SSTables of a table into sorted runs. The key ranges of the SSTables in one run do not overlap, so a
// point read checks at most one SSTable per run. Runs uses as few runs as possible: about one per level under leveled
// compaction, and one per SSTable if every SSTable spans the whole ring. A Runs is immutable, and holds no references
// on the SSTables.
type Runs struct {
	tables     []*Table // by descending maximum timestamp
	runs       [][]runEntry
	singletons bool // every run is a single SSTable, and runs is ordered like tables
}

// runEntry is one SSTable in a sorted run, with the token prefixes of its first and last keys.
type runEntry struct {
	first, last uint64
	rank        int // index in Runs.tables
	table       *Table
}

// NewRuns groups tables into sorted runs.
func NewRuns(tables []*Table) *Runs {
	r := &Runs{tables: slices.Clone(tables)}
	slices.SortStableFunc(r.tables, func(a, b *Table) int {
		return cmp.Compare(b.meta.MaxTimestamp, a.meta.MaxTimestamp)
	})

	all := make([]runEntry, len(r.tables))
	for i, t := range r.tables {
		all[i] = runEntry{t.FirstKey().Prefix, t.LastKey().Prefix, i, t}
	}
	slices.SortFunc(all, func(a, b runEntry) int {
		return cmp.Or(cmp.Compare(a.first, b.first), cmp.Compare(a.rank, b.rank))
	})

	var ends runEnds
	for _, p := range all {
		// The comparison is strict, so two SSTables that share a token prefix never join the same run. At checks only
		// one SSTable per run, and would miss the other.
		if len(ends) > 0 && ends[0].last < p.first {
			run := ends[0].run
			r.runs[run] = append(r.runs[run], p)
			ends[0].last = p.last
			heap.Fix(&ends, 0)
			continue
		}
		heap.Push(&ends, runEnd{p.last, len(r.runs)})
		r.runs = append(r.runs, []runEntry{p})
	}

	slices.SortFunc(r.runs, func(a, b []runEntry) int { return cmp.Compare(a[0].rank, b[0].rank) })
	r.singletons = len(r.runs) == len(r.tables)
	return r
}

// runEnds is a min-heap of runs by their last key. The run that ends first is extended next.
type runEnds []runEnd

type runEnd struct {
	last uint64
	run  int
}

func (e runEnds) Len() int           { return len(e) }
func (e runEnds) Less(i, j int) bool { return e[i].last < e[j].last }
func (e runEnds) Swap(i, j int)      { e[i], e[j] = e[j], e[i] }

// Push implements heap.Interface.
func (e *runEnds) Push(x any) { *e = append(*e, x.(runEnd)) }

// Pop implements heap.Interface.
func (e *runEnds) Pop() any {
	last := (*e)[len(*e)-1]
	*e = (*e)[:len(*e)-1]
	return last
}

// Tables returns all SSTables by descending maximum timestamp. The caller must not modify the slice.
func (r *Runs) Tables() []*Table { return r.tables }

// Depth returns the maximum number of SSTables that can contain any one key.
func (r *Runs) Depth() int { return len(r.runs) }

// At appends the SSTables whose key range covers k, by descending maximum timestamp.
func (r *Runs) At(dst []*Table, k row.Key) []*Table {
	if r.singletons {
		for _, run := range r.runs {
			if p := &run[0]; p.first <= k.Prefix && k.Prefix <= p.last {
				dst = append(dst, p.table)
			}
		}
		return dst
	}
	from := len(dst)
	for _, run := range r.runs {
		i := firstEndingAtOrAfter(run, k.Prefix)
		if i == len(run) || run[i].first > k.Prefix {
			continue
		}
		dst = append(dst, run[i].table)
		// The order of the runs says nothing about the timestamps of these SSTables. A read stops at the first one that
		// is too old, and would miss a newer one behind it.
		for at := len(dst) - 1; at > from && dst[at].meta.MaxTimestamp > dst[at-1].meta.MaxTimestamp; at-- {
			dst[at], dst[at-1] = dst[at-1], dst[at]
		}
	}
	return dst
}

// firstEndingAtOrAfter returns the index of the first SSTable in run that does not end before prefix.
func firstEndingAtOrAfter(run []runEntry, prefix uint64) int {
	if len(run) == 1 {
		if run[0].last < prefix {
			return 1
		}
		return 0
	}
	return sort.Search(len(run), func(i int) bool { return run[i].last >= prefix })
}

// between returns the part of a run that overlaps the bounds.
func between(run []runEntry, start, end row.Bound) []runEntry {
	if !start.Open {
		run = run[firstEndingAtOrAfter(run, start.Key.Prefix):]
	}
	if !end.Open {
		run = run[:sort.Search(len(run), func(i int) bool { return run[i].first > end.Key.Prefix })]
	}
	return run
}

// Between returns, for each run, the SSTables that overlap the bounds, in token order.
func (r *Runs) Between(start, end row.Bound) [][]*Table {
	out := make([][]*Table, len(r.runs))
	for i, run := range r.runs {
		for _, e := range between(run, start, end) {
			out[i] = append(out[i], e.table)
		}
	}
	return out
}

// Range returns one iterator for each run that overlaps the bounds. It skips the SSTables whose Extent misses the
// filter's slices, and so may omit partitions that have nothing for the filter.
func (r *Runs) Range(start, end row.Bound, filter *row.Filter, o ReadOptions) (out []row.Partitions) {
	misses := func(e runEntry) bool { return e.table.ExtentFor(filter).Misses(filter.Slices) }
	for _, run := range r.runs {
		run = between(run, start, end)
		if slices.ContainsFunc(run, misses) {
			run = slices.DeleteFunc(slices.Clone(run), misses)
		}
		switch len(run) {
		case 0:
		case 1:
			out = append(out, run[0].table.Range(start, end, filter, o))
		default:
			out = append(out, &chain{run: run, start: start, end: end, filter: filter, opts: o})
		}
	}
	return out
}

// chain concatenates the SSTables of a run, keeping only one iterator open at a time.
type chain struct {
	run        []runEntry
	start, end row.Bound
	filter     *row.Filter
	opts       ReadOptions
	at         row.Partitions // the current SSTable's iterator, or nil
	passed     int64
}

// Next implements row.Partitions.
func (c *chain) Next() (row.Partition, error) {
	for {
		if c.at != nil {
			p, err := c.at.Next()
			if p != nil || err != nil {
				return p, err
			}
			if err := c.close(); err != nil {
				return nil, err
			}
		}
		if len(c.run) == 0 {
			return nil, nil
		}
		c.at = c.run[0].table.Range(c.start, c.end, c.filter, c.opts)
		c.run, c.start = c.run[1:], row.Bound{Open: true}
	}
}

func (c *chain) close() error {
	if c.at == nil {
		return nil
	}
	at := c.at
	c.at = nil
	err := at.Close()
	c.passed += at.(positioned).Position()
	return err
}

// Close implements row.Partitions.
func (c *chain) Close() error {
	c.run = nil
	return c.close()
}

type positioned interface{ Position() int64 }

// Position returns the number of uncompressed Data bytes consumed.
func (c *chain) Position() int64 {
	if c.at != nil {
		return c.passed + c.at.(positioned).Position()
	}
	return c.passed
}
