package store

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/pause"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/compact"
	"helenus/store/row"
	"helenus/store/row/rowtest"
	"helenus/store/snapshot"
)

// TestReclaimingModel writes random mutations, some of them twice, while slow steps of reclaiming run side by side and
// do all the compacting. No read may ever differ from the model.
func TestReclaimingModel(t *testing.T) {
	for _, seed := range testenv.SeedList(4) {
		synctest.Test(t, func(t *testing.T) {
			h := newHistory(t, commitlog.Batch, seed)
			h.defs = append(h.defs, h.definition(h.next))
			for _, def := range h.defs {
				def.Options.Compaction["min_threshold"] = "32"
			}
			h.model = newModel(t, schemaOf(h.defs...))

			o := h.options(h.mem, seed)
			o.Compactors = 4
			o.ShardBytes = 32 << 10
			o.ReclaimThrottle = func(context.Context, int64) error {
				time.Sleep(20 * time.Millisecond)
				return nil
			}
			s, err := Open(o, h.model.first, 1)
			must(t, err)
			defer s.Close()
			h.store = s

			for i := range 30 {
				h.write()
				must(t, s.FlushAll(t.Context()))
				if i%4 == 0 {
					h.again(h.defs[h.r.IntN(len(h.defs))])
				}
				time.Sleep(time.Duration(h.r.IntN(60)) * time.Millisecond)

				_, issued := h.model.span()
				if got, want := showStore(t, s, h.model.first), h.model.show(issued); got != want {
					t.Fatalf("seed %d: read (-) but wanted (+):\n%s", seed, difference(got, want))
				}
			}
			if s.Stats().Reclaims.Load() < 10 {
				t.Errorf("seed %d: only %d steps of reclaiming", seed, s.Stats().Reclaims.Load())
			}
		})
	}
}

// garbageLab is a store in virtual time with one table, whose rows have values of valueBytes.
type garbageLab struct {
	*Store
	t    *testing.T
	disk *vfstest.Mem
	def  *schema.Table
}

const (
	labRows  = 2000
	labGrace = 24 * time.Hour
)

// inGarbageLab runs a test on a table with the given compaction options, which are names and values in turn.
func inGarbageLab(t *testing.T, test func(x *garbageLab), options ...string) {
	synctest.Test(t, func(t *testing.T) {
		def, err := rowtest.ParseTable("k int | c int | v blob")
		must(t, err)
		def.Options.GCGraceSeconds = int32(labGrace / time.Second)
		for i := 0; i < len(options); i += 2 {
			def.Options.Compaction[options[i]] = options[i+1]
		}

		x := &garbageLab{t: t, disk: vfstest.NewMem(), def: def}
		o := tiny(x.disk, commitlog.Batch, rand.New(rand.NewPCG(1, 1)))
		o.Now = time.Now
		o.PieceBytes = 0
		o.ColumnIndexBytes = 4 << 10
		o.MemtableBytes, o.LogBytesMax = 16<<20, 16<<20
		o.ShardBytes = 256 << 10
		o.CommitLog.SegmentSize = 256 << 10
		x.Store, err = Open(o, schemaOf(def), 1)
		must(t, err)
		defer func() { must(t, x.Close()) }()
		test(x)
	})
}

// reopen restarts the store with other options.
func (x *garbageLab) reopen(change func(*Options)) {
	o := x.opts
	change(&o)
	x.restart(o, x.def)
}

func (x *garbageLab) restart(o Options, defs ...*schema.Table) {
	must(x.t, x.Close())

	var err error
	x.Store, err = Open(o, schemaOf(defs...), 2)
	must(x.t, err)
}

// otherTable returns the definition of a further table, for restart.
func (x *garbageLab) otherTable(name string) *schema.Table {
	def, err := rowtest.ParseTable("k int | c int | v blob")
	must(x.t, err)
	def.Name = name
	copy(def.ID[:], name)
	return def
}

// change writes the rows from first up to end. Row n is in the partition n modulo partitions.
func (x *garbageLab) change(first, end, partitions int, fill func(b *row.Builder, n int, now time.Time)) {
	time.Sleep(time.Millisecond)
	for n := first; n < end; {
		var b row.Builder
		b.Reset()
		for last := min(end, n+rowsPerWrite); n < last; n++ {
			b.Begin(x.def, number(n%partitions))
			b.BeginRow(number(n))
			fill(&b, n, time.Now())
			b.EndRow()
		}
		must(x.t, <-apply(x.Store, b.Finish(nil)).done)
	}
}

