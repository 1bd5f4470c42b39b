// Package relay forwards admin operations between nodes over the wire.
//
// To returns another node as an operation.Node, and Serve sets the handlers that this node runs for others. Any
// operation of internal/adminapi/operation can be forwarded. agent/admin/httpapi uses it for requests that name a
// member, and cluster jobs use it to query other nodes.
//
// The operation.Caller in the context travels with the request. The receiver trusts it, because only members may send
// the verb, and a member can already read and write all data.
package relay

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"helenus/agent/network/wire"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/assert"
	"helenus/internal/checked"
)

// VerbOperate carries an operation. Its request and response are each one JSON object, whose unknown fields are
// ignored.
const VerbOperate wire.VerbID = 120

const (
	runningMax = 64 // concurrent operations served for other nodes
	// travelTime is added to an operation's deadline for the round trip.
	travelTime = 5 * time.Second
)

// Relay forwards operations to other nodes, and serves the operations that other nodes forward to this one.
type Relay struct {
	wire    wire.Caller
	table   atomic.Pointer[operation.Handlers] // nil until Serve is called
	panics  *assert.Panics
	running *semaphore.Weighted

	ctx  context.Context // for serving requests; cancelled by Close
	end  context.CancelFunc
	mu   checked.Mutex
	done bool           // guarded by mu
	wg   sync.WaitGroup // added to only under mu, and only while !done
}

// New returns a Relay. The caller must Close it.
func New(w wire.Caller, panics *assert.Panics) *Relay {
	r := &Relay{wire: w, panics: panics, running: semaphore.NewWeighted(runningMax)}
	r.ctx, r.end = context.WithCancel(context.Background())
	return r
}

// Serve sets the operations that this node runs for others.
func (r *Relay) Serve(table operation.Handlers) { r.table.Store(&table) }

// Close cancels the operations being served and waits for them.
func (r *Relay) Close() {
	r.mu.Lock()
	r.done = true
	r.mu.Unlock()
	r.end()
	r.wg.Wait()
}

// Verbs returns the requests that this package serves for other nodes.
func (r *Relay) Verbs() []wire.Verb {
	operate := wire.Verb{
		ID:          VerbOperate,
		Name:        "OPERATE",
		Lane:        wire.Large,
		Timeout:     time.Minute,
		Access:      wire.OperateAccess,
		Handle:      r.handle,
		NewRequest:  func() wire.Message { return new(request) },
		NewResponse: func() wire.Message { return new(response) },
	}
	return []wire.Verb{operate}
}

// request asks for an operation. Request is the same as its HTTP body. The receiver checks the Caller's level again.
type request struct {
	Operation string           `json:"operation"`
	Request   json.RawMessage  `json:"request"`
	Caller    operation.Caller `json:"caller"` // a request without one is refused
}

// response has either the result of an operation or its error.
type response struct {
	Answer json.RawMessage `json:"answer,omitempty"`
	Error  *report.Error   `json:"error,omitempty"`
}

// AppendTo implements wire.Message.
func (r *request) AppendTo(dst []byte) []byte { return appendJSON(dst, r) }

// Decode implements wire.Message.
func (r *request) Decode(b []byte) error { *r = request{}; return json.Unmarshal(b, r) }

// AppendTo implements wire.Message.
func (r *response) AppendTo(dst []byte) []byte { return appendJSON(dst, r) }

// Decode implements wire.Message.
func (r *response) Decode(b []byte) error { *r = response{}; return json.Unmarshal(b, r) }

func appendJSON(dst []byte, m any) []byte {
	text, err := json.Marshal(m)
	assert.That(err == nil, "relay: encode message: %v", err)
	return append(dst, text...)
}

// handle runs an operation for another node in a new goroutine.
func (r *Relay) handle(q *wire.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.done {
		q.Fail(errors.New("the node is shutting down"))
		return
	}
	if !r.running.TryAcquire(1) {
		q.Reply(&response{Error: report.Errorf(report.Overloaded,
			"%d forwarded operations are already running on this node", runningMax)})
		return
	}
	m := q.Message.(*request)
	asked := request{m.Operation, append(json.RawMessage(nil), m.Request...), m.Caller}
	deadline := q.Deadline()
	r.wg.Go(func() {
		defer r.running.Release(1)
		out := &response{Error: report.Errorf(report.Internal, "%s failed; see the node's log", asked.Operation)}
		defer func() { q.Reply(out) }()
		defer r.panics.Contain("forwarded operation")
		ctx, cancel := context.WithDeadline(r.ctx, deadline.Add(-travelTime/2))
		defer cancel()
		out = r.execute(ctx, &asked)
	})
}

func (r *Relay) execute(ctx context.Context, asked *request) *response {
	var told *report.Error
	value, err := r.run(ctx, asked)
	if err == nil {
		var text []byte
		if text, err = json.Marshal(value); err == nil {
			return &response{Answer: text}
		}
	}
	if !errors.As(err, &told) {
		told = report.Errorf(report.Internal, "%v", err)
	}
	return &response{Error: told}
}

func (r *Relay) run(ctx context.Context, asked *request) (any, error) {
	table := r.table.Load()
	if table == nil {
		return nil, report.Errorf(report.Overloaded, "the node's admin API is not ready yet")
	}
	for _, h := range *table {
		if h.Name != asked.Operation {
			continue
		}
		into := reflect.New(h.Request)
		if err := json.Unmarshal(asked.Request, into.Interface()); err != nil {
			return nil, report.Errorf(report.Invalid, "cannot decode the request of %s: %v", h.Name, err)
		}
		return h.Run(operation.WithCaller(ctx, asked.Caller), into.Elem().Interface())
	}
	return nil, report.Errorf(report.Unsupported, "this node does not support the operation %s", asked.Operation)
}

// To returns a client for a node, which may be this one. Its errors call the node by name.
func (r *Relay) To(t wire.Target, name string) operation.Node { return &node{r, t, name} }

type node struct {
	relay *Relay
	to    wire.Target
	name  string
}

// Do implements operation.Node.
func (n *node) Do(ctx context.Context, s *operation.Spec, what any) (any, error) {
	text, err := json.Marshal(what)
	if err != nil {
		return nil, fmt.Errorf("relay: encode the request of %s: %w", s.Name, err)
	}
	timeout := s.Deadline
	if end, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(end))
	}
	m, err := wire.Do(ctx, n.relay.wire, n.to, wire.Call{Verb: VerbOperate, Timeout: max(timeout, 0) + travelTime,
		Request: &request{s.Name, text, operation.CallerOf(ctx)}})
	got, _ := m.(*response)
	switch {
	case err != nil && ctx.Err() != nil:
		return nil, ctx.Err()
	case wire.KindOf(err) == wire.Timeout:
		return nil, report.Errorf(report.Timeout, "%s did not respond in time: %s", n.name, s.Name)
	case err != nil:
		return nil, report.Errorf(report.Unreachable, "%s is not responding: %s", n.name, reason(err))
	case got.Error != nil:
		return nil, got.Error
	}
	into := reflect.New(s.Response)
	if err := json.Unmarshal(got.Answer, into.Interface()); err != nil {
		return nil, fmt.Errorf("cannot decode the response of %s to %s: %w", n.to.Addr, s.Name, err)
	}
	return into.Elem().Interface(), nil
}

func reason(err error) string {
	var e *wire.Error
	if errors.As(err, &e) {
		return e.Reason
	}
	return err.Error()
}
