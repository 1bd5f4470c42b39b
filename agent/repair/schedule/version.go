package schedule

import (
	"bytes"
	"slices"
	"strconv"
	"time"

	"helenus"
	"helenus/agent/repair/plan"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
	"helenus/internal/window"
)

// version is the part of the planner's input that derives from one State. It is immutable; Scheduler.cluster adds the
// rest.
type version struct {
	state    *meta.State
	schedule report.RepairSchedule
	tables   []*schema.Table // parallel to base.Tables
	off      []*schema.Table // tables with automatic repair disabled
	base     plan.Cluster    // without Now, Nodes and Busy
	rings    map[*ring.Placement]*plan.Ring
	// undated has the tables whose creation time is unknown, with the time at which this process first saw each.
	undated   map[schema.TableID]time.Time
	decodeErr error // set if the schedule cannot be decoded
}

// version returns the version of the latest State, building it if necessary.
func (s *Scheduler) version() *version {
	now := s.opts.Metadata.State()
	v := s.latest.Load()
	if v == nil || v.state != now {
		v = newVersion(now, v, s.opts.Now())
		s.latest.Store(v)
	}
	return v
}

// newVersion returns the version of a State. It reuses the rings of the previous version, which may be nil, because
// they are large and rarely change.
func newVersion(s *meta.State, previous *version, now time.Time) *version {
	v := &version{state: s, rings: map[*ring.Placement]*plan.Ring{}, undated: map[schema.TableID]time.Time{}}
	v.schedule, v.decodeErr = read(s)
	v.base = plan.Cluster{Intensity: v.schedule.Intensity, Partitioner: s.Partitioner}
	if v.base.Intensity == 0 {
		v.base.Intensity = intensityDefault
	}
	for _, text := range v.schedule.Blackouts {
		if w, err := window.Parse(text); err == nil {
			v.base.Blackouts = append(v.base.Blackouts, w)
		}
	}

	for _, ks := range s.Schema.Sorted() {
		p := s.Placement(ks.Name)
		if meta.IsSystemKeyspace(ks.Name) || p == nil {
			continue // system keyspaces have no replicated rows on disk
		}

		// Keyspaces with the same replication share a placement, and therefore share repairs.
		if previous != nil && previous.rings[p] != nil {
			v.rings[p] = previous.rings[p]
		} else if v.rings[p] == nil {
			v.rings[p] = ringOf(p, s.NeedsRepair(ks.Name))
		}

		for _, t := range ks.SortedTables() {
			interval := intervalOf(&v.schedule, t)
			if t.Rendered || interval == 0 {
				if !t.Rendered {
					v.off = append(v.off, t)
				}
				continue
			}

			v.tables = append(v.tables, t)
			table := plan.Table{ID: t.ID, Ring: v.rings[p], RepairedAt: s.RepairedTimes(t.ID), Interval: interval,
				Created: createdAt(s, t), IsAwaited: s.AwaitsRepairAfterLoss(t)}
			table.ReleasedAt = table.RepairedAt
			if s.PurgePolicy(t).WaitsForRepair() {
				table.ReleasedAt = s.ReleasedTimes(t.ID)
			}
			if table.Created.IsZero() {
				table.FirstSeen = now
				if previous != nil && !previous.undated[t.ID].IsZero() {
					table.FirstSeen = previous.undated[t.ID]
				}
				v.undated[t.ID] = table.FirstSeen
			}
			v.base.Tables = append(v.base.Tables, table)
		}
	}
	return v
}

// createdAt returns a table's creation time from its ID, or zero if the ID has none. A restore gives its tables and
// views random IDs that only look like time-based UUIDs.
func createdAt(s *meta.State, t *schema.Table) time.Time {
	restored := t.Published || (t.View != nil && s.WasPublished(t.View.Base))
	if restored || t.ID[6]>>4 != 1 { // the version of the UUID
		return time.Time{}
	}
	return time.UnixMicro(types.TimeUUIDMicros(t.ID))
}

// ringOf groups the ranges of a placement by their replicas.
func ringOf(p *ring.Placement, awaitsRepair bool) *plan.Ring {
	moving := movingRanges(p)
	arcs := p.Ranges()
	out := &plan.Ring{Sets: make([]*plan.Set, 0, len(arcs))}
	sets := make(map[string]*plan.Set, len(arcs))
	var key []byte
	for _, arc := range arcs {
		replicas := hosts(arc.Replicas)
		isMoving := moving(arc)
		key = strconv.AppendBool(key[:0], isMoving)
		for _, h := range replicas {
			key = append(key, h[:]...)
		}
		set := sets[string(key)]
		if set == nil {
			set = &plan.Set{Hosts: replicas, Moving: isMoving, AwaitsRepair: awaitsRepair}
			sets[string(key)], out.Sets = set, append(out.Sets, set)
		}
		set.Ranges = append(set.Ranges, arc.Range)
	}
	for _, set := range out.Sets {
		if len(set.Ranges) > 1 || set.Ranges[0].TrulyWraps() {
			set.Ranges = token.Normalize(set.Ranges)
		}
	}
	return out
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
