package response

import (
	"bytes"
	"errors"
	"fmt"

	"helenus/internal/cql/schema"
	"helenus/internal/field"
	"helenus/internal/token"
	"helenus/store/row"
)

// Reader decodes the Data of a Response. It implements row.Partitions. The rows that it returns alias the input and
// the reader's buffers. The input comes from another node, so it is validated.
type Reader struct {
	command     *row.Command
	partitioner token.Partitioner
	rest        []byte
	at          partition
	begun       bool
	keys        int
}

// partition is the current partition of a Reader.
type partition struct {
	encoding row.Encoding
	reversed bool
	flat     bool // the table has no clustering columns, so there is at most one row
	key      row.Key
	deletion row.Deletion
	static   *row.Row
	statics  row.Scratch
	scratch  row.Scratch
	rest     []byte // unread input
	last     []byte // Order of the previous row or marker, to check ordering
	values   []byte // its clustering values, if known
	size     int    // the number of those values
	rows     int
	open     row.Deletion
	ended    bool
	cut      bool
	err      error
}

// Reset starts reading b, a replica's response to c.
func (r *Reader) Reset(b []byte, c *row.Command, p token.Partitioner) {
	r.command = c
	r.partitioner = p
	r.rest = b
	r.begun = false
	r.keys = 0
}

// Next implements row.Partitions.
func (r *Reader) Next() (row.Partition, error) {
	if r.begun {
		if err := r.skipPartition(); err != nil {
			return nil, err
		}
	}
	if len(r.rest) == 0 {
		return nil, nil
	}
	last := r.at.key
	if err := r.at.begin(r.rest, r.command, r.partitioner); err != nil {
		return nil, decodeError(r.command.Table, err)
	}
	// The merge relies on the order of the keys. A partition that is out of order would not meet the other replicas'
	// versions, and so would escape their tombstones.
	if !r.expected(last) {
		return nil, decodeError(r.command.Table, errors.New("partition was not requested or is out of order"))
	}
	r.begun = true
	return &r.at, nil
}

// skipPartition skips the rest of the current partition.
func (r *Reader) skipPartition() error {
	for !r.at.ended {
		if _, err := r.at.Next(); err != nil {
			return err
		}
	}
	r.begun, r.rest = false, r.at.rest
	return nil
}

// expected reports whether the current key was requested and is in order.
func (r *Reader) expected(last row.Key) bool {
	k, first := r.at.key, r.keys == 0
	r.keys++
	if r.command.Keys != nil {
		for ; r.keys <= len(r.command.Keys); r.keys++ {
			if bytes.Equal(r.command.Keys[r.keys-1].Bytes, k.Bytes) {
				return true
			}
		}
		return false
	}
	return (first || row.CompareKeys(last, k, r.partitioner.CompareTie) < 0) &&
		r.command.Start.AfterStart(k, r.partitioner) &&
		r.command.End.BeforeEnd(k, r.partitioner)
}

// Close implements row.Partitions.
func (r *Reader) Close() error { return nil }

// Cut reports whether the replica may have more rows of the current partition, which must have been read to its end. If
// so, after and values identify the last row, as Command.After and Command.AfterValues do, unless the response
// was written with EndsAtMarkers. They are valid until the reader is next used.
func (r *Reader) Cut() (after, values []byte, cut bool) {
	return r.at.last, r.at.values, r.at.ended && r.at.cut && len(r.at.last) > 0
}

// Resume makes c read the rest of the current partition, for which Cut must have reported true. c is a copy of the
// reader's command, or of an earlier one for that partition, and has only its key. It does not alias the reader.
func (r *Reader) Resume(c *row.Command) {
	at, values := bytes.Clone(r.at.last), bytes.Clone(r.at.values)
	if values == nil || r.at.size == len(c.Table.Clustering) {
		c.After, c.AfterValues = at, values
		return
	}
	// The response has ended at a marker with only a prefix of the clustering. After cannot hold its values, without
	// which read repair could not send a range tombstone that starts there.
	c.After, c.AfterValues = nil, nil
	rest := row.SlicesAfter(nil, c.Filter.Slices, at, c.Filter.Reversed)
	c.Filter.Slices = rest
	switch last := len(rest) - 1; {
	case last < 0:
	case c.Filter.Reversed && bytes.Equal(rest[last].End, at):
		rest[last].EndValues, rest[last].EndSize = values, r.at.size
	case !c.Filter.Reversed && bytes.Equal(rest[0].Start, at):
		rest[0].StartValues, rest[0].StartSize = values, r.at.size
	}
}

