package compact

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"helenus/internal/token"
	"helenus/store/row"
	"helenus/store/sstable"
)

// Info describes an SSTable to Pick.
type Info struct {
	ID           sstable.Descriptor
	Dir          string
	Bytes        int64 // on disk
	Keys         int64
	First, Last  row.Key
	MinTimestamp int64
	MaxTimestamp int64
	MaxLocalTime int64
	MinTTL       int64 // seconds
	DropTimes    sstable.DropTimes
	// GCBefore is the time, in Unix seconds, before which tombstones may be purged. It is the minimum over the
	// SSTable's keys.
	GCBefore   int64
	Level      int
	Cells      int64   // estimate: mean cells per partition times partition count
	Droppable  float64 // fraction of cells that are tombstones older than GCBefore
	Created    int64   // when it was written, in Unix seconds
	RepairedAt int64
	Pending    [16]byte // the pending repair session, if any
	Full       bool     // see sstable.Table.Full
	Busy       bool     // part of another task, or corrupt

	// The following fields are used only by PickReclaim.
	Estimate   Estimate
	OverBudget bool        // the SSTable's table or volume has more garbage than its budget
	IsPinned   func() bool // see sstable.Table.IsPinned; it may be nil
}

// InfoOf describes an open SSTable. gcBefore gives, by token, the time before which tombstones are purgeable.
func InfoOf(t *sstable.Table, gcBefore token.Times) Info {
	first, last := t.FirstKey(), t.LastKey()
	before := gcBefore.LeastBetween(first.Prefix, last.Prefix)

	m := t.Meta()
	droppable := 0.0
	if len(m.DropTimes) > 0 {
		droppable = m.DroppableRatio(before)
	}

	return Info{
		ID:           t.Descriptor(),
		Dir:          t.Dir(),
		Bytes:        t.Bytes(),
		Keys:         t.Keys(),
		First:        first,
		Last:         last,
		MinTimestamp: m.MinTimestamp,
		MaxTimestamp: m.MaxTimestamp,
		MaxLocalTime: m.MaxLocalTime,
		MinTTL:       int64(m.MinTTL),
		DropTimes:    m.DropTimes,
		GCBefore:     before,
		Level:        int(t.Level()),
		Cells:        t.Cells(),
		Droppable:    droppable,
		Created:      t.Created(),
		RepairedAt:   t.RepairedAt(),
		Pending:      t.PendingRepair(),
		Full:         t.Full(),
		IsPinned:     t.IsPinned,
	}
}

// Options holds a table's compaction options, with defaults applied.
type Options struct {
	Enabled            bool
	MinThreshold       int
	MaxThreshold       int
	MinTableBytes      int64
	BucketLow          float64
	BucketHigh         float64
	TombstoneThreshold float64
	TombstoneInterval  int64 // seconds
	Unchecked          bool
	OnlyRepaired       bool // purge tombstones only in repaired SSTables
	Strategy           Strategy
	// ShardBytes is the size above which the store cuts a compaction's output; see Borders. It is not a table option.
	ShardBytes int64
	// PartBytes is about the least that a part of a parallel flush takes after compression. It is not a table option.
	PartBytes int64

	// The following options apply to leveled compaction.
	TableBytes int64 // target size of an SSTable above level 0
	Fanout     int   // size ratio between adjacent levels
	Uplevel    bool  // move a non-overlapping SSTable up a level without rewriting it

	// The following options apply to time-window compaction.
	WindowSeconds    int64
	Resolution       float64 // timestamp units per second
	WindowTombstones bool    // TombstoneThreshold applies
	IgnoreOverlaps   bool    // drop expired SSTables even if they shadow data in others

	Unified Unified
}

// Strategy is a compaction strategy.
type Strategy uint8

// The compaction strategies.
const (
	SizeTiered Strategy = iota
	Leveled
	TimeWindow
	UnifiedStrategy
)