// put writes and flushes rows. A ttl of 0 means none.
func (x *garbageLab) put(first, end, partitions int, ttl time.Duration) {
	x.change(first, end, partitions, func(b *row.Builder, n int, now time.Time) {
		cell := row.Cell{Timestamp: now.UnixMicro(), LocalTime: row.NoDeletionTime, Value: valueOf(n, 1)}
		if ttl > 0 {
			cell.Flags = row.Expiring
			cell.TTL = int32(ttl / time.Second)
			cell.LocalTime = now.Add(ttl).Unix()
		}
		b.Cell(x.def.Column("v"), cell)
	})
	x.flush()
}

// remove deletes rows, and does not flush.
func (x *garbageLab) remove(first, end, partitions int) {
	x.change(first, end, partitions, func(b *row.Builder, _ int, now time.Time) {
		b.DeleteRow(row.Deletion{Timestamp: now.UnixMicro(), LocalTime: now.Unix()})
	})
}

func (x *garbageLab) flush() { must(x.t, x.Flush(x.t.Context(), x.def.ID)) }

// wantRows checks the number of live rows, and that the table takes at most as much as so many rows and two SSTables.
func (x *garbageLab) wantRows(live, spaceOfRows int) {
	x.t.Helper()
	c := everything(x.def)
	c.Now = time.Now().Unix()
	ps, err := x.Read(c, Blocking)
	must(x.t, err)
	text, err := rowtest.PrintAll(nil, x.def, row.Visible(ps, c, true, nil))
	must(x.t, err)
	must(x.t, ps.Close())

	const sstableBytes = 24 << 10
	limit := int64(spaceOfRows*(valueBytes+2*tombstoneBytes) + min(spaceOfRows, 2)*sstableBytes)
	if got := strings.Count(string(text), "row "); got != live || x.LoadBytes() > limit {
		x.t.Errorf(
			"%d rows in %d bytes, want %d in at most %d; %+v",
			got,
			x.LoadBytes(),
			live,
			limit,
			x.Garbage(x.def.ID),
		)
	}
}

func TestGarbageIsMeasured(t *testing.T) {
	for _, tt := range []struct {
		name  string
		want  float64 // the share of garbage
		write func(x *garbageLab)
	}{
		{"inserts", 0, func(x *garbageLab) { x.put(labRows, 2*labRows, math.MaxInt32, 0) }},
		{"overwrites", 1. / 3, func(x *garbageLab) { x.put(0, labRows/2, math.MaxInt32, 0) }},
		{"expired values", 0.46, func(x *garbageLab) { x.put(labRows, 2*labRows, math.MaxInt32, time.Minute) }},
		{"deletes", 0.48, func(x *garbageLab) { x.remove(0, labRows/2, math.MaxInt32); x.flush() }},
		// One partition has half of the bytes, but a two-thousandth of the keys.
		{"the head of a huge partition", 0.25, func(x *garbageLab) {
			x.put(labRows, 2*labRows, 1, 0)
			must(x.t, x.Compact(x.t.Context(), x.def.ID))
			x.remove(labRows, labRows*3/2, 1)
			x.flush()
		}},
		{"needed rows that compress well, in the same partitions", 0.48, overwriteBesideZeros(labRows)},
		{"needed rows that compress well, in their own partitions", 0.48, overwriteBesideZeros(math.MaxInt32)},
		{"duplicates", 0.5, func(x *garbageLab) {
			e, err := x.Export(x.t.Context(), x.def.ID, []token.Range{token.Whole()})
			must(x.t, err)
			defer e.Close()
			in, err := x.NewIncoming(x.def.ID, nil)
			must(x.t, err)
			receive(x.t, e, in)
			must(x.t, x.Ingest(x.t.Context(), in))
		}},
		{"a dropped column", 1, func(x *garbageLab) { must(x.t, x.SetSchema(schemaOf(withoutColumn(x.def, "v")), 2)) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inGarbageLab(t, func(x *garbageLab) {
				x.put(0, labRows, math.MaxInt32, 0)
				tt.write(x)
				time.Sleep(time.Hour)

				g := x.Garbage(x.def.ID)
				got := float64(g.GarbageBytes) / float64(g.Bytes)
				x.t.Logf("%.2f is garbage", got)
				if g.MeasuredAt.IsZero() || math.Abs(got-tt.want) > 0.08 || (tt.want == 0 && got > 0) {
					x.t.Errorf("%.2f is garbage, want %.2f: %+v", got, tt.want, g)
				}
			}, "enabled", "false")
		})
	}
}

