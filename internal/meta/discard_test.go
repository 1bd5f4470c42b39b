package meta

import (
	"bytes"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// TestDiscardRepairTimes checks that a repair time in the future is permanently replaced by an earlier one. Other
// ranges keep their times, and PaxosFloorAt does not decrease.
func TestDiscardRepairTimes(t *testing.T) {
	const (
		first  = 1_000_000
		second = 2_000_000
		now    = 3_000_000
		future = 4_000_000
	)
	id := schema.TableID{1}
	jumped := token.FromInt64(150)
	other := token.FromInt64(250)
	s := threeNodes(t, "3")
	repair := func(n byte, before int64, r token.Range) {
		s = must(t, must(t, s, repairOf(n, before, r)), EndRepair{RepairID{n}, true})
	}
	oldest := s.WriteStartAt(first * 1000)
	repair(1, first, token.Whole())
	repair(2, second, token.Whole())
	early := s.WriteStartAt(now * 1000)
	repair(3, future, arc(100, 200))
	repair(4, future+60, arc(100, 200))
	s = must(t, s, repairOf(5, now-10, arc(200, 300)))
	afterRepair := s.WriteStartAt(now * 1000)
	table := s.Schema.Find("ks", "t")
	if got := s.PurgePolicy(table).Horizon(now).Most(); got > 0 {
		t.Errorf("tombstones before %d may go while a repair time is in the future", got)
	}

	// The clock errors of the fault model explain a time that is an hour ahead, so its tombstones may be gone.
	slight := must(t, s, DiscardRepairTimes{future + 60 - PurgeMargin})
	checkState(t, slight)
	policy := slight.PurgePolicy(table)
	horizon := policy.Horizon(2 * future)
	if err := policy.CheckHorizon(2*future, horizon); err != nil || slight.RepairedAt(id, jumped) != second ||
		horizon.At(jumped) != future+60-PurgeMargin || policy.Obsolete(jumped).Before != horizon.At(jumped)*1e6 {
		t.Errorf("after a slight error, the repair time is %d and the horizon %d: %v", slight.RepairedAt(id, jumped),
			horizon.At(jumped), err)
	}
	s = must(t, s, DiscardRepairTimes{now})
	if len(s.Repairs) > 0 || s.LatestRepair(id) != second {
		t.Errorf("repairs %v run, the latest time is %d", s.Repairs, s.LatestRepair(id))
	}
	for _, at := range []token.Token{jumped, other} {
		if got := s.PurgePolicy(table).Horizon(2 * future).At(at); got != second-PurgeMargin {
			t.Errorf("token %v: tombstones before %d may go when the clock has caught up", at, got)
		}
		if s.PurgePolicyOf(id).Late(at, afterRepair) != LateAccepted ||
			s.PurgePolicyOf(id).Late(at, oldest) != LateRefused {
			t.Errorf("token %v: a new hint must be applied, and an old one refused", at)
		}
	}
	if same := must(t, s, DiscardRepairTimes{now}); same != s {
		t.Error("discarding nothing made an epoch")
	}

	if s.PurgePolicyOf(id).Late(jumped, early) != LateRefused ||
		s.PurgePolicyOf(id).Late(other, early) != LateAccepted {
		t.Error("a discarded time must reject a hint from before its repair, but only in its own range")
	}

	// Clocks that jump far back discard everything.
	for _, after := range []int64{now, first - PurgeMargin - 1} {
		s = must(t, s, DiscardRepairTimes{after})
		checkState(t, s)
		decoded, err := DecodeState(EncodeState(nil, s), s.LocalKeyspaces())
		if err != nil || !bytes.Equal(EncodeState(nil, decoded), EncodeState(nil, s)) {
			t.Fatalf("after %d: the state does not decode: %v", after, err)
		}
		if a, b := decoded.PaxosFloorAt(id, jumped), decoded.PaxosFloorAt(id, other); a != future+60 || b != second {
			t.Errorf("after %d: the floors of ballots are %d and %d", after, a, b)
		}
	}
	repair(6, future+60, token.Whole())
	if left := s.RepairRecords[0].Discarded.Steps; len(left) > 0 {
		t.Errorf("discarded times %v stay after repairs have passed them", left)
	}
}
