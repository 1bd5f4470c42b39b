package store

import (
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
	"helenus/store/snapshot"
)

func (x *garbageLab) usedBytes() int64 {
	u, err := x.disk.DiskUsage("/")
	must(x.t, err)
	return int64(u.Total - u.Free)
}

// leaveSpare resizes the disk so that some bytes are free outside the headroom.
func (x *garbageLab) leaveSpare(bytes int64) {
	for range 2 { // the first attempt may make the commit log shrink
		_, headroom, err := x.Space()
		must(x.t, err)
		x.disk.SetCapacity(x.usedBytes() + headroom + bytes)
		time.Sleep(2 * measureInterval)
	}
}

func (x *garbageLab) fileCount() int { return len(x.table(x.def.ID).version.Load().files) }

func (x *garbageLab) takeSnapshot() {
	must(x.t, x.Snapshots.Take(x.t.Context(), "pin", []schema.TableID{x.def.ID}, SnapshotOptions{}))
}

// TestPinKeepsOnlyItsSSTable lets a backup hold one of the four inputs of a compaction.
func TestPinKeepsOnlyItsSSTable(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		t := x.t
		x.reopen(func(o *Options) {
			o.ShardBytes = 1 << 30
			o.LogBytesMax = 256 << 10
		})
		for range 4 {
			x.put(0, labRows/4, math.MaxInt32, 0)
		}

		base, err := x.Archive.Base(t.Context(), x.def.ID, false)
		must(t, err)
		for len(base.Export.Files) > 1 {
			base.Export.Release(base.Export.Files[0])
		}
		pinnedBytes := base.Export.Files[0].Table().Bytes()
		must(t, x.Compact(t.Context(), x.def.ID))

		volumes, err := x.Volumes()
		must(t, err)
		if free := volumes[0].ReplacedBytes; free != 0 {
			t.Errorf("%d pinned bytes count as free", free)
		}

		before := x.usedBytes()
		base.Export.Close()
		heldBytes := before - x.usedBytes()
		if shown := volumes[0].ObsoleteBytes; shown != pinnedBytes || heldBytes < shown || heldBytes > shown*11/10 {
			t.Errorf("an SSTable of %d bytes has held %d, and %d were shown", pinnedBytes, heldBytes, shown)
		}
	}, "enabled", "false")
}

// TestReadKeepsInputsOfCompaction checks that the end of a compaction does not make the node refuse writes while a read
// still uses the inputs, and that it does if a snapshot has them too.
func TestReadKeepsInputsOfCompaction(t *testing.T) {
	for _, hasSnapshot := range []bool{false, true} {
		inGarbageLab(t, func(x *garbageLab) {
			x.reopen(func(o *Options) { o.LogBytesMax = 256 << 10 })
			x.put(0, labRows, math.MaxInt32, 0)
			if hasSnapshot {
				x.takeSnapshot()
			}

			read := x.table(x.def.ID).acquireVersion()
			defer read.release()
			must(x.t, x.Compact(x.t.Context(), x.def.ID))

			for range 2 { // the first attempt makes the commit log shrink
				volumes, err := x.Volumes()
				must(x.t, err)
				headroom := volumes[0].Headroom
				x.setFreeSpace(headroom.Bytes() - headroom.CompactionBytes/2)
			}
			if isAccepted := x.offer(labRows, AddsData); isAccepted == hasSnapshot {
				x.t.Errorf("a write is accepted: %t; snapshot: %t", isAccepted, hasSnapshot)
			}
		}, "enabled", "false")
	}
}

