package views

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"helenus"
	"helenus/agent/job"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
)

const (
	// watchedBytesMax is the size of the largest base table whose views are verified after every round of repairs. One
	// node reads all of it, twice if rows differ or are being written.
	watchedBytesMax = 64 << 20
	// lossRetriesMax lets a verification after a loss, which can take days, outlast about an hour of failures.
	lossRetriesMax = 65
	// leaderPollInterval is how often a node looks whether it has become the leader, while views are unverified.
	leaderPollInterval = 10 * time.Second
)

var (
	errLarge   = errors.New("views: the table is too large")
	errNewLoss = errors.New("views: another replica was lost")
)

// Verifier returns the cluster job that compares a view with its base table each time both have been fully repaired.
// It fixes the rows that differ. If it cannot, the view shows up as a failed local job on the leader.
func (b *Builder) Verifier() job.Controller {
	var proved map[schema.TableID]int64
	var due []*schema.Table
	var up availability
	attempted := map[schema.TableID]meta.Epoch{} // the loss for which this node has last verified each view
	return job.Controller{
		Kind: "view_verify",
		// Every node tracks repairs, so that a new leader knows which ones are new.
		OnNode: func(_ context.Context, s *meta.State) error {
			up = up.next(s, b.opts.Members)
			due, proved = repaired(s, up, proved, b.opts.Now().Unix())
			return nil
		},
		OnLeader: func(ctx context.Context, s *meta.State) error {
			// A new leader takes over at once. After a failure of its own, it waits for the next round of repairs.
			for _, u := range s.UnverifiedViews {
				v := s.Schema.Table(u.View)
				isNew := v != nil && attempted[u.View] != u.Lost && len(s.ViewBuild(u.View).Hosts) == 0
				if isNew && !slices.Contains(due, v) {
					due = append(due, v)
				}
			}

			for _, v := range due {
				if s := b.opts.Metadata.State(); !awaitsRepair(s, v) {
					lost := s.UnverifiedLoss(v.ID)
					attempted[v.ID] = lost
					b.verifyAsJob(ctx, v, lost)
				}
			}
			maps.DeleteFunc(attempted, func(id schema.TableID, _ meta.Epoch) bool { return s.Schema.Table(id) == nil })
			return nil
		},
		Interval: leaderPollInterval,
		Idle:     func(s *meta.State) bool { return len(s.UnverifiedViews) == 0 },
	}
}

// awaitsRepair reports whether a view must not be fixed yet; see meta.State.AwaitsRepairAfterLoss.
func awaitsRepair(s *meta.State, v *schema.Table) bool {
	base := s.Schema.Table(v.View.Base)
	return base != nil && (s.AwaitsRepairAfterLoss(v) || s.AwaitsRepairAfterLoss(base))
}

// repaired returns the views that are due for verification. The argument proved maps each view to the Unix time of its
// last verification, and a view is due once repairedSince is later.
// The result next is the updated map, which the caller passes to the following call.
func repaired(
	s *meta.State, up availability, proved map[schema.TableID]int64, now int64,
) (due []*schema.Table, next map[schema.TableID]int64) {
	if s.Schema == nil || !s.Schema.HasViews() {
		return nil, nil
	}
	next = map[schema.TableID]int64{}
	for _, ks := range s.Schema.Sorted() {
		for _, v := range ks.SortedTables() {
			if v.View == nil || slices.ContainsFunc(s.ViewBuilds,
				func(b meta.ViewBuild) bool { return b.View == v.ID }) {
				continue
			}
			since := repairedSince(s, up, v)
			switch last, known := proved[v.ID]; {
			case !known:
				// This is the first time that this process sees the view. Only record the time, so that a restart does
				// not trigger a verification.
				next[v.ID] = since
			case since > last:
				next[v.ID], due = max(now, since), append(due, v)
			default:
				// The recorded time may come from a clock that was ahead. Do not let it delay the next verification.
				next[v.ID] = min(last, now)
			}
		}
	}
	return due, next
}

// repairedSince returns the Unix time since which a view and its base table have been repaired. While a member is down,
// only the ranges whose replicas are up count.
func repairedSince(s *meta.State, up availability, v *schema.Table) int64 {
	ranges := []token.Range{token.Whole()}
	if len(up.down) > 0 {
		ranges = up.ranges[s.Placement(v.Keyspace)]
	}
	if len(ranges) == 0 {
		return 0
	}
	since := int64(meta.Never)
	for _, r := range ranges {
		since = min(since, s.RepairedSince(v.ID, r), s.RepairedSince(v.View.Base, r))
	}
	return since
}

