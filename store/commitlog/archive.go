package commitlog

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync/atomic"

	"helenus/internal/lock"
	"helenus/internal/vfs"
)

// archive is the state that the log keeps for a reader who copies it elsewhere; see Log.Read. While archiving is on,
// the log does three things.
//
// It dates its records: a time mark precedes the first record of each second.
//
// It retains the segments that replay no longer needs until they have been archived. They are outside the log in every
// other respect, and are dropped if they exceed a limit or the disk runs short.
//
// It records gaps, which are the places where the log does not tell the whole story of the node. The next time mark
// then has a flag. A crash must not lose a gap whose mark has not been written yet, and the cause of the gap may be
// that nothing can be written. The log therefore keeps an empty file, the continuity file, while no gap is pending. A
// log that starts without that file begins with a gap.
type archive struct {
	on atomic.Bool // written under Log.mu

	// The following fields are guarded by Log.mu.
	bytesMax  int64
	markBytes int        // bytes to reserve with each record for a time mark; 0 while archiving is off
	last      reading    // of the last time mark
	markDue   bool       // the next record needs a time mark even in the same second
	gap       bool       // the next time mark must have the gap flag
	gapAt     Position   // the last time mark with that flag
	upTo      Position   // see Log.Archived
	retained  []*segment // oldest first; all are older than Log.clean and Log.live

	fileMutex lock.Mutex // held while the continuity file changes; taken before Log.mu
	mayExist  bool       // the continuity file may exist
	exists    bool       // the continuity file is known to exist
}

const continuityName = "commitlog-continuous"

// reading is a result of Options.Second.
type reading struct {
	second int64
	jumps  uint32
}

func (l *Log) readClock() (r reading) {
	r.second, r.jumps = l.opts.Second()
	return r
}

// SetArchiveBytes changes Options.ArchiveBytes. It fails if it cannot make the gap durable that begins when archiving
// is switched off.
func (l *Log) SetArchiveBytes(limit int64) error {
	l.mu.Lock()
	if l.closing {
		l.mu.Unlock()
		return ErrClosed
	}
	l.setArchiveBytesLocked(limit)
	l.mu.Unlock()
	l.releaseRetained(0)
	return l.syncContinuity()
}

func (l *Log) setArchiveBytesLocked(limit int64) {
	a := &l.archive
	a.on.Store(limit > 0)
	a.bytesMax, a.markBytes = limit, frameSize+timeSize
	if limit <= 0 {
		a.bytesMax = 0
		a.markBytes = 0
		a.upTo = Position{}
		a.gap = true
	}
}

// Archived releases the retained segments that a Read after upTo does not need.
func (l *Log) Archived(upTo Position) {
	l.mu.Lock()
	if upTo.Compare(l.appended) <= 0 { // a later position belongs to a log that was lost
		l.archive.upTo = upTo
	}
	l.mu.Unlock()
	l.releaseRetained(0)
}

// LastSecond returns the second of the last time mark, which may be from before a restart, or 0 if there is none.
func (l *Log) LastSecond() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.archive.last.second
}

// AppendNote appends a record that only Read delivers, and waits until it is durable. If it fails, the archive has a
// gap in its place. While archiving is off it appends nothing.
func (l *Log) AppendNote(note []byte) (pos Position, err error) {
	if err = l.checkSize(len(note), 1+len(note), 1); err == nil {
		pos, _, err = l.appendForArchive(append([]byte{kindNote}, note...))
	}
	if err != nil {
		return Position{}, errors.Join(err, l.breakArchive())
	}
	return pos, nil
}

// Seal appends a time mark and waits until it is durable. No later record has an earlier second, unless a gap precedes
// it. While archiving is off, Seal only syncs the log, and returns its end and the current second.
func (l *Log) Seal() (Position, int64, error) { return l.appendForArchive(nil) }

// appendForArchive durably appends a time mark and, unless it is nil, a record with the given body. It returns the end
// of the log.
func (l *Log) appendForArchive(body []byte) (Position, int64, error) {
	l.mu.Lock()
	g, err := l.reserveLocked(frameSize+len(body), nil)
	if err != nil {
		l.mu.Unlock()
		return Position{}, 0, err
	}
	now := l.readClock()
	if l.archive.on.Load() {
		l.putTimeLocked(g, now)
		if body != nil {
			l.putBodyLocked(g, body)
		}
	}
	pos := l.appended
	done := make(chanWaiter, 1)
	waits := l.awaitLocked(done)
	l.mu.Unlock()
	if waits {
		err = <-done
	}
	if err == nil {
		err = l.syncContinuity()
	}
	return pos, now.second, err
}

// dateLocked appends a time mark to g if the next record needs one. seen is a reading that the writer took before it
// locked l.mu, which keeps the clock out of the critical section. If seen differs from the last mark it may merely be
// stale, so the clock is read again.
func (l *Log) dateLocked(g *group, seen reading) {
	a := &l.archive
	if due := a.markDue || a.gap; due || seen != a.last {
		if now := l.readClock(); due || now != a.last {
			l.putTimeLocked(g, now)
		}
	}
}

func (l *Log) putTimeLocked(g *group, now reading) {
	a := &l.archive
	gap := a.gap || now.jumps != a.last.jumps || now.second < a.last.second
	var body [timeSize]byte
	pos := l.putBodyLocked(g, appendTime(body[:0], now.second, gap))
	if gap {
		a.gapAt = pos
	}
	a.last = now
	a.markDue = false
	a.gap = false
}

