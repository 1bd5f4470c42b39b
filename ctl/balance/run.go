package balance

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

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
		return cli.Query(b.cli, func(ctx context.Context) (report.Balancing, error) {
			return operation.BalanceOrder.Ask(ctx, b.cli.Node(), report.BalanceOrder{Order: name})
		}, printBalancing)
	}
	status := cli.Query(b.cli, func(ctx context.Context) (report.Balancing, error) {
		return operation.BalanceStatus.Ask(ctx, b.cli.Node(), report.Empty{})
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

// runOptions holds the flags that only run has.
type runOptions struct {
	request            report.BalanceRequest
	delay              time.Duration
	background, dryRun bool
	yes                bool
}

// everydayFlags are the flags of plan that the help of run shows too.
var everydayFlags = []string{"by", "tolerance", "weight", "max-bytes"}

func (b *balancing) run() *cobra.Command {
	var o runOptions
	cmd := &cobra.Command{
		Long: `The cluster at --host moves one token at a time, and measures the ring again after each move.
The nodes that lost ranges clean up at the end, or before they receive data. No move starts
while a node is down. PLAN is a file from ctl balance plan -o json; without it, a new plan is
made. If the plan misses the tolerance, the command asks before it starts.

The command prints each move and waits for completion. Balancing continues if the command
exits or a node fails. Run the command again to follow it, and control it with ctl balance
status, pause, resume and abort. To roll back the current move, use ctl movement abort.

On Apache Cassandra, this command drives the moves and cleanups itself, and so must keep
running. If it is interrupted, run it again as the same user on the same machine.

The planner has more flags, such as --max-moves and --cleanup: see ctl balance plan --help.`,
		Args: cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				b.planName = args[0]
			}
			if err := b.checkRunFlags(cmd.Flags(), &o); err != nil {
				return err
			}
			if err := b.readInput(cmd, nil, []string{"table", "json", "yaml"}); err != nil {
				return err
			}
			o.request.DelaySeconds = int64(o.delay / time.Second)
			return exitOf(b.runWith(cmd, &o))
		},
	}
	f := cmd.Flags()
	b.goalFlags(f)
	b.ringFlags(f) // shadows the inherited flags, which cannot be hidden for one command
	f.VisitAll(func(flag *pflag.Flag) { flag.Hidden = !slices.Contains(everydayFlags, flag.Name) })
	f.StringSliceVar(&o.request.Windows, "window", nil,
		"Start moves only during this period in UTC, such as 22:00-06:00")
	f.Float64Var(&o.request.LoadMax, "load-max", 0,
		"Start no move while any host's load average per CPU is above this, such as 0.7")
	f.DurationVar(&o.delay, "delay", 0, "Time to wait between moves")
	f.BoolVar(&o.background, "background", false, "Return immediately instead of waiting for completion")
	f.BoolVar(&o.dryRun, "dry-run", false, "Only print the plan, like ctl balance plan")
	f.BoolVar(&o.yes, "yes", false, "Run a plan that misses the tolerance without asking")
	return cmd
}

// checkRunFlags rejects the flags that a run would ignore on any cluster.
func (b *balancing) checkRunFlags(f *pflag.FlagSet, o *runOptions) error {
	switch {
	case b.source.given():
		return cli.Usagef("run reads the ring from the node at --host; for other rings, " +
			"generate a script with ctl balance plan -o commands")
	case o.delay < 0 || o.delay%time.Second != 0:
		return cli.Usagef("--delay %s: use a whole number of seconds, such as 90s or 10m", o.delay)
	case f.Changed("throughput") && !o.dryRun:
		return cli.Usagef("--throughput only estimates the duration of a plan; add --dry-run, " +
			"or limit streaming with ctl setstreamthroughput")
	case f.Changed("frontier") && !o.dryRun:
		return cli.Usagef("--frontier only compares plans; add --dry-run, or limit the run with --max-moves")
	}
	plannerOnly := []string{"objective", "max-byte-skew", "exhaustive", "frontier", "throughput", "allow-unready"}
	for _, name := range plannerOnly {
		if b.planName != "" && f.Changed(name) {
			return cli.Usagef("--%s has no effect on a saved plan; give it to ctl balance plan", name)
		}
	}
	return nil
}

// runWith follows the run in progress, or starts one.
func (b *balancing) runWith(cmd *cobra.Command, o *runOptions) error {
	ctx := cmd.Context()
	if o.dryRun {
		return b.planAndStart(cmd, o, nil)
	}
	if b.file == nil {
		cassandra, err := b.openCassandra(ctx, &o.request, o.background)
		defer cassandra.close()
		if err != nil {
			return err
		}
		if cassandra != nil {
			return b.planAndStart(cmd, o, cassandra.run)
		}
	}
	switch {
	case b.goal.Cleanup == balance.CleanupEach:
		return cli.Usagef("--cleanup each: Helenus cleans up only the nodes that lose data; use needed or deferred")
	case b.source.sizes != "":
		return cli.Usagef("--sizes: a Helenus cluster measures its own sizes; choose what to balance with --by")
	}
	b.cli.Announce(ctx)

	// A new run replaces one that cannot be read, and reports any other error.
	if run, err := operation.BalanceStatus.Ask(ctx, b.cli.Node(), report.Empty{}); err == nil && !run.State.Over() {
		if !b.asksFor(&run, o) {
			return cli.Errorf("a run with other settings is in progress: follow it with ctl balance run and no " +
				"arguments, or stop it with ctl balance abort")
		}
		if b.cli.Output == "table" {
			fmt.Fprintln(b.cli.Out, "following the run that started at", run.Started.Format(time.RFC3339))
		}
		return b.follow(ctx, run, o.background)
	}
	return b.planAndStart(cmd, o, func(ctx context.Context, ring *balance.Ring, p *balance.Plan) error {
		o.request.Moves = live.PlannedMoves(ring, p.Steps)
		run, err := operation.BalanceRun.Ask(ctx, b.cli.Node(), o.request)
		if err != nil {
			return err
		}
		return b.follow(ctx, run, o.background)
	})
}

