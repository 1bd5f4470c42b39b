package hint

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"helenus"
	"helenus/agent/admission"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/assert"
	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/lock"
	"helenus/internal/meta"
	"helenus/internal/vfs"
	"helenus/store/row"
)

// Replica applies the hints that other nodes deliver; *replica.Replica implements it.
type Replica interface {
	ApplyHint(w *replica.LocalWrite)
}

// Space is the space budget of the node's volumes; *store.Store implements it.
type Space interface {
	// HeadroomOn returns how many bytes of a vfs.Usage.Volume must stay free.
	HeadroomOn(volume uint64) int64
}

// Settings are the options that an operator may change at run time.
type Settings struct {
	Enabled     bool
	DisabledDCs []helenus.Datacenter
	// Window is how long after a node went down hints are still stored for it.
	Window time.Duration
	// BytesPerHostMax limits the hints stored for one node. If it is 0, all nodes share a limit that follows from the
	// size of the volume; see measureSpace.
	BytesPerHostMax int64
	// BytesPerSec limits the rate at which one node receives hints from all senders together. 0 means no limit.
	BytesPerSec int64
	Paused      bool // delivery is paused
}

// Options configures Hints. Zero sizes and durations get the default in their comment.
type Options struct {
	FS       vfs.FS
	Dir      string
	Self     helenus.HostID
	Settings func() Settings
	States   meta.Reader
	Liveness meta.Liveness
	Replica  Replica
	Space    Space
	// Fetcher is notified when a sender has a newer epoch than this node. It may be nil.
	Fetcher meta.Fetcher
	// Commit commits a change to the cluster metadata. lowerRepairs uses it to keep running repairs from invalidating
	// stored hints, and does nothing if it is nil.
	Commit func(ctx context.Context, c meta.Change) (*meta.State, error)

	// Windows say whether hints must give way to clients. It may be nil.
	Windows *admission.Windows

	Now func() time.Time
	Log *slog.Logger
	// Refusals counts the hints that were about to be discarded without a reason. It may be nil.
	Refusals *assert.Refusals

	Interval      time.Duration // 1 s: between syncs and liveness checks
	SegmentBytes  int64         // 32 MiB
	BufferBytes   int64         // 32 MiB: total size of the hints that are not on disk yet
	ReceiveBytes  int           // 4 MiB: total size of the incoming hints in flight
	BatchBytes    int           // 256 KiB: size of one request
	DeliveriesMax int           // 2: concurrent deliveries
	CallTimeout   time.Duration // 10 s
}

func (o *Options) fill() {
	o.Interval = cmp.Or(o.Interval, time.Second)
	o.SegmentBytes = cmp.Or(o.SegmentBytes, 32<<20)
	o.BufferBytes = cmp.Or(o.BufferBytes, 32<<20)
	o.ReceiveBytes = cmp.Or(o.ReceiveBytes, 4<<20)
	o.BatchBytes = cmp.Or(o.BatchBytes, 256<<10)
	o.DeliveriesMax = cmp.Or(o.DeliveriesMax, 2)
	o.CallTimeout = cmp.Or(o.CallTimeout, 10*time.Second)
}

// Hints stores and delivers a node's hints. Its methods are safe for concurrent use.
type Hints struct {
	batches Batches // may be nil
	opts    Options
	stats   Stats
	wire    wire.Caller
	wake    chan struct{} // makes Run flush the buffers now

	notesMu lock.Mutex // held while the state file or a segment is written; acquired before mu

	mu         checked.Mutex // guards what follows; never held during I/O
	queues     []*queue      // sorted by host id
	buffered   int64
	spaceBytes int64 // how much the hints may still grow under the default limit; see measureSpace
	spareBytes int64 // how much they may grow before they reach the headroom, whatever their limit
	volumeFull bool  // there is no space for readdressed hints
	dirty      bool  // the state in memory differs from the state file
	delivering int
	searching  bool // a search for stray hints is planned or running
	running    bool // hints may be in buffers, which a crash would lose; see mayLoseHintsLocked
	ended      bool // Run has done its last flush

	receiving struct {
		mu      checked.Mutex // guards the fields below
		credits credits
		pacer   pacer
	}
}

