package sim

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/agent/replica"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/pause"
	"helenus/internal/test/testenv"
)

// A replica applies the writes to one partition of a table with views one sync at a time. With this disk that makes
// about 6 per second.
const hotDiskDelay = 100 * time.Millisecond

// writeHotPartition sends many writes for one partition of ks.b at once, and returns how many have timed out.
func (r *testCluster) writeHotPartition(n *Node, count int) int64 {
	return r.flood(n, "UPDATE ks.b SET v = 1 WHERE k = 0 AND c = %d", count)
}

// flood is like writeHotPartition for any statement, which is formatted with the number of the write. It repeats the
// writes that are rejected, so that all of them reach the replicas.
func (r *testCluster) flood(n *Node, statement string, count int) int64 {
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
				_, err := c.Query(context.Background(), fmt.Sprintf(statement, i))
				for hasCode(err, helenus.CodeOverloaded) {
					pause.For(context.Background(), time.Second)
					_, err = c.Query(context.Background(), fmt.Sprintf(statement, i))
				}
				if hasCode(err, helenus.CodeWriteTimeout) {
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

// queued describes the first queue of a node that is not empty, or returns "".
func (r *testCluster) queued(n *Node) string {
	for _, h := range admin[report.HintList](r, n, "/hints", "").Hints {
		if h.SizeBytes > 0 {
			return fmt.Sprintf("%s has hints: %+v", n.name, h)
		}
	}
	// This includes view updates. Those without a version belong to a write that has failed, and are never sent.
	versions, err := r.query(n, helenus.One, "SELECT version FROM system.batches")
	if count := strings.Count(versions, fmt.Sprint(replica.BatchVersion)); count > 0 || err != nil {
		return fmt.Sprintf("%s has %d batches (error: %v)", n.name, count, err)
	}
	if count, err := n.life.metrics.Number("partition_lock_waiters"); count > 0 || err != nil {
		return fmt.Sprintf("%s has %v waiters for partition locks (error: %v)", n.name, count, err)
	}
	return ""
}

// awaitEmptyQueues waits until no node has hints, batches, view updates or waiters for partition locks.
func (r *testCluster) awaitEmptyQueues(within time.Duration) {
	for end := r.Elapsed() + within; !r.t.Failed(); r.RunFor(5 * time.Second) {
		left := ""
		for _, n := range r.nodes {
			if left == "" {
				left = r.queued(n)
			}
		}
		if left == "" {
			return
		}
		if r.Elapsed() > end {
			r.Errorf("after %v, %s", within, left)
		}
	}
}

// wantsShortLockQueues runs for a minute, in which hints and replays must not queue more writes at a partition lock
// than a disk with hotDiskDelay can take in ten seconds.
func (r *testCluster) wantsShortLockQueues() {
	for i := 0; i < 60 && !r.t.Failed(); i++ {
		r.RunFor(time.Second)
		for _, n := range r.nodes {
			if waiters, _ := n.life.metrics.Number("partition_lock_waiters"); waiters >= 60 {
				r.Errorf("%v writes wait for a partition on %s", waiters, n.name)
			}
		}
	}
}

// TestHotViewPartitionRecovers floods one partition with logged batches, far faster than the disks can sync. The
// batches that time out are replayed, and their copies return as hints. The disks stay slow.
func TestHotViewPartitionRecovers(t *testing.T) {
	testenv.Slow(t)
	const batches = 200
	settings := withSettings(roomyLog, "memory_limit", "1GiB")
	inCluster(t, 1, Layout{Nodes: 3, Settings: settings}, func(r *testCluster) {
		r.define(createBase, createView)
		for _, n := range r.nodes {
			n.SetDiskDelay(hotDiskDelay)
		}
		statement := "BEGIN BATCH UPDATE ks.b SET v = 1 WHERE k = 0 AND c = %d; " +
			"UPDATE ks.r SET v = 1 WHERE k = '%[1]d'; APPLY BATCH"
		if timeouts := r.flood(r.nodes[0], statement, batches); timeouts < batches/2 {
			r.Errorf("only %d batches have timed out", timeouts)
		}
		r.wantsShortLockQueues() // the replay starts within 15 s
		r.awaitEmptyQueues(10 * time.Minute)
		r.t.Logf("the queues are empty at %v", r.Elapsed())
		r.must(r.nodes[0], helenus.All, "UPDATE ks.b SET v = 2 WHERE k = 0 AND c = 0")
		for _, n := range r.nodes {
			n.SetDiskDelay(0)
			r.wants(n, helenus.One, "SELECT count(*) FROM ks.b WHERE k = 0", fmt.Sprint(batches))
			r.wants(n, helenus.One, "SELECT count(*) FROM ks.r", fmt.Sprint(batches))
		}
		r.awaitSameView()
	})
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
				for _, n := range r.nodes {
					n.SetDiskDelay(0)
				}
				r.awaitEmptyQueues(time.Minute)
				if nodes > 1 { // the coordinator has got its own copies as hints too
					r.wants(r.nodes[0], helenus.One, "SELECT count(*) FROM ks.b WHERE k = 0", "700")
				}
				r.awaitSameView()
			})
		})
	}
}

// TestHintsOfHotViewPartition: applying all these hints takes far longer than the timeout of one request. During a
// movement each is readdressed once, to three replicas, and the copies that time out must not become new hints.
func TestHintsOfHotViewPartition(t *testing.T) {
	testenv.Slow(t)
	const rows = 150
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
				before, _ := keeper.life.metrics.Number("hints_stored")
				for _, n := range others {
					n.SetDiskDelay(hotDiskDelay)
				}
				r.operate(keeper, "/hints/settings", `{"paused": false}`)
				if moving { // the copies of the view's hints are fast, and widen the window for the slow ones behind them
					r.RunFor(time.Minute)
				} else {
					r.wantsShortLockQueues()
				}
				copiesMax := 0.0
				if moving {
					copiesMax = 3 * before
				}
				if after, err := keeper.life.metrics.Number("hints_stored"); after > before+copiesMax || before == 0 {
					r.Errorf("delivering %v hints has stored %v more (error: %v)", before, after-before, err)
				}
				r.awaitEmptyQueues(10 * time.Minute)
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
