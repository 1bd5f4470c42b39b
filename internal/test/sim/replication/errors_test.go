package replication

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// Drivers decide from the fields of an error whether to retry, and at which level. So the errors that a client gets
// while replicas fail are compared with those of Cassandra. TestPeerErrors records them in errorTableFile, and
// TestErrorsMatchCassandra sends the same requests to a simulated cluster. Both use three nodes with three replicas.
// The first node is the coordinator and stays healthy.
const errorTableFile = "testdata/cassandra-errors.txt"

// health is the condition of a replica, as far as the coordinator is concerned.
type health string

const (
	healthy health = "up"
	paused  health = "paused" // its connections stay open, and the coordinator has not detected anything
	killed  health = "killed" // its connections are reset, but the coordinator has not marked it down yet
	down    health = "down"   // killed, and marked down
)

// outage is the health of the second and the third node.
type outage [2]health

func (o outage) String() string { return fmt.Sprintf("%s+%s", o[0], o[1]) }

// outages are ordered so that the recorder rarely has to restart a node.
var outages = []outage{
	{healthy, healthy},
	{healthy, paused},
	{paused, paused},
	{healthy, killed},
	{healthy, down},
	{paused, down},
	{killed, killed},
	{down, down},
}

// errorSettings are the settings of both systems. The timeouts expire long before a replica is marked down.
var errorSettings = map[string]string{
	"read_request_timeout":          "3s",
	"range_request_timeout":         "3s",
	"write_request_timeout":         "3s",
	"counter_write_request_timeout": "3s",
	"truncate_request_timeout":      "3s",
	"phi_convict_threshold":         "16", // the most that Cassandra allows
	"dynamic_snitch":                "false",
	"tombstone_warn_threshold":      "10",
	"tombstone_failure_threshold":   "10",
}

// errorSchema returns the statements that create the tables in keyspace ks.
func errorSchema() []string {
	return []string{
		"CREATE TABLE ks.written (k int PRIMARY KEY, v int)",
		"CREATE TABLE ks.counted (k int PRIMARY KEY, n counter)",
		"CREATE TABLE ks.truncated (k int PRIMARY KEY, v int)",
		"CREATE TABLE ks.deleted (k int, c int, PRIMARY KEY (k, c))",
		"CREATE TABLE ks.fixed (k int PRIMARY KEY, v int, sai int, legacy int)",
		"CREATE INDEX ON ks.fixed (sai) USING 'sai'",
		"CREATE INDEX ON ks.fixed (legacy)",
	}
}

// errorData returns the statements that fill the tables that are read.
func errorData() (texts []string) {
	for i := range 20 {
		texts = append(texts,
			fmt.Sprintf("INSERT INTO ks.fixed (k, v, sai, legacy) VALUES (%d, 1, 1, 1)", i),
			fmt.Sprintf("DELETE FROM ks.deleted WHERE k = 0 AND c = %d", i))
	}
	return texts
}

// statementKind is a statement, and the levels at which it is sent.
type statementKind struct {
	name   string
	text   string // $1 and $2 stand for keys that no other request uses
	levels []helenus.Consistency
	serial helenus.Consistency // of an LWT
	// samples is how often the request is sent in one round. It is higher if Cassandra picks a replica at random.
	samples int
}

// truncateKind is sent after the other statements have completed, so that it cannot affect them.
var truncateKind = statementKind{name: "truncate", text: "TRUNCATE ks.truncated",
	levels: []helenus.Consistency{helenus.One}, samples: 1}

