package agent

import (
	"cmp"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/internal/test/cputime"
	"helenus/internal/vfs/vfstest"
)

// listCase is a statement with a list of any length. In its texts, «item|separator» stands for the list, and # for the
// number of an item. Bind markers get their own numbers as values.
type listCase struct {
	name string
	// setup has statements, separated by line breaks, that run first and are not measured.
	setup     string
	statement string
	// document, if it is set, is the value of the only bind marker.
	document string
	// lengthMax is the longer of the two measured lengths, if a limit of the node rules out listLength.
	lengthMax int
	// refusal is a part of the error, for a statement that is invalid at any length.
	refusal string
}

// listLength is the longer of the two lengths at which a list is measured.
const listLength = 10_000

// The setups that several cases share.
const (
	narrowTable = "CREATE TABLE t (p int, c int, v int, l list<int>, s set<int>, m map<int, int>, PRIMARY KEY (p, c))"
	manyRows    = "BEGIN BATCH «INSERT INTO t (p, c, v, l) VALUES (0, #, #, [#])|; » APPLY BATCH"
	longTable   = narrowTable + "\n" + manyRows
	longRow     = narrowTable + "\nINSERT INTO t (p, c, l, s, m) VALUES (0, 0, [«#|, »], {«#|, »}, {«#: #|, »})"
	wideTable   = "CREATE TABLE t (p int PRIMARY KEY, «v# int|, »)"
	wideRow     = wideTable + "\nINSERT INTO t (p, «v#|, ») VALUES (0, «#|, »)"
	wideKey     = "CREATE TABLE t (p int, «c# int|, », v int, PRIMARY KEY (p, «c#|, »))"
	wideType    = "CREATE TYPE u («f# int|, »)\nCREATE TABLE t (p int PRIMARY KEY, v u)"
	wideValue   = wideType + "\nINSERT INTO t (p, v) VALUES (0, {«f#: #|, »})"
	counters    = "CREATE TABLE t (p int PRIMARY KEY, v counter)"
	viewOfTable = "CREATE MATERIALIZED VIEW w AS SELECT * FROM t WHERE p IS NOT NULL PRIMARY KEY (p)"
)

