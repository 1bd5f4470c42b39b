package coord

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/coord/batchlog"
	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store/row"
)

const monthSeconds = 30 * 24 * 3600

// beginRepair begins a repair of ks.t with a time in Unix seconds. The nodes do not learn of it.
func (c *nodes) beginRepair(before int64) {
	c.state = c.apply(c.state, meta.BeginRepair{Repair: meta.Repair{ID: meta.RepairID{1}, Host: hostID(0),
		Tables: []schema.TableID{c.table("ks").ID}, Ranges: []token.Range{token.Whole()}, Before: before,
		AllReplicas: true}})
}

// repairAhead records two repairs, so that ks.t purges. Clocks are a month ahead during the second. The nodes do not learn
// of them.
func (c *nodes) repairAhead() {
	for _, ahead := range []int64{-monthSeconds, monthSeconds} {
		c.beginRepair(time.Now().Unix() + ahead)
		c.state = c.apply(c.state, meta.EndRepair{ID: meta.RepairID{1}, Success: true})
	}
}

func (c *nodes) discardRepairTimes() {
	c.state = c.apply(c.state, meta.DiscardRepairTimes{Now: time.Now().Unix()})
}

// Two writes have the same time, but one precedes a repair. Only the epochs that they keep on their way tell them apart.
func TestLateWritesAroundDiscardedRepair(t *testing.T) {
	for _, path := range []string{"hint", "batch", "handover"} {
		run(
			t,
			spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "3"}, hinted: true},
			func(c *nodes) {
				c.setDead(2, true)
				if err := c.writeWithoutLastNode(path, c.state, 0); err != nil {
					c.Fatal(err)
				}
				c.repairAhead()
				late := c.state
				c.discardRepairTimes()
				c.learn(c.state, 0, 1, 2)
				if err := c.writeWithoutLastNode(path, late, 1); err != nil {
					c.Fatal(err)
				}
				time.Sleep(30 * time.Second) // the batches become hints
				c.setDead(2, false)
				time.Sleep(30 * time.Second)
				synctest.Wait()
				if before, after := c.stored(2, "ks", 0), c.stored(2, "ks", 1); before != "" || after == "" {
					c.Errorf(
						"%s: the node has %q from before the repair and %q from after it; want only the latter",
						path,
						before,
						after,
					)
				}
				if got := c.stored(1, "ks", 1); got == "" {
					c.Errorf("%s: a live node lacks the write from after the repair", path)
				}
			},
		)
	}
}

// writeWithoutLastNode has node 0 coordinate a write of partition k with s. It is left in a hint or in a batchlog.
func (c *nodes) writeWithoutLastNode(path string, s *meta.State, k int) error {
	n, done := c.all[0].coord, make(written, 1)
	w, _ := c.newWrite(helenus.Quorum, "ks", rowText(k, 5, "a"))
	switch path {
	case "hint":
		w.State = s
		w.Done = &commitWrite{done: func(err error) { done <- err }}
		n.Write(w)
	case "batch":
		n.batchlog.Store(new(batchlog.Entry), s, s.Topology.Nodes()[:2], n.NewID(), w.Mutation, storedEntry(done))
	default:
		n.batchlog.HandOver(w.Mutation, s.WriteStartAt(time.Now().UnixMilli()), func(err error) { done <- err })
	}
	return <-done
}

type storedEntry chan error

// EntryDone implements batchlog.EntryOwner.
func (c storedEntry) EntryDone(err error) { c <- err }

// A round with the corrected time would lose its cells to the repair time, so it waits for the discard. That also holds
// if its coordinator does not know of the repair.
func TestRoundWaitsForDiscard(t *testing.T) {
	for _, informed := range []bool{true, false} {
		run(t, fourNodes, func(c *nodes) {
			k, planned := c.key(0), c.state
			c.repairAhead()
			c.learn(c.state, 0, 1, 2)
			if informed {
				planned = c.state
			}
			commits := &withoutCommits{Caller: c.all[3].wire}
			commits.Store(true)
			c.all[3].coord.opts.Wire = commits
			a := c.newAdding(k)
			c.all[3].coord.CAS(&CAS{Command: c.command("ks", k), State: planned, Serial: helenus.Serial,
				Consistency: helenus.Any, Done: a})
			time.Sleep(time.Second)
			synctest.Wait()
			if len(c.roundAt(0, k).Update) > 0 {
				c.Error("a round was accepted before the discard")
			}
			c.discardRepairTimes()
			c.learn(c.state, 0, 1, 2, 3)
			if err := <-a.done; err != nil {
				c.Fatal(err)
			}
			if text, err := c.read(0, helenus.Serial, c.command("ks", k)); rowsOf(text) != "1=1" || err != nil {
				c.Errorf("the read returned %q, %v; want the row", rowsOf(text), err)
			}
		})
	}
}

