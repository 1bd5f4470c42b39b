//go:build linux

package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// amplifiers is a grammar of statements that try to get much work or memory out of few bytes. $name stands for a random
// one of its alternatives. «before‹inner›after» nests before and after around inner, and ‹item›… repeats an item with
// commas, both a random number of times. # is a number that differs in each place.
func amplifiers() map[string][]string {
	return map[string][]string{
		"statement": {
			"SELECT $json $selectors FROM $table", "SELECT $json $selectors FROM $table",
			"SELECT $selectors FROM system.local", "SELECT $selectors FROM system.local",
			"SELECT $json $selectors FROM $table", "SELECT ‹$decimal›… FROM system.local",
			"SELECT * FROM system_schema.columns WHERE $where", "SELECT * FROM k.t WHERE t = to_json($any)",
			"SELECT $selectors FROM system_schema.columns GROUP BY keyspace_name, table_name",
			"SELECT $selectors FROM system_schema.columns WHERE keyspace_name IN ('system', 'system_schema') " +
				"ORDER BY table_name DESC",
			"UPDATE k.t SET t = $text, l = [‹$text›…], d = $decimal WHERE k = 0",
			"UPDATE k.t SET l = from_json($text) WHERE k = 0 IF t IN (‹$text›…)",
			"INSERT INTO k.t JSON '{\"k\": 0, \"$number_column\": $literal}'",
			"UPDATE k.t SET $number_column = from_json('$literal') WHERE k = 0",
			"INSERT INTO k.t JSON '{\"l\": «[‹1›]»}'",
			"CREATE TABLE k.n (k int PRIMARY KEY, ‹c# text MASKED WITH mask_replace($text)›…)",
			"CREATE TABLE k.n (k int PRIMARY KEY, v $type MASKED WITH DEFAULT)",
			"CREATE MATERIALIZED VIEW k.m AS SELECT * FROM k.t WHERE k IS NOT NULL AND t = $text PRIMARY KEY (t, k)",
			"CREATE FUNCTION k.f(a $type) CALLED ON NULL INPUT RETURNS int LANGUAGE java AS '$java'",
			"GRANT EXECUTE ON FUNCTION k.f($type) TO attacker", "DESCRIBE FULL SCHEMA WITH INTERNALS",
		},
		"json":      {"", "", "JSON"},
		"table":     {"system.local", "system_schema.columns", "system_virtual_schema.columns"},
		"selectors": {"$any", "$any", "‹$any›…", "‹$aggregate›…", "count(*), ‹$any›…"},
		"aggregate": {"max($any)", "min($text)", "count($any)", "sum($decimal)", "avg($decimal)", "avg($varint)"},
		"where": {
			"keyspace_name IN (‹'#'›…) AND table_name IN (‹'#'›…) AND column_name IN (‹'#'›…)",
			"keyspace_name IN (‹'#'›…) AND table_name IN (‹'#'›…) AND column_name > $text",
			"keyspace_name = 'system' AND table_name IN (‹'#'›…) AND column_name NOT IN (‹'#'›…)",
			"token(keyspace_name) > token($text)", "type IN (‹$text›…) ALLOW FILTERING",
			"type LIKE '«%a‹›»%' ALLOW FILTERING", "(table_name, column_name) > ($text, $text) ALLOW FILTERING",
		},
		"any": {"$text", "$text", "$large", "$decimal", "$varint", "$nested", "mask_hash($any)", "$time"},
		"text": {
			"«to_json(‹(text)'a'›)»", "«to_json(‹(text)'a'›)»", "«to_json([‹(text)'a'›])»",
			"«to_json(text_as_blob(‹(text)'a'›))»", "«to_json(mask_inner(‹(text)'a'›, 0, 0, '\x01'))»",
			"to_json($large)", "to_json($any)", "$text + $text", "cast($decimal AS text)",
			"mask_outer($text, 2147483647, 0, '€')", "to_json(($type) null)",
		},
		"large": {
			"mask_default((vector<$element, $size>) null)",
			"mask_default((vector<vector<$element, $size>, $size>) null)",
			"text_as_blob($text)",
			"{‹$text›…}",
			"collection_max([‹$text›…])",
			"map_keys({$text: 1, $text: 2})",
			"similarity_cosine(mask_default((vector<float, $size>) null), null)",
		},
		"element": {"float", "text", "decimal", "timeuuid", "frozen<list<int>>", "tuple<varint, inet>"},
		"size":    {"2", "1000", "30000", "400000", "1000000", "2147483647"},
		"decimal": {
			"(decimal) $literal",
			"(decimal) $literal",
			"blob_as_decimal(0x$scale$digits)",
			"(decimal) ($decimal $operator $decimal)",
			"$math($decimal)",
			"«$math(‹$decimal›)»",
			"cast($varint AS decimal)",
			"collection_sum([$decimal, $decimal])",
			"collection_avg({$decimal, $decimal})",
			"collection_min({$decimal, $decimal})",
			"blob_as_decimal(text_as_blob($text))",
		},
		"varint": {
			"cast($decimal AS varint)",
			"cast(cast($decimal AS $number) AS varint)",
			"(varint) ($varint $operator $varint)",
			"$math((varint) $size)",
			"blob_as_varint(text_as_blob($text))",
			"«exp(‹(varint) 9›)»",
		},
		"literal": {"1e9999", "9e49999", "1e9999999", "1e-9999999", "7e2147483647", "1e-2147483647", "0e999999999",
			"0.999999", "3", "32767"},
		"scale":         {"80000000", "7fffffff", "ff000000", "00ffffff", "ffff0000", "00000000"},
		"digits":        {"00", "01", "«7f‹›»01"},
		"operator":      {"+", "-", "*", "*", "/", "%"},
		"math":          {"exp", "log", "log10", "round", "abs"},
		"number":        {"int", "bigint", "float", "double"},
		"number_column": {"d", "n", "k", "s"},
		"time": {"floor(now(), $duration)", "floor(current_date(), $duration, '-5877641-06-23')",
			"floor(current_timestamp(), $duration, -9223372036854775807)", "current_timestamp() + $duration"},
		"duration": {"1ms", "1mo", "1d", "1mo1ms", "178956970y"},
		"nested": {
			"«[‹$leaf›]»",
			"«{‹$leaf›}»",
			"«(‹$leaf›, 1)»",
			"«{‹$leaf›: 1}»",
			"«[‹$leaf›, null]»",
			"«-(‹$leaf›)»",
			"«(1 + ‹$leaf›)»",
			"$leaf« + 1‹›»",
			"«abs(‹$leaf›)»",
			"«mask_null([‹$leaf›])»",
			"«mask_replace(‹$leaf›, null)»",
			"«collection_max([‹$leaf›])»",
			"«map_values({1: ‹$leaf›})»",
			"«cast(‹$leaf› AS int)»",
			"«{a: ‹$leaf›}»",
			"«token(‹$leaf›)»",
			"«[mask_null((‹$leaf›, 1))]»",
			"«similarity_cosine([‹$leaf›], [1])»",
			"($type) $nested",
		},
		"leaf": {"1", "1", "?", "null", "'a'", "(int) 1", "keyspace_name", "now()", "[]"},
		"type": {"«frozen<list<‹int›>>»", "«tuple<‹text›, int>»", "«frozen<map<‹text›, int>>»", "«vector<‹text›, 2>»",
			"«vector<‹float›, 2>»", "vector<$element, $size>"},
		"java": {
			"return «(‹1›)»;",
			"return «Math.abs(‹1›)»;",
			"return «(true ? ‹1› : 2)»;",
			"«try {‹›} finally {}» return 1;",
			"«for (;;) {‹return 1;›}»",
			`return "".matches("«(‹a{1000}›){1000}»") ? 1 : 0;`,
			`return "".matches("«(a|‹b›)+»") ? 1 : 0;`,
		},
	}
}

