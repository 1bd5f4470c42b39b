package agent

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/test/testenv"
	"helenus/internal/test/testlog"
	"helenus/internal/vfs/vfstest"
)

// guarded are the settings of testdata/guardrails.txt.
var guarded = []string{"authenticator=PasswordAuthenticator", "authorizer=CassandraAuthorizer",
	"allow_filtering_enabled=false", "alter_table_enabled=false",
	"drop_keyspace_enabled=false", "drop_truncate_table_enabled=false", "group_by_enabled=false",
	"user_timestamps_enabled=false"}

// TestGuardrails runs testdata/guardrails.txt, whose results are those of Apache Cassandra 5.0.9 with the same
// settings. To regenerate them against a fresh Cassandra node:
//
//	HELENUS_PEER_CQL=host:port go test ./agent -run TestGuardrails$ -rewrite
func TestGuardrails(t *testing.T) {
	runDataDriven(t, "testdata/guardrails.txt", guarded...)
}

// A changed guardrail applies at once, also to prepared statements. As in Cassandra, guardrails are not enforced
// without authentication.
func TestGuardrailsWhileRunning(t *testing.T) {
	n, ann := loggedIn(t)
	truncate, err := ann.Prepare(t.Context(), "TRUNCATE ks.t", "")
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct{ value, want string }{{"true", ""},
		{"false", "Guardrail drop_truncate_table_enabled violated"}, {"true", ""}} {
		n.set("drop_truncate_table_enabled", step.value)
		got := ""
		if _, err := ann.Do(t.Context(), ann.ExecuteRequest(truncate)); err != nil {
			got = err.Error()
		}
		if (got == "") != (step.want == "") || !strings.HasPrefix(got, step.want) {
			t.Errorf("enabled %s: %q", step.value, got)
		}
	}
	start(t, vfstest.NewMem(), "drop_keyspace_enabled=false").cql(keyspaceKS, "DROP KEYSPACE ks")
}

// Schema guardrails apply to ordinary roles, with Cassandra's messages.
func TestSchemaGuardrails(t *testing.T) {
	settings := []string{"authenticator=PasswordAuthenticator", "authorizer=CassandraAuthorizer",
		"simplestrategy_enabled=false", "uncompressed_tables_enabled=false",
		"keyspaces_warn_threshold=1", "keyspaces_fail_threshold=2", "tables_warn_threshold=1",
		"tables_fail_threshold=2", "columns_per_table_fail_threshold=3",
		"secondary_indexes_per_table_fail_threshold=1", "fields_per_udt_fail_threshold=1",
		"minimum_replication_factor_warn_threshold=2",
		"maximum_replication_factor_fail_threshold=3"}
	runDataDriven(t, "testdata/guardrails_schema.txt", settings...)
}

// Guardrails on writes, table options and views apply to ordinary roles, with Cassandra's messages.
func TestWriteGuardrails(t *testing.T) {
	u := runDataDriven(t, "testdata/guardrails_write.txt", "authenticator=PasswordAuthenticator",
		"column_value_size_warn_threshold=8B", "column_value_size_fail_threshold=16B",
		"items_per_collection_warn_threshold=2", "items_per_collection_fail_threshold=3",
		"collection_size_warn_threshold=60B", "collection_size_fail_threshold=90B",
		"maximum_timestamp_warn_threshold=1h", "maximum_timestamp_fail_threshold=1d",
		"minimum_timestamp_warn_threshold=1h", "minimum_timestamp_fail_threshold=1d",
		"table_properties_warned=Comment", "table_properties_ignored=cdc", "table_properties_disallowed=extensions",
		"materialized_views_per_table_warn_threshold=1", "materialized_views_per_table_fail_threshold=2",
		"non_partition_restricted_index_query_enabled=false")
	bob, err := u.conn(t, "bob")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		away time.Duration
		want string
	}{
		{0, ""},
		{2 * time.Hour, "after the maximum allowable warning threshold"},
		{48 * time.Hour, "after the maximum allowable failure threshold"},
		{-2 * time.Hour, "before the minimum allowable warning threshold"},
		{-48 * time.Hour, "before the minimum allowable failure threshold"},
	} {
		res, err := bob.Query(t.Context(),
			fmt.Sprintf("INSERT INTO ks.t (k) VALUES (1) USING TIMESTAMP %d", time.Now().Add(c.away).UnixMicro()))
		got := fmt.Sprint(err)
		if err == nil {
			got = strings.Join(res.Warnings, "")
		}
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) ||
			(err != nil) != strings.Contains(c.want, "failure") {
			t.Errorf("%s from now: %q, want %q", c.away, got, c.want)
		}
	}
	const lowest = "INSERT INTO ks.t (k) VALUES (1) USING TIMESTAMP -9223372036854775807"
	if _, err := bob.Query(t.Context(), lowest); !strings.Contains(fmt.Sprint(err), "before the minimum") {
		t.Errorf("the lowest timestamp: %v", err)
	}
}

