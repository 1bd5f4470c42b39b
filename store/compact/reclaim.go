package compact

import (
	"cmp"
	"math"
	"math/bits"
	"slices"
)

// This file chooses the compactions that free disk space. There are two kinds of step, and neither needs to split a
// wide SSTable for the sake of a narrow one. See store/garbage/doc.go.
//
//   - A rewrite compacts one SSTable, or a few small neighbors, and removes the data that the others shadow.
//   - A merge compacts an SSTable with all that overlap it. It frees what a rewrite cannot: tombstones whose partitions
//     are in older SSTables too, duplicates, and the old versions of counters.

// GainMin is the share of its inputs that a step must be expected to free, unless the disk is full.
const GainMin = 0.05

func (s *State) gainMin() float64 {
	if s.DiskFull {
		return 0.01
	}
	return GainMin
}

// trigger says why a step of PickReclaim is due.
type trigger uint8

const (
	notDue trigger = iota
	garbageOverBudget
	manyTombstones
	expiredWindow
)

// String returns the Task.Reason.
func (t trigger) String() string {
	return [...]string{"", "garbage over budget", "tombstones", "expired time window"}[t]
}

// Gain is what a step is expected to do, in bytes.
type Gain struct{ Freed, Written int64 }

// Compare orders gains by the bytes freed per byte written, the best first.
func (g Gain) Compare(other Gain) int {
	return cmp.Compare(float64(other.Freed)/float64(other.Written+1), float64(g.Freed)/float64(g.Written+1))
}

// Obstacle is the reason why garbage that exceeds its budget is not being reclaimed.
type Obstacle uint8

// The obstacles. If several apply, the last one counts.
const (
	NoObstacle         Obstacle = iota
	GarbageScattered            // no step is expected to free enough of what it reads
	GarbageBlocked              // purging would merge time windows
	GarbagePinned               // a snapshot or a backup keeps the SSTables on the disk
	NoSpaceToReclaim            // the output of a step does not fit
	CompactionDisabled          // by ctl disableautocompaction or by the table's options
)

// step is a candidate of PickReclaim.
type step struct {
	trigger trigger
	merges  bool   // it is a merge, and not a rewrite
	group   []Info // the SSTables that have the repair state of the inputs
	inputs  []*Info
	gain    Gain
}

func (st *step) add(t *Info, share float64) {
	freed := int64(share * float64(t.Bytes))
	st.inputs = append(st.inputs, t)
	st.gain.Freed += freed
	st.gain.Written += t.Bytes - freed
}

// frees reports whether the step is expected to free a share of its inputs.
func (st *step) frees(share float64, s State) bool {
	expected := float64(st.gain.Freed)
	if st.merges {
		expected *= 1 - s.MergeShortfall
	}
	return expected > 0 && expected >= share*float64(st.gain.Freed+st.gain.Written)
}

// chargePins corrects the gain for the inputs that stay on the disk, beside their share of the output. It reports
// whether there are any.
func (st *step) chargePins() (found bool) {
	for _, t := range st.inputs {
		if t.isPinned() {
			st.gain.Freed -= t.Bytes
			found = true
		}
	}
	return found
}

// PickReclaim returns the step that frees most per byte written, or nil and the Obstacle. It considers the SSTables
// that are OverBudget. Regardless of the budget, it also considers expired time windows and the SSTables that the
// tombstone options select.
func PickReclaim(tables []Info, s State, o Options) (*Task, Obstacle) {
	if !o.Enabled {
		return nil, CompactionDisabled
	}

	r := &reclaimer{state: s, opts: o}
	for _, group := range groups(tables, o) {
		r.addRewrites(group)
		r.addMerges(group)
	}
	slices.SortStableFunc(r.steps, func(a, b *step) int { return a.gain.Compare(b.gain) })

	// Finding out about pins takes I/O, so only the best steps are examined. A step for tombstones speeds up reads even
	// if it frees nothing.
	for _, x := range r.steps {
		if x.trigger == manyTombstones {
			return r.task(x), NoObstacle
		}

		hasPins := x.chargePins()
		if !hasPins || x.frees(s.gainMin(), s) {
			return r.task(r.withNeighbors(x)), NoObstacle
		}
		if x.trigger == garbageOverBudget {
			r.obstacle = GarbagePinned
		}
	}
	return nil, r.obstacle
}

// reclaimer is a call of PickReclaim.
type reclaimer struct {
	state    State
	opts     Options
	steps    []*step
	obstacle Obstacle
}

func (r *reclaimer) addRewrites(group []Info) {
	for i := range group {
		t := &group[i]
		if t.Busy {
			continue
		}
		if t.OverBudget {
			r.obstacle = max(r.obstacle, GarbageScattered)
		}

		x := &step{group: group}
		x.add(t, t.Estimate.Alone)
		x.trigger = r.triggerFor(x, t)
		if x.trigger == notDue && r.purgesAlone(t) {
			x.trigger = manyTombstones
		}
		if x.trigger != notDue {
			r.steps = append(r.steps, x)
		}
	}
}

