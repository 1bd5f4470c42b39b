package meta

import (
	"fmt"
	"strings"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
)

const (
	loadHour, loadDay = 3600, 24 * 3600
	loadStart         = 1_700_000_000
)

// loadStory applies changes to the table ks.t, and checks what it purges and accepts.
type loadStory struct {
	t *testing.T
	s *State
}

func (x *loadStory) table() *schema.Table { return x.s.Schema.Find("ks", "t") }

func (x *loadStory) apply(changes ...Change) {
	x.t.Helper()
	for _, c := range changes {
		x.s = must(x.t, x.s, c)
		checkState(x.t, x.s)
	}
}

func (x *loadStory) repair(before int64, r token.Range) {
	x.t.Helper()
	x.apply(repairOf(1, before, r), EndRepair{RepairID{1}, true})
}

// repairOfTable begins a repair of all ranges of a table, which may have been truncated.
func repairOfTable(t *schema.Table, before int64) BeginRepair {
	c := repairOf(1, before, token.Whole())
	c.Repair.Tables = []schema.TableID{t.ID}
	return c
}

func (x *loadStory) want(what string, now int64, purges bool, importableFrom int64) {
	x.t.Helper()
	horizon := x.s.GCBefore(x.table(), now)
	if from := x.s.ImportableFrom(x.table(), now); (horizon.Most() > 0) != purges || from != importableFrom {
		x.t.Errorf("%s: purges before %d and accepts data from %d, want %t and %d", what, horizon.Most(), from, purges,
			importableFrom)
	}
	if err := x.s.CheckGCBefore(x.table(), now, horizon); err != nil {
		x.t.Errorf("%s: %v", what, err)
	}
}

func TestLoadSuspendsPurgingUntilRepair(t *testing.T) {
	x := &loadStory{t, threeNodes(t, "3")}
	id := x.table().ID
	const repaired, ended = loadStart + loadDay, loadStart + 20*loadDay
	const until = ended + LoadGraceMax
	x.repair(loadStart, token.Whole())
	x.repair(repaired, token.Whole())
	x.want("before the load", repaired, true, repaired)

	x.apply(BeginLoad{id, "a", repaired}, BeginLoad{id, "b", repaired})
	x.repair(repaired+loadDay, token.Whole())
	x.apply(EndLoad{id, "a", repaired})
	x.repair(repaired+2*loadDay, token.Whole())
	x.want("while one load runs", ended, false, repaired)
	if x.s.CheckGCBefore(x.table(), ended, token.Times{Plus: 1}) == nil {
		t.Error("the check accepts a horizon during a load")
	}

	x.apply(repairOf(2, ended, token.Whole()), EndLoad{id, "", ended}, EndRepair{RepairID{2}, true})
	x.apply(ResumePurging{until + 1})
	x.want("after a repair that overlapped the load", until+1, false, repaired)
	x.repair(until+1, arc(0, 100))
	x.want("after a repair of one range", until+1, false, repaired)
	x.repair(until+2, token.Whole())
	x.want("after a repair of all ranges", until+2, true, until+2)

	if again := must(t, x.s, EndLoad{id, "", until + 2}); again != x.s {
		t.Error("ending no load has changed the metadata")
	}
	x.apply(BeginLoad{id, "a", until + 2}, Truncate{Table: id, Millis: 1000 * (until + 2)})
	x.want("after TRUNCATE", until+2, false, 0)
	x.apply(BeginLoad{x.table().ID, "a", until + 2}, ddl.DropTable{Keyspace: "ks", Name: "t"})
	if x.s.Loads != nil {
		t.Errorf("a dropped table has the loads %v", x.s.Loads)
	}
}

func TestLoadIntoTableThatPurgesByAge(t *testing.T) {
	x := &loadStory{t, threeNodes(t, "1")}
	id := x.table().ID
	const grace = 10 * loadDay
	x.want("an old table", loadStart, true, loadStart-grace+PurgeMargin)
	x.apply(Truncate{Table: id, Millis: 1000 * loadStart})
	id = x.table().ID
	x.want("soon after TRUNCATE", loadStart+grace-loadHour, true, 0)
	x.want("when the first deletes can be purged", loadStart+grace+1, true, loadStart+1+PurgeMargin)
	x.want("long after TRUNCATE", loadStart+grace+2*loadHour, true, loadStart+3*loadHour)

	const ended = loadStart + grace/2
	const until = ended + LoadGraceMax
	x.apply(BeginLoad{id, "a", loadStart})
	x.want("during a long load", ended, false, 0)
	x.want("when a node that is behind may purge", loadStart+2*grace, false, loadStart+grace)
	x.apply(x.s.KeepingPurgeHorizon(gcMode("immediate"), ended), EndLoad{id, "a", ended})
	x.apply(ResumePurging{until - 1})
	x.want("until the end of the grace period is recorded", until, false, 0)
	x.apply(ResumePurging{until})
	x.want("after the grace period", until, true, until+PurgeMargin)
	x.apply(x.s.KeepingPurgeHorizon(gcMode("disabled"), until))
	x.want("after purging was disabled", until+loadDay, false, until)
}