// availability has the ranges whose replicas are all up, for the placements of views. It is empty if no member is
// down.
type availability struct {
	down   map[helenus.HostID]bool
	ranges map[*ring.Placement][]token.Range // normalized, which joins neighbours
}

// next returns the availability in s. It reuses the ranges of a, because finding them takes a scan of the whole ring.
func (a availability) next(s *meta.State, members meta.Liveness) availability {
	next := availability{down: map[helenus.HostID]bool{}, ranges: map[*ring.Placement][]token.Range{}}
	for _, n := range s.Nodes {
		if !members.Alive(n.HostID) {
			next.down[n.HostID] = true
		}
	}
	if len(next.down) == 0 || s.Schema == nil {
		return next
	}
	isReusable := maps.Equal(a.down, next.down)
	for _, ks := range s.Schema.Sorted() {
		for _, t := range ks.Tables {
			if t.View == nil {
				continue
			}
			p := s.Placement(ks.Name)
			if ranges, known := a.ranges[p]; known && isReusable {
				next.ranges[p] = ranges
			} else if _, known := next.ranges[p]; !known {
				next.ranges[p] = rangesWithout(p, next.down)
			}
		}
	}
	return next
}

// rangesWithout returns the ranges of a placement that have none of some nodes as a replica.
func rangesWithout(p *ring.Placement, nodes map[helenus.HostID]bool) []token.Range {
	var out []token.Range
	for _, r := range p.Ranges() {
		if !slices.ContainsFunc(r.Replicas, func(n *ring.Node) bool { return nodes[n.HostID] }) {
			out = append(out, r.Range)
		}
	}
	return token.Normalize(out)
}

// verifyAsJob verifies and fixes a view as a local job, and waits for the job. lost is the view's UnverifiedLoss.
func (b *Builder) verifyAsJob(ctx context.Context, v *schema.Table, lost meta.Epoch) {
	j, err := b.opts.Jobs.Start(report.VerifyViewJob, v.QualifiedName(),
		func(ctx context.Context, p *job.Progress) error {
			p.Begin(0, "rows")
			return job.Tables{Metadata: b.opts.Metadata}.One(ctx, v.ID, func() (err error) {
				var summary string
				if lost == 0 {
					summary, err = b.verifyIfSmall(ctx, v, p.Add)
				} else {
					summary, err = b.verifyAfterLoss(ctx, v, lost, p.Add)
				}
				if errors.Is(err, errNewLoss) {
					summary, err = report.NotVerified+"a replica was lost: the next repair starts it again", nil
				}
				p.SetSummary(summary)
				return err
			})
		})
	if err != nil {
		b.opts.Log.Warn("cannot start verification of materialized view after repair", "view", v.QualifiedName(),
			"error", err)
		return
	}
	b.opts.Jobs.Wait(ctx, j.ID)
}

// verifyIfSmall is Verify for the routine case, in which a large table or a lack of replicas is no failure.
func (b *Builder) verifyIfSmall(ctx context.Context, v *schema.Table, progress func(int64)) (summary string, _ error) {
	limited := Builder{opts: b.opts, scanBytesMax: watchedBytesMax, isAutomatic: true}
	summary, err := limited.Verify(ctx, v, true, progress)
	if errors.Is(err, errLarge) {
		return fmt.Sprintf("%sthe base table is larger than %d MiB: use ctl verifyview", report.NotVerified,
			watchedBytesMax>>20), nil
	}
	if failure, ok := errors.AsType[*helenus.Error](err); ok && failure.Code == helenus.CodeUnavailable {
		return report.NotVerified + "a quorum of some range is down: start or replace those nodes", nil
	}
	return summary, err
}

// verifyAfterLoss verifies and fixes a view of any size. The view stays due until all its rows have been compared.
func (b *Builder) verifyAfterLoss(
	ctx context.Context, v *schema.Table, lost meta.Epoch, progress func(int64),
) (summary string, _ error) {
	b.opts.Log.Info("comparing a materialized view with its table after the loss of a replica",
		"view", v.QualifiedName())
	patient := &Builder{opts: b.opts, retriesMax: lossRetriesMax, isAutomatic: true}
	x := verification{Builder: patient, view: v, fix: true}
	if err := x.run(ctx, progress); err != nil {
		return "", err
	}

	err := x.retry(ctx, func() error {
		_, err := b.opts.Metadata.Commit(ctx, meta.ViewVerified{View: v.ID, Lost: lost})
		return err
	})
	if err != nil {
		return "", err
	}
	return x.verdict()
}
