package replay

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	adminapi "helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/internal/test/sim"
	"helenus/stress"
	"helenus/stress/fql"
)

func classify(opts Options, record *fql.Record) (*request, fql.Reason) {
	s := stream{plan: &Plan{opts: opts, statements: newStatementCache()}}
	return s.classify(record)
}

func single(keyspace, text string, values ...proto.Value) *fql.Record {
	return &fql.Record{Statements: []fql.Statement{{Keyspace: keyspace, Text: text, Values: values}}}
}

func TestWhatIsSent(t *testing.T) {
	for text, want := range map[string]fql.Reason{
		"/* DROP */ select * from t":                        "",
		"insert into t (k) values (1)":                      skipWrite,
		"BEGIN BATCH DELETE FROM t WHERE k = 1 APPLY BATCH": skipWrite,
		"SELECT * FROM t; DROP TABLE t":                     skipUnparsed,
		"truncate t":                                        skipType,
		"/* SELECT */ drop table t":                         skipType,
		"ALTER ROLE ann WITH SUPERUSER = true":              skipType,
		"GRANT ALL ON ALL KEYSPACES TO ann":                 skipType,
		"USE other":                                         skipType,
		"SELECT * FROM SYSTEM_AUTH.roles":                   skipSystem,
		"SELECT * FROM t WHERE k = ?":                       fql.Incomplete,
		"BEGIN BATCH DELETE FROM system_auth.roles WHERE role = 'a'; DELETE FROM t WHERE k = 1 APPLY BATCH": skipSystem,
	} {
		if _, got := classify(Options{}, single("ks", text)); got != want {
			t.Errorf("%s: skipped as %q, want %q", text, got, want)
		}
		if want == skipWrite {
			want = ""
		}
		if _, got := classify(Options{Writes: true}, single("ks", text)); got != want {
			t.Errorf("%s with writes: skipped as %q, want %q", text, got, want)
		}
	}

	for keyspace, want := range map[string]fql.Reason{"": skipNoKeyspace, "ks": "", "system_auth": skipSystem} {
		if _, got := classify(Options{Keyspace: keyspace}, single("", "SELECT * FROM roles")); got != want {
			t.Errorf("--keyspace %q: skipped as %q, want %q", keyspace, got, want)
		}
	}
}

func TestSerialReadsUseNoPaxos(t *testing.T) {
	for level, want := range map[helenus.Consistency][2]helenus.Consistency{
		helenus.Serial:      {helenus.Quorum, helenus.Quorum},
		helenus.LocalSerial: {helenus.LocalQuorum, helenus.LocalQuorum},
		helenus.One:         {helenus.One, helenus.LocalQuorum},
	} {
		record := single("ks", "SELECT * FROM t")
		record.Consistency = level
		r, _ := classify(Options{}, record)
		load := Load{plan: &Plan{}, conn: &client.Conn{}}
		var sent proto.Request
		load.encode(r, &sent)
		if got := [2]helenus.Consistency{sent.Params.Consistency, comparedAt(level)}; got != want {
			t.Errorf("%s is sent at %v, want %v", level, got, want)
		}
	}
}

func TestEmptyValuesOfCassandra(t *testing.T) {
	empty := proto.Value{Bytes: []byte{}}
	record := single("ks", "UPDATE t USING TTL ? SET n = ?, s = ?, m = ? WHERE k = ? IF n = ?",
		empty, empty, empty, proto.Value{}, empty, empty)
	r, _ := classify(Options{Writes: true}, record)
	number, text := proto.Column{Type: types.Native(types.Int)}, proto.Column{Type: types.Native(types.Text)}
	r.statements[0].prepared = &client.Prepared{Params: []proto.Column{number, number, text, number, number, number}}
	if n := r.restoreUnset(); n != 0 {
		t.Errorf("%d values of a Helenus log were changed", n)
	}
	r.EmptyMayBeUnset = true
	if n, values := r.restoreUnset(), record.Statements[0].Values; n != 2 || !values[0].Unset || !values[1].Unset {
		t.Errorf("%d values were changed: %v", n, values)
	}
}

