package store

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
	"helenus/store/commitlog"
	"helenus/store/compact"
	"helenus/store/repairhash"
	"helenus/store/row"
	"helenus/store/row/rowtest"
	"helenus/store/sstable"
	"helenus/store/transfer"
)

// checkNothingLost returns an error if a store has a loss, or an SSTable that it neither uses nor has deleted.
func checkNothingLost(s *Store) error {
	if losses := s.Losses(); len(losses) > 0 {
		return fmt.Errorf("table %s has the loss %+v", losses[0].Table.Name, losses[0].Loss)
	}
	for _, t := range s.sortedTables() {
		if unknown, err := t.unknownSSTables(context.Background()); err != nil || len(unknown) > 0 {
			return fmt.Errorf("SSTables %v are not listed: %w", unknown, err)
		}
	}
	return nil
}

var wholeRing = []token.Range{token.Whole()}

// missingRanges examines the SSTables that are known to be corrupt, and returns what a table then misses.
func missingRanges(t *testing.T, s *Store, def *schema.Table) []token.Range {
	t.Helper()
	must(t, s.Examine(t.Context(), def.ID, OnDemand))
	return s.Loss(def.ID).Missing
}

// rebuildCorrupt does what background compactions do about corrupt SSTables that have lost nothing.
func rebuildCorrupt(t *testing.T, s *Store, def *schema.Table) error {
	t.Helper()
	for {
		must(t, s.Examine(t.Context(), def.ID, OnDemand))
		c, err := s.table(def.ID).chooseRebuild()
		if c == nil {
			return err
		}
		if err := c.run(t.Context()); err != nil {
			return err
		}
	}
}

// replicaPair is a store with two data directories that gets damaged, and a healthy one with the same writes. Both
// purge tombstones at once.
type replicaPair struct {
	t              *testing.T
	r              *rand.Rand
	partitioner    token.Partitioner
	def            *schema.Table
	mem            *vfstest.Mem
	watch          func() // called after each operation on mem
	store, healthy *Store
	rows           map[int]int // the oracle
	clock          int
}

const pairKeys = 24

func newReplicaPair(t *testing.T, seed uint64) *replicaPair {
	p := &replicaPair{t: t, r: rand.New(rand.NewPCG(seed, 7)), def: definition(t, 0, 0), mem: vfstest.NewMem(),
		rows: map[int]int{}, watch: func() {}}
	var err error
	p.partitioner, err = token.ByName(
		[]string{"Murmur3Partitioner", "RandomPartitioner", "ByteOrderedPartitioner"}[seed%3],
	)
	must(t, err)
	p.healthy = p.open(vfstest.NewMem())
	p.start()
	t.Cleanup(func() { must(t, errors.Join(p.store.Close(), p.healthy.Close())) })
	return p
}

func (p *replicaPair) open(fs vfs.FS) *Store {
	o := tiny(fs, commitlog.Group, rand.New(rand.NewPCG(1, 1)))
	o.MoreDataDirs = []string{"second"}
	o.Partitioner = p.partitioner
	o.ManualCompaction = true
	s, err := Open(o, schemaOf(p.def), 1)
	must(p.t, err)
	return s
}

func (p *replicaPair) start() {
	p.store = p.open(vfstest.NewTraced(p.mem, nil, func(vfstest.Op) { p.watch() }))
}

// write writes or deletes a few rows on both stores.
func (p *replicaPair) write() {
	for range 1 + p.r.IntN(4) {
		p.writeKey(p.r.IntN(pairKeys), p.r.IntN(3) == 0)
	}
}

func (p *replicaPair) writeKey(key int, deletes bool) {
	p.clock++
	text := putText(key, p.clock)
	p.rows[key] = p.clock
	if deletes {
		text = fmt.Sprintf("partition %d del=%d/1", key, p.clock)
		delete(p.rows, key)
	}
	for _, s := range []*Store{p.store, p.healthy} {
		must(p.t, <-apply(s, mutate(p.t, []*schema.Table{p.def}, text)).done)
	}
}

