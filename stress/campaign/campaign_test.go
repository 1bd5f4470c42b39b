package campaign

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/test/sim"
	"helenus/internal/test/testenv"
	"helenus/stress"
	"helenus/stress/classic"
	"helenus/stress/ops"
	"helenus/stress/profile"
	"helenus/stress/report"
)

// bench is a node that runs in virtual time, with files in memory.
type bench struct {
	t        *testing.T
	env      Env
	files    map[string]*bytes.Buffer
	out, err bytes.Buffer
}

type memoryFile struct{ *bytes.Buffer }

func (memoryFile) Close() error { return nil }

func withNode(t *testing.T, f func(b *bench)) {
	synctest.Test(t, func(t *testing.T) {
		node, err := sim.New(t, 1).NewNode(sim.Options{Unscheduled: true})
		if err == nil {
			err = node.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		defer node.Stop()
		synctest.Wait() // wait until the node listens
		b := &bench{t: t, files: map[string]*bytes.Buffer{}}
		b.env = Env{Out: &b.out, Err: &b.err, Dial: node.Dial, Now: time.Now, Sleep: time.Sleep, Read: b.read,
			Create: func(name string) (io.WriteCloser, error) {
				b.files[name] = new(bytes.Buffer)
				return memoryFile{b.files[name]}, nil
			}}
		b.files["nodes"] = bytes.NewBufferString(node.Address() + "\n")
		f(b)
	})
}

func (b *bench) read(name string) ([]byte, error) {
	if f := b.files[name]; f != nil {
		return f.Bytes(), nil
	}
	if name == "/proc/stat" {
		return nil, os.ErrNotExist // results must not depend on how busy this machine is
	}
	return os.ReadFile(name)
}

// run executes a command line and returns its output.
func (b *bench) run(line string) (string, error) {
	b.t.Helper()
	s, err := classic.Parse(strings.Fields(line + " no-warmup -node file=nodes"))
	if strings.Contains(line, " -") {
		words := strings.SplitN(line, " -", 2)
		s, err = classic.Parse(strings.Fields(words[0] + " no-warmup -node file=nodes -" + words[1]))
	}
	if err != nil {
		b.t.Fatal(err)
	}
	b.out.Reset()
	b.err.Reset()
	err = Run(b.t.Context(), s, b.env)
	return b.out.String() + b.err.String(), err
}

func TestLogFileHasSettingsAndVerdict(t *testing.T) {
	withNode(t, func(b *bench) {
		for line, last := range map[string]string{
			"write n=5 -rate threads=3 -log file=run.log":                                    "\nEND\n",
			"read n=5 -rate threads=3 -pop seq=900..909 -errors retries=0 -log file=run.log": "\nFAILURE\n",
		} {
			b.run(line)
			log := b.files["run.log"].String()
			if !strings.Contains(log, "  Thread Count: 3\n") || !strings.HasSuffix(log, last) {
				t.Errorf("%s has logged:\n%s", line, log)
			}
		}
	})
}

func (b *bench) good(line string, want ...string) {
	b.t.Helper()
	out, err := b.run(line)
	if err != nil {
		b.t.Errorf("%s: %v\n%s", line, err, out)
	}
	for _, w := range append(want, "\nEND\n") {
		if !strings.Contains(out, w) {
			b.t.Errorf("%s: no %q in\n%s", line, w, out)
		}
	}
}

func (b *bench) bad(line, want string) {
	b.t.Helper()
	out, err := b.run(line)
	if err == nil || !strings.Contains(out+err.Error(), want) {
		b.t.Errorf("%s: %v, want %q in\n%s", line, err, want, out)
	}
}

func TestStandard(t *testing.T) {
	withNode(t, func(b *bench) {
		b.bad("read n=10", "write first")
		b.good("write n=500 -rate threads=8 -log hdrfile=w.hdr file=w.log",
			"Total partitions          :        500 [WRITE: 500]", "total,  ")
		b.good("read n=500 -pop seq=1..500 -rate threads=8", "[READ: 500]",
			"Total errors              :          0 [READ: 0]")
		b.bad("read n=501 -pop seq=1..501 -rate threads=1", "lost, READ: key = 0x")
		b.bad("read n=501 -pop seq=1..501 -rate threads=1", "use -errors ignore to continue")
		b.bad("read n=5 -pop seq=1..5 -col size=fixed(33)", "corrupt, READ: key = 0x")
		b.good("read n=5 -pop seq=1..5 -col size=fixed(33) -errors skip-read-validation")
		b.good("read n=501 -pop seq=1..501 -errors skip-read-validation", "[READ: 501]")
		b.good("mixed ratio(read=1,write=1) n=400 -pop seq=1..500 -rate threads=4", "[READ: ", "WRITE, ")
		b.good("mixed n=400 -pop seq=1000..2000 read-lookback=uniform(1..20) -rate threads=4",
			"Total errors              :          0")
		b.good("write n=1000 -pop seq=1..20 no-wrap -rate threads=4", "[WRITE: 20]")
		b.good("write duration=3s -rate threads=4 fixed=100/s", "Schedule                  : kept: 300 due")
		b.good("write --shape ramp(0..200,2s) -rate threads=4", "Schedule                  : kept: 200 due")
		b.good("counter_write n=100 add=fixed(7)", "COUNTER_WRITE")
		b.good("counter_read n=100 -pop seq=1..100", "COUNTER_READ")
		b.bad("write n=5 -mode unprepared -schema keyspace=a\"b replication(dc1=x)", "replication")
		if log := b.files["w.hdr"].String(); !strings.Contains(log, "\nTag=WRITE-st,0.000,") ||
			!strings.Contains(log, "#[Histogram log format version 1.3]") {
			t.Errorf("histogram log lacks the version 1.3 header or a WRITE-st interval at 0.000:\n%s", log)
		}
		if !strings.Contains(b.files["w.log"].String(), "Results:") {
			t.Error("nothing in -log file=")
		}
	})
}

// TestSequenceWritesAllRows has more threads than partitions, so most threads find none to continue.
func TestSequenceWritesAllRows(t *testing.T) {
	withNode(t, func(b *bench) {
		const load = "user profile=../profile/testdata/readings.yaml %s n=1m -rate threads=32 %s -pop seq=1..20 " +
			"no-wrap -insert visits=fixed(12) partitions=fixed(1) select-ratio=fixed(1)/1"
		b.good(fmt.Sprintf(load, "ops(insert=1)", ""), "240 [insert: 240]")
		b.good(fmt.Sprintf(load, "ops(insert=1)", "fixed=100000/s"), "240 [insert: 240]")
		// Reads take partitions of the sequence too.
		b.good(fmt.Sprintf(load, "ops(insert=3,last=1) clustering=fixed(1)", ""))
		found := regexp.MustCompile(`Total partitions.*insert: (\d+)`).FindStringSubmatch(b.out.String())
		if found == nil {
			t.Fatal(&b.out)
		}
		if visits, _ := strconv.Atoi(found[1]); visits%12 != 0 {
			t.Errorf("%d inserts beside reads, want 12 for each partition", visits)
		}
	})
}

func TestExplainRejectsValuesBeyondMemory(t *testing.T) {
	for columns, want := range map[string]string{
		"v list<blob>, PRIMARY KEY (k)": "column v: a value can have 7725 MiB",
		"v blob, PRIMARY KEY (k, v)":    "a row and the clustering values of its partition have 7725 MiB",
	} {
		s, err := classic.Parse([]string{"user", "profile=p.yaml", "ops(insert=1)"})
		if err != nil {
			t.Fatal(err)
		}
		err = Explain(t.Context(), s, Env{Out: io.Discard, Read: func(string) ([]byte, error) {
			return []byte("keyspace: ks\ntable: t\ntable_definition: CREATE TABLE t (k int, " + columns + ")\n" +
				"columnspec: [{name: v, size: fixed(90000), cluster: fixed(90000)}]\n"), nil
		}})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", columns, err, want)
		}
	}
}

