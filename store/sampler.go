package store

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/pause"
	"helenus/internal/token"
	"helenus/store/compact"
	"helenus/store/sstable"
)

const (
	// sampleInterval is how often a table is sampled if anything has changed that may make garbage, and
	// sampleIntervalMax how often otherwise.
	sampleInterval    = 30 * time.Minute
	sampleIntervalMax = 24 * time.Hour
	// samplerTick is how often the sampler looks for tables that are due. It differs from the store's other periods,
	// and samplerPause from its other pauses, to fix the order of goroutines in simulations.
	samplerTick  = 61_003 * time.Millisecond
	samplerPause = 7 * time.Millisecond
	// unflushedAgeMin is the age from which a memtable is flushed if its tombstones may delete much of the table, and
	// unflushedBytesMin the least data for which that is done.
	unflushedAgeMin   = 20 * time.Minute
	unflushedBytesMin = 1 << 20
)

// sampler keeps the estimates of garbage up to date. It has its own goroutine, because sampling a large table takes
// too long to hold up the scheduling of compactions.
type sampler struct {
	store         *Store
	woken         chan struct{}
	hasSampledAll atomic.Bool // every table has had a sample since the store was opened
	rounds        uint64      // makes each sample another one
}

// conditions are what the garbage of a table depends on, besides its SSTables.
type conditions struct {
	def *schema.Table
	// deadCells grows as cells expire, and as tombstones become purgeable.
	deadCells int64
	// unflushedTombstones are those of the memtable, once it is old enough to be flushed for them.
	unflushedTombstones int64
}

// wake makes the sampler look for tables that have had much data added. It does not block.
func (p *sampler) wake() {
	select {
	case p.woken <- struct{}{}:
	default:
	}
}

func (p *sampler) run(ctx context.Context) {
	tick := time.NewTicker(samplerTick)
	defer tick.Stop()
	for {
		isTick := false
		select {
		case <-ctx.Done():
			return
		case <-p.woken:
		case <-tick.C:
			isTick = true
		}

		pause.For(ctx, samplerPause)
		p.sampleDue(ctx, isTick)
	}
}

// sampleDue samples the tables that have grown by much, and if byTime is set, also those whose interval has passed.
func (p *sampler) sampleDue(ctx context.Context, byTime bool) {
	s := p.store
	free, _, err := s.Space()
	if err != nil {
		return // writes and compactions report the error
	}

	for _, t := range s.sortedTables() {
		isDue := t.hasGrownMuch(free) || (byTime && t.isSampleOutdated())
		if !isDue || ctx.Err() != nil {
			continue
		}

		p.sample(ctx, t)
		if t.mayHideGarbage(free) && s.Failure() == nil {
			p.flushAndSample(ctx, t)
		}
		s.Compactor.wake()
	}
	if byTime {
		p.hasSampledAll.Store(true)
	}
}

// hasGrownMuch reports whether so much has been added to a table since its last sample that the garbage which that
// may have made matters to a budget. That is a sixteenth of the table, or less if the same share of all tables would
// take more than a sixth of the free space.
func (t *table) hasGrownMuch(freeBytes int64) bool {
	v := t.acquireView()
	if v == nil {
		return false
	}
	defer v.release()

	s, added := t.store, t.garbage.unsampledBytes(v.files)
	if s.opts.EagerReclaiming || s.admission.isFull() { // a few tombstones may delete much
		return added > 0
	}

	share := min(max(float64(freeBytes)/6/float64(s.LoadBytes()+1), 1./256), 1./16)
	leastBytes := min(s.shardBytes()/8, freeBytes/1000) // small tables can wait for their interval
	return added > max(int64(share*float64(v.fileBytes())), leastBytes)
}

// isSampleOutdated reports whether a table is due for a sample by the time since its last one.
func (t *table) isSampleOutdated() bool {
	v := t.acquireView()
	if v == nil {
		return false
	}
	defer v.release()

	g := &t.garbage
	g.mu.Lock()
	sampledAt, sampledIn := g.sampledAt, g.sampledIn
	compacted := g.compacted
	g.mu.Unlock()

	age := t.store.opts.Now().Sub(sampledAt).Abs()
	options, _ := t.store.opts.compactionOptions(t.def.Load()) // Compactor.run logs this error
	isRecent := age < sampleInterval && age.Seconds() < float64(options.TombstoneInterval)
	if isRecent && !t.store.admission.isFull() {
		return false
	}
	return age >= sampleIntervalMax || compacted || g.unsampledBytes(v.files) > 0 || v.conditions() != sampledIn
}

