package thrift

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"

	"helenus"
	"helenus/agent/query"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// family is a table seen as a column family. Each row of the table is one column, and the clustering key is its name.
// Declared columns are the exception: they are the table's static columns.
type family struct {
	*schema.Table
	super, composite, counters bool
	value                      *schema.Column
}

// newFamily returns nil if Thrift clients cannot use the table.
func newFamily(t *schema.Table) *family {
	layout := t.Options.ThriftLayout()
	f := &family{Table: t, super: layout == schema.ThriftSuper}
	if (t.Compact == schema.NotCompact && !f.super) || t.View != nil {
		return nil
	}
	f.composite = (!f.super && len(t.Clustering) > 1) || layout == schema.ThriftComposite
	f.value = t.Regulars[0]
	f.counters = f.value.Type.Kind == types.Counter
	return f
}

func (s *session) family(name string) (*family, error) {
	keyspace, err := s.keyspace()
	if err != nil {
		return nil, err
	}
	return s.familyIn(keyspace, name)
}

func (s *session) familyIn(keyspace, name string) (*family, error) {
	t := s.state.Schema.Find(keyspace, name)
	if t == nil {
		return nil, helenus.Invalid("unconfigured table %s", name)
	}
	if f := newFamily(t); f != nil {
		return f, nil
	}
	return nil, unsupported("Thrift access to tables without COMPACT STORAGE, such as %s; use execute_cql3_query",
		t.QualifiedName())
}

// declared returns the static column that has a Thrift name, or nil.
func (f *family) declared(name []byte) *schema.Column {
	if len(f.Statics) == 0 || len(name) > math.MaxUint16 {
		return nil
	}
	if c := f.Column(schema.DeclaredName(f.Clustering[0].Type, name)); c != nil && c.Kind == schema.Static {
		return c
	}
	return nil
}

func (f *family) checkKey(key []byte) error {
	switch {
	case len(key) == 0:
		return helenus.Invalid("Key may not be empty")
	case len(key) > math.MaxUint16:
		return helenus.Invalid("Key length of %d is longer than maximum of %d", len(key), math.MaxUint16)
	}
	parts := types.SplitKey(nil, key, len(f.PartitionKey))
	if len(parts) != len(f.PartitionKey) || !bytes.Equal(types.AppendKey(nil, parts), key) {
		return helenus.Invalid("A key of %s must be a composite of %d components", f.Name, len(f.PartitionKey))
	}
	return validate(f.PartitionKey, parts)
}

func validate(columns []*schema.Column, values [][]byte) error {
	for i, v := range values {
		if err := columns[i].Type.Validate(v); err != nil {
			return helenus.Invalid("%s", err.Error())
		}
	}
	return nil
}

// parent is what contains the columns that a call names: a row of a family, or one of its super columns.
type parent struct {
	*family
	prefix [][]byte // the name of the super column, if any
}

func (s *session) parent(p ColumnParent) (parent, error) {
	f, err := s.family(p.Family)
	if err != nil {
		return parent{}, err
	}
	return f.parent(p.Super)
}

// parent returns a super column or, if super is nil, the row.
func (f *family) parent(super []byte) (p parent, err error) {
	p.family = f
	switch {
	case super == nil:
	case !f.super:
		err = helenus.Invalid("supercolumn parameter is invalid for standard CF %s", f.Name)
	default:
		p.prefix, err = p.clustering(super)
	}
	return p, err
}

// ofSuperColumns reports whether the names in p refer to super columns.
func (p parent) ofSuperColumns() bool { return p.super && p.prefix == nil }

// position is a place in the order of names: a clustering prefix, or the place before (-1) or after (1) all names that
// begin with it. A composite name has this side in its last byte.
type position struct {
	prefix [][]byte
	side   int8
}

// position validates and decodes a name or a bound.
func (p parent) position(name []byte) (at position, err error) {
	switch {
	case len(name) == 0:
		return at, helenus.Invalid("column name must not be empty")
	case len(name) > math.MaxUint16:
		return at, helenus.Invalid("column name length must not be greater than %d", math.MaxUint16)
	case !p.composite:
		at.prefix = append(slices.Clip(p.prefix), name)
		return at, validate(p.Clustering, at.prefix)
	}
	for len(name) > 0 {
		if at.side != 0 || len(at.prefix) == len(p.Clustering) {
			return at, helenus.Invalid("Invalid bytes remaining after component %d of a composite name", len(at.prefix))
		}
		if len(name) < 3 || len(name) < 3+int(binary.BigEndian.Uint16(name)) {
			return at, helenus.Invalid("Not enough bytes to read value of component %d", len(at.prefix))
		}
		end := 2 + int(binary.BigEndian.Uint16(name))
		at.prefix = append(at.prefix, name[2:end])
		at.side = int8(name[end])
		name = name[end+1:]
	}
	return at, validate(p.Clustering, at.prefix)
}

