package agent

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/metrics"
	"helenus/internal/test/testagent"
	"helenus/internal/vfs/vfstest"
)

// post sends a request with a body and decodes the response.
func post[T any](r *running, path, body string) T {
	r.t.Helper()
	var out T
	code, text := r.ask(path, body)
	if err := json.Unmarshal([]byte(text), &out); err != nil || code >= 300 {
		r.t.Fatalf("%s %s: %d %s, %v", path, body, code, text, err)
	}
	return out
}

// ended waits for the end of a job.
func (r *running) ended(job report.Job) report.Job {
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for job.State == report.Running {
		<-tick.C
		job = get[report.Job](r, "/jobs/"+job.ID)
	}
	return job
}

// refuses fails the test unless the request is rejected with a message that contains the given text.
func refuses(r *running, path, body, message string) {
	r.t.Helper()
	if code, text := r.ask(path, body); code == 200 || !strings.Contains(text, message) {
		r.t.Errorf("%s %s: %d %s, want %s", path, body, code, text, message)
	}
}

// Requests to a table are counted in its statistics and the coordinator's, and in no other table's.
func TestTableStats(t *testing.T) {
	r := start(t, vfstest.NewMem())
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int PRIMARY KEY, v text)", "CREATE TABLE ks.other (k int PRIMARY KEY)")
	for i := range 4 {
		r.cql(fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (%d, 'v')", i))
	}
	post[report.Empty](r, "/flush", `{"keyspace": "ks", "tables": ["t"]}`)
	r.cql("INSERT INTO ks.t (k, v) VALUES (1, 'later')", "SELECT v FROM ks.t WHERE k = 1",
		"SELECT v FROM ks.t WHERE k = 3", "SELECT * FROM ks.t")
	list := get[report.TableList](r, "/tables?keyspace=ks").Tables
	if len(list) != 2 || list[0].Table != "other" || list[1].Table != "t" {
		t.Fatalf("tables of ks = %+v, want other and t", list)
	}
	s := list[1]
	if s.Reads != 2 || s.Writes != 5 || s.RangeReads != 1 || s.ReadLatency.Count != 2 || s.SSTablesRead.Max != 1 ||
		s.ReadMicros <= 0 {
		t.Errorf("stats of t = %+v, want 2 timed reads of at most 1 SSTable, 5 writes and 1 range read", s)
	}
	if s.SSTables != 1 || s.Flushes != 1 || s.Partitions != 5 || s.MemtableCells != 1 || s.LiveBytes == 0 ||
		s.PartitionBytes.Count != 4 || s.UnrepairedBytes != s.LiveBytes {
		t.Errorf("stats of t = %+v, want 1 flush, 1 unrepaired SSTable of 4 partitions, "+
			"1 memtable cell and 5 partitions in all", s)
	}
	if o := list[0]; o.Reads+o.Writes+o.RangeReads != 0 || o.SSTables != 0 || o.CompressionRatio != -1 {
		t.Errorf("stats of the unused table = %+v, want no requests, no SSTables and compression ratio -1", o)
	}
	if l := get[report.Latencies](r, "/latencies"); l.Read.Count != 2 || l.Write.Count != 5 || l.Range.Count != 1 ||
		l.Read.P99 < l.Read.P50 {
		t.Errorf("latencies = %+v, want 2 reads with p99 >= p50, 5 writes and 1 range read", l)
	}
	r.wants("SELECT count FROM system_views.local_read_latency WHERE keyspace_name = 'ks' AND table_name = 't'", "2\n")
	r.wants("SELECT count FROM system_views.local_scan_latency WHERE keyspace_name = 'ks' AND table_name = 'other'",
		"0\n")
	r.wants("SELECT mebibytes FROM system_views.disk_usage WHERE keyspace_name = 'ks' AND table_name = 't'", "1\n")
	files := get[report.SSTables](r, "/sstables?keyspace=ks&table=t&key=3").Files
	if len(files) != 1 || !strings.HasSuffix(files[0], "-Data.db") ||
		!strings.HasPrefix(files[0], s.DataDirectories[0]) {
		t.Errorf("%v in %v", files, s.DataDirectories)
	}
	refuses(r, "/sstables?keyspace=ks&table=t&key=x", "", "column k")
}

