package stress

import (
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
	"helenus/stress/sizing"
)

// sizeFlags holds the flags of ctl size.
type sizeFlags struct {
	from                     fromFlags
	need                     sizing.Need
	experiment               sizing.Experiment
	measuring                *pflag.FlagSet // the flags that only apply to a new measurement
	machines, html, save     string
	types                    []string
	perZone, top             int
	live, printMachines, yes bool
}

func (f *sizeFlags) register(flags *pflag.FlagSet) {
	n, x := &f.need, &f.experiment
	flags.SortFlags = false
	define(flags, &n.Rate, parseCount, "rate", "", "Peak `number` of operations per second, such as 50k")
	define(
		flags,
		&n.Goals,
		capacity.ParseGoals,
		"slo",
		"p99<50ms",
		"Latency `objectives`, such as read.p99<10ms,mean<2ms",
	)
	define(flags, &n.Data, parseAmount, "data", "", "Initial `amount` of data, for one replica: rows (2b) or bytes on "+
		"disk (500GiB)")
	define(flags, &n.Growth, parseAmount, "growth", "", "Daily `amount` of new data (default: none, or all writes "+
		"without --data)")
	define(flags, &n.Horizon, parseTime, "horizon", "365d", "The `time` for which the cluster must be large enough")
	define(flags, &n.TTL, func(text string) (*time.Duration, error) { d, err := parseTime(text); return &d, err },
		"ttl", "", "The `time` after which rows expire, or 0 (default: that of the table)")
	flags.IntVar(&n.Replicas, "replicas", 3, "Replication factor")
	flags.StringVar((*string)(&n.Survive), "survive", "zone", "What may fail at the peak: zone, node or none")
	define(
		flags,
		&n.Utilization,
		parsePercent,
		"utilization",
		"70%",
		"Highest utilization during a failure, in `percent`",
	)
	define(flags, &n.ReplaceMax, parseTime, "replace-within", "12h", "Longest `time` to stream the data of a lost node")
	define(flags, &n.Retention, parseTime, "backup-retention", "7d", "The `time` for which backups are kept, or 0")
	define(
		flags,
		&n.Average,
		parsePercent,
		"average",
		"50%",
		"Mean rate in `percent` of the peak, for costs and growth",
	)
	define(flags, &n.Hot, parsePercent, "hot", "100%", "The part of the data that is read, in `percent`")
	define(flags, &n.CPUSpeed, parseCount, "cpu-speed", "1", "Speed of the machines' cores as a `multiple` of the "+
		"measured ones")
	define(flags, &n.SSTables, parseCount, "sstables-per-read", "", "The `number` of SSTables that a read touches "+
		"(default: 1 or 2, by the profile)")
	flags.StringVar(&f.machines, "machines", "", "File of machines and prices (default: built in, for EC2)")
	flags.BoolVar(&f.printMachines, "print-machines", false, "Print the built-in machines file")
	flags.StringSliceVar(&f.types, "type", nil, "Consider only these machines, such as 'm7i.*,i4i.*'")
	flags.IntVar(&f.perZone, "nodes-per-zone", 0, "Consider only clusters of this size")
	flags.IntVar(&f.top, "top", 5, "Number of clusters to show")
	flags.StringVar(&f.html, "html", "", "Also write a report with charts to this file")
	flags.BoolVar(&f.live, "live", false, "Report the headroom of the running cluster")

	m := pflag.NewFlagSet("", pflag.ContinueOnError)
	m.StringVar(&x.Mix, "ops", "", "Weights of the operations, such as insert=1,get=4 (default: all equal)")
	m.StringVar(&x.Consistency, "cl", "LOCAL_QUORUM", "Consistency level")
	define(m, &x.SampleRows, parseCount, "sample", "200k", "The `number` of rows to measure on")
	m.DurationVar(&x.Trial, "trial", 5*time.Second, "Length of each of the eight trials")
	m.StringVar(&x.Contact, "node", "", "CQL address as host:port (default: that of the node at --host)")
	m.StringSliceVar(&x.Clients, "clients", nil, "Generate the load on these hosts, through ssh")
	m.BoolVar(&x.AllowBusy, "allow-busy", false, "Warn instead of failing if other load disturbs the measurement")
	m.StringVar(&f.save, "save", "", "File for the measurement (default: the profile's name with .size.json)")
	m.BoolVarP(&f.yes, "yes", "y", false, "Measure without asking, even if the cluster is in use")
	f.measuring = m
	flags.AddFlagSet(m)
}

