package expr

import (
	"errors"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// isMask reports whether a function may be used as a mask: any user-defined one, or a built-in mask_* function.
func isMask(f *Function) bool { return f.keyspace != "" || strings.HasPrefix(f.name, "mask_") }

// given wraps a compiled expression so that it can be passed as an argument.
func given(name string, x Expr, t *types.Type) compiled {
	// An integer constant is printed verbatim, so error messages show the name without quotes.
	return compiled{Expr: &parse.Constant{Kind: parse.Integer, Text: name}, x: x, typ: t}
}

// Mask resolves the function of MASKED WITH for a column. A nil call means MASKED WITH DEFAULT.
func (c *Compiler) Mask(keyspace, table, column string, t *types.Type, call *parse.Call) (*schema.Mask, error) {
	if call == nil {
		call = &parse.Call{Name: parse.QualifiedName{Name: "mask_default"}}
	}
	text := FunctionName(call.Name) + "(" + strings.Join(c.texts(call.Args), ", ") + ")"
	with := &parse.Call{
		Name: call.Name,
		Args: append([]parse.Expr{given(t.ClassName(false), ConstExpr(nil), t)}, call.Args...),
	}
	if name, _ := Calls(with); families[name] != nil && len(c.userFunctions(with, nil)) > 0 {
		with.Name.Keyspace = "system" // or whoever may create functions could replace a built-in mask
	}

	f, err := c.Resolve(with, t, nil)
	switch {
	case err != nil:
		return nil, err
	case f == nil:
		return nil, helenus.Invalid("Unable to find masking function for %s, no declared function matches the "+
			"signature %s", column, text)
	case f.aggregate:
		return nil, helenus.Invalid("Aggregate function %s cannot be used for masking table columns", text)
	case !isMask(f):
		return nil, helenus.Invalid("Not-masking function %s cannot be used for masking table columns", text)
	case f.keyspace != "" && f.keyspace != keyspace:
		return nil, helenus.Invalid("Masking function %s doesn't belong to the same keyspace as the table %s.%s", text,
			keyspace, table)
	case !f.Ret.Freeze().Equal(t.Freeze()):
		return nil, helenus.Invalid("Masking function %s return type is %s. "+
			"This is different to the type of the masked column %s of type %s. "+
			"Masking functions can only be attached to table columns if they return the same data type as "+
			"the masked column.", text, f.Ret, column, t)
	}

	if fit := c.fittingMasks(with, t); len(fit) > 1 { // the best fit may have been created by another role
		return nil, helenus.Invalid("Masking function %s is ambiguous for column %s (can be matched by following "+
			"signatures: %s): drop the other overloads, or use a function with another name", text, column,
			strings.Join(signatures(fit, ""), ", "))
	}

	args, err := c.Arguments(with, f, nil)
	if err != nil {
		return nil, err
	}

	m := &schema.Mask{Keyspace: "system", Name: f.name}
	if f.keyspace != "" {
		m.Keyspace = f.keyspace
	}
	for i, a := range args[1:] {
		v, err := a.Eval(c.Env, nil)
		if err != nil {
			return nil, err
		}
		literal := ""
		if v.Bytes != nil {
			if literal, err = c.Env.FormatLiteral(f.Args[i+1], v.Bytes); err != nil {
				return nil, err
			}
		}
		m.Args, m.Types = append(m.Args, literal), append(m.Types, f.Args[i+1])
	}

	if _, err := c.MaskOf(&schema.Column{Name: column, Type: t, Mask: m}); err != nil { // some values have no literal
		return nil, helenus.Invalid("The mask %s of column %s cannot be stored: %v", text, column, err)
	}
	return m, nil
}

// fittingMasks returns the user-defined overloads that accept the arguments of a call and return the type t.
func (c *Compiler) fittingMasks(call *parse.Call, t *types.Type) []*Function {
	return slices.DeleteFunc(c.userFunctions(call, nil), func(f *Function) bool {
		return matchTypes(f.Ret, t) != exact || c.CheckArguments(f.name, f, call.Args, nil) != nil
	})
}

func (c *Compiler) texts(list []parse.Expr) (out []string) {
	for _, e := range list {
		out = append(out, c.Text(e))
	}
	return out
}

// maskedExpr is a masked column. It evaluates to the mask if Env.Masked is set.
type maskedExpr struct{ plain, masked Expr }

// Eval implements Expr.
func (e *maskedExpr) Eval(x *Env, r *Row) (Value, error) {
	if x.Masked {
		return e.masked.Eval(x, r)
	}
	return e.plain.Eval(x, r)
}

// maskCall calls the function of a mask. It hides the text of an exception, which may quote the value.
type maskCall struct {
	call   CallExpr
	column string
}

// Eval implements Expr.
func (c *maskCall) Eval(x *Env, r *Row) (Value, error) {
	v, err := c.call.Eval(x, r)
	if codedErr, ok := errors.AsType[*helenus.Error](err); ok && codedErr.Code == helenus.CodeFunctionFailure {
		return v, c.call.Fn.failed(errors.New("the mask of column " + c.column + " failed; a role with UNMASK can " +
			"call its function to see why"))
	}
	return v, err
}

// MaskOf returns an expression that applies a column's mask to the first value of a Row, or nil if the column has no
// mask.
func (c *Compiler) MaskOf(col *schema.Column) (Expr, error) {
	if col.Mask == nil {
		return nil, nil
	}
	x, err := c.masking(col, &ColumnExpr{})
	if err != nil {
		return nil, err
	}
	return x.(*maskedExpr).masked, nil
}

// masking wraps x, which reads col, in the column's mask if it has one.
func (c *Compiler) masking(col *schema.Column, x Expr) (Expr, error) {
	if col.Mask == nil {
		return x, nil
	}

	call := &parse.Call{
		Name: parse.QualifiedName{Keyspace: col.Mask.Keyspace, Name: col.Mask.Name},
		Args: []parse.Expr{given(col.Name, x, col.Type)},
	}
	for i, text := range col.Mask.Args {
		var value Expr = ConstExpr(nil)
		if text != "" {
			literal, err := parse.Literal(text)
			if err != nil {
				return nil, err
			}
			if value, err = c.Term(literal, ColumnSpec{Name: col.Name, Type: col.Mask.Types[i]}); err != nil {
				return nil, err
			}
		}
		call.Args = append(call.Args, given(col.Name, value, c.currentType(col.Mask.Types[i])))
	}

	before := len(c.Used)
	f, err := c.Resolve(call, col.Type, nil) // as in Mask, or another overload could be chosen
	for i := before; i < len(c.Used); i++ {
		c.Used[i].Mask = true
	}
	if err != nil || f == nil {
		return nil, helenus.Invalid("The mask %s of column %s cannot be applied", col.Mask, col.Name)
	}

	args, err := c.Arguments(call, f, nil)
	return &maskedExpr{plain: x, masked: &maskCall{CallExpr{Fn: f, Args: args}, col.Name}}, err
}

// currentType returns t with the current definitions of its user-defined types. A mask keeps the types with which its
// literals were written. Their values stay valid, because ALTER TYPE only appends and renames fields.
func (c *Compiler) currentType(t *types.Type) *types.Type {
	if len(t.Elems) == 0 {
		return t
	}
	current := *t
	if ks := c.Schema.Keyspaces[t.Keyspace]; ks != nil && ks.Types[t.Name] != nil {
		current = *ks.Types[t.Name]
	} else {
		current.Elems = nil
		for _, e := range t.Elems {
			current.Elems = append(current.Elems, c.currentType(e))
		}
	}
	if t.Frozen {
		return current.Freeze()
	}
	return &current
}
