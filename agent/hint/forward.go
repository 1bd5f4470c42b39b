package hint

import (
	"context"
	"fmt"
	"slices"
	"time"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/ring"
	"helenus/store/row"
)

// Hints for a node that has left, or whose ranges have moved, are forwarded to the current replicas as late writes with
// their original start times. A node that is itself leaving forwards all its hints in the same way.

// handsOff reports whether this node is about to leave the cluster, or has left it.
func (h *Hints) handsOff() bool { return h.opts.States.State().HandsOff(h.opts.Self) }

// isGone reports whether all hints for a host must be forwarded.
func (h *Hints) isGone(host helenus.HostID) bool {
	s := h.opts.States.State()
	return h.forwarder != nil && s.Founded() && (s.Node(host) == nil || h.handsOff())
}

// forwardBatch is used instead of send if the host's hints must be forwarded.
func (d *delivery) forwardBatch(ctx context.Context, b *batch) error {
	h := d.h
	if h.opts.Settings().Paused || ctx.Err() != nil {
		return errStopped
	}
	hints := make([]record, len(b.Hints))
	for i, m := range b.Hints {
		hints[i] = record{created: b.Began[i], mutation: m}
	}
	began := time.Now()
	if err := d.forward(ctx, hints); err != nil {
		return err
	}
	d.adjustWindow(b, time.Since(began))
	if err := d.advance(d.reader.offset); err != nil {
		return err
	}
	d.grant = max(d.need, h.opts.BatchBytes)
	return d.throttle(ctx, b.size(), 0)
}

// forward writes hints to their current replicas.
func (d *delivery) forward(ctx context.Context, hints []record) error {
	ends := make(chan error, len(hints))
	for _, r := range hints {
		d.h.forwarder.Forward(r.mutation, r.created, func(err error) { ends <- err })
	}
	for range hints {
		select {
		case err := <-ends:
			if err != nil {
				return fmt.Errorf("hint: forward the hints for %s: %w", d.q.host, err)
			}
			d.unacknowledged--
		case <-ctx.Done():
			return errStopped
		}
	}
	d.h.stats.Delivered.Add(uint64(len(hints)))
	return nil
}

// hasMoved reports whether a member is no longer a replica of some partition of a mutation, or will not be after the
// current movement.
func (h *Hints) hasMoved(s *meta.State, host helenus.HostID, mutation []byte) bool {
	if h.forwarder == nil {
		return false
	}
	isHost := func(n *ring.Node) bool { return n.HostID == host }
	m := row.ReadMutation(mutation)
	for update, ok := m.Next(); ok; update, ok = m.Next() {
		id, key, err := row.PeekUpdate(update)
		if err != nil {
			return false // the receiver will report the error
		}
		t := s.Schema.Table(id)
		if t == nil || isPaxosTable(t) {
			continue
		}
		p, at := s.Placement(t.Keyspace), s.Partitioner.Token(key)
		if second := p.SecondWriteSet(at); !slices.ContainsFunc(p.Replicas(at), isHost) ||
			(second != nil && !slices.ContainsFunc(second, isHost)) {
			return true
		}
	}
	return false
}

// CheckDrain returns an error if hints are stored while their delivery is paused.
func (h *Hints) CheckDrain() error {
	if left := h.undelivered(nil); left > 0 && h.opts.Settings().Paused {
		return fmt.Errorf("hinted handoff is paused, and %d bytes of hints are stored: deliver them (ctl "+
			"resumehandoff) or discard them (ctl truncatehints)", left)
	}
	return nil
}

// drainPatience is how long Drain waits without any progress.
const drainPatience = 30 * time.Second

// Drain waits until the hints that are stored now have been delivered or forwarded. It does not wait for later ones,
// which never stop coming while clients write and a replica is down. It fails if delivery is paused or stalls.
func (h *Hints) Drain(ctx context.Context) error {
	marks := map[*queue]int64{}
	h.mu.Lock()
	for _, q := range h.queues {
		marks[q] = q.added
	}
	h.mu.Unlock()
	for before, since := int64(0), time.Now(); ; {
		left := h.undelivered(marks)
		if left == 0 {
			return nil
		}
		if left != before {
			before, since = left, time.Now()
		}
		if err := h.CheckDrain(); err != nil {
			return err
		}
		if time.Since(since) > drainPatience || !pause.For(ctx, h.opts.Interval) {
			return fmt.Errorf("no other node has accepted the last %d bytes of hints; the log has the reason", left)
		}
	}
}

// undelivered returns the size of the stored hints. If marks is not nil, it leaves out those that were added after
// queue.added had the given values.
func (h *Hints) undelivered(marks map[*queue]int64) (bytes int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, q := range h.queues {
		later := int64(0)
		if marks != nil {
			later = q.added - marks[q]
		}
		bytes += max(0, q.bytes-later)
	}
	return bytes
}
