package hint

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"helenus"
	"helenus/internal/meta"
	"helenus/store/row"
)

// A hint is stray if its target is no longer a replica of its partition. It can be the only copy of its write, and a
// repair of other ranges than its target's could make it obsolete. After a change of the replicas, a queue therefore
// lowers all repairs until it has been searched, and its stray hints have been readdressed. The search needs nothing
// from the target, so one that is down or takes no hints holds back only its own ranges.

// mayHaveStraysLocked reports whether the replicas have changed since a hint of the queue was addressed.
func (q *queue) mayHaveStraysLocked(s *meta.State) bool {
	return q.bytes > 0 && q.addressedIn < s.WritersEpoch
}

// noteAddressLocked is called before a hint is added that was addressed in the WritersEpoch writers.
func (q *queue) noteAddressLocked(writers meta.Epoch) {
	if q.bytes == 0 || writers < q.addressedIn {
		q.addressedIn = writers
	}
	if writers < q.searchingIn {
		q.searchingIn = 0 // the search would miss this hint, so another one must follow
	}
}

// planSearches marks the queues that need a search. The hints for a node that has left need none, and neither do those
// of a node that is leaving: their deliveries do not depend on the target.
func (h *Hints) planSearches() {
	s := h.opts.States.State()
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, q := range h.queues {
		if q.delivering {
			continue // its search could end before the buffer has been flushed
		}
		q.searchingIn = 0
		if q.mayHaveStraysLocked(s) && s.Node(q.host) != nil && !s.HandsOff(h.opts.Self) {
			q.searchingIn = s.WritersEpoch
		}
	}
}

// readdressStrays runs the search that planSearches has planned for a queue, if any.
func (h *Hints) readdressStrays(ctx context.Context, q *queue) error {
	d := &delivery{h: h, q: q, state: h.opts.States.State()}
	h.mu.Lock()
	isPlanned := q.searchingIn != 0 && q.searchingIn == d.state.WritersEpoch
	segments := slices.Clone(q.segments)
	h.mu.Unlock()
	if !isPlanned {
		return nil
	}
	for _, s := range segments {
		if err := d.searchSegment(ctx, s); errors.Is(err, errStopped) {
			return nil
		} else if err != nil {
			return err
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if q.searchingIn == d.state.WritersEpoch {
		q.addressedIn = q.searchingIn
	}
	return nil
}

// searchSegment readdresses the stray hints of a segment. It leaves unreadable hints for a delivery to report.
func (d *delivery) searchSegment(ctx context.Context, s *segment) error {
	h := d.h
	h.mu.Lock()
	pending, size := slices.Clone(s.pending), s.size
	h.mu.Unlock()
	r, err := h.openReader(d.q.host, s, segmentHeader, size)
	if mayOpenLater(err) {
		return err
	} else if err != nil {
		return nil //nolint:nilerr // its hints are lost
	}
	defer r.file.Close()
	var strays []*attempt
	bytes := 0
	for rec, place := range r.readable(pending) {
		if ctx.Err() != nil {
			return errStopped
		}
		if !isStray(d.state, d.q.host, rec.mutation) {
			continue
		}
		a := &attempt{record: rec, place: place}
		if needed := d.prepare(a, h.opts.Now()); !needed || a.route == routeTarget {
			continue // its stray part is obsolete
		}
		if a.route != routeReaddress {
			return fmt.Errorf("hint: a hint for %s cannot be readdressed yet, because it waits for a repair or for "+
				"newer metadata", d.q.host)
		}
		strays = append(strays, a)
		if bytes += len(a.mutation); bytes >= h.opts.BatchBytes {
			if err := d.moveStrays(ctx, s, strays); err != nil {
				return err
			}
			strays, bytes = nil, 0
		}
	}
	return d.moveStrays(ctx, s, strays)
}

// moveStrays readdresses hints, and removes them from their segment.
func (d *delivery) moveStrays(ctx context.Context, s *segment, strays []*attempt) error {
	if len(strays) == 0 {
		return nil
	}
	h, q := d.h, d.q
	if h.handsOff() {
		return errStopped // Drain would not wait for the copies
	}
	h.mu.Lock()
	spans := 0
	for _, other := range q.segments {
		spans += len(other.pending)
	}
	h.mu.Unlock()
	if spans >= spansMax {
		return fmt.Errorf("hint: too many of the hints for %s must be readdressed, so they hold back all repairs; "+
			"start or reconnect that node", q.host)
	}
	if err := d.readdress(ctx, strays); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	q.removeLocked(s, strays)
	h.dirty = true
	return nil
}

// isStray reports whether host is neither an old nor a new replica of some update of a hint.
func isStray(s *meta.State, host helenus.HostID, mutation []byte) bool {
	for id, update := range updates(mutation) {
		t := s.Schema.Table(id)
		if t == nil || isPaxosTable(t) {
			continue
		}
		_, key, _ := row.PeekUpdate(update) // updates has accepted it
		if !s.Placement(t.Keyspace).Replicates(host, s.Partitioner.Token(key)) {
			return true
		}
	}
	return false
}
