package row

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/token"
)

// Flags of an encoded Command.
const (
	commandKeys     = 0x01
	commandReversed = 0x02
	commandStatics  = 0x04
	commandRegulars = 0x08
	commandAfter    = 0x10
	commandLimits   = 0x20
	commandMatching = 0x40 // there are predicates
	commandNearest  = 0x80
)

// Encodings of a slice bound.
const (
	edgeOpen = iota
	edgeOrder
	edgeBefore // before all rows with the prefix that follows
	edgeAfter
)

// Flags of a partition range bound.
const (
	boundOpen      = 0x01
	boundKey       = 0x02
	boundInclusive = 0x04
)

// skipStaticCount stands for Filter.SkipStatic in place of the number of selected static columns.
const skipStaticCount = 1 << 16

// predicateElement is set in the operator byte of a predicate on a map element.
const predicateElement = 0x80

// The last byte of a Clustering.Order says whether it is the position before all rows with a prefix, a row, or the
// position after all rows with a prefix. types.AppendBound and types.AppendClustering write these values.
const (
	OrderBefore = 0x20
	OrderRow    = 0x38
	OrderAfter  = 0x60
)

// AppendCommand appends the encoding of a command for another node. Columns are identified by ID, so that a node with a
// slightly older or newer schema reads the same columns. The fields that have no flag come last: SampleSize and
// RowBytesMax unless both are 0, and after them the element ranges, to the end of the command.
func AppendCommand(dst []byte, c *Command) []byte {
	var flags byte
	set := func(bit byte, on bool) {
		if on {
			flags |= bit
		}
	}
	set(commandKeys, c.Keys != nil)
	set(commandReversed, c.Filter.Reversed)
	set(commandStatics, c.Filter.Statics != nil || c.Filter.SkipStatic)
	set(commandRegulars, c.Filter.Regulars != nil)
	set(commandAfter, c.After != nil)
	set(commandLimits, c.Limits != Limits{})
	set(commandMatching, len(c.Predicates) > 0)
	set(commandNearest, c.Nearest != nil)

	dst = append(dst, flags)
	dst = append(dst, c.Table.ID[:]...)
	dst = types.AppendVInt(dst, c.Now)

	if c.Keys != nil {
		dst = types.AppendUnsignedVInt(dst, uint64(len(c.Keys)))
		for i := range c.Keys {
			dst = field.AppendBlock(dst, c.Keys[i].Bytes)
		}
	} else {
		dst = appendRangeBound(appendRangeBound(dst, &c.Start), &c.End)
	}

	dst = types.AppendUnsignedVInt(dst, uint64(len(c.Filter.Slices)))
	for i := range c.Filter.Slices {
		s := &c.Filter.Slices[i]
		dst = appendEdge(dst, s.Start, s.StartValues, s.StartSize)
		dst = appendEdge(dst, s.End, s.EndValues, s.EndSize)
	}

	if c.Filter.SkipStatic {
		dst = types.AppendUnsignedVInt(dst, skipStaticCount)
	} else {
		dst = appendMask(dst, c.Table.Statics, c.Filter.Statics)
	}
	dst = appendMask(dst, c.Table.Regulars, c.Filter.Regulars)

	if c.After != nil {
		dst = field.AppendBlock(field.AppendBlock(dst, c.After), c.AfterValues)
	}
	if flags&commandLimits != 0 {
		for _, n := range [...]int{c.Limits.Rows, c.Limits.PerPartition, c.Limits.Partitions} {
			dst = types.AppendUnsignedVInt(dst, uint64(min(n, math.MaxInt32)))
		}
	}
	if flags&commandMatching != 0 {
		dst = appendPredicates(dst, c)
	}
	if n := c.Nearest; n != nil {
		dst = types.AppendUnsignedVInt(types.AppendUnsignedVInt(dst, uint64(n.Column.ID)), uint64(n.Rows))
		dst = field.AppendBlock(dst, n.To)
	}
	if c.SampleSize > 0 || c.RowBytesMax > 0 {
		dst = types.AppendUnsignedVInt(dst, uint64(c.SampleSize))
		dst = types.AppendUnsignedVInt(dst, uint64(min(c.RowBytesMax, math.MaxInt32)))
		dst = appendElementRanges(dst, c.Filter.Elements)
	}
	return dst
}

