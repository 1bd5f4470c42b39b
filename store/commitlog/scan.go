package commitlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"helenus/internal/vfs"
)

// scanner reads the records of one segment. After a bad block it continues with the next good one, whose header says
// where its first record starts.
type scanner struct {
	log      *Log
	seg      foundSegment
	group    uint32 // group of the last good block
	inGroup  bool   // that block was not the last of its group
	checked  bool   // an earlier pass has verified the records
	record   []byte // a record that spans blocks, assembled so far
	recordAt uint32
	fileSize uint32
	end      uint32 // end offset of the last good block

	faulty      bool // set whenever something unreadable is skipped
	gap         *gap // non-nil while searching for the next record start
	gaps        []gap
	corruptions []Corruption
}

// gap is a byte range from which no record can be decoded.
type gap struct {
	from  uint32
	to    uint32
	block uint32 // offset of the first bad block
	// A gap is a run of consecutive bad blocks. garbageEnd is the end of the last block in the current gap that holds
	// garbage, or 0 if there is none. A block that is all zeros or belongs to another segment is not garbage, because
	// that is how an unwritten block looks.
	garbageEnd uint32
	group      uint32 // the group that was expected
	reason     string
}

const readSize = 256 << 10

// scan calls fn with the body of each record and returns the offset at which the records end. sealedAt is the known end
// of the segment, or 0 if it is unknown, as for the newest segment, whose tail may be torn.
func (s *scanner) scan(sealedAt uint32, fn func(Position, []byte) error) (end uint32, err error) {
	s.end = s.seg.blockSize
	stop := s.seg.segmentSize
	if sealedAt != 0 {
		stop = sealedAt
	}
	if s.seg.slot != nil {
		s.fileSize = uint32(min(s.seg.slot.size, int64(s.seg.segmentSize)))
		f, err := s.log.fs.OpenRead(s.log.slotPath(s.seg.slot.number))
		if err != nil {
			return 0, fmt.Errorf("commitlog: replay segment %d: %w", s.seg.id, err)
		}
		defer f.Close()
		if err := s.blocks(f, s.seg.blockSize, stop, fn); err != nil {
			return 0, err
		}
	}
	if sealedAt != 0 {
		s.finishSealed(sealedAt)
		return sealedAt, nil
	}
	s.finishNewest()
	return s.end, nil
}

// blocks reads a file block by block. The missing part of a truncated file reads as zeros.
func (s *scanner) blocks(f vfs.File, from, to uint32, fn func(Position, []byte) error) error {
	buf := make([]byte, max(int(s.seg.blockSize), min(readSize, int(to-min(from, to)))))
	for from < to {
		part := buf[:min(len(buf), int(to-from))]
		n, err := f.ReadAt(part, int64(from))
		if err != nil && !errors.Is(err, io.EOF) {
			return fmt.Errorf("commitlog: read segment %d: %w", s.seg.id, err)
		}
		clear(part[n:])
		for len(part) > 0 {
			if err := s.block(from, part[:s.seg.blockSize], fn); err != nil {
				return err
			}
			part = part[s.seg.blockSize:]
			from += s.seg.blockSize
		}
	}
	return nil
}

func (s *scanner) block(off uint32, block []byte, fn func(Position, []byte) error) error {
	h, body, ok := parseBlock(block)
	if !ok || h.segment != s.seg.id || h.index != off/s.seg.blockSize {
		s.bad(off, block)
		return nil
	}
	s.end = off + s.seg.blockSize
	if s.gap == nil && !s.follows(h) {
		s.openGap(off, off, "block out of order")
	}
	at := off + blockHeaderSize
	if s.gap != nil {
		if h.first == 0 { // the whole block continues an earlier record
			s.group, s.inGroup = h.group, h.flags&flagLast == 0
			return nil
		}
		at = off + uint32(h.first)
		body = body[h.first-blockHeaderSize:]
		s.closeGap(at)
	}
	return s.parseRecords(off, at, h, body, fn)
}

// follows reports whether a block is a valid successor of the previous one.
func (s *scanner) follows(h blockHeader) bool {
	if s.inGroup {
		return h.group == s.group && h.flags&flagFirst == 0
	}
	return h.group == s.group+1 && h.flags&flagFirst != 0
}

// expectedGroup returns the group that the next block must belong to.
func (s *scanner) expectedGroup() uint32 {
	if s.inGroup {
		return s.group
	}
	return s.group + 1
}

// openGap opens a gap, which includes any partially assembled record.
func (s *scanner) openGap(off, block uint32, reason string) {
	if len(s.record) > 0 {
		off = s.recordAt
		s.record = s.record[:0]
	}
	s.gap = &gap{from: off, block: block, group: s.expectedGroup(), reason: reason}
	s.faulty = true
}

// bad handles a block that fails its checksum or does not belong at this place in the segment. It opens a gap, or
// extends the one that is open.
func (s *scanner) bad(off uint32, block []byte) {
	reason, solid := "block checksum mismatch", true
	if off >= s.fileSize {
		reason = fmt.Sprintf("file is truncated to %d bytes", s.fileSize)
		solid = false
	} else if blank(block) {
		reason, solid = "block is all zeros", false
	} else if h, _, ok := parseBlock(block); ok && h.segment != s.seg.id {
		reason = fmt.Sprintf("block belongs to segment %d", h.segment)
		solid = false
	}
	s.faulty = true
	if s.gap == nil {
		s.openGap(off, off, reason)
	}
	if solid {
		s.gap.garbageEnd = off + s.seg.blockSize
	}
}

