package compact

import (
	"bytes"
	"cmp"
	"math"
	"slices"
	"sort"

	"helenus/store/row"
	"helenus/store/sstable"
)

// Pick returns the next compaction under the table's strategy, or nil if none is needed.
//
// SSTables that belong to an unfinished Cassandra repair session are compacted only with others of the same session.
// Unlike Cassandra, Pick normally mixes repaired and unrepaired SSTables, because Helenus's repair does not depend on
// keeping them apart. It keeps them apart only if only_purge_repaired_tombstones is set.
func Pick(tables []Info, s State, o Options) *Task {
	if !o.Enabled {
		return nil
	}
	tables = sortedBy(tables, bySize)
	for _, group := range groups(tables, o) {
		if t := pickIn(group, tables, s, o); t != nil {
			t.cutAtGaps(group, s, o)
			return t
		}
	}
	return nil
}

// PickAll returns a major compaction, or nil if there is nothing to compact. The task merges all SSTables that are not
// busy. If some SSTables must be kept apart because of their repair state (see Pick), it merges only the first such
// group.
func PickAll(tables []Info, s State, o Options) *Task {
	for _, group := range groups(tables, o) {
		idle := slices.DeleteFunc(slices.Clone(group), func(t Info) bool { return t.Busy })
		if len(idle) == 0 {
			continue
		}
		expired := fullyExpired(idle, tables, s, o)
		t := &Task{Reason: "major compaction", Expired: ids(expired)}
		t.Inputs = ids(without(idle, expired))
		switch o.Strategy {
		case Leveled:
			// The outputs stay in level 0 if they could overlap an SSTable that keeps its place in a higher level.
			t.MaxBytes = o.TableBytes
			if !slices.ContainsFunc(group, func(t Info) bool { return t.Busy && t.Level > 0 }) {
				t.LevelOf = o.levelAfter
			}
		case UnifiedStrategy:
			if rest := without(idle, expired); len(rest) > 0 {
				t.Borders = o.sharded(t.Reason, rest, ownedRangesOf(s)).Borders
			}
		}
		t.cutAtGaps(group, s, o)
		return t
	}
	return nil
}

// cutAtGaps adds borders where the ranges that the node owns are interrupted. An output that spanned such a gap would
// overlap all SSTables that the node later receives for it, and leveled and unified compaction would rewrite them. The
// shards of the other strategies span only narrow gaps; see Borders. tables must include the inputs.
func (t *Task) cutAtGaps(tables []Info, s State, o Options) {
	var targetBytes int64
	switch {
	case o.Strategy == UnifiedStrategy:
		targetBytes = int64(o.Unified.TargetBytes)
	case t.Level > 0 || t.LevelOf != nil: // the parts of an output in level 0 would be merged again, without end
		targetBytes = o.TableBytes
	default:
		return
	}
	var bytes int64
	all := span{first: math.MaxUint64}
	for i := range tables {
		if in := &tables[i]; slices.Contains(t.Inputs, in.ID) {
			bytes += in.Bytes
			all = span{min(all.first, in.First.Prefix), max(all.last, in.Last.Prefix)}
		}
	}
	gaps := ownedRangesOf(s).gapsIn(all)
	// A small output is cheap to rewrite, and would be cut into many tiny SSTables.
	if len(gaps) > 0 && bytes/int64(len(gaps)+1) >= targetBytes/8 {
		t.Borders = JoinBorders(t.Borders, gaps)
	}
}

// splitParts is the number of outputs of a split compaction that removes nothing.
const splitParts = 4

// Split limits the outputs of a major compaction to a quarter of its inputs each, unless the strategy already cuts
// them. tables must include the inputs.
func (t *Task) Split(tables []Info) {
	inputs := slices.DeleteFunc(slices.Clone(tables), func(i Info) bool { return !slices.Contains(t.Inputs, i.ID) })
	if t.MaxBytes == 0 && len(t.Borders) == 0 {
		t.MaxBytes = bytesOf(inputs) / splitParts
	}
}

