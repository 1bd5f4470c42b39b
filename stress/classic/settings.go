package classic

import (
	"errors"
	"fmt"
	"math"
	"net"
	"strings"
	"time"

	"helenus"
	"helenus/internal/textfile"
	"helenus/stress"
	"helenus/stress/gen"
	"helenus/stress/ops"
	"helenus/stress/preset"
	"helenus/stress/profile"
)

// Weight is an operation's relative frequency in the mix.
type Weight struct {
	Name  string
	Share float64
}

// Settings is a parsed command line.
type Settings struct {
	Command string   // write, read, mixed, counter_write, counter_read, user, help, print or version
	Line    string   // the command line, with passwords masked
	Args    []string // the command line as given

	// A run ends after it has visited Partitions partitions (n=) or has lasted for Duration (duration=). If neither is
	// set, it ends when the relative standard error of the rate falls below Uncertainty (err<).
	Partitions  int64
	Duration    time.Duration
	Uncertainty float64
	Least, Most int // fewest and most intervals of a run that ends by Uncertainty
	NoWarmup    bool
	Truncate    string // never, once or always
	Level       helenus.Consistency
	Serial      helenus.Consistency
	KeySize     int
	Add         gen.Spec
	Runs        gen.Spec // how many consecutive operations are of the same kind
	Mix         []Weight
	Profiles    []string
	Preset      *preset.Config // the built-in profile, instead of Profiles and Mix
	Workload    *Workload      // what the settings were made from, instead of Args

	Rate       Rate
	Population ops.Population
	given      struct {
		seq, dist, threads, auto bool

		words map[string]bool // every option given, such as "-rate fixed=" or "write duration="
	}
	Order  gen.Order
	Insert profile.Insert
	Column Column
	Errors Errors
	Schema Schema
	Nodes  Nodes
	Log    Log
	Mode   Mode
	TLS    TLS
	Graph  Graph
	Scan   struct {
		Wrap  bool
		Split int
	}
	CredentialsFile string
	Distribution    gen.Spec // for the print command
	Topic           string   // for the help command

	Own     Own
	Scratch Scratch
}

// Scratch, if set, is a keyspace that the profiles use instead of their own; see profile.Profile.MovedTo.
type Scratch struct {
	Keyspace  string
	Protected []string
	// Partitions, if set, is the size of a sample, to which the distribution of -pop dist= is rescaled.
	Partitions int64
	Slice      ops.Slice // the rows of each partition that inserts write
	// Grows lets conditional inserts add partitions to the sample. They would not apply to its own.
	Grows bool
}

// Rate holds the -rate options.
type Rate struct {
	Threads     int // operations in flight
	Auto        bool
	Least, Most int // bounds of the thread count search
	// Throttle is a maximum rate and Fixed a scheduled rate, both in operations per second.
	Throttle, Fixed uint64
}

// Column holds the -col options, which describe the columns of standard1.
type Column struct {
	Names     []string
	Size      gen.Spec
	Slice     bool
	Timestamp string
}

// Errors holds the -errors options.
type Errors struct {
	Retries        int
	Ignore         bool
	SkipValidation bool
}

// Schema holds the -schema options, for the keyspace and tables to create.
type Schema struct {
	Keyspace    string
	Replication map[string]string
	Compaction  map[string]string
	Compression string
}

// Nodes holds the -node options.
type Nodes struct {
	Addresses  []string // the port is optional
	Listed     bool     // the user has chosen Addresses
	File       string
	Datacenter string
	Rack       string
	Only       bool // use only these nodes
	Port       string
}

// Log holds the -log and -reporting options.
type Log struct {
	Level       string // minimal, normal or verbose
	NoSummary   bool
	NoSettings  bool
	File        string
	HDR         string
	Interval    time.Duration
	HeaderEvery time.Duration
}

// Mode holds the -mode options, which configure connections.
type Mode struct {
	User, Password string
	Unprepared     bool
	Compression    string
	Version        int
	Connections    int // maximum per node
	Pending        int // maximum average requests in flight per connection; 0 means no limit
}

// TLS holds the -transport options.
type TLS struct {
	On                 bool
	Truststore         string
	TruststorePassword string
	Keystore           string
	KeystorePassword   string
	Ciphers            string
}

// Graph holds the -graph options.
type Graph struct{ File, Revision, Title, Operation string }

