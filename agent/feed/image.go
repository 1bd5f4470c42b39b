package feed

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"math"
	"slices"
	"strconv"
	"strings"

	"helenus/agent/query/expr"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// eventLayout describes the events of one kind of row in a table.
type eventLayout struct {
	table *schema.Table
	part  string // empty for the table's ordinary rows
	topic string
	keys  []*schema.Column
	// keySchema and valueSchema are Kafka Connect's schemas. They are nil if the events have none.
	keySchema, valueSchema []byte
}

// forKey returns the layout for the row with a primary key: l, unless appendKey sends a boolean of that key as a
// string.
func (l *eventLayout) forKey(parts [][]byte, values []*schema.Column) *eventLayout {
	if l.keySchema == nil {
		return l
	}
	for i, v := range parts {
		if c := l.keys[i]; c.Type.Kind == types.Boolean && c.Kind != schema.Clustering && isAmbiguous(c, v) {
			other := *l
			other.keys = slices.Clone(l.keys)
			other.keys[i] = &schema.Column{Name: c.Name, Kind: c.Kind, Type: types.Native(types.Text)}
			other.keySchema, other.valueSchema = connectSchemas(&other, values)
			l = &other
		}
	}
	return l
}

// tableLayouts has the layouts of a table's rows, and of its static rows.
type tableLayouts struct {
	rows, static eventLayout
	slots        slotMap
}

func newTableLayouts(t *schema.Table, slots slotMap, withSchema bool) *tableLayouts {
	s := &tableLayouts{
		rows:   eventLayout{table: t, keys: slices.Concat(t.PartitionKey, t.Clustering)},
		static: eventLayout{table: t, keys: t.PartitionKey, part: "static"},
		slots:  slots,
	}
	if t.Compact == schema.Sparse { // CQL shows only the static row; the others are undeclared Thrift columns
		s.rows.part, s.static.part = "dynamic", ""
	}
	for _, one := range []*eventLayout{&s.rows, &s.static} {
		one.topic = strings.TrimSuffix(t.QualifiedName()+"."+one.part, ".")
		if withSchema {
			one.keySchema, one.valueSchema = connectSchemas(one, row.ColumnsOf(t, one == &s.static))
		}
	}
	return s
}

// image is the state of a row, as JSON objects.
type image struct {
	layout   *eventLayout
	slot     int
	position []byte // nil unless a range deletion can select the row
	key      []byte
	after    []byte // nil if the row does not exist
	expires  []byte // nil if nothing in it expires
	unread   bool   // the row exists, but after has only its key
	oldest   int64  // the lowest timestamp of what is live, or math.MaxInt64
}

// envelopeBytes is about what an event adds to its row.
const envelopeBytes = 320

// size estimates the size of an event without its change.
func (im *image) size() int {
	schemas := len(im.layout.keySchema) + len(im.layout.valueSchema)
	return envelopeBytes + len(im.position) + len(im.key) + len(im.after) + len(im.expires) + schemas
}

// imageBuilder builds row images, and reuses its buffers between rows.
type imageBuilder struct {
	keysOnly     bool // the rows have no values
	expansionMax int  // a row with a larger expansion gets only its key

	text  []byte
	parts [][]byte
	live  []row.Cell
}

// image returns the parts of a row that are live at the Unix time now, in seconds.
func (ib *imageBuilder) image(all *tableLayouts, key []byte, r *row.Row, now int64) image {
	t := all.rows.table
	m := image{layout: &all.static, slot: all.slots.slotOf(key)}
	ib.parts = types.SplitKey(ib.parts[:0], key, len(t.PartitionKey))
	if !r.Static {
		m.layout, ib.parts = &all.rows, appendClustering(ib.parts, t, len(t.Clustering), r.Clustering)
	}
	if !r.Static && len(t.Clustering) > 0 {
		m.position = positionOf(key, r.Clustering.Order)
	}

	ib.text = appendKey(ib.text[:0], m.layout.keys, ib.parts)
	columns := row.ColumnsOf(t, r.Static)
	m.layout = m.layout.forKey(ib.parts, columns)
	m.key = bytes.Clone(ib.text)

	ib.live = ib.live[:0]
	m.oldest = math.MaxInt64
	if r.Liveness.IsLive(now) {
		m.oldest = r.Liveness.Timestamp
	}
	for i := range r.Cells {
		if r.Cells[i].IsLive(now) {
			ib.live = append(ib.live, r.Cells[i])
			m.oldest = min(m.oldest, r.Cells[i].Timestamp)
		}
	}

	if len(ib.live) == 0 && !r.Liveness.IsLive(now) {
		return m
	}
	if ib.keysOnly || expansion(columns, ib.live, ib.expansionMax) > ib.expansionMax {
		m.after, m.unread = m.key, true
		return m
	}

	b := ib.text[:len(ib.text)-1]
	eachColumn(columns, ib.live, func(c *schema.Column, cells []row.Cell) {
		b = appendValue(appendName(b, c.Name), c.Type, valueOf(c, cells))
	})
	ib.text = append(b, '}')
	m.after, m.expires = bytes.Clone(ib.text), expiryOf(columns, ib.live, r.Liveness, now)
	return m
}