// rollBack durably replaces the files in a directory with those of an earlier image.
func rollBack(t *testing.T, mem, earlier *vfstest.Mem, dir string) {
	t.Helper()
	for _, name := range everyFile(t, mem, dir) {
		must(t, mem.Remove(name))
	}
	for _, name := range everyFile(t, earlier, dir) {
		content, err := vfs.ReadFile(earlier, name, 1<<30)
		must(t, err)
		must(t, vfs.WriteFile(mem, name, content))
	}
}

// manifestFiles returns all copies of all manifests.
func manifestFiles(t *testing.T, mem *vfstest.Mem) []string {
	return slices.DeleteFunc(everyFile(t, mem, "data"), func(name string) bool {
		return !strings.Contains(name, "manifests") || strings.HasSuffix(name, ".tmp")
	})
}

func removeManifests(t *testing.T, mem *vfstest.Mem) {
	for _, name := range manifestFiles(t, mem) {
		must(t, vfs.RemoveAll(mem, path.Dir(name)))
	}
}

// check fails unless each row is right or cannot be read, and returns how many cannot.
func (p *replicaPair) check(s *Store, when string) (refused int) {
	p.t.Helper()
	for key := range pairKeys {
		c := everything(p.def)
		c.Keys = []row.Key{{Prefix: p.partitioner.Prefix(number(key)), Bytes: number(key)}}
		shown, err := readShown(s, c)
		want := map[string]string{}
		if v, ok := p.rows[key]; ok {
			want[strconv.Itoa(key)] = strconv.Itoa(v)
		}
		_, isLost := errors.AsType[*LossError](err)
		switch {
		case isLost || errors.Is(err, sstable.ErrCorrupt):
			refused++
		case err != nil || !maps.Equal(valuesIn(shown), want):
			p.t.Fatalf("%s: key %d has %v, want %v: %v", when, key, valuesIn(shown), want, err)
		}
	}
	return refused
}

// sstables returns the SSTables in some directories.
func (p *replicaPair) sstables(dirs ...string) (out []transfer.Location) {
	for _, dir := range dirs {
		sets, _, err := sstable.List(p.mem, dir)
		must(p.t, err)
		for _, d := range sets {
			out = append(out, transfer.Location{Dir: dir, Descriptor: d})
		}
	}
	return out
}

func (p *replicaPair) copySSTable(from, to transfer.Location) {
	must(p.t, p.mem.MkdirAll(to.Dir))
	if _, err := p.mem.Stat(to.Dir + "/" + to.Descriptor.File(sstable.Data)); err == nil {
		must(p.t, transfer.Remove(p.mem, to))
	}
	must(p.t, transfer.Link(p.mem, from, to, true))
	must(p.t, p.mem.SyncDir(to.Dir))
}

// work writes, flushes and compacts, and keeps copies of SSTables as a snapshot would.
func (p *replicaPair) work() {
	ctx := p.t.Context()
	for range 3 + p.r.IntN(6) {
		p.write()
		must(p.t, p.store.Flush(ctx, p.def.ID))
		if p.r.IntN(5) == 0 {
			for _, x := range p.sstables(p.store.DataDirs(p.def.ID)...) {
				p.copySSTable(x, transfer.Location{Dir: "saved", Descriptor: x.Descriptor})
			}
			must(p.t, p.store.Compact(ctx, p.def.ID))
		}
	}
	p.write()
	must(p.t, p.healthy.Flush(ctx, p.def.ID))
	must(p.t, p.healthy.Compact(ctx, p.def.ID))
}

