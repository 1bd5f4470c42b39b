package audit

import (
	"fmt"
	"time"

	"helenus/internal/bytesize"
	"helenus/internal/checked"
)

// allowance divides a security log among the roles that write to it. Records are kept for a minimum age, so the log
// stays within its size only if no more than that is written within this age.
//
// A role may add records while its recent ones take less space than is still free. One role can therefore take half of
// the log, and leaves the other half to the others. The counts are in memory, and start from zero when the node starts.
type allowance struct {
	diskBytes int64
	age       time.Duration

	mu      checked.Mutex
	periods []allowancePeriod // oldest first
	// reserved has the bytes that are set aside for the records of running operations, by role.
	reserved map[string]int64
}

// allowancePeriod has the bytes that were written during a part of the minimum age.
type allowancePeriod struct {
	began  time.Time
	byRole map[string]int64
	total  int64
}

const (
	// allowancePeriods is the number of steps in which records stop counting.
	allowancePeriods = 16
	// allowanceFloor is the fraction of a log that each role may use, however full it is. Otherwise a flood by a role
	// that is never refused, such as a superuser, would lock out all others.
	allowanceFloor = 256
)

// charge counts a record of a role.
func (a *allowance) charge(role string, sizeBytes int) {
	if a.age == 0 {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	a.expireLocked(now)
	if n := len(a.periods); n == 0 || now.Sub(a.periods[n-1].began) >= a.age/allowancePeriods {
		a.periods = append(a.periods, allowancePeriod{began: now, byRole: map[string]int64{}})
	}
	last := &a.periods[len(a.periods)-1]
	last.byRole[role] += int64(sizeBytes)
	last.total += int64(sizeBytes)
}

// exhausted reports whether a role has used up its allowance.
func (a *allowance) exhausted(role string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.exhaustedLocked(role)
}

// reserve sets aside the space of the largest record, unless the role has used up its allowance.
func (a *allowance) reserve(role string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.exhaustedLocked(role) {
		return false
	}
	if a.reserved == nil {
		a.reserved = map[string]int64{}
	}
	a.reserved[role] += lineBytesMax
	return true
}

// release undoes reserve.
func (a *allowance) release(role string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.reserved[role] -= lineBytesMax
	if a.reserved[role] == 0 {
		delete(a.reserved, role)
	}
}

func (a *allowance) exhaustedLocked(role string) bool {
	a.expireLocked(time.Now())
	own, total := a.reserved[role], a.reserved[role]
	for _, p := range a.periods {
		own += p.byRole[role]
		total += p.total
	}
	return own > max(a.diskBytes-total, a.diskBytes/allowanceFloor)
}

// expireLocked forgets the periods whose last record has reached the minimum age.
func (a *allowance) expireLocked(now time.Time) {
	for len(a.periods) > 0 && now.Sub(a.periods[0].began)-a.age/allowancePeriods >= a.age {
		a.periods[0] = allowancePeriod{}
		a.periods = a.periods[1:]
	}
}

// Reserve returns an error if a role has filled its share of the security log that takes records of a type. The caller
// must then refuse the operation, unless it removes access or the role controls the cluster anyway. Otherwise the
// operation counts towards the share at once, so that concurrent ones cannot exceed it together.
//
// release is never nil, and must be called once, after the operation has been recorded.
func (l *Log) Reserve(t Type, role string) (release func(), err error) {
	if l == nil {
		return func() {}, nil
	}
	s := l.streams[t.info().stream]
	if s.allowance.reserve(role) {
		return func() { s.allowance.release(role) }, nil
	}
	return func() {}, fmt.Errorf(
		"%s has filled its share of this node's audit log %q, which has %s and keeps records for %d days. "+
			"Retry when its records are older, ask a superuser, or raise max_security_log_size",
		role,
		s.files.name,
		bytesize.Format(s.allowance.diskBytes),
		s.allowance.age/day,
	)
}
