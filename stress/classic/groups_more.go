package classic

import (
	"fmt"
	"math"
	"strings"
	"time"

	"helenus/stress"
)

type durationOf = time.Duration

func schema() group {
	return group{"-schema", "define the keyspace and tables that write and counter_write create", []option{
		{"replication(", "replication(strategy=NetworkTopologyStrategy,dc1=3), or replication(factor=3)", replication},
		{"keyspace=", "the keyspace (keyspace1)", text(func(s *Settings) *string { return &s.Schema.Keyspace })},
		{"compaction(", "compaction(strategy=LeveledCompactionStrategy,...)",
			strategy(func(s *Settings) *map[string]string { return &s.Schema.Compaction },
				map[string]string{"strategy": "class"})},
		{"compression=", "table compressor (none)", text(func(s *Settings) *string { return &s.Schema.Compression })},
		{"storage(", "ignored: keyspaces have no storage options", ignored}}, nil}
}

func nodes() group {
	return group{"-node", "set the contact points: host or host:port, separated by commas", []option{
		{"datacenter=", "use only nodes in this datacenter",
			text(func(s *Settings) *string { return &s.Nodes.Datacenter })},
		{"rack=", "use only nodes in this rack", text(func(s *Settings) *string { return &s.Nodes.Rack })},
		{"whitelist", "use only the listed nodes", flag(func(s *Settings) { s.Nodes.Only = true })},
		{"file=", "file with one address per line", text(func(s *Settings) *string { return &s.Nodes.File })},
		{"loadbalance=", "ignored: use -node and --no-routing", ignored},
		{"remote-dc=", "ignored: other datacenters get no load", ignored}},
		func(s *Settings, v string) error {
			s.Nodes.Addresses = strings.Split(v, ",")
			s.Nodes.Listed = true
			return nil
		}}
}

func logs() group {
	return group{"-log", "control the output and log files", []option{
		{"level=", "minimal (omits error details) or normal (default); verbose is the same as normal",
			oneOf(func(s *Settings) *string { return &s.Log.Level }, "minimal", "normal", "verbose")},
		{"no-summary", "omit the final results", flag(func(s *Settings) { s.Log.NoSummary = true })},
		{"no-settings", "omit the initial settings", flag(func(s *Settings) { s.Log.NoSettings = true })},
		{"file=", "also write the output to a file", text(func(s *Settings) *string { return &s.Log.File })},
		{"hdrfile=", "write an HdrHistogram log", text(func(s *Settings) *string { return &s.Log.HDR })},
		{"interval=", "time between result lines (1s)",
			duration(func(s *Settings) *durationOf { return &s.Log.Interval })},
		{"print-statements-on-error", "ignored: errors always name the operation", ignored}}, nil}
}

func modes() group {
	small := func(high int64, into func(*Settings) *int) func(*Settings, string) error {
		return number(1, high, func(s *Settings, n int64) { *into(s) = int(n) })
	}
	return group{"-mode", "configure the connections", []option{
		{"user=", "username", text(func(s *Settings) *string { return &s.Mode.User })},
		{"password=", "password", text(func(s *Settings) *string { return &s.Mode.Password })},
		{"port=", "CQL port", text(func(s *Settings) *string { return &s.Nodes.Port })},
		{"maxpending=", "maximum average requests in flight per connection (no limit)",
			small(32768, func(s *Settings) *int { return &s.Mode.Pending })},
		{"connectionsperhost=", "maximum connections per node (8)",
			small(4096, func(s *Settings) *int { return &s.Mode.Connections })},
		{"compression=", "none or lz4; snappy also selects lz4",
			oneOf(func(s *Settings) *string { return &s.Mode.Compression }, "none", "lz4", "snappy")},
		{"protocolversion=", "3, 4 or 5 (the highest that the nodes support)", func(s *Settings, v string) error {
			s.Mode.Version = 0
			if strings.EqualFold(v, "NEWEST_SUPPORTED") || strings.EqualFold(v, "DEFAULT") {
				return nil
			}
			if _, err := fmt.Sscanf(v, "%d", &s.Mode.Version); err != nil || s.Mode.Version < 3 || s.Mode.Version > 5 {
				return fmt.Errorf("%q: must be 3, 4 or 5", v)
			}
			return nil
		}},
		{"prepared", "prepare statements (default)", flag(func(s *Settings) { s.Mode.Unprepared = false })},
		{"unprepared", "send statements as text, with their values",
			flag(func(s *Settings) { s.Mode.Unprepared = true })},
		{"requesttimeout=", "ignored: the nodes' timeouts apply", ignored},
		{"auth-provider=", "ignored: use user= and password=", ignored},
		{"native", "ignored", ignored}, {"cql3", "ignored", ignored}, {"simplenative", "ignored", ignored},
		{"4x", "ignored", ignored},
		{"thrift", "ignored: CQL is always used", ignored}, {"smart", "ignored", ignored}}, nil}
}

