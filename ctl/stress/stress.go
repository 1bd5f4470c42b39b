// Package stress implements ctl stress, the load generator's command line, and ctl size, which measures with it.
//
// There are two syntaxes, and stress/campaign runs both. The commands below builtin have ordinary flags
// (stress.go), and run the profile of stress/preset. A cassandra-stress command line (classic.go, plan.go) bypasses
// flag parsing, and is parsed by stress/classic.
package stress

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"helenus"
	"helenus/ctl/cli"
	"helenus/stress/campaign"
	"helenus/stress/classic"
	"helenus/stress/preset"
)

// Module returns the stress and size commands.
func Module() cli.Module {
	return cli.Module{RewriteArgs: routeClassic, Commands: func(c *cli.Context) []*cobra.Command {
		return cli.InTopic(cli.TopicStart,
			cli.Define("stress", "Generate load and measure client-side throughput and latency",
				"ctl stress builtin write -n 100k\nctl stress builtin read --rate 5k --duration 1m\n"+
					"ctl stress write n=100k -rate threads=50\nctl stress user profile=table.yaml 'ops(insert=1)'",
				stressCmd(c)),
			sizeCmd(c),
		)
	}}
}

// stressFlags holds the flags of ctl stress builtin.
type stressFlags struct {
	cfg         preset.Config
	clients     []string
	nodes       []string
	level       string
	compression string
	order       string
	rate        string
	operations  string
	partitions  string
	update      bool
	missing     bool
	reads       int
	driver      string
	reports     classic.Own    // only its report options
	log         classic.Log    // only its files
	given       *pflag.FlagSet // to check which flags were given
}

func stressCmd(c *cli.Context) *cobra.Command {
	cmd := &cobra.Command{
		Long: `write, read, mixed, counter_write, counter_read and user are the commands of cassandra-stress,
with its syntax and its defaults: one replica, and the consistency level LOCAL_ONE. See
"ctl stress help".

builtin is a load with ordinary flags, three replicas and LOCAL_QUORUM.`,
		Args: cli.MaxArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		for _, name := range []string{"host", "port", "socket"} {
			if cmd.InheritedFlags().Changed(name) {
				return cli.Usagef("--%s is for the admin API; name the contact points with --node or -node", name)
			}
		}
		return cmd.Root().PersistentPreRunE(cmd, args)
	}
	cmd.AddCommand(classicCmd(c), workerCmd(c),
		cli.Define("explain PROFILE | COMMAND LINE", "Describe what a workload would send, without running it",
			"ctl stress explain readings.yaml\n"+
				"ctl stress explain user profile=readings.yaml 'ops(insert=1,day=3)' n=1m", explainCmd(c)),
		cli.Define("init KEYSPACE.TABLE [-node ADDRESS]", "Generate a workload profile from an existing table",
			"ctl stress init shop.orders -node 10.0.0.1 > orders.yaml", initCmd(c)),
		cli.Define("example NAME", "Print an example workload profile",
			"ctl stress example timeseries > timeseries.yaml", exampleCmd(c)),
		cli.Define("capacity --slo GOALS [--trial TIME] [--from RATE] COMMAND LINE",
			"Find the highest request rate that meets latency and error objectives",
			"ctl stress capacity --slo 'read.p99<10ms,errors<0.01%' mixed -pop seq=1..1m -node 10.0.0.1",
			capacityCmd(c)),
		cli.Define("compare FIRST.json SECOND.json | compare --nodes FIRST --nodes SECOND COMMAND LINE",
			"Compare the performance of two runs or two clusters", "ctl stress compare old.json new.json\n"+
				"ctl stress compare --nodes 10.0.0.1 --nodes 10.1.0.1 read -rate threads=50", compareCmd(c)),
		cli.Define("replay DIRECTORY...", "Replay full query logs as a load, or compare two clusters' results for them",
			"ctl stress replay logs/node1 logs/node2 --node 10.1.0.1 --speed 2 --html replay.html\n"+
				"ctl stress replay logs/node1 logs/node2 --node 10.1.0.1 --compare 10.0.0.1", replayCmd(c)),
		cli.Define(builtinCommand, "Run the built-in load, which verifies what it reads",
			"ctl stress builtin write -n 100k", builtinCmd(c)))
	return cmd
}

