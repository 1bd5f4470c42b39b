package agent

import (
	"strings"
	"testing"

	"helenus/internal/vfs/vfstest"
)

// TestAddColumnDroppedInFuture: the client learns that writes to the column will be ignored.
func TestAddColumnDroppedInFuture(t *testing.T) {
	r := start(t, vfstest.NewMem())
	r.cql("CREATE KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
		"CREATE TABLE ks.t (k int PRIMARY KEY, a int, b int)",
		"ALTER TABLE ks.t DROP a", "ALTER TABLE ks.t DROP b USING TIMESTAMP 4102444800000000")
	res, err := r.Query(t.Context(), "ALTER TABLE ks.t ADD (a int, b int)")
	if err != nil {
		t.Fatal(err)
	}
	if len(res.Warnings) != 1 ||
		!strings.Contains(res.Warnings[0], "Column b was dropped with a timestamp in the future") {
		t.Errorf("warnings: %q", res.Warnings)
	}
}
