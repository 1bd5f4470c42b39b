package diagnose

import (
	"context"
	"slices"

	"helenus/internal/adminapi/report"
	"helenus/internal/metrics"
	"helenus/store"
)

// Storage reports what the node keeps on its volumes. Only MeasureSnapshots, DataDirBytes and Shortage may read
// directories.
type Storage interface {
	DataVolumes() ([]store.Volume, error)
	// StuckShare returns the fraction of the node's garbage that has a compact.Obstacle.
	StuckShare() float64
	ReclaimableBytes() int64 // see store.Store.ReclaimableBytes
	MeasureSnapshots() error // see store.Snapshots.Measure
	// Shortage returns nil unless the data volumes are full. It fills in only what the live SSTables show.
	Shortage() *report.Shortage
	DataDirBytes(excluded ...string) int64 // see store.UsageMeter.DataDirBytes
	HintBytes() int64
	// CommitLogBytes returns the size of the commit log's files, and the part of it that only the archive needs.
	CommitLogBytes() (total, retained int64)
}

// volumeBytesMax avoids overflows, because some file systems report unlimited space.
const volumeBytesMax = 1 << 56

// Metrics returns the parts of each volume. A scrape reads no directory.
func (a *Admin) Metrics() []metrics.Metric {
	source := &metrics.Source[[]report.Volume]{Get: func() []report.Volume {
		return slices.DeleteFunc(a.volumes(), func(v report.Volume) bool { return v.Error != "" })
	}}

	parts := metrics.Metric{
		Name: "disk_usage",
		Help: "Space of a volume by part: needed, garbage, snapshots, pinned, hints, commit_log, other and free. " +
			"Garbage is omitted until it has been measured.",
		Unit:   metrics.Bytes,
		Kind:   metrics.GaugeKind,
		Labels: []string{"directory", "part"},
	}
	readParts := func(volumes []report.Volume, emit func(metrics.Value)) {
		for _, v := range volumes {
			for _, p := range v.Parts() {
				if !p.Unmeasured {
					emit(metrics.Value{Labels: []string{v.Directory, p.Name}, Number: float64(p.Bytes)})
				}
			}
		}
	}

	ratio := metrics.Metric{
		Name:   "disk_unreclaimable_ratio",
		Help:   "Fraction of a volume that is used by anything but the garbage which the node reclaims by itself.",
		Kind:   metrics.GaugeKind,
		Labels: []string{"directory"},
	}
	readRatio := func(volumes []report.Volume, emit func(metrics.Value)) {
		for _, v := range volumes {
			share := float64(v.UnreclaimableBytes()) / float64(max(v.TotalBytes, 1))
			emit(metrics.Value{Labels: []string{v.Directory}, Number: share})
		}
	}

	return []metrics.Metric{source.Metric(parts, readParts), source.Metric(ratio, readRatio)}
}

// diskUsage measures the snapshots again, so that an operator sees the effect of ctl clearsnapshot at once.
func (a *Admin) diskUsage(context.Context, report.Empty) (report.Volumes, error) {
	if err := a.opts.Storage.MeasureSnapshots(); err != nil {
		return report.Volumes{}, err
	}
	return report.Volumes{Volumes: a.describeVolumes(), ReclaimableBytes: a.opts.Storage.ReclaimableBytes()}, nil
}

// shortage returns nil unless the data volumes are full.
func (a *Admin) shortage() *report.Shortage {
	out := a.opts.Storage.Shortage()
	if out == nil {
		return nil
	}

	_ = a.opts.Storage.MeasureSnapshots() // the last measurement will do

	c := a.opts.Config
	var headroomBytes int64
	otherBytes := -a.opts.Storage.DataDirBytes(c.CommitLogDirectory, c.HintsDir())
	for _, v := range a.volumes() {
		if !slices.Contains(c.DataDirectories, v.Directory) {
			continue
		}
		out.SnapshotBytes += v.SnapshotBytes
		headroomBytes += v.HeadroomBytes
		otherBytes += v.UsedBytes() - v.CommitLogBytes - v.HintBytes - v.RootReservedBytes
	}

	// Less than the headroom may be the overhead of the file system.
	if otherBytes > headroomBytes {
		out.ForeignBytes = otherBytes
	}
	return out
}

