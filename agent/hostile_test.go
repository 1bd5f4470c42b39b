package agent

import (
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/meta"
	"helenus/internal/test/thrifttest"
	"helenus/internal/vfs/vfstest"
)

// errorOf runs a statement and returns its error.
func errorOf(t testing.TB, c *client.Conn, text string) error {
	_, err := c.Query(t.Context(), text)
	return err
}

func withFunctions(t *testing.T) (n *running, ann *client.Conn) {
	return loggedIn(t, "authorizer=CassandraAuthorizer", "user_defined_functions_enabled=true",
		"dynamic_data_masking_enabled=true")
}

func textFunction(name, argument, result string) string {
	return fmt.Sprintf("CREATE OR REPLACE FUNCTION ks.%s (v %s) CALLED ON NULL INPUT RETURNS text LANGUAGE java "+
		"AS 'return %s;'", name, argument, result)
}

// Replacing a function needs ALTER on it, however its arguments are spelled. The function may be a mask.
func TestAttackerReplacesFunction(t *testing.T) {
	n, ann := withFunctions(t)
	n.cql("CREATE TYPE ks.u (a int)", `CREATE TYPE ks."int" (a int)`, "GRANT CREATE ON ALL FUNCTIONS TO ann",
		"GRANT SELECT ON KEYSPACE ks TO ann")
	for _, c := range []struct{ theirs, own string }{
		{"text", "'UTF8Type'"},
		{"list<int>", "list<'Int32Type'>"},
		{"tuple<vector<list<int>, 2>>", "tuple<vector<list<int>, 2>>"},
		{"u", "'UserType(ks,75,62:Int32Type)'"},
		{"int", `"int"`},
	} {
		n.cql(textFunction("hide", c.theirs, `"hidden"`))
		wantText(t, errorOf(t, ann, textFunction("hide", c.own, `"own"`)), "no ALTER permission")
	}
	n.cql("ALTER TABLE ks.t ADD v text MASKED WITH ks.hide()", "INSERT INTO ks.t (k, v) VALUES (1, 'secret')")
	wantText(t, errorOf(t, ann, "CREATE OR REPLACE FUNCTION ks.hide (v 'UTF8Type') CALLED ON NULL INPUT "+
		"RETURNS 'UTF8Type' LANGUAGE java AS 'return v;'"), "no ALTER permission")
	wantHidden(t, ann)
}

func wantHidden(t *testing.T, c *client.Conn) {
	t.Helper()
	rows, err := c.QueryRecords(t.Context(), "SELECT v FROM ks.t")
	if err != nil {
		t.Fatal(err)
	}
	wantText(t, rows[0].Text("v"), "hidden")
}

// A mask calls its function by name, so an overload that fits the column better would take its place.
func TestAttackerOverloadsMask(t *testing.T) {
	n, ann := withFunctions(t)
	const create = "CREATE FUNCTION ks.hide (v %s) CALLED ON NULL INPUT RETURNS ascii LANGUAGE java AS 'return %s;'"
	n.cql(fmt.Sprintf(create, "text", `"hidden"`), "ALTER TABLE ks.t ADD v ascii MASKED WITH ks.hide()",
		"INSERT INTO ks.t (k, v) VALUES (1, 'secret')", "GRANT CREATE ON ALL FUNCTIONS TO ann",
		"GRANT SELECT ON ks.t TO ann")
	wantText(t, errorOf(t, ann, fmt.Sprintf(create, "ascii", "v")), "no ALTER permission")
	wantHidden(t, ann)
}

// The permissions of prepared DDL are those of the object that it changes when it runs.
func TestAttackerPreparesDefinitions(t *testing.T) {
	n, ann := withFunctions(t)
	n.cql("CREATE TYPE ks.u (a int)", textFunction("f", "u", `"theirs"`), "GRANT CREATE ON ALL FUNCTIONS TO ann",
		"CREATE TABLE ks.own (k int PRIMARY KEY, v int)", "CREATE INDEX i ON ks.own (v)",
		"GRANT ALTER ON ks.own TO ann", "ALTER TABLE ks.t ADD v int")
	for text, meanwhile := range map[string][]string{
		textFunction("f", "u", `"own"`): {"ALTER TYPE ks.u ADD b int"},
		"DROP INDEX ks.i":               {"DROP INDEX ks.i", "CREATE INDEX i ON ks.t (v)"},
	} {
		p, err := ann.Prepare(t.Context(), text, "")
		if err != nil {
			t.Fatal(err)
		}
		n.cql(meanwhile...)
		_, err = ann.Execute(t.Context(), p)
		wantText(t, err, "no ALTER permission")
	}
}

