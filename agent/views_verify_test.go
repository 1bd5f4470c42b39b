package agent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/agent/job"
	"helenus/agent/replica"
	"helenus/agent/views"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
	"helenus/store/row"
)

// viewsBuilt waits until all views are built and have all later writes, which are applied asynchronously.
func (r *running) viewsBuilt() {
	r.t.Helper()
	building := func(s *meta.State) bool { // the build of a dropped view stays listed until the next one
		return slices.ContainsFunc(s.ViewBuilds, func(b meta.ViewBuild) bool { return s.Schema.Table(b.View) != nil })
	}
	applied := r.Agent.cluster.Applied
	for changed := applied.Changed(); building(applied.State()); changed = applied.Changed() {
		<-changed
	}
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for r.cql("SELECT id FROM system.batches") != "" { // what views may lack
		<-tick.C
	}
}

// Missing, extra and wrong rows are found and fixed, for both kinds of view key.
func TestVerifyAndFixViews(t *testing.T) {
	r := start(t, vfstest.NewMem())
	t.Log(r.cql(keyspaceKS, "CREATE TABLE ks.t (k int PRIMARY KEY, v int, w text)",
		"CREATE MATERIALIZED VIEW ks.moved AS SELECT * FROM ks.t WHERE v IS NOT NULL AND k IS NOT NULL "+
			"PRIMARY KEY (v, k)",
		"CREATE MATERIALIZED VIEW ks.same AS SELECT k, w FROM ks.t WHERE k IS NOT NULL PRIMARY KEY (k)",
		"INSERT INTO ks.t (k, v, w) VALUES (1, 10, 'a')", "INSERT INTO ks.t (k, v, w) VALUES (2, 20, 'b')",
		"INSERT INTO ks.t (k, v, w) VALUES (3, 30, 'c')"))
	r.viewsBuilt()
	o := r.Agent.data.viewOptions()
	o.Pause = time.Millisecond
	builder, s := views.New(o), r.Agent.cluster.Applied.State()
	number := func(n int32) []byte { return types.AppendInt(nil, n) }
	future := time.Now().Add(time.Second).UnixMicro()
	spoil := func(view string, key []byte, clustering [][]byte, change func(b *row.Builder)) {
		var b row.Builder
		b.Reset()
		b.Begin(s.Schema.Find("ks", view), key)
		b.BeginRow(clustering...)
		change(&b)
		b.EndRow()
		if err := r.data.coord.Fill(context.Background(), b.Finish(nil)); err != nil {
			t.Fatal(err)
		}
	}
	live := func(b *row.Builder) { b.Liveness(row.Liveness{Timestamp: future, LocalTime: row.NoDeletionTime}) }
	spoil("moved", number(77), [][]byte{number(1)}, live)
	spoil("same", number(9), nil, live)
	for _, name := range []string{"moved", "same"} {
		v := s.Schema.Find("ks", name)
		verify := func(fix bool) string {
			summary, err := builder.Verify(context.Background(), v, fix, func(int64) {})
			if err != nil {
				return err.Error()
			}
			return summary
		}
		for i, want := range []string{"1 of 3 rows differ", "3 rows, 1 fixed",
			"3 rows, consistent with the base table"} {
			if got := verify(i == 1); !strings.Contains(got, want) {
				t.Errorf("%s: %q, want %q", name, got, want)
			}
		}
	}
	r.wants("SELECT v, k, w FROM ks.moved WHERE v IN (10, 20, 30, 77)", "10 1 'a'\n20 2 'b'\n30 3 'c'\n")
}

