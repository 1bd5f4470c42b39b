package lwt

import (
	"fmt"

	"helenus"
	"helenus/agent/replica"
)

// shortfall returns the response counts for an error. Drivers expect received to be less than required.
func (r *paxosRun) shortfall() (received, required int) {
	required = r.participants.need[firstSet]
	return min(r.received[0], required-1), required
}

// errTimeout returns the error for a statement that timed out without any effect.
func (r *paxosRun) errTimeout() error {
	received, required := r.shortfall()
	if r.reads {
		return &helenus.Error{Code: helenus.CodeReadTimeout, Consistency: r.serial, Required: required, Alive: received,
			Message: fmt.Sprintf("Operation timed out - received only %d responses.", received)}
	}
	return &helenus.Error{
		Code:        helenus.CodeWriteTimeout,
		Consistency: r.serial,
		Required:    required,
		Alive:       received,
		WriteType:   helenus.WriteCAS,
		Contentions: r.contentions,
		Message: fmt.Sprintf("CAS operation timed out: received %d of %d required responses after %d "+
			"contention retries", received, required, r.contentions),
	}
}

// errNoMajority returns the error for a poll that did not reach a majority.
func (r *paxosRun) errNoMajority() error {
	if len(r.failures) == 0 {
		return r.errTimeout()
	}
	received, required := r.shortfall()
	text := replica.FailureText(r.failures)
	if r.participants.onlyOne || replica.ReasonOf(r.lastErr) == replica.ReasonReadSize {
		text = r.lastErr.Error()
	}
	e := &helenus.Error{
		Code:        helenus.CodeWriteFailure,
		Consistency: r.serial,
		Required:    required,
		Alive:       received,
		WriteType:   helenus.WriteCAS,
		Failures:    r.failures,
		Message: fmt.Sprintf("Operation failed - received %d responses and %d failures: %s",
			received, len(r.failures), text),
	}
	if r.reads {
		e.Code, e.WriteType = helenus.CodeReadFailure, ""
	}
	return e
}

// errUnknownOutcome returns the error if some replicas may have accepted the update. The
// next statement on the partition either completes or replaces it.
func (r *paxosRun) errUnknownOutcome() error {
	if r.reads {
		return r.errTimeout()
	}

	accepted, required := r.shortfall()
	message := fmt.Sprintf("CAS operation result is unknown - proposal accepted by %d but not a quorum.", accepted)
	if replica.AnyDiskFull(r.failures) {
		message += " " + replica.FailureText(r.failures)
	}
	return &helenus.Error{
		Code:        helenus.CodeCASUnknown,
		Consistency: r.serial,
		Required:    required,
		Alive:       accepted,
		WriteType:   helenus.WriteCAS,
		Message:     message,
	}
}

// clientError returns the error that the client gets for err. Most errors tell the client that nothing was written.
// That is not certain while an earlier proposal with the statement's update may still take effect, so the client then
// gets "unknown outcome" instead.
func (r *paxosRun) clientError(err error) error {
	if err == nil || len(r.unsureRounds) == 0 {
		return err
	}
	return r.errUnknownOutcome()
}
