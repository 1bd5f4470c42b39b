package coord

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/coord/batchlog"
	"helenus/internal/cql/schema"
	"helenus/internal/test/testenv"
	"helenus/store"
	"helenus/store/row"
)

// batch writes a row to each of some partitions, as a logged batch.
func (c *nodes) batch(i int, cl helenus.Consistency, keys ...int) error {
	c.Helper()
	text := ""
	for _, k := range keys {
		text += fmt.Sprintf("partition %d\nrow 1 live=5 v=x@5\n", k)
	}
	w, owner := c.newWrite(cl, "ks", text)
	w.Type = helenus.WriteBatch
	c.all[i].coord.Write(w)
	<-owner.done
	return w.Err
}

// kept is how many batches node i keeps.
func (c *nodes) kept(i int) int { return c.livePartitions(i, c.state.Schema.Find("system", "batches")) }

func (c *nodes) livePartitions(i int, t *schema.Table) (n int) {
	c.Helper()
	cmd := &row.Command{Table: t, Start: row.Bound{Open: true}, End: row.Bound{Open: true},
		Filter: row.Filter{Slices: row.AllRows()}}
	ps, err := c.all[i].store.Read(cmd, store.Blocking)
	if err != nil {
		c.Fatal(err)
	}
	defer ps.Close()
	for live := row.Visible(ps, cmd, true, nil); ; n++ {
		if p, err := live.Next(); err != nil || p == nil {
			return n
		}
	}
}

// TestBatchWithoutCoordinator cuts the coordinator off at every half millisecond of a batch, forever. A minute later
// the others have all of the batch or nothing.
func TestBatchWithoutCoordinator(t *testing.T) {
	all, none := 0, 0
	for step := range 16 {
		run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r1 dc1/r2", keyspaces: map[string]string{"ks": "2"},
			latency: time.Millisecond, hinted: true}, func(c *nodes) {
			if err := c.write(0, helenus.All, "ks",
				"partition 1000\nrow 1 live=1 v=y@1\npartition 1001\nrow 1 live=1 v=y@1\npartition 1002\nrow 1 "+
					"live=1 v=y@1"); err != nil {
				t.Fatal(err) // connections are there then
			}
			a, b := c.key(1), c.key(3)
			go func() {
				time.Sleep(time.Duration(step) * time.Millisecond / 2)
				c.isolate(0, true)
				c.setDead(0, true)
			}()
			told := c.batch(0, helenus.Quorum, a, b)
			time.Sleep(time.Minute)
			got := ""
			for i, n := range c.all[1:] {
				for _, k := range []int{a, b} {
					for _, r := range c.state.Placement("ks").Replicas(
						c.all[0].coord.opts.Partitioner.Token(keyBytes(k))) {
						if r.HostID == n.id {
							got += fmt.Sprint(c.stored(i+1, "ks", k) != "", " ")
						}
					}
				}
				if left := c.kept(i + 1); left > 0 {
					t.Errorf("step %d: node %d still keeps %d batches", step, i+1, left)
				}
			}
			switch {
			case !strings.Contains(got, "true"):
				none++
				if told == nil {
					t.Errorf("step %d: an acknowledged batch is gone", step)
				}
			case !strings.Contains(got, "false"):
				all++
			default:
				t.Errorf("step %d: replicas have it: %s", step, got)
			}
		})
	}
	if all == 0 || none == 0 {
		t.Errorf("%d batches were written, %d were not: want both", all, none)
	}
}

