package stats

import (
	"cmp"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/metrics"
)

// This file counts how requests end for their clients. An Entry would not do for that: entries are evicted, and load
// shedding rejects requests before their statement is known.

const (
	// slowRequest is fixed, unlike Options.SlowLimit, so that the alerts mean the same in every cluster.
	slowRequest = time.Second
	// groupsWithRoleMax bounds the memory. Further groups do not tell roles apart.
	groupsWithRoleMax = 10_000
	// troublesMax is how many groups Troubles returns.
	troublesMax = 200
)

// Outcome is how a request has ended.
type Outcome uint8

const (
	succeeded Outcome = iota
	slow
	timedOut // the first failure
	unavailable
	// Overloaded is the Outcome of a request that load shedding or a limit has rejected.
	Overloaded
	tooManyTombstones
	replicaFailed
	serverFailed
	clientFailed
	outcomeCount
)

var failureKinds = [outcomeCount]report.FailureKind{
	timedOut:          report.TimeoutFailure,
	unavailable:       report.UnavailableFailure,
	Overloaded:        report.OverloadedFailure,
	tooManyTombstones: report.TombstonesFailure,
	replicaFailed:     report.ReplicaFailure,
	serverFailed:      report.ServerFailure,
	clientFailed:      report.ClientFailure,
}

// OutcomeOf classifies a request by its error, which may be nil, and by its time on this node.
func OutcomeOf(err *helenus.Error, took time.Duration) Outcome {
	if err == nil && took > slowRequest {
		return slow
	}
	if err == nil {
		return succeeded
	}
	if err.IsTimeout() {
		return timedOut
	}
	if err.ExceedsTombstoneLimit() {
		return tooManyTombstones
	}

	switch err.Code {
	case helenus.CodeUnavailable, helenus.CodeBootstrapping:
		return unavailable
	case helenus.CodeOverloaded:
		return Overloaded
	case helenus.CodeReadFailure, helenus.CodeWriteFailure, helenus.CodeTruncate:
		return replicaFailed
	case helenus.CodeServer:
		return serverFailed
	}
	return clientFailed
}

// failedEarly reports whether the request has failed without taking the time that its work would have taken.
func (o Outcome) failedEarly() bool { return o > timedOut }

func operationOf(kind report.StatementKind) report.RequestOperation {
	switch kind {
	case report.ReadStatement:
		return report.ReadOperation
	case report.ScanStatement:
		return report.ScanOperation
	case report.OtherStatement:
		return report.OtherOperation
	}
	return report.WriteOperation
}

// outcomeCounts has a number of requests for each Outcome.
type outcomeCounts [outcomeCount]int64

func (c outcomeCounts) plus(other outcomeCounts) outcomeCounts {
	for o, n := range other {
		c[o] += n
	}
	return c
}

func (c outcomeCounts) minus(other outcomeCounts) outcomeCounts {
	for o, n := range other {
		c[o] -= n
	}
	return c
}

func (c outcomeCounts) total() (total int64) {
	for _, n := range c {
		total += n
	}
	return total
}

// series is an operation on a table. The table's name may be empty.
type series struct {
	tableName
	operation report.RequestOperation
}

type groupKey struct {
	series
	role Role
}

// group counts the outcomes of one role's requests in a series.
type group struct {
	counts [outcomeCount]atomic.Int64
	// history has the counts at the last two ticks, oldest first. Registry.mu guards it.
	history   [2]outcomeCounts
	operation report.RequestOperation
}

func (g *group) add(o Outcome) {
	// Schema changes, TRUNCATE and password hashes are expected to take long.
	if o == slow && g.operation == report.OtherOperation {
		o = succeeded
	}
	g.counts[o].Add(1)
}

func (g *group) load() (c outcomeCounts) {
	for o := range c {
		c[o] = g.counts[o].Load()
	}
	return c
}

func (g *group) tick() { g.history = [2]outcomeCounts{g.history[1], g.load()} }

// groupLocked returns the group in which a role's calls of a statement count.
func (r *Registry) groupLocked(s *Statement, role Role) *group {
	key := groupKey{series{tableName{s.Keyspace, s.Table}, operationOf(s.Kind)}, role}
	if r.groups[key] == nil && len(r.groups) >= groupsWithRoleMax {
		key.role = Role{}
	}
	if r.groups[key] == nil {
		r.groups[key] = &group{operation: key.operation}
	}
	return r.groups[key]
}

// retireGroupsLocked removes the groups of dropped tables and roles. Their counts stay in the sums that outlive them,
// because Prometheus would take a sum that falls for a restart, and the remainder for new failures.
func (r *Registry) retireGroupsLocked() {
	for key, g := range r.groups {
		if !r.exists(key.tableName, key.role) {
			r.retired[key.series] = r.retired[key.series].plus(g.load())
			delete(r.groups, key)
		}
	}
	for s, counts := range r.retired {
		if !r.exists(s.tableName, Role{}) {
			r.ofDroppedTables[s.operation] = r.ofDroppedTables[s.operation].plus(counts)
			delete(r.retired, s)
		}
	}
}

