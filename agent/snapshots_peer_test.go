package agent

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"helenus/internal/cql/client"
	"helenus/internal/test/peer"
	"helenus/internal/vfs"
)

// TestPeerTakesSnapshots loads a snapshot of tables with all kinds of options into Cassandra. It must accept
// schema.cql, and verify and read the SSTables without rebuilding any component.
func TestPeerTakesSnapshots(t *testing.T) {
	c := peer.Start(t, peer.Options{})
	query := cassandraSession(t, c)
	dir := t.TempDir()
	r := start(t, vfs.NewReal(), "data_file_directories="+dir+"/data", "commitlog_directory="+dir+"/log")
	r.cql(keyspaceKS, "CREATE TYPE ks.inner (a int)", "CREATE TYPE ks.outer (i frozen<inner>, t text)")
	options := []string{
		"compression = {'enabled': false}",
		"compression = {'class': 'LZ4Compressor', 'chunk_length_in_kb': 4} AND min_index_interval = 16",
		"compression = {'class': 'SnappyCompressor', 'chunk_length_in_kb': 64} AND bloom_filter_fp_chance = 0.3",
		"compression = {'class': 'DeflateCompressor'} AND bloom_filter_fp_chance = 1.0",
		"compression = {'class': 'ZstdCompressor', 'compression_level': 5} AND min_index_interval = 4000 AND " +
			"max_index_interval = 5000",
		"compression = {'class': 'NoopCompressor'} AND default_time_to_live = 100000",
	}
	const rows = 1000
	for i, o := range options {
		r.cql(fmt.Sprintf("CREATE TABLE ks.t%d (k int PRIMARY KEY, v frozen<outer>, gone int) WITH %s", i, o))
		for k := range rows {
			r.cql(fmt.Sprintf("INSERT INTO ks.t%d (k, v, gone) VALUES (%d, {i: {a: %d}, t: 'text'}, 1)", i, k, k))
		}
		r.cql(fmt.Sprintf("ALTER TABLE ks.t%d DROP gone", i))
	}
	if code, body := r.ask("/snapshots", `{"name": "theirs", "keyspaces": ["ks"]}`); code != 200 {
		t.Fatalf("/snapshots returned %d %s, want 200", code, body)
	}
	query(keyspaceKS)
	for i := range options {
		table := fmt.Sprintf("t%d", i)
		folders, err := filepath.Glob(dir + "/data/ks/" + table + "-*/snapshots/theirs")
		if err != nil || len(folders) != 1 {
			t.Fatalf("snapshot directories of %s = %v, %v, want exactly one", table, folders, err)
		}
		text, err := os.ReadFile(folders[0] + "/schema.cql")
		if err != nil {
			t.Fatal(err)
		}
		for _, statement := range strings.SplitAfter(strings.TrimSpace(string(text)), ";\n") {
			query(strings.TrimSuffix(strings.TrimSpace(statement), ";"))
		}
		ours := map[string]string{}
		for _, component := range []string{"Summary.db", "Filter.db"} {
			ours[component] = onlyFile(t, folders[0], component)
		}
		c.Nodetool(t, "import", "-e", "ks", table, folders[0]) // it takes the files away
		if got := len(query("SELECT * FROM ks." + table)); got != rows {
			t.Errorf("%s: %d rows, want %d", options[i], got, rows)
		}
		for component, text := range ours {
			if kept := onlyFile(t, filepath.Join(c.DataDir(), "ks", table+"-*"), component); kept != text {
				t.Errorf("%s: %s was made anew: %d bytes, ours had %d", options[i], component, len(kept), len(text))
			}
		}
	}
	c.Nodetool(t, "verify", "-e", "-f", "ks") // each call is a Java of its own
}

// cassandraSession runs statements on a real Cassandra.
func cassandraSession(t *testing.T, c *peer.Cassandra) func(text string) [][][]byte {
	t.Helper()
	conn, err := client.Connect(t.Context(), net.JoinHostPort(c.Address(), "9042"),
		client.Config{Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return func(text string) [][][]byte {
		t.Helper()
		res, err := conn.Query(t.Context(), text)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		rows, err := res.All()
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		return rows
	}
}

// onlyFile returns the content of the only file of a component in a directory, if there is one.
func onlyFile(t *testing.T, folder, component string) string {
	t.Helper()
	files, err := filepath.Glob(folder + "/*-" + component)
	if err != nil || len(files) > 1 {
		t.Fatalf("%s files = %v, %v, want at most one", component, files, err)
	}
	if len(files) == 0 {
		return ""
	}
	text, err := os.ReadFile(files[0])
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
