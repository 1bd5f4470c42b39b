//go:build linux

package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/cql/client"
	"helenus/internal/test/history"
)

// TestLinearizability runs lightweight transactions on five real processes while nodes are killed, paused and
// partitioned, clocks jump, and nodes join, leave and move. Porcupine checks each history, which uses its own
// partitions. There are three histories per unit of HELENUS_SOAK.
func TestLinearizability(t *testing.T) {
	histories := ringRounds(t)
	needNamespaces(t)
	l := &lab{t: t, isolated: true, spareHosts: 1, clocks: true, more: "stream_throughput_outbound: 256KiB/s\n"}
	l.begin(racks("dc1", 5)...)
	c := l.nodes[0].session()
	l.nodes[0].query(c, "CREATE KEYSPACE k WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3}")
	for _, text := range history.Tables("k.p") {
		l.nodes[0].query(c, text)
	}
	c.Close()
	l.awaitSchema()
	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	m := &movingLab{lab: l, rng: rand.New(rand.NewPCG(seed, 3))}
	ring := &ringOperator{movingLab: m}
	sums := map[string]int{}
	for i := range histories {
		ring.advance()
		b := history.New("k.p", i*10, 4)
		what := m.recordHistory(b, uint64(i))
		err := b.Check()
		t.Logf("history %d, %s, %s: %s", i, ring.state, what, b)
		if err != nil {
			t.Fatal(err)
		}
		for _, kind := range []string{"applied", "refused", "failed", "unknown", "read"} {
			sums[kind] += b.Count(kind)
		}
	}
	t.Logf("%d histories: %v; %d nodes joined, %d left, %d began to move", histories, sums, ring.joined, ring.left,
		ring.moved)
}

// recordHistory runs clients through one fault and its recovery, and returns a description of the fault.
func (m *movingLab) recordHistory(b *history.Recorder, number uint64) (what string) {
	m.t.Helper()
	const clients = 5
	stop := make(chan struct{})
	var all sync.WaitGroup
	nodes := slices.Clone(m.nodes)
	for i := range clients {
		r := rand.New(rand.NewPCG(number, uint64(i)))
		all.Go(func() {
			if err := runLWTClient(b, nodes, r, stop); err != nil {
				m.t.Errorf("history %d: %v", number, err)
			}
		})
	}
	wait(300 * time.Millisecond)
	what, heal := m.injectFault()
	wait(time.Duration(300+m.rng.IntN(1700)) * time.Millisecond)
	heal()
	wait(700 * time.Millisecond)
	close(stop)
	all.Wait()
	return what
}

// lwtClientTimeout is how long a client waits before it switches to another node.
const lwtClientTimeout = 3 * time.Second

// runLWTClient sends requests to random nodes until stop is closed.
func runLWTClient(b *history.Recorder, nodes []*process, r *rand.Rand, stop chan struct{}) error {
	me := b.Client()
	var c *client.Conn
	defer func() {
		if c != nil {
			c.Close()
		}
	}()
	for {
		select {
		case <-stop:
			return nil
		case <-time.After(time.Duration(r.IntN(20)) * time.Millisecond):
		}
		ctx, cancel := context.WithTimeout(context.Background(), lwtClientTimeout)
		err := func() (err error) {
			defer cancel()
			if c == nil || c.Err() != nil || r.IntN(10) == 0 {
				if c != nil {
					c.Close()
				}
				if c, err = nodes[r.IntN(len(nodes))].connect(ctx); err != nil {
					c = nil
					return nil
				}
			}
			_, err = me.Do(ctx, c, r)
			return err
		}()
		if err != nil {
			return err
		}
		if ctx.Err() == context.DeadlineExceeded && c != nil { // the node does not respond; switch to another
			c.Close()
			c = nil
		}
	}
}

