package agent

import (
	"bytes"
	"compress/zlib"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"os"
	"regexp"
	"strings"
	"testing"

	"helenus"
	"helenus/agent/thrift"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
	"helenus/internal/test/thrifttest"
	"helenus/internal/vfs/vfstest"
)

const (
	withThrift   = "start_rpc=true"
	uncompressed = int32(2)
)

// thriftClient returns a client that uses the keyspace ks.
func (r *running) thriftClient() thrifttest.Client {
	c := thrifttest.Dial(r.t, r.ThriftAddress())
	c.Must(r.t, nil, "set_keyspace", "ks")
	return c
}

func startThrift(t *testing.T, settings ...string) (*running, thrifttest.Client) {
	n := start(t, vfstest.NewMem(), append(settings, withThrift)...)
	thrifttest.Dial(t, n.ThriftAddress()).Must(t, nil, "system_add_keyspace", thrifttest.Keyspace("ks", 1))
	return n, n.thriftClient()
}

func insertColumn(c thrifttest.Client, family, key, name, value string, timestamp int64) error {
	return c.Call(nil, "insert", key, thrift.ColumnParent{Family: family},
		thrift.Column{Name: []byte(name), Value: []byte(value), Timestamp: &timestamp}, thrift.One)
}

// readRow returns the columns of the row k, or the error.
func readRow(c thrifttest.Client, family string, reversed bool) string {
	var columns []thrift.ColumnOrSuperColumn
	if err := c.Call(&columns, "get_slice", "k", thrift.ColumnParent{Family: family},
		thrift.SlicePredicate{Range: &thrift.SliceRange{Count: 1000, Reversed: reversed}}, thrift.One); err != nil {
		return err.Error()
	}
	return thrifttest.Show(columns)
}

func wantText(t *testing.T, got any, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("got %.2000v, want %s", got, want)
		}
	}
}

const noError = "<nil>"

// TestThriftRecordedCalls expects the responses that TestThriftRandomCalls has recorded from Cassandra 3.11.
func TestThriftRecordedCalls(t *testing.T) {
	recorded, err := os.ReadFile("testdata/thrift-responses.txt")
	if err != nil {
		t.Fatal(err)
	}
	n, c := startThrift(t)
	g := thrifttest.NewGenerator(0)
	for i, want := range strings.Fields(string(recorded)) {
		call := g.Next()
		got, err := call.Send(c)
		if err != nil || fmt.Sprintf("%04x", uint16(crc32.ChecksumIEEE([]byte(got)))) != want {
			t.Fatalf("call %d, %s: got %s, %v", i, call, got, err)
		}
		switch i {
		case 1000:
			n.ask("/flush", "{}")
		case 2000:
			n.stop()
			n = start(t, n.resources.Env.FS, withThrift)
			c = n.thriftClient()
		}
	}
}

// TestThriftDeclaredColumns covers what Cassandra 3.11 gets wrong, and what CQL sees.
func TestThriftDeclaredColumns(t *testing.T) {
	n, c := startThrift(t)
	def := thrift.CfDef{Keyspace: "ks", Name: "f", Comparator: "AsciiType", Validator: "UTF8Type"}
	c.Must(t, nil, "system_add_column_family", def)
	for _, name := range []string{"a", "b", "c", "d"} {
		wantText(t, insertColumn(c, "f", "k", name, "old", 2), noError)
	}
	wantText(t, insertColumn(c, "f", "undeclared", "a", "old", 2), noError)
	n.wants("SELECT column1, value FROM ks.f WHERE key = 0x6b LIMIT 1", "'a' 'old'\n")
	n.ask("/flush", "{}")
	def.Columns = []thrift.ColumnDef{{Name: []byte("b"), Validator: "UTF8Type", IndexType: new(int32)},
		{Name: []byte("c"), Validator: "UTF8Type"}}
	c.Must(t, nil, "system_update_column_family", def)
	wantText(t, insertColumn(c, "f", "k", "b", "new", 3), noError)
	wantText(t, insertColumn(c, "f", "k", "c", "late", 1), noError)
	wantText(t, readRow(c, "f", true), `["d" "old" 2, "c" "old" 2, "b" "new" 3, "a" "old" 2]`)
	for _, where := range []string{"", "WHERE key = 0x6b", "WHERE b = 'new'", "WHERE c = 'late' ALLOW FILTERING"} {
		n.wants("SELECT key, b FROM ks.f "+where, "0x6b 'new'\n")
	}
	n.wants("SELECT count(*) FROM ks.f", "1\n")
	c.Must(t, nil, "batch_mutate", thrift.Mutations{"k": {"f": {{Deletion: &thrift.Deletion{Timestamp: new(int64(4)),
		Predicate: &thrift.SlicePredicate{Range: &thrift.SliceRange{Finish: []byte("b")}}}}}}}, thrift.One)
	c.Must(t, nil, "remove", "k", thrift.ColumnPath{Family: "f", Column: []byte("c")}, int64(4))
	wantText(t, readRow(c, "f", false), `["d" "old" 2]`)
	def.Columns = def.Columns[:1]
	wantText(t, c.Call(nil, "system_update_column_family", def), `does not support removing column "c"`)
	c.Must(t, nil, "truncate", "Counters")
}

