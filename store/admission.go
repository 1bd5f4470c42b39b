package store

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"helenus/internal/bytesize"
	"helenus/internal/diskbudget"
)

// WritePriority says how much of a volume's headroom a write may use.
type WritePriority = diskbudget.Priority

// The priorities.
const (
	AddsData   = diskbudget.AddsData
	ServesRead = diskbudget.ServesRead
	Deletes    = diskbudget.Deletes
	Replaces   = diskbudget.Replaces
	Essential  = diskbudget.Essential
)

const (
	// measureInterval is the longest time between two measurements. It differs from the store's other periods, to fix the
	// order of goroutines in simulations.
	measureInterval = 997 * time.Millisecond
	// A write is charged for the commit log and for its flush. That ignores its index entries and the growth of the
	// headroom, so the volumes are measured again once writes have taken 1/remeasureDivisor of the spare space.
	bytesPerWrittenByte = 2
	remeasureDivisor    = 4
)

// admission refuses the writes that do not fit into the space budget. It has its own goroutine, because writes
// could overrun the headroom during one long flush.
type admission struct {
	store         *Store
	current       atomic.Pointer[allowance] // never nil
	woken         chan struct{}
	hasRefused    atomic.Bool            // since the last measurement, although the disk was not full then
	promisedBytes atomic.Int64           // see Store.PromiseToReplacement
	demand        atomic.Pointer[demand] // nil until work has waited for space

	flushedAt time.Time // when update last asked for a flush
}

// allowance is what writes may add until the next measurement.
type allowance struct {
	volumes []VolumeSpace // empty if they could not be measured
	// best is the volume with most spare space. The commit log that is retained for backups counts as free in it,
	// because Archive.trim drops that when a flush needs the space.
	best  VolumeSpace
	level diskbudget.Level // of best, at the measurement
	// promisedBytes is the share of best in the space that a replacement needs for the rest of its copy.
	promisedBytes int64

	takenBytes atomic.Int64 // by the writes since the measurement
}

func (a *allowance) isFull() bool { return a.level == diskbudget.Full }

// currentLevel allows for the writes since the measurement. Only a measurement makes a volume full.
func (a *allowance) currentLevel() diskbudget.Level {
	if a.level == diskbudget.Roomy && a.best.After(a.takenBytes.Load()).IsTight() {
		return diskbudget.Tight
	}
	return a.level
}

// unlimitedAllowance is for volumes that cannot be measured. Flushes and compactions report that error.
func unlimitedAllowance() *allowance { return &allowance{best: VolumeSpace{FreeBytes: freeBytesMax}} }

// admit takes the space for a write, or returns an error that matches syscall.ENOSPC.
func (a *admission) admit(p WritePriority, bytes int) error {
	now := a.current.Load()
	if now.isFull() && p == AddsData {
		return &fullError{&now.best}
	}

	charge, spare := bytesPerWrittenByte*int64(bytes), now.best.SpareBytesFor(p)
	if p == AddsData && now.promisedBytes > 0 && now.takenBytes.Load()+charge > spare-now.promisedBytes {
		return errPromised
	}

	taken := now.takenBytes.Add(charge)
	if taken <= spare || p == Essential {
		if taken > spare/remeasureDivisor {
			a.wake()
		}
		return nil
	}

	now.takenBytes.Add(-charge)
	a.hasRefused.Store(true)
	return &fullError{&now.best}
}

var errPromised = fmt.Errorf("the rest of the disk is kept for the data of the node that this one replaces: %w",
	syscall.ENOSPC)

// PromiseToReplacement keeps the writes that add data from taking the space for the rest of a replacement's copy. Call
// it with 0 when the copy ends.
//
// A replacement gets all writes to its ranges, also those that the other replicas refuse because they are full. While
// clients retry, those would take the little space that the copy leaves on an equal disk, and it would never end.
// Clients lose nothing, because a quorum has to do without the dead node until then anyway.
func (s *Store) PromiseToReplacement(bytes int64) {
	bytes = max(bytes, 0)
	if before := s.admission.promisedBytes.Swap(bytes); (before == 0) != (bytes == 0) {
		s.admission.wake()
	}
}

// fullError is the error of a write that may not use the headroom of a volume.
type fullError struct{ volume *VolumeSpace }

func (e *fullError) Error() string {
	// The text has no semicolon, which separates a node's problems in gossip. ctl doctor would report a second one.
	return fmt.Sprintf("the disk of %s is full: its last %s are kept for flushes, compaction and deletes "+
		"(ctl doctor lists the ways to free space)", e.volume.Dirs[0], bytesize.Format(e.volume.Headroom.Bytes()))
}

