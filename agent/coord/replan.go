package coord

import (
	"context"
	"errors"
	"slices"
	"time"

	"helenus"
	"helenus/agent/replica"
	"helenus/internal/budget"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/store/row"
)

// A replica rejects requests that were planned before the replicas of some token changed; see agent/replica/barrier.go.
// If the remaining replicas cannot reach the consistency level, the request is replanned from scratch with newer
// metadata, and responses to the old plan are discarded. Clients only see higher latency. The same happens if the
// request's table has been truncated; see agent/replica/retired.go.

// errOutdated is the error of a request whose replicas have changed.
var errOutdated error = replica.Failed(
	replica.ReasonOutdated,
	"the replicas have changed since the request was planned",
)

// noteOutdated asks for newer metadata if a replica has refused a request as stale.
func (c *Coordinator) noteOutdated(reason uint16, from *ring.Node, planned *meta.State) {
	if reason == replica.ReasonOutdated && c.opts.Fetcher != nil {
		c.opts.Fetcher.Behind(from.HostID, planned.Epoch+1)
	}
}

// noteLaterDefinition asks for newer metadata if a request has failed because a replica's rows need it. The error does
// not name that replica, so the nearest live member is asked. If that lags too, the Fetcher tries others.
func (c *Coordinator) noteLaterDefinition(err error, planned *meta.State) {
	if err == nil || c.opts.Fetcher == nil || !row.NeedsLaterDefinition(err) {
		return
	}
	others := slices.DeleteFunc(slices.Clone(planned.Topology.Nodes()), func(n *ring.Node) bool {
		return n.HostID == c.opts.Self || !c.alive(n)
	})
	if len(others) > 0 {
		c.sortByProximity(others)
		c.opts.Fetcher.Behind(others[0].HostID, planned.Epoch+1)
	}
}

// isOutdated reports whether a request must be planned again because of err.
func (c *Coordinator) isOutdated(err error) bool {
	return err != nil && c.opts.States != nil && replica.ReasonOf(err) == replica.ReasonOutdated
}

// whenNewerState is awaitNewerState for a request that is planned again.
func (c *Coordinator) whenNewerState(planned *meta.State, end time.Duration, then func(*meta.State)) {
	c.stats.Replanned.Add(1)
	c.awaitNewerState(planned, end, then)
}

// awaitNewerState waits for metadata newer than planned, and passes it to the callback on a new goroutine. The callback
// gets nil if the given deadline passes or the node shuts down first.
func (c *Coordinator) awaitNewerState(planned *meta.State, end time.Duration, then func(*meta.State)) {
	c.background.Go(func() {
		timeout := time.NewTimer(end - c.deadlines.now())
		defer timeout.Stop()
		for {
			// The channel is taken before the state is read. In the other order, metadata that is published in between
			// would not end the wait.
			changed := c.opts.States.Changed()
			if s := c.opts.States.State(); s.Epoch > planned.Epoch {
				then(s)
				return
			}
			select {
			case <-changed:
			case <-timeout.C:
				then(nil)
				return
			case <-c.ctx.Done():
				then(nil)
				return
			}
		}
	})
}

// retryWrite sends a write again if err says that this can help: its replicas have changed,
// or its timestamp must be later. It returns false if err is final.
func (c *Coordinator) retryWrite(w *Write, err error) bool {
	if errors.Is(err, errNotLater) {
		w.place.Release()
		c.background.Go(func() { // the caller may be inside WriteDone, which must not start a write
			defer c.opts.Panics.Contain("coord")
			c.writeWithLaterTimestamp(w)
		})
		return true
	}
	if !c.isOutdated(err) {
		return false
	}
	w.place.Release()
	c.whenNewerState(w.State, w.began+c.timeouts().Write, func(s *meta.State) {
		if s == nil {
			w.Err = replica.WriteTimeout(w.Consistency, w.Type, 0, 1)
			w.finish(c)
			return
		}
		if done := w.moveTo(s); done {
			w.finish(c)
			return
		}
		w.Trace.Event("Replanning the write: its replicas have changed")
		c.startWrite(w)
	})
	return true
}

// moveTo gives a write newer metadata, in which some of its tables may be retired. It reports whether that ends the
// write, in which case it sets w.Err.
//
// Only a statement's write continues in a table's next generation, because its client may have sent it after the
// TRUNCATE. Any other write is derived from data of the old generation, and would resurrect some of that data.
func (w *Write) moveTo(s *meta.State) (done bool) {
	planned := w.State
	w.State = s
	w.Err = nil
	if !hasRetired(s, w.Mutation) {
		return false
	}

	switch {
	case w.isClientWrite():
		mutation, err := toSuccessors(s, planned, w.Mutation)
		if err != nil {
			w.Err = w.afterDrop(err)
			return true
		}
		w.Mutation = mutation
		w.logged, w.settled = false, nil // a replay of its old batchlog entry would omit the retired tables
		return false
	case w.origin == fromCounterLeader:
		w.Err = errOutdated // the update starts again from its delta
		return true
	case w.Type == helenus.WriteCAS:
		return true // the round was decided in the old generation, and so before the TRUNCATE
	}

	hasUpdates, err := w.removeRetired(s)
	if hasUpdates {
		return false
	}

	w.Err = err
	if w.settled != nil {
		w.settled(err == nil)
	}
	return true
}