// damage stops the store, does something to one of its SSTables, and starts it again.
func (p *replicaPair) damage() (what string) {
	dirs := p.store.DataDirs(p.def.ID)
	var live []transfer.Location
	for _, f := range p.store.table(p.def.ID).version.Load().files {
		live = append(live, transfer.Location{Dir: f.Dir(), Descriptor: f.Descriptor()})
	}
	must(p.t, p.store.Close())
	must(p.t, p.mem.MkdirAll("saved"))
	old := p.sstables("saved")
	scrub := false
	switch n := p.r.IntN(5); {
	case len(live) == 0:
		what = "nothing"
	case n == 0 && len(old) > 0:
		what = "an old SSTable copied in"
		from := old[p.r.IntN(len(old))]
		if !slices.ContainsFunc(
			p.sstables(dirs...),
			func(x transfer.Location) bool { return x.Descriptor == from.Descriptor },
		) {
			p.copySSTable(from, transfer.Location{Dir: dirs[0], Descriptor: from.Descriptor})
		}
	case n == 1 && len(old) > 0:
		what = "an SSTable overwritten"
		p.copySSTable(old[p.r.IntN(len(old))], live[p.r.IntN(len(live))])
	case n <= 2:
		what = "an SSTable deleted"
		must(p.t, transfer.Remove(p.mem, live[p.r.IntN(len(live))]))
	default:
		x := live[p.r.IntN(len(live))]
		name := x.Dir + "/" + x.Descriptor.File([]sstable.Component{sstable.Data, sstable.Statistics}[p.r.IntN(2)])
		content, err := vfs.ReadFile(p.mem, name, 1<<20)
		must(p.t, err)
		content[p.r.IntN(len(content))] ^= 1
		must(p.t, vfs.WriteFile(p.mem, name, content))
		scrub = p.r.IntN(2) == 0
		what = fmt.Sprintf("a bit flipped in %s (scrubbed: %t)", name, scrub)
	}
	p.start()
	if scrub {
		_, err := p.store.Scrub(p.t.Context(), p.def.ID, ScrubOptions{}, func(int64) {})
		must(p.t, err)
	}
	return what
}

// fetch adds the healthy store's data in some ranges.
func (p *replicaPair) fetch(ranges []token.Range) {
	ctx := p.t.Context()
	in, err := p.store.NewIncoming(p.def.ID, ranges)
	must(p.t, err)
	export, err := p.healthy.Export(ctx, p.def.ID, ranges)
	must(p.t, err)
	defer export.Close()
	receive(p.t, export, in)
	must(p.t, p.store.Ingest(ctx, in))
}

// refetch replaces the damaged ranges while writes and compactions continue, and checks a power cut at every step of
// its end.
func (p *replicaPair) refetch(what string) {
	ctx := p.t.Context()
	x, err := p.store.BeginRefetch(ctx, p.def.ID, wholeRing)
	must(p.t, err)
	defer x.Close()
	p.write()
	p.fetch(x.Ranges)
	p.write()
	must(p.t, p.store.Flush(ctx, p.def.ID))
	must(p.t, p.store.Compact(ctx, p.def.ID))
	p.check(p.store, what+", fetched")
	var images []*vfstest.Mem
	p.watch = func() {
		if p.r.IntN(8) == 0 {
			images = append(images, p.mem.Crash(p.r))
		}
	}
	err = x.Finish(ctx)
	p.watch = func() {}
	must(p.t, err)
	for _, image := range images {
		s := p.open(image)
		p.check(s, what+", after a power cut")
		must(p.t, s.Close())
	}
}

// Whatever happens to an SSTable, no read returns a wrong row, and a Refetch makes all rows readable again.
func TestLostSSTablesAreRefetched(t *testing.T) {
	refetches, served := 0, 0
	for _, seed := range testenv.ShortSeedList(6, 60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			p := newReplicaPair(t, seed)
			for range 3 {
				p.work()
				what := p.damage()
				refused := p.check(p.store, what)
				_ = p.store.Verify(t.Context(), p.def.ID, VerifyOptions{}, func(int64) {}) // finds all corruption
				if len(missingRanges(t, p.store, p.def)) > 0 {
					refetches++
					served += pairKeys - refused
					p.refetch(what)
				}
				if refused := p.check(p.store, what+", recovered"); refused > 0 || len(p.store.Losses()) > 0 {
					t.Fatalf("%s: %d rows are still refused: %+v", what, refused, p.store.Losses())
				}
			}
		})
	}
	t.Logf("%d refetches, before which %d rows outside the affected ranges were served", refetches, served)
}

