package rebalance

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"helenus/balance"
	"helenus/balance/live"
	"helenus/balance/planner"
	"helenus/internal/adminapi/report"
)

// nextMax limits the planned moves that a run keeps in the metadata. It plans again when it has made them.
const nextMax = 200

// situation is the ring as it is now, with a complete goal.
type situation struct {
	ring *balance.Ring
	goal balance.Goal
	load *report.RingLoad
}

func (re *Rebalancer) situation(ctx context.Context, goal balance.Goal) (_ *situation, err error) {
	v := &situation{goal: goal}
	v.ring, err = live.Ring(ctx, re.opts.Node)
	if err != nil {
		return nil, err
	}
	v.load, err = live.Measure(ctx, re.opts.Node, goal.By)
	if err == nil && v.load != nil {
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

// firstSteps checks the plan that a request has, or else makes one.
func (si *situation) firstSteps(r report.BalanceRequest) ([]balance.Step, error) {
	if len(r.Moves) > 0 {
		if steps := si.resume(r.Moves); len(steps) > 0 {
			return steps, nil
		}
		// The plan comes from an earlier measurement. If only noise sets the two apart, the run has nothing to do.
		if e, err := si.evenness(); err != nil || e.isSufficient {
			return nil, err
		}
		return nil, errors.New("the plan is no longer possible, or no longer helps; make a new one")
	}
	p, err := planner.MakePlan(si.ring, si.goal)
	if err != nil {
		return nil, err
	}
	if planner.IsUnreachable(si.ring, p) {
		return nil, &balance.Impossible{Reason: strings.Join(p.Warnings, "; ")}
	}
	return p.Steps, nil
}

// prepare gives a run its first plan, and fixes its goal.
func (re *Rebalancer) prepare(v *situation, run *report.Balancing, steps []balance.Step) error {
	run.Request.Moves = nil
	goal, err := json.Marshal(v.goal)
	run.State, run.Started = report.BalanceRunning, re.opts.Now().UTC().Truncate(time.Second)
	run.Request.Goal = string(goal)
	run.DefersCleanup = v.goal.Cleanup == balance.CleanupDeferred
	run.Planned = len(steps)
	run.Next = v.remember(steps)
	return err
}

// remember returns the moves to keep for later. Each measurement gives a slightly different plan, and a run that
// switched between them would stream much in vain.
func (si *situation) remember(steps []balance.Step) []report.PlannedMove {
	return live.PlannedMoves(si.ring, steps[:min(len(steps), nextMax)])
}

// resume returns the steps for planned moves, or nil if those are no longer possible or useful.
func (si *situation) resume(moves []report.PlannedMove) []balance.Step {
	var steps []balance.Step
	for _, m := range moves {
		steps = append(steps, balance.Step{Op: balance.OpMoveToken, Node: m.Node, From: m.From, To: m.To})
	}
	return planner.Resume(si.ring, si.goal, steps)
}

// situationFor measures the ring for the next move of a run.
func (re *Rebalancer) situationFor(ctx context.Context, run *report.Balancing) (*situation, error) {
	goal, err := decodeGoal(run.Request)
	if err != nil {
		return nil, err
	}
	v, err := re.situation(ctx, goal)
	if err == nil && goal.By != "" && v.goal.By != goal.By {
		err = fmt.Errorf("there is no longer enough data to balance by %s", goal.By)
	}
	return v, err
}

// remaining returns the steps that a run has left: the steps of its plan while they still help, or else the steps of a
// new plan. It returns no steps if the run has reached its limit of moves or bytes, or if no acceptable plan is left.
func (si *situation) remaining(run *report.Balancing) ([]balance.Step, error) {
	goal := si.goal
	if goal.MovesMax > 0 {
		goal.MovesMax -= run.Moves
		if goal.MovesMax <= 0 {
			return nil, nil
		}
	}
	steps := si.resume(run.Next)
	if len(steps) > 0 && goal.BytesMax != "" && float64(run.Bytes)+steps[0].Bytes.Float() > goal.BytesMax.Float() {
		return nil, nil
	}
	if len(steps) > 0 || goal.BytesMax != "" { // a budget, which every automatic run has, is for one plan
		return steps, nil
	}
	if e, err := si.evenness(); err != nil || e.isSufficient {
		return nil, err
	}
	p, err := planner.MakePlan(si.ring, goal)
	if err != nil {
		return nil, err
	}
	// Nobody can be asked about a plan that misses its goal, so it only replaces moves that the run began with.
	if planner.MissesGoal(si.ring, p) && run.Moves >= run.Planned {
		return nil, nil
	}
	return p.Steps, nil
}

// evenness is how close a sampled ring is to its goal. The figures are fractions of a node's share.
type evenness struct {
	worst, tolerance, resolution float64
	// isSufficient is set unless a node is beyond the tolerance by more than the measurement can resolve. A plan for a
	// smaller difference would follow the latest flushes and compactions, and the next measurement would call for
	// yet another.
	isSufficient bool
}

// evenness returns the zero value for token shares, which are exact.
func (si *situation) evenness() (e evenness, _ error) {
	if !si.ring.Sampled() {
		return e, nil
	}
	deviations, err := live.Deviations(si.ring, si.goal)
	if err != nil {
		return e, err
	}
	e.resolution, err = live.Resolution(si.ring, si.load, si.goal.By)
	if err != nil {
		return e, err
	}
	e.worst = math.Abs(deviations[live.Farthest(si.ring, deviations)])
	e.tolerance, _ = si.goal.Tolerance.Rat().Float64()
	e.isSufficient = e.worst <= e.tolerance+e.resolution
	return e, nil
}

// withDown adds the nodes that are down to the reason why nothing more moves.
func (si *situation) withDown(reason string) string {
	down := si.ring.Down()
	if len(down) == 0 || !si.ring.Sampled() {
		return reason
	}
	if reason != "" {
		reason += "; "
	}
	return reason + "no data moves to or from the nodes that are down: " + strings.Join(down, ", ")
}

// verdict judges the actual load of the nodes. It is empty if the run has balanced token shares.
func (si *situation) verdict() string {
	if e, _ := si.evenness(); e.isSufficient && e.worst > e.tolerance { // planning has reported any error
		return fmt.Sprintf("all token ranges are within %.1f%% of their share of %s, which meets the tolerance as far "+
			"as can be measured: the figures are uncertain by %.1f%%", 100*e.worst, si.goal.By, 100*e.resolution)
	}
	loads, err := live.Explain(si.ring, si.load, si.goal)
	if err == nil && len(loads.Nodes) == 0 && si.goal.By == balance.MeasureTraffic {
		return "too few requests have arrived since the last move to judge it; see ctl balance show --by traffic"
	}
	return loads.RunResult()
}

// describe returns the move for a step, given the current deviations.
func (si *situation) describe(s *balance.Step, before map[string]float64) (report.BalanceMove, error) {
	m := report.BalanceMove{Node: s.Node, Host: si.ring.Nodes[si.ring.NodeIndex(s.Node)].HostID, From: s.From, To: s.To}
	if si.ring.Measured() { // otherwise the amounts are numbers of tokens
		m.Bytes = int64(s.Bytes.Float())
	}
	moved, err := balance.Apply(si.ring, &si.goal, s)
	if err != nil || !si.ring.Sampled() {
		return m, err
	}
	changes, err := live.Deviations(moved, si.goal)
	for id := range changes {
		changes[id] -= before[id]
	}
	id := live.Farthest(moved, changes)
	m.Effect = &report.BalanceEffect{Node: id, Before: 1 + before[id], Predicted: 1 + before[id] + changes[id]}
	return m, err
}
