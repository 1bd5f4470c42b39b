package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
)

// chargedOwner charges virtual time for each completed write, in place of the CPU time of applying it.
type chargedOwner struct{ sync.WaitGroup }

const applyCost = 5 * time.Microsecond

func (o *chargedOwner) WriteDone(w *PendingWrite) {
	if w.Err != nil {
		panic(w.Err)
	}
	time.Sleep(applyCost)
	o.Done()
}

func withWorkers(workers int) func(*Options) {
	return func(o *Options) {
		o.Workers = workers
		o.Now = time.Now
		o.MemtableBytes = 64 << 20
		o.LogBytesMax = 1 << 30
		o.CommitLog.SegmentSize, o.CommitLog.BufferSize = 4<<20, 2<<20
	}
}

// TestThroughputGrowsWithWorkers simulates a node with any number of cores: virtual time passes on all workers at once.
func TestThroughputGrowsWithWorkers(t *testing.T) {
	const writes = 2048
	var mutations [][]byte
	for i := range writes {
		text := fmt.Sprintf("partition %d\nrow a,1 live=1 v=1@1", i)
		mutations = append(mutations, mutate(t, []*schema.Table{definition(t, 0, 864000)}, text))
	}
	for _, workers := range []int{1, 4, 16, 32} {
		synctest.Test(t, func(t *testing.T) {
			s, def := openTiny(t, vfstest.NewMem(), func(o *Options) {
				withWorkers(workers)(o)
				o.CommitLog.GroupWindow = time.Microsecond // all writes share one sync
			})
			defer s.Close()
			// A part goes only to an idle worker. If one had yet to start, its part would run before the others.
			synctest.Wait()
			var owner chargedOwner
			owner.Add(writes)
			began := time.Now()
			for _, m := range mutations {
				s.Apply(&PendingWrite{Mutation: m, Plain: true, Owner: &owner})
			}
			// This sync shares the writes' batch, and must complete after all of them.
			synced := make(syncWaiter, 1)
			must(t, s.log.Sync(synced))
			must(t, <-synced)
			took := time.Since(began)
			owner.Wait()
			if time.Since(began) != took {
				t.Error("a sync completed before the writes that precede it")
			}
			speedup := float64(writes*applyCost) / float64(took)
			t.Logf("%2d workers: %7.0f writes per virtual second, %.1f times one worker", workers,
				writes/took.Seconds(), speedup)
			if speedup < 0.65*float64(workers) {
				t.Errorf("%d workers are only %.1f times as fast as one", workers, speedup)
			}
			if n := len(values(t, s, def)); n != writes {
				t.Errorf("%d of %d writes are visible", n, writes)
			}
		})
	}
}

type syncWaiter chan error

func (w syncWaiter) Synced(err error) { w <- err }

// slowFlushes makes writing an SSTable take a virtual second, and records how many were written at once.
type slowFlushes struct {
	elastic.OS
	mu            sync.Mutex
	running, most int
	total         atomic.Int32
}

func (f *slowFlushes) scheduler() *elastic.Scheduler { return elastic.New(f, 1, 1) }

func (f *slowFlushes) Run(_ int, work func(elastic.ThreadID)) {
	f.mu.Lock()
	f.running++
	f.most = max(f.most, f.running)
	f.mu.Unlock()
	f.total.Add(1)
	time.Sleep(time.Second)
	work(0)
	f.mu.Lock()
	f.running--
	f.mu.Unlock()
}

// TestFlushInParts checks that a flush is divided only while it cannot keep up with the writes.
func TestFlushInParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var flushes slowFlushes
		fs := vfstest.NewMem()
		change := func(o *Options) {
			withWorkers(16)(o)
			o.Scheduler, o.FlushPartBytes = flushes.scheduler(), 1
		}
		s, def := openTiny(t, fs, change)
		keys := 0
		write := func(n int) {
			for range n {
				keys++
				must(t, put(t, s, def, keys, keys))
			}
		}
		write(100)
		var files []string
		for _, meanwhile := range []int{100, 100, 1, 1} {
			done := make(chan error)
			go func() { done <- s.Flush(t.Context(), def.ID) }()
			synctest.Wait()
			write(meanwhile)
			must(t, <-done)
			files = append(files, fmt.Sprint(flushes.total.Swap(0)))
		}
		if got := strings.Join(files, " "); got != "1 3 4 1" || flushes.most != 4 {
			t.Errorf("the flushes had %s parts, at most %d at once", got, flushes.most)
		}
		before := len(values(t, s, def))
		must(t, s.Close())
		s, def = openTiny(t, fs, change)
		defer s.Close()
		if after := len(values(t, s, def)); before != keys || after != keys {
			t.Errorf("%d of %d partitions are visible, and %d after a restart", before, keys, after)
		}
	})
}

