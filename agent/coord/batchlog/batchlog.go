// Package batchlog makes logged batches atomic.
//
// Before the coordinator writes a batch that spans several partitions, two nodes store it in their table
// system.batches. The entry is removed once every replica has its part or a hint. If the coordinator dies first, the
// nodes that store the entry replay it. Pending updates of materialized views use the same table and the same replay.
//
// Package coord creates the Log and performs the writes. This package never counts responses against a consistency
// level.
package batchlog

import (
	"cmp"
	"encoding/binary"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/clock"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/store/row"
)

// Cluster is the part of the coordinator that a Log uses.
type Cluster interface {
	// Alive reports whether requests can be sent to a node.
	Alive(*ring.Node) bool
	// Call sends a request to another node.
	Call(*ring.Node, *wire.Call)
	// NoteStale fetches newer metadata than planned if a node has rejected a request with replica.ReasonStale.
	NoteStale(reason uint16, from *ring.Node, planned *meta.State)
	// WriteLate writes the updates of a replayed batch. It calls done once, with a nil error if every replica has
	// either its updates or a durable hint. done must not start a write.
	WriteLate(s *meta.State, updates [][]byte, began meta.WriteStart, done func(error))
	WriteTimeout() time.Duration
	// ReplayBytesPerSec limits the replay rate of all nodes together. Zero means no limit.
	ReplayBytesPerSec() int64
}

// Replica is this node's own data.
type Replica interface {
	Write(*replica.LocalWrite)
	Read(planned meta.Epoch, command *row.Command, owner replica.ReadOwner)
	IsStaging(batch [16]byte) bool
	StoredBatches() *replica.StoredBatches
}

// Options configure a Log.
type Options struct {
	Self       helenus.HostID
	Datacenter helenus.Datacenter
	Clock      *clock.Clock
	Replica    Replica
	States     interface{ State() *meta.State }
	Go         func(func())    // starts a goroutine that shutdown waits for
	Closed     <-chan struct{} // closed at shutdown
	Replayed   *atomic.Uint64  // counts replayed batches
	Panics     *assert.Panics
	Log        *slog.Logger
}

// Log stores this node's batches on other nodes, and replays those that are stored here. It is safe for concurrent use.
type Log struct {
	cluster         Cluster
	opts            Options
	finishedBatches finishedBatches
	replayMutex     lock.Mutex    // held while a page of this node's batches is replayed, and during Discard
	handedOver      atomic.Uint64 // counts the calls of HandOver, to make their ids unique
}

// New returns a Log. It replays batches only while Run is running.
func New(cluster Cluster, opts Options) *Log {
	c := &Log{cluster: cluster, opts: opts}
	c.handedOver.Store(uint64(time.Now().UnixMicro())) // a node may restart while it hands over
	return c
}

// batchlogNodesMax is how many nodes store a logged batch.
const batchlogNodesMax = 2

// ErrNotStored is the outcome of an Entry that too few nodes have stored in time.
var ErrNotStored = errors.New("batchlog: too few nodes have stored the batch")

// EntryOwner is notified when an Entry has been stored.
type EntryOwner interface {
	// EntryDone is called exactly once, on a goroutine that may start writes. err is nil if enough nodes have stored
	// the entry. Otherwise err has the reason replica.ReasonStale if a node has newer metadata, and is ErrNotStored
	// in all other cases.
	EntryDone(err error)
}

// Entry is a logged batch while it is stored in batchlogs. The zero value is ready for Store.
type Entry struct {
	c        *Log
	owner    EntryOwner
	id       [16]byte
	nodes    []batchlogNode
	required int // how many nodes must store it
	epoch    meta.Epoch

	mu       checked.Mutex     // guards the fields below
	mutation []byte            // of system.batches; nil once the owner has been notified
	open     int               // nodes that have not responded
	stored   int               // nodes that have stored the batch
	askedOwn bool              // this node stands in for a second one; final once the owner has been notified
	late     bool              // half the write timeout has passed
	expired  bool              // all of it has passed
	stale    error             // from a node that refused because the replicas have changed
	full     []helenus.Failure // the nodes that refused because their disks are full
	timer    *time.Timer
}

