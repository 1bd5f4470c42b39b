package store

import (
	"context"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"helenus/internal/test/testlog"
	"helenus/internal/vfs/vfstest"
	"helenus/store/compact"
)

// TestWorkersForCompactions: the last place is not for a large one.
func TestWorkersForCompactions(t *testing.T) {
	for _, tt := range []struct {
		places  int
		running []int64 // bytes; 0: a requested one
		bytes   int64
		want    bool
	}{
		{1, nil, largeCompaction, true},
		{1, []int64{1}, 1, false},
		{1, []int64{0}, 1, true},
		{2, nil, largeCompaction, true},
		{2, []int64{1}, largeCompaction, true},
		{2, []int64{largeCompaction}, largeCompaction, false},
		{2, []int64{largeCompaction}, largeCompaction - 1, true},
		{3, []int64{largeCompaction}, largeCompaction, true},
		{3, []int64{largeCompaction, 1, 1}, 1, false},
	} {
		c := Compactor{workersMax: tt.places}
		for _, bytes := range tt.running {
			kind := kindMerge
			if bytes == 0 {
				kind = kindMajor
			}
			c.register(&compaction{bytes: bytes, kind: kind})
		}
		if got := c.hasWorkerFor(tt.bytes); got != tt.want {
			t.Errorf("%d workers, %v running: hasWorkerFor(%d) is %v", tt.places, tt.running, tt.bytes, got)
		}
	}
}

// TestBorrowedWorkersYield checks that a compaction with all idle workers does not keep other large ones from starting,
// and that it then gets fewer.
func TestBorrowedWorkersYield(t *testing.T) {
	c, first := Compactor{workersMax: 16}, &compaction{bytes: largeCompaction}
	c.register(first)
	if n := c.borrow(first, 100); n != 14 || !c.hasWorkerFor(largeCompaction) {
		t.Fatalf("borrowed %d workers; another may start: %v", n, c.hasWorkerFor(largeCompaction))
	}
	c.register(&compaction{bytes: largeCompaction})
	if n := c.borrow(first, 100); n != 13 {
		t.Errorf("borrowed %d workers beside another compaction", n)
	}
}

// TestConcurrentCompactions: of one table, too, one compaction does not wait
// for the other; truncation ends both, and what they worked on stays away.
func TestConcurrentCompactions(t *testing.T) {
	ctx := context.Background()
	held, release := make(chan string, 4), make(chan struct{})
	var holding atomic.Int32
	holding.Store(2)
	s, def := openTiny(t, vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) vfstest.Fault {
		if op.Kind == vfstest.OpCreate && strings.Contains(op.Name, "_txn_compaction") && holding.Add(-1) >= 0 {
			held <- op.Name
			<-release
		}
		return vfstest.Fault{}
	}), func(o *Options) {
		o.ManualCompaction = false
		o.Compactors = 2
		o.MemtableBytes = 64 << 20
	})
	flush := func(key int) {
		must(t, put(t, s, def, key, key+1))
		must(t, s.Flush(ctx, def.ID))
	}
	for key := range 4 { // two files make a task
		flush(key)
		if key%2 == 1 {
			<-held
		}
	}
	running := s.Compactor.Running()
	if len(running) != 2 || running[0].Files != 2 || running[1].Files != 2 || running[0].ID == running[1].ID ||
		running[0].Table.Name != def.Name {
		t.Fatalf("running compactions = %+v, want 2 distinct ones of %s with 2 SSTables each", running, def.Name)
	}
	flush(4)
	flush(5)
	if n := s.Compactor.backlog(); n != 1 {
		t.Errorf("the backlog is %d, want 1", n)
	}
	truncated := make(chan error, 1)
	go func() { truncated <- s.Truncate(ctx, def.ID) }()
	for claimed := false; !claimed; runtime.Gosched() {
		x := s.table(def.ID)
		x.mu.Lock()
		claimed = x.pausers > 0
		x.mu.Unlock()
	}
	close(release)
	must(t, <-truncated)
	if got := values(t, s, def); len(got) != 0 || len(s.Compactor.Running()) != 0 {
		t.Errorf("after TRUNCATE: %v, %+v", got, s.Compactor.Running())
	}
	must(t, s.Close())
}

// TestCompactionLeavesSpace: a compaction does not begin that may fill the disk.
func TestCompactionLeavesSpace(t *testing.T) {
	ctx := context.Background()
	mem := vfstest.NewMem()
	logger, log := testlog.New()
	s, def := openTiny(t, mem, func(o *Options) { o.Log = logger })
	defer s.Close()
	for key := range 2 {
		must(t, put(t, s, def, key, key))
		must(t, s.Flush(ctx, def.ID))
	}
	u, err := mem.DiskUsage("data")
	must(t, err)
	mem.SetCapacity(int64(u.Total-u.Free) + s.LoadBytes())
	for range 2 {
		c, err := s.table(def.ID).chooseCompaction(kindMerge, compact.Pick)
		if c != nil || err != nil {
			t.Fatalf("chooseCompaction without enough free space = %+v, %v, want nil, nil", c, err)
		}
	}
	if n := strings.Count(log.String(), "compaction postponed"); n != 1 {
		t.Errorf("logged %d times:\n%s", n, log.String())
	}

	// An operator's compaction may use all that the flushes do not need.
	mem.SetCapacity(int64(u.Total-u.Free) + s.LoadBytes() - 1)
	if err := s.Compact(ctx, def.ID); err == nil || !strings.Contains(err.Error(), "are free in data/ks/") ||
		!strings.Contains(err.Error(), " KiB") || !strings.Contains(err.Error(), "ctl diskusage") {
		t.Errorf("a requested one: %v", err)
	}
	mem.SetCapacity(int64(u.Total-u.Free) + 2*s.LoadBytes()) // far less than two flushes may take
	must(t, s.Compact(ctx, def.ID))
	if got := values(t, s, def); len(got) != 2 {
		t.Errorf("rows after compaction = %v, want 2 rows", got)
	}
}

// Running may read a compaction as soon as it is registered, so its kind must not depend on fields that are set later.
func TestKindIsKnownWhenRegistered(t *testing.T) {
	s, def, _ := openFilled(t, vfstest.NewMem(), withAutoSnapshot)
	defer s.Close()
	table := s.table(def.ID)
	for kind, want := range map[compactionKind]CompactionKind{
		kindMerge: Background, kindReclaim: Background, kindRebuild: Scrub, kindCleanup: Cleanup, kindMajor: Major,
		kindUpgrade: Upgrade, kindGarbageCollect: GarbageCollection, kindRemoveRows: Cleanup, kindScrub: Scrub,
		kindRefetchTrim: Cleanup,
	} {
		c, err := table.chooseCompaction(kind, pickFile(table.version.Load().files[0].Descriptor()))
		must(t, err)
		if got := s.Compactor.Running()[0].Kind; got != want {
			t.Errorf("kind %d is shown as %d, want %d", kind, got, want)
		}
		c.unregister()
	}
}
