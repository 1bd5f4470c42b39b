package classic

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"helenus"
	"helenus/stress/gen"
	"helenus/stress/ops"
)

// basicOps lists the operations on the built-in tables. It maps each name that cassandra-stress accepts, in lower case
// and without underscores, to the canonical name.
var basicOps = map[string]string{
	"read":         "read",
	"write":        "write",
	"insert":       "write",
	"counterwrite": "counter_write",
	"counteradd":   "counter_write",
	"counterread":  "counter_read",
	"counterget":   "counter_read",
}

// basic looks up a name in basics, ignoring case and underscores.
func basic(name string) (string, bool) {
	full, ok := basicOps[strings.ReplaceAll(strings.ToLower(name), "_", "")]
	return full, ok
}

// commonOptions returns the options that all load commands share, such as the length of the run.
func commonOptions() []option {
	return []option{
		{"n=", "stop after this many partitions (suffixes k, m, b)",
			number(0, math.MaxInt64, func(s *Settings, n int64) { s.Partitions = n })},
		{"duration=", "stop after this long: 30s, 10m, 2h, 1d",
			duration(func(s *Settings) *durationOf { return &s.Duration })},
		{"err<", "without n= and duration=: stop when the relative standard error of the row rate is below this (0.02)",
			func(s *Settings, v string) error {
				_, err := fmt.Sscanf(v, "%g", &s.Uncertainty)
				if err != nil || s.Uncertainty <= 0 || s.Uncertainty >= 1 {
					return fmt.Errorf("%q is not a fraction between 0 and 1", v)
				}
				return nil
			}},
		{"n>", "with err<: minimum number of intervals (30)",
			number(1, 1e6, func(s *Settings, n int64) { s.Least = int(n) })},
		{"n<", "with err<: maximum number of intervals (200)",
			number(1, 1e6, func(s *Settings, n int64) { s.Most = int(n) })},
		{"no-warmup", "skip the warm-up", flag(func(s *Settings) { s.NoWarmup = true })},
		{"truncate=", "truncate the tables: never (default), once, or always (before each run)",
			oneOf(func(s *Settings) *string { return &s.Truncate }, "never", "once", "always")},
		{"cl=", "consistency level (LOCAL_ONE)", level(func(s *Settings) *helenus.Consistency { return &s.Level })},
		{"serial-cl=", "serial consistency level: SERIAL (default) or LOCAL_SERIAL",
			level(func(s *Settings) *helenus.Consistency { return &s.Serial })},
	}
}

func predefined() []option {
	return append(commonOptions(),
		option{"keysize=", "key size in bytes (10)",
			number(1, 65535, func(s *Settings, n int64) { s.KeySize = int(n) })},
		option{"add=", "counter increment (fixed(1))", spec(func(s *Settings) *gen.Spec { return &s.Add })})
}

var runs = option{"clustering=", "number of consecutive operations of the same kind (gaussian(1..10))",
	spec(func(s *Settings) *gen.Spec { return &s.Runs })}

// commands returns the commands, keyed by name without underscores.
func commands() map[string]group {
	m := map[string]group{
		"mixed": {"mixed", "run a mix of operations (run write first)", append(predefined(), runs,
			option{"ratio(", "operation weights: ratio(read=1,write=1)", weights(basic)}), nil},
		"user": {"user", "run the operations of YAML profiles", append(commonOptions(), runs,
			option{"profile=", "profile files or URLs, separated by commas", func(s *Settings, v string) error {
				s.Profiles = strings.Split(v, ",")
				return nil
			}},
			option{"ops(", "operation weights: ops(insert=1,query=9,validate=1); with several profiles, use " +
				"specname.operation",
				weights(func(name string) (string, bool) { return name, true })}), nil},
		"print": {"print", "print the percentiles of a distribution",
			[]option{{"dist=", "the distribution", spec(func(s *Settings) *gen.Spec { return &s.Distribution })}}, nil},
		"help": {"help", "explain a command or an option", nil,
			func(s *Settings, v string) error { s.Topic = v; return nil }},
		"version": {"version", "show the version", nil, nil},
	}
	for _, c := range [][2]string{{"write", "write rows to standard1"},
		{"read", "read and verify rows of standard1 (run write first)"},
		{"counter_write", "increment counters"}, {"counter_read", "read counters (run counter_write first)"}} {
		m[strings.ReplaceAll(c[0], "_", "")] = group{c[0], c[1], predefined(), nil}
	}
	return m
}

