package compact

import (
	"cmp"
	"math"
	"slices"

	"helenus/store/row"
)

// Leveled compaction follows Cassandra's LeveledManifest. SSTables in a level above 0 do not overlap and are about
// equal in size. Each level holds up to fanout times as much as the previous one, and its excess is merged into the
// next. Level 0 holds flushed and streamed SSTables.

const (
	levelCount     = 9
	levelZeroMax   = 32 // above this many SSTables, level 0 is first compacted by size
	levelScore     = 1.001
	starvedRounds  = 25
	levelZeroTasks = 32 // maximum level 0 SSTables in one task
)

// Rounds counts, for each level, how many compactions have run since that level last received output. If a table
// shrinks, its highest level stops receiving output, and the SSTables there would never be compacted again. After
// starvedRounds compactions such a level counts as starved, and its SSTables are pulled into compactions of lower
// levels; see withStarved.
type Rounds [levelCount]int

// Count updates the counts for a task that has started. Only a compaction out of a level above 0 counts.
func (r *Rounds) Count(t *Task) {
	if t.from == 0 {
		return
	}
	for i := 1; i < levelCount; i++ {
		r[i]++
	}
	r[t.Level] = 0
}

// EmptiesLevelZero reports whether the task merges level 0 of a leveled table into level 1.
func (t *Task) EmptiesLevelZero() bool { return t.from == 0 && t.Level == 1 && t.MaxBytes > 0 }

// levels holds the SSTables of each level. Levels above 0 are sorted by key.
type levels [levelCount][]Info

// levelsOf groups SSTables by level. An SSTable that overlaps another in its level, as a streamed SSTable may, is
// treated as level 0.
func levelsOf(group []Info, s State) *levels {
	l := &levels{}
	sorted := slices.Clone(group)
	slices.SortFunc(sorted, func(a, b Info) int {
		return cmp.Or(row.CompareKeys(a.First, b.First, s.Compare), cmp.Compare(a.ID.String(), b.ID.String()))
	})
	for _, t := range sorted {
		n := t.Level
		if n < 0 || n >= levelCount {
			n = 0
		}
		if at := l[n]; n > 0 && len(at) > 0 && row.CompareKeys(t.First, at[len(at)-1].Last, s.Compare) <= 0 {
			n = 0
		}
		l[n] = append(l[n], t)
	}
	return l
}

func (o *Options) levelBytes(level int) float64 {
	if level == 0 {
		return 4 * float64(o.TableBytes)
	}
	return math.Pow(float64(o.Fanout), float64(level)) * float64(o.TableBytes)
}

// pickLeveled returns the next leveled compaction among the SSTables in group, or nil. It looks for a level that is
// over capacity from the highest level down, which minimizes the total work in the long run.
func pickLeveled(group []Info, s State, o Options) *Task {
	l := levelsOf(group, s)
	for level := levelCount - 2; level > 0; level-- {
		if float64(idleBytes(l[level])) <= levelScore*o.levelBytes(level) {
			continue
		}
		if t := l.sizeTieredZero(s, o); t != nil {
			return t
		}
		if chosen := l.pickFromLevel(level, s); len(chosen) > 0 {
			chosen = l.withStarved(level+1, chosen, s)
			t := &Task{
				Reason:   "level over capacity",
				Inputs:   ids(chosen),
				Level:    int32(level + 1),
				MaxBytes: o.TableBytes,
				from:     level,
			}
			t.Move = o.Uplevel && len(chosen) == 1
			return t
		}
	}
	if chosen, level := l.pickLevelZero(s, o); len(chosen) > 0 {
		return &Task{Reason: "level 0", Inputs: ids(chosen), Level: int32(level), MaxBytes: o.TableBytes}
	}
	return l.sizeTieredZero(s, o)
}

func bytesOf(tables []Info) (n int64) {
	for i := range tables {
		n += tables[i].Bytes
	}
	return n
}

func idleOf(tables []Info) []Info {
	return slices.DeleteFunc(slices.Clone(tables), func(t Info) bool { return t.Busy })
}

func idleBytes(tables []Info) int64 { return bytesOf(idleOf(tables)) }

// sizeTieredZero picks a size-tiered compaction within level 0 if that level has too many SSTables.
func (l *levels) sizeTieredZero(s State, o Options) *Task {
	if len(l[0]) <= levelZeroMax {
		return nil
	}
	o.MinThreshold, o.MaxThreshold = 4, levelZeroTasks
	idle := sortedBy(idleOf(l[0]), bySize)
	if bucket := bestBucket(idle, s, o); len(bucket) > 0 {
		return &Task{Reason: "level 0 backlog", Inputs: ids(bucket)}
	}
	return nil
}

