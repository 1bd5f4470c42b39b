package sim

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/test/testenv"
)

// A replica applies the writes to one partition of a table with views one sync at a time. With this disk that makes
// about 6 per second.
const hotDiskDelay = 100 * time.Millisecond

// writeHotPartition sends many writes for one partition of ks.b at once, and returns how many have timed out.
func (r *testCluster) writeHotPartition(n *Node, count int) int64 {
	var timeouts atomic.Int64
	r.do("burst", func(*Actor) error {
		c, err := client.Connect(context.Background(), n.Address(), client.Config{Dial: n.Dial, InFlightMax: count})
		if err != nil {
			return err
		}
		defer c.Close()
		var all errgroup.Group
		for i := range count {
			all.Go(func() error {
				_, err := c.Query(context.Background(), fmt.Sprintf("UPDATE ks.b SET v = 1 WHERE k = 0 AND c = %d", i))
				if e, ok := errors.AsType[*helenus.Error](err); ok && e.Code == helenus.CodeWriteTimeout {
					timeouts.Add(1)
					return nil
				}
				return err
			})
		}
		return all.Wait()
	})
	return timeouts.Load()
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
	settings := withSettings(roomyLog, "memory_limit", "1GiB")
	for _, nodes := range []int{1, 2} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			inCluster(t, 1, Layout{Nodes: nodes, Replicas: nodes, Settings: settings}, func(r *testCluster) {
				r.define(createBase, createView)
				for _, n := range r.nodes {
					n.SetDiskDelay(hotDiskDelay)
				}
				if r.writeHotPartition(r.nodes[0], 700) == 0 {
					r.Errorf("no write has timed out")
				}
				r.must(r.nodes[0], helenus.All, "TRUNCATE ks.r")
				if nodes > 1 { // the other replica gets hints, but the coordinator needs a repair
					r.adminContains(r.nodes[0], "/hints", "", r.nodes[0].HostID().String(), `"table":"ks.b"`)
				}
				for _, n := range r.nodes {
					n.SetDiskDelay(0)
				}
				r.awaitNoHints(time.Minute)
				r.awaitSameView()
			})
		})
	}
}

// TestHintsOfHotViewPartition: applying all these hints takes far longer than the timeout of one request. During a
// movement each goes to both slow replicas, and the copies that time out must not become new hints.
func TestHintsOfHotViewPartition(t *testing.T) {
	testenv.Slow(t)
	const rows = 150
	hintsStored := regexp.MustCompile(`(?m)^helenus_hints_stored_total \d+`)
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
				before := hintsStored.FindString(r.metricsOf(keeper))
				for _, n := range others {
					n.SetDiskDelay(hotDiskDelay)
				}
				r.operate(keeper, "/hints/settings", `{"paused": false}`)
				r.awaitNoHints(10 * time.Minute)
				if after := hintsStored.FindString(r.metricsOf(keeper)); after != before || before == "" {
					r.Errorf("delivering hints has changed %q to %q", before, after)
				}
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
