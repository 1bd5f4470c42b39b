package index

import (
	"bytes"
	"errors"
	"math"
	"slices"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/store/memtable"
	"helenus/store/row"
	"helenus/store/sstable"
)

const (
	// pointReadRowsMax is how many candidate rows of one partition are read individually, each with a slice of its own.
	// If there are more candidates, the rest of the partition is scanned.
	pointReadRowsMax = 256
	// BufferedEntriesMax limits how many entries of a term range are held in memory. A single term's entries are
	// already in token order, but entries from several terms must be buffered and sorted.
	BufferedEntriesMax = 20_000
)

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
			// When several replicas are read and the command has no lead predicate (see row.Command.LeadColumn), the
			// coordinator merges the responses without a second read. Each replica must therefore return the static row
			// of every matching partition in its first response. An index on a clustering column cannot provide that:
			// it has no entry for a partition in which this replica has only a static row.
			if !x.Serves(p) || x.OfClustering() && c.MultiReplica && c.LeadColumn() == nil && len(c.Table.Statics) > 0 {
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
	Files     []*sstable.Table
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

	entries   row.Partition // in token order
	nextEntry Entry         // owns its memory
	hasNext   bool          // nextEntry is valid
	key       []byte        // key of the current partition
	slices    []row.Slice   // the rows of the current partition that may match
}

