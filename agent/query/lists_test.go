package query

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/schema"
)

// These tests guard what BenchmarkLists of package agent measures, with counts and comparisons instead of times.

// listOf joins count copies of an item, in which # stands for the number of the copy.
func listOf(count int, item, separator string) string {
	items := make([]string, count)
	for i := range items {
		items[i] = strings.ReplaceAll(item, "#", fmt.Sprint(i))
	}
	return strings.Join(items, separator)
}

func TestListsAllocateLinearly(t *testing.T) {
	table := func(n int, column string) string {
		return "CREATE TABLE w (p int PRIMARY KEY, " + listOf(n, column, ",") + ")"
	}
	wideKey := func(n int) string {
		return "CREATE TABLE w (p int, " + listOf(n, "c# int", ",") + ", PRIMARY KEY (p, " + listOf(n, "c#", ",") + "))"
	}
	longRow := func(n int) []string {
		return []string{"CREATE TABLE w (p int PRIMARY KEY, l list<int>, s set<int>)",
			"INSERT INTO w (p, l, s) VALUES (0, [" + numberList(n) + "], {" + numberList(n) + "})"}
	}
	batch := func(n int, statement string) string {
		return "BEGIN BATCH " + listOf(n, statement, ";") + " APPLY BATCH"
	}

	// The last statement of each case is measured.
	for name, statements := range map[string]func(n int) []string{
		"add": func(n int) []string {
			return []string{table(1, "u int"), "ALTER TABLE w ADD (" + listOf(n, "v# int", ",") + ")"}
		},
		"drop": func(n int) []string {
			return []string{table(n, "v# int"), "ALTER TABLE w DROP (" + listOf(n, "v#", ",") + ")"}
		},
		"rename": func(n int) []string {
			return []string{wideKey(n), "ALTER TABLE w RENAME " + listOf(n, "c# TO d#", " AND ")}
		},
		"counters": func(n int) []string {
			return []string{table(n, "v# counter"), "UPDATE w SET " + listOf(n, "v# = v# + 1", ",") + " WHERE p = 0"}
		},
		"tuple slice": func(n int) []string {
			return []string{wideKey(n),
				"SELECT p FROM w WHERE p = 0 AND (" + listOf(n, "c#", ",") + ") > (" + numberList(n) + ")"}
		},
		"slices": func(n int) []string { return append(longRow(n), "SELECT "+listOf(n, "s[#..#]", ",")+" FROM w") },
		"conditions": func(n int) []string {
			return append(longRow(n), "UPDATE w SET s = null WHERE p = 0 IF "+listOf(n, "l[#] = #", " AND "))
		},
		"batch": func(n int) []string {
			return []string{table(n, "v# int"), batch(n, "UPDATE w SET v# = 1 WHERE p = 0")}
		},
		"conditional batch": func(n int) []string {
			return []string{table(n, "v# int"), batch(n, "UPDATE w SET v# = 1 WHERE p = 0 IF EXISTS")}
		},
	} {
		allocated := func(n int) uint64 {
			to := session(t)
			var last uint64
			for _, text := range statements(n) {
				last = allocatedBy(func() { mustRun(t, to, text) })
			}
			return last
		}
		if short, long := allocated(100), allocated(1000); long > 25*short {
			t.Errorf("%s: %d bytes for 100 items, but %d for 1,000", name, short, long)
		}
	}
}

// A frozen value is scanned, while the parts of a non-frozen one are looked up in its cells.
func TestPartsOfCellsMatchFrozenValues(t *testing.T) {
	to := session(t)
	mustRun(t, to, "CREATE TYPE u (f0 int, f1 int, f2 int, f3 int)")
	mustRun(t, to, "CREATE TABLE cells (p int PRIMARY KEY, v int, l list<int>, s set<int>, m map<int, int>, u u)")
	mustRun(t, to, "CREATE TABLE whole (p int PRIMARY KEY, v int, l frozen<list<int>>, s frozen<set<int>>, "+
		"m frozen<map<int, int>>, u frozen<u>)")

	r := rand.New(rand.NewPCG(1, 1))
	// fill replaces each ? with a random number, and each # with one that is not negative.
	fill := func(text string) string {
		for strings.ContainsAny(text, "?#") {
			text = strings.Replace(text, "?", fmt.Sprint(r.IntN(9)-4), 1)
			text = strings.Replace(text, "#", fmt.Sprint(r.IntN(4)), 1)
		}
		return text
	}
	for range 100 {
		for _, text := range []string{
			"INSERT INTO %s (p, l, s, m, u) VALUES (0, [?, ?, ?], {?, ?, ?, 9}, {?: #, ?: #, 9: #}, {f#: #})",
			"SELECT s[?], m[?], u.f#, s[?..], m[?..9], m[?..][?] FROM %s",
			"SELECT p FROM %s WHERE s CONTAINS ? ALLOW FILTERING",
			"SELECT p FROM %s WHERE m CONTAINS KEY ? ALLOW FILTERING",
			"SELECT p FROM %s WHERE s NOT CONTAINS ? ALLOW FILTERING",
			"UPDATE %s SET v = 0 WHERE p = 0 IF m[?] = #",
			"UPDATE %s SET v = 0 WHERE p = 0 IF l[#] >= ?",
			"UPDATE %s SET v = 0 WHERE p = 0 IF u.f# = null",
			"UPDATE %s SET v = 0 WHERE p = 0 IF s CONTAINS ?",
			"UPDATE %s SET v = 0 WHERE p = 0 IF m CONTAINS KEY ?",
			"UPDATE %s SET v = 0 WHERE p = 0 IF m CONTAINS #",
		} {
			text = fill(text)
			got := mustRun(t, to, fmt.Sprintf(text, "cells")).rows
			want := mustRun(t, to, fmt.Sprintf(text, "whole")).rows
			if strings.HasPrefix(text, "UPDATE") { // only [applied] is comparable
				got[0], want[0] = got[0][:1], want[0][:1]
			}
			if !reflect.DeepEqual(got, want) {
				t.Fatalf("%s: got %x, want %x", text, got, want)
			}
		}
	}
}

