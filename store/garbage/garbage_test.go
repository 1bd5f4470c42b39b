package garbage

import (
	"fmt"
	"math"
	"testing"
	"time"

	"helenus/store/compact"
	"helenus/store/sstable"
)

var noon = time.Unix(1_800_000_000, 0)

func file(t *testing.T, number int, bytes int64) File {
	t.Helper()
	id, _, ok := sstable.ParseFile(fmt.Sprintf("nb-%d-big-Data.db", number))
	if !ok {
		t.Fatal("cannot name an SSTable")
	}
	return File{ID: id, Bytes: bytes}
}

// sampled returns the Estimates of a table whose SSTables have all just been measured with the same result.
func sampled(e compact.Estimate, files ...File) *Estimates {
	g := new(Estimates)
	due, _ := g.BeginSample(noon, Conditions{}, files)
	for _, c := range due {
		g.Record(noon, c.File, 7, e)
	}
	g.EndSample(noon)
	return g
}

func TestTableBudget(t *testing.T) {
	for share, want := range map[float64]bool{0: false, 0.5: false, 0.51: true} {
		if got := FootprintOf(100, compact.Estimate{Garbage: share}).ExceedsTableBudget(); got != want {
			t.Errorf("%g of garbage: over budget is %t", share, got)
		}
	}
}

func TestInherit(t *testing.T) {
	before := compact.Estimate{Garbage: 0.5, Alone: 0.25, Tombstones: 0.25}
	for _, tt := range []struct {
		name     string
		written  int64
		reclaims bool
		want     compact.Estimate
	}{
		{"nothing is freed", 1000, false, before},
		{"some is freed", 800, false, compact.Estimate{Garbage: 0.375, Alone: 0.0625, Tombstones: 0.3125}},
		{"all is freed", 500, false, compact.Estimate{Tombstones: 0.5}},
		{"more than the estimate is freed", 125, false, compact.Estimate{Tombstones: 1}},
		{"reclaiming is not repeated", 1000, true, compact.Estimate{Tombstones: 0.25}},
	} {
		old, fresh := file(t, 1, 1000), file(t, 2, tt.written)
		g := sampled(before, old)
		g.Inherit([]File{old}, []File{fresh}, tt.reclaims)
		if got := g.Of(fresh.ID); got != tt.want || g.Last().HasCompacted == tt.reclaims {
			t.Errorf("%s: the estimate is %+v, want %+v; the last sample is %+v", tt.name, got, tt.want, g.Last())
		}
	}
}

func TestUnsampledBytesOutlastCompactions(t *testing.T) {
	known, flushed := file(t, 1, 1000), file(t, 2, 100)
	merged := file(t, 3, 1050)
	g := sampled(compact.Estimate{}, known)
	g.Inherit([]File{known, flushed}, []File{merged}, false)
	if got := g.UnsampledBytes([]File{merged}); got != 100 {
		t.Errorf("%d bytes are unsampled, want those of the flush", got)
	}
}

func TestEstimateOfReplacedSSTableIsDropped(t *testing.T) {
	old := file(t, 1, 1000)
	g := new(Estimates)
	g.BeginSample(noon, Conditions{}, []File{old})
	g.Inherit([]File{old}, nil, true)
	g.Record(noon, old, 1, compact.Estimate{Garbage: 1})
	if g.HasAny() {
		t.Error("a table without SSTables has garbage")
	}
}

func TestBeginSample(t *testing.T) {
	known := file(t, 1, 1000)
	expired := known
	expired.DeadSteps++
	for _, tt := range []struct {
		name  string
		after time.Duration
		file  File
		isDue bool
	}{
		{"unchanged", SampleIntervalMax - 1, known, false},
		{"a day old", SampleIntervalMax, known, true},
		{"the clock has gone back", -SampleIntervalMax, known, true},
		{"cells have expired", time.Minute, expired, true},
		{"new", time.Minute, file(t, 2, 10), true},
	} {
		g := sampled(compact.Estimate{}, known)
		due, others := g.BeginSample(noon.Add(tt.after), Conditions{}, []File{tt.file})
		if (len(due) == 1) != tt.isDue || len(due)+len(others) != 1 {
			t.Errorf("%s: %v are due, and %v are not", tt.name, due, others)
		}
	}
}

