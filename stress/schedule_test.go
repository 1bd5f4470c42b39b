package stress

import (
	"math"
	"testing"
	"time"
)

// TestShape checks the start times and the number of operations for a varying rate.
func TestShape(t *testing.T) {
	legs := []Leg{{time.Second, 0, 1000}, {2 * time.Second, 1000, 1000}, {time.Second, 0, 0},
		{500 * time.Millisecond, 4000, 200}, {time.Second, 1000, 0}}
	if err := checkLegs(legs); err != nil {
		t.Fatal(err)
	}
	s := newSchedule(0, legs)
	const all = 500 + 2000 + 1050 + 500
	if due := s.due(int64(s.length())); due != all || !s.open() {
		t.Fatalf("%d are due in all, want %d", due, all)
	}
	last := int64(-1)
	for n := range uint64(all) {
		at := s.at(n)
		if at < last || s.due(at+1000) < n+1 || s.due(at-1000) > n {
			t.Fatalf("operation %d begins at %d, after %d; %d are due then", n, at, last, s.due(at))
		}
		last = at
	}
	for n, want := range map[uint64]float64{125: .5, 500: 1, 1500: 2, 2499: 2.999} {
		if got := float64(s.at(n)) / second; math.Abs(got-want) > 1e-6 {
			t.Errorf("operation %d begins after %f s, want %f", n, got, want)
		}
	}
	if at := s.at(all + 10); at != math.MaxInt64 {
		t.Errorf("an operation behind the end begins at %d", at)
	}
	for _, bad := range [][]Leg{{{0, 1, 1}}, {{time.Second, -1, 1}}, {{time.Second, 0, 0}},
		{{time.Second, math.NaN(), 0}}, make([]Leg, legsMax+1)} {
		if checkLegs(bad) == nil {
			t.Errorf("no error for %d legs, the first %+v", len(bad), bad[0])
		}
	}
}

// TestSchedule checks that due and at agree.
func TestSchedule(t *testing.T) {
	for _, rate := range []uint64{1, 3, 7, 999, 1000, 10_000, 333_333, 1_000_000_007, rateMax} {
		s := Schedule{Rate: rate}
		for _, n := range []uint64{0, 1, 2, 999, 1_000_000, 1 << 40} {
			at := s.at(n)
			if got := s.due(at); got > n {
				t.Errorf("rate %d: %d are due before %d, when operation %d is to begin", rate, got, at, n)
			}
			if got := s.due(at + 1); got <= n && at < math.MaxInt64 {
				t.Errorf("rate %d: %d are due after %d, when operation %d is to begin", rate, got, at, n)
			}
		}
	}
	if at := (&Schedule{Rate: 3}).at(3_000_000); at != 1_000_000*second {
		t.Errorf("at 3 a second the three-millionth begins at %d", at)
	}
}