// overwriteBesideZeros adds large rows that compress well to the SSTables of the first rows, and overwrites the latter.
func overwriteBesideZeros(partitions int) func(x *garbageLab) {
	return func(x *garbageLab) {
		x.change(labRows, 2*labRows, partitions, func(b *row.Builder, _ int, now time.Time) {
			zeros := make([]byte, 8*valueBytes)
			b.Cell(x.def.Column("v"), row.Cell{Timestamp: now.UnixMicro(), LocalTime: row.NoDeletionTime, Value: zeros})
		})
		must(x.t, x.Compact(x.t.Context(), x.def.ID))
		x.put(0, labRows, math.MaxInt32, 0)
	}
}

// TestEmptiedTableShrinks deletes all rows of a table that then stays idle, so that nothing else flushes the deletes.
func TestEmptiedTableShrinks(t *testing.T) {
	for _, strategy := range []string{sizeTiered, unified, leveled, timeWindow} {
		for _, partitions := range []int{5, math.MaxInt32} {
			t.Run(fmt.Sprint(strategy, partitions), func(t *testing.T) {
				inGarbageLab(t, func(x *garbageLab) {
					x.put(0, labRows, partitions, 0)
					time.Sleep(5 * time.Minute)
					x.remove(1, labRows, partitions)

					time.Sleep(time.Hour)
					x.wantRows(1, labRows/10)
					if g := x.Garbage(x.def.ID); g.TombstoneBytes < g.Bytes/2 {
						x.t.Errorf("the tombstones that must be kept are not reported: %+v", g)
					}

					time.Sleep(labGrace + time.Hour)
					x.wantRows(1, 1)
					if r := x.Retention(x.def.ID); r.Purgeable+r.Retained > 0 {
						x.t.Errorf("tombstones are left: %+v", r)
					}
				}, "class", strategy+"CompactionStrategy")
			})
		}
	}
}

// TestTimeWindowsBesideAPermanentRow writes a window a day to the partition of an old row that never expires.
func TestTimeWindowsBesideAPermanentRow(t *testing.T) {
	const (
		days       = 6
		perDay     = 500
		partitions = 2
	)
	inGarbageLab(t, func(x *garbageLab) {
		x.put(0, 1, partitions, 0)
		for day := 1; day <= days; day++ {
			time.Sleep(24 * time.Hour)
			x.put(day*perDay, (day+1)*perDay, partitions, 47*time.Hour)
		}
		time.Sleep(time.Hour)

		x.wantRows(1+2*perDay, 1+2*perDay+perDay/10)
		if files, steps := x.Tables()[0].Files, x.Stats().Reclaims.Load(); files != 3 || steps > 2*(days-2) {
			t.Errorf("%d SSTables after %d steps, want 3 after at most two steps per expired window", files, steps)
		}
	}, "class", "TimeWindowCompactionStrategy")
}

// TestSlowMergesLeaveAWorkerForReclaiming has as many endless merges waiting as there are workers.
func TestSlowMergesLeaveAWorkerForReclaiming(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		x.put(0, 4*labRows, math.MaxInt32, 0)
		must(x.t, x.Compact(x.t.Context(), x.def.ID))

		o := x.opts
		o.Compactors = 2
		o.LogBytesMax = 1 << 20 // a larger headroom would make the node full, which postpones the merges
		o.CompactionThrottle = func(ctx context.Context, _ int64) error {
			<-ctx.Done()
			return ctx.Err()
		}
		defs := []*schema.Table{x.def, x.otherTable("a"), x.otherTable("b")}
		x.restart(o, defs...)
		enable := func(on bool) {
			for _, def := range defs {
				x.Compactor.SetEnabled(def.ID, on)
			}
		}

		enable(false)
		x.put(0, 3*labRows, math.MaxInt32, 0)
		for _, x.def = range defs[1:] {
			for i := range 4 {
				x.put(300*i, 300*(i+1), math.MaxInt32, 0)
			}
		}
		u, err := x.disk.DiskUsage("/")
		must(x.t, err)
		x.disk.SetCapacity(int64(u.Total-u.Free) + 4<<20)
		time.Sleep(time.Hour)

		enable(true)
		time.Sleep(time.Hour)
		volumes, err := x.Volumes()
		must(x.t, err)
		if v := volumes[0]; v.GarbageBytes > v.FreeBytes || len(x.Compactor.Running()) == 0 {
			x.t.Errorf("%+v beside %d merges", v, len(x.Compactor.Running()))
		}
	}, "min_threshold", "32")
}

