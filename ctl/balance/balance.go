// Package balance implements ctl balance, which plans, verifies and runs token moves.
//
// It reads a ring from a Helenus node, from any CQL node, from a file or from pasted nodetool output (ring.go), turns
// flags into a goal (goal.go), and prints the result as tables and pictures (show.go) or as a nodetool script
// (script.go). The planning itself is in helenus/balance and its subpackages.
package balance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sync/errgroup"

	"helenus/balance"
	"helenus/balance/live"
	"helenus/balance/planner"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/report"
)

// Module returns the balance command.
func Module() cli.Module {
	return cli.Module{Commands: func(c *cli.Context) []*cobra.Command {
		return cli.InTopic(cli.TopicTopology,
			cli.Define("balance", "Plan, verify and run token moves that balance the ring",
				"ctl balance plan\nctl balance run", balanceCmd(c)),
		)
	}}
}

// Exit codes of ctl balance, in addition to cli.ExitOK and cli.ExitUsage.
const (
	exitMovesNeeded = 2 // with --check
	exitImpossible  = 3 // no plan exists, or the given plan is invalid
	exitOutdated    = 4 // the ring has changed since the plan was made
)

// balancing holds the flags of ctl balance. Its methods define and run the subcommands.
type balancing struct {
	cli    *cli.Context
	source source
	goal   balance.Goal
	// flagGoal is goal without what the cluster has added, and file is the plan that an argument names.
	flagGoal balance.Goal
	file     *balance.Plan
	text     goalTexts
	check    bool
	color    string
	ascii    bool
	actual   report.NodeLoads // without nodes unless a Helenus cluster has measured it
	planName string           // of file
}

// goalTexts holds the goal's flags as they were typed. readGoal parses them into a balance.Goal.
type goalTexts struct {
	objective            []string
	tolerance, headroom  string
	maxByteSkew          string
	maxBytes, throughput string
	weights, joins       []string
	maxMoves             int
	maxMovesGiven        bool
}

func balanceCmd(c *cli.Context) *cobra.Command {
	b := &balancing{cli: c}
	cmd := cli.Parent(append(b.runs(),
		cli.Define("plan", "Plan the token moves that balance the ring",
			"ctl balance plan --tolerance 5%\nctl balance plan --contact 10.0.0.1 -o commands > balance.sh", b.plan()),
		cli.Define("goal", "Show or set what the cluster's ring is balanced by",
			"ctl balance goal\nctl balance goal --by traffic --tolerance 15% --weight 10.0.0.7=2", b.storedGoal()),
		cli.Define("auto", "Control automatic balancing", "ctl balance auto on", b.automatic()),
		cli.Define("verify PLAN", "Check that a plan is valid, and print its cost and resulting ownership",
			"ctl balance verify plan.json --ring-file ring.json", b.verify()),
		cli.Define("simulate NODES [NODES...]", "Simulate growing the ring to the given node counts, in stages",
			"ctl balance simulate 6 9 12", b.simulate()),
		cli.Define("show [PLAN]", "Show the load of each node and its causes, or the effect of a plan",
			"ctl balance show\nctl balance show plan.json -o svg > plan.svg", b.show()),
	)...)
	cmd.Long = `Plans even out the measured load with few moves and little streaming.

The ring is read from the node at --host, unless --contact, --ring-file or --paste is given.
Output formats (-o): table, json, yaml, svg, commands (a nodetool script for Cassandra).
Exit codes: 0 balanced or planned, 1 usage or connection error, 2 moves needed (--check),
3 impossible, 4 stale plan.`
	// Replace the root command's hook, which would reject output formats such as svg. Each subcommand supports
	// different formats, which balancing.do checks.
	cmd.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error { return c.ApplyConfig(cmd) }
	b.ringFlags(cmd.PersistentFlags())
	return cmd
}

// ringFlags adds the flags that say where the ring is read from, and how it is drawn.
func (b *balancing) ringFlags(f *pflag.FlagSet) {
	b.source.flags(f)
	f.StringVar(&b.color, "color", "auto", "When to use color: auto, always or never (auto respects NO_COLOR)")
	f.BoolVar(&b.ascii, "ascii", false, "Draw with ASCII characters only (the default if the locale is not UTF-8)")
}