// batchlogNode is one request that writes to a node's system.batches.
type batchlogNode struct {
	c       *Log
	node    *ring.Node
	done    func(error) // nil if nobody waits for the response
	message replica.Mutation
	call    wire.Call
	local   replica.LocalWrite
}

// Store writes a batch to the batchlogs of the given nodes. There must be at least one node.
//
// The batch counts as stored only once two nodes have it. With one copy, the loss of that node could leave the batch
// partly applied, although its coordinator is alive. If only one of the given nodes has stored the batch when all have
// responded, or after half the write timeout, this node therefore stores the second copy. One copy is enough only if
// this node is the only one given.
func (c *Log) Store(b *Entry, s *meta.State, nodes []*ring.Node, id [16]byte, mutation []byte, owner EntryOwner) {
	assert.That(len(nodes) > 0 && b.c == nil, "batchlog: Store needs nodes and an unused Entry")
	entry := replica.AppendBatch(nil, s.Schema.Find("system", "batches"), id, replica.BatchStart(s, id).Epoch, mutation)
	b.c = c
	b.owner = owner
	b.id = id
	b.epoch = s.Epoch
	b.mutation = entry
	b.nodes, b.open = make([]batchlogNode, len(nodes)), len(nodes)
	for i, n := range nodes {
		b.nodes[i] = batchlogNode{c: c, node: n, done: func(err error) { b.responded(n, err) }}
	}
	b.required = batchlogNodesMax
	if len(nodes) == 1 && nodes[0].HostID == c.opts.Self {
		b.required = 1
	}
	timeout := c.cluster.WriteTimeout()
	b.mu.Lock()
	b.timer = time.AfterFunc(timeout/2, func() {
		defer c.opts.Panics.Contain("coord")
		b.halfTimeoutPassed(timeout / 2)
	})
	b.mu.Unlock()
	for i := range b.nodes {
		b.nodes[i].sendMutation(s.Epoch, entry, timeout)
	}
}

// ChooseNodes chooses up to two nodes to store a batch: live nodes of this datacenter, preferably in racks other than
// this node's and each other's. A node chooses itself only if it is alone in its datacenter. The result is empty if all
// others are down.
//
// A joining node is removed without a handoff of its batches and hints. It is therefore chosen only if all others are
// down, and then alone, so that this node stores the second copy.
func (c *Log) ChooseNodes(s *meta.State, id [16]byte) (chosen []*ring.Node) {
	var own, joining *ring.Node
	var others, live []*ring.Node
	for _, n := range s.Topology.Nodes() {
		switch {
		case n.HostID == c.opts.Self:
			own = n
		case n.Datacenter != c.opts.Datacenter:
		case n.State == ring.Joining:
			if c.cluster.Alive(n) {
				joining = n
			}
		default:
			others = append(others, n)
			if c.cluster.Alive(n) {
				live = append(live, n)
			}
		}
	}

	if len(others) == 0 && own != nil {
		return []*ring.Node{own}
	}
	if len(live) == 0 && joining != nil {
		return []*ring.Node{joining}
	}

	start := int(binary.BigEndian.Uint32(id[:]) % uint32(max(1, len(live)))) // spread the load
	taken := func(n *ring.Node, racks bool) bool {
		for _, x := range chosen {
			if x == n || (racks && x.Rack == n.Rack) {
				return true
			}
		}
		return racks && own != nil && own.Rack == n.Rack
	}

	// The first pass takes only nodes in distinct racks. The second pass fills any remaining slots regardless of rack.
	for _, racks := range []bool{true, false} {
		for i := range live {
			if n := live[(start+i)%len(live)]; len(chosen) < batchlogNodesMax && !taken(n, racks) {
				chosen = append(chosen, n)
			}
		}
	}
	return chosen
}