// withNeighbors extends a rewrite to small SSTables beside its input, as long as the output fits in one shard. Every
// rewrite makes an SSTable smaller, so their number would otherwise grow for ever. Leveled compaction joins them by
// itself, when it merges the level above into their level.
func (r *reclaimer) withNeighbors(x *step) *step {
	if x.merges || x.trigger != garbageOverBudget || r.opts.Strategy == Leveled {
		return x
	}

	// Joining must not keep the step from fitting on the disk.
	outputBytes := min(cmp.Or(r.opts.ShardBytes, int64(r.opts.Unified.TargetBytes)), r.state.FreeBytes/4)
	for _, t := range r.neighborsOf(x.inputs[0], x.group) {
		wider := &step{trigger: x.trigger, inputs: slices.Clone(x.inputs), gain: x.gain}
		wider.add(t, t.Estimate.Alone)
		if wider.gain.Written > outputBytes {
			break
		}
		if wider.frees(r.state.gainMin(), r.state) && !t.isPinned() {
			x = wider
		}
	}
	return x
}

// neighborsOf returns the SSTables that may be joined with center, the one with the smallest output first. They lie in
// the part of the ring whose halving gave the shard of center, so the output is aligned with other shards; see Borders.
// Much narrower SSTables belong to denser sorted runs, and are left out.
func (r *reclaimer) neighborsOf(center *Info, group []Info) (neighbors []*Info) {
	shardBits := bits.Len64(center.First.Prefix ^ center.Last.Prefix)
	mask := uint64(math.MaxUint64) >> max(0, 63-shardBits)
	parent := span{center.First.Prefix &^ mask, center.First.Prefix | mask}

	for i := range group {
		t := &group[i]
		isBeside := parent.first <= t.First.Prefix && t.Last.Prefix <= parent.last
		isOtherWindow := r.opts.Strategy == TimeWindow && r.opts.window(t) != r.opts.window(center)
		if t == center || t.Busy || isOtherWindow {
			continue
		}
		if isBeside && t.span().width() >= center.span().width()/3 {
			neighbors = append(neighbors, t)
		}
	}

	output := func(t *Info) float64 { return (1 - t.Estimate.Alone) * float64(t.Bytes) }
	slices.SortStableFunc(neighbors, func(a, b *Info) int { return cmp.Compare(output(a), output(b)) })
	return neighbors
}

// triggerFor returns why a step is due for the garbage of one of its inputs, or notDue.
func (r *reclaimer) triggerFor(x *step, t *Info) trigger {
	switch {
	case !x.frees(r.state.gainMin(), r.state):
		return notDue
	case t.OverBudget:
		return garbageOverBudget
	case r.isExpiredWindow(t):
		return expiredWindow
	case r.hasManyTombstones(t) && x.frees(r.opts.TombstoneThreshold, r.state):
		return manyTombstones
	}
	return notDue
}

// hasManyTombstones applies the options tombstone_threshold and tombstone_compaction_interval.
func (r *reclaimer) hasManyTombstones(t *Info) bool {
	if r.opts.Strategy == TimeWindow && !r.opts.WindowTombstones {
		return false
	}
	return r.state.Now-t.Created > r.opts.TombstoneInterval && t.Droppable > r.opts.TombstoneThreshold &&
		t.mayPurge(r.opts)
}

// purgesAlone reports whether a rewrite would purge many tombstones, however little space they take.
func (r *reclaimer) purgesAlone(t *Info) bool {
	if !r.hasManyTombstones(t) {
		return false
	}
	e := t.Estimate
	return r.opts.Unchecked || (e.Garbage > 0 && t.Droppable*e.Alone/e.Garbage > r.opts.TombstoneThreshold)
}

const (
	// expiredLiveMax is the share of live data up to which a time window counts as expired.
	expiredLiveMax = 0.1
	// negligible is the share of an SSTable that counts as nothing.
	negligible = 0.01
)

// isExpiredWindow reports whether an SSTable belongs to a time window that is due for one of its two rewrites. The first
// removes its values once all have expired, and the second its tombstones once all are purgeable. Without the
// conditions, each further twentieth that expires or becomes purgeable would cause another rewrite.
func (r *reclaimer) isExpiredWindow(t *Info) bool {
	if r.opts.Strategy != TimeWindow || len(t.DropTimes) == 0 || t.Estimate.live() > expiredLiveMax {
		return false
	}

	lastExpiry := min(t.DropTimes[len(t.DropTimes)-1].LocalTime, t.MaxLocalTime)
	if lastExpiry > r.state.Now {
		return false
	}
	return t.Created < lastExpiry || t.Estimate.Tombstones < negligible
}

// seedsMax is the number of SSTables for whose garbage merges are considered. Each takes several passes over all.
const seedsMax = 16

