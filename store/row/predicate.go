package row

import (
	"errors"
	"fmt"
	"slices"

	"helenus/internal/cql/fold"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// Operator is the comparison of a Predicate.
type Operator uint8

// The operators. Contains tests for a value in a collection, and ContainsKey for a key in a map. The numeric values are
// sent to other nodes and must not change.
const (
	Equal Operator = iota
	Less
	LessOrEqual
	Greater
	GreaterOrEqual
	NotEqual
	Contains
	ContainsKey
	NotIn // matches if none of the values is equal
	NotContains
	NotContainsKey
	Like      // one pattern, with % at either end
	operators // number of operators
)

// Predicate is a condition that rows must satisfy in addition to being in the slices of a read. A null column satisfies
// no predicate.
type Predicate struct {
	Column *schema.Column // may be a key, static or regular column
	Op     Operator
	// Element, if not nil, is a map key. The value at that key is compared instead of the whole column.
	Element []byte
	// Values are the operands. The predicate holds if any of them matches.
	Values [][]byte

	sorted bool // see SortValues
}

// SortValues sorts the operands of IN and NOT IN in place, so that a row is tested by a binary search. Values must not
// change afterwards.
func (p *Predicate) SortValues() {
	isList := (p.Op == Equal || p.Op == NotIn) && len(p.Values) > 1
	if isList && p.Element == nil && !p.Column.IsComplex() {
		slices.SortFunc(p.Values, p.Column.Type.Compare)
		p.sorted = true
	}
}

// check validates a predicate that was received from another node.
func (p *Predicate) check(t *schema.Table) error {
	if p.Column == nil {
		return errors.New("predicate on an unknown column")
	}
	kind := p.Column.Type.Kind
	collection := kind == types.Map || kind == types.Set || kind == types.List
	switch {
	case p.Op >= operators:
		return fmt.Errorf("unknown predicate operator %d", p.Op)
	case p.Op == ContainsKey && kind != types.Map, p.Op == Contains && !collection,
		p.Element != nil && (kind != types.Map || p.Op == Contains || p.Op == ContainsKey),
		p.Column.IsComplex() && p.Element == nil && p.Op != Contains && p.Op != ContainsKey:
		return fmt.Errorf("predicate is not valid for column %s of type %s", p.Column.Name, p.Column.Type)
	}
	return nil
}

// Late reports whether the operator can be evaluated only after the responses of all replicas have been merged. That
// applies to NOT CONTAINS and NOT CONTAINS KEY: whether a collection lacks an element depends on the writes and
// deletions on all replicas.
func (op Operator) Late() bool { return op == NotContains || op == NotContainsKey }

// Excludes reports whether the operator is a negated membership test.
func (op Operator) Excludes() bool { return op == NotIn || op.Late() }

// Satisfies reports whether the result of a three-way comparison satisfies the operator.
func (op Operator) Satisfies(cmp int) bool {
	switch op {
	case Less:
		return cmp < 0
	case LessOrEqual:
		return cmp <= 0
	case Greater:
		return cmp > 0
	case GreaterOrEqual:
		return cmp >= 0
	case NotEqual:
		return cmp != 0
	}
	return cmp == 0
}

// compares reports whether a value of type t satisfies the operator for any operand.
func (p *Predicate) compares(t *types.Type, value []byte) bool {
	if p.Op == Equal && len(p.Values) == 1 && p.Element == nil {
		if rules := p.Column.FoldsOf(""); rules != 0 {
			return string(rules.Fold(value)) == string(rules.Fold(p.Values[0]))
		}
	}
	for _, want := range p.Values {
		if p.Op.Satisfies(t.Compare(value, want)) {
			return true
		}
	}
	return false
}

// value tests a single value, which may be a frozen collection.
func (p *Predicate) value(v []byte) bool {
	if v == nil {
		return false
	}
	t := p.Column.Type
	switch {
	case p.sorted:
		_, found := slices.BinarySearchFunc(p.Values, v, t.Compare)
		return found != (p.Op == NotIn)
	case p.Op == NotIn:
		return !slices.ContainsFunc(p.Values, func(want []byte) bool { return t.Compare(v, want) == 0 })
	case p.Op == NotContains || p.Op == NotContainsKey:
		return !p.contains(v, p.Op == NotContainsKey)
	case p.Op == Like:
		return len(p.Values) == 1 && p.Column.Analysis().Like(v, p.Values[0])
	case p.Op == Contains || p.Op == ContainsKey:
		return p.contains(v, p.Op == ContainsKey)
	case p.Element != nil:
		v = MapValue(t, v, p.Element)
		return v != nil && p.compares(t.Elems[1], v)
	}
	return p.compares(t, v)
}

// contains reports whether a frozen collection contains any operand. Text is compared as the column's index compares
// it.
func (p *Predicate) contains(collection []byte, keys bool) bool {
	rules := p.Column.FoldsOf("values")
	if keys {
		rules = p.Column.FoldsOf("keys")
	}
	return slices.ContainsFunc(p.Values, func(want []byte) bool {
		return hasFolded(p.Column.Type, collection, rules.Fold(want), keys, rules)
	})
}

// CollectionHas reports whether a serialized collection contains want as an element or, if keys is set, as a key.
func CollectionHas(t *types.Type, collection, want []byte, keys bool) bool {
	return hasFolded(t, collection, want, keys, 0)
}

// hasFolded is like CollectionHas, but folds each element by rules first.
func hasFolded(t *types.Type, collection, want []byte, keys bool, rules fold.Rules) bool {
	elem := t.Elems[len(t.Elems)-1]
	if keys {
		elem = t.Elems[0]
	}
	it := t.Elements(collection)
	for i := 0; ; i++ {
		v, ok := it.Next()
		if !ok {
			return false
		}
		if t.Kind == types.Map && (i%2 == 0) != keys {
			continue
		}
		if elem.Compare(rules.Fold(v), want) == 0 {
			return true
		}
	}
}

// MapValue returns the value for a key in a serialized map, or nil if the key is absent.
func MapValue(t *types.Type, m, key []byte) []byte {
	for it := types.MapElements(m); ; {
		k, ok := it.Next()
		if !ok {
			return nil
		}
		v, _ := it.Next()
		if t.Elems[0].Compare(k, key) == 0 {
			return v
		}
	}
}

// cells tests the predicate's column in a row or static row at time now, in seconds.
func (p *Predicate) cells(r *Row, now int64) bool {
	if r == nil {
		return false
	}
	if p.Column.IsComplex() && (p.Op == NotContains || p.Op == NotContainsKey) {
		return p.lacks(r, now)
	}
	cells := r.CellsOf(p.Column)
	if path := p.onlyPath(); path != nil {
		cells = ElementsBetween(p.Column, cells, path, path)
	}
	for i := range cells {
		if c := &cells[i]; c.IsLive(now) && p.cell(c) {
			return true
		}
	}
	return false
}

// onlyPath returns the path of the one element of a non-frozen set or map that can satisfy the predicate, or nil if
// there may be several.
func (p *Predicate) onlyPath() []byte {
	switch {
	case !p.Column.IsComplex():
		return nil
	case p.Element != nil:
		return p.Element
	case len(p.Values) != 1:
		return nil
	case p.Op == ContainsKey && p.Column.FoldsOf("keys") == 0:
		return p.Values[0]
	case p.Op == Contains && p.Column.Type.Kind == types.Set && p.Column.FoldsOf("values") == 0:
		return p.Values[0]
	}
	return nil
}

// cell tests the cell of a simple column, or one element of a collection.
func (p *Predicate) cell(c *Cell) bool {
	t := p.Column.Type
	switch {
	case c.Flags&CounterCell != 0:
		return p.value(types.AppendBigInt(nil, CounterSum(c.Value)))
	case c.Path == nil:
		return p.value(orEmpty(c.Value))
	case p.Element != nil:
		return t.Elems[0].Compare(c.Path, p.Element) == 0 && p.compares(t.Elems[1], orEmpty(c.Value))
	}

	v := orEmpty(c.Value)
	elem := t.Elems[len(t.Elems)-1]
	part := "values"
	if p.Op == ContainsKey || t.Kind == types.Set {
		v, elem = c.Path, t.Elems[0]
	}
	if p.Op == ContainsKey {
		part = "keys"
	}

	rules := p.Column.FoldsOf(part)
	for _, want := range p.Values {
		if rules != 0 && string(rules.Fold(v)) == string(rules.Fold(want)) {
			return true
		}
		if elem.Compare(v, want) == 0 {
			return true
		}
	}
	return false
}

// lacks reports whether a collection has at least one live element and contains none of the operands.
func (p *Predicate) lacks(r *Row, now int64) bool {
	has := Predicate{Column: p.Column, Op: Contains, Values: p.Values}
	if p.Op == NotContainsKey {
		has.Op = ContainsKey
	}
	lives := slices.ContainsFunc(r.CellsOf(p.Column), func(c Cell) bool { return c.IsLive(now) })
	return lives && !has.cells(r, now)
}

func orEmpty(b []byte) []byte {
	if b == nil {
		return []byte{}
	}
	return b
}

// evaluator evaluates predicates. For each partition, call partition and then row.
type evaluator struct {
	table      *schema.Table
	now        int64
	predicates []Predicate
	parts      [][]byte // components of the partition key or clustering
	cancel     Canceler // nil unless the predicates are costly
}

// reset prepares the evaluator for some of a command's predicates, and keeps its buffer.
func (e *evaluator) reset(c *Command, predicates []Predicate) {
	*e = evaluator{table: c.Table, now: c.Now, predicates: predicates, parts: e.parts}
	if c.hasCostlyPredicates() {
		e.cancel = c.Cancel
	}
}

// canceled must be called for each partition and row. The Meter looks at the Canceler only after hundreds of rows, which
// can take minutes with many or large operands.
func (e *evaluator) canceled() error {
	if e.cancel == nil {
		return nil
	}
	return e.cancel.Canceled()
}

// partition evaluates the predicates on partition key and static columns.
func (e *evaluator) partition(k Key, static *Row) bool {
	split := false
	for i := range e.predicates {
		p := &e.predicates[i]
		switch p.Column.Kind {
		case schema.PartitionKey:
			if !split {
				e.parts = types.SplitKey(e.parts[:0], k.Bytes, len(e.table.PartitionKey))
				split = true
			}
			if p.Column.Position >= len(e.parts) || !p.value(e.parts[p.Column.Position]) {
				return false
			}
		case schema.Static:
			if !p.cells(static, e.now) {
				return false
			}
		}
	}
	return true
}

// row evaluates the predicates on clustering and regular columns. r is nil for a partition without rows.
func (e *evaluator) row(r *Row) bool {
	split := false
	for i := range e.predicates {
		p := &e.predicates[i]
		switch p.Column.Kind {
		case schema.Clustering:
			if r == nil {
				return false
			}
			if !split {
				e.split(r)
				split = true
			}
			if p.Column.Position >= len(e.parts) || !p.value(e.parts[p.Column.Position]) {
				return false
			}
		case schema.Regular:
			if !p.cells(r, e.now) {
				return false
			}
		}
	}
	return true
}

func (e *evaluator) split(r *Row) {
	e.parts = e.parts[:0]
	it := ReadValues(e.table.ClusteringTypes(), len(e.table.Clustering), r.Clustering.Values)
	for v, ok := it.Next(); ok; v, ok = it.Next() {
		e.parts = append(e.parts, v)
	}
}
