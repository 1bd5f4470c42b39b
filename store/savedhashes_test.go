package store

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/repairhash"
	"helenus/store/sstable"
)

// hashed is a store that saves the hashes of every range, however small.
type hashed struct {
	*testing.T
	r     *rand.Rand
	disk  *vfstest.Mem
	s     *Store
	def   *schema.Table
	epoch uint64
	q     repairhash.Request

	listed atomic.Int64 // the names of hash files that the store has listed
}

func newHashed(t *testing.T, seed uint64) *hashed {
	h := &hashed{T: t, r: rand.New(rand.NewPCG(seed, 5)), disk: vfstest.NewMem(), def: definition(t, 0, 0), epoch: 1}
	h.q = repairhash.Request{Grids: []repairhash.Grid{{Leaves: 64}}, Now: 102, GCBefore: token.Times{Plus: 99},
		BlockBytes: 40}
	h.open()
	t.Cleanup(func() { must(t, h.s.Close()) })
	return h
}

func (h *hashed) open() {
	o := tiny(h.disk, commitlog.Periodic, rand.New(rand.NewPCG(h.r.Uint64(), 0)))
	// Only the test flushes.
	o.ManualCompaction = true
	o.MemtableBytes = 16 << 20
	o.LogBytesMax = 4 << 20
	o.FS = vfstest.NewFaulty(o.FS, func(op vfstest.Op) vfstest.Fault {
		if strings.Contains(op.Name, "/"+repairhash.DirName) && op.Kind == vfstest.OpList {
			h.listed.Add(int64(len(h.hashFilesIn(op.Name))))
		}
		return vfstest.Fault{}
	})
	s, err := Open(o, schemaOf(h.def), h.epoch)
	must(h, err)
	h.s, s.hasher.Limits = s, repairhash.Limits{}
}

func (h *hashed) write(text string) {
	must(h, <-apply(h.s, mutate(h, []*schema.Table{h.def}, text)).done)
}

func (h *hashed) flush() { must(h, h.s.Flush(h.Context(), h.def.ID)) }

// check compares hashes with those that a read of all rows gives, and returns how many
// partitions were read.
func (h *hashed) check(when string) int64 {
	h.Helper()
	h.q.Table = h.def
	got, err := h.s.Hash(h.Context(), &h.q)
	must(h, err)

	// In the table's own directory, these limits would remove the saved hashes.
	table := h.s.table(h.def.ID).forHashing(nil)
	table.Dir = "elsewhere"
	limits := h.s.hasher.Limits
	h.s.hasher.Limits.RangeBytesMin = math.MaxInt64
	want, err := h.s.hasher.Hash(h.Context(), table, &h.q)
	must(h, err)
	h.s.hasher.Limits = limits
	read := got.ReadPartitions
	got.ReadPartitions, got.ReadBytes = want.ReadPartitions, want.ReadBytes
	if fmt.Sprint(got) != fmt.Sprint(want) {
		h.Fatalf("%s: saved hashes give\n%v\nthe rows give\n%v", when, got, want)
	}
	return read
}

// crash cuts the power. With loseFile, somebody removes an SSTable before the next start.
func (h *hashed) crash(loseFile bool) {
	image, dir := h.disk.Crash(h.r), h.s.DataDirs(h.def.ID)[0]
	must(h, h.s.Close())
	must(h, sstable.Recover(image, dir)) // no transaction is running, so the manifest agrees
	sets, _, err := sstable.List(image, dir)
	must(h, err)
	if loseFile && len(sets) > 0 {
		names, err := image.List(dir)
		must(h, err)
		lost := sets[h.r.IntN(len(sets))]
		for _, name := range names {
			if strings.HasPrefix(name, lost.String()+"-") {
				must(h, image.Remove(dir+"/"+name))
			}
		}
	}
	must(h, image.SyncDir(dir))
	h.disk = image
	h.open()
	must(h, h.s.AcceptLoss(h.Context(), h.def.ID))
}

// keepHashFiles makes the files of hashes outlive the next crash, as they do after a while.
func (h *hashed) keepHashFiles() {
	dir := h.s.table(h.def.ID).dirs[0] + "/" + repairhash.DirName
	for _, name := range h.hashFiles() {
		text, err := vfs.ReadFile(h.disk, dir+"/"+name, math.MaxInt32)
		must(h, err)
		must(h, vfs.WriteFile(h.disk, dir+"/"+name, text))
	}
}

