package thrift

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"helenus"
	"helenus/agent/query"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/token"
	"helenus/store/row"
)

// keySpan is a range of rows that does not wrap around the ring.
type keySpan struct{ start, end row.Bound }

// keySpans validates a KeyRange, and returns its one or two parts in the order of the result.
func (s *session) keySpans(r *KeyRange) ([]keySpan, error) {
	switch {
	case (r.StartKey == nil) == (r.StartToken == nil), (r.EndKey == nil) == (r.EndToken == nil):
		return nil, helenus.Invalid("exactly one each of {start key, start token} and {end key, end token} must be " +
			"specified")
	case r.StartToken != nil && r.EndKey != nil:
		return nil, helenus.Invalid("start token + end key is not a supported key range")
	case r.Count <= 0:
		return nil, helenus.Invalid("maxRows must be positive")
	case r.StartToken != nil:
		return s.tokenSpans(*r.StartToken, *r.EndToken)
	}
	all := keySpan{s.keyBound(r.StartKey), s.keyBound(r.EndKey)}
	if r.EndToken != nil {
		end, err := s.tokenRange(*r.EndToken, *r.EndToken)
		if err != nil {
			return nil, err
		}
		_, all.end = row.RangeBounds(end)
	}
	if !all.start.Open && !all.end.BeforeEnd(all.start.Key, s.state.Partitioner) {
		return nil, helenus.Invalid("start key must sort before (or equal to) finish key in your partitioner!")
	}
	return []keySpan{all}, nil
}

func (s *session) keyBound(key []byte) row.Bound {
	if len(key) == 0 {
		return row.Bound{Open: true}
	}
	return row.KeyBound(s.key(key), true)
}

// tokenBytesMax is the length of the longest token, which is a key in hexadecimal.
const tokenBytesMax = 128 << 10

func (s *session) tokenRange(start, end string) (token.Range, error) {
	if max(len(start), len(end)) > tokenBytesMax {
		return token.Range{}, helenus.Invalid("A token must not be longer than %d bytes", tokenBytesMax)
	}
	left, badLeft := s.state.Partitioner.Parse(start)
	right, badRight := s.state.Partitioner.Parse(end)
	if err := cmp.Or(badLeft, badRight); err != nil {
		return token.Range{}, helenus.Invalid("%s", err.Error())
	}
	return token.Range{Left: left, Right: right}, nil
}

func (s *session) tokenSpans(startToken, endToken string) ([]keySpan, error) {
	r, err := s.tokenRange(startToken, endToken)
	start, end := row.RangeBounds(r)
	open := (row.Bound{Open: true})
	if r.TrulyWraps() {
		return []keySpan{{start, open}, {open, end}}, err
	}
	return []keySpan{{start, end}}, err
}

// scan reads ranges of rows until the reader is full.
func (s *session) scan(r *reader, spans []keySpan, filters bool, level Level) error {
	for i := 0; i < len(spans) && !r.full(); i++ {
		r.earlier = r.result
		r.command.Start = spans[i].start
		r.command.End = spans[i].end
		if err := s.read(r, &query.Cells{Filters: filters}, level); err != nil {
			return err
		}
	}
	return nil
}

func (s *session) getRangeSlices(of ColumnParent, p SlicePredicate, keys KeyRange, level Level) ([]KeySlice, error) {
	sel, err := s.selection(of, p)
	if err != nil {
		return nil, err
	}
	spans, err := s.keySpans(&keys)
	if err != nil {
		return nil, err
	}
	found, err := s.readRange(sel, spans, &keys, level)
	return found.rows, err
}

// readRange reads the first keys.Count rows in spans that satisfy keys.Filter.
//
// Replicas leave out the rows that have nothing in the slices, but clients expect their keys. So unless the call
// selects from whole rows, one read finds the keys and another fetches the columns.
func (s *session) readRange(sel selection, spans []keySpan, keys *KeyRange, level Level) (_ result, err error) {
	var r *reader
	whole := len(keys.Filter) == 0 && len(sel.within) == 1 && sel.within[0].Start == nil && sel.within[0].End == nil
	if whole {
		r = s.newReader(sel)
	} else if r, err = s.keyFinder(sel.family, keys.Filter); err != nil {
		return result{}, err
	}
	r.rowsMax = int(keys.Count)
	if err := s.scan(r, spans, len(keys.Filter) > len(r.command.Predicates), level); err != nil {
		return result{}, err
	}
	if whole || sel.count == 0 || len(r.rows) == 0 {
		return r.result, nil
	}
	return s.fillRows(r.result, sel, level)
}

