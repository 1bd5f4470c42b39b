package stress

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/textfile"
	"helenus/stress/campaign"
	"helenus/stress/capacity"
	"helenus/stress/classic"
	"helenus/stress/profile"
	"helenus/stress/report"
)

func explainCmd(c *cli.Context) *cobra.Command {
	return &cobra.Command{
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || args[0] == "--help" {
				return cmd.Help()
			}
			if !isClassicCommand(args[0]) {
				args = profileCommandLine(args[0], args[1:])
			}
			s, err := classic.Parse(args)
			if err != nil {
				return classicUsageError(err)
			}
			return withExitCode(campaign.Explain(cmd.Context(), s, localEnv(cmd.Context(), c)))
		},
	}
}

// profileCommandLine builds a cassandra-stress command line from a profile and optional further arguments.
func profileCommandLine(file string, more []string) []string {
	line := []string{"user", "profile=" + file}
	if !slices.ContainsFunc(more, func(w string) bool { return strings.HasPrefix(strings.ToLower(w), "ops") }) {
		line = append(line, "ops(insert=1)")
	}
	return append(line, more...)
}

func initCmd(c *cli.Context) *cobra.Command {
	return &cobra.Command{
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || args[0] == "--help" {
				return cmd.Help()
			}
			keyspace, table, ok := strings.Cut(args[0], ".")
			if !ok {
				return cli.Usagef("%q is not a table name such as shop.orders", args[0])
			}
			if err := checkConnectOptions(args[1:]); err != nil {
				return err
			}
			readArgs := append([]string{"read", "n=1"}, args[1:]...)
			readArgs = append(readArgs, "-log", "no-settings")
			s, err := classic.Parse(readArgs)
			if err != nil {
				return classicUsageError(err)
			}
			env, err := campaignEnv(cmd.Context(), c, s)
			if err != nil {
				return err
			}
			return withExitCode(campaign.Profile(cmd.Context(), s, env, strings.Trim(keyspace, `"`),
				strings.Trim(table, `"`)))
		},
	}
}

// checkConnectOptions rejects all options except those for connecting to a cluster.
func checkConnectOptions(args []string) error {
	connecting := []string{"-node", "-port", "-mode", "-transport", "-credentials-file"}
	for i, a := range args {
		if (i == 0 || strings.HasPrefix(a, "-")) && !slices.Contains(connecting, strings.ToLower(a)) {
			return cli.Usagef("%s does not apply to init, which accepts only %s", a, strings.Join(connecting, " "))
		}
	}
	return nil
}

func exampleCmd(c *cli.Context) *cobra.Command {
	names := profile.Examples()
	return &cobra.Command{
		Long:      "Available examples: " + strings.Join(names, ", ") + ".",
		ValidArgs: names,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cmd.Help()
			}
			data := profile.Example(args[0])
			if data == nil || len(args) > 1 {
				return cli.Usagef("unknown example %s; use one of: %s", strings.Join(args, " "),
					strings.Join(names, ", "))
			}
			_, err := c.Out.Write(data)
			return err
		},
	}
}

func capacityCmd(c *cli.Context) *cobra.Command {
	return &cobra.Command{
		Long: `COMMAND LINE is a cassandra-stress command line without a rate or duration.

  --slo GOALS    Objectives to meet, such as p99<10ms,read.p99.9<20ms,mean<2ms,errors<0.1%
  --from RATE    First rate to try, in operations per second (default 100)
  --trial TIME   How long to run each rate (default 10s)

To find how many nodes a rate needs, use ctl size.`,
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			flags := map[string]string{"--slo": "", "--target": "", "--trial": "10s", "--from": "100"}
			rest, err := extractFlags(args, flags)
			if err != nil {
				return err
			}
			if len(rest) == 0 || rest[0] == "--help" {
				return cmd.Help()
			}
			if flags["--target"] != "" {
				return cli.Usagef("--target was removed; ctl size PROFILE --rate RATE finds the number of nodes")
			}
			aim := campaign.CapacityOptions{}
			aim.Goals, err = capacity.ParseGoals(flags["--slo"])
			if err != nil {
				return cli.Usagef("--slo: %v", err)
			}
			first, err := number(strings.TrimSuffix(flags["--from"], "/s"))
			if err != nil || first == 0 {
				return cli.Usagef("--from %s is not a positive rate", flags["--from"])
			}
			aim.First = float64(first)
			aim.Trial, err = time.ParseDuration(flags["--trial"])
			if err != nil || aim.Trial < time.Second {
				return cli.Usagef("--trial %s: must be at least 1s", flags["--trial"])
			}
			s, env, err := classicLine(cmd.Context(), c, rest)
			if err != nil {
				return err
			}
			s.Line = "capacity " + classic.Shown(args)
			return withExitCode(campaign.Capacity(cmd.Context(), s, env, aim))
		},
	}
}

