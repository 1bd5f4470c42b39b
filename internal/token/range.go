package token

import (
	"errors"
	"fmt"
	"slices"
)

// Range is the token range (Left, Right]: Left is exclusive and Right inclusive. Left == Right is the whole ring. The
// minimum token on the right means the end of the ring, so (x, min] is everything after x.
type Range struct {
	Left, Right Token
}

// Whole returns the whole ring.
func Whole() Range { return Range{} }

// ParseRange parses the exclusive start and inclusive end of a range. An empty string means that end of the ring.
func ParseRange(p Partitioner, left, right string) (out Range, err error) {
	for _, side := range []struct {
		to   *Token
		text string
	}{{&out.Left, left}, {&out.Right, right}} {
		if side.text == "" {
			continue
		}
		*side.to, err = p.Parse(side.text)
		if err != nil {
			return out, fmt.Errorf("%s is not a token: %w", side.text, err)
		}
	}
	if out.Left == out.Right && left+right != "" {
		return out, errors.New("Start and end tokens must be different.") //nolint:staticcheck // nodetool's words
	}
	return out, nil
}

// Contains reports whether t lies in r.
func (r Range) Contains(t Token) bool {
	if r.Left.Compare(r.Right) >= 0 {
		return r.Left.Less(t) || !r.Right.Less(t)
	}
	return r.Left.Less(t) && !r.Right.Less(t)
}

// Wraps reports whether r reaches or crosses the end of the ring. Unlike TrulyWraps, it is true for (x, min], which
// only reaches the end.
func (r Range) Wraps() bool { return r.Left.Compare(r.Right) >= 0 }

// TrulyWraps reports whether r crosses the end of the ring and continues at its start.
func (r Range) TrulyWraps() bool { return r.Wraps() && !r.Right.IsMin() }

// Unwrap splits a range that crosses the end of the ring into (Left, min] and (min, Right]. Any other range, and the
// whole ring, is returned as a single range.
func (r Range) Unwrap() []Range {
	if !r.TrulyWraps() {
		return []Range{r}
	}
	if r.Left == r.Right {
		return []Range{Whole()}
	}
	return []Range{{Left: r.Left}, {Right: r.Right}}
}

// Intersect returns the intersection of r and o, which consists of up to two ranges, in ring order. Only the last of
// them may cross the end of the ring.
func (r Range) Intersect(o Range) []Range {
	var parts []Range
	for _, a := range r.Unwrap() {
		for _, b := range o.Unwrap() {
			p := Range{Left: maxToken(a.Left, b.Left), Right: minEnd(a.Right, b.Right)}
			if p.Right.IsMin() || p.Left.Less(p.Right) {
				parts = append(parts, p)
			}
		}
	}
	slices.SortFunc(parts, func(a, b Range) int { return a.Left.Compare(b.Left) })
	if n := len(parts); n > 1 && parts[0].Left.IsMin() && parts[n-1].Right.IsMin() {
		// Rejoin the two parts that Unwrap has split at the end of the ring.
		parts[n-1].Right = parts[0].Right
		parts = parts[1:]
	}
	return parts
}

// Intersects reports whether r and o share a token.
func (r Range) Intersects(o Range) bool {
	return r.Contains(o.Right) || o.Contains(r.Right)
}

// Normalize returns the shortest list of ranges that covers the same tokens as the input and in which no range crosses
// the end of the ring. The result is sorted, and its ranges neither overlap nor touch.
func Normalize(ranges []Range) []Range {
	var out []Range
	for _, r := range ranges {
		out = append(out, r.Unwrap()...)
	}
	slices.SortFunc(out, func(a, b Range) int { return a.Left.Compare(b.Left) })
	n := 0
	for _, r := range out {
		if n > 0 {
			last := &out[n-1]
			if last.Right.IsMin() {
				break
			}
			if !last.Right.Less(r.Left) {
				last.Right = maxEnd(last.Right, r.Right)
				continue
			}
		}
		out[n] = r
		n++
	}
	return out[:n]
}

// Complement returns the tokens that are in none of the ranges, in the form that Normalize returns.
func Complement(ranges []Range) []Range {
	var out []Range
	var from Token
	for _, r := range Normalize(ranges) {
		if from != r.Left {
			out = append(out, Range{Left: from, Right: r.Left})
		}
		if from = r.Right; from.IsMin() {
			return out
		}
	}
	return append(out, Range{Left: from})
}

// Subtract returns the tokens that are in ranges but not in others, in the form that Normalize returns.
func Subtract(ranges, others []Range) []Range {
	return Complement(append(Complement(ranges), others...))
}

// Intersection returns the tokens that are in both lists, in the form that Normalize returns.
func Intersection(a, b []Range) []Range { return Subtract(a, Complement(b)) }

func maxToken(a, b Token) Token {
	if a.Less(b) {
		return b
	}
	return a
}

// minEnd returns the earlier of two right ends of ranges, and maxEnd returns the later. As a right end, the minimum
// token means the end of the ring, so it is later than all other tokens.
func minEnd(a, b Token) Token {
	if a.IsMin() || (!b.IsMin() && b.Less(a)) {
		return b
	}
	return a
}

func maxEnd(a, b Token) Token {
	if minEnd(a, b) == a {
		return b
	}
	return a
}
