package hint

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"time"

	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/store/row"
)

// delivery sends the hints in one queue to their node. The receiver controls the flow: each response grants the sender
// a number of bytes for its next batch. The first batch is empty and only asks for a grant. The queue advances when a
// batch has been acknowledged.
type delivery struct {
	h      *Hints
	q      *queue
	s      *segment
	reader *segmentReader
	grant  int
	window int  // the most hints in the next batch; see adjustWindow
	need   int  // the size of the next hint, if it exceeds the grant
	waits  bool // the next hint must wait until a repair has ended
	// forwards is set if all hints are forwarded, instead of being sent to this queue's node.
	forwards bool
	// moved holds the hints of the current batch whose partitions have moved, or are moving, to other nodes. They are
	// forwarded to the current replicas instead of being sent to this queue's node.
	moved      []record
	movedBytes int
	// created is the start time of the write in the most recently read hint, in Unix milliseconds.
	created int64
	// unacknowledged counts the hints that have been read for delivery, less those that some node has acknowledged.
	unacknowledged int
	refused        error // set if the next hint must stay, although deliverablePart would drop it; see checkDropped
	ended          chan struct{}
	call           wire.Call
	err            error
}

// errStopped ends a delivery without a failure, for example when it is paused.
var errStopped = errors.New("stopped")

// deliver sends a queue until it is empty, the delivery is stopped, or it fails.
func (h *Hints) deliver(ctx context.Context, q *queue) error {
	d := &delivery{h: h, q: q, window: windowMin, ended: make(chan struct{}, 1)}
	give := d.send
	if d.forwards = h.isGone(q.host); d.forwards {
		give, d.grant = d.forwardBatch, h.opts.BatchBytes
	}
	defer d.close()
	defer d.clearInFlight()
	for {
		d.clearInFlight()
		if err := d.open(); err != nil || d.reader == nil {
			return err
		}
		// Mark the batch as in flight before filtering it. A concurrent Truncated then either waits for the batch, or
		// is taken into account by the filter.
		d.markInFlight()
		b := d.next()
		if b == nil {
			continue // the rest of a corrupt segment was skipped
		}
		if err := give(ctx, b); err != nil {
			if errors.Is(err, errStopped) {
				return nil
			}
			return err
		}
		if d.refused != nil {
			return d.refused
		}
		if d.waits && len(b.Hints)+len(d.moved) == 0 {
			return errRepair
		}
	}
}

// errRepair ends a delivery whose next hint is older than a running repair of its range.
var errRepair = errors.New("delivery is deferred until a running repair finishes")

// markInFlight records that a batch is being sent, so that Truncated can wait for it.
func (d *delivery) markInFlight() {
	d.h.mu.Lock()
	defer d.h.mu.Unlock()
	d.q.sending = make(chan struct{})
}

// clearInFlight records that no batch is in flight any more, and wakes the goroutines that wait for the batch.
func (d *delivery) clearInFlight() {
	d.h.mu.Lock()
	defer d.h.mu.Unlock()
	if d.q.sending != nil {
		close(d.q.sending)
		d.q.sending = nil
	}
}

func (d *delivery) close() {
	if d.reader != nil {
		_ = d.reader.file.Close() // read-only
		d.reader = nil
	}
}

// open positions d.reader at the next hint. It sets d.reader to nil if there are no more hints.
func (d *delivery) open() error {
	h, q := d.h, d.q
	h.mu.Lock()
	var s *segment
	if len(q.segments) > 0 {
		s = q.segments[0]
	}
	offset, size := q.offset, int64(0)
	if s != nil {
		size = s.size
		// The segment was fully delivered while it was the last one and could still grow, so it was kept. Now that it
		// has a successor, remove it.
		if offset >= size && len(q.segments) > 1 {
			q.advanceLocked(s, offset, d.created)
			s = q.segments[0]
			offset = q.offset
			size = q.segments[0].size
		}
	}
	h.mu.Unlock()
	if s == nil || offset >= size {
		d.close()
		return nil
	}
	if d.reader != nil && d.s == s && d.reader.offset == offset {
		d.reader.end = size
		return nil
	}
	d.close()
	r, err := h.openReader(q.host, s, offset, size)
	if mayOpenLater(err) {
		return err
	}
	if err != nil {
		d.s = s
		d.skip(size, err)
		return d.open()
	}
	d.s, d.reader = s, r
	return nil
}

// mayOpenLater reports whether a segment that failed to open is probably intact.
func mayOpenLater(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM) ||
		errors.Is(err, fs.ErrPermission)
}

