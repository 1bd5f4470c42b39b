package store

import (
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/index"
	"helenus/store/row/rowtest"
	"helenus/store/snapshot"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

func withAutoSnapshot(o *Options) {
	o.AutoSnapshot = true
	o.ManualCompaction = true
	o.MemtableBytes = 64 << 20
}

// openFilled opens a store whose table has the flushed row 1 and the unflushed row 2. It also returns the table's next
// generation.
func openFilled(t *testing.T, fsys vfs.FS, change func(*Options)) (s *Store, old, next *schema.Table) {
	s, old = openTiny(t, fsys, change)
	must(t, put(t, s, old, 1, 1))
	must(t, s.Flush(t.Context(), old.ID))
	must(t, put(t, s, old, 2, 2))
	return s, old, old.Emptied(schema.TableID{0xEE}, schema.TableID{})
}

func reopen(t *testing.T, disk vfs.FS, def *schema.Table, epoch uint64) *Store {
	t.Helper()
	o := tiny(disk, commitlog.Group, rand.New(rand.NewPCG(2, 2)))
	withAutoSnapshot(&o)
	s, err := Open(o, schemaOf(def), epoch)
	must(t, err)
	must(t, s.AwaitDrops(t.Context()))
	return s
}

func checkRows(t *testing.T, s *Store, def *schema.Table, when string, want ...string) {
	t.Helper()
	if got := fmt.Sprint(values(t, s, def)); !slices.Contains(want, got) {
		t.Fatalf("%s: the table has %s, want one of %v", when, got, want)
	}
}

// checkSnapshotted checks that the old generation is in one snapshot and nowhere else. It loads that into the table.
func checkSnapshotted(t *testing.T, s *Store, def *schema.Table, when string) {
	t.Helper()
	all, err := s.Snapshots.List()
	must(t, err)
	unknown, err := s.table(def.ID).unknownSSTables(t.Context())
	must(t, err)
	others := s.table(def.ID).directory.others(def.ID)
	if len(all) != 1 || !strings.HasPrefix(all[0].Tag, "truncated-") || len(unknown)+len(others) > 0 {
		t.Fatalf("%s: snapshots %v, other SSTables %v, other manifests %v", when, all, unknown, others)
	}
	importSnapshot(t, s, def, all[0])
	if got := values(t, s, def); got["1"] != "1" || got["2"] != "2" {
		t.Fatalf("%s: with its snapshot, the table has %v", when, got)
	}
}

func importSnapshot(t *testing.T, s *Store, def *schema.Table, of snapshot.Info) {
	t.Helper()
	fsys := s.opts.FS
	names, err := fsys.List(of.Dirs[0])
	must(t, err)
	must(t, fsys.MkdirAll("/copy"))
	for _, name := range names {
		must(t, fsys.Link(of.Dirs[0]+"/"+name, "/copy/"+name))
	}
	must(t, s.Import(t.Context(), def.ID, []string{"/copy"}, transfer.ImportOptions{}))
}

// TestCrashDuringTruncate crashes at every step from the moment when the metadata has the TRUNCATE, while the next
// generation is written and flushed.
func TestCrashDuringTruncate(t *testing.T) {
	type image struct {
		disk   *vfstest.Mem
		hasRow bool
	}
	mem, r := vfstest.NewMem(), rand.New(rand.NewPCG(1, 1))
	var mu sync.Mutex
	var images []image
	var truncating, acknowledged atomic.Bool
	record := func(vfstest.Op) {
		mu.Lock()
		defer mu.Unlock()
		if truncating.Load() {
			hasRow := acknowledged.Load()
			images = append(images, image{mem.Crash(r), hasRow}, image{mem.Kill(), hasRow})
		}
	}
	s, _, next := openFilled(t, vfstest.NewTraced(mem, nil, record), withAutoSnapshot)
	truncating.Store(true)
	record(vfstest.Op{})
	must(t, s.SetSchema(schemaOf(next), 2))
	must(t, put(t, s, next, 3, 3))
	acknowledged.Store(true)
	must(t, s.Flush(t.Context(), next.ID))
	must(t, s.Close())
	for i, image := range images {
		when := fmt.Sprint("crash ", i)
		s := reopen(t, image.disk, next, 2)
		must(t, checkNothingLost(s))
		if image.hasRow {
			checkRows(t, s, next, when, "map[3:3]")
		} else {
			checkRows(t, s, next, when, "map[3:3]", "map[]")
		}
		checkSnapshotted(t, s, next, when)
		must(t, s.Close())
	}
}

// TestFullDiskDuringTruncate lets the disk be full from every step on, until the node restarts.
func TestFullDiskDuringTruncate(t *testing.T) {
	for step, filled := int64(0), true; filled; step++ {
		var left atomic.Int64
		left.Store(1 << 62)
		mem := vfstest.NewMem()
		disk := vfstest.NewFaulty(mem, func(op vfstest.Op) (fault vfstest.Fault) {
			needsSpace := op.Kind == vfstest.OpCreate || op.Kind == vfstest.OpWrite || op.Kind == vfstest.OpLink
			if needsSpace && strings.HasPrefix(op.Name, "data/") && left.Add(-1) < 0 {
				fault.Err = syscall.ENOSPC
			}
			return fault
		})
		s, old, next := openFilled(t, disk, withAutoSnapshot)
		when := fmt.Sprint("step ", step)
		left.Store(step)
		want := "map[]"
		if s.SetSchema(schemaOf(next), 2) != nil {
			checkRows(t, s, old, when, "map[1:1 2:2]")
		} else if put(t, s, next, 3, 3) == nil {
			want = "map[3:3]"
		}
		must(t, s.AwaitDrops(t.Context()))
		filled = left.Load() < 0
		_ = s.Close() // the disk may be full
		s = reopen(t, mem.Kill(), next, 2)
		must(t, checkNothingLost(s))
		checkRows(t, s, next, when, want)
		if n := len(s.table(next.ID).directory.others(next.ID)); n > 0 {
			t.Fatalf("%s: the old generation remains", when)
		}
		must(t, s.Close())
	}
}

// TestRefreshAfterFailedSnapshot restores a backup into a directory that still has the old generation. Only some
// SSTables of the backup have the names of old ones.
func TestRefreshAfterFailedSnapshot(t *testing.T) {
	mem := vfstest.NewMem()
	snapshotOf(t, mem, "backup", 7, 8, 9)
	disk := vfstest.NewFaulty(mem, func(op vfstest.Op) (fault vfstest.Fault) {
		if op.Kind == vfstest.OpLink && strings.Contains(op.String(), "truncated-") {
			fault.Err = syscall.ENOSPC
		}
		return fault
	})
	s, old, next := openFilled(t, disk, withAutoSnapshot)
	defer s.Close()
	must(t, s.SetSchema(schemaOf(next), 2))
	must(t, s.AwaitDrops(t.Context()))
	linkSSTables(t, mem, "backup", tableDir("data/ks", old))
	err := s.Refresh(t.Context(), next.ID, transfer.ImportOptions{})
	if err == nil || !strings.Contains(err.Error(), "ctl import") {
		t.Errorf("the refresh returned %v", err)
	}
	checkRows(t, s, next, "after the refresh", "map[]")
	must(t, s.Import(t.Context(), next.ID, []string{"backup"}, transfer.ImportOptions{}))
	checkRows(t, s, next, "after the import", "map[7:8 8:9 9:10]")
}

// A backup or a stream can hold SSTables long after their TRUNCATE, also those that a compaction has replaced. Whenever
// it ends, it must have read its own SSTables, and must leave alone the copies that have taken their names.
func TestRefreshAfterTruncateOfHeldSSTables(t *testing.T) {
	for _, isCompacted := range []bool{false, true} {
		for _, ends := range []string{"before the TRUNCATE", "before the copy", "after the copy", "after the refresh",
			"in a crash"} {
			t.Run(fmt.Sprint(ends, ", compacted: ", isCompacted), func(t *testing.T) {
				refreshAfterTruncate(t, isCompacted, ends)
			})
		}
	}
}

func refreshAfterTruncate(t *testing.T, isCompacted bool, ends string) {
	ctx, mem := t.Context(), vfstest.NewMem()
	snapshotOf(t, mem, "backup", 7, 8, 9)
	s, old, next := openFilled(t, mem, withAutoSnapshot)
	defer s.Close()
	dir := tableDir("data/ks", old)
	held, err := s.Export(ctx, old.ID, []token.Range{token.Whole()})
	must(t, err)
	defer held.Close()
	if isCompacted {
		must(t, s.Compact(ctx, old.ID))
	}
	reach := func(moment string) {
		if moment != ends {
			return
		}
		must(t, held.Files[0].Table().SetRepairedAt(1))
		receiver, def := openTiny(t, vfstest.NewMem(), nil)
		defer receiver.Close()
		in, err := receiver.NewIncoming(def.ID, nil)
		must(t, err)
		receive(t, held, in)
		held.Close()
		must(t, receiver.Ingest(ctx, in))
		checkRows(t, receiver, def, "after the stream", "map[1:1 2:2]")
	}
	reach("before the TRUNCATE")
	must(t, s.SetSchema(schemaOf(next), 2))
	must(t, s.AwaitDrops(ctx))
	reach("before the copy")
	// A name that remained would be a link to the automatic snapshot, which cp overwrites in place.
	names, err := mem.List(dir)
	must(t, err)
	if !slices.Equal(names, []string{snapshot.DirName}) {
		t.Errorf("after the TRUNCATE, the directory has %v", names)
	}
	linkSSTables(t, mem, "backup", dir)
	reach("after the copy")
	if ends == "in a crash" {
		s = reopen(t, mem.Kill(), next, 2)
		defer s.Close()
	}
	must(t, s.Refresh(ctx, next.ID, transfer.ImportOptions{}))
	reach("after the refresh")
	checkRows(t, s, next, "after the refresh", "map[7:8 8:9 9:10]")
}

// The copy shares a name with an SSTable that the TRUNCATE removes, so a refresh must not load the rest.
func TestRefreshOfCopyFromBeforeTruncate(t *testing.T) {
	ctx, mem := t.Context(), vfstest.NewMem()
	snapshotOf(t, mem, "backup", 7, 8, 9)
	s, old, next := openFilled(t, mem, nil)
	defer s.Close()
	linkSSTables(t, mem, "backup", tableDir("data/ks", old))
	must(t, s.SetSchema(schemaOf(next), 2))
	must(t, s.Refresh(ctx, next.ID, transfer.ImportOptions{}))
	checkRows(t, s, next, "after the refresh", "map[]")

	all, err := s.Snapshots.List()
	must(t, err)
	if len(all) != 1 || !strings.HasPrefix(all[0].Tag, refusedPrefix) {
		t.Fatalf("the table has the snapshots %v", all)
	}
	importSnapshot(t, s, next, all[0])
	checkRows(t, s, next, "after the import", "map[7:8 8:9 9:10]")
}

// afterListFS calls a function after each listing of a directory.
type afterListFS struct {
	vfs.FS
	after atomic.Pointer[func()]
}

func (f *afterListFS) List(dir string) ([]string, error) {
	names, err := f.FS.List(dir)
	if after := f.after.Load(); after != nil {
		(*after)()
	}
	return names, err
}

// The next generation replaces its SSTables at each point of the old one's search for an operator's copies.
func TestNextGenerationIsNoCopy(t *testing.T) {
	for at := int32(1); ; at++ {
		ctx, fsys := t.Context(), &afterListFS{FS: vfstest.NewMem()}
		s, old, next := openFilled(t, fsys, withAutoSnapshot)
		retired := s.table(old.ID)
		must(t, s.SetSchema(schemaOf(next), 2))
		must(t, s.AwaitDrops(ctx))
		must(t, put(t, s, next, 3, 3))
		must(t, s.Flush(ctx, next.ID))
		var listings atomic.Int32
		fsys.after.Store(new(func() {
			if listings.Add(1) == at {
				must(t, put(t, s, next, 4, 4))
				must(t, s.Flush(ctx, next.ID))
				must(t, s.Compact(ctx, next.ID))
			}
		}))
		copies, err := retired.sstablesBesides(nil)
		fsys.after.Store(nil)
		if len(copies) > 0 || err != nil {
			t.Errorf("with a compaction after listing %d: found %v, %v", at, copies, err)
		}
		must(t, s.Close())
		if listings.Load() < at {
			return
		}
	}
}

// A snapshot links the files of its SSTables by name, so a TRUNCATE must not remove them meanwhile.
func TestTruncateDuringSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		disk := vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) (fault vfstest.Fault) {
			if op.Kind == vfstest.OpLink && strings.Contains(op.String(), "/manual/") {
				<-release
			}
			return fault
		})
		s, old, next := openFilled(t, disk, func(o *Options) { o.Now = time.Now })
		taken := make(chan error)
		go func() { taken <- s.Snapshots.Take(t.Context(), "manual", []schema.TableID{old.ID}, SnapshotOptions{}) }()
		synctest.Wait()
		must(t, s.SetSchema(schemaOf(next), 2))
		synctest.Wait()
		close(release)
		must(t, <-taken)
		all, err := s.Snapshots.List()
		must(t, err)
		importSnapshot(t, s, next, all[0])
		checkRows(t, s, next, "after the import", "map[1:1 2:2]")
		must(t, s.Close())
	})
}

