package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/store/commitlog"
	"helenus/store/row"
)

// WriteOwner is notified when a write completes.
type WriteOwner interface {
	// WriteDone is called exactly once, possibly from another goroutine. If w.Err is nil, the mutation is visible, and
	// durable unless the commit log is in periodic mode and the write is Plain. WriteDone must not call Apply: Apply
	// may wait for a flush, and the flush may wait for this goroutine. Writes that are in flight at the same time may
	// complete in any order, and concurrently.
	WriteDone(w *PendingWrite)
}

// PendingWrite is one mutation to apply. The caller must not modify Mutation until WriteDone is called. After that the
// PendingWrite can be reused, which avoids allocations.
type PendingWrite struct {
	Mutation []byte // a row.Mutation
	Priority WritePriority
	// Plain marks a client's write on which no other node relies. In periodic mode, only such a write completes without
	// a sync of the commit log.
	Plain bool
	// SkipDropped makes the store apply the other updates of a mutation if some are for tables that do not exist. The
	// write then still ends with the error for such a table. Without it, nothing of that mutation is applied.
	SkipDropped bool
	// Deadline is when the write stops waiting for space in the memtables or the commit log, and fails with
	// ErrDeadline. Nothing of it is then applied. Zero means no limit. It has no effect once the write is in the log.
	Deadline time.Time
	Owner    WriteOwner
	Err      error

	store      *Store
	began      time.Duration // from Store.now
	skippedErr error         // set if an update was left out; see SkipDropped
	durable    bool          // Plain is not set, or a table has alwaysDurable
	shard      int           // the memtable shard of the first update; set only if the store has workers
	targets    []writeTarget
	ids        []commitlog.TableID
}

// writeTarget is one update of a mutation (a mutation has one update per partition and table), together with the table
// and the memtable that the update goes to.
type writeTarget struct {
	table    *table
	memtable *tableMemtable
	update   []byte
	key      []byte // the partition key
}

// ErrDeadline is the error of a write that could not enter the commit log before PendingWrite.Deadline.
var ErrDeadline = commitlog.ErrDeadline

// AppendDeadline implements commitlog.DeadlineWaiter.
func (w *PendingWrite) AppendDeadline() time.Time { return w.Deadline }

// Apply starts a write and reports its outcome to w.Owner. It blocks only while the memtables or the commit log are
// full, and at most until w.Deadline.
func (s *Store) Apply(w *PendingWrite) {
	w.store = s
	w.began = s.now()
	w.durable = !w.Plain
	w.Err = nil
	w.targets, w.ids = w.targets[:0], w.ids[:0]
	w.skippedErr = nil
	if err := w.findTargets(); err != nil {
		w.notifyOwner(err)
		return
	}

	waited, err := w.waitAndAppend()
	// Blocked writers wake each other one at a time, so even a write that has failed must wake the next one.
	if waited {
		s.memory.wakeWriter()
	}
	if s.opts.CommitLog.Mode == commitlog.Periodic {
		s.memory.wakeFlusher() // periodic mode has already applied the write
	}
	if err != nil {
		w.unpinMemtables()
		w.notifyOwner(err)
	}
}

// waitAndAppend waits until the memtables have space, and then appends the write to the commit log. It reports whether
// it had to wait, even if it fails.
func (w *PendingWrite) waitAndAppend() (waited bool, err error) {
	s := w.store
	if s.memory.mustStall() {
		s.opts.CommitLog.Cork.End() // the flush that frees the memory waits for the earlier writes of the batch
	}
	waited, err = s.memory.waitForSpace(w.Deadline)
	if err != nil {
		return waited, err
	}
	return waited, w.appendToLog()
}

// SyncWrites blocks until every write that is visible is also durable, as it always is unless the commit log is in
// periodic mode.
func (s *Store) SyncWrites(ctx context.Context) error {
	if s.opts.CommitLog.Mode != commitlog.Periodic {
		return nil
	}
	if err := s.log.SyncAndWait(); err != nil {
		return fmt.Errorf("store: sync the commit log: %w", err)
	}
	return s.flushUnlogged(ctx)
}