func selectLists() []listCase {
	return []listCase{
		{name: "selectors", setup: wideRow, statement: "SELECT «v#|, » FROM t"},
		{name: "star", setup: wideRow, statement: "SELECT * FROM t"},
		{name: "json", setup: wideRow, statement: "SELECT JSON * FROM t"},
		{name: "aggregates", setup: wideRow, statement: "SELECT «max(v#)|, » FROM t"},
		{name: "writetimes", setup: wideRow, statement: "SELECT «writetime(v#)|, » FROM t"},
		{name: "elements", setup: longRow, statement: "SELECT «m[#]|, » FROM t"},
		{name: "slices", setup: longRow, statement: "SELECT «s[#..#]|, » FROM t"},
		{name: "element_writetimes", setup: longRow, statement: "SELECT «writetime(m[#])|, » FROM t"},
		{name: "fields", setup: wideValue, statement: "SELECT «v.f#|, » FROM t"},
		{name: "list_literal", setup: wideRow, statement: "SELECT [«v#|, »] FROM t"},
		{name: "tuple_literal", setup: wideRow, statement: "SELECT («v#|, ») FROM t"},
		{name: "arguments", setup: narrowTable, statement: "SELECT max(«v|, ») FROM t", refusal: "argument"},
		{name: "operators", setup: longRow, statement: "SELECT «c| + » FROM t", lengthMax: 500},
		{name: "in_partitions", setup: longTable, statement: "SELECT v FROM t WHERE p IN («?|, ») AND c = 0"},
		{name: "in_named", setup: longTable, statement: "SELECT v FROM t WHERE p = 0 AND c IN («:m#|, »)"},
		{name: "in_rows", setup: longTable, statement: "SELECT v FROM t WHERE p = 0 AND c IN («#|, »)"},
		{name: "in_rows_reversed", setup: longTable,
			statement: "SELECT v FROM t WHERE p = 0 AND c IN («#|, ») ORDER BY c DESC"},
		{name: "in_tuples", setup: longTable, statement: "SELECT v FROM t WHERE p = 0 AND (c) IN («(#)|, »)"},
		{name: "not_in_rows", setup: longTable, statement: "SELECT v FROM t WHERE p = 0 AND c NOT IN («#0|, »)"},
		{name: "in_filter", setup: longTable, statement: "SELECT v FROM t WHERE v IN («-#|, ») ALLOW FILTERING"},
		{name: "not_in_filter", setup: longTable,
			statement: "SELECT v FROM t WHERE v NOT IN («#|, ») ALLOW FILTERING"},
		{name: "in_system_table", setup: wideTable,
			statement: "SELECT type FROM system_schema.columns WHERE keyspace_name = 'ks' AND table_name = 't' " +
				"AND column_name IN («'v#'|, »)"},
		{name: "in_index", setup: narrowTable + "\nCREATE INDEX ON t (v) USING 'sai'\n" + manyRows,
			statement: "SELECT v FROM t WHERE v IN («#|, ») ALLOW FILTERING"},
		{name: "relations", setup: wideRow, statement: "SELECT p FROM t WHERE «v# = #| AND » ALLOW FILTERING",
			lengthMax: 1000},
		{name: "contains", setup: longRow, statement: "SELECT p FROM t WHERE «s CONTAINS #| AND » ALLOW FILTERING",
			lengthMax: 1000},
		{name: "tuple_columns", setup: wideKey, statement: "SELECT v FROM t WHERE p = 0 AND («c#|, ») = («#|, »)"},
		{name: "tuple_slice", setup: wideKey, statement: "SELECT v FROM t WHERE p = 0 AND («c#|, ») > («#|, »)",
			lengthMax: 2000},
		{name: "token_columns", setup: "CREATE TABLE t («p# int|, », PRIMARY KEY ((«p#|, »)))",
			statement: "SELECT DISTINCT «p#|, » FROM t WHERE token(«p#|, ») > token(«?|, »)", lengthMax: 5000},
		{name: "group_by", setup: wideKey, statement: "SELECT v FROM t GROUP BY p, «c#|, »"},
		{name: "order_by", setup: wideKey, statement: "SELECT v FROM t WHERE p = 0 ORDER BY «c#|, »"},
		{name: "index_hints", setup: narrowTable + "\nCREATE INDEX i ON t (v)",
			statement: "SELECT v FROM t WHERE v = 0 WITH included_indexes = {«i|, »}"},
		{name: "describe", setup: wideTable + "\nALTER TABLE t DROP («v#|, »)",
			statement: "DESCRIBE TABLE t WITH INTERNALS"},
	}
}

