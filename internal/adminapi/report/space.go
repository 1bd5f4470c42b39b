package report

import "time"

// The limits on how full a volume should get; see docs/operations/limits.md. TestDiskLimitIsDocumented compares the
// alerts and docs with them.
const (
	// DiskPercentMax is the limit for tables that only grow or expire by window. Tests move data and replace nodes at
	// 85%, which leaves a margin. ctl size plans with it, and ctl doctor warns at it.
	DiskPercentMax = 80
	// ChangingDiskPercentMax is the limit on the needed data of tables whose rows are overwritten, deleted or expire.
	ChangingDiskPercentMax = 70
)

// Volumes is the response to diskusage.
type Volumes struct {
	Volumes []Volume `json:"volumes"`
	// ReclaimableBytes is the garbage on all volumes that the node would free to receive data.
	ReclaimableBytes int64 `json:"reclaimable_bytes"`
}

// DataDiskBytes returns the size of the volumes that hold SSTables.
func (v Volumes) DataDiskBytes() (bytes int64) {
	for _, one := range v.Volumes {
		if one.HeadroomBytes > 0 || one.NeededBytes > 0 {
			bytes += one.TotalBytes
		}
	}
	return bytes
}

// SSTableBytes returns the size of the live SSTables.
func (v Volumes) SSTableBytes() (bytes int64) {
	for _, one := range v.Volumes {
		bytes += one.NeededBytes + one.GarbageBytes
	}
	return bytes
}

// ReplacementHeadroomBytes returns the sum of that field of the volumes.
func (v Volumes) ReplacementHeadroomBytes() (bytes int64) {
	for _, one := range v.Volumes {
		bytes += one.ReplacementHeadroomBytes
	}
	return bytes
}

// Volume is a file system that holds data, the commit log or hints. Its Parts add up to TotalBytes.
type Volume struct {
	Directory  string `json:"directory"`             // the first of the node's directories on it
	FileSystem string `json:"file_system,omitempty"` // such as xfs; empty if unknown
	TotalBytes int64  `json:"total_bytes"`
	FreeBytes  int64  `json:"free_bytes"`
	// HeadroomBytes is the free space below which only deletes are accepted. It is 0 for a volume without data.
	HeadroomBytes int64 `json:"headroom_bytes"`
	// ReplacementHeadroomBytes is the part of the headroom that a replacement of the node would have to leave free.
	ReplacementHeadroomBytes int64 `json:"replacement_headroom_bytes,omitempty"`

	// NeededBytes and GarbageBytes divide the live SSTables. Garbage is what a compaction could free now.
	NeededBytes  int64 `json:"needed_bytes"`
	GarbageBytes int64 `json:"garbage_bytes"`
	// SnapshotBytes is the size of the files that only snapshots and incremental backups keep.
	SnapshotBytes int64 `json:"snapshot_bytes"`
	// PinnedBytes is the size of the replaced SSTables that backups, streams or reads still use, and of the commit log
	// that is kept only for backups and changefeeds.
	PinnedBytes    int64 `json:"pinned_bytes"`
	HintBytes      int64 `json:"hint_bytes"`
	CommitLogBytes int64 `json:"commit_log_bytes"`
	// OtherBytes is the rest, such as unfinished SSTables, reserved space, and the files of other programs.
	OtherBytes int64 `json:"other_bytes"`

	// GarbageUnmeasured is set until all tables have been sampled after a start. Meanwhile NeededBytes includes garbage.
	GarbageUnmeasured bool `json:"garbage_unmeasured,omitempty"`
	// GarbageMeasuredAt is when the oldest of the tables' estimates of garbage was taken.
	GarbageMeasuredAt time.Time `json:"garbage_measured_at,omitzero"`
	// TombstoneBytes is the part of NeededBytes that consists of tombstones which must be kept.
	TombstoneBytes int64 `json:"tombstone_bytes"`
	// StuckBytes is the part of GarbageBytes that is over its budget, but that the node is not reclaiming.
	StuckBytes int64 `json:"stuck_garbage_bytes"`
	// RootReservedBytes is the unused space that only root may use. It is part of OtherBytes.
	RootReservedBytes int64 `json:"root_reserved_bytes,omitempty"`

	// GrowthBytesPerDay is how fast everything but garbage grows, and UsedGrowthBytesPerDay includes the garbage. Both
	// are null until the node has some hours of samples.
	GrowthBytesPerDay     *int64 `json:"growth_bytes_per_day"`
	UsedGrowthBytesPerDay *int64 `json:"used_growth_bytes_per_day"`

	Error string `json:"error,omitempty"` // why the sizes are unknown
}

