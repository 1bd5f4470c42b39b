package coord

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store/row"
)

// oldMicros returns a timestamp whose tombstones a repair would release if it began now.
func oldMicros() int64 { return time.Now().Add(-2 * meta.PurgeMargin * time.Second).UnixMicro() }

// newRound returns a round with the given mutation. Its ballot and its newest timestamp are the current time.
func (c *nodes) newRound(k int, mutation []byte) *paxos.Proposal {
	c.Helper()
	updates, err := row.Updates(mutation)
	if err != nil {
		c.Fatal(err)
	}
	now := time.Now().UnixMicro()
	return &paxos.Proposal{Epoch: c.state.Epoch, Ballot: paxos.NewBallot(now, hostID(3)), Table: c.table("ks").ID,
		Key: keyBytes(k), Newest: now, Update: updates[0]}
}

// oldRound is newRound for row 1 with an old timestamp.
func (c *nodes) oldRound(k int) *paxos.Proposal {
	w, _ := c.newWrite(helenus.Quorum, "ks", rowText(k, oldMicros(), "1"))
	return c.newRound(k, w.Mutation)
}

// hasUnfinished reports whether a repair with a time in Unix seconds would find a round at node i.
func (c *nodes) hasUnfinished(i int, before int64) (found bool) {
	c.Helper()
	err := scanAll(c.all[i].acceptor.Load(), before*1e6+1,
		func(schema.TableID, []byte) bool {
			found = true
			return true
		})
	if err != nil {
		c.Fatal(err)
	}
	return found
}

// Node 0 has an old round, and node 1 a new one. One proposer has found the first at nodes 0 and 2, and another the second
// at nodes 0 and 1. Their proposals move the old round to node 2 after its scan, and off node 0 before its scan.
func TestOldRoundCannotEscapeRepair(t *testing.T) {
	run(t, fourNodes, func(c *nodes) {
		k, before := c.key(0), time.Now().Unix()-10
		c.sendTo(0, paxos.VerbProposal, c.oldRound(k))
		time.Sleep(soon)
		c.acceptAt(1, k, "2")
		c.beginRepair(before)
		c.learn(c.state, 0, 1, 2, 3)
		found := c.hasUnfinished(1, before) || c.hasUnfinished(2, before)
		time.Sleep(soon)
		call := wire.Call{Verb: paxos.VerbProposal, Request: c.oldRound(k), Timeout: time.Second}
		_, _ = wire.Do(c.Context(), c.all[3].wire, c.all[2].target, call) // the reads show the outcome
		time.Sleep(soon)
		c.acceptAt(0, k, "2")
		if found || c.hasUnfinished(0, before) {
			c.Fatal("the repair has found a round")
		}

		commits := &withoutCommits{Caller: c.all[3].wire}
		commits.Store(true)
		c.all[3].coord.opts.Wire = commits
		c.setDead(0, true)
		read := func() string {
			time.Sleep(soon)
			text, err := c.read(3, helenus.Serial, c.command("ks", k))
			if err != nil {
				c.Fatal(err)
			}
			return rowsOf(text)
		}
		during := read()
		c.state = c.apply(c.state, meta.EndRepair{ID: meta.RepairID{1}, Success: true})
		c.learn(c.state, 0, 1, 2, 3)
		if after := read(); after != during {
			c.Errorf("reads at SERIAL have returned %q and then %q", during, after)
		}
	})
}

// A statement need not wait for the end of a repair, whether the old round is known to be decided or not.
func TestOldRoundDuringRepair(t *testing.T) {
	for _, committed := range []bool{true, false} {
		run(t, fourNodes, func(c *nodes) {
			k := c.key(0)
			m := c.oldRound(k)
			c.sendTo(0, paxos.VerbProposal, m)
			c.sendTo(1, paxos.VerbProposal, m)
			if committed {
				c.commitAt(0, m)
			}
			time.Sleep(soon)
			c.beginRepair(time.Now().Unix() - 10)
			c.learn(c.state, 0, 1, 2, 3)
			c.cut(3, 1, true)
			done := c.startAdding(3, k, helenus.Quorum, func() {})
			time.Sleep(2 * soon)
			if !committed {
				if err := c.all[0].coord.Finish(c.table("ks"), keyBytes(k)); err != nil {
					c.Fatal(err)
				}
			}
			if err := <-done; err != nil {
				c.Fatalf("committed = %t: %v", committed, err)
			}
			if got := rowsOf(c.stored(2, "ks", k)); got != "1=2" {
				c.Errorf("committed = %t: the replica has %q", committed, got)
			}
		})
	}
}