// Stats holds counters since the start.
type Stats struct {
	Stored, Refused    atomic.Uint64 // hints that were written to disk, and those that were not
	Delivered, Dropped atomic.Uint64 // hints; dropped ones were too old, or their tables are gone
	Rejected           atomic.Uint64 // attempts to deliver a hint that its target has rejected
	Received           atomic.Uint64 // hints from other nodes
}

// Open loads the stored hints. Run delivers them.
func Open(opts Options) (*Hints, error) {
	opts.fill()
	h := &Hints{opts: opts, wake: make(chan struct{}, 1)}
	h.receiving.credits.limit = opts.ReceiveBytes
	if err := opts.FS.MkdirAll(opts.Dir); err != nil {
		return nil, fmt.Errorf("hint: %w", err)
	}
	if err := h.readNotes(); err != nil {
		return nil, err
	}
	if err := h.findSegments(); err != nil {
		return nil, err
	}
	h.spaceBytes = opts.BufferBytes // in case the volume cannot be measured
	h.spareBytes = opts.BufferBytes
	h.measureSpace()
	return h, nil
}

// Stats returns the live counters.
func (h *Hints) Stats() *Stats { return &h.stats }

// Store stores a hint for a node; began is when the write started. It copies mutation and does not block. If it
// returns false the hint was not stored, and the node, if it is a member, is marked as needing a repair.
func (h *Hints) Store(to helenus.HostID, state *meta.State, mutation []byte, began meta.WriteStart) bool {
	return h.store(to, state, mutation, began, nil)
}

// StoreSynced is like Store, and calls done once when the hint is durable, or with false if it was not stored or
// this node is leaving the cluster. done must not block.
func (h *Hints) StoreSynced(
	to helenus.HostID, state *meta.State, mutation []byte, began meta.WriteStart, done func(kept bool),
) {
	if !h.store(to, state, mutation, began, done) {
		done(false)
	}
}

func (h *Hints) store(
	to helenus.HostID,
	state *meta.State,
	mutation []byte,
	began meta.WriteStart,
	done func(bool),
) bool {
	n := state.Node(to)
	if n == nil {
		return false
	}
	graces := gcGraces(state, mutation)
	if graces.count == 0 {
		return false // its tables have been dropped
	}

	s := h.opts.Settings()
	alive := h.alive(to)
	now := h.opts.Now()

	h.mu.Lock()
	defer h.mu.Unlock()
	q := h.queueLocked(to)
	if !alive && q.downSince == 0 {
		q.downSince = now.UnixMilli()
		h.dirty = true
	}

	r := record{began.Millis, began.Epoch, graces.least, mutation}
	size := r.size()
	kept := true
	switch {
	case h.ended, !s.Enabled || slices.Contains(s.DisabledDCs, n.Datacenter), graces.most == 0,
		q.windowExpired(mutation, now, s.Window),
		size > h.spaceForLocked(q, &s), h.buffered+size > h.opts.BufferBytes:
		h.stats.Refused.Add(1)
		h.missedLocked(q, state, mutation, now)
		return false
	case graces.least == graces.most:
		h.appendLocked(q, r, state.Epoch, now)
	default:
		kept = h.appendPartsLocked(q, state, r, now)
	}

	if kept {
		q.unwritten++
	} else {
		h.stats.Refused.Add(1)
	}
	if done != nil && kept {
		q.waiting = append(q.waiting, done)
	}
	if done != nil || len(q.buffer) >= wakeBytes {
		h.flushSoon()
	}
	return kept
}

// flushSoon makes Run write the buffers without waiting for the next interval.
func (h *Hints) flushSoon() {
	select {
	case h.wake <- struct{}{}:
	default:
	}
}

// alive reports whether hints can be sent to a node. A node holds hints for itself too.
func (h *Hints) alive(host helenus.HostID) bool {
	return host == h.opts.Self || h.opts.Liveness.Alive(host)
}

// spaceForLocked returns how many more bytes of hints a queue may take.
func (h *Hints) spaceForLocked(q *queue, s *Settings) int64 {
	if s.BytesPerHostMax > 0 {
		return min(s.BytesPerHostMax-q.bytes, h.spareBytes)
	}
	return h.spaceBytes
}