// strategyOf parses the class option.
func strategyOf(m map[string]string) (Strategy, error) {
	switch class := m["class"][strings.LastIndexByte(m["class"], '.')+1:]; class {
	case "", "SizeTieredCompactionStrategy":
		return SizeTiered, nil
	case "LeveledCompactionStrategy":
		return Leveled, nil
	case "TimeWindowCompactionStrategy":
		return TimeWindow, nil
	case "UnifiedCompactionStrategy":
		return UnifiedStrategy, nil
	default:
		return SizeTiered, fmt.Errorf("compact: unknown compaction strategy %s", class)
	}
}

// ParseOptions parses the compaction options of CREATE TABLE. It must accept everything that schema validation accepts.
func ParseOptions(m map[string]string) (Options, error) {
	o := Options{
		Enabled:            true,
		MinThreshold:       4,
		MaxThreshold:       32,
		MinTableBytes:      50 << 20,
		BucketLow:          0.5,
		BucketHigh:         1.5,
		TombstoneThreshold: 0.2,
		TombstoneInterval:  86400,
		TableBytes:         160 << 20,
		Fanout:             10,
		Uplevel:            true,
		WindowSeconds:      unitSeconds["DAYS"],
		Resolution:         1e6,
		Unified:            defaultUnified(),
	}

	var err error
	o.Strategy, err = strategyOf(m)
	if err != nil {
		return o, err
	}

	isTrue := func(v string) bool { return strings.EqualFold(v, "true") }
	for k, v := range m {
		var err error
		switch k {
		case "enabled":
			o.Enabled = isTrue(v)
		case "min_threshold":
			o.MinThreshold, err = strconv.Atoi(v)
		case "max_threshold":
			o.MaxThreshold, err = strconv.Atoi(v)
		case "tombstone_threshold":
			o.TombstoneThreshold, err = strconv.ParseFloat(v, 64)
		case "tombstone_compaction_interval":
			o.TombstoneInterval, err = strconv.ParseInt(v, 10, 64)
		case "unchecked_tombstone_compaction":
			o.Unchecked = isTrue(v)
		case "only_purge_repaired_tombstones":
			o.OnlyRepaired = isTrue(v)
		case "unsafe_aggressive_sstable_expiration":
			o.IgnoreOverlaps = isTrue(v)
		default:
			if o.Strategy == UnifiedStrategy {
				err = o.Unified.parse(k, v)
			} else {
				err = o.parseStrategyOption(k, v)
			}
		}
		if err != nil {
			return o, fmt.Errorf("compact: option %s: %w", k, err)
		}
	}

	// The size multiplies the window unit, which is known only after the loop.
	if n := m["compaction_window_size"]; n != "" && o.Strategy == TimeWindow {
		size, err := parseClamped(n, 0, math.MaxInt32)
		if err != nil || size < 1 {
			return o, fmt.Errorf("compact: option compaction_window_size: %q is not a positive integer", n)
		}
		o.WindowSeconds *= int64(size)
	}

	for _, k := range []string{"tombstone_compaction_interval", "tombstone_threshold",
		"unchecked_tombstone_compaction"} {
		o.WindowTombstones = o.WindowTombstones || m[k] != ""
	}

	if o.Strategy == Leveled { // CREATE TABLE does not validate the bucket options for this strategy
		o.BucketHigh = max(o.BucketHigh, o.BucketLow+0.1)
	}
	badBuckets := o.Strategy != Leveled && o.BucketHigh <= o.BucketLow
	if o.MinThreshold < 2 || o.MaxThreshold < o.MinThreshold || badBuckets {
		return o, fmt.Errorf("compact: invalid options: thresholds %d to %d, buckets %v to %v", o.MinThreshold,
			o.MaxThreshold, o.BucketLow, o.BucketHigh)
	}
	return o, nil
}

