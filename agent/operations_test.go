package agent

import (
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/vfs/vfstest"
)

// get decodes the response of the admin API into a report.
func get[T any](r *running, path string) T {
	r.t.Helper()
	var out T
	code, body := r.ask(path, "")
	if err := json.Unmarshal([]byte(body), &out); err != nil || code != 200 {
		r.t.Fatalf("%s: %d %s, %v", path, code, body, err)
	}
	return out
}

// Ownership is reported as nodetool reports it.
func TestOwnership(t *testing.T) {
	r := start(t, vfstest.NewMem())
	check := func(keyspace string, effective bool, share float64, note string) {
		t.Helper()
		got := get[report.Ring](r, "/status?keyspace="+keyspace)
		m := got.Members[0]
		if got.Effective != effective || !strings.Contains(got.Note, note) || (note == "") != (got.Note == "") ||
			*m.Owns < share-1e-9 || *m.Owns > share+1e-9 {
			t.Errorf("%q: effective %v, owns %v, note %q", keyspace, got.Effective, *m.Owns, got.Note)
		}
	}
	check("", true, 1, "")
	r.cql(keyspaceKS, strings.ReplaceAll(keyspaceKS, " ks ", " systematic "))
	check("", true, 1, "") // both alike
	r.cql("CREATE KEYSPACE three WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}")
	check("", false, 1, "Non-system keyspaces don't have the same replication settings")
	check("three", true, 1, "")
	check("system", false, 1, "keyspaces with LocalStrategy are meaningless")
	for _, missing := range []string{"nope", "system_views"} {
		if code, body := r.ask("/ring?keyspace="+missing, ""); code != 404 ||
			!strings.Contains(body, "The keyspace "+missing+", does not exist") {
			t.Errorf("%s: %d %s", missing, code, body)
		}
	}
	ring := get[report.Ring](r, "/ring").Members[0]
	if len(ring.Tokens) != 4 || ring.TokenCount != 4 || ring.Liveness != report.Up || ring.Movement != report.Normal {
		t.Errorf("ring member = %+v, want up and normal with 4 tokens", ring)
	}
}

func TestReportsOfOneNode(t *testing.T) {
	r := start(t, vfstest.NewMem())
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int PRIMARY KEY, v text)", "INSERT INTO ks.t (k, v) VALUES (1, 'one')")
	before := get[report.Info](r, "/info")
	if code, body := r.ask("/flush", `{}`); code != 200 {
		t.Fatalf("/flush returned %d %s, want 200", code, body)
	}
	info := get[report.Info](r, "/info")
	if before.Repaired != 1 || info.LoadBytes <= before.LoadBytes || info.UncompressedLoadBytes == 0 ||
		info.Repaired != 1 { // a single replica needs no repair
		t.Errorf("load %d and %d, repaired %v and %v", before.LoadBytes, info.LoadBytes, before.Repaired, info.Repaired)
	}
	if info.UncompressedLoadBytes < info.LoadBytes-100 { // compression adds a few bytes to a single row
		t.Errorf("load %d, but only %d without compression", info.LoadBytes, info.UncompressedLoadBytes)
	}
	var caches []string
	for _, c := range info.Caches {
		caches = append(caches, c.Name)
	}
	if !info.NativeActive || !info.GossipActive || len(info.Tokens) != 4 ||
		!slices.Equal(caches, []string{"key", "row", "chunk", "network"}) {
		t.Errorf("info = %+v, want native transport and gossip active, 4 tokens, and the key, row, "+
			"chunk and network caches", info)
	}
	c := get[report.Cluster](r, "/cluster")
	if c.Live != 1 || c.Unreachable != 0 || c.Name != "assembled" ||
		fmt.Sprint(c.Datacenters) != "[{datacenter1 1 0}]" || len(c.Schemas) != 1 {
		t.Errorf(`cluster = %+v, want "assembled" with one live node in datacenter1, none unreachable, `+
			"and one schema version", c)
	}
	for _, ks := range c.Keyspaces {
		if ks.Name == "system_views" || (ks.Name == "ks" && ks.Options["replication_factor"] != "1") {
			t.Errorf("cluster lists keyspace %+v, want no system_views, and replication factor 1 for ks", ks)
		}
	}
	if got := get[report.Ready](r, "/ready"); got.PID != 7 || got.CQLAddress != r.Address() {
		t.Errorf("/ready = %+v, want PID 7 and CQL address %s", got, r.Address())
	}
	if got := get[report.Version](r, "/version"); got.Build != "test" {
		t.Errorf(`/version = %+v, want build "test"`, got)
	}
}

