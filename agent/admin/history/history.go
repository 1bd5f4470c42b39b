// Package history records what happened on a node recently: request rates, latencies and resource usage (Recorder),
// log records (Logs) and cluster events (Events).
//
// The console and ctl read all of them through admin operations. Everything is bounded and kept in memory. An Archive
// carries the time series and the events over a restart.
package history

import (
	"cmp"
	"context"
	"slices"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
	"helenus/internal/metrics"
	"helenus/internal/pause"
)

const (
	shortStep, shortCount = 5 * time.Second, 180 // a quarter of an hour
	longStep, longCount   = 2 * time.Minute, 360 // twelve hours
	trendStep, trendCount = 2 * time.Hour, 1080  // 90 days, for the node only
	// tablesMax bounds the tables that are tracked, at about 20 KiB each.
	tablesMax = 200
	// sampleOffset offsets the sampling from the whole seconds at which other periodic work runs.
	sampleOffset = 137 * time.Millisecond
)

// Subject is the node or a table. Its histograms are in nanoseconds; histograms of the same kind are merged.
type Subject struct {
	Keyspace, Table string // empty for the node
	System          bool   // a system table, which does not count as replica traffic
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

// Options are the sources of a Recorder.
type Options struct {
	Now  func() time.Time
	Node Subject // the requests that the node coordinates
	// Tables visits the tables that have been used since startup, and Exists reports whether any other table exists.
	Tables func(visit func(Subject))
	Exists func(keyspace, table string) bool
	Host   func() Host
}

// Host is a measurement of the machine and of the node's process. A negative number means unknown.
type Host struct {
	// CPU time since some fixed point: of all CPUs together, the part of it that was not idle, and the node's part.
	CPUSeconds, BusySeconds, ProcessSeconds float64
	LongReadSeconds, MaintenanceSeconds     float64 // the elastic parts of ProcessSeconds
	ReceivedBytes, SentBytes                float64 // since some fixed point
	ResidentBytes                           float64
	MemoryBytes                             int64              // of the machine or container; 0 if unknown
	DiskUsed                                float64            // the used fraction of the fullest volume
	DiskBusySeconds                         map[string]float64 // by directory, since some fixed point

	// Only ctl size uses the remaining fields; see report.Usage.
	BootID                                      string
	StolenSeconds                               float64
	DiskReadBytes, DeviceReads, DeviceReadBytes int64
}

// UnknownHost returns a Host in which nothing is measured.
func UnknownHost() Host {
	return Host{CPUSeconds: unknown, BusySeconds: unknown, ProcessSeconds: unknown, ReceivedBytes: unknown,
		SentBytes: unknown, ResidentBytes: unknown, DiskUsed: unknown}
}

// Recorder samples the counters of the node and its tables.
type Recorder struct {
	opts Options

	mu      checked.Mutex // guards the fields below
	tracked map[string]*tracks
	trend   track
	added   int  // counts the subjects that were ever added to tracked
	host    Host // the latest measurement
	// counted has the requests of each user table at the last sample, and replica is the sum of their increases.
	// Unlike the sum of the counters, it does not fall when a table is dropped.
	counted map[string]requests
	replica requests
}

type requests struct{ reads, writes int64 }

// tracks is the history of one subject.
type tracks struct {
	keyspace, table string
	short, long     track
	seen            int64 // the last step in which the subject had counters
}

// New returns a Recorder. Sampling starts with Run.
func New(opts Options) *Recorder {
	return &Recorder{opts: opts, tracked: map[string]*tracks{},
		trend: track{step: trendStep, count: trendCount, width: nodeColumns}}
}

// Run takes a sample every shortStep until ctx is done.
func (r *Recorder) Run(ctx context.Context) error {
	for {
		now := r.opts.Now()
		next := now.Truncate(shortStep).Add(shortStep + sampleOffset)
		if !pause.For(ctx, next.Sub(now)) {
			return nil
		}
		r.record(r.opts.Now())
	}
}

func stepAt(t time.Time, step time.Duration) int64 { return t.Unix() / int64(step/time.Second) }

func (r *Recorder) record(now time.Time) {
	step := stepAt(now, shortStep)
	host := r.opts.Host()
	r.mu.Lock()
	defer r.mu.Unlock()

	node := r.tracksLocked(Subject{})
	counted := make(map[string]requests, len(r.counted))
	r.opts.Tables(func(s Subject) {
		name := s.name()
		one := read(step, s)
		if !s.System {
			before := r.counted[name]
			r.replica.reads += max(one.reads.Count-before.reads, 0)
			r.replica.writes += max(one.writes.Count-before.writes, 0)
			counted[name] = requests{one.reads.Count, one.writes.Count}
		}
		if t := r.tracksLocked(s); t != nil {
			t.add(one)
			t.seen = step
		}
	})
	r.counted, r.host = counted, host

	own := read(step, r.opts.Node)
	own.replica, own.host = r.replica, host
	node.add(own)
	r.trend.add(stepAt(now, trendStep), own)

	for name, t := range r.tracked {
		switch {
		case t == node || t.seen == step:
		case r.opts.Exists(t.keyspace, t.table): // it has not been used since the restart
			t.add(&reading{step: step})
		default:
			delete(r.tracked, name)
		}
	}
}

// tracksLocked returns the history of a subject, or nil if too many tables are tracked.
func (r *Recorder) tracksLocked(s Subject) *tracks {
	t := r.tracked[s.name()]
	width := tableColumns
	if s.Table == "" {
		width = nodeColumns
	}
	if t == nil && (s.Table == "" || len(r.tracked) <= tablesMax) {
		t = &tracks{
			keyspace: s.Keyspace,
			table:    s.Table,
			short:    track{step: shortStep, count: shortCount, width: width},
			long:     track{step: longStep, count: longCount, width: width},
		}
		r.tracked[s.name()] = t
		r.added++
	}
	return t
}

func (t *tracks) add(now *reading) {
	t.short.add(now.step, now)
	t.long.add(now.step/int64(longStep/shortStep), now)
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
	out := report.History{Tables: []report.TableActivity{}, MemoryBytes: r.host.MemoryBytes}
	chosen := r.tracked[q.Table]
	if chosen == nil { // no activity yet
		chosen = &tracks{short: track{step: shortStep, width: tableColumns},
			long: track{step: longStep, width: tableColumns}}
	}

	t := &chosen.short
	switch {
	case q.Trend && q.Table != "":
		return out, report.Errorf(report.Invalid, "The history of a table covers only 12 hours.")
	case q.Trend:
		t = &r.trend
	case q.Long:
		t = &chosen.long
	}

	out.StepSeconds = int64(t.step / time.Second)
	out.Step = t.last
	out.Series = t.series()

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

// activity returns the mean rates and the highest p99 latencies of the last minute.
func (t *tracks) activity() report.TableActivity {
	out := report.TableActivity{Keyspace: t.keyspace, Table: t.table}
	// The rates are added to other nodes' rates, so they must cover the whole minute even if this node was down for a
	// part of it.
	steps := float32(0)
	known := false
	for p := range slices.Chunk(newest(t.short.values, int(time.Minute/shortStep)*tableColumns), tableColumns) {
		steps++
		if p[reads] == unknown {
			continue
		}
		known = true
		out.Reads += p[reads]
		out.Writes += p[writes]
		out.ReadP99, out.WriteP99 = max(out.ReadP99, p[readP99]), max(out.WriteP99, p[writeP99])
	}
	if !known {
		out.Reads = unknown
		out.Writes = unknown
		out.ReadP99 = unknown
		out.WriteP99 = unknown
		return out
	}
	out.Reads, out.Writes = out.Reads/steps, out.Writes/steps
	return out
}