// The compaction history survives a restart and appears in system.compaction_history.
func TestCompactionHistory(t *testing.T) {
	disk := vfstest.NewMem()
	r := start(t, disk)
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int PRIMARY KEY, v text)")
	post[report.Empty](r, "/compactions/auto", `{"keyspace": "ks", "enabled": false}`)
	if get[report.TableList](r, "/tables?keyspace=ks").Tables[0].AutoCompaction {
		t.Error("it is still compacted in the background")
	}
	for i := range 2 {
		r.cql(fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (%d, 'v')", i))
		post[report.Empty](r, "/flush", `{"keyspace": "ks"}`)
	}
	if job := r.ended(post[report.Job](r, "/compact", `{"keyspace": "ks"}`)); job.State != report.Done ||
		job.Done != job.Total || job.Total == 0 {
		t.Errorf("compaction job = %+v, want done with Done == Total > 0", job)
	}
	stats := get[report.CompactionStats](r, "/compactions")
	if stats.Completed != 1 || stats.Last15Minutes != 1 || stats.CompactedBytes == 0 || len(stats.Pending) != 0 {
		t.Errorf("compaction stats = %+v, want 1 recently completed, some bytes compacted and none pending", stats)
	}
	if job := r.ended(post[report.Job](r, "/verify", `{"keyspace": "ks", "rows": true}`)); job.State != report.Done ||
		job.Done != job.Total {
		t.Errorf("verify job = %+v, want done with Done == Total", job)
	}
	r.stop()
	r = start(t, disk)
	done := get[report.CompactionHistory](r, "/compactions/history").Compactions
	if len(done) != 1 || done[0].Table != "t" || done[0].BytesIn <= done[0].BytesOut || done[0].BytesOut == 0 {
		t.Errorf("compaction history after a restart = %+v, want one compaction of t with BytesIn > BytesOut > 0", done)
	}
	r.wants("SELECT keyspace_name, columnfamily_name, compaction_properties FROM system.compaction_history",
		"'ks' 't' {'compaction_type': 'Compaction'}\n")
}

func TestSettingsWhileRunning(t *testing.T) {
	r := start(t, vfstest.NewMem(), "read_request_timeout=4s")
	value := func(name string) string {
		t.Helper()
		for _, s := range get[report.Settings](r, "/settings").Settings {
			if s.Name == name {
				return s.Value + " " + s.From
			}
		}
		return "none"
	}
	if got := value("read_request_timeout"); got != "4000ms flag" {
		t.Errorf(`read_request_timeout = %q, want "4000ms flag"`, got)
	}
	for _, tt := range [][3]string{
		{"read_request_timeout", "7s", "7000ms"}, {"compaction_throughput", "1MiB/s", "1MiB/s"},
		{"max_hint_window", "1h", "3600000ms"},
		{"hinted_handoff_enabled", "false", "false"}, {"native_transport_idle_timeout", "1h", "3600000ms"},
		{"native_transport_allow_older_protocols", "false", "false"},
		{"stream_throughput_outbound", "25000000B/s", "25000000B/s"},
		{"inter_dc_stream_throughput_outbound", "0B/s", "0B/s"},
	} {
		post[report.Settings](r, "/settings", fmt.Sprintf(`{"name": %q, "value": %q}`, tt[0], tt[1]))
		if got := value(tt[0]); got != tt[2]+" an operator, until restart" {
			t.Errorf("%s: %s", tt[0], got)
		}
	}
	if got := r.data.resources.Settings.Timeouts().Read; got != 7*time.Second {
		t.Errorf("reads take %v", got)
	}
	old := client.Config{Version: proto.V4, Dial: portZero(nil).Dial}
	if c, err := client.Connect(t.Context(), r.Address(), old); err == nil {
		c.Close()
		t.Error("a client with an older protocol was let in")
	}
	if h := get[report.HintSettings](r, "/hints/settings"); h.Enabled || h.WindowMillis != 3600000 {
		t.Errorf("hint settings = %+v, want disabled with a window of 1h", h)
	}
	post[report.HintSettings](r, "/hints/settings", `{"throttle_kib_per_sec": 64}`)
	if got := value("hinted_handoff_throttle"); got != "64KiB an operator, until restart" {
		t.Errorf(`hinted_handoff_throttle = %q, want "64KiB an operator, until restart"`, got)
	}
	r.wants("SELECT value FROM system_views.settings WHERE name = 'read_request_timeout'", "'7000ms'\n")
	refuses(r, "/settings", `{"name": "read_request_timeout", "value": "7"}`, "an integer with a unit")
	refuses(r, "/settings", `{"name": "cluster_name", "value": "x"}`, "cannot be changed at run time")
	refuses(r, "/settings", `{"name": "nope", "value": "x"}`, "unknown setting nope")
}

