package hint

import (
	"context"
	"fmt"
	"slices"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/internal/ring"
	"helenus/store/row"
)

// Hints for a node that has left, or whose ranges have moved, are forwarded to the current replicas as late writes with
// their original start times. A node that has itself left forwards all its hints in the same way.

// hasLeft reports whether this node is no longer a member.
func (h *Hints) hasLeft() bool {
	s := h.opts.State()
	return s.Founded() && s.Node(h.opts.Self) == nil
}

// isGone reports whether all hints for a host must be forwarded.
func (h *Hints) isGone(host helenus.HostID) bool {
	s := h.opts.State()
	return h.opts.Forward != nil && s.Founded() && (s.Node(host) == nil || h.hasLeft())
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
	if err := d.forward(ctx, hints); err != nil {
		return err
	}
	d.clearInFlight()
	d.advance(d.reader.offset)
	d.grant = max(d.need, h.opts.BatchBytes)
	return d.throttle(ctx, b.size(), 0)
}

// forward writes hints to their current replicas.
func (d *delivery) forward(ctx context.Context, hints []record) error {
	ends := make(chan error, len(hints))
	for _, r := range hints {
		d.h.opts.Forward(r.mutation, r.created, func(err error) { ends <- err })
	}
	for range hints {
		select {
		case err := <-ends:
			if err != nil {
				return fmt.Errorf("hint: forward the hints for %s: %w", d.q.host, err)
			}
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
	if h.opts.Forward == nil || h.isGone(host) {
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
			second != nil && !slices.ContainsFunc(second, isHost) {
			return true
		}
	}
	return false
}

// AwaitEmpty waits until all hints are delivered, ctx ends or delivery is paused. It returns the bytes that are left.
func (h *Hints) AwaitEmpty(ctx context.Context) (left int64) {
	for {
		left = 0
		for _, f := range h.Hosts() {
			left += f.Bytes
		}
		if left == 0 || h.opts.Settings().Paused || !pause.For(ctx, h.opts.Interval) {
			return left
		}
	}
}
