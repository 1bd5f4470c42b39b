package replica

import (
	"math"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store/row"
)

// A late write is a hint or a replayed batch: a write that arrives long after it started. It can resurrect data. If a
// row was deleted after the write started, and a repair has since allowed the tombstone to be purged, nothing shadows
// the late write any more. Replicas therefore drop late writes that started before the last completed repair of their
// partition. docs/design/tombstones.md gives the exact rule.

// ApplyHint applies a hint. w.Epoch is the newest epoch known to the node that stored the hint. The epoch of the
// original write is irrelevant, because a hint does not count towards any consistency level. If the replicas have
// changed since w.Epoch, this node may no longer own the data. It then rejects the hint, and the sender looks up the
// replicas again.
func (r *Replica) ApplyHint(w *LocalWrite) {
	w.SkipDropped = true
	if !r.admitWrite(w) {
		w.Owner.WriteDone(w)
		return
	}
	r.applyWrite(w)
}

// applyWrite passes a write on to the store. The write must have entered the barrier.
func (r *Replica) applyWrite(w *LocalWrite) {
	// A repair may have read these rows before they were deleted. Once it has ended, another repair can release their
	// tombstones, so applying the rows could resurrect them.
	if w.Repair != (meta.RepairID{}) && r.opts.States.State().Repair(w.Repair) == nil {
		w.Err = Failed(ReasonStale, "repair %s has ended or was cancelled", w.Repair)
		r.barrier.leave(w.counter)
		w.Owner.WriteDone(w)
		return
	}
	// A commit can carry the rows of a much older round. If their tombstones have been purged, they would return.
	if w.Stamp.PaxosCommit && r.opts.States != nil {
		r.holdPurging(w)
		// The State is read after the hold was taken, so it has every repair that the held horizon depends on.
		w.Mutation = FilterCommit(r.opts.States.State(), w.Mutation, w.Epoch)
	}
	if w.Began.Millis != 0 && r.opts.States != nil {
		var refused int
		// The State is read inside the barrier, so a repair that it does not show yet waits for this write. Otherwise
		// the write could be applied after that repair has hashed the partition.
		s := r.opts.States.State()
		now := int64(math.MaxInt64) // without a clock, no repair time is in the future
		if r.opts.Now != nil {
			now = r.opts.Now().UnixMilli()
		}
		w.Mutation, refused, w.Err = FilterLateWrite(s, w.Mutation, w.Began)
		// A repair time in the future makes recent writes look old. A refusal is final and would lose such a write, so
		// the sender must retry instead.
		if refused > 0 && s.LatestRepairTime() > now/1000 {
			refused, w.Err = 0, Failed(ReasonRepair,
				"a repair watermark is in the future; retry after it has been discarded")
		}
		r.stats.Outdated.Add(uint64(refused))
		if w.Err != nil || len(w.Mutation) == 0 {
			r.barrier.leave(w.counter)
			w.Owner.WriteDone(w)
			return
		}
	}
	r.storeWithViews(w, w.startDeadline())
}

// storeWithViews passes a write on to the store, along with the updates of its tables' current views.
func (r *Replica) storeWithViews(w *LocalWrite, deadline time.Time) {
	// The write is counted before it looks for views, so the writes to a view that it misses will wait for it.
	w.storingCounter = r.storing.enter()
	v, err := r.newViewedWrite(w, deadline)
	if v != nil && err == nil {
		r.storing.leave(w.storingCounter) // it enters again when it commits
		v.start()
		return
	}
	w.replica = r
	w.stored.Mutation = w.Mutation
	w.stored.Owner = w
	w.stored.Essential, w.stored.Plain = w.Essential, w.isPlain()
	w.stored.SkipDropped = w.SkipDropped
	w.stored.Deadline = deadline
	r.opts.Store.Apply(&w.stored) // the store also reports a malformed mutation
}

// FilterLateWrite returns the part of a late write that may still be applied, or nil, and the number of updates that
// are rejected permanently. It fails with ReasonRepair if an update must wait for a running repair.
func FilterLateWrite(s *meta.State, mutation []byte, began meta.WriteStart) (wanted []byte, refused int, err error) {
	if len(s.Watermarks)+len(s.Repairs) == 0 {
		return mutation, 0, nil
	}
	var kept [][]byte
	m := row.ReadMutation(mutation)
	for update, ok := m.Next(); ok; update, ok = m.Next() {
		id, key, err := row.PeekUpdate(update)
		if err != nil {
			return nil, 0, err
		}
		switch s.Late(id, s.Partitioner.Token(key), began) {
		case meta.LateAccepted:
			kept = append(kept, update)
		case meta.LateRefused:
			// Only this update is dropped. The others belong to partitions with their own repair times, and this may be
			// their only copy.
			refused++
		case meta.LateDeferred:
			// The whole mutation fails. After a success the sender would delete it, including the update that has to
			// wait.
			return nil, 0, Failed(ReasonRepair,
				"a running repair covers this late write; retry after the repair has ended")
		}
	}
	switch {
	case m.Err() != nil:
		return nil, 0, m.Err()
	case refused == 0:
		return mutation, 0, nil
	case len(kept) == 0:
		return nil, refused, nil
	}
	return row.AppendMutation(nil, kept...), refused, nil
}

// checkNewBatch fails if a write stores a batch whose coordinator has not heard of a repair that covers it. This node
// may have reported its batches to that repair already, so a replay would be rejected and leave the batch partly
// applied. The coordinator tries again with newer metadata.
func checkNewBatch(s *meta.State, w *LocalWrite) error {
	if w.Epoch >= s.Epoch || s.Level < meta.Level3 {
		return nil
	}
	fenced := false
	eachBatchedPartition(s, w.Mutation, func(table schema.TableID, key []byte) {
		late := s.Late(table, s.Partitioner.Token(key), meta.WriteStart{Epoch: w.Epoch})
		fenced = fenced || late != meta.LateAccepted
	})
	if fenced {
		return Failed(ReasonStale, "the batch was planned in epoch %d, before a repair of its partitions", w.Epoch)
	}
	return nil
}

// Window limits how many late writes a sender has in flight. A limit in bytes is not enough, because the writes to one
// partition of a table with views take one commit log sync each. Too many of those would time out at every attempt, and
// make the partition's other writes time out too. The zero value is the smallest window.
type Window struct{ doublings uint8 }

// WindowMin is the size of the smallest Window.
const WindowMin = 4

// Size returns how many writes may be sent at once.
func (w *Window) Size() int { return WindowMin << w.doublings }

// Adjust is called when count writes that were sent at once have ended. It halves the window if they took longer than
// target. Otherwise it doubles the window if they had filled it, up to sizeMax.
func (w *Window) Adjust(count int, took, target time.Duration, sizeMax int) {
	switch {
	case took > target:
		w.doublings = max(w.doublings, 1) - 1
	case count == w.Size() && 2*w.Size() <= sizeMax:
		w.doublings++
	}
}
