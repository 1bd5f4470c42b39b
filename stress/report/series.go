package report

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"time"

	"helenus/stress"
)

// Series is a run's intervals and result, in the form that reports store.
type Series struct {
	Name    string         `json:"name"`
	Title   string         `json:"title,omitempty"`
	Command string         `json:"command"`
	Began   time.Time      `json:"began"`
	Kinds   []string       `json:"kinds"`
	Points  []Point        `json:"points"`
	Bounds  []float64      `json:"heat_ms"` // upper bounds of the latency buckets in Point.Heat
	Curves  []Curve        `json:"curves"`
	Result  *stress.Result `json:"result"`
	Notes   []string       `json:"notes,omitempty"`
	Server  []ServerPoint  `json:"server,omitempty"`
	Marks   []Mark         `json:"marks,omitempty"`

	Trial *Trial `json:"trial,omitempty"` // set only in a capacity search
	// Capacity is set on the last trial of a search.
	Capacity *Capacity `json:"capacity,omitempty"`

	halvings int     // how often the points have been merged in pairs; a point covers 1<<halvings intervals
	missing  int     // how many more intervals the last point will take
	lastSpan float64 // length of the last interval that was added, in seconds
}

// Mark labels a period, in seconds since the start of the run.
type Mark struct {
	From float64 `json:"from"`
	To   float64 `json:"to"`
	Text string  `json:"text"`
}

// Point is one interval, or several in a long run (see pointsMax). Latencies are in milliseconds from the scheduled
// start.
type Point struct {
	Time   float64     `json:"t"` // end of the interval, in seconds since the start of the run
	Span   float64     `json:"span"`
	All    KindPoint   `json:"all"`
	Kinds  []KindPoint `json:"kinds"`
	Behind uint64      `json:"behind"`
	Heat   []int64     `json:"heat"`
}

// KindPoint is the result of one operation kind in an interval.
type KindPoint struct {
	Rate       float64 `json:"rate"` // operations per second
	Rows       float64 `json:"rows"` // rows per second
	Errors     int64   `json:"errors"`
	Mean       float64 `json:"mean"`
	P50        float64 `json:"p50"`
	P95        float64 `json:"p95"`
	P99        float64 `json:"p99"`
	P999       float64 `json:"p999"`
	Max        float64 `json:"max"`
	ServiceP99 float64 `json:"service_p99"` // p99 service time; 0 in a closed loop
}

// ServerPoint is one sample of a node's metrics.
type ServerPoint struct {
	Time   float64            `json:"t"`
	Node   string             `json:"node"`
	Values map[string]float64 `json:"values"`
}

// Curve is latency by percentile.
type Curve struct {
	Kind   string       `json:"kind"`
	Points [][2]float64 `json:"points"` // quantile, milliseconds
}

// pointsMax limits the number of points in a Series, so that the report of a long run stays small. When the limit is
// exceeded, adjacent points are merged in pairs, and later points cover twice as many intervals.
const pointsMax = 4000

// NewSeries returns an empty series for a run that starts now.
func NewSeries(command string) *Series {
	s := &Series{Command: command, Began: time.Now(), Kinds: []string{}, Points: []Point{}}
	for b := 0.05; b < 60_000; b *= math.Pow(10, 0.125) {
		s.Bounds = append(s.Bounds, math.Round(b*1000)/1000)
	}
	return s
}

func kindPoint(t *stress.Tally, seconds float64) KindPoint {
	c := &t.Response
	round := func(f float64) float64 { return math.Round(f*1000) / 1000 }
	return KindPoint{
		Rate:       round(perSecond(t.Operations, seconds)),
		Rows:       round(perSecond(t.Rows, seconds)),
		Errors:     t.Errors,
		Mean:       round(c.Mean() / 1e6),
		P50:        round(ms(c, .5)),
		P95:        round(ms(c, .95)),
		P99:        round(ms(c, .99)),
		P999:       round(ms(c, .999)),
		Max:        round(float64(c.Max) / 1e6),
		ServiceP99: round(ms(&t.Service, .99)),
	}
}

// Add adds an interval.
func (s *Series) Add(i stress.Interval) {
	seconds := i.Span.Seconds()
	if seconds <= 0 {
		return
	}

	p := Point{
		Time:   math.Round(i.Elapsed.Seconds()*1000) / 1000,
		Span:   math.Round(seconds*1000) / 1000,
		All:    kindPoint(&i.All, seconds),
		Behind: i.Behind,
		Heat:   make([]int64, len(s.Bounds)),
	}
	s.Kinds = s.Kinds[:0]
	for k := range i.Kinds {
		s.Kinds = append(s.Kinds, i.Kinds[k].Kind)
		p.Kinds = append(p.Kinds, kindPoint(&i.Kinds[k], seconds))
	}

	bounds := make([]int64, len(s.Bounds))
	for b, v := range s.Bounds {
		bounds[b] = int64(v * 1e6)
	}
	below := int64(0)
	i.All.Response.Buckets(bounds, func(b int, n int64) {
		p.Heat[b] = n - below
		below = n
	})

	// The final interval of a run may be too short to give a meaningful rate, so it joins the previous point. It is
	// compared with the previous interval, not with that point, which would grow and absorb all later intervals.
	short := p.Span < s.lastSpan/2
	s.lastSpan = p.Span
	if short || s.missing > 0 {
		last := &s.Points[len(s.Points)-1]
		*last, s.missing = last.with(p), max(0, s.missing-1)
		return
	}

	s.Points = append(s.Points, p)
	if len(s.Points) > pointsMax {
		s.halve()
	}
	s.missing = 1<<s.halvings - 1
}