// removeNewestSSTable deletes an SSTable of a stopped store.
func removeNewestSSTable(t *testing.T, mem *vfstest.Mem, dir string) {
	t.Helper()
	sets, _, err := sstable.List(mem, dir)
	must(t, err)
	must(t, transfer.Remove(mem, transfer.Location{Dir: dir, Descriptor: sets[len(sets)-1]}))
}

// wantUnserved checks that nothing can read a store's only table.
func wantUnserved(t *testing.T, s *Store, def *schema.Table) {
	t.Helper()
	ctx, whole := t.Context(), []token.Range{token.Whole()}
	_, read := s.Read(everything(def), Blocking)
	_, ranges := s.ReadRanges(def, whole, nil, 0)
	_, export := s.Export(ctx, def.ID, whole)
	_, base := s.Archive.Base(ctx, def.ID, false)
	_, hash := s.Hash(ctx, &repairhash.Request{Table: def, Grids: []repairhash.Grid{{Leaves: 1}}})
	snapshot := s.Snapshots.Take(ctx, "incomplete", []schema.TableID{def.ID}, SnapshotOptions{SkipFlush: true})
	for i, err := range []error{read, ranges, export, base, hash, snapshot, s.CheckComplete(everything(def))} {
		if _, ok := errors.AsType[*LossError](err); !ok {
			t.Errorf("reader %d: got %v, want a LossError", i, err)
		}
	}
}

// A loss lasts across restarts, also after a drain, until it is accepted or the table is truncated.
func TestLossEndsOnlyOnPurpose(t *testing.T) {
	for name, end := range map[string]func(*Store, context.Context, schema.TableID) error{
		"accept": (*Store).AcceptLoss, "truncate": (*Store).Truncate,
	} {
		t.Run(name, func(t *testing.T) {
			o := newOffline(t, true)
			removeNewestSSTable(t, o.mem, o.dir)
			for i := range 2 {
				s, err := o.open(o.mem)
				must(t, err)
				wantUnserved(t, s, o.def)
				must(t, put(t, s, o.def, 1, 1))
				if i == 1 {
					must(t, end(s, t.Context(), o.def.ID))
				}
				must(t, s.Close())
			}
			o.check(o.mem, map[string]string{"accept": "map[1:1 7:7]", "truncate": "map[]"}[name])
		})
	}
}

// Nothing shows which SSTables the table had, or whether it had a loss.
func TestManifestWithoutIntactCopyIsALoss(t *testing.T) {
	o := newOffline(t, false)
	for _, name := range manifestFiles(t, o.mem) {
		overwriteAt(t, o.mem, name, 0, []byte("?"))
	}
	for range 2 {
		s, err := o.open(o.mem)
		must(t, err)
		wantUnserved(t, s, o.def)
		must(t, s.Close())
	}
	s, err := o.open(o.mem)
	must(t, err)
	must(t, s.AcceptLoss(t.Context(), o.def.ID))
	must(t, s.Close())
	o.check(o.mem, "map[7:7 8:8]")
}

