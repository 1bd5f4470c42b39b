package report

import (
	"slices"
	"testing"
	"time"

	"helenus/stress"
)

// TestLongSeries checks that a long run stays within pointsMax, loses no interval, and keeps an even resolution.
func TestLongSeries(t *testing.T) {
	const intervals = 5 * pointsMax
	s := NewSeries("")
	for n := 1; n <= intervals; n++ {
		i := stress.Interval{Span: time.Second, Elapsed: time.Duration(n) * time.Second}
		i.All.Errors = 1
		s.Add(i)
		if len(s.Points) > pointsMax {
			t.Fatalf("%d points after %d intervals", len(s.Points), n)
		}
	}
	var errors int64
	var end float64
	for i, p := range s.Points {
		if p.Time != end+p.Span {
			t.Fatalf("point %d covers %v s and ends at %v, but the previous one ended at %v", i, p.Span, p.Time, end)
		}
		if i < len(s.Points)-1 && p.Span != s.Points[0].Span {
			t.Fatalf("point %d covers %v s, but the first covers %v s", i, p.Span, s.Points[0].Span)
		}
		errors, end = errors+p.All.Errors, p.Time
	}
	if errors != intervals || end != intervals {
		t.Errorf("%d errors in %v s, want %d of each", errors, end, intervals)
	}
}

// TestSeriesAfterStall checks that one long interval does not absorb the rest of the run, and that a short final
// interval joins the previous point.
func TestSeriesAfterStall(t *testing.T) {
	s := NewSeries("")
	var elapsed time.Duration
	for _, millis := range []int{1000, 5000, 1000, 1000, 1000, 250} {
		span := time.Duration(millis) * time.Millisecond
		elapsed += span
		s.Add(stress.Interval{Span: span, Elapsed: elapsed})
	}
	var spans []float64
	for _, p := range s.Points {
		spans = append(spans, p.Span)
	}
	if want := []float64{1, 6, 1, 1.25}; !slices.Equal(spans, want) {
		t.Errorf("spans %v, want %v", spans, want)
	}
}
