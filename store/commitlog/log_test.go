package commitlog_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/elastic"

	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
)

func TestManyWriters(t *testing.T) {
	mem := vfstest.NewMem()
	opts := tiny(commitlog.Group)
	opts.SegmentSize, opts.BufferSize = 64<<10, 8<<10
	l := open(t, mem, opts)
	var wg sync.WaitGroup
	for g := range 32 {
		wg.Go(func() {
			for i := range 100 {
				w := newWaiter()
				if _, err := l.Append([]commitlog.TableID{table(g)}, w, fmt.Appendf(nil, "%d/%d", g, i)); err != nil {
					t.Error(err)
					return
				}
				if err := w.wait(); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	s := l.Stats()
	if s.Waiting != 0 || s.Appends != 3200 || s.Syncs > 3200 {
		t.Fatalf("stats = %+v, want no waiters, 3200 appends and at most as many syncs", s)
	}
	must(t, l.Close())
	l, all, _, err := replay(mem.CrashNone(), opts)
	must(t, err)
	must(t, l.Close())
	next := map[string]int{}
	for _, g := range all {
		writer, i, _ := strings.Cut(g.payload, "/")
		if fmt.Sprint(next[writer]) != i {
			t.Fatalf("writer %s: record %s, expected %d", writer, i, next[writer])
		}
		next[writer]++
	}
	if len(all) != 3200 {
		t.Fatalf("%d records", len(all))
	}
}

func TestWaitersAreBatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var calls []int
		opts := commitlog.Options{GroupWindow: time.Millisecond, SegmentSize: 64 << 10,
			OnSynced: func(ws []commitlog.Waiter, err error) { calls = append(calls, len(ws)) }}
		l := open(t, vfstest.NewMem(), opts)
		for _, n := range []int{3, 1, 50} {
			for range n {
				_, err := l.Append([]commitlog.TableID{table(1)}, newWaiter(), []byte("x"))
				must(t, err)
			}
			time.Sleep(2 * time.Millisecond)
			synctest.Wait()
		}
		must(t, l.Close())
		if !slices.Equal(calls, []int{3, 1, 50}) {
			t.Fatalf("waiters per OnSynced call = %v, want [3 1 50]", calls)
		}
	})
}

// TestSyncsGiveWayToReads appends a record per millisecond for a second, beside reads of different durations.
func TestSyncsGiveWayToReads(t *testing.T) {
	for read, want := range map[time.Duration]uint64{
		100 * time.Microsecond: 1000,
		2 * time.Millisecond:   500,
		50 * time.Millisecond:  333,
	} {
		synctest.Test(t, func(t *testing.T) {
			scheduler := elastic.New(nil, 1, 1)
			l := open(t, vfstest.NewMem(), commitlog.Options{SyncInterval: scheduler.SyncInterval})
			countSyncs := func(noteReads bool) uint64 {
				before := l.Stats().Syncs
				for range 1000 {
					if noteReads {
						scheduler.NoteRead(read)
					}
					_, err := l.Append([]commitlog.TableID{table(1)}, newWaiter(), []byte("x"))
					must(t, err)
					time.Sleep(time.Millisecond)
					synctest.Wait()

					if waiting := l.Stats().Waiting; waiting > 3 {
						t.Fatalf("the records of %d ms are waiting", waiting)
					}
				}
				return l.Stats().Syncs - before
			}

			if got := countSyncs(true); got < want-2 || got > want+2 {
				t.Errorf("%d syncs beside reads of %v, want %d", got, read, want)
			}
			time.Sleep(time.Second)
			if got := countSyncs(false); got != 1000 {
				t.Errorf("%d syncs on an idle disk, want one for each record", got)
			}
			must(t, l.Close())
		})
	}
}

func TestCallbackMayAppend(t *testing.T) {
	var l *commitlog.Log
	left, done := 2000, make(chan struct{})
	opts := tiny(commitlog.Batch)
	opts.OnSynced = func(ws []commitlog.Waiter, err error) {
		for _, w := range ws {
			if left--; left == 0 {
				close(done)
			}
			if left >= 10 {
				if _, err := l.Append([]commitlog.TableID{table(1)}, w, make([]byte, 1000)); err != nil {
					t.Error(err)
				}
			}
		}
	}
	l = open(t, vfstest.NewMem(), opts)
	for range 10 {
		_, err := l.Append([]commitlog.TableID{table(1)}, newWaiter(), make([]byte, 1000))
		must(t, err)
	}
	<-done
	must(t, l.Close())
}

func TestPeriodic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem()
		opts := commitlog.Options{Mode: commitlog.Periodic, Period: time.Second, SegmentSize: 64 << 10}
		hang := make(chan struct{})
		var hung atomic.Bool
		fsys := vfstest.NewFaulty(mem, func(op vfstest.Op) vfstest.Fault {
			if op.Kind == vfstest.OpSync && hung.Load() {
				<-hang
			}
			return vfstest.Fault{}
		})
		l := open(t, fsys, opts)
		appendOne := func() *waiter {
			w := newWaiter()
			_, err := l.Append([]commitlog.TableID{table(1)}, w, []byte("x"))
			must(t, err)
			if w.calls != 1 {
				t.Fatal("not acknowledged when Append returned")
			}
			return w
		}
		appendOne()
		if l.Synced() != (commitlog.Position{}) {
			t.Fatal("synced too early")
		}
		time.Sleep(1100 * time.Millisecond)
		if l.Synced() != l.Appended() {
			t.Fatal("not synced after the period")
		}
		hung.Store(true)
		appendOne()
		time.Sleep(1400 * time.Millisecond)
		appendOne() // the sync is blocked, but not yet overdue
		time.Sleep(200 * time.Millisecond)
		began := time.Now()
		go func() {
			time.Sleep(3 * time.Second)
			hung.Store(false)
			close(hang)
		}()
		appendOne()
		if stalled := time.Since(began); stalled != 3*time.Second {
			t.Fatalf("stalled for %s", stalled)
		}
		must(t, l.Close())
	})
}