// Own holds the options that cassandra-stress does not have.
type Own struct {
	Shape      []stress.Leg
	Verify     bool // verify query results
	HTML       string
	JSON       string
	CSV        string
	Prometheus string
	During     string // shell command to run during the load
	Trace      string // file to read the shape from
	Seed       uint64
	Routing    bool
	Driver     string   // helenus or gocql
	Clients    []string // ssh destinations that generate the load, instead of this machine
}

// Refusal names an option that cannot be used in some mode, such as a capacity search, and gives the reason.
type Refusal struct{ Word, Why string } // such as "-rate fixed=" or "duration="

// Refuse returns a usage error if the command line has any of the options in words. use describes the mode that does
// not support them, such as "a capacity search".
func (s *Settings) Refuse(use string, words []Refusal) error {
	for _, v := range words {
		if !s.Given(v.Word) {
			continue
		}
		topic, _, _ := strings.Cut(v.Word, " ")
		if !strings.HasPrefix(topic, "-") {
			topic = s.Command
		}
		return usageError(topic, "%s cannot be used with %s: %s", v.Word, use, v.Why)
	}
	return nil
}

// Given reports whether an option was given, such as "-rate", "-rate fixed=" or "duration=".
func (s *Settings) Given(word string) bool {
	if !strings.HasPrefix(word, "-") {
		word = s.Command + " " + word
	}
	return s.given.words[word]
}

func defaults() *Settings {
	s := &Settings{
		Uncertainty: 0.02,
		Least:       30,
		Most:        200,
		Truncate:    "never",
		Level:       helenus.LocalOne,
		Serial:      helenus.Serial,
		KeySize:     10,
		Add:         gen.Fixed(1),
		Runs:        gen.MustSpec("gaussian(1..10)"),
	}
	s.Rate.Least, s.Rate.Most = 4, 1000
	s.Column = Column{Names: ops.StandardColumns(5), Size: gen.Fixed(34)}
	s.Errors.Retries = 9
	s.Schema = Schema{
		Keyspace:    "keyspace1",
		Replication: map[string]string{"class": "SimpleStrategy", "replication_factor": "1"},
	}
	s.Nodes = Nodes{Addresses: []string{"127.0.0.1"}, Port: defaultPort}
	s.Log = Log{Level: "normal", Interval: time.Second}
	s.Mode = Mode{Compression: "none", Connections: 8}
	s.Graph.Revision = "unknown"
	s.Scan.Split = 1
	s.Own.Routing, s.Own.Driver = true, "helenus"
	return s
}

const defaultPort = "9042"

// IsDefault reports whether the user has left the contact points open.
func (n *Nodes) IsDefault() bool {
	isDefaultPort := n.Port == "" || n.Port == defaultPort
	return !n.Listed && n.File == "" && isDefaultPort
}

// Contacts returns the contact points as host:port. It calls read for the file that lists them, if there is one.
func (n *Nodes) Contacts(read func(name string) ([]byte, error)) ([]string, error) {
	given := n.Addresses
	if n.File != "" {
		data, err := read(n.File)
		if err != nil {
			return nil, fmt.Errorf("-node file=: %w", err)
		}
		given = nil
		for _, line := range textfile.Lines(string(data)) {
			if line = strings.TrimSpace(line); line != "" && !strings.HasPrefix(line, "#") {
				given = append(given, line)
			}
		}
	}
	var all []string
	for _, a := range given {
		if _, _, err := net.SplitHostPort(a); err != nil {
			a = net.JoinHostPort(strings.Trim(a, "[]"), n.Port)
		}
		all = append(all, a)
	}
	if len(all) == 0 {
		return nil, errors.New("no node to connect to")
	}
	return all, nil
}

// Preset returns the settings for the built-in load, which must have been checked.
func Preset(cfg *preset.Config) *Settings {
	s := defaults()
	s.Command = "user"
	s.Preset = cfg
	s.NoWarmup = true
	s.Nodes.Addresses = cfg.Addresses
	s.Rate.Threads, s.Rate.Fixed = cfg.InFlight, cfg.Rate
	s.Partitions = int64(min(cfg.Operations, math.MaxInt64))
	s.Duration = cfg.Duration
	s.Log.Interval, s.Errors.Ignore = cfg.Interval, true
	if cfg.LZ4 {
		s.Mode.Compression = "lz4"
	}
	return s
}

// Replay returns the settings for the replay of a full query log.
func Replay() *Settings {
	s := Preset(&preset.Config{})
	s.Preset = nil
	s.Line = "replay"
	s.Mode.Version = 5   // a request has a keyspace only from this version on
	s.Errors.Retries = 0 // a repeated write could be applied twice
	return s
}
