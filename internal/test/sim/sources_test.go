package sim

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent/platform"
	"helenus/internal/test/testenv"
)

// These tests copy ranges from several sources that differ; see "Several sources" in docs/design/movement.md.

// differingKeys is how many keys each call of writeAllKinds writes. Each source is the primary one for some of them.
const differingKeys = 8

// allKinds are queries for all that writeAllKinds writes.
var allKinds = []string{"SELECT k, v FROM ks.plain", "SELECT v, k FROM ks.by_v", "SELECT k, n FROM ks.counts",
	"SELECT k, v FROM ks.r"}

// withDifferingSources runs test on a cluster in which every node is a replica of everything, and nothing makes up for
// a missed write. Each group of nodes has missed some quorum writes, and the last node has missed none. want are the
// results of allKinds.
func withDifferingSources(t *testing.T, l Layout, missing [][]int, test func(r *testCluster, want []string)) {
	settings := map[string]string{"hinted_handoff_enabled": "false", "num_tokens": "4"}
	maps.Copy(settings, l.Settings)
	l.Settings = settings
	inCluster(t, 1, l, func(r *testCluster) {
		r.mustCtl(r.nodes[0], "repair pause")
		r.define("ALTER TABLE ks.r WITH read_repair = 'NONE'",
			"CREATE TABLE ks.plain (k int PRIMARY KEY, v int) WITH read_repair = 'NONE'",
			"CREATE TABLE ks.counts (k int PRIMARY KEY, n counter) WITH read_repair = 'NONE'",
			"CREATE MATERIALIZED VIEW ks.by_v AS SELECT * FROM ks.plain WHERE k IS NOT NULL AND v IS NOT NULL "+
				"PRIMARY KEY (v, k)")
		last := r.nodes[len(r.nodes)-1]
		for k := range 2 * differingKeys * len(missing) {
			r.must(last, helenus.All, fmt.Sprintf("INSERT INTO ks.plain (k, v) VALUES (%d, 0)", k))
		}
		for round, group := range missing {
			var down []*Node
			for _, i := range group {
				down = append(down, r.nodes[i])
			}
			r.stop(down...)
			r.writeAllKinds(last, round)
			r.restart(down...)
		}
		var want []string
		for _, query := range allKinds {
			rows, err := r.query(last, helenus.Quorum, query)
			if err != nil || rows == "" {
				t.Fatalf("%s: %q, %v", query, rows, err)
			}
			want = append(want, sorted(rows))
		}
		test(r, want)
	})
}

