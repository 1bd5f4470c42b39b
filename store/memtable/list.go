package memtable

import (
	"bytes"
	"encoding/binary"

	"helenus/store/row"
)

// list is an insert-only skiplist in an arena, sorted by Order. It holds the rows or the markers of a large partition.
//
// There is one writer and any number of lock-free readers. A node is fully written before it is linked, from the bottom
// level up. A reader that follows a stale link misses only the newest nodes, whose versions it would skip anyway.
//
//	node     0 version   8 prev   16 height u8, after u8, size u16   20 values u32   24 order u32
//	         32 next[height], then values and order
//	version  0 sequence  8 older  16 base   24 length u32   32 bytes
//
// Rows usually arrive in order. So the head node stores the last node of each level after its next array, for the
// writer's use, and its "after" byte records that the last insertion was an append.
//
// A node points to its newest version. older is the version that readers at an earlier sequence number see instead.
// base, if set, is a version that must be merged with this one, so that a small change to a large row does not copy the
// row.
type list struct {
	arena *arena
	head  ref
}

const (
	nodePrev     = 8
	nodeHeight   = 16
	nodeAfter    = 17
	nodeSize     = 18
	nodeValues   = 20
	nodeOrder    = 24
	nodeNext     = 32
	heightMax    = 14
	nodeLast     = nodeNext + 8*heightMax // offset in the head node of the last node of each level
	versionOlder = 8
	versionBase  = 16
	versionLen   = 24
	versionData  = 32
)

// preds holds the predecessor of a position on each level.
type preds [heightMax]ref

func newList(a *arena) list {
	head, b := a.alloc(nodeNext + 2*8*heightMax)
	b[nodeHeight] = heightMax
	for level := range heightMax {
		binary.LittleEndian.PutUint64(b[nodeLast+8*level:], uint64(head))
	}
	return list{a, head}
}

// newNode returns a node without links or versions.
func newNode(a *arena, height int, c row.Clustering, size int, after bool) ref {
	n := nodeNext + 8*height
	r, b := a.alloc(n + len(c.Values) + len(c.Order))
	b[nodeHeight] = byte(height)
	if after {
		b[nodeAfter] = 1
	}
	binary.LittleEndian.PutUint16(b[nodeSize:], uint16(size))
	binary.LittleEndian.PutUint32(b[nodeValues:], uint32(len(c.Values)))
	binary.LittleEndian.PutUint32(b[nodeOrder:], uint32(len(c.Order)))
	copy(b[n:], c.Values)
	copy(b[n+len(c.Values):], c.Order)
	return r
}

func (l list) clustering(n ref) row.Clustering {
	b := l.arena.from(n)
	at := nodeNext + 8*int(b[nodeHeight])
	v := at + int(binary.LittleEndian.Uint32(b[nodeValues:]))
	o := v + int(binary.LittleEndian.Uint32(b[nodeOrder:]))
	return row.Clustering{Values: b[at:v:v], Order: b[v:o:o]}
}

func (l list) order(n ref) []byte { return l.clustering(n).Order }

// side returns a marker's component count and whether it sorts after its prefix.
func (l list) side(n ref) (size int, after bool) {
	b := l.arena.from(n)
	return int(binary.LittleEndian.Uint16(b[nodeSize:])), b[nodeAfter] != 0
}

func (l list) next(n ref, level int) ref { return l.arena.load(n + nodeNext + ref(8*level)) }

// prev returns the node before n, or 0 if n is the first.
func (l list) prev(n ref) ref {
	if p := l.arena.load(n + nodePrev); p != l.head {
		return p
	}
	return 0
}

