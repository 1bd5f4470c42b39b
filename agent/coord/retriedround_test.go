package coord

import (
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/meta"
	"helenus/internal/token"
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
	a := &adding{c: c, k: k, done: make(chan error, 1)}
	c.all[i].coord.CAS(&CAS{Command: c.command("ks", k), State: c.state, Serial: helenus.Serial, Consistency: level,
		Done: hindered{a, sync.OnceFunc(hinder)}})
	return a.done
}

// Node 0 completes the proposal of node 3, and has it applied on a majority. Node 3 has promised its client more.
func TestCompletedProposalReachesItsLevel(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4", keyspaces: map[string]string{"ks": "3"},
		latency: time.Millisecond}, func(c *nodes) {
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

// A cleanup leaves system.paxos alone. Nodes that get a range back therefore still have the rounds that were open when
// they gave it up. Since then, the other replicas have applied, deleted, repaired and purged the row.
func TestOpenRoundEndsWithRepairElsewhere(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4", keyspaces: map[string]string{"ks": "3"}}, func(c *nodes) {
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
		c.state.Watermarks = []meta.RepairWatermark{
			{Table: c.table("ks").ID, Times: new(token.Times).With(whole, time.Now().Unix())},
		}
		c.learn(c.state, 0, 1, 2, 3)
		time.Sleep(time.Minute)
		if text, err := c.read(0, helenus.Serial, c.command("ks", k)); rowsOf(text) != "" || err != nil {
			c.Errorf("the read returned %q, %v; want no row", rowsOf(text), err)
		}
		if err := c.all[0].acceptor.Load().Unfinished(whole, 0, nil); err != nil {
			c.Fatal(err)
		}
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
		err := c.all[0].acceptor.Load().Fetch(c.Context(), c.all[2].target, c.state.Epoch, table,
			[]token.Range{token.Whole()})
		if err != nil {
			c.Fatal(err)
		}

		// A round that reads another row, and so repairs nothing, omits the update.
		time.Sleep(soon)
		c.cut(0, 2, true)
		other := &adding{c: c, k: k, done: make(chan error, 1)}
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
