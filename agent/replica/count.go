package replica

import (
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

	r      *Replica
	queue  *LockQueue
	update row.CounterUpdate
	write  LocalWrite
}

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
	c.r, c.Err = r, nil
	key, err := c.reset()
	if err != nil {
		c.Err = err
		c.Owner.CountDone(c)
		return
	}
	c.queue = r.partitionLocks.of(key)
	c.queue.Enter(c.Deadline, r.opts.Panics, c.startRead)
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
	switch command := c.update.Command(); {
	case !locked:
		c.Err = ErrTooLate
		c.Owner.CountDone(c)
	case !time.Now().Before(c.Deadline):
		c.finish(ErrTooLate)
	case command == nil:
		c.ReadDone(c.Partitions(nil))
	default:
		c.r.Read(c.Planned, command, c)
	}
}

// Partitions implements ReadOwner.
func (c *Count) Partitions(ps row.Partitions) error {
	id := c.r.opts.Store.CounterID(c.Self, c.State.Partitioner.Token(c.Key().Bytes))
	// A new table and a TRUNCATE start new shards, because the import of a snapshot may bring back any version of the
	// old ones.
	table, hash := c.Table().ID, fnv.New64a()
	_, _ = hash.Write(table[:]) // cannot fail
	binary.BigEndian.PutUint64(id[:], binary.BigEndian.Uint64(id[:])^hash.Sum64())
	update, err := c.update.Append(nil, ps, id, c.Now.UnixMicro())
	c.Counted = row.AppendMutation(nil, update)
	return err
}

// ReadDone implements ReadOwner.
func (c *Count) ReadDone(err error) {
	if err != nil {
		c.finish(err)
		return
	}
	c.write = LocalWrite{Epoch: c.Planned, Mutation: c.Counted, Deadline: c.Deadline, Owner: c}
	c.r.Write(&c.write)
}

// WriteDone implements WriteOwner.
func (c *Count) WriteDone(w *LocalWrite) {
	if errors.Is(w.Err, store.ErrDeadline) {
		c.finish(ErrTooLate)
		return
	}
	c.finish(w.Err)
}

func (c *Count) finish(err error) {
	if store.IsDropped(err) { // the error must keep its reason on the way to the coordinator
		err = ForPeer(err)
	}
	c.Err = err
	c.queue.Leave(c.r.opts.Panics)
	c.Owner.CountDone(c)
}
