package coord

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"helenus"
	"helenus/internal/ring"
)

var writeLevels = []helenus.Consistency{helenus.Any, helenus.One, helenus.Two, helenus.Three, helenus.Quorum,
	helenus.All,
	helenus.LocalOne, helenus.LocalQuorum, helenus.EachQuorum}

// asked is a replica in the slow, obvious model of a level.
type asked struct {
	dc    helenus.Datacenter
	sets  writeSets
	alive bool
}

// enough reports whether the given responses of one replica set reach a consistency level, going by the level's
// definition.
func enough(
	cl helenus.Consistency, network bool, factors map[helenus.Datacenter]int, local helenus.Datacenter, set writeSets,
	all []asked, answered func(i int) bool,
) bool {
	answers := map[helenus.Datacenter]int{}
	total, factor := 0, 0
	for i, a := range all {
		if a.sets&set != 0 && answered(i) {
			answers[a.dc]++
			total++
		}
	}
	for _, f := range factors {
		factor += f
	}
	localFactor := factors[local]
	if !network {
		localFactor = factor
	}
	switch cl {
	case helenus.Any, helenus.One:
		return total >= 1
	case helenus.Two:
		return total >= 2
	case helenus.Three:
		return total >= 3
	case helenus.Quorum:
		return total > factor/2
	case helenus.All:
		return total >= factor
	case helenus.LocalOne:
		return answers[local] >= 1
	case helenus.LocalQuorum:
		return answers[local] > localFactor/2
	case helenus.EachQuorum:
		if !network {
			return total > factor/2
		}
		for dc, f := range factors {
			if answers[dc] <= f/2 {
				return false
			}
		}
		return true
	}
	panic(cl)
}

// TestTally compares the counting with the model: every level, factors of one to three datacenters, one set of replicas
// or two that share some, and all orders of responses that chance brings.
func TestTally(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for range 4000 {
		network := rng.IntN(2) == 0
		factors := map[helenus.Datacenter]int{}
		options := map[string]string{}
		var all []asked
		moving := rng.IntN(2) == 0
		for i := range 1 + rng.IntN(3) {
			dc := helenus.Datacenter(fmt.Sprint("dc", i))
			factors[dc] = 1 + rng.IntN(4)
			options[string(dc)] = fmt.Sprint(factors[dc])
			for range factors[dc] {
				sets := firstSet
				if moving && rng.IntN(2) == 0 {
					sets |= secondSet
				} else if moving {
					all = append(all, asked{dc: dc, sets: secondSet, alive: rng.IntN(4) > 0})
				}
				all = append(all, asked{dc: dc, sets: sets, alive: rng.IntN(4) > 0})
			}
		}
		strategy, err := ring.NewStrategy(ring.NetworkName, options)
		if !network {
			strategy, err = ring.NewStrategy(ring.SimpleName,
				map[string]string{ring.FactorOption: fmt.Sprint(strategy.Factor())})
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, cl := range writeLevels {
			checkTally(t, rng, cl, strategy, network, factors, all, moving)
		}
	}
}

func checkTally(
	t *testing.T, rng *rand.Rand, cl helenus.Consistency, s ring.Strategy, network bool,
	factors map[helenus.Datacenter]int, all []asked, moving bool,
) {
	t.Helper()
	var y tally
	y.reset(cl, s, "dc0")
	if moving {
		y.addRequirements(cl, s, "dc0", secondSet)
	}
	reached := func(answered func(i int) bool) bool {
		return enough(cl, network, factors, "dc0", firstSet, all, answered) &&
			(!moving || enough(cl, network, factors, "dc0", secondSet, all, answered))
	}
	var open []int
	acked := map[int]bool{}
	waiting := map[int]bool{}
	for i, a := range all {
		if a.alive {
			y.expect(a.dc, a.sets)
			open = append(open, i)
			waiting[i] = true
		}
	}
	rng.Shuffle(len(open), func(i, j int) { open[i], open[j] = open[j], open[i] })
	for step := 0; ; step++ {
		met := reached(func(i int) bool { return acked[i] })
		possible := reached(func(i int) bool { return acked[i] || waiting[i] })
		if y.isReached() != met || y.isOutOfReach() == possible {
			t.Fatalf("%s of %v, network %v, replicas %+v, acked %v, waiting %v: met %v, want %v; hopeless "+
				"%v, possible %v",
				cl, factors, network, all, acked, waiting, y.isReached(), met, y.isOutOfReach(), possible)
		}
		if step == len(open) {
			return
		}
		i := open[step]
		delete(waiting, i)
		if rng.IntN(3) > 0 {
			acked[i] = true
			y.noteAck(all[i].dc, all[i].sets)
		} else {
			y.noteFailure(all[i].dc, all[i].sets)
		}
	}
}