func TestLogLevels(t *testing.T) {
	r := start(t, vfstest.NewMem())
	levels := func(body string) string {
		return fmt.Sprint(post[report.LogLevels](r, "/logging", body).Levels)
	}
	if got := levels(`{"component": "cql", "level": "debug"}`); !strings.Contains(got, "{cql DEBUG}") ||
		!strings.Contains(got, "{ROOT ") {
		t.Errorf("log levels = %s, want cql at DEBUG and an entry for ROOT", got)
	}
	if got := levels(`{"component": "ROOT", "level": "OFF"}`); !strings.Contains(got, "{ROOT OFF} {cql DEBUG}") {
		t.Errorf("log levels = %s, want ROOT at OFF and cql still at DEBUG", got)
	}
	if got := levels(`{"component": "cql", "level": ""}`); strings.Contains(got, "cql") {
		t.Errorf("log levels after resetting cql = %s, want no entry for cql", got)
	}
	refuses(r, "/logging", `{"component": "nope", "level": "INFO"}`, "unknown log component nope")
	refuses(r, "/logging", `{"component": "cql", "level": "loud"}`, "unknown log level loud")
}

// The native transport can be disabled and enabled. A drain flushes all memtables and is final.
func TestDisableBinaryAndDrain(t *testing.T) {
	disk := vfstest.NewMem()
	r := start(t, disk)
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int PRIMARY KEY)", "INSERT INTO ks.t (k) VALUES (1)")
	if post[report.Service](r, "/native/switch", `{"on": false}`).Running || r.Address() != "" {
		t.Error("clients are still served")
	}
	if _, err := r.Query(t.Context(), "SELECT * FROM ks.t"); err == nil {
		t.Error("a connection outlived the service")
	}
	if !post[report.Service](r, "/native/switch", `{"on": true}`).Running || r.Address() == "" {
		t.Error("clients are not served again")
	}
	if got := get[report.Network](r, "/network").Mode; got != report.Serving {
		t.Errorf("mode after enabling the native transport = %v, want %v", got, report.Serving)
	}
	post[report.Empty](r, "/drain", `{}`)
	if got := get[report.Network](r, "/network").Mode; got != report.Drained || r.Address() != "" {
		t.Errorf("%s, serving at %q", got, r.Address())
	}
	if s := get[report.TableList](r, "/tables?keyspace=ks").Tables[0]; s.MemtableCells != 0 || s.SSTables != 1 {
		t.Errorf("table stats after drain = %+v, want an empty memtable and 1 SSTable", s)
	}
	refuses(r, "/native/switch", `{"on": true}`, "the node is DRAINED")
}

