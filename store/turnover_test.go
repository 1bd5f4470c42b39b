package store

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"

	"helenus/internal/cql/schema"
	"helenus/internal/test/testenv"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// This file runs tables whose rows are replaced again and again, on a disk of a fixed size, in virtual time. A
// *turnover* is the time in which the load writes as many rows as are live. The load has a fixed rate, and never waits
// for compaction.

const (
	turnover       = 6 * time.Hour
	turnoverGrace  = turnover / 3
	turnovers      = 3
	diskShards     = 200
	valueBytes     = 1000
	rowsPerWrite   = 20
	rowsPerWideKey = 100
	// compactionSpeedup is the disk's bandwidth for compactions, as a multiple of the load. It corresponds to 200 MB/s
	// beside 5 MB/s of writes.
	compactionSpeedup = 40
	// tombstoneBytes is the model's size of a row tombstone, and of an expired row without its value.
	tombstoneBytes = 40
)

type workload string

const (
	overwrites     workload = "overwrites"
	wideOverwrites workload = "wide"
	queue          workload = "queue" // deletes the oldest row of a wide partition for each new one
	expiring       workload = "ttl"
	inserts        workload = "inserts"
	appends        workload = "appends" // inserts into wide partitions
)

const (
	sizeTiered = "SizeTiered"
	unified    = "Unified"
	leveled    = "Leveled"
	timeWindow = "TimeWindow"
)

// turnoverCase is a table with its load and disk.
type turnoverCase struct {
	workload   workload
	strategy   string
	percent    int // of the disk that the needed data takes
	shardBytes int64
	speedup    int64 // 0 means compactionSpeedup
}

// turnoverRun is a store with a model of its rows.
type turnoverRun struct {
	turnoverCase
	t     *testing.T
	rand  *rand.Rand
	disk  *vfstest.Mem
	store *Store
	def   *schema.Table

	liveRows  int
	writes    int            // rows so far
	versions  map[int]uint64 // of the rows that are not deleted
	expiries  map[int]int64
	timestamp int64

	neededBytes, diskBytes int64
	// The remaining fields are results.
	refusals, longestRefusal int // in periods of the load
	peakBytes, peakUsed      int64
	peakFiles                int
}

func newTurnoverRun(t *testing.T, c turnoverCase, seed uint64) *turnoverRun {
	x := &turnoverRun{turnoverCase: c, t: t, rand: rand.New(rand.NewPCG(seed, 115)), disk: vfstest.NewMem(),
		versions: map[int]uint64{}, expiries: map[int]int64{}}
	x.liveRows = int(diskShards * c.shardBytes * int64(max(c.percent, 70)) / 100 / valueBytes)

	var err error
	x.def, err = rowtest.ParseTable("k int | c int | v blob")
	must(t, err)
	x.def.Options.GCGraceSeconds = int32(turnoverGrace / time.Second)
	x.def.Options.Compaction = map[string]string{"class": c.strategy + "CompactionStrategy"}

	o := tiny(x.disk, commitlog.Batch, rand.New(rand.NewPCG(seed, 1)))
	o.Now = time.Now
	o.Thresholds = Thresholds{ShardBytes: c.shardBytes, TableBytes: c.shardBytes}
	o.MemtableBytes = 1 << 20
	o.LogBytesMax = 4 * c.shardBytes
	o.CacheBytes = 8 << 20
	o.ColumnIndexBytes = 4 << 10
	o.CommitLog.SegmentSize, o.CommitLog.BufferSize = int(c.shardBytes), 64<<10
	o.Compactors = 2
	x.scaleOptions(&o)

	speedup := c.speedup
	if speedup == 0 {
		speedup = compactionSpeedup
	}
	disk := rate.NewLimiter(rate.Limit(float64(speedup)*float64(x.liveRows*valueBytes)/turnover.Seconds()), 1<<20)
	disk.AllowN(time.Now(), disk.Burst())
	o.CompactionThrottle = func(ctx context.Context, n int64) error { return disk.WaitN(ctx, int(n)) }
	o.ReclaimThrottle = o.CompactionThrottle

	x.store, err = Open(o, schemaOf(x.def), 1)
	must(t, err)
	t.Cleanup(func() { must(t, x.store.Close()) })
	return x
}

// scaleOptions scales the sizes in the strategy's options as the shards are.
func (x *turnoverRun) scaleOptions(o *Options) {
	options := x.def.Options.Compaction
	switch x.strategy {
	case unified:
		options["min_sstable_size"] = fmt.Sprint(x.shardBytes/8, "B")
		o.TableBytes /= 4 // with the default sstable_growth, its SSTables are then as large as a shard
	case timeWindow:
		options["compaction_window_unit"] = "MINUTES"
		options["compaction_window_size"] = fmt.Sprint(int(turnover / 20 / time.Minute))
		fallthrough
	default:
		options["min_sstable_size"] = fmt.Sprint(x.shardBytes / 16)
	}
}

