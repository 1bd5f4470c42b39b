package store

import (
	"fmt"
	"math"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
	"helenus/store/compact"
	"helenus/store/garbage"
)

// readCost is what a store has read from its SSTables.
type readCost struct {
	reads, bytes int64
	dataFiles    map[string]bool
}

func (c readCost) String() string {
	return fmt.Sprintf("%d reads of %d KiB from %d SSTables", c.reads, c.bytes>>10, len(c.dataFiles))
}

// countReads restarts the store with some tables. It returns a function that empties the block cache, waits, and
// returns what was read meanwhile.
func (x *garbageLab) countReads(defs ...*schema.Table) (costOf func(time.Duration) readCost) {
	var mu sync.Mutex
	cost := readCost{dataFiles: map[string]bool{}}
	take := func() readCost {
		mu.Lock()
		defer mu.Unlock()
		taken := cost
		cost = readCost{dataFiles: map[string]bool{}}
		return taken
	}

	o := x.opts
	o.CacheBytes = 32 << 20
	o.FS = vfstest.NewFaulty(x.disk, func(op vfstest.Op) (none vfstest.Fault) {
		if op.Kind != vfstest.OpRead || !strings.HasSuffix(op.Name, ".db") {
			return none
		}

		mu.Lock()
		defer mu.Unlock()
		cost.reads++
		cost.bytes += op.Size
		if strings.HasSuffix(op.Name, "-Data.db") {
			cost.dataFiles[op.Name] = true
		}
		return none
	})
	x.restart(o, defs...)

	return func(d time.Duration) readCost {
		x.Caches.Clear(BlockCache)
		take()
		time.Sleep(d)
		synctest.Wait()
		return take()
	}
}

// shard restarts the store with another size of shards, and compacts the table.
func (x *garbageLab) shard(bytes int64) {
	x.reopen(func(o *Options) { o.ShardBytes = bytes })
	must(x.t, x.Compact(x.t.Context(), x.def.ID))
}

// TestCostOfSamplingAnSSTable has an SSTable of 32 MiB, or of 1 GiB with HELENUS_SOAK=32. It is alone on its node, and
// so gets the most probes.
func TestCostOfSamplingAnSSTable(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		x.put(0, testenv.Scale(32_000), math.MaxInt32, 0)
		x.shard(4 << 30)

		cost := x.countReads(x.def)(time.Hour)
		x.t.Logf("%d MiB: %v", x.LoadBytes()>>20, cost)
		if len(cost.dataFiles) != 1 || cost.reads > 600 || cost.bytes > 6<<20 {
			x.t.Errorf("a sample takes %v", cost)
		}
	}, "enabled", "false")
}

// TestSmallWritesCauseSpotChecks checks that the cost of a small write does not depend on the size of its table, unless
// it deletes much.
func TestSmallWritesCauseSpotChecks(t *testing.T) {
	const rows, partitions = 16_000, 1000
	inGarbageLab(t, func(x *garbageLab) {
		x.put(0, rows, partitions, 0)
		x.shard(128 << 10)
		costOf := x.countReads(x.def)
		all := costOf(time.Hour)

		x.put(0, 1, partitions, 0)
		some := costOf(12 * time.Hour)
		x.t.Logf("at first %v, and after a write %v", all, some)
		if len(all.dataFiles) < 4*garbage.SpotChecks || len(some.dataFiles) > garbage.SpotChecks+1 {
			x.t.Errorf("want at least %d SSTables, and then at most %d", 4*garbage.SpotChecks, garbage.SpotChecks+1)
		}

		for k := range partitions / 3 {
			text := fmt.Sprintf("partition %d del=%d/%d", k, time.Now().UnixMicro(), time.Now().Unix())
			must(x.t, <-apply(x.Store, mutate(x.t, []*schema.Table{x.def}, text)).done)
		}
		x.flush()
		time.Sleep(time.Hour)
		if g := x.Garbage(x.def.ID); g.GarbageBytes < g.Bytes/4 {
			x.t.Errorf("a third of the table is deleted, but the estimate is %+v", g)
		}
	}, "enabled", "false")
}

// TestExpiryOfOneSSTableIsNoticed expires too little of a table for spot checks to find.
func TestExpiryOfOneSSTableIsNoticed(t *testing.T) {
	const rows, expiring = 16_000, 10
	inGarbageLab(t, func(x *garbageLab) {
		x.put(0, rows, math.MaxInt32, 0)
		x.shard(128 << 10)
		x.put(rows, rows+expiring, math.MaxInt32, 2*time.Hour)

		time.Sleep(3 * time.Hour)
		if g := x.Garbage(x.def.ID); g.GarbageBytes < expiring*valueBytes {
			x.t.Errorf("%d rows have expired, but the estimate is %+v", expiring, g)
		}
	}, "enabled", "false")
}

