package balance

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/balance"
	"helenus/balance/live"
	"helenus/balance/planner"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
	"helenus/internal/pause"
)

// runs returns the subcommands that control balancing inside a Helenus cluster.
func (b *balancing) runs() []*cobra.Command {
	order := func(name string) *cobra.Command {
		return cli.Query(b.c, func(ctx context.Context) (report.Balancing, error) {
			return operation.BalanceOrder.Ask(ctx, b.c.Node(), report.BalanceOrder{Order: name})
		}, printBalancing)
	}
	status := cli.Query(b.c, func(ctx context.Context) (report.Balancing, error) {
		return operation.BalanceStatus.Ask(ctx, b.c.Node(), report.Empty{})
	}, printBalancing)
	return []*cobra.Command{
		cli.Define("run [PLAN]", "Balance the ring, one token move at a time",
			"ctl balance run\nctl balance run --window 22:00-06:00 --background", b.run()),
		cli.Define("status", "Print the progress of balancing", "ctl balance status", status),
		cli.Define("pause", "Pause balancing after the current move", "ctl balance pause", order("pause")),
		cli.Define("resume", "Resume paused balancing", "ctl balance resume", order("resume")),
		cli.Define("abort", "Stop balancing after the current move and its cleanup", "ctl balance abort",
			order("abort")),
	}
}

func (b *balancing) run() *cobra.Command {
	var r report.BalanceRequest
	var delay time.Duration
	var background, dryRun bool
	var cassandra *cassandraRun
	cmd := &cobra.Command{
		Long: `The cluster at --host moves one token at a time, and measures the ring again after each move.
The nodes that lost ranges clean up at the end, or before they receive data. No move starts
while a node is down. PLAN is a file from ctl balance plan -o json; without it, a new plan is
made.

The command prints each move and waits for completion. Balancing continues if the command
exits or a node fails; control it with ctl balance status, pause, resume and abort. To roll
back the current move, use ctl movement abort.

On Apache Cassandra, this command drives the moves and cleanups itself, and so must keep
running. If it is interrupted, run it again as the same user on the same machine.`,
		Args: cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			r.DelaySeconds = int64(delay / time.Second)
			if b.source.given() {
				return cli.Usagef("run reads the ring from the node at --host; for other rings, " +
					"generate a script with ctl balance plan -o commands")
			}
			start := func(ctx context.Context, ring *balance.Ring, p *balance.Plan) error {
				r.Moves = live.PlannedMoves(ring, p.Steps)
				return b.start(ctx, r, background)
			}
			if len(args) > 0 {
				b.readsPlan(args[0])
			} else if !dryRun {
				b.prepare = func(ctx context.Context) (err error) {
					if cassandra, err = b.openCassandra(ctx, &r, background); cassandra != nil {
						start = cassandra.run
					}
					return err
				}
			}
			defer func() { cassandra.close() }()
			return b.do(cmd, nil, []string{"table", "json", "yaml"},
				func(ctx context.Context, ring *balance.Ring) error {
					if b.file != nil {
						b.goal = b.planFor(ring).Goal
					}
					b.defaultTolerance(ring)
					goal, err := json.Marshal(b.goal)
					if err = cmp.Or(err, live.CheckGoal(b.goal, b.source.load)); err != nil {
						return err
					}
					r.Goal = string(goal)
					p, err := cli.Interruptible(ctx, func() (*balance.Plan, error) { return b.planToRun(ring) })
					if err != nil {
						return err
					}
					if dryRun || len(p.Steps) == 0 {
						return b.showNewPlan(ring, p)
					}
					if b.c.Output == "table" {
						fmt.Fprintln(b.c.Out, b.headline(ring, p))
						b.printVerdict(b.c.Out)
						notes(b.c.Out, p.Warnings)
					}
					return start(ctx, ring, p)
				})
		},
	}
	b.goalFlags(cmd.Flags())
	f := cmd.Flags()
	f.StringSliceVar(&r.Windows, "window", nil, "Start moves only during this period in UTC, such as 22:00-06:00")
	f.Float64Var(&r.LoadMax, "load-max", 0,
		"Start no move while any host's load average per CPU is above this, such as 0.7")
	f.DurationVar(&delay, "delay", 0, "Time to wait between moves")
	f.BoolVar(&background, "background", false, "Return immediately instead of waiting for completion")
	f.BoolVar(&dryRun, "dry-run", false, "Only print the plan, like ctl balance plan")
	return cmd
}