// removeRetired removes the updates of the tables that s does not have, and reports whether any update remains. After
// an error, it reports false.
func (w *Write) removeRetired(s *meta.State) (hasUpdates bool, _ error) {
	updates, err := row.Updates(w.Mutation)
	if err != nil {
		return false, err
	}
	updates, w.Targets, err = targetsOf(s, updates)
	if err != nil || len(updates) == 0 {
		return false, err
	}

	w.Mutation = row.AppendMutation(nil, updates...)
	return true, nil
}

// afterDrop returns the client's error if one of a write's tables has been dropped. The write cannot succeed, because
// its client may have meant a new table of the same name. err says that nothing was written, which is wrong for a
// batch: replicas have applied the updates for its other tables.
func (w *Write) afterDrop(err error) error {
	if len(w.Targets) == 1 {
		return err
	}
	failure := writeFailure(w.Consistency, w.Type, 0, 1, []helenus.Failure{{Reason: replica.ReasonSchema}})
	failure.Message += ": " + err.Error()
	return failure
}

// hasRetired reports whether s has retired one of the tables of a mutation.
func hasRetired(s *meta.State, mutation []byte) bool {
	m := row.ReadMutation(mutation)
	for update, ok := m.Next(); ok; update, ok = m.Next() {
		if id, _, err := row.PeekUpdate(update); err == nil && s.Retired(id) {
			return true
		}
	}
	return false
}

// toSuccessors returns a statement's mutation for the generations of its tables in s. The statement is not executed
// again, because it would then append to a list a second time in the tables that were not truncated.
func toSuccessors(s, planned *meta.State, mutation []byte) ([]byte, error) {
	updates, err := row.Updates(mutation)
	if err != nil {
		return nil, err
	}
	for i, update := range updates {
		id, _, err := row.PeekUpdate(update)
		if err != nil {
			return nil, err
		}
		old := planned.Schema.Table(id)
		if old == nil {
			return nil, helenus.Invalid("table with id %s does not exist; it may have been dropped", id)
		}
		next, err := s.Successor(old)
		if err != nil {
			return nil, err
		}
		updates[i] = row.AppendUpdateAs(nil, next.ID, update)
	}
	return row.AppendMutation(nil, updates...), nil
}

// needsSpare reports whether a read has failed because a replica is down, or has rejected its read repair as one with
// a full disk does. The latter is reported as a timeout, but comes before the deadline.
func (c *Coordinator) needsSpare(r *Read, err error) bool {
	down := hasFailure(err, replica.ReasonNodeDown)
	if e, ok := errors.AsType[*helenus.Error](err); ok && e.Code == helenus.CodeReadTimeout {
		return (down || e.DataPresent) && c.deadlines.now() < r.deadline()
	}
	return down
}

