package stress

import (
	"math"
	"sync/atomic"
	"time"
)

// Latency summarizes a histogram, in microseconds.
type Latency struct {
	Mean float64 `json:"mean_us"`
	P50  float64 `json:"p50_us"`
	P95  float64 `json:"p95_us"`
	P99  float64 `json:"p99_us"`
	P999 float64 `json:"p999_us"`
	Max  float64 `json:"max_us"`
}

func (c *Counts) latency() Latency {
	us := func(ns float64) float64 { return math.Round(ns) / 1e3 }
	return Latency{us(c.Mean()), us(float64(c.Quantile(.5))), us(float64(c.Quantile(.95))),
		us(float64(c.Quantile(.99))),
		us(float64(c.Quantile(.999))), us(float64(c.Max))}
}

// KindResult is the result for one operation kind.
type KindResult struct {
	Kind       string  `json:"kind"`
	Operations int64   `json:"operations"`
	Latency    Latency `json:"latency"`
}

// ScheduleResult reports how closely an open loop followed its schedule.
type ScheduleResult struct {
	Rate uint64 `json:"rate"` // target, in operations per second
	Due  uint64 `json:"due"`  // operations that were scheduled to start
	// NotStarted counts the operations that were due but never started. They are missing from the latencies.
	NotStarted uint64 `json:"not_started"`
	Late       int64  `json:"late"` // operations whose start was delayed by more than LateAfter
	// Lateness is the delay between the scheduled and the actual start.
	Lateness Latency `json:"lateness"`
	// Service is the service time: the latency measured from the actual start.
	Service Latency `json:"service"`
}

// LateAfter is the delay beyond which an operation counts as late.
const LateAfter = time.Millisecond

// Missed reports whether any operation was never started, or more than 1% started late.
func (s *ScheduleResult) Missed() bool {
	return s.NotStarted > 0 || uint64(s.Late) > s.Due/100
}

// Result is the outcome of a run. Operations, Rate and Latency cover successful operations; Errors counts the failed
// ones by error kind.
type Result struct {
	Seconds    float64          `json:"seconds"`
	Operations int64            `json:"operations"`
	Partitions int64            `json:"partitions"`
	Rows       int64            `json:"rows"`
	Rate       float64          `json:"operations_per_second"`
	Latency    Latency          `json:"latency"`
	Kinds      []KindResult     `json:"kinds"`
	Schedule   *ScheduleResult  `json:"schedule,omitempty"` // nil for a closed loop
	Errors     map[string]int64 `json:"errors"`
	Samples    []string         `json:"error_samples,omitempty"` // the first errors
	Retries    int64            `json:"retries"`
	// Interrupted is set if the run's context was canceled.
	Interrupted bool `json:"interrupted"`
	// Abandoned is the number of requests that had no response when the run ended. They also count as errors.
	Abandoned int `json:"abandoned"`
	// ClientCPU is this process's user and system time per operation, in microseconds.
	ClientCPU float64 `json:"client_cpu_us"`

	Counts  Counts  `json:"-"` // the histogram behind Latency
	All     Tally   `json:"-"`
	Tallies []Tally `json:"-"` // one per operation kind
}

// ErrorCount returns the number of failed operations.
func (r *Result) ErrorCount() int64 {
	var n int64
	for _, c := range r.Errors {
		n += c
	}
	return n
}

// complete derives the summary fields from the tallies and the duration.
func (r *Result) complete() {
	r.Operations = r.All.Operations
	r.Partitions = r.All.Partitions
	r.Rows = r.All.Rows
	r.Rate = float64(r.Operations) / r.Seconds
	r.Latency = r.All.Response.latency()
	r.Counts = r.All.Response
	r.Kinds = []KindResult{}
	for k := range r.Tallies {
		if n := &r.Tallies[k]; n.Operations+n.Errors > 0 {
			r.Kinds = append(r.Kinds, KindResult{n.Kind, n.Operations, n.Response.latency()})
		}
	}
	if r.Schedule != nil {
		r.Schedule.Late = r.All.Wait.Above(int64(LateAfter))
		r.Schedule.Lateness = r.All.Wait.latency()
		r.Schedule.Service = r.All.Service.latency()
	}
}

