package replica

import (
	"bytes"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store"
	"helenus/store/row"
)

// severalReads is a request that reads the store several times for one response.
type severalReads struct {
	read func(mode store.ReadMode) error
	done func(err error)
}

func (s *severalReads) run(mode store.ReadMode) (err error) {
	defer assert.Recover(&err)
	return s.read(mode)
}

// ReadSeveral runs a callback that may read one partition from the store several times to build a single response. As
// with Replica.Read, the first attempt runs on the caller's goroutine and must not block. If that attempt needs the
// disk, the callback runs again on one of the reader goroutines. done is called once, with the result.
func (r *Replica) ReadSeveral(planned meta.Epoch, table schema.TableID, key []byte,
	read func(mode store.ReadMode) error, done func(err error)) {
	counter, err := r.admit(planned, replicasEpoch, func(s *meta.State) error {
		if err := checkTable(s, planned, table); err != nil {
			return err
		}
		return r.checkKey(s, table, key)
	})
	if err != nil {
		done(err)
		return
	}
	r.runAdmitted(counter, &severalReads{read: read, done: done})
}

// runAdmitted runs a request that has entered the barrier.
func (r *Replica) runAdmitted(counter uint8, s *severalReads) {
	err := s.run(store.NonBlocking)
	if errors.Is(err, store.ErrWouldBlock) {
		// The read stays inside the barrier while it is queued. Otherwise Confirm would not wait for it, and a movement
		// could end and delete the partition before it is read.
		r.enqueue(queuedRead{several: s, counter: counter})
		return
	}
	r.barrier.leave(counter)
	s.done(err)
}

// leadWaitMax is how long ChooseLead waits for the disk. The read that it prepares may need only other nodes.
const leadWaitMax = 500 * time.Millisecond

// ChooseLead moves the predicate for which this node's indexes find the fewest rows to the front of a command, which
// makes its column the row.Command.LeadColumn. It then calls done, possibly on another goroutine. Any order gives the
// same result, so after an error or a long wait the order stays as it is.
func (r *Replica) ChooseLead(planned meta.Epoch, command *row.Command, done func()) {
	counter, err := r.admit(planned, readersEpoch, func(s *meta.State) error {
		return checkTable(s, planned, command.Table.ID)
	})
	if err != nil {
		done()
		return
	}

	// The estimate can outlive the caller's command, so it gets a command of its own.
	own := &row.Command{Table: command.Table, Keys: command.Keys[:0:0], Predicates: clonePredicates(command.Predicates)}
	var ended atomic.Bool
	end := func(lead int) {
		if ended.CompareAndSwap(false, true) {
			command.Predicates[0], command.Predicates[lead] = command.Predicates[lead], command.Predicates[0]
			done()
		}
	}

	timer := time.AfterFunc(leadWaitMax, func() {
		defer r.opts.Panics.Contain("replica")
		end(0)
	})

	lead := 0
	r.runAdmitted(counter, &severalReads{
		read: func(mode store.ReadMode) (err error) {
			lead, err = r.opts.Store.LeadingPredicate(own, mode)
			return err
		},
		done: func(error) {
			timer.Stop()
			end(lead)
		},
	})
}

func clonePredicates(all []row.Predicate) []row.Predicate {
	all = slices.Clone(all)
	for i := range all {
		p := &all[i]
		p.Element = bytes.Clone(p.Element)
		p.Values = slices.Clone(p.Values)
		for j, v := range p.Values {
			p.Values[j] = bytes.Clone(v)
		}
	}
	return all
}

// replicasEpoch returns the epoch in which the replicas of some token last changed, for
// reads or for writes.
func replicasEpoch(s *meta.State) meta.Epoch { return max(s.ReadersEpoch, s.WritersEpoch) }
