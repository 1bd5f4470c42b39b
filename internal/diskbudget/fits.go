package diskbudget

// Work says what a compaction is for.
type Work uint8

// The kinds of work, from the one that can wait longest.
const (
	Merge     Work = iota // a background compaction that is not expected to free space
	Reclaim               // a background compaction for garbage
	Requested             // a major compaction, a rewrite or a cleanup, for which somebody waits
	Healing               // the rewrite of a corrupt or replaced SSTable, on which reads may depend
)

// Phase says how far a compaction has come.
type Phase uint8

// The phases.
const (
	// Starting is before the first step. The Task describes the whole compaction.
	Starting Phase = iota
	// Continuing is before a later step. The Task describes only that step.
	Continuing
	// Running is at any time after the start, because the volume may have become full. The Task is that of the start.
	Running
)

// Task describes a compaction.
type Task struct {
	Work   Work
	Phase  Phase
	IsMove bool // only the level of the input changes

	InputBytes int64 // of the SSTables that are read, and so without the expired ones
	StepBytes  int64 // the most input that one step takes; see StepBytes
	// PinnedBytes is the part of the inputs that a snapshot, backup or stream keeps on the disk.
	PinnedBytes int64
	// CannotAvoidPins is set if a Merge has no choice of inputs, and their pins end without an operator.
	CannotAvoidPins bool
	// EstimatedBytes is the output that a sample predicts. Only Reclaim has one.
	EstimatedBytes int64
}

// Volume describes where a compaction writes.
type Volume struct {
	Space
	State State
	// OthersBytes is the space that the steps of other compactions have set aside.
	OthersBytes int64
	// GarbageBytes is the garbage of the live SSTables, and all replaced SSTables that snapshots, backups and streams
	// keep. It may be left out for a Task without PinnedBytes.
	GarbageBytes int64
}

// Obstacle says why a compaction does not fit.
type Obstacle uint8

// The obstacles.
const (
	NoObstacle     Obstacle = iota
	NoSpace                 // a step needs more than is free
	Pinned                  // the output of pinned inputs would enter the headroom
	OverBudget              // the output of pinned inputs would put the volume over its budget for garbage
	KeptForDeletes          // the volume is full, and the compactions have used up their part of the headroom
)

// Verdict is the result of Fits.
type Verdict struct {
	Obstacle Obstacle
	// NeededBytes is how much would have to be free, for NoSpace, or the output that would stay, for Pinned and
	// OverBudget.
	NeededBytes int64
}

// Fits decides whether a compaction may go on. Once it has started, the rules are more lenient, because giving up would
// waste the work so far.
func Fits(v Volume, t Task) Verdict {
	// Dropping expired SSTables writes nothing, and may be the only way out of a full disk. Nor does a change of level.
	if t.InputBytes == 0 || t.IsMove {
		return Verdict{}
	}

	if t.Phase == Running {
		if v.State.IsFull() && t.Work == Merge && t.InputBytes > v.Headroom.CompactionBytes {
			return Verdict{Obstacle: KeptForDeletes}
		}
		return Verdict{}
	}

	// Pinned inputs stay on the disk, so unlike other output theirs is not temporary.
	if added := t.addedBytes(); added > 0 && !v.hasBudgetFor(added) && !v.allowsBriefCopy(t) {
		return Verdict{OverBudget, added}
	}
	if t.Work != Healing && t.PinnedBytes > v.unclaimedBytes() {
		return Verdict{Pinned, t.PinnedBytes}
	}

	if needed := v.neededBytes(t); needed > v.FreeBytes {
		return Verdict{NoSpace, needed}
	}
	if t.Phase == Starting && v.exceedsShare(t) {
		return Verdict{Obstacle: KeptForDeletes}
	}
	return Verdict{}
}

// addedBytes returns the space that a background compaction takes for good, because its pinned inputs stay beside the
// output. That second copy counts as garbage. Otherwise merges that free nothing would take the space that is left for
// writes: at 70% of needed data, they take three quarters of it.
func (t Task) addedBytes() int64 {
	switch t.Work {
	case Merge:
		return t.PinnedBytes
	case Reclaim:
		return max(0, t.EstimatedBytes+t.PinnedBytes-t.InputBytes)
	default:
		return 0 // somebody waits for it, so it may take all that is outside the headroom
	}
}