// constraintFlags adds the flags that say what a plan must achieve and what it may cost.
func (b *balancing) constraintFlags(f *pflag.FlagSet) {
	g, t := &b.goal, &b.text
	f.StringVar(&g.By, "by", "", "What to balance: bytes, traffic or tokens (default: see ctl balance goal)")
	f.StringVar(&g.Mode, "mode", "", "Ownership to equalize: auto, primary, rack or replicated (default auto)")
	f.StringVar(&g.Racks, "racks", "",
		"Whether racks must alternate around the ring: tiebreak, require or ignore (default tiebreak)")
	f.StringVar(&t.tolerance, "tolerance", "",
		"Allowed deviation from a node's ideal share, such as 5% or 0.05 "+
			"(default: see ctl balance goal; for token shares exact, or 5% with vnodes)")
	f.Uint64Var(&g.Slack, "slack", 0, "Allowed deviation in tokens, in addition to --tolerance")
	f.StringSliceVar(&t.weights, "weight", nil, "Relative share of a node, as node=2 for twice the normal share")
	f.StringSliceVar(&t.joins, "join", nil, "Node to add, as id@dc/rack")
	f.StringSliceVar(&g.Leave, "leave", nil, "Node to remove")
	f.IntVar(&t.maxMoves, "max-moves", 0, "Find the best balance within this many moves")
	f.StringVar(&t.maxBytes, "max-bytes", "", "Find the best balance within this much streaming, such as 500GiB")
	f.StringVar(&g.Cleanup, "cleanup", "",
		"Nodes to clean up after a move: each (all whose ranges changed), needed or deferred "+
			"(default: deferred on Helenus, otherwise each)")
	f.StringVar(&t.headroom, "headroom", "", "Fraction of free disk space to keep free, such as 20%")
}

// constraintFlagNames lists the flags that show accepts only together with a plan.
var constraintFlagNames = []string{"racks", "tolerance", "slack", "weight", "join", "leave", "max-moves", "max-bytes",
	"cleanup", "headroom"}

// goalFlags adds constraintFlags, and the flags that steer the planner.
func (b *balancing) goalFlags(f *pflag.FlagSet) {
	b.constraintFlags(f)
	g, t := &b.goal, &b.text
	f.StringSliceVar(&t.objective, "objective", nil, "Priority order of what to minimize, from moves,bytes,rack")
	f.StringVar(&t.maxByteSkew, "max-byte-skew", "",
		"With --by traffic, how far a node may be taken from its share of bytes (default 50%)")
	f.StringVar(&b.source.sizes, "sizes", "", "How to estimate data sizes: token (uniform), "+
		"load (from node loads) or estimates (measured)")
	f.StringVar(&t.throughput, "throughput", "", "Streaming throughput for time estimates, such as 200MiB/s")
	f.IntVar(&g.Frontier, "frontier", 0, "Also print the best balance for each number of moves up to this one")
	f.BoolVar(&g.Exhaustive, "exhaustive", false,
		"Search for a provably optimal plan (single-token rings of up to 12 nodes)")
	f.BoolVar(&g.NodesDown, "allow-unready", false, "Plan even if a node is down, joining, leaving or moving")
}

func (b *balancing) plan() *cobra.Command {
	cmd := &cobra.Command{
		Long: `By default the plan has the fewest moves and, among those, streams the least data.

Output formats (-o): table, json, yaml, svg, commands (a nodetool script for Cassandra).
Exit codes: 0 balanced or planned, 1 usage or connection error, 2 moves needed (--check), 3
impossible.`,
		Args: cli.MaxArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return b.do(cmd, nil, []string{"table", "json", "yaml", "svg", "commands"},
				func(ctx context.Context, r *balance.Ring) error {
					b.defaultTolerance(r)
					p, err := planUnambiguously(ctx, r, b.goal, planner.MakePlan, haveSameSteps)
					if err != nil {
						return err
					}
					if err := b.showNewPlan(r, p); err != nil {
						return err
					}
					if b.check && len(p.Steps) > 0 {
						return cli.Exit(exitMovesNeeded, nil)
					}
					return nil
				})
		},
	}
	b.goalFlags(cmd.Flags())
	cmd.Flags().BoolVar(&b.check, "check", false, "Exit with code 2 if moves are needed, for use in alerts")
	return cmd
}

