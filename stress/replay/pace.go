package replay

import (
	"time"

	"helenus/stress"
)

const (
	firstStep = 100 * time.Millisecond
	stepsMax  = 90_000 // below the limit on the legs of a shape
	// pauseMax shortens longer pauses, such as between two recordings, or before a record with a corrupt time.
	pauseMax = time.Minute
)

// pace counts requests per step of time. The step doubles whenever there would be more than stepsMax.
type pace struct {
	step    time.Duration
	counts  []int64
	latest  time.Time
	elapsed time.Duration
}

func (p *pace) add(start time.Time) {
	if len(p.counts) == 0 {
		p.latest = start
	}
	// A small step back is a request that was logged late. After a large one, the pace follows the earlier times.
	if gap := start.Sub(p.latest); gap > 0 || gap < -pauseMax {
		p.elapsed += min(max(gap, 0), pauseMax)
		p.latest = start
	}

	for p.elapsed/p.step >= stepsMax {
		merged := make([]int64, (len(p.counts)+1)/2)
		for i, n := range p.counts {
			merged[i/2] += n
		}
		p.counts = merged
		p.step *= 2
	}
	at := int(p.elapsed / p.step)
	for len(p.counts) <= at {
		p.counts = append(p.counts, 0)
	}
	p.counts[at]++
}

// Shape returns the recorded pace, multiplied by a positive speed.
func (p *Plan) Shape(speed float64) []stress.Leg {
	step := max(time.Duration(float64(p.pace.step)/speed), 1)
	legs := make([]stress.Leg, len(p.pace.counts))
	for i, n := range p.pace.counts {
		count := float64(n)
		if i == 0 {
			// Otherwise a rounding error could put the first request after a pause before that pause.
			count -= 0.01
		}
		rate := count / step.Seconds()
		legs[i] = stress.Leg{For: step, From: rate, To: rate}
	}
	return legs
}
