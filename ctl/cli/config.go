package cli

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"helenus/ctl/adminclient"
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
	name := cmp.Or(c.cluster, c.Getenv("CTL_CLUSTER"))
	chosen, err := f.Cluster(name)
	if err != nil {
		return Usagef("%v", err)
	}
	if name == "" && chosen != nil && c.bypasses(chosen, cmd) {
		chosen = nil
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
	if failed == nil {
		failed = c.splitHost(cmd.Flags())
	}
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

// useCluster directs requests to the cluster's configured address. If --host was given, it then names a member to which
// that node relays them.
func (c *Context) useCluster(chosen *ctlconfig.Cluster, cmd *cobra.Command) error {
	host, port := entryPoint(chosen)
	if cmd.Flags().Changed("host") && c.member == "" {
		c.member = c.Host
		if chosen.SSH == "" { // otherwise names may mean something else at the other end
			c.member = memberName(cmd.Context(), c.Host, host)
		}
	}
	var err error
	if c.Port, err = strconv.Atoi(port); err != nil {
		return Usagef("invalid address for cluster %s: %v", chosen.Name, err)
	}
	c.Host, c.ssh = host, chosen.SSH
	return nil
}

// entryPoint returns the address of the admin API through which a cluster is reached.
func entryPoint(cluster *ctlconfig.Cluster) (host, port string) {
	if host, port, err := net.SplitHostPort(cluster.Address); err == nil {
		return host, port
	}
	return cmp.Or(cluster.Address, defaultHost), strconv.Itoa(defaultPort)
}

// memberName translates --host for the node at entry, which knows its peers only by IP address and host ID. It returns
// "" if --host means that node itself.
func memberName(ctx context.Context, host, entry string) string {
	if address, near := adminclient.OwnAddress(ctx, host); near {
		// The node of a machine also listens on 127.0.0.1, unless several nodes share the loopback interface.
		own, _ := adminclient.OwnAddress(ctx, entry)
		if address == own || (address.String() == defaultHost && own.IsValid() && !own.IsLoopback()) {
			return ""
		}
		return address.String()
	}
	found, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return host // a host ID, or a mistake that the node will report
	}
	return slices.MinFunc(found, func(a, b netip.Addr) int { return a.Unmap().Compare(b.Unmap()) }).Unmap().String()
}

// bypasses reports whether the command is for a loopback address, while the cluster is reached through another machine.
// Scripts on a node say -h localhost, or nothing at all to nodetool, and must not end up at a different node because
// someone has run ctl login there.
func (c *Context) bypasses(cluster *ctlconfig.Cluster, cmd *cobra.Command) bool {
	if cluster.SSH != "" || (!cmd.Flags().Changed("host") && !c.AsNodetool()) {
		return false
	}
	host, _, _ := net.SplitHostPort(c.Host) // empty if there is no port
	if address, _ := adminclient.OwnAddress(cmd.Context(), cmp.Or(host, c.Host)); !address.IsLoopback() {
		return false
	}
	entry, _ := entryPoint(cluster)
	_, near := adminclient.OwnAddress(cmd.Context(), entry)
	return !near
}
