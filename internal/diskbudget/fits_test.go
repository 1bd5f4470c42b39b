package diskbudget

import "testing"

// fitCase is a compaction on a volume whose headroom is 61: 1 for flushes, 40 for compactions and 20 for deletes.
type fitCase struct {
	name string

	work     Work
	phase    Phase
	isMove   bool
	inputs   int64
	step     int64
	pinned   int64
	estimate int64

	cannotAvoidPins bool

	free      int64
	others    int64 // set aside for other compactions
	temporary int64 // the part of that which they have written
	garbage   int64
	isFull    bool
	fault     Fault

	want Obstacle
}

var fitCases = []fitCase{
	{name: "a roomy volume", inputs: 100, step: 20, free: 200},
	{name: "only expired SSTables", isFull: true},

	// A step leaves the rest of the headroom to the writes, but no more than its own size.
	{name: "a small step", inputs: 20, step: 20, free: 40, isFull: true},
	{name: "a small step, less space", inputs: 20, step: 20, free: 39, isFull: true, want: NoSpace},
	{name: "a large step", inputs: 30, step: 30, free: 51, isFull: true},
	{name: "a large step, less space", inputs: 30, step: 30, free: 50, isFull: true, want: NoSpace},
	{name: "beside others", inputs: 20, step: 20, free: 70, others: 31, want: NoSpace},
	{name: "beside others that have written", inputs: 20, step: 20, free: 70, others: 31, temporary: 1},

	// On a full volume, work that frees space leaves only the part for flushes.
	{name: "reclaiming", work: Reclaim, inputs: 30, step: 30, estimate: 30, free: 31, isFull: true},
	{name: "reclaiming, less space", work: Reclaim, inputs: 30, step: 30, estimate: 30, free: 30, isFull: true,
		want: NoSpace},
	{name: "requested", work: Requested, inputs: 100, step: 20, free: 21, isFull: true},
	{name: "requested, less space", work: Requested, inputs: 100, step: 20, free: 20, isFull: true, want: NoSpace},
	{name: "healing", work: Healing, inputs: 50, step: 50, free: 51, isFull: true},
	{name: "a large step, full", work: Requested, inputs: 50, step: 50, free: 60, isFull: true},
	{name: "a large step, more space", work: Requested, inputs: 50, step: 50, free: 70},
	{name: "a step leaves what writes may take", work: Requested, inputs: 61, step: 61, free: 70, want: NoSpace},

	// Reclaiming writes its estimate, and a tenth of its inputs for the error of that.
	{name: "the estimate counts at the start", work: Reclaim, inputs: 100, step: 100, estimate: 10,
		free: 21, isFull: true},
	{name: "a later step has no estimate of its own", work: Reclaim, phase: Continuing, inputs: 100, step: 100,
		estimate: 10, free: 21, isFull: true, want: NoSpace},
	{name: "an estimate, less space", work: Reclaim, inputs: 100, step: 100, estimate: 10, free: 20, isFull: true,
		want: NoSpace},

	// On a full volume, the background compactions share their part of the headroom.
	{name: "a merge within the share", inputs: 40, step: 20, free: 50, isFull: true},
	{name: "a merge counts as a whole", inputs: 41, step: 20, free: 50, isFull: true, want: KeptForDeletes},
	{name: "a running merge within the share", phase: Running, inputs: 40, step: 20, free: 50, isFull: true},
	{name: "a running merge counts as a whole", phase: Running, inputs: 41, step: 20, free: 50, isFull: true,
		want: KeptForDeletes},
	{name: "a running merge, not full", phase: Running, inputs: 41, step: 20, free: 70},
	{name: "running reclaiming", work: Reclaim, phase: Running, inputs: 100, step: 100, free: 50, isFull: true},
	{name: "reclaiming counts its step", work: Reclaim, inputs: 100, step: 20, estimate: 50, free: 50, others: 20,
		isFull: true},
	{name: "a large step of reclaiming must be alone", work: Reclaim, inputs: 100, step: 100, estimate: 10, free: 50,
		others: 1, isFull: true, want: KeptForDeletes},
	{name: "others count at the start", inputs: 10, step: 10, free: 60, others: 31, isFull: true,
		want: KeptForDeletes},
	{name: "a running merge keeps its share", phase: Running, inputs: 10, step: 10, free: 60, others: 31,
		isFull: true},
	{name: "a later step keeps its share", phase: Continuing, inputs: 10, step: 10, free: 60, others: 31,
		isFull: true},
	{name: "a change of level needs no space", isMove: true, inputs: 50, step: 20, pinned: 50, isFull: true},
	{name: "a change of level is not cancelled", phase: Running, isMove: true, inputs: 50, step: 20, isFull: true},

	// While all writes are refused, a step leaves nothing.
	{name: "out of space", inputs: 20, step: 20, free: 20, isFull: true, fault: OutOfSpace},
	{name: "stopped", work: Requested, inputs: 100, step: 100, free: 100, fault: Stopped},
	{name: "not stopped", work: Requested, inputs: 100, step: 100, free: 100, want: NoSpace},
	{name: "the share applies if full and out of space", inputs: 50, step: 20, free: 50, isFull: true,
		fault: OutOfSpace, want: KeptForDeletes},
	{name: "the share is only for a full volume", inputs: 50, step: 20, free: 70, fault: OutOfSpace},

	// The second copy of pinned inputs is garbage, which may take as much as is left for writes, and nothing on a
	// tight volume.
	{name: "pinned", inputs: 20, step: 20, pinned: 20, free: 142},
	{name: "pinned, tight afterwards", inputs: 20, step: 20, pinned: 20, free: 141, want: OverBudget},
	{name: "pinned, at the budget", inputs: 20, step: 20, pinned: 20, free: 500, garbage: 399},
	{name: "pinned, over the budget", inputs: 20, step: 20, pinned: 20, free: 500, garbage: 400, want: OverBudget},
	{name: "pinned, beside others", inputs: 20, step: 20, pinned: 20, free: 142, others: 1, want: OverBudget},
	{name: "partly pinned", inputs: 40, step: 20, pinned: 10, free: 132},
	{name: "not pinned, over the budget", inputs: 20, step: 20, free: 100, garbage: 500},
	{name: "the pins of all steps count at the start", inputs: 200, step: 20, pinned: 200, free: 399, want: OverBudget},
	{name: "a later step counts its own", phase: Continuing, inputs: 20, step: 20, pinned: 20, free: 141,
		want: OverBudget},
	{name: "reclaiming that frees more than it copies", work: Reclaim, inputs: 40, step: 40, pinned: 10, estimate: 30,
		free: 71, garbage: 500},
	{name: "reclaiming that frees less", work: Reclaim, inputs: 40, step: 40, pinned: 10, estimate: 31, free: 71,
		garbage: 500, want: OverBudget},

	// For an operator, the copy only has to fit outside the headroom.
	{name: "pinned and requested", work: Requested, inputs: 20, step: 20, pinned: 20, free: 81, garbage: 500},
	{
		name:   "pinned and requested, less space",
		work:   Requested,
		inputs: 20,
		step:   20,
		pinned: 20,
		free:   80,
		want:   Pinned,
	},
	{name: "level 0", inputs: 20, step: 20, pinned: 5, cannotAvoidPins: true, free: 71},
	{name: "level 0, less space", inputs: 20, step: 20, pinned: 5, cannotAvoidPins: true, free: 70, want: OverBudget},
	{name: "pinned and healing", work: Healing, inputs: 20, step: 20, pinned: 20, free: 50, isFull: true},
}

