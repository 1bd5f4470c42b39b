package meta

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/meta/ddl"
	"helenus/internal/token"
)

// staleHistory is a random history of a table and its view, which are repaired in two ranges each. One replica of the
// table misses every delete until its range is repaired. Until then it may derive a view update with the deleted row,
// which it holds for any time. The view must keep the tombstone for as long as such an update can arrive.
type staleHistory struct {
	t          *testing.T
	rand       *rand.Rand
	s          *State
	base, view *schema.Table
	now        int64
	skew       int64 // how far the clock of the lagging replica is ahead
	steps      []string
	deletes    []missedDelete
}

type missedDelete struct {
	time   int64
	half   int   // of the ring, in the table
	missed bool  // the replica still has the row
	held   int64 // when its undelivered update with that row began, or 0
}

var ringHalves = [2]token.Range{
	{Left: token.FromInt64(100), Right: token.FromInt64(200)},
	{Left: token.FromInt64(200), Right: token.FromInt64(100)},
}

func (h *staleHistory) note(what ...any) {
	h.steps = append(h.steps, fmt.Sprintln(h.now-loadStart, what))
}

func (h *staleHistory) failf(format string, args ...any) {
	h.t.Fatalf("%s, after\n%s", fmt.Sprintf(format, args...), strings.Join(h.steps, ""))
}

func staleRepairID(t *schema.Table, half int) RepairID { return RepairID{t.ID[0], byte(half)} }

// beginOrEnd begins the repair of half of a table, or ends it if it is running.
func (h *staleHistory) beginOrEnd(t *schema.Table, half int, success bool) {
	id := staleRepairID(t, half)
	r := h.s.Repair(id)
	if r == nil {
		h.note("begin", t.Name, half)
		c := repairOfTable(t, h.now)
		c.Repair.ID = id
		c.Repair.Ranges = ringHalves[half : half+1]
		h.s = must(h.t, h.s, c)
		return
	}
	h.note("end", t.Name, half, success)
	for i := range h.deletes {
		switch d := &h.deletes[i]; {
		case t == h.view && d.held != 0:
			h.s = must(h.t, h.s, LowerRepair{ID: id, Before: d.held - 1})
		case t == h.base && success && d.half == half && d.time < r.Before:
			d.missed = false
		}
	}
	h.s = must(h.t, h.s, EndRepair{id, success})
}

func (h *staleHistory) step() {
	h.now += oneOf[int64](h.rand, 1, 1, 60, 2*loadHour, 11*loadDay)
	switch n := h.rand.IntN(12); {
	case n == 0 || len(h.deletes) == 0:
		h.deletes = append(h.deletes, missedDelete{time: h.now, half: h.rand.IntN(2), missed: true})
		h.note("delete", h.deletes[len(h.deletes)-1].half)
	case n <= 2:
		d := &h.deletes[h.rand.IntN(len(h.deletes))]
		d.held = 0
		if d.missed {
			d.held = h.now + h.skew
		}
		h.note("deliver, and derive if stale", d.time-loadStart)
	default:
		h.beginOrEnd(oneOf(h.rand, h.base, h.view), h.rand.IntN(2), h.rand.IntN(8) > 0)
	}
	horizon := h.s.PurgePolicy(h.view).Horizon(h.now).Most()
	for _, d := range h.deletes {
		if d.time < horizon && (d.missed || d.held != 0) {
			h.failf("the view purges the tombstone from %d before a stale update: %+v", d.time-loadStart, d)
		}
	}
}

// repairAll ends the running repairs, and then repairs all of the table and the view.
func (h *staleHistory) repairAll() {
	h.now += 2 * loadHour
	for _, t := range []*schema.Table{h.base, h.view} {
		for half := range ringHalves {
			if h.s.Repair(staleRepairID(t, half)) != nil {
				h.beginOrEnd(t, half, false)
			}
			h.beginOrEnd(t, half, true)
			h.beginOrEnd(t, half, true)
		}
	}
}

// checkReleases checks that repairs release all tombstones so far, once no update is held.
func (h *staleHistory) checkReleases() {
	h.deletes = nil
	last := h.now
	for range 4 {
		h.repairAll()
	}
	if horizon := h.s.PurgePolicy(h.view).Horizon(h.now + 11*loadDay).Least(token.Whole()); horizon <= last {
		h.failf("the view purges only before %d", horizon-loadStart)
	}
}

func newStaleHistory(t *testing.T, s *State, seed uint64) *staleHistory {
	return &staleHistory{t: t, rand: rand.New(rand.NewPCG(seed, 0)), s: s, now: loadStart,
		base: s.Schema.Find("ks", "t"), view: s.Schema.Find("ks", "w"), skew: int64(seed%2) * (PurgeMargin - 1)}
}

func TestViewOutwaitsStaleReplicas(t *testing.T) {
	start := must(t, threeNodes(t, "3"), viewOfT(schema.TableID{9}))
	for seed := range uint64(500) {
		h := newStaleHistory(t, start, seed)
		for range 100 {
			h.step()
		}
		h.checkReleases()
		if seed%50 == 0 {
			checkState(t, h.s)
			checkState(t, must(t, h.s, ddl.DropView{Keyspace: "ks", Name: "w"}))
		}
	}
}

// Repairs with clocks that were ahead neither release later tombstones of a view, nor hold them back.
func TestViewPurgingAfterWrongClocks(t *testing.T) {
	start := must(t, threeNodes(t, "3"), viewOfT(schema.TableID{9}))
	for rounds := range 5 {
		h := newStaleHistory(t, start, 0)
		h.repairAll()
		now := h.now + 1
		h.now += 1000 * loadDay
		for range rounds {
			h.repairAll()
		}
		h.beginOrEnd(h.view, 0, false)
		h.beginOrEnd(h.view, 0, false)
		h.now = now
		h.s = must(t, h.s, DiscardRepairTimes{now})
		if slices.ContainsFunc(h.s.BaseRepairs, func(b BaseRepair) bool { return max(b.Settled, b.Pending) > now }) {
			t.Errorf("after %d rounds: %+v", rounds, h.s.BaseRepairs)
		}
		h.checkReleases()
	}
}
