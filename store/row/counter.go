package row

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"helenus"
)

// The value of a counter cell is called a context, and has the format of Cassandra's SSTables. It has one shard for
// every node that has ever updated the counter. A shard holds the node's ID, a clock, and the node's part of the sum.
// Two versions of a counter are merged shard by shard. If both have a shard with the same ID, the one with the later
// clock wins, because it already includes that node's earlier increments.
//
// A context is a header followed by the shards, sorted by ID:
//
//	count of marks (int16) | marks (uint16 each) | shards: id (16 bytes), clock (8), part (8)
//
// A mark is the index of a local or global shard; see globalMark. A shard without a mark is a copiedShard.

// shard is one node's part of a counter.
type shard struct {
	id    helenus.HostID
	kind  shardKind
	clock int64
	part  int64
}

// shardKind says how a shard was written. If two shards have the same ID, the one of the greater kind wins, regardless
// of their clocks.
type shardKind uint8

const (
	copiedShard shardKind = iota // a copy of another node's shard, from before Cassandra 2.1
	// localShard is an increment rather than a total, so local shards with the same ID are added up. Cassandra stored
	// such shards before version 2.1.
	localShard
	globalShard // written only by the node that owns it
)

const (
	markBytes  = 2
	shardBytes = 32
	// globalMark is the bit that is set in the mark of a global shard. The mark of a local shard is just its index.
	globalMark = 1 << 15
)

// CounterSum returns the value of the counter with this context.
func CounterSum(context []byte) (sum int64) {
	var few [4]shard
	for _, s := range appendShards(few[:0], context) {
		sum += s.part
	}
	return sum
}

// CounterPart returns the clock of a node's shard and its part of the sum, or zeros if it has no shard.
func CounterPart(context []byte, id helenus.HostID) (clock, part int64) {
	var few [4]shard
	for _, s := range appendShards(few[:0], context) {
		if s.id == id {
			return s.clock, s.part
		}
	}
	return 0, 0
}

// IsMergedCounter reports whether a cell is a counter with several shards. A repair writes such cells, whereas an
// increment writes only the shard of its leader.
func (c *Cell) IsMergedCounter() bool {
	return c.Flags&CounterCell != 0 && len(c.Value) >= 2*shardBytes
}

// AppendCounterCopy appends a context in which the local shards are replaced by copies, as Cassandra does before it
// sends a counter to another node. Unlike local shards, copies are not counted twice when equal contexts are merged.
func AppendCounterCopy(dst, context []byte) []byte {
	var few [4]shard
	shards := appendShards(few[:0], context)
	for i := range shards {
		if shards[i].kind == localShard {
			shards[i].kind = copiedShard
		}
	}
	return appendContext(dst, shards)
}

func appendContext(dst []byte, shards []shard) []byte {
	from := len(dst)
	dst = append(dst, 0, 0)
	for place, s := range shards {
		switch s.kind {
		case globalShard:
			dst = binary.BigEndian.AppendUint16(dst, uint16(place)|globalMark)
		case localShard:
			dst = binary.BigEndian.AppendUint16(dst, uint16(place))
		}
	}
	binary.BigEndian.PutUint16(dst[from:], uint16((len(dst)-from)/markBytes-1))
	for _, s := range shards {
		dst = append(dst, s.id[:]...)
		dst = binary.BigEndian.AppendUint64(dst, uint64(s.clock))
		dst = binary.BigEndian.AppendUint64(dst, uint64(s.part))
	}
	return dst
}

// appendShards decodes a context. If it is truncated, only the complete shards are returned.
func appendShards(dst []shard, context []byte) []shard {
	if len(context) < markBytes {
		return dst
	}

	n := int(int16(binary.BigEndian.Uint16(context)))
	// A negative count means that Cassandra streamed the context from another node. The shards that were local on that
	// node count as copies here.
	copied := n < 0
	n = markBytes * max(n, -n)
	context = context[markBytes:]
	if n > len(context) {
		return dst
	}

	marks, context := context[:n], context[n:]
	for place := 0; len(context) >= shardBytes; place++ {
		s := shard{
			id:    helenus.HostID(context[:16]),
			clock: int64(binary.BigEndian.Uint64(context[16:])),
			part:  int64(binary.BigEndian.Uint64(context[24:])),
		}
		if len(marks) > 0 && int(binary.BigEndian.Uint16(marks)&^globalMark) == place {
			switch {
			case marks[0]&(globalMark>>8) != 0:
				s.kind = globalShard
			case !copied:
				s.kind = localShard
			}
			marks = marks[markBytes:]
		}
		dst = append(dst, s)
		context = context[shardBytes:]
	}
	return dst
}

// appendMergedContext appends the merge of two contexts.
func appendMergedContext(dst, a, b []byte) []byte {
	var few [8]shard
	all := appendShards(appendShards(few[:0], a), b)
	slices.SortStableFunc(all, func(s, t shard) int { return bytes.Compare(s.id[:], t.id[:]) })
	n := 0
	for _, s := range all {
		if n > 0 && all[n-1].id == s.id {
			all[n-1] = all[n-1].merge(s)
			continue
		}
		all[n] = s
		n++
	}
	return appendContext(dst, all[:n])
}

// merge merges two shards that have the same ID.
func (s shard) merge(t shard) shard {
	if s.kind == localShard && t.kind == localShard {
		s.clock, s.part = s.clock+t.clock, s.part+t.part
		return s
	}
	if cmp.Or(cmp.Compare(s.kind, t.kind), cmp.Compare(s.clock, t.clock), cmp.Compare(s.part, t.part)) < 0 {
		return t
	}
	return s
}

// mergeCounter merges all versions of one counter cell, which are at the current positions (m.at) of rows. The argument
// one is any of these versions, and identifies the column. Versions that are covered by the given deletion are ignored.
// If any version that is not covered is a tombstone, the result is that tombstone.
func (m *RowMerger) mergeCounter(rows []*Row, one *Cell, active Deletion) *Cell {
	m.counter = *one
	some := false
	for i, r := range rows {
		if m.at[i] == len(r.Cells) {
			continue
		}
		c := &r.Cells[m.at[i]]
		switch {
		case compareCells(c, one) != 0 || active.Covers(c.Timestamp):
		case !some:
			m.counter, some = *c, true
		case (m.counter.Flags|c.Flags)&Tombstone != 0:
			if reconcile(&m.counter, c) {
				m.counter = *c
			}
		default:
			from := len(m.contexts)
			m.contexts = appendMergedContext(m.contexts, m.counter.Value, c.Value)
			m.counter.Value = m.contexts[from:len(m.contexts):len(m.contexts)]
			m.counter.Timestamp = max(m.counter.Timestamp, c.Timestamp)
		}
	}
	return &m.counter
}