// describeVolumes is like volumes, but adds the file systems and the growth.
func (a *Admin) describeVolumes() []report.Volume {
	volumes := a.volumes()
	if s := a.opts.System; s != nil {
		for i := range volumes {
			volumes[i].FileSystem = s.FileSystem(volumes[i].Directory)
		}
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	for i := range volumes {
		t := a.trends[volumes[i].Directory]
		volumes[i].GrowthBytesPerDay = t.growthBytesPerDay()
		volumes[i].UsedGrowthBytesPerDay = t.usedGrowthBytesPerDay()
	}
	return volumes
}

// volumes divides each volume that the node writes to into its parts. The size of snapshots comes from the last call of
// MeasureSnapshots.
func (a *Admin) volumes() (out []report.Volume) {
	c := a.opts.Config
	data, dataErr := a.opts.Storage.DataVolumes()

	index := map[uint64]int{} // into out, by vfs.Usage.Volume
	seen := map[string]bool{} // the commit log or the hints may be in a data directory
	for _, dir := range slices.Concat(c.DataDirectories, []string{c.CommitLogDirectory, c.HintsDir()}) {
		if dir == "" || seen[dir] {
			continue
		}
		seen[dir] = true

		u, err := a.opts.FS.DiskUsage(dir)
		if err != nil {
			out = append(out, report.Volume{Directory: dir, Error: err.Error()})
			continue
		}

		i, isKnown := index[u.Volume]
		if !isKnown {
			v := report.Volume{
				Directory:         dir,
				TotalBytes:        int64(min(u.Total, volumeBytesMax)),
				FreeBytes:         int64(min(u.Free, volumeBytesMax)),
				RootReservedBytes: int64(min(u.Reserved, volumeBytesMax)),
				GarbageUnmeasured: dataErr != nil && slices.Contains(c.DataDirectories, dir),
			}
			if j := slices.IndexFunc(data, func(d store.Volume) bool { return d.ID == u.Volume }); j >= 0 {
				a.addSSTables(&v, &data[j])
			}
			i = len(out)
			index[u.Volume] = i
			out = append(out, v)
		}
		a.addDirectory(&out[i], dir)
	}

	for i := range out {
		fitParts(&out[i])
	}
	return out
}

func (a *Admin) addSSTables(v *report.Volume, data *store.Volume) {
	v.HeadroomBytes = data.Headroom.Bytes()
	v.ReplacementHeadroomBytes = data.Headroom.KeptBy(store.Replaces)
	v.NeededBytes = data.NeededBytes()
	v.GarbageBytes = data.GarbageBytes
	v.TombstoneBytes = data.TombstoneBytes
	v.PinnedBytes = data.ObsoleteBytes
	v.SnapshotBytes = data.SnapshotBytes
	v.GarbageUnmeasured = !data.Measured
	v.GarbageMeasuredAt = data.MeasuredAt.UTC()

	// Every table is spread over all data directories, so each volume has about the same share of stuck garbage.
	v.StuckBytes = int64(float64(data.GarbageBytes) * a.opts.Storage.StuckShare())
}

// addDirectory adds what a directory holds besides SSTables to its volume.
func (a *Admin) addDirectory(v *report.Volume, dir string) {
	if dir == a.opts.Config.HintsDir() {
		v.HintBytes = a.opts.Storage.HintBytes()
	}
	if dir == a.opts.Config.CommitLogDirectory {
		total, retained := a.opts.Storage.CommitLogBytes()
		v.CommitLogBytes = max(total-retained, 0)
		v.PinnedBytes += retained
	}
}

// fitParts makes the parts of a volume add up to its size. Their sum can exceed the used space, because they are not
// measured at the same moment, and because a file system may compress files. The oldest figure is reduced first.
func fitParts(v *report.Volume) {
	left := max(v.UsedBytes(), 0)
	parts := []*int64{
		&v.NeededBytes,
		&v.GarbageBytes,
		&v.CommitLogBytes,
		&v.HintBytes,
		&v.PinnedBytes,
		&v.SnapshotBytes,
	}
	for _, part := range parts {
		*part = min(*part, left)
		left -= *part
	}
	v.OtherBytes = left

	v.TombstoneBytes = min(v.TombstoneBytes, v.NeededBytes)
	v.StuckBytes = min(v.StuckBytes, v.GarbageBytes)
}