// addMerges considers merges for the SSTables with most garbage that a rewrite cannot free. A merge around a narrow
// SSTable also rewrites the wider ones that overlap it, so the merges around those may free more per byte written.
func (r *reclaimer) addMerges(group []Info) {
	tried := map[*Info]bool{}
	for _, seed := range r.seeds(group) {
		for i := range group {
			center := &group[i]
			isWider := center.span().overlaps(seed.span()) && center.span().width() > seed.span().width()
			if tried[center] || (center != seed && !isWider) {
				continue
			}

			x := r.mergeAround(center, seed, group)
			if x == nil {
				continue
			}

			x.trigger = r.triggerFor(x, seed)
			if x.trigger != notDue {
				tried[center] = true
				r.steps = append(r.steps, x)
			}
		}
	}
}

func (r *reclaimer) seeds(group []Info) (seeds []*Info) {
	mergeOnly := func(t *Info) float64 { return (t.Estimate.Garbage - t.Estimate.Alone) * float64(t.Bytes) }
	for i := range group {
		t := &group[i]
		isWanted := t.OverBudget || r.isExpiredWindow(t) || r.hasManyTombstones(t)
		if !t.Busy && isWanted && mergeOnly(t) > negligible*float64(t.Bytes) {
			seeds = append(seeds, t)
		}
	}

	slices.SortStableFunc(seeds, func(a, b *Info) int { return cmp.Compare(mergeOnly(b), mergeOnly(a)) })
	return seeds[:min(len(seeds), seedsMax)]
}

// mergeAround returns the merge of the SSTables that overlap center, or nil if it is not possible now. Only their
// garbage within the span of center counts, because the merge has all versions of only those keys.
func (r *reclaimer) mergeAround(center, seed *Info, group []Info) *step {
	members := r.membersAround(center, seed, group)
	if r.opts.Strategy == TimeWindow && r.mixesWindows(members) {
		r.obstacle = max(r.obstacle, GarbageBlocked)
		return nil
	}

	x := &step{merges: true}
	for _, t := range members {
		// A newer SSTable can be left out, because it holds back no tombstone of the seed. Leveled outputs must not
		// overlap what is left in their level.
		isOptional := t.MinTimestamp > seed.MaxTimestamp && (r.opts.Strategy != Leveled || t.Level == 0)
		switch {
		case !t.Busy:
			x.add(t, t.Estimate.Garbage*t.span().shareIn(center.span()))
		case !isOptional:
			return nil
		}
	}
	if len(x.inputs) < 2 {
		return nil
	}
	return x
}

// membersAround returns the SSTables that a merge around center needs for the garbage of seed.
func (r *reclaimer) membersAround(center, seed *Info, group []Info) (members []*Info) {
	for i := range group {
		t := &group[i]
		isLaterWindow := r.opts.Strategy == TimeWindow && r.opts.window(t) > r.opts.window(seed)
		if t.span().overlaps(center.span()) && !isLaterWindow {
			members = append(members, t)
		}
	}
	if r.opts.Strategy != Leveled {
		return members
	}

	// The output goes to the highest level of the inputs, and covers the span of all of them.
	level := highestLevel(members)
	all := center.span()
	for _, t := range members {
		all = span{min(all.first, t.First.Prefix), max(all.last, t.Last.Prefix)}
	}
	for i := range group {
		t := &group[i]
		if t.Level == level && t.span().overlaps(all) && !t.span().overlaps(center.span()) {
			members = append(members, t)
		}
	}
	return members
}

func highestLevel(tables []*Info) int {
	return slices.MaxFunc(tables, func(a, b *Info) int { return cmp.Compare(a.Level, b.Level) }).Level
}

// mixesWindows reports whether a merge would put the needed data of several time windows into one SSTable. SSTables
// that are all garbage do not count, so purgeable windows can be merged with an old row that holds them back.
func (r *reclaimer) mixesWindows(tables []*Info) bool {
	windows := map[int64]bool{}
	for _, t := range tables {
		if t.Estimate.Garbage < 1-negligible {
			windows[r.opts.window(t)] = true
		}
	}
	return len(windows) > 1
}

func (r *reclaimer) task(x *step) *Task {
	inputs := make([]Info, len(x.inputs))
	for i, t := range x.inputs {
		inputs[i] = *t
	}

	t := &Task{Reason: x.trigger.String(), Inputs: ids(inputs)}
	switch r.opts.Strategy {
	case UnifiedStrategy:
		t = r.opts.sharded(t.Reason, inputs, ownedRangesOf(r.state))
	case Leveled:
		t.Level = int32(highestLevel(x.inputs))
		if t.Level > 0 {
			t.MaxBytes = r.opts.TableBytes
		}
	}
	t.cutAtGaps(inputs, r.state, r.opts)

	t.OverBudget = x.trigger == garbageOverBudget
	t.Gain = x.gain
	if !x.merges {
		t.Garbage = GarbageCells
	}
	return t
}

func (info *Info) isPinned() bool { return info.IsPinned != nil && info.IsPinned() }

func (info *Info) span() span { return span{info.First.Prefix, info.Last.Prefix} }

func (s span) width() uint64 { return s.last - s.first }

// shareIn returns how much of s lies within another span, from 0 to 1.
func (s span) shareIn(other span) float64 {
	if !s.overlaps(other) {
		return 0
	}
	common := span{max(s.first, other.first), min(s.last, other.last)}
	return (float64(common.width()) + 1) / (float64(s.width()) + 1)
}
