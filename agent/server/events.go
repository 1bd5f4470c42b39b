package server

import (
	"bytes"
	"context"
	"slices"

	"helenus"
	"helenus/internal/cql/proto"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/ring"
)

// eventBits is the set of event types that a connection registered for.
type eventBits uint32

const (
	topologyEvents eventBits = 1 << iota
	statusEvents
	schemaEvents
)

func eventBitOf(t proto.EventType) (eventBits, bool) {
	switch t {
	case proto.EventTopology:
		return topologyEvents, true
	case proto.EventStatus:
		return statusEvents, true
	case proto.EventSchema:
		return schemaEvents, true
	}
	return 0, false
}

// watch compares each new snapshot of the cluster with the previous one and pushes the differences as events to the
// registered connections. It also ends the connections of dropped roles.
func (s *Server) watch(ctx context.Context) {
	seen := s.clusterSnapshot()
	for {
		// Get the channels before taking the snapshot, so that a change between the two is not missed.
		state := s.opts.State.Changed()
		var peers <-chan struct{}
		if s.opts.Peers != nil {
			peers = s.opts.Peers.Changed()
		}

		now := s.clusterSnapshot()
		if now.state.Roles != seen.state.Roles {
			s.endRevoked(ctx)
		}

		for _, e := range ddl.Diff(seen.state.Schema, now.state.Schema) {
			s.push(schemaEvents, &proto.Event{Type: proto.EventSchema,
				Schema: proto.SchemaChange{
					Change:   e.Change,
					Target:   e.Target,
					Keyspace: e.Keyspace,
					Name:     e.Name,
					Args:     e.Args,
				}})
		}

		for _, e := range seen.nodeEvents(now) {
			bit := statusEvents
			if e.Type == proto.EventTopology {
				bit = topologyEvents
			}
			s.push(bit, &e)
		}
		seen = now

		select {
		case <-ctx.Done():
			return
		case <-state:
		case <-peers:
		}
	}
}

// clusterSnapshot is a snapshot of the cluster state that is visible to clients.
type clusterSnapshot struct {
	state *meta.State
	nodes []peer     // sorted by host ID; excludes this node and joining nodes
	self  *meta.Node // nil while this node is joining
}

type peer struct {
	*meta.Node
	serving int64 // see Peers.Serving
	// unannounced marks a new node that has not served yet. As in Cassandra, its NEW_NODE waits until it does, because
	// drivers connect at once and would be refused.
	unannounced bool
}

func (s *Server) clusterSnapshot() clusterSnapshot {
	p := clusterSnapshot{state: s.opts.State.State()}
	if s.opts.Peers == nil {
		return p
	}
	for _, n := range s.opts.Peers.NodesForClients(p.state) {
		switch {
		case n.State == ring.Joining:
		case n.HostID == s.opts.Self:
			p.self = n
		default:
			p.nodes = append(p.nodes, peer{Node: n, serving: s.opts.Peers.Serving(n.HostID)})
		}
	}
	return p
}

func (sn clusterSnapshot) find(id helenus.HostID) (peer, bool) {
	i, ok := slices.BinarySearchFunc(sn.nodes, id,
		func(n peer, id helenus.HostID) int { return bytes.Compare(n.HostID[:], id[:]) })
	if !ok {
		return peer{}, false
	}
	return sn.nodes[i], true
}

// nodeEvents returns the events that describe the difference between v, the previous snapshot of the cluster, and the
// current snapshot. They are in the order that drivers expect: NEW_NODE before UP, and DOWN before REMOVED_NODE.
// It marks the unannounced nodes in now.
func (sn clusterSnapshot) nodeEvents(now clusterSnapshot) []proto.Event {
	var out []proto.Event
	add := func(kind proto.EventType, change string, n *meta.Node) {
		out = append(out, proto.Event{Type: kind, Change: change, Node: n.Native})
	}

	for _, old := range sn.nodes {
		n, stays := now.find(old.HostID)
		// A node may restart between two snapshots. Its connections are lost, so report DOWN anyway.
		if old.serving != 0 && !(stays && n.serving == old.serving) {
			add(proto.EventStatus, "DOWN", old.Node)
		}
		if !stays {
			add(proto.EventTopology, "REMOVED_NODE", old.Node)
		}
	}

	for i, n := range now.nodes {
		old, known := sn.find(n.HostID)
		switch isNew := !known || old.unannounced; {
		case isNew && n.serving == 0:
			now.nodes[i].unannounced = true
		case isNew:
			add(proto.EventTopology, "NEW_NODE", n.Node)
		case !slices.Equal(old.Tokens, n.Tokens):
			add(proto.EventTopology, "MOVED_NODE", n.Node)
		}
		if n.serving != 0 && !(known && n.serving == old.serving) {
			add(proto.EventStatus, "UP", n.Node)
		}
	}

	// A driver gets events from only one node, which must therefore report its own move too.
	if sn.self != nil && now.self != nil && !slices.Equal(sn.self.Tokens, now.self.Tokens) {
		add(proto.EventTopology, "MOVED_NODE", now.self)
	}
	return out
}

func (s *Server) push(bit eventBits, e *proto.Event) {
	for _, c := range s.registered(bit) {
		c.push(e)
	}
}

func (c *conn) push(e *proto.Event) {
	body := proto.AppendEvent(nil, c.version, e)
	c.mu.Lock()
	deaf := c.unreadLocked() > c.server.opts.InFlightBytes
	if !deaf {
		c.appendLocked(proto.Header{Version: c.version, Response: true, Stream: proto.EventStream, Op: proto.OpEvent},
			body, nil)
		c.wakeWriterLocked()
	}
	c.mu.Unlock()
	// Disconnect a client that missed an event, or it would never learn of the change. Drivers reload all metadata when
	// they reconnect.
	if deaf {
		c.close()
	}
}
