package rebalance

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"helenus/balance"
	"helenus/balance/live"
	"helenus/balance/planner"
	"helenus/internal/adminapi/report"
)

// nextMax limits the planned moves that a run keeps in the metadata. It plans again when it has made them.
const nextMax = 200

// view is the ring as it is now, with a complete goal.
type view struct {
	ring *balance.Ring
	goal balance.Goal
	load *report.RingLoad
}

func (b *Rebalancer) view(ctx context.Context, goal balance.Goal) (_ *view, err error) {
	v := &view{goal: goal}
	if v.ring, err = live.Ring(ctx, b.opts.Node); err != nil {
		return nil, err
	}
	if v.load, err = live.Measure(ctx, b.opts.Node, goal.By); err == nil && v.load != nil {
		err = live.Apply(v.ring, v.load, &v.goal)
	}
	if !v.ring.Sampled() {
		v.ring.SpreadLoads()
	}
	return v, err
}

func decodeGoal(r report.BalanceRequest) (goal balance.Goal, err error) {
	if err := json.Unmarshal([]byte(r.Goal), &goal); err != nil {
		return goal, report.Errorf(report.Invalid, "cannot decode the goal: %v", err)
	}
	return goal, nil
}

// prepare makes or checks the first plan of a run, and fixes its goal.
func (b *Rebalancer) prepare(v *view, run *report.Balancing) error {
	steps := v.resume(run.Request.Moves)
	if len(run.Request.Moves) == 0 {
		p, err := planner.MakePlan(v.ring, v.goal)
		if err != nil {
			return err
		}
		if planner.IsUnreachable(v.ring, p) && !run.Automatic() {
			return &balance.Impossible{Reason: strings.Join(p.Warnings, "; ")}
		}
		steps = p.Steps
	} else if len(steps) == 0 {
		return errors.New("the plan is no longer possible, or no longer helps; make a new one")
	}
	run.Request.Moves = nil
	goal, err := json.Marshal(v.goal)
	run.State, run.Started = report.BalanceRunning, b.opts.Now().UTC().Truncate(time.Second)
	run.Request.Goal = string(goal)
	run.DefersCleanup = v.goal.Cleanup == balance.CleanupDeferred
	run.Planned = len(steps)
	run.Next = v.remember(steps)
	return err
}

// remember returns the moves to keep for later. Each measurement gives a slightly different plan, and a run that
// switched between them would stream much in vain.
func (v *view) remember(steps []balance.Step) []report.PlannedMove {
	return live.PlannedMoves(v.ring, steps[:min(len(steps), nextMax)])
}

// resume returns the steps for planned moves, or nil if those are no longer possible or useful.
func (v *view) resume(moves []report.PlannedMove) []balance.Step {
	var steps []balance.Step
	for _, m := range moves {
		steps = append(steps, balance.Step{Op: balance.OpMoveToken, Node: m.Node, From: m.From, To: m.To})
	}
	return planner.Resume(v.ring, v.goal, steps)
}

// viewFor measures the ring for the next move of a run.
func (b *Rebalancer) viewFor(ctx context.Context, run *report.Balancing) (*view, error) {
	goal, err := decodeGoal(run.Request)
	if err != nil {
		return nil, err
	}
	v, err := b.view(ctx, goal)
	if err == nil && goal.By != "" && v.goal.By != goal.By {
		err = fmt.Errorf("there is no longer enough data to balance by %s", goal.By)
	}
	return v, err
}

// remaining returns the steps that a run has left: those of its plan while they still help, or else a new plan's.
func (v *view) remaining(run *report.Balancing) ([]balance.Step, error) {
	goal := v.goal
	if goal.MovesMax > 0 {
		if goal.MovesMax -= run.Moves; goal.MovesMax <= 0 {
			return nil, nil
		}
	}
	steps := v.resume(run.Next)
	if len(steps) > 0 && goal.BytesMax != "" && float64(run.Bytes)+steps[0].Bytes.Float() > goal.BytesMax.Float() {
		return nil, nil
	}
	if len(steps) > 0 || goal.BytesMax != "" { // a budget, which every automatic run has, is for one plan
		return steps, nil
	}
	p, err := planner.MakePlan(v.ring, goal)
	if err != nil {
		return nil, err
	}
	return p.Steps, nil
}

// withDown adds the nodes that are down to the reason why nothing more moves.
func (v *view) withDown(reason string) string {
	down := v.ring.Down()
	if len(down) == 0 || !v.ring.Sampled() {
		return reason
	}
	if reason != "" {
		reason += "; "
	}
	return reason + "no data moves to or from the nodes that are down: " + strings.Join(down, ", ")
}

// verdict judges the actual load of the nodes. It is empty if the run has balanced token shares.
func (v *view) verdict() string {
	loads, err := live.Explain(v.ring, v.load, v.goal)
	if err == nil && len(loads.Nodes) == 0 && v.goal.By == balance.MeasureTraffic {
		return "too few requests have arrived since the last move to judge it; see ctl balance show --by traffic"
	}
	return loads.Verdict()
}

// describe returns the move for a step, given the current deviations.
func (v *view) describe(s *balance.Step, before map[string]float64) (report.BalanceMove, error) {
	m := report.BalanceMove{Node: s.Node, Host: v.ring.Nodes[v.ring.NodeIndex(s.Node)].HostID, From: s.From, To: s.To}
	if v.ring.Measured() { // otherwise the amounts are numbers of tokens
		m.Bytes = int64(s.Bytes.Float())
	}
	moved, err := balance.Apply(v.ring, &v.goal, s)
	if err != nil || !v.ring.Sampled() {
		return m, err
	}
	changes, err := live.Deviations(moved, v.goal)
	for id := range changes {
		changes[id] -= before[id]
	}
	id := live.Farthest(moved, changes)
	m.Effect = &report.BalanceEffect{Node: id, Before: 1 + before[id], Predicted: 1 + before[id] + changes[id]}
	return m, err
}
