package store

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/row"
	"helenus/store/snapshot"
	"helenus/store/transfer"
)

// offline is a stopped store whose indexed table has the rows 7 and 8 in two SSTables. The directory "saved" has an
// SSTable with the row 1, under the same name as the first of them.
type offline struct {
	t   *testing.T
	mem *vfstest.Mem
	def *schema.Table
	dir string
}

func newOffline(t *testing.T, drain bool) *offline {
	return newOfflineTable(t, *definition(t, 0, 864000), drain)
}

func newOfflineTable(t *testing.T, def schema.Table, drain bool) *offline {
	ctx := context.Background()
	def.Indexes = testIndexes[:1]
	o := &offline{t: t, mem: vfstest.NewMem(), def: def.Finish()}
	snapshotOf(t, o.mem, "saved", 1)
	s, err := o.open(o.mem)
	must(t, err)
	o.dir = s.DataDirs(def.ID)[0]
	must(t, put(t, s, o.def, 7, 7))
	must(t, s.Flush(ctx, def.ID))
	must(t, s.table(def.ID).buildIndexes(ctx, nil, nil))
	must(t, put(t, s, o.def, 8, 8))
	if drain {
		must(t, s.Drain(ctx))
		if err := put(t, s, o.def, 9, 9); !errors.Is(err, errDrained) || s.WriteFailure().Err != nil {
			t.Errorf("a write after the drain returned %v, and the disk failure is %v", err, s.WriteFailure().Err)
		}
	}
	image := o.mem.CrashNone() // the record must not depend on a clean shutdown
	must(t, s.Close())
	o.mem = image
	return o
}

func (o *offline) open(fs vfs.FS) (*Store, error) {
	opts := tiny(fs, commitlog.Group, rand.New(rand.NewPCG(1, 1)))
	opts.ManualCompaction, opts.manualIndexing = true, true
	return Open(opts, schemaOf(o.def), 1)
}

// each calls f with the names in dir that end in suffix.
func (o *offline) each(dir, suffix string, f func(name string)) {
	names, err := o.mem.List(dir)
	must(o.t, err)
	for _, name := range names {
		if strings.HasSuffix(name, suffix) {
			f(name)
		}
	}
}

func (o *offline) remove(dir, suffix string) {
	o.each(dir, suffix, func(name string) { must(o.t, o.mem.Remove(dir+"/"+name)) })
	must(o.t, o.mem.SyncDir(dir))
}

// restore follows Cassandra's runbook.
func (o *offline) restore() {
	o.remove("log", "")
	o.remove(o.dir, ".db")
	o.each("saved", ".db", func(name string) { copyFile(o.t, o.mem, "saved/"+name, o.dir+"/"+name) })
	must(o.t, o.mem.SyncDir(o.dir))
}

// check opens a store, and compares its rows and whether the table counts as replaced.
func (o *offline) check(fs vfs.FS, rows string, replaced bool) {
	o.t.Helper()
	_, drained := fs.Stat("data/" + drainedName) // an earlier Open may have finished the restore
	s, err := o.open(fs)
	must(o.t, err)
	defer s.Close()
	if s.IsRestoring(o.def.ID) {
		if got := values(o.t, s, o.def); len(got) > 0 || s.CheckComplete(everything(o.def)) == nil {
			o.t.Errorf("before the restore is loaded, the table is served or has the rows %v", got)
		}
		must(o.t, s.Refresh(o.t.Context(), o.def.ID, transfer.ImportOptions{}))
		must(o.t, s.EndRestore(o.t.Context(), o.def.ID, true))
	}
	must(o.t, s.CheckComplete(everything(o.def)))
	if got := fmt.Sprint(values(o.t, s, o.def)); got != rows {
		o.t.Errorf("got rows %s, want %s", got, rows)
	}
	if got := s.Stats().TablesReplaced.Load() > 0; got != (replaced && drained == nil) {
		o.t.Errorf("replaced is %t, want %t", got, !got)
	}
	if n := s.Stats().LogCorruptions.Load(); n > 0 {
		o.t.Errorf("%d commit log corruptions", n)
	}
	if !replaced {
		return
	}
	c := everything(o.def)
	c.Predicates = []row.Predicate{{Column: o.def.Column("v"), Values: [][]byte{number(2)}}}
	if rowsOf(o.t, o.def, func() (row.Partitions, error) { return s.Read(c, Blocking) }, c) == "" {
		o.t.Error("the index does not find the restored row")
	}
}

func (o *offline) wantRefusal(words string) {
	o.t.Helper()
	s, err := o.open(o.mem)
	if err == nil {
		must(o.t, s.Close())
	}
	if err == nil || !strings.Contains(err.Error(), words) {
		o.t.Errorf("Open returned %v, want an error with %q", err, words)
	}
}

