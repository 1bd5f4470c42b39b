package diagnose

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"helenus/internal/codec"
	"helenus/internal/vfs"
)

const (
	samplePeriod = 10 * time.Minute
	// A trend needs six hours of samples, and keeps three days of samples.
	samplesMin = int(6 * time.Hour / samplePeriod)
	samplesMax = int(72 * time.Hour / samplePeriod)
	// garbageErrorDivisor says that an estimate of garbage may be wrong by a fifth.
	garbageErrorDivisor = 5
)

// trendsFile is in the first data directory; see agent/FORMAT.md. Its body maps the first directory on each
// volume to its trend. It is written with each sample, and not at shutdown.
const trendsFile = "volumes.history"

var trendsEnvelope = vfs.Envelope{Kind: "volumes", Version: 1, MaxBytes: 16 << 20}

// sample is the usage of a volume at one time. The field names are part of the format.
type sample struct {
	Second       int64 // since 1970
	UsedBytes    int64 // the space that was not free
	GarbageBytes int64 // the part of it that was garbage
}

// trend is the recent usage of a volume, oldest first.
type trend []sample

// add returns t with another sample. It starts over if the clock has been set back.
func (t trend) add(s sample) trend {
	if len(t) > 0 && s.Second <= t[len(t)-1].Second {
		t = nil
	}
	return append(t[max(len(t)+1-samplesMax, 0):], s)
}

// growthBytesPerDay returns how fast everything but garbage grows, or nil if there are too few samples.
func (t trend) growthBytesPerDay() *int64 {
	// Garbage is an estimate. Over a few hours, its error would look like growth that fills the disk within days.
	var garbage int64
	for _, s := range t {
		garbage = max(garbage, s.GarbageBytes)
	}
	return t.slope(func(s sample) int64 { return s.UsedBytes - s.GarbageBytes }, garbage/garbageErrorDivisor)
}

// usedGrowthBytesPerDay is like growthBytesPerDay, but includes garbage.
func (t trend) usedGrowthBytesPerDay() *int64 {
	return t.slope(func(s sample) int64 { return s.UsedBytes }, 0)
}

// slope returns the change of a size per day, or 0 if the whole change is within errorBytes.
//
// Usage is a sawtooth: a compaction writes its output before it deletes its input. A fitted line would follow the
// latest tooth, so this compares the lowest size in the first third of the samples with that in the last third.
func (t trend) slope(size func(sample) int64, errorBytes int64) *int64 {
	if len(t) < samplesMin {
		return nil
	}

	bySize := func(a, b sample) int { return cmp.Compare(size(a), size(b)) }
	third := len(t) / 3
	before := slices.MinFunc(t[:third], bySize)
	after := slices.MinFunc(t[len(t)-third:], bySize)

	change := size(after) - size(before)
	if max(change, -change) <= errorBytes {
		return new(int64(0))
	}
	days := float64(after.Second-before.Second) / (24 * time.Hour).Seconds()
	return new(int64(float64(change) / days))
}

// sampleVolumes adds a sample to the trend of each volume, and saves the trends.
func (a *Admin) sampleVolumes(now time.Time) {
	volumes := a.volumes()

	a.mu.Lock()
	trends := map[string]trend{} // without the directories that are no longer configured
	for _, v := range volumes {
		t := a.trends[v.Directory]
		if v.Error == "" && !v.GarbageUnmeasured {
			t = t.add(sample{Second: now.Unix(), UsedBytes: v.UsedBytes(), GarbageBytes: v.GarbageBytes})
		}
		trends[v.Directory] = t
	}
	a.trends = trends
	body := codec.Append(nil, trends)
	a.mu.Unlock()

	err := trendsEnvelope.Write(a.opts.FS, a.trendsPath(), body)
	if err != nil && !a.saveFails {
		a.opts.Log.Warn("cannot save the history of disk usage; a restart would lose the recent part",
			"file", a.trendsPath(), "error", err)
	}
	a.saveFails = err != nil
}

func (a *Admin) trendsPath() string { return a.opts.Config.DataDirectories[0] + "/" + trendsFile }

// loadTrends returns the saved trends. Nothing depends on them, so it returns none if the file is unusable.
func (a *Admin) loadTrends() map[string]trend {
	body, err := trendsEnvelope.Read(a.opts.FS, a.trendsPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}

	var trends map[string]trend
	if err == nil {
		trends, err = decodeTrends(body)
	}
	if err != nil {
		a.opts.Log.Warn("cannot read the history of disk usage; starting empty", "file", a.trendsPath(), "error", err)
	}
	return trends
}

func decodeTrends(body []byte) (map[string]trend, error) {
	var trends map[string]trend
	if err := codec.Decode(body, &trends); err != nil {
		return nil, err
	}

	// slope divides by the time between two samples.
	for dir, t := range trends {
		for i := 1; i < len(t); i++ {
			if t[i].Second <= t[i-1].Second {
				return nil, fmt.Errorf("%w: the samples of %s are out of order", vfs.ErrCorrupt, dir)
			}
		}
	}
	return trends, nil
}
