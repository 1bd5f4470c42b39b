package operations

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/proto"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
)

// TestStopFinishesRequests: a node that stops responds to the requests that it has accepted, as a
// coordinator and as a replica.
func TestStopFinishesRequests(t *testing.T) {
	for _, role := range []string{"coordinator", "replica"} {
		t.Run(role, func(t *testing.T) {
			harness.RunWithCounter(t, func(r *harness.Cluster, key string, nodes []*sim.Node) {
				slow, coordinator := nodes[0], nodes[4]
				stops := map[string]*sim.Node{"coordinator": coordinator, "replica": slow}[role]
				insert := fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', 1)", key)
				r.Must(coordinator, helenus.All, insert)
				r.RunFor(5 * time.Second) // until all nodes see each other as serving
				events := listen(r, nodes[3])
				slow.Hold("/log/")
				var done atomic.Bool
				r.Go("writer", func(a *sim.Actor) {
					defer done.Store(true)
					if _, err := r.Request(a, coordinator,
						func(q *proto.Request) { q.Params.Consistency = helenus.All }, insert); err != nil {
						r.Errorf("a write in flight during the stop failed: %v", err)
					}
				})
				if r.RunUntil(100*time.Millisecond, done.Load) {
					t.Fatal("the write did not wait for the disk")
				}
				r.Go("operator", func(*sim.Actor) { _ = stops.Stop() })
				r.RunFor(500 * time.Millisecond)
				if !slices.Contains(drainEvents(events), "DOWN "+stops.Address()) {
					r.Errorf("drivers were not notified of the stop")
				}
				slow.Hold()
				r.RunUntil(5*time.Second, done.Load)
				r.RunFor(5 * time.Second)
			})
		})
	}
}

// TestNodeThatCannotConnect: a node that only accepts connections stops serving clients, says why,
// stays a replica, and resumes when it can connect again.
func TestNodeThatCannotConnect(t *testing.T) {
	harness.RunWithCounter(t, func(r *harness.Cluster, key string, nodes []*sim.Node) {
		n, other := nodes[0], nodes[4]
		serves := func(n *sim.Node) (ok bool) {
			r.Do("client", func(a *sim.Actor) error {
				if c, err := a.Connect(context.Background(), n); err == nil {
					ok = c.Close() == nil
				}
				return nil
			})
			return ok
		}
		r.RunFor(5 * time.Second) // until all nodes see each other as serving
		events := listen(r, other)
		n.Host().RejectDials(true)
		for _, peer := range nodes[1:] {
			r.Network().Break(n.Host(), peer.Host())
		}
		r.RunFor(20 * time.Second)
		if serves(n) || !slices.Contains(drainEvents(events), "DOWN "+n.Address()) {
			r.Errorf("the node still accepts clients")
		}
		r.AdminContains(other, "/status", "", "cannot open connections")
		r.Must(other, helenus.All, fmt.Sprintf("INSERT INTO ks.r (k, v) VALUES ('%s', 1)", key))

		n.Host().RejectDials(false)
		r.RunFor(10 * time.Second)
		r.Want(n, helenus.All, fmt.Sprintf("SELECT v FROM ks.r WHERE k = '%s'", key), "1")
		if strings.Contains(r.Operate(other, "/status", ""), "cannot open connections") {
			r.Errorf("the status still shows the problem")
		}

		// Peers that have crashed cannot be reached either, but that is not this node's fault.
		r.KillAndWait(nodes[1:4]...)
		if !serves(other) || strings.Contains(other.Log(), "suspending") {
			r.Errorf("a node stopped serving clients because most of its peers crashed")
		}
	})
}
