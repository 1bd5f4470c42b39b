package query

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"testing"

	"helenus/internal/meta"
)

// laggingMetadata shows an earlier State until a commit has brought it up to date.
type laggingMetadata struct {
	*fakeMetadata
	earlier atomic.Pointer[meta.State]
}

func (m *laggingMetadata) State() *meta.State {
	if s := m.earlier.Load(); s != nil {
		return s
	}
	return m.fakeMetadata.State()
}

func (m *laggingMetadata) Commit(ctx context.Context, c meta.Change) (*meta.State, error) {
	m.earlier.Store(nil)
	return m.fakeMetadata.Commit(ctx, c)
}

// A statement has the same outcome on a node that has missed the previous one. Its checks would otherwise be skipped,
// and a client can bring that about by sending both at once.
func TestDefinitionOnLaggingNode(t *testing.T) {
	const (
		create = "CREATE TABLE u (k int PRIMARY KEY, v text, d duration)"
		wide   = " t (k int PRIMARY KEY, a int, b int, c int, d int)"
	)
	missed := []string{
		create, "DROP TABLE t", "ALTER TABLE t ADD w text", "ALTER TABLE t ADD w text MASKED WITH DEFAULT",
	}
	statements := []string{
		create, "DROP TABLE t", "DROP TABLE IF EXISTS u", "CREATE TABLE" + wide, "CREATE TABLE IF NOT EXISTS" + wide,
		"ALTER TABLE u ADD (a int, b int)", "ALTER TABLE IF EXISTS u ADD (a int, b int)", "CREATE INDEX ON u (d)",
		"ALTER TABLE u ALTER v MASKED WITH DEFAULT", "ALTER TABLE t ALTER w MASKED WITH mask_null()",
		"ALTER TABLE t ALTER IF EXISTS w MASKED WITH DEFAULT", "ALTER TABLE u ALTER v CHECK LENGTH() < 3",
		"CREATE MATERIALIZED VIEW m AS SELECT k, v FROM u WHERE k = 1 AND v IS NOT NULL PRIMARY KEY (v, k)",
	}
	outcome := func(first, second string, lags bool) string {
		to := session(t)
		logIn(t, to.node, &to.session) // guardrails apply only to roles
		q := meta.KeyspaceResource("q")
		grant := meta.GrantPermissions{Role: "ann", Resource: q, Permissions: q.Applicable()}
		if _, err := to.meta.Commit(t.Context(), grant); err != nil {
			t.Fatal(err)
		}
		to.engine.protection.Store(&Protection{Thresholds: Thresholds{ColumnsPerTable: [2]int{0, 4}}})
		m, before := &laggingMetadata{fakeMetadata: to.meta}, to.meta.State()
		mustRun(t, to, first)
		if lags {
			m.earlier.Store(before)
		}
		to.engine.opts.Metadata = m
		out := fmt.Sprint(to.do(ask{text: second}).err)
		tables := to.meta.State().Schema.Keyspaces["q"].Tables
		for _, name := range slices.Sorted(maps.Keys(tables)) {
			out += fmt.Sprint("\n", name, len(tables[name].Indexes))
			for _, c := range tables[name].AllColumns() {
				out += fmt.Sprint(" ", c.Name, c.Mask, c.Checks)
			}
		}
		return out
	}
	for _, first := range missed {
		for _, second := range statements {
			if got, want := outcome(first, second, true), outcome(first, second, false); got != want {
				t.Errorf("%s, after missing %s:\n%s\nwant %s", second, first, got, want)
			}
		}
	}
}

// A role that may change only one table can drop its index or view through a node that has not heard of them.
func TestDropOnLaggingNode(t *testing.T) {
	for create, drop := range map[string]string{
		"CREATE INDEX i ON u (v)": "DROP INDEX IF EXISTS i",
		"CREATE MATERIALIZED VIEW m AS SELECT k, v FROM u WHERE k IS NOT NULL AND v IS NOT NULL " +
			"PRIMARY KEY (v, k)": "DROP MATERIALIZED VIEW IF EXISTS m",
	} {
		to := session(t)
		mustRun(t, to, "CREATE TABLE u (k int PRIMARY KEY, v text)")
		logIn(t, to.node, &to.session)
		grant := meta.GrantPermissions{Role: "ann", Resource: meta.TableResource("q", "u"), Permissions: meta.MayAlter}
		before, err := to.meta.Commit(t.Context(), grant)
		if err != nil {
			t.Fatal(err)
		}
		mustRun(t, to, create)
		m := &laggingMetadata{fakeMetadata: to.meta}
		m.earlier.Store(before)
		to.engine.opts.Metadata = m
		mustRun(t, to, drop)
		s := to.meta.State().Schema
		if u := s.Find("q", "u"); len(u.Indexes)+len(s.ViewsOf(u)) > 0 {
			t.Errorf("%s has succeeded without an effect", drop)
		}
	}
}
