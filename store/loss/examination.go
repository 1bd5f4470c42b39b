package loss

import (
	"slices"
	"time"
)

const (
	// IOErrorWait is how long I/O errors must last before the partitions count as lost for good. It outlasts a failover
	// of network storage.
	IOErrorWait = 3 * time.Minute

	// An SSTable that begins to fail failuresMax times within failuresPeriod is replaced, even if it verifies in
	// between. Failures within failureGap of each other count as one.
	failuresMax    = 3
	failuresPeriod = 24 * time.Hour
	failureGap     = time.Minute
)

// Urgency says how soon after an examination an SSTable is examined again. The pauses are multiples of the time that
// the last one took, because reads of a bad block keep failing. They would otherwise have a large SSTable examined all
// the time.
type Urgency int

const (
	// Periodic is for a caller that repeats its call. The pause doubles with each examination that changes nothing.
	Periodic Urgency = iota
	// OnDemand is for a request that has a deadline. The pause does not grow.
	OnDemand
	// BeforeDiscard is for a step that gives up data. There is no pause.
	BeforeDiscard
)

// The bounds of the pause between two examinations, as multiples of the time that the last one took, and as a time.
const (
	examinationPausesMin = 4
	examinationPausesMax = 128
	examinationPauseMax  = time.Hour
)

// Examination is what the store has found out about an SSTable. It is not stored, so a restart begins all waits again.
// The zero value is an SSTable that has never failed.
type Examination struct {
	Cause    Cause
	IsIntact bool // all its partitions are readable, but it must be rewritten
	// Obstacle is why it was not taken back, or nil.
	Obstacle error

	// faults is its sstable.Table.Faults at the end, so the examination's own errors do not cause another one. A block
	// that has gone bad behind the examination is counted again by the next read or rebuild that needs it.
	faults int64

	ended   time.Time
	took    time.Duration
	repeats int // examinations in a row that have changed nothing

	// failingSince is when the current failure was first examined. It is zero once the SSTable has been taken back.
	failingSince time.Time
	failures     []time.Time // when the latest failures began
}

// HasNewFaults reports whether reads have failed since the last examination, given the SSTable's count of faults.
func (e Examination) HasNewFaults(faults int64) bool { return faults != e.faults }

// IsPaused reports whether it is too early for the next examination.
func (e Examination) IsPaused(now time.Time, u Urgency, hasNewFaults bool) bool {
	pauses := examinationPausesMin
	switch {
	case u == BeforeDiscard:
		return false
	case u == Periodic && !hasNewFaults:
		pauses = min(examinationPausesMin<<min(e.repeats, 8), examinationPausesMax)
	}
	return now.Sub(e.ended).Abs() < min(time.Duration(pauses)*e.took, examinationPauseMax) // the clock may go back
}

// NoteFailure records that the SSTable fails now.
func (e *Examination) NoteFailure(now time.Time) {
	if !e.failingSince.IsZero() {
		return
	}
	e.failingSince = now

	isOld := func(at time.Time) bool { return now.Sub(at).Abs() >= failuresPeriod }
	e.failures = slices.DeleteFunc(slices.Clone(e.failures), isOld)
	if n := len(e.failures); n == 0 || now.Sub(e.failures[n-1]).Abs() >= failureGap {
		e.failures = append(e.failures, now)
	}
}

func (e Examination) keepsFailing() bool { return len(e.failures) >= failuresMax }

// MayTakeBack reports whether the SSTable is trusted again if it verifies now. A wrong checksum that has just been
// seen, and so has no recorded loss yet, needs no second opinion. Neither does an SSTable that keeps failing.
func (e Examination) MayTakeBack(hasLoss, hasWrongChecksum bool) bool {
	return (hasLoss || !hasWrongChecksum) && !e.keepsFailing()
}

// NoteTakenBack records that the SSTable has verified. Its failures still count, or a flaky device would be trusted
// again and again.
func (e *Examination) NoteTakenBack() { *e = Examination{failures: e.failures} }

// NeedsReading reports whether reading all partitions could have a new result. Without a new error, the same bytes
// would give the same one. I/O errors come and go.
func (e Examination) NeedsReading(faults int64) bool {
	isFinal := e.IsIntact || e.Cause == Corrupt
	return e.HasNewFaults(faults) || !isFinal
}

// CauseOf returns the cause to record after reading all partitions. A single I/O error keeps the loss from counting as
// corruption, which would let a refetch discard rows that may yet be readable.
func (e Examination) CauseOf(now time.Time, hasLost, hasIOError bool) Cause {
	switch {
	case !hasLost:
		return NoCause
	case !hasIOError:
		return Corrupt
	case e.keepsFailing() || now.Sub(e.failingSince) >= IOErrorWait:
		return LastingIOError
	}
	return IOError
}

// NoteReading records the result of CauseOf, and the SSTable's count of faults after the reading.
func (e *Examination) NoteReading(cause Cause, faults int64) {
	e.Cause = cause
	e.IsIntact = cause == NoCause
	e.faults = faults
}

// End records the time of an examination, which sets the pause before the next. earlier is the Cause before it.
func (e *Examination) End(earlier Cause, began, ended time.Time) {
	e.ended = ended
	e.took = ended.Sub(began)
	e.repeats++
	if e.Cause != earlier {
		e.repeats = 0
	}
}

// IsSettled reports whether the SSTable has been examined, and its unreadable partitions are not expected to return.
func (e Examination) IsSettled() bool { return e.Cause == Corrupt || e.Cause == LastingIOError }