// linkSSTables puts the SSTables of one directory into another, in the place of any with the same names.
func linkSSTables(t *testing.T, mem *vfstest.Mem, from, to string) {
	t.Helper()
	names, err := mem.List(from)
	must(t, err)
	for _, name := range names {
		if strings.HasPrefix(name, "nb-") {
			_ = mem.Remove(to + "/" + name) // most do not exist
			must(t, mem.Link(from+"/"+name, to+"/"+name))
		}
	}
}

// A TRUNCATE must not stall the metadata while a large memtable is flushed for the snapshot.
func TestNextGenerationDoesNotWaitForOldOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		disk := vfstest.NewFaulty(vfstest.NewMem(), func(op vfstest.Op) (fault vfstest.Fault) {
			if op.Mutates() && strings.Contains(op.Name, "/"+snapshot.DirName) {
				<-release
			}
			return fault
		})
		s, old, next := openFilled(t, disk, func(o *Options) {
			withAutoSnapshot(o)
			o.Now = time.Now
		})
		s.Compactor.SetEnabled(old.ID, false)
		must(t, s.SetSchema(schemaOf(next), 2))
		synctest.Wait()
		must(t, put(t, s, next, 3, 3))
		must(t, s.Flush(t.Context(), next.ID))
		checkRows(t, s, next, "during the snapshot", "map[3:3]")
		if err := put(t, s, old, 4, 4); !IsDropped(err) || s.Compactor.Enabled(next.ID) {
			t.Errorf("a write to the old generation: %v; compactions are enabled: %t", err,
				s.Compactor.Enabled(next.ID))
		}
		close(release)
		checkSnapshotted(t, s, next, "afterwards")
		must(t, s.Close())
	})
}

