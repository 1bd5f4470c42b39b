package hint

import (
	"bytes"
	"fmt"
	"iter"
	"slices"
	"time"

	"helenus"
	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/internal/vfs"
)

// queue holds the hints for one node, oldest first: the segments, then the buffer. Hints.mu guards its fields, except
// file and active, which only Run uses. Times are in milliseconds since 1970.
type queue struct {
	host         helenus.HostID
	downSince    int64 // 0 if the node is not down
	oldest       int64 // when the write of the first undelivered hint began; 0 if there is none
	waitingSince int64 // when the first hint that has not been tried was stored, or slightly earlier
	newest       int64 // time of the newest hint; a restart finds it in the last segment
	bytes        int64 // undelivered bytes
	added        int64 // bytes that this process has added, less those that it could not write

	// A hint is kept if it has been tried without success; see pending.go.
	keptBytes   int64 // a part of bytes
	keptTables  map[schema.TableID]*keptTable
	retryKeptAt time.Time // when the next batch of kept hints is due

	// These are the lowest time and epoch of the hints in buffer, unless that is empty, and of the hints that flush is
	// writing, or zero. Each segment has its own. One value for the queue would never advance while hints keep coming.
	earliestBuffered, earliestFlushing meta.WriteStart

	// The node was a replica of each hint in the epoch addressedIn or a later one. It is 0 after a restart. If the
	// replicas have changed since, the queue may have stray hints; see stray.go.
	addressedIn meta.Epoch
	// searchedIn is the value that addressedIn gets if the running search for stray hints succeeds.
	searchedIn meta.Epoch
	// reading is held for a search, and for each batch of a delivery. Both would otherwise readdress the same hints.
	// It is acquired before Hints.mu.
	reading lock.Mutex

	segments  []*segment
	offset    int64 // offset of the first undelivered hint in the first segment
	buffer    []byte
	copies    []span // the readdressed hints in buffer
	unwritten uint64 // hints in buffer
	spare     []byte
	waiting   []func(bool) // called when the buffer is durable
	garbage   []string     // segments to be removed
	// incremented by skipLocked, so that a concurrent flush can tell that its hints were discarded
	skips int

	delivering bool
	retryAt    time.Time
	yieldedAt  time.Time // when the last delivery failed or gave up its slot to other queues; otherwise zero
	window     replica.Window
	missed     map[schema.TableID]int64
	lastMissed int64 // time of the latest missed write to any table
	lastLost   int64 // the same, but only of writes whose tables are unknown

	number uint64 // number of the last segment
	file   vfs.File
	active *segment // the segment that file writes to
}

// windowExpired reports whether a node gets no hint for a mutation, because more than the hint window has passed: since
// it went down, since the oldest hint that has not been tried was stored, or since it began to reject the hints of one
// of the tables.
func (q *queue) windowExpired(mutation []byte, now time.Time, window time.Duration) bool {
	if window <= 0 {
		return false
	}
	from := now.Add(-window).UnixMilli()
	if len(q.keptTables) > 0 {
		for id := range updates(mutation) {
			if t := q.keptTables[id]; t != nil && t.rejectedSince != 0 && t.rejectedSince < from {
				return true
			}
		}
	}
	downTooLong := q.downSince != 0 && q.downSince < from
	untriedTooLong := q.bytes > q.keptBytes && q.waitingSince < from
	return downTooLong || untriedTooLong
}

// lastMissedOf returns the time after which a repair clears the entry of q.missed with the given id.
func (q *queue) lastMissedOf(id schema.TableID) int64 {
	if id == (schema.TableID{}) {
		return q.lastLost
	}
	return q.lastMissed
}

// skipLocked discards all segments.
func (q *queue) skipLocked() {
	for _, s := range q.segments {
		q.garbage = append(q.garbage, segmentName(q.host, s.number))
	}
	q.segments = nil
	q.offset = segmentHeader
	q.bytes = 0
	q.oldest = 0
	q.keptBytes = 0
	q.keptTables = nil
	q.copies = nil
	q.unwritten = 0
	q.skips++
}

// shrinkLocked accounts for hints that have left the queue. An empty queue has no age, which would hold back repair
// times and close the hint window.
func (q *queue) shrinkLocked(bytes int64) {
	q.bytes -= bytes
	if q.bytes == 0 {
		q.oldest = 0
	}
}

// findLocked returns a node's queue, or nil.
func (h *Hints) findLocked(host helenus.HostID) *queue {
	i, ok := h.searchLocked(host)
	if !ok {
		return nil
	}
	return h.queues[i]
}

