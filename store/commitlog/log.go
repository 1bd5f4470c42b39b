package commitlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"sync"
	"time"

	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/internal/vfs"
)

// Log is an open commit log. It is safe for concurrent use, except for Replay and Close.
type Log struct {
	fs   vfs.FS
	dir  string
	opts Options

	mu checked.Mutex
	// The following fields are guarded by mu.
	replayed bool
	closing  bool       // no more appends are accepted
	drained  bool       // the closing record is queued, so the syncer may exit
	err      error      // permanent: a write or sync error, or ErrClosed
	live     []*segment // oldest first; the last takes appends
	// clean holds the segments that no table needs. Their files cannot be recycled right away: first the header of a
	// newer segment, which declares that they are no longer part of the log, must be durable.
	clean    []*segment
	marked   map[TableID]Position // per table, its latest discard marker, while that refers to a live segment
	files    []*slot              // files available for recycling
	nextSlot int
	filling  *group   // nil when nothing is buffered
	queue    []*group // sealed, oldest first
	inflight *group
	idle     []*group
	made     int        // groups allocated, at most groupsMax
	space    *sync.Cond // signaled when a group is released or the log fails
	blocked  int        // appenders waiting for space
	appended Position
	synced   Position
	done     []completion
	spare    [][]Waiter
	stats    Stats
	scratch  [frameSize + dataOverhead]byte
	frame    [frameSize + markerSize]byte
	stallErr error // set while a new segment cannot be created; appends fail
	retryAt  time.Time

	wake      chan struct{} // capacity 1; wakes the syncer
	complete  chan struct{} // capacity 1; wakes the completer
	stopped   chan struct{} // closed when the syncer has returned
	completed chan struct{} // closed when the completer has returned
	prepare   chan struct{} // capacity 1; wakes the preparer
	prepared  chan struct{} // closed when the preparer has returned

	// The following fields are used only by the syncer goroutine.
	active      *slot     // the file of the segment being written
	begun       *segment  // the segment being written, once it is fully initialized
	lastSync    time.Time // when the last write of a group began
	catalogFile vfs.File
	covered     map[TableID]Position // per table, the position of its latest durable marker

	archive archive
	witness witness

	found   openScan // passed from Open to Replay
	catalog catalog
}

// Stats is a snapshot of counters.
type Stats struct {
	Appends       uint64 // records, markers included
	Bytes         uint64 // size of those records, including framing
	BytesWritten  uint64 // bytes written to disk, in whole blocks
	Syncs         uint64
	SyncTime      time.Duration // spent in writing and syncing
	Blocked       uint64        // appends that had to wait for a buffer or a late sync
	Stalls        uint64        // how often the buffered records were dropped, because no segment could be created
	Recycled      uint64        // segment files reused rather than created
	Waiting       int           // waiters not yet handed over for completion
	BufferedBytes int           // not yet durable
	LiveSegments  int
	FreeSegments  int
}

// completion holds the waiters of one or more consecutive syncs.
type completion struct {
	ws  []Waiter
	err error
}

// Append adds a record for one or more tables and returns its position. The payload is the concatenation of parts. Only
// w is retained. If w is not nil and Append succeeds, w is completed exactly once: before Append returns in Periodic
// mode, and through Options.OnSynced otherwise. If Append fails, w is never completed.
//
// At most groupsMax groups are buffered. If the disk falls further behind, Append blocks until a sync completes or the
// log fails. In Periodic mode it also blocks while the oldest unsynced record is more than 1.5 periods old. A
// DeadlineWaiter limits both waits.
func (l *Log) Append(tables []TableID, w Waiter, parts ...[]byte) (Position, error) {
	return l.append(tables, w, l.opts.Mode != Periodic, parts)
}

// AppendDurable is like Append, but waits for the sync before completing w even in Periodic mode.
func (l *Log) AppendDurable(tables []TableID, w Waiter, parts ...[]byte) (Position, error) {
	return l.append(tables, w, true, parts)
}

