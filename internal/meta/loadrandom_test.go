package meta

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
	"helenus/internal/test/testenv"
)

// loadHistory is a random history of one table. Unlike the model of a restore, it changes the table's options and
// replication, has wrong clocks, and runs for months. It knows every tombstone that the table has had, and purges each
// as early as State allows.
type loadHistory struct {
	t     *testing.T
	rand  *rand.Rand
	s     *State
	now   int64
	steps []string

	emptied    int64 // when the table was created or truncated
	tombstones []heldTombstone
	purged     int64 // the greatest timestamp that was purged since emptied, in seconds
	highest    int64 // the highest purge horizon since emptied, or since the clocks were set
	skew       int64 // by which the clocks are wrong; now is what they show
	// behind is the State of a node that has missed a BeginLoad and what followed, or nil.
	behind *State
	// keepsDefaults is set if the table's options never change. The age check then has no exceptions; see
	// docs/design/tombstones.md.
	keepsDefaults bool
}

type heldTombstone struct {
	time int64
	// onOneReplica is set from its import until a repair has compared the replicas and succeeded.
	onOneReplica bool
	compared     bool // by the running repair
	missed       bool // it was imported while a node was behind, so that node does not have it
}

func (h *loadHistory) table() *schema.Table { return h.s.Schema.Find("ks", "t") }

func (h *loadHistory) commit(c Change) {
	h.steps = append(h.steps, fmt.Sprintf("at %d: %s %v", h.now-loadStart, c.Kind(), c))
	h.s = must(h.t, h.s, KeepingPurgeHorizon(c, h.now))
	switch c.(type) {
	case BeginLoad, EndLoad, ResumePurging:
	default:
		h.behind = nil // nothing allows for a node that misses a change of the options
	}
}

func (h *loadHistory) failf(format string, args ...any) {
	h.t.Fatalf("%s, after\n%s", fmt.Sprintf(format, args...), strings.Join(h.steps, "\n"))
}

