package index

import (
	"bytes"
	"cmp"
	"slices"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/store/memtable"
	"helenus/store/row"
	"helenus/store/sstable"
)

// The candidate rows of a partition are read individually, each with a slice of its own: as many as fill the page, but
// at least pointReadRowsMin and at most pointReadRowsMax, or pointReadBytesMax of clusterings. If there are more
// candidates, the rest of the partition is scanned.
const (
	pointReadRowsMin  = 256
	pointReadRowsMax  = 8192
	pointReadBytesMax = 1 << 20
)

// A Source is the data that one read sees. The caller keeps its memtables and SSTables open until the Cursor is closed.
type Source struct {
	Command   *row.Command
	Memtables []*Memtable
	Files     *sstable.Runs
	Meter     *row.Meter          // charged for the entries and rows that are read
	Options   sstable.ReadOptions // for reading the rows of Files
	Followed  *Followed           // records the rows that the entries refer to; may be nil
}

// A Cursor iterates in token order over the partitions that may match a command. It finds them through index entries.
// If a memtable or SSTable has no entries, the Cursor scans its rows instead. Entries can be stale, so the caller must
// read the rows and apply the predicates.
type Cursor struct {
	set   *Set
	from  Source
	index *Index           // the index whose entries are read
	used  []*entryFinder   // for that index, and for the indexes that are intersected with it
	sets  []*sstable.Table // SSTables of entries; a reference is held on each
	// firstOrder is a lower bound for the Clustering.Order of the rows in the first partition. It may be empty.
	firstOrder []byte

	entries   entryIterator
	nextEntry Entry       // owns its memory
	hasNext   bool        // nextEntry is valid
	key       []byte      // key of the current partition
	slices    []row.Slice // the rows of the current partition that may match
}

// Open positions an unused Cursor before the first candidate of a range read. choices must be the result of t.For, and
// not nil. The Cursor must be closed even if Open fails.
func (cursor *Cursor) Open(t *Set, choices Choices, from Source) error {
	assert.That(cursor.set == nil, "index: Cursor is opened twice")
	cursor.set = t
	cursor.from = from
	cursor.firstOrder = from.Command.After
	return cursor.start(choices)
}

// start chooses the indexes, and reads the first entry.
func (cursor *Cursor) start(choices Choices) (err error) {
	cursor.entries, err = cursor.findEntries(choices, false)
	if err != nil || cursor.entries == nil {
		return err
	}
	return cursor.readEntry()
}

// allRows returns a filter that selects all rows and charges the read's meter.
func (cursor *Cursor) allRows() *row.Filter {
	return &row.Filter{Slices: row.AllRows(), Meter: cursor.from.Meter}
}

// entryFinder finds the entries of one index that match a predicate, or both bounds of a range.
type entryFinder struct {
	choice
	cursor *Cursor
	spans  []Span     // the ranges of terms to look for
	filter row.Filter // see filterFor
	cost   cost       // see estimate

	// terms has the exact spans of a long IN list, and ranges the others. isWanted fills them when it first needs them.
	terms  map[string]bool
	ranges []Span
}

// needsDeletions reports whether the read must also return the partitions that have a partition or range tombstone,
// although they have no matching row here. Another replica may have missed the deletion and still return a deleted row.
// If the coordinator does not read that row again from all replicas, it learns of the deletion only from this response.
func (f *entryFinder) needsDeletions() bool {
	return f.index.OfClustering() && f.cursor.from.Command.MultiReplica && !f.cursor.from.Command.RereadsRows()
}

// findEntries returns the entries in the order of tokens, or nil if there are none.
func (f *entryFinder) findEntries() (entryIterator, error) { return mergeEntries(f.entrySources()) }

// entrySources opens the matching entries in each memtable and SSTable, and returns iterators that are each in token
// order. A memtable or SSTable that has no entries for the index is represented by a scan of its rows. The caller must
// close the iterators, even after an error.
func (f *entryFinder) entrySources() (parts []entryIterator, err error) {
	from := &f.cursor.from
	for _, g := range from.Memtables {
		if parts, err = f.appendMemtable(parts, g); err != nil {
			return parts, err
		}
	}
	runs := from.Files.Between(from.Command.Start, from.Command.End)
	if !f.hasExactTerms() {
		for _, run := range runs {
			parts = append(parts, &runEntries{finder: f, rest: run})
		}
		return parts, nil
	}
	// Single terms are cheap to open, and an intersection needs the SSTables' own iterators in order to skip entries.
	for _, file := range slices.Concat(runs...) {
		if parts, err = f.appendFile(parts, file); err != nil {
			return parts, err
		}
	}
	return parts, nil
}