// More rows differ than one batch holds. A row with a wrong value, which both scans yield, counts once.
func TestViewFixOfManyRows(t *testing.T) {
	const extraRows, wrongRows = 9000, 10
	r := start(t, vfstest.NewMem())
	r.cql(keyspaceKS, "CREATE TABLE ks.t (a int, b int, c int, v int, w int, PRIMARY KEY ((a, b), c))",
		"CREATE MATERIALIZED VIEW ks.m AS SELECT * FROM ks.t WHERE a IS NOT NULL AND b IS NOT NULL AND "+
			"c IS NOT NULL AND v IS NOT NULL PRIMARY KEY ((v, b), c, a) WITH CLUSTERING ORDER BY (c DESC, a ASC)")
	for c := range 2 * wrongRows {
		r.cql(fmt.Sprintf("INSERT INTO ks.t (a, b, c, v, w) VALUES (1, 2, %d, 3, 4) USING TIMESTAMP 1", c))
	}
	r.viewsBuilt()

	view := r.State().Schema.Find("ks", "m")
	number := func(n int) []byte { return types.AppendInt(nil, int32(n)) }
	var b row.Builder
	b.Reset()
	b.Begin(view, types.AppendKey(nil, [][]byte{number(3), number(2)}))
	for i := range wrongRows + extraRows {
		c := i
		if i >= wrongRows {
			c += wrongRows
		}
		b.BeginRow(number(c), number(1))
		b.Liveness(row.Liveness{Timestamp: 2, LocalTime: row.NoDeletionTime}) // the newer marker hides w
		b.EndRow()
	}
	if err := r.data.coord.Fill(t.Context(), b.Finish(nil)); err != nil {
		t.Fatal(err)
	}

	o := r.data.viewOptions()
	o.Pause = time.Millisecond
	_, err := views.New(o).Verify(t.Context(), view, false, func(int64) {})
	wantText(t, err, fmt.Sprintf("%d of %d rows differ", extraRows+wrongRows, 2*wrongRows))
	_, err = views.New(o).Verify(t.Context(), view, true, func(int64) {})
	wantText(t, err, fmt.Sprintf("%d of %d rows still differ", wrongRows, 2*wrongRows))
	r.wants("SELECT count(*), count(w) FROM ks.m WHERE v = 3 AND b = 2", fmt.Sprintln(2*wrongRows, wrongRows))
}

// movedView starts a node whose table has one row, and a view by v. The options do not pause.
func movedView(t *testing.T) (*running, *schema.Table, views.Options) {
	r := start(t, vfstest.NewMem())
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int PRIMARY KEY, v int, w int)",
		"CREATE MATERIALIZED VIEW ks.moved AS SELECT * FROM ks.t WHERE v IS NOT NULL AND k IS NOT NULL "+
			"PRIMARY KEY (v, k)",
		"INSERT INTO ks.t (k, v, w) VALUES (1, 10, 0) USING TIMESTAMP 1")
	r.viewsBuilt()
	o := r.Agent.data.viewOptions()
	o.Pause = time.Millisecond
	return r, r.Agent.cluster.Applied.State().Schema.Find("ks", "moved"), o
}

// loseRow removes the row of movedView from the view, with an expired row marker.
func (r *running) loseRow(view *schema.Table) {
	r.writeMarker(view, 10, row.Liveness{Timestamp: 1, TTL: row.DeadTTL, LocalTime: time.Now().Unix()})
}

// writeMarker writes a row marker for the row of movedView to the view, under the key v.
func (r *running) writeMarker(view *schema.Table, v int32, marker row.Liveness) {
	var b row.Builder
	b.Reset()
	b.Begin(view, types.AppendInt(nil, v))
	b.BeginRow(types.AppendInt(nil, 1))
	b.Liveness(marker)
	b.EndRow()
	if err := r.Agent.data.coord.Fill(r.t.Context(), b.Finish(nil)); err != nil {
		r.t.Fatal(err)
	}
}

// A row that is written continuously is not reported as a difference.
func TestViewVerificationIgnoresConcurrentWrites(t *testing.T) {
	r, view, o := movedView(t)
	read, n := o.Read, 0
	var mu sync.Mutex
	o.Read = func(level helenus.Consistency, command *row.Command, c replica.ReadOwner) {
		mu.Lock()
		defer mu.Unlock()
		n++
		r.cql(fmt.Sprintf("UPDATE ks.t SET w = %d WHERE k = 1", n))
		r.viewsBuilt()
		read(level, command, c)
	}
	if _, err := views.New(o).Verify(t.Context(), view, false, func(int64) {}); err != nil {
		t.Error(err)
	}
}

