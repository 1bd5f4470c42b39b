package store

import (
	"math"
	"path"
	"time"

	"helenus/internal/checked"
	"helenus/internal/cql/schema"
	"helenus/internal/diskbudget"
	"helenus/store/compact"
	"helenus/store/sstable"
)

// Footprint divides the disk space of some SSTables, including their index entries, into garbage and needed data. The
// division is estimated from samples; see docs/design/garbage.md.
type Footprint struct {
	Bytes int64
	// GarbageBytes is what a compaction could free now: overwritten and deleted cells, expired values, dropped columns,
	// and tombstones that may be purged.
	GarbageBytes int64
	// TombstoneBytes is the part of the needed data that consists of tombstones and expired cells which must be kept.
	TombstoneBytes int64
}

// NeededBytes returns the space that no compaction could free now.
func (f Footprint) NeededBytes() int64 { return f.Bytes - f.GarbageBytes }

func (f *Footprint) add(other Footprint) {
	f.Bytes += other.Bytes
	f.GarbageBytes += other.GarbageBytes
	f.TombstoneBytes += other.TombstoneBytes
}

// isOverBudget reports whether the garbage of a table exceeds its needed data.
func (f Footprint) isOverBudget() bool {
	return f.GarbageBytes > diskbudget.TableGarbageMax(f.NeededBytes())
}

// TableGarbage describes the garbage of one table on this node.
type TableGarbage struct {
	Footprint
	// MeasuredAt is when the SSTables were last sampled. It is zero, and so are the estimates, before the first time.
	MeasuredAt time.Time
	// OverBudget is set if the garbage exceeds the needed data, or if the table has garbage on a volume that is over its
	// budget.
	OverBudget bool
	Obstacle   compact.Obstacle // NoObstacle unless OverBudget is set
}

// Garbage returns the TableGarbage of a table, or the zero value if there is no such table. It reads no SSTable.
func (s *Store) Garbage(id schema.TableID) (out TableGarbage) {
	t := s.table(id)
	if t == nil {
		return out
	}

	isOnFullVolume := false
	for dir, f := range t.footprints() {
		out.add(f)
		isOnFullVolume = isOnFullVolume || (f.GarbageBytes > 0 && s.Compactor.reclaimer.isOverBudget(dir))
	}
	out.OverBudget = out.isOverBudget() || isOnFullVolume

	t.garbage.mu.Lock()
	out.MeasuredAt = t.garbage.sampledAt
	obstacle := t.garbage.obstacle
	t.garbage.mu.Unlock()

	// A volume may get back within its budget by the steps of other tables.
	othersReclaim := !out.isOverBudget() && s.Compactor.reclaimer.isRunning.Load()
	switch {
	case !out.OverBudget:
	case !s.Compactor.Enabled(id):
		out.Obstacle = compact.CompactionDisabled
	case !othersReclaim && !t.isCompacting():
		out.Obstacle = obstacle
	}
	return out
}

func (t *table) isCompacting() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.running) > 0
}

// footprints returns the Footprint of the table in each data directory that has some of its SSTables.
func (t *table) footprints() map[string]Footprint {
	v := t.acquireVersion()
	if v == nil {
		return nil
	}
	defer v.release()

	out := map[string]Footprint{}
	for _, f := range v.files {
		bytes := f.Bytes() + t.indexes.EntryBytes(f)
		e := t.garbage.of(f.Descriptor())

		dir := dataDirOf(f.Dir())
		sum := out[dir]
		sum.add(Footprint{
			Bytes:          bytes,
			GarbageBytes:   int64(e.Garbage * float64(bytes)),
			TombstoneBytes: int64(e.Tombstones * float64(bytes)),
		})
		out[dir] = sum
	}
	return out
}

// Volume describes a volume that holds data directories. Sizes are in bytes.
type Volume struct {
	VolumeSpace
	// Footprint covers the SSTables of all tables.
	Footprint
	// CommitLogBytes is the size of the commit log if that is on the volume, without what is retained for backups.
	CommitLogBytes int64
	// ObsoleteBytes is the size of the replaced SSTables that backups, streams or reads still use.
	ObsoleteBytes int64
	// Measured is set once all tables have been sampled since the store was opened. Until then, garbage is
	// underestimated.
	Measured bool
}

// OverBudget reports whether the volume's garbage exceeds its budget.
func (v *Volume) OverBudget() bool { return v.IsOverBudget(v.GarbageBytes) }