func (f *entryFinder) appendMemtable(parts []entryIterator, g *Memtable) (_ []entryIterator, err error) {
	entries := g.entries[f.index.Name]
	switch {
	case g.rows.IsEmpty():
		return parts, nil
	case entries == nil:
		return f.appendScan(parts, memtableSource{g.rows, f.cursor.from.Command.Table}, f.cursor.from.Meter), nil
	}
	for i := 0; i < len(f.spans) && err == nil; i++ {
		if s := f.spans[i]; s.Exact() {
			parts, err = f.appendTerm(parts, memtableSource{entries, f.index.Table}, s.From)
		} else {
			parts, err = f.appendMemtableRange(parts, g, entries, s)
		}
	}
	return parts, err
}

// openEntries returns the entries of an SSTable, which stay open until the Cursor is closed. ok is false if it has
// none.
func (f *entryFinder) openEntries(file *sstable.Table) (_ fileSource, ok bool) {
	r := f.cursor
	set := r.set.Entries(file, f.index)
	if set == nil {
		return fileSource{}, false
	}
	r.sets = append(r.sets, set)
	o := sstable.ReadOptions{NonBlocking: r.from.Options.NonBlocking, Pages: r.from.Options.Pages}
	return fileSource{set, o}, true
}

func (f *entryFinder) appendFile(parts []entryIterator, file *sstable.Table) ([]entryIterator, error) {
	more, err := f.sourcesOfFile(file)
	for _, entries := range more {
		parts = append(parts, &fileEntries{entries, file})
	}
	return parts, err
}

// sourcesOfFile is entrySources for one SSTable.
func (f *entryFinder) sourcesOfFile(file *sstable.Table) (parts []entryIterator, err error) {
	entries, ok := f.openEntries(file)
	if !ok {
		return f.appendScan(nil, fileSource{file, f.cursor.from.Options}, f.cursor.from.Meter), nil
	}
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
	memtable *memtable.Memtable
	table    *schema.Table
}

func (s memtableSource) get(k row.Key, f *row.Filter) (row.Partition, error) {
	return s.memtable.Get(s.table, k, *f)
}

func (s memtableSource) scan(start, end row.Bound, f *row.Filter) row.Partitions {
	return s.memtable.Range(s.table, start, end, *f)
}

type fileSource struct {
	file *sstable.Table
	opts sstable.ReadOptions
}

func (s fileSource) get(k row.Key, f *row.Filter) (row.Partition, error) {
	return s.file.Get(k, f, s.opts)
}

func (s fileSource) scan(start, end row.Bound, f *row.Filter) row.Partitions {
	return s.file.Range(start, end, f, s.opts)
}

// filterFor returns the filter that selects the entries of a span from the start of the read.
func (f *entryFinder) filterFor(s Span) *row.Filter {
	c := f.cursor.from.Command
	if bytes.Equal(s.From, deletedTerm) {
		// These entries refer to whole partitions, so they sort before the row at which the read resumes.
		return &row.Filter{Slices: []row.Slice{f.index.From(c.Start, nil)}, Meter: f.cursor.from.Meter}
	}
	if f.filter.Slices == nil {
		f.filter = row.Filter{
			Slices: []row.Slice{f.index.From(c.Start, f.cursor.firstOrder)},
			Meter:  f.cursor.from.Meter,
		}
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
		s.SkipBelow(f.cursor.firstToken())
	}
	return append(parts, &termEntries{index: f.index, rows: p}), nil
}

// appendScan appends the entries that a scan of rows finds. If the read resumes inside a partition, that partition gets
// a scan of its own, which skips the rows of earlier pages.
func (f *entryFinder) appendScan(parts []entryIterator, rows source, meter *row.Meter) []entryIterator {
	c := f.cursor.from.Command
	start, col := c.Start, c.Table.ColumnByID(f.index.column)
	if len(c.After) > 0 && start.HasKey && start.Inclusive && !f.needsDeletions() {
		rest := columnFilter(c.Table, col, row.SlicesAfter(nil, c.Filter.Slices, c.After, false), meter)
		parts = append(parts, &rowScan{finder: f, ps: scanWhole(rows, start, start, c.Table, rest)})
		start.Inclusive = false
	}
	all := columnFilter(c.Table, col, c.Filter.Slices, meter)
	return append(parts, &rowScan{finder: f, ps: scanWhole(rows, start, c.End, c.Table, all)})
}

