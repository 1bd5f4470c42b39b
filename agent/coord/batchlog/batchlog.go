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
	"helenus/agent/admission"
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
	// IsSlow reports whether a live node lags behind with this node's writes.
	IsSlow(*ring.Node) bool
	// Call sends a request to another node.
	Call(*ring.Node, *wire.Call)
	// NoteOutdated fetches newer metadata than planned if a node has rejected a request with replica.ReasonOutdated.
	NoteOutdated(reason uint16, from *ring.Node, planned *meta.State)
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
	Go         func(func())       // starts a goroutine that shutdown waits for
	Closed     <-chan struct{}    // closed at shutdown
	Replayed   *atomic.Uint64     // counts replayed batches
	Windows    *admission.Windows // say whether replays must give way to clients; may be nil
	Panics     *assert.Panics
	Log        *slog.Logger
}

// Log stores this node's batches on other nodes, and replays the batches that are stored here. It is safe for
// concurrent use.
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

// standInAfterMin is the least time for which a batch that one node has stored waits for the other.
const standInAfterMin = 50 * time.Millisecond

// ErrNotStored is the outcome of an Entry that too few nodes have stored in time.
var ErrNotStored = errors.New("batchlog: too few nodes have stored the batch")

// EntryOwner is notified when an Entry has been stored.
type EntryOwner interface {
	// EntryDone is called exactly once, on a goroutine that may start writes. err is nil if enough nodes have stored
	// the entry. Otherwise err has the reason replica.ReasonOutdated if a node has newer metadata, and is ErrNotStored
	// in all other cases.
	EntryDone(err error)
}

// Entry is a logged batch while it is stored in batchlogs. The zero value is ready for Store.
type Entry struct {
	log      *Log
	owner    EntryOwner
	id       [16]byte
	nodes    []batchlogNode
	required int // how many nodes must store it
	epoch    meta.Epoch
	began    time.Time
	timeout  time.Duration

	mu          checked.Mutex     // guards the fields below
	mutation    []byte            // of system.batches; nil once the owner has been notified
	open        int               // nodes that have not responded
	stored      int               // nodes that have stored the batch
	askedOwn    bool              // this node stands in for a second one; final once the owner has been notified
	late        bool              // the second node has taken too long
	expired     bool              // the write timeout has passed
	outdatedErr error             // from a node that refused because the replicas have changed
	full        []helenus.Failure // the nodes that refused because their disks are full
	timer       *time.Timer
}

