package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"helenus"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/escape"
	"helenus/internal/textfile"
)

// PollInterval is how often commands poll a node for the progress of a job.
const PollInterval = 200 * time.Millisecond

// The default address of the admin API. The port is Cassandra's JMX port, so nodetool's defaults carry over.
const (
	defaultHost = "127.0.0.1"
	defaultPort = 7199
)

// Env is the process environment of a command. Only Args, Out and Err are required.
type Env struct {
	Name string    // program name, used when suggesting a command to run next; defaults to "ctl"
	Args []string  // arguments, without the program name
	In   io.Reader // nil means empty input
	// Run makes Out and Err escape control characters, because most of what ctl prints comes from nodes and their
	// clients. See escape.Styled and escape.Raw for colors, cursor movements and exact data.
	Out io.Writer
	Err io.Writer
	// Getenv looks up an environment variable. If nil, none is set.
	Getenv   func(string) string
	Terminal bool // whether Out is a terminal
	// Size returns the terminal size in characters. If it is nil or returns zero, the size is unknown.
	Size func() (width, height int)
	// Interrupts receives Ctrl-C. Most commands stop through their context instead, but the CQL shell cancels only the
	// running statement. It exits when Terminated is closed.
	Interrupts <-chan os.Signal
	Terminated <-chan struct{}
	Exe        string // path of this executable; helenus-agent is looked up next to it
	Version    string
	// Dial, if set, replaces the HTTP client for the admin API at host:port.
	Dial func(address string) operation.Node
	// NameOf returns the host name of an address, or the address if it has none. It defaults to reverse DNS.
	NameOf func(address string) string

	member    string // if set, gateway relays every operation to the member with this host ID
	forceJSON bool   // the output is collected into a JSON or YAML list by onMembers
	// gateway, if set, is the node at --host. onMembers passes it on, so that a password is read only once.
	gateway     operation.Node
	connections *connections // set by Build unless Run has set it
	reminder    *reminder    // set by Build unless Run has set it
}

// Module is a family of commands.
type Module struct {
	// Commands builds the top-level commands. It is called once per command line, so the commands may keep flag values
	// in local variables.
	Commands func(*Context) []*cobra.Command
	// RewriteArgs, if set, translates syntax that pflag cannot parse. It must not modify its argument.
	RewriteArgs func(args []string) []string
}

// Context is the state of one command line: the environment and the global flags. The flag fields are valid only once
// a command runs, not while it is being built. A Context is not safe for concurrent use.
type Context struct {
	Env
	Host      string // --host
	Port      int    // --port
	Output    string // --output: text, json or yaml, unless the command accepts others
	PrintPort bool   // --print-port
	Resolve   bool   // --resolve-ip, on commands that call AddResolveFlag
	Selection Selection
	Access    Access

	modules  []Module
	names    map[string]string // cache of NameOf
	cluster  string            // --cluster
	selected string            // the cluster of --cluster or its variable; empty for the default cluster
	ssh      string            // if set, the admin API is reached through this ssh destination
	route    *route            // nil unless the command uses a cluster of ctl.yaml

	isAnnounced atomic.Bool // the cluster and the node have been named
}

// Run executes the command line in env.Args, prints any error to env.Err, and returns the exit code.
func Run(ctx context.Context, env Env, modules ...Module) int {
	out := &checkedWriter{Writer: env.Out}
	env.reminder = new(reminder)
	env.Out = escape.NewWriter(out).Tee(env.reminder)
	env.Err = escape.NewWriter(env.Err).Tee(env.reminder)
	env.connections = newConnections()
	defer env.connections.close()
	root, args := Build(env, modules...)
	root.SetArgs(args)
	code := reportResult(env.Err, root.ExecuteContext(ctx), out)
	if note := env.connections.lastNote(); code != ExitOK && note != "" {
		fmt.Fprintf(env.Err, "ctl: %s\n", SingleLine(note))
	}
	env.reminder.print(env.Err)
	return code
}

// Build returns the command tree, and env.Args as rewritten by the modules. It executes nothing.
func Build(env Env, modules ...Module) (root *cobra.Command, args []string) {
	if env.NameOf == nil {
		env.NameOf = reverseLookup
	}
	if env.Getenv == nil {
		env.Getenv = func(string) string { return "" }
	}
	env.connections = cmp.Or(env.connections, newConnections())
	env.reminder = cmp.Or(env.reminder, new(reminder))
	env.Name = cmp.Or(env.Name, "ctl")
	c := &Context{Env: env, modules: modules, names: map[string]string{}}
	root = c.root()
	args = env.Args
	for _, m := range modules {
		root.AddCommand(m.Commands(c)...)
		if m.RewriteArgs != nil {
			args = m.RewriteArgs(args)
		}
	}
	c.finishHelp(root)
	if len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd) {
		c.addFlagCompletions(root)
	}
	return root, protectNegativeNumbers(root, args)
}

