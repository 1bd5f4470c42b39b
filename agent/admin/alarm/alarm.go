// Package alarm runs the doctor periodically on one node of the cluster, and reports its findings as metrics and to a
// webhook.
//
// That node is the first member that is up. The metadata leader would not do, because a cluster needs help most when it
// has none. Each side of a partition reports what it sees.
package alarm

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/job"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/metrics"
	"helenus/internal/ring"
)

// Options configure an Alarm.
type Options struct {
	Self     helenus.HostID
	Members  meta.Liveness
	Gossip   interface{ Running() bool }
	Node     operation.Node // this node
	Interval time.Duration  // 0 turns the Alarm off
	Webhook  *Webhook       // may be nil
	Now      func() time.Time
	Log      *slog.Logger
}

// Alarm is a node's part of the periodic check.
type Alarm struct {
	opts   Options
	latest atomic.Pointer[result] // nil unless this node runs the doctor

	// Only the controller uses the fields below.
	began     time.Time // of the last round, or of the Alarm
	previous  findings  // of the last run
	announced findings  // what the webhook has been told, and has not seen cleared
}

// subject identifies a finding across runs. Its text would not do, because that has numbers which keep changing.
type subject struct {
	rule     string
	severity report.Severity
	node     string // empty for the whole cluster
}

// findings has the first finding about each subject.
type findings map[subject]report.Finding

// sorted returns the subjects, the critical ones first.
func (f findings) sorted() []subject {
	return slices.SortedFunc(maps.Keys(f), func(a, b subject) int {
		return cmp.Or(cmp.Compare(a.severity, b.severity), cmp.Compare(a.rule, b.rule), cmp.Compare(a.node, b.node))
	})
}

// without returns the findings whose subjects other lacks.
func (f findings) without(other findings) findings {
	out := findings{}
	for s, finding := range f {
		if _, ok := other[s]; !ok {
			out[s] = finding
		}
	}
	return out
}

// intersection returns the findings whose subjects other has too.
func (f findings) intersection(other findings) findings {
	out := findings{}
	for s, finding := range f {
		if _, ok := other[s]; ok {
			out[s] = finding
		}
	}
	return out
}

// result is the outcome of a run.
type result struct {
	at        time.Time
	confirmed findings // seen twice in a row, which a restart or a moment of overload is not
}

// New returns an Alarm, whose first run is due after one interval.
func New(opts Options) *Alarm { return &Alarm{opts: opts, began: time.Now(), announced: findings{}} }

// Controller returns the job that runs the doctor.
func (a *Alarm) Controller() job.Controller {
	// Each change of the metadata restarts the poll, so that must be more frequent than the runs.
	return job.Controller{Kind: "doctor", Interval: a.opts.Interval / 5, OnNode: a.step}
}

func (a *Alarm) step(ctx context.Context, s *meta.State) error {
	if a.opts.Interval == 0 || time.Since(a.began) < a.opts.Interval {
		return nil
	}
	a.began = time.Now()
	if a.isInCharge(s) {
		a.run(ctx, s)
		return nil
	}
	// The successor does not know what this node has announced. Often that is the successor's own outage.
	if len(a.announced) > 0 && a.opts.Gossip.Running() {
		if found, ok := a.diagnose(ctx); ok {
			a.announce(ctx, s, nil, found)
		}
	}
	a.latest.Store(nil)
	a.previous = nil
	clear(a.announced)
	return nil
}

func (a *Alarm) isInCharge(s *meta.State) bool {
	first := slices.IndexFunc(s.Nodes, func(n *meta.Node) bool {
		return n.State != ring.Joining && a.opts.Members.Alive(n.HostID)
	})
	// Without gossip, as after a drain, the others consider this node down and one of them is in charge.
	return first >= 0 && s.Nodes[first].HostID == a.opts.Self && a.opts.Gossip.Running()
}

func (a *Alarm) run(ctx context.Context, s *meta.State) {
	found, ok := a.diagnose(ctx)
	if !ok {
		return
	}
	confirmed := found.intersection(a.previous)
	a.previous = found
	a.latest.Store(&result{a.opts.Now(), confirmed})
	a.announce(ctx, s, confirmed, found)
}

// diagnose runs the doctor, and reports whether that has worked.
func (a *Alarm) diagnose(ctx context.Context) (findings, bool) {
	// The findings leave the cluster, so they must have nothing that the lowest access level may not see.
	ctx = operation.WithCaller(ctx, operation.Caller{Name: "system", Via: operation.ViaSystem, Level: operation.View})
	ctx, cancel := context.WithTimeout(ctx, operation.Doctor.Spec.Deadline)
	defer cancel()
	diagnosis, err := operation.Doctor.Ask(ctx, a.opts.Node, report.Empty{})
	if err = cmp.Or(err, ctx.Err()); err != nil { // the nodes that were cut off would be reported as not responding
		a.opts.Log.Warn("periodic doctor run failed", "error", err)
		return nil, false
	}
	out := findings{}
	for _, f := range slices.Backward(diagnosis.Findings) {
		if len(f.Nodes) == 0 {
			out[subject{f.Rule, f.Severity, ""}] = f
		}
		for _, node := range f.Nodes {
			out[subject{f.Rule, f.Severity, node}] = f
		}
	}
	return out, true
}

// announce posts the confirmed findings that are new, and the announced ones that were not found any more. After a
// failure, the next run posts them again.
func (a *Alarm) announce(ctx context.Context, s *meta.State, confirmed, found findings) {
	appeared := confirmed.without(a.announced)
	cleared := a.announced.without(found)
	if a.opts.Webhook == nil || len(appeared)+len(cleared) == 0 {
		return
	}
	if err := a.opts.Webhook.post(ctx, message(s.ClusterName, appeared, cleared)); err != nil {
		a.opts.Log.Warn("cannot post the doctor's findings to the webhook", "error", err)
		return
	}
	a.announced = a.announced.without(cleared)
	maps.Copy(a.announced, appeared)
}

// Metrics returns the metrics of the last run. Only the node in charge has values.
func (a *Alarm) Metrics() []metrics.Metric {
	return []metrics.Metric{
		{Name: "doctor_findings", Kind: metrics.GaugeKind, Labels: []string{"rule", "severity"}, Read: a.readFindings,
			Help: "Nodes with a finding in the doctor's last two runs, or 1 for the cluster. One node exports it."},
		{Name: "doctor_last_run_timestamp", Kind: metrics.GaugeKind, Unit: metrics.Seconds, Read: a.readTime,
			Help: "Unix time of the doctor's last periodic run. One node exports it."},
	}
}

func (a *Alarm) readFindings(emit func(metrics.Value)) {
	r := a.latest.Load()
	if r == nil {
		return
	}
	counts := map[subject]int{}
	for s := range r.confirmed {
		counts[subject{rule: s.rule, severity: s.severity}]++
	}
	for s, n := range counts {
		emit(metrics.Value{Labels: []string{s.rule, string(s.severity)}, Number: float64(n)})
	}
}

func (a *Alarm) readTime(emit func(metrics.Value)) {
	if r := a.latest.Load(); r != nil {
		emit(metrics.Value{Number: float64(r.at.Unix())})
	}
}
