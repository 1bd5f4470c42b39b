package jmxadmin

import (
	"context"
	"slices"
	"sync"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/pause"
)

const (
	// stepsMax limits the history, which has a step for each second.
	stepsMax = 900
	// firstInterval is how long the first request for the history measures.
	firstInterval = time.Second
)

// history is a node's recent load. Cassandra keeps only counters, so it begins with the first request for it, and each
// request extends it with the rates since the previous one.
type history struct {
	mu     sync.Mutex
	last   *sample
	series report.Series
}

// sample is the state of a node's counters at one moment.
type sample struct {
	at                    time.Time
	reads, writes, ranges report.Histogram
	failures              [9]int64
	cpu, processCPU       float32
	memoryBytes           int64
	tables                map[table]*[2]report.Histogram // reads and writes
}

func (n *Node) sample(ctx context.Context) (*sample, error) {
	tables, err := n.tables(ctx, report.TablesRequest{})
	if err != nil {
		return nil, err
	}
	s := &sample{cpu: -1, processCPU: -1, tables: map[table]*[2]report.Histogram{}}
	b := n.batch()
	loads := []*report.Histogram{&s.reads, &s.writes, &s.ranges}
	for i, scope := range []string{"Read", "Write", "RangeSlice"} {
		b.histogram(loads[i], clientRequests+scope, "Latency").optional()
		for j, name := range []string{"Timeouts", "Unavailables", "Failures"} {
			b.count(&s.failures[3*i+j], clientRequests+scope, name).optional()
		}
	}
	const system = "java.lang:type=OperatingSystem"
	b.get(&s.cpu, system, "SystemCpuLoad").optional()
	b.get(&s.processCPU, system, "ProcessCpuLoad").optional()
	b.get(&s.memoryBytes, system, "TotalPhysicalMemorySize").optional()
	for _, t := range slices.DeleteFunc(tables, table.internal) {
		s.tables[t] = new([2]report.Histogram)
		b.histogram(&s.tables[t][0], t.metrics(), "ReadLatency").optional() // it may have been dropped just now
		b.histogram(&s.tables[t][1], t.metrics(), "WriteLatency").optional()
	}
	s.at = time.Now()
	return s, b.run(ctx)
}

func (n *Node) recentLoad(ctx context.Context, r report.HistoryRequest) (report.History, error) {
	if err := n.accept(r, ""); err != nil {
		return report.History{}, err
	}
	h := &n.history
	h.mu.Lock()
	before := h.last
	h.mu.Unlock()
	now, err := n.sample(ctx)
	if err == nil && before == nil {
		before = now
		pause.For(ctx, firstInterval) // if ctx ends, the next call fails
		now, err = n.sample(ctx)
	}
	if err != nil {
		return report.History{}, err
	}
	return h.extend(before, now), nil
}

// extend adds the load between two samples, and returns the history.
func (h *history) extend(before, now *sample) report.History {
	rate := func(from, to int64) float32 {
		if to < from { // the node has restarted
			return -1
		}
		return float32(float64(to-from) / max(now.at.Sub(before.at).Seconds(), 1e-3))
	}

	out := report.History{StepSeconds: 1, Step: now.at.Unix(), MemoryBytes: now.memoryBytes}
	var replicaReads, replicaWrites, failed float32
	for t, is := range now.tables {
		if was := before.tables[t]; was != nil {
			a := report.TableActivity{Keyspace: t.keyspace, Table: t.name, Reads: rate(was[0].Count, is[0].Count),
				Writes: rate(was[1].Count, is[1].Count), ReadP99: float32(is[0].P99), WriteP99: float32(is[1].P99)}
			out.Tables = append(out.Tables, a)
			replicaReads, replicaWrites = replicaReads+a.Reads, replicaWrites+a.Writes
		}
	}
	slices.SortFunc(out.Tables, func(a, b report.TableActivity) int {
		return table{a.Keyspace, a.Table}.compare(table{b.Keyspace, b.Table})
	})

	for i := range now.failures {
		failed += rate(before.failures[i], now.failures[i])
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	s, steps := &h.series, int(min(max(now.at.Unix()-before.at.Unix(), 0), stepsMax))
	for series, value := range map[*[]float32]float32{
		&s.Reads:         rate(before.reads.Count+before.ranges.Count, now.reads.Count+now.ranges.Count),
		&s.Writes:        rate(before.writes.Count, now.writes.Count),
		&s.Errors:        failed,
		&s.ReadP50:       float32(now.reads.P50),
		&s.ReadP99:       float32(now.reads.P99),
		&s.WriteP50:      float32(now.writes.P50),
		&s.WriteP99:      float32(now.writes.P99),
		&s.ReplicaReads:  replicaReads,
		&s.ReplicaWrites: replicaWrites,
		&s.CPU:           now.cpu,
		&s.ProcessCPU:    now.processCPU,
	} {
		all := slices.Concat(*series, slices.Repeat([]float32{value}, steps))
		*series = all[max(len(all)-stepsMax, 0):]
	}

	h.last, out.Series = now, *s
	return out
}
