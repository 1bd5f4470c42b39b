package ctl

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"helenus/ctl/adminclient"
	"helenus/ctl/cassandra/cqlring"
	"helenus/ctl/cassandra/jmx"
	"helenus/ctl/cassandra/jmxadmin"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// tourStep is a command for the first of two Cassandra nodes. Each line occurs only once, because it is the key of its
// recording.
type tourStep struct {
	line string
	want string // a regular expression that the output matches
	// If the node's release is before since, the command must fail, and the error must match refusal instead.
	since, refusal string
}

const secondToken, movedToken = "4000000000000000000", "-4000000000000000000"

func tourSchema() []string {
	return []string{
		"CREATE KEYSPACE shop WITH replication = {'class': 'NetworkTopologyStrategy', 'datacenter1': 2}",
		"CREATE KEYSPACE solo WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
		"CREATE TABLE shop.orders (k int PRIMARY KEY, v text) WITH compaction = {'class': 'LeveledCompactionStrategy'}",
		"CREATE TABLE shop.log (k int PRIMARY KEY, v text) WITH compaction = {'class': " +
			"'TimeWindowCompactionStrategy', 'compaction_window_size': 2, 'compaction_window_unit': 'HOURS'}",
		"CREATE TABLE solo.t (k int PRIMARY KEY, v text)",
		"CREATE INDEX by_v ON shop.orders (v)",
	}
}

// tourStart changes the node, and checks each effect.
func tourStart() []tourStep {
	return []tourStep{
		{line: "flush --all"},
		{line: "tablestats solo.t", want: `SSTable count: 1\n(?s:.*)partitions \(estimate\): 77\n`},
		{line: "compact shop orders"},
		{line: "disableautocompaction shop log"},
		{line: "statusautocompaction shop", want: "^partially running"},
		{line: "enableautocompaction shop"},
		{line: "statusautocompaction shop -a", want: "log +running"},
		{line: "snapshot shop -t kept", want: "Snapshot directory: kept"},
		{line: "snapshot -kt solo.t -t brief --ttl 1h", since: "4.1", refusal: "does not support snapshots with --ttl"},
		{line: "snapshot -t kept shop", since: "9", refusal: "already exists"},
		{line: "snapshot -t gone solo"},
		{line: "clearsnapshot -t gone"},
		{line: "clearsnapshot --all --older-than-timestamp 2020-01-01T00:00:00Z", since: "4.1", refusal: "by age"},
		{line: "setcompactionthroughput 7"},
		{line: "getcompactionthroughput", want: " 7 MB/s"},
		{line: "setstreamthroughput 300 --all"},
		{line: "getstreamthroughput --all", want: "(?s) 300 Mb/s.* 300 Mb/s"},
		{line: "setinterdcstreamthroughput 100"},
		{line: "settimeout write 5000"},
		{line: "config get", want: "write_request_timeout +5000ms"},
		{line: "repair -full shop orders -st 1 -et 3000000000000000000", want: "shop: repaired"},
		{line: "repair -full shop -st -5 -et 5", since: "9", refusal: "repair #2 of shop: .*imprecise repair"},
		{line: "repair -full solo", want: "solo: nothing to repair"},
		{line: "repair -full -prv shop", want: "in sync", since: "4.0", refusal: "option preview"},
		{line: "flush none", since: "9", refusal: `Keyspace \[none\] does not exist`},
		{line: "tablestats shop.none", since: "9", refusal: "Unknown tables"},
		{line: "metadata status", since: "9", refusal: "ctl does not support metadata"},
	}
}

// tourReports lists the commands whose output is compared with nodetool's. After a ~, nodetool lists things in the
// order of a Java hash table, and ctl sorts them.
func tourReports() []string {
	return []string{
		"~status", "~status solo", "~-pp status shop", "ring", "ring solo", "info", "version", "~describecluster",
		"~describering shop", "~-pp describering solo", "getendpoints shop orders 7", "~tablestats shop",
		"tablestats -H solo.t", "tablehistograms solo t", "~tpstats", "compactionstats", "netstats", "~listsnapshots",
		"getcompactionthroughput -d", "getstreamthroughput", "getstreamthroughput -e", "getinterdcstreamthroughput -m",
		"gettimeout write", "getconcurrentcompactors", "statusbinary", "statusgossip", "statusbackup",
		"proxyhistograms",
	}
}

// tourEnd changes the ring.
func tourEnd() []tourStep {
	return []tourStep{
		{line: "status -o json", want: `"rack": "rack2"`},
		{line: "move -- " + movedToken},
		{line: "-pp ring solo", want: "Normal.* " + movedToken},
		{line: "cleanup"},
		{line: "tablestats solo", want: `partitions \(estimate\): 5\d\n`},
		{line: "decommission --force"},
		{line: "netstats -H", want: "Mode: DECOMMISSIONED"},
		{line: "drain --rack rack2"},
		{line: "netstats --rack rack2", want: "Mode: DRAINED"},
	}
}