// TestUrgentReclaimingGetsEveryWorker has one merge waiting, and many times as much garbage as free space.
func TestUrgentReclaimingGetsEveryWorker(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		x.put(0, 4*labRows, math.MaxInt32, 0)
		must(x.t, x.Compact(x.t.Context(), x.def.ID))

		o := x.opts
		o.Compactors = 2
		o.LogBytesMax = 256 << 10
		o.ReclaimThrottle = func(ctx context.Context, _ int64) error {
			pause.For(ctx, time.Second)
			return ctx.Err()
		}
		overwritten, merged := x.def, x.otherTable("a")
		x.restart(o, overwritten, merged)
		x.Compactor.SetEnabled(overwritten.ID, false)
		x.Compactor.SetEnabled(merged.ID, false)

		x.put(0, 3*labRows, math.MaxInt32, 0)
		x.def = merged
		for i := range 4 {
			x.put(10*i, 10*(i+1), math.MaxInt32, 0)
		}
		x.leaveSpare(x.LoadBytes() / 100)
		time.Sleep(time.Hour)

		x.Compactor.SetEnabled(overwritten.ID, true)
		time.Sleep(time.Second / 2)
		x.Compactor.SetEnabled(merged.ID, true)
		for x.Stats().Reclaims.Load() < 4 {
			time.Sleep(time.Second)
		}
		if x.fileCount() != 4 {
			x.t.Error("the merge has got a worker while reclaiming was urgent")
		}

		time.Sleep(time.Hour)
		if x.fileCount() != 1 {
			x.t.Errorf("%d SSTables still wait for their merge", x.fileCount())
		}
	}, "min_threshold", "32")
}

// TestIdleTableIsNotSampledAgain also checks that a table within its budget is left alone.
func TestIdleTableIsNotSampledAgain(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		x.put(0, labRows, math.MaxInt32, 0)
		x.put(0, labRows/2, math.MaxInt32, 0)
		time.Sleep(time.Hour)

		sampled := x.Stats().SampledBytes.Load()
		time.Sleep(12 * time.Hour)
		if now := x.Stats().SampledBytes.Load(); sampled == 0 || now != sampled || x.Stats().Reclaims.Load() > 0 {
			t.Errorf("sampled %d bytes and then %d, with %d steps", sampled, now, x.Stats().Reclaims.Load())
		}
	})
}

// TestPinnedGarbage checks that neither reclaiming nor an operator's compaction fills the disk beside a snapshot or a
// backup, and that both go on without it.
func TestPinnedGarbage(t *testing.T) {
	for name, pin := range map[string]func(x *garbageLab) (release func()){
		"snapshot": func(x *garbageLab) func() {
			must(x.t, x.Snapshots.Take(x.t.Context(), "pin", []schema.TableID{x.def.ID}, SnapshotOptions{}))
			return func() { must(x.t, x.Snapshots.Clear(func(*snapshot.Info) bool { return true })) }
		},
		"backup": func(x *garbageLab) func() {
			base, err := x.Archive.Base(x.t.Context(), x.def.ID, false)
			must(x.t, err)
			return base.Export.Close
		},
	} {
		t.Run(name, func(t *testing.T) {
			inGarbageLab(t, func(x *garbageLab) {
				t := x.t
				x.put(0, labRows, math.MaxInt32, 0)
				x.reopen(func(o *Options) { o.MemtableBytes = 300 << 10 })
				release := pin(x)
				x.remove(0, labRows*3/4, math.MaxInt32)
				x.flush()
				time.Sleep(time.Hour)
				if g := x.Garbage(x.def.ID); g.Obstacle != compact.GarbagePinned || x.Stats().Reclaims.Load() > 0 {
					t.Errorf("%+v after %d steps", g, x.Stats().Reclaims.Load())
				}

				// The output would fit for a moment, but not for good.
				u, err := x.disk.DiskUsage("/")
				must(t, err)
				x.disk.SetCapacity(int64(u.Total-u.Free) + x.LoadBytes()*7/4)
				if err := x.Compact(
					t.Context(),
					x.def.ID,
				); err == nil ||
					!strings.Contains(err.Error(), "keeps the inputs") {
					t.Errorf("compact: %v", err)
				}

				release()
				time.Sleep(2 * time.Minute)
				x.wantRows(labRows/4, labRows/3)
				must(t, x.Compact(t.Context(), x.def.ID))
			})
		})
	}
}

