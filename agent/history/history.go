// Package history records a node's recent request rates, latencies and slow statements.
//
// The Recorder samples the node and its tables at two resolutions, and Slow aggregates slow statements by their text.
// The console and ctl top read both through admin operations. Everything is bounded, kept in memory, and lost at a
// restart.
package history

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"helenus/internal/metrics"
	"helenus/internal/operation"
	"helenus/internal/pause"
	"helenus/internal/report"
)

const (
	shortStep, shortCount = 5 * time.Second, 180 // a quarter of an hour
	longStep, longCount   = 2 * time.Minute, 360 // twelve hours
	// tablesMax bounds the tables that are tracked, at about 20 KiB each.
	tablesMax = 200
	// sampleOffset offsets the sampling from the whole seconds at which other periodic work runs.
	sampleOffset = 137 * time.Millisecond
)

// Subject is the node or a table. Its histograms are in nanoseconds; those of the same kind are merged.
type Subject struct {
	Keyspace, Table string // empty for the node
	Reads, Writes   []*metrics.Histogram
	Errors          func() uint64 // may be nil
}

func (s *Subject) name() string {
	if s.Table == "" {
		return ""
	}
	return s.Keyspace + "." + s.Table
}

func sum(parts []*metrics.Histogram) (s metrics.Snapshot) {
	for _, h := range parts {
		one := h.Snapshot()
		s.Merge(&one)
	}
	return s
}

// Recorder samples the counters of the node and its tables.
type Recorder struct {
	now  func() time.Time
	node Subject
	// tables visits the tables that have been used.
	tables func(visit func(Subject))

	mu      sync.Mutex // guards the fields below
	tracked map[string]*tracks
}

// tracks is the history of one subject.
type tracks struct {
	of          Subject
	short, long track
	seen        int64 // the last step in which the subject existed
}

// New returns a Recorder. Sampling starts with Run.
func New(now func() time.Time, node Subject, tables func(visit func(Subject))) *Recorder {
	return &Recorder{now: now, node: node, tables: tables, tracked: map[string]*tracks{}}
}

// Run takes a sample every shortStep until ctx is done.
func (r *Recorder) Run(ctx context.Context) error {
	for {
		now := r.now()
		next := now.Truncate(shortStep).Add(shortStep + sampleOffset)
		if !pause.For(ctx, next.Sub(now)) {
			return nil
		}
		r.record(r.now())
	}
}

func (r *Recorder) record(now time.Time) {
	step := now.Unix() / int64(shortStep/time.Second)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.add(step, r.node)
	r.tables(func(s Subject) {
		if r.tracked[s.name()] != nil || len(r.tracked) <= tablesMax {
			r.add(step, s)
		}
	})
	for name, t := range r.tracked { // forget dropped tables
		if t.seen != step {
			delete(r.tracked, name)
		}
	}
}

// add records a sample of one subject. r.mu must be held.
func (r *Recorder) add(step int64, s Subject) {
	t := r.tracked[s.name()]
	if t == nil {
		t = &tracks{
			of:    s,
			short: track{step: shortStep, count: shortCount},
			long:  track{step: longStep, count: longCount},
		}
		r.tracked[s.name()] = t
	}
	t.seen = step
	now := reading{reads: sum(s.Reads), writes: sum(s.Writes)}
	if s.Errors != nil {
		now.errors = s.Errors()
	}
	t.short.add(step, &now)
	t.long.add(step/int64(longStep/shortStep), &now)
}

// reading is a snapshot of a subject's cumulative counters.
type reading struct {
	reads, writes metrics.Snapshot
	errors        uint64
}

// point is the rates and latencies of one step.
type point struct{ reads, writes, errors, readP50, readP99, writeP50, writeP99 float32 }

var unknown = point{-1, -1, -1, -1, -1, -1, -1}

// track is a time series at one resolution.
type track struct {
	step   time.Duration
	count  int
	last   int64 // the newest step
	before *reading
	points []point // oldest first
}

