package index

import (
	"bytes"
	"cmp"
	"math"
	"slices"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/store/memtable"
	"helenus/store/row"
	"helenus/store/sstable"
)

// pointReadRowsMax is how many candidate rows of one partition are read individually, each with a slice of its own. If
// there are more candidates, the rest of the partition is scanned.
const pointReadRowsMax = 256

// For returns an index that can serve a range read, or nil.
func (t *Set) For(c *row.Command) *Index {
	if all := t.indexesFor(c, 1); len(all) > 0 {
		return all[0]
	}
	return nil
}

// indexesFor returns up to n indexes that can serve a range read. They are in the order of the command's predicates,
// the first of which is expected to be the most selective. Only predicates that the replicas evaluate are considered
// (see row.Command.TestsOnReplica), so that all replicas look for the same rows.
func (t *Set) indexesFor(c *row.Command, n int) (out []*Index) {
	if c.Keys != nil || c.Filter.Reversed {
		return nil
	}
	for i := range c.Predicates {
		p := &c.Predicates[i]
		if !c.TestsOnReplica(i) {
			continue
		}
		for _, x := range t.All() {
			// Unless the coordinator reads rows again, each replica must return the static row of every matching
			// partition in its first response. An index on a clustering column cannot provide that: it has no entry for
			// a partition in which this replica has only a static row.
			missesStatics := x.OfClustering() && c.MultiReplica && len(c.Table.Statics) > 0 && !c.RereadsRows()
			if !x.Serves(p) || missesStatics {
				continue
			}
			if !slices.Contains(out, x) {
				out = append(out, x)
			}
			if len(out) == n {
				return out
			}
			break
		}
	}
	return out
}

// A Source is the data that one read sees. The caller keeps its memtables and SSTables open until the Cursor is closed.
type Source struct {
	Command   *row.Command
	Memtables []*Memtable
	Files     *sstable.Runs
	Meter     *row.Meter          // charged for the entries and rows that are read
	Options   sstable.ReadOptions // for reading the rows of Files
}

// A Cursor iterates in token order over the partitions that may match a command. It finds them through index entries.
// If a memtable or SSTable has no entries, the Cursor scans its rows instead. Entries can be stale, so the caller must
// read the rows and apply the predicates.
type Cursor struct {
	t    *Set
	from Source
	x    *Index           // the index whose entries are read
	sets []*sstable.Table // SSTables of entries; a reference is held on each

	entries   entryIterator
	nextEntry Entry       // owns its memory
	hasNext   bool        // nextEntry is valid
	key       []byte      // key of the current partition
	slices    []row.Slice // the rows of the current partition that may match
}

// Open positions an unused Cursor before the first candidate. x must be the result of t.For. The Cursor must be
// closed even if Open fails.
func (r *Cursor) Open(t *Set, x *Index, from Source) (err error) {
	assert.That(r.t == nil, "index: Cursor is opened twice")
	r.t = t
	r.x = x
	r.from = from
	if r.entries, err = r.findEntries(false); err != nil || r.entries == nil {
		return err
	}
	return r.readEntry()
}

// allRows returns a filter that selects all rows and charges the read's meter.
func (r *Cursor) allRows() *row.Filter {
	return &row.Filter{Slices: row.AllRows(), Meter: r.from.Meter}
}

// entryFinder finds the entries of one index that match a read's predicates. spans are the ranges of terms to look for.
type entryFinder struct {
	r      *Cursor
	x      *Index
	spans  []Span
	filter row.Filter // see filterFor
}

func (r *Cursor) newEntryFinder(x *Index) *entryFinder {
	f := &entryFinder{r: r, x: x, spans: x.Spans(r.from.Command.Predicates)}
	if f.needsDeletions() {
		f.spans = append(f.spans, Deleted())
	}
	return f
}

// needsDeletions reports whether the read must also return the partitions that have a partition or range tombstone,
// although they have no matching row here. Another replica may have missed the deletion and still return a deleted row.
// If the coordinator does not read that row again from all replicas, it learns of the deletion only from this response.
func (f *entryFinder) needsDeletions() bool {
	return f.x.OfClustering() && f.r.from.Command.MultiReplica && !f.r.from.Command.RereadsRows()
}

// findEntries returns the entries in the order of tokens, or nil if there are none.
func (f *entryFinder) findEntries() (entryIterator, error) { return mergeEntries(f.entrySources()) }

