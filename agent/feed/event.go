package feed

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"helenus/agent/feed/sink"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// event is an event that has no version yet. Exactly one of image, control and mark is set.
// docs/format/changefeed-events.md describes the encoding.
type event struct {
	image  *image
	change *change // nil if the row was found by a scan, or has survived a range deletion
	// An event that is too large first loses its change, and then all but its key.
	noChange, keyOnly bool
	control           *control
	// mark is not sent. It receives a version between the versions of its neighbors.
	mark *string
}

// control is an event that is not about one row.
type control struct {
	Op        string          `json:"op"`
	Key       json.RawMessage `json:"key,omitempty"`
	Start     *bound          `json:"start,omitempty"`
	End       *bound          `json:"end,omitempty"`
	Positions *positionRange  `json:"positions,omitempty"`
	Slots     *slotRange      `json:"slots,omitempty"`
	Below     *string         `json:"below,omitempty"` // the event deletes the rows with a lower version
	Change    string          `json:"change,omitempty"`
	Reason    string          `json:"reason,omitempty"`
	Resolved  int64           `json:"resolved,omitempty"`
	Source    source          `json:"source"`
	Millis    int64           `json:"ts_ms"`

	covers []string // see sink.Event
	// deletesFrom is the table of a range deletion, unless CQL shows that as the deletion of one row.
	deletesFrom *schema.Table
}

// key returns the key of the event's Kafka record. An event makes all earlier ones with the same key needless, so a
// compacted topic keeps every deletion that a late consumer needs (rule 16).
func (c *control) key() []byte {
	subject := control{Key: c.Key, Start: c.Start, End: c.End, Slots: c.Slots,
		Source: source{Keyspace: c.Source.Keyspace, Table: c.Source.Table, Lane: c.Source.Lane}}
	text, _ := json.Marshal(subject) // encode has shown that it cannot fail
	sum := sha256.Sum256(text)
	return fmt.Appendf(nil, `{"op":%q,"id":"%x"}`, c.Op, sum[:16])
}

// topicsOf returns the topics that some tables have, or that former tables of those names may have had.
func topicsOf(tables ...string) (topics []string) {
	for _, name := range tables {
		topics = append(topics, name, name+".static", name+".dynamic")
	}
	return topics
}

type source struct {
	Feed     string `json:"feed"`
	Keyspace string `json:"keyspace,omitempty"`
	Table    string `json:"table,omitempty"`
	Part     string `json:"part,omitempty"`
	Lane     int    `json:"lane"`
	Version  string `json:"version"`
	ID       string `json:"id,omitempty"`
	Millis   int64  `json:"ts_ms,omitempty"`
}

// bound is one end of a deleted range, in the order of the table's rows.
type bound struct {
	Clustering json.RawMessage `json:"clustering"`
	Inclusive  bool            `json:"inclusive"`
}

// positionRange has the results of positionOf for the ends of a deleted range.
type positionRange struct {
	First string `json:"first"`
	Last  string `json:"last"`
}

func (r positionRange) contains(position []byte) bool {
	return r.First <= string(position) && string(position) <= r.Last
}

// positions requires a span.
func (c *change) positions() positionRange {
	positionAt := func(m row.Marker, isEnd bool) string {
		if m.Size == 0 {
			m.Bound.Order = types.AppendBound(nil, nil, nil, nil, isEnd)
		}
		return string(positionOf(c.key.Bytes, m.Bound.Order))
	}
	return positionRange{positionAt(c.span.start, false), positionAt(c.span.end, true)}
}

func sourceOf(table string) (s source) {
	s.Keyspace, s.Table, _ = strings.Cut(table, ".")
	return s
}

func rangeDeletion(c *change, below *string) *control {
	t := c.table
	boundAt := func(m row.Marker, inclusive bool) *bound {
		if m.Size == 0 {
			return nil
		}
		return &bound{appendKey(nil, t.Clustering, appendClustering(nil, t, m.Size, m.Bound)), inclusive}
	}
	out := &control{
		Op:        "delete_range",
		Key:       appendKey(nil, t.PartitionKey, types.SplitKey(nil, c.key.Bytes, len(t.PartitionKey))),
		Start:     boundAt(c.span.start, !c.span.start.AfterPrefix),
		End:       boundAt(c.span.end, c.span.end.AfterPrefix),
		Positions: new(c.positions()),
		Below:     below,
		Change:    string(appendChange(nil, t, &c.written)),
		Source: source{Keyspace: t.Keyspace, Table: t.Name, Part: c.read.layouts.rows.part,
			ID: hex.EncodeToString(c.id[:]), Millis: c.second * 1000},
		covers: []string{c.read.layouts.rows.topic},
	}
	if hasClusteringInCQL(t) || out.Start != nil || out.End != nil {
		out.deletesFrom = t
	}
	return out
}