// However CQL removes a column, its value from before it was declared stays hidden.
func TestCQLDeletesUndeclaredValues(t *testing.T) {
	n, c := startThrift(t)
	def := thrift.CfDef{Keyspace: "ks", Name: "f", Comparator: "AsciiType", Validator: "UTF8Type"}
	c.Must(t, nil, "system_add_column_family", def)
	for name := range strings.FieldsSeq("a b c d e f g") {
		wantText(t, insertColumn(c, "f", "k", name, "old", 2), noError)
		def.Columns = append(def.Columns, thrift.ColumnDef{Name: []byte(name), Validator: "UTF8Type"})
	}
	c.Must(t, nil, "system_update_column_family", def)
	n.cql("UPDATE ks.f SET a = 'new', c = 'new' WHERE key = 0x6b")
	n.cql("DELETE a, b FROM ks.f WHERE key IN (0x6a, 0x6b)")
	n.cql("UPDATE ks.f SET c = null WHERE key = 0x6b IF c = 'new'")
	n.cql("BEGIN BATCH INSERT INTO ks.f (key, d) VALUES (0x6b, null) APPLY BATCH")
	n.cql("DELETE e FROM ks.f USING TIMESTAMP 1 WHERE key = 0x6b")
	n.cql("UPDATE ks.f USING TTL 1 SET f = 'new' WHERE key = 0x6b")
	testagent.Eventually(t, "the expiry", func() string {
		if got := readRow(c, "f", false); strings.Contains(got, "new") {
			return got
		}
		return ""
	})
	wantText(t, readRow(c, "f", false), `["e" "old" 2, "g" "old" 2]`)
}

// A column's tombstones from before it was declared hide a late write, but not a newer one.
func TestThriftTombstonesOfUndeclaredColumns(t *testing.T) {
	n, c := startThrift(t)
	def := thrift.CfDef{Keyspace: "ks", Name: "f", Comparator: "AsciiType", Validator: "UTF8Type"}
	c.Must(t, nil, "system_add_column_family", def)
	c.Must(t, nil, "remove", "k", thrift.ColumnPath{Family: "f", Column: []byte("b")}, int64(4))
	deleted := &thrift.SlicePredicate{Range: &thrift.SliceRange{Start: []byte("c"), Finish: []byte("d")}}
	c.Must(t, nil, "batch_mutate", thrift.Mutations{"k": {"f": {{Deletion: &thrift.Deletion{Timestamp: new(int64(4)),
		Predicate: deleted}}}}}, thrift.One)
	writes := map[string]int64{"a": 1, "b": 4, "c": 3, "d": 5, "e": 1}
	for name := range writes {
		def.Columns = append(def.Columns, thrift.ColumnDef{Name: []byte(name), Validator: "UTF8Type"})
	}
	c.Must(t, nil, "system_update_column_family", def)
	for name, timestamp := range writes {
		wantText(t, insertColumn(c, "f", "k", name, "x", timestamp), noError)
	}
	check := func() {
		t.Helper()
		wantText(t, readRow(c, "f", false), `["a" "x" 1, "d" "x" 5, "e" "x" 1]`)
		wantText(t, readRow(c, "f", true), `["e" "x" 1, "d" "x" 5, "a" "x" 1]`)
	}
	check()
	n.cql("ALTER TABLE ks.f WITH gc_grace_seconds = 0", "UPDATE ks.f USING TTL 1 SET a = 'x' WHERE key = 0x00")
	testagent.Eventually(t, "the next second", func() string { return n.cql("SELECT a FROM ks.f WHERE key = 0x00") })
	check()
	n.ask("/flush", "{}")
	for range 2 {
		n.ended(post[report.Job](n, "/compact", `{"keyspace": "ks", "tables": ["f"]}`))
		check()
	}
}

