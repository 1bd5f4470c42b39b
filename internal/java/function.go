package java

import (
	"fmt"
	"math"

	"helenus/internal/cql/types"
)

// Function is a compiled body. It is safe for concurrent use.
type Function struct {
	signature Signature
	vars      int
	body      statement
}

// Signature is what a function takes and returns.
type Signature struct {
	Names   []string
	Args    []*types.Type
	Returns *types.Type
	// CalledOnNull is true for CALLED ON NULL INPUT, in which case the arguments have boxed types such as Integer.
	// Otherwise they have primitive types such as int, as in Cassandra, and the caller must not pass null or empty
	// values for them.
	CalledOnNull bool
}

// Value is the result of a function or the state of an aggregate. It is serialized only when Bytes is called, so an
// aggregate does not serialize its state for every row. The zero Value is null.
type Value struct {
	typ        *types.Type
	value      any
	serialized []byte // the initial state, until a function has replaced it
	// size is the size of the state when it was last measured, and allocated is the number of bytes that calls have
	// allocated since. Measuring traverses the whole state, so doing it for every row would take quadratic time. It is
	// repeated only when allocated exceeds size.
	size, allocated int
}

// bodyMax limits the length of a function body in bytes.
const bodyMax = 64 << 10

// Compile checks the body of a function. Its error is a *SyntaxError that names what is wrong or unsupported.
func Compile(body string, s Signature) (*Function, error) {
	if len(body) > bodyMax {
		return nil, &SyntaxError{Line: 1, Text: fmt.Sprintf("function body is longer than %d bytes", bodyMax)}
	}
	list, err := tokens(body)
	if err != nil {
		return nil, err
	}
	p := &Function{signature: s}
	c := &compiler{src: body, tokens: list, signature: &p.signature, path: path{reachable: true},
		inScope: make(map[string]int)}
	err = attempt(func() {
		for i, name := range s.Names {
			t := javaType(s.Args[i])
			if !s.CalledOnNull {
				t = t.unboxed()
			}
			c.declare(variable{name: name, typ: t})
		}
		p.body = c.statements(list[len(list)-1].text)
		if c.path.reachable {
			c.fail("a body needs a return statement: write `return …;`")
		}
	})
	if err != nil {
		return nil, err
	}
	p.vars = c.vars
	return p, nil
}

// Call runs the function with valid serialized arguments. If state is not nil, it is the first argument, and the call
// may modify it. The error is an *Exception, ErrSteps, ErrBytes, an error from env.Memory, or an error that wraps
// ErrUnsupported.
func (fu *Function) Call(env Env, state *Value, args [][]byte) (Value, error) {
	out := Value{typ: fu.signature.Returns}
	f := &frame{Env: Env{Steps: math.MaxInt, Bytes: math.MaxInt, Memory: env.Memory}, vars: make([]any, fu.vars)}
	err := attempt(func() {
		first := len(fu.signature.Args) - len(args)
		for i, b := range args {
			f.vars[first+i] = f.fromCQL(fu.signature.Args[first+i], b)
			out.allocated += len(b)
		}
		if state != nil {
			f.vars[0] = state.value
			if state.serialized != nil {
				f.vars[0] = f.fromCQL(state.typ, state.serialized)
			}
		}

		// The step and byte limits apply only from here on, so converting the arguments does not count against them.
		f.Env = env
		fu.body(f)
		out.value = f.result
		if state == nil {
			return
		}

		out.size, out.allocated = state.size, out.allocated+state.allocated+env.Bytes-f.Bytes
		if out.allocated > out.size {
			out.size = addSize(0, out.value)
			out.allocated = 0
			if out.size > sizeMax {
				raise(ErrBytes)
			}
		}
	})
	return out, err
}

// NewValue returns the initial state of an aggregate. b is a valid value of type t.
func NewValue(t *types.Type, b []byte) *Value { return &Value{typ: t, serialized: b} }

// SizeBytes estimates the memory of an aggregate's state. That is about twice its serialized size.
func (v *Value) SizeBytes() int { return 2*v.size + v.allocated }

// IsNull reports whether a function would receive v as null.
func (v *Value) IsNull() bool {
	if v.serialized != nil && len(v.serialized) == 0 {
		f := &frame{Env: Env{Steps: math.MaxInt, Bytes: math.MaxInt}}
		return f.fromCQL(v.typ, v.serialized) == nil
	}
	return v.value == nil && v.serialized == nil
}

// Bytes serializes v. It fails if v is too large or is not a valid value of its CQL type.
func (v *Value) Bytes() (b []byte, err error) {
	if v.value == nil {
		return v.serialized, nil
	}
	if addSize(0, v.value) > sizeMax {
		return nil, ErrBytes
	}
	err = attempt(func() { b = toCQL(v.typ, v.value) })
	return b, err
}
