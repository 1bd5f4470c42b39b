package coord

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/store"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// missingCommits loses the mutations that a coordinator sends to one node.
type missingCommits struct {
	wire.Caller
	at helenus.HostID
}

func (m missingCommits) Call(to wire.Target, call *wire.Call) {
	if call.Verb != replica.VerbMutation || to.ID != m.at {
		m.Caller.Call(to, call)
		return
	}
	call.Err = errNoResponse
	call.Owner.CallDone(call)
}

// startAdding starts to add 1 to row 1 through node i. hinder is called before the first proposal.
func (c *nodes) startAdding(i, k int, level helenus.Consistency, hinder func()) chan error {
	a := c.newAdding(k)
	c.all[i].coord.CAS(&CAS{Command: c.command("ks", k), State: c.state, Serial: helenus.Serial, Consistency: level,
		Done: hindered{a, sync.OnceFunc(hinder)}})
	return a.done
}

// Node 0 completes the proposal of node 3, and has it applied on a majority. Node 3 has promised its client more.
func TestCompletedProposalReachesItsLevel(t *testing.T) {
	run(t, fourNodes, func(c *nodes) {
		k := c.key(0)
		c.all[0].coord.opts.Wire = missingCommits{c.all[0].wire, hostID(2)}
		delay := func(on bool) {
			c.cut(3, 1, on)
			c.cut(3, 2, on)
		}
		done := c.startAdding(3, k, helenus.All, func() { delay(true) })
		for range 2 {
			time.Sleep(2 * soon)
			if _, err := c.writeIf(0, c.state, k, "v", nil); err != nil {
				c.Fatal(err)
			}
			time.Sleep(soon)
			c.cut(0, 2, true)
		}
		delay(false)
		if err := <-done; err != nil {
			c.Fatal(err)
		}
		for i := range 3 {
			if got := rowsOf(c.stored(i, "ks", k)); !strings.Contains(got, "1=1") {
				c.Errorf("after a write at ALL, node %d has %q", i, got)
			}
		}
	})
}

// Node 0 completes the proposal of node 3 with a round whose commit node 2 misses. If the commit of node 3 marked that
// round as applied there, node 2 would report the round's other row as deleted and purged.
func TestCompletedProposalMarksOnlyItsRound(t *testing.T) {
	run(t, withOptions(fourNodes, ddl.Property{Name: "gc_grace_seconds", Text: "0"}), func(c *nodes) {
		k := c.key(0)
		c.all[0].coord.opts.Wire = missingCommits{c.all[0].wire, hostID(2)}
		c.all[3].coord.opts.Wire = fartherNode{c.all[3].wire, hostID(2), soon}
		delay := func(on bool) {
			c.cut(3, 1, on)
			c.cut(3, 2, on)
		}
		done := c.startAdding(3, k, helenus.All, func() { delay(true) })
		time.Sleep(2 * soon)
		_, err := c.writeIf(0, c.state, k, "v", nil)
		c.ok(err)
		time.Sleep(soon)
		delay(false)
		c.ok(<-done)

		time.Sleep(time.Minute)
		c.change(meta.BeginMovement{Leaving: []helenus.HostID{hostID(0)}})
		c.setDead(1, true)
		c.ok(c.insertRow(3, k, 3, 1, helenus.Quorum))
		c.wantRows(3, helenus.Serial, c.command("ks", k), "1=1 2=x 3=x")
	})
}

// Node 0 completes the proposal of node 3 with a round whose commit is lost. Node 3 marks that round as decided, so it
// first applies that round's own update too.
func TestCompletingRoundKeepsItsUpdate(t *testing.T) {
	run(t, fourNodes, func(c *nodes) {
		k := c.key(0)
		commits := &withoutCommits{Caller: c.all[0].wire}
		commits.Store(true)
		c.all[0].coord.opts.Wire = commits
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
		delay(false)
		if err := <-done; err != nil {
			c.Fatal(err)
		}
		c.setDead(0, true)
		text, err := c.read(1, helenus.Serial, c.command("ks", k))
		if !strings.HasPrefix(rowsOf(text), "1=1 2=") || err != nil {
			c.Errorf("the read returned %q, %v; want both rows", rowsOf(text), err)
		}
	})
}