// The index loop, or `ctl rebuild_index`, can reach the old generation long after the TRUNCATE. A search that needs a
// removed file of entries fails, and nothing rebuilds that before a restart.
func TestGenerationsKeepEachOthersIndexEntries(t *testing.T) {
	mem := vfstest.NewMem()
	s, plain := openTiny(t, mem, func(o *Options) { o.manualIndexing = true })
	defer s.Close()
	indexed := *plain
	indexed.Indexes = testIndexes[:1]
	old := indexed.Finish()
	next := old.Emptied(schema.TableID{0xEE}, schema.TableID{})
	dir := tableDir("data/ks", old) + "/" + index.DirName
	fill := func(def *schema.Table, epoch uint64) *table {
		must(t, s.SetSchema(schemaOf(def), epoch))
		filled := s.table(def.ID)
		if !filled.indexes.Covers(&filled.version.Load().active.entries) {
			t.Errorf("the memtable of generation %s has no index entries", def.ID)
		}
		must(t, put(t, s, def, 1, 1))
		must(t, s.Flush(t.Context(), def.ID))
		return filled
	}
	oldTable := fill(old, 2)
	beingRead, err := oldTable.acquireFiles(anyFile)
	must(t, err)
	nextTable := fill(next, 3)
	must(t, s.AwaitDrops(t.Context()))
	before := everyFile(t, mem, dir)
	for _, generation := range []*table{oldTable, nextTable} {
		must(t, generation.buildIndexes(t.Context(), nil, nil))
		if after := everyFile(t, mem, dir); !slices.Equal(after, before) {
			t.Fatalf("a build in generation %s has left %v of %v", generation.id, after, before)
		}
	}
	oldTable.releaseFiles(beingRead)
	names, err := mem.List(dir)
	must(t, err)
	if want := nextTable.indexes.All()[0].Name; !slices.Equal(names, []string{want}) {
		t.Errorf("the directories of entries are %v, want only %s", names, want)
	}
}

