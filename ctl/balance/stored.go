package balance

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

// storedGoal is ctl balance goal.
func (b *balancing) storedGoal() *cobra.Command {
	var by, tolerance, sizeMin string
	var weights, windows []string
	cmd := &cobra.Command{
		Long: `The goal is stored in the cluster. Plans, runs, automatic balancing, ctl doctor and joining
nodes all use it. A node's share follows its disk capacity for bytes, and its cores for traffic,
unless it has a weight.`,
		Args: cli.MaxArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			given := cmd.Flags().Changed
			change := report.BalanceGoalChange{Weights: map[string]string{}}
			if !slices.ContainsFunc([]string{"by", "tolerance", "weight", "window", "min-size"}, given) {
				return b.askGoal(cmd.Context(), nil, printGoal)
			}

			if given("by") {
				change.By = &by
			}
			if given("window") {
				change.Windows = new(slices.DeleteFunc(windows, func(w string) bool { return w == "always" }))
			}
			if given("tolerance") {
				fraction, _ := parseFraction(tolerance)
				value, err := strconv.ParseFloat(string(fraction), 64)
				change.Tolerance = &value
				if err != nil || value == 0 {
					return cli.Usagef("--tolerance %q is not a fraction above 0, such as 5%% or 0.05", tolerance)
				}
			}

			for _, w := range weights {
				node, weight, _ := cutLast(w, "=")
				change.Weights[b.cli.ResolveNodeName(cmd.Context(), node)] = weight
				if weight == "" {
					return cli.Usagef("--weight %q is not node=number or node=auto", w)
				}
			}
			change.BytesMin, err = optionalSize("min-size", sizeMin)
			if err != nil {
				return err
			}

			return b.askGoal(cmd.Context(), &change, printGoal)
		},
	}

	f := cmd.Flags()
	f.StringVar(&by, "by", "", "What to balance: bytes, traffic or tokens")
	f.StringVar(&tolerance, "tolerance", "", "Allowed deviation from a node's share, such as 10%")
	f.StringSliceVar(
		&weights,
		"weight",
		nil,
		"Share of a node, as node=2 for twice that of a typical node, or node=auto",
	)
	f.StringSliceVar(
		&windows,
		"window",
		nil,
		"Period in UTC during which moves may start, such as 22:00-06:00, or always",
	)
	f.StringVar(&sizeMin, "min-size", "", "Average data per node below which token shares are balanced, or default")
	return cmd
}

// optionalSize parses a size for report.BalanceGoalChange. It returns nil, which leaves the setting unchanged, if text
// is empty, and zero for "default".
func optionalSize(flag, text string) (*int64, error) {
	switch text {
	case "":
		return nil, nil
	case "default":
		return new(int64), nil
	}
	amount, _ := parseBytes(text)
	bytes, err := strconv.ParseInt(string(amount), 10, 64)
	if err != nil || bytes == 0 {
		return nil, cli.Usagef("--%s %q is not a size such as 500GiB", flag, text)
	}
	return &bytes, nil
}

// automatic is ctl balance auto.
func (b *balancing) automatic() *cobra.Command {
	var after time.Duration
	var budget string
	on := &cobra.Command{
		Long: `The cluster starts a run when a node has been near or beyond the tolerance of ctl balance goal
for some time. There is at most one run per day. It waits for topology changes and restores.`,
		Args: cli.MaxArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			change := report.BalanceGoalChange{Automatic: new(true)}
			if cmd.Flags().Changed("after") {
				change.AfterSeconds = new(int64(after / time.Second))
				if after < time.Second {
					return cli.Usagef("--after must be at least 1s")
				}
			}
			change.BudgetBytes, err = optionalSize("budget", budget)
			if err != nil {
				return err
			}
			return b.askGoal(cmd.Context(), &change, printAutomatic)
		},
	}

	on.Flags().DurationVar(&after, "after", 0, "How long a skew must last before a run starts (initially 3h)")
	on.Flags().StringVar(&budget, "budget", "",
		"Most data to stream and rewrite per day, such as 2TiB, or default for the size of the cluster's data")

	ask := func(change *report.BalanceGoalChange) *cobra.Command {
		return &cobra.Command{
			Args: cli.MaxArgs(0),
			RunE: func(cmd *cobra.Command, _ []string) error { return b.askGoal(cmd.Context(), change, printAutomatic) },
		}
	}
	return cli.Parent(
		cli.Define("on", "Enable automatic balancing", "ctl balance auto on --budget 2TiB", on),
		cli.Define("off", "Disable automatic balancing, after the current move", "ctl balance auto off",
			ask(&report.BalanceGoalChange{Automatic: new(false)})),
		cli.Define("status", "Print what automatic balancing sees and waits for", "ctl balance auto status", ask(nil)))
}

// askGoal prints the stored goal, after a change if there is one.
func (b *balancing) askGoal(
	ctx context.Context, change *report.BalanceGoalChange, text func(io.Writer, report.BalanceGoalStatus),
) error {
	if b.source.given() {
		return cli.Usagef("the goal is stored in the cluster at --host; omit --contact, --paste and --ring-file")
	}
	return cli.PrintResult(ctx, b.cli, func(ctx context.Context) (report.BalanceGoalStatus, error) {
		if change == nil {
			return operation.BalanceGoal.Ask(ctx, b.cli.Node(), report.Empty{})
		}
		return operation.SetBalanceGoal.Ask(ctx, b.cli.Node(), *change)
	}, text)
}

func printField(w io.Writer, name, format string, args ...any) {
	fmt.Fprintf(w, "%-11s: %s\n", name, fmt.Sprintf(format, args...))
}

func printGoal(w io.Writer, s report.BalanceGoalStatus) {
	g := s.Goal.WithDefaults()
	printField(w, "Goal", "%s within %.4g%% of each node's share", g.By, 100*g.Tolerance)
	var weights []string
	for host, address := range s.Addresses {
		weights = append(weights, address+"="+g.Weights[host])
	}
	slices.Sort(weights)
	rest := map[string]string{"bytes": "by disk capacity", "traffic": "by cores", "tokens": "equal"}[g.By]
	if len(weights) > 0 {
		rest = "the others " + rest
	}
	printField(w, "Shares", "%s", strings.Join(append(weights, rest), ", "))
	if len(g.Windows) > 0 {
		printField(w, "Window", "%s UTC", strings.Join(g.Windows, ", "))
	}
	if s.Goal.BytesMin > 0 {
		printField(w, "Measured", "from %s per node", bytesize.Format(g.BytesMin))
	}
	printAutomatic(w, s)
}

func printAutomatic(w io.Writer, s report.BalanceGoalStatus) {
	g := s.Goal.WithDefaults()
	state := "off"
	if g.Automatic {
		budget := "the size of the data"
		if g.BudgetBytes > 0 {
			budget = bytesize.Format(g.BudgetBytes)
		}
		state = fmt.Sprintf(
			"on, for a skew that lasts %s; streams and rewrites at most %s per day",
			duration(float64(g.AfterSeconds)),
			budget,
		)
	}
	printField(w, "Automatic", "%s", state)
	if s.Watch.Skew != nil {
		printField(w, "Skew", "%s, since %s", s.Watch.Skew, s.Watch.Skew.Since.Format(time.RFC3339))
	}
	if s.Running {
		printField(w, "Running", "see ctl balance status")
	} else if s.Watch.Waiting != "" {
		printField(w, "Waiting", "%s", s.Watch.Waiting)
	}
}
