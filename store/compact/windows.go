package compact

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"helenus/internal/token"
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

// pickWindows returns the next time-window compaction among the SSTables in group, or nil. After the overdue
// SSTables, it considers the newest window first. That window still receives flushes and is compacted by size. In each
// older window, SSTables are merged until none overlap; see mergeable.
func pickWindows(group, all []Info, s State, o Options) *Task {
	if tables := overdue(group, all, s, o); len(tables) > 0 {
		return &Task{Reason: "expired time window", Inputs: ids(tables)}
	}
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
	if !o.WindowTombstones {
		return nil
	}
	idle := idleOf(group)
	slices.SortStableFunc(idle, func(a, b Info) int { return cmp.Compare(a.Bytes, b.Bytes) })
	for i := range idle {
		if worthRewriting(&idle[i], all, s, o) {
			return &Task{Reason: "tombstones", Inputs: ids(idle[i : i+1])}
		}
	}
	return nil
}

// overdue returns expired SSTables of group that cannot be dropped unread, but of which a compaction will probably
// leave nothing. It returns the oldest one, and those whose timestamps interleave with it.
//
// Dropping an SSTable needs a repair after its expiry, of every range between its first and last key, so any node that
// is down prevents it. A row needs only a repair of its own range after it was written. But statistics prove neither
// that an SSTable has only owned keys, nor when it was written: clients choose timestamps, and Cassandra leaves
// deletions out of the minimum TTL. They therefore only select the SSTables, and the compaction checks each row.
func overdue(group, all []Info, s State, o Options) []Info {
	candidates := slices.DeleteFunc(idleOf(group), func(t Info) bool {
		// Within the grace period, there is still time for the repair that saves reading the SSTable.
		inGrace := t.MaxLocalTime >= s.Now-s.GraceSeconds
		// If a compaction has left something, compacting that again at once would never end.
		isRecent := s.Now-t.Created <= o.TombstoneInterval
		return inGrace || isRecent
	})
	if len(candidates) == 0 {
		return nil
	}
	horizon := s.ownedGCBefore()
	for i := range candidates {
		if t := &candidates[i]; o.newestSeconds(t) < max(horizon, t.GCBefore) {
			t.GCBefore = s.Now // in this copy only, so that fullyExpired looks for the data that it shadows
		}
	}
	o.IgnoreOverlaps = false // a compaction keeps what shadows other data, whatever this option says
	expired := fullyExpired(candidates, all, s, o)
	slices.SortStableFunc(expired, func(a, b Info) int { return cmp.Compare(a.MinTimestamp, b.MinTimestamp) })
	// SSTables with interleaved timestamps may shadow each other, so neither could be purged without the other.
	newest := int64(math.MinInt64)
	for i, t := range expired {
		if i > 0 && t.MinTimestamp > newest {
			return expired[:i]
		}
		newest = max(newest, t.MaxTimestamp)
	}
	return expired
}

// ownedGCBefore returns the minimum of GCBefore in the node's ranges.
func (s *State) ownedGCBefore() int64 {
	var owned []token.Range
	if s.Owned != nil {
		owned = s.Owned()
	}
	if len(owned) == 0 {
		return s.GCBefore.Least(token.Whole())
	}
	least := int64(math.MaxInt64)
	for _, r := range owned {
		least = min(least, s.GCBefore.Least(r))
	}
	return least
}
