package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/test/testlog"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/row"
)

// openTiny opens a store of one table.
func openTiny(t testing.TB, fs vfs.FS, change func(*Options)) (*Store, *schema.Table) {
	t.Helper()
	def := definition(t, 0, 864000)
	o := tiny(fs, commitlog.Group, rand.New(rand.NewPCG(1, 1)))
	o.ManualCompaction = true
	if change != nil {
		change(&o)
	}
	s, err := Open(o, schemaOf(def), 1)
	must(t, err)
	return s, def
}

func put(t testing.TB, s *Store, def *schema.Table, key, value int) error {
	t.Helper()
	return <-apply(s, mutate(t, []*schema.Table{def}, putText(key, value))).done
}

func putText(key, value int) string {
	return fmt.Sprintf("partition %d\nrow a,1 live=%d v=%d@%d w=%s@%d", key, value, value, value,
		strings.Repeat("w", 400), value)
}

// values reads v of the row of each partition.
func values(t testing.TB, s *Store, def *schema.Table) map[string]string {
	t.Helper()
	return valuesIn(showStore(t, s, schemaOf(def)))
}

func valuesIn(shown string) map[string]string {
	out := map[string]string{}
	for _, part := range strings.Split(shown, "partition ")[1:] {
		key, rest, _ := strings.Cut(part, "\n")
		if _, v, ok := strings.Cut(rest, " v="); ok {
			v, _, _ = strings.Cut(v, "@")
			out[key] = v
		}
	}
	return out
}

// TestDiskErrors: when the disk fails in the log, writes fail from then on and
// say why, reads go on, and a restart has all that was acknowledged.
func TestDiskErrors(t *testing.T) {
	cases := []struct {
		name string
		kind vfstest.OpKind
		path string
		err  error
	}{
		{"write to the log", vfstest.OpWrite, "log/", syscall.EIO},
		{"full disk at the log", vfstest.OpWrite, "log/", syscall.ENOSPC},
		{"sync of the log", vfstest.OpSync, "log/", syscall.EIO},
		{"next segment", vfstest.OpPreallocate, "log/", syscall.ENOSPC},
		{"flush", vfstest.OpWrite, "-Data.db", syscall.ENOSPC},
		{"sync of a flush", vfstest.OpSync, "-Index.db", syscall.EIO},
		{"commit of a flush", vfstest.OpSync, "_txn_flush", syscall.EIO},
	}
	for _, tt := range cases {
		t.Run(tt.name, func(t *testing.T) {
			mem := vfstest.NewMem()
			var broken atomic.Bool
			s, def := openTiny(t, vfstest.NewFaulty(mem, func(op vfstest.Op) vfstest.Fault {
				if broken.Load() && op.Kind == tt.kind && strings.Contains(op.Name, tt.path) {
					return vfstest.Fault{Err: tt.err}
				}
				return vfstest.Fault{}
			}), func(o *Options) { o.MemtableBytes = 64 << 10 })
			acked, last := map[string]string{}, 0
			write := func(n int) (err error) {
				for range n {
					last++
					if err = put(t, s, def, last%4, last); err != nil {
						return err
					}
					acked[fmt.Sprint(last%4)] = fmt.Sprint(last)
				}
				return nil
			}
			must(t, write(8))
			broken.Store(true)
			err := write(2000)
			if !errors.Is(err, tt.err) || s.Failure() == nil {
				t.Fatalf("writes end with %v, failure %v", err, s.Failure())
			}
			if got := values(t, s, def); fmt.Sprint(got) != fmt.Sprint(acked) {
				t.Fatalf("reads after the failure: %v, want %v", got, acked)
			}
			if err := put(t, s, def, 9, 5000); !errors.Is(err, tt.err) {
				t.Fatalf("a later write: %v", err)
			}
			broken.Store(false)
			_ = s.Close() // says again what went wrong
			s, def = openTiny(t, mem.CrashNone(), nil)
			got := values(t, s, def)
			must(t, s.Close())
			delete(got, "9")
			for k, v := range acked {
				if got[k] < v && len(got[k]) <= len(v) {
					t.Fatalf("after a restart: %v, want at least %v", got, acked)
				}
			}
		})
	}
}

