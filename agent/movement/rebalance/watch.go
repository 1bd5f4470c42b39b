package rebalance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"time"

	"helenus/agent/job"
	"helenus/balance"
	"helenus/balance/live"
	"helenus/balance/measured"
	"helenus/balance/planner"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
)

// The metadata leader measures the ring regularly, records a skew for ctl status, and starts automatic runs. Such a run
// follows a single plan that returns no data to a node, and starts a day after the last move at the earliest. So no
// range moves back within a day, and the limit of one plan is the daily budget.

const (
	watchPoll = 5 * time.Second
	// triggerPart is the part of the tolerance from which a skew counts, so that a run starts before it is exceeded.
	triggerPart = 0.8
	restTime    = 24 * time.Hour
	// retryTime is the pause after a plan without moves, and after a run that has moved nothing.
	retryTime = time.Hour
	// automaticDelaySeconds lets an operator's topology change begin between two moves.
	automaticDelaySeconds = 10
)

// watchState is the leader's volatile state.
type watchState struct {
	measured, planned time.Time
	noPlanErr         error    // why the attempt at the time planned has started no run
	down              []string // the nodes that were down at the last measurement
	// skewed has the nodes that have been off on the same side at every measurement, with their first deviations. The
	// stored skew names only one node, and a brief peak of that node must not hide a lasting skew of another.
	skewed map[string]float64
}

func isUnwatched(s *meta.State) bool {
	return len(s.Nodes) < 2 || s.UserTable() == "" || s.Movement != nil || Active(s)
}

func (re *Rebalancer) watch(ctx context.Context, s *meta.State) error {
	if isUnwatched(s) {
		return nil
	}

	goal, before, err := re.goal.Load(s)
	now := re.opts.Now()
	after := time.Duration(goal.WithDefaults().AfterSeconds) * time.Second
	if re.watched.measured.IsZero() {
		re.watched.measured = now
	}
	interval := min(time.Duration(max(len(s.Nodes), 6))*watchPoll, after)
	if err != nil || now.Sub(re.watched.measured).Abs() < interval {
		return err
	}
	re.watched.measured = now

	seen := report.BalanceWatch{Measured: before.Measured, Skew: before.Skew}
	v, err := re.situation(ctx, balance.Goal{})
	if err == nil {
		seen.Measured = v.ring.Sampled()
		seen.Skew, err = re.findSkew(s, v, before.Skew)
		if down := v.ring.Down(); !slices.Equal(down, re.watched.down) {
			re.watched.down = down
			re.watched.planned = time.Time{} // other moves are possible now
		}
	}

	if err == nil && goal.Automatic {
		err = re.startAutomatic(ctx, s, v, seen.Skew)
	}
	if err != nil && goal.Automatic {
		seen.Waiting = err.Error()
	}

	return re.goal.Update(ctx, func(latest *report.BalanceGoal, stored *report.BalanceWatch) error {
		if reflect.DeepEqual(*stored, seen) || !reflect.DeepEqual(*latest, goal) {
			return job.ErrUnchanged
		}
		*stored = seen
		return nil
	})
}

// mostSkewed returns the busiest node if that is beyond the tolerance, and otherwise the node that is farthest from its
// share.
func mostSkewed(r *balance.Ring, deviations map[string]float64, tolerance float64) string {
	byDeviation := func(a, b balance.Node) int { return cmp.Compare(deviations[a.ID], deviations[b.ID]) }
	if busiest := slices.MaxFunc(r.Nodes, byDeviation).ID; deviations[busiest] > tolerance {
		return busiest
	}
	return live.Farthest(r, deviations)
}