func appendPredicates(dst []byte, c *Command) []byte {
	n := uint64(len(c.Predicates)) << 1
	if c.MultiReplica {
		n |= 1
	}
	dst = types.AppendUnsignedVInt(dst, n)
	for i := range c.Predicates {
		p := &c.Predicates[i]
		dst = types.AppendUnsignedVInt(dst, uint64(p.Column.ID))
		op := byte(p.Op)
		if p.Element != nil {
			op |= predicateElement
		}
		dst = append(dst, op)
		if p.Element != nil {
			dst = field.AppendBlock(dst, p.Element)
		}
		dst = types.AppendUnsignedVInt(dst, uint64(len(p.Values)))
		for _, v := range p.Values {
			dst = field.AppendBlock(dst, v)
		}
	}
	return dst
}

func appendRangeBound(dst []byte, b *Bound) []byte {
	switch {
	case b.Open:
		return append(dst, boundOpen)
	case b.Inclusive && b.HasKey:
		dst = append(dst, boundInclusive|boundKey)
	case b.HasKey:
		dst = append(dst, boundKey)
	case b.Inclusive:
		dst = append(dst, boundInclusive)
	default:
		dst = append(dst, 0)
	}
	if !b.HasKey {
		dst = binary.BigEndian.AppendUint64(dst, b.Key.Prefix)
	}
	return field.AppendBlock(dst, b.Key.Bytes)
}

func appendEdge(dst, order, values []byte, size int) []byte {
	switch {
	case len(order) == 0:
		return append(dst, edgeOpen)
	case values == nil || order[len(order)-1] == OrderRow:
		return field.AppendBlock(append(dst, edgeOrder), order)
	case order[len(order)-1] == OrderAfter:
		dst = append(dst, edgeAfter)
	default:
		dst = append(dst, edgeBefore)
	}
	dst = types.AppendUnsignedVInt(dst, uint64(size))
	return append(dst, values...)
}

func appendMask(dst []byte, columns []*schema.Column, mask []bool) []byte {
	if mask == nil {
		return dst
	}
	n := 0
	for _, on := range mask {
		if on {
			n++
		}
	}
	dst = types.AppendUnsignedVInt(dst, uint64(n))
	for i, on := range mask {
		if on {
			dst = types.AppendUnsignedVInt(dst, uint64(columns[i].ID))
		}
	}
	return dst
}

// CommandReader decodes Commands. A reused CommandReader does not allocate.
type CommandReader struct {
	command Command
	keys    []Key
	slices  []Slice
	masks   []bool
	tests   []Predicate
	values  [][]byte // backs the Values of tests
	nearest Nearest
	scratch Scratch // backs the Orders of slice bounds
}

// ErrNoTable means that a command refers to a table that this node does not know.
var ErrNoTable = errors.New("unknown table")