// TestFailedFlushIsRetried: a flush that failed and one that went well after
// it leave nothing behind for the log to forget.
func TestFailedFlushIsRetried(t *testing.T) {
	mem := vfstest.NewMem()
	var full atomic.Bool
	s, def := openTiny(t, vfstest.NewFaulty(mem, func(op vfstest.Op) vfstest.Fault {
		if full.Load() && op.Kind == vfstest.OpWrite && strings.HasSuffix(op.Name, ".db") {
			return vfstest.Fault{Err: syscall.ENOSPC}
		}
		return vfstest.Fault{}
	}), nil)
	must(t, put(t, s, def, 1, 1))
	full.Store(true)
	if err := s.Flush(context.Background(), def.ID); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("flush: %v", err)
	}
	if errs := s.FlushErrors(); len(errs) != 1 || !errors.Is(errs[0], syscall.ENOSPC) {
		t.Errorf("FlushErrors after the failure: %v", errs)
	}
	must(t, put(t, s, def, 2, 2))
	full.Store(false)
	must(t, s.Flush(context.Background(), def.ID))
	if errs := s.FlushErrors(); len(errs) > 0 {
		t.Errorf("FlushErrors after the retry: %v", errs)
	}
	image := mem.CrashNone()
	must(t, s.Close())
	s, def = openTiny(t, image, nil)
	defer s.Close()
	if got := values(t, s, def); got["1"] != "1" || got["2"] != "2" {
		t.Fatalf("got %v", got)
	}
}

// TestCommitLogOutOfSpace: writes are refused while no segment of the log can begin, and
// taken again without a restart; what was refused stays away, what was flushed too.
func TestCommitLogOutOfSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem()
		var full atomic.Bool
		s, def := openTiny(t, vfstest.NewFaulty(mem, func(op vfstest.Op) vfstest.Fault {
			if full.Load() && (op.Kind == vfstest.OpCreate || op.Kind == vfstest.OpOpenReadWrite) &&
				strings.HasPrefix(op.Name, "log/") {
				return vfstest.Fault{Err: syscall.EMFILE}
			}
			return vfstest.Fault{}
		}), nil)
		want := map[string]string{}
		write := func(from, to int) (err error) {
			for v := from; v < to && err == nil; v++ {
				if err = put(t, s, def, v, v); err == nil {
					want[fmt.Sprint(v)] = fmt.Sprint(v)
				}
			}
			return err
		}
		must(t, write(1, 3))
		full.Store(true)
		if err := write(3, 1000); !errors.Is(err, syscall.EMFILE) || !errors.Is(s.Failure(), syscall.EMFILE) {
			t.Fatalf("%v, failure %v", err, s.Failure())
		}
		// the commit log cannot record the flush
		if err := s.Flush(t.Context(), def.ID); !errors.Is(err, syscall.EMFILE) {
			t.Fatalf("flush: %v", err)
		}
		time.Sleep(5 * time.Second)
		if s.Failure() == nil {
			t.Fatal("nothing has changed, and writes are taken")
		}
		full.Store(false)
		time.Sleep(3 * time.Second)
		must(t, s.Failure())
		must(t, write(2000, 2010))
		check := func(s *Store) {
			t.Helper()
			if got := values(t, s, def); fmt.Sprint(got) != fmt.Sprint(want) {
				t.Fatalf("%v, want %v", got, want)
			}
		}
		check(s)
		must(t, s.Close())
		s, _ = openTiny(t, mem.CrashNone(), nil)
		check(s)
		must(t, s.Close())
	})
}