// clustering returns the clustering key of a column, or the prefix of a super column.
func (p parent) clustering(name []byte) ([][]byte, error) {
	at, err := p.position(name)
	return p.complete(at.prefix), err
}

// complete fills up a shorter composite name with nulls, which sort before all values.
func (f *family) complete(prefix [][]byte) [][]byte {
	if !f.composite {
		return prefix
	}
	return append(prefix, make([][]byte, len(f.Clustering)-len(prefix))...)
}

// nameOf returns a copy of the name of the column that has a clustering key.
func (f *family) nameOf(clustering [][]byte) (name []byte) {
	if !f.composite {
		return bytes.Clone(clustering[len(clustering)-1])
	}
	for _, part := range clustering {
		if part != nil {
			name = binary.BigEndian.AppendUint16(name, uint16(len(part)))
			name = append(name, part...)
			name = append(name, 0) // end of component
		}
	}
	return name
}

// order returns bytes that sort like a position.
func (f *family) order(at position) []byte {
	if at.side == 0 {
		return types.AppendClustering(nil, f.ClusteringTypes(), f.ClusteringReversed(), f.complete(at.prefix))
	}
	return types.AppendBound(nil, f.ClusteringTypes(), f.ClusteringReversed(), at.prefix, at.side > 0)
}

// span is the names between two positions, neither of which has side 0.
type span struct{ start, end position }

func spanOf(prefix [][]byte) span { return span{position{prefix, -1}, position{prefix, 1}} }

// span decodes the bounds of a slice.
func (p parent) span(start, finish []byte, reversed bool) (s span, err error) {
	s = spanOf(p.prefix)
	if reversed {
		start, finish = finish, start
	}
	if len(start) > 0 {
		s.start, err = p.position(start)
	}
	if len(finish) > 0 && err == nil {
		s.end, err = p.position(finish)
	}
	if err != nil {
		return s, err
	}
	if len(start) > 0 && len(finish) > 0 && bytes.Compare(p.order(s.start), p.order(s.end)) > 0 {
		return s, helenus.Invalid("range finish must come after start in the order of traversal")
	}
	if s.start.side == 0 {
		s.start.side = -1
	}
	if s.end.side == 0 {
		s.end = position{p.complete(s.end.prefix), 1}
	}
	return s, nil
}

func (f *family) slice(s span) (out row.Slice) {
	out.StartSize = len(s.start.prefix)
	if out.StartSize > 0 {
		_, c := row.AppendBound(nil, f.Table, s.start.prefix, s.start.side > 0)
		out.Start, out.StartValues = c.Order, c.Values
	}
	out.EndSize = len(s.end.prefix)
	if out.EndSize > 0 {
		_, c := row.AppendBound(nil, f.Table, s.end.prefix, s.end.side > 0)
		out.End, out.EndValues = c.Order, c.Values
	}
	return out
}

// slices returns the union of spans, as row.Filter needs it.
func (f *family) slices(spans ...span) []row.Slice {
	var all []row.Slice
	for _, s := range spans {
		if slice := f.slice(s); slice.End == nil || bytes.Compare(slice.Start, slice.End) < 0 {
			all = append(all, slice)
		}
	}
	return query.UnitedSlices(all)
}

// declaredColumn is a static column with its Thrift name, and the clustering order of that name.
type declaredColumn struct {
	*schema.Column
	name, order []byte
}

// declaredIn returns the declared columns whose names are in the slices, in the comparator's order.
func (f *family) declaredIn(within []row.Slice) (out []declaredColumn) {
	for _, c := range f.Statics {
		d := declaredColumn{Column: c, name: schema.ThriftName(f.Clustering[0].Type, c.Name)}
		d.order = f.order(position{prefix: [][]byte{d.name}})
		if d.name != nil && slices.ContainsFunc(within, func(s row.Slice) bool { return s.Contains(d.order) }) {
			out = append(out, d)
		}
	}
	slices.SortFunc(out, func(a, b declaredColumn) int { return bytes.Compare(a.order, b.order) })
	return out
}