func (p *partition) begin(b []byte, c *row.Command, by token.Partitioner) error {
	cur := field.Read(b)
	flags := cur.Byte()
	if flags&^byte(flagDeletion|flagStatic) != 0 {
		cur.Failf("invalid partition flags %#x", flags)
	}
	p.key = row.Key{Bytes: cur.Block()}
	if n := len(p.key.Bytes); cur.OK() && (n == 0 || n > row.KeySizeMax) {
		cur.Failf("invalid partition key length %d", n)
	}

	timestamp, localTime := cur.Vint(), cur.Vint()
	p.encoding = row.ReplicaEncoding(c.Table, timestamp, localTime)
	p.deletion = row.Live()
	p.static = nil
	p.open = row.Live()
	p.reversed = c.Filter.Reversed
	p.flat = len(c.Table.Clustering) == 0
	p.rows = 0
	p.last = p.last[:0]
	p.values = nil
	p.ended = false
	p.cut = false
	p.err = nil

	if flags&flagDeletion != 0 {
		p.deletion = p.encoding.ReadDeletion(&cur)
	}
	if flags&flagStatic != 0 && cur.OK() {
		u, rest, err := p.encoding.Read(cur.Peek(), &p.statics)
		switch {
		case err != nil:
			return err
		case u.Row == nil || !u.Row.Static:
			return errors.New("expected a static row")
		case !u.Row.IsEmpty():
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

// Key implements row.Partition.
func (p *partition) Key() row.Key { return p.key }

// Deletion implements row.Partition.
func (p *partition) Deletion() row.Deletion { return p.deletion }

// StaticRow implements row.Partition.
func (p *partition) StaticRow() *row.Row { return p.static }

// Close implements row.Partition.
func (p *partition) Close() error { return nil }

// Next implements row.Partition.
func (p *partition) Next() (*row.Unfiltered, error) {
	for !p.ended && p.err == nil {
		if len(p.rest) > 0 && p.rest[0]&^1 == endComplete {
			p.ended = true
			p.cut = p.rest[0] == endCut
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
		if u.Row == nil || !u.Row.IsEmpty() {
			return u, nil
		}
	}
	if p.err != nil {
		return nil, decodeError(p.encoding.Table, p.err)
	}
	return nil, nil
}

func (p *partition) next() (*row.Unfiltered, error) {
	u, rest, err := p.encoding.ReadTrimmed(p.rest, &p.scratch)
	if err != nil {
		return nil, err
	}
	p.rest = rest
	return u, p.checkOrder(u)
}

// checkOrder checks that u is valid after the rows and markers read so far.
func (p *partition) checkOrder(u *row.Unfiltered) error {
	if u.Row != nil && u.Row.Static {
		return errors.New("unexpected static row")
	}
	order := u.Order()
	// A marker may have the same position as the previous one, because a range tombstone is closed at the end of a
	// slice and reopened at the start of an adjacent one.
	if p.rows > 0 {
		d := bytes.Compare(order, p.last)
		repeatsPosition := d == 0 && u.Row != nil
		goesBack := d != 0 && (d < 0) != p.reversed
		if p.flat || repeatsPosition || goesBack {
			return errors.New("rows out of order")
		}
	}
	p.last = append(p.last[:0], order...)
	p.rows++
	if u.Row != nil {
		p.values = u.Row.Clustering.Values
		p.size = len(p.encoding.Table.Clustering)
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

func decodeError(t *schema.Table, err error) error {
	return fmt.Errorf("row: decode response for %s: %w", t.QualifiedName(), err)
}