// --fix reports a row that it cannot fix, and the remedy that it suggests works.
func TestViewFixReportsUnfixableRows(t *testing.T) {
	r, view, o := movedView(t)
	r.loseRow(view)
	if _, err := views.New(o).Verify(t.Context(), view, true, func(int64) {}); err == nil ||
		!strings.Contains(err.Error(), "1 of 1 rows still differ") {
		t.Error(err)
	}
	r.cql("UPDATE ks.t SET v = 10 WHERE k = 1")
	r.viewsBuilt()
	r.wants("SELECT v, k, w FROM ks.moved", "10 1 0\n")
}

// repairing wraps the metadata so that each call of Changed advances some repairs by one step.
type repairing struct {
	meta.Committer
	proven []meta.RepairRecord
	steps  [][]meta.RepairRecord
	stop   func() // is called when none is left
}

func (r *repairing) Changed() <-chan struct{} {
	if len(r.steps) == 0 {
		r.stop()
		return nil
	}
	r.proven, r.steps = r.steps[0], r.steps[1:]
	changed := make(chan struct{})
	close(changed)
	return changed
}

func (r *repairing) State() *meta.State {
	s := *r.Committer.State()
	s.RepairRecords = r.proven
	return &s
}

// A view is compared once, after it and its base table have been repaired in all ranges. Its stale row is removed, and
// the row that cannot be fixed is reported.
func TestRepairTriggersViewVerification(t *testing.T) {
	r, view, o := movedView(t)
	r.writeMarker(view, 20, row.Liveness{Timestamp: 1, LocalTime: row.NoDeletionTime})
	r.loseRow(view)
	r.wants("SELECT v, k FROM ks.moved", "20 1\n")
	proven := func(ofTable, ofView int64) []meta.RepairRecord {
		all := []meta.RepairRecord{{Table: view.View.Base, Times: token.Times{Plus: ofTable}},
			{Table: view.ID, Times: token.Times{Plus: ofView}}}
		slices.SortFunc(all, func(a, b meta.RepairRecord) int { return bytes.Compare(a.Table[:], b.Table[:]) })
		return all
	}
	ctx, stop := context.WithCancel(t.Context())
	o.Metadata = &repairing{Committer: o.Metadata, stop: stop,
		steps: [][]meta.RepairRecord{proven(1, 1), proven(2, 1), proven(2, 2), proven(3, 3)}}
	if err := runController(ctx, o, views.New(o).Verifier()); err != nil {
		t.Fatal(err)
	}
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	verifications := func() []report.Job {
		return slices.DeleteFunc(o.Jobs.List(), func(j report.Job) bool { return j.Kind != "verifyview" })
	}
	jobs := verifications()
	for ; len(jobs) == 1 && jobs[0].State == report.Running; jobs = verifications() {
		<-tick.C
	}
	if len(jobs) != 1 || jobs[0].Target != "ks.moved" || !strings.Contains(jobs[0].Error, "1 of 1 rows still differ") {
		t.Errorf(`jobs = %+v, want one for ks.moved that fails with "1 of 1 rows still differ"`, jobs)
	}
	r.wants("SELECT v, k FROM ks.moved", "")
}

