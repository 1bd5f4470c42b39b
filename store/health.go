package store

import (
	"cmp"
	"context"
	"errors"
	"path"
	"strings"
	"sync/atomic"
	"time"

	"helenus/internal/diskbudget"
	"helenus/internal/vfs"
	"helenus/store/commitlog"
	"helenus/store/index"
	"helenus/store/repairhash"
	"helenus/store/sstable"
)

// health tracks whether the store accepts writes. It refuses them while a flush or a new commit log segment fails and is
// retried, and until a restart once it cannot tell what is durable, or I/O errors have outlasted IOErrorWait. Reads
// continue in either case. The node's own writes stop earlier (see admission), so a disk gets that full only if
// something else takes its headroom.
type health struct {
	opts    *Options
	memory  *memtableMemory         // its waiting writers are released when writes are refused
	failure atomic.Pointer[failure] // nil while writes are accepted
}

// failure is the reason why the store refuses writes.
type failure struct {
	err error
	// isOutOfSpace is set if a write has found no space, or the commit log cannot create a segment.
	isOutOfSpace bool
	log          bool // the commit log has failed
	// ioErrorsSince is when flushes began to fail with I/O errors that may still pass, or zero.
	ioErrorsSince time.Time
	// After each retry of a flush that fails again, the next one waits for backoff, until retryAt.
	backoff time.Duration
	retryAt time.Time
}

// fault returns the failure's part of the diskbudget.State. f may be nil.
func (f *failure) fault() diskbudget.Fault {
	switch {
	case f == nil:
		return diskbudget.NoFault
	case f.isOutOfSpace:
		return diskbudget.OutOfSpace
	}
	return diskbudget.Stopped
}

// isTemporary reports whether resumeWrites may end the failure.
func (f *failure) isTemporary() bool { return f.isOutOfSpace || !f.ioErrorsSince.IsZero() }

// flushBackoffMax is the longest time between two retries of a flush. They back off because each retry fills a full
// disk again for a moment.
const flushBackoffMax = 8 * time.Second

// WriteFailure says whether and why writes are refused.
type WriteFailure struct {
	Err       error // nil: writes are accepted
	Temporary bool  // the store retries, and will accept writes again once the disk has space and works
	Log       bool  // the commit log failed
}

// WriteFailure reports whether writes that add data are refused because a disk is full or has failed.
// Listener.HealthChanged is called when that changes.
func (s *Store) WriteFailure() WriteFailure {
	f := s.health.failure.Load()
	if now := s.admission.current.Load(); f == nil && now.isFull() {
		return WriteFailure{Err: &fullError{&now.best}, Temporary: true}
	}
	if f == nil || errors.Is(f.err, errDrained) {
		return WriteFailure{}
	}
	return WriteFailure{f.err, f.isTemporary(), f.log}
}

// failLog refuses writes after a commit log error: temporarily if the log merely cannot create a segment, and otherwise
// until a restart.
func (h *health) failLog(err error) {
	if !isStalled(err) {
		h.refuseWrites(&failure{err: err, log: true},
			"commit log write failed, refusing writes; fix the disk and restart the node")
		return
	}
	h.refuseWrites(&failure{err: err, isOutOfSpace: true, log: true},
		"cannot create a commit log segment, refusing writes until it succeeds; "+
			"check for a full disk or too many open files")
}

func isStalled(err error) bool {
	var stalledErr *commitlog.StalledError
	return errors.As(err, &stalledErr)
}

// refuseUntilRestart refuses writes until a restart. It is called after an error that leaves the store unable to
// guarantee durability.
func (h *health) refuseUntilRestart(err error) {
	h.refuseWrites(&failure{err: err}, "disk write failed, refusing writes; fix the disk and restart the node")
}

// refuseForDrain refuses writes until a restart, without reporting a disk problem. It returns false if they are already
// refused for good because of one.
func (h *health) refuseForDrain() bool {
	for {
		old := h.failure.Load()
		if old != nil && !old.isTemporary() {
			return errors.Is(old.err, errDrained)
		}
		if h.failure.CompareAndSwap(old, &failure{err: errDrained}) {
			h.memory.setStallDisabled(true)
			return true
		}
	}
}

// failFlush refuses writes after a flush has failed with an I/O error, until resumeWrites has repeated it. That is safe
// because a flush writes new files. One that leaves their state unknown has called refuseInDoubt, which takes precedence.
func (h *health) failFlush(err error) {
	if isUnflushable(err) {
		return // only that table refuses writes
	}
	if isStalled(err) {
		h.failLog(err)
		return
	}
	if !vfs.DiskFull(err) {
		h.refuseWrites(&failure{err: err, ioErrorsSince: time.Now()},
			"flush failed, refusing writes until a retry succeeds; check the volume and the kernel log")
		return
	}
	h.refuseWrites(&failure{err: err, isOutOfSpace: true},
		"the disk is full; writes are refused until there is space for a flush: clear snapshots or remove "+
			"other files")
}

// IsBulk reports whether a file is an SSTable component, a temporary file of an index build, or a file of saved repair
// hashes. These large files must not use the disk reserve (see vfs.Reserve). The store's other files may use it,
// because they are either small or, like a commit log segment, needed to record a DROP or TRUNCATE.
func IsBulk(name string) bool {
	_, _, component := sstable.ParseFile(path.Base(name))
	return component || strings.HasPrefix(path.Base(name), index.SortingPrefix) ||
		path.Base(path.Dir(name)) == repairhash.DirName
}

