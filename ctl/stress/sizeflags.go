package stress

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"helenus/ctl/cli"
	"helenus/internal/assert"
	"helenus/stress/capacity"
	"helenus/stress/gen"
	"helenus/stress/sizing"
)

// sizeFlags holds the flags of ctl size.
type sizeFlags struct {
	table                            *tableFlags
	from                             fromFlags
	need                             sizing.Need
	experiment                       sizing.Experiment
	extent                           sizing.Extent
	choice                           sizing.Choice
	measuring                        *pflag.FlagSet // the flags that only apply to a new measurement
	running                          *pflag.FlagSet // the flags that apply to both a measurement and a verification
	machines, html, save, node       string
	saved                            string // the file that holds the measurements, or that names their files
	logKeyspace                      string
	types                            []string
	live, verify, printMachines, yes bool
}

// tableFlags holds the flags that describe one table. They are also the keys of a table in a need file.
type tableFlags struct {
	sizing.Table
	workload sizing.Workload
	flags    *pflag.FlagSet
	save     string // the file for its measurement
}

func newTableFlags() *tableFlags {
	t := &tableFlags{flags: pflag.NewFlagSet("", pflag.ContinueOnError)}
	flags := t.flags
	flags.SortFlags = false

	define(
		flags,
		&t.Rates,
		byDatacenter(parseRate),
		"rate",
		"",
		"Peak `number` of operations per second, such as 50k, "+
			"or east=30k,west=20k (default: that of the log)",
	)
	define(flags, &t.Replicas, byDatacenter(parseReplicas), "replicas", "3", "Replication `factor`, or east=3,west=2")
	define(flags, &t.Data, parseAmount, "data", "", "Initial `amount` of data, for one replica: rows (2b) or bytes on "+
		"disk (500GiB)")
	define(flags, &t.Growth, func(text string) (*sizing.Amount, error) { a, err := parseAmount(text); return &a, err },
		"growth", "", "Daily `amount` of new data (default: none, or all writes without --data or with time windows)")
	define(flags, &t.TTL, func(text string) (*time.Duration, error) { d, err := parseTime(text); return &d, err },
		"ttl", "", "The `time` after which rows expire, or 0 (default: that of the table)")
	define(flags, &t.Hot, parsePercent, "hot", "100%", "The part of the partitions that is ever read, in `percent`")

	flags.StringVar(
		&t.workload.Mix,
		"ops",
		"",
		"Weights of the operations, such as insert=1,get=4 (default: all equal)",
	)
	flags.StringVar(&t.workload.Consistency, "cl", "LOCAL_QUORUM", "Consistency level")
	define(flags, &t.workload.Distribution, gen.ParseSpec, "pop", "", "The `distribution` of operations over "+
		"partitions, such as 'zipf(1..1m)' (default: that of the partition key)")
	return t
}

// check validates the flags, once the table's file has been read. A log can take the place of the rate.
func (t *tableFlags) check(hasLog bool) error {
	hasLog = hasLog || (t.Measurement != nil && t.Logged != nil)
	switch {
	case t.Rates == nil && !hasLog:
		return errors.New("--rate is required: the peak number of operations per second, such as 50k")
	case t.Replicas.Max() == 0:
		return errors.New("--replicas must be at least 1 in some datacenter")
	}
	return nil
}

