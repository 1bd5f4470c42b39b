package hint

import (
	"context"
	"fmt"
	"time"

	"helenus/internal/pause"
)

// handsOff reports whether this node is about to leave the cluster, or has left it.
func (h *Hints) handsOff() bool { return h.opts.States.State().HandsOff(h.opts.Self) }

// handOver stores hints in the batchlogs of nodes that stay, which replay them to the current replicas.
func (d *delivery) handOver(ctx context.Context, hints []*attempt) (failed error) {
	ends := make([]chan error, len(hints))
	for i, a := range hints {
		ends[i] = make(chan error, 1)
		d.hints.batches.HandOver(a.mutation, a.began(), func(err error) { ends[i] <- err })
	}
	for i, a := range hints {
		select {
		case err := <-ends[i]:
			if err != nil {
				failed = fmt.Errorf("hint: hand over the hints for %s: %w", d.queue.host, err)
				continue
			}
			a.done = true
			d.hints.stats.Delivered.Add(1)
		case <-ctx.Done():
			return errStopped
		}
	}
	return failed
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

// Drain waits until the hints that are stored now have been delivered or handed over. It does not wait for later
// ones, which never stop coming while clients write and a replica is down. It fails if delivery is paused or
// stalls.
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

// undelivered returns the size of the stored hints. If marks is not nil, it leaves out the hints that were added after
// queue.added had the given values, unless they have been tried and kept.
func (h *Hints) undelivered(marks map[*queue]int64) (bytes int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, q := range h.queues {
		later := int64(0)
		if marks != nil {
			later = q.added - marks[q]
		}
		// Only the hints that have not been tried leave the queue in order.
		bytes += q.keptBytes + max(0, q.bytes-q.keptBytes-later)
	}
	return bytes
}