// options returns the option groups, which start with a dash.
func options() []group {
	return append([]group{population(), insertion(), columns(), rates(), failures(), schema(), nodes(), logs(), modes(),
		transport(), ports(),
		{"-graph", "add the run to an HTML page", []option{
			{"file=", "HTML file", text(func(s *Settings) *string { return &s.Graph.File })},
			{"revision=", "name of the run", text(func(s *Settings) *string { return &s.Graph.Revision })},
			{"title=", "title of the page", text(func(s *Settings) *string { return &s.Graph.Title })},
			{"op=", "name of the operation", text(func(s *Settings) *string { return &s.Graph.Operation })}}, nil},
		{"-tokenrange", "control the scans of token_range_queries", []option{
			{"wrap", "start over after the last range", flag(func(s *Settings) { s.Scan.Wrap = true })},
			{"split-factor=", "number of parts to split each range into (1)",
				number(1, 1e6, func(s *Settings, n int64) { s.Scan.Split = int(n) })}}, nil},
		{"-reporting", "set how often results are printed", []option{
			{"output-frequency=", "time between result lines (1s)",
				duration(func(s *Settings) *durationOf { return &s.Log.Interval })},
			{"header-frequency=", "time between headings",
				duration(func(s *Settings) *durationOf { return &s.Log.HeaderEvery })}}, nil},
		{"-credentials-file", "read a file with cql.username, cql.password and the passwords of -transport", nil,
			func(s *Settings, v string) error { s.CredentialsFile = v; return nil }},
		{"-sample", "ignored: all latencies are recorded",
			[]option{{"history=", "", ignored}, {"live=", "", ignored}, {"report=", "", ignored}}, nil},
		{"-sendto", "ignored: use --clients", nil, ignored},
		{"-jmx", "ignored: JMX is not used", []option{{"user=", "", ignored}, {"password=", "", ignored}}, nil},
	}, own()...)
}

func population() group {
	return group{"-pop", "choose the partitions that operations use", []option{
		{"seq=", "use this range sequentially: 1..1m", func(s *Settings, v string) (err error) {
			s.given.seq = true
			s.Population.Low, s.Population.High, err = gen.ParseRange(v)
			return err
		}},
		{"no-wrap", "stop at the end of the sequence", flag(func(s *Settings) { s.Population.Once = true })},
		{"read-lookback=", "read the partition that was written this many writes ago",
			spec(func(s *Settings) *gen.Spec { return &s.Population.Lookback })},
		{"dist=", "use a random distribution: gaussian(1..1m)", func(s *Settings, v string) (err error) {
			s.given.dist = true
			s.Population.Dist, err = gen.ParseSpec(v)
			return err
		}},
		{"contents=", "order of the rows in a partition: sorted or shuffled", func(s *Settings, v string) error {
			var word string
			err := oneOf(func(*Settings) *string { return &word }, "sorted", "shuffled")(s, v)
			s.Order = gen.Order(slices.Index([]string{"", "sorted", "shuffled"}, word))
			return err
		}}}, nil}
}

func insertion() group {
	return group{"-insert", "control how rows are written; overrides the profile", []option{
		{"revisit=", "distribution for choosing the next incomplete partition (" + ops.RevisitDefault + ")",
			spec(func(s *Settings) *gen.Spec { return &s.Population.Revisit })},
		{"visits=", "number of inserts that a partition's rows are spread over (fixed(1))",
			spec(func(s *Settings) *gen.Spec { return &s.Population.Visits })},
		{"partitions=", "partitions per insert", spec(func(s *Settings) *gen.Spec { return &s.Insert.Partitions })},
		{"batchtype=", "logged, unlogged or counter", batchType},
		{"select-ratio=", "probability of writing each row: fixed(1)/2",
			ratio(func(s *Settings) *gen.Ratio { return &s.Insert.Select })},
		{"row-population-ratio=", "fraction of columns that are not null",
			ratio(func(s *Settings) *gen.Ratio { return &s.Insert.Filled })},
		{"cl=", "consistency level of inserts", func(s *Settings, v string) error {
			c, err := helenus.ParseConsistency(v)
			s.Insert.Level = &c
			return err
		}}}, nil}
}

