package meta

import (
	"testing"

	"helenus/internal/token"
)

// A repair that is lowered for a recent write records its time, but releases only what an earlier fence covers.
func TestLoweredFence(t *testing.T) {
	s, at := threeNodes(t, "3"), token.FromInt64(1)
	table := s.Schema.Find("ks", "t")
	const start, later = 1_000_000, 100_000_000
	var previous WriteStart
	for round := range int64(2 * fencesMax) {
		now := start + round*loadDay
		held := s.WriteStartAt(now * 1000)
		s = must(t, s, repairOf(1, now-10, token.Whole()))
		if got := s.Late(table.ID, at, held); got != LateDeferred {
			t.Fatalf("round %d: a write that was not reported has the outcome %d", round, got)
		}
		r := s.Repair(RepairID{1})
		s = must(t, must(t, s, r.Unlowered().Admitting(r, held)), EndRepair{r.ID, true})
		checkState(t, s)
		if s.Late(table.ID, at, held) != LateAccepted || s.RepairedAt(table.ID, at) != now-10 {
			t.Fatalf("round %d: the write is rejected, or the time was lowered", round)
		}
		if round >= 2 {
			if got, want := s.GCBefore(table, later).At(at), now-loadDay-10-PurgeMargin; got != want {
				t.Errorf("round %d: the horizon is %d, want %d", round, got, want)
			}
			if s.Late(table.ID, at, previous) != LateRefused {
				t.Errorf("round %d: a write from before the previous repair is not refused", round)
			}
		}
		previous = held
	}
	decoded, err := DecodeState(EncodeState(nil, s), s.LocalKeyspaces())
	if err != nil || len(s.Fences) != fencesMax || !decoded.PrecedesRepair(start) ||
		!decoded.GCBefore(table, later).Equal(s.GCBefore(table, later)) {
		t.Errorf("the state with the fences %v decodes differently: %v", s.Fences, err)
	}
}
