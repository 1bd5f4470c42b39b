package stress

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"helenus/internal/cql/client"
)

// lane is one of the run's connections to a node. Unlike the underlying client.Conn, it outlives a disconnect: conn is
// replaced when the run reconnects.
type lane struct {
	run     *run
	address string
	conn    atomic.Pointer[client.Conn]
	dropped chan struct{} // closed when the routes no longer have the lane

	mu       sync.Mutex    // serializes re-preparing, and guards prepared
	prepared []preparation // per operation kind
}

// preparation records when a lane last prepared the statements of an operation kind again, after a node had evicted
// them from its cache, and with what result.
type preparation struct {
	when int64 // nanoseconds since the start of the run
	err  error
}

// alive returns the lane's connection, or nil if it has no open one.
func (l *lane) alive() *client.Conn {
	conn := l.conn.Load()
	if conn == nil {
		return nil
	}
	select {
	case <-conn.Dead():
		return nil
	default:
		return conn
	}
}

// slot holds the state of one operation in flight, and is reused for later operations. It needs no lock because only
// one goroutine uses it at a time. The goroutine that takes it from run.free owns it until the request is sent, and
// ownership then passes to the request's completion callback.
type slot struct {
	run      *run
	home     int // selects the slot's default lane; see routes.first
	op       Operation
	call     client.Call
	into     *recorder
	kind     int
	intended int64 // scheduled start, in nanoseconds since the start of the run
	started  int64
	tries    int
}

func (r *run) newSlot(number int) *slot {
	s := &slot{
		run:  r,
		home: number,
		op:   r.cfg.Load.NewOperation(),
		into: r.recorders[number%len(r.recorders)],
	}
	s.call.Done = func(*client.Call) { s.completed() }
	return s
}

// outcome is the result of trying to start an operation.
type outcome uint8

const (
	begun        outcome = iota // the request was sent, and its callback now owns the slot
	failed                      // counted as an error
	noConnection                // counted as an error
	loadIsDone                  // there are no more operations
)

// start starts an operation and sends its first request.
func (s *slot) start(number uint64, intended, now int64) outcome {
	s.intended = intended
	s.started = now
	s.tries = 0
	kind, request := s.op.Begin(number)
	if request == nil {
		s.run.exhaust()
		return loadIsDone
	}
	s.kind, s.call.Request = kind, request
	switch err := s.send(); {
	case err == nil:
		return begun
	case errors.Is(err, errNoConnection):
		s.failed(err)
		return noConnection
	default:
		s.failed(err)
		return failed
	}
}

var errNoConnection = errors.New("no connection is left")

// send sends the slot's request on the lane that the routes choose. If that lane is down or rejects the request, it
// tries the other lanes in turn.
func (s *slot) send() error {
	if d := s.run.driver; d != nil {
		d.Send(&s.call)
		return nil
	}
	err := errNoConnection
	routes := s.run.routes.Load()
	first := routes.first(s)
	for i := range routes.lanes {
		conn := routes.lanes[(first+i)%len(routes.lanes)].alive()
		if conn == nil {
			continue
		}
		if err = conn.Go(&s.call); err == nil {
			return nil
		}
	}
	return err
}

// completed is the callback that runs when the slot's call completes. It retries, continues or records the operation,
// and then starts the next operation that is due.
func (s *slot) completed() {
	if j, ok := s.op.(ErrorMapper); ok && s.call.Err != nil {
		s.call.Err = j.Failed(s.call.Err)
	}
	if s.call.Err != nil && s.retry() {
		return
	}
	if s.call.Err == nil {
		result := s.op.HandleResponse(&s.call.Response)
		if result.Next != nil {
			s.call.Request = result.Next
			if err := s.send(); err != nil {
				s.failed(err)
				s.proceed()
			}
			return
		}
		s.record(s.run.now(), result)
	} else {
		s.failed(s.call.Err)
	}
	s.proceed()
}

// proceed starts the next operation that is due, or frees the slot.
func (s *slot) proceed() {
	r := s.run
	for {
		now := r.now() // read the clock again, because verification takes time
		number, intended, ok := r.claim(now)
		if !ok {
			r.free <- s
			return
		}
		switch s.start(number, intended, now) {
		case begun:
			return
		case noConnection:
			r.parkSlot(s)
			return
		case loadIsDone:
			r.free <- s
			return
		}
	}
}

// retry resends a failed request if the error and the retry limit allow it, and reports whether it did. It backs off
// only if the node is overloaded.
func (s *slot) retry() bool {
	kind := kindOfError(s.call.Err)
	if kind == errUnprepared && s.tries <= s.run.cfg.Retries {
		s.tries++
		go s.prepareAgain()
		return true
	}
	if s.tries >= s.run.cfg.Retries || s.run.stopping.Load() || kind == errInvalid || kind >= errLost {
		return false
	}
	s.tries++
	s.run.retried.Add(1)
	if kind == errOverloaded {
		time.AfterFunc(retryPause<<min(s.tries, 6), s.resend)
		return true
	}
	return s.send() == nil
}

const retryPause = 5 * time.Millisecond

func (s *slot) resend() {
	if err := s.send(); err != nil {
		s.failed(err)
		s.proceed()
	}
}

// prepareAgain handles a node that has evicted a prepared statement. It prepares the statements of the slot's operation
// kind on every lane, and then resends the request. It does not prepare the statements of other kinds: if a schema
// change has made one of those invalid, the error should not fail this operation.
func (s *slot) prepareAgain() {
	var err error
	for _, n := range s.run.routes.Load().lanes {
		if err = n.prepareSince(s.started, s.kind); err != nil {
			break
		}
	}
	if err != nil {
		s.failed(err)
		s.proceed()
		return
	}
	s.resend()
}

// prepareSince prepares the statements of an operation kind on the lane. Many slots notice the same eviction at once,
// so if the statements have already been prepared after the time when, it returns the result of that attempt instead.
func (l *lane) prepareSince(when int64, kind int) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	conn := l.alive()
	last := &l.prepared[kind]
	if conn == nil {
		return nil
	}
	if last.when > when {
		return last.err
	}
	ctx, cancel := context.WithTimeout(context.Background(), l.run.cfg.StallTimeout)
	defer cancel()
	last.when = l.run.now()
	last.err = l.run.cfg.Load.Prepare(ctx, conn, kind)
	return last.err
}

func (s *slot) record(now int64, a OpResult) {
	if a.Err != nil {
		s.failed(a.Err)
		return
	}
	into := &s.into.kinds[s.kind]
	into.partitions.Add(int64(a.Partitions))
	into.rows.Add(int64(a.Rows))
	if a.NotApplied {
		into.notApplied.Add(1)
	}
	into.response.Record(now - s.intended)
	if s.run.schedule.open() {
		into.service.Record(now - s.started)
		into.wait.Record(s.started - s.intended)
	}
	if e, ok := s.op.(Ender); ok {
		e.Ended(nil)
	}
}

// failed records a failed operation. Failures do not contribute to the latency histograms.
func (s *slot) failed(err error) {
	kind := kindOfError(err)
	s.into.kinds[s.kind].errors.Add(1)
	s.into.errors[kind].Add(1)
	if all := &s.run.samples; all.wanted(s.kind, kind) {
		all.add(fmt.Sprintf("%s, %s: %s: %v", errorNames[kind], s.run.kinds[s.kind], s.op.Where(), err))
	}
	if e, ok := s.op.(Ender); ok {
		e.Ended(err)
	}
	if s.run.cfg.StopOnError {
		s.run.stopping.Store(true)
	}
}
