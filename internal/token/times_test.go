package token

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestMinOfTimes(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	someToken := func() Token { return FromInt64(rng.Int64N(6) * 10) }
	someTimes := func() (x Times) {
		for range rng.IntN(4) {
			x = x.With([]Range{{someToken(), someToken()}}, 1+rng.Int64N(6))
		}
		x.Plus = rng.Int64N(5) - 2
		return x
	}
	sometimesLimited := func(x Times) Times {
		if rng.IntN(3) == 0 {
			return x
		}
		return x.NoLaterThan(rng.Int64N(8))
	}
	for range 3000 {
		x, y := someTimes(), someTimes()
		if rng.IntN(3) == 0 {
			y = x
		}
		x, y = sometimesLimited(x), sometimesLimited(y)
		least := x.Min(y)
		for i := int64(-5); i < 60; i += 5 {
			if at := FromInt64(i); least.At(at) != min(x.At(at), y.At(at)) {
				t.Fatalf("the minimum of %v and %v is %d at %v", x, y, least.At(at), at)
			}
		}
	}
}

// TestTimes compares Times with a simple model that stores one time for each of a few tokens, using random ranges that
// may wrap around the ring.
func TestTimes(t *testing.T) {
	const size = 12
	at := func(i int) Token {
		if i == 0 {
			return Token{}
		}
		return FromInt64(int64(i) * 10)
	}
	rng := rand.New(rand.NewPCG(1, 2))
	someRange := func() Range { return Range{at(rng.IntN(size)), at(rng.IntN(size))} }
	for range 3000 {
		var x Times
		var slow [size]int64
		for range rng.IntN(6) {
			ranges, time := []Range{someRange(), someRange()}, 1+rng.Int64N(3)
			before := Times{Steps: slices.Clone(x.Steps), Plus: x.Plus}
			y := x.With(ranges, time)
			if !slices.Equal(before.Steps, x.Steps) || !y.Valid() {
				t.Fatalf("%v with %v at %d is %v", before, ranges, time, y)
			}
			x = y
			for i := range slow {
				if ranges[0].Contains(at(i)) || ranges[1].Contains(at(i)) {
					slow[i] = max(slow[i], time)
				}
			}
		}
		limit := 1 + rng.Int64N(4) // 4 is later than all times
		x = x.NoLaterThan(limit)
		for i := range slow {
			slow[i] = min(slow[i], limit)
			if x.At(at(i)) != slow[i] {
				t.Fatalf("%v at %v: %d, want %d", x, at(i), x.At(at(i)), slow[i])
			}
		}
		r := someRange()
		first := rng.IntN(size)
		last := rng.IntN(size)
		least := int64(1 << 62)
		between := int64(1 << 62)
		most := int64(0)
		for i := range slow {
			if r.Contains(at(i)) {
				least = min(least, slow[i])
			}
			// A step that begins at a key's own token counts for it: it may hold longer tokens.
			if i >= first && i <= last {
				between = min(between, slow[i], x.timeAfter(at(i)))
				most = max(most, min(x.timeAfter(at(i)), limit))
				if i > 0 { // no key has the token 0: it is the end of the ring
					most = max(most, slow[i])
				}
			}
		}
		if x.Least(r) != least {
			t.Fatalf("%v in %v: %d, want %d", x, r, x.Least(r), least)
		}
		if first <= last && x.LeastBetween(at(first).Prefix, at(last).Prefix) != between {
			t.Fatalf("%v from %v to %v: %d, want %d", x, at(first), at(last),
				x.LeastBetween(at(first).Prefix, at(last).Prefix), between)
		}
		if first <= last && x.MostBetween(at(first).Prefix, at(last).Prefix) != most {
			t.Fatalf("%v from %v to %v: at most %d, want %d", x, at(first), at(last),
				x.MostBetween(at(first).Prefix, at(last).Prefix), most)
		}
	}
}
