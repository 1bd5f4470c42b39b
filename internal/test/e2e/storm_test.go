//go:build linux

package e2e

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
)

// storm is an application that sends one kind of request, at a fixed rate or with a fixed number in flight. It retries
// as the Java driver does: on the next node after Overloaded, and once on the same node after a timeout of the
// batchlog.
type storm struct {
	t     *testing.T
	kind  stormKind
	level helenus.Consistency
	nodes [][]stormConn
	began time.Time

	next         atomic.Int64 // the number of the next request
	pending      atomic.Int64 // requests in flight
	isClosedLoop atomic.Bool  // each response triggers the next request

	mu      sync.Mutex
	results stormResults
	// earlier has the full pieces of results. To copy millions of results into a larger slice would stop the clients
	// for seconds, and the server would then reject the burst that follows.
	earlier []stormResults
}

// stormKind is a kind of request.
type stormKind struct {
	name         string
	schema       []string // creates its tables in the keyspace storm
	statement    string
	isUnprepared bool
	// key returns the statement's only bound value, from the number of the request. If it is nil, that is the number.
	key func(number int64) int64
	// batch is the number of statements in a logged batch, or 0 if the request is no batch. Their keys follow each other.
	batch   int64
	rows    int64         // the rows of the table storm.rows, which the statement reads
	timeout time.Duration // the server's default
	depth   int           // about as many requests in flight as it takes to saturate a node
}

type stormConn struct {
	*client.Conn
	statement *client.Prepared
}

// stormOptions describe the clients of a storm.
type stormOptions struct {
	addresses          []string
	username, password string
	connections        int // to each node
	streams            int // of each connection
}

func (o stormOptions) dial(ctx context.Context, address string) (*client.Conn, error) {
	// The wrapper hides the socket from the client, which then collects requests instead of writing each by itself.
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		nc, err := benchDial(ctx, address)
		return struct{ net.Conn }{nc}, err
	}
	return client.Connect(ctx, address, client.Config{Dial: dial, Username: o.username, Password: o.password,
		InFlightMax: o.streams, Version: proto.V4})
}