func TestPaceOfALongLogIsBounded(t *testing.T) {
	p := pace{step: firstStep}
	start := time.Unix(1_800_000_000, 0)
	for second := range 86_400 {
		p.add(start.Add(time.Duration(second) * time.Second))
	}
	p.add(start.AddDate(50, 0, 0))
	var sum int64
	for _, n := range p.counts {
		sum += n
	}
	if len(p.counts) > stepsMax || sum != 86_401 || p.elapsed != 86_399*time.Second+pauseMax {
		t.Errorf("%d requests in %d steps over %s", sum, len(p.counts), p.elapsed)
	}
}

func TestTrafficIsThatOfTheBusiestMinute(t *testing.T) {
	p := &Plan{}
	add := func(second, count int, text string) {
		record := single("ks", text)
		record.Start = time.Unix(1_800_000_000+int64(second), 0)
		r, _ := classify(Options{}, record)
		for range count {
			p.traffic.add(r)
		}
	}
	check := func(table string, want Traffic) {
		t.Helper()
		if got := p.Traffic()[parse.QualifiedName{Keyspace: "ks", Name: table}]; got != want {
			t.Errorf("%s has %+v, want %+v", table, got, want)
		}
	}
	add(0, 60, "SELECT * FROM a")
	add(10, 30, "DELETE FROM b WHERE k = 1")
	check("a", Traffic{Reads: 60, ReadRate: 6})
	add(70, 120, "SELECT * FROM a")
	add(80, 60, "DELETE FROM a WHERE k = 1")
	add(140, 90, "SELECT * FROM a")
	check("a", Traffic{Reads: 270, ReadRate: 2, WriteRate: 1})
	check("b", Traffic{WriteRate: 0.5})
}

func TestShareOfTheRingIsStriped(t *testing.T) {
	s := Selection{Share: 0.25, Stripes: 4}
	var got strings.Builder
	for i := range int64(32) {
		got.WriteString(map[bool]string{true: "x", false: "."}[s.hasToken((i-16)<<59+1<<58)])
	}
	if want := strings.Repeat("xx......", 4); got.String() != want {
		t.Errorf("selected %s, want %s", &got, want)
	}
}

