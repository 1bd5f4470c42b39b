package replica

import (
	"time"

	"helenus/internal/meta"
	"helenus/store"
)

// This file has the path of a write through a replica. Its checks come in this order:
//
//  1. admitWrite enters the epoch barrier (barrier.go). It rejects a write that was planned for other replicas, a batch
//     for a retired table (retired.go) or from before a repair (late.go), and the tokens of other nodes (ownership.go).
//  2. Write rejects a plain write that must be newer than a lightweight transaction (conditionaltimes.go), and calls
//     LocalWrite.Check. A hint skips this step.
//  3. applyWrite removes what could bring back a deleted row: the rows of a repair that has ended, the obsolete cells of
//     a Paxos commit (oldcells.go), and the updates of a late write that a repair has cut off (late.go).
//  4. storeWithViews derives the updates of views (views.go), and passes everything to the store.

// LocalWrite is one mutation to apply on this node. The caller must not modify Mutation until Owner is notified. After
// that the LocalWrite can be reused.
type LocalWrite struct {
	Epoch    meta.Epoch // epoch of the State that the write was planned with
	Mutation []byte
	Began    meta.WriteStart // set only for a hint or a replayed batch
	// Repair is set if the write is sent by a repair. The write is rejected unless meta.State.ServesRepair allows it,
	// because its rows may be older than tombstones that have become purgeable.
	Repair   meta.RepairID
	Stamp    Stamp
	Priority store.WritePriority // the least that the write has; see priorityOf
	Plain    bool                // see store.PendingWrite; ignored if Began is set
	// SkipDropped is as in store.PendingWrite. Set it if other replicas get the same mutation, or if it is a hint.
	// A DROP would otherwise cost this replica the updates for the other tables, which nobody sends again. The write
	// still fails, with ReasonOutdated, because its client may have meant a new table of the same name.
	SkipDropped bool
	// Deadline is when the write fails with ReasonTimeout if it is still waiting to enter the commit log: for partition
	// locks, memtable space or a log buffer. Zero means writeWaitMax after its start.
	Deadline time.Time
	// Check, if set, is called before the write is applied, and rejects it by returning an error. It runs inside the
	// barrier, so Confirm waits for a write that was checked against older metadata. It must not block.
	Check func() error
	Owner WriteOwner
	Err   error

	replica  *Replica
	streamed bool  // the mutation comes from SSTables that are being ingested
	fetched  bool  // the mutation comes from the sources of a copy; see WriteFetched
	noViews  bool  // the mutation updates no views
	counter  uint8 // the barrier counter that this write entered
	stored   store.PendingWrite

	storingCounter uint8 // the counter of Replica.storing that this write entered
}

// writeWaitMax is the deadline of a write whose caller has none. No write waits without a limit, because it would stall
// the barrier, and with that every change of the schema or the topology.
const writeWaitMax = 10 * time.Second

// startDeadline returns the deadline of a write that starts now.
func (w *LocalWrite) startDeadline() time.Time {
	if w.Deadline.IsZero() {
		return time.Now().Add(writeWaitMax)
	}
	return w.Deadline
}

// isPlain reports whether the write may complete without a commit log sync in periodic mode. A hint or a replayed batch
// never does.
func (w *LocalWrite) isPlain() bool { return w.Plain && w.Began.Millis == 0 }

// WriteOwner is notified when a write completes.
type WriteOwner interface {
	// WriteDone is called exactly once, possibly from another goroutine. If w.Err is nil, the store has applied the
	// mutation. WriteDone must not start a write; see store.WriteOwner.
	WriteDone(w *LocalWrite)
}

// WriteResult is a WriteOwner that receives the write's error. It needs a capacity of one.
type WriteResult chan error

// WriteDone implements WriteOwner.
func (r WriteResult) WriteDone(w *LocalWrite) { r <- w.Err }