// Only the new replica accepts a proposal, because the movement ends. As the sole replica, it then completes that
// proposal with another one.
func TestProposalCompletedBySoleReplica(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "1"}, latency: time.Millisecond},
		func(c *nodes) {
			k := c.key(2)
			c.state = c.apply(c.state, meta.BeginMovement{Leaving: []helenus.HostID{hostID(2)}})
			c.copied()
			c.publish(0, 1, 2)
			first := c.startAdding(1, k, helenus.One, func() { c.cut(1, 2, true) })
			time.Sleep(5 * soon)
			c.state = c.apply(c.state, meta.EndMovement{Movement: c.state.ReadersEpoch})
			c.publish(0, 1, 2)
			if err := <-c.startAdding(0, k, helenus.One, func() {}); err != nil {
				c.Fatal(err)
			}
			c.cut(1, 2, false)
			if err := <-first; err != nil {
				c.Fatal(err)
			}
			if got := rowsOf(c.stored(0, "ks", k)); got != "1=2" {
				c.Errorf("after two increments, the partition has %q", got)
			}
		})
}

// A node that gets a range back without a cleanup of system.paxos still has the rounds that were open when it gave the
// range up. Since then, the other replicas have applied, deleted, repaired and purged the row.
func TestOpenRoundEndsWithRepairElsewhere(t *testing.T) {
	s := spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4", keyspaces: map[string]string{"ks": "3"}, byPolicy: true}
	run(t, s, func(c *nodes) {
		k := c.key(0)
		commits := &withoutCommits{Caller: c.all[3].wire}
		commits.Store(true)
		c.all[3].coord.opts.Wire = commits
		if _, err := c.writeIf(3, c.state, k, "v", nil); err != nil {
			c.Fatal(err)
		}
		time.Sleep(time.Minute)
		c.state = c.apply(c.state, createTable("ks", "other", c.table("ks").Column("v").Type.Kind))
		whole := []token.Range{token.Whole()}
		c.state.RepairRecords = []meta.RepairRecord{
			{Table: c.table("ks").ID, Times: new(token.Times).With(whole, time.Now().Unix())},
		}
		c.learn(c.state, 0, 1, 2, 3)
		time.Sleep(time.Minute)
		if text, err := c.read(0, helenus.Serial, c.command("ks", k)); rowsOf(text) != "" || err != nil {
			c.Errorf("the read returned %q, %v; want no row", rowsOf(text), err)
		}
		c.purgeRounds(0)
		if left := c.livePartitions(0, c.state.Schema.Find("system", "paxos")); left > 0 {
			c.Error("the round stays in system.paxos")
		}
	})
}

// Node 0 has applied a round, given up its range, and gets it back from a replica that has only accepted that round.
func TestAppliedRoundInRegainedRange(t *testing.T) {
	run(t, three, func(c *nodes) {
		k, table := c.key(0), c.table("ks").ID
		c.all[1].coord.opts.Wire = missingCommits{c.all[1].wire, hostID(2)}
		if err := <-c.startAdding(1, k, helenus.Quorum, func() {}); err != nil {
			c.Fatal(err)
		}
		time.Sleep(soon)
		synctest.Wait()
		if _, err := c.all[0].store.Cleanup(c.Context(), table, nil, nil); err != nil {
			c.Fatal(err)
		}
		c.fetchRounds(0, 2)

		// A round that reads another row, and so repairs nothing, omits the update.
		time.Sleep(soon)
		c.cut(0, 2, true)
		other := c.newAdding(k)
		command := c.command("ks", k)
		command.Filter.Slices = nil
		c.all[0].coord.CAS(&CAS{Command: command, State: c.state, Serial: helenus.Serial, Consistency: helenus.Quorum,
			Done: otherRow{other}})
		if err := <-other.done; err != nil {
			c.Fatal(err)
		}
		c.cut(0, 2, false)
		time.Sleep(soon)
		c.isolate(1, true)
		c.setDead(1, true)
		if text, err := c.read(0, helenus.Serial, c.command("ks", k)); rowsOf(text) != "1=1 2=x" || err != nil {
			c.Errorf("the read returned %q, %v; want both rows", rowsOf(text), err)
		}
	})
}

// acceptAt stores at one node a round that writes row 1, and returns that round. Its ballot is the current time.
func (c *nodes) acceptAt(i, k int, value string) *paxos.Proposal {
	c.Helper()
	micros := time.Now().UnixMicro()
	w, _ := c.newWrite(helenus.Quorum, "ks", rowText(k, micros, value))
	updates, err := row.Updates(w.Mutation)
	if err != nil {
		c.Fatal(err)
	}
	m := &paxos.Proposal{Epoch: c.state.Epoch, Ballot: paxos.NewBallot(micros, hostID(i)), Table: c.table("ks").ID,
		Key: keyBytes(k), Newest: micros, Update: updates[0]}
	c.sendTo(i, paxos.VerbProposal, m)
	return m
}