// Open positions an unused Cursor before the first candidate. x must be the result of t.For. The Cursor must be
// closed even if Open fails.
func (r *Cursor) Open(t *Set, x *Index, from Source) (err error) {
	assert.That(r.t == nil, "index: Cursor is opened twice")
	r.t, r.x, r.from = t, x, from
	if r.entries, err = r.findEntries(); err != nil || r.entries == nil {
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
	r     *Cursor
	x     *Index
	spans []Span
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
	return f.x.OfClustering() && f.r.from.Command.MultiReplica && f.r.from.Command.LeadColumn() == nil
}

// findEntries returns the entries in the order of tokens, or nil if there are none.
func (f *entryFinder) findEntries() (row.Partition, error) {
	parts, err := f.entrySources()
	if err != nil {
		for _, p := range parts {
			err = errors.Join(err, p.Close())
		}
		return nil, err
	}
	if len(parts) == 0 {
		return nil, nil
	}
	return row.Merge(false, parts...), nil
}

// entrySources opens the matching entries in each memtable and SSTable, and returns iterators that are each in token
// order. A memtable or SSTable that has no entries for the index is represented by a scan of its rows. The caller must
// close the iterators, even after an error.
func (f *entryFinder) entrySources() (parts []row.Partition, err error) {
	r := f.r
	filter := row.Filter{Slices: []row.Slice{f.x.From(r.from.Command.Start, r.from.Command.After)}, Meter: r.from.Meter}
	var collected sortedEntries
	for _, g := range r.from.Memtables {
		m := g.entries[f.x.Name]
		if m == nil {
			if !g.rows.IsEmpty() {
				parts = append(parts, f.scanRows(g.rows.Range(r.from.Command.Table, r.from.Command.Start,
					r.from.Command.End, *r.allRows())))
			}
			continue
		}
		if parts, err = f.appendEntries(parts, &collected, entriesInMemory{m, f.x.Table}, filter); err != nil {
			return parts, err
		}
	}
	for _, file := range r.from.Files {
		set := r.t.Entries(file, f.x)
		if set == nil {
			all := r.allRows()
			parts = append(parts, f.scanRows(file.Range(r.from.Command.Start, r.from.Command.End, all, r.from.Options)))
			continue
		}
		r.sets = append(r.sets, set)
		if parts, err = f.appendEntries(parts, &collected,
			entriesOnDisk{set, sstable.ReadOptions{
				NonBlocking: r.from.Options.NonBlocking,
				Pages:       r.from.Options.Pages,
			}}, filter); err != nil {
			return parts, err
		}
	}
	if len(collected.from) > 0 {
		collected.x, collected.spans, collected.filter = f.x, f.spans, filter
		if err := collected.collect(); err != nil {
			return parts, err
		}
		parts = append(parts, &collected)
	}
	return parts, nil
}

// entrySource is a memtable or an SSTable that contains index entries.
type entrySource interface {
	get(k row.Key, f *row.Filter) (row.Partition, error)
	scan(start, end row.Bound, f *row.Filter) row.Partitions
}

type entriesInMemory struct {
	m *memtable.Memtable
	t *schema.Table
}

func (s entriesInMemory) get(k row.Key, f *row.Filter) (row.Partition, error) {
	return s.m.Get(s.t, k, *f)
}

func (s entriesInMemory) scan(start, end row.Bound, f *row.Filter) row.Partitions {
	return s.m.Range(s.t, start, end, *f)
}

type entriesOnDisk struct {
	set *sstable.Table
	o   sstable.ReadOptions
}

func (s entriesOnDisk) get(k row.Key, f *row.Filter) (row.Partition, error) {
	return s.set.Get(k, f, s.o)
}

func (s entriesOnDisk) scan(start, end row.Bound, f *row.Filter) row.Partitions {
	return s.set.Range(start, end, f, s.o)
}

// appendEntries opens the matching entries of one memtable or SSTable. The entries of a single term are already in
// token order, so an iterator over them is appended to parts. The entries of a range of terms are not, so in that case
// the source is added to the argument named all, which later sorts the entries of these sources together.
func (f *entryFinder) appendEntries(
	parts []row.Partition, all *sortedEntries, from entrySource, filter row.Filter,
) ([]row.Partition, error) {
	for i := range f.spans {
		if !f.spans[i].Exact() {
			all.from = append(all.from, from)
			return parts, nil
		}
		p, err := from.get(Key(f.spans[i].From), &filter)
		if err != nil {
			return parts, err
		}
		if s, ok := p.(sstable.Skipper); ok {
			// Skip the entries before the start of the read. The filter would drop them too, but more slowly.
			s.SkipBelow(f.r.firstToken(), math.MaxInt)
		}
		if p != nil {
			parts = append(parts, p)
		}
	}
	return parts, nil
}

func (f *entryFinder) scanRows(ps row.Partitions) row.Partition {
	return &rowScan{f: f, ps: ps}
}

// readEntry reads the next entry into nextEntry.
func (r *Cursor) readEntry() error {
	r.hasNext = false
	for {
		u, err := r.entries.Next()
		if u == nil || err != nil {
			return err
		}
		if u.Row == nil {
			continue
		}
		e, ok := r.x.Read(u.Row)
		if !ok || !r.from.Command.Start.AfterStart(e.Key, r.t.storage.opts.Partitioner) {
			continue
		}
		if !r.from.Command.End.BeforeEnd(e.Key, r.t.storage.opts.Partitioner) {
			return nil
		}
		r.nextEntry.Key = row.Key{Prefix: e.Key.Prefix, Bytes: append(r.nextEntry.Key.Bytes[:0], e.Key.Bytes...)}
		r.nextEntry.Order, r.hasNext = append(r.nextEntry.Order[:0], e.Order...), true
		return nil
	}
}

// Next returns the key of the next candidate partition and sets filter to the rows that may match. Both are valid
// until the next call. ok is false at the end.
func (r *Cursor) Next(filter *row.Filter) (k row.Key, ok bool, err error) {
	for r.hasNext {
		r.key = append(r.key[:0], r.nextEntry.Key.Bytes...)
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

// filterPartition consumes all entries of the current partition and narrows the filter to their rows.
func (r *Cursor) filterPartition(k row.Key, filter *row.Filter) error {
	byName := !r.x.OfPartitions() && len(r.from.Command.Table.Clustering) > 0
	within := filter.Slices
	r.slices = r.slices[:0]
	for r.hasNext && bytes.Equal(r.nextEntry.Key.Bytes, k.Bytes) {
		order := r.nextEntry.Order
		// An entry without a clustering refers to the whole partition, so no rows can be left out.
		byName = byName && len(order) > 0
		if byName && len(r.slices) < pointReadRowsMax &&
			slices.ContainsFunc(within, func(s row.Slice) bool { return s.Contains(order) }) {
			r.slices = append(r.slices, row.RowSlice(r.from.Command.Table, row.Clustering{Order: order}))
		}
		if err := r.readEntry(); err != nil {
			return err
		}
	}
	if byName {
		filter.Slices = r.slices
	}
	if byName && len(r.slices) == pointReadRowsMax {
		last := r.slices[pointReadRowsMax-1]
		filter.Slices = slices.Clip(r.slices[:pointReadRowsMax-1])
		for _, s := range within {
			if len(s.End) > 0 && bytes.Compare(s.End, last.Start) <= 0 {
				continue
			}
			if bytes.Compare(s.Start, last.Start) < 0 {
				s.Start, s.StartValues, s.StartSize = last.Start, nil, 0
			}
			filter.Slices = append(filter.Slices, s)
		}
	}
	return nil
}

// Close releases the entries.
func (r *Cursor) Close() (err error) {
	if r.entries != nil {
		err = r.entries.Close()
	}
	for _, set := range r.sets {
		if err := set.Unref(); err != nil {
			r.t.storage.opts.Log.Warn("cannot close index entries", "file", set.Path(), "error", err)
		}
	}
	return err
}