// An old tombstone that reached only some replicas after the repair would be purged at once.
func TestRepairFinishesOldDeletions(t *testing.T) {
	for name, add := range map[string]func(*row.Builder, row.Deletion){
		"partition": (*row.Builder).DeletePartition,
		"row": func(b *row.Builder, d row.Deletion) {
			b.BeginRow(keyBytes(1))
			b.DeleteRow(d)
			b.EndRow()
		},
	} {
		run(t, fourNodes, func(c *nodes) {
			k := c.key(0)
			var b row.Builder
			b.Reset()
			b.Begin(c.table("ks"), keyBytes(k))
			add(&b, row.Deletion{Timestamp: oldMicros(), LocalTime: oldMicros() / 1e6})
			c.sendTo(0, paxos.VerbProposal, c.newRound(k, b.Finish(nil)))
			if !c.hasUnfinished(0, time.Now().Unix()-10) {
				c.Errorf("the repair does not finish a new round with an old deletion of a %s", name)
			}
		})
	}
}

// A commit cannot undo the deletion of its own mark, so the round needs another ballot.
func TestReopenedRoundIsApplied(t *testing.T) {
	for _, repairs := range []bool{true, false} {
		run(t, fourNodes, func(c *nodes) {
			k := c.key(0)
			m := c.acceptAt(0, k, strings.Repeat("1", 16<<10))
			c.sendTo(1, paxos.VerbProposal, m)
			c.commitAt(0, m)
			c.commitAt(3, m)
			c.state = c.apply(c.state, meta.BeginMovement{Leaving: []helenus.HostID{hostID(2)}})
			c.publish(0, 1, 2, 3)
			c.fetchRounds(3, 2)
			c.copied()
			c.state = c.apply(c.state, meta.EndMovement{Movement: c.state.ReadersEpoch})
			c.publish(0, 1, 2, 3)
			if !c.roundAt(3, k).Open {
				c.Fatal("the round was not marked as open")
			}
			if repairs {
				if err := c.all[0].coord.Finish(c.table("ks"), keyBytes(k)); err != nil || c.roundAt(3, k).Open {
					c.Errorf("the repair has left the round open: %v", err)
				}
				return
			}
			c.setDead(1, true)
			if err := <-c.startAdding(0, k, helenus.Quorum, func() {}); err != nil {
				c.Errorf("a write without node 1 has failed: %v", err)
			}
		})
	}
}

// markedCommits counts the mutations that a replica would take for Paxos commits.
type markedCommits struct {
	wire.Caller
	atomic.Int64
}

func (m *markedCommits) Call(to wire.Target, call *wire.Call) {
	var got replica.Mutation
	if call.Verb == replica.VerbMutation && got.Decode(call.Request.AppendTo(nil)) == nil && got.Stamp.PaxosCommit {
		m.Add(1)
	}
	m.Caller.Call(to, call)
}

// Replicas remove old cells only from what they recognize as a commit.
func TestCommitsAreMarked(t *testing.T) {
	for _, newest := range []int64{0, 5, 1 << 60} {
		run(t, fourNodes, func(c *nodes) {
			k := c.key(0)
			commits := &markedCommits{Caller: c.all[3].wire}
			c.all[3].coord.opts.Wire = commits
			m := c.oldRound(k)
			m.Newest = newest
			c.sendTo(0, paxos.VerbProposal, m)
			if err := c.all[3].coord.Finish(c.table("ks"), keyBytes(k)); err != nil || commits.Load() != 3 {
				c.Errorf("with timestamp %d, %d of 3 commits are marked: %v", newest, commits.Load(), err)
			}
		})
	}
}

// Node 0 completes the proposal of node 3, which commits it again after a repair has made its cells obsolete.
func TestCompletedProposalLosesRepairedCells(t *testing.T) {
	run(t, fourNodes, func(c *nodes) {
		k := c.key(0)
		c.all[0].coord.opts.Wire = missingCommits{c.all[0].wire, hostID(2)}
		delay := func(on bool) {
			c.cut(3, 1, on)
			c.cut(3, 2, on)
		}
		done := c.startAdding(3, k, helenus.All, func() { delay(true) })
		time.Sleep(2 * soon)
		if _, err := c.writeIf(0, c.state, k, "v", nil); err != nil {
			c.Fatal(err)
		}
		time.Sleep(soon)
		synctest.Wait()
		c.repairAhead()
		c.learn(c.state, 0, 1, 2, 3)
		delay(false)
		if err := <-done; err != nil {
			c.Fatal(err)
		}
		if got := rowsOf(c.stored(2, "ks", k)); got != "" {
			c.Errorf("the replica has received %q", got)
		}
	})
}