func TestEndpoints(t *testing.T) {
	r := start(t, vfstest.NewMem())
	r.cql(keyspaceKS, `CREATE TABLE ks."T" (a text, b int, PRIMARY KEY ((a, b)))`,
		"CREATE TABLE ks.i (k int PRIMARY KEY)")
	for _, tt := range []struct {
		keyspace, table, key string
		code                 int
		want                 string
	}{
		{"ks", "i", "5", 200, `["127.0.0.1"]`},
		{"ks", "T", "a:5", 200, `["127.0.0.1"]`},
		{"ks", "T", `a\:b:5`, 200, `["127.0.0.1"]`},
		{"ks", "T", "a:b:5", 400, "needs 2 colon-separated components"},
		{"ks", "T", "a", 400, "needs 2 colon-separated components"},
		{"ks", "i", "x", 400, "column k: "},
		{"ks", "t", "a:5", 404, "Unknown table 't' in keyspace 'ks'"},
		{"nope", "t", "5", 404, "Unknown keyspace 'nope'"},
		{"system_views", "settings", "x", 400, "is virtual"},
	} {
		q := url.Values{"keyspace": {tt.keyspace}, "table": {tt.table}, "key": {tt.key}}
		if code, body := r.ask("/endpoints?"+q.Encode(), ""); code != tt.code || !strings.Contains(body, tt.want) {
			t.Errorf("%s.%s %s: %d %s", tt.keyspace, tt.table, tt.key, code, body)
		}
	}
}

// Flush and compact reach the tables they name, and no others.
func TestFlushAndCompactSelectTables(t *testing.T) {
	disk := vfstest.NewMem()
	r := start(t, disk)
	r.cql(keyspaceKS, "CREATE TABLE ks.a (k int PRIMARY KEY)", "CREATE TABLE ks.b (k int PRIMARY KEY)")
	files := func() string {
		out := ""
		for _, info := range r.data.store.Tables() {
			if info.Table.Keyspace == "ks" {
				out += fmt.Sprintf("%s %d ", info.Table.Name, info.Files)
			}
		}
		return out
	}
	names := func() string { // in the order of Tables, which is that of random ids
		all := strings.Fields(files())
		return strings.Join(slices.Sorted(slices.Values([]string{all[0] + all[1], all[2] + all[3]})), " ")
	}
	for i := range 2 {
		r.cql(fmt.Sprintf("INSERT INTO ks.a (k) VALUES (%d)", i), fmt.Sprintf("INSERT INTO ks.b (k) VALUES (%d)", i))
		if code, body := r.ask("/flush", `{"keyspace": "ks", "tables": ["a"]}`); code != 200 {
			t.Fatalf("/flush returned %d %s, want 200", code, body)
		}
	}
	if got := names(); got != "a2 b0" {
		t.Errorf("after two flushes of a: %s", got)
	}
	code, body := r.ask("/compact", `{"keyspace": "ks"}`)
	var job report.Job
	if err := json.Unmarshal([]byte(body), &job); err != nil || code >= 300 {
		t.Fatalf("/compact returned %d %s (decoding: %v), want success and a job", code, body, err)
	}
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for job.State == report.Running {
		<-tick.C
		job = get[report.Job](r, "/jobs/"+job.ID)
	}
	if got := names(); job.State != report.Done || job.Done == 0 || job.Done != job.Total || got != "a1 b1" {
		t.Errorf("after the compaction: %s, %+v", got, job)
	}
	for _, tt := range []struct{ body, want string }{
		{`{"keyspace": "nope"}`, "Keyspace [nope] does not exist."},
		{`{"keyspace": "system_views"}`, "Keyspace [system_views] does not exist."},
		{`{"keyspace": "ks", "tables": ["c"]}`, "Unknown keyspace/cf pair (ks.c)"},
	} {
		if code, body := r.ask("/flush", tt.body); code != 404 || !strings.Contains(body, tt.want) {
			t.Errorf("%s: %d %s", tt.body, code, body)
		}
	}
	r.stop()
	if jobs := get[report.Jobs](start(t, disk), "/jobs").Jobs; len(jobs) != 1 || jobs[0].ID != job.ID ||
		jobs[0].State != report.Done {
		t.Errorf("after a restart: %+v", jobs)
	}
}

// A node without tables has a nonzero load, as in Cassandra: parsers of nodetool status expect KiB or more.
func TestLoadOfNewNode(t *testing.T) {
	r := start(t, vfstest.NewMem())
	load := get[report.Ring](r, "/status").Members[0].LoadBytes
	if load == nil || *load < 1<<10 {
		t.Errorf("load %v", load)
	}
	if info := get[report.Info](r, "/info"); info.LoadBytes != *load {
		t.Errorf("load %d by /status, %d by /info", *load, info.LoadBytes)
	}
}