func TestUser(t *testing.T) {
	withNode(t, func(b *bench) {
		const user = "user profile=../profile/testdata/readings.yaml "
		b.good(user+"ops(insert=1) n=300 -insert select-ratio=fixed(1)/1 -rate threads=4",
			"Total partitions          :        300", "row/s")
		b.good(user + "ops(insert=1) n=100 -insert select-ratio=fixed(1)/1 -rate threads=4") // lists grow
		b.good(user+"ops(validate=1) n=100 -pop seq=1..300 -insert select-ratio=fixed(1)/1 -rate threads=4",
			"Total errors              :          0")
		b.good(user+"ops(day=2,last=1) n=200 -pop seq=1..300 -rate threads=4 --verify", "[day: ",
			"Total errors              :          0")
		b.good(user+"ops(all=1) n=200 -pop seq=1..300 -rate threads=4 --verify",
			"Total errors              :          0") // one may read them all
		b.good(user + "ops(insert=1,readings.day=1) n=100 -insert visits=fixed(5) revisit=uniform(1..10) " +
			"-rate threads=2")
		b.bad(user+"ops(validate=1) n=100 -pop seq=300..400 -insert select-ratio=fixed(1)/1 -rate threads=1",
			"lost, validate: sensor = ")
		b.bad(user+"ops(weekly=1) n=1",
			"unknown operation weekly in ../profile/testdata/readings.yaml; available: insert, validate, "+
				"day, last, all")
		b.bad("user profile=none.yaml ops(insert=1) n=1", "profile: open none.yaml")
		b.files["moved.yaml"] = bytes.NewBufferString("keyspace: plant\ntable: gone\nqueries: {q: 'SELECT * FROM " +
			"gone WHERE k = ?'}\n")
		b.bad("user profile=moved.yaml ops(q=1) n=1",
			"there is no table plant.gone, and the profile does not define it")
		b.files["keys.yaml"] = bytes.NewBufferString("keyspace: plant\ntable: keys\ntable_definition: CREATE TABLE " +
			"keys (k int, c int, PRIMARY KEY (k, c)) WITH COMPACT STORAGE\nqueries: {q: SELECT * FROM keys " +
			"WHERE k = ?}\n")
		b.good("user profile=keys.yaml ops(insert=1,q=1) n=10 -rate threads=1")
		b.files["wrong.yaml"] = bytes.NewBufferString("keyspace: nowhere\ntable: t\ntable_definition: CREATE TABLE t " +
			"(k int PRIMARY KEY)\n")
		b.bad("user profile=wrong.yaml ops(insert=1) n=1",
			"wrong.yaml:1:1: keyspace: Keyspace 'nowhere' does not exist")
		b.files["wrong.yaml"] = bytes.NewBufferString("keyspace: plant\ntable: t\ntable_definition: CREATE TABLE t " +
			"(k int PRIMARY KEY)\nextra_definitions:\n  - CREATE INDEX ON t (missing)\n")
		b.bad("user profile=wrong.yaml ops(insert=1) n=1", "wrong.yaml:5:5: extra_definitions: ")
		b.files["marker.yaml"] = bytes.NewBufferString("keyspace: plant\ntable: readings\nqueries: {q: 'SELECT * " +
			"FROM readings WHERE sensor = ? AND day = ? LIMIT ?'}\n")
		b.bad("user profile=marker.yaml ops(q=1) n=1", "marker 3 is for [limit], which is not a column of the table")
	})
}

