package row

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/token"
)

// UpdateVersion is the first byte of every encoded update. See FORMAT.md.
const UpdateVersion = 1

// KeySizeMax is the maximum size of a partition key in bytes. SSTables store the length in 16 bits.
const KeySizeMax = 65535

const (
	updateDeletion = 0x01
	updateStatic   = 0x02
)

// AppendUpdate consumes p and appends it as an encoded update of t.
func AppendUpdate(dst []byte, t *schema.Table, p Partition) ([]byte, error) {
	first, err := p.Next()
	if err != nil {
		return dst, err
	}

	e := Encoding{Table: t}
	e.Timestamp, e.LocalTime = bases(p, first)
	var flags byte
	if !p.Deletion().IsLive() {
		flags |= updateDeletion
	}
	if p.StaticRow() != nil {
		flags |= updateStatic
	}

	dst = append(dst, UpdateVersion, flags)
	dst = append(dst, t.ID[:]...)
	dst = field.AppendBlock(dst, p.Key().Bytes)
	dst = types.AppendVInt(dst, e.Timestamp)
	dst = types.AppendVInt(dst, e.LocalTime)
	if flags&updateDeletion != 0 {
		dst = e.AppendDeletion(dst, p.Deletion())
	}
	if flags&updateStatic != 0 {
		dst = e.AppendRow(dst, p.StaticRow())
	}

	for u := first; u != nil; {
		if u.Row != nil {
			dst = e.AppendRow(dst, u.Row)
		} else {
			dst = e.AppendMarker(dst, u.Marker)
		}
		if u, err = p.Next(); err != nil {
			return dst, err
		}
	}
	return dst, nil
}

// bases chooses the timestamp and the local time relative to which the other times in a partition are encoded. It takes
// them from the first item that has any, since the other times are usually close to these. first is the partition's
// first row or marker, or nil.
func bases(p Partition, first *Unfiltered) (timestamp, localTime int64) {
	switch {
	case !p.Deletion().IsLive():
		return p.Deletion().Timestamp, p.Deletion().LocalTime
	case first != nil && first.Marker != nil:
		if d := first.Marker.After; !d.IsLive() {
			return d.Timestamp, d.LocalTime
		}
	case first != nil:
		return first.Row.bases()
	case p.StaticRow() != nil:
		return p.StaticRow().bases()
	}
	return 0, 0
}

func (r *Row) bases() (timestamp, localTime int64) {
	switch {
	case !r.Liveness.IsEmpty():
		timestamp = r.Liveness.Timestamp
		if r.Liveness.TTL != 0 {
			localTime = r.Liveness.LocalTime
		}
	case !r.Deletion.IsLive():
		return r.Deletion.Timestamp, r.Deletion.LocalTime
	case len(r.Cells) > 0:
		timestamp = r.Cells[0].Timestamp
		if r.Cells[0].LocalTime != NoDeletionTime {
			localTime = r.Cells[0].LocalTime
		}
	case len(r.Complex) > 0:
		return r.Complex[0].Deletion.Timestamp, r.Complex[0].Deletion.LocalTime
	}
	return timestamp, localTime
}

// Update decodes an encoded update. It implements Partition. A reused Update does not allocate. The rows that it
// returns alias the input and its own buffers.
type Update struct {
	encoding  Encoding
	key       Key
	deletion  Deletion
	hasStatic bool
	body      []byte // the rows and markers
	rest      []byte // unread part of body
	read      []byte // value of rest before the last row or marker was read
	static    Scratch
	scratch   Scratch
	last      []byte // Order of the previous row or marker, to check ordering
	open      Deletion
	started   bool
}

// PeekUpdate returns the table ID and partition key of an update without decoding its rows.
func PeekUpdate(b []byte) (id schema.TableID, key []byte, err error) {
	c := field.Read(b)
	id, key, _ = readHeader(&c)
	if !c.OK() {
		return id, nil, fmt.Errorf("row: decode update header: %w", c.Err())
	}
	return id, key, nil
}

// AppendEmptyUpdate appends an update of a partition that changes nothing.
func AppendEmptyUpdate(dst []byte, id schema.TableID, key []byte) []byte {
	dst = append(dst, UpdateVersion, 0)
	dst = append(dst, id[:]...)
	dst = field.AppendBlock(dst, key)
	return types.AppendVInt(types.AppendVInt(dst, 0), 0) // the bases
}

// IsEmptyUpdate reports whether b is a valid update that changes nothing.
func IsEmptyUpdate(b []byte) bool {
	c := field.Read(b)
	_, _, flags := readHeader(&c)
	c.Vint() // the bases
	c.Vint()
	return c.OK() && flags == 0 && c.Len() == 0
}

// AppendUpdateAs appends a copy of an update that belongs to the table with the given ID instead. That table must have
// the same column IDs. PeekUpdate must have accepted the update.
func AppendUpdateAs(dst []byte, id schema.TableID, update []byte) []byte {
	dst = append(dst, update[:2]...)
	dst = append(dst, id[:]...)
	return append(dst, update[2+len(id):]...)
}