// TestViewsFollowTheirTable: new columns, renamed ones, TTLs, batches, TRUNCATE and a
// restart of the node.
func TestViewsFollowTheirTable(t *testing.T) {
	disk := vfstest.NewMem()
	r := start(t, disk)
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int, c int, v int, m map<int, text>, PRIMARY KEY (k, c))",
		"INSERT INTO ks.t (k, c, v, m) VALUES (1, 1, 10, {1: 'a', 2: 'b'})",
		"CREATE MATERIALIZED VIEW ks.all_of_it AS SELECT * FROM ks.t WHERE v IS NOT NULL AND k IS NOT NULL AND c > 0 "+
			"PRIMARY KEY ((v, k), c) WITH CLUSTERING ORDER BY (c DESC)",
		"CREATE MATERIALIZED VIEW ks.some AS SELECT c, k FROM ks.t WHERE k IS NOT NULL AND c IS NOT NULL "+
			"PRIMARY KEY (c, k)",
		"ALTER TABLE ks.t ADD new text", "ALTER TABLE ks.t RENAME c TO \"C c\"",
		"UPDATE ks.t SET new = 'x', m[2] = null WHERE k = 1 AND \"C c\" = 1",
		"UPDATE ks.t SET new = 'only' WHERE k = 5 AND \"C c\" = 5",
		"BEGIN BATCH INSERT INTO ks.t (k, \"C c\", v) VALUES (1, 2, 10); INSERT INTO ks.t (k, \"C c\", v) VALUES (2, "+
			"0, 10); UPDATE ks.t SET v = 11 WHERE k = 1 AND \"C c\" = 2; APPLY BATCH",
		"INSERT INTO ks.t (k, \"C c\", v) VALUES (3, 3, 10) USING TTL 1000",
		"INSERT INTO ks.t (k, \"C c\", v) VALUES (4, 4, 10) USING TIMESTAMP 5 AND TTL 1000",
		"UPDATE ks.t USING TIMESTAMP 6 SET v = null WHERE k = 4 AND \"C c\" = 4")
	r.viewsBuilt()
	for range 2 {
		r.wants("SELECT v, k, \"C c\", m, new FROM ks.all_of_it WHERE v IN (10, 11) AND k IN (1, 2, 3, 4)",
			"10 1 1 {1: 'a'} 'x'\n10 3 3 null null\n11 1 2 null null\n")
		r.wants("SELECT * FROM ks.some WHERE \"C c\" IN (0, 1, 2, 3, 4, 5)", "0 2\n1 1\n2 1\n3 3\n4 4\n5 5\n")
		r.wants("SELECT column_name FROM system_schema.columns WHERE keyspace_name = 'ks' AND table_name = 'some'",
			"'C c'\n'k'\n")
		r.wants("SELECT view_name, where_clause FROM system_schema.views",
			"'all_of_it' 'v IS NOT NULL AND k IS NOT NULL AND \"C c\" > 0'\n'some' 'k IS NOT NULL AND \"C c\" "+
				"IS NOT NULL'\n")
		r.stop()
		r = start(t, disk)
	}
	r.cql("DELETE FROM ks.t WHERE k = 1 AND \"C c\" >= 2", "DELETE FROM ks.t WHERE k = 3")
	r.viewsBuilt()
	r.wants("SELECT k, \"C c\" FROM ks.all_of_it WHERE v IN (10, 11) AND k IN (1, 2, 3, 4)", "1 1\n")
	r.cql("TRUNCATE ks.t")
	r.wants("SELECT * FROM ks.some WHERE \"C c\" IN (0, 1, 2, 3, 4, 5)", "")
	r.cql("DROP MATERIALIZED VIEW ks.some", "INSERT INTO ks.t (k, \"C c\", v) VALUES (1, 1, 1)",
		"DROP MATERIALIZED VIEW ks.all_of_it", "DROP TABLE ks.t")
}

