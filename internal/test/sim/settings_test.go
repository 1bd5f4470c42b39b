package sim

import (
	"context"
	"fmt"
	"io"
	"testing"
	"time"

	"helenus"

	"helenus/agent/network/wire"
	"helenus/internal/adminapi/report"
)

// A persisted setting reaches a node that is down and a node that joins later, and so does its removal.
func TestPersistedSettingReachesAllNodes(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 3, Racks: 3}, func(r *testCluster) {
		wantWindow := func(want time.Duration, nodes ...*Node) {
			r.RunFor(5 * time.Second)
			for _, n := range nodes {
				if got := admin[report.HintSettings](r, n, "/hints/settings",
					""); got.WindowMillis != want.Milliseconds() {
					r.Errorf("the hint window of %s is %d ms, want %v", n.name, got.WindowMillis, want)
				}
			}
		}
		r.die(r.nodes[2])
		r.operate(r.nodes[1], "/settings/persist", `{"name": "max_hint_window", "value": "1h"}`)
		r.restart(r.nodes[2])
		late, err := r.NewNode(Options{Name: "late", Address: address(3), Seeds: []string{address(0)},
			Datacenter: "dc1", Rack: "rack1",
			Settings: map[string]string{"max_hint_window": "2h"}})
		if err != nil {
			t.Fatal(err)
		}
		r.restart(late)
		wantWindow(time.Hour, r.nodes[0], r.nodes[1], r.nodes[2], late)
		r.operate(late, "/settings/unset", `{"name": "max_hint_window", "persisted": true}`)
		wantWindow(3*time.Hour, r.nodes[0], r.nodes[1], r.nodes[2])
		wantWindow(2*time.Hour, late)
	})
}

// With start_native_transport: false, a node is a full member but serves clients only after ctl enablebinary.
func TestStartWithoutNativeTransport(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 1, Racks: 1}, func(r *testCluster) {
		n, err := r.NewNode(Options{Name: "off", Address: address(1), Seeds: []string{address(0)}, Datacenter: "dc1",
			Rack: "rack1", Settings: map[string]string{"start_native_transport": "false"}})
		if err != nil {
			t.Fatal(err)
		}
		r.Restart(n)
		r.RunFor(time.Minute)
		if admin[report.Service](r, n, "/native/status", "").Running {
			r.Errorf("the node serves clients")
		}
		r.operate(n, "/native/switch", `{"on": true}`)
		r.wants(n, helenus.One, "SELECT count(*) FROM system.peers", "1")
	})
}

// A peer must complete its handshake within internode_tcp_connect_timeout.
func TestConnectTimeout(t *testing.T) {
	inCluster(t, 1, Layout{Nodes: 1, Settings: map[string]string{"internode_tcp_connect_timeout": "4s"}},
		func(r *testCluster) {
			r.do("slow peer", func(*Actor) error {
				c, err := r.nodes[0].host.Dial(context.Background(),
					fmt.Sprint(address(0), ":", r.nodes[0].cfg.StoragePort))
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
	inCluster(t, 1, Layout{Nodes: 3, Settings: map[string]string{"request_timeout": "2s"}}, func(r *testCluster) {
		r.kill(r.nodes[1])
		r.kill(r.nodes[2])
		began := r.Elapsed()
		_, err := r.query(r.nodes[0], helenus.One, "CREATE TABLE ks.t (k int PRIMARY KEY)")
		if took := (r.Elapsed() - began).Round(time.Second); err == nil || took != 2*time.Second {
			r.Errorf("after %v: %v", took, err)
		}
		r.nodes = nil // checkPlacement needs all nodes
	})
}
