package replication

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestViewsOfLargeRows changes rows of several pages at random, with timestamps out of order. Views must equal the
// table, whether they were there from the start or built in between.
func TestViewsOfLargeRows(t *testing.T) {
	testenv.Slow(t)
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
		n, random := r.Nodes[0], r.Rand()
		r.Define("CREATE TABLE ks.b (k int, c int, v int, w int, m map<int, text>, s set<int>, PRIMARY KEY (k, c))")
		var views []string
		addViews := func() {
			for _, rest := range []string{"AND v IS NOT NULL PRIMARY KEY (k, c, v)", "PRIMARY KEY (k, c)"} {
				views = append(views, fmt.Sprint("ks.v", len(views)))
				r.Define("CREATE MATERIALIZED VIEW " + views[len(views)-1] +
					" AS SELECT * FROM ks.b WHERE k IS NOT NULL AND c IS NOT NULL " + rest)
			}
			r.RunUntil(time.Minute, func() bool { return len(n.State().ViewBuilds) == 0 })
		}
		update := func(at, c int, change string) {
			r.Must(n, helenus.All,
				fmt.Sprintf("UPDATE ks.b USING TIMESTAMP %d SET %s WHERE k = 1 AND c = %d", at, change, c))
		}
		element := func(key, value int) string { return fmt.Sprintf("m[%d] = '%05000d'", key, value) }
		addViews()
		for i := range 40 {
			update(1+i, 0, element(i, 0))
		}
		for c := range 2 {
			update(50, c, "v = 0")
		}
		for i := range 60 {
			key, at := random.IntN(40), 30+i+random.IntN(40)
			changes := []string{element(key, i), fmt.Sprintf("m[%d] = null", key), fmt.Sprint("w = ", i),
				fmt.Sprintf("s = {%d}", i)}
			change := changes[random.IntN(len(changes))]
			if random.IntN(4) == 0 {
				change += fmt.Sprint(", v = ", random.IntN(3))
			}
			update(at, random.IntN(5)/4, change)
			switch i {
			case 20:
				r.Operate(n, "/flush", `{"keyspace": "ks"}`)
				addViews()
			case 30:
				r.Must(n, helenus.All, "DELETE FROM ks.b USING TIMESTAMP 5 WHERE k = 1 AND c < 1")
			case 40:
				r.Must(n, helenus.All, "DELETE m FROM ks.b USING TIMESTAMP 10 WHERE k = 1 AND c = 0")
			}
			if i%5 != 4 {
				continue
			}
			r.RunFor(time.Second)
			const query = "SELECT c, v, w, s, m FROM %s WHERE k = 1"
			want, _ := r.Query(n, helenus.One, fmt.Sprintf(query, "ks.b"))
			for _, view := range views {
				if got, err := r.Query(n, helenus.One, fmt.Sprintf(query, view)); got != want || err != nil {
					short := strings.NewReplacer(strings.Repeat("0", 4998), "")
					r.Errorf("step %d: %s has\n%q, want\n%q: %v", i, view, short.Replace(got), short.Replace(want), err)
					return
				}
			}
		}
	})
}

