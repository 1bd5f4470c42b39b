package store

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/compact"
)

// TestCompactionHoldsNoMemory: however long a compaction takes, what is flushed
// meanwhile is given back, for writers wait for it.
func TestCompactionHoldsNoMemory(t *testing.T) {
	ctx := context.Background()
	var hold atomic.Bool
	merged, goOn := make(chan struct{}), make(chan struct{})
	s, def := openTiny(t, vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
		if strings.Contains(op.Name, "-Statistics.db") && op.Kind == vfstest.OpCreate &&
			hold.CompareAndSwap(true, false) {
			close(merged)
			<-goOn
		}
		return vfstest.Fault{}
	}), func(o *Options) { o.MemtableBytes = 64 << 20 })
	defer s.Close()
	def.Options.GCGraceSeconds = 0 // so that it asks what tombstones cover elsewhere
	for v := range 2 {
		must(t, put(t, s, def, 1, v+1))
		must(t, <-apply(s, mutate(t, []*schema.Table{def},
			fmt.Sprintf("partition 2 del=%d/%d", v+1, deletedSecond))).done)
		must(t, s.Flush(ctx, def.ID))
	}
	must(t, put(t, s, def, 2, 9)) // in memory when it begins
	hold.Store(true)
	done := make(chan error, 1)
	go func() {
		_, err := s.table(def.ID).compact(ctx, kindMajor, compact.PickAll)
		done <- err
	}()
	select {
	case <-merged:
	case err := <-done:
		t.Fatalf("the compaction ended at once: %v", err)
	}
	must(t, s.Flush(ctx, def.ID))
	if n := s.MemoryBytes(); n != 0 {
		t.Errorf("%d bytes of memtables are held", n)
	}
	close(goOn)
	must(t, <-done)
	if got := values(t, s, def); fmt.Sprint(got) != "map[1:2 2:9]" {
		t.Errorf("got %v", got)
	}
}

// alterer changes the schema while its write is being applied.
type alterer struct {
	s      *Store
	next   *schema.Schema
	done   chan error
	during bool // the table had its new definition then
}

func (a *alterer) WriteDone(w *PendingWrite) {
	old := a.s.table(schema.TableID(w.ids[0])).def.Load()
	go func() { a.done <- a.s.SetSchema(a.next, 2) }()
	for a.s.memtableSwitch.TryRLock() { // fails once somebody waits for the writes in progress
		a.s.memtableSwitch.RUnlock()
		if a.during = a.s.table(old.ID).def.Load() != old; a.during {
			return
		}
		runtime.Gosched()
	}
}

// TestAlterWaitsForPeriodicWrites: of two writes applied at once in periodic
// mode, that with the older definition would drop the newer column's cells.
func TestAlterWaitsForPeriodicWrites(t *testing.T) {
	s, def := openTiny(t, vfstest.NewMem(), func(o *Options) { o.CommitLog.Mode = commitlog.Periodic })
	defer s.Close()
	a := &alterer{s: s, next: schemaOf(withColumn(def, "a")), done: make(chan error, 1)}
	s.Apply(
		&PendingWrite{Mutation: mutate(t, []*schema.Table{def}, "partition 1\nrow a,1 v=1@1"), Plain: true, Owner: a},
	)
	must(t, <-a.done)
	if a.during {
		t.Error("the definition changed while a write was being applied")
	}
}

// TestFlushInDoubt: a file that is there but could not be opened would come into
// service at the next start, with rows that had been deleted since. So it must not stay.
func TestFlushInDoubt(t *testing.T) {
	var full atomic.Bool
	s, def := openTiny(t, vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
		if full.Load() && op.Kind == vfstest.OpOpenRead && strings.HasSuffix(op.Name, "-Data.db") {
			return vfstest.Fault{Err: syscall.EMFILE}
		}
		return vfstest.Fault{}
	}), nil)
	defer s.Close()
	must(t, put(t, s, def, 1, 1))
	full.Store(true)
	if err := s.Flush(context.Background(), def.ID); !errors.Is(err, syscall.EMFILE) {
		t.Fatalf("flush: %v", err)
	}
	if names, err := s.opts.FS.List(s.table(def.ID).dirs[0]); len(names) > 0 || err != nil {
		t.Fatalf("the failed flush left %v: %v", names, err)
	}
	full.Store(false)
	must(t, s.Flush(context.Background(), def.ID))
}

