package query

import (
	"bytes"
	"slices"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// candidates evaluates the values of a restriction. The values of IN are sorted and deduplicated.
func (ch *choice) candidates(x *execution, col *schema.Column) ([][]byte, error) {
	var out [][]byte
	if ch.list != nil {
		list, err := ch.elements(x, col)
		if err != nil {
			return nil, err
		}
		out = list
	}

	for _, e := range ch.values {
		v, err := e.Eval(&x.Env, nil)
		if err != nil {
			return nil, err
		}
		if v.Unset {
			return nil, helenus.Invalid("Invalid unset value for column %s", col.Name)
		}
		out = append(x.orOneComponent(out), v.Bytes)
	}

	for _, v := range out {
		if v == nil {
			return nil, helenus.Invalid("Invalid null value in condition for column %s", col.Name)
		}
	}
	if err := x.Steps(len(out)); err != nil { // they are evaluated again for each partition, and may all be equal
		return nil, err
	}

	if ch.in && len(out) > 1 {
		slices.SortFunc(out, col.Type.Compare)
		if col.Reversed {
			slices.Reverse(out)
		}
		out = slices.CompactFunc(out, bytes.Equal)
	}
	return out, nil
}

// elements evaluates the list in IN ?.
func (ch *choice) elements(x *execution, col *schema.Column) ([][]byte, error) {
	v, out, err := x.list(ch.list, col.Type)
	switch {
	case err != nil:
		return nil, err
	case v.Unset:
		return nil, helenus.Invalid("Invalid unset value for column %s", col.Name)
	case v.Bytes == nil:
		return nil, helenus.Invalid("Invalid null value for column %s", col.Name)
	}
	return out, nil
}

// list evaluates the list in IN ? and splits it. Only a list that is bound to a marker may
// contain nulls.
func (ex *execution) list(e expr.Expr, elem *types.Type) (v Value, out [][]byte, err error) {
	m, isMarker := e.(*expr.MarkerExpr)
	if !isMarker || !hasNull(ex.Values[m.Index].Bytes) {
		if v, err = e.Eval(&ex.Env, nil); err != nil || v.Bytes == nil {
			return v, nil, err
		}
		if err := ex.HoldElements(v.Bytes); err != nil {
			return v, nil, err
		}
		return v, expr.ElementsOf(types.ListOf(elem, false), v.Bytes), nil
	}
	v = ex.Values[m.Index]
	if err := ex.HoldElements(v.Bytes); err != nil {
		return v, nil, err
	}
	out = expr.ElementsOf(types.ListOf(elem, false), v.Bytes)
	for i, b := range out {
		if err := elem.Validate(b); err != nil {
			return v, nil, helenus.Invalid("%s", err.Error())
		}
		out[i], err = ex.Sorted(elem, b)
		if err != nil {
			return v, nil, err
		}
	}
	return v, out, nil
}

// hasNull reports whether a list contains a null. The list need not be valid.
func hasNull(list []byte) bool {
	for it := types.ListElements(list); ; {
		if e, ok := it.Next(); !ok || e == nil {
			return ok
		}
	}
}

// orOneComponent returns dst if it is not nil. Otherwise it returns an empty slice with capacity for one value, taken
// from the execution's buffer to avoid an allocation.
func (ex *execution) orOneComponent(dst [][]byte) [][]byte {
	if dst != nil {
		return dst
	}
	return ex.components(1)
}

// components returns an empty slice with capacity for n components. Slices that were returned earlier stay valid.
func (ex *execution) components(n int) [][]byte {
	if cap(ex.parts)-len(ex.parts) < n {
		ex.parts = make([][]byte, 0, max(2*cap(ex.parts), n, 16))
	}
	at := len(ex.parts)
	ex.parts = ex.parts[:at+n]
	return ex.parts[at : at : at+n]
}

// appendCombinations extends each key prefix in rows by each of the candidates for the next columns. For example, the
// prefixes (1), (2) and the candidates (a), (b) yield (1, a), (1, b), (2, a), (2, b).
//
// A single list is limited only by memory.
func (ex *execution) appendCombinations(rows, candidates [][][]byte) ([][][]byte, error) {
	multiplies := len(rows) > 1 && len(candidates) > 1
	if max := ex.engine.opts.Limits.InCombinationsMax; multiplies && len(rows)*len(candidates) > max {
		return nil, errCombinations(max)
	}
	if err := ex.holdCombinations(rows, candidates); err != nil {
		return nil, err
	}
	if len(candidates) == 1 {
		for i := range rows {
			rows[i] = append(rows[i], candidates[0]...)
		}
		return rows, nil
	}
	out := make([][][]byte, 0, len(rows)*len(candidates))
	for _, r := range rows {
		for _, c := range candidates {
			out = append(out, append(r[:len(r):len(r)], c...))
		}
	}
	return out, nil
}

func errCombinations(max int) error {
	return helenus.Invalid("IN restrictions multiply to more than %d combinations; split the query", max)
}

// oneColumnTuples wraps each value in a tuple with a single component, the form that appendCombinations takes.
func oneColumnTuples(x *execution, values [][]byte) [][][]byte {
	if len(values) == 1 {
		x.one[0] = values
		return x.one[:]
	}
	out := make([][][]byte, len(values))
	for i := range values {
		out[i] = values[i : i+1 : i+1]
	}
	return out
}

// keys evaluates the partition keys that a statement selects, in the order of IN, and
// checks their sizes.
func (w *where) keys(x *execution) ([]row.Key, error) {
	keys, err := w.anyKeys(x)
	if err == nil {
		err = x.checkKeys(keys, len(w.key))
	}
	return keys, err
}

// anyKeys is like keys, but does not check key sizes. A SELECT that cannot match any row does not need that check.
func (w *where) anyKeys(x *execution) ([]row.Key, error) {
	x.rows[0] = x.components(len(w.key))
	rows := x.rows[:]
	for i := range w.key {
		values, err := w.key[i].candidates(x, w.table.PartitionKey[i])
		if err != nil {
			return nil, err
		}
		values = x.asStoredInView(w.table, w.table.PartitionKey[i], values)
		if rows, err = x.appendCombinations(rows, oneColumnTuples(x, values)); err != nil {
			return nil, err
		}
	}
	if max := x.engine.opts.Limits.InCombinationsMax; len(rows) > max { // each partition needs its own requests
		return nil, helenus.Invalid("IN selects more than %d partitions; split the query", max)
	}
	keys := x.keys[:0]
	for _, parts := range rows {
		b := parts[0]
		if len(parts) > 1 {
			at := len(x.bytes)
			x.bytes = types.AppendKey(x.bytes, parts)
			b = x.bytes[at:len(x.bytes):len(x.bytes)]
		}
		keys = append(keys, row.Key{Prefix: x.engine.opts.Partitioner.Prefix(b), Bytes: b})
	}
	x.keys = keys
	return keys, nil
}

// asStoredInView returns sorted values for a partition key column of t in the form that matview.Feed writes, if t is a
// view. Another spelling gives another token, as when a driver omits the last fields of a user-defined type.
func (ex *execution) asStoredInView(t *schema.Table, col *schema.Column, values [][]byte) [][]byte {
	if t.View == nil || !col.Type.HasSpellings() {
		return values
	}
	base := ex.state.Schema.Table(t.View.Base)
	if base == nil {
		return values
	}
	stored := make([][]byte, len(values))
	for i, v := range values {
		stored[i] = t.View.PartitionValue(base.ColumnByID(col.ID), v)
	}
	return slices.CompactFunc(stored, bytes.Equal)
}

func keyTooLong(bytes, max int) error {
	return helenus.Invalid("Key length of %d is longer than maximum of %d", bytes, max)
}

// checkKeys checks the sizes of partition keys. columns is the number of partition key columns.
func (ex *execution) checkKeys(keys []row.Key, columns int) error {
	for i := range keys {
		n := len(keys[i].Bytes)
		if columns > 1 {
			n -= 3 * columns // a length and a zero byte for each column: see types.AppendKey
		}
		if len(keys[i].Bytes) == 0 {
			return helenus.Invalid("Key may not be empty")
		}
		if max := ex.engine.opts.Limits.KeyBytesMax; n > max {
			return keyTooLong(n, max)
		}
		if stored := len(keys[i].Bytes); stored > row.KeySizeMax {
			return keyTooLong(stored, row.KeySizeMax)
		}
	}
	return nil
}

// listsRows reports whether clustering columns may be restricted by IN.
func (w *where) listsRows() bool {
	for i := range w.prefix {
		if w.tupleEqualities[i] != nil || w.clustering[i].in {
			return true
		}
	}
	return false
}

// combinations evaluates the = and IN restrictions of the first n clustering columns.
func (w *where) combinations(x *execution, n int) ([][][]byte, error) {
	x.rows[0] = x.components(len(w.clustering))
	rows := x.rows[:]
	for i := 0; i < n && len(rows) > 0; { // as Cassandra does, ignore what follows an empty IN
		var tuples [][][]byte
		width := 1
		if run := w.tupleEqualities[i]; run != nil {
			var err error
			if tuples, err = run.evaluate(&x.Env, w.table); err != nil {
				return nil, err
			}
			width = len(run.types)
		} else {
			values, err := w.clustering[i].candidates(x, w.table.Clustering[i])
			if err != nil {
				return nil, err
			}
			tuples = oneColumnTuples(x, values)
		}

		var err error
		if rows, err = x.appendCombinations(rows, tuples); err != nil {
			return nil, err
		}
		i += width
	}

	if n < len(w.clustering) {
		return rows, nil // Cassandra applies the guardrail only to complete keys
	}
	return rows, x.guardCombinations("clustering key", len(rows))
}

// bound is one end of a span. It lies before or after all rows with a clustering prefix. An empty prefix means that the
// span is unbounded at that end.
type bound struct {
	components [][]byte
	after      bool
	order      []byte
	values     []byte
}

// span is a range of rows in a partition.
type span struct{ start, end bound }

func (w *where) bound(x *execution, prefix [][]byte, after bool) bound {
	b := bound{components: prefix, after: after}
	if len(prefix) > 0 {
		var at row.Clustering
		x.bytes, at = row.AppendBound(x.bytes, w.table, prefix, after)
		b.order, b.values = at.Order, at.Values
	}
	return b
}

// spanOfPrefix returns the span of all rows with a prefix.
func (w *where) spanOfPrefix(x *execution, prefix [][]byte) span {
	return span{w.bound(x, prefix, false), w.bound(x, prefix, true)}
}

// spans evaluates which rows of a partition the WHERE clause selects. The result is sorted
// and disjoint.
func (w *where) spans(x *execution) ([]span, error) {
	prefixes, err := w.combinations(x, w.prefix)
	if err != nil {
		return nil, err
	}

	out, held := x.spans[:0], x.ChargedBytes()
	for _, p := range prefixes {
		s := w.spanOfPrefix(x, p)
		if w.prefix < len(w.slices) && w.slices[w.prefix] != nil {
			some, err := w.applySlice(x, &s, p)
			if err != nil {
				return nil, err
			}
			if err := x.Reserve(len(x.bytes)); err != nil { // the bounds are copied for each prefix
				return nil, err
			}
			x.Release(held)
			if !some {
				continue
			}
		}
		out = append(out, s)
	}
	x.spans = out
	out = normalise(out)

	for _, r := range w.tupleSlices {
		more, err := r.spans(x, w)
		if err != nil {
			return nil, err
		}
		out = normalise(intersect(out, normalise(more)))
	}

	excluded := 0
	exclude := func(from []span, prefixes, tuples [][][]byte) ([]span, error) {
		// Each excluded value splits the span of each prefix.
		excluded += len(prefixes) * len(tuples)
		if excluded > x.engine.opts.Limits.InCombinationsMax {
			return nil, errCombinations(x.engine.opts.Limits.InCombinationsMax)
		}
		if err := x.holdCombinations(prefixes, tuples); err != nil {
			return nil, err
		}
		return normalise(intersect(from, w.spansExcluding(x, prefixes, tuples))), nil
	}

	for i := range w.excluded {
		values, err := w.excluded[i].choice.candidates(x, w.excluded[i].column)
		if err != nil {
			return nil, err
		}
		if out, err = exclude(out, prefixes, oneColumnTuples(x, values)); err != nil {
			return nil, err
		}
	}

	for _, r := range w.excludedTuples {
		tuples, err := r.evaluate(&x.Env, w.table)
		if err != nil {
			return nil, err
		}
		before, err := w.combinations(x, r.first)
		if err != nil {
			return nil, err
		}
		for i := range before {
			before[i] = before[i][:r.first] // a multi-column = or IN may reach into the excluded columns
		}
		if out, err = exclude(out, before, tuples); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// spansExcluding implements != and NOT IN on clustering columns. It returns spans that cover all rows under the given
// clustering prefixes, except the rows whose next columns equal one of the excluded tuples. For example, for a = 1 AND
// b != 5 it returns the rows of a = 1 before b = 5, and those after it.
func (w *where) spansExcluding(x *execution, prefixes, tuples [][][]byte) (out []span) {
	for _, p := range prefixes {
		var gone []span
		for _, tuple := range tuples {
			values := append(x.components(len(p)+len(tuple)), p...)
			values = append(values, tuple...)
			gone = append(gone, w.spanOfPrefix(x, values))
		}
		left := w.spanOfPrefix(x, p)
		for _, g := range normalise(gone) {
			out = append(out, span{left.start, g.start})
			left.start = g.end
		}
		out = append(out, left)
	}
	return normalise(out)
}

// rowSlices appends the spans in the form that commands use.
func (w *where) rowSlices(x *execution, dst []row.Slice) ([]row.Slice, error) {
	spans, err := w.spans(x)
	for _, s := range spans {
		dst = append(dst, row.Slice{
			Start:       s.start.order,
			StartValues: s.start.values,
			StartSize:   len(s.start.components),
			End:         s.end.order,
			EndValues:   s.end.values,
			EndSize:     len(s.end.components),
		})
	}
	return dst, err
}

// applySlice narrows a span by the range restriction on the column that follows prefix. It returns false if the span
// becomes empty. Null sorts before all values.
func (w *where) applySlice(x *execution, s *span, prefix [][]byte) (bool, error) {
	col, sl := w.table.Clustering[w.prefix], w.slices[w.prefix]
	for i, e := range [...]*sliceEnd{sl.lower, sl.upper} {
		if e == nil {
			continue
		}
		lower := i == 0
		v, err := e.value.Eval(&x.Env, nil)
		if err != nil {
			return false, err
		}
		switch {
		case v.Unset:
			return false, helenus.Invalid("Invalid unset value for column %s", col.Name)
		case v.Bytes == nil && w.deletes:
			return false, helenus.Invalid("Invalid null value in condition for column %s", col.Name)
		case v.Bytes == nil && lower != col.Reversed:
			continue
		case v.Bytes == nil:
			return false, nil
		}
		values := append(x.components(len(prefix)+1), prefix...)
		values = append(values, v.Bytes)
		w.applyComparison(x, s, values, lower, e.inclusive)
	}
	return true, nil
}

// applyComparison narrows a span by a comparison with the last component of prefix. In a
// descending column, lower values come later.
func (w *where) applyComparison(x *execution, s *span, prefix [][]byte, lower, inclusive bool) {
	if lower != w.table.Clustering[len(prefix)-1].Reversed {
		s.start = w.bound(x, prefix, !inclusive)
	} else {
		s.end = w.bound(x, prefix, inclusive)
	}
}

func compareStarts(a, b span) int { return bytes.Compare(a.start.order, b.start.order) }

// compareEnds compares two end bounds. An unbounded end sorts last.
func compareEnds(a, b bound) int {
	switch {
	case len(a.order) == 0 || len(b.order) == 0:
		return len(b.order) - len(a.order)
	}
	return bytes.Compare(a.order, b.order)
}

func (s span) empty() bool {
	return len(s.end.order) > 0 && bytes.Compare(s.start.order, s.end.order) >= 0
}

// normalise sorts spans, removes empty ones and joins those that touch.
func normalise(in []span) []span {
	if len(in) > 1 {
		slices.SortFunc(in, compareStarts)
	}
	out := in[:0]
	for _, s := range in {
		if s.empty() {
			continue
		}
		if n := len(out); n > 0 &&
			(len(out[n-1].end.order) == 0 || bytes.Compare(s.start.order, out[n-1].end.order) <= 0) {
			if compareEnds(s.end, out[n-1].end) > 0 {
				out[n-1].end = s.end
			}
			continue
		}
		out = append(out, s)
	}
	return out
}

// intersect returns the rows that are in both lists of spans, which must be sorted and disjoint.
func intersect(a, b []span) []span {
	var out []span
	for len(a) > 0 && len(b) > 0 {
		r := a[0]
		if compareStarts(b[0], r) > 0 {
			r.start = b[0].start
		}
		if compareEnds(b[0].end, r.end) < 0 {
			r.end, b = b[0].end, b[1:]
		} else {
			a = a[1:]
		}
		if !r.empty() {
			out = append(out, r)
		}
	}
	return out
}