// TestPartsOfRowTooLarge reads single elements of a row beyond the limit, and the small columns of its view. The read
// repair of an element must not write the others, whose values it does not have.
func TestPartsOfRowTooLarge(t *testing.T) {
	testenv.Slow(t)
	settings := map[string]string{"native_transport_max_request_data_in_flight": "256KiB",
		"hinted_handoff_enabled": "false"}
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: settings}, func(r *harness.Cluster) {
		first := r.Nodes[0]
		absent := r.Nodes[2]
		value := strings.Repeat("x", 8<<10)
		r.Define("CREATE TABLE ks.large (k int PRIMARY KEY, v int, w int, m map<int, text>)")
		r.Kill(absent)
		r.RunFor(harness.ConvictionTime)
		for i := range 80 {
			r.Must(first, helenus.Quorum, fmt.Sprintf("UPDATE ks.large SET m[%d] = '%s' WHERE k = 1", i-40, value))
		}
		r.RestartAndWait(absent)
		r.RunFor(harness.ConvictionTime)
		count := func(n *sim.Node, cl helenus.Consistency, selector string, want int) {
			got, err := r.Query(n, cl, "SELECT k, "+selector+" FROM ks.large WHERE k = 1")
			if strings.Count(got, value) != want || !strings.HasPrefix(got, "1") {
				r.Errorf("%s at %s: %d bytes, %v", selector, cl, len(got), err)
			}
		}
		count(first, helenus.All, "m[3]", 1)
		r.Want(absent, helenus.One, "SELECT collection_count(m) FROM ks.large WHERE k = 1", "1")
		for _, cl := range []helenus.Consistency{helenus.All, helenus.Serial, helenus.One} {
			count(absent, cl, "m[-1..1], m[..-39], m[39..], writetime(m[7])", 6)
			count(absent, cl, "m[99]", 0)
			count(absent, cl, "max(m[5])", 1)
		}
		for _, rest := range []string{"m[3], m FROM ks.large", "m[3] FROM ks.large WHERE m[4] = '' ALLOW FILTERING"} {
			_, err := r.Query(first, helenus.All, "SELECT "+rest)
			r.WantError(rest, err, "row too large")
		}
		r.Define("CREATE MATERIALIZED VIEW ks.by_v AS SELECT * FROM ks.large WHERE v IS NOT NULL AND k IS NOT NULL " +
			"PRIMARY KEY (v, k)")
		r.Must(first, helenus.All, "UPDATE ks.large SET v = 5, w = 6 WHERE k = 1")
		r.RunFor(10 * time.Second)
		r.Want(absent, helenus.All, "SELECT w FROM ks.by_v", "6")
	})
}

// TestReadRepairBesideRowTooLarge counts rows that one replica lacks, each of which has another element of a map. Their
// repair must not fail at a row in which that map is beyond the limit.
func TestReadRepairBesideRowTooLarge(t *testing.T) {
	settings := map[string]string{"native_transport_max_request_data_in_flight": "256KiB",
		"hinted_handoff_enabled": "false"}
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: settings}, func(r *harness.Cluster) {
		const update = "UPDATE ks.large SET m[%d] = '%s' WHERE k = %d AND c = %d"
		first, absent := r.Nodes[0], r.Nodes[2]
		r.Define("CREATE TABLE ks.large (k int, c int, m map<int, text>, PRIMARY KEY (k, c))")
		for i := range 160 {
			r.Must(first, helenus.All, fmt.Sprintf(update, -i, strings.Repeat("x", 8<<10), i%2, -1))
		}
		r.StopAndWait(absent)
		for i := range 60 {
			r.Must(first, helenus.Quorum, fmt.Sprintf(update, i, "x", i%2, i))
		}
		r.RestartAndWait(absent)
		r.StopAndWait(r.Nodes[1])
		for k, level := range []helenus.Consistency{helenus.Quorum, helenus.Serial} {
			count := fmt.Sprint("SELECT count(*) FROM ks.large WHERE k = ", k)
			r.Want(first, level, count, "31")
			r.Want(absent, helenus.One, count, "31")
		}
	})
}

// TestReadRepairOfViewRow: a replica that gets the marker of a view row must also get the unselected columns.
func TestReadRepairOfViewRow(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: map[string]string{"hinted_handoff_enabled": "false"}},
		func(r *harness.Cluster) {
			first, absent := r.Nodes[0], r.Nodes[2]
			r.Define("CREATE TABLE ks.b (k int PRIMARY KEY, v int, a int, b int)", "CREATE MATERIALIZED VIEW ks.v AS "+
				"SELECT * FROM ks.b WHERE v IS NOT NULL AND k IS NOT NULL PRIMARY KEY (v, k)")
			r.RunFor(10 * time.Second)
			r.Kill(absent)
			r.RunFor(harness.ConvictionTime)
			r.Must(first, helenus.Quorum, "INSERT INTO ks.b (k, v, a, b) VALUES (1, 2, 3, 4)")
			r.RunFor(time.Second)
			r.RestartAndWait(absent)
			r.Kill(r.Nodes[1]) // so that only one response has the row
			r.RunFor(harness.ConvictionTime)
			r.Want(absent, helenus.One, "SELECT b FROM ks.v WHERE v = 2", "")
			r.Want(first, helenus.Quorum, "SELECT a FROM ks.v WHERE v = 2", "3")
			r.Want(absent, helenus.One, "SELECT b FROM ks.v WHERE v = 2", "4")
		})
}

