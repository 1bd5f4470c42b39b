package harness

import (
	"slices"
	"testing"

	"helenus/internal/test/sim"
	"helenus/internal/test/testenv"
)

// This file has the layouts and settings that several subjects use, and the clusters that are made of them.

// FiveNodes is the default layout. With more nodes than replicas, misrouted requests are detected.
var FiveNodes = sim.Layout{Nodes: 5, Racks: 3}

// RoomyLog replaces the tiny default, which makes a node flush all the time and takes most of a test's time.
var RoomyLog = map[string]string{"commitlog_segment_size": "128KiB", "commitlog_total_space": "2MiB"}

// NoHints has the setting that disables hinted handoff.
var NoHints = map[string]string{"hinted_handoff_enabled": "false"}

// NoHealing has the setting that leaves corrupt data to the operator.
var NoHealing = map[string]string{"auto_heal": "false"}

// WithoutHints returns a layout in which a write stays on the replicas that first stored it.
func WithoutHints(l sim.Layout) sim.Layout {
	l.Settings = map[string]string{"hinted_handoff_enabled": "false"}
	return l
}

// SecondDir is the second data directory of a node that has two.
const SecondDir = "/data2"

// RunSingleNode is like Run for a cluster of one node.
func RunSingleNode(t *testing.T, test func(r *Cluster, n *sim.Node)) {
	Run(t, 1, sim.Layout{Nodes: 1, Replicas: 1, Settings: RoomyLog}, func(r *Cluster) { test(r, r.Nodes[0]) })
}

// RunWithCounter runs a test on five nodes with a counter table. The first three nodes passed to the test replicate
// key.
func RunWithCounter(t *testing.T, test func(r *Cluster, key string, replicas []*sim.Node)) {
	Run(t, testenv.SeedList(1)[0], FiveNodes, func(r *Cluster) {
		r.Define("CREATE TABLE ks.n (k text PRIMARY KEY, n counter)")
		s := r.Nodes[0].State()
		nodes := slices.Clone(r.Nodes)
		slices.SortStableFunc(nodes, func(a, b *sim.Node) int {
			owns := func(n *sim.Node) int {
				if s.Placement("ks").Replicates(n.HostID(), s.Partitioner.Token([]byte("k"))) {
					return 0
				}
				return 1
			}
			return owns(a) - owns(b)
		})
		test(r, "k", nodes)
	})
}