// removalMicros returns the timestamp for deleting a batch or parts of it. The batch was written with the time in its
// ID, which came from its coordinator's clock and may be ahead of this node's. The deletion must not be older than
// that.
func removalMicros(id [16]byte, now int64) int64 { return max(now, types.TimeUUIDMicros(id)) }

// appendBatchRemoval appends a mutation that removes batches.
func appendBatchRemoval(dst []byte, t *schema.Table, now time.Time, micros int64, ids ...[16]byte) []byte {
	var b row.Builder
	b.Reset()
	for i := range ids {
		b.Begin(t, ids[i][:])
		b.DeletePartition(row.Deletion{Timestamp: removalMicros(ids[i], micros), LocalTime: now.Unix()})
	}
	return b.Finish(dst)
}

// sendMutation sends a mutation of system.batches to the node.
func (k *batchlogNode) sendMutation(e meta.Epoch, mutation []byte, timeout time.Duration) {
	c := k.c
	if k.node.HostID == c.opts.Self {
		k.local = replica.LocalWrite{Epoch: e, Mutation: mutation, Owner: k}
		c.opts.Replica.Write(&k.local)
		return
	}
	k.message.Epoch, k.message.Bytes = e, mutation
	k.call = wire.Call{Verb: replica.VerbMutation, Request: &k.message, Timeout: timeout, Owner: k}
	c.cluster.Call(k.node, &k.call)
}

// CallDone implements wire.CallOwner.
func (k *batchlogNode) CallDone(call *wire.Call) {
	if s := k.c.opts.States.State(); call.Err != nil && s.Epoch == k.message.Epoch {
		k.c.cluster.NoteStale(replica.ReasonOf(call.Err), k.node, s)
	}
	if k.done != nil {
		k.done(call.Err)
	}
}

// WriteDone implements replica.WriteOwner. It continues on a new goroutine, because WriteDone must not start a write.
func (k *batchlogNode) WriteDone(w *replica.LocalWrite) {
	if k.done != nil {
		err := w.Err
		k.c.opts.Go(func() {
			defer k.c.opts.Panics.Contain("coord")
			k.done(err)
		})
	}
}

func (b *Entry) responded(from *ring.Node, err error) {
	b.mu.Lock()
	b.open--
	if err == nil {
		b.stored++
	}
	if replica.ReasonOf(err) == replica.ReasonStale {
		b.stale = err
	}
	if replica.ReasonOf(err) == replica.ReasonDiskFull && from.Endpoint.IsValid() {
		b.full = append(b.full, helenus.Failure{From: from.Endpoint, Reason: replica.ReasonDiskFull})
	}
	b.advanceLocked()
}

// FullDisks returns those of the nodes given to Store that have refused the entry for lack of space.
func (b *Entry) FullDisks() []helenus.Failure {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.full)
}

// halfTimeoutPassed runs after each half of the write timeout. The second half ends the wait for this node's own
// batchlog: unlike a call, a local write has no timeout.
func (b *Entry) halfTimeoutPassed(half time.Duration) {
	b.mu.Lock()
	if b.late {
		b.expired = true
	} else if b.mutation != nil {
		b.late = true
		b.timer.Reset(half)
	}
	b.advanceLocked()
}

// advanceLocked releases mu. It then stores this node's own copy or notifies the owner, if one of those is due.
func (b *Entry) advanceLocked() {
	mutation := b.mutation
	lacksOne := b.stored > 0 && b.stored < b.required
	hasWaited := b.open == 0 || b.late
	switch {
	case mutation == nil:
		b.mu.Unlock()
	case lacksOne && hasWaited && !b.askedOwn && !b.expired:
		b.askedOwn = true
		b.open++
		b.mu.Unlock()
		own := &batchlogNode{c: b.c, node: &ring.Node{HostID: b.c.opts.Self}}
		own.done = func(err error) { b.responded(own.node, err) }
		own.sendMutation(b.epoch, mutation, 0)
	case b.stored >= b.required:
		b.finishLocked(nil)
	case b.open == 0 || b.expired:
		b.finishLocked(cmp.Or(b.stale, ErrNotStored))
	default:
		b.mu.Unlock()
	}
}