// Sum combines the results of several runs of the same load. parts must not be empty.
func Sum(parts []*Result) *Result {
	first := parts[0]
	sum := &Result{
		Errors:  map[string]int64{},
		Samples: first.Samples,
		All:     Tally{Kind: first.All.Kind},
		Tallies: make([]Tally, len(first.Tallies)),
	}
	if first.Schedule != nil {
		sum.Schedule = &ScheduleResult{Rate: first.Schedule.Rate}
	}

	used := 0.0
	for _, p := range parts {
		sum.Seconds += p.Seconds
		sum.Retries += p.Retries
		sum.Abandoned += p.Abandoned
		sum.Interrupted = sum.Interrupted || p.Interrupted
		used += p.ClientCPU * float64(p.Operations+p.ErrorCount())
		sum.All.merge(&p.All)
		for k := range p.Tallies {
			sum.Tallies[k].Kind = p.Tallies[k].Kind
			sum.Tallies[k].merge(&p.Tallies[k])
		}
		for kind, n := range p.Errors {
			sum.Errors[kind] += n
		}
		if sum.Schedule != nil {
			sum.Schedule.Due += p.Schedule.Due
			sum.Schedule.NotStarted += p.Schedule.NotStarted
		}
	}

	sum.complete()
	if n := sum.Operations + sum.ErrorCount(); n > 0 {
		sum.ClientCPU = used / float64(n)
	}
	return sum
}

// Tally holds the counts and latencies of one operation kind, or of all, over some period.
type Tally struct {
	Kind                                 string
	Operations, Partitions, Rows, Errors int64
	// NotApplied counts the Operations that were lightweight transactions whose condition did not hold.
	NotApplied int64
	// In an open loop, Response is the latency from an operation's scheduled start, Service is the latency from its
	// actual start, and Wait is the delay between the two starts. A closed loop has no schedule, so it records only
	// Response, from the actual start.
	Response, Service, Wait Counts
}

func (t *Tally) merge(o *Tally) {
	t.Operations += o.Operations
	t.Partitions += o.Partitions
	t.Rows += o.Rows
	t.Errors += o.Errors
	t.NotApplied += o.NotApplied
	t.Response.Merge(&o.Response)
	t.Service.Merge(&o.Service)
	t.Wait.Merge(&o.Wait)
}

// since returns the difference from an earlier snapshot.
func (t *Tally) since(earlier *Tally) Tally {
	d := Tally{Kind: t.Kind}
	d.merge(t)
	d.Operations -= earlier.Operations
	d.Partitions -= earlier.Partitions
	d.Rows -= earlier.Rows
	d.Errors -= earlier.Errors
	d.NotApplied -= earlier.NotApplied
	d.Response.Since(&earlier.Response)
	d.Service.Since(&earlier.Service)
	d.Wait.Since(&earlier.Wait)
	return d
}

// Interval is a progress report that covers the time since the previous one.
type Interval struct {
	Elapsed    time.Duration // since the start of the run
	Span       time.Duration // length of this interval
	Operations int64         // successful, since the start of the run
	Rate       float64
	Latency    Latency
	Errors     int64 // since the start of the run
	// Behind is the number of operations that are due but have not started.
	Behind uint64

	All        Tally   // for this interval
	Kinds      []Tally // for this interval
	Cumulative []Tally // per kind, since the start of the run
}

// recorder accumulates the counts and latencies of some of a run's slots. A run has several recorders, so that
// concurrent operations do not all update the same counters.
type recorder struct {
	kinds  []kindRecorder
	errors [errorKindCount]atomic.Int64
}

type kindRecorder struct {
	response, service, wait Histogram // service and wait only in an open loop
	partitions, rows        atomic.Int64
	errors, notApplied      atomic.Int64
}

func (k *kindRecorder) addTo(t *Tally) {
	t.Response.Add(&k.response)
	t.Service.Add(&k.service)
	t.Wait.Add(&k.wait)
	t.Operations = t.Response.Total
	t.Partitions += k.partitions.Load()
	t.Rows += k.rows.Load()
	t.Errors += k.errors.Load()
	t.NotApplied += k.notApplied.Load()
}

// totals is the sum of all recorders.
type totals struct {
	kinds        []Tally
	all          Tally
	errorsByKind [errorKindCount]int64
}