func writeLists() []listCase {
	const row = " WHERE p = 0 AND c = 0"
	return []listCase{
		{name: "columns", setup: wideTable, statement: "INSERT INTO t (p, «v#|, ») VALUES (0, «?|, »)"},
		{name: "json_columns", setup: wideTable, statement: `INSERT INTO t JSON '{"p": 0, «"v#": #|, »}'`},
		{name: "json_marker", setup: wideTable, statement: "INSERT INTO t JSON ?", document: `{"p": 0, «"v#": #|, »}`},
		{name: "json_fields", setup: wideType, statement: `INSERT INTO t JSON '{"p": 0, "v": {«"f#": #|, »}}'`},
		{name: "collections", setup: narrowTable,
			statement: "INSERT INTO t (p, c, l, s, m) VALUES (0, 0, [«#|, »], {«-#|, »}, {«-#: ?|, »})"},
		{name: "tuple", setup: "CREATE TABLE t (p int PRIMARY KEY, v tuple<«int|, »>)",
			statement: "INSERT INTO t (p, v) VALUES (0, («?|, »))"},
		{name: "user_type", setup: wideType, statement: "INSERT INTO t (p, v) VALUES (0, {«f#: ?|, »})"},
		{name: "assignments", setup: wideTable, statement: "UPDATE t SET «v# = #|, » WHERE p = 0"},
		{name: "required_columns", setup: "CREATE TABLE t (p int PRIMARY KEY, «v# int CHECK NOT NULL|, »)",
			statement: "UPDATE t SET «v# = #|, » WHERE p = 0"},
		{name: "map_elements", setup: narrowTable, statement: "UPDATE t SET «m[-#] = #|, »" + row},
		{name: "list_elements", setup: longRow, statement: "UPDATE t SET «l[#] = 0|, »" + row},
		{name: "list_appends", setup: narrowTable, statement: "UPDATE t SET «l = l + [#]|, »" + row},
		{name: "list_removal", setup: longRow, statement: "UPDATE t SET l = l - [«#|, »]" + row},
		{name: "list_removals", setup: longRow, statement: "UPDATE t SET «l = l - [#]|, »" + row},
		{name: "lists", statement: "UPDATE t SET «l#[0] = 1|, » WHERE p = 0",
			setup: "CREATE TABLE t (p int PRIMARY KEY, «l# list<int>|, »)\nUPDATE t SET «l# = [0]|, » WHERE p = 0"},
		{name: "fields", setup: wideType, statement: "UPDATE t SET «v.f# = #|, » WHERE p = 0"},
		{name: "counters", setup: "CREATE TABLE t (p int PRIMARY KEY, «v# counter|, »)",
			statement: "UPDATE t SET «v# = v# + 1|, » WHERE p = 0"},
		{name: "counter_rows", setup: "CREATE TABLE t (p int, c int, v counter, PRIMARY KEY (p, c))",
			statement: "UPDATE t SET v = v + 1 WHERE p = 0 AND c IN («#|, »)"},
		{name: "in_partitions", setup: narrowTable, statement: "UPDATE t SET v = 0 WHERE p IN («#|, ») AND c = 0"},
		{name: "in_rows", setup: narrowTable, statement: "UPDATE t SET v = 0 WHERE p = 0 AND c IN («#|, »)"},
		{name: "in_rows_with_lists", setup: longTable,
			statement: "UPDATE t SET l[0] = 0 WHERE p = 0 AND c IN («#|, »)"},
		{name: "delete_columns", setup: wideRow, statement: "DELETE «v#|, » FROM t WHERE p = 0"},
		{name: "delete_elements", setup: longRow, statement: "DELETE «m[#]|, » FROM t" + row},
		{name: "delete_ranges", setup: longTable, statement: "DELETE FROM t WHERE p = 0 AND c NOT IN («#0|, »)"},
		{name: "conditions", setup: wideRow, statement: "UPDATE t SET v0 = 1 WHERE p = 0 IF «v# = #| AND »"},
		{name: "additions", setup: wideRow, statement: "UPDATE t SET «v# = v# + 1|, » WHERE p = 0 IF EXISTS"},
		{name: "contains_conditions", setup: longRow,
			statement: "UPDATE t SET v = 1" + row + " IF «s CONTAINS #| AND »"},
		{name: "condition_in", setup: longRow, statement: "UPDATE t SET v = 1" + row + " IF v IN («#|, »)"},
		{name: "element_conditions", setup: longRow, statement: "UPDATE t SET v = 1" + row + " IF «m[#] = #| AND »"},
		{name: "index_conditions", setup: longRow, statement: "UPDATE t SET v = 1" + row + " IF «l[#] = #| AND »"},
		{name: "field_conditions", setup: wideValue,
			statement: "UPDATE t SET v.f0 = 1 WHERE p = 0 IF «v.f# = #| AND »"},
		{name: "if_not_exists", setup: wideRow, statement: "INSERT INTO t (p) VALUES (0) IF NOT EXISTS"},
	}
}

