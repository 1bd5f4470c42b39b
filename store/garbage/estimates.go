package garbage

import (
	"math"
	"time"

	"helenus/internal/checked"
	"helenus/store/compact"
	"helenus/store/sstable"
)

// Estimates is what a table knows about its garbage. It is not persisted, and is safe for concurrent use. The zero
// value knows of no garbage.
type Estimates struct {
	mu        checked.Mutex // guards the fields below
	byFile    map[sstable.Descriptor]fileEstimate
	last      LastSample
	shortfall float64          // see compact.State.MergeShortfall
	obstacle  compact.Obstacle // of the last attempt to choose a step
	// growthRate is the garbage that the SSTables have recently gained, as a multiple of their exposedShare.
	growthRate float64
	turn       uint32 // of the last call of BeginTurn
}

// fileEstimate is the estimate of one SSTable, from its own sample or from the estimates of the SSTables that it
// replaces.
type fileEstimate struct {
	compact.Estimate
	// unsampledBytes is how much flushed or streamed data has gone into the SSTable since the table's last sample.
	unsampledBytes int64
	// staleShare is how much was added to the table between the estimate and the table's last sample, as a share of
	// the table.
	staleShare float64
	sample     fileSample // zero unless the estimate is from the SSTable's own sample
}

// fileSample describes the last sample of an SSTable.
type fileSample struct {
	at        time.Time
	seed      uint64 // chooses the partitions
	deadSteps int64  // see File.DeadSteps
}

// Of returns the estimate of an SSTable with its extrapolated garbage, or the zero value.
func (g *Estimates) Of(id sstable.Descriptor) compact.Estimate {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.extrapolateLocked(g.byFile[id])
}

func (g *Estimates) ofLocked(f File) fileEstimate {
	if e, ok := g.byFile[f.ID]; ok {
		return e
	}
	return fileEstimate{unsampledBytes: f.Bytes}
}

func (g *Estimates) setLocked(f File, e fileEstimate) {
	if g.byFile == nil {
		g.byFile = map[sstable.Descriptor]fileEstimate{}
	}
	g.byFile[f.ID] = e
}

// HasAny reports whether any SSTable is known to have garbage.
func (g *Estimates) HasAny() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, e := range g.byFile {
		if e.Garbage > 0 {
			return true
		}
	}
	return false
}

// UnsampledBytes returns how much has been added to some SSTables since the last sample.
func (g *Estimates) UnsampledBytes(files []File) int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.unsampledBytesLocked(files)
}

func (g *Estimates) unsampledBytesLocked(files []File) (n int64) {
	for _, f := range files {
		n += g.ofLocked(f).unsampledBytes
	}
	return n
}

// Annotate adds the estimates to the arguments of compact.PickReclaim.
func (g *Estimates) Annotate(infos []compact.Info, s *compact.State) {
	g.mu.Lock()
	defer g.mu.Unlock()
	s.MergeShortfall = g.shortfall
	for i := range infos {
		infos[i].Estimate = g.byFile[infos[i].ID].Estimate
	}
}

// Obstacle returns the argument of the last call of SetObstacle.
func (g *Estimates) Obstacle() compact.Obstacle {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.obstacle
}

// SetObstacle records why the last attempt to choose a step has found none.
func (g *Estimates) SetObstacle(obstacle compact.Obstacle) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.obstacle = obstacle
}

// Inherit gives the outputs of a compaction's step the garbage of the inputs, less what the step has freed. The outputs
// of reclaiming get none, so that a step is never repeated on the strength of the same sample.
func (g *Estimates) Inherit(old, fresh []File, reclaims bool) {
	g.mu.Lock()
	defer g.mu.Unlock()

	written := float64(totalBytes(fresh))
	freed := max(0, float64(totalBytes(old))-written)
	var garbage, alone, tombstones, unsampled, stale float64
	for _, f := range old {
		e := g.ofLocked(f)
		garbage += e.Garbage * float64(f.Bytes)
		alone += e.Alone * float64(f.Bytes)
		tombstones += e.Tombstones * float64(f.Bytes)
		unsampled += float64(e.unsampledBytes)
		stale += e.staleShare * float64(f.Bytes)
		delete(g.byFile, f.ID)
	}

	for _, f := range fresh {
		e := fileEstimate{unsampledBytes: int64(math.Ceil(unsampled * float64(f.Bytes) / written))}
		if !reclaims {
			e.Garbage = min(max(garbage-freed, 0)/written, 1)
			e.Alone = min(max(alone-freed, 0)/written, e.Garbage)
			e.staleShare = stale / (written + freed)
		}
		e.Tombstones = min(tombstones/written, 1-e.Garbage)
		g.setLocked(f, e)
	}
	g.last.HasCompacted = g.last.HasCompacted || !reclaims
}