// asksFor reports whether a run in progress already honors the flags and the plan file that were given.
func (b *balancing) asksFor(run *report.Balancing, o *runOptions) bool {
	var goal balance.Goal
	if json.Unmarshal([]byte(run.Request.Goal), &goal) != nil {
		return false
	}
	wanted := goal
	b.override(&wanted)
	over(&wanted.Exhaustive, b.goal.Exhaustive)
	over(&wanted.NodesDown, b.goal.NodesDown)
	if len(b.goal.Objective) > 0 {
		wanted.Objective = b.goal.Objective
	}
	request := run.Request
	over(&request.LoadMax, o.request.LoadMax)
	over(&request.DelaySeconds, o.request.DelaySeconds)
	if len(o.request.Windows) > 0 {
		request.Windows = o.request.Windows
	}
	if !reflect.DeepEqual(wanted, goal) || !reflect.DeepEqual(request, run.Request) {
		return false
	}
	return b.file == nil || slices.ContainsFunc(b.file.Steps, func(s balance.Step) bool {
		return slices.Contains(run.Next, report.PlannedMove{Node: s.Node, From: s.From, To: s.To}) ||
			slices.ContainsFunc(run.Done, func(m report.BalanceMove) bool { return m.Node == s.Node && m.To == s.To })
	})
}

// planAndStart prints the plan, and passes it to start unless it has no moves or this is a dry run.
func (b *balancing) planAndStart(
	cmd *cobra.Command, o *runOptions, start func(context.Context, *balance.Ring, *balance.Plan) error,
) error {
	isStarted := false
	err := b.withRing(cmd, func(ctx context.Context, ring *balance.Ring) error {
		if b.file != nil {
			b.goal = b.planFor(ring).Goal
		}
		b.defaultTolerance(ring)
		goal, err := json.Marshal(b.goal)
		if err = cmp.Or(err, live.CheckGoal(b.goal)); err != nil {
			return err
		}
		o.request.Goal = string(goal)

		if b.cli.Output == "table" && b.file == nil && !o.dryRun {
			fmt.Fprintf(b.cli.Err, "Planning the moves for %s; nothing is moved until the plan is printed.\n",
				plural(len(ring.Nodes), "node"))
		}
		p, err := cli.Interruptible(ctx, func() (*balance.Plan, error) { return b.planToRun(ring) })
		if err != nil {
			return err
		}

		if o.dryRun || len(p.Steps) == 0 {
			return b.showNewPlan(ring, p)
		}

		if b.cli.Output == "table" {
			fmt.Fprintln(b.cli.Out, b.headline(ring, p))
			b.printVerdict(b.cli.Out)
			notes(b.cli.Out, p.Warnings)
		}
		if planner.MissesGoal(ring, p) && !o.yes {
			if err := b.confirmMiss(ctx, p); err != nil {
				return err
			}
		}

		isStarted = true
		return start(ctx, ring, p)
	})
	if err != nil && !isStarted && cmd.Context().Err() != nil {
		return cli.Errorf("interrupted while planning; nothing was moved")
	}
	return err
}

// confirmMiss asks whether to run a plan that misses its goal.
func (b *balancing) confirmMiss(ctx context.Context, p *balance.Plan) error {
	fmt.Fprintf(b.cli.Err, "After %s, a node would still be %.1f%% from its share. Run the plan anyway? [y/N] ",
		plural(p.Summary.Moves, "move"), 100*p.Ownership.Stats.After.Worst)
	if err := b.cli.Confirm(ctx, "the plan misses the tolerance, so nothing was moved"); err != nil {
		return cli.Exit(exitImpossible, err)
	}
	return nil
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

// follow prints each move of a run until it finishes, unless background is set, and then its status.
func (b *balancing) follow(ctx context.Context, run report.Balancing, background bool) error {
	var printed []string
	for !background {
		if b.cli.Output == "table" {
			for _, line := range moveLines(run) {
				if !slices.Contains(printed, line) {
					printed = append(printed, line)
					fmt.Fprintln(b.cli.Out, line)
				}
			}
		}

		if run.State.Over() {
			break
		}
		if !pause.For(ctx, cli.PollInterval) {
			return fmt.Errorf("stopped waiting, but balancing continues; see ctl balance status: %w", ctx.Err())
		}

		var err error
		run, err = operation.BalanceStatus.Ask(ctx, b.cli.Node(), report.Empty{})
		var unreachable *operation.Unreachable
		if errors.As(err, &unreachable) {
			return cli.Errorf("%s stopped responding, but balancing continues; run ctl balance status on another node",
				unreachable.Address)
		}
		if err != nil {
			return err
		}
	}

	if err := b.cli.Print(run, func(w io.Writer) { printBalancing(w, run) }); err != nil {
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
			line := fmt.Sprintf("move %d: the ranges of %s went from %.2fx to %.2fx its share (planned %.2fx)",
				m.N, e.Node, e.Before, *e.Actual, e.Predicted)
			lines = append(lines, line)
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
	case run.State == report.BalancePaused:
		lines = append(lines, "waiting: the run is paused; continue it with ctl balance resume")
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
