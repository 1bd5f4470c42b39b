package operations

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"helenus/internal/meta"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// TestRollingUpgradeAndRollback restarts nodes one at a time, under load, with a build of the next feature
// level. The cluster stays at the old level, and nodes can be rolled back, until the last one is upgraded.
// After that an old build refuses to start, and leaves the node's data intact.
func TestRollingUpgradeAndRollback(t *testing.T) {
	testenv.Slow(t)
	const old, next = meta.CurrentLevel, meta.CurrentLevel + 1
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		r.StartClients(2, r.Elapsed()+60*time.Second)
		for i, step := range []struct {
			node           int
			build, cluster meta.Level
		}{
			{0, next, old}, {1, next, old}, // upgrade
			{1, old, old}, {0, old, old}, // rollback
			{2, next, old}, {1, next, old}, {0, next, next}, // upgrade
		} {
			n := r.Nodes[step.node]
			r.StopAndWait(n)
			n.Options.FeatureLevel = step.build
			r.RestartAndWait(n)
			r.Define(fmt.Sprintf("CREATE TABLE ks.step%d (k int PRIMARY KEY)", i)) // all builds follow the log
			for _, at := range r.Nodes {
				if s := at.State(); s.Level != step.cluster || s.Node(n.HostID()).Level != step.build {
					t.Fatalf("step %d: %s sees the cluster at level %d and %s at %d",
						i, at.Name(), s.Level, n.Name(), s.Node(n.HostID()).Level)
				}
			}
		}

		n := r.Nodes[1]
		r.StopAndWait(n)
		n.Options.FeatureLevel = old
		r.Do("operator", func(*sim.Actor) error {
			if err := n.Start(); !errors.Is(err, meta.ErrLevel) {
				return fmt.Errorf("a rollback after the upgrade: got %w, want ErrLevel", err)
			}
			return nil
		})
		n.Options.FeatureLevel = next
		r.RestartAndWait(n)
		r.SettleAndCheck(false)
	})
}
