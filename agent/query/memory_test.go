package query

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/security/audit"
	adminop "helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/budget"
	"helenus/internal/cql/types"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// smallBytesMax is the limit for the values of a request on a smallNode.
const smallBytesMax = 512 << 10

func smallNode(t *testing.T) *nodeTarget {
	to := session(t)
	to.engine.opts.Limits.UnpagedBytesMax = smallBytesMax / 2
	mustRun(t, to, "INSERT INTO t (k, v) VALUES (0, 'a')")
	mustRun(t, to, "CREATE TABLE w (k text, a int, b text, l list<int>, PRIMARY KEY (k, a, b))")
	return to
}

func nested(before, inner, after string, depth int) string {
	return strings.Repeat(before, depth) + inner + strings.Repeat(after, depth)
}

func numberList(count int) string {
	all := make([]string, count)
	for i := range all {
		all[i] = fmt.Sprint(i)
	}
	return strings.Join(all, ",")
}

func intList(count int) Value {
	all := make([][]byte, count)
	for i := range all {
		all[i] = types.AppendInt(nil, int32(i))
	}
	return Value{Bytes: types.EncodeCollection(types.ListOf(types.Native(types.Int), false), all)}
}

func allocatedBy(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

func TestIntermediateValuesAreBounded(t *testing.T) {
	to := smallNode(t)
	huge, large := nested("to_json(", "'a'", ")", 24), nested("to_json(", "'a'", ")", 14)
	keyType := nested("frozen<map<", "text", ",int>>", 24)
	mustRun(t, to, "CREATE TABLE f (k int PRIMARY KEY, s frozen<set<int>>)")
	unsorted := intList(30000)
	unsorted.Bytes[8] = 0x7f // the first element
	const tooLarge = "A single row or value"
	for _, c := range []struct {
		text, want string
		values     []Value
	}{
		{text: "SELECT " + nested("to_json(", "v", ")", 24) + " FROM t"},
		{text: "SELECT count(" + huge + ") FROM t"},
		{text: "SELECT * FROM w WHERE k = " + huge},
		{text: "UPDATE t SET v = " + huge + " WHERE k = 0"},
		{text: "CREATE MATERIALIZED VIEW m AS SELECT * FROM t WHERE k IS NOT NULL AND v = " + huge +
			" PRIMARY KEY (v, k)"},
		{text: "SELECT to_json((" + keyType + ")" + nested("{", "'a'", ":1}", 24) + ") FROM t"},
		{text: "SELECT mask_default((vector<vector<float, 3000>, 3000>) null) FROM t"},
		{text: "SELECT * FROM w WHERE k = 'a' AND a IN (" + numberList(1000) + ") AND b = " + large},
		{text: "SELECT * FROM w WHERE k = 'a' AND a IN (" + numberList(1000) + ") AND b > " + large},
		{text: "SELECT * FROM w WHERE k = 'a' AND a IN (" + numberList(1000) + ") AND b != " + large},
		{text: "SELECT * FROM w WHERE k = 'a' AND a IN ?", values: []Value{intList(30000)}},
		{text: "INSERT INTO f (k, s) VALUES (0, ?)", values: []Value{unsorted}},
		{text: "UPDATE w SET l = ? WHERE k = 'a' AND a = 1 AND b = 'b'", values: []Value{intList(30000)}},
		{text: "UPDATE w SET l = l - ? WHERE k = 'a' AND a = 1 AND b = 'b'", values: []Value{intList(100000)}},
		{text: "INSERT INTO w JSON ?", values: []Value{{Bytes: []byte(`{"l":[` + numberList(20000) + `]}`)}}},
		{text: `INSERT INTO w JSON '{"l":[` + numberList(20000) + `]}'`},
		{text: "UPDATE w SET l = from_json('[" + numberList(20000) + "]') WHERE k = 'a' AND a = 1 AND b = 'b'"},
		{text: "SELECT blob_as_varint(text_as_blob(to_json(" + large + "))) FROM t", want: "A varint or decimal of"},
	} {
		if c.want == "" {
			c.want = tooLarge
		}
		var got answer
		used := allocatedBy(func() { got = to.do(ask{text: c.text, values: c.values, cl: helenus.One}) })
		if got.err == nil || got.err.Code != helenus.CodeInvalid || !strings.HasPrefix(got.err.Message, c.want) {
			t.Errorf("%.70s: %.200v, want %s", c.text, got.err, c.want)
		}
		if used > 16*smallBytesMax {
			t.Errorf("%.70s allocated %d bytes", c.text, used)
		}
	}
}

// TestLiteralsAreBounded formats small values whose text repeats a long field name.
func TestLiteralsAreBounded(t *testing.T) {
	to, name := smallNode(t), strings.Repeat("b", 60000)
	const typ = "list<frozen<u>>"
	const body = " LANGUAGE java AS 'return s"
	mustRun(t, to, "CREATE TYPE u (a int, "+name+" int)")
	mustRun(t, to, "CREATE FUNCTION keep(s "+typ+", k int) CALLED ON NULL INPUT RETURNS "+typ+body+";'")
	mustRun(t, to, "CREATE FUNCTION show(s tuple<"+typ+">) CALLED ON NULL INPUT RETURNS text"+body+".toString();'")
	list := "[" + strings.Repeat("{a:1},", 500) + "{a:1}]"
	for _, text := range []string{
		"CREATE AGGREGATE g(int) SFUNC keep STYPE " + typ + " INITCOND " + list,
		"CREATE TABLE m (k int PRIMARY KEY, v " + typ + " MASKED WITH mask_replace(" + list + "))",
		"SELECT show((" + list + ")) FROM t",
	} {
		var got answer
		used := allocatedBy(func() { got = to.do(ask{text: text, cl: helenus.One}) })
		if got.err == nil || !strings.Contains(got.err.Message, "A single row or value") || used > 32*smallBytesMax {
			t.Errorf("%.40s allocated %d bytes: %.200v", text, used, got.err)
		}
	}

	u := &types.Type{Kind: types.UDT, FieldNames: []string{name}, Elems: []*types.Type{types.Native(types.Int)}}
	marker := ColumnSpec{Type: types.ListOf(u, true)}
	value := types.EncodeCollection(marker.Type, slices.Repeat([][]byte{types.EncodeFields([][]byte{nil})}, 500))
	if logged, _ := appendLiterals(nil, []Value{{Bytes: value}}, []ColumnSpec{marker}); logged[0] != "(4004 bytes)" {
		t.Errorf("the full query log has %d bytes for a value of %d", len(logged[0]), len(value))
	}
}

func TestEvaluationStopsAtDeadline(t *testing.T) {
	to := smallNode(t)
	to.engine.opts.RequestTimeout = func() time.Duration { return 0 }
	mustRun(t, to, "SELECT to_json(v) FROM t") // too little work to look at the clock
	for _, a := range []ask{
		{text: "SELECT " + nested("to_json(", "v", ")", 16) + " FROM t"},
		{text: "SELECT exp((decimal) 1.5) FROM t"},
		{verb: VerbPrepare, text: "SELECT to_json([" + strings.Repeat("1,", 400) + "'a']) FROM t"},
		{text: "SELECT * FROM w WHERE k = " + nested("to_json(", "'a'", ")", 16)},
		{verb: VerbPrepare, text: "SELECT * FROM t WHERE k IN (" + strings.Repeat("1+1,", 1000) + "1)"},
		{verb: VerbPrepare, text: "UPDATE w SET l = [" + numberList(2000) + "] WHERE k = ? AND a = ? AND b = ?"},
	} {
		a.cl = helenus.One
		if got := to.do(a); got.err == nil || !strings.Contains(got.err.Message, "request_timeout") {
			t.Errorf("%.50s: %.200v", a.text, got.err)
		}
	}
}

// A mutation needs a claim only for what it has beyond its request.
func TestRepeatedValuesNeedMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, pool := smallNode(t), budget.NewPool(budget.New("responses", 4<<20))
		other, own := competingClaims(pool)
		write := func(keys int) *helenus.Error {
			_, res := to.execute(&Request{Session: &to.session, Memory: own,
				Params: Params{Consistency: helenus.One, Values: []Value{{Bytes: make([]byte, 100<<10)}}},
				Text:   "UPDATE t SET v = ? WHERE k IN (" + numberList(keys) + ")"})
			return res.Err
		}
		if err := write(1); err != nil {
			t.Errorf("one row: %v", err)
		}
		if err := write(10); err == nil || err.Code != helenus.CodeOverloaded {
			t.Errorf("without memory: %v", err)
		}
		other.Close()
		if err := write(10); err != nil {
			t.Errorf("with memory: %v", err)
		}
	})
}

