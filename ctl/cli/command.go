package cli

import (
	"context"
	"errors"
	"io"
	"strings"

	"github.com/spf13/cobra"
)

// Topic is a heading in the command list of ctl help all.
type Topic string

// The help topics.
const (
	TopicStart      Topic = "Local clusters and clients"
	TopicCluster    Topic = "Cluster status"
	TopicStatistics Topic = "Statistics"
	TopicLifecycle  Topic = "Node lifecycle"
	TopicTopology   Topic = "Topology changes"
	TopicRepair     Topic = "Repair, indexes and views"
	TopicSSTables   Topic = "SSTables"
	TopicCompaction Topic = "Compaction"
	TopicBackup     Topic = "Snapshots, backups and changefeeds"
	TopicHints      Topic = "Hints and batchlog"
	TopicGossip     Topic = "Gossip"
	TopicCaches     Topic = "Caches"
	TopicSettings   Topic = "Runtime settings"
	TopicSecurity   Topic = "Security"
	TopicOther      Topic = "Other"
)

// topics is the order of the headings.
var topics = []Topic{
	TopicStart, TopicCluster, TopicStatistics, TopicLifecycle, TopicTopology, TopicRepair, TopicSSTables,
	TopicCompaction, TopicBackup, TopicHints, TopicGossip, TopicCaches, TopicSettings, TopicSecurity, TopicOther,
}

// BringBackDeletedHelp is the help of --bring-back-deleted, in all commands that add SSTables to a table.
const BringBackDeletedHelp = "Load the SSTables even if that may resurrect deleted rows whose tombstones were purged"

// InTopic lists top-level commands under a topic, and returns them.
func InTopic(topic Topic, cmds ...*cobra.Command) []*cobra.Command {
	for _, cmd := range cmds {
		cmd.GroupID = string(topic)
	}
	return cmds
}

// Define names and documents cmd, and returns it.
//
// use is the name followed by the positional arguments. summary starts with a verb, has no final period, and must make
// sense on its own. examples has one complete command line per line, optionally followed by a # comment; a test checks
// that each of them parses. If cmd.Long is set, it continues the summary and must not repeat it.
func Define(use, summary, examples string, cmd *cobra.Command) *cobra.Command {
	cmd.Use = use
	cmd.Short = summary
	cmd.Example = indent(examples)
	cmd.Long = strings.TrimSpace(summary + ".\n\n" + cmd.Long)
	return cmd
}

func indent(text string) string { return "  " + strings.ReplaceAll(text, "\n", "\n  ") }

// finishHelp adds the topic headings, and documents the commands and flags that cobra generates. It must run after all
// other commands have been added.
func (c *Context) finishHelp(root *cobra.Command) {
	for _, topic := range topics {
		root.AddGroup(&cobra.Group{ID: string(topic), Title: string(topic) + ":"})
	}
	root.SetHelpCommandGroupID(string(TopicOther))
	root.SetCompletionCommandGroupID(string(TopicOther))
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	if root.Version != "" {
		root.Flags().BoolP("version", "v", false, "Print the version of ctl")
	}
	for _, cmd := range root.Commands() {
		switch cmd.Name() {
		case "help":
			cmd.Long = ""
			Define("help [command | all]", "Show help for a command, or list all commands",
				"ctl help repair schedule\nctl help all", cmd)
			c.shortenHelp(root, cmd)
		case "completion":
			cmd.Short, cmd.Example = "Generate a shell completion script", indent("ctl completion bash")
			for _, shell := range cmd.Commands() {
				shell.Example = indent(shell.CommandPath())
				shell.Flags().Lookup("no-descriptions").Usage = "Omit descriptions from completions"
			}
		}
	}
	addDetails(root)
}

// Parent returns a command that only groups subcommands. Run by itself, it prints its help.
func Parent(subcommands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			var names []string
			for _, sub := range cmd.Commands() {
				if sub.IsAvailableCommand() {
					names = append(names, sub.Name())
				}
			}
			return Usagef("unknown %s command %q; use one of: %s", cmd.Name(), args[0], strings.Join(names, ", "))
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(subcommands...)
	return cmd
}

// Query returns a command without arguments that prints the result of fetch.
func Query[T any](c *Context, fetch func(context.Context) (T, error), text func(io.Writer, T)) *cobra.Command {
	return &cobra.Command{
		Args: MaxArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error { return PrintResult(cmd.Context(), c, fetch, text) },
	}
}

// HealthCheck adapts cmd to monitoring systems, and returns it. cmd reports its verdict with Exit. All other errors
// exit with ExitUnknown, because their usual codes would pass for a verdict.
func HealthCheck(cmd *cobra.Command) *cobra.Command {
	type step = func(*cobra.Command, []string) error
	guard := func(run step) step {
		return func(cmd *cobra.Command, args []string) error {
			err := run(cmd, args)
			if err == nil || errors.As(err, new(exitError)) {
				return err
			}
			return Exit(ExitUnknown, err)
		}
	}
	cmd.Args, cmd.RunE = guard(cmd.Args), guard(cmd.RunE)
	cmd.PersistentPreRunE = guard(func(cmd *cobra.Command, args []string) error {
		return cmd.Root().PersistentPreRunE(cmd, args)
	})
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return Exit(ExitUnknown, err) })
	return cmd
}

// MaxArgs returns a validator that applies CheckMaxArgs.
func MaxArgs(n int) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error { return CheckMaxArgs(args, n) }
}

// CheckMaxArgs returns nodetool's usage error if there are more than n arguments.
func CheckMaxArgs(args []string, n int) error {
	if len(args) > n {
		return Usagef("Found unexpected parameters: %v", args[n:])
	}
	return nil
}
