package ops

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"helenus/stress/gen"
)

var errWrite = errors.New("write timeout")

func newLookback(t *testing.T, lookback string, visits int64) (*Seeds, *streams) {
	s, err := NewSeeds(Population{Low: 1, High: 1 << 30, Lookback: gen.MustSpec(lookback), Visits: gen.Fixed(visits),
		Revisit: gen.MustSpec("uniform(1..4)")})
	if err != nil {
		t.Fatal(err)
	}
	d := s.newStreams(rand.New(rand.NewPCG(1, 2)))
	return s, &d
}

// numbersRead returns the distinct write numbers that many reads choose, in ascending order.
func numbersRead(s *Seeds, d *streams) (numbers []int64) {
	for range 500 {
		if v, _, notYet := s.read(d); !notYet {
			numbers = append(numbers, v.number)
		}
	}
	slices.Sort(numbers)
	return slices.Compact(numbers)
}

// TestLookbackSkipsFailedWrites checks that reads follow the latest successful writes after some writes have failed.
func TestLookbackSkipsFailedWrites(t *testing.T) {
	s, d := newLookback(t, "uniform(1..4)", 1)
	var writes []visit
	for range 10 {
		v, _ := s.write(d)
		writes = append(writes, v)
	}
	for _, step := range []struct {
		number int
		err    error
		want   []int64
	}{
		{0, errWrite, nil},
		{2, nil, nil}, // write 1 is still in flight
		{1, nil, []int64{1, 2}},
		{4, errWrite, []int64{1, 2}},
		{5, nil, []int64{1, 2}},
		{3, errWrite, []int64{1, 2, 5}},
		{6, nil, []int64{1, 2, 5, 6}},
		{7, errWrite, []int64{1, 2, 5, 6}},
		{8, nil, []int64{2, 5, 6, 8}},
		{9, nil, []int64{5, 6, 8, 9}},
	} {
		s.wrote(writes[step.number], step.err)
		if got := numbersRead(s, d); !slices.Equal(got, step.want) {
			t.Errorf("after write %d, reads use %v, want %v", step.number, got, step.want)
		}
	}
}

// TestLookbackMemory checks that neither failed writes nor repeated visits make the record of writes grow without
// bound.
func TestLookbackMemory(t *testing.T) {
	t.Run("failures", func(t *testing.T) {
		s, d := newLookback(t, "uniform(1..1M)", 1)
		for n := range 3 * successRunsMax {
			v, _ := s.write(d)
			s.wrote(v, []error{nil, errWrite}[n%2])
		}
		if len(s.written.ahead) > 0 || len(s.written.runs) > successRunsMax {
			t.Errorf("%d writes ahead, %d runs", len(s.written.ahead), len(s.written.runs))
		}
		for _, n := range numbersRead(s, d) {
			if n%2 == 1 {
				t.Fatalf("a read uses write %d, which failed", n)
			}
		}
	})
	t.Run("visits", func(t *testing.T) {
		s, d := newLookback(t, "uniform(1..4)", 3)
		for range 100 {
			v, _ := s.write(d)
			v.share(3)
			s.wrote(v, nil)
		}
		if len(s.written.ahead) > 0 {
			t.Errorf("%d writes ahead", len(s.written.ahead))
		}
	})
}

// TestSeedsDifferWithFewRevisits checks the low 48 bits, because the generators ignore the others.
func TestSeedsDifferWithFewRevisits(t *testing.T) {
	s, _ := newLookback(t, "fixed(1)", 1)
	if seeds := s.Some(2); seeds[0]<<16 == seeds[1]<<16 {
		t.Errorf("the seeds %#x generate the same partition", seeds)
	}
}
