package expr

import (
	"time"

	"helenus"
	"helenus/internal/budget"
	"helenus/internal/cql/types"
	"helenus/store/row"
)

// Meter limits the memory and time that a request spends on compiling and evaluating expressions. Neither the request
// nor the stored rows bound them: a statement can repeat a value any number of times, and each level of nested calls
// can double its size. The zero Meter has no limits.
type Meter struct {
	// BytesMax limits a single value or result row, and also the sum of the values that are held.
	BytesMax int
	// Memory pays for the values, and for the ResultBytes that the response has so far. If it cannot grow, evaluation
	// fails with budget.ErrNoMemory. It may be nil.
	Memory      *budget.Claim
	ResultBytes int
	// Cancel stops the evaluation. It may be nil.
	Cancel row.Canceler

	retainedBytes int // the state of the current group of rows, or the lists that a write has read
	chargedBytes  int // computed values that are still in use
	work          int // bytes processed since Cancel was last consulted
}

const (
	// unmeteredBytes is the size up to which values need nothing from Meter.Memory, so that small ones never make a
	// large page start again.
	unmeteredBytes = 16 << 10
	// checkWork is the work between two calls of Meter.Cancel, and stepWork the least work that a step counts for.
	checkWork = 64 << 10
	stepWork  = 64
	// ElementBytes is the memory for one element of a collection that has been split.
	ElementBytes = 24
)

// Reserve must be called before a value or result row of the given size is built, or while it grows. It returns an
// error if the request may not use that much memory, or has run out of time.
func (m *Meter) Reserve(sizeBytes int) error {
	if m.BytesMax > 0 && sizeBytes > m.BytesMax {
		return m.errTooLarge()
	}
	if n := m.retainedBytes + m.chargedBytes + sizeBytes; n > unmeteredBytes && !m.Memory.Cover(m.ResultBytes+n) {
		return budget.ErrNoMemory
	}
	return m.Step(sizeBytes)
}

// Hold is like Reserve, for memory that stays in use until Release.
func (m *Meter) Hold(sizeBytes int) error {
	if m.BytesMax > 0 && m.chargedBytes+sizeBytes > m.BytesMax {
		return m.errTooLarge()
	}
	err := m.Reserve(sizeBytes)
	m.chargedBytes += sizeBytes
	return err
}

// Retain counts memory that is kept from row to row, until ReleaseGroup. sizeBytes is negative if it has shrunk.
func (m *Meter) Retain(sizeBytes int) error {
	m.retainedBytes += sizeBytes
	if m.BytesMax > 0 && m.retainedBytes > m.BytesMax {
		return m.errTooLarge()
	}
	return m.Reserve(0)
}

// Forget undoes a call of Retain, whether or not it succeeded.
func (m *Meter) Forget(sizeBytes int) { m.retainedBytes -= sizeBytes }

// ReleaseGroup releases all that has been retained.
func (m *Meter) ReleaseGroup() { m.retainedBytes = 0 }

// HoldElements holds the memory for splitting a serialized list, set or map, which need not be valid.
func (m *Meter) HoldElements(collection []byte) error {
	const lengthBytes = 4 // the least that an element takes
	return m.Hold(ElementBytes * min(max(types.CollectionLen(collection), 0), len(collection)/lengthBytes))
}

// Sorted is t.Sorted for a bound value, which may have millions of elements.
func (m *Meter) Sorted(t *types.Type, v []byte) ([]byte, error) {
	n := t.SortBytes(v)
	if n == 0 {
		return v, nil
	}
	if err := m.Reserve(n); err != nil {
		return nil, err
	}
	return t.Sorted(v), nil
}

// ChargedBytes returns the memory that is held.
func (m *Meter) ChargedBytes() int { return m.chargedBytes }

// Release releases what has been charged since ChargedBytes returned chargedBytes.
func (m *Meter) Release(chargedBytes int) { m.chargedBytes = chargedBytes }

// Step counts work, in bytes processed, and consults Cancel from time to time. Once it has failed, so does every step.
func (m *Meter) Step(work int) error {
	m.work += stepWork + work
	if m.work < checkWork || m.Cancel == nil {
		return nil
	}
	err := m.Cancel.Canceled()
	if err == nil {
		m.work = 0
	}
	return err
}

// Steps is like Step for a number of small pieces of work, such as looking at a column or a cell.
func (m *Meter) Steps(count int) error { return m.Step(count * stepWork) }

func (m *Meter) errTooLarge() error {
	return helenus.Invalid("A single row or value of this statement, with its intermediate values, is larger than the "+
		"limit of %d bytes; select or compute less, or raise native_transport_max_request_data_in_flight or "+
		"memory_limit", m.BytesMax)
}

// Deadline is a row.Canceler that expires Timeout after it is first consulted. Most requests end before that, and so
// never read the clock.
type Deadline struct {
	Timeout time.Duration
	end     time.Time
}

// End returns the time at which the Deadline expires.
func (d *Deadline) End() time.Time {
	if d.end.IsZero() {
		d.end = time.Now().Add(d.Timeout)
	}
	return d.end
}

// Canceled implements row.Canceler.
func (d *Deadline) Canceled() error {
	if time.Until(d.End()) > 0 {
		return nil
	}
	return helenus.Invalid("The expressions of this statement take longer to evaluate than request_timeout (%s); "+
		"simplify or split the statement", d.Timeout)
}
