package repair

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/agent/replica"
	"helenus/agent/wire"
	"helenus/internal/pause"
)

const (
	triesMax   = 4 // attempts per request
	retryAfter = 250 * time.Millisecond
)

// ask sends a request and decodes the response into response, which may be nil. It retries with backoff, unless the
// replica reports stale metadata or a missing table.
func (r *Repairs) ask(ctx context.Context, to wire.Target, v wire.VerbID, request, response wire.Message) error {
	backoff := pause.Backoff{Min: retryAfter, Max: time.Second}
	for try := 1; ; try++ {
		w := &blockingCall{ended: make(chan struct{}), wants: response != nil}
		w.call = wire.Call{Verb: v, Request: request, Owner: w}
		r.opts.Wire.Call(to, &w.call)
		select {
		case <-w.ended:
		case <-ctx.Done():
			return ctx.Err()
		}
		if w.err == nil {
			if response == nil {
				return nil
			}
			return response.Decode(w.response)
		}
		reason := replica.ReasonOf(w.err)
		if try == triesMax || reason == replica.ReasonStale || reason == replica.ReasonSchema ||
			!pause.For(ctx, backoff.Delay(try-1)) {
			return w.err
		}
	}
}

// blockingCall owns one call. It copies the response, because the wire reuses its buffer after CallDone.
type blockingCall struct {
	call     wire.Call
	wants    bool
	response []byte
	err      error
	ended    chan struct{}
}

// CallDone implements wire.CallOwner.
func (w *blockingCall) CallDone(c *wire.Call) {
	if w.err = c.Err; c.Err == nil && w.wants && c.Response != nil {
		w.response = c.Response.AppendTo(nil)
	}
	close(w.ended)
}

// inParallel calls f(0) to f(n-1) concurrently, waits for all of them and returns the first error.
func inParallel(n int, f func(i int) error) error {
	var g errgroup.Group
	for i := range n {
		g.Go(func() error { return f(i) })
	}
	return g.Wait()
}
