package query

import (
	"cmp"
	"slices"
	"strings"

	"helenus/agent/query/guardrail"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
)

// verb is the kind of a modification (INSERT, UPDATE or DELETE), as it appears in error messages.
type verb string

const (
	verbInsert verb = "INSERT"
	verbUpdate verb = "UPDATE"
	verbDelete verb = "DELETE"
)

// modifyPlan is a planned INSERT, UPDATE or DELETE.
type modifyPlan struct {
	functionCalls
	*tableRules

	verb             verb
	table            *schema.Table
	where            *where
	rowOperations    []operation // operations on regular columns
	staticOperations []operation // operations on static columns
	// removesRows is set for a DELETE without columns.
	removesRows bool
	// makesRow is set for an INSERT that names a row: the row then exists even if all its
	// columns are null.
	makesRow bool
	// combined has the one operation of a column that stands for all its additions, or all its removals from a list.
	combined  map[*schema.Column]operation
	timestamp expr.Expr
	ttl       expr.Expr
	// readsColumns are the lists that must be read before they can be changed.
	readsColumns []*schema.Column
	listReads    guardrail.Set // the guardrails that forbid these list operations

	ifNotExists, ifExists bool
	conditions            []condition
	tested                map[*schema.Column]bool // the columns of the conditions
	cas                   *casPlan                // set for a conditional statement, unless it is in the text of a batch
}

// tableRules is what every write to a table needs to know about its columns. The statements of a batch share it.
type tableRules struct {
	counters bool // the table's columns are counters
	checks   checks
	required []*schema.Column             // the NOT NULL columns outside the primary key, sorted by name
	masks    map[*schema.Column]expr.Expr // column masks to apply to a conditional statement's result
}

// rulesOf compiles the rules of a table, once for all statements of a batch.
func (c *compiler) rulesOf(t *schema.Table) (*tableRules, error) {
	if r := c.rules[t]; r != nil {
		return r, nil
	}

	r := &tableRules{counters: hasCounters(t)}
	columns := t.AllColumns()
	for _, col := range columns {
		if err := r.addChecks(&c.Compiler, col); err != nil {
			return nil, err
		}
		mask, err := c.MaskOf(col)
		if err != nil {
			return nil, err
		}
		if mask != nil {
			if r.masks == nil {
				r.masks = make(map[*schema.Column]expr.Expr)
			}
			r.masks[col] = mask
		}
	}
	slices.SortFunc(r.required, func(a, b *schema.Column) int { return strings.Compare(a.Name, b.Name) })

	if c.rules == nil {
		c.rules = make(map[*schema.Table]*tableRules)
	}
	c.rules[t] = r
	return r, c.Env.Steps(len(columns))
}

func (p *modifyPlan) current(state *meta.State) bool {
	return state.Schema.Table(p.table.ID) == p.table && p.functionCalls.current(state)
}

// dependsOnOrder reports whether the statement's effect can depend on when it is executed, even with a given timestamp.
// New list elements, for example, are ordered by the time of execution.
func (p *modifyPlan) dependsOnOrder() bool {
	isList := func(c *schema.Column) bool { return c.IsComplex() && c.Type.Kind == types.List }
	return p.conditional() || slices.ContainsFunc(p.table.Regulars, isList) ||
		slices.ContainsFunc(p.table.Statics, isList)
}

func (p *modifyPlan) conditional() bool {
	return p.ifNotExists || p.ifExists || len(p.conditions) > 0
}

func (c *compiler) modify(v verb, name parse.QualifiedName, using parse.Using) (*modifyPlan, error) {
	t, err := c.writable(name)
	if err != nil {
		return nil, err
	}
	p := &modifyPlan{verb: v, table: t}
	p.tableRules, err = c.rulesOf(t)
	if err != nil {
		return nil, err
	}
	return p, c.using(p, using)
}

func (c *compiler) using(p *modifyPlan, u parse.Using) (err error) {
	if u.Timestamp != nil {
		p.timestamp, err = c.Term(u.Timestamp,
			ColumnSpec{
				Keyspace: p.table.Keyspace,
				Table:    p.table.Name,
				Name:     "[timestamp]",
				Type:     types.Native(types.BigInt),
			})
		if err != nil {
			return err
		}
	}
	if u.TTL != nil {
		p.ttl, err = c.Term(u.TTL,
			ColumnSpec{Keyspace: p.table.Keyspace, Table: p.table.Name, Name: "[ttl]", Type: types.Native(types.Int)})
	}
	return err
}

