package index

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/graph"
	"helenus/store/row"
	"helenus/store/sstable"
)

const (
	// exhaustiveRowsMax applies to a vector search that has a further predicate with an index of its own. If at most
	// this many rows match that predicate, the search compares all of their vectors. If more rows match, it uses the
	// graphs instead.
	exhaustiveRowsMax = 1000
	// candidatesMax limits the candidates taken from each graph. If they are not enough, all rows are ranked
	// exhaustively.
	candidatesMax = 1 << 14
)

// nearestSearch finds the rows whose vectors are most similar to a given vector. It first collects candidates, by
// searching the graphs of the SSTables and by comparing every vector in the memtables and in SSTables that have no
// graph yet. It then reads the row of each candidate, because the vector may have been overwritten, or the row may be
// deleted or fail the other predicates.
type nearestSearch struct {
	t          *Set
	from       Source
	read       func(*row.Command) (row.Partitions, error)
	c          *row.Command
	x          *Index
	similarity graph.Similarity

	best  []ranked // the best rows so far, the most similar first
	seen  map[string]bool
	order []byte
	live  row.View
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
func (r *Cursor) OpenNearest(t *Set, from Source, read func(*row.Command) (row.Partitions, error)) (err error) {
	c := from.Command
	n := &nearestSearch{t: t, from: from, read: read, c: c, x: t.vectorIndex(c.Nearest.Column), seen: map[string]bool{}}
	if n.similarity, err = graph.ParseSimilarity(n.x.Vectors.Similarity); err != nil {
		return err
	}
	if err := n.findNearest(); err != nil {
		return err
	}
	var found []Entry
	for _, b := range n.best {
		found = append(found, b.entry)
	}
	r.t, r.x, r.from, r.entries = t, n.x, from, newSortedEntries(n.x, found)
	return r.readEntry()
}

// vectorIndex returns the vector index of a column. If the index was dropped meanwhile, it returns one without entries,
// so that all rows are scanned.
func (t *Set) vectorIndex(col *schema.Column) *Index {
	for _, x := range t.All() {
		if x.Vectors != nil && x.Vectors.Column == col.ID {
			return x
		}
	}
	return New(t.def.Load(), &schema.Index{Column: col.Name, Custom: true})
}

// findNearest fills n.best. It keeps fetching candidates until no remaining candidate could beat the worst row in
// n.best.
func (n *nearestSearch) findNearest() error {
	all := *n.c
	all.Nearest, all.Limits = nil, row.Limits{}
	if n.t.For(&all) != nil {
		if whole, err := n.rankRows(&all, exhaustiveRowsMax); whole || err != nil {
			return err
		}
	}
	wanted := n.c.Nearest.Rows + n.c.Nearest.Rows/2 + 16
	for ; wanted <= max(candidatesMax, 4*n.c.Nearest.Rows); wanted *= 4 {
		n.best = n.best[:0]
		clear(n.seen)
		from := &candidates{n: n, wanted: wanted}
		if err := from.collect(); err != nil {
			return err
		}
		for _, candidate := range from.found {
			if n.full() && candidate.score < n.best[len(n.best)-1].score {
				break
			}
			if err := n.rankRow(candidate.entry); err != nil {
				return err
			}
		}
		if !from.more || n.full() && n.best[len(n.best)-1].score >= from.least {
			return nil
		}
	}
	n.best = n.best[:0]
	clear(n.seen)
	_, err := n.rankRows(&all, 0)
	return err
}

func (n *nearestSearch) full() bool { return len(n.best) >= n.c.Nearest.Rows }

// rankRow reads one candidate row and keeps it if it is among the best.
func (n *nearestSearch) rankRow(e Entry) error {
	one := *n.c
	one.Nearest, one.Limits, one.After, one.AfterValues = nil, row.Limits{}, nil, nil
	one.Keys, one.Start, one.End = []row.Key{e.Key}, row.Bound{}, row.Bound{}
	if len(e.Order) > 0 {
		if !slices.ContainsFunc(n.c.FilterFor(e.Key, nil).Slices,
			func(s row.Slice) bool { return s.Contains(e.Order) }) {
			return nil
		}
		one.Filter.Slices = []row.Slice{row.RowSlice(n.c.Table, row.Clustering{Order: e.Order})}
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
			if rows++; rowsMax > 0 && rows > rowsMax {
				return false, nil
			}
			n.considerRow(p, u.Row)
		}
	}
}

