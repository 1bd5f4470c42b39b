package replication

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestViewsOfRandomMutations applies batches that combine all kinds of writes and deletions in one partition, with
// timestamps in any order. After each one, every view must equal its table, and ctl verifyview must agree. The views
// purge their tombstones from time to time, and the table never does. The values of c have several spellings, and x is
// a dropped column that returns.
func TestViewsOfRandomMutations(t *testing.T) {
	sim.EachSeed(t, testenv.SeedList(2), func(t *testing.T, seed uint64) {
		harness.Run(t, seed, sim.Layout{Nodes: 1, Replicas: 1}, func(r *harness.Cluster) {
			n, random := r.Nodes[0], rand.New(rand.NewPCG(seed, 0))
			const view = "CREATE MATERIALIZED VIEW ks.%s AS SELECT * FROM ks.b WHERE k IS NOT NULL AND " +
				"c IS NOT NULL AND d IS NOT NULL AND v IS NOT NULL PRIMARY KEY (%s) WITH gc_grace_seconds = 60"
			r.Define(
				"CREATE TABLE ks.b (k int, c decimal, d int, v int, w int, x int, m map<int, int>, PRIMARY KEY (k, c, d)) " +
					"WITH CLUSTERING ORDER BY (c " + []string{"ASC", "DESC"}[seed%2] + ", d ASC)",
			)
			for i := range 20 {
				r.Must(
					n,
					helenus.One,
					fmt.Sprintf("UPDATE ks.b USING TIMESTAMP %d SET v = 0, x = 1 WHERE k = 0 AND "+
						"c = %d AND d = %d", random.IntN(80), i/2, i%2),
				)
			}
			r.Define(
				"ALTER TABLE ks.b DROP x USING TIMESTAMP 20",
				fmt.Sprintf(view, "byv", "v, k, c, d"),
				strings.Replace(fmt.Sprintf(view, "byc", "c, k, d"), " AND v IS NOT NULL", "", 1),
			)
			r.RunFor(10 * time.Second) // the builds
			columns := "CAST(c AS int), d, w, m"
			for step := 0; step < 90 && !t.Failed(); step++ {
				if step == 3 {
					r.Define("ALTER TABLE ks.b ADD x int")
					r.RunFor(10 * time.Second)
					columns += ", x"
				}
				text := "BEGIN UNLOGGED BATCH"
				for range 1 + random.IntN(12) {
					text += " " + randomMutation(random, step) + ";"
				}
				r.Must(n, helenus.One, text+" APPLY BATCH")
				r.WantSameRows("SELECT v, "+columns+" FROM ks.b", "SELECT v, "+columns+" FROM ks.byv")
				r.WantSameRows("SELECT k, v, "+columns+" FROM ks.b", "SELECT k, v, "+columns+" FROM ks.byc")
				c := spelled(random, random.IntN(10))
				r.WantSameRows("SELECT d FROM ks.b WHERE k = 0 AND c = "+c, "SELECT d FROM ks.byc WHERE c = "+c)
				if t.Failed() {
					t.Logf("step %d: %s", step, text)
				}
				if step%6 == 5 {
					r.RunFor(62 * time.Second)
					r.MustCtl(n, "flush ks")
					r.MustCtl(n, "compact ks byv byc")
					r.MustCtl(n, "verifyview ks byv")
					r.MustCtl(n, "verifyview ks byc")
				}
			}
		})
	})
}

// randomMutation returns a statement for one partition of twenty rows. Its timestamp may be that of much earlier steps.
func randomMutation(random *rand.Rand, step int) string {
	using := fmt.Sprint("USING TIMESTAMP ", 2*step+random.IntN(40))
	c, d := random.IntN(10), random.IntN(2)
	value := random.IntN(3)
	row := fmt.Sprintf("WHERE k = 0 AND c = %s AND d = %d", spelled(random, c), d)
	switch random.IntN(12) {
	case 0:
		return fmt.Sprintf("DELETE FROM ks.b %s %s", using, row)
	case 1:
		return fmt.Sprintf("DELETE FROM ks.b %s WHERE k = 0 AND c = %d", using, c)
	case 2:
		return fmt.Sprintf("DELETE FROM ks.b %s WHERE k = 0 AND c >= %d AND c < %d", using, c, c+1+value)
	case 3, 4:
		return fmt.Sprintf("DELETE %s FROM ks.b %s %s", []string{"v", "w", "m", "m[0]"}[random.IntN(4)], using, row)
	case 5:
		return fmt.Sprintf("UPDATE ks.b %s SET m[%d] = %d %s", using, random.IntN(2), value, row)
	case 6, 7:
		return fmt.Sprintf("UPDATE ks.b %s SET w = %d %s", using, value, row)
	case 8, 9:
		return fmt.Sprintf("UPDATE ks.b %s SET v = %d %s", using, value, row)
	}
	return fmt.Sprintf(
		"INSERT INTO ks.b (k, c, d, v, w) VALUES (0, %s, %d, %d, %[3]d) %s",
		spelled(random, c),
		d,
		value,
		using,
	)
}

// spelled returns one of several decimal literals for n.
func spelled(random *rand.Rand, n int) string {
	return fmt.Sprint(n) + []string{"", ".0", ".00"}[random.IntN(3)]
}