// sendTo sends a request from the last node to node i.
func (c *nodes) sendTo(i int, verb wire.VerbID, m wire.Message) {
	c.Helper()
	call := wire.Call{Verb: verb, Request: m, Timeout: time.Second}
	if _, err := wire.Do(c.Context(), c.all[len(c.all)-1].wire, c.all[i].target, call); err != nil {
		c.Fatal(err)
	}
}

// decisionOf returns the content of a round's commit.
func decisionOf(m *paxos.Proposal) paxos.Decision {
	return paxos.NewDecision(m.Ballot, m.Newest, m.Update)
}

// commitAt applies a round at one node.
func (c *nodes) commitAt(i int, m *paxos.Proposal) {
	c.Helper()
	done := make(appliedTo, 1)
	commit := c.all[i].coord.opts.Ledger.Commit(m.Table, m.Key, decisionOf(m))
	c.all[i].store.Apply(&store.PendingWrite{Mutation: commit, Owner: done})
	if err := <-done; err != nil {
		c.Fatal(err)
	}
}

type appliedTo chan error

func (c appliedTo) WriteDone(w *store.PendingWrite) { c <- w.Err }

// roundAt returns the response of node i to an ASK.
func (c *nodes) roundAt(i, k int) *paxos.PrepareResponse {
	c.Helper()
	q := &paxos.PrepareRequest{Epoch: c.state.Epoch, BytesMax: 1 << 20,
		Command: row.AppendCommand(nil, c.command("ks", k))}
	call := wire.Call{Verb: paxos.VerbPrepare, Request: q, Timeout: time.Second}
	response, err := wire.Do(c.Context(), c.all[len(c.all)-1].wire, c.all[i].target, call)
	if err != nil {
		c.Fatal(err)
	}
	return response.(*paxos.PrepareResponse)
}

func (c *nodes) fetchRounds(to, from int) {
	c.Helper()
	err := c.all[to].acceptor.Load().Fetch(c.Context(), c.all[from].target, c.state.Epoch,
		map[schema.TableID][]token.Range{c.table("ks").ID: {token.Whole()}}, store.AddsData)
	if err != nil {
		c.Fatal(err)
	}
}

// fourNodes has a coordinator, node 3, that is no replica of c.key(0).
var fourNodes = spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4", keyspaces: map[string]string{"ks": "3"},
	latency: time.Millisecond}

// A replica without the proposal cannot report a round's past. That is safe only if a majority has accepted the round.
func TestCompletedProposalIsCommittedUnderDecidedBallot(t *testing.T) {
	run(t, fourNodes, func(c *nodes) {
		k := c.key(0)
		commits := &recordedCommits{Caller: c.all[3].wire}
		c.all[3].coord.opts.Wire = commits
		delay := func(on bool) {
			c.cut(3, 1, on)
			c.cut(3, 2, on)
		}
		done := c.startAdding(3, k, helenus.All, func() { delay(true) })
		time.Sleep(2 * soon)
		first := c.roundAt(0, k).Ballot
		if _, err := c.writeIf(0, c.state, k, "v", nil); err != nil {
			c.Fatal(err)
		}
		time.Sleep(soon)
		delay(false)
		if err := <-done; err != nil {
			c.Fatal(err)
		}
		if commits.mention(first) {
			c.Error("a ballot that only one replica has accepted was committed")
		}
	})
}

// recordedCommits keeps the first update of each commit that a coordinator sends, which marks a round as decided.
type recordedCommits struct {
	wire.Caller
	mu   sync.Mutex
	sent []byte
}

func (r *recordedCommits) Call(to wire.Target, call *wire.Call) {
	var m replica.Mutation
	if call.Verb == replica.VerbMutation && m.Decode(call.Request.AppendTo(nil)) == nil {
		updates := row.ReadMutation(m.Bytes)
		decided, _ := updates.Next()
		r.mu.Lock()
		r.sent = append(r.sent, decided...)
		r.mu.Unlock()
	}
	r.Caller.Call(to, call)
}

func (r *recordedCommits) mention(b paxos.Ballot) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return bytes.Contains(r.sent, b[:])
}