// guardedKinds are the settings of testdata/guardrails_kinds.txt.
var guardedKinds = []string{"authenticator=PasswordAuthenticator", "vector_type_enabled=false",
	"secondary_indexes_enabled=false",
	"read_before_write_list_operations_enabled=false", "in_select_cartesian_product_warn_threshold=2",
	"in_select_cartesian_product_fail_threshold=4",
	"sai_string_term_size_warn_threshold=8B", "sai_string_term_size_fail_threshold=16B",
	"sai_frozen_term_size_warn_threshold=16B", "sai_frozen_term_size_fail_threshold=32B"}

// TestGuardrailsByStatementKind runs testdata/guardrails_kinds.txt. Its results are those of Apache Cassandra 5.0.9;
// see TestGuardrails for how to regenerate them.
func TestGuardrailsByStatementKind(t *testing.T) {
	runDataDriven(t, "testdata/guardrails_kinds.txt", guardedKinds...)
}

// runDataDriven runs a data-driven test against a node with the given settings, or against HELENUS_PEER_CQL.
func runDataDriven(t *testing.T, file string, settings ...string) *users {
	t.Helper()
	u := &users{addr: testenv.Peer(), password: "cassandra", conns: map[string]*client.Conn{}}
	if u.addr == "" {
		disk := vfstest.NewMem()
		n := start(t, disk, settings...)
		u.addr, u.password = n.Address(), firstPassword(t, disk)
	}
	datadriven.RunTest(t, file, u.command)
	return u
}

// set changes a setting of a running node.
func (r *running) set(name, value string) {
	r.t.Helper()
	if code, body := r.ask("/settings", `{"name": "`+name+`", "value": "`+value+`"}`); code != 200 {
		r.t.Fatalf("setting %s to %q returned %d %s, want 200", name, value, code, body)
	}
}

// wantSaid checks the error of a request, or else its warnings; "" means that there is neither.
func wantSaid(t *testing.T, c *client.Conn, req *proto.Request, want string) {
	t.Helper()
	res, err := c.Do(t.Context(), req)
	got := fmt.Sprint(err)
	if err == nil {
		got = strings.Join(res.Warnings, "")
	}
	if (got == "") != (want == "") || !strings.Contains(got, want) {
		t.Errorf("%s: %q, want %q", req.Text, got, want)
	}
}

// The intersection guardrail applies only to filters on several columns that need more than one replica.
func TestIntersectionGuardrail(t *testing.T) {
	n, ann := loggedIn(t, "intersect_filtering_query_enabled=false")
	const table = " (k int, c int, a int, b int, s int STATIC, PRIMARY KEY (k, c))"
	n.cql("CREATE KEYSPACE two WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2}",
		"CREATE TABLE two.f"+table, "CREATE TABLE ks.f"+table,
		"CREATE TABLE two.i"+table, "CREATE INDEX ON two.i (a) USING 'sai'", "CREATE INDEX ON two.i (b) USING 'sai'")
	const refused, passed = "requiring coordinator reconciliation is not allowed. Filtering queries", "Cannot achieve consistency level"
	for _, c := range []struct {
		from  string
		level helenus.Consistency
		want  string
	}{
		{"two.f WHERE a = 1 AND b = 1", helenus.Quorum, refused},
		{"two.f WHERE a = 1 AND b = 1", helenus.LocalOne, ""},
		{"two.f WHERE s > 1 AND s < 5", helenus.Quorum, refused},
		{"two.f WHERE a > 1 AND a < 5", helenus.Quorum, passed},
		{"two.i WHERE a = 1 AND b = 1", helenus.Quorum, passed},
		{"ks.f WHERE a = 1 AND b = 1", helenus.Quorum, ""},
	} {
		req := ann.QueryRequest("SELECT * FROM " + c.from + " ALLOW FILTERING")
		req.Params.Consistency = c.level
		wantSaid(t, ann, req, c.want)
	}
}

