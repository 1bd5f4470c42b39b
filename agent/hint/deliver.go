package hint

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"syscall"
	"time"

	"helenus/agent/network/wire"
	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/store/row"
)

// delivery sends the hints in one queue to their node. The receiver controls the flow: each response grants the sender
// a number of bytes for its next batch. The first batch is empty and only asks for a grant.
type delivery struct {
	hints  *Hints
	queue  *queue
	reader *segmentReader
	grant  int
	need   int // the size of the next hint, if it exceeds the grant

	// The current batch has the pending hints from at.from up to the offset of reader. Hints of the batch that are not
	// in attempts are dropped.
	at       position
	state    *meta.State // by which the batch was filtered and routed
	attempts []attempt
	bytes    int // of the mutations in attempts
	// sent counts the attempts that go to other nodes. Only those are subject to the window. The others are always
	// fast, and would widen it although the target is slow.
	sent int

	// created is the start time of the write in the most recently read hint, in Unix milliseconds.
	created    int64
	expired    int   // updates that were dropped because they were too old
	refusalErr error // set if the last hint must stay, although deliverablePart would drop it; see checkDropped
	ended      chan struct{}
	call       wire.Call
	err        error
}

// attempt is a hint of the current batch. It stays in its queue unless done is set, because it may be the only copy of
// its write.
type attempt struct {
	record      // without the updates that are dropped
	place  span // in the segment
	route  route
	done   bool // its target has applied it, or it is durable in other queues or batchlogs
	// rejection is the error with which its target has rejected it.
	rejection string
}

// route says what a delivery does with a hint.
type route uint8

const (
	routeKeep      route = iota // nothing, for example until a repair has ended
	routeTarget                 // it sends it to the node of its queue
	routeReaddress              // it copies it to the queues of the current replicas
	routeHandOver               // it gives it to other nodes, because this one is leaving
)

// errStopped ends a delivery without a failure, for example when it is paused.
var errStopped = errors.New("stopped")

// deliver sends the hints of a queue until none is due, the delivery is stopped, or it fails.
func (h *Hints) deliver(ctx context.Context, q *queue) error {
	d := &delivery{hints: h, queue: q, ended: make(chan struct{}, 1)}

	h.mu.Lock()
	q.yieldedAt = time.Time{}
	if q.keptBytes == 0 { // a pass over kept hints takes many deliveries, and keeps its window
		q.window = replica.Window{}
	}
	h.mu.Unlock()

	defer d.logExpired()
	defer d.close()
	for ctx.Err() == nil && h.mayDeliver(q.host) {
		isSent, err := d.sendNext(ctx)
		if isSent {
			err = d.throttle(ctx)
		}
		switch {
		case errors.Is(err, errStopped):
			return nil
		case err != nil:
			return err
		case !isSent:
			continue // unreadable hints were skipped
		}

		// Free the slot for other queues after a retry that made no progress. The next delivery continues from that
		// position.
		isDone := func(a attempt) bool { return a.done }
		if d.at.retry && len(d.attempts) > 0 && !slices.ContainsFunc(d.attempts, isDone) {
			h.mu.Lock()
			q.yieldedAt = time.Now()
			h.mu.Unlock()
			return nil
		}
	}
	return nil
}

// sendNext reads and sends one batch, and reports whether it did. It returns errStopped if no hint is due.
func (d *delivery) sendNext(ctx context.Context) (isSent bool, err error) {
	if d.queue.reading.LockContext(ctx) != nil {
		return false, errStopped
	}
	defer d.queue.reading.Unlock()
	if err := d.open(); err != nil {
		return false, err
	}
	if d.reader == nil {
		return false, errStopped
	}
	if !d.next() {
		return false, nil
	}
	err = d.send(ctx)
	return err == nil, err
}

func (d *delivery) logExpired() {
	if d.expired > 0 {
		d.hints.opts.Log.Warn("dropped hints that were too old; the node needs repair", "node", d.queue.host.String(),
			"updates", d.expired)
	}
}

func (d *delivery) close() {
	if d.reader != nil {
		_ = d.reader.file.Close() // read-only
		d.reader = nil
	}
}

// open positions d.reader at the next hint that is due. It sets d.reader to nil if there is none.
func (d *delivery) open() error {
	h := d.hints
	for {
		previous := d.at.segment
		h.mu.Lock()
		d.at = d.queue.nextLocked(h.opts.Now())
		h.mu.Unlock()
		if d.reader != nil && d.at.segment == previous {
			d.reader.seek(d.at.from)
			d.reader.end = d.at.end
			return nil
		}
		d.close()
		if d.at.segment == nil {
			return nil
		}
		var err error
		d.reader, err = h.openReader(d.queue.host, d.at.segment, d.at.from, d.at.end)
		if err == nil || mayOpenLater(err) {
			return err
		}
		d.skip(d.at.end, err)
	}
}

// mayOpenLater reports whether a segment that failed to open is probably intact.
func mayOpenLater(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM) ||
		errors.Is(err, fs.ErrPermission)
}

