package store

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/elastic"
	"helenus/internal/vfs/vfstest"
)

// filesOf returns the files that have these descriptors.
func filesOf(s *Store) string { return fmt.Sprint(s.Tables()[0].Files, s.Tables()[1].Files) }

// TestFlushPeriod: memtable_flush_period_in_ms.
func TestFlushPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, def := openTiny(t, vfstest.NewMem(), func(o *Options) { o.Now = time.Now })
		defer s.Close()
		often, other := *def, definition(t, 1, 0)
		often.Options.MemtableFlushPeriodMillis = 5000
		must(t, s.SetSchema(schemaOf(&often, other), 2))
		must(t, put(t, s, &often, 1, 1))
		must(t, put(t, s, other, 1, 1))
		time.Sleep(4500 * time.Millisecond)
		early := filesOf(s)
		time.Sleep(2 * time.Second)
		if late := filesOf(s); early != "0 0" || late != "1 0" {
			t.Errorf("after 4.5 seconds %s files, after 6.5 %s", early, late)
		}
	})
}

// TestFlushBySize: above the memtables' limit the largest goes to disk, above the
// log's those that hold back its oldest part.
func TestFlushBySize(t *testing.T) {
	for _, tt := range []struct {
		name          string
		memory, log   int64
		first, second int // rows of the tables
		want          string
	}{
		{"memory", 300 << 10, 1 << 30, 1, 1500, "0 1"},
		{"log", 64 << 20, 100 << 10, 1, 400, "1 1"},
		{"neither", 64 << 20, 1 << 30, 1, 1500, "0 0"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, old := openTiny(t, vfstest.NewMem(), func(o *Options) {
					o.Now = time.Now
					o.MemtableBytes = tt.memory
					o.LogBytesMax = tt.log
				})
				defer s.Close()
				busy := definition(t, 1, 0)
				must(t, s.SetSchema(schemaOf(old, busy), 2))
				fill := func(def *schema.Table, rows int) {
					for n := 0; n < rows && s.Tables()[1].Files == 0; n++ {
						must(t, put(t, s, def, n, n))
						synctest.Wait()
					}
				}
				fill(old, tt.first)
				fill(busy, tt.second)
				time.Sleep(2 * time.Second)
				if got := filesOf(s); got != tt.want {
					t.Errorf("files: %s, want %s", got, tt.want)
				}
				if s.MemoryBytes() > tt.memory || s.LogBytes() > tt.log {
					t.Errorf("%d bytes of memory, limit %d; %d bytes of log, limit %d", s.MemoryBytes(), tt.memory,
						s.LogBytes(), tt.log)
				}
			})
		})
	}
}

// A few rows in each of many tables fit in the memtable limit of a node with a memory_limit of 512 MiB.
func TestManySmallTablesCauseNoFlush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, first := openTiny(t, vfstest.NewMem(), func(o *Options) {
			o.Now = time.Now
			o.MemtableBytes = 64 << 20
			o.LogBytesMax = 1 << 30
		})
		defer s.Close()
		defs := []*schema.Table{first}
		for i := 1; i < 2000; i++ {
			def := *first
			def.Name = fmt.Sprint("many", i)
			def.ID[14] = byte(i>>8) + 1
			def.ID[15] = byte(i)
			defs = append(defs, &def)
		}
		must(t, s.SetSchema(schemaOf(defs...), 2))
		for _, def := range defs {
			for key := range 3 {
				must(t, put(t, s, def, key, key))
			}
		}
		time.Sleep(2 * time.Second)
		t.Logf("the memtables have %d bytes", s.MemoryBytes())
		if n := s.stats.Flushes.Load(); n != 0 {
			t.Errorf("%d flushes", n)
		}
	})
}

// slowThreads makes each piece of elastic work take a second.
type slowThreads struct{ lastNice atomic.Int32 }

func (*slowThreads) CPUTime(elastic.ThreadID) time.Duration { return 0 }
func (*slowThreads) Yield()                                 {}

func (s *slowThreads) Run(nice int, work func(elastic.ThreadID)) {
	s.lastNice.Store(int32(nice))
	time.Sleep(time.Second)
	work(0)
}

// TestSaturatingWrites fills several tables faster than they can be flushed, so that the flusher never rests.
func TestSaturatingWrites(t *testing.T) {
	for _, tt := range []struct {
		name         string
		logBytes     int64
		periodMillis int32
		compacts     bool
	}{
		{name: "the log's limit applies", logBytes: 1 << 20},
		{name: "the flush period applies", periodMillis: 3000},
		{name: "compactions start", compacts: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				threads := &slowThreads{}
				s, def := openTiny(t, vfstest.NewMem(), func(o *Options) {
					o.Now = time.Now
					o.MemtableBytes = 300 << 10
					o.LogBytesMax = tt.logBytes
					o.Scheduler, o.ManualCompaction = elastic.New(threads, 2, 2), !tt.compacts
				})
				defer s.Close()
				defs := []*schema.Table{new(*def)}
				defs[0].Options.MemtableFlushPeriodMillis = tt.periodMillis
				for i := range 5 {
					busy := *def
					busy.Name, busy.ID[14] = fmt.Sprint(def.Name, i), byte(i+1)
					defs = append(defs, &busy)
				}
				must(t, s.SetSchema(schemaOf(defs...), 2))
				must(t, put(t, s, defs[0], 1, 1))
				for n := 0; s.stats.Flushes.Load() < 30; n++ {
					must(t, put(t, s, defs[1+n%5], n, n))
					time.Sleep(time.Millisecond)
				}
				if tt.compacts {
					if s.stats.Compactions.Load() == 0 {
						t.Error("no compaction has run")
					}
					return
				}
				if s.table(def.ID).flushes.Load() == 0 {
					t.Errorf("the other table was not flushed; the log has %d bytes", s.LogBytes())
				}
				if nice := threads.lastNice.Load(); nice != 0 {
					t.Errorf("writers wait for a flush with nice %d", nice)
				}
			})
		})
	}
}

// TestScanPinsMemtable checks that a flushed memtable which a scan keeps in memory does not cause a flush per write.
func TestScanPinsMemtable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, def := openTiny(t, vfstest.NewMem(), func(o *Options) {
			o.Now = time.Now
			o.MemtableBytes = 1 << 20
			o.LogBytesMax = 1 << 30
		})
		defer s.Close()
		defer s.table(def.ID).acquireVersion().release()
		writesUntil := func(flushes uint64) (n int) {
			for ; s.stats.Flushes.Load() < flushes; n++ {
				must(t, put(t, s, def, n, n))
				time.Sleep(time.Millisecond)
			}
			return n
		}
		if first, second := writesUntil(1), writesUntil(2); second < first/4 {
			t.Errorf("the first flush had %d rows, and the second %d", first, second)
		}
	})
}