// A rolling restart disables gossip first. A drained node cannot enable it again.
func TestDisableAndEnableGossip(t *testing.T) {
	r := start(t, vfstest.NewMem())
	for _, step := range []struct {
		path    string
		running bool
	}{{"/gossip/disable", false}, {"/gossip/disable", false}, {"/gossip/enable", true}} {
		post[report.Empty](r, step.path, "{}")
		if get[report.Service](r, "/gossip/status").Running != step.running ||
			get[report.Info](r, "/info").GossipActive != step.running {
			t.Errorf("after %s gossip is not as it was asked to be", step.path)
		}
	}
	post[report.Empty](r, "/drain", "{}")
	if code, text := r.ask("/gossip/enable", "{}"); code != 409 {
		t.Errorf("a drained node begins gossip: %d %s", code, text)
	}
}

// A node that is still starting rejects disablebinary and drain, because startup would undo them.
func TestSwitchIsRejectedDuringStartup(t *testing.T) {
	r := start(t, vfstest.NewMem())
	r.stop()
	env := r.resources.Env
	env.Metrics = metrics.New()
	a, err := New(r.resources.Config, env)
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	if _, err := operation.SwitchBinary.Ask(t.Context(), a.admin.API.Table(),
		report.Switch{}); report.KindOf(err) != report.Overloaded {
		t.Errorf("disablebinary: %v", err)
	}
	if _, err := operation.Drain.Ask(t.Context(), a.admin.API.Table(),
		report.Empty{}); report.KindOf(err) != report.Overloaded {
		t.Errorf("drain: %v", err)
	}
}

// A profile finds the hottest partition.
func TestProfile(t *testing.T) {
	r := start(t, vfstest.NewMem())
	r.cql(keyspaceKS, "CREATE TABLE ks.t (a text, b int, c int, v text, PRIMARY KEY ((a, b), c))")
	type result struct {
		code int
		body string
	}
	var p report.Profile
	// a slow machine needs more time for as many
	for millis := 300; len(p.Samplers["writes"]) == 0 || p.Samplers["writes"][0].Count < 10; millis *= 2 {
		done := make(chan result)
		go func() {
			code, body := r.ask("/profile",
				fmt.Sprintf(`{"keyspace": "ks", "millis": %d, "capacity": 16, "count": 3}`, millis))
			done <- result{code, body}
		}()
		var got result
		for rounds := 0; got.code == 0; rounds++ {
			r.cql("INSERT INTO ks.t (a, b, c, v) VALUES ('hot', 7, 1, 'x')",
				"SELECT * FROM ks.t WHERE a = 'hot' AND b = 7",
				fmt.Sprintf("SELECT * FROM ks.t WHERE a = 'cold' AND b = %d", rounds))
			select {
			case got = <-done:
			default:
			}
		}
		p = report.Profile{}
		if err := json.Unmarshal([]byte(got.body), &p); err != nil || got.code != 200 {
			t.Fatalf("/profile returned %v (decoding: %v), want 200 and a profile", got, err)
		}
	}
	for _, name := range []string{"reads", "writes", "read_rows", "write_bytes"} {
		if s := p.Samplers[name]; len(s) == 0 || s[0].Partition != "hot:7" || s[0].Table != "ks.t" || s[0].Count == 0 {
			t.Errorf("%s: %+v", name, s)
		}
	}
	refuses(r, "/profile", `{"keyspace": "ks", "millis": 300, "capacity": 16, "count": 16}`,
		"count less than the capacity")
}

// Requests are traced with the probability that an operator sets.
func TestTraceProbability(t *testing.T) {
	r := start(t, vfstest.NewMem())
	const read, sessions = "SELECT key FROM system.local", "SELECT command FROM system_traces.sessions"
	r.cql(read)
	r.wants(sessions, "")
	post[report.TraceProbability](r, "/traces/probability", `{"probability": 1}`)
	r.cql(read)
	post[report.TraceProbability](r, "/traces/probability", `{"probability": 0}`)
	testagent.Eventually(t, "the trace", func() string { // only a client that asks for a trace waits for it
		if r.cql(sessions) == "" {
			return "no session"
		}
		return ""
	})
	r.wants(sessions, "'QUERY'\n")
	refuses(r, "/traces/probability", `{"probability": 1.5}`, "between 0 and 1")
}