// skip abandons the hints from d.at up to an offset, which are unreadable, and marks the node as needing a repair.
func (d *delivery) skip(to int64, err error) {
	h := d.hints
	level := slog.LevelError
	if errors.Is(err, errShort) { // expected after a crash
		level = slog.LevelWarn
	}
	h.opts.Log.Log(context.Background(), level, "cannot read hints; the node needs repair",
		"node", d.queue.host.String(), "file", segmentName(d.queue.host, d.at.segment.number), "error", err)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.markLocked(d.queue, schema.TableID{}, h.opts.Now())
	d.queue.settleLocked(d.at, to, nil, d.created, h.opts.Now())
	h.dirty = true
}

// next reads the next batch: as many hints as the grant and the window allow. It drops the hints that must not be
// delivered, so the batch may be empty. It returns false after skipping unreadable hints.
func (d *delivery) next() bool {
	h, r := d.hints, d.reader
	now := h.opts.Now()
	d.state = h.opts.States.State()
	d.attempts = nil
	d.bytes = 0
	d.sent = 0
	d.need = 0

	granted := d.grant
	var pending span
	for d.sent < d.queue.window.Size() && d.bytes < h.opts.BatchBytes && d.refusalErr == nil {
		if r.offset >= pending.to {
			h.mu.Lock()
			pending = d.at.segment.pendingFrom(r.offset)
			h.mu.Unlock()
			r.seek(min(pending.from, r.end))
		}
		if r.offset == r.end {
			break
		}

		rec, size, err := r.next()
		if err != nil && r.offset > d.at.from {
			break // Send the hints that have been read so far. The next call meets the error again.
		}
		if err != nil { // a crash has torn the last hint, or the file is corrupt
			to := d.at.end
			if size > 0 { // the hints behind it can be found, and may be the only copies of their writes
				to = r.offset + int64(size)
			}
			d.skip(to, err)
			d.close()
			return false
		}

		a := attempt{record: rec, place: span{r.offset, r.offset + int64(size), pending.addressedIn}}
		needed := d.prepare(&a, now)
		if a.route == routeTarget {
			if len(a.mutation) > granted {
				d.need = len(a.mutation)
				break
			}
			granted -= len(a.mutation)
		}

		if a.route == routeTarget || a.route == routeHandOver {
			d.sent++
		}
		if needed {
			d.attempts = append(d.attempts, a)
			d.bytes += len(a.mutation)
		} else {
			h.stats.Dropped.Add(1)
		}
		r.offset += int64(size)
		d.created = rec.created
	}
	return true
}

// prepare filters a hint that has just been read, and chooses its route. It returns false if the hint is obsolete.
func (d *delivery) prepare(a *attempt, now time.Time) (needed bool) {
	m, waits := d.deliverablePart(d.state, a.record, now)
	if !waits {
		d.refusalErr = d.checkDropped(d.state, a.record, m, now)
	}
	if waits || d.refusalErr != nil {
		a.mutation = bytes.Clone(a.mutation)
		return true
	}
	a.mutation = bytes.Clone(m)
	switch {
	case m == nil:
		return false
	case d.hints.batches != nil && d.state.HandsOff(d.hints.opts.Self):
		a.route = routeHandOver
	case needsReaddressing(d.state, d.queue.host, m, a.place.addressedIn):
		a.route = routeReaddress
	default:
		a.route = routeTarget
	}
	return true
}

// deliverablePart returns the part of a hint that should still be delivered, or nil if there is none. It drops these
// updates:
//   - Updates of tables that were dropped or truncated.
//   - Updates from before the last repair of their partition, which the node would reject.
//   - Updates older than gc_grace_seconds, because tombstones that delete them may have been purged. The node is then
//     marked as needing a repair, as it is for a malformed hint.
//
// waits is true if the hint must be held back until a running repair has ended.
func (d *delivery) deliverablePart(s *meta.State, rec record, now time.Time) (mutation []byte, waits bool) {
	h := d.hints
	if row.CheckMutation(rec.mutation) != nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.markLocked(d.queue, schema.TableID{}, now)
		return nil, false
	}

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
		if t == nil {
			continue
		}

		if isPaxosTable(t) {
			kept = append(kept, update)
			rounds++
			continue
		}

		policy := s.PurgePolicy(t)
		expired := !policy.WaitsForRepair() && rec.created+int64(rec.grace)*1000 < now.UnixMilli()
		if expired || policy.Expired(rec.began(), now.UnixMilli()) {
			h.mu.Lock()
			h.markLocked(d.queue, id, now)
			h.mu.Unlock()
			d.expired++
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

	still, _, err := replica.FilterLateWrite(s, rec.mutation, rec.began())
	return still, replica.ReasonOf(err) == replica.ReasonRepair
}