// injectFault starts a random fault. heal ends it and waits until the nodes respond again.
func (m *movingLab) injectFault() (what string, heal func()) {
	some := slices.Clone(m.nodes)
	m.rng.Shuffle(len(some), func(i, j int) { some[i], some[j] = some[j], some[i] })
	one, two := some[0], some[:2]
	switch m.rng.IntN(8) {
	case 0, 1:
		one.kill()
		return one.host + " killed", func() { m.restart(one) }
	case 2:
		killAll(two)
		return fmt.Sprintf("%s and %s killed", two[0].host, two[1].host), func() { m.restart(two...) }
	case 3:
		one.pause()
		return one.host + " paused", one.resume
	case 4:
		m.cutOff(one)
		return one.host + " cut off", func() { m.bringBack(one) }
	case 5:
		m.cutOff(two...)
		return fmt.Sprintf("%s and %s cut off together", two[0].host, two[1].host), func() { m.bringBack(two...) }
	case 6:
		from, to := m.hosts(some[:1])[0], m.hosts(some[1:2])[0]
		if err := m.net.Drop(from, to); err != nil {
			m.t.Fatal(err)
		}
		return fmt.Sprintf("packets from %s to %s dropped", one.host, some[1].host), func() {
			if err := m.net.Pass(from, to); err != nil {
				m.t.Fatal(err)
			}
		}
	}
	off := time.Duration(m.rng.Int64N(int64(20*time.Second))) - 10*time.Second
	one.jump(off)
	return fmt.Sprintf("the clock of %s jumps by %s", one.host, off.Round(time.Millisecond)), func() { one.jump(0) }
}

func (m *movingLab) restart(nodes ...*process) {
	m.t.Helper()
	for _, p := range nodes {
		p.launch()
	}
	for _, p := range nodes {
		eventually(m.t, p.host+" to respond again", p.responds)
	}
}

// ringOperator repeatedly adds a node, decommissions another and moves a third.
type ringOperator struct {
	*movingLab
	state               string
	leaves              *process
	began               time.Time
	joined, left, moved int
}

// movementMax is how long a movement may take on a busy machine, with occasional faults.
const movementMax = 5 * time.Minute

// advance starts the next topology change if the previous one has finished. It does not block.
func (o *ringOperator) advance() {
	o.t.Helper()
	switch {
	case o.state != "" && time.Since(o.began) > movementMax:
		o.t.Fatalf("%s: not finished after %s", o.state, movementMax)
	case o.leaves != nil:
		if slices.ContainsFunc(o.ring().Members, func(one report.Member) bool { return one.Address == o.leaves.host }) {
			return
		}
		o.leaves.kill()
		o.nodes = slices.DeleteFunc(o.nodes, func(p *process) bool { return p == o.leaves })
		o.leaves = nil
		o.state = ""
		o.left++
	case !o.isStable():
	case o.moved < o.left:
		o.move(o.nodes[o.rng.IntN(len(o.nodes))])
	case len(o.nodes) == 5:
		p := o.add(1)[0]
		p.launch()
		o.state, o.began = p.host+" joins", time.Now()
	case o.members() == 6:
		if o.state != "" {
			o.state, o.joined = "", o.joined+1
		}
		p := o.nodes[o.rng.IntN(len(o.nodes))]
		var j report.Job
		if p.call("/decommission", report.LeaveRequest{}, &j) == nil {
			o.leaves = p
			o.state = p.host + " leaves"
			o.began = time.Now()
		}
	}
}

// move replaces a node's first token with a random one.
func (o *ringOperator) move(p *process) {
	var ring report.Ring
	if p.call("/ring", nil, &ring) != nil {
		return
	}
	for _, m := range ring.Members {
		if m.Address == p.host &&
			p.call("/move", report.MoveRequest{From: m.Tokens[0], To: []string{fmt.Sprint(int64(o.rng.Uint64()))}},
				&report.Job{}) == nil {
			o.state = p.host + " moves"
			o.began = time.Now()
			o.moved++
		}
	}
}
