package single

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"helenus/balance"
	"helenus/internal/test/rings"
)

// TestAxisInverse checks the mapping from data offsets to tokens against a plain search.
func TestAxisInverse(t *testing.T) {
	for seed := range 30 {
		rnd := rand.New(rand.NewPCG(uint64(seed), 7))
		r := rings.Parsed(t, `{"circumference":97,"nodes":[{"id":"a","tokens":[0]},{"id":"b","tokens":[50]}]}`)
		for k := range 2 {
			space := balance.Keyspace{Name: fmt.Sprint(k), Strategy: balance.SimpleStrategy, RF: 1}
			for i := range 4 {
				space.Density = append(space.Density,
					balance.Density{After: balance.At(uint64(20*i + rnd.IntN(20))),
						Factor: balance.Decimal(fmt.Sprint(rnd.IntN(5)))})
			}
			space.Density[0].Factor = "3"
			r.Keyspaces = append(r.Keyspaces, space)
		}
		m, err := balance.NewModel(r)
		if err != nil {
			t.Fatal(err)
		}
		c := balance.Circle{Mode: balance.ModePrimary, Rack: -1, Nodes: []int{0, 1}}
		a := newAxis(m, &c)
		for range 40 {
			y := a.size.Fraction(uint64(rnd.IntN(1<<20)), 1<<20)
			want := balance.Position{}
			for p := range uint64(97) {
				if !y.Less(a.coordinate(balance.At(p))) {
					want = balance.At(p)
				}
			}
			if got := a.tokenAt(y); got != want {
				t.Fatalf("seed %d: %v is at %v, not at %v", seed, y, want, got)
			}
		}
	}
}
