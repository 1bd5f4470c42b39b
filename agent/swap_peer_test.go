package agent

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/cql/types"
	"helenus/internal/test/peer"
	"helenus/internal/vfs"
)

// More tables: HELENUS_WITH=cassandra go test ./agent -run TestPeerSwapsFiles -swaps 200 -swapseed 5
var (
	swapCount = flag.Int("swaps", 6, "how many tables TestPeerSwapsFiles makes for each side")
	swapSeed  = flag.Uint64("swapseed", 16, "where their chance begins")
)

// swapTable is a table with random names and types.
type swapTable struct {
	*rand.Rand
	names, types []string // of the columns behind the key
	options      string
}

// swapTypes are the column types, each with a function that builds a value from a number and a string.
var swapTypes = map[string]func(n int, word string) string{
	"int":      func(n int, _ string) string { return fmt.Sprint(n) },
	"smallint": func(n int, _ string) string { return fmt.Sprint(-n) },
	"decimal":  func(n int, _ string) string { return fmt.Sprint(n, ".", n, "0") },
	"varint": func(n int, _ string) string {
		return fmt.Sprint("-", n+1, "0000000000000000000", n)
	},
	"double":  func(n int, _ string) string { return fmt.Sprint(n, "e-", n%300) },
	"boolean": func(n int, _ string) string { return fmt.Sprint(n%2 == 0) },
	"blob":    func(n int, _ string) string { return fmt.Sprintf("0x%08x", n) },
	"inet":    func(n int, _ string) string { return fmt.Sprintf("'fe80::%x'", n) },
	"uuid": func(n int, _ string) string {
		return fmt.Sprintf("%08x-0000-4000-8000-000000000000", n)
	},
	"timestamp": func(n int, _ string) string { return fmt.Sprint(n, "000000000") },
	"date":      func(n int, _ string) string { return fmt.Sprintf("'19%02d-02-28'", n%100) },
	"duration":  func(n int, _ string) string { return fmt.Sprint(n, "mo", n, "d", n, "ns") },
	"text":      func(_ int, word string) string { return word },
	"set<int>":  func(n int, _ string) string { return fmt.Sprintf("{%d, %d, -1}", n, n/2) },
	"map<text, int>": func(n int, word string) string {
		return fmt.Sprintf("{%s: %d, 'x': %d}", word, n, n+1)
	},
	"map<int, text>":              func(n int, word string) string { return fmt.Sprintf("{%d: %s, -5: 'y'}", n, word) },
	"map<int, frozen<set<text>>>": func(n int, word string) string { return fmt.Sprintf("{%d: {%s, 'z'}}", n, word) },
	"list<text>":                  func(n int, word string) string { return fmt.Sprintf("['%d', %s]", n, word) },
	"frozen<list<int>>":           func(n int, _ string) string { return fmt.Sprintf("[%d, %d]", n, -n) },
	"tuple<int, text>":            func(n int, word string) string { return fmt.Sprintf("(%d, %s)", n, word) },
	"vector<float, 2>":            func(n int, _ string) string { return fmt.Sprintf("[%d, 0.5]", n) },
	`frozen<"Tüp é">`: func(n int, word string) string {
		return fmt.Sprintf(`{"Я": %d, "b b": %s}`, n, word)
	},
	`"Tüp é"`: func(n int, word string) string {
		return fmt.Sprintf(`{"Я": %d, "b b": %s}`, n, word)
	},
}

func newSwapTable(r *rand.Rand) *swapTable {
	names, types := []string{"é", "Я", "名", "😀", "～ x", "aé", "Upper", "ÿ", "a", "b", "z", "é2", "Я 2"},
		slices.Sorted(maps.Keys(swapTypes))
	t := &swapTable{Rand: r}
	r.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	for _, name := range names[:4+r.IntN(len(names)-4)] {
		typ := types[r.IntN(len(types))]
		if r.IntN(5) == 0 {
			typ += " static"
		}
		t.names, t.types = append(t.names, `"`+name+`"`), append(t.types, typ)
	}
	if r.IntN(2) == 0 {
		t.options = ` WITH CLUSTERING ORDER BY ("C" DESC)`
	}
	return t
}

func (s *swapTable) create(table string) string {
	text := "CREATE TABLE ks." + table + ` ("к" text, "C" int, `
	for i, name := range s.names {
		text += name + " " + s.types[i] + ", "
	}
	return text + `PRIMARY KEY ("к", "C"))` + s.options
}

func (s *swapTable) value(typ string) string {
	word := []string{"'a'", "'é'", "'Я名'", "''", "'😀'"}[s.IntN(5)]
	return swapTypes[strings.TrimSuffix(typ, " static")](s.IntN(1000), word)
}