func (f *sizeFlags) register(flags *pflag.FlagSet) {
	n, x := &f.need, &f.experiment
	flags.SortFlags = false
	f.table = newTableFlags()
	flags.AddFlagSet(f.table.flags)
	define(flags, &n.Goals, capacity.ParseGoals, "slo", "p99<50ms", "Latency `objectives` for --verify, such as "+
		"read.p99<10ms,mean<2ms")
	define(flags, &n.Horizon, parseTime, "horizon", "365d", "The `time` for which the cluster must be large enough")
	flags.StringVar((*string)(&n.Survive), "survive", "zone", "What may fail at the peak: zone, node or none")
	define(flags, &n.Utilization, parsePercent, "utilization", "70%", "Highest utilization during a failure, in "+
		"`percent`")
	define(flags, &n.ReplaceMax, parseTime, "replace-within", "12h", "Longest `time` to stream the data of a lost node")
	define(flags, &n.Retention, parseTime, "backup-retention", "7d", "The `time` for which backups are kept, or 0")
	define(flags, &n.Undelete, parseTime, "backup-undelete", "7d", "The `time` for which a versioned bucket keeps "+
		"deleted backups, or 0")
	define(flags, &n.Average, parsePercent, "average", "50%", "Mean rate in `percent` of the peak, for costs and "+
		"growth")
	define(flags, &n.CPUSpeed, parseCount, "cpu-speed", "1", "Speed of the machines' cores as a `multiple` of the "+
		"measured ones")
	flags.StringVar(&f.machines, "machines", "", "File of machines and prices (default: built in, for EC2)")
	flags.BoolVar(&f.printMachines, "print-machines", false, "Print the built-in machines file")
	flags.StringSliceVar(&f.types, "type", nil, "Consider only these machines, such as 'm7i.*,i4i.*'")
	flags.IntVar(&f.choice.NodesPerZone, "nodes-per-zone", 0, "Consider only clusters of this size")
	flags.IntVar(&f.choice.Count, "top", 5, "Number of clusters to show")
	flags.StringVar(&f.choice.Datacenter, "datacenter", "", "Show only this datacenter")
	flags.StringVar(&f.html, "html", "", "Also write a report with charts to this file")
	flags.BoolVar(&f.live, "live", false, "Report the headroom of the running cluster")

	flags.BoolVar(
		&f.verify,
		"verify",
		false,
		"Try the first candidate on the cluster, and report whether it meets --slo",
	)
	define(flags, &f.extent.Density, parsePercent, "density", "100%", "With --verify, the part of a node's planned "+
		"data to load, in `percent`")
	flags.DurationVar(&f.extent.Duration, "duration", sizing.DurationFull, "With --verify, the longest time for "+
		"compaction to become steady")

	f.measuring = pflag.NewFlagSet("", pflag.ContinueOnError)
	m := f.measuring
	for _, name := range []string{"ops", "cl", "pop"} {
		m.AddFlag(flags.Lookup(name))
	}
	define(m, &x.Sample, parseAmount, "sample", "128MiB", "The `amount` of data to measure on")
	m.StringVar(&f.save, "save", "", "File for the measurement (default: the profile's name with .size.json)")
	m.StringVar(&f.logKeyspace, "keyspace", "", "Keyspace of the statements that were logged without one")
	m.BoolVarP(&f.yes, "yes", "y", false, "Measure without asking, even if the cluster is in use")
	flags.AddFlagSet(m)

	f.running = pflag.NewFlagSet("", pflag.ContinueOnError)
	r := f.running
	r.DurationVar(&x.Trial, "trial", 10*time.Second, "Length of a trial; a measurement takes about 15 times as long")
	r.StringVar(&f.node, "node", "", "CQL address as host:port (default: that of the node at --host)")
	r.StringSliceVar(&x.Clients, "clients", nil, "Generate the load on these hosts, through ssh")
	r.BoolVar(&x.AllowBusy, "allow-busy", false, "Warn instead of failing if other load disturbs the measurement")
	flags.AddFlagSet(r)
}

func (f *sizeFlags) check(c *cli.Context, cmd *cobra.Command, args []string) error {
	planning := !f.live && !f.printMachines
	tfvars := planning && !f.verify && c.Output == "tfvars"
	sampleTooSmall := f.experiment.Sample.Rows < 1000 && f.experiment.Sample.Bytes < 1<<20
	switch {
	case !tfvars && !slices.Contains([]string{"text", "json", "yaml"}, c.Output):
		return cli.Usagef(
			"unknown output format %q; use text, json, yaml or, without --live or --verify, tfvars",
			c.Output,
		)
	case planning != (len(args) > 0):
		return cli.Usagef("give one of a profile, a saved measurement, a need file, --from and --live; " +
			"ctl stress example prints profiles")
	case len(args) > 1 && f.verify:
		return cli.Usagef("--verify takes no log, because it needs a cluster without data; run ctl size with the log " +
			"first")
	case len(args) < 2 && f.logKeyspace != "":
		return cli.Usagef("--keyspace requires a full query log")
	case f.printMachines:
		return allowOnly(cmd, "--print-machines", func(name string) bool { return name == "print-machines" })
	case f.live:
		return allowOnly(cmd, "--live", func(name string) bool {
			return slices.Contains([]string{"live", "horizon", "utilization"}, name)
		})
	case !slices.Contains([]sizing.Failure{sizing.ZoneFailure, sizing.NodeFailure, sizing.NoFailure}, f.need.Survive):
		return cli.Usagef("invalid --survive %q; use zone, node or none", f.need.Survive)
	case f.choice.Count < 1 || f.choice.NodesPerZone < 0 || max(f.choice.Count, f.choice.NodesPerZone) > 1000:
		return cli.Usagef("--top and --nodes-per-zone must be between 1 and 1000")
	case f.experiment.Trial < time.Second || sampleTooSmall:
		return cli.Usagef("--trial must be at least 1s, and --sample at least 1k rows or 1MiB")
	case f.extent.Duration < sizing.DurationMin:
		return cli.Usagef("--duration must be at least %s", sizing.DurationMin)
	case !f.verify:
		return allowOnly(cmd, "a prediction; add --verify", func(name string) bool {
			return name != "density" && name != "duration"
		})
	}
	return nil
}