// TestOfflineRestore cuts the power after every file system operation of the first start after a restore.
func TestOfflineRestore(t *testing.T) {
	o := newOffline(t, true)
	o.restore()
	r := rand.New(rand.NewPCG(3, 4))
	var images []*vfstest.Mem
	s, err := o.open(vfstest.NewTraced(o.mem, nil, func(vfstest.Op) { images = append(images, o.mem.Crash(r)) }))
	must(t, err)
	if n := s.Stats().TablesReplaced.Load(); n != 1 {
		t.Errorf("%d tables were replaced, want 1", n)
	}
	must(t, s.Close())
	for _, image := range images {
		o.check(image, "map[1:2]", true)
	}
	o.check(o.mem, "map[1:2]", true)
	o.remove("log", "")
	o.wantRefusal("only after ctl drain") // a drain counts for one start
}

func TestOfflineRestoreOfCassandraFiles(t *testing.T) {
	o := newOffline(t, true)
	o.remove("saved", "Checksums.db")
	o.restore()
	o.check(o.mem, "map[1:2]", true)
}

func TestRestoredPaxosStateIsLostForAllKeys(t *testing.T) {
	def := *definition(t, 0, 864000)
	def.Keyspace, def.Name = systemKeyspace, "paxos"
	o := newOfflineTable(t, def, true)
	o.restore()
	s, err := o.open(o.mem)
	must(t, err)
	defer s.Close()
	if s.CheckKeyComplete(def.ID, number(7)) == nil {
		t.Error("a key that the snapshot lacks is served")
	}
}

func TestOfflineRestoreNeedsDrain(t *testing.T) {
	o := newOffline(t, false)
	o.restore()
	o.wantRefusal("only after ctl drain")
}

func TestOfflineRestoreStopsAtIncompleteCopy(t *testing.T) {
	for _, missing := range []string{"Data.db", "Index.db"} {
		o := newOffline(t, true)
		o.restore()
		o.remove(o.dir, missing)
		if missing == "Index.db" { // it can be rebuilt only from an intact Data.db
			must(t, vfs.WriteFile(o.mem, o.dir+"/nb-1-big-Data.db", []byte("cut")))
		}
		o.wantRefusal("copy all its files again")
		o.restore()
		o.check(o.mem, "map[1:2]", true)
	}
}

func TestDrainWithoutRestore(t *testing.T) {
	for _, removed := range []string{"nothing", ".log", ""} {
		o := newOffline(t, true)
		o.remove("log", removed)
		o.check(o.mem, "map[7:7 8:8]", false)
	}
}

func TestTruncateAfterDrainIsNoRestore(t *testing.T) {
	o := newOffline(t, false)
	s, err := o.open(o.mem)
	must(t, err)
	must(t, s.Drain(context.Background()))
	must(t, s.Truncate(context.Background(), o.def.ID))
	must(t, s.Close())
	o.check(o.mem, "map[]", false)
}

// replicatedCluster is a Cluster in which every table has other replicas.
type replicatedCluster struct{ Standalone }

func (replicatedCluster) IsReplicated(*schema.Table) bool { return true }

// A table is stale after TRUNCATEs if and only if they precede a start that may have followed its restore. The test
// cuts the power after every file system operation of the start and of the TRUNCATEs.
func TestTruncateMissedDuringRestore(t *testing.T) {
	for name, c := range map[string]struct {
		operate func(*offline)
		seconds int64 // from the start to the TRUNCATEs
		isStale bool
	}{
		"no restore":     {func(*offline) {}, -1, false},
		"same SSTables":  {func(o *offline) { o.remove("log", "") }, -1, true},
		"other SSTables": {(*offline).restore, -1, true},
		"later TRUNCATE": {func(o *offline) { o.remove("log", "") }, 1, false},
	} {
		o, r := newOffline(t, true), rand.New(rand.NewPCG(5, 6))
		c.operate(o)
		generations := []*schema.Table{o.def}
		for i := range byte(2) {
			id := types.TimeUUIDFromMicros((storeSecond+c.seconds)*1e6, [8]byte{i})
			generations = append(generations, generations[i].Emptied(id, schema.TableID{}))
		}
		// run starts in one generation, and applies the later ones.
		run := func(fs vfs.FS, first int, applying func(generation int)) {
			opts := tiny(fs, commitlog.Group, rand.New(rand.NewPCG(1, 1)))
			opts.Cluster = replicatedCluster{}
			s, err := Open(opts, schemaOf(generations[first]), uint64(first+1))
			must(t, err)
			for i := first + 1; i < len(generations); i++ {
				applying(i)
				must(t, s.SetSchema(schemaOf(generations[i]), uint64(i+1)))
				must(t, s.AwaitDrops(t.Context()))
			}
			if got := s.CheckComplete(everything(generations[2])) != nil; got != c.isStale {
				t.Fatalf("%s, started in generation %d: stale is %t", name, first, got)
			}
			must(t, s.Close())
		}
		var mu sync.Mutex
		images, applied := make([][]*vfstest.Mem, len(generations)), 0
		run(vfstest.NewTraced(o.mem, nil, func(vfstest.Op) {
			mu.Lock()
			defer mu.Unlock()
			images[applied] = append(images[applied], o.mem.Crash(r))
		}), 0, func(generation int) {
			mu.Lock()
			defer mu.Unlock()
			applied = generation
		})
		for generation, all := range images {
			for _, image := range all {
				run(image, generation, func(int) {})
			}
		}
	}
}

