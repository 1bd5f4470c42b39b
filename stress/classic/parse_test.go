package classic

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
)

// TestParseCommandLines parses command lines from the documentation of cassandra-stress, its older releases and its
// forks.
func TestParseCommandLines(t *testing.T) {
	for line, want := range map[string]string{
		"write n=1000000 -rate threads=50":                                                      "write 1000000 threads 50 seq 1..1000000",
		"insert n=1m cl=one no-warmup -mode native cql3 -node 10.0.0.1":                         "write 1000000 threads 200 seq 1..1000000 ONE",
		"WRITE duration=15m -pop seq=1..20M -log file=x.log":                                    "write 15m0s auto seq 1..20000000",
		"read n=200k -rate threads=8":                                                           "read 200000 threads 8 dist gaussian(1..200000)",
		"read duration=1m cl=QUORUM -pop dist=UNIFORM(1..10M)":                                  "read 1m0s auto dist UNIFORM(1..10M) QUORUM",
		"mixed ratio(write=1,read=3) n=100000 -pop dist=gaussian(1..10m)":                       "mixed 100000 auto dist gaussian(1..10m) [{write 1} {read 3}]",
		"mixed ratio ( write = 1 , counter_read = 3 ) n=5":                                      "mixed 5 auto dist gaussian(1..5) [{write 1} {counter_read 3}]",
		"counterwrite n=10 add=uniform(1..5)":                                                   "counter_write 10 threads 200 seq 1..10",
		"counter_get n=10":                                                                      "counter_read 10 auto dist gaussian(1..10)",
		"user profile=a.yaml,b.yaml ops(insert=1) n=1k":                                         "user 1000 auto seq 1..1000 [{insert 1}]",
		"user profile=a.yaml ops(insert=1,x.y.q=0.5) duration=10s -rate threads=30 fixed=500/s": "user 10s threads 30 dist gaussian(1..1000000) [{insert 1} {x.y.q 0.5}]",
		"write err<0.05 n>10 n<20 -rate threads>=4 threads<=8 auto":                             "write auto seq 1..1000000",
		"write n=5 -sample history=10 live=5 report=20 -sendto 127.0.0.1":                       "write 5 threads 200 seq 1..5",
		"write n=5 -pop seq=1..10 no-wrap read-lookback=uniform(1..3)":                          "write 5 threads 200 seq 1..10",
		"write n=5 -schema replication(strategy=NetworkTopologyStrategy,dc1=3) " +
			"compaction(strategy=LeveledCompactionStrategy,sstable_size_in_mb=100) compression=LZ4Compressor -node " +
			"a,b:9043 whitelist": "write 5 threads 200 seq 1..5",
		"write n=5 -errors retries=3 ignore -col n=FIXED(2) size=FIXED(1024) -transport truststore=t.pem -port " +
			"native=9142 jmx=7199 -graph file=g.html revision=a title=b -tokenrange wrap split-factor=2 -reporting " +
			"output-frequency=5s -jmx user=a -insert visits=fixed(10) select-ratio=fixed(1)/10 batchtype=UNLOGGED": "write 5 threads 200 seq 1..5",
	} {
		s, err := Parse(strings.Fields(line))
		if err != nil {
			t.Errorf("%s: %v", line, err)
			continue
		}
		got := s.Command
		if s.Partitions > 0 {
			got += fmt.Sprintf(" %d", s.Partitions)
		}
		if s.Duration > 0 {
			got += " " + s.Duration.String()
		}
		if s.Rate.Auto {
			got += " auto"
		} else {
			got += fmt.Sprintf(" threads %d", s.Rate.Threads)
		}
		if s.Population.Dist.IsZero() {
			got += fmt.Sprintf(" seq %d..%d", s.Population.Low, s.Population.High)
		} else {
			got += " dist " + s.Population.Dist.String()
		}
		if s.Level != helenus.LocalOne {
			got += " " + s.Level.String()
		}
		if s.Command == "mixed" || s.Command == "user" {
			got += fmt.Sprint(" ", s.Mix)
		}
		if got != want {
			t.Errorf("%s:\n got %s\nwant %s", line, got, want)
		}
	}
}

func TestDetails(t *testing.T) {
	s, err := Parse([]string{"write", "n=5", "-node", "a,b:9043", "whitelist", "-schema",
		"replication(strategy=org.apache.cassandra.locator.NetworkTopologyStrategy,", "dc1=3)", "-mode", "user=u",
		"password=p",
		"protocolVersion=4", "-log", "interval=500ms", "hdrfile=x.hdr", "--shape", "ramp(100..500,1m)"})
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(s.Line, "password=p") || !strings.Contains(s.Line, "user=u password=*** protocolVersion=4") ||
		s.Mode.Password != "p" {
		t.Errorf("the command line is shown as %s", s.Line)
	}
	if fmt.Sprint(s.Nodes.Addresses) != "[a b:9043]" || !s.Nodes.Only ||
		fmt.Sprint(s.Schema.Replication) != "map[class:NetworkTopologyStrategy dc1:3]" ||
		s.Mode.User != "u" || s.Mode.Version != 4 || s.Log.Interval != 500*time.Millisecond || len(s.Own.Shape) != 1 ||
		s.Own.Shape[0].To != 500 {
		t.Errorf("settings = %+v, want only the nodes a and b:9043, 3 replicas in dc1, user u, protocol 4, "+
			"a log interval of 500ms and one load segment up to 500", s)
	}
}

