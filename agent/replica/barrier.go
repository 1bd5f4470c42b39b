package replica

import (
	"context"
	"errors"
	"sync/atomic"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/lock"
	"helenus/internal/meta"
)

// The epoch barrier rejects requests that were planned before the replicas of some token changed. A request is planned
// when its coordinator chooses the replicas, and carries the epoch of the metadata that was used for that. Without the
// barrier, a write could be acknowledged by former replicas that nobody reads from any more. docs/design/movement.md
// shows such executions.

// epochBarrier counts the running requests, so that Confirm can wait for the requests that began with older metadata.
// There are two counters, and a new request increments the current one. drain switches to the other counter and waits
// until the previous one drops to zero.
type epochBarrier struct {
	current atomic.Uint32 // its lowest bit is the counter that new requests enter
	running [2]struct {
		atomic.Int64
		_ [56]byte // pads each counter to its own cache line
	}
	waiter atomic.Pointer[chan struct{}] // signalled when a counter drops to zero; nil if nobody waits
	begun  atomic.Uint64                 // the number of the latest drain that has begun to switch counters

	confirmer lock.Mutex // serializes drains, and guards the field below
	completed uint64     // the number of the latest drain that has succeeded
}

// enter registers a request. It must be called before the request reads the State, so that drain waits for every
// request that saw an older one.
func (b *epochBarrier) enter() (counter uint8) {
	counter = uint8(b.current.Load() & 1)
	b.running[counter].Add(1)
	return counter
}

func (b *epochBarrier) leave(counter uint8) {
	if n := b.running[counter].Add(-1); n != 0 {
		if n < 0 { // Confirm would fail to wait for a running request
			assert.That(false, "replica: a request has left the barrier twice")
		}
		return
	}
	if w := b.waiter.Load(); w != nil {
		select {
		case *w <- struct{}{}:
		default:
		}
	}
}