// entrySources opens the matching entries in each memtable and SSTable, and returns iterators that are each in token
// order. A memtable or SSTable that has no entries for the index is represented by a scan of its rows. The caller must
// close the iterators, even after an error.
func (f *entryFinder) entrySources() (parts []entryIterator, err error) {
	from := &f.r.from
	for _, g := range from.Memtables {
		if parts, err = f.appendMemtable(parts, g); err != nil {
			return parts, err
		}
	}
	if !f.hasExactTerms() {
		for _, run := range from.Files.Between(from.Command.Start, from.Command.End) {
			parts = append(parts, &runEntries{f: f, rest: run})
		}
		return parts, nil
	}
	// Single terms are cheap to open, and an intersection needs the SSTables' own iterators in order to skip entries.
	for _, file := range from.Files.Tables() {
		if parts, err = f.appendFile(parts, file); err != nil {
			return parts, err
		}
	}
	return parts, nil
}

func (f *entryFinder) appendMemtable(parts []entryIterator, g *Memtable) (_ []entryIterator, err error) {
	entries := g.entries[f.x.Name]
	switch {
	case g.rows.IsEmpty():
		return parts, nil
	case entries == nil:
		return f.appendScan(parts, memtableSource{g.rows, f.r.from.Command.Table}, f.r.from.Meter), nil
	}
	for i := 0; i < len(f.spans) && err == nil; i++ {
		if s := f.spans[i]; s.Exact() {
			parts, err = f.appendTerm(parts, memtableSource{entries, f.x.Table}, s.From)
		} else {
			parts, err = f.appendMemtableRange(parts, g, entries, s)
		}
	}
	return parts, err
}

func (f *entryFinder) appendFile(parts []entryIterator, file *sstable.Table) (_ []entryIterator, err error) {
	r := f.r
	set := r.t.Entries(file, f.x)
	if set == nil {
		return f.appendScan(parts, fileSource{file, r.from.Options}, r.from.Meter), nil
	}
	r.sets = append(r.sets, set)
	entries := fileSource{set,
		sstable.ReadOptions{NonBlocking: r.from.Options.NonBlocking, Pages: r.from.Options.Pages}}
	for i := 0; i < len(f.spans) && err == nil; i++ {
		if s := f.spans[i]; s.Exact() {
			parts, err = f.appendTerm(parts, entries, s.From)
		} else {
			parts, err = f.appendFileRange(parts, entries, s)
		}
	}
	return parts, err
}

// source is a memtable or an SSTable, of rows or of entries.
type source interface {
	get(k row.Key, f *row.Filter) (row.Partition, error)
	scan(start, end row.Bound, f *row.Filter) row.Partitions
}

type memtableSource struct {
	m *memtable.Memtable
	t *schema.Table
}

func (s memtableSource) get(k row.Key, f *row.Filter) (row.Partition, error) {
	return s.m.Get(s.t, k, *f)
}

func (s memtableSource) scan(start, end row.Bound, f *row.Filter) row.Partitions {
	return s.m.Range(s.t, start, end, *f)
}

type fileSource struct {
	file *sstable.Table
	o    sstable.ReadOptions
}

func (s fileSource) get(k row.Key, f *row.Filter) (row.Partition, error) {
	return s.file.Get(k, f, s.o)
}

func (s fileSource) scan(start, end row.Bound, f *row.Filter) row.Partitions {
	return s.file.Range(start, end, f, s.o)
}

// filterFor returns the filter that selects the entries of a span from the start of the read.
func (f *entryFinder) filterFor(s Span) *row.Filter {
	c := f.r.from.Command
	if bytes.Equal(s.From, deletedTerm) {
		// These entries refer to whole partitions, so they sort before the row at which the read resumes.
		return &row.Filter{Slices: []row.Slice{f.x.From(c.Start, nil)}, Meter: f.r.from.Meter}
	}
	if f.filter.Slices == nil {
		f.filter = row.Filter{Slices: []row.Slice{f.x.From(c.Start, c.After)}, Meter: f.r.from.Meter}
	}
	return &f.filter
}

// appendTerm appends the entries of a single term, which are already in token order.
func (f *entryFinder) appendTerm(parts []entryIterator, from source, term []byte) ([]entryIterator, error) {
	p, err := from.get(Key(term), f.filterFor(Span{term, term}))
	if p == nil {
		return parts, err
	}
	if s, ok := p.(sstable.Skipper); ok {
		// Skip the entries before the start of the read. The filter would drop them too, but more slowly.
		s.SkipBelow(f.r.firstToken(), math.MaxInt)
	}
	return append(parts, &termEntries{x: f.x, rows: p}), nil
}