// breakArchive durably records a gap at the end of the log. Call it before the node's data changes in a way that
// neither a record nor a note describes.
func (l *Log) breakArchive() error {
	l.mu.Lock()
	l.archive.gap = true
	l.mu.Unlock()
	return l.syncContinuity()
}

// SyncArchive must be called before a flush. In Periodic mode a crash could otherwise leave rows in an SSTable whose
// records it took from the log, and the archive would lack them without showing a gap.
func (l *Log) SyncArchive() error {
	if l.opts.Mode != Periodic || !l.archive.on.Load() {
		return nil
	}
	if l.SyncAndWait() != nil {
		return l.breakArchive()
	}
	return l.syncContinuity() // an earlier stall may have lost records
}

// syncContinuity creates or removes the continuity file. It fails only if the file should be gone and may still exist.
func (l *Log) syncContinuity() error {
	a := &l.archive
	a.fileMutex.Lock()
	defer a.fileMutex.Unlock()
	l.mu.Lock()
	continuous := !a.gap && a.gapAt.Compare(l.synced) <= 0
	l.mu.Unlock()
	name := vfs.Join(l.dir, continuityName)
	switch {
	case continuous && !a.exists:
		// The next call retries after a failure. Until then a restart causes a needless gap, which is safe.
		a.mayExist, a.exists = true, vfs.WriteFile(l.fs, name, nil) == nil
	case !continuous && a.mayExist:
		a.exists = false
		err := l.fs.Remove(name)
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			err = l.fs.SyncDir(l.dir)
		}
		if err != nil {
			return fmt.Errorf("commitlog: record a gap in the archive: %w", err)
		}
		a.mayExist = false
	}
	return nil
}

// retainFound takes the segments that an earlier process may have retained from the free files. old lists the segments
// before the live ones. Only an unbroken sequence is of use, because a segment's end is in the header of the next.
func (l *Log) retainFound(old []foundSegment) {
	if len(l.found.live) == 0 || !l.archive.on.Load() {
		return
	}
	slices.SortFunc(old, func(a, b foundSegment) int {
		return Position{Segment: b.id}.Compare(Position{Segment: a.id})
	})
	next := l.found.live[0]
	for _, seg := range old {
		if seg.id != next.id-1 || !seg.canEndAt(next.previousEnd) {
			break
		}
		l.archive.retained = append(l.archive.retained,
			&segment{segmentHeader: seg.segmentHeader, durable: next.previousEnd, slot: seg.slot})
		l.found.free = slices.DeleteFunc(l.found.free, func(s *slot) bool { return s == seg.slot })
		next = seg
	}
	slices.Reverse(l.archive.retained)
}

// RetainedBytes returns the size of the segments that are kept only because they have not been archived.
func (l *Log) RetainedBytes() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.archive.retainedBytes()
}

// RetentionLeft returns by how many bytes the retained segments may grow before the retention limit forces out the
// segment that contains the given position. It is 0 if that segment is gone.
func (l *Log) RetentionLeft(after Position) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if all := slices.Concat(l.archive.retained, l.clean, l.live); len(all) == 0 || all[0].id > after.Segment {
		return 0
	}
	left := l.archive.bytesMax
	for _, seg := range l.archive.retained {
		if seg.id >= after.Segment {
			left -= seg.slot.size
		}
	}
	return max(left, 0)
}

// EndsAt reports whether the last record is at pos, and no gap is pending.
func (l *Log) EndsAt(pos Position) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.appended == pos && !l.archive.gap && l.readClock().jumps == l.archive.last.jumps
}

func (a *archive) retainedBytes() (n int64) {
	for _, seg := range a.retained {
		n += seg.slot.size
	}
	return n
}

// TrimArchive deletes the oldest retained segments until the log's volume has freeBytes of free space, in addition to
// what the log needs for its next segments. It reports whether the space was short.
func (l *Log) TrimArchive(freeBytes int64) bool {
	l.mu.Lock()
	retains := len(l.archive.retained) > 0
	freeBytes += int64(max(0, spareSegments-len(l.files))) * int64(l.opts.SegmentSize)
	l.mu.Unlock()
	if !retains {
		return false
	}

	u, err := l.fs.DiskUsage(l.dir)
	if err != nil || u.Free >= uint64(freeBytes) {
		return false
	}
	l.releaseRetained(freeBytes - int64(u.Free))
	return true
}

// spareSegments is the number of segments for which TrimArchive leaves space: one that the syncer creates, the
// preparedMin segments that the preparer creates, and one to cover the catalog and other small files.
const spareSegments = 1 + preparedMin + 1

// releaseRetained deletes at least deleteBytes of the oldest retained segments, and recycles the segments that have
// been archived or exceed the limit.
func (l *Log) releaseRetained(deleteBytes int64) {
	var surplus []*slot
	l.mu.Lock()
	a := &l.archive
	for total := a.retainedBytes(); len(a.retained) > 0 && !l.closing; a.retained = slices.Delete(a.retained, 0, 1) {
		seg := a.retained[0]
		if deleteBytes > 0 {
			surplus = append(surplus, seg.slot)
		} else if total > a.bytesMax || seg.id < a.upTo.Segment {
			surplus = append(surplus, l.addToPoolLocked(seg.slot)...)
		} else {
			break
		}
		total, deleteBytes = total-seg.slot.size, deleteBytes-seg.slot.size
	}
	l.mu.Unlock()
	for _, s := range surplus {
		_ = l.fs.Remove(l.slotPath(s.number)) // if this fails, the next Open finds the file again
	}
}