// TestFlippedBitInLog costs one record, which the log of the node names.
func TestFlippedBitInLog(t *testing.T) {
	mem := vfstest.NewMem()
	s, def := openTiny(t, mem, func(o *Options) { o.MemtableBytes, o.LogBytesMax = 64<<20, 1<<30 }) // no flush
	for v := range 60 {
		must(t, put(t, s, def, v, v))
	}
	must(t, s.Close())
	const name = "log/commitlog-00000001.log"
	overwriteAt(t, mem, name, 2200, []byte("?"))
	logger, log := testlog.New()
	s, _ = openTiny(t, mem, func(o *Options) { o.Log = logger })
	got := values(t, s, def)
	must(t, s.Close())
	if len(got) != 59 || !strings.Contains(log.String(), "level=WARN") || !strings.Contains(log.String(), name) {
		t.Fatalf("%d rows, and it says: %s", len(got), log.String())
	}
}

func overwriteAt(t testing.TB, m *vfstest.Mem, name string, at int64, b []byte) {
	t.Helper()
	f, err := m.OpenReadWrite(name)
	must(t, err)
	_, err = f.WriteAt(b, at)
	must(t, err)
	must(t, f.Close())
}

// TestDirectoryIsLocked: the second is refused, and goes once the first has ended.
func TestDirectoryIsLocked(t *testing.T) {
	mem := vfstest.NewMem()
	s, def := openTiny(t, mem, nil)
	for _, dirs := range [][2]string{{"data", "log2"}, {"data2", "log"}} {
		o := tiny(mem, commitlog.Group, rand.New(rand.NewPCG(1, 1)))
		o.DataDir, o.LogDir = dirs[0], dirs[1]
		_, err := Open(o, schemaOf(def), 1)
		if !errors.Is(err, vfs.ErrLocked) || !strings.Contains(err.Error(), "in use by another process") {
			t.Fatalf("second at %v: %v", dirs, err)
		}
	}
	must(t, put(t, s, def, 1, 1))
	must(t, s.Close())
	s, _ = openTiny(t, mem, nil)
	must(t, s.Close())
}

// TestUnwritableDirectory names the directory and what is wrong.
func TestUnwritableDirectory(t *testing.T) {
	for _, kind := range []vfstest.OpKind{vfstest.OpMkdirAll, vfstest.OpLock} {
		readOnly := vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
			if op.Kind == kind {
				return vfstest.Fault{Err: fs.ErrPermission}
			}
			return vfstest.Fault{}
		})
		_, err := Open(tiny(readOnly, commitlog.Group, rand.New(rand.NewPCG(1, 1))), schemaOf(definition(t, 0, 0)), 1)
		if !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), "data") {
			t.Fatalf("%s: %v", kind, err)
		}
	}
}

// handles counts what is open.
type handles struct {
	vfs.FS
	open atomic.Int64
}

type countedFile struct {
	vfs.File
	h *handles
}

func (f countedFile) Close() error { f.h.open.Add(-1); return f.File.Close() }

type countedLock struct {
	io.Closer
	h *handles
}

func (l countedLock) Close() error { l.h.open.Add(-1); return l.Closer.Close() }

func (h *handles) count(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	h.open.Add(1)
	return countedFile{f, h}, nil
}

func (h *handles) Create(name string) (vfs.File, error)   { return h.count(h.FS.Create(name)) }
func (h *handles) OpenRead(name string) (vfs.File, error) { return h.count(h.FS.OpenRead(name)) }
func (h *handles) CreateNew(name string) (vfs.File, error) {
	return h.count(h.FS.CreateNew(name))
}
func (h *handles) OpenReadWrite(name string) (vfs.File, error) {
	return h.count(h.FS.OpenReadWrite(name))
}

func (h *handles) Lock(name string) (io.Closer, error) {
	l, err := h.FS.Lock(name)
	if err != nil {
		return nil, err
	}
	h.open.Add(1)
	return countedLock{l, h}, nil
}

