package operations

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
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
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
func withDifferingSources(t *testing.T, l sim.Layout, missing [][]int, test func(r *harness.Cluster, want []string)) {
	settings := map[string]string{"hinted_handoff_enabled": "false", "num_tokens": "4"}
	maps.Copy(settings, l.Settings)
	l.Settings = settings
	harness.Run(t, 1, l, func(r *harness.Cluster) {
		r.MustCtl(r.Nodes[0], "repair pause")
		r.Define("ALTER TABLE ks.r WITH read_repair = 'NONE'",
			"CREATE TABLE ks.plain (k int PRIMARY KEY, v int) WITH read_repair = 'NONE'",
			"CREATE TABLE ks.counts (k int PRIMARY KEY, n counter) WITH read_repair = 'NONE'",
			"CREATE MATERIALIZED VIEW ks.by_v AS SELECT * FROM ks.plain WHERE k IS NOT NULL AND v IS NOT NULL "+
				"PRIMARY KEY (v, k)")
		last := r.Nodes[len(r.Nodes)-1]
		for k := range 2 * differingKeys * len(missing) {
			r.Must(last, helenus.All, fmt.Sprintf("INSERT INTO ks.plain (k, v) VALUES (%d, 0)", k))
		}
		for round, group := range missing {
			var down []*sim.Node
			for _, i := range group {
				down = append(down, r.Nodes[i])
			}
			r.StopAndWait(down...)
			writeAllKinds(r, last, round)
			r.RestartAndWait(down...)
		}
		var want []string
		for _, query := range allKinds {
			rows, err := r.Query(last, helenus.Quorum, query)
			if err != nil || rows == "" {
				t.Fatalf("%s: %q, %v", query, rows, err)
			}
			want = append(want, harness.SortLines(rows))
		}
		test(r, want)
	})
}

// writeAllKinds updates and deletes rows with a view, increments counters, and runs lightweight transactions.
func writeAllKinds(r *harness.Cluster, through *sim.Node, round int) {
	for i := range differingKeys {
		k := round*differingKeys + i
		r.Must(through, helenus.Quorum,
			fmt.Sprintf("UPDATE ks.plain SET v = %d WHERE k = %d", 1+round, 2*k),
			fmt.Sprintf("DELETE FROM ks.plain WHERE k = %d", 2*k+1),
			fmt.Sprintf("UPDATE ks.counts SET n = n + 1 WHERE k = %d", k),
			fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%d', 1) IF NOT EXISTS", k))
	}
}

// wantsAllKindsOn stops all other nodes, and checks what a node has.
func wantsAllKindsOn(r *harness.Cluster, n *sim.Node, want []string) {
	r.RestartAndWait(n) // waits for its client port
	r.StopAndWait(slices.DeleteFunc(slices.Clone(r.Nodes), func(other *sim.Node) bool { return other == n })...)
	for i, query := range allKinds {
		if got, err := r.Query(n, helenus.One, query); err != nil || harness.SortLines(got) != want[i] {
			r.Errorf("%s on %s: %q, %v; want %q", query, n.Name(), harness.SortLines(got), err, want[i])
		}
	}
}

// replaceLast loses the last node, and starts its replacement.
func replaceLast(r *harness.Cluster) *sim.Node {
	last := r.Nodes[len(r.Nodes)-1]
	r.LoseAll(last)
	return r.Replace(last, false)
}

var eachOfTwo = [][]int{{0}, {1}}

func TestReplacementHasWritesOfAllSources(t *testing.T) {
	for _, c := range []struct {
		name    string
		layout  sim.Layout
		missing [][]int
	}{
		{"three replicas", sim.Layout{Nodes: 3}, eachOfTwo},
		{"five replicas", sim.Layout{Nodes: 5, Replicas: 5}, [][]int{{0, 1}, {2, 3}, {0, 2}, {1, 3}}},
		{"two datacenters", sim.Layout{Nodes: 6, Datacenters: 2}, [][]int{{1, 3}, {0, 1}, {2, 3}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.layout.Nodes > 3 {
				testenv.Slow(t)
			}
			withDifferingSources(t, c.layout, c.missing, func(r *harness.Cluster, want []string) {
				fresh := replaceLast(r)
				r.AwaitStable(2 * time.Minute)
				wantsAllKindsOn(r, fresh, want)
			})
		})
	}
}

// The sources only read, and talk only to the receiver.
func TestRefetchFromFullAndSeparatedSources(t *testing.T) {
	testenv.Slow(t)
	for _, sync := range []string{"group", "periodic"} {
		t.Run(sync, func(t *testing.T) {
			layout := sim.Layout{Nodes: 3, Settings: map[string]string{"commitlog_sync": sync}}
			withDifferingSources(t, layout, eachOfTwo, func(r *harness.Cluster, want []string) {
				sources, last := r.Nodes[:2], r.Nodes[2]
				r.LoseSSTables(last, "plain", "by_v", "counts", "r")
				r.Flush(sources...)
				for _, n := range sources {
					n.SetDiskFull(true)
				}
				r.Network().Cut(sources[0].Host(), sources[1].Host(), true)
				r.Network().Cut(sources[1].Host(), sources[0].Host(), true)
				r.MustCtl(last, "recover --lose-writes")
				r.Heal(r.Nodes)
				wantsAllKindsOn(r, last, want)
			})
		})
	}
}

// The power of a source or of the replacement fails again and again, at any step of the copy.
func TestReplacementSurvivesPowerFailures(t *testing.T) {
	testenv.Slow(t)
	layout := sim.Layout{Nodes: 3, Thresholds: platform.Thresholds{StreamUnitBytes: 32}}
	withDifferingSources(t, layout, eachOfTwo, func(r *harness.Cluster, want []string) {
		r.Network().SetDefaultLink(sim.Link{Delay: 50 * time.Millisecond}) // so that the copy outlasts many failures
		fresh := replaceLast(r)
		r.RunUntil(time.Minute, func() bool { return !r.NothingMoves() })
		failures := 0
		for ; !r.NothingMoves() && failures < 30; failures++ {
			r.RunFor(time.Duration(r.Rand().Int64N(int64(4 * time.Second))))
			n := r.Nodes[failures%len(r.Nodes)]
			r.CutPower(n)
			r.Restart(n)
			r.RunFor(time.Second)
		}
		if failures < 2*len(r.Nodes) {
			r.Errorf("the copy has ended after only %d failures", failures)
		}
		r.AwaitStable(5 * time.Minute)
		wantsAllKindsOn(r, fresh, want)
	})
}

// A source that is only compared reports a corrupt SSTable as one that streams does.
func TestComparisonNamesCorruptSource(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.NoHealing}, func(r *harness.Cluster) {
		r.FillLarge(3, 10)
		source := r.Nodes[1]
		r.MustCtl(source, "flush large")
		r.StopAndWait(source)
		source.Tamper()
		for _, name := range harness.EveryFile(t, source.Disk(), "/data/large") {
			if strings.HasSuffix(name, "Data.db") {
				harness.Corrupt(t, source.Disk(), name, "flipped", rand.New(rand.NewPCG(1, 1)))
			}
		}
		r.RestartAndWait(source)
		r.WantAdvice(r.FailingCtl(r.Nodes[2], "rebuild"),
			"large.t", source.Options.Address+" has lost data", "ctl recover")
		r.MustCtl(source, "recover --lose-writes")
		r.MustCtl(r.Nodes[2], "rebuild")
	})
}

