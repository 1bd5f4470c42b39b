package schedule

import (
	"bytes"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/agent/repair/plan"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/report"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/internal/window"
)

// view is the part of the planner's input that derives from one State. It is immutable; Scheduler.cluster adds the
// rest.
type view struct {
	state    *meta.State
	schedule report.RepairSchedule
	tables   []*schema.Table // parallel to base.Tables
	off      []*schema.Table // tables with automatic repair disabled
	base     plan.Cluster    // without Now, Nodes and Busy
	problem  error           // set if the schedule cannot be decoded
}

// view returns the view of the latest State, building it if necessary.
func (s *Scheduler) view() *view {
	now := s.opts.States.State()
	v := s.latest.Load()
	if v == nil || v.state != now {
		v = newView(now)
		s.latest.Store(v)
	}
	return v
}

func newView(s *meta.State) *view {
	v := &view{state: s}
	v.schedule, v.problem = read(s)
	v.base = plan.Cluster{Partitioner: s.Partitioner, Intensity: v.schedule.Intensity}
	if v.base.Intensity == 0 {
		v.base.Intensity = intensityDefault
	}
	for _, text := range v.schedule.Blackouts {
		if w, err := window.Parse(text); err == nil {
			v.base.Blackouts = append(v.base.Blackouts, w)
		}
	}
	sets, arcs, groups := map[string]*plan.Set{}, map[*ring.Placement][]plan.Arc{}, map[*ring.Placement]string{}
	for _, ks := range s.Schema.Sorted() {
		p := s.Placement(ks.Name)
		if meta.IsSystemKeyspace(ks.Name) || p == nil {
			continue // system keyspaces have no replicated rows on disk
		}
		if arcs[p] == nil {
			arcs[p], groups[p] = arcsOf(p, sets), ks.Name
		}
		group := groups[p] // keyspaces with the same replicas share repairs
		for _, t := range sorted(ks.Tables) {
			interval := intervalOf(&v.schedule, t)
			if t.Rendered || interval == 0 {
				if !t.Rendered {
					v.off = append(v.off, t)
				}
				continue
			}
			v.base.Pieces = append(v.base.Pieces, plan.Pieces(len(v.tables), arcs[p], s.RepairedTimes(t.ID))...)
			v.tables = append(v.tables, t)
			v.base.Tables = append(v.base.Tables,
				plan.Table{ID: t.ID, Group: group, Interval: interval, Created: createdAt(t.ID)})
		}
	}
	return v
}

func sorted(tables map[string]*schema.Table) []*schema.Table {
	out := make([]*schema.Table, 0, len(tables))
	for _, t := range tables {
		out = append(out, t)
	}
	slices.SortFunc(out, func(a, b *schema.Table) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// createdAt returns a table's creation time from its ID, or zero if the ID is not a time-based UUID.
func createdAt(id schema.TableID) time.Time {
	if id[6]>>4 != 1 { // the version of the UUID
		return time.Time{}
	}
	return time.UnixMicro(types.TimeUUIDMicros(id))
}

// arcsOf returns the ranges of a placement with their replicas. sets interns equal replica sets, across placements too.
func arcsOf(p *ring.Placement, sets map[string]*plan.Set) []plan.Arc {
	moving := movingRanges(p)
	out := make([]plan.Arc, 0, len(p.Topology.Tokens()))
	for _, r := range p.Ranges() {
		set := plan.Set{Hosts: hosts(r.Replicas)}
		if moving(r) {
			set.Held = "its data is moving to other nodes"
		}
		var key strings.Builder
		key.WriteString(set.Held)
		for _, h := range set.Hosts {
			key.Write(h[:])
		}
		if sets[key.String()] == nil {
			sets[key.String()] = &set
		}
		out = append(out, plan.Arc{Range: r.Range, Replicas: sets[key.String()]})
	}
	return plan.Unwrapped(out)
}

func hosts(nodes []*ring.Node) []helenus.HostID {
	out := make([]helenus.HostID, len(nodes))
	for i, n := range nodes {
		out[i] = n.HostID
	}
	slices.SortFunc(out, func(a, b helenus.HostID) int { return bytes.Compare(a[:], b[:]) })
	return out
}

// movingRanges returns a predicate for the ranges whose replicas change in the current movement. They cannot be
// repaired.
func movingRanges(p *ring.Placement) func(ring.RangeReplicas) bool {
	other := p.OtherRing()
	if other == nil || !p.DataMoves() {
		return func(ring.RangeReplicas) bool { return false }
	}
	if !ring.SameReplicasIn(p, other, nil) {
		return func(ring.RangeReplicas) bool { return true }
	}
	changed := map[token.Token]bool{} // keyed by the range's end token
	tokens := p.Topology.Tokens()
	for _, t := range slices.Concat(tokens, other.Topology.Tokens()) {
		if !slices.Equal(hosts(p.Replicas(t)), hosts(other.Replicas(t))) {
			at, _ := slices.BinarySearchFunc(tokens, t, token.Token.Compare)
			changed[tokens[at%len(tokens)]] = true
		}
	}
	return func(r ring.RangeReplicas) bool { return changed[r.Range.Right] }
}
