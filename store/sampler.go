package store

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"helenus/internal/elastic"
	"helenus/internal/pause"
	"helenus/store/compact"
	"helenus/store/garbage"
	"helenus/store/sstable"
)

// samplerTick is how often the sampler looks for tables that are due, so an estimate follows a flush of tombstones
// within a minute. It differs from the store's other periods, and samplerPause from its other pauses, to fix the order
// of goroutines in simulations.
const (
	samplerTick  = 53_003 * time.Millisecond
	samplerPause = 7 * time.Millisecond
)

// sampler takes the samples that package garbage finds due. It has its own goroutine, because sampling a large table
// takes too long to hold up the scheduling of compactions.
type sampler struct {
	store         *Store
	woken         chan struct{}
	hasSampledAll atomic.Bool // every table has had a sample since the store was opened
	seeds         uint64      // how many have been used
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
		node := sa.node(free)
		switch {
		case ctx.Err() != nil:
			return
		case byTime && t.isSampleOutdated(node):
			sa.sample(ctx, t, node.SignificantShare()/2)
		case t.hasGrownMuch(node):
			sa.sampleGrown(ctx, t, node)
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

func (sa *sampler) node(freeBytes int64) garbage.Node {
	s := sa.store
	return garbage.Node{
		FreeBytes:  freeBytes,
		LoadBytes:  s.LoadBytes(),
		ShardBytes: s.ShardBytes(),
		IsFull:     s.diskState().IsFull(),
		IsEager:    s.opts.EagerReclaiming,
	}
}

// garbageFiles describes SSTables to package garbage, without their DeadSteps.
func garbageFiles(files []*sstable.Table) []garbage.File {
	out := make([]garbage.File, len(files))
	for i, f := range files {
		out[i] = garbage.File{ID: f.Descriptor(), Bytes: f.Bytes()}
	}
	return out
}

// hasGrownMuch reports whether a table is due for a sample by what has been added since its last one.
func (t *table) hasGrownMuch(node garbage.Node) bool {
	v := t.acquireVersion()
	if v == nil {
		return false
	}
	defer v.release()
	return node.HasGrownMuch(v.fileBytes(), t.garbage.UnsampledBytes(garbageFiles(v.files)))
}

// isSampleOutdated reports whether a table is due for a sample by the time since its last one.
func (t *table) isSampleOutdated(node garbage.Node) bool {
	v := t.acquireVersion()
	if v == nil {
		return false
	}
	defer v.release()

	o, def := &t.store.opts, t.def.Load()
	now, last := o.Now(), t.garbage.Last()
	options, _ := o.compactionOptions(def) // Compactor.run logs this error
	if last.IsRecent(now, options.TombstoneInterval, node) {
		return false
	}

	// Nothing in the store shows that rows have become obsolete.
	if len(v.files) > 0 && o.Cluster.RowHorizon(def) != nil {
		return true
	}
	return last.IsOutdated(now, v.conditions(), t.garbage.UnsampledBytes(garbageFiles(v.files)))
}

// mayHideGarbage reports whether the tombstones of an old memtable may delete enough to exceed a budget. Nothing else
// would flush them if the table is idle.
func (t *table) mayHideGarbage(freeBytes int64) bool {
	v := t.acquireVersion()
	if v == nil {
		return false
	}
	defer v.release()
	return v.conditions().UnflushedTombstones > 0 && t.garbage.MayHide(garbageFiles(v.files), freeBytes)
}

func (v *version) conditions() garbage.Conditions {
	t := v.table
	out := garbage.Conditions{Table: t.def.Load()}
	if t.store.opts.Now().Sub(v.active.created).Abs() >= garbage.UnflushedAgeMin {
		out.UnflushedTombstones = v.active.memtable.Stats().Tombstones
	}

	dead := t.deadCounter()
	for _, f := range v.files {
		out.DeadCells += dead.Cells(f.Meta())
	}
	return out
}

func (t *table) deadCounter() garbage.DeadCounter {
	return garbage.NewDeadCounter(t.store.opts.Now().Unix(), t.gcBefore(t.def.Load()))
}

// sample updates the estimates of a table. SSTables that are not due keep their estimates if spot checks show a change
// of less than tolerance, a share of their bytes. sample holds only a few SSTables at a time, so compactions can still
// free their inputs.
func (sa *sampler) sample(ctx context.Context, t *table, tolerance float64) {
	s := sa.store
	files, described, conditions := t.describeForSample()
	due, others := t.garbage.BeginSample(s.opts.Now(), conditions, described)

	s.opts.Scheduler.Run(elastic.Compaction, func() {
		maySkipOthers := tolerance > 0 && len(others) > garbage.SpotChecks
		if !maySkipOthers || sa.spotCheck(ctx, t, files, others) >= tolerance {
			due = append(due, others...)
		}
		for _, c := range due {
			sa.update(ctx, t, files[c.Index], c, sa.nextSeed())
		}
	})
	t.garbage.EndSample(s.opts.Now())
}

// sampleGrown updates the estimates of a table that has grown by much.
func (sa *sampler) sampleGrown(ctx context.Context, t *table, node garbage.Node) {
	s := sa.store
	files, described, conditions := t.describeForSample()
	if !t.garbage.TakesTurns(len(files), node) {
		sa.sample(ctx, t, 0)
		return
	}

	var growth garbage.Growth
	chosen := t.garbage.BeginTurn(s.opts.Now(), conditions, described)
	s.opts.Scheduler.Run(elastic.Compaction, func() {
		for _, c := range chosen {
			growth.Add(c, sa.update(ctx, t, files[c.Index], c, sa.nextSeed()))
		}
	})
	t.garbage.EndTurn(growth)
	t.garbage.EndSample(s.opts.Now())
}

// describeForSample returns the table's SSTables without references, and describes them. A dropped table has none.
func (t *table) describeForSample() (files []*sstable.Table, described []garbage.File, _ garbage.Conditions) {
	v := t.acquireVersion()
	if v == nil {
		return nil, nil, garbage.Conditions{}
	}
	defer v.release()

	described = garbageFiles(v.files)
	dead := t.deadCounter()
	for i, f := range v.files {
		described[i].DeadSteps = dead.Steps(f.Meta())
	}
	return v.files, described, v.conditions()
}

// spotCheck measures some of the candidates, and returns by what share of all their bytes the estimates are off.
func (sa *sampler) spotCheck(
	ctx context.Context, t *table, files []*sstable.Table, candidates []garbage.Candidate,
) float64 {
	var drift garbage.Drift
	for _, spot := range garbage.Spots(candidates, sa.random(sa.nextSeed()).Float64()) {
		// With the same partitions as last time, a difference is a change and not an error of the sample.
		drift.Add(spot, sa.update(ctx, t, files[spot.Index], spot.Candidate, spot.Seed))
	}
	return drift.Share()
}

func (sa *sampler) nextSeed() uint64 {
	sa.seeds++
	return sa.seeds
}

func (sa *sampler) random(seed uint64) *rand.Rand {
	return rand.New(rand.NewPCG(binary.BigEndian.Uint64(sa.store.seed[:]), seed))
}

// update measures the SSTable f of a candidate, and returns its estimate. An SSTable that has been replaced, is set
// apart or cannot be read keeps its last one.
func (sa *sampler) update(
	ctx context.Context, t *table, f *sstable.Table, c garbage.Candidate, seed uint64,
) compact.Estimate {
	s, estimate := sa.store, c.Last
	if ctx.Err() != nil || t.health.isSetApart(f) {
		return estimate
	}

	err := t.useFile(f, func() error {
		measured, err := t.measure(ctx, f, sa.random(seed))
		if err != nil {
			return err
		}
		estimate = measured
		t.garbage.Record(s.opts.Now(), c.File, seed, estimate)
		return nil
	})
	if err != nil && ctx.Err() == nil && !t.isClosed() {
		s.opts.Log.Warn("cannot measure the garbage of an SSTable", "file", f.Path(), "error", err)
	}
	return estimate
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