func TestThriftReadsDoNotMultiplyNames(t *testing.T) {
	_, c := startThrift(t)
	c.Must(t, nil, "system_add_column_family", thrift.CfDef{Keyspace: "ks", Name: "f", ColumnType: "Super"})
	var names [][]byte
	for i := range 3000 {
		names = append(names, fmt.Append(nil, i))
	}
	for keys, super := range map[int][]byte{1: make([]byte, 60000), len(names): nil} {
		wantText(t, c.Call(nil, "multiget_slice", names[:keys], thrift.ColumnParent{Family: "f", Super: super},
			thrift.SlicePredicate{Names: names}, thrift.One), "too many columns")
	}
}

// Both describe_keyspace and DESCRIBE give definitions that create the same column families again.
func TestThriftSchema(t *testing.T) {
	n, c := startThrift(t, "auto_snapshot=false")
	describe := func() (def thrift.KsDef) {
		c.Must(t, &def, "describe_keyspace", "ks")
		return def
	}
	want := describe()
	c.Must(t, nil, "system_drop_keyspace", "ks")
	c.Must(t, nil, "system_add_keyspace", want)
	for _, f := range want.Families {
		c.Must(t, nil, "system_update_column_family", f)
	}
	var statements thrift.CqlResult
	c.Must(t, &statements, "execute_cql3_query", "DESCRIBE KEYSPACE ks", uncompressed, thrift.One)
	n.cql("DROP KEYSPACE ks")
	for _, r := range statements.Rows {
		n.cql(string(r.Columns[3].Value))
	}
	wantText(t, thrifttest.Show(describe()), thrifttest.Show(want))

	declared := []thrift.ColumnDef{{Name: []byte("a"), Validator: "LongType"}}
	for problem, f := range map[string]thrift.CfDef{
		"support the type LexicalUUIDType":      {Comparator: "LexicalUUIDType"},
		"support the type DynamicCompositeType": {Comparator: "DynamicCompositeType(a=>AsciiType)"},
		"lacks the type of a component":         {Comparator: "CompositeType()"},
		"(LongType,) lacks the type":            {KeyValidator: "CompositeType(LongType,)"},
		"support triggers":                      {Triggers: []struct{}{{}}},
		"in super column families":              {ColumnType: "Super", Columns: declared},
		"Cannot mix counter":                    {Validator: "CounterColumnType", Columns: declared},
		"gc_grace_seconds":                      {GCGraceSeconds: new(int32(-1))},
	} {
		def := thrifttest.Keyspace("bad", 1)
		f.Keyspace, f.Name = "bad", "f"
		def.Families = append(def.Families, f)
		wantText(t, c.Call(nil, "system_add_keyspace", def), problem) // and the keyspace is not created
	}
}

func TestThriftStatements(t *testing.T) {
	n, c := startThrift(t)
	n.cql("CREATE TABLE ks.t (k text PRIMARY KEY, v text)", "INSERT INTO ks.t (k) VALUES ('k')")
	wantText(t, readRow(c, "t", false), "tables without COMPACT STORAGE")
	var p thrift.CqlPreparedResult
	c.Must(t, &p, "prepare_cql3_query", deflated("SELECT k, v FROM t WHERE k = ?"), int32(1))
	for i := range 3 {
		var result thrift.CqlResult
		c.Must(t, &result, "execute_prepared_cql3_query", p.ID, []string{"k"}, thrift.One)
		wantText(t, thrifttest.Show(result.Rows), `["k" "k", "v"]`)
		n.cql(fmt.Sprintf("ALTER TABLE ks.t ADD c%d int", i))
	}
	var id []byte
	c.Must(t, &id, "trace_next_query")
	readRow(c, "Dynamic", false)
	wantText(t, n.cql("SELECT activity FROM system_traces.events WHERE session_id = "+helenus.HostID(id).String()),
		"Thrift get_slice")

	for i := range 200 {
		wantText(t, insertColumn(c, "Composite", fmt.Sprint(i), "\x00\x01a\x00", "v", 1), noError)
	}
	n.ask("/flush", "{}")
	n.wants(`SELECT * FROM ks."Composite" WHERE key = 0x31`, "0x31 'a' null null 0x76\n")
	n.wants(`SELECT JSON column2 FROM ks."Composite" WHERE key = 0x31`, `'{"column2": null}'`+"\n")
	var splits []thrift.CfSplit
	c.Must(t, &splits, "describe_splits_ex", "Composite", "0", "0", int32(20))
	if len(splits) < 4 {
		t.Errorf("got the splits %v", splits)
	}
}

