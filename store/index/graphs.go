package index

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"

	"helenus/internal/budget"
	"helenus/store/graph"
	"helenus/store/row"
	"helenus/store/sstable"
)

// This file builds and caches the nearest-neighbor graphs of vector indexes. The graphs for an SSTable are stored like
// other index entries, in an SSTable of their own. Each partition of that SSTable is one vertex of a graph. Its only
// row holds the encoded vertex, and its clustering identifies the row of the indexed table that has the vector.

// segmentBytes is the approximate memory limit of one graph. An SSTable with more vectors gets several graphs.
const segmentBytes = 128 << 20

// vertexKey is the first byte of the partition key of a vertex. The graph number and the vertex number follow.
const vertexKey = 2

func keyOfVertex(graph, vertex uint32) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32([]byte{vertexKey}, graph), vertex)
}

// graphSegment is one of the graphs of an SSTable. entries[i] identifies the row whose vector is vertex i. The vertices
// are numbered in token order.
type graphSegment struct {
	graph   *graph.Graph
	entries []Entry
	arena   row.Arena
}

func newGraphSegment(x *Index) (*graphSegment, error) {
	similarity, err := graph.ParseSimilarity(x.Vectors.Similarity)
	return &graphSegment{graph: graph.New(similarity, x.Vectors.Dimension)}, err
}

func (s *graphSegment) addEntry(k row.Key, order []byte) {
	s.entries = append(s.entries,
		Entry{Key: row.Key{Prefix: k.Prefix, Bytes: s.arena.Bytes(k.Bytes)}, Order: s.arena.Bytes(order)})
}

// bytes estimates the segment's memory use.
func (s *graphSegment) bytes() int64 {
	n := s.graph.Bytes() + int64(cap(s.entries))*64
	for i := range s.entries {
		n += int64(len(s.entries[i].Key.Bytes) + len(s.entries[i].Order))
	}
	return n
}

// vertexWriter supplies the partitions of an SSTable of graphs. It reads the rows of the indexed SSTable, builds one
// graph of their vectors at a time, and returns each vertex as a partition.
type vertexWriter struct {
	ctx  context.Context
	t    *Set
	x    *Index
	rows vectorRows

	graph   uint32
	segment *graphSegment
	next    uint32 // the next vertex to return
	marked  bool
	value   []byte
}

// writeGraphs writes the graphs of an SSTable.
func (t *Set) writeGraphs(ctx context.Context, x *Index, f *sstable.Table) error {
	def := t.def.Load()
	ps := f.Scan(&row.Filter{Slices: row.AllRows()}, sstable.ReadOptions{Sequential: true, Table: def})
	v := &vertexWriter{
		ctx:  ctx,
		t:    t,
		x:    x,
		rows: vectorRows{ps: ps, table: def, column: def.ColumnByID(x.Vectors.Column)},
	}
	if v.rows.column == nil {
		return ps.Close()
	}
	return t.writeEntrySet(x, f.Dir(), f.Descriptor(), f.Keys(), v)
}

// Next implements row.Partitions.
func (v *vertexWriter) Next() (row.Partition, error) {
	if !v.marked { // write a marker first, so that the SSTable exists even without vectors
		v.marked = true
		return newOneRow(v.x, placeholderTerm, Entry{}, nil), nil
	}
	if v.segment == nil || int(v.next) == v.segment.graph.Len() {
		if v.segment != nil {
			v.graph++
		}
		if err := v.buildGraph(); err != nil || v.segment.graph.Len() == 0 {
			return nil, err
		}
	}
	i := v.next
	v.next++
	v.value = v.segment.graph.AppendVertex(v.value[:0], i)
	return newOneRow(v.x, keyOfVertex(v.graph, i), v.segment.entries[i], v.value), nil
}

// buildGraph builds the next graph, which is empty if no vectors are left.
func (v *vertexWriter) buildGraph() (err error) {
	if v.segment, err = newGraphSegment(v.x); err != nil {
		return err
	}
	v.next = 0
	verticesMax := int(segmentBytes / graph.VertexBytes(v.x.Vectors.Dimension))
	for v.segment.graph.Len() < verticesMax {
		value, err := v.rows.next()
		if err != nil {
			return err
		}
		if value == nil {
			break
		}
		if v.segment.graph.Add(value) {
			v.segment.addEntry(v.rows.key, v.rows.order)
		}
		if v.segment.graph.Len()%1024 == 0 && v.ctx.Err() != nil {
			return v.ctx.Err()
		}
	}
	return v.segment.graph.Link(func(int) error { return v.ctx.Err() })
}

