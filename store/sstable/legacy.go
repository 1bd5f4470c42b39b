package sstable

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"

	"helenus/internal/cql/types"
	"helenus/store/row"
)

// This file corrects what Cassandra 3 wrote wrongly or in a form that a node does not accept.

// freezeUDTs corrects the header of a Cassandra 3 SSTable. In 3.0 every user-defined type is frozen, but the header
// does not say so (CASSANDRA-15035). From 3.6 on, the same text means a type with one cell per field, and both releases
// write the same format versions.
//
// The schema settles it for the columns that it has. For dropped columns, or without a schema, the rows do: every row
// states its length, so decoding fails at the first value that is read in the wrong way.
func (op opener) freezeUDTs() {
	def, h := op.opts.Table, &op.meta.header
	*h, _ = h.withFrozenUDTs(func(name string) bool {
		return def != nil && def.Column(name) != nil && !def.Column(name).IsComplex()
	})
	frozen, differs := h.withFrozenUDTs(func(name string) bool { return def == nil || def.Column(name) == nil })
	if !differs {
		return
	}
	if n := op.decodableBytes(h); n < op.data.size && op.decodableBytes(&frozen) > n {
		*h = frozen
	}
}

// withFrozenUDTs returns a copy of h in which the selected columns are frozen if they have a user-defined type.
func (h header) withFrozenUDTs(selected func(name string) bool) (_ header, differs bool) {
	h.statics, h.regulars = slices.Clone(h.statics), slices.Clone(h.regulars)
	for _, columns := range [][]headerColumn{h.statics, h.regulars} {
		for i, c := range columns {
			ct, _, err := types.ParseClass(c.class)
			if err == nil && ct.Kind == types.UDT && ct.IsMultiCell() && selected(c.name) {
				columns[i].class = ct.Freeze().ClassName(false)
				differs = true
			}
		}
	}
	return h, differs
}

// decodableBytes returns how much of Data can be decoded with a header, or -1 if the header contradicts itself.
func (op opener) decodableBytes(h *header) (n int64) {
	def, err := h.schema()
	if err != nil {
		return -1
	}
	m, err := h.resolve(def, false)
	if err != nil {
		return -1
	}
	op.bound.Store(&boundSchema{table: def, mapping: m})
	_ = op.eachPartition(func(p *partition) error { // an error only ends the count
		err := p.drain(nil)
		n = p.window.pos + 1
		return err
	})
	return n
}

// tidyPartition joins consecutive items that have the same position. Cassandra 3 wrote such items when it upgraded the
// range tombstones of 2.x: a row in several parts (CASSANDRA-12144), and a range tombstone that ends where the next one
// begins as two markers. It also drops a marker that has the same deletion on both sides (CASSANDRA-13237).
type tidyPartition struct {
	row.Partition

	started   bool
	ahead     *row.Unfiltered // the first item that is not part of the last result
	arena     row.Arena       // holds the last result, because reading ahead invalidates the original
	merger    row.RowMerger
	item      row.Unfiltered
	first     row.Row
	parts     []*row.Row // of the last result, starting with first
	heldBytes int        // the memory for parts
	marker    row.Marker
}

// Next implements row.Partition.
func (p *tidyPartition) Next() (_ *row.Unfiltered, err error) {
	if !p.started {
		p.started = true
		p.ahead, err = p.Partition.Next()
	}
	for err == nil && p.ahead != nil {
		if err = p.join(); err == nil && (p.item.Row != nil || p.marker.Before != p.marker.After) {
			return &p.item, nil
		}
	}
	return nil, err
}

// join sets p.item to the combination of p.ahead and the items that follow it at the same position.
func (p *tidyPartition) join() (err error) {
	p.arena.Reset()
	clear(p.parts)
	p.parts, p.heldBytes = p.parts[:0], 0

	if p.ahead.Row != nil {
		p.item = row.Unfiltered{Row: p.hold(&p.first, p.ahead.Row)}
		defer p.mergeParts()
	} else {
		p.arena.Marker(&p.marker, p.ahead.Marker)
		p.item = row.Unfiltered{Marker: &p.marker}
	}

	for {
		p.ahead, err = p.Partition.Next()
		if p.ahead == nil || err != nil {
			return err
		}
		// A row and a marker never have the same position.
		switch c := bytes.Compare(orderOf(p.ahead), orderOf(&p.item)); {
		case c > 0:
			return nil
		case c < 0:
			return fmt.Errorf("partition %#x: rows out of order", p.Key().Bytes)
		case p.item.Marker != nil:
			p.marker.After = p.ahead.Marker.After
		case p.heldBytes > repeatedRowBytesMax:
			return fmt.Errorf("partition %#x has a row that is repeated more than %d times: scrub the table in "+
				"Cassandra", p.Key().Bytes, len(p.parts))
		default:
			p.hold(new(row.Row), p.ahead.Row)
		}
	}
}

// repeatedRowBytesMax limits the memory for the parts of one row.
const repeatedRowBytesMax = 64 << 20

// hold makes dst a copy of r that outlives the next read, and adds it to p.parts.
func (p *tidyPartition) hold(dst, r *row.Row) *row.Row {
	head := *r
	head.Pieces = nil
	p.arena.Row(dst, &head)
	p.heldBytes += dst.Size() + (1+len(dst.Cells))*row.CellBytes
	dst.Pieces = r.Pieces
	if r.Pieces != nil {
		p.heldBytes += r.Pieces.(*largeRow).detach()
	}
	p.parts = append(p.parts, dst)
	return dst
}

func (p *tidyPartition) mergeParts() {
	if len(p.parts) > 1 {
		p.item.Row = cmp.Or(p.merger.Merge(p.parts, row.Live()), p.item.Row)
	}
}

// copiedCounters replaces the local counter shards of Cassandra 2.0 and older by copies. A local shard is an increment,
// and may exist only once in a cluster: if all replicas had it, a read would add it up once for each of them.
type copiedCounters struct {
	row.Partition
	statics, contexts []byte
}

// StaticRow implements row.Partition.
func (c *copiedCounters) StaticRow() *row.Row {
	r := c.Partition.StaticRow()
	if r != nil && c.statics == nil {
		c.statics = copyCounters([]byte{}, r)
	}
	return r
}

// Next implements row.Partition.
func (c *copiedCounters) Next() (*row.Unfiltered, error) {
	u, err := c.Partition.Next()
	if u != nil && u.Row != nil {
		c.contexts = copyCounters(c.contexts[:0], u.Row)
	}
	return u, err
}

// copyCounters appends the new values of r's counters to dst, and makes the cells point to them.
func copyCounters(dst []byte, r *row.Row) []byte {
	for i := range r.Cells {
		if c := &r.Cells[i]; c.Flags&row.CounterCell != 0 && len(c.Value) > 0 {
			from := len(dst)
			dst = row.AppendCounterCopy(dst, c.Value)
			c.Value = dst[from:]
		}
	}
	return dst
}