// A bad sector in one copy must not keep the node from starting. If both are unreadable, neither is replaced.
func TestManifestCopyOnBadSectorIsRestored(t *testing.T) {
	o := newOffline(t, false)
	openWithBad := func(part string) (*Store, error) {
		return o.open(vfstest.NewFaulty(o.mem, func(op vfstest.Op) (fault vfstest.Fault) {
			if op.Kind == vfstest.OpRead && strings.Contains(op.Name, part) {
				fault.Err = syscall.EIO
			}
			return fault
		}))
	}
	if _, err := openWithBad("manifests"); !errors.Is(err, syscall.EIO) {
		t.Fatalf("the start without a readable copy returns %v", err)
	}
	for _, dir := range []string{manifestsName, manifestCopiesName} {
		s, err := openWithBad(dir)
		must(t, err)
		must(t, checkNothingLost(s))
		must(t, s.Close())
	}
	o.check(o.mem, "map[7:7 8:8]")
}

// A copy that cannot be written must not stay behind, because it would take the place of a lost first copy.
func TestManifestCopyIsNeverOutOfDate(t *testing.T) {
	mem := vfstest.NewMem()
	var full atomic.Bool
	s, def := openTiny(t, vfstest.NewFaulty(mem, func(op vfstest.Op) (fault vfstest.Fault) {
		if full.Load() && op.Kind == vfstest.OpWrite && strings.Contains(op.Name, manifestCopiesName) {
			fault.Err = syscall.ENOSPC
		}
		return fault
	}), nil)
	full.Store(true)
	must(t, put(t, s, def, 1, 1))
	must(t, s.Flush(t.Context(), def.ID))
	must(t, s.Close())
	must(t, vfs.RemoveAll(mem, "data/"+manifestsName))
	s, def = openTiny(t, mem, nil)
	defer s.Close()
	checkRows(t, s, def, "without the first copy", "map[1:1]")
}

// A log that is lost with its witness uses the same positions again. Its records must not pass for flushed.
func TestReusedLogPositionsAreReplayed(t *testing.T) {
	o := newOffline(t, true)
	o.remove("log", "")
	o.remove("data", logWitnessName)
	s, err := o.open(o.mem)
	must(t, err)
	must(t, put(t, s, o.def, 9, 9))
	must(t, s.Close())
	o.check(o.mem, "map[7:7 8:8 9:9]")
}

// The commit log cannot record a flush, and an operator then purges the tombstone of a row that the log still has.
func TestUndiscardedRecordsAreNotReplayed(t *testing.T) {
	ctx, mem := t.Context(), vfstest.NewMem()
	var failing atomic.Bool
	s, def := openTiny(t, vfstest.NewFaulty(mem, func(op vfstest.Op) (fault vfstest.Fault) {
		if failing.Load() && op.Kind == vfstest.OpWrite && strings.HasPrefix(op.Name, "log/") {
			fault.Err = syscall.EIO
		}
		return fault
	}), func(o *Options) { o.Cluster = purgesBefore{times: &token.Times{Plus: 2}} })
	must(t, <-apply(s, mutate(t, []*schema.Table{def}, "partition 1 del=5/1")).done)
	must(t, s.Flush(ctx, def.ID))
	must(t, put(t, s, def, 1, 1))
	failing.Store(true)
	if err := s.Flush(ctx, def.ID); !errors.Is(err, syscall.EIO) {
		t.Fatalf("the flush returned %v", err)
	}
	must(t, s.Rewrite(ctx, def.ID, RewriteOptions{All: true, Garbage: compact.GarbageRows}, func(int64) {}))
	_ = s.Close() // it repeats the error
	s, def = openTiny(t, mem, nil)
	defer s.Close()
	checkRows(t, s, def, "after a restart", "map[]")
}

// The first start after a loss of commit log records is interrupted after each of its operations.
func TestLostCommitLogOutlastsCrash(t *testing.T) {
	o := newOffline(t, false)
	o.remove("log", ".log")
	o.remove("log", "catalog")
	r := rand.New(rand.NewPCG(3, 4))
	var images []*vfstest.Mem
	s, err := o.open(vfstest.NewTraced(o.mem, nil, func(vfstest.Op) { images = append(images, o.mem.Crash(r)) }))
	must(t, err)
	must(t, s.Close())
	for i, image := range images {
		s, err := o.open(image)
		must(t, err)
		if len(s.Losses()) == 0 {
			t.Errorf("a crash after operation %d hides the loss", i)
		}
		must(t, s.Close())
	}
}

