package helenus

import (
	"errors"
	"fmt"
	"slices"
)

// ErrorCode is a native protocol error code.
type ErrorCode int32

// The error codes of the native protocol (v5, section 9).
const (
	CodeServer          ErrorCode = 0x0000
	CodeProtocol        ErrorCode = 0x000A
	CodeBadCredentials  ErrorCode = 0x0100
	CodeUnavailable     ErrorCode = 0x1000
	CodeOverloaded      ErrorCode = 0x1001
	CodeBootstrapping   ErrorCode = 0x1002
	CodeTruncate        ErrorCode = 0x1003
	CodeWriteTimeout    ErrorCode = 0x1100
	CodeReadTimeout     ErrorCode = 0x1200
	CodeReadFailure     ErrorCode = 0x1300
	CodeFunctionFailure ErrorCode = 0x1400
	CodeWriteFailure    ErrorCode = 0x1500
	CodeCASUnknown      ErrorCode = 0x1700
	CodeSyntax          ErrorCode = 0x2000
	CodeUnauthorized    ErrorCode = 0x2100
	CodeInvalid         ErrorCode = 0x2200
	CodeConfig          ErrorCode = 0x2300
	CodeAlreadyExists   ErrorCode = 0x2400
	CodeUnprepared      ErrorCode = 0x2500
)

// Error is an error that is sent to a client. Each detail field applies only to the codes listed beside it and is zero
// otherwise.
type Error struct {
	Code    ErrorCode
	Message string

	Consistency Consistency // Unavailable, timeouts, failures
	Required    int         // Unavailable: replicas required; timeouts and failures: block for
	Alive       int         // Unavailable: replicas alive; timeouts and failures: received
	Failures    []Failure   // read and write failures
	DataPresent bool        // read timeout and failure
	WriteType   WriteType   // write timeout and failure, CAS unknown
	Contentions int         // CAS write timeout
	Keyspace    string      // AlreadyExists
	Table       string      // AlreadyExists; empty for a keyspace
	Args        []string    // FunctionFailure: types of the function in Keyspace and Table
	ID          []byte      // Unprepared: the statement id
}

// Failure is one entry of the protocol's reason map: a replica and its failure code.
type Failure struct {
	From   Endpoint
	Reason uint16
}

// WriteType tells drivers what kind of write timed out.
type WriteType string

// The write types of the native protocol.
const (
	WriteSimple        WriteType = "SIMPLE"
	WriteBatch         WriteType = "BATCH"
	WriteUnloggedBatch WriteType = "UNLOGGED_BATCH"
	WriteCounter       WriteType = "COUNTER"
	WriteBatchLog      WriteType = "BATCH_LOG"
	WriteCAS           WriteType = "CAS"
)

func (e *Error) Error() string { return e.Message }

// IsTimeout reports whether the request has run out of time.
func (e *Error) IsTimeout() bool {
	return e.Code == CodeReadTimeout || e.Code == CodeWriteTimeout || e.Code == CodeCASUnknown
}

// reasonTombstones is the protocol's failure reason for a read that exceeds tombstone_failure_threshold.
const reasonTombstones = 1

// ExceedsTombstoneLimit reports whether a read has failed on a replica because of tombstone_failure_threshold.
func (e *Error) ExceedsTombstoneLimit() bool {
	return slices.ContainsFunc(e.Failures, func(f Failure) bool { return f.Reason == reasonTombstones })
}

// Errorf returns an Error with the given code and a formatted message.
func Errorf(code ErrorCode, format string, args ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...)}
}

// Invalid returns a CodeInvalid error, for a request that cannot succeed unless it is changed.
func Invalid(format string, args ...any) *Error { return Errorf(CodeInvalid, format, args...) }

// Unsupported returns the error for a feature that Helenus does not implement yet.
func Unsupported(what string) *Error { return Errorf(CodeInvalid, "not supported yet: %s", what) }

// Unavailable returns the error for a request that has too few live replicas for its consistency level.
func Unavailable(cl Consistency, required, alive int) *Error {
	return &Error{Code: CodeUnavailable, Message: "Cannot achieve consistency level " + cl.String(),
		Consistency: cl, Required: required, Alive: alive}
}

type misconfigured struct{ error }

func (m misconfigured) Unwrap() error { return m.error }

// Misconfigured marks an error that will recur at every start of a node until an operator acts; see ExitMisconfigured.
// It keeps the message, and returns nil if err is nil.
func Misconfigured(err error) error {
	if err == nil {
		return nil
	}
	return misconfigured{err}
}

// IsMisconfigured reports whether err wraps a result of Misconfigured.
func IsMisconfigured(err error) bool { return errors.As(err, new(misconfigured)) }
