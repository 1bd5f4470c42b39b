package java

import (
	"errors"
	"fmt"
)

// Limits are what one run may use up.
type Limits struct {
	Steps int // an operator or a call is one; large values take more
	Bytes int // of all that is made, also if it is thrown away at once
}

// DefaultLimits are some tenths of a second, and room for what fits into a cell.
func DefaultLimits() Limits { return Limits{Steps: 5_000_000, Bytes: 64 << 20} }

// Exception is what a body throws, and what goes wrong in it.
type Exception struct {
	Class   string // with its package
	Message string
}

func (e *Exception) Error() string {
	if e.Message == "" {
		return e.Class
	}
	return e.Class + ": " + e.Message
}

func throw(class, format string, args ...any) error {
	return &Exception{Class: "java.lang." + class, Message: fmt.Sprintf(format, args...)}
}

// Errors of runs that were ended.
var (
	ErrSteps = errors.New("ran for too long and was ended")
	ErrBytes = errors.New("used too much memory and was ended")
)

// frame is a run under way.
type frame struct {
	vars   []any
	limits Limits
	result any
}

// step counts work; n is how much.
func (f *frame) step(n int) error {
	if f.limits.Steps -= n; f.limits.Steps < 0 {
		return ErrSteps
	}
	return nil
}

// room counts bytes that are made.
func (f *frame) room(n int) error {
	if f.limits.Bytes -= n; f.limits.Bytes < 0 {
		return ErrBytes
	}
	return f.step(1 + n/64)
}

// read counts the work of going through values with all that they hold. It stands before
// whatever prints, compares or converts them: those have no limits of their own.
func (f *frame) read(values ...any) error {
	total := 0
	for _, v := range values {
		total = sizeBehind(total, v, nestingMax)
	}
	if total > sizeMax {
		return ErrBytes
	}
	return f.step(total / 64)
}

// expression computes a value.
type expression func(f *frame) (any, error)

// flow is how a statement ends.
type flow uint8

const (
	onward flow = iota
	broken
	continued
	returned
)

type statement func(f *frame) (flow, error)

// Program is the body of a function.
type Program struct {
	args int
	vars int
	body statement
}

// run computes the result from Java values.
func (p *Program) run(args []any, limits Limits) (any, error) {
	f := &frame{vars: make([]any, p.vars), limits: limits}
	copy(f.vars, args)
	how, err := p.body(f)
	if err != nil {
		return nil, err
	}
	if how != returned {
		return nil, throw("IllegalStateException", "the body ends without return")
	}
	return f.result, f.read(f.result)
}
