package store

import (
	"context"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/pause"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/row"
)

// setFreeSpace resizes the disk, and waits until the store has noticed.
func (x *garbageLab) setFreeSpace(bytes int64) {
	u, err := x.disk.DiskUsage("/")
	must(x.t, err)
	x.disk.SetCapacity(int64(u.Total-u.Free) + bytes)
	time.Sleep(2 * time.Second)
	synctest.Wait()
}

// offer writes row n, or with the priority Deletes deletes it. It reports whether the store had space for that.
func (x *garbageLab) offer(n int, p WritePriority) bool {
	time.Sleep(5 * time.Millisecond)
	now := time.Now()

	var b row.Builder
	b.Reset()
	b.Begin(x.def, number(n))
	b.BeginRow(number(n))
	if p == Deletes {
		b.DeleteRow(row.Deletion{Timestamp: now.UnixMicro(), LocalTime: now.Unix()})
	} else {
		b.Cell(
			x.def.Column("v"),
			row.Cell{Timestamp: now.UnixMicro(), LocalTime: row.NoDeletionTime, Value: valueOf(n, 1)},
		)
	}
	b.EndRow()

	done := make(writeResult, 1)
	x.Apply(&PendingWrite{Mutation: b.Finish(nil), Priority: p, Owner: done})
	err := <-done
	if err != nil && (!vfs.DiskFull(err) || x.Failure() != nil) {
		x.t.Fatalf("a write has failed instead of being refused: %v", err)
	}
	return err == nil
}

type writeResult chan error

func (c writeResult) WriteDone(w *PendingWrite) { c <- w.Err }

// fillWith offers rows from first on, until the store has refused them for a while. It returns the next row, and how
// often writes have resumed.
func (x *garbageLab) fillWith(first int, p WritePriority) (next, resumptions int) {
	next = first
	for refusals := 0; refusals < 30; {
		if !x.offer(next, p) {
			refusals++
			time.Sleep(time.Second)
			continue
		}

		resumptions += min(refusals, 1)
		refusals = 0
		next++
	}
	return next, resumptions
}

// fillDisk inserts rows into a small disk until it is full, and returns their number.
func (x *garbageLab) fillDisk(first int) int {
	x.reopen(func(o *Options) { o.LogBytesMax = 1 << 20 })
	x.setFreeSpace(16 << 20)

	next, resumptions := x.fillWith(first, AddsData)
	if resumptions > 1 || !x.WriteFailure().Temporary {
		x.t.Fatalf("writes have resumed %d times: %+v", resumptions, x.WriteFailure())
	}
	return next
}

func (x *garbageLab) wantWritable(within time.Duration) {
	x.t.Helper()
	time.Sleep(within)
	if !x.offer(math.MaxInt32, AddsData) {
		x.t.Errorf("writes do not resume: %v; %+v", x.WriteFailure().Err, x.Garbage(x.def.ID))
	}
}

// TestHeadroomIsShared uses up each share of the headroom in turn. Compaction and cleanup must still fit.
func TestHeadroomIsShared(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		rows := x.fillDisk(0)
		repaired, _ := x.fillWith(rows, ServesRead)
		deleted, _ := x.fillWith(repaired, Deletes) // these rows do not exist, so nothing is freed
		if n := repaired - rows; n < rows/60 || n > rows/25 || deleted-repaired < rows/4 {
			x.t.Errorf("%d inserts, %d read repairs and %d deletes were accepted", rows, n, deleted-repaired)
		}

		must(x.t, x.Compact(x.t.Context(), x.def.ID))
		_, err := x.Cleanup(
			x.t.Context(),
			x.def.ID,
			[]token.Range{{Right: token.Token{Prefix: math.MaxUint64 / 3}}},
			nil,
		)
		must(x.t, err)
		x.wantWritable(2 * time.Second)
	})
}