// allowOnly rejects the command's own flags that have no effect in some mode.
func allowOnly(cmd *cobra.Command, mode string, allowed func(name string) bool) (err error) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if f.Changed && !allowed(f.Name) {
			err = cli.Usagef("--%s does not apply to %s", f.Name, mode)
		}
	})
	return err
}

// parsedFlag is a flag whose value is parsed by a function. It keeps its text, to be repeated in another command line.
type parsedFlag[T any] struct {
	into  *T
	parse func(string) (T, error)
	text  string
}

func (p *parsedFlag[T]) Set(text string) (err error) {
	p.text = text
	*p.into, err = p.parse(text)
	return err
}

func (p *parsedFlag[T]) String() string { return p.text }
func (p *parsedFlag[T]) Type() string   { return "value" }

// define adds a flag whose value is parsed by a function.
func define[T any](flags *pflag.FlagSet, into *T, parse func(string) (T, error), name, initial, usage string) {
	value := &parsedFlag[T]{into: into, parse: parse}
	if initial != "" {
		assert.That(value.Set(initial) == nil, "stress: invalid default of a flag")
	}
	flags.Var(value, name, usage)
}

// quantity parses a number with one of the given units, whose case does not matter.
func quantity(text string, units map[string]float64, least, most float64, example string) (float64, error) {
	digits := strings.TrimRightFunc(text, func(r rune) bool { return !unicode.IsDigit(r) })
	x, err := strconv.ParseFloat(digits, 64)
	unit, known := units[strings.ToLower(strings.TrimSpace(text[len(digits):]))]
	x *= unit
	if err != nil || !known || x < least || x > most {
		return 0, fmt.Errorf("expected %s", example)
	}
	return x, nil
}

func parseCount(text string) (float64, error) {
	units := map[string]float64{"": 1, "k": 1e3, "m": 1e6, "b": 1e9}
	const least, most = 0.01, 1e15
	return quantity(text, units, least, most,
		"a positive number such as 1.5, 20k, 3m or 1b")
}

func parseRate(text string) (float64, error) {
	if text == "0" { // a table or datacenter that only stores data
		return 0, nil
	}
	return parseCount(text)
}

func parseReplicas(text string) (float64, error) {
	n, err := strconv.Atoi(text)
	if err != nil || n < 0 || n > 1000 {
		return 0, errors.New("expected a whole number up to 1000")
	}
	return float64(n), nil
}

// byDatacenter returns a parser for one figure, or for a list such as east=3,west=2.
func byDatacenter(parse func(string) (float64, error)) func(string) (sizing.ByDatacenter, error) {
	return func(text string) (all sizing.ByDatacenter, err error) {
		all = sizing.ByDatacenter{}
		for item := range strings.SplitSeq(text, ",") {
			at := strings.LastIndexByte(item, '=')
			name := strings.TrimSpace(item[:max(at, 0)])
			if _, repeated := all[name]; repeated || strings.ContainsFunc(name, unicode.IsControl) {
				return nil, fmt.Errorf("the datacenter %q is listed twice, or has an invalid name", name)
			}
			all[name], err = parse(strings.TrimSpace(item[at+1:]))
			if err != nil {
				return nil, err
			}
		}
		return all, nil
	}
}

func parsePercent(text string) (float64, error) {
	const least, most = 1e-6, 1
	return quantity(text, map[string]float64{"%": 0.01}, least, most,
		"a percentage above 0% and up to 100%, such as 60%")
}

func parseTime(text string) (time.Duration, error) {
	if text == "0" {
		return 0, nil
	}
	const day = 24 * 3600
	units := map[string]float64{"s": 1, "min": 60, "h": 3600, "d": day, "y": 365 * day}
	seconds, err := quantity(text, units, 0 /* least */, 100*365*day /* most */, "a time such as 30min, 12h, 90d or 2y")
	return time.Duration(seconds) * time.Second, err
}

func parseAmount(text string) (sizing.Amount, error) {
	if rows, err := parseCount(text); err == nil || text == "0" {
		return sizing.Amount{Rows: rows}, nil
	}
	bytes, err := quantity(text, map[string]float64{
		"mib": 1 << 20,
		"gib": 1 << 30,
		"tib": 1 << 40,
		"pib": 1 << 50,
		"mb":  1e6,
		"gb":  1e9,
		"tb":  1e12,
		"pb":  1e15,
	}, 0 /* least */, 1e18 /* most */, "rows such as 20m or 2b, or bytes such as 500GiB or 1.5TB")
	return sizing.Amount{Bytes: bytes}, err
}
