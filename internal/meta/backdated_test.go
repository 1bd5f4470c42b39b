package meta

import (
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
)

func TestBackdating(t *testing.T) {
	x := &loadStory{t, threeNodes(t, "3")}
	wantNeed := func(what string, second, now int64, want bool) {
		t.Helper()
		if got := x.s.NeedsRecordBackdating(x.table(), second*1e6, now); got != want {
			t.Errorf("%s: the write needs a record: %t, want %t", what, got, want)
		}
	}
	const repaired = loadStart + loadDay
	x.repair(loadStart, token.Whole())
	wantNeed("before the table purges", 1, repaired, false)
	x.repair(repaired, token.Whole())
	wantNeed("at the horizon", repaired-PurgeMargin, repaired, false)
	wantNeed("before the horizon", repaired-PurgeMargin-1, repaired, true)
	x.apply(gcMode("disabled"))
	wantNeed("after purging was disabled", 1, repaired, true)

	x.apply(RecordBackdating{[]schema.TableID{{99}, x.table().ID}, repaired})
	wantNeed("with a record", 1, repaired+20*loadDay, false)
	x.apply(gcMode("immediate"))
	wantNeed("after the horizon has passed the record", 1, repaired+1, true)

	x.apply(Truncate{Table: x.table().ID, Millis: 1000 * repaired})
	if x.s.Backdatings != nil {
		t.Errorf("a truncated table has the records %v", x.s.Backdatings)
	}
}