func transport() group {
	secure := func(into func(*Settings) *string) func(*Settings, string) error {
		return func(s *Settings, v string) error {
			s.TLS.On = true
			return text(into)(s, v)
		}
	}
	return group{"-transport", "configure TLS", []option{
		{"truststore=", "CA certificates of the nodes: PEM or a Java keystore (JKS, PKCS12)",
			secure(func(s *Settings) *string { return &s.TLS.Truststore })},
		{"truststore-password=", "password, for a Java keystore",
			secure(func(s *Settings) *string { return &s.TLS.TruststorePassword })},
		{"keystore=", "client certificate and key: PEM or a Java keystore",
			secure(func(s *Settings) *string { return &s.TLS.Keystore })},
		{"keystore-password=", "password, for a Java keystore",
			secure(func(s *Settings) *string { return &s.TLS.KeystorePassword })},
		{"ssl-ciphers=", "ignored: secure cipher suites are always offered",
			secure(func(s *Settings) *string { return &s.TLS.Ciphers })},
		{"ssl-protocol=", "ignored", ignored}, {"ssl-alg=", "ignored", ignored}, {"store-type=", "ignored", ignored},
		{"factory=", "ignored", ignored}, {"hostname-verification=", "ignored", ignored}}, nil}
}

func ports() group {
	return group{"-port", "set the nodes' ports", []option{
		{"native=", "CQL port (9042)", text(func(s *Settings) *string { return &s.Nodes.Port })},
		{"jmx=", "ignored: JMX is not used", ignored}}, nil}
}

// own returns the options that cassandra-stress does not have.
func own() []group {
	word := func(name, help string, set func(*Settings, string) error) group { return group{name, help, nil, set} }
	return []group{
		word("--shape", "vary the rate: ramp(1000..20000,10m), step(1000..20000,5,1m), sine(1000..5000,1m,10m), "+
			"spike(1000,20000,5s,1m,10m) or trace(FILE), with --csv output or lines of seconds,rate",
			func(s *Settings, v string) (err error) {
				if file, ok := strings.CutPrefix(v, "trace("); ok {
					s.Own.Trace = strings.TrimSuffix(file, ")")
					return nil
				}
				s.Own.Shape, err = ParseShape(v)
				return err
			}),
		word("--html", "write a self-contained HTML report", text(func(s *Settings) *string { return &s.Own.HTML })),
		word("--json", "write the results to a JSON file", text(func(s *Settings) *string { return &s.Own.JSON })),
		word("--csv", "write the intervals to a CSV file", text(func(s *Settings) *string { return &s.Own.CSV })),
		word("--prometheus", "serve Prometheus metrics at an address, such as :9500",
			text(func(s *Settings) *string { return &s.Own.Prometheus })),
		word("--during", "run a shell command under load, and report results for before, during and after it",
			text(func(s *Settings) *string { return &s.Own.During })),
		word("--driver", "choose the client: helenus (default), or gocql as a cross-check",
			oneOf(func(s *Settings) *string { return &s.Own.Driver }, "helenus", "gocql")),
		word("--clients", "generate the load on these hosts, through ssh: host1,user@host2",
			func(s *Settings, v string) error { s.Own.Clients = strings.Split(v, ","); return nil }),
		word("--seed", "set the random seed, to reproduce a run",
			number(0, math.MaxInt64, func(s *Settings, n int64) { s.Own.Seed = uint64(n) })),
		{"--verify", "verify query results against what inserts write", nil, nil},
		{"--no-routing", "send operations round-robin instead of to replicas", nil, nil},
	}
}

