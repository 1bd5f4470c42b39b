package cli

import (
	"cmp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"helenus/ctl/cli/ctlconfig"
)

// localCommands lists the commands that do not address a cluster, and so ignore ctl.yaml and CTL_* variables.
var localCommands = strings.Fields("up down man help completion clusters login logout tunnel __complete " +
	"__completeNoDesc ccm-dir")

// ConfigFile reads ctl.yaml. If there is none, it returns an empty file whose Path is "".
func (c *Context) ConfigFile() (*ctlconfig.File, error) {
	f, err := ctlconfig.Read(ctlconfig.Find(c.Getenv), c.Getenv("HOME"))
	if err != nil {
		return nil, Usagef("%v", err)
	}
	return f, nil
}

// ApplyConfig sets the flags of cmd that are not on the command line. In order of precedence, the values come from
// environment variables (CTL_HOST, CTL_CQL_USERNAME), the selected cluster in ctl.yaml, and the defaults there. It runs
// before every command; only a command with its own PersistentPreRunE must call it.
func (c *Context) ApplyConfig(cmd *cobra.Command) error {
	words := strings.Fields(cmd.CommandPath())[1:]
	if len(words) == 0 || slices.Contains(localCommands, words[0]) {
		_, err := c.splitHost(cmd.Flags())
		return err
	}
	f, err := c.ConfigFile()
	if err != nil {
		return err
	}
	if key := f.Unknown(func(command []string, flag string) bool {
		return hasFlag(cmd.Root(), command, flag)
	}); key != "" {
		return Usagef("%s: %s is not a ctl flag", f.Path, key)
	}

	// Only the command line and the variables name a node, and they decide whether the cluster's entry applies.
	given, err := c.applyVariables(cmd)
	if err != nil {
		return err
	}
	hasPort, err := c.splitHost(cmd.Flags())
	if err != nil {
		return err
	}
	given["port"] = given["port"] || hasPort

	c.selected = cmp.Or(c.cluster, c.Getenv(clusterVariable))
	r, err := c.selectCluster(cmd.Context(), f, c.selected, given)
	if err != nil {
		return err
	}
	var chosen *ctlconfig.Cluster
	if r != nil {
		chosen = r.cluster
	}
	fromFile := func(flag *pflag.Flag) (from, value string, ok bool) {
		value, ok = f.Flag(chosen, words, flag.Name)
		return f.Path, value, ok
	}
	if err := setFlags(cmd.Flags(), given, fromFile); err != nil {
		return err
	}
	if _, err := c.splitHost(cmd.Flags()); err != nil {
		return err
	}

	c.remindOfCluster(f)
	if r == nil {
		return c.checkLocalNode(cmd.Context(), f)
	}
	return c.useCluster(cmd.Context(), r)
}

// ApplySettings is ApplyConfig with the settings of another file in place of ctl.yaml, so no stored login applies.
// settings receives the flags that the command line and the variables have set, and returns values for the others. An
// empty value is ignored.
func (c *Context) ApplySettings(
	cmd *cobra.Command, file string, settings func(given map[string]bool) (map[string]string, error),
) error {
	given, err := c.applyVariables(cmd)
	if err != nil {
		return err
	}
	values, err := settings(given)
	if err != nil {
		return Usagef("%s: %v", file, err)
	}
	return setFlags(cmd.Flags(), given, func(flag *pflag.Flag) (from, value string, ok bool) {
		return file, values[flag.Name], values[flag.Name] != ""
	})
}

// NamesCluster reports whether --cluster or its variable selects a cluster of ctl.yaml.
func (c *Context) NamesCluster() bool { return c.cluster != "" || c.Getenv(clusterVariable) != "" }

// applyVariables sets flags from their variables, and returns the flags that those or the command line have set.
func (c *Context) applyVariables(cmd *cobra.Command) (map[string]bool, error) {
	words := strings.Fields(cmd.CommandPath())[1:]
	given := map[string]bool{}
	cmd.Flags().Visit(func(flag *pflag.Flag) { given[flag.Name] = true })
	return given, setFlags(cmd.Flags(), given, func(flag *pflag.Flag) (from, value string, ok bool) {
		from, value = c.variable(words, cmd, flag)
		return from, value, value != ""
	})
}

// setFlags sets the flags that are not given yet to the values that lookup finds, and adds them to given.
func setFlags(
	flags *pflag.FlagSet, given map[string]bool, lookup func(*pflag.Flag) (from, value string, ok bool),
) (setErr error) {
	flags.VisitAll(func(flag *pflag.Flag) {
		if given[flag.Name] || setErr != nil || overridden(flags, flag.Name) {
			return
		}
		from, value, ok := lookup(flag)
		if !ok {
			return
		}

		given[flag.Name] = true
		// FlagSet.Set would mark the flag as given on the command line.
		if err := flag.Value.Set(value); err != nil {
			setErr = Usagef("%s: --%s %s: %v", from, flag.Name, value, err)
		}
	})
	return setErr
}

// variable returns the environment variable for a flag and its value. CTL_CQL_USERNAME applies to one command, and
// takes precedence over CTL_USERNAME, which exists only for global flags.
func (c *Context) variable(words []string, cmd *cobra.Command, flag *pflag.Flag) (name, value string) {
	of := func(words ...string) string {
		return strings.ToUpper(strings.ReplaceAll("ctl_"+strings.Join(append(words, flag.Name), "_"), "-", "_"))
	}
	name = of(slices.Clone(words)...)
	if c.Getenv(name) == "" && cmd.Root().PersistentFlags().Lookup(flag.Name) == flag {
		name = of()
	}
	return name, c.Getenv(name)
}

// overridden reports whether the command line has other credentials, which make a configured one inapplicable.
func overridden(flags *pflag.FlagSet, name string) bool {
	switch name {
	case "password":
		return flags.Changed("password-file") || flags.Changed("socket")
	case "username", "password-file":
		return flags.Changed("socket") || (flags.Changed("usercert") && !flags.Changed("username"))
	case "usercert", "userkey":
		return flags.Changed("socket")
	}
	return false
}

func hasFlag(root *cobra.Command, command []string, flag string) bool {
	cmd := root
	for _, word := range command {
		next := slices.IndexFunc(cmd.Commands(), func(sub *cobra.Command) bool { return sub.Name() == word })
		if next < 0 {
			return false
		}
		cmd = cmd.Commands()[next]
	}
	return cmd.Flags().Lookup(flag) != nil || cmd.PersistentFlags().Lookup(flag) != nil ||
		cmd.InheritedFlags().Lookup(flag) != nil
}
