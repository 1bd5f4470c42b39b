package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// Exit codes, which match nodetool's. A command that returns a plain error exits with ExitFailure, unless the error
// says that the node is unreachable or rejected the request. The constructors below choose otherwise.
const (
	ExitOK      = 0
	ExitUsage   = 1 // the command is invalid or cannot run
	ExitFailure = 2 // the operation failed on the node
	ExitNotYet  = 3 // ctl maintenance has waited in vain, and may succeed later; nodetool has no such code
)

// The exit codes of a HealthCheck besides ExitOK. Nagios plugins use the same codes.
const (
	ExitWarning  = 1
	ExitCritical = 2
	ExitUnknown  = 3 // the check could not run
)

// ErrReported is returned by a command that has already printed its error. It exits with ExitUsage.
var ErrReported = errors.New("already reported")

type (
	usageError struct{ error }
	localError struct{ error }
	exitError  struct {
		code int
		err  error // may be nil
	}
)

func (e exitError) Error() string {
	if e.err == nil {
		return fmt.Sprint("exit code ", e.code)
	}
	return e.err.Error()
}

// UsageError marks err as a mistake in the command line. It exits with ExitUsage and points to the help.
func UsageError(err error) error { return usageError{err} }

// Usagef formats a UsageError.
func Usagef(format string, args ...any) error { return usageError{fmt.Errorf(format, args...)} }

// Error marks err as a problem that keeps a valid command from running, such as a port in use. It exits with ExitUsage,
// but does not point to the help.
func Error(err error) error { return localError{err} }

// Errorf formats an Error.
func Errorf(format string, args ...any) error { return localError{fmt.Errorf(format, args...)} }

// Exit returns an error that exits with the given code, which may be ExitOK. If err is nil, nothing is printed.
func Exit(code int, err error) error { return exitError{code, err} }

// HasExitCode reports whether err wraps the result of UsageError, Error or Exit.
func HasExitCode(err error) bool {
	return errors.As(err, new(usageError)) || errors.As(err, new(localError)) || errors.As(err, new(exitError))
}

// reportError prints err and returns the exit code for it.
func reportError(w io.Writer, err error) int {
	var exit exitError
	var unreachable *operation.Unreachable
	var remote *report.Error
	switch kind := report.KindOf(err); {
	case err == nil:
		return ExitOK
	case errors.As(err, &exit):
		if exit.err != nil {
			fmt.Fprintf(w, "ctl: %s\n", indented(withRemedy(exit.err)))
		}
		return exit.code
	case errors.Is(err, ErrReported):
		return ExitUsage
	case errors.As(err, &unreachable), errors.As(err, new(localError)), kind == report.Unsupported,
		kind == report.Unreachable, kind == report.Unauthenticated, kind == report.Forbidden:
		fmt.Fprintf(w, "ctl: %s\n", indented(withRemedy(err)))
		return ExitUsage
	case errors.As(err, new(usageError)), errors.As(err, &remote) && isBadRequest(remote.Kind):
		fmt.Fprintf(w, "ctl: %s\nSee 'ctl help' or 'ctl help <command>'.\n", indented(err))
		return ExitUsage
	}
	fmt.Fprintf(w, "error: %s\n", indented(err))
	return ExitFailure
}

// indented returns the text of err with all lines but the first indented. A name from CQL or from a file can then not
// pass for another message.
func indented(err error) string {
	return strings.NewReplacer("\n  ", "\n  ", "\n", "\n  ").Replace(err.Error())
}

// isBadRequest reports whether the node rejected the request itself, so that a different one could succeed.
func isBadRequest(kind report.ErrorKind) bool {
	switch kind {
	case report.Invalid, report.NotFound, report.Conflict:
		return true
	}
	return false
}

// checkedWriter remembers the first write error. Commands can therefore print without checking errors, and still fail
// if their output is incomplete, for example on a full disk.
type checkedWriter struct {
	io.Writer
	mu  sync.Mutex
	err error
}

func (w *checkedWriter) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	if err != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.err = cmp.Or(w.err, err)
	}
	return n, err
}

// reportResult prints the command's error and any error from writing its output, and returns the exit code.
func reportResult(w io.Writer, err error, out *checkedWriter) int {
	out.mu.Lock()
	defer out.mu.Unlock()
	if out.err == nil {
		return reportError(w, err)
	}
	if errors.Is(err, out.err) { // the command returned the write error; print it only once
		err = nil
	}
	code := reportError(w, err)
	fmt.Fprintf(w, "ctl: cannot write output: %v\n", out.err)
	return max(code, ExitUsage)
}