// ParseShape parses the argument of --shape, such as ramp(1000..20000,10m).
func ParseShape(text string) ([]stress.Leg, error) {
	name, rest, ok := strings.Cut(text, "(")
	rest, closed := strings.CutSuffix(rest, ")")
	if !ok || !closed {
		return nil, fmt.Errorf("invalid shape %q; expected one like ramp(1000..20000,10m)", text)
	}

	p := &shapeWords{parts: strings.Split(rest, ",")}
	var legs []stress.Leg
	switch strings.ToLower(name) {
	case "ramp":
		low, high := p.rates()
		legs = []stress.Leg{{For: p.time(), From: low, To: high}}
	case "step":
		low, high := p.rates()
		steps := int(min(max(p.rate(), 1), 10_000))
		each := p.time()
		for i := range steps {
			r := low + (high-low)*float64(i)/float64(max(steps-1, 1))
			legs = append(legs, stress.Leg{For: each, From: r, To: r})
		}
	case "sine":
		low, high := p.rates()
		period, all := p.time(), p.time()
		legs = sine(low, high, period, all)
	case "spike":
		low, high := p.rate(), p.rate()
		long := p.time()
		every := p.time()
		all := p.time()
		if long >= every {
			p.fail("a spike of %s must be shorter than its period of %s", long, every)
		}
		for at := time.Duration(0); at < all && p.err == nil && len(legs) < legsMax; at += every {
			legs = append(legs, stress.Leg{For: every - long, From: low, To: low},
				stress.Leg{For: long, From: high, To: high})
		}
	default:
		return nil, fmt.Errorf("unknown shape %q; use ramp, step, sine, spike", name)
	}

	if p.err == nil && len(p.parts) > 0 {
		p.fail("too many arguments")
	}
	if p.err != nil {
		return nil, fmt.Errorf("%s: %w", text, p.err)
	}
	return legs, nil
}

const legsMax = 50_000

// sine approximates a sine wave with 24 linear legs per period.
func sine(low, high float64, period, all time.Duration) (legs []stress.Leg) {
	const pieces = 24
	step := max(period/pieces, all/legsMax, time.Millisecond)
	at := func(t time.Duration) float64 {
		return low + (high-low)*(1-math.Cos(2*math.Pi*t.Seconds()/period.Seconds()))/2
	}
	for t := time.Duration(0); t < all && period > 0; t += step {
		legs = append(legs, stress.Leg{For: step, From: at(t), To: at(t + step)})
	}
	return legs
}

type shapeWords struct {
	parts []string
	err   error
}

func (w *shapeWords) fail(format string, args ...any) {
	if w.err == nil {
		w.err = fmt.Errorf(format, args...)
	}
}

func (w *shapeWords) next() string {
	if len(w.parts) == 0 {
		w.fail("missing argument")
		return ""
	}
	v := strings.TrimSpace(w.parts[0])
	w.parts = w.parts[1:]
	return v
}

func (w *shapeWords) rate() float64 { return w.number(w.next()) }

func (w *shapeWords) number(v string) float64 {
	var f uint64
	if err := rate(func(*Settings) *uint64 { return &f })(nil, v); err != nil {
		w.fail("%w", err)
	}
	return float64(f)
}

func (w *shapeWords) rates() (low, high float64) {
	a, b, ok := strings.Cut(w.next(), "..")
	if !ok {
		w.fail("expected a range of rates such as 1000..20000")
		return 0, 0
	}
	return w.number(a), w.number(b)
}

func (w *shapeWords) time() time.Duration {
	v := w.next()
	if w.err != nil {
		return 0
	}
	d, err := span(v)
	if err != nil {
		w.fail("%w", err)
	}
	return d
}
