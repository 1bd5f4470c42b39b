package row

import (
	"bytes"
	"cmp"
	"slices"

	"helenus/internal/assert"
)

// CompareKeys compares keys in storage order. tie is the partitioner's CompareTie, which is called if the prefixes are
// equal.
func CompareKeys(a, b Key, tie func(a, b []byte) int) int {
	if a.Prefix != b.Prefix {
		return cmp.Compare(a.Prefix, b.Prefix)
	}
	if bytes.Equal(a.Bytes, b.Bytes) {
		return 0
	}
	return tie(a.Bytes, b.Bytes)
}

// NoPartitions returns an empty iterator.
func NoPartitions() Partitions { return noPartitions{} }

type noPartitions struct{}

func (noPartitions) Next() (Partition, error) { return nil, nil }
func (noPartitions) Close() error             { return nil }

// MergePartitions merges sources that are in key order into one iterator that yields each key once. reversed is the
// direction within partitions. Close closes the sources.
func MergePartitions(tie func(a, b []byte) int, reversed bool, sources ...Partitions) Partitions {
	if len(sources) == 1 {
		return sources[0]
	}
	return mergePartitions(tie, reversed, nil, sources)
}

// Resolve is like MergePartitions for the responses of two or more replicas. It records in diff what each replica is
// missing. The diff of a partition is complete after the following call to Next or Close. diff may be nil.
func Resolve(tie func(a, b []byte) int, reversed bool, diff *RepairDiff, sources ...Partitions) Partitions {
	assert.That(diff == nil || len(sources) == len(diff.sources),
		"row: Resolve with a RepairDiff for a different number of sources")
	return mergePartitions(tie, reversed, diff, sources)
}

func mergePartitions(
	tie func(a, b []byte) int, reversed bool, diff *RepairDiff, sources []Partitions,
) *partitionsMerger {
	m := &partitionsMerger{tie: tie, reversed: reversed, from: sources}
	m.merger.diff = diff
	m.current, m.keys = make([]Partition, len(sources)), make([]Key, len(sources))
	for i := range sources {
		m.consumed = append(m.consumed, int32(i))
	}
	return m
}

type partitionsMerger struct {
	tie      func(a, b []byte) int
	reversed bool
	from     []Partitions
	current  []Partition
	keys     []Key   // keys of the partitions in current
	consumed []int32 // the sources whose current partition has been used, and which must advance
	heap     []int32
	group    []Partition
	merger   Merger
	open     bool // merger is in use
}

func (m *partitionsMerger) Next() (Partition, error) {
	m.finish()
	for len(m.consumed) > 0 {
		i := m.consumed[len(m.consumed)-1]
		p, err := m.from[i].Next()
		if err != nil {
			return nil, err
		}
		m.consumed = m.consumed[:len(m.consumed)-1]
		m.current[i] = p
		if p != nil {
			m.keys[i] = p.Key()
			m.heap = pushHeap(m.heap, i, m.less)
		}
	}
	if len(m.heap) == 0 {
		return nil, nil
	}

	m.group = m.group[:0]
	m.pop()
	key := m.keys[m.consumed[0]]
	for len(m.heap) > 0 && CompareKeys(m.keys[m.heap[0]], key, m.tie) == 0 {
		m.pop()
	}

	if m.merger.diff != nil {
		p := m.mergeWithPlaceholders(key)
		if err := m.merger.diff.err; err != nil {
			return nil, err
		}
		return p, nil
	}

	for _, i := range m.consumed {
		m.group = append(m.group, m.current[i])
	}
	m.open = len(m.group) > 1
	return m.merger.Reset(m.reversed, m.group), nil
}

// mergeWithPlaceholders merges the partitions of the sources in m.consumed. It adds an empty placeholder for each
// source that lacks the key, so that input i of the merger is source i.
func (m *partitionsMerger) mergeWithPlaceholders(key Key) Partition {
	for range m.from {
		m.group = append(m.group, absent(key))
	}
	for _, i := range m.consumed {
		m.group[i] = m.current[i]
	}
	m.open = true
	return m.merger.Reset(m.reversed, m.group)
}

// absent is an empty partition.
type absent Key

func (a absent) Key() Key                   { return Key(a) }
func (a absent) Deletion() Deletion         { return Live() }
func (a absent) StaticRow() *Row            { return nil }
func (a absent) Next() (*Unfiltered, error) { return nil, nil }
func (a absent) Close() error               { return nil }

// finish releases the last partition returned. Its inputs need not be closed individually, because advancing a
// Partitions invalidates its previous Partition.
func (m *partitionsMerger) finish() {
	if m.open {
		if m.merger.diff != nil {
			m.merger.diff.end(&m.merger)
		}
		clear(m.merger.from)
		m.merger.from = m.merger.from[:0]
		m.open = false
	}
}

func (m *partitionsMerger) Close() error {
	m.finish()
	var firstErr error
	for _, p := range m.from {
		if err := p.Close(); err != nil && firstErr == nil {
			firstErr = err
		}
	}
	m.from = nil
	m.heap = nil
	m.consumed = nil
	return firstErr
}

func (m *partitionsMerger) less(i, j int32) bool {
	if a, b := m.keys[i].Prefix, m.keys[j].Prefix; a != b {
		return a < b
	}
	if d := CompareKeys(m.keys[i], m.keys[j], m.tie); d != 0 {
		return d < 0
	}
	return i < j
}

// pop moves the top source of m.heap to m.consumed.
func (m *partitionsMerger) pop() {
	m.consumed = append(m.consumed, m.heap[0])
	m.heap = popHeap(m.heap, m.less)
}

// Candidates merges the rows that replicas returned for a read with predicates, and reports for each row whether every
// replica returned it. A row that some replica left out may have a newer version there that does not match, so the
// coordinator must read it again.
type Candidates struct {
	merger partitionsMerger
	test   evaluator // of the predicates that the replicas evaluate
	all    bool
}

// MergeCandidates merges two or more responses to c, like Resolve. diff may be nil.
func MergeCandidates(c *Command, tie func(a, b []byte) int, diff *RepairDiff, sources ...Partitions) *Candidates {
	return &Candidates{
		merger: *mergePartitions(tie, c.Filter.Reversed, diff, sources),
		test:   evaluator{table: c.Table, now: c.Now, predicates: c.appendReplicaPredicates(nil)},
	}
}

// Next implements Partitions.
func (c *Candidates) Next() (Partition, error) {
	p, err := c.merger.Next()
	c.all = len(c.merger.consumed) == len(c.merger.from)
	return p, err
}

// MatchesInAllSources reports whether every source has the current partition, with a key and a static row that satisfy
// the predicates. Only then has every replica looked at the partition's rows. A replica also returns a partition that
// does not match, without its rows, to mark where its scan has stopped.
func (c *Candidates) MatchesInAllSources() bool {
	return c.all && !slices.ContainsFunc(c.merger.current,
		func(p Partition) bool { return !c.test.partition(p.Key(), p.StaticRow()) })
}

// RowInAllSources reports whether every source has the current row.
func (c *Candidates) RowInAllSources() bool {
	return c.all && len(c.merger.merger.consumed) == len(c.merger.from)
}

// Close implements Partitions.
func (c *Candidates) Close() error { return c.merger.Close() }