// statementGenerator expands amplifiers.
type statementGenerator struct {
	*rand.Rand
	grammar         map[string][]string
	symbol, nesting *regexp.Regexp
	list            *regexp.Regexp
}

// statementBytesMax is the length of a short statement.
const statementBytesMax = 4 << 10

func (g *statementGenerator) next() string {
	for {
		if text := g.expand("$statement", 0); len(text) <= statementBytesMax {
			number := 0
			return regexp.MustCompile("#").ReplaceAllStringFunc(text, func(string) string {
				number++
				return fmt.Sprint(number)
			})
		}
	}
}

func (g *statementGenerator) expand(text string, depth int) string {
	if depth > 12 {
		return strings.Repeat(" ", statementBytesMax+1)
	}
	text = g.nesting.ReplaceAllStringFunc(text, func(match string) string {
		parts := g.nesting.FindStringSubmatch(match)
		// A value that doubles at each level reaches the limits at about 24 levels. The parser allows 128.
		levels := []int{g.IntN(14), 18 + g.IntN(8), 18 + g.IntN(8), g.IntN(64)}[g.IntN(4)]
		return strings.Repeat(g.expand(parts[1], depth+1), levels) + parts[2] + strings.Repeat(parts[3], levels)
	})
	text = g.list.ReplaceAllStringFunc(text, func(match string) string {
		item := g.expand(g.list.FindStringSubmatch(match)[1], depth+1)
		count := min(statementBytesMax*3/4/(len(item)+2)>>g.IntN(3), 200)
		return strings.Repeat(item+", ", max(count-1, 0)) + item
	})
	return g.symbol.ReplaceAllStringFunc(text, func(name string) string {
		choices := g.grammar[name[1:]]
		return g.expand(choices[g.IntN(len(choices))], depth+1)
	})
}

