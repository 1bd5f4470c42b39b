package query

import (
	"cmp"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// check is one compiled condition of a CHECK constraint.
type check struct {
	column *schema.Column
	parse.Check
	want    []byte // operand, if the column's value is compared
	length  int    // operand, if LENGTH or OCTET_LENGTH is compared
	pattern *expr.Pattern
}

// checkable reports whether a CHECK can compare columns of this type with a number.
func checkable(t *types.Type) bool {
	switch t.Kind {
	case types.Date, types.Time, types.Timestamp:
		return true
	}
	return t.IsNumber() && t.Kind != types.Counter
}

// newCheck compiles a CHECK condition for a column. It returns an error if the condition is not valid for the column.
func newCheck(code *expr.Compiler, col *schema.Column, in parse.Check) (check, error) {
	c := check{column: col, Check: in}
	isText := col.Type.Kind == types.Text || col.Type.Kind == types.ASCII
	switch {
	case in.Left == "NOT NULL" && in.Function:
		return c, nil
	case !in.Function:
		return c, c.compares()
	case in.Value == nil && in.Left == "JSON":
		if !isText {
			return c, helenus.Invalid("Constraint 'JSON' can be used only for columns of type [text, ascii] "+
				"but it was %s", col.Type)
		}
		return c, nil
	case in.Left == "REGEXP" && in.Value != nil:
		if !isText {
			return c, helenus.Invalid("Constraint 'REGEXP' can be used only for columns of type [text, ascii] "+
				"but it was %s", col.Type)
		}
		if in.Op != parse.Eq && in.Op != parse.Neq {
			return c, helenus.Invalid("REGEXP constraint of relation '%s' is not supported. Only these are: [=, !=]",
				in.Op)
		}
		var err error
		c.pattern, err = code.Pattern(in.Value.Text)
		return c, err
	case (in.Left == "LENGTH" || in.Left == "OCTET_LENGTH") && in.Value != nil:
		if !isText && col.Type.Kind != types.Blob {
			return c, helenus.Invalid("Constraint '%s' can be used only for columns of type [text, ascii, blob] "+
				"but it was %s", in.Left, col.Type)
		}
		var err error
		c.length, err = strconv.Atoi(in.Value.Text)
		if err != nil || in.Value.Kind != parse.Integer || c.length < 0 {
			return c, helenus.Invalid("%s is not a valid length", in.Value.Text)
		}
		return c, nil
	}
	return c, helenus.Invalid("Unknown constraint %s; the supported ones are comparisons with the column, "+
		"LENGTH(), OCTET_LENGTH(), REGEXP(), JSON and NOT NULL", in.Left)
}

// compares validates a condition of the form `column < value`, and parses the value into c.want.
func (c *check) compares() error {
	col := c.column
	if c.Left != col.Name {
		return helenus.Invalid("Constraint %s was not specified on a column it operates on: %s but on: %s", c.Check,
			c.Left, col.Name)
	}
	if !checkable(col.Type) {
		return helenus.Invalid("Column '%s' is not a number type.", col.Name)
	}
	kind, ok := map[parse.ConstantKind]types.ConstantKind{
		parse.Integer: types.IntegerConst,
		parse.Float:   types.FloatConst,
		parse.String:  types.StringConst,
	}[c.Value.Kind]
	if !ok {
		return helenus.Invalid("%s and %s need to be numbers.", col.Name, c.Value.Text)
	}
	var err error
	c.want, err = col.Type.ParseConstant(kind, c.Value.Text)
	if err != nil {
		return helenus.Invalid("%s and %s need to be numbers.", col.Name, c.Value.Text)
	}
	return nil
}

// parseChecks parses stored conditions, as part of an ALTER TABLE.
func parseChecks(texts ...string) (parse.Statement, error) {
	return parse.Parse("ALTER TABLE t ALTER c CHECK " + strings.Join(texts, " AND "))
}

// checksOf parses the conditions of a column.
func checksOf(code *expr.Compiler, col *schema.Column) (out []check, err error) {
	if len(col.Checks) == 0 {
		return nil, nil
	}
	tree, err := parseChecks(col.Checks...)
	if err != nil {
		return nil, err
	}
	for _, in := range tree.(*parse.AlterTable).Columns[0].Checks {
		c, err := newCheck(code, col, in)
		if err != nil {
			return nil, err
		}
		out = append(out, c)
	}
	return out, nil
}

// test returns an error if a value may not be written.
func (c *check) test(m *expr.Meter, v []byte) error {
	name := c.column.Name
	if v == nil {
		return helenus.Invalid("Column value does not satisfy value constraint for column '%s' as it is null.", name)
	}
	switch {
	case !c.Function:
		if !operators[c.Op].Satisfies(c.column.Type.Compare(v, c.want)) {
			return helenus.Invalid("Column value does not satisfy value constraint for column '%s'. It should be %s",
				name, c.Check)
		}
	case c.Left == "JSON":
		if !json.Valid(v) {
			return helenus.Invalid("Value for column '%s' violated JSON constraint as it is not a valid JSON.", name)
		}
	case c.pattern != nil:
		matched, err := c.pattern.Match(m, v)
		if err != nil {
			return err
		}
		if matched != (c.Op == parse.Eq) {
			return helenus.Invalid("Value does not match regular expression '%s'", c.Value.Text)
		}
	case c.Value != nil:
		n := len(v)
		if c.Left == "LENGTH" && c.column.Type.Kind != types.Blob {
			n = len(utf16.Encode([]rune(string(v))))
		}
		if !operators[c.Op].Satisfies(n - c.length) {
			return helenus.Invalid("Column value does not satisfy value constraint for column '%s'. "+
				"It has a length of %d and it should be %s %d", name, n, c.Op, c.length)
		}
	}
	return nil
}

// checks maps each column of a table to its CHECK conditions. It is nil if the table has no constraints.
type checks map[*schema.Column][]check

// addChecks compiles the constraints of a column.
func (r *tableRules) addChecks(code *expr.Compiler, col *schema.Column) error {
	list, err := checksOf(code, col)
	if err != nil || len(list) == 0 {
		return err
	}
	if r.checks == nil {
		r.checks = make(checks)
	}
	r.checks[col] = list

	isOutsideKey := col.Kind == schema.Regular || col.Kind == schema.Static
	if isOutsideKey && slices.ContainsFunc(list, isNotNull) {
		r.required = append(r.required, col)
	}
	return nil
}

func isNotNull(c check) bool { return c.Function && c.Left == "NOT NULL" }

// set checks the new value of a column. A DELETE is allowed unless the column is NOT NULL.
func (c checks) set(m *expr.Meter, col *schema.Column, v []byte, removal bool) error {
	if !removal {
		return c.test(m, col, v)
	}
	if slices.ContainsFunc(c[col], isNotNull) {
		return helenus.Invalid("Column '%s' can not be set to null.", col.Name)
	}
	return nil
}

func (c checks) test(m *expr.Meter, col *schema.Column, v []byte) error {
	for i := range c[col] {
		if err := cmp.Or(c[col][i].test(m, v), m.Step(len(v))); err != nil {
			return err
		}
	}
	return nil
}

// testKey checks the components of a partition key or clustering key against their columns' constraints.
func (c checks) testKey(m *expr.Meter, columns []*schema.Column, parts [][]byte) error {
	for i, v := range parts {
		if err := c.test(m, columns[i], v); err != nil {
			return err
		}
	}
	return nil
}

// checkRequired refuses an INSERT or UPDATE that leaves out a NOT NULL column.
func (r *tableRules) checkRequired(named map[string]bool) error {
	for _, col := range r.required {
		if !named[col.Name] {
			return helenus.Invalid("Column '%s' has to be specified as part of this query.", col.Name)
		}
	}
	return nil
}

// definedChecks validates the constraints in a column definition, individually and in combination, and returns their
// text.
func definedChecks(code *expr.Compiler, col *schema.Column, in []parse.Check) (texts []string, err error) {
	// Only inequalities can be many, and two of them contradict each other only if they are the same.
	var all, others []check
	inequalities := make(map[string]check)
	for _, one := range in {
		c, err := newCheck(code, col, one)
		if err != nil {
			return nil, err
		}

		earlier := all
		if c.Op == parse.Neq && c.Value != nil && c.pattern == nil {
			earlier = others
			if same, repeated := inequalities[one.String()]; repeated {
				earlier = []check{same}
			}
			inequalities[one.String()] = c
		} else {
			others = append(others, c)
		}
		for i := range earlier {
			if err := earlier[i].contradicts(&c); err != nil {
				return nil, err
			}
		}

		if _, err := parseChecks(one.String()); err != nil { // as for a column named "json"
			return nil, helenus.Invalid("Constraint %s cannot be stored: %v", one, err)
		}
		all, texts = append(all, c), append(texts, one.String())
	}
	return texts, nil
}

// contradicts returns an error if two conditions of the same kind cannot be combined.
func (c *check) contradicts(d *check) error {
	if c.Left != d.Left || c.Function != d.Function {
		return nil
	}

	name := "scalar"
	if c.Function {
		name = c.Left
	}
	if c.Value == nil || c.pattern != nil {
		return helenus.Invalid("There are duplicate constraint definitions on column '%s'.", c.column.Name)
	}

	both := func(k *check) string { return k.column.Name + " " + k.Op.String() + " " + k.Value.Text }
	lower := func(op parse.Operator) bool { return op == parse.Gt || op == parse.Ge }
	sameBound := isSlice(c.Op) && isSlice(d.Op) && lower(c.Op) == lower(d.Op)
	switch {
	case c.Op == parse.Neq && d.Op == parse.Neq:
		if c.Value.Text == d.Value.Text {
			return helenus.Invalid("There are duplicate constraint definitions on column '%s'.", c.column.Name)
		}
		return nil
	case c.Op == parse.Eq || d.Op == parse.Eq || sameBound:
		return helenus.Invalid("Constraints combination of %s is not supported: %s, %s", name, both(c), both(d))
	}

	compared := c.length - d.length
	if !c.Function {
		compared = c.column.Type.Compare(c.want, d.want)
	}
	if !operators[d.Op].Satisfies(compared) || !operators[c.Op].Satisfies(-compared) {
		return helenus.Invalid("Constraints of %s are not satisfiable: %s, %s", name, both(c), both(d))
	}
	return nil
}