// send passes on the hints of the current batch, and removes the finished hints from the queue.
func (d *delivery) send(ctx context.Context) error {
	began := time.Now()
	err := cmp.Or(d.handOver(ctx, d.routed(routeHandOver)), d.readdress(ctx, d.routed(routeReaddress)),
		d.sendToTarget(d.routed(routeTarget)), d.refusalErr)
	d.queue.window.Adjust(d.sent, time.Since(began), batchTimeTarget, batchHintsMax)
	if err != nil || d.hints.opts.Windows.AreClientsSlow() {
		d.queue.window.Yield()
	}
	d.splitRejected(ctx)
	d.settle()
	return err
}

// batchTimeTarget is less than the time for which the hints of a batch may wait at their receiver.
const batchTimeTarget = 3 * time.Second

// routed returns the hints of the current batch that have a route.
func (d *delivery) routed(r route) (hints []*attempt) {
	for i := range d.attempts {
		if a := &d.attempts[i]; a.route == r {
			hints = append(hints, a)
		}
	}
	return hints
}

// sendToTarget sends hints to the node of the queue, and waits for their results and the next grant.
func (d *delivery) sendToTarget(hints []*attempt) error {
	if len(hints) == 0 && d.need == 0 {
		return nil
	}
	b := &batch{Epoch: d.state.Epoch, Need: uint32(d.need), Want: uint32(max(d.need, d.hints.opts.BatchBytes))}
	for _, a := range hints {
		b.Hints = append(b.Hints, a.mutation)
		b.Began = append(b.Began, a.began())
	}
	response, err := d.ask(b)
	d.grant = int(min(response.Bytes, b.Want))
	if err != nil {
		return fmt.Errorf("hint: deliver to %s: %w", d.queue.host, err)
	}
	slices.Sort(response.Rejected)
	for i, a := range hints {
		if _, found := slices.BinarySearch(response.Rejected, uint16(i)); found {
			a.rejection = cmp.Or(response.Reason, "no reason given")
		} else {
			a.done = true
			d.hints.stats.Delivered.Add(1)
		}
	}
	return nil
}

// throttle sleeps for the time that the rate limit requires for the current batch. That also paces the hints which are
// only read or copied. The receiver limits the total of all senders; see pacer.
func (d *delivery) throttle(ctx context.Context) error {
	h := d.hints
	least := time.Duration(0)
	if d.grant < d.need {
		least = grantPause
	}
	if rate := h.opts.Settings().BytesPerSec; rate > 0 && !h.handsOff() {
		least = max(least, time.Duration(d.bytes)*time.Second/time.Duration(rate))
	}
	if !pause.For(ctx, least) {
		return errStopped
	}
	return nil
}

// grantPause is the wait after a node has granted too little.
const grantPause = 500 * time.Millisecond

// settle removes the hints of the current batch from the queue, except for the attempts that are not done.
func (d *delivery) settle() {
	h := d.hints
	now := h.opts.Now()
	var kept []span
	newlyRejected := map[string]string{} // the errors, by table name

	h.mu.Lock()
	// The hints may have been deleted in the meantime. If their tables were then counted as kept, no pass would ever
	// clear that.
	if !slices.Contains(d.queue.segments, d.at.segment) {
		h.mu.Unlock()
		return
	}

	for _, a := range d.attempts {
		if a.done {
			continue
		}
		kept = append(kept, a.place)
		if a.rejection != "" {
			h.stats.Rejected.Add(1)
		}
		for id := range updates(a.mutation) {
			t := d.state.Schema.Table(id)
			if t != nil && !isPaxosTable(t) && d.queue.keepLocked(id, a.began(), a.rejection, now) {
				newlyRejected[t.QualifiedName()] = a.rejection
			}
		}
	}

	if d.queue.settleLocked(d.at, d.reader.offset, kept, d.created, now) {
		h.dirty = true
	}
	h.mu.Unlock()

	for _, table := range slices.Sorted(maps.Keys(newlyRejected)) {
		h.opts.Log.Warn("a node rejects hints; they are kept and sent again", "node", d.queue.host.String(),
			"table", table, "error", newlyRejected[table])
	}
}

func (d *delivery) ask(b *batch) (answer grant, err error) {
	h := d.hints
	n := d.state.Node(d.queue.host) // it is a member, or its hints would be readdressed
	d.call = wire.Call{Verb: VerbHints, Request: b, Timeout: h.opts.CallTimeout, Owner: &grantReceiver{d, &answer}}
	h.wire.Call(wire.Target{ID: n.HostID, Addr: n.Broadcast}, &d.call)
	<-d.ended // bounded by the call's timeout; wire also ends it on shutdown
	return answer, d.err
}

// grantReceiver copies the response while it is valid.
type grantReceiver struct {
	delivery *delivery
	answer   *grant
}

// CallDone implements wire.CallOwner.
func (r *grantReceiver) CallDone(c *wire.Call) {
	r.delivery.err = c.Err
	if c.Err == nil {
		*r.answer = *c.Response.(*grant)
	}
	r.delivery.ended <- struct{}{}
}