func (c *compiler) planInsert(s *parse.Insert) (statement, error) {
	p, err := c.modify(verbInsert, s.Into, s.Using)
	if err != nil {
		return nil, err
	}
	if p.counters {
		return nil, helenus.Invalid("INSERT statements are not allowed on counter tables, use UPDATE instead")
	}

	columns, values := s.Columns, s.Values
	if s.JSON != nil {
		if columns, values, err = c.JSONColumns(p.table, s); err != nil {
			return nil, err
		}
	}
	if len(columns) != len(values) {
		return nil, helenus.Invalid("Unmatched column names/values")
	}

	var relations []parse.Relation
	seen := make(map[string]bool)
	clustering := len(p.table.Clustering) == 0
	for i, name := range columns {
		col, err := c.Column(p.table, name)
		if err != nil {
			return nil, err
		}
		if seen[name] {
			return nil, helenus.Invalid("The column names contains duplicates")
		}
		seen[name] = true
		if col.Kind == schema.PartitionKey || col.Kind == schema.Clustering {
			relations = append(relations,
				parse.Relation{Kind: parse.ColumnRelation, Op: parse.Eq, Columns: []string{name}, Value: values[i]})
			clustering = clustering || col.Kind == schema.Clustering
			continue
		}
		if err := c.operation(p, col, &parse.Assignment{Column: name, Op: parse.Set, Value: values[i]}); err != nil {
			return nil, err
		}
	}

	p.ifNotExists = s.IfNotExists
	p.where, err = c.analyse(p.table, relations)
	if err != nil {
		return nil, err
	}

	// An INSERT that sets only the partition key and static columns creates no row.
	p.makesRow = clustering || len(p.staticOperations) == 0
	if p.table.Compact == schema.Sparse && len(p.rowOperations)+len(p.staticOperations) == 0 {
		return nil, helenus.Invalid("Some clustering keys are missing: column1")
	}
	if err := p.checkRequired(seen); err != nil {
		return nil, err
	}

	p.compactValue()
	return c.finishModify(p, p.makesRow || len(p.rowOperations) > 0)
}

// compactValue handles an INSERT that sets no regular column of a COMPACT STORAGE table. Such a table cannot store a
// row without a value. If its value column has the empty type, compactValue adds an operation that writes an empty
// value. Otherwise it adds one that fails the write.
func (p *modifyPlan) compactValue() {
	if p.table.Compact == schema.NotCompact || !p.makesRow || len(p.rowOperations) > 0 {
		return
	}
	value := p.table.Regulars[0]
	if value.Type.Kind != types.Empty {
		p.addOperation(value, valueMissing{value})
		return
	}
	p.addOperation(value, &setColumn{col: value, value: expr.ConstExpr([]byte{})})
}

// valueMissing is an operation that always fails. The error is deferred until the row is written, because a condition
// may prevent the write.
type valueMissing struct{ column *schema.Column }

func (m valueMissing) apply(*execution, *modifyRun) error {
	return helenus.Invalid("Column %s is mandatory for this COMPACT STORAGE table", m.column.Name)
}

func (c *compiler) planUpdate(s *parse.Update) (statement, error) {
	p, err := c.modify(verbUpdate, s.Table, s.Using)
	if err != nil {
		return nil, err
	}

	p.ifExists = s.IfExists
	if err := withoutContains(p.verb, s.Where); err != nil {
		return nil, err
	}
	p.conditions, err = c.conditions(p, s.Conditions)
	if err != nil {
		return nil, err
	}

	assigned := make(map[string]bool)
	for i := range s.Assignments {
		a := &s.Assignments[i]
		assigned[a.Column] = true
		col, err := c.Column(p.table, a.Column)
		if err != nil {
			return nil, err
		}
		if col.Kind == schema.PartitionKey || col.Kind == schema.Clustering {
			return nil, helenus.Invalid("PRIMARY KEY part %s found in SET part", col.Name)
		}
		if err := c.operation(p, col, a); err != nil {
			return nil, err
		}
	}

	if err := p.checkRequired(assigned); err != nil {
		return nil, err
	}

	p.where, err = c.analyse(p.table, s.Where)
	if err != nil {
		return nil, err
	}
	return c.finishModify(p, len(p.rowOperations) > 0 || p.conditionsOnRows())
}

