package stress

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"
)

// routedLoad sends all operations to the token 0.
type routedLoad struct{ fakeLoad }

type routedOperation struct{ fakeOperation }

func (*routedLoad) NewOperation() Operation   { return &routedOperation{} }
func (*routedOperation) Token() (int64, bool) { return 0, true }

// TestRunFollowsRing moves the only token from a to b, and then to c, which replaces both.
func TestRunFollowsRing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := map[string]*fakeNode{}
		for _, name := range []string{"a", "b", "c"} {
			nodes[name] = &fakeNode{answer: func(int64) action { return action{} }}
		}
		ownedBy := func(node int) *Ring { return NewRing([]int64{0}, [][]int{{node}}) }
		began := time.Now()
		res := mustRun(t, Config{
			Load:        &routedLoad{},
			Addresses:   []string{"a", "b"},
			Ring:        ownedBy(0),
			Connections: 2,
			Depth:       8,
			Rate:        100,
			Duration:    6 * discoverInterval,
			Reconnect:   true,
			Sleep:       time.Sleep,
			Dial:        func(ctx context.Context, address string) (net.Conn, error) { return nodes[address].dial(ctx, address) },
			Discover: func(context.Context) ([]string, *Ring, error) {
				switch time.Since(began) / discoverInterval {
				case 1:
					return nil, nil, errors.New("timeout")
				case 2, 3:
					return []string{"a", "b"}, ownedBy(1), nil
				}
				return []string{"c"}, nil, nil
			},
		})
		if res.ErrorCount() > 0 {
			t.Errorf("errors: %v", res.Samples)
		}
		for name, n := range nodes {
			if got := n.requests.Load(); got < res.Operations/4 {
				t.Errorf("%s got %d of %d requests, want a third", name, got, res.Operations)
			}
		}
	})
}

// TestSilentNodeDoesNotDelayRoutes replaces a by b and by a node that never accepts a connection.
func TestSilentNodeDoesNotDelayRoutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		answer := func(int64) action { return action{} }
		nodes := map[string]*fakeNode{"a": {answer: answer}, "b": {answer: answer}}
		res := mustRun(t, Config{
			Load:        &fakeLoad{},
			Addresses:   []string{"a"},
			Connections: 8,
			Depth:       8,
			Rate:        100,
			Duration:    10 * discoverInterval,
			Reconnect:   true,
			Sleep:       time.Sleep,
			Dial: func(ctx context.Context, address string) (net.Conn, error) {
				if address == "silent" {
					<-ctx.Done()
					return nil, ctx.Err()
				}
				return nodes[address].dial(ctx, address)
			},
			Discover: func(context.Context) ([]string, *Ring, error) { return []string{"silent", "b"}, nil, nil },
		})
		if got := nodes["b"].requests.Load(); got < res.Operations/2 || res.ErrorCount() > 0 {
			t.Errorf("b got %d of %d requests; errors: %v", got, res.Operations, res.Samples)
		}
	})
}