func oneOf[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func (h *loadHistory) step() {
	id, name := h.table().ID, oneOf(h.rand, "a", "a", "b")
	kind := h.rand.IntN(19)
	if h.keepsDefaults && kind >= 3 && kind <= 5 {
		return
	}
	switch kind {
	case 0, 1, 2:
		h.now += oneOf[int64](h.rand, 60, 2*loadHour, 13*loadHour, 10*loadDay, 11*loadDay)
		h.commit(ResumePurging{h.now})
	case 3, 4:
		h.commit(gcMode(oneOf(h.rand, "repair", "repair", "timeout", "immediate", "disabled", "loading")))
	case 5:
		grace := ddl.Property{Name: "gc_grace_seconds", Text: oneOf(h.rand, "0", "7200", "864000")}
		h.commit(ddl.AlterTableOptions{Keyspace: "ks", Table: "t", Properties: []ddl.Property{grace}})
	case 6:
		h.commit(Truncate{Table: h.table().FirstID(), Millis: 1000 * h.now})
		h.emptied = h.now
		h.tombstones = nil
		h.purged = 0
		h.highest = 0
	case 7, 8:
		h.importTombstone(name)
	case 9:
		h.importTombstone(name)
		h.commit(EndLoad{id, "", h.now})
	case 10:
		if _, isRunning := h.s.PurgePolicyOf(id).RunningLoad(name); isRunning {
			h.commit(EndLoad{id, name, h.now})
		}
	case 11:
		// With a short grace period, the age check does not allow for the deletes of the first hour.
		if h.now > h.emptied+PurgeMargin || h.keepsDefaults {
			h.steps = append(h.steps, "a client deletes")
			h.tombstones = append(h.tombstones, heldTombstone{time: h.now})
		}
	case 12:
		h.replicate(oneOf(h.rand, "1", "3"))
	case 13:
		h.missBeginLoad(name)
	case 14:
		h.skewClocks()
	case 15:
		h.repairWithWrongClock()
	default:
		h.advanceRepair()
	}
}

// missBeginLoad begins a load that one node does not hear of.
func (h *loadHistory) missBeginLoad(name string) {
	// With a short grace period, the age check of a table's first restore does not allow for such a node.
	isAllowedFor := h.keepsDefaults || importableFrom(h.s, h.table(), h.now) > 0
	if h.behind == nil && isAllowedFor {
		h.steps = append(h.steps, "a node falls behind")
		h.behind = h.s
	}
	h.importTombstone(name)
}

// skewClocks makes the clocks of a table that waits for repairs as wrong as the fault model allows. A table that purges
// by age has a smaller margin.
func (h *loadHistory) skewClocks() {
	if h.keepsDefaults && h.s.PurgePolicy(h.table()).WaitsForRepair() {
		skew := oneOf[int64](h.rand, -clockError, 0, clockError)
		h.steps = append(h.steps, fmt.Sprint("the clocks are off by ", skew))
		h.now += skew - h.skew
		h.skew = skew
		h.highest = 0
		h.commit(DiscardRepairTimes{h.now})
	}
}

// repairWithWrongClock runs a repair on a node whose clock is a month ahead, and discards its time. That lifts the caps
// of loads too early, so it does nothing if there are any.
func (h *loadHistory) repairWithWrongClock() {
	if len(h.s.Repairs) > 0 || len(h.s.PurgePolicy(h.table()).record().Caps) > 0 {
		return
	}
	h.now += 30 * loadDay
	h.advanceRepair()
	h.advanceRepair()
	h.now -= 30 * loadDay
	h.commit(DiscardRepairTimes{h.now})
}

// importTombstone adds a tombstone to one replica, whatever the age check says.
func (h *loadHistory) importTombstone(name string) {
	time := h.now - oneOf[int64](h.rand, 60, 3*loadHour, 5*loadDay, 100*loadDay)
	if h.s.PurgePolicy(h.table()).RecordsLoads() {
		h.commit(BeginLoad{h.table().ID, name, h.now, time})
	}
	if !h.s.PurgePolicy(h.table()).Protects(time, h.now) {
		h.failf("the load is not protected")
	}
	h.steps = append(h.steps, fmt.Sprint("a tombstone is imported from ", time-loadStart))
	h.tombstones = append(h.tombstones,
		heldTombstone{time: time, onOneReplica: h.s.NeedsRepair("ks"), missed: h.behind != nil})
}

func (h *loadHistory) replicate(factor string) {
	h.commit(ddl.AlterKeyspace{Name: "ks", Properties: replication(factor)})
	if len(h.s.Altered) == 0 {
		return
	}
	h.commit(BeginReplication{})
	began := h.s.Movement.Began
	for len(h.s.Movement.Waits) > 0 {
		h.commit(Copied{Movement: began, Host: h.s.Movement.Waits[0]})
	}
	h.commit(EndMovement{Movement: h.s.ReadersEpoch})
	for _, l := range h.s.Leftovers {
		h.commit(Cleaned{Host: l.Host, Epoch: h.s.Epoch})
	}
	for i := range h.tombstones {
		h.tombstones[i].onOneReplica = false // there is or was only one
	}
}

// advanceRepair begins a repair, or lets the running one succeed.
func (h *loadHistory) advanceRepair() {
	if len(h.s.Repairs) == 0 {
		h.commit(repairOfTable(h.table(), h.now))
		for i := range h.tombstones {
			h.tombstones[i].compared = true
		}
		return
	}
	h.commit(EndRepair{RepairID{1}, true})
	for i, x := range h.tombstones {
		h.tombstones[i].onOneReplica = x.onOneReplica && !x.compared
	}
}

// purgeAndCheck purges what it may, and checks that no deleted row can return.
func (h *loadHistory) purgeAndCheck() {
	t := h.table()
	horizon := h.s.PurgePolicy(t).Horizon(h.now)
	if err := h.s.PurgePolicy(t).CheckHorizon(h.now, horizon); err != nil {
		h.failf("%v", err)
	}
	var kept []heldTombstone
	for _, x := range h.tombstones {
		if h.behind != nil && !x.missed && x.time < h.behind.PurgePolicy(t).Horizon(h.now).Most() {
			h.purged = max(h.purged, x.time)
		}
		switch {
		case x.time >= horizon.Most():
			kept = append(kept, x)
		case x.onOneReplica && h.s.PurgePolicy(t).Mode() == schema.GCRepair:
			h.failf("the tombstone from %d is purged before a repair has spread it", x.time-loadStart)
		default:
			h.purged = max(h.purged, x.time)
		}
	}
	h.tombstones = kept
	if from := importableFrom(h.s, t, h.now); from <= h.purged && h.purged > 0 {
		h.failf("rows are accepted that the purged tombstone from %d has deleted", h.purged-loadStart)
	}
	highest := h.s.PurgePolicy(t).highestHorizon(h.now)
	if highest < max(h.highest, horizon.Most()) {
		h.failf("the highest horizon is %d, after %d, and the horizon is %d", highest, h.highest, horizon.Most())
	}
	h.highest = max(h.highest, horizon.Most())
}

// publish replaces the table by one that ctl restore has filled.
func (h *loadHistory) publish() {
	restored := *h.table()
	restored.SetID(schema.TableID{1})
	keyspaces := []*schema.Keyspace{h.s.Schema.Keyspaces["ks"].WithTable(restored.Finish())}
	h.commit(Stage{Job: SetJob{Job: Job{Kind: "restore"}}, Keyspaces: keyspaces, Planned: h.s.Epoch})
	h.commit(Truncate{Table: restored.ID, Millis: 1000 * h.now})
	keyspaces = []*schema.Keyspace{keyspaces[0].WithTable(h.s.Schema.Current(restored.ID))}
	h.commit(Publish{Job: SetJob{Job: Job{Kind: "restore"}, Was: h.s.Job("restore").Changed}, Keyspaces: keyspaces,
		Millis: 1000 * h.now})
	h.tombstones = []heldTombstone{{time: h.now - 100*loadDay}}
	h.purged = h.now - loadHour // by the table that was backed up
}

// TestRandomLoadHistories checks three things. The age check refuses every row whose tombstone is purged. A table that
// waits for repairs purges no tombstone that only one replica has imported. And every table purges again in the end.
func TestRandomLoadHistories(t *testing.T) {
	testenv.Slow(t)
	for _, origin := range []string{"truncated", "restored"} {
		t.Run(origin, func(t *testing.T) {
			starts := []*State{threeNodes(t, "1"), threeNodes(t, "3")}
			for seed := range uint64(3000) {
				h := &loadHistory{t: t, rand: rand.New(rand.NewPCG(seed, 0)), s: starts[seed%2], now: loadStart,
					emptied: loadStart, keepsDefaults: seed%3 == 0}
				h.run(origin)
			}
		})
	}
}

func (h *loadHistory) run(origin string) {
	if origin == "restored" {
		h.commit(ddl.DropTable{Keyspace: "ks", Name: "t"})
		h.commit(ddl.CreateTable{Keyspace: "ks", Name: "t", ID: schema.TableID{2}, KeyClauses: 1,
			PartitionKey: []string{"k"}, Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)}}})
		h.publish()
	} else {
		h.commit(Truncate{Table: h.table().ID, Millis: 1000 * h.now})
	}
	for range 40 {
		h.purgeAndCheck()
		h.step()
	}
	h.commit(gcMode("repair"))
	h.commit(EndLoad{h.table().ID, "", h.now})
	for range 6 {
		h.now += 11 * loadDay
		h.commit(ResumePurging{h.now})
		h.advanceRepair()
		h.purgeAndCheck()
	}
	if len(h.tombstones) > 0 {
		h.failf("the tombstones %v are never purged", h.tombstones)
	}
}
