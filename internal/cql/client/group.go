package client

import (
	"context"
	"sync/atomic"

	"helenus/internal/cql/proto"
)

// Group is a number of independent requests that share the system calls for sending them.
type Group struct {
	conn  *Conn
	calls []Call
	left  atomic.Int32 // calls without an outcome
	done  chan struct{}
}

// Start sends one or more requests together and in order, without waiting for their responses. It blocks while
// InFlightMax requests are outstanding, or until ctx is done.
func (c *Conn) Start(ctx context.Context, requests []*proto.Request) *Group {
	g := &Group{conn: c, calls: make([]Call, len(requests)), done: make(chan struct{})}
	g.left.Store(int32(len(requests)))
	complete := g.complete
	for i, request := range requests {
		call := &g.calls[i]
		*call = Call{Request: request, keep: true, Done: complete}

		err := c.lockWithFreeStream(ctx)
		if err == nil {
			err = c.bufferLocked(call)
			c.mu.Unlock()
		}
		if err != nil {
			g.fail(call, err)
		}
	}
	c.flush()
	return g
}

func (g *Group) complete(*Call) {
	if g.left.Add(-1) == 0 {
		close(g.done)
	}
}

func (g *Group) fail(call *Call, err error) {
	call.Err = err
	g.complete(call)
}

// Done is closed once every request has its outcome.
func (g *Group) Done() <-chan struct{} { return g.done }

// Wait returns the error of each request. If ctx is done first, the requests without a response get its error.
func (g *Group) Wait(ctx context.Context) []error {
	select {
	case <-g.done:
	case <-ctx.Done():
		for i := range g.calls {
			if call := &g.calls[i]; g.conn.forget(call) {
				g.fail(call, ctx.Err())
			}
		}
		<-g.done // the reader may still be completing one of the other calls
	}

	errs := make([]error, len(g.calls))
	for i := range g.calls {
		errs[i] = g.calls[i].Err
	}
	return errs
}