// TestDeletesFreeAFullDisk deletes only 4% of the rows.
func TestDeletesFreeAFullDisk(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		for n := range x.fillDisk(0) / 25 {
			if !x.offer(n, Deletes) {
				x.t.Fatalf("delete %d was refused", n)
			}
		}
		x.wantWritable(5 * time.Minute)
	})
}

func TestExpiryFreesAFullDisk(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		x.put(0, labRows, math.MaxInt32, 5*time.Minute)
		x.fillDisk(labRows)
		x.wantWritable(8 * time.Minute)
	})
}

// TestReserveHoldsAFlush lets another program take all free space.
func TestReserveHoldsAFlush(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		x.reopen(func(o *Options) {
			o.Reserve = vfs.NewReserve(x.disk, []string{o.DataDir}, 512<<10, IsBulk)
			o.FS = o.Reserve.FS()
		})
		for n := range labRows {
			x.offer(n, AddsData)
		}
		time.Sleep(2 * time.Second)

		x.setFreeSpace(0)
		if x.Failure() != nil || x.LoadBytes() < labRows*valueBytes {
			x.t.Errorf("%d bytes were flushed: %v", x.LoadBytes(), x.WriteFailure().Err)
		}
	})
}

// TestSmallStoreOnNearlyFullVolume has far less free space than its memtables and its commit log may take.
func TestSmallStoreOnNearlyFullVolume(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		x.setFreeSpace(2 << 20)
		x.put(0, 100, math.MaxInt32, 0)
		x.wantWritable(time.Minute)
	})
}

// TestWritesOutrunFlushes fills a disk during one slow flush, while the commit log grows far beyond its limit.
func TestWritesOutrunFlushes(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		var isSlow atomic.Bool
		isSlow.Store(true)
		x.reopen(func(o *Options) {
			o.LogBytesMax = 1 << 20
			o.FS = vfstest.NewFaulty(x.disk, func(op vfstest.Op) vfstest.Fault {
				for strings.HasSuffix(op.Name, "Data.db") && isSlow.Load() {
					time.Sleep(time.Second)
				}
				return vfstest.Fault{}
			})
		})
		defer isSlow.Store(false)
		x.setFreeSpace(12 << 20)

		rows, _ := x.fillWith(0, AddsData)
		isSlow.Store(false)
		time.Sleep(time.Minute)
		if x.LogDiskBytes() > 2<<20 {
			x.t.Errorf("the commit log keeps %d bytes", x.LogDiskBytes())
		}

		x.wantWritable(0)
		x.reopen(func(*Options) {})
		x.wantRows(rows+1, 2*rows)
	})
}

// TestWaitingStreamStartsReclaiming has garbage that is within its budget.
func TestWaitingStreamStartsReclaiming(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		x.put(0, labRows, math.MaxInt32, 0)
		x.put(0, labRows/2, math.MaxInt32, 0)
		x.setFreeSpace(32 << 20)
		time.Sleep(time.Hour)

		free, headroom, err := x.Space()
		must(x.t, err)
		bytes := (free - headroom) * 97 / 100
		if x.CheckSpaceFor(bytes) == nil {
			x.t.Fatal("the stream fits at once")
		}
		time.Sleep(time.Minute)
		must(x.t, x.CheckSpaceFor(bytes))
	})
}

// TestWaitingStreamFlushesMemtable has an idle store, whose rows take space both in the commit log and for their flush.
func TestWaitingStreamFlushesMemtable(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		x.setFreeSpace(64 << 20)
		for n := range labRows {
			x.offer(n, AddsData)
		}
		time.Sleep(time.Minute)

		free, headroom, err := x.Space()
		must(x.t, err)
		if x.CheckSpaceFor(2*free) == nil {
			x.t.Fatal("a stream of twice the free space fits")
		}
		time.Sleep(time.Minute)
		if x.fileCount() > 0 {
			x.t.Fatal("the memtable was flushed, although that could not help")
		}

		bytes := (free-headroom)*20/21 + 64<<10 // the headroom grows by a twentieth of the stream
		if x.CheckSpaceFor(bytes) == nil {
			x.t.Fatal("the stream fits at once")
		}
		time.Sleep(time.Minute)
		must(x.t, x.CheckSpaceFor(bytes))
	})
}

