package agent

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/test/testenv"
	"helenus/internal/test/testlog"
	"helenus/internal/vfs/vfstest"
)

// ddlGrammar has the alternatives for each $symbol, separated by bars. There are few names, so that they collide.
var ddlGrammar = map[string]string{
	"ddl": `$create|$create|DROP TABLE $t|TRUNCATE $t|CREATE TABLE $t LIKE $t|CREATE TABLE $t LIKE $t WITH INDEXES|
		$add|$add|$add|$add|$drop|$drop|ALTER TABLE $t RENAME $key TO $name|ALTER TABLE $t WITH $option|
		ALTER TABLE $t ALTER $name $rule|ALTER TABLE $t DROP COMPACT STORAGE|COMMENT ON COLUMN $t.$name IS 'x'|
		CREATE TYPE $u (a $type)|ALTER TYPE $u ADD $col $type|ALTER TYPE $u RENAME $col TO $col|DROP TYPE $u|
		$index|$index|$index|DROP INDEX $i|$view|$view|DROP MATERIALIZED VIEW $v|
		ALTER MATERIALIZED VIEW $v WITH $option|$keyspace`,
	// This keyspace has no tables, whose reads would fail with most factors.
	"keyspace": `CREATE KEYSPACE spare WITH replication = $replication|DROP KEYSPACE spare|
		ALTER KEYSPACE spare WITH replication = $replication`,
	"replication": `{'class': 'SimpleStrategy', 'replication_factor': '$factor'}|{'class': 'EverywhereStrategy'}|
		{'class': 'NetworkTopologyStrategy', 'replication_factor': '$factor'}`,
	"factor": `$n|+$n|-$n|0$n`,
	"create": `CREATE TABLE $t (k int, c $frozen, a $type, b $type, d $type, PRIMARY KEY (k, c)) WITH $layout|
		CREATE TABLE $t (k int, c int, a $simple STATIC, PRIMARY KEY (k, c))|
		CREATE TABLE $t (k $frozen, c $frozen, a $type, PRIMARY KEY ($primary)) WITH $layout`,
	"primary": `k|k, c|(k, c)`,
	"layout":  `$option|$option|COMPACT STORAGE|CLUSTERING ORDER BY (c DESC)|id = 00000000-0000-0000-0000-000000000001`,
	"add":     `ALTER TABLE $t ADD $col $type|ALTER TABLE $t ADD $col $type STATIC|ALTER TABLE $t ADD $col blob`,
	"drop":    `ALTER TABLE $t DROP $col|ALTER TABLE $t DROP $col USING TIMESTAMP $n`,
	"index":   `CREATE INDEX $i ON $t ($target)|CREATE INDEX ON $t ($target) USING 'sai'`,
	"target":  `$name|$name|$name|keys($col)|entries($col)|full($name)`,
	"view": `CREATE MATERIALIZED VIEW $v AS SELECT k, c FROM $t WHERE $keys PRIMARY KEY (c, k)|
		CREATE MATERIALIZED VIEW $v AS SELECT * FROM $t WHERE $keys AND a IS NOT NULL PRIMARY KEY ($viewkey)`,
	"keys":    `k IS NOT NULL AND c IS NOT NULL`,
	"viewkey": `a, k, c|k, a, c|(c, k)`,
	"rule":    `MASKED WITH $mask|MASKED WITH $mask|DROP MASKED|CHECK NOT NULL|CHECK LENGTH() < 9|DROP CHECK`,
	"mask":    `DEFAULT|mask_replace(null)|mask_replace({a: null})|mask_replace(blobAsInt(0x))`,
	"option": `gc_grace_seconds = $n|min_index_interval = $n AND max_index_interval = $n|crc_check_chance = $f|
		bloom_filter_fp_chance = $f|caching = {'rows_per_partition': '$n'}|speculative_retry = '$n ms'|
		compression = {'class': 'LZ4Compressor', 'chunk_length_in_kb': '$n'}|compression = {'enabled': false}|
		compression = {'class': 'ZstdCompressor', 'min_compress_ratio': '$f'}|
		compaction = {'class': 'LeveledCompactionStrategy', 'fanout_size': '$n'}|
		compaction = {'class': 'TimeWindowCompactionStrategy', 'max_threshold': '$n'}|
		compaction = {'class': 'UnifiedCompactionStrategy', 'sstable_growth': '$f'}`,
	"n":    `0|1|4|-1|2147483647|9223372036854775807|-9223372036854775808`,
	"f":    `0|1|0.5|1e-300|0.9999999999|1e300|NaN`,
	"type": `$frozen|$frozen|$multi|$multi|$class`,
	"frozen": `$simple|$simple|$simple|frozen<$u>|frozen<$multi>|tuple<$type, int>|vector<$type, 2>|
		vector<float, 2>`,
	"multi":  `$u|list<$frozen>|set<$frozen>|map<$frozen, $frozen>`,
	"simple": `int|int|text|ascii|blob|bigint|timestamp|varint|decimal|duration|counter|$class`,
	"class":  `'$java'`,
	"java": `Int32Type|UTF8Type|EmptyType|DurationType|CounterColumnType|ListType($java)|SetType($java)|
		FrozenType($java)|ReversedType($java)|TupleType($java)`,
	"t": `ks.t|ks.t|ks.t2|other.t`, "u": `u|u|u2`, "v": `v|v2`, "i": `i|i_1`,
	"key": `k|c`, "name": `$key|$col|$col`, "col": `a|a|b|b|d|e|value|"` + schema.HiddenName("a") + `"`,
	"using": `||||USING TTL 100000|USING TIMESTAMP 2`,
}