func TestRenamesMatchSingleRenames(t *testing.T) {
	renames := []string{"a TO x", "b TO a", "x TO b", "p TO x", "x TO q"}
	describe := func(statements ...string) string {
		to := session(t)
		mustRun(t, to, "CREATE TABLE w (p int, a int, b text, v int, PRIMARY KEY (p, a, b))")
		mustRun(t, to, "CREATE MATERIALIZED VIEW x AS SELECT * FROM w WHERE p IS NOT NULL AND a = 1 AND "+
			"b IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, b, a, p)")
		mustRun(t, to, "CREATE TYPE u (p int, a int, b text)")
		mustRun(t, to, "COMMENT ON COLUMN w.a IS 'first'")
		mustRun(t, to, "COMMENT ON FIELD u.b IS 'second'")
		published := to.meta.State().Schema.Keyspaces["q"]
		before := definitionsOf(published)

		for _, text := range statements {
			mustRun(t, to, "ALTER TABLE w RENAME "+text)
			mustRun(t, to, "ALTER TYPE u RENAME "+text)
		}
		if after := definitionsOf(published); after != before {
			t.Errorf("the earlier schema has changed:\n%s", after)
		}
		return definitionsOf(to.meta.State().Schema.Keyspaces["q"])
	}
	if got, want := describe(strings.Join(renames, " AND ")), describe(renames...); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func definitionsOf(ks *schema.Keyspace) string {
	base := ks.Tables["w"]
	return fmt.Sprintln(base.CreateStatement(false), ks.Tables["x"].CreateViewStatement(base, false),
		schema.CreateTypeStatement(ks.Types["u"]), ks.Notes)
}

// Each of these statements has a product of two lists, which the node cannot avoid.
func TestProductsOfListsStopAtDeadline(t *testing.T) {
	to := session(t)
	mustRun(t, to, "CREATE TABLE w (p int, c int, v int, l list<int>, m frozen<map<int, int>>, PRIMARY KEY (p, c))")
	mustRun(t, to, "INSERT INTO w (p, c, l, m) VALUES (0, 0, ["+numberList(200)+"], {"+listOf(200, "#: #", ",")+"})")

	for _, a := range []ask{
		{text: "SELECT " + listOf(50, "m[#]", ",") + " FROM w"},
		{text: "UPDATE w SET v = 0 WHERE p = 0 AND c = 0 IF " + listOf(50, "m[#] = #", " AND ")},
		{text: "UPDATE w SET v = 0 WHERE p IN (" + numberList(20) + ") AND c IN (" + listOf(200, "0", ",") + ")"},
		{text: "BEGIN BATCH " + listOf(2, "UPDATE w SET l[#] = 0 WHERE p = 0 AND c = 0", ";") + " APPLY BATCH"},
	} {
		to.engine.opts.RequestTimeout = func() time.Duration { return time.Hour }
		id := mustPrepare(t, to, a.text).id
		to.engine.opts.RequestTimeout = func() time.Duration { return 0 }
		writes := to.replica.writes
		got := to.do(ask{verb: VerbExecute, id: id, cl: helenus.One, serial: helenus.Serial, now: epoch})
		if got.err == nil || !strings.Contains(got.err.Message, "request_timeout") || to.replica.writes != writes {
			t.Errorf("%.60s: %.200v after %d writes", a.text, got.err, to.replica.writes-writes)
		}
	}
}

func TestTooManyColumnsAreRefusedFirst(t *testing.T) {
	text := "CREATE TABLE w (p int PRIMARY KEY, " + listOf(1<<16, "v# int", ",") + ")"
	got := session(t).do(ask{verb: VerbPrepare, text: text})
	if got.err == nil || !strings.Contains(got.err.Message, "65537 columns, and the limit is 65535") {
		t.Errorf("got %.200v", got.err)
	}
}

// The second table has a column at a position that the first lacks.
func TestConditionalBatchOnTablesOfDifferentWidths(t *testing.T) {
	to := session(t)
	mustRun(t, to, "CREATE TABLE w (k int PRIMARY KEY, a int, b int, c int)")
	got := to.do(ask{cl: helenus.One, serial: helenus.Serial, text: "BEGIN BATCH " +
		"UPDATE t SET v = 'a' WHERE k = 0 IF v = null; UPDATE w SET a = 1 WHERE k = 0 IF c = 1 APPLY BATCH"})
	if got.err == nil || got.err.Message != "Batch with conditions cannot span multiple tables" {
		t.Errorf("got %v", got.err)
	}
}
