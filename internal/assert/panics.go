package assert

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync/atomic"
)

// Panic is a recovered panic, as an error.
type Panic struct {
	Value any
	Stack []byte
}

func (p *Panic) Error() string { return fmt.Sprintf("internal error: %v", p.Value) }

// Caught converts the result of recover to a Panic. It returns nil if there was no panic.
func Caught(recovered any) *Panic {
	if recovered == nil {
		return nil
	}
	return &Panic{recovered, debug.Stack()}
}

// Recover, when deferred, stores a panic in *err.
func Recover(err *error) {
	if p := Caught(recover()); p != nil {
		*err = p
	}
}

// Panics counts and logs the panics that occur while serving requests, so that one faulty request does not crash the
// node. A nil *Panics is valid, and its Contain does not recover from panics.
type Panics struct {
	Log *slog.Logger

	count atomic.Uint64
}

// Contain, when deferred, recovers and reports a panic. Use it where there is no caller to return an error to; the
// affected request will time out. where identifies the call site in the log.
func (p *Panics) Contain(where string) {
	if p == nil {
		return
	}
	if caught := Caught(recover()); caught != nil {
		p.Report(caught, "where", where)
	}
}

// Report counts and logs a recovered panic, with attrs as extra log fields.
func (p *Panics) Report(caught *Panic, attrs ...any) {
	if p == nil {
		return
	}
	p.count.Add(1)
	p.Log.Error("panic in a request",
		append(attrs, "panic", fmt.Sprint(caught.Value), "stack", string(caught.Stack))...)
}

// Note counts and logs err if it wraps a Panic, and otherwise does nothing. Call it before converting err to another
// error, such as a response to a client, which would lose the stack trace.
func (p *Panics) Note(err error, where string) {
	if err == nil {
		return
	}
	var caught *Panic
	if errors.As(err, &caught) {
		p.Report(caught, "where", where)
	}
}

// Count returns the number of panics reported.
func (p *Panics) Count() uint64 { return p.count.Load() }
