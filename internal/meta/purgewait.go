package meta

import (
	"helenus/internal/token"
)

// PurgeWait says what keeps a table's purge horizon from reaching some time, so that operators can be shown why
// tombstones are kept. Several things may apply. Times are in seconds since 1970, and 0 stands for no wait.
type PurgeWait struct {
	// RunningLoad is the name of a load that caps the horizon and has not ended, or "".
	RunningLoad string
	// LoadUntil is when the caps of the loads that have ended pass. If the table WaitsForRepair, they pass with the first
	// repair that starts after that time.
	LoadUntil int64
	// RepairTime is the earliest repair time that would release the tombstones.
	RepairTime int64
	// SecondRepair is set if the table has yet to have its first repair, which releases nothing. RepairTime then assumes
	// that the first one happens now.
	SecondRepair bool
	// Lowered is set if a repair would have released the tombstones, had it not admitted late writes.
	Lowered bool
	// BaseRepair is set if a view waits for a repair of its base table.
	BaseRepair bool
	// GraceUntil is when gc_grace_seconds have passed.
	GraceUntil int64
}

// Wait returns what prevents the purge horizon from reaching the given time, horizon, in all ranges.
func (p PurgePolicy) Wait(horizon, now int64) PurgeWait {
	w := PurgeWait{GraceUntil: horizon + p.current().Delay}
	r := p.record()
	for _, l := range r.Running {
		if l.Cap < horizon {
			w.RunningLoad = l.Name
		}
	}
	for _, c := range r.Caps {
		if c.Before >= horizon {
			break
		}
		w.LoadUntil = c.Until
		if !p.WaitsForRepair() {
			w.LoadUntil = p.liftsAt(c)
		}
	}

	if !p.WaitsForRepair() {
		return w
	}

	w.BaseRepair = p.baseRepairedBefore() < horizon
	isReleased := p.released(now).Least(token.Whole()) >= horizon
	if isReleased && !w.BaseRepair {
		return w
	}

	repairs := p.state.repairRecord(p.id)
	first := repairs.Since
	if first == neverRepaired {
		w.SecondRepair = true
		first = now
	}
	w.RepairTime = max(horizon+PurgeMargin, first+RestoreTime+1)
	w.Lowered = !isReleased && repairs.Times.Least(token.Whole()) >= w.RepairTime
	return w
}

// HorizonAfterRepair returns the purge horizon that a repair of all ranges would allow at best, if it began now.
func (p PurgePolicy) HorizonAfterRepair(now int64) int64 {
	r := p.record()
	r.liftCaps(func(c LoadCap) bool { return c.Until < now })
	return min(now-max(p.grace(), PurgeMargin), r.loadCap())
}