// TestMergesBesideSnapshot has four small SSTables in a snapshot, and four more after it.
func TestMergesBesideSnapshot(t *testing.T) {
	for _, isRoomy := range []bool{false, true} {
		inGarbageLab(t, func(x *garbageLab) {
			t := x.t
			x.reopen(func(o *Options) { o.LogBytesMax = 256 << 10 })
			flushFour := func(first int) {
				for i := range 4 {
					x.put(first+40*i, first+40*(i+1), math.MaxInt32, 0)
				}
			}
			merge := func(want int) {
				t.Helper()
				x.Compactor.SetEnabled(x.def.ID, true)
				time.Sleep(2 * compactionInterval)
				if got := x.fileCount(); got != want {
					t.Errorf("%d SSTables, want %d; roomy: %t", got, want, isRoomy)
				}
			}

			x.Compactor.SetEnabled(x.def.ID, false)
			flushFour(0)
			x.takeSnapshot()
			flushFour(labRows)
			if isRoomy {
				merge(2) // two shards
				return
			}

			// The copy would fit outside the headroom, but take most of the space that is left for writes.
			x.leaveSpare(x.LoadBytes())
			merge(4 + 1)

			must(t, x.Snapshots.Clear(func(*snapshot.Info) bool { return true }))
			time.Sleep(2 * compactionInterval)
			if got := x.fileCount(); got > 2 {
				t.Errorf("%d SSTables after the snapshot was cleared", got)
			}
		})
	}
}

func TestSnapshotDuringMerge(t *testing.T) {
	for _, isRoomy := range []bool{false, true} {
		inGarbageLab(t, func(x *garbageLab) {
			var isSlow atomic.Bool
			x.reopen(func(o *Options) {
				o.ShardBytes = 1 << 30
				o.FS = vfstest.NewFaulty(x.disk, func(op vfstest.Op) vfstest.Fault {
					if op.Kind == vfstest.OpWrite && strings.HasSuffix(op.Name, "-Data.db") && isSlow.Load() {
						time.Sleep(time.Second)
					}
					return vfstest.Fault{}
				})
			})
			x.Compactor.SetEnabled(x.def.ID, false)
			for i := range 4 {
				x.put(1000*i, 1000*(i+1), math.MaxInt32, 0)
			}
			if !isRoomy {
				x.leaveSpare(x.LoadBytes())
			}

			isSlow.Store(true)
			x.Compactor.SetEnabled(x.def.ID, true)
			for len(x.Compactor.Running()) == 0 {
				time.Sleep(100 * time.Millisecond)
			}
			x.takeSnapshot()
			isSlow.Store(false)

			time.Sleep(2 * compactionInterval)
			if hasMerged := x.fileCount() < 4; hasMerged != isRoomy {
				x.t.Errorf("%d SSTables are left of 4; roomy: %t", x.fileCount(), isRoomy)
			}
		})
	}
}

// TestLevelZeroIsMergedBesideBackup lets a backup hold one SSTable of level 1 on a tight disk.
func TestLevelZeroIsMergedBesideBackup(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		x.reopen(func(o *Options) {
			o.LogBytesMax = 256 << 10
			o.TableBytes = 64 << 10
		})
		levelZero := func() (count int) {
			for _, f := range x.table(x.def.ID).version.Load().files {
				if f.Level() == 0 {
					count++
				}
			}
			return count
		}
		flushTwice := func(first int) {
			x.Compactor.SetEnabled(x.def.ID, false)
			x.put(first, first+200, math.MaxInt32, 0)
			x.put(first+200, first+400, math.MaxInt32, 0)
		}
		merge := func() {
			x.Compactor.SetEnabled(x.def.ID, true)
			time.Sleep(2 * compactionInterval)
		}
		flushTwice(0)
		merge()

		base, err := x.Archive.Base(x.t.Context(), x.def.ID, false)
		must(x.t, err)
		defer base.Export.Close()
		for len(base.Export.Files) > 1 {
			base.Export.Release(base.Export.Files[0])
		}
		pinned := base.Export.Files[0].Table()

		flushTwice(400)
		x.leaveSpare(256 << 10)
		merge()
		if pinned.Level() != 1 || levelZero() > 0 {
			x.t.Errorf("level 0 keeps %d SSTables beside a pin in level %d", levelZero(), pinned.Level())
		}
	}, "class", "LeveledCompactionStrategy")
}

