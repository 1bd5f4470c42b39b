package hint

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// Run writes and delivers hints until ctx ends, and flushes everything before it returns. It may be called only once.
func (h *Hints) Run(ctx context.Context, w wire.Caller) error {
	h.wire = w
	var readers sync.WaitGroup // the deliveries and the search
	var lowerer sync.WaitGroup
	if h.opts.Commit != nil { // The loop below can wait for the disk for longer than a repair lasts.
		lowerer.Go(func() { h.lowerRepairs(ctx) })
	}

	tick := time.NewTicker(h.opts.Interval)
	defer tick.Stop()
	h.setRunning(true)
	for ctx.Err() == nil {
		h.clampTimes()
		h.updateQueues()
		unsearched := h.planSearch() // before the flush, because a search reads only the segments
		h.each(h.flush)
		h.each(h.collect)
		h.measureSpace()
		if len(unsearched) > 0 {
			readers.Go(func() { h.search(ctx, unsearched) })
		}
		h.tryWriteNotes()
		h.deliverAll(ctx, &readers)

		select {
		case <-ctx.Done():
		case <-tick.C:
		case <-h.wake:
		}
	}

	readers.Wait()
	lowerer.Wait()
	h.mu.Lock()
	h.ended = true
	h.mu.Unlock()

	h.each(h.flush)
	h.each(h.collect)
	h.setRunning(false)
	h.tryWriteNotes()
	h.each(h.closeFile)
	return nil
}

func (h *Hints) setRunning(running bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.running = running
	if len(h.queues) > 0 {
		h.dirty = true // see mayLoseHintsLocked
	}
}

// volumeDivisor is the inverse of the share of their volume that hints may take by default.
const volumeDivisor = 10

// measureSpace updates the default size limit. All hints together may take a tenth of their volume, and no more than
// they leave free outside the headroom. The volume usually holds the commit log too, without which this node would
// refuse all writes.
func (h *Hints) measureSpace() {
	usage, err := h.opts.FS.DiskUsage(h.opts.Dir)
	h.mu.Lock()
	defer h.mu.Unlock()
	if err != nil {
		return // the last measurement still limits the hints
	}
	var stored int64
	for _, q := range h.queues {
		stored += q.bytes
	}
	free := int64(min(usage.Free, math.MaxInt64)) - h.buffered
	h.spareBytes = free - h.opts.Space.HeadroomOn(usage.Volume)
	h.spaceBytes = min(int64(usage.Total/volumeDivisor)-stored, (h.spareBytes-stored)/2)
	h.volumeFull = free < int64(usage.Total/volumeDivisor/2)
}

// Close writes the hint state file once more. If a hint was refused after Run ended, its node was marked as needing a
// repair, and that mark has not been saved yet. Store must not be called after Close.
func (h *Hints) Close() { h.tryWriteNotes() }

// each calls f for every queue, without the lock.
func (h *Hints) each(f func(*queue)) {
	h.mu.Lock()
	queues := append([]*queue(nil), h.queues...)
	h.mu.Unlock()
	for _, q := range queues {
		f(q)
	}
}

// clampTimes resets times that a clock jump has left in the future to the present. Future times would stop deliveries,
// extend the hint window and delay repairs.
func (h *Hints) clampTimes() {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := h.opts.Now()
	millis := now.UnixMilli()
	for _, q := range h.queues {
		if q.retryAt.After(now.Add(retryAfter)) {
			q.retryAt = time.Time{}
		}
		if q.retryKeptAt.After(now.Add(retryAfter)) {
			q.retryKeptAt = time.Time{}
		}
		if q.downSince > millis {
			q.downSince, h.dirty = millis, true
		}
		q.waitingSince = min(q.waitingSince, millis)
		q.lastMissed, q.lastLost = min(q.lastMissed, millis), min(q.lastLost, millis)
		if q.bytes == 0 {
			q.newest = min(q.newest, millis)
		}
	}
}

