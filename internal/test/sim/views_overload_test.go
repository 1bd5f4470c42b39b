package sim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
)

// A replica applies the writes to one partition of a table with views one sync at a time. With this disk that makes
// about 10 per second.
const hotDiskDelay = 100 * time.Millisecond

// writeHotPartition sends many writes for one partition of ks.b at once. They may time out.
func (r *testCluster) writeHotPartition(n *Node, count int) {
	r.do("burst", func(a *Actor) error {
		c, err := r.conn(context.Background(), a, n)
		if err != nil {
			return err
		}
		var all sync.WaitGroup
		for i := range count {
			all.Go(func() {
				_, _ = c.Query(context.Background(), fmt.Sprintf("UPDATE ks.b SET v = 1 WHERE k = 0 AND c = %d", i))
			})
		}
		all.Wait()
		return nil
	})
}

func (r *testCluster) awaitNoHints(within time.Duration) {
	hasHints := func(n *Node) bool {
		return slices.ContainsFunc(admin[report.HintList](r, n, "/hints", "").Hints,
			func(h report.PendingHints) bool { return h.SizeBytes > 0 })
	}
	for end := r.Elapsed() + within; !r.t.Failed() && slices.ContainsFunc(r.nodes, hasHints); {
		if r.Elapsed() > end {
			r.Errorf("hints remain after %v", within)
		}
		r.RunFor(5 * time.Second)
	}
}

// TestTruncateBesideHotViewPartition: a truncation waits for all running writes, and a node that cannot finish it stops
// serving clients. So no write may wait for its partition without a limit.
func TestTruncateBesideHotViewPartition(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Settings: roomyLog}, func(r *testCluster) {
		r.define(createBase, createView)
		for _, n := range r.nodes {
			n.SetDiskDelay(hotDiskDelay)
		}
		r.writeHotPartition(r.nodes[0], 1000)
		r.must(r.nodes[1], helenus.All, "TRUNCATE ks.r")
		for _, n := range r.nodes {
			n.SetDiskDelay(0)
		}
		r.awaitNoHints(time.Minute)
		r.awaitSameView()
	})
}

// TestHintsOfHotViewPartition: applying all these hints takes far longer than the timeout of one request. During a
// movement they go to all replicas, and each copy that times out becomes another hint.
func TestHintsOfHotViewPartition(t *testing.T) {
	const rows = 300
	for name, moving := range map[string]bool{"stable ring": false, "movement": true} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 1, Layout{Nodes: 3, Settings: roomyLog}, func(r *testCluster) {
				r.define(createBase, createView)
				keeper, others := r.nodes[0], r.nodes[1:]
				r.operate(keeper, "/hints/settings", `{"paused": true}`)
				r.die(others...)
				r.writeHotPartition(keeper, rows)
				r.restart(others...)
				if moving {
					for _, n := range r.nodes {
						n.Hold(copied)
					}
					r.define(alterTo(map[helenus.Datacenter]int{"dc1": 1}))
					r.RunFor(10 * time.Second)
				}
				for _, n := range others {
					n.SetDiskDelay(hotDiskDelay)
				}
				r.operate(keeper, "/hints/settings", `{"paused": false}`)
				r.awaitNoHints(3 * time.Minute)
				if (keeper.State().Movement != nil) != moving {
					r.Errorf("the movement has ended too early")
				}
				for _, n := range r.nodes {
					n.Hold()
					n.SetDiskDelay(0)
					r.wants(n, helenus.One, "SELECT count(*) FROM ks.b WHERE k = 0", fmt.Sprint(rows))
				}
				r.awaitSameView()
			})
		})
	}
}