// TestViewsAfterDeletedRanges: a write that comes after a newer deletion of its range or
// partition shows in no view.
func TestViewsAfterDeletedRanges(t *testing.T) {
	r := start(t, vfstest.NewMem())
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int, c int, v int, PRIMARY KEY (k, c))",
		"CREATE MATERIALIZED VIEW ks.same AS SELECT * FROM ks.t WHERE k IS NOT NULL AND c IS NOT NULL "+
			"PRIMARY KEY (c, k)",
		"DELETE FROM ks.t USING TIMESTAMP 20 WHERE k = 1", "DELETE FROM ks.t USING TIMESTAMP 20 WHERE k = 2 AND c > 0",
		"INSERT INTO ks.t (k, c, v) VALUES (1, 1, 0) USING TIMESTAMP 10",
		"INSERT INTO ks.t (k, c, v) VALUES (1, 2, 0) USING TIMESTAMP 30",
		"INSERT INTO ks.t (k, c, v) VALUES (2, 0, 0) USING TIMESTAMP 10",
		"UPDATE ks.t USING TIMESTAMP 10 SET v = 0 WHERE k = 2 AND c = 3")
	r.viewsBuilt()
	r.wants("SELECT c, k FROM ks.same WHERE c IN (0, 1, 2, 3)", "0 2\n2 1\n")
}

// TestViewConditions: values may be computed, and several columns may be compared at once.
func TestViewConditions(t *testing.T) {
	r := start(t, vfstest.NewMem())
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int, a int, b int, PRIMARY KEY (k, a, b))",
		"CREATE MATERIALIZED VIEW ks.v AS SELECT * FROM ks.t WHERE k > abs((int)-1) AND (a, b) = (1, 2) PRIMARY "+
			"KEY (a, b, k)",
		"INSERT INTO ks.t (k, a, b) VALUES (1, 1, 2)", "INSERT INTO ks.t (k, a, b) VALUES (2, 1, 2)",
		"INSERT INTO ks.t (k, a, b) VALUES (3, 1, 3)")
	r.viewsBuilt()
	r.wants("SELECT k FROM ks.v WHERE a = 1", "2\n")
	r.wants("SELECT where_clause FROM system_schema.views", "'k > abs((int)-1) AND (a, b) = (1, 2)'\n")
}

// TestViewsOfTuples: slices and IN of several columns compare values, whatever the order of the
// table is. They select rows that were there before, and later ones.
func TestViewsOfTuples(t *testing.T) {
	disk := vfstest.NewMem()
	r := start(t, disk)
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int, a int, b int, PRIMARY KEY (k, a, b)) WITH CLUSTERING ORDER BY (a "+
		"ASC, b DESC)",
		"INSERT INTO ks.t (k, a, b) VALUES (0, 1, 1)", "INSERT INTO ks.t (k, a, b) VALUES (0, 1, 2)",
		"INSERT INTO ks.t (k, a, b) VALUES (0, 1, 3)")
	create := "CREATE MATERIALIZED VIEW ks.v%d AS SELECT * FROM ks.t WHERE k IS NOT NULL AND %s PRIMARY KEY (k, a, b)"
	cases := [][2]string{
		{"(a, b) > (1, 2)", "1 3\n2 2\n2 1\n"},
		{"(a, b) >= (1, 2) AND (a, b) < (2, 2)", "1 3\n1 2\n2 1\n"},
		{"(a, b) IN ((1, 2), (2, 1))", "1 2\n2 1\n"},
		{"(a) <= (1) AND b > 2", "1 3\n"},
	}
	for i, c := range cases {
		r.cql(fmt.Sprintf(create, i, c[0]))
	}
	r.viewsBuilt()
	r.cql("ALTER TABLE ks.t RENAME a TO x")
	r.stop()
	r = start(t, disk)
	r.cql("INSERT INTO ks.t (k, x, b) VALUES (0, 2, 1)", "INSERT INTO ks.t (k, x, b) VALUES (0, 2, 2)")
	r.viewsBuilt()
	for i, c := range cases {
		r.wants(fmt.Sprintf("SELECT x, b FROM ks.v%d WHERE k = 0", i), c[1])
		r.wants(fmt.Sprintf("SELECT where_clause FROM system_schema.views WHERE keyspace_name = 'ks' AND "+
			"view_name = 'v%d'", i),
			"'k IS NOT NULL AND "+strings.ReplaceAll(c[0], "(a", "(x")+"'\n")
	}
	for where, want := range map[string]string{"(b, x) > (1, 2)": "PRIMARY KEY order",
		"(k, x) > (1, 2)":         "only be applied to clustering columns",
		"(x, b) IN ((1, 2), (1))": "Expected 2 elements", "(x, b) > (1, null)": "only constants"} {
		if _, err := r.Query(t.Context(), fmt.Sprintf(create, 9, where)); err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", where, err)
		}
	}
}

