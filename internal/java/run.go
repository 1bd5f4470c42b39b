package java

import (
	"errors"
	"fmt"
	"time"
)

// Env is the environment of a call: its clock, time zone and resource limits.
type Env struct {
	Now   func() time.Time
	Zone  *time.Location // the default time zone; nil is UTC
	Steps int            // the limit on steps; an operator takes one, calls and large values take more
	Bytes int            // limit on the total bytes allocated, including garbage
	// Memory, if not nil, pays for those bytes.
	Memory Memory
}

// Memory is the account of the request that makes a call.
type Memory interface {
	// Reserve is called from time to time with the bytes that the call has allocated. Its error ends the call.
	Reserve(sizeBytes int) error
}

// reserveBytes is how much a call allocates between two calls of Memory.Reserve.
const reserveBytes = 64 << 10

// NewEnv returns an environment with the default limits. They allow a call to run for a few tenths of a second and to
// build any value that fits in a cell.
func NewEnv(now func() time.Time, zone *time.Location) Env {
	return Env{Now: now, Zone: zone, Steps: 5_000_000, Bytes: sizeMax}
}

// Exception is a Java exception. It is the only kind of error that a body can catch.
type Exception struct {
	class   typ
	message string
}

func (e *Exception) Error() string {
	if e.message == "" {
		return exceptionName(e.class)
	}
	return exceptionName(e.class) + ": " + e.message
}

// Errors that end a call without running catch or finally blocks.
var (
	ErrSteps       = errors.New("ran for too long and was stopped")
	ErrBytes       = errors.New("used too much memory and was stopped")
	ErrUnsupported = errors.New("not supported in user-defined functions")
)

// abort is the value that raise panics with. attempt recovers it and returns its error.
type abort struct{ err error }

func raise(err error) { panic(abort{err}) }

// attempt calls do and returns the error that it raised.
func attempt(do func()) (err error) {
	defer func() {
		if r := recover(); r != nil {
			a, ok := r.(abort)
			if !ok {
				panic(r)
			}
			err = a.err
		}
	}()
	do()
	return nil
}

func (f *frame) newException(class typ, message string) *Exception {
	f.allocate(32 + len(message))
	return &Exception{class, message}
}

func throw(class typ, format string, args ...any) {
	raise(&Exception{class, fmt.Sprintf(format, args...)})
}

// unsupported ends the call with ErrUnsupported. It is used wherever our result might differ from a JVM's.
func unsupported(format string, args ...any) {
	raise(fmt.Errorf("%s is %w", fmt.Sprintf(format, args...), ErrUnsupported))
}

func notNull(v any) any {
	if v == nil {
		throw("NullPointerException", "the value is null")
	}
	return v
}

// frame is the state of a running call: its variables, and in Env the remaining budget of steps and bytes.
type frame struct {
	Env
	vars   []any
	result any

	allocated, reserved int // the bytes that have been allocated, and how many of them are reserved in Memory
	patternBytes        int // the size of the largest regular expression so far
}

// step subtracts n steps from the call's budget, and ends the call if the budget is used up.
func (f *frame) step(n int) {
	f.Steps -= n
	if f.Steps < 0 {
		raise(ErrSteps)
	}
}

// allocate subtracts n bytes from the call's budget, and ends the call if the budget is used up. Call it before any
// allocation that can be much larger than its inputs.
func (f *frame) allocate(n int) {
	f.Bytes -= n
	if f.Bytes < 0 {
		raise(ErrBytes)
	}
	f.allocated += n
	if f.allocated-f.reserved >= reserveBytes && f.Memory != nil {
		f.reserved = f.allocated
		if err := f.Memory.Reserve(f.allocated); err != nil {
			raise(err)
		}
	}
	f.step(1 + n/64)
}

// read charges the steps for traversing v and everything that it contains, and returns the size of v.
func (f *frame) read(v any) int {
	n := addSize(0, v)
	if n > sizeMax {
		raise(ErrBytes)
	}
	f.step(n / 32)
	return n
}

// flow says how a statement ended: normally, or by break, continue or return.
type flow uint8

const (
	completed flow = iota
	broken
	continued
	returned
)

type (
	statement  func(f *frame) flow
	expression func(f *frame) any
)