// TestConditions checks that an UPDATE with a bind marker in its condition uses the row's current value.
func TestConditions(t *testing.T) {
	withNode(t, func(b *bench) {
		b.files["c.yaml"] = bytes.NewBufferString(`
keyspace: c
keyspace_definition: "CREATE KEYSPACE c WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}"
table: t
table_definition: CREATE TABLE t (k int PRIMARY KEY, v int)
columnspec: [{name: k, population: uniform(1..5)}]
queries:
  change: {cql: 'UPDATE t SET v = ? WHERE k = ? IF v = ?', fields: samerow}
`)
		b.good("user profile=c.yaml ops(insert=1) n=100 -rate threads=1")
		b.good("user profile=c.yaml ops(change=1) n=50 -rate threads=1", "Row rate")
	})
}

// TestConnections checks that -mode limits the connections and the requests on each.
func TestConnections(t *testing.T) {
	for line, want := range map[string][3]int{
		"write n=5 -rate threads=100":                                         {2, 100, 50},
		"write n=5 -rate threads=600":                                         {6, 600, 100},
		"write n=5 -rate threads=100 -mode connectionsperhost=3 maxpending=2": {6, 12, 2},
		"write n=5 -rate threads=100 fixed=10/s -mode maxpending=50":          {2, 100, 50},
		"write n=5 -rate threads=100 fixed=10/s -mode connectionsperhost=1": {2, openLoopInFlightMax,
			openLoopInFlightMax / 2},
	} {
		s, err := classic.Parse(strings.Fields(line))
		if err != nil {
			t.Fatal(err)
		}
		var cfg stress.Config
		(&Campaign{Settings: s, topology: topology{addresses: []string{"a", "b"}}}).setConcurrency(&cfg, s.Rate.Threads)
		if got := [3]int{cfg.Connections, cfg.InFlight, cfg.Depth}; got != want {
			t.Errorf("%s: %v, want %v connections, operations and requests on each", line, got, want)
		}
	}
}