// TestBatchSurvivesLossOfAnyNode writes a batch without hints while random nodes are cut off or have a stalled disk. At
// no time may the loss of one node leave a part of the batch that nothing completes.
func TestBatchSurvivesLossOfAnyNode(t *testing.T) {
	s := spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4 dc1/r5", keyspaces: map[string]string{"ks": "3"}}
	for _, seed := range testenv.SeedList(60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			run(t, s, func(c *nodes) {
				rng := rand.New(rand.NewPCG(seed, 0))
				keys := []int{c.key(1), c.key(2 + rng.IntN(3))}
				time.Sleep(time.Duration(rng.IntN(1000)) * time.Microsecond) // the time chooses the batchlog nodes
				heal := c.disturb(rng)
				err := c.batch(0, helenus.Quorum, keys...)
				for range 4 {
					synctest.Wait()
					c.checkBatchSurvives(keys, err)
					time.Sleep(10 * time.Second)
				}
				heal()
				time.Sleep(30 * time.Second)
				c.checkBatchSurvives(keys, err)
				for i := range c.all {
					if c.kept(i) > 0 {
						t.Errorf("the batch remains in the batchlog of node %d", i)
					}
				}
			})
		})
	}
}

// disturb disables hints, and gives a fault to some nodes. Node 0 can only have a stalled disk.
func (c *nodes) disturb(rng *rand.Rand) (heal func()) {
	var resumes []func()
	for i, n := range c.all {
		n.hints.off = true
		switch fault := rng.IntN(8); {
		case fault == 0:
			resumes = append(resumes, n.disk.pause())
		case fault < 4 && i > 0:
			c.isolate(i, true)
			c.setDead(i, fault == 1)
		}
	}
	return func() {
		for _, resume := range resumes {
			resume()
		}
		for i := range c.all {
			c.isolate(i, false)
			c.setDead(i, false)
		}
	}
}

// checkBatchSurvives fails if, without some node, the others would have no batchlog entry and only a part of a batch.
// They may have nothing of it, unless the client's result promises that it is applied.
func (c *nodes) checkBatchSurvives(keys []int, result error) {
	c.Helper()
	coded, _ := errors.AsType[*helenus.Error](result)
	promised := result == nil || (coded != nil && coded.WriteType == helenus.WriteBatch)
	for lost := range c.all {
		entries, written := 0, map[int]bool{}
		for i := range c.all {
			if i == lost {
				continue
			}
			entries += c.kept(i)
			for _, k := range keys {
				if c.stored(i, "ks", k) != "" {
					written[k] = true
				}
			}
		}
		isNeeded := promised || len(written) > 0
		if isNeeded && entries == 0 && len(written) < len(keys) {
			c.Errorf("without node %d, %d of %d partitions and no batchlog entry remain; the client got: %v", lost,
				len(written), len(keys), result)
		}
	}
}

// A coordinator that is alone in its datacenter stores the batch itself.
func TestBatchlogOfStalledCoordinatorTimesOut(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc2/r1", keyspaces: map[string]string{"ks": "2"}}, func(c *nodes) {
		time.AfterFunc(time.Minute, c.all[0].disk.pause())
		err := c.batch(0, helenus.One, 1, 2)
		if coded, ok := errors.AsType[*helenus.Error](err); !ok || coded.WriteType != helenus.WriteBatchLog {
			t.Errorf("got %v, want a timeout of the batchlog", err)
		}
		time.Sleep(2 * time.Minute)
		if c.kept(0) > 0 {
			t.Error("the batch remains in the batchlog")
		}
	})
}

