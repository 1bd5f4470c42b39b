package agent

import (
	"errors"
	"testing"

	"helenus/internal/vfs/vfstest"
)

// TestNearestByKeyColumns: vectors in the primary key are found, in memory and in files.
func TestNearestByKeyColumns(t *testing.T) {
	r := start(t, vfstest.NewMem())
	const euclidean = " USING 'sai' WITH OPTIONS = {'similarity_function': 'euclidean'}"
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int, p vector<float, 1>, n int, c vector<float, 1>, a int, PRIMARY KEY "+
		"((k, p), n, c))",
		"CREATE INDEX ON ks.t (p)"+euclidean, "CREATE INDEX ON ks.t (c)"+euclidean,
		"INSERT INTO ks.t (k, p, n, c, a) VALUES (1, [10], 1, [1], 0)",
		"INSERT INTO ks.t (k, p, n, c, a) VALUES (1, [10], 2, [5], 0)",
		"INSERT INTO ks.t (k, p, n, c, a) VALUES (2, [20], 3, [3], 0)")
	for range 2 {
		r.wants("SELECT n FROM ks.t ORDER BY c ANN OF [4.5] LIMIT 2", "2\n3\n")
		r.wants("SELECT n FROM ks.t ORDER BY p ANN OF [19] LIMIT 1", "3\n")
		id := r.Agent.cluster.Applied.State().Schema.Find("ks", "t").ID
		if err := errors.Join(r.data.store.FlushAll(t.Context()), r.data.store.Compact(t.Context(), id)); err != nil {
			t.Fatal(err)
		}
	}
}