// A file that was never loaded has rows from before the TRUNCATE too.
func TestNextGenerationAdoptsNoSSTables(t *testing.T) {
	mem := vfstest.NewMem()
	s, old, next := openFilled(t, mem, withAutoSnapshot)
	dir := tableDir("data/ks", old)
	for _, name := range everyFile(t, mem, dir) {
		must(t, mem.Link(name, strings.Replace(name, "-1-big", "-77-big", 1)))
	}
	must(t, s.SetSchema(schemaOf(next), 2))
	checkRows(t, s, next, "after the TRUNCATE", "map[]")
	must(t, s.Close())
	s = reopen(t, mem, next, 2)
	defer s.Close()
	checkRows(t, s, next, "after a restart", "map[]")
}

// Without the manifests, SSTables in the directory of a truncated table can be from before the TRUNCATE or after it.
func TestSSTablesOfUnknownGenerationAreALoss(t *testing.T) {
	mem := vfstest.NewMem()
	s, _, next := openFilled(t, mem, withAutoSnapshot)
	must(t, s.Close())
	removeManifests(t, mem)
	must(t, reopen(t, mem, next, 2).Close())
	s = reopen(t, mem, next, 2)
	defer s.Close()
	if len(s.Losses()) == 0 || s.Tables()[0].Files != 0 {
		t.Errorf("the table has %d SSTables, and the losses %v", s.Tables()[0].Files, s.Losses())
	}
}