// UsedBytes returns the space that is not free.
func (v Volume) UsedBytes() int64 { return v.TotalBytes - v.FreeBytes }

// UnreclaimableBytes returns the used space that the node will not free by itself. Alerts judge this figure, because
// garbage may take half of the remaining space by design.
func (v Volume) UnreclaimableBytes() int64 {
	if v.GarbageUnmeasured {
		// Assume that the garbage is at its budget. Otherwise every restart of a healthy node would raise an alert.
		return v.UsedBytes() - min(v.NeededBytes+v.GarbageBytes, v.FreeBytes)
	}
	return v.UsedBytes() - v.GarbageBytes + v.StuckBytes
}

// VolumePart is one of the Parts of a Volume.
type VolumePart struct {
	Name  string // the value of the label "part" in the metrics
	Title string
	Bytes int64
	// Unmeasured is set for garbage that has not been measured yet. Bytes is then 0.
	Unmeasured bool
}

// Parts divides the volume. Until the garbage has been measured, all of it counts as needed data.
func (v Volume) Parts() []VolumePart {
	needed := VolumePart{Name: "needed", Title: "Needed data", Bytes: v.NeededBytes}
	garbage := VolumePart{Name: "garbage", Title: "Garbage", Bytes: v.GarbageBytes}
	if v.GarbageUnmeasured {
		needed.Title = "Needed data and garbage"
		needed.Bytes += garbage.Bytes
		garbage.Bytes = 0
		garbage.Unmeasured = true
	}

	return []VolumePart{
		needed,
		garbage,
		{Name: "snapshots", Title: "Snapshots", Bytes: v.SnapshotBytes},
		{Name: "pinned", Title: "Backup pins", Bytes: v.PinnedBytes},
		{Name: "hints", Title: "Hints", Bytes: v.HintBytes},
		{Name: "commit_log", Title: "Commit log", Bytes: v.CommitLogBytes},
		{Name: "other", Title: "Other", Bytes: v.OtherBytes},
		{Name: "free", Title: "Free", Bytes: v.FreeBytes},
	}
}

// Shortage describes a node that refuses writes for lack of space, and what could be freed on its data volumes. The
// sizes are estimates.
type Shortage struct {
	MissingBytes int64 `json:"missing_bytes"` // how much more free space it takes for writes to resume
	// SnapshotBytes is what only snapshots keep, and the garbage that they keep from being reclaimed.
	SnapshotBytes int64 `json:"snapshot_bytes"`
	// PinnedBytes is the size of the live SSTables whose rewriting would free nothing, as with a snapshot of them.
	PinnedBytes          int64 `json:"pinned_bytes"`
	UnownedBytes         int64 `json:"unowned_bytes"`          // what ctl cleanup would remove
	DisabledGarbageBytes int64 `json:"disabled_garbage_bytes"` // the garbage of tables whose compaction is disabled
	ForeignBytes         int64 `json:"foreign_bytes"`          // the files of other programs

	LargestTable      string `json:"largest_table,omitempty"` // of the user tables, with its keyspace
	LargestTableBytes int64  `json:"largest_table_bytes"`
}

// DiskFill says how full the volumes of a node's data directories are together.
type DiskFill struct {
	NeededPercent *int `json:"needed_percent"` // null until the garbage has been measured
	UsedPercent   int  `json:"used_percent"`
}

// Garbage describes what a compaction could free in one table on one node. The sizes are estimated from samples, and
// are null before the first.
type Garbage struct {
	Bytes *int64 `json:"bytes"`
	// TombstoneBytes is the space of the tombstones and expired cells that must be kept. They are not garbage yet.
	TombstoneBytes *int64    `json:"tombstone_bytes"`
	MeasuredAt     time.Time `json:"measured_at,omitzero"`
}

// StuckGarbage describes the garbage of a table that is over its budget, but that the node is not reclaiming.
type StuckGarbage struct {
	Bytes int64 `json:"bytes"`
	Hold  Hold  `json:"hold"`
}

// KeptTombstones describes a table that consists mostly of tombstones which wait for gc_grace_seconds, although it
// purges only after repairs.
type KeptTombstones struct {
	Bytes        int64  `json:"bytes"`
	TableBytes   int64  `json:"table_bytes"`
	GraceSeconds int64  `json:"gc_grace_seconds"`
	Release      string `json:"release"` // the commands that release them
}
