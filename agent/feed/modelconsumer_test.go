package feed_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"helenus/internal/test/testenv"
)

// TestConsumerModel tries every order of events for one key whose table is created again with another partition key,
// which moves it from lane 0 to lane 1. The consumer reads the rows and the control events at any pace, and remembers
// no deletion. Unless the row has changed since the consumer's last resolved time, the consumer must have it.
// At a resolved time, it must also be the last event of its key, which is all that Kafka's compaction keeps.
// TestModel covers the replicas, so a read is one step here.
func TestConsumerModel(t *testing.T) {
	testenv.Slow(t)
	for _, f := range []fault{none, sameTerm, unrecorded, earlyDeletion, earlyResolved, earlyScan} {
		t.Run(string(f), func(t *testing.T) {
			count, trace := searchPipeline(f)
			if (trace == nil) != (f == none) {
				t.Errorf("unexpected result")
			}
			t.Logf("%d states\n%s", count, strings.Join(trace, "\n"))
		})
	}
}

const (
	sameTerm      fault = "8: a new table does not raise the term"
	unrecorded    fault = "8: a lane publishes a table that the record lacks"
	earlyDeletion fault = "16: a deletion does not wait for the rows before it"
	earlyResolved fault = "16: a resolved time does not wait for the rows before it"
	earlyScan     fault = "12: a scan does not wait for the batches of a former table"
)

type op uint8

const (
	noEvent op = iota
	rowEvent
	deleteRange
	scanEnd
	resolved
)

// message is an event in a topic.
type message struct {
	op      op
	lane    uint8
	version uint8 // of a row, or below which a control event deletes
	value   uint8 // of a row, where 0 means deleted; for resolved, pipeline.changes
	offset  uint8 // of a control event: the end of the rows' topic
}

// topic has the messages that the consumer has not applied yet.
type topic struct {
	unread     [8]message
	start, end uint8
}

func (t *topic) append(m message) {
	t.unread[t.end-t.start] = m
	t.end++
}

func (t *topic) take() message {
	m := t.unread[0]
	copy(t.unread[:], t.unread[1:])
	t.unread[len(t.unread)-1] = message{}
	t.start++
	return m
}

type pipelineLane struct {
	count                     uint8
	written, deleted, scanDue bool    // the work that waits: a write, a range deletion and a scan
	unfenced                  bool    // its bit in feedProgress.Unfenced
	row, control              message // read, but not sent
}

type pipeline struct {
	table, value, changes uint8 // table is also the lane of the key
	recorded, term        uint8 // in the feed's record
	lanes                 [2]pipelineLane
	rows, control         topic
	last                  uint8 // the value of the last event in rows

	copy      message
	watermark uint8 // changes, as of the consumer's last resolved time

	writes, deletions, scans, resolves uint8 // how many more may happen
}

func searchPipeline(f fault) (count int, trace []string) {
	start := pipeline{
		value:     1,
		last:      1,
		lanes:     [2]pipelineLane{{count: 9}},
		copy:      message{op: rowEvent, version: 9, value: 1},
		writes:    1,
		deletions: 1,
		scans:     1,
		resolves:  1,
	}
	type origin struct {
		parent int
		step   string
	}
	states, origins := []pipeline{start}, []origin{{}}
	seen := map[pipeline]bool{start: true}
	for i := 0; i < len(states); i++ {
		if why := states[i].wrong(); why != "" {
			trace = []string{"=> " + why}
			for ; i > 0; i = origins[i].parent {
				trace = append(trace, origins[i].step)
			}
			slices.Reverse(trace)
			break
		}
		emit := func(t pipeline, step string) {
			if !seen[t] {
				seen[t] = true
				states, origins = append(states, t), append(origins, origin{i, step})
			}
		}
		states[i].changeTable(f, emit)
		states[i].publish(0, f, emit)
		states[i].publish(1, f, emit)
		states[i].consume(f, emit)
	}
	return len(states), trace
}

func (s pipeline) wrong() string {
	if s.watermark == s.changes && s.copy.value != s.value {
		return fmt.Sprintf("the table has the value %d, the consumer %d", s.value, s.copy.value)
	}
	if next := s.rows.unread[0]; next.lane > s.copy.lane && next.version <= s.copy.version {
		return "a row of the new table has no higher version than that of the old one"
	}
	if s.isCaughtUp() && s.value != 0 && s.last != s.value {
		return fmt.Sprintf("the table has the value %d, a compacted topic %d", s.value, s.last)
	}
	return ""
}