// A replica that votes gets a source's rows only after its rounds, if at all.
func TestVotingReplicaFetchesRounds(t *testing.T) {
	for _, moving := range []bool{false, true} {
		run(t, fourNodes, func(c *nodes) {
			k := c.key(0)
			m := c.acceptAt(0, k, "1")
			c.sendTo(1, paxos.VerbProposal, m)
			c.commitAt(0, m)
			if moving {
				c.state = c.apply(c.state, meta.BeginMovement{Leaving: []helenus.HostID{hostID(0)}})
				c.publish(0, 1, 2, 3)
			}
			c.fetchRounds(2, 0)
			switch got := c.roundAt(2, k); {
			case moving && (got.Ballot != m.Ballot || !got.Open):
				c.Errorf("during a movement, the replica reports %+v; want the round as open", got)
			case !moving && got.Ballot != paxos.Ballot{}:
				c.Errorf("after a rebuild, the replica reports %+v; want no round", got)
			}
		})
	}
}

// Node 0 alone has accepted a round, and node 1 a later one. A copy makes the first look decided.
func TestCopiedRoundIsNoVote(t *testing.T) {
	run(t, fourNodes, func(c *nodes) {
		k := c.key(0)
		c.acceptAt(0, k, "1")
		time.Sleep(soon)
		c.acceptAt(1, k, "2")
		c.state = c.apply(c.state, meta.BeginMovement{Leaving: []helenus.HostID{hostID(2)}})
		c.publish(0, 1, 2, 3)
		c.fetchRounds(3, 0) // as while node 2 is down
		c.fetchRounds(3, 2)
		c.copied()
		c.state = c.apply(c.state, meta.EndMovement{Movement: c.state.ReadersEpoch})
		c.publish(0, 1, 2, 3)
		for _, down := range []int{1, 0} {
			c.isolate(down, true)
			c.setDead(down, true)
			if text, err := c.read(3, helenus.Serial, c.command("ks", k)); rowsOf(text) != "1=1" || err != nil {
				c.Errorf("without node %d, the read returned %q, %v; want the first round", down, rowsOf(text), err)
			}
			c.isolate(down, false)
			c.setDead(down, false)
			time.Sleep(soon)
		}
	})
}

// Node 3 has applied a round without its proposal, and gets its range back from a replica that has missed both.
func TestRegainedRoundWithoutUpdate(t *testing.T) {
	run(t, fourNodes, func(c *nodes) {
		k := c.key(0)
		m := c.acceptAt(0, k, "1")
		c.sendTo(1, paxos.VerbProposal, m)
		c.commitAt(3, m)
		if _, err := c.all[3].store.Cleanup(c.Context(), m.Table, nil, nil); err != nil {
			c.Fatal(err)
		}
		c.state = c.apply(c.state, meta.BeginMovement{Leaving: []helenus.HostID{hostID(2)}})
		c.publish(0, 1, 2, 3)
		if got := c.roundAt(3, k); got.Ballot != m.Ballot || got.Open {
			c.Fatalf("before the transfer, the replica reports %+v", got)
		}
		c.fetchRounds(3, 2)
		if got := c.roundAt(3, k); got.Ballot != m.Ballot || !got.Open {
			c.Errorf("the replica reports %+v; want the round as open", got)
		}
	})
}

// A round that follows the start of a repair includes a much older one, which node 2 has missed. The row of that one
// has been deleted, and the repair releases the tombstone.
func TestRoundIncludesPurgedRow(t *testing.T) {
	for _, open := range []bool{false, true} {
		run(t, fourNodes, func(c *nodes) {
			k, whole := c.key(0), []token.Range{token.Whole()}
			repairTime := time.Now().Unix() - 1
			old, now := (repairTime-2*meta.PurgeMargin)*1e6, time.Now().UnixMicro()
			w, _ := c.newWrite(helenus.Quorum, "ks",
				fmt.Sprintf("%s\nrow 2 live=%d v=x@%[2]d", rowText(k, old, "1"), now))
			updates, err := row.Updates(w.Mutation)
			if err != nil {
				c.Fatal(err)
			}
			m := &paxos.Proposal{Epoch: c.state.Epoch, Ballot: paxos.NewBallot(now, hostID(0)),
				Table: c.table("ks").ID, Key: keyBytes(k), Newest: now, Update: updates[0]}
			c.sendTo(0, paxos.VerbProposal, m)
			c.sendTo(1, paxos.VerbProposal, m)
			found := false
			err = scanAll(c.all[0].acceptor.Load(), repairTime*1e6, func(schema.TableID, []byte) bool {
				found = true
				return true
			})
			if err != nil || !found {
				c.Errorf("the repair does not finish the round: %v", err)
			}
			if !open {
				c.commitAt(0, m)
				if _, err := c.all[0].store.Cleanup(c.Context(), m.Table, nil, nil); err != nil {
					c.Fatal(err)
				}
			}
			c.state = c.apply(c.state, createTable("ks", "other", c.table("ks").Column("v").Type.Kind))
			times := new(token.Times).With(whole, repairTime)
			c.state.RepairRecords = []meta.RepairRecord{{Table: m.Table, Times: times}}
			c.learn(c.state, 0, 1, 2, 3)
			if got := c.restoredRounds(1); got != "2=x" {
				c.Errorf("a restore writes %q; want only row 2", got)
			}
			c.fetchRounds(0, 2)
			if text, err := c.read(0, helenus.Serial, c.command("ks", k)); rowsOf(text) != "2=x" || err != nil {
				c.Errorf("open: %t: the read returned %q, %v; want only row 2", open, rowsOf(text), err)
			}
		})
	}
}