// failReserve refuses writes until the disk reserve has been refilled.
func (h *health) failReserve(err error) {
	h.refuseWrites(&failure{err: err, isOutOfSpace: true},
		"the disk is full; writes are refused until the reserve can be refilled: clear snapshots, or drop or "+
			"truncate tables")
}

// refillReserve refills the disk reserve and reports whether it is complete. If not, writes are refused.
func (h *health) refillReserve() bool {
	if h.opts.Reserve == nil {
		return true
	}
	if err := h.opts.Reserve.Refill(); err != nil {
		h.failReserve(err)
		return false
	}
	return true
}

// refuseWrites records the failure f and logs it with the given message. If a failure is already recorded, f replaces
// it only if the earlier failure is temporary and f is permanent.
func (h *health) refuseWrites(f *failure, what string) {
	for {
		old := h.failure.Load()
		if old != nil && (!old.isTemporary() || f.isTemporary()) {
			return
		}
		if h.failure.CompareAndSwap(old, f) {
			h.opts.Log.Error(what, "error", f.err)
			// Release the writers that wait for memtable memory, because no flush will free any.
			h.memory.setStallDisabled(true)
			h.opts.Listener.HealthChanged()
			return
		}
	}
}

// Failure returns the error with which all writes are refused after a disk error or a drain, or nil.
func (s *Store) Failure() error {
	if f := s.health.failure.Load(); f != nil {
		return f.err
	}
	return nil
}

// refusal returns the error with which the write w is refused, or nil if it may proceed. A write that is marked
// Essential is not refused for a temporary failure.
func (h *health) refusal(w *PendingWrite) error {
	if f := h.failure.Load(); f != nil && (!f.isTemporary() || w.Priority != Essential) {
		return f.err
	}
	return nil
}

// resumeWrites accepts writes again after a temporary failure, if there is space and the failed flushes succeed.
// flusher.run calls it every second.
func (fl *flusher) resumeWrites(ctx context.Context) {
	s := fl.store
	if !s.health.refillReserve() {
		return
	}
	f := s.health.failure.Load()
	if f == nil || !f.isTemporary() || s.log.Stalled() != nil {
		return
	}

	// Writes resume only once every failed flush has succeeded. Accepting them earlier would pile up memtables that
	// cannot be written, and let compactions purge tombstones whose rows the commit log could still replay.
	for _, t := range s.sortedTables() {
		if err := t.retryDiscardLog(ctx); err != nil {
			s.health.handleResumeError(f, err)
			return
		}
		if !t.isFlushing() || t.health.isUnflushable() {
			continue
		}
		if time.Now().Before(f.retryAt) {
			return
		}
		if err := t.flushInactive(ctx); err != nil && !isUnflushable(err) {
			s.health.handleResumeError(f, err)
			return
		}
	}

	s.memory.setStallDisabled(false)
	if !s.health.failure.CompareAndSwap(f, nil) { // a permanent failure occurred meanwhile
		s.memory.setStallDisabled(true)
		return
	}

	after := s.diskState()
	s.announceDiskState(diskbudget.State{Level: after.Level, Fault: f.fault()}, after)
}

// retryDiscardLog retries discarding the log records of a flushed memtable. Compactions must not run until it succeeds;
// see flushMemtable.
func (t *table) retryDiscardLog(ctx context.Context) error {
	if err := t.filesMutex.LockContext(ctx); err != nil {
		return err
	}
	defer t.filesMutex.Unlock()

	upTo := t.undiscardedLog.Load()
	if upTo == nil || t.isClosed() {
		return nil
	}
	if err := t.discardFlushedLog(*upTo); err != nil {
		return err
	}
	t.undiscardedLog.Store(nil)
	return nil
}

// handleResumeError handles an error that occurred while resumeWrites was trying to clear the failure f.
func (h *health) handleResumeError(f *failure, err error) {
	// A commit log that still cannot create a segment needs no record, because resumeWrites checks Log.Stalled each
	// time it runs.
	if isStalled(err) || errors.Is(err, context.Canceled) {
		return
	}

	next := &failure{err: err, isOutOfSpace: vfs.DiskFull(err)}
	next.backoff = min(max(time.Second, 2*f.backoff), flushBackoffMax)
	next.retryAt = time.Now().Add(next.backoff)
	if !next.isOutOfSpace {
		next.ioErrorsSince = cmp.Or(f.ioErrorsSince, time.Now())
		if time.Since(next.ioErrorsSince) >= IOErrorWait {
			h.refuseUntilRestart(err)
			return
		}
	}

	if next.isOutOfSpace == f.isOutOfSpace {
		next.err = f.err // the node has advertised it
	}
	if h.failure.CompareAndSwap(f, next) && next.isOutOfSpace != f.isOutOfSpace {
		h.opts.Listener.HealthChanged()
	}
}

// isFlushing reports whether some memtables have not been written to SSTables yet.
func (t *table) isFlushing() bool {
	v := t.version.Load()
	return v != nil && len(v.flushing) > 0
}