// batchlogNode is one request that writes to a node's system.batches.
type batchlogNode struct {
	log     *Log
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
// responded, or the other takes twice as long or half the write timeout, this node therefore stores the second copy.
// One copy is enough only if this node is the only one given.
func (l *Log) Store(b *Entry, s *meta.State, nodes []*ring.Node, id [16]byte, mutation []byte, owner EntryOwner) {
	assert.That(len(nodes) > 0 && b.log == nil, "batchlog: Store needs nodes and an unused Entry")
	entry := replica.AppendBatch(nil, s.Schema.Find("system", "batches"), id, replica.BatchStart(s, id).Epoch, mutation)
	b.log = l
	b.owner = owner
	b.id = id
	b.epoch = s.Epoch
	b.mutation = entry
	b.nodes, b.open = make([]batchlogNode, len(nodes)), len(nodes)
	for i, n := range nodes {
		b.nodes[i] = batchlogNode{log: l, node: n, done: func(err error) { b.responded(n, err) }}
	}
	b.required = batchlogNodesMax
	if len(nodes) == 1 && nodes[0].HostID == l.opts.Self {
		b.required = 1
	}
	timeout := l.cluster.WriteTimeout()
	b.began, b.timeout = time.Now(), timeout
	b.mu.Lock()
	b.timer = time.AfterFunc(timeout/2, func() {
		defer l.opts.Panics.Contain("coord")
		b.timerFired()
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
func (l *Log) ChooseNodes(s *meta.State, id [16]byte) (chosen []*ring.Node) {
	var own, joining *ring.Node
	var others, live []*ring.Node
	for _, n := range s.Topology.Nodes() {
		switch {
		case n.HostID == l.opts.Self:
			own = n
		case n.Datacenter != l.opts.Datacenter:
		case n.State == ring.Joining:
			if l.cluster.Alive(n) {
				joining = n
			}
		default:
			others = append(others, n)
			if l.cluster.Alive(n) {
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

	// Entries are never dropped, so they would add to the backlog of a slow node without a bound. If only one other node
	// is left, this node stands in.
	if fast := slices.DeleteFunc(slices.Clone(live), l.cluster.IsSlow); len(fast) > 0 {
		live = fast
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
func (n *batchlogNode) sendMutation(e meta.Epoch, mutation []byte, timeout time.Duration) {
	c := n.log
	if n.node.HostID == c.opts.Self {
		n.local = replica.LocalWrite{Epoch: e, Mutation: mutation, Owner: n}
		c.opts.Replica.Write(&n.local)
		return
	}
	n.message.Epoch, n.message.Bytes = e, mutation
	n.call = wire.Call{Verb: replica.VerbMutation, Request: &n.message, Timeout: timeout, Owner: n}
	c.cluster.Call(n.node, &n.call)
}

// CallDone implements wire.CallOwner.
func (n *batchlogNode) CallDone(call *wire.Call) {
	if s := n.log.opts.States.State(); call.Err != nil && s.Epoch == n.message.Epoch {
		n.log.cluster.NoteOutdated(replica.ReasonOf(call.Err), n.node, s)
	}
	if n.done != nil {
		n.done(call.Err)
	}
}

// WriteDone implements replica.WriteOwner. It continues on a new goroutine, because WriteDone must not start a write.
func (n *batchlogNode) WriteDone(w *replica.LocalWrite) {
	if n.done != nil {
		err := w.Err
		n.log.opts.Go(func() {
			defer n.log.opts.Panics.Contain("coord")
			n.done(err)
		})
	}
}

func (e *Entry) responded(from *ring.Node, err error) {
	e.mu.Lock()
	e.open--
	if err == nil {
		e.stored++
	}

	// A batch holds its place in the coordinator's window meanwhile, so a slow node would set the pace of all batches.
	if isFirst := err == nil && e.stored == 1; isFirst && !e.late && e.mutation != nil {
		took := time.Since(e.began)
		e.timer.Reset(min(max(took, standInAfterMin), e.timeout/2-took))
	}

	if replica.ReasonOf(err) == replica.ReasonOutdated {
		e.outdatedErr = err
	}
	if replica.ReasonOf(err) == replica.ReasonDiskFull && from.Endpoint.IsValid() {
		e.full = append(e.full, helenus.Failure{From: from.Endpoint, Reason: replica.ReasonDiskFull})
	}
	e.advanceLocked()
}

// FullDisks returns a failure for each node that was given to Store and has refused the entry for lack of space.
func (e *Entry) FullDisks() []helenus.Failure {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.full)
}

// timerFired runs when the second node has taken too long, and again after the write timeout. That ends the wait for
// this node's own batchlog: unlike a call, a local write has no timeout.
func (e *Entry) timerFired() {
	e.mu.Lock()
	if e.late {
		e.expired = true
	} else if e.mutation != nil {
		e.late = true
		e.timer.Reset(e.timeout - time.Since(e.began))
	}
	e.advanceLocked()
}

// advanceLocked releases mu. It then stores this node's own copy or notifies the owner, if one of those is due.
func (e *Entry) advanceLocked() {
	mutation := e.mutation
	lacksOne := e.stored > 0 && e.stored < e.required
	hasWaited := e.open == 0 || e.late
	switch {
	case mutation == nil:
		e.mu.Unlock()
	case lacksOne && hasWaited && !e.askedOwn && !e.expired:
		e.askedOwn = true
		e.open++
		e.mu.Unlock()
		own := &batchlogNode{log: e.log, node: &ring.Node{HostID: e.log.opts.Self}}
		own.done = func(err error) { e.responded(own.node, err) }
		own.sendMutation(e.epoch, mutation, 0)
	case e.stored >= e.required:
		e.finishLocked(nil)
	case e.open == 0 || e.expired:
		e.finishLocked(cmp.Or(e.outdatedErr, ErrNotStored))
	default:
		e.mu.Unlock()
	}
}

// finishLocked releases mu and notifies the owner.
func (e *Entry) finishLocked(err error) {
	e.mutation = nil
	e.timer.Stop()
	e.mu.Unlock()
	e.owner.EntryDone(err)
}

// Remove schedules the removal of the entry from all nodes that it was sent to. The owner must have been notified.
func (e *Entry) Remove() {
	for i := range e.nodes {
		n := e.nodes[i].node
		if n.HostID == e.log.opts.Self {
			n = nil
		}
		e.log.finishedBatches.add(e.log, n, e.id)
	}
	if e.askedOwn {
		e.log.RemoveLocal(e.id)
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

func (b *finishedBatches) add(c *Log, node *ring.Node, id [16]byte) {
	b.mu.Lock()
	first := len(b.removals) == 0
	i := slices.IndexFunc(b.removals, func(r batchRemoval) bool { return r.node == node })
	if i < 0 {
		i = len(b.removals)
		b.removals = append(b.removals, batchRemoval{node: node})
	}
	b.removals[i].ids = append(b.removals[i].ids, id)
	b.mu.Unlock()
	if first {
		c.opts.Go(func() { // the caller may be inside WriteDone, which must not start a write
			select {
			case <-time.After(removalDelay):
			case <-c.opts.Closed:
			}
			b.remove(c)
		})
	}
}

func (b *finishedBatches) remove(c *Log) {
	defer c.opts.Panics.Contain("coord")
	b.mu.Lock()
	removals := b.removals
	b.removals = nil
	b.mu.Unlock()
	s := c.opts.States.State()
	for _, r := range removals {
		for ids := range slices.Chunk(r.ids, RemovalIDsMax) {
			mutation := appendBatchRemoval(nil, s.Schema.Find("system", "batches"), c.opts.Clock.Now(),
				c.opts.Clock.Micros(), ids...)
			if r.node != nil {
				(&batchlogNode{log: c, node: r.node}).sendMutation(s.Epoch, mutation, c.cluster.WriteTimeout())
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
func (l *Log) RemoveLocal(id [16]byte) { l.finishedBatches.add(l, nil, id) }

// Relay sends a batch to one live node of b.RelayTo, preferably in this datacenter, and then removes it from this
// node's batchlog. After an error it is left to the replay. done must not block.
func (l *Log) Relay(b replica.ViewBatch, done func(error)) {
	var to *ring.Node
	for _, n := range b.RelayTo {
		better := to == nil || n.Datacenter == l.opts.Datacenter
		if better && l.cluster.Alive(n) {
			to = n
		}
	}
	if to == nil {
		done(errors.New("batchlog: no replica is alive to relay a write to"))
		return
	}
	k := &batchlogNode{log: l, node: to, done: func(err error) {
		if err == nil {
			l.RemoveLocal(b.ID)
		}
		done(err)
	}}
	k.message.Began = replica.BatchStart(l.opts.States.State(), b.ID) // as in a replay
	k.sendMutation(b.Epoch, b.Mutation, l.cluster.WriteTimeout())
}