func TestAppendBackpressure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hang := make(chan struct{})
		var armed atomic.Bool
		fsys := vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
			if op.Kind == vfstest.OpSync && armed.Load() {
				<-hang
			}
			return vfstest.Fault{}
		})
		opts := commitlog.Options{SegmentSize: 1 << 20, BufferSize: 16 << 10}
		l := open(t, fsys, opts)
		armed.Store(true)
		var appended atomic.Int64
		go func() {
			for range 200 {
				if _, err := l.Append([]commitlog.TableID{table(1)}, nil, make([]byte, 1000)); err != nil {
					t.Error(err)
				}
				appended.Add(1)
			}
		}()
		synctest.Wait()
		if n := appended.Load(); n >= 100 || n < 20 || l.Stats().BufferedBytes > 4*opts.BufferSize {
			t.Fatalf("%d appended, %+v", appended.Load(), l.Stats())
		}
		close(hang)
		synctest.Wait()
		if appended.Load() != 200 {
			t.Fatalf("%d appended", appended.Load())
		}
		must(t, l.Close())
	})
}

// TestFailureIsFinal checks that every waiter gets a sync error exactly once and that the sync is not retried.
func TestFailureIsFinal(t *testing.T) {
	for _, kind := range []vfstest.OpKind{vfstest.OpSync, vfstest.OpWrite, vfstest.OpCreate, vfstest.OpSyncDir, vfstest.OpPreallocate} {
		t.Run(string(kind), func(t *testing.T) {
			var mu sync.Mutex
			failed, after := 0, 0
			armed := false
			fsys := vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
				mu.Lock()
				defer mu.Unlock()
				if failed > 0 && op.Mutates() {
					after++
				}
				if armed && op.Kind == kind {
					failed++
					return vfstest.Fault{Err: syscall.EIO}
				}
				return vfstest.Fault{}
			})
			l := open(t, fsys, tiny(commitlog.Batch))
			mu.Lock()
			armed = true
			mu.Unlock()
			var ws []*waiter
			var appendErr error
			for len(ws) < 1000 && appendErr == nil {
				w := newWaiter()
				if _, appendErr = l.Append([]commitlog.TableID{table(1)}, w, make([]byte, 700)); appendErr == nil {
					ws = append(ws, w)
				}
			}
			if !errors.Is(appendErr, syscall.EIO) || !errors.Is(l.Err(), syscall.EIO) {
				t.Fatal(appendErr, l.Err())
			}
			for i, w := range ws {
				if err := w.wait(); !errors.Is(err, syscall.EIO) {
					t.Fatalf("waiter %d: %v", i, err)
				}
			}
			if err := l.Sync(newWaiter()); !errors.Is(err, syscall.EIO) {
				t.Fatal(err)
			}
			if err := l.DiscardSync(table(1), commitlog.Position{}); !errors.Is(err, syscall.EIO) {
				t.Fatal(err)
			}
			if err := l.Close(); !errors.Is(err, syscall.EIO) {
				t.Fatal(err)
			}
			for i, w := range ws {
				if w.calls != 1 {
					t.Fatalf("waiter %d was called %d times", i, w.calls)
				}
			}
			if failed != 1 || after != 0 {
				t.Fatalf("%d failures, %d operations afterwards", failed, after)
			}
		})
	}
}

