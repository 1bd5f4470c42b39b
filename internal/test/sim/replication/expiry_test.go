package replication

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/store/row"
)

// TestLateExpiry takes values that expire around the limits of the SSTable formats, in 2038 and 2106, through the
// commit log, a flush, a repair and a compaction. They must expire on time on the replica that has missed their writes.
func TestLateExpiry(t *testing.T) {
	const day = 24 * 3600
	layout := sim.Layout{Nodes: 3, Racks: 3, Settings: map[string]string{"hinted_handoff_enabled": "false",
		"materialized_views_enabled": "true"}}
	for _, limit := range []int64{math.MaxInt32 + day, row.LocalTimeMax - 60} {
		harness.Run(t, 1, layout, func(r *harness.Cluster) {
			first, late := r.Nodes[0], r.Nodes[2]
			jumpTo := func(second int64) { r.JumpTo(time.Until(time.Unix(second, 0))) }
			jumpTo(limit - 4*day)
			r.Define("CREATE TABLE ks.e (k int, c int, v int, m map<int, int>, PRIMARY KEY (k, c))",
				"CREATE INDEX ON ks.e (v)",
				"CREATE MATERIALIZED VIEW ks.by_v AS SELECT k, c, v FROM ks.e WHERE k IS NOT NULL AND c IS NOT NULL "+
					"AND v IS NOT NULL PRIMARY KEY (v, k, c)")
			insert := func(c int, expiry int64) string {
				return fmt.Sprintf("INSERT INTO ks.e (k, c, v, m) VALUES (0, %d, 1, {1: 1}) USING TTL %d", c,
					expiry-first.Now().Unix())
			}
			r.Must(first, helenus.All, insert(1, limit-2*day), insert(3, limit-2*day))
			r.Flush(r.Nodes...)
			r.StopAndWait(late)
			r.Must(first, helenus.Quorum, insert(2, limit), "DELETE FROM ks.e WHERE k = 0 AND c > 2")
			r.KillAndWait(first)
			r.RestartAndWait(first, late)
			r.Flush(r.Nodes...)
			r.MustCtl(first, "repair ks")
			compact := func() {
				r.Flush(late)
				r.MustCtl(late, "compact ks")
				r.StopAndWait(late)
				r.RestartAndWait(late)
			}
			wants := func(rows string) {
				t.Helper()
				r.StopAndWait(r.Nodes[:2]...)
				r.Want(late, helenus.One, "SELECT c FROM ks.e WHERE k = 0 AND m CONTAINS 1 ALLOW FILTERING", rows)
				r.Want(late, helenus.One, "SELECT c FROM ks.e WHERE v = 1", rows)
				r.Want(late, helenus.One, "SELECT c FROM ks.by_v", rows)
				r.RestartAndWait(r.Nodes[:2]...)
			}
			compact()
			wants("1\n2")
			text, _ := r.Query(late, helenus.All, "SELECT ttl(v) FROM ks.e WHERE k = 0 AND c = 2")
			ttl, _ := strconv.ParseInt(text, 10, 64)
			if expiry := late.Now().Unix() + ttl; expiry < limit-1 || expiry > limit+1 {
				t.Errorf("the TTL %q ends at %d, want %d", text, expiry, limit)
			}
			for name := range r.LiveFiles(late, "e") {
				if strings.HasSuffix(name, "-Data.db") && !strings.Contains(name, "/oa-") {
					t.Errorf("%s does not have the format oa", name)
				}
			}

			// Tombstones are now written after 2038 too.
			jumpTo(limit - day/2)
			r.Must(first, helenus.All, insert(4, limit), "DELETE FROM ks.e WHERE k = 0 AND c = 4")
			compact()
			wants("2")
			jumpTo(limit)
			compact()
			wants("")
		})
	}
}
