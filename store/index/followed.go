package index

import (
	"bytes"
	"slices"

	"helenus/store/row"
	"helenus/store/sstable"
)

// Followed counts the entries that one read has followed to their rows. An entry is obsolete if the merged row would
// not produce it, whatever the read's other predicates say. Entries whose rows the read never reaches do not count.
type Followed struct {
	Current, Obsolete int64
	// ObsoleteByFile divides the obsolete entries of SSTables by the SSTable of rows that they belong to.
	ObsoleteByFile map[*sstable.Table]int64
	// ObsoleteInMemtable counts the obsolete entries whose partition is in the active memtable. Only after a flush can
	// they be removed, also from an SSTable.
	ObsoleteInMemtable int64

	row.Partition // the current one; see Watch
	inMemtable    bool
	finders       []*entryFinder // of the indexes that the read uses
	candidates    []candidate    // the entries of the current partition, in the order of their rows
	judged        int            // how many of the candidates have been counted
	term          []byte
}

// candidate is an entry whose row is about to be read.
type candidate struct {
	rows row.Slice
	file *sstable.Table // see Entry
}

// begin starts a partition, whose entries were found by some finders. f may be nil.
func (f *Followed) begin(finders []*entryFinder) {
	if f != nil {
		f.finders = finders
		f.candidates = f.candidates[:0]
		f.judged = 0
	}
}

// expect adds an entry of the current partition. f may be nil.
func (f *Followed) expect(rows row.Slice, e *Entry) {
	if f != nil {
		f.candidates = append(f.candidates, candidate{rows, e.file})
	}
}

// Watch returns a partition that counts the entries as the caller reads their rows. p is the merged partition for the
// filter of the last call of Cursor.Next or Set.Narrow, or nil if there is none. inMemtable reports whether the active
// memtable has a part of it. The result is valid until the next call.
func (f *Followed) Watch(p row.Partition, inMemtable bool) row.Partition {
	f.Partition = p
	f.inMemtable = inMemtable
	switch {
	case f.judged == len(f.candidates):
		return p
	case p == nil:
		f.judgeRest(false)
		return nil
	case f.finders[0].index.OfPartitions():
		f.judgeRest(f.finders[0].index.OfKeys() || f.isFound(p.StaticRow()))
		return p
	}
	return f
}

// Next implements row.Partition.
func (f *Followed) Next() (*row.Unfiltered, error) {
	u, err := f.Partition.Next()
	switch {
	case err != nil:
	case u == nil:
		f.judgeRest(false)
	case u.Row != nil:
		f.judgeUpTo(u.Row)
	}
	return u, err
}

// judgeUpTo counts the entry of a row, and the earlier ones, whose rows are gone.
func (f *Followed) judgeUpTo(r *row.Row) {
	for f.judged < len(f.candidates) {
		rows := &f.candidates[f.judged].rows
		switch {
		case rows.Contains(r.Clustering.Order):
			f.judgeNext(f.isFound(r))
			return
		case bytes.Compare(r.Clustering.Order, rows.Start) < 0:
			return
		}
		f.judgeNext(false)
	}
}

func (f *Followed) judgeRest(isCurrent bool) {
	for f.judged < len(f.candidates) {
		f.judgeNext(isCurrent)
	}
}

func (f *Followed) judgeNext(isCurrent bool) {
	file := f.candidates[f.judged].file
	f.judged++
	if isCurrent {
		f.Current++
		return
	}

	f.Obsolete++
	if f.inMemtable {
		f.ObsoleteInMemtable++
	}
	if file != nil {
		if f.ObsoleteByFile == nil {
			f.ObsoleteByFile = map[*sstable.Table]int64{}
		}
		f.ObsoleteByFile[file]++
	}
}

// isFound reports whether all indexes of the read would find a row, which may be nil. A row in pieces counts as found,
// because its cells can be read only once.
func (f *Followed) isFound(r *row.Row) bool {
	if r != nil && r.Pieces != nil {
		return true
	}
	return !slices.ContainsFunc(f.finders, func(finder *entryFinder) bool { return !finder.matches(r, &f.term) })
}

// AddWaste records that a read has followed obsolete entries of an open SSTable of rows, and returns their total so
// far.
func (se *Set) AddWaste(file *sstable.Table, entries int64) int64 {
	se.mu.Lock()
	defer se.mu.Unlock()
	se.wasted[file] += entries
	return se.wasted[file]
}

// Wasteful returns the SSTables for which the total of AddWaste has reached their cost.
func (se *Set) Wasteful(cost func(*sstable.Table) int64) map[sstable.Descriptor]bool {
	se.mu.Lock()
	defer se.mu.Unlock()

	wasteful := map[sstable.Descriptor]bool{}
	for file, entries := range se.wasted {
		if entries >= cost(file) {
			wasteful[file.Descriptor()] = true
		}
	}
	return wasteful
}
