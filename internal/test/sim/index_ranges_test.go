package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/test/testenv"
)

// TestIndexReadsBesideRangeDeletions lets each replica miss range deletions, and then reads through an index. An index
// narrows the slices of a read, so replicas return only parts of their range tombstones. No read may fail, and the read
// repairs must delete nothing but what a client has deleted.
func TestIndexReadsBesideRangeDeletions(t *testing.T) {
	rounds := 4
	if long() {
		rounds = 24
	}
	for _, seed := range testenv.SeedList(1) {
		inCluster(t, seed, Layout{Nodes: 3, Racks: 3, Settings: map[string]string{"hinted_handoff_enabled": "false"}},
			func(r *testCluster) {
				for i := range rounds {
					x := &indexedRanges{
						testCluster: r,
						rand:        rand.New(rand.NewPCG(seed, uint64(i))),
						table:       fmt.Sprintf("ks.ranges%d", i),
						flushes:     i%2 == 0,
						rows:        map[[2]int]bool{},
					}
					x.round()
				}
			})
	}
}

// indexedRanges models a table with one partition, whose second clustering column is indexed.
type indexedRanges struct {
	*testCluster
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
	x.define("CREATE TABLE "+x.table+" "+rangesTable, "CREATE INDEX ON "+x.table+" (b)")
	x.flush(x.nodes...) // a memtable that is older than the index has no entries, and is scanned
	for a := range rangesA {
		for b := range rangesB {
			if x.rand.IntN(5) == 0 {
				x.insert(x.nodes[0], helenus.All, a, b)
			}
		}
	}
	absent := x.nodes[x.rand.IntN(len(x.nodes))]
	writer := x.nodes[(slices.Index(x.nodes, absent)+1)%len(x.nodes)]
	x.stop(absent)
	for range 3 {
		x.deleteRanges(writer)
		x.insert(writer, helenus.Quorum, x.rand.IntN(rangesA), x.rand.IntN(rangesB))
	}
	x.restart(absent)
	if x.flushes {
		x.flush(x.nodes...)
	}
	// Without the predicate on s, replicas return all range tombstones, and the first read leaves nothing to repair.
	for b := range rangesB {
		x.count(absent, helenus.All, fmt.Sprintf("SELECT a FROM %s WHERE s = 1 AND b = %d ALLOW FILTERING", x.table, b))
	}
	for b := range rangesB {
		x.wants(absent, helenus.All, fmt.Sprintf("SELECT a, b FROM %s WHERE b = %d", x.table, b),
			x.live(func(other int) bool { return other == b }))
	}
	x.wants(writer, helenus.All, "SELECT a, b FROM "+x.table, x.live(func(int) bool { return true }))
}

func (x *indexedRanges) insert(n *Node, level helenus.Consistency, a, b int) {
	x.must(n, level, insertRangesRow(x.table, a, b))
	x.rows[[2]int{a, b}] = true
}

// deleteRanges deletes the rows with two values of a, by one statement and so with one timestamp.
func (x *indexedRanges) deleteRanges(n *Node) {
	first, second := x.rand.IntN(rangesA), x.rand.IntN(rangesA)
	x.must(n, helenus.Quorum, fmt.Sprintf("DELETE FROM %s WHERE p = 1 AND a IN (%d, %d)", x.table, first, second))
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
			layout := Layout{Nodes: 3, Racks: 3, Settings: map[string]string{"hinted_handoff_enabled": "false"}}
			inCluster(t, 1, layout, func(r *testCluster) {
				writer, absent := r.nodes[0], r.nodes[2]
				r.define("CREATE TABLE ks.t "+rangesTable, "CREATE INDEX ON ks.t (b)")
				r.flush(r.nodes...) // a memtable that is older than the index has no entries, and is scanned
				for a := range 8 {
					r.must(writer, helenus.All, insertRangesRow("ks.t", a, a%6))
				}
				if source == "SSTable" {
					r.flush(r.nodes...) // or the next flush would drop the deleted rows with their index entries
				}
				r.stop(absent)
				r.must(writer, helenus.Quorum, "DELETE FROM ks.t WHERE p = 1 AND a IN (1, 5)")
				r.restart(absent)
				if source == "SSTable" {
					r.flush(r.nodes...)
				}
				r.wants(absent, helenus.All, "SELECT a FROM ks.t WHERE s = 1 AND b = 1 ALLOW FILTERING", "7")
				r.wants(writer, helenus.All, "SELECT a FROM ks.t WHERE p = 1", "0\n2\n3\n4\n6\n7")
			})
		})
	}
}

// TestStaticRowOnOtherReplica: one replica has only the matching static row, and the others only the indexed row. No
// replica would find the partition through the index.
func TestStaticRowOnOtherReplica(t *testing.T) {
	layout := Layout{Nodes: 3, Racks: 3, Settings: map[string]string{"hinted_handoff_enabled": "false"}}
	inCluster(t, 1, layout, func(r *testCluster) {
		alone, others := r.nodes[0], r.nodes[1:]
		r.define("CREATE TABLE ks.t "+rangesTable, "CREATE INDEX ON ks.t (b)")
		r.stop(alone)
		r.must(others[0], helenus.Quorum, "INSERT INTO ks.t (p, a, b) VALUES (1, 7, 1)")
		r.restart(alone)
		r.stop(others...)
		r.must(alone, helenus.One, "INSERT INTO ks.t (p, s) VALUES (1, 1)")
		r.restart(others...)
		r.wants(alone, helenus.All, "SELECT a FROM ks.t WHERE s = 1 AND b = 1 ALLOW FILTERING", "7")
	})
}

// TestIndexAndVectorQueriesAfterRangeDeletion writes a deleted row again, and reads it from another node's SSTable.
func TestIndexAndVectorQueriesAfterRangeDeletion(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 5}, func(r *testCluster) {
		r.define("CREATE TABLE ks.t (p int, a int, b int, e vector<float, 2>, PRIMARY KEY (p, a, b))",
			"CREATE INDEX ON ks.t (b) USING 'sai'", "CREATE INDEX ON ks.t (e) USING 'sai'")
		const insert = "INSERT INTO ks.t (p, a, b, e) VALUES (1, %d, 7, [1, %[1]d])"
		r.must(r.nodes[0], helenus.All, fmt.Sprintf(insert, 1), fmt.Sprintf(insert, 2), fmt.Sprintf(insert, 3),
			"DELETE FROM ks.t WHERE p = 1 AND a = 2", fmt.Sprintf(insert, 2))
		r.flush(r.nodes...)
		for _, n := range r.nodes {
			r.wants(n, helenus.LocalOne, "SELECT a FROM ks.t WHERE b = 7", "1\n2\n3")
			r.wants(n, helenus.LocalOne, "SELECT a FROM ks.t ORDER BY e ANN OF [1, 1] LIMIT 5", "1\n2\n3")
		}
	})
}
