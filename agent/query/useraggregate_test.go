package query

import (
	"fmt"
	"testing"

	"helenus"
)

// An aggregate whose state grows with each row allocates in proportion to the rows, not to their square.
func TestGrowingAggregateStateIsLinear(t *testing.T) {
	to := newNodeTarget(newNode(t, false))
	open(t, to, "growing")
	run := func(text string) answer {
		got := to.do(ask{text: text, cl: helenus.One, now: epoch})
		if got.err != nil {
			t.Fatalf("%s: %v", text, got.err)
		}
		return got
	}
	run("CREATE TABLE t (k int, c int, PRIMARY KEY (k, c))")
	run("CREATE FUNCTION tally (m map<int, int>, c int) CALLED ON NULL INPUT RETURNS map<int, int> LANGUAGE java " +
		"AS 'm.put(c, m.getOrDefault(c, 0) + 1); return m;'")
	run("CREATE FUNCTION total (m map<int, int>) CALLED ON NULL INPUT RETURNS int LANGUAGE java " +
		"AS 'int n = 0; for (int v : m.values()) n += v; return n;'")
	run("CREATE AGGREGATE tallied (int) SFUNC tally STYPE map<int, int> FINALFUNC total INITCOND {}")
	for c := range 400 {
		run(fmt.Sprintf("INSERT INTO t (k, c) VALUES (0, %d)", c))
	}
	allocations := func(rows int) float64 {
		return testing.AllocsPerRun(2, func() {
			got := run(fmt.Sprintf("SELECT tallied(c) FROM t WHERE k = 0 AND c < %d", rows))
			if n := got.columns[0].Type.FormatLiteral(got.rows[0][0]); n != fmt.Sprint(rows) {
				t.Fatalf("the aggregate counted %s of %d rows", n, rows)
			}
		})
	}
	few, many := allocations(100), allocations(400)
	t.Logf("%v allocations for 100 rows, %v for 400", few, many)
	if many > 6*few {
		t.Error("four times the rows take more than six times the allocations")
	}
}