// TestCostOfSamplingIdleTables has 50 tables, or 1,000 with HELENUS_SOAK=20.
func TestCostOfSamplingIdleTables(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		defs := []*schema.Table{x.def}
		for i := 1; i < testenv.Scale(50); i++ {
			defs = append(defs, x.otherTable(fmt.Sprint("idle", i)))
		}

		costOf := x.countReads(defs...)
		for _, def := range defs {
			x.def = def
			x.put(0, 10, math.MaxInt32, 0)
		}
		time.Sleep(time.Hour)

		if cost := costOf(22 * time.Hour); cost.reads > 0 {
			x.t.Errorf("%v within a day of the last sample", cost)
		}
		daily := costOf(2 * time.Hour)
		x.t.Log(daily)
		if len(daily.dataFiles) != len(defs) || daily.reads > 3*int64(len(defs)) {
			x.t.Errorf("the daily sample of %d tables takes %v", len(defs), daily)
		}
	})
}

// TestEstimateFollowsTombstones deletes three quarters of a table just after a sample, with few bytes of tombstones.
func TestEstimateFollowsTombstones(t *testing.T) {
	inGarbageLab(t, func(x *garbageLab) {
		x.put(0, labRows, math.MaxInt32, 0)
		time.Sleep(2 * time.Minute)
		x.remove(0, labRows*3/4, math.MaxInt32)
		x.flush()
		flushed := time.Now()

		time.Sleep(time.Minute)
		volumes, err := x.Volumes()
		must(x.t, err)
		if v := volumes[0]; v.GarbageBytes < v.Footprint.Bytes/2 || v.MeasuredAt.Before(flushed) {
			x.t.Errorf("a minute after the flush, the estimate is %+v from %v", v.Footprint, v.MeasuredAt)
		}
	}, "enabled", "false")
}

// TestRewriteReadsSequentially compares the reads of removing overwritten cells with those of a merge.
func TestRewriteReadsSequentially(t *testing.T) {
	costOf := func(run func(x *garbageLab) error) (cost readCost) {
		inGarbageLab(t, func(x *garbageLab) {
			x.reopen(func(o *Options) { o.ShardBytes = 1 << 30 })
			x.put(0, 4*labRows, math.MaxInt32, 0)
			x.put(0, 2*labRows, math.MaxInt32, 0)

			during := x.countReads(x.def)
			during(time.Hour) // the samples
			var done sync.WaitGroup
			done.Go(func() {
				time.Sleep(time.Second)
				must(x.t, run(x))
			})
			cost = during(time.Second + time.Millisecond)
			done.Wait()
			x.wantRows(4*labRows, 4*labRows)
		}, "enabled", "false")
		return cost
	}

	merge := costOf(func(x *garbageLab) error { return x.Compact(x.t.Context(), x.def.ID) })
	rewrite := costOf(func(x *garbageLab) error {
		o := RewriteOptions{All: true, Garbage: compact.GarbageCells}
		return x.Rewrite(x.t.Context(), x.def.ID, o, func(int64) {})
	})
	t.Logf("a merge takes %v, and a rewrite %v", merge, rewrite)
	if rewrite.reads > 2*merge.reads {
		t.Error("the rewrite takes more than twice the reads")
	}
}

// TestSamplesOfOverwrittenTableTakeTurns checks the cost and the accuracy of sampling a table under overwrites. One
// estimate has a standard error of 0.03, so it checks the mean of several tables.
func TestSamplesOfOverwrittenTableTakeTurns(t *testing.T) {
	const tables = 12
	var mean float64
	for i := range tables {
		mean += estimateAfterOverwrites(t, 8000+60*i) / tables
	}

	// Without the extrapolation, the estimate would lack the overwrites of one and a half rounds.
	if want := 5. / 11; math.Abs(mean-want) > 0.045 {
		t.Errorf("%.2f is garbage, want %.2f", mean, want)
	}
}

// estimateAfterOverwrites overwrites five sixths of a table in five rounds, and returns its estimated share of garbage.
func estimateAfterOverwrites(t *testing.T, rows int) (share float64) {
	const rounds = 5
	inGarbageLab(t, func(x *garbageLab) {
		x.put(0, rows, math.MaxInt32, 0)
		x.shard(64 << 10)
		costOf := x.countReads(x.def)
		all := costOf(time.Hour)

		for i := range rounds {
			x.put(i*rows/6, (i+1)*rows/6, math.MaxInt32, 0)
			if some := costOf(time.Second); len(some.dataFiles) == 0 || len(some.dataFiles) > len(all.dataFiles)/2 {
				x.t.Errorf("round %d takes %v, and a whole sample %v", i, some, all)
			}
		}

		g := x.Garbage(x.def.ID)
		share = float64(g.GarbageBytes) / float64(g.Bytes)
	}, "enabled", "false")
	t.Logf("%d rows: %.3f", rows, share)
	return share
}