// TestRowIsCopiedAsOne reads a replica all the time while a row of nearly max_mutation_size is copied to it.
func TestRowIsCopiedAsOne(t *testing.T) {
	const (
		view = "CREATE MATERIALIZED VIEW ks.v AS SELECT * FROM ks.b WHERE k IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, k)"
		read = "SELECT v, ttl(a), ttl(b), ttl(c), ttl(d) FROM "
	)
	insert := fmt.Sprintf("INSERT INTO ks.b (k, v, a, b, c, d) VALUES (1, 1, '%s', '%[1]s', '%[1]s', '%[1]s') "+
		"USING TTL 10000", strings.Repeat("x", 127<<10))
	missedInsert := func(r *harness.Cluster) {
		r.StopAndWait(r.Nodes[1])
		r.Must(r.Nodes[0], helenus.One, insert)
		r.RestartAndWait(r.Nodes[1])
	}
	viewed := func(r *harness.Cluster) { r.Define(view) }
	statement := func(level helenus.Consistency, text string) func(*harness.Cluster) {
		return func(r *harness.Cluster) { r.Must(r.Nodes[0], level, text) }
	}

	for _, test := range []struct {
		name          string
		nodes         int
		watched       string
		prepare, copy func(*harness.Cluster)
	}{
		{"view", 1, "ks.v WHERE v = 1", viewed, statement(helenus.One, insert)},
		{"new view key", 1, "ks.v WHERE v = 2", func(r *harness.Cluster) { r.Define(view, insert) },
			statement(helenus.One, "UPDATE ks.b SET v = 2 WHERE k = 1")},
		{"repair", 2, "ks.b WHERE k = 1", missedInsert, func(r *harness.Cluster) {
			r.MustCtl(r.Nodes[0], "repair ks b")
		}},
		{"read repair", 2, "ks.b WHERE k = 1", missedInsert, statement(helenus.All, "SELECT * FROM ks.b WHERE k = 1")},
		{"serial read", 2, "ks.b WHERE k = 1", missedInsert, statement(helenus.Serial, "SELECT * FROM ks.b WHERE k = 1")},
	} {
		t.Run(test.name, func(t *testing.T) {
			layout := sim.Layout{Nodes: test.nodes, Replicas: test.nodes, Settings: largerMutations()}
			layout.Settings["hinted_handoff_enabled"] = "false"
			layout.Settings["dynamic_snitch"] = "false"
			layout.Thresholds.RepairCopyBytes = 1 << 30 // or it would stream an SSTable
			harness.Run(t, 1, layout, func(r *harness.Cluster) {
				r.MustCtl(r.Nodes[0], "repair pause")
				r.Define("CREATE TABLE ks.b (k int PRIMARY KEY, v int, a text, b text, c text, d text)")
				r.Must(r.Nodes[0], helenus.All, "INSERT INTO ks.b (k, v) VALUES (0, 0)")
				test.prepare(r)

				target := r.Nodes[test.nodes-1]
				target.SetDiskDelay(20 * time.Millisecond)
				var seen atomic.Pointer[string]
				r.Go("reader", func(a *sim.Actor) {
					a.Pause = 2 * time.Millisecond
					for end := r.Elapsed() + 30*time.Second; r.Elapsed() < end; a.Turn() {
						if got, _ := r.QueryAs(a, target, helenus.One, read+test.watched); got != "" {
							seen.Store(&got)
							return
						}
					}
				})
				before := r.TableStats(target, "ks", "b").Writes
				test.copy(r)
				if !r.RunUntil(time.Minute, func() bool { return seen.Load() != nil }) {
					r.Errorf("the row does not arrive")
				} else if got := *seen.Load(); strings.Contains(got, "null") {
					r.Errorf("a read has seen a part of the row: %s", got)
				}
				// The parts of a repair are sent at once, and may become visible in the same instant of virtual time.
				if got := r.TableStats(target, "ks", "b").Writes - before; got != 1 {
					r.Errorf("the table has got %d writes, want 1", got)
				}
			})
		})
	}
}