// Reclaimed is the result of a task of compact.PickReclaim. Sizes are in bytes.
type Reclaimed struct {
	IsMerge                   bool // and not the rewrite of SSTables that others shadow
	InputBytes, TableBytes    int64
	FreedBytes, ExpectedBytes int64
}

// NoteReclaimed compares what a task has freed with what it was expected to.
func (g *Estimates) NoteReclaimed(r Reclaimed) {
	shortfall := max(0, 1-float64(r.FreedBytes)/float64(r.ExpectedBytes+1))

	g.mu.Lock()
	defer g.mu.Unlock()

	// A step that has fallen far short is no reason to sample again, which would only propose the same step.
	g.last.HasCompacted = g.last.HasCompacted || shortfall < 0.5
	if r.IsMerge {
		// A small merge says little about the others, and one of half the table says all.
		weight := min(max(2*float64(r.InputBytes)/float64(r.TableBytes+1), 1./8), 1)
		g.shortfall += weight * (shortfall - g.shortfall)
	}
}

// NoteTombstones records that a flush has added tombstones to the table's SSTables.
func (g *Estimates) NoteTombstones() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.last.HasDeleted = true
}

// Last describes the table's last sample.
func (g *Estimates) Last() LastSample {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.last
}

// Candidate is an SSTable that a sample may measure.
type Candidate struct {
	File
	Index int              // in the argument of BeginSample
	Last  compact.Estimate // its estimate so far
	Seed  uint64           // that of its last sample

	staleShare float64 // see fileEstimate
}

// BeginSample records that a sample covers all SSTables of a table, and forgets the SSTables that have left it. It
// returns the SSTables that must be measured whatever has happened to the others, and those others.
func (g *Estimates) BeginSample(now time.Time, in Conditions, files []File) (due, others []Candidate) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.beginSampleLocked(now, in, files)
}

func (g *Estimates) beginSampleLocked(now time.Time, in Conditions, files []File) (due, others []Candidate) {
	// A merge that has fallen short is worth another attempt as the table is written over, or after a day.
	rewritten := float64(g.unsampledBytesLocked(files)) / float64(totalBytes(files)+1)
	days := now.Sub(g.last.At).Abs().Hours() / 24
	g.shortfall = max(0, g.shortfall-2*rewritten-days)

	g.last.In = in
	g.last.HasCompacted = false
	g.last.HasDeleted = false
	g.last.IsPartial = false

	old := g.byFile
	g.byFile = map[sstable.Descriptor]fileEstimate{}
	for i, f := range files {
		e, isKnown := old[f.ID]
		e.unsampledBytes = 0
		if isKnown {
			e.staleShare += rewritten
		}
		g.setLocked(f, e)

		c := Candidate{File: f, Index: i, Last: e.Estimate, Seed: e.sample.seed, staleShare: e.staleShare}
		if now.Sub(e.sample.at).Abs() >= SampleIntervalMax || f.DeadSteps != e.sample.deadSteps {
			due = append(due, c)
		} else {
			others = append(others, c)
		}
	}
	return due, others
}

// Record stores the estimate of a sample with some seed, unless a compaction has replaced the SSTable meanwhile. That
// estimate would stay for ever, and make HasAny true.
func (g *Estimates) Record(now time.Time, f File, seed uint64, e compact.Estimate) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if _, isLive := g.byFile[f.ID]; isLive {
		g.setLocked(f, fileEstimate{Estimate: e, sample: fileSample{at: now, seed: seed, deadSteps: f.DeadSteps}})
	}
}

// EndSample records the time of a sample.
func (g *Estimates) EndSample(now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.last.At = now
}

// MayHide reports whether the tombstones of an old memtable may delete enough of some SSTables to exceed a budget.
func (g *Estimates) MayHide(files []File, freeBytes int64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()

	var garbage, affected float64
	for _, f := range files {
		e := g.byFile[f.ID]
		garbage += e.Garbage * float64(f.Bytes)
		affected += e.Unflushed * float64(f.Bytes)
	}
	return affected >= unflushedBytesMin && garbage+affected > float64(min(totalBytes(files)/2, freeBytes))
}
