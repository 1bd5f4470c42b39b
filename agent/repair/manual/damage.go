package manual

import (
	"context"
	"fmt"
	"slices"

	"helenus/agent/network/wire"
	"helenus/agent/repair"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
)

// runAroundDamage runs a session. If that fails because a replica has lost data, or has begun to refetch it,
// runAroundDamage repairs the other tables and ranges of the session, and damage reports what was left out.
func (a *Admin) runAroundDamage(
	ctx context.Context, r report.RepairRequest, whole repair.Session,
) (sum repair.Result, damage, err error) {
	sum.Complete = true
	left := []repair.Session{whole}
	for tries := 0; len(left) > 0; {
		s, began := left[0], a.opts.Metadata.State().Epoch
		left = left[1:]
		result, err := a.runSession(ctx, r, s)
		if err == nil {
			sum.Add(result)
			continue
		}

		tries++
		if tries < sessionTriesMax && ctx.Err() == nil {
			if intact, why := a.withoutDamage(ctx, s); why != nil {
				left = append(left, intact...)
				damage = why
				continue
			}
			if a.isRefetchedSince(s.Tables, began) { // it has healed already
				left = append(left, s)
				continue
			}
		}
		sum.Add(result)
		return sum, damage, err
	}

	sum.Complete = sum.Complete && damage == nil
	return sum, damage, nil
}

func (a *Admin) isRefetchedSince(tables []schema.TableID, e meta.Epoch) bool {
	s := a.opts.Metadata.State()
	return slices.ContainsFunc(tables, func(id schema.TableID) bool { return s.RefetchEpoch(id) > e })
}

// withoutDamage returns sessions for the parts of a session in which no replica is missing data. damage is nil if those
// parts make up the whole session. Both results are nil if a replica cannot be asked.
func (a *Admin) withoutDamage(ctx context.Context, s repair.Session) (intact []repair.Session, damage error) {
	state := a.opts.Metadata.State()
	damaged := map[schema.TableID][]token.Range{}
	for _, id := range s.Replicas {
		n := state.Node(id)
		if n == nil || !a.opts.Members.Alive(id) {
			return nil, nil
		}
		losses, err := a.opts.Streams.Losses(ctx, wire.Target{ID: id, Addr: n.Broadcast}, s.Tables...)
		if err != nil {
			return nil, nil //nolint:nilerr // the caller reports the session's error
		}
		for i, l := range losses {
			if t := state.Schema.Table(s.Tables[i]); t != nil && len(token.Intersection(l.Missing, s.Ranges)) > 0 {
				damaged[t.ID] = append(damaged[t.ID], ringRangesAround(state, t, l.Missing)...)
				damage = fmt.Errorf("replica %s has lost data of %s: repair again when ctl recover there reports none",
					state.NameOf(n.Broadcast), t.QualifiedName())
			}
		}
	}

	others := s
	others.Tables = nil
	for _, id := range s.Tables {
		if damaged[id] == nil {
			others.Tables = append(others.Tables, id)
			continue
		}
		alone := s
		alone.Tables = []schema.TableID{id}
		alone.Ranges = token.Subtract(s.Ranges, damaged[id])
		if len(alone.Ranges) > 0 {
			intact = append(intact, alone)
		}
	}

	if len(others.Tables) > 0 {
		intact = append(intact, others)
	}
	return intact, damage
}

// ringRangesAround returns the ranges of the ring that intersect some others. A refetch aborts the repairs of those,
// and the metadata could not hold a repair time for each gap between lost partitions.
func ringRangesAround(s *meta.State, t *schema.Table, ranges []token.Range) (around []token.Range) {
	for _, r := range s.Placement(t.Keyspace).Ranges() {
		if slices.ContainsFunc(ranges, r.Range.Intersects) {
			around = append(around, r.Range)
		}
	}
	return around
}
