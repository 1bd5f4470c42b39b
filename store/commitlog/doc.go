// Package commitlog implements the write-ahead log. The store appends each write to the log before it applies it to a
// memtable, and replays the log after a crash.
//
// A Log is a sequence of segments, which are preallocated files that get recycled. Records are written in groups that
// share one fsync. After a flush, the store appends a marker (Discard), which says that a table's records up to a
// Position are no longer needed.
//
// Segments are recycled strictly oldest first, because replaying an old segment after a newer one is gone could
// resurrect deleted rows. One unflushed write to a rarely used table therefore holds back all later segments, until the
// log reaches its size limit and forces a flush.
//
// Append copies the record into a buffer and returns. Three goroutines do the rest: the syncer writes and syncs groups,
// the completer notifies their waiters, and the preparer zero-fills the next segment file. The only lock is Log.mu,
// which is never held during I/O or while calling a Waiter.
//
// A failed write or sync is permanent: the log rejects all further appends. The exception is running out of space for a
// new segment, which is retried (StalledError).
//
// For continuous backups, the log can date its records and retain its segments until Read has copied them; see archive.
//
// FORMAT.md describes the format and how replay distinguishes a torn tail from corruption.
package commitlog

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"helenus/internal/assert"
	"helenus/internal/workers"
)

// TableID identifies the table that a record belongs to.
type TableID = [16]byte

// Position is where a record starts. The zero Position is before every record.
type Position struct {
	Segment uint64
	Offset  uint32
}

// Compare orders positions as the records were appended.
func (p Position) Compare(q Position) int {
	return cmp.Or(cmp.Compare(p.Segment, q.Segment), cmp.Compare(p.Offset, q.Offset))
}

func (p Position) String() string { return fmt.Sprintf("%d:%d", p.Segment, p.Offset) }

// Mode selects when a write is acknowledged relative to its fsync.
type Mode uint8

// The sync modes, as in commitlog_sync.
const (
	// Group acknowledges after the fsync. Records that arrive during an fsync, or within Options.GroupWindow, share the
	// next one.
	Group Mode = iota
	// Batch is Group without a window.
	Batch
	// Periodic acknowledges immediately and syncs within Options.Period. A power failure or a process crash can lose
	// acknowledged writes.
	Periodic
)

func (m Mode) String() string {
	switch m {
	case Group:
		return "group"
	case Batch:
		return "batch"
	case Periodic:
		return "periodic"
	}
	return fmt.Sprintf("mode %d", uint8(m))
}

// Waiter is notified exactly once, when its record is durable or has failed. Synced may be called from another
// goroutine, even before Append returns.
type Waiter interface{ Synced(err error) }

// DeadlineWaiter is a Waiter that limits how long Append may block. A record that has been appended has no deadline.
type DeadlineWaiter interface {
	Waiter
	// AppendDeadline returns when a blocked Append fails with ErrDeadline, or zero if it never does.
	AppendDeadline() time.Time
}

// Options configures a Log. Zero fields take their defaults.
type Options struct {
	Mode        Mode
	SegmentSize int           // bytes, a multiple of BlockSize; default 32 MiB, at least 8 blocks
	BlockSize   int           // bytes, 512 to 32768, a power of two; default 4096
	BufferSize  int           // maximum bytes per group; default 4 MiB
	GroupWindow time.Duration // Group: how long the first record of a group waits for others; default none
	Period      time.Duration // Periodic: default 10 s

	// FreeSegmentsMax limits the segment files kept for recycling. Zero means 8, and a negative value means none.
	FreeSegmentsMax int

	// PreparePause is the delay between writes while the next segment file is zero-filled (Group and Batch modes). The
	// default is 2 ms. A negative value disables preparation.
	PreparePause time.Duration

	// Witness, if set, is the path of a file outside the log's directory. The log creates this file together with its
	// first segment, as proof that it has existed. A log whose directory has been emptied is then reported as lost,
	// instead of being mistaken for a new one. See also Log.Witness.
	Witness string
	// AcceptRollback makes Replay report a Corruption instead of failing if the log lacks whole segments that the
	// witness names.
	AcceptRollback bool

	// OnCorruption, if set, is called by Replay with its stats if it has found new Corruptions, before it notes them as
	// reported. No later Replay finds them again, so this is the caller's chance to record them. An error stops Replay.
	OnCorruption func(*ReplayStats) error

	// ArchiveBytes switches archiving on if it is positive, and limits the size of the segments that are retained for
	// Read. All segments that Open finds are retained until Archived is called.
	ArchiveBytes int64

	// Second dates the records while archiving is on. It returns Unix seconds that decrease only when jumps changes. It
	// is called for every append, sometimes with the log's mutex held. The default is the system clock.
	Second func() (second int64, jumps uint32)

	// OnSynced completes all waiters of one or more syncs, which are in log order. ws is reused after it returns. It
	// runs on the completer goroutine; it may append, but must not wait for another waiter or for Close. By default it
	// calls Synced on each waiter.
	OnSynced func(ws []Waiter, err error)

	// Cork holds back the request for a sync while a batch of appends is in progress. It may be nil.
	Cork *workers.Cork

	// NoteSync, if set, is called by the syncer with the duration and size of each sync for which a record was waiting.
	NoteSync func(took time.Duration, bytes int)
	// SyncInterval, if set, returns the least time between the starts of two syncs, which leaves the disk to other
	// work. It does not hold back a full group, or a call of Sync. It is called with the log's mutex held.
	SyncInterval func() time.Duration

	// OnSegment, if set, is called with the size of the live segments whenever a new one is added. The log's mutex is
	// held, so it must not block.
	OnSegment func(liveBytes int64)

	// Refusals counts the segments that were about to be recycled although a table needs them. It may be nil.
	Refusals *assert.Refusals
}

