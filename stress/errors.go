package stress

import (
	"errors"
	"sync"
	"sync/atomic"

	"helenus"
)

// errorKind classifies why an operation failed.
type errorKind uint8

const (
	errConnection errorKind = iota // the connection closed before the response
	errUnavailable
	errOverloaded
	errWriteTimeout
	errReadTimeout
	errWriteFailure
	errReadFailure
	errUnprepared
	errInvalid
	errServer
	errOther
	// The remaining kinds are verification failures, which are never retried.
	errLost    // a written row is missing
	errStale   // the row has the values of an earlier revision
	errCorrupt // the row has values that were never written
	errorKindCount
)

var errorNames = [errorKindCount]string{"connection", "unavailable", "overloaded", "write timeout", "read timeout",
	"write failure",
	"read failure", "unprepared", "invalid", "server", "other", "lost", "stale", "corrupt"}

// kindOfError classifies err. An error that is neither a Mismatch nor a server error counts as a connection failure.
func kindOfError(err error) errorKind {
	var m *Mismatch
	if errors.As(err, &m) {
		return [...]errorKind{Lost: errLost, Stale: errStale, Corrupt: errCorrupt}[m.Kind]
	}

	var e *helenus.Error
	if !errors.As(err, &e) {
		return errConnection
	}
	switch e.Code {
	case helenus.CodeUnavailable:
		return errUnavailable
	case helenus.CodeOverloaded, helenus.CodeBootstrapping:
		return errOverloaded
	case helenus.CodeWriteTimeout:
		return errWriteTimeout
	case helenus.CodeReadTimeout:
		return errReadTimeout
	case helenus.CodeWriteFailure:
		return errWriteFailure
	case helenus.CodeReadFailure:
		return errReadFailure
	case helenus.CodeUnprepared:
		return errUnprepared
	case helenus.CodeInvalid, helenus.CodeSyntax, helenus.CodeConfig, helenus.CodeUnauthorized, helenus.CodeProtocol:
		return errInvalid
	case helenus.CodeServer:
		return errServer
	}
	return errOther
}

// MismatchKind classifies a verification failure.
type MismatchKind uint8

// A Lost row was written but is missing. A Stale row has the values of an earlier write. A Corrupt row has values that
// were never written.
const (
	Lost MismatchKind = iota
	Stale
	Corrupt
)

// Mismatch is the error for a read that returned something other than what was written.
type Mismatch struct {
	Kind MismatchKind
	Text string
}

func (m *Mismatch) Error() string { return m.Text }

// samplesMax is how many error messages a run keeps. Beyond that limit, it still keeps the first message for each
// combination of operation kind and error kind.
const samplesMax = 10

// samples keeps the messages of the first errors. It is safe for concurrent use.
type samples struct {
	taken atomic.Int64
	seen  []atomic.Uint32 // per operation kind, a bit for each errorKind already sampled
	mu    sync.Mutex
	texts []string
}

// wanted reports whether to keep the message of an error e in an operation of the given kind. If it returns true, the
// caller must call add. The check is separate so that callers need not format the messages that are dropped.
func (s *samples) wanted(kind int, e errorKind) bool {
	if seen := &s.seen[kind]; seen.Load()>>e&1 == 0 && seen.Or(1<<e)>>e&1 == 0 {
		s.taken.Add(1)
		return true
	}
	return s.taken.Load() < samplesMax && s.taken.Add(1) <= samplesMax
}

func (s *samples) add(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.texts = append(s.texts, text)
}

func (s *samples) all() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]string(nil), s.texts...)
}
