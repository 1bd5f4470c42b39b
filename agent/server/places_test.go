package server

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/admission"
	"helenus/agent/query"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
)

// windowedEngine takes a place for each request, and completes one request at a time.
type windowedEngine struct {
	cost    time.Duration
	planned atomic.Int64

	mu     sync.Mutex
	freeAt time.Time
}

type windowedRequest struct {
	engine  *windowedEngine
	request *query.Request
	place   admission.Place
}

func (e *windowedEngine) Execute(r *query.Request) {
	e.planned.Add(1)
	w := &windowedRequest{engine: e, request: r}
	if r.Ticket.Enter(admission.Write, &w.place, w) {
		w.Admitted(0)
	}
}

func (w *windowedRequest) Admitted(time.Duration) {
	e := w.engine
	e.mu.Lock()
	latency := max(time.Until(e.freeAt), 0) + e.cost
	e.freeAt = time.Now().Add(latency)
	e.mu.Unlock()

	time.AfterFunc(latency, func() {
		w.place.Leave(latency)
		w.request.Result = query.Result{}
		w.request.Owner.RequestDone(w.request)
	})
}

func (w *windowedRequest) Rejected(err error) {
	codedErr, _ := errors.AsType[*helenus.Error](err)
	w.request.Result = query.Result{Kind: query.ResultError, Err: codedErr}
	w.request.Owner.RequestDone(w.request)
}

// withWindows runs a test on a node that completes 500 requests per second. An address has memory for 1,200 requests.
func withWindows(t *testing.T, test func(h *harness, e *windowedEngine)) {
	e := &windowedEngine{cost: 2 * time.Millisecond}
	inBubble(t, func(o *Options) {
		o.Engine, o.Auth = e, namingAuth{}
		o.Windows = admission.New(admission.Timeouts{Request: deadlineDefault, Scan: deadlineDefault}, nil)
		o.InFlightPerHost = 1200 * callBytes
	}, func(h *harness) { test(h, e) })
}

// application is a connection of a role, and counts the outcomes of its requests.
type application struct {
	*harness
	conn *client.Conn

	mu                  sync.Mutex
	succeeded, rejected int
	slowest             time.Duration
	err                 error
}

func (h *harness) login(role string) *application {
	c, err := client.Connect(h.Context(), "mem",
		client.Config{Dial: h.dial, Username: role, Password: "x", InFlightMax: 1 << 15})
	if err != nil {
		h.Fatal(err)
	}
	return &application{harness: h, conn: c}
}

func (a *application) write() {
	began := time.Now()
	_, err := a.conn.Do(a.Context(), &proto.Request{Header: proto.Header{Op: proto.OpExecute}, ID: []byte("void"),
		ResultID: []byte("x")})
	a.mu.Lock()
	defer a.mu.Unlock()
	if err != nil {
		a.rejected++
		a.err = err
		return
	}
	a.succeeded++
	a.slowest = max(a.slowest, time.Since(began))
}

// offer sends requests at a fixed rate, waits for them, and closes the connection.
func (a *application) offer(interval, lasts time.Duration) {
	var all sync.WaitGroup
	for range lasts / interval {
		all.Go(a.write)
		time.Sleep(interval)
	}
	all.Wait()
	_ = a.conn.Close()
}

// A flood fills the window and the memory of its address, which another role shares.
func TestFloodIsShedBesideOtherRole(t *testing.T) {
	const lasts = 10 * time.Second
	withWindows(t, func(h *harness, e *windowedEngine) {
		flood, light := h.login("ann"), h.login("bob")
		var both sync.WaitGroup
		both.Go(func() { flood.offer(e.cost/4, lasts) })
		light.offer(50*time.Millisecond, lasts)
		both.Wait()
		synctest.Wait()

		if light.rejected > 0 || light.slowest > deadlineDefault/2 {
			h.Errorf(
				"%d requests of the light role failed, and one took %v: %v",
				light.rejected,
				light.slowest,
				light.err,
			)
		}
		if capacity := int(lasts / e.cost); flood.succeeded+light.succeeded < capacity*9/10 {
			h.Errorf("%d requests of the flood succeeded, with a capacity of %d", flood.succeeded, capacity)
		}
		if wasted := int(e.planned.Load()) - flood.succeeded - light.succeeded; wasted > flood.rejected/4 {
			h.Errorf("%d of %d rejected requests were planned first", wasted, flood.rejected)
		}
		if shed := h.server.stats.Overloaded.Load(); int(shed) != flood.rejected {
			h.Errorf("%d of %d rejections were counted", shed, flood.rejected)
		}
		if !strings.Contains(flood.err.Error(), "Role ann has used its share") {
			h.Errorf("the error does not name the role: %v", flood.err)
		}
	})
}

// A client with a fixed number of requests in flight only waits, as long as they meet their deadline.
func TestBatchJobWaitsForPlaces(t *testing.T) {
	withWindows(t, func(h *harness, _ *windowedEngine) {
		job := h.login("ann")
		defer job.conn.Close()
		var all sync.WaitGroup
		for range 900 {
			all.Go(func() {
				for range 5 {
					job.write()
				}
			})
		}
		all.Wait()
		if job.rejected > 0 {
			h.Errorf("%d requests failed: %v", job.rejected, job.err)
		}
	})
}