// appendPartsLocked stores each update of a mutation as a separate hint. An update gets no hint if its table's
// gc_grace_seconds is 0; the result is then false.
func (h *Hints) appendPartsLocked(q *queue, state *meta.State, r record, now time.Time) (all bool) {
	all = true
	for m := row.ReadMutation(r.mutation); ; {
		update, ok := m.Next()
		if !ok {
			return all
		}
		part := row.AppendMutation(nil, update)
		switch g := gcGraces(state, part); {
		case g.count == 0:
		case g.least == 0:
			h.missedLocked(q, state, part, now)
			all = false
		default:
			h.appendLocked(q, record{r.created, r.epoch, g.least, part}, state.Epoch, now)
		}
	}
}

// appendLocked adds a hint whose target is one of its replicas in the given epoch.
func (h *Hints) appendLocked(q *queue, r record, epoch meta.Epoch, now time.Time) {
	q.noteAddressLocked(epoch)
	if len(q.buffer) == 0 {
		q.earliestBuffered = r.began()
	}
	q.earliestBuffered = q.earliestBuffered.Earliest(r.began())
	q.buffer = appendRecord(q.buffer, r)
	size := r.size()
	if q.bytes == 0 {
		h.dirty = true // see mayLoseHintsLocked
	}
	if q.bytes == q.keptBytes {
		q.waitingSince = now.UnixMilli()
	}
	q.bytes += size
	q.added += size
	h.spaceBytes -= size
	h.spareBytes -= size
	h.buffered += size
	if q.oldest == 0 {
		q.oldest = r.created
	}
	q.newest = max(q.newest, r.created)
}

// wakeBytes is the size at which a queue's buffer is written to disk at once, without waiting for the next periodic
// flush.
const wakeBytes = 256 << 10

// isPaxosTable reports whether t is system.paxos, the only table of that keyspace that gets hints. The commit of a
// lightweight transaction includes rows of system.paxos. Those rows are ignored when a hint's expiry is computed, and
// are not delivered without the update of the user's table.
func isPaxosTable(t *schema.Table) bool { return t.Keyspace == "system" }

// graces summarizes the gc_grace_seconds of a mutation's tables, ignoring tables that no longer exist.
type graces struct {
	least, most uint32
	count       int
}

func gcGraces(s *meta.State, mutation []byte) (g graces) {
	m := row.ReadMutation(mutation)
	for update, ok := m.Next(); ok; update, ok = m.Next() {
		id, _, err := row.PeekUpdate(update)
		if err != nil {
			return graces{}
		}
		if t := s.Schema.Table(id); t != nil && !isPaxosTable(t) {
			seconds := uint32(math.MaxUint32) // the hint is dropped only once a repair has covered it
			if lifetime, expires := s.PurgePolicy(t).LateWriteLifetime(); expires {
				seconds = uint32(lifetime)
			}
			if g.count == 0 || seconds < g.least {
				g.least = seconds
			}
			g.most = max(g.most, seconds)
			g.count++
		}
	}
	return g
}

// missedLocked marks a node as needing a repair of a mutation's tables.
func (h *Hints) missedLocked(q *queue, state *meta.State, mutation []byte, now time.Time) {
	m := row.ReadMutation(mutation)
	for update, ok := m.Next(); ok; update, ok = m.Next() {
		if id, _, err := row.PeekUpdate(update); err == nil {
			if t := state.Schema.Table(id); t == nil || !isPaxosTable(t) {
				h.markLocked(q, id, now)
			}
		}
	}
}

// markLocked marks a node as needing a repair of a table, or of all tables if id is zero.
func (h *Hints) markLocked(q *queue, id schema.TableID, now time.Time) {
	q.lastMissed = now.UnixMilli()
	if id == (schema.TableID{}) {
		q.lastLost = q.lastMissed
	}
	if _, ok := q.missed[id]; ok || len(q.missed) >= missedMax {
		return
	}
	if q.missed == nil {
		q.missed = make(map[schema.TableID]int64)
	}
	q.missed[id] = now.UnixMilli()
	h.dirty = true
}