func readHeader(c *field.Reader) (id schema.TableID, key []byte, flags byte) {
	if v := c.Byte(); v != UpdateVersion && c.OK() {
		c.Failf("unknown update version %d", v)
	}
	flags = c.Byte()
	if flags&^byte(updateDeletion|updateStatic) != 0 {
		c.Failf("invalid update flags %#x", flags)
	}
	copy(id[:], c.Take(uint64(len(id))))
	key = c.Block()
	if len(key) > KeySizeMax {
		c.Failf("invalid partition key length %d", len(key))
	}
	return id, key, flags
}

// Reset starts decoding an update, which must belong to table t.
func (u *Update) Reset(b []byte, t *schema.Table, p token.Partitioner) error {
	if err := u.ResetAt(b, t, 0); err != nil {
		return err
	}
	u.key.Prefix = p.Prefix(u.key.Bytes)
	return nil
}

// ResetAt is like Reset for callers that already know the token prefix of the key.
func (u *Update) ResetAt(b []byte, t *schema.Table, prefix uint64) error {
	return u.reset(b, Encoding{Table: t}, prefix)
}

func (u *Update) reset(b []byte, e Encoding, prefix uint64) error {
	t := e.Table
	c := field.Read(b)
	id, key, flags := readHeader(&c)
	if c.OK() && id != t.ID {
		c.Failf("update belongs to another table (%s)", id)
	}
	u.encoding = e
	u.encoding.Timestamp, u.encoding.LocalTime = c.Vint(), c.Vint()
	u.deletion = Live()
	u.hasStatic = flags&updateStatic != 0
	if flags&updateDeletion != 0 {
		u.deletion = u.encoding.ReadDeletion(&c)
	}
	if u.hasStatic {
		u.readStatic(&c)
	}
	if !c.OK() {
		return wrap("decode update", t, c.Err())
	}
	u.key = Key{Prefix: prefix, Bytes: key}
	u.body = c.Peek()
	u.Rewind()
	return nil
}

func (u *Update) readStatic(c *field.Reader) {
	un, rest, err := u.encoding.Read(c.Peek(), &u.static)
	if err != nil {
		c.Fail(err)
		return
	}
	if un.Row == nil || !un.Row.Static {
		c.Failf("expected a static row")
		return
	}
	c.Skip(c.Len() - len(rest))
	u.hasStatic = !un.Row.IsEmpty()
}

// Rewind restarts the iteration at the first row.
func (u *Update) Rewind() {
	u.rest = u.body
	u.open = Live()
	u.started = false
}

// Check validates the whole update and rewinds.
func (u *Update) Check() error {
	u.Rewind()
	for {
		un, err := u.Next()
		if err != nil {
			return err
		}
		if un == nil {
			u.Rewind()
			return nil
		}
	}
}

// IsEmpty reports whether the update changes nothing.
func (u *Update) IsEmpty() bool { return len(u.body) == 0 && !u.hasStatic && u.deletion.IsLive() }

// OnlyDeletes reports whether the update is well-formed, not empty, and consists of tombstones. It rewinds the update.
func (u *Update) OnlyDeletes() bool {
	if u.IsEmpty() || (u.hasStatic && !u.StaticRow().onlyDeletes()) {
		return false
	}

	u.Rewind()
	defer u.Rewind()
	for {
		un, err := u.Next()
		if un == nil || err != nil {
			return err == nil
		}
		if un.Row != nil && !un.Row.onlyDeletes() {
			return false
		}
	}
}

// Deletes returns the part of p for which Update.OnlyDeletes would hold: its deletion, its range tombstones, and the
// rows that have only tombstones. The rows of p must not be in pieces.
func Deletes(p Partition) Partition { return deletes{p} }

type deletes struct{ Partition }

// StaticRow implements Partition.
func (d deletes) StaticRow() *Row {
	if r := d.Partition.StaticRow(); r != nil && r.onlyDeletes() {
		return r
	}
	return nil
}

// Next implements Partition.
func (d deletes) Next() (*Unfiltered, error) {
	for {
		u, err := d.Partition.Next()
		if err != nil || u == nil || u.Row == nil || u.Row.onlyDeletes() {
			return u, err
		}
	}
}

func (r *Row) onlyDeletes() bool {
	hasMarker := !r.Liveness.IsEmpty() && r.Liveness.TTL != DeadTTL
	return !hasMarker && !slices.ContainsFunc(r.Cells, func(c Cell) bool { return c.Flags&Tombstone == 0 })
}

// Size returns the encoded size of the rows and markers.
func (u *Update) Size() int { return len(u.body) }

// Table returns the table that was passed to Reset.
func (u *Update) Table() *schema.Table { return u.encoding.Table }

