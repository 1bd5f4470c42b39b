package sstable

import (
	"math"
	"slices"

	"helenus/internal/token"
)

// EstimateBytes estimates how much of the SSTables' size on disk belongs to a non-wrapping token range. It assumes that
// the partitions of each SSTable are equally large.
func EstimateBytes(tables []*Table, r token.Range) (n int64) {
	for _, t := range tables {
		if t.openErr == nil && t.Overlaps(r) {
			n += int64(float64(t.Bytes()) * float64(t.EstimateKeys(r)) / float64(max(1, t.Keys())))
		}
	}
	return n
}

// Cut returns a token up to which the SSTables have between about leastBytes and mostBytes in ranges, which must be
// normalized. It returns the minimum token, which stands for the end of the ring, if the ranges need not be cut.
//
// It chooses the first of the tokens that divide the fewest bytes of SSTables. That is usually a border between the
// shards of all large compactions, whatever their strategy.
func Cut(tables []*Table, p token.Partitioner, ranges []token.Range, leastBytes, mostBytes int64) token.Token {
	first := tokenAfter(tables, p, ranges, leastBytes)
	if first.IsMin() {
		return first
	}
	last := tokenAfter(tables, p, ranges, mostBytes)
	window := token.Range{Left: first, Right: last}
	var candidates []token.Token
	var spans []wantedSpan
	for _, t := range tables {
		if s, ok := wantedSpanOf(t, ranges); ok {
			spans = append(spans, s)
			if first != last && window.Contains(s.last) {
				candidates = append(candidates, s.last)
			}
		}
	}
	slices.SortFunc(candidates, token.Token.Compare)
	best := first
	least := int64(math.MaxInt64)
	for _, at := range slices.Insert(candidates, 0, first) {
		if divided := dividedBytes(spans, at); divided < least {
			best, least = at, divided
		}
	}
	if !slices.ContainsFunc(spans, func(s wantedSpan) bool { return best.Less(s.last) }) {
		return token.Token{}
	}
	return best
}

// wantedSpan bounds the tokens that an SSTable has in some ranges. It includes both ends.
type wantedSpan struct {
	first, last token.Token
	bytes       int64 // of the whole SSTable
}

// wantedSpanOf reports false if an SSTable overlaps none of the normalized ranges.
func wantedSpanOf(t *Table, ranges []token.Range) (wantedSpan, bool) {
	if t.openErr != nil {
		return wantedSpan{}, false
	}
	s := wantedSpan{t.summary.first.token, t.summary.last.token, t.Bytes()}
	for _, r := range slices.Backward(ranges) {
		if t.Overlaps(r) {
			if !r.Contains(s.last) {
				s.last = r.Right
			}
			return s, true
		}
	}
	return s, false
}

// dividedBytes returns the size of the SSTables that have wanted data on both sides of a cut after a token.
func dividedBytes(spans []wantedSpan, at token.Token) (n int64) {
	for _, s := range spans {
		if !at.Less(s.first) && at.Less(s.last) {
			n += s.bytes
		}
	}
	return n
}

// bisectionsMax bounds the search of tokenAfter. Estimates depend only on the 64 bits of a token's prefix.
const bisectionsMax = 64

// tokenAfter returns a token up to which the SSTables have about the given number of bytes in the normalized ranges. It
// returns the minimum token if the ranges have little more than that in all.
func tokenAfter(tables []*Table, p token.Partitioner, ranges []token.Range, bytes int64) token.Token {
	slack := bytes / 8
	for i, r := range ranges {
		size := EstimateBytes(tables, r)
		if size <= bytes+slack {
			bytes -= size
			if bytes <= 0 && i < len(ranges)-1 {
				return r.Right
			}
			continue
		}
		search := r
		for range bisectionsMax {
			mid := p.Midpoint(search.Left, search.Right)
			if mid.IsMin() || !search.Contains(mid) {
				break
			}
			if size = EstimateBytes(tables, token.Range{Left: r.Left, Right: mid}); size < bytes {
				search.Left = mid
			} else {
				search.Right = mid
				if size <= bytes+slack {
					break
				}
			}
		}
		return search.Right
	}
	return token.Token{}
}
