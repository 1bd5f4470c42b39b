package replication

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestIndexReadsBesideRangeDeletions lets each replica miss range deletions, and then reads through an index. An index
// narrows the slices of a read, so replicas return only parts of their range tombstones. No read may fail, and the read
// repairs must delete nothing but what a client has deleted.
func TestIndexReadsBesideRangeDeletions(t *testing.T) {
	rounds := 4
	if harness.IsLong() {
		rounds = 24
	}
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed,
			sim.Layout{Nodes: 3, Racks: 3, Settings: map[string]string{"hinted_handoff_enabled": "false"}},
			func(r *harness.Cluster) {
				for i := range rounds {
					x := &indexedRanges{
						Cluster: r,
						rand:    rand.New(rand.NewPCG(seed, uint64(i))),
						table:   fmt.Sprintf("ks.ranges%d", i),
						flushes: i%2 == 0,
						rows:    map[[2]int]bool{},
					}
					x.round()
				}
			})
	}
}

// indexedRanges models a table with one partition, whose second clustering column is indexed.
type indexedRanges struct {
	*harness.Cluster
	rand    *rand.Rand
	table   string
	flushes bool            // the tombstones are read from SSTables instead of memtables
	rows    map[[2]int]bool // the live rows, by a and b
}

const (
	rangesTable      = "(p int, a int, b int, s int static, v text, PRIMARY KEY (p, a, b))"
	rangesA, rangesB = 30, 8 // how many values the clustering columns have
)

// insertRangesRow returns an INSERT for a rangesTable. The row is so large that a memtable keeps a few of them in a
// skip list, which reads only the requested slices.
func insertRangesRow(table string, a, b int) string {
	return fmt.Sprintf("INSERT INTO %s (p, a, b, s, v) VALUES (1, %d, %d, 1, '%s')", table, a, b,
		strings.Repeat("v", 500))
}

func (x *indexedRanges) round() {
	x.Define("CREATE TABLE "+x.table+" "+rangesTable, "CREATE INDEX ON "+x.table+" (b)")
	x.Flush(x.Nodes...) // a memtable that is older than the index has no entries, and is scanned
	for a := range rangesA {
		for b := range rangesB {
			if x.rand.IntN(5) == 0 {
				x.insert(x.Nodes[0], helenus.All, a, b)
			}
		}
	}
	absent := x.Nodes[x.rand.IntN(len(x.Nodes))]
	writer := x.Nodes[(slices.Index(x.Nodes, absent)+1)%len(x.Nodes)]
	x.StopAndWait(absent)
	for range 3 {
		x.deleteRanges(writer)
		x.insert(writer, helenus.Quorum, x.rand.IntN(rangesA), x.rand.IntN(rangesB))
	}
	x.RestartAndWait(absent)
	if x.flushes {
		x.Flush(x.Nodes...)
	}
	// Without the predicate on s, replicas return all range tombstones, and the first read leaves nothing to repair.
	for b := range rangesB {
		x.Count(absent, helenus.All, fmt.Sprintf("SELECT a FROM %s WHERE s = 1 AND b = %d ALLOW FILTERING", x.table, b))
	}
	for b := range rangesB {
		x.Want(absent, helenus.All, fmt.Sprintf("SELECT a, b FROM %s WHERE b = %d", x.table, b),
			x.live(func(other int) bool { return other == b }))
	}
	x.Want(writer, helenus.All, "SELECT a, b FROM "+x.table, x.live(func(int) bool { return true }))
}

func (x *indexedRanges) insert(n *sim.Node, level helenus.Consistency, a, b int) {
	x.Must(n, level, insertRangesRow(x.table, a, b))
	x.rows[[2]int{a, b}] = true
}

// deleteRanges deletes the rows with two values of a, by one statement and so with one timestamp.
func (x *indexedRanges) deleteRanges(n *sim.Node) {
	first, second := x.rand.IntN(rangesA), x.rand.IntN(rangesA)
	x.Must(n, helenus.Quorum, fmt.Sprintf("DELETE FROM %s WHERE p = 1 AND a IN (%d, %d)", x.table, first, second))
	for b := range rangesB {
		delete(x.rows, [2]int{first, b})
		delete(x.rows, [2]int{second, b})
	}
}

