package server

import (
	"helenus"
	"helenus/internal/bufpool"
	"helenus/internal/cql/proto"
)

// output holds a connection's pending responses.
type output struct {
	*proto.Writer
	// filled are the buffers that precede the Writer's. With a single buffer, each large response would be copied again
	// whenever the next ones make that buffer grow.
	filled      [][]byte
	filledBytes int
	owned       [][]byte // the buffers that only filled refers to
}

// outgoing is output that has been taken for writing.
type outgoing struct {
	parts     [][]byte // precede last
	last      []byte
	owned     [][]byte // recycled after the write
	sizeBytes int
}

// Len returns the size of the pending responses, in bytes.
func (o *output) Len() int { return o.filledBytes + o.Writer.Len() }

func (o *output) add(h proto.Header, body []byte, x *proto.Extras) {
	const framingBytes = 1 << 10
	if n := o.Writer.Len(); n > flushBytes && n+len(body)+framingBytes > spareMax {
		b := o.Take(bufpool.Get(spareMax))
		o.filled = append(o.filled, b)
		o.owned = append(o.owned, b)
		o.filledBytes += len(b)
	}
	o.End(append(o.Begin(h), body...), x)
}

// adopt is like add, but takes over the body's buffer, and avoids a copy if it can.
func (o *output) adopt(h proto.Header, body []byte, x *proto.Extras) {
	if o.Compresses(h.Version) {
		o.add(h, body, x)
		bufpool.Put(body)
		return
	}

	before := len(o.filled)
	o.filled = o.AppendByReference(o.filled, h, body, x)
	for _, part := range o.filled[before:] {
		o.filledBytes += len(part)
	}
	o.owned = append(o.owned, body)
}

// takeAll removes the pending responses, and continues with next as the buffer.
func (o *output) takeAll(next []byte) outgoing {
	out := outgoing{parts: o.filled, last: o.Take(next), owned: o.owned}
	out.sizeBytes = o.filledBytes + len(out.last)
	*o = output{Writer: o.Writer}
	return out
}

// flush writes all pending responses at once, unless another goroutine is already writing. The reader calls it after it
// has started the requests from one socket read.
func (c *conn) flush() {
	c.startCollected()
	told := c.count.Load()
	c.count.Store(c.requests)
	c.server.stats.Requests.Add(c.requests - told)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.draining = false
	if !c.writing && c.out.Len() > 0 {
		began := c.server.now()
		c.writeLocked()
		c.discountWait(began) // the client may be slow to read
	}
	c.settleLocked()
}

// writeLocked writes until no output is pending. It releases c.mu during each socket write; responses queued meanwhile
// go out with the next one.
func (c *conn) writeLocked() {
	c.writing = true
	for !c.closed && c.out.Len() > 0 {
		out := c.out.takeAll(c.spare)
		c.unwritten = out.sizeBytes
		held := c.queued.Take()
		c.mu.Unlock()
		err := c.writeAll(out)
		for _, b := range out.owned {
			bufpool.Put(b)
		}
		held.Release()
		if err != nil {
			c.logError(err)
			c.close()
		}
		c.mu.Lock()
		c.spare = keep(out.last)
		c.unwritten = 0
		c.cond.Signal() // the reader may be waiting for capacity, or for writing to end
	}
	c.writing = false
	c.settleLocked()
}

func (c *conn) writeAll(out outgoing) error {
	if len(out.parts) == 0 {
		return c.write(out.last)
	}
	return c.write(append(out.parts, out.last)...)
}

// writeBytesMax limits a single socket write, so that the watchdog can see a slow client make progress.
const writeBytesMax = 256 << 10

// write writes the parts in order, and modifies their list. On a plain socket, several parts share a system call.
func (c *conn) write(parts ...[]byte) error {
	c.activity.Add(1)
	for len(parts) > 0 {
		c.vector, parts = cutParts(c.firstVector[:0], parts)
		n, err := c.writeVector()
		clear(c.firstVector[:]) // an idle connection must not keep a response alive
		c.server.stats.Bytes.Add(uint64(n))
		if err != nil {
			return err
		}
		c.activity.Add(1)
	}
	return nil
}

func (c *conn) writeVector() (int64, error) {
	if len(c.vector) == 1 {
		n, err := c.nc.Write(c.vector[0])
		return int64(n), err
	}
	return c.vector.WriteTo(c.nc)
}

// cutParts fills the capacity of vector with up to writeBytesMax from the start of parts.
func cutParts(vector, parts [][]byte) (filled, rest [][]byte) {
	for free := writeBytesMax; free > 0 && len(parts) > 0 && len(vector) < cap(vector); {
		n := min(free, len(parts[0]))
		if n > 0 {
			vector = append(vector, parts[0][:n])
		}
		free -= n
		parts[0] = parts[0][n:]
		if len(parts[0]) == 0 {
			parts = parts[1:]
		}
	}
	return vector, parts
}

// spareMax is the largest buffer that a connection keeps between writes.
const spareMax = 2 * flushBytes

func keep(b []byte) []byte {
	if cap(b) > spareMax {
		return nil
	}
	return b[:0]
}

// writeLoop writes the responses of requests that completed asynchronously.
func (c *conn) writeLoop() {
	for range c.wake {
		c.mu.Lock()
		if !c.writing {
			c.writeLocked()
		}
		c.mu.Unlock()
	}
}

// wakeWriterLocked wakes the writer, unless another goroutine is going to write the pending output anyway.
func (c *conn) wakeWriterLocked() {
	if c.corked || !c.needsWriterLocked() {
		return
	}
	c.corked = c.server.opts.ResponseCork.Hold(c)
	if !c.corked {
		c.signalWriterLocked()
	}
}

// needsWriterLocked reports whether it is up to the writer to write the pending output. A reader that has fallen behind
// takes about as long for its requests as they have waited, so waiting for its flush would double their latency.
func (c *conn) needsWriterLocked() bool {
	flushesSoon := c.draining && !c.late
	return !c.writing && !c.closed && !flushesSoon
}

// Wake implements workers.Waker.
func (c *conn) Wake() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.corked = false
	if c.needsWriterLocked() {
		c.signalWriterLocked()
	}
}

func (c *conn) signalWriterLocked() {
	select {
	case c.wake <- struct{}{}:
	default: // a wakeup is already pending
	}
}

// respond queues a response produced by the reader itself. It is sent with the reader's next flush.
func (c *conn) respond(v proto.Version, stream int16, op proto.Opcode, body []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.appendLocked(proto.Header{Version: v, Response: true, Stream: stream, Op: op}, body, nil)
	c.pressed = c.out.Len() >= flushBytes || c.fullLocked()
}

// appendLocked queues a response. Its memory is already allocated, so it is charged even beyond the budget's limit; the
// excess delays new requests instead.
func (c *conn) appendLocked(h proto.Header, body []byte, x *proto.Extras) {
	if c.closed {
		return
	}
	c.out.add(h, body, x)
	c.chargeOutputLocked()
}

// adoptLocked is like appendLocked, but takes over the body's buffer.
func (c *conn) adoptLocked(h proto.Header, body []byte, x *proto.Extras) {
	if c.closed {
		return
	}
	c.out.adopt(h, body, x)
	c.chargeOutputLocked()
}

func (c *conn) chargeOutputLocked() {
	if d := c.owedLocked() - c.charged; d > 0 {
		c.force(d)
		c.charged += d
	}
}

func (c *conn) respondError(v proto.Version, stream int16, err *helenus.Error) {
	c.server.stats.Errors.Add(1)
	c.respond(v, stream, proto.OpError, proto.AppendError(nil, v, err))
}