// A restore would count the base backup of a stale replica towards its quorum.
func TestStaleTableHasNoBaseBackup(t *testing.T) {
	o := newOffline(t, false)
	o.remove("log", ".log")
	s, err := o.open(o.mem)
	must(t, err)
	defer s.Close()
	base, err := s.Archive.Base(t.Context(), o.def.ID, true)
	if err == nil {
		base.Export.Close()
	}
	if _, refused := errors.AsType[*LossError](err); !refused {
		t.Errorf("Base returned %v, want a LossError", err)
	}
}

// The node is killed after it has changed its own SSTables since a drain.
func TestCompactionAfterDrainIsNoLoss(t *testing.T) {
	o := newOffline(t, false)
	s, err := o.open(o.mem)
	must(t, err)
	must(t, s.Drain(t.Context()))
	must(t, s.Compact(t.Context(), o.def.ID))
	image := o.mem.CrashNone()
	must(t, s.Close())
	o.check(image, "map[7:7 8:8]")
}

// An SSTable that was copied in is not loaded by a restart, with or without a drain, and is not deleted.
func TestUnlistedSSTableIsLeftAlone(t *testing.T) {
	o := newOffline(t, false)
	o.each("saved", "", func(name string) {
		copyFile(t, o.mem, "saved/"+name, o.dir+"/"+strings.Replace(name, "nb-", "nb-10", 1))
	})
	for range 2 {
		s, err := o.open(o.mem)
		must(t, err)
		must(t, s.Drain(t.Context()))
		must(t, s.Close())
		o.check(o.mem, "map[7:7 8:8]")
	}
	_, err := o.mem.Stat(o.dir + "/nb-101-big-Data.db")
	must(t, err)
}

// The advice for a lost data directory starts the store without it, once.
func TestLostDirectoryIsALoss(t *testing.T) {
	mem := vfstest.NewMem()
	s, def := openTiny(t, mem, func(o *Options) { o.MoreDataDirs = []string{"b"} })
	for key := range 4 {
		must(t, put(t, s, def, key, key))
		must(t, s.Flush(t.Context(), def.ID))
	}
	must(t, s.Close())
	must(t, vfs.RemoveAll(mem, "b"))
	o := tiny(mem, commitlog.Group, rand.New(rand.NewPCG(2, 2)))
	o.MoreDataDirs = []string{"b"}
	_, err := Open(o, schemaOf(def), 1)
	missing, _ := errors.AsType[*DirectoryError](err)
	if missing == nil || !missing.MayForget {
		t.Fatalf("the store opens with: %v", err)
	}

	must(t, ForgetDirectories(o, []string{missing.Dir}))
	s, err = Open(o, schemaOf(def), 1)
	must(t, err)
	wantUnserved(t, s, def)
	must(t, s.Close())
	must(t, vfs.RemoveAll(mem, "b"))
	if problems, err := SurveyDirectories(o); len(problems) != 1 {
		t.Errorf("after a second loss, the problems are %v, %v", problems, err)
	}
}

// levelCluster is a Cluster whose feature level a test can raise.
type levelCluster struct {
	Standalone
	level *atomic.Uint32
}

func (c levelCluster) Level() meta.Level { return meta.Level(c.level.Load()) }

func TestManifestsBeginWithMetadata(t *testing.T) {
	mem, level := vfstest.NewMem(), new(atomic.Uint32)
	s, def := openTiny(t, mem, func(o *Options) { o.Cluster = levelCluster{level: level} })
	must(t, put(t, s, def, 1, 1))
	must(t, s.Flush(t.Context(), def.ID))
	must(t, s.SetSchema(schemaOf(def), 2))
	if vfs.IsDir(mem, s.opts.manifestsDir()) {
		t.Error("manifests are stored before the node has metadata")
	}
	level.Store(uint32(meta.CurrentLevel))
	must(t, s.SetSchema(schemaOf(def), 3))
	dir := s.DataDirs(def.ID)[0]
	must(t, s.Close())
	removeNewestSSTable(t, mem, dir)
	s, def = openTiny(t, mem, nil)
	wantUnserved(t, s, def)
	must(t, s.Close())
}

