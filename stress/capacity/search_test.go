package capacity

import (
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"helenus/internal/test/testenv"
	"helenus/stress"
)

// queue is a simulated server that handles one request at a time, with exponentially distributed service times.
// Requests arrive at regular intervals.
type queue struct {
	random *rand.Rand
	rate   float64 // maximum requests per second
	busy   float64 // seconds of work in the backlog
}

// trial returns the fraction of requests that took longer than limit.
func (q *queue) trial(rate, seconds, limit float64) float64 {
	q.busy = min(q.busy, 0.5) // a campaign lets the backlog drain between trials
	late, n := 0, int(rate*seconds)
	for range n {
		q.busy = max(q.busy-1/rate, 0) + q.random.ExpFloat64()/q.rate
		if q.busy > limit {
			late++
		}
	}
	return float64(late) / float64(n)
}

// known is the rate at which the share of requests over the limit is exactly 1 %,
// from the theory of such queues (G/M/1).
func known(service, limit float64) float64 {
	x := math.Log(100) / (service * limit) // 1 - sigma
	return -service * x / math.Log(1-x)
}

// TestQueue checks that the capacity of a simulated queue is found within 3% in under ten simulated minutes for every
// seed, and that the interval has its stated coverage.
func TestQueue(t *testing.T) {
	const (
		service = 2000.0
		limit   = 0.010
		seconds = 10.0
	)
	truth := known(service, limit)
	held := 0
	for seed := range uint64(20) {
		q := &queue{random: rand.New(rand.NewPCG(seed, 1)), rate: service}
		s := NewSearch(50)
		took := 0.0
		for {
			rate, ok := s.Next()
			if !ok {
				break
			}
			long := seconds
			if s.Growing() {
				long /= 3
			}
			s.Record(rate, q.trial(rate, long, limit) < 0.01)
			took += long + 1
		}
		e := s.Estimate()
		if off := math.Abs(e.Rate/truth - 1); off > 0.03 || took > 600 {
			t.Errorf("seed %d: %.0f a second after %.0f s, want %.0f: %.1f %% off", seed, e.Rate, took, truth, off*100)
		}
		if e.Low <= truth && truth <= e.High {
			held++
		}
	}
	if held < 18 {
		t.Errorf("the interval held the truth %d times of 20", held)
	}
}

// TestRandomTrialFailures checks that the search finds the capacity, and reports the interference, when 30% of trials
// fail at any rate.
func TestRandomTrialFailures(t *testing.T) {
	near, failed := 0, 0
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 2))
		s := NewSearch(100)
		for {
			rate, ok := s.Next()
			if !ok {
				break
			}
			s.Record(rate, rate < 10_000*math.Exp(0.02*r.NormFloat64()) && r.Float64() > 0.3)
		}
		if e := s.Estimate(); math.Abs(e.Rate/10_000-1) < 0.1 {
			near++
		}
		n, _ := s.Disturbed()
		failed += n
	}
	if near < 17 || failed < 20 {
		t.Errorf("%d of 20 searches came within 10 %%, with %d trials disturbed", near, failed)
	}
}

// TestHalfOfTrialsFail checks that the interval does not extend far beyond rates that never passed, when half of all
// trials fail at any rate.
func TestHalfOfTrialsFail(t *testing.T) {
	for seed := range uint64(20) {
		r := rand.New(rand.NewPCG(seed, 4))
		s := NewSearch(1000)
		for {
			rate, ok := s.Next()
			if !ok {
				break
			}
			s.Record(rate, rate < 10_000 && (rate < 5_000 || r.Float64() > 0.5))
		}
		if e := s.Estimate(); e.High > 15_000 || e.Low > 10_000 || e.Rate < 5000 {
			t.Errorf("seed %d: %+v", seed, e)
		}
	}
}

// TestSteadyRate checks that on noisy machines the steady rate is sustainable and near the capacity, and drops after a
// failed run.
func TestSteadyRate(t *testing.T) {
	testenv.Slow(t)
	for _, noise := range []float64{0, 0.02, 0.08} {
		kept := 0
		for seed := range uint64(20) {
			r := rand.New(rand.NewPCG(seed, 3))
			s := NewSearch(100)
			trial := func(rate float64) bool { return rate < 10_000*math.Exp(noise*r.NormFloat64()) }
			for {
				rate, ok := s.Next()
				if !ok {
					break
				}
				s.Record(rate, trial(rate))
			}
			rate := s.Steady()
			if trial(rate) {
				kept++
			}
			if rate < 10_000*(0.95-2.5*noise) || rate > s.Estimate().Low {
				t.Errorf("noise of %g: a steady run at %.0f, %+v", noise, rate, s.Estimate())
			}
			s.RecordUnsteady(rate)
			if s.Steady() > rate*stepDown {
				t.Errorf("after %.0f a second failed, %.0f are tried", rate, s.Steady())
			}
		}
		if kept < 17 {
			t.Errorf("noise of %g: %d of 20 steady runs kept the goals", noise, kept)
		}
	}
}

// TestStartAboveCapacity checks that a search that starts too high lowers the rate.
func TestStartAboveCapacity(t *testing.T) {
	s := NewSearch(100_000)
	for {
		rate, ok := s.Next()
		if !ok {
			break
		}
		s.Record(rate, rate < 700)
	}
	if e := s.Estimate(); math.Abs(e.Rate/700-1) > 0.03 {
		t.Errorf("estimate = %+v, want a rate within 3%% of 700", e)
	}
}

func TestGoals(t *testing.T) {
	gs, err := ParseGoals("read.p99<10ms, p99.9<20ms,errors<0.1%,shop.orders.day.mean<=1ms,MAX<1s,write.errors<0.5")
	if err != nil {
		t.Fatal(err)
	}
	var h stress.Histogram
	for i := range int64(1000) {
		h.Record(i * int64(15*time.Microsecond))
	}
	tally := stress.Tally{Kind: "READ", Operations: 1000, Errors: 5}
	tally.Response.Add(&h)
	if err := gs.Fit([]Operation{{"READ", true}, {"write", false}}); err == nil ||
		!strings.Contains(err.Error(), "no operation shop.orders.day") {
		t.Error(err)
	}
	var broken []string
	for _, o := range gs.Outcomes(&stress.Result{All: tally, Tallies: []stress.Tally{tally}}) {
		if !o.Met {
			broken = append(broken, o.String())
		}
	}
	if got := strings.Join(broken, "; "); got != "read.p99<10ms: 14.84ms; errors<0.1%: 0.498%" {
		t.Errorf(`missed goals = %q, want "read.p99<10ms: 14.84ms; errors<0.1%%: 0.498%%"`, got)
	}
	for _, bad := range []string{"", "p99", "p99<10", "p101<1s", "read<5ms", "errors<2", "p99<-1s"} {
		if _, err := ParseGoals(bad); err == nil {
			t.Errorf("%q: no error", bad)
		}
	}
}