// write is an INSERT or a DELETE.
func (s *swapTable) write(table string) string {
	where := fmt.Sprintf(`"к" = 'ключ %d'`, s.IntN(20))
	row := fmt.Sprintf(`%s AND "C" = %d`, where, s.IntN(10))
	at := 1 + s.IntN(1000)
	i := s.IntN(len(s.names))
	switch s.IntN(12) {
	case 0:
		return fmt.Sprintf("DELETE FROM ks.%s USING TIMESTAMP %d WHERE %s", table, at/3, row)
	case 1:
		return fmt.Sprintf(`DELETE FROM ks.%s USING TIMESTAMP %d WHERE %s AND "C" > 7`, table, at/3, where)
	case 2:
		if strings.HasSuffix(s.types[i], "static") {
			row = where
		}
		return fmt.Sprintf("DELETE %s FROM ks.%s USING TIMESTAMP %d WHERE %s", s.names[i], table, at/3, row)
	}
	names, values := []string{`"к"`, `"C"`}, []string{fmt.Sprintf("'ключ %d'", s.IntN(20)), fmt.Sprint(s.IntN(10))}
	for i, name := range s.names {
		if s.IntN(3) > 0 {
			names, values = append(names, name), append(values, s.value(s.types[i]))
		}
	}
	return fmt.Sprintf("INSERT INTO ks.%s (%s) VALUES (%s) USING TIMESTAMP %d", table, strings.Join(names, ", "),
		strings.Join(values, ", "), at)
}

// TestPeerSwapsFiles exchanges SSTables with Cassandra in both directions, for tables with column names in any script.
// Both sides must return the same rows.
func TestPeerSwapsFiles(t *testing.T) {
	const writes = 100
	c := peer.Start(t, peer.Options{})
	conn, err := client.Connect(t.Context(), net.JoinHostPort(c.Address(), "9042"),
		client.Config{Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			return (&net.Dialer{Timeout: time.Minute}).DialContext(ctx, "tcp", addr)
		}})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	theirs, dir := &running{Conn: conn, t: t}, t.TempDir()
	open := func() *running {
		return start(t, vfs.NewReal(), "data_file_directories="+dir+"/data", "commitlog_directory="+dir+"/log")
	}
	ours := open()
	for _, side := range []*running{ours, theirs} {
		side.cql(keyspaceKS, `CREATE TYPE ks."Tüp é" ("Я" int, "b b" text)`)
	}
	r := rand.New(rand.NewPCG(*swapSeed, 3))
	var all []*swapTable
	for i := range *swapCount {
		s := newSwapTable(r)
		all = append(all, s)
		for _, name := range []string{"ours", "theirs"} {
			table := fmt.Sprint(name, i)
			ours.cql(s.create(table))
			theirs.cql(s.create(table))
			from := map[string]*running{"ours": ours, "theirs": theirs}[name]
			for range writes {
				from.cql(s.write(table))
			}
		}
	}

	if code, body := ours.ask("/snapshots", `{"name": "swap", "keyspaces": ["ks"]}`); code != 200 {
		t.Fatalf("/snapshots returned %d %s, want 200", code, body)
	}
	for i, s := range all {
		table := fmt.Sprint("ours", i)
		snapshot := onlyDir(t, filepath.Join(dir, "data/ks", table+"-*/snapshots/swap"))
		dump := c.Tool(t, "SSTableExport", onlyDir(t, snapshot+"/*-Data.db"))
		if missing := slices.IndexFunc(s.names, func(name string) bool {
			return !strings.Contains(dump, `"name" : `+strconv.Quote(types.QuoteName(strings.Trim(name, `"`))))
		}); missing >= 0 {
			t.Errorf("%s: sstabledump does not show column %s", s.create(table), s.names[missing])
		}
		c.Nodetool(t, "import", "ks", table, snapshot)
		if got, want := theirs.cql("SELECT * FROM ks."+table), ours.cql("SELECT * FROM ks."+table); got != want {
			t.Errorf("%s\nCassandra reads our files as\n%swant\n%s", s.create(table), got, want)
		}
	}

	c.Nodetool(t, "flush", "ks")
	for i := range all {
		copyFiles(t, onlyDir(t, fmt.Sprintf("%s/ks/theirs%d-*", c.DataDir(), i)),
			onlyDir(t, fmt.Sprintf("%s/data/ks/theirs%d-*", dir, i)))
		post[report.Empty](ours, "/refresh", fmt.Sprintf(`{"keyspace": "ks", "table": "theirs%d"}`, i))
	}
	ours.stop()
	ours = open()
	for i, s := range all {
		table := fmt.Sprint("theirs", i)
		if got, want := ours.cql("SELECT * FROM ks."+table), theirs.cql("SELECT * FROM ks."+table); got != want {
			t.Errorf("%s\nwe read Cassandra's files as\n%swant\n%s", s.create(table), got, want)
		}
	}
}

// copyFiles copies the SSTables of a directory.
func copyFiles(t *testing.T, from, to string) {
	t.Helper()
	files, err := filepath.Glob(from + "/nb-*")
	if err != nil || len(files) == 0 {
		t.Fatalf("SSTable files in %s = %v, %v, want at least one", from, files, err)
	}
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err == nil {
			err = os.WriteFile(filepath.Join(to, filepath.Base(file)), b, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// onlyDir returns the only path that matches a pattern.
func onlyDir(t *testing.T, pattern string) string {
	t.Helper()
	found, err := filepath.Glob(pattern)
	if err != nil || len(found) != 1 {
		t.Fatalf("Glob(%q) = %v, %v, want exactly one match", pattern, found, err)
	}
	return found[0]
}
