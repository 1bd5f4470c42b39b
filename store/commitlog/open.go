package commitlog

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"helenus/internal/vfs"
)

// openScan is what Open has found in the log's directory: the segments to replay, and the files that are free for
// reuse.
type openScan struct {
	live []foundSegment // oldest first, without gaps
	free []*slot
}

// foundSegment is one segment that may have to be replayed.
type foundSegment struct {
	segmentHeader
	slot     *slot // nil if the segment's file is missing
	headless bool  // the header is unreadable and was reconstructed
}

// Open opens the log in dir, creating the directory if necessary. It reads only headers and modifies no file. Replay
// must be called before the first append. The caller must hold a lock that excludes other processes.
func Open(fs vfs.FS, dir string, opts Options) (*Log, error) {
	opts, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}
	l := &Log{fs: fs, dir: dir, opts: opts, nextSlot: 1,
		wake: make(chan struct{}, 1), complete: make(chan struct{}, 1),
		stopped: make(chan struct{}), completed: make(chan struct{}),
		prepare: make(chan struct{}, 1), prepared: make(chan struct{})}
	l.space = sync.NewCond(&l.mu)
	l.setArchiveBytesLocked(opts.ArchiveBytes)
	if err := fs.MkdirAll(dir); err != nil {
		return nil, fmt.Errorf("commitlog: open: %w", err)
	}
	if err := l.readCatalog(); err != nil {
		return nil, fmt.Errorf("commitlog: open: %w", err)
	}
	if err := l.findWitness(); err != nil {
		return nil, fmt.Errorf("commitlog: open: %w", err)
	}
	if err := l.scanDir(); err != nil {
		return nil, err
	}
	return l, nil
}

// slotNamed returns the slot whose file has the given name, or nil if that is no segment file.
func slotNamed(name string) *slot {
	s := &slot{}
	if _, err := fmt.Sscanf(name, slotPattern, &s.number); err != nil || fmt.Sprintf(slotPattern, s.number) != name {
		return nil
	}
	return s
}

// scanDir classifies the directory's files as live segments or free files.
func (l *Log) scanDir() error {
	names, err := l.fs.List(l.dir)
	if err != nil {
		return fmt.Errorf("commitlog: open: %w", err)
	}

	a := &l.archive
	a.exists = slices.Contains(names, continuityName)
	a.mayExist = a.exists
	a.gap = a.gap || !a.exists
	a.markDue = true

	var all []foundSegment
	var headless []*slot
	for _, name := range names {
		s := slotNamed(name)
		if s == nil {
			continue
		}
		l.nextSlot = max(l.nextSlot, s.number+1)
		h, ok, err := l.readHeader(s)
		if err != nil {
			return fmt.Errorf("commitlog: open %s: %w", name, err)
		}
		if ok {
			all = append(all, foundSegment{segmentHeader: h, slot: s})
		} else {
			headless = append(headless, s)
		}
	}

	headless, err = l.chooseLive(all, headless)
	if err != nil {
		return err
	}
	return l.freeHeadless(headless)
}

func (l *Log) readHeader(s *slot) (h segmentHeader, ok bool, err error) {
	f, err := l.fs.OpenRead(l.slotPath(s.number))
	if err != nil {
		return h, false, err
	}
	defer f.Close()
	s.size, err = f.Size()
	if err != nil {
		return h, false, err
	}
	buf := make([]byte, headerSize)
	n, err := f.ReadAt(buf, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return h, false, err
	}
	return parseSegmentHeader(buf[:n])
}

// liveMax limits the number of live segments. Without it, a bad value of firstLive in a header could make Open look for
// billions of segments.
const liveMax = 1 << 16

// chooseLive selects the segments to replay, which the newest segment header declares live. If a segment's header or
// file is lost, it uses the copy of the header in the catalog.
//
// headless lists the files whose header is unreadable. chooseLive returns the headless files that turn out not to hold
// a live segment.
func (l *Log) chooseLive(all []foundSegment, headless []*slot) ([]*slot, error) {
	var newest segmentHeader
	if c := l.catalog.newest(); c != nil {
		newest = c.segmentHeader
	}
	for _, seg := range all {
		if seg.id >= newest.id {
			newest = seg.segmentHeader
		}
	}
	if newest.id-newest.firstLive > liveMax {
		return nil, &CorruptError{
			Segment: newest.id,
			File:    l.dir,
			Reason:  fmt.Sprintf("segment header has an implausible first live segment %d", newest.firstLive),
		}
	}

	for id := newest.firstLive; id <= newest.id && id > 0; id++ {
		seg, err := l.findSegment(id, all, headless)
		if err != nil {
			return nil, err
		}
		headless = slices.DeleteFunc(headless, func(s *slot) bool { return s == seg.slot })
		l.found.live = append(l.found.live, seg)
	}

	old := slices.DeleteFunc(all, func(seg foundSegment) bool { return seg.id >= newest.firstLive })
	for _, seg := range old {
		l.found.free = append(l.found.free, seg.slot)
	}
	l.retainFound(old)
	return headless, nil
}

