package rebalance

import (
	"context"
	"maps"
	"slices"

	"helenus/agent/job"
	"helenus/balance"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/window"
)

// goalKind is the kind of the metadata job that holds the goal, and the result of the leader's last measurement.
const goalKind = "balance_goal"

type goalRecord = job.Record[report.BalanceGoal, report.BalanceWatch]

// SkewOf returns the skew that an operator should fix, or nil.
func SkewOf(s *meta.State) *report.Skew {
	_, seen, _ := goalRecord{Kind: goalKind}.Load(s)
	if k := seen.Skew; k != nil && k.Exceeds && k.Fixable && k.Epoch == int64(s.WritersEpoch) && !Active(s) {
		return k
	}
	return nil
}

func (re *Rebalancer) showGoal(context.Context, report.Empty) (out report.BalanceGoalStatus, err error) {
	s := re.opts.Metadata.State()
	out.Goal, out.Watch, err = re.goal.Load(s)
	if out.Watch.Skew != nil && out.Watch.Skew.Epoch != int64(s.WritersEpoch) {
		out.Watch.Skew, out.Watch.Waiting = nil, ""
	}
	out.Addresses, out.Running = map[string]string{}, Active(s)
	for host := range out.Goal.Weights {
		if n := nodeOf(s, host); n != nil {
			out.Addresses[host] = n.Broadcast.Addr().String()
		}
	}
	return out, err
}

func (re *Rebalancer) changeGoal(ctx context.Context, c report.BalanceGoalChange) (report.BalanceGoalStatus, error) {
	s := re.opts.Metadata.State()
	latest := re.goal
	if err := checkFounded(s); err != nil {
		return report.BalanceGoalStatus{}, err
	}
	latest.Overwrite = true
	err := latest.Update(ctx, func(g *report.BalanceGoal, seen *report.BalanceWatch) error {
		seen.Waiting = ""
		if c.By != nil || c.Tolerance != nil || len(c.Weights) > 0 {
			seen.Skew = nil
		}
		set(&g.By, c.By)
		set(&g.Tolerance, c.Tolerance)
		set(&g.Windows, c.Windows)
		set(&g.BytesMin, c.BytesMin)
		set(&g.Automatic, c.Automatic)
		set(&g.AfterSeconds, c.AfterSeconds)
		set(&g.BudgetBytes, c.BudgetBytes)
		if err := setWeights(s, g, c.Weights); err != nil {
			return err
		}
		return checkGoal(g.WithDefaults())
	})
	if err != nil {
		return report.BalanceGoalStatus{}, report.AsConflict(err)
	}
	return re.showGoal(ctx, report.Empty{})
}

func set[T any](field, value *T) {
	if value != nil {
		*field = *value
	}
}

func setWeights(s *meta.State, g *report.BalanceGoal, weights map[string]string) error {
	if g.Weights == nil {
		g.Weights = map[string]string{}
	}
	for name, weight := range weights {
		n := meta.FindNode(s, name)
		if n == nil {
			return report.Errorf(
				report.NotFound,
				"no member has the address or host id %s; ctl status lists them",
				name,
			)
		}
		if _, err := balance.ParseWeight(balance.Decimal(weight)); err != nil && weight != "auto" {
			return report.Errorf(report.Invalid, "%s: %v", name, err)
		}
		g.Weights[n.HostID.String()] = weight
	}
	maps.DeleteFunc(g.Weights,
		func(host, weight string) bool { return weight == "auto" || weight == "" || nodeOf(s, host) == nil })
	return nil
}

// afterSecondsMax is a year.
const afterSecondsMax = 365 * 24 * 60 * 60

func checkGoal(g report.BalanceGoal) error {
	switch {
	case !slices.Contains([]string{balance.MeasureBytes, balance.MeasureTraffic, balance.MeasureTokens}, g.By):
		return report.Errorf(report.Invalid, "cannot balance by %q; use bytes, traffic or tokens", g.By)
	case g.Tolerance < 0.01 || g.Tolerance >= 1:
		return report.Errorf(report.Invalid, "the tolerance must be at least 1%% and below 100%%")
	case min(g.BytesMin, g.AfterSeconds, g.BudgetBytes) < 0 || g.AfterSeconds > afterSecondsMax:
		return report.Errorf(report.Invalid, "sizes and times must not be negative, and the delay is at most a year")
	case g.Automatic && g.By == balance.MeasureTokens:
		return report.Errorf(report.Invalid, "automatic balancing follows bytes or traffic, not token shares")
	}
	return checkWindows(g.Windows)
}

func checkWindows(windows []string) error {
	for _, w := range windows {
		if _, err := window.Parse(w); err != nil {
			return report.Errorf(report.Invalid, "%v", err)
		}
	}
	return nil
}