// The limits of a victim.
const (
	victimLimitBytes = 512 << 20
	victimTimeout    = time.Second
)

// victim is a node that a role attacks with single statements. None may take the node over its memory limit, or
// outlive its timeout by more than a second. Time is the CPU time of the node, which has one core, so that a busy
// machine does not inflate it.
type victim struct {
	*process
	attacker *client.Conn
	setup    []string // what the superuser runs

	slowest  time.Duration
	outcomes map[string]int
}

func newVictim(t *testing.T, setup ...string) *victim {
	testenv.NeedLong(t)
	v := &victim{outcomes: map[string]int{}, setup: append([]string{
		"CREATE KEYSPACE IF NOT EXISTS k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
		"CREATE TABLE IF NOT EXISTS k.t (k int PRIMARY KEY, t text, l list<text>, d decimal, n varint, s timestamp)",
		"CREATE ROLE IF NOT EXISTS attacker WITH LOGIN = true AND PASSWORD = 'secret'"}, setup...)}
	v.process = newProcess(t, fmt.Sprintf("memory_limit: %dMiB\nrequest_timeout: %[2]s\nread_request_timeout: %[2]s\n"+
		"range_request_timeout: %[2]s\nauthenticator: PasswordAuthenticator\nauthorizer: CassandraAuthorizer\n"+
		"user_defined_functions_enabled: true\ndynamic_data_masking_enabled: true\nmaterialized_views_enabled: true\n",
		victimLimitBytes>>20, victimTimeout))
	v.env = []string{"GOMAXPROCS=1"}
	v.startWithRole()
	t.Cleanup(func() {
		t.Logf("at most %d MiB and %s; by error code: %v", peakBytes(t, v.cmd.Process.Pid)>>20, v.slowest, v.outcomes)
	})
	return v
}

// attack runs or prepares a statement. If that breaks a limit, it fails the test and restarts the node.
func (v *victim) attack(text string, prepare bool) {
	v.t.Helper()
	cpu, err := v.measure(victimTimeout+time.Second, func(ctx context.Context) (err error) {
		if prepare {
			_, err = v.attacker.Prepare(ctx, text, "")
		} else {
			_, err = v.attacker.Query(ctx, text)
		}
		return err
	})
	outcome, told := "ok", &helenus.Error{Code: helenus.CodeServer} // unless there is a response
	if errors.As(err, &told) {
		outcome = fmt.Sprintf("%#04x", int(told.Code))
	}
	v.outcomes[outcome]++
	v.slowest = max(v.slowest, cpu)
	failed := err != nil && told.Code == helenus.CodeServer
	if peak := peakBytes(v.t, v.cmd.Process.Pid); failed || peak > victimLimitBytes || cpu > victimTimeout+time.Second {
		v.t.Errorf("%d MiB, %s, prepare %t, error %.200v:\n%s", peak>>20, cpu, prepare, err, text)
		v.kill()
		v.startWithRole()
	}
}

// TestAttackerWithShortStatements sends random statements as a role without grants. Such a role may read some system
// tables, and its other statements are planned before they are refused.
func TestAttackerWithShortStatements(t *testing.T) {
	const statementsPerSeed = 100
	v := newVictim(t)
	for _, seed := range testenv.SeedList(2) {
		t.Log("seed", seed)
		g := statementGenerator{rand.New(rand.NewPCG(seed, 0)), amplifiers(), regexp.MustCompile(`\$[a-z_]+`),
			regexp.MustCompile(`«(.*?)‹(.*?)›(.*?)»`), regexp.MustCompile(`‹([^‹]*?)›…`)}
		for range statementsPerSeed {
			v.attack(g.next(), g.IntN(4) == 0)
		}
	}
}