// NoteLoss records that this node itself has lost writes and needs a repair of all tables.
func (h *Hints) NoteLoss() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.markLocked(h.queueLocked(h.opts.Self), schema.TableID{}, h.opts.Now())
}

// missedMax limits the number of tables recorded for one node.
const missedMax = 1 << 16

// Repaired records that a node has received all writes to a table from before the given time. If the node has missed no
// writes since then, it no longer needs a repair of that table.
func (h *Hints) Repaired(host helenus.HostID, id schema.TableID, before time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if q := h.findLocked(host); q != nil && q.lastMissedOf(id) < before.UnixMilli() {
		delete(q.missed, id)
		h.dirty = true
	}
}

// Forget deletes the hints for the given nodes, or for all nodes if none is given. A node that had hints is marked as
// needing a repair.
func (h *Hints) Forget(hosts ...helenus.HostID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, q := range h.queues {
		if len(hosts) == 0 || slices.Contains(hosts, q.host) {
			if q.bytes > 0 {
				h.markLocked(q, schema.TableID{}, h.opts.Now())
			}
			h.buffered -= int64(len(q.buffer))
			q.buffer = q.buffer[:0]
			q.skipLocked()
			h.dirty = true
		}
	}
}

// HostStats describes the hints for one node.
type HostStats struct {
	Host       helenus.HostID
	Bytes      int64
	Segments   int
	Oldest     time.Time // zero if there are no hints
	Newest     time.Time
	DownSince  time.Time // zero unless it is known to be down
	Delivering bool
	// Missed lists the tables that need a repair because the node missed a write for which there is no hint. The zero
	// id stands for all tables.
	Missed []MissedTable
	// Rejected lists the tables for which the node rejects hints. Those hints are kept and sent again.
	Rejected []RejectedTable
}

// RejectedTable is a table for which a node rejects hints.
type RejectedTable struct {
	Table  schema.TableID
	Since  time.Time
	Reason string // the node's latest error
}

// MissedTable is a table that needs a repair on a node, with the time of the first missed write.
type MissedTable struct {
	Table schema.TableID
	Since time.Time
	// Last is no earlier than the latest missed write. It is not stored, so after a restart it is the start time.
	Last time.Time
}

// Hosts returns the state of all queues, sorted by host id.
func (h *Hints) Hosts() []HostStats {
	h.mu.Lock()

	defer h.mu.Unlock()
	out := make([]HostStats, 0, len(h.queues))
	for _, q := range h.queues {
		f := HostStats{
			Host:       q.host,
			Bytes:      q.bytes,
			Segments:   len(q.segments),
			Oldest:     milli(q.oldest),
			DownSince:  milli(q.downSince),
			Delivering: q.delivering,
		}
		if q.oldest != 0 {
			f.Newest = milli(q.newest)
		}

		for id, since := range q.missed {
			f.Missed = append(f.Missed, MissedTable{id, milli(since), milli(q.lastMissedOf(id))})
		}
		slices.SortFunc(f.Missed, func(a, b MissedTable) int { return slices.Compare(a.Table[:], b.Table[:]) })

		for id, t := range q.keptTables {
			if t.rejectedSince != 0 {
				f.Rejected = append(f.Rejected, RejectedTable{id, milli(t.rejectedSince), t.reason})
			}
		}
		slices.SortFunc(f.Rejected, func(a, b RejectedTable) int { return slices.Compare(a.Table[:], b.Table[:]) })

		out = append(out, f)
	}
	return out
}

func milli(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

// Batches is this node's batchlog.
type Batches interface {
	// LowerRepairs returns a change for each repair, after which that repair admits the stored batches. It does no I/O.
	LowerRepairs(repairs []meta.Repair) []meta.LowerRepair
	// HandOver stores a hint of this node, which is leaving, in the batchlog of nodes that stay, and calls done once.
	HandOver(mutation []byte, began meta.WriteStart, done func(error))
}

// Connect adds the batchlog. It belongs to the coordinator, which stores hints and is therefore created later. Call it
// before Run.
func (h *Hints) Connect(batches Batches) { h.batches = batches }