// A new view gets all rows of its base table, even if a partition spans several pages.
func TestViewsOfManyRows(t *testing.T) {
	const rows = 2500
	r := start(t, vfstest.NewMem())
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int, c int, v int, PRIMARY KEY (k, c))")
	for i := range rows {
		r.cql(fmt.Sprintf("INSERT INTO ks.t (k, c, v) VALUES (%d, %d, %d)", i/2000, i, i%7))
	}
	r.cql("CREATE MATERIALIZED VIEW ks.m AS SELECT * FROM ks.t WHERE v IS NOT NULL AND k IS NOT NULL AND c IS NOT " +
		"NULL PRIMARY KEY (v, k, c)")
	o := r.Agent.data.viewOptions()
	o.Pause = time.Millisecond
	builder := views.New(o)
	r.viewsBuilt()
	summary, err := builder.Verify(context.Background(), r.Agent.cluster.Applied.State().Schema.Find("ks", "m"), false,
		func(int64) {})
	if err != nil || summary != fmt.Sprintf("%d rows, consistent with the base table", rows) {
		t.Errorf("Verify = %q, %v, want %d rows consistent with the base table", summary, err, rows)
	}
}

// Builds and verifications read each row once, whichever limit ends a page, with or without clustering columns.
func TestViewScansReadEachRowOnce(t *testing.T) {
	for _, tt := range []struct {
		name, key   string
		rows, bytes int
	}{
		{"many partitions", "k", 1001, 1},
		{"large partitions", "k", 3, 1500000},
		{"many clustered rows", "c, k", 1001, 1},
		{"large clustered rows", "c, k", 3, 1500000},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := start(t, vfstest.NewMem(), "commitlog_segment_size=8MiB")
			r.cql(keyspaceKS, "CREATE TABLE ks.t (k int, c int, b text, PRIMARY KEY ("+tt.key+"))",
				"CREATE MATERIALIZED VIEW ks.m AS SELECT * FROM ks.t WHERE k IS NOT NULL AND c IS NOT NULL "+
					"PRIMARY KEY ((k, c))")
			r.viewsBuilt()
			for k := range tt.rows {
				r.cql(fmt.Sprintf("INSERT INTO ks.t (k, c, b) VALUES (%d, 0, '%s')", k, strings.Repeat("a", tt.bytes)))
			}
			r.viewsBuilt()
			view, o := r.Agent.cluster.Applied.State().Schema.Find("ks", "m"), r.Agent.data.viewOptions()
			o.Pause = time.Millisecond

			// Both scans are cancelled if they read too much, so that a loop fails the test.
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			read := 0
			summary, err := views.New(o).Verify(ctx, view, false, func(int64) {
				if read++; read > 2*tt.rows {
					stop()
				}
			})
			if err != nil || read != 2*tt.rows {
				t.Errorf("verification read %d rows, want %d: %q, %v", read, 2*tt.rows, summary, err)
			}

			ctx, stop = context.WithCancel(t.Context())
			defer stop()
			var written atomic.Int64
			o.Metadata = &unbuilt{o.Metadata, meta.ViewBuild{View: view.ID, Hosts: []helenus.HostID{o.Self}}, stop}
			o.Fill = func(_ context.Context, mutation []byte) error {
				m := row.ReadMutation(mutation)
				for _, ok := m.Next(); ok; _, ok = m.Next() {
					written.Add(1) // each row is a partition of the view
				}
				if int(written.Load()) > tt.rows {
					stop()
				}
				return m.Err()
			}
			if err := runController(ctx, o, views.New(o).Controller()); err != nil || int(written.Load()) != tt.rows {
				t.Errorf("the build wrote %d rows, want %d: %v", written.Load(), tt.rows, err)
			}
		})
	}
}