// findSkew returns the most skewed node, or nil if all nodes are close enough to balance. The skew counts as continuing
// if the node of the previous skew, or a node in watchState.skewed, still deviates too far in the same direction.
func (re *Rebalancer) findSkew(s *meta.State, v *situation, previous *report.Skew) (*report.Skew, error) {
	if !v.ring.Sampled() {
		return nil, nil // a skew cannot be judged without samples
	}
	deviations, err := live.Deviations(v.ring, v.goal)
	if err != nil {
		return nil, err
	}

	tolerance := v.load.Goal.WithDefaults().Tolerance
	resolution, err := live.Resolution(v.ring, v.load, v.goal.By)
	node := mostSkewed(v.ring, deviations, max(tolerance, resolution))
	worst := deviations[node]
	if err != nil || math.Abs(worst) <= max(triggerPart*tolerance, resolution) {
		return nil, err
	}

	k := report.Skew{Node: node, By: v.goal.By, Ratio: 1 + worst, Since: re.opts.Now().UTC().Truncate(time.Second),
		Epoch: int64(s.WritersEpoch), Exceeds: math.Abs(worst) > tolerance}
	hasRecovered := func(node string, before float64) bool {
		return deviations[node]*math.Copysign(1, before) <= triggerPart*tolerance
	}
	maps.DeleteFunc(re.watched.skewed, hasRecovered)
	hasPrevious := previous != nil && !previous.Since.After(k.Since)
	nodeLasts := hasPrevious && !hasRecovered(previous.Node, previous.Ratio-1)
	otherLasts := hasPrevious && len(re.watched.skewed) > 0
	if !otherLasts {
		re.watched.skewed = maps.Clone(deviations)
		maps.DeleteFunc(re.watched.skewed, hasRecovered)
	}

	same := false
	if nodeLasts || otherLasts {
		// Each new figure is committed to the metadata, so small changes are ignored.
		same = nodeLasts && math.Abs(math.Abs(worst)-math.Abs(previous.Ratio-1)) < 0.02 &&
			k.Epoch == previous.Epoch && k.Exceeds == previous.Exceeds
		k.Since, k.Fixable = previous.Since, previous.Fixable
		if same {
			k = *previous
		}
	}

	known := same || (k.Fixable && k.Epoch == previous.Epoch)
	if !slices.Equal(v.ring.Down(), re.watched.down) {
		known = false // a plan avoids the nodes that are down
	}
	if k.Exceeds && !known {
		p, err := planner.MakePlan(v.ring, v.goal)
		if err != nil {
			return previous, err
		}
		k.Fixable = len(p.Steps) > 0
	}
	return &k, nil
}

// startAutomatic starts a run to correct a skew, which may be nil, or returns the reason why it does not start one.
func (re *Rebalancer) startAutomatic(ctx context.Context, s *meta.State, v *situation, skew *report.Skew) error {
	if !v.ring.Sampled() {
		return errors.New("there is too little data to measure")
	}
	last, err := read(s)
	if skew == nil || err != nil {
		return err
	}

	goal := v.load.Goal.WithDefaults()
	now := re.opts.Now()
	within := func(since *time.Time, d time.Duration) bool { return since != nil && now.Sub(*since).Abs() < d }
	switch after := time.Duration(goal.AfterSeconds) * time.Second; {
	case within(&skew.Since, after):
		return fmt.Errorf("the skew must last until %s", skew.Since.Add(after).Format(time.RFC3339))
	case within(last.LastMoved, restTime):
		return fmt.Errorf("the ring rests for a day after a run, until %s",
			last.LastMoved.Add(restTime).Format(time.RFC3339))
	case within(last.Ended, retryTime):
		return errors.New("the last run ended less than an hour ago")
	case within(&re.watched.planned, retryTime):
		return re.watched.noPlanErr
	}

	run := report.Balancing{Cause: skew.String(), Request: report.BalanceRequest{DelaySeconds: automaticDelaySeconds}}
	if err := re.checkMayMove(ctx, s, &run); err != nil {
		return err
	}

	steps, err := v.planAutomatic(goal)
	if errors.Is(err, errNoMove) || errors.Is(err, errUnreachable) {
		re.watched.planned = now
		re.watched.noPlanErr = errors.New(v.withDown(err.Error()))
		return re.watched.noPlanErr
	}
	if err == nil {
		err = re.prepare(v, &run, steps)
	}
	if err != nil {
		return err
	}

	re.opts.Log.Info("automatic balancing started", "reason", run.Cause, "since", skew.Since, "moves", run.Planned)
	return re.store(ctx, run)
}

// The reasons why a skew gets no automatic run.
var (
	errNoMove = errors.New("no move improves the ring within the budget for streaming and cleanup; " +
		"ctl balance plan shows what is needed")
	errUnreachable = errors.New("no plan reaches the tolerance, so none is run automatically; " +
		"ctl balance plan names the cause, such as a hot partition")
)

// planAutomatic limits v.goal to one day's work, and returns the steps for it.
func (si *situation) planAutomatic(goal report.BalanceGoal) ([]balance.Step, error) {
	var stored int64
	for _, n := range si.load.Nodes {
		stored += n.Bytes
	}
	unlimited := si.goal
	g := &si.goal
	g.Tolerance = balance.DecimalOf(triggerPart * goal.Tolerance)
	g.BytesMax = balance.Amount(fmt.Sprint(cmp.Or(goal.BudgetBytes, stored/10)))
	g.WrittenMax = balance.Amount(fmt.Sprint(cmp.Or(goal.BudgetBytes, stored)))
	g.OneWay, g.MovesMax = true, nextMax
	p, err := planner.MakePlan(si.ring, si.goal)
	if err != nil {
		return nil, err
	}
	// A plan may fall short because of its budget, but only if later days can finish the work.
	if p.Ownership.Stats.After.Worst > goal.Tolerance {
		reachable, err := measured.IsReachable(si.ring, unlimited)
		if err != nil || !reachable {
			return nil, cmp.Or(err, errUnreachable)
		}
	}
	if len(p.Steps) == 0 {
		return nil, errNoMove
	}
	return p.Steps, nil
}