func deflated(text string) []byte {
	var b bytes.Buffer
	w := zlib.NewWriter(&b)
	_, _ = io.WriteString(w, text)
	_ = w.Close()
	return b.Bytes()
}

// The Thrift port is closed by default, is independent of the CQL port, and closes with a drain.
func TestThriftSwitch(t *testing.T) {
	n := start(t, vfstest.NewMem())
	n.cql(keyspaceKS)
	if n.ThriftAddress() != "" {
		t.Fatal("the port is open")
	}
	for _, closing := range []string{"/thrift/switch", "/drain"} {
		n.ask("/thrift/switch", `{"on": true}`)
		c := n.thriftClient()
		if closing == "/drain" {
			n.cql("USE ks")
			n.ask("/native/switch", "{}")
			c.Must(t, nil, "describe_cluster_name")
		}
		n.ask(closing, "{}")
		if c.Call(nil, "describe_version") == nil || n.ThriftAddress() != "" {
			t.Errorf("Thrift is served after %s", closing)
		}
	}
}

func TestAttackerWithThriftRole(t *testing.T) {
	n, _ := loggedIn(t, withThrift, "authorizer=CassandraAuthorizer", "audit_logging_options={enabled: true}",
		"dynamic_data_masking_enabled=true")
	n.cql("CREATE TABLE ks.f (k text PRIMARY KEY, v text) WITH COMPACT STORAGE")
	c := n.thriftClient()
	c.Must(t, nil, "set_keyspace", "missing")
	c.Must(t, nil, "set_keyspace", "ks")
	for _, call := range strings.Fields("describe_cluster_name describe_keyspaces describe_ring describe_token_map " +
		"get insert trace_next_query system_add_keyspace execute_cql3_query prepare_cql3_query") {
		wantText(t, c.Call(nil, call), "You have not logged in")
	}
	wantText(t, n.thriftClient().Login("ann", strings.Repeat("x", 70<<10)), "has not logged in")
	wantText(t, c.Call(nil, "login", nil, make([]bool, 15_000)), "at most 16 credentials")

	// A second login must not keep the rights of the first.
	wantText(t, c.Login("cassandra", firstPassword(t, n.resources.Env.FS)), noError)
	wantText(t, insertColumn(c, "f", "k", "v", "secret", 1), noError)
	wantText(t, c.Login("ann", "wrong secret"), "exception 1", "incorrect")
	wantText(t, readRow(c, "f", false), "You have not logged in")
	wantText(t, c.Login("ann", "secret"), noError)
	wantText(t, readRow(c, "f", false), "no SELECT permission")
	wantText(t, insertColumn(c, "f", "k", "v", "secret", 1), "no MODIFY permission")
	wantText(t, c.Call(nil, "truncate", "f"), "no MODIFY permission")
	wantText(t, c.Call(nil, "system_drop_keyspace", "ks"), "no DROP permission")
	cas := func() error { return c.Call(nil, "cas", "k", "f", nil, nil, thrift.Serial, thrift.One) }
	n.cql("GRANT MODIFY ON ks.f TO ann")
	wantText(t, cas(), "no SELECT permission")
	n.cql("GRANT SELECT ON ks.f TO ann")
	wantText(t, readRow(c, "f", false), "secret")
	n.cql("ALTER TABLE ks.f ALTER v MASKED WITH DEFAULT")
	wantText(t, readRow(c, "f", false), "no UNMASK permission")
	wantText(t, cas(), "no UNMASK permission")
	n.set("column_value_size_fail_threshold", "4B")
	wantText(t, insertColumn(c, "f", "k", "v", "secret", 1), "Guardrail column_value_size")

	r := &auditReader{running: n, disk: n.resources.Env.FS, seen: map[string]int{}}
	log := r.show(t, "audit") + r.show(t, "refusals") + r.show(t, "unauthenticated")
	wantText(t, log, "UPDATE | cassandra | ks/f | Thrift insert", "SELECT | ann | ks/f | Thrift get_slice",
		"UNAUTHORIZED_ATTEMPT | ann | ks/f | Thrift cas", "LOGIN_ERROR")
	if strings.Contains(log, "secret") {
		t.Errorf("the audit log has a secret:\n%s", log)
	}
	n.cql("DROP ROLE ann")
	wantText(t, c.Receive(nil), "EOF")
}

