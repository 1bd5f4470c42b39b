package client

import (
	"context"
	"errors"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/proto"
)

func queryRequests(c *Conn, texts ...string) (requests []*proto.Request) {
	for _, text := range texts {
		requests = append(requests, c.QueryRequest(text))
	}
	return requests
}

// TestGroup checks that each request has its own outcome, also if the requests outnumber the streams.
func TestGroup(t *testing.T) {
	for _, streams := range []int{2, 100} {
		with(t, newFakeNode(), Config{InFlightMax: streams}, func(t *testing.T, c *Conn) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			errs := c.Start(ctx, queryRequests(c, "x", "silent", "error", "x")).Wait(ctx)

			_, isNodesError := errors.AsType[*helenus.Error](errs[2])
			if errs[0] != nil || !errors.Is(errs[1], context.DeadlineExceeded) || !isNodesError || errs[3] != nil {
				t.Errorf("%d streams: %v", streams, errs)
			}
		})
	}
}

func TestGroupSharesOneWrite(t *testing.T) {
	node := newFakeNode()
	with(t, node, Config{}, func(t *testing.T, c *Conn) {
		writes := func() int {
			node.mu.Lock()
			defer node.mu.Unlock()
			return node.writes
		}

		before := writes()
		errs := c.Start(t.Context(), queryRequests(c, "a", "b", "c", "d")).Wait(t.Context())
		if got := writes() - before; got != 1 || errors.Join(errs...) != nil {
			t.Errorf("%d writes, errors %v", got, errs)
		}
	})
}

func TestGroupOnClosedConnection(t *testing.T) {
	with(t, newFakeNode(), Config{}, func(t *testing.T, c *Conn) {
		pending := c.Start(t.Context(), queryRequests(c, "silent"))
		_ = c.Close()
		for _, g := range []*Group{pending, c.Start(t.Context(), queryRequests(c, "x"))} {
			<-g.Done()
			if errs := g.Wait(t.Context()); !errors.Is(errs[0], ErrClosed) {
				t.Errorf("got %v, want ErrClosed", errs)
			}
		}
	})
}
