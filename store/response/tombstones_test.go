package response_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/response"
	. "helenus/store/row"
	"helenus/store/row/rowtest"
)

// A read that the coordinator serves itself must count the tombstones that a replica's Purger would keep.
func TestScanCountsUnpurgedTombstones(t *testing.T) {
	const now, horizon = 1000, 500
	kinds := []string{"del=%d/%d", "v=1@%d!50/%d", "live=%d!50/%d"}
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		table, err := rowtest.ParseTable("k int | c int | v int")
		if err != nil {
			t.Fatal(err)
		}
		table.Options.GCGraceSeconds = int32(r.IntN(2))
		if r.IntN(2) == 0 {
			table.View = &schema.View{}
		}
		second := func() int64 { return []int64{100, horizon - 1, horizon, horizon + 49, horizon + 50}[r.IntN(5)] }
		text := fmt.Sprintf("partition 1\nrow 1 "+kinds[r.IntN(len(kinds))], second()*1e6, second())
		parsed, err := rowtest.Parse(table, token.Murmur3Partitioner{}, text)
		if err != nil {
			t.Fatal(err)
		}
		c := &Command{Table: table, Now: now, Start: Bound{Open: true}, End: Bound{Open: true},
			Filter: Filter{Slices: AllRows()}}
		count := func(ps Partitions, scan Scan) int {
			if _, err := rowtest.PrintAll(nil, table, Visible(ps, c, false, &scan)); err != nil {
				t.Fatal(err)
			}
			return scan.WithinGrace()
		}
		purger := &Purger{Table: table, Now: now, GCBefore: token.Times{Plus: horizon}}
		want := count(PurgePartitions(BufferedPartitions(false, parsed...), purger), Scan{})
		if got := count(BufferedPartitions(false, parsed...), Scan{Horizon: fixedHorizon(horizon)}); got != want {
			t.Errorf("seed %d, view %t: %d tombstones instead of %d in %q", seed, table.View != nil, got, want, text)
		}
		// Cassandra purges at the end of the grace period, so the same ones count if the others must be kept.
		if got := count(BufferedPartitions(false, parsed...), Scan{PastGraceBefore: horizon}); got != want {
			t.Errorf("seed %d: %d tombstones within the grace period instead of %d in %q", seed, got, want, text)
		}
		a := answer(
			t,
			BufferedPartitions(false, parsed...),
			c,
			response.Options{Selection: SelectionOptions{PastGraceBefore: horizon}},
		)
		if got := a.WithinGrace(); got != want {
			t.Errorf("seed %d: a response has %d within the grace period instead of %d in %q", seed, got, want, text)
		}
	}
}

type fixedHorizon int64

func (h fixedHorizon) GCBefore() token.Times { return token.Times{Plus: int64(h)} }