const (
	defaultSegmentSize = 32 << 20
	defaultBlockSize   = 4096
	defaultBufferSize  = 4 << 20
	defaultPeriod      = 10 * time.Second
	defaultFreeMax     = 8

	defaultPreparePause = 2 * time.Millisecond

	minBlocks    = 8
	minBlockSize = 512
	maxBlockSize = 32768
	maxSegment   = 1 << 30 // offsets must fit comfortably in 32 bits
	// groupsMax is the number of group buffers: one being synced, one being filled, and two for the switch to a new
	// segment.
	groupsMax     = 4
	tablesMax     = 1<<16 - 1
	lateNumerator = 3 // Periodic stalls when the oldest unsynced record is 3/2 periods old
)

func (o Options) withDefaults() (Options, error) {
	o.SegmentSize = cmp.Or(o.SegmentSize, defaultSegmentSize)
	o.BlockSize = cmp.Or(o.BlockSize, defaultBlockSize)
	o.BufferSize = cmp.Or(o.BufferSize, min(defaultBufferSize, o.SegmentSize/2))
	o.Period = cmp.Or(o.Period, defaultPeriod)
	o.PreparePause = cmp.Or(o.PreparePause, defaultPreparePause)
	o.FreeSegmentsMax = max(0, cmp.Or(o.FreeSegmentsMax, defaultFreeMax))
	if o.OnSynced == nil {
		o.OnSynced = completeEach
	}
	if o.Second == nil {
		o.Second = func() (int64, uint32) { return time.Now().Unix(), 0 }
	}
	switch {
	case o.Mode > Periodic:
		return o, fmt.Errorf("commitlog: unknown %s", o.Mode)
	case o.BlockSize < minBlockSize || o.BlockSize > maxBlockSize || o.BlockSize&(o.BlockSize-1) != 0:
		return o, fmt.Errorf("commitlog: invalid block size %d", o.BlockSize)
	case o.SegmentSize < minBlocks*o.BlockSize || o.SegmentSize > maxSegment || o.SegmentSize%o.BlockSize != 0:
		return o, fmt.Errorf("commitlog: invalid segment size %d for block size %d", o.SegmentSize, o.BlockSize)
	case o.Period < 0 || o.GroupWindow < 0 || o.BufferSize < 0:
		return o, errors.New("commitlog: sync period, group window and buffer size must not be negative")
	}
	return o, nil
}

// delay is how long the first record of a group waits before it is synced.
func (o Options) delay() time.Duration {
	switch o.Mode {
	case Group:
		return o.GroupWindow
	case Periodic:
		return o.Period
	}
	return 0
}

func completeEach(ws []Waiter, err error) {
	for _, w := range ws {
		w.Synced(err)
	}
}

// ErrClosed is returned by calls after Close.
var ErrClosed = errors.New("commitlog: closed")

// ErrNotReplayed is returned by appends before Replay.
var ErrNotReplayed = errors.New("commitlog: not replayed yet")

// TooLargeError is returned for a record that exceeds the size limit. Sizes are in bytes.
type TooLargeError struct{ Size, Limit int }

func (e *TooLargeError) Error() string {
	return fmt.Sprintf("commitlog: record of %d bytes exceeds the limit of %d", e.Size, e.Limit)
}

// CorruptError reports corruption so severe that the log cannot determine which records to replay.
type CorruptError struct {
	Segment uint64
	Offset  uint32
	File    string
	Reason  string
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("commitlog: replay segment %d: corrupt at offset %d of %s: %s", e.Segment, e.Offset, e.File,
		e.Reason)
}
