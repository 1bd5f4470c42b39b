package schedule

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"helenus/agent/repair/plan"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/metrics"
	"helenus/internal/token"
)

// Handlers returns the operations on the schedule, and the two that the leader calls on other nodes.
func (s *Scheduler) Handlers() operation.Handlers {
	return operation.Handlers{
		operation.RepairStatus.By(s.status), operation.RepairProve.By(s.prove), operation.RepairSchedule.By(s.settings),
		operation.RepairOrder.By(s.order),
		operation.RepairRanges.By(s.coordinate), operation.RepairReadiness.By(s.readiness),
	}
}

// wanted validates the names in a request, and returns a filter for the tables that it selects.
func wanted(v *version, r report.TablesRequest) (func(*schema.Table) bool, error) {
	if r.Keyspace == "" {
		return func(*schema.Table) bool { return true }, nil
	}
	ks := v.state.Schema.Keyspaces[r.Keyspace]
	if ks == nil {
		return nil, report.Errorf(report.NotFound, "unknown keyspace %s", r.Keyspace)
	}
	for _, name := range r.Tables {
		if ks.Tables[name] == nil {
			return nil, report.Errorf(report.NotFound, "unknown table %s.%s", r.Keyspace, name)
		}
	}
	return func(t *schema.Table) bool {
		return t.Keyspace == r.Keyspace && (len(r.Tables) == 0 || slices.Contains(r.Tables, t.Name))
	}, nil
}

// observed returns the cluster as this node reports it. The leader does not plan with it, because it has a majority
// whatever gossip says.
func (s *Scheduler) observed(v *version) *plan.Cluster {
	c := s.cluster(v, s.opts.Now())
	if v.state.Founded() && !v.state.HasLiveMajority(s.opts.Members.Alive) {
		c.PauseReason = "repairs wait for a majority of the metadata voters, except for ctl repair -local"
	}
	return c
}

// status returns the running repairs and the age of each table's last repair.
func (s *Scheduler) status(ctx context.Context, r report.TablesRequest) (report.RepairStatus, error) {
	v := s.version()
	in, err := wanted(v, r)
	if err != nil {
		return report.RepairStatus{}, err
	}

	c := s.observed(v)
	reviews := c.Review()
	out := report.RepairStatus{
		Summary: summary(v, c, reviews),
		Waits:   c.WhyPaused(),
		Running: []report.RepairSession{},
		Tables:  []report.RepairTable{},
	}

	if running, err := operation.ListRepairs.Ask(ctx, s.opts.Node, report.RepairQuery{}); err == nil {
		out.Running = running.Sessions
		s.progress(ctx, out.Running)
	}

	for i, t := range v.tables {
		if in(t) && reviews[i].Pieces > 0 {
			out.Tables = append(out.Tables, tableOf(t, c, i, &reviews[i]))
		}
	}
	slices.SortStableFunc(out.Tables, func(a, b report.RepairTable) int { return a.Deadline.Compare(*b.Deadline) })

	for _, t := range v.off {
		if in(t) {
			out.Tables = append(out.Tables,
				report.RepairTable{
					Keyspace: t.Keyspace,
					Table:    t.Name,
					Waits:    "disabled by a rule: see ctl repair schedule",
				})
		}
	}
	return out, nil
}

func tableOf(t *schema.Table, c *plan.Cluster, i int, r *plan.Review) report.RepairTable {
	deadline := c.Deadline(r.Next).UTC()
	out := report.RepairTable{
		Keyspace:        t.Keyspace,
		Table:           t.Name,
		IntervalSeconds: int64(c.Tables[i].Interval / time.Second),
		Ranges:          r.Pieces,
		Never:           r.Never,
		Late:            r.Late,
		Deadline:        &deadline,
		Waits:           c.WhyWaiting(r.Next),
	}
	if !r.Since.IsZero() && r.Never == 0 {
		since := r.Since.UTC()
		out.Since = &since
	}
	return out
}

