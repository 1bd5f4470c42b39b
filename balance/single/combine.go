package single

import (
	"slices"

	"helenus/balance"
)

// interleave merges the action lists of all circles into one list. The circles were planned separately, so the target
// of a move may be a token that a node of another circle still holds. The move then waits until that node has moved
// away. If all remaining moves are waiting, one of them takes the next free token after its target instead. In that
// case shifted is true, and the goal's slack is raised so that the result still counts as balanced.
func (pl *Planner) interleave(lists [][]balance.Action) (out []balance.Action, shifted bool) {
	out, far := pl.mergeLists(lists, []balance.Action{})
	if far > 0 { // A shifted target changes ranges by up to far tokens, and rounding adds one more.
		pl.Goal.Slack = max(pl.Goal.Slack, far+1)
	}
	return out, far > 0
}

// mergeLists does the merging for interleave. It appends the actions to out, unless out is nil. It also returns the
// largest number of tokens by which it had to shift a target.
func (pl *Planner) mergeLists(lists [][]balance.Action, out []balance.Action) (_ []balance.Action, farthest uint64) {
	taken := make(map[balance.Position]bool)
	for v := range pl.Model.Ring.Nodes {
		for _, p := range pl.Model.Ring.Nodes[v].Tokens {
			taken[p] = true
		}
	}

	final := make(map[balance.Position]bool)
	for _, list := range lists {
		for _, a := range list {
			for _, p := range a.To {
				final[p] = true
			}
		}
	}

	at := make([]int, len(lists))
	// moved maps each node whose target was shifted to the token that it really took.
	moved := make(map[int]balance.Position)
	done := func(i int, a balance.Action) {
		for _, p := range a.From {
			delete(taken, p)
		}
		for _, p := range a.To {
			taken[p] = true
		}
		at[i]++
		if out != nil {
			out = append(out, a)
		}
	}

	for {
		progress, waiting := false, -1
		for i, list := range lists {
			for at[i] < len(list) {
				a := list[at[i]]
				if p, ok := moved[a.Node]; ok && len(a.From) == 1 {
					a.From = []balance.Position{p}
					delete(moved, a.Node)
				}
				if slices.ContainsFunc(a.To, func(p balance.Position) bool { return taken[p] }) {
					waiting = i
					break
				}
				done(i, a)
				progress = true
			}
		}
		if progress {
			continue
		}
		if waiting < 0 {
			return out, farthest
		}

		// No list can advance, so break the deadlock by shifting one target to the next token that is neither held nor
		// a target.
		a := lists[waiting][at[waiting]]
		p := a.To[0]
		far := uint64(0)
		for taken[p] || final[p] {
			p = balance.Advance(p, balance.At(1), pl.Model.Size)
			far = far + 1
			if far > uint64(len(taken)+len(final)) {
				return out, farthest // no token is free; verification will reject the plan
			}
		}

		farthest = max(farthest, far)
		a.To = []balance.Position{p}
		moved[a.Node] = p
		done(waiting, a)
	}
}