// hasBudgetFor reports whether the volume stays within its budget with some more garbage. Only the space that writes can
// use counts as free here, because unlike other garbage, this cannot be reclaimed when they need it.
func (v Volume) hasBudgetFor(addedBytes int64) bool {
	after := v.After(addedBytes + v.unwrittenBytes())
	garbageBytes := v.GarbageBytes + addedBytes
	return !after.IsTight() && garbageBytes <= VolumeGarbageMax(garbageBytes+after.SpareBytes())
}

// allowsBriefCopy reports whether a merge may exceed the budget until its pins end. Level 0 of a leveled table is merged
// with all of level 1, of which a base backup always pins some range. If that merge waited, level 0 would grow until
// it no longer fitted into one range, and the base backup would never end.
func (v Volume) allowsBriefCopy(t Task) bool {
	return t.CannotAvoidPins && t.PinnedBytes <= v.unclaimedBytes()/2
}

// unwrittenBytes returns what the steps of other compactions have yet to write.
func (v Volume) unwrittenBytes() int64 { return max(0, v.OthersBytes-v.TemporaryBytes) }

// unclaimedBytes returns the space outside the headroom that no other compaction has set aside.
func (v Volume) unclaimedBytes() int64 { return max(0, v.SpareBytes()-v.OthersBytes) }

// neededBytes returns how much must be free for a step.
func (v Volume) neededBytes(t Task) int64 {
	// A large SSTable that is mostly garbage can be rewritten in less than its size. A tenth allows for the error of
	// its sample.
	output := t.StepBytes
	if t.Work == Reclaim && t.Phase == Starting {
		output = min(output, t.EstimatedBytes+t.InputBytes/10)
	}

	// A small step ends before the writes need much, so it leaves no more than its own size.
	return output + v.unwrittenBytes() + min(v.bytesToLeave(t.Work), output)
}

// bytesToLeave returns the part of the headroom that a step leaves to the writes that arrive meanwhile.
func (v Volume) bytesToLeave(w Work) int64 {
	most := v.Headroom.Bytes() - v.Headroom.CompactionBytes
	switch {
	case v.State.Fault != NoFault:
		return 0 // even the flushes may be waiting for this step
	case w == Merge:
		return most
	case v.State.IsFull():
		return v.Headroom.FlushBytes
	}

	// Work that fits on a full volume also fits with more space, less what the writes may still take.
	return min(most, v.Headroom.FlushBytes+max(0, v.SpareBytes()))
}

// exceedsShare reports whether a background compaction must not begin because the volume is full. The compactions then
// have only their part of the headroom, and the rest of the free space belongs to the deletes that will end that state.
func (v Volume) exceedsShare(t Task) bool {
	if !v.State.IsFull() {
		return false
	}

	left := v.Headroom.CompactionBytes - v.OthersBytes
	switch t.Work {
	case Merge:
		// It counts as a whole, because it keeps all its inputs from being reclaimed until its end.
		return t.InputBytes > left
	case Reclaim:
		// A step may be larger than the share if it is alone. It could otherwise never run.
		return t.StepBytes > left && v.OthersBytes > 0
	default:
		return false
	}
}

// Inputs describes the SSTables that a compaction has yet to merge.
type Inputs struct {
	Bytes        int64
	LargestBytes int64 // of one SSTable
	OverlapBytes int64 // of the largest set of SSTables that overlap each other
}

// StepBytes returns the size of a step. Steps should be large enough to keep all workers busy and to merge overlapping
// inputs at once. If that takes more than a quarter of the free space, they are smaller, at the cost of first
// splitting the inputs that span many others. The rest is for flushes and other compactions meanwhile.
func StepBytes(in Inputs, shardBytes int64, workers int, freeBytes int64) int64 {
	wanted := max(in.OverlapBytes, shardBytes*int64(workers))
	return min(in.Bytes, max(min(wanted, freeBytes/4), in.LargestBytes, StepBytesMin(shardBytes)))
}

// StepBytesMin returns the size up to which a compaction is one step, however little space is free.
func StepBytesMin(shardBytes int64) int64 { return 2 * shardBytes }
