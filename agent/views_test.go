package agent

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"helenus/agent/config"
	"helenus/internal/adminapi/report"
	"helenus/internal/metrics"
	"helenus/internal/vfs/vfstest"
)

// The system views show the real values, and null for what is not measured.
func TestSystemViews(t *testing.T) {
	r := start(t, vfstest.NewMem(), "file_cache_size=3MiB", "concurrent_reads=5")
	r.cql("USE system_views")
	for text, want := range map[string]string{
		"SELECT connection_stage, driver_name, protocol_version, keyspace_name, username, ssl_enabled, hostname, " +
			"client_options FROM clients": "'ready' 'ours' 5 'system_views' 'anonymous' false '127.0.0.1' null\n",

		"SELECT value FROM settings WHERE name = 'cluster_name'":    "'assembled'\n",
		"SELECT value FROM settings WHERE name = 'file_cache_size'": "'3MiB'\n",
		// an eighth: decided by the node
		"SELECT value FROM settings WHERE name = 'memtable_heap_space'":            "'32MiB'\n",
		"SELECT value FROM settings WHERE name = 'max_mutation_size'":              "'512KiB'\n",
		"SELECT value FROM settings WHERE name = 'initial_token'":                  "null\n",
		"SELECT name, capacity_bytes FROM caches WHERE name = 'chunks'":            fmt.Sprintf("'chunks' %d\n", 3<<20),
		"SELECT capacity_bytes, hit_ratio FROM caches WHERE name = 'keys'":         "0 NaN\n",
		"SELECT active_tasks_limit FROM thread_pools WHERE name = 'ReadStage'":     "5\n",
		"SELECT pending_tasks FROM thread_pools WHERE name = 'ReadStage'":          "0\n",
		"SELECT active_tasks FROM thread_pools WHERE name = 'MemtableFlushWriter'": "0\n",
		"SELECT active_tasks FROM thread_pools WHERE name = 'MutationStage'":       "null\n",
		"SELECT * FROM sstable_tasks":                                              "",
	} {
		r.wants(text, want)
	}
	if got, want := strings.Count(r.cql("SELECT name FROM settings"), "\n"), len(config.Names()); got != want {
		t.Errorf("%d settings are shown, there are %d", got, want)
	}
}

// metric returns the value of a metric, formatted as cql formats it.
func (r *running) metric(name, label string) (text string) {
	for _, f := range r.resources.Env.Metrics.Metrics() {
		if f.Name == name {
			f.Read(func(v metrics.Value) {
				if v.Labels[0] == label {
					text = fmt.Sprintf("%.0f\n", v.Number)
				}
			})
		}
	}
	return text
}

// Client activity appears identically in system_views and in the metrics.
func TestMetricsMatchSystemViews(t *testing.T) {
	r := start(t, vfstest.NewMem())
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int PRIMARY KEY, v text)")
	for i := range 10 {
		r.cql(fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (%d, 'v')", i))
	}
	r.cql("INSERT INTO ks.t (k, v) VALUES (1, 'v') IF NOT EXISTS")
	if code, body := r.ask("/flush", `{"keyspace": "ks", "tables": ["t"]}`); code != 200 {
		t.Fatalf("/flush returned %d %s, want 200", code, body)
	}
	if _, err := r.Query(t.Context(), "SELECT nonsense FROM ks.t"); err == nil {
		t.Fatal("nonsense is selected")
	}
	r.cql("SELECT * FROM ks.t WHERE k = 1", "SELECT * FROM ks.t WHERE k = 1")
	for name, least := range map[string]float64{"writes": 10, "conditional_writes": 1, "reads": 2, "requests": 15,
		"request_errors": 1,
		"connections":    1, "flushes": 1, "load": 100, "commit_log_syncs": 1, "cache_requests": 1,
		"pool_completed": 1} {
		if got, err := r.resources.Env.Metrics.Number(name); err != nil || got < least {
			t.Errorf("%s: %v, %v; want at least %v", name, got, err, least)
		}
	}
	for _, tt := range []struct{ fact, label, query string }{
		{"cache_capacity", "chunk", "SELECT capacity_bytes FROM system_views.caches WHERE name = 'chunks'"},
		{"cache_requests", "chunk", "SELECT request_count FROM system_views.caches WHERE name = 'chunks'"},
		{"pool_completed", "MemtableFlushWriter",
			"SELECT completed_tasks FROM system_views.thread_pools WHERE name = 'MemtableFlushWriter'"},
		{"pool_completed", "ReadStage",
			"SELECT completed_tasks FROM system_views.thread_pools WHERE name = 'ReadStage'"},
	} {
		shown, before := "", ""
		// until nothing was counted meanwhile
		for now := r.metric(tt.fact, tt.label); now != before; now = r.metric(tt.fact, tt.label) {
			before, shown = now, r.cql(tt.query)
		}
		if shown == "" || shown != before {
			t.Errorf("%s of %s is %s, %s says %s", tt.fact, tt.label, before, tt.query, shown)
		}
	}
	if code, body := r.ask("/metrics", ""); code != 200 || !strings.Contains(body, `"pool":"ReadStage"`) {
		t.Errorf("metrics: %d %s", code, body)
	}
}

// A running compaction is listed in system_views and the admin API. Stopping it leaves the data unchanged.
func TestRunningCompactionIsListedAndStoppable(t *testing.T) {
	held, release := make(chan struct{}), make(chan struct{})
	var holding atomic.Bool
	r := start(t, vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpCreate && strings.Contains(op.Name, "_txn_compaction") &&
			holding.CompareAndSwap(true, false) {
			close(held)
			<-release
		}
		return vfstest.Fault{}
	}))
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int PRIMARY KEY)")
	post[report.Empty](r, "/compactions/auto", `{"keyspace": "ks", "enabled": false}`)
	for i := range 2 {
		r.cql(fmt.Sprintf("INSERT INTO ks.t (k) VALUES (%d)", i))
		post[report.Empty](r, "/flush", `{"keyspace": "ks"}`)
	}
	holding.Store(true)
	job := post[report.Job](r, "/compact", `{"keyspace": "ks"}`)
	<-held
	r.wants("SELECT keyspace_name, table_name, kind, unit, sstables FROM system_views.sstable_tasks",
		"'ks' 't' 'major compaction' 'bytes' 2\n")
	if active := get[report.CompactionStats](r, "/compactions").Active; len(active) != 1 || active[0].Table != "t" ||
		active[0].SSTables != 2 {
		t.Errorf("active compactions = %+v, want one of 2 SSTables of t", active)
	}
	post[report.Empty](r, "/compactions/stop", `{"kind": "COMPACTION"}`)
	close(release)
	if job = r.ended(job); job.State != report.Failed || !strings.Contains(job.Error, "stopped") {
		t.Errorf(`stopped compaction job = %+v, want it to fail with "stopped"`, job)
	}
	r.wants("SELECT kind FROM system_views.sstable_tasks", "")
	if s := get[report.TableList](r, "/tables?keyspace=ks").Tables[0]; s.SSTables != 2 {
		t.Errorf("%d files", s.SSTables)
	}
}
