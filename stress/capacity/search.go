package capacity

import (
	"math"
	"slices"
)

// Search decides which rate to try next.
type Search struct {
	// Tolerance is the target precision. The search ends when both ends of the 95% interval are within this fraction of
	// the estimate.
	Tolerance float64
	// TrialsMax ends a search that does not reach Tolerance.
	TrialsMax int

	// In the doubling phase, low is the highest rate that has passed, and high is the next rate to try.
	low, high float64
	// grid holds the probabilities of the second phase. It is nil while the rate is doubling.
	grid     []model
	bottom   float64 // logarithm of the grid's lowest capacity
	trials   int
	narrow   int // number of trials in the second phase
	failed   int // consecutive failures at the rate high, while doubling
	seen     []trial
	unsteady float64 // rate of the last failed steady run, or 0
}

type trial struct {
	rate float64
	kept bool
}

// model is one hypothesis about how noisy the trials are. The noise is unknown, so the search tracks every combination
// of widths, disturbances and drifts. Each model holds the probability that it is the right one and that the capacity
// is in a given cell of the grid. The weights of all models together add up to 1.
//
// Rates are handled as natural logarithms, so a distance of 0.01 "in log units" is about 1%.
type model struct {
	width     float64   // standard deviation of the capacity between trials, in log units
	disturbed float64   // probability that a trial fails whatever its rate
	drift     int       // grid cells by which the capacity can move between trials
	weights   []float64 // per grid cell; see Search.at
}

// Estimate is a capacity with its 95% credible interval.
type Estimate struct {
	Rate, Low, High float64
	Trials          int
}

const (
	gridStep = 0.005 // distance between capacities, in log units
	// gridBelow is how far the grid extends below the rates that passed, in log units. Short trials and quiet moments
	// can pass at rates that the cluster cannot sustain.
	gridBelow = 2
	// falsePassProbability is the probability that a trial above the capacity passes.
	falsePassProbability = 0.03
	// failures is how many times in a row a rate must fail to end the doubling phase.
	failures = 3
)

var (
	widths       = [...]float64{0.005, 0.01, 0.02, 0.04, 0.08}
	disturbances = [...]float64{0.02, 0.1, 0.25, 0.5}
	// The capacity can drift during a search, as data grows, a neighbor gets busy, or a virtual machine runs out of CPU
	// credits.
	drifts = [...]int{0, 6}
)

// NewSearch starts a search at a rate that should be well below the capacity.
func NewSearch(rate float64) *Search {
	return &Search{Tolerance: 0.025, TrialsMax: 52, low: 0, high: rate}
}

// Next returns the rate to try. ok is false when the search is finished.
func (s *Search) Next() (rate float64, ok bool) {
	if s.grid == nil {
		return s.high, s.trials < s.TrialsMax
	}
	e := s.Estimate()
	if s.trials >= s.TrialsMax || (s.narrow >= 8 && max(e.High/e.Rate, e.Rate/e.Low)-1 <= s.Tolerance) {
		return 0, false
	}
	// Alternate between the median and rates on either side of it. Trials on the sides show how noisy the results are.
	spread := min(math.Log(e.High/e.Low)/4, 0.05)
	switch s.narrow % 3 {
	case 1:
		return e.Rate * math.Exp(-probeDistance(e.Rate/e.Low, spread)), true
	case 2:
		return e.Rate * math.Exp(probeDistance(e.High/e.Rate, spread)), true
	}
	return e.Rate, true
}

// probeDistance returns how far from the median the next trial should be, in log units. reach is the ratio between the
// median and the end of the 95% interval on that side. The distance is normally half of spread. If the interval is
// still very wide, the trial goes up to halfway to its end instead: when many trials fail for unrelated reasons,
// results near the median cannot rule out a distant capacity.
func probeDistance(reach, spread float64) float64 {
	if far := math.Log(reach); far > 0.3 {
		return min(far/2, 0.7)
	}
	return spread / 2
}

// Growing reports whether the search is still in its first phase, in which it doubles the rate. Trials in that phase
// can be short, because most of them are far from the capacity.
func (s *Search) Growing() bool { return s.grid == nil }

// Record records whether a trial at rate met the goals.
func (s *Search) Record(rate float64, kept bool) {
	s.trials++
	s.seen = append(s.seen, trial{rate, kept})
	if s.grid == nil {
		if kept {
			s.low = rate
			s.high = rate * 2
			s.failed = 0
			return
		}
		s.failed++
		if s.failed < failures {
			return // retry the rate, in case the failure was noise
		}
		if s.low == 0 {
			s.high, s.failed = rate/4, 0 // the initial rate was already too high
			if s.trials < 12 {
				return
			}
		}
		s.refine(rate)
		return
	}
	s.narrow++
	s.update(math.Log(rate), kept)
}

// refine starts the second phase. It creates a grid of candidate capacities around the rate that failed, and applies
// the results of the last trials to it.
func (s *Search) refine(failed float64) {
	s.bottom = math.Log(max(s.low, failed/8)) - gridBelow
	cells := int((math.Log(failed)+2-s.bottom)/gridStep) + 1
	for _, w := range widths {
		for n, d := range disturbances {
			for m, drift := range drifts {
				one := model{w, d, drift, make([]float64, cells)}
				for i := range one.weights {
					// The prior probability halves with each higher level of disturbance, and drift is assumed to be
					// 256 times less likely than none.
					one.weights[i] = 1 / float64(int(1)<<(n+8*m))
				}
				s.grid = append(s.grid, one)
			}
		}
	}
	if s.low > 0 {
		s.update(math.Log(s.low), true)
	}
	for range failures {
		s.update(math.Log(failed), false)
	}
}

