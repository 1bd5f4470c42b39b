package coord

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/clock"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/store"
)

func (c *nodes) ok(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func (c *nodes) change(changes ...meta.Change) {
	c.Helper()
	for _, change := range changes {
		c.state = c.apply(c.state, change)
	}
	for i := range c.all {
		c.learn(c.state, i)
	}
}

func (c *nodes) endMovement() {
	c.copied()
	c.change(meta.EndMovement{Movement: c.state.ReadersEpoch})
}

func alterFactors(factors string) meta.Change {
	m := map[string]string{"class": "SimpleStrategy", "replication_factor": factors}
	if strings.Contains(factors, ":") {
		m = map[string]string{"class": "NetworkTopologyStrategy"}
		for _, f := range strings.Fields(factors) {
			dc, factor, _ := strings.Cut(f, ":")
			m[dc] = factor
		}
	}
	return ddl.AlterKeyspace{Name: "ks", Properties: []ddl.Property{{Name: "replication", IsMap: true, Map: m}}}
}

func withOptions(s spec, p ...ddl.Property) spec {
	s.more = append(slices.Clone(s.more), ddl.AlterTableOptions{Keyspace: "ks", Table: "t", Properties: p})
	return s
}

type fartherNode struct {
	wire.Caller
	at helenus.HostID
	by time.Duration
}

func (f fartherNode) Call(to wire.Target, call *wire.Call) {
	if to.ID != f.at {
		f.Caller.Call(to, call)
		return
	}
	time.AfterFunc(f.by, func() { f.Caller.Call(to, call) })
}

// Node 1 stores nothing, but promises. Node 2 is healthy, and a little farther away.
func TestNearReplicaStoresNothing(t *testing.T) {
	for _, extra := range []time.Duration{0, 2 * time.Millisecond, 30 * time.Millisecond} {
		s := three
		s.latency = 200 * time.Microsecond
		run(t, s, func(c *nodes) {
			k := c.key(0)
			c.all[0].coord.opts.Wire = fartherNode{c.all[0].wire, hostID(2), extra}
			resume := c.all[1].disk.pause()
			defer resume()
			c.all[0].coord.opts.Wire = noWrites{c.all[0].coord.opts.Wire, hostID(1)}
			c.ok(c.insertRow(0, k, 1, 1, helenus.Quorum))
			time.Sleep(40 * time.Minute)
			failed := 0
			var last error
			for i := range 5 {
				if err := c.insertRow(0, k, 2+i, 1, helenus.Quorum); err != nil {
					failed, last = failed+1, err
				}
			}
			if failed > 0 {
				t.Errorf("extra %v: %d of 5 writes failed: %v", extra, failed, last)
			}
		})
	}
}

// noWrites fails what a node with a full disk fails: proposals and commits.
type noWrites struct {
	wire.Caller
	at helenus.HostID
}

func (m noWrites) Call(to wire.Target, call *wire.Call) {
	if to.ID == m.at && call.Verb == paxos.VerbProposal {
		call.Err = errNoResponse
		call.Owner.CallDone(call)
		return
	}
	missingCommits(m).Call(to, call)
}

// withDeletedRow runs a test on a table that purges after an hour. All replicas have applied an LWT that inserts row 1
// of partition k, and then a plain delete of that row.
func withDeletedRow(t *testing.T, test func(c *nodes, k int)) {
	s := withOptions(fourNodes, ddl.Property{Name: "gc_grace_seconds", Text: "3600"},
		ddl.Property{Name: "tombstone_gc", IsMap: true, Map: map[string]string{"mode": "timeout"}})
	run(t, s, func(c *nodes) {
		k := c.key(0)
		c.ok(c.insertRow(1, k, 1, 1, helenus.All))
		time.Sleep(time.Second)
		c.ok(c.deleteRow(1, k, 1))
		test(c, k)
	})
}

// Every replica has the delete. The source purges it between its rounds and its rows.
func TestCopiedRoundLeavesRowDeleted(t *testing.T) {
	withDeletedRow(t, func(c *nodes, k int) {
		time.Sleep(20 * time.Minute)
		c.change(meta.BeginMovement{Leaving: []helenus.HostID{hostID(2)}})
		c.fetchRounds(3, 2)
		time.Sleep(45 * time.Minute) // other tables are streamed
		for i := range 3 {
			c.purgeAll(i, k)
		}
		c.copyRows(3, 2, k)
		c.endMovement()
		if text, err := c.read(3, helenus.Serial, c.command("ks", k)); rowsOf(text) != "" || err != nil {
			c.Errorf("the serial read returned %q, %v; want no row", text, err)
		}
	})
}

// purgeAll stands for a compaction that removes the deleted row and its tombstone.
func (c *nodes) purgeAll(i, k int) {
	_, err := c.all[i].store.Cleanup(c.Context(), c.table("ks").ID, nil, nil)
	c.ok(err)
}

func (c *nodes) deleteRow(by, k, n int) error {
	return c.write(by, helenus.All, "ks",
		fmt.Sprintf("partition %d\nrow %d del=%d/%d", k, n, time.Now().UnixMicro(), time.Now().Unix()))
}

// A new replica has only the commit. Its first source has missed the round, and its second one has it.
func TestReopenedRoundGetsUpdate(t *testing.T) {
	s := spec{places: "dc1/r1 dc1/r2 dc1/r3 dc1/r4 dc1/r5", keyspaces: map[string]string{"ks": "3"},
		latency: time.Millisecond}
	run(t, s, func(c *nodes) {
		k := c.key(0)
		c.change(alterFactors("5"), meta.BeginReplication{})
		m := c.acceptAt(0, k, "1")
		c.sendTo(1, paxos.VerbProposal, m)
		c.sendTo(4, paxos.VerbProposal, m)
		for _, i := range []int{0, 1, 3, 4} {
			c.commitAt(i, m)
		}
		for _, to := range []int{3, 4} {
			for _, from := range []int{2, 1} {
				c.fetchRounds(to, from)
			}
			c.copyRows(to, 1, k)
		}
		c.endMovement()
		c.commitAt(2, m) // its hint
		time.Sleep(time.Hour)
		c.ok(c.all[0].coord.Finish(c.table("ks"), keyBytes(k)))
		c.setDead(2, true)
		c.setDead(4, true)
		for i := range 3 {
			if err := c.insertRow(0, k, 2+i, 1, helenus.Quorum); err != nil {
				t.Errorf("with three of five replicas: %v", err)
			}
		}
		c.setDead(2, false)
		c.setDead(4, false)
		c.change(alterFactors("3"), meta.BeginReplication{})
		for _, ks := range c.state.Copies() {
			for _, f := range ks.Copies {
				if f.Range.Contains(c.state.Partitioner.Token(keyBytes(k))) {
					for _, d := range f.Donors {
						c.fetchRounds(int(f.To.HostID[15])-1, int(d.HostID[15])-1)
					}
					if len(f.From) > 0 {
						for _, from := range []int{1, 2, 3} {
							if hostID(from) != f.To.HostID {
								c.fetchRounds(int(f.To.HostID[15])-1, from)
							}
						}
					}
				}
			}
		}
		c.endMovement()
		time.Sleep(time.Minute)
		for i := range 3 {
			if err := c.insertRow(i, k, 7+i, 1, helenus.Quorum); err != nil {
				t.Errorf("with all replicas up: %v", err)
			}
		}
	})
}

// All replicas have applied the round and the delete, and have purged the tombstone. A new replica has no round yet.
func TestAppliedRoundAfterPurgeByAge(t *testing.T) {
	withDeletedRow(t, func(c *nodes, k int) {
		time.Sleep(3 * time.Hour)
		for i := range 3 {
			c.purgeAll(i, k)
		}
		c.wantRows(3, helenus.Serial, c.command("ks", k), "")
		c.change(meta.BeginMovement{Leaving: []helenus.HostID{hostID(2)}})
		c.ok(c.insertRow(3, k, 2, 1, helenus.Quorum))
		time.Sleep(time.Second)
		synctest.Wait()
		c.wantRows(0, helenus.Quorum, c.command("ks", k), "2=x")
	})
}

// With no grace period, every applied round is from before the purge horizon. Its update is needed all the same while
// only a minority has applied it.
func TestAppliedRoundWithoutGraceIsKept(t *testing.T) {
	run(t, withOptions(fourNodes, ddl.Property{Name: "gc_grace_seconds", Text: "0"}), func(c *nodes) {
		k := c.key(0)
		m := c.acceptAt(0, k, "1")
		c.sendTo(1, paxos.VerbProposal, m)
		c.commitAt(0, m)
		time.Sleep(time.Minute)
		c.setDead(1, true)
		c.ok(c.insertRow(3, k, 2, 1, helenus.Quorum))
		c.setDead(1, false)
		c.setDead(0, true)
		c.wantRows(3, helenus.Serial, c.command("ks", k), "1=1 2=x")
	})
}

// Node 3 replaces node 2. It gets the rounds of node 0, which fails, and starts again with node 2.
func TestOldRoundOfFailedSource(t *testing.T) {
	for _, v := range []struct{ grace, mode string }{{"864000", ""}, {"0", ""}, {"3600", "timeout"}, {"3600", ""}} {
		t.Run(v.grace+v.mode, func(t *testing.T) {
			p := []ddl.Property{{Name: "gc_grace_seconds", Text: v.grace}}
			if v.mode != "" {
				p = append(p, ddl.Property{Name: "tombstone_gc", IsMap: true, Map: map[string]string{"mode": v.mode}})
			}
			run(t, withOptions(fourNodes, p...), func(c *nodes) {
				k := c.key(0)
				m := c.acceptAt(0, k, "1")
				c.sendTo(1, paxos.VerbProposal, m)
				c.commitAt(0, m)
				time.Sleep(2 * time.Hour)
				c.change(meta.BeginMovement{Leaving: []helenus.HostID{hostID(2)}})
				c.fetchRounds(3, 0)
				c.fetchRounds(3, 2)
				c.copyRows(3, 2, k)
				c.endMovement()
				c.setDead(0, true)
				c.wantRows(3, helenus.Serial, c.command("ks", k), "1=1")
				c.ok(c.insertRow(3, k, 2, 1, helenus.Quorum))
				c.wantRows(3, helenus.Serial, c.command("ks", k), "1=1 2=x")
			})
		})
	}
}

// If a delete at one replica only removed the cell from the round, the value from before the round would return.
func TestDeleteAtOneUncoversNoOlderValue(t *testing.T) {
	for _, grace := range []string{"864000", "0"} {
		t.Run(grace, func(t *testing.T) {
			run(t, withOptions(fourNodes, ddl.Property{Name: "gc_grace_seconds", Text: grace}), func(c *nodes) {
				k := c.key(0)
				c.ok(c.write(0, helenus.All, "ks", rowText(k, time.Now().UnixMicro(), "0")))
				time.Sleep(time.Second)
				m := c.acceptAt(0, k, "1")
				c.sendTo(1, paxos.VerbProposal, m)
				c.commitAt(0, m)
				time.Sleep(time.Minute)
				w, _ := c.newWrite(helenus.One, "ks",
					fmt.Sprintf("partition %d\nrow 1 del=%d/%d", k, time.Now().UnixMicro(), time.Now().Unix()))
				c.storeMutationAt(0, w.Mutation)
				c.setDead(2, true)
				c.ok(c.insertRow(3, k, 2, 1, helenus.Quorum))
				c.setDead(2, false)
				c.setDead(0, true)
				text, err := c.read(3, helenus.Serial, c.command("ks", k))
				if got := rowsOf(text); (got != "1=1 2=x" && got != "2=x") || err != nil {
					t.Errorf("got %q, %v", got, err)
				}
			})
		})
	}
}

func (c *nodes) storeMutationAt(i int, m []byte) {
	done := make(appliedTo, 1)
	c.all[i].store.Apply(&store.PendingWrite{Mutation: m, Owner: done})
	c.ok(<-done)
}

// A round that deletes row 1 is applied while node 0 looks for the deleted cells of the previous round. A read would
// show that deletion without the rest of its round.
func TestDeletedCellsAreOfReportedRound(t *testing.T) {
	run(t, withOptions(fourNodes, ddl.Property{Name: "gc_grace_seconds", Text: "0"}), func(c *nodes) {
		k, n := c.key(0), c.all[0]
		first := c.acceptAt(0, k, "1")
		c.commitAt(0, first)
		time.Sleep(time.Minute)
		w, _ := c.newWrite(helenus.One, "ks",
			fmt.Sprintf("partition %d\nrow 1 del=%d/%d", k, time.Now().UnixMicro(), time.Now().Unix()))
		second := c.newRound(k, w.Mutation)
		hinder := func() {}
		// The acceptor reads the clock just before it looks for deleted cells.
		hindering := clock.New(func() time.Time {
			hinder()
			return time.Now()
		})
		hinder = sync.OnceFunc(func() { c.commitAt(0, second) })
		n.acceptor.Store(paxos.New(paxos.Options{Self: n.id, Store: n.store, Ledger: n.coord.opts.Ledger,
			Partitioner: c.state.Partitioner, Clock: hindering, States: n.states, Replica: n.replica}))
		if got := c.roundAt(0, k); got.Ballot != second.Ballot && string(got.Update) != string(first.Update) {
			c.Errorf("the replica reports the first round with the update %x; want %x", got.Update, first.Update)
		}
	})
}

// A read completes an old round whose row has been deleted. The read's round is recent when the tombstone is purged.
func TestRepeatedRoundAfterPurgeByAge(t *testing.T) {
	s := withOptions(fourNodes, ddl.Property{Name: "gc_grace_seconds", Text: "3600"},
		ddl.Property{Name: "tombstone_gc", IsMap: true, Map: map[string]string{"mode": "timeout"}})
	run(t, s, func(c *nodes) {
		k := c.key(0)
		c.acceptAt(0, k, "1")
		time.Sleep(time.Second)
		c.ok(c.deleteRow(1, k, 1))
		time.Sleep(50 * time.Minute)
		c.ok(c.deleteRow(1, k, 2)) // the read's round gets this timestamp
		c.wantRows(0, helenus.Serial, c.command("ks", k), "")
		time.Sleep(20 * time.Minute)
		for i := range 3 {
			c.purgeAll(i, k)
		}
		c.change(meta.BeginMovement{Leaving: []helenus.HostID{hostID(2)}})
		c.ok(c.insertRow(3, k, 3, 1, helenus.Quorum))
		c.wantRows(3, helenus.Serial, c.command("ks", k), "3=x")
	})
}
