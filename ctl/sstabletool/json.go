package sstabletool

import (
	"slices"
	"strconv"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// jsonFormat writes the JSON of sstabledump 5.0. It also has the same white space, because people search such dumps
// with grep.
type jsonFormat struct {
	*output
	rawTimes bool
	lines    bool     // no white space, and one document per partition
	now      int64    // Unix seconds
	names    [][]byte // the JSON of the column names, by column ID
	scratch  []byte

	depth  int
	empty  bool // the innermost object or array has no entry yet
	inline bool // the fields of an object are separated by spaces instead of line breaks

	second     int64 // the time last printed
	secondText []byte
}

func newJSON(out *output, o *dumpOptions, now int64) *jsonFormat {
	j := &jsonFormat{output: out, rawTimes: o.rawTimes, lines: o.lines && !o.keysOnly, now: now, empty: true}
	j.names = make([][]byte, out.def.NextColumnID)
	for _, c := range slices.Concat(out.def.Statics, out.def.Regulars) {
		j.names[c.ID] = types.AppendJSONString(nil, types.QuoteName(c.Name))
	}
	return j
}

// document writes the outermost array around the output of body. After an error it leaves the array open, so that no
// parser mistakes the output for complete.
func (j *jsonFormat) document(body func() error) error {
	if !j.lines {
		j.open('[')
	}
	err := body()
	if err == nil && !j.lines {
		j.close(']')
	}
	if !j.lines || (err != nil && j.depth > 0) {
		j.text("\n")
	}
	return err
}

func (j *jsonFormat) space() {
	const indentation = "\n                " // for the deepest level
	switch {
	case j.lines:
	case j.inline:
		j.text(" ")
	default:
		j.text(indentation[:1+2*j.depth])
	}
}

// next starts an entry of an object or array.
func (j *jsonFormat) next() {
	if !j.empty {
		j.text(",")
	}
	j.empty = false
	j.space()
}

func (j *jsonFormat) open(bracket byte) {
	j.b = append(j.b, bracket)
	j.depth++
	j.empty = true
}

func (j *jsonFormat) close(bracket byte) {
	j.depth--
	j.inline = j.inline || j.empty
	j.space()
	j.b = append(j.b, bracket)
	j.empty = false
	j.inline = false
}

// openInline opens an object or array that is written on one line.
func (j *jsonFormat) openInline(bracket byte) {
	j.open(bracket)
	j.inline = true
}

func (j *jsonFormat) field(name string) {
	j.next()
	j.b = append(j.b, '"')
	j.b = append(j.b, name...)
	if j.lines {
		j.text(`":`)
	} else {
		j.text(`" : `)
	}
}

func (j *jsonFormat) number(name string, n int64) {
	j.field(name)
	j.b = strconv.AppendInt(j.b, n, 10)
}

// word writes a field whose value needs no escaping.
func (j *jsonFormat) word(name, value string) {
	j.field(name)
	j.b = append(j.b, '"')
	j.b = append(j.b, value...)
	j.b = append(j.b, '"')
}

// textOf writes a value of any type as a JSON string.
func (j *jsonFormat) textOf(t *types.Type, v []byte) {
	j.scratch = t.AppendPlain(j.scratch[:0], v)
	j.b = types.AppendJSONString(j.b, j.scratch)
}

func (j *jsonFormat) value(t *types.Type, v []byte) {
	if t.Kind == types.Counter {
		v = v[:min(len(v), 8)] // sstabledump mistakes the start of the counter's shards for its value
	}
	if len(v) > 0 && t.Validate(v) != nil {
		t = types.Native(types.Blob)
	}
	j.b = t.AppendJSON(j.b, v)
}

// time writes a time that is given in units of which a second has perSecond.
func (j *jsonFormat) time(name string, t, perSecond int64) {
	j.field(name)
	j.text(`"`)
	if j.rawTimes {
		j.b = strconv.AppendInt(j.b, t, 10)
	} else {
		j.instant(t, perSecond)
	}
	j.text(`"`)
}

// instant writes a time in ISO 8601, with zero, three or six decimals.
func (j *jsonFormat) instant(t, perSecond int64) {
	second, micros := t/perSecond, t%perSecond
	if micros < 0 {
		second, micros = second-1, micros+perSecond
	}
	if second != j.second || j.secondText == nil {
		at := time.Unix(second, 0).UTC()
		j.second, j.secondText = second, j.secondText[:0]
		if at.Year() > 9999 {
			j.secondText = append(j.secondText, '+')
		}
		j.secondText = at.AppendFormat(j.secondText, time.RFC3339)
		j.secondText = j.secondText[:len(j.secondText)-len("Z")]
	}
	j.b = append(j.b, j.secondText...)
	if micros > 0 {
		// The leading 1 keeps the zeros after it, and then makes room for the point.
		point := len(j.b)
		digits := 1e6 + micros
		if micros%1000 == 0 {
			digits /= 1000
		}
		j.b = strconv.AppendInt(j.b, digits, 10)
		j.b[point] = '.'
	}
	j.text("Z")
}

const microsPerSecond = 1e6

func (j *jsonFormat) key(key []byte) {
	j.openInline('[')
	j.values = types.SplitKey(j.values[:0], key, len(j.def.PartitionKey))
	for i, v := range j.values {
		j.next()
		j.textOf(j.def.PartitionKey[i].Type, v)
	}
	j.close(']')
}

// listKey adds a key to the list that -e prints.
func (j *jsonFormat) listKey(key []byte) {
	j.inline = true
	j.next()
	j.key(key)
}

func (j *jsonFormat) beginPartition(p partition, position int64) {
	if !j.lines {
		j.next()
	}
	j.open('{')
	j.word("table kind", "REGULAR")
	j.field("partition")
	j.open('{')
	j.field("key")
	j.key(p.Key().Bytes)
	j.number("position", position)
	j.deletion(p.Deletion())
	j.close('}')
	j.field("rows")
	j.open('[')
}

func (j *jsonFormat) endPartition() {
	j.close(']')
	j.close('}')
	if j.lines {
		j.text("\n")
	}
}

func (j *jsonFormat) deletion(d row.Deletion) {
	if d.IsLive() {
		return
	}
	j.field("deletion_info")
	j.openInline('{')
	j.time("marked_deleted", d.Timestamp, microsPerSecond)
	j.time("local_delete_time", d.LocalTime, 1)
	j.close('}')
}

func (j *jsonFormat) clusteringField(c row.Clustering, size int) {
	if size == 0 {
		return
	}
	j.field("clustering")
	j.openInline('[')
	values := j.clustering(c, size)
	for i, column := range j.def.Clustering {
		j.next()
		if i < len(values) {
			j.value(column.Type, values[i])
		} else {
			j.text(`"*"`)
		}
	}
	j.close(']')
}

func (j *jsonFormat) expiry(ttl int32, at int64, expired bool) {
	j.number("ttl", int64(ttl))
	j.time("expires_at", at, 1)
	j.field("expired")
	j.b = strconv.AppendBool(j.b, expired)
}

func (j *jsonFormat) row(r *row.Row, position int64) {
	j.next()
	j.open('{')
	if r.Static {
		j.word("type", "static_block")
		j.number("position", position)
	} else {
		j.word("type", "row")
		j.number("position", position)
		j.clusteringField(r.Clustering, len(j.def.Clustering))
	}

	if l := r.Liveness; !l.IsEmpty() {
		j.field("liveness_info")
		j.openInline('{')
		j.time("tstamp", l.Timestamp, microsPerSecond)
		if l.TTL > 0 {
			j.expiry(l.TTL, l.LocalTime, l.LocalTime < j.now)
		}
		j.close('}')
	}
	j.deletion(r.Deletion)

	j.field("cells")
	j.open('[')
	j.eachCell(r, func(c *schema.Column, d row.Deletion) {
		j.beginCell(c)
		j.deletion(d)
		j.inline = true
		j.close('}')
	}, func(c *schema.Column, cell *row.Cell) { j.cell(c, cell, &r.Liveness) })
	j.close(']')
	j.close('}')
}

func (j *jsonFormat) beginCell(c *schema.Column) {
	j.next()
	j.openInline('{')
	j.field("name")
	j.b = append(j.b, j.names[c.ID]...)
}

// cell writes a cell without the timestamp and TTL that it shares with its row.
func (j *jsonFormat) cell(c *schema.Column, cell *row.Cell, l *row.Liveness) {
	j.beginCell(c)
	pathType, path, valueType := cellTypes(c.Type, cell.Path)
	if pathType != nil {
		j.field("path")
		j.open('[')
		j.next()
		j.textOf(pathType, path)
		j.close(']')
		j.inline = true
	}
	if cell.Flags&row.Tombstone != 0 {
		j.field("deletion_info")
		j.open('{')
		j.time("local_delete_time", cell.LocalTime, 1)
		j.close('}')
	} else {
		j.field("value")
		j.value(valueType, cell.Value)
	}
	if l.IsEmpty() || cell.Timestamp != l.Timestamp {
		j.time("tstamp", cell.Timestamp, microsPerSecond)
	}
	if cell.Flags&row.Expiring != 0 && cell.TTL != l.TTL {
		j.expiry(cell.TTL, cell.LocalTime, !cell.IsLive(j.now))
	}
	j.close('}')
}

func (j *jsonFormat) marker(m *row.Marker, _ int64) {
	j.next()
	j.open('{')
	if m.Before.IsLive() || m.After.IsLive() {
		j.word("type", "range_tombstone_bound")
	} else {
		j.word("type", "range_tombstone_boundary")
	}
	j.bound("start", m, m.After, !m.AfterPrefix)
	j.bound("end", m, m.Before, m.AfterPrefix)
	j.close('}')
}

func (j *jsonFormat) bound(name string, m *row.Marker, d row.Deletion, inclusive bool) {
	if d.IsLive() {
		return
	}
	j.field(name)
	j.open('{')
	if inclusive {
		j.word("type", "inclusive")
	} else {
		j.word("type", "exclusive")
	}
	j.clusteringField(m.Bound, m.Size)
	j.deletion(d)
	j.close('}')
}