// TestReports checks that each run writes its files, and that a -graph page accumulates runs.
func TestReports(t *testing.T) {
	withNode(t, func(b *bench) {
		for _, name := range []string{"old", "new"} {
			b.good("write n=200 -rate threads=4 -graph file=g.html title=both op=fill revision="+name+
				" --html r.html --json r.json --csv r.csv", "END")
		}
		runs, err := report.Runs(b.files["g.html"].Bytes())
		if err != nil || len(runs) != 2 || runs[0].Name != "old, fill" || runs[1].Name != "new, fill" ||
			runs[1].Result.Operations != 200 {
			t.Errorf("%v, %d runs", err, len(runs))
		}
		if csv := b.files["r.csv"].String(); !strings.HasPrefix(csv, "run,time_s,kind,") ||
			!strings.Contains(csv, ",WRITE,") {
			t.Errorf("CSV report lacks the header run,time_s,kind or a WRITE row:\n%s", csv)
		}
		b.files["notes.txt"] = bytes.NewBufferString("mine")
		if out, err := b.run("write n=5 -rate threads=4 -insert batchtype=LOGGED"); err != nil ||
			!strings.Contains(out, "-insert batchtype= has no effect on write: it applies only to profiles") {
			t.Errorf("write with -insert batchtype = %v, want success and a note that it has no effect:\n%s", err, out)
		}
		b.bad("write n=5 -graph file=notes.txt", "is not a ctl stress report")
		b.env.Create = func(string) (io.WriteCloser, error) { return fullDisk{}, nil }
		b.bad("write n=500 -rate threads=4 -log hdrfile=w.hdr", "w.hdr: no space left")
		if out, err := b.run("write n=500 -rate threads=4 --html r.html"); err == nil ||
			err.Error() != "--html r.html: no space left" || strings.Contains(out, "Running") {
			t.Errorf("the load began although its report cannot be written: %v\n%s", err, out)
		}
	})
}

// TestDiskFillsUp checks that a full disk does not stop the load or hide its results, and that each incomplete file is
// reported, even if operations failed.
func TestDiskFillsUp(t *testing.T) {
	withNode(t, func(b *bench) {
		b.good("write n=500 -rate threads=4")
		create := b.env.Create
		for _, rows := range []string{"500", "501"} {
			made := map[string]bool{}
			b.env.Create = func(name string) (io.WriteCloser, error) {
				if made[name] || name == "w.hdr" {
					return fullDisk{}, nil
				}
				made[name] = true
				return create(name)
			}
			out, err := b.run("read n=" + rows + " -pop seq=1.." + rows + " -rate threads=4 fixed=500/s -log " +
				"hdrfile=w.hdr --html r.html --json r.json --csv r.csv")
			if want := "-log hdrfile=w.hdr: no space left\n--json r.json: no space left\n--csv r.csv: write CSV: no " +
				"space left\n--html r.html: no space left"; err == nil || err.Error() != want ||
				errors.Is(err, ErrFailed) {
				t.Errorf("%s rows: %v", rows, err)
			}
			if !strings.Contains(out, "Total partitions          :        500 [READ: 500]") ||
				!strings.HasSuffix(strings.TrimSpace(b.out.String()), "FAILURE") {
				t.Errorf("%s rows: %s", rows, out)
			}
		}
	})
}

