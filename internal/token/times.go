package token

import (
	"iter"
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

	limit int64 // if not 0, no token's time is later; see NoLaterThan
}

// Step gives the time of one range of tokens. The range starts after Left and extends up to and including the Left of
// the next step, or to the end of the ring.
type Step struct {
	Left Token
	Time int64
}

// NoLaterThan returns x with every time lowered to at most limit. It takes constant time. The result is only for
// reading: it must not be stored, or passed to the methods that build a new Times.
func (x Times) NoLaterThan(limit int64) Times {
	if limit <= 0 {
		return Times{Plus: min(limit, x.Plus)}
	}
	x.limit = x.limited(limit)
	return x
}

func (x Times) limited(time int64) int64 {
	if x.limit != 0 {
		return min(time, x.limit)
	}
	return time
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
		return x.limited(x.Plus)
	}
	if t.IsMin() { // the minimum token stands for the end of the ring; see Range
		return x.limited(x.Steps[len(x.Steps)-1].Time + x.Plus)
	}
	if i := sort.Search(len(x.Steps), func(i int) bool { return !x.Steps[i].Left.Less(t) }); i > 0 {
		return x.limited(x.Steps[i-1].Time + x.Plus)
	}
	return x.limited(x.Plus)
}

// AtPrefix returns the minimum time of all tokens whose Token.Prefix is p.
func (x Times) AtPrefix(p uint64) int64 {
	if len(x.Steps) == 0 {
		return x.limited(x.Plus)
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
	return x.limited(least + x.Plus)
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
		return x.limited(x.Plus)
	}
	from := sort.Search(len(x.Steps), func(i int) bool { return x.Steps[i].Left.Prefix >= first })
	most := int64(0)
	if from > 0 {
		most = x.Steps[from-1].Time
	}
	for i := from; i < len(x.Steps) && x.Steps[i].Left.Prefix <= last; i++ {
		most = max(most, x.Steps[i].Time)
	}
	return x.limited(most + x.Plus)
}

// Most returns the maximum time of any token.
func (x Times) Most() int64 {
	most := int64(0)
	for _, s := range x.Steps {
		most = max(most, s.Time)
	}
	return x.limited(most + x.Plus)
}

// With returns x with the time of every token in the ranges raised to at least the given time.
func (x Times) With(ranges []Range, time int64) Times { return x.WithInto(nil, ranges, time) }

// WithInto is like With, but stores the result's steps in buffer if they fit. buffer must not overlap x.Steps.
func (x Times) WithInto(buffer []Step, ranges []Range, time int64) Times {
	ranges, time = Normalize(ranges), time-x.Plus
	out := Times{Steps: slices.Grow(buffer[:0], len(x.Steps)+2*len(ranges)), Plus: x.Plus}
	old, was := x.Steps, int64(0) // the steps that are left, and the time before the first of them
	// advance copies the steps before the token to, raised to floor. It then skips a step that starts exactly there.
	advance := func(to Token, toEnd bool, floor int64) {
		for ; len(old) > 0 && (toEnd || !to.Less(old[0].Left)); old = old[1:] {
			was = old[0].Time
			if toEnd || old[0].Left != to {
				out.add(Step{old[0].Left, max(was, floor)})
			}
		}
	}
	for _, r := range ranges {
		advance(r.Left, false, 0)
		out.add(Step{r.Left, max(was, time)})
		advance(r.Right, r.Right.IsMin(), time)
		if !r.Right.IsMin() {
			out.add(Step{r.Right, was})
		}
	}
	advance(Token{}, true, 0)
	return out
}

// TimesID identifies the memory of a Times. Values with the same ID are equal, so an ID can be the key of a cache.
type TimesID struct {
	first *Step
	steps int
	plus  int64
	limit int64
}

// ID returns the identity of x.
func (x Times) ID() TimesID {
	if len(x.Steps) == 0 {
		return TimesID{plus: x.Plus, limit: x.limit}
	}
	return TimesID{&x.Steps[0], len(x.Steps), x.Plus, x.limit}
}

// Equal reports whether x and y have the same steps, Plus and limit. It takes constant time if they share their memory.
func (x Times) Equal(y Times) bool {
	if x.Plus != y.Plus || x.limit != y.limit {
		return false
	}
	return x.ID() == y.ID() || slices.Equal(x.Steps, y.Steps)
}

// Parts divides r, which must not cross the end of the ring, wherever the time changes. It yields each part with its
// time.
func (x Times) Parts(r Range) iter.Seq2[Range, int64] {
	return func(yield func(Range, int64) bool) {
		i, time := x.after(r.Left), int64(0)
		if i > 0 {
			time = x.Steps[i-1].Time
		}
		left := r.Left
		for ; i < len(x.Steps) && (r.Right.IsMin() || x.Steps[i].Left.Less(r.Right)); i++ {
			if !yield(Range{Left: left, Right: x.Steps[i].Left}, x.limited(time+x.Plus)) {
				return
			}
			left, time = x.Steps[i].Left, x.Steps[i].Time
		}
		yield(Range{Left: left, Right: r.Right}, x.limited(time+x.Plus))
	}
}

// LaterThan returns a copy of x that keeps only the times later than the given one. The Time of all other steps becomes
// 0. The result may share memory with x.
func (x Times) LaterThan(time int64) Times {
	early := func(s Step) bool { return s.Time != 0 && s.Time+x.Plus <= time }
	if !slices.ContainsFunc(x.Steps, early) {
		return x
	}
	out := Times{Steps: make([]Step, 0, len(x.Steps)), Plus: x.Plus}
	for _, s := range x.Steps {
		if early(s) {
			s.Time = 0
		}
		out.add(s)
	}
	out.Steps = append([]Step(nil), out.Steps...) // often far shorter than x.Steps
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

// Min returns the earlier of each token's times in x and y. Like the result of NoLaterThan, it is only for reading.
func (x Times) Min(y Times) Times {
	if x.Equal(y) {
		return x
	}
	if x.limit != 0 && y.limit != 0 && x.NoLaterThan(y.limit).Equal(y.NoLaterThan(x.limit)) {
		return x.NoLaterThan(y.limit) // the usual case, in which only time has passed, needs no copy
	}
	out := Times{Plus: min(x.limited(x.Plus), y.limited(y.Plus))}
	cuts := slices.Concat(x.Steps, y.Steps)
	slices.SortFunc(cuts, func(a, b Step) int { return a.Left.Compare(b.Left) })
	for _, s := range cuts {
		least := min(x.limited(x.timeAfter(s.Left)+x.Plus), y.limited(y.timeAfter(s.Left)+y.Plus))
		out.add(Step{s.Left, least - out.Plus})
	}
	return out
}

// add appends a step, unless it has the same time as the tokens before it.
func (x *Times) add(s Step) {
	if n := len(x.Steps); (n == 0 && s.Time != 0) || (n > 0 && x.Steps[n-1].Time != s.Time) {
		x.Steps = append(x.Steps, s)
	}
}

// Valid reports whether the steps satisfy the invariants of Times.
func (x Times) Valid() bool {
	was := int64(0)
	for i, s := range x.Steps {
		if s.Time == was || s.Time < 0 || (i > 0 && !x.Steps[i-1].Left.Less(s.Left)) {
			return false
		}
		was = s.Time
	}
	return true
}