func (l *Log) append(tables []TableID, w Waiter, waits bool, parts [][]byte) (Position, error) {
	size := dataOverhead + len(tables)*len(TableID{})
	payload := 0
	for _, p := range parts {
		payload += len(p)
	}
	size += payload
	if err := l.checkSize(payload, size, len(tables)); err != nil {
		return Position{}, err
	}

	var now reading
	if l.archive.on.Load() {
		now = l.readClock()
	}

	l.mu.Lock()
	g, err := l.reserveLocked(frameSize+size, w)
	if err != nil {
		l.mu.Unlock()
		return Position{}, err
	}

	kind := byte(kindData)
	if l.archive.on.Load() {
		kind = kindDatedData
		l.dateLocked(g, now)
	}
	pos := l.putDataLocked(g, kind, size, tables, parts)
	for _, t := range tables {
		g.seg.dirty[t] = pos.Offset
	}

	if !g.wanted && !g.corked {
		g.corked = l.opts.Cork.Hold(syncRequest{l})
		if !g.corked {
			l.requestSyncLocked(g)
		}
	}

	if w != nil && waits {
		g.waiters = append(g.waiters, w)
		l.stats.Waiting++
		if l.opts.Mode == Periodic && !g.urgent {
			g.urgent = true
			notify(l.wake)
		}
	}
	l.mu.Unlock()

	if w != nil && !waits {
		w.Synced(nil)
	}
	return pos, nil
}

// MaxPayload returns the largest payload that Append accepts, which is 5/8 of a segment. A client's mutation may take
// at most half a segment. The extra eighth is for data that the node adds to it, such as the keys of view rows or the
// batchlog row.
func (l *Log) MaxPayload() int { return l.opts.SegmentSize / 8 * 5 }

func (l *Log) checkSize(payload, size, tables int) error {
	if tables == 0 || tables > tablesMax {
		assert.That(false, "commitlog: record has an invalid number of tables: %d", tables)
	}
	limit := l.MaxPayload()
	capacity := (l.opts.SegmentSize/l.opts.BlockSize - 2) * (l.opts.BlockSize - blockHeaderSize)
	capacity -= frameSize + timeSize
	if payload > limit {
		return &TooLargeError{payload, limit}
	}
	if frameSize+size > capacity { // only with tiny segments and many tables
		return &TooLargeError{frameSize + size, capacity}
	}
	return nil
}

// reserveLocked returns a group with space for a framed record of size bytes, and for a time mark while
// archiving is on. It may release l.mu while it waits. w is the record's waiter, or nil.
func (l *Log) reserveLocked(size int, w Waiter) (*group, error) {
	for {
		if err := l.usableLocked(); err != nil {
			return nil, err
		}

		if l.lateLocked() {
			if l.filling != nil { // nobody has asked to sync a group that has only markers
				l.requestSyncLocked(l.filling)
			}
			if err := l.waitToAppendLocked(w); err != nil {
				return nil, err
			}
			continue
		}

		g := l.filling
		if g == nil {
			if g = l.newGroupLocked(); g == nil {
				if err := l.waitToAppendLocked(w); err != nil {
					return nil, err
				}
				continue
			}
			l.filling = g
		}

		// The segment's last block is reserved for the closing record.
		blocks := g.blocksFor(size+l.archive.markBytes, l.opts.BlockSize)
		end := int(g.start) + len(g.buf) + blocks*l.opts.BlockSize
		switch {
		case end > l.opts.SegmentSize-l.opts.BlockSize:
			l.sealLocked()
			l.rollLocked()
		case g.records > 0 && len(g.buf)+blocks*l.opts.BlockSize > l.opts.BufferSize:
			l.sealLocked()
		default:
			return g, nil
		}
	}
}

func (l *Log) usableLocked() error {
	switch {
	case l.err != nil:
		return l.err
	case l.stallErr != nil:
		return l.stallErr
	case l.closing:
		return ErrClosed
	case !l.replayed:
		return ErrNotReplayed
	}
	return nil
}

// lateLocked reports whether the log is in Periodic mode and its oldest unsynced record is more than 1.5 periods old.
// Appends then block, which limits how many acknowledged writes a crash can lose.
func (l *Log) lateLocked() bool {
	if l.opts.Mode != Periodic {
		return false
	}
	oldest := l.filling
	if len(l.queue) > 0 {
		oldest = l.queue[0]
	}
	if l.inflight != nil {
		oldest = l.inflight
	}
	return oldest != nil && oldest.records > 0 && time.Since(oldest.first) > l.opts.Period*lateNumerator/2
}

