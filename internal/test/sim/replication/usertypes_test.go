package replication

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// TestIndexesAfterAlterType: indexes find the rows that use a new field, before and after the next flush.
func TestIndexesAfterAlterType(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1}, func(r *harness.Cluster) {
		const value = "{city: 'Oslo', zip: 150}"
		n := r.Nodes[0]
		r.Define("CREATE TYPE ks.addr (city text)", "CREATE TYPE ks.person (home frozen<addr>)",
			"CREATE TABLE ks.t (k int PRIMARY KEY, a frozen<addr>, s set<frozen<addr>>, m map<int, frozen<addr>>, "+
				"p frozen<person>)",
			"CREATE INDEX ON ks.t (a)", "CREATE INDEX ON ks.t (s) USING 'sai'", "CREATE INDEX ON ks.t (entries(m))",
			"CREATE INDEX ON ks.t (p)")
		insert := "INSERT INTO ks.t (k, a, s, m, p) VALUES (%d, %s, {%[2]s}, {1: %[2]s}, {home: %[2]s})"
		r.Must(n, helenus.One, fmt.Sprintf(insert, 1, "{city: 'Oslo'}"), "ALTER TYPE ks.addr ADD zip int",
			fmt.Sprintf(insert, 2, value))
		for range 2 {
			for _, where := range []string{"a = %s", "s CONTAINS %s", "m[1] = %s", "p = {home: %s}"} {
				r.Want(n, helenus.One, "SELECT k FROM ks.t WHERE "+fmt.Sprintf(where, value), "2")
				r.Want(n, helenus.One, "SELECT k FROM ks.t WHERE "+fmt.Sprintf(where, "{city: 'Oslo'}"), "1")
			}
			r.Operate(n, "/flush", "{}")
			r.RunFor(time.Second)
		}
	})
}

// TestCoordinatorWithOlderType: to a node that has missed an ALTER TYPE, the clustering keys {a: 1} and {a: 1, b: 1}
// look the same. Its requests must fail instead of merging the two rows.
func TestCoordinatorWithOlderType(t *testing.T) {
	const insert = "INSERT INTO ks.t (k, c, v) VALUES (1, {a: 1, b: 1}, 'new')"
	for _, test := range []struct{ name, write, request string }{
		{"read repair", insert, "SELECT v FROM ks.t WHERE k = 1 ORDER BY c DESC LIMIT 1"},
		{"Paxos", insert + " IF NOT EXISTS", "UPDATE ks.t SET w = 1 WHERE k = 1 AND c = {a: 1} IF EXISTS"},
	} {
		t.Run(test.name, func(t *testing.T) {
			harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 3, Racks: 3}), func(r *harness.Cluster) {
				first, behind := r.Nodes[0], r.Nodes[2]
				r.Define("CREATE TYPE ks.u (a int)",
					"CREATE TABLE ks.t (k int, c frozen<u>, v text, w int, PRIMARY KEY (k, c))")
				r.Must(first, helenus.All, "INSERT INTO ks.t (k, c, v) VALUES (1, {a: 1}, 'old')",
					"INSERT INTO ks.t (k, c, v) VALUES (2, {a: 1}, 'old')")
				behind.Hold(harness.MetadataLogFiles)
				r.Must(first, helenus.Quorum, "ALTER TYPE ks.u ADD b int", test.write,
					"INSERT INTO ks.t (k, c, v) VALUES (2, {a: 1, b: null}, 'new')")
				r.RunFor(5 * time.Second)
				_, err := r.Query(behind, helenus.Quorum, test.request)
				if !strings.Contains(fmt.Sprint(err), "more fields than its type") {
					t.Errorf("the request through the node with the older type: %v", err)
				}
				// A new field that is null does not change a value.
				r.Want(behind, helenus.Quorum, "SELECT v FROM ks.t WHERE k = 2", "'new'")
				behind.Hold()
				r.RunFor(10 * time.Second)
				got, err := r.Query(behind, helenus.All, "SELECT c.b, v FROM ks.t WHERE k = 1")
				if want := "null 'old'\n1 'new'"; err != nil || got != want {
					t.Errorf("got %q, %v; want %q", got, err, want)
				}
			})
		})
	}
}

// TestProposerWithoutNewColumn: to a node that has missed an ALTER TABLE, a row that has only the new column would seem
// not to exist.
func TestProposerWithoutNewColumn(t *testing.T) {
	harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 3, Racks: 3}), func(r *harness.Cluster) {
		first, behind := r.Nodes[0], r.Nodes[2]
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)")
		behind.Hold(harness.MetadataLogFiles)
		r.Must(first, helenus.Quorum, "ALTER TABLE ks.t ADD w int", "UPDATE ks.t SET w = 1 WHERE k = 1 IF w = null")
		r.RunFor(5 * time.Second)
		const insert = "INSERT INTO ks.t (k, v) VALUES (1, 1) IF NOT EXISTS"
		if _, err := r.Query(behind, helenus.Quorum, insert); !strings.Contains(fmt.Sprint(err), "does not know yet") {
			t.Errorf("the transaction through the node with the older table: %v", err)
		}
		behind.Hold()
		r.RunFor(10 * time.Second)
		r.Must(behind, helenus.Quorum, insert)
		r.Want(behind, helenus.All, "SELECT v, w FROM ks.t WHERE k = 1", "null 1")
	})
}

