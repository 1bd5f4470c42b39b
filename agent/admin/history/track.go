package history

import (
	"slices"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/metrics"
)

// unknown marks a value that was not measured.
const unknown = -1

// The columns of a track. Their order is part of the file format; add new ones at the end.
const (
	reads = iota
	writes
	failures
	readP50
	readP99
	writeP50
	writeP99
	replicaReads
	replicaWrites
	cpu
	processCPU
	memory
	diskUsed
	diskBusy
	received
	sent
	longReadCPU
	maintenanceCPU

	nodeColumns  = iota
	tableColumns = replicaReads // a table has only the columns before this one
)

// track is a time series at one resolution.
type track struct {
	step   time.Duration
	count  int       // the most steps that are kept
	width  int       // the number of columns
	last   int64     // the newest step
	values []float32 // one row of columns per step, oldest first
	before *reading  // taken at the end of the newest step; nil after a restart
}

// reading is a snapshot of a subject's cumulative counters.
type reading struct {
	step          int64 // in units of shortStep
	reads, writes metrics.Snapshot
	errors        uint64
	replica       requests // only for the node
	host          Host     // only for the node
}

func read(step int64, s Subject) *reading {
	r := &reading{step: step, reads: sum(s.Reads), writes: sum(s.Writes)}
	if s.Errors != nil {
		r.errors = s.Errors()
	}
	return r
}

// add records the reading at the end of a step. Steps that were missed, for example while the node was down, become
// unknown.
func (t *track) add(step int64, now *reading) {
	switch {
	case t.before == nil:
		t.skipTo(step)
	case step == t.last+1:
		row := between(t.before, now)
		t.push(row[:t.width])
		t.last = step
	case step <= t.last && t.last-step <= int64(t.count): // the same step, or the clock went back a little
		return
	default:
		t.skipTo(step)
	}
	t.before = now
}

// skipTo makes step the newest one without adding measurements. If the clock has gone back, later steps are deleted.
func (t *track) skipTo(step int64) {
	switch missed := step - t.last; {
	case len(t.values) == 0 || missed > int64(t.count) || missed < -int64(len(t.values)/t.width):
		t.values = nil
	case missed < 0:
		t.values = t.values[:len(t.values)+int(missed)*t.width]
	default:
		t.push(slices.Repeat([]float32{unknown}, int(missed)*t.width))
	}
	t.last = step
}

func (t *track) push(rows []float32) {
	t.values = append(t.values, rows...)
	if extra := len(t.values) - t.count*t.width; extra > 0 {
		t.values = slices.Delete(t.values, 0, extra)
	}
}

// between returns the row for the time between two readings. That is less than a whole step if the node has started
// within the step.
func between(before, now *reading) (row [nodeColumns]float32) {
	seconds := float64(now.step-before.step) * shortStep.Seconds()
	read := now.reads.Since(&before.reads)
	written := now.writes.Since(&before.writes)
	rate := func(n int64) float32 { return float32(float64(max(n, 0)) / seconds) }
	micros := func(s *metrics.Snapshot, p float64) float32 {
		if s.Count <= 0 {
			return 0
		}
		return float32(s.Percentile(p)) / 1000
	}
	row[reads] = rate(read.Count)
	row[writes] = rate(written.Count)
	row[failures] = rate(int64(now.errors - before.errors))
	row[readP50], row[readP99] = micros(&read, 0.5), micros(&read, 0.99)
	row[writeP50], row[writeP99] = micros(&written, 0.5), micros(&written, 0.99)
	row[replicaReads] = rate(now.replica.reads - before.replica.reads)
	row[replicaWrites] = rate(now.replica.writes - before.replica.writes)

	a, b := &before.host, &now.host
	capacity := float64(increase(a.CPUSeconds, b.CPUSeconds, 1))
	row[cpu] = min(increase(a.BusySeconds, b.BusySeconds, capacity), 1)
	row[processCPU] = min(increase(a.ProcessSeconds, b.ProcessSeconds, capacity), 1)
	row[longReadCPU] = min(increase(a.LongReadSeconds, b.LongReadSeconds, capacity), 1)
	row[maintenanceCPU] = min(increase(a.MaintenanceSeconds, b.MaintenanceSeconds, capacity), 1)
	row[memory] = float32(b.ResidentBytes)
	row[received] = increase(a.ReceivedBytes, b.ReceivedBytes, seconds)
	row[sent] = increase(a.SentBytes, b.SentBytes, seconds)
	row[diskUsed], row[diskBusy] = float32(b.DiskUsed), unknown
	for dir, busy := range b.DiskBusySeconds {
		if earlier, ok := a.DiskBusySeconds[dir]; ok {
			row[diskBusy] = max(row[diskBusy], min(increase(earlier, busy, seconds), 1))
		}
	}
	return row
}

// increase returns the growth of a counter divided by per. It is unknown if an input is, or if the counter was reset.
func increase(before, now, per float64) float32 {
	if before < 0 || now < before || per <= 0 {
		return unknown
	}
	return float32((now - before) / per)
}

func (t *track) series() (s report.Series) {
	columns := [nodeColumns]*[]float32{
		reads: &s.Reads, writes: &s.Writes, failures: &s.Errors,
		readP50: &s.ReadP50, readP99: &s.ReadP99, writeP50: &s.WriteP50, writeP99: &s.WriteP99,
		replicaReads: &s.ReplicaReads, replicaWrites: &s.ReplicaWrites,
		cpu: &s.CPU, processCPU: &s.ProcessCPU, memory: &s.Memory, diskUsed: &s.DiskUsed, diskBusy: &s.DiskBusy,
		received: &s.Received, sent: &s.Sent, longReadCPU: &s.LongReadCPU, maintenanceCPU: &s.MaintenanceCPU,
	}
	for c, column := range columns[:t.width] {
		*column = make([]float32, len(t.values)/t.width)
		for i := range *column {
			(*column)[i] = t.values[i*t.width+c]
		}
	}
	return s
}