// A tombstone becomes purgeable while its row is on the way. TestOldCommitHoldsPurging checks that commits take the hold.
func TestCompactionRespectsPurgeHold(t *testing.T) {
	run(t, fourNodes, func(c *nodes) {
		n := c.all[2]
		k, table := c.key(0), c.table("ks")
		var b row.Builder
		b.Reset()
		b.Begin(table, keyBytes(k))
		deleted := time.Now().Unix() - int64(table.Options.GCGraceSeconds) + 1
		b.DeletePartition(row.Deletion{Timestamp: deleted * 1e6, LocalTime: deleted})
		done := make(written, 1)
		n.replica.Write(&replica.LocalWrite{Epoch: c.state.Epoch, Owner: done, Mutation: b.Finish(nil)})
		if err := <-done; err != nil {
			c.Fatal(err)
		}
		hold := n.store.HoldPurging(table.ID)
		time.Sleep(3 * time.Second)
		for _, held := range []bool{true, false} {
			if err := n.store.Compact(c.Context(), table.ID); err != nil {
				c.Fatal(err)
			}
			if got := c.stored(2, "ks", k); (got != "") != held {
				c.Errorf("held = %t: a compaction has left %q", held, got)
			}
			hold.Release()
		}
	})
}

// A coordinator is cut off between the votes and its commit. A repair begins just afterwards, so it leaves the round
// open, but rejects the hints of that commit.
func TestRejectedHintLeavesRoundOpen(t *testing.T) {
	run(t, fourNodes, func(c *nodes) {
		k, began := c.key(0), c.state.WriteStartAt(time.Now().UnixMilli())
		m := c.acceptAt(0, k, "1")
		c.sendTo(1, paxos.VerbProposal, m)
		c.beginRepair(time.Now().Unix() - 5)
		c.change(meta.EndRepair{ID: meta.RepairID{1}, Success: true})
		time.Sleep(time.Minute)
		c.wantRows(3, helenus.Serial, c.command("ks", k), "1=1")
		for _, n := range c.all[:3] {
			done := make(written, 1)
			n.replica.Write(&replica.LocalWrite{Epoch: c.state.Epoch, Began: began, Owner: done,
				Mutation: n.coord.opts.Ledger.Commit(m.Table, m.Key, decisionOf(m))})
			c.ok(<-done)
		}
		c.wantRows(3, helenus.Serial, c.command("ks", k), "1=1")
	})
}

// Node 3 is cut off between the decision of its round and the commit, and so cannot lower a repair. The round is too
// young for that repair to finish it. If the refused hints marked it as applied, its row would be lost.
func TestRefusedCommitLeavesRoundOpen(t *testing.T) {
	s := fourNodes
	s.hinted = true
	run(t, s, func(c *nodes) {
		k := c.key(0)
		commits := &withoutCommits{Caller: c.all[3].wire}
		commits.Store(true)
		c.all[3].coord.opts.Wire = commits
		done := c.startAdding(3, k, helenus.Quorum, func() {})
		time.Sleep(10 * soon)
		c.isolate(3, true)

		before := time.Now().Unix() - 10
		c.beginRepair(before)
		c.learn(c.state, 0, 1, 2)
		time.Sleep(15 * time.Second)
		if err := <-done; err == nil || c.hasUnfinished(0, before) || c.all[3].kept.Stats().Stored.Load() != 3 {
			c.Fatalf("want a failed commit, three hints, and no round for the repair; the statement returned %v", err)
		}
		c.change(meta.EndRepair{ID: meta.RepairID{1}, Success: true})

		c.isolate(3, false)
		time.Sleep(time.Minute)
		c.wantNoHints(3)
		c.wantRows(0, helenus.Serial, c.command("ks", k), "1=1")
	})
}

// The clock's bound is all that is left of a vote after a loss of the commit log.
func TestBallotBoundCoversVoteWithoutPromise(t *testing.T) {
	run(t, fourNodes, func(c *nodes) {
		m := c.oldRound(c.key(0))
		m.Ballot = paxos.NewBallot(time.Now().Add(10*time.Minute).UnixMicro(), hostID(3))
		c.sendTo(0, paxos.VerbProposal, m)
		if bound := c.all[0].coord.opts.Clock.LastBallot(); bound < m.Ballot.Micros() {
			c.Errorf("the bound is %d after a vote for %d", bound, m.Ballot.Micros())
		}
	})
}

// Node 0 has lost a decided round with its commit log. At node 1, a recent round has overwritten all its cells. If
// the repair skipped it, nodes 0 and 2 would form a majority without either round.
func TestRepairFinishesRoundOnUnappliedRound(t *testing.T) {
	for _, applied := range []bool{false, true} {
		run(t, fourNodes, func(c *nodes) {
			k := c.key(0)
			first := c.acceptAt(1, k, "1")
			if applied {
				c.commitAt(1, first)
			}
			time.Sleep(time.Minute)
			w, _ := c.newWrite(helenus.Quorum, "ks", rowText(k, time.Now().UnixMicro(), "2"))
			second := c.newRound(k, w.Mutation)
			second.Past = paxos.Past{first.Ballot}
			c.sendTo(1, paxos.VerbProposal, second)
			if found := c.hasUnfinished(1, time.Now().Unix()-10); found == applied {
				c.Errorf("first round applied = %t: the repair finds the second = %t", applied, found)
			}
		})
	}
}
