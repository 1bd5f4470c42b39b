package clients

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/test/testagent"
)

// eventWatchers checks the protocol events of every node, with one registered connection per node.
type eventWatchers struct {
	r  *ring
	at []*eventWatcher
}

// eventWatcher records the events of one connection.
type eventWatcher struct {
	m    *member
	conn *client.Conn
	want []string

	mu       sync.Mutex // guards what follows
	received []string
	early    []string // UP events for nodes that were not serving yet
}

var anAddress = regexp.MustCompile(`\d+\.\d+\.\d+\.\d+`)

// open starts recording a node's events.
func (e *eventWatchers) open(m *member) {
	t := e.r.t
	t.Helper()
	conn, err := m.connect(t.Context())
	if err == nil {
		err = conn.Register(t.Context(), proto.EventTopology, proto.EventStatus, proto.EventSchema)
	}
	if err != nil {
		t.Fatalf("register at node %d: %v", m.number, err)
	}
	one := &eventWatcher{m: m, conn: conn}
	e.at = append(e.at, one)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for event := range conn.Events() {
			one.record(t, &event)
		}
	}()
	t.Cleanup(func() {
		conn.Close()
		<-done
	})
}

// forgetStart discards the events of the cluster's startup, which race with opening the connections.
func (e *eventWatchers) forgetStart() {
	t := e.r.t
	t.Helper()
	// A node announces a peer once the peer serves clients and is up. Gossip can bring the first before the second.
	e.r.awaitAllUp()
	for _, one := range e.at {
		testagent.Eventually(t, fmt.Sprintf("node %d to see that all nodes serve", one.m.number), func() string {
			var seen report.GossipInfo
			if err := one.m.get(t.Context(), "gossip", &seen); err != nil {
				return err.Error()
			}
			ready := 0
			for _, n := range seen.Nodes {
				if slices.ContainsFunc(n.States, func(s report.GossipState) bool {
					return s.Name == "RPC_READY" && s.Value == "true"
				}) {
					ready++
				}
			}
			if ready < len(e.r.members) {
				return fmt.Sprintf("%d of %d", ready, len(e.r.members))
			}
			return ""
		})
	}
	// Wait between the two: a node that learns both changes at once sends no event.
	e.r.members[0].query("CREATE KEYSPACE start WITH replication = {'class': 'SimpleStrategy', " +
		"'replication_factor': 1}")
	e.forgetUntil("CREATED KEYSPACE start")
	e.r.members[0].query("DROP KEYSPACE start")
	e.forgetUntil("DROPPED KEYSPACE start")
}

// forgetUntil waits until every node has sent an event, and discards everything received so far.
func (e *eventWatchers) forgetUntil(event string) {
	t := e.r.t
	t.Helper()
	for _, one := range e.at {
		testagent.Eventually(t, fmt.Sprintf("node %d to send %s", one.m.number, event), func() string {
			one.mu.Lock()
			defer one.mu.Unlock()
			if !slices.Contains(one.received, event) {
				return fmt.Sprintf("received %q", one.received)
			}
			one.received = nil
			return ""
		})
	}
}

// record records an event. For UP it also checks that the node serves.
func (e *eventWatcher) record(t *testing.T, event *proto.Event) {
	text := fmt.Sprintf("%s %s", event.Change, event.Node.Addr())
	if event.Type == proto.EventSchema {
		s := &event.Schema
		text = fmt.Sprintf("%s %s %s", s.Change, s.Target, strings.Trim(s.Keyspace+"."+s.Name, "."))
	}
	var early string
	if event.Change == "UP" {
		early = e.serves(t, event.Node.String())
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.received = append(e.received, text)
	if early != "" {
		e.early = append(e.early, early)
	}
}

// serves connects to a node that was reported as up. It returns "" on success, and otherwise the problem.
func (e *eventWatcher) serves(t *testing.T, address string) string {
	for _, m := range e.m.r.members {
		if !strings.HasPrefix(address, m.native+":") {
			continue
		}
		if why := m.unready(t.Context()); why != "" {
			return fmt.Sprintf("node %d sent UP for node %d: %s", e.m.number, m.number, why)
		}
		c, err := m.connect(t.Context())
		if err != nil {
			return fmt.Sprintf("node %d sent UP for node %d: %v", e.m.number, m.number, err)
		}
		c.Close()
	}
	return ""
}

// shut drops the watchers of a node that has exited.
func (e *eventWatchers) shut(m *member) {
	e.at = slices.DeleteFunc(e.at, func(one *eventWatcher) bool { return one.m == m })
}

// want waits for these events from every node, and checks that they are the only ones since the last call.
func (e *eventWatchers) want(t *testing.T, events ...string) {
	t.Helper()
	for _, one := range e.at {
		one.want = append(one.want, events...)
		var heard, early []string
		testagent.Eventually(t, fmt.Sprintf("%q at node %d", events, one.m.number), func() string {
			one.mu.Lock()
			heard, early = slices.Clone(one.received), slices.Clone(one.early)
			one.mu.Unlock()
			if so := e.r.numbered(heard); len(so) < len(one.want) && slices.Equal(so, one.want[:len(so)]) {
				return fmt.Sprintf("received %q", so)
			}
			return ""
		})
		if heard := e.r.numbered(heard); !slices.Equal(heard, one.want) || len(early) > 0 ||
			one.conn.EventsMissed() > 0 {
			t.Errorf("node %d sent\n%q, want\n%q; %d missed; %q", one.m.number, heard, one.want,
				one.conn.EventsMissed(), early)
		}
	}
}

func (r *ring) numbered(events []string) []string {
	var out []string
	for _, event := range events {
		out = append(out, r.named(event))
	}
	return out
}
