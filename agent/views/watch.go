package views

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"helenus"
	"helenus/agent/job"
	"helenus/internal/adminapi/operation"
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
)

var errLarge = errors.New("views: the table is too large")

// Verifier returns the cluster job that compares a view with its base table each time both have been fully repaired.
// It fixes the rows that differ. If it cannot, the view shows up as a failed local job on the leader.
func (b *Builder) Verifier() job.Controller {
	var watched map[schema.TableID]watch
	var due []*schema.Table
	var up availability
	return job.Controller{
		Kind: "view_verify",
		// Every node tracks repairs, so that a new leader knows which ones are new.
		OnNode: func(_ context.Context, s *meta.State) error {
			up = up.next(s, b.opts.Members)
			due, watched = repaired(s, up, watched, b.opts.Now().Unix())
			return nil
		},
		OnLeader: func(ctx context.Context, s *meta.State) error {
			for _, v := range due {
				b.verifyAsJob(ctx, v, s.UnverifiedLoss(v.ID))
			}
			return nil
		},
	}
}

// watch is what a node remembers of a view between verifications.
type watch struct {
	after int64      // Unix time; the view is due once repairedSince is later
	lost  meta.Epoch // the last result of meta.State.UnverifiedLoss
}

// repaired returns the views that are due for verification. The result next is the updated map of watched views, which
// the caller passes to the following call.
func repaired(
	s *meta.State, up availability, watched map[schema.TableID]watch, now int64,
) (due []*schema.Table, next map[schema.TableID]watch) {
	if s.Schema == nil || !s.Schema.HasViews() {
		return nil, nil
	}
	next = map[schema.TableID]watch{}
	for _, ks := range s.Schema.Sorted() {
		for _, v := range ks.Tables {
			if v.View == nil || slices.ContainsFunc(s.ViewBuilds,
				func(b meta.ViewBuild) bool { return b.View == v.ID }) {
				continue
			}

			since := repairedSince(s, up, v)
			w := watch{lost: s.UnverifiedLoss(v.ID)}
			switch last, known := watched[v.ID]; {
			case w.lost > last.lost:
				// Only repairs from after the loss count; see repairedSince.
				w.after = max(now, since)
			case !known:
				// This is the first time that this process sees the view. Only record the time, so that a restart does
				// not trigger a verification.
				w.after = since
			case since > last.after:
				w.after = max(now, since)
				due = append(due, v)
			default:
				// The recorded time may come from a clock that was ahead. Do not let it delay the next verification.
				w.after = min(last.after, now)
			}
			next[v.ID] = w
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

	// A hint may still bring a write of a lost replica to the table, and the view would hide that write for good if a
	// fix had removed its row before. The released times do not pass such a hint.
	released := s.ReleasedTimes(v.View.Base)
	hasLoss := s.UnverifiedLoss(v.ID) != 0

	since := int64(meta.Never)
	for _, r := range ranges {
		since = min(since, s.RepairedSince(v.ID, r), s.RepairedSince(v.View.Base, r))
		if hasLoss {
			since = min(since, released.Least(r))
		}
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
	j, err := b.opts.Jobs.Start(operation.VerifyView.Spec.Name, v.QualifiedName(),
		func(ctx context.Context, p *job.Progress) error {
			p.Begin(0, "rows")
			return job.Tables{Metadata: b.opts.Metadata}.One(ctx, v.ID, func() (err error) {
				var summary string
				if lost == 0 {
					summary, err = b.verifyIfSmall(ctx, v, p.Add)
				} else {
					summary, err = b.verifyAfterLoss(ctx, v, lost, p.Add)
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
	limited := Builder{opts: b.opts, scanBytesMax: watchedBytesMax}
	summary, err := limited.Verify(ctx, v, true, progress)
	if errors.Is(err, errLarge) {
		return fmt.Sprintf("not verified, because the base table is larger than %d MiB: use ctl verifyview",
			watchedBytesMax>>20), nil
	}
	if failure, ok := errors.AsType[*helenus.Error](err); ok && failure.Code == helenus.CodeUnavailable {
		return "not verified, because a quorum of some range is down: start or replace those nodes", nil
	}
	return summary, err
}

// verifyAfterLoss verifies and fixes a view of any size. The view stays due until all its rows have been compared.
func (b *Builder) verifyAfterLoss(
	ctx context.Context, v *schema.Table, lost meta.Epoch, progress func(int64),
) (summary string, _ error) {
	x := verification{Builder: &Builder{opts: b.opts, retriesMax: lossRetriesMax}, view: v, fix: true}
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
