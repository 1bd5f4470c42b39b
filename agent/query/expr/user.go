package expr

import (
	"errors"
	"slices"
	"strings"
	"sync"

	"helenus"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/java"
)

// FunctionsDisabled is the error text for creating or calling a user-defined function on a node that has them disabled.
const FunctionsDisabled = "User-defined functions are disabled in cassandra.yaml - set " +
	"user_defined_functions_enabled=true to enable"

// Used is a user-defined function or aggregate that a statement calls.
type Used struct {
	Keyspace  string
	Function  *schema.Function // nil for an aggregate
	Aggregate *schema.Aggregate
	Mask      bool // called by a column mask, so the role needs no permission for it
}

// Current reports whether the definition is unchanged in s.
func (u *Used) Current(s *schema.Schema) bool {
	ks := s.Keyspaces[u.Keyspace]
	if ks == nil {
		return false
	}
	if u.Function != nil {
		return ks.Functions[u.Function.Signature()] == u.Function
	}
	return ks.Aggregates[u.Aggregate.Signature()] == u.Aggregate
}

// compiledBodyBytes is the estimated size of a compiled function per byte of its body.
const compiledBodyBytes = 64

// use records a call of a user-defined function, or of an aggregate and with it of its functions.
func (c *Compiler) use(f *Function) error {
	c.Used = append(c.Used, f.used)
	if f.user != nil {
		if err := c.use(f.user.state); err != nil || f.user.final == nil {
			return err
		}
		return c.use(f.user.final)
	}
	def := f.used.Function
	if first := c.called[def]; first != nil {
		f.body = first.body
		return nil
	}
	if err := c.holdCode(compiledBodyBytes * len(def.Body)); err != nil {
		return err
	}
	if c.called == nil {
		c.called = make(map[*schema.Function]*Function)
	}
	c.called[def] = f
	return nil
}

// userAggregate is a user-defined aggregate with its state and final functions.
type userAggregate struct {
	def          *schema.Aggregate
	state, final *Function // final is nil if the state itself is the result
}

// userFunctions returns the user-defined functions and aggregates that a call may refer to.
func (c *Compiler) userFunctions(e parse.Expr, s *Scope) (out []*Function) {
	call, ok := e.(*parse.Call)
	if !ok || call.Star || c.Schema == nil {
		return nil
	}

	keyspace := call.Name.Keyspace
	switch {
	case keyspace != "":
	case s != nil && s.Table != nil:
		keyspace = s.Table.Keyspace
	case c.Target != nil:
		keyspace = c.Target.Keyspace
	default:
		keyspace = c.Keyspace
	}
	ks := c.Schema.Keyspaces[keyspace]
	if ks == nil || len(ks.Functions)+len(ks.Aggregates) == 0 {
		return nil
	}

	for _, f := range ks.FunctionsNamed(call.Name.Name) {
		out = append(out, userFunction(f))
	}

	for _, a := range ks.AggregatesNamed(call.Name.Name) {
		f := &Function{
			name:      a.Name,
			keyspace:  ks.Name,
			Args:      a.Args,
			Ret:       a.Returns,
			aggregate: true,
			used:      Used{Keyspace: ks.Name, Aggregate: a},
		}
		f.user = &userAggregate{def: a}
		if state := ks.Functions[schema.Signature(a.State,
			append([]*types.Type{a.StateType}, a.Args...))]; state != nil {
			f.user.state = userFunction(state)
		}
		if final := ks.Functions[schema.Signature(a.Final, []*types.Type{a.StateType})]; final != nil && a.Final != "" {
			f.user.final = userFunction(final)
		}
		if f.user.state != nil {
			out = append(out, f)
		}
	}
	return out
}

// userFunction returns the Function for a definition. Its body is compiled on the first call.
func userFunction(def *schema.Function) *Function {
	f := &Function{
		name:     def.Name,
		keyspace: def.Keyspace,
		Args:     def.Args,
		Ret:      def.Returns,
		used:     Used{Keyspace: def.Keyspace, Function: def},
	}
	f.body = sync.OnceValues(func() (*java.Function, error) { return compileJava(def) })
	f.call = func(x *Env, args [][]byte) ([]byte, error) {
		var result java.Value
		if err := f.run(x, &result, nil, args); err != nil {
			return nil, err
		}
		return f.serialize(&result)
	}
	return f
}

func compileJava(def *schema.Function) (*java.Function, error) {
	return java.Compile(def.Body, java.Signature{
		Names: def.ArgNames, Args: def.Args, Returns: def.Returns, CalledOnNull: def.CalledOnNullInput,
	})
}