func (s *scanner) closeGap(to uint32) {
	s.gap.to = to
	s.gaps = append(s.gaps, *s.gap)
	s.gap = nil
}

func (s *scanner) add(d Corruption) {
	d.Segment = s.seg.id
	if s.seg.slot != nil {
		d.File = s.log.slotPath(s.seg.slot.number)
	}
	s.corruptions = append(s.corruptions, d)
	s.faulty = true
}

// finishSealed reports the gaps of a segment with a known end. All of it was durable, so every gap is corruption.
func (s *scanner) finishSealed(end uint32) {
	if s.gap != nil {
		s.closeGap(end)
	}
	if !s.empty(end) {
		s.addGaps()
	}
}

// finishNewest determines where the newest segment ends. The end of any other segment is recorded in its successor's
// header. A group is written only after the previous one is durable, so a crash can tear only the last group. The
// segment therefore ends at the first gap in the last group, and any gap in an earlier group is corruption.
func (s *scanner) finishNewest() {
	size := s.seg.segmentSize
	if s.empty(size) {
		return
	}
	if s.gap != nil && (s.gap.garbageEnd > 0 || s.gap.from < s.end) {
		s.closeGap(max(s.gap.garbageEnd, s.end))
	}
	for i, g := range s.gaps {
		if g.group < s.group {
			continue
		}
		s.add(Corruption{From: g.from, To: max(s.end, s.gaps[len(s.gaps)-1].to), Reason: g.reason, Unconfirmed: true})
		s.end, s.gaps = g.block, s.gaps[:i]
		break
	}
	s.addGaps()
	if s.fileSize < size {
		s.add(Corruption{
			From:   max(s.end, s.fileSize),
			To:     size,
			Reason: fmt.Sprintf("file is truncated to %d bytes", s.fileSize),
		})
	} else if s.log.catalog.reaches(Position{s.seg.id, s.end}) {
		s.add(Corruption{From: s.end, To: size, Reason: "segment ends before records that the catalog refers to"})
	}
}

// empty reports whether the whole segment is lost, and records the corruption if so.
func (s *scanner) empty(size uint32) bool {
	switch {
	case s.seg.slot == nil:
		s.add(Corruption{To: size, Reason: "segment file is missing"})
	case s.seg.headless && s.group == 0:
		s.add(Corruption{
			To:     size,
			Reason: fmt.Sprintf("no valid block in the segment file of %d bytes", s.seg.slot.size),
		})
	default:
		return false
	}
	return true
}

func (s *scanner) addGaps() {
	for _, g := range s.gaps {
		s.add(Corruption{From: g.from, To: g.to, Reason: g.reason})
	}
	if s.seg.headless {
		s.add(Corruption{
			To:        headerSize,
			Reason:    "unreadable segment header, recovered from the catalog",
			Recovered: true,
		})
	}
}

// parseRecords parses the records in a good block, starting at offset at.
func (s *scanner) parseRecords(off, at uint32, h blockHeader, body []byte, fn func(Position, []byte) error) error {
	for len(body) > 0 && s.gap == nil {
		if len(s.record) == 0 {
			s.recordAt = at
		}

		need := frameSize
		if have := s.record; len(have) >= frameSize || (len(have) == 0 && len(body) >= frameSize) {
			if len(have) == 0 {
				have = body
			}
			size := binary.LittleEndian.Uint32(have)
			if size == 0 || size > s.seg.segmentSize {
				s.openGap(at, off, "invalid record size")
				break
			}
			need += int(size)
		}

		n := min(need-len(s.record), len(body))
		part := body[:n:n]
		body = body[n:]
		at += uint32(n)
		if n < need || need == frameSize {
			s.record = append(s.record, part...)
			part = s.record
		}

		if len(part) == need && need > frameSize {
			if err := s.emit(part, fn); err != nil {
				return err
			}
			s.record = s.record[:0]
		}
	}

	s.group, s.inGroup = h.group, h.flags&flagLast == 0
	if !s.inGroup && len(s.record) > 0 {
		s.openGap(off, off, "record is truncated at the end of its group")
	}
	return nil
}

// emit verifies a complete record and passes it to fn. If the checksum is wrong, the record's size cannot be trusted
// either, so the scanner opens a gap and resynchronizes.
func (s *scanner) emit(record []byte, fn func(Position, []byte) error) error {
	body := record[frameSize:]
	if !s.checked {
		if !frameIntact(record) {
			s.record = s.record[:0]
			s.openGap(s.recordAt, s.recordAt/s.seg.blockSize*s.seg.blockSize, "record checksum mismatch")
			return nil
		}
	}
	switch body[0] {
	case kindData, kindMarker, kindClosed, kindDatedData, kindTime, kindNote:
	default:
		return s.log.corrupt(s.seg, s.recordAt,
			fmt.Sprintf("unknown record kind %d, probably written by a newer release", body[0]))
	}
	if !s.checked && !wellFormed(body) {
		s.add(Corruption{From: s.recordAt, To: s.recordAt + uint32(len(record)), Reason: "malformed record body"})
		return nil
	}
	return fn(Position{s.seg.id, s.recordAt}, body)
}

func wellFormed(body []byte) bool {
	switch body[0] {
	case kindData, kindDatedData:
		return len(body) >= dataOverhead && checkTables(body)
	case kindMarker:
		return len(body) == markerSize
	case kindTime:
		return len(body) == timeSize
	}
	return true
}

func checkTables(body []byte) bool {
	n := tablesBytes(body)
	return n > 0 && n <= len(body)-dataOverhead
}
