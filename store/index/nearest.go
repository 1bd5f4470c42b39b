package index

import (
	"bytes"
	"cmp"
	"errors"
	"math"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
	"helenus/store/sstable"
	"helenus/store/vector"
)

const (
	// A vector search with predicates reads all matching rows if they are at most exhaustiveRowsMax, or at most one in
	// codesPerRowRead of all rows. The latter is how many quantized vectors can be scanned for the cost of reading a
	// row.
	exhaustiveRowsMax = 1000
	codesPerRowRead   = 512
	// batchMax is how many candidates from a memtable are collected before their rows are read.
	batchMax = 2048
)

// nearestSearch finds the rows whose vectors are most similar to a given vector. It gets candidates from the segments
// of the SSTables, and by comparing every vector in the memtables and in SSTables that have no segments yet. It reads
// the row of each candidate, because the vector may have been overwritten, or the row may be deleted or fail the other
// predicates. It ends when no candidate is left that could beat the worst of the rows it has kept.
type nearestSearch struct {
	set        *Set
	from       Source
	read       func(*row.Command) (row.Partitions, error)
	command    *row.Command
	index      *Index
	similarity vector.Similarity
	filter     *rowFilter // nil if no index serves the predicates

	best  []ranked // the best rows so far, the most similar first
	seen  map[string]bool
	order []byte
	live  row.VisibleRows
}

// ranked is a row or a candidate, with the similarity of its vector.
type ranked struct {
	entry Entry
	score float32
}

func byScore(a, b ranked) int { return cmp.Compare(b.score, a.score) }

// OpenNearest opens a Cursor for a vector search. The Cursor returns the rows that Command.Nearest asks for.
// OpenNearest does the whole search and may block. It uses the given callback to read the rows of the candidates and
// verify them. After an error there is nothing to close.
func (cursor *Cursor) OpenNearest(t *Set, from Source, read func(*row.Command) (row.Partitions, error)) (err error) {
	c := from.Command
	n := &nearestSearch{
		set:     t,
		from:    from,
		read:    read,
		command: c,
		index:   t.vectorIndex(c.Nearest.Column),
		seen:    map[string]bool{},
	}
	n.similarity, err = vector.ParseSimilarity(n.index.Vectors.Similarity)
	if err != nil {
		return err
	}
	c.Sources.AddIndex(n.index.Declared.Name)
	if err := n.findNearest(); err != nil {
		return err
	}
	var found []Entry
	for _, b := range n.best {
		found = append(found, b.entry)
	}
	cursor.set = t
	cursor.index = n.index
	cursor.from = from
	cursor.entries = newSortedEntries(found)
	return cursor.readEntry()
}

// vectorIndex returns the vector index of a column. If the index was dropped meanwhile, it returns one without entries,
// so that all rows are scanned.
func (se *Set) vectorIndex(col *schema.Column) *Index {
	for _, x := range se.All() {
		if x.Vectors != nil && x.Vectors.Column == col.ID {
			return x
		}
	}
	return New(se.def.Load(), &schema.Index{Column: col.Name, Custom: true})
}

// findNearest fills n.best.
func (n *nearestSearch) findNearest() (err error) {
	all := *n.command
	all.Nearest, all.Limits = nil, row.Limits{}
	if choices := n.set.For(&all); choices != nil {
		n.filter = &rowFilter{ofPartitions: n.index.OfPartitions()}
		defer func() { err = errors.Join(err, n.filter.cursor.Close()) }()
		if done, err := n.rankFewMatches(choices, &all); done || err != nil {
			return err
		}
	}
	unindexed, err := n.searchSegments()
	for _, g := range n.from.Memtables {
		unindexed = append(unindexed, memtableSource{g.rows, n.command.Table})
	}
	for i := 0; i < len(unindexed) && err == nil; i++ {
		err = n.compareAll(unindexed[i])
	}
	return err
}

// rankFewMatches opens n.filter for the predicates of c. If only a few rows match, it ranks them all and returns true.
func (n *nearestSearch) rankFewMatches(choices Choices, c *row.Command) (done bool, err error) {
	from := n.from
	rows := int64(0)
	for _, f := range from.Files.Tables() {
		rows += f.Meta().Rows
	}
	from.Command = c
	if err := n.filter.open(n.set, choices, from); err != nil {
		return false, err
	}
	few := max(cmp.Or(n.set.storage.opts.ExhaustiveRows, exhaustiveRowsMax), int(rows/codesPerRowRead))
	if err := n.filter.load(few + 1); err != nil || !n.filter.complete() {
		return false, err
	}
	return n.rankRows(c, few) // an entry for a whole partition can stand for any number of rows
}