// TestFailedReplacementIsForgotten: what a compaction or TRUNCATE that failed has
// said of files does not keep the store from writing, nor from starting once they
// have gone.
func TestFailedReplacementIsForgotten(t *testing.T) {
	ctx := context.Background()
	mem := vfstest.NewMem()
	var writes, failing atomic.Int32
	s, def := openTiny(t, vfstest.NewFaulty(mem, func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpWrite && strings.Contains(op.Name, "_txn_compaction") &&
			writes.Add(1) == failing.Load() {
			return vfstest.Fault{Err: syscall.ENOSPC, Written: 100}
		}
		return vfstest.Fault{}
	}), nil)
	for v := range 2 {
		must(t, put(t, s, def, v, v+1))
		must(t, s.Flush(ctx, def.ID))
	}
	failing.Store(2) // ADD, then REMOVE
	if err := s.Compact(ctx, def.ID); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("compact: %v", err)
	}
	must(t, s.Compact(ctx, def.ID))
	failing.Store(writes.Load() + 1)
	if err := s.Truncate(ctx, def.ID); !errors.Is(err, syscall.ENOSPC) || s.Failure() != nil {
		t.Fatalf("truncate: %v, failure %v", err, s.Failure())
	}
	must(t, put(t, s, def, 2, 3))
	must(t, s.Flush(ctx, def.ID))
	must(t, s.Compact(ctx, def.ID))
	must(t, s.Close())
	s, def = openTiny(t, mem, nil)
	defer s.Close()
	if got := values(t, s, def); fmt.Sprint(got) != "map[0:1 1:2 2:3]" {
		t.Errorf("got %v", got)
	}
}

// TestStopCompaction: whoever waits for a compaction's end does not wait for the
// whole of one that slipped in between.
func TestStopCompaction(t *testing.T) {
	s, def := openTiny(t, vfstest.NewMem(), nil)
	defer s.Close()
	must(t, put(t, s, def, 1, 1))
	must(t, s.Flush(t.Context(), def.ID))
	x := s.table(def.ID)
	release, err := x.pauseCompactions(t.Context(), false) // one is requested, and has not begun
	must(t, err)
	stopped := make(chan struct{})
	go func() { x.pauseAllCompactions()(); close(stopped) }()
	for waiting := 0; waiting == 0; runtime.Gosched() {
		x.mu.Lock()
		waiting = x.exclusivePausers
		x.mu.Unlock()
	}
	for _, want := range []error{context.Canceled, nil} {
		c, err := x.chooseCompaction(kindMajor, compact.PickAll)
		must(t, err)
		if err := c.run(t.Context()); !errors.Is(err, want) {
			t.Errorf("%v, want %v", err, want)
		}
		if want != nil {
			release()
			<-stopped
		}
	}
}

// TestOnlyPlainWritesSkipTheSync: in periodic mode, a write survives a crash unless it is marked as plain.
func TestOnlyPlainWritesSkipTheSync(t *testing.T) {
	s, def := openTiny(t, vfstest.NewMem(), func(o *Options) {
		o.CommitLog.Mode, o.CommitLog.Period = commitlog.Periodic, time.Hour
	})
	defer s.Close()
	for _, plain := range []bool{false, true, false} {
		before := s.log.Stats().Syncs
		w := &writing{done: make(chan error, 1)}
		w.PendingWrite = PendingWrite{Mutation: mutate(t, []*schema.Table{def}, "partition 1\nrow a,1 v=1@1"),
			Plain: plain, Owner: w}
		s.Apply(&w.PendingWrite)
		must(t, <-w.done)
		if synced := s.log.Stats().Syncs > before; synced == plain {
			t.Errorf("plain: %t, synced: %t", plain, synced)
		}
	}
}

// TestNewDefinitionSwitchesMemtable: the rows from before a new column are flushed, but a new option flushes nothing.
func TestNewDefinitionSwitchesMemtable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, def := openTiny(t, vfstest.NewMem(), nil)
		defer s.Close()
		must(t, put(t, s, def, 1, 1))
		next := *def
		alter := func(epoch uint64, want int) {
			altered := next
			must(t, s.SetSchema(schemaOf(altered.Finish()), epoch))
			time.Sleep(2 * time.Second)
			v := s.table(def.ID).acquireVersion()
			defer v.release()
			if len(v.files) != want || len(v.flushing) != 0 {
				t.Errorf("epoch %d: %d SSTables and %d old memtables, want %d and 0", epoch, len(v.files),
					len(v.flushing), want)
			}
		}
		next.Options.Comment = "altered"
		alter(2, 0)
		next.Regulars = append(slices.Clone(def.Regulars),
			&schema.Column{ID: 100, Name: "z", Kind: schema.Regular, Type: types.Native(types.Int)})
		alter(3, 1)
	})
}