// TestNothingIsLeft: after Close all memory and files are given back, whatever
// readers held on to in between.
func TestNothingIsLeft(t *testing.T) {
	ctx := context.Background()
	h := &handles{FS: vfstest.NewMem()}
	// What readers hold counts; it must not hold the writers of this test back.
	s, def := openTiny(t, h, func(o *Options) { o.MemtableBytes = 64 << 20 })
	budget := s.opts.Budget
	var readers []row.Partitions
	begin := func() {
		ps, err := s.Read(everything(def), Blocking)
		must(t, err)
		p, err := ps.Next()
		must(t, err)
		if p == nil {
			t.Fatal("nothing to read")
		}
		readers = append(readers, ps)
	}
	for round := range 3 {
		for v := range 40 {
			must(t, put(t, s, def, v%8, round*100+v))
		}
		begin()
		must(t, s.Flush(ctx, def.ID))
		begin()
	}
	must(t, s.Compact(ctx, def.ID))
	begin()
	must(t, s.Truncate(ctx, def.ID))
	must(t, put(t, s, def, 1, 1000))
	begin()
	must(t, s.SetSchema(schemaOf(), 2))
	must(t, s.AwaitDrops(t.Context()))
	if err := put(t, s, def, 1, 1); err == nil || s.Failure() != nil {
		t.Fatalf("a write to a dropped table: %v, failure %v", err, s.Failure())
	}
	for _, ps := range readers {
		if n := drain(t, ps); n < 1 {
			t.Fatal("a reader lost its rows")
		}
		must(t, ps.Close())
	}
	names, err := h.List("data/ks")
	must(t, err)
	if len(names) > 0 {
		t.Errorf("the dropped table left %q", names)
	}
	must(t, s.Close())
	if budget.Used() != 0 || h.open.Load() != 0 {
		t.Fatalf("%d bytes and %d files are left", budget.Used(), h.open.Load())
	}
}

func drain(t testing.TB, ps row.Partitions) (n int) {
	t.Helper()
	for n = 1; ; n++ {
		p, err := ps.Next()
		must(t, err)
		if p == nil {
			return n
		}
		_, err = row.Buffer(p)
		must(t, err)
	}
}

// TestAllColumnsDropped: a memtable of which nothing is left makes no file.
func TestAllColumnsDropped(t *testing.T) {
	ctx := context.Background()
	s, def := openTiny(t, vfstest.NewMem(), nil)
	defer s.Close()
	must(t, <-apply(s, mutate(t, []*schema.Table{def}, "partition 1\nrow a,1 v=1@1")).done)
	must(t, s.SetSchema(schemaOf(withoutColumn(def, "v")), 2))
	must(t, s.Flush(ctx, def.ID))
	must(t, s.Compact(ctx, def.ID))
}

// TestReadAcrossAlter: a read that was planned before an ALTER TABLE sees its
// own columns, in memory and in files, whenever it runs.
func TestReadAcrossAlter(t *testing.T) {
	ctx := context.Background()
	for _, flushed := range []bool{false, true} {
		s, old := openTiny(t, vfstest.NewMem(), nil)
		must(t, <-apply(s, mutate(t, []*schema.Table{old}, "partition 1\nrow a,1 live=1 v=5@1 w=five@1")).done)
		if flushed {
			must(t, s.Flush(ctx, old.ID))
		}
		// "a" sorts before all others: their positions move by one.
		next := withColumn(withoutColumn(old, "w"), "a")
		must(t, s.SetSchema(schemaOf(next), 2))
		must(t, <-apply(s, mutate(t, []*schema.Table{next}, "partition 2\nrow a,1 live=2 a=7@2 v=6@2")).done)
		if flushed {
			must(t, s.Flush(ctx, old.ID))
		}
		for _, tt := range []struct {
			def  *schema.Table
			want string
		}{
			{old, "table t0\npartition 1\nrow a,1 live=1 v=5@1 w=five@1\npartition 2\nrow a,1 live=2 v=6@2\n"},
			{next, "table t0\npartition 1\nrow a,1 live=1 v=5@1\npartition 2\nrow a,1 live=2 a=7@2 v=6@2\n"},
		} {
			if got := showStore(t, s, schemaOf(tt.def)); got != tt.want {
				t.Errorf("flushed %v: got\n%swant\n%s", flushed, got, tt.want)
			}
		}
		must(t, s.Close())
	}
}