func (s tourStep) check(t *testing.T, release string, code int, out string) {
	t.Helper()
	want, refused := s.want, release < s.since
	if refused {
		want = s.refusal
	}
	if (code != 0) != refused || !regexp.MustCompile(want).MatchString(out) {
		t.Errorf("%s: code %d, want %q in\n%s", s.line, code, want, out)
	}
}

func runWith(ctx context.Context, dial func(string) operation.Node, line string) (code int, out string) {
	var text bytes.Buffer
	code = Run(ctx, Env{Args: strings.Fields(line), Out: &text, Err: &text, Dial: dial})
	return code, text.String()
}

// TestPeerJMX runs ctl on real Cassandra clusters, and compares its output with that of nodetool 5.0. With -rewrite it
// records the JMX calls for TestRecordedJMX.
func TestPeerJMX(t *testing.T) {
	for _, release := range []string{peer.Release, peer.Release3, peer.Release4, peer.Release6} {
		t.Run(release, func(t *testing.T) {
			if release != peer.Release {
				testenv.NeedSoak(t)
			}
			first, login := startTour(t, release)
			live := func(line string) (int, string) { return runWith(t.Context(), nil, login+line) }
			tourStep{since: "9", refusal: "refused the JMX login"}.run(t, release, live, "-pw wrong status")
			tourStep{want: `(?s)2 nodes.*shop.orders`}.run(t, release, live, "top")
			r := jmxRecording{}
			recorded := func(line string) (int, string) {
				return r.run(t, line, first.JMXAddress(), func(address string) jmxadmin.Server {
					return tourClient(t, release, address)
				})
			}
			for _, s := range tourStart() {
				s.run(t, release, recorded, s.line)
			}
			for _, line := range tourReports() {
				tourStep{}.run(t, release, recorded, strings.TrimPrefix(line, "~"))
			}
			if release == peer.Release {
				compareWithNodetool(t, first, login, live)
				logStatusTimes(t, first, login)
			}
			for _, s := range tourEnd() {
				s.run(t, release, recorded, s.line)
			}
			if testenv.Rewrite() && slices.Contains(recordedReleases(), release) {
				r.save(t, release, first)
			}
		})
	}
}

func (s tourStep) run(t *testing.T, release string, run func(string) (int, string), line string) string {
	t.Helper()
	code, out := run(line)
	s.line = line
	s.check(t, release, code, out)
	return out
}

// startTour starts two nodes with a password, and with TLS unless nodetool must reach them. It returns the first,
// and the flags that connect to it.
func startTour(t *testing.T, release string) (first *peer.Cassandra, login string) {
	o := peer.Options{Release: release, Tokens: []string{"0"}, Rack: "rack1", UnsyncedSchema: true,
		JMX: peer.JMX{Password: true, TLS: release != peer.Release}}
	first = peer.Start(t, o)
	o.Seed = first
	o.Tokens = []string{secondToken}
	o.Rack = "rack2"
	// There is nothing to stream, and on a busy machine a bootstrap fails if gossip takes longer than the ring delay.
	o.YAML, o.RingDelay = "auto_bootstrap: false\n", 30*time.Second
	second := peer.Start(t, o)
	t.Cleanup(first.Kill)
	t.Cleanup(second.Kill)
	login = fmt.Sprintf("-h %s -u %s -pw %s ", first.Address(), peer.JMXUser, peer.JMXPassword)
	if release != peer.Release {
		login += "--certfile " + peer.JMXCertificate(t) + " "
	}
	session, err := cqlring.Dial(cqlring.Login{})(t.Context(), net.JoinHostPort(first.Address(), "9042"))
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close()
	run := func(statements ...string) {
		for _, text := range statements {
			// A statement fails until the nodes agree on the schema and see each other as up.
			testagent.Eventually(t, text, func() string {
				if _, err := session.QueryRecords(t.Context(), text); err != nil {
					return err.Error()
				}
				return ""
			})
		}
	}
	run(tourSchema()...)
	awaitTable(t, login, "shop.orders", 2)
	awaitTable(t, login, "solo.t", 2)
	for k := range 100 {
		run(fmt.Sprintf("INSERT INTO shop.orders (k, v) VALUES (%d, 'v')", k),
			fmt.Sprintf("INSERT INTO solo.t (k, v) VALUES (%d, 'v')", k))
	}
	run("SELECT * FROM solo.t", "SELECT * FROM shop.orders WHERE k = 1")
	return first, login
}

