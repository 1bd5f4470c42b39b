package coord

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/store/row"
)

// A QUORUM scan returns all rows if each partition has two intact replicas, whichever the third is. It fails otherwise.
func TestScansGoAroundLostPartitions(t *testing.T) {
	const partitions = 30
	for _, seed := range testenv.ShortSeedList(4, 30) {
		r := rand.New(rand.NewPCG(seed, 96))
		size := 3 + 2*int(seed%2)
		layout := spec{places: strings.Repeat("dc1/r1 ", size), keyspaces: map[string]string{"ks": "3"}}
		runServing(t, layout, func(c *nodes) {
			replicasOf := func(k int) (replicas []int) {
				for _, n := range c.state.Placement("ks").Replicas(token.Murmur3Partitioner{}.Token(keyOf(k).Bytes)) {
					isReplica := func(x *testNode) bool { return x.id == n.HostID }
					replicas = append(replicas, slices.IndexFunc(c.all, isReplica))
				}
				return replicas
			}
			lose := func(i, k int) {
				c.corruptSSTable(i, k)
				if err := c.all[i].store.ExamineCorrupt(c.Context(), c.table("ks").ID); err != nil {
					c.Fatal(err)
				}
			}
			// Each partition is lost before the others are written, so that it has its SSTable to itself.
			lost := r.Perm(partitions)[:2+r.IntN(10)]
			losers := map[int]int{}
			for _, k := range lost {
				losers[k] = replicasOf(k)[r.IntN(3)]
				lose(losers[k], k)
			}
			var keys []row.Key
			for k := range partitions {
				if err := c.put(0, helenus.All, "ks", k, 5, "x"); err != nil {
					c.Fatal(err)
				}
				keys = append(keys, keyOf(k))
			}
			slices.SortFunc(keys, func(a, b row.Key) int { return row.CompareKeys(a, b, nil) })
			for range 6 {
				scan, byKey := c.command("ks"), c.command("ks")
				from := r.IntN(partitions)
				scan.Start = row.KeyBound(keys[from], true)
				byKey.Keys = keys[from:]
				scan.Limits.Rows = r.IntN(2) * partitions
				want, err := c.read(0, helenus.Quorum, byKey)
				if err != nil {
					c.Fatal(err)
				}
				if got, err := c.read(r.IntN(size), helenus.Quorum, scan); err != nil || rowsOf(got) != rowsOf(want) {
					c.Fatalf("seed %d: got %q, %v; want %q", seed, got, err, want)
				}
			}
			k := lost[0]
			lose(slices.DeleteFunc(replicasOf(k), func(i int) bool { return i == losers[k] })[0], k)
			if _, err := c.read(0, helenus.Quorum, c.command("ks")); !strings.Contains(fmt.Sprint(err), "failures") {
				c.Errorf("seed %d: a scan of a partition that has no quorum returns %v", seed, err)
			}
		})
	}
}
