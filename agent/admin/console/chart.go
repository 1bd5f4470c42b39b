package console

import (
	"fmt"
	"html/template"
	"math"
	"slices"
	"strings"
	"time"

	"helenus/internal/adminapi/overview"
)

// The size of a plot in SVG units. The page scales it to fit.
const (
	plotWidth  = 600.0
	plotHeight = 120.0
)

// ticksMax limits the labels of the time axis to what fits on a phone.
const ticksMax = 6

// line is one line of a plot. Negative values are unknown.
type line struct {
	name, class string
	values      []float32
}

// unit is the unit of a plot's values.
type unit struct {
	name    string // selects the number format in console.js
	format  func(float32) string
	ceiling func(float32) float32 // the top of the y axis for a maximum
}

var (
	perSecond  = unit{"rate", overview.Rate, ceiling}
	micros     = unit{"micros", overview.Micros, ceiling}
	fraction   = unit{"percent", overview.Percent, func(float32) float32 { return 1 }}
	size       = unit{"bytes", overview.Size[float32], binaryCeiling}
	throughput = unit{"throughput", overview.Throughput, binaryCeiling}
)

// trafficCharts renders the requests of the cluster, or of the one node in it.
func trafficCharts(c *overview.Cluster) []template.HTML {
	s := &c.Series
	return append([]template.HTML{
		plot(c, "Client requests per second", perSecond,
			line{"reads", "a", s.Reads}, line{"writes", "b", s.Writes}, line{"errors", "e", s.Errors}),
		plot(c, "Replica operations per second", perSecond,
			line{"reads", "a", s.ReplicaReads}, line{"writes", "b", s.ReplicaWrites}),
	}, latencyCharts(c)...)
}

func tableCharts(c *overview.Cluster) []template.HTML {
	return append([]template.HTML{
		plot(c, "Replica reads per second", perSecond, line{"reads", "a", c.Series.Reads}),
		plot(c, "Replica writes per second", perSecond, line{"writes", "b", c.Series.Writes}),
	}, latencyCharts(c)...)
}

// withGaps returns a copy of latencies. A step without requests has the latency 0, which must leave a gap instead of
// looking fast.
func withGaps(values []float32) []float32 {
	values = slices.Clone(values)
	for i, v := range values {
		if v == 0 {
			values[i] = -1
		}
	}
	return values
}

func latencyCharts(c *overview.Cluster) []template.HTML {
	s, where := &c.Series, ""
	if len(c.Nodes) > 1 {
		where = " <small>slowest node</small>"
	}
	return []template.HTML{
		plot(c, "Read latency"+where, micros,
			line{"p50", "s", withGaps(s.ReadP50)}, line{"p99", "a", withGaps(s.ReadP99)}),
		plot(c, "Write latency"+where, micros,
			line{"p50", "s", withGaps(s.WriteP50)}, line{"p99", "b", withGaps(s.WriteP99)}),
	}
}

// resourceCharts renders the machine of n, which is the only node in c.
func resourceCharts(c *overview.Cluster, n *overview.Node) []template.HTML {
	s, limit := &n.Series, ""
	if n.MemoryBytes > 0 {
		limit = " <small>of " + overview.Size(n.MemoryBytes) + "</small>"
	}
	return []template.HTML{
		plot(c, "CPU", fraction, line{"machine", "a", s.CPU}, line{"this node", "b", s.ProcessCPU}),
		plot(c, "CPU for elastic work", fraction,
			line{"long reads", "a", s.LongReadCPU}, line{"maintenance", "b", s.MaintenanceCPU}),
		plot(c, "Memory"+limit, size, line{"resident", "a", s.Memory}),
		plot(c, "Disk", fraction, line{"full", "a", s.DiskUsed}, line{"busy", "b", s.DiskBusy}),
		plot(c, "Network", throughput, line{"in", "a", s.Received}, line{"out", "b", s.Sent}),
	}
}

// plot renders lines on the time axis of c, with a legend of their latest values. title is HTML. console.js shows the
// values under the pointer.
func plot(c *overview.Cluster, title string, u unit, lines ...line) template.HTML {
	var w strings.Builder
	top := float32(-1)
	for _, l := range lines {
		for _, v := range l.values {
			top = max(top, v)
		}
	}
	axis := "no data"
	if top >= 0 {
		top = u.ceiling(top)
		axis = u.format(top)
	}

	fmt.Fprintf(&w, `<figure class="card plot" data-unit="%s" data-step="%.0f" data-end="%d">`, u.name,
		c.Step.Seconds(), c.End.Unix())
	fmt.Fprintf(&w, `<figcaption><h2>%s</h2><ul class="legend">`, title)
	for _, l := range lines {
		fmt.Fprintf(&w, `<li class="%s"><b>%s</b> %s</li>`, l.class, u.format(c.Latest(l.values)), l.name)
	}

	name, _, _ := strings.Cut(title, " <")
	fmt.Fprintf(&w, `</ul></figcaption><div class="area"><span class="top">%s</span>`, axis)
	fmt.Fprintf(&w, `<svg viewBox="0 0 %.0f %.0f" preserveAspectRatio="none" role="img" aria-label="%s">`, plotWidth,
		plotHeight, name)
	fmt.Fprintf(&w, `<path class="grid" d="M0 .5H%[1]g M0 %[2]gH%[1]g M0 %[3]gH%[1]g`, plotWidth, plotHeight/2,
		plotHeight-0.5)
	ticks := timeTicks(c.End, c.Step, len(c.Partial))
	for _, t := range ticks {
		fmt.Fprintf(&w, " M%.1f 0V%g", t.place*plotWidth, plotHeight)
	}
	w.WriteString(`"/>`)

	shaded := bands(c.Partial)
	if shaded != "" {
		fmt.Fprintf(&w, `<path class="partial" d="%s"/>`, shaded)
	}

	for _, l := range lines {
		if len(l.values) > 0 && slices.Max(l.values) > 0 {
			stroke, fill := curve(l.values, top)
			fmt.Fprintf(&w, `<path class="fill %s" d="%s"/>`, l.class, fill)
			fmt.Fprintf(&w, `<path class="line %s" d="%s" data-name="%s" data-values="%s"/>`, l.class, stroke, l.name,
				numbers(l.values))
		}
	}
	w.WriteString(`</svg>`)
	if shaded != "" {
		w.WriteString(`<span class="note">shaded: a node has no data</span>`)
	}

	w.WriteString(`<output></output></div><svg class="times" aria-hidden="true">`)
	for _, t := range ticks {
		fmt.Fprintf(&w, `<text x="%.1f%%" y="15">%s</text>`, t.place*100, t.label)
	}
	w.WriteString(`</svg></figure>`)
	return template.HTML(w.String()) //nolint:gosec // contains only numbers and constants
}

