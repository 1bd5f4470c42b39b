package replication

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestOfflineRestore follows Cassandra's runbook on five nodes at RF 3: first on all nodes, which takes the tables back
// to the snapshot, and then on one, which ctl recover must bring up to date again.
func TestOfflineRestore(t *testing.T) {
	testenv.Slow(t)
	harness.RunWithCounter(t, func(r *harness.Cluster, key string, replicas []*sim.Node) {
		t, first := r.T.(*testing.T), replicas[0]
		r.Define("CREATE TABLE ks.t (k int PRIMARY KEY, v int)", "CREATE INDEX ON ks.t (v)")
		write := func(from, to, v int) {
			for k := from; k < to; k++ {
				r.Must(first, helenus.All, fmt.Sprintf("INSERT INTO ks.t (k, v) VALUES (%d, %d)", k, v))
			}
		}
		wantRows := func(cl helenus.Consistency, v, want int) {
			for _, n := range r.Nodes {
				if got := r.Count(n, cl, fmt.Sprint("SELECT k FROM ks.t WHERE v = ", v)); got != want {
					r.Errorf("%s finds %d rows with v = %d at %s, want %d", n.Name(), got, v, cl, want)
				}
			}
		}
		restore := func(nodes ...*sim.Node) {
			for _, n := range nodes {
				r.Operate(n, "/drain", "{}")
			}
			r.StopAndWait(nodes...)
			for _, n := range nodes {
				harness.RestoreOffline(t, n, "good", "t", "n")
			}
			r.RestartAndWait(nodes...)
			r.RunFor(15 * time.Second)
		}
		repair := func() {
			h := hinting{Cluster: r}
			for _, n := range r.Nodes {
				h.repair(n)
				h.repaired(5 * time.Minute)
			}
			r.RunFor(15 * time.Second) // for the repair times
		}

		write(0, 30, 1)
		r.Increment(first, key, 5)
		for _, n := range r.Nodes {
			r.Operate(n, "/snapshots", `{"name": "good", "keyspaces": ["ks"]}`)
		}
		write(20, 40, 2)
		r.Must(first, helenus.All, "DELETE FROM ks.t WHERE k IN (0, 1, 2)")
		r.Increment(first, key, 100)
		for _, n := range r.Nodes {
			r.MustCtl(n, "flush ks")
			r.MustCtl(n, "compact ks") // so that the snapshot's SSTables are not just some of the current ones
		}
		restore(r.Nodes...)
		completeRestore(r, "good", "t", "n")
		repair()
		wantRows(helenus.All, 1, 30)
		wantRows(helenus.All, 2, 0)
		r.WantCounter(key, 5)
		if strings.Contains(first.Log(), "writes are lost") {
			r.Errorf("unexpected log: %s", sim.Tail(first.Log()))
		}

		write(0, 30, 3)
		r.Increment(first, key, 10)
		repair() // the hashes that this saves must not hide the restore from the next one
		r.MustCtl(first, "flush ks")
		r.MustCtl(first, "compact ks")
		restore(first)
		if _, err := first.Disk().Stat("/data/counter_id"); err != nil {
			r.Errorf("%s still uses the counter shard that has gone back: %v", first.Name(), err)
		}
		wantRows(helenus.Quorum, 3, 30)
		r.Increment(first, key, 1)
		r.MustCtl(first, "recover --lose-writes")
		repair()
		wantRows(helenus.One, 3, 30)
		r.WantCounter(key, 16)
	})
}

// TestAutomaticSnapshotsHaveOneName checks that every node uses the same directory for the snapshot of a TRUNCATE or
// DROP, including a node that was down and applies all the statements at once.
func TestAutomaticSnapshotsHaveOneName(t *testing.T) {
	inHinting(t, nil, func(h *hinting) {
		h.Define("CREATE KEYSPACE gone WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
			"CREATE TABLE gone.t (k int PRIMARY KEY)")
		h.Must(h.coordinator, helenus.All, "INSERT INTO gone.t (k) VALUES (1)", "INSERT INTO ks.h (k) VALUES ('a')",
			"INSERT INTO ks.short (k) VALUES ('a')")
		h.spareLeader()
		truncateWithout(h.Cluster, h.absent, h.other, "ks.h")
		for _, text := range []string{"DROP TABLE ks.short", "DROP KEYSPACE gone"} {
			h.Must(h.other, helenus.Quorum, text)
			h.RunFor(time.Second)
		}
		h.RestartAndWait(h.absent)
		h.RunFor(5 * time.Second)
		var want []string
		for _, n := range h.Nodes {
			var list report.SnapshotList
			if err := json.Unmarshal([]byte(h.Operate(n, "/snapshots", "")), &list); err != nil {
				t.Fatal(err)
			}
			var dirs []string
			for _, x := range list.Snapshots {
				dirs = append(dirs, x.Directories...)
			}
			if want == nil {
				want = dirs
			}
			if len(dirs) != 3 || !slices.Equal(dirs, want) {
				h.Errorf("%s has the snapshots %q, want three, and %q", n.Name(), dirs, want)
			}
		}
	})
}
