package single

import (
	"errors"
	"slices"

	"helenus/balance"
)

// isDiskFull reports whether err means that a plan would fill a disk.
func isDiskFull(err error) bool {
	var e *balance.Impossible
	return errors.As(err, &e) && e.DiskFull
}

// othersMax is how many alternatives are tried when the best plan fills a disk.
const othersMax = 16

// planWithinDisks is the fallback for when the best plan would fill a disk. ways holds the solution of each circle. It
// combines the circles' best action lists, then their second best, and so on, and tries each combination both as it is
// and reordered by orderWithinDisks. It returns the first plan that fits. If none does, it returns err, the error of
// the best plan.
func (pl *Planner) planWithinDisks(ways []solution, total solution, err error) (*balance.Plan, error) {
	for k := range othersMax {
		lists := make([][]balance.Action, len(ways))
		more := k == 0
		for i := range ways {
			all := append([][]balance.Action{ways[i].steps}, ways[i].others...)
			more = more || k < len(all)
			lists[i] = all[min(k, len(all)-1)]
		}
		if !more {
			break
		}
		slack := pl.Goal.Slack
		acts, shifted := pl.interleave(lists)
		s := total
		s.proof = balance.ProofHeuristic
		if plan, failed := pl.finish(acts, s); failed == nil && !shifted {
			return plan, nil
		}
		if again, ok := pl.orderWithinDisks(acts); ok && !shifted {
			if plan, failed := pl.finish(again, s); failed == nil {
				return plan, nil
			}
		}
		pl.Goal.Slack = slack
	}
	return nil, err
}

// orderWithinDisks reorders acts so that no disk fills up. At each step, it takes the first remaining action that is
// possible and fits on all disks. ok is false if it reaches a point where no action does.
func (pl *Planner) orderWithinDisks(acts []balance.Action) (out []balance.Action, ok bool) {
	budgets := pl.Model.DiskBudgets(&pl.Goal)
	if budgets == nil {
		return nil, false
	}

	r := balance.NewReplay(pl.Model)
	start := slices.Clone(r.Stored)
	todo := slices.Clone(acts)
	for len(todo) > 0 {
		next := slices.IndexFunc(todo, func(a balance.Action) bool {
			if r.Check(a) != nil || (a.Kind == balance.LeaveNode && !slices.Equal(a.From, r.Tokens[a.Node])) {
				return false
			}

			r.Apply(a, nil)
			fits := true
			for _, v := range r.Touched {
				had := start[v].Float()
				has := r.Stored[v].Add(r.Loss[v]).Add(r.Uncleaned[v]).Float()
				fits = fits && has-had <= budgets[v]
			}
			if !fits {
				r.Apply(a.Reverse(), nil)
				return false
			}

			for _, v := range r.Touched {
				if pl.Goal.Cleanup == balance.CleanupDeferred {
					r.Uncleaned[v] = r.Uncleaned[v].Add(r.Loss[v])
				}
			}
			return true
		})
		if next < 0 {
			return nil, false
		}

		out = append(out, todo[next])
		todo = slices.Delete(todo, next, next+1)
	}
	return out, true
}