// TestWritesResumeAfterFullDisk: writes that are refused because a flush found no space are taken
// again once there is some, without a restart. The store never sees the disk full, as if the other program's file had
// been removed before it looked.
func TestWritesResumeAfterFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem()
		var full atomic.Bool
		s, def := openTiny(t, vfstest.NewFaulty(mem, func(op vfstest.Op) vfstest.Fault {
			if full.Load() && op.Kind == vfstest.OpWrite && strings.HasSuffix(op.Name, ".db") {
				return vfstest.Fault{Err: syscall.ENOSPC}
			}
			return vfstest.Fault{}
		}), func(o *Options) {
			o.Now = time.Now
			o.MemtableBytes = 64 << 10
			o.LogBytesMax = 1 << 30
		})
		defer s.Close()
		write := func(from, most int) (n int, err error) {
			for n = from; n < from+most && err == nil; n++ {
				err = put(t, s, def, n, n)
				synctest.Wait()
			}
			return n, err
		}
		full.Store(true)
		n, err := write(1, 3000)
		if !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("after %d writes to a full disk: %v", n, err)
		}
		time.Sleep(time.Minute)
		if _, err := write(n, 1); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("a minute later: %v", err)
		}
		full.Store(false)
		time.Sleep(flushBackoffMax + 2*time.Second)
		last, err := write(n, 300)
		must(t, err)
		if got := values(t, s, def); len(got) < last-2 { // that one write was refused
			t.Errorf("%d rows of %d", len(got), last-1)
		}
	})
}

// TestPeriodicWritesSurviveStall: a commit log that cannot start a segment drops its buffered records. In periodic mode
// those were acknowledged, so they must reach the disk in another way.
func TestPeriodicWritesSurviveStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := vfstest.NewMem()
		var full atomic.Bool
		periodic := func(o *Options) {
			o.Now = time.Now
			o.MemtableBytes = 64 << 20
			o.LogBytesMax = 1 << 30
			o.CommitLog.Mode, o.CommitLog.Period = commitlog.Periodic, time.Second
		}
		s, def := openTiny(t, vfstest.NewFaulty(mem, func(op vfstest.Op) vfstest.Fault {
			if full.Load() && op.Kind == vfstest.OpCreate {
				return vfstest.Fault{Err: syscall.ENOSPC}
			}
			return vfstest.Fault{}
		}), periodic)
		defer s.Close()
		full.Store(true)
		acknowledged := 0
		for put(t, s, def, acknowledged+1, 1) == nil {
			acknowledged++
			synctest.Wait()
		}
		full.Store(false)
		time.Sleep(5 * time.Second)
		after, _ := openTiny(t, mem.Kill(), periodic)
		defer after.Close()
		if got := values(t, after, def); len(got) != acknowledged {
			t.Errorf("%d rows of %d", len(got), acknowledged)
		}
	})
}

// TestReplayOnFullDisk: a store starts even if the log holds more than fits in its memtables and nothing can be
// flushed.
func TestReplayOnFullDisk(t *testing.T) {
	mem := vfstest.NewMem()
	s, def := openTiny(t, mem, func(o *Options) { o.MemtableBytes, o.LogBytesMax = 64<<20, 0 })
	const rows = 1000
	for key := range rows {
		must(t, put(t, s, def, key, 1))
	}
	must(t, s.Close())
	s, def = openTiny(t, vfstest.NewFaulty(mem, func(op vfstest.Op) (fault vfstest.Fault) {
		if op.Kind == vfstest.OpWrite && IsBulk(op.Name) {
			fault.Err = syscall.ENOSPC
		}
		return fault
	}), func(o *Options) { o.MemtableBytes = 64 << 10 })
	defer s.Close()
	if got := values(t, s, def); len(got) != rows {
		t.Errorf("%d rows", len(got))
	}
}

