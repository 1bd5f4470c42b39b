package audit

import (
	"bytes"
	"sync/atomic"
	"time"

	"helenus/internal/checked"
	"helenus/internal/metrics"
)

// stream is the queue in front of one series of files. Any goroutine adds lines to it, and one goroutine writes them in
// batches. A batch that cannot be written stays in the queue and is tried again.
type stream struct {
	log       *Log
	allowance allowance // unlimited in the logs that have no minimum age

	wake  chan struct{} // the queue is no longer empty
	hurry chan struct{} // the writer should not wait for more records
	turns chan struct{} // has an element for each call of addAndAwait whose record is in the queue
	full  atomic.Bool   // limits.block is set, and the queue has reached limits.queueBytes

	recordsWritten, recordsDropped, writeErrors metrics.Counter

	// Owned by the writer.
	files   series
	batch   []byte // lines that were taken from pending
	done    int    // bytes of batch that are written
	failing bool   // the last attempt to write failed

	mu      checked.Mutex
	limits  limits
	pending []byte
	// added and written are the total numbers of bytes that have been queued and written to disk. Their difference is
	// the length of the queue.
	added, written int64
	attempted      chan struct{} // closed and replaced after each attempt to write
	stalled        bool          // the disk has failed or is too slow, so waiting for it is pointless
	dropped        int           // records lost since the last recordsDropped record
}

type limits struct {
	queueBytes int
	diskBytes  int64
	roll       time.Duration // a new file is started at each multiple of this
	keep       time.Duration // younger records are not deleted, even if they exceed diskBytes
	block      bool          // callers use awaitSpace, and records are not dropped when the queue is full
}

const (
	// The writer collects records for batchDelay or until it has batchBytes, so that records share a system call.
	batchDelay = 100 * time.Millisecond
	batchBytes = 256 << 10
	// partBytesMax limits one write, and keptBytesMax the buffer that is kept after a backlog.
	partBytesMax = 1 << 20
	keptBytesMax = 4 << 20
	// retryDelay is the time between attempts to write to a disk that fails.
	retryDelay = time.Second
	// waitMax limits how long a request waits for the disk.
	waitMax = time.Second
	// turnsMax lets the records of waiting requests take half of a security log's queue.
	turnsMax = securityQueueBytes / lineBytesMax / 2
	// notQueued is the position of a record that was dropped.
	notQueued = -1
)

func newStream(l *Log, dir, name string, limits limits, durable bool) *stream {
	s := &stream{log: l, limits: limits, wake: make(chan struct{}, 1), hurry: make(chan struct{}, 1),
		attempted: make(chan struct{}), turns: make(chan struct{}, turnsMax),
		files: series{fs: l.opts.FS, dir: dir, name: name, durable: durable}}
	if durable {
		s.allowance.diskBytes = limits.diskBytes
		s.allowance.age = limits.keep
	}
	return s
}

func (s *stream) setLimits(l limits) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.limits = l
	s.updateFullLocked()
}

// add queues a record without blocking. It returns the position of the record's end, or notQueued.
func (s *stream) add(r *Record) int64 {
	var buf [1024]byte
	line := r.appendJSON(buf[:0], s.log.host)
	s.allowance.charge(r.role(), len(line))
	return s.addLine(line)
}

func (s *stream) addLine(line []byte) int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	most := int64(s.limits.queueBytes)
	if s.limits.block {
		// Statements that were admitted before the queue became full still need space for their records.
		most += blockedBytesMax
	}
	if s.added-s.written+int64(len(line)) > most {
		s.dropped++
		s.recordsDropped.Inc()
		return notQueued
	}
	s.appendLocked(line)
	return s.added
}

// blockedBytesMax is how far a queue may grow beyond its limit with the setting "block: true". The extra space is for
// the records of statements that had already been admitted when the queue became full.
const blockedBytesMax = 32 << 20

func (s *stream) appendLocked(line []byte) {
	if len(s.pending) == 0 {
		signal(s.wake)
	}
	s.pending = append(s.pending, line...)
	s.added += int64(len(line))
	if len(s.pending) >= min(batchBytes, s.limits.queueBytes/2) {
		signal(s.hurry)
	}
	s.updateFullLocked()
}