func columns() group {
	return group{"-col", "define the columns of standard1 and counter1", []option{
		{"n=", "number of columns (fixed(5)); a distribution's maximum is used", func(s *Settings, v string) error {
			if n, err := gen.ParseInt(v); err == nil {
				v = fmt.Sprintf("fixed(%d)", n)
			}
			d, err := gen.ParseSpec(v)
			if err != nil {
				return err
			}
			_, high := gen.Bounds(d.New())
			if high < 1 || high > 10_000 {
				return fmt.Errorf("%d columns: must be 1 to 10000", high)
			}
			s.Column.Names = ops.StandardColumns(int(high))
			return nil
		}},
		{"names=", "column names, separated by commas", func(s *Settings, v string) error {
			s.Column.Names = strings.Split(v, ",")
			slices.Sort(s.Column.Names)
			return nil
		}},
		{"size=", "cell size in bytes (fixed(34))", spec(func(s *Settings) *gen.Spec { return &s.Column.Size })},
		{"slice", "read with SELECT *", flag(func(s *Settings) { s.Column.Slice = true })},
		{"timestamp=", "timestamp for all writes", number(math.MinInt64+1, math.MaxInt64, func(s *Settings, n int64) {
			s.Column.Timestamp = strconv.FormatInt(n, 10)
		})},
		{"super=", "ignored: CQL has no super columns", ignored},
		{"comparator=", "ignored: CQL column names are text", ignored}}, nil}
}

func rates() group {
	threads := func(set func(*Settings, int)) func(*Settings, string) error {
		return number(1, 1<<17, func(s *Settings, n int64) { set(s, int(n)) })
	}
	return group{"-rate", "set the concurrency and request rate", []option{
		{"threads=", "operations in flight",
			threads(func(s *Settings, n int) { s.Rate.Threads, s.given.threads = n, true })},
		{"throttle=", "maximum operations per second: 5000/s",
			rate(func(s *Settings) *uint64 { return &s.Rate.Throttle })},
		{"limit=", "older name of throttle=", rate(func(s *Settings) *uint64 { return &s.Rate.Throttle })},
		{"fixed=", "scheduled operations per second; latency is measured from the scheduled start",
			rate(func(s *Settings) *uint64 { return &s.Rate.Fixed })},
		{"auto", "increase the thread count until throughput stops growing",
			flag(func(s *Settings) { s.Rate.Auto, s.given.auto = true, true })},
		{"threads>=", "initial thread count of the search (4)",
			threads(func(s *Settings, n int) { s.Rate.Least, s.given.auto = n, true })},
		{"threads<=", "maximum thread count of the search (1000)",
			threads(func(s *Settings, n int) { s.Rate.Most, s.given.auto = n, true })}}, nil}
}

func failures() group {
	return group{"-errors", "control how failures are handled", []option{
		{"retries=", "retries per operation (9)",
			number(0, 1e6, func(s *Settings, n int64) { s.Errors.Retries = int(n) })},
		{"ignore", "continue after an operation has failed all retries",
			flag(func(s *Settings) { s.Errors.Ignore = true })},
		{"skip-read-validation", "do not verify read results",
			flag(func(s *Settings) { s.Errors.SkipValidation = true })},
		{"fail-fast", "ignored: this is the default", ignored},
		{"skip-unsupported-columns", "ignored: all column types are supported", ignored},
		{"delay-policy=", "ignored: retries back off when a node is overloaded", ignored},
		{"min-delay-ms=", "", ignored}, {"max-delay-ms=", "", ignored}}, nil}
}
