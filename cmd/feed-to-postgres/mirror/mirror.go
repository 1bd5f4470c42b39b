// Package mirror decides how the records of a changefeed's Kafka topics change a copy of its tables. It implements the
// four rules of docs/format/changefeed-events.md, and does no I/O of its own, so the simulation runs it too.
package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Mirror applies records to a Store. The partitions may be read in any order and at any pace.
type Mirror struct {
	// Progress must be stored in the same transaction as the changes to the Store.
	Progress Progress
	// SkipLost makes the Mirror go on without the records that it cannot get or use.
	SkipLost bool

	waiting []controlRecord // read, but not applied
}

// Progress is how far a copy has come.
type Progress struct {
	ControlTopic string
	// Next has the first offset that is not applied, for each partition of the topics to read. Control events add topics.
	Next map[string][]int64
	// TopicIDs has the Topic.ID to which those offsets refer.
	TopicIDs map[string]string
	// Resolved is the watermark: the copy has all writes from before this Unix second.
	Resolved int64
}

// NewProgress returns the Progress of an empty copy of the topics with a prefix.
func NewProgress(prefix string) Progress {
	control := prefix + controlSuffix
	return Progress{ControlTopic: control, Next: map[string][]int64{control: {0}}, TopicIDs: map[string]string{}}
}

const controlSuffix = ".control"

// Record is a Kafka record. Tombstones and transaction markers have no Value.
type Record struct {
	Topic      string
	Partition  int
	Offset     int64
	Key, Value []byte
	// TombstoneVersion is the header helenus.version, which only tombstones have.
	TombstoneVersion string
}

// Store holds the copy.
type Store interface {
	// Put stores a row, and Remove deletes it, unless the stored one has a higher version (rule 1).
	Put(Row)
	Remove(Row)
	// RemoveAll deletes the rows that a Deletion selects.
	RemoveAll(Deletion)
	// Expiring returns some of the rows whose NextExpiry is set and at most second, or none if there are no more.
	Expiring(ctx context.Context, second int64) ([]Row, error)
}

// Deletion selects the rows of a table that have a version less than Below, and lie in a range (rule 3). Exactly one
// of the ranges is set.
type Deletion struct {
	Table, Below string
	Slots        *Range[int]
	Positions    *Range[string]
}

// Range includes both of its ends.
type Range[T int | string] struct{ First, Last T }

// ErrLost means that the copy cannot be exact.
var ErrLost = errors.New("the copy would keep deleted rows or lack others; start with --skip-lost, and then run " +
	"ctl feed scan, after which it is exact again")

// Topic is what Kafka has of a topic at present.
type Topic struct {
	ID   string  // changes if the topic is created again; empty before Kafka 2.8
	Ends []int64 // of each partition; none if the topic does not exist
}

// lacks reports whether some offsets lie beyond the end of the topic, which means that they belong to a former topic.
func (t Topic) lacks(offsets []int64) bool { return !slices.Equal(offsets, t.limit(offsets)) }

// limit returns the nearest offsets that the topic has.
func (t Topic) limit(offsets []int64) (within []int64) {
	for i := range min(len(offsets), len(t.Ends)) {
		within = append(within, min(offsets[i], t.Ends[i]))
	}
	return within
}

// Verify must be called before a topic is read, and then from time to time, with a description that is newer than all
// records so far. With the offsets of a deleted topic, the Mirror would skip rows of its successor, or wait for ever. It
// reports whether the topic must be read from its start again.
func (m *Mirror) Verify(name string, t Topic) (rewound bool, _ error) {
	p := &m.Progress
	next, id := p.Next[name], p.TopicIDs[name]
	replaced := id != "" && id != t.ID
	waitsInVain := slices.ContainsFunc(m.waiting, func(c controlRecord) bool { return t.lacks(c.Offsets[name]) })
	switch lost := replaced || waitsInVain || t.lacks(next); {
	case name == p.ControlTopic && len(t.Ends) == 0:
		return false, fmt.Errorf("topic %q does not exist; check --prefix, and ctl feed status", name)
	case lost && !m.SkipLost:
		return false, fmt.Errorf("topic %q was deleted or truncated: %w", name, ErrLost)
	}
	for _, c := range m.waiting {
		if t.lacks(c.Offsets[name]) {
			c.Offsets[name] = t.limit(c.Offsets[name])
		}
	}
	next = next[:min(len(next), len(t.Ends))]
	rewound = replaced || len(next) == 0 || t.lacks(next)
	if rewound {
		clear(next)
	}
	p.Next[name], p.TopicIDs[name] = next, t.ID
	if len(next) == 0 {
		delete(p.Next, name)
		delete(p.TopicIDs, name)
	}
	return rewound, nil
}

// StartAt must be called before a partition is read, with the first offset that Kafka still has.
func (m *Mirror) StartAt(topic string, partition int, first int64) error {
	next := &m.Progress.Next[topic][partition]
	if first > *next && !m.SkipLost {
		return fmt.Errorf(
			"partition %d of %s has lost the offsets %d to %d: %w",
			partition,
			topic,
			*next,
			first-1,
			ErrLost,
		)
	}
	*next = max(*next, first)
	return nil
}

// Waiting returns the number of control records in memory.
func (m *Mirror) Waiting() int { return len(m.waiting) }