func TestAttackerWithThriftCertificate(t *testing.T) {
	const identity = "spiffe://shop/orders"
	orders, trusted := selfSigned(t, identity)
	forged, _ := selfSigned(t, identity)
	n := start(t, vfstest.NewMem(), withThrift, mutualEncryption(t, trusted), mutualAuthenticator,
		"authorizer=CassandraAuthorizer")
	create := func(cert tls.Certificate) error {
		c := thrifttest.Dial(t, n.ThriftAddress())
		c.Conn = tls.Client(c.Conn, &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{cert}})
		return c.Call(nil, "system_add_keyspace", thrifttest.Keyspace("ks", 1))
	}
	wantText(t, create(orders), "not authorized")
	n.cql("CREATE ROLE app WITH LOGIN = true", "ADD IDENTITY '"+identity+"' TO ROLE app")
	wantText(t, create(orders), "User app has no CREATE permission")
	if err := create(forged); !errors.As(err, new(*net.OpError)) {
		t.Errorf("with a forged certificate: %v", err)
	}
}

func TestAttackerWithThriftFrames(t *testing.T) {
	n, good := startThrift(t, "native_transport_max_request_data_in_flight=4MiB")
	version := thrifttest.Request("describe_version")
	claiming := func(size uint32) []byte {
		return append(append(binary.BigEndian.AppendUint32(nil, size), version[4:]...), make([]byte, 100)...)
	}
	for range 20 { // these wait forever, and must not take the memory that they announce
		_, _ = n.thriftClient().Write(claiming(3 << 20))
	}
	for want, frame := range map[string][]byte{
		"thrift_framed_transport_size": claiming(1<<31 - 1),
		"all requests together":        claiming(5 << 20),
		"unframed transport":           version[4:],
		"cannot decode":                {0, 0, 0, 0},
		"invalid method name":          thrifttest.Request("shutdown"),
		"bytes of memory, but":         thrifttest.Request("batch_mutate", make([]struct{}, 200_000)),
		"Request is too big": thrifttest.Request("execute_cql3_query", deflated(strings.Repeat(" ", 8<<20)), int32(1),
			thrift.One),
	} {
		c := n.thriftClient()
		_, _ = c.Write(frame)
		wantText(t, c.Receive(nil), want)
		wantText(t, insertColumn(good, "Dynamic", "k", want, strings.Repeat("x", 300<<10), 1), noError)
	}
	for size := n.resources.Config.MutationBytesMax; size > -2<<20; size -= 100 << 10 {
		wantText(t, insertColumn(good, "Dynamic", "k", fmt.Sprint(size), strings.Repeat("x", 200<<10), 1), noError)
	}
	wantText(t, readRow(good, "Dynamic", false), "The result is larger than the limit")
	good.Must(t, nil, "truncate", "Dynamic")

	g := thrifttest.NewGenerator(1)
	for range testenv.Scale(3000) {
		call := g.Next()
		frame := thrifttest.Request(call.Name, call.Args...)
		frame[4+g.IntN(len(frame)-4)] ^= 1 << g.IntN(8)
		_, _ = good.Write(frame)
		var e thrifttest.Exception
		err := good.Receive(nil)
		if err != nil && (!errors.As(err, &e) || (e.Field == 0 && !malformed.MatchString(e.Why))) {
			t.Fatalf("%x: %v", frame, err)
		}
	}
	testagent.Eventually(t, "all memory to be released", func() string {
		return strings.TrimPrefix(fmt.Sprint(n.clients.memory.Used()), "0")
	})
	n.set("native_transport_max_concurrent_connections", "1") // CQL has that one
	if thrifttest.Dial(t, n.ThriftAddress()).Call(nil, "describe_version") == nil {
		t.Error("the connection limit does not apply")
	}
}

var malformed = regexp.MustCompile("^(cannot decode|invalid method name)")