// retryRead plans a read again if that can help, and returns false if err is final. A retry helps if the replicas have
// changed. It also helps, once, if a range read lacked a spare replica; see rangeParts.keepSpares. A read that ran out
// of memory is restarted once the memory is available, or with smaller batches.
func (c *Coordinator) retryRead(r *Read, err error) bool {
	if err == nil {
		return false
	}

	if IsTooLarge(err) && c.retryLargeRow(r) {
		return true
	}
	if errors.Is(err, budget.ErrNoMemory) {
		c.background.Go(func() { c.awaitMemory(r) })
		return true
	}

	// The replicas sent only a sample of an unselected collection, and the samples do not show whether any element is
	// live. A guess could return a deleted row or omit a live one.
	if errors.Is(err, row.ErrUndecided) && r.Command.SampleSize > 0 {
		r.Command.EnlargeSample()
		r.Tombstones = 0
		r.Trace.Event("Repeating the read with more elements: the replicas disagree about whether a large row exists")
		c.startRead(r)
		return true
	}

	// Replicas send unselected cells without their values, so those cannot be repaired. If they decide whether a row
	// exists, the row could appear in one read and be missing from the next.
	if r.Command.SelectForRepair(err) {
		r.Tombstones = 0
		r.Trace.Event("Repeating the read with more columns: a read repair needs them")
		c.startRead(r)
		return true
	}

	if errors.Is(err, errPartitionDeleted) { // readMore ends the attempts at the deadline
		r.Tombstones = 0
		r.Trace.Event("Repeating the read: a partition was deleted meanwhile")
		c.startRead(r)
		return true
	}

	if errors.Is(err, errFollowUpFailed) {
		r.keepSpares = true
		r.Tombstones = 0
		r.Trace.Event("Replanning the read: a replica cannot read the rest of its data")
		c.startRead(r)
		return true
	}

	if errors.Is(err, errBatchTooLarge) {
		r.oneByOne = true
		r.Tombstones = 0
		r.Trace.Event("Replanning the read: its rows are too large to read several partitions at once")
		c.startRead(r)
		return true
	}

	if r.Command.Keys == nil && !r.keepSpares && c.needsSpare(r, err) {
		r.keepSpares = true
		r.Tombstones = 0
		r.Trace.Event("Replanning the read: a replica is down or rejects writes")
		c.startRead(r)
		return true
	}

	// The other replicas may show that a quorum has the rows already; see readRepair.acksNeeded.
	if !r.asksAll && hasFailure(err, replica.ReasonDiskFull) && r.Canceled() == nil {
		r.asksAll = true
		r.Tombstones = 0
		r.Trace.Event("Repeating the read on all replicas: a full disk has refused a read repair")
		c.startRead(r)
		return true
	}

	if !c.isOutdated(err) {
		return false
	}
	c.whenNewerState(r.State, r.deadline(), func(s *meta.State) {
		if s == nil {
			c.readDone(r, &helenus.Error{Code: helenus.CodeReadTimeout, Consistency: r.Consistency, Required: 1,
				Message: "Operation timed out - the replicas have changed, and the new metadata did not " +
					"arrive in time"})
			return
		}
		if err := r.moveTo(s); err != nil {
			c.readDone(r, err)
			return
		}
		r.Tombstones = 0
		r.Trace.Event("Replanning the read: its replicas have changed")
		c.startRead(r)
	})
	return true
}

// moveTo gives a read newer metadata, in which its table may have been truncated. It fails if the table was dropped.
func (r *Read) moveTo(s *meta.State) error {
	t, err := s.Successor(r.Command.Table)
	if err != nil {
		return err
	}
	r.Command.Table = t
	r.State = s
	return nil
}

// retryLargeRow starts a read again that has met too large a row, if it can select less or reserve more memory.
func (c *Coordinator) retryLargeRow(r *Read) bool {
	limit := r.Command.RowBytesMax
	switch {
	case r.Canceled() == nil && r.Command.UndoSelectForRepair():
		r.Trace.Event("Repeating the read with fewer columns: those for its read repair are too large")
	case limit > 0 && limit < c.opts.RowBytesMax:
		r.Trace.Event("Repeating the read with memory for a large row")
		r.Command.RowBytesMax = c.opts.RowBytesMax
		if !r.Memory.Cover(2 * limit) {
			return c.retryRead(r, budget.ErrNoMemory)
		}
	default:
		return false
	}
	r.Tombstones = 0
	c.startRead(r)
	return true
}

// awaitMemory blocks until the memory for a read's response is available, and then starts the read again.
func (c *Coordinator) awaitMemory(r *Read) {
	defer c.opts.Panics.Contain("coord")
	r.Trace.Event("Waiting for memory for the response")
	// A new, empty result makes the owner drop the rows that it has, which nothing pays for during the wait.
	if err := r.passPartitions(row.NoPartitions()); err != nil {
		c.readDone(r, err)
		return
	}
	if err := c.claimMemory(r); err != nil {
		c.readDone(r, err)
		return
	}
	r.Tombstones = 0
	c.startRead(r)
}

// claimMemory waits until a read's Claim has grown. It fails if the read times out or is abandoned, or if the node
// shuts down.
func (c *Coordinator) claimMemory(r *Read) error {
	if err := r.Canceled(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.ctx, r.deadline()-c.deadlines.now())
	defer cancel()
	switch err := r.Memory.Wait(ctx); {
	case errors.Is(err, context.DeadlineExceeded):
		return helenus.Errorf(helenus.CodeOverloaded, "Timed out waiting for memory for a large response. Read "+
			"less at a time, or raise native_transport_max_request_data_in_flight or memory_limit.")
	case err != nil:
		return r.errCanceled()
	}
	return r.Canceled()
}

// IsTooLarge reports whether a read has failed because of row.Command.RowBytesMax, on any node.
func IsTooLarge(err error) bool {
	return replica.ReasonOf(err) == replica.ReasonReadSize || hasFailure(err, replica.ReasonReadSize) ||
		errors.Is(err, ErrSerialReadTooLarge)
}

// hasFailure reports whether a read has failed at some replica for the given reason.
func hasFailure(err error, reason uint16) bool {
	var e *helenus.Error
	return errors.As(err, &e) &&
		slices.ContainsFunc(e.Failures, func(f helenus.Failure) bool { return f.Reason == reason })
}
