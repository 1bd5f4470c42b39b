package index

import (
	"cmp"
	"errors"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/store/row"
	"helenus/store/sstable"
)

// This file chooses the indexes that a read uses. The choice affects only its cost: every index has an entry for each
// matching row, and the caller tests the rows against all predicates.

const (
	// indexesPerReadMax is how many indexes one read uses.
	indexesPerReadMax = 3
	// sampleWork is how many entries, or rows, of a memtable are visited to estimate its matches.
	sampleWork = 128

	// The cost model. Its unit is reading one entry of a single term.
	rowReadCost    = 16 // reading a row by its key
	rowScanCost    = 2  // visiting a row in a scan
	rangeEntryCost = 4  // finding an entry of a range of terms, in token order
	skipsPerEntry  = 16 // how many entries of other partitions an SSTable can skip for that unit
)

// Choices are the predicates of a command that indexes serve, in the command's order. They stay valid if the indexes
// change.
type Choices []choice

type choice struct {
	index     *Index
	predicate int // its position in the command
}

// For returns the ways in which indexes can find the rows of a command, or nil if there are none.
func (se *Set) For(c *row.Command) (all Choices) {
	for i := range c.Predicates {
		if x := se.indexFor(c, i); x != nil {
			all = append(all, choice{x, i})
		}
	}
	return all
}

// indexFor returns an index that can find the rows that match the i-th predicate, or nil. Only predicates that the
// replicas evaluate are considered (see row.Command.TestsOnReplica), so that all replicas look for the same rows.
func (se *Set) indexFor(c *row.Command, i int) *Index {
	// Unless the coordinator reads rows again, it needs all deletions of a partition that it has asked for by key.
	needsAllRows := c.Keys != nil && c.MultiReplica && !c.RereadsRows()
	if c.Filter.Reversed || needsAllRows || !c.TestsOnReplica(i) {
		return nil
	}
	for _, x := range se.All() {
		// Unless the coordinator reads rows again, each replica must return the static row of every matching
		// partition in its first response. An index on a clustering column cannot provide that: it has no entry for
		// a partition in which this replica has only a static row.
		missesStatics := x.OfClustering() && c.MultiReplica && len(c.Table.Statics) > 0 && !c.RereadsRows()
		narrows := c.Keys == nil || (!x.OfPartitions() && len(c.Table.Clustering) > 0)
		if x.Serves(&c.Predicates[i]) && narrows && !missesStatics {
			return x
		}
	}
	return nil
}

// finders returns a finder for each choice, except that the two bounds of a range share one.
func (cursor *Cursor) finders(choices Choices) (all []*entryFinder) {
	for _, c := range choices {
		spans := c.index.Spans(cursor.from.Command.Predicates, c.predicate)
		isSame := func(f *entryFinder) bool {
			return f.index == c.index && slices.EqualFunc(f.spans, spans, Span.equal)
		}
		if !slices.ContainsFunc(all, isSame) {
			all = append(all, &entryFinder{cursor: cursor, choice: c, spans: spans})
		}
	}
	for _, f := range all {
		if f.needsDeletions() {
			f.spans = append(f.spans, Deleted())
		}
	}
	return all
}

// Leading returns the position of the predicate on a regular or static column for which an index finds the fewest rows
// in all of from's data. Without such a predicate it returns 0. Tokens are hashes, so the result is also a good choice
// for the data of other nodes; see row.Command.LeadColumn.
func (se *Set) Leading(from Source) (predicate int, err error) {
	// The keys only limit the choices. If a static column led a read by key, the replicas would return all its rows.
	whole := row.Command{Table: from.Command.Table, Keys: from.Command.Keys, Predicates: from.Command.Predicates,
		Start: row.Bound{Open: true}, End: row.Bound{Open: true}, Filter: row.Filter{Slices: row.AllRows()}}
	from.Command = &whole
	choices := slices.DeleteFunc(se.For(&whole), func(c choice) bool {
		return c.index.kind != schema.Regular && c.index.kind != schema.Static
	})
	if len(choices) == 0 {
		return 0, nil
	}
	r := Cursor{set: se, from: from}
	defer func() { err = errors.Join(err, r.Close()) }()
	used, err := chooseIndexes(r.finders(choices))
	if err != nil {
		return 0, err
	}
	return used[0].predicate, nil
}

