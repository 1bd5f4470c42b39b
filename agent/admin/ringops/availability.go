package ringops

import (
	"context"
	"fmt"
	"slices"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// unavailableMax bounds the ranges in a response. Each keyspace contributes at most one.
const unavailableMax = 10

// availability finds ranges that would be unavailable at a consistency level if the given members were down, in
// addition to those that already are.
func (a *Admin) availability(_ context.Context, r report.AvailabilityRequest) (report.AvailabilityResponse, error) {
	level, err := helenus.ParseConsistency(r.Consistency)
	if err != nil {
		return report.AvailabilityResponse{}, report.Errorf(report.Invalid, "%v", err)
	}
	s := a.opts.Members.State()
	var without []helenus.HostID
	for _, name := range r.Members {
		n := meta.FindNode(s, name)
		if n == nil {
			return report.AvailabilityResponse{}, report.Errorf(report.NotFound, "unknown member %s", name)
		}
		without = append(without, n.HostID)
	}
	up := func(n *ring.Node) bool {
		return !slices.Contains(without, n.HostID) &&
			(n.HostID == a.opts.Members.Self() || a.opts.Members.Alive(n.HostID))
	}
	out := report.AvailabilityResponse{Unavailable: []report.UnavailableRange{}}
	for _, ks := range s.Schema.Sorted() {
		if meta.IsSystemKeyspace(ks.Name) || ks.Virtual || len(ks.Tables) == 0 {
			continue
		}
		if found := firstUnavailable(s, ks.Name, level, up); found != nil && len(out.Unavailable) < unavailableMax {
			out.Unavailable = append(out.Unavailable, *found)
		}
	}
	return out, nil
}

// firstUnavailable returns the first range of a keyspace that is unavailable at a level, or nil. During a movement a
// write must reach its level in both the old and the new ring.
func firstUnavailable(
	s *meta.State, keyspace string, level helenus.Consistency, up func(*ring.Node) bool,
) *report.UnavailableRange {
	for p := s.Placement(keyspace); p != nil; p = p.OtherRing() {
		for _, r := range p.Ranges() {
			if err := checkAvailable(p.Strategy, r.Replicas, level, up); err != nil {
				return &report.UnavailableRange{
					Keyspace: keyspace,
					Start:    s.Partitioner.Format(r.Range.Left),
					End:      s.Partitioner.Format(r.Range.Right),
					Why:      err.Error(),
				}
			}
		}
	}
	return nil
}

// checkAvailable explains why too few replicas are up for a level, or returns nil. Local levels must hold in every
// datacenter, since any of them may have clients.
func checkAvailable(s ring.Strategy, replicas []*ring.Node, level helenus.Consistency, up func(*ring.Node) bool) error {
	if level == helenus.Any {
		return nil // a hint is enough
	}
	each := level // the level required in each group of replicas
	if level == helenus.EachQuorum {
		each = helenus.LocalQuorum
	}
	groups := map[helenus.Datacenter][]*ring.Node{}
	for _, n := range replicas {
		dc := n.Datacenter
		if !level.IsLocal() && level != helenus.EachQuorum {
			dc = ""
		}
		groups[dc] = append(groups[dc], n)
	}
	for dc, nodes := range groups {
		alive := 0
		for _, n := range nodes {
			if up(n) {
				alive++
			}
		}
		if need := ring.BlockFor(each, s, dc); alive < need {
			where := ""
			if dc != "" {
				where = " in " + string(dc)
			}
			return fmt.Errorf("%d of %d replicas%s would be up, and %s needs %d", alive, len(nodes), where, level,
				need)
		}
	}
	return nil
}
