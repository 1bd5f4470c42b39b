package hint

import (
	"context"
	"slices"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/pause"
)

// lowerRepairs keeps running repairs from invalidating the hints and logged batches on this node. When a repair
// completes, replicas reject hints and replayed batches from before it. That is harmless if the repair has delivered
// the same data, but a hint may be the only copy of its write. So lowerRepairs moves the time and the cutoff of each
// affected repair back to before the oldest write that this node holds for the repair's replicas.
//
// It runs until ctx is done. Most repairs do not wait for it, so it must wait for nothing but its own commits.
func (h *Hints) lowerRepairs(ctx context.Context) {
	for pause.For(ctx, h.opts.Interval) {
		if err := h.commitAll(ctx, h.lowered(h.opts.States.State())); err != nil && ctx.Err() == nil {
			h.opts.Log.Info("cannot lower a repair's time for local hints or batches; retrying", "error", err)
		}
	}
}

// LowerRepair is lowerRepairs for one repair. If it succeeds, the repair admits all hints and batches on this node that
// it covers.
func (h *Hints) LowerRepair(ctx context.Context, r meta.Repair) error {
	s := h.opts.States.State()
	if s.Repair(r.ID) == nil {
		return meta.ErrRepairAborted(r.ID)
	}
	ofOthers := func(c meta.LowerRepair) bool { return c.ID != r.ID }
	return h.commitAll(ctx, slices.DeleteFunc(h.lowered(s), ofOthers))
}

// commitAll lowers repairs in one change. With one change each, the last of many repairs could end before its turn.
func (h *Hints) commitAll(ctx context.Context, changes []meta.LowerRepair) error {
	if len(changes) == 0 {
		return nil
	}
	_, err := h.opts.Commit(ctx, meta.RepairSteps{Lowered: changes})
	return err
}

// lowered returns a change for each running repair that is later than a stored batch for its ranges, or than a stored
// hint for one of its replicas. Hints that may be stray affect other repairs too, because they may be readdressed to
// any replica. The others must not: they can stay for days, and would keep all ranges from being repaired.
func (h *Hints) lowered(s *meta.State) (out []meta.LowerRepair) {
	// The batches come first. A replay removes a batch once it has stored hints, so the other order could miss both.
	var forBatches []meta.LowerRepair
	if h.batches != nil && len(s.Repairs) > 0 {
		forBatches = h.batches.LowerRepairs(s.Repairs)
	}
	for i := range s.Repairs {
		r := &s.Repairs[i]
		c := r.Unlowered()
		if forBatches != nil {
			c = forBatches[i]
		}
		for _, held := range h.earliestHints(s, r.Tables) {
			held.earliest.Millis -= oldestMargin * 1000
			if lower := c.Admitting(r, held.earliest); lower != c && held.mayBeIn(s, r) {
				c = lower
			}
		}
		if r.AllReplicas && c != r.Unlowered() {
			out = append(out, c)
		}
	}
	return out
}

// heldHints describes the hints of one queue.
type heldHints struct {
	host        helenus.HostID
	earliest    meta.WriteStart // none of them precedes it
	mayBeStray  bool
	addressedIn meta.Epoch // see queue
}

// mayBeIn reports whether some of the hints may be for the ranges of a repair.
func (h heldHints) mayBeIn(s *meta.State, r *meta.Repair) bool {
	// A change of a repair's replicas cancels it. So a hint for its ranges that was not stray at some time since it
	// began is not stray now. Without this exception, each movement would lower all running repairs.
	mayBeStray := h.mayBeStray && h.addressedIn < r.Began
	return mayBeStray || s.Node(h.host) == nil || s.IsReplicaIn(r, h.host)
}

// earliestHints describes each node's hints for some tables. A hint that stays rejected therefore holds back only the
// tombstones of its own table. All queues are read at once, because readdressing moves hints between them.
func (h *Hints) earliestHints(s *meta.State, tables []schema.TableID) (out []heldHints) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, q := range h.queues {
		if at := q.earliestLocked(tables); at.Millis != 0 {
			out = append(out, heldHints{q.host, at, q.mayHaveStraysLocked(s), q.addressedIn})
		}
	}
	return out
}

// oldestMargin is a safety margin, in seconds, for finding the oldest write in a queue. Hints are queued in the order
// in which they were stored, so a later hint may belong to a write that began up to this much earlier than the first
// hint's.
const oldestMargin = 60
