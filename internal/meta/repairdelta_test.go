package meta

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

func TestRepairDeltasReproduceRepairTimes(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	first := threeNodes(t, "3")
	s := first
	var deltas [][]byte
	for i := range int64(200) {
		before, now := s, 1_000_000+i*RestoreTime/4
		switch random.IntN(20) {
		case 0:
			s = must(t, s, Truncate{Table: schema.TableID{1}})
		case 1:
			if next, err := Apply(s, DiscardRepairTimes{Now: now - 3*RestoreTime}); err == nil {
				s = next
			}
		default:
			repair := repairOf(1, now, arc(random.Int64N(20), random.Int64N(20)))
			repair.Repair.Tables = []schema.TableID{s.Schema.Current(schema.TableID{1}).ID}
			s = must(t, must(t, s, repair), EndRepair{repair.Repair.ID, true})
		}
		deltas = append(deltas, EncodeRepairDelta(nil, before, s))
		got, err := first.WithRepairDeltas(deltas)
		if err != nil {
			t.Fatal(err)
		}
		same := slices.EqualFunc(got.RepairRecords, s.RepairRecords, func(a, b RepairRecord) bool {
			return a.sameAs(&b) && a.released.Equal(b.released) && a.latest == b.latest
		})
		want := s.clone()
		want.RepairRecords, want.PurgeRecords = got.RepairRecords, got.PurgeRecords
		if !same || !bytes.Equal(EncodeState(nil, want), EncodeState(nil, s)) {
			t.Fatalf("after change %d the records are %+v, want %+v", i, got.RepairRecords, s.RepairRecords)
		}
	}
}

func TestRepairDeltaDoesNotGrowWithTheRing(t *testing.T) {
	for _, ranges := range []int64{48, 4800} {
		var everyOther []token.Range
		for i := int64(0); i < ranges; i += 2 {
			everyOther = append(everyOther, arc(i, i+1))
		}
		before := threeNodes(t, "3")
		before = must(t, must(t, before, repairOf(1, 1000, everyOther...)), EndRepair{RepairID{1}, true})
		s := must(t, must(t, before, repairOf(2, 2000, arc(10, 12))), EndRepair{RepairID{2}, true})
		delta := EncodeRepairDelta(nil, before, s)
		t.Logf("%d ranges: the State has %d bytes, and the delta %d", ranges, len(EncodeState(nil, s)), len(delta))
		if len(delta) > 500 {
			t.Error("want at most 500 bytes")
		}
	}
}
