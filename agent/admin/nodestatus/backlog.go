package nodestatus

import (
	"strings"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/metrics"
	"helenus/internal/token"
)

// backlogs describes each queue of deferred work.
func (a *Admin) backlogs() []report.Backlog {
	jobs := a.opts.Jobs.List()
	indexes := a.buildBacklog(report.IndexBuildsQueue, jobs, report.IndexBuildJob)
	views := a.buildBacklog(report.ViewBuildsQueue, jobs, report.ViewBuildJob)
	return []report.Backlog{a.hintBacklog(), a.batchBacklog(), indexes, views, a.opts.Backup.Backlog()}
}

// secondsSince returns the age of a time, or 0 if that is zero or in the future.
func secondsSince(t, now time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return max(int64(now.Sub(t)/time.Second), 0)
}

func (a *Admin) hintBacklog() report.Backlog {
	b := report.Backlog{Queue: report.HintsQueue, SizeBytes: new(int64)}
	for _, h := range a.opts.Hints.Hosts() {
		if h.Bytes == 0 {
			continue
		}
		b.Items += int64(max(h.Segments, 1)) // the newest hints may not have a file yet
		*b.SizeBytes += h.Bytes
		b.AgeSeconds = max(b.AgeSeconds, secondsSince(h.Oldest, a.opts.Clock.Now()))
	}
	return b
}

func (a *Admin) batchBacklog() report.Backlog {
	stored := a.opts.Replica.StoredBatches().Backlog()
	return report.Backlog{Queue: report.BatchlogQueue, Items: int64(stored.Count), SizeBytes: &stored.SizeBytes,
		AgeSeconds: secondsSince(stored.Oldest, a.opts.Clock.Now())}
}

// buildBacklog describes the unfinished jobs of one kind.
func (a *Admin) buildBacklog(queue string, jobs []report.Job, kind string) report.Backlog {
	b := report.Backlog{Queue: queue, SizeBytes: new(int64)}
	for _, j := range jobs {
		// The node continues an interrupted view build, whereas an index build starts again as a new job.
		willContinue := j.State == report.Interrupted && kind == report.ViewBuildJob
		isUnfinished := j.State == report.Running || willContinue
		if j.Kind != kind || !isUnfinished {
			continue
		}
		b.Items++
		*b.SizeBytes += a.remainingBytes(j)
		b.AgeSeconds = max(b.AgeSeconds, secondsSince(j.Started, a.opts.Now()))
	}
	return b
}

// remainingBytes returns what a build has yet to read. A view build counts partitions, so its bytes are an estimate.
func (a *Admin) remainingBytes(j report.Job) int64 {
	remaining := max(j.Total-j.Done, 0)
	if j.Kind != report.ViewBuildJob {
		return remaining
	}

	keyspace, name, _ := strings.Cut(j.Target, ".")
	view := a.opts.Members.State().Schema.Find(keyspace, name)
	if view == nil || view.View == nil { // it has been dropped
		return 0
	}
	return remaining * a.opts.Store.Estimates(view.View.Base, []token.Range{token.Whole()})[0].MeanBytes
}

func (a *Admin) backlogMetrics() []metrics.Metric {
	source := &metrics.Source[[]report.Backlog]{Get: a.backlogs}
	metric := func(name, help string, unit metrics.Unit, of func(report.Backlog) *int64) metrics.Metric {
		m := metrics.Metric{Name: name, Help: help, Unit: unit, Kind: metrics.GaugeKind, Labels: []string{"queue"}}
		return source.Metric(m, func(backlogs []report.Backlog, emit func(metrics.Value)) {
			for _, b := range backlogs {
				if n := of(b); n != nil {
					emit(metrics.Value{Labels: []string{b.Queue}, Number: float64(*n)})
				}
			}
		})
	}
	return []metrics.Metric{
		metric("backlog_items", "Deferred work: hint files, batches and view updates in the batchlog, index builds, "+
			"view builds, and base backups.", metrics.None, func(b report.Backlog) *int64 { return &b.Items }),
		metric("backlog_size", "Data that backlog_items have yet to send or read; an estimate for view builds.",
			metrics.Bytes, func(b report.Backlog) *int64 { return b.SizeBytes }),
		metric("backlog_age", "Age of the oldest of backlog_items; 0 if there is none.", metrics.Seconds,
			func(b report.Backlog) *int64 { return &b.AgeSeconds }),
	}
}
