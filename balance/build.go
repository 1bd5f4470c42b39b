package balance

import (
	"slices"
)

// rangesTokensMax is the largest ring, in tokens, for which a plan lists each node's ranges.
const rangesTokensMax = 128

// BuildPlan turns actions into a Plan, with the streams, cleanups and disk usage of each step. It also returns the
// Verdict that Verify would give.
func BuildPlan(r *Ring, goal Goal, acts []Action, m *Model) (*Plan, *Verdict, error) {
	p := &Plan{Schema: PlanSchema, RingHash: r.Hash(), Goal: goal, Steps: []Step{}}
	for i, a := range acts {
		s := Step{N: i + 1, Op: a.Kind.String(), Node: m.Ring.Nodes[a.Node].ID, Cleanup: []string{}, DependsOn: []int{}}
		if len(a.From) == 1 {
			s.From = m.Ring.FormatToken(a.From[0])
		}
		if len(a.To) == 1 {
			s.To = m.Ring.FormatToken(a.To[0])
		}
		if len(a.To) > 1 {
			for _, c := range a.To {
				s.Tokens = append(s.Tokens, m.Ring.FormatToken(c))
			}
		}
		s.Command = command(a.Kind, &s)
		if i > 0 {
			s.DependsOn = []int{i} // steps run sequentially
		}
		p.Steps = append(p.Steps, s)
	}
	j, err := newVerifier(p, r)
	if err != nil {
		return nil, nil, err
	}
	j.building = true
	j.plan = p
	j.run(p)
	v := j.verdict
	p.Goal.Mode = v.Mode
	p.Ownership = v.Ownership
	p.Summary = Summary{
		Moves:     v.Moves,
		Bytes:     v.Bytes,
		Distance:  v.Distance,
		RackScore: v.RackScore,
		Cleanups:  v.Cleanups,
		PeakDisk:  v.PeakDisk,

		Rewritten:      v.Rewritten,
		DeviationBound: v.DeviationBound,
	}
	if t := goal.Throughput.Float(); t > 0 {
		p.Summary.ETA = v.Bytes.Float() / t
	}
	moves, score := v.Moves, v.RackScore
	p.Claims = &Claims{Moves: &moves, Bytes: v.Bytes, RackScore: &score}
	p.Warnings = append(p.Warnings, m.Ring.Notes...)
	p.Warnings = append(p.Warnings, v.Warnings...)
	return p, v, nil
}

func command(o ActionKind, s *Step) []string {
	c := []string{"nodetool", "-h", s.Node}
	switch o {
	case MoveNode:
		return append(c, "move", "--", s.To)
	case LeaveNode:
		return append(c, "decommission")
	}
	return nil // nodetool cannot start a node or move a single vnode
}

// recordCleanups fills in the bytes and the cleanups of step s, which has just been replayed. The goal's cleanup policy
// decides which nodes are listed. With deferred cleanup, the final step of the plan lists every node that still has
// data to clean up.
func (ve *verifier) recordCleanups(s *Step, out *StepVerdict) {
	s.Bytes, s.CleanupNeeded = out.Bytes, out.CleanupNeeded
	switch ve.goal.Cleanup {
	case CleanupEach:
		s.Cleanup = slices.Clone(out.Cleanup)
	case CleanupNeeded:
		s.Cleanup = slices.Clone(out.CleanupNeeded)
	case CleanupDeferred:
		for v, dirty := range ve.dirty {
			waits := s.N < len(ve.plan.Steps) && ve.leftovers.defers(ve.replay, int32(v))
			if dirty && ve.owning(v) && !waits {
				s.Cleanup = append(s.Cleanup, ve.model.Ring.Nodes[v].ID)
			}
		}
		slices.Sort(s.Cleanup)
	}
	if s.Cleanup == nil {
		s.Cleanup = []string{}
	}
	slices.SortFunc(s.Streams, func(a, b Stream) int {
		return slices.Compare([]string{a.Keyspace, a.To, a.Range[0]}, []string{b.Keyspace, b.To, b.Range[0]})
	})
}

// diskAfter records in step s how much each affected node has on disk once the step's cleanups have run. For a node
// that the step does not clean up, this includes ranges that the node no longer replicates.
func (ve *verifier) diskAfter(s *Step, out *StepVerdict) {
	s.DiskAfter = make(map[string]Amount, len(out.Disk))
	for id := range out.Disk {
		v := ve.model.ByID[id]
		s.DiskAfter[id] = ve.model.show(ve.replay.Stored[v].Add(ve.replay.Uncleaned[v]))
	}
}

// ranges returns the ranges that a node replicates in any keyspace, with adjacent ranges merged.
func (ve *verifier) ranges(node int32) [][2]string {
	m := ve.model
	out := [][2]string{}
	var ends []Position
	for _, p := range m.Places {
		if m.InDomain(int(node), p.Domain) {
			ends = append(ends, ve.replay.Layout(p.Domain).Tokens...)
		}
	}
	slices.SortFunc(ends, Position.Compare)
	ends = slices.Compact(ends)
	if len(ends) == 0 {
		return out
	}

	type arc struct{ left, right Position }
	var arcs []arc
	for i, right := range ends {
		if !ve.holds(node, right) {
			continue
		}
		left := ends[(i+len(ends)-1)%len(ends)]
		if n := len(arcs); n > 0 && arcs[n-1].right == left {
			arcs[n-1].right = right
			continue
		}
		arcs = append(arcs, arc{left, right})
	}

	// Merge the last arc with the first if they meet where the ring wraps around.
	if n := len(arcs); n > 1 && arcs[n-1].right == arcs[0].left {
		arcs[0].left, arcs = arcs[n-1].left, arcs[:n-1]
	}

	for _, a := range arcs {
		out = append(out, [2]string{m.Ring.FormatToken(a.left), m.Ring.FormatToken(a.right)})
	}
	return out
}

func (ve *verifier) holds(node int32, at Position) bool {
	var buf [16]int32
	for _, p := range ve.model.Places {
		if !ve.model.InDomain(int(node), p.Domain) {
			continue
		}
		l := ve.replay.Layout(p.Domain)
		if len(l.Tokens) == 0 {
			continue
		}
		replicas, _ := p.Replicas(ve.model, l, p.Terms(l), l.HolderOf(at), buf[:0])
		if slices.Contains(replicas, node) {
			return true
		}
	}
	return false
}
