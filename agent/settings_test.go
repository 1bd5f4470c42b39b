package agent

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/test/testlog"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
)

// wantsSetting checks the value of a setting and its source.
func (r *running) wantsSetting(name, want string) {
	r.t.Helper()
	all := get[report.Settings](r, "/settings").Settings
	s := all[slices.IndexFunc(all, func(s report.Setting) bool { return s.Name == name })]
	if got := s.Value + " " + s.From; got != want {
		r.t.Errorf("%s is %q, want %q", name, got, want)
	}
}

// A change on the node overrides the persisted value, which overrides the node's configuration.
func TestPersistedSettings(t *testing.T) {
	const (
		name, flag = "compaction_throughput", "compaction_throughput=1MiB/s"
		persist    = `{"name": "compaction_throughput_mb_per_sec", "value": "2"}`
		persisted  = "2MiB/s an operator, persisted for the cluster"
		unset      = `{"name": "compaction_throughput"}`
	)
	disk := vfstest.NewMem()
	r := start(t, disk, flag)
	post[report.Settings](r, "/settings/persist", persist)
	r.wantsSetting(name, persisted)
	r.set(name, "3MiB/s")
	r.cql(keyspaceKS) // other changes of the metadata leave it alone
	r.wantsSetting(name, "3MiB/s an operator, until restart")
	post[report.Settings](r, "/settings/unset", unset)
	r.wantsSetting(name, persisted)
	refuses(r, "/settings/unset", unset, "remove it with --persist")
	r.set(name, "3MiB/s")
	post[report.Settings](r, "/settings/persist", persist)
	r.wantsSetting(name, persisted)
	post[report.Settings](r, "/settings/persist", `{"name": "incremental_backups", "value": "true"}`)

	r.stop()
	r = start(t, disk, flag)
	r.wantsSetting(name, persisted)
	post[report.Settings](r, "/settings/unset", `{"name": "compaction_throughput", "persisted": true}`)
	r.wantsSetting(name, "1MiB/s flag")
	r.wantsSetting("incremental_backups", "true an operator, persisted for the cluster")

	refuses(r, "/settings/persist", `{"name": "compaction_throughput", "value": "fast"}`, "an integer with a unit")
	refuses(r, "/settings/persist", `{"name": "memory_limit", "value": "1B"}`, "cannot be changed at run time")
	refuses(r, "/settings/persist", `{"name": "gc_warn_threshold_in_ms", "value": "1"}`, "Helenus has no JVM")
	refuses(r, "/settings/unset", `{"name": "nope", "persisted": true}`, "unknown setting nope")
}

// Values that another release has persisted, and that this one cannot use, do not keep it from starting.
func TestInvalidPersistedSettings(t *testing.T) {
	disk := vfstest.NewMem()
	r := start(t, disk)
	names := []string{"max_hint_window", "memory_limit", "of_the_future"}
	for _, name := range names {
		if _, err := r.data.catalog.Commit(t.Context(), meta.SetSetting{Name: name, Value: new("1B")}); err != nil {
			t.Fatal(err)
		}
	}
	r.stop()
	logger, log := testlog.New()
	r = startLogging(t, disk, logger)
	r.wantsSetting("memory_limit",
		"256MiB flag; the persisted value is ignored: memory_limit cannot be changed at run time")
	if n := strings.Count(log.String(), "ignoring a persisted setting"); n != len(names) {
		t.Errorf("%d warnings", n)
	}
	for _, name := range names {
		post[report.Settings](r, "/settings/unset", `{"name": "`+name+`", "persisted": true}`)
	}
	r.wantsSetting("max_hint_window", "10800000ms default")
	if left := r.State().Settings; left != nil {
		t.Errorf("persisted settings after unsetting all = %v, want nil", left)
	}
}

func TestDefaultCompaction(t *testing.T) {
	r := start(t, vfstest.NewMem(),
		"default_compaction={class_name: UnifiedCompactionStrategy, parameters: {scaling_parameters: T8}}")
	r.cql(keyspaceKS, "CREATE TABLE ks.a (k int PRIMARY KEY)",
		"CREATE TABLE ks.b (k int PRIMARY KEY) WITH compaction = {'class': 'LeveledCompactionStrategy'}")
	r.wants("SELECT compaction['scaling_parameters'] FROM system_schema.tables WHERE keyspace_name = 'ks'",
		"'T8'\nnull\n")
}

// The guardrail on table options applies to those that the client gives, not to the defaults.
func TestDefaultCompactionPassesGuardrails(t *testing.T) {
	r, ann := loggedIn(t, "default_compaction=LeveledCompactionStrategy",
		"table_properties_disallowed=bloom_filter_fp_chance", "table_properties_ignored=compaction")
	wantSaid(t, ann, ann.QueryRequest("CREATE TABLE ks.a (k int PRIMARY KEY)"), "")
	wantSaid(t, ann, ann.QueryRequest("CREATE TABLE ks.b (k int PRIMARY KEY) WITH compaction = "+
		"{'class': 'SizeTieredCompactionStrategy'}"), "Ignoring provided values [compaction]")
	r.wants("SELECT bloom_filter_fp_chance FROM system_schema.tables WHERE keyspace_name = 'ks'", "0.1\n0.1\n0.1\n")
}

