package rebalance

import (
	"context"
	"encoding/json"
	"fmt"
	"math/big"
	"time"

	"helenus/balance"
	"helenus/balance/live"
	"helenus/balance/planner"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/window"
)

// Handlers returns the operations that start, show, pause and abort a run.
func (b *Rebalancer) Handlers() operation.Handlers {
	return operation.Handlers{operation.BalanceRun.By(b.begin), operation.BalanceStatus.By(b.status),
		operation.BalanceOrder.By(b.order)}
}

// planned holds the moves of a plan.
type planned struct{ steps []report.BalanceMove }

// plan computes the remaining moves for the current ring.
func (b *Rebalancer) plan(ctx context.Context, run *report.Balancing) (out planned, err error) {
	var goal balance.Goal
	if err = json.Unmarshal([]byte(run.Request.Goal), &goal); err != nil {
		return out, report.Errorf(report.Invalid, "cannot decode the goal: %v", err)
	}
	if err := live.CheckGoal(goal); err != nil {
		return out, err
	}
	if goal.MovesMax > 0 {
		if goal.MovesMax -= run.Moves; goal.MovesMax <= 0 {
			return out, nil
		}
	}
	r, err := live.Ring(ctx, b.opts.Node)
	if err != nil {
		return out, err
	}
	r.SpreadLoads()
	b.addFreeSpace(ctx, r)
	p, err := planner.MakePlan(r, goal)
	if err != nil {
		return out, report.Errorf(report.Conflict, "%v", err)
	}
	host := map[string]string{}
	for i := range r.Nodes {
		host[r.Nodes[i].ID] = r.Nodes[i].HostID
	}
	for _, s := range p.Steps {
		out.steps = append(out.steps,
			report.BalanceMove{
				Node:  s.Node,
				Host:  host[s.Node],
				From:  s.From,
				To:    s.To,
				Bytes: bytesOf(s.Bytes, r.Measured()),
			})
	}
	return out, nil
}

// addFreeSpace adds each node's free disk space to r, so that no plan fills a disk. A node that does not respond is
// assumed to have enough.
func (b *Rebalancer) addFreeSpace(ctx context.Context, r *balance.Ring) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	for i := range r.Nodes {
		n, err := b.opts.Members.Node(r.Nodes[i].HostID)
		if err != nil {
			continue
		}
		if stats, err := operation.Metrics.Ask(ctx, n, report.Empty{}); err == nil {
			if free, reserve := stats.FreeDisk(); free != nil {
				r.Nodes[i].DiskFree = big.NewInt(max(0, *free-reserve))
			}
		}
	}
}

// bytesOf returns the size of a move in bytes. If no node has reported its load yet, measured is false and the plan's
// amounts are not bytes, so the result is 0.
func bytesOf(a balance.Amount, measured bool) int64 {
	f, _, err := big.ParseFloat(string(a), 10, 64, big.ToZero)
	if err != nil || !measured {
		return 0
	}
	n, _ := f.Int64()
	return n
}

// begin validates a request and stores it as a new run in the metadata, where the leader picks it up.
func (b *Rebalancer) begin(ctx context.Context, r report.BalanceRequest) (report.Balancing, error) {
	for _, w := range r.Windows {
		if _, err := window.Parse(w); err != nil {
			return report.Balancing{}, report.Errorf(report.Invalid, "%v", err)
		}
	}
	if r.LoadMax < 0 || r.DelaySeconds < 0 {
		return report.Balancing{}, report.Errorf(report.Invalid, "load and delay must not be negative")
	}
	if previous, err := read(b.opts.Metadata.State()); err == nil { // store replaces a run that cannot be decoded
		if err := checkOver(&previous); err != nil {
			return report.Balancing{}, err
		}
	}
	run := report.Balancing{State: report.BalanceRunning, Request: r, Started: b.opts.Now().UTC().Truncate(time.Second)}
	p, err := b.plan(ctx, &run)
	if err != nil {
		return report.Balancing{}, err
	}
	run.Planned = len(p.steps)
	return run, report.AsConflict(b.store(ctx, run))
}

// store makes run the latest run, unless another one is in progress. A run that cannot be decoded is replaced,
// because it can be neither advanced nor aborted.
func (b *Rebalancer) store(ctx context.Context, run report.Balancing) error {
	latest := b.record
	latest.Overwrite = true
	return latest.Update(ctx, func(request *report.BalanceRequest, cursor *report.Balancing) error {
		if err := checkOver(cursor); err != nil { // another run may have started during planning
			return err
		}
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
func (b *Rebalancer) status(context.Context, report.Empty) (report.Balancing, error) {
	s := b.opts.Metadata.State()
	run, err := read(s)
	if err != nil {
		return run, fmt.Errorf("%w; start a new run with ctl balance run", err)
	}
	if run.State.Over() {
		return run, nil
	}
	for _, l := range s.Leftovers {
		if n := s.Node(l.Host); n != nil {
			run.Cleaning = append(run.Cleaning, n.Broadcast.Addr().String())
		}
	}
	if run.Step == nil {
		return run, nil
	}
	if n := nodeOf(s, run.Step.Host); n != nil && !b.opts.Members.Alive(n.HostID) {
		run.Reason = run.Step.Node + " is down while its data is moving: start it, or abort the move with ctl " +
			"movement abort"
	}
	return run, nil
}

// order pauses, resumes or aborts a run. A move in progress always finishes.
func (b *Rebalancer) order(ctx context.Context, r report.BalanceOrder) (report.Balancing, error) {
	state, known := map[string]report.BalanceState{
		"pause":  report.BalancePaused,
		"resume": report.BalanceRunning,
		"abort":  report.BalanceAborting,
	}[r.Order]
	if !known {
		return report.Balancing{}, report.Errorf(report.Invalid, "unknown action %q: use pause, resume or abort",
			r.Order)
	}
	now, err := b.status(ctx, report.Empty{})
	switch {
	case err != nil:
		return now, err
	case now.State.Over():
		return now, report.Errorf(report.Conflict, "the ring is not being balanced")
	case now.State == report.BalanceAborting && state != report.BalanceAborting:
		return now, report.Errorf(report.Conflict, "the run is being aborted and will stop after the current move")
	}
	err = b.change(ctx, func(run *report.Balancing) bool {
		changes := !run.State.Over() && run.State != state
		run.State, run.Reason, run.Tries = state, "", 0
		return changes
	})
	if err != nil {
		return now, report.AsConflict(err)
	}
	return b.status(ctx, report.Empty{})
}