// connect opens a connection, which is closed at the end of the test.
func (o stormOptions) connect(t *testing.T, address string) *client.Conn {
	c := must(o.dial(t.Context(), address))
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// stormPieceResults is the size of a piece of storm.earlier.
const stormPieceResults = 1 << 14

// javaStreams is the Java driver's limit on the requests in flight on one connection.
const javaStreams = 1024

// stormOutcome is how a request has ended, after all its retries.
type stormOutcome uint8

const (
	stormSucceeded stormOutcome = iota
	stormRejected               // by the nodes, or for lack of a free stream; it must have had no effect
	stormFailed                 // its effect is unknown
)

// stormResult describes a request that has ended. due counts from storm.began.
type stormResult struct {
	number      int64
	due, lasted time.Duration
	outcome     stormOutcome
	err         error
}

// stormRequest is a request in flight.
type stormRequest struct {
	stormResult
	storm        *storm
	call         client.Call
	tried        int // nodes
	retriedBatch bool
}

func newStorm(t *testing.T, kind stormKind, level helenus.Consistency, opts stormOptions) *storm {
	t.Helper()
	s := &storm{t: t, kind: kind, level: level, began: time.Now()}
	for _, address := range opts.addresses {
		var conns []stormConn
		for range opts.connections {
			c := opts.connect(t, address)
			conns = append(conns, stormConn{c, must(c.Prepare(t.Context(), kind.statement, ""))})
		}
		s.nodes = append(s.nodes, conns)
	}
	return s
}

func (s *storm) close() {
	for _, c := range slices.Concat(s.nodes...) {
		_ = c.Close()
	}
}

func (s *storm) now() time.Duration { return time.Since(s.began) }

// offer sends requests at a fixed rate, whether or not they are answered. It returns the period in which they were due.
func (s *storm) offer(lasts time.Duration, perSecond float64) period {
	p := period{from: s.now(), to: s.now() + lasts}
	late := time.Duration(0)
	for n := 0; ; n++ {
		due := p.from + time.Duration(float64(n)/perSecond*float64(time.Second))
		if due >= p.to {
			break
		}
		if ahead := due - s.now(); ahead > 0 {
			wait(max(ahead, time.Millisecond))
		} else {
			late = max(late, -ahead)
		}
		s.send(due)
	}
	if late > 200*time.Millisecond {
		s.t.Logf("the clients were late by up to %v", late)
	}
	return p
}

// saturate keeps a number of requests in flight for some time, and then waits for them.
func (s *storm) saturate(lasts time.Duration, inFlight int) period {
	p := period{from: s.now(), to: s.now() + lasts}
	s.isClosedLoop.Store(true)
	for range inFlight {
		s.send(s.now())
	}
	wait(lasts)
	s.isClosedLoop.Store(false)
	s.collect()
	return p
}

// count is like saturate, but returns the number of requests.
func (s *storm) count(lasts time.Duration, inFlight int) int64 {
	before := s.next.Load()
	s.saturate(lasts, inFlight)
	return s.next.Load() - before
}

// capacity returns the highest goodput of a closed loop, in requests per second.
func (s *storm) capacity(cell time.Duration) (perSecond float64) {
	for _, depth := range []int{max(s.kind.depth/4, 1), s.kind.depth} {
		p := s.saturate(cell, depth*len(s.nodes))
		perSecond = max(perSecond, s.collect().goodput(p.after(cell/4), s.kind.timeout))
	}
	return perSecond
}

// collect waits for the requests in flight, and returns the results of all requests so far.
func (s *storm) collect() stormResults {
	for end := time.Now().Add(2 * time.Minute); s.pending.Load() > 0; wait(20 * time.Millisecond) {
		if time.Now().After(end) {
			s.t.Errorf("%d requests have got no response", s.pending.Load())
			break
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return append(slices.Concat(s.earlier...), s.results...)
}

func (s *storm) send(due time.Duration) {
	s.pending.Add(1)
	r := &stormRequest{storm: s, stormResult: stormResult{number: s.next.Add(1), due: due}}
	r.call = client.Call{Request: s.request(r.number), Done: r.responded}
	r.tryNodes(client.ErrBusy)
}

func (s *storm) request(number int64) *proto.Request {
	values := func(key int64) []proto.Value {
		if s.kind.key != nil {
			key = s.kind.key(key)
		}
		return []proto.Value{{Bytes: binary.BigEndian.AppendUint64(nil, uint64(key))}}
	}
	c := s.nodes[0][0] // a statement has the same ID on all nodes
	if s.kind.isUnprepared {
		r := c.QueryRequest(strings.Replace(s.kind.statement, "?", strconv.FormatInt(number, 10), 1))
		r.Params.Consistency = s.level
		return r
	}
	if s.kind.batch == 0 {
		r := c.ExecuteRequest(c.statement, values(number)...)
		r.Params.Consistency = s.level
		r.Params.Flags |= proto.ParamSkipMetadata
		return r
	}

	r := &proto.Request{Header: proto.Header{Op: proto.OpBatch}, Params: proto.Params{Consistency: s.level}}
	for i := range s.kind.batch {
		r.Batch = append(r.Batch, proto.BatchItem{ID: c.statement.ID, Values: values(number*s.kind.batch + i)})
	}
	return r
}

// tryNodes sends the request to the next node that has a free stream. If there is none, the request ends with err.
func (r *stormRequest) tryNodes(err error) {
	nodes := r.storm.nodes
	for r.tried < len(nodes) {
		conns := nodes[(int(r.number)+r.tried)%len(nodes)]
		r.tried++
		for i := range conns {
			if conns[(int(r.number)/len(nodes)+i)%len(conns)].Go(&r.call) == nil {
				return
			}
		}
	}
	if r.retriedBatch {
		r.end(stormFailed, err)
		return
	}
	r.end(stormRejected, err)
}

func (r *stormRequest) responded(call *client.Call) {
	e, _ := errors.AsType[*helenus.Error](call.Err)
	switch {
	case call.Err == nil:
		r.end(stormSucceeded, nil)
	case e == nil:
		r.end(stormFailed, call.Err)
	case e.Code == helenus.CodeOverloaded:
		r.tryNodes(e)
	case e.Code == helenus.CodeWriteTimeout && e.WriteType == helenus.WriteBatchLog && !r.retriedBatch:
		r.retriedBatch = true
		r.tried--
		r.tryNodes(e)
	default:
		r.end(stormFailed, e)
	}
}

func (r *stormRequest) end(outcome stormOutcome, err error) {
	s := r.storm
	now := s.now()
	r.lasted = now - r.due
	r.outcome = outcome
	r.err = err

	s.mu.Lock()
	s.results = append(s.results, r.stormResult)
	if len(s.results) == stormPieceResults {
		s.earlier = append(s.earlier, s.results)
		s.results = make(stormResults, 0, stormPieceResults)
	}
	s.mu.Unlock()

	// Without a connection, the next request would fail at once too, and recurse without end.
	if s.isClosedLoop.Load() && !errors.Is(err, client.ErrBusy) {
		s.send(now)
	}
	s.pending.Add(-1)
}

// period is a time span of a storm.
type period struct{ from, to time.Duration }

func (p period) after(d time.Duration) period  { return period{min(p.from+d, p.to), p.to} }
func (p period) contains(t time.Duration) bool { return p.from <= t && t < p.to }

type stormResults []stormResult

func (all stormResults) where(keep func(stormResult) bool) (kept stormResults) {
	for _, r := range all {
		if keep(r) {
			kept = append(kept, r)
		}
	}
	return kept
}

func (all stormResults) dueIn(p period) stormResults {
	return all.where(func(r stormResult) bool { return p.contains(r.due) })
}

func (all stormResults) with(o stormOutcome) stormResults {
	return all.where(func(r stormResult) bool { return r.outcome == o })
}

// inTime returns the requests that have succeeded before their client would have given up.
func (all stormResults) inTime(patience time.Duration) stormResults {
	return all.where(func(r stormResult) bool { return r.outcome == stormSucceeded && r.lasted < patience })
}

// goodput returns how many requests per second have succeeded in time during a period.
func (all stormResults) goodput(p period, patience time.Duration) float64 {
	ended := all.inTime(patience).where(func(r stormResult) bool { return p.contains(r.due + r.lasted) })
	return float64(len(ended)) / (p.to - p.from).Seconds()
}

// percentInTime returns the share of the requests that have succeeded in time.
func (all stormResults) percentInTime(patience time.Duration) float64 {
	return 100 * float64(len(all.inTime(patience))) / float64(max(len(all), 1))
}

// p99Millis returns the p99 latency of the successful requests, or 0 if there are none.
func (all stormResults) p99Millis() float64 {
	var lasted []time.Duration
	for _, r := range all.with(stormSucceeded) {
		lasted = append(lasted, r.lasted)
	}
	slices.Sort(lasted)
	return append(lasted, 0)[len(lasted)*99/100].Seconds() * 1e3
}