func (h *hashed) hashFiles() []string {
	return h.hashFilesIn(h.s.table(h.def.ID).dirs[0] + "/" + repairhash.DirName)
}

func (h *hashed) hashFilesIn(dir string) []string {
	names, _ := h.disk.List(dir)
	return names
}

func (h *hashed) alter(def *schema.Table) {
	h.def, h.epoch = def, h.epoch+1
	must(h, h.s.SetSchema(schemaOf(def), h.epoch))
}

// step performs a random operation and returns its description.
func (h *hashed) step(w *words) string {
	switch n := h.r.IntN(40); {
	case n < 10:
		h.flush()
		return "a flush"
	case n < 11:
		must(h, h.s.Compact(h.Context(), h.def.ID))
		return "a compaction"
	case n < 15:
		if n > 11 {
			h.keepHashFiles()
		}
		h.crash(n > 12)
		return "a crash"
	case n < 20:
		h.q.Now, h.q.GCBefore.Plus = 102+h.r.Int64N(10), 99+h.r.Int64N(4)
		return "other times"
	case n < 24:
		left := h.r.Uint64() >> h.r.IntN(3)
		h.q.Grids = []repairhash.Grid{{Range: token.Range{Left: token.Token{Prefix: left},
			Right: token.Token{Prefix: left + 1 + h.r.Uint64N(^left)}}, Leaves: 1 + h.r.IntN(50)}}
		if n > 21 {
			h.q.Grids[0].Range = token.Range{}
		}
		return "another range"
	case n < 25 && h.def.Column("x") == nil:
		h.alter(withColumn(h.def, "x"))
		return "a new column"
	case n < 25:
		h.alter(withoutColumn(h.def, "x"))
		return "a dropped column"
	}
	extra := ""
	if h.def.Column("x") != nil {
		extra = "x"
	}
	for range 1 + h.r.IntN(12) {
		_, rows, _ := strings.Cut(w.say(extra), "\n")
		if h.r.IntN(10) == 0 {
			rows = fmt.Sprintf(" del=%d/%d", w.ts(), deletedSecond)
		} else {
			rows = "\n" + rows
		}
		h.write(fmt.Sprintf("partition %d%s", h.r.IntN(40), rows))
	}
	return "writes"
}

// TestSavedHashesMatchRows: whatever happens to a table, saved hashes give what its rows give.
func TestSavedHashesMatchRows(t *testing.T) {
	testenv.Slow(t)
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := newHashed(t, seed)
			w := &words{r: h.r, ordered: seed%2 == 0, filler: 200}
			for i := range 200 {
				did := h.step(w)
				if h.r.IntN(3) > 0 {
					h.check(fmt.Sprintf("step %d, %s", i, did))
				}
			}
		})
	}
}

// TestOnlyChangesAreRead: of a range with saved hashes, only partitions that may have changed
// are read.
func TestOnlyChangesAreRead(t *testing.T) {
	h := newHashed(t, 1)
	reads := func(when string, want int64) {
		t.Helper()
		if got := h.check(when); got != want {
			t.Errorf("%s: %d partitions were read, want %d", when, got, want)
		}
	}
	for k := range 300 {
		h.write(fmt.Sprintf("partition %d\nrow a,1 live=5 v=1@5", k))
	}
	h.flush()
	reads("at first", 300)
	reads("again", 0)
	h.write("partition 7\nrow a,1 v=2@6")
	h.write("partition 1000\nrow a,1 live=6!10/110")
	reads("two in memory", 2)
	h.flush()
	reads("two in a new file", 2)
	h.keepHashFiles()
	h.crash(false)
	reads("after a crash", 0)
	whole, half := h.q.Grids, token.Token{Prefix: 1 << 63}
	h.write("partition 8\nrow a,1 v=2@6")
	h.flush()
	h.q.Grids = []repairhash.Grid{{Range: token.Range{Right: half}, Leaves: 5},
		{Range: token.Range{Left: half}, Leaves: 9}}
	reads("in two halves", 1)
	h.q.Grids, h.q.Now = whole, 110
	reads("one has expired", 1)
	if names := h.hashFiles(); len(names) != 1 {
		t.Errorf("one range has the files %v", names)
	}
	for k := range 100 {
		h.write(fmt.Sprintf("partition %d\nrow a,1 live=5 v=1@5", 2000+k))
	}
	h.flush()
	reads("new partitions between the old ones", 100)
	h.q.Full = true
	reads("all are asked for", 401)
	must(t, h.s.Truncate(t.Context(), h.def.ID))
	if names := h.hashFiles(); len(names) != 0 {
		t.Errorf("TRUNCATE has left %v", names)
	}
}