// summary describes the repair state of the cluster in one line. It names the most overdue table, if any.
func summary(v *version, c *plan.Cluster, reviews []plan.Review) string {
	worst := -1
	late := 0
	never := 0
	repaired := time.Time{}
	for i := range reviews {
		r := &reviews[i]
		never += r.Never
		if !r.Since.IsZero() && (repaired.IsZero() || r.Since.Before(repaired)) {
			repaired = r.Since
		}
		if r.Late == 0 {
			continue
		}
		late++
		if worst < 0 || c.Deadline(r.Next).Before(c.Deadline(reviews[worst].Next)) {
			worst = i
		}
	}

	text := ""
	switch {
	case worst >= 0:
		r := &reviews[worst]
		age := "not repaired yet"
		if !r.Next.RepairedAt.IsZero() {
			age = "not repaired for " + span(c.Now.Sub(r.Next.RepairedAt))
		}
		text = fmt.Sprintf("%s of %s %s", count(r.Late, "range"), v.tables[worst].QualifiedName(), age)
		if why := c.WhyWaiting(r.Next); why != "" {
			text += ": " + why
		}
		if late > 1 {
			text += fmt.Sprintf(" (and %s)", count(late-1, "other table"))
		}
	case repaired.IsZero() && never == 0:
		return "" // nothing has two replicas
	case repaired.IsZero() && len(v.state.Repairs) > 0:
		// A repair is recorded some time after ctl repair has returned; see "Finish" in agent/repair/doc.go.
		text = "the first repair is running, or is about to be recorded"
	case repaired.IsZero():
		text = "none has run yet; repairs start automatically"
	default:
		text = "all ranges repaired within " + span(c.Now.Sub(repaired))
		if never > 0 {
			text = count(never, "range") + " not repaired yet; all others within " + span(c.Now.Sub(repaired))
		}
	}

	if c.PauseReason != "" {
		text += "; " + c.PauseReason
	}
	return text
}

func count(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

// span formats a duration in days, hours or minutes, rounded up.
func span(d time.Duration) string {
	switch {
	case d > 48*time.Hour:
		return count(int(math.Ceil(d.Hours()/24)), "day")
	case d > 2*time.Hour:
		return count(int(math.Ceil(d.Hours())), "hour")
	}
	return count(max(1, int(math.Ceil(d.Minutes()))), "minute")
}

// Line returns the summary for ctl status, or "" if there is nothing to repair.
func (s *Scheduler) Line() string {
	v := s.version()
	c := s.observed(v)
	return summary(v, c, c.Review())
}

// prove lists each range with the time of its last successful repair.
func (s *Scheduler) prove(_ context.Context, r report.RepairQuery) (report.RepairProofs, error) {
	v := s.version()
	out := report.RepairProofs{Ranges: []report.RepairProof{}}
	in, err := wanted(v, report.TablesRequest{Keyspace: r.Keyspace, Tables: r.Tables})
	if err != nil {
		return out, err
	}
	within, err := token.ParseRange(v.state.Partitioner, r.StartToken, r.EndToken)
	if err != nil {
		return out, report.Errorf(report.Invalid, "%v", err)
	}

	var pieces []plan.Piece
	for i, t := range v.tables {
		if !in(t) {
			continue
		}
		for p := range v.base.Pieces(i) {
			if within.Intersects(p.Range) {
				pieces = append(pieces, p)
			}
		}
	}
	// The tables in v are sorted by keyspace and name, so sorting by table index gives the same order.
	slices.SortFunc(pieces, func(a, b plan.Piece) int {
		return cmp.Or(a.Table-b.Table, a.Range.Left.Compare(b.Range.Left))
	})

	names := map[*plan.Set][]string{}
	for _, p := range pieces {
		t := v.tables[p.Table]
		if names[p.Replicas] == nil {
			for _, h := range p.Replicas.Hosts {
				names[p.Replicas] = append(names[p.Replicas], v.state.Node(h).Broadcast.Addr().String())
			}
			slices.Sort(names[p.Replicas])
		}

		one := report.RepairProof{
			Keyspace: t.Keyspace,
			Table:    t.Name,
			Start:    v.state.Partitioner.Format(p.Range.Left),
			End:      v.state.Partitioner.Format(p.Range.Right),
			Replicas: names[p.Replicas],
		}
		if !p.RepairedAt.IsZero() {
			since := p.RepairedAt.UTC()
			one.Since = &since
		}
		out.Ranges = append(out.Ranges, one)
	}
	return out, nil
}

// Metrics returns the repair deadlines by table. They derive from the metadata, so all nodes report the same values.
func (s *Scheduler) Metrics() []metrics.Metric {
	of := func(name, help string, unit metrics.Unit, number func(*plan.Cluster, *plan.Review) float64) metrics.Metric {
		return metrics.Metric{
			Name:   name,
			Help:   help,
			Unit:   unit,
			Kind:   metrics.GaugeKind,
			Labels: []string{"keyspace", "table"},
			Read: func(emit func(metrics.Value)) {
				v := s.version()
				c := s.cluster(v, s.opts.Now())
				for i, r := range c.Review() {
					if r.Pieces > 0 {
						emit(metrics.Value{
							Labels: []string{v.tables[i].Keyspace, v.tables[i].Name},
							Number: number(c, &r),
						})
					}
				}
			},
		}
	}

	return []metrics.Metric{
		of("repair_time_left", "Time until the earliest repair deadline of a table; negative if overdue. Alert "+
			"below one day.", metrics.Nanoseconds,
			func(c *plan.Cluster, r *plan.Review) float64 { return float64(c.Deadline(r.Next).Sub(c.Now)) }),
		of("repair_late_ranges", "Ranges of a table whose repair is overdue.", metrics.None,
			func(_ *plan.Cluster, r *plan.Review) float64 { return float64(r.Late) }),
	}
}
