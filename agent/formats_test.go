package agent

import (
	"bytes"
	"cmp"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"helenus/ctl"
	"helenus/internal/test/peer"
	"helenus/internal/test/randcql"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs"
)

// onDisk is a node with its files on the real disk, where ctl and Cassandra's tools can see them.
type onDisk struct {
	*running
	dir, port string
}

func startOnDisk(t *testing.T) onDisk {
	dir := t.TempDir()
	r := start(t, vfs.NewReal(), "data_file_directories="+dir+"/data", "commitlog_directory="+dir+"/log")
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error)
	go func() { ended <- r.admin.API.Run(t.Context(), ln) }()
	t.Cleanup(func() { <-ended })
	return onDisk{r, dir, fmt.Sprint(ln.Addr().(*net.TCPAddr).Port)}
}

// ctl runs a command against the node, checks its exit code, and returns what it has printed.
func (n onDisk) ctl(code int, args ...string) string {
	n.t.Helper()
	var out bytes.Buffer
	if got := ctl.Run(n.t.Context(), ctl.Env{Args: append([]string{"-p", n.port}, args...), Out: &out, Err: &out,
		Getenv: func(name string) string { return map[string]string{"HOME": n.dir}[name] }}); got != code {
		n.t.Errorf("ctl %q: code %d, want %d\n%s", args, got, code, &out)
	}
	return out.String()
}

// TestCassandra3Tables brings SSTables of Cassandra 3 into tables in each of the three ways.
func TestCassandra3Tables(t *testing.T) {
	n := startOnDisk(t)
	n.cql(keyspaceKS, "USE ks", "CREATE TYPE point (x int, y int)")
	const udt = "(k int, c frozen<point>, a %s, gone int, f frozen<point>, l set<frozen<point>>, z int, " +
		"PRIMARY KEY (k, c))"
	const udtRow = "1 {x: 1, y: 2} {x: 3, y: 4} {x: 7, y: 8} {{x: 9, y: 0}} 5\n"
	for i, c := range []struct{ name, definition, query, want, warning string }{
		{"super", "(key text, column1 text, column2 int, value text, PRIMARY KEY (key, column1, column2))",
			"column1, column2, value, writetime(value) FROM %s WHERE column2 > 0 ALLOW FILTERING", // the others expire
			"'a' 1 'one' 10\n'b' 3 'later' 14\n", ""},
		{"super_counter", "(k text, c text, d text, n counter, PRIMARY KEY (k, c, d)) WITH COMPACT STORAGE",
			"* FROM %s",
			"'k' 's' 'n' 5\n", ""},
		{"hidden", "(key text PRIMARY KEY, v int) WITH COMPACT STORAGE", "* FROM %s", "'k' 1\n", "hidden rows: 1"},
		{"udt_30", fmt.Sprintf(udt, "frozen<point>"), "* FROM %s", udtRow, ""},
		{"udt_311", fmt.Sprintf(udt, "point"), "* FROM %s", udtRow, ""},
	} {
		for _, way := range []string{"load", "import", "refresh"} {
			table := fmt.Sprint(way, i)
			n.cql("CREATE TABLE " + table + c.definition)
			if c.want == udtRow {
				n.cql("ALTER TABLE " + table + " DROP gone")
			}
			dir := filepath.Join(n.dir, table)
			if way == "refresh" {
				dir = onlyDir(t, n.dir+"/data/ks/"+table+"-*")
			}
			if err := os.CopyFS(dir, os.DirFS("../store/sstable/testdata/cassandra3/"+c.name)); err != nil {
				t.Fatal(err)
			}
			out := n.ctl(0, map[string][]string{"load": {"load", "-k", "ks", "--table", table, dir},
				"import": {"import", "ks", table, dir}, "refresh": {"refresh", "ks", table}}[way]...)
			if got := n.cql("SELECT " + fmt.Sprintf(c.query, table)); got != c.want {
				t.Errorf("%s of %s: got\n%swant\n%s", way, c.name, got, c.want)
			}
			left, _ := filepath.Glob(dir + "/me-*")
			if (way == "load" && !strings.Contains(out, c.warning)) || (len(left) > 0) != (way == "load") {
				t.Errorf("%s of %s left %q, and printed\n%s", way, c.name, left, out)
			}
		}
	}

	dir := onlyDir(t, n.dir+"/data/ks/load0-*")
	index := dir + "/snapshots/s/.by_value"
	if err := cmp.Or(os.WriteFile(dir+"/ks-t-ka-1-Data.db", nil, 0o600),
		os.CopyFS(index, os.DirFS("../store/sstable/testdata/cassandra3/super"))); err != nil {
		t.Fatal(err)
	}
	for want, out := range map[string]string{"upgradesstables": n.ctl(2, "refresh", "ks", "load0"),
		"holds a secondary index": n.ctl(1, "load", index)} {
		if !strings.Contains(out, want) {
			t.Errorf("want %q, got %s", want, out)
		}
	}
}