func (f *sizeFlags) check(c *cli.Context, cmd *cobra.Command, args []string) error {
	planning := !f.live && !f.printMachines
	tfvars := planning && c.Output == "tfvars"
	switch {
	case !tfvars && !slices.Contains([]string{"text", "json", "yaml"}, c.Output):
		return cli.Usagef("unknown output format %q; use text, json, yaml or, without --live, tfvars", c.Output)
	case planning != (len(args) == 1):
		return cli.Usagef("give one of a profile, a saved measurement and --live; ctl stress example prints profiles")
	case f.printMachines:
		return allowOnly(cmd, "--print-machines", func(name string) bool { return name == "print-machines" })
	case f.live:
		return allowOnly(cmd, "--live", func(name string) bool {
			return slices.Contains([]string{"live", "horizon", "utilization"}, name)
		})
	case f.need.Rate == 0:
		return cli.Usagef("--rate is required: the peak number of operations per second, such as 50k")
	case !slices.Contains([]sizing.Failure{sizing.ZoneFailure, sizing.NodeFailure, sizing.NoFailure}, f.need.Survive):
		return cli.Usagef("invalid --survive %q; use zone, node or none", f.need.Survive)
	case min(f.need.Replicas, f.top, f.perZone+1) < 1 || max(f.need.Replicas, f.top, f.perZone) > 1000:
		return cli.Usagef("--replicas, --top and --nodes-per-zone must be between 1 and 1000")
	case f.experiment.Trial < time.Second || f.experiment.SampleRows < 1000:
		return cli.Usagef("--trial must be at least 1s, and --sample at least 1k")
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

// define adds a flag whose value is parsed by a function.
func define[T any](flags *pflag.FlagSet, into *T, parse func(string) (T, error), name, initial, usage string) {
	set := func(text string) (err error) { *into, err = parse(text); return err }
	if initial != "" {
		assert.That(set(initial) == nil, "stress: invalid default of a flag")
		usage += " (default " + initial + ")"
	}
	flags.Func(name, usage, set)
}

// quantity parses a number with one of the given units, whose case does not matter.
func quantity(text string, units map[string]float64, least, most float64, example string) (float64, error) {
	digits := strings.TrimRightFunc(text, func(r rune) bool { return !unicode.IsDigit(r) })
	x, err := strconv.ParseFloat(digits, 64)
	unit, known := units[strings.ToLower(strings.TrimSpace(text[len(digits):]))]
	if x *= unit; err != nil || !known || x < least || x > most {
		return 0, fmt.Errorf("expected %s", example)
	}
	return x, nil
}

func parseCount(text string) (float64, error) {
	return quantity(text, map[string]float64{"": 1, "k": 1e3, "m": 1e6, "b": 1e9}, 0.01, 1e15,
		"a positive number such as 1.5, 20k, 3m or 1b")
}

func parsePercent(text string) (float64, error) {
	return quantity(text, map[string]float64{"%": 0.01}, 1e-6, 1, "a percentage above 0% and up to 100%, such as 60%")
}

func parseTime(text string) (time.Duration, error) {
	if text == "0" {
		return 0, nil
	}
	const day = 24 * 3600
	seconds, err := quantity(text, map[string]float64{"s": 1, "min": 60, "h": 3600, "d": day, "y": 365 * day}, 0,
		100*365*day, "a time such as 30min, 12h, 90d or 2y")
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
	}, 0, 1e18, "rows such as 20m or 2b, or bytes such as 500GiB or 1.5TB")
	return sizing.Amount{Bytes: bytes}, err
}