// TestExplain checks that a profile can be explained without a node, and that a generated profile is valid.
func TestExplain(t *testing.T) {
	b := &bench{t: t, files: map[string]*bytes.Buffer{}}
	b.env = Env{Out: &b.out, Err: &b.err, Read: b.read}
	explain := func(line string) string {
		b.out.Reset()
		s, err := classic.Parse(strings.Fields(line))
		if err == nil {
			err = Explain(t.Context(), s, b.env)
		}
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		return b.out.String()
	}
	user := explain("user profile=../profile/testdata/readings.yaml ops(insert=1,day=3) n=10k -pop seq=1..10k")
	for _, want := range []string{"table plant.readings", "partitions: 24 rows each", "up to 240,000 rows",
		"insert: 2 partitions, 24 rows on average, up to 24", "in UNLOGGED batches",
		"75.0%  day  values from one row: SELECT"} {
		if !strings.Contains(user, want) {
			t.Errorf("no %q in\n%s", want, user)
		}
	}
	misspelled := strings.Replace(string(profile.Example("timeseries")), "name: at", "name: att", 1)
	b.files["misspelled"] = bytes.NewBufferString(misspelled)
	explain("user profile=misspelled ops(insert=1)")
	if want := "the table has no column att"; !strings.Contains(b.err.String(), want) {
		t.Errorf("no %q in\n%s", want, b.err.String())
	}
	if text := explain("write n=1m"); !strings.Contains(text, "180 bytes per row") ||
		!strings.Contains(text, "CREATE TABLE IF NOT EXISTS keyspace1.standard1") {
		t.Errorf("explanation of write lacks \"180 bytes per row\" or the CREATE TABLE of standard1:\n%s", text)
	}
	// The remedy that the warning names works.
	const flights = `{keyspace: ks, table: f, columnspec: [{name: a, cluster: fixed(300)}], varied: %t,
  table_definition: "CREATE TABLE f (k int, a bigint, b text, c int, PRIMARY KEY (k, a, b, c))"}`
	for varied, want := range map[bool]string{false: `1 rows instead of the declared 300`, true: "300 rows each"} {
		b.files["f.yaml"] = bytes.NewBufferString(fmt.Sprintf(flights, varied))
		text := explain("user profile=f.yaml ops(insert=1) n=10")
		if !strings.Contains(text, want) || strings.Contains(text, "varied: true") == varied {
			t.Errorf("with varied: %t, want %q in\n%s", varied, want, text)
		}
	}
	withNode(t, func(b *bench) {
		b.good("user profile=../profile/testdata/readings.yaml ops(insert=1) n=100 -rate threads=4")
		s, err := classic.Parse(strings.Fields("read n=1 -node file=nodes -log no-settings"))
		if err != nil {
			t.Fatal(err)
		}
		b.out.Reset()
		if err := Profile(b.t.Context(), s, b.env, "plant", "readings"); err != nil {
			t.Fatal(err)
		}
		made := b.out.String()
		b.files["made.yaml"] = bytes.NewBufferString(made)
		if !strings.Contains(made, "cluster: uniform(1..") {
			t.Errorf("generated profile lacks a uniform cluster distribution that starts at 1:\n%s", made)
		}
		b.good("user profile=made.yaml ops(insert=1,partition=1,row=1) n=100 -rate threads=4 -pop seq=1..100")
	})
}