// encoder encodes the events of a lane.
type encoder struct {
	feed       string
	lane       laneID
	withSchema bool
	// uniform replaces absent and null fields by empty values. DuckDB infers its schema from the first files, which
	// have only a scan. It rejects the fields that these files lack, and ignores the fields that are null there.
	uniform bool
	slots   slotMap

	term, count  uint64                      // of the last version
	layouts      map[[2]string]*tableLayouts // by keyspace and table
	text, change []byte
}

func (en *encoder) layoutsOf(t *schema.Table) *tableLayouts {
	name := [2]string{t.Keyspace, t.Name}
	if s := en.layouts[name]; s == nil || s.rows.table != t {
		if en.layouts == nil {
			en.layouts = map[[2]string]*tableLayouts{}
		}
		en.layouts[name] = newTableLayouts(t, en.slots, en.withSchema)
	}
	return en.layouts[name]
}

// nextVersion returns the term and a counter as 12 hexadecimal digits each, so that versions sort as text (rule 8).
func (en *encoder) nextVersion() string {
	en.count++
	var b [14]byte
	binary.BigEndian.PutUint64(b[6:], en.count)
	binary.BigEndian.PutUint64(b[:], en.term)
	return hex.EncodeToString(b[2:])
}

// encode encodes an event with the next version.
func (en *encoder) encode(e event, now time.Time) sink.Event {
	version := en.nextVersion()
	if c := e.control; c != nil {
		c.Source.Feed = en.feed
		c.Source.Lane = en.lane.Lane
		c.Source.Version = version
		c.Millis = now.UnixMilli()
		if e.noChange {
			c.Change = ""
		}
		value, err := json.Marshal(c)
		assert.That(err == nil, "feed: encode %s: %v", c.Op, err)
		return sink.Event{
			Topic:   sink.ControlTopic,
			Version: version,
			Time:    now,
			Key:     c.key(),
			Value:   value,
			Covers:  c.covers,
		}
	}

	m := e.image
	en.text = en.appendEnvelope(en.text[:0], e, version, now)
	out := sink.Event{
		Topic:   m.layout.topic,
		Version: version,
		Time:    now,
		RowKey:  m.key,
		Deletes: m.after == nil,
		Key:     withSchema(m.layout.keySchema, m.key),
		Value:   withSchema(m.layout.valueSchema, en.text),
	}

	if cap(en.text) > batchBytes {
		en.text, en.change = nil, nil
	}
	return out
}

// appendEnvelope appends the event of a row in Debezium's format.
func (en *encoder) appendEnvelope(b []byte, e event, version string, now time.Time) []byte {
	m, after := e.image, e.image.after
	if e.keyOnly {
		after = m.key
	}
	switch {
	case m.after == nil:
		b = append(b, `{"op":"d","before":`...)
		b = append(b, m.key...)
		b = append(b, `,"after":null`...)
	case e.change == nil:
		b = append(b, `{"op":"r","before":null,"after":`...)
		b = append(b, after...)
	default:
		b = append(b, `{"op":"u","before":null,"after":`...)
		b = append(b, after...)
	}
	if !en.withSchema {
		b = append(b, `,"key":`...)
		b = append(b, m.key...)
	}
	b = append(b, `,"change":`...)
	switch {
	case e.change != nil && !e.noChange:
		en.change = appendChange(en.change[:0], m.layout.table, &e.change.written)
		b = appendQuoted(b, en.change)
	case en.uniform:
		b = append(b, `""`...)
	default:
		b = append(b, "null"...)
	}
	b = en.appendSource(append(b, `,"source":`...), e, version)
	return append(strconv.AppendInt(append(b, `,"ts_ms":`...), now.UnixMilli(), 10), '}')
}

