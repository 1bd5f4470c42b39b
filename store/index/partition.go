package index

import (
	"cmp"
	"errors"
	"slices"

	"helenus/store/row"
	"helenus/store/sstable"
)

// scannedRowsMax is how many rows a read by key scans instead of consulting an index.
const scannedRowsMax = 128

// Narrow reduces the slices of filter, with which a command reads the partition k, to the rows that may match its
// predicates. No slices are left if no row can match. choices must be the result of se.For, and not nil. To the index,
// the partition is a token range with one key.
func (se *Set) Narrow(choices Choices, from Source, k row.Key, filter *row.Filter) (err error) {
	from.Followed.begin(nil)

	// Entries are read in one pass, which would include all those between two slices.
	if len(filter.Slices) != 1 {
		return nil
	}
	hash := sstable.HashKey(k.Bytes)
	from.Options.Hash = &hash
	files := slices.DeleteFunc(from.Files.At(nil, k), func(file *sstable.Table) bool {
		return file.ExtentFor(filter).Misses(filter.Slices) || !file.MayHave(hash)
	})
	// Finding candidates without entries would scan far ahead of the page, and past the limit on scanned rows.
	choices = slices.DeleteFunc(slices.Clone(choices), func(c choice) bool { return !se.hasEntries(files, c.index) })
	if len(choices) == 0 {
		return nil
	}
	if few, err := se.hasFewRows(from, files, k, filter.Slices); few || err != nil {
		return err
	}
	one := *from.Command
	one.Keys = nil
	one.Start = row.KeyBound(k, true)
	one.End = one.Start
	// The slices already begin after the previous page.
	one.Filter.Slices = filter.Slices
	one.After = nil
	one.AfterValues = nil
	from.Command = &one
	from.Files = sstable.NewRuns(files)

	r := Cursor{set: se, from: from, firstOrder: filter.Slices[0].Start}
	defer func() { err = errors.Join(err, r.Close()) }()
	if err := r.start(choices); err != nil {
		return err
	}
	if !r.hasNext {
		filter.Slices = nil
		return nil
	}
	return r.filterPartition(k, filter)
}

// hasFewRows reports whether some slices of a partition are cheaper to scan than to look up in an index.
func (se *Set) hasFewRows(from Source, files []*sstable.Table, k row.Key, within []row.Slice) (bool, error) {
	var sources []source
	for _, g := range from.Memtables {
		sources = append(sources, memtableSource{g.rows, from.Command.Table})
	}
	for _, file := range files {
		sources = append(sources, fileSource{file, from.Options})
	}
	filter := columnFilter(from.Command.Table, nil, within, from.Meter)
	left := cmp.Or(se.storage.opts.PointReadRows, scannedRowsMax)
	for _, s := range sources {
		p, err := s.get(k, filter)
		if err != nil {
			return false, err
		}
		if p == nil {
			continue
		}
		rows, err := countRows(p, left+1)
		if err := errors.Join(err, p.Close()); err != nil || rows > left {
			return false, err
		}
		left -= rows
	}
	return true, nil
}

// countRows counts the rows and markers of a partition, up to a limit. A large row reaches the limit on its own.
func countRows(p row.Partition, limit int) (rows int, _ error) {
	for ; rows < limit; rows++ {
		u, err := p.Next()
		if u == nil {
			return rows, err
		}
		if u.Row != nil && u.Row.Pieces != nil {
			break
		}
	}
	return limit, nil
}
