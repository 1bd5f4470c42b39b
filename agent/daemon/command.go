package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"helenus"
	"helenus/agent/config"
	"helenus/internal/manual"
)

// Run executes a command line of helenus-agent. A node runs until ctx ends.
func (p Program) Run(ctx context.Context, args []string) error {
	root := p.command(args)
	root.SetOut(os.Stdout)
	return root.ExecuteContext(ctx)
}

// nodeFlags is a command line of helenus-agent without a command.
type nodeFlags struct {
	file                  string
	set                   overrides
	check, checkHost, all bool
	version               bool
}

// command returns the tree of commands, ready to execute args.
func (p Program) command(args []string) *cobra.Command {
	x := nodeFlags{set: overrides{}}
	root := define("helenus-agent", "Run a Helenus node in the foreground", `
The configuration uses the keys of cassandra.yaml; see docs/operations/configuration.md. The
commands init and join write it. To manage a running node, use ctl.

Exit codes: 1 a failure that may be temporary, 4 the node was removed from the cluster, 5 its data
is out of date, 6 it has no key or its configuration is invalid.`, `
  helenus-agent --config /etc/helenus/helenus.yaml
  helenus-agent --config helenus.yaml --set num_tokens=4 --check`)
	root.SilenceErrors, root.SilenceUsage = true, true
	root.SuggestionsMinimumDistance = 2
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return fmt.Errorf("%w; see %s --help", err, cmd.CommandPath())
	})
	root.PersistentFlags().BoolP("help", "h", false, "Show help for the command")

	f := root.Flags()
	f.StringVar(&x.file, "config", "", "Read the configuration from this `file` (default "+defaultConfigPath+")")
	f.BoolVar(&x.check, "check", false,
		"Validate the configuration and the files it names, print the settings that differ from the defaults, and exit")
	f.BoolVar(&x.checkHost, "check-host", false, "Like --check, and also check this host's addresses, ports and "+
		"directories (implied by --check for a file in "+filepath.Dir(defaultConfigPath)+")")
	f.BoolVar(&x.all, "all", false, "With --check, also print the settings that have their default values")
	f.BoolVar(&x.version, "version", false, "Print the version and exit")
	x.set.addFlag(root, "Override a setting")

	root.Args = noArgs
	root.RunE = func(cmd *cobra.Command, _ []string) error {
		x.file = findConfig(x.file)
		switch {
		case x.version:
			_, err := fmt.Fprint(cmd.OutOrStdout(), formatVersion(p.Version))
			return err
		case x.check || x.checkHost:
			return asServiceUser(x.file, nil, func() error { return validate(cmd.OutOrStdout(), &x, p.Now) })
		case x.all:
			return errors.New("--all needs --check")
		}
		return p.runNode(cmd.Context(), &x, args)
	}

	root.AddCommand(p.initCommand(), p.joinCommand(), p.recoverCommand(), ringCommand(), manCommand())
	root.SetArgs(withDoubleDashes(root, args))
	return root
}

// define returns a command whose help has the layout of ctl's. details and examples start with a line break.
func define(use, summary, details, examples string) *cobra.Command {
	return &cobra.Command{
		Use:     use,
		Short:   summary,
		Long:    strings.TrimSpace(summary + ".\n" + details),
		Example: strings.TrimPrefix(examples, "\n"),
	}
}

func noArgs(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
		return fmt.Errorf("unexpected argument %q; did you mean %s?", args[0], strings.Join(near, " or "))
	}
	return fmt.Errorf("unexpected argument %q; see %s --help", args[0], cmd.CommandPath())
}

func manCommand() *cobra.Command {
	cmd := define("man <directory>", "Write man pages for all commands to a directory", "", `
  helenus-agent man ./man`)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) != 1 {
			return errors.New("man requires a directory")
		}
		return manual.Write(cmd.Root(), args[0], helenus.Version)
	}
	return cmd
}

// withDoubleDashes rewrites flags such as -config to --config, because helenus-agent accepts both spellings. It leaves
// the values of flags alone.
func withDoubleDashes(root *cobra.Command, args []string) []string {
	cmd := root
	if len(args) > 0 {
		cmd, _, _ = root.Find(args[:1]) // root, unless that is a command
	}

	out := append([]string{}, args...) // for nil, cobra would read os.Args
	for i := 0; i < len(out) && out[i] != "--"; i++ {
		name, _, hasValue := strings.Cut(strings.TrimLeft(out[i], "-"), "=")
		flag := cmd.Flag(name)
		if flag == nil || !strings.HasPrefix(out[i], "-") {
			continue
		}
		if !strings.HasPrefix(out[i], "--") {
			out[i] = "-" + out[i]
		}
		if !hasValue && flag.NoOptDefVal == "" {
			i++
		}
	}
	return out
}

// overrides collects --set name=value.
type overrides map[string]string

// addFlag adds --set to cmd, with completion of the names of settings.
func (o overrides) addFlag(cmd *cobra.Command, purpose string) {
	cmd.Flags().Func("set", purpose+", as `name=value` (repeatable)", func(text string) error {
		name, value, ok := strings.Cut(text, "=")
		if !ok {
			return errors.New("expected name=value")
		}
		o[name] = value
		return nil
	})
	_ = cmd.RegisterFlagCompletionFunc("set", completeSetting) // fails only for an unknown flag
}

func completeSetting(_ *cobra.Command, _ []string, prefix string) (names []string, _ cobra.ShellCompDirective) {
	for _, name := range config.Names() {
		if strings.HasPrefix(name, prefix) {
			names = append(names, name+"=")
		}
	}
	return names, cobra.ShellCompDirectiveNoSpace | cobra.ShellCompDirectiveNoFileComp
}

// givenFlags returns the names of the flags on the command line.
func givenFlags(cmd *cobra.Command) map[string]bool {
	given := map[string]bool{}
	cmd.Flags().Visit(func(f *pflag.Flag) { given[f.Name] = true })
	return given
}

// firstGiven returns the first of names that is on the command line, or "".
func firstGiven(cmd *cobra.Command, names ...string) string {
	if i := slices.IndexFunc(names, cmd.Flags().Changed); i >= 0 {
		return names[i]
	}
	return ""
}
