package server

import (
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus/agent/query"
	"helenus/internal/cql/proto"
	"helenus/internal/workers"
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

// corkedEngine notes whether each request starts under a cork.
type corkedEngine struct {
	cork workers.Cork
	seen map[string]int
}

func (*corkedEngine) Wake() {}

func (e *corkedEngine) Execute(r *query.Request) {
	e.seen[fmt.Sprint(string(r.ID), r.Text, " ", e.cork.Hold(e))]++
	r.Result = query.Result{}
	r.Owner.RequestDone(r)
}

// No statement that may be slow starts while the sync of earlier writes is held back.
func TestOnlyBatchesOfWritesAreCorked(t *testing.T) {
	// In real time, the cork could time out in the middle of a batch.
	synctest.Test(t, func(t *testing.T) {
		engine := &corkedEngine{seen: map[string]int{}}
		c := newConn(New(Options{Engine: engine, Statements: fakeStatements{}, SyncCork: &engine.cork}), &sink{})
		c.arrive(time.Now(), 1)
		for text := range strings.FieldsSeq("void read void void other void other read") {
			r := &query.Request{Verb: query.VerbExecute, ID: []byte(text), Owner: ignoringOwner{}}
			if text == "other" {
				r.Verb = query.VerbQuery
			}
			c.execute(r)
		}
		c.startCollected()
		want := map[string]int{"void true": 3, "void false": 1, "read false": 2, "other false": 2}
		if !maps.Equal(engine.seen, want) {
			t.Errorf("got %v, want %v", engine.seen, want)
		}
	})
}

type ignoringOwner struct{}

func (ignoringOwner) RequestDone(*query.Request) {}

// A connection writes the responses of a batch together, and also if the batch never ends.
func TestResponsesWaitForCork(t *testing.T) {
	var cork workers.Cork
	inBubble(t, func(o *Options) { o.ResponseCork = &cork }, func(h *harness) {
		c := h.connect(4, 0)
		defer c.Close()
		for _, end := range []func(){cork.End, func() { time.Sleep(time.Second) }} {
			var answered atomic.Int32
			for range 2 {
				go func() {
					if _, err := c.Do(h.Context(), c.QueryRequest("park")); err == nil {
						answered.Add(1)
					}
				}()
			}
			synctest.Wait()
			cork.Begin(2)
			for _, r := range h.engine.parked {
				r.Owner.RequestDone(r)
				synctest.Wait()
			}
			h.engine.parked = nil
			early := answered.Load()
			end()
			synctest.Wait()
			if early != 0 || answered.Load() != 2 {
				t.Errorf("%d responses during the batch, and %d after it", early, answered.Load())
			}
		}
	})
}
