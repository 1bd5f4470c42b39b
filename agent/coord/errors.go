package coord

import (
	"errors"
	"fmt"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/assert"
	"helenus/store/row"
)

// writeError returns the client's error for a write that failed at this node.
func writeError(err error, w *Write) error {
	if replica.ReasonOf(err) == replica.ReasonTimeout {
		return replica.WriteTimeout(w.Consistency, w.Type, 0, 1)
	}
	if replica.ReasonOf(err) == replica.ReasonDiskFull && len(w.Targets) > 0 {
		full := helenus.Failure{From: w.Targets[0].replicas[0].Endpoint, Reason: replica.ReasonDiskFull}
		return writeFailure(w.Consistency, w.Type, 0, 1, []helenus.Failure{full})
	}
	if isForClient(err) {
		return err
	}
	return &helenus.Error{Code: helenus.CodeWriteFailure, Consistency: w.Consistency, Required: 1, WriteType: w.Type,
		Message:  "Operation failed - received 0 responses and 1 failures: " + err.Error(),
		Failures: []helenus.Failure{{}}}
}

// readError returns the client's error for a read that failed on this node. If the rows need a later definition, the
// error is kept, because package query then runs the statement again.
func readError(err error, cl helenus.Consistency) error {
	if err == nil || isForClient(err) || row.NeedsLaterDefinition(err) {
		return err
	}
	failure := helenus.Failure{}
	if reason := replica.ReasonOf(err); reason == replica.ReasonTombstones || reason == replica.ReasonReadSize {
		failure.Reason = reason
	}
	return &helenus.Error{Code: helenus.CodeReadFailure, Consistency: cl, Required: 1,
		Message:  "Operation failed - received 0 responses and 1 failures: " + err.Error(),
		Failures: []helenus.Failure{failure}}
}

// isForClient reports whether an error is passed on unchanged, instead of being wrapped in a read or write failure.
// That holds for errors that already have a protocol code, and for panics, which package query logs along with the
// statement.
func isForClient(err error) bool {
	var codedErr *helenus.Error
	var caught *assert.Panic
	return errors.As(err, &codedErr) || errors.As(err, &caught)
}

// isWriteTimeout reports whether a client would get err as WriteTimeout.
func isWriteTimeout(err error) bool {
	codedErr, ok := errors.AsType[*helenus.Error](err)
	return ok && codedErr.Code == helenus.CodeWriteTimeout
}

func isReadTimeout(err error) bool {
	codedErr, ok := errors.AsType[*helenus.Error](err)
	return ok && codedErr.Code == helenus.CodeReadTimeout
}

// errNoResponse is the error of a replica that did not respond in time.
var errNoResponse error = &wire.Error{Kind: wire.Timeout, Reason: "no response before the timeout"}

// errNodeDown is the error of a replica that was not asked because it is down.
var errNodeDown error = &wire.Error{Kind: wire.Unreachable, Reason: "node is down"}

// writeFailure returns the client's error for a write that too many replicas refused.
func writeFailure(
	cl helenus.Consistency, kind helenus.WriteType, received, blockFor int, failures []helenus.Failure,
) *helenus.Error {
	received = min(received, blockFor-1)
	return &helenus.Error{
		Code:        helenus.CodeWriteFailure,
		Consistency: cl,
		Required:    blockFor,
		Alive:       received,
		WriteType:   kind,
		Failures:    failures,
		Message: fmt.Sprintf("Operation failed - received %d responses and %d failures: %s", received, len(failures),
			replica.FailureText(failures)),
	}
}