// appendScan appends the entries that a scan of rows finds. If the read resumes inside a partition, that partition gets
// a scan of its own, which skips the rows of earlier pages.
func (f *entryFinder) appendScan(parts []entryIterator, rows source, meter *row.Meter) []entryIterator {
	c := f.r.from.Command
	start, col := c.Start, c.Table.ColumnByID(f.x.column)
	if len(c.After) > 0 && start.HasKey && start.Inclusive && !f.needsDeletions() {
		rest := columnFilter(c.Table, col, row.SlicesAfter(nil, row.AllRows(), c.After, false), meter)
		parts = append(parts, &rowScan{f: f, ps: scanWhole(rows, start, start, c.Table, rest)})
		start.Inclusive = false
	}
	all := columnFilter(c.Table, col, row.AllRows(), meter)
	return append(parts, &rowScan{f: f, ps: scanWhole(rows, start, c.End, c.Table, all)})
}

// readEntry reads the next distinct entry into nextEntry.
func (r *Cursor) readEntry() error {
	hadEntry := r.hasNext
	for r.hasNext = false; ; {
		e, err := r.entries.next()
		if e == nil {
			return err
		}
		if (hadEntry && e.compare(r.nextEntry) == 0) ||
			!r.from.Command.Start.AfterStart(e.Key, r.t.storage.opts.Partitioner) {
			continue
		}
		if !r.from.Command.End.BeforeEnd(e.Key, r.t.storage.opts.Partitioner) {
			return nil
		}
		r.nextEntry.copyFrom(*e)
		r.hasNext = true
		return nil
	}
}

// Next returns the key of the next candidate partition and sets filter to the rows that may match. Both are valid
// until the next call. ok is false at the end.
func (r *Cursor) Next(filter *row.Filter) (k row.Key, ok bool, err error) {
	for r.hasNext {
		if r.key != nil && bytes.Equal(r.nextEntry.Key.Bytes, r.key) { // filterPartition did not need this entry
			if err := r.readEntry(); err != nil {
				return k, false, err
			}
			continue
		}
		r.key = append(orEmpty(r.key)[:0], r.nextEntry.Key.Bytes...)
		k = row.Key{Prefix: r.nextEntry.Key.Prefix, Bytes: r.key}
		*filter = r.from.Command.FilterFor(k, nil)
		if err := r.filterPartition(k, filter); err != nil {
			return k, false, err
		}
		if len(filter.Slices) > 0 || r.x.OfPartitions() {
			return k, true, nil
		}
	}
	return k, false, nil
}

// filterPartition narrows the filter to the rows that the entries of the current partition refer to. It reads no more
// entries than it needs, because the page may end long before the partition does.
func (r *Cursor) filterPartition(k row.Key, filter *row.Filter) error {
	byName := !r.x.OfPartitions() && len(r.from.Command.Table.Clustering) > 0
	rowsMax := cmp.Or(r.t.storage.opts.PointReadRows, pointReadRowsMax)
	within := filter.Slices
	r.slices = r.slices[:0]
	for byName && len(r.slices) < rowsMax && r.hasNext && bytes.Equal(r.nextEntry.Key.Bytes, k.Bytes) {
		order := r.nextEntry.Order
		// An entry without a clustering refers to the whole partition, so no rows can be left out.
		byName = len(order) > 0
		if byName && slices.ContainsFunc(within, func(s row.Slice) bool { return s.Contains(order) }) {
			r.slices = append(r.slices, row.RowSlice(r.from.Command.Table, row.Clustering{Order: order}))
		}
		if err := r.readEntry(); err != nil {
			return err
		}
	}
	if byName {
		filter.Slices = r.slices
	}
	if byName && len(r.slices) == rowsMax {
		last := r.slices[rowsMax-1]
		filter.Slices = slices.Clip(r.slices[:rowsMax-1])
		for _, s := range within {
			if len(s.End) > 0 && bytes.Compare(s.End, last.Start) <= 0 {
				continue
			}
			if bytes.Compare(s.Start, last.Start) < 0 {
				s.Start = last.Start
				s.StartValues = nil
				s.StartSize = 0
			}
			filter.Slices = append(filter.Slices, s)
		}
	}
	return nil
}

// Close releases the entries.
func (r *Cursor) Close() (err error) {
	if r.entries != nil {
		err = r.entries.close()
	}
	for _, set := range r.sets {
		if err := set.Unref(); err != nil {
			r.t.storage.opts.Log.Warn("cannot close index entries", "file", set.Path(), "error", err)
		}
	}
	return err
}
