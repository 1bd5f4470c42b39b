package hint

import (
	"context"
	"errors"
	"slices"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// lowerRepairs keeps running repairs from invalidating the hints and logged batches on this node. When a repair
// completes, its time becomes a watermark, and replicas reject hints and replayed batches from before it. That is
// harmless if the repair has delivered the same data, but a hint may be the only copy of its write. So lowerRepairs
// moves the time of each affected repair back to before the oldest write that this node holds for the repair's
// replicas.
func (h *Hints) lowerRepairs(ctx context.Context) {
	if h.opts.Commit == nil || !h.lowering.CompareAndSwap(false, true) {
		return
	}
	s := h.opts.States.State()
	changes := h.lowered(s)
	scan := h.batches != nil && mayHaveOldBatches(s, h.batchesChecked)
	if len(changes) == 0 && !scan {
		h.lowering.Store(false)
		return
	}
	h.lowerers.Go(func() {
		defer h.lowering.Store(false)
		err := h.commitAll(ctx, changes)
		if err == nil && scan {
			changes, err = h.batches.LowerRepairs(ctx, s.Repairs)
			err = errors.Join(err, h.commitAll(ctx, changes))
		}
		if err != nil {
			h.opts.Log.Info("cannot lower a repair's watermark for local hints or batches; retrying", "error", err)
			return
		}
		if s.Movement == nil { // otherwise one more scan must follow the movement's end
			h.batchesChecked = s.Epoch
		} else {
			h.batchesChecked = 0
		}
	})
}

// LowerRepair is lowerRepairs for one repair. If it succeeds, the repair's time precedes all hints and batches on this
// node that the repair covers.
func (h *Hints) LowerRepair(ctx context.Context, r meta.Repair) error {
	// The batches come first. A replay removes a batch once it has stored hints, so the other order could miss both.
	changes, err := h.batches.LowerRepairs(ctx, []meta.Repair{r})
	if err != nil {
		return err
	}
	s := h.opts.States.State()
	if s.Repair(r.ID) == nil {
		return meta.ErrRepairAborted(r.ID)
	}
	ofOthers := func(c meta.LowerRepair) bool { return c.ID != r.ID }
	return h.commitAll(ctx, append(changes, slices.DeleteFunc(h.lowered(s), ofOthers)...))
}

// mayHaveOldBatches reports whether the batchlog may have batches that precede a running repair, and that the scan at
// the epoch checked has not seen. A batch that is stored after a scan is newer than the repairs that were running then,
// unless a leaving node hands it over.
func mayHaveOldBatches(s *meta.State, checked meta.Epoch) bool {
	return slices.ContainsFunc(s.Repairs, func(r meta.Repair) bool { return r.Began > checked || s.Movement != nil })
}

func (h *Hints) commitAll(ctx context.Context, changes []meta.LowerRepair) (all error) {
	for _, c := range changes {
		_, err := h.opts.Commit(ctx, c)
		all = errors.Join(all, err)
	}
	return all
}

// lowered returns a change for each running repair whose watermark is later than a stored hint for one of the repair's
// replicas. Hints for a live host affect every repair, because they are about to be delivered and may be readdressed
// to any replica.
func (h *Hints) lowered(s *meta.State) (out []meta.LowerRepair) {
	for i := range s.Repairs {
		r := &s.Repairs[i]
		before := r.Before
		for host, earliest := range h.earliestHints(r.Tables) {
			at := max(1, earliest/1000-oldestMargin)
			if at < before && (h.alive(host) || isReplica(s, r, host)) {
				before = at
			}
		}
		if r.AllReplicas && before < r.Before {
			out = append(out, meta.LowerRepair{ID: r.ID, Before: before})
		}
	}
	return out
}

// earliestHints returns a time for each node that no hint of some tables precedes. A hint that stays rejected therefore
// holds back only the tombstones of its own table. All queues are read at once, because readdressing moves hints
// between them.
func (h *Hints) earliestHints(tables []schema.TableID) map[helenus.HostID]int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	out := map[helenus.HostID]int64{}
	for _, q := range h.queues {
		if at := q.earliestLocked(tables); at != 0 {
			out[q.host] = at
		}
	}
	return out
}

// oldestMargin is a safety margin, in seconds, for finding the oldest write in a queue. Hints are queued in the order
// in which they were stored, so a later hint may belong to a write that began up to this much earlier than the first
// hint's.
const oldestMargin = 60

// isReplica reports whether a host is a replica in a repair. A former member counts as one, because its hints are
// readdressed.
func isReplica(s *meta.State, r *meta.Repair, host helenus.HostID) bool {
	if s.Node(host) == nil {
		return true
	}
	for _, id := range r.Tables {
		t := s.Schema.Table(id)
		if t == nil || s.Placement(t.Keyspace) == nil {
			continue
		}
		for _, arc := range s.Placement(t.Keyspace).Ranges() {
			if slices.ContainsFunc(arc.Replicas, func(n *ring.Node) bool { return n.HostID == host }) &&
				slices.ContainsFunc(r.Ranges, func(in token.Range) bool { return in.Intersects(arc.Range) }) {
				return true
			}
		}
	}
	return false
}
