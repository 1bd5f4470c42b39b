package compact

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

// expiring returns an SSTable with the keys and timestamps of two ranges. Unless it is live, it is purgeable.
func expiring(t *testing.T, id int, keys, times [2]int, live bool) Info {
	i := parseInfo(t, fmt.Sprintf("%d keys=%d-%d ts=%d-%d ldt=1", id, keys[0], keys[1], times[0], times[1]))
	if !live {
		i.GCBefore = 2
	}
	return i
}

// TestExpiryMatchesItsDefinition compares with a search that removes one blocked SSTable at a time.
func TestExpiryMatchesItsDefinition(t *testing.T) {
	s := State{MemtableMinTimestamp: 95, Compare: bytes.Compare}
	for seed := range uint64(300) {
		s.Now = int64(seed%2) * 2 * deadSeconds // with 0, the SSTables have only just expired
		r := rand.New(rand.NewPCG(seed, 1))
		span := func() [2]int { from := r.IntN(80); return [2]int{from, from + r.IntN(20)} }
		var all, want []Info
		for id := range 20 {
			all = append(all, expiring(t, id+1, span(), span(), r.IntN(6) == 0))
			if i := all[id]; i.purgeable(Options{}) && i.MaxTimestamp < s.MemtableMinTimestamp {
				want = append(want, i)
			}
		}
		for i := 0; i < len(want); i++ {
			if slices.ContainsFunc(all, func(o Info) bool {
				return !has(want, o) && !o.isDead(s) && want[i].MaxTimestamp >= o.MinTimestamp &&
					overlap(&want[i], &o, s)
			}) {
				want, i = slices.Delete(want, i, i+1), -1
			}
		}
		if got := fullyExpired(all, all, s, Options{}); !slices.Equal(ids(got), ids(want)) {
			t.Fatalf("seed %d: %s are expired, want %s", seed, names(ids(got)), names(ids(want)))
		}
		blocked := ExpiryBlockers(all, s, Options{})
		blockers := ids(slices.DeleteFunc(slices.Clone(all), func(o Info) bool {
			return o.purgeable(Options{}) ||
				!slices.ContainsFunc(blocked, func(b Blocked) bool { return slices.Contains(b.By, o.ID) })
		}))
		if got := RetentionOf(all, s, Options{}); got.Blocked.SSTables != len(blocked) ||
			!slices.Equal(got.Blockers, blockers) {
			t.Fatalf("seed %d: %+v, want %d blocked by %s", seed, got, len(blocked), names(blockers))
		}
	}
}

// Every scrape of the metrics calls RetentionOf, so it must not list the blockers of each blocked SSTable.
func TestRetentionOfManyBlockedSSTables(t *testing.T) {
	var all []Info
	for id := range 10_000 { // each time window overlaps the one before it
		all = append(all, expiring(t, id+1, [2]int{0, 99}, [2]int{id, id + 1}, id == 0))
	}
	var r Retention
	allocations := testing.AllocsPerRun(1, func() {
		r = RetentionOf(all, State{MemtableMinTimestamp: NoMemtable, Compare: bytes.Compare}, Options{})
	})
	if r.Blocked.SSTables != len(all)-1 || len(r.Blockers) != 1 || allocations > 1000 {
		t.Errorf("%d are blocked by %d, after %v allocations", r.Blocked.SSTables, len(r.Blockers), allocations)
	}
}