func (s pipeline) isCaughtUp() bool {
	idle := func(l pipelineLane) bool { return l == pipelineLane{count: l.count} }
	return s.recorded == s.table && idle(s.lanes[0]) && idle(s.lanes[1])
}

func (s pipeline) changeTable(f fault, emit func(pipeline, string)) {
	change := func(value uint8) pipeline {
		t := s
		t.value = value
		t.changes++
		return t
	}
	if s.writes > 0 {
		t := change(2)
		t.writes--
		t.lanes[s.table].written = true
		emit(t, "a client writes the row")
	}
	if s.deletions > 0 {
		t := change(0)
		t.deletions--
		t.lanes[s.table].deleted = true
		emit(t, "a client deletes the partition")
	}
	if s.table == 0 {
		t := change(0)
		t.table = 1
		t.lanes[0].written, t.lanes[0].deleted = false, false
		emit(t, "the table is created again")
	}
	if s.recorded != s.table {
		t := s
		t.recorded = s.table
		t.lanes[0].scanDue, t.lanes[1].scanDue = true, true
		t.lanes[0].unfenced, t.lanes[1].unfenced = f != earlyScan, f != earlyScan
		if f != sameTerm {
			t.term++
		}
		emit(t, "the record gets the new table")
	}
	if s.scans > 0 {
		t := s
		t.scans--
		t.lanes[s.table].scanDue = true
		emit(t, "a scan is requested")
	}
	if s.resolves > 0 && s.isCaughtUp() {
		t := s
		t.resolves--
		t.control.append(message{op: resolved, value: s.changes, offset: s.rows.end})
		emit(t, "a resolved time is sent")
	}
}

func (s pipeline) publish(lane uint8, f fault, emit func(pipeline, string)) {
	l, name := s.lanes[lane], [...]string{"lane 0 ", "lane 1 "}[lane]
	if l.row.op != noEvent || l.control.op != noEvent {
		t := s
		if l.row.op != noEvent {
			t.rows.append(l.row)
			t.last = l.row.value
		}
		if l.control.op != noEvent {
			l.control.offset = t.rows.end
			t.control.append(l.control)
		}
		t.lanes[lane].row, t.lanes[lane].control = message{}, message{}
		emit(t, name+"sends")
		return
	}
	if s.recorded != s.table && f != unrecorded {
		return
	}
	read := func(control op) pipeline {
		t := s
		u := &t.lanes[lane]
		u.count += 2
		version := s.term<<5 | u.count
		if s.table == lane && (s.value != 0 || control == noEvent) {
			u.row = message{op: rowEvent, lane: lane, version: version, value: s.value}
		}
		if control != noEvent {
			u.control = message{op: control, lane: lane, version: version - 1}
		}
		return t
	}
	if l.written {
		t := read(noEvent)
		t.lanes[lane].written = false
		emit(t, name+"reads the written row")
	}
	if l.deleted {
		t := read(deleteRange)
		t.lanes[lane].deleted = false
		emit(t, name+"reads the deleted range")
	}
	if l.unfenced {
		t := s
		t.lanes[lane].unfenced = false
		emit(t, name+"has no batch of the former table left")
	}
	if l.scanDue && !s.lanes[0].unfenced && !s.lanes[1].unfenced {
		t := read(scanEnd)
		t.lanes[lane].scanDue = false
		emit(t, name+"scans")
	}
}

func (s pipeline) consume(f fault, emit func(pipeline, string)) {
	if s.rows.start < s.rows.end {
		t := s
		if m := t.rows.take(); m.version > s.copy.version {
			t.copy = m
		}
		if t.copy.value == 0 {
			t.copy = message{}
		}
		emit(t, "the consumer applies a row")
	}
	if s.control.start == s.control.end {
		return
	}
	t := s
	m := t.control.take()
	hasty := f == earlyDeletion
	if m.op == resolved {
		hasty = f == earlyResolved
	}
	if s.rows.start < m.offset && !hasty {
		return
	}
	selected := m.op == deleteRange || m.lane == s.copy.lane
	if m.op == resolved {
		t.watermark = m.value
	} else if selected && s.copy.version < m.version {
		t.copy = message{}
	}
	emit(t, [...]string{deleteRange: "the consumer applies delete_range", scanEnd: "the consumer applies scan_end",
		resolved: "the consumer applies resolved"}[m.op])
}