func TestAttackerReadsErrorOfMask(t *testing.T) {
	n, ann := withFunctions(t)
	n.cql(textFunction("last", "text", `"" + Long.parseLong(v) % 100`), "GRANT SELECT, MODIFY ON ks.t TO ann",
		"ALTER TABLE ks.t ADD v text MASKED WITH ks.last()", "INSERT INTO ks.t (k, v) VALUES (1, '4111-1111')")
	for _, text := range []string{"SELECT v FROM ks.t", "INSERT INTO ks.t (k) VALUES (1) IF NOT EXISTS"} {
		if err := errorOf(t, ann, text); err == nil || strings.Contains(err.Error(), "4111") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

// The tokens of ByteOrderedPartitioner are keys, which a grant on system_views must not reveal.
func TestAttackerReadsRingLoad(t *testing.T) {
	n, _ := loggedIn(t, "partitioner=org.apache.cassandra.dht.ByteOrderedPartitioner")
	load := ""
	for load == "" { // the first read starts the measurement
		load = n.cql("SELECT * FROM system_views.ring_load")
	}
	wantText(t, load, "needs the administer level")
}

// Each of these definitions would keep all nodes from flushing a table, or from loading the metadata.
func TestAttackerPoisonsSchema(t *testing.T) {
	n := start(t, vfstest.NewMem())
	n.cql(keyspaceKS, "USE ks", "CREATE TYPE u (a int)", "COMMENT ON FIELD ks.u.a IS 'x'")
	for i, c := range []struct{ text, want string }{
		{"COMMENT ON COLUMN $t.\"a\x00b\" IS 'x'", "zero byte"},
		{"ALTER TYPE u RENAME a TO \"a\x00b\"", "zero byte"},
		{"ALTER TABLE $t ADD w vector<float, 2000000000>", "longer than 2 GiB"},
		{"ALTER TABLE $t ADD w vector<'EmptyType', 2>", "has no values"},
		{"CREATE INDEX ON $t (v) USING 'sai'", "at most 65536 dimensions"},
		{"ALTER TABLE $t WITH compression = {'class': 'ZstdCompressor', 'compression_level': '" +
			strings.Repeat("0", 20_000) + "3'}", "is longer than"},
		{"ALTER TYPE u ADD b vector<float, 2000000000>", "longer than 2 GiB"},
	} {
		table := fmt.Sprint("t", i)
		n.cql("CREATE TABLE " + table + " (k int PRIMARY KEY, u u, v vector<float, 65537>, \"a\x00b\" int)")
		wantText(t, errorOf(t, n.Conn, strings.ReplaceAll(c.text, "$t", table)), c.want)
	}
}

// The owner of a keyspace must not make the metadata undecodable. Nor may it exceed its share of the metadata, which has
// a copy of the replication for each recent DROP.
func TestAttackerPoisonsReplication(t *testing.T) {
	n, ann := withFunctions(t)
	n.cql("GRANT ALL ON KEYSPACE ks TO ann")
	for _, factor := range []string{"+1", "-0", strings.Repeat("0", 100_000) + "1"} {
		wantText(t, errorOf(t, ann, "ALTER KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', "+
			"'replication_factor': '"+factor+"'}"), "at most 10 digits")
	}
	for range 20 {
		n.cql("CREATE TABLE ks.dropped (k int PRIMARY KEY)", "DROP TABLE ks.dropped")
	}
	if size := len(meta.EncodeState(nil, n.State())); size > 1<<20 {
		t.Errorf("the metadata has %d bytes", size)
	}
}

// The copy of a view would receive the rows of its base table, and belong to whoever has made it.
func TestAttackerCopiesTable(t *testing.T) {
	n, ann := withFunctions(t)
	n.cql(strings.Replace(keyspaceKS, " ks ", " own ", 1), "GRANT CREATE ON KEYSPACE own TO ann",
		textFunction("hide", "text", `"hidden"`), "ALTER TABLE ks.t ADD v text MASKED WITH DEFAULT",
		"CREATE TABLE ks.masked (k int PRIMARY KEY, v text MASKED WITH ks.hide())",
		"CREATE MATERIALIZED VIEW ks.mv AS SELECT * FROM ks.t WHERE k IS NOT NULL PRIMARY KEY (k)",
		"CREATE TABLE ks.beside LIKE ks.masked")
	for text, want := range map[string]string{
		"CREATE TABLE own.a LIKE ks.mv":             "materialized view",
		"CREATE TABLE own.b LIKE system_auth.roles": "system table",
		"CREATE TABLE own.c LIKE ks.masked":         "same keyspace",
		"CREATE TABLE own.d LIKE ks.t":              noError,
	} {
		wantText(t, errorOf(t, ann, text), want)
	}
	n.cql("INSERT INTO ks.t (k, v) VALUES (1, 'secret')")
	n.viewsBuilt()
	if rows, _ := ann.QueryRecords(t.Context(), "SELECT v FROM own.a"); len(rows) > 0 {
		t.Errorf("a role without SELECT has read %v", rows)
	}
}

// A role that may no longer connect learns nothing about the schema, and cannot make the node plan statements.
func TestAttackerFromRefusedNetwork(t *testing.T) {
	n, ann := loggedIn(t, withThrift,
		"cidr_authorizer={class_name: CassandraCIDRAuthorizer, parameters: {cidr_authorizer_mode: ENFORCE}}")
	c := n.thriftClient()
	wantText(t, c.Login("ann", "secret"), noError)
	post[report.Empty](n, "/access/groups", `{"name": "office", "cidrs": ["10.0.0.0/8"]}`)
	n.cql("ALTER ROLE ann WITH ACCESS FROM CIDRS {'office'}")
	const refused = "do not have access from this IP"
	_, err := ann.Prepare(t.Context(), "SELECT * FROM ks.t", "")
	wantText(t, err, refused)
	wantText(t, errorOf(t, ann, "SELECT missing FROM ks.t"), refused)
	wantText(t, c.Call(nil, "system_add_keyspace", thrifttest.Keyspace("ks", 1)), refused)
	wantText(t, readRow(c, "missing", false), refused)
	wantText(t, c.Call(nil, "set_keyspace", "missing"), refused)
}

func TestGrantsFollowAlteredType(t *testing.T) {
	n, ann := withFunctions(t)
	n.cql("CREATE TYPE ks.u (a int)", "ALTER TABLE ks.t ADD v frozen<u>", textFunction("f", "u", `"x"`),
		"GRANT SELECT ON ks.t TO ann", "GRANT EXECUTE ON FUNCTION ks.f(u) TO ann")
	for _, step := range []struct{ text, want string }{
		{"ALTER TYPE ks.u ADD b int", noError},
		{"ALTER TYPE ks.u RENAME a TO c", noError},
		{"REVOKE EXECUTE ON FUNCTION ks.f(u) FROM ann", "no EXECUTE permission"},
		{"ALTER TYPE ks.u RENAME c TO a", "no EXECUTE permission"},
	} {
		n.cql(step.text)
		wantText(t, errorOf(t, ann, "SELECT ks.f(v) FROM ks.t"), step.want)
	}
}

// A short pattern can compile to millions of instructions, also in a statement that the role may not run.
func TestAttackerWithPatterns(t *testing.T) {
	n, ann := withFunctions(t)
	_, err := ann.Prepare(t.Context(), "ALTER TABLE ks.t ADD v text CHECK REGEXP() = '"+
		strings.Repeat("a{1000}", 100)+"'", "")
	wantText(t, err, "too complex")
	n.cql("ALTER TABLE ks.t ADD v text CHECK REGEXP() = '.*a.{1000}'")
	insert := "INSERT INTO ks.t (k, v) VALUES (1, '" + strings.Repeat("a", 1001) + "');"
	n.cql(insert)
	wantText(t, errorOf(t, n.Conn, "BEGIN BATCH "+strings.Repeat("DELETE FROM ks.t WHERE k = 1;", 1000)+
		"APPLY BATCH"), noError)
	n.set("request_timeout", "10ms")
	wantText(t, errorOf(t, n.Conn, strings.Replace(insert, "'a", "'"+strings.Repeat("a", 200_000), 1)),
		"take longer to evaluate")
}

// A node must be able to read, compact and open the SSTables that it had before a change of the schema.
func TestAttackerPoisonsSSTables(t *testing.T) {
	disk := vfstest.NewMem()
	n := start(t, disk)
	n.cql(keyspaceKS, "USE ks", "CREATE TYPE u (a int)",
		"CREATE TABLE t (k int CHECK k > 0, v int, u frozen<u>, s set<varint>, a set<ascii>, PRIMARY KEY (k))",
		"INSERT INTO t (k, v, u, s, a) VALUES (1, 1, {a: 1}, {-1, 1}, {'a', 'b'})")
	post[report.Empty](n, "/flush", `{"keyspace": "ks"}`)
	for _, c := range []struct{ text, want string }{
		{"DROP v USING TIMESTAMP -9223372036854775808", noError},
		{"DROP (u, s, a) USING TIMESTAMP 1", noError},
		{"ADD u u", "incompatible"},
		{"ADD s set<blob>", "incompatible"},
		{"ADD (u frozen<u>, a set<text>)", noError},
		{"ADD w 'UserType(ks,75,61:UTF8Type)'", "does not define"},
		{"RENAME k TO j", "a constraint refers to it"},
		{"WITH compaction = {'class': 'UnifiedCompactionStrategy', 'sstable_growth': 'NaN', 'min_sstable_size': '0B'}",
			noError},
	} {
		wantText(t, errorOf(t, n.Conn, "ALTER TABLE t "+c.text), c.want)
	}
	wantText(t, n.ended(post[report.Job](n, "/compact", `{"keyspace": "ks"}`)).State, "done")
	n.stop()
	start(t, disk).wants("SELECT * FROM ks.t", "1 {'a', 'b'} {a: 1}\n")
}

// A function that is created in advance must not take the place of a built-in mask.
func TestAttackerShadowsMask(t *testing.T) {
	n, ann := withFunctions(t)
	n.cql("GRANT CREATE ON ALL FUNCTIONS TO ann", "GRANT SELECT ON ks.t TO ann")
	for _, name := range []string{"mask_default", "mask_null"} {
		wantText(t, errorOf(t, ann, textFunction(name, "text", "v")), noError)
	}
	n.cql("ALTER TABLE ks.t ADD (v text MASKED WITH DEFAULT, w text MASKED WITH mask_null())",
		"INSERT INTO ks.t (k, v, w) VALUES (1, 'secret', 'secret')")
	(&running{Conn: ann, t: t}).wants("SELECT v, w FROM ks.t", "'****' null\n")
}

// A mask that cannot be compiled would fail all reads and writes of its table.
func TestMasksStayApplicable(t *testing.T) {
	n, ann := withFunctions(t)
	n.cql("USE ks", "CREATE TYPE u (a int)", "GRANT SELECT ON t TO ann",
		"ALTER TABLE t ADD v frozen<u> MASKED WITH mask_replace({a: 0})",
		"ALTER TABLE t ADD l list<frozen<u>> MASKED WITH mask_replace([{a: 0}])",
		"ALTER TYPE u ADD b int", "ALTER TYPE u RENAME a TO c",
		"ALTER TABLE t ADD IF NOT EXISTS (w int, w text MASKED WITH mask_inner(1, 1))")
	wantText(t, errorOf(t, n.Conn, "ALTER TABLE t ADD x timestamp MASKED WITH mask_replace(9223372036854775807)"),
		"cannot be stored")
	n.cql("INSERT INTO t (k, v, l, w) VALUES (1, {c: 1}, [{c: 1}], 1)")
	(&running{Conn: ann, t: t}).wants("SELECT v.c, v.b, l, w FROM ks.t", "0 null [{c: 0}] 1\n")
}

// Each of these statements would make writes hang or fail, or a flush change the rows.
func TestAttackerPoisonsWrites(t *testing.T) {
	disk := vfstest.NewMem()
	n := start(t, disk)
	n.cql(keyspaceKS, "USE ks", "CREATE TABLE t (k int, c int, s counter STATIC, PRIMARY KEY (k, c))",
		"CREATE TABLE cf (k int PRIMARY KEY, v int) WITH COMPACT STORAGE AND thrift = {'layout': 'declared'}")
	for _, c := range []struct{ text, want string }{
		{"CREATE MATERIALIZED VIEW v AS SELECT k, c FROM t WHERE k IS NOT NULL AND c IS NOT NULL PRIMARY KEY (c, k)",
			"not supported on counter tables"},
		{"ALTER TABLE t DROP s USING TIMESTAMP 1", noError},
		{"ALTER TABLE t ADD s blob STATIC", "in a counter table"},
		{`ALTER TABLE t ADD "json" int CHECK "json" > 0`, "cannot be stored"},
		{"CREATE TABLE e (k int PRIMARY KEY, v vector<int, 2>, l list<vector<int, 2>>)", noError},
		{"INSERT INTO e (k, v) VALUES (1, [1, blobAsInt(0x)])", "Not enough bytes"},
		{`INSERT INTO e JSON '{"k": 1, "v": [1, ""]}'`, "Not enough bytes"},
		{`INSERT INTO e (k, l) VALUES (1, fromJson('[[1, ""]]'))`, "Not enough bytes"},
		{"ALTER TABLE cf ADD l 'ListType(Int32Type)'", "not supported with COMPACT STORAGE"},
	} {
		wantText(t, errorOf(t, n.Conn, c.text), c.want)
	}

	n.cql("CREATE TABLE w (k int, c int, s int STATIC, v int, l list<int>, m map<int, int>, PRIMARY KEY (k, c)) "+
		"WITH default_time_to_live = 100000",
		"CREATE INDEX ON w (v)", "CREATE TABLE counts (k int PRIMARY KEY, n counter)",
		"CREATE TABLE base (k int PRIMARY KEY, v int)",
		"CREATE MATERIALIZED VIEW by_v AS SELECT * FROM base WHERE k IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, k)")
	n.viewsBuilt()
	key := 0
	for _, now := range []int32{math.MinInt32, -1, 0, 1, math.MaxInt32 - 2, math.MaxInt32} {
		for _, micros := range []helenus.Timestamp{math.MinInt64 + 1, -1, 0, math.MaxInt64} {
			key++
			writeExtremes(t, n, key, proto.Params{Flags: proto.ParamNow | proto.ParamTimestamp, Now: now,
				Timestamp: micros, Consistency: helenus.One})
		}
		post[report.Empty](n, "/flush", `{"keyspace": "ks"}`)
	}
	wantText(t, n.ended(post[report.Job](n, "/compact", `{"keyspace": "ks"}`)).State, "done")
	readAll := func(n *running) (rows string) {
		for _, from := range []string{"w", "w WHERE v = 0", "counts", "base", "by_v"} {
			rows += n.cql("SELECT * FROM ks." + from)
		}
		return rows
	}
	before := readAll(n)
	n.stop()
	if after := readAll(start(t, disk)); after != before {
		t.Errorf("the rows were\n%sand after a restart are\n%s", before, after)
	}
}

// writeExtremes runs each kind of write on a partition, with each value in turn unset, null and empty. A write must
// succeed or be refused as invalid.
func writeExtremes(t *testing.T, n *running, key int, params proto.Params) {
	zero := client.Bytes(make([]byte, 4))
	for _, text := range []string{
		"INSERT INTO w (k, c, s, v, l) VALUES ($k, ?, ?, ?, [1, 2]) USING TTL ?",
		"UPDATE w USING TTL 1 SET l = [?] + l, m = {1: 1} WHERE k = $k AND c = 0",
		"UPDATE w USING TTL 0 SET l[?] = ?, m[?] = 1 WHERE k = $k AND c = 0",
		"UPDATE w USING TTL 0 SET v = ? WHERE k = $k AND c = 1 IF l[?] = null",
		"DELETE v, l[?], m FROM w WHERE k = $k AND c = ?",
		"DELETE FROM w WHERE k = $k AND c = 2",
		"DELETE FROM w WHERE k = $k AND c > 2 AND c < 4",
		"DELETE FROM w WHERE k = -$k",
		"UPDATE counts SET n = n + 1 WHERE k = $k",
		"DELETE n FROM counts WHERE k = -$k",
		"INSERT INTO base (k, v) VALUES ($k, ?) USING TTL ?",
		"DELETE FROM base WHERE k = $k",
	} {
		text = strings.ReplaceAll(text, "$k", fmt.Sprint(key))
		plain := slices.Repeat([]proto.Value{zero}, strings.Count(text, "?"))
		variants := [][]proto.Value{plain}
		for i := range plain {
			for _, v := range []proto.Value{client.Unset(), client.Bytes(nil), client.Bytes([]byte{})} {
				variants = append(variants, slices.Replace(slices.Clone(plain), i, i+1, v))
			}
		}
		for _, params.Values = range variants {
			req := n.QueryRequest(text)
			req.Params = params
			req.Params.Serial = helenus.Serial
			_, err := n.Do(t.Context(), req)
			if coded, _ := errors.AsType[*helenus.Error](err); err != nil &&
				(coded == nil || coded.Code != helenus.CodeInvalid) {
				t.Fatalf("%s with %+v: %v", text, params, err)
			}
		}
	}
}

// The permissions on a function name its argument types in full, so a statement can copy a field for each use of its type
// and for each grant.
func TestAttackerExpandsGrants(t *testing.T) {
	n, ann := withFunctions(t)
	const copies = 200
	field := strings.Repeat("x", 400_000) + " int"
	n.cql("GRANT ALTER ON KEYSPACE ks TO ann", "CREATE TYPE ks.repeated (a int)", "CREATE TYPE ks.granted (a int)",
		textFunction("f", "tuple<"+strings.Repeat("repeated, ", copies)+"int>", `""`),
		textFunction("g", "granted", `""`))
	for i := range copies {
		n.cql(fmt.Sprint("CREATE ROLE r", i), fmt.Sprint("GRANT EXECUTE ON FUNCTION ks.g(granted) TO r", i))
	}
	n.cql("CREATE TYPE ks.large (" + field + ")")
	for _, c := range []struct{ text, want string }{
		{"ALTER TYPE ks.repeated ADD " + field, "would exceed"},
		{"ALTER TYPE ks.granted ADD " + field, "would exceed"},
		{"REVOKE EXECUTE ON FUNCTION ks.h(" + strings.Repeat("large, ", copies) + "int) FROM ann", "MiB"},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		err := errorOf(t, ann, c.text)
		runtime.ReadMemStats(&after)
		if mib := (after.TotalAlloc - before.TotalAlloc) >> 20; mib > 100 ||
			!strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%.40s has allocated %d MiB: %.200v", c.text, mib, err)
		}
	}
}

// The creator of a function keeps ALTER on it when somebody else replaces it and makes it a mask.
func TestAttackerPlantsMask(t *testing.T) {
	n, ann := withFunctions(t)
	n.cql("GRANT CREATE ON ALL FUNCTIONS TO ann", "GRANT SELECT ON ks.t TO ann")
	reveal := textFunction("hide", "text", "v")
	wantText(t, errorOf(t, ann, reveal), noError)
	n.cql(textFunction("hide", "text", `"hidden"`), "ALTER TABLE ks.t ADD v text MASKED WITH ks.hide()",
		"INSERT INTO ks.t (k, v) VALUES (1, 'secret')",
		"CREATE MATERIALIZED VIEW ks.by_v AS SELECT k, v FROM ks.t WHERE k IS NOT NULL AND v IS NOT NULL "+
			"PRIMARY KEY (v, k)")
	wantText(t, errorOf(t, ann, reveal), "no ALTER permission on <table ks.t>")
	n.cql("GRANT ALTER ON ALL FUNCTIONS TO ann")
	wantText(t, errorOf(t, ann, textFunction("hide", "ascii", "v")), "no ALTER permission on <table ks.t>")
	wantHidden(t, ann)
	n.cql("GRANT ALTER ON ks.t TO ann")
	wantText(t, errorOf(t, ann, reveal), noError)
}

// An overload that is created in advance must not take the place of the function that was meant as the mask.
func TestAttackerPlantsOverloadOfMask(t *testing.T) {
	n, ann := withFunctions(t)
	n.cql("GRANT CREATE ON ALL FUNCTIONS TO ann", "GRANT SELECT ON ks.t TO ann")
	const create = "CREATE FUNCTION ks.%s CALLED ON NULL INPUT RETURNS %s LANGUAGE java AS 'return %s;'"
	for _, c := range []struct{ planted, returns, meant, mask, want string }{
		{"f (v ascii)", "ascii", "f (v text)", "f()", "is ambiguous"},
		{"g (v ascii, n int)", "ascii", "g (v ascii, n bigint)", "g(1)", "is ambiguous"},
		{"hide (v ascii)", "text", "hide (v text)", "hide()", noError},
	} {
		wantText(t, errorOf(t, ann, fmt.Sprintf(create, c.planted, c.returns, "v")), noError)
		n.cql(fmt.Sprintf(create, c.meant, "ascii", `"hidden"`), "ALTER TABLE ks.t ADD IF NOT EXISTS v ascii")
		wantText(t, errorOf(t, n.Conn, "ALTER TABLE ks.t ALTER v MASKED WITH ks."+c.mask), c.want)
	}
	n.cql("INSERT INTO ks.t (k, v) VALUES (1, 'secret')")
	wantHidden(t, ann)
}