// TestStalled checks that appends fail while the next segment cannot be allocated, and that those records are never
// replayed. The log must then recover by itself and honor markers.
func TestStalled(t *testing.T) {
	for _, kind := range []vfstest.OpKind{vfstest.OpCreate, vfstest.OpPreallocate} {
		synctest.Test(t, func(t *testing.T) {
			mem := vfstest.NewMem()
			var full atomic.Bool
			fsys := vfstest.NewFaulty(mem, func(op vfstest.Op) vfstest.Fault {
				if full.Load() && op.Kind == kind {
					return vfstest.Fault{Err: syscall.ENOSPC}
				}
				return vfstest.Fault{}
			})
			opts := tiny(commitlog.Group)
			opts.GroupWindow = time.Millisecond
			l := open(t, fsys, opts)
			put := func(text string) (commitlog.Position, error) {
				w := newWaiter()
				pos, err := l.Append([]commitlog.TableID{table(1)}, w, []byte(text+strings.Repeat(".", 900)))
				if err == nil {
					err = w.wait()
				}
				return pos, err
			}
			full.Store(false)
			first, err := put("kept 0")
			must(t, err)
			full.Store(true)
			var stalled *commitlog.StalledError
			var want []string
			for i := range 10 {
				text := fmt.Sprintf("record %d.", i)
				if _, err = put(text); err != nil {
					break
				}
				want = append(want, text)
			}
			if !errors.As(err, &stalled) || l.Err() != nil || l.Stalled() == nil {
				t.Fatalf("append error = %v, Err = %v, Stalled = %v, want a stall error and a log that is stalled but "+
					"has not failed", err, l.Err(), l.Stalled())
			}
			if err := l.DiscardSync(table(1), first); !errors.As(err, &stalled) {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Second)
			full.Store(false)
			time.Sleep(2 * time.Second)
			_, err = put("later")
			must(t, err)
			must(t, l.DiscardSync(table(1), first))
			must(t, l.Close())
			_, all, stats, err := scan(mem.CrashNone(), opts)
			must(t, err)
			for i, text := range append(want, "later.") {
				if i >= len(all) || !strings.HasPrefix(all[i].payload, text) {
					t.Fatalf("no %q at place %d of %d", text, i, len(all))
				}
			}
			if len(all) != len(want)+1 || len(want) < 2 || len(stats.Corruptions) > 0 {
				t.Fatalf("%d records, %v", len(all), stats.Corruptions)
			}
		})
	}
}