func (v *view) conditions() conditions {
	const roundingSeconds = 61

	t := v.t
	out := conditions{def: t.def.Load()}
	now := t.store.opts.Now()
	if now.Sub(v.active.created).Abs() >= unflushedAgeMin {
		out.unflushedTombstones = v.active.memtable.Stats().Tombstones
	}

	// Ranges whose horizon lies between these two are noticed only after sampleIntervalMax. An expired cell becomes
	// purgeable by the time of its write.
	gcBefore := t.gcBefore(out.def)
	horizons := []int64{gcBefore.Least(token.Whole()), gcBefore.Most()}
	for _, f := range v.files {
		m := f.Meta()
		count := func(second int64) {
			// The histogram is rounded to minutes. A sample that came a moment early would not be repeated.
			cells, _ := m.DropTimes.Through(min(second, now.Unix()) - roundingSeconds)
			out.deadCells += cells
		}

		count(now.Unix())
		for _, horizon := range horizons {
			count(min(horizon, now.Unix()) + int64(m.MinTTL))
			count(min(horizon, now.Unix()) + int64(m.MaxTTL))
		}
	}
	return out
}

// sample measures all SSTables of a table. It holds only a few of them at a time, so compactions go on freeing theirs.
func (p *sampler) sample(ctx context.Context, t *table) {
	v := t.acquireView()
	if v == nil {
		return
	}
	files := slices.Clone(v.files)
	t.garbage.beginSample(v)
	v.release()

	s := p.store
	p.rounds++
	r := rand.New(rand.NewPCG(binary.BigEndian.Uint64(s.seed[:]), p.rounds))
	s.opts.Scheduler.Run(elastic.Compaction, func() {
		for _, f := range files {
			// An SSTable that cannot be read keeps its estimate, and is tried again with the next sample.
			if err := t.measure(ctx, f, len(files), r); err != nil && ctx.Err() == nil && !t.isClosed() {
				s.opts.Log.Warn("cannot measure the garbage of an SSTable", "file", f.Path(), "error", err)
			}
		}
	})

	t.garbage.mu.Lock()
	defer t.garbage.mu.Unlock()
	t.garbage.sampledAt = s.opts.Now()
}

// beginSample records that a sample covers the SSTables of a view, and forgets those that have left the table.
func (g *garbageEstimates) beginSample(v *view) {
	now, in := v.t.store.opts.Now(), v.conditions()
	added := g.unsampledBytes(v.files)

	g.mu.Lock()
	defer g.mu.Unlock()

	// A merge that has fallen short is worth another attempt as the table is written over, or after a day.
	rewritten := float64(added) / float64(v.fileBytes()+1)
	days := now.Sub(g.sampledAt).Abs().Hours() / 24
	g.shortfall = max(0, g.shortfall-2*rewritten-days)

	g.sampledIn = in
	g.compacted = false

	old := g.byFile
	g.byFile = map[sstable.Descriptor]fileEstimate{}
	for _, f := range v.files {
		g.setLocked(f, fileEstimate{Estimate: old[f.Descriptor()].Estimate})
	}
}

// measure updates the estimate of an SSTable, unless it has been replaced or is set apart.
func (t *table) measure(ctx context.Context, f *sstable.Table, tableFiles int, r *rand.Rand) error {
	if ctx.Err() != nil || t.isSetApart(f) || !f.Ref() {
		return nil
	}
	inputs := []*sstable.Table{f}
	defer t.releaseFiles(inputs)

	others, err := t.acquireShadowing(inputs)
	if err != nil {
		return err
	}
	defer t.releaseFiles(others)

	s, def := t.store, t.def.Load()
	options, _ := s.opts.compactionOptions(def) // Compactor.run logs this error
	e, readBytes, err := compact.Measure(ctx, &compact.Job{
		Table:        outputDefinition(def, inputs),
		Inputs:       inputs,
		Others:       sstable.NewRuns(others),
		Outside:      t.outside,
		Now:          s.opts.Now().Unix(),
		GCBefore:     t.gcBefore(def),
		OnlyRepaired: options.OnlyRepaired,
		PieceBytes:   s.PieceBytes(),
	}, tableFiles, r)
	s.stats.SampledBytes.Add(uint64(readBytes))
	if err != nil {
		return err
	}

	g := &t.garbage
	g.mu.Lock()
	defer g.mu.Unlock()
	if _, isLive := g.byFile[f.Descriptor()]; isLive {
		g.setLocked(f, fileEstimate{Estimate: e})
	}
	return nil
}

// mayHideGarbage reports whether the tombstones of an old memtable may delete enough to exceed a budget. Nothing else
// would flush them if the table is idle.
func (t *table) mayHideGarbage(freeBytes int64) bool {
	v := t.acquireView()
	if v == nil {
		return false
	}
	defer v.release()

	if v.conditions().unflushedTombstones == 0 {
		return false
	}
	var garbage, affected float64
	for _, f := range v.files {
		e := t.garbage.of(f.Descriptor())
		garbage += e.Garbage * float64(f.Bytes())
		affected += e.Unflushed * float64(f.Bytes())
	}
	return affected >= unflushedBytesMin && garbage+affected > float64(min(v.fileBytes()/2, freeBytes))
}

func (p *sampler) flushAndSample(ctx context.Context, t *table) {
	err := t.flush(ctx)
	switch {
	case err == nil:
		p.sample(ctx, t)
	case !errors.Is(err, context.Canceled):
		p.store.health.failFlush(err)
	}
}
