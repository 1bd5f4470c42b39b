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
	// Choosing is before a strategy picks. The Task's pinned bytes are all that backups and streams are sending.
	Choosing
)

// Task describes a compaction.
type Task struct {
	Work   Work
	Phase  Phase
	IsMove bool // only the level of the input changes

	InputBytes int64 // of the SSTables that are read, and so without the expired ones
	StepBytes  int64 // the most input that one step takes; see StepBytes
	// PinnedBytes is the part of the inputs that a snapshot, backup or stream keeps on the disk. It may be left out
	// unless Volume.PinsMatter.
	PinnedBytes int64
	// EstimatedBytes is the output that a sample predicts. Only Reclaim has one.
	EstimatedBytes int64
}

// Volume describes where a compaction writes.
type Volume struct {
	Space
	State State
	// OthersBytes is the space that the steps of other compactions have set aside.
	OthersBytes int64
}

// Obstacle says why a compaction does not fit.
type Obstacle uint8

// The obstacles.
const (
	NoObstacle     Obstacle = iota
	NoSpace                 // a step needs more than is free
	Pinned                  // the output of pinned inputs would enter the headroom
	KeptForDeletes          // the volume is full, and the compactions have used up their part of the headroom
)

// Verdict is the result of Fits.
type Verdict struct {
	Obstacle Obstacle
	// NeededBytes is how much would have to be free, for NoSpace, or the output that would stay, for Pinned.
	NeededBytes int64
}

// Fits decides whether a compaction may go on. The phases do not all apply the same rules; TestFits has a row for each
// case in which they disagree.
func Fits(v Volume, t Task) Verdict {
	switch t.Phase {
	case Choosing:
		// The output would take the space that a base backup needs to keep its SSTables, and the backup would have to
		// start again with that output.
		if t.PinnedBytes > v.SpareBytes() {
			return Verdict{Pinned, t.PinnedBytes}
		}
		return Verdict{}
	case Running:
		if v.State.IsFull() && t.Work == Merge && t.InputBytes > v.Headroom.CompactionBytes {
			return Verdict{Obstacle: KeptForDeletes}
		}
		return Verdict{}
	}

	// Dropping expired SSTables writes nothing, and may be the only way out of a full disk.
	if t.InputBytes == 0 {
		return Verdict{}
	}

	// Pinned inputs stay on the disk, so unlike other output theirs is not temporary.
	if v.PinsMatter(t) && t.PinnedBytes > v.unclaimedBytes() {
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

// PinsMatter reports whether Fits looks at Task.PinnedBytes before a step. Finding out about pins takes I/O.
func (v Volume) PinsMatter(t Task) bool {
	return t.Work != Healing && t.InputBytes > v.unclaimedBytes()
}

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
	unwritten := max(0, v.OthersBytes-v.TemporaryBytes)
	return output + unwritten + min(v.bytesToLeave(t.Work), output)
}

// bytesToLeave returns the part of the headroom that a step leaves to the writes that arrive meanwhile.
func (v Volume) bytesToLeave(w Work) int64 {
	switch {
	case v.State.Fault != NoFault:
		return 0 // even the flushes may be waiting for this step
	case v.State.IsFull() && w != Merge:
		return v.Headroom.FlushBytes
	}
	return v.Headroom.Bytes() - v.Headroom.CompactionBytes
}

// exceedsShare reports whether a background compaction must not begin because the volume is full. The compactions then
// have only their part of the headroom, and the rest of the free space belongs to the deletes that will end that state.
func (v Volume) exceedsShare(t Task) bool {
	if !v.State.IsFull() || t.IsMove {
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
