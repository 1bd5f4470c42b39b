package store

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/row"
	"helenus/store/row/rowtest"
)

// jobLayout is a way to store jobs whose state has an index.
type jobLayout struct {
	name, columns string
	// job is the format of an update, given the job's number and its cell.
	job   string
	byKey bool // queries name partition 1
}

func jobLayouts() []jobLayout {
	const queue, inQueue = "k int | id int | state int, other int", "partition 1\nrow %d %s"
	return []jobLayout{
		{name: "partitions", columns: "k int | | state int, other int", job: "partition %d\nrow %s"},
		{name: "static rows", columns: "k int | id int | state int static, other int", job: "partition %d\nstatic %s"},
		{name: "rows", columns: queue, job: inQueue},
		{name: "rows by key", columns: queue, job: inQueue, byKey: true},
	}
}

// jobTable is a table of jobs in a store that flushes only on demand or for the sake of reads. It must be used within
// synctest.Test.
type jobTable struct {
	jobLayout
	t         *testing.T
	s         *Store
	def       *schema.Table
	timestamp int
}

const jobOpen, jobDone = 0, 1

func newJobTable(t *testing.T, layout jobLayout, overheadRows int64, compaction map[string]string) *jobTable {
	def, err := rowtest.ParseTable(layout.columns)
	must(t, err)
	def.Indexes = []schema.Index{{Name: "by_state", Column: "state"}}
	maps.Copy(def.Options.Compaction, compaction)
	h := &jobTable{jobLayout: layout, t: t, def: def.Finish()}

	o := tiny(vfstest.NewMem(), commitlog.Group, rand.New(rand.NewPCG(1, 1)))
	o.Thresholds = Thresholds{ObsoleteEntries: overheadRows}
	o.CommitLog = commitlog.Options{Mode: commitlog.Group, SegmentSize: 1 << 20, PreparePause: -1}
	o.MemtableBytes = 64 << 20
	o.CacheBytes = 16 << 20
	o.LogBytesMax = 1 << 30
	h.s, err = Open(o, schemaOf(h.def), 1)
	must(t, err)
	t.Cleanup(func() { must(t, h.s.Close()) })
	synctest.Wait() // until the flush at the start has ended
	return h
}

// set gives consecutive jobs a state.
func (h *jobTable) set(first, count, state int) {
	h.timestamp++
	cell := fmt.Sprintf("state=%d@%d", state, h.timestamp)

	var writes []*writing
	for id := first; id < first+count; id++ {
		writes = append(writes, apply(h.s, mutate(h.t, []*schema.Table{h.def}, fmt.Sprintf(h.job, id, cell))))
	}
	for _, w := range writes {
		must(h.t, <-w.done)
	}
}

func (h *jobTable) flush() { must(h.t, h.s.Flush(h.t.Context(), h.def.ID)) }

func (h *jobTable) counters() *Counters { return &h.s.table(h.def.ID).counters }

// query reads the open jobs, waits for the flushes and compactions that this causes, and returns the number of entries
// that it has followed.
func (h *jobTable) query(wantJobs int, more ...row.Predicate) int {
	c := everything(h.def)
	c.Predicates = append([]row.Predicate{{Column: h.def.Column("state"), Values: [][]byte{number(jobOpen)}}}, more...)
	if h.byKey {
		c.Keys = []row.Key{{Prefix: murmur.Prefix(number(1)), Bytes: number(1)}}
	}

	before := h.counters().IndexEntries.Load()
	ps, err := h.s.Read(c, Blocking)
	must(h.t, err)
	var scan row.Scan
	for visible := row.Visible(ps, c, true, &scan); ; {
		p, err := visible.Next()
		must(h.t, err)
		if p == nil {
			break
		}
		rowLines(h.t, h.def, p, func(*row.Row) {})
	}
	must(h.t, h.s.Finish(ps, nil))
	if scan.Matched != wantJobs {
		h.t.Fatalf("%s: the query finds %d jobs, want %d", h.name, scan.Matched, wantJobs)
	}

	time.Sleep(100 * time.Millisecond) // less than the period of the flusher, which the query must wake
	synctest.Wait()
	return int(h.counters().IndexEntries.Load() - before)
}

// TestIndexQueryCostDoesNotGrowWithFinishedJobs queries the open jobs after every 100 that finish. With 1,000 open
// jobs, each flush leaves as many entries that become stale.
func TestIndexQueryCostDoesNotGrowWithFinishedJobs(t *testing.T) {
	const entriesMax, perQuery = 5000, 100
	ages := []int{10_000, 120_000}
	if testing.Short() {
		ages = []int{5000, 15_000}
	}

	for _, openJobs := range []int{10, 1000} {
		synctest.Test(t, func(t *testing.T) {
			h := newJobTable(t, jobLayouts()[0], 0, nil)
			h.set(0, openJobs, jobOpen)

			finished := 0
			for _, age := range ages {
				var entries []int
				for ; finished < age; finished += perQuery {
					h.set(finished+openJobs, perQuery, jobOpen)
					h.set(finished, perQuery, jobDone)
					entries = append(entries, h.query(openJobs))
				}

				stats, most := h.s.Stats(), slices.Max(entries)
				t.Logf("%d open and %d finished jobs: up to %d entries per query, after %d flushes and %d compactions",
					openJobs, age, most, stats.Flushes.Load(), stats.Compactions.Load())
				if most > entriesMax {
					t.Errorf("a query follows %d entries, want at most %d", most, entriesMax)
				}
			}

			stats, stale := h.s.Stats(), h.counters().ObsoleteIndexEntries.Load()
			if flushes := stats.Flushes.Load(); flushes*rewriteOverheadRows > stale {
				t.Errorf("%d stale entries have caused %d flushes", stale, flushes)
			}
		})
	}
}