// Replicas that have imported different snapshots get gc_grace_seconds for a repair, even if the table purges by age.
func TestLoadIntoReplicatedTableThatPurgesByAge(t *testing.T) {
	x := &loadStory{t, threeNodes(t, "3")}
	id := x.table().ID
	x.apply(gcMode("timeout"), BeginLoad{id, "a", loadStart}, EndLoad{id, "a", loadStart})
	if got := x.s.NextResumption(); got != loadStart+10*loadDay {
		t.Errorf("purging resumes %d seconds after the load", got-loadStart)
	}
	x.repair(loadStart+loadDay, token.Whole())
	if x.s.PurgingSuspended(id) || x.s.NextResumption() != Never {
		t.Error("a repair has not resumed purging")
	}
}

// The horizon from before a TRUNCATE must not hide that loaded tombstones were purged afterwards.
func TestAgeCheckAllowsForLowerHorizon(t *testing.T) {
	x := &loadStory{t, threeNodes(t, "1")}
	id := x.table().ID
	x.apply(gcMode("immediate"))
	x.apply(x.s.KeepingPurgeHorizon(gcMode("timeout"), loadStart), Truncate{Table: id, Millis: 1000 * loadStart})
	id = x.table().ID
	x.apply(BeginLoad{id, "a", loadStart}, EndLoad{id, "a", loadStart})
	x.want("during the restore", loadStart, false, 0)
	x.apply(ResumePurging{loadStart + loadDay})
	x.apply(x.s.KeepingPurgeHorizon(gcMode("disabled"), loadStart+loadDay))
	x.want("after purging was disabled", loadStart+loadDay, false, loadStart-9*loadDay)
}

// A table that has resumed by time must not rely on a repair that overlapped the load when it returns to the default.
func TestRepairModeAwaitsRepairAfterLoad(t *testing.T) {
	x := &loadStory{t, threeNodes(t, "3")}
	id := x.table().ID
	const loaded, altered = loadStart + loadDay, loadStart + 20*loadDay
	x.repair(loadStart, token.Whole())
	x.apply(gcMode("disabled"), BeginLoad{id, "a", loaded})
	x.repair(loaded, token.Whole())
	x.apply(EndLoad{id, "a", loaded}, ResumePurging{altered})
	x.apply(x.s.KeepingPurgeHorizon(gcMode("repair"), altered))
	x.want("before a repair", altered, false, loaded)
	x.repair(altered, token.Whole())
	x.want("after a repair", altered, true, altered)
}

// A table that purges by age accepts any backup while it is new, also if it has the ID from the backup's schema.cql.
func TestNewTableAcceptsOldData(t *testing.T) {
	const old = "ba1026fe-fd65-11e1-a38b-a3a53c094b19"
	for _, properties := range [][]ddl.Property{nil, {{Name: "id", Text: old}}} {
		x := &loadStory{t, threeNodes(t, "1")}
		x.apply(ddl.DropTable{Keyspace: "ks", Name: "t"}, ddl.CreateTable{Keyspace: "ks", Name: "t", KeyClauses: 1,
			ID: types.TimeUUIDFromMicros(loadStart*1e6, [8]byte{}), PartitionKey: []string{"k"},
			Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}, Properties: properties})
		x.want("a new table", loadStart+loadDay, true, 0)
		x.want("an old table", loadStart+20*loadDay, true, loadStart+10*loadDay+PurgeMargin)
	}
}

func TestLoadLimits(t *testing.T) {
	s := threeNodes(t, "3")
	id := schema.TableID{1}
	refused := func(s *State, c Change, words string) {
		t.Helper()
		if _, err := Apply(s, c); err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("%+v: got %v, want %q", c, err, words)
		}
	}
	refused(s, BeginLoad{id, "", 1}, "name of a load")
	refused(s, BeginLoad{schema.TableID{99}, "a", 1}, "does not exist")
	old := s.clone()
	old.Level = Level2
	refused(old, BeginLoad{id, "a", 1}, "needs feature level 3")
	if table := s.Schema.Table(id); old.RecordsLoads(table) || old.ImportableFrom(table, loadStart) != 0 {
		t.Error("loads are recorded or checked by age at level 2")
	}

	for i := range loadsMax {
		s = must(t, s, BeginLoad{id, fmt.Sprint(i), 1})
	}
	refused(s, BeginLoad{id, "one more", 1}, "ctl endload ks t")

	// The same command corrects a grace period that a wrong clock has set.
	s = must(t, must(t, s, EndLoad{id, "", 2 * loadStart}), EndLoad{id, "", loadStart})
	if l := s.LoadsOf(id); len(l.Running) > 0 || l.Until != loadStart+LoadGraceMax {
		t.Errorf("got %+v", l)
	}
}
