package agent

import (
	"encoding/json"
	"os"
	"reflect"
	"strings"
	"testing"

	"helenus/internal/adminapi/report"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// TestSnapshotOperations covers valid and invalid snapshot requests, and system_views.snapshots.
func TestSnapshotOperations(t *testing.T) {
	r := start(t, vfstest.NewMem())
	r.cql(keyspaceKS, "CREATE TYPE ks.u (a int)", "CREATE TABLE ks.a (k int PRIMARY KEY, v frozen<u>)",
		"CREATE TABLE ks.b (k int PRIMARY KEY)",
		"INSERT INTO ks.a (k) VALUES (1)")
	for _, tt := range []struct {
		path, body string
		code       int
		want       string
	}{
		{"/snapshots", `{"name": "one", "tables": ["ks.a"]}`, 200, ""},
		{"/snapshots", `{"name": "all", "keyspaces": ["ks"], "ttl_seconds": 3600}`, 200, ""},
		{"/snapshots", `{"name": "one", "keyspaces": ["ks"]}`, 409, "Snapshot one already exists."},
		{"/snapshots", `{"name": "x", "keyspaces": ["nope"]}`, 404, "nope"},
		{"/snapshots", `{"name": "x", "tables": ["ks.nope"]}`, 404, "ks.nope"},
		{"/snapshots", `{"name": "x", "tables": ["a"]}`, 400, "keyspace.table"},
		{"/snapshots", `{"name": "a/b", "keyspaces": ["ks"]}`, 400, "a/b"},
		{"/snapshots", `{"name": "x", "ttl_seconds": 59}`, 400, "ttl for snapshot must be at least 60 seconds"},
		{"/snapshots/clear", `{"keyspaces": ["nope"]}`, 200, ""},
	} {
		if code, body := r.ask(tt.path, tt.body); code != tt.code || !strings.Contains(body, tt.want) {
			t.Errorf("%s %s: %d %s", tt.path, tt.body, code, body)
		}
	}
	r.wants("SELECT name, keyspace_name, table_name, ephemeral FROM system_views.snapshots WHERE name = 'one'",
		"'one' 'ks' 'a' false\n")
	list := get[report.SnapshotList](r, "/snapshots").Snapshots
	// ks.b is empty, so it is not listed.
	if len(list) != 2 || list[0].Name != "all" || list[0].Table != "a" || list[0].Expires == nil ||
		list[1].Expires != nil || list[1].DiskBytes <= list[1].TrueBytes {
		t.Errorf(`snapshots = %+v, want "all" of table a with an expiry, then one without and with DiskBytes > `+
			"TrueBytes", list)
	}
	r.cql("DROP KEYSPACE ks")
	if code, body := r.ask("/snapshots/clear", `{"name": "all"}`); code != 200 {
		t.Errorf(`clearing the snapshot "all" returned %d %s, want 200`, code, body)
	}
	var left []string
	for _, x := range get[report.SnapshotList](r, "/snapshots").Snapshots {
		name, _, _ := strings.Cut(x.Name, "-")
		left = append(left, name+" "+x.Table)
	}
	if got := strings.Join(left, ", "); got != "dropped a, dropped b, one a" {
		t.Errorf("left are %s", got)
	}
	if code, body := r.ask("/snapshots/clear", `{}`); code != 200 {
		t.Errorf("clearing every snapshot returned %d %s, want 200", code, body)
	}
	r.wants("SELECT name FROM system_views.snapshots", "")
}

// TestSnapshotRecreatesCluster replays the schema and the roles from a snapshot into an empty cluster. The snapshot is
// that of a dropped table, which must show the cluster as it was before the DROP.
func TestSnapshotRecreatesCluster(t *testing.T) {
	settings := []string{"authenticator=PasswordAuthenticator", "authorizer=CassandraAuthorizer",
		"user_defined_functions_enabled=true", "materialized_views_enabled=true"}
	replay := func(r *running, script []byte) {
		for statement := range strings.SplitSeq(strings.TrimSpace(string(script)), ";\n") {
			r.cql(statement)
		}
	}
	script, err := os.ReadFile("testdata/snapshot.cql")
	if err != nil {
		t.Fatal(err)
	}
	disk := vfstest.NewMem()
	old := start(t, disk, settings...)
	replay(old, script)
	const describe = "DESCRIBE SCHEMA WITH INTERNALS"
	state, described := old.State(), old.cql(describe)
	old.cql(`DROP KEYSPACE "Shop"`)
	snapshots, err := old.data.store.Snapshots.List()
	if err != nil || len(snapshots) != 3 {
		t.Fatalf("snapshots after DROP KEYSPACE = %v, %v, want 3", snapshots, err)
	}
	read := func(name string) []byte {
		var first []byte
		for i, x := range snapshots {
			b, err := vfs.ReadFile(disk, x.Dirs[0]+"/"+name, 1<<20)
			if i == 0 {
				first = b
			}
			if err != nil || string(b) != string(first) {
				t.Fatalf("%s differs in %s: %v", name, x.Dirs[0], err)
			}
		}
		return first
	}

	fresh := start(t, vfstest.NewMem(), settings...)
	replay(fresh, read("cluster_schema.cql"))
	replay(fresh, read("roles.cql"))
	fresh.wants(describe, described)
	roles := fresh.State().Roles
	for _, want := range state.Roles.Sorted() {
		got := *roles.Find(want.Name)
		got.Generation = want.Generation
		if want.Name == "cassandra" {
			got.Hash = want.Hash // an existing role keeps its password
		}
		if !reflect.DeepEqual(&got, want) {
			t.Errorf("got role %+v, want %+v", got, *want)
		}
	}
	if id, _ := roles.Identity("spiffe://shop/orders"); id.Role != "O'Brien/x" {
		t.Errorf("the identity belongs to %q", id.Role)
	}

	var ring struct{ Nodes []struct{ Tokens []string } }
	if err := json.Unmarshal(read("ring.json"), &ring); err != nil || len(ring.Nodes) != 1 ||
		len(ring.Nodes[0].Tokens) != 4 ||
		ring.Nodes[0].Tokens[0] != state.Partitioner.Format(state.Nodes[0].Tokens[0]) {
		t.Errorf("got ring %+v, %v", ring, err)
	}
}
