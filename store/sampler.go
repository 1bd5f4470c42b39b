package store

import (
	"context"
	"encoding/binary"
	"math"
	"math/rand/v2"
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
	// spotChecks is how many SSTables are measured to find out whether the estimates of the others still hold.
	spotChecks = 32
)

// sampler keeps the estimates of garbage up to date. It has its own goroutine, because sampling a large table takes
// too long to hold up the scheduling of compactions.
type sampler struct {
	store         *Store
	woken         chan struct{}
	hasSampledAll atomic.Bool // every table has had a sample since the store was opened
	seeds         uint64      // how many have been used
}

// fileSample describes the last sample of an SSTable.
type fileSample struct {
	at   time.Time
	seed uint64 // chooses the partitions
	// deadSteps is a result of deadCounter.steps.
	deadSteps int64
}

// candidate is an SSTable that may be measured.
type candidate struct {
	file      *sstable.Table
	last      fileEstimate
	deadSteps int64
}

// isDue reports whether the SSTable must be measured, whatever has happened to the others.
func (c candidate) isDue(now time.Time) bool {
	return now.Sub(c.last.sample.at).Abs() >= sampleIntervalMax || c.deadSteps != c.last.sample.deadSteps
}

// conditions are what the garbage of a table depends on, besides its SSTables.
type conditions struct {
	def *schema.Table
	// deadCells grows as cells expire, and as tombstones become purgeable.
	deadCells int64
	// unflushedTombstones counts the tombstones in the memtable, once it is old enough to be flushed for them.
	unflushedTombstones int64
}

// wake makes the sampler look for tables that have had much data added. It does not block.
func (sa *sampler) wake() {
	select {
	case sa.woken <- struct{}{}:
	default:
	}
}

func (sa *sampler) run(ctx context.Context) {
	tick := time.NewTicker(samplerTick)
	defer tick.Stop()
	for {
		isTick := false
		select {
		case <-ctx.Done():
			return
		case <-sa.woken:
		case <-tick.C:
			isTick = true
		}

		pause.For(ctx, samplerPause)
		sa.sampleDue(ctx, isTick)
	}
}

// sampleDue samples the tables that have grown by much, and if byTime is set, also the tables whose interval has
// passed.
func (sa *sampler) sampleDue(ctx context.Context, byTime bool) {
	s := sa.store
	free, _, err := s.Space()
	if err != nil {
		return // writes and compactions report the error
	}

	for _, t := range s.sortedTables() {
		switch {
		case ctx.Err() != nil:
			return
		case t.hasGrownMuch(free):
			sa.sample(ctx, t, 0)
		case byTime && t.isSampleOutdated():
			sa.sample(ctx, t, s.significantShare(free)/2)
		default:
			continue
		}

		mustFlush := t.mayHideGarbage(free) && s.Failure() == nil
		if mustFlush && s.flusher.flush(ctx, t, forTombstones) {
			sa.sample(ctx, t, 0)
		}
		s.Compactor.wake()
	}
	if byTime {
		sa.hasSampledAll.Store(true)
	}
}

// significantShare returns the share of a table that matters to a budget if it becomes garbage. That is a sixteenth, or
// less if the same share of all tables would take more than a sixth of the free space.
func (s *Store) significantShare(freeBytes int64) float64 {
	return min(max(float64(freeBytes)/6/float64(s.LoadBytes()+1), 1./256), 1./16)
}

// hasGrownMuch reports whether so much has been added to a table since its last sample that the garbage which that
// may have made matters to a budget.
func (t *table) hasGrownMuch(freeBytes int64) bool {
	v := t.acquireVersion()
	if v == nil {
		return false
	}
	defer v.release()

	s, added := t.store, t.garbage.unsampledBytes(v.files)
	if s.opts.EagerReclaiming || s.diskState().IsFull() { // a few tombstones may delete much
		return added > 0
	}

	share := s.significantShare(freeBytes)
	leastBytes := min(s.ShardBytes()/8, freeBytes/1000) // small tables can wait for their interval
	return added > max(int64(share*float64(v.fileBytes())), leastBytes)
}

