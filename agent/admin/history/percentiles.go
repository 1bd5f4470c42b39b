package history

import (
	"helenus/internal/adminapi/report"
	"helenus/internal/metrics"
)

// Micros summarizes a histogram of nanoseconds in microseconds.
func Micros(s metrics.Snapshot) report.Histogram { return Percentiles(s, 1e-3) }

// Percentiles summarizes a histogram, with each value multiplied by scale.
func Percentiles(s metrics.Snapshot, scale float64) report.Histogram {
	if s.Count == 0 {
		return report.Histogram{}
	}
	at := func(p float64) float64 { return float64(s.Percentile(p)) * scale }
	return report.Histogram{
		Count: s.Count,
		Mean:  s.Mean() * scale,
		P50:   at(0.5),
		P75:   at(0.75),
		P95:   at(0.95),
		P98:   at(0.98),
		P99:   at(0.99),
		Min:   float64(s.Min()) * scale,
		Max:   float64(s.Max) * scale,
	}
}