// TestValuesWaitForMemory: a write whose values need memory waits for it, and then keeps its place among the writes.
func TestValuesWaitForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to := smallNode(t)
		memory := budget.New("responses", 4<<20)
		pool := budget.NewPool(memory)
		other, own := competingClaims(pool)
		write := func() *helenus.Error {
			_, res := to.execute(&Request{Session: &to.session, Memory: own, Params: Params{Consistency: helenus.One},
				Text: "UPDATE t SET v = " + nested("to_json(", "'a'", ")", 16) + " WHERE k = 0"})
			return res.Err
		}
		if err := write(); err == nil || err.Code != helenus.CodeOverloaded {
			t.Fatalf("without memory: %v", err)
		}
		done := make(chan *helenus.Error)
		go func() { done <- write() }()
		synctest.Wait()
		mustRun(t, to, "UPDATE t SET v = 'later' WHERE k = 0")
		other.Close()
		if err := <-done; err != nil || memory.Used() < 128<<10 {
			t.Fatalf("%v, with %d bytes charged", err, memory.Used())
		}
		out, _ := to.execute(&Request{Session: &to.session, Params: Params{Consistency: helenus.One},
			Text: "SELECT k FROM t WHERE k = 0 AND v = 'later' ALLOW FILTERING"})
		if len(out.rows) != 1 {
			t.Error("the write that waited replaced a later one")
		}
	})
}