func TestFits(t *testing.T) {
	for _, tt := range fitCases {
		headroom := Headroom{FlushBytes: 1, CompactionBytes: 40, DeleteBytes: 20}
		v := Volume{
			Space:        Space{FreeBytes: tt.free, TemporaryBytes: tt.temporary, Headroom: headroom},
			State:        State{Fault: tt.fault},
			OthersBytes:  tt.others,
			GarbageBytes: tt.garbage,
		}
		if tt.isFull {
			v.State.Level = Full
		}
		task := Task{
			Work:           tt.work,
			Phase:          tt.phase,
			IsMove:         tt.isMove,
			InputBytes:     tt.inputs,
			StepBytes:      tt.step,
			PinnedBytes:    tt.pinned,
			EstimatedBytes: tt.estimate,

			CannotAvoidPins: tt.cannotAvoidPins,
		}

		if got := Fits(v, task); got.Obstacle != tt.want {
			t.Errorf("%s: the verdict is %+v, want the obstacle %d", tt.name, got, tt.want)
		}
	}
}

// stepCases have shards of 10.
var stepCases = []struct {
	name                     string
	inputs, largest, workers int64
	overlap                  bool
	free, want               int64
}{
	{"two shards are one step", 20, 10, 1, false, 0, 20},
	{"at least two shards", 100, 10, 1, false, 1000, 20},
	{"a shard for each worker", 100, 10, 4, false, 1000, 40},
	{"at most all", 30, 10, 4, false, 1000, 30},
	{"overlapping inputs at once", 100, 10, 1, true, 400, 100},
	{"a quarter of the free space", 100, 10, 1, true, 200, 50},
	{"two shards however little is free", 100, 10, 1, true, 4, 20},
	{"the largest input however little is free", 100, 60, 1, true, 4, 60},
}

func TestStepBytes(t *testing.T) {
	for _, tt := range stepCases {
		in := Inputs{Bytes: tt.inputs, LargestBytes: tt.largest, OverlapBytes: tt.largest}
		if tt.overlap {
			in.OverlapBytes = tt.inputs
		}
		if got := StepBytes(in, 10, int(tt.workers), tt.free); got != tt.want {
			t.Errorf("%s: a step has %d bytes, want %d", tt.name, got, tt.want)
		}
	}
}