// A build that has failed continues behind the last page before the failed one, also within a partition.
func TestViewBuildContinues(t *testing.T) {
	for _, key := range []string{"k, c", "c, k"} {
		r := start(t, vfstest.NewMem())
		r.cql(keyspaceKS, "CREATE TABLE ks.t (k int, c int, PRIMARY KEY ("+key+"))",
			"CREATE MATERIALIZED VIEW ks.m AS SELECT * FROM ks.t WHERE k IS NOT NULL AND c IS NOT NULL "+
				"PRIMARY KEY ((k, c))")
		r.viewsBuilt()
		const rows = 2500
		for from := 0; from < rows; from += 50 {
			batch := "BEGIN UNLOGGED BATCH "
			for k := from; k < from+50; k++ {
				batch += fmt.Sprintf("INSERT INTO ks.t (k, c) VALUES (%d, 0); ", k)
			}
			r.cql(batch + "APPLY BATCH")
		}
		view, o := r.Agent.cluster.Applied.State().Schema.Find("ks", "m"), r.Agent.data.viewOptions()
		o.Metadata = &unbuilt{o.Metadata, meta.ViewBuild{View: view.ID, Hosts: []helenus.HostID{o.Self}}, func() {}}
		var written atomic.Int64
		for _, fails := range []bool{true, false} {
			written.Store(0)
			o.Fill = func(_ context.Context, mutation []byte) error {
				updates, err := row.Updates(mutation)
				if fails && len(updates) == rows%1000 {
					return errors.New("the last page fails")
				}
				written.Add(int64(len(updates)))
				return err
			}
			if err := views.New(o).Build(t.Context(), o.Metadata.State(), view); (err != nil) != fails {
				t.Fatalf("key %s: %v", key, err)
			}
		}
		if got := written.Load(); got != rows%1000 {
			t.Errorf("key %s: the second attempt wrote %d rows, want only the last page", key, got)
		}
	}
}

// A view prevents imports into its base table, but not rebuilding the table's indexes.
func TestRebuildIndexOfTableWithView(t *testing.T) {
	r, _, _ := movedView(t)
	r.cql("CREATE INDEX ix ON ks.t (v)")
	run := func(path, rest string) report.Job {
		return r.ended(post[report.Job](r, path, `{"keyspace": "ks", "table": "t", `+rest+`}`))
	}
	if j := run("/indexes/rebuild", `"indexes": ["ix"]`); j.Error != "" {
		t.Errorf("rebuild_index: %s", j.Error)
	}
	r.wants("SELECT k FROM ks.t WHERE v = 10", "1\n")
	if j := run("/import", `"directories": ["/x"]`); !strings.Contains(j.Error, "drop its views") {
		t.Errorf("import: %+v", j)
	}
}

// renaming renames a column after the base rows have been read, and before they are written to the view.
type renaming struct {
	views.Reader
	rename func()
}

func (r *renaming) ReadStored(planned meta.Epoch, command *row.Command, c replica.ReadOwner) {
	r.Reader.ReadStored(planned, command, &renamingRead{c, r.rename})
}

type renamingRead struct {
	replica.ReadOwner
	rename func()
}

func (r *renamingRead) ReadDone(err error) {
	go func() { // whoever ends a read must not wait
		r.rename()
		r.ReadOwner.ReadDone(err)
	}()
}

// unbuilt wraps the metadata so that a view still has to be built on this node.
type unbuilt struct {
	meta.Committer
	build meta.ViewBuild
	built func() // called instead of committing a change
}

func (u *unbuilt) Commit(context.Context, meta.Change) (*meta.State, error) {
	u.built()
	return nil, nil
}