// TestDeletesKeepTheirShareBesideSlowCompactions deletes half of the rows while all workers are busy with steps that
// began before the disk was full, or that reclaim the first deleted rows.
func TestDeletesKeepTheirShareBesideSlowCompactions(t *testing.T) {
	for _, bytesPerSecond := range []int64{16 << 10, 64 << 10, 256 << 10} {
		for _, interval := range []time.Duration{0, 40 * time.Millisecond} {
			t.Run(fmt.Sprint(bytesPerSecond, " B per s, every ", interval), func(t *testing.T) {
				inGarbageLab(t, func(x *garbageLab) {
					x.throttleCompactions(bytesPerSecond)
					x.deleteHalf(x.fillDisk(0), interval)
					x.wantWritable(time.Hour)
				})
			})
		}
	}
}

// throttleCompactions gives the store four workers, each with that rate.
func (x *garbageLab) throttleCompactions(bytesPerSecond int64) {
	throttle := func(ctx context.Context, bytes int64) error {
		pause.For(ctx, time.Duration(bytes)*time.Second/time.Duration(bytesPerSecond))
		return ctx.Err()
	}
	x.reopen(func(o *Options) {
		o.Compactors = 4
		o.ShardBytes = 128 << 10
		o.CompactionThrottle, o.ReclaimThrottle = throttle, throttle
	})
}

// deleteHalf deletes every second row. Inserts go on, and take any space that is freed.
func (x *garbageLab) deleteHalf(rows int, interval time.Duration) {
	refusals := 0
	for n := 0; n < rows; n += 2 {
		time.Sleep(interval)
		if !x.offer(n, Deletes) {
			refusals++
		}
		if n%16 == 0 {
			x.offer(rows+n, AddsData)
		}
	}

	if refusals > 0 {
		x.t.Errorf("%d of %d deletes were refused", refusals, rows/2)
	}
}

// TestExpiredSSTableIsDroppedBesidePostponedMerge has a merge that is chosen together with the drop, and cannot start.
func TestExpiredSSTableIsDroppedBesidePostponedMerge(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		x.Compactor.SetEnabled(x.def.ID, false)
		x.put(0, labRows, math.MaxInt32, time.Minute)
		time.Sleep(2 * labGrace)
		for i := 1; i <= usualInputs; i++ {
			x.put(i*labRows, (i+1)*labRows, math.MaxInt32, 0)
		}

		x.setFreeSpace(64 << 10)
		x.Compactor.SetEnabled(x.def.ID, true)
		time.Sleep(2 * time.Minute)
		x.wantRows(usualInputs*labRows, usualInputs*labRows)
	})
}

// The headroom counts on the limit of the commit log. Small writes fill the log much faster than the memtables.
func TestSmallWritesKeepLogWithinItsLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfstest.NewMem()
		s, def := openTiny(t, disk, func(o *Options) {
			o.MemtableBytes = 64 << 20
			o.DeleteBytes = 64 << 20
		})
		defer s.Close()

		// The node has space for these writes, but less than twice its headroom.
		disk.SetCapacity(100 << 20)
		time.Sleep(measureInterval + time.Millisecond)

		most := int64(0)
		for key := range 2000 {
			must(t, put(t, s, def, key, 1))
			time.Sleep(400 * time.Microsecond) // so all writes precede the flusher's next tick
			most = max(most, s.log.TotalSize())
		}

		if limit := s.opts.LogBytesMax + 3*int64(s.opts.CommitLog.SegmentSize); most > limit {
			t.Errorf("the commit log has grown to %d bytes, want at most %d", most, limit)
		}
	})
}