func TestRules(t *testing.T) {
	// In a result, rows are separated by spaces, and each has one int cell. "-" is null, and "_" is empty.
	parseRows := func(text string) *result {
		res := &result{columns: []proto.Column{{Name: "v", Type: types.Native(types.Int)}}}
		for cell := range strings.FieldsSeq(text) {
			value := map[string][]byte{"-": nil, "_": {}}[cell]
			if cell != "-" && cell != "_" {
				value = []byte{0, 0, 0, cell[0]}
			}
			res.rows = append(res.rows, [][]byte{value})
		}
		return res
	}
	for _, c := range []struct {
		text              string
		usesIndex         bool
		target, reference string
		want              Outcome
	}{
		{"SELECT v FROM t", false, "1 2", "2 1", Different},
		{"SELECT v FROM t", true, "1 - _ 2", "2 _ - 1", Equal},
		{"SELECT v FROM t", false, "-", "_", Different},
		{"SELECT v FROM t", false, "1", "1 2", Different},
		{"SELECT v FROM t LIMIT 2", false, "1 2", "1 3", Different},
		{"SELECT v FROM t LIMIT 2", true, "1 2", "1 3", Skipped},
		{"SELECT v FROM t LIMIT 2", true, "1", "1 3", Different},
		{"SELECT v FROM t ORDER BY e ANN OF [1.0] LIMIT 2", true, "1", "2", Skipped},
		{"SELECT ttl(v) FROM t", false, "1", "3", Equal},
		{"SELECT ttl(v) FROM t", false, "1", "4", Different},
		{"SELECT toUnixTimestamp(NOW()) FROM t", false, "1", "9", Equal},
	} {
		r, _ := classify(Options{}, single("ks", c.text))
		rules := rulesFor(r.statements[0].read, c.usesIndex)
		target, reference := parseRows(c.target), parseRows(c.reference)
		got := Different
		if rules.compare(target, reference) == (difference{}) {
			got = Equal
		} else if rules.isArbitrary(r, target, reference) {
			got = Skipped
		}
		if got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

// startNode starts a node in virtual time with the table ks.t, and returns a connection that counts as ctl's.
func startNode(t *testing.T, seed uint64) (stress.Config, *client.Conn) {
	node, err := sim.New(t, seed).NewNode(sim.Options{Unscheduled: true,
		Settings: map[string]string{"cluster_name": "copy"}})
	if err == nil {
		err = node.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Stop() })
	synctest.Wait()

	cfg := stress.Config{Addresses: []string{node.Address()}, Dial: node.Dial}
	conn, err := stress.Connect(t.Context(), cfg, node.Address())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	query(t, conn, "CREATE KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
	query(t, conn, "CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
	return cfg, conn
}

func query(t *testing.T, conn *client.Conn, text string) {
	if _, err := conn.Query(t.Context(), text); err != nil {
		t.Errorf("%s: %v", text, err)
	}
}

// adminWithoutFeeds is the admin API of the node with some host ID.
type adminWithoutFeeds string

func (a adminWithoutFeeds) Do(_ context.Context, _ *adminapi.Spec, request any) (any, error) {
	if _, ok := request.(report.FeedName); ok {
		return report.Feeds{}, nil
	}
	return report.Info{HostID: string(a)}, nil
}

func TestGuardChecksAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg, conn := startNode(t, 1)
		local, err := conn.QueryRecords(t.Context(), "SELECT host_id FROM system.local")
		if err != nil {
			t.Fatal(err)
		}
		g := Guard{ClusterName: "copy", Config: cfg, Admin: adminWithoutFeeds("other")}
		if err := g.Check(t.Context()); !strings.Contains(fmt.Sprint(err), "belongs to another cluster") {
			t.Errorf("with the admin API of another cluster: %v", err)
		}

		g.Admin = adminWithoutFeeds(hostID(local[0]))
		refused := make(chan error, 1)
		go func() { refused <- g.Watch(t.Context()) }()
		time.Sleep(25 * time.Second)
		if len(refused) > 0 {
			t.Fatalf("refused without a cause: %v", <-refused)
		}
		application, err := client.Connect(t.Context(), conn.Addr(), client.Config{Dial: cfg.Dial})
		if err != nil {
			t.Fatal(err)
		}
		defer application.Close()
		connected := time.Now()
		err = <-refused
		if !strings.Contains(fmt.Sprint(err), "a client other than ctl") || time.Since(connected) > 10*time.Second {
			t.Errorf("after %s: %v", time.Since(connected), err)
		}

		if err := g.checkClients(t.Context(), "127.0.0.1:1"); !strings.Contains(fmt.Sprint(err), "cannot read node") {
			t.Errorf("with a node that is down: %v", err) // the network is simulated
		}
	})
}

func TestComparisonOfTimeDependentColumns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		targetConfig, target := startNode(t, 1)
		referenceConfig, reference := startNode(t, 2)
		c := &comparer{plan: &Plan{Kinds: []*Kind{{}}}, target: newCluster(targetConfig, 200),
			reference: newCluster(referenceConfig, 200)}
		defer c.target.close()
		defer c.reference.close()

		// Row 1 has TTLs that are one second apart, row 2 has different TTLs, and row 3 has different values.
		for conn, rows := range map[*client.Conn][][2]int{
			target:    {{1, 9000}, {1, 9000}, {1, 9000}},
			reference: {{1, 9001}, {1, 9010}, {2, 9000}},
		} {
			query(t, conn, "ALTER TABLE ks.t ADD m map<int, int>")
			for i, row := range rows {
				query(t, conn, fmt.Sprintf("UPDATE ks.t USING TTL %d SET v = %d, m[1] = 1 WHERE k = %d",
					row[1], row[0], i+1))
				query(t, conn, fmt.Sprintf("UPDATE ks.t SET m[2] = 2 WHERE k = %d", i+1))
			}
		}

		for selectors, want := range map[string][3]Outcome{
			"v, toTimestamp(now())":      {Equal, Equal, Different},
			"JSON now(), v":              {Equal, Equal, Different},
			"JSON v, ttl(v), ttl(m)":     {Equal, Different, Different},
			"ttl(m)":                     {Equal, Different, Equal},
			"(uuid(), v)":                {Skipped, Skipped, Skipped},
			"(uuid(), k), v":             {Skipped, Skipped, Different},
			"max(ttl(v)), max(v)":        {Skipped, Skipped, Different},
			"JSON cast(ttl(v) AS float)": {Skipped, Skipped, Equal},
			"((text) 'now()', v)":        {Equal, Equal, Different},
		} {
			for i, outcome := range want {
				text := fmt.Sprintf("SELECT %s FROM t WHERE k = %d", selectors, i+1)
				r, _ := classify(Options{}, single("ks", text))
				if got, err := c.attempt(t.Context(), r, time.Now()); err != nil || got.outcome != outcome {
					t.Errorf("%s: %+v, want %s: %v", text, got, outcome, err)
				}
			}
		}
	})
}