// findSegment finds the file that holds the segment with the given id. It first searches the list all, which has the
// files with a readable header. It then searches headless, the files with an unreadable header. One of those is chosen
// if the catalog assigns it to the segment, or if its first block of records carries the segment's id. If no file is
// found, the result has a nil slot.
func (l *Log) findSegment(id uint64, all []foundSegment, headless []*slot) (foundSegment, error) {
	known, listed := l.catalog.segments[id]
	var out *foundSegment
	for i := range all {
		switch {
		case all[i].id != id:
		case out == nil || (listed && all[i].slot.number == known.slot):
			out = &all[i]
		case !listed || out.slot.number != known.slot:
			return foundSegment{}, l.corrupt(all[i], 0,
				"another file holds the same segment; move the duplicate out of the directory")
		}
	}
	if out != nil {
		return *out, nil
	}

	for _, s := range headless {
		if listed && s.number == known.slot {
			return foundSegment{known.segmentHeader, s, true}, nil
		}
		h, err := l.firstBlockOf(s)
		if err != nil {
			return foundSegment{}, err
		}
		if !listed && h.id == id {
			h.firstLive = id
			return foundSegment{h, s, true}, nil
		}
	}

	h := known.segmentHeader
	if !listed {
		h = segmentHeader{
			id:          id,
			firstLive:   id,
			segmentSize: uint32(l.opts.SegmentSize),
			blockSize:   uint32(l.opts.BlockSize),
		}
	}
	return foundSegment{h, nil, true}, nil
}

// freeHeadless marks the given files as free for reuse. They have unreadable headers, and chooseLive has not matched
// them to any live segment.
//
// It fails if the records in one of the files belong to a segment that is newer than all known segments. Such a segment
// has lost both its header and its catalog entry, so there is no way to tell what must be replayed.
func (l *Log) freeHeadless(headless []*slot) error {
	newest := uint64(0)
	if n := len(l.found.live); n > 0 {
		newest = l.found.live[n-1].id
	}
	for _, s := range headless {
		h, err := l.firstBlockOf(s)
		if err != nil {
			return err
		}
		if h.id > newest {
			return &CorruptError{Segment: h.id, File: l.slotPath(s.number),
				Reason: "unreadable header and no catalog entry; move this file away to start without its writes"}
		}
		l.found.free = append(l.found.free, s)
	}
	slices.SortFunc(l.found.free, func(a, b *slot) int { return a.number - b.number })
	return nil
}

// firstBlockOf reconstructs a file's segment header from its first record block, trying each block size. It returns ID
// 0 if there is no such block.
func (l *Log) firstBlockOf(s *slot) (h segmentHeader, err error) {
	f, err := l.fs.OpenRead(l.slotPath(s.number))
	if err != nil {
		return h, fmt.Errorf("commitlog: open: %w", err)
	}
	defer f.Close()
	buf := make([]byte, 2*maxBlockSize)
	n, err := f.ReadAt(buf, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return h, fmt.Errorf("commitlog: open %s: %w", l.slotPath(s.number), err)
	}
	for size := minBlockSize; size <= maxBlockSize && 2*size <= n; size *= 2 {
		b, _, ok := parseBlock(buf[size : 2*size])
		if !ok || b.index != 1 || b.group != 1 || b.flags&flagFirst == 0 || b.segment == 0 {
			continue
		}
		h = segmentHeader{id: b.segment, firstLive: b.segment, segmentSize: uint32(s.size), blockSize: uint32(size)}
		if h.check() == nil {
			return h, nil
		}
	}
	return segmentHeader{}, nil
}

func (l *Log) corrupt(seg foundSegment, offset uint32, reason string) error {
	return &CorruptError{Segment: seg.id, Offset: offset, File: l.slotPath(seg.slot.number), Reason: reason}
}
