//go:build linux

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
)

// stormKinds returns each kind of request. The plain, indexed and view writes and the batches insert their keys into
// the table with the name of the kind.
func stormKinds() []stormKind {
	const (
		write = 2 * time.Second
		read  = 5 * time.Second
		scan  = 10 * time.Second
	)
	create := func(table string, more ...string) []string {
		return append(
			[]string{"CREATE TABLE storm." + table + " (k bigint PRIMARY KEY, v timeuuid, pad text)"},
			more...)
	}
	insert := func(table string) string {
		return "INSERT INTO storm." + table + " (k, v, pad) VALUES (?, now(), '" + strings.Repeat("x", 100) + "')"
	}
	among := func(keys int64) func(int64) int64 { return func(n int64) int64 { return n % keys } }

	return []stormKind{
		{name: "plain", schema: create("plain"), statement: insert("plain"), timeout: write, depth: 256},
		{name: "unprepared", schema: create("unprepared"), statement: insert("unprepared"), isUnprepared: true,
			timeout: write, depth: 256},
		{name: "indexed", schema: create("indexed", "CREATE INDEX ON storm.indexed (v) USING 'sai'"),
			statement: insert("indexed"), timeout: write, depth: 256},
		{name: "viewed", schema: create("viewed", "CREATE MATERIALIZED VIEW storm.by_v AS SELECT * FROM storm.viewed "+
			"WHERE v IS NOT NULL AND k IS NOT NULL PRIMARY KEY (v, k)"), statement: insert("viewed"), timeout: write,
			depth: 32},
		{
			name:      "batches",
			schema:    create("batches"),
			statement: insert("batches"),
			batch:     3,
			timeout:   write,
			depth:     128,
		},
		{name: "lwt_few", schema: create("lwt_few"), key: among(4), timeout: write, depth: 4,
			statement: "UPDATE storm.lwt_few SET pad = 'x' WHERE k = ? IF v = null"},
		{name: "lwt_many", schema: create("lwt_many"), statement: insert("lwt_many") + " IF NOT EXISTS", timeout: write,
			depth: 64},
		{
			name:      "counters",
			schema:    []string{"CREATE TABLE storm.counters (k bigint PRIMARY KEY, n counter)"},
			statement: "UPDATE storm.counters SET n = n + 1 WHERE k = ?",
			key:       among(10_000),
			timeout:   read,
			depth:     256,
		},
		{name: "reads", statement: "SELECT * FROM storm.rows WHERE k = ?", key: among(stormRows), rows: stormRows,
			timeout: read, depth: 256},
		{name: "scans", statement: "SELECT count(*) FROM storm.rows WHERE token(k) > ?", rows: stormRows,
			key: func(int64) int64 { return -1 << 63 }, timeout: scan, depth: 4},
	}
}

// stormRows is the number of rows that the reads and scans of a storm read.
const stormRows = 5000

func stormKindNamed(name string) stormKind {
	all := stormKinds()
	return all[slices.IndexFunc(all, func(k stormKind) bool { return k.name == name })]
}

// lightKinds returns the requests of an application that shares a cluster with a storm.
func lightKinds() []stormKind {
	return []stormKind{
		{schema: []string{"CREATE TABLE IF NOT EXISTS storm.light (k bigint PRIMARY KEY)"},
			statement: "INSERT INTO storm.light (k) VALUES (?)"},
		{statement: "SELECT k FROM storm.light WHERE k = ?"},
	}
}

// create creates the tables of a kind, and the rows that it reads.
func (k stormKind) create(t *testing.T, opts stormOptions) {
	t.Helper()
	c := opts.connect(t, opts.addresses[0])
	defer c.Close()

	common := []string{
		fmt.Sprintf("CREATE KEYSPACE IF NOT EXISTS storm WITH replication = {'class': 'NetworkTopologyStrategy', "+
			"'replication_factor': %d}", len(opts.addresses)),
		"CREATE TABLE IF NOT EXISTS storm.rows (k bigint PRIMARY KEY, pad text)",
	}
	for _, text := range slices.Concat(common, k.schema) {
		if _, err := c.Query(t.Context(), text); err != nil {
			t.Fatalf("%s: %v", text, err)
		}
	}
	awaitSchemaAgreement(t, opts)

	if k.rows == 0 {
		return
	}
	fill := stormKind{statement: "INSERT INTO storm.rows (k, pad) VALUES (?, '" + strings.Repeat("x", 100) + "')",
		key: func(n int64) int64 { return n % k.rows }}
	s := newStorm(t, fill, helenus.All, opts)
	defer s.close()
	for s.next.Load() < k.rows {
		s.saturate(time.Second, 16)
	}
	if all := s.collect(); len(all.with(stormSucceeded)) < len(all) {
		t.Fatal("cannot write the rows to read")
	}
}

// awaitSchemaAgreement waits until all nodes have the same schema, and accept the login.
func awaitSchemaAgreement(t *testing.T, opts stormOptions) {
	t.Helper()
	eventually(t, "schema agreement", func() bool {
		versions := map[string]bool{}
		for _, address := range opts.addresses {
			c, err := opts.dial(t.Context(), address)
			if err != nil {
				return false
			}
			rows := must(must(c.Query(t.Context(), "SELECT schema_version FROM system.local")).All())
			versions[string(rows[0][0])] = true
			c.Close()
		}
		return len(versions) == 1
	})
}