func (b *balancing) verify() *cobra.Command {
	cmd := &cobra.Command{
		Long: `The plan may come from any tool. It is checked against the goal that it records; flags add
to that goal or override it.

Output formats (-o): table, json, yaml.
Exit codes: 0 valid, 1 usage or connection error, 3 invalid, 4 stale (the ring has changed
since the plan was made).`,
		Args: exactly(1, "the plan file, or - for standard input"),
		RunE: func(cmd *cobra.Command, args []string) error {
			b.planName = args[0]
			return b.do(cmd, args, []string{"table", "json", "yaml"}, func(ctx context.Context, r *balance.Ring) error {
				p := b.planFor(r)
				v, err := cli.Interruptible(ctx, func() (*balance.Verdict, error) { return balance.Verify(p, r) })
				if err != nil {
					return err
				}
				if err := b.showVerdict(r, p, v); err != nil {
					return err
				}
				return cli.Exit(verdictExitCode(v), nil)
			})
		},
	}
	cmd.Flags().StringVar(&b.source.sizes, "sizes", "",
		"How to estimate data sizes: token, load or estimates; use the same as for the plan")
	b.constraintFlags(cmd.Flags())
	return cmd
}

// verdictExitCode returns the exit code for a verdict.
func verdictExitCode(v *balance.Verdict) int {
	switch {
	case v.Outdated:
		return exitOutdated
	case !v.Valid:
		return exitImpossible
	}
	return cli.ExitOK
}

func (b *balancing) simulate() *cobra.Command {
	cmd := &cobra.Command{
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cli.Usagef("simulate requires the number of nodes to grow to")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			var sizes []int
			for _, a := range args {
				n, err := strconv.Atoi(a)
				if err != nil || n < 1 {
					return cli.Usagef("%q is not a number of nodes", a)
				}
				sizes = append(sizes, n)
			}

			return b.do(cmd, args, []string{"table", "json", "yaml"}, func(ctx context.Context, r *balance.Ring) error {
				if len(b.goal.Join)+len(b.goal.Leave) > 0 {
					return cli.Usagef("simulate chooses the new nodes itself; use plan for --join and --leave")
				}
				b.defaultTolerance(r)
				simulate := func(r *balance.Ring, g balance.Goal) ([]planner.Growth, error) {
					return planner.Simulate(r, g, sizes)
				}
				stages, err := planUnambiguously(ctx, r, b.goal, simulate, haveSameStages)
				if err != nil {
					return err
				}
				return b.showGrowth(r, stages)
			})
		},
	}

	b.goalFlags(cmd.Flags())
	return cmd
}

func (b *balancing) show() *cobra.Command {
	cmd := &cobra.Command{
		Long: `Output formats (-o): table, json, yaml, svg and, with a plan, commands. Without a plan, -o
json prints the ring in the format of --ring-file.`,
		Args: cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			outputs := []string{"table", "json", "yaml", "svg"}
			if len(args) == 1 {
				outputs = append(outputs, "commands")
				b.planName = args[0]
			}

			return b.do(cmd, args, outputs, func(ctx context.Context, r *balance.Ring) error {
				if len(args) == 0 {
					for _, name := range constraintFlagNames {
						if cmd.Flags().Changed(name) {
							return cli.Usagef("--%s requires a plan to show", name)
						}
					}
					return b.showRing(r)
				}

				p := b.planFor(r)
				if _, err := cli.Interruptible(
					ctx,
					func() (any, error) { return nil, verifyAndFill(p, r) },
				); err != nil {
					return err
				}
				return b.showPlan(r, p)
			})
		},
	}

	f := cmd.Flags()
	f.StringVar(&b.source.sizes, "sizes", "", "How to estimate data sizes: token, load or estimates")
	b.constraintFlags(f)
	return cmd
}

func exactly(n int, what string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		if len(args) != n {
			return cli.Usagef("expected %d argument: %s", n, what)
		}
		return nil
	}
}