// TestExplainLargePartitions checks that the sample is cut short, and that it can be canceled.
func TestExplainLargePartitions(t *testing.T) {
	testenv.Slow(t)
	explain := func(ctx context.Context) (string, error) {
		b := &bench{t: t, files: map[string]*bytes.Buffer{"wide.yaml": bytes.NewBufferString(`
keyspace: ks
table: wide
table_definition: CREATE TABLE wide (k bigint, c bigint, v text, PRIMARY KEY (k, c))
columnspec:
  - name: c
    cluster: fixed(1000000)
`)}}
		s, err := classic.Parse(strings.Fields("user profile=wide.yaml ops(insert=1) n=10"))
		if err != nil {
			t.Fatal(err)
		}
		err = Explain(ctx, s, Env{Out: &b.out, Err: &b.err, Read: b.read})
		return b.out.String(), err
	}
	if text, err := explain(t.Context()); err != nil || !strings.Contains(text, "sample of only 4,") ||
		!strings.Contains(text, "1e+06 on average") {
		t.Errorf("Explain = %v, want success, a sample of only 4, and 1e+06 on average:\n%s", err, text)
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := explain(canceled); !errors.Is(err, context.Canceled) {
		t.Errorf("after cancellation: %v", err)
	}
}

// TestDuringAndTrace checks that --during runs a command under load, and that a trace sets the rate.
func TestDuringAndTrace(t *testing.T) {
	withNode(t, func(b *bench) {
		ran := ""
		b.env.Command = func(_ context.Context, text string, _, _ io.Writer) error {
			ran = text
			time.Sleep(4 * time.Second)
			return nil
		}
		b.files["trace.csv"] = bytes.NewBufferString("# seconds, rate\n4,50\n10,100\n20,10\n")
		s, err := classic.Parse([]string{"write", "no-warmup", "duration=16s", "-rate", "threads=4", "-node",
			"file=nodes", "--during", "ctl repair -x", "--shape", "trace(trace.csv)"})
		if err != nil {
			t.Fatal(err)
		}
		if err := Run(b.t.Context(), s, b.env); err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{"-- ctl repair -x\n", "before        4.0         50",
			"during        4.0        100", "kept: 860 due"} {
			if !strings.Contains(b.out.String(), want) {
				t.Errorf("no %q in\n%s", want, b.out.String())
			}
		}
		if ran != "ctl repair -x" {
			t.Errorf(`--during ran %q, want "ctl repair -x"`, ran)
		}
		b.env.Command = func(ctx context.Context, _ string, _, _ io.Writer) error {
			<-ctx.Done()
			return errors.New("signal: killed")
		}
		b.bad("write duration=4s --during x", "--during x: the command was still running when the load ended")
		b.files["trace.csv"] = bytes.NewBufferString("seconds, rate\r4, 50\r\r4, 60\r")
		b.bad("write n=5 --shape trace(trace.csv)", "trace.csv:4: [4 60]: both fields")
		b.files["trace.csv"] = bytes.NewBufferString("4,50\n4,60\n")
		b.bad("write n=5 --shape trace(trace.csv)",
			"trace.csv:2: [4 60]: both fields must be numbers, and seconds must increase")
	})
}

// TestTableChanges drops a column during the load. Only the operations that need it may fail, each with its own error.
func TestTableChanges(t *testing.T) {
	withNode(t, func(b *bench) {
		b.files["t.yaml"] = bytes.NewBufferString(`
keyspace: ks
keyspace_definition: "CREATE KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}"
table: t
table_definition: CREATE TABLE t (k int PRIMARY KEY, v int, w int)
queries:
  all: {cql: SELECT * FROM t WHERE k = ?, fields: samerow}
  other: {cql: SELECT w FROM t WHERE k = ?, fields: samerow}
`)
		b.env.Command = func(ctx context.Context, _ string, _, _ io.Writer) error {
			conn, err := stress.Connect(ctx, stress.Config{Dial: b.env.Dial},
				string(bytes.TrimSpace(b.files["nodes"].Bytes())))
			if err != nil {
				return err
			}
			defer conn.Close()
			_, err = conn.Query(ctx, "ALTER TABLE ks.t DROP w")
			return err
		}
		out, err := b.run("user profile=t.yaml ops(insert=1,all=1,other=1) duration=16s -rate threads=1 fixed=30/s " +
			"-errors ignore --during x")
		if err != nil || !strings.Contains(out, ", all: 0, other: ") {
			t.Errorf("run while a column is dropped = %v, want success and \", all: 0, other: \" in the output:\n%s",
				err, out)
		}
		for _, kind := range []string{"insert", "other"} {
			if !regexp.MustCompile(`invalid, ` + kind + `: k = \S+: (t.yaml:\S+ )?` + kind +
				`: prepare .*Undefined column name w`).MatchString(out) {
				t.Errorf("no reason for %s in\n%s", kind, out)
			}
		}
	})
}

// TestCompareRuns checks that two runs on the same node do not differ.
func TestCompareRuns(t *testing.T) {
	withNode(t, func(b *bench) {
		var lines [2]*classic.Settings
		for i := range lines {
			s, err := classic.Parse(strings.Fields("write no-warmup -rate threads=4 fixed=100/s -node file=nodes " +
				"--html v.html --csv v.csv"))
			if err != nil {
				t.Fatal(err)
			}
			lines[i] = s
		}
		var unequal [2]*classic.Settings
		for i, node := range []string{"file=nodes", "10.9.9.9"} {
			s, err := classic.Parse(strings.Fields("write -rate threads=4 -node " + node))
			if err != nil {
				t.Fatal(err)
			}
			unequal[i] = s
		}
		if _, err := Interleaved(b.t.Context(), unequal, [2]Env{b.env, b.env}, 2, time.Second); err == nil ||
			!strings.Contains(err.Error(), "cannot connect to any node") ||
			strings.Contains(b.out.String(), "Warming up") {
			t.Errorf("the second cluster is down: %v\n%s", err, b.out.String())
		}
		runs, err := Interleaved(b.t.Context(), lines, [2]Env{b.env, b.env}, 2, time.Second)
		if err != nil {
			t.Fatal(err)
		}
		page, err := report.Runs(b.files["v.html"].Bytes())
		if err != nil || len(page) != 2 || len(page[1].Points) != len(runs[1].Points) ||
			!strings.Contains(b.files["v.csv"].String(), "\n2,") {
			t.Fatalf("%v, %d runs on the page", err, len(page))
		}
		for i, r := range page {
			last := 0.0
			for _, p := range r.Points {
				if p.Time <= last {
					t.Errorf("run %d: %v s comes after %v s", i, p.Time, last)
				}
				last = p.Time
			}
			// Four slices of a second each.
			if r.Result == nil || r.Result.Operations != 400 || r.Result.Schedule.Due != 400 ||
				r.Result.Kinds[0].Operations != 400 {
				t.Errorf("run %d: %+v", i, r.Result)
			}
		}
		b.out.Reset()
		if err := CompareRuns(b.env.Out, runs[0], runs[1]); err != nil ||
			!strings.Contains(b.out.String(), "all op/s") ||
			!strings.HasSuffix(b.out.String(), "Verdict: no significant difference; every interval includes zero\n") {
			t.Errorf("CompareRuns = %v, want success, a line for all op/s and no significant difference:\n%s",
				err, b.out.String())
		}
		for i := range runs[1].Points {
			runs[1].Points[i].All.Rate *= 0.8
		}
		if err := CompareRuns(b.env.Out, runs[0], runs[1]); !errors.Is(err, ErrWorse) ||
			!strings.HasSuffix(b.out.String(), "Verdict: the second is WORSE in all op/s\n") {
			t.Errorf("a fifth slower: %v\n%s", err, b.out.String())
		}
	})
}

// TestCompareCapacity checks that two searches differ if their intervals do not overlap.
func TestCompareCapacity(t *testing.T) {
	search := func(low, rate, high float64, goal string) *report.Series {
		return &report.Series{Capacity: &report.Capacity{Goals: []string{goal}, Low: low, Rate: rate, High: high}}
	}
	first := search(900, 1000, 1100, "p99<5ms")
	for _, c := range []struct {
		second *report.Series
		want   string
		worse  bool
	}{
		{search(700, 800, 890, "p99<5ms"), "20% less capacity", true},
		{search(700, 800, 910, "p99<5ms"), "overlap", false},
		{search(1200, 1500, 0, "p99<5ms"), "50% more capacity", false},
	} {
		var out strings.Builder
		if err := CompareRuns(&out, first, c.second); errors.Is(err, ErrWorse) != c.worse ||
			!strings.Contains(out.String(), c.want) || strings.Count(out.String(), "   no   ") != 2 {
			t.Errorf("CompareRuns = %v, want ErrWorse = %t, %q and two cells with \"no\":\n%s",
				err, c.worse, c.want, out.String())
		}
	}
	if err := CompareRuns(io.Discard, first, search(1, 2, 3, "p99<6ms")); err == nil || errors.Is(err, ErrWorse) {
		t.Errorf("other goals: %v", err)
	}
}

// TestRouting checks that, with several addresses, the ring is read for token-aware routing.
func TestRouting(t *testing.T) {
	withNode(t, func(b *bench) {
		b.good("write n=50 -rate threads=2")
		s, err := classic.Parse(strings.Fields("read n=50 no-warmup -pop seq=1..50 -node file=nodes"))
		if err != nil {
			t.Fatal(err)
		}
		c, err := Start(b.t.Context(), s, b.env)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		ring, err := ops.RingOf(b.t.Context(), c.conn, "keyspace1", c.nodes, c.addresses)
		if err != nil {
			t.Fatal(err)
		}
		c.ring = ring
		if res, err := c.Once(b.t.Context(), 2); err != nil || res.Operations != 50 {
			t.Errorf("routed run = %+v, %v, want 50 operations", res, err)
		}
		if _, err := ops.RingOf(b.t.Context(), c.conn, "nowhere", c.nodes, c.addresses); err == nil {
			t.Error("replicas of a keyspace that does not exist")
		}
	})
}

type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, errors.New("no space left") }
func (fullDisk) Close() error              { return nil }