// awaitTable waits until a Cassandra node knows all others, and all have the table. Before that, a write may go to the
// wrong replicas, and Cassandra 5.0 acknowledges and drops one for a table that it is still creating.
func awaitTable(t *testing.T, login, table string, nodes int) {
	t.Helper()
	testagent.Eventually(t, table+" on all nodes", func() string {
		code, out := runWith(t.Context(), nil, login+"tablestats --all "+table)
		if code != 0 || strings.Count(out, "Table: ") != nodes {
			return "missing in " + out
		}
		return ""
	})
}

func tourClient(t *testing.T, release, address string) jmxadmin.Server {
	o := cli.TLSOptions{}
	if release != peer.Release {
		o = cli.TLSOptions{Enabled: true, CAFile: peer.JMXCertificate(t)}
	}
	config, err := o.Config(os.Getenv)
	if err != nil {
		t.Error(err)
	}
	return jmx.New(address, jmx.Options{Dial: adminclient.DialPort, TLS: config, Username: peer.JMXUser,
		Password: peer.JMXPassword})
}

// logStatusTimes logs the median wall and CPU times of ctl status and nodetool status, which run alternately.
func logStatusTimes(t *testing.T, c *peer.Cassandra, login string) {
	const runs = 5
	programs := []string{filepath.Join(t.TempDir(), "ctl"), peer.NodetoolScript(t, c)}
	testagent.BuildAs(t, programs[0])
	wall, cpu := map[string][]time.Duration{}, map[string][]time.Duration{}
	for _, program := range slices.Repeat(programs, runs) {
		cmd, began := exec.Command(program, strings.Fields(login+"status")...), time.Now()
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", program, err, out)
		}
		wall[program] = append(wall[program], time.Since(began))
		cpu[program] = append(cpu[program], cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime())
	}
	for _, program := range programs {
		slices.Sort(wall[program])
		slices.Sort(cpu[program])
		t.Logf("%s status: %s, with %s of CPU time", filepath.Base(program),
			wall[program][runs/2].Round(time.Millisecond), cpu[program][runs/2].Round(time.Millisecond))
	}
}

// compareWithNodetool runs ctl before and after nodetool. Lines must be equal, except for the numbers in those that
// changed meanwhile, and for histograms, which decay.
func compareWithNodetool(t *testing.T, c *peer.Cassandra, login string, live func(string) (int, string)) {
	all := func() (outputs []string) {
		for _, line := range tourReports() {
			outputs = append(outputs, tourStep{}.run(t, peer.Release, live, strings.TrimPrefix(line, "~")))
		}
		return outputs
	}
	nodetool := c.NodetoolSession(t)
	before := all()
	var theirs []string
	for _, line := range tourReports() {
		theirs = append(theirs, nodetool.Run(strings.Fields(login+strings.TrimPrefix(line, "~"))...).Stdout)
	}
	after := all()
	numbers := regexp.MustCompile(` *(\d[\d.]*( bytes| KiB)?|NaN) *`) // the padding depends on the number
	shape := func(line string) string { return numbers.ReplaceAllString(line, "#") }
	decays := regexp.MustCompile(`latency|per slice|^(\d\d%|Min|Max) |^[A-Z_2]+ |^Message type`)
	for i, line := range tourReports() {
		first := strings.Split(before[i], "\n")
		want := strings.Split(theirs[i], "\n")
		last := strings.Split(after[i], "\n")
		if len(want) != len(first) || len(last) != len(first) {
			t.Errorf("%s: ctl prints\n%s\nnodetool prints\n%s", line, before[i], theirs[i])
			continue
		}
		for k := range first {
			candidates := want[k : k+1]
			if line[0] == '~' {
				candidates = want
			}
			changes := first[k] != last[k] || decays.MatchString(first[k])
			at := slices.IndexFunc(candidates, func(w string) bool {
				return w == first[k] || (changes && shape(w) == shape(first[k]))
			})
			if at < 0 {
				t.Errorf("%s: ctl prints %q, but nodetool\n%s", line, first[k], strings.Join(candidates, "\n"))
				break
			}
			if !changes {
				candidates[at] = "\x00" // each line matches once
			}
		}
	}
}

func recordedReleases() []string { return []string{peer.Release3, peer.Release} }