// Neither a delete nor a write that makes replicas derive dead markers waits for the discard of a repair time.
func TestPlainWritesDoNotWaitForDiscard(t *testing.T) {
	run(t, viewSpec(), func(c *nodes) {
		c.repairAhead()
		c.learn(c.state, 0, 1, 2, 3)
		for _, text := range []string{rowText(1, 5, "a"), fmt.Sprintf("partition 1 del=6/%d", time.Now().Unix())} {
			if err := c.write(0, helenus.Quorum, "ks", text); err != nil {
				c.Errorf("%s: %v", text, err)
			}
		}
	})
}

// A batch lowers the cutoff of a later repair, even if its time is after that of the repair.
func TestBatchLowersCutoff(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "3"}}, func(c *nodes) {
		planned := c.state
		if err := c.writeWithoutLastNode("batch", planned, 1); err != nil {
			c.Fatal(err)
		}
		c.beginRepair(time.Now().Unix() - monthSeconds)
		changes := c.all[0].coord.batchlog.LowerRepairs(c.state.Repairs)
		if len(changes) != 1 || changes[0].Epoch != planned.Epoch {
			c.Errorf("got the changes %v; want one with epoch %d", changes, planned.Epoch)
		}
	})
}

// The repair could end, and release the tombstone of an old row, while the commit of that row waits for the disk.
func TestOldCommitHoldsPurging(t *testing.T) {
	for _, age := range []time.Duration{time.Minute, 2 * meta.PurgeMargin * time.Second} {
		run(t, fourNodes, func(c *nodes) {
			n := c.all[2]
			m := c.acceptAt(0, c.key(0), "1")
			c.beginRepair(time.Now().Add(age).Unix())
			c.learn(c.state, 2)
			resume := n.disk.pause()
			done := make(written, 1)
			n.replica.Write(&replica.LocalWrite{Epoch: c.state.Epoch, Owner: done,
				Mutation: n.coord.opts.Ledger.Commit(m.Table, m.Key, decisionOf(m)),
				Stamp:    replica.Stamp{Micros: m.Newest, PaxosCommit: true}})
			synctest.Wait()
			if held := n.store.Retention(m.Table).Receiving; held != (age > time.Hour) {
				c.Errorf("a commit from %v before the repair holds back purging: %t", age, held)
			}
			resume()
			if err := <-done; err != nil || n.store.Retention(m.Table).Receiving {
				c.Errorf("the commit has failed, or still holds back purging: %v", err)
			}
		})
	}
}

// The same goes for the write of an unregistered repair. It is refused once the replica has left the session's epoch.
func TestUnregisteredRepairHoldsPurging(t *testing.T) {
	run(t, fourNodes, func(c *nodes) {
		n, epoch := c.all[2], c.state.Epoch
		m := c.acceptAt(0, c.key(0), "1")
		done := make(written, 1)
		write := func() {
			n.replica.Write(&replica.LocalWrite{Epoch: epoch, Owner: done, Repair: meta.UnregisteredRepair,
				Mutation: row.AppendMutation(nil, m.Update)})
		}
		resume := n.disk.pause()
		write()
		synctest.Wait()
		if !n.store.Retention(m.Table).Receiving {
			c.Error("the write does not hold back purging")
		}
		resume()
		if err := <-done; err != nil {
			c.Error(err)
		}
		c.beginRepair(time.Now().Unix())
		c.learn(c.state, 2)
		write()
		if err := <-done; replica.ReasonOf(err) != replica.ReasonOutdated {
			c.Errorf("a write of an earlier epoch: %v", err)
		}
		if n.store.Retention(m.Table).Receiving {
			c.Error("purging is still held back")
		}
	})
}

// A coordinator has not heard of a repair, to which the batchlog nodes have reported their batches already. They must
// not store a batch whose replay the repair rejects.
func TestBatchOfCoordinatorThatMissedRepair(t *testing.T) {
	for _, hasEnded := range []bool{false, true} {
		run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "1"}}, func(c *nodes) {
			first, last := c.key(1), c.key(0)
			w, owner := c.newWrite(helenus.One, "ks",
				fmt.Sprintf("partition %d\nrow 1 live=5 v=x@5\npartition %d\nrow 1 live=5 v=x@5", first, last))
			w.Type = helenus.WriteBatch
			c.beginRepair(time.Now().Unix() - 10)
			if hasEnded {
				c.state = c.apply(c.state, meta.EndRepair{ID: meta.RepairID{1}, Success: true})
			}
			c.learn(c.state, 0, 1)
			c.all[2].coord.Write(w)
			time.Sleep(100 * time.Millisecond)
			if len(c.all[2].toldOf()) == 0 || c.kept(1) > 0 || c.stored(1, "ks", first) != "" {
				c.Errorf("ended: %t: the batch has begun in the old epoch", hasEnded)
			}
			c.learn(c.state, 2)
			<-owner.done
			if w.Err != nil || c.stored(1, "ks", first) == "" || c.stored(0, "ks", last) == "" {
				c.Errorf("ended: %t: the batch is not applied with the new metadata: %v", hasEnded, w.Err)
			}
		})
	}
}