// update applies Bayes' rule to the weights of all models, given that a trial passed or failed. rate is the logarithm
// of the trial's rate.
func (s *Search) update(rate float64, kept bool) {
	sum := 0.0
	var keeps []float64
	for n := range s.grid {
		w := &s.grid[n]
		if n%(len(s.grid)/len(widths)) == 0 {
			keeps = s.passProbabilities(rate, w.width)
		}
		w.applyDrift()
		for i := range w.weights {
			// Compute the probability of the observed result if this model and capacity are the true ones.
			probability := falsePassProbability + (1-falsePassProbability-w.disturbed)*keeps[i]
			if !kept {
				probability = 1 - probability
			}
			w.weights[i] *= probability
			sum += w.weights[i]
		}
	}
	for n := range s.grid {
		for i := range s.grid[n].weights {
			s.grid[n].weights[i] /= sum
		}
	}
}

// at returns the logarithm of the capacity in grid cell i.
func (s *Search) at(i int) float64 { return s.bottom + gridStep*float64(i) }

// applyDrift accounts for the capacity changing between two trials. It moves a quarter of each cell's weight up by
// m.drift cells, and another quarter down.
func (m *model) applyDrift() {
	if m.drift == 0 {
		return
	}
	old, last := slices.Clone(m.weights), len(m.weights)-1
	for i := range m.weights {
		m.weights[i] = old[i]/2 + old[max(i-m.drift, 0)]/4 + old[min(i+m.drift, last)]/4
	}
}

// passProbabilities returns, for each capacity in the grid, the probability that a trial at the given rate passes if
// nothing unrelated disturbs it. rate is a logarithm, and width is as in model.
func (s *Search) passProbabilities(rate, width float64) []float64 {
	all := make([]float64, len(s.grid[0].weights))
	for i := range all {
		all[i] = 0.5 * math.Erfc((rate-s.at(i))/width/math.Sqrt2)
	}
	return all
}

// Drifting reports whether the capacity has probably changed during the search.
func (s *Search) Drifting() bool {
	share := 0.0
	for _, w := range s.grid {
		if w.drift > 0 {
			for _, v := range w.weights {
				share += v
			}
		}
	}
	return share > 0.9
}

const (
	// steadyPassMin is the probability with which trials must be expected to pass at the rate that Steady returns.
	steadyPassMin = 0.95
	// stepDown is the factor applied to the rate after a steady run fails.
	stepDown = 0.93
)

// Steady returns the rate for a steady run, which is a longer run that confirms the result of the search. The capacity
// is defined as the rate at which half of all trials fail, so this rate is lower. It is only slightly lower if the
// trials were consistent, and much lower on noisy machines.
func (s *Search) Steady() float64 {
	if s.grid == nil {
		return s.low
	}

	low, high := math.Log(s.Estimate().Low)-0.5, math.Log(s.Estimate().Low)
	if s.unsteady > 0 {
		high = min(high, math.Log(s.unsteady*stepDown))
	}

	by := make([][]float64, len(widths)) // weights summed over the models of each width
	for n, w := range s.grid {
		k := n / (len(s.grid) / len(widths))
		if by[k] == nil {
			by[k] = make([]float64, len(w.weights))
		}
		for i, v := range w.weights {
			by[k][i] += v
		}
	}

	kept := func(rate float64) (share float64) {
		for k, weights := range by {
			for i, probability := range s.passProbabilities(rate, widths[k]) {
				share += weights[i] * probability
			}
		}
		return share
	}

	for rate := high; rate > low; rate -= 0.005 {
		if kept(rate) >= steadyPassMin {
			return math.Exp(rate)
		}
	}
	return math.Exp(min(low, high))
}

// RecordUnsteady records that a steady run at the given rate failed, so that Steady returns a lower rate next time. It
// does not change the estimate: a longer run is more likely to meet a disturbance, so its failure says little about the
// capacity.
func (s *Search) RecordUnsteady(rate float64) { s.unsteady = rate }

// Disturbed returns how many trials ran at rates well below the capacity (all), and how many of those failed. Such
// failures suggest that something else is using the machines.
func (s *Search) Disturbed() (failed, all int) {
	low := s.Estimate().Low * 0.95
	for _, t := range s.seen {
		if t.rate < low {
			all++
			if !t.kept {
				failed++
			}
		}
	}
	return failed, all
}

// Estimate returns the current estimate. High is infinite while the search is growing.
func (s *Search) Estimate() Estimate {
	if s.grid == nil {
		return Estimate{Rate: s.low, Low: s.low, High: math.Inf(1), Trials: s.trials}
	}
	all := make([]float64, len(s.grid[0].weights))
	for _, w := range s.grid {
		for i, v := range w.weights {
			all[i] += v
		}
	}
	quantile := func(share float64) float64 {
		sum := 0.0
		for i, v := range all {
			sum += v
			if sum >= share {
				return s.at(i)
			}
		}
		return s.at(len(all) - 1)
	}
	// Each grid cell covers half a step on either side.
	return Estimate{
		Rate:   math.Exp(quantile(.5)),
		Low:    math.Exp(quantile(.025) - gridStep/2),
		High:   math.Exp(quantile(.975) + gridStep/2),
		Trials: s.trials,
	}
}
