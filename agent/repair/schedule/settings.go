package schedule

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"helenus/agent/job"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/window"
)

// Kind is the kind of the metadata job that holds the schedule. The job does not exist until an operator changes the
// defaults.
const Kind = "repair"

// intervalLeast is the shortest interval that an operator may set.
const intervalLeast = time.Minute

// record holds the schedule as the request of a cluster job. It needs no cursor: the metadata has the running repairs
// and the time of each range's last repair.
type record = job.Record[report.RepairSchedule, struct{}]

func read(s *meta.State) (report.RepairSchedule, error) {
	r, _, err := record{Kind: Kind}.Load(s)
	if err != nil {
		return report.RepairSchedule{}, fmt.Errorf(
			"%w; run ctl repair resume to reset the schedule to its defaults, then set it again", err)
	}
	return r, nil
}

// intervalOf returns the longest allowed time between repairs of a table, or 0 if automatic repair is off for it. A
// table's rule takes precedence over its keyspace's.
func intervalOf(r *report.RepairSchedule, t *schema.Table) time.Duration {
	for _, name := range []string{t.Keyspace + "." + t.Name, t.Keyspace} {
		i := slices.IndexFunc(r.Rules, func(r report.RepairRule) bool { return r.Name == name })
		switch {
		case i < 0:
			continue
		case r.Rules[i].Off:
			return 0
		case r.Rules[i].IntervalSeconds > 0:
			return time.Duration(r.Rules[i].IntervalSeconds) * time.Second
		}
	}
	if r.IntervalSeconds > 0 {
		return time.Duration(r.IntervalSeconds) * time.Second
	}
	return report.DefaultRepairInterval(time.Duration(t.Options.GCGraceSeconds) * time.Second)
}

// settings returns the current schedule.
func (s *Scheduler) settings(context.Context, report.Empty) (report.RepairSchedule, error) {
	return read(s.opts.Metadata.State())
}

// order applies an operator's change to the schedule, and returns the new schedule. If the stored schedule cannot be
// decoded, the change is applied to the default schedule instead. This is the only way to replace an undecodable
// schedule, which stops automatic repair.
func (s *Scheduler) order(
	ctx context.Context, change report.RepairScheduleChange,
) (out report.RepairSchedule, err error) {
	err = record{Kind: Kind, Metadata: s.opts.Metadata, Overwrite: true}.Update(ctx,
		func(r *report.RepairSchedule, _ *struct{}) error {
			err := apply(s.opts.Metadata.State(), r, change)
			out = *r
			return err
		})
	return out, report.AsConflict(err)
}

// apply validates change and applies it to r.
func apply(state *meta.State, r *report.RepairSchedule, change report.RepairScheduleChange) error {
	if change.Paused != nil {
		r.Paused = *change.Paused
	}
	if change.IntervalSeconds != nil {
		r.IntervalSeconds = *change.IntervalSeconds
	}

	if change.Intensity != nil {
		r.Intensity = *change.Intensity
	}
	if r.Intensity < 0 || r.Intensity > 1 {
		return report.Errorf(report.Invalid,
			"intensity must be a fraction of time between 0 and 1, such as 0.25; 0 selects the default (%v)",
			intensityDefault)
	}

	if change.Blackouts != nil {
		r.Blackouts = *change.Blackouts
	}
	for _, text := range r.Blackouts {
		if _, err := window.Parse(text); err != nil {
			return report.Errorf(report.Invalid, "%v", err)
		}
	}

	for _, rule := range change.Rules {
		r.Rules = slices.DeleteFunc(r.Rules, func(have report.RepairRule) bool { return have.Name == rule.Name })
		if rule == (report.RepairRule{Name: rule.Name}) {
			continue
		}
		if !exists(state, rule.Name) {
			return report.Errorf(report.NotFound, "unknown keyspace or table %s: use the form shop or shop.orders",
				rule.Name)
		}
		r.Rules = append(r.Rules, rule)
	}
	slices.SortFunc(r.Rules, func(a, b report.RepairRule) int { return strings.Compare(a.Name, b.Name) })

	for _, seconds := range append(intervals(r.Rules), r.IntervalSeconds) {
		if seconds != 0 && seconds < int64(intervalLeast/time.Second) {
			return report.Errorf(report.Invalid,
				"the interval must be at least a minute, such as 7d or 12h; 0 selects the default")
		}
	}
	return nil
}

func intervals(rules []report.RepairRule) (out []int64) {
	for _, r := range rules {
		out = append(out, r.IntervalSeconds)
	}
	return out
}

func exists(state *meta.State, name string) bool {
	keyspace, table, isTable := strings.Cut(name, ".")
	ks := state.Schema.Keyspaces[keyspace]
	return ks != nil && (!isTable || ks.Tables[table] != nil)
}
