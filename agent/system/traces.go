package system

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"sync"
	"time"

	"helenus"
	"helenus/store/row"
)

// Limits on retained traces: sessions, events per session, and events in total (a few MiB).
const (
	traceCountMax  = 1000
	traceEventMax  = 1000
	traceEventsMax = 20_000
)

// Traces holds the most recent traces for system_traces. They are kept in memory only, since a trace is usually read
// right away or never. A session ID encodes the node that holds it, so that other nodes can forward reads there.
type Traces struct {
	mu    sync.Mutex
	byID  map[[16]byte]*Trace
	order [][16]byte     // oldest first
	kept  int            // total events retained
	ticks uint64         // time of the latest event ID, to keep IDs strictly increasing
	node  netip.AddrPort // this node's internode address
	now   func() time.Time
	ttl   time.Duration
}

// NewTraces returns an empty trace store. node is this node's internode address. With a ttl of 0, traces are kept until
// the size limits evict them.
func NewTraces(node netip.AddrPort, now func() time.Time, ttl time.Duration) *Traces {
	return &Traces{byID: make(map[[16]byte]*Trace), node: node, now: now, ttl: ttl}
}

// expireLocked evicts expired traces. It then evicts the oldest traces until there are at most sessionLimit sessions
// and at most traceEventsMax events.
func (t *Traces) expireLocked(sessionLimit int) {
	now, n := t.now(), 0
	for _, id := range t.order {
		tr := t.byID[id]
		if len(t.order)-n <= sessionLimit && t.kept <= traceEventsMax &&
			(t.ttl <= 0 || now.Sub(tr.session.Started) < t.ttl) {
			break
		}
		t.kept -= len(tr.events)
		tr.forgotten = true
		delete(t.byID, id)
		n++
	}
	t.order = slices.Delete(t.order, 0, n)
}

// Session describes a traced request.
type Session struct {
	ID         [16]byte
	Client     netip.Addr
	Owner      string // the role that sent the request, as in row.Command.Viewer; empty if there is none
	Command    string // QUERY, PREPARE, EXECUTE, BATCH
	Request    string // such as "Execute CQL3 query"
	Parameters map[string]string
	Started    time.Time
}

// Trace is one traced request. It is safe for concurrent use.
type Trace struct {
	owner   *Traces
	session Session
	micros  int // duration; -1 until Finish
	events  []traceEvent
	// forgotten is set once the trace is evicted. Its request may still be running.
	forgotten bool
}

type traceEvent struct {
	id       [16]byte
	activity string
	micros   int
	thread   string
}

// Start begins a trace.
func (t *Traces) Start(s Session) *Trace {
	tr := &Trace{owner: t, session: s, micros: -1}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.expireLocked(traceCountMax - 1)
	t.byID[s.ID] = tr
	t.order = append(t.order, s.ID)
	return tr
}

// Event records an activity at the given time.
func (tr *Trace) Event(now time.Time, activity string) {
	tr.owner.mu.Lock()
	defer tr.owner.mu.Unlock()
	if tr.forgotten || len(tr.events) == traceEventMax {
		return
	}
	tr.owner.kept++
	tr.owner.ticks = max(tr.owner.ticks+1, ticks(now))
	tr.events = append(tr.events, traceEvent{id: timeUUID(tr.owner.ticks), activity: activity,
		micros: int(now.Sub(tr.session.Started).Microseconds()), thread: "query"})
}

// Finish records the request's duration. Drivers poll for it to learn that the trace is complete.
func (tr *Trace) Finish(now time.Time) {
	tr.owner.mu.Lock()
	defer tr.owner.mu.Unlock()
	tr.micros = int(now.Sub(tr.session.Started).Microseconds())
}

// visibleLocked returns the IDs of the traces that belong to viewer, or of all traces if viewer is empty.
func (t *Traces) visibleLocked(viewer string) [][16]byte {
	t.expireLocked(traceCountMax)
	return slices.DeleteFunc(slices.Clone(t.order), func(id [16]byte) bool {
		return viewer != "" && t.byID[id].session.Owner != viewer
	})
}

func (t *Traces) sessions(viewer string) (out []Record) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range t.visibleLocked(viewer) {
		tr := t.byID[id]
		rec := Record{"session_id": id, "client": tr.session.Client, "command": tr.session.Command,
			"coordinator": t.node.Addr(), "coordinator_port": int(t.node.Port()), "parameters": tr.session.Parameters,
			"request": tr.session.Request, "started_at": tr.session.Started}
		if tr.micros >= 0 {
			rec["duration"] = tr.micros
		}
		out = append(out, rec)
	}
	return out
}

func (t *Traces) events(viewer string) (out []Record) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, id := range t.visibleLocked(viewer) {
		for _, e := range t.byID[id].events {
			out = append(out, Record{
				"session_id":     id,
				"event_id":       e.id,
				"activity":       e.activity,
				"source":         t.node.Addr(),
				"source_port":    int(t.node.Port()),
				"source_elapsed": e.micros,
				"thread":         e.thread,
			})
		}
	}
	return out
}

// SessionNode returns the last 8 bytes of a session ID, for types.TimeUUIDFromMicros: two random bytes and the last six
// bytes of the host ID. The multicast bit is set to show that it is not a MAC address (RFC 9562, 6.10).
func SessionNode(self helenus.HostID, random [2]byte) (node [8]byte) {
	copy(node[:], random[:])
	copy(node[2:], self[10:])
	node[2] |= 1
	return node
}

// holder returns the member that created a session.
func (t *Tables) holder(session []byte) (helenus.HostID, bool) {
	for _, n := range t.env.State().Nodes {
		if node := SessionNode(n.HostID, [2]byte{}); len(session) == 16 && [6]byte(session[10:]) == [6]byte(node[2:]) {
			return n.HostID, true
		}
	}
	return helenus.HostID{}, false
}

// NodeOf returns the member that holds the trace selected by cmd. It returns false if cmd does not read a single trace
// or if this node holds it.
func (t *Tables) NodeOf(cmd *row.Command) (helenus.HostID, bool) {
	if t.env.Traces == nil || cmd.Table.Keyspace != "system_traces" || len(cmd.Keys) != 1 {
		return helenus.HostID{}, false
	}
	id, ok := t.holder(cmd.Keys[0].Bytes)
	return id, ok && id != t.env.Self
}

// ticks converts t to a time UUID timestamp: 100 ns intervals since 1582-10-15.
func ticks(t time.Time) uint64 {
	const epochOffset = 0x01B21DD213814000 // ticks at the Unix epoch
	return uint64(t.UnixMicro())*10 + epochOffset
}

// timeUUID returns a version 1 UUID that is unique only by its timestamp.
func timeUUID(ticks uint64) (id [16]byte) {
	binary.BigEndian.PutUint32(id[0:], uint32(ticks))
	binary.BigEndian.PutUint16(id[4:], uint16(ticks>>32))
	binary.BigEndian.PutUint16(id[6:], uint16(ticks>>48)&0x0fff|0x1000)
	id[8] = 0x80
	return id
}