// searchSegments ranks the candidates from all SSTables that have segments, and returns the other SSTables.
func (n *nearestSearch) searchSegments() (unindexed []source, err error) {
	search := vector.NewSearch(n.similarity, n.index.Vectors.Dimension, n.command.Nearest.To)
	if search == nil {
		return nil, nil
	}
	if !n.command.Start.Open {
		search.TagMin = tagOf(Entry{Key: n.command.Start.Key})
	}
	if !n.command.End.Open {
		search.TagMax = tagOf(Entry{Key: n.command.End.Key}) | (1<<tagRowBits - 1)
	}

	reader := &segmentReader{filter: &row.Filter{Slices: row.AllRows(), Meter: n.from.Meter}}
	defer func() { err = errors.Join(err, reader.close()) }()
	for _, f := range slices.Concat(n.from.Files.Between(n.command.Start, n.command.End)...) {
		if set := n.set.Entries(f, n.index); set == nil {
			unindexed = append(unindexed, fileSource{f, sstable.ReadOptions{Table: n.command.Table}})
		} else if err := reader.addAll(search, set); err != nil {
			return nil, err
		}
	}

	for {
		if search.Accept == nil && n.filter != nil && n.filter.complete() {
			search.Accept = n.filter.accepts
		}
		candidate, ok, err := search.Next(n.floor())
		if !ok {
			return unindexed, err
		}

		block, err := reader.segments[candidate.Segment].row(candidate.Block)
		if err != nil {
			return nil, err
		}
		e, _ := n.index.Read(block)
		if err := n.rankCandidate(e); err != nil {
			return nil, err
		}
	}
}

// compareAll ranks the vectors of a memtable, or of an SSTable without segments.
func (n *nearestSearch) compareAll(from source) (err error) {
	filter := columnFilter(n.command.Table, n.command.Nearest.Column, row.AllRows(), n.from.Meter)
	ps := scanWhole(from, n.command.Start, n.command.End, n.command.Table, filter)
	defer func() { err = errors.Join(err, ps.Close()) }()
	rows := vectorRows{ps: ps, table: n.command.Table, column: n.command.Nearest.Column}
	var batch []ranked
	var arena row.Arena
	for !rows.ended {
		value, err := rows.next()
		if err != nil {
			return err
		}
		if score, ok := n.similarity.Score(value, n.command.Nearest.To); ok && score > n.floor() {
			batch = append(batch, ranked{rows.entry.cloneIn(&arena), score})
		}
		if len(batch) < batchMax && !rows.ended {
			continue
		}
		slices.SortFunc(batch, byScore)
		for i := 0; i < len(batch) && batch[i].score > n.floor(); i++ {
			if err := n.rankCandidate(batch[i].entry); err != nil {
				return err
			}
		}
		batch = batch[:0]
	}
	return nil
}

// floor returns the score that a row must exceed to be among the best.
func (n *nearestSearch) floor() float32 {
	if len(n.best) < n.command.Nearest.Rows {
		return float32(math.Inf(-1))
	}
	return n.best[len(n.best)-1].score
}

// rankCandidate ranks a candidate's row, unless it is known not to match.
func (n *nearestSearch) rankCandidate(e Entry) error {
	by := n.set.storage.opts.Partitioner
	kept := len(n.seen)
	inRange := n.command.Start.AfterStart(e.Key, by) && n.command.End.BeforeEnd(e.Key, by)
	filtered := n.filter != nil && n.filter.complete()
	if !inRange || (filtered && !n.filter.accepts(tagOf(e))) {
		return nil
	}
	if err := n.rankRow(e); err != nil || n.filter == nil || len(n.seen) > kept {
		return err
	}
	return n.filter.loadAfterRejection()
}

// rankRow reads one candidate row and keeps it if it is among the best.
func (n *nearestSearch) rankRow(e Entry) error {
	one := *n.command
	one.Nearest = nil
	one.Limits = row.Limits{}
	one.After = nil
	one.AfterValues = nil
	one.Keys = []row.Key{e.Key}
	one.Start = row.Bound{}
	one.End = row.Bound{}
	if len(e.Order) > 0 {
		if !slices.ContainsFunc(n.command.FilterFor(e.Key, nil).Slices,
			func(s row.Slice) bool { return s.Contains(e.Order) }) {
			return nil
		}
		one.Filter.Slices = []row.Slice{row.RowSlice(n.command.Table, row.Clustering{Order: e.Order})}
	}
	_, err := n.rankRows(&one, 0)
	return err
}

