package cli

import (
	"context"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// completionWait limits how long shell completion waits for the node.
const completionWait = time.Second

// Candidates returns the values of an argument or a flag, given the arguments before it and what has been typed of it.
// It may return values that do not start with prefix.
type Candidates func(ctx context.Context, cmd *cobra.Command, args []string, prefix string) ([]string, error)

// Completer returns a function for shell completion that may ask the cluster. After an error it offers nothing.
func (c *Context) Completer(candidates Candidates) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(cmd.Context()), completionWait)
		defer cancel()
		// Completion runs none of the hooks of the command that it completes.
		cmd.SetContext(ctx)
		if err := c.ApplyConfig(cmd); err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		values, _ := candidates(ctx, cmd, args, prefix)
		return matching(values, prefix), cobra.ShellCompDirectiveNoFileComp
	}
}

// matching returns the sorted values that start with prefix. Names come from the cluster, and the scripts of some shells
// evaluate their candidates, so it leaves out those with characters that are special to a shell.
func matching(values []string, prefix string) []string {
	values = slices.DeleteFunc(values, func(v string) bool {
		return v == "" || !strings.HasPrefix(v, prefix) || strings.ContainsAny(v, "$`'\"\\;&|<>(){}\n\t")
	})
	slices.Sort(values)
	return slices.Compact(values)
}

// addFlagCompletions makes the values of the global flags complete, and those of every flag that names a datacenter or
// a rack. cobra keeps the functions in a global map for ever, so Build calls this only for a request to complete.
func (c *Context) addFlagCompletions(root *cobra.Command) {
	datacenters := c.Completer(c.ofMembers(func(m report.Member) string { return m.Datacenter }))
	byFlag := map[string]cobra.CompletionFunc{
		"cluster": c.completeCluster,
		"host":    c.Completer(c.hosts),
		"output":  completeOutput,
		"rack":    c.Completer(c.ofMembers(func(m report.Member) string { return m.Rack })),
		"dc":      datacenters, "in-dc": datacenters, "datacenter": datacenters, "datacenters": datacenters,
	}

	var add func(cmd *cobra.Command)
	add = func(cmd *cobra.Command) {
		register := func(flag *pflag.Flag) {
			if complete := byFlag[flag.Name]; complete != nil && strings.HasPrefix(flag.Value.Type(), "string") {
				_ = cmd.RegisterFlagCompletionFunc(flag.Name, complete) // fails for a flag that has one already
			}
		}
		cmd.PersistentFlags().VisitAll(register)
		cmd.Flags().VisitAll(register)
		for _, sub := range cmd.Commands() {
			add(sub)
		}
	}
	add(root)
}

func completeOutput(cmd *cobra.Command, _ []string, prefix string) ([]string, cobra.ShellCompDirective) {
	formats := []string{"text", "json", "yaml"}
	if cmd.Name() == "size" {
		formats = append(formats, "tfvars")
	}
	return matching(formats, prefix), cobra.ShellCompDirectiveNoFileComp
}

func (c *Context) completeCluster(_ *cobra.Command, _ []string, prefix string) ([]string, cobra.ShellCompDirective) {
	var names []string
	if f, err := c.ConfigFile(); err == nil {
		for _, cluster := range f.Clusters() {
			names = append(names, cluster.Name)
		}
	}
	return matching(names, prefix), cobra.ShellCompDirectiveNoFileComp
}

// hosts returns the values of --host. A stored login lists the members, so they complete even if the cluster is down.
func (c *Context) hosts(ctx context.Context, cmd *cobra.Command, args []string, prefix string) ([]string, error) {
	if !c.hasLogin() {
		return c.ofMembers(func(m report.Member) string { return m.Address })(ctx, cmd, args, prefix)
	}
	var hosts []string
	for _, m := range c.route.login.currentRoster().Members {
		host, port, _ := net.SplitHostPort(m.Admin)
		switch _, isNamed := c.route.labNode(c.route.login.currentRoster(), m.Name); {
		case isNamed:
			hosts = append(hosts, m.Name)
		case m.Admin == "":
			hosts = append(hosts, m.Address)
		case port == strconv.Itoa(defaultPort):
			hosts = append(hosts, host)
		default:
			hosts = append(hosts, m.Admin)
		}
	}
	return hosts, nil
}

// ofMembers returns the values of one field of all members. For a flag that takes a comma-separated list, it completes
// the last element.
func (c *Context) ofMembers(field func(report.Member) string) Candidates {
	return func(ctx context.Context, _ *cobra.Command, _ []string, prefix string) (values []string, _ error) {
		ring, err := operation.Status.Ask(ctx, c.AnyNode(), report.KeyspaceRequest{})
		earlier := prefix[:strings.LastIndexByte(prefix, ',')+1]
		for _, m := range ring.Members {
			values = append(values, earlier+field(m))
		}
		return values, err
	}
}
