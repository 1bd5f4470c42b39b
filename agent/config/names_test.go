package config

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

var rewrite = flag.Bool("rewrite", false, "write the reference pages of the settings")

const namesPage = "../../docs/operations/cassandra-settings.md"

// cassandraNames returns every name of every setting in Cassandra 3.11, 4.0, 4.1 and 5.0: the fields of each release's
// class Config, and the old names in their Replaces annotations.
func cassandraNames(t *testing.T) []string {
	t.Helper()
	text, err := os.ReadFile("testdata/names.txt")
	if err != nil {
		t.Fatal(err)
	}
	return strings.Fields(string(text))
}

// Every name works, is restricted to harmless values, or is reported with a reason. The page that lists them is
// generated here.
func TestEveryNameIsKnown(t *testing.T) {
	n := newNames(&Config{})
	old := map[string][]string{}
	for _, name := range cassandraNames(t) {
		r, known := n.find(name)
		if !known {
			t.Errorf("%s is unknown", name)
		} else if r.name != name {
			old[r.name] = append(old[r.name], name)
		}
		l, err := Load(Sources{File: []byte(name + ":")})
		if err != nil {
			t.Fatal(err)
		}
		if why := n.ignored[r.name]; (why != "") != (len(l.Notes) == 1 &&
			strings.HasSuffix(l.Notes[0], name+". "+why)) {
			t.Errorf("%s: notes %q", name, l.Notes)
		}
	}
	page := formatNames(n, old)
	if *rewrite {
		if err := os.WriteFile(namesPage, []byte(page), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(namesPage); err != nil || string(got) != page {
		t.Errorf("%s is out of date (%v); run go test ./agent/config -rewrite", namesPage, err)
	}
}

const namesIntroduction = `# Look up a cassandra.yaml setting

    helenus-agent --config cassandra.yaml --check

This prints the effective value of each setting, and logs the settings that it ignores with the reason. Every name that
Cassandra 3.11, 4.0, 4.1 or 5.0 accepts is in one of the tables below. An old name takes a value in its old unit, and giving a
setting under two names is an error. See the [configuration reference](configuration.md) for what the settings do.

<!-- Generated from agent/config by: go test ./agent/config -rewrite -->
`

func formatNames(n names, old map[string][]string) string {
	code := func(names ...string) string {
		if len(names) == 0 || names[0] == "" {
			return ""
		}
		return "`" + strings.Join(names, "`, `") + "`"
	}
	var works, rejected, ignored strings.Builder
	for _, name := range slices.Sorted(maps.Keys(n.supported)) {
		if s := n.supported[name]; s.restriction == "" {
			fmt.Fprintf(&works, "| `%s` | %s | %s |\n", name, code(s.fallback), code(old[name]...))
		} else {
			fmt.Fprintf(&rejected, "| %s | %s |\n", code(append([]string{name}, old[name]...)...), s.restriction)
		}
	}
	byReason := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(n.ignored)) {
		byReason[n.ignored[name]] = slices.Concat(byReason[n.ignored[name]], []string{name}, old[name])
	}
	for _, why := range slices.SortedFunc(maps.Keys(byReason), func(a, b string) int {
		return cmp.Compare(byReason[a][0], byReason[b][0])
	}) {
		fmt.Fprintf(&ignored, "| %s | %s |\n", code(byReason[why]...), why)
	}
	return namesIntroduction +
		"\n## Settings that work\n\nThis table includes the settings that only Helenus has.\n\n" +
		"| setting | default | old names |\n|---|---|---|\n" + works.String() +
		"\n## Settings that are rejected\n\nIgnoring these would be unsafe, so the node does not start.\n\n" +
		"| setting | rejected |\n|---|---|\n" + rejected.String() +
		"\n## Settings that do not apply\n\n`name.*` stands for some keys of a setting that otherwise works.\n\n" +
		"| settings | reason |\n|---|---|\n" + ignored.String()
}

func TestIgnoredAndSupportedAreDisjoint(t *testing.T) {
	n := newNames(&Config{})
	if all := settings(&Config{}); len(all) != len(n.supported) {
		t.Errorf("%d settings have %d names", len(all), len(n.supported))
	}
	for name, why := range n.ignored {
		if n.supported[name] != nil || n.supported[n.old[name].name] != nil || why == "" {
			t.Errorf("%s is supported, or is ignored without a reason", name)
		}
	}
}

// An old name has the same effect as the current one, in every source, and conflicts with it.
func TestOldNames(t *testing.T) {
	for _, tt := range [][4]string{
		{"stream_throughput_outbound_megabits_per_sec", "2000", "stream_throughput_outbound", "250000000B/s"},
		{"inter_dc_stream_throughput_outbound_megabits_per_sec", "0", "inter_dc_stream_throughput_outbound", "0B/s"},
		{"compaction_throughput_mb_per_sec", "16", "compaction_throughput", "16MiB/s"},
		{"commitlog_sync_group_window_in_ms", "1.5", "commitlog_sync_group_window", "1500us"},
		{"native_transport_max_concurrent_requests_in_bytes", "-1", "native_transport_max_request_data_in_flight",
			"auto"},
		{"native_transport_max_concurrent_requests_in_bytes_per_ip", "7",
			"native_transport_max_request_data_in_flight_per_ip", "7B"},
		{"internode_tcp_connect_timeout_in_ms", "2000", "internode_tcp_connect_timeout", "2000ms"},
		{"keyspace_count_warn_threshold", "40", "keyspaces_warn_threshold", "35"},
		{"table_count_warn_threshold", "10", "tables_warn_threshold", "1"},
	} {
		old := tt[0]
		given := tt[1]
		name := tt[2]
		want := tt[3]
		if gotName, got, err := Current(old, given); gotName != name || got != want || err != nil {
			t.Errorf("%s: %s = %s, %v", old, gotName, got, err)
		}
		for _, src := range []Sources{{File: []byte(old + ": " + given)}, {Flags: map[string]string{old: given}},
			{Env: []string{envPrefix + strings.ToUpper(old) + "=" + given}}} {
			l, err := Load(src)
			if err != nil || !slices.ContainsFunc(l.Origins, func(o Origin) bool {
				return o.Name == name && o.Value == want && o.From != "default"
			}) {
				t.Errorf("%+v does not set %s to %s: %v", src, name, want, err)
			}
		}
		_, err := Load(Sources{Flags: map[string]string{old: given, name: want}})
		if !strings.Contains(fmt.Sprint(err), "are the same setting") {
			t.Errorf("%s with %s: %v", old, name, err)
		}
	}
}

func TestStockFileOf311(t *testing.T) {
	l := shipped(t, "stock-3.11.yaml")
	if c := l.Config; c.NumTokens != 256 || c.CompactionBytesPerSec != 16<<20 || c.Timeouts.Contention != time.Second ||
		c.InternodeCompression != CompressDCs {
		t.Errorf("3.11 config = %+v, want 256 tokens, compaction at 16 MiB/s, "+
			"a contention timeout of 1s and compression between datacenters", c)
	}
	if notes := strings.Join(l.Notes, "\n"); !strings.Contains(notes,
		"rpc_server_type, request_scheduler. Thrift clients share") {
		t.Errorf("notes lack the one about rpc_server_type and request_scheduler:\n%s", notes)
	}
}

func TestMessageSizeLimitsRequests(t *testing.T) {
	if c := load(t, "native_transport_max_message_size: 1MiB").Config; c.FrameBytesMax != 1<<20 {
		t.Errorf("frame size limit = %d, want 1 MiB", c.FrameBytesMax)
	}
}
