package nodetool

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

func configCmd(c *cli.Context) *cobra.Command {
	var hot bool
	get := &cobra.Command{
		Long: "Each name is matched as a prefix. Without a name, all settings are printed.",
		RunE: func(cmd *cobra.Command, args []string) error {
			all, err := operation.Settings.Ask(cmd.Context(), c.Node(), report.Empty{})
			if err != nil {
				return err
			}

			some := report.Settings{Settings: []report.Setting{}}
			for _, s := range all.Settings {
				hasPrefix := func(prefix string) bool { return strings.HasPrefix(s.Name, prefix) }
				nameMatches := len(args) == 0 || slices.ContainsFunc(args, hasPrefix)
				if nameMatches && (!hot || s.Hot) {
					some.Settings = append(some.Settings, s)
				}
			}

			if len(some.Settings) == 0 {
				return cli.Usagef("no setting starts with %s", strings.Join(args, " or "))
			}
			return c.Print(some, func(w io.Writer) { printSettings(w, some.Settings) })
		},
	}
	get.Flags().BoolVar(&hot, "hot", false, "Print only settings that can be changed at runtime")

	cmd := cli.Parent(
		cli.Define("get [name...]", "Print the current settings and the source of each value",
			"ctl config get compaction", get),
		cli.Define("set <name> <value>", "Change a setting on one node until it restarts, or for the whole cluster",
			"ctl config set read_request_timeout 7s\nctl config set --persist read_request_timeout 7s",
			configSetCmd(c)),
		cli.Define("unset <name>", "Remove a change that ctl config set has made",
			"ctl config unset --persist read_request_timeout", configUnsetCmd(c)),
	)
	for _, sub := range cmd.Commands() {
		sub.ValidArgsFunction = settingCompleter(c)
	}
	return cmd
}

func configSetCmd(c *cli.Context) *cobra.Command {
	var persist bool
	cmd := &cobra.Command{
		Long: "A persisted value overrides the configuration file, the environment and flags on all nodes, including " +
			"those that are down or join later. A change without --persist overrides it on one node.",
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case len(args) != 2:
				return cli.Usagef("config set requires a name and a value")
			case !persist:
				return changeSetting(cmd.Context(), c, args[0], args[1])
			}
			return cli.PrintResult(cmd.Context(), c, func(ctx context.Context) (report.Settings, error) {
				return operation.PersistSetting.Ask(ctx, c.Node(), report.SettingChange{Name: args[0], Value: args[1]})
			}, printNothing)
		},
	}
	cmd.Flags().BoolVar(&persist, "persist", false, "Change the setting on all nodes, and keep it across restarts")
	return cmd
}

func configUnsetCmd(c *cli.Context) *cobra.Command {
	var persisted bool
	cmd := &cobra.Command{
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return cli.Usagef("config unset requires a name")
			}
			return cli.PrintResult(cmd.Context(), c, func(ctx context.Context) (report.Settings, error) {
				return operation.UnsetSetting.Ask(ctx, c.Node(),
					report.SettingRemoval{Name: args[0], Persisted: persisted})
			}, printNothing)
		},
	}
	cmd.Flags().BoolVar(&persisted, "persist", false, "Remove the value that is persisted for the cluster")
	return cmd
}

func printSettings(w io.Writer, settings []report.Setting) {
	rows := [][]string{}
	for _, s := range settings {
		rows = append(rows, []string{s.Name, s.Value, s.From})
	}
	cli.WriteTable(w, []string{"name", "value", "from"}, rows)
}

// changeSetting changes one setting on the node. Like nodetool, it prints nothing as text. With -o json or -o yaml, it
// prints the new value.
func changeSetting(ctx context.Context, c *cli.Context, name, value string) error {
	return cli.PrintResult(ctx, c, func(ctx context.Context) (report.Settings, error) {
		return operation.ChangeSetting.Ask(ctx, c.Node(), report.SettingChange{Name: name, Value: value})
	}, printNothing)
}

// settingAmount returns the numeric value of a runtime setting, in the unit of report.Setting.Amount.
func settingAmount(ctx context.Context, c *cli.Context, name string) (int64, error) {
	all, err := operation.Settings.Ask(ctx, c.Node(), report.Empty{})
	if err != nil {
		return 0, err
	}
	for _, s := range all.Settings {
		if s.Name == name && s.Amount != nil {
			return *s.Amount, nil
		}
	}
	return 0, report.Errorf(report.Unsupported, "the node does not report the setting %s", name)
}

func getSettingCmd(c *cli.Context, name string, layout func(int64) string) *cobra.Command {
	return cli.Query(c, func(ctx context.Context) (int64, error) { return settingAmount(ctx, c, name) },
		func(w io.Writer, n int64) { fmt.Fprintln(w, layout(n)) })
}

func getCompactionThroughputCmd(c *cli.Context) *cobra.Command {
	var exact bool
	cmd := getSettingCmd(c, "compaction_throughput", func(n int64) string {
		if exact {
			return fmt.Sprintf("Current compaction throughput: %s MiB/s", javaDouble(float64(n)/(1<<20)))
		}
		return fmt.Sprintf("Current compaction throughput: %d MB/s", n>>20)
	})
	cmd.Flags().BoolVarP(&exact, "precise-mib", "d", false, "Print the exact value in MiB/s, with decimals")
	return cmd
}