func TestBlanks(t *testing.T) {
	s, err := Parse([]string{"user", "profile=my tables/a.yaml", "ops(insert=1, q = 2)", "n", "=", "5", "-graph",
		"file=a b.html", "title=before and after"})
	if err != nil || fmt.Sprint(s.Profiles) != "[my tables/a.yaml]" || s.Graph.File != "a b.html" ||
		s.Graph.Title != "before and after" || len(s.Mix) != 2 || s.Partitions != 5 {
		t.Errorf("Parse = %+v, %v, want the blanks kept in the profile, graph file and title, 2 operations and n=5",
			s, err)
	}
}

// TestUsageErrors checks the errors for invalid command lines.
func TestUsageErrors(t *testing.T) {
	for line, want := range map[string]string{
		"":                                       "No command given",
		"write n=5 -col timestamp=uniform(1..5)": `-col timestamp=uniform(1..5): invalid number "uniform(1..5)"`,
		"user profile=a ops(q=1,Q=2) n=5":        "Q is given twice",
		"mixed ratio(write=1,insert=2) n=5":      "insert is given twice",
		"destroy n=5":                            `Unknown command "destroy"`,
		"write n=5 -threads 5":                   "Unknown option -threads",
		"write n=5 n=6":                          "n is given twice",
		"write n=5 -rate threads=1 -rate auto":   "-rate is given twice",
		"write n=5 duration=5s":                  "n= and duration= cannot be combined",
		"write duration=5s err<0.1": "err< cannot be used with n= and duration=: those already " +
			"set the length of the run",
		"write n=5 -graph revision=a":                    "-graph needs file=",
		"write n=5 --verify":                             "--verify: write reads nothing",
		"read n=5 --driver gocql -mode unprepared":       "that driver prepares all statements",
		"read n=5 --verify -errors skip-read-validation": "--verify and -errors skip-read-validation cannot be combined",
		"write n=five":                                   `invalid number "five"`,
		"write duration=5y":                              `invalid duration "5y"`,
		"write n=5 quick":                                `unknown argument "quick"`,
		"write cl=some":                                  "unknown consistency level",
		"write n=5 -rate threads=4 auto":                 "threads= and auto cannot be combined",
		"write n=5 -rate fixed=1/s throttle=1/s":         "fixed= and throttle= cannot be combined",
		"write n=5 -rate threads=0":                      "0 is not between 1",
		"write n=5 -pop seq=1..5 dist=fixed(1)":          "seq= and dist= cannot be combined",
		"write n=5 -pop dist=fixed(":                     "invalid distribution",
		"mixed ratio(write=0)":                           "at least one operation must have a positive weight",
		"mixed ratio(dance=1)":                           `unknown operation "dance"`,
		"user ops(insert=1)":                             "user needs profile=FILE",
		"print":                                          "print needs a distribution",
		"write n=5 --html":                               "--html needs an argument",
		"write n=5 --shape ramp(1..2)":                   "missing argument",
		"write n=5 -mode protocolVersion=9":              "3, 4 or 5",
	} {
		_, err := Parse(strings.Fields(line))
		var e *Error
		if !errors.As(err, &e) || !strings.Contains(e.Text, want) {
			t.Errorf("%s: %v, want %s", line, err, want)
		}
		if e != nil && e.Topic != "" {
			if err := Help(new(bytes.Buffer), e.Topic); err != nil {
				t.Errorf("%s: %v", line, err)
			}
		}
	}
}

// TestDetectsClassicSyntax checks that our own flags are distinguished from cassandra-stress syntax.
func TestDetectsClassicSyntax(t *testing.T) {
	for line, want := range map[string]bool{"n=100k": true, "-n 100k": false, "-n 100k --node a:1 --seed 3": false,
		"no-warmup": true, "-rate threads=5": true, "-node localhost": true, "": false,
		"--partitions 5 -d 10s": false} {
		if got := Is(strings.Fields(line)); got != want {
			t.Errorf("%q: %v", line, got)
		}
	}
}

func TestHelp(t *testing.T) {
	var all bytes.Buffer
	for _, topic := range []string{"", "write", "counter_write", "user", "-rate", "rate", "-pop", "print", "--shape"} {
		all.Reset()
		if err := Help(&all, topic); err != nil || all.Len() < 20 {
			t.Errorf("%s: %v %s", topic, err, all.String())
		}
	}
	if err := Help(&all, "nothing"); err == nil {
		t.Error("help for nothing")
	}
}

func TestShapes(t *testing.T) {
	for text, want := range map[string]struct {
		legs int
		all  time.Duration
		high float64
	}{"ramp(0..1000,10m)": {1, 10 * time.Minute, 1000}, "step(1000..5000,5,1m)": {5, 5 * time.Minute, 5000},
		"sine(1k..5k,1m,10m)":         {240, 10 * time.Minute, 5000},
		"spike(100,9000/s,5s,1m,10m)": {20, 10 * time.Minute, 9000}} {
		legs, err := ParseShape(text)
		all, high := time.Duration(0), 0.0
		for _, l := range legs {
			all += l.For
			high = max(high, l.From, l.To)
		}
		if err != nil || len(legs) != want.legs || all != want.all || high < want.high*.9999 ||
			high > want.high*1.0001 {
			t.Errorf("%s: %v, %d legs in %s up to %v", text, err, len(legs), all, high)
		}
	}
	for _, bad := range []string{"ramp", "ramp(1..2)", "ramp(1..2,5s,6s)", "ramp(1,5s)", "spike(1,2,9s,5s,1m)",
		"wave(1..2,5s)", "sine(a..b,1s,1s)"} {
		if _, err := ParseShape(bad); err == nil {
			t.Errorf("%s: no error", bad)
		}
	}
}