// readEntry reads the next distinct entry into nextEntry.
func (cursor *Cursor) readEntry() error {
	hadEntry := cursor.hasNext
	for cursor.hasNext = false; ; {
		e, err := cursor.entries.next()
		if e == nil {
			return err
		}
		isDuplicate := hadEntry && e.compare(cursor.nextEntry) == 0
		if isDuplicate || !cursor.from.Command.Start.AfterStart(e.Key, cursor.set.storage.opts.Partitioner) {
			continue
		}
		if !cursor.from.Command.End.BeforeEnd(e.Key, cursor.set.storage.opts.Partitioner) {
			return nil
		}
		cursor.nextEntry.copyFrom(*e)
		cursor.hasNext = true
		return nil
	}
}

// Next returns the key of the next candidate partition and sets filter to the rows that may match. Both are valid
// until the next call. ok is false at the end.
func (cursor *Cursor) Next(filter *row.Filter) (k row.Key, ok bool, err error) {
	for cursor.hasNext {
		if cursor.key != nil &&
			bytes.Equal(cursor.nextEntry.Key.Bytes, cursor.key) { // filterPartition did not need this entry
			if err := cursor.readEntry(); err != nil {
				return k, false, err
			}
			continue
		}
		cursor.key = append(orEmpty(cursor.key)[:0], cursor.nextEntry.Key.Bytes...)
		k = row.Key{Prefix: cursor.nextEntry.Key.Prefix, Bytes: cursor.key}
		*filter = cursor.from.Command.FilterFor(k, nil)
		if err := cursor.filterPartition(k, filter); err != nil {
			return k, false, err
		}
		if len(filter.Slices) > 0 || cursor.index.OfPartitions() {
			return k, true, nil
		}
	}
	return k, false, nil
}

// filterPartition narrows the filter to the rows that the entries of the current partition refer to. It reads no more
// entries than it needs, because the page may end long before the partition does.
func (cursor *Cursor) filterPartition(k row.Key, filter *row.Filter) error {
	c, followed := cursor.from.Command, cursor.from.Followed
	followed.begin(cursor.used)
	if cursor.index.OfPartitions() || len(c.Table.Clustering) == 0 {
		followed.expect(row.Slice{}, &cursor.nextEntry)
		return nil
	}

	within := filter.Slices
	rowsMax := cursor.pointReadRows()
	sizeBytes := 0
	cursor.slices = cursor.slices[:0]
	for cursor.hasNext && bytes.Equal(cursor.nextEntry.Key.Bytes, k.Bytes) {
		order := cursor.nextEntry.Order
		if len(order) == 0 {
			return nil // The entry refers to the whole partition, so no rows can be left out.
		}
		if isBeyond(within, order) {
			break
		}

		if slices.ContainsFunc(within, func(s row.Slice) bool { return s.Contains(order) }) {
			one := row.RowSlice(c.Table, row.Clustering{Order: order})
			if len(cursor.slices) == rowsMax || sizeBytes > pointReadBytesMax {
				cursor.slices = appendSlicesFrom(cursor.slices, within, one.Start)
				break
			}
			cursor.slices = append(cursor.slices, one)
			followed.expect(one, &cursor.nextEntry)
			sizeBytes += len(order)
		}

		if err := cursor.readEntry(); err != nil {
			return err
		}
	}
	filter.Slices = cursor.slices
	return nil
}

// pointReadRows returns how many rows of a partition are read individually.
func (cursor *Cursor) pointReadRows() int {
	// The row after a page shows whether there is another page.
	page := cmp.Or(cursor.from.Command.Limits.Rows, pointReadRowsMax) + 1
	return cmp.Or(cursor.set.storage.opts.PointReadRows, min(max(page, pointReadRowsMin), pointReadRowsMax))
}

// isBeyond reports whether a row sorts after all slices.
func isBeyond(within []row.Slice, order []byte) bool {
	if len(within) == 0 {
		return true
	}
	end := within[len(within)-1].End
	return len(end) > 0 && bytes.Compare(order, end) >= 0
}

// appendSlicesFrom appends the parts of some slices that follow the bound start.
func appendSlicesFrom(dst, within []row.Slice, start []byte) []row.Slice {
	for _, s := range within {
		if len(s.End) > 0 && bytes.Compare(s.End, start) <= 0 {
			continue
		}
		if bytes.Compare(s.Start, start) < 0 {
			s.Start = start
			s.StartValues = nil
			s.StartSize = 0
		}
		dst = append(dst, s)
	}
	return dst
}

// Close releases the entries.
func (cursor *Cursor) Close() (err error) {
	if cursor.entries != nil {
		err = cursor.entries.close()
	}
	for _, set := range cursor.sets {
		if err := set.Unref(); err != nil {
			cursor.set.storage.opts.Log.Warn("cannot close index entries", "file", set.Path(), "error", err)
		}
	}
	return err
}