// ErrDeadline means that a record was not appended, because the log was busy until the deadline of its waiter.
var ErrDeadline = errors.New("timed out waiting for the disk to catch up with earlier writes")

// waitToAppendLocked is like waitLocked, but fails once the deadline of w has passed.
func (l *Log) waitToAppendLocked(w Waiter) error {
	if d, ok := w.(DeadlineWaiter); ok && !d.AppendDeadline().IsZero() {
		left := time.Until(d.AppendDeadline())
		if left <= 0 {
			return ErrDeadline
		}
		timer := time.AfterFunc(left, func() {
			l.mu.Lock() // without the lock, the wakeup could come before the wait
			defer l.mu.Unlock()
			l.space.Broadcast()
		})
		defer timer.Stop()
	}
	l.waitLocked()
	return nil
}

func (l *Log) waitLocked() {
	l.stats.Blocked++
	l.blocked++
	l.space.Wait()
	l.blocked--
}

// newGroupLocked starts a group at the end of the last segment. It returns nil if all buffers are in use.
func (l *Log) newGroupLocked() *group {
	var g *group
	switch {
	case len(l.idle) > 0:
		g = l.idle[len(l.idle)-1]
		l.idle = l.idle[:len(l.idle)-1]
	case l.made < groupsMax:
		l.made++
		g = &group{}
	default:
		return nil
	}
	g.seg = l.live[len(l.live)-1]
	g.start, g.number = g.seg.end, g.seg.groups+1
	return g
}

// putDataLocked copies a data record into g and returns its position. The copy is made with l.mu held. Copying outside
// the mutex would require locking it again to tell the syncer that the record is complete, which costs more for typical
// records.
func (l *Log) putDataLocked(g *group, kind byte, size int, tables []TableID, parts [][]byte) Position {
	head := l.scratch[:frameSize+dataOverhead]
	binary.LittleEndian.PutUint32(head, uint32(size))
	head[frameSize] = kind
	binary.LittleEndian.PutUint16(head[frameSize+1:], uint16(len(tables)))
	crc := crc32.Update(0, castagnoli, head[:4])
	crc = crc32.Update(crc, castagnoli, head[frameSize:])
	for i := range tables {
		crc = crc32.Update(crc, castagnoli, tables[i][:])
	}
	for _, p := range parts {
		crc = crc32.Update(crc, castagnoli, p)
	}
	binary.LittleEndian.PutUint32(head[4:], crc)

	pos := g.next()
	g.put(head, l.opts.BlockSize)
	for i := range tables {
		g.put(tables[i][:], l.opts.BlockSize)
	}
	for _, p := range parts {
		g.put(p, l.opts.BlockSize)
	}
	l.appendedLocked(g, pos, frameSize+size)
	return pos
}

// putBodyLocked copies an internal record, whose body starts with its kind.
func (l *Log) putBodyLocked(g *group, body []byte) Position {
	pos := g.next()
	g.put(appendFrame(l.frame[:0], body), l.opts.BlockSize)
	l.appendedLocked(g, pos, frameSize+len(body))
	return pos
}

func (l *Log) appendedLocked(g *group, pos Position, size int) {
	if g.records == 0 && l.opts.delay() > 0 {
		g.first = time.Now()
	}
	g.records++
	g.noteRecordStart(pos, l.opts.BlockSize)
	g.last, l.appended = pos, pos
	l.stats.Appends++
	l.stats.Bytes += uint64(size)
}

// requestSyncLocked wakes the syncer for g, at most once per group.
func (l *Log) requestSyncLocked(g *group) {
	if !g.wanted {
		g.wanted = true
		notify(l.wake)
	}
}

// syncRequest is a call of requestSyncLocked that Options.Cork holds back.
type syncRequest struct{ l *Log }

