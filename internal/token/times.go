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

// NoLaterThan returns times with every time lowered to at most limit. It takes constant time. The result is only for
// reading: it must not be stored, or passed to the methods that build a new Times.
func (times Times) NoLaterThan(limit int64) Times {
	if limit <= 0 {
		return Times{Plus: min(limit, times.Plus)}
	}
	times.limit = times.limited(limit)
	return times
}

func (times Times) limited(time int64) int64 {
	if times.limit != 0 {
		return min(time, times.limit)
	}
	return time
}

// timeAfter returns the time of the tokens immediately after t, without Plus.
func (times Times) timeAfter(t Token) int64 {
	if i := times.after(t); i > 0 {
		return times.Steps[i-1].Time
	}
	return 0
}

// after returns the index of the first step whose Left is greater than t.
func (times Times) after(t Token) int {
	return sort.Search(len(times.Steps), func(i int) bool { return t.Less(times.Steps[i].Left) })
}

// At returns the time of a token.
func (times Times) At(t Token) int64 {
	if len(times.Steps) == 0 {
		return times.limited(times.Plus)
	}
	if t.IsMin() { // the minimum token stands for the end of the ring; see Range
		return times.limited(times.Steps[len(times.Steps)-1].Time + times.Plus)
	}
	if i := sort.Search(len(times.Steps), func(i int) bool { return !times.Steps[i].Left.Less(t) }); i > 0 {
		return times.limited(times.Steps[i-1].Time + times.Plus)
	}
	return times.limited(times.Plus)
}

// AtPrefix returns the minimum time of all tokens whose Token.Prefix is p.
func (times Times) AtPrefix(p uint64) int64 {
	if len(times.Steps) == 0 {
		return times.limited(times.Plus)
	}
	t := Token{Prefix: p}
	least := min(times.At(t), times.timeAfter(t)+times.Plus)
	for i := times.after(t); i < len(times.Steps) && times.Steps[i].Left.Prefix == p; i++ {
		least = min(least, times.Steps[i].Time+times.Plus)
	}
	return least
}

// Least returns the minimum time in r.
func (times Times) Least(r Range) int64 {
	least := int64(1<<63 - 1)
	for _, part := range r.Unwrap() {
		least = min(least, times.timeAfter(part.Left))
		for i := times.after(part.Left); i < len(times.Steps) && (part.Right.IsMin() || times.Steps[i].Left.Less(part.Right)); i++ {
			least = min(least, times.Steps[i].Time)
		}
	}
	return times.limited(least + times.Plus)
}

// LeastBetween returns the minimum time of the tokens with prefixes from first to last.
func (times Times) LeastBetween(first, last uint64) int64 {
	least := min(times.AtPrefix(first), times.AtPrefix(last))
	for i := times.after(Token{Prefix: first}); i < len(times.Steps) && times.Steps[i].Left.Prefix < last; i++ {
		least = min(least, times.Steps[i].Time+times.Plus)
	}
	return least
}

// MostBetween returns the maximum time of the tokens with prefixes from first to last.
func (times Times) MostBetween(first, last uint64) int64 {
	if len(times.Steps) == 0 {
		return times.limited(times.Plus)
	}
	from := sort.Search(len(times.Steps), func(i int) bool { return times.Steps[i].Left.Prefix >= first })
	most := int64(0)
	if from > 0 {
		most = times.Steps[from-1].Time
	}
	for i := from; i < len(times.Steps) && times.Steps[i].Left.Prefix <= last; i++ {
		most = max(most, times.Steps[i].Time)
	}
	return times.limited(most + times.Plus)
}

// Most returns the maximum time of any token.
func (times Times) Most() int64 {
	most := int64(0)
	for _, s := range times.Steps {
		most = max(most, s.Time)
	}
	return times.limited(most + times.Plus)
}

// With returns times with the time of every token in the ranges raised to at least the given time.
func (times Times) With(ranges []Range, time int64) Times { return times.WithInto(nil, ranges, time) }