// Node 2 has missed an old round, so node 3 sends its row again: within a write's round, or as a commit of its own. The
// row has been deleted. A repair ends after the promises, and the tombstone is purged before the commit arrives.
func TestRepairEndsDuringRound(t *testing.T) {
	s := fourNodes
	s.replica = func(_ int, o *replica.Options) { o.Now = time.Now }
	for _, rowBytes := range []int{1, 16 << 10} {
		run(t, s, func(c *nodes) {
			k, table := c.key(0), c.table("ks").ID
			whole := []token.Range{token.Whole()}
			old := c.acceptAt(0, k, strings.Repeat("1", rowBytes))
			c.commitAt(0, old)
			if _, err := c.all[0].store.Cleanup(c.Context(), table, nil, nil); err != nil {
				c.Fatal(err)
			}
			time.Sleep(2 * meta.PurgeMargin * time.Second)

			before := time.Now().Unix()
			repairing := *c.apply(c.state, createTable("ks", "a", c.table("ks").Column("v").Type.Kind))
			repaired := c.apply(&repairing, createTable("ks", "b", c.table("ks").Column("v").Type.Kind))
			repaired.RepairRecords = []meta.RepairRecord{{Table: table, Times: new(token.Times).With(whole, before)}}
			repairing.Repairs = []meta.Repair{
				{Tables: []schema.TableID{table}, Ranges: whole, Before: before, AllReplicas: true},
			}
			c.state = &repairing
			c.learn(c.state, 0, 1, 2, 3)
			time.Sleep(time.Second)
			c.setDead(1, true)
			other := hinderedRow{otherRow{c.newAdding(k)}, sync.OnceFunc(func() { c.learn(repaired, 0, 1, 2) })}
			c.all[3].coord.CAS(&CAS{Command: c.command("ks", k), State: c.state, Serial: helenus.Serial,
				Consistency: helenus.Quorum, Done: other})
			if err := <-other.done; err != nil {
				c.Fatal(err)
			}
			if got := rowsOf(c.stored(2, "ks", k)); got != "2=x" {
				c.Errorf("after an old round of %d bytes, the replica has %.20q; want only row 2", rowBytes, got)
			}
		})
	}
}

// hinderedRow is an otherRow with something that happens between promise and proposal.
type hinderedRow struct {
	otherRow
	hinder func()
}

// Mutation implements CASOwner.
func (h hinderedRow) Mutation(micros int64) ([]byte, error) {
	h.hinder()
	return h.otherRow.Mutation(micros)
}

// corruptSSTable corrupts an SSTable of node i that has partition k.
func (c *nodes) corruptSSTable(i, k int) {
	c.Helper()
	must := func(err error) {
		c.Helper()
		if err != nil {
			c.Fatal(err)
		}
	}
	n, table := c.all[i], c.table("ks").ID
	c.applyAt(i, "ks", rowText(k, 1, "lost"))
	must(n.store.Flush(c.Context(), table))
	dir := n.store.DataDirs(table)[0]
	names, err := n.fs.List(dir)
	must(err)
	for _, name := range names {
		if strings.Contains(name, "Data") {
			f, err := n.fs.OpenReadWrite(vfs.Join(dir, name))
			must(err)
			must(vfs.WriteDurablyAt(f, []byte("corrupt"), 8))
			must(f.Close())
		}
	}
	if n.store.Verify(c.Context(), table, store.VerifyOptions{}, func(int64) {}) == nil {
		c.Fatalf("none of %q is corrupt", names)
	}
}