// do runs a subcommand: it validates the flags, reads the ring, calls act, and maps errors to the exit codes of ctl
// balance. outputs lists the formats that the subcommand supports.
func (b *balancing) do(
	cmd *cobra.Command, args, outputs []string, act func(context.Context, *balance.Ring) error,
) error {
	if err := b.readInput(cmd, args, outputs); err != nil {
		return err
	}
	return b.withRing(cmd, act)
}

// readInput validates the flags, and reads the plan file if there is one.
func (b *balancing) readInput(cmd *cobra.Command, args, outputs []string) error {
	if b.cli.Output == "text" {
		b.cli.Output = "table"
	}
	if !slices.Contains(outputs, b.cli.Output) {
		return cli.Usagef("ctl balance %s does not support output format %q; use one of: %s", cmd.Name(), b.cli.Output,
			strings.Join(outputs, ", "))
	}
	if !slices.Contains([]string{"auto", "always", "never"}, b.color) {
		return cli.Usagef("invalid --color %q; use auto, always or never", b.color)
	}
	planFromStdin := len(args) > 0 && args[0] == "-"
	ringFromStdin := b.source.paste == "-" || b.source.file == "-"
	if planFromStdin && ringFromStdin {
		return cli.Usagef("the plan and the ring cannot both come from standard input")
	}
	if b.cli.Output == "commands" && !b.source.given() {
		return cli.Usagef("-o commands prints a nodetool script for Cassandra, and requires --contact, " +
			"--paste or --ring-file; or use ctl balance run")
	}

	b.text.maxMovesGiven = cmd.Flags().Changed("max-moves")
	if err := b.readGoal(); err != nil {
		return err
	}
	b.flagGoal = b.goal
	if b.planName == "" {
		return nil
	}

	data, err := b.cli.ReadInput(b.planName)
	if err == nil {
		b.file, err = balance.ParsePlan(data)
	}
	return exitOf(err)
}

// withRing reads the ring, which must be measured as it was for the plan file, and calls act.
func (b *balancing) withRing(cmd *cobra.Command, act func(context.Context, *balance.Ring) error) error {
	if b.file != nil {
		b.goal.By = cmp.Or(b.goal.By, b.file.Goal.By)
		if b.goal.By == balance.MeasureTraffic { // the plan's headroom replaces the default
			b.goal.Headroom = cmp.Or(b.goal.Headroom, b.file.Goal.Headroom)
		}
	}
	r, err := b.source.ring(cmd, b.cli, &b.goal)
	if err == nil {
		err = b.checkRingData(cmd, r)
	}
	if err != nil {
		return exitOf(err)
	}
	b.normalizeNodeNames(r)
	if b.source.load != nil {
		b.actual, _ = live.Explain(r, b.source.load, b.goal) // act reports an invalid goal
	}
	return exitOf(act(cmd.Context(), r))
}

// checkRingData rejects commands and flags that need replication, sizes or free space which the ring does not have.
func (b *balancing) checkRingData(cmd *cobra.Command, r *balance.Ring) error {
	makesPlan := cmd.Name() == "plan" || cmd.Name() == "simulate"
	switch {
	case makesPlan && b.source.paste != "" && b.replicationMissing(r):
		return cli.Usagef("the pasted output does not show the replication, and a plan for the wrong factor can make "+
			"the balance worse; paste nodetool ring KEYSPACE, or %s", b.replicationHint())
	case b.goal.Throughput != "" && !r.Measured():
		return cli.Usagef("--throughput requires data sizes; use --sizes load or --contact")
	case b.goal.Headroom != "" && !r.Measured():
		return cli.Usagef("--headroom requires data sizes; use --sizes load, or set bytes_per_token or density in " +
			"the ring file")
	case b.goal.Headroom != "" && !slices.ContainsFunc(r.Nodes, func(n balance.Node) bool { return n.DiskFree != nil }):
		return cli.Usagef("--headroom requires free disk space; set disk_free_bytes in the ring file")
	}
	return nil
}

