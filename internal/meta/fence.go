package meta

import (
	"slices"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// A hint or batch can carry any time, because clocks may have been wrong when it was stored. From Level3 on, repairs
// therefore reject late writes by their epoch, and release only the tombstones of the epochs that they reject. See
// docs/design/tombstones.md.

// Fence is a moment in the metadata log: the beginning of a repair. The zero value precedes all writes.
type Fence struct {
	Epoch Epoch // Repair.Began
	// Second is the repair's initial time. No tombstone from Epoch or later is PurgeMargin older; see PrecedesRepair.
	Second int64
}

const (
	// fenceSeconds is the least time between two entries of State.Fences, and fencesMax is their number.
	fenceSeconds = PurgeMargin / 2
	fencesMax    = 4
)

// noteFence adds f to Fences if the last entry is old enough. It modifies s, which must be unpublished.
func (s *State) noteFence(f Fence) {
	n := len(s.Fences)
	if n == 0 || f.Second > s.Fences[n-1].Second+fenceSeconds {
		s.Fences = append(slices.Clone(s.Fences[max(0, n+1-fencesMax):]), f)
	}
}

// fenceAdmitting returns the latest fence up to the Unix second now that admits the writes of an epoch.
func (s *State) fenceAdmitting(e Epoch, now int64) Fence {
	for _, f := range slices.Backward(s.Fences) {
		if f.Epoch <= e && f.Second <= now {
			return f
		}
	}
	return Fence{}
}

// FenceAt returns the first epoch whose late writes to a token of a table are not refused.
func (s *State) FenceAt(table schema.TableID, t token.Token) Epoch {
	if i, ok := s.findWatermark(table); ok {
		return Epoch(s.Watermarks[i].Fences.At(t))
	}
	return 0
}

// Admitting returns c, lowered so that the repair r accepts a late write. c is the result of an earlier call, or of
// r.Unlowered.
func (c LowerRepair) Admitting(r *Repair, began WriteStart) LowerRepair {
	// Release 0.4.1 cannot decode an epoch, but no repair has a fence while it is a member.
	if e := max(1, began.Epoch); e < r.Fence.Epoch && (c.Epoch == 0 || e < c.Epoch) {
		c.Epoch = e
	}
	c.Before = min(c.Before, max(1, began.Millis/1000-1))
	return c
}

// Unlowered returns the LowerRepair that has no effect.
func (r *Repair) Unlowered() LowerRepair { return LowerRepair{ID: r.ID, Before: r.Before} }

// PrecedesRepair reports whether a Unix second is so far before the time of some repair that a new tombstone must not
// have it. The repair could release that tombstone without having seen it. Either the caller's clock is behind, or the
// repair time is in the future and will be discarded.
//
// The limit is half of PurgeMargin, so that it suffices to know the repairs up to the last of Fences.
func (s *State) PrecedesRepair(second int64) bool {
	return second < s.latestRepairTime-(PurgeMargin-fenceSeconds)
}

// MayMissRepairTime reports whether PrecedesRepair may have admitted a tombstone in an earlier epoch that a repair
// could release unseen.
func (s *State) MayMissRepairTime(planned Epoch) bool {
	n := len(s.Fences)
	return planned < s.DiscardEpoch || (n > 0 && planned < s.Fences[n-1].Epoch)
}
