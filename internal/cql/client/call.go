package client

import (
	"context"
	"fmt"

	"helenus/internal/cql/proto"
)

// Call is an asynchronous request. It is meant for load generators: Conn.Go neither blocks nor allocates.
type Call struct {
	Request *proto.Request
	// Done is called exactly once for each call of Go that returned nil. It runs on the goroutine that reads from the
	// connection, so it must not block. It may call Go.
	Done func(*Call)

	// Response aliases the connection's buffers and is valid until Done returns.
	Response proto.Response
	// Err is the node's *helenus.Error, or the error that closed the connection.
	Err error

	keep   bool // copy the response, so that it outlives Done
	buf    []byte
	stream int16
}

// Go sends a request asynchronously. If it returns an error (ErrBusy, or the connection is closed), nothing was sent
// and Done is not called.
func (c *Conn) Go(call *Call) error {
	c.mu.Lock()
	if c.err == nil && len(c.free) == 0 {
		c.mu.Unlock()
		return ErrBusy
	}
	return c.sendLocked(call)
}

// sendLocked sends a request. The caller must hold c.mu, and must have checked that a stream ID is free. sendLocked
// releases c.mu.
func (c *Conn) sendLocked(call *Call) error {
	err := c.bufferLocked(call)
	later := c.reading || c.writing
	c.mu.Unlock()
	if err == nil && !later {
		c.flush()
	}
	return err
}

// bufferLocked gives a request a stream ID, which must be free, and encodes it for the next flush.
func (c *Conn) bufferLocked(call *Call) error {
	if c.err != nil {
		return c.err
	}
	stream := c.free[len(c.free)-1]
	c.free = c.free[:len(c.free)-1]
	c.nextWaiterLocked()
	call.Err = nil
	call.stream = stream
	c.pending[stream] = call
	req := call.Request
	c.w.End(req.AppendBody(c.w.Begin(req.HeaderFor(c.version, stream)), c.version), nil)
	return nil
}

// flush writes the buffered requests, unless another goroutine is already writing and will pick them up. It never
// blocks: whatever the socket does not accept is left to writeLoop.
func (c *Conn) flush() {
	c.mu.Lock()
	for !c.writing && c.err == nil && c.w.Len() > 0 {
		c.writing = true
		c.out = c.w.Take(c.spare)
		c.mu.Unlock()
		c.spare = c.out
		c.out = c.out[c.try(c.out):]
		if len(c.out) > 0 {
			c.kick <- struct{}{} // cannot block: only the goroutine that set writing sends
			return
		}
		c.mu.Lock()
		c.doneWritingLocked()
	}
	c.mu.Unlock()
}

func (c *Conn) doneWritingLocked() {
	c.writing = false
	if cap(c.spare) > spareMax {
		c.spare = nil
	}
}

// writeLoop performs the writes that would have blocked flush.
func (c *Conn) writeLoop() {
	defer c.finished.Done()
	for {
		select {
		case <-c.kick:
		case <-c.dead:
			return
		}
		if _, err := c.nc.Write(c.out); err != nil {
			c.fail(fmt.Errorf("client: write to %s: %w", c.addr, err))
			return
		}
		c.mu.Lock()
		c.doneWritingLocked()
		c.mu.Unlock()
		c.flush()
	}
}

// spareMax is the largest buffer that is kept for the next write.
const spareMax = 1 << 20

func (c *Conn) readLoop() {
	defer c.finished.Done()
	err := c.read()
	c.fail(fmt.Errorf("client: read from %s: %w", c.addr, err))
	c.abandon()
	close(c.events)
}

func (c *Conn) read() error {
	for {
		n, err := c.nc.Read(c.dec.Buffer())
		if n == 0 && err != nil {
			return err
		}
		c.dec.Fill(n)
		c.setReading(true)
		err = c.dispatchAll()
		c.setReading(false)
		if err != nil {
			return err
		}
	}
}

// setReading marks the start or end of a batch of responses. During the batch, the requests that Done callbacks send
// are only buffered. They are flushed at the end, in a single write.
func (c *Conn) setReading(on bool) {
	c.mu.Lock()
	c.reading = on
	c.mu.Unlock()
	if !on {
		c.flush()
	}
}