func builtinCmd(c *cli.Context) *cobra.Command {
	cmd := cli.Parent(
		cli.Define("write", "Write rows (each row once, unless --operations or --duration is given)",
			"ctl stress builtin write --partitions 100k --rate 5k",
			workloadCmd(c, "write", func(cmd *cobra.Command, f *stressFlags) {
				cmd.Flags().BoolVar(&f.update, "update", false, "Use UPDATE instead of INSERT")
				f.registerCreate(cmd)
			})),
		cli.Define("read", "Read rows and verify them against what was written",
			"ctl stress builtin read --duration 1m --cl ONE",
			workloadCmd(c, "read", func(cmd *cobra.Command, f *stressFlags) {
				cmd.Flags().Uint64Var(&f.cfg.Workload.SliceRows, "slice", 0,
					"Read this many rows of a partition per request")
				cmd.Flags().BoolVar(&f.missing, "missing", false, "Read keys that were never written")
				f.registerVerify(cmd)
			})),
		cli.Define("mixed", "Run reads and writes concurrently",
			"ctl stress builtin mixed --reads 80 --rate 10k",
			workloadCmd(c, "mixed", func(cmd *cobra.Command, f *stressFlags) {
				cmd.Flags().IntVar(&f.reads, "reads", 50, "Percentage of operations that are reads")
				f.registerCreate(cmd)
				f.registerVerify(cmd)
			})))
	cmd.Long = `With --rate, the load is an open loop: each operation has a scheduled start time, and its
latency is measured from then, which avoids coordinated omission. Operations that start late
are reported. Without --rate, it is a closed loop that keeps --connections times --depth
requests in flight. The load goes to all nodes in the datacenter of the contact point.

Run write before read: reads know which rows were written and verify their contents. If the
write used --rows or --table, pass the same to the read.`
	return cmd
}

func workloadCmd(c *cli.Context, kind string, more func(*cobra.Command, *stressFlags)) *cobra.Command {
	f := &stressFlags{}
	cmd := &cobra.Command{
		Args: cli.MaxArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := f.complete(kind); err != nil {
				return err
			}
			return runStress(cmd.Context(), c, kind, f)
		},
	}
	f.given = cmd.Flags()
	f.register(cmd)
	more(cmd, f)
	return cmd
}

