package query

import (
	"context"

	"helenus/internal/checked"
	"helenus/internal/lock"
)

// roleLocks has a lock for each role that is using one. Roles share no lock, because one could then keep another
// waiting. The zero value is ready for use.
type roleLocks struct {
	mu     checked.Mutex // guards byRole, and the users of each lock
	byRole map[string]*roleLock
}

type roleLock struct {
	lock  lock.Mutex
	users int // the calls of run that hold the lock or wait for it
}

// run calls f while it holds the role's lock. It returns an error if ctx is done before it gets the lock.
func (l *roleLocks) run(ctx context.Context, role string, f func()) error {
	entry := l.join(role)
	defer l.leave(role)
	if err := entry.lock.LockContext(ctx); err != nil {
		return err
	}
	defer entry.lock.Unlock()
	f()
	return nil
}

func (l *roleLocks) join(role string) *roleLock {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byRole == nil {
		l.byRole = make(map[string]*roleLock)
	}
	entry := l.byRole[role]
	if entry == nil {
		entry = new(roleLock)
		l.byRole[role] = entry
	}
	entry.users++
	return entry
}

func (l *roleLocks) leave(role string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	entry := l.byRole[role]
	entry.users--
	if entry.users == 0 {
		delete(l.byRole, role)
	}
}
