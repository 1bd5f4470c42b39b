package repair

import (
	"encoding/binary"
	"math/bits"
	"slices"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/store/repairhash"
)

// This file has the pure functions that divide ranges into segments and interpret their hashes.
//
// A segment is the data that one hash request covers. It consists of one or more grids. A grid is a token range that is
// divided evenly into leaves, and each leaf gets its own hash, like the bottom level of a Merkle tree.

const (
	segmentPartitions  = 32 << 10 // approximate size of a segment
	segmentBytes       = 64 << 20
	gridsMax           = 4096 // ranges per segment
	leavesPerPartition = 2    // leaves per partition, so that most partitions have their own leaf
	leafPartitionsMax  = 4    // a leaf that holds more partitions than this is subdivided
	batchLeavesMax     = 4096 // bounds the ranges in one request for rows
)

// Arcs are ranges that have the same replicas.
type Arcs struct {
	Ranges   []token.Range
	Replicas []*ring.Node // starts with the primary replica of the first range
}

// Group groups the ranges of a placement by their replica sets. Two optional filters, each of which may be nil,
// restrict the result: the argument within lists the parts of the ring to include, and the predicate wanted selects
// ranges by their replicas.
func Group(p *ring.Placement, within []token.Range, wanted func(ring.RangeReplicas) bool) (out []Arcs) {
	at := map[string]int{}
	for _, arc := range p.Ranges() {
		if len(arc.Replicas) == 0 || (wanted != nil && !wanted(arc)) {
			continue
		}

		ranges := arc.Range.Unwrap()
		if within != nil {
			ranges = nil
			for _, w := range within {
				for _, r := range arc.Range.Intersect(w) {
					ranges = append(ranges, r.Unwrap()...)
				}
			}
		}
		if len(ranges) == 0 {
			continue
		}

		key := keyOf(arc.Replicas)
		i, ok := at[key]
		if !ok {
			i = len(out)
			at[key] = i
			out = append(out, Arcs{Replicas: arc.Replicas})
		}
		out[i].Ranges = append(out[i].Ranges, ranges...)
	}

	for i := range out {
		out[i].Ranges = token.Normalize(out[i].Ranges)
	}
	return out
}

// keyOf returns a key for a set of nodes that does not depend on their order.
func keyOf(nodes []*ring.Node) string {
	ids := make([]helenus.HostID, len(nodes))
	for i, n := range nodes {
		ids[i] = n.HostID
	}
	slices.SortFunc(ids, func(a, b helenus.HostID) int { return slices.Compare(a[:], b[:]) })
	var key []byte
	for i := range ids {
		key = append(key, ids[i][:]...)
	}
	return string(key)
}

// segment is the unit of comparison: the ranges of one hash request.
type segment struct {
	grids  []repairhash.Grid
	leaves int
	bytes  int64
	depth  int // how many times it has been subdivided
}

func (s *segment) add(r token.Range, partitions, bytes int64) {
	n := int(min(rounded(max(1, partitions*leavesPerPartition)), leavesMax/2))
	s.grids = append(s.grids, repairhash.Grid{Range: r, Leaves: n})
	s.leaves += n
	s.bytes += bytes
}

// rounded rounds n up to a power of two. A range that has grown only a little is then split as before, so
// that its files of saved hashes need not be rewritten.
func rounded(n int64) int64 { return 1 << bits.Len64(uint64(n-1)) }

// segments splits large ranges and combines small ones into segments of similar size.
func segments(ranges []token.Range, sizes []size, partitionsMax int64) (out []segment) {
	var open segment
	var partitions int64
	flush := func() {
		if len(open.grids) > 0 {
			out = append(out, open)
		}
		open, partitions = segment{}, 0
	}

	for i, r := range ranges {
		one := sizes[i]
		if parts := rounded(max(one.Partitions/partitionsMax, one.Bytes/segmentBytes) + 1); parts > 1 {
			flush()
			g := repairhash.Grid{Range: r, Leaves: int(min(parts, 1<<20))}
			n := int64(g.Used())
			for k := range g.Used() {
				var s segment
				s.add(g.Of(k, k+1), one.Partitions/n+1, one.Bytes/n)
				out = append(out, s)
			}
			continue
		}

		isFull := partitions+one.Partitions > partitionsMax || open.bytes+one.Bytes > segmentBytes ||
			len(open.grids) == gridsMax
		wraps := i > 0 && r.Left.Less(ranges[i-1].Left) // the rows of a segment are merged in token order
		if isFull || wraps {
			flush()
		}
		partitions += one.Partitions
		open.add(r, one.Partitions, one.Bytes)
	}
	flush()
	return out
}