// flushUnlogged flushes all tables if the commit log has stalled since the last call. A stall drops the records that
// are not synced yet, and in periodic mode those writes have already been acknowledged and are only in the memtables.
func (s *Store) flushUnlogged(ctx context.Context) error {
	if s.opts.CommitLog.Mode != commitlog.Periodic {
		return nil
	}
	stalls := s.log.Stats().Stalls
	if stalls == s.flushedStalls.Load() {
		return nil
	}
	if err := s.FlushAll(ctx); err != nil && (!isUnflushable(err) || ctx.Err() != nil) {
		return err
	}
	for _, t := range s.sortedTables() {
		if !t.health.isUnflushable() {
			continue
		}
		if err := t.rewriteToLog(ctx); err != nil {
			return err
		}
	}
	s.flushedStalls.Store(stalls)
	return nil
}

// MutationBytesMax returns the size of the largest mutation that Apply accepts.
func (s *Store) MutationBytesMax() int { return s.log.MaxPayload() }

// appendToLog pins the destination memtables and appends the write to the commit log. Holding memtableSwitch keeps a
// flush from replacing a memtable between the two steps. In periodic mode the owner is notified before appendToLog
// returns.
func (w *PendingWrite) appendToLog() error {
	s := w.store
	s.memtableSwitch.RLock()
	defer s.memtableSwitch.RUnlock()

	// Check again, since the write may have waited for memory. Doing so under the lock also ensures that no write gets
	// past the last flush of Drain.
	if err := s.health.refusal(w); err != nil {
		return err
	}

	for i := range w.targets {
		x := &w.targets[i]
		x.memtable = x.table.pinMemtable()
		if x.memtable == nil {
			w.skippedErr = errDropped(x.table.id)
		}
	}

	mutation := w.Mutation
	if w.skippedErr != nil {
		mutation = w.removeDropped()
		if !w.SkipDropped || len(w.targets) == 0 {
			return w.skippedErr
		}
	}

	if s.opts.Workers > 1 && len(w.targets) > 0 {
		x := &w.targets[0]
		w.shard = x.memtable.memtable.ShardOf(s.opts.Partitioner.Prefix(x.key))
	}

	var err error
	if w.durable { // The branch is written out because storing either method in a variable would allocate.
		_, err = s.log.AppendDurable(w.ids, w, mutation)
	} else {
		_, err = s.log.Append(w.ids, w, mutation)
	}
	if err != nil {
		return s.health.logError(err)
	}
	return nil
}

// removeDropped removes the targets that have no memtable, and returns the mutation of the others. The commit log must
// not get the removed updates, because a later table may have the same ID.
func (w *PendingWrite) removeDropped() []byte {
	w.targets = slices.DeleteFunc(w.targets, func(x writeTarget) bool { return x.memtable == nil })
	w.ids = w.ids[:0]
	var updates [][]byte
	for _, x := range w.targets {
		updates = append(updates, x.update)
		w.addID(x.table.id)
	}
	return row.AppendMutation(nil, updates...)
}

func (w *PendingWrite) addID(id schema.TableID) {
	if !slices.Contains(w.ids, commitlog.TableID(id)) {
		w.ids = append(w.ids, commitlog.TableID(id))
	}
}

// droppedError is the error of an operation on a table that the store does not have.
type droppedError struct{ error }

func (e droppedError) Unwrap() error { return e.error }

func errDropped(id schema.TableID) error {
	return droppedError{helenus.Invalid("table with id %s does not exist; it may have been dropped or truncated", id)}
}

// IsDropped reports whether an operation has failed because its table was dropped or truncated.
func IsDropped(err error) bool { return errors.As(err, new(droppedError)) }

// refusedError is the error of a write that has reached neither the commit log nor a memtable.
type refusedError struct{ error }

func (e refusedError) Unwrap() error { return e.error }

