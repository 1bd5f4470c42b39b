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
	terms, rows := memtableSource{entries, f.index.Table}, memtableSource{g.rows, f.cursor.from.Command.Table}
	sorted, err := f.sortEntries(terms, s, f.inlineRows())
	if sorted == nil && err == nil {
		sorted, err = f.sortEntries(terms, s, min(f.estimateScan(rows), memtableSortMax))
	}
	switch {
	case err != nil:
		return parts, err
	case sorted == nil:
		return f.appendScan(parts, rows, f.cursor.from.Meter), nil
	}
	return append(parts, sorted), nil
}

// estimateScan returns how many rows a scan must visit to fill a page, judging by its first row.InlineRows.
func (f *entryFinder) estimateScan(rows memtableSource) int {
	matches, complete := f.sampleRows(rows, f.inlineRows())
	if complete {
		return 0
	}
	c := f.cursor.from.Command
	page := min(cmp.Or(c.Limits.Rows, memtableSortMax), memtableSortMax)
	scanned := page * f.inlineRows() / (matches + 1)
	if c.Start.HasKey && c.End.HasKey && bytes.Equal(c.Start.Key.Bytes, c.End.Key.Bytes) {
		stats := rows.memtable.Stats()
		return min(scanned, int(stats.Rows)/max(stats.Partitions, 1)) // the scan ends with the partition
	}
	return scanned
}

// sampleRows counts the matches among the first rows of a memtable. complete is true if it has reached the end of the
// read.
func (f *entryFinder) sampleRows(rows memtableSource, size int) (matches int, complete bool) {
	var sample row.Meter
	sample.Start(f.cursor.from.Command, true)
	sample.Lower(size)
	scan := &mergedEntries{parts: f.appendScan(nil, rows, &sample)}
	// The meter ends the sample with an error. Any other error will occur again in the read itself.
	for e, _ := scan.next(); e != nil; e, _ = scan.next() {
		matches++
	}
	_ = scan.close()
	return matches, !sample.Long()
}

func (f *entryFinder) inlineRows() int {
	return cmp.Or(f.cursor.set.storage.opts.InlineRows, row.InlineRows)
}

// appendFileRange appends the entries that an SSTable of entries has in a range of terms; see bucketShape.
func (f *entryFinder) appendFileRange(parts []entryIterator, set fileSource, s Span) ([]entryIterator, error) {
	shape := f.cursor.set.storage.shape
	if terms := set.file.Keys() - 1; terms <= shape.fanout { // endTerm does not count
		return f.appendEachTerm(parts, set, s)
	}

	from, upTo, err := f.ranksOf(set, s)
	if err != nil || upTo <= from {
		return parts, err
	}
	level, err := f.levelFor(set, upTo-from)
	if err != nil {
		return parts, err
	}

	if level == 0 {
		sorted, err := f.sortEntries(set, s, math.MaxInt)
		if err != nil {
			return parts, err
		}
		return append(parts, sorted), nil
	}

	size := shape.bucketEntries(level)
	filter := f.filterFor(s)
	for first := from / size * size; first < upTo; first += size {
		p, err := set.get(Key(bucketKey(level, first/size)), filter)
		if p == nil {
			return parts, cmp.Or(err, errors.New("index: read a range of terms: a bucket is missing"))
		}
		parts = append(parts, &bucketReader{
			by:     f.cursor.set.storage.opts.Partitioner,
			blocks: p,
			from:   from - first,
			upTo:   upTo - first,
		})
	}
	return parts, nil
}

// levelFor returns the level of buckets from which a range with some matches is read, or 0 if they are sorted. A sort
// costs the same for any page, so a small page prefers a bucket, in which it reads only as far as it needs.
func (f *entryFinder) levelFor(set fileSource, matches int64) (int, error) {
	shape := f.cursor.set.storage.shape
	page := int64(f.cursor.from.Command.Limits.Rows)
	if level := shape.levelFor(matches); level > 0 || page == 0 {
		return level, nil
	}
	if skipped := page * shape.bucketEntries(1) / matches; skipped > matches*skipsPerSorted {
		return 0, nil
	}
	entries, err := f.rankAt(set, row.KeyBound(Key(endTerm), true))
	return min(shape.levelFor(entries), 1), err // a small SSTable has no buckets
}