func batchLists() []listCase {
	batch := func(statement string) string { return "BEGIN UNLOGGED BATCH «" + statement + "|; » APPLY BATCH" }
	return []listCase{
		{name: "partitions", setup: narrowTable, statement: batch("INSERT INTO t (p, c) VALUES (?, 0)")},
		{name: "rows", setup: narrowTable, statement: batch("INSERT INTO t (p, c) VALUES (0, ?)")},
		{name: "one_cell", setup: narrowTable, statement: batch("UPDATE t SET v = ? WHERE p = 0 AND c = 0")},
		{name: "one_map", setup: narrowTable, statement: batch("UPDATE t SET m[?] = 1 WHERE p = 0 AND c = 0")},
		{name: "one_list", setup: narrowTable, statement: batch("UPDATE t SET l = l + [?] WHERE p = 0 AND c = 0")},
		{name: "one_counter", setup: counters, statement: batch("UPDATE t SET v = v + 1 WHERE p = 0")},
		{name: "columns", setup: wideTable, statement: batch("UPDATE t SET v# = 1 WHERE p = 0"), lengthMax: 5000},
		{name: "collections", setup: "CREATE TABLE t (p int PRIMARY KEY, «s# set<int>|, »)",
			statement: batch("UPDATE t SET s# = {1} WHERE p = 0"), lengthMax: 5000},
		{name: "function_calls", statement: batch("UPDATE t SET v = f(?) WHERE p = 0 AND c = #"),
			setup: narrowTable + "\nCREATE FUNCTION f (a int) CALLED ON NULL INPUT RETURNS int LANGUAGE java " +
				"AS 'return a;'"},
		{name: "list_reads", setup: longTable, statement: batch("UPDATE t SET l[0] = 1 WHERE p = 0 AND c = ?")},
		{name: "ranges", setup: narrowTable, statement: batch("DELETE FROM t WHERE p = 0 AND c > #0 AND c < #5")},
		{name: "overlapping_ranges", setup: narrowTable,
			statement: batch("DELETE FROM t USING TIMESTAMP # WHERE p = 0 AND c > ?")},
		{name: "indexed", setup: narrowTable + "\nCREATE INDEX ON t (s) USING 'sai'",
			statement: batch("UPDATE t SET s = s + {?} WHERE p = 0 AND c = 0")},
		{name: "view", statement: batch("INSERT INTO t (p, c, v) VALUES (0, ?, 0)"), lengthMax: 5000,
			setup: narrowTable + "\nCREATE MATERIALIZED VIEW w AS SELECT * FROM t WHERE p IS NOT NULL AND " +
				"c IS NOT NULL PRIMARY KEY (c, p)"},
		{name: "new_rows", setup: narrowTable, statement: batch("INSERT INTO t (p, c) VALUES (0, ?) IF NOT EXISTS")},
		{name: "existing_rows", setup: longTable, statement: batch("INSERT INTO t (p, c) VALUES (0, ?) IF NOT EXISTS")},
		{name: "conditions", setup: longTable, statement: batch("UPDATE t SET v = 0 WHERE p = 0 AND c = # IF v = #")},
		{name: "conditions_on_one_row", setup: longRow,
			statement: batch("UPDATE t SET v = 0 WHERE p = 0 AND c = 0 IF m[#] = #")},
		{name: "conditions_on_columns", setup: wideRow, lengthMax: 5000,
			statement: batch("UPDATE t SET v# = 0 WHERE p = 0 IF v# = #")},
	}
}

