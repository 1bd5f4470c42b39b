package planner

import (
	"fmt"
	"testing"

	"helenus/balance"
	"helenus/internal/test/cputime"
	"helenus/internal/test/rings"
)

func reportCPU(b *testing.B) func() {
	start := cputime.Process(b)
	return func() { b.ReportMetric((cputime.Process(b)-start).Seconds()/float64(b.N), "cpu-s/op") }
}

func benchPlan(b *testing.B, r *balance.Ring, g balance.Goal) {
	defer reportCPU(b)()
	for b.Loop() {
		p, err := MakePlan(r, g)
		if err != nil {
			b.Fatal(err)
		}
		b.ReportMetric(float64(p.Summary.Moves), "moves")
		b.ReportMetric(100*p.Summary.Gap, "gap%")
	}
}

func BenchmarkExact100RF1(b *testing.B) { benchPlan(b, rings.Big(b, 100, 1, 1, 1, 0), balance.Goal{}) }
func BenchmarkExact100RF3(b *testing.B) { benchPlan(b, rings.Big(b, 100, 1, 1, 3, 0), balance.Goal{}) }
func BenchmarkExact1000RF1(b *testing.B) {
	benchPlan(b, rings.Big(b, 1000, 1, 1, 1, 0), balance.Goal{})
}
func BenchmarkExact1000RF3(b *testing.B) {
	benchPlan(b, rings.Big(b, 1000, 1, 1, 3, 0), balance.Goal{})
}
func BenchmarkRacks1000(b *testing.B) { benchPlan(b, rings.Big(b, 1000, 1, 3, 3, 0), balance.Goal{}) }
func BenchmarkExact10000RF3(b *testing.B) {
	benchPlan(b, rings.Big(b, 10000, 1, 1, 3, 0), balance.Goal{})
}
func BenchmarkTolerance1000(b *testing.B) {
	benchPlan(b, rings.Big(b, 1000, 1, 1, 3, 0), balance.Goal{Tolerance: "0.05"})
}

func BenchmarkVnodes100x16(b *testing.B) {
	benchPlan(b, rings.Big(b, 100, 16, 1, 3, 0), balance.Goal{Tolerance: "0.05"})
}
func BenchmarkVnodes300x16(b *testing.B) {
	benchPlan(b, rings.Big(b, 300, 16, 1, 3, 0), balance.Goal{Tolerance: "0.05"})
}
func BenchmarkVnodes300x16Racks(b *testing.B) {
	benchPlan(b, rings.Big(b, 300, 16, 3, 3, 0), balance.Goal{Tolerance: "0.05"})
}

// BenchmarkOwnership computes the ownership of 75,000 nodes with 16 tokens each.
func BenchmarkOwnership(b *testing.B) {
	r := rings.Big(b, 75000, 16, 3, 3, 0)
	m, err := balance.NewModel(r)
	if err != nil {
		b.Fatal(err)
	}
	defer reportCPU(b)()
	for b.Loop() {
		balance.NewReplay(m)
	}
}

func BenchmarkTolerance10000(b *testing.B) {
	benchPlan(b, rings.Big(b, 10000, 1, 1, 3, 0), balance.Goal{Tolerance: "0.05"})
}

// BenchmarkMeasured1000 plans a ring whose data is spread unevenly.
func BenchmarkMeasured1000(b *testing.B) {
	r := rings.Big(b, 1000, 1, 1, 3, 0)
	for i := range uint64(64) {
		r.Keyspaces[0].Density = append(r.Keyspaces[0].Density,
			balance.Density{After: balance.At(i << 58), Factor: balance.Decimal(fmt.Sprint(1 + i*7%5))})
	}
	benchPlan(b, r, balance.Goal{})
}

func BenchmarkJoin100x16(b *testing.B) {
	benchPlan(b, rings.Big(b, 100, 16, 1, 3, 0),
		balance.Goal{Tolerance: "0.05", Join: []balance.Join{{ID: "new", DC: "dc1", Rack: "r0"}}})
}