// TestAttackerWithFunctions calls user-defined functions and aggregates that use all the time and memory they can get.
func TestAttackerWithFunctions(t *testing.T) {
	define := func(signature, returns, body string) string {
		return "CREATE OR REPLACE FUNCTION k." + signature + " CALLED ON NULL INPUT RETURNS " + returns +
			" LANGUAGE java AS '" + body + "'"
	}
	const forever = "; while (true) "
	setup := []string{"INSERT INTO k.t (k) VALUES (0)", "GRANT SELECT ON k.t TO attacker",
		"INSERT INTO k.t (k, t) VALUES (1, '" + strings.Repeat("x", 2<<20) + "')",
		"GRANT EXECUTE ON ALL FUNCTIONS TO attacker",
		define("grow(s text, k int)", "text", `return "x".repeat(10000000);`),
		define("spin(s int, k int)", "int", "for (int i = 0; i < 500000; i++) s++; return s;"),
		define("inflate(s int)", "text", `return "x".repeat(10000000);`),
		define("keep(s int, k int)", "int", "return s;"),
		"CREATE OR REPLACE AGGREGATE k.grown(int) SFUNC grow STYPE text INITCOND ''",
		"CREATE OR REPLACE AGGREGATE k.spun(int) SFUNC spin STYPE int INITCOND 0",
		"CREATE OR REPLACE AGGREGATE k.inflated(int) SFUNC keep STYPE int FINALFUNC inflate INITCOND 0"}
	selectors := []string{
		"k.grown(k)",
		"k.spun(k)",
		"mask_null(k.inflated(k))",
		"k.spin(0, k)",
		"max(t)",
		"count(k), t",
	}
	for i, body := range []string{
		"int i = 0" + forever + "i++;",
		"int i = 0" + forever + "try { i = 1 / i; } catch (Exception e) {}",
		`String s = "x"` + forever + "s += s;",
		"List<Long> l = new ArrayList<>(); long i = 0" + forever + "l.add(i++);",
		"Map<Long, Long> m = new HashMap<>(); long i = 0" + forever + "m.put(i += 4294967297L, i);", // equal hash codes
		"List<List<Integer>> l = new ArrayList<>()" + forever + "l.add(new ArrayList<>());",
		`BigInteger n = new BigInteger("3")` + forever + "n = n.multiply(n);",
		`BigDecimal d = new BigDecimal("1e9999")` + forever + "d.add(BigDecimal.ONE).toString();",
		`String s = "7".repeat(30000)` + forever + "new BigInteger(s);",
		`String s = "a".repeat(1000000)` + forever + `s.indexOf("b");`,
		`String s = "a".repeat(30000)` + forever + `s.matches("(a|aa)*.{1000}b");`,
		`String s = "a".repeat(10000)` + forever + `s.replaceAll("(a)".repeat(300) + "b", "");`,
		`String s = "a".repeat(50000)` + forever + `s.replaceAll("(a+)".repeat(60) + "b", "");`,
		`String s = "a".repeat(30000)` + forever + `s.split(".{1000}b");`,
		`String s = ".{1000}".repeat(140)` + forever + `"".matches(s);`,
	} {
		setup, selectors = append(setup, define(fmt.Sprintf("f%d(k int)", i), "int", body)),
			append(selectors, fmt.Sprintf("k.f%d(k)", i))
	}
	v := newVictim(t, setup...)
	for _, s := range selectors {
		v.attack("SELECT "+strings.Repeat(s+", ", statementBytesMax/(len(s)+2))+"k FROM k.t", false)
	}
}

// startWithRole starts the node, runs the setup, and connects as the attacker.
func (v *victim) startWithRole() {
	v.launch()
	testagent.Eventually(v.t, "the schema and the role", func() string {
		password, _ := os.ReadFile(v.dir + "/data/first-superuser-password") // without it, the login fails
		v.username, v.password = "cassandra", strings.TrimSpace(string(password))
		c, err := v.connect(v.t.Context())
		if err != nil {
			return err.Error()
		}
		defer c.Close()
		for _, text := range v.setup {
			_, err := c.Query(v.t.Context(), text)
			if told := new(helenus.Error); errors.As(err, &told) && told.Code >= helenus.CodeSyntax {
				v.t.Fatalf("%.200s: %v", text, err)
			} else if err != nil {
				return err.Error() // the node's timeouts are short
			}
		}
		return ""
	})
	v.username, v.password = "attacker", "secret"
	c := v.session()
	v.t.Cleanup(func() { c.Close() })
	v.attacker = c
}

// measure returns the CPU time that the node uses during a request. It cancels the request once that exceeds limit.
func (p *process) measure(limit time.Duration, request func(context.Context) error) (time.Duration, error) {
	ctx, cancel := context.WithCancel(p.t.Context())
	defer cancel()
	before, done := processCPU(p.t, p.cmd.Process.Pid), make(chan error, 1)
	go func() { done <- request(ctx) }()
	for {
		select {
		case err := <-done:
			return processCPU(p.t, p.cmd.Process.Pid) - before, err
		case <-time.After(100 * time.Millisecond):
			if processCPU(p.t, p.cmd.Process.Pid)-before > limit {
				cancel()
			}
		}
	}
}