// considerRow keeps a row if it is among the best.
func (n *nearestSearch) considerRow(p row.Partition, r *row.Row) {
	likeness, ok := n.similarity.Score(VectorOf(n.c.Table, n.c.Nearest.Column, p, r, n.c.Now), n.c.Nearest.To)
	if !ok || n.full() && likeness <= n.best[len(n.best)-1].score {
		return
	}
	n.order = append(append(append(n.order[:0], p.Key().Bytes...), 0), r.Clustering.Order...)
	if n.seen[string(n.order)] {
		return
	}
	n.seen[string(n.order)] = true
	k := row.Key{Prefix: p.Key().Prefix, Bytes: bytes.Clone(p.Key().Bytes)}
	fresh := ranked{Entry{Key: k, Order: bytes.Clone(r.Clustering.Order)}, likeness}
	at, _ := slices.BinarySearchFunc(n.best, fresh, byScore)
	if n.best = slices.Insert(n.best, at, fresh); len(n.best) > n.c.Nearest.Rows {
		n.best = n.best[:n.c.Nearest.Rows]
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

// candidates collects the vectors from each memtable and SSTable that are most similar to the one searched for. Their
// rows have not been read yet, so a candidate may be out of date.
type candidates struct {
	n      *nearestSearch
	wanted int // candidates per source
	found  []ranked
	more   bool    // some source has further candidates
	least  float32 // upper bound on the similarity of those further candidates
}

func (c *candidates) collect() error {
	n := c.n
	for _, g := range n.from.Memtables {
		if err := c.compareAll(g.rows.Range(n.c.Table, n.c.Start, n.c.End,
			row.Filter{Slices: row.AllRows()})); err != nil {
			return err
		}
	}
	for _, f := range n.from.Files.Tables() {
		set := n.t.Entries(f, n.x)
		var err error
		if set == nil {
			err = c.compareAll(f.Range(n.c.Start, n.c.End, &row.Filter{Slices: row.AllRows()},
				sstable.ReadOptions{Table: n.c.Table}))
		} else {
			err = errors.Join(c.searchGraphs(set), set.Unref())
		}
		if err != nil {
			return err
		}
	}
	slices.SortFunc(c.found, byScore)
	return nil
}

// addFound adds the candidates from one memtable, SSTable or graph, which must be sorted with the most similar first.
// more says whether that source has further candidates.
func (c *candidates) addFound(found []ranked, more bool) {
	if len(found) > 0 && more {
		if last := found[len(found)-1].score; !c.more || last > c.least {
			c.more, c.least = true, last
		}
	}
	c.found = append(c.found, found...)
}

// searchGraphs searches the graphs of one SSTable.
func (c *candidates) searchGraphs(set *sstable.Table) error {
	n, by := c.n, c.n.t.storage.opts.Partitioner
	for number := uint32(0); ; number++ {
		s, err := n.t.storage.graphs.get(segmentID{set, number}, n.x)
		if err != nil || s.graph.Len() == 0 {
			return err
		}
		from, upTo := s.verticesIn(func(k row.Key) bool { return n.c.Start.AfterStart(k, by) },
			func(k row.Key) bool { return n.c.End.BeforeEnd(k, by) })
		near, more := s.graph.Search(n.c.Nearest.To, c.wanted, from, upTo)
		found := make([]ranked, 0, len(near))
		for _, v := range near {
			found = append(found, ranked{s.entries[v.Vertex], v.Score})
		}
		c.addFound(found, more)
	}
}

// compareAll compares all vectors of a memtable, or of an SSTable without a graph.
func (c *candidates) compareAll(ps row.Partitions) error {
	rows := vectorRows{ps: ps, table: c.n.c.Table, column: c.n.c.Nearest.Column}
	var found []ranked
	more := false
	for {
		value, err := rows.next()
		if value == nil || err != nil {
			slices.SortFunc(found, byScore)
			c.addFound(found[:min(len(found), c.wanted)], more || len(found) > c.wanted)
			return errors.Join(err, ps.Close())
		}
		likeness, ok := c.n.similarity.Score(value, c.n.c.Nearest.To)
		if !ok || more && likeness <= found[c.wanted-1].score {
			continue
		}
		k := row.Key{Prefix: rows.key.Prefix, Bytes: bytes.Clone(rows.key.Bytes)}
		found = append(found, ranked{Entry{Key: k, Order: bytes.Clone(rows.order)}, likeness})
		if len(found) == 2*c.wanted {
			slices.SortFunc(found, byScore)
			found, more = found[:c.wanted], true
		}
	}
}

// vectorRows iterates over the rows that have a vector.
type vectorRows struct {
	ps     row.Partitions
	table  *schema.Table
	column *schema.Column
	p      row.Partition
	key    row.Key // partition key of the last row returned
	order  []byte
	ended  bool
}

// next returns the vector of the next row, or nil at the end.
func (r *vectorRows) next() ([]byte, error) {
	for !r.ended {
		if r.p == nil {
			p, err := r.ps.Next()
			if p == nil || err != nil {
				r.ended = true
				return nil, err
			}
			r.key, r.order = p.Key(), nil
			if r.column.Kind == schema.Static || r.column.Kind == schema.PartitionKey {
				if v := VectorOf(r.table, r.column, p, nil, 0); v != nil {
					return v, nil
				}
				continue
			}
			r.p = p
		}
		u, err := r.p.Next()
		switch {
		case err != nil:
			return nil, err
		case u == nil:
			r.p = nil
		case u.Row != nil:
			if v := VectorOf(r.table, r.column, r.p, u.Row, 0); v != nil {
				r.order = u.Row.Clustering.Order
				return v, nil
			}
		}
	}
	return nil, nil
}
