package sizing

import (
	"slices"
	"time"

	"helenus/internal/adminapi/report"
)

// In all series, a negative value is unknown.

// growthDays is the period from which growth is estimated.
const growthDays = 42

// steps returns how many steps of a history make up a time.
func steps(h *report.History, d time.Duration) int {
	return max(int(d.Seconds())/int(max(h.StepSeconds, 1)), 1)
}

func covered(h *report.History) float64 { return float64(int64(len(h.Series.CPU)) * h.StepSeconds) }

func requests(s *report.Series) []float32 {
	sum := slices.Clone(s.Reads)
	for i := range min(len(sum), len(s.Writes)) {
		sum[i] += s.Writes[i]
	}
	return sum
}

// peak returns the highest mean of a series over at least a minute within the last week, or -1.
func (n *ObservedNode) peak(of func(*report.Series) []float32) float64 {
	highest := -1.0
	for _, h := range []*report.History{&n.Short, &n.Long, &n.Trend} {
		values := of(&h.Series)
		width := steps(h, time.Minute)
		for i := max(len(values)-steps(h, 7*day), 0); i+width <= len(values); i++ {
			if window := values[i : i+width]; slices.Min(window) >= 0 {
				highest = max(highest, mean(window))
			}
		}
	}
	return highest
}

func mean(values []float32) (m float64) {
	for _, v := range values {
		m += float64(v) / float64(len(values))
	}
	return m
}

// dailyPeaks returns the maximum of each of the last whole days, newest first.
func dailyPeaks(h *report.History, values []float32) (peaks []float32) {
	width := steps(h, day)
	for end := len(values); end >= width && len(peaks) < growthDays; end -= width {
		peaks = append(peaks, slices.Max(values[end-width:end]))
	}
	return peaks
}

// slope returns the growth per day of daily peaks, or nil if there are too few. It is the median change from one week
// to the next, which ignores both weekly cycles and single jumps, such as from a larger disk.
func slope(peaks []float32) *float64 {
	var changes []float64
	for i, lag := 0, min(7, len(peaks)/2); lag > 0 && i+lag < len(peaks); i++ {
		if min(peaks[i], peaks[i+lag]) >= 0 {
			changes = append(changes, float64(peaks[i]-peaks[i+lag])/float64(lag))
		}
	}
	if len(changes) == 0 {
		return nil
	}
	slices.Sort(changes)
	return &changes[len(changes)/2]
}

// diskGrowth returns the fraction of the disk that fills per day, or nil. In the first days it is the node's estimate.
func (n *ObservedNode) diskGrowth() (growth *float64) {
	if growth = slope(dailyPeaks(&n.Trend, n.Trend.Series.DiskUsed)); growth != nil {
		return growth
	}
	for _, v := range n.Volumes {
		if v.GrowthBytesPerDay == nil || v.TotalBytes == 0 {
			continue
		}
		if g := float64(*v.GrowthBytesPerDay) / float64(v.TotalBytes); growth == nil || g > *growth {
			growth = &g
		}
	}
	return growth
}

// trafficGrowth returns the daily growth of the requests to all nodes as a fraction of last week's, or nil.
func trafficGrowth(nodes []ObservedNode) *float64 {
	var total []float32
	for _, n := range nodes {
		for i, peak := range dailyPeaks(&n.Trend, requests(&n.Trend.Series)) {
			if i == len(total) {
				total = append(total, 0)
			}
			total[i] += max(peak, 0) // while a node is down, the others have its requests
		}
	}
	if len(total) < 14 {
		return nil
	}
	return new(*slope(total) / max(mean(total[:7]), 1))
}