func TestShortfall(t *testing.T) {
	for _, tt := range []struct {
		name         string
		task         Reclaimed
		want         float64
		samplesAgain bool
	}{
		{"as expected", Reclaimed{IsMerge: true, InputBytes: 500, FreedBytes: 100}, 0, true},
		{"half of the table", Reclaimed{IsMerge: true, InputBytes: 500}, 1, false},
		{"a small merge", Reclaimed{IsMerge: true, InputBytes: 1}, 0.125, false},
		{"a rewrite", Reclaimed{InputBytes: 500}, 0, false},
	} {
		var g Estimates
		var s compact.State
		tt.task.TableBytes, tt.task.ExpectedBytes = 999, 99
		g.NoteReclaimed(tt.task)
		g.Annotate(nil, &s)
		if s.MergeShortfall != tt.want || g.Last().HasCompacted != tt.samplesAgain {
			t.Errorf("%s: the shortfall is %g, and the last sample %+v", tt.name, s.MergeShortfall, g.Last())
		}
	}
}

func TestHasGrownMuch(t *testing.T) {
	roomy := Node{FreeBytes: 1 << 30, LoadBytes: 1 << 20, ShardBytes: 8000}
	for _, tt := range []struct {
		name         string
		node         Node
		table, least int64 // least is the smallest addition that counts
	}{
		{"a sixteenth", roomy, 1 << 20, 1<<16 + 1},
		{"a small table", roomy, 16, 1001},
		{"little free space", Node{LoadBytes: 1 << 20, ShardBytes: 8000}, 1 << 20, 1<<12 + 1},
		{"full", Node{IsFull: true}, 1 << 20, 1},
		{"eager", Node{IsEager: true}, 1 << 20, 1},
	} {
		if tt.node.HasGrownMuch(tt.table, tt.least-1) || !tt.node.HasGrownMuch(tt.table, tt.least) {
			t.Errorf("%s: the limit is not %d bytes", tt.name, tt.least)
		}
	}
}

func TestLastSample(t *testing.T) {
	const day = 86400
	for _, tt := range []struct {
		name                 string
		age                  time.Duration
		tombstoneSeconds     int64
		isFull, hasCompacted bool
		in                   Conditions
		addedBytes           int64
		isRecent, isOutdated bool
	}{
		{name: "recent", age: SampleInterval - 1, tombstoneSeconds: day, isRecent: true},
		{name: "idle", age: SampleInterval, tombstoneSeconds: day},
		{name: "a short interval for tombstones", age: time.Minute, tombstoneSeconds: 60},
		{name: "full", tombstoneSeconds: day, isFull: true},
		{name: "a day old", age: SampleIntervalMax, isOutdated: true},
		{name: "flushed", addedBytes: 1, isOutdated: true},
		{name: "compacted", hasCompacted: true, isOutdated: true},
		{name: "expired", in: Conditions{DeadCells: 1}, isOutdated: true},
	} {
		last, now := LastSample{At: noon, HasCompacted: tt.hasCompacted}, noon.Add(tt.age)
		isRecent := last.IsRecent(now, tt.tombstoneSeconds, Node{IsFull: tt.isFull})
		isOutdated := last.IsOutdated(now, tt.in, tt.addedBytes)
		if isRecent != tt.isRecent || isOutdated != tt.isOutdated {
			t.Errorf("%s: recent %t, outdated %t", tt.name, isRecent, isOutdated)
		}
	}
}

func TestMayHide(t *testing.T) {
	for _, tt := range []struct {
		name        string
		bytes, free int64
		estimate    compact.Estimate
		want        bool
	}{
		{"half of the table", 8 << 20, 1 << 30, compact.Estimate{Unflushed: 0.5}, false},
		{"more, with its garbage", 8 << 20, 1 << 30, compact.Estimate{Unflushed: 0.5, Garbage: 0.1}, true},
		{"more than is free", 8 << 20, 1 << 20, compact.Estimate{Unflushed: 0.25}, true},
		{"too little for a flush", 1<<20 - 1, 0, compact.Estimate{Unflushed: 1}, false},
	} {
		f := file(t, 1, tt.bytes)
		if got := sampled(tt.estimate, f).MayHide([]File{f}, tt.free); got != tt.want {
			t.Errorf("%s: got %t", tt.name, got)
		}
	}
}

// One SSTable has half of the bytes, and so counts half.
func TestSpotChecks(t *testing.T) {
	candidates := []Candidate{{File: File{Bytes: 256}}}
	for i := 1; i <= 256; i++ {
		candidates = append(candidates, Candidate{File: File{Bytes: 1}, Index: i})
	}

	for _, offset := range []float64{0, 0.5, 0.99} {
		spots := Spots(candidates, offset)
		var large, all Drift
		large.Add(spots[0], compact.Estimate{Garbage: 1})
		for _, s := range spots {
			all.Add(s, compact.Estimate{Alone: 1})
		}
		if len(spots) != 1+SpotChecks/2 || large.Share() != 0.5 || math.Abs(all.Share()-1) > 1e-9 {
			t.Errorf("offset %g: %d spots, with the shares %g and %g", offset, len(spots), large.Share(), all.Share())
		}
	}
}