// fillRows reads the columns of rows that have only their keys.
func (s *session) fillRows(found result, sel selection, level Level) (result, error) {
	r := s.newReader(sel)
	r.earlier.sizeBytes = found.sizeBytes
	for _, k := range found.rows {
		r.command.Keys = append(r.command.Keys, s.key(k.Key))
	}
	if err := s.read(r, &query.Cells{}, level); err != nil {
		return result{}, err
	}
	columns := byKey(r, func(i int) []ColumnOrSuperColumn { return r.rows[i].Columns })
	for i, k := range found.rows {
		found.rows[i].Columns = columns[string(k.Key)]
	}
	found.sizeBytes = r.sizeBytes
	return found, nil
}

// operators are indexed by IndexExpression.Op.
var operators = [...]row.Operator{row.Equal, row.GreaterOrEqual, row.Greater, row.LessOrEqual, row.Less}

// expressionsMax limits the work for each row of a scan.
const expressionsMax = 100

// keyFinder returns a reader for the keys of the rows that satisfy all expressions.
func (s *session) keyFinder(f *family, filter []IndexExpression) (*reader, error) {
	switch {
	case len(filter) == 0:
		return s.newReader(f.first(0)), nil
	case f.super:
		return nil, helenus.Invalid("super columns are not supported for indexing")
	case len(filter) > expressionsMax:
		return nil, helenus.Invalid("A query may have at most %d index expressions", expressionsMax)
	}

	var names [][]byte
	for _, e := range filter {
		if e.Op < 0 || int(e.Op) >= len(operators) {
			return nil, helenus.Invalid("Unknown index operator %d", e.Op)
		}
		if err := f.checkValue(e.Name, e.Value); err != nil {
			return nil, err
		}
		names = append(names, e.Name)
	}

	sel, err := parent{family: f}.selectNames(names...)
	if err != nil {
		return nil, err
	}
	r := s.newReader(sel)
	r.accept = func(columns []ColumnOrSuperColumn) bool {
		return !slices.ContainsFunc(filter, func(e IndexExpression) bool { return !f.satisfies(columns, e) })
	}

	if i := slices.IndexFunc(filter, f.usesIndex); i >= 0 {
		e := filter[i]
		r.command.Predicates = []row.Predicate{{Column: f.declared(e.Name), Op: row.Equal, Values: [][]byte{e.Value}}}
	}
	return r, nil
}

func (f *family) usesIndex(e IndexExpression) bool {
	c := f.declared(e.Name)
	return e.Op == 0 && c != nil && f.indexOn(c.Name) != nil
}

func (f *family) indexOn(column string) *schema.Index {
	if i := slices.IndexFunc(f.Indexes, func(x schema.Index) bool { return x.Column == column }); i >= 0 {
		return &f.Indexes[i]
	}
	return nil
}

func (f *family) satisfies(columns []ColumnOrSuperColumn, e IndexExpression) bool {
	for _, c := range columns {
		switch {
		case c.Column != nil && bytes.Equal(c.Column.Name, e.Name):
			return operators[e.Op].Satisfies(f.columnFor(e.Name).Type.Compare(c.Column.Value, e.Value))
		case c.Counter != nil && bytes.Equal(c.Counter.Name, e.Name):
			value := binary.BigEndian.AppendUint64(nil, uint64(c.Counter.Value))
			return operators[e.Op].Satisfies(types.Native(types.BigInt).Compare(value, e.Value))
		}
	}
	return false
}

func (s *session) getIndexedSlices(of ColumnParent, c IndexClause, p SlicePredicate, level Level) ([]KeySlice, error) {
	sel, err := s.selection(of, p)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(c.Expressions, sel.usesIndex) {
		return nil, helenus.Invalid("No indexed columns present in index clause with operator EQ")
	}
	spans := []keySpan{{s.keyBound(c.StartKey), s.keyBound(nil)}}
	found, err := s.readRange(sel, spans, &KeyRange{Count: c.Count, Filter: c.Expressions}, level)
	return found.rows, err
}

// getPagedSlice returns keys.Count whole rows, as Cassandra 3 does, beginning at a column of the start key's row.
func (s *session) getPagedSlice(name string, keys KeyRange, startColumn []byte, level Level) ([]KeySlice, error) {
	f, err := s.family(name)
	if err != nil {
		return nil, err
	}
	spans, err := s.keySpans(&keys)
	switch {
	case err != nil:
		return nil, err
	case len(keys.Filter) > 0:
		return nil, helenus.Invalid("Cross-row paging is not supported along with index clauses")
	}
	r := s.newReader(f.first(math.MaxInt32))
	r.rowsMax = int(keys.Count)
	if first := &spans[0].start; first.HasKey && len(startColumn) > 0 {
		sel, err := r.selectRanges(false, math.MaxInt32, ColumnSlice{Start: startColumn})
		if err != nil {
			return nil, err
		}
		r.result, err = s.readRange(sel, []keySpan{{*first, *first}}, &keys, level)
		if err != nil {
			return nil, err
		}
		first.Inclusive = false
	}
	if err := s.scan(r, spans, false, level); err != nil {
		return nil, err
	}
	return r.rows, nil
}