// exitOf gives err the exit code that ctl balance uses for it. Unlike in other commands, an error must never lead to
// exit code 2, because here that code means that moves are needed.
func exitOf(err error) error {
	var impossible *balance.Impossible
	switch {
	case err == nil, cli.HasExitCode(err):
		return err
	case errors.As(err, &impossible):
		return cli.Exit(exitImpossible, err)
	}
	return cli.Error(err)
}

// inParallel implements balance.For with one worker per CPU.
func inParallel(n int, f func(int)) {
	var g errgroup.Group
	g.SetLimit(runtime.GOMAXPROCS(0))
	for i := range n {
		g.Go(func() error {
			f(i)
			return nil
		})
	}
	_ = g.Wait() // f cannot fail
}

// planFor returns the plan file, with its goal overridden by the flags that were given. If the ring's data sizes or
// replication have changed since the plan was made, it removes the plan's byte counts so that they are recomputed.
// Otherwise any growth of the data would make the plan fail verification.
func (b *balancing) planFor(r *balance.Ring) *balance.Plan {
	p := b.file
	b.override(&p.Goal)
	if (p.RingHash != "" && p.RingHash != r.Hash()) || b.sameSizes(p, r) {
		return p
	}
	p.Summary = balance.Summary{}
	if p.Claims != nil {
		p.Claims.Bytes, p.Claims.RackScore = "", nil
	}
	for i := range p.Steps {
		p.Steps[i].Bytes = ""
	}
	r.Notes = append(r.Notes, "the plan was made for different sizes or replication; "+
		"its byte counts were recomputed instead of checked")
	if b.flagGoal.Cleanup == "" && (p.Goal.Cleanup == "" || p.Goal.Cleanup == balance.CleanupEach) {
		// The set of nodes whose ranges change depends on the replication, which may have changed. Require cleanups
		// only on the nodes that lose data, since the others do not need one.
		p.Goal.Cleanup = balance.CleanupNeeded
	}
	return p
}

// sameSizes reports whether the plan was made with the ring's current sizes and replication. If the plan records no
// ownership, sizes measured on a live cluster are assumed to differ.
func (b *balancing) sameSizes(p *balance.Plan, r *balance.Ring) bool {
	if len(p.Ownership.Before) == 0 {
		return b.source.file != "" || !r.Measured()
	}
	v, err := balance.Verify(&balance.Plan{RingHash: r.Hash()}, r)
	if err != nil || len(v.Ownership.Before) != len(p.Ownership.Before) {
		return false
	}
	for id, now := range v.Ownership.Before {
		if p.Ownership.Before[id].Bytes != now.Bytes {
			return false
		}
	}
	return true
}

// verifyAndFill fails unless a plan is valid, and completes its figures and warnings.
func verifyAndFill(p *balance.Plan, r *balance.Ring) error {
	v, err := balance.Verify(p, r)
	if err != nil {
		return err
	}
	if code := verdictExitCode(v); code != cli.ExitOK {
		return cli.Exit(code, fmt.Errorf("the plan is not valid: %s", reason(v)))
	}
	fill(p, v)
	for _, w := range slices.Concat(r.Notes, v.Warnings) {
		if !slices.Contains(p.Warnings, w) {
			p.Warnings = append(p.Warnings, w)
		}
	}
	return nil
}

// fill completes the plan's missing fields from the verdict.
func fill(p *balance.Plan, v *balance.Verdict) {
	p.Ownership = v.Ownership
	if p.Summary.Bytes == "" {
		p.Summary = balance.Summary{
			Moves:     v.Moves,
			Bytes:     v.Bytes,
			Distance:  v.Distance,
			RackScore: v.RackScore,
			Cleanups:  v.Cleanups,
			PeakDisk:  v.PeakDisk,
			Rewritten: v.Rewritten,
		}
		if t := p.Goal.Throughput.Float(); t > 0 {
			p.Summary.ETA = v.Bytes.Float() / t
		}
	}
	for i := range p.Steps {
		s := &p.Steps[i]
		s.N = i + 1
		if s.Bytes == "" {
			s.Bytes = v.Steps[i].Bytes
		}
	}
}

func reason(v *balance.Verdict) string {
	if v.Step > 0 {
		return fmt.Sprintf("step %d: %s", v.Step, v.Reason)
	}
	return v.Reason
}
