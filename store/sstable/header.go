package sstable

import (
	"fmt"
	"math"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// Bases are the values against which timestamps, local deletion times and TTLs are delta-encoded (Cassandra's
// EncodingStats). Any values are correct; values near the true minimums give smaller files.
type Bases struct {
	MinTimestamp int64
	MinLocalTime int64
	MinTTL       int64
}

// The serialization header stores its base timestamp and base local time relative to this epoch, 2015-09-22T00:00Z.
const (
	epochMicros  = 1442880000000000
	epochSeconds = 1442880000
)

// orDefaults replaces unknown times (0 or MaxInt64) with the epoch.
func (b Bases) orDefaults() Bases {
	if b.MinTimestamp == 0 || b.MinTimestamp == math.MaxInt64 {
		b.MinTimestamp = epochMicros
	}
	if b.MinLocalTime == 0 || b.MinLocalTime == math.MaxInt64 {
		b.MinLocalTime = epochSeconds
	}
	return b
}

// Portable returns bases with which Cassandra reads all times correctly. It decodes the base local time as a signed
// 32-bit number, and with a base after 2038 it would lose the times of the SSTable's tombstones.
func (b Bases) Portable() Bases {
	b = b.orDefaults()
	b.MinLocalTime = min(b.MinLocalTime, maxLocalTimeNB)
	return b
}

// Include lowers each field of b to the corresponding field of d, if that is smaller. It ignores the fields of d that
// hold a placeholder for "no timestamp" or "no deletion time".
func (b *Bases) Include(d Bases) {
	if d.MinTimestamp != row.NoTimestamp && d.MinTimestamp != math.MaxInt64 {
		b.MinTimestamp = min(b.MinTimestamp, d.MinTimestamp)
	}
	if d.MinLocalTime != row.NoDeletionTime {
		b.MinLocalTime = min(b.MinLocalTime, d.MinLocalTime)
	}
	b.MinTTL = min(b.MinTTL, d.MinTTL)
}

// header is the serialization header in Statistics.db: the bases and column types with which this SSTable was written.
type header struct {
	bases      Bases
	key        string
	clustering []string
	statics    []headerColumn
	regulars   []headerColumn
}

type headerColumn struct{ name, class string }

func headerOf(t *schema.Table, bases Bases) header {
	h := header{bases: bases}
	var key []*types.Type
	for _, c := range t.PartitionKey {
		key = append(key, c.Type)
	}
	h.key = types.CompositeClassName(key)
	for _, c := range t.Clustering {
		h.clustering = append(h.clustering, c.Type.ClassName(c.Reversed))
	}
	for _, c := range t.Statics {
		h.statics = append(h.statics, headerColumn{c.Name, c.Type.ClassName(false)})
	}
	for _, c := range t.Regulars {
		h.regulars = append(h.regulars, headerColumn{c.Name, c.Type.ClassName(false)})
	}
	return h
}

func (h *header) append(dst []byte) []byte {
	dst = appendUvint(dst, uint64(h.bases.MinTimestamp-epochMicros))
	dst = appendUvint(dst, uint64(int32(h.bases.MinLocalTime-epochSeconds)))
	dst = appendUvint(dst, uint64(h.bases.MinTTL))
	dst = appendBlockV(dst, h.key)
	dst = appendUvint(dst, uint64(len(h.clustering)))
	for _, c := range h.clustering {
		dst = appendBlockV(dst, c)
	}
	for _, cs := range [][]headerColumn{h.statics, h.regulars} {
		dst = appendUvint(dst, uint64(len(cs)))
		for _, c := range cs {
			dst = appendBlockV(dst, c.name)
			dst = appendBlockV(dst, c.class)
		}
	}
	return dst
}

func decodeHeader(b []byte, l layout) (header, error) {
	d := decoder{all: b}
	var h header
	h.bases.MinTimestamp = int64(d.uvint()) + epochMicros
	h.bases.MinLocalTime = int64(d.uvint()) + epochSeconds
	if l.longDeletionTime { // Cassandra truncates the difference to 32 bits
		h.bases.MinLocalTime = int64(uint32(h.bases.MinLocalTime))
	}
	h.bases.MinTTL = int64(d.uvint())
	h.key = string(d.blockV())
	for range d.count(d.uvint(), 1) {
		h.clustering = append(h.clustering, string(d.blockV()))
	}
	for _, cs := range []*[]headerColumn{&h.statics, &h.regulars} {
		for range d.count(d.uvint(), 2) {
			name := string(d.blockV())
			*cs = append(*cs, headerColumn{name, string(d.blockV())})
		}
	}
	// Cassandra computes the size of the header before it truncates the base local time, and fills the rest with zeros.
	for l.longDeletionTime && d.at < len(b) && b[d.at] == 0 {
		d.at++
	}
	d.end()
	return h, d.err
}

// fileColumn maps a column of the file to the current schema.
type fileColumn struct {
	name     string
	column   *schema.Column // nil: dropped
	position int32          // storage index of column
	// droppedAt is the timestamp at which a column of this name was last dropped, or NoTimestamp. Cells written at or
	// before it are skipped.
	droppedAt   int64
	complex     bool // the column is a non-frozen collection or user-defined type in the file
	fixedLength int  // value length; -1 if values are length-prefixed
	pathIsOrder bool // paths are already byte-comparable
	counter     bool
}

// mapping relates the columns of a file to the columns of the table as it is now.
type mapping struct {
	statics, regulars []fileColumn
}

// resolve checks that the file's column names and types are compatible with t, and maps them to t's columns. If the
// argument older is true, t may be an earlier version of the table than the one with which the file was written. A
// column that t does not know is then skipped instead of being an error.
func (h *header) resolve(t *schema.Table, older bool) (*mapping, error) {
	if len(h.clustering) != len(t.Clustering) {
		return nil, fmt.Errorf("the file has %d clustering columns, but there are %d in %s", len(h.clustering),
			len(t.Clustering), t.QualifiedName())
	}
	for i, class := range h.clustering {
		ft, reversed, err := types.ParseClass(class)
		if err != nil {
			return nil, err
		}
		c := t.Clustering[i]
		if reversed != c.Reversed || ft.FixedLength() != c.Type.FixedLength() {
			return nil, fmt.Errorf("clustering column %s is %s in the file", c.Name, class)
		}
	}
	var m mapping
	var err error
	m.statics, err = resolveColumns(t, h.statics, t.Statics, older)
	if err != nil {
		return nil, err
	}
	m.regulars, err = resolveColumns(t, h.regulars, t.Regulars, older)
	return &m, err
}

func resolveColumns(t *schema.Table, in []headerColumn, now []*schema.Column, older bool) ([]fileColumn, error) {
	out := make([]fileColumn, len(in))
	last := int32(-1)
	known := make(map[string]bool, len(in))
	for i, hc := range in {
		if known[hc.name] {
			return nil, fmt.Errorf("duplicate column %q", hc.name)
		}
		known[hc.name] = true

		ft, _, err := types.ParseClass(hc.class)
		if err != nil {
			return nil, fmt.Errorf("column %q: %w", hc.name, err)
		}
		f := fileColumn{
			name:      hc.name,
			droppedAt: row.NoTimestamp,
			complex:   ft.IsMultiCell(),
			counter:   ft.Kind == types.Counter,
		}
		// As in Cassandra, the type of the whole column decides whether values have a length prefix. The elements of a
		// collection therefore always have one, even if the element type has a fixed length.
		f.fixedLength = ft.FixedLength()

		dropped := false // possibly at NoTimestamp
		for j := range t.Dropped {
			if t.Dropped[j].Name == hc.name {
				f.droppedAt = max(f.droppedAt, t.Dropped[j].DroppedMicros)
				dropped = true
			}
		}
		for _, c := range now {
			if c.Name == hc.name {
				f.column = c
				f.position = int32(c.Position)
			}
		}

		switch {
		case f.column == nil && !dropped && !older:
			return nil, fmt.Errorf("column %q (%s) is not in %s and was not dropped from it", hc.name, hc.class,
				t.QualifiedName())
		case f.column != nil && f.column.IsComplex() != f.complex:
			return nil, fmt.Errorf("column %q is %s in the file", hc.name, hc.class)
		}

		if f.column != nil {
			if f.position < last {
				return nil, fmt.Errorf("column %q is out of order in the header", hc.name)
			}
			last = f.position
			f.pathIsOrder = ft.Kind == types.UDT
		}
		out[i] = f
	}
	return out, nil
}

// schema reconstructs a table definition from the header. The header does not name the primary key's columns, so they
// get names that other columns are unlikely to have.
func (h *header) schema() (*schema.Table, error) {
	t := &schema.Table{Keyspace: "unknown", Name: "unknown", Options: schema.DefaultOptions()}
	add := func(group *[]*schema.Column, name string, kind schema.ColumnKind, ct *types.Type, reversed bool) {
		*group = append(*group,
			&schema.Column{ID: t.NextColumnID, Name: name, Kind: kind, Type: ct, Reversed: reversed})
		t.NextColumnID++
	}

	key, err := types.ParseKeyClass(h.key)
	if err != nil {
		return nil, err
	}
	for i, ct := range key {
		add(&t.PartitionKey, fmt.Sprintf("(key %d)", i), schema.PartitionKey, ct, false)
	}

	for i, class := range h.clustering {
		ct, reversed, err := types.ParseClass(class)
		if err != nil {
			return nil, err
		}
		add(&t.Clustering, fmt.Sprintf("(clustering %d)", i), schema.Clustering, ct, reversed)
	}

	for _, g := range []struct {
		to   *[]*schema.Column
		kind schema.ColumnKind
		from []headerColumn
	}{{&t.Statics, schema.Static, h.statics}, {&t.Regulars, schema.Regular, h.regulars}} {
		for _, c := range g.from {
			ct, _, err := types.ParseClass(c.class)
			if err != nil {
				return nil, err
			}
			add(g.to, c.name, g.kind, ct, false)
		}
	}
	return t.Finish(), nil
}