// Troubles returns the groups of requests of which some have failed or been slow in the last one to two minutes. Those
// with the most come first.
func (r *Registry) Troubles() (out []report.RequestTrouble) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetDroppedLocked()

	byRole := map[string]int64{}
	for key, g := range r.groups {
		recent := g.load().minus(g.history[0])
		byRole[key.role.Name] += recent.total()
		if recent.total() == recent[succeeded]+recent[clientFailed] {
			continue
		}

		t := report.RequestTrouble{Keyspace: key.keyspace, Table: key.table, Operation: key.operation,
			Role: key.role.Name, Requests: recent.total(), Slow: recent[slow], Failed: map[report.FailureKind]int64{}}
		for o := timedOut; o < clientFailed; o++ {
			if recent[o] > 0 {
				t.Failed[failureKinds[o]] = recent[o]
			}
		}
		out = append(out, t)
	}

	// Unprepared statements have a table only if they were not shed, so the rejections must be compared with all.
	for i := range out {
		if out[i].Table == "" {
			out[i].Requests = byRole[out[i].Role]
		}
	}

	slices.SortFunc(out, func(a, b report.RequestTrouble) int {
		return cmp.Or(cmp.Compare(b.FailedTotal()+b.Slow, a.FailedTotal()+a.Slow), cmp.Compare(a.Keyspace, b.Keyspace),
			cmp.Compare(a.Table, b.Table), cmp.Compare(a.Operation, b.Operation), cmp.Compare(a.Role, b.Role))
	})
	return out[:min(len(out), troublesMax)]
}

// outcomeTotals are the outcomes of all roles since the node started.
type outcomeTotals struct {
	bySeries    map[series]outcomeCounts
	byOperation map[report.RequestOperation]outcomeCounts
}

func (r *Registry) totals() outcomeTotals {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgetDroppedLocked()

	t := outcomeTotals{maps.Clone(r.retired), maps.Clone(r.ofDroppedTables)}
	for key, g := range r.groups {
		t.bySeries[key.series] = t.bySeries[key.series].plus(g.load())
	}
	for s, counts := range t.bySeries {
		t.byOperation[s.operation] = t.byOperation[s.operation].plus(counts)
	}
	return t
}

// Metrics returns the counters of failed and slow requests. Those by table have no series until they have counted a
// request.
func (r *Registry) Metrics() []metrics.Metric {
	source := &metrics.Source[outcomeTotals]{Get: r.totals}
	counter := func(name, help string, labels ...string) metrics.Metric {
		return metrics.Metric{Name: name, Help: help, Kind: metrics.CounterKind, Labels: labels}
	}

	return []metrics.Metric{
		source.Metric(counter("failed_requests", "Client requests that failed. The kind is timeout, unavailable, "+
			"overloaded, tombstones, replica, server, or client for the client's own fault.", "operation", "kind"),
			outcomeTotals.emitFailures),
		source.Metric(counter("table_failed_requests", "Like failed_requests, by table. The table is empty if a "+
			"request has none, or was rejected before it was parsed.", "keyspace", "table", "operation", "kind"),
			outcomeTotals.emitTableFailures),
		source.Metric(counter("table_slow_requests", "Client requests that succeeded more than a second after they "+
			"had reached the node.", "keyspace", "table", "operation"),
			func(t outcomeTotals, emit func(metrics.Value)) {
				t.emitTables(emit, func(c outcomeCounts) int64 { return c[slow] })
			}),
		source.Metric(counter("table_requests", "Client requests that have ended, including the failed and slow ones.",
			"keyspace", "table", "operation"),
			func(t outcomeTotals, emit func(metrics.Value)) { t.emitTables(emit, outcomeCounts.total) }),
	}
}

func (t outcomeTotals) emitFailures(emit func(metrics.Value)) {
	for _, operation := range []report.RequestOperation{
		report.ReadOperation, report.ScanOperation, report.WriteOperation, report.OtherOperation,
	} {
		for o := timedOut; o < outcomeCount; o++ {
			emit(metrics.Value{Labels: []string{string(operation), string(failureKinds[o])},
				Number: float64(t.byOperation[operation][o])})
		}
	}
}

func (t outcomeTotals) emitTableFailures(emit func(metrics.Value)) {
	for _, s := range t.sortedSeries() {
		for o := timedOut; o < outcomeCount; o++ {
			if n := t.bySeries[s][o]; n > 0 {
				emit(metrics.Value{Labels: append(s.labels(), string(failureKinds[o])), Number: float64(n)})
			}
		}
	}
}

func (t outcomeTotals) emitTables(emit func(metrics.Value), number func(outcomeCounts) int64) {
	for _, s := range t.sortedSeries() {
		if n := number(t.bySeries[s]); n > 0 {
			emit(metrics.Value{Labels: s.labels(), Number: float64(n)})
		}
	}
}

// sortedSeries keeps the order of a map out of responses; see Registry.TableLatencies.
func (t outcomeTotals) sortedSeries() []series {
	return slices.SortedFunc(maps.Keys(t.bySeries), func(a, b series) int {
		return cmp.Or(cmp.Compare(a.keyspace, b.keyspace), cmp.Compare(a.table, b.table),
			cmp.Compare(a.operation, b.operation))
	})
}

func (s series) labels() []string { return []string{s.keyspace, s.table, string(s.operation)} }
