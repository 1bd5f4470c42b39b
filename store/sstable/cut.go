package sstable

import "helenus/internal/token"

// EstimateBytes estimates how much of the SSTables' size on disk belongs to a non-wrapping token range. It assumes that
// the partitions of each SSTable are equally large.
func EstimateBytes(tables []*Table, r token.Range) (n int64) {
	for _, t := range tables {
		if t.unreadable == nil && t.Overlaps(r) {
			n += int64(float64(t.Bytes()) * float64(t.EstimateKeys(r)) / float64(max(1, t.Keys())))
		}
	}
	return n
}

// bisectionsMax bounds the search of Cut. Estimates depend only on the 64 bits of a token's prefix.
const bisectionsMax = 64

// Cut returns a token up to which the SSTables have about the given number of bytes in ranges, which must be
// normalized. It returns the minimum token, which stands for the end of the ring, if the ranges have little more than
// that in all.
func Cut(tables []*Table, p token.Partitioner, ranges []token.Range, bytes int64) token.Token {
	slack := bytes / 8
	for i, r := range ranges {
		size := EstimateBytes(tables, r)
		if size <= bytes+slack {
			if bytes -= size; bytes <= 0 && i < len(ranges)-1 {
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
