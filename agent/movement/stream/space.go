package stream

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"helenus/internal/diskbudget"
	"helenus/store"
)

// A copy starts only when all of it fits on the disk. If the disk fills up meanwhile, the current unit is aborted,
// which frees its space, and restarts when the rest of the copy fits: client writes take priority. A copy that
// waits keeps no session open. That would pin the source's SSTables, and hide that they have shrunk.
//
// Like the check before a movement, a copy counts garbage as free. It must not wait until all of that is gone: under
// overwrites some always remains, and the writes to the new ranges take more space the longer it waits. So a copy that
// fits only in that sense goes on in smaller units, between which the node reclaims.

const (
	spaceCheckInterval = 10 * time.Second // between checks of a full disk
	spaceCheckBytes    = 64 << 20         // bytes received between checks of the free space
)

func isFull(err error) bool {
	var noSpace *store.NoSpaceError
	return errors.As(err, &noSpace) || errors.Is(err, syscall.ENOSPC)
}

func (f *fetch) checkSpace(bytes int64) error {
	return f.stream.opts.Store.CheckSpaceWith(f.priority, bytes-f.creditBytes)
}

// errSmallerUnit means that the unit does not fit on the disk, and that the copy should ask for a smaller one.
var errSmallerUnit = errors.New("the unit is too large for the free space")

// admit reserves the space for a unit and for the rest of the copy, in addition to what other copies will still write.
func (f *fetch) admit(ctx context.Context, unitBytes, restBytes int64) error {
	if err := f.stream.admitting.LockContext(ctx); err != nil {
		return err
	}
	defer f.stream.admitting.Unlock()

	others, bytes := f.stream.expected.Load(), unitBytes+restBytes
	err := f.checkSpace(others + bytes)
	if isFull(err) && f.fitsAfterReclaiming(others+bytes) {
		bytes = unitBytes
		err = f.checkUnit(others, unitBytes)
	}
	if err != nil {
		return err
	}

	f.expect(bytes)
	f.setWaiting(nil)
	return nil
}

// fitsAfterReclaiming reports whether some bytes would fit once the garbage and the duplicates of the copy are gone.
func (f *fetch) fitsAfterReclaiming(bytes int64) bool {
	if !f.mayReclaimMeanwhile {
		return false
	}
	s := f.stream.opts.Store
	return f.checkSpace(max(0, bytes-s.ReclaimableBytes()-s.DuplicateBytes(f.table, f.left))) == nil
}

// checkUnit is for a copy of which only a part fits now. It halves the units until one fits, down to about a shard.
func (f *fetch) checkUnit(othersBytes, unitBytes int64) error {
	// A unit leaves some space, or clients' writes would be refused until reclaiming has caught up. That is less than the
	// margin of the check before the movement, because a copy that has passed it must not wait for ever.
	leftBytes := max(unitBytes, diskbudget.MarginBytes(f.total.Load())/2)
	err := f.checkSpace(othersBytes + unitBytes + leftBytes)
	half := min(f.unitBytes, unitBytes) / 2
	if isFull(err) && store.UnitStretch*half >= f.stream.opts.Store.ShardBytes() {
		f.unitBytes = half
		return errSmallerUnit
	}
	return err
}

// expect records how many more bytes this copy will write, so that other copies leave that much disk space free. Only
// the copy's own goroutine may call it.
func (f *fetch) expect(bytes int64) {
	f.stream.expected.Add(bytes - f.expected)
	f.expected = bytes
}

// received accounts for bytes written, and periodically checks the free space.
func (f *fetch) received(bytes int64) error {
	all := f.bytes.Add(bytes)
	f.stream.receivedBytes.Add(bytes)
	f.expect(max(0, f.expected-bytes))
	if f.progress != nil {
		f.progress(bytes)
	}
	if all/spaceCheckBytes == (all-bytes)/spaceCheckBytes {
		return nil
	}
	return f.checkSpace(0)
}

// noteStaged accounts for the disk space of the current unit's files.
func (f *fetch) noteStaged(bytes int64) {
	f.stagedBytes += bytes
	if f.stored != nil {
		f.stored(bytes)
	}
}

// setWaiting records whether the copy is waiting for disk space, and logs each change.
func (f *fetch) setWaiting(err error) {
	waits := isFull(err)
	var why *error
	if waits {
		why = &err
	}
	if last := f.waits.Swap(why); waits == (last != nil) {
		return
	}

	if waits {
		f.stream.opts.Log.Warn("incoming stream is waiting for disk space", "table", f.name, "error", err)
	} else {
		f.stream.opts.Log.Info("incoming stream no longer waits for disk space", "table", f.name)
	}
	if f.stream.opts.Waits != nil {
		f.stream.opts.Waits()
	}
}

// Waiting returns why an incoming stream is stalled, or nil.
func (s *Stream) Waiting() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for f := range s.fetches {
		if why := f.waits.Load(); why != nil {
			return fmt.Errorf("data of %s is waiting for disk space: %w", f.name, *why)
		}
	}
	return nil
}