func (c *compiler) planDelete(s *parse.Delete) (statement, error) {
	p, err := c.modify(verbDelete, s.From, s.Using)
	if err != nil {
		return nil, err
	}

	p.ifExists = s.IfExists
	if err := withoutContains(p.verb, s.Where); err != nil {
		return nil, err
	}
	p.conditions, err = c.conditions(p, s.Conditions)
	if err != nil {
		return nil, err
	}

	p.removesRows = len(s.Columns) == 0
	for i := range s.Columns {
		d := &s.Columns[i]
		col, err := c.Column(p.table, d.Column)
		if err != nil {
			return nil, err
		}
		if col.Kind == schema.PartitionKey || col.Kind == schema.Clustering {
			return nil, helenus.Invalid("Invalid identifier %s for deletion (should not be a PRIMARY KEY part)",
				col.Name)
		}
		if err := c.removal(p, col, d); err != nil {
			return nil, err
		}
	}

	p.where, err = c.analyse(p.table, s.Where)
	if err != nil {
		return nil, err
	}
	return c.finishModify(p, len(p.rowOperations) > 0 || p.conditionsOnRows())
}

// withoutContains refuses operators that only SELECT has.
func withoutContains(v verb, relations []parse.Relation) error {
	for i := range relations {
		if op := relations[i].Op; isContains(op) {
			return helenus.Invalid("Cannot use %s with %s", v, operatorText(op))
		}
	}
	return nil
}

