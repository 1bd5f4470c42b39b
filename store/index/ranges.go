package index

import (
	"bytes"
	"cmp"
	"errors"
	"math"
	"slices"

	"helenus/store/memtable"
	"helenus/store/row"
	"helenus/store/sstable"
)

// This file finds the entries of a range of terms. They are stored in term order, but a read needs them in token order,
// and only as many as fill its page.

// memtableSortMax limits how many terms and entries of a memtable a read visits in order to sort them.
const memtableSortMax = 1 << 16

// bounds returns the span as a range of partition keys.
func (s Span) bounds() (start, end row.Bound) {
	start, end = row.Bound{Open: true}, row.KeyBound(Key(endTerm), false)
	if s.From != nil {
		start = row.KeyBound(Key(s.From), true)
	}
	if s.To != nil {
		end = row.KeyBound(Key(s.To), true)
	}
	return start, end
}

// appendMemtableRange appends the entries that a memtable has in a range of terms. A memtable has no buckets, because
// they would slow down every write. A page therefore either sorts all matches or scans the rows, and the more matches
// there are, the shorter is the scan. The sort is given up once it has cost as much as the scan is expected to.
func (f *entryFinder) appendMemtableRange(
	parts []entryIterator, g *Memtable, entries *memtable.Memtable, s Span,
) ([]entryIterator, error) {
	terms, rows := memtableSource{entries, f.x.Table}, memtableSource{g.rows, f.r.from.Command.Table}
	sorted, err := f.sortEntries(terms, s, f.inlineRows())
	if sorted == nil && err == nil {
		sorted, err = f.sortEntries(terms, s, min(f.estimateScan(rows), memtableSortMax))
	}
	switch {
	case err != nil:
		return parts, err
	case sorted == nil:
		return f.appendScan(parts, rows, f.r.from.Meter), nil
	}
	return append(parts, sorted), nil
}

// estimateScan returns how many rows a scan must visit to fill a page, judging by its first row.InlineRows.
func (f *entryFinder) estimateScan(rows memtableSource) int {
	var sample row.Meter
	sample.Start(f.r.from.Command, true)
	sample.Lower(f.inlineRows())
	scan, matches := &mergedEntries{parts: f.appendScan(nil, rows, &sample)}, 1
	// The meter ends the sample with an error. Any other error will occur again in the read itself.
	for e, _ := scan.next(); e != nil; e, _ = scan.next() {
		matches++
	}
	_ = scan.close()
	if !sample.Long() {
		return 0 // the sample reached the end of the read
	}
	return min(cmp.Or(f.r.from.Command.Limits.Rows, memtableSortMax), memtableSortMax) * f.inlineRows() / matches
}

func (f *entryFinder) inlineRows() int { return cmp.Or(f.r.t.storage.opts.InlineRows, row.InlineRows) }

// appendFileRange appends the entries that an SSTable of entries has in a range of terms; see bucketShape.
func (f *entryFinder) appendFileRange(parts []entryIterator, set fileSource, s Span) ([]entryIterator, error) {
	shape := f.r.t.storage.shape
	if set.file.Keys() <= shape.fanout {
		return f.appendEachTerm(parts, set, s)
	}
	start, _ := s.bounds()
	from, err := f.rankAt(set, start)
	if err != nil {
		return parts, err
	}
	after := row.KeyBound(Key(endTerm), true)
	if s.To != nil {
		after = row.KeyBound(Key(s.To), false)
	}
	upTo, err := f.rankAt(set, after)
	if err != nil || upTo <= from {
		return parts, err
	}
	level := shape.levelFor(upTo - from)
	if level == 0 {
		sorted, err := f.sortEntries(set, s, math.MaxInt)
		if err != nil {
			return parts, err
		}
		return append(parts, sorted), nil
	}
	size, filter := shape.bucketEntries(level), f.filterFor(s)
	for first := from / size * size; first < upTo; first += size {
		p, err := set.get(Key(bucketKey(level, first/size)), filter)
		if p == nil {
			return parts, cmp.Or(err, errors.New("index: read a range of terms: a bucket is missing"))
		}
		parts = append(parts, &bucketReader{
			by:     f.r.t.storage.opts.Partitioner,
			blocks: p,
			from:   from - first,
			upTo:   upTo - first,
		})
	}
	return parts, nil
}

// appendEachTerm appends an iterator for each term in a range.
func (f *entryFinder) appendEachTerm(parts []entryIterator, from source, s Span) ([]entryIterator, error) {
	start, end := s.bounds()
	terms := from.scan(start, end, f.r.allRows())
	for {
		p, err := terms.Next()
		if err == nil && p != nil {
			parts, err = f.appendTerm(parts, from, bytes.Clone(p.Key().Bytes))
		}
		if p == nil || err != nil {
			return parts, errors.Join(err, terms.Close())
		}
	}
}

// rankAt returns the number of entries that precede a position among the terms.
func (f *entryFinder) rankAt(set fileSource, at row.Bound) (rank int64, err error) {
	terms := set.scan(at, row.Bound{Open: true}, f.r.allRows())
	defer func() { err = errors.Join(err, terms.Close()) }()
	var u *row.Unfiltered
	p, err := terms.Next()
	if p != nil {
		u, err = p.Next()
	}
	if u == nil || u.Row == nil {
		return 0, cmp.Or(err, errors.New("index: read a range of terms: the end marker is missing"))
	}
	return u.Row.Liveness.Timestamp - entryTimestamp, nil
}

// sortEntries reads the entries of a range of terms into memory. It stops and returns nil once it has visited more
// than workMax terms and entries.
func (f *entryFinder) sortEntries(from source, s Span, workMax int) (sorted *sortedEntries, err error) {
	start, end := s.bounds()
	terms := from.scan(start, end, f.filterFor(s))
	defer func() { err = errors.Join(err, terms.Close()) }()
	var entries []Entry
	var arena row.Arena
	var term row.Partition
	for range workMax {
		if term == nil {
			if term, err = terms.Next(); term == nil || err != nil {
				return newSortedEntries(entries), err
			}
		}
		u, err := term.Next()
		if err != nil {
			return nil, err
		}
		if u == nil {
			term = nil
		} else if e, ok := f.x.Read(u.Row); ok {
			entries = append(entries, e.cloneIn(&arena))
		}
	}
	return nil, nil
}

// sortedEntries iterates over entries in memory.
type sortedEntries struct{ rest []Entry }

func newSortedEntries(entries []Entry) *sortedEntries {
	slices.SortFunc(entries, Entry.compare)
	return &sortedEntries{entries}
}

func (c *sortedEntries) next() (e *Entry, _ error) {
	if len(c.rest) > 0 {
		e, c.rest = &c.rest[0], c.rest[1:]
	}
	return e, nil
}

func (c *sortedEntries) close() error { return nil }

// runEntries iterates over the entries of SSTables that are in token order and do not overlap. It opens one at a time,
// so that a page does not pay for the SSTables beyond its end.
type runEntries struct {
	f    *entryFinder
	rest []*sstable.Table
	open entryIterator
}

func (c *runEntries) next() (e *Entry, err error) {
	for {
		if c.open != nil {
			if e, err = c.open.next(); e != nil || err != nil {
				return e, err
			}
		}
		if err := c.close(); err != nil || len(c.rest) == 0 {
			return nil, err
		}
		if c.open, err = mergeEntries(c.f.appendFile(nil, c.rest[0])); err != nil {
			return nil, err
		}
		c.rest = c.rest[1:]
	}
}

func (c *runEntries) close() error {
	open := c.open
	c.open = nil
	if open == nil {
		return nil
	}
	return open.close()
}