// TestHashesOfManyFiles: there are more files than bits for them, and they go one by one.
func TestHashesOfManyFiles(t *testing.T) {
	h := newHashed(t, 1)
	for k := range 75 {
		h.write(fmt.Sprintf("partition %d\nrow a,%d live=%d", k/2, k, k+1))
		h.flush()
	}
	for i := range 20 {
		h.check(fmt.Sprint(i, " files are lost"))
		h.keepHashFiles()
		h.crash(true)
	}
}

// TestSavedHashesDoNotHideCorruption: saved hashes do not hide a file that is known to be corrupt.
func TestSavedHashesDoNotHideCorruption(t *testing.T) {
	h := newHashed(t, 1)
	h.write("partition 1\nrow a,1 live=5")
	h.flush()
	h.check("at first")
	for f := range h.s.readableFiles(h.def.ID) {
		f.ReportCorruption(sstable.ErrCorrupt)
	}
	if h.check("damaged") != 1 {
		t.Error("the rows were not read")
	}
}

// inSegments writes some partitions, and saves their hashes in a file for each of some segments of the ring.
func (h *hashed) inSegments(segments int) {
	for k := range 4 * segments {
		h.write(fmt.Sprintf("partition %d\nrow a,1 live=5 v=1@5", k))
	}
	h.flush()
	ring := repairhash.Grid{Leaves: segments}
	h.q.Grids = nil
	for i := range segments {
		h.q.Grids = append(h.q.Grids, repairhash.Grid{Range: ring.Of(i, i+1), Leaves: 1})
	}
	h.check("at first")
}

// However many segments a table has, the name of each file is listed once after a start.
func TestHashFilesAreListedOnce(t *testing.T) {
	for _, segments := range []int{8, 64} {
		h := newHashed(t, 1)
		h.inSegments(segments)
		files := len(h.hashFiles())
		h.keepHashFiles()
		h.crash(false)
		read := h.check("after a start") + h.check("again")
		if listed := h.listed.Load(); files < segments/2 || read > 0 || listed != int64(files) {
			t.Errorf("%d segments in %d files: %d names were listed, and %d partitions read", segments, files, listed,
				read)
		}
	}
}

func TestCleanupKeepsHashesOfOwnedRanges(t *testing.T) {
	h := newHashed(t, 1)
	h.inSegments(8)
	before := h.hashFiles()
	owned := token.Range{Right: h.q.Grids[5].Range.Right}
	_, err := h.s.Cleanup(t.Context(), h.def.ID, []token.Range{owned}, nil)
	must(t, err)
	if got := h.hashFiles(); len(before) != 8 || !slices.Equal(got, before[:6]) {
		t.Errorf("of %v, the cleanup has left %v", before, got)
	}
	h.check("after the cleanup")
}

func TestHashesOfSmallRangesAreRemoved(t *testing.T) {
	h := newHashed(t, 1)
	h.inSegments(8)
	before := h.hashFiles()

	// The range covers the first two files, and half of the third.
	ring := repairhash.Grid{Leaves: 16}
	h.q.Grids = []repairhash.Grid{{Range: ring.Of(0, 5), Leaves: 1}}
	h.s.hasher.Limits = repairhash.DefaultLimits
	_, err := h.s.Hash(t.Context(), &h.q)
	must(t, err)

	if got := h.hashFiles(); len(before) != 8 || !slices.Equal(got, before[2:]) {
		t.Errorf("of %v, the repair has left %v", before, got)
	}
}

func TestHashingForStreamIgnoresThrottle(t *testing.T) {
	h := newHashed(t, 1)
	h.s.hasher.Throttle = func(context.Context, int64) error { return errors.New("throttled") }
	h.q.ForStream = true
	h.inSegments(1)
	h.q.ForStream = false
	h.q.Full = true
	if _, err := h.s.Hash(t.Context(), &h.q); err == nil {
		t.Error("a repair is not throttled")
	}
}
