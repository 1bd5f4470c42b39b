package repair

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"helenus/agent/movement/stream"
	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/pause"
)

const (
	triesMax   = 4 // attempts per request
	retryAfter = 250 * time.Millisecond
	// busyTriesMax is for the requests that are expected to find a node overloaded. Many receivers can share a source,
	// as when a datacenter is added. And a small node has no memory for the rows of all replicas at once.
	busyTriesMax = 60
)

// ask is like Repairs.call, and stores the response in *response.
func ask[T any](
	ctx context.Context, r *Repairs, to wire.Target, v wire.VerbID, request wire.Message, response *T,
) error {
	m, err := r.call(ctx, to, v, request)
	if err == nil {
		*response = *any(m).(*T)
	}
	return err
}

// call sends a request and returns the response. It retries with backoff, unless the replica reports stale metadata, a
// missing table, or that it cannot be a source.
func (r *Repairs) call(ctx context.Context, to wire.Target, v wire.VerbID, request wire.Message) (wire.Message, error) {
	return r.callUnless(ctx, to, v, request, isPermanent)
}

func isPermanent(err error) bool {
	reason := replica.ReasonOf(err)
	return reason == replica.ReasonOutdated || reason == replica.ReasonSchema || stream.IsCorrupt(err)
}

// callUnless is like call, but isFinal says which errors are not retried.
func (r *Repairs) callUnless(
	ctx context.Context, to wire.Target, v wire.VerbID, request wire.Message, isFinal func(error) bool,
) (wire.Message, error) {
	backoff := pause.Backoff{Min: retryAfter, Max: time.Second}
	for try := 1; ; try++ {
		response, err := wire.Do(ctx, r.opts.Wire, to, wire.Call{Verb: v, Request: request})
		limit := triesMax
		mayBeBusy := v == verbRows || request.(anyRequest).of().comparesSources()
		if mayBeBusy && wire.KindOf(err) == wire.Overloaded {
			limit = busyTriesMax
		}
		final := isFinal(err) || try >= limit
		if err == nil || final || !pause.For(ctx, backoff.Delay(try-1)) {
			return response, err
		}
	}
}

// inParallel calls f(0) to f(n-1) concurrently, waits for all of them and returns the first error.
func inParallel(n int, f func(i int) error) error {
	var g errgroup.Group
	for i := range n {
		g.Go(func() error { return f(i) })
	}
	return g.Wait()
}