// live returns the live rows whose column b is wanted, as a query prints them.
func (x *indexedRanges) live(wanted func(b int) bool) string {
	var lines []string
	for a := range rangesA {
		for b := range rangesB {
			if x.rows[[2]int{a, b}] && wanted(b) {
				lines = append(lines, fmt.Sprint(a, b))
			}
		}
	}
	return strings.Join(lines, "\n")
}

// TestIndexReadOfRangeDeletionKeepsOtherRows reads, through a replica that has missed two range deletions, an index
// entry within the first range and one after the second. The rows outside the ranges must survive the read repair.
func TestIndexReadOfRangeDeletionKeepsOtherRows(t *testing.T) {
	for _, source := range []string{"memtable", "SSTable"} {
		t.Run(source, func(t *testing.T) {
			layout := sim.Layout{Nodes: 3, Racks: 3, Settings: map[string]string{"hinted_handoff_enabled": "false"}}
			harness.Run(t, 1, layout, func(r *harness.Cluster) {
				writer, absent := r.Nodes[0], r.Nodes[2]
				r.Define("CREATE TABLE ks.t "+rangesTable, "CREATE INDEX ON ks.t (b)")
				r.Flush(r.Nodes...) // a memtable that is older than the index has no entries, and is scanned
				for a := range 8 {
					r.Must(writer, helenus.All, insertRangesRow("ks.t", a, a%6))
				}
				if source == "SSTable" {
					r.Flush(r.Nodes...) // or the next flush would drop the deleted rows with their index entries
				}
				r.StopAndWait(absent)
				r.Must(writer, helenus.Quorum, "DELETE FROM ks.t WHERE p = 1 AND a IN (1, 5)")
				r.RestartAndWait(absent)
				if source == "SSTable" {
					r.Flush(r.Nodes...)
				}
				r.Want(absent, helenus.All, "SELECT a FROM ks.t WHERE s = 1 AND b = 1 ALLOW FILTERING", "7")
				r.Want(writer, helenus.All, "SELECT a FROM ks.t WHERE p = 1", "0\n2\n3\n4\n6\n7")
			})
		})
	}
}

// TestStaticRowOnOtherReplica: one replica has only the matching static row, and the others only the indexed row. No
// replica would find the partition through the index.
func TestStaticRowOnOtherReplica(t *testing.T) {
	layout := sim.Layout{Nodes: 3, Racks: 3, Settings: map[string]string{"hinted_handoff_enabled": "false"}}
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		alone, others := r.Nodes[0], r.Nodes[1:]
		r.Define("CREATE TABLE ks.t "+rangesTable, "CREATE INDEX ON ks.t (b)")
		r.StopAndWait(alone)
		r.Must(others[0], helenus.Quorum, "INSERT INTO ks.t (p, a, b) VALUES (1, 7, 1)")
		r.RestartAndWait(alone)
		r.StopAndWait(others...)
		r.Must(alone, helenus.One, "INSERT INTO ks.t (p, s) VALUES (1, 1)")
		r.RestartAndWait(others...)
		r.Want(alone, helenus.All, "SELECT a FROM ks.t WHERE s = 1 AND b = 1 ALLOW FILTERING", "7")
	})
}

// TestIndexAndVectorQueriesAfterRangeDeletion writes a deleted row again, and reads it from another node's SSTable.
func TestIndexAndVectorQueriesAfterRangeDeletion(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 5}, func(r *harness.Cluster) {
		r.Define("CREATE TABLE ks.t (p int, a int, b int, e vector<float, 2>, PRIMARY KEY (p, a, b))",
			"CREATE INDEX ON ks.t (b) USING 'sai'", "CREATE INDEX ON ks.t (e) USING 'sai'")
		const insert = "INSERT INTO ks.t (p, a, b, e) VALUES (1, %d, 7, [1, %[1]d])"
		r.Must(r.Nodes[0], helenus.All, fmt.Sprintf(insert, 1), fmt.Sprintf(insert, 2), fmt.Sprintf(insert, 3),
			"DELETE FROM ks.t WHERE p = 1 AND a = 2", fmt.Sprintf(insert, 2))
		r.Flush(r.Nodes...)
		for _, n := range r.Nodes {
			r.Want(n, helenus.LocalOne, "SELECT a FROM ks.t WHERE b = 7", "1\n2\n3")
			r.Want(n, helenus.LocalOne, "SELECT a FROM ks.t ORDER BY e ANN OF [1, 1] LIMIT 5", "1\n2\n3")
		}
	})
}
