package stress

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/ctl/adminclient"
	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/test/testagent"
	"helenus/stress"
	"helenus/stress/replay"
)

// shop is a cluster of one node, with the application's tables.
type shop struct {
	t              *testing.T
	conn           *client.Conn // introduces itself as ctl
	address, admin string
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// newShop starts a Helenus process, and creates the tables.
func newShop(t *testing.T, binary string) *shop {
	s := startHelenus(t, binary)
	s.createTables()
	return s
}

func startHelenus(t *testing.T, binary string) *shop {
	var admin, cql, storage int
	testagent.Ports(t, &admin, &cql, &storage)
	dir := t.TempDir()
	settings := fmt.Sprintf("cluster_name: copy\nlisten_address: 127.0.0.1\nrpc_address: 127.0.0.1\nadmin_port: %d\n"+
		"native_transport_port: %d\nstorage_port: %d\nseed_provider: 127.0.0.1:%[3]d\nmemory_limit: 256MiB\n"+
		"data_file_directories: [%[4]s/data]\ncommitlog_directory: %[4]s/log\n", admin, cql, storage, dir)
	if err := os.WriteFile(dir+"/helenus.yaml", []byte(settings+testagent.LongTimeouts), 0o600); err != nil {
		t.Fatal(err)
	}
	agent := exec.Command(binary, "--config", dir+"/helenus.yaml")
	var log strings.Builder
	agent.Stderr = &log
	if err := agent.Start(); err != nil {
		t.Fatal(err)
	}
	exited := make(chan error, 1)
	go func() { exited <- agent.Wait() }()
	t.Cleanup(func() {
		_ = agent.Process.Kill() // it may have exited
		<-exited
	})

	s := &shop{t: t, address: fmt.Sprint("127.0.0.1:", cql), admin: fmt.Sprint("127.0.0.1:", admin)}
	testagent.Eventually(t, "the node", func() string {
		if len(exited) > 0 {
			t.Fatalf("the node exited: %s", &log)
		}
		conn, err := stress.Connect(t.Context(), stress.Config{}, s.address)
		if err != nil {
			return err.Error()
		}
		_ = conn.Close()
		return ""
	})
	return s
}

func (s *shop) createTables() {
	s.conn = s.connect("ctl cql")
	s.cql("CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}", "USE shop",
		"CREATE TABLE orders (id int, line int, item text, tags set<text>, PRIMARY KEY (id, line))",
		"CREATE TABLE hits (id int PRIMARY KEY, n counter)", "CREATE INDEX ON orders (item)")
	testagent.Eventually(s.t, "the index", func() string {
		if _, err := s.conn.Query(s.t.Context(), "SELECT id FROM orders WHERE item = 'a'"); err != nil {
			return err.Error()
		}
		return ""
	})
}

func (s *shop) connect(driver string) *client.Conn {
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}
	conn := must(client.Connect(s.t.Context(), s.address, client.Config{Dial: dial, DriverName: driver}))
	s.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func (s *shop) node() operation.Node {
	return adminclient.New(s.admin).With(adminclient.Options{Dial: adminclient.DialPort})
}

func (s *shop) cql(statements ...string) {
	s.t.Helper()
	for _, text := range statements {
		if _, err := s.conn.Query(s.t.Context(), text); err != nil {
			s.t.Fatalf("%s: %v", text, err)
		}
	}
}

// dump returns all rows.
func (s *shop) dump() string {
	return fmt.Sprint(must(s.conn.QueryRecords(s.t.Context(), "SELECT * FROM orders")),
		must(s.conn.QueryRecords(s.t.Context(), "SELECT * FROM hits")))
}

// record returns a directory with the full query log of f.
func (s *shop) record(f func()) string {
	dir := s.t.TempDir()
	must(operation.EnableQueryLog.Ask(s.t.Context(), s.node(),
		report.AuditLogRequest{Options: map[string]string{"log_dir": dir}}))
	f()
	must(operation.DisableQueryLog.Ask(s.t.Context(), s.node(), report.Empty{}))
	return dir
}

// replay runs ctl stress replay against the shop, and checks its exit code and its output. All values of the
// application contain "private".
func (s *shop) replay(wantCode int, args string, want ...string) (stdout string) {
	s.t.Helper()
	var out, errs bytes.Buffer
	if strings.Contains(args, "--write") {
		args += " --admin " + s.admin
	}
	code := cli.Run(s.t.Context(), cli.Env{Args: strings.Fields("stress replay --node " + s.address + " " + args),
		Out: &out, Err: &errs, Dial: func(string) operation.Node { return s.node() }}, Module())
	all := strings.Join(strings.Fields(out.String()+errs.String()), " ")
	if code != wantCode || (strings.Contains(all, "private") && !strings.Contains(args, "--show-values")) {
		s.t.Errorf("%s: code %d, want %d and no values\n%s%s", args, code, wantCode, &out, &errs)
	}
	for _, text := range want {
		if !strings.Contains(all, text) {
			s.t.Errorf("%s: no %q in\n%s%s", args, text, &out, &errs)
		}
	}
	return out.String()
}

func intValue(n byte) proto.Value { return client.Bytes([]byte{0, 0, 0, n}) }

// application makes 13 writes, whose order does not matter, and then 6 reads, one of them with three pages.
func (s *shop) application() {
	ctx := s.t.Context()
	insert := must(s.conn.Prepare(ctx, "INSERT INTO orders (id, line, item, tags) VALUES (?, ?, ?, ?)", ""))
	item := client.Bytes([]byte("private tea"))
	for line := range byte(8) {
		must(s.conn.Execute(ctx, insert, intValue(1), intValue(line), item, client.Unset()))
	}
	must(s.conn.Do(ctx, &proto.Request{Header: proto.Header{Op: proto.OpBatch},
		Params: proto.Params{Consistency: helenus.One}, Batch: []proto.BatchItem{
			{ID: insert.ID, Values: []proto.Value{intValue(2), intValue(1), client.Bytes([]byte{}), {}}},
			{Text: []byte("UPDATE orders SET tags = tags + {'private'} WHERE id = 2 AND line = 2")}}}))
	s.cql("INSERT INTO orders (id, line, item) VALUES (3, 1, 'private') USING TTL 9000",
		"INSERT INTO orders (id, line, item) VALUES (4, 1, 'private') IF NOT EXISTS",
		"UPDATE hits SET n = n + 5 WHERE id = 1", "UPDATE hits SET n = n + 2 WHERE id = 1")

	paged := s.conn.QueryRequest("SELECT line, item FROM orders WHERE id = ?", intValue(1))
	paged.Params.PageSize = 3
	must(s.conn.Records(ctx, paged))
	serial := s.conn.QueryRequest("SELECT item FROM shop.orders WHERE id = 4")
	serial.Params.Consistency = helenus.Serial
	must(s.conn.Do(ctx, serial))
	s.cql("SELECT tags, now() FROM orders WHERE id = 2", "SELECT ttl(item) FROM orders WHERE id = 3",
		"SELECT id FROM orders WHERE item = 'private'", "SELECT n FROM hits WHERE id = 1")
}

// renewTTL gives the application's expiring cell the same expiry time in all shops, however long the test has taken.
func renewTTL(shops ...*shop) {
	now := int32(time.Now().Unix())
	for _, s := range shops {
		update := s.conn.QueryRequest("UPDATE orders USING TTL 9000 SET item = 'private' WHERE id = 3 AND line = 1")
		update.Params.Flags |= proto.ParamNow
		update.Params.Now = now
		must(s.conn.Do(s.t.Context(), update))
	}
}

func TestReplay(t *testing.T) {
	binary := testagent.Build(t)
	for name, test := range map[string]func(*testing.T, string){
		"rehearsal":      testRehearsal,
		"error messages": testReplayHidesErrorMessages,
		"no reads":       testComparisonOfNoReadsIsInconclusive,
		"refused writes": testReplayRefusesWrites,
	} {
		t.Run(name, func(t *testing.T) { test(t, binary) })
	}
}

// testRehearsal tries each mode of a replay, and each outcome of a comparison.
func testRehearsal(t *testing.T, binary string) {
	production, target := newShop(t, binary), newShop(t, binary)
	log := production.record(func() {
		production.cql("TRUNCATE orders", "CREATE TABLE extra (k int PRIMARY KEY)", "SELECT * FROM system.local")
		production.application()
	})
	recorded := production.dump()
	compare := log + " --compare " + production.address

	// By default, only reads are sent.
	target.replay(0, log+" --speed 10", "6 requests to send", "13 write", "2 not a SELECT", "1 on a system keyspace",
		"SELECT id FROM orders WHERE item = ?")
	if got := target.dump(); got != "[] []" {
		t.Fatalf("a replay without --write wrote %s", got)
	}

	// The writes have the same effect as the application's, and TRUNCATE is not among them.
	target.cql("INSERT INTO orders (id, line) VALUES (9, 9)")
	target.replay(0, log+" --write copy --speed max", "discard that copy", "19 requests to send")
	if !strings.Contains(target.dump(), "id:9") {
		t.Error("TRUNCATE was sent")
	}
	target.cql("DELETE FROM orders WHERE id = 9")
	if got := target.dump(); got != recorded {
		t.Fatalf("after --write, the target has\n%s\nwant\n%s", got, recorded)
	}
	var summary replaySummary
	if err := json.Unmarshal([]byte(target.replay(0, log+" --speed max -o json")), &summary); err != nil {
		t.Fatal(err)
	}
	if r := summary.Result; r.Operations != 6 || r.Rows != 8+1+2+1+2+1 {
		t.Errorf("%d reads returned %d rows", r.Operations, r.Rows)
	}

	renewTTL(production, target)
	target.replay(0, compare, "total 6 0 0 0 13", "Verdict: EQUAL")
	target.replay(cli.ExitUsage, log+" --compare "+target.address, "compared with itself")
	otherSpelling := strings.Replace(target.address, ":", ":0", 1) // like a host name, but without a lookup
	target.replay(cli.ExitUsage, log+" --compare "+otherSpelling, "compared with itself")

	// One cell of the last page differs.
	target.cql("UPDATE orders SET item = 'private coffee' WHERE id = 1 AND line = 7")
	target.replay(2, compare, "total 5 1 0 0 13", "column 2 of row 8 differs", ".jsonl at offset")
	target.replay(2, compare+" --show-values", "'private coffee' on the target, 'private tea' on the reference")
	target.cql("UPDATE orders SET item = 'private tea' WHERE id = 1 AND line = 7")
	if got := production.dump(); got != recorded {
		t.Errorf("the comparisons changed the reference to %s", got)
	}

	// A read and a write fail on the target. Then the read also fails on the reference.
	target.cql("DROP TABLE hits")
	target.replay(2, compare+" -o json", `"failed": 2`, "cannot prepare this write: ", "error code 0x2200")
	target.replay(cli.ExitUsage, log+" --speed max", "select shop.hits 0 1", "error code 0x2200")
	target.cql("CREATE TABLE hits (id int PRIMARY KEY, n counter)")
	production.cql("DROP TABLE hits")
	target.replay(exitInconclusive, compare, "total 5 0 0 1 13", "the reference failed")
}

func testReplayHidesErrorMessages(t *testing.T, binary string) {
	s := newShop(t, binary)
	log := s.record(func() { s.cql("SELECT * FROM orders WHERE id = 1 AND tags CONTAINS 'private' ALLOW FILTERING") })
	s.cql("DROP TABLE orders", "CREATE TABLE orders (id int PRIMARY KEY, tags set<int>)")
	s.replay(cli.ExitUsage, log+" -o json", "error code 0x2200")
	s.replay(cli.ExitUsage, log+" --show-values", "constant (private)")
}

func testComparisonOfNoReadsIsInconclusive(t *testing.T, binary string) {
	production, target := newShop(t, binary), newShop(t, binary)
	log := production.record(func() { production.cql("DELETE FROM orders WHERE id = 1") })
	target.replay(exitInconclusive, log+" --compare "+production.address, strings.ToUpper(string(replay.Inconclusive)))
}

func testReplayRefusesWrites(t *testing.T, binary string) {
	s := newShop(t, binary)
	log := s.record(func() { s.cql("UPDATE hits SET n = n + 1 WHERE id = 1") })
	before := s.dump()
	s.replay(cli.ExitUsage, log, "no request to send")
	s.replay(cli.ExitUsage, log+" --write other", `belongs to the cluster "copy", not to "other"`)

	s.cql("ALTER TABLE orders WITH tombstone_gc = {'mode': 'loading'}")
	s.replay(cli.ExitUsage, log+" --write copy", "is loading the table shop.orders")
	s.cql("ALTER TABLE orders WITH tombstone_gc = {'mode': 'repair'}")

	must(operation.FeedCreate.Ask(t.Context(), s.node(),
		report.FeedSettings{Name: "audit", Tables: []string{"shop.orders"}, URL: "file://" + t.TempDir()}))
	s.replay(cli.ExitUsage, log+" --write copy", `the changefeed "audit" would publish`)

	s.connect("application")
	s.replay(cli.ExitUsage, log+" --write copy", "a client other than ctl", `"application"`)
	if after := s.dump(); after != before {
		t.Errorf("a refused replay changed %s to %s", before, after)
	}
}

func TestReplayUsageErrors(t *testing.T) {
	for args, want := range map[string]string{
		"":                                   "requires the directory",
		"d --speed 0":                        "use a number from 0.01 to 1000, or max",
		"d --speed NaN":                      "use a number",
		"d --rate 5":                         "--rate requires --compare",
		"d --compare a --rate 0":             "--rate must be",
		"d --compare a --write copy":         "--write cannot be used with --compare",
		"d --compare a --html x":             "--html cannot be used with --compare",
		"d --write=":                         "requires the name",
		"d --in-flight 5":                    "requires --speed max",
		"d --compare a --compare-username u": "give both",
		"missing":                            "no such file",
	} {
		if code, out, errs := run("stress replay " + args); code != cli.ExitUsage || !strings.Contains(errs, want) {
			t.Errorf("%s: code %d\n%s%s", args, code, out, errs)
		}
	}
}
