package commitlog

import (
	"fmt"
	"slices"
)

// Discard records that the table's records at or before upTo no longer need to be replayed, because they were flushed
// or the table was truncated or dropped. It does so by appending a marker record, which normally becomes durable with
// the next sync. If w is not nil, Discard starts a sync at once, and w is notified when the marker is durable. Like
// Append, Discard may block while all buffers are in use.
//
// Segments that no table needs any more are recycled, oldest first, when the next segment starts.
func (l *Log) Discard(table TableID, upTo Position, w Waiter) error {
	body := appendMarker(make([]byte, 0, markerSize), table, upTo)
	l.mu.Lock()
	if err := l.discardLocked(table, upTo, body); err != nil {
		l.mu.Unlock()
		return err
	}
	inline := w != nil && !l.awaitLocked(w)
	l.mu.Unlock()
	if inline {
		w.Synced(nil)
	}
	return nil
}

// DiscardSync is like Discard, but waits until the marker is durable.
func (l *Log) DiscardSync(table TableID, upTo Position) error {
	done := make(chanWaiter, 1)
	if err := l.Discard(table, upTo, done); err != nil {
		return err
	}
	return <-done
}

type chanWaiter chan error

func (c chanWaiter) Synced(err error) { c <- err }

func (l *Log) discardLocked(table TableID, upTo Position, body []byte) error {
	if err := l.usableLocked(); err != nil {
		return err
	}
	if upTo.Compare(l.appended) > 0 {
		return fmt.Errorf("commitlog: cannot discard table %x up to %s: the log ends at %s", table, upTo, l.appended)
	}
	if !l.holdsLocked(table, upTo) {
		return nil
	}
	g, err := l.reserveLocked(frameSize+len(body), nil)
	if err != nil {
		return err
	}
	l.putBodyLocked(g, body)
	g.markers = append(g.markers, marker{table, upTo})
	l.marked = cover(l.marked, table, upTo)
	for _, seg := range l.live {
		if last, ok := seg.dirty[table]; ok && (Position{seg.id, last}).Compare(upTo) <= 0 {
			seg.discard(table)
		}
	}
	l.retireLocked(len(l.live) - 1) // keep the last segment, which still takes appends
	return nil
}

// holdsLocked reports whether the log may hold unflushed records of the table in the segment of the given position, or
// in an earlier segment. If not, a discard marker for that position would be redundant.
func (l *Log) holdsLocked(table TableID, upTo Position) bool {
	for _, seg := range l.live {
		if seg.id > upTo.Segment {
			return false
		}
		if _, ok := seg.dirty[table]; ok {
			return true
		}
	}
	return false
}

// NeededAfter returns a position up to which all records of the table have been discarded.
func (l *Log) NeededAfter(table TableID) Position {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, seg := range l.live {
		if _, ok := seg.dirty[table]; ok {
			return Position{Segment: seg.id}
		}
	}
	return l.appended
}

// TotalSize returns the total size in bytes of the live segments.
func (l *Log) TotalSize() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	total := int64(0)
	for _, seg := range l.live {
		if seg.slot != nil {
			total += seg.slot.size
		} else {
			total += int64(l.opts.SegmentSize)
		}
	}
	return total
}

// DiskBytes returns the size of all segment files, including those that are retained or wait for recycling.
func (l *Log) DiskBytes() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()

	total := l.archive.retainedBytes()
	for _, seg := range slices.Concat(l.clean, l.live) {
		if seg.slot != nil {
			total += seg.slot.size
		}
	}
	for _, file := range l.files {
		total += file.size
	}
	return total
}

// GrowthBytes returns by how much the log's files grow until its live segments hold liveBytes, not counting the
// segments that are retained for the archive.
func (l *Log) GrowthBytes(liveBytes int64) int64 { return max(0, -l.surplusBytes(liveBytes)) }

func (l *Log) surplusBytes(liveBytes int64) int64 {
	return l.DiskBytes() - l.RetainedBytes() - l.BytesFor(liveBytes)
}

// BytesFor returns the size of the log's files when its live segments hold liveBytes.
func (l *Log) BytesFor(liveBytes int64) int64 {
	return liveBytes + (1+preparedMin)*int64(l.opts.SegmentSize)
}

// Shrink deletes the free files that the log does not need for liveBytes of records. If flushed segments are still
// waiting to be recycled, it starts the next segment, so that a later call can delete their files. Like Append, it may
// block while all buffers are in use.
func (l *Log) Shrink(liveBytes int64) {
	surplus := int(l.surplusBytes(liveBytes) / int64(l.opts.SegmentSize))
	if surplus <= 0 {
		return
	}

	l.mu.Lock()
	// The first files stay, because takeSlot may be opening one.
	kept := max(len(l.files)-surplus, min(len(l.files), preparedMin))
	deleted := slices.Clone(l.files[kept:])
	l.files = l.files[:kept]
	if len(deleted) < surplus && len(l.clean) > 0 {
		l.startSegmentLocked()
	}
	l.mu.Unlock()

	for _, s := range deleted {
		_ = l.fs.Remove(l.slotPath(s.number)) // if this fails, the next Open finds the file again
	}
}

// startSegmentLocked makes the syncer open a new segment, unless the log accepts no appends.
func (l *Log) startSegmentLocked() {
	if l.usableLocked() != nil {
		return // appends report the error
	}

	// A segment that is empty or has no file yet is new enough.
	if last := l.live[len(l.live)-1]; last.groups > 0 && last.slot != nil {
		l.sealLocked()
		l.rollLocked()
	}

	// A segment is opened for its first record. This marker belongs to no table.
	body := appendMarker(make([]byte, 0, markerSize), TableID{}, Position{})
	g, err := l.reserveLocked(frameSize+len(body), nil)
	if err != nil {
		return
	}
	l.putBodyLocked(g, body)
	l.awaitLocked(make(chanWaiter, 1))
}

// OldestDirty returns, in no particular order, the tables that must be flushed to free the oldest segment, and the
// position of their last record in it.
func (l *Log) OldestDirty() (tables []TableID, last Position) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, seg := range l.live {
		if len(seg.dirty) == 0 {
			continue
		}
		last.Segment = seg.id
		for t, off := range seg.dirty {
			tables = append(tables, t)
			last.Offset = max(last.Offset, off)
		}
		return tables, last
	}
	return nil, Position{}
}
