package paxos

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

const day = int64(24 * 3600)

// history is a random history of one partition whose rounds carry all earlier cells forward, and are never applied
// except by repairs. Clocks jump at any time, discards come late or never, and nodes have old metadata.
type history struct {
	t      *testing.T
	rand   *rand.Rand
	table  *schema.Table
	states []*meta.State // the last one is current
	now    int64         // what the clocks show, in Unix seconds
	skew   int64         // by which the clocks are wrong, unless hasFarJumps
	// hasFarJumps is set if clocks may be wrong by more than the fault model allows. A round may then keep cells whose
	// tombstones were purged before a discard.
	hasFarJumps bool
	planned     meta.Epoch // the least epoch of the nodes that handle the newest round
	cells       []writtenCell
}

// writtenCell is the cell that a round has added.
type writtenCell struct {
	time     int64
	finished bool // a repair has put it into the tables
	released bool // its tombstone may have been purged
	dropped  bool // a later round has left it out
}

func (h *history) state() *meta.State { return h.states[len(h.states)-1] }

// stateSince returns the metadata of a node that has applied an epoch.
func (h *history) stateSince(e meta.Epoch) *meta.State {
	s := h.states[max(0, len(h.states)-1-h.rand.IntN(4))]
	if s.Epoch < e {
		return h.state()
	}
	return s
}

func (h *history) apply(c meta.Change) {
	s := *h.state()
	s.Level = meta.CurrentLevel // it has no members to derive that from
	next, err := meta.Apply(&s, c)
	must(h.t, err)
	h.states = append(h.states, next)
}

// beginRepair finishes the round if it has a cell from before the repair's time.
func (h *history) beginRepair() {
	running := *h.state()
	running.Epoch++
	running.Repairs = []meta.Repair{{ID: meta.RepairID{1}, Tables: []schema.TableID{h.table.ID},
		Ranges: []token.Range{token.Whole()}, Before: h.now - 10, AllReplicas: true}}
	h.states = append(h.states, &running)
	for i := range h.cells {
		c := &h.cells[i]
		c.finished = c.finished || c.time < h.now-10
	}
}

// keeps reports whether a node with the metadata s leaves a cell in the newest round.
func (h *history) keeps(s *meta.State, c writtenCell) bool {
	var b row.Builder
	b.Reset()
	must(h.t, rowtest.ParseInto(&b, h.table, fmt.Sprintf("partition a\nrow v=1@%d", c.time*1e6)))
	kept := replica.WithoutRepairedCells(s, h.table.ID, []byte("a"), only(b.Finish(nil)))
	return !c.dropped && replica.OldestIn(s, h.table.ID, kept) == c.time*1e6
}

// write runs a round whose coordinator may have old metadata.
func (h *history) write() {
	s := h.state()
	m := Proposal{Epoch: h.stateSince(0).Epoch, Table: h.table.ID, Key: []byte("a"), Newest: h.now * 1e6}
	if m.checkRepairs(s) != nil {
		if s.FutureRepairTime(h.now) == 0 || !h.hasFarJumps {
			h.t.Fatal("a round is rejected although no repair time is in the future")
		}
		return
	}
	for i, c := range h.cells {
		h.cells[i].dropped = !h.keeps(s, c)
	}
	h.cells = append(h.cells, writtenCell{time: h.now})
	h.planned = m.Epoch
	if h.hasFarJumps { // a node that has yet to hear of a discard would leave the new cell out
		h.planned = s.Epoch
	}
}

func (h *history) step() {
	span := 1 + h.rand.Int64N(30*day)>>h.rand.IntN(12)
	switch h.rand.IntN(8) {
	case 0, 1:
		h.now += span
	case 2:
		if h.hasFarJumps {
			h.now -= span
			break
		}
		skew := (h.rand.Int64N(3) - 1) * meta.PurgeMargin / 2
		h.now += skew - h.skew
		h.skew = skew
	case 3:
		h.apply(meta.DiscardRepairTimes{Now: h.now})
	case 4, 5:
		h.write()
	default:
		if len(h.state().Repairs) == 0 {
			h.beginRepair()
		} else {
			h.apply(meta.EndRepair{ID: meta.RepairID{1}, Success: true})
		}
	}
}

func (h *history) check() {
	purged := h.state().PurgePolicy(h.table).Horizon(h.now).Most()
	for i := range h.cells {
		c := &h.cells[i]
		c.released = c.released || c.time < purged
		if c.released && !h.hasFarJumps && h.keeps(h.state(), *c) {
			h.t.Fatal("a round has a cell whose tombstone may be purged")
		}
		if !c.finished && !h.keeps(h.stateSince(h.planned), *c) {
			h.t.Fatal("a round has lost a cell that no repair has seen")
		}
	}
}

// A round must lose the cells whose tombstones may have been purged, and no others that the tables may lack.
func TestRandomRoundHistories(t *testing.T) {
	a, table := newAcceptor(t)
	for seed := range uint64(1000) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := &history{t: t, rand: rand.New(rand.NewPCG(seed, 0)), table: table, now: 20_000 * day,
				states: []*meta.State{a.opts.States.State()}, hasFarJumps: seed%2 == 0}
			for range 50 {
				h.step()
				h.check()
			}
		})
	}
}

// A statement that races with the DROP of a column can write it afterwards. That cell is visible once the column is added
// again, so the same rule must apply to it as to the others.
func TestOldCellsBesideDroppedColumn(t *testing.T) {
	const (
		dropped = 19_000 * day
		old     = 19_500 * day
		now     = 20_000 * day
	)
	cell := func(column string, second int64) string { return fmt.Sprintf(" %s=1@%d", column, second*1e6) }
	for _, c := range []struct{ written, kept string }{
		{cell("v", old) + cell("w", now), cell("w", now)},
		{cell("v", now) + cell("w", old), cell("v", now)},
	} {
		a, table := newAcceptor(t)
		h := &history{t: t, table: table, now: now, states: []*meta.State{a.opts.States.State()}}
		h.apply(ddl.AddColumns{Keyspace: "ks", Table: "t",
			Columns: []ddl.ColumnDef{{Name: "w", Type: types.Native(types.Int)}}})
		withColumn := h.state().Schema.Table(table.ID)
		update := func(cells string) []byte {
			var b row.Builder
			b.Reset()
			must(t, rowtest.ParseInto(&b, withColumn, "partition a\nrow"+cells))
			return only(b.Finish(nil))
		}
		text := func(update []byte) string {
			var u row.Update
			must(t, u.Reset(update, withColumn, h.state().Partitioner))
			out, err := rowtest.Print(nil, withColumn, &u)
			must(t, err)
			return string(out)
		}
		written := update(c.written)
		h.apply(ddl.DropColumns{Keyspace: "ks", Table: "t", Names: []string{"w"}, Micros: dropped * 1e6})
		h.beginRepair()
		h.apply(meta.EndRepair{ID: meta.RepairID{1}, Success: true})

		got := text(replica.WithoutRepairedCells(h.state(), table.ID, []byte("a"), written))
		if want := text(update(c.kept)); got != want {
			t.Errorf("a round with%s keeps\n%s, want\n%s", c.written, got, want)
		}
	}
}
