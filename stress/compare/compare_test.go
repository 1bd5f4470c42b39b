package compare

import (
	"math"
	"math/rand/v2"
	"testing"

	"helenus/internal/test/testenv"
)

// run generates the intervals of a run. Each is correlated with the previous one.
func run(r *rand.Rand, n int, level, noise, memory float64) []float64 {
	out := make([]float64, n)
	x := r.NormFloat64()
	for i := range out {
		x = memory*x + math.Sqrt(1-memory*memory)*r.NormFloat64()
		out[i] = level * math.Exp(noise*x)
	}
	return out
}

func pairs(shift float64, count int, seed uint64) (found int) {
	r := rand.New(rand.NewPCG(seed, 7))
	for range count {
		var samples []Sample
		for _, m := range []struct {
			name          string
			noise, memory float64
			higher        bool
		}{{"rate", .03, .5, true}, {"p50", .04, .4, false}, {"p99", .15, .3, false}, {"p99.9", .3, .2, false}} {
			samples = append(samples,
				Sample{Name: m.name, A: run(r, 120, 1000, m.noise, m.memory),
					B: run(r, 120, 1000*(1+shift), m.noise, m.memory), Higher: m.higher})
		}
		for _, d := range Compare(samples) {
			if d.Significant {
				found++
				break
			}
		}
	}
	return found
}

// TestErrorRates checks that at most 17 of 200 pairs of equal runs are reported as different, and that nine in ten
// differences of 5% are detected.
func TestErrorRates(t *testing.T) {
	testenv.Slow(t)
	equal, shifted := pairs(0, 200, 1), pairs(0.05, 100, 2)
	t.Logf("reported as different: %d of 200 equal pairs, %d of 100 that differ by 5 %%", equal,
		shifted)
	if equal > 17 ||
		shifted < 90 {
		t.Error("at most 17 and at least 90 should be")
	}
}

func TestDirection(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 3))
	ds := Compare([]Sample{{"rate", run(r, 100, 100, .02, 0), run(r, 100, 80, .02, 0), true},
		{"p99", run(r, 100, 100, .02, 0), run(r, 100, 80, .02, 0), false},
		{"mean", run(r, 100, 100, .02, 0), nil, false}})
	if !ds[0].Worse || ds[1].Worse || !ds[1].Significant || ds[2].Significant || math.Abs(ds[0].Change+.2) > .02 ||
		ds[0].Low > -.2 || ds[0].High < -.2 {
		t.Errorf("differences = %+v, want rate worse by about 20%%, p99 significantly better and mean not significant",
			ds)
	}
}