// The store's TestTablesShareFlushThreads checks what the limit does.
func TestFlushWriters(t *testing.T) {
	r := start(t, vfstest.NewMem(), "memtable_flush_writers=3")
	if n := storeOptions(r.Agent.resources, r.cluster.Member).FlushThreads; n != 3 {
		t.Errorf("the store has %d flush threads", n)
	}
}

func TestAutoCompactionOnStartup(t *testing.T) {
	disk := vfstest.NewMem()
	r := start(t, disk)
	r.cql(keyspaceKS, "CREATE TABLE ks.old (k int PRIMARY KEY)")
	r.stop()
	r = start(t, disk, "autocompaction_on_startup_enabled=false")
	r.cql("CREATE TABLE ks.new (k int PRIMARY KEY)")
	on := func(table string) bool { return r.data.store.Compactor.Enabled(r.State().Schema.Find("ks", table).ID) }
	if on("old") || !on("new") {
		t.Errorf("automatic compaction: old table %t, new table %t", on("old"), on("new"))
	}
}

func TestEnableAutoCompactionOverridesSchema(t *testing.T) {
	r := start(t, vfstest.NewMem())
	const disabled = "WITH compaction = {'class': 'SizeTieredCompactionStrategy', 'enabled': false"
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int PRIMARY KEY) "+disabled+"}")
	on := func() bool { return r.data.store.Compactor.Enabled(r.State().Schema.Find("ks", "t").ID) }
	wantText(t, on(), "false")
	r.ask("/compactions/auto", `{"keyspace": "ks", "enabled": true}`)
	wantText(t, on(), "true")
	r.cql("ALTER TABLE ks.t " + disabled + ", 'min_threshold': 5}")
	wantText(t, on(), "false")
}

func TestReadSizeThresholds(t *testing.T) {
	r := start(t, vfstest.NewMem(), "read_thresholds_enabled=true", "coordinator_read_size_warn_threshold=1KiB",
		"coordinator_read_size_fail_threshold=2KiB")
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int, c int, v text, PRIMARY KEY (k, c))")
	for _, key := range []string{"1, 1", "1, 2", "2, 1"} {
		r.cql("INSERT INTO ks.t (k, c, v) VALUES (" + key + ", '" + strings.Repeat("x", 800) + "')")
	}
	for text, want := range map[string]string{
		"SELECT * FROM ks.t WHERE k = 2":                  "",
		"SELECT * FROM ks.t WHERE k = 1":                  "ks.t has exceeded the size warning threshold of 1024 bytes",
		"SELECT * FROM ks.t":                              "ks.t has exceeded the size failure threshold of 2048 bytes",
		"SELECT * FROM ks.t WHERE k IN (1, 2) ORDER BY c": "size failure threshold",
		"SELECT * FROM system_schema.columns":             "",
	} {
		req := r.QueryRequest(text)
		req.Params.PageSize = 0
		wantSaid(t, r.Conn, req, want)
	}
}

func TestInternodeCompression(t *testing.T) {
	for mode, want := range map[string][2]bool{"all": {false, false}, "dc": {true, false}, "none": {true, true}} {
		r := start(t, vfstest.NewMem(), "internode_compression="+mode)
		if got := [2]bool{
			r.cluster.Network.WireOptions(nil).Uncompressed(r.HostID()),
			r.cluster.Network.WireOptions(nil).Uncompressed(helenus.HostID{1}),
		}; got != want {
			t.Errorf("%s: uncompressed within the datacenter and beyond it: %v", mode, got)
		}
	}
}

func TestAllocateTokensForKeyspace(t *testing.T) {
	tokens := func(setting string) string {
		r := start(t, vfstest.NewMem(), "initial_token=0,1000000000000000000,5000000000000000000,7000000000000000000",
			setting)
		r.cql(keyspaceKS)
		s, joins := r.State(), r.cluster.Node
		var out []string
		for i := range byte(3) {
			joins.HostID, joins.Broadcast = helenus.HostID{1, i},
				netip.AddrPortFrom(joins.Broadcast.Addr(), uint16(i+1))
			joins.Listen, joins.Native = joins.Broadcast, joins.Broadcast
			joins.Tokens = r.cluster.TokenAllocator()(s, joins, 4)
			slices.SortFunc(joins.Tokens, token.Token.Compare)
			var err error
			if s, err = meta.Apply(s, meta.Register{Node: joins}); err != nil {
				t.Fatal(err)
			}
			out = append(out, fmt.Sprint(joins.Tokens))
		}
		return strings.Join(out, " ")
	}
	got := tokens("allocate_tokens_for_keyspace=ks")
	if got != tokens("allocate_tokens_for_local_replication_factor=1") ||
		got == tokens("allocate_tokens_for_local_replication_factor=3") {
		t.Errorf("the tokens are not those for the keyspace's factor of 1: %s", got)
	}
}

// A stream can reveal the contents of its messages by their lengths. A verb that is added to its lane must carry no
// credentials or keys.
func TestSmallLaneCarriesOnlyRows(t *testing.T) {
	var names []string
	for _, v := range start(t, vfstest.NewMem()).cluster.Wire.Stats().Verbs {
		if v.Lane == wire.Small {
			names = append(names, v.Name)
		}
	}
	const want = "MUTATION MUTATION_ACK READ CONFIRM PAXOS_PREPARE PAXOS_PROPOSAL PAXOS_MARK COUNTER_MUTATION " +
		"PAXOS_LEASE FEED_CONFIRM"
	if got := strings.Join(names, " "); got != want {
		t.Errorf("the lane has the verbs %s", got)
	}
}
