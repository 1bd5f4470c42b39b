package query

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/proto"
)

// agents are the helenus-agents of TestRandomStatements: one, or a cluster. The nodes of a cluster
// take the requests in turns, at levels that overlap, so that a client cannot tell them
// from one. Who was killed stays away for some requests.
type agents struct {
	t       *testing.T
	nodes   []*process
	clients []*versions
	turn    int // whose clients ask next
	down    int // who was killed; -1: nobody
	since   int // requests

	keyspace string
}

// awayFor is how many requests a killed node misses.
const awayFor = 20

func newAgents(t *testing.T, binary, keyspace string, count int) *agents {
	r := &agents{t: t, nodes: startProcesses(t, binary, count), down: -1, keyspace: keyspace}
	for _, n := range r.nodes {
		r.clients = append(r.clients, &versions{t: t, addr: n.cql, by: make(map[proto.Version]*peerTarget)})
	}
	open(t, r, keyspace)
	if count > 1 {
		text := fmt.Sprintf("ALTER KEYSPACE %s WITH replication = {'class': 'SimpleStrategy', "+
			"'replication_factor': %d}", keyspace, min(count, *randomRF))
		if got := r.do(ask{text: text, cl: helenus.One}); got.err != nil {
			t.Fatal(got.err)
		}
	}
	for _, c := range r.clients {
		c.forget()
		c.keyspace = keyspace
	}
	return r
}

// level keeps to levels whose replicas overlap, and that can be met without one node.
func (r *agents) level(a *ask) {
	if len(r.nodes) > 1 && a.cl != helenus.Serial && a.cl != helenus.LocalSerial {
		a.cl = helenus.Quorum
	}
}

// do implements target. What was prepared is known to the node that prepared it.
func (r *agents) do(a ask) answer {
	changes := changesSchema(a.text)
	if r.down >= 0 {
		if r.since++; r.since > awayFor || changes {
			r.back()
		}
	}
	if a.verb != VerbExecute {
		r.turn = (r.turn + 1) % len(r.nodes)
	}
	if r.turn == r.down {
		r.turn = (r.turn + 1) % len(r.nodes)
	}
	got := r.clients[r.turn].do(a)
	if changes && len(r.nodes) > 1 {
		r.agree()
	}
	return got
}

func changesSchema(text string) bool {
	word, _, _ := strings.Cut(strings.TrimSpace(text), " ")
	switch strings.ToUpper(word) {
	case "CREATE", "ALTER", "DROP", "TRUNCATE":
		return true
	}
	return false
}

// agree waits until all nodes have the same schema, as drivers do.
func (r *agents) agree() {
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(time.Minute); ; <-tick.C {
		seen := map[string]bool{}
		for _, c := range r.clients {
			got := c.do(ask{text: "SELECT schema_version FROM system.local", cl: helenus.One})
			if got.err != nil {
				r.t.Fatal(got.err)
			}
			seen[string(got.rows[0][0])] = true
		}
		if len(seen) == 1 {
			return
		}
		if time.Now().After(deadline) {
			r.t.Fatal("the nodes do not agree about the schema after a minute")
		}
	}
}

// back starts the node that was killed.
func (r *agents) back() {
	r.nodes[r.down].start()
	r.clients[r.down].forget()
	r.down = -1
}

// maintain does what an agent is notified.
func (r *agents) maintain(what string) {
	n := (r.turn + 1) % len(r.nodes)
	if r.down >= 0 {
		r.back()
	}
	switch what {
	case agentFlush:
		r.nodes[n].tell("/flush", r.keyspace)
	case agentCompact:
		r.nodes[n].tell("/compact", r.keyspace)
	case agentKill:
		r.nodes[n].kill()
		r.down, r.since = n, 0
		if min(len(r.nodes), *randomRF) < 3 { // no quorum without it
			r.back()
		}
	}
}