// difference is the set of ranges of a segment in which the replicas disagree.
type difference struct {
	ranges []token.Range // in token order
	leaves []int         // the number of leaves in each range
}

// leavesPerPage estimates how many differing leaves of a segment fit into one response. Such a leaf has the partition
// that differs, and as many others as any leaf.
func leavesPerPage(s *segment, responses []hashResponse, pageBytes int) int {
	leafBytes := int64(1)
	for _, a := range responses {
		leafBytes = max(leafBytes, a.Bytes/max(1, a.Partitions)+a.Bytes/int64(s.leaves))
	}
	return int(min(max(1, int64(pageBytes)/leafBytes), batchLeavesMax))
}

// batches divides the ranges into lists of at most about leavesMax leaves. Replicas that differ end their pages at
// different rows, and their further pages then have different digests. A batch makes them start together again.
func (d *difference) batches(leavesMax int) (out [][]token.Range) {
	room := 0 // in the last batch
	for i, r := range d.ranges {
		parts := repairhash.Grid{Range: r, Leaves: (d.leaves[i] + leavesMax - 1) / leavesMax}
		leaves := d.leaves[i] / parts.Leaves
		for k := range parts.Used() {
			if leaves > room {
				out = append(out, nil)
				room = leavesMax
			}
			out[len(out)-1] = append(out[len(out)-1], parts.Of(k, k+1))
			room -= leaves
		}
	}
	return out
}

// differingLeaves compares the leaf hashes of the replicas, where hashes[i] holds eight bytes per leaf for replica i.
// It merges adjacent leaves into one range. Replicas with equal data may share one slice of hashes.
func differingLeaves(grids []repairhash.Grid, hashes [][]byte) *difference {
	d := &difference{}
	first := 0 // the index in hashes of the grid's first leaf
	for i := range grids {
		g := &grids[i]
		for leaf := 0; leaf < g.Leaves; {
			leaf += equalLeaves(hashes, first+leaf, first+g.Leaves)
			from := leaf
			for leaf < g.Leaves && equalLeaves(hashes, first+leaf, first+leaf+1) == 0 {
				leaf++
			}
			if leaf > from {
				d.ranges = append(d.ranges, g.Of(from, leaf))
				d.leaves = append(d.leaves, leaf-from)
			}
		}
		first += g.Leaves
	}
	return d
}

// equalLeaves returns the number of consecutive leaves in [from, to), starting at from, on which all replicas agree.
func equalLeaves(hashes [][]byte, from, to int) int {
	first := hashes[0][8*from : 8*to]
	for _, other := range hashes[1:] {
		if &other[0] == &hashes[0][0] {
			continue
		}
		other, n := other[8*from:], 0
		for n+8 <= len(first) && binary.LittleEndian.Uint64(first[n:]) == binary.LittleEndian.Uint64(other[n:]) {
			n += 8
		}
		first = first[:n]
	}
	return len(first) / 8
}

// subdivide splits the differing ranges of s into segments with finer leaves. It is used when each leaf of s holds so
// many partitions that repairing whole leaves would transfer far more rows than differ.
func subdivide(s *segment, d *difference, partitions int64) (out []segment) {
	each := partitions/int64(s.leaves) + 1
	var open segment
	for i, r := range d.ranges {
		n := each * int64(d.leaves[i])
		if open.leaves > 0 && open.leaves+int(n*leavesPerPartition) > leavesMax/2 {
			out = append(out, open)
			open = segment{}
		}
		open.depth = s.depth + 1
		open.add(r, n, 0)
	}
	return append(out, open)
}

// waves divides the replicas into the groups that hash at the same time, one group after another. It returns indexes
// into replicas.
func waves(s *meta.State, replicas []helenus.HostID, how Parallel) (out [][]int) {
	seen := map[helenus.Datacenter]int{}
	for i, id := range replicas {
		wave := 0
		switch how {
		case OneOfEachDatacenter:
			if n := s.Node(id); n != nil {
				wave = seen[n.Datacenter]
				seen[n.Datacenter]++
			}
		case OneByOne:
			wave = i
		}
		if wave == len(out) {
			out = append(out, nil)
		}
		out[wave] = append(out[wave], i)
	}
	return out
}