// levelAfter returns the level for the next output of a major compaction, which fills the levels from 1 upwards.
func (o Options) levelAfter(written int64) int32 {
	level := 1
	for ; level < levelCount-1 && float64(written) > o.levelBytes(level); level++ {
		written -= int64(o.levelBytes(level))
	}
	return int32(level)
}

// bySize orders by size, then by name, so that equal input gives equal output.
func bySize(a, b *Info) int {
	if a.Bytes != b.Bytes {
		return cmp.Compare(a.Bytes, b.Bytes)
	}
	return cmp.Or(cmp.Compare(a.ID.Version, b.ID.Version), cmp.Compare(a.ID.ID, b.ID.ID))
}

// sortedBy returns a stably sorted copy. It sorts indexes, because an Info is too large to swap and to pass by value.
func sortedBy[T any](items []T, compare func(a, b *T) int) []T {
	order := make([]int, len(items))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(i, j int) int { return cmp.Or(compare(&items[i], &items[j]), i-j) })

	out := make([]T, len(items))
	for to, from := range order {
		out[to] = items[from]
	}
	return out
}

// groups partitions SSTables by repair state, unrepaired first.
func groups(tables []Info, o Options) [][]Info {
	type state struct {
		repaired bool
		pending  [16]byte
	}
	by := map[state][]Info{}
	var states []state
	for _, t := range tables {
		s := state{o.OnlyRepaired && t.RepairedAt > 0, t.Pending}
		if by[s] == nil {
			states = append(states, s)
			by[s] = make([]Info, 0, len(tables)/len(states))
		}
		by[s] = append(by[s], t)
	}
	sort.Slice(states, func(i, j int) bool {
		a, b := states[i], states[j]
		if a.repaired != b.repaired {
			return !a.repaired
		}
		return bytes.Compare(a.pending[:], b.pending[:]) < 0
	})
	var out [][]Info
	for _, s := range states {
		out = append(out, by[s])
	}
	return out
}

// pickIn returns the next compaction among the SSTables in group, which have the same repair state, or nil. The
// argument all lists every SSTable of the table, and is needed to decide whether tombstones may be purged.
func pickIn(group, all []Info, s State, o Options) *Task {
	idle := slices.DeleteFunc(slices.Clone(group), func(t Info) bool { return t.Busy })
	expired := fullyExpired(idle, all, s, o)
	rest := without(idle, expired)
	if o.Strategy != SizeTiered && len(expired) > 0 {
		return &Task{Reason: "expired", Expired: ids(expired)}
	}
	switch o.Strategy {
	case Leveled:
		return pickLeveled(group, s, o)
	case TimeWindow:
		return pickWindows(group, s, o)
	case UnifiedStrategy:
		return pickUnified(group, s, o)
	}
	bucket := bestBucket(rest, s, o)
	if len(bucket) > 0 || len(expired) > 0 {
		t := &Task{Reason: "similar sizes", Inputs: ids(bucket), Expired: ids(expired)}
		if len(bucket) == 0 {
			t.Reason = "expired"
		}
		return t
	}
	return nil
}

func ids(tables []Info) (out []sstable.Descriptor) {
	for i := range tables {
		out = append(out, tables[i].ID)
	}
	return out
}

func without(tables, some []Info) []Info {
	gone := make(map[sstable.Descriptor]bool, len(some))
	for i := range some {
		gone[some[i].ID] = true
	}
	return slices.DeleteFunc(slices.Clone(tables), func(t Info) bool { return gone[t.ID] })
}

// isShard reports whether an SSTable is so large that it may be one of several outputs of a compaction.
func (o *Options) isShard(t Info) bool {
	return t.Full || (o.ShardBytes > 0 && t.Bytes >= o.ShardBytes/8)
}

// isPart reports whether an SSTable is large enough to be one of several outputs of a flush or a compaction.
func (o *Options) isPart(t Info) bool {
	return t.Full || (o.PartBytes > 0 && t.Bytes >= o.PartBytes)
}

const (
	// densityKeysMin is the number of keys from which the first and last key show what part of the ring an SSTable
	// was written for.
	densityKeysMin = 8
	tierBytesMax   = 1 << 46 // keeps the sums of a bucket from overflowing
)