// A request that starts again logs each of its statements once.
func TestWaitingBatchInQueryLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, pool := smallNode(t), budget.NewPool(budget.New("responses", 4<<20))
		fsys := vfstest.NewMem()
		log, err := audit.Open(audit.Options{FS: fsys, Settings: audit.DefaultSettings(), DefaultDir: "/audit",
			Queries: audit.DefaultQuerySettings(), Now: time.Now, Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := adminop.EnableQueryLog.Ask(t.Context(), log.Handlers(), report.AuditLogRequest{}); err != nil {
			t.Fatal(err)
		}
		to.engine.opts.Audit = log
		other, own := competingClaims(pool)
		done := make(waiter, 1)
		to.engine.Execute(&Request{Session: &to.session, Memory: own, Params: Params{Consistency: helenus.One},
			Owner: done, Verb: VerbBatch,
			Batch: []BatchItem{{Text: "UPDATE t SET v = " + nested("to_json(", "'a'", ")", 16) + " WHERE k = 1"}}})
		synctest.Wait()
		other.Close()
		if err := (<-done).Result.Err; err != nil {
			t.Error(err)
		}
		if err := log.Close(); err != nil {
			t.Fatal(err)
		}
		names, _ := fsys.List("/audit")
		lines := 0
		for _, name := range names {
			text, _ := vfs.ReadFile(fsys, "/audit/"+name, 1<<20)
			lines += strings.Count(string(text), "UPDATE t")
		}
		if lines != 1 {
			t.Errorf("the statement is in %d lines of %v", lines, names)
		}
	})
}

