package server

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus/agent/query"
	"helenus/internal/cql/proto"
)

// chargedEngine charges virtual time for each request, in place of CPU time.
type chargedEngine struct {
	running, overlaps atomic.Int32 // overlaps counts QUERY requests that did not run alone
}

const requestCost = 5 * time.Microsecond

func (e *chargedEngine) Execute(r *query.Request) {
	e.running.Add(1)
	time.Sleep(requestCost)
	if e.running.Add(-1) != 0 && r.Verb == query.VerbQuery {
		e.overlaps.Add(1)
	}
	r.Result = query.Result{}
	r.Owner.RequestDone(r)
}

// TestOneConnectionUsesSeveralCores simulates a node with any number of cores: virtual time passes on all workers at
// once.
func TestOneConnectionUsesSeveralCores(t *testing.T) {
	const requests = 4000
	for _, workers := range []int{1, 4, 8} {
		engine := new(chargedEngine)
		inBubble(t, func(o *Options) {
			o.Engine, o.Workers = engine, workers
		}, func(h *harness) {
			c := h.connect(4, 0)
			defer c.Close()
			synctest.Wait()
			began := time.Now()
			var clients sync.WaitGroup
			for i := range requests {
				req := c.QueryRequest("void")
				if i%1000 != 500 {
					req.Op, req.ID = proto.OpExecute, []byte("void")
				}
				clients.Go(func() {
					if _, err := c.Do(h.Context(), req); err != nil {
						t.Error(err)
					}
				})
			}
			clients.Wait()
			speedup := float64(requests*requestCost) / float64(time.Since(began))
			t.Logf("%d workers: %.1f times the throughput of one core", workers, speedup)
			if speedup < 0.5*float64(workers) || engine.overlaps.Load() != 0 {
				t.Errorf("%d workers: %.1f times as fast as one; %d ordered requests overlapped with others", workers,
					speedup, engine.overlaps.Load())
			}
		})
	}
}