func statementKinds() []statementKind {
	common := []helenus.Consistency{helenus.One, helenus.Two, helenus.Three, helenus.Quorum, helenus.All,
		helenus.LocalOne, helenus.LocalQuorum, helenus.EachQuorum}
	writes := append([]helenus.Consistency{helenus.Any}, common...)
	commits := []helenus.Consistency{helenus.Any, helenus.One, helenus.Quorum, helenus.All}
	serials := []helenus.Consistency{helenus.Serial, helenus.LocalSerial}
	few := []helenus.Consistency{helenus.One, helenus.Quorum, helenus.All}
	const (
		insert    = "INSERT INTO ks.written (k, v) VALUES ($1, 1)"
		samePart  = insert + "; UPDATE ks.written SET v = 2 WHERE k = $1; APPLY BATCH"
		twoParts  = insert + "; UPDATE ks.written SET v = 2 WHERE k = $2; APPLY BATCH"
		increment = "UPDATE ks.counted SET n = n + 1 WHERE k = $1"
		unmet     = "UPDATE ks.written SET v = 2 WHERE k = $1 IF v = 1"
	)
	return []statementKind{
		{name: "write", text: insert, levels: writes, samples: 1},
		{name: "unlogged-batch", text: "BEGIN UNLOGGED BATCH " + twoParts, levels: writes, samples: 1},
		{name: "logged-batch", text: "BEGIN BATCH " + twoParts, levels: writes, samples: 1},
		{name: "one-partition-logged", text: "BEGIN BATCH " + samePart, levels: few, samples: 1},
		{name: "one-partition-unlogged", text: "BEGIN UNLOGGED BATCH " + samePart, levels: few, samples: 1},
		{name: "in-write", text: "UPDATE ks.written SET v = 1 WHERE k IN ($1, $2)", levels: few, samples: 1},
		{name: "counter", text: increment, levels: common, samples: 6},
		{name: "counter-batch", levels: few, samples: 10,
			text: "BEGIN COUNTER BATCH " + increment + "; UPDATE ks.counted SET n = n + 1 WHERE k = $2; APPLY BATCH"},
		{name: "lwt", text: insert + " IF NOT EXISTS", levels: commits, serial: helenus.Serial, samples: 1},
		{name: "local-lwt", text: insert + " IF NOT EXISTS", levels: commits, serial: helenus.LocalSerial, samples: 1},
		{name: "unapplied-lwt", text: unmet, levels: commits, serial: helenus.Serial, samples: 1},
		{name: "read", text: "SELECT * FROM ks.fixed WHERE k = $1", levels: common, samples: 2},
		{name: "serial-read", text: "SELECT * FROM ks.fixed WHERE k = $1", levels: serials, samples: 2},
		{name: "in-read", text: "SELECT * FROM ks.fixed WHERE k IN ($1, $2)", levels: common, samples: 2},
		{name: "too-many-tombstones", text: "SELECT * FROM ks.deleted WHERE k = 0", levels: few, samples: 4},
		{name: "range-scan", text: "SELECT * FROM ks.fixed", levels: common, samples: 1},
		{name: "filter-scan", text: "SELECT * FROM ks.fixed WHERE v = 1 ALLOW FILTERING", levels: few, samples: 1},
		{name: "sai-read", text: "SELECT * FROM ks.fixed WHERE sai = 1", levels: few, samples: 1},
		{name: "index-read", text: "SELECT * FROM ks.fixed WHERE legacy = 1", levels: few, samples: 1},
	}
}

// errorCase is one row of the table.
type errorCase struct {
	outage, kind, level string
}

// errorTable collects the distinct outcomes of each case.
type errorTable struct {
	keysUsed int

	mu       sync.Mutex
	cases    []errorCase // in the order in which they were first sent
	outcomes map[errorCase][]string
}

func newErrorTable() *errorTable { return &errorTable{outcomes: map[errorCase][]string{}} }

// sendRound sends every statement at every level, and adds the outcomes to the table.
func (e *errorTable) sendRound(conn *client.Conn, o outage) error {
	if err := e.sendAtOnce(conn, o, statementKinds()); err != nil {
		return err
	}
	return e.sendAtOnce(conn, o, []statementKind{truncateKind})
}

// sendAtOnce does not wait between requests. One timeout after another would last until the replicas are marked down.
func (e *errorTable) sendAtOnce(conn *client.Conn, o outage, kinds []statementKind) error {
	var pending sync.WaitGroup
	for _, kind := range kinds {
		for _, level := range kind.levels {
			c := errorCase{o.String(), kind.name, level.String()}
			if !slices.Contains(e.cases, c) {
				e.cases = append(e.cases, c)
			}
			for range kind.samples {
				pending.Add(1)
				err := conn.Go(&client.Call{Request: e.request(conn, kind, level), Done: func(call *client.Call) {
					e.add(c, outcomeOf(call.Err))
					pending.Done()
				}})
				if err != nil {
					return err
				}
			}
		}
	}
	pending.Wait()
	return conn.Err()
}

func (e *errorTable) request(conn *client.Conn, kind statementKind, level helenus.Consistency) *proto.Request {
	e.keysUsed += 2
	keys := strings.NewReplacer("$1", strconv.Itoa(e.keysUsed), "$2", strconv.Itoa(e.keysUsed+1))
	req := conn.QueryRequest(keys.Replace(kind.text))
	req.Params.Consistency = level
	if kind.serial != 0 {
		req.Params.Flags |= proto.ParamSerial
		req.Params.Serial = kind.serial
	}
	return req
}