// A node whose metadata was rolled back must not take the live generation for a truncated one.
func TestGenerationNewerThanSchemaIsKept(t *testing.T) {
	mem := vfstest.NewMem()
	s, old, next := openFilled(t, mem, func(o *Options) { o.Log = slog.New(slog.DiscardHandler) })
	must(t, s.SetSchema(schemaOf(next), 2))
	must(t, put(t, s, next, 3, 3))
	must(t, s.Flush(t.Context(), next.ID))
	must(t, s.Close())
	s = reopen(t, mem, old, 1)
	defer s.Close()
	checkRows(t, s, old, "with the old metadata", "map[]")
	must(t, s.SetSchema(schemaOf(next), 2))
	must(t, s.AwaitDrops(t.Context()))
	checkRows(t, s, next, "with the new metadata", "map[3:3]")
}

// An SSTable that is newer than its table's manifest may show that the manifest was rolled back.
func TestNewerUnlistedSSTableRenewsCounterID(t *testing.T) {
	counters, err := rowtest.ParseTable("k int | c int | v counter")
	must(t, err)
	counters.Name = "counters"
	counters.ID[15] = 9
	mem := vfstest.NewMem()
	s, plain, _ := openFilled(t, mem, nil)
	both := schemaOf(plain, counters)
	must(t, s.SetSchema(both, 2))
	before := s.CounterID(helenus.HostID{1}, token.Token{})
	must(t, s.Close())
	from, to := tableDir("data/ks", plain), tableDir("data/ks", counters)
	for _, name := range everyFile(t, mem, from) {
		must(t, mem.Link(name, strings.Replace(name, from, to, 1)))
	}
	s, err = Open(tiny(mem, commitlog.Group, rand.New(rand.NewPCG(2, 2))), both, 2)
	must(t, err)
	defer s.Close()
	if s.CounterID(helenus.HostID{1}, token.Token{}) == before {
		t.Error("the node has kept its counter ID")
	}
}

