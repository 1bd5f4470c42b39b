package report

import (
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"
	"time"

	"helenus/stress"
)

// Heading returns the column headings of cassandra-stress.
func Heading() string {
	return fmt.Sprintf("%-50s%10s,%8s,%8s,%8s,%8s,%8s,%8s,%8s,%8s,%8s,%7s,%9s,%7s,%7s,%8s,%8s,%8s,%8s", "type",
		"total ops", "op/s", "pk/s", "row/s",
		"mean", "med", ".95", ".99", ".999", "max", "time", "stderr", "errors", "gc: #", "max ms", "sum ms", "sdv ms",
		"mb")
}

// Collections holds the nodes' garbage collection statistics. The zero value means unknown, and prints as NaN.
type Collections struct {
	Known                        bool
	Count, MaxMs, SumMs, Dev, MB float64
}

func (c Collections) values() [5]float64 {
	if !c.Known {
		n := math.NaN()
		return [5]float64{n, n, n, n, n}
	}
	return [5]float64{c.Count, c.MaxMs, c.SumMs, c.Dev, c.MB}
}

// Line is one row of the interval table of cassandra-stress.
type Line struct {
	Kind    string
	Tally   *stress.Tally
	Total   int64 // operations so far
	Span    time.Duration
	Elapsed time.Duration
	Error   float64 // relative standard error of the row rate
	GC      Collections
	// Service shows service time instead of the latency from the scheduled start.
	Service bool
}

func (l *Line) latency() *stress.Counts {
	if l.Service && l.Tally.Service.Total > 0 {
		return &l.Tally.Service
	}
	return &l.Tally.Response
}

func (l *Line) String() string {
	t := l.Tally
	c := l.latency()
	s := l.Span.Seconds()
	gc := l.GC.values()
	return fmt.Sprintf(
		"%-50s%10d,%8.0f,%8.0f,%8.0f,%8.1f,%8.1f,%8.1f,%8.1f,%8.1f,%8.1f,%7.1f,%9.5f,%7d,%7.0f,%8.0f,%8.0f,%8.0f,%8.0f",
		l.Kind+",", l.Total, perSecond(t.Operations+t.Errors, s), perSecond(t.Partitions, s), perSecond(t.Rows, s),
		c.Mean()/1e6, ms(c, .5), ms(c, .95), ms(c, .99), ms(c, .999), float64(c.Max)/1e6, l.Elapsed.Seconds(), l.Error,
		t.Errors, gc[0], gc[1], gc[2], gc[3], gc[4])
}

func perSecond(n int64, seconds float64) float64 {
	if seconds <= 0 {
		return 0
	}
	return float64(n) / seconds
}

func ms(c *stress.Counts, q float64) float64 { return float64(c.Quantile(q)) / 1e6 }

// Grouped formats a number with thousands separators.
func Grouped(f float64, decimals int) string {
	text := strconv.FormatFloat(f, 'f', decimals, 64)
	whole, rest, _ := strings.Cut(text, ".")
	sign := ""
	if strings.HasPrefix(whole, "-") {
		sign, whole = "-", whole[1:]
	}
	if math.IsNaN(f) || math.IsInf(f, 0) {
		return text
	}
	for i := len(whole) - 3; i > 0; i -= 3 {
		whole = whole[:i] + "," + whole[i:]
	}
	if rest != "" {
		whole += "." + rest
	}
	return sign + whole
}

// Results writes the final summary in the format of cassandra-stress. If gc is nil, it omits the lines about the
// garbage collector, which only that tool's parsers need.
func Results(w io.Writer, r *stress.Result, service bool, gc *Collections) {
	span := time.Duration(r.Seconds * float64(time.Second))
	all := Line{Tally: &r.All, Span: span, Service: service}

	each := func(unit string, f func(l *Line) string) string {
		var parts []string
		for i := range r.Tallies {
			t := &r.Tallies[i]
			if t.Operations+t.Errors == 0 {
				continue
			}
			text := t.Kind + ": " + f(&Line{Tally: t, Span: span, Service: service})
			if unit != "" {
				text += " " + unit
			}
			parts = append(parts, text)
		}
		return "[" + strings.Join(parts, ", ") + "]"
	}

	line := func(name, format, unit string, decimals int, value func(l *Line) float64) {
		text := fmt.Sprintf(format, Grouped(value(&all), decimals))
		fmt.Fprintf(w, "%-26s: %s %s\n", name, text,
			each(unit, func(l *Line) string { return Grouped(value(l), decimals) }))
	}

	fmt.Fprint(w, "\n\nResults:\n")
	line("Op rate", "%8s op/s ", "op/s", 0, func(l *Line) float64 {
		return perSecond(l.Tally.Operations+l.Tally.Errors, r.Seconds)
	})
	line("Partition rate", "%8s pk/s ", "pk/s", 0, func(l *Line) float64 {
		return perSecond(l.Tally.Partitions, r.Seconds)
	})
	line("Row rate", "%8s row/s", "row/s", 0, func(l *Line) float64 { return perSecond(l.Tally.Rows, r.Seconds) })

	line("Latency mean", "%6s ms", "ms", 1, func(l *Line) float64 { return l.latency().Mean() / 1e6 })
	for _, q := range []struct {
		name string
		q    float64
	}{{"Latency median", .5}, {"Latency 95th percentile", .95}, {"Latency 99th percentile", .99},
		{"Latency 99.9th percentile", .999}} {
		line(q.name, "%6s ms", "ms", 1, func(l *Line) float64 { return ms(l.latency(), q.q) })
	}
	line("Latency max", "%6s ms", "ms", 1, func(l *Line) float64 { return float64(l.latency().Max) / 1e6 })

	line("Total partitions", "%10s", "", 0, func(l *Line) float64 { return float64(l.Tally.Partitions) })
	line("Total errors", "%10s", "", 0, func(l *Line) float64 { return float64(l.Tally.Errors) })
	if gc != nil {
		gc.summarize(w)
	}

	s := int(r.Seconds)
	fmt.Fprintf(w, "%-26s: %02d:%02d:%02d\n\n", "Total operation time", s/3600, s/60%60, s%60)
}

func (c Collections) summarize(w io.Writer) {
	g := c.values()
	for _, l := range [][2]string{{"Total GC count", Grouped(g[0], 0)}, {"Total GC memory", Grouped(g[4], 3) + " MiB"},
		{"Total GC time", fmt.Sprintf("%6s seconds", Grouped(g[2]/1000, 1))},
		{"Avg GC time", fmt.Sprintf("%6s ms", Grouped(g[2]/g[0], 1))},
		{"StdDev GC time", fmt.Sprintf("%6s ms", Grouped(g[3], 1))}} {
		fmt.Fprintf(w, "%-26s: %s\n", l[0], l[1])
	}
}

// Uncertainty tracks the standard error of a rate across intervals.
type Uncertainty struct{ n, sum, squares float64 }

// Add adds one interval's rate and returns the standard error relative to the mean.
func (u *Uncertainty) Add(rate float64) float64 {
	u.n++
	u.sum += rate
	u.squares += rate * rate
	mean := u.sum / u.n
	return math.Sqrt(max(u.squares/u.n-mean*mean, 0)) / math.Sqrt(u.n) / mean
}

// Count returns the number of intervals.
func (u *Uncertainty) Count() int { return int(u.n) }