// IsRefused reports whether a write has certainly had no effect, because the disk was already full or failed.
func IsRefused(err error) bool { return errors.As(err, new(refusedError)) }

// IsRefusedByTable reports whether a write has failed because one of its tables does not exist or cannot be flushed.
// Unless SkipDropped was set, it has had no effect.
func IsRefusedByTable(err error) bool { return IsDropped(err) || isUnflushable(err) }

// findTargets resolves the table of each update. It fails if writes are refused, or if a table does not exist and
// SkipDropped is not set.
func (w *PendingWrite) findTargets() (err error) {
	s := w.store
	defer assert.Recover(&err)
	if err := s.health.refusal(w); err != nil {
		return refusedError{err}
	}
	if err := s.admission.admit(w.Priority, len(w.Mutation)); err != nil {
		return refusedError{err}
	}

	for m := row.ReadMutation(w.Mutation); ; {
		update, ok := m.Next()
		if !ok {
			if m.Err() != nil {
				return fmt.Errorf("store: apply: %w", m.Err())
			}
			return nil
		}
		id, key, err := row.PeekUpdate(update)
		if err != nil {
			return fmt.Errorf("store: apply: %w", err)
		}
		t := s.table(id)
		if t == nil && w.SkipDropped {
			w.skippedErr = errDropped(id)
			continue
		}
		if t == nil {
			return errDropped(id)
		}
		if err := t.health.checkWritable(); err != nil && w.Priority != Essential {
			return err
		}
		w.targets = append(w.targets, writeTarget{table: t, update: update, key: key})
		w.durable = w.durable || t.alwaysDurable
		w.addID(id)
	}
}

// logError converts a commit log error into the error of a write, and refuses further writes if the log has failed.
func (h *health) logError(err error) error {
	var tooLargeErr *commitlog.TooLargeError
	if errors.As(err, &tooLargeErr) {
		return helenus.Invalid(
			"Mutation of %d bytes is too large for the maximum size of %d",
			tooLargeErr.Size,
			tooLargeErr.Limit,
		)
	}
	if !errors.Is(err, commitlog.ErrClosed) && !errors.Is(err, ErrDeadline) {
		h.failLog(err)
	}
	return err
}

// Synced implements commitlog.Waiter. The record is durable now, so the mutation goes into
// the memtables.
func (w *PendingWrite) Synced(err error) {
	if err != nil {
		w.finish(err)
		return
	}
	w.finish(w.applyToMemtables())
}

// finish ends a write that was appended to the commit log.
func (w *PendingWrite) finish(err error) {
	w.unpinMemtables()
	w.notifyOwner(cmp.Or(err, w.skippedErr))
}

func (w *PendingWrite) applyToMemtables() (err error) {
	defer assert.Recover(&err)
	s := w.store
	for i := range w.targets {
		x := &w.targets[i]
		if err := x.table.applyUpdate(x.memtable, x.update, w.began); err != nil {
			// The record is in the log and will be replayed after a restart. Until then reads miss it, so the write
			// must not be acknowledged.
			return fmt.Errorf("store: apply to %s: %w", x.table.def.Load().QualifiedName(), err)
		}
		if o := s.opts.Observer; o != nil {
			o.Applied(x.table.def.Load(), x.update)
		}
	}
	s.stats.Writes.Add(1)
	return nil
}

func (w *PendingWrite) unpinMemtables() {
	for i := range w.targets {
		if g := w.targets[i].memtable; g != nil {
			g.writers.Done()
			w.targets[i].memtable = nil
		}
	}
}

// notifyOwner resets the write for reuse and notifies its owner.
func (w *PendingWrite) notifyOwner(err error) {
	if assert.Invariants {
		isPinned := func(x writeTarget) bool { return x.memtable != nil }
		assert.That(!slices.ContainsFunc(w.targets, isPinned), "store: a finished write still pins a memtable")
	}

	clear(w.targets)
	w.targets = w.targets[:0]
	w.Err = err
	w.Owner.WriteDone(w)
}
