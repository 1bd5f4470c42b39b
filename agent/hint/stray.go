package hint

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"helenus"
	"helenus/internal/meta"
	"helenus/internal/pause"
	"helenus/store/row"
)

// A hint is stray if its target is no longer a replica of its partition. It can be the only copy of its write, and a
// repair of other ranges than its target's could make it obsolete. After a change of the replicas, a queue therefore
// lowers all repairs that begin until it has been searched, and its stray hints have been readdressed. The search waits
// neither for the target nor for deliveries, so a node that is down, slow or takes no hints holds back only its own
// ranges.

// mayHaveStraysLocked reports whether the replicas have changed since a hint of the queue was addressed.
func (q *queue) mayHaveStraysLocked(s *meta.State) bool {
	return q.bytes > 0 && q.addressedIn < s.WritersEpoch
}

// noteAddressLocked is called before a hint is added whose target is one of its replicas in an epoch.
func (q *queue) noteAddressLocked(epoch meta.Epoch) {
	if q.bytes == 0 || epoch < q.addressedIn {
		q.addressedIn = epoch
	}
	q.searchedIn = min(q.searchedIn, epoch) // a running search may miss this hint
}

// planSearch returns the queues that need a search, unless one is running. The hints for a node that has left need no
// search, and no hints do while this node is leaving: these deliveries do not depend on the target.
func (h *Hints) planSearch() (queues []*queue) {
	s := h.opts.States.State()
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, q := range h.queues {
		if !q.mayHaveStraysLocked(s) {
			q.addressedIn = max(q.addressedIn, s.Epoch)
		} else if !h.searching && s.Node(q.host) != nil && !s.HandsOff(h.opts.Self) {
			q.searchedIn = s.Epoch
			queues = append(queues, q)
		}
	}
	if len(queues) > 0 {
		h.searching = true
	}
	return queues
}

// search readdresses the stray hints of the queues that planSearch has returned.
func (h *Hints) search(ctx context.Context, queues []*queue) {
	hasFailed := false
	for _, q := range queues {
		if err := h.searchQueue(ctx, q); err != nil && !errors.Is(err, errStopped) {
			h.opts.Log.Info("cannot readdress hints; retrying", "node", q.host.String(), "error", err)
			hasFailed = true
		}
	}
	if hasFailed {
		pause.For(ctx, retryAfter)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.searching = false
}

func (h *Hints) searchQueue(ctx context.Context, q *queue) error {
	if q.reading.LockContext(ctx) != nil {
		return errStopped
	}
	defer q.reading.Unlock()
	h.mu.Lock()
	segments := slices.Clone(q.segments)
	h.mu.Unlock()
	for _, s := range segments {
		d := &delivery{hints: h, queue: q, state: h.opts.States.State()}
		if err := d.searchSegment(ctx, s); err != nil {
			return err
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	q.addressedIn = max(q.addressedIn, q.searchedIn)
	return nil
}

// searchSegment readdresses the stray hints of a segment. It leaves unreadable hints for a delivery to report.
func (d *delivery) searchSegment(ctx context.Context, s *segment) error {
	h := d.hints
	h.mu.Lock()
	pending := slices.Clone(s.pending)
	size := s.size
	h.mu.Unlock()

	r, err := h.openReader(d.queue.host, s, segmentHeader, size)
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
		if !isStray(d.state, d.queue.host, rec.mutation) {
			continue
		}

		a := &attempt{record: rec, place: place}
		if needed := d.prepare(a, h.opts.Now()); !needed || a.route == routeTarget {
			continue // its stray part is obsolete
		}
		if a.route != routeReaddress {
			return fmt.Errorf("hint: a hint for %s cannot be readdressed yet, because it waits for a repair or for "+
				"newer metadata", d.queue.host)
		}

		strays = append(strays, a)
		bytes += len(a.mutation)
		if bytes >= h.opts.BatchBytes {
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
	h, q := d.hints, d.queue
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
