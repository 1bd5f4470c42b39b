package row

import (
	"fmt"
	"math"

	"helenus/internal/cql/schema"
)

// TombstoneCount counts the dead cells, dead rows and markers that a read has scanned, except those that may be purged.
type TombstoneCount struct {
	Tombstones int
	// PastGrace is how many of the Tombstones are past gc_grace_seconds, and are kept only until a repair or the end of
	// a load. Cassandra would have purged them, so they must not fail a read.
	PastGrace int
}

// WithinGrace returns the number of tombstones that count towards the warning and failure thresholds.
func (c TombstoneCount) WithinGrace() int { return c.Tombstones - c.PastGrace }

// TombstonesError means that a read scanned more tombstones within gc_grace_seconds than its limit allows.
type TombstonesError struct {
	Table   string
	Scanned TombstoneCount
}

func (e *TombstonesError) Error() string {
	return fmt.Sprintf("row: read of %s: too many tombstones", e.Table)
}

// check returns a *TombstonesError if the count exceeds a limit. Zero means no limit.
func (c *TombstoneCount) check(t *schema.Table, limit int) error {
	if limit > 0 && c.WithinGrace() > limit {
		return &TombstonesError{Table: t.QualifiedName(), Scanned: *c}
	}
	return nil
}

// tombstoneCounter adds the tombstones of one partition to a TombstoneCount, according to their age.
type tombstoneCounter struct {
	command *Command
	count   *TombstoneCount
	// Tombstones from before gcBefore may be purged, and tombstones from before pastGraceBefore are past their grace
	// period.
	gcBefore, pastGraceBefore int64
	// The range deletions whose start and end were counted last.
	lastStart, lastEnd Deletion
}

// add counts a tombstone from the given Unix second, and reports whether it did.
func (t *tombstoneCounter) add(second int64) bool {
	if second < t.gcBefore {
		return false
	}
	t.count.Tombstones++
	if second < t.pastGraceBefore {
		t.count.PastGrace++
	}
	return true
}

// addMarker counts a marker. A read through an index has a slice for each row, and so cuts a range tombstone into
// thousands of pieces, whose bounds have no values. Only the first piece counts.
func (t *tombstoneCounter) addMarker(m *Marker) {
	last, deletion := &t.lastEnd, m.Before
	if deletion.IsLive() {
		last, deletion = &t.lastStart, m.After
	}
	if deletion == *last && !m.HasValues() {
		return
	}
	*last = deletion
	t.add(max(deletedAt(m.Before), deletedAt(m.After)))
}

// addRow counts the dead cells of r, or one tombstone for a deleted or expired row that has none. It reports whether r
// is live.
func (t *tombstoneCounter) addRow(r *Row) (live bool) {
	now, counted := t.command.Now, false
	for i := range r.Cells {
		if c := &r.Cells[i]; c.IsLive(now) {
			live = true
		} else if t.add(tombstoneTime(t.command.Table, c.LocalTime-int64(c.WrittenTTL()), c.LocalTime)) {
			counted = true
		}
	}
	live = r.Liveness.IsLive(now) || (live && (r.Static || !t.command.Table.NeedsMarkers()))
	hasTombstone := !r.Deletion.IsLive() || len(r.Complex) > 0 || !r.Liveness.IsEmpty()
	if !live && !counted && hasTombstone {
		t.add(t.diedAt(r))
	}
	return live
}

// deletedAt returns the local time of a deletion, or the lowest time if d deletes nothing.
func deletedAt(d Deletion) int64 {
	if d.IsLive() {
		return math.MinInt64
	}
	return d.LocalTime
}

// diedAt returns the latest time of the deletions and the expired marker of a row that is not live.
func (t *tombstoneCounter) diedAt(r *Row) int64 {
	at := deletedAt(r.Deletion)
	for _, d := range r.Complex {
		at = max(at, deletedAt(d.Deletion))
	}
	if !r.Liveness.IsEmpty() {
		at = max(at, tombstoneTime(t.command.Table, r.Liveness.writtenAt(), r.Liveness.LocalTime))
	}
	return at
}
