package replica

import (
	"errors"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store"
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
	s := &severalReads{read, done}
	err = s.run(store.NonBlocking)
	if errors.Is(err, store.ErrWouldBlock) {
		// The read stays inside the barrier while it is queued. Otherwise Confirm would not wait for it, and a movement
		// could end and delete the partition before it is read.
		r.enqueue(queuedRead{several: s, counter: counter})
		return
	}
	r.barrier.leave(counter)
	done(err)
}

// replicasEpoch returns the epoch in which the replicas of some token last changed, for
// reads or for writes.
func replicasEpoch(s *meta.State) meta.Epoch { return max(s.ReadersEpoch, s.WritersEpoch) }