func TestUseDoesNotAffectWaitingStatement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		to, pool := smallNode(t), budget.NewPool(budget.New("responses", 4<<20))
		other, own := competingClaims(pool)
		done := make(waiter, 1)
		to.engine.Execute(&Request{Session: &to.session, Memory: own, Params: Params{Consistency: helenus.One},
			Owner: done, Text: "UPDATE t SET v = " + nested("to_json(", "'a'", ")", 16) + " WHERE k = 1"})
		open(t, to, "other")
		mustRun(t, to, "CREATE TABLE t (k int PRIMARY KEY, v text)")
		other.Close()
		if err := (<-done).Result.Err; err != nil {
			t.Fatal(err)
		}
		for table, want := range map[string]int{"q.t": 1, "other.t": 0} {
			out, _ := to.execute(&Request{Session: &to.session, Params: Params{Consistency: helenus.One},
				Text: "SELECT k FROM " + table + " WHERE k = 1"})
			if len(out.rows) != want {
				t.Errorf("%s has %d rows, want %d", table, len(out.rows), want)
			}
		}
	})
}

func TestLongInList(t *testing.T) {
	to := session(t)
	mustRun(t, to, "CREATE TABLE w (k int, a int, b int, PRIMARY KEY (k, a, b))")
	mustRun(t, to, "INSERT INTO w (k, a, b) VALUES (0, 11999, 0)")
	where := " FROM w WHERE k = 0 AND a IN (" + numberList(12000) + ") AND b = 0"
	for want := 1; want >= 0; want-- {
		out, res := to.execute(&Request{Session: &to.session, Params: Params{Consistency: helenus.One},
			Text: "SELECT *" + where})
		if res.Err != nil || len(out.rows) != want {
			t.Fatalf("%d rows, want %d: %v", len(out.rows), want, res.Err)
		}
		mustRun(t, to, "DELETE"+where)
	}
}

// randomText returns an expression of type text that tends to grow with its depth.
func randomText(r *rand.Rand, leaf string, depth int) string {
	if depth <= 0 {
		return leaf
	}
	forms := []string{
		"to_json(%s)", "to_json([%s])", "to_json((%s,1))", "to_json({%s})", "to_json(text_as_blob(%s))",
		"to_json((map<frozen<list<text>>,int>){[%s]:1})", "to_json(to_json(to_json(%s)))", "mask_inner(%s,0,0,'\x01')",
		"mask_outer(%s,9999999,0,'€')", "blob_as_text(text_as_blob(%s))", "collection_max([%s,'é'])",
		"to_json(blob_as_varint(text_as_blob(%s)))", "mask_replace('é',%s)",
		"to_json((%s,mask_default((vector<float," + fmt.Sprint(1<<r.IntN(31)) + ">)null)))",
	}
	form := forms[r.IntN(len(forms))]
	if r.IntN(2) == 0 {
		form = forms[r.IntN(7)]
	}
	return fmt.Sprintf(form, randomText(r, leaf, depth-1))
}

// FuzzShortStatements checks that no short statement allocates much more than its limit. It needs no grants: every role
// may read system.local, for which t stands in, and statements are planned before permissions are checked.
func FuzzShortStatements(f *testing.F) {
	for seed := range uint64(8) {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, seed uint64) {
		to, r := smallNode(t), rand.New(rand.NewPCG(seed, 0))
		limited := 0
		for range 40 {
			depth := 1 + r.IntN(24)
			text := []string{
				"SELECT " + randomText(r, "v", depth) + " FROM t",
				"SELECT JSON max(" + randomText(r, "v", depth) + ") FROM t",
				"SELECT * FROM t WHERE v = " + randomText(r, "'é'", depth) + " ALLOW FILTERING",
				"ALTER TABLE t ALTER v MASKED WITH mask_replace(" + randomText(r, "'é'", depth) + ")",
			}[r.IntN(4)]
			var got answer
			used := allocatedBy(func() { got = to.do(ask{text: text, cl: helenus.One}) })
			// This is the sum of all allocations, which also bounds the work. Each level may build one value.
			if used > uint64(8+depth)*2*smallBytesMax {
				t.Errorf("%s allocated %d bytes", text, used)
			}
			if got.err != nil && strings.HasPrefix(got.err.Message, "A single row or value") {
				limited++
			}
		}
		t.Logf("%d statements reached the limit", limited)
	})
}