func TestLimits(t *testing.T) {
	l, err := commitlog.Open(vfstest.NewMem(), dir, tiny(commitlog.Batch))
	must(t, err)
	tables := []commitlog.TableID{table(1)}
	if _, err := l.Append(tables, nil, []byte("x")); !errors.Is(err, commitlog.ErrNotReplayed) {
		t.Fatal(err)
	}
	_, err = l.Replay(ignore)
	must(t, err)
	if _, err := l.Replay(ignore); err == nil {
		t.Fatal("replayed twice")
	}
	var large *commitlog.TooLargeError
	if _, err := l.Append(tables, nil, make([]byte, 2500), make([]byte, 61)); !errors.As(err, &large) ||
		*large != (commitlog.TooLargeError{Size: 2561, Limit: 2560}) {
		t.Fatal(err)
	}
	if _, err := l.Append(make([]commitlog.TableID, 100), nil, make([]byte, 2000)); !errors.As(err, &large) {
		t.Fatal(err)
	}
	for range 5 {
		_, err = l.Append(tables, nil, make([]byte, 2048))
		must(t, err)
	}
	if err := l.Discard(table(1), commitlog.Position{Segment: 99}, nil); err == nil {
		t.Fatal("discarded the future")
	}
	must(t, l.Close())
	if _, err := l.Append(tables, nil, nil); !errors.Is(err, commitlog.ErrClosed) {
		t.Fatal(err)
	}
	if err := l.Close(); !errors.Is(err, commitlog.ErrClosed) {
		t.Fatal(err)
	}
	for _, o := range []commitlog.Options{{Mode: 9}, {BlockSize: 100}, {BlockSize: 1 << 16}, {SegmentSize: 4096},
		{SegmentSize: 1<<20 + 1}, {SegmentSize: 1 << 31}, {Period: -1}} {
		if _, err := commitlog.Open(vfstest.NewMem(), dir, o); err == nil {
			t.Errorf("accepted %+v", o)
		}
	}
}

// TestRecordOfSeveralTables checks that a record is replayed whole as long as one of its tables needs it.
func TestRecordOfSeveralTables(t *testing.T) {
	mem, opts := vfstest.NewMem(), tiny(commitlog.Batch)
	l := open(t, mem, opts)
	both := []commitlog.TableID{table(1), table(2)}
	first, err := l.Append(both, nil, []byte("first"))
	must(t, err)
	_, err = l.Append(both, nil, []byte("second"))
	must(t, err)
	must(t, l.DiscardSync(table(1), first))
	must(t, l.Close())
	l, all, stats, err := replay(mem, opts)
	must(t, err)
	if len(all) != 2 || !slices.Equal(all[0].needed, both[1:]) || !slices.Equal(all[1].needed, both) {
		t.Fatalf("replayed records = %+v, want 2, the first needed by the second table only and the other by both", all)
	}
	must(t, l.DiscardSync(table(2), first))
	must(t, l.Close())
	l, all, stats, err = replay(mem, opts)
	must(t, err)
	must(t, l.Close())
	if len(all) != 1 || all[0].payload != "second" || stats.Covered != 1 || stats.Markers != 2 {
		t.Fatalf(`replayed records = %+v with stats %+v, want only "second", Covered 1 and Markers 2`, all, stats)
	}
}

// TestSpaceIsReused checks that discards bound the size of the directory, and that the tables with the oldest data are
// proposed for flushing.
func TestSpaceIsReused(t *testing.T) {
	mem, opts := vfstest.NewMem(), tiny(commitlog.Batch)
	l := open(t, mem, opts)
	old, err := l.Append([]commitlog.TableID{table(1)}, nil, []byte("old"))
	must(t, err)
	for i := range 400 {
		pos, err := l.Append([]commitlog.TableID{table(2)}, nil, make([]byte, 700))
		must(t, err)
		must(t, l.Discard(table(2), pos, nil))
		if i == 100 {
			if l.TotalSize() < 20*4096 {
				t.Fatalf("total size %d although the oldest segment is needed", l.TotalSize())
			}
			tables, last := l.OldestDirty()
			if !slices.Equal(tables, []commitlog.TableID{table(1)}) || last != old {
				t.Fatalf("OldestDirty = %v, %v, want table 1 and %v", tables, last, old)
			}
			must(t, l.Discard(table(1), old, nil))
		}
	}
	if l.TotalSize() > 3*4096 {
		t.Fatalf("total size %d, nothing is dirty", l.TotalSize())
	}
	if tables, _ := l.OldestDirty(); len(tables) != 0 {
		t.Fatalf("OldestDirty after discarding everything = %v, want no tables", tables)
	}
	must(t, l.Close())
	names, err := mem.List(dir)
	must(t, err)
	if len(names) > 6 {
		t.Fatalf("%d files: %v", len(names), names)
	}
	opts.SegmentSize = 8192 // files of the previous size are removed
	l = open(t, mem, opts)
	for range 40 {
		_, err := l.Append([]commitlog.TableID{table(2)}, nil, make([]byte, 3000))
		must(t, err)
		must(t, l.Discard(table(2), l.Appended(), nil))
	}
	must(t, l.Close())
	names, err = mem.List(dir)
	must(t, err)
	for _, n := range names {
		if info, _ := mem.Stat(dir + "/" + n); info.Size != 8192 && strings.HasSuffix(n, ".log") {
			t.Fatalf("%s has %d bytes", n, info.Size)
		}
	}
}