func decimal(n int64) string { return strconv.FormatInt(n, 10) }

func setNumberCmd(c *cli.Context, name string, text func(int64) string) *cobra.Command {
	return &cobra.Command{
		Args: cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				_, parameter, _ := strings.Cut(cmd.Use, " ")
				return missing(strings.Trim(parameter, "<>"))
			}
			n, err := strconv.ParseInt(args[0], 10, 32)
			if err != nil || n < 0 {
				return cli.Usagef("%s: %q is not a non-negative integer", name, args[0])
			}
			return changeSetting(cmd.Context(), c, name, text(n))
		},
	}
}

// switchSettingCmd returns a command that sets a setting to a fixed value.
func switchSettingCmd(c *cli.Context, name, value string) *cobra.Command {
	return &cobra.Command{
		Args: cli.MaxArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return changeSetting(cmd.Context(), c, name, value)
		},
	}
}

func statusBackupCmd(c *cli.Context) *cobra.Command {
	return cli.Query(c, func(ctx context.Context) (bool, error) {
		all, err := operation.Settings.Ask(ctx, c.Node(), report.Empty{})
		return slices.ContainsFunc(all.Settings, func(s report.Setting) bool {
			return s.Name == "incremental_backups" && s.Value == "true"
		}), err
	}, func(w io.Writer, on bool) { fmt.Fprintln(w, running(on)) })
}

// timeouts maps nodetool's timeout types to setting names.
var timeouts = map[string]string{
	"read":          "read_request_timeout",
	"range":         "range_request_timeout",
	"write":         "write_request_timeout",
	"counterwrite":  "counter_write_request_timeout",
	"cascontention": "cas_contention_timeout",
	"truncate":      "truncate_request_timeout",
	"misc":          "request_timeout",
}

func timeoutOf(kind string) (string, error) {
	name, ok := timeouts[kind]
	if !ok {
		return "", cli.Usagef("Timeout type requires one of (%s)",
			strings.Join(slices.Sorted(maps.Keys(timeouts)), ", "))
	}
	return name, nil
}

func getTimeoutCmd(c *cli.Context) *cobra.Command {
	return &cobra.Command{
		Args: cli.MaxArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, err := timeoutOf(first(args))
			if err != nil {
				return err
			}
			n, err := settingAmount(cmd.Context(), c, name)
			if err != nil {
				return err
			}
			return c.Print(n, func(w io.Writer) { fmt.Fprintf(w, "Current timeout for type %s: %d ms\n", args[0], n) })
		},
	}
}

func setTimeoutCmd(c *cli.Context) *cobra.Command {
	return &cobra.Command{
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 2 {
				return cli.Usagef("Timeout type followed by value in ms must be specified (example: " +
					"settimeout read 10000)")
			}
			name, err := timeoutOf(args[0])
			if err != nil {
				return err
			}
			n, err := strconv.ParseInt(args[1], 10, 64)
			if err != nil || n < 0 {
				return cli.Usagef("%q is not a number of milliseconds", args[1])
			}
			return changeSetting(cmd.Context(), c, name, fmt.Sprintf("%dms", n))
		},
	}
}

func getTraceProbabilityCmd(c *cli.Context) *cobra.Command {
	return call(c, operation.GetTraceProbability, noArgs, func(w io.Writer, p report.TraceProbability) {
		fmt.Fprintf(w, "Current trace probability: %s\n", javaDouble(p.Probability))
	})
}

func setTraceProbabilityCmd(c *cli.Context) *cobra.Command {
	return call(c, operation.SetTraceProbability, func(args []string) (p report.TraceProbability, err error) {
		p.Probability, err = strconv.ParseFloat(first(args), 64)
		switch {
		case len(args) == 0:
			return p, missing("value")
		case len(args) > 1:
			return p, cli.CheckMaxArgs(args, 1)
		case err != nil || !(p.Probability >= 0 && p.Probability <= 1):
			return p, cli.Usagef("Trace probability must be between 0 and 1")
		}
		return p, nil
	}, printNothing)
}

func getLoggingLevelsCmd(c *cli.Context) *cobra.Command {
	return call(c, operation.GetLoggingLevels, noArgs, func(w io.Writer, l report.LogLevels) {
		fmt.Fprintf(w, "\n%-50s%10s\n", "Logger Name", "Log Level")
		for _, one := range l.Levels {
			fmt.Fprintf(w, "%-50s%10s\n", one.Component, one.Level)
		}
	})
}

func setLoggingLevelCmd(c *cli.Context) *cobra.Command {
	cmd := call(c, operation.SetLoggingLevel, func(args []string) (report.LogLevel, error) {
		r := report.LogLevel{Component: first(args)}
		if len(args) > 1 {
			r.Level = args[1]
		}
		return r, cli.CheckMaxArgs(args, 2)
	}, printNothing)
	cmd.Long = `Components: ROOT, compaction, cql, ring, hints, admin. Levels: DEBUG, INFO, WARN, ERROR,
OFF.
Without a level, the component is reset to its level at startup. Without arguments, all are.`
	return cmd
}