func (f *stressFlags) register(cmd *cobra.Command) {
	flags := cmd.Flags()
	w := &f.cfg.Workload
	flags.StringSliceVar(&f.nodes, "node", nil,
		"Contact points, as host or host:port (default: the node that ctl manages, or 127.0.0.1)")
	flags.StringSliceVar(&f.clients, "clients", nil, "Generate the load on these hosts, through ssh")
	flags.StringVar(&f.rate, "rate", "0", "Target operations per second, such as 20k (0 for unthrottled)")
	flags.StringVarP(&f.operations, "operations", "n", "0", "Stop after this many operations (suffixes: k, m, b)")
	flags.DurationVarP(&f.cfg.Duration, "duration", "d", 0, "Stop after this long (default for read and mixed: 30s)")
	flags.IntVar(
		&f.cfg.Connections,
		"connections",
		4,
		"Number of connections, divided among the nodes (at least one each)",
	)
	flags.IntVar(&f.cfg.Depth, "depth", 32, "Requests in flight for each of --connections")
	flags.StringVar(&f.level, "cl", "LOCAL_QUORUM", "Consistency level")
	flags.BoolVar(&f.cfg.Unprepared, "unprepared", false, "Send statements as text instead of preparing them")
	flags.StringVar(&f.compression, "compression", "none", "Protocol compression: none or lz4")
	flags.StringVar(&f.cfg.Username, "user", "", "Same as --username")
	flags.StringVar(&w.Table.Keyspace, "keyspace", "stress", "Keyspace to use")
	flags.StringVar(&w.Table.Name, "table", "", "Table to use (default: standard, or wide with --rows)")
	flags.StringVar(&f.partitions, "partitions", "1m", "Number of partitions in the data set (suffixes: k, m, b)")
	flags.Uint64Var(&w.Table.Rows, "rows", 1, "Rows per partition")
	flags.IntVar(&w.Table.Columns, "columns", 5, "Text columns per row")
	flags.IntVar(&w.Table.ColumnBytes, "column-size", 36, "Size of each column in bytes")
	flags.Uint64Var(&w.Table.Seed, "seed", 1, "Seed from which keys and values are generated")
	flags.Uint64Var(&w.Table.Window, "window", 0,
		"Number of partitions that sequential writes fill at the same time (default 1000)")
	flags.Uint64Var(&w.Revision, "revision", 0, "Version of the generated values to write, and to expect when reading")
	flags.Uint64Var(&w.First, "first", 0, "Index of the first operation, to continue an earlier run")
	flags.StringVar(&f.order, "order", "", "Key order: sequential (the default for write) or uniform")
	flags.StringVar(&f.driver, "driver", "helenus", "CQL client: helenus (built in), or gocql for comparison")
	flags.DurationVar(&f.cfg.Interval, "interval", time.Second, "Time between progress lines (0 for none)")

	flags.StringVar(&f.reports.HTML, "html", "", "Write a self-contained HTML report to this file")
	flags.StringVar(&f.reports.JSON, "json", "", "Write the results to this JSON file")
	flags.StringVar(&f.reports.CSV, "csv", "", "Write the intervals to this CSV file")
	flags.StringVar(&f.reports.Prometheus, "prometheus", "", "Serve Prometheus metrics at an address, such as :9500")
	flags.StringVar(&f.reports.During, "during", "",
		"Run a shell command under load, and report results for before, during and after it")
	flags.StringVar(&f.log.File, "log-file", "", "Also write the output to this file")
	flags.StringVar(&f.log.HDR, "hdr-file", "", "Write HdrHistogram intervals to this file")
}

// registerCreate adds the flags of commands that create the keyspace.
func (f *stressFlags) registerCreate(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.cfg.Replication, "replication", "",
		"CQL replication map, if the keyspace is created (default: 3 replicas, or one per node if fewer)")
}

// registerVerify adds the flags of commands that read.
func (f *stressFlags) registerVerify(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.cfg.NoVerify, "no-verify", false, "Do not verify the values that are read")
}

// complete parses and validates the flags into f.cfg.
func (f *stressFlags) complete(kind string) error {
	w := &f.cfg.Workload
	numbers := []struct {
		flag, text string
		into       *uint64
	}{{"rate", f.rate, &f.cfg.Rate}, {"operations", f.operations, &f.cfg.Operations},
		{"partitions", f.partitions, &w.Table.Partitions}}
	for _, n := range numbers {
		var err error
		*n.into, err = number(n.text)
		if err != nil {
			return cli.Usagef("--%s: %v", n.flag, err)
		}
	}

	var err error
	f.cfg.Consistency, err = helenus.ParseConsistency(f.level)
	if err != nil {
		return cli.Usagef("--cl: %v", err)
	}

	switch strings.ToLower(f.compression) {
	case "none":
	case "lz4":
		f.cfg.LZ4 = true
	default:
		return cli.Usagef("invalid --compression %q; use none or lz4", f.compression)
	}

	switch f.driver {
	case "", "helenus":
	case "gocql":
		if f.cfg.Unprepared {
			return cli.Usagef("--unprepared cannot be used with --driver gocql, which prepares all statements")
		}
	default:
		return cli.Usagef("invalid --driver %q; use helenus or gocql", f.driver)
	}

	switch f.order {
	case "":
		if kind != "write" {
			w.Order = preset.Uniform
		}
	case "sequential":
	case "uniform":
		w.Order = preset.Uniform
	default:
		return cli.Usagef("invalid --order %q; use sequential or uniform", f.order)
	}
	if w.Table.Window > 0 && w.Order == preset.Uniform {
		return cli.Usagef("--window requires --order sequential")
	}

	if w.Table.Name == "" {
		w.Table.Name = "standard"
		if w.Table.Rows > 1 {
			w.Table.Name = "wide"
		}
	}

	f.cfg.Addresses = withCQLPort(f.nodes)
	return f.mix(kind)
}