func (s *stream) updateFullLocked() {
	if full := s.limits.block && s.added-s.written >= int64(s.limits.queueBytes); full != s.full.Load() {
		s.full.Store(full)
	}
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// addAndAwait queues a record, waits until it has been written, and reports whether it has. Concurrent callers take
// turns, so that only a failing disk can fill the queue.
func (s *stream) addAndAwait(r *Record) bool {
	s.turns <- struct{}{}
	defer func() { <-s.turns }()
	position := s.add(r)
	return position != notQueued && s.await(func() bool { return s.written >= position })
}

// awaitSpace waits until the queue is not full, and reports whether that is so.
func (s *stream) awaitSpace() bool {
	return !s.full.Load() || s.await(func() bool { return !s.full.Load() })
}

// await waits until the callback done returns true, for at most waitMax. It calls done with the mutex held. After one
// call has timed out, further calls do not wait at all until the writer makes progress again.
func (s *stream) await(done func() bool) bool {
	signal(s.hurry)
	timeout := time.NewTimer(waitMax)
	defer timeout.Stop()
	for late := false; ; {
		s.mu.Lock()
		ok := done()
		s.stalled = s.stalled || (late && !ok)
		stalled, attempted := s.stalled, s.attempted
		s.mu.Unlock()
		if ok || stalled {
			return ok
		}
		select {
		case <-attempted:
		case <-timeout.C:
			late = true
		}
	}
}

// run writes the queue until stop is closed.
func (s *stream) run(stop <-chan struct{}) {
	defer s.finish()
	for {
		select {
		case <-s.wake:
		case <-stop:
			return
		}
		select {
		case <-time.After(batchDelay):
		case <-s.hurry:
		case <-stop:
			return
		}
		for !s.writeBatch() {
			select {
			case <-time.After(retryDelay):
			case <-stop:
				return
			}
		}
	}
}

// finish writes what is left, if the disk allows it, and makes the stream drop all later records.
func (s *stream) finish() {
	s.setQueueClosed()
	for s.queuedBytes() > 0 && s.writeBatch() {
	}
	if err := s.files.close(); err != nil || s.queuedBytes() > 0 {
		s.log.opts.Log.Error("audit records were lost at shutdown", "log", s.files.name,
			"unwritten_bytes", s.queuedBytes(), "error", err)
	}
}

func (s *stream) setQueueClosed() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.limits.queueBytes, s.limits.block = 0, false
	s.updateFullLocked()
}

func (s *stream) queuedBytes() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.added - s.written
}

// writeBatch writes the current batch, or else the pending lines, and reports whether it succeeded. It writes a backlog
// in parts, so that waiting requests can tell a busy disk from one that has stopped.
func (s *stream) writeBatch() bool {
	for s.writePart() {
		if len(s.batch) == 0 {
			return true
		}
	}
	return false
}

func (s *stream) writePart() bool {
	s.mu.Lock()
	if len(s.batch) == 0 {
		s.batch, s.pending = s.pending, s.batch
	}
	limits := s.limits
	s.mu.Unlock()

	now := s.log.opts.Now()
	part := s.batch[s.done:min(len(s.batch), s.done+partBytesMax)]
	n, err := s.files.write(part[:bytes.LastIndexByte(part, '\n')+1], now, limits)
	s.recordsWritten.Add(int64(bytes.Count(part[:n], []byte{'\n'})))
	s.done += n
	if s.done == len(s.batch) {
		s.batch, s.done = s.batch[:0], 0
		if cap(s.batch) > keptBytesMax {
			s.batch = nil
		}
	}
	s.report(err)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.written += int64(n)
	s.stalled = err != nil
	if err == nil && s.dropped > 0 {
		gap := Record{Type: recordsDropped, Time: now, Count: s.dropped}
		s.appendLocked(gap.appendJSON(nil, s.log.host))
		s.dropped = 0
	}
	s.updateFullLocked()
	close(s.attempted)
	s.attempted = make(chan struct{})
	return err == nil
}

// report counts a failure, and logs when the disk starts and stops failing.
func (s *stream) report(err error) {
	if err != nil {
		s.writeErrors.Inc()
	}
	log := s.log.opts.Log
	switch {
	case err != nil && !s.failing:
		log.Warn("cannot write the audit log; records are queued in memory", "log", s.files.name, "error", err)
	case err == nil && s.failing:
		log.Info("the audit log is being written again", "log", s.files.name)
	}
	s.failing = err != nil
}
