package store

import (
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"helenus/internal/bytesize"
)

// WritePriority says how much of the Headroom a write may use.
type WritePriority uint8

// The priorities, from the lowest to the highest.
const (
	AddsData   WritePriority = iota // none of it
	ServesRead                      // half of Headroom.DeleteBytes: a read repair, or a step to finish a Paxos round
	Deletes                         // all of Headroom.DeleteBytes
	// Essential is for a small write that removes a stored batch, on which the start of a node can depend. The store
	// attempts it however full the disk is.
	Essential
)

const (
	// Writes resume once Headroom.DeleteBytes/resumeDivisor is spare, and at least resumeBytesMin.
	resumeDivisor  = 4
	resumeBytesMin = 4 * sstableOverheadBytes
	// fullFlushInterval is how often the memtables are flushed while the disk is full. Deletes free nothing before that.
	fullFlushInterval = 10 * time.Second
)

// admission refuses the writes that do not fit into the space budget.
type admission struct {
	store   *Store
	current atomic.Pointer[allowance] // never nil

	flushedAt time.Time // when update last asked for a flush
}

// allowance is what writes may add until the next measurement, a second or a flush later.
type allowance struct {
	volumes []VolumeSpace // empty if they could not be measured
	// best is the volume with most spare space. The commit log that is retained for backups counts as free in it,
	// because Archive.trim drops that when a flush needs the space.
	best   VolumeSpace
	isFull bool

	takenBytes atomic.Int64 // by the writes since the measurement
	hasRefused atomic.Bool
}

// unlimitedAllowance is for volumes that cannot be measured. Flushes and compactions report that error.
func unlimitedAllowance() *allowance { return &allowance{best: VolumeSpace{FreeBytes: freeBytesMax}} }

// admit takes the space for a write, or returns an error that matches syscall.ENOSPC.
func (a *admission) admit(p WritePriority, bytes int) error {
	now := a.current.Load()
	if now.isFull && p == AddsData {
		return &fullError{&now.best}
	}
	if now.takenBytes.Add(int64(bytes)) <= now.best.spareBytesFor(p) || p == Essential {
		return nil
	}

	now.takenBytes.Add(-int64(bytes))
	now.hasRefused.Store(true)
	return &fullError{&now.best}
}

// fullError is the error of a write that may not use the headroom of a volume.
type fullError struct{ volume *VolumeSpace }

func (e *fullError) Error() string {
	return fmt.Sprintf("the disk of %s is full: its last %s are kept for flushes, compaction and deletes; "+
		"ctl doctor lists the ways to free space", e.volume.Dirs[0], bytesize.Format(e.volume.Headroom.Bytes()))
}

func (e *fullError) Unwrap() error { return syscall.ENOSPC }

func (a *admission) isFull() bool { return a.current.Load().isFull }

// IsShortOfSpace reports whether the priority of a write may matter now or very soon. It does no I/O.
func (s *Store) IsShortOfSpace() bool {
	now := s.admission.current.Load()
	return now.isFull || now.best.SpareBytes()-now.takenBytes.Load() < now.best.Headroom.Bytes()
}

// HeadroomOn returns the recent headroom of a vfs.Usage.Volume, or 0 if it has no data directory. It does no I/O.
func (s *Store) HeadroomOn(volume uint64) int64 {
	for _, v := range s.admission.current.Load().volumes {
		if v.ID == volume {
			return v.Headroom.Bytes()
		}
	}
	return 0
}

// update measures the volumes, and reports whether all memtables should be flushed. Only Open and the flusher call it.
func (a *admission) update() (mustFlush bool) {
	s := a.store
	needs := s.spaceNeeds()
	volumes, err := s.measureSpace(needs)
	if err == nil && a.resizeReserve(&volumes[0], needs.flushBytes) {
		volumes, err = s.measureSpace(needs)
	}
	if err != nil {
		a.publish(unlimitedAllowance())
		return false
	}

	next := a.nextAllowance(volumes)
	a.publish(next)

	// Rows take more space in a memtable than in an SSTable. Flushing early keeps that error below the hysteresis, so
	// that writes are neither refused too soon, nor resumed by the next flush.
	isLarge := needs.activeBytes > max(next.best.SpareBytes(), next.best.resumeBytes())/2
	isOld := next.isFull && needs.activeBytes > 0 && time.Since(a.flushedAt) >= fullFlushInterval
	if !isLarge && !isOld {
		return false
	}
	a.flushedAt = time.Now()
	return true
}

func (a *admission) nextAllowance(volumes []VolumeSpace) *allowance {
	trimmed := slices.Clone(volumes)
	for i := range trimmed {
		if trimmed[i].hasLog {
			trimmed[i].FreeBytes += a.store.log.RetainedBytes()
		}
	}
	next := &allowance{volumes: volumes, best: *roomiest(trimmed)}

	var spareBytesMin int64
	if last := a.current.Load(); last.isFull || last.hasRefused.Load() {
		spareBytesMin = next.best.resumeBytes()
	}
	next.isFull = next.best.SpareBytes() < spareBytesMin
	return next
}

func (v *VolumeSpace) resumeBytes() int64 {
	return max(v.Headroom.DeleteBytes/resumeDivisor, resumeBytesMin)
}

func (a *admission) publish(next *allowance) {
	s := a.store
	if last := a.current.Swap(next); last.isFull == next.isFull {
		return
	}

	if next.isFull {
		s.opts.Log.Error("the disk is full, refusing writes that add data; see ctl doctor", "directory",
			next.best.Dirs[0], "free_bytes", next.best.FreeBytes, "headroom_bytes", next.best.Headroom.Bytes())
	} else {
		s.opts.Log.Info("disk space is available, accepting writes again")
	}
	s.opts.Listener.HealthChanged()
	s.Compactor.wake()
}

// resizeReserve makes the disk reserve hold the space for flushing the memtables, so that no other program can take it.
// It releases that space once the volume runs short, and reports whether it has changed the size.
func (a *admission) resizeReserve(v *VolumeSpace, flushBytes int64) bool {
	reserve := a.store.opts.Reserve
	if reserve == nil {
		return false
	}

	// The margins keep the size from changing with every measurement.
	held := reserve.ExtraBytes()
	wanted := flushBytes*3/2 + reserve.BaseBytes()/4
	switch {
	case held > max(v.SpareBytes(), 0):
		return reserve.SetExtra(0)
	case held > 4*wanted, held < flushBytes && v.SpareBytes() > 3*wanted:
		return reserve.SetExtra(wanted)
	}
	return false
}