func (h *Hints) searchLocked(host helenus.HostID) (int, bool) {
	return slices.BinarySearchFunc(h.queues, host,
		func(q *queue, host helenus.HostID) int { return bytes.Compare(q.host[:], host[:]) })
}

// queueLocked returns a node's queue, and creates it if needed.
func (h *Hints) queueLocked(host helenus.HostID) *queue {
	i, ok := h.searchLocked(host)
	if !ok {
		h.queues = slices.Insert(h.queues, i, &queue{host: host, offset: segmentHeader})
	}
	return h.queues[i]
}

// findSegments adds the segment files to their queues. The state file must have been read.
func (h *Hints) findSegments() error {
	names, err := h.opts.FS.List(h.opts.Dir)
	if err != nil {
		return fmt.Errorf("hint: %w", err)
	}
	for _, name := range names { // sorted, so each host's segments come in order
		host, number, ok := parseSegmentName(name)
		if !ok {
			continue
		}
		info, err := h.opts.FS.Stat(h.opts.Dir + "/" + name)
		if err != nil {
			return fmt.Errorf("hint: %w", err)
		}
		q := h.queueLocked(host)
		if number < q.number { // already delivered, according to the state file
			q.garbage = append(q.garbage, name)
			continue
		}
		q.segments = append(q.segments, &segment{number: number, size: info.Size})
	}
	for _, q := range h.queues {
		if err := h.restoreQueue(q); err != nil {
			return fmt.Errorf("hint: %w; check the file's permissions and the limit on open files", err)
		}
	}
	return nil
}

// restoreQueue computes a queue's size and hint times from its segment files when the node starts.
func (h *Hints) restoreQueue(q *queue) error {
	noted := q.number
	if len(q.segments) == 0 {
		q.offset = segmentHeader
		return nil
	}

	if q.segments[0].number != noted {
		q.offset = segmentHeader
	}
	for _, s := range q.segments {
		q.bytes += max(0, s.size-segmentHeader)
		q.number = max(q.number, s.number)
	}
	q.offset = min(q.offset, max(segmentHeader, q.segments[0].size)) // the file may have lost its end
	q.bytes -= q.offset - segmentHeader
	if q.bytes == 0 {
		q.skipLocked()
		return nil
	}

	q.resetPendingLocked()
	q.oldest = h.opts.Now().UnixMilli() // if the first hint is unreadable
	for created, err := range h.times(q.host, q.segments[0], q.offset) {
		if err != nil {
			return err
		}
		q.oldest = created
		break
	}
	q.waitingSince = q.oldest

	for created, err := range h.times(q.host, q.segments[len(q.segments)-1], segmentHeader) {
		if err != nil {
			return err
		}
		q.newest = max(q.newest, created)
	}
	q.newest = max(q.newest, q.oldest)
	return nil
}

// times yields the times of a segment's hints from an offset on. It ends silently at a corrupt hint. It yields an
// error if the segment cannot be opened now, but could be delivered later.
func (h *Hints) times(host helenus.HostID, s *segment, offset int64) iter.Seq2[int64, error] {
	return func(yield func(int64, error) bool) {
		r, err := h.openReader(host, s, offset, s.size)
		if err != nil {
			if mayOpenLater(err) {
				yield(0, err)
			}
			return
		}
		defer r.file.Close()
		for {
			rec, size, err := r.next()
			if err != nil || !yield(rec.created, nil) {
				return
			}
			r.offset += int64(size)
		}
	}
}

