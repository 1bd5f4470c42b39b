package row

import (
	"bytes"
	"encoding/binary"
	"math"

	"helenus/internal/token"
)

// Block is the hash of a run of consecutive rows in a large partition, which lets repair find the differing part of
// such a partition. Whether a block ends at a row depends only on that row (content-defined chunking). Two replicas
// therefore have the same blocks, except around the rows that differ.
type Block struct {
	End Clustering // clustering of the last row; empty for the end of the partition
	Sum uint64     // the first block's sum also covers the partition header and static row
}

// largeBlocks sets the size from which a partition is divided into blocks, which is largeBlocks times
// Hasher.BlockBytes. The rows up to that size form the first block.
const largeBlocks = 8

// blocksMax limits the blocks of a partition. A partition that would have more is hashed only as a whole.
const blocksMax = 64 << 10

// blockState is the state of splitting a partition into blocks.
type blockState struct {
	in   bool // the partition is large and its first block has ended
	sum  uint64
	open Deletion
}

// addToBlock adds a row or marker to the current block. Its encoding is what start has hashed, followed by rest.
func (h *Hasher) addToBlock(u *Unfiltered, start *token.Murmur3Stream, rest []byte) {
	w := &h.blockState
	if len(h.Blocks) > blocksMax {
		return
	}
	if w.in {
		w.sum = mixed(w.sum, start, rest)
	}
	if u.Marker != nil {
		w.open = u.Marker.After
		return
	}
	size := int(start.Len()) + len(rest)
	beforeFirstBlock := !w.in && h.Bytes+h.buffered() < largeBlocks*int64(h.BlockBytes)
	withinBlock := w.in && !h.isBlockEnd(u.Row, size)
	if beforeFirstBlock || withinBlock {
		return
	}
	if !w.in {
		w.sum = mixed(h.sum, &h.spilled, h.buf)
	}
	h.Blocks = append(h.Blocks,
		Block{Clustering{bytes.Clone(u.Row.Clustering.Order), bytes.Clone(u.Row.Clustering.Values)}, w.sum})
	w.in, w.sum = true, 0
	// A range deletion that is still open also applies to the next block, so it is part of that block's hash.
	if !w.open.IsLive() {
		w.sum, _ = token.Murmur3(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil,
			uint64(w.open.Timestamp)), uint64(w.open.LocalTime)))
	}
}

// isBlockEnd reports whether a block ends at the row r, whose encoding has size bytes. The decision depends on a hash
// of the row's clustering, with a probability proportional to size, so blocks have BlockBytes on average.
func (h *Hasher) isBlockEnd(r *Row, size int) bool {
	h1, _ := token.Murmur3(r.Clustering.Order)
	return size >= h.BlockBytes || h1 < uint64(size)*(math.MaxUint64/uint64(h.BlockBytes))
}

func (h *Hasher) endBlocks() {
	if h.blockState.in {
		h.Blocks = append(h.Blocks, Block{Sum: h.blockState.sum})
	}
	if len(h.Blocks) > blocksMax {
		h.Blocks = nil
	}
}

// Span is the range of rows (After, Until]. An empty bound stands for the start or end of the partition.
type Span struct{ After, Until Clustering }

// DifferingSpans compares the blocks of several copies of a partition and returns the spans in which they may differ.
func DifferingSpans(copies [][]Block) (out []Span) {
	type place struct{ after, until string }
	sums := make([]map[place]uint64, len(copies))
	for i, blocks := range copies {
		sums[i] = make(map[place]uint64, len(blocks))
		after := ""
		for _, b := range blocks {
			sums[i][place{after, string(b.End.Order)}] = b.Sum
			after = string(b.End.Order)
		}
	}

	var after Clustering
	equal := true
	for _, b := range copies[0] {
		was := equal
		equal = true
		for i := range copies {
			sum, ok := sums[i][place{string(after.Order), string(b.End.Order)}]
			equal = equal && ok && sum == b.Sum
		}
		switch {
		case !equal && was:
			out = append(out, Span{after, b.End})
		case !equal:
			out[len(out)-1].Until = b.End
		}
		after = b.End
	}
	return out
}