// TestLargeFlushIsCutIntoShards also checks that a flush of less than a shard stays whole.
func TestLargeFlushIsCutIntoShards(t *testing.T) {
	for keys, want := range map[int]int{10: 1, 100: 4, 2000: 8} {
		s, def := openTiny(t, vfstest.NewMem(), func(o *Options) {
			o.ManualCompaction = true
			o.MemtableBytes, o.LogBytesMax = 64<<20, 1<<30
			o.ShardBytes, o.FlushPartBytes = 64<<10, 1
		})
		for key := range keys {
			text := fmt.Sprintf("partition %d\nrow a,1 v=1@1 w=%s@1", key, strings.Repeat("w", 1000))
			must(t, <-apply(s, mutate(t, []*schema.Table{def}, text)).done)
		}
		must(t, s.Flush(t.Context(), def.ID))
		if got := s.Tables()[0].Files; got != want || len(values(t, s, def)) != keys {
			t.Errorf("%d partitions are in %d SSTables, want %d", keys, got, want)
		}
		must(t, s.Close())
	}
}

// niceRecorder records the highest nice value with which work has run.
type niceRecorder struct {
	elastic.OS
	mu      sync.Mutex
	highest int
}

func (r *niceRecorder) Run(nice int, work func(elastic.ThreadID)) {
	r.mu.Lock()
	r.highest = max(r.highest, nice)
	r.mu.Unlock()
	work(0)
}

// TestUrgentCompactionHasNoSlowPart checks that a backlog raises the priority of everything that a compaction waits for.
func TestUrgentCompactionHasNoSlowPart(t *testing.T) {
	threads := &niceRecorder{}
	o := tiny(vfstest.NewMem(), commitlog.Group, rand.New(rand.NewPCG(1, 1)))
	o.ManualCompaction = true
	o.manualIndexing = true
	o.Scheduler = elastic.New(threads, 1, 1)
	def := definition(t, 0, 864000)
	def.Indexes = testIndexes[:1]
	def = def.Finish()
	s, err := Open(o, schemaOf(def), 1)
	must(t, err)
	defer s.Close()

	for key := range 2 {
		must(t, put(t, s, def, key, 1))
		must(t, s.Flush(t.Context(), def.ID))
	}

	threads.highest = 0
	o.Scheduler.SetBacklog(elastic.Compaction, backlogMax)
	must(t, s.Compact(t.Context(), def.ID))
	if !hasEntries(t, s, def.ID) {
		t.Fatal("the output has no index entries")
	}
	if threads.highest > 0 {
		t.Errorf("a part of the compaction ran with nice %d", threads.highest)
	}
}

func TestTablesFlushSideBySide(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var flushes slowFlushes
		s, first := openTiny(t, vfstest.NewMem(), func(o *Options) {
			withWorkers(16)(o)
			o.Scheduler, o.MemtableBytes = flushes.scheduler(), 1<<20
		})
		defer s.Close()
		second := definition(t, 1, 0)
		must(t, s.SetSchema(schemaOf(first, second), 2))
		for key := 0; !s.memory.isOverLimit(); key++ {
			must(t, put(t, s, first, key, 1))
			must(t, put(t, s, second, key, 1))
		}
		time.Sleep(1500 * time.Millisecond)
		if got := filesOf(s); got != "1 1" {
			t.Errorf("after the time of one flush, the tables have %s SSTables", got)
		}
	})
}

// TestReadTakesNoTableLock would hang if reads or writes needed the table's mutex.
func TestReadTakesNoTableLock(t *testing.T) {
	s, def := openTiny(t, vfstest.NewMem(), withWorkers(1))
	defer s.Close()
	s.table(def.ID).mu.Lock()
	defer s.table(def.ID).mu.Unlock()
	must(t, put(t, s, def, 1, 1))
	if got := values(t, s, def); len(got) != 1 {
		t.Errorf("read %v", got)
	}
}

// The limit follows from the number of workers unless it is given.
func TestTablesShareFlushThreads(t *testing.T) {
	for given, want := range map[int]int{0: 4, 2: 2} {
		synctest.Test(t, func(t *testing.T) {
			var flushes slowFlushes
			s, first := openTiny(t, vfstest.NewMem(), func(o *Options) {
				withWorkers(16)(o)
				o.Scheduler = flushes.scheduler()
				o.FlushPartBytes = 1
				o.FlushThreads = given
			})
			defer s.Close()
			second := definition(t, 1, 0)
			must(t, s.SetSchema(schemaOf(first, second), 2))
			done := make(chan error)
			for _, def := range []*schema.Table{first, second} {
				for key := range 100 {
					must(t, put(t, s, def, key, 1))
				}
				s.table(def.ID).flushParts = 4
				go func() { done <- s.Flush(t.Context(), def.ID) }()
			}
			must(t, errors.Join(<-done, <-done))
			if got := filesOf(s); got != "4 4" || flushes.most != want {
				t.Errorf("the tables have %s SSTables, of which %d were written at once", got, flushes.most)
			}
		})
	}
}