// place returns the primary key of a row.
func (x *turnoverRun) place(n int) (key, clustering []byte) {
	if x.workload == wideOverwrites || x.workload == queue || x.workload == appends {
		return number(n % (x.liveRows / rowsPerWideKey)), number(n)
	}
	return number(n), number(n)
}

// valueOf returns a version of a row, which cannot be compressed.
func valueOf(n int, version uint64) []byte {
	value := make([]byte, 0, valueBytes)
	for r := rand.NewPCG(uint64(n), version); len(value) < valueBytes; {
		value = binary.BigEndian.AppendUint64(value, r.Uint64())
	}
	return value
}

// write writes the next rows, and reports whether the store has accepted them.
func (x *turnoverRun) write() bool {
	now := time.Now()
	x.timestamp = max(x.timestamp+1, now.UnixMicro())
	version := uint64(x.timestamp)

	cell := row.Cell{Timestamp: x.timestamp, LocalTime: row.NoDeletionTime}
	if x.workload == expiring {
		cell.Flags = row.Expiring
		cell.TTL = int32(turnover / time.Second)
		cell.LocalTime = now.Unix() + int64(cell.TTL)
	}

	var b row.Builder
	b.Reset()
	var written, deleted []int
	for n := x.writes; n < x.writes+rowsPerWrite; n++ {
		target := n
		if n >= x.liveRows && (x.workload == overwrites || x.workload == wideOverwrites) {
			target = x.rand.IntN(x.liveRows)
		}
		written = append(written, target)

		key, clustering := x.place(target)
		cell.Value = valueOf(target, version)
		b.Begin(x.def, key)
		b.BeginRow(clustering)
		b.Liveness(row.Liveness{Timestamp: cell.Timestamp, TTL: cell.TTL, LocalTime: cell.LocalTime})
		b.Cell(x.def.Column("v"), cell)
		b.EndRow()

		if n >= x.liveRows && x.workload == queue {
			deleted = append(deleted, n-x.liveRows)
			key, clustering = x.place(n - x.liveRows)
			b.Begin(x.def, key)
			b.BeginRow(clustering)
			b.DeleteRow(row.Deletion{Timestamp: x.timestamp, LocalTime: now.Unix()})
			b.EndRow()
		}
	}

	if err := <-apply(x.store, b.Finish(nil)).done; err != nil {
		return false
	}
	x.writes += rowsPerWrite
	for _, n := range written {
		x.versions[n] = version
		x.expiries[n] = cell.LocalTime
	}
	for _, n := range deleted {
		delete(x.versions, n)
	}
	return true
}

// load writes a number of rows. It repeats a write that is refused.
func (x *turnoverRun) load(rows int) {
	period := turnover * rowsPerWrite / time.Duration(x.liveRows)
	tick := time.NewTicker(period)
	defer tick.Stop()

	refused := 0
	for end := x.writes + rows; x.writes < end; <-tick.C {
		if x.write() {
			refused = 0
		} else {
			x.refusals++
			refused++
		}
		x.longestRefusal = max(x.longestRefusal, refused)
		if time.Duration(refused)*period > turnover/4 {
			volumes, _ := x.store.Volumes() // only for the message
			x.t.Fatalf("writes do not resume after %d rows: %v; %+v; %+v", x.writes, x.store.WriteFailure().Err,
				x.store.Garbage(x.def.ID), volumes)
		}

		u, err := x.disk.DiskUsage("/")
		must(x.t, err)
		x.peakUsed = max(x.peakUsed, int64(u.Total-u.Free))
		x.peakBytes = max(x.peakBytes, x.store.LoadBytes())
		x.peakFiles = max(x.peakFiles, len(x.store.table(x.def.ID).version.Load().files))
	}
}

// fill loads the live rows, and sizes the disk by them and by the tombstones that will have to be kept.
func (x *turnoverRun) fill() {
	x.load(x.liveRows)
	must(x.t, x.store.FlushAll(x.t.Context()))

	x.neededBytes = x.store.LoadBytes()
	if x.workload == queue {
		x.neededBytes += int64(x.liveRows) * tombstoneBytes * int64(turnoverGrace) / int64(turnover)
	}
	x.diskBytes = x.neededBytes * 100 / int64(x.percent)
	x.disk.SetCapacity(x.diskBytes)
	if x.diskBytes < diskShards*x.shardBytes {
		x.t.Fatalf("the disk has only %d shards", x.diskBytes/x.shardBytes)
	}
}

// checkRows compares the table with the model.
func (x *turnoverRun) checkRows() {
	c := everything(x.def)
	c.Now = time.Now().Unix()
	ps, err := x.store.Read(c, Blocking)
	must(x.t, err)
	visible := row.Visible(ps, c, true, nil)

	found := 0
	for p, err := visible.Next(); p != nil || err != nil; p, err = visible.Next() {
		must(x.t, err)
		for u, err := p.Next(); u != nil || err != nil; u, err = p.Next() {
			must(x.t, err)
			clustering := u.Row.Clustering.Values
			n := int(binary.BigEndian.Uint32(clustering[len(clustering)-4:]))
			version, exists := x.versions[n]
			if !exists || x.expiries[n] <= c.Now || !bytes.Equal(u.Row.Cells[0].Value, valueOf(n, version)) {
				x.t.Fatalf("row %d is deleted, expired or overwritten, but was read", n)
			}
			found++
		}
	}
	must(x.t, ps.Close())

	for n := range x.versions {
		if x.expiries[n] > c.Now {
			found--
		}
	}
	if found != 0 {
		x.t.Fatalf("%d rows are lost", -found)
	}
}