// TestThreadCountSearch checks that a load without threads= finds a thread count and terminates.
func TestThreadCountSearch(t *testing.T) {
	withNode(t, func(b *bench) {
		b.good("write n=300", fmt.Sprintf("Running with %d threads", 200))
		b.good("read n=300 -pop seq=1..300 -rate threads>=2 threads<=6", "2 threadCount", "4 threadCount",
			"6 threadCount")
	})
}

// TestExamples runs the built-in profiles and verifies what they write.
func TestExamples(t *testing.T) {
	withNode(t, func(b *bench) {
		for name, mix := range map[string]string{"timeseries": "insert=3,latest=1,day=1",
			"orders": "insert=3,recent=1,pay=1", "counters": "insert=3,week=1", "keyvalue": "insert=3,get=1",
			"wide": "insert=3,newest=1,older=1", "queue": "insert=3,head=1,ack=1", "lwt": "insert=3,change=1,get=1",
			"search": "insert=3,assigned=1,referenced=1"} {
			b.files[name] = bytes.NewBuffer(profile.Example(name))
			if out, _ := b.run("user profile=" + name + " ops(" + mix +
				") n=300 -pop seq=1..100 -rate threads=4 --verify"); !strings.Contains(out, "\nEND\n") ||
				!strings.Contains(out, "Total errors              :          0") ||
				strings.Contains(out, "already exists") {
				t.Errorf("%s: %s", name, out)
			}
		}
		if len(profile.Examples()) != 8 {
			t.Errorf("example profiles = %v, want 8", profile.Examples())
		}
		other := strings.NewReplacer("state text", "status text", "name: at",
			"name: att").Replace(string(profile.Example("timeseries")))
		b.files["other"] = bytes.NewBufferString(other)
		out, err := b.run("user profile=other ops(insert=1) n=5 -rate threads=1")
		for _, want := range []string{"other:22:5: the table has no column att; its columnspec is ignored",
			"other:7:1: the table metrics.measurements already exists with different columns and is used unchanged: " +
				"device uuid, day date, at timestamp, humidity double"} {
			if err != nil || !strings.Contains(out, want) {
				t.Errorf("%v, no %q in\n%s", err, want, out)
			}
		}
	})
}

func TestOperationAtEndOfTrialIsNotMissed(t *testing.T) {
	withNode(t, func(b *bench) {
		b.env.Sleep = func(d time.Duration) { time.Sleep(d + time.Microsecond) } // like a real timer
		c := b.start("user profile=../profile/testdata/readings.yaml ops(last=1)", classic.Scratch{})
		defer c.Close()
		run, err := c.Try(b.t.Context(), nil, 2*time.Second, report.Trial{Rate: math.Nextafter(5, 6)})
		if err != nil {
			b.t.Fatal(err)
		}
		if run.Trial.Verdict != report.Passed {
			t.Errorf("a rate with a rounding error: %s", run.Trial)
		}
	})
}