// finishLocked releases mu and notifies the owner.
func (b *Entry) finishLocked(err error) {
	b.mutation = nil
	b.timer.Stop()
	b.mu.Unlock()
	b.owner.EntryDone(err)
}

// Remove schedules the removal of the entry from all nodes that it was sent to. The owner must have been notified.
func (b *Entry) Remove() {
	for i := range b.nodes {
		n := b.nodes[i].node
		if n.HostID == b.c.opts.Self {
			n = nil
		}
		b.c.finishedBatches.add(b.c, n, b.id)
	}
	if b.askedOwn {
		b.c.RemoveLocal(b.id)
	}
}

// finishedBatches collects the ids of completed batches and view updates, so that one mutation per node removes many of
// them. A lost removal is harmless: the batch is replayed, which is idempotent.
type finishedBatches struct {
	mu       checked.Mutex // guards the fields below
	removals []batchRemoval
}

// batchRemoval lists the batches to remove from one node.
type batchRemoval struct {
	node *ring.Node // nil means this node
	ids  [][16]byte
}

const (
	removalDelay  = 50 * time.Millisecond
	RemovalIDsMax = 1024 // in one mutation
)

func (x *finishedBatches) add(c *Log, node *ring.Node, id [16]byte) {
	x.mu.Lock()
	first := len(x.removals) == 0
	i := slices.IndexFunc(x.removals, func(r batchRemoval) bool { return r.node == node })
	if i < 0 {
		i, x.removals = len(x.removals), append(x.removals, batchRemoval{node: node})
	}
	x.removals[i].ids = append(x.removals[i].ids, id)
	x.mu.Unlock()
	if first {
		c.opts.Go(func() { // the caller may be inside WriteDone, which must not start a write
			select {
			case <-time.After(removalDelay):
			case <-c.opts.Closed:
			}
			x.remove(c)
		})
	}
}

func (x *finishedBatches) remove(c *Log) {
	defer c.opts.Panics.Contain("coord")
	x.mu.Lock()
	removals := x.removals
	x.removals = nil
	x.mu.Unlock()
	s := c.opts.States.State()
	for _, r := range removals {
		for ids := range slices.Chunk(r.ids, RemovalIDsMax) {
			mutation := appendBatchRemoval(nil, s.Schema.Find("system", "batches"), c.opts.Clock.Now(),
				c.opts.Clock.Micros(), ids...)
			if r.node != nil {
				(&batchlogNode{c: c, node: r.node}).sendMutation(s.Epoch, mutation, c.cluster.WriteTimeout())
				continue
			}
			done := make(replica.WriteResult, 1)
			c.opts.Replica.Write(&replica.LocalWrite{Epoch: s.Epoch, Mutation: mutation, Owner: done})
			if err := <-done; err != nil {
				c.opts.Log.Debug("cannot remove completed batches from the batchlog, they will be replayed",
					"error", err)
			}
		}
	}
}

// RemoveLocal schedules the removal of a batch from this node's batchlog.
func (c *Log) RemoveLocal(id [16]byte) { c.finishedBatches.add(c, nil, id) }

// Relay sends a batch to one live node of b.RelayTo, preferably in this datacenter, and then removes it from this
// node's batchlog. After an error it is left to the replay. done must not block.
func (c *Log) Relay(b replica.ViewBatch, done func(error)) {
	var to *ring.Node
	for _, n := range b.RelayTo {
		better := to == nil || n.Datacenter == c.opts.Datacenter
		if better && c.cluster.Alive(n) {
			to = n
		}
	}
	if to == nil {
		done(errors.New("batchlog: no replica is alive to relay a write to"))
		return
	}
	k := &batchlogNode{c: c, node: to, done: func(err error) {
		if err == nil {
			c.RemoveLocal(b.ID)
		}
		done(err)
	}}
	k.message.Began = replica.BatchStart(c.opts.States.State(), b.ID) // as in a replay
	k.sendMutation(b.Epoch, b.Mutation, c.cluster.WriteTimeout())
}
