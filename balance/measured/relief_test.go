package measured

import (
	"fmt"
	"math/big"
	"math/rand/v2"
	"testing"

	"helenus/balance"
	"helenus/internal/test/testenv"
)

// TestPlansDeliverRelief compares the estimate that ctl doctor prints with a plan, on rings with unequal disks, of
// which some are full.
func TestPlansDeliverRelief(t *testing.T) {
	testenv.NeedLong(t)
	promises := 0
	for _, seed := range testenv.SeedList(30) {
		r, g := randomFullRing(rand.New(rand.NewPCG(seed, 1)))
		task, err := balance.NewTask(r, g)
		if err != nil {
			t.Fatal(err)
		}

		relief := task.Relief()
		if len(relief) == 0 {
			continue
		}
		promises++

		p, _ := plan(t, r, g)
		for id, promised := range relief {
			freed := p.Ownership.Before[id].Bytes.Float() - p.Ownership.After[id].Bytes.Float()
			if freed < promised {
				t.Errorf("seed %d: the plan takes %.0f GB from %s, want %.0f", seed, freed/1e9, id, promised/1e9)
			}
		}
	}

	if promises == 0 {
		t.Error("no ring has any relief")
	}
}

func randomFullRing(random *rand.Rand) (*balance.Ring, balance.Goal) {
	racks := []int{1, 3}[random.IntN(2)]
	r := newRing(6+3*random.IntN(2), []int{1, 4, 16}[random.IntN(3)], racks)
	addLoad(r, 3, even)

	fullPercent := []int{30, 70, 100}[random.IntN(3)]
	for i := range r.Nodes {
		n := &r.Nodes[i]
		n.DiskFree = big.NewInt(random.Int64N(4e11))
		if random.IntN(100) < fullPercent {
			n.DiskFree = big.NewInt(0)
		}
		if random.IntN(4) == 0 {
			n.Weight = balance.WeightOne / 2
		}
	}

	g := balance.Goal{Tolerance: "0.1"}
	if random.IntN(2) == 0 {
		for i := range 3 {
			g.Join = append(g.Join, balance.Join{ID: fmt.Sprint("new", i), DC: "dc", Rack: fmt.Sprint("r", i%racks)})
		}
	}
	return r, g
}
