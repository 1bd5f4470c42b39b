//go:build linux

package e2e

import (
	"context"
	"net"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/test/peer"
	"helenus/internal/test/testenv"
)

func (l *lab) address(i int) string { return l.nodes[i].host }

func (l *lab) connect(ctx context.Context, i int) (*client.Conn, error) {
	return l.nodes[i].connect(ctx)
}

func (l *lab) kill(i int)   { l.nodes[i].kill() }
func (l *lab) pause(i int)  { l.nodes[i].pause() }
func (l *lab) resume(i int) { l.nodes[i].resume() }
func (l *lab) cut(i int)    { l.cutOff(l.nodes[i]) }
func (l *lab) join(i int)   { l.bringBack(l.nodes[i]) }

func (l *lab) start(nodes []int) {
	var all []*process
	for _, i := range nodes {
		all = append(all, l.nodes[i])
	}
	startAll(all)
}

func (l *lab) keepHints(on bool) {
	for _, p := range l.nodes {
		if p.cmd == nil {
			continue
		}
		if err := p.call("/hints/settings", report.HintChange{Enabled: &on}, &report.HintSettings{}); err != nil {
			l.t.Fatal(err)
		}
	}
}

func (l *lab) hintsLeft() bool {
	return slices.ContainsFunc(l.nodes, func(p *process) bool { return p.cmd != nil && p.keepsHints() })
}

func (l *lab) compact(i int, keyspace string) {
	var done report.Job
	err := l.nodes[i].call("/flush", report.TablesRequest{Keyspace: keyspace}, &report.Empty{})
	if err == nil {
		err = l.nodes[i].call("/compact", report.TablesRequest{Keyspace: keyspace}, &done)
	}
	if err != nil {
		l.t.Fatal(err)
	}
	eventually(l.t, "compacted", func() bool {
		return l.nodes[i].call("/jobs/"+done.ID, nil, &done) == nil && done.State == report.Done
	})
}

func (l *lab) allServe(i int) bool {
	var known report.GossipInfo
	if err := l.nodes[i].call("/gossip", nil, &known); err != nil {
		l.t.Fatal(err)
	}
	return !slices.ContainsFunc(known.Nodes, func(n report.GossipNode) bool {
		return !slices.ContainsFunc(n.States, func(s report.GossipState) bool {
			return s.Name == "RPC_READY" && s.Value == "true"
		})
	})
}

// control is three real Cassandra nodes on loopback addresses. They cannot be partitioned, so cut pauses the node
// instead, which looks the same to its peers.
type control struct {
	t     *testing.T
	nodes []*peer.Cassandra
	down  map[int]bool // killed or paused
}

// TestScenariosOnCassandra runs the same scenarios on Cassandra.
func TestScenariosOnCassandra(t *testing.T) {
	runScenarios(t, newControl(t), scenarioFiles(t))
}

// usualTimeouts are Cassandra's defaults, since the scenarios depend on requests timing out.
const usualTimeouts = "read_request_timeout: 5s\nrange_request_timeout: 10s\nwrite_request_timeout: " +
	"2s\ncounter_write_request_timeout: 5s\ncas_contention_timeout: 1800ms\nrequest_timeout: 10s\n"

func newControl(t *testing.T) *control {
	t.Helper()
	testenv.NeedSoak(t)
	c := &control{t: t, down: map[int]bool{}}
	for _, at := range racks("datacenter1", 3) {
		opt := peer.Options{Rack: at.rack,
			YAML: "phi_convict_threshold: 5\ndynamic_snitch: false\nhints_flush_period: " + hintsFlushed.String() +
				"\n" + usualTimeouts}
		if len(c.nodes) > 0 {
			opt.Seed = c.nodes[0]
		}
		c.nodes = append(c.nodes, peer.Start(t, opt))
	}
	return c
}

func (c *control) address(i int) string { return c.nodes[i].Address() }

func (c *control) connect(ctx context.Context, i int) (*client.Conn, error) {
	return client.Connect(ctx, net.JoinHostPort(c.address(i), "9042"),
		client.Config{Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}})
}

func (c *control) signal(i int, s syscall.Signal) {
	c.t.Helper()
	if err := syscall.Kill(c.nodes[i].PID(), s); err != nil {
		c.t.Fatal(err)
	}
}

func (c *control) pause(i int) {
	c.signal(i, syscall.SIGSTOP)
	c.down[i] = true
}

func (c *control) resume(i int) {
	c.signal(i, syscall.SIGCONT)
	delete(c.down, i)
}

func (c *control) cut(i int)  { c.pause(i) }
func (c *control) join(i int) { c.resume(i) }

func (c *control) kill(i int) {
	c.nodes[i].Kill()
	c.down[i] = true
}

func (c *control) start(nodes []int) {
	for _, i := range nodes {
		c.nodes[i].Restart(c.t)
		delete(c.down, i)
	}
}

func (c *control) keepHints(on bool) {
	word := map[bool]string{false: "disablehandoff", true: "enablehandoff"}[on]
	for i, n := range c.nodes {
		if !c.down[i] {
			n.Nodetool(c.t, word)
		}
	}
}

func (c *control) compact(i int, keyspace string) {
	c.nodes[i].Nodetool(c.t, "flush", keyspace)
	c.nodes[i].Nodetool(c.t, "compact", keyspace)
}

// hintsFlushed is how often Cassandra flushes hints to files. It does not list them as pending before that.
const hintsFlushed = time.Second

func (c *control) hintsLeft() bool {
	wait(2 * hintsFlushed)
	for i, n := range c.nodes {
		if !c.down[i] && !strings.Contains(n.Nodetool(c.t, "listpendinghints"), "does not have any pending hints") {
			return true
		}
	}
	return false
}

var rpcReady = regexp.MustCompile(`RPC_READY:\d+:true`)

func (c *control) allServe(i int) bool {
	return len(rpcReady.FindAllString(c.nodes[i].Nodetool(c.t, "gossipinfo"), -1)) == len(c.nodes)
}