// isSampleOutdated reports whether a table is due for a sample by the time since its last one.
func (t *table) isSampleOutdated() bool {
	v := t.acquireVersion()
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
	if isRecent && !t.store.diskState().IsFull() {
		return false
	}

	// Nothing in the store shows that rows have become obsolete.
	if len(v.files) > 0 && t.store.opts.Cluster.RowHorizon(t.def.Load()) != nil {
		return true
	}
	return age >= sampleIntervalMax || compacted || g.unsampledBytes(v.files) > 0 || v.conditions() != sampledIn
}

func (v *version) conditions() conditions {
	t := v.table
	out := conditions{def: t.def.Load()}
	now := t.store.opts.Now()
	if now.Sub(v.active.created).Abs() >= unflushedAgeMin {
		out.unflushedTombstones = v.active.memtable.Stats().Tombstones
	}

	dead := t.deadCounter()
	for _, f := range v.files {
		for _, cells := range dead.cells(f) {
			out.deadCells += cells
		}
	}
	return out
}

// deadCounter counts the cells of SSTables that have expired or become purgeable, from their statistics.
type deadCounter struct {
	now int64
	// Ranges whose horizon lies between these two are noticed only after sampleIntervalMax.
	leastHorizon, mostHorizon int64
}

func (t *table) deadCounter() deadCounter {
	now := t.store.opts.Now().Unix()
	gcBefore := t.gcBefore(t.def.Load())
	return deadCounter{
		now:          now,
		leastHorizon: min(gcBefore.Least(token.Whole()), now),
		mostHorizon:  min(gcBefore.Most(), now),
	}
}

// cells returns how many cells have expired, and how many are purgeable by each horizon and each end of the range of
// TTLs. An expired cell becomes purgeable by the time of its write.
func (d deadCounter) cells(f *sstable.Table) (counts [5]int64) {
	// The histogram is rounded to minutes. A sample that came a moment early would not be repeated.
	const roundingSeconds = 61

	m := f.Meta()
	minTTL, maxTTL := int64(m.MinTTL), int64(m.MaxTTL)
	seconds := [...]int64{
		d.now, d.leastHorizon + minTTL, d.leastHorizon + maxTTL, d.mostHorizon + minTTL, d.mostHorizon + maxTTL,
	}
	for i, second := range seconds {
		counts[i], _ = m.DropTimes.Through(min(second, d.now) - roundingSeconds)
	}
	return counts
}

// steps returns a number that grows whenever another sixteenth of an SSTable's tombstones and expiring cells has
// expired or become purgeable, and so also with the last of them.
func (d deadCounter) steps(f *sstable.Table) (steps int64) {
	all, _ := f.Meta().DropTimes.Through(math.MaxInt64)
	for _, cells := range d.cells(f) {
		steps += 16 * cells / max(1, all)
	}
	return steps
}

// sample updates the estimates of a table. SSTables that are not due keep their estimates if spot checks show a change
// of less than tolerance, a share of their bytes. sample holds only a few SSTables at a time, so compactions can still
// free their inputs.
func (sa *sampler) sample(ctx context.Context, t *table, tolerance float64) {
	v := t.acquireVersion()
	if v == nil {
		return
	}
	due, others := t.garbage.beginSample(v)
	v.release()

	s := sa.store
	s.opts.Scheduler.Run(elastic.Compaction, func() {
		maySkipOthers := tolerance > 0 && len(others) > spotChecks
		if !maySkipOthers || sa.spotCheck(ctx, t, others) >= tolerance {
			due = append(due, others...)
		}
		for _, c := range due {
			sa.update(ctx, t, c, sa.nextSeed())
		}
	})

	t.garbage.mu.Lock()
	defer t.garbage.mu.Unlock()
	t.garbage.sampledAt = s.opts.Now()
}