func (en *encoder) appendSource(b []byte, e event, version string) []byte {
	s := e.image.layout
	b = types.AppendJSONString(append(b, `{"feed":`...), en.feed)
	b = types.AppendJSONString(append(b, `,"keyspace":`...), s.table.Keyspace)
	b = types.AppendJSONString(append(b, `,"table":`...), s.table.Name)
	if s.part != "" {
		b = types.AppendJSONString(append(b, `,"part":`...), s.part)
	}

	b = strconv.AppendInt(append(b, `,"lane":`...), int64(en.lane.Lane), 10)
	b = strconv.AppendInt(append(b, `,"slot":`...), int64(e.image.slot), 10)
	if at := e.image.position; at != nil {
		b = append(b, `,"position":"`...)
		b = append(b, at...)
		b = append(b, '"')
	}
	b = types.AppendJSONString(append(b, `,"version":`...), version)

	if c := e.change; c != nil {
		b = hex.AppendEncode(append(b, `,"id":"`...), c.id[:])
		b = strconv.AppendInt(append(b, `","ts_ms":`...), c.second*1000, 10)
	} else if en.uniform {
		b = append(b, `,"id":"","ts_ms":0`...)
	}

	if e.keyOnly || en.uniform {
		b = strconv.AppendBool(append(b, `,"oversize":`...), e.keyOnly)
	}
	if !e.keyOnly && e.image.expires != nil {
		b = appendQuoted(append(b, `,"expires":`...), e.image.expires)
	} else if en.uniform {
		b = append(b, `,"expires":""`...)
	}
	return append(b, '}')
}

// appendQuoted appends JSON text as a string. Such text has no control characters.
func appendQuoted(b, text []byte) []byte {
	b = append(b, '"')
	from := 0
	for i, c := range text {
		if c == '"' || c == '\\' {
			b = append(b, text[from:i]...)
			b = append(b, '\\')
			from = i
		}
	}
	b = append(b, text[from:]...)
	return append(b, '"')
}

// withSchema returns a copy of a payload, together with its schema unless that is nil.
func withSchema(description, payload []byte) []byte {
	if description == nil {
		return bytes.Clone(payload)
	}
	return slices.Concat([]byte(`{"schema":`), description, []byte(`,"payload":`), payload, []byte("}"))
}

// connectSchema is a schema in the format of Kafka Connect's JSON converter.
type connectSchema struct {
	Field    string          `json:"field,omitempty"`
	Type     string          `json:"type"`
	Name     string          `json:"name,omitempty"`
	Optional bool            `json:"optional,omitempty"`
	Fields   []connectSchema `json:"fields,omitempty"`
}

// connectSchemas returns the schemas of a layout's keys and events. Debezium's sinks recognize an event by the end of
// its schema's name.
func connectSchemas(s *eventLayout, values []*schema.Column) (key, value []byte) {
	optional := func(name, kind string) connectSchema { return connectSchema{Field: name, Type: kind, Optional: true} }
	var columns []connectSchema
	eachColumn(slices.Concat(s.keys, values), nil, func(c *schema.Column, _ []row.Cell) {
		one := optional(c.Name, connectType(c.Type))
		if isFloat(c.Type) && len(columns) < len(s.keys) {
			one.Type = "string" // see appendKey
		} else if c.Type.Kind == types.Timestamp {
			one.Name = "org.apache.kafka.connect.data.Timestamp"
		}
		columns = append(columns, one)
	})
	rowAs := func(name string) connectSchema {
		return connectSchema{name, "struct", s.topic + ".Value", true, columns}
	}
	// These types cannot fail to encode.
	key, _ = json.Marshal(connectSchema{Type: "struct", Name: s.topic + ".Key", Fields: columns[:len(s.keys)]})
	value, _ = json.Marshal(connectSchema{Type: "struct", Name: s.topic + ".Envelope", Fields: []connectSchema{
		{Field: "op", Type: "string"}, rowAs("before"), rowAs("after"), optional("change", "string"),
		{Field: "source", Type: "struct", Name: "helenus.Source", Fields: []connectSchema{
			{Field: "feed", Type: "string"}, {Field: "keyspace", Type: "string"}, {Field: "table", Type: "string"},
			optional("part", "string"), {Field: "lane", Type: "int32"}, {Field: "slot", Type: "int32"},
			{Field: "version", Type: "string"}, optional("id", "string"), optional("ts_ms", "int64"),
			optional("expires", "string"), optional("oversize", "boolean"), optional("position", "string"),
		}},
		{Field: "ts_ms", Type: "int64"},
	}})
	return key, value
}

func connectType(t *types.Type) string {
	switch t.Kind {
	case types.TinyInt:
		return "int8"
	case types.SmallInt:
		return "int16"
	case types.Int:
		return "int32"
	case types.BigInt, types.Counter, types.Timestamp:
		return "int64"
	case types.Float:
		return "float"
	case types.Double:
		return "double"
	case types.Boolean:
		return "boolean"
	case types.Blob, types.Custom:
		return "bytes"
	}
	return "string"
}