// frozenConn drops what is written while the node is frozen, so that the node never responds.
type frozenConn struct {
	net.Conn
	isFrozen *atomic.Bool
}

func (c frozenConn) Write(data []byte) (int, error) {
	if c.isFrozen.Load() {
		return len(data), nil
	}
	return c.Conn.Write(data)
}

func TestComparisonEndsWhenAClusterFreezes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		targetConfig, _ := startNode(t, 1)
		referenceConfig, _ := startNode(t, 2)
		var isFrozen atomic.Bool
		dial := targetConfig.Dial
		targetConfig.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := dial(ctx, address)
			return frozenConn{conn, &isFrozen}, err
		}
		c := &comparer{plan: &Plan{Kinds: []*Kind{{}}}, target: newCluster(targetConfig, 200),
			reference: newCluster(referenceConfig, 200)}
		c.result.Kinds = []KindComparison{{Outcomes: map[Outcome]int64{}}}
		defer c.target.close()
		defer c.reference.close()
		r, _ := classify(Options{}, single("ks", "SELECT v FROM t WHERE k = 1"))
		if err := c.compareRead(t.Context(), r); err != nil {
			t.Fatal(err)
		}

		isFrozen.Store(true)
		began := time.Now()
		err := c.compareRead(t.Context(), r)
		if took := time.Since(began); !strings.Contains(fmt.Sprint(err), "no response") || took > time.Minute {
			t.Errorf("after %s, with %v: %v", took, c.result.Kinds[0].Outcomes, err)
		}
	})
}

func TestComparisonUnderLiveWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		targetConfig, target := startNode(t, 1)
		referenceConfig, reference := startNode(t, 2)
		c := &comparer{plan: &Plan{Kinds: []*Kind{{}}}, target: newCluster(targetConfig, 200),
			reference: newCluster(referenceConfig, 200)}
		defer c.target.close()
		defer c.reference.close()
		r, _ := classify(Options{}, single("ks", "SELECT v FROM t WHERE k = 1"))
		// compare makes a write to the target while the read is being repeated.
		compare := func(write string, want Outcome) {
			c.result.Kinds = []KindComparison{{Outcomes: map[Outcome]int64{}}}
			time.AfterFunc(100*time.Millisecond, func() { query(t, target, write) })
			if err := c.compareRead(t.Context(), r); err != nil || c.result.Kinds[0].Outcomes[want] != 1 {
				t.Errorf("%s: %v, want %s: %v", write, c.result.Kinds[0].Outcomes, want, err)
			}
		}
		query(t, reference, "UPDATE ks.t SET v = 1 WHERE k = 1")
		compare("UPDATE ks.t SET v = 2 WHERE k = 1", Inconclusive)
		compare("UPDATE ks.t SET v = 2 WHERE k = 1", Different)
		compare("UPDATE ks.t SET v = 1 WHERE k = 1", Equal)

		began := time.Now()
		for range 401 {
			if err := c.compareRead(t.Context(), r); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took < 2*time.Second {
			t.Errorf("401 reads at 200 per second took %s of virtual time", took)
		}
	})
}
