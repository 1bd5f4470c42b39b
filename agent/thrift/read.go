package thrift

import (
	"bytes"
	"cmp"
	"slices"

	"helenus"
	"helenus/agent/query"
	"helenus/store/row"
)

// selection is the columns that a call wants of each row.
type selection struct {
	parent
	within   []row.Slice
	reversed bool
	count    int // of columns or, if the parent has those, of super columns
}

// first selects the first columns of a row.
func (f *family) first(count int) selection {
	return selection{parent: parent{family: f}, within: row.AllRows(), count: count}
}

// A short call can describe a huge read, because each name repeats its super column, and each key all names. These
// limit the two products.
const (
	superNamesBytesMax = 1 << 20
	multigetBytesMax   = 32 << 20
)

var errTooManyNames = helenus.Invalid("The call names too many columns; split it, or use a slice_range")

func (p parent) selectNames(names ...[]byte) (selection, error) {
	if len(p.prefix) > 0 && len(names)*len(p.prefix[0]) > superNamesBytesMax {
		return selection{}, errTooManyNames
	}
	var spans []span
	for _, name := range names {
		clustering, err := p.clustering(name)
		if err != nil {
			return selection{}, err
		}
		spans = append(spans, spanOf(clustering))
	}
	return selection{parent: p, within: p.slices(spans...), count: len(names)}, nil
}

func (p parent) selectRanges(reversed bool, count int32, ranges ...ColumnSlice) (selection, error) {
	if count < 0 {
		return selection{}, helenus.Invalid("get_slice requires non-negative count")
	}
	var spans []span
	for _, r := range ranges {
		s, err := p.span(r.Start, r.Finish, reversed)
		if err != nil {
			return selection{}, err
		}
		spans = append(spans, s)
	}
	return selection{parent: p, within: p.slices(spans...), reversed: reversed, count: int(count)}, nil
}

func (s *session) selection(of ColumnParent, predicate SlicePredicate) (selection, error) {
	p, err := s.parent(of)
	if err := cmp.Or(err, predicate.check()); err != nil {
		return selection{}, err
	}
	if r := predicate.Range; r != nil {
		return p.selectRanges(r.Reversed, r.Count, ColumnSlice{r.Start, r.Finish})
	}
	return p.selectNames(predicate.Names...)
}

func (p *SlicePredicate) check() error {
	if (p.Names == nil) == (p.Range == nil) {
		return helenus.Invalid("A SlicePredicate must have either column_names or slice_range")
	}
	return nil
}

func (s *session) key(key []byte) row.Key {
	return row.Key{Prefix: s.state.Partitioner.Prefix(key), Bytes: key}
}

// readKeys reads rows that the client has named.
func (s *session) readKeys(r *reader, level Level, keys ...[]byte) error {
	slices.SortFunc(keys, bytes.Compare)
	keys = slices.CompactFunc(keys, bytes.Equal)
	for _, key := range keys {
		if err := r.checkKey(key); err != nil {
			return err
		}
		r.command.Keys = append(r.command.Keys, s.key(key))
	}
	if len(keys) == 0 {
		return nil
	}
	return s.read(r, &query.Cells{ClientKeys: true}, level)
}

func (s *session) read(r *reader, c *query.Cells, level Level) error {
	size := 0
	for _, slice := range r.within {
		size += len(slice.Start) + len(slice.StartValues) + len(slice.End) + len(slice.EndValues)
	}
	if size*len(r.command.Keys) > multigetBytesMax {
		return errTooManyNames
	}
	r.setLimits()
	c.Command, c.Reader = &r.command, r
	return s.cells(c, level, Serial)
}

func (s *session) readRow(sel selection, key []byte, level Level) ([]ColumnOrSuperColumn, error) {
	r := s.newReader(sel)
	if err := s.readKeys(r, level, key); err != nil {
		return nil, err
	}
	return r.firstRow(), nil
}

func (s *session) get(key []byte, path ColumnPath, level Level) (*ColumnOrSuperColumn, error) {
	p, err := s.parent(ColumnParent{path.Family, path.Super})
	if err != nil {
		return nil, err
	}
	name := path.Column
	switch {
	case p.ofSuperColumns():
		return nil, helenus.Invalid("supercolumn parameter is not optional for super CF %s", p.Name)
	case name == nil && !p.super:
		return nil, helenus.Invalid("column parameter is not optional for standard CF %s", p.Name)
	case name == nil:
		name, p.prefix = path.Super, nil
	}
	sel, err := p.selectNames(name)
	if err != nil {
		return nil, err
	}
	columns, err := s.readRow(sel, key, level)
	if len(columns) == 0 {
		return nil, cmp.Or(err, errNotFound)
	}
	return &columns[0], nil
}

func (s *session) getSlice(key []byte, of ColumnParent, p SlicePredicate, level Level) ([]ColumnOrSuperColumn, error) {
	rows, err := s.multigetSlice([][]byte{key}, of, p, level)
	return rows[string(key)], err
}

func (s *session) getCount(key []byte, of ColumnParent, p SlicePredicate, level Level) (int32, error) {
	counts, err := s.multigetCount([][]byte{key}, of, p, level)
	return counts[string(key)], err
}

func (s *session) multigetSlice(
	keys [][]byte, of ColumnParent, p SlicePredicate, level Level,
) (map[string][]ColumnOrSuperColumn, error) {
	sel, err := s.selection(of, p)
	if err != nil {
		return nil, err
	}
	r := s.newReader(sel)
	if err := s.readKeys(r, level, keys...); err != nil {
		return nil, err
	}
	return byKey(r, func(i int) []ColumnOrSuperColumn { return r.rows[i].Columns }), nil
}

func (s *session) multigetCount(keys [][]byte, of ColumnParent, p SlicePredicate, l Level) (map[string]int32, error) {
	sel, err := s.selection(of, p)
	if err != nil {
		return nil, err
	}
	r := s.newReader(sel)
	r.onlyCounts = true
	if err := s.readKeys(r, l, keys...); err != nil {
		return nil, err
	}
	return byKey(r, func(i int) int32 { return r.counts[i] }), nil
}

// byKey returns a value for each key that was read. It is the zero value for rows that do not exist.
func byKey[T any](r *reader, ofRow func(int) T) map[string]T {
	out := make(map[string]T, len(r.command.Keys))
	var none T
	for _, key := range r.command.Keys {
		out[string(key.Bytes)] = none
	}
	for i := range r.rows {
		out[string(r.rows[i].Key)] = ofRow(i)
	}
	return out
}

func (s *session) getMultiSlice(r MultiSliceRequest) ([]ColumnOrSuperColumn, error) {
	p, err := s.parent(r.Parent)
	switch {
	case err != nil:
		return nil, err
	case p.super:
		return nil, helenus.Invalid("get_multi_slice does not support super columns")
	case len(r.Slices) == 0:
		r.Slices = []ColumnSlice{{}}
	}
	const defaultCount int32 = 1000
	sel, err := p.selectRanges(r.Reversed, *cmp.Or(r.Count, new(defaultCount)), r.Slices...)
	if err != nil {
		return nil, err
	}
	return s.readRow(sel, r.Key, cmp.Or(r.Level, One))
}