// spotCheck measures the SSTables at spotChecks evenly spaced bytes, and returns by what share of all bytes the
// estimates are off. The size of a write does not tell, because one tombstone may delete any amount of data.
func (sa *sampler) spotCheck(ctx context.Context, t *table, candidates []candidate) float64 {
	var total float64
	for _, c := range candidates {
		total += float64(c.file.Bytes())
	}

	var garbage, alone, unflushed float64
	position := sa.random(sa.nextSeed()).Float64() // a check falls on each whole number
	for _, c := range candidates {
		start := position
		position += spotChecks * float64(c.file.Bytes()) / total
		share := (math.Floor(position) - math.Floor(start)) / spotChecks
		if share == 0 {
			continue
		}

		// With the same partitions as last time, a difference is a change and not an error of the sample.
		e := sa.update(ctx, t, c, c.last.sample.seed)
		garbage += share * (e.Garbage - c.last.Garbage)
		alone += share * (e.Alone - c.last.Alone)
		unflushed += share * (e.Unflushed - c.last.Unflushed)
	}
	return max(math.Abs(garbage), math.Abs(alone), unflushed)
}

func (sa *sampler) nextSeed() uint64 {
	sa.seeds++
	return sa.seeds
}

func (sa *sampler) random(seed uint64) *rand.Rand {
	return rand.New(rand.NewPCG(binary.BigEndian.Uint64(sa.store.seed[:]), seed))
}

// update measures an SSTable, and returns its estimate. An SSTable that has been replaced, is set apart or cannot be
// read keeps its last one.
func (sa *sampler) update(ctx context.Context, t *table, c candidate, seed uint64) compact.Estimate {
	s, f := sa.store, c.file
	if ctx.Err() != nil || t.health.isSetApart(f) || !f.Ref() {
		return c.last.Estimate
	}
	defer t.releaseFiles([]*sstable.Table{f})

	e, err := t.measure(ctx, f, sa.random(seed))
	if err != nil {
		if ctx.Err() == nil && !t.isClosed() {
			s.opts.Log.Warn("cannot measure the garbage of an SSTable", "file", f.Path(), "error", err)
		}
		return c.last.Estimate
	}
	sample := fileSample{at: s.opts.Now(), seed: seed, deadSteps: c.deadSteps}

	g := &t.garbage
	g.mu.Lock()
	defer g.mu.Unlock()
	if _, isLive := g.byFile[f.Descriptor()]; isLive {
		g.setLocked(f, fileEstimate{Estimate: e, sample: sample})
	}
	return e
}

// beginSample records that a sample covers the SSTables of a version, and forgets the SSTables that have left the
// table. It returns the SSTables that are due, and the others.
func (g *garbageEstimates) beginSample(v *version) (due, others []candidate) {
	now := v.table.store.opts.Now()
	in := v.conditions()
	added := g.unsampledBytes(v.files)
	dead := v.table.deadCounter()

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
		c := candidate{file: f, last: old[f.Descriptor()], deadSteps: dead.steps(f)}
		c.last.unsampledBytes = 0
		g.setLocked(f, c.last)

		if c.isDue(now) {
			due = append(due, c)
		} else {
			others = append(others, c)
		}
	}
	return due, others
}

// measure samples an SSTable, to which the caller holds a reference.
func (t *table) measure(ctx context.Context, f *sstable.Table, r *rand.Rand) (compact.Estimate, error) {
	inputs := []*sstable.Table{f}
	others, err := t.acquireFiles(t.shadowing(inputs))
	if err != nil {
		return compact.Estimate{}, err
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
		RowHorizon:   s.opts.Cluster.RowHorizon(def),
		OnlyRepaired: options.OnlyRepaired,
		PieceBytes:   s.PieceBytes(),
	}, s.LoadBytes(), r)
	s.stats.SampledBytes.Add(uint64(readBytes))
	return e, err
}

// mayHideGarbage reports whether the tombstones of an old memtable may delete enough to exceed a budget. Nothing else
// would flush them if the table is idle.
func (t *table) mayHideGarbage(freeBytes int64) bool {
	v := t.acquireVersion()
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
