package commitlog

import (
	"fmt"
	"maps"

	"helenus/internal/assert"
	"helenus/internal/vfs"
)

// segment is a numbered part of the log. It is stored in a reusable file, called a slot.
type segment struct {
	segmentHeader                    // firstLive is as of the segment's start
	end           uint32             // end offset of its last sealed group
	durable       uint32             // end offset of its last durable group; 0 if there is none
	groups        uint32             // number of sealed groups
	dirty         map[TableID]uint32 // tables that need it, with the offset of their last record
	discarded     map[TableID]uint32 // the entries that have left dirty; see checkRetireLocked
	slot          *slot              // nil until its first group is written, or when its file is lost
}

func (l *Log) newSegment(id, firstLive uint64, previousEnd uint32) *segment {
	return &segment{segmentHeader: segmentHeader{id: id, firstLive: firstLive, previousEnd: previousEnd,
		segmentSize: uint32(l.opts.SegmentSize), blockSize: uint32(l.opts.BlockSize),
		lastSecond: l.archive.last.second},
		end: uint32(l.opts.BlockSize), dirty: map[TableID]uint32{}}
}

// slot is a segment file, which is reused for successive segments.
type slot struct {
	number int
	size   int64
	seg    *segment // the current segment; nil if free
	file   vfs.File // open while the segment takes groups
}

const slotPattern = "commitlog-%08d.log"

func (l *Log) slotPath(number int) string {
	return vfs.Join(l.dir, fmt.Sprintf(slotPattern, number))
}

// rollLocked starts the next segment. The syncer assigns the segment a file later, when it writes the segment's first
// group. The header's firstLive is nevertheless fixed here. By the time that the header is written, a later discard
// marker may have retired more segments. That marker might never become durable, so the header must not rely on it.
func (l *Log) rollLocked() {
	old := l.live[len(l.live)-1]
	assert.That(old.groups > 0, "commitlog: segment %d left empty", old.id)
	l.retireLocked(len(l.live))
	next := l.newSegment(old.id+1, old.id+1, old.end)
	if len(l.live) > 0 {
		next.firstLive = l.live[0].id
	}
	l.live = append(l.live, next)

	if l.opts.OnSegment != nil {
		l.opts.OnSegment(int64(len(l.live)) * int64(l.opts.SegmentSize))
	}
}

// retireLocked moves the oldest segments from l.live to l.clean, as long as no table needs them. The argument limits
// how many are moved. Segments are retired strictly in order. If a newer segment were dropped before an older one,
// replay could resurrect data that the newer segment had deleted.
func (l *Log) retireLocked(max int) {
	n := 0
	for n < max && len(l.live[n].dirty) == 0 && l.checkRetireLocked(l.live[n]) == nil {
		n++
	}
	if n > 0 {
		retired := l.live[n-1].id
		maps.DeleteFunc(l.marked, func(_ TableID, upTo Position) bool { return upTo.Segment <= retired })
	}
	l.clean = append(l.clean, l.live[:n]...)
	l.live = append(l.live[:0], l.live[n:]...)
}

// checkRetireLocked verifies that a discard marker covers the last record of every table in a segment. If there is none
// for a table, the table needs the segment again, so that its next flush releases it.
func (l *Log) checkRetireLocked(seg *segment) (refused error) {
	for table, offset := range seg.discarded {
		last := Position{seg.id, offset}
		if upTo := l.marked[table]; upTo.Compare(last) < 0 {
			seg.dirty[table] = offset
			violation := fmt.Errorf("table %x has a record at %s, but is flushed only up to %s", table, last, upTo)
			refused = l.opts.Refusals.Check(assert.DiscardCommitLog, violation)
		}
	}
	return refused
}

// discard records that a table no longer needs the segment.
func (seg *segment) discard(table TableID) {
	if seg.discarded == nil {
		seg.discarded = map[TableID]uint32{}
	}
	seg.discarded[table] = seg.dirty[table]
	delete(seg.dirty, table)
}

