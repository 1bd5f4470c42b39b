package agent

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"helenus"
	"helenus/internal/vfs/vfstest"
)

// A panic in a request, here in a disk read, fails that request only. It blocks neither other requests to the partition
// nor shutdown.
func TestPanicFailsOnlyItsRequest(t *testing.T) {
	var armed atomic.Bool
	r := start(t, vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
		if armed.Load() && op.Kind == vfstest.OpRead && strings.Contains(op.Name, "/ks/") {
			panic("a fault in " + op.Name)
		}
		return vfstest.Fault{}
	}), "file_cache_size=0MiB")
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int, c int, v int, l list<int>, PRIMARY KEY (k, c))",
		"CREATE TABLE ks.n (k int PRIMARY KEY, n counter)",
		"INSERT INTO ks.t (k, c, v, l) VALUES (1, 1, 1, [1])", "UPDATE ks.n SET n = n + 1 WHERE k = 1")
	if code, body := r.ask("/flush", `{"keyspace": "ks"}`); code != 200 {
		t.Fatalf("/flush returned %d %s, want 200", code, body)
	}
	armed.Store(true)
	statements := []string{
		"SELECT * FROM ks.t WHERE k = 1", "SELECT * FROM ks.t", "SELECT count(*) FROM ks.t",
		"UPDATE ks.t SET v = 2 WHERE k = 1 AND c = 1 IF v = 1", "UPDATE ks.t SET l[0] = 2 WHERE k = 1 AND c = 1",
		"UPDATE ks.n SET n = n + 1 WHERE k = 1",
	}
	for i, text := range statements {
		_, err := r.Query(t.Context(), text)
		var told *helenus.Error
		if !errors.As(err, &told) || !strings.Contains(told.Message, "internal error: a fault in") {
			t.Errorf("%s: %v", text, err)
		}
		if n := r.resources.Panics.Count(); n != uint64(i+1) {
			t.Errorf("%s: %d panics were counted, want %d", text, n, i+1)
		}
	}
	armed.Store(false)
	for _, text := range statements {
		r.cql(text)
	}
	r.wants("SELECT v, l FROM ks.t WHERE k = 1", "2 [2]\n")
	r.wants("SELECT n FROM ks.n", "2\n")
}