// extractFlags removes the flags named in the map from a cassandra-stress command line, wherever they appear, and
// stores their values in the map.
func extractFlags(args []string, flags map[string]string) (rest []string, err error) {
	for ; len(args) > 0; args = args[1:] {
		name, value, ok := strings.Cut(args[0], "=")
		if _, known := flags[name]; !known {
			rest = append(rest, args[0])
			continue
		}
		if !ok {
			if len(args) == 1 {
				return nil, cli.Usagef("%s needs a value", name)
			}
			value, args = args[1], args[1:]
		}
		flags[name] = value
	}
	return rest, nil
}

func classicLine(ctx context.Context, c *cli.Context, args []string) (*classic.Settings, campaign.Env, error) {
	s, err := classic.Parse(args)
	if err != nil {
		return nil, campaign.Env{}, classicUsageError(err)
	}
	if len(s.Mix) == 0 {
		return nil, campaign.Env{}, cli.Usagef("%s is not a workload", s.Command)
	}
	env, err := campaignEnv(ctx, c, s)
	return s, env, err
}

func compareCmd(c *cli.Context) *cobra.Command {
	return &cobra.Command{
		Long: `The files are the output of --json. With --nodes, the same workload runs on two clusters
alternately. The exit code is 1 if the second is worse.

  --slice TIME   Length of each cluster's time slice (default 5s)
  --rounds N     Number of slices per cluster (default 6)`,
		DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || args[0] == "--help" {
				return cmd.Help()
			}
			var runs [2]*report.Series
			var err error
			if args[0] == "--nodes" {
				runs, err = interleaved(cmd.Context(), c, args)
			} else {
				runs, err = readRuns(args)
			}
			if err != nil {
				return err
			}
			if err = campaign.CompareRuns(c.Out, runs[0], runs[1]); errors.Is(err, campaign.ErrWorse) {
				return cli.ErrReported
			}
			return withExitCode(err)
		},
	}
}

func readRuns(files []string) (runs [2]*report.Series, err error) {
	if len(files) != 2 {
		return runs, cli.Usagef("compare requires two files, got %d", len(files))
	}
	for i, name := range files {
		data, err := textfile.ReadUpTo(name, textfile.DataBytesMax)
		if err != nil {
			return runs, cli.Error(err)
		}
		var file struct{ Runs []*report.Series }
		if err := json.Unmarshal(data, &file); err != nil || len(file.Runs) == 0 || file.Runs[len(file.Runs)-1] == nil {
			return runs, cli.Errorf("%s is not a result file written by ctl stress --json", name)
		}
		runs[i] = file.Runs[len(file.Runs)-1]
	}
	return runs, nil
}

func interleaved(ctx context.Context, c *cli.Context, args []string) (runs [2]*report.Series, err error) {
	var nodes []string
	for len(args) > 1 && args[0] == "--nodes" {
		nodes = append(nodes, args[1])
		args = args[2:]
	}
	flags := map[string]string{"--slice": "5s", "--rounds": "6"}
	if args, err = extractFlags(args, flags); err != nil {
		return runs, err
	}
	slice, err1 := time.ParseDuration(flags["--slice"])
	rounds, err2 := strconv.Atoi(flags["--rounds"])
	if errors.Join(err1, err2) != nil || slice < 100*time.Millisecond || rounds < 1 || len(nodes) != 2 {
		return runs, cli.Usagef("compare requires --nodes twice, a --slice of at least 100ms, and --rounds " +
			"of at least 1")
	}
	var lines [2]*classic.Settings
	var envs [2]campaign.Env // a stored password must stay with the TLS settings of its own cluster
	for i, n := range nodes {
		lines[i], envs[i], err = classicLine(ctx, c, append(slices.Clone(args), "-node", n))
		if err != nil {
			return runs, err
		}
	}
	runs, err = campaign.Interleaved(ctx, lines, envs, rounds, slice)
	return runs, withExitCode(err)
}
