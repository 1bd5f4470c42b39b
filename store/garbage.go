package store

import (
	"time"

	"helenus/internal/cql/schema"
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

// Obstacle is the reason why garbage that exceeds its budget is not being reclaimed.
type Obstacle uint8

// The obstacles.
const (
	NoObstacle         Obstacle = iota
	GarbageScattered            // no step is expected to free 5% of what it reads
	GarbageBlocked              // purging would merge time windows, or needs SSTables that are corrupt
	GarbagePinned               // a snapshot or a backup keeps the SSTables on the disk
	CompactionDisabled          // by ctl disableautocompaction or by the table's options
	NoSpaceToReclaim            // the output of a step does not fit
)

// TableGarbage describes the garbage of one table on this node.
type TableGarbage struct {
	Footprint
	// MeasuredAt is when the SSTables were last sampled. It is zero, and so are the estimates, before the first time.
	MeasuredAt time.Time
	// OverBudget is set if the garbage exceeds the needed data, or if the table has garbage on a volume that is over its
	// budget.
	OverBudget bool
	Obstacle   Obstacle // NoObstacle unless OverBudget is set
}

// Garbage returns the TableGarbage of a table, or the zero value if there is no such table. It reads no SSTable.
func (s *Store) Garbage(id schema.TableID) TableGarbage { return TableGarbage{} }

// Volume describes a volume that holds data directories. Sizes are in bytes.
type Volume struct {
	ID                    uint64   // vfs.Usage.Volume
	Dirs                  []string // the data directories on it
	TotalBytes, FreeBytes int64
	// Footprint is that of the SSTables of all tables.
	Footprint
	// ObsoleteBytes is the size of the replaced SSTables that backups, streams or reads still use.
	ObsoleteBytes int64
	// Measured is set once all tables have been sampled since the store was opened. Until then, garbage is
	// underestimated.
	Measured bool
}

// OverBudget reports whether the garbage takes more than half of the space that everything else leaves free.
func (v *Volume) OverBudget() bool { return v.GarbageBytes > v.FreeBytes }

// Volumes describes the volumes of the data directories. It reads no SSTable, and fails if a volume's size cannot be
// read.
func (s *Store) Volumes() ([]Volume, error) { return nil, nil }
