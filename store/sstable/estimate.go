package sstable

import (
	"helenus/internal/token"
)

// EstimateKeys estimates the number of partitions in a non-wrapping token range. It interpolates between the
// summary's samples, assuming that tokens are uniformly distributed, and may have to read them from disk.
func (t *Table) EstimateKeys(r token.Range) int64 { return int64(t.ExpectedKeys(r) + 0.5) }

// ExpectedKeys is EstimateKeys without rounding, for sums over many SSTables.
func (t *Table) ExpectedKeys(r token.Range) float64 {
	end := float64(t.Keys())
	if !r.Right.IsMin() {
		end = t.keysUpTo(r.Right.Prefix)
	}
	from := 0.0
	if !r.Left.IsMin() {
		from = t.keysUpTo(r.Left.Prefix)
	}
	return max(0, end-from)
}

// keysUpTo estimates the number of partitions whose token prefix is at most prefix.
func (t *Table) keysUpTo(prefix uint64) float64 {
	sampled := float64(t.summary.count)
	keys := float64(t.Keys())
	last := t.LastKey().Prefix
	switch {
	case t.openErr != nil || prefix < t.FirstKey().Prefix:
		return 0
	case prefix >= last:
		return keys
	}

	at, begin, err := t.summary.floor(prefix, false)
	next := last
	if err == nil && at+1 < t.summary.count {
		next, err = t.summary.prefix(at + 1)
	}
	if err != nil {
		return keys / 2 // The error has been recorded as corruption.
	}

	// Each sample represents the same number of partitions, except the last, which represents the remainder.
	each := float64(intervalOf(t.opts.Table))
	// If the number of samples does not fit the table's interval, the SSTable was written with a different one.
	if each*(sampled-1) >= keys || each*sampled < keys {
		each = keys / sampled
	}

	size := each
	if at+1 == t.summary.count {
		size = keys - each*float64(at)
	}
	share := 1.0
	if next > begin {
		share = float64(prefix-begin) / float64(next-begin)
	}
	return each*float64(at) + share*size
}

// sampledPrefixesMax limits the result of SampledPrefixes.
const sampledPrefixesMax = 128

// SampledPrefixes returns the ascending token prefixes of some keys at regular intervals, which approximate the key
// distribution. The first call may read from disk. The caller must not modify the slice.
func (t *Table) SampledPrefixes() []uint64 {
	if p := t.sampled.Load(); p != nil {
		return *p
	}
	prefixes := make([]uint64, min(t.summary.count, sampledPrefixesMax))
	for i := range prefixes {
		var err error
		prefixes[i], err = t.summary.prefix(i * t.summary.count / len(prefixes))
		if err != nil {
			return nil // The error has been recorded as corruption.
		}
	}
	t.sampled.Store(&prefixes)
	return prefixes
}