func (u *unbuilt) State() *meta.State {
	s := *u.Committer.State()
	s.ViewBuilds = []meta.ViewBuild{u.build}
	return &s
}

// A view can be built and verified while a key column of its base table is renamed.
func TestViewOfRenamedColumn(t *testing.T) {
	r := start(t, vfstest.NewMem())
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int, c int, v int, PRIMARY KEY (k, c))",
		"CREATE MATERIALIZED VIEW ks.m AS SELECT * FROM ks.t WHERE k IS NOT NULL AND c IS NOT NULL PRIMARY KEY (c, k)",
		"INSERT INTO ks.t (k, c, v) VALUES (1, 2, 3)")
	r.viewsBuilt()
	view := r.Agent.cluster.Applied.State().Schema.Find("ks", "m")
	o := r.Agent.data.viewOptions()
	o.Pause = time.Millisecond
	ctx, stop := context.WithCancel(t.Context())
	o.Metadata = &unbuilt{o.Metadata, meta.ViewBuild{View: view.ID, Hosts: []helenus.HostID{o.Self}}, stop}
	o.Replica = &renaming{o.Replica, func() { r.cql("ALTER TABLE ks.t RENAME c TO d") }}
	told := 0
	o.Fill = func(context.Context, []byte) error {
		told++
		return nil
	}
	builder := views.New(o)
	if err := runController(ctx, o, builder.Controller()); err != nil || told != 1 {
		t.Errorf("%v, the view was told of %d rows", err, told)
	}
	if summary, err := builder.Verify(t.Context(), view, false, func(int64) {}); err != nil ||
		summary != "1 rows, consistent with the base table" {
		t.Errorf("Verify = %q, %v, want 1 row consistent with the base table", summary, err)
	}
}

// runController runs c as the leader, on the metadata of o, until ctx is done.
func runController(ctx context.Context, o views.Options, c job.Controller) error {
	jobs, err := job.Open(job.Options{FS: vfstest.NewMem(), States: o.Metadata, Leads: func() bool { return true },
		Log: o.Log})
	if err != nil {
		return err
	}
	return jobs.Run(ctx, c)
}

func TestViewNeedsGracePeriod(t *testing.T) {
	r := start(t, vfstest.NewMem())
	const view = "CREATE MATERIALIZED VIEW ks.v AS SELECT * FROM t WHERE k IS NOT NULL PRIMARY KEY (k)"
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int PRIMARY KEY) WITH gc_grace_seconds = 0")
	_, err := r.Query(t.Context(), view)
	wantText(t, err, "with gc_grace_seconds of 0")
	r.cql("ALTER TABLE ks.t WITH gc_grace_seconds = 1", view)
	_, err = r.Query(t.Context(), "ALTER TABLE ks.t WITH gc_grace_seconds = 0")
	wantText(t, err, "Cannot alter gc_grace_seconds of the base table")
}

// A page that reaches its size limit inside a partition is followed by the rest of that partition.
func TestViewBuildAndVerificationReadLargePartitions(t *testing.T) {
	r := start(t, vfstest.NewMem())
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int, c int, v text, PRIMARY KEY (k, c))")
	for c := range 800 {
		r.cql(fmt.Sprintf("INSERT INTO ks.t (k, c, v) VALUES (1, %d, '%s')", c, strings.Repeat("x", 2000)))
	}
	r.cql("CREATE MATERIALIZED VIEW ks.v AS SELECT * FROM ks.t WHERE k IS NOT NULL AND c IS NOT NULL " +
		"PRIMARY KEY (c, k)")
	r.viewsBuilt()
	r.wants("SELECT count(*) FROM ks.v", "800\n")
	view := r.State().Schema.Find("ks", "v")
	summary, err := views.New(r.data.viewOptions()).Verify(t.Context(), view, false, func(int64) {})
	if err != nil || !strings.HasPrefix(summary, "800 rows") {
		t.Errorf("verification: %q, %v", summary, err)
	}
}