// planToRun returns the plan file, if there is one and it is valid, or else a new plan.
func (b *balancing) planToRun(r *balance.Ring) (*balance.Plan, error) {
	if b.file == nil {
		return planner.MakePlan(r, b.goal)
	}
	if b.source.load == nil || !r.Sampled() {
		return nil, cli.Usagef("only a plan for the measured load of a Helenus cluster can be run; omit the file")
	}
	return b.file, verifyAndFill(b.file, r)
}

// start starts balancing and, unless background is set, prints each move until it finishes.
func (b *balancing) start(ctx context.Context, r report.BalanceRequest, background bool) error {
	n := b.c.Node()
	run, err := operation.BalanceRun.Ask(ctx, n, r)
	if err != nil {
		return err
	}
	var printed []string
	for !background {
		if b.c.Output == "table" {
			for _, line := range moveLines(run) {
				if !slices.Contains(printed, line) {
					printed = append(printed, line)
					fmt.Fprintln(b.c.Out, line)
				}
			}
		}
		if run.State.Over() {
			break
		}
		if !pause.For(ctx, cli.PollInterval) {
			return fmt.Errorf("stopped waiting, but balancing continues; see ctl balance status: %w", ctx.Err())
		}
		run, err = operation.BalanceStatus.Ask(ctx, n, report.Empty{})
		var unreachable *operation.Unreachable
		if errors.As(err, &unreachable) {
			return cli.Errorf("%s stopped responding, but balancing continues; run ctl balance status on another node",
				unreachable.Address)
		}
		if err != nil {
			return err
		}
	}
	if err := b.c.Print(run, func(w io.Writer) { printBalancing(w, run) }); err != nil {
		return err
	}
	if run.State == report.BalanceFailed {
		return cli.Exit(exitImpossible, nil)
	}
	return nil
}

// moveLines describes a run's progress. It returns a line for each completed move, followed by one for the current move
// or, between moves, for the reason why the run is waiting.
func moveLines(run report.Balancing) (lines []string) {
	for _, m := range run.Done {
		lines = append(lines, fmt.Sprintf("move %d: %s has token %s", m.N, m.Node, m.To))
		if e := m.Effect; e != nil && e.Actual != nil {
			lines = append(
				lines,
				fmt.Sprintf("move %d: the ranges of %s went from %.2fx to %.2fx its share (planned %.2fx)", m.N,
					e.Node, e.Before, *e.Actual, e.Predicted),
			)
		}
	}
	switch {
	case run.Step != nil:
		lines = append(lines, fmt.Sprintf("move %d: %s is moving from token %s to %s, about %s", run.Step.N,
			run.Step.Node, run.Step.From, run.Step.To, bytesize.Format(run.Step.Bytes)))
	case len(run.Cleaning) > 0:
		lines = append(lines, fmt.Sprintf("after move %d: cleaning up", run.Moves))
	case run.Reason != "" && !run.State.Over():
		lines = append(lines, "waiting: "+run.Reason)
	}
	return lines
}

func printBalancing(w io.Writer, run report.Balancing) {
	if run.State == report.BalanceNone {
		fmt.Fprintln(w, "Balancing has not been run yet; start it with ctl balance run")
		return
	}
	printField(w, "State", "%s", run.State)
	if run.Automatic() {
		printField(w, "Automatic", "started because %s", run.Cause)
	}
	printField(w, "Moves", "%d done, %d planned initially", run.Moves, run.Planned)
	printField(w, "Streamed", "about %s", bytesize.Format(run.Bytes))
	if m := run.Step; m != nil {
		printField(
			w,
			"Current",
			"%s is moving from token %s to %s, about %s",
			m.Node,
			m.From,
			m.To,
			bytesize.Format(m.Bytes),
		)
	}
	if len(run.Cleaning) > 0 {
		printField(w, "Cleaning up", "%s", strings.Join(run.Cleaning, ", "))
	}
	if run.Reason != "" {
		printField(w, run.ReasonLabel(), "%s", run.Reason)
	}
	if run.By != "" {
		printField(w, "Coordinator", "%s", run.By)
	}
	if run.Ended != nil {
		printField(w, "Took", "%s", run.Ended.Sub(run.Started))
	}
}
