package sizing

import (
	"context"
	"math"

	"helenus/stress/campaign"
	"helenus/stress/classic"
)

// Warmup is how empty caches fill under a profile's reads, by ascending Operations.
//
// It gives the misses for every size of cache. An LRU cache holds what the last n operations have read, for the n at
// which that fills it, and so it misses as often as an empty cache does after n operations (Denning and Schwartz,
// "Properties of the working-set model", 1972). With k times the data, the same point is reached with k times the
// operations and k times the cache, which makes the sample a scale model.
type Warmup []WarmupPoint

// WarmupPoint is what all nodes have read since their caches were emptied.
type WarmupPoint struct {
	Operations float64 `json:"operations"` // of the whole mix
	BlockLoads float64 `json:"block_loads"`
	BlockBytes float64 `json:"block_bytes"` // as they are in the block cache
	DiskReads  float64 `json:"disk_reads"`
	DiskBytes  float64 `json:"disk_bytes"`
}

// plus returns p + factor × q.
func (p WarmupPoint) plus(factor float64, q WarmupPoint) WarmupPoint {
	return WarmupPoint{
		Operations: p.Operations + factor*q.Operations,
		BlockLoads: p.BlockLoads + factor*q.BlockLoads,
		BlockBytes: p.BlockBytes + factor*q.BlockBytes,
		DiskReads:  p.DiskReads + factor*q.DiskReads,
		DiskBytes:  p.DiskBytes + factor*q.DiskBytes,
	}
}

// after interpolates what has been read after some operations. Nothing more is read after the last point.
func (w Warmup) after(operations float64) WarmupPoint {
	var previous WarmupPoint
	for _, p := range w {
		if operations < p.Operations {
			step := p.plus(-1, previous)
			return previous.plus((operations-previous.Operations)/step.Operations, step)
		}
		previous = p
	}
	return previous
}

// missesAfter returns what one more operation reads after some operations.
func (w Warmup) missesAfter(operations float64) WarmupPoint {
	if math.IsInf(operations, 1) {
		return WarmupPoint{}
	}
	// The difference spans a whole step of the curve, so that the result has no jumps.
	width := math.Sqrt(warmupGrowth)
	from, to := operations/width, operations*width
	return WarmupPoint{}.plus(1/(to-from), w.after(to).plus(-1, w.after(from)))
}

// extend continues the last step until storedBytes have been read. A warm-up ends while it still has some misses, and
// without this, any cache of the size that it has reached would seem to have none.
func (w Warmup) extend(storedBytes float64) Warmup {
	last := w[len(w)-1]
	step := last.plus(-1, w[len(w)-2])
	if step.DiskBytes <= 0 || last.DiskBytes >= storedBytes {
		return w
	}
	return append(w, last.plus((storedBytes-last.DiskBytes)/step.DiskBytes, step))
}

const (
	warmupFirst    = 100 // partitions that are read up to the first point
	warmupGrowth   = 1.5 // the ratio of the operations of two points
	warmupInFlight = 4   // per node
	// A warm-up is complete when its misses have fallen to this fraction of those at its start.
	warmupComplete = 0.01
)

// warmUp empties the caches and measures how they fill. Only the reads run, because the reads of compactions would be
// counted too. The result is empty if there are no reads.
func (e *experiment) warmUp(ctx context.Context) (w Warmup, _ error) {
	if e.reads == "" {
		return nil, nil
	}
	e.progress("Emptying the caches, and counting disk reads")
	c, err := e.startMix(ctx, e.reads)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	if err := e.quiesce(ctx); err != nil {
		return nil, err
	}
	if err := e.cluster.invalidate(ctx, e.keyspace, pageCache); err != nil {
		return nil, err
	}
	deadline := e.Env.Now().Add(2 * e.Trial)
	var total WarmupPoint
	for done := 0.0; !w.complete(e.Env.Now().After(deadline)); {
		count := math.Ceil(max(done*(warmupGrowth-1), warmupFirst))
		t, err := e.try(ctx, c, campaign.Probe{InFlight: warmupInFlight * e.result.Nodes, Partitions: int64(count)})
		if err != nil {
			return nil, err
		}
		done += count
		total = total.plus(1, e.missesOf(&t))
		w = append(w, total)
	}
	return w, nil
}

// complete reports whether a warm-up has enough points.
func (w Warmup) complete(late bool) bool {
	if len(w) < 2 {
		return false
	}
	step := w[len(w)-1].plus(-1, w[len(w)-2])
	return late || step.BlockLoads/step.Operations <= warmupComplete*w[0].BlockLoads/w[0].Operations
}

// missesOf returns what a trial of the reads alone has read.
func (e *experiment) missesOf(t *trial) WarmupPoint {
	return WarmupPoint{
		Operations: float64(max(t.Operations, 1)) / (1 - e.writeShare),
		BlockLoads: float64(t.used.BlockLoads),
		BlockBytes: float64(t.used.BlockLoadBytes),
		DiskReads:  t.used.diskReads,
		DiskBytes:  float64(t.used.DiskReadBytes),
	}
}

// finishWarmup fills in what the nodes could not count, and extends the curve to all of the sample.
func (m *Measurement) finishWarmup(w Warmup, stored *spent) Warmup {
	if len(w) == 0 {
		return nil
	}
	last := w[len(w)-1]
	if last.DiskReads == 0 {
		m.warn("The nodes cannot count their disk reads, which needs Linux and a local block device. Each block " +
			"that they load is assumed to take one read.")
		for i := range w {
			p := &w[i]
			p.DiskReads = p.BlockLoads
			if last.DiskBytes == 0 {
				p.DiskBytes = p.BlockBytes * float64(stored.SSTableBytes) / float64(stored.UncompressedBytes)
			}
		}
	}
	return w.extend(m.sampleBytes())
}

// timeMisses measures the CPU time of a miss. It reads the same partitions from the disk, from the page cache and from
// the block cache.
func (e *experiment) timeMisses(ctx context.Context) error {
	if e.reads == "" {
		return nil
	}
	e.progress("Measuring the CPU time of cache misses")
	count := min(e.partitions, 2000)
	c, err := e.start(ctx, classic.Workload{Mix: e.reads, Alternates: true, First: 1, Last: count})
	if err != nil {
		return err
	}
	defer c.Close()
	var seconds [pageCache + 1]float64
	var misses [pageCache + 1]WarmupPoint
	for began := e.Env.Now(); seconds[noCache] == 0 || e.Env.Now().Sub(began) < e.Trial; {
		for _, emptied := range []cacheLevel{pageCache, blockCache, noCache} {
			if err := e.cluster.invalidate(ctx, e.keyspace, emptied); err != nil {
				return err
			}
			t, err := e.try(ctx, c, campaign.Probe{InFlight: e.inFlightMax() * e.result.Nodes, Partitions: count})
			if err != nil {
				return err
			}
			seconds[emptied] += t.used.ProcessSeconds
			misses[emptied] = misses[emptied].plus(1, e.missesOf(&t))
		}
	}
	m := &e.result
	loaded := misses[blockCache].plus(-1, misses[noCache])
	m.BlockMicros = max(seconds[blockCache]-seconds[noCache], 0) * 1e6 / max(loaded.BlockLoads, 1)
	if read := misses[pageCache].plus(-1, misses[blockCache]); read.DiskReads >= 1 {
		m.DiskReadMicros = max(seconds[pageCache]-seconds[blockCache], 0) * 1e6 / read.DiskReads
	}
	return nil
}