// While flushes hang, a write waits for memtable space only until its deadline, and leaves nothing behind.
func TestStalledWriteEndsAtDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hang := make(chan struct{})
		s, def := openTiny(t, vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
			if op.Kind == vfstest.OpCreate && strings.Contains(op.Name, "Data.db") {
				<-hang
			}
			return vfstest.Fault{}
		}), nil)
		defer s.Close()
		written := 0
		for {
			w := &writing{done: make(chan error, 1)}
			w.Mutation, w.Owner = mutate(t, []*schema.Table{def}, putText(written, 1)), w
			w.Deadline = time.Now().Add(time.Second)
			s.Apply(&w.PendingWrite)
			err := <-w.done
			if errors.Is(err, ErrDeadline) {
				break
			}
			must(t, err)
			written++
		}
		if !s.memory.mustStall() || len(s.memory.waiting) > 0 {
			t.Errorf("%d bytes are in use, and %d writers wait; want a stall and none", s.MemoryBytes(),
				len(s.memory.waiting))
		}
		close(hang)
		must(t, put(t, s, def, 0, 2))
		if got := len(values(t, s, def)); got != written {
			t.Errorf("%d rows, want %d", got, written)
		}
	})
}

// TestCompactionsResumeAfterFullDisk: the compaction that became due while writes were refused starts with them.
func TestCompactionsResumeAfterFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, def := openTiny(t, vfstest.NewMem(), func(o *Options) {
			o.Now = time.Now
			o.ManualCompaction = false
		})
		defer s.Close()
		for key := range usualInputs {
			must(t, put(t, s, def, key, 1))
			must(t, s.Flush(t.Context(), def.ID))
		}
		s.health.failFlush(syscall.ENOSPC)
		time.Sleep(compactionInterval / 2)
		if n := len(s.table(def.ID).version.Load().files); n != 1 || s.Failure() != nil {
			t.Errorf("%d SSTables, and the failure %v", n, s.Failure())
		}
	})
}

// TestFlushOutlastsIOErrors fails all operations on new SSTables for a while, until after a background flush.
func TestFlushOutlastsIOErrors(t *testing.T) {
	for _, lasts := range []time.Duration{IOErrorWait / 2, 2 * IOErrorWait} {
		inGarbageLab(t, func(x *garbageLab) {
			var isFailing atomic.Bool
			x.def.Options.MemtableFlushPeriodMillis = 1000
			x.reopen(func(o *Options) {
				o.FS = vfstest.NewFaulty(x.disk, func(op vfstest.Op) vfstest.Fault {
					if isFailing.Load() && IsBulk(op.Name) {
						return vfstest.Fault{Err: syscall.EIO}
					}
					return vfstest.Fault{}
				})
			})

			isFailing.Store(true)
			x.offer(0, AddsData)
			time.Sleep(lasts)
			mayPass := lasts < IOErrorWait
			if f := x.WriteFailure(); f.Err == nil || f.Temporary != mayPass {
				t.Fatalf("after %v of errors, the failure is %+v", lasts, f)
			}

			isFailing.Store(false)
			time.Sleep(2 * flushBackoffMax)
			if f := x.WriteFailure(); (f.Err == nil) != mayPass {
				t.Fatalf("after %v of errors and their end, the failure is %+v", lasts, f)
			}

			_ = x.Close() // it repeats a permanent failure
			var err error
			x.Store, err = Open(x.opts, schemaOf(x.def), 3)
			must(t, err)
			x.wantRows(1, 1)
		})
	}
}