// tick is a label of the time axis. Its place runs from 0 on the left to 1 on the right.
type tick struct {
	place float64
	label string
}

// timeTicks returns round clock times, in UTC, for a series of count steps whose last one is at end.
func timeTicks(end time.Time, step time.Duration, count int) (ticks []tick) {
	span := time.Duration(count-1) * step
	if span <= 0 {
		return nil
	}
	var every time.Duration
	const hour, day = 3600, 24 * 3600
	for _, seconds := range []int{5, 15, 30, 60, 120, 180, 300, 600, 900, 1800, hour, 2 * hour, 6 * hour, day, 2 * day,
		7 * day, 21 * day} {
		if every = time.Duration(seconds) * time.Second; span <= ticksMax*every {
			break
		}
	}
	layout := "15:04"
	if every < time.Minute {
		layout = time.TimeOnly
	} else if every >= day*time.Second {
		layout = "Jan 2"
	}
	begin := end.Add(-span)
	for t := begin.Truncate(every).Add(every); t.Before(end); t = t.Add(every) {
		if place := float64(t.Sub(begin)) / float64(span); place > 0.03 && place < 0.97 { // the label must fit
			ticks = append(ticks, tick{place, t.UTC().Format(layout)})
		}
	}
	return ticks
}

// bands returns an SVG path that covers the marked steps. It ignores the newest step, which some nodes often have not
// finished yet.
func bands(marked []bool) string {
	var w strings.Builder
	step := plotWidth / float64(max(len(marked)-1, 1))
	for i := 0; i < len(marked)-1; i++ {
		if !marked[i] {
			continue
		}
		from := i
		for i+1 < len(marked) && marked[i+1] {
			i++
		}
		fmt.Fprintf(&w, "M%.1f 0V%gH%.1fV0Z", max(float64(from-1)*step, 0), plotHeight,
			min(float64(i+1)*step, plotWidth))
	}
	return w.String()
}

// binaryCeiling is ceiling for bytes: the result is a round number of KiB, MiB and so on.
func binaryCeiling(v float32) float32 {
	scale := float32(1)
	for v/scale >= 1000 {
		scale *= 1024
	}
	return ceiling(v/scale) * scale
}

// ceiling rounds v up to a round number, which keeps the y axis stable between refreshes.
func ceiling(v float32) float32 {
	if v <= 0 {
		return 0
	}
	unit := math.Pow(10, math.Floor(math.Log10(float64(v))))
	for _, m := range []float64{1, 1.5, 2, 3, 4, 5, 6, 8} {
		if float64(v) <= m*unit {
			return float32(m * unit)
		}
	}
	return float32(10 * unit)
}

// curve returns the SVG paths of the line and of the area under it. Negative values mean "no data" and leave a gap.
func curve(values []float32, top float32) (stroke, fill string) {
	var s, f strings.Builder
	step := plotWidth / float64(max(len(values)-1, 1))
	drawing, lastX := false, 0.0
	end := func() {
		if drawing {
			fmt.Fprintf(&f, "L%.1f %.0fZ", lastX, plotHeight)
		}
		drawing = false
	}
	for i, v := range values {
		if v < 0 {
			end()
			continue
		}
		x, y := float64(i)*step, plotHeight-1-float64(v/top)*(plotHeight-2)
		if !drawing {
			fmt.Fprintf(&s, "M%.1f %.1fh0", x, y) // shows as a dot if no other point follows
			fmt.Fprintf(&f, "M%.1f %.0fL%.1f %.1f", x, plotHeight, x, y)
		} else {
			fmt.Fprintf(&s, "L%.1f %.1f", x, y)
			fmt.Fprintf(&f, "L%.1f %.1f", x, y)
		}
		drawing, lastX = true, x
	}
	end()
	return s.String(), f.String()
}

func numbers(values []float32) string {
	out := make([]string, len(values))
	for i, v := range values {
		out[i] = fmt.Sprintf("%.4g", v)
	}
	return strings.Join(out, " ")
}
