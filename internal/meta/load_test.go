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

// importableFrom returns the first result of PurgePolicy.Importable.
func importableFrom(s *State, t *schema.Table, now int64) int64 {
	from, _ := s.PurgePolicy(t).Importable(now)
	return from
}

func (x *loadStory) want(what string, now int64, purges bool, wantFrom int64) {
	x.t.Helper()
	horizon := x.s.PurgePolicy(x.table()).Horizon(now)
	if from := importableFrom(x.s, x.table(), now); (horizon.Most() > 0) != purges || from != wantFrom {
		x.t.Errorf("%s: purges before %d and accepts data from %d, want %t and %d", what, horizon.Most(), from, purges,
			wantFrom)
	}
	if err := x.s.PurgePolicy(x.table()).CheckHorizon(now, horizon); err != nil {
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
	const released, grace = repaired - PurgeMargin, 10 * loadDay
	x.want("before the load", repaired, true, repaired-grace+PurgeMargin)

	x.apply(BeginLoad{id, "a", repaired, 0}, BeginLoad{id, "b", repaired, 0})
	x.repair(repaired+loadDay, token.Whole())
	x.apply(EndLoad{id, "a", repaired})
	x.repair(repaired+2*loadDay, token.Whole())
	x.want("while one load runs", ended, false, released)
	if x.s.PurgePolicy(x.table()).CheckHorizon(ended, token.Times{Plus: 1}) == nil {
		t.Error("the check accepts a horizon during a load")
	}

	x.apply(repairOf(2, ended, token.Whole()), EndLoad{id, "", ended}, EndRepair{RepairID{2}, true})
	x.apply(ResumePurging{until + 1})
	x.want("after a repair that overlapped the load", until+1, false, released)
	x.repair(until+1, arc(0, 100))
	x.want("after a repair of one range", until+1, false, released)
	x.repair(until+2, token.Whole())
	x.want("after a repair of all ranges", until+2, true, until+2-grace+PurgeMargin)

	if again := must(t, x.s, EndLoad{id, "", until + 2}); again != x.s {
		t.Error("ending no load has changed the metadata")
	}
	x.apply(BeginLoad{id, "a", until + 2, 0}, Truncate{Table: id, Millis: 1000 * (until + 2)})
	x.want("after TRUNCATE", until+2, false, 0)
	x.apply(BeginLoad{x.table().ID, "a", until + 2, 0}, ddl.DropTable{Keyspace: "ks", Name: "t"})
	if x.s.PurgeRecords != nil {
		t.Errorf("a dropped table has the loads %v", x.s.PurgeRecords)
	}
}

func TestLoadIntoTableThatPurgesByAge(t *testing.T) {
	x := &loadStory{t, threeNodes(t, "1")}
	id := x.table().ID
	const grace = 10 * loadDay
	x.want("an old table", loadStart, true, loadStart-grace+PurgeMargin)
	x.apply(Truncate{Table: id, Millis: 1000 * loadStart})
	id = x.table().ID
	x.want("soon after TRUNCATE", loadStart+grace-2*loadHour, true, 0)
	x.want("when the first deletes can be purged", loadStart+grace+1, true, loadStart+1+PurgeMargin)
	x.want("long after TRUNCATE", loadStart+grace+2*loadHour, true, loadStart+3*loadHour)

	const ended = loadStart + grace/2
	const until = ended + LoadGraceMax
	x.apply(BeginLoad{id, "a", loadStart, 0})
	x.want("during a long load", ended, false, 0)
	x.want("when a node that is behind may purge", loadStart+2*grace, false, loadStart+grace+PurgeMargin)
	x.apply(KeepingPurgeHorizon(gcMode("immediate"), ended), EndLoad{id, "a", ended})
	x.apply(ResumePurging{until - 1})
	x.want("until the end of the grace period is recorded", until, false, 0)
	x.apply(ResumePurging{until})
	x.want("after the grace period", until, true, until)
	x.apply(KeepingPurgeHorizon(gcMode("disabled"), until))
	x.want("after purging was disabled", until+loadDay, false, until)
}

// A table without a grace period accepts its first restore however long that takes, also if its options change.
func TestLongFirstRestore(t *testing.T) {
	x := &loadStory{t, threeNodes(t, "1")}
	x.apply(gcMode("immediate"), Truncate{Table: x.table().ID, Millis: 1000 * loadStart})
	for now := int64(loadStart + 60); now < loadStart+6*loadHour; now += 600 {
		x.apply(BeginLoad{x.table().ID, "a", now, 1})
		x.want("during the restore", now, false, 0)
	}
	x.apply(KeepingPurgeHorizon(gcMode("timeout"), loadStart+6*loadHour))
	x.want("after an ALTER", loadStart+6*loadHour, false, 0)
}

// A table that purges nothing goes on accepting a restore, however long the pause between its commands.
func TestRestoreWhilePurgingIsDisabled(t *testing.T) {
	x := &loadStory{t, threeNodes(t, "1")}
	x.apply(Truncate{Table: x.table().ID, Millis: 1000 * loadStart})
	x.apply(BeginLoad{x.table().ID, "a", loadStart, 1}, EndLoad{x.table().ID, "a", loadStart})
	x.apply(KeepingPurgeHorizon(gcMode("disabled"), loadStart), ResumePurging{loadStart + 20*loadDay})
	x.want("weeks later", loadStart+20*loadDay, false, 0)
}

// Replicas that have imported different snapshots get gc_grace_seconds for a repair, even if the table purges by age.
func TestLoadIntoReplicatedTableThatPurgesByAge(t *testing.T) {
	x := &loadStory{t, threeNodes(t, "3")}
	id := x.table().ID
	x.apply(gcMode("timeout"), BeginLoad{id, "a", loadStart, 0}, EndLoad{id, "a", loadStart})
	if got := x.s.NextResumption(); got != loadStart+10*loadDay {
		t.Errorf("purging resumes %d seconds after the load", got-loadStart)
	}
	x.repair(loadStart+loadDay, token.Whole())
	if x.s.PurgePolicyOf(id).SuspendedAt() != 0 || x.s.NextResumption() != Never {
		t.Error("a repair has not resumed purging")
	}
}

// The horizon from before a TRUNCATE must not hide that loaded tombstones were purged afterwards.
func TestAgeCheckAllowsForLowerHorizon(t *testing.T) {
	x := &loadStory{t, threeNodes(t, "1")}
	id := x.table().ID
	x.apply(gcMode("immediate"))
	x.apply(KeepingPurgeHorizon(gcMode("timeout"), loadStart), Truncate{Table: id, Millis: 1000 * loadStart})
	id = x.table().ID
	x.apply(BeginLoad{id, "a", loadStart, 0}, EndLoad{id, "a", loadStart})
	x.want("during the restore", loadStart, false, 0)
	x.apply(ResumePurging{loadStart + loadDay})
	x.apply(KeepingPurgeHorizon(gcMode("disabled"), loadStart+loadDay))
	x.want("after purging was disabled", loadStart+loadDay, false, loadStart-9*loadDay+PurgeMargin)
}

// A table that has resumed by time must not rely on a repair that overlapped the load when it returns to the default.
func TestRepairModeAwaitsRepairAfterLoad(t *testing.T) {
	x := &loadStory{t, threeNodes(t, "3")}
	id := x.table().ID
	const loaded, altered = loadStart + loadDay, loadStart + 20*loadDay
	x.repair(loadStart, token.Whole())
	x.apply(gcMode("timeout"), BeginLoad{id, "a", loaded, 0})
	x.repair(loaded, token.Whole())
	x.apply(EndLoad{id, "a", loaded}, ResumePurging{altered})
	x.apply(KeepingPurgeHorizon(gcMode("repair"), altered))
	x.want("before a repair", altered, false, altered-10*loadDay+PurgeMargin)
	x.repair(altered, token.Whole())
	x.want("after a repair", altered, true, altered-10*loadDay+PurgeMargin)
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

// A snapshot from before a migration may have rows whose tombstones Cassandra has purged since.
func TestMigratedTableRefusesOlderData(t *testing.T) {
	const loaded = loadStart + loadDay

	for _, factor := range []string{"1", "3"} {
		x := &loadStory{t, threeNodes(t, factor)}
		x.apply(Truncate{Table: x.table().FirstID(), Millis: 1000 * loadStart})
		x.apply(KeepingPurgeHorizon(gcMode("loading"), loadStart))
		x.want("during the migration", loaded, false, 0)

		x.apply(KeepingPurgeHorizon(gcMode("repair"), loaded))
		x.want("after the migration", loaded+loadHour, false, loaded)
	}
}

// inRepairedTable returns a table with a short grace period, whose last repair was at loadStart.
func inRepairedTable(t *testing.T) *loadStory {
	x := &loadStory{t, threeNodes(t, "3")}
	grace := ddl.Property{Name: "gc_grace_seconds", Text: "3600"}
	x.apply(ddl.AlterTableOptions{Keyspace: "ks", Table: "t", Properties: []ddl.Property{grace}})
	x.repair(loadStart-9*loadDay, token.Whole())
	x.repair(loadStart, token.Whole())
	return x
}

func (x *loadStory) wantHorizon(what string, now, want int64) {
	x.t.Helper()
	if got := x.s.PurgePolicy(x.table()).Horizon(now).Most(); got != want {
		x.t.Errorf("%s: the horizon is %d, want %d", what, got, want)
	}
}

func TestWhichLoadsAreFresh(t *testing.T) {
	const now = loadStart + 3*loadDay
	for _, c := range []struct {
		grace       string
		oldest, cap int64
	}{
		{"3600", now - loadDay, now - loadDay - PurgeMargin},
		{"3600", now - loadDay - 1, suspended},
		{"3600", 0, suspended},
		{"172800", now - 2*loadDay, now - 2*loadDay - PurgeMargin},
		{"172800", now - 2*loadDay - 1, suspended},
		{"864000", now - 9*loadDay, suspended}, // the table has purged further with its earlier option
	} {
		x := inRepairedTable(t)
		grace := ddl.Property{Name: "gc_grace_seconds", Text: c.grace}
		alter := ddl.AlterTableOptions{Keyspace: "ks", Table: "t", Properties: []ddl.Property{grace}}
		x.apply(KeepingPurgeHorizon(alter, loadStart), BeginLoad{x.table().ID, "a", now, c.oldest})
		// It stays fresh however long it takes.
		x.apply(BeginLoad{x.table().ID, "a", now + 20*loadDay, c.oldest})
		if l, _ := x.s.PurgePolicy(x.table()).RunningLoad("a"); l.Cap != c.cap {
			t.Errorf("%+v: the cap is %d", c, l.Cap)
		}
	}
}

// Each hour has a load, and a repair that is in progress during the next load.
func TestHourlyFreshLoadsLetPurgingAdvance(t *testing.T) {
	x := inRepairedTable(t)
	id := x.table().ID
	for hour := range int64(48) {
		now := loadStart + (hour+1)*loadHour
		if from := importableFrom(x.s, x.table(), now); from > now-600 {
			t.Fatalf("hour %d: SSTables that are ten minutes old are refused", hour)
		}
		x.apply(repairOf(1, now-60, token.Whole()), BeginLoad{id, "a", now, now - 600}, EndRepair{RepairID{1}, true})
		x.apply(EndLoad{id, "a", now + 60})
		if hour >= 2 {
			x.wantHorizon(fmt.Sprint("hour ", hour), now+60, now-loadHour-600-PurgeMargin)
		}
	}
}

// A fresh load does not prolong a suspension, and its cap outlasts that suspension.
func TestFreshLoadDuringSuspension(t *testing.T) {
	x := inRepairedTable(t)
	id := x.table().ID
	const fresh = loadStart + 2*loadHour
	x.apply(BeginLoad{id, "old", loadStart, 0}, EndLoad{id, "old", loadStart})
	x.apply(BeginLoad{id, "fresh", fresh, fresh - 60}, EndLoad{id, "fresh", fresh + 5*loadHour})
	x.wantHorizon("before a repair", fresh+6*loadHour, 0)
	if got := x.s.PurgePolicyOf(id).SuspendedAt(); got != loadStart {
		t.Errorf("purging is suspended since %d", got)
	}
	x.repair(fresh+6*loadHour, token.Whole())
	x.wantHorizon("within the fresh load's grace period", fresh+6*loadHour, fresh-60-PurgeMargin)
	if got := x.s.PurgePolicyOf(id).SuspendedAt(); got != 0 {
		t.Errorf("purging is still suspended, since %d", got)
	}
	x.repair(fresh+7*loadHour, token.Whole())
	x.wantHorizon("after it", fresh+7*loadHour, fresh+6*loadHour)
}

// While no repair succeeds, the caps of regular loads must not make the metadata grow without limit.
func TestCapsAreLimited(t *testing.T) {
	x := inRepairedTable(t)
	s, id := x.s, x.table().ID
	const loads = 3 * loadsMax
	for i := range int64(loads) {
		now := loadStart + i*loadHour
		s = must(t, must(t, s, BeginLoad{id, "a", now, now}), EndLoad{id, "a", now})
	}
	checkState(t, s)
	caps := s.PurgePolicyOf(id).record().Caps
	first, last := LoadCap{loadStart - PurgeMargin, loadStart + loadHour}, caps[len(caps)-1]
	if len(caps) != loadsMax || caps[0] != first || last.Until != loadStart+loads*loadHour {
		t.Errorf("got %d caps, from %+v to %+v", len(caps), caps[0], last)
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
	refused(s, BeginLoad{id, "", 1, 0}, "name of a load")
	refused(s, BeginLoad{schema.TableID{99}, "a", 1, 0}, "does not exist")

	for i := range loadsMax {
		s = must(t, s, BeginLoad{id, fmt.Sprint(i), 1, 0})
	}
	refused(s, BeginLoad{id, "one more", 1, 0}, "ctl endload ks t")

	// The same command corrects a grace period that a wrong clock has set.
	s = must(t, must(t, s, EndLoad{id, "", 2 * loadStart}), EndLoad{id, "", loadStart})
	if l := s.PurgePolicyOf(id).record(); len(l.Running) > 0 || l.Caps[0].Until != loadStart+LoadGraceMax {
		t.Errorf("got %+v", l)
	}
}

// The proposer of an EndLoad has read its clock, and then paused while the same load was resumed on another node.
func TestDelayedEndLoadShortensNoGracePeriod(t *testing.T) {
	x := &loadStory{t, threeNodes(t, "3")}
	id := x.table().ID
	const resumed = loadStart + 5*loadHour
	x.apply(BeginLoad{id, "a", loadStart, 0}, BeginLoad{id, "a", resumed, 0}, EndLoad{id, "a", loadStart})
	if !x.s.PurgePolicy(x.table()).Protects(0, resumed+LoadGraceMax-1) {
		t.Error("the grace period is counted from before the load's last activity")
	}

	x.apply(BeginLoad{id, "b", loadStart, loadStart}, EndLoad{id, "b", loadStart})
	if !x.s.PurgePolicy(x.table()).Protects(0, resumed+LoadGraceMax-1) {
		t.Error("the end of another load has shortened the grace period")
	}
}

// A cap stays on record until a repair lifts it, but that repair may already be running, and miss data that is added
// now.
func TestExpiredCapProtectsNoFurtherData(t *testing.T) {
	x := &loadStory{t, threeNodes(t, "3")}
	id := x.table().ID
	x.apply(BeginLoad{id, "a", loadStart, 0}, EndLoad{id, "a", loadStart})
	p := x.s.PurgePolicy(x.table())
	const until = loadStart + LoadGraceMax
	if during, after := p.Protects(0, until-1), p.Protects(0, until); !during || after {
		t.Errorf("got %t during the grace period and %t after it, want true and false", during, after)
	}
}