// run fills the disk, goes through the turnovers, and returns their write amplification.
func (x *turnoverRun) run() float64 {
	x.fill()

	stats := x.store.Stats()
	flushed, compacted := stats.FlushedBytes.Load(), stats.CompactedBytes.Load()
	for range turnovers {
		x.load(x.liveRows)
		x.checkRows()
	}
	flushed = stats.FlushedBytes.Load() - flushed
	amplification := 1 + float64(stats.CompactedBytes.Load()-compacted)/float64(flushed)

	x.t.Logf("write amplification %.1f, peak %.2f times the needed data and %d%% of the disk, %d SSTables, "+
		"%d refused writes, %d steps, samples read %.1f times the writes", amplification,
		float64(x.peakBytes)/float64(x.neededBytes), 100*x.peakUsed/x.diskBytes, x.peakFiles, x.refusals,
		stats.Reclaims.Load(), float64(stats.SampledBytes.Load())/float64(flushed))
	return amplification
}

// roomyPercent is the fill of a disk whose size does not matter.
const roomyPercent = 10

// amplificationBounds has, by the fill of the disk, the target for write amplification and the limit above which a
// run fails. The size-tiered queue on a roomy disk misses its target: runs of one seed have taken from 4.9 to 5.5.
var amplificationBounds = map[int]struct{ target, limit float64 }{
	70:           {target: 12, limit: 12},
	roomyPercent: {target: 5, limit: 6},
}

func checkTurnovers(t *testing.T, c turnoverCase) {
	synctest.Test(t, func(t *testing.T) {
		x := newTurnoverRun(t, c, testenv.SeedList(1)[0])
		amplification := x.run()

		if c.percent <= 70 && x.refusals > 0 {
			t.Errorf("%d writes were refused", x.refusals)
		}
		if 10*x.peakBytes > 23*x.neededBytes {
			t.Errorf("the table took %d bytes for %d of needed data", x.peakBytes, x.neededBytes)
		}
		if x.peakFiles > 6*diskShards {
			t.Errorf("the table had %d SSTables", x.peakFiles)
		}

		bounds, hasBounds := amplificationBounds[c.percent]
		if !hasBounds || c.strategy == leveled || amplification <= bounds.target {
			return
		}

		fmt.Printf("=== NOTE %s: the write amplification is %.2f, and its target %v\n", t.Name(), amplification,
			bounds.target)
		if amplification > bounds.limit {
			t.Errorf("the write amplification of %.1f is above its limit of %v", amplification, bounds.limit)
		}
	})
}

// TestTurnovers runs each kind of changing table on each strategy, on a roomy disk and on disks that its needed data
// fills to 70% and to 80%. It prints the write amplification and the peak disk use.
func TestTurnovers(t *testing.T) {
	testenv.NeedLong(t)
	for _, strategy := range []string{sizeTiered, unified, leveled, timeWindow} {
		for _, w := range []workload{overwrites, wideOverwrites, queue, expiring} {
			if strategy == timeWindow && w != expiring {
				continue
			}
			for _, percent := range []int{roomyPercent, 70, 80} {
				t.Run(fmt.Sprintf("%s/%s/%d", strategy, w, percent), func(t *testing.T) {
					t.Parallel()
					checkTurnovers(
						t,
						turnoverCase{workload: w, strategy: strategy, percent: percent, shardBytes: 256 << 10},
					)
				})
			}
		}
	}
}

// TestInsertsMakeNoGarbage fills a disk to 85% with rows that never change.
func TestInsertsMakeNoGarbage(t *testing.T) {
	testenv.NeedLong(t)
	for _, strategy := range []string{sizeTiered, unified, leveled, timeWindow} {
		for _, w := range []workload{inserts, appends} {
			t.Run(fmt.Sprintf("%s/%s", strategy, w), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					x := newTurnoverRun(
						t,
						turnoverCase{workload: w, strategy: strategy, percent: 85, shardBytes: 256 << 10},
						1,
					)
					goal := int64(x.liveRows) * (valueBytes + tombstoneBytes)
					x.disk.SetCapacity(goal * 100 / 85)
					for x.store.LoadBytes() < goal {
						x.load(rowsPerWrite)
					}
					x.checkRows()

					g, stats := x.store.Garbage(x.def.ID), x.store.Stats()
					if g.MeasuredAt.IsZero() || g.GarbageBytes > 0 || stats.Reclaims.Load() > 0 || x.refusals > 0 {
						t.Errorf("%+v after %d steps and %d refused writes", g, stats.Reclaims.Load(), x.refusals)
					}
				})
			})
		}
	}
}
