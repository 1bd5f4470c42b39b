package garbage

import (
	"math"

	"helenus/store/compact"
)

// SpotChecks is how many SSTables are measured to find out whether the estimates of the others still hold. The size of
// a write does not tell, because one tombstone may delete any amount of data.
const SpotChecks = 32

// Spot is an SSTable that a spot check measures.
type Spot struct {
	Candidate
	Share float64 // of all candidates' bytes, for which it stands
}

// Spots returns the SSTables at SpotChecks evenly spaced bytes. offset is a random number from 0 to 1.
func Spots(candidates []Candidate, offset float64) (spots []Spot) {
	var total float64
	for _, c := range candidates {
		total += float64(c.Bytes)
	}

	position := offset // a check falls on each whole number
	for _, c := range candidates {
		start := position
		position += SpotChecks * float64(c.Bytes) / total
		if share := (math.Floor(position) - math.Floor(start)) / SpotChecks; share != 0 {
			spots = append(spots, Spot{c, share})
		}
	}
	return spots
}

// Drift sums up by how much spot checks differ from the earlier estimates.
type Drift struct{ garbage, alone, unflushed float64 }

// Add adds the new estimate of a spot.
func (d *Drift) Add(s Spot, e compact.Estimate) {
	d.garbage += s.Share * (e.Garbage - s.Last.Garbage)
	d.alone += s.Share * (e.Alone - s.Last.Alone)
	d.unflushed += s.Share * (e.Unflushed - s.Last.Unflushed)
}

// Share returns by what share of all bytes the estimates are off. A flush lowers Estimate.Unflushed, which is no error.
func (d Drift) Share() float64 { return max(math.Abs(d.garbage), math.Abs(d.alone), d.unflushed) }
