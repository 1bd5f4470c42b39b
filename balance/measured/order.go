package measured

import (
	"math"
	"slices"

	"helenus/balance"
)

// sequence chooses the order in which tokens go to their targets. Tokens move one at a time, so a node may have to take
// a range that it does not keep, or give up one that it needs again. The order decides how much is streamed in vain,
// and how often a node must clean up because it receives data after it has lost some.
type sequence struct {
	*state
	final     map[*curve][][]span // what each node replicates in the target ring
	growth    []float64           // per node, in bytes
	lost      [][]transfer        // per node
	toGive    []float64           // per node, state.given in the target ring
	leftovers *balance.Leftovers
	cleaned   float64 // the bytes that cleanups have rewritten so far
	acts      []balance.Action
	balance.Figures
}

// candidatesMax limits the moves that are compared for each position in the order.
const candidatesMax = 256

// order returns the actions that lead to the ring that a search has found. If a limit of the goal or of a disk does not
// allow all of them, or if that ring is harmful, the actions stop at the most even intermediate ring that is not
// harmful.
func (p *problem) order(target *search) outcome {
	q := &sequence{state: p.newState(), final: map[*curve][][]span{}, growth: make([]float64, len(p.ideal)),
		lost: make([][]transfer, len(p.ideal)), toGive: target.given}
	q.leftovers = balance.NewLeftovers(q.replay, &p.Goal)
	for place, c := range p.curves {
		q.final[c] = c.holdings(p.Model, place, target.replay)
	}

	for _, a := range p.joinsAndLeaves(target.tokens) {
		q.add(a)
	}

	best := q.result()
	busiest := p.busiest(best.loads)
	for todo := target.movesToTarget(); len(todo) > 0; {
		next, least := -1, math.Inf(1)
		for i := 0; i < len(todo) && (i < candidatesMax || next < 0); i++ {
			if score, ok := q.score(todo[i]); ok && score < least {
				next, least = i, score
			}
		}
		if next < 0 {
			break
		}

		q.add(todo[next])
		q.Moves, todo = q.Moves+1, slices.Delete(todo, next, next+1)
		now := q.result()
		allowed := now.Bytes+now.rewritten <= p.writtenMax && !q.doesHarm(busiest)
		if allowed && p.compare(now, best) < 0 {
			best = now
		}
	}
	return best
}

// doesHarm reports whether a node is outside its limits on bytes, or is both beyond the tolerance and busier than the
// busiest of its circle was before the moves.
func (s *sequence) doesHarm(busiestBefore []float64) bool {
	for i, deviation := range s.busiest(s.loads) {
		if deviation > max(busiestBefore[i], s.tolerance) {
			return true
		}
	}
	return slices.ContainsFunc(s.movable, func(v int) bool { return s.byteExcess(v, 0) > 0 })
}

func (s *search) movesToTarget() (out []balance.Action) {
	for _, v := range s.movable {
		kind := balance.MoveToken
		if !s.Vnodes {
			kind = balance.MoveNode
		}
		for i, from := range s.start[v] {
			if to := s.tokens[v][i]; to != from && s.original[from] {
				out = append(out,
					balance.Action{Kind: kind, Node: v, From: []balance.Position{from}, To: []balance.Position{to}})
			}
		}
	}
	return out
}

// score rates a move as the next one; lower is better. Among moves that waste nothing, the one that helps most wins,
// because a run can be stopped at any time. ok is false if the move is not allowed now.
func (s *sequence) score(a balance.Action) (score float64, ok bool) {
	penalty := s.try(a)
	if s.blocked {
		return 0, false
	}

	waste := 0.0
	bytes := s.Bytes
	gains := map[int32]float64{}
	for _, t := range s.transfers {
		temporary := t.curve.bytesOutside(t.span, s.final[t.curve][t.node])
		if t.sign < 0 {
			waste += t.bytes() - temporary
			continue
		}
		waste += temporary
		bytes += t.bytes()
		gains[t.node] += t.bytes()
		returns := s.Goal.OneWay && slices.ContainsFunc(s.lost[t.node], t.overlaps)
		if returns || !s.fits(t.node, s.growth[t.node]+gains[t.node]) {
			return 0, false
		}
	}

	for _, c := range s.changes {
		cleansTwice := gains[c.node] > 0 && s.leftovers.Has(c.node) && s.given[c.node] < s.toGive[c.node]
		if cleansTwice && s.Goal.Cleanup == balance.CleanupDeferred {
			waste += s.depths[c.node]
		}
	}

	return waste/s.nodeBytes + penalty/1e6, bytes <= s.bytesMax
}

func (t *transfer) overlaps(u transfer) bool {
	return t.curve == u.curve && t.from < u.to && u.from < t.to
}

func (s *sequence) add(a balance.Action) {
	s.cleaned += s.leftovers.Step(s.replay, a)
	s.try(a)
	s.commit(a)
	s.acts = append(s.acts, a)
	for _, t := range s.transfers {
		s.growth[t.node] += float64(t.sign * t.bytes())
		if t.sign > 0 {
			s.Bytes += t.bytes()
		} else {
			s.lost[t.node] = append(s.lost[t.node], t)
		}
	}
}

func (s *sequence) result() outcome {
	return outcome{
		Figures:   s.Figures,
		acts:      s.acts,
		loads:     slices.Clone(s.loads),
		rewritten: s.cleaned + s.leftovers.Pending(),
		penalty:   s.penalty(),
		worst:     s.worst(),
	}
}
