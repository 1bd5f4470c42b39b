package replica

import (
	"helenus/internal/meta"
	"helenus/store"
	"helenus/store/row"
)

// priorityOf returns how much of a full disk's headroom a write may use; see internal/diskbudget/doc.go. Deletes are
// recognized by their contents, so they count as such on every path: as hints, batches, repairs and Paxos commits.
func (r *Replica) priorityOf(w *LocalWrite) store.WritePriority {
	if w.Priority >= store.Deletes || !r.opts.Store.IsShortOfSpace() {
		return w.Priority
	}
	if onlyDeletes(r.opts.States.State(), w.Mutation) {
		return store.Deletes
	}
	return w.Priority
}

// onlyDeletes reports whether a mutation deletes something, and adds nothing but the batchlog entry or the Paxos record
// of that deletion.
func onlyDeletes(s *meta.State, mutation []byte) (deletes bool) {
	m := row.ReadMutation(mutation)
	for update, ok := m.Next(); ok; update, ok = m.Next() {
		u := decodeUpdate(s, update)
		switch {
		case u == nil:
			return false
		case u.OnlyDeletes(), u.Table() == s.Schema.Find("system", "batches") && batchOnlyDeletes(s, u):
			deletes = true
		case u.Table() != s.Schema.Find("system", "paxos"):
			return false
		}
	}
	return deletes
}

// batchOnlyDeletes reports whether an update of system.batches stores only deletes.
func batchOnlyDeletes(s *meta.State, batch *row.Update) bool {
	deletes := true
	eachBatchElement(batch, func(batched []byte, _ meta.Epoch) {
		m := row.ReadMutation(batched)
		update, _ := m.Next() // an element has one update
		deletes = deletes && IsDelete(s, update)
	})
	return deletes
}

// IsDelete reports whether an encoded update of a known table consists of tombstones.
func IsDelete(s *meta.State, update []byte) bool {
	u := decodeUpdate(s, update)
	return u != nil && u.OnlyDeletes()
}

// decodeUpdate returns nil if the update is malformed or its table is unknown, which the store reports.
func decodeUpdate(s *meta.State, update []byte) *row.Update {
	id, _, err := row.PeekUpdate(update)
	if err != nil {
		return nil
	}

	t := s.Schema.Table(id)
	u := new(row.Update)
	if t == nil || u.Reset(update, t, s.Partitioner) != nil {
		return nil
	}
	return u
}