func (e *errorTable) add(c errorCase, outcome string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !slices.Contains(e.outcomes[c], outcome) {
		e.outcomes[c] = append(e.outcomes[c], outcome)
		slices.Sort(e.outcomes[c])
	}
}

// String returns one line per case. Its outcomes are separated by " | ".
func (e *errorTable) String() string {
	var text strings.Builder
	for _, c := range e.cases {
		fmt.Fprintf(&text, "%-13s %-22s %-12s %s\n", c.outage, c.kind, c.level, strings.Join(e.outcomes[c], " | "))
	}
	return text.String()
}

// outcomeOf returns the code and the fields of an error. It leaves out the message, and the addresses of failed
// replicas.
func outcomeOf(err error) string {
	if err == nil {
		return "ok"
	}
	e, ok := errors.AsType[*helenus.Error](err)
	if !ok {
		return err.Error()
	}
	counts := fmt.Sprintf("%s %d/%d", e.Consistency, e.Alive, e.Required)
	var reasons []uint16
	for _, f := range e.Failures {
		reasons = append(reasons, f.Reason)
	}
	slices.Sort(reasons)
	switch e.Code {
	case helenus.CodeUnavailable:
		return "Unavailable " + counts
	case helenus.CodeWriteTimeout:
		return fmt.Sprintf("WriteTimeout %s %s", counts, e.WriteType)
	case helenus.CodeWriteFailure:
		return fmt.Sprintf("WriteFailure %s %s reasons=%v", counts, e.WriteType, reasons)
	case helenus.CodeReadTimeout:
		return fmt.Sprintf("ReadTimeout %s data=%t", counts, e.DataPresent)
	case helenus.CodeReadFailure:
		return fmt.Sprintf("ReadFailure %s data=%t reasons=%v", counts, e.DataPresent, reasons)
	case helenus.CodeCASUnknown:
		return "CASWriteUnknown " + counts
	case helenus.CodeTruncate:
		return "TruncateError"
	}
	return fmt.Sprintf("Error %#04x %q", int(e.Code), e.Message)
}

// deliberateDifference is a set of cases in which Helenus responds differently on purpose. Each is listed in
// docs/applications/cql.md.
type deliberateDifference struct {
	cases *regexp.Regexp // matches "outage kind level"
	want  string         // the outcomes that are accepted, in the format of the table
}

func differs(cases, want string) deliberateDifference {
	return deliberateDifference{regexp.MustCompile("^" + cases + "$"), want}
}

// deliberateDifferences are searched in order.
var deliberateDifferences = []deliberateDifference{
	// Every read goes around a replica that does not respond. Cassandra never does so for a scan, and for a read by
	// key only while the table's recent latencies are below the timeout.
	differs(`up\+(paused|killed) \S*(read|scan) (TWO|QUORUM|LOCAL_QUORUM)`, "ok"),
	// The exception in both systems is EACH_QUORUM, where the outcome depends on which replicas were chosen.
	differs(`up\+(paused|killed) \S*(read|scan) EACH_QUORUM`, "ok | ReadTimeout EACH_QUORUM 1/2 data=true"),

	// A serial read reports the replicas that have responded. Cassandra always reports none.
	differs(`(paused|killed)\+\S+ serial-read SERIAL`, "ReadTimeout SERIAL 1/2 data=false"),
	differs(`(paused|killed)\+\S+ serial-read LOCAL_SERIAL`, "ReadTimeout LOCAL_SERIAL 1/2 data=false"),
	// Unavailable reports the live replicas of the datacenter. At EACH_QUORUM Cassandra reports none.
	differs(`down\+down \S+ EACH_QUORUM`, "Unavailable EACH_QUORUM 1/2"),

	// The coordinator stands in for a batchlog node that does not respond. So a batch survives one undetected failure.
	differs(`up\+(paused|killed) logged-batch THREE`, "WriteTimeout THREE 2/3 BATCH"),
	differs(`up\+(paused|killed) logged-batch ALL`, "WriteTimeout ALL 2/3 BATCH"),
	differs(`up\+(paused|killed) logged-batch \S+`, "ok"),
	differs(`(paused\+paused|killed\+killed) logged-batch \S+`, "WriteTimeout ONE 0/1 BATCH_LOG"),
	differs(`down\+down logged-batch (ONE|LOCAL_ONE)`, "Unavailable ONE 0/1"),
	// At ANY the coordinator's own batchlog is the last resort, as its own hints are.
	differs(`down\+down logged-batch ANY`, "ok"),
	// The batch's own level is checked before the batchlog, so the error says what the client has asked for.
	differs(`down\+down logged-batch TWO`, "Unavailable TWO 1/2"),
	differs(`down\+down logged-batch THREE`, "Unavailable THREE 1/3"),
	differs(`down\+down logged-batch QUORUM`, "Unavailable QUORUM 1/2"),
	differs(`down\+down logged-batch LOCAL_QUORUM`, "Unavailable LOCAL_QUORUM 1/2"),
	differs(`down\+down logged-batch ALL`, "Unavailable ALL 1/3"),

	// The commit level of an LWT is checked before the Paxos round, so that Unavailable means that nothing was written.
	// Cassandra checks it after the replicas have accepted the update.
	differs(`(up|paused)\+down \S*lwt ALL`, "Unavailable ALL 2/3"),
}

