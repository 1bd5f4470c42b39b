package replica

import (
	"context"

	"helenus/internal/assert"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/store/row"
)

// A TRUNCATE is recorded in the metadata (meta.Truncation). Each node removes the data before it starts to use the
// metadata of that epoch. From then on it refuses requests that were planned earlier. docs/design/writes.md has the
// rules.

// Truncate removes this node's data for all tables that s shows as truncated after the given epoch. As soon as it
// starts, writes that were planned earlier are rejected. The caller publishes s after Truncate has returned.
func (r *Replica) Truncate(ctx context.Context, s *meta.State, after meta.Epoch) error {
	assert.That(s.LastTruncation() > after, "replica: no table was truncated after epoch %d", after)
	r.truncating.Store(s)
	if err := r.fence.drain(ctx); err != nil {
		return err
	}
	for _, t := range s.Truncations {
		if t.Epoch <= after {
			continue
		}
		for _, writes := range r.delayed {
			if err := writes.Truncated(ctx, t.Table); err != nil {
				return err
			}
		}
		if err := r.opts.Store.Truncate(ctx, t.Table); err != nil {
			return err
		}
	}
	return nil
}

// truncations returns the newest State that this node has or is about to publish, or nil if
// it is in no cluster.
func (r *Replica) truncations() *meta.State {
	if r.opts.States == nil {
		return nil
	}
	s := r.opts.States.State()
	if next := r.truncating.Load(); next != nil && next.Epoch > s.Epoch {
		return next
	}
	return s
}

// LastTruncation returns the last epoch in which any table was truncated on this node. Data that other nodes read at an
// earlier epoch may predate that truncation, so it must not be accepted.
func (r *Replica) LastTruncation() meta.Epoch {
	if s := r.truncations(); s != nil {
		return s.LastTruncation()
	}
	return 0
}

// TruncatedSince reports whether a table was truncated after an epoch.
func (r *Replica) TruncatedSince(id schema.TableID, planned meta.Epoch) bool {
	s := r.truncations()
	return s != nil && planned < s.LastTruncation() && planned < s.TruncatedAt(id)
}

// checkRead rejects a read that was planned before its table was truncated. The read's coordinator may have missed the
// truncation while it was down. It would then merge this node's response with rows of its own that should be gone.
func (r *Replica) checkRead(planned meta.Epoch, id schema.TableID) error {
	if r.opts.States == nil {
		return nil
	}
	if s := r.opts.States.State(); planned < s.LastTruncation() && planned < s.TruncatedAt(id) {
		return errTruncated(id, planned, "read")
	}
	return nil
}

// errTruncated returns the error for a request that was planned before a truncation. kind names the request.
func errTruncated(id schema.TableID, planned meta.Epoch, kind string) error {
	return Failed(ReasonStale, "table %s was truncated after epoch %d, in which the %s was planned", id, planned, kind)
}

// checkTruncation refuses a write that was planned before one of its tables was truncated. That includes the
// tables of a batch that it adds to the batchlog, because the replay would use a newer epoch.
func (r *Replica) checkTruncation(w *LocalWrite) (err error) {
	if w.Epoch >= r.LastTruncation() {
		return nil
	}
	check := func(id schema.TableID, _ []byte) {
		if r.TruncatedSince(id, w.Epoch) {
			err = errTruncated(id, w.Epoch, "write")
		}
	}
	eachPartition(w.Mutation, check)
	eachBatchedPartition(r.truncations(), w.Mutation, check)
	return err
}

// eachBatchedPartition visits the partitions of the batches that a mutation adds to system.batches. It skips malformed
// updates, which the store reports.
func eachBatchedPartition(s *meta.State, mutation []byte, visit func(id schema.TableID, key []byte)) {
	t := s.Schema.Find("system", "batches")
	m := row.ReadMutation(mutation)
	for update, ok := m.Next(); ok && t != nil; update, ok = m.Next() {
		var u row.Update
		if id, _, err := row.PeekUpdate(update); err != nil || id != t.ID || u.Reset(update, t, s.Partitioner) != nil {
			continue
		}
		for un, err := u.Next(); un != nil && err == nil; un, err = u.Next() {
			if un.Row == nil {
				continue
			}
			for _, cell := range un.Row.Cells {
				if int(cell.Column) == t.Column("mutations").Position {
					eachPartition(cell.Value, visit)
				}
			}
		}
	}
}