// Wake implements workers.Waker. If the group has been sealed since, that has woken the syncer.
func (r syncRequest) Wake() {
	r.l.mu.Lock()
	defer r.l.mu.Unlock()
	if g := r.l.filling; g != nil && g.corked {
		r.l.requestSyncLocked(g)
	}
}

func notify(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// sealLocked queues the filling group for the syncer.
func (l *Log) sealLocked() {
	g := l.filling
	l.filling = nil
	if g == nil {
		return
	}
	if g.records == 0 {
		assert.That(len(g.waiters) == 0, "commitlog: empty group has waiters")
		l.releaseLocked(g)
		return
	}
	g.seg.end += uint32(len(g.buf))
	g.seg.groups++
	l.queue = append(l.queue, g)
	notify(l.wake)
}

func (l *Log) releaseLocked(g *group) {
	g.reset(l.opts.BufferSize)
	l.idle = append(l.idle, g)
	if l.blocked > 0 {
		l.space.Broadcast()
	}
}

// Sync completes w when all earlier appends are durable. In every mode, it syncs without waiting for a window or
// period.
func (l *Log) Sync(w Waiter) error {
	l.mu.Lock()
	if err := l.usableLocked(); err != nil {
		l.mu.Unlock()
		return err
	}
	if !l.awaitLocked(w) {
		l.mu.Unlock()
		w.Synced(nil)
		return nil
	}
	l.mu.Unlock()
	return nil
}

// SyncAndWait is like Sync, but blocks until the appends are durable.
func (l *Log) SyncAndWait() error {
	done := make(chanWaiter, 1)
	if err := l.Sync(done); err != nil {
		return err
	}
	return <-done
}

// awaitLocked adds w to the newest group that is not yet durable. It returns false if there is none.
func (l *Log) awaitLocked(w Waiter) bool {
	g := l.inflight
	if len(l.queue) > 0 {
		g = l.queue[len(l.queue)-1]
	}
	if l.filling != nil && l.filling.records > 0 {
		g = l.filling
		g.wanted, g.urgent = true, true
		notify(l.wake)
	}
	if g == nil {
		return false
	}
	g.waiters = append(g.waiters, w)
	l.stats.Waiting++
	return true
}

// Appended returns the position of the last appended record.
func (l *Log) Appended() Position {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.appended
}

// Synced returns the position of the last record known to be durable.
func (l *Log) Synced() Position {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.synced
}

// Err returns the error that made the log fail, or nil.
func (l *Log) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

// Stalled returns a StalledError while the log rejects appends for lack of space for a new segment, and nil otherwise.
// The log retries automatically.
func (l *Log) Stalled() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.stallErr
}

// Stats returns a snapshot of the counters.
func (l *Log) Stats() Stats {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := l.stats
	s.LiveSegments, s.FreeSegments = len(l.live), len(l.files)
	for _, g := range append([]*group{l.filling, l.inflight}, l.queue...) {
		if g != nil {
			s.BufferedBytes += len(g.buf)
		}
	}
	return s
}

// Close syncs the buffered records, notifies all waiters, and writes a closing record. The closing record proves to the
// next replay that all earlier records were durable, so that an unreadable record is reported as corruption rather than
// as a write torn by a crash.
func (l *Log) Close() error {
	l.mu.Lock()
	if l.closing {
		l.mu.Unlock()
		return ErrClosed
	}
	if !l.replayed {
		l.closing = true
		l.mu.Unlock()
		return nil
	}
	l.closeLocked()
	l.mu.Unlock()
	<-l.stopped
	<-l.completed
	<-l.prepared
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil {
		return fmt.Errorf("commitlog: close: %w", l.err)
	}
	l.err = ErrClosed
	return nil
}

// closeLocked puts the closing record into a group of its own, because replay can tell that a group was durable only if
// a later group exists.
func (l *Log) closeLocked() {
	l.closing = true
	l.sealLocked()
	for l.err == nil && l.stallErr == nil && l.live[len(l.live)-1].groups > 0 {
		if g := l.newGroupLocked(); g != nil {
			l.filling = g
			l.putBodyLocked(g, []byte{kindClosed})
			l.sealLocked()
			break
		}
		l.waitLocked()
	}
	l.drained = true
	notify(l.wake)
}
