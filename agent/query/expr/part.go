package expr

import (
	"encoding/binary"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// subscript selects a part of the value that it follows in a selection: [key], [from..to] or .field.
type subscript struct {
	typ      *types.Type // type of the subscripted value
	whole    string      // name of the subscripted value, for error messages
	key      Expr        // [key]
	from, to Expr        // bounds of [from..to]; nil means unbounded
	slice    bool
	field    int // index of the field for .field; otherwise -1
}

// subscriptExpr selects a part of a value. It is null if the part does not exist.
type subscriptExpr struct {
	of Expr
	subscript
	// column is set if of is a non-frozen column. A statement may select thousands of its parts, so they are looked up
	// in its cells.
	column *schema.Column
}

func (e *subscriptExpr) Eval(x *Env, r *Row) (Value, error) {
	v, err := e.of.Eval(x, r)
	if err != nil {
		return v, err
	}
	b, err := e.bind(x)
	if err != nil || v.Bytes == nil {
		return Value{}, err
	}
	if e.column != nil {
		return Value{Bytes: b.ofColumn(r, e.column)}, nil
	}
	return Value{Bytes: b.of(v.Bytes)}, x.Step(len(v.Bytes))
}

// boundSubscript is a portion whose key or bounds have been evaluated.
type boundSubscript struct {
	*subscript
	keyBytes, fromBytes, toBytes []byte
}

func (s *subscript) bind(x *Env) (boundSubscript, error) {
	b := boundSubscript{subscript: s}
	for _, e := range []struct {
		from Expr
		to   *[]byte
		what string
	}{{s.key, &b.keyBytes, "element"}, {s.from, &b.fromBytes, "slice"}, {s.to, &b.toBytes, "slice"}} {
		if e.from == nil {
			continue
		}
		v, err := e.from.Eval(x, nil)
		switch {
		case err != nil:
			return b, err
		case v.Unset && !s.slice:
			return b, helenus.Invalid("Invalid unset value for %s selection on %s", e.what, s.whole)
		case v.Bytes == nil && !v.Unset:
			return b, helenus.Invalid("Invalid null value for %s selection on %s", e.what, s.whole)
		}
		*e.to = v.Bytes
	}
	return b, nil
}

// of extracts the part from a serialized value.
func (b *boundSubscript) of(v []byte) []byte {
	switch {
	case b.field >= 0:
		if fields := FieldsOf(v); b.field < len(fields) {
			return fields[b.field]
		}
		return nil
	case b.slice:
		return b.sliceOf(v)
	case b.typ.Kind == types.Map:
		return row.MapValue(b.typ, v, b.keyBytes)
	}
	for it := b.typ.Elements(v); ; {
		e, ok := it.Next()
		if !ok || b.typ.Elems[0].Compare(e, b.keyBytes) == 0 {
			return e
		}
	}
}

// ofColumn extracts the part from the cells of a non-frozen column.
func (b *boundSubscript) ofColumn(r *Row, col *schema.Column) []byte {
	from, to := b.paths()
	if !b.slice {
		return r.Element(col, from)
	}
	// The slice is not kept in r.Scratch, which would grow with each selector and is not metered.
	slice := Row{Now: r.Now}
	return slice.valueOf(col, row.ElementsBetween(col, r.Cells(col), from, to))
}

// paths returns the first and the last path that the subscript selects. A nil path is an open end.
func (b *boundSubscript) paths() (from, to []byte) {
	switch {
	case b.slice:
		return b.fromBytes, b.toBytes
	case b.field >= 0:
		path := FieldPath(b.field)
		return path, path
	}
	return b.keyBytes, b.keyBytes
}

// inSlice reports whether a set element or map key is between the bounds.
func (b *boundSubscript) inSlice(key []byte) bool {
	t := b.typ.Elems[0]
	return (b.fromBytes == nil || t.Compare(key, b.fromBytes) >= 0) &&
		(b.toBytes == nil || t.Compare(key, b.toBytes) <= 0)
}

// sliceOf returns the elements between the bounds. For a non-frozen collection an empty result is null.
func (b *boundSubscript) sliceOf(v []byte) []byte {
	all := ElementsOf(b.typ, v)
	width := len(b.typ.Elems)
	var kept [][]byte
	for i := 0; i+width <= len(all); i += width {
		if b.inSlice(all[i]) {
			kept = append(kept, all[i:i+width]...)
		}
	}
	if kept == nil && !b.typ.Frozen {
		return nil
	}
	return types.EncodeCollection(b.typ, kept)
}

// subscriptOf compiles the outermost subscript of an expression. t is the type of the subscripted value.
func (c *Compiler) subscriptOf(e parse.Expr, t *types.Type, s *Scope) (subscript, *types.Type, error) {
	p := subscript{typ: t, field: -1}
	var terms []boundTerm
	word, verb := "Element", "is of type "
	switch e := e.(type) {
	case *parse.Field:
		p.whole = c.show(e.X, s)
		if t.Kind != types.UDT {
			return p, nil, helenus.Invalid("Invalid field selection: %s of type %s is not a user type", p.whole, t)
		}
		p.field = c.FieldIndex(t, e.Name)
		if p.field < 0 {
			return p, nil, helenus.Invalid("%s of type %s has no field %s", p.whole, t, e.Name)
		}
		return p, t.Elems[p.field], nil
	case *parse.Slice:
		word = "Slice"
		verb = "of type "
		p.slice = true
		terms = []boundTerm{{e.From, &p.from}, {e.To, &p.to}}
	case *parse.Element:
		terms = []boundTerm{{e.Key, &p.key}}
	}

	p.whole = c.show(within(e), s)
	to := ColumnSpec{Keyspace: s.Table.Keyspace, Table: s.Table.Name, Name: "value(" + p.whole + ")", Type: t}
	switch {
	case !t.IsCollection():
		return p, nil, helenus.Invalid("Invalid %s selection: %s %s is not a collection", strings.ToLower(word),
			p.whole, verb+t.String())
	case t.Kind == types.List:
		return p, nil, helenus.Invalid("%s selection is only allowed on sets and maps, but %s is a list", word, p.whole)
	case t.Kind == types.Map:
		to.Name = "key(" + p.whole + ")"
	}
	to.Type = t.Elems[0]

	for _, side := range terms {
		if side.term == nil {
			continue
		}
		x, err := c.Term(side.term, to)
		if err != nil {
			return p, nil, err
		}
		*side.to = x
	}

	if p.slice {
		return p, t, nil
	}
	return p, t.Elems[len(t.Elems)-1], nil
}

// boundTerm is a term inside a subscript, such as the key in m[key]. The field named "to" points to where the compiled
// term must be stored.
type boundTerm struct {
	term parse.Expr
	to   *Expr
}

// within returns the value that a subscript expression applies to, or nil for other expressions.
func within(e parse.Expr) parse.Expr {
	switch e := e.(type) {
	case *parse.Element:
		return e.X
	case *parse.Slice:
		return e.X
	case *parse.Field:
		return e.X
	}
	return nil
}

func (c *Compiler) selectedPart(e parse.Expr, s *Scope) (Expr, *types.Type, error) {
	if s == nil {
		return nil, nil, helenus.Invalid("Columns are not allowed here: %s", c.Text(e))
	}
	inner := within(e)
	want := (*types.Type)(nil)
	if tuple, ok := inner.(*parse.TupleLit); ok && len(tuple.Elems) == 1 {
		want, _ = c.Known(tuple.Elems[0], s) // a parenthesized expression, not a tuple
	}
	of, t, err := c.Typed(inner, want, s)
	if err != nil {
		return nil, nil, err
	}
	p, t, err := c.subscriptOf(e, t, s)
	if err == nil {
		s.Of.narrow(inner, &p)
	}
	out := &subscriptExpr{of: of, subscript: p}
	if whole, isColumn := of.(*ColumnExpr); isColumn && s.Of.Columns[whole.Slot].IsComplex() {
		out.column = s.Of.Columns[whole.Slot]
	}
	return out, t, err
}

// knownPart does the work of Known for the expressions that occur only in selections. It returns nil if the type is
// unknown.
func (c *Compiler) knownPart(e parse.Expr, s *Scope) (*types.Type, error) {
	if info, ok := e.(*parse.CellInfo); ok {
		col, err := c.Column(s.Table, columnOf(info.X))
		if err != nil {
			return nil, err
		}
		return cellInfoType(info.Kind, col.IsComplex()), nil
	}
	t, err := c.Known(within(e), s)
	if err != nil || t == nil {
		return nil, err
	}
	switch e := e.(type) {
	case *parse.Field:
		if i := c.FieldIndex(t, e.Name); i >= 0 {
			return t.Elems[i], nil
		}
		return nil, nil
	case *parse.Element:
		if !t.IsCollection() {
			return nil, nil
		}
		return t.Elems[len(t.Elems)-1], nil
	}
	return t, nil
}

// columnOf returns the column at the base of a chain of subscripts, or "".
func columnOf(e parse.Expr) string {
	for within(e) != nil {
		e = within(e)
	}
	if col, ok := e.(*parse.Column); ok {
		return col.Name
	}
	return ""
}

// cellInfoExpr is WRITETIME, MAXWRITETIME or TTL of a column or a part of it. For several cells, WRITETIME and TTL
// return a list.
type cellInfoExpr struct {
	slot int
	kind parse.CellInfoKind
	list bool
	// part evaluates the subscripted expression, to find out whether that part of the column exists. It is nil if the
	// argument is a whole column.
	part Expr
	// slice is set if the part is a slice, which has no cells if it is empty.
	slice bool
	// cells are the subscripts that select cells. A cell must match all of them.
	cells []*subscript
}

var cellInfoNames = [...]string{parse.WriteTime: "writetime", parse.MaxWriteTime: "maxwritetime", parse.TTL: "ttl"}

func cellInfoType(kind parse.CellInfoKind, list bool) *types.Type {
	t := types.Native(types.BigInt)
	if kind == parse.TTL {
		t = types.Native(types.Int)
	}
	if list && kind != parse.MaxWriteTime {
		return types.ListOf(t, true)
	}
	return t
}

// cellInfo compiles WRITETIME, MAXWRITETIME and TTL.
func (c *Compiler) cellInfo(e *parse.CellInfo, s *Scope) (Expr, *types.Type, error) {
	if s == nil {
		return nil, nil, helenus.Invalid("Columns are not allowed here: %s", c.Text(e))
	}
	col, err := c.Column(s.Table, columnOf(e.X))
	if err != nil {
		return nil, nil, err
	}
	if col.Kind == schema.PartitionKey || col.Kind == schema.Clustering {
		return nil, nil, helenus.Invalid("Cannot use selection function %s on PRIMARY KEY part %s",
			cellInfoNames[e.Kind], col.Name)
	}

	var parts []parse.Expr // outermost first
	for x := e.X; within(x) != nil; x = within(x) {
		parts = append(parts, x)
	}

	out := &cellInfoExpr{slot: s.Of.Slot(col), kind: e.Kind}
	t := col.Type
	for _, x := range slices.Backward(parts) {
		several := t.IsMultiCell()
		var p subscript
		if p, t, err = c.subscriptOf(x, t, s); err != nil {
			return nil, nil, err
		}
		if several {
			out.cells = append(out.cells, &p)
			s.Of.narrow(within(x), &p)
		}
	}

	out.list = col.IsComplex() && t.IsMultiCell()
	if len(parts) > 0 {
		out.part, _, err = c.Typed(e.X, nil, &Scope{Table: s.Table, Of: s.Of})
		if err != nil {
			return nil, nil, err
		}
		_, out.slice = e.X.(*parse.Slice)
	}
	return s.OfRow(out), cellInfoType(e.Kind, out.list), nil
}

func (e *cellInfoExpr) Eval(x *Env, r *Row) (Value, error) {
	col := r.Of.Columns[e.slot]
	if e.part != nil {
		v, err := e.part.Eval(x, r)
		if err != nil || v.Bytes == nil {
			return Value{}, err
		}
		if isEmptySlice := e.slice && binary.BigEndian.Uint32(v.Bytes) == 0; isEmptySlice {
			return Value{}, nil
		}
	}

	cells := r.Cells(col)
	for _, p := range e.cells {
		b, err := p.bind(x)
		if err != nil {
			return Value{}, err
		}
		from, to := b.paths()
		cells = row.ElementsBetween(col, cells, from, to)
	}
	if err := x.Steps(len(cells)); err != nil {
		return Value{}, err
	}

	var each [][]byte
	var newest int64
	for _, c := range cells {
		if !c.IsLive(r.Now) {
			continue
		}
		if c.Timestamp > newest || each == nil {
			newest = c.Timestamp
		}
		for e.list && col.Type.Kind == types.UDT && len(each) < int(binary.BigEndian.Uint16(c.Path)) {
			each = append(each, nil) // the list for a user type has one position per field
		}
		each = append(each, e.info(&c, r.Now))
	}
	for e.list && col.Type.Kind == types.UDT && each != nil && len(each) < len(col.Type.Elems) {
		each = append(each, nil)
	}

	switch {
	case each == nil:
		return Value{}, nil
	case e.kind == parse.MaxWriteTime:
		return Value{Bytes: binary.BigEndian.AppendUint64(nil, uint64(newest))}, nil
	case e.list:
		return Value{Bytes: types.EncodeCollection(types.ListOf(types.Native(types.BigInt), false), each)}, nil
	}
	return Value{Bytes: each[0]}, nil
}

func (e *cellInfoExpr) info(c *row.Cell, now int64) []byte {
	if e.kind != parse.TTL {
		return binary.BigEndian.AppendUint64(nil, uint64(c.Timestamp))
	}
	if c.Flags&row.Expiring == 0 {
		return nil
	}
	return binary.BigEndian.AppendUint32(nil, uint32(c.LocalTime-now))
}
