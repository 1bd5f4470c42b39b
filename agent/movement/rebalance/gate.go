package rebalance

import (
	"context"
	"errors"
	"slices"
	"time"

	"helenus/balance"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/window"
)

// judgeTime is how long a run by traffic counts requests after its last move.
const judgeTime = 30 * time.Second

// checkMayMove returns the reason why no move may start now, or nil if one may. The text avoids numbers that keep
// changing, such as the current load, because every new text is committed to the metadata.
func (re *Rebalancer) checkMayMove(ctx context.Context, s *meta.State, run *report.Balancing) error {
	if err := re.checkStable(s); err != nil {
		return err
	}

	now := re.opts.Now()
	windows := run.Request.Windows
	if len(windows) == 0 {
		goal, _, _ := re.goal.Load(s) // planning reports a goal that cannot be decoded
		windows = goal.Windows
	}
	open := len(windows) == 0 || slices.ContainsFunc(windows, func(text string) bool {
		w, err := window.Parse(text)
		return err == nil && w.Open(now)
	})
	if !open {
		return errors.New("outside its time windows")
	}

	delay := time.Duration(run.Request.DelaySeconds) * time.Second
	reason := "waiting for the delay between moves"
	goal, _ := decodeGoal(run.Request) // planning reports the error
	awaitsVerdict := goal.By == balance.MeasureTraffic && len(run.Next) == 0
	if awaitsVerdict && delay < judgeTime {
		delay = judgeTime
		reason = "counting the requests that each node gets now"
	}

	// Use the absolute difference: the end time can be in the future if it came from another node's clock, or the clock
	// was set back.
	if n := len(run.Done); n > 0 && now.Sub(*run.Done[n-1].Ended).Abs() < delay {
		return errors.New(reason)
	}

	if run.Request.LoadMax > 0 {
		return re.checkLoad(ctx, s, run.Request.LoadMax)
	}
	return nil
}

// checkLoad returns an error if some node's load average per CPU is above loadMax or unknown, and nil otherwise.
func (re *Rebalancer) checkLoad(ctx context.Context, s *meta.State, loadMax float64) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	for _, n := range s.Nodes {
		if !re.opts.Members.Alive(n.HostID) {
			continue
		}
		address := n.Broadcast.Addr().String()
		node, err := re.opts.Members.Node(n.HostID.String())
		if err != nil {
			return err
		}
		stats, err := operation.Metrics.Ask(ctx, node, report.Empty{})
		if err != nil {
			return errors.New(address + " did not report its load")
		}
		load, processors := number(stats, "host_load_1m"), number(stats, "host_processors")
		if processors > 0 && load/processors > loadMax {
			return errors.New("the load of " + address + " is too high")
		}
	}
	return nil
}

func number(all report.Metrics, name string) float64 {
	if values := all.Values(name); len(values) > 0 {
		return values[0].Number
	}
	return 0
}
