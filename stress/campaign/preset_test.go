package campaign

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/test/sim"
	"helenus/internal/test/testenv"
	"helenus/stress"
	"helenus/stress/classic"
	"helenus/stress/preset"
)

// countingConn adds up the bytes that a client sends.
type countingConn struct {
	net.Conn
	sent *atomic.Int64
}

func (c countingConn) Write(b []byte) (int, error) {
	c.sent.Add(int64(len(b)))
	return c.Conn.Write(b)
}

// The built-in workload has one contact point and one request in flight, so only routing can spread it over the nodes.
func TestPresetRoutesToAllNodes(t *testing.T) {
	testenv.OneProcessor(t)
	synctest.Test(t, func(t *testing.T) {
		s := sim.New(t, 1)
		nodes := []*sim.Node{}
		sent := map[string]*atomic.Int64{}
		for i := range 3 {
			n, err := s.NewNode(sim.Options{Name: fmt.Sprint("n", i), Address: fmt.Sprint("10.0.0.", i+1),
				Seeds: []string{"10.0.0.1"}})
			if err != nil {
				t.Fatal(err)
			}
			nodes, sent[n.Address()] = append(nodes, n), new(atomic.Int64)
			s.Restart(n)
		}
		if !s.RunUntil(2*time.Minute, func() bool {
			return !slices.ContainsFunc(nodes, func(n *sim.Node) bool { return !n.Up() || n.Agent().Address() == "" })
		}) {
			t.Fatal("the cluster did not start")
		}
		s.RunFor(3 * time.Second)
		const rows, rowBytes = 120, 1000
		cfg := preset.Config{Consistency: helenus.One}
		cfg.Config = stress.Config{Addresses: []string{nodes[0].Address()}, Connections: 1, Depth: 1,
			Operations: rows,
			Dial: func(ctx context.Context, address string) (net.Conn, error) {
				conn, err := nodes[0].Dial(ctx, address)
				return countingConn{conn, sent[address]}, err
			}}
		cfg.Workload.Table = preset.Table{Keyspace: "ks", Name: "t", Partitions: rows, Rows: 1, Columns: 1,
			ColumnBytes: rowBytes}
		cfg.Workload.Mix[preset.Insert] = 1
		env := Env{Out: io.Discard, Err: io.Discard, Dial: cfg.Dial, Sleep: time.Sleep, Read: (&bench{}).read}
		var done atomic.Bool
		s.Go("client", func(*sim.Actor) {
			defer done.Store(true)
			ctx := context.Background()
			cfg.Replication = "{'class': 'SimpleStrategy', 'replication_factor': 1}"
			if err := cfg.Check(); err != nil {
				t.Error(err)
			}
			c, err := Start(ctx, classic.Preset(&cfg), env)
			if err != nil {
				t.Error(err)
				return
			}
			defer c.Close()
			if res, err := c.Once(ctx, 1); err != nil || res.Operations != rows {
				t.Errorf("preset run = %+v, %v, want %d operations", res, err, rows)
			}
		})
		if !s.RunUntil(time.Minute, done.Load) {
			t.Error("the load did not finish")
		}
		for address, n := range sent {
			if n.Load() < rows*rowBytes/10 {
				t.Errorf("%s received %d bytes", address, n.Load())
			}
		}
	})
}