// drain waits until all requests that began before the call have ended. It switches and waits twice. A request may
// choose its counter just before a switch and increment it just after, so an old request can be in either counter.
//
// Calls that queue up during one drain share the next.
func (b *epochBarrier) drain(ctx context.Context) error {
	earlier := b.begun.Load()
	if err := b.confirmer.LockContext(ctx); err != nil {
		return err
	}
	defer b.confirmer.Unlock()

	// Only a drain that began after this call can substitute for it. An earlier one may have missed the latest
	// requests.
	if b.completed > earlier {
		return nil
	}

	number := b.begun.Add(1)
	empty := make(chan struct{}, 1)
	// The channel is published before the counters are read. In the other order, the last request could leave in
	// between, and nothing would end the wait.
	b.waiter.Store(&empty)
	defer b.waiter.Store(nil)

	for range 2 {
		counter := (b.current.Add(1) - 1) & 1
		for b.running[counter].Load() != 0 {
			select {
			case <-empty:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}

	// Only a drain that has seen both counters at zero is recorded. A canceled one must not let the queued calls return
	// while old requests are still running.
	b.completed = number
	return nil
}

// admit lets a request pass the barrier, or returns an error if the replicas have changed since the epoch in which the
// request was planned. The callback changed returns the epoch of the last such change; callers pass readersEpoch for
// reads and writersEpoch for writes. The optional callback check can reject the request for other reasons, and sees the
// same State. When an admitted request ends, the caller must pass the returned counter to barrier.leave.
func (r *Replica) admit(planned meta.Epoch, changed func(*meta.State) meta.Epoch,
	check func(*meta.State) error) (counter uint8, err error) {
	counter = r.barrier.enter()
	s := r.opts.States.State()
	if e := changed(s); planned < e {
		err = r.outdated(planned, e)
	} else if check != nil {
		err = check(s)
	}
	if err == nil {
		return counter, nil
	}
	r.barrier.leave(counter)
	if notReplicaErr, ok := errors.AsType[*notReplicaError](err); ok {
		// The end of a movement can take a token from this node without changing ReadersEpoch. A read from before that
		// was routed correctly, so it must be planned again and not be reported as a bug.
		if planned < s.WritersEpoch {
			return counter, r.outdated(planned, s.WritersEpoch)
		}
		return counter, r.misrouted(s, notReplicaErr.table, notReplicaErr.token)
	}
	return counter, err
}

// outdated counts a request that the barrier rejects, and returns its error.
func (r *Replica) outdated(planned, changed meta.Epoch) error {
	r.stats.Refused.Add(1)
	return Failed(ReasonOutdated, "the replicas have changed in epoch %d, and the request was planned in epoch %d",
		changed, planned)
}

// checkRefetches rejects a write that was planned before a replica began to refetch one of its tables. That replica may
// have acknowledged the write, and is about to discard it.
//
// The rows of a repair pass, because a refetch aborts the repairs of its ranges.
func (r *Replica) checkRefetches(s *meta.State, w *LocalWrite) (err error) {
	if !s.HasRefetchSince(w.Epoch) || w.Repair != (meta.RepairID{}) {
		return nil
	}
	eachPartition(w.Mutation, func(id schema.TableID, _ []byte) {
		if e := s.RefetchEpoch(id); err == nil && w.Epoch < e {
			err = r.outdated(w.Epoch, e)
		}
	})
	return err
}

// AsWrite runs a callback that modifies table t without a mutation, for example by importing SSTables. The barrier
// treats the call like a write that was planned in the given epoch: it is rejected if the replicas have changed, and
// Confirm waits for it. It updates no views.
func (r *Replica) AsWrite(planned meta.Epoch, t *schema.Table, change func() error) error {
	changed := func(s *meta.State) meta.Epoch { return max(s.WritersEpoch, s.RefetchEpoch(t.ID)) }
	counter, err := r.admit(planned, changed, nil)
	if err != nil {
		return err
	}
	defer r.barrier.leave(counter)
	a := r.additions.begin(t, r.opts.States)
	defer r.additions.end(a)
	return change()
}

// plannedIn returns the epoch that the barrier should check for a mutation from another node. That is normally m.Epoch.
//
// The exception is a node that has left the cluster. It gets no newer metadata, so the barrier would reject all its
// writes, but it must still hand over its hints by writing them to system.batches. Its old epoch does no harm there,
// because this node looks up the current tables and replicas when it replays the batch. Such a write is therefore
// treated as current, unless this node may leave too.
func (r *Replica) plannedIn(m *Mutation, from helenus.HostID) meta.Epoch {
	s := r.opts.States.State()
	if m.Epoch >= s.Epoch || s.Node(from) != nil || !s.Stays(r.opts.Self) {
		return m.Epoch
	}
	planned, batches := s.Epoch, s.Schema.Find("system", "batches")
	eachPartition(m.Bytes, func(id schema.TableID, _ []byte) {
		if batches == nil || id != batches.ID {
			planned = m.Epoch
		}
	})
	return planned
}

func readersEpoch(s *meta.State) meta.Epoch { return s.ReadersEpoch }
func writersEpoch(s *meta.State) meta.Epoch { return s.WritersEpoch }

// Confirm blocks until this node has applied epoch e, and all requests that were admitted under older metadata have
// completed.
func (r *Replica) Confirm(ctx context.Context, e meta.Epoch) error {
	if _, err := meta.Await(ctx, r.opts.States, meta.AtLeast(e)); err != nil {
		return err
	}

	// The drain comes after the epoch has been applied. In the other order, a request could be admitted under the older
	// metadata after the drain, and still be running when Confirm returns.
	return r.barrier.drain(ctx)
}

// Confirmation is a request to confirm an epoch. The receiver responds once it has applied that epoch and has completed
// the requests from older epochs; see Replica.Confirm.
type Confirmation struct{ Epoch meta.Epoch }

// AppendTo implements wire.Message.
func (c *Confirmation) AppendTo(dst []byte) []byte {
	return types.AppendUnsignedVInt(dst, uint64(c.Epoch))
}

// Decode implements wire.Message.
func (c *Confirmation) Decode(b []byte) error {
	r := field.Read(b)
	c.Epoch = meta.Epoch(r.Uvint())
	return r.Done("replica: decode confirmation")
}

// confirmationsMax limits how many Confirmation requests may wait here. They share their drains, so each costs only a
// goroutine. All parked requests can resume at once, and to refuse one would fail a TRUNCATE that is already committed.
const confirmationsMax = parkedMax

// confirm serves a Confirmation from another node.
func (r *Replica) confirm(q *wire.Request) {
	if r.confirming.Add(1) > confirmationsMax {
		r.confirming.Add(-1)
		q.Fail(helenus.Errorf(helenus.CodeOverloaded, "too many epoch confirmations in progress (limit %d)",
			confirmationsMax))
		return
	}
	r.wg.Go(func() {
		defer r.confirming.Add(-1)
		ctx, cancel := context.WithDeadline(r.ctx, q.Deadline())
		defer cancel()
		err := r.Confirm(ctx, q.Message.(*Confirmation).Epoch)
		if err == nil {
			// After a TRUNCATE, an operator may copy in SSTables that have the names of the old ones.
			err = r.opts.Store.AwaitDrops(ctx)
		}
		if err != nil {
			q.Fail(err)
			return
		}
		q.Reply(nil)
	})
}
