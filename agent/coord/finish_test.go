package coord

import (
	"bytes"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"helenus/agent/clock"
	"helenus/agent/network/wire"
	"helenus/agent/paxos"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store"
	"helenus/store/row"
)

type proposing struct {
	call wire.Call
	done chan error
}

// CallDone implements wire.CallOwner.
func (p *proposing) CallDone(c *wire.Call) { p.done <- c.Err }

// TestFinish: a round that one replica alone has accepted is in all tables afterwards, and
// no replica names it as unfinished any more.
func TestFinish(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "3"}}, func(c *nodes) {
		k := c.key(0)
		w, _ := c.newWrite(0, "ks", fmt.Sprintf("partition %d\nrow 1 live=5 v=x@5", k))
		m := row.ReadMutation(w.Mutation)
		update, _ := m.Next()
		ballot := paxos.NewBallot(time.Now().UnixMicro(), hostID(0))
		p := &proposing{done: make(chan error, 1)}
		p.call = wire.Call{Verb: paxos.VerbProposal, Owner: p,
			Request: &paxos.Proposal{Epoch: c.state.Epoch, Ballot: ballot, Table: c.table("ks").ID, Key: keyBytes(k),
				Newest: 5, Update: update}}
		c.all[0].wire.Call(c.all[2].target, &p.call)
		if err := <-p.done; err != nil {
			t.Fatal(err)
		}
		if got := c.stored(2, "ks", k); got != "" {
			t.Fatalf("it is applied already: %s", got)
		}
		unfinished := func() (count int) {
			a := paxos.New(paxos.Options{Store: c.all[2].store, Ledger: c.all[2].coord.opts.Ledger,
				Partitioner: token.Murmur3Partitioner{}, Clock: clock.New(time.Now),
				States: c.all[2].states, Replica: c.all[2].replica})
			err := scanAll(a, ballot.Micros()+1,
				func(id schema.TableID, key []byte) bool {
					if id != c.table("ks").ID || !bytes.Equal(key, keyBytes(k)) {
						t.Errorf("unfinished: table %s, key %x", id, key)
					}
					count++
					return true
				})
			if err != nil {
				t.Fatal(err)
			}
			return count
		}
		if n := unfinished(); n != 1 {
			t.Errorf("%d unfinished rounds before", n)
		}
		if err := c.all[1].coord.Finish(c.table("ks"), keyBytes(k)); err != nil {
			t.Fatal(err)
		}
		for i := range c.all {
			if got := c.stored(i, "ks", k); got != c.stored(0, "ks", k) || got == "" {
				t.Errorf("replica %d has %q", i, got)
			}
		}
		if n := unfinished(); n != 0 {
			t.Errorf("%d unfinished rounds are left", n)
		}
	})
}

// voting is a proposal whose vote counts.
type voting struct {
	call     wire.Call
	accepted chan bool
}

// CallDone implements wire.CallOwner.
func (v *voting) CallDone(c *wire.Call) {
	v.accepted <- c.Err == nil && c.Response.(*paxos.Vote).Accepted
}

// A repair confirms its epoch and then looks for unfinished rounds. It must find a round whose ballot has been checked
// under the earlier metadata, however long the acceptor is paused between that check and the write.
func TestConfirmWaitsForCheckedProposal(t *testing.T) {
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "3"}}, func(c *nodes) {
		n := c.all[2]
		var pause atomic.Bool
		paused := make(chan struct{})
		// The acceptor reads the clock just after it has checked the ballot.
		pausing := clock.New(func() time.Time {
			if pause.Swap(false) {
				close(paused)
				<-time.After(100 * time.Millisecond)
			}
			return time.Now()
		})
		acceptor := paxos.New(paxos.Options{Store: n.store, Ledger: n.coord.opts.Ledger,
			Partitioner: token.Murmur3Partitioner{}, Clock: pausing, States: n.states, Replica: n.replica})
		n.acceptor.Store(acceptor)

		w, _ := c.newWrite(0, "ks", fmt.Sprintf("partition %d\nrow 1 live=5 v=x@5", c.key(0)))
		m := row.ReadMutation(w.Mutation)
		update, _ := m.Next()
		ballot := paxos.NewBallot(time.Now().UnixMicro(), hostID(0))
		v := &voting{accepted: make(chan bool, 1)}
		v.call = wire.Call{Verb: paxos.VerbProposal, Owner: v, Request: &paxos.Proposal{Epoch: c.state.Epoch,
			Ballot: ballot, Table: c.table("ks").ID, Key: keyBytes(c.key(0)), Newest: 5, Update: update}}
		pause.Store(true)
		c.all[0].wire.Call(n.target, &v.call)

		<-paused
		if err := n.replica.Confirm(c.Context(), c.state.Epoch); err != nil {
			t.Fatal(err)
		}
		found := false
		err := scanAll(acceptor, ballot.Micros()+1, func(schema.TableID, []byte) bool {
			found = true
			return true
		})
		if accepted := <-v.accepted; err != nil || !accepted || !found {
			t.Errorf("accepted = %t, found by the repair = %t, error %v; want both", accepted, found, err)
		}
	})
}

// TestPromisesAreHandedOver: a new replica accepts no round that the one whose place it takes
// may have promised against, although that node's clock is ahead.
func TestPromisesAreHandedOver(t *testing.T) {
	const ahead = 3 * time.Second
	run(t, spec{places: "dc1/r1 dc1/r2 dc1/r3", keyspaces: map[string]string{"ks": "3"}}, func(c *nodes) {
		old := c.all[0]
		fresh := c.all[1]
		table := c.table("ks").ID
		early := clock.New(func() time.Time { return time.Now().Add(ahead) })
		old.acceptor.Store(paxos.New(paxos.Options{Clock: early}))
		promised := early.Micros()
		err := fresh.acceptor.Load().Fetch(c.Context(), old.target, c.state.Epoch, nil, store.AddsData)
		if err != nil {
			t.Fatal(err)
		}
		w, _ := c.newWrite(0, "ks", fmt.Sprintf("partition %d\nrow 1 live=5 v=x@5", c.key(0)))
		m := row.ReadMutation(w.Mutation)
		update, _ := m.Next()
		for _, by := range []int64{-1, 1} {
			v := &voting{accepted: make(chan bool, 1)}
			v.call = wire.Call{Verb: paxos.VerbProposal, Owner: v,
				Request: &paxos.Proposal{Epoch: c.state.Epoch, Ballot: paxos.NewBallot(promised+by, hostID(2)),
					Table: table, Key: keyBytes(c.key(0)), Newest: 5, Update: update}}
			c.all[2].wire.Call(fresh.target, &v.call)
			if got := <-v.accepted; got != (by > 0) {
				t.Errorf("a round %d µs after the promise: accepted is %v", by, got)
			}
		}
	})
}