// openSegment assigns a file to seg, writes and syncs the segment's header, and updates the catalog. Once the header is
// durable, the segments before its firstLive are no longer part of the log, so openSegment also frees their files. It
// may be called again after a StalledError.
func (l *Log) openSegment(seg *segment) error {
	if l.active == nil || l.active.seg != seg {
		if l.active != nil {
			err := l.active.file.Close()
			l.active = nil
			if err != nil {
				return err
			}
		}

		s, err := l.takeSlot()
		if err != nil {
			return stalledBy(err)
		}
		l.active = s

		header := make([]byte, 0, l.opts.BlockSize)
		header = appendSegmentHeader(header, seg.segmentHeader)
		if _, err := s.file.WriteAt(header[:l.opts.BlockSize], 0); err != nil {
			return err
		}
		if err := s.file.Sync(); err != nil {
			return err
		}

		l.mu.Lock()
		s.seg, seg.slot = seg, s
		l.mu.Unlock()
	}

	if err := l.beginCatalog(seg); err != nil {
		return stalledBy(err)
	}
	if err := l.freeBefore(seg.firstLive); err != nil {
		return err
	}

	l.begun = seg
	notify(l.prepare)
	return nil
}

// takeSlot returns a recycled file or creates a new one. On error the pool is unchanged.
func (l *Log) takeSlot() (*slot, error) {
	l.TrimArchive(0)

	l.mu.Lock()
	if len(l.files) > 0 {
		s := l.files[0]
		l.mu.Unlock()
		f, err := l.fs.OpenReadWrite(l.slotPath(s.number))
		if err != nil {
			return nil, err
		}
		s.file = f
		l.mu.Lock() // files[0] is still s: other goroutines only append
		l.files = append(l.files[:0], l.files[1:]...)
		l.stats.Recycled++
		l.mu.Unlock()
		return s, nil
	}

	s := &slot{number: l.nextSlot, size: int64(l.opts.SegmentSize)}
	l.nextSlot++
	l.mu.Unlock()
	f, err := l.fs.Create(l.slotPath(s.number))
	if err != nil {
		return nil, err
	}
	s.file = f

	// The file's length is synced together with the header.
	if err = f.Preallocate(s.size); err == nil {
		err = l.fs.SyncDir(l.dir)
	}
	if err != nil {
		f.Close()
		if vfs.ResourceExhausted(err) {
			_ = l.fs.Remove(l.slotPath(s.number)) // if this fails, the next Open treats the file as free
		}
		return nil, err
	}
	return s, nil
}

// freeBefore retains, recycles or deletes the files of segments before firstLive. The durable header already excludes
// them from the log, so deletions need no sync.
func (l *Log) freeBefore(firstLive uint64) error {
	l.mu.Lock()
	var surplus []*slot
	kept := l.clean[:0]
	for _, seg := range l.clean {
		switch {
		case seg.id >= firstLive:
			kept = append(kept, seg)
		case seg.slot == nil: // never written to
		case l.archive.on.Load() && seg.durable > 0:
			seg.slot.seg = nil
			seg.dirty, seg.discarded = nil, nil
			l.archive.retained = append(l.archive.retained, seg)
		default:
			seg.slot.seg = nil
			surplus = append(surplus, l.addToPoolLocked(seg.slot)...)
		}
	}
	clear(l.clean[len(kept):])
	l.clean = kept
	l.mu.Unlock()
	l.releaseRetained(0)
	for _, s := range surplus {
		if err := l.fs.Remove(l.slotPath(s.number)); err != nil {
			return err
		}
	}
	return nil
}

// addToPoolLocked adds a free file to the pool, or returns it for deletion if it has the wrong size or the pool is
// full.
func (l *Log) addToPoolLocked(s *slot) (surplus []*slot) {
	if s.size != int64(l.opts.SegmentSize) || len(l.files) >= l.opts.FreeSegmentsMax {
		return []*slot{s}
	}
	l.files = append(l.files, s)
	return nil
}
