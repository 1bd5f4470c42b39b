// Package suite tests a node with gocql 1, the Go driver before 2025, and its default settings: protocol v4, with every
// statement prepared. The runner in internal/test/clients passes the node's address in HELENUS_CQL. The suite also
// passes against Apache Cassandra; the one for version 2 covers more. It is a separate module, so that the driver does
// not become a dependency of the product.
package suite

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/gocql/gocql"
)

func connect(t *testing.T, change func(*gocql.ClusterConfig)) *gocql.Session {
	t.Helper()
	host, port, err := net.SplitHostPort(os.Getenv("HELENUS_CQL"))
	if err != nil {
		t.Skip("SKIP: HELENUS_CQL is not set")
	}
	cfg := gocql.NewCluster(host)
	if cfg.Port, err = strconv.Atoi(port); err != nil {
		t.Fatal(err)
	}
	change(cfg)
	s, err := cfg.CreateSession()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

func must(t *testing.T, s *gocql.Session, statement string, args ...any) {
	t.Helper()
	if err := s.Query(statement, args...).Exec(); err != nil {
		t.Fatalf("%s %v: %v", statement, args, err)
	}
}

func TestSuite(t *testing.T) {
	first := connect(t, func(*gocql.ClusterConfig) {})
	keyspace := fmt.Sprintf("gocql1_%d", os.Getpid())
	must(t, first, "CREATE KEYSPACE "+keyspace+" WITH replication = {'class': 'SimpleStrategy', "+
		"'replication_factor': "+cmp.Or(os.Getenv("SUITE_RF"), "1")+"}")
	defer must(t, first, "DROP KEYSPACE "+keyspace)
	for name, change := range map[string]func(*gocql.ClusterConfig){
		"default": func(*gocql.ClusterConfig) {},
		"snappy":  func(cfg *gocql.ClusterConfig) { cfg.Compressor = gocql.SnappyCompressor{} },
		"v3":      func(cfg *gocql.ClusterConfig) { cfg.ProtoVersion = 3 },
	} {
		t.Run(name, func(t *testing.T) {
			s := connect(t, func(cfg *gocql.ClusterConfig) {
				cfg.Keyspace = keyspace
				change(cfg)
			})
			values(t, s, name)
			pages(t, s, name)
			statements(t, s, name)
		})
	}
	s := connect(t, func(cfg *gocql.ClusterConfig) { cfg.Keyspace = keyspace })
	meta, err := s.KeyspaceMetadata(keyspace)
	if err != nil || meta.Tables["pages_default"] == nil || len(meta.Tables["pages_default"].ClusteringColumns) != 1 {
		t.Errorf("metadata %+v, %v", meta, err)
	}
}

// values checks that values round-trip. The driver does not support dates, times and small integers in protocol v3.
func values(t *testing.T, s *gocql.Session, name string) {
	table := "CREATE TABLE every_" + name + " (k int PRIMARY KEY"
	marks := "?"
	want := map[string]any{"k": 1}
	names, bound := []string{"k"}, []any{1}
	for i, c := range []struct {
		kind  string
		value any
	}{
		{"bigint", int64(-1 << 62)}, {"text", strings.Repeat("grüße", 300)}, {"list<int>", []int{3, 1, 2}},
		{"map<text, int>", map[string]int{"x": 1}},
		{"uuid", gocql.TimeUUID()}, {"timestamp", time.UnixMilli(1357017420123).UTC()}, {"blob", []byte{0, 255}},
		{"date", time.Date(1969, 7, 20, 0, 0, 0, 0, time.UTC)}, {"time", 5 * time.Hour}, {"smallint", int16(-32768)},
	} {
		if i >= 7 && name == "v3" {
			break
		}
		column := fmt.Sprint("c", i)
		table += ", " + column + " " + c.kind
		marks += ", ?"
		want[column] = c.value
		names, bound = append(names, column), append(bound, c.value)
	}
	must(t, s, table+")")
	must(t, s, "INSERT INTO every_"+name+" ("+strings.Join(names, ", ")+") VALUES ("+marks+")", bound...)
	got := map[string]any{}
	if err := s.Query("SELECT * FROM every_" + name + " WHERE k = 1").MapScan(got); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}

func pages(t *testing.T, s *gocql.Session, name string) {
	must(t, s, "CREATE TABLE pages_"+name+" (k int, c int, v text, PRIMARY KEY (k, c))")
	for from := 0; from < 12_000; from += 500 {
		b := s.NewBatch(gocql.UnloggedBatch)
		for c := from; c < from+500; c++ {
			b.Query("INSERT INTO pages_"+name+" (k, c, v) VALUES (1, ?, ?)", c, strconv.Itoa(c))
		}
		if err := s.ExecuteBatch(b); err != nil {
			t.Fatal(err)
		}
	}
	iter := s.Query("SELECT c, v FROM pages_" + name + " WHERE k = 1").Iter()
	var c, n int
	var v string
	for ; iter.Scan(&c, &v); n++ {
		if c != n || v != strconv.Itoa(n) {
			t.Fatalf("row %d is %d %s", n, c, v)
		}
	}
	if err := iter.Close(); err != nil || n != 12_000 {
		t.Errorf("%d rows, %v", n, err)
	}
}

func statements(t *testing.T, s *gocql.Session, name string) {
	must(t, s, "CREATE TABLE cas_"+name+" (k int PRIMARY KEY, v int)")
	for i := range 2 {
		var k, v int
		applied, err := s.Query("INSERT INTO cas_"+name+" (k, v) VALUES (?, ?) IF NOT EXISTS", 1, i).ScanCAS(&k, &v)
		if err != nil || applied != (i == 0) {
			t.Errorf("insert %d: %v %v", i, applied, err)
		}
	}
	err := s.Query("SELECT * FROM nope").Exec()
	if failed, ok := err.(gocql.RequestError); !ok || failed.Code() != gocql.ErrCodeInvalid ||
		failed.Message() != "table nope does not exist" {
		t.Errorf("a missing table: %v", err)
	}
}
