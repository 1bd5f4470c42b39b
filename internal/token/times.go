package token

import (
	"slices"
	"sort"
)

// Times assigns a time in seconds to every token of the ring, for example the time of its last repair. A Times is
// immutable.
//
// It is a step function. Steps is sorted by token, and adjacent steps have different times. The time of a token is the
// Time of the step that contains it, or 0 if it comes before the first step. Plus is added to that, so a Times without
// steps has the time Plus everywhere.
type Times struct {
	Steps []Step
	Plus  int64
}

// Step gives the time of one range of tokens. The range starts after Left and extends up to and including the Left of
// the next step, or to the end of the ring.
type Step struct {
	Left Token
	Time int64
}

// timeAfter returns the time of the tokens immediately after t, without Plus.
func (x Times) timeAfter(t Token) int64 {
	if i := x.after(t); i > 0 {
		return x.Steps[i-1].Time
	}
	return 0
}

// after returns the index of the first step whose Left is greater than t.
func (x Times) after(t Token) int {
	return sort.Search(len(x.Steps), func(i int) bool { return t.Less(x.Steps[i].Left) })
}

// At returns the time of a token.
func (x Times) At(t Token) int64 {
	if len(x.Steps) == 0 {
		return x.Plus
	}
	if t.IsMin() { // the minimum token stands for the end of the ring; see Range
		return x.Steps[len(x.Steps)-1].Time + x.Plus
	}
	if i := sort.Search(len(x.Steps), func(i int) bool { return !x.Steps[i].Left.Less(t) }); i > 0 {
		return x.Steps[i-1].Time + x.Plus
	}
	return x.Plus
}

// AtPrefix returns the minimum time of all tokens whose Token.Prefix is p.
func (x Times) AtPrefix(p uint64) int64 {
	if len(x.Steps) == 0 {
		return x.Plus
	}
	t := Token{Prefix: p}
	least := min(x.At(t), x.timeAfter(t)+x.Plus)
	for i := x.after(t); i < len(x.Steps) && x.Steps[i].Left.Prefix == p; i++ {
		least = min(least, x.Steps[i].Time+x.Plus)
	}
	return least
}

// Least returns the minimum time in r.
func (x Times) Least(r Range) int64 {
	least := int64(1<<63 - 1)
	for _, part := range r.Unwrap() {
		least = min(least, x.timeAfter(part.Left))
		for i := x.after(part.Left); i < len(x.Steps) && (part.Right.IsMin() || x.Steps[i].Left.Less(part.Right)); i++ {
			least = min(least, x.Steps[i].Time)
		}
	}
	return least + x.Plus
}

// LeastBetween returns the minimum time of the tokens with prefixes from first to last.
func (x Times) LeastBetween(first, last uint64) int64 {
	least := min(x.AtPrefix(first), x.AtPrefix(last))
	for i := x.after(Token{Prefix: first}); i < len(x.Steps) && x.Steps[i].Left.Prefix < last; i++ {
		least = min(least, x.Steps[i].Time+x.Plus)
	}
	return least
}

// MostBetween returns the maximum time of the tokens with prefixes from first to last.
func (x Times) MostBetween(first, last uint64) int64 {
	if len(x.Steps) == 0 {
		return x.Plus
	}
	from := sort.Search(len(x.Steps), func(i int) bool { return x.Steps[i].Left.Prefix >= first })
	most := int64(0)
	if from > 0 {
		most = x.Steps[from-1].Time
	}
	for i := from; i < len(x.Steps) && x.Steps[i].Left.Prefix <= last; i++ {
		most = max(most, x.Steps[i].Time)
	}
	return most + x.Plus
}

// Most returns the maximum time of any token.
func (x Times) Most() int64 {
	most := int64(0)
	for _, s := range x.Steps {
		most = max(most, s.Time)
	}
	return most + x.Plus
}

// With returns x with the time of every token in the ranges raised to at least the given time.
func (x Times) With(ranges []Range, time int64) Times {
	ranges = Normalize(ranges)
	cuts := make([]Token, 0, len(x.Steps)+2*len(ranges)+1)
	cuts = append(cuts, Token{})
	for _, s := range x.Steps {
		cuts = append(cuts, s.Left)
	}
	for _, r := range ranges {
		cuts = append(cuts, r.Left, r.Right)
	}
	slices.SortFunc(cuts, Token.Compare)
	var out []Step
	// At each cut, old is the number of steps before it, in is the index of the first range that ends after it, and was
	// is the time just before it.
	old, in, was := 0, 0, int64(0)
	for _, cut := range slices.Compact(cuts) {
		for old < len(x.Steps) && !cut.Less(x.Steps[old].Left) {
			old++
		}
		for in < len(ranges) && !ranges[in].Right.IsMin() && !cut.Less(ranges[in].Right) {
			in++
		}
		now := int64(0)
		if old > 0 {
			now = x.Steps[old-1].Time
		}
		if in < len(ranges) && !cut.Less(ranges[in].Left) {
			now = max(now, time-x.Plus)
		}
		if now != was {
			out, was = append(out, Step{cut, now}), now
		}
	}
	return Times{out, x.Plus}
}

// LaterThan returns a copy of x that keeps only the times later than the given one. The Time of all other steps becomes
// 0. The result may share memory with x.
func (x Times) LaterThan(time int64) Times {
	early := func(s Step) bool { return s.Time != 0 && s.Time+x.Plus <= time }
	if !slices.ContainsFunc(x.Steps, early) {
		return x
	}
	out, was := Times{Plus: x.Plus}, int64(0)
	for _, s := range x.Steps {
		if early(s) {
			s.Time = 0
		}
		if s.Time != was {
			out.Steps, was = append(out.Steps, s), s.Time
		}
	}
	return out
}

// Replace returns a copy of x in which every time later than limit is replaced by the argument time. x.Plus must be 0.
func (x Times) Replace(limit, time int64) (out Times) {
	for _, s := range x.Steps {
		if s.Time > limit {
			s.Time = time
		}
		out.add(s)
	}
	return out
}

// Max returns the later of each token's times in x and y. Plus must be 0 in both.
func (x Times) Max(y Times) (out Times) {
	cuts := slices.Concat(x.Steps, y.Steps)
	slices.SortFunc(cuts, func(a, b Step) int { return a.Left.Compare(b.Left) })
	for _, s := range cuts {
		out.add(Step{s.Left, max(x.timeAfter(s.Left), y.timeAfter(s.Left))})
	}
	return out
}

// add appends a step, unless it has the same time as the tokens before it.
func (x *Times) add(s Step) {
	if n := len(x.Steps); n == 0 && s.Time != 0 || n > 0 && x.Steps[n-1].Time != s.Time {
		x.Steps = append(x.Steps, s)
	}
}

// Valid reports whether the steps satisfy the invariants of Times.
func (x Times) Valid() bool {
	was := int64(0)
	for i, s := range x.Steps {
		if s.Time == was || s.Time < 0 || i > 0 && !x.Steps[i-1].Left.Less(s.Left) {
			return false
		}
		was = s.Time
	}
	return true
}