func TestHeadroomOfEmptyNodeFollowsTables(t *testing.T) {
	for class, want := range map[string]int64{
		"LeveledCompactionStrategy":    4 * 64 << 10,
		"SizeTieredCompactionStrategy": 4 * 256 << 10,
	} {
		inGarbageLab(t, func(x *garbageLab) {
			x.reopen(func(o *Options) { o.TableBytes = 64 << 10 })
			if got := x.HeadroomFor(1 << 30).CompactionBytes; got != want {
				x.t.Errorf("%s: %d bytes for compaction, want %d", class, got, want)
			}
		}, "class", class)
	}
}

// TestCopiesOfPinnedSSTablesAddUp has many merges in a snapshot. The budget has space for the copy of any one.
func TestCopiesOfPinnedSSTablesAddUp(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		x.reopen(func(o *Options) { o.LogBytesMax = 256 << 10 })
		x.Compactor.SetEnabled(x.def.ID, false)
		for i := range 128 {
			x.put(100*i, 100*(i+1), math.MaxInt32, 0)
		}
		x.takeSnapshot()
		x.leaveSpare(x.LoadBytes())

		x.Compactor.SetEnabled(x.def.ID, true)
		time.Sleep(10 * compactionInterval)
		volumes, err := x.Volumes()
		must(x.t, err)
		if v := volumes[0]; v.SnapshotBytes == 0 || v.SnapshotBytes > v.FreeBytes*11/10 {
			x.t.Errorf("the merges have copied %d bytes, and left %d free", v.SnapshotBytes, v.FreeBytes)
		}
	}, "max_threshold", "4")
}

func TestTimeUntilSnapshotFillsDisk(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		x.reopen(func(o *Options) { o.LogBytesMax = 256 << 10 })
		for hour := range 20 {
			time.Sleep(30 * time.Minute)
			x.put(100*hour, 100*(hour+1), math.MaxInt32, 0)
			time.Sleep(30 * time.Minute)
		}

		ids := []schema.TableID{x.def.ID}
		if left, fills := x.Snapshots.TimeUntilFull(ids); fills {
			x.t.Errorf("a roomy disk is full in %v", left)
		}

		x.leaveSpare(x.LoadBytes() / 2)
		if left, fills := x.Snapshots.TimeUntilFull(ids); !fills || left < 9*time.Hour || left > 11*time.Hour {
			x.t.Errorf("the disk is full in %v (%t), want the 10 hours that half of the rows took", left, fills)
		}
	}, "enabled", "false")
}

// TestSnapshotLeavesSpaceToWrites overwrites rows on a disk of 70% needed data after a snapshot, until it is full.
func TestSnapshotLeavesSpaceToWrites(t *testing.T) {
	testenv.NeedLong(t)

	// The runs differ in their garbage at the time of the snapshot, so each is measured by its own spare space.
	acceptedShare := func(t *testing.T, strategy string, compacts bool) (share float64) {
		synctest.Test(t, func(t *testing.T) {
			x := newTurnoverRun(t, turnoverCase{workload: overwrites, strategy: strategy, percent: 70,
				shardBytes: 256 << 10}, 1)
			x.fill()
			x.load(x.liveRows / 3)
			must(t, x.store.Snapshots.Take(t.Context(), "weekly", []schema.TableID{x.def.ID}, SnapshotOptions{}))
			x.store.Compactor.SetEnabled(x.def.ID, compacts)

			free, headroom, err := x.store.Space()
			must(t, err)

			const refusalsMax = 50
			before := x.writes
			for refused := 0; refused < refusalsMax; refused++ {
				time.Sleep(turnover * rowsPerWrite / time.Duration(x.liveRows))
				if x.write() {
					refused = 0
				}
			}
			share = float64((x.writes-before)*valueBytes) / float64(free-headroom)
			x.checkRows()
		})
		return share
	}

	for _, strategy := range []string{sizeTiered, unified, leveled} {
		t.Run(strategy, func(t *testing.T) {
			t.Parallel()
			with, without := acceptedShare(t, strategy, true), acceptedShare(t, strategy, false)
			t.Logf("the accepted rows are %.2f of the spare space with compaction, and %.2f without", with, without)
			if with < 0.8*without {
				t.Error("compaction has taken more than a fifth of the space for writes")
			}
		})
	}
}