func (e *fullError) Unwrap() error { return syscall.ENOSPC }

// IsShortOfSpace reports whether the priority of a write may matter now or very soon. It does no I/O.
func (s *Store) IsShortOfSpace() bool { return s.diskState().Level != diskbudget.Roomy }

// isOnLogVolume reports whether a table's directory is known to be on the volume of the commit log. It does no I/O.
func (s *Store) isOnLogVolume(tableDir string) bool {
	now := s.admission.current.Load()
	if now == nil {
		return false
	}

	dataDir := dataDirOf(tableDir)
	return slices.ContainsFunc(now.volumes, func(v VolumeSpace) bool { return v.hasLog && v.has(dataDir) })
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

// wake makes run measure the volumes. It does not block.
func (a *admission) wake() {
	select {
	case a.woken <- struct{}{}:
	default:
	}
}

func (a *admission) run(ctx context.Context) {
	tick := time.NewTicker(measureInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.woken:
		case <-tick.C:
		}
		a.update()
	}
}

// update measures the volumes, and releases what the node holds without need if they are short of space.
func (a *admission) update() {
	s := a.store
	needs := s.spaceNeeds()
	volumes, err := a.measureAndResizeReserve(needs)
	if err != nil {
		a.publish(unlimitedAllowance())
		return
	}

	hasRefused := a.hasRefused.Swap(false)
	next := a.nextAllowance(volumes, hasRefused)
	if hasRefused && !next.isFull() && !a.current.Load().isFull() {
		s.opts.Log.Warn("some writes were refused because the disk is full or nearly so; see ctl doctor", "directory",
			next.best.Dirs[0], "free_bytes", next.best.FreeBytes, "headroom_bytes", next.best.Headroom.Bytes())
	}
	a.publish(next)

	if next.best.NeedsFlush(next.level, needs.activeBytes, time.Since(a.flushedAt)) {
		a.flushedAt = time.Now()
		s.flusher.requestSpace()
	}

	// The log exceeds its limit while writes outrun flushes. It frees files only as it starts a segment, which a full
	// node would never do.
	if slices.ContainsFunc(volumes, func(v VolumeSpace) bool { return v.hasLog && v.ShrinksLog() }) {
		s.log.Shrink(min(s.opts.LogBytesMax, s.LoadBytes()+needs.flushBytes))
	}
}

// measureAndResizeReserve returns the budgets of the volumes as they are once the disk reserve has its new size.
func (a *admission) measureAndResizeReserve(needs spaceNeeds) ([]VolumeSpace, error) {
	volumes, err := a.store.measureSpace(needs)
	if err != nil {
		return nil, err
	}
	if !a.resizeReserve(&volumes[0], needs.flushBytes) {
		return volumes, nil
	}
	return a.store.measureSpace(needs)
}

func (a *admission) nextAllowance(volumes []VolumeSpace, hasRefused bool) *allowance {
	trimmed := slices.Clone(volumes)
	for i := range trimmed {
		if trimmed[i].hasLog {
			trimmed[i].FreeBytes += a.store.log.RetainedBytes()
		}
	}

	best := roomiest(trimmed)
	mustRecover := hasRefused || a.current.Load().isFull()
	return &allowance{volumes: volumes, best: *best, level: best.Level(mustRecover),
		promisedBytes: a.promisedShare(best, len(volumes))}
}

// promisedShare returns what one of some volumes must keep for the rest of a replacement's copy. That includes the
// growth of the headroom, which is next to nothing on a node that is still empty.
func (a *admission) promisedShare(v *VolumeSpace, volumes int) int64 {
	bytes := a.promisedBytes.Load()
	if bytes == 0 {
		return 0
	}

	growth := max(0, a.store.HeadroomFor(a.store.LoadBytes()+bytes).Bytes()-v.Headroom.Bytes())
	return bytes/int64(volumes) + growth
}

func (a *admission) publish(next *allowance) {
	if last := a.current.Swap(next); last.isFull() != next.isFull() {
		a.store.announceDiskState(diskbudget.State{Level: last.level}, diskbudget.State{Level: next.level})
	}
}

// resizeReserve makes the disk reserve hold the space for flushing the memtables, so that no other program can take it.
// It releases that space once the volume runs short, and reports whether it has changed the size.
func (a *admission) resizeReserve(v *VolumeSpace, flushBytes int64) bool {
	reserve := a.store.opts.Reserve
	if reserve == nil {
		return false
	}

	held := reserve.ExtraBytes()
	wanted := v.ReserveBytes(reserve.BaseBytes(), held, flushBytes)
	return wanted != held && reserve.SetExtra(wanted)
}
