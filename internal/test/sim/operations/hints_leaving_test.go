package operations

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"helenus"
	"helenus/agent/movement"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// TestHintsOfLeavingNodes checks that the hints stored on a leaving node survive, and that hints for a removed node
// reach the new replicas. A dead node whose data does not move must not block this, even if it is the only replica of
// some ranges.
func TestHintsOfLeavingNodes(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 5}, func(r *harness.Cluster) {
		r.Define("CREATE KEYSPACE one WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
			sim.WorkloadTable("one.r"))
		var order []*sim.Node // ring order; a leaving node streams to the next three
		for _, a := range r.Nodes[0].State().Placement("ks").Ranges() {
			order = append(order,
				r.Nodes[slices.IndexFunc(r.Nodes, func(n *sim.Node) bool {
					return n.Host().Addr() == a.Replicas[0].Endpoint.Addr()
				})])
		}
		down := order[0]
		keeper := order[1]
		coordinator := order[2]
		gone := order[3]
		keys := r.WriteHints(down, keeper, "ks.r", helenus.Quorum)
		r.Workload.Nodes = order[2:]
		r.Do("operator", func(*sim.Actor) error {
			return keeper.Agent().Mover().Leave(context.Background(), keeper.HostID(), false)
		})
		r.RunFor(10 * time.Second)
		r.StopRemoved(keeper)
		r.RestartAndWait(down)
		r.RunFor(time.Minute) // other nodes replay the hints as abandoned batches
		r.Do("reader", func(*sim.Actor) error {
			c, err := r.Replica(down, "ks.r", keys)
			if got := len(slices.DeleteFunc(keys,
				func(key string) bool { return c.Partitions[key] != "7" })); err == nil && got != harness.HintedRows {
				err = fmt.Errorf("a node left with %d hints, but only %d were delivered", harness.HintedRows, got)
			}
			return err
		})

		// With one replica each, a hint is the only copy of its write.
		host := gone.HostID()
		r.WriteHints(gone, coordinator, "one.r", helenus.Any)
		r.Do("operator", func(*sim.Actor) error {
			removal := movement.Removal{Change: movement.RemoveNodes([]helenus.HostID{host}, false), LoseWrites: true}
			return coordinator.Agent().Mover().Remove(context.Background(), removal)
		})
		r.Forget(gone)
		r.RunFor(20 * time.Second)
		if got := r.Count(coordinator, helenus.One, "SELECT k FROM one.r"); got != harness.HintedRows && !t.Failed() {
			r.Errorf("a node was removed with %d hints pending for it, but only %d of their rows exist",
				harness.HintedRows,
				got)
		}
	})
}
