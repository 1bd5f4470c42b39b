package sizing

import (
	"context"
	"math"

	"helenus/stress/campaign"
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

// continuedBy appends what a second warm-up of the same reads has read after the end of w. If the second is scaled up
// from a part of the reads, that leaves out its coarse start, in which the nodes' own reads are scaled up too.
func (w Warmup) continuedBy(second Warmup) Warmup {
	if len(w) == 0 {
		return second
	}
	last := w[len(w)-1]
	offset := last.plus(-1, second.after(last.Operations))
	for _, p := range second {
		if p.Operations > last.Operations*math.Sqrt(warmupGrowth) { // a shorter step would be noisy
			w = append(w, p.plus(1, offset))
		}
	}
	return w
}

const (
	warmupFirst    = 100 // partitions that are read up to the first point
	warmupGrowth   = 1.5 // the ratio of the operations of two points
	warmupInFlight = 4   // per node
	// A warm-up is complete when its misses have fallen to this fraction of those at its start.
	warmupComplete = 0.01
	// With a heavy tail that takes too long, so it also ends after one read for so many bytes of the sample.
	warmupBytesPerRead = 4 << 10
)

// warmUp empties the caches and measures how they fill. Only the reads run, because the reads of compactions would be
// counted too. The result is empty if there are no reads.
func (e *experiment) warmUp(ctx context.Context) (Warmup, error) {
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

	var done int64
	var firstLoads float64
	w, _, err := e.fillCaches(ctx, func(count int64) (warmupStep, error) {
		t, err := e.try(ctx, c, e.warmupProbe(count))
		if err != nil {
			return warmupStep{}, err
		}
		step := warmupStep{WarmupPoint: t.used.misses(), sent: count}
		step.Operations = float64(max(t.Operations, 1)) / (1 - e.writeShare)
		loads := step.BlockLoads / step.Operations
		if done == 0 {
			firstLoads = loads
		}
		done += count
		if loads <= warmupComplete*firstLoads || float64(done*warmupBytesPerRead) > e.filledBytes {
			step.end = EndComplete
		}
		return step, nil
	})
	return w, err
}

// warmupStep is what the nodes have read for some reads.
type warmupStep struct {
	WarmupPoint
	sent int64
	end  WarmupEnd // empty to go on
}

// fillCaches empties the caches, and measures how they fill with ever longer steps of reads. The result has at least
// two points, unless the reads run out.
func (e *experiment) fillCaches(
	ctx context.Context, read func(count int64) (warmupStep, error),
) (w Warmup, _ WarmupEnd, _ error) {
	if err := e.cluster.emptyCaches(ctx, e.keyspace); err != nil {
		return nil, "", err
	}

	var total WarmupPoint
	for done := int64(0); ; {
		count := int64(math.Ceil(max(float64(done)*(warmupGrowth-1), warmupFirst)))
		step, err := read(count)
		if err != nil {
			return nil, "", err
		}
		done += step.sent
		total = total.plus(1, step.WarmupPoint)

		// The slope of the last step is extrapolated, so a short one joins the step before it.
		if 2*step.sent < count && len(w) > 0 {
			w = w[:len(w)-1]
		}
		w = append(w, total)
		if step.sent < count || (len(w) >= 2 && step.end != "") {
			return w, step.end, nil
		}
	}
}

// misses returns what the nodes have read, without the number of operations.
func (s *spent) misses() WarmupPoint {
	return WarmupPoint{
		BlockLoads: float64(s.BlockLoads),
		BlockBytes: float64(s.BlockLoadBytes),
		DiskReads:  s.diskReads,
		DiskBytes:  float64(s.DiskReadBytes),
	}
}

// finishWarmup fills in what the nodes could not count, and extends the curve to all of the sample.
func (m *Measurement) finishWarmup(w Warmup, stored *spent) Warmup {
	if len(w) == 0 {
		return nil
	}
	if w.fillInDiskReads(stored) {
		m.warn(uncountedDiskReads)
	}
	return w.extend(m.sampleBytes())
}

const uncountedDiskReads = "The nodes cannot count their disk reads, which needs Linux and a local block device. " +
	"Each block that they load is assumed to take one read."

// fillInDiskReads derives the disk reads from the block loads if the nodes have counted none, and reports whether it
// did. stored gives the compression ratio.
func (w Warmup) fillInDiskReads(stored *spent) bool {
	last := w[len(w)-1]
	if last.DiskReads > 0 {
		return false
	}
	for i := range w {
		p := &w[i]
		p.DiskReads = p.BlockLoads
		if last.DiskBytes == 0 {
			p.DiskBytes = p.BlockBytes * float64(stored.SSTableBytes) / float64(max(stored.UncompressedBytes, 1))
		}
	}
	return true
}

const (
	// overwrittenFlushes is in how many flushes rows are overwritten, which makes half of the sample. The misses are
	// averaged over the last averagedFlushes, in which size-tiered compaction goes through two tiers.
	overwrittenFlushes = flushesPerSample / 2
	averagedFlushes    = 16
	coldProbeReads     = 500
)

// warmUpOverwritten overwrites a fixed share of the sample, and returns the Warmup for the mean number of SSTables that
// a read then meets. The result is empty unless the mix both reads and writes.
func (e *experiment) warmUpOverwritten(ctx context.Context) (Warmup, error) {
	if e.reads == "" || e.writes == "" {
		return nil, nil
	}
	e.progress("Overwriting half of the sample")
	loads, err := e.overwrite(ctx)
	if err != nil {
		return nil, err
	}
	w, err := e.warmUp(ctx)
	if err != nil {
		return nil, err
	}

	// Reads that load more blocks each fill a cache in fewer operations.
	mean, last := sum(loads, func(x *float64) float64 { return *x })/float64(len(loads)), loads[len(loads)-1]
	for i := range w {
		w[i].Operations *= max(last, 1) / max(mean, 1)
	}
	return w, nil
}

// overwrite runs the mix's writes. It returns the blocks that some cold reads have loaded after each of the last flushes.
func (e *experiment) overwrite(ctx context.Context) (loads []float64, _ error) {
	writer, err := e.startMix(ctx, e.writes)
	if err != nil {
		return nil, err
	}
	defer writer.Close()
	reader, err := e.startMix(ctx, e.reads)
	if err != nil {
		return nil, err
	}
	defer reader.Close()

	for left := overwrittenFlushes; left > 0; left-- {
		if _, _, err := writer.Probe(ctx, e.flushPiece()); err != nil {
			return nil, err
		}
		if err := e.quiesce(ctx); err != nil {
			return nil, err
		}
		if left > averagedFlushes {
			continue
		}

		blocks, err := e.countColdLoads(ctx, reader)
		if err != nil {
			return nil, err
		}
		loads = append(loads, blocks)
	}
	return loads, nil
}

// countColdLoads returns the blocks that coldProbeReads load into empty caches. It takes the lower of two counts,
// because a node may sample its garbage after a flush, which loads blocks too.
func (e *experiment) countColdLoads(ctx context.Context, reader *campaign.Campaign) (float64, error) {
	fewest := math.Inf(1)
	for range 2 {
		if err := e.cluster.emptyCaches(ctx, e.keyspace); err != nil {
			return 0, err
		}
		t, err := e.try(ctx, reader, e.warmupProbe(coldProbeReads))
		if err != nil {
			return 0, err
		}
		fewest = min(fewest, float64(t.used.BlockLoads))
	}
	return fewest, nil
}

func (e *experiment) warmupProbe(reads int64) campaign.Probe {
	return campaign.Probe{InFlight: warmupInFlight * e.result.Nodes, Partitions: reads}
}
