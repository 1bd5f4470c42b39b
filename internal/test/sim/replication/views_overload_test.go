package replication

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/pause"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// A replica takes one sync for each write to a partition with views that cannot join a group. With this disk that makes
// about 6 per second.
const hotDiskDelay = 100 * time.Millisecond

// writeHotPartition sends many writes for one partition of ks.b at once, and returns how many have timed out. Each
// also deletes an empty range, which keeps it out of groups.
func writeHotPartition(r *harness.Cluster, n *sim.Node, count int) int64 {
	return flood(r, n, "BEGIN UNLOGGED BATCH DELETE FROM ks.b WHERE k = 0 AND c < 0; "+
		"UPDATE ks.b SET v = 1 WHERE k = 0 AND c = %d; APPLY BATCH", count)
}

// flood is like writeHotPartition for any statement, which is formatted with the number of the write. It repeats the
// writes that are rejected, so that all of them reach the replicas.
func flood(r *harness.Cluster, n *sim.Node, statement string, count int) int64 {
	var timeouts atomic.Int64
	r.Do("burst", func(*sim.Actor) error {
		c, err := client.Connect(context.Background(), n.Address(), client.Config{Dial: n.Dial, InFlightMax: count})
		if err != nil {
			return err
		}
		defer c.Close()
		var all errgroup.Group
		for i := range count {
			all.Go(func() error {
				_, err := c.Query(context.Background(), fmt.Sprintf(statement, i))
				for harness.HasCode(err, helenus.CodeOverloaded) {
					pause.For(context.Background(), time.Second)
					_, err = c.Query(context.Background(), fmt.Sprintf(statement, i))
				}
				if harness.HasCode(err, helenus.CodeWriteTimeout) {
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

// wantsShortLockQueues runs for a minute, in which hints and replays must not queue more writes at a partition lock
// than a disk with hotDiskDelay can take in ten seconds.
func wantsShortLockQueues(r *harness.Cluster) {
	for i := 0; i < 60 && !r.T.Failed(); i++ {
		r.RunFor(time.Second)
		for _, n := range r.Nodes {
			if waiters, _ := n.Metrics().Number("partition_lock_waiters"); waiters >= 60 {
				r.Errorf("%v writes wait for a partition on %s", waiters, n.Name())
			}
		}
	}
}

// TestHotViewPartitionRecovers floods one partition with logged batches, far faster than the disks can sync. The
// batches that time out are replayed, and their copies return as hints. The disks stay slow.
func TestHotViewPartitionRecovers(t *testing.T) {
	testenv.Slow(t)
	const batches, timeoutsMin = 400, 100 // the concurrent writers make the number of timeouts vary
	settings := sim.WithSettings(harness.RoomyLog, "memory_limit", "1GiB")
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: settings}, func(r *harness.Cluster) {
		r.Define(harness.CreateBase, harness.CreateView)
		for _, n := range r.Nodes {
			n.SetDiskDelay(hotDiskDelay)
		}
		statement := "BEGIN BATCH UPDATE ks.b SET v = 1 WHERE k = 0 AND c = %d; " +
			"UPDATE ks.r SET v = 1 WHERE k = '%[1]d'; APPLY BATCH"
		// The coordinator lets the flood in gradually. With a slow replay, the batches still fill whole pages.
		setReplayThrottle := func(kibPerSecond string) {
			for _, n := range r.Nodes {
				r.MustCtl(n, "setbatchlogreplaythrottle "+kibPerSecond)
			}
		}
		setReplayThrottle("1")
		if timeouts := flood(r, r.Nodes[0], statement, batches); timeouts < timeoutsMin {
			r.Errorf("only %d batches have timed out", timeouts)
		}
		setReplayThrottle("1024")
		wantsShortLockQueues(r) // the replay goes on within that time
		r.AwaitEmptyQueues(10 * time.Minute)
		r.T.Logf("the queues are empty at %v", r.Elapsed())
		r.Must(r.Nodes[0], helenus.All, "UPDATE ks.b SET v = 2 WHERE k = 0 AND c = 0")
		for _, n := range r.Nodes {
			n.SetDiskDelay(0)
			r.Want(n, helenus.One, "SELECT count(*) FROM ks.b WHERE k = 0", fmt.Sprint(batches))
			r.Want(n, helenus.One, "SELECT count(*) FROM ks.r", fmt.Sprint(batches))
		}
		r.AwaitSameView()
	})
}

// TestTruncateBesideHotViewPartition: a truncation waits for all running writes, and a node that cannot finish it stops
// serving clients. So no write may wait for its partition without a limit.
func TestTruncateBesideHotViewPartition(t *testing.T) {
	settings := sim.WithSettings(harness.RoomyLog, "memory_limit", "1GiB")
	for _, nodes := range []int{1, 2} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			harness.Run(t, 1, sim.Layout{Nodes: nodes, Replicas: nodes, Settings: settings}, func(r *harness.Cluster) {
				r.Define(harness.CreateBase, harness.CreateView)
				for _, n := range r.Nodes {
					n.SetDiskDelay(hotDiskDelay)
				}
				if nodes == 1 { // the updates of the view need no sync of their own
					r.Nodes[0].SetDiskDelay(3 * hotDiskDelay)
				}
				if writeHotPartition(r, r.Nodes[0], 700) == 0 {
					r.Errorf("no write has timed out")
				}
				r.Must(r.Nodes[0], helenus.All, "TRUNCATE ks.r")
				for _, n := range r.Nodes {
					n.SetDiskDelay(0)
				}
				r.AwaitEmptyQueues(time.Minute)
				if nodes > 1 { // the coordinator has got its own copies as hints too
					r.Want(r.Nodes[0], helenus.One, "SELECT count(*) FROM ks.b WHERE k = 0", "700")
				}
				r.AwaitSameView()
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
			harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: harness.RoomyLog}, func(r *harness.Cluster) {
				r.Define(harness.CreateBase, harness.CreateView)
				keeper, others := r.Nodes[0], r.Nodes[1:]
				r.Operate(keeper, "/hints/settings", `{"paused": true}`)
				r.KillAndWait(others...)
				writeHotPartition(r, keeper, rows)
				r.RestartAndWait(others...)
				if moving {
					for _, n := range r.Nodes {
						n.Hold(harness.CopyReportFile)
					}
					r.Define(harness.AlterReplication(map[helenus.Datacenter]int{"dc1": 1}))
					r.RunFor(10 * time.Second)
				}
				before, _ := keeper.Metrics().Number("hints_stored")
				for _, n := range others {
					n.SetDiskDelay(hotDiskDelay)
				}
				r.Operate(keeper, "/hints/settings", `{"paused": false}`)
				if moving { // the copies of the view's hints are fast, and widen the window for the slow ones behind them
					r.RunFor(time.Minute)
				} else {
					wantsShortLockQueues(r)
				}
				copiesMax := 0.0
				if moving {
					copiesMax = 3 * before
				}
				if after, err := keeper.Metrics().Number("hints_stored"); after > before+copiesMax || before == 0 {
					r.Errorf("delivering %v hints has stored %v more (error: %v)", before, after-before, err)
				}
				r.AwaitEmptyQueues(10 * time.Minute)
				if (keeper.State().Movement != nil) != moving {
					r.Errorf("the movement has ended too early")
				}
				for _, n := range r.Nodes {
					n.Hold()
					n.SetDiskDelay(0)
					r.Want(n, helenus.One, "SELECT count(*) FROM ks.b WHERE k = 0", fmt.Sprint(rows))
				}
				r.AwaitSameView()
			})
		})
	}
}