// Read decodes a command, using find to look up its table. The result aliases b and r and is valid until the next Read.
func (r *CommandReader) Read(b []byte, find func(schema.TableID) *schema.Table, p token.Partitioner) (*Command, error) {
	c := field.Read(b)
	flags := c.Byte()
	var id schema.TableID
	copy(id[:], c.Take(uint64(len(id))))
	if !c.OK() {
		return nil, fmt.Errorf("row: decode command: %w", c.Err())
	}

	t := find(id)
	if t == nil {
		return nil, fmt.Errorf("row: decode command for table %s: %w", id, ErrNoTable)
	}

	r.command = Command{Table: t, Now: c.Vint()}
	r.keys = r.keys[:0]
	r.slices = r.slices[:0]
	r.masks = r.masks[:0]
	r.scratch.bytes = r.scratch.bytes[:0]

	out := &r.command
	if flags&commandKeys != 0 {
		r.readKeys(&c, p)
	} else {
		out.Start, out.End = readRangeBound(&c, p), readRangeBound(&c, p)
	}

	r.readSlices(&c, t)
	out.Filter.Reversed = flags&commandReversed != 0
	if flags&commandStatics != 0 {
		count := c.Uvint()
		if count == skipStaticCount {
			out.Filter.SkipStatic = true
			count = 0
		}
		out.Filter.Statics = r.readMask(&c, t, t.Statics, count)
	}
	if flags&commandRegulars != 0 {
		out.Filter.Regulars = r.readMask(&c, t, t.Regulars, c.Uvint())
	}

	if flags&commandAfter != 0 {
		readAfter(&c, out)
	}
	if flags&commandLimits != 0 {
		for _, to := range [...]*int{&out.Limits.Rows, &out.Limits.PerPartition, &out.Limits.Partitions} {
			*to = int(min(c.Uvint(), math.MaxInt32))
		}
	}
	if flags&commandMatching != 0 {
		r.readPredicates(&c, t)
	}
	if flags&commandNearest != 0 {
		r.readNearest(&c, t)
	}

	if c.OK() && c.Len() > 0 {
		out.SampleSize, out.RowBytesMax = int(c.UvintUpTo(math.MaxInt32)), int(c.UvintUpTo(math.MaxInt32))
		if c.OK() && out.SampleSize == 0 && out.RowBytesMax == 0 {
			c.Failf("empty limits for large rows")
		}
		out.Filter.Elements = readElementRanges(&c, t)
	}

	if c.Len() > 0 {
		c.Failf("%d trailing bytes", c.Len())
	}
	if !c.OK() {
		return nil, wrap("decode command", t, c.Err())
	}
	return out, nil
}

func (r *CommandReader) readKeys(c *field.Reader, p token.Partitioner) {
	n := c.Uvint()
	if n > uint64(c.Len()) {
		c.Failf("key count %d exceeds the remaining %d bytes", n, c.Len())
	}
	for i := uint64(0); i < n && c.OK(); i++ {
		k := c.Block()
		if len(k) > KeySizeMax || len(k) == 0 {
			c.Failf("invalid partition key length %d", len(k))
			return
		}
		r.keys = append(r.keys, Key{Prefix: p.Prefix(k), Bytes: k})
	}
	r.command.Keys = r.keys
	if r.keys == nil {
		r.command.Keys = []Key{}
	}
}

func readRangeBound(c *field.Reader, p token.Partitioner) Bound {
	flags := c.Byte()
	if flags == boundOpen {
		return Bound{Open: true}
	}
	if flags&^byte(boundKey|boundInclusive) != 0 {
		c.Failf("invalid bound flags %#x", flags)
		return Bound{}
	}
	b := Bound{HasKey: flags&boundKey != 0, Inclusive: flags&boundInclusive != 0}
	if !b.HasKey {
		if prefix := c.Take(8); prefix != nil {
			b.Key.Prefix = binary.BigEndian.Uint64(prefix)
		}
	}
	b.Key.Bytes = c.Block()
	if b.HasKey && c.OK() {
		b.Key.Prefix = p.Prefix(b.Key.Bytes)
	}
	return b
}

func (r *CommandReader) readSlices(c *field.Reader, t *schema.Table) {
	n := c.Uvint()
	if n > uint64(c.Len()) {
		c.Failf("slice count %d exceeds the remaining %d bytes", n, c.Len())
	}
	for i := uint64(0); i < n && c.OK(); i++ {
		var s Slice
		s.Start, s.StartValues, s.StartSize = r.readEdge(c, t)
		s.End, s.EndValues, s.EndSize = r.readEdge(c, t)
		r.slices = append(r.slices, s)
	}
	r.command.Filter.Slices = r.slices
}