// withCQLPort returns contact points as host:port.
func withCQLPort(nodes []string) (addresses []string) {
	if len(nodes) == 0 {
		nodes = []string{"127.0.0.1"} // unless campaignEnv finds ctl's node
	}
	for _, node := range nodes {
		if _, _, err := net.SplitHostPort(node); err != nil {
			node = net.JoinHostPort(strings.Trim(node, "[]"), "9042")
		}
		addresses = append(addresses, node)
	}
	return addresses
}

// mix sets the operation mix, and the default length of a run that has no limit.
func (f *stressFlags) mix(kind string) error {
	w := &f.cfg.Workload
	endless := f.cfg.Operations == 0 && f.cfg.Duration == 0
	switch {
	case kind == "mixed":
		if f.reads < 0 || f.reads > 100 {
			return cli.Usagef("--reads %d: must be between 0 and 100", f.reads)
		}
		w.Mix[preset.Select], w.Mix[preset.Insert] = f.reads, 100-f.reads
	case kind == "write" && f.update:
		w.Mix[preset.Update] = 1
	case kind == "write":
		w.Mix[preset.Insert] = 1
	case f.missing && w.SliceRows > 0:
		return cli.Usagef("--missing and --slice cannot be used together")
	case f.missing:
		w.Mix[preset.Missing] = 1
	case w.SliceRows > 0:
		w.Mix[preset.Slice] = 1
	default:
		w.Mix[preset.Select] = 1
	}
	if endless && kind == "write" {
		f.cfg.Operations = w.Table.Partitions * w.Table.Rows
	} else if endless {
		f.cfg.Duration = 30 * time.Second
	}
	return nil
}

// number parses an unsigned integer with an optional suffix k, m or b (billion).
func number(text string) (uint64, error) {
	unit := uint64(1)
	digits := strings.ToLower(text)
	for suffix, u := range map[string]uint64{"k": 1e3, "m": 1e6, "b": 1e9} {
		if cut, ok := strings.CutSuffix(digits, suffix); ok {
			digits, unit = cut, u
			break
		}
	}
	n, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || n > math.MaxUint64/unit {
		return 0, fmt.Errorf("%q is not a number such as 5000, 20k, 3m or 1b", text)
	}
	return n * unit, nil
}

func runStress(ctx context.Context, c *cli.Context, kind string, f *stressFlags) error {
	if err := f.cfg.Check(); err != nil {
		return cli.UsageError(err)
	}

	c.Access.Username = cmp.Or(f.cfg.Username, c.Access.Username)
	s := classic.Preset(&f.cfg)
	f.reports.Routing = s.Own.Routing
	s.Own = f.reports
	s.Own.Driver, s.Own.Clients = f.driver, f.clients
	s.Log.File, s.Log.HDR = f.log.File, f.log.HDR
	s.Line = builtinCommand + " " + kind
	s.Nodes.Listed = len(f.nodes) > 0

	env, err := campaignEnv(ctx, c, s)
	if err != nil {
		return err
	}
	if s.Own.HTML+s.Own.JSON == "" {
		env.Metrics = nil // only those files show them
	}
	if c.Output != "text" {
		env.Out, env.Terminal = c.Err, false
	}

	f.cfg.Addresses = s.Nodes.Addresses
	f.cfg.Dial = env.Dial
	f.cfg.Username = s.Mode.User
	f.cfg.Password = s.Mode.Password
	if kind != "write" {
		if err := f.loadWritten(ctx); err != nil {
			return err
		}
	}

	res, err := campaign.RunPreset(ctx, s, env)
	if res == nil {
		return withExitCode(err)
	}
	if kind == "write" {
		f.saveWritten(ctx, c.Err, res)
	}

	if shown := c.Print(res, func(io.Writer) {}); shown != nil { // the text has been printed already
		return shown
	}
	if err == nil && res.ErrorCount() > 0 {
		err = campaign.ErrFailed
	}
	return withExitCode(err)
}