// skip abandons the rest of an unreadable segment, and marks the node as needing a repair.
func (d *delivery) skip(end int64, err error) {
	h := d.h
	h.opts.Log.Error("cannot read hints; the node needs repair", "node", d.q.host.String(),
		"file", segmentName(d.q.host, d.s.number), "error", err)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.markLocked(d.q, schema.TableID{}, h.opts.Now())
	d.q.advanceLocked(d.s, end, d.created)
	h.dirty = true
}

// next reads as many hints as the grant and the window allow. It leaves out those that must not be delivered, so the
// batch may be empty. It returns nil after skipping a corrupt segment.
func (d *delivery) next() *batch {
	h, r := d.h, d.reader
	state, now := h.opts.States.State(), h.opts.Now()
	b := &batch{Epoch: state.Epoch}
	sum := 0
	d.need = 0
	d.waits = false
	d.moved = nil
	d.movedBytes = 0
	for len(b.Hints)+len(d.moved) < d.window && d.movedBytes < h.opts.BatchBytes {
		rec, size, err := r.next()
		if err != nil {
			switch {
			case len(b.Hints)+len(d.moved) > 0:
				// Send the hints that have been read so far. The next call meets the error again.
			case r.offset == r.end:
			case errors.Is(err, errShort): // a crash has torn the last hint, or the file has lost its end
				h.mu.Lock()
				h.markLocked(d.q, schema.TableID{}, now)
				h.mu.Unlock()
				r.offset = r.end
			default:
				d.skip(r.end, err)
				d.close()
				return nil
			}
			return b
		}
		var m []byte
		if m, d.waits = d.deliverablePart(state, rec, now); d.waits {
			return b
		}
		if d.refused = d.checkDropped(state, rec, m, now); d.refused != nil {
			return b
		}
		if m == nil {
			h.stats.Dropped.Add(1)
		} else if !d.forwards && h.hasMoved(state, d.q.host, m) {
			d.moved = append(d.moved, record{created: rec.created, mutation: bytes.Clone(m)})
			d.movedBytes += len(m)
		} else if sum+len(m) > d.grant {
			d.need = len(m)
			return b
		} else {
			b.Hints = append(b.Hints, bytes.Clone(m))
			b.Began = append(b.Began, rec.created)
			sum += len(m)
		}
		if m != nil {
			d.unacknowledged++
		}
		r.offset += int64(size)
		d.created = rec.created
	}
	return b
}

// deliverablePart returns the part of a hint that should still be delivered, or nil if there is none. It drops these
// updates:
//   - Updates of tables that were dropped or truncated.
//   - Updates from before the last repair of their partition, which the node would reject.
//   - Updates older than gc_grace_seconds, because tombstones that delete them may have been purged. The node is then
//     marked as needing a repair.
//
// waits is true if the hint must be held back until a running repair has ended.
func (d *delivery) deliverablePart(s *meta.State, rec record, now time.Time) (mutation []byte, waits bool) {
	h := d.h
	var kept [][]byte
	count, rounds := 0, 0
	m := row.ReadMutation(rec.mutation)
	for update, ok := m.Next(); ok; update, ok = m.Next() {
		count++
		id, _, err := row.PeekUpdate(update)
		if err != nil {
			return nil, false
		}
		t := s.Schema.Table(id)
		if t == nil || d.isTruncated(id, rec.created, now) {
			continue
		}
		if isPaxosTable(t) {
			kept = append(kept, update)
			rounds++
			continue
		}
		expired := s.GCMode(t) != schema.GCRepair && rec.created+int64(rec.grace)*1000 < now.UnixMilli()
		if expired || s.Outlived(t, rec.created, now.UnixMilli()) {
			h.mu.Lock()
			h.markLocked(d.q, id, now)
			h.mu.Unlock()
			continue
		}
		kept = append(kept, update)
	}
	switch {
	case m.Err() != nil || len(kept) == rounds:
		return nil, false
	case len(kept) < count:
		rec.mutation = row.AppendMutation(nil, kept...)
	}
	still, refused, err := replica.FilterLateWrite(s, rec.mutation, rec.created)
	if refused > 0 && s.LatestRepairTime() > now.Unix() {
		// The repair's time is in the future, so it comes from a wrong clock and cannot be trusted. Keep the hint until
		// that time has been discarded.
		return nil, true
	}
	return still, replica.ReasonOf(err) == replica.ReasonRepair
}

// isTruncated reports whether a hint was created at or before the last truncation of its table. If the truncation time
// is in the future, the hint may really be newer than the truncation, so the node is marked as needing a repair.
func (d *delivery) isTruncated(id schema.TableID, created int64, now time.Time) bool {
	h := d.h
	h.mu.Lock()
	defer h.mu.Unlock()
	at, ok := h.truncated[id]
	if !ok || created > at {
		return false
	}
	if at > now.UnixMilli() {
		h.markLocked(d.q, id, now)
	}
	return true
}