func (c *Context) root() *cobra.Command {
	root := &cobra.Command{
		Use:   "ctl",
		Short: "Manage a Helenus cluster",
		Long: `Manage a Helenus cluster.

Commands that exist in Cassandra's nodetool have the same flags, output and exit codes.
They are sent to the admin API of the node at --host and --port. If that node is Apache
Cassandra, the everyday commands work too, through JMX.`,
		Example:                    indent("ctl up --nodes 3\nctl status\nctl flush --all\nctl help repair"),
		Version:                    c.Version,
		SilenceErrors:              true,
		SilenceUsage:               true,
		SuggestionsMinimumDistance: 2,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			hint := ""
			if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
				hint = "; did you mean " + strings.Join(near, " or ") + "?"
			}
			return Usagef("Found unexpected parameters: %v%s", args, hint)
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.SetVersionTemplate("ctl version " + helenus.Version + " ({{.Version}})\n")
	root.SetOut(c.Out)
	root.SetErr(c.Err)
	flags := root.PersistentFlags()
	flags.Bool("help", false, "Show help for the command") // no -h: that is --host, as in nodetool
	flags.StringVar(&c.cluster, "cluster", "", "Name of a cluster defined in ctl.yaml")
	flags.StringVarP(&c.Host, "host", "h", defaultHost, "Address of the node's admin API")
	flags.IntVarP(&c.Port, "port", "p", defaultPort, "Port of the node's admin API")
	flags.StringVarP(&c.Output, "output", "o", "text", "Output format: text, json or yaml")
	flags.BoolVar(&c.PrintPort, "print-port", false, "Print node addresses with their ports (-pp)")
	c.Access.addFlags(flags)
	flags.StringArrayP("define", "D", nil, "Ignored; accepted for nodetool compatibility")
	flags.Lookup("define").Hidden = true
	root.AddCommand(c.tunnelCmd())
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return UsageError(err) })
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		if err := c.ApplyConfig(cmd); err != nil {
			return err
		}
		if c.Output != "text" && c.Output != "json" && c.Output != "yaml" {
			return Usagef("unknown output format %q; use text, json or yaml", c.Output)
		}
		if c.forceJSON {
			c.Output = "json"
		}
		if c.member == "" && c.Selection.Given() {
			return c.onMembers(cmd)
		}
		return nil
	}
	return root
}

// Member returns a client for the member with the given host ID or address, reached through n. If n cannot relay
// operations, Member returns n itself.
func Member(n operation.Node, member string) operation.Node {
	if gateway, ok := n.(operation.Gateway); ok {
		return gateway.To(member)
	}
	return n
}

// AsNodetool reports whether the program was started through a link named nodetool. It then stands in for nodetool in a
// script, which expects the local node by default and may reject lines that nodetool does not print.
func (c *Context) AsNodetool() bool { return filepath.Base(c.Name) == "nodetool" }

// Additions returns the writer for the lines that ctl adds to the output of a nodetool command, given the command's own
// writer. Under the name nodetool it discards them: monitoring plugins reject unknown lines, and a script that greps
// for a name would take them for more results.
func (c *Context) Additions(w io.Writer) io.Writer {
	if c.AsNodetool() {
		return io.Discard
	}
	return w
}

// Interactive reports whether the output is a terminal that supports cursor movement.
func (c *Context) Interactive() bool { return c.Terminal && c.Getenv("TERM") != "dumb" }

// ReadInput returns the text of the named file, or of standard input if name is "-". It returns nil if there is no
// standard input.
func (c *Context) ReadInput(name string) ([]byte, error) {
	if name != "-" {
		return textfile.ReadUpTo(name, textfile.DataBytesMax)
	}
	if c.In == nil {
		return nil, nil
	}
	return textfile.ReadAll(c.In, "standard input", textfile.DataBytesMax)
}

// AddResolveFlag adds nodetool's --resolve-ip to a command that prints addresses with Endpoint or HostName.
func (c *Context) AddResolveFlag(cmd *cobra.Command) {
	cmd.Flags().BoolVarP(&c.Resolve, "resolve-ip", "r", false, "Print host names instead of IP addresses")
}

// Endpoint formats a node's address according to --resolve-ip and --print-port.
func (c *Context) Endpoint(address string, port int) string {
	if c.PrintPort {
		return net.JoinHostPort(c.HostName(address), strconv.Itoa(port))
	}
	return c.HostName(address)
}

// ShowPortsIfShared turns on --print-port if some members have the same address. nodetool never does.
func (c *Context) ShowPortsIfShared(members []report.Member) {
	isShared := slices.ContainsFunc(members, func(m report.Member) bool { return m.SharesAddress })
	c.PrintPort = c.PrintPort || (isShared && !c.AsNodetool())
}

// HostName returns the host name of an address if --resolve-ip is set and it has one, and otherwise the address.
func (c *Context) HostName(address string) string {
	if !c.Resolve {
		return address
	}
	name, known := c.names[address]
	if !known {
		name = c.NameOf(address)
		c.names[address] = name
	}
	return name
}

func reverseLookup(address string) string {
	names, err := net.LookupAddr(address)
	if err != nil || len(names) == 0 {
		return address
	}
	return strings.TrimSuffix(names[0], ".")
}
