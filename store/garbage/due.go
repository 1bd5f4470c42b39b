package garbage

import (
	"math"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/store/sstable"
)

const (
	// SampleInterval is how often a table is sampled if anything has changed that may make garbage.
	SampleInterval = 30 * time.Minute
	// SampleIntervalMax is how often it is sampled otherwise.
	SampleIntervalMax = 24 * time.Hour
	// UnflushedAgeMin is the age from which a memtable is flushed if its tombstones may delete much of the table.
	UnflushedAgeMin = 20 * time.Minute
	// unflushedBytesMin is the least data for which that is done.
	unflushedBytesMin = 1 << 20
)

// Node describes a node to the rules for sampling. Sizes are in bytes.
type Node struct {
	FreeBytes, LoadBytes, ShardBytes int64

	IsFull  bool
	IsEager bool // any garbage is over its budget
}

// SignificantShare returns the share of a table that matters to a budget if it becomes garbage. That is a sixteenth, or
// less if the same share of all tables would take more than a sixth of the free space.
func (n Node) SignificantShare() float64 {
	return min(max(float64(n.FreeBytes)/6/float64(n.LoadBytes+1), 1./256), 1./16)
}

// HasGrownMuch reports whether so much has been added to a table since its last sample that the garbage which that may
// have made matters to a budget.
func (n Node) HasGrownMuch(tableBytes, addedBytes int64) bool {
	if n.IsEager || n.IsFull { // a few tombstones may delete much
		return addedBytes > 0
	}

	leastBytes := min(n.ShardBytes/8, n.FreeBytes/1000) // small tables can wait for their interval
	return addedBytes > max(int64(n.SignificantShare()*float64(tableBytes)), leastBytes)
}

// Conditions are what the garbage of a table depends on, besides its SSTables.
type Conditions struct {
	Table *schema.Table
	// DeadCells grows as cells expire, and as tombstones become purgeable; see DeadCounter.Cells.
	DeadCells int64
	// UnflushedTombstones counts the tombstones in the memtable, once that has reached UnflushedAgeMin.
	UnflushedTombstones int64
}

// LastSample describes a table's last sample. The zero value means that there has been none.
type LastSample struct {
	At time.Time
	In Conditions
	// HasCompacted is set if a compaction has succeeded since. It may have released the tombstones of other SSTables.
	HasCompacted bool
	// HasDeleted is set if tombstones have been flushed since. A few of them may have deleted most of the table.
	HasDeleted bool
	// IsPartial is set if it has measured only the SSTables whose turn it was.
	IsPartial bool
}

// IsRecent reports whether the next sample must wait, unless the table has grown much. tombstoneSeconds is the table's
// tombstone_compaction_interval.
func (l LastSample) IsRecent(now time.Time, tombstoneSeconds int64, n Node) bool {
	if n.IsFull || l.HasDeleted {
		return false
	}
	age := now.Sub(l.At).Abs()
	return age < SampleInterval && age.Seconds() < float64(tombstoneSeconds)
}

// IsOutdated reports whether a new sample could have another result.
func (l LastSample) IsOutdated(now time.Time, in Conditions, addedBytes int64) bool {
	hasChanged := l.HasCompacted || l.HasDeleted || addedBytes > 0 || in != l.In
	return hasChanged || l.IsPartial || now.Sub(l.At).Abs() >= SampleIntervalMax
}

// DeadCounter counts the cells of SSTables that have expired or become purgeable, from their statistics.
type DeadCounter struct {
	now int64
	// Ranges whose horizon lies between these two are noticed only after SampleIntervalMax.
	leastHorizon, mostHorizon int64
}

// NewDeadCounter returns the counter for a Unix second and a table's purge horizon.
func NewDeadCounter(now int64, gcBefore token.Times) DeadCounter {
	return DeadCounter{
		now:          now,
		leastHorizon: min(gcBefore.Least(token.Whole()), now),
		mostHorizon:  min(gcBefore.Most(), now),
	}
}

// counts returns how many cells have expired, and how many are purgeable by each horizon and each end of the range of
// TTLs. An expired cell becomes purgeable by the time of its write.
func (d DeadCounter) counts(m *sstable.Meta) (counts [5]int64) {
	// The histogram is rounded to minutes. A sample that came a moment early would not be repeated.
	const roundingSeconds = 61

	minTTL, maxTTL := int64(m.MinTTL), int64(m.MaxTTL)
	seconds := [...]int64{
		d.now, d.leastHorizon + minTTL, d.leastHorizon + maxTTL, d.mostHorizon + minTTL, d.mostHorizon + maxTTL,
	}
	for i, second := range seconds {
		counts[i], _ = m.DropTimes.Through(min(second, d.now) - roundingSeconds)
	}
	return counts
}

// Cells returns a number that grows with each cell of an SSTable that expires or becomes purgeable.
func (d DeadCounter) Cells(m *sstable.Meta) (n int64) {
	for _, cells := range d.counts(m) {
		n += cells
	}
	return n
}

// Steps returns a number that grows whenever another sixteenth of an SSTable's tombstones and expiring cells has
// expired or become purgeable, and so also with the last of them.
func (d DeadCounter) Steps(m *sstable.Meta) (steps int64) {
	all, _ := m.DropTimes.Through(math.MaxInt64)
	for _, cells := range d.counts(m) {
		steps += 16 * cells / max(1, all)
	}
	return steps
}