// A restore that only adds SSTables may rely on those that the table has. A TRUNCATE must not remove just these, and
// leave the others to a refresh. The test cuts the power after every file system operation of the TRUNCATE.
func TestRefreshAfterTruncateOfAddingRestore(t *testing.T) {
	o, r := newOffline(t, true), rand.New(rand.NewPCG(7, 8))
	o.each("saved", "", func(name string) {
		copyFile(t, o.mem, "saved/"+name, o.dir+"/"+strings.Replace(name, "nb-", "nb-10", 1))
	})
	var mu sync.Mutex
	var images []*vfstest.Mem
	var truncating atomic.Bool
	s, err := o.open(vfstest.NewTraced(o.mem, nil, func(op vfstest.Op) {
		mu.Lock()
		defer mu.Unlock()
		if truncating.Load() && op.Mutates() {
			images = append(images, o.mem.Crash(r))
		}
	}))
	must(t, err)
	next := o.def.Emptied(schema.TableID{0xEE}, schema.TableID{})
	truncating.Store(true)
	must(t, s.SetSchema(schemaOf(next), 2))
	must(t, s.Close())
	for i, image := range append(images, o.mem) {
		s := reopen(t, image, next, 2)
		must(t, s.AcceptLoss(t.Context(), next.ID)) // without its manifest, the generation cannot disown the SSTables
		must(t, s.Refresh(t.Context(), next.ID, transfer.ImportOptions{}))
		checkRows(t, s, next, fmt.Sprint("after crash ", i, " and a refresh"), "map[]")
		all, err := s.Snapshots.List()
		must(t, err)
		all = slices.DeleteFunc(all, func(x snapshot.Info) bool { return !strings.HasPrefix(x.Tag, RefusedPrefix) })
		if len(all) != 1 {
			t.Fatalf("after crash %d, the restore is in %v", i, all)
		}
		importSnapshot(t, s, next, all[0])
		checkRows(t, s, next, fmt.Sprint("after crash ", i, " and an import"), "map[1:2 7:7 8:8]")
		must(t, s.Close())
	}
}

// An earlier attempt has left one of the snapshot's SSTables in the directory, where the drain has found it. Without it,
// the restore would lack rows and tombstones.
func TestOfflineRestoreIncludesUnlistedSSTable(t *testing.T) {
	o := newOffline(t, false)
	copySaved := func() {
		o.each("saved", "", func(name string) {
			copyFile(t, o.mem, "saved/"+name, o.dir+"/"+strings.Replace(name, "nb-", "nb-10", 1))
		})
	}
	copySaved()
	s, err := o.open(o.mem)
	must(t, err)
	must(t, s.Drain(t.Context()))
	must(t, s.Close())
	o.remove(o.dir, ".db")
	copySaved()
	snapshotOf(t, o.mem, "rest", 3)
	o.each("rest", ".db", func(name string) { copyFile(t, o.mem, "rest/"+name, o.dir+"/"+name) })
	o.check(o.mem, "map[1:2 3:4]", true)
}

// An incomplete copy that the drain has found is no restore, and must not stop the next start.
func TestIncompleteCopyBeforeDrainIsNoRestore(t *testing.T) {
	o := newOffline(t, false)
	o.remove("saved", "Data.db")
	o.each("saved", "", func(name string) {
		copyFile(t, o.mem, "saved/"+name, o.dir+"/"+strings.Replace(name, "nb-", "nb-10", 1))
	})
	s, err := o.open(o.mem)
	must(t, err)
	must(t, s.Drain(t.Context()))
	must(t, s.Close())
	o.check(o.mem, "map[7:7 8:8]", false)
}