// positionOf returns text that sorts the rows and bounds of a partition in their order, and apart from the rows and
// bounds of all other partitions. Consumers thus need no comparators to apply a range deletion. They store it, so it
// must never change.
func positionOf(partitionKey, order []byte) []byte {
	const hashBytes = 16
	sum := sha256.Sum256(partitionKey)
	b := make([]byte, 0, hex.EncodedLen(hashBytes+len(order)))
	return hex.AppendEncode(hex.AppendEncode(b, sum[:hashBytes]), order)
}

// expansion estimates by how many bytes the JSON of some cells exceeds a small multiple of their size, without making
// it. A value of a few hundred bytes can have gigabytes of text. The result is inexact above limit.
func expansion(columns []*schema.Column, cells []row.Cell, limit int) (n int) {
	const usualFactor = 4
	eachColumn(columns, cells, func(c *schema.Column, cells []row.Cell) {
		if len(cells) == 0 || n > limit {
			return
		}
		n += len(c.Name)
		if !canExpand(c.Type) {
			return
		}
		v := valueOf(c, cells)
		meter := expr.Meter{BytesMax: limit + usualFactor*len(v)}
		size, err := meter.TextBytes(c.Type, v)
		n += max(0, size-usualFactor*len(v))
		if err != nil {
			n = limit + 1
		}
	})
	return n
}

// canExpand reports whether the cost of a value's JSON can be out of proportion to the value's size.
func canExpand(t *types.Type) bool {
	return len(t.Elems) > 0 || t.Kind == types.VarInt || t.Kind == types.Decimal
}

func appendClustering(parts [][]byte, t *schema.Table, size int, c row.Clustering) [][]byte {
	parts, _ = row.ReadValues(t.ClusteringTypes(), size, c.Values).
		All(parts)
		// they were checked when they were decoded
	return parts
}

// eachColumn visits the columns with their cells, except the placeholder of a compact table without a value.
func eachColumn(columns []*schema.Column, cells []row.Cell, visit func(*schema.Column, []row.Cell)) {
	for i, c := range columns {
		n := 0
		for n < len(cells) && int(cells[n].Column) == i {
			n++
		}
		if c.Type.Kind != types.Empty {
			visit(c, cells[:n])
		}
		cells = cells[n:]
	}
}

// valueOf returns the CQL value that some cells of a column make up, or nil if there are none.
func valueOf(c *schema.Column, cells []row.Cell) []byte {
	switch {
	case len(cells) == 0:
		return nil
	case c.Type.Kind == types.Counter:
		return binary.BigEndian.AppendUint64(nil, uint64(row.CounterSum(cells[0].Value)))
	case !c.IsComplex():
		return orEmpty(cells[0].Value)
	case c.Type.Kind == types.UDT:
		fields := make([][]byte, len(c.Type.Elems))
		for i := range cells {
			if at := fieldOf(&cells[i]); at < len(fields) {
				fields[at] = orEmpty(cells[i].Value)
			}
		}
		return types.EncodeFields(fields)
	}
	b := types.AppendCount(nil, len(cells))
	for i := range cells {
		if c.Type.Kind != types.List {
			b = types.AppendElement(b, orEmpty(cells[i].Path))
		}
		if c.Type.Kind != types.Set {
			b = types.AppendElement(b, orEmpty(cells[i].Value))
		}
	}
	return b
}

func fieldOf(c *row.Cell) int { return int(binary.BigEndian.Uint16(c.Path)) }

func orEmpty(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}

