package commitlog

import (
	"errors"
	"fmt"
	"time"

	"helenus/internal/vfs"
)

// stallPause is the delay between attempts to start a segment.
const stallPause = time.Second

// StalledError is returned for appends while a new segment cannot be created, usually because the disk is full. The
// condition clears by itself when space is available.
type StalledError struct{ Err error }

func (e *StalledError) Error() string {
	return fmt.Sprintf("commitlog: cannot create a new segment, retrying every second: %v", e.Err)
}

func (e *StalledError) Unwrap() error { return e.Err }

func isStalled(err error) bool {
	var stalledErr *StalledError
	return errors.As(err, &stalledErr)
}

func stalledBy(err error) error {
	if vfs.ResourceExhausted(err) {
		return &StalledError{err}
	}
	return err
}

// stallLocked is called when the group g could not be written because no new segment can be created. It fails all
// records that are not yet durable, and rejects appends until a segment has been started.
//
// The failed records are removed from their groups: their writers have received an error, so they must never be
// replayed. The markers are kept and written later, because Discard has already updated the in-memory state for them.
func (l *Log) stallLocked(g *group, err error) {
	l.sealLocked()
	l.queue = append([]*group{g}, l.queue...)
	for _, g := range l.queue {
		l.completeLocked(g, err)
		g.keepMarkers(l.opts.BlockSize)
	}
	// Time marks were removed too. In Periodic mode the writers were told of success, so the archive has a gap.
	a := &l.archive
	a.markDue, a.gap = true, a.gap || a.gapAt.Compare(l.synced) > 0 || l.opts.Mode == Periodic
	l.stats.Stalls++
	l.stallErr, l.retryAt = err, time.Now().Add(stallPause)
	l.space.Broadcast()
}