// halve merges the points in pairs. A last point without a partner is kept as it is.
func (s *Series) halve() {
	out := s.Points[:0]
	for pair := range slices.Chunk(s.Points, 2) {
		p := pair[0]
		if len(pair) == 2 {
			p = p.with(pair[1])
		}
		out = append(out, p)
	}
	s.Points = out
	s.halvings++
}

// with merges an interval with the next one.
func (p Point) with(b Point) Point {
	m := Point{
		Time:   b.Time,
		Span:   p.Span + b.Span,
		All:    p.All.with(b.All, p.Span, b.Span),
		Behind: b.Behind,
		Heat:   b.Heat,
	}
	for k := range b.Kinds {
		if k < len(p.Kinds) {
			m.Kinds = append(m.Kinds, p.Kinds[k].with(b.Kinds[k], p.Span, b.Span))
		}
	}
	for h := range p.Heat {
		m.Heat[h] += p.Heat[h]
	}
	return m
}

// with merges two intervals. Percentiles cannot be averaged, so it keeps the worse of each.
func (p KindPoint) with(b KindPoint, spanA, spanB float64) KindPoint {
	average := func(x, y float64) float64 { return (x*spanA + y*spanB) / (spanA + spanB) }
	return KindPoint{
		Rate:       average(p.Rate, b.Rate),
		Rows:       average(p.Rows, b.Rows),
		Errors:     p.Errors + b.Errors,
		Mean:       average(p.Mean, b.Mean),
		P50:        max(p.P50, b.P50),
		P95:        max(p.P95, b.P95),
		P99:        max(p.P99, b.P99),
		P999:       max(p.P999, b.P999),
		Max:        max(p.Max, b.Max),
		ServiceP99: max(p.ServiceP99, b.ServiceP99),
	}
}

// Append adds the intervals of a later run to the end of s. It drops the first of those intervals, in which the load
// was still ramping up.
func (s *Series) Append(later *Series) {
	s.Kinds, s.Notes = later.Kinds, later.Notes
	if len(later.Points) < 2 {
		return
	}
	shift := -later.Points[0].Time
	if n := len(s.Points); n > 0 {
		shift += s.Points[n-1].Time
	}
	for _, p := range later.Points[1:] {
		p.Time += shift
		s.Points = append(s.Points, p)
	}
	for _, p := range later.Server {
		p.Time = max(p.Time+shift, 0)
		s.Server = append(s.Server, p)
	}
}

// End sets the result and computes the percentile curves.
func (s *Series) End(r *stress.Result) {
	s.Result = r
	curve := func(t *stress.Tally) {
		c := Curve{Kind: t.Kind}
		for tail := 1.0; tail >= 1e-6; tail /= math.Pow(10, 0.1) {
			if t.Response.Total > 0 && tail*float64(t.Response.Total) >= 0.5 {
				c.Points = append(c.Points, [2]float64{1 - tail, ms(&t.Response, 1-tail)})
			}
		}
		s.Curves = append(s.Curves, c)
	}
	s.Curves = nil
	curve(&r.All)
	if len(r.Tallies) > 1 {
		for k := range r.Tallies {
			curve(&r.Tallies[k])
		}
	}
}

// JSON writes the runs as JSON.
func JSON(w io.Writer, runs []*Series) error {
	e := json.NewEncoder(w)
	e.SetIndent("", " ")
	return e.Encode(map[string]any{"version": 1, "runs": runs})
}

// CSV writes one row per interval and operation kind.
func CSV(w io.Writer, runs []*Series) error {
	out := csv.NewWriter(w)
	rows := [][]string{{"run", "time_s", "kind", "op_s", "row_s", "errors", "mean_ms", "p50_ms", "p95_ms", "p99_ms",
		"p999_ms", "max_ms", "behind"}}
	f := func(v float64) string { return strconv.FormatFloat(v, 'f', -1, 64) }
	for n, s := range runs {
		for _, p := range s.Points {
			for k, v := range append([]KindPoint{p.All}, p.Kinds...) {
				kind := "total"
				if k > 0 {
					kind = s.Kinds[k-1]
				}
				rows = append(rows, []string{strconv.Itoa(n + 1), f(p.Time), kind, f(v.Rate), f(v.Rows),
					strconv.FormatInt(v.Errors, 10), f(v.Mean), f(v.P50), f(v.P95), f(v.P99), f(v.P999), f(v.Max),
					strconv.FormatUint(p.Behind, 10)})
			}
		}
	}
	if err := out.WriteAll(rows); err != nil {
		return fmt.Errorf("write CSV: %w", err)
	}
	return nil
}

// Phase summarizes the intervals between the times from and to, in seconds. The rate is their mean rate, and each
// percentile is the median of the intervals' values for that percentile. seconds is their total length, which is 0 if
// there are none.
func (s *Series) Phase(from, to float64) (p KindPoint, seconds float64) {
	var p50, p99, p999 []float64
	for _, i := range s.Points {
		if i.Time-i.Span/2 < from || i.Time-i.Span/2 >= to {
			continue
		}
		seconds += i.Span
		p.Rate += i.All.Rate * i.Span
		p.Errors += i.All.Errors
		p.Max = max(p.Max, i.All.Max)
		p50 = append(p50, i.All.P50)
		p99 = append(p99, i.All.P99)
		p999 = append(p999, i.All.P999)
	}
	if seconds == 0 {
		return p, 0
	}
	p.Rate /= seconds
	middle := func(v []float64) float64 { slices.Sort(v); return v[len(v)/2] }
	p.P50 = middle(p50)
	p.P99 = middle(p99)
	p.P999 = middle(p999)
	return p, seconds
}
