package loss

import (
	"math"
	"slices"
	"sort"

	"helenus/internal/token"
	"helenus/store/row"
)

// RangeOfPrefixes returns a range that contains all tokens with the prefixes from first to last.
func RangeOfPrefixes(first, last uint64) (r token.Range) {
	if first > 0 {
		r.Left.Prefix = first - 1
	}
	if last < math.MaxUint64 {
		r.Right.Prefix = last + 1
	}
	return r
}

// Widened returns ranges that contain all tokens whose prefixes touch the given ranges. Reads compare only prefixes.
func Widened(ranges []token.Range) (out []token.Range) {
	for _, r := range ranges {
		last := r.Right.Prefix
		if r.Right.IsMin() {
			last = math.MaxUint64
		}
		out = append(out, RangeOfPrefixes(r.Left.Prefix, last))
	}
	return token.Normalize(out)
}

// ReadsAny reports whether a command may read a key in some ranges, which must be normalized.
func ReadsAny(c *row.Command, ranges []token.Range) bool {
	if len(ranges) == 0 {
		return false
	}
	if c.Keys != nil {
		return slices.ContainsFunc(c.Keys, func(k row.Key) bool { return Touches(ranges, k.Prefix, k.Prefix) })
	}
	first, last := prefixesOf(c)
	return Touches(ranges, first, last)
}

// prefixesOf returns the least and the greatest token prefix that a scan may read.
func prefixesOf(scan *row.Command) (first, last uint64) {
	last = math.MaxUint64
	if !scan.Start.Open {
		first = scan.Start.Key.Prefix
	}
	if !scan.End.Open {
		last = scan.End.Key.Prefix
	}
	return first, last
}

// Touches reports whether some normalized ranges may contain a token with a prefix from first to last.
func Touches(ranges []token.Range, first, last uint64) bool {
	_, ok := firstTouched(ranges, first, last)
	return ok
}

// firstTouched is like Touches, and returns the first of those ranges.
func firstTouched(ranges []token.Range, first, last uint64) (_ token.Range, ok bool) {
	i := sort.Search(
		len(ranges),
		func(i int) bool { return ranges[i].Right.IsMin() || first <= ranges[i].Right.Prefix },
	)
	if i == len(ranges) || ranges[i].Left.Prefix > last {
		return token.Range{}, false
	}
	return ranges[i], true
}

// Intersects reports whether two lists of ranges have a token in common.
func Intersects(a, b []token.Range) bool {
	return len(a) > 0 && len(b) > 0 && len(token.Intersection(a, b)) > 0
}