// Apply takes the next records of any partitions in Progress.Next. After an error, the Mirror must be discarded together
// with its changes since the last stored Progress.
func (m *Mirror) Apply(ctx context.Context, to Store, records []Record) error {
	for _, r := range records {
		var err error
		if r.Topic == m.Progress.ControlTopic {
			err = m.addControl(r)
		} else {
			err = m.applyRow(to, r)
		}
		if err != nil {
			return fmt.Errorf("offset %d in partition %d of %q: %w", r.Offset, r.Partition, r.Topic, err)
		}
	}
	for len(m.waiting) > 0 && m.hasReached(m.waiting[0].Offsets) {
		if err := m.applyControl(ctx, to, &m.waiting[0].event); err != nil {
			return err
		}
		m.Progress.Next[m.Progress.ControlTopic][0] = m.waiting[0].offset + 1
		m.waiting = m.waiting[1:]
	}
	return nil
}

// event has the fields of row events and control events that a copy needs.
type event struct {
	Op         string
	Key, After json.RawMessage
	Source     struct {
		Keyspace, Table, Part, Version, Position, Expires string
		Slot                                              int
		Oversize                                          bool
	}
	Below     string
	Slots     *Range[int]
	Positions *Range[string]
	Resolved  int64
	Offsets   map[string][]int64

	Payload *event // the event itself, if the record has a schema
}

func (e *event) table() string { return e.Source.Keyspace + "." + e.Source.Table }

type controlRecord struct {
	event
	offset int64
}

func (m *Mirror) applyRow(to Store, r Record) error {
	m.Progress.Next[r.Topic][r.Partition] = r.Offset + 1
	if r.TombstoneVersion != "" {
		return m.applyTombstone(to, r)
	}
	if r.Value == nil {
		return nil
	}
	e := new(event)
	err := json.Unmarshal(r.Value, e)
	if err == nil && e.Payload != nil {
		e = e.Payload
		e.Key, err = withoutSchema(r.Key)
	}
	if err != nil {
		return err
	}
	s := &e.Source
	row := Row{ID: RowID{e.table(), s.Part, string(e.Key)}, Version: s.Version, Slot: s.Slot, Position: s.Position,
		Oversize: s.Oversize, Written: e.After, Expires: s.Expires}
	switch e.Op {
	case "u", "r":
		return m.store(to, row)
	case "d":
		to.Remove(row)
		return nil
	}
	return fmt.Errorf("unknown row event %q", e.Op)
}

// applyTombstone deletes a row. In a compacted topic, the tombstone may be all that is left of a d event.
func (m *Mirror) applyTombstone(to Store, r Record) error {
	key, err := withoutSchema(r.Key)
	if err != nil {
		return err
	}
	prefix := strings.TrimSuffix(m.Progress.ControlTopic, controlSuffix)
	keyspace, rest, _ := strings.Cut(strings.TrimPrefix(r.Topic, prefix+"."), ".")
	table, part, _ := strings.Cut(rest, ".")
	to.Remove(Row{ID: RowID{keyspace + "." + table, part, string(key)}, Version: r.TombstoneVersion})
	return nil
}

// withoutSchema returns the primary key in a record's key. A key column may be named payload, but is never an object.
func withoutSchema(key []byte) ([]byte, error) {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(key, &members); err != nil {
		return nil, err
	}
	if payload := members["payload"]; len(payload) > 0 && payload[0] == '{' {
		return payload, nil
	}
	return key, nil
}

// store stores what is left of a row at the watermark. By the clock, it could expire although a write that the Mirror has
// not read yet has renewed it (rule 4).
func (m *Mirror) store(to Store, row Row) error {
	row, err := row.At(m.Progress.Resolved)
	switch {
	case err != nil:
		return fmt.Errorf("expire a row of %q: %w", row.ID.Table, err)
	case row.After == nil:
		to.Remove(row)
	default:
		to.Put(row)
	}
	return nil
}

func (m *Mirror) addControl(r Record) error {
	c := controlRecord{offset: r.Offset}
	if r.Value != nil {
		if err := json.Unmarshal(r.Value, &c.event); err != nil {
			return err
		}
		if c.Offsets == nil {
			return errors.New("the event has no offsets")
		}
	}
	for topic, ends := range c.Offsets {
		if topic == m.Progress.ControlTopic {
			return errors.New("the event waits for its own topic")
		}
		known := m.Progress.Next[topic]
		m.Progress.Next[topic] = append(known, make([]int64, max(0, len(ends)-len(known)))...)
	}
	m.waiting = append(m.waiting, c)
	return nil
}

// hasReached reports whether the rows before a control event are applied. If a deletion ran earlier, it would remove
// rows that the pending records renew, and miss rows that they add (rule 2).
func (m *Mirror) hasReached(offsets map[string][]int64) bool {
	for topic, ends := range offsets {
		for partition, end := range ends {
			if m.Progress.Next[topic][partition] < end {
				return false
			}
		}
	}
	return true
}

func (m *Mirror) applyControl(ctx context.Context, to Store, e *event) error {
	switch e.Op {
	case "delete_range", "scan_end", "table_dropped":
		if (e.Slots == nil) == (e.Positions == nil) {
			return fmt.Errorf("a %s event of %q needs either slots or positions", e.Op, e.table())
		}
		to.RemoveAll(Deletion{e.table(), e.Below, e.Slots, e.Positions})
	case "resolved":
		m.Progress.Resolved = e.Resolved
		return m.expire(ctx, to)
	}
	return nil
}

func (m *Mirror) expire(ctx context.Context, in Store) error {
	for {
		rows, err := in.Expiring(ctx, m.Progress.Resolved)
		if err != nil || len(rows) == 0 {
			return err
		}
		for _, row := range rows {
			if err := m.store(in, row); err != nil {
				return err
			}
		}
	}
}