func readShown(s *Store, c *row.Command) (string, error) {
	ps, err := s.Read(c, Blocking)
	if err != nil {
		return "", err
	}
	text, err := rowtest.PrintAll(nil, c.Table, row.Visible(ps, c, true, nil))
	return string(text), errors.Join(err, ps.Close())
}

// The last write to a transaction's log fails, so the manifest lists an SSTable that the table does not use. Whatever
// removes rows would miss that SSTable, and the next start would bring them back.
func TestNoRowsAreRemovedAfterTransactionInDoubt(t *testing.T) {
	for name, transaction := range map[string]func(*Store, context.Context, schema.TableID) error{
		"flush": (*Store).Flush, "compaction": (*Store).Compact,
	} {
		t.Run(name, func(t *testing.T) {
			ctx, mem := t.Context(), vfstest.NewMem()
			var failing, decided atomic.Bool
			s, def := openTiny(t, vfstest.NewFaulty(mem, func(op vfstest.Op) vfstest.Fault {
				if op.Kind == vfstest.OpWrite && failing.Load() {
					if decided.Load() && strings.Contains(op.Name, "_txn_") {
						return vfstest.Fault{Err: syscall.EIO}
					}
					decided.Store(decided.Load() || strings.Contains(op.Name, manifestsName))
				}
				return vfstest.Fault{}
			}), func(o *Options) { o.ManualCompaction = true })
			must(t, put(t, s, def, 1, 1))
			must(t, s.Flush(ctx, def.ID))
			must(t, put(t, s, def, 2, 2))
			if name == "compaction" {
				must(t, s.Flush(ctx, def.ID))
			}
			failing.Store(true)
			if err := transaction(s, ctx, def.ID); !errors.Is(err, sstable.ErrInDoubt) {
				t.Fatalf("got %v, want ErrInDoubt", err)
			}
			failing.Store(false)
			x, err := s.BeginRefetch(ctx, def.ID, wholeRing)
			must(t, err)
			refetched := x.Finish(ctx)
			x.Close()
			for i, err := range []error{refetched, s.Compact(ctx, def.ID), s.Truncate(ctx, def.ID)} {
				if err == nil || !strings.Contains(err.Error(), "restart the node") {
					t.Errorf("operation %d: got %v, want the advice to restart", i, err)
				}
			}
			must(t, s.Close())
			s, def = openTiny(t, mem, nil)
			defer s.Close()
			if got := fmt.Sprint(values(t, s, def)); got != "map[1:1 2:2]" {
				t.Errorf("got rows %s after the restart", got)
			}
			must(t, s.Truncate(ctx, def.ID))
			must(t, checkNothingLost(s))
		})
	}
}

// A corrupt SSTable is replaced after a scrub has listed it, and before the scrub gets to it.
func TestScrubSkipsReplacedSSTable(t *testing.T) {
	ctx := t.Context()
	s, def := openTiny(t, vfstest.NewMem(), func(o *Options) { o.ManualCompaction = true })
	defer s.Close()
	for key := range 2 {
		must(t, put(t, s, def, key, key))
		must(t, s.Flush(ctx, def.ID))
	}
	s.table(def.ID).version.Load().files[1].ReportCorruption(sstable.ErrCorrupt)
	sum, err := s.Scrub(ctx, def.ID, ScrubOptions{}, func(int64) {
		must(t, rebuildCorrupt(t, s, def))
	})
	if err != nil || sum.Corrupt > 0 {
		t.Errorf("got %v and %v, want nothing to be rewritten", sum, err)
	}
}