// WithInto is like With, but stores the result's steps in buffer if they fit. buffer must not overlap times.Steps.
func (times Times) WithInto(buffer []Step, ranges []Range, time int64) Times {
	ranges = Normalize(ranges)
	time = time - times.Plus
	out := Times{Steps: slices.Grow(buffer[:0], len(times.Steps)+2*len(ranges)), Plus: times.Plus}
	old, was := times.Steps, int64(0) // the steps that are left, and the time before the first of them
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

// ID returns the identity of times.
func (times Times) ID() TimesID {
	if len(times.Steps) == 0 {
		return TimesID{plus: times.Plus, limit: times.limit}
	}
	return TimesID{&times.Steps[0], len(times.Steps), times.Plus, times.limit}
}

// Equal reports whether times and y have the same steps, Plus and limit. It takes constant time if they share their memory.
func (times Times) Equal(y Times) bool {
	if times.Plus != y.Plus || times.limit != y.limit {
		return false
	}
	return times.ID() == y.ID() || slices.Equal(times.Steps, y.Steps)
}

// Parts divides r, which must not cross the end of the ring, wherever the time changes. It yields each part with its
// time.
func (times Times) Parts(r Range) iter.Seq2[Range, int64] {
	return func(yield func(Range, int64) bool) {
		i := times.after(r.Left)
		time := int64(0)
		if i > 0 {
			time = times.Steps[i-1].Time
		}
		left := r.Left
		for ; i < len(times.Steps) && (r.Right.IsMin() || times.Steps[i].Left.Less(r.Right)); i++ {
			if !yield(Range{Left: left, Right: times.Steps[i].Left}, times.limited(time+times.Plus)) {
				return
			}
			left, time = times.Steps[i].Left, times.Steps[i].Time
		}
		yield(Range{Left: left, Right: r.Right}, times.limited(time+times.Plus))
	}
}

// LaterThan returns a copy of times that keeps only the times later than the given one. The Time of all other steps becomes
// 0. The result may share memory with times.
func (times Times) LaterThan(time int64) Times {
	early := func(s Step) bool { return s.Time != 0 && s.Time+times.Plus <= time }
	if !slices.ContainsFunc(times.Steps, early) {
		return times
	}
	out := Times{Steps: make([]Step, 0, len(times.Steps)), Plus: times.Plus}
	for _, s := range times.Steps {
		if early(s) {
			s.Time = 0
		}
		out.add(s)
	}
	out.Steps = append([]Step(nil), out.Steps...) // often far shorter than times.Steps
	return out
}

// Replace returns a copy of times in which every time later than limit is replaced by the argument time. times.Plus must be 0.
func (times Times) Replace(limit, time int64) (out Times) {
	for _, s := range times.Steps {
		if s.Time > limit {
			s.Time = time
		}
		out.add(s)
	}
	return out
}

// Max returns the later of each token's times in times and y. Plus must be 0 in both.
func (times Times) Max(y Times) (out Times) {
	cuts := slices.Concat(times.Steps, y.Steps)
	slices.SortFunc(cuts, func(a, b Step) int { return a.Left.Compare(b.Left) })
	for _, s := range cuts {
		out.add(Step{s.Left, max(times.timeAfter(s.Left), y.timeAfter(s.Left))})
	}
	return out
}

// Min returns the earlier of each token's times in times and y. Like the result of NoLaterThan, it is only for reading.
func (times Times) Min(y Times) Times {
	if times.Equal(y) {
		return times
	}
	if times.limit != 0 && y.limit != 0 && times.NoLaterThan(y.limit).Equal(y.NoLaterThan(times.limit)) {
		return times.NoLaterThan(y.limit) // the usual case, in which only time has passed, needs no copy
	}
	out := Times{Plus: min(times.limited(times.Plus), y.limited(y.Plus))}
	cuts := slices.Concat(times.Steps, y.Steps)
	slices.SortFunc(cuts, func(a, b Step) int { return a.Left.Compare(b.Left) })
	for _, s := range cuts {
		least := min(times.limited(times.timeAfter(s.Left)+times.Plus), y.limited(y.timeAfter(s.Left)+y.Plus))
		out.add(Step{s.Left, least - out.Plus})
	}
	return out
}

// add appends a step, unless it has the same time as the tokens before it.
func (times *Times) add(s Step) {
	previous := int64(0)
	if n := len(times.Steps); n > 0 {
		previous = times.Steps[n-1].Time
	}
	if s.Time != previous {
		times.Steps = append(times.Steps, s)
	}
}

// Valid reports whether the steps satisfy the invariants of Times.
func (times Times) Valid() bool {
	was := int64(0)
	for i, s := range times.Steps {
		outOfOrder := i > 0 && !times.Steps[i-1].Left.Less(s.Left)
		if s.Time == was || s.Time < 0 || outOfOrder {
			return false
		}
		was = s.Time
	}
	return true
}
