package vnode

import (
	"slices"
	"testing"

	"helenus/balance"
	"helenus/internal/test/rings"
)

// moved returns the total bytes that a shifter's shifts stream.
func (s *shifter) moved() (sum float64) {
	for i := range s.at {
		for _, forward := range []bool{true, false} {
			sum += s.shifted(i, forward) * s.rate(i)
		}
	}
	return sum
}

// TestReroute checks that rerouting lowers the cost, and keeps all nodes within their limits and all tokens in order.
func TestReroute(t *testing.T) {
	was, is := 0.0, 0.0
	for seed := range 10 {
		task, err := balance.NewTask(rings.Big(t, 18+seed, 8, 1+seed%2, 2, 0), balance.Goal{Tolerance: "0.05"})
		if err != nil {
			t.Fatal(err)
		}
		w := New(task)
		tokens := make([][]balance.Position, len(w.Model.Ring.Nodes))
		for v := range tokens {
			tokens[v] = slices.Clone(w.Model.Ring.Nodes[v].Tokens)
		}
		for i := range w.Circles {
			s := w.shifterFor(&w.Circles[i], tokens)
			in := s.run(true)
			before := s.moved()
			s.reroute()
			after := s.moved()
			if in && !s.withinLimits() {
				t.Errorf("seed %d: a node has left its band", seed)
			}
			if after > before*(1+1e-9) {
				t.Errorf("seed %d: %.4g streamed, not %.4g", seed, after, before)
			}
			turns := 0 // how often the sequence of tokens wraps around
			for i := range s.at {
				if s.at[(i+1)%len(s.at)].Less(s.at[i]) {
					turns++
				}
			}
			if turns != 1 {
				t.Errorf("seed %d: tokens have passed each other", seed)
			}
			was, is = was+before, is+after
		}
	}
	if is > 0.99*was {
		t.Errorf("%.4g of %.4g are streamed: there were cheaper ways", is, was)
	}
	t.Logf("%.3g", is/was)
}