// TestSSTableNamesAreNotReused takes a snapshot, lets the table lose all its SSTables, and restarts the node. A new
// SSTable must not have the name of one in the snapshot, which an operator may copy over it.
func TestSSTableNamesAreNotReused(t *testing.T) {
	def := definition(t, 0, 0)
	truncated := def.Emptied(schema.TableID{0xEE}, schema.TableID{})
	truncatedTwice := truncated.Emptied(schema.TableID{0xEF}, schema.TableID{})
	for name, tt := range map[string]struct {
		steps        []*schema.Table // nil drops the table
		replaceNode  bool
		hasUniqueIDs bool
	}{
		"truncated":        {steps: []*schema.Table{truncated}},
		"with unique IDs":  {steps: []*schema.Table{truncated}, hasUniqueIDs: true},
		"truncated twice":  {steps: []*schema.Table{truncated, truncatedTwice}},
		"created again":    {steps: []*schema.Table{nil}},
		"on a replacement": {steps: []*schema.Table{nil}, replaceNode: true},
	} {
		t.Run(name, func(t *testing.T) {
			mem := vfstest.NewMem()
			last, epoch := def, uint64(1)
			open := func(seed uint64) *Store {
				o := tiny(mem, commitlog.Group, rand.New(rand.NewPCG(seed, 0)))
				withAutoSnapshot(&o)
				o.numbersFromOne = false
				if !tt.hasUniqueIDs {
					o.Cluster = belowLevel5{} // a random part would hide a number that is used again
				}
				s, err := Open(o, schemaOf(last), epoch)
				must(t, err)
				must(t, s.AwaitDrops(t.Context()))
				return s
			}
			s := open(1)
			must(t, put(t, s, def, 1, 1)) // only the automatic snapshot flushes this row
			for _, next := range tt.steps {
				epoch++
				if next == nil {
					must(t, s.SetSchema(schemaOf(), epoch))
					continue
				}
				must(t, s.SetSchema(schemaOf(next), epoch))
				last = next
			}
			must(t, s.AwaitDrops(t.Context()))
			must(t, s.Close())
			before := strings.Join(everyFile(t, mem, "data"), " ")
			if !strings.Contains(before, "-Data.db") {
				t.Fatalf("there is no snapshot among %s", before)
			}
			if tt.replaceNode {
				mem = vfstest.NewMem()
			}
			// An operator's copy may have any number.
			dir := tableDir("data/ks", last)
			must(t, mem.MkdirAll(dir))
			must(t, vfs.WriteFile(mem, dir+"/nb-9000000000-big-Index.db", nil))

			s = open(2)
			defer s.Close()
			must(t, put(t, s, last, 2, 2))
			must(t, s.Flush(t.Context(), last.ID))
			files, err := s.table(last.ID).acquireFiles(anyFile)
			must(t, err)
			defer s.table(last.ID).releaseFiles(files)
			d := files[0].Descriptor()
			if strings.Contains(before, d.String()) {
				t.Errorf("the snapshot has an SSTable %s too", d)
			}
			n, ok := d.ID.Sequence()
			isNumeric := ok && n <= math.MaxInt32 && d.ID == sstable.SequenceID(n)
			if !isNumeric && !tt.hasUniqueIDs {
				t.Errorf("Cassandra 4.0 cannot parse the name %s", d)
			}
		})
	}
}

func TestGenerationsShareNoTransactionID(t *testing.T) {
	s, old := openTiny(t, vfstest.NewMem(), func(o *Options) { o.Now = func() time.Time { return time.Unix(1e9, 0) } })
	a, b := newTable(s, old), newTable(s, old.Emptied(schema.TableID{0xEE}, schema.TableID{}))
	if a.transactionIDs.next(s) == b.transactionIDs.next(s) || a.newTxnID() == b.newTxnID() {
		t.Error("two generations use the same name for a transaction log")
	}
}

// A copy of the volume has kept an obsolete SSTable, or parts of one, in a table that has none of its own any more. The
// refresh of a restore must neither load it nor fail because of it.
func TestTruncateSetsUnlistedSSTablesAside(t *testing.T) {
	for _, hasData := range []bool{true, false} {
		mem, def := vfstest.NewMem(), definition(t, 0, 0)
		snapshotOf(t, mem, "obsolete", 7)
		must(t, reopen(t, mem, def, 1).Close())
		dir := tableDir("data/ks", def)
		linkSSTables(t, mem, "obsolete", dir)
		s := reopen(t, mem, def, 1)
		unlisted := s.UnlistedSSTables(def.ID)
		if len(unlisted) != 1 {
			t.Fatalf("the unlisted SSTables are %v", unlisted)
		}
		if !hasData {
			must(t, mem.Remove(unlisted[0]))
			must(t, put(t, s, def, 1, 1))
			must(t, s.Flush(t.Context(), def.ID))
		}
		next := def.Emptied(schema.TableID{0xEE}, schema.TableID{})
		must(t, s.SetSchema(schemaOf(next), 2))
		must(t, s.Refresh(t.Context(), next.ID, transfer.ImportOptions{}))
		checkRows(t, s, next, "after the refresh", "map[]")
		must(t, s.Close())
	}
}
