package store

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/diskbudget"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/compact"
	"helenus/store/sstable"
)

// testShardBytes is well above the fixed size of an SSTable's components, which is about 24 KiB.
const testShardBytes = 256 << 10

// openSharded opens a store with small shards, and a table that is not compressed and purges tombstones at once.
func openSharded(t *testing.T, fs vfs.FS, compactors int) (*Store, *schema.Table) {
	def := definition(t, 0, 0)
	def.Options.Compression = map[string]string{"enabled": "false"}
	o := tiny(fs, commitlog.Periodic, rand.New(rand.NewPCG(1, 1)))
	o.ManualCompaction = true
	o.MemtableBytes = 64 << 20
	o.LogBytesMax = 1 << 30
	o.ShardBytes, o.Compactors = testShardBytes, compactors
	s, err := Open(o, schemaOf(def), 1)
	must(t, err)
	return s, def
}

func runsOf(s *Store, def *schema.Table) *sstable.Runs {
	v := s.table(def.ID).acquireVersion()
	defer v.release()
	return v.runs
}

// writeShards writes the keys in [from, to) and compacts them into shards.
func writeShards(t *testing.T, s *Store, def *schema.Table, from, to int) {
	before := runsOf(s, def).Tables()
	for key := from; key < to; key++ {
		text := fmt.Sprintf("partition %d\nrow a,1 v=1@1 w=%s@1", key, strings.Repeat("w", 4500))
		must(t, <-apply(s, mutate(t, []*schema.Table{def}, text)).done)
	}
	must(t, s.Flush(t.Context(), def.ID))
	_, err := s.table(def.ID).compact(t.Context(), kindUpgrade,
		pickForRewrite(withoutFiles(runsOf(s, def).Tables(), before)[0].Descriptor(), compact.KeepGarbage))
	must(t, err)
}

// TestCompactionOnFullDisk runs a major compaction on a disk that is 85 % full, and crashes it throughout. One SSTable
// spans all others, and has purgeable tombstones for their rows.
func TestCompactionOnFullDisk(t *testing.T) {
	testenv.Slow(t)
	const keys = 2700
	mem, chance := vfstest.NewMem(), rand.New(rand.NewPCG(2, 2))
	var mu sync.Mutex
	var crashing bool
	var images []*vfstest.Mem
	s, def := openSharded(t, vfstest.NewFaulty(mem, func(op vfstest.Op) vfstest.Fault {
		mu.Lock()
		defer mu.Unlock()
		if crashing && strings.Contains(op.Name, "_txn_") && chance.IntN(60) == 0 {
			images = append(images, mem.Crash(chance))
		}
		return vfstest.Fault{}
	}), 4)
	defer s.Close()
	for i := range 3 {
		writeShards(t, s, def, i*keys/3, (i+1)*keys/3)
	}
	for key := 0; key < keys; key += 20 {
		text := fmt.Sprintf("partition %d del=2/%d", key, deletedSecond)
		must(t, <-apply(s, mutate(t, []*schema.Table{def}, text)).done)
	}
	must(t, s.Flush(t.Context(), def.ID))
	want := values(t, s, def)
	u, err := mem.DiskUsage("data")
	must(t, err)
	mem.SetCapacity(int64(u.Total-u.Free) * 100 / 85)
	mu.Lock()
	crashing = true
	mu.Unlock()
	must(t, s.Compact(t.Context(), def.ID))
	files, partitions := runsOf(s, def), int64(0)
	for _, f := range files.Tables() {
		partitions += f.Keys()
	}
	if got := values(t, s, def); len(want) != keys-keys/20 || !maps.Equal(got, want) ||
		partitions != int64(len(want)) || files.Depth() != 1 {
		t.Errorf("%d of %d rows, in %d partitions and %d runs", len(got), len(want), partitions, files.Depth())
	}
	if len(images) < 3 {
		t.Fatalf("only %d crashes", len(images))
	}
	for i, image := range images {
		image.SetCapacity(1 << 30) // a crash can bring back files whose removal was not synced
		crashed, _ := openSharded(t, image, 1)
		if got := values(t, crashed, def); !maps.Equal(got, want) {
			t.Errorf("crash %d: %d rows, want %d", i, len(got), len(want))
		}
		must(t, crashed.Close())
	}
}

// TestSplittingMakesFewFiles merges four SSTables that span the ring with 64 shards, in space for a few shards.
func TestSplittingMakesFewFiles(t *testing.T) {
	const keys, wide = 2400, 4
	mem := vfstest.NewMem()
	var watched atomic.Pointer[table]
	var peak atomic.Int64
	s, def := openSharded(t, vfstest.NewFaulty(mem, func(vfstest.Op) vfstest.Fault {
		if x := watched.Load(); x != nil {
			peak.Store(max(peak.Load(), int64(len(x.version.Load().files))))
		}
		return vfstest.Fault{}
	}), 1)
	defer s.Close()

	writeShards(t, s, def, 0, keys)
	for first := range wide {
		for key := first; key < keys; key += 10 {
			must(t, <-apply(s, mutate(t, []*schema.Table{def}, fmt.Sprintf("partition %d\nrow a,1 v=2@2", key))).done)
		}
		must(t, s.Flush(t.Context(), def.ID))
	}
	u, err := mem.DiskUsage("data")
	must(t, err)
	mem.SetCapacity(int64(u.Total-u.Free) + 8*testShardBytes)

	before := int64(s.Tables()[0].Files)
	watched.Store(s.table(def.ID))
	err = s.Compact(t.Context(), def.ID)
	watched.Store(nil)
	must(t, err)
	if peak.Load() > before+24 || runsOf(s, def).Depth() != 1 {
		t.Errorf("%d SSTables became %d, and ended in %d runs", before, peak.Load(), runsOf(s, def).Depth())
	}
}