// finishModify checks that the WHERE clause is valid for the statement's operations. If whole is set, the clause must
// select individual rows.
func (c *compiler) finishModify(p *modifyPlan, whole bool) (statement, error) {
	w := p.where
	w.deletes = p.removesRows
	slices.SortFunc(p.readsColumns, func(a, b *schema.Column) int { return cmp.Compare(a.ID, b.ID) })
	p.readsColumns = slices.Compact(p.readsColumns)

	if len(w.filters) > 0 {
		f := &w.filters[0]
		if f.column.Kind == schema.PartitionKey && f.element == nil {
			return nil, helenus.Invalid("Only EQ and IN relation are supported on the partition key (unless you use "+
				"the token() function) for %s statements", p.verb)
		}
		return nil, helenus.Invalid("Non PRIMARY KEY columns found in where clause: %s ", f.column.Name)
	}
	if w.token != nil {
		return nil, helenus.Invalid("The token function cannot be used in WHERE clauses for %s statements", p.verb)
	}
	if !w.wholeKey() {
		return nil, helenus.Invalid("Some partition key parts are missing: %s", missing(w.table.PartitionKey, w.key))
	}

	whole = whole || (len(p.staticOperations) == 0 && p.verb == verbUpdate)
	if !whole && len(p.staticOperations) > 0 &&
		slices.ContainsFunc(w.table.Clustering, func(col *schema.Column) bool { return w.restrictionOf(col) != free }) {
		return nil, helenus.Invalid("Invalid restrictions on clustering columns since the %s statement modifies only "+
			"static columns", p.verb)
	}
	if err := w.checkGaps(false); err != nil && (!whole || p.verb == verbDelete) {
		return nil, err
	}

	switch {
	case whole && p.verb != verbDelete:
		if len(w.tupleSlices) > 0 || w.excludes() ||
			slices.ContainsFunc(w.slices, func(s *slice) bool { return s != nil }) {
			return nil, helenus.Invalid("Slice restrictions are not supported on the clustering columns in "+
				"%s statements", p.verb)
		}
		if w.prefix < len(w.clustering) {
			return nil, helenus.Invalid("Some clustering keys are missing: %s",
				missing(w.table.Clustering, w.clustering))
		}
	case w.excludes() && (w.prefix == len(w.clustering) || len(p.staticOperations) > 0):
		// Rows that are named by = and IN, and the static row, are deleted without looking at other relations.
		return nil, helenus.Invalid("A DELETE of single rows or static columns cannot use != or NOT IN; remove that " +
			"relation, and name only the rows to delete")
	case whole && w.prefix < len(w.clustering) && !p.conditional():
		return nil, helenus.Invalid("Range deletions are not supported for specific columns")
	}

	switch {
	case p.counters && len(p.conditions) > 0:
		return nil, helenus.Invalid("Conditions on counters are not supported")
	case p.counters && p.conditional():
		return nil, helenus.Invalid("Conditional updates are not supported on counter tables")
	}

	if p.conditional() {
		if err := c.finishConditional(p); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// missing lists the columns that are not restricted.
func missing(columns []*schema.Column, by []choice) string {
	var names []string
	for i, col := range columns {
		if by[i].empty() {
			names = append(names, col.Name)
		}
	}
	return strings.Join(names, ", ")
}

func (p *modifyPlan) addOperation(col *schema.Column, op operation) {
	if col.Kind == schema.Static {
		p.staticOperations = append(p.staticOperations, op)
	} else {
		p.rowOperations = append(p.rowOperations, op)
	}
}

// combine returns the operation that collects all assignments of some kind to a column. It adds first if there is none.
func combine[T operation](p *modifyPlan, col *schema.Column, first T) T {
	if op, ok := p.combined[col].(T); ok {
		return op
	}
	if p.combined == nil {
		p.combined = make(map[*schema.Column]operation)
	}
	p.combined[col] = first
	p.addOperation(col, first)
	return first
}

// readList notes that a list must be read before the statement can change it. finishModify removes duplicates.
func (p *modifyPlan) readList(col *schema.Column) { p.readsColumns = append(p.readsColumns, col) }

// operation plans one assignment.
func (c *compiler) operation(p *modifyPlan, col *schema.Column, a *parse.Assignment) error {
	to := expr.SpecOf(p.table, col)
	if col.Type.Kind == types.Counter {
		return c.counterOperation(p, col, a)
	}
	switch a.Op {
	case parse.Set:
		v, err := c.Term(a.Value, to)
		p.addOperation(col, &setColumn{col: col, value: ranked(p.table, col, v)})
		return err
	case parse.SetElement:
		return c.setElement(p, col, a, to)
	case parse.SetField:
		return c.setField(p, col, a, to)
	}

	if a.Op == parse.Prepend && (col.Type.Kind != types.List || !col.IsComplex()) {
		kind := "non"
		if col.Type.Kind == types.List {
			kind = "frozen"
		}
		return helenus.Invalid("Invalid operation (%s = %s - %s) for %s list column %s", col.Name, c.Text(a.Value),
			col.Name, kind, col.Name)
	}
	if !col.IsComplex() || col.Type.Kind == types.UDT {
		if col.Type.IsCollection() {
			return helenus.Invalid("Invalid operation (%s = %s %s %s) for frozen collection column %s", col.Name,
				col.Name, sign(a.Op), c.Text(a.Value), col.Name)
		}
		isText := col.Type.Kind == types.Text || col.Type.Kind == types.ASCII
		if p.conditional() && (a.Op == parse.Add || !isText) {
			return c.addToColumn(p, col, a, to)
		}
		return helenus.Invalid("Invalid operation (%s = %s %s %s) for non counter column %s", col.Name, col.Name,
			sign(a.Op), c.Text(a.Value), col.Name)
	}

	if a.Op == parse.Subtract && col.Type.Kind == types.Map {
		if _, ok := a.Value.(*parse.MapLit); ok {
			//nolint:misspell // Cassandra's own spelling
			return helenus.Invalid("Value for a map substraction has to be a set, but was: '%s'",
				c.Text(a.Value))
		}
		to.Type = types.SetOf(col.Type.Elems[0], false)
	}
	if set, ok := a.Value.(*parse.SetLit); ok && len(set.Elems) > 0 && to.Type.Kind == types.Map {
		return helenus.Invalid("Value for a map addition has to be a map, but was: '%s'", c.Text(a.Value))
	}

	v, err := c.Term(a.Value, to)
	if err != nil {
		return err
	}
	switch {
	case a.Op == parse.Add:
		p.addOperation(col, &addElements{col: col, value: v})
	case a.Op == parse.Prepend:
		p.addOperation(col, &addElements{col: col, value: v, prepend: true})
	case col.Type.Kind == types.List:
		p.readList(col)
		p.listReads |= guardrail.NoListRemoval
		discard := combine(p, col, &discardFromList{col: col})
		discard.lists = append(discard.lists, v)
	default:
		p.addOperation(col, &removeElements{col: col, value: v})
	}
	return nil
}

func sign(op parse.AssignOp) string {
	if op == parse.Subtract {
		return "-"
	}
	return "+"
}

func (c *compiler) setElement(p *modifyPlan, col *schema.Column, a *parse.Assignment, to ColumnSpec) error {
	kind := ""
	switch {
	case !col.Type.IsCollection():
		kind = "non collection"
	case !col.IsComplex():
		kind = "frozen collection"
	case col.Type.Kind == types.Set:
		kind = "set"
	}
	if kind != "" {
		return helenus.Invalid("Invalid operation (%s[%s] = %s) for %s column %s", col.Name, c.Text(a.Key),
			c.Text(a.Value), kind, col.Name)
	}
	key, list, err := c.elementKey(p, col, a.Key, to, guardrail.NoListSetByIndex)
	if err != nil {
		return err
	}
	v, err := c.Term(a.Value, expr.Part("value("+col.Name+")", to, col.Type.Elems[len(col.Type.Elems)-1]))
	if err != nil {
		return err
	}
	p.addOperation(col, &setElement{col: col, key: key, value: v, byIndex: list})
	return nil
}

// elementKey plans a subscript: a map key, a set element or a list index. A list index requires reading the list first.
func (c *compiler) elementKey(
	p *modifyPlan, col *schema.Column, key parse.Expr, to ColumnSpec, forbiddenBy guardrail.Set,
) (expr.Expr, bool, error) {
	if col.Type.Kind == types.List {
		p.readList(col)
		p.listReads |= forbiddenBy
		k, err := c.Term(key, expr.Part("idx("+col.Name+")", to, types.Native(types.Int)))
		return k, true, err
	}
	name := "key("
	if col.Type.Kind == types.Set {
		name = "value("
	}
	k, err := c.Term(key, expr.Part(name+col.Name+")", to, col.Type.Elems[0]))
	return k, false, err
}

func (c *compiler) setField(p *modifyPlan, col *schema.Column, a *parse.Assignment, to ColumnSpec) error {
	if col.Type.Kind == types.UDT && col.Type.Frozen {
		return helenus.Invalid("Invalid operation (%s.%s = %s) for frozen UDT column %s", col.Name, a.Field,
			c.Text(a.Value), col.Name)
	}
	if col.Type.Kind != types.UDT {
		return helenus.Invalid("Invalid operation (%s.%s = %s) for non-UDT column %s", col.Name, a.Field,
			c.Text(a.Value), col.Name)
	}
	i := c.FieldIndex(col.Type, a.Field)
	if i < 0 {
		return helenus.Invalid("UDT column %s does not have a field named %s", col.Name, a.Field)
	}
	v, err := c.Term(a.Value, expr.Part(col.Name+"."+a.Field, to, col.Type.Elems[i]))
	p.addOperation(col, &setField{col: col, field: i, value: v})
	return err
}

// removal plans one target of a DELETE: a column, an element or a field.
func (c *compiler) removal(p *modifyPlan, col *schema.Column, d *parse.Deletion) error {
	to := expr.SpecOf(p.table, col)
	switch {
	case d.Field != "" && col.Type.Kind != types.UDT:
		return helenus.Invalid("Invalid field deletion operation for non-UDT column %s", col.Name)
	case d.Field != "" && col.Type.Frozen:
		return helenus.Invalid("Frozen UDT column %s does not support field deletions", col.Name)
	case d.Field != "":
		return c.setField(p, col,
			&parse.Assignment{Column: d.Column, Field: d.Field, Value: &parse.Constant{Kind: parse.Null}}, to)
	case d.Key == nil:
		p.addOperation(col, &setColumn{col: col, value: expr.ConstExpr(nil), removal: true})
		return nil
	}
	if col.Type.IsCollection() && !col.IsComplex() {
		return helenus.Invalid("Invalid deletion operation for frozen collection column %s", col.Name)
	}
	if !col.Type.IsCollection() {
		return helenus.Invalid("Invalid deletion operation for non collection column %s", col.Name)
	}
	key, list, err := c.elementKey(p, col, d.Key, to, guardrail.NoListRemovalByIndex)
	p.addOperation(col, &setElement{col: col, key: key, value: expr.ConstExpr(nil), byIndex: list, removal: true})
	return err
}
