package query

import (
	"slices"
	"strings"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// choice is an = or IN restriction on one column.
type choice struct {
	values []expr.Expr // one value for =, any number for IN
	list   expr.Expr   // the bind marker of IN ?
	in     bool
}

// sliceEnd is one side of a slice.
type sliceEnd struct {
	value     expr.Expr
	inclusive bool
}

// slice restricts a column, or the token, to a range; either side may be open.
type slice struct{ lower, upper *sliceEnd }

// where is an analysed WHERE clause. Each relation is one of three kinds: it selects
// partitions, it selects rows of a partition, or it is a filter.
type where struct {
	table  *schema.Table
	key    []choice // one per partition key column; empty if unrestricted
	keySet int      // how many columns of the partition key are restricted
	token  *slice
	// The next three fields have one element per clustering column. clustering holds single-column = and IN
	// restrictions. tupleEqualities holds multi-column ones such as (b, c) = ?, at the position of their first column.
	// slices holds range restrictions.
	clustering      []choice
	tupleEqualities []*tupleRelation
	slices          []*slice
	inTuple         map[int]*tupleRelation // the tupleEqualities by the position of each of their columns
	tupleSlices     []*tupleRelation       // slices of several columns, as in (b, c) > ?
	filters         []filter
	excluded        []filter         // clustering columns with != or NOT IN
	excludedTuples  []*tupleRelation // (b, c) NOT IN ?
	// prefix is the number of leading clustering columns that are restricted by = or IN. The next column may have a
	// slice.
	prefix  int
	deletes bool // set for DELETE, whose range bounds must not be null
}

// restrictsRows reports whether some relation selects rows of a partition. Filters do not count.
func (w *where) restrictsRows() bool {
	return w.prefix > 0 || len(w.tupleSlices) > 0 || w.excludes() || (len(w.slices) > 0 && w.slices[0] != nil)
}

// excludes reports whether any relation excludes rows with != or NOT IN.
func (w *where) excludes() bool { return len(w.excluded) > 0 || len(w.excludedTuples) > 0 }

// wholeKey reports whether all columns of the partition key are restricted by = or IN.
func (w *where) wholeKey() bool { return w.keySet == len(w.key) }

func (c choice) empty() bool { return c.values == nil && c.list == nil }

// relationsMax limits the relations of a WHERE clause, because each is checked against all earlier ones.
const relationsMax = 1024

// analyse builds a where from the relations of a statement on t.
func (c *compiler) analyse(t *schema.Table, relations []parse.Relation) (*where, error) {
	if len(relations) > relationsMax {
		return nil, helenus.Invalid("The WHERE clause has %d relations, and the limit is %d; use IN or NOT IN, or "+
			"split the query", len(relations), relationsMax)
	}

	n := len(t.Clustering)
	if err := c.Env.Steps(len(t.PartitionKey) + n); err != nil {
		return nil, err
	}
	w := &where{table: t, key: make([]choice, len(t.PartitionKey)),
		clustering: make([]choice, n), tupleEqualities: make([]*tupleRelation, n), slices: make([]*slice, n)}
	for i := range relations {
		for _, r := range splitBetween(&relations[i]) {
			if err := c.relation(w, &r); err != nil {
				return nil, err
			}
		}
	}

	for _, k := range w.key {
		if !k.empty() {
			w.keySet++
		}
	}

	for w.prefix < n {
		switch {
		case !w.clustering[w.prefix].empty():
			w.prefix++
		case w.tupleEqualities[w.prefix] != nil:
			w.prefix += len(w.tupleEqualities[w.prefix].types)
		default:
			return w, nil
		}
	}
	return w, nil
}

// splitBetween splits BETWEEN into two relations, and returns any other relation unchanged.
func splitBetween(r *parse.Relation) []parse.Relation {
	if r.Op != parse.Between {
		return []parse.Relation{*r}
	}
	lower, upper := *r, *r
	lower.Op = parse.Ge
	lower.Value = r.Values[0]
	lower.Values = nil
	upper.Op = parse.Le
	upper.Value = r.Values[1]
	upper.Values = nil
	return []parse.Relation{lower, upper}
}

func (c *compiler) relation(w *where, r *parse.Relation) error {
	switch r.Kind {
	case parse.ColumnRelation:
		return c.columnRelation(w, r)
	case parse.TokenRelation:
		return c.tokenRelation(w, r)
	case parse.TupleRelation:
		tuple, err := c.tupleRelation(w.table, r)
		if err != nil {
			return err
		}
		return w.placeTuple(tuple)
	case parse.ElementRelation:
		return c.elementRelation(w, r)
	}
	return helenus.Unsupported("expr() relations")
}

func (c *compiler) columnRelation(w *where, r *parse.Relation) error {
	col, err := c.Column(w.table, r.Columns[0])
	if err != nil {
		return err
	}
	switch r.Op {
	case parse.IsNotNull:
		return helenus.Invalid("Unsupported restriction: %s IS NOT NULL", col.Name)
	case parse.Contains, parse.ContainsKey, parse.NotContains, parse.NotContainsKey:
		return c.containsRelation(w, r, col)
	}

	if what := expr.Durations(col.Type); what != "" && isSlice(r.Op) {
		return helenus.Invalid("Slice restrictions are not supported on %s", what)
	}
	if col.Type.IsMultiCell() && col.Type.Kind == types.UDT {
		return helenus.Invalid("Non-frozen UDT column '%s' (%s) cannot be restricted by any relation", col.Name,
			col.Type)
	}
	if col.Type.IsMultiCell() {
		return helenus.Invalid("Collection column '%s' (%s) cannot be restricted by a '%s' relation", col.Name,
			col.Type, operatorText(r.Op))
	}

	if r.Op == parse.NotIn || r.Op == parse.Neq {
		return c.exclusion(w, r, col)
	}
	if r.Op == parse.In {
		ch, err := c.inChoice(r, expr.SpecOf(w.table, col))
		if err != nil {
			return err
		}
		return c.placeChoice(w, col, ch)
	}

	v, err := c.Term(r.Value, expr.SpecOf(w.table, col))
	if err != nil {
		return err
	}
	switch r.Op {
	case parse.Like:
		if col.Type.Kind != types.Text && col.Type.Kind != types.ASCII {
			return helenus.Invalid("LIKE restriction is only supported on properly indexed columns. %s LIKE %s "+
				"is not valid.", col.Name, c.Text(r.Value))
		}
		if w.restrictionOf(col) != free {
			return errAlreadyRestricted(byLike, col.Name)
		}
		w.filters = append(w.filters, filter{column: col, op: parse.Like, choice: choice{values: []expr.Expr{v}}})
		return nil
	case parse.Eq:
		return c.placeChoice(w, col, choice{values: []expr.Expr{v}})
	}
	return c.placeSlice(w, col, r.Op, v)
}

// exclusion plans != and NOT IN. On a clustering column, they select the slices between the excluded values.
func (c *compiler) exclusion(w *where, r *parse.Relation, col *schema.Column) error {
	in := *r
	if r.Op == parse.Neq {
		in.Value, in.Values = nil, []parse.Expr{r.Value}
	}
	ch, err := c.inChoice(&in, expr.SpecOf(w.table, col))
	if err != nil {
		return err
	}
	ch.in = true
	if by := w.restrictionOf(col); by == byEqual || by == byIn {
		return errAlreadyRestricted(by, col.Name)
	}
	f := filter{column: col, op: parse.NotIn, choice: ch}
	if col.Kind == schema.Clustering {
		w.excluded = append(w.excluded, f)
		return nil
	}
	w.filters = append(w.filters, f)
	return nil
}

var operatorTexts = [...]string{"=", "!=", "<", "<=", ">", ">=", "IN", "CONTAINS", "CONTAINS KEY", "LIKE", "IS NOT",
	"NOT IN", "NOT CONTAINS", "NOT CONTAINS KEY", "BETWEEN"}

func operatorText(op parse.Operator) string { return operatorTexts[op] }

func (c *compiler) inChoice(r *parse.Relation, to ColumnSpec) (choice, error) {
	ch := choice{in: true}
	if r.Value != nil {
		list := expr.Part("in("+to.Name+")", to, types.ListOf(to.Type, false))
		v, err := c.Term(r.Value, list)
		ch.list = v
		return ch, err
	}
	ch.values = []expr.Expr{}
	for _, e := range r.Values {
		v, err := c.Term(e, to)
		if err != nil {
			return ch, err
		}
		ch.values = append(ch.values, v)
	}
	ch.in = len(ch.values) != 1
	return ch, nil
}

// restrictionKind is the kind of relation that already restricts a column.
type restrictionKind uint8

const (
	free restrictionKind = iota
	byEqual
	byIn
	bySlice
	byLike
)

func (c choice) kind() restrictionKind {
	switch {
	case c.empty():
		return free
	case c.in:
		return byIn
	}
	return byEqual
}

// restrictionOf returns the kind of relation that restricts a column. Relations on collection elements are ignored.
func (w *where) restrictionOf(col *schema.Column) restrictionKind {
	if slices.ContainsFunc(w.filters, func(f filter) bool { return f.column == col && f.op == parse.Like }) {
		return byLike
	}
	switch col.Kind {
	case schema.PartitionKey:
		if h := w.key[col.Position].kind(); h != free {
			return h
		}
	case schema.Clustering:
		return w.clusteringRestrictionOf(col)
	}
	for i := range w.filters {
		switch f := &w.filters[i]; {
		case f.column != col || f.element != nil || isContains(f.op) || f.op == parse.NotIn:
		case f.op == parse.In:
			return f.choice.kind()
		default:
			return bySlice
		}
	}
	return free
}

func (w *where) clusteringRestrictionOf(col *schema.Column) restrictionKind {
	if r := w.inTuple[col.Position]; r != nil {
		if r.op == parse.In {
			return byIn
		}
		return byEqual
	}
	if w.slices[col.Position] != nil ||
		slices.ContainsFunc(w.tupleSlices, func(r *tupleRelation) bool { return r.covers(col) }) {
		return bySlice
	}
	return w.clustering[col.Position].kind()
}

// errAlreadyRestricted returns Cassandra's error for a second relation on columns that are restricted
// already.
func errAlreadyRestricted(by restrictionKind, names string) error {
	switch by {
	case byEqual:
		return helenus.Invalid("%s cannot be restricted by more than one relation if it includes an Equal", names)
	case byIn:
		return helenus.Invalid("%s cannot be restricted by more than one relation if it includes a IN", names)
	case byLike:
		return helenus.Invalid("%s cannot be restricted by more than one relation if it includes a LIKE", names)
	}
	return helenus.Invalid("Column %q cannot be restricted by both an equality and an inequality relation", names)
}

// placeChoice adds = or IN to the clause, in the field for the column's kind.
func (c *compiler) placeChoice(w *where, col *schema.Column, ch choice) error {
	if by := w.restrictionOf(col); by != free {
		return errAlreadyRestricted(by, col.Name)
	}
	switch col.Kind {
	case schema.PartitionKey:
		w.key[col.Position] = ch
	case schema.Clustering:
		w.clustering[col.Position] = ch
	default:
		w.filters = append(w.filters, filter{column: col, op: parse.In, choice: ch})
	}
	return nil
}

func (c *compiler) placeSlice(w *where, col *schema.Column, op parse.Operator, v expr.Expr) error {
	if by := w.restrictionOf(col); by == byEqual || by == byIn || by == byLike {
		return errAlreadyRestricted(by, col.Name)
	}
	if col.Kind == schema.Clustering {
		for _, r := range w.tupleSlices {
			switch {
			case !r.covers(col):
			case r.first != col.Position:
				return errSlicesApart(col.Name)
			case isLower(r.op) == isLower(op):
				return errSliceTwice(isLower(op), col.Name)
			}
		}
		if w.slices[col.Position] == nil {
			w.slices[col.Position] = &slice{}
		}
		return w.slices[col.Position].add(op, v, col.Name)
	}
	for i := range w.filters {
		f := &w.filters[i]
		if f.column == col && f.element == nil && isLower(f.op) == isLower(op) && isSlice(f.op) {
			return errSliceTwice(isLower(op), col.Name)
		}
	}
	w.filters = append(w.filters, filter{column: col, op: op, choice: choice{values: []expr.Expr{v}}})
	return nil
}

// errSlicesApart returns the error for two multi-column slices that begin with different columns.
func errSlicesApart(name string) error {
	return helenus.Invalid("Column %q cannot be restricted by two inequalities not starting with the same column", name)
}

func isSlice(op parse.Operator) bool {
	return op == parse.Lt || op == parse.Le || op == parse.Gt || op == parse.Ge
}

// isContains reports whether an operator tests the contents of a collection.
func isContains(op parse.Operator) bool {
	return op == parse.Contains || op == parse.ContainsKey || op == parse.NotContains || op == parse.NotContainsKey
}

func isLower(op parse.Operator) bool { return op == parse.Gt || op == parse.Ge }

func errSliceTwice(lower bool, name string) error {
	word := "end"
	if lower {
		word = "start"
	}
	return helenus.Invalid("More than one restriction was found for the %s bound on %s", word, name)
}

func (s *slice) add(op parse.Operator, v expr.Expr, name string) error {
	e := &sliceEnd{value: v, inclusive: op == parse.Le || op == parse.Ge}
	side := &s.upper
	if isLower(op) {
		side = &s.lower
	}
	if *side != nil {
		return errSliceTwice(isLower(op), name)
	}
	*side = e
	return nil
}

func (c *compiler) tokenRelation(w *where, r *parse.Relation) error {
	key := w.table.PartitionKey
	if len(r.Columns) != len(key) {
		return errTokenColumns()
	}
	for i, name := range r.Columns {
		col, err := c.Column(w.table, name)
		if err != nil {
			return err
		}
		switch {
		case col.Kind != schema.PartitionKey:
			return errTokenColumns()
		case col != key[i]:
			return helenus.Invalid("The token function arguments must be in the partition key order: %s", keyNames(key))
		}
	}

	to := ColumnSpec{
		Keyspace: w.table.Keyspace,
		Table:    w.table.Name,
		Name:     "partition key token",
		Type:     c.Node.TokenType(),
	}
	v, err := c.tokenTerm(w.table, r.Value, to)
	if err != nil {
		return err
	}

	switch r.Op {
	case parse.Eq:
		if w.token != nil {
			return errAlreadyRestricted(byEqual, keyNames(key))
		}
		e := &sliceEnd{v, true}
		w.token = &slice{e, e}
		return nil
	case parse.Lt, parse.Le, parse.Gt, parse.Ge:
		if w.token == nil {
			w.token = &slice{}
		}
		if w.token.lower != nil && w.token.lower == w.token.upper {
			return errAlreadyRestricted(byEqual, keyNames(key))
		}
		return w.token.add(r.Op, v, keyNames(key))
	}
	return helenus.Invalid("Unsupported %q relation: token(%s) %s %s", operatorText(r.Op), keyNames(key),
		operatorText(r.Op), c.Text(r.Value))
}

func errTokenColumns() error {
	return helenus.Invalid("The token() function must be applied to all partition key components or none of them")
}

// tokenTerm compiles the right side of a token relation: a token, or token(values).
func (c *compiler) tokenTerm(t *schema.Table, e parse.Expr, to ColumnSpec) (expr.Expr, error) {
	call, ok := e.(*parse.Call)
	if !ok || expr.FunctionName(call.Name) != "token" {
		return c.Term(e, to)
	}
	f := c.TokenFunction(t)
	if err := c.CheckArguments("token", f, call.Args, nil); err != nil {
		return nil, err
	}
	args, err := c.Arguments(call, f, nil)
	return &expr.CallExpr{Fn: f, Args: args}, err
}

func keyNames(cols []*schema.Column) string {
	var names []string
	for _, c := range cols {
		names = append(names, c.Name)
	}
	return strings.Join(names, ", ")
}

func (c *compiler) containsRelation(w *where, r *parse.Relation, col *schema.Column) error {
	t := col.Type
	name := "value(" + col.Name + ")"
	if r.Op == parse.ContainsKey || r.Op == parse.NotContainsKey {
		if t.Kind != types.Map {
			return helenus.Invalid("Cannot use %s on non-map column %s", operatorText(r.Op), col.Name)
		}
		name = "key(" + col.Name + ")"
	}
	if !t.IsCollection() {
		return helenus.Invalid("Cannot use %s on non-collection column %s", operatorText(r.Op), col.Name)
	}
	elem := t.Elems[len(t.Elems)-1]
	if r.Op == parse.ContainsKey || r.Op == parse.NotContainsKey {
		elem = t.Elems[0]
	}
	v, err := c.Term(r.Value, expr.Part(name, expr.SpecOf(w.table, col), elem))
	w.filters = append(w.filters, filter{column: col, op: r.Op, choice: choice{values: []expr.Expr{v}}})
	return err
}

func (c *compiler) elementRelation(w *where, r *parse.Relation) error {
	col, err := c.Column(w.table, r.Columns[0])
	if err != nil {
		return err
	}
	switch {
	case col.Type.Kind == types.List:
		return helenus.Invalid("Indexes on list entries (%s[index] = value) are not currently supported.", col.Name)
	case col.Type.Kind != types.Map:
		return helenus.Invalid("Column %s cannot be used as a map", col.Name)
	case !col.Type.IsMultiCell() && !hasIndexOf(w.table, col, "entries"):
		return helenus.Invalid("Map-entry equality predicates on frozen map column %s are not supported", col.Name)
	case r.Op != parse.Eq && r.Op != parse.Neq:
		return helenus.Invalid("Only EQ relations are supported on map entries")
	}
	k, err := c.Term(r.Key, expr.Part("key("+col.Name+")", expr.SpecOf(w.table, col), col.Type.Elems[0]))
	if err != nil {
		return err
	}
	v, err := c.Term(r.Value, expr.Part("value("+col.Name+")", expr.SpecOf(w.table, col), col.Type.Elems[1]))
	w.filters = append(w.filters, filter{column: col, op: r.Op, element: k, choice: choice{values: []expr.Expr{v}}})
	return err
}

// looksAt reports whether any relation depends on the values of a column.
func (w *where) looksAt(col *schema.Column) bool {
	on := func(f filter) bool { return f.column == col }
	return w.restrictionOf(col) != free || slices.ContainsFunc(w.filters, on) || slices.ContainsFunc(w.excluded, on) ||
		(col.Kind == schema.Clustering &&
			slices.ContainsFunc(w.excludedTuples, func(r *tupleRelation) bool { return r.covers(col) })) ||
		(col.Kind == schema.PartitionKey && w.token != nil)
}