// expiryOf returns the Unix seconds at which a row and its live cells expire, or nil if none does.
func expiryOf(columns []*schema.Column, live []row.Cell, marker row.Liveness, now int64) []byte {
	expires := func(c row.Cell) bool { return c.LocalTime != row.NoDeletionTime }
	var last int64
	if marker.IsLive(now) {
		last = marker.LocalTime
	}
	for i := range live {
		last = max(last, live[i].LocalTime)
	}
	if last == row.NoDeletionTime && !slices.ContainsFunc(live, expires) {
		return nil
	}

	b := append(appendExpiry([]byte(`{"row":`), last), `,"columns":{`...)
	const noFields = `,"fields":{`
	fields := []byte(noFields)
	eachColumn(columns, live, func(c *schema.Column, cells []row.Cell) {
		if !slices.ContainsFunc(cells, expires) {
			return
		}
		b = appendName(b, c.Name)
		if !c.IsComplex() {
			b = appendExpiry(b, cells[0].LocalTime)
			return
		}
		b = append(b, '[')
		for i := range cells {
			b = appendExpiry(appendComma(b), cells[i].LocalTime)
		}
		b = append(b, ']')
		if c.Type.Kind == types.UDT {
			fields = append(appendName(fields, c.Name), '[')
			for i := range cells {
				fields = strconv.AppendInt(appendComma(fields), int64(fieldOf(&cells[i])), 10)
			}
			fields = append(fields, ']')
		}
	})

	b = append(b, '}')
	if len(fields) > len(noFields) {
		b = append(b, fields...)
		b = append(b, '}')
	}
	return append(b, '}')
}

func appendExpiry(b []byte, second int64) []byte {
	if second == row.NoDeletionTime {
		return append(b, "null"...)
	}
	return strconv.AppendInt(b, second, 10)
}

// appendComma separates the next member of an open JSON object or array from the one before it, if there is one.
func appendComma(b []byte) []byte {
	if last := b[len(b)-1]; last == '{' || last == '[' {
		return b
	}
	return append(b, ',')
}

func appendName(b []byte, name string) []byte {
	return append(types.AppendJSONString(appendComma(b), name), ':')
}

// appendValue appends a CQL value as Kafka Connect's JSON converter expects its connectType.
func appendValue(b []byte, t *types.Type, v []byte) []byte {
	switch kind := connectType(t); {
	case v == nil:
		return append(b, "null"...)
	case kind == "bytes":
		return append(base64.StdEncoding.AppendEncode(append(b, '"'), v), '"')
	case kind == "string":
		from := len(b)
		if b = t.AppendJSON(b, v); b[from] == '"' {
			return b
		}
		return types.AppendJSONString(b[:from], string(b[from:]))
	case len(v) == 0:
		return append(b, "null"...)
	case t.Kind == types.Timestamp:
		return types.Native(types.BigInt).AppendJSON(b, v)
	}
	return t.AppendJSON(b, v)
}

// appendChange appends a write to a row as a JSON object.
func appendChange(b []byte, t *schema.Table, r *row.Row) []byte {
	var buffer [writesPerRowMax]int64
	at := int64(row.NoTimestamp)
	ttl := r.Liveness.TTL
	for _, one := range writeTimes(buffer[:0], r) {
		at = max(at, one)
	}
	for i := range r.Cells {
		at, ttl = max(at, r.Cells[i].Timestamp), max(ttl, r.Cells[i].WrittenTTL())
	}

	b = strconv.AppendInt(append(b, `{"timestamp":`...), at, 10)
	if ttl > 0 {
		b = strconv.AppendInt(appendName(b, "ttl"), int64(ttl), 10)
	}
	if !r.Deletion.IsLive() {
		b = append(b, `,"delete":true`...)
	}
	if !r.Liveness.IsEmpty() {
		b = append(b, `,"insert":true`...)
	}

	b = append(b, `,"columns":{`...)
	eachColumn(row.ColumnsOf(t, r.Static), r.Cells, func(c *schema.Column, cells []row.Cell) {
		cleared := slices.ContainsFunc(
			r.Complex,
			func(d row.ComplexDeletion) bool { return int(d.Column) == c.Position },
		)
		if cleared || len(cells) > 0 {
			b = appendColumnChange(appendName(b, c.Name), c, cells, cleared)
		}
	})
	return append(b, "}}"...)
}

func appendColumnChange(b []byte, c *schema.Column, cells []row.Cell, cleared bool) []byte {
	isDead := func(c row.Cell) bool { return !c.IsLive(0) }
	switch {
	case c.IsComplex():
	case isDead(cells[0]):
		return append(b, "null"...)
	case c.Type.Kind == types.Counter: // the log has a node's total, not the increment
		return append(b, "{}"...)
	default:
		return appendValue(b, c.Type, valueOf(c, cells))
	}

	b = append(b, '{')
	if cleared {
		b = append(b, `"clear":true`...)
	}
	added := slices.DeleteFunc(slices.Clone(cells), isDead)
	if len(added) > 0 {
		b = c.Type.AppendJSON(appendName(b, "add"), valueOf(c, added))
	}

	if len(added) < len(cells) {
		b = append(appendName(b, "remove"), '[')
		for _, cell := range cells {
			if isDead(cell) {
				b = row.PathType(c).AppendJSON(appendComma(b), orEmpty(cell.Path))
			}
		}
		b = append(b, ']')
	}
	return append(b, '}')
}
