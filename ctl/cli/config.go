package cli

import (
	"cmp"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"helenus/ctl/clusters"
)

// localCommands lists the commands that do not address a cluster, and so ignore ctl.yaml and CTL_* variables.
var localCommands = strings.Fields("up down man help completion clusters login logout tunnel __complete " +
	"__completeNoDesc")

// ConfigFile reads ctl.yaml. If there is none, it returns an empty file whose Path is "".
func (c *Context) ConfigFile() (*clusters.File, error) {
	f, err := clusters.Read(clusters.Find(c.Getenv), c.Getenv("HOME"))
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
		return nil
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
	chosen, err := f.Cluster(cmp.Or(c.cluster, c.Getenv("CTL_CLUSTER")))
	if err != nil {
		return Usagef("%v", err)
	}
	var failed error
	cmd.Flags().VisitAll(func(flag *pflag.Flag) {
		if flag.Changed || failed != nil || overridden(cmd.Flags(), flag.Name) {
			return
		}
		from, value := c.variable(words, cmd, flag)
		if value == "" {
			from = f.Path
			var ok bool
			if value, ok = f.Flag(chosen, words, flag.Name); !ok {
				return
			}
		}
		// FlagSet.Set would mark the flag as given on the command line.
		if err := flag.Value.Set(value); err != nil {
			failed = Usagef("%s: --%s %s: %v", from, flag.Name, value, err)
		}
	})
	if failed == nil && chosen != nil {
		failed = c.useCluster(chosen, cmd)
	}
	return failed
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
		return flags.Changed("socket") || flags.Changed("usercert") && !flags.Changed("username")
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

// useCluster directs requests to the cluster's configured address. If --host was given, it then names a member to which
// that node relays them.
func (c *Context) useCluster(chosen *clusters.Cluster, cmd *cobra.Command) error {
	if cmd.Flags().Changed("host") && c.member == "" {
		c.member = c.Host
	}
	c.Host, c.Port = defaultHost, defaultPort
	if host, port, err := net.SplitHostPort(chosen.Address); err == nil {
		if c.Port, err = strconv.Atoi(port); err != nil {
			return Usagef("invalid address for cluster %s: %v", chosen.Name, err)
		}
		c.Host = host
	} else if chosen.Address != "" {
		c.Host = chosen.Address
	}
	c.ssh = chosen.SSH
	return nil
}