func definitionLists() []listCase {
	return []listCase{
		{name: "columns", statement: wideTable},
		{name: "constrained_columns", statement: "CREATE TABLE t (p int PRIMARY KEY, «v# int CHECK v# > 0|, »)"},
		{name: "constraints", statement: "CREATE TABLE t (p int PRIMARY KEY, v int CHECK «v != #| AND »)"},
		{name: "partition_key", statement: "CREATE TABLE t («p# int|, », PRIMARY KEY ((«p#|, »)))"},
		{name: "clustering_order", statement: wideKey + " WITH CLUSTERING ORDER BY («c# DESC|, »)"},
		{name: "tuple_type", statement: "CREATE TABLE t (p int PRIMARY KEY, v tuple<«int|, »>)"},
		{name: "properties", statement: narrowTable + " WITH «o# = 1| AND »", refusal: "Unknown property",
			lengthMax: 250},
		{name: "property_map", statement: narrowTable + " WITH extensions = {«'e#': '00'|, »}"},
		{name: "datacenters", refusal: "Unrecognized strategy option",
			statement: "ALTER KEYSPACE ks WITH replication = {'class': 'NetworkTopologyStrategy', «'d#': 1|, »}"},
		{name: "copy", setup: wideTable, statement: "CREATE TABLE u LIKE t"},
		{name: "add", setup: narrowTable, statement: "ALTER TABLE t ADD («v# int CHECK v# > 0|, »)"},
		{name: "add_with_view", setup: "CREATE TABLE t (p int PRIMARY KEY)\n" + viewOfTable,
			statement: "ALTER TABLE t ADD («v# int|, »)"},
		{name: "add_again", setup: wideTable + "\nALTER TABLE t DROP («v#|, »)",
			statement: "ALTER TABLE t ADD («v# int|, »)", lengthMax: 5000},
		{name: "drop", setup: wideTable, statement: "ALTER TABLE t DROP («v#|, »)", lengthMax: 5000},
		{name: "rename", setup: wideKey, statement: "ALTER TABLE t RENAME «c# TO d#| AND »", lengthMax: 2000},
		{name: "fields", statement: "CREATE TYPE u («f# int|, »)"},
		{name: "rename_fields", setup: wideType, statement: "ALTER TYPE u RENAME «f# TO g#| AND »"},
		{name: "view_columns", setup: wideTable,
			statement: "CREATE MATERIALIZED VIEW w AS SELECT p, «v#|, » FROM t WHERE p IS NOT NULL PRIMARY KEY (p)"},
		{name: "view_key", setup: wideKey, lengthMax: 5000,
			statement: "CREATE MATERIALIZED VIEW w AS SELECT * FROM t WHERE p IS NOT NULL AND «c# IS NOT NULL| AND » " +
				"PRIMARY KEY (p, «c#|, »)"},
		{name: "view_tuple", setup: wideKey, lengthMax: 2000,
			statement: "CREATE MATERIALIZED VIEW w AS SELECT * FROM t WHERE p IS NOT NULL AND («c#|, ») = («#|, ») " +
				"PRIMARY KEY (p, «c#|, »)"},
		{name: "view_in", setup: wideTable,
			statement: "CREATE MATERIALIZED VIEW w AS SELECT p FROM t WHERE p IN («#|, ») PRIMARY KEY (p)"},
		{name: "index_targets", setup: wideTable, statement: "CREATE INDEX ON t («v#|, »)", refusal: "column"},
		{name: "function_arguments", statement: "CREATE FUNCTION f («a# int|, ») CALLED ON NULL INPUT RETURNS int " +
			"LANGUAGE java AS 'return a0;'"},
		{name: "aggregate_arguments", statement: "CREATE AGGREGATE a («int|, ») SFUNC f STYPE int", refusal: "exist"},
		{name: "drop_function", statement: "DROP FUNCTION IF EXISTS f («int|, »)"},
	}
}

func roleLists() []listCase {
	return []listCase{
		{name: "options", statement: "CREATE ROLE r WITH «LOGIN = true| AND »", refusal: "Multiple definition"},
		{name: "custom_options", statement: "CREATE ROLE r WITH OPTIONS = {«'o#': 1|, »}", refusal: "OPTIONS"},
		{
			name:      "datacenters",
			statement: "CREATE ROLE r WITH ACCESS TO DATACENTERS {«'d#'|, »}",
			refusal:   "Invalid value(s)",
		},
		{name: "cidr_groups", statement: "CREATE ROLE r WITH ACCESS FROM CIDRS {«'g#'|, »}", refusal: "CIDR"},
		{name: "permissions", setup: "CREATE ROLE r", statement: "GRANT «SELECT|, » ON KEYSPACE ks TO r"},
	}
}

// listCases returns a case for each list of the grammar, and for the lists that multiply with a table's columns or rows.
func listCases() (all []listCase) {
	add := func(kind string, cases []listCase) {
		for _, c := range cases {
			c.name = kind + "/" + c.name
			all = append(all, c)
		}
	}
	add("select", selectLists())
	add("write", writeLists())
	add("batch", batchLists())
	add("define", definitionLists())
	add("role", roleLists())
	return all
}

var listPattern = regexp.MustCompile(`«(.*?)\|(.*?)»`)

