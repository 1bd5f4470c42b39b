package diagnose

import (
	"cmp"
	"slices"
	"time"
)

const (
	samplePeriod = 10 * time.Minute
	// A trend needs six hours of samples, and keeps those of three days.
	samplesMin = int(6 * time.Hour / samplePeriod)
	samplesMax = int(72 * time.Hour / samplePeriod)
)

type sample struct {
	at        time.Time
	usedBytes int64
}

// trend is the recent usage of a volume, oldest first.
type trend []sample

// add returns t with another sample. It starts over if the clock has been set back.
func (t trend) add(s sample) trend {
	if len(t) > 0 && !s.at.After(t[len(t)-1].at) {
		t = nil
	}
	return append(t[max(len(t)+1-samplesMax, 0):], s)
}

// growthBytesPerDay returns nil if there are too few samples.
//
// Usage is a sawtooth: a compaction writes its output before it deletes its input. A fitted line would follow the
// latest tooth, so this compares the lowest usage in the first third of the samples with that in the last third.
func (t trend) growthBytesPerDay() *int64 {
	if len(t) < samplesMin {
		return nil
	}
	byUsage := func(a, b sample) int { return cmp.Compare(a.usedBytes, b.usedBytes) }
	third := len(t) / 3
	before, after := slices.MinFunc(t[:third], byUsage), slices.MinFunc(t[len(t)-third:], byUsage)
	growth := int64(float64(after.usedBytes-before.usedBytes) * 24 / after.at.Sub(before.at).Hours())
	return &growth
}
