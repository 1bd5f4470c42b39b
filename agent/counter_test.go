package agent

import (
	"fmt"
	"sync"
	"testing"

	"helenus/internal/vfs/vfstest"
)

// No increment is lost or counted twice across concurrent updates, flushes and restarts.
func TestCounters(t *testing.T) {
	const writers, each = 8, 25
	disk := vfstest.NewMem()
	r := start(t, disk)
	r.cql(keyspaceKS, "CREATE TABLE ks.t (k int, c int, n counter, s counter static, PRIMARY KEY (k, c))")
	total := 0
	for life := range 3 {
		var wg sync.WaitGroup
		for w := range writers {
			wg.Go(func() {
				for i := range each {
					text := fmt.Sprintf("UPDATE ks.t SET n = n + %d, s = s - 1 WHERE k = 1 AND c = %d", w, i%2)
					if _, err := r.Query(t.Context(), text); err != nil {
						t.Errorf("%s: %v", text, err)
						return
					}
				}
			})
		}
		wg.Wait()
		total += writers * each
		r.wants("SELECT sum(n) FROM ks.t WHERE k = 1", fmt.Sprintf("%d\n", total*(writers-1)/2))
		r.wants("SELECT DISTINCT s FROM ks.t WHERE k = 1", fmt.Sprintf("%d\n", -total))
		if life == 1 {
			if code, body := r.ask("/flush", `{"keyspace": "ks"}`); code != 200 {
				t.Fatalf("/flush returned %d %s, want 200", code, body)
			}
		}
		r.stop()
		r = start(t, disk)
		r.wants("SELECT sum(n) FROM ks.t WHERE k = 1", fmt.Sprintf("%d\n", total*(writers-1)/2))
	}
	r.cql("DELETE FROM ks.t WHERE k = 1", "UPDATE ks.t SET n = n + 1 WHERE k = 1 AND c = 0")
	r.wants("SELECT n, s FROM ks.t WHERE k = 1", "1 null\n")
}