// TestGroupsAndFunctionsAreBounded covers the memory that outlives a row, and what user-defined functions allocate.
func TestGroupsAndFunctionsAreBounded(t *testing.T) {
	to := smallNode(t)
	const java = " CALLED ON NULL INPUT RETURNS text LANGUAGE java AS "
	mustRun(t, to, "INSERT INTO t (k, v) VALUES (0, '"+strings.Repeat("x", 100<<10)+"')")
	mustRun(t, to, "CREATE FUNCTION fill(s text, n int)"+java+`'return "x".repeat(n);'`)
	mustRun(t, to, "CREATE FUNCTION inflate(s text)"+java+`'return "x".repeat(100000);'`)
	mustRun(t, to, "CREATE AGGREGATE filled(int) SFUNC fill STYPE text")
	mustRun(t, to, "CREATE AGGREGATE inflated(int) SFUNC fill STYPE text FINALFUNC inflate")
	for _, selector := range []string{"mask_null(max(v))", "count(k), v", "mask_null(filled(k + 100000))",
		"mask_null(inflated(k))", "mask_null(fill('', 10000000))"} {
		var got answer
		used := allocatedBy(func() {
			got = to.do(ask{text: "SELECT " + strings.Repeat(selector+", ", 200) + "k FROM t", cl: helenus.One})
		})
		if got.err == nil || !strings.HasPrefix(got.err.Message, "A single row or value") || used > 16*smallBytesMax {
			t.Errorf("%s allocated %d bytes: %.200v", selector, used, got.err)
		}
	}
	for k := range 10 { // each group has the whole limit
		mustRun(t, to, fmt.Sprintf("INSERT INTO t (k, v) VALUES (%d, '%s')", k, strings.Repeat("x", 100<<10)))
	}
	mustRun(t, to, "SELECT mask_null(max(v)) FROM t GROUP BY k")
	to.engine.opts.RequestTimeout = func() time.Duration { return 0 }
	if got := to.do(ask{text: "SELECT filled(k) FROM t WHERE k = 0", cl: helenus.One}); got.err == nil {
		t.Error("an aggregate ran after the deadline")
	}
}

func TestMetadataIsBounded(t *testing.T) {
	to := session(t)
	mustRun(t, to, "CREATE TYPE a ("+strings.Repeat("a", 30000)+" int)")
	mustRun(t, to, "CREATE TABLE u (k frozen<a> PRIMARY KEY)")
	for _, c := range [][3]string{
		{"SELECT ", "k", " FROM u"},
		{"SELECT ", "(a) null", " FROM u"},
		{"SELECT to_json((", "k", ")) FROM u"},
		{"SELECT to_json((tuple<", "a", ">) null) FROM u"},
		{"SELECT k FROM u WHERE k IN (", "?", ")"},
	} {
		for _, n := range []int{2, 200} {
			got := to.do(ask{verb: VerbPrepare, text: c[0] + strings.Repeat(c[1]+",", n) + c[1] + c[2]})
			if (got.err != nil) != (n == 200) || (got.err != nil && got.err.Code != helenus.CodeInvalid) {
				t.Errorf("%q, %d times: %.200v", c, n, got.err)
			}
		}
	}
}

// A function's name in permissions has all its argument types expanded, and is built before any permission is checked.
func TestArgumentTypesAreBounded(t *testing.T) {
	to := session(t)
	mustRun(t, to, "CREATE TYPE u ("+strings.Repeat("a", 30_000)+" int)")
	got := to.do(ask{verb: VerbPrepare, text: "DROP FUNCTION f (u" + strings.Repeat(", u", 500) + ")"})
	if got.err == nil || !strings.Contains(got.err.Message, "exceed 8 MiB") {
		t.Errorf("got %v", got.err)
	}
}

