package assert

import "fmt"

// That panics with the formatted message if cond is false. Passing args may allocate even if cond is true, so on hot
// paths test the condition with an if and call That only when it fails.
func That(cond bool, msg string, args ...any) {
	if !cond {
		fail(msg, args)
	}
}

// Invariant is like That in builds with the tag invariants. In other builds it does nothing.
func Invariant(cond bool, msg string, args ...any) {
	if Invariants && !cond {
		fail(msg, args)
	}
}

// fail is a separate function so that its callers can be inlined.
func fail(msg string, args []any) {
	panic("assertion failed: " + fmt.Sprintf(msg, args...))
}