var (
	unitSeconds   = map[string]int64{"MINUTES": 60, "HOURS": 3600, "DAYS": 86400}
	unitsOfSecond = map[string]float64{
		"DAYS":         1. / 86400,
		"HOURS":        1. / 3600,
		"MINUTES":      1. / 60,
		"SECONDS":      1,
		"MILLISECONDS": 1e3,
		"MICROSECONDS": 1e6,
		"NANOSECONDS":  1e9,
	}
)

// parseClamped parses an integer of any size, and returns the nearest one from least to most.
func parseClamped(text string, least, most int) (int, error) {
	n, err := strconv.Atoi(text)
	if errors.Is(err, strconv.ErrRange) {
		err = nil
	}
	return min(max(n, least), most), err
}

// parseStrategyOption parses an option that is specific to a strategy.
func (o *Options) parseStrategyOption(k, v string) (err error) {
	switch k {
	case "sstable_size_in_mb":
		var mib int
		mib, err = parseClamped(v, 1, math.MaxInt32)
		o.TableBytes = int64(mib) << 20
	case "fanout_size":
		o.Fanout, err = parseClamped(v, 1, math.MaxInt32)
	case "single_sstable_uplevel":
		o.Uplevel = strings.EqualFold(v, "true")
	case "compaction_window_unit":
		o.WindowSeconds = max(1, unitSeconds[v])
	case "timestamp_resolution":
		o.Resolution = unitsOfSecond[v]
		if o.Resolution == 0 {
			err = fmt.Errorf("unknown time unit %q", v)
		}
	case "bucket_low":
		o.BucketLow, err = strconv.ParseFloat(v, 64)
	case "bucket_high":
		o.BucketHigh, err = strconv.ParseFloat(v, 64)
	case "min_sstable_size":
		o.MinTableBytes, err = strconv.ParseInt(v, 10, 64)
	}
	return err
}

// State holds Pick's inputs other than the SSTables and options.
type State struct {
	Now int64 // Unix seconds
	// MemtableMinTimestamp is the lowest unflushed timestamp, or NoMemtable.
	MemtableMinTimestamp int64
	Rounds               Rounds // for leveled compaction
	// Owned returns the node's token ranges (nil means the whole ring), and FlushBytes is the typical size of a flushed
	// SSTable. Unified compaction uses both.
	Owned      func() []token.Range
	FlushBytes float64
	// MergeShortfall is the share of their expected gain, from 0 to 1, that recent merges of PickReclaim have failed to
	// free. A rewrite needs no such correction, because Measure has run the same compaction on its sample.
	MergeShortfall float64
	// FreeBytes is the free disk space. It limits the SSTables that PickReclaim joins.
	FreeBytes int64
	// DiskFull is set while writes are refused for lack of space. PickReclaim then accepts a smaller gain.
	DiskFull bool
	// Compare orders keys: token.Partitioner.CompareTie.
	Compare func(a, b []byte) int
}

// NoMemtable is MemtableMinTimestamp when memtables are empty.
const NoMemtable = math.MaxInt64

// Task is a compaction chosen by Pick. Inputs are merged. Expired SSTables are dropped without being read, because all
// their data is purgeable and shadows nothing.
type Task struct {
	Reason  string // for the log
	Inputs  []sstable.Descriptor
	Expired []sstable.Descriptor

	Level int32 // level of the outputs
	// LevelOf, if set, overrides Level. It returns the level of the next output, given the bytes written so far.
	LevelOf  func(writtenBytes int64) int32
	MaxBytes int64    // maximum size of each output; 0: no limit
	Borders  []uint64 // ascending token prefixes at which outputs are split
	Move     bool     // only the level of the input changes
	Garbage  Garbage
	// OverBudget is set for a task of PickReclaim that is due because garbage exceeds its budget.
	OverBudget bool
	Gain       Gain // what PickReclaim expects of the task
	from       int  // the source level of a leveled compaction; otherwise 0
}
