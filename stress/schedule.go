package stress

import (
	"errors"
	"fmt"
	"math"
	"math/bits"
	"sort"
	"time"
)

// Leg is one period of a varying rate; see Config.Shape. It lasts for the duration For, during which the rate changes
// linearly from From to To operations per second.
type Leg struct {
	For      time.Duration
	From, To float64
}

// Schedule gives the scheduled start of each operation, in nanoseconds since the start of the run.
type Schedule struct {
	// Rate is a fixed rate in operations per second. With neither a rate nor legs, the run is a closed loop.
	Rate uint64
	// legs are consecutive, and the run ends after the last one.
	legs []leg
}

// leg is a Leg with its offset in the schedule.
type leg struct {
	Leg
	count, begins float64 // operations and seconds before this leg
}

const (
	second  = 1_000_000_000
	legsMax = 100_000
)

func newSchedule(rate uint64, legs []Leg) Schedule {
	s := Schedule{Rate: rate}
	var count, at float64
	for _, l := range legs {
		s.legs = append(s.legs, leg{l, count, at})
		count += l.For.Seconds() * (l.From + l.To) / 2
		at += l.For.Seconds()
	}
	return s
}

func checkLegs(legs []Leg) error {
	if len(legs) > legsMax {
		return fmt.Errorf("shape has %d legs, more than the maximum of %d", len(legs), legsMax)
	}
	sum := 0.0
	for _, l := range legs {
		if l.For <= 0 || l.For > durationLimit || !(l.From >= 0) || !(l.To >= 0) || l.From > rateMax || l.To > rateMax {
			return fmt.Errorf("invalid shape from %g to %g op/s in %s: rates must be 0 to %d and durations positive",
				l.From, l.To, l.For, uint64(rateMax))
		}
		sum += l.From + l.To
	}
	if len(legs) > 0 && sum == 0 {
		return errors.New("shape has no operations")
	}
	return nil
}

// open reports whether the run is an open loop.
func (s *Schedule) open() bool { return s.Rate > 0 || len(s.legs) > 0 }

// at returns the scheduled start of operation n, in nanoseconds since the start of the run. For a fixed rate, it
// computes n/Rate directly with 128-bit arithmetic. Multiplying n by an interval that was rounded to nanoseconds would
// accumulate an error.
func (s *Schedule) at(n uint64) int64 {
	if len(s.legs) > 0 {
		return s.shapedAt(float64(n))
	}
	hi, lo := bits.Mul64(n, second)
	if hi >= s.Rate {
		return math.MaxInt64 // centuries from now
	}
	q, _ := bits.Div64(hi, lo, s.Rate)
	return int64(min(q, math.MaxInt64))
}

// shapedAt implements at for a varying rate. The number of operations due t seconds into a leg is the integral of the
// rate, count + From*t + slope*t*t/2. shapedAt finds the leg of operation n and solves that quadratic for t.
func (s *Schedule) shapedAt(n float64) int64 {
	l := s.legs[max(sort.Search(len(s.legs), func(i int) bool { return s.legs[i].count > n })-1, 0)]
	slope := (l.To - l.From) / l.For.Seconds()
	rest := n - l.count
	t := 0.0
	switch root := l.From*l.From + 2*slope*rest; {
	case rest <= 0:
	case root < 0 || (l.From == 0 && l.To == 0):
		return math.MaxInt64 // past the end of the schedule
	default:
		t = 2 * rest / (l.From + math.Sqrt(root))
	}
	if t > l.For.Seconds()*(1+1e-9) {
		return math.MaxInt64
	}
	return int64((l.begins + t) * second)
}

// due returns the number of operations that are scheduled before the given time.
func (s *Schedule) due(before int64) uint64 {
	if before <= 0 {
		return 0
	}
	if len(s.legs) > 0 {
		return s.shapedDue(float64(before) / second)
	}
	hi, lo := bits.Mul64(uint64(before), s.Rate)
	lo, carry := bits.Add64(lo, second-1, 0)
	q, _ := bits.Div64(hi+carry, lo, second)
	return q
}

func (s *Schedule) shapedDue(t float64) uint64 {
	l := s.legs[max(sort.Search(len(s.legs), func(i int) bool { return s.legs[i].begins > t })-1, 0)]
	t = min(t-l.begins, l.For.Seconds())
	return uint64(math.Ceil(l.count + l.From*t + (l.To-l.From)/l.For.Seconds()*t*t/2))
}

// length returns the total duration of the legs.
func (s *Schedule) length() time.Duration {
	var sum time.Duration
	for _, l := range s.legs {
		sum += l.For
	}
	return sum
}