// send delivers a batch and waits for the next grant.
func (d *delivery) send(ctx context.Context, b *batch) error {
	h := d.h
	if !h.reachable(d.q.host) || ctx.Err() != nil {
		return errStopped
	}
	began := time.Now()
	if err := d.forward(ctx, d.moved); err != nil {
		return err
	}
	if len(b.Hints) == 0 && d.need == 0 {
		d.adjustWindow(b, time.Since(began))
		if err := d.advance(d.reader.offset); err != nil { // there is nothing to send to this node
			return err
		}
		return d.throttle(ctx, d.movedBytes, 0)
	}
	b.Need, b.Want = uint32(d.need), uint32(max(d.need, h.opts.BatchBytes))
	answer, err := d.ask(ctx, b)
	if err != nil {
		return err
	}
	d.adjustWindow(b, time.Since(began))
	if err := d.advance(d.reader.offset); err != nil {
		return err
	}
	h.stats.Delivered.Add(uint64(len(b.Hints)))
	d.grant = int(min(answer.Bytes, b.Want))
	least := time.Duration(0)
	if d.grant == 0 || d.grant < d.need {
		least = grantPause
	}
	return d.throttle(ctx, b.size()+d.movedBytes, least)
}

const (
	windowMin = 4
	// batchTimeTarget is less than half the timeout of a batch. It exceeds the default write timeout, which a forwarded
	// batch of any size takes while a replica is stalled.
	batchTimeTarget = 3 * time.Second
)

// adjustWindow doubles the window after a full batch that was fast, and halves it after a slow one.
//
// A limit in bytes is not enough, because the hints for one partition of a table with views take one commit log sync
// each. A batch of those could time out at every attempt.
func (d *delivery) adjustWindow(b *batch, took time.Duration) {
	if took > batchTimeTarget {
		d.window = max(d.window/2, windowMin)
	} else if len(b.Hints)+len(d.moved) == d.window {
		d.window = min(2*d.window, batchHintsMax)
	}
}

// throttle sleeps for the time that the rate limit requires for the given bytes. least is the minimum sleep time.
func (d *delivery) throttle(ctx context.Context, bytes int, least time.Duration) error {
	d.clearInFlight() // Truncated must not wait for the sleep
	h := d.h
	if rate := h.share(h.opts.Settings().BytesPerSec); rate > 0 && !h.handsOff() {
		least = max(least, time.Duration(bytes)*time.Second/time.Duration(rate))
	}
	if !pause.For(ctx, least) {
		return errStopped
	}
	return nil
}

// grantPause is the wait after a node has granted too little.
const grantPause = 500 * time.Millisecond

// advance removes the hints before an offset from the queue. It refuses to if one of them has been neither dropped nor
// acknowledged, because that may be the only copy of a write.
func (d *delivery) advance(offset int64) error {
	h := d.h
	if d.unacknowledged != 0 {
		violation := fmt.Errorf("%d hints have not been acknowledged", d.unacknowledged)
		return h.opts.Refusals.Check(assert.DiscardHint, violation, "node", d.q.host.String())
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	d.q.advanceLocked(d.s, offset, d.created)
	h.dirty = true
	return nil
}

func (d *delivery) ask(ctx context.Context, b *batch) (grant, error) {
	h := d.h
	s := h.opts.States.State()
	n := s.Node(d.q.host)
	if n == nil {
		return grant{}, errStopped
	}
	var answer grant
	d.call = wire.Call{Verb: VerbHints, Request: b, Timeout: h.opts.CallTimeout, Owner: &grantReceiver{d, &answer}}
	h.wire.Call(wire.Target{ID: n.HostID, Addr: n.Broadcast}, &d.call)
	<-d.ended // bounded by the call's timeout; wire also ends it on shutdown
	if d.err != nil {
		return grant{}, fmt.Errorf("hint: deliver to %s: %w", n.HostID, d.err)
	}
	d.unacknowledged -= len(b.Hints)
	if ctx.Err() != nil {
		return answer, errStopped
	}
	return answer, nil
}

// grantReceiver copies the response while it is valid.
type grantReceiver struct {
	d      *delivery
	answer *grant
}

// CallDone implements wire.CallOwner.
func (a *grantReceiver) CallDone(c *wire.Call) {
	a.d.err = c.Err
	if c.Err == nil {
		*a.answer = *c.Response.(*grant)
	}
	a.d.ended <- struct{}{}
}