// TestStepsShrinkWithFreeSpace takes half of the free space away after a compaction has chosen the size of its steps.
func TestStepsShrinkWithFreeSpace(t *testing.T) {
	const keys, freeBytes = 1500, 12 * testShardBytes
	mem := vfstest.NewMem()
	var laterCapacity atomic.Int64
	s, def := openSharded(t, vfstest.NewFaulty(mem, func(op vfstest.Op) vfstest.Fault {
		if capacity := laterCapacity.Load(); capacity > 0 && strings.Contains(op.Name, "_txn_") {
			mem.SetCapacity(capacity)
		}
		return vfstest.Fault{}
	}), 1)
	defer s.Close()
	writeShards(t, s, def, 0, keys)
	for key := 0; key < keys; key += 20 { // this SSTable spans all shards
		must(t, <-apply(s, mutate(t, []*schema.Table{def}, fmt.Sprintf("partition %d\nrow a,1 v=2@2", key))).done)
	}
	must(t, s.Flush(t.Context(), def.ID))
	want := values(t, s, def)
	u, err := mem.DiskUsage("data")
	must(t, err)
	used := int64(u.Total - u.Free)
	mem.SetCapacity(used + freeBytes)
	laterCapacity.Store(used + freeBytes/2)
	must(t, s.Compact(t.Context(), def.ID))
	if got, depth := values(t, s, def), runsOf(s, def).Depth(); !maps.Equal(got, want) || depth != 1 {
		t.Errorf("%d of %d rows, in %d runs", len(got), len(want), depth)
	}
}

// TestCompactionBorrowsIdleWorkers holds the first outputs until three are being written. It hangs if they are not.
func TestCompactionBorrowsIdleWorkers(t *testing.T) {
	var outputs atomic.Int32
	three := make(chan struct{})
	s, def := openSharded(t, vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpCreate && strings.HasSuffix(op.Name, "-Data.db") {
			switch outputs.Add(1) { // the first is the flush
			case 2, 3:
				<-three
			case 4:
				close(three)
			}
		}
		return vfstest.Fault{}
	}), 3)
	defer s.Close()
	writeShards(t, s, def, 0, 200)
	if got := values(t, s, def); len(got) != 200 {
		t.Errorf("%d rows", len(got))
	}
}

// TestShardsKeepTheirTier checks that size-tiered compaction merges the shards of two small outputs with each other,
// but neither with themselves nor with the equally large shards of a larger output.
func TestShardsKeepTheirTier(t *testing.T) {
	s, def := openSharded(t, vfstest.NewMem(), 1)
	defer s.Close()
	def.Options.Compaction["min_sstable_size"] = "1"
	writeShards(t, s, def, 0, 1200)
	large := runsOf(s, def).Tables()
	writeShards(t, s, def, 1200, 1350)
	writeShards(t, s, def, 1350, 1500)
	for i, more := 0, true; more; i++ {
		var err error
		if more, err = s.table(def.ID).compact(t.Context(), kindMajor, compact.Pick); err != nil || i > 20 {
			t.Fatalf("compaction %d: %v", i, err)
		}
	}
	files := runsOf(s, def)
	if gone := withoutFiles(large, files.Tables()); len(gone) > 0 || files.Depth() != 2 ||
		slices.ContainsFunc(files.Tables(), func(f *sstable.Table) bool { return f.Bytes() > 2*testShardBytes }) {
		t.Errorf("%d SSTables in %d runs; %d of the large output's were rewritten", len(files.Tables()), files.Depth(),
			len(gone))
	}
}

// Units end between the shards of all sorted runs, so only a flush is sent in pieces. They shrink on a full disk.
func TestUnitsEndOnShardBorders(t *testing.T) {
	const unitBytes = 2 * testShardBytes
	mem := vfstest.NewMem()
	s, def := openSharded(t, mem, 1)
	defer s.Close()
	writeShards(t, s, def, 0, 600)
	writeShards(t, s, def, 600, 750)
	writeShards(t, s, def, 750, 760)
	export := func() (units, files int) {
		for left := []token.Range{token.Whole()}; len(left) > 0; units++ {
			e, err := s.ExportUnit(t.Context(), def.ID, left, nil, unitBytes)
			must(t, err)
			files += len(e.Files)
			left = token.Subtract(left, []token.Range{{Right: e.Through}})
			e.Close()
		}
		return units, files
	}
	sstables := len(runsOf(s, def).Tables())
	units, files := export()
	if units < 2 || files > sstables+units-1 {
		t.Errorf("%d SSTables were sent as %d, in %d units", sstables, files, units)
	}
	u, err := mem.DiskUsage("data")
	must(t, err)
	mem.SetCapacity(int64(u.Total-u.Free) + unitBytes)
	if smaller, _ := export(); smaller < 4*units {
		t.Errorf("a nearly full disk has %d units, and an empty one %d", smaller, units)
	}
}

func TestShardsGrowWithTable(t *testing.T) {
	shards := map[int64]int64{0: 128 << 20, 32 << 30: 128 << 20, 100 << 30: 512 << 20, 2 << 40: 1 << 30}
	for table, want := range shards {
		if got := diskbudget.Shard(table); got != want {
			t.Errorf("a table of %d bytes has shards of %d, want %d", table, got, want)
		}
	}
}
