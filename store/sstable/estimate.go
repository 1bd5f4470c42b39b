package sstable

import (
	"sort"

	"helenus/internal/token"
)

// EstimateKeys estimates the number of partitions in a non-wrapping token range. It does no I/O: it interpolates
// between the summary's samples, assuming that tokens are uniformly distributed.
func (t *Table) EstimateKeys(r token.Range) int64 {
	end := float64(t.Keys())
	if !r.Right.IsMin() {
		end = t.keysUpTo(r.Right.Prefix)
	}
	from := 0.0
	if !r.Left.IsMin() {
		from = t.keysUpTo(r.Left.Prefix)
	}
	return int64(max(0, end-from) + 0.5)
}

// keysUpTo estimates the number of partitions whose token prefix is at most prefix.
func (t *Table) keysUpTo(prefix uint64) float64 {
	sampled, keys := t.summary.prefixes, float64(t.Keys())
	last := t.LastKey().Prefix
	n := sort.Search(len(sampled), func(i int) bool { return sampled[i] > prefix })
	switch {
	case n == 0:
		return 0
	case prefix >= last:
		return keys
	}
	// Each sample represents the same number of partitions, except the last, which represents the remainder.
	each := float64(intervalOf(t.o.Table))
	// If the number of samples does not fit the table's interval, the SSTable was written with a different one.
	if each*float64(len(sampled)-1) >= keys || each*float64(len(sampled)) < keys {
		each = keys / float64(len(sampled))
	}
	begin, next, size := sampled[n-1], last, keys-each*float64(n-1)
	if n < len(sampled) {
		next, size = sampled[n], each
	}
	share := 1.0
	if next > begin {
		share = float64(prefix-begin) / float64(next-begin)
	}
	return each*float64(n-1) + share*size
}
