package console

import (
	"errors"
	"fmt"
	"html/template"
	"strconv"
	"strings"
	"time"

	"helenus/balance"
	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

// functions returns the formatting functions available to templates.
func functions() template.FuncMap {
	return template.FuncMap{
		"size":     overview.Size[int64],
		"rate":     overview.Rate,
		"micros":   overview.Micros,
		"last":     overview.Last,
		"contains": strings.Contains,
		"plural":   plural,
		"state":    func(m report.Member) string { return overview.State(&m) },
		"slow":     func(m report.Member) string { return overview.SlowResources(&m) },
		"sizeOf": func(n *int64) string {
			if n == nil {
				return "–"
			}
			return bytesize.Format(*n)
		},
		"percent": func(share *float64) string {
			if share == nil {
				return "–"
			}
			return fmt.Sprintf("%.0f%%", *share*100)
		},
		"multiple": multiple,
		"amount":   func(a balance.Amount) string { return bytesize.Format(int64(a.Float())) },
		"reason": func(err error) string {
			if impossible, ok := errors.AsType[*balance.Impossible](err); ok {
				return impossible.Reason
			}
			return err.Error()
		},
		"meter":      meter,
		"diskMeter":  diskMeter,
		"fillMeter":  fillMeter,
		"fraction":   overview.Percent,
		"memory":     overview.Size[float32],
		"throughput": overview.Throughput,
		"join":       strings.Join,
		// share returns the fraction that part is of whole. It is negative if either is unknown.
		"share": func(part float32, whole int64) float32 {
			if whole <= 0 {
				return -1
			}
			return part / float32(whole)
		},
		"used": func(v report.Volume) float32 {
			if v.TotalBytes <= 0 {
				return -1
			}
			return 1 - float32(v.FreeBytes)/float32(v.TotalBytes)
		},
		"count": func(n int) string {
			if n < 0 {
				return "–"
			}
			return strconv.Itoa(n)
		},
		// clock adds the date to the time of day unless it is today's.
		"clock": func(now, t time.Time) string {
			if t = t.UTC(); t.Format(time.DateOnly) == now.UTC().Format(time.DateOnly) {
				return t.Format(time.TimeOnly)
			}
			return t.Format("Jan 2 15:04")
		},
		"hundredths": func(share float64) int { return int(share * 100) },
		"rounded":    func(v float64) float32 { return float32(v) },
		"seconds":    func(n int64) string { return overview.Long(time.Duration(n) * time.Second) },
		"ago": func(now time.Time, t *time.Time) string {
			if t == nil || t.IsZero() {
				return "never"
			}
			return overview.Long(now.Sub(*t)) + " ago"
		},
		"elapsed": func(now, t time.Time) string { return overview.Long(now.Sub(t)) },
		"real":    func(n int64) float32 { return float32(n) },
		"until": func(now time.Time, t *time.Time) string {
			switch {
			case t == nil || t.IsZero():
				return "–"
			case t.Before(now):
				return overview.Long(now.Sub(*t)) + " overdue"
			}
			return "in " + overview.Long(t.Sub(now))
		},
		"yesNo": func(v bool) string {
			if v {
				return "yes"
			}
			return "no"
		},
	}
}

// meter draws a fraction as a bar that changes its color above 80%, or nothing if the fraction is unknown.
func meter(share float32) template.HTML { return meterUpTo(share, 80) }

// diskMeter draws the used fraction of a volume. Garbage that the node reclaims by itself does not change the color.
func diskMeter(v report.Volume) template.HTML {
	total := float32(max(v.TotalBytes, 1))
	reclaimable := float32(v.UsedBytes()-v.UnreclaimableBytes()) / total
	return meterUpTo(float32(v.UsedBytes())/total, min(report.DiskPercentMax+int(100*reclaimable), usedPercentMax))
}

// fillMeter is like diskMeter for a node of which only the gossip is known. fill may be nil.
func fillMeter(used float32, fill *report.DiskFill) template.HTML {
	if fill != nil && fill.NeededPercent != nil && *fill.NeededPercent < report.DiskPercentMax {
		return meterUpTo(used, usedPercentMax)
	}
	return meter(used)
}

// usedPercentMax is how full a volume at report.DiskPercentMax gets when its garbage is at the budget.
const usedPercentMax = (report.DiskPercentMax + 100) / 2

func meterUpTo(share float32, highPercent int) template.HTML {
	if share < 0 {
		return ""
	}
	//nolint:gosec // contains only numbers
	return template.HTML(
		fmt.Sprintf(`<meter max="100" high="%d" optimum="0" value="%.0f"></meter>`, highPercent, share*100),
	)
}

// multiple formats a node's deviation from its share.
func multiple(deviation float64) string { return fmt.Sprintf("%.2f×", 1+deviation) }
