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

// check opens a store, which must serve the table with the given rows.
func (o *offline) check(fs vfs.FS, rows string) {
	o.t.Helper()
	s, err := o.open(fs)
	must(o.t, err)
	defer s.Close()
	must(o.t, s.CheckComplete(everything(o.def)))
	checkRows(o.t, s, o.def, "after the start", rows)
	if n := s.Stats().LogCorruptions.Load(); n > 0 {
		o.t.Errorf("%d commit log corruptions", n)
	}
}

// completeRestore opens a store after restore, which must have loaded nothing, and then follows the advice.
func (o *offline) completeRestore(mem *vfstest.Mem) {
	o.t.Helper()
	s, err := o.open(mem)
	must(o.t, err)
	defer s.Close()
	if s.CheckKeyComplete(o.def.ID, number(7)) == nil || s.TableStats()[0].Files > 0 || len(s.CorruptFiles()) > 0 {
		o.t.Errorf("the table has the losses %v and %d SSTables", s.Losses(), s.TableStats()[0].Files)
	}
	if got := s.UnlistedSSTables(o.def.ID); !slices.Equal(got, []string{o.dir + "/nb-1-big-Data.db"}) {
		o.t.Errorf("the unlisted SSTables are %v", got)
	}
	next := o.def.Emptied(schema.TableID{0xEE}, schema.TableID{})
	must(o.t, s.SetSchema(schemaOf(next), 2))
	must(o.t, s.AwaitDrops(o.t.Context()))
	// The TRUNCATE has set the unlisted SSTables aside, so the advice is to copy the snapshot in again.
	o.each("saved", ".db", func(name string) {
		data, err := vfs.ReadFile(o.mem, "saved/"+name, 1<<20)
		must(o.t, err)
		must(o.t, vfs.WriteFile(mem, o.dir+"/"+name, data))
	})
	must(o.t, s.Refresh(o.t.Context(), next.ID, transfer.ImportOptions{}))
	checkRows(o.t, s, next, "after the refresh", "map[1:2]")
	if got := s.UnlistedSSTables(next.ID); len(got) > 0 {
		o.t.Errorf("%v are still unlisted", got)
	}
	c := everything(next)
	c.Predicates = []row.Predicate{{Column: next.Column("v"), Values: [][]byte{number(2)}}}
	if rowsOf(o.t, next, func() (row.Partitions, error) { return s.Read(c, Blocking) }, c) == "" {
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
	must(t, s.Close())
	for _, image := range images {
		o.completeRestore(image)
	}
	o.remove("log", "")
	o.wantRefusal("log had data of this node") // a drain counts for one start
}

func TestOfflineRestoreOfCassandraFiles(t *testing.T) {
	o := newOffline(t, true)
	o.remove("saved", "Checksums.db")
	o.remove(o.dir, "Digest.crc32") // it would pass for that of the SSTable with the same name
	o.restore()
	o.completeRestore(o.mem)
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
	o.wantRefusal("log had data of this node")
}

func TestDrainWithoutRestore(t *testing.T) {
	for _, removed := range []string{"nothing", ".log", ""} {
		o := newOffline(t, true)
		o.remove("log", removed)
		o.check(o.mem, "map[7:7 8:8]")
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
		all = slices.DeleteFunc(all, func(x snapshot.Info) bool { return !strings.HasPrefix(x.Tag, refusedPrefix) })
		if len(all) != 1 {
			t.Fatalf("after crash %d, the restore is in %v", i, all)
		}
		importSnapshot(t, s, next, all[0])
		checkRows(t, s, next, fmt.Sprint("after crash ", i, " and an import"), "map[1:2 7:7 8:8]")
		must(t, s.Close())
	}
}

// An incomplete copy must not stop the next start.
func TestIncompleteCopyIsIgnored(t *testing.T) {
	o := newOffline(t, false)
	o.remove("saved", "Data.db")
	o.each("saved", "", func(name string) {
		copyFile(t, o.mem, "saved/"+name, o.dir+"/"+strings.Replace(name, "nb-", "nb-10", 1))
	})
	s, err := o.open(o.mem)
	must(t, err)
	must(t, s.Drain(t.Context()))
	must(t, s.Close())
	o.check(o.mem, "map[7:7 8:8]")
}

// A copy of the volume has kept SSTables that a compaction has replaced.
func TestObsoleteSSTablesAreNoLoss(t *testing.T) {
	o := newOffline(t, false)
	must(t, o.mem.MkdirAll("old"))
	o.each(o.dir, ".db", func(name string) { copyFile(t, o.mem, o.dir+"/"+name, "old/"+name) })
	s, err := o.open(o.mem)
	must(t, err)
	must(t, s.Flush(t.Context(), o.def.ID))
	must(t, s.Compact(t.Context(), o.def.ID))
	must(t, s.Drain(t.Context()))
	must(t, s.Close())
	o.each("old", "", func(name string) { copyFile(t, o.mem, "old/"+name, o.dir+"/"+name) })

	o.check(o.mem, "map[7:7 8:8]")
	s, err = o.open(o.mem)
	must(t, err)
	defer s.Close()
	if got := s.UnlistedSSTables(o.def.ID); !slices.Equal(got, []string{o.dir + "/nb-1-big-Data.db"}) {
		t.Errorf("the unlisted SSTables are %v", got)
	}
	o.each("old", "", func(name string) { must(t, o.mem.Remove(o.dir+"/"+name)) })
	if got := s.UnlistedSSTables(o.def.ID); len(got) > 0 {
		t.Errorf("%v are still reported after their removal", got)
	}
}

// CREATE TABLE WITH ID must not load what is in the directory, unchecked.
func TestCreatedTableAdoptsNothing(t *testing.T) {
	mem, def := vfstest.NewMem(), definition(t, 0, 864000)
	snapshotOf(t, mem, tableDir("data/ks", def), 1)
	s, err := Open(tiny(mem, commitlog.Group, rand.New(rand.NewPCG(1, 1))), schemaOf(), 1)
	must(t, err)
	defer s.Close()
	must(t, s.SetSchema(schemaOf(def), 2))
	checkRows(t, s, def, "after the CREATE", "map[]")
	must(t, s.Refresh(t.Context(), def.ID, transfer.ImportOptions{}))
	checkRows(t, s, def, "after the refresh", "map[1:2]")
}
