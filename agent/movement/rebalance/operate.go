package rebalance

import (
	"cmp"
	"context"
	"fmt"

	"helenus/balance"
	"helenus/balance/live"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// Handlers returns the operations on runs, the goal and the load.
func (re *Rebalancer) Handlers() operation.Handlers {
	return operation.Handlers{operation.BalanceRun.By(re.begin), operation.BalanceStatus.By(re.status),
		operation.BalanceOrder.By(re.order), operation.BalanceGoal.By(re.showGoal),
		operation.SetBalanceGoal.By(re.changeGoal), operation.BalanceLoad.By(re.measure),
		operation.BalanceNodeLoad.By(re.measureNode), operation.BalanceNodes.By(re.explain),
		operation.BalanceRelief.By(re.relief)}
}

// begin validates a request and stores it as a new run in the metadata, where the leader picks it up.
func (re *Rebalancer) begin(ctx context.Context, r report.BalanceRequest) (report.Balancing, error) {
	goal, err := decodeGoal(r)
	if err = cmp.Or(err, checkWindows(r.Windows)); err != nil {
		return report.Balancing{}, err
	}
	if r.LoadMax < 0 || r.DelaySeconds < 0 {
		return report.Balancing{}, report.Errorf(report.Invalid, "load and delay must not be negative")
	}
	if previous, err := read(re.opts.Metadata.State()); err == nil { // store replaces a run that cannot be decoded
		if err := checkOver(&previous); err != nil {
			return report.Balancing{}, err
		}
	}

	run := report.Balancing{Request: r}
	var steps []balance.Step
	v, err := re.situation(ctx, goal)
	if err == nil {
		if err := live.CheckGoal(goal); err != nil {
			return report.Balancing{}, err
		}
		steps, err = v.firstSteps(r)
	}
	if err == nil {
		err = re.prepare(v, &run, steps)
	}
	if err != nil {
		return report.Balancing{}, report.Errorf(report.Conflict, "%v", err)
	}

	if v.ring.Sampled() { // so that the doctor does not object to the token shares that the run leaves
		_ = re.goal.Update(ctx, func(_ *report.BalanceGoal, seen *report.BalanceWatch) error { // or watch does it later
			seen.Measured = true
			return nil
		})
	}

	return run, report.AsConflict(re.store(ctx, run))
}

// store makes run the latest run, unless another one is in progress. A run that cannot be decoded is replaced,
// because it can be neither advanced nor aborted.
func (re *Rebalancer) store(ctx context.Context, run report.Balancing) error {
	latest := re.record
	latest.Overwrite = true
	return latest.Update(ctx, func(request *report.BalanceRequest, cursor *report.Balancing) error {
		if err := checkOver(cursor); err != nil { // another run may have started during planning
			return err
		}
		run.LastMoved = cursor.LastMoved
		*request, *cursor = run.Request, run
		cursor.Request = report.BalanceRequest{}
		return nil
	})
}

// checkOver returns an error if a run is still in progress.
func checkOver(run *report.Balancing) error {
	if run.State == "" || run.State.Over() {
		return nil
	}
	return report.Errorf(report.Conflict,
		"the ring is already being balanced (%s): see ctl balance status, or stop it with ctl balance abort", run.State)
}

// status returns the progress of the latest run.
func (re *Rebalancer) status(context.Context, report.Empty) (report.Balancing, error) {
	s := re.opts.Metadata.State()
	run, err := read(s)
	if err != nil {
		return run, fmt.Errorf("%w; start a new run with ctl balance run", err)
	}
	if run.State.Over() {
		return run, nil
	}
	if run.State == report.BalanceAborting {
		run.Reason = "the current move and the cleanups finish first; repeat ctl balance abort to end the run at once"
	}
	for _, l := range s.Leftovers {
		if n := s.Node(l.Host); n != nil && !isDeferred(&run, l.Host) {
			run.Cleaning = append(run.Cleaning, n.Broadcast.Addr().String())
		}
	}
	if run.Step == nil {
		return run, nil
	}
	if n := nodeOf(s, run.Step.Host); n != nil && !re.opts.Members.Alive(n.HostID) {
		run.Reason = run.Step.Node + " is down while its data is moving: start it, or abort the move with ctl " +
			"movement abort"
	}
	return run, nil
}

// order pauses, resumes or aborts a run. A move in progress finishes, unless abandonMove rolls it back. A second abort
// ends the run at once, because a full disk or a corrupt SSTable can hold up a move or a cleanup forever.
func (re *Rebalancer) order(ctx context.Context, r report.BalanceOrder) (report.Balancing, error) {
	state, known := map[string]report.BalanceState{
		"pause":  report.BalancePaused,
		"resume": report.BalanceRunning,
		"abort":  report.BalanceAborting,
	}[r.Order]
	if !known {
		return report.Balancing{}, report.Errorf(report.Invalid, "unknown action %q: use pause, resume or abort",
			r.Order)
	}

	now, err := re.status(ctx, report.Empty{})
	switch {
	case err != nil:
		return now, err
	case now.State.Over():
		return now, report.Errorf(report.Conflict, "the ring is not being balanced")
	case now.State == report.BalanceAborting && state != report.BalanceAborting:
		return now, report.Errorf(report.Conflict, "the run is being aborted and will stop after the current move")
	}

	err = re.change(ctx, func(run *report.Balancing) bool {
		if now.State == report.BalanceAborting && run.State == report.BalanceAborting {
			return re.end(run, report.BalanceAborted,
				"the abort was repeated: ctl movement shows what is still moving, and which nodes must clean up")
		}
		changes := !run.State.Over() && run.State != state && run.State != report.BalanceAborting
		run.State = state
		run.Reason = ""
		run.Tries = 0
		return changes
	})
	if err != nil {
		return now, report.AsConflict(err)
	}

	return re.status(ctx, report.Empty{})
}