// overlapping returns the SSTables among tables that overlap the key range of chosen. That range runs from the smallest
// to the largest key of any SSTable in chosen.
func overlapping(chosen, tables []Info, s State) (out []Info) {
	if len(chosen) == 0 {
		return nil
	}
	span := Info{First: chosen[0].First, Last: chosen[0].Last}
	for _, t := range chosen {
		if row.CompareKeys(t.First, span.First, s.Compare) < 0 {
			span.First = t.First
		}
		if row.CompareKeys(t.Last, span.Last, s.Compare) > 0 {
			span.Last = t.Last
		}
	}
	for i := range tables {
		if overlap(&span, &tables[i], s) {
			out = append(out, tables[i])
		}
	}
	return out
}

func anyBusy(tables []Info) bool {
	return slices.ContainsFunc(tables, func(t Info) bool { return t.Busy })
}

// pickFromLevel chooses an SSTable of the given level, and returns it together with the SSTables of the next level that
// overlap it. It goes round-robin through the key space: the search starts after the keys that were most recently
// compacted into the next level. It returns nil if every choice would include a busy SSTable.
func (l *levels) pickFromLevel(level int, s State) []Info {
	tables, start := l[level], 0
	if above := l[level+1]; len(above) > 0 {
		newest := slices.MaxFunc(above, func(a, b Info) int {
			return cmp.Or(cmp.Compare(a.Created, b.Created), row.CompareKeys(a.Last, b.Last, s.Compare))
		})
		start = max(0, slices.IndexFunc(tables, func(t Info) bool {
			return row.CompareKeys(t.First, newest.Last, s.Compare) > 0
		}))
	}
	for i := range tables {
		t := tables[(start+i)%len(tables) : (start+i)%len(tables)+1]
		if chosen := append(slices.Clone(t), overlapping(t, l[level+1], s)...); !anyBusy(chosen) {
			return chosen
		}
	}
	return nil
}

// withStarved adds an SSTable from the highest level if that level is starved and the SSTable lies within the chosen
// key range.
func (l *levels) withStarved(into int, chosen []Info, s State) []Info {
	highest := levelCount - 1
	for highest > 0 && len(l[highest]) == 0 {
		highest--
	}
	if highest <= into || s.Rounds[highest]+1 <= starvedRounds {
		return chosen
	}
	for _, t := range l[highest] {
		inside := func(k row.Key) bool { return len(overlapping(chosen, []Info{{First: k, Last: k}}, s)) > 0 }
		if !t.Busy && inside(t.First) && inside(t.Last) {
			return append(chosen, t)
		}
	}
	return chosen
}

// pickLevelZero picks the oldest overlapping SSTables of level 0. If together they exceed the target SSTable size, they
// are compacted into level 1 along with the SSTables they overlap there. Otherwise SSTables of similar size are merged,
// and the output stays in level 0.
func (l *levels) pickLevelZero(s State, o Options) (chosen []Info, level int) {
	var busy []Info
	for _, t := range l[0] {
		if t.Busy {
			busy = append(busy, t)
		}
	}

	oldest := func(a, b Info) int {
		return cmp.Or(cmp.Compare(a.MaxTimestamp, b.MaxTimestamp), cmp.Compare(a.ID.String(), b.ID.String()))
	}
	remaining := slices.SortedFunc(slices.Values(l[0]), oldest)
	most := min(levelZeroTasks, o.MaxThreshold)
	for len(remaining) > 0 && len(chosen) <= most {
		group := overlapping(remaining[:1], remaining, s)
		if anyBusy(group) {
			remaining = remaining[1:]
			continue
		}
		remaining = without(remaining, group)
		for _, t := range group {
			if len(overlapping(busy, []Info{t}, s)) == 0 {
				chosen = append(chosen, t)
			}
		}
	}

	slices.SortFunc(chosen, oldest)
	chosen = chosen[:min(len(chosen), most)]

	// An output that is cut into shards must leave level 0 too. Its parts would otherwise be merged again, without end.
	if bytesOf(chosen) > min(o.TableBytes, cmp.Or(o.ShardBytes, o.TableBytes)) {
		above := overlapping(chosen, l[1], s)
		if anyBusy(above) || len(overlapping(chosen, busy, s)) > 0 {
			return nil, 0
		}
		chosen = append(chosen, above...)
		level = 1
	} else {
		chosen = lowestTier(chosen, s, o)
	}

	if len(chosen) < 2 {
		return nil, 0
	}
	return chosen, level
}

// lowestTier returns the smallest SSTables of which there are several of similar size, or nil. Merging all of level 0
// would rewrite up to a whole SSTable of the target size after each small flush.
func lowestTier(tables []Info, s State, o Options) []Info {
	for _, bucket := range buckets(tables, s, o) {
		if len(bucket) > 1 {
			return without(tables, without(tables, bucket)) // in their order
		}
	}
	return nil
}
