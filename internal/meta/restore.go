package meta

import (
	"fmt"

	"helenus/internal/token"
)

// SSTables from a backup may contain rows that have since been deleted. Importing them is harmless as long as the
// tombstones still exist. To leave time to begin a restore, a new or truncated table starts out keeping all its
// tombstones. Once the restore has begun, its TableLoads keeps them.
//
// RepairWatermark.Since is the time of the table's first successful repair. Tombstones in a range become purgeable only
// when the range is repaired again, by a repair that began more than RestoreTime after Since. With scheduled repairs,
// this takes a few days. Until it has happened for some range, SSTables of any age can be imported. Afterwards, only
// data that is newer than the repair watermark can be imported.

// RestoreTime is the minimum time, in seconds, between a table's first repair and the start of a repair that allows
// tombstones to be purged.
const RestoreTime = PurgeMargin

// neverRepaired is the value of RepairWatermark.Since for a table that has not been repaired since it was created or
// truncated.
const neverRepaired = -1

// with returns a copy of p with Times and Since replaced and the derived fields recomputed.
func (p RepairWatermark) with(times token.Times, since int64) RepairWatermark {
	p.Times, p.Since = times, since
	p.latest = times.Most()
	p.purgeable, p.released = token.Times{}, token.Times{}
	if since == neverRepaired {
		return p
	}
	p.purgeable = times.LaterThan(since + RestoreTime)
	p.released = p.purgeable
	if !p.Released.Equal(times) {
		p.released = p.Released.LaterThan(since + RestoreTime)
	}
	return p
}

// derivedTimes caches the derived fields of watermarks, so that tables with the same times share those too.
type derivedTimes map[derivedKey]RepairWatermark

type derivedKey struct {
	times, released token.TimesID
	since           int64
}

// with is like p.with.
func (d derivedTimes) with(p RepairWatermark, times token.Times, since int64) RepairWatermark {
	key := derivedKey{times.ID(), p.Released.ID(), since}
	next, known := d[key]
	if !known {
		next = p.with(times, since)
		d[key] = next
	}
	p.Times, p.Since = times, since
	p.latest = next.latest
	p.purgeable, p.released = next.purgeable, next.released
	return p
}

// RepairSteps batches many EndRepair and BeginRepair changes into one log entry. A step that fails, such as beginning a
// repair that overlaps a running one, is skipped without an error. The proposer can find out which steps took effect
// from State.Repair and State.RepairedSince.
type RepairSteps struct {
	Ended []EndRepair
	Begun []Repair // Began and Fence are ignored
}

// Kind implements Change.
func (RepairSteps) Kind() string { return "repair_steps" }

func (c RepairSteps) apply(s *State) (*State, error) {
	if len(c.Ended)+len(c.Begun) > RepairsMax {
		return nil, fmt.Errorf("meta: %d repair steps in one change; the limit is %d", len(c.Ended)+len(c.Begun),
			RepairsMax)
	}
	s = s.endRepairs(c.Ended)
	for _, r := range c.Begun {
		if next, err := (BeginRepair{r}).apply(s); err == nil {
			s = next
		}
	}
	return s, nil
}