// beginRefetch corrupts an SSTable of node i that has partition k, and starts to replace it.
func (c *nodes) beginRefetch(i, k int) *store.Refetch {
	c.Helper()
	c.corruptSSTable(i, k)
	n, table := c.all[i], c.table("ks").ID
	if err := n.store.Examine(c.Context(), table, store.OnDemand); err != nil {
		c.Fatal(err)
	}
	refetch, err := n.store.BeginRefetch(c.Context(), table, []token.Range{token.Whole()})
	if err != nil {
		c.Fatal(err)
	}
	c.state = c.apply(c.state, meta.Refetch{Host: n.id, Table: table})
	for _, n := range c.all {
		n.states.publish(c.state)
	}
	return refetch
}

// While node 2 refetches, nodes 0 and 1 accept a round, and node 3 a later one. A copy makes the first look decided.
func TestRefetchedRoundIsNoVote(t *testing.T) {
	five := spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4 dc1/r5 dc1/r6", keyspaces: map[string]string{"ks": "5"}}
	run(t, five, func(c *nodes) {
		k := c.key(0)
		refetch := c.beginRefetch(2, k)
		c.sendTo(1, paxos.VerbProposal, c.acceptAt(0, k, "1"))
		time.Sleep(soon)
		for _, source := range []int{0, 1, 4} {
			c.fetchRounds(2, source)
		}
		c.acceptAt(3, k, "2")
		if err := refetch.Finish(c.Context()); err != nil {
			c.Fatal(err)
		}
		refetch.Close()
		time.Sleep(time.Second)
		for _, down := range [][]int{{3, 4}, {0, 1}} {
			for i := range 5 {
				c.setDead(i, slices.Contains(down, i))
			}
			if text, err := c.read(2, helenus.Serial, c.command("ks", k)); rowsOf(text) != "1=1" || err != nil {
				c.Errorf("without nodes %v, the read returned %q, %v; want the first round", down, rowsOf(text), err)
			}
			time.Sleep(soon)
		}
	})
}

// A hint is as old as its commit, so a repair may accept it and still release the tombstones of the cells in it.
func TestOldRoundIsNotHinted(t *testing.T) {
	for _, level := range []helenus.Consistency{helenus.Any, helenus.Quorum} {
		for _, age := range []time.Duration{time.Minute, 2 * meta.PurgeMargin * time.Second} {
			run(t, fourNodes, func(c *nodes) {
				const value = "earlier_value"
				k := c.key(0)
				c.sendTo(1, paxos.VerbProposal, c.acceptAt(0, k, value))
				c.setDead(2, true)
				time.Sleep(age)
				a := c.newAdding(k)
				c.all[3].coord.CAS(&CAS{Command: c.command("ks", k), State: c.state, Serial: helenus.Serial,
					Consistency: level, Done: otherRow{a}})
				if err := <-a.done; err != nil {
					c.Fatal(err)
				}
				time.Sleep(soon)
				if got := c.all[3].hints.mention(hostID(2), value); got != (age == time.Minute) {
					c.Errorf("a write at %s has hinted a round of %v ago: %t", level, age, got)
				}
			})
		}
	}
}

// mention reports whether a hint for a node contains a value.
func (h *listedHints) mention(id helenus.HostID, value string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.kept[id], func(m []byte) bool { return bytes.Contains(m, []byte(value)) })
}

// restoredRounds returns the rows that a restore would write for the open rounds of node i.
func (c *nodes) restoredRounds(i int) string {
	c.Helper()
	ledger := c.all[i].coord.opts.Ledger
	ps, err := c.all[i].store.ReadRanges(ledger.Table, []token.Range{token.Whole()}, nil, 0)
	if err != nil {
		c.Fatal(err)
	}
	defer ps.Close()
	var text []byte
	err = ledger.NewestRounds(ps.Whole(), c.state, time.Now().Unix(),
		func(_ schema.TableID, _ token.Token, update []byte) error {
			var u row.Update
			if err := u.Reset(update, c.table("ks"), c.state.Partitioner); err != nil {
				return err
			}
			p, err := row.Buffer(&u)
			if err == nil {
				text, err = rowtest.PrintAll(text, c.table("ks"), row.BufferedPartitions(false, p))
			}
			return err
		})
	if err != nil {
		c.Fatal(err)
	}
	return rowsOf(string(text))
}