// add records the reading at the end of a step. Steps that were missed, for example while the machine was suspended,
// become unknown.
func (t *track) add(step int64, now *reading) {
	if t.before == nil {
		t.before, t.last = now, step
		return
	}
	if step <= t.last { // the same step, or the clock went backward
		if t.last-step > int64(t.count) {
			t.before, t.last, t.points = now, step, nil
		}
		return
	}
	passed := step - t.last
	for range min(passed-1, int64(t.count)) {
		t.points = append(t.points, unknown)
	}
	if passed == 1 {
		t.points = append(t.points, between(t.before, now, t.step))
	} else {
		t.points = append(t.points, unknown)
	}
	if extra := len(t.points) - t.count; extra > 0 {
		t.points = slices.Delete(t.points, 0, extra)
	}
	t.before, t.last = now, step
}

func between(before, now *reading, step time.Duration) point {
	reads, writes := now.reads.Since(&before.reads), now.writes.Since(&before.writes)
	rate := func(n int64) float32 { return float32(max(n, 0)) / float32(step.Seconds()) }
	micros := func(s *metrics.Snapshot, p float64) float32 {
		if s.Count <= 0 {
			return 0
		}
		return float32(s.Percentile(p)) / 1000
	}
	return point{
		reads:    rate(reads.Count),
		writes:   rate(writes.Count),
		errors:   rate(int64(now.errors - before.errors)),
		readP50:  micros(&reads, 0.5),
		readP99:  micros(&reads, 0.99),
		writeP50: micros(&writes, 0.5),
		writeP99: micros(&writes, 0.99),
	}
}

// Handlers returns the operation that reads the history.
func (r *Recorder) Handlers() operation.Handlers {
	return operation.Handlers{operation.History.By(func(_ context.Context, q report.HistoryRequest) (report.History,
		error) {
		return r.history(q)
	})}
}

func (r *Recorder) history(q report.HistoryRequest) (report.History, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := report.History{Tables: []report.TableActivity{}}
	chosen := r.tracked[q.Table]
	if chosen == nil { // no activity yet
		chosen = &tracks{short: track{step: shortStep}, long: track{step: longStep}}
	}
	t := &chosen.short
	if q.Long {
		t = &chosen.long
	}
	out.StepSeconds, out.Step, out.Series = int64(t.step/time.Second), t.last, series(t.points)
	for name, t := range r.tracked {
		if name != "" {
			out.Tables = append(out.Tables, t.activity())
		}
	}
	slices.SortFunc(out.Tables, func(a, b report.TableActivity) int {
		return cmp.Or(cmp.Compare(a.Keyspace, b.Keyspace), cmp.Compare(a.Table, b.Table))
	})
	return out, nil
}

func series(points []point) report.Series {
	column := func(of func(*point) float32) []float32 {
		out := make([]float32, len(points))
		for i := range points {
			out[i] = of(&points[i])
		}
		return out
	}
	return report.Series{
		Reads:    column(func(p *point) float32 { return p.reads }),
		Writes:   column(func(p *point) float32 { return p.writes }),
		Errors:   column(func(p *point) float32 { return p.errors }),
		ReadP50:  column(func(p *point) float32 { return p.readP50 }),
		ReadP99:  column(func(p *point) float32 { return p.readP99 }),
		WriteP50: column(func(p *point) float32 { return p.writeP50 }),
		WriteP99: column(func(p *point) float32 { return p.writeP99 }),
	}
}

// activity returns the mean rates and the highest p99 latencies of the last minute.
func (t *tracks) activity() report.TableActivity {
	out := report.TableActivity{Keyspace: t.of.Keyspace, Table: t.of.Table}
	points, known := t.short.points, float32(0)
	for _, p := range points[max(len(points)-int(time.Minute/shortStep), 0):] {
		if p == unknown {
			continue
		}
		known++
		out.Reads += p.reads
		out.Writes += p.writes
		out.ReadP99, out.WriteP99 = max(out.ReadP99, p.readP99), max(out.WriteP99, p.writeP99)
	}
	if known > 0 {
		out.Reads, out.Writes = out.Reads/known, out.Writes/known
	}
	return out
}
