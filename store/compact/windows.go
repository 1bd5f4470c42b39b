package compact

import (
	"maps"
	"slices"
)

// Time-window compaction follows Cassandra's TimeWindowCompactionStrategy. SSTables are merged only if their maximum
// timestamps fall in the same window, so that expired data can be dropped a whole SSTable at a time.

// window returns the start of an SSTable's time window, in Unix seconds.
func (o *Options) window(t *Info) int64 {
	seconds := o.newestSeconds(t)
	return seconds - seconds%o.WindowSeconds
}

// newestSeconds returns the maximum timestamp of an SSTable in Unix seconds.
func (o *Options) newestSeconds(t *Info) int64 {
	return int64(float64(t.MaxTimestamp) / o.Resolution) // truncates towards zero, as Cassandra does
}

// pickWindows returns the next time-window compaction among the SSTables in group, or nil. It considers the newest
// window first. That window still receives flushes and is compacted by size. In each older window, SSTables are merged
// until none overlap; see mergeable.
func pickWindows(group []Info, s State, o Options) *Task {
	by := map[int64][]Info{}
	newest := int64(0)
	for _, t := range group {
		at := o.window(&t)
		newest = max(newest, at)
		if !t.Busy {
			by[at] = append(by[at], t) // preserves the group's order by size
		}
	}
	for _, at := range slices.Backward(slices.Sorted(maps.Keys(by))) {
		tables := by[at]
		if at >= newest {
			if bucket := bestBucket(tables, s, o); len(bucket) > 0 {
				return &Task{Reason: "similar sizes in the newest window", Inputs: ids(bucket)}
			}
		} else if tables = mergeable(tables, 2, s, o); len(tables) > 0 {
			return &Task{Reason: "closed time window", Inputs: ids(tables)}
		}
	}
	return nil
}
