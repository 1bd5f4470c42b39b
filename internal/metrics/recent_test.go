package metrics

import "testing"

func TestRecent(t *testing.T) {
	var r Recent
	r.Record(1000)
	for range recentMinutes {
		if s := r.Window(); s.Count != 1 || s.Max != 1000 || s.Sum != 1000 {
			t.Fatalf("within five minutes: %d values, max %d, sum %d", s.Count, s.Max, s.Sum)
		}
		r.Tick()
	}
	if s := r.Window(); s.Count != 0 || s.Max != 0 || s.Sum != 0 {
		t.Errorf("afterwards: %d values, max %d, sum %d", s.Count, s.Max, s.Sum)
	}
	r.Record(3)
	if s := r.Window(); s.Count != 1 || s.Max != 3 || s.Min() != 3 || s.Percentile(0.5) != 3 {
		t.Errorf("a new one: %d values, max %d, min %d", s.Count, s.Max, s.Min())
	}
	if s := r.Snapshot(); s.Count != 2 {
		t.Errorf("in all: %d", s.Count)
	}
	a, b := r.Snapshot(), r.Window()
	a.Merge(&b)
	if a.Count != 3 || a.Max != 1000 || a.Sum != 1006 {
		t.Errorf("merged: %d values, max %d, sum %d", a.Count, a.Max, a.Sum)
	}
}

// TestMin checks that Min is the lower bound of the first non-empty bucket, as in nodetool's histograms. Zero is a
// common value: it is the number of SSTables that a read of a memtable touches.
func TestMin(t *testing.T) {
	for _, c := range []struct {
		values []int64
		want   int64
	}{{nil, 0}, {[]int64{0}, 0}, {[]int64{0, 2}, 0}, {[]int64{1, 2}, 1}, {[]int64{1000, 5000}, 896}} {
		var h Histogram
		for _, v := range c.values {
			h.Record(v)
		}
		if s := h.Snapshot(); s.Min() != c.want {
			t.Errorf("Min of %v = %d, want %d", c.values, s.Min(), c.want)
		}
	}
}