// A row that the primary source lacks passes through the receiver's commit log, and so must fit into a segment.
func TestCopyOfOversizedCellNamesSettings(t *testing.T) {
	layout := sim.Layout{Nodes: 3, Settings: map[string]string{"hinted_handoff_enabled": "false",
		"commitlog_segment_size": "128KiB", "commitlog_total_space": "384KiB"}}
	harness.Run(t, 1, layout, func(r *harness.Cluster) {
		r.MustCtl(r.Nodes[0], "repair pause")
		r.FillLarge(3, 0)
		// Each source misses a cell of one partition, so neither will do as the primary one.
		r.Define("ALTER TABLE large.t ADD w text")
		for i, column := range []string{"v", "w"} {
			r.StopAndWait(r.Nodes[i])
			r.Must(r.Nodes[2], helenus.Quorum,
				fmt.Sprintf("UPDATE large.t SET %s = '%s' WHERE k = 1", column, strings.Repeat("x", 30<<10)))
			r.RestartAndWait(r.Nodes[i])
		}
		r.SetSetting(r.Nodes[2], "commitlog_segment_size", "32KiB")
		fresh := replaceLast(r)
		r.RunFor(30 * time.Second)
		r.CtlPrints(r.Nodes[0], "movement", "raise commitlog_segment_size and max_mutation_size")
		r.StopAndWait(fresh)
		r.SetSetting(fresh, "commitlog_segment_size", "128KiB")
		r.SetSetting(fresh, "max_mutation_size", "64KiB")
		r.Restart(fresh)
		r.AwaitStable(time.Minute)
	})
}

// The remaining replicas complete their own copies.
func TestRemainingReplicaHasWritesOfAllSources(t *testing.T) {
	testenv.Slow(t)
	withDifferingSources(t, sim.Layout{Nodes: 3}, eachOfTwo, func(r *harness.Cluster, want []string) {
		first, last := r.Nodes[0], r.Nodes[2]
		r.MustCtl(first, "replication ks dc1:1")
		r.AwaitStable(2 * time.Minute)
		for i, query := range allKinds {
			if got, err := r.Query(last, helenus.One, query); err != nil || harness.SortLines(got) != want[i] {
				r.Errorf("%s: %q, %v; want %q", query, harness.SortLines(got), err, want[i])
			}
		}
	})
}
