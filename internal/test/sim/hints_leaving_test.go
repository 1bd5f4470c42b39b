package sim

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"helenus"
	"helenus/agent/movement"
	placement "helenus/internal/ring"
)

// TestHintsOfLeavingNodes checks that the hints stored on a leaving node survive, and that hints for a removed node
// reach the new replicas. A dead node whose data does not move must not block this, even if it is the only replica of
// some ranges.
func TestHintsOfLeavingNodes(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 5}, func(r *testCluster) {
		r.define("CREATE KEYSPACE one WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
			WorkloadTable("one.r"))
		var order []*Node // ring order; a leaving node streams to the next three
		for _, a := range r.nodes[0].State().Placement("ks").Ranges() {
			order = append(order,
				r.nodes[slices.IndexFunc(r.nodes, func(n *Node) bool {
					return n.host.addr == a.Replicas[0].Endpoint.Addr()
				})])
		}
		down := order[0]
		keeper := order[1]
		coordinator := order[2]
		gone := order[3]
		keys := r.hintsFor(down, keeper, "ks.r", helenus.Quorum)
		r.load.Nodes = order[2:]
		r.do("operator", func(*Actor) error {
			return keeper.Agent().Mover().Leave(context.Background(), keeper.HostID(), false)
		})
		r.RunFor(10 * time.Second)
		r.removed(keeper)
		r.restart(down)
		r.RunFor(time.Minute) // other nodes replay the hints as abandoned batches
		r.do("reader", func(*Actor) error {
			c, err := r.Replica(down, "ks.r", keys)
			if got := len(slices.DeleteFunc(keys,
				func(key string) bool { return c.Partitions[key] != "7" })); err == nil && got != hintedRows {
				err = fmt.Errorf("a node left with %d hints, but only %d were delivered", hintedRows, got)
			}
			return err
		})

		// With one replica each, a hint is the only copy of its write.
		host := gone.HostID()
		r.hintsFor(gone, coordinator, "one.r", helenus.Any)
		r.do("operator", func(*Actor) error {
			removal := movement.Removal{Change: movement.RemoveNodes([]helenus.HostID{host}, false), LoseWrites: true}
			return coordinator.Agent().Mover().Remove(context.Background(), removal)
		})
		r.forget(gone)
		r.RunFor(20 * time.Second)
		if got := r.count(coordinator, helenus.One, "SELECT k FROM one.r"); got != hintedRows && !t.Failed() {
			r.Errorf("a node was removed with %d hints pending for it, but only %d of their rows exist", hintedRows,
				got)
		}
	})
}

const hintedRows = 20

// hintsFor stops one node and writes rows that it replicates through keeper, which stores hints.
func (r *testCluster) hintsFor(down, keeper *Node, table string, cl helenus.Consistency) (keys []string) {
	s := r.nodes[0].State()
	place := s.Placement(table[:len(table)-len(".r")])
	r.stop(down)
	r.RunFor(20 * time.Second)
	for i := 0; len(keys) < hintedRows && !r.t.Failed(); i++ {
		key := fmt.Sprint("hinted", i)
		if slices.ContainsFunc(place.Replicas(s.Partitioner.Token([]byte(key))),
			func(n *placement.Node) bool { return n.Endpoint.Addr() == down.host.addr }) {
			r.must(keeper, cl, fmt.Sprintf("INSERT INTO %s (k, v) VALUES ('%s', 7) USING TIMESTAMP 7", table, key))
			keys = append(keys, key)
		}
	}
	return keys
}