// sized is an SSTable with the size that decides its tier.
type sized struct {
	*Info
	tierBytes int64
}

// byTier sorts SSTables by the size that decides their tier. A shard belongs to the tier of the whole output that it is
// a part of, so its size is scaled up to all tokens of the node.
func byTier(tables []Info, s State, o Options) []sized {
	out := make([]sized, len(tables))
	var owned ownedRanges
	for i, t := range tables {
		out[i] = sized{&tables[i], t.Bytes}
		if o.isShard(t) && t.Keys >= densityKeysMin {
			if owned == nil {
				owned = ownedRangesOf(s)
			}
			out[i].tierBytes = int64(min(owned.density(tables[i:i+1], t.Keys), tierBytesMax))
		}
	}
	slices.SortStableFunc(out, func(a, b sized) int { return cmp.Compare(a.tierBytes, b.tierBytes) })
	return out
}

// buckets groups SSTables of similar size. tables must be sorted by size.
func buckets(tables []Info, s State, o Options) [][]Info {
	type bucket struct {
		average int64
		tables  []Info
	}
	var all []*bucket
next:
	for _, t := range byTier(tables, s, o) {
		for _, b := range all {
			low, high := float64(b.average)*o.BucketLow, float64(b.average)*o.BucketHigh
			isSimilar := low < float64(t.tierBytes) && float64(t.tierBytes) < high
			bothAreSmall := t.tierBytes < o.MinTableBytes && b.average < o.MinTableBytes
			if isSimilar || bothAreSmall {
				n := int64(len(b.tables))
				b.average = (b.average*n + t.tierBytes) / (n + 1)
				b.tables = append(b.tables, *t.Info)
				continue next
			}
		}
		all = append(all, &bucket{t.tierBytes, []Info{*t.Info}})
	}
	var out [][]Info
	for _, b := range all {
		out = append(out, b.tables)
	}
	return out
}

// bestBucket returns the SSTables of similar size that are most worth compacting, or nil if no bucket has reached
// MinThreshold. It prefers the bucket with the larger SSTables. Cassandra does the same for SSTables that are read
// equally often. Helenus does not count reads per SSTable, since that would add a contended write to every read.
func bestBucket(tables []Info, s State, o Options) (best []Info) {
	var bestAverage int64
	for _, b := range buckets(tables, s, o) {
		if b = mergeable(b, o.MinThreshold, s, o); len(b) == 0 {
			continue
		}
		if average := bytesOf(b) / int64(len(b)); best == nil || average > bestAverage {
			best, bestAverage = b, average
		}
	}
	return best
}

// mergeable returns the SSTables that should be merged, or nil if they have not reached the threshold. If all are
// small, that is the first MaxThreshold. But merging the disjoint parts of one output would not help any read, so
// larger SSTables count by how many of them overlap at one key, and are merged one overlapping set at a time.
func mergeable(tables []Info, threshold int, s State, o Options) []Info {
	if !slices.ContainsFunc(tables, o.isPart) {
		return byCount(tables, threshold, o)
	}
	sets := connected(tables, func(t Info) span { return span{t.First.Prefix, t.Last.Prefix} })
	for _, set := range sets {
		if len(set) < min(threshold, o.MaxThreshold+1) {
			continue
		}

		deepest := slices.MaxFunc(sections(set, s), func(a, b []Info) int { return len(a) - len(b) })
		if len(deepest) > o.MaxThreshold {
			return deepest[:o.MaxThreshold]
		}
		if len(deepest) >= threshold {
			return set
		}
	}
	return neighbors(slices.Concat(sets...), threshold, o)
}

// neighbors returns SSTables that are worth merging only to have fewer files, or nil. tables must be in token order.
// No shard lies between those returned. Otherwise their output would overlap that shard and be merged with it, which
// would cut out the same small SSTables again, without end.
func neighbors(tables []Info, threshold int, o Options) []Info {
	for len(tables) > 0 {
		n := slices.IndexFunc(tables, o.isShard)
		if n < 0 {
			n = len(tables)
		}
		needed := threshold
		if slices.ContainsFunc(tables[:n], o.isPart) {
			needed = o.MaxThreshold
		}
		if out := byCount(tables[:n], needed, o); out != nil {
			return out
		}
		tables = tables[min(n+1, len(tables)):]
	}
	return nil
}