// Request guardrails can be changed at run time. A small LIMIT exempts a large page size, and the serial consistency
// level is checked only for LWTs.
func TestGuardrailsOfRequests(t *testing.T) {
	n, ann := loggedIn(t)
	n.set("page_size_fail_threshold", "10")
	n.set("write_consistency_levels_warned", "SERIAL")
	for text, want := range map[string]string{
		"SELECT * FROM ks.t": "Aborting query for table t, page size 50 exceeds fail " +
			"threshold of 10.",
		"SELECT * FROM ks.t LIMIT 50":                   "",
		"INSERT INTO ks.t (k) VALUES (1)":               "",
		"INSERT INTO ks.t (k) VALUES (1) IF NOT EXISTS": "Provided values [SERIAL] are not recommended",
	} {
		req := ann.QueryRequest(text)
		req.Params.PageSize = 50
		wantSaid(t, ann, req, want)
	}
}

// A replica above the disk usage thresholds warns once, then rejects writes of ordinary roles, and accepts them again
// when it has free space.
func TestDiskGuardrail(t *testing.T) {
	n, ann := loggedIn(t, "data_disk_usage_max_disk_size=1KiB")
	n.cql("CREATE TABLE ks.b (k int PRIMARY KEY, v text)",
		"INSERT INTO ks.b (k, v) VALUES (1, '"+strings.Repeat("x", 2000)+"')")
	insert := func(want string) {
		t.Helper()
		wantSaid(t, ann, ann.QueryRequest("INSERT INTO ks.t (k) VALUES (1)"), want)
	}
	insert("")
	n.set("data_disk_usage_percentage_warn_threshold", "50")
	insert("Guardrail replica_disk_usage violated: Replica disk usage exceeds warning threshold")
	insert("")
	n.set("data_disk_usage_percentage_fail_threshold", "90")
	const full = "Write request failed because disk usage exceeds failure threshold"
	insert(full)
	wantSaid(t, ann, ann.QueryRequest("INSERT INTO ks.t (k) VALUES (2) IF NOT EXISTS"), full)
	wantSaid(t, ann, ann.QueryRequest("SELECT * FROM ks.t"), "")
	n.cql("INSERT INTO ks.t (k) VALUES (1)")
	n.set("data_disk_usage_max_disk_size", "1GiB")
	insert("")
	n.set("data_disk_usage_max_disk_size", "1KiB")
	insert(full)
	n.set("data_disk_usage_percentage_warn_threshold", "-1")
	n.set("data_disk_usage_percentage_fail_threshold", "-1")
	insert("")
}

// TestPartitionGuardrails: flushes and compactions log the partitions that they find too large.
func TestPartitionGuardrails(t *testing.T) {
	log, said := testlog.New()
	n := startLogging(t, vfstest.NewMem(), log, "partition_size_fail_threshold=1KiB",
		"partition_tombstones_warn_threshold=2")
	n.cql(keyspaceKS, "CREATE TABLE ks.p (k text, c int, v text, PRIMARY KEY (k, c))")
	id := n.cluster.Applied.State().Schema.Find("ks", "p").ID
	for c := range 2 {
		n.cql(fmt.Sprintf("INSERT INTO ks.p (k, c, v) VALUES ('wide', %d, '%s') USING TTL 1000", c,
			strings.Repeat("x", 600)),
			fmt.Sprintf("DELETE FROM ks.p WHERE k = 'dead' AND c IN (%d, 7, 8)", c))
		if err := n.data.store.Flush(t.Context(), id); err != nil {
			t.Fatal(err)
		}
	}
	if got := said.String(); strings.Count(got, "Guardrail") != 2 ||
		strings.Count(got, "has 3 tombstones, this exceeds the warning threshold of 2.") != 2 {
		t.Errorf("after two flushes: %s", got)
	}
	if err := n.data.store.Compact(t.Context(), id); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"partition_size violated: Partition of ks.p on sstable", "problems.\" key=wide",
		"exceeds the failure threshold of 1024.", "has 4 tombstones"} {
		if !strings.Contains(said.String(), want) {
			t.Errorf("no %q after the compaction: %s", want, said)
		}
	}
}
