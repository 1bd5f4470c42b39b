package memtable

import (
	"math"

	"helenus/internal/token"
)

// splits divides the token prefixes into shards. It holds, in ascending order, the first prefix of each shard except
// the first shard.
type splits []uint64

// newSplits returns the splits for a number of shards that each get an equal share of the given ranges. No ranges means
// the whole ring. A node with one token owns a narrow part of the ring, so equal shares of the whole ring would put all
// of its writes into one or two shards.
func newSplits(shards int, owned []token.Range) splits {
	if len(owned) == 0 {
		owned = []token.Range{token.Whole()}
	}
	owned = token.Normalize(owned)
	width := func(r token.Range) uint64 {
		if r.Right.IsMin() {
			return math.MaxUint64 - r.Left.Prefix
		}
		return r.Right.Prefix - r.Left.Prefix
	}
	var total uint64
	for _, r := range owned {
		total += width(r)
	}
	out := make(splits, shards-1)
	var passed uint64 // the width of the ranges that have been removed from owned
	for i := range out {
		at := total / uint64(shards) * uint64(i+1)
		for at-passed > width(owned[0]) {
			passed += width(owned[0])
			owned = owned[1:]
		}
		out[i] = owned[0].Left.Prefix + at - passed
	}
	return out
}
