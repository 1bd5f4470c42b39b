package agent

import (
	"io"
	"log/slog"
	"testing"

	"helenus/internal/vfs/vfstest"
)

func TestCommentsAndLabelsInSystemViews(t *testing.T) {
	runDataDriven(t, "testdata/notes.txt", "authenticator=PasswordAuthenticator")
}

// TestVirtualTables: tables of system_views have what the node knows.
func TestVirtualTables(t *testing.T) {
	n := start(t, vfstest.NewMem(), "slow_query_log_timeout=1ns")
	n.cql(keyspaceKS, "CREATE TABLE ks.t (k int PRIMARY KEY)")
	insert, err := n.Prepare(t.Context(), "INSERT INTO ks.t (k) VALUES (1) USING TIMESTAMP 1000000", "")
	for i := 0; i < 3 && err == nil; i++ {
		_, err = n.Execute(t.Context(), insert)
	}
	if err != nil {
		t.Fatal(err)
	}
	n.cql("INSERT INTO ks.t (k) VALUES (2) USING TIMESTAMP 8000000")
	if err := n.data.store.Flush(t.Context(), n.cluster.Applied.State().Schema.Find("ks", "t").ID); err != nil {
		t.Fatal(err)
	}
	n.maintenance.health.Advertise()
	for text, want := range map[string]string{
		"dc, rack FROM system_views.gossip_info":                                                 `{"dc": "datacenter1", "rack": "rack1"}`,
		"value FROM system_views.cql_metrics WHERE name = 'prepared_statements_executed'":        `{"value": 3.0}`,
		"max_sstable_duration FROM system_views.max_sstable_duration WHERE keyspace_name = 'ks'": `{"max_sstable_duration": 7000}`,
		"sum(times_reported) AS n FROM system_views.slow_queries WHERE keyspace_name = 'ks'":     `{"n": 4}`,
	} {
		if got := generated(t, n.Conn, "SELECT JSON "+text)["[json]"]; got != want {
			t.Errorf("%s: %s, want %s", text, got, want)
		}
	}
}

func TestEveryVirtualTableCanBeRead(t *testing.T) {
	n := start(t, vfstest.NewMem())
	for _, table := range n.cluster.Applied.State().Schema.Keyspaces["system_views"].Tables {
		n.cql("SELECT * FROM " + table.QualifiedName())
	}
}

func TestBatchMetricsAndLogs(t *testing.T) {
	n := startLogging(t, vfstest.NewMem(), slog.New(slog.NewTextHandler(io.Discard, nil)))
	n.cql(keyspaceKS, "CREATE TABLE ks.t (k int PRIMARY KEY)",
		"BEGIN UNLOGGED BATCH INSERT INTO ks.t (k) VALUES (1); INSERT INTO ks.t (k) VALUES (2) APPLY BATCH",
		"INSERT INTO ks.t (k) VALUES (3)")
	const sizes = "SELECT max, p50th FROM system_views.batch_metrics WHERE name = "
	n.wants(sizes+"'partitions_per_unlogged_batch'", "2 2.0\n")
	n.wants(sizes+"'partitions_per_logged_batch'", "null null\n")

	n.resources.Env.Log.Error("planted", "table", "ks.t", "error", "a secret")
	n.wants("SELECT message FROM system_views.system_logs WHERE level = 'ERROR' ALLOW FILTERING",
		"'planted table=ks.t'\n")
}