// TestMergesLeaveSpaceForBaseBackup has a merge that would fit beside its pinned inputs, on a disk that may be tight.
func TestMergesLeaveSpaceForBaseBackup(t *testing.T) {
	for _, isRoomy := range []bool{false, true} {
		inGarbageLab(t, func(x *garbageLab) {
			t := x.t
			x.reopen(func(o *Options) { o.LogBytesMax = 256 << 10 })
			x.put(0, 4*labRows, math.MaxInt32, 0)
			must(t, x.Compact(t.Context(), x.def.ID))

			x.Compactor.SetEnabled(x.def.ID, false)
			for i := range 4 {
				x.put(4*labRows+10*i, 4*labRows+10*(i+1), math.MaxInt32, 0)
				x.flush()
			}
			base, err := x.Archive.Base(t.Context(), x.def.ID, false)
			must(t, err)

			if !isRoomy {
				x.leaveSpare(x.LoadBytes() / 8)
			}

			before := x.Stats().Compactions.Load()
			hasMerged := func() bool {
				time.Sleep(2 * compactionInterval)
				return x.Stats().Compactions.Load() > before
			}
			x.Compactor.SetEnabled(x.def.ID, true)
			if got := hasMerged(); got != isRoomy {
				t.Errorf("merged during the backup: %t, on a roomy disk: %t", got, isRoomy)
			}

			base.Export.Close()
			if !hasMerged() {
				t.Error("nothing was merged after the backup")
			}
		}, "min_sstable_size", "32768")
	}
}

// TestRefusedWritesResume gives compaction a disk that is too slow for the load.
func TestRefusedWritesResume(t *testing.T) {
	testenv.NeedLong(t)
	synctest.Test(t, func(t *testing.T) {
		x := newTurnoverRun(t, turnoverCase{workload: overwrites, strategy: sizeTiered, percent: 80,
			shardBytes: 256 << 10, speedup: 4}, 1)
		x.fill()
		x.load(x.liveRows / 2)
		x.checkRows()
		if x.refusals == 0 {
			t.Error("no write was refused")
		}
	})
}

// TestDiskFillsBesideAnObstacle writes until the garbage that cannot be reclaimed has filled the disk. Removing the
// obstacle must be enough for writes to resume.
func TestDiskFillsBesideAnObstacle(t *testing.T) {
	for name, obstruct := range map[string]func(x *turnoverRun) (remove func()){
		"snapshot": func(x *turnoverRun) func() {
			must(x.t, x.store.Snapshots.Take(x.t.Context(), "pin", []schema.TableID{x.def.ID}, SnapshotOptions{}))
			return func() { must(x.t, x.store.Snapshots.Clear(func(*snapshot.Info) bool { return true })) }
		},
		"disabled": func(x *turnoverRun) func() {
			x.store.Compactor.SetEnabled(x.def.ID, false)
			return func() { x.store.Compactor.SetEnabled(x.def.ID, true) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				x := newTurnoverRun(t, turnoverCase{workload: overwrites, strategy: sizeTiered, percent: 70,
					shardBytes: 512 << 10}, 1)
				x.liveRows = 8000 // the last space matters most on a disk with few shards
				x.load(x.liveRows)
				must(t, x.store.Compact(t.Context(), x.def.ID))
				x.disk.SetCapacity(2 * x.store.LoadBytes())

				remove := obstruct(x)
				for x.write() {
					time.Sleep(5 * time.Second)
				}
				time.Sleep(5 * time.Minute)
				remove()

				x.load(x.liveRows / 4)
				x.checkRows()
			})
		})
	}
}
