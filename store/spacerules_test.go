package store

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"helenus/internal/diskbudget"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/compact"
	"helenus/store/sstable"
)

// This file records the decisions of the space rules.

// fitCase is a compaction on a volume whose headroom is 61: 1 for flushes, 40 for compactions and 20 for deletes.
type fitCase struct {
	name string

	work     string
	phase    string
	isMove   bool
	inputs   int64
	step     int64
	pinned   int64
	estimate int64

	free      int64
	others    int64 // set aside for other compactions
	temporary int64 // the part of that which they have written
	isFull    bool
	fault     string

	want string
}

// The names that begin with "disagree" mark the rows in which two rules judge the same situation differently.
var fitCases = []fitCase{
	{name: "a roomy volume", inputs: 100, step: 20, free: 200},
	{name: "only expired SSTables", isFull: true},

	// A step leaves the rest of the headroom to the writes, but no more than its own size.
	{name: "a small step", inputs: 20, step: 20, free: 40, isFull: true},
	{name: "a small step, less space", inputs: 20, step: 20, free: 39, isFull: true, want: "NoSpace"},
	{name: "a large step", inputs: 30, step: 30, free: 51, isFull: true},
	{name: "a large step, less space", inputs: 30, step: 30, free: 50, isFull: true, want: "NoSpace"},
	{name: "beside others", inputs: 20, step: 20, free: 70, others: 31, want: "NoSpace"},
	{name: "beside others that have written", inputs: 20, step: 20, free: 70, others: 31, temporary: 1},

	// On a full volume, work that frees space leaves only the part for flushes.
	{name: "reclaiming", work: "Reclaim", inputs: 30, step: 30, estimate: 30, free: 31, isFull: true},
	{name: "reclaiming, less space", work: "Reclaim", inputs: 30, step: 30, estimate: 30, free: 30, isFull: true,
		want: "NoSpace"},
	{name: "requested", work: "Requested", inputs: 100, step: 20, free: 21, isFull: true},
	{name: "requested, less space", work: "Requested", inputs: 100, step: 20, free: 20, isFull: true, want: "NoSpace"},
	{name: "healing", work: "Healing", inputs: 50, step: 50, free: 51, isFull: true},
	{name: "disagree 1: a step fits on a full volume", work: "Requested", inputs: 50, step: 50, free: 60,
		isFull: true},
	{name: "disagree 1: and not with more space", work: "Requested", inputs: 50, step: 50, free: 70, want: "NoSpace"},

	// Reclaiming writes its estimate, and a tenth of its inputs for the error of that.
	{name: "disagree 2: the estimate counts at the start", work: "Reclaim", inputs: 100, step: 100, estimate: 10,
		free: 21, isFull: true},
	{name: "disagree 2: and not at a later step", work: "Reclaim", phase: "Continuing", inputs: 100, step: 100,
		estimate: 10, free: 21, isFull: true, want: "NoSpace"},
	{name: "an estimate, less space", work: "Reclaim", inputs: 100, step: 100, estimate: 10, free: 20, isFull: true,
		want: "NoSpace"},

	// On a full volume, the background compactions share their part of the headroom.
	{name: "a merge within the share", inputs: 40, step: 20, free: 50, isFull: true},
	{name: "a merge counts as a whole", inputs: 41, step: 20, free: 50, isFull: true, want: "KeptForDeletes"},
	{name: "a running merge within the share", phase: "Running", inputs: 40, step: 20, free: 50, isFull: true},
	{name: "a running merge counts as a whole", phase: "Running", inputs: 41, step: 20, free: 50, isFull: true,
		want: "KeptForDeletes"},
	{name: "a running merge, not full", phase: "Running", inputs: 41, step: 20, free: 70},
	{name: "running reclaiming", work: "Reclaim", phase: "Running", inputs: 100, step: 100, free: 50, isFull: true},
	{name: "reclaiming counts its step", work: "Reclaim", inputs: 100, step: 20, estimate: 50, free: 50, others: 20,
		isFull: true},
	{name: "a large step of reclaiming must be alone", work: "Reclaim", inputs: 100, step: 100, estimate: 10, free: 50,
		others: 1, isFull: true, want: "KeptForDeletes"},
	{name: "disagree 3: others count at the start", inputs: 10, step: 10, free: 60, others: 31, isFull: true,
		want: "KeptForDeletes"},
	{name: "disagree 3: and not while it runs", phase: "Running", inputs: 10, step: 10, free: 60, others: 31,
		isFull: true},
	{name: "disagree 3: nor at a later step", phase: "Continuing", inputs: 10, step: 10, free: 60, others: 31,
		isFull: true},
	{name: "disagree 4: a change of level may start", isMove: true, inputs: 50, step: 20, free: 50, isFull: true},
	{name: "disagree 4: and is cancelled", phase: "Running", isMove: true, inputs: 50, step: 20, free: 50, isFull: true,
		want: "KeptForDeletes"},
	{name: "disagree 4: and needs space that it never writes", isMove: true, inputs: 50, step: 20, free: 39,
		isFull: true, want: "NoSpace"},

	// While all writes are refused, a step leaves nothing.
	{name: "out of space", inputs: 20, step: 20, free: 20, isFull: true, fault: "OutOfSpace"},
	{name: "stopped", work: "Requested", inputs: 100, step: 100, free: 100, fault: "Stopped"},
	{name: "not stopped", work: "Requested", inputs: 100, step: 100, free: 100, want: "NoSpace"},
	{name: "disagree 5: the share applies if full and out of space", inputs: 50, step: 20, free: 50, isFull: true,
		fault: "OutOfSpace", want: "KeptForDeletes"},
	{name: "disagree 5: and not if only out of space", inputs: 50, step: 20, free: 70, fault: "OutOfSpace"},

	// The output of pinned inputs must fit outside the headroom.
	{name: "pinned", inputs: 20, step: 20, pinned: 20, free: 81},
	{name: "pinned, less space", inputs: 20, step: 20, pinned: 20, free: 80, want: "Pinned"},
	{name: "partly pinned", inputs: 40, step: 20, pinned: 10, free: 71},
	{name: "pinned and requested", work: "Requested", inputs: 20, step: 20, pinned: 20, free: 80, want: "Pinned"},
	{name: "pinned and healing", work: "Healing", inputs: 20, step: 20, pinned: 20, free: 50, isFull: true},
	{name: "the pins of all steps count at the start", inputs: 100, step: 20, pinned: 100, free: 100, want: "Pinned"},
	{name: "a later step counts its own", phase: "Continuing", inputs: 20, step: 20, pinned: 20, free: 80,
		want: "Pinned"},
	{name: "being sent, less space", phase: "Choosing", inputs: 20, pinned: 20, free: 80, want: "Pinned"},
	{name: "disagree 6: others do not count for the choice", phase: "Choosing", inputs: 20, pinned: 20, free: 81,
		others: 1},
	{name: "disagree 6: and count at the start", inputs: 20, step: 20, pinned: 20, free: 81, others: 1, want: "Pinned"},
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

// levelCases have a headroom of 100 with 40 for deletes, in units of 64 KiB, unless it is given.
var levelCases = []struct {
	name                         string
	free, taken                  int64
	hasNoHeadroom, mustRecover   bool // mustRecover: the volume was full, or has refused a write
	isFull, isTight, isShortSoon bool
}{
	{name: "twice the headroom", free: 200},
	{name: "less", free: 199, isTight: true, isShortSoon: true},
	{name: "the headroom", free: 100, isTight: true, isShortSoon: true},
	{name: "inside it", free: 99, isFull: true, isTight: true, isShortSoon: true},
	{name: "not yet recovered", free: 109, mustRecover: true, isFull: true, isTight: true, isShortSoon: true},
	{name: "recovered", free: 110, mustRecover: true, isTight: true, isShortSoon: true},
	{name: "an empty node recovers with 64 KiB", free: 1, hasNoHeadroom: true, mustRecover: true},
	{name: "disagree 7: recent writes count for priorities, and not for garbage", free: 200, taken: 1,
		isShortSoon: true},
	{name: "disagree 8: full without being tight", hasNoHeadroom: true, mustRecover: true, isFull: true,
		isShortSoon: true},
}

// sizedDisk reports the free space and the file sizes that a test has chosen.
type sizedDisk struct {
	vfs.FS
	free  int64
	sizes map[string]int64
}

func (d *sizedDisk) DiskUsage(dir string) (vfs.Usage, error) {
	if dir == "log" {
		return vfs.Usage{Total: 1 << 40, Free: 1 << 40, Volume: 2}, nil
	}
	return vfs.Usage{Total: 1 << 40, Free: uint64(d.free), Volume: 1}, nil
}

func (d *sizedDisk) Stat(name string) (vfs.Info, error) {
	if size, ok := d.sizes[name]; ok {
		return vfs.Info{Size: size}, nil
	}
	return d.FS.Stat(name)
}

// spaceLab is a store whose sizes are multiples of a unit, which is what its one row takes in the headroom.
type spaceLab struct {
	*Store
	table *table
	disk  *sizedDisk
	unit  int64
}

func inSpaceLab(t *testing.T, name string, test func(t *testing.T, x *spaceLab)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			disk := &sizedDisk{FS: vfstest.NewMem(), free: 1 << 40, sizes: map[string]int64{}}
			s, def := openTiny(t, disk, nil)
			defer s.Close()
			must(t, put(t, s, def, 1, 1))
			synctest.Wait()

			x := &spaceLab{Store: s, table: s.table(def.ID), disk: disk, unit: s.spaceNeeds().flushBytes}
			s.opts.ShardBytes, s.opts.DeleteBytes = 10*x.unit, 20*x.unit
			x.addFiles(1000, 1000, false)
			test(t, x)
		})
	})
}