func (c *Conn) dispatchAll() error {
	for {
		e, ok, perr := c.dec.Next()
		if perr != nil {
			return perr
		}
		if !ok {
			return nil
		}
		if err := c.dispatch(e); err != nil {
			return err
		}
	}
}

func (c *Conn) dispatch(e proto.Envelope) error {
	if e.Stream == proto.EventStream {
		return c.event(e)
	}
	call := c.take(e.Stream)
	switch {
	case call == nil:
		return fmt.Errorf("unexpected response on idle stream %d", e.Stream)
	case c.forgotten(call):
		return nil
	case call.keep:
		call.buf = append(call.buf[:0], e.Body...)
		e.Body = call.buf
	}
	err := call.Response.Decode(e)
	call.Err = err
	if err == nil && call.Response.Err != nil {
		call.Err = call.Response.Err
	}
	call.Done(call)
	return err
}

// take frees a stream and returns its call, or nil if the stream is idle.
func (c *Conn) take(stream int16) *Call {
	if stream < 0 || int(stream) >= len(c.pending) {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	call := c.pending[stream]
	if call == nil {
		return nil
	}
	c.pending[stream] = nil
	c.free = append(c.free, stream)
	c.nextWaiterLocked()
	return call
}

func (c *Conn) event(e proto.Envelope) error {
	var resp proto.Response
	if err := resp.Decode(e); err != nil {
		return err
	}
	if resp.Err != nil {
		return resp.Err // a connection-level error
	}
	select {
	case c.events <- resp.Event:
	default:
		c.eventsMissed.Add(1)
	}
	return nil
}

// abandon fails all pending calls.
func (c *Conn) abandon() {
	c.mu.Lock()
	err := c.err
	c.mu.Unlock()
	for stream := range c.pending {
		if call := c.take(int16(stream)); call != nil && !c.forgotten(call) {
			call.Response = proto.Response{}
			call.Err = err
			call.Done(call)
		}
	}
}

// nextWaiterLocked wakes one goroutine that is waiting for a free stream.
func (c *Conn) nextWaiterLocked() {
	if c.waiting > 0 && len(c.free) > 0 {
		select {
		case c.freed <- struct{}{}:
		default: // a waiter is already being woken, and it will wake the next one
		}
	}
}

// lockWithFreeStream waits until a stream ID is free or the connection has failed, and then returns with c.mu held. If
// ctx is done first, it returns an error without holding c.mu.
func (c *Conn) lockWithFreeStream(ctx context.Context) error {
	c.mu.Lock()
	for c.err == nil && len(c.free) == 0 {
		c.waiting++
		c.mu.Unlock()
		c.flush() // the requests that hold the stream IDs may be those that Start has buffered

		var err error
		select {
		case <-c.freed:
		case <-c.dead:
		case <-ctx.Done():
			err = ctx.Err()
		}
		c.mu.Lock()
		c.waiting--
		if err != nil {
			c.mu.Unlock()
			return err
		}
	}
	return nil
}

// Do sends a request and waits for the response, or until ctx is done.
func (c *Conn) Do(ctx context.Context, req *proto.Request) (*Result, error) {
	done := make(chan struct{})
	call := &Call{Request: req, keep: true, Done: func(*Call) { close(done) }}
	if err := c.lockWithFreeStream(ctx); err != nil {
		return nil, err
	}
	if err := c.sendLocked(call); err != nil {
		return nil, err
	}
	select {
	case <-done:
	case <-ctx.Done():
		if c.forget(call) {
			return nil, ctx.Err()
		}
		<-done // the reader is already completing the call
	}
	if call.Err != nil {
		return nil, call.Err
	}
	return &Result{Response: call.Response}, nil
}

// forget cancels a pending call, so that its Done is never called. It returns false if that is too late because the
// response is already being delivered.
func (c *Conn) forget(call *Call) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pending[call.stream] != call {
		return false
	}
	c.pending[call.stream] = &Call{}
	return true
}