// appendEachTerm appends an iterator for each term in a range.
func (f *entryFinder) appendEachTerm(parts []entryIterator, from source, s Span) ([]entryIterator, error) {
	start, end := s.bounds()
	terms := from.scan(start, end, f.cursor.allRows())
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

// ranksOf returns the ranks of a span's entries in an SSTable of entries. upTo is exclusive.
func (f *entryFinder) ranksOf(set fileSource, s Span) (from, upTo int64, err error) {
	start, _ := s.bounds()
	if from, err = f.rankAt(set, start); err != nil {
		return 0, 0, err
	}
	after := row.KeyBound(Key(endTerm), true)
	if s.To != nil {
		after = row.KeyBound(Key(s.To), false)
	}
	upTo, err = f.rankAt(set, after)
	return from, upTo, err
}

// rankAt returns the number of entries that precede a position among the terms.
func (f *entryFinder) rankAt(set fileSource, at row.Bound) (rank int64, err error) {
	terms := set.scan(at, row.Bound{Open: true}, f.cursor.allRows())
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
func (f *entryFinder) sortEntries(from source, s Span, workMax int) (*sortedEntries, error) {
	var entries []Entry
	var arena row.Arena
	complete, err := f.visitEntries(from, s, workMax, func(e Entry) { entries = append(entries, e.cloneIn(&arena)) })
	if !complete || err != nil {
		return nil, err
	}
	return newSortedEntries(entries), nil
}

// visitEntries calls visit for the entries of a range of terms, in term order. It stops once it has visited more than
// workMax terms and entries, and reports whether it has reached the end.
func (f *entryFinder) visitEntries(from source, s Span, workMax int, visit func(Entry)) (complete bool, err error) {
	start, end := s.bounds()
	terms := from.scan(start, end, f.filterFor(s))
	defer func() { err = errors.Join(err, terms.Close()) }()
	var term row.Partition
	for range workMax {
		if term == nil {
			if term, err = terms.Next(); term == nil || err != nil {
				return err == nil, err
			}
		}
		u, err := term.Next()
		if err != nil {
			return false, err
		}
		if u == nil {
			term = nil
		} else if e, ok := f.index.Read(u.Row); ok {
			visit(e)
		}
	}
	return false, nil
}

// sortedEntries iterates over entries in memory.
type sortedEntries struct{ rest []Entry }

func newSortedEntries(entries []Entry) *sortedEntries {
	slices.SortFunc(entries, Entry.compare)
	return &sortedEntries{entries}
}

func (s *sortedEntries) next() (e *Entry, _ error) {
	if len(s.rest) > 0 {
		e, s.rest = &s.rest[0], s.rest[1:]
	}
	return e, nil
}

func (s *sortedEntries) close() error { return nil }

// runEntries iterates over the entries of SSTables that are in token order and do not overlap. It opens one at a time,
// so that a page does not pay for the SSTables beyond its end.
type runEntries struct {
	finder *entryFinder
	rest   []*sstable.Table
	open   entryIterator
}

func (r *runEntries) next() (e *Entry, err error) {
	for {
		if r.open != nil {
			if e, err = r.open.next(); e != nil || err != nil {
				return e, err
			}
		}
		if err := r.close(); err != nil || len(r.rest) == 0 {
			return nil, err
		}
		r.open, err = mergeEntries(r.finder.appendFile(nil, r.rest[0]))
		if err != nil {
			return nil, err
		}
		r.rest = r.rest[1:]
	}
}

func (r *runEntries) close() error {
	open := r.open
	r.open = nil
	if open == nil {
		return nil
	}
	return open.close()
}