// TestSmallFlushesAreMergedInTiers checks the cost that follows from the flushes that reads cause. If each merge took
// all earlier rows along, compactions would write them 14 times or more.
func TestSmallFlushesAreMergedInTiers(t *testing.T) {
	const (
		flushes          = 80
		flushRows        = 200
		amplificationMax = 8
	)

	for _, strategy := range []string{"SizeTiered", "Leveled", "TimeWindow"} {
		synctest.Test(t, func(t *testing.T) {
			h := newJobTable(t, jobLayouts()[0], 0, map[string]string{"class": strategy + "CompactionStrategy"})
			for i := range flushes {
				h.set(i*flushRows, flushRows, jobDone)
				h.flush()
				h.query(0)
			}

			amplification := float64(h.s.Stats().CompactedData.Load())
			files, err := h.s.table(h.def.ID).acquireFiles(anyFile)
			must(t, err)
			amplification /= float64(dataBytesOf(files))
			h.s.table(h.def.ID).releaseFiles(files)

			t.Logf("%s: %d SSTables, and each row was compacted %.1f times", strategy, len(files), amplification)
			if amplification > amplificationMax {
				t.Errorf("want at most %d times", amplificationMax)
			}
		})
	}
}

// TestFlushLeavesNoOverwrittenEntries needs no query to have wasted anything.
func TestFlushLeavesNoOverwrittenEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newJobTable(t, jobLayouts()[0], 0, nil)
		h.set(0, 500, jobOpen)
		h.set(10, 490, jobDone)
		h.flush()

		if missing := h.s.Indexes()[0].Missing; missing > 0 {
			t.Errorf("%d SSTables have no entries after the flush", missing)
		}
		if entries := h.query(10); entries != 10 {
			t.Errorf("the query follows %d entries, want 10", entries)
		}
	})
}

// TestWastedReadsPayForRewrite finishes jobs whose entries are in an old SSTable. The reads must first have wasted as
// many lookups as that SSTable has rows.
func TestWastedReadsPayForRewrite(t *testing.T) {
	const (
		jobs         = 2000
		staleJobs    = 200
		openJobs     = 10
		overheadRows = 100
	)
	// Leveled compaction would merge the two SSTables by itself.
	strategies := []string{"SizeTiered", "TimeWindow", "Unified"}

	for i, layout := range jobLayouts() {
		for _, isFlushed := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				class := strategies[i%len(strategies)] + "CompactionStrategy"
				h := newJobTable(t, layout, overheadRows, map[string]string{"class": class})
				h.set(0, jobs, jobDone)
				h.set(0, staleJobs+openJobs, jobOpen)
				h.flush()
				h.set(0, staleJobs, jobDone)
				if isFlushed {
					h.flush()
				}

				var entries []int
				for range 20 {
					entries = append(entries, h.query(openJobs))
				}

				slowQueries := slices.Index(entries, openJobs)
				wasted := slowQueries * staleJobs
				if wasted < jobs || wasted > jobs*3/2 || h.s.Stats().Compactions.Load() != 1 {
					t.Errorf("%s, flushed %t: %d compactions, and the queries follow %v entries", layout.name,
						isFlushed, h.s.Stats().Compactions.Load(), entries)
				}
			})
		}
	}
}

// TestStaleEntriesRespectDisabledCompaction disables it with the table's option, and with ctl.
func TestStaleEntriesRespectDisabledCompaction(t *testing.T) {
	for _, byOption := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			h := newJobTable(t, jobLayouts()[0], 1, map[string]string{"enabled": fmt.Sprint(!byOption)})
			h.s.Compactor.SetEnabled(h.def.ID, byOption)
			h.set(0, 200, jobOpen)
			h.flush()
			h.set(10, 190, jobDone)

			for range 30 {
				h.query(10)
			}
			if stats := h.s.Stats(); stats.Flushes.Load() != 1 || stats.Compactions.Load() != 0 {
				t.Errorf("%d flushes and %d compactions, want 1 and 0", stats.Flushes.Load(), stats.Compactions.Load())
			}

			h.s.Compactor.OverrideDisabled(h.def.ID)
			h.s.Compactor.SetEnabled(h.def.ID, true)
			for range 30 {
				h.query(10)
			}
			if entries := h.query(10); entries != 10 {
				t.Errorf("with compaction enabled, the query follows %d entries, want 10", entries)
			}
		})
	}
}

// TestCurrentEntriesCauseNoRewrite has reads that discard all rows because of another predicate, and reads that find
// more rows than they discard. A rewrite would help neither much.
func TestCurrentEntriesCauseNoRewrite(t *testing.T) {
	for _, layout := range jobLayouts() {
		synctest.Test(t, func(t *testing.T) {
			h := newJobTable(t, layout, 1, nil)
			h.set(0, 200, jobOpen)
			h.flush()
			h.set(0, 50, jobDone)

			for range 30 {
				h.query(150)
				h.query(0, row.Predicate{Column: h.def.Column("other"), Values: [][]byte{number(1)}})
			}
			if stats := h.s.Stats(); stats.Flushes.Load() != 1 || stats.Compactions.Load() != 0 {
				t.Errorf("%s: %d flushes and %d compactions, want 1 and 0", layout.name, stats.Flushes.Load(),
					stats.Compactions.Load())
			}
		})
	}
}
