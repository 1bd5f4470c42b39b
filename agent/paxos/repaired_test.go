package paxos

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"helenus/agent/replica"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

const (
	hour = int64(3600)
	day  = 24 * hour
)

// history is a table's metadata under clocks that may jump.
type history struct {
	t     *testing.T
	s     *meta.State
	table *schema.Table
	now   int64 // what the clocks show, in Unix seconds
	// purged is the second before which tombstones may have been purged so far.
	purged int64
}

func (h *history) apply(c meta.Change) {
	s := *h.s
	s.Level = meta.Level3 // it has no members to derive that from
	var err error
	h.s, err = meta.Apply(&s, c)
	must(h.t, err)
}

// repair records a successful repair that begins now.
func (h *history) repair() {
	running := *h.s
	running.Repairs = []meta.Repair{{ID: meta.RepairID{1}, Tables: []schema.TableID{h.table.ID},
		Ranges: []token.Range{token.Whole()}, Before: h.now - 10, AllReplicas: true}}
	h.s = &running
	h.now += 20
	h.apply(meta.EndRepair{ID: meta.RepairID{1}, Success: true})
	h.purged = max(h.purged, h.s.GCBefore(h.table, h.now).Most())
}

// keeps reports whether a round of one second still has a cell of another, which it took over from an earlier round.
func (h *history) keeps(round, cell int64) bool {
	var b row.Builder
	b.Reset()
	must(h.t, rowtest.ParseInto(&b, h.table, fmt.Sprintf("partition a\nrow live=%d v=1@%d", round*1e6, cell*1e6)))
	r := record{newest: round * 1e6, update: only(b.Finish(nil))}
	return replica.OldestIn(h.s, h.table.ID, r.unrepairedUpdate(h.s, h.table.ID, []byte("a"), h.now)) <= cell*1e6
}

// A round from the time of a repair must lose the cells whose tombstones may have been purged, and no round may lose a
// cell that was written after the repair. That holds whether the clocks are wrong during the repair or after it.
func TestRandomRoundHistories(t *testing.T) {
	a, table := newAcceptor(t)
	for seed := range uint64(500) {
		random := rand.New(rand.NewPCG(seed, 0))
		span := func(limit int64) int64 { return 1 + random.Int64N(limit)>>random.IntN(12) }
		h := &history{t: t, s: a.opts.States.State(), table: table, now: 20_000 * day}
		for range 2 {
			h.repair()
			h.now += 2*hour + span(30*day)
		}
		old := h.now
		h.now += 11*day*random.Int64N(2) + span(day)

		var ahead, behind int64
		switch random.IntN(3) {
		case 0:
			ahead = span(100 * day)
		case 1:
			behind = span(9 * day) // see the limitations in docs/design/clocks.md
		}
		h.now += ahead
		overlapping := h.now
		h.repair()
		h.now -= ahead + behind

		var later []int64
		check := func(when string) {
			later = append(later, h.now)
			if old < h.purged && h.keeps(overlapping, old) {
				t.Fatalf("seed %d: %s, a round has a cell whose tombstone may be purged", seed, when)
			}
			for _, cell := range later {
				if !h.keeps(cell, cell) || !h.keeps(max(cell, h.now, overlapping), cell) {
					t.Fatalf("seed %d: %s, a round has lost a cell that no repair has seen", seed, when)
				}
			}
		}
		check("before the discard")
		h.now += random.Int64N(10)
		h.apply(meta.DiscardRepairTimes{After: h.now})
		check("after the discard")
		h.now += behind
		for range 3 {
			check("with correct clocks")
			h.now += span(200 * day)
		}
	}
}
