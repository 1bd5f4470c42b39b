package query

import (
	"container/list"
	"crypto/md5"
	"encoding/hex"
	"sync"

	"helenus"
)

// preparedCache is an LRU cache of prepared statements by id, limited by their estimated size.
type preparedCache struct {
	bytesMax int

	mu    sync.Mutex // guards the fields below
	byID  map[[16]byte]*list.Element
	order *list.List // of *Prepared, most recently used in front
	bytes int
	// Executions and evictions since the start.
	runs, evicted uint64
}

// Stats holds an Engine's statement counters. As in Cassandra, BATCH frames are not counted.
type Stats struct {
	Prepared               int // statements currently cached
	Evicted                uint64
	PreparedRuns, TextRuns uint64
}

// Stats returns the current numbers.
func (e *Engine) Stats() Stats {
	c := &e.prepared
	c.mu.Lock()
	defer c.mu.Unlock()
	return Stats{Prepared: c.order.Len(), Evicted: c.evicted, PreparedRuns: c.runs, TextRuns: e.textRuns.Load()}
}

func (c *preparedCache) init(bytesMax int) {
	c.bytesMax, c.byID, c.order = bytesMax, make(map[[16]byte]*list.Element), list.New()
}

// planBytes is the estimated size of a plan per byte of statement text.
const planBytes = 16

func (p *Prepared) sizeBytes() int { return len(p.text)*planBytes + 512 }

func (c *preparedCache) get(id []byte) *Prepared { return c.use(id, 0) }

// use is like get, but also adds runs to the execution count while it holds the lock.
func (c *preparedCache) use(id []byte, runs uint64) *Prepared {
	if len(id) != 16 {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.byID[[16]byte(id)]
	if e == nil {
		return nil
	}
	c.runs += runs
	c.order.MoveToFront(e)
	return e.Value.(*Prepared)
}

// PreparedText returns the text of a prepared statement; "" if the node does not know it.
func (e *Engine) PreparedText(id []byte) string {
	if p := e.prepared.get(id); p != nil {
		return p.text
	}
	return ""
}

func (c *preparedCache) put(p *Prepared) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.byID[p.ID]; e != nil {
		c.removeLocked(e)
	}
	c.byID[p.ID] = c.order.PushFront(p)
	c.bytes += p.sizeBytes()
	for c.bytes > c.bytesMax && c.order.Len() > 1 {
		c.removeLocked(c.order.Back())
		c.evicted++
	}
}

func (c *preparedCache) remove(id [16]byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.byID[id]; e != nil {
		c.removeLocked(e)
	}
}

func (c *preparedCache) removeLocked(e *list.Element) {
	p := c.order.Remove(e).(*Prepared)
	delete(c.byID, p.ID)
	c.bytes -= p.sizeBytes()
}

func (c *preparedCache) len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.order.Len()
}

func unprepared(id []byte) error {
	return &helenus.Error{
		Code: helenus.CodeUnprepared,
		ID:   id,
		Message: "Prepared query with ID " + hex.EncodeToString(id) +
			" not found (either the query was not prepared on this host (maybe the host has been restarted?) or " +
			"you have" +
			" prepared too many queries and it has been evicted from the internal cache)",
	}
}

// prepare serves PREPARE. The id is the MD5 of the keyspace and the text, so that every node computes the same one. A
// statement that qualifies all its tables has the same id in every keyspace.
func (x *execution) prepare() error {
	keyspace := x.keyspace()
	c, err := x.compile(x.req.Text)
	if err != nil {
		return x.compileError(err)
	}
	if err := x.checkAuditable(); err != nil {
		return err
	}
	p := &Prepared{Params: c.Specs, Result: c.result, statement: c.stmt, text: x.req.Text, KeyIndexes: c.keyMarkers()}
	if c.UsedDefaultKeyspace || !namesTables(c.stmt) {
		p.keyspace = keyspace
	}
	p.ID = md5.Sum([]byte(p.keyspace + p.text))
	x.engine.prepared.put(p)
	x.req.Result.Kind, x.req.Result.Prepared = ResultPrepared, p
	x.finish()
	return nil
}

// namesTables reports whether a statement depends on the session's keyspace only through unqualified table names.
func namesTables(s statement) bool {
	switch s.(type) {
	case *selectPlan, *modifyPlan, *batchPlan, *truncation:
		return true
	}
	return false
}

// metadataID hashes a list of columns. Clients of protocol v5 send it back, so that the node can detect stale result
// metadata.
func metadataID(columns []ColumnSpec) (id [16]byte) {
	h := md5.New()
	for _, c := range columns {
		h.Write([]byte(c.Name))
		h.Write([]byte{0})
		h.Write([]byte(c.Type.ClassName(false)))
		h.Write([]byte{0, 0})
	}
	copy(id[:], h.Sum(nil))
	return id
}

// compile parses and plans a statement of the request.
func (x *execution) compile(text string) (*compiler, error) {
	c, err := x.engine.compileText(x.state, x.keyspace(), text)
	if err == nil {
		x.auditText(c.tree, text)
	}
	return c, err
}