// Bases returns the bases of the update's delta encoding.
func (u *Update) Bases() (timestamp, localTime int64) {
	return u.encoding.Timestamp, u.encoding.LocalTime
}

// Key implements Partition.
func (u *Update) Key() Key { return u.key }

// Deletion implements Partition.
func (u *Update) Deletion() Deletion { return u.deletion }

// StaticRow implements Partition.
func (u *Update) StaticRow() *Row {
	if !u.hasStatic {
		return nil
	}
	return &u.static.row
}

// Next implements Partition.
func (u *Update) Next() (*Unfiltered, error) {
	for {
		if len(u.rest) == 0 {
			if !u.open.IsLive() {
				return nil, wrap("decode update", u.encoding.Table, errors.New("unclosed range tombstone"))
			}
			return nil, nil
		}
		un, rest, err := u.encoding.Read(u.rest, &u.scratch)
		if err == nil {
			err = u.checkOrder(un)
		}
		if err != nil {
			return nil, wrap("decode update", u.encoding.Table, err)
		}
		u.read, u.rest = u.rest, rest
		if un.Row == nil || !un.Row.IsEmpty() {
			return un, nil
		}
	}
}

// AppendRow appends the row that Next returned last, encoded in the given form and relative to the update's Bases. It
// is cheaper than Encoding.AppendRow, because it can usually copy the bytes that it has just decoded.
func (u *Update) AppendRow(dst []byte, form Form) []byte {
	e := u.encoding
	e.Form = form
	return e.appendRead(dst, u.read, u.rest, &u.scratch)
}

// checkOrder checks that un is valid after the rows and markers read so far.
func (u *Update) checkOrder(un *Unfiltered) error {
	order := un.Order()
	if u.started && bytes.Compare(order, u.last) <= 0 {
		return errors.New("rows out of order")
	}
	u.last = append(u.last[:0], order...)
	u.started = true
	switch {
	case un.Row != nil && un.Row.Static:
		return errors.New("unexpected static row")
	case un.Marker != nil && un.Marker.Before != u.open:
		return errors.New("marker does not match the open range tombstone")
	case un.Marker != nil:
		u.open = un.Marker.After
	}
	return nil
}

// Close implements Partition. The Update may be Reset again.
func (u *Update) Close() error { return nil }

// Order returns the byte-comparable position of u.
func (u *Unfiltered) Order() []byte {
	if u.Row != nil {
		return u.Row.Clustering.Order
	}
	return u.Marker.Bound.Order
}

// AppendMutation appends a mutation that consists of the given encoded updates, which are applied atomically.
func AppendMutation(dst []byte, updates ...[]byte) []byte {
	size := types.UnsignedVIntMax
	for _, u := range updates {
		size += types.UnsignedVIntMax + len(u)
	}
	dst = slices.Grow(dst, size)

	dst = types.AppendUnsignedVInt(dst, uint64(len(updates)))
	for _, u := range updates {
		dst = field.AppendBlock(dst, u)
	}
	return dst
}

// Mutation iterates over the updates of an encoded mutation. The zero value is an empty mutation.
type Mutation struct {
	left uint64
	cur  field.Reader
}

// ReadMutation returns an iterator over the mutation b.
func ReadMutation(b []byte) Mutation {
	m := Mutation{cur: field.Read(b)}
	m.left = m.cur.Uvint()
	if m.left == 0 {
		m.cur.Failf("no updates")
	}
	return m
}

// Next returns the next encoded update. ok is false at the end and after an error (see Err).
func (m *Mutation) Next() (update []byte, ok bool) {
	if m.left == 0 || !m.cur.OK() {
		return nil, false
	}
	m.left--
	update = m.cur.Block()
	if m.left == 0 && m.cur.Len() > 0 {
		m.cur.Failf("%d trailing bytes", m.cur.Len())
	}
	return update, m.cur.OK()
}

// Updates returns the encoded updates of all the given mutations.
func Updates(mutations ...[]byte) (updates [][]byte, err error) {
	for _, b := range mutations {
		m := ReadMutation(b)
		for update, ok := m.Next(); ok; update, ok = m.Next() {
			updates = append(updates, update)
		}
		if m.Err() != nil {
			return nil, m.Err()
		}
	}
	return updates, nil
}

// Len returns the number of updates that remain.
func (m *Mutation) Len() int { return int(min(m.left, uint64(m.cur.Len()))) }

// Err returns the decoding error, if any.
func (m *Mutation) Err() error {
	if m.cur.OK() {
		return nil
	}
	return fmt.Errorf("row: decode mutation: %w", m.cur.Err())
}

// CheckMutation validates an untrusted mutation as far as is possible without the schema: its framing and the header of
// each update.
func CheckMutation(b []byte) error {
	m := ReadMutation(b)
	for {
		update, ok := m.Next()
		if !ok {
			return m.Err()
		}
		if _, _, err := PeekUpdate(update); err != nil {
			return err
		}
	}
}
