package views

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"helenus"
	"helenus/agent/job"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
)

// Handlers returns the operations on materialized views.
func (b *Builder) Handlers() operation.Handlers {
	return operation.Handlers{
		job.HandleResumable(b.opts.Jobs, operation.VerifyView, b.verify),
		operation.ViewBuildStatus.By(b.status),
	}
}

func (b *Builder) find(keyspace, name string) (*schema.Table, error) {
	v := b.opts.Metadata.State().Schema.Find(keyspace, name)
	if v == nil || v.View == nil {
		return nil, report.Errorf(report.NotFound, "unknown materialized view %s.%s", keyspace, name)
	}
	return v, nil
}

// status reports, for each member, whether it has finished building a view.
func (b *Builder) status(_ context.Context, r report.ViewRequest) (report.ViewBuild, error) {
	v, err := b.find(r.Keyspace, r.View)
	if err != nil {
		return report.ViewBuild{}, err
	}
	out, s := report.ViewBuild{Built: true}, b.opts.Metadata.State()
	for _, n := range s.Nodes {
		built := !s.Builds(v.ID, n.HostID)
		out.Built = out.Built && built
		out.Nodes = append(out.Nodes, report.ViewBuildNode{Address: n.Broadcast.Addr(), Built: built})
	}
	return out, nil
}

func (b *Builder) verify(ctx context.Context, r report.VerifyViewRequest, p *job.Progress) error {
	v, err := b.find(r.Keyspace, r.View)
	if err != nil {
		return err
	}
	p.Begin(0, "rows")
	return job.Tables{Metadata: b.opts.Metadata}.One(ctx, v.ID, func() error {
		summary, err := b.Verify(ctx, v, r.Fix, p.Add)
		p.SetSummary(summary)
		return err
	})
}

// groups is the number of buckets into which rows are hashed by key. To bound memory, the first scan of a verification
// keeps only one sum of row hashes per bucket. A second scan looks up the rows of the buckets whose sums differ.
const groups = 1 << 18

// verification is one comparison of a view with its base table.
type verification struct {
	*Builder
	view *schema.Table
	fix  bool

	unread    []suspect // have not been looked up yet
	differing []suspect // have differed in one lookup

	rows   int // that the view should have
	fixed  int
	wrong  int      // rows that still differ
	tokens []string // of the first of their partitions in the table
}

// Verify compares a view with its base table at QUORUM. If fix is set, it confirms the differences at ALL and fixes
// them. It calls progress with the number of rows read, and returns a Conflict error if differences remain.
func (b *Builder) Verify(
	ctx context.Context, v *schema.Table, fix bool, progress func(int64),
) (summary string, err error) {
	x := verification{Builder: b, view: v, fix: fix}
	if err := x.run(ctx, progress); err != nil {
		return "", err
	}
	return x.verdict()
}

// run compares all rows. Rows that differ are no error.
func (x *verification) run(ctx context.Context, progress func(int64)) error {
	sums, err := x.sumGroups(ctx, progress)
	if err != nil || !slices.ContainsFunc(sums, func(sum uint64) bool { return sum != 0 }) {
		return err
	}

	suspectRows := func(isExpected bool) func(*viewRow) error {
		return func(r *viewRow) error {
			progress(1)
			if sums[r.group()] == 0 {
				return nil
			}
			return x.add(ctx, newSuspect(r, isExpected))
		}
	}
	if err := x.expectedRows(ctx, helenus.Quorum, x.view, nil, suspectRows(true)); err != nil {
		return err
	}
	if err := x.actualRows(ctx, helenus.Quorum, x.view, nil, suspectRows(false)); err != nil {
		return err
	}

	if err := x.sift(ctx); err != nil {
		return err
	}
	return x.settle(ctx)
}

// sumGroups adds the hash of each expected row to the sum of its group, and subtracts the hash of each actual row. A
// group that matches therefore sums to zero.
func (x *verification) sumGroups(ctx context.Context, progress func(int64)) ([]uint64, error) {
	sums := make([]uint64, groups)
	err := x.expectedRows(ctx, helenus.Quorum, x.view, nil, func(r *viewRow) error {
		sums[r.group()] += r.hash()
		x.rows++
		progress(1)
		return nil
	})
	if err != nil {
		return nil, err
	}

	return sums, x.actualRows(ctx, helenus.Quorum, x.view, nil, func(r *viewRow) error {
		sums[r.group()] -= r.hash()
		progress(1)
		return nil
	})
}

// verdict returns the summary of a verification that has compared all rows, or a Conflict error if some still differ.
func (x *verification) verdict() (summary string, err error) {
	tokens := strings.Join(x.tokens, ", ")
	if len(x.tokens) == tokensMax {
		tokens += ", and perhaps more"
	}

	switch {
	case x.wrong > 0 && x.fix:
		return "", report.Errorf(report.Conflict,
			"%d of %d rows still differ, because the view has newer timestamps than its base table: write them again "+
				"in the table, whose partitions with these tokens have them: %s",
			x.wrong, x.rows, tokens)
	case x.wrong > 0:
		return "", report.Errorf(report.Conflict,
			"%d of %d rows differ from the table: run it with --fix; their partitions in the table have these "+
				"tokens: %s",
			x.wrong, x.rows, tokens)
	case x.fixed > 0:
		return fmt.Sprintf("%d rows, %d fixed", x.rows, x.fixed), nil
	}
	return fmt.Sprintf("%d rows, consistent with the base table", x.rows), nil
}
