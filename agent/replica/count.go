package replica

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"time"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store"
	"helenus/store/row"
)

// Count is a counter update for one partition, with this node as the leader. A counter has one shard per leader, and
// Count adds the deltas to this node's shards and makes them durable.
//
// The new shards may be replicated only once they are durable here. Otherwise this node could lose a shard in a crash
// while other nodes still have it. It would then continue from an older version of the shard, which the other nodes
// ignore, and updates would be lost.
//
// Updates of one partition that wait for its lock are applied as a group (see groupMember). The first of them stores the
// sum of their deltas.
type Count struct {
	Planned  meta.Epoch  // epoch of the State that the update was planned with
	State    *meta.State // the State of epoch Planned, or a newer one
	Mutation []byte      // one update, with deltas (row.AppendCounterDelta)
	Self     helenus.HostID
	Now      time.Time
	Deadline time.Time // the update is not started after this
	Owner    CountOwner

	Err error
	// Counted is the resulting mutation with the node's new shards. It is idempotent.
	Counted []byte

	replica *Replica
	queue   *LockQueue
	update  row.CounterUpdate
	write   LocalWrite

	followers []*Count           // the other updates of the group that this one leads
	group     *row.CounterUpdate // the sum of the group; &update if there are no followers
	stored    []byte             // the mutation of the whole group
	earliest  time.Time          // the earliest Deadline in the group
}

func (c *Count) mutationBytes() int       { return len(c.Mutation) }
func (c *Count) startDeadline() time.Time { return c.Deadline }

// CountOwner is notified when a Count completes.
type CountOwner interface {
	// CountDone is called exactly once, possibly from another goroutine. After an error nothing was added, unless it
	// was a disk error.
	CountDone(c *Count)
}

// ErrTooLate ends a Count whose deadline passed while it waited for other updates of the partition, or for the disk.
var ErrTooLate = errors.New("replica: counter update timed out waiting for earlier writes")

// Count starts a counter update. Updates of the same partition are serialized.
func (r *Replica) Count(c *Count) {
	c.replica = r
	c.Err = nil
	c.followers = nil
	key, err := c.reset()
	if err != nil {
		c.Err = err
		c.Owner.CountDone(c)
		return
	}
	c.queue = r.partitionLocks.of(key)
	c.queue.enter(c.Deadline, r.opts.Panics, c.startRead, c)
}

func (c *Count) reset() (key row.Key, err error) {
	defer assert.Recover(&err)
	m := row.ReadMutation(c.Mutation)
	update, ok := m.Next()
	if !ok || m.Len() > 0 {
		return key, Failed(ReasonUnknown, "a counter update must have exactly one partition: %v", m.Err())
	}
	id, _, err := row.PeekUpdate(update)
	if err != nil {
		return key, err
	}
	t := c.State.Schema.Table(id)
	if t == nil {
		return key, Undecodable(c.State, c.Planned, fmt.Errorf("table with id %s does not exist", id))
	}
	err = c.update.Reset(update, t, c.State.Partitioner, c.Now.Unix())
	return c.update.Key(), err
}

// Table returns the table of the counters.
func (c *Count) Table() *schema.Table { return c.update.Table() }

// Key returns the partition's key.
func (c *Count) Key() row.Key { return c.update.Key() }

// startRead starts the update once it holds the partition lock.
func (c *Count) startRead(locked bool) {
	if !locked {
		c.Err = ErrTooLate
		c.Owner.CountDone(c)
		return
	}
	if !time.Now().Before(c.Deadline) {
		c.finish(ErrTooLate)
		return
	}
	if err := c.formGroup(); err != nil {
		c.finish(err)
		return
	}
	if command := c.group.Command(); command != nil {
		c.replica.Read(c.Planned, command, c)
		return
	}
	c.ReadDone(c.Partitions(nil))
}

// formGroup takes over the waiting updates that can be added to this one.
func (c *Count) formGroup() (err error) {
	defer assert.Recover(&err)
	c.group = &c.update
	c.earliest = c.Deadline
	if !c.update.OnlyIncrements() {
		return nil
	}

	behindDeletion := false
	c.followers, c.earliest = takeFollowers(c.queue, c, c.replica.opts.Store.MutationBytesMax(), func(o *Count) bool {
		if o.Table().ID != c.Table().ID || !bytes.Equal(o.Key().Bytes, c.Key().Bytes) {
			return false
		}
		// An increment that overtook a deletion would save the deleted value in a shard with a later timestamp.
		behindDeletion = behindDeletion || !o.update.OnlyIncrements()
		// The read and the write are checked only against the plan of the first update, so all updates must have the
		// same plan.
		samePlan := o.Planned == c.Planned && o.Table() == c.Table() && o.Self == c.Self
		return samePlan && !behindDeletion
	})

	if len(c.followers) == 0 {
		return nil
	}
	updates := []*row.CounterUpdate{&c.update}
	for _, o := range c.followers {
		updates = append(updates, &o.update)
	}
	c.group, err = row.SumCounterUpdates(updates, c.State.Partitioner)
	return err
}

// Partitions implements ReadOwner.
func (c *Count) Partitions(ps row.Partitions) error {
	id := c.replica.opts.Store.CounterID(c.Self, c.State.Partitioner.Token(c.Key().Bytes))
	// A new table and a TRUNCATE start new shards, because the import of a snapshot may bring back any version of the
	// old ones.
	table := c.Table().ID
	hash := fnv.New64a()
	_, _ = hash.Write(table[:]) // cannot fail
	binary.BigEndian.PutUint64(id[:], binary.BigEndian.Uint64(id[:])^hash.Sum64())
	update, err := c.group.Append(nil, ps, id, c.Now.UnixMicro())
	c.stored = row.AppendMutation(nil, update)
	c.Counted = c.stored
	if err != nil || len(c.followers) == 0 {
		return err
	}
	// Each update is replicated on its own, at its own consistency level, so it gets only the shards that it has
	// changed.
	for _, o := range append(c.followers, c) {
		if update, err = o.update.AppendShare(update[:0], c.group); err != nil {
			return err
		}
		o.Counted = row.AppendMutation(nil, update)
	}
	return nil
}

// ReadDone implements ReadOwner.
func (c *Count) ReadDone(err error) {
	if err != nil {
		c.finish(err)
		return
	}
	c.write = LocalWrite{Epoch: c.Planned, Mutation: c.stored, Deadline: c.earliest, Owner: c}
	c.replica.Write(&c.write)
}

// WriteDone implements WriteOwner.
func (c *Count) WriteDone(w *LocalWrite) {
	if errors.Is(w.Err, store.ErrDeadline) {
		c.finish(ErrTooLate)
		return
	}

	// A disk that fills up during the write gives the same error, but may have the new shard.
	if store.IsRefused(w.Err) && ReasonOf(w.Err) == ReasonDiskFull {
		c.finish(Failed(ReasonCannotLead, "%s", w.Err.Error()))
		return
	}
	c.finish(w.Err)
}

func (c *Count) finish(err error) {
	if store.IsDropped(err) { // the error must keep its reason on the way to the coordinator
		err = ForPeer(err)
	}
	c.queue.Leave(c.replica.opts.Panics)
	for _, o := range c.followers {
		o.Err = err
		o.Owner.CountDone(o)
	}
	c.Err = err
	c.Owner.CountDone(c)
}
