package stats

import (
	"math"
	"math/bits"
	"sync/atomic"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
	"helenus/internal/metrics"
)

// AddedRow identifies a row that a call has inserted, by hashes that are never reported.
type AddedRow struct {
	Partition  uint64 // of the table's ID and the partition key
	Clustering uint64
	Bytes      int64 // what the call has written to the partition
	Seconds    int64 // Unix time
}

const (
	// registerBits gives the HyperLogLog sketch 128 registers, for a standard error of 9%.
	registerBits = 7
	// The sampler leaves its first partition after missesMin consecutive rows have gone to other partitions. Each
	// further partition is allowed four times as many misses, up to missesMax, so that the sampler settles on one
	// however many partitions are written alternately.
	missesMin, missesMax = 64, 1 << 20
)

// growthSampler follows one partition of a statement for as long as rows are added to it, and estimates the number of
// different rows. It starts with the partition of an arbitrary call, so it probably follows a busy one.
type growthSampler struct {
	partition  atomic.Uint64
	missesLeft atomic.Int64

	mu            checked.Mutex // guards the fields below, and changes of partition
	missesAllowed int64
	writes, bytes int64
	first, last   int64 // Unix seconds
	registers     [1 << registerBits]uint8
}

func (g *growthSampler) add(r *AddedRow) {
	if g.partition.Load() != r.Partition && g.missesLeft.Add(-1) > 0 {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.partition.Load() != r.Partition {
		g.followLocked(r)
	}
	g.missesLeft.Store(g.missesAllowed)
	g.writes++
	g.bytes += r.Bytes
	g.last = r.Seconds
	register := &g.registers[r.Clustering>>(64-registerBits)]
	*register = max(*register, uint8(bits.LeadingZeros64(r.Clustering<<registerBits)+1))
}

func (g *growthSampler) followLocked(r *AddedRow) {
	g.missesAllowed = min(max(4*g.missesAllowed, missesMin), missesMax)
	g.partition.Store(r.Partition)
	g.writes = 0
	g.bytes = 0
	g.first = r.Seconds
	clear(g.registers[:])
}

func (g *growthSampler) isIdleLocked(now time.Time) bool {
	return g.writes == 0 || now.Sub(time.Unix(g.last, 0)) > metrics.RecentSpan
}

// leaveIfIdle makes the next row start a new sample if the partition has not been written recently.
func (g *growthSampler) leaveIfIdle(now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.isIdleLocked(now) {
		g.missesAllowed = 0
		g.missesLeft.Store(0)
	}
}

// report returns the estimate, or nothing if the partition has not been written recently.
func (g *growthSampler) report(now time.Time) report.PartitionGrowth {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.isIdleLocked(now) {
		return report.PartitionGrowth{}
	}
	distinctShare := min(g.distinctRowsLocked()/float64(g.writes), 1)
	return report.PartitionGrowth{Bytes: int64(distinctShare * float64(g.bytes)), Seconds: max(g.last-g.first, 0)}
}

// distinctRowsLocked evaluates the sketch as in Flajolet et al., "HyperLogLog" (2007), figure 3.
func (g *growthSampler) distinctRowsLocked() float64 {
	const m = float64(len(g.registers))
	var sum, zeros float64
	for _, r := range g.registers {
		sum += math.Exp2(-float64(r))
		if r == 0 {
			zeros++
		}
	}
	const alpha = 0.7213 / (1 + 1.079/m) // corrects the bias for m >= 128
	estimate := alpha * m * m / sum
	if isSmall := estimate <= 2.5*m; isSmall && zeros > 0 {
		return m * math.Log(m/zeros) // linear counting is more accurate for few rows
	}
	return estimate
}