// Volumes describes the volumes of the data directories. It reads no SSTable, and fails if a volume's size cannot be
// read.
func (s *Store) Volumes() ([]Volume, error) {
	spaces, err := s.measureSpace(s.spaceNeeds())
	if err != nil {
		return nil, err
	}

	volumes := make([]Volume, len(spaces))
	indexOf := map[string]int{}
	for i, space := range spaces {
		volumes[i] = Volume{VolumeSpace: space, Measured: s.Compactor.sampler.hasSampledAll.Load()}
		if space.hasLog {
			volumes[i].CommitLogBytes = s.log.DiskBytes() - s.log.RetainedBytes()
		}
		for _, dir := range space.Dirs {
			volumes[i].ObsoleteBytes += s.obsolete.bytesIn(dir)
			indexOf[path.Clean(dir)] = i
		}
	}

	for _, t := range s.sortedTables() {
		for dir, f := range t.footprints() {
			volumes[indexOf[dir]].add(f)
		}
	}
	return volumes, nil
}

// obsoleteBytes counts the replaced SSTables that are still open, including those of dropped tables.
type obsoleteBytes struct {
	mu    checked.Mutex
	byDir map[string]int64 // by data directory
}

func (o *obsoleteBytes) add(dir string, bytes int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.byDir == nil {
		o.byDir = map[string]int64{}
	}
	o.byDir[dir] += bytes
}

func (o *obsoleteBytes) bytesIn(dir string) int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.byDir[path.Clean(dir)]
}

// countObsolete adds SSTables to the sizes of the obsolete ones if sign is 1, and subtracts them if it is -1.
func (t *table) countObsolete(sign int64, files ...*sstable.Table) {
	for _, f := range files {
		t.obsoleteBytes.Add(sign * f.Bytes())
		t.store.obsolete.add(dataDirOf(f.Dir()), sign*f.Bytes())
	}
}

// garbageEstimates is what a table knows about its garbage. It is not persisted.
type garbageEstimates struct {
	mu     checked.Mutex // guards the fields below
	byFile map[sstable.Descriptor]fileEstimate
	// sampledAt is the time of the table's last sample, and sampledIn the conditions at that time.
	sampledAt time.Time
	sampledIn conditions
	// compacted is set if a compaction has succeeded since. It may have released the tombstones of other SSTables.
	compacted bool
	shortfall float64          // see compact.State.MergeShortfall
	obstacle  compact.Obstacle // of the last attempt to choose a step
}

// fileEstimate is the estimate of one SSTable, from its own sample or from the estimates of the SSTables that it
// replaces.
type fileEstimate struct {
	compact.Estimate
	// unsampledBytes is how much flushed or streamed data has gone into the SSTable since the table's last sample.
	unsampledBytes int64
	sample         fileSample // zero unless the estimate is from the SSTable's own sample
}

func (g *garbageEstimates) of(d sstable.Descriptor) compact.Estimate {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.byFile[d].Estimate
}

func (g *garbageEstimates) ofLocked(f *sstable.Table) fileEstimate {
	if e, ok := g.byFile[f.Descriptor()]; ok {
		return e
	}
	return fileEstimate{unsampledBytes: f.Bytes()}
}

func (g *garbageEstimates) setLocked(f *sstable.Table, e fileEstimate) {
	if g.byFile == nil {
		g.byFile = map[sstable.Descriptor]fileEstimate{}
	}
	g.byFile[f.Descriptor()] = e
}

// hasAny reports whether any SSTable is known to have garbage.
func (g *garbageEstimates) hasAny() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, e := range g.byFile {
		if e.Garbage > 0 {
			return true
		}
	}
	return false
}

// unsampledBytes returns how much has been added to the SSTables since the last sample.
func (g *garbageEstimates) unsampledBytes(files []*sstable.Table) (n int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, f := range files {
		n += g.ofLocked(f).unsampledBytes
	}
	return n
}

// inherit gives the outputs of a compaction's step the garbage of the inputs, less what the step has freed. The outputs
// of reclaiming get none, so that a step is never repeated on the strength of the same sample.
func (g *garbageEstimates) inherit(old, fresh []*sstable.Table, reclaims bool) {
	g.mu.Lock()
	defer g.mu.Unlock()

	written := float64(compact.Bytes(fresh))
	freed := max(0, float64(compact.Bytes(old))-written)
	var garbage, alone, tombstones, unsampled float64
	for _, f := range old {
		e := g.ofLocked(f)
		garbage += e.Garbage * float64(f.Bytes())
		alone += e.Alone * float64(f.Bytes())
		tombstones += e.Tombstones * float64(f.Bytes())
		unsampled += float64(e.unsampledBytes)
		delete(g.byFile, f.Descriptor())
	}

	for _, f := range fresh {
		e := fileEstimate{unsampledBytes: int64(math.Ceil(unsampled * float64(f.Bytes()) / written))}
		if !reclaims {
			e.Garbage = min(max(garbage-freed, 0)/written, 1)
			e.Alone = min(max(alone-freed, 0)/written, e.Garbage)
		}
		e.Tombstones = min(tombstones/written, 1-e.Garbage)
		g.setLocked(f, e)
	}
	g.compacted = g.compacted || !reclaims
}
