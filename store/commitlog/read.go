package commitlog

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
)

// Archived is a record that Read delivers. It is valid only during the callback.
type Archived struct {
	Pos     Position
	Kind    Kind
	Second  int64  // Mark only
	Payload []byte // Mutation and Note only
}

// Kind says what an Archived is.
type Kind uint8

// The kinds of Archived.
const (
	// Mutation is a record from Append. It takes its second from the last Mark.
	Mutation Kind = iota + 1
	// Note is a record from AppendNote. It takes its second from the last Mark.
	Note
	// Mark is a time mark. Seconds may repeat, but go back only after a Gap.
	Mark
	// Gap means that records after the previous position may be missing, or that the clock has jumped. The next record
	// is a Mark, and the Gap's position is just before it.
	Gap
)

// Read calls fn, in log order, for the durable records after the first position and up to the second. It does not delay
// appends. An error from fn stops it, and is returned as it is.
//
// after may be any position that Read or Seal has returned, even before a restart. If it is zero or not in the log,
// Read begins with a Gap. A Gap is delivered only together with the next Mark, so upTo should come from Seal.
func (l *Log) Read(after, upTo Position, fn func(*Archived) error) error {
	r := reader{log: l, after: after, upTo: upTo, fn: fn}
	segments, beyond := l.readable(after)
	if beyond {
		r.after = Position{}
	}
	expected := r.after.Segment
	for _, seg := range segments {
		if seg.id > upTo.Segment {
			break
		}
		r.lost = r.lost || seg.id != expected
		expected = seg.id + 1
		if err := r.readSegment(seg); errors.Is(err, errEnough) {
			break
		} else if err != nil {
			return err
		}
	}
	return nil
}

// readableSegment is the durable part of a segment. Its file may be recycled or deleted while it is read. That is
// safe, because every block names its segment.
type readableSegment struct {
	foundSegment
	end uint32
}

// readable returns the segments from after.Segment on, or all segments if after is beyond the end of the log.
func (l *Log) readable(after Position) (out []readableSegment, beyond bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	beyond = after.Compare(l.appended) > 0 && after.Segment >= l.live[len(l.live)-1].id
	for _, seg := range slices.Concat(l.archive.retained, l.clean, l.live) {
		hasDurableData := seg.slot != nil && seg.durable > 0
		if hasDurableData && (beyond || seg.id >= after.Segment) {
			out = append(out, readableSegment{foundSegment{segmentHeader: seg.segmentHeader, slot: seg.slot},
				seg.durable})
		}
	}
	return out, beyond
}

// reader is the state of one Read.
type reader struct {
	log         *Log
	after, upTo Position
	fn          func(*Archived) error
	lost        bool // a Gap is due, and records are skipped until the next time mark
	out         Archived
}

var errEnough = errors.New("commitlog: read past the last position")

func (r *reader) readSegment(seg readableSegment) error {
	f, err := r.log.fs.OpenRead(r.log.slotPath(seg.slot.number))
	if errors.Is(err, fs.ErrNotExist) {
		r.lost = true
		return nil
	}
	if err != nil {
		return fmt.Errorf("commitlog: read segment %d: %w", seg.id, err)
	}
	defer f.Close()
	s, from := &scanner{log: r.log, seg: seg.foundSegment}, seg.blockSize
	if seg.id == r.after.Segment {
		// An open gap makes the scanner look for the first record that starts in the block.
		s.gap = &gap{}
		from = max(from, r.after.Offset/seg.blockSize*seg.blockSize)
		r.lost = r.lost || r.after.Offset >= seg.end // the end of the segment was lost after it had been read
	}
	err = s.blocks(f, from, seg.end, func(pos Position, body []byte) error {
		r.lost, s.faulty = r.lost || s.faulty, false
		return r.deliver(pos, body)
	})
	r.lost = r.lost || s.faulty
	return err
}

func (r *reader) deliver(pos Position, body []byte) error {
	if pos.Compare(r.upTo) > 0 {
		return errEnough
	}
	if pos.Compare(r.after) <= 0 {
		return nil
	}
	switch kind := body[0]; {
	case kind == kindData: // written while archiving was off
		r.lost = true
	case kind == kindTime:
		second, flagged := parseTime(body)
		before := Position{pos.Segment, pos.Offset - 1}
		if (r.lost || flagged) && before != r.after {
			if err := r.emit(Archived{Pos: before, Kind: Gap}); err != nil {
				return err
			}
		}
		r.lost = false
		return r.emit(Archived{Pos: pos, Kind: Mark, Second: second})
	case r.lost:
	case kind == kindDatedData:
		return r.emit(Archived{Pos: pos, Kind: Mutation, Payload: body[dataOverhead+tablesBytes(body):]})
	case kind == kindNote:
		return r.emit(Archived{Pos: pos, Kind: Note, Payload: body[1:]})
	}
	return nil
}

func (r *reader) emit(a Archived) error {
	r.out = a
	return r.fn(&r.out)
}
