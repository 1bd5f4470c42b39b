package replication

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/test/peer"
	"helenus/internal/test/testenv"
)

const errorTableHeader = `# What Cassandra %s responds while replicas fail. TestPeerErrors writes this file.
#
# Columns: the health of the two replicas other than the coordinator, the statement, its consistency level, and every
# outcome that was seen. An outcome has the level that the error names, and received (or alive) / required replicas.
`

// recordedRounds is how often the requests are sent during each outage, to see the outcomes of Cassandra's races.
const recordedRounds = 3

// TestPeerErrors records errorTableFile from three Cassandra nodes, which takes about five minutes:
//
//	HELENUS_WITH=cassandra go test ./internal/test/sim/replication -run TestPeerErrors -rewrite -timeout 30m -v
//
// Some outcomes are races, so two recordings can differ. Use an idle machine, and review the difference.
func TestPeerErrors(t *testing.T) {
	if !testenv.Rewrite() {
		t.Skip("records the table only with -rewrite")
	}
	c := startPeerCluster(t)
	c.exec("CREATE KEYSPACE ks WITH replication = {'class': 'NetworkTopologyStrategy', 'datacenter1': 3}")
	c.exec(errorSchema()...)
	c.exec(errorData()...)
	table := newErrorTable()
	for _, o := range outages {
		c.recoverFor(o)
		c.warmUp(table)
		c.cause(o)
		for range recordedRounds {
			if err := table.sendRound(c.conn, o); err != nil {
				t.Fatal(err)
			}
		}
		if got := c.probe(helenus.All); strings.HasPrefix(got, "Unavailable") && got != unavailableDuring(o) {
			t.Fatalf("%s: a replica was marked down during the recording: %s", o, got)
		}
		t.Logf("recorded %s", o)
	}
	text := fmt.Sprintf(errorTableHeader, peer.Release) + table.String()
	if err := os.WriteFile(errorTableFile, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// peerCluster is three Cassandra nodes.
type peerCluster struct {
	t        *testing.T
	conn     *client.Conn      // to the coordinator
	replicas []*peer.Cassandra // the other two nodes
	current  outage
}

func startPeerCluster(t *testing.T) *peerCluster {
	// With a rack the snitch prefers the coordinator's own replica, as in production. Each request holds a thread.
	opt := peer.Options{Rack: "rack1", YAML: "native_transport_max_threads: 512\ncas_contention_timeout: 3s\n"}
	for name, value := range errorSettings {
		opt.YAML += name + ": " + value + "\n"
	}
	opt.Seed = peer.Start(t, opt)
	c := &peerCluster{t: t, current: outage{healthy, healthy}}
	for range c.current {
		node := peer.Start(t, opt)
		t.Cleanup(node.Kill) // a paused node would not stop
		c.replicas = append(c.replicas, node)
	}
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", addr)
	}
	conn, err := client.Connect(t.Context(), net.JoinHostPort(opt.Seed.Address(), "9042"), client.Config{Dial: dial})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	c.conn = conn
	return c
}

// exec runs statements at ALL. It retries them, because the other nodes may not have a new table yet.
func (c *peerCluster) exec(texts ...string) {
	for _, text := range texts {
		c.await(text, "ok", func() string { return c.outcome(text, helenus.All) })
	}
}

func (c *peerCluster) outcome(text string, level helenus.Consistency) string {
	req := c.conn.QueryRequest(text)
	req.Params.Consistency = level
	_, err := c.conn.Do(c.t.Context(), req)
	return outcomeOf(err)
}

func (c *peerCluster) probe(level helenus.Consistency) string {
	return c.outcome("SELECT * FROM ks.fixed WHERE sai = 1", level)
}

// await polls until get returns want.
func (c *peerCluster) await(what, want string, get func() string) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	deadline := time.Now().Add(3 * time.Minute)
	for got := get(); got != want; got = get() {
		if now := <-ticker.C; now.After(deadline) {
			c.t.Fatalf("%s: %s, want %s", what, got, want)
		}
	}
}

// recoverFor brings all replicas back, except for dead ones that the next outage needs down.
func (c *peerCluster) recoverFor(next outage) {
	for i, node := range c.replicas {
		switch {
		case c.current[i] == paused:
			c.signal(node, syscall.SIGCONT)
			c.current[i] = healthy
		case c.current[i] != healthy && next[i] != down:
			node.Restart(c.t)
			c.current[i] = healthy
		}
	}
}

// warmUp sends a round whose outcomes are discarded, if all replicas are up. A JVM that has just started, or that has
// a backlog after a pause, could miss a timeout although it counts as healthy.
func (c *peerCluster) warmUp(table *errorTable) {
	if c.current != (outage{healthy, healthy}) {
		return
	}
	c.await("a read from all replicas", "ok", func() string { return c.probe(helenus.All) })
	discarded := newErrorTable()
	discarded.keysUsed = table.keysUsed
	for range recordedRounds {
		if err := discarded.sendRound(c.conn, c.current); err != nil {
			c.t.Fatal(err)
		}
	}
	table.keysUsed = discarded.keysUsed
}

// cause starts an outage. The undetected failures come last, so that they stay undetected for as long as possible.
func (c *peerCluster) cause(o outage) {
	for i, node := range c.replicas {
		if o[i] == down {
			node.Kill()
		}
	}
	if slices.Contains(o[:], down) {
		c.await("marking replicas down", unavailableDuring(o), func() string { return c.probe(helenus.All) })
	}
	for i, node := range c.replicas {
		switch o[i] {
		case killed:
			node.Kill()
		case paused:
			c.signal(node, syscall.SIGSTOP)
		}
	}
	c.current = o
}

func (c *peerCluster) signal(node *peer.Cassandra, s syscall.Signal) {
	if err := syscall.Kill(node.PID(), s); err != nil {
		c.t.Fatal(err)
	}
}

// unavailableDuring returns the outcome at ALL while exactly the outage's down replicas are marked down.
func unavailableDuring(o outage) string {
	alive := 1
	for _, h := range o {
		if h != down {
			alive++
		}
	}
	return outcomeOf(helenus.Unavailable(helenus.All, 3, alive))
}