func TestReplayStopsAtAnError(t *testing.T) {
	mem := written(t, true)
	l, err := commitlog.Open(mem, dir, tiny(commitlog.Batch))
	must(t, err)
	n := 0
	_, err = l.Replay(func(*commitlog.Record) error { n++; return errDisk })
	if !errors.Is(err, errDisk) || n != 1 {
		t.Fatalf("Replay made %d calls and returned %v, want 1 call and %v", n, err, errDisk)
	}
	must(t, l.Close())
}

func TestAppendDoesNotAllocate(t *testing.T) {
	l := open(t, nullFS{vfstest.NewMem()}, commitlog.Options{})
	tables := []commitlog.TableID{table(1), table(2)}
	payload := make([]byte, 300)
	w := &parked{make(chan error, 1)}
	one := func() {
		if _, err := l.Append(tables, w, payload[:100], payload[100:]); err != nil {
			t.Fatal(err)
		}
		<-w.token
	}
	for range 1000 {
		one()
	}
	if n := testing.AllocsPerRun(5000, one); n != 0 {
		t.Fatalf("%v allocations per append", n)
	}
	must(t, l.Close())
}

// TestPreparedSegment checks that the next segment's file is prepared in advance, and that Close does not wait for it.
func TestPreparedSegment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem()
		opts := tiny(commitlog.Group)
		opts.FreeSegmentsMax, opts.PreparePause = -1, time.Second
		l := open(t, mem, opts)
		for range 40 {
			w := newWaiter()
			_, err := l.Append([]commitlog.TableID{table(1)}, w, make([]byte, 900))
			must(t, err)
			must(t, w.wait())
			time.Sleep(2 * time.Second)
		}
		s := l.Stats()
		if s.LiveSegments < 5 || int(s.Recycled) != s.LiveSegments-1 {
			t.Errorf("%d of %d segments found a file", s.Recycled, s.LiveSegments)
		}
		must(t, l.Close())
		l, all, _, err := replay(mem.CrashNone(), opts)
		must(t, err)
		if len(all) != 40 {
			t.Errorf("%d records", len(all))
		}
		must(t, l.Close())
	})
}

// A discard without a waiter starts no sync, so its marker can be overdue while the syncer is idle.
func TestPeriodicAppendAfterIdleDiscard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, vfstest.NewMem(),
			commitlog.Options{Mode: commitlog.Periodic, Period: time.Second, SegmentSize: 64 << 10})
		pos, err := l.Append([]commitlog.TableID{table(1)}, nil, []byte("x"))
		must(t, err)
		must(t, l.SyncAndWait())
		must(t, l.Discard(table(1), pos, nil))
		time.Sleep(time.Minute)
		_, err = l.Append([]commitlog.TableID{table(2)}, nil, []byte("y"))
		must(t, err)
		must(t, l.Close())
	})
}

// impatientWaiter is a commitlog.DeadlineWaiter.
type impatientWaiter struct{ deadline time.Time }

func (impatientWaiter) Synced(error)                {}
func (w impatientWaiter) AppendDeadline() time.Time { return w.deadline }

func TestBlockedAppendEndsAtDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hang := make(chan struct{})
		var armed atomic.Bool
		fsys := vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
			if op.Kind == vfstest.OpSync && armed.Load() {
				<-hang
			}
			return vfstest.Fault{}
		})
		l := open(t, fsys, commitlog.Options{SegmentSize: 1 << 20, BufferSize: 16 << 10})
		armed.Store(true)
		w := impatientWaiter{time.Now().Add(time.Second)}
		var err error
		for err == nil {
			_, err = l.Append([]commitlog.TableID{table(1)}, w, make([]byte, 1000))
		}
		if !errors.Is(err, commitlog.ErrDeadline) {
			t.Errorf("got %v", err)
		}
		close(hang)
		synctest.Wait()
		_, err = l.Append([]commitlog.TableID{table(1)}, w, make([]byte, 1000)) // it need not wait
		must(t, err)
		must(t, l.Close())
	})
}