// TestCoordinatorCatchesUpWithAlter: a statement that meets rows of a later definition runs again once its coordinator
// has that definition.
func TestCoordinatorCatchesUpWithAlter(t *testing.T) {
	harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 3, Racks: 3}), func(r *harness.Cluster) {
		first, behind := r.Nodes[0], r.Nodes[2]
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int, l list<int>, old int)", "ALTER TABLE ks.t DROP old")
		for k, test := range []struct {
			column       string
			level        helenus.Consistency
			text, result string
		}{
			{"a", helenus.Quorum, "SELECT k, v FROM ks.t WHERE k = %d", "0 null"},
			{"b", helenus.Serial, "SELECT k, v FROM ks.t WHERE k = %d", "1 null"},
			{"c", helenus.Quorum, "SELECT count(*) FROM ks.t WHERE token(k) >= token(%d) AND token(k) <= token(2)", "1"},
			{"d", helenus.Quorum, "UPDATE ks.t SET l = l + [1] WHERE k = %d IF EXISTS", "true"},
			{"old", helenus.Quorum, "UPDATE ks.t SET l = l + [1] WHERE k = %d IF EXISTS", "true"},
		} {
			behind.Hold(harness.MetadataLogFiles)
			r.Must(first, helenus.Quorum, "ALTER TABLE ks.t ADD "+test.column+" int",
				fmt.Sprintf("UPDATE ks.t SET %s = 1 WHERE k = %d", test.column, k))
			r.RunFor(5 * time.Second)
			r.At(300*time.Millisecond, "it learns", func() { behind.Hold() })
			r.Want(behind, test.level, fmt.Sprintf(test.text, k), test.result)
			r.RunFor(5 * time.Second)
		}
		r.Want(first, helenus.All, "SELECT l FROM ks.t WHERE k IN (3, 4)", "[1]\n[1]")
	})
}

// TestConditionOnDroppedColumn: a coordinator that has missed a DROP must not find the column to be null.
func TestConditionOnDroppedColumn(t *testing.T) {
	harness.Run(t, 1, harness.WithoutHints(sim.Layout{Nodes: 3, Racks: 3}), func(r *harness.Cluster) {
		first, behind := r.Nodes[0], r.Nodes[2]
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int, a int, b int)")
		r.Must(first, helenus.All, "UPDATE ks.t SET a = 1, b = 1 WHERE k = 0", "UPDATE ks.t SET b = 1 WHERE k = 1")
		missDrop := func(column string) {
			behind.Hold(harness.MetadataLogFiles)
			r.Must(first, helenus.Quorum, "ALTER TABLE ks.t DROP "+column)
			r.RunFor(5 * time.Second)
			r.At(300*time.Millisecond, "it learns", func() { behind.Hold() })
		}
		missDrop("a")
		r.Want(behind, helenus.Serial, "SELECT * FROM ks.t WHERE k = 0", "0 1 null")
		r.RunFor(5 * time.Second)
		missDrop("b")
		r.Want(behind, helenus.Quorum, "UPDATE ks.t SET v = 1 WHERE k = 1 IF EXISTS", "false")
	})
}

// TestViewKeyedByAlteredType: values from before and after an ALTER TYPE are equal, although their bytes differ.
func TestViewKeyedByAlteredType(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1}, func(r *harness.Cluster) {
		const insert = "INSERT INTO ks.t (k, v) VALUES (%d, [{a: 1}])"
		n := r.Nodes[0]
		r.Define("CREATE TYPE ks.u (a int)", "CREATE TABLE ks.t (k int PRIMARY KEY, v frozen<list<u>>)")
		r.Must(n, helenus.One, fmt.Sprintf(insert, 1), "ALTER TYPE ks.u ADD b int", fmt.Sprintf(insert, 2))
		r.Define("CREATE MATERIALIZED VIEW ks.byv AS SELECT * FROM ks.t WHERE k IS NOT NULL AND v IS NOT NULL " +
			"PRIMARY KEY (v, k)")
		r.RunFor(10 * time.Second)
		const count = "SELECT count(*) FROM ks.byv WHERE v = [{a: 1}]"
		r.Want(n, helenus.One, count, "2")
		r.Must(n, helenus.One, fmt.Sprintf(insert, 1))
		r.Want(n, helenus.One, count, "2")
		r.Must(n, helenus.One, "DELETE FROM ks.t WHERE k = 1")
		r.Want(n, helenus.One, "SELECT k FROM ks.byv", "2")

		// A driver that has the old definition of the type binds values without the new field.
		list := n.State().Schema.Find("ks", "t").Column("v").Type
		short := types.EncodeCollection(list, [][]byte{types.EncodeFields([][]byte{types.AppendInt(nil, 1)})})
		r.Do("asker", func(a *sim.Actor) error {
			bind := func(req *proto.Request) {
				req.Params.Consistency = helenus.One
				req.Params.Values = []proto.Value{{Bytes: short}}
			}
			res, err := r.Request(a, n, bind, "SELECT k FROM ks.byv WHERE v = ?")
			if err != nil {
				return err
			}
			got, err := harness.FormatRows(res)
			if err == nil && got != "2" {
				return fmt.Errorf("a lookup by a value without the new field returned %q", got)
			}
			return err
		})
	})
}
