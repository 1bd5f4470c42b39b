package row

import (
	"bytes"
	"errors"

	"helenus/internal/field"
	"helenus/internal/token"
)

// ResponseReader decodes the Data of a Response. It implements Partitions. The rows that it returns alias the input and
// the reader's buffers. The input comes from another node, so it is validated.
type ResponseReader struct {
	c     *Command
	p     token.Partitioner
	rest  []byte
	at    responsePartition
	begun bool
	keys  int
}

// responsePartition is the current partition of a ResponseReader.
type responsePartition struct {
	e        Encoding
	reversed bool
	flat     bool // the table has no clustering columns, so there is at most one row
	key      Key
	deletion Deletion
	static   *Row
	statics  Scratch
	scratch  Scratch
	rest     []byte // unread input
	last     []byte // Order of the previous row or marker, to check ordering
	values   []byte // its clustering values, if known
	size     int    // the number of those values
	rows     int
	open     Deletion
	ended    bool
	cut      bool
	err      error
}

// Reset starts reading b, a replica's response to c.
func (r *ResponseReader) Reset(b []byte, c *Command, p token.Partitioner) {
	r.c = c
	r.p = p
	r.rest = b
	r.begun = false
	r.keys = 0
}

// Next implements Partitions.
func (r *ResponseReader) Next() (Partition, error) {
	if r.begun {
		if err := r.skipPartition(); err != nil {
			return nil, err
		}
	}
	if len(r.rest) == 0 {
		return nil, nil
	}
	last := r.at.key
	if err := r.at.begin(r.rest, r.c, r.p); err != nil {
		return nil, wrap("decode response", r.c.Table, err)
	}
	// The merge relies on the order of the keys. A partition that is out of order would not meet the other replicas'
	// versions, and so would escape their tombstones.
	if !r.expected(last) {
		return nil, wrap("decode response", r.c.Table, errors.New("partition was not requested or is out of order"))
	}
	r.begun = true
	return &r.at, nil
}

// skipPartition skips the rest of the current partition.
func (r *ResponseReader) skipPartition() error {
	for !r.at.ended {
		if _, err := r.at.Next(); err != nil {
			return err
		}
	}
	r.begun, r.rest = false, r.at.rest
	return nil
}

// expected reports whether the current key was requested and is in order.
func (r *ResponseReader) expected(last Key) bool {
	k, first := r.at.key, r.keys == 0
	r.keys++
	if r.c.Keys != nil {
		for ; r.keys <= len(r.c.Keys); r.keys++ {
			if bytes.Equal(r.c.Keys[r.keys-1].Bytes, k.Bytes) {
				return true
			}
		}
		return false
	}
	return (first || CompareKeys(last, k, r.p.CompareTie) < 0) && r.c.Start.AfterStart(k, r.p) &&
		r.c.End.BeforeEnd(k, r.p)
}

// Close implements Partitions.
func (r *ResponseReader) Close() error { return nil }

// Cut reports whether the replica may have more rows of the current partition, which must have been read to its end. If
// so, after and values identify the last row, as Command.After and Command.AfterValues do, unless the response
// was written with EndsAtMarkers. They are valid until the reader is next used.
func (r *ResponseReader) Cut() (after, values []byte, cut bool) {
	return r.at.last, r.at.values, r.at.ended && r.at.cut && len(r.at.last) > 0
}

// Resume makes c read the rest of the current partition, for which Cut must have reported true. c is a copy of the
// reader's command, or of an earlier one for that partition, and has only its key. It does not alias the reader.
func (r *ResponseReader) Resume(c *Command) {
	at, values := bytes.Clone(r.at.last), bytes.Clone(r.at.values)
	if values == nil || r.at.size == len(c.Table.Clustering) {
		c.After, c.AfterValues = at, values
		return
	}
	// The response has ended at a marker with only a prefix of the clustering. After cannot hold its values, without
	// which read repair could not send a range tombstone that starts there.
	c.After, c.AfterValues = nil, nil
	rest := SlicesAfter(nil, c.Filter.Slices, at, c.Filter.Reversed)
	c.Filter.Slices = rest
	switch last := len(rest) - 1; {
	case last < 0:
	case c.Filter.Reversed && bytes.Equal(rest[last].End, at):
		rest[last].EndValues, rest[last].EndSize = values, r.at.size
	case !c.Filter.Reversed && bytes.Equal(rest[0].Start, at):
		rest[0].StartValues, rest[0].StartSize = values, r.at.size
	}
}