// TestRecordedJMX runs the commands of TestPeerJMX on the responses that it recorded. After changing the calls of
// package jmxnode, record them again:
//
//	HELENUS_WITH=cassandra HELENUS_SOAK=1 go test ./ctl -run 'TestPeerJMX/(3.11|5.0)|TestRecordedJMX' -rewrite
func TestRecordedJMX(t *testing.T) {
	for _, release := range recordedReleases() {
		r := loadRecording(t, release)
		replay := func(t *testing.T) func(string) (int, string) {
			return func(line string) (int, string) { return r.run(t, line, recordedAddress, nil) }
		}
		synctest.Test(t, func(t *testing.T) {
			for _, s := range slices.Concat(tourStart(), tourEnd()) {
				s.run(t, release, replay(t), s.line)
			}
		})
		var got strings.Builder
		for _, line := range tourReports() {
			line = strings.TrimPrefix(line, "~")
			fmt.Fprintf(&got, "$ ctl %s\n%s\n", line, tourStep{}.run(t, release, replay(t), line))
		}
		file := "testdata/cassandra/" + release + ".txt"
		if testenv.Rewrite() {
			if err := os.WriteFile(file, []byte(got.String()), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if want, err := os.ReadFile(file); err != nil || got.String() != string(want) {
			t.Errorf("the output differs from %s; run with -rewrite and review the diff (%v)", file, err)
		}
	}
}

// recordedAddress is the address of the first node in a saved recording.
const recordedAddress = "first:7199"

// jmxRecording has the JMX traffic of each command line.
type jmxRecording map[string]*jmxTraffic

type jmxTraffic struct {
	mu            sync.Mutex
	Results       map[string]jmx.Result // by server and call
	Notifications []jmx.Notification
}

// run runs a command line. If connect is nil, it plays the traffic back; otherwise it records it.
func (r jmxRecording) run(t *testing.T, line, address string, connect func(string) jmxadmin.Server) (int, string) {
	if r[line] == nil {
		r[line] = &jmxTraffic{Results: map[string]jmx.Result{}}
	}
	server := func(name, address string) jmxadmin.Server {
		s := &tapedServer{t: t, name: name, jmxTraffic: r[line]}
		if connect != nil {
			s.real = connect(address)
		}
		return s
	}
	n := jmxadmin.New(server("first", address), address, func(member string) (jmxadmin.Server, string) {
		return server(member, net.JoinHostPort(member, "7199")), member
	})
	defer n.Close()
	return runWith(t.Context(), func(string) operation.Node { return n }, line)
}

func (r jmxRecording) save(t *testing.T, release string, first *peer.Cassandra) {
	text, err := json.Marshal(r)
	var packed bytes.Buffer
	w, _ := gzip.NewWriterLevel(&packed, gzip.BestCompression)
	_, _ = w.Write(bytes.ReplaceAll(text, []byte(first.Dir()), []byte("/var/lib/cassandra")))
	err = errors.Join(err, w.Close(), os.WriteFile("testdata/cassandra/"+release+".json.gz", packed.Bytes(), 0o644))
	if err != nil {
		t.Fatal(err)
	}
}

func loadRecording(t *testing.T, release string) (r jmxRecording) {
	f, err := os.Open("testdata/cassandra/" + release + ".json.gz")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	text, err := gzip.NewReader(f)
	if err == nil {
		err = json.NewDecoder(text).Decode(&r)
	}
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// tapedServer is a JMX server, and a subscription to it, that records a real one or plays its traffic back.
type tapedServer struct {
	*jmxTraffic
	t      *testing.T
	name   string
	real   jmxadmin.Server
	events jmx.Subscription
}

func (s *tapedServer) Do(ctx context.Context, calls ...jmx.Call) (results []jmx.Result, err error) {
	if s.real != nil {
		if results, err = s.real.Do(ctx, calls...); err != nil {
			return nil, err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, call := range calls {
		key := fmt.Sprint(s.name, call)
		if s.real != nil {
			s.Results[key] = jmx.Result{Value: withoutNaN(results[i].Value), Thrown: results[i].Thrown}
			continue
		}
		result, ok := s.Results[key]
		if !ok {
			return nil, fmt.Errorf("the call %s was not recorded; see TestRecordedJMX", key)
		}
		results = append(results, result)
	}
	return results, nil
}

// withoutNaN replaces what JSON cannot represent with nil, which package jmxnode treats alike.
func withoutNaN(v any) any {
	switch v := v.(type) {
	case float64:
		if math.IsNaN(v) || math.IsInf(v, 0) {
			return nil
		}
	case map[string]any:
		out := map[string]any{}
		for key, element := range v {
			out[key] = withoutNaN(element)
		}
		return out
	}
	return v
}

func (s *tapedServer) Subscribe(ctx context.Context, bean string) (_ jmx.Subscription, err error) {
	sub := &tapedServer{jmxTraffic: s.jmxTraffic}
	if s.real != nil {
		sub.events, err = s.real.Subscribe(ctx, bean)
	}
	return sub, err
}

func (s *tapedServer) Next(ctx context.Context, wait time.Duration) ([]jmx.Notification, bool, error) {
	if s.events == nil {
		return s.Notifications, false, nil
	}
	list, lost, err := s.events.Next(ctx, wait)
	s.Notifications = append(s.Notifications, list...)
	return list, lost, err
}

func (s *tapedServer) Close() {
	if c := cmp.Or[interface{ Close() }](s.real, s.events); c != nil {
		c.Close()
	}
}