// TestPeerFormats has Cassandra write random tables in the formats that must be converted. Cassandra's sstabledump must
// print the same for the SSTables that a node holds after a load or an import, and so must ctl sstable dump.
func TestPeerFormats(t *testing.T) {
	for version, options := range map[string]peer.Options{
		"me": {Release: peer.Release3, YAML: "column_index_size_in_kb: 1\n"},
		"da": {YAML: "column_index_size: 1KiB\nstorage_compatibility_mode: NONE\nsstable: {selected_format: bti}\n"},
	} {
		t.Run(version, func(t *testing.T) {
			options.UnsyncedSchema, options.Heap = true, "1g"
			c := peer.Start(t, options)
			tables := randcql.Fill(t, net.JoinHostPort(c.Address(), "9042"), randcql.FillOptions{Keyspace: "ks",
				Tables: []int{25, 200}[min(1, testenv.Soak())], Seed: testenv.Seed(1), Legacy: version == "me"})
			c.Nodetool(t, "flush", "ks")
			// Compaction finishes its files in another way than a flush does.
			compact := []string{"upgradesstables", "-a", "ks"}
			for _, table := range tables[:len(tables)/3] {
				compact = append(compact, table.Name)
			}
			c.Nodetool(t, compact...)
			c.Nodetool(t, "snapshot", "-t", "s", "ks")
			c.Kill()
			tools := c // Without this node's storage_compatibility_mode, sstabledump refuses version oa.
			if version == "me" {
				tools = peer.Offline(t)
			}
			compareConverted(t, tools, c.DataDir(), version, tables)
		})
	}
}

func compareConverted(t *testing.T, tools *peer.Cassandra, data, version string, tables []randcql.Table) {
	n := startOnDisk(t)
	n.cql(append([]string{keyspaceKS, "USE ks"}, randcql.CreateTypes()...)...)
	var runs [][]string
	for i, table := range tables {
		original := onlyDir(t, fmt.Sprintf("%s/ks/%s-*/snapshots/s/%s-*-Data.db", data, table.Name, version))
		n.cql(table.Create)
		n.ctl(0, "disableautocompaction", "ks", table.Name)
		n.ctl(0, append([][]string{{"load"}, {"import", "--copy-data", "ks", table.Name}}[i%2],
			filepath.Dir(original))...)
		found, _ := filepath.Glob(fmt.Sprintf("%s/data/ks/%s-*/*-Data.db", n.dir, table.Name))
		if len(found) != 1 {
			t.Errorf("%s: got the SSTables %q", table.Create, found)
		}
		converted := append(found, original)[0]
		form := []string{"-l", "-t"}
		if strings.Contains(table.Create, " counter") {
			form = []string{"-d"} // The JSON does not show the value of a counter.
		}
		runs = append(runs, append([]string{original}, form...), append([]string{converted}, form...))
	}
	dumps := tools.ToolBatch(t, "SSTableExport", runs)
	// Offsets change with the header, and a cell may expire between two dumps.
	varying := regexp.MustCompile(`"position":\d+|\]@\d+|"expired":\w+`)
	plain := func(dump string) string { return varying.ReplaceAllString(strings.TrimSpace(dump), "") }
	ours := func(i int) string { return plain(n.ctl(0, append([]string{"sstable", "dump"}, runs[i]...)...)) }
	for i, table := range tables {
		for _, d := range [][2]string{{plain(dumps[2*i]), plain(dumps[2*i+1])}, {ours(2 * i), ours(2*i + 1)}} {
			if d[0] != d[1] || d[0] == "" || strings.HasPrefix(d[0], "exception: ") {
				t.Errorf("%s has\n%s\nand was converted to\n%s", table.Create, d[0], d[1])
			}
		}
	}
	t.Logf("compared %d tables", len(tables))
}
