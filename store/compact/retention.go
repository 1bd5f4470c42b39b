package compact

import (
	"math"
	"slices"

	"helenus/store/sstable"
)

// Blocked is an SSTable that holds only purgeable data, but cannot be dropped because its tombstones may shadow data
// elsewhere.
type Blocked struct {
	Info
	// By lists the SSTables that overlap it and have data that is not newer. Some may have just expired, and be blocked
	// themselves.
	By []sstable.Descriptor
	// Memtable is set if a memtable has data that is not newer.
	Memtable bool
}

// ExpiryBlockers returns the SSTables that Pick would drop as expired if it were not for other data, in the order of
// tables. Of the State, it uses Now, Compare and MemtableMinTimestamp.
func ExpiryBlockers(tables []Info, s State, o Options) (out []Blocked) {
	blocked, stay := blockedAmong(tables, s, o)
	for _, t := range blocked {
		b := Blocked{Info: t, Memtable: t.MaxTimestamp >= s.MemtableMinTimestamp}
		for i := range stay {
			other := &stay[i]
			canBlock := other.ID != t.ID && !o.IgnoreOverlaps && !other.isDead(s)
			if canBlock && t.MaxTimestamp >= other.MinTimestamp && overlap(&t, other, s) {
				b.By = append(b.By, other.ID)
			}
		}
		out = append(out, b)
	}
	return out
}

// blockedAmong returns all SSTables that cannot be dropped as stay. blocked is the subset of stay that has only
// purgeable data.
func blockedAmong(tables []Info, s State, o Options) (blocked, stay []Info) {
	for i := range tables {
		if tables[i].purgeable(o) {
			blocked = append(blocked, tables[i])
		}
	}
	if len(blocked) == 0 {
		return nil, tables
	}
	expired := fullyExpired(blocked, tables, s, o)
	return without(blocked, expired), without(tables, expired)
}

// Retention describes the deleted and expired data that a table's SSTables still contain. Tombstones are estimated from
// the SSTables' histograms, and include expired cells.
type Retention struct {
	Retained int64 // tombstones that are newer than the purge horizon
	// RetainedBytes estimates the disk space of Retained, as if all cells of an SSTable had the same size.
	RetainedBytes int64
	Purgeable     int64 // tombstones that only wait for a compaction
	// Unrepaired counts the tombstones that are kept because of the repair state of their SSTables; see Info.mayPurge.
	Unrepaired int64
	// Expired are the SSTables that have no live data, but are newer than the purge horizon.
	Expired Amount
	// Blocked are the SSTables of ExpiryBlockers, and Blockers are the other SSTables that keep them.
	Blocked  Amount
	Blockers []sstable.Descriptor
	// Horizon is the purge horizon, in Unix seconds, that would release all of Retained and Expired.
	Horizon int64
}

// Amount is a number of SSTables with their size on disk.
type Amount struct {
	SSTables int
	Bytes    int64
}

func (a *Amount) add(t *Info) { a.SSTables, a.Bytes = a.SSTables+1, a.Bytes+t.Bytes }

// shareOf estimates which part of an SSTable some of its tombstones take.
func (info *Info) shareOf(tombstones, now int64) float64 {
	all, _ := info.DropTimes.Through(math.MaxInt64)
	if hasLiveData := info.MaxLocalTime > now; hasLiveData {
		all = max(all, info.Cells)
	}
	return float64(tombstones) / float64(max(all, tombstones))
}

// RetentionOf returns the Retention of all SSTables of a table. It is cheap enough for every scrape of the metrics.
func RetentionOf(tables []Info, s State, o Options) (r Retention) {
	for i := range tables {
		t := &tables[i]
		dead, latest := t.DropTimes.Through(s.Now)
		if !t.mayPurge(o) {
			r.Unrepaired += dead
			continue
		}

		// An expired cell is purged by the time of its write, which is at least MinTTL before its expiry.
		purgeable, _ := t.DropTimes.Through(min(s.Now, t.GCBefore+t.MinTTL))
		r.Purgeable, r.Retained = r.Purgeable+purgeable, r.Retained+dead-purgeable
		if dead > purgeable {
			r.Horizon = max(r.Horizon, latest-t.MinTTL+1)
			r.RetainedBytes += int64(float64(t.Bytes) * t.shareOf(dead-purgeable, s.Now))
		}

		if t.GCBefore <= t.MaxLocalTime && t.MaxLocalTime <= s.Now {
			r.Expired.add(t)
			r.Horizon = max(r.Horizon, t.MaxLocalTime+1)
		}
	}

	// ExpiryBlockers is too costly here: its lists grow with the square of the number of blocked SSTables.
	blocked, stay := blockedAmong(tables, s, o)
	for i := range blocked {
		r.Blocked.add(&blocked[i])
	}

	sorted := newestFirst(blocked)
	for i := range stay {
		other := &stay[i]
		if !o.IgnoreOverlaps && !other.purgeable(o) &&
			slices.ContainsFunc(sorted[:countNotOlder(sorted, other.MinTimestamp)],
				func(t *Info) bool { return overlap(t, other, s) }) {
			r.Blockers = append(r.Blockers, other.ID)
		}
	}
	return r
}