// writeAllKinds updates and deletes rows with a view, increments counters, and runs lightweight transactions.
func (r *testCluster) writeAllKinds(through *Node, round int) {
	for i := range differingKeys {
		k := round*differingKeys + i
		r.must(through, helenus.Quorum,
			fmt.Sprintf("UPDATE ks.plain SET v = %d WHERE k = %d", 1+round, 2*k),
			fmt.Sprintf("DELETE FROM ks.plain WHERE k = %d", 2*k+1),
			fmt.Sprintf("UPDATE ks.counts SET n = n + 1 WHERE k = %d", k),
			fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%d', 1) IF NOT EXISTS", k))
	}
}

// wantsAllKindsOn stops all other nodes, and checks what a node has.
func (r *testCluster) wantsAllKindsOn(n *Node, want []string) {
	r.restart(n) // waits for its client port
	r.stop(slices.DeleteFunc(slices.Clone(r.nodes), func(other *Node) bool { return other == n })...)
	for i, query := range allKinds {
		if got, err := r.query(n, helenus.One, query); err != nil || sorted(got) != want[i] {
			r.Errorf("%s on %s: %q, %v; want %q", query, n.name, sorted(got), err, want[i])
		}
	}
}

// replaceLast loses the last node, and starts its replacement.
func (r *testCluster) replaceLast() *Node {
	last := r.nodes[len(r.nodes)-1]
	r.loseAll(last)
	return r.replace(last, false)
}

var eachOfTwo = [][]int{{0}, {1}}

func TestReplacementHasWritesOfAllSources(t *testing.T) {
	for _, c := range []struct {
		name    string
		layout  Layout
		missing [][]int
	}{
		{"three replicas", Layout{Nodes: 3}, eachOfTwo},
		{"five replicas", Layout{Nodes: 5, Replicas: 5}, [][]int{{0, 1}, {2, 3}, {0, 2}, {1, 3}}},
		{"two datacenters", Layout{Nodes: 6, Datacenters: 2}, [][]int{{1, 3}, {0, 1}, {2, 3}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.layout.Nodes > 3 {
				testenv.Slow(t)
			}
			withDifferingSources(t, c.layout, c.missing, func(r *testCluster, want []string) {
				fresh := r.replaceLast()
				r.awaitStable(2 * time.Minute)
				r.wantsAllKindsOn(fresh, want)
			})
		})
	}
}

// The sources only read, and talk only to the receiver.
func TestRefetchFromFullAndSeparatedSources(t *testing.T) {
	testenv.Slow(t)
	for _, sync := range []string{"group", "periodic"} {
		t.Run(sync, func(t *testing.T) {
			layout := Layout{Nodes: 3, Settings: map[string]string{"commitlog_sync": sync}}
			withDifferingSources(t, layout, eachOfTwo, func(r *testCluster, want []string) {
				sources, last := r.nodes[:2], r.nodes[2]
				r.loseSSTables(last, "plain", "by_v", "counts", "r")
				r.flush(sources...)
				for _, n := range sources {
					n.SetDiskFull(true)
				}
				r.net.Cut(sources[0].host, sources[1].host, true)
				r.net.Cut(sources[1].host, sources[0].host, true)
				r.mustCtl(last, "recover --lose-writes")
				r.Heal(r.nodes)
				r.wantsAllKindsOn(last, want)
			})
		})
	}
}

// The power of a source or of the replacement fails again and again, at any step of the copy.
func TestReplacementSurvivesPowerFailures(t *testing.T) {
	testenv.Slow(t)
	layout := Layout{Nodes: 3, Thresholds: platform.Thresholds{StreamUnitBytes: 32}}
	withDifferingSources(t, layout, eachOfTwo, func(r *testCluster, want []string) {
		r.net.SetDefaultLink(Link{Delay: 50 * time.Millisecond}) // so that the copy outlasts many failures
		fresh := r.replaceLast()
		r.RunUntil(time.Minute, func() bool { return !r.nothingMoves() })
		failures := 0
		for ; !r.nothingMoves() && failures < 30; failures++ {
			r.RunFor(time.Duration(r.Rand().Int64N(int64(4 * time.Second))))
			n := r.nodes[failures%len(r.nodes)]
			r.power(n)
			r.Restart(n)
			r.RunFor(time.Second)
		}
		if failures < 2*len(r.nodes) {
			r.Errorf("the copy has ended after only %d failures", failures)
		}
		r.awaitStable(5 * time.Minute)
		r.wantsAllKindsOn(fresh, want)
	})
}

// A source that is only compared reports a corrupt SSTable as one that streams does.
func TestComparisonNamesCorruptSource(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Settings: noHealing}, func(r *testCluster) {
		r.fillLarge(3, 10)
		source := r.nodes[1]
		r.mustCtl(source, "flush large")
		r.stop(source)
		source.Tamper()
		for _, name := range everyFile(t, source.Disk(), "/data/large") {
			if strings.HasSuffix(name, "Data.db") {
				corrupt(t, source.Disk(), name, "flipped", rand.New(rand.NewPCG(1, 1)))
			}
		}
		r.restart(source)
		r.wantsAdvice(r.failingCtl(r.nodes[2], "rebuild"),
			"large.t", source.options.Address+" has lost data", "ctl recover")
		r.mustCtl(source, "recover --lose-writes")
		r.mustCtl(r.nodes[2], "rebuild")
	})
}

// A row that the primary source lacks passes through the receiver's commit log, and so must fit into a segment.
func TestCopyOfOversizedCellNamesSettings(t *testing.T) {
	layout := Layout{Nodes: 3, Settings: map[string]string{"hinted_handoff_enabled": "false",
		"commitlog_segment_size": "128KiB", "commitlog_total_space": "384KiB"}}
	inCluster(t, 1, layout, func(r *testCluster) {
		r.mustCtl(r.nodes[0], "repair pause")
		r.fillLarge(3, 0)
		// Each source misses a cell of one partition, so neither will do as the primary one.
		r.define("ALTER TABLE large.t ADD w text")
		for i, column := range []string{"v", "w"} {
			r.stop(r.nodes[i])
			r.must(r.nodes[2], helenus.Quorum,
				fmt.Sprintf("UPDATE large.t SET %s = '%s' WHERE k = 1", column, strings.Repeat("x", 30<<10)))
			r.restart(r.nodes[i])
		}
		r.set(r.nodes[2], "commitlog_segment_size", "32KiB")
		fresh := r.replaceLast()
		r.RunFor(30 * time.Second)
		r.ctlPrints(r.nodes[0], "movement", "raise commitlog_segment_size and max_mutation_size")
		r.stop(fresh)
		r.set(fresh, "commitlog_segment_size", "128KiB")
		r.set(fresh, "max_mutation_size", "64KiB")
		r.Restart(fresh)
		r.awaitStable(time.Minute)
	})
}

// The remaining replicas complete their own copies.
func TestRemainingReplicaHasWritesOfAllSources(t *testing.T) {
	testenv.Slow(t)
	withDifferingSources(t, Layout{Nodes: 3}, eachOfTwo, func(r *testCluster, want []string) {
		first, last := r.nodes[0], r.nodes[2]
		r.mustCtl(first, "replication ks dc1:1")
		r.awaitStable(2 * time.Minute)
		for i, query := range allKinds {
			if got, err := r.query(last, helenus.One, query); err != nil || sorted(got) != want[i] {
				r.Errorf("%s: %q, %v; want %q", query, sorted(got), err, want[i])
			}
		}
	})
}
