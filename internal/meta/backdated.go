package meta

import (
	"slices"

	"helenus/internal/cql/schema"
)

// A write is backdated if its timestamp is before its table's purge horizon. A replica that has purged a newer tombstone
// shows such a write, while a backup that still has the tombstone hides it. Neither SSTables nor the commit log say which
// writes these were, so coordinators record them here, and a restore warns; see docs/design/restore.md.

// Backdating records that a table has received backdated writes.
type Backdating struct {
	Table schema.TableID
	// Horizon is a Unix second. Only tombstones from before it can have been purged when such a write arrived.
	Horizon int64
}

// backdatingMargin is the seconds by which a Backdating is ahead of the purge horizon. The horizon of a table that
// purges by age moves all the time, and its record would otherwise have to follow every second.
const backdatingMargin = 3600

// RecordBackdating records that some tables have just received backdated writes. It ignores those that no longer exist.
type RecordBackdating struct {
	Tables []schema.TableID
	Now    int64 // the proposer's time, in seconds since 1970
}

// Kind implements Change.
func (RecordBackdating) Kind() string { return "record_backdating" }

func (RecordBackdating) minLevel() Level { return Level3 }

func (c RecordBackdating) apply(s *State) (*State, error) {
	n := s.clone()
	n.Backdatings = slices.Clone(s.Backdatings)
	for _, id := range c.Tables {
		t := s.Schema.Table(id)
		if t == nil {
			continue
		}
		horizon := s.PurgeHorizon(t, c.Now)
		if horizon <= n.BackdatingHorizon(id) {
			continue
		}
		i, ok := n.findBackdating(id)
		if !ok {
			n.Backdatings = slices.Insert(n.Backdatings, i, Backdating{Table: id})
		}
		n.Backdatings[i].Horizon = horizon + backdatingMargin
	}
	if slices.Equal(n.Backdatings, s.Backdatings) {
		return s, nil
	}
	return n, nil
}

// PurgeHorizon returns the Unix second before which some replica may have purged tombstones of a table until the Unix
// second now, under the table's current options or earlier ones.
func (s *State) PurgeHorizon(t *schema.Table, now int64) int64 {
	horizon := max(t.PurgedBefore, s.agePurgedBefore(t, now))
	i, ok := s.findWatermark(t.ID)
	if !ok {
		return horizon
	}
	p := &s.Watermarks[i]
	if p.purges() {
		horizon = max(horizon, p.latest-PurgeMargin)
	}
	for i := range p.Discards {
		horizon = max(horizon, p.Discards[i].purgeHorizon(now))
	}
	return horizon
}

// BackdatingHorizon returns Backdating.Horizon of a table, or 0 if it has no record.
func (s *State) BackdatingHorizon(id schema.TableID) int64 {
	if i, ok := s.findBackdating(id); ok {
		return s.Backdatings[i].Horizon
	}
	return 0
}

// NeedsRecordBackdating reports whether a write to a table at the Unix second now is backdated, and the table's record
// does not cover it yet. micros is the write's timestamp.
func (s *State) NeedsRecordBackdating(t *schema.Table, micros, now int64) bool {
	horizon := s.PurgeHorizon(t, now)
	return s.Level >= Level3 && micros/1e6 < horizon && s.BackdatingHorizon(t.ID) < horizon
}

func (s *State) findBackdating(id schema.TableID) (int, bool) {
	return slices.BinarySearchFunc(s.Backdatings, id,
		func(b Backdating, id schema.TableID) int { return compareTables(b.Table, id) })
}

// pruneBackdatings removes the records of tables that no longer exist. It modifies s, which must be unpublished.
func (s *State) pruneBackdatings() {
	isGone := func(b Backdating) bool { return s.Schema.Table(b.Table) == nil }
	if slices.ContainsFunc(s.Backdatings, isGone) {
		s.Backdatings = append([]Backdating(nil), slices.DeleteFunc(slices.Clone(s.Backdatings), isGone)...)
	}
}