// chooseIndexes returns the finder with the fewest matches, followed by the finders that are worth intersecting with
// it. A finder with far more matches is left out, because reading and testing the rows is cheaper than going through
// its entries.
func chooseIndexes(all []*entryFinder) ([]*entryFinder, error) {
	if len(all) == 1 {
		return all, nil
	}
	for _, f := range all {
		if err := f.estimate(); err != nil {
			return nil, err
		}
	}
	slices.SortStableFunc(all, func(a, b *entryFinder) int { return cmp.Compare(a.cost.rows, b.cost.rows) })
	lead := all[0]
	used := []*entryFinder{lead}
	for _, f := range all[1:] {
		// An entry for a whole partition equals no entry for a row.
		canIntersect := !lead.index.OfPartitions() && !f.index.OfPartitions() && !f.needsDeletions()
		if canIntersect && len(used) < indexesPerReadMax && f.cost.work < lead.cost.rows*rowReadCost {
			used = append(used, f)
		}
	}
	return used, nil
}

// cost is the estimate for an entryFinder.
type cost struct {
	rows float64 // that its entries refer to
	work float64 // of going through all of the entries in an intersection; see rowReadCost
}

func (c *cost) add(more cost, factor float64) {
	c.rows += more.rows * factor
	c.work += more.work * factor
}

// scanCost returns the cost of data without entries, of which any row may match.
func scanCost(rows float64) cost { return cost{rows: rows, work: rows * rowScanCost} }

// estimate sets f.cost. Of the SSTables that do not overlap, the first stands for all, so that the estimate does not
// cost more than the first page of the read.
func (f *entryFinder) estimate() error {
	from := &f.cursor.from
	for _, g := range from.Memtables {
		c, err := f.estimateMemtable(g)
		if err != nil {
			return err
		}
		f.cost.add(c, 1)
	}
	for _, run := range from.Files.Between(from.Command.Start, from.Command.End) {
		if len(run) == 0 {
			continue
		}
		c, err := f.estimateFile(run[0])
		if err != nil {
			return err
		}
		rows := 0.0
		for _, file := range run {
			rows += rowsOf(file)
		}
		f.cost.add(c, rows/rowsOf(run[0]))
	}
	return nil
}

// rowsOf returns the rows of an SSTable, but at least one for each partition.
func rowsOf(file *sstable.Table) float64 { return float64(max(file.Meta().Rows, file.Keys(), 1)) }

// estimateFile counts the matching entries of an SSTable, with two lookups for each span.
func (f *entryFinder) estimateFile(file *sstable.Table) (cost, error) {
	set, ok := f.openEntries(file)
	if !ok {
		return scanCost(rowsOf(file)), nil
	}
	var entries float64
	for _, s := range f.spans {
		from, upTo, err := f.ranksOf(set, s)
		if err != nil {
			return cost{}, err
		}
		entries += float64(max(upTo-from, 0))
	}
	rowsPerPartition := rowsOf(file) / float64(max(file.Keys(), 1))
	c := f.costOf(entries, rowsPerPartition)
	if f.hasExactTerms() {
		// Entries are skipped by their token, so all entries of a partition that has a match must still be read.
		c.work /= max(skipsPerEntry/rowsPerPartition, 1)
	}
	return c, nil
}

// estimateMemtable counts the matching entries of a memtable. If they are many, it extrapolates from its first rows.
func (f *entryFinder) estimateMemtable(g *Memtable) (cost, error) {
	if g.rows.IsEmpty() {
		return cost{}, nil
	}

	stats := g.rows.Stats()
	rows := float64(max(stats.Rows, int64(stats.Partitions)))
	rowsPerPartition := rows / float64(stats.Partitions)
	terms := g.entries[f.index.Name]
	if terms == nil {
		return scanCost(rows), nil
	}

	entries, complete := 0.0, true
	for i := 0; i < len(f.spans) && complete; i++ {
		var err error
		complete, err = f.visitEntries(memtableSource{terms, f.index.Table}, f.spans[i], sampleWork-int(entries),
			func(Entry) { entries++ })
		if err != nil {
			return cost{}, err
		}
	}
	c := f.costOf(entries, rowsPerPartition)
	if complete {
		return c, nil
	}

	matches, _ := f.sampleRows(memtableSource{g.rows, f.cursor.from.Command.Table}, sampleWork)
	c.rows = max(c.rows, rows*float64(matches)/sampleWork)
	c.work = c.rows
	if !f.hasExactTerms() {
		c.work = rows * rowScanCost // see appendMemtableRange
	}
	return c, nil
}

func (f *entryFinder) costOf(entries, rowsPerPartition float64) cost {
	c := cost{rows: entries, work: entries}
	if f.index.OfPartitions() {
		c.rows *= rowsPerPartition
	}
	if !f.hasExactTerms() {
		c.work *= rangeEntryCost
	}
	return c
}