// TestBatchLog checks where batches are stored, which results clients get, and that no batch is left behind.
func TestBatchLog(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r1 dc1/r2 dc1/r3 dc2/r1", keyspaces: map[string]string{"ks": "3"},
		latency: time.Millisecond, hinted: true}, func(c *nodes) {
		for n := range 20 {
			s := c.all[0].coord
			at := s.batchlog.ChooseNodes(c.state, [16]byte{3: byte(n)})
			if len(at) != 2 || at[0].Rack == "r1" || at[1].Rack == "r1" || at[0] == at[1] {
				t.Fatalf("a batch of node 0 is kept by %v", at)
			}
		}
		if at := c.all[4].coord.batchlog.ChooseNodes(c.state, [16]byte{}); len(at) != 1 || at[0].HostID != hostID(4) {
			t.Errorf("a node alone in its datacenter has its batches kept by %v", at)
		}
		if err := c.batch(0, helenus.Quorum, 1, 2, 3); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		for i := range c.all {
			if n := c.kept(i); n != 0 {
				t.Errorf("node %d keeps %d batches that are done", i, n)
			}
		}
		c.isolate(0, true) // and nobody knows yet
		var told *helenus.Error
		if err := c.batch(0, helenus.One, 1, 2); !errors.As(err, &told) || told.WriteType != helenus.WriteBatchLog ||
			told.Code != helenus.CodeWriteTimeout {
			t.Errorf("a batch that nobody could keep: %v", err)
		}
		for i := range c.all {
			if i != 0 {
				c.all[0].mu.Lock()
				c.all[0].dead[hostID(i)] = true
				c.all[0].mu.Unlock()
			}
		}
		if err := c.batch(0, helenus.One, c.key(0), c.key(4)); !errors.As(err, &told) ||
			told.Code != helenus.CodeUnavailable {
			t.Errorf("a batch with nobody alive to keep it: %v", err)
		}
		c.isolate(0, false)
	})
}

// TestBatchesRemovedTogether: finished batches leave the log together, also more than one
// mutation takes.
func TestBatchesRemovedTogether(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "3"}}, func(c *nodes) {
		for i := range batchlog.RemovalIDsMax + 5 {
			if err := c.batch(0, helenus.All, i, i+1); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		if n := c.kept(1); n <= batchlog.RemovalIDsMax {
			t.Errorf("a keeper has %d batches left before any time has passed", n)
		}
		time.Sleep(time.Second)
		for i := range c.all {
			if n := c.kept(i); n != 0 {
				t.Errorf("node %d keeps %d batches that are done", i, n)
			}
		}
	})
}

// After half the timeout the coordinator stands in for the second batchlog node, even if the first responds only then.
func TestBatchlogNodeRespondsInSecondHalf(t *testing.T) {
	run(t, three, func(c *nodes) {
		timeout := c.all[0].coord.timeouts().Write
		time.AfterFunc(timeout*5/8, c.all[1].disk.pause())
		defer c.all[2].disk.pause()()
		go func() { _ = c.batch(0, helenus.Quorum, 1, 2) }()
		time.Sleep(timeout * 7 / 8)
		if c.stored(0, "ks", 1) == "" {
			t.Error("the batch still waits for the second batchlog node")
		}
		time.Sleep(2 * timeout)
	})
}

// The time that a replay has waited for its rate limit must not postpone the next replay.
func TestThrottledReplayDoesNotDelayNextOne(t *testing.T) {
	s := spec{places: "dc1/r1", keyspaces: map[string]string{"ks": "1"}, change: func(_ int, o *Options) {
		o.Timeouts = func() Timeouts { return Timeouts{Write: time.Second, BatchBytesPerSec: 1} }
	}}
	run(t, s, func(c *nodes) {
		c.keepBatch(1, "ks")
		time.Sleep(15 * time.Second)
		c.keepBatch(2, "ks")
		time.Sleep(3 * time.Minute) // the first batch has less than 100 bytes
		if first, second := c.holders("ks", 1), c.holders("ks", 2); first != "0" || second != "0" {
			c.Errorf("nodes %q have the first batch, and nodes %q the second", first, second)
		}
	})
}

// A replay that failed at its deadline would be repeated, and store the same hints again each time.
func TestReplayWaitsForHintsOfSilentReplicas(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "3"}, hinted: true}, func(c *nodes) {
		if err := c.put(0, helenus.All, "ks", 2, 5, "a"); err != nil { // opens the connections
			t.Fatal(err)
		}
		c.isolate(0, true)
		c.keepBatch(1, "ks")
		if err := c.all[0].coord.batchlog.Replay(c.Context(), 0); err != nil || c.kept(0) > 0 {
			t.Errorf("the replay has returned %v and left %d batches", err, c.kept(0))
		}
	})
}