var ddlSymbol = regexp.MustCompile(`\$[a-z]+`)

// ddlGenerator generates statements, many of which are invalid.
type ddlGenerator struct{ *rand.Rand }

func (g ddlGenerator) pick(from ...string) string { return from[g.IntN(len(from))] }

func (g ddlGenerator) expand(text string) string {
	return ddlSymbol.ReplaceAllStringFunc(text, func(symbol string) string {
		return g.expand(strings.TrimSpace(g.pick(strings.Split(ddlGrammar[symbol[1:]], "|")...)))
	})
}

func (g ddlGenerator) value(t *types.Type) string {
	var parts []string
	for i, e := range t.Elems {
		parts = append(parts, g.value(e))
		if t.Kind == types.UDT {
			parts[i] = types.QuoteName(t.FieldNames[i]) + ": " + g.pick(parts[i], parts[i], "null")
		}
	}
	switch t.Kind {
	case types.List, types.Vector:
		return "[" + parts[0] + ", " + g.value(t.Elems[0]) + "]"
	case types.Set:
		return "{" + parts[0] + ", " + g.value(t.Elems[0]) + "}"
	case types.Map:
		return "{" + strings.Join(parts, ": ") + "}"
	case types.UDT:
		return "{" + strings.Join(parts, ", ") + "}"
	case types.Tuple:
		return "(" + strings.Join(parts, ", ") + ")"
	case types.Text, types.ASCII:
		return g.pick("''", "'a'", "'bb'")
	case types.Blob, types.Empty:
		return g.pick("0x", "0x00", "0xff01")
	case types.Duration:
		return g.pick("1d", "-2h")
	case types.Int:
		return g.pick("-1", "1", "blobAsInt(0x)")
	}
	return g.pick("-1", "0", "300")
}

func (g ddlGenerator) write(t *schema.Table) string {
	var where []string
	for _, c := range slices.Concat(t.PartitionKey, t.Clustering) {
		if !c.Hidden() {
			where = append(where, types.QuoteName(c.Name)+" = "+g.value(c.Type))
		}
	}
	columns := slices.Concat(t.Statics, t.Regulars)
	if len(columns) == 0 || g.IntN(10) == 0 {
		return "DELETE FROM " + t.QualifiedName() + " WHERE " + strings.Join(where, " AND ")
	}
	c := columns[g.IntN(len(columns))]
	name, value := types.QuoteName(c.Name), g.value(c.Type)
	if c.Kind == schema.Static {
		where = where[:min(len(where), len(t.PartitionKey))]
	}
	return fmt.Sprintf("UPDATE %s %s SET %s = %s WHERE %s", t.QualifiedName(), g.expand("$using"), name,
		g.pick(value, value, value, name+" + "+value, "null"), strings.Join(where, " AND "))
}