// expandLists writes out the lists of a listCase's text.
func expandLists(text string, length int) string {
	return listPattern.ReplaceAllStringFunc(text, func(list string) string {
		parts := listPattern.FindStringSubmatch(list)
		items := make([]string, length)
		for i := range items {
			items[i] = strings.ReplaceAll(parts[1], "#", strconv.Itoa(i))
		}
		return strings.Join(items, parts[2])
	})
}

// startForLists starts a node whose limits allow long lists.
func startForLists(t testing.TB) *running {
	return start(t, vfstest.NewMem(), "memory_limit=4GiB", "commitlog_segment_size=32MiB", "auto_snapshot=false",
		"batch_size_fail_threshold=16MiB", "materialized_views_enabled=true", "user_defined_functions_enabled=true",
		"authenticator=PasswordAuthenticator", "authorizer=CassandraAuthorizer")
}

// run prepares and executes the statement in a new keyspace. It returns the CPU time of both, and their error.
func (c *listCase) run(t testing.TB, n *running, length int) (time.Duration, error) {
	n.cql("DROP KEYSPACE IF EXISTS ks", "DROP ROLE IF EXISTS r", keyspaceKS, "USE ks")
	for text := range strings.Lines(c.setup) {
		if _, err := n.Query(t.Context(), expandLists(text, length)); err != nil {
			t.Fatalf("%s: %.200v", text, err)
		}
	}
	text := expandLists(c.statement, length)
	document := expandLists(c.document, length)
	runtime.GC()

	before := cputime.Process(t)
	prepared, err := n.Prepare(t.Context(), text, "")
	if err == nil {
		values := make([]proto.Value, len(prepared.Params))
		for i := range values {
			values[i] = client.Bytes(types.AppendInt(nil, int32(i)))
		}
		if document != "" {
			values[0] = client.Bytes([]byte(document))
		}
		_, err = n.Execute(t.Context(), prepared, values...)
	}
	return cputime.Process(t) - before, err
}

// endsAsExpected reports whether err is nil, or is the refusal of a statement that is meant to be invalid.
func (c *listCase) endsAsExpected(err error) bool {
	if c.refusal == "" {
		return err == nil
	}
	return err != nil && strings.Contains(err.Error(), c.refusal)
}

// TestListCases makes sure that BenchmarkLists measures its statements, and not some early error.
func TestListCases(t *testing.T) {
	n := startForLists(t)
	for _, c := range listCases() {
		if _, err := c.run(t, n, 3); !c.endsAsExpected(err) {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

// BenchmarkLists runs each list of the grammar at some length and at ten times that length, on a node with a real store.
// The metric "growth" is the ratio of the CPU times: about 10 for linear work, and up to 100 for quadratic work.
func BenchmarkLists(b *testing.B) {
	for _, c := range listCases() {
		b.Run(c.name, func(b *testing.B) {
			n := startForLists(b)
			long := cmp.Or(c.lengthMax, listLength)
			var spent [2]time.Duration
			for b.Loop() {
				for i, length := range []int{long / 10, long} {
					took, err := c.run(b, n, length)
					if !c.endsAsExpected(err) {
						b.Errorf("with %d items: %.200v", length, err)
					}
					spent[i] += took
				}
			}

			b.ReportMetric(0, "ns/op") // it would include the setup
			b.ReportMetric(float64(long), "items")
			b.ReportMetric(spent[1].Seconds()*1000/float64(b.N), "cpu-ms/op")
			b.ReportMetric(float64(spent[1])/float64(spent[0]), "growth")
		})
	}
}

// A long IN list is looked up in a map, and a short one is scanned.
func TestLongInListOnIndex(t *testing.T) {
	n := start(t, vfstest.NewMem())
	n.cql(keyspaceKS, "USE ks", narrowTable, "CREATE INDEX ON t (v) USING 'sai'", expandLists(manyRows, 100))
	for _, length := range []int{5, 50} {
		n.wants(expandLists("SELECT v FROM t WHERE v IN (-1, «#|, ») ALLOW FILTERING", length),
			strings.ReplaceAll(expandLists("«#|;»;", length), ";", "\n"))
	}
}