// addFiles adds SSTables with a total size to the table.
func (x *spaceLab) addFiles(total, largest int64, overlap bool) (files []*sstable.Table) {
	t := x.table
	for ; total > 0; total -= largest {
		d := t.descriptor(0)
		x.disk.sizes[t.dirs[0]+"/"+d.File(sstable.TOC)] = min(total, largest) * x.unit
		at := uint64(len(x.disk.sizes)) * 10
		span := token.Range{Left: token.Token{Prefix: at}, Right: token.Token{Prefix: at + 5}}
		if overlap {
			span = token.Whole()
		}
		o := t.openOptions(t.dirs[0], d, x.opts.Now())
		files = append(files, sstable.OpenUnreadable(o, span, errors.New("fake")))
	}

	t.replaceVersion(func(v *version) *version {
		return &version{active: v.active, files: slices.Concat(v.files, files)}
	})
	t.releaseFiles(files)
	return files
}

func (x *spaceLab) decide(t *testing.T, tt fitCase) string {
	size := cmp.Or(tt.step, 20)
	files := x.addFiles(tt.pinned, size, false)
	for _, f := range files {
		f.Pin()
		defer f.Unpin()
	}
	files = append(files, x.addFiles(tt.inputs-tt.pinned, size, false)...)

	kinds := map[string]compactionKind{"Reclaim": kindReclaim, "Requested": kindMajor, "Healing": kindScrub}
	c := x.table.newCompaction(kinds[tt.work], x.table.def.Load())
	task := &compact.Task{Move: tt.isMove, Gain: compact.Gain{Written: tt.estimate * x.unit}}
	for _, f := range files {
		task.Inputs = append(task.Inputs, f.Descriptor())
	}
	c.setTask(task, files)

	other := &compaction{kind: kindMajor, dir: c.dir, spaceBytes: tt.others * x.unit}
	other.temporaryBytes.Store(tt.temporary * x.unit)
	x.Compactor.register(other)

	x.disk.free = tt.free * x.unit
	volumes, err := x.measureSpace(x.spaceNeeds())
	must(t, err)
	if got := volumes[0].Headroom.Bytes(); got != 61*x.unit {
		t.Fatalf("the headroom is %+v, with a unit of %d", volumes[0].Headroom, x.unit)
	}
	measured := &allowance{volumes: volumes, best: volumes[0]}
	if tt.isFull {
		measured.level = diskbudget.Full
	}
	x.admission.current.Store(measured)
	if tt.fault != "" {
		x.health.failure.Store(&failure{err: errors.New("fake"), isOutOfSpace: tt.fault == "OutOfSpace"})
	}

	switch tt.phase {
	case "Choosing":
		if len(x.table.heldBySenders()) > 0 {
			return "Pinned"
		}
		return ""
	case "Running":
		_ = c.reserveSpace() // only for its sizes
		x.Compactor.register(c)
		x.Compactor.cancelLargeMerges()
		if c.cancelled {
			return "KeptForDeletes"
		}
		return ""
	case "Continuing":
		err = c.checkNextStep(files)
	default:
		err = c.reserveSpace()
		if c.spaceBytes != tt.step*x.unit {
			t.Errorf("a step has %d bytes, with a unit of %d", c.spaceBytes, x.unit)
		}
	}

	switch text := fmt.Sprint(err); {
	case err == nil:
		return ""
	case strings.Contains(text, "keeps the inputs on the disk"):
		return "Pinned"
	case strings.Contains(text, "is kept for deletes"):
		return "KeptForDeletes"
	case strings.Contains(text, "not enough disk space"):
		return "NoSpace"
	default:
		return text
	}
}