// openReader opens a segment for reading from offset up to end.
func (h *Hints) openReader(host helenus.HostID, s *segment, offset, end int64) (*segmentReader, error) {
	name := h.opts.Dir + "/" + segmentName(host, s.number)
	f, err := h.opts.FS.OpenRead(name)
	if err != nil {
		return nil, err
	}
	header := make([]byte, segmentHeader)
	if n, _ := f.ReadAt(header, 0); n < len(header) {
		err = errShort
	} else {
		err = checkHeader(header, host)
	}
	if err != nil {
		_ = f.Close() // read-only
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return &segmentReader{file: f, offset: offset, end: end}, nil
}

// flush writes and syncs a queue's buffer, and then runs the callbacks in q.waiting.
func (h *Hints) flush(q *queue) {
	h.mu.Lock()
	buffer := q.buffer
	copies := q.copies
	waiting := q.waiting
	skips := q.skips
	count := q.unwritten
	if len(buffer) > 0 {
		q.earliestFlushing = q.earliestBuffered
	}
	q.buffer = q.spare[:0]
	q.spare = nil
	q.copies = nil
	q.waiting = nil
	q.unwritten = 0
	discarded := !slices.Contains(q.segments, q.active)
	h.mu.Unlock()

	if discarded { // collect is about to remove the file
		h.closeFile(q)
	}

	h.notesMu.Lock() // the state file would count a new segment as delivered until it is in q.segments
	var err error
	if len(buffer) > 0 {
		err = h.write(q, buffer)
	}
	if err == nil {
		h.stats.Stored.Add(count)
	} else {
		h.stats.Refused.Add(count)
	}

	// A node that is handing off its hints may already have reported that it has none. It still passes this buffer on,
	// but no write may be acknowledged based on it.
	kept := h.flushed(q, buffer, copies, skips, err) && !h.handsOff()
	h.notesMu.Unlock()
	for _, done := range waiting {
		done(kept)
	}
}

// flushed is called after a buffer has been written to disk, and adds it to the queue's segments. It does not add the
// buffer if the write failed, or if the queue was discarded in the meantime.
func (h *Hints) flushed(q *queue, buffer []byte, copies []span, skips int, err error) (kept bool) {
	state := h.opts.States.State()
	h.mu.Lock()
	defer h.mu.Unlock()

	h.buffered -= int64(len(buffer))
	earliest := q.earliestFlushing
	q.earliestFlushing = meta.WriteStart{}
	if cap(buffer) <= 2*wakeBytes {
		q.spare = buffer[:0]
	}

	switch {
	case q.skips != skips || len(buffer) == 0:
		return false
	case err != nil:
		h.opts.Log.Error("cannot write hints; the node needs repair", "node", q.host.String(), "bytes", len(buffer),
			"error", err)
		q.shrinkLocked(int64(len(buffer)))
		q.added -= int64(len(buffer))
		for b := buffer; len(b) > 0; {
			r, size, _, err := parseRecord(b)
			if err != nil {
				break
			}
			h.missedLocked(q, state, r.mutation, h.opts.Now())
			b = b[size:]
		}
		return false
	}

	if len(q.segments) == 0 || q.segments[len(q.segments)-1] != q.active {
		q.segments = append(q.segments, q.active)
	}
	q.active.noteUntried(earliest)
	q.active.grow(int64(len(buffer)), copies)
	q.pruneLocked()
	return true
}

// write appends to the last segment, or to a new one. Only Run calls it.
func (h *Hints) write(q *queue, b []byte) error {
	if q.file != nil && q.active.size >= h.opts.SegmentBytes {
		h.closeFile(q)
	}
	if q.file == nil {
		if err := h.createSegment(q); err != nil {
			return err
		}
	}
	_, err := q.file.Write(b)
	if err == nil {
		err = q.file.Sync()
	}
	if err != nil {
		h.closeFile(q) // any bytes beyond the segment's size are ignored
	}
	return err
}

// createSegment starts the next segment of a queue. The caller holds notesMu.
func (h *Hints) createSegment(q *queue) error {
	h.mu.Lock()
	q.number++
	s := &segment{number: q.number, size: segmentHeader, tried: segmentHeader}
	h.mu.Unlock()
	f, err := h.opts.FS.Create(h.opts.Dir + "/" + segmentName(q.host, s.number))
	if err != nil {
		return err
	}
	if _, err = f.Write(appendHeader(nil, q.host)); err == nil {
		err = h.opts.FS.SyncDir(h.opts.Dir)
	}
	if err != nil {
		_ = f.Close() // report the earlier error instead
		return err
	}
	q.file, q.active = f, s
	return nil
}

func (h *Hints) closeFile(q *queue) {
	if q.file == nil {
		return
	}
	if err := q.file.Close(); err != nil {
		h.opts.Log.Warn("cannot close hint segment", "node", q.host.String(), "error", err)
	}
	q.file, q.active = nil, nil
}

// collect removes the fully delivered segment files.
func (h *Hints) collect(q *queue) {
	h.mu.Lock()
	if n := len(q.segments); n == 1 && len(q.buffer) == 0 && !q.delivering && len(q.segments[0].pending) == 0 {
		q.garbage = append(q.garbage, segmentName(q.host, q.segments[0].number))
		q.segments = nil
		q.offset = segmentHeader
		q.bytes = 0
		q.oldest = 0
		h.dirty = true
	}
	garbage := q.garbage
	last := len(q.segments) == 0
	q.garbage = nil
	h.mu.Unlock()
	if last || (q.active != nil && slices.Contains(garbage, segmentName(q.host, q.active.number))) {
		h.closeFile(q)
	}
	for _, name := range garbage {
		if err := h.opts.FS.Remove(h.opts.Dir + "/" + name); err != nil {
			h.opts.Log.Warn("cannot remove hint segment", "file", name, "error", err)
		}
	}
}