// ddlNode is a node that must neither log an error nor fail a statement, except by refusing it.
type ddlNode struct {
	*running
	disk   *vfstest.Mem
	logged testlog.Buffer
}

func newDDLNode(t *testing.T) *ddlNode {
	n := &ddlNode{disk: vfstest.NewMem()}
	n.open(t)
	n.cql(keyspaceKS, strings.Replace(keyspaceKS, " ks ", " other ", 1), "USE ks", "CREATE TYPE u (a int)")
	return n
}

func (n *ddlNode) open(t testing.TB) {
	n.running = startLogging(t, n.disk, slog.New(slog.NewTextHandler(&n.logged, nil)),
		"dynamic_data_masking_enabled=true", "drop_compact_storage_enabled=true")
}

func (n *ddlNode) must(err error) {
	n.t.Helper()
	if _, line, found := strings.Cut(n.logged.String(), "level=ERROR"); found || err != nil {
		n.t.Fatalf("error: %v; logged: %.2000s", err, line)
	}
}

// try runs a statement and reports whether it was accepted.
func (n *ddlNode) try(text string) bool {
	err := errorOf(n.t, n.Conn, text)
	if e, ok := errors.AsType[*helenus.Error](err); ok && e.Code >= helenus.CodeSyntax {
		return false
	}
	n.t.Logf("%q", text)
	n.must(err)
	return true
}

func (n *ddlNode) tables() []*schema.Table {
	all := n.State().Schema.Keyspaces
	return slices.Concat(all["ks"].SortedTables(), all["other"].SortedTables())
}

func (n *ddlNode) rows() (rows string) {
	n.viewsBuilt()
	for _, t := range n.tables() {
		rows += t.QualifiedName() + "\n" + n.cql("SELECT * FROM "+t.QualifiedName())
	}
	return rows
}

// checkDecodable checks that a node could start with the current metadata.
func (n *ddlNode) checkDecodable() {
	_, err := meta.DecodeState(meta.EncodeState(nil, n.State()), nil)
	n.must(err)
}

// survives checks that none of the steps changes any rows.
func (n *ddlNode) survives(steps string) {
	n.checkDecodable()
	want := n.rows()
	for step := range strings.FieldsSeq(steps) {
		n.t.Log(step)
		switch step {
		case "flush":
			n.must(n.data.store.FlushAll(n.t.Context()))
		case "compact":
			for _, t := range n.tables() {
				n.must(n.data.store.Compact(n.t.Context(), t.ID))
			}
		case "crash":
			n.disk = n.disk.Kill()
			fallthrough
		case "restart":
			n.stop()
			n.open(n.t)
			n.cql("USE ks")
		}
		if got := n.rows(); got != want {
			n.t.Fatalf("after %s:\n%swant\n%s", step, got, want)
		}
		n.must(nil)
	}
}

// Whatever definitions and writes a node accepts, its rows survive flushes, compactions and restarts.
func TestRandomDDL(t *testing.T) {
	for _, seed := range testenv.SeedList(uint64(testenv.Scale(20))) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			g, n := ddlGenerator{rand.New(rand.NewPCG(seed, 0))}, newDDLNode(t)
			for _, steps := range []string{"flush", "flush compact", "flush", "crash flush compact restart"} {
				for range 100 {
					if !n.try(g.expand("$ddl")) {
						continue
					}
					n.checkDecodable() // now, because the next statement may replace the definition
					for _, table := range slices.Repeat(n.tables(), 2) {
						n.try(g.write(table))
					}
				}
				n.survives(steps)
			}
		})
	}
}
