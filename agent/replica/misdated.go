package replica

import (
	"math"

	"helenus/internal/meta"
	"helenus/store/row"
)

// HasMisdatedTombstone reports whether a mutation has a tombstone or expiring data that meta.State.PrecedesRepair. If
// that is new, it could be purged although some replica never got it. The write must wait for newer metadata.
func HasMisdatedTombstone(s *meta.State, mutation []byte) bool {
	m := row.ReadMutation(mutation)
	for update, ok := m.Next(); ok; update, ok = m.Next() {
		if s.PrecedesRepair(oldestTombstoneIn(s, update)) {
			return true
		}
	}
	return false
}

// checkDates repeats the coordinator's check of HasMisdatedTombstone, if that has not known a recent repair.
func checkDates(s *meta.State, w *LocalWrite) error {
	if !s.MayMissRepairTime(w.Epoch) || w.isBackground() || w.Stamp.PaxosCommit {
		return nil
	}
	if HasMisdatedTombstone(s, w.Mutation) {
		return errMisdated
	}
	return nil
}

var errMisdated error = Failed(ReasonStale, "the write's time is long before that of a repair; check the clocks")

// oldestTombstoneIn returns the Unix second in which the oldest tombstone or expiring value of an update was written.
// It returns math.MaxInt64 if there is none, or if s cannot decode the update.
func oldestTombstoneIn(s *meta.State, update []byte) int64 {
	oldest := int64(math.MaxInt64)
	id, _, err := row.PeekUpdate(update)
	t := s.Schema.Table(id)
	var u row.Update
	if err != nil || t == nil || u.Reset(update, t, s.Partitioner) != nil {
		return oldest
	}
	note := func(localTime int64, ttl int32) {
		if localTime != row.NoDeletionTime {
			oldest = min(oldest, localTime-int64(ttl))
		}
	}
	noteDeletion := func(d row.Deletion) {
		if !d.IsLive() {
			note(d.LocalTime, 0)
		}
	}
	noteRow := func(r *row.Row) {
		noteDeletion(r.Deletion)
		if !r.Liveness.IsEmpty() && r.Liveness.TTL != row.DeadTTL {
			note(r.Liveness.LocalTime, r.Liveness.TTL)
		}
		for _, c := range r.Complex {
			noteDeletion(c.Deletion)
		}
		for i := range r.Cells {
			note(r.Cells[i].LocalTime, r.Cells[i].WrittenTTL())
		}
	}
	noteDeletion(u.Deletion())
	if r := u.StaticRow(); r != nil {
		noteRow(r)
	}
	for {
		item, err := u.Next()
		switch {
		case item == nil || err != nil:
			return oldest
		case item.Row != nil:
			noteRow(item.Row)
		default:
			noteDeletion(item.Marker.After)
		}
	}
}