// Write starts applying a mutation. w.Owner is notified at the end, possibly before Write returns.
func (r *Replica) Write(w *LocalWrite) {
	if !r.admitWrite(w) {
		w.Owner.WriteDone(w)
		return
	}
	w.Err = r.checkNewer(w)
	if w.Err == nil && w.Check != nil {
		w.Err = w.Check()
	}
	if w.Err != nil {
		r.endWrite(w)
		return
	}
	r.applyWrite(w)
}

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

// WriteFetched applies rows that this node has read from the sources of a copy, and waits for it. The rows may be old,
// so the caller must hold the table's purge horizon from before it has read them. planned is an epoch in which this
// node replicates the rows, and p is the priority of the copy's streams.
func (r *Replica) WriteFetched(planned meta.Epoch, mutation []byte, p store.WritePriority, updateViews bool) error {
	done := make(WriteResult, 1)
	r.Write(&LocalWrite{Epoch: planned, Mutation: mutation, Owner: done, Priority: p, fetched: true,
		noViews: !updateViews, Deadline: time.Now().Add(copyWaitMax)})
	return <-done
}

// admitWrite is like admit, but for a write. It sets w.counter and w.Err, and reports whether w may begin.
func (r *Replica) admitWrite(w *LocalWrite) bool {
	w.counter, w.Err = r.admit(w.Epoch, writersEpoch, func(s *meta.State) error {
		if err := checkTables(s, w.Epoch, w.Mutation); err != nil {
			return err
		}
		if err := r.checkRefetches(s, w); err != nil {
			return err
		}
		if err := checkNewBatch(s, w); err != nil {
			return err
		}
		return r.checkMutation(s, w)
	})
	return w.Err == nil
}

// applyWrite passes a write on to the store. The write must have entered the barrier.
func (r *Replica) applyWrite(w *LocalWrite) {
	if w.Repair == meta.UnregisteredRepair {
		// A repair that is already running does not wait for this write, and could release tombstones while it waits
		// for the commit log. The hold comes before the check of the epoch, so it has the horizon of that epoch.
		r.holdAllTables(w)
	}

	// A repair may have read these rows before they were deleted. Once it has ended, another repair can release their
	// tombstones, so applying the rows could resurrect them.
	if w.Repair != (meta.RepairID{}) && !r.opts.States.State().ServesRepair(w.Repair, w.Epoch) {
		w.Err = Failed(ReasonOutdated, "repair %s has ended or was cancelled", w.Repair)
		r.endWrite(w)
		return
	}

	// A commit can carry the rows of a much older round. If their tombstones have been purged, they would return.
	if w.Stamp.PaxosCommit {
		r.holdPurging(w)
		// The State is read after the hold was taken, so it has every repair that the held horizon depends on.
		w.Mutation = FilterCommit(r.opts.States.State(), w.Mutation)
	}

	if w.Began.Millis != 0 {
		var refused int
		// The State is read inside the barrier, so a repair that it does not show yet waits for this write. Otherwise
		// the write could be applied after that repair has hashed the partition.
		w.Mutation, refused, w.Err = FilterLateWrite(r.opts.States.State(), w.Mutation, w.Began)
		r.stats.Outdated.Add(uint64(refused))
		if w.Err != nil || len(w.Mutation) == 0 {
			r.endWrite(w)
			return
		}
	}

	r.storeWithViews(w, w.startDeadline())
}

// endWrite ends a write that has entered the barrier.
func (r *Replica) endWrite(w *LocalWrite) {
	r.barrier.leave(w.counter)
	w.Owner.WriteDone(w)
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
	w.stored.Priority = r.priorityOf(w)
	w.stored.Plain = w.isPlain()
	w.stored.SkipDropped = w.SkipDropped
	w.stored.Deadline = deadline
	r.opts.Store.Apply(&w.stored) // the store also reports a malformed mutation
}

// WriteDone implements store.WriteOwner, for Write.
func (w *LocalWrite) WriteDone(stored *store.PendingWrite) {
	w.replica.noteBatches(stored)
	w.Err = stored.Err
	stored.Mutation = nil
	stored.Err = nil
	w.replica.storing.leave(w.storingCounter)
	w.replica.barrier.leave(w.counter)
	w.Owner.WriteDone(w)
}
