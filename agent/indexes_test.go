package agent

import (
	"errors"
	"testing"

	"helenus/internal/vfs/vfstest"
)

// TestIndexes: declared indexes are shown as Cassandra 5.0.9 shows them, and are there
// after a restart.
func TestIndexes(t *testing.T) {
	disk := vfstest.NewMem()
	r := start(t, disk)
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int PRIMARY KEY, v int, m map<text, int>, \"Q q\" int, f "+
		"frozen<list<int>>)",
		"CREATE INDEX ON ks.t (v)", "CREATE INDEX ON ks.t (m)", "CREATE INDEX ON ks.t (keys(m))",
		"CREATE INDEX ON ks.t (\"Q q\")", "CREATE INDEX ON ks.t (full(f))",
		"CREATE CUSTOM INDEX attached ON ks.t (v) USING 'StorageAttachedIndex'", "DROP INDEX ks.t_v_idx")
	for range 2 {
		r.wants("SELECT index_name, kind, options FROM system_schema.indexes WHERE keyspace_name = 'ks'",
			"'attached' 'CUSTOM' {'class_name': 'StorageAttachedIndex', 'target': 'v'}\n"+
				"'t_Qq_idx' 'COMPOSITES' {'target': '\"Q q\"'}\n"+
				"'t_f_idx' 'COMPOSITES' {'target': 'full(f)'}\n"+
				"'t_m_idx' 'COMPOSITES' {'target': 'values(m)'}\n"+
				"'t_m_idx_1' 'COMPOSITES' {'target': 'keys(m)'}\n")
		r.wants("DESCRIBE INDEX ks.attached",
			"'ks' 'index' 'attached' 'CREATE CUSTOM INDEX attached ON ks.t (v) USING ''StorageAttachedIndex'';'\n")
		r.wants("DESCRIBE INDEX ks.\"t_Qq_idx\"",
			"'ks' 'index' '\"t_Qq_idx\"' 'CREATE INDEX \"t_Qq_idx\" ON ks.t (\"Q q\");'\n")
		r.stop()
		r = start(t, disk)
	}
}

// Indexes on key columns, normalized text and vectors find rows in memtables and SSTables, and appear in the system
// views.
func TestIndexQueries(t *testing.T) {
	disk := vfstest.NewMem()
	r := start(t, disk)
	r.cql(keyspaceKS, "CREATE TABLE ks.t (a int, b int, c int, w text, e vector<float, 2>, PRIMARY KEY ((a, b), c))",
		"CREATE INDEX ON ks.t (b)", "CREATE INDEX ON ks.t (c)",
		"CREATE CUSTOM INDEX folded ON ks.t (w) USING 'StorageAttachedIndex' WITH OPTIONS = {'case_sensitive': "+
			"'false', 'ascii': 'true'}",
		"CREATE CUSTOM INDEX near ON ks.t (e) USING 'StorageAttachedIndex' WITH OPTIONS = {'similarity_function': "+
			"'euclidean'}",
		"INSERT INTO ks.t (a, b, c, w, e) VALUES (1, 1, 1, 'École', [1, 0])",
		"INSERT INTO ks.t (a, b, c, w, e) VALUES (2, 1, 2, 'ECOLE', [0, 1])",
		"INSERT INTO ks.t (a, b, c, w, e) VALUES (3, 2, 2, 'x', [5, 5])")
	for i := range 3 {
		r.wants("SELECT a FROM ks.t WHERE b = 1", "2\n1\n")
		r.wants("SELECT a FROM ks.t WHERE c = 2", "2\n3\n")
		r.wants("SELECT a FROM ks.t WHERE w = 'ecole'", "2\n1\n")
		r.wants("SELECT a FROM ks.t ORDER BY e ANN OF [0, 2] LIMIT 2", "2\n1\n")
		r.wants("SELECT a FROM ks.t WHERE w = 'ecole' ORDER BY e ANN OF [6, 4] LIMIT 1", "1\n")
		if i == 0 {
			// a new index may have had some rows flushed before the others
			id := r.State().Schema.Find("ks", "t").ID
			if err := errors.Join(r.data.store.FlushAll(t.Context()), r.data.store.Compact(t.Context(), id),
				r.data.store.RebuildIndexes(t.Context(), id,
					[]string{"near", "folded"}, func(int64) {})); err != nil {
				t.Fatal(err)
			}
			continue
		}
		r.wants("SELECT index_name FROM system.\"IndexInfo\" WHERE table_name = 'ks'",
			"'folded'\n'near'\n't_b_idx'\n't_c_idx'\n")
		r.wants("SELECT index_name, is_building, analyzer FROM system_views.sai_column_indexes WHERE "+
			"keyspace_name = 'ks'",
			"'folded' false 'NonTokenizingAnalyzer{caseSensitive=false, normalized=false, ascii=true}'\n'near' false "+
				"'NoOpAnalyzer{}'\n")
		r.wants("SELECT index_name, cell_count FROM system_views.sai_sstable_indexes WHERE keyspace_name = 'ks'",
			"'folded' 3\n'near' 3\n")
		r.stop()
		r = start(t, disk)
	}
}

// TestFrozenElements: indexes find rows by the elements of frozen collections in every kind of
// column: in rows that are older than the index, in memory, and in files after a compaction and a restart.
func TestFrozenElements(t *testing.T) {
	disk := vfstest.NewMem()
	r := start(t, disk)
	r.cql(keyspaceKS, "CREATE TABLE ks.t (a frozen<set<int>>, b int, c frozen<list<int>>, s frozen<set<text>> "+
		"STATIC, m frozen<map<text, int>>, PRIMARY KEY ((a, b), c))",
		"INSERT INTO ks.t (a, b, c, s, m) VALUES ({1, 2}, 1, [5, 5, 6], {'One', 'Two'}, {'x': 1, 'y': 2})")
	for _, target := range []string{"a", "c", "KEYS(m)", "VALUES(m)", "ENTRIES(m)"} {
		r.cql("CREATE INDEX ON ks.t (" + target + ") USING 'sai'")
	}
	r.cql("CREATE INDEX ON ks.t (s) USING 'sai' WITH OPTIONS = {'case_sensitive': 'false'}",
		"INSERT INTO ks.t (a, b, c, s, m) VALUES ({2, 3}, 2, [6, 7], {'TWO'}, {'x': 2, 'z': 3})")
	for range 2 {
		for where, sum := range map[string]string{
			"a CONTAINS 1": "1", "a CONTAINS 2": "3", "a CONTAINS 3": "2", "c CONTAINS 5": "1", "c CONTAINS 6": "3",
			"c CONTAINS 7":     "2",
			"s CONTAINS 'one'": "1", "s CONTAINS 'two'": "3", "m CONTAINS KEY 'x'": "3", "m CONTAINS KEY 'z'": "2",
			"m CONTAINS 2": "3",
			"m['x'] = 2":   "2", "m['y'] = 2": "1", "m['y'] = 1": "0", "a CONTAINS 2 AND m CONTAINS 3": "2",
		} {
			r.wants("SELECT sum(b) FROM ks.t WHERE "+where, sum+"\n")
		}
		if err := errors.Join(r.data.store.FlushAll(t.Context()),
			r.data.store.Compact(t.Context(), r.State().Schema.Find("ks", "t").ID)); err != nil {
			t.Fatal(err)
		}
		r.stop()
		r = start(t, disk)
	}
}
