package meta

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
)

// loadHistory is a random history of one table. Unlike the model of a restore, it changes the table's options and
// replication, and runs for months. It knows every tombstone that the table has had, and purges each as early as State
// allows.
type loadHistory struct {
	t     *testing.T
	rand  *rand.Rand
	s     *State
	now   int64
	steps []string

	emptied    int64 // when the table was created or truncated
	tombstones []heldTombstone
	purged     int64 // the time of the newest tombstone that was purged since emptied
}

type heldTombstone struct {
	time int64
	// onOneReplica is set from its import until a repair has compared the replicas and succeeded.
	onOneReplica bool
	compared     bool // by the running repair
}

func (h *loadHistory) table() *schema.Table { return h.s.Schema.Find("ks", "t") }

func (h *loadHistory) commit(c Change) {
	h.steps = append(h.steps, fmt.Sprintf("at %d: %s %v", h.now-loadStart, c.Kind(), c))
	h.s = must(h.t, h.s, h.s.KeepingPurgeHorizon(c, h.now))
}

func (h *loadHistory) failf(format string, args ...any) {
	h.t.Fatalf("%s, after\n%s", fmt.Sprintf(format, args...), strings.Join(h.steps, "\n"))
}

func oneOf[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func (h *loadHistory) step() {
	id, name := h.table().ID, oneOf(h.rand, "a", "a", "b")
	switch h.rand.IntN(16) {
	case 0, 1, 2:
		h.now += oneOf[int64](h.rand, 60, 2*loadHour, 13*loadHour, 11*loadDay)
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
	case 7, 8:
		h.importTombstone(name)
	case 9:
		h.importTombstone(name)
		h.commit(EndLoad{id, "", h.now})
	case 10:
		if h.s.LoadsOf(id).Find(name) != nil {
			h.commit(EndLoad{id, name, h.now})
		}
	case 11:
		// The age check does not allow for the deletes of the first hour; see docs/design/tombstones.md.
		if h.now > h.emptied+PurgeMargin {
			h.steps = append(h.steps, "a client deletes")
			h.tombstones = append(h.tombstones, heldTombstone{time: h.now})
		}
	case 12:
		h.replicate(oneOf(h.rand, "1", "3"))
	default:
		h.advanceRepair()
	}
}

// importTombstone adds an old tombstone to one replica, whatever the age check says.
func (h *loadHistory) importTombstone(name string) {
	if h.s.RecordsLoads(h.table()) {
		h.commit(BeginLoad{h.table().ID, name, h.now})
	}
	time := h.now - oneOf[int64](h.rand, 60, 3*loadHour, 100*loadDay)
	h.steps = append(h.steps, fmt.Sprint("a tombstone is imported from ", time-loadStart))
	h.tombstones = append(h.tombstones, heldTombstone{time: time, onOneReplica: h.s.NeedsRepair("ks")})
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
		repair := repairOf(1, h.now, token.Whole())
		repair.Repair.Tables = []schema.TableID{h.table().ID}
		h.commit(repair)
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
	horizon := h.s.GCBefore(t, h.now)
	if err := h.s.CheckGCBefore(t, h.now, horizon); err != nil {
		h.failf("%v", err)
	}
	var kept []heldTombstone
	for _, x := range h.tombstones {
		switch {
		case x.time >= horizon.Most():
			kept = append(kept, x)
		case x.onOneReplica && h.s.GCMode(t) == schema.GCRepair:
			h.failf("the tombstone from %d is purged before a repair has spread it", x.time-loadStart)
		default:
			h.purged = max(h.purged, x.time)
		}
	}
	h.tombstones = kept
	if from := h.s.ImportableFrom(t, h.now); from < h.purged {
		h.failf("rows are accepted that the purged tombstone from %d has deleted", h.purged-loadStart)
	}
}

// publish replaces the table by one that ctl restore has filled.
func (h *loadHistory) publish() {
	restored := *h.table()
	restored.SetID(schema.TableID{2})
	keyspaces := []*schema.Keyspace{h.s.Schema.Keyspaces["ks"].WithTable(restored.Finish())}
	h.commit(Stage{Job: SetJob{Job: Job{Kind: "restore"}}, Keyspaces: keyspaces, Planned: h.s.Epoch})
	h.commit(Truncate{Table: restored.ID, Millis: 1000 * h.now})
	restored.SetID(h.s.Schema.Current(restored.ID).ID) // keyspaces points to it
	h.commit(Publish{Job: SetJob{Job: Job{Kind: "restore"}, Was: h.s.Job("restore").Changed}, Keyspaces: keyspaces,
		Millis: 1000 * h.now})
	h.tombstones = []heldTombstone{{time: h.now - 100*loadDay}}
}

// TestRandomLoadHistories checks three things. The age check refuses every row whose tombstone is purged. A table that
// waits for repairs purges no tombstone that only one replica has imported. And every table purges again in the end.
func TestRandomLoadHistories(t *testing.T) {
	for _, origin := range []string{"truncated", "restored"} {
		t.Run(origin, func(t *testing.T) {
			starts := []*State{threeNodes(t, "1"), threeNodes(t, "3")}
			for seed := range uint64(500) {
				h := &loadHistory{t: t, rand: rand.New(rand.NewPCG(seed, 0)), s: starts[seed%2], now: loadStart,
					emptied: loadStart}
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