// byCount returns the first MaxThreshold SSTables, or nil if there are fewer than needed.
func byCount(tables []Info, needed int, o Options) []Info {
	if len(tables) < needed {
		return nil
	}
	return tables[:min(len(tables), o.MaxThreshold)]
}

// overlap reports whether the key ranges of two SSTables overlap.
func overlap(a, b *Info, s State) bool {
	return row.CompareKeys(a.First, b.Last, s.Compare) <= 0 && row.CompareKeys(b.First, a.Last, s.Compare) <= 0
}

// fullyExpired returns those candidates that can be dropped without being read. All data in such an SSTable is deleted
// or expired, and older than GCBefore. In addition, its tombstones shadow nothing: all data in the memtables and in
// the overlapping SSTables that remain is newer, or dead by itself.
func fullyExpired(candidates, all []Info, s State, o Options) []Info {
	var out []Info
	for i := range candidates {
		if t := &candidates[i]; t.purgeable(o) && t.MaxTimestamp < s.MemtableMinTimestamp {
			out = append(out, *t)
		}
	}
	if o.IgnoreOverlaps || len(out) == 0 {
		return out
	}

	// An SSTable that has to stay also retains the SSTables that may shadow its data, and those retain others in turn.
	// A dead SSTable ends the chain. Consecutive flushes overlap briefly, so the chain would otherwise reach from the
	// newest time window back to the oldest.
	dropped := newestFirst(out)
	stay := slices.DeleteFunc(without(all, out), func(t Info) bool { return t.isDead(s) })
	var blocked []Info
	for i := 0; i < len(stay) && len(dropped) > 0; i++ {
		other := &stay[i]
		n := countNotOlder(dropped, other.MinTimestamp)
		kept := slices.DeleteFunc(dropped[:n], func(t *Info) bool {
			if !overlap(t, other, s) {
				return false
			}
			blocked = append(blocked, *t)
			if !t.isDead(s) {
				stay = append(stay, *t)
			}
			return true
		})
		if len(kept) < n {
			dropped = append(kept, dropped[n:]...)
		}
	}

	return without(out, blocked)
}

// deadSeconds is how long after its expiry a cell is dead for every reader. The clocks of two serving nodes differ by
// at most an hour.
const deadSeconds = 3600

// isDead reports whether no read can return anything of an SSTable, even without the tombstones that shadow it.
func (info *Info) isDead(s State) bool {
	return info.MaxLocalTime < min(info.GCBefore, s.Now-deadSeconds)
}

// newestFirst sorts SSTables by descending MaxTimestamp.
func newestFirst(tables []Info) []*Info {
	out := make([]*Info, len(tables))
	for i := range tables {
		out[i] = &tables[i]
	}
	slices.SortFunc(out, func(a, b *Info) int { return cmp.Compare(b.MaxTimestamp, a.MaxTimestamp) })
	return out
}

// countNotOlder returns how many SSTables in a result of newestFirst have data at or after a timestamp. Only these can
// shadow data that has the timestamp.
func countNotOlder(sorted []*Info, timestamp int64) int {
	return sort.Search(len(sorted), func(i int) bool { return sorted[i].MaxTimestamp < timestamp })
}

// purgeable reports whether all data of the SSTable is deleted or expired, and old enough to be purged.
func (info *Info) purgeable(o Options) bool {
	return info.mayPurge(o) && info.MaxLocalTime < info.GCBefore
}

// mayPurge reports whether the SSTable's tombstones may be purged at all. Purging is forbidden during a repair session
// and, with only_purge_repaired_tombstones, until the SSTable is repaired.
func (info *Info) mayPurge(o Options) bool {
	return info.Pending == [16]byte{} && (!o.OnlyRepaired || info.RepairedAt > 0)
}
