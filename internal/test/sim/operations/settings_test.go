package operations

import (
	"context"
	"fmt"
	"io"
	"testing"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// A persisted setting reaches a node that is down and a node that joins later, and so does its removal.
func TestPersistedSettingReachesAllNodes(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Racks: 3}, func(r *harness.Cluster) {
		wantWindow := func(want time.Duration, nodes ...*sim.Node) {
			r.RunFor(5 * time.Second)
			for _, n := range nodes {
				if got := harness.Admin[report.HintSettings](r, n, "/hints/settings",
					""); got.WindowMillis != want.Milliseconds() {
					r.Errorf("the hint window of %s is %d ms, want %v", n.Name(), got.WindowMillis, want)
				}
			}
		}
		r.KillAndWait(r.Nodes[2])
		r.Operate(r.Nodes[1], "/settings/persist", `{"name": "max_hint_window", "value": "1h"}`)
		r.RestartAndWait(r.Nodes[2])
		late, err := r.NewNode(sim.Options{Name: "late", Address: sim.NodeAddress(3),
			Seeds:      []string{sim.NodeAddress(0)},
			Datacenter: "dc1", Rack: "rack1",
			Settings: map[string]string{"max_hint_window": "2h"}})
		if err != nil {
			t.Fatal(err)
		}
		r.RestartAndWait(late)
		wantWindow(time.Hour, r.Nodes[0], r.Nodes[1], r.Nodes[2], late)
		r.Operate(late, "/settings/unset", `{"name": "max_hint_window", "persisted": true}`)
		wantWindow(3*time.Hour, r.Nodes[0], r.Nodes[1], r.Nodes[2])
		wantWindow(2*time.Hour, late)
	})
}

// With start_native_transport: false, a node is a full member but serves clients only after ctl enablebinary.
func TestStartWithoutNativeTransport(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Racks: 1}, func(r *harness.Cluster) {
		n, err := r.NewNode(sim.Options{Name: "off", Address: sim.NodeAddress(1), Seeds: []string{sim.NodeAddress(0)},
			Datacenter: "dc1",
			Rack:       "rack1", Settings: map[string]string{"start_native_transport": "false"}})
		if err != nil {
			t.Fatal(err)
		}
		r.Restart(n)
		r.RunFor(time.Minute)
		if harness.Admin[report.Service](r, n, "/native/status", "").Running {
			r.Errorf("the node serves clients")
		}
		r.Operate(n, "/native/switch", `{"on": true}`)
		r.Want(n, helenus.One, "SELECT count(*) FROM system.peers", "1")
	})
}

// A peer must complete its handshake within internode_tcp_connect_timeout.
func TestConnectTimeout(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 1, Settings: map[string]string{"internode_tcp_connect_timeout": "4s"}},
		func(r *harness.Cluster) {
			r.Do("slow peer", func(*sim.Actor) error {
				c, err := r.Nodes[0].Host().Dial(context.Background(),
					fmt.Sprint(sim.NodeAddress(0), ":", r.Nodes[0].Config().StoragePort))
				if err != nil {
					return err
				}
				defer c.Close()
				began := time.Now()
				if _, err := c.Write([]byte{wire.FirstMessages}); err != nil {
					return err
				}
				_, _ = io.Copy(io.Discard, c) // until the node hangs up
				if took := time.Since(began).Round(time.Second); took != 4*time.Second {
					return fmt.Errorf("the node waited for %v", took)
				}
				return nil
			})
		})
}

// request_timeout limits how long a statement waits for a change of the metadata, which here lacks a quorum. Gossip
// does not show that yet, or the statement would be refused at once.
func TestRequestTimeout(t *testing.T) {
	harness.Run(t, 1, sim.Layout{Nodes: 3, Settings: map[string]string{"request_timeout": "2s"}},
		func(r *harness.Cluster) {
			r.Kill(r.Nodes[1])
			r.Kill(r.Nodes[2])
			began := r.Elapsed()
			_, err := r.Query(r.Nodes[0], helenus.One, "CREATE TABLE ks.t (k int PRIMARY KEY)")
			if took := (r.Elapsed() - began).Round(time.Second); err == nil || took != 2*time.Second {
				r.Errorf("after %v: %v", took, err)
			}
			r.Nodes = nil // CheckPlacement needs all nodes
		})
}