// rankRows runs the read c and adds the most similar of its rows to n.best. If rowsMax is not 0 and the read has more
// rows than that, rankRows stops early and returns whole = false.
func (n *nearestSearch) rankRows(c *row.Command, rowsMax int) (whole bool, err error) {
	ps, err := n.read(c)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, ps.Close()) }()
	n.live.Reset(ps, c, false, nil)
	for rows := 0; ; {
		p, err := n.live.Next()
		if p == nil || err != nil {
			return err == nil, err
		}
		for {
			u, err := p.Next()
			if err != nil {
				return false, err
			}
			if u == nil {
				break
			}
			rows++
			if rowsMax > 0 && rows > rowsMax {
				return false, nil
			}
			n.considerRow(p, u.Row)
		}
	}
}

// considerRow keeps a row if it is among the best.
func (n *nearestSearch) considerRow(p row.Partition, r *row.Row) {
	c := n.command
	likeness, ok := n.similarity.Score(VectorOf(c.Table, c.Nearest.Column, p, r, c.Now), c.Nearest.To)
	if !ok || likeness <= n.floor() {
		return
	}
	n.order = append(n.order[:0], p.Key().Bytes...)
	n.order = append(n.order, 0)
	n.order = append(n.order, r.Clustering.Order...)
	if n.seen[string(n.order)] {
		return
	}
	n.seen[string(n.order)] = true
	k := row.Key{Prefix: p.Key().Prefix, Bytes: bytes.Clone(p.Key().Bytes)}
	fresh := ranked{Entry{Key: k, Order: bytes.Clone(r.Clustering.Order)}, likeness}
	at, _ := slices.BinarySearchFunc(n.best, fresh, byScore)
	n.best = slices.Insert(n.best, at, fresh)
	if len(n.best) > n.command.Nearest.Rows {
		n.best = n.best[:n.command.Nearest.Rows]
	}
}

// VectorOf returns a row's vector in column col, which may be a key, static or regular column. r may be nil for
// partition key and static columns.
func VectorOf(t *schema.Table, col *schema.Column, p row.Partition, r *row.Row, now int64) []byte {
	switch col.Kind {
	case schema.PartitionKey:
		if parts := types.SplitKey(nil, p.Key().Bytes, len(t.PartitionKey)); col.Position < len(parts) {
			return parts[col.Position]
		}
		return nil
	case schema.Clustering:
		values := row.ReadValues(t.ClusteringTypes(), len(t.Clustering), r.Clustering.Values)
		for range col.Position {
			values.Next()
		}
		v, _ := values.Next()
		return v
	case schema.Static:
		r = p.StaticRow()
	}
	if r == nil {
		return nil
	}
	for i := range r.Cells {
		if c := &r.Cells[i]; int(c.Column) == col.Position && c.IsLive(now) {
			return c.Value
		}
	}
	return nil
}

// vectorRows iterates over the rows that have a vector.
type vectorRows struct {
	ps        row.Partitions
	table     *schema.Table
	column    *schema.Column
	partition row.Partition
	entry     Entry // the last row returned
	ended     bool
}

// next returns the vector of the next row, or nil at the end.
func (r *vectorRows) next() ([]byte, error) {
	for !r.ended {
		if r.partition == nil {
			p, err := r.ps.Next()
			if p == nil || err != nil {
				r.ended = true
				return nil, err
			}
			r.entry = Entry{Key: p.Key()}
			if r.column.Kind == schema.Static || r.column.Kind == schema.PartitionKey {
				if v := VectorOf(r.table, r.column, p, nil, 0); v != nil {
					return v, nil
				}
				continue
			}
			r.partition = p
		}

		u, err := r.partition.Next()
		switch {
		case err != nil:
			return nil, err
		case u == nil:
			r.partition = nil
		case u.Row != nil:
			if v := VectorOf(r.table, r.column, r.partition, u.Row, 0); v != nil {
				r.entry.Order = u.Row.Clustering.Order
				return v, nil
			}
		}
	}
	return nil, nil
}