// TestRepeatedWritesAreBounded multiplies the columns, rows, assignments and statements of a write.
func TestRepeatedWritesAreBounded(t *testing.T) {
	to := smallNode(t)
	var columns []string
	for i := range 200 {
		columns = append(columns, fmt.Sprint("v", i))
	}
	mustRun(t, to, "CREATE TABLE wide (k int PRIMARY KEY, "+strings.Join(columns, " int, ")+" int)")
	const where = " WHERE k = 'a' AND a = 1 AND b = 'b' "
	mustRun(t, to, "UPDATE w SET l = ["+numberList(1000)+"]"+where)
	setFirst := "UPDATE w SET l[0] = 1" + where
	for _, c := range []struct {
		text    string
		refused bool
	}{
		{"DELETE " + strings.Join(columns, ", ") + " FROM wide WHERE k IN (" + numberList(1000) + ")", true},
		{"BEGIN BATCH " + strings.Repeat(setFirst, 300) + "APPLY BATCH", true},
		{"BEGIN BATCH " + strings.Repeat(setFirst+"IF EXISTS ", 300) + "APPLY BATCH", false},
		{"UPDATE w SET " + strings.Repeat("l[0] = 1, ", 300) + "l[1] = 1" + where, false},
	} {
		var got answer
		used := allocatedBy(func() { got = to.do(ask{text: c.text, cl: helenus.One, serial: helenus.Serial}) })
		if (got.err != nil) != c.refused || used > 16*smallBytesMax {
			t.Errorf("%.60s allocated %d bytes: %.200v", c.text, used, got.err)
		}
	}
}

// TestStatementsDoNotAdvanceClock: if a statement took a timestamp for each element or call, it could take them faster
// than time passes. The node's writes would then shadow later ones from other nodes.
func TestStatementsDoNotAdvanceClock(t *testing.T) {
	to := session(t)
	mustRun(t, to, "CREATE TABLE l (k int PRIMARY KEY, l list<int>)")
	list := "[" + numberList(1000) + "]"
	for _, text := range []string{
		"UPDATE l SET l = l + " + list + " WHERE k = 0",
		"UPDATE l SET l = " + list + " + l WHERE k = 0",
		"UPDATE l SET l = l + [1] WHERE k IN (" + numberList(1000)[2:] + ")",
		"SELECT now() FROM l",
	} {
		before := to.engine.opts.Clock.Last()
		mustRun(t, to, text)
		if n := to.engine.opts.Clock.Last() - before; n > 2 {
			t.Errorf("%.40s took %d timestamps", text, n)
		}
	}
	rows := mustRun(t, to, "SELECT now() FROM l").rows
	for i := 1; i < len(rows); i++ {
		if types.Native(types.TimeUUID).Compare(rows[i-1][0], rows[i][0]) >= 0 {
			t.Fatalf("now() returned %x after %x", rows[i][0], rows[i-1][0])
		}
	}
	once := intList(1000).Bytes[4:]
	if got := mustRun(t, to, "SELECT l FROM l WHERE k = 0").rows[0][0]; !slices.Equal(got[4:], slices.Repeat(once, 2)) {
		t.Error("the list's elements are out of order")
	}
}

// BenchmarkLongLists has statements that would take quadratic time to plan or bind with linear searches.
func BenchmarkLongLists(b *testing.B) {
	const n = 30_000
	names := strings.Split("c"+strings.ReplaceAll(numberList(n), ",", ",c"), ",")
	for name, a := range map[string]ask{
		"orderings": {text: "SELECT * FROM q.t WHERE k = 0 ORDER BY " + strings.Join(names, ",")},
		"names": {text: "SELECT * FROM q.t WHERE k IN (:" + strings.Join(names, ",:") + ")", names: names,
			values: make([]Value, n)},
	} {
		b.Run(name, func(b *testing.B) {
			to := newNodeTarget(newNode(b, false))
			to.do(
				ask{text: "CREATE KEYSPACE q WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}"},
			)
			to.do(ask{text: "CREATE TABLE q.t (k int PRIMARY KEY)"})
			for b.Loop() {
				to.do(a)
			}
		})
	}
}

// competingClaims returns two claims on a pool of 4 MiB. The first has taken all of it, so the second has to wait.
func competingClaims(pool *budget.Pool) (other, own *budget.Claim) {
	other, own = new(budget.Claim), new(budget.Claim)
	other.SetPool(pool)
	own.SetPool(pool)
	other.Cover(4 << 20)
	return other, own
}
