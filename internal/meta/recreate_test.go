package meta

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// withKeyspace returns a cluster of the current level with the keyspace ks.
func withKeyspace(t *testing.T) *State {
	s := founded(t).clone()
	return mustRun(t, s, "CREATE KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
}

func mustRun(t *testing.T, s *State, statements ...string) *State {
	t.Helper()
	for _, statement := range statements {
		var result string
		if s, result = runStatement(t, s, statement, 1); result != "ok" {
			t.Fatalf("%s: %s\nin:\n%s", statement, result, strings.Join(statements, "\n"))
		}
	}
	return s
}

// TestSnapshotStatementsRecreateAnyTable alters a table at random, and then runs its schema.cql, both in an empty
// keyspace and after the table was dropped.
func TestSnapshotStatementsRecreateAnyTable(t *testing.T) {
	script := func(s *State) string { return s.Schema.SnapshotStatements(s.Schema.Find("ks", "t")) }
	empty := withKeyspace(t)
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		pick := func(from ...string) string { return from[r.IntN(len(from))] }
		name := func() string { return pick("k", "c", "v", "v_", "w") }
		typ := func() string {
			return pick("int", "counter", "duration", "list<int>", "u", "frozen<u>", "set<frozen<u>>")
		}
		s := mustRun(t, empty, "CREATE TYPE ks.u (a int)", "CREATE TYPE ks.outer (a frozen<u>)",
			fmt.Sprintf("CREATE TABLE ks.t (k int, c %s, v %s, PRIMARY KEY (k, c))",
				pick("int", "frozen<u>", "frozen<outer>"), pick("int", "counter", "u")))
		for range 12 {
			s, _ = runStatement(t, s, pick(
				"ALTER TABLE ks.t ADD "+name()+" "+typ()+pick("", "", " static"),
				"ALTER TABLE ks.t DROP "+name(),
				"ALTER TABLE ks.t RENAME "+name()+" TO "+name(),
				"ALTER TYPE ks."+pick("u", "outer")+" ADD "+name()+" "+typ()), 1)
		}
		statements := strings.Split(strings.TrimSuffix(script(s), ";\n"), ";\n")
		for _, before := range []*State{empty, mustRun(t, s, "DROP TABLE ks.t")} {
			if got := script(mustRun(t, before, statements...)); got != script(s) {
				t.Fatalf("seed %d: got\n%s\nwant\n%s", seed, got, script(s))
			}
		}
	}
}

// As in Cassandra, a counter table stays one after its last counter was dropped.
func TestCounterTableWithoutCounters(t *testing.T) {
	s := mustRun(t, withKeyspace(t), "CREATE TABLE ks.t (k int PRIMARY KEY, n counter)", "ALTER TABLE ks.t DROP n")
	const want = `error 2300: ks.t: Cannot have a non counter column ("v") in a counter table`
	if _, got := runStatement(t, s, "ALTER TABLE ks.t ADD v int", 1); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	mustRun(t, s, "ALTER TABLE ks.t ADD m counter")
}
