package store

import (
	"path"
	"slices"
	"time"

	"helenus/internal/cql/schema"
	"helenus/store/compact"
	"helenus/store/garbage"
)

// TableGarbage describes the garbage of one table on this node.
type TableGarbage struct {
	garbage.Footprint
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
		out.Add(f)
		isOnFullVolume = isOnFullVolume || (f.GarbageBytes > 0 && s.Compactor.reclaimer.isOverBudget(dir))
	}
	out.OverBudget = out.ExceedsTableBudget() || isOnFullVolume
	out.MeasuredAt = t.garbage.Last().At

	// A volume may get back within its budget by the steps of other tables.
	othersReclaim := !out.ExceedsTableBudget() && s.Compactor.reclaimer.isRunning.Load()
	switch {
	case !out.OverBudget:
	case !s.Compactor.Enabled(id):
		out.Obstacle = compact.CompactionDisabled
	case !othersReclaim && !t.isCompacting():
		out.Obstacle = t.garbage.Obstacle()
	}
	return out
}

func (t *table) isCompacting() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.running) > 0
}

// footprints returns the Footprint of the table in each data directory that has some of its SSTables.
func (t *table) footprints() map[string]garbage.Footprint {
	v := t.acquireVersion()
	if v == nil {
		return nil
	}
	defer v.release()

	out := map[string]garbage.Footprint{}
	for _, f := range v.files {
		dir := dataDirOf(f.Dir())
		sum := out[dir]
		sum.Add(garbage.FootprintOf(f.Bytes()+t.indexes.EntryBytes(f), t.garbage.Of(f.Descriptor())))
		out[dir] = sum
	}
	return out
}

// Volume describes a volume that holds data directories. Sizes are in bytes.
type Volume struct {
	VolumeSpace
	// Footprint covers the SSTables of all tables.
	garbage.Footprint
	// CommitLogBytes is the size of the commit log if that is on the volume, without what is retained for backups.
	CommitLogBytes int64
	// ObsoleteBytes is the size of the replaced SSTables that backups, streams or reads still use.
	ObsoleteBytes int64
	// SnapshotBytes is the size of the files that only snapshots and incremental backups keep; see Snapshots.Measure.
	SnapshotBytes int64
	// MeasuredAt is when the table with the oldest estimate of garbage was last sampled. It is zero if none has been.
	MeasuredAt time.Time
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
			obsoleteBytes, _ := s.obsolete.bytesIn(dir)
			volumes[i].ObsoleteBytes += obsoleteBytes
			volumes[i].SnapshotBytes += s.Snapshots.exclusive.bytesIn(dir)
			indexOf[path.Clean(dir)] = i
		}
	}

	for _, t := range s.sortedTables() {
		for dir, f := range t.footprints() {
			volumes[indexOf[dir]].Add(f)
			volumes[indexOf[dir]].noteSample(t.garbage.Last().At)
		}
	}
	return volumes, nil
}

func (v *Volume) noteSample(at time.Time) {
	if !at.IsZero() && (v.MeasuredAt.IsZero() || at.Before(v.MeasuredAt)) {
		v.MeasuredAt = at
	}
}

// unneededBytesIn returns the diskbudget.Volume.GarbageBytes of the volume of a data directory.
func (s *Store) unneededBytesIn(dataDir string) (int64, error) {
	volumes, err := s.Volumes()
	if err != nil {
		return 0, err
	}
	v := volumes[slices.IndexFunc(volumes, func(v Volume) bool { return v.has(dataDir) })]
	return v.GarbageBytes + v.ObsoleteBytes + v.SnapshotBytes, nil
}
