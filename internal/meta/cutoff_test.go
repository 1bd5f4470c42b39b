package meta

import (
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

// A repair that is lowered for a recent write records its time, but releases only what an earlier cutoff covers.
func TestLoweredCutoff(t *testing.T) {
	s, at := threeNodes(t, "3"), token.FromInt64(1)
	table := s.Schema.Find("ks", "t")
	const start, later = 1_000_000, 100_000_000
	var previous WriteStart
	for round := range int64(2 * cutoffsMax) {
		now := start + round*loadDay
		held := s.WriteStartAt(now * 1000)
		s = must(t, s, repairOf(1, now-10, token.Whole()))
		if got := s.PurgePolicyOf(table.ID).Late(at, held); got != LateDeferred {
			t.Fatalf("round %d: a write that was not reported has the outcome %d", round, got)
		}
		r := s.Repair(RepairID{1})
		s = must(t, must(t, s, r.Unlowered().Admitting(r, held)), EndRepair{r.ID, true})
		checkState(t, s)
		if s.PurgePolicyOf(table.ID).Late(at, held) != LateAccepted || s.RepairedAt(table.ID, at) != now-10 {
			t.Fatalf("round %d: the write is rejected, or the time was lowered", round)
		}
		if round >= 2 {
			if got, want := s.PurgePolicy(table).Horizon(later).At(at), now-loadDay-10-PurgeMargin; got != want {
				t.Errorf("round %d: the horizon is %d, want %d", round, got, want)
			}
			if s.PurgePolicyOf(table.ID).Late(at, previous) != LateRefused {
				t.Errorf("round %d: a write from before the previous repair is not refused", round)
			}
		}
		previous = held
	}
	decoded, err := DecodeState(EncodeState(nil, s), s.LocalKeyspaces())
	if err != nil || len(s.Cutoffs) != cutoffsMax ||
		!decoded.PurgePolicy(table).Horizon(later).Equal(s.PurgePolicy(table).Horizon(later)) {
		t.Errorf("the state with the cutoffs %v decodes differently: %v", s.Cutoffs, err)
	}
}

// Every session is lowered for a write that is in progress as it begins. Purging must still follow the repairs, by one
// round in a table and by six in a view, however the sessions of a round are spread out.
func TestBusyTablesPurge(t *testing.T) {
	const sessions = 8
	for _, gap := range []int64{1, 600, cutoffSeconds + 1, 3 * loadHour} {
		s := must(t, threeNodes(t, "3"), viewOfT(schema.TableID{9}))
		table, view := s.Schema.Find("ks", "t"), s.Schema.Find("ks", "w")
		startOf := func(round int64) int64 { return loadStart + round*3*loadDay }
		for round := range int64(16) {
			for i := range int64(sessions) {
				now := startOf(round) + i*gap
				held := s.WriteStartAt(now * 1000)
				begin := repairOf(
					1,
					now,
					token.Range{Left: token.FromInt64(i), Right: token.FromInt64((i + 1) % sessions)},
				)
				begin.Repair.Tables = append(begin.Repair.Tables, view.ID)
				s = must(t, s, begin)
				r := s.Repair(RepairID{1})
				s = must(t, must(t, s, r.Unlowered().Admitting(r, held)), EndRepair{r.ID, true})
			}
			for x, lag := range map[*schema.Table]int64{table: 1, view: 6} {
				got := s.PurgePolicy(x).Horizon(startOf(100)).Least(token.Whole())
				if want := startOf(round-lag) - PurgeMargin - 1; round > lag && got < want {
					t.Fatalf("gap %d, round %d: %s purges before %d, want at least %d", gap, round, x.Name, got, want)
				}
			}
		}
	}
}