// find returns the node whose Order equals order, or 0. If p is not nil, it receives the predecessors of that position.
func (l list) find(order []byte, p *preds) ref {
	at := l.head
	var next, stop ref // stop is the first node that is known not to precede order
	for level := heightMax - 1; level >= 0; level-- {
		for {
			next = l.next(at, level)
			if next == stop {
				break
			}
			// If next turns out to be too far, the search continues with this node. The two cache misses then overlap.
			if level > 0 {
				l.arena.prefetch(l.next(at, level-1))
			}
			if next == 0 || bytes.Compare(l.order(next), order) >= 0 {
				stop = next
				break
			}
			at = next
		}
		if p != nil {
			p[level] = at
		}
	}
	if next != 0 && bytes.Equal(l.order(next), order) {
		return next
	}
	return 0
}

// findForInsert is like find, but may be called only by the writer. If the previous insertion was at the end of the
// list and order sorts after it, it takes the predecessors from the head node instead of searching.
func (l list) findForInsert(order []byte, p *preds) ref {
	head := l.arena.from(l.head)
	last := ref(binary.LittleEndian.Uint64(head[nodeLast:]))
	if head[nodeAfter] == 0 || last == l.head || bytes.Compare(l.order(last), order) >= 0 {
		head[nodeAfter] = 0
		return l.find(order, p)
	}
	for level := range p {
		p[level] = ref(binary.LittleEndian.Uint64(head[nodeLast+8*level:]))
	}
	return 0
}

// before returns the last node whose Order is less than order, or 0.
func (l list) before(order []byte) ref {
	var p preds
	l.find(order, &p)
	if p[0] == l.head {
		return 0
	}
	return p[0]
}

// from returns the first node whose Order is at least order.
func (l list) from(order []byte) ref {
	var p preds
	l.find(order, &p)
	return l.next(p[0], 0)
}

// last returns the last node.
func (l list) last() ref {
	at := l.head
	for level := heightMax - 1; level >= 0; level-- {
		for next := l.next(at, level); next != 0; next = l.next(at, level) {
			at = next
		}
	}
	if at == l.head {
		return 0
	}
	return at
}

// link inserts n, which must already have a version, after the predecessors p.
func (l list) link(n ref, p *preds) {
	height := int(l.arena.from(n)[nodeHeight])
	l.arena.store(n+nodePrev, p[0])
	for level := range height {
		l.arena.store(n+nodeNext+ref(8*level), l.next(p[level], level))
	}
	after := l.next(p[0], 0)
	head := l.arena.from(l.head)
	for level := range height {
		if l.next(p[level], level) == 0 {
			binary.LittleEndian.PutUint64(head[nodeLast+8*level:], uint64(n))
		}
		l.arena.store(p[level]+nodeNext+ref(8*level), n)
	}
	if after != 0 {
		l.arena.store(after+nodePrev, n)
	} else {
		head[nodeAfter] = 1
	}
}

// push makes data the newest version of n.
func (l list) push(n ref, sequence uint64, base ref, data []byte) {
	r, b := l.arena.alloc(versionData + len(data))
	binary.LittleEndian.PutUint64(b, sequence)
	binary.LittleEndian.PutUint64(b[versionOlder:], uint64(l.arena.load(n)))
	binary.LittleEndian.PutUint64(b[versionBase:], uint64(base))
	binary.LittleEndian.PutUint32(b[versionLen:], uint32(len(data)))
	copy(b[versionData:], data)
	l.arena.store(n, r)
}

// newest returns the version of n that is visible at sequence, or 0 if n was created later.
func (l list) newest(n ref, sequence uint64) ref {
	v := l.arena.load(n)
	for v != 0 && binary.LittleEndian.Uint64(l.arena.from(v)) > sequence {
		v = ref(binary.LittleEndian.Uint64(l.arena.from(v)[versionOlder:]))
	}
	return v
}

func (l list) base(v ref) ref { return ref(binary.LittleEndian.Uint64(l.arena.from(v)[versionBase:])) }

// data returns a version's bytes. For a marker, no bytes means that it was removed.
func (l list) data(v ref) []byte {
	b := l.arena.from(v)
	n := versionData + int(binary.LittleEndian.Uint32(b[versionLen:]))
	return b[versionData:n:n]
}