func (p *responsePartition) begin(b []byte, c *Command, by token.Partitioner) error {
	cur := field.Read(b)
	flags := cur.Byte()
	if flags&^byte(responseDeletion|responseStatic) != 0 {
		cur.Failf("invalid partition flags %#x", flags)
	}
	p.key = Key{Bytes: cur.Block()}
	if n := len(p.key.Bytes); cur.OK() && (n == 0 || n > KeySizeMax) {
		cur.Failf("invalid partition key length %d", n)
	}

	p.e = Encoding{Table: c.Table, Timestamp: cur.Vint(), LocalTime: cur.Vint(), received: true, pruned: true}
	p.deletion = Live()
	p.static = nil
	p.open = Live()
	p.reversed = c.Filter.Reversed
	p.flat = len(c.Table.Clustering) == 0
	p.rows = 0
	p.last = p.last[:0]
	p.values = nil
	p.ended = false
	p.cut = false
	p.err = nil

	if flags&responseDeletion != 0 {
		p.deletion = p.e.readDeletion(&cur)
	}
	if flags&responseStatic != 0 && cur.OK() {
		u, rest, err := p.e.Read(cur.Peek(), &p.statics)
		switch {
		case err != nil:
			return err
		case u.Row == nil || !u.Row.Static:
			return errors.New("expected a static row")
		case !u.Row.isEmpty():
			p.static = u.Row
		}
		cur.Skip(cur.Len() - len(rest))
	}

	if !cur.OK() {
		return cur.Err()
	}
	p.key.Prefix, p.rest = by.Prefix(p.key.Bytes), cur.Peek()
	return nil
}

// Key implements Partition.
func (p *responsePartition) Key() Key { return p.key }

// Deletion implements Partition.
func (p *responsePartition) Deletion() Deletion { return p.deletion }

// StaticRow implements Partition.
func (p *responsePartition) StaticRow() *Row { return p.static }

// Close implements Partition.
func (p *responsePartition) Close() error { return nil }

// Next implements Partition.
func (p *responsePartition) Next() (*Unfiltered, error) {
	for !p.ended && p.err == nil {
		if len(p.rest) > 0 && p.rest[0]&^1 == responseEnd {
			p.ended = true
			p.cut = p.rest[0] == responseEndCut
			p.rest = p.rest[1:]
			// A replica closes every range tombstone that it opens. In the merge, an open one would cover the other
			// replicas' rows up to the end of the partition.
			if !p.open.IsLive() {
				p.err = errors.New("unclosed range tombstone")
			}
			break
		}
		u, err := p.next()
		if err != nil {
			p.err = err
			break
		}
		if u.Row == nil || !u.Row.isEmpty() {
			return u, nil
		}
	}
	if p.err != nil {
		return nil, wrap("decode response", p.e.Table, p.err)
	}
	return nil, nil
}

func (p *responsePartition) next() (*Unfiltered, error) {
	if len(p.rest) > 0 && p.rest[0]&(flagMarker|flagMarkerEdge) == flagMarker|flagMarkerEdge {
		return p.edge()
	}
	u, rest, err := p.e.Read(p.rest, &p.scratch)
	if err != nil {
		return nil, err
	}
	p.rest = rest
	return u, p.checkOrder(u)
}

// edge reads a marker at a slice bound.
func (p *responsePartition) edge() (*Unfiltered, error) {
	c := field.Read(p.rest)
	flags := c.Byte()
	if flags&^byte(flagMarker|flagMarkerEdge|flagMarkerBefore|flagMarkerAfter) != 0 {
		c.Failf("invalid marker flags %#x", flags)
	}
	m := &p.scratch.marker
	// The bound has no clustering values, so its Size must be NoSize. Read repair would take a Size of 0 for the edge
	// of the partition, and delete all rows on that side.
	*m = Marker{Bound: Clustering{Order: c.Block()}, Size: NoSize, Before: Live(), After: Live()}
	if c.OK() && len(m.Bound.Order) == 0 {
		c.Failf("marker has an empty bound")
	}
	if flags&flagMarkerBefore != 0 {
		m.Before = p.e.readDeletion(&c)
	}
	if flags&flagMarkerAfter != 0 {
		m.After = p.e.readDeletion(&c)
	}
	if c.OK() && m.Before == m.After {
		c.Failf("marker has the same deletion on both sides")
	}
	if !c.OK() {
		return nil, c.Err()
	}
	m.AfterPrefix = m.Bound.Order[len(m.Bound.Order)-1] == orderAfter
	p.rest = c.Peek()
	p.scratch.u = Unfiltered{Marker: m}
	return &p.scratch.u, p.checkOrder(&p.scratch.u)
}

// checkOrder checks that u is valid after the rows and markers read so far.
func (p *responsePartition) checkOrder(u *Unfiltered) error {
	if u.Row != nil && u.Row.Static {
		return errors.New("unexpected static row")
	}
	order := u.order()
	// A marker may have the same position as the previous one, because a range tombstone is closed at the end of a
	// slice and reopened at the start of an adjacent one.
	if d := bytes.Compare(order, p.last); p.rows > 0 &&
		(p.flat || (d == 0 && u.Row != nil) || (d != 0 && (d < 0) != p.reversed)) {
		return errors.New("rows out of order")
	}
	p.last = append(p.last[:0], order...)
	p.rows++
	if u.Row != nil {
		p.values = u.Row.Clustering.Values
		p.size = len(p.e.Table.Clustering)
	}
	if m := u.Marker; m != nil {
		p.values, p.size = m.Bound.Values, m.Size
		was, is := m.Before, m.After
		if p.reversed {
			was, is = is, was
		}
		if p.flat || was != p.open {
			return errors.New("marker does not match the open range tombstone")
		}
		p.open = is
	}
	return nil
}