// updateQueues records since when nodes are down, and removes the queues of former members once they are empty.
func (h *Hints) updateQueues() {
	state := h.opts.States.State()
	now := h.opts.Now().UnixMilli()

	for _, n := range state.Nodes {
		if n.HostID == h.opts.Self {
			continue
		}
		alive := h.opts.Liveness.Alive(n.HostID)
		h.mu.Lock()
		q := h.findLocked(n.HostID)
		if wasAlive := q == nil || q.downSince == 0; alive != wasAlive {
			q := h.queueLocked(n.HostID)
			since := now
			if alive {
				since = 0
			}
			q.downSince, h.dirty = since, true
		}
		h.mu.Unlock()
	}

	if !state.Founded() {
		return
	}

	h.mu.Lock()
	var gone []*queue
	kept := h.queues[:0:0]
	for _, q := range h.queues {
		h.unmarkRetiredLocked(q, state)
		if state.Node(q.host) == nil && q.bytes == 0 && !q.delivering {
			q.skipLocked()
			gone = append(gone, q)
			h.dirty = true
		} else {
			kept = append(kept, q)
		}
	}
	h.queues = kept
	h.mu.Unlock()

	for _, q := range gone {
		h.opts.Log.Info("removed the hint queue of a node that has left", "node", q.host.String())
		h.collect(q)
	}
}

// unmarkRetiredLocked forgets the missed writes of tables that were dropped or truncated. No repair would clear them.
func (h *Hints) unmarkRetiredLocked(q *queue, state *meta.State) {
	for id := range q.missed {
		if id != (schema.TableID{}) && state.Schema.Table(id) == nil {
			delete(q.missed, id)
			h.dirty = true
		}
	}
}

// deliverAll starts the deliveries that are due, at most DeliveriesMax at a time.
func (h *Hints) deliverAll(ctx context.Context, wg *sync.WaitGroup) {
	now := h.opts.Now()
	h.mu.Lock()
	queues := slices.Clone(h.queues)
	// Queues that have failed or given up their slots come last. Otherwise they would take them again and again.
	slices.SortStableFunc(queues, func(a, b *queue) int { return a.yieldedAt.Compare(b.yieldedAt) })
	h.mu.Unlock()
	for _, q := range queues {
		h.deliverIfDue(ctx, wg, q, now)
	}
}

// deliverIfDue starts a delivery if a slot is free, and the queue has hints that are due.
func (h *Hints) deliverIfDue(ctx context.Context, wg *sync.WaitGroup, q *queue, now time.Time) {
	mayDeliver := h.mayDeliver(q.host)
	h.mu.Lock()
	defer h.mu.Unlock()
	if q.delivering || h.delivering >= h.opts.DeliveriesMax || now.Before(q.retryAt) {
		return
	}
	if !mayDeliver || q.nextLocked(now).segment == nil {
		return
	}
	q.delivering = true
	h.delivering++
	wg.Go(func() {
		err := h.deliver(ctx, q)
		h.mu.Lock()
		defer h.mu.Unlock()
		q.delivering = false
		h.delivering--
		if err != nil {
			q.retryAt = h.opts.Now().Add(retryAfter)
			q.yieldedAt = time.Now()
			h.opts.Log.Info("hint delivery stopped", "node", q.host.String(), "error", err)
		}
	})
}

// retryAfter is the wait after a failed delivery, and between two passes over the hints that were kept.
const retryAfter = 5 * time.Second

// mayDeliver reports whether a delivery of a host's hints may start or continue. The hints for a node that has left
// need no response from it, and neither do the hints that this node hands over.
func (h *Hints) mayDeliver(host helenus.HostID) bool {
	s := h.opts.States.State()
	if h.opts.Settings().Paused || !s.Founded() {
		return false
	}
	return s.Node(host) == nil || h.handsOff() || h.alive(host)
}
