package store

import (
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// PurgeHold protects old rows that are on their way into a table. Until it is released, the table purges only the
// tombstones that were already purgeable when it was taken.
type PurgeHold struct {
	table    *table
	gcBefore token.Times
}

// HoldPurging takes a PurgeHold. It returns nil if the table does not exist.
func (s *Store) HoldPurging(id schema.TableID) *PurgeHold {
	if t := s.table(id); t != nil {
		return t.holdPurging()
	}
	return nil
}

// Release ends the hold. It may be called again.
func (h *PurgeHold) Release() {
	h.table.mu.Lock()
	defer h.table.mu.Unlock()
	h.table.purgeHolds = slices.DeleteFunc(h.table.purgeHolds, func(other *PurgeHold) bool { return other == h })
}

func (t *table) holdPurging() *PurgeHold {
	h := &PurgeHold{table: t, gcBefore: t.store.opts.gcBefore(t.def.Load())}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.purgeHolds = append(t.purgeHolds, h)
	return h
}
