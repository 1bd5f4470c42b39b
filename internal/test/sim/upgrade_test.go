package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/agent"
	"helenus/internal/meta"
	"helenus/internal/test/testenv"
)

// TestRollingUpgradeAndRollback restarts nodes one at a time, under load, with a build of the next feature
// level. The cluster stays at the old level, and nodes can be rolled back, until the last one is upgraded.
// After that an old build refuses to start, and leaves the node's data intact.
func TestRollingUpgradeAndRollback(t *testing.T) {
	testenv.Slow(t)
	const old, next = meta.CurrentLevel, meta.CurrentLevel + 1
	inCluster(t, 1, Layout{Nodes: 3, Racks: 3}, func(r *testCluster) {
		r.clients(2, r.Elapsed()+60*time.Second)
		for i, step := range []struct {
			node           int
			build, cluster meta.Level
		}{
			{0, next, old}, {1, next, old}, // upgrade
			{1, old, old}, {0, old, old}, // rollback
			{2, next, old}, {1, next, old}, {0, next, next}, // upgrade
		} {
			n := r.nodes[step.node]
			r.stop(n)
			n.options.FeatureLevel = step.build
			r.restart(n)
			r.define(fmt.Sprintf("CREATE TABLE ks.step%d (k int PRIMARY KEY)", i)) // all builds follow the log
			for _, at := range r.nodes {
				if s := at.State(); s.Level != step.cluster || s.Node(n.HostID()).Level != step.build {
					t.Fatalf("step %d: %s sees the cluster at level %d and %s at %d",
						i, at.name, s.Level, n.name, s.Node(n.HostID()).Level)
				}
			}
		}

		n := r.nodes[1]
		r.stop(n)
		n.options.FeatureLevel = old
		r.do("operator", func(*Actor) error {
			if err := n.Start(); !errors.Is(err, meta.ErrLevel) {
				return fmt.Errorf("a rollback after the upgrade: got %w, want ErrLevel", err)
			}
			return nil
		})
		n.options.FeatureLevel = next
		r.restart(n)
		r.settle(false)
	})
}

// upgrade restarts nodes with the current feature level.
func (r *testCluster) upgrade(nodes ...*Node) {
	for _, n := range nodes {
		r.stop(n)
		n.options.FeatureLevel = meta.CurrentLevel
		r.restart(n)
	}
	r.RunFor(time.Second)
}

// truncateInPlace runs a statement that records a meta.Truncation, in a cluster of level 2. It then restarts the nodes
// that are up, as their daemons would.
func (r *testCluster) truncateInPlace(statement string) {
	up := slices.DeleteFunc(slices.Clone(r.nodes), func(n *Node) bool { return !n.Up() })
	_, _ = r.query(up[0], helenus.One, statement) // its coordinator stops
	for range up {                                // a node learns of it from those that have restarted
		r.RunFor(5 * time.Second)
		r.restartIfAsked(up...)
	}
	r.restart(up...)
	r.Ledger.Forget() // the table has kept its ID
	clear(r.conns)
}

// restartIfAsked restarts the nodes whose agent has stopped with agent.ErrRestart, and returns their number.
func (r *testCluster) restartIfAsked(nodes ...*Node) (count int) {
	for _, n := range nodes {
		if len(n.life.ended) == 0 {
			continue
		}
		r.do("daemon", func(*Actor) error {
			if err := n.Stop(); !errors.Is(err, agent.ErrRestart) {
				return fmt.Errorf("%s has stopped: %w", n.name, err)
			}
			return nil
		})
		r.Restart(n)
		count++
	}
	return count
}

// TestMissedTruncationOfEarlierRelease upgrades a node that was down during a TRUNCATE of level 2. Neither its rows nor
// its hints may come back.
func TestMissedTruncationOfEarlierRelease(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Racks: 3, FeatureLevel: meta.Level2}, func(r *testCluster) {
		first := r.nodes[0]
		missing, hinted := r.nodes[1], r.nodes[2]
		r.define("CREATE TABLE ks.kept (k text PRIMARY KEY)")
		r.die(hinted)
		r.must(missing, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('old', 1)",
			"INSERT INTO ks.kept (k) VALUES ('hinted')")
		r.stop(missing)
		r.restart(hinted)
		r.RunFor(convicted)
		r.truncateInPlace("TRUNCATE ks.r")
		r.must(first, helenus.Quorum, "INSERT INTO ks.r (k, v) VALUES ('new', 1)")
		missing.options.FeatureLevel = meta.CurrentLevel
		r.Restart(missing)
		r.RunFor(10 * time.Second)
		if r.restartIfAsked(missing) != 1 {
			t.Fatalf("%s has not asked for a restart", missing.name)
		}
		r.restart(missing)
		r.upgrade(first, hinted)
		r.RunFor(time.Minute)
		clear(r.conns)
		r.wants(missing, helenus.All, "SELECT k FROM ks.r", "'new'")
		r.die(first, missing)
		r.wants(hinted, helenus.One, "SELECT k FROM ks.kept", "'hinted'")
	})
}

// TestNoTruncationDuringUpgrade checks that all nodes refuse everything that would record a meta.Truncation, from the
// first upgraded member until the last.
func TestNoTruncationDuringUpgrade(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Racks: 3, FeatureLevel: meta.Level2}, func(h *testCluster) {
		h.define("CREATE TABLE ks.h (k text PRIMARY KEY, v text)")
		const withID = " WITH id = 11111111-1111-1111-1111-11111111111"
		truncating := []string{
			"TRUNCATE ks.h",
			"CREATE TABLE ks.created (k int PRIMARY KEY)" + withID + "1",
			"CREATE TABLE ks.copied LIKE ks.h" + withID + "2",
			"CREATE MATERIALIZED VIEW ks.byv AS SELECT * FROM ks.h WHERE k IS NOT NULL AND v IS NOT NULL " +
				"PRIMARY KEY (v, k)" + withID + "3",
		}
		h.upgrade(h.nodes[0])
		for _, n := range h.nodes[:2] {
			for _, text := range truncating {
				_, err := h.query(n, helenus.Quorum, text)
				told, ok := errors.AsType[*helenus.Error](err)
				if !ok || told.Code != helenus.CodeInvalid || !strings.Contains(told.Message, "feature level") {
					t.Errorf("%s through %s: got %v, want a refusal", text, n.name, err)
				}
			}
		}
		if e := h.nodes[0].State().LastTruncation(); e != 0 {
			t.Fatalf("a table was truncated in epoch %d", e)
		}
		h.define("CREATE TABLE ks.plain (k int PRIMARY KEY)",
			"CREATE TABLE IF NOT EXISTS ks.plain (k int PRIMARY KEY)"+withID+"4")
		h.upgrade(h.nodes[1:]...)
		h.define(truncating...)
	})
}