// Close implements row.Partitions.
func (v *vertexWriter) Close() error { return v.rows.ps.Close() }

// loadSegment reads one graph from an SSTable of entries. An empty graph means that there are no more.
func loadSegment(set *sstable.Table, x *Index, number uint32) (*graphSegment, error) {
	s, err := newGraphSegment(x)
	if err != nil {
		return nil, err
	}
	from, to := row.KeyBound(Key(keyOfVertex(number, 0)), true), row.KeyBound(Key(keyOfVertex(number, 1<<32-1)), true)
	ps := set.Range(from, to, &row.Filter{Slices: row.AllRows()}, sstable.ReadOptions{Sequential: true})
	for {
		p, err := ps.Next()
		if err == nil && p != nil {
			err = s.loadVertex(x, p)
		}
		if p == nil || err != nil {
			return s, errors.Join(err, ps.Close(), s.graph.FinishLoad())
		}
	}
}

func (s *graphSegment) loadVertex(x *Index, p row.Partition) error {
	u, err := p.Next()
	if u == nil || u.Row == nil || err != nil {
		return errors.Join(err, errors.New("index: load vector graph: vertex has no row"))
	}
	e, ok := x.Read(u.Row)
	if !ok || len(u.Row.Cells) != 1 {
		return errors.New("index: load vector graph: vertex has no vector")
	}
	s.addEntry(e.Key, e.Order)
	return s.graph.Load(u.Row.Cells[0].Value)
}

// graphCache is an LRU cache of graphs, limited by a memory budget.
type graphCache struct {
	budget *budget.Budget

	mu    sync.Mutex // guards the fields below
	held  map[segmentID]*cachedSegment
	clock uint64
}

type segmentID struct {
	set    *sstable.Table
	number uint32
}

type cachedSegment struct {
	ready   chan struct{} // closed once segment and err are set
	segment *graphSegment
	err     error
	bytes   int64 // charged to the budget
	used    uint64
}

func (g *graphCache) init(b *budget.Budget) {
	g.budget, g.held = b, map[segmentID]*cachedSegment{}
}

// get returns a graph, loading it on a cache miss. Concurrent callers share one load.
func (g *graphCache) get(of segmentID, x *Index) (*graphSegment, error) {
	g.mu.Lock()
	g.clock++
	h := g.held[of]
	if h != nil {
		h.used = g.clock
		g.mu.Unlock()
		<-h.ready
		return h.segment, h.err
	}
	h = &cachedSegment{ready: make(chan struct{}), used: g.clock}
	g.held[of] = h
	g.mu.Unlock()
	defer close(h.ready)
	h.err = errors.New("index: load vector graph: the load did not complete") // what waiters see if the load panics
	h.segment, h.err = loadSegment(of.set, x, of.number)
	g.keepWithinBudget(of, h)
	return h.segment, h.err
}

// keepWithinBudget charges a loaded graph to the budget, evicting others as needed. A graph that does not fit at all is
// not cached.
func (g *graphCache) keepWithinBudget(of segmentID, h *cachedSegment) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.held[of] != h { // forget has removed the graph while it was loading
		return
	}
	if h.err != nil {
		delete(g.held, of)
		return
	}
	for n := h.segment.bytes(); ; {
		if g.budget.Charge(n) {
			h.bytes = n
			return
		}
		if !g.dropOldestLocked() {
			delete(g.held, of)
			return
		}
	}
}

func (g *graphCache) dropOldestLocked() bool {
	var oldest segmentID
	for of, h := range g.held {
		if have := g.held[oldest]; h.bytes > 0 && (have == nil || h.used < have.used) {
			oldest = of
		}
	}
	h := g.held[oldest]
	if h == nil {
		return false
	}
	g.budget.Release(h.bytes)
	delete(g.held, oldest)
	return true
}

// forget evicts the graphs of an SSTable of entries that is being closed.
func (g *graphCache) forget(set *sstable.Table) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for of, h := range g.held {
		if of.set == set {
			g.budget.Release(h.bytes)
			delete(g.held, of)
		}
	}
}

// verticesIn returns the vertices [from, upTo) whose partitions lie in a key range. afterStart and beforeEnd compare a
// key with the two ends of the range.
func (s *graphSegment) verticesIn(afterStart, beforeEnd func(k row.Key) bool) (from, upTo int) {
	at := func(is func(row.Key) bool) int {
		i, _ := slices.BinarySearchFunc(s.entries, true, func(e Entry, _ bool) int {
			if is(e.Key) {
				return 1
			}
			return -1
		})
		return i
	}
	return at(afterStart), at(func(k row.Key) bool { return !beforeEnd(k) })
}