func TestSpaceRulesOfCompactions(t *testing.T) {
	for _, tt := range fitCases {
		inSpaceLab(t, tt.name, func(t *testing.T, x *spaceLab) {
			if got := x.decide(t, tt); got != tt.want {
				t.Errorf("the obstacle is %q, want %q", got, tt.want)
			}
		})
	}
}

func TestSpaceRulesOfSteps(t *testing.T) {
	for _, tt := range stepCases {
		inSpaceLab(t, tt.name, func(t *testing.T, x *spaceLab) {
			files := x.addFiles(tt.inputs, tt.largest, tt.overlap)
			x.disk.free = tt.free * x.unit
			x.Compactor.workersMax = int(tt.workers)

			got, err := x.table.newCompaction(kindMerge, x.table.def.Load()).stepBytes(files)
			if err != nil || got != tt.want*x.unit {
				t.Errorf("a step has %d units: %v; want %d", got/x.unit, err, tt.want)
			}
		})
	}
}

func TestSpaceRulesOfVolumes(t *testing.T) {
	const unit = 64 << 10
	for _, tt := range levelCases {
		v := VolumeSpace{FreeBytes: tt.free * unit}
		if !tt.hasNoHeadroom {
			v.Headroom.CompactionBytes, v.Headroom.DeleteBytes = 60*unit, 40*unit
		}

		s := new(Store)
		s.admission.current.Store(unlimitedAllowance())
		next := s.admission.nextAllowance([]VolumeSpace{v}, tt.mustRecover)
		next.takenBytes.Store(tt.taken * unit)
		s.admission.current.Store(next)
		if next.isFull() != tt.isFull || v.IsTight() != tt.isTight || s.IsShortOfSpace() != tt.isShortSoon {
			t.Errorf("%s: full %t, tight %t, short %t", tt.name, next.isFull(), v.IsTight(), s.IsShortOfSpace())
		}
	}
}