func (r *CommandReader) readEdge(c *field.Reader, t *schema.Table) (order, values []byte, size int) {
	switch kind := c.Byte(); kind {
	case edgeOpen:
	case edgeOrder:
		if order = c.Block(); len(order) == 0 {
			c.Failf("empty slice bound")
		}
	case edgeBefore, edgeAfter:
		n := c.Uvint()
		if n > uint64(len(t.Clustering)) {
			c.Failf("slice bound has too many components (%d)", n)
			break
		}
		// readClustering may reallocate the scratch buffer. The bounds that were read earlier stay valid, because they
		// still point into the old buffer.
		at := readClustering(c, t, int(n), true, kind == edgeAfter, &r.scratch)
		return at.Order, at.Values, int(n)
	default:
		c.Failf("invalid slice bound kind %d", kind)
	}
	return order, nil, 0
}

// readAfter decodes Command.After, the row after which a page resumes, and Command.AfterValues, which may be absent.
func readAfter(c *field.Reader, out *Command) {
	out.After = c.Block()
	values := c.Block()
	if c.OK() && len(out.After) == 0 {
		c.Failf("empty resume position")
	}
	if len(values) == 0 {
		return
	}
	vs := ReadValues(out.Table.ClusteringTypes(), len(out.Table.Clustering), values)
	for ok := true; ok; {
		_, ok = vs.Next()
	}
	if vs.Err() != nil || len(vs.Rest()) > 0 {
		c.Failf("invalid clustering values in resume position")
	}
	out.AfterValues = values
}

// readMask reads a list of column IDs as a mask. Columns that this node does not have are ignored.
// readMask reads the IDs of n selected columns.
func (r *CommandReader) readMask(c *field.Reader, t *schema.Table, columns []*schema.Column, n uint64) []bool {
	from := len(r.masks)
	for range columns {
		r.masks = append(r.masks, false)
	}
	mask := r.masks[from:len(r.masks):len(r.masks)]
	for i := uint64(0); i < n && c.OK(); i++ {
		id := c.Uvint()
		if id > math.MaxUint16 {
			c.Failf("invalid column ID %d", id)
			break
		}
		col := t.ColumnByID(schema.ColumnID(id))
		if col != nil && col.Position < len(columns) && columns[col.Position] == col {
			mask[col.Position] = true
		}
	}
	return mask
}

// nearestMax limits the rows that a vector search returns.
const nearestMax = 1 << 16

func (r *CommandReader) readNearest(c *field.Reader, t *schema.Table) {
	id, rows := c.Uvint(), c.Uvint()
	r.nearest = Nearest{Rows: int(min(rows, nearestMax)), To: c.Block()}
	if id <= math.MaxUint16 {
		r.nearest.Column = t.ColumnByID(schema.ColumnID(id))
	}
	if c.OK() && (r.nearest.Column == nil || r.nearest.Column.Type.Kind != types.Vector) {
		c.Failf("vector search on column ID %d, which is not a vector column on this node", id)
	}
	r.command.Nearest = &r.nearest
}

func (r *CommandReader) readPredicates(c *field.Reader, t *schema.Table) {
	r.tests, r.values = r.tests[:0], r.values[:0]
	n := c.Uvint()
	r.command.MultiReplica = n&1 != 0
	if n >>= 1; n > uint64(c.Len()) || n == 0 {
		c.Failf("invalid predicate count %d with %d bytes remaining", n, c.Len())
	}

	for i := uint64(0); i < n && c.OK(); i++ {
		id := c.Uvint()
		p := Predicate{}
		if id <= math.MaxUint16 {
			p.Column = t.ColumnByID(schema.ColumnID(id))
		}
		op := c.Byte()
		p.Op = Operator(op &^ predicateElement)
		if op&predicateElement != 0 {
			p.Element = orEmpty(c.Block())
		}

		from, count := len(r.values), c.Uvint()
		if count > uint64(c.Len()) {
			c.Failf("value count %d exceeds the remaining %d bytes", count, c.Len())
		}
		for j := uint64(0); j < count && c.OK(); j++ {
			r.values = append(r.values, orEmpty(c.Block()))
		}
		p.Values = r.values[from:len(r.values):len(r.values)]

		if !c.OK() {
			return
		}
		if err := p.check(t); err != nil {
			c.Fail(err)
			return
		}
		p.SortValues() // a coordinator of an earlier release has not
		r.tests = append(r.tests, p)
	}
	r.command.Predicates = r.tests
}
