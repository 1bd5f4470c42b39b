package orchestrate

import (
	"context"
	"math"
	"slices"
	"testing"

	"helenus/balance"
	"helenus/balance/live"
	"helenus/balance/planner"
	"helenus/internal/adminapi/report"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

// banded returns a node's size if a third of the data is in a twentieth of the ring.
func (m *model) banded(node int) (bytes int64) {
	owned := m.owned(node)
	for i := int64(-1000); i < 1000; i++ {
		if slices.ContainsFunc(owned, func(r token.Range) bool { return r.Contains(token.FromInt64(i * 9.2e15)) }) {
			bytes += 1 << 20
			if i >= 100 && i < 200 {
				bytes += 9 << 20
			}
		}
	}
	return bytes
}

func (m *model) balanceBytes() (run report.Balancing) {
	err := m.ctl(forever, func(ctx context.Context, c *Cluster) error {
		ring, err := live.Ring(ctx, c.opts.Node)
		if err != nil {
			return err
		}
		if err := Measure(ctx, c.opts.Node, ring); err != nil {
			return err
		}
		plan, err := planner.MakePlan(ring, balance.Goal{Tolerance: "0.1"})
		if err == nil {
			run, err = c.Balance(ctx, ring, plan, Pacing{})
		}
		return err
	})
	if err != nil {
		m.t.Fatal(err)
	}
	return run
}

func evenTokens() []int64 { return []int64{-7.4e18, -3.7e18, 0, 3.7e18, 7.4e18} }

func TestBalanceFindsADenseBand(t *testing.T) {
	testenv.NeedLong(t)
	for _, factor := range []int{1, 3} {
		simulate(t, factor, evenTokens(), func(m *model) {
			m.size = m.banded
			run := m.balanceBytes()
			m.t.Logf("RF %d: %d moves, %d planned", factor, run.Moves, run.Planned)
			for i := range m.tokens {
				if share := float64(m.banded(i)>>20) / (2900 * float64(factor) / 5); math.Abs(share-1) > 0.11 {
					m.t.Errorf("node %d has %.2f times its share", i, share)
				}
			}
			if len(m.stale) > 0 || m.balanceBytes().Moves > 0 {
				m.t.Errorf("%v are stale, or a second run has moved", m.stale)
			}
		})
	}
}

// Moves cannot change a size that is due to a backlog of compactions, for example.
func TestBalanceEndsIfSizesDoNotFollow(t *testing.T) {
	testenv.NeedLong(t)
	simulate(t, 1, evenTokens()[:2], func(m *model) {
		m.size = func(node int) int64 { return int64(1+node) << 30 }
		if run := m.balanceBytes(); run.Moves > 2*movesPerNodeMax || run.Reason == "" {
			m.t.Errorf("balance run = %+v, want it to stop with a reason after at most %d moves",
				run, 2*movesPerNodeMax)
		}
	})
}

func TestBalanceCleansUpSystemAuth(t *testing.T) {
	simulate(t, 1, unevenTokens(), func(m *model) {
		m.authFactor = 3
		if err := m.ctl(forever, balanceAll); err != nil {
			m.t.Fatal(err)
		}
		m.checkBalanced()
	})
}

func TestPlanFromEstimatesIsNotOptimal(t *testing.T) {
	simulate(t, 1, unevenTokens()[:3], func(m *model) {
		ring, err := live.Ring(m.t.Context(), modelNode{m, 0})
		if err != nil {
			m.t.Fatal(err)
		}
		for _, ring.Estimated = range []bool{false, true} {
			p, err := planner.MakePlan(ring, balance.Goal{})
			if err != nil || (p.Summary.Proof == balance.ProofHeuristic) != ring.Estimated {
				m.t.Errorf("estimated %v: %+v, %v", ring.Estimated, p, err)
			}
		}
	})
}
