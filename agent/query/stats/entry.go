package stats

import (
	"net/netip"
	"sync/atomic"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/metrics"
)

// historyMinutes is how far the recent calls reach back, at most.
const historyMinutes = int(metrics.RecentSpan / time.Minute)

// Entry counts the calls of one statement by one role.
type Entry struct {
	registry  *Registry
	statement Statement
	role      Role
	group     *group

	// latency has the number and the total time of the calls, except those that have failed early and would make the
	// statement look fast. counts has their number, and the other fields of report.StatementCounts.
	latency     metrics.Histogram
	counts      [report.StatementFields]atomic.Int64
	failedNanos atomic.Int64 // the time of the calls that are not in latency
	lastSlow    atomic.Pointer[slowCall]
	growth      atomic.Pointer[growthSampler] // nil until the statement adds a row

	// Registry.mu guards the fields below.

	// history has the values at the last ticks, oldest first. It is nil for the ticks before the entry was created.
	history [historyMinutes]*sample
	// earlierNanos is the time of the calls before the last tick. It decays, so that statements which are no longer used
	// are evicted in the end.
	earlierNanos int64
	rank         int64 // see Registry.evictCheapestLocked
}

type slowCall struct {
	at     time.Time
	client netip.AddrPort
}

// sample is the value of an entry at one moment.
type sample struct {
	counts  report.StatementCounts
	latency metrics.Snapshot
}

// Call is one execution of a statement.
type Call struct {
	// Counts is what the call adds to its entry. Record computes Calls, Nanos, Slow and SlowNanos.
	Counts  report.StatementCounts
	Took    time.Duration
	Outcome Outcome
	Client  netip.AddrPort
	Added   AddedRow // zero unless the call has inserted a row that does not expire
}

// Record adds a call, and may modify it. It allocates nothing, unless the call is slow or is the first to add a row.
func (e *Entry) Record(c *Call) {
	e.CountOutcome(c.Outcome)
	if c.Outcome.failedEarly() {
		c.Counts.Calls = 1
		e.failedNanos.Add(int64(c.Took))
	} else {
		e.latency.Record(int64(c.Took))
	}

	if limit := e.registry.opts.SlowLimit(); limit > 0 && c.Took > limit && e.statement.Table != "" {
		now := e.registry.opts.Now()
		c.Counts.Slow = 1
		c.Counts.SlowNanos = int64(c.Took)
		e.lastSlow.Store(&slowCall{now, c.Client})
		e.registry.logSlow(&e.statement, c, now)
	}
	e.Count(&c.Counts)
	if c.Added.Bytes > 0 {
		e.sampler().add(&c.Added)
	}
}

// CountOutcome counts only how a request has ended. It is for a request that was not executed; see Record.
func (e *Entry) CountOutcome(o Outcome) { e.group.add(o) }

// Count adds counts that do not belong to a call, such as the counts of a PREPARE.
func (e *Entry) Count(counts *report.StatementCounts) {
	for i, n := range counts.Fields() {
		if *n != 0 {
			e.counts[i].Add(*n)
		}
	}
}

func (e *Entry) key() entryKey { return entryKey{e.statement.ID, e.role.hash} }

func (e *Entry) sampler() *growthSampler {
	if e.growth.Load() == nil {
		e.growth.CompareAndSwap(nil, new(growthSampler))
	}
	return e.growth.Load()
}

func (e *Entry) sample() (s sample) {
	for i, n := range s.counts.Fields() {
		*n = e.counts[i].Load()
	}
	s.latency = e.latency.Snapshot()
	s.counts.Calls += s.latency.Count
	s.counts.Nanos = s.latency.Sum + e.failedNanos.Load()
	return s
}

func (e *Entry) nanosSinceTick() int64 {
	nanos := e.latency.Sum() + e.failedNanos.Load()
	if last := e.history[historyMinutes-1]; last != nil {
		nanos -= last.counts.Nanos
	}
	return nanos
}

func (e *Entry) tick(now time.Time) {
	if g := e.growth.Load(); g != nil {
		g.leaveIfIdle(now)
	}
	const decayMinutes = 64 // the half-life is 44 minutes
	e.earlierNanos += e.nanosSinceTick() - e.earlierNanos/decayMinutes
	last := e.history[historyMinutes-1]
	if current := e.sample(); last == nil || current.counts != last.counts {
		last = new(current) // otherwise it is shared, so that an idle entry takes little memory
	}
	copy(e.history[:], e.history[1:])
	e.history[historyMinutes-1] = last
}

func (e *Entry) report(total bool, now time.Time) report.Statement {
	value := e.sample()
	if earlier := e.history[0]; !total && earlier != nil {
		value.counts.Subtract(&earlier.counts)
		value.latency = value.latency.Since(&earlier.latency)
	}
	s := &e.statement
	out := report.Statement{ID: formatID(s.ID), Role: e.role.Name, Text: s.Text, Kind: s.Kind, Keyspace: s.Keyspace,
		Table: s.Table, StatementCounts: value.counts, MaxMicros: report.Micros(value.latency.Max)}
	for end, count := range value.latency.NonEmpty() {
		out.Latencies = append(out.Latencies, report.LatencyBucket{EndNanos: end, Count: count})
	}
	if value.latency.Count == 0 && out.Calls > 0 { // all calls have failed early, so only their mean is known
		out.MaxMicros = report.Micros(out.Nanos / out.Calls)
	}
	out.SetP99()
	if slow := e.lastSlow.Load(); slow != nil && out.Slow > 0 {
		out.LastSlow = slow.at.UTC()
		out.SlowClient = slow.client.String()
	}
	if g := e.growth.Load(); g != nil {
		out.Growth = g.report(now)
	}
	return out
}