// acceptedOutcomes returns the outcomes that Helenus may have, given those of Cassandra.
//
// Cassandra has several if it picks a replica at random, such as the leader of a counter update. A success then shows
// that the request can be served, so Helenus must serve it. If all of them are errors, each is accepted.
func acceptedOutcomes(c errorCase, recorded []string) []string {
	for _, d := range deliberateDifferences {
		if d.cases.MatchString(c.outage + " " + c.kind + " " + c.level) {
			return strings.Split(d.want, " | ")
		}
	}
	if slices.Contains(recorded, "ok") {
		return []string{"ok"}
	}
	return recorded
}

// TestErrorsMatchCassandra compares the code and the fields of every response with the recorded ones.
func TestErrorsMatchCassandra(t *testing.T) {
	testenv.Slow(t)
	recorded := readErrorTable(t)
	for _, o := range outages {
		for _, seed := range testenv.SeedList(1) {
			t.Run(fmt.Sprintf("%s, seed %d", o, seed), func(t *testing.T) {
				harness.Run(t, seed, sim.Layout{Nodes: 3, Settings: errorSettings}, func(r *harness.Cluster) {
					got := errorsDuring(r, o)
					for _, c := range got.cases {
						checkOutcomes(t, c, got.outcomes[c], recorded[c])
					}
				})
			})
		}
	}
}

// errorsDuring causes an outage and sends one round of requests.
func errorsDuring(r *harness.Cluster, o outage) *errorTable {
	coordinator, replicas := r.Nodes[0], r.Nodes[1:]
	r.Define(errorSchema()...)
	r.Must(coordinator, helenus.All, errorData()...)
	table := newErrorTable()
	for i, n := range replicas {
		if o[i] == down {
			r.Kill(n)
			r.RunFor(2 * harness.ConvictionTime) // phi_convict_threshold is twice the default
		}
	}
	for i, n := range replicas {
		switch o[i] {
		case killed:
			r.Kill(n)
		case paused:
			n.Pause(true)
			defer n.Pause(false)
		}
	}
	r.Do("client", func(*sim.Actor) error {
		conn, err := client.Connect(context.Background(), coordinator.Address(), client.Config{Dial: coordinator.Dial})
		if err != nil {
			return err
		}
		defer conn.Close()
		return table.sendRound(conn, o)
	})
	return table
}

func checkOutcomes(t *testing.T, c errorCase, got, recorded []string) {
	if len(recorded) == 0 {
		t.Errorf("%v is not in %s; record it with TestPeerErrors", c, errorTableFile)
		return
	}
	accepted := acceptedOutcomes(c, recorded)
	for _, outcome := range got {
		if !slices.Contains(accepted, outcome) {
			t.Errorf("%v: got %s, want %s", c, outcome, strings.Join(accepted, " or "))
		}
	}
}

// readErrorTable parses errorTableFile.
func readErrorTable(t *testing.T) map[errorCase][]string {
	text, err := os.ReadFile(errorTableFile)
	if err != nil {
		t.Fatal(err)
	}
	table := map[errorCase][]string{}
	for line := range strings.Lines(string(text)) {
		if f := strings.Fields(line); len(f) > 3 && f[0] != "#" {
			table[errorCase{f[0], f[1], f[2]}] = strings.Split(strings.Join(f[3:], " "), " | ")
		}
	}
	return table
}
