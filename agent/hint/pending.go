package hint

import (
	"slices"
	"sort"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// This file tracks which hints of a queue are undelivered. A hint that has been tried without success is "kept": it
// stays in its segment, and the hints behind it are sent first. The state file has only the position of the first
// undelivered hint, so after a restart the delivered hints behind a kept one are sent again, which is harmless.

// segment is one file of a queue. Hints.mu guards its fields, except number.
type segment struct {
	number  uint64
	size    int64  // counts only synced bytes
	pending []span // the undelivered hints, in order
	tried   int64  // the pending hints before this offset are kept
	retried int64  // how far the current pass over the kept hints has come
	untried untriedStarts
}

// untriedStarts has the lowest time and epoch of a segment's untried hints before an offset, and of those after it. A
// single value could advance only when all hints have been tried, which never happens if deliveries overlap flushes.
type untriedStarts struct {
	boundary int64
	before   meta.WriteStart // zero if there are none
	after    meta.WriteStart
}

// span is a run of consecutive hints, given by their offsets.
type span struct {
	from, to int64
	// addressedIn is the WritersEpoch in which these hints were readdressed, or 0. It is not stored.
	addressedIn meta.Epoch
}

// appendSpan adds a span to a sorted list, unless it is empty.
func appendSpan(spans []span, x span) []span {
	if x.from >= x.to {
		return spans
	}
	if last := len(spans) - 1; last >= 0 && spans[last].to == x.from && spans[last].addressedIn == x.addressedIn {
		spans[last].to = x.to
		return spans
	}
	return append(spans, x)
}

// grow adds a buffer of hints to the end. copies are the readdressed ones, by their offsets in the buffer.
func (s *segment) grow(bytes int64, copies []span) {
	at := s.size
	for _, c := range copies {
		s.pending = appendSpan(s.pending, span{from: at, to: s.size + c.from})
		s.pending = appendSpan(s.pending, span{s.size + c.from, s.size + c.to, c.addressedIn})
		at = s.size + c.to
	}
	s.size += bytes
	s.pending = appendSpan(s.pending, span{from: at, to: s.size})
}

// hasUntried reports whether some pending hint has not been tried.
func (s *segment) hasUntried() bool { return s.search(s.tried) < len(s.pending) }

// noteUntried is called before hints are added, none of which precedes earliest.
func (s *segment) noteUntried(earliest meta.WriteStart) {
	switch {
	case !s.hasUntried():
		s.untried = untriedStarts{boundary: s.size, after: earliest}
	case s.tried >= s.untried.boundary:
		s.untried = untriedStarts{boundary: s.size, before: s.untried.after, after: earliest}
	default:
		s.untried.after = s.untried.after.Earliest(earliest)
	}
}

// search returns the index of the first pending span that ends after an offset.
func (s *segment) search(offset int64) int {
	return sort.Search(len(s.pending), func(i int) bool { return s.pending[i].to > offset })
}

// pendingFrom returns the first pending hints at or after an offset, or an empty span at the end of the segment.
func (s *segment) pendingFrom(offset int64) span {
	i := s.search(offset)
	if i == len(s.pending) {
		return span{from: s.size, to: s.size}
	}
	x := s.pending[i]
	x.from = max(x.from, offset)
	return x
}

// replace makes kept the only pending hints between two offsets, and returns the size of the hints that it has removed.
func (s *segment) replace(from, to int64, kept []span) (removed int64) {
	// Include both neighbors, so that adjacent spans are merged.
	first, end := max(s.search(from)-1, 0), min(s.search(to)+1, len(s.pending))
	before := s.pending[first:end]
	var after []span
	for _, x := range before {
		after = appendSpan(after, span{x.from, min(x.to, from), x.addressedIn})
	}
	for _, x := range kept {
		after = appendSpan(after, x)
	}
	for _, x := range before {
		after = appendSpan(after, span{max(x.from, to), x.to, x.addressedIn})
	}
	removed = sizeOf(before) - sizeOf(after)
	s.pending = slices.Replace(s.pending, first, end, after...)
	return removed
}

func sizeOf(spans []span) (bytes int64) {
	for _, x := range spans {
		bytes += x.to - x.from
	}
	return bytes
}

// resetPendingLocked makes all hints from q.offset on pending, as they are when the node starts.
func (q *queue) resetPendingLocked() {
	from := q.offset
	for _, s := range q.segments {
		s.pending = appendSpan(nil, span{from: from, to: s.size})
		s.tried = from
		// It is unknown without reading all hints, so assume the oldest possible start.
		s.untried = untriedStarts{after: meta.WriteStart{Millis: 1}}
		from = segmentHeader
	}
	q.pruneLocked()
}

// position is where a batch starts. The zero value means that no hint is due.
type position struct {
	segment *segment
	from    int64
	end     int64 // the batch must not go beyond this offset
	retry   bool  // the batch consists of kept hints, not of untried hints
}

// spansMax limits the memory for the pending hints of a queue to 24 MiB. It takes that many changes between kept and
// delivered hints to reach it. The hints that have not been tried then wait for the kept ones.
const spansMax = 1 << 20

// keptWaitMax is how long kept hints that are due wait for the untried ones. Those never run out if deliveries overlap
// flushes, and a kept hint lowers the repairs of its table.
const keptWaitMax = time.Minute

// nextLocked returns the position of the next batch. Hints that have not been tried come first, so that kept ones
// cannot hold them back. The kept hints are sent in passes, with a pause after each. After keptWaitMax they come first,
// until one of their batches achieves nothing.
func (q *queue) nextLocked(now time.Time) position {
	untried := q.firstUntriedLocked()
	due := q.retryKeptAt
	if untried.segment != nil {
		due = due.Add(keptWaitMax)
	}
	if q.keptBytes == 0 || now.Before(due) {
		return untried
	}
	for _, s := range q.segments {
		if from := s.pendingFrom(s.retried).from; from < s.tried {
			return position{segment: s, from: from, end: s.tried, retry: true}
		}
	}
	q.schedulePassLocked(now)
	for id, t := range q.keptTables {
		if !t.recent {
			delete(q.keptTables, id)
		}
		t.recent = false
	}
	return untried
}

// firstUntriedLocked returns the position of the first hint that has not been tried, if it may be sent.
func (q *queue) firstUntriedLocked() position {
	spans := 0
	for _, s := range q.segments {
		if s.tried >= s.size {
			spans += len(s.pending)
		} else if spans < spansMax {
			return position{segment: s, from: s.tried, end: s.size}
		}
	}
	return position{}
}

// schedulePassLocked starts the pause before the next pass over the kept hints.
func (q *queue) schedulePassLocked(now time.Time) {
	q.retryKeptAt = now.Add(retryAfter)
	for _, s := range q.segments {
		s.retried = 0
	}
}

// settleLocked records the outcome of a batch that ends at the offset to: its hints leave the queue, except for kept.
// created is the time of the last hint. It reports whether any hint has left.
func (q *queue) settleLocked(at position, to int64, kept []span, created int64, now time.Time) bool {
	if !slices.Contains(q.segments, at.segment) {
		return false // the segment has been discarded meanwhile
	}

	removed := at.segment.replace(at.from, to, kept)
	if at.retry {
		at.segment.retried = to
		q.keptBytes -= removed
		if removed == 0 {
			q.retryKeptAt = now // the rest of the pass waits for the untried hints again
		}
	} else {
		if q.keptBytes == 0 && len(kept) > 0 {
			q.schedulePassLocked(now)
		}
		at.segment.tried = to
		q.keptBytes += sizeOf(kept)
		// Use the time of the last hint as an estimate for the next one, which has not been read yet.
		q.waitingSince = max(q.waitingSince, created)
		if q.keptBytes == 0 && created != 0 {
			q.oldest = created
		}
	}

	if q.keptBytes == 0 {
		q.keptTables = nil
	}
	q.shrinkLocked(removed)
	q.pruneLocked()
	return removed > 0
}

// removeLocked takes hints out of a segment without trying those before them.
func (q *queue) removeLocked(s *segment, hints []*attempt) {
	if !slices.Contains(q.segments, s) {
		return // the segment has been discarded meanwhile
	}
	for _, a := range hints {
		removed := s.replace(a.place.from, a.place.to, nil)
		if a.place.from < s.tried {
			q.keptBytes -= removed
		}
		q.shrinkLocked(removed)
	}
	if q.keptBytes == 0 {
		q.keptTables = nil
	}
	q.pruneLocked()
}

// pruneLocked removes the segments without pending hints, except for the last one, which may still grow. It then
// updates q.offset.
func (q *queue) pruneLocked() {
	last := q.segments[len(q.segments)-1]
	q.segments = slices.DeleteFunc(q.segments, func(s *segment) bool {
		delivered := s != last && len(s.pending) == 0
		if delivered {
			q.garbage = append(q.garbage, segmentName(q.host, s.number))
		}
		return delivered
	})
	q.offset = max(q.segments[0].pendingFrom(0).from, segmentHeader)
}

// keptTable describes the kept hints of one table. It is forgotten after a pass that has kept none of them.
type keptTable struct {
	earliest      meta.WriteStart // the lowest time and epoch among them
	rejectedSince int64           // 0 if the node has not rejected any
	reason        string          // of the latest rejection
	recent        bool            // one has been kept since the last pass ended
}

// keepLocked records that a hint of a table is kept. rejection is the error of the node, if it has rejected the hint.
// It reports whether that is the first rejection for the table.
func (q *queue) keepLocked(id schema.TableID, began meta.WriteStart, rejection string, now time.Time) (isFirst bool) {
	t := q.keptTables[id]
	if t == nil {
		if q.keptTables == nil {
			q.keptTables = map[schema.TableID]*keptTable{}
		}
		t = &keptTable{}
		q.keptTables[id] = t
	}
	t.earliest = t.earliest.Earliest(began)
	t.recent = true
	if rejection == "" {
		return false
	}
	t.reason = rejection
	if t.rejectedSince != 0 {
		return false
	}
	t.rejectedSince = now.UnixMilli()
	return true
}

// earliestLocked returns a start that no hint for some tables precedes, or zero if there are none. The tables of a hint
// are known only once it has been tried.
func (q *queue) earliestLocked(tables []schema.TableID) (at meta.WriteStart) {
	at = q.earliestFlushing
	if len(q.buffer) > 0 {
		at = at.Earliest(q.earliestBuffered)
	}
	for _, s := range q.segments {
		if s.hasUntried() {
			at = at.Earliest(s.untried.before.Earliest(s.untried.after))
		}
	}
	for _, id := range tables {
		if t := q.keptTables[id]; t != nil {
			at = at.Earliest(t.earliest)
		}
	}
	return at
}