// run calls a user-defined function. If state is not nil, it is passed as the first argument, followed by args.
func (f *Function) run(x *Env, result, state *java.Value, args [][]byte) error {
	if !x.UserFunctions {
		return helenus.Invalid(FunctionsDisabled)
	}
	refusesState := state != nil && state.IsNull() && !f.used.Function.CalledOnNullInput
	if !f.callable(args) || refusesState {
		*result = java.Value{}
		return nil
	}
	body, err := f.body()
	if err != nil {
		return helenus.Invalid("%s", err.Error())
	}
	if err := x.Step(checkWork); err != nil { // a call can be slow for any arguments
		return err
	}
	env := java.NewEnv(x.Now, x.Zone)
	env.Memory = callMemory{&x.Meter}
	*result, err = body.Call(env, state, args)
	if limitErr, ok := errors.AsType[meterError](err); ok {
		return limitErr.error
	}
	if err != nil {
		return f.failed(err)
	}
	return nil
}

// callMemory makes a request pay for what a function allocates.
type callMemory struct{ meter *Meter }

// meterError is an error of the Meter, as opposed to a failure of the function.
type meterError struct{ error }

// Reserve implements java.Memory.
func (c callMemory) Reserve(sizeBytes int) error {
	if err := c.meter.Reserve(sizeBytes); err != nil {
		return meterError{err}
	}
	return nil
}

// serialize converts a result of f to its CQL encoding.
func (f *Function) serialize(v *java.Value) ([]byte, error) {
	b, err := v.Bytes()
	if err != nil {
		return nil, f.failed(err)
	}
	return b, nil
}

// callable reports whether the function should be invoked for these arguments. A function declared RETURNS NULL ON NULL
// INPUT is skipped if an argument is null, or is an empty value of a type other than text or blob.
func (f *Function) callable(args [][]byte) bool {
	def := f.used.Function
	return def.CalledOnNullInput || (!slices.ContainsFunc(args, func(b []byte) bool { return b == nil }) &&
		!f.hasEmpty(args))
}

func (f *Function) hasEmpty(args [][]byte) bool {
	for i, b := range args {
		if k := f.Args[len(f.Args)-len(args)+i].Kind; len(b) == 0 && k != types.Text && k != types.ASCII &&
			k != types.Blob {
			return true
		}
	}
	return false
}

func (f *Function) failed(err error) error {
	texts := make([]string, len(f.Args))
	for i, t := range f.Args {
		texts[i] = t.String()
	}
	out := &helenus.Error{Code: helenus.CodeFunctionFailure, Keyspace: f.keyspace, Table: f.name, Args: texts}
	name := f.keyspace + "." + f.name
	if errors.Is(err, java.ErrSteps) || errors.Is(err, java.ErrBytes) {
		out.Message = "User defined function " + name + " : (" + strings.Join(texts,
			", ") + ") -> " + f.Ret.String() + " " + err.Error()
	} else {
		out.Message = err.Error()
	}
	return out
}

// CompileBody returns the client's error if a function's body cannot be compiled.
func CompileBody(f *schema.Function) error {
	if !strings.EqualFold(f.Language, "java") {
		return helenus.Invalid("Currently only Java UDFs are available in Cassandra. " +
			"For more information - CASSANDRA-18252 and CASSANDRA-17281")
	}
	_, err := compileJava(f)
	if err != nil {
		return helenus.Invalid("Java source compilation failed:\n%s", err.Error())
	}
	return nil
}

// userState returns the state of a user-defined aggregate. It stays a Java value between rows: serializing it for each
// row would make an aggregate with a growing state quadratic.
func (a *aggregateState) userState() *java.Value {
	if a.state == nil {
		def := a.spec.user.def
		a.state = java.NewValue(def.StateType, def.Initial)
	}
	return a.state
}

// addUser passes a row to the state function of a user-defined aggregate.
func (a *aggregateState) addUser(x *Env, view *Row) error {
	args := make([][]byte, len(a.spec.args))
	for i, e := range a.spec.args {
		v, err := e.Eval(x, view)
		if err != nil {
			return err
		}
		args[i] = v.Bytes
	}
	// If the state function is skipped because of a null argument, the state is unchanged.
	f := a.spec.user.state
	if !f.used.Function.CalledOnNullInput && slices.ContainsFunc(args, func(b []byte) bool { return b == nil }) {
		return nil
	}
	if err := f.run(x, a.userState(), a.userState(), args); err != nil {
		return err
	}
	return a.retain(x, a.state.SizeBytes())
}

// userResult returns the result of a user-defined aggregate. The final function may modify the state, so it runs only
// once.
func (a *aggregateState) userResult(x *Env) ([]byte, error) {
	u, state := a.spec.user, a.userState()
	if u.final == nil {
		return u.state.serialize(state)
	}
	if !a.final {
		if err := u.final.run(x, state, state, nil); err != nil {
			return nil, err
		}
		a.final = true
		if err := a.retain(x, state.SizeBytes()); err != nil {
			return nil, err
		}
	}
	return u.final.serialize(state)
}
