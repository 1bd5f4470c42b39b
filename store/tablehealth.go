package store

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"

	"helenus/internal/lock"
	"helenus/internal/token"
	"helenus/store/loss"
	"helenus/store/sstable"
)

// tableHealth has everything that can be wrong with one table, and decides what the table may still do. The zero value
// is a healthy table. Failures of the whole store are in health.
//
// The states are independent, and an operation needs the consent of all that apply:
//
//	state            extent       read, stream  flush      compact       purge          ends with
//	absent SSTable   its ranges   no            yes        yes           no             its return, or a refetch
//	awaited dir      a directory  yes           elsewhere  elsewhere     yes            a return, or a refetch
//	corrupt SSTable  lost ranges  no            yes        the others    not over it    a clean reading, or a refetch
//	stale            its ranges   only repair   yes        yes           yes            a repair
//	refetching       its ranges   no            yes        not old ones  not over them  Refetch.Close
//	unflushable      the table    only read     retried    yes           yes            a flush that succeeds
//	in doubt         the table    yes           yes        no            no             a restart
//	purge refused    the table    yes           yes        yes           no             a restart
//	discard refused  the table    yes           yes        yes           no             a flush; purging: a restart
//
// TRUNCATE, DROP and AcceptLoss also end the first four. A table that awaits all its directories is unflushable,
// and only an unflushable table refuses writes. While one is in doubt, the whole store does.
//
// Reads and streams ask the Loss of their version instead of this type, so that they cannot combine the SSTables from
// before a recovery with the Loss from after it. Any goroutine may read the atomic fields. Unless a comment says
// otherwise, they change only while table.filesMutex is held, or while the table is being opened.
type tableHealth struct {
	loss    atomic.Pointer[Loss]    // what new versions get; see publishLoss
	refetch atomic.Pointer[Refetch] // the one in progress, or nil
	// awaitedDirs are the table's directories that had no SSTable at the start, although some are absent. A volume may
	// yet be mounted there, which would hide whatever has been written.
	awaitedDirs atomic.Pointer[[]string]

	// examining is held while SSTables are examined, and guards changes of examined. That has the latest results by the
	// names of the SSTables. The map is never modified.
	examining lock.Mutex
	examined  atomic.Pointer[map[string]loss.Examination]

	// unflushable is the error with which writes are refused while the table cannot be flushed, or nil; see
	// unflushableError.
	unflushable   atomic.Pointer[error]
	rewriteFailed bool // see rewriteToLog; only read while holding filesMutex

	// inDoubt is set if the next start may find SSTables in the table that are not in its version; see refuseInDoubt.
	// It is set without a lock.
	inDoubt atomic.Bool
	// purgeRefused is set once a step has been refused after which purging is not safe. It is set without a lock.
	purgeRefused atomic.Bool
	// discardRefused is set while the latest attempt to discard the table's commit log records was refused.
	discardRefused atomic.Bool
}

// orZero returns what p points to, or the zero value.
func orZero[T any](p *T) (value T) {
	if p != nil {
		value = *p
	}
	return value
}

func (h *tableHealth) currentLoss() Loss { return orZero(h.loss.Load()) }

// examinationOf returns the latest examination of an SSTable, or the zero value.
func (h *tableHealth) examinationOf(f *sstable.Table) loss.Examination {
	return orZero(h.examined.Load())[f.Descriptor().String()]
}

// checkWritable returns the error with which writes are refused because the table cannot be flushed, or nil.
func (h *tableHealth) checkWritable() error { return orZero(h.unflushable.Load()) }

func (h *tableHealth) isUnflushable() bool { return h.unflushable.Load() != nil }

// isAwaited reports whether no SSTable may be written to a directory.
func (h *tableHealth) isAwaited(dir string) bool {
	return slices.Contains(orZero(h.awaitedDirs.Load()), dir)
}

// checkDirs returns an *unflushableError if no SSTable may be written to any of the table's directories.
func (h *tableHealth) checkDirs(dirs []string) error {
	if len(orZero(h.awaitedDirs.Load())) < len(dirs) {
		return nil
	}
	return &unflushableError{
		cause:  fmt.Errorf("%s has none of the table's SSTables", dirs[0]),
		remedy: "a late mount would hide new SSTables: mount the volume or put the files back, or see ctl recover",
	}
}

// isOld reports whether an SSTable is old data of a Refetch.
func (h *tableHealth) isOld(f *sstable.Table) bool {
	r := h.refetch.Load()
	return r != nil && slices.Contains(r.old, f)
}

// isSetApart reports whether an SSTable must not be merged with others.
func (h *tableHealth) isSetApart(f *sstable.Table) bool { return f.Corruption() != nil || h.isOld(f) }

// checkNotInDoubt guards the operations that remove rows or tombstones. They would miss the SSTables that are not in
// the version, whose rows would come back at the next start.
func (h *tableHealth) checkNotInDoubt() error {
	if h.inDoubt.Load() {
		return errors.New("a disk error has left it unknown which SSTables the table has; fix the disk and " +
			"restart the node")
	}
	return nil
}

// stopPurging makes the table's compactions keep all tombstones and expired SSTables until the node restarts. Otherwise
// a compaction that was refused would be chosen again and again, and the table would never be compacted.
func (h *tableHealth) stopPurging() { h.purgeRefused.Store(true) }

// limitPurging lowers a purge horizon to what the table's health allows.
func (h *tableHealth) limitPurging(gcBefore token.Times) token.Times {
	if h.purgeRefused.Load() {
		return token.Times{}
	}

	// A compaction keeps the tombstones over the other SSTables of its version. An absent SSTable is in no version, and
	// its rows would come back with it.
	absent := h.currentLoss().Absent
	if len(absent) == 0 {
		return gcBefore
	}
	return gcBefore.Min(token.Times{}.With(token.Complement(absent), math.MaxInt64))
}
