package garbage

import (
	"hash/crc32"
	"time"

	"helenus/store/compact"
)

// A table that takes writes is due for a sample about thirty times while its rows are replaced once. Measuring all its
// SSTables each time would cost as much as reclaiming them. So those samples take turns: each measures a quarter of the
// SSTables, and the growth of their garbage is extrapolated to the others. A hash chooses the quarter. The oldest
// SSTables would not stand for the others, because a job that overwrites rows in their order empties those first.
//
// The extrapolation counts towards the budgets. Steps are chosen only by what was measured, so a table whose writes go
// to a few SSTables never has its other ones rewritten for nothing.

// turns is the number of samples in which each SSTable is measured once.
const turns = 4

// TakesTurns reports whether a table with that many SSTables has only some of them measured when it has grown much. It
// does not while reclaiming finds no step, or on a full disk. The SSTables that are left out might be the only ones whose
// rewriting frees space.
func (g *Estimates) TakesTurns(sstables int, n Node) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	needsAll := n.IsEager || n.IsFull || g.obstacle == compact.GarbageScattered
	return sstables >= turns*SpotChecks && !g.last.At.IsZero() && !needsAll
}

// BeginTurn is like BeginSample, for a table that has grown by much. It returns the SSTables whose turn it is, and
// those that are due anyway. Pass their new estimates to a Growth.
func (g *Estimates) BeginTurn(now time.Time, in Conditions, files []File) (chosen []Candidate) {
	g.mu.Lock()
	defer g.mu.Unlock()

	// The SSTables that are left out may be those that the tombstones delete.
	hasDeleted := g.last.HasDeleted
	due, others := g.beginSampleLocked(now, in, files)
	g.last.HasDeleted = hasDeleted
	g.last.IsPartial = true

	g.turn = (g.turn + 1) % turns
	hasTurn := func(c Candidate) bool { return crc32.ChecksumIEEE([]byte(c.ID.ID))%turns == g.turn }

	// An SSTable that was never measured is new, and has inherited its estimate or has no garbage yet.
	for _, c := range due {
		if hasTurn(c) || !g.byFile[c.ID].sample.at.IsZero() {
			chosen = append(chosen, c)
		}
	}
	for _, c := range others {
		if hasTurn(c) {
			chosen = append(chosen, c)
		}
	}
	return chosen
}

// Growth sums up how much garbage some SSTables have gained since their last estimates.
type Growth struct{ gainedBytes, exposedBytes float64 }

// Add adds the new estimate of a candidate.
func (w *Growth) Add(c Candidate, e compact.Estimate) {
	w.gainedBytes += float64(c.Bytes) * (e.Garbage - c.Last.Garbage)
	w.exposedBytes += float64(c.Bytes) * exposedShare(c.Last, c.staleShare)
}

// exposedShare returns how much of an SSTable the writes since its estimate would have overwritten, if all of them were
// overwrites, and spread evenly.
func exposedShare(e compact.Estimate, staleShare float64) float64 {
	return (1 - e.Garbage) * min(staleShare, 1)
}

// EndTurn records the growth that the sample of BeginTurn has found.
func (g *Estimates) EndTurn(w Growth) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if w.exposedBytes > 0 {
		g.growthRate = max(0, w.gainedBytes/w.exposedBytes)
	}
}

// extrapolateLocked returns an estimate with the garbage that its SSTable has probably gained since.
func (g *Estimates) extrapolateLocked(f fileEstimate) compact.Estimate {
	e := f.Estimate
	e.Garbage = min(e.Garbage+g.growthRate*exposedShare(e, f.staleShare), max(e.Garbage, 1-e.Tombstones))
	return e
}
