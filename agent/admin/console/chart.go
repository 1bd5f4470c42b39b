package console

import (
	"fmt"
	"html/template"
	"math"
	"slices"
	"strings"
	"time"

	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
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
	current     float32 // for the legend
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

// timeline is what the charts of a page are drawn from. If the page shows 15 minutes, both views are the same.
type timeline struct {
	past   *overview.Cluster // has the series of the chosen span
	recent *overview.Cluster // has the last 15 minutes, for all figures that are shown as current
}

// line returns a line with the values of one series in the past and in the recent view.
func (t timeline) line(name, class string, past, recent []float32) line {
	return line{name: name, class: class, values: past, current: t.recent.Latest(recent)}
}

// chartGroup is the data of the "charts" template.
type chartGroup struct {
	Plots []template.HTML
	// Gaps names the members that have no data for a part of the span, and Departed those that have left during it.
	Gaps, Departed []string
}

func (t timeline) group(plots ...[]template.HTML) chartGroup {
	return chartGroup{slices.Concat(plots...), t.past.Gaps, departedSince(t.past, t.past.Begin())}
}

// departedSince returns the addresses of the members that have left the cluster after a time.
func departedSince(c *overview.Cluster, since time.Time) (addresses []string) {
	for _, e := range c.Departures {
		if e.Time.After(since) && !slices.Contains(addresses, e.Departed()) {
			addresses = append(addresses, e.Departed())
		}
	}
	return addresses
}

// trafficCharts renders the requests of the cluster, or of the one node in it.
func (t timeline) trafficCharts() []template.HTML {
	past, recent := &t.past.Series, &t.recent.Series
	return []template.HTML{
		plot(t.past, "Client requests per second", perSecond,
			t.line("reads", "a", past.Reads, recent.Reads),
			t.line("writes", "b", past.Writes, recent.Writes),
			t.line("errors", "e", past.Errors, recent.Errors)),
		plot(t.past, "Replica operations per second", perSecond,
			t.line("reads", "a", past.ReplicaReads, recent.ReplicaReads),
			t.line("writes", "b", past.ReplicaWrites, recent.ReplicaWrites)),
	}
}

func (t timeline) tableCharts() []template.HTML {
	past, recent := &t.past.Series, &t.recent.Series
	return []template.HTML{
		plot(t.past, "Replica reads per second", perSecond, t.line("reads", "a", past.Reads, recent.Reads)),
		plot(t.past, "Replica writes per second", perSecond, t.line("writes", "b", past.Writes, recent.Writes)),
	}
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

func (t timeline) latencyCharts() []template.HTML {
	where := ""
	if len(t.past.Nodes) > 1 {
		where = " <small>slowest node</small>"
	}

	past, recent := &t.past.Series, &t.recent.Series
	return []template.HTML{
		plot(t.past, "Read latency"+where, micros,
			t.line("p50", "s", withGaps(past.ReadP50), recent.ReadP50),
			t.line("p99", "a", withGaps(past.ReadP99), recent.ReadP99)),
		plot(t.past, "Write latency"+where, micros,
			t.line("p50", "s", withGaps(past.WriteP50), recent.WriteP50),
			t.line("p99", "b", withGaps(past.WriteP99), recent.WriteP99)),
	}
}

// resourceCharts renders the machine of a node.
func (t timeline) resourceCharts(n *overview.Node) []template.HTML {
	limit := ""
	if n.MemoryBytes > 0 {
		limit = " <small>of " + overview.Size(n.MemoryBytes) + "</small>"
	}

	past, recent := t.pastOf(n), &n.Series
	return []template.HTML{
		plot(t.past, "CPU", fraction,
			t.line("machine", "a", past.CPU, recent.CPU),
			t.line("this node", "b", past.ProcessCPU, recent.ProcessCPU)),
		plot(t.past, "CPU for elastic work", fraction,
			t.line("long reads", "a", past.LongReadCPU, recent.LongReadCPU),
			t.line("maintenance", "b", past.MaintenanceCPU, recent.MaintenanceCPU)),
		plot(t.past, "Memory"+limit, size, t.line("resident", "a", past.Memory, recent.Memory)),
		plot(t.past, "Disk", fraction,
			t.line("full", "a", past.DiskUsed, recent.DiskUsed),
			t.line("busy", "b", past.DiskBusy, recent.DiskBusy)),
		plot(t.past, "Network", throughput,
			t.line("in", "a", past.Received, recent.Received),
			t.line("out", "b", past.Sent, recent.Sent)),
	}
}

// pastOf returns a node's series for the chosen span.
func (t timeline) pastOf(n *overview.Node) *report.Series {
	for i := range t.past.Nodes {
		if t.past.Nodes[i].HostID == n.HostID {
			return &t.past.Nodes[i].Series
		}
	}
	return &report.Series{}
}

// plot renders lines on the time axis of c, with a legend of their current values. title is HTML. console.js shows the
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
		fmt.Fprintf(&w, `<li class="%s"><b>%s</b> %s</li>`, l.class, u.format(l.current), l.name)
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
